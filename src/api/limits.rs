//! The limits of a node: queues, bodies, connections, deadlines, retries. The image crates have
//! their own `limits`.
//!
//! Numbers such as 413 are the HTTP statuses returned when a limit is exceeded. Compile-time
//! assertions at the end of the file check the relations between limits.

use std::time::Duration;

/// The most voters that a cluster has. More would slow down every commit, and would let the failure
/// of nodes that were only added for their CPUs stop all writes.
pub const VOTERS_MAX: usize = 5;

/// Maximum size of a request head on either port. Larger heads get 431 and close the connection.
/// Also limits the trailer of a chunked body.
pub const HEAD_BYTES_MAX: usize = 16 * 1024;
/// Maximum number of request headers. Requests with more get 431 and close the connection.
pub const HEADERS_MAX: usize = 100;
/// Maximum length of a request's path and query (HTTP 414).
pub const TARGET_BYTES_MAX: usize = 4 * 1024;
/// Maximum number of query parameters (HTTP 400).
pub const QUERY_PARAMETERS_MAX: usize = 16;

/// Maximum size of a request body on the client port (HTTP 413). The best JPEGs of a camera with
/// 100 megapixels have up to 80 MB.
pub const BODY_BYTES_MAX: u64 = 128 * 1024 * 1024;
/// Maximum size of the files that a command sends in one request. The rest of the body is left for
/// the form's headers.
pub const FILES_BYTES_MAX: u64 = BODY_BYTES_MAX - 16 * 1024;
/// Maximum size of a body with images from the node's own machine (HTTP 413). An uncompressed TIFF
/// of 61 megapixels has 366 MB with 16 bits, and twice that with 32.
pub const OWN_BODY_BYTES_MAX: u64 = 1024 * 1024 * 1024;
/// Maximum size of an image that a command marks or traces. Only a node on its machine accepts more
/// than [`FILES_BYTES_MAX`].
pub const IMAGE_BYTES_MAX: u64 = OWN_BODY_BYTES_MAX - (BODY_BYTES_MAX - FILES_BYTES_MAX);
/// Maximum size of a form field other than a file (HTTP 400).
pub const FIELD_BYTES_MAX: usize = 4 * 1024;
/// Maximum size of the header of a form's part (HTTP 400).
pub const PART_HEAD_BYTES_MAX: usize = 16 * 1024;
/// Maximum number of originals in one trace request (HTTP 400).
pub const TRACE_ORIGINALS_MAX: usize = 16;
/// Our clients add up to this many originals to a trace request, so that each is searched. Of more,
/// the node's index chooses.
pub const TRACE_ORIGINALS_ATTACHED_MAX: usize = 3;
/// This many ids fit into the small body of one question for missing references.
pub const REFERENCE_IDS_MAX: usize = 200;
/// Maximum size of a reference. That of a transparent image of pure noise has less than 6 MB.
pub const REFERENCE_BYTES_MAX: usize = 8 * 1024 * 1024;
/// How long the first copy of an image waits until a majority has its reference.
pub const REFERENCE_MAJORITY_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a trace, a backup or the removal of a member waits for references from other members.
/// A backup waits again as long as some arrive.
pub const REFERENCE_FETCH_TIMEOUT: Duration = Duration::from_secs(20);
/// A trace fetches up to this many missing references. If its node lacks more, a peer traces.
pub const REFERENCES_FEW_MAX: usize = 16;
/// A trace waits this long for those few references.
pub const REFERENCES_FEW_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum size of a request that restores references (HTTP 413).
pub const RESTORE_REFERENCES_BYTES_MAX: usize = 2 * REFERENCE_BYTES_MAX;

