//! All limits in one place: queues, bodies, connections, deadlines, retries.
//!
//! Each constant says what happens when its limit is exceeded ("Beyond it"); numbers such as 413
//! are HTTP statuses. Assertions at the end of the file check at compile time how the limits relate
//! to each other.

use std::time::Duration;

/// The minimum transfer rate of a connection or body. A slower transfer is aborted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Pace {
    /// The rate is checked once per window of this length.
    pub window: Duration,
    /// Minimum number of bytes in each window.
    pub bytes_min: u64,
}

/// Largest request head on either port, in bytes. Beyond it: 431, and the connection is closed. The
/// trailer of a chunked body has the same limit. Beyond it: the body counts as cut short.
pub const HEAD_BYTES_MAX: usize = 16 * 1024;
/// Most header fields of a request. Beyond it: 431, and the connection is closed.
pub const HEADERS_MAX: usize = 100;
/// Longest path and query of a request, in bytes. Beyond it: 414.
pub const TARGET_BYTES_MAX: usize = 4 * 1024;
/// Most parameters of a query. Beyond it: 400.
pub const QUERY_PARAMETERS_MAX: usize = 16;

/// Largest request body on the client port, in bytes. Beyond it: 413.
pub const BODY_BYTES_MAX: u64 = 64 * 1024 * 1024;
/// Largest form field other than a file, in bytes. Beyond it: 400.
pub const FIELD_BYTES_MAX: usize = 4 * 1024;
/// Largest header of a form part, in bytes, together with any data between it and the previous
/// part. The check runs after each received chunk, so slightly more may pass. Beyond it: 400.
pub const PART_HEAD_BYTES_MAX: u64 = 16 * 1024;
/// Most pixels in a cover. Beyond it: 413, before the picture is decoded.
pub const COVER_PIXELS_MAX: u64 = 64 * 1024 * 1024;
/// Most scans of a JPEG; progressive files have about ten. Beyond it: 415. A scan of a few bytes
/// can cost the decoder a pass over the whole picture.
pub const JPEG_SCANS_MAX: usize = 64;
/// Most memory a picture decoder may allocate, in bytes. Beyond it: 413.
pub const DECODE_BYTES_MAX: u64 = 768 * 1024 * 1024;
/// Largest secret, in bytes, before and after compression. Beyond it: 413. So a hostile payload
/// cannot inflate to more than this.
pub const SECRET_BYTES_MAX: u64 = BODY_BYTES_MAX;
/// Longest passphrase, in bytes. Beyond it: 400.
pub const PASSPHRASE_BYTES_MAX: usize = 1024;

/// Largest cost of a small codec job, in pixels (see `pool::Need`). Beyond it: the job waits in the
/// queue for large jobs.
pub const SMALL_JOB_PIXELS_MAX: u64 = 1024 * 1024;
/// Default for how long a request may wait for memory and a codec thread. Beyond it: 503.
pub const PATIENCE: Duration = Duration::from_secs(30);
/// Longest such wait that can be configured (`patience_s`), in seconds. Beyond it: a configuration
/// error.
pub const PATIENCE_S_MAX: u64 = 3600;
/// Largest body of a request that counts as small, in bytes. Small and large requests with pictures
/// wait in separate queues.
pub const SMALL_BODY_BYTES_MAX: u64 = 256 * 1024;
/// How long a request that is already being received may wait for more memory. Beyond it: 503.
pub const BODY_GROW_MAX: Duration = Duration::from_secs(5);
/// Pages of the ledger that are read at the same time. Beyond it: requests wait.
pub const PAGES_AT_ONCE_MAX: usize = 64;
/// Largest value of the `Retry-After` header, in seconds.
pub const RETRY_AFTER_S_MAX: u64 = 30;