/// Default time that a request may wait for memory or a codec thread while its queue does not move
/// (HTTP 503).
pub const QUEUE_TIMEOUT: Duration = Duration::from_secs(30);
/// Upper bound of the `queue_timeout_s` setting.
pub const QUEUE_TIMEOUT_S_MAX: u64 = 3600;
/// Time that every job may run, in addition to what the size of its images needs (HTTP 413).
pub const JOB_TIMEOUT_MIN: Duration = Duration::from_secs(60);
/// Time that no job may exceed, whatever its file declares (HTTP 413).
pub const JOB_TIMEOUT_MAX: Duration = Duration::from_secs(600);
/// Memory for the pages of the ledger that are being read or sent. Further requests wait.
pub const PAGES_BYTES_MAX: u64 = 64 * 1024 * 1024;

/// Lower bound of the `memory_mib` setting.
pub const MEMORY_MIB_MIN: u64 = 256;
/// Upper bound of the `memory_mib` setting: 16 TiB.
pub const MEMORY_MIB_MAX: u64 = 16 * 1024 * 1024;
/// The part of `memory_mib` that the node itself needs, in MiB: the database (4 columns with two 8
/// MiB buffers each, and a 16 MiB cache with its indexes), the log's cache, connection buffers, the
/// built-in images, code, threads, and the allocator's reserve. Requests, covers and the index of
/// images share the rest.
pub const MEMORY_RESERVED_MIB: u64 = 128;
/// Default limit on open client connections. A further one gets 503 with `Retry-After`, or 429 if
/// its address has half of them. An encrypted port closes it without a response.
pub const CLIENT_CONNECTIONS_MAX: usize = 4096;
/// Lowers the default of [`CLIENT_CONNECTIONS_MAX`] on a node with little memory. The buffers of a
/// connection take up to about 75 KiB, so this gives them at most 15 % of `memory_mib`.
pub const CLIENT_CONNECTIONS_PER_MIB: u64 = 2;
/// Upper bound of the `connections_max` setting.
pub const CONNECTIONS_CONFIGURED_MAX: usize = 1024 * 1024;
/// Maximum number of open event streams and ledger exports (HTTP 503). One address gets half (HTTP
/// 429).
pub const STREAMS_MAX: usize = 256;
/// Maximum number of open peer connections. Further ones are closed.
pub const PEER_CONNECTIONS_MAX: usize = 2560;
/// Lowers [`PEER_CONNECTIONS_MAX`] on a node with little memory.
pub const PEER_CONNECTIONS_PER_MIB: u64 = 2;
/// Buffer size of a client connection, per direction.
pub const CLIENT_BUFFER_BYTES: usize = 32 * 1024;
/// Buffer size of a peer connection, per direction. Sized for log replication.
pub const PEER_BUFFER_BYTES: usize = 512 * 1024;

/// How long the connection of a peer stays open without a request.
pub const PEER_IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a client's connection stays open without a request. A request that is sent just as the
/// node closes the connection is lost. So this is longer than clients and proxies usually keep an
/// idle connection, which is up to two minutes.
pub const CLIENT_IDLE_TIMEOUT: Duration = Duration::from_secs(300);
/// The kernel closes a connection between nodes if the other machine acknowledges nothing for this
/// long. The kernel of a frozen node still acknowledges, until its buffer for that connection is
/// full.
pub const PEER_SILENCE_MAX: Duration = Duration::from_secs(10);
/// How long our commands wait for the next bytes of a backup or an event stream.
pub const CLIENT_SILENCE_MAX: Duration = Duration::from_secs(60);
/// Timeout for a client's or peer's handshake, which needs two round trips and a few milliseconds
/// of CPU time.
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);
/// An upload (HTTP 408) or a response ends if none of its bytes passes for this long.
pub const STALL_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for a whole upload (HTTP 408) or response that makes progress. At 1 Mbit/s, that is
/// enough for the largest body.
pub const TRANSFER_TIMEOUT: Duration = Duration::from_mins(20);
/// Timeout for sending one chunk of a backup or an event stream. It is also the kernel's limit for a
/// client that acknowledges nothing, because the kernel counts a reader's pause as such a silence.
pub const STREAM_CHUNK_TIMEOUT: Duration = Duration::from_secs(300);
/// Timeout for draining the body of a rejected request, so that the client can read the response.
/// The connection is closed when it expires.
pub const BODY_DISCARD_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum size of a peer message other than a snapshot.
pub const PEER_BODY_BYTES_MAX: usize = 32 * 1024 * 1024;
/// The part of a peer's message that needs no shared budget. Heartbeats, votes and peer checks fit,
/// so large messages cannot cause an election.
pub const PEER_BODY_FREE_BYTES: usize = 16 * 1024;
/// Maximum total size of the messages that a node holds for members (HTTP 503).
pub const MEMBER_BODIES_BYTES_MAX: usize = PEER_BODY_BYTES_MAX;
/// Maximum total size of the messages that a node holds for other peers (HTTP 503). One of them may
/// be a leader that this node does not know yet.
pub const NON_MEMBER_BODIES_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Maximum size of a bootstrap or join message, and of any message from a node without a cluster.
pub const JOIN_BODY_BYTES_MAX: usize = 64 * 1024;
/// How much a peer without the cluster secret may send over one connection, with all framing. Its
/// largest message is a bootstrap config, with about 200 bytes for each founder.
pub const UNAUTHENTICATED_BYTES_MAX: usize = 16 * 1024;
/// How long a peer without the cluster secret may take for the head of its only request, and again
/// for the body.
pub const UNAUTHENTICATED_READ_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout for receiving a peer message, or the next chunk of a snapshot.
pub const PEER_BODY_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum number of idle connections pooled per peer and lane (see `cluster::peer`).
pub const PEER_IDLE_MAX: usize = 16;
/// Timeout for connecting to a peer. The handshake then gets the same amount of time again.
pub const PEER_DIAL_TIMEOUT: Duration = Duration::from_millis(500);

/// Timeout for a name lookup. Allows for the resolver's fallback to a second name server after 5 s.
pub const DNS_TIMEOUT: Duration = Duration::from_secs(12);
/// Maximum number of name lookups at once, each of which may be a process. Further ones wait.
pub const DNS_LOOKUPS_MAX: usize = 16;
/// Capacity of the DNS cache. The name with the oldest lookup is evicted first.
pub const DNS_NAMES_MAX: usize = 256;
/// Maximum number of addresses per name, which is ureq's limit. The rest are ignored.
pub const DNS_ADDRESSES_MAX: usize = 16;

/// Timeout for committing a record, including retries (HTTP 503).
pub const SUBMIT_TIMEOUT: Duration = Duration::from_secs(8);
/// How long an erasure waits for a member to rewrite its files.
pub const SCRUB_TIMEOUT: Duration = Duration::from_secs(600);
/// Timeout for a linearizable read to obtain the read index and apply the log up to it (HTTP 503).
pub const READ_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of linearizable reads per ReadIndex round. The rest wait for the next round.
pub const READS_PER_ROUND_MAX: usize = 1024;
/// How long a stopping node still accepts connections. It closes each one after the response, so
/// that the client moves to another node.
pub const LINGER: Duration = Duration::from_millis(250);
/// How long a shutting-down node waits for requests in progress.
pub const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// Free space below which a node reports a full disk and transfers leadership. An erasure leaves
/// at least this much free.
pub const DISK_LOW_BYTES: u64 = 64 * 1024 * 1024;
/// Free space below which a node adds no reference. It is below the threshold of the alert for a
/// filling disk, and leaves the rest to the ledger.
pub const REFERENCE_RESERVE_BYTES: u64 = 768 * 1024 * 1024;
/// Free space, in bytes, at which the disk no longer counts as full.
pub const DISK_RESUME_BYTES: u64 = 96 * 1024 * 1024;