/// Least memory that can be configured (`memory_mib`), in MiB. Below it: a configuration error.
pub const MEMORY_MIB_MIN: u64 = 256;
/// Most memory that can be configured (`memory_mib`), in MiB: 16 TiB. Beyond it: a configuration
/// error.
pub const MEMORY_MIB_MAX: u64 = 16 * 1024 * 1024;
/// The part of `memory_mib` that the node itself needs, in MiB: the database (4 columns with two 8
/// MiB buffers each, and a 16 MiB cache), the log's cache, connection buffers, the built-in
/// pictures, code, threads, and the allocator's reserve. Requests and covers share the rest.
pub const MEMORY_OWN_MIB: u64 = 128;
/// Default limit of open client connections. Beyond it: 503 with `Retry-After`, and the connection
/// is closed. An encrypted port closes the connection without an answer; this is true for all limits
/// of connections below.
pub const CLIENT_CONNECTIONS_MAX: usize = 4096;
/// Default limit of open client connections from one IP address (IPv6: one /64 network). It is half
/// of the total limit: a load balancer has a single address, but other clients need connections
/// too. Beyond it: 429 with `Retry-After`, and the connection is closed.
pub const CLIENT_CONNECTIONS_PER_ADDRESS_MAX: usize = 2048;
/// Most connections that can be configured. Beyond it: a configuration error.
pub const CONNECTIONS_CONFIGURED_MAX: usize = 1024 * 1024;
/// Open streams to clients: events and ledger exports. Beyond it: 503 with `Retry-After`.
pub const STREAMS_MAX: usize = 256;
/// Open streams to one IP address. Beyond it: 429 with `Retry-After`.
pub const STREAMS_PER_ADDRESS_MAX: usize = 128;
/// Open peer connections. Beyond it: 503, and the connection is closed.
pub const PEER_CONNECTIONS_MAX: usize = 2560;
/// Open peer connections from one IP address. High, because all nodes may run on one machine; the
/// rest stays free for other machines. Beyond it: 429, and the connection is closed.
pub const PEER_CONNECTIONS_PER_ADDRESS_MAX: usize = 2304;
/// Buffer of a client connection in each direction, in bytes. Beyond it: the sender waits.
pub const CLIENT_BUFFER_BYTES: usize = 64 * 1024;
/// Buffer of a peer connection in each direction, in bytes. Larger, because it carries replicated
/// log entries.
pub const PEER_BUFFER_BYTES: usize = 512 * 1024;

/// How long a client may take to send a request head, or to begin its next request. Beyond it: the
/// connection is closed.
pub const HEADER_READ_MAX: Duration = Duration::from_secs(10);
/// How long a client or peer may take to authenticate, before its first request. A handshake takes
/// two round trips and a few milliseconds of computing. Beyond it: the connection is closed.
pub const HANDSHAKE_MAX: Duration = Duration::from_secs(3);
/// How long a client may take to send a request body. Beyond it: 408.
pub const BODY_READ_MAX: Duration = Duration::from_secs(60);
/// Minimum rate at which a client must send a request body. Below it: 408.
pub const BODY_PACE: Pace = Pace { window: Duration::from_secs(5), bytes_min: 16 * 1024 };
/// Minimum rate at which a client must read its answer. Below it: the connection is closed.
pub const ANSWER_PACE: Pace = Pace { window: Duration::from_secs(10), bytes_min: 32 * 1024 };
/// After a request is refused, the node reads and drops the rest of its body for this long, so that
/// the client gets to read the answer. It drops at most as many bytes as a body may have. Beyond
/// either limit: the connection is closed.
pub const BODY_DISCARD_MAX: Duration = Duration::from_secs(5);

/// Largest message between peers, except snapshots, in bytes. Beyond it: refused.
pub const PEER_BODY_BYTES_MAX: usize = 32 * 1024 * 1024;
/// Largest message from a node outside the cluster, and largest message for forming or joining a
/// cluster, in bytes. Beyond it: refused.
pub const NEWCOMER_BODY_BYTES_MAX: usize = 64 * 1024;
/// How long a peer may take to send a message, except snapshots. Beyond it: refused.
pub const PEER_BODY_READ_MAX: Duration = Duration::from_secs(30);
/// Idle connections kept for each peer and each purpose (`Lane` in `consensus::peer`). Beyond it: a
/// connection is closed after use.
pub const PEER_IDLE_MAX: usize = 16;
/// How long connecting to a peer may take. The handshake may then take as long again.
pub const PEER_DIAL_MAX: Duration = Duration::from_millis(500);

/// How long a command waits for DNS. The system's resolver asks its second name server after 5 s.
pub const DNS_LOOKUP_MAX: Duration = Duration::from_secs(12);
/// Names in the DNS cache. Beyond it: the name with the oldest lookup is dropped.
pub const DNS_NAMES_MAX: usize = 256;
/// Addresses of one name; ureq accepts no more. Beyond it: they are ignored.
pub const DNS_ADDRESSES_MAX: usize = 16;

/// How long a node retries to commit a record before it answers 503.
pub const SUBMIT_MAX: Duration = Duration::from_secs(8);
/// How long a linearizable read may wait until a quorum confirms the leader, and until this node
/// has all records that were committed before. Beyond it: 503.
pub const READ_MAX: Duration = Duration::from_secs(5);
/// Linearizable reads that the leader confirms together. Beyond it: they wait for the next round.
pub const READS_PER_ROUND_MAX: usize = 1024;
/// How long a stopping node still accepts connections. It answers each request and then closes the
/// connection, so that the client goes to another node.
pub const LINGER: Duration = Duration::from_millis(250);
/// How long a shutting-down node waits for requests in progress.
pub const DRAIN_MAX: Duration = Duration::from_secs(5);