/// Capacity of the log writer's queue. Senders wait while it is full.
pub const LOG_WRITER_QUEUE_MAX: usize = 4096;
/// The leader deletes a test run after this long without a new record. Only time with a quorum
/// counts.
pub const TEST_RUN_IDLE_MAX: Duration = Duration::from_secs(40);
/// Maximum number of permanent records that a node makes for clients without a token, in one
/// [`VISITOR_PERIOD`] (HTTP 429). The guide's load test makes 4,000.
pub const VISITOR_RECORDS_MAX: u32 = 30_000;
/// The part of [`VISITOR_RECORDS_MAX`] that one IP address may use.
pub const VISITOR_RECORDS_PER_ADDRESS_MAX: u32 = VISITOR_RECORDS_MAX / 2;
/// A period begins with its first record.
pub const VISITOR_PERIOD: Duration = Duration::from_hours(24);
/// While the ledger has this many test records, a client without a token adds none (HTTP 429).
/// The guide's `bench` writes 4,000.
pub const TEST_RECORDS_MAX: u64 = 500_000;
/// While the ledger has this many test runs, a client without a token begins none (HTTP 429).
/// A class needs one for each student who runs `bench`.
pub const TEST_RUNS_MAX: usize = 1000;
/// Recent log entries kept in memory for replication. Older ones are read from disk.
pub const LOG_CACHE_ENTRIES_MAX: usize = 8192;
/// Number of events buffered for a slow subscriber. Older events are dropped and reported as
/// missed.
pub const EVENTS_MAX: usize = 1024;
/// Number of past events retained for new subscribers.
pub const EVENTS_HISTORY_MAX: usize = 500;
/// Log lines that may wait for standard error, and for the log file. Further lines are dropped.
pub const LOG_LINES_MAX: usize = 4096;
/// The size at which a node begins a new log file. It keeps one earlier file.
pub const LOG_FILE_BYTES_MAX: u64 = 4 * 1024 * 1024;
/// How many failed requests of one sender are logged at once. After that, one a second is.
pub const LOGGED_FAILURES_BURST: u32 = 50;
/// Maximum number of peer addresses whose traffic is counted.
pub const TRAFFIC_PEERS_MAX: usize = 64;
/// Maximum size of the token file.
pub const TOKENS_FILE_BYTES_MAX: u64 = 1024 * 1024;
/// Maximum number of tokens in the token file.
pub const TOKENS_MAX: usize = 1000;
/// How long an invitation may be valid: a week.
pub const INVITATION_VALIDITY_MAX: Duration = Duration::from_hours(7 * 24);
/// Minimum length of a token, to resist guessing.
pub const TOKEN_BYTES_MIN: usize = 16;
/// Maximum length of a token, which must fit in a header.
pub const TOKEN_BYTES_MAX: usize = 512;
/// Maximum number of records that one search scans. The response has a cursor to continue from.
pub const SEARCH_RECORDS_MAX: usize = 20_000;
/// Maximum length of a search query (HTTP 400).
pub const SEARCH_BYTES_MAX: usize = 256;
/// Upper bound of the configurable number of codec threads.
pub const CODEC_THREADS_MAX: usize = 1024;
/// Upper bound of the configurable cover cache size: 1 TiB.
pub const COVER_CACHE_MIB_MAX: u64 = 1024 * 1024;
/// Maximum length of a cluster name, in characters.
pub const CLUSTER_NAME_MAX: usize = 64;
/// Maximum size of one line of a backup, and of a request that restores records or keys (HTTP 413).
/// A header of this size has about 30,000 keys.
pub const RESTORE_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Default number of records per page.
pub const RECORDS_PAGE: usize = 100;
/// Maximum number of records per page.
pub const RECORDS_PAGE_MAX: usize = 1000;

const _: () = {
    assert!(RECORDS_PAGE <= RECORDS_PAGE_MAX);
    assert!(PEER_DIAL_TIMEOUT.as_millis() < SUBMIT_TIMEOUT.as_millis());
    assert!(DISK_LOW_BYTES < DISK_RESUME_BYTES);
    assert!(READ_TIMEOUT.as_millis() < SUBMIT_TIMEOUT.as_millis());
    assert!(REFERENCE_FETCH_TIMEOUT.as_secs() < CLIENT_SILENCE_MAX.as_secs());
    assert!(TARGET_BYTES_MAX < HEAD_BYTES_MAX);
    assert!(MEMORY_RESERVED_MIB < MEMORY_MIB_MIN);
    assert!(2 * STALL_TIMEOUT.as_secs() < QUEUE_TIMEOUT.as_secs());
};