/// Free space on the data folder's disk, in bytes, below which a node reports a full disk and hands
/// over leadership. This is enough for a compaction and the write-ahead log of one memtable per
/// column.
pub const DISK_LOW_BYTES: u64 = 64 * 1024 * 1024;
/// Free space, in bytes, at which the disk no longer counts as full. A node that stopped because of
/// a full disk then restarts.
pub const DISK_ENOUGH_BYTES: u64 = 96 * 1024 * 1024;

/// Jobs queued for the log writer. Beyond it: the sender waits.
pub const LOG_WRITER_QUEUE_MAX: usize = 4096;
/// Most records that a node may acknowledge alone while it has no quorum. Beyond it: 503.
pub const JOURNAL_RECORDS_MAX: u64 = 100_000;
/// Total size of the records that a node may acknowledge alone, in bytes (keys and values). Beyond
/// it: 503.
pub const JOURNAL_BYTES_MAX: u64 = 64 * 1024 * 1024;
/// Recent log entries kept in memory for replication. Older ones are read from disk.
pub const LOG_CACHE_ENTRIES_MAX: usize = 8192;
/// Events kept for a slow subscriber. Beyond it: the oldest are dropped, and the subscriber is told
/// how many it missed.
pub const EVENTS_MAX: usize = 1024;
/// Past events that are kept for new subscribers. Beyond it: the oldest are dropped.
pub const EVENTS_HISTORY_MAX: usize = 500;
/// Peer addresses whose traffic is counted. Beyond it: not counted.
pub const TRAFFIC_PEERS_MAX: usize = 64;
/// Largest token file, in bytes. Beyond it: refused.
pub const TOKENS_FILE_BYTES_MAX: u64 = 1024 * 1024;
/// Most tokens in the token file. Beyond it: refused.
pub const TOKENS_MAX: usize = 1000;
/// Shortest and longest token, in bytes: too long to guess, and short enough for a header. Outside
/// of this range: refused.
pub const TOKEN_BYTES_MIN: usize = 16;
pub const TOKEN_BYTES_MAX: usize = 512;
/// Wrong tokens that one IP address may send in a burst. Beyond it: 429 with `Retry-After`.
pub const GUESSES_MAX: u32 = 20;
/// After a burst of wrong tokens, the address may try one more token per this interval.
pub const GUESSES_PAUSE: Duration = Duration::from_secs(3);
/// IP addresses whose wrong tokens are counted separately. Beyond it: all others share one counter.
pub const GUESSERS_MAX: usize = 10_000;
/// Records that one search request examines. Beyond it: the answer says where to continue.
pub const SEARCH_RECORDS_MAX: usize = 20_000;
/// Longest text to search for, in bytes. Beyond it: 400.
pub const SEARCH_BYTES_MAX: usize = 256;
/// Most codec threads that can be configured. Beyond it: a configuration error.
pub const CODEC_THREADS_MAX: usize = 1024;
/// Largest configurable cover cache, in MiB: 1 TiB. Beyond it: a configuration error.
pub const COVER_CACHE_MIB_MAX: u64 = 1024 * 1024;
/// Longest configurable interval of Raft or the detector, in milliseconds: an hour. Beyond it: a
/// configuration error. So sums of intervals cannot overflow.
pub const TIMING_MS_MAX: u64 = 3_600_000;
/// Most failed probes that can be configured before a leader counts as dead. Beyond it: a
/// configuration error.
pub const PROBE_MISSES_MAX: u32 = 1000;
/// Longest cluster name, in characters. Beyond it: a configuration error.
pub const CLUSTER_NAME_MAX: usize = 64;
/// Records on one page of the ledger: by default, and at most.
pub const RECORDS_PAGE: usize = 100;
pub const RECORDS_PAGE_MAX: usize = 1000;

const _: () = {
    assert!(RECORDS_PAGE <= RECORDS_PAGE_MAX);
    assert!(PEER_DIAL_MAX.as_millis() < SUBMIT_MAX.as_millis());
    assert!(DISK_LOW_BYTES < DISK_ENOUGH_BYTES);
    assert!(READ_MAX.as_millis() < SUBMIT_MAX.as_millis());
    assert!(CLIENT_CONNECTIONS_PER_ADDRESS_MAX < CLIENT_CONNECTIONS_MAX);
    assert!(STREAMS_PER_ADDRESS_MAX < STREAMS_MAX);
    assert!(PEER_CONNECTIONS_PER_ADDRESS_MAX < PEER_CONNECTIONS_MAX);
    assert!(TARGET_BYTES_MAX < HEAD_BYTES_MAX);
    assert!(MEMORY_OWN_MIB < MEMORY_MIB_MIN);
    // A picture of the largest size, eight bytes a pixel, must fit the decoder's budget.
    assert!(COVER_PIXELS_MAX * 8 <= DECODE_BYTES_MAX);
};
