//! The status of the cluster and of its nodes.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use stegcluster_types::{Digest, display_as_json};
use utoipa::ToSchema;

use crate::admin::{Direction, FaultAction};
use crate::ident::{ClusterUuid, LogPosition, NodeName, counted};
use crate::traffic::TrafficDelta;

/// A node's role in Raft.
// Do not rename the variants: `jq` commands in the documentation match their JSON names.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub enum Role {
    /// Orders the writes, and replicates them. A node in solo mode reports this role too.
    Leader,
    /// A voter that receives the leader's log.
    Follower,
    /// Asks the voters to elect it.
    Candidate,
    /// Receives the log, but does not vote.
    Learner,
    /// The node has no current role, or the reporting node does not know it.
    #[default]
    Unknown,
}

display_as_json!(Role);

/// The state of a node, apart from its Raft role.
/// - `normal`: A member of a cluster. It is a voter, unless the cluster has five others, or has
///   only one other member while a third is invited.
/// - `forming`: Waiting for all configured nodes, to form a cluster with them.
/// - `joining`: Being added to an existing cluster; not a voter yet.
/// - `solo`: Without a quorum for some time. It embeds and extracts, but makes no records.
/// - `failed`: Its disk has failed, or its files are missing; see `condition`.
/// - `faulted`: Isolated or paused by `/admin/faults`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
#[allow(missing_docs, reason = "OpenAPI shows only the list above")]
pub enum NodeMode {
    Normal,
    #[default]
    Forming,
    Joining,
    Solo,
    Failed,
    Faulted,
}

display_as_json!(NodeMode);

/// Response to `GET /api/v1/status`: the state of all nodes, as one node sees it.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ClusterStatus {
    /// The name that the cluster is configured with.
    pub cluster_name: String,
    /// Identifies the cluster. Null until this node belongs to one.
    #[schema(required, value_type = Option<String>, format = "uuid")]
    pub cluster_uuid: Option<ClusterUuid>,
    /// The responding node.
    #[schema(required)]
    pub node: Option<NodeName>,
    /// The current Raft term, as far as this node knows.
    pub term: u64,
    /// The leader's name. Null if this node knows no leader.
    #[schema(required)]
    pub leader_id: Option<NodeName>,
    /// `HOST:PORT` of the leader's client port.
    #[schema(required)]
    pub leader_address: Option<String>,
    /// When this node learned about the current leader, in milliseconds since the Unix epoch.
    #[schema(required)]
    pub leader_since_ms: Option<u64>,
    /// True if writes commit, every member is healthy, and the cluster tolerates as many failures
    /// as its voters allow.
    pub healthy: bool,
    /// True while this node reaches a leader that commits writes.
    pub quorum: bool,
    /// How many more nodes can fail before writes stop; 0 without a quorum. Only voters that
    /// replicate the log and can reach each other count as working.
    pub can_lose: u32,
    /// Problems on this node that an operator should fix.
    pub warnings: Vec<String>,
    /// The one of `warnings` that best explains why this node does not work with all others. Absent
    /// if none does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub obstacle: Option<Obstacle>,
    /// True if the node at a peer's address refuses this one. `warnings` says why.
    pub refused: bool,
    /// True if the ledger and the watermark key are deleted when the cluster stops, as with `serve
    /// --local` without `--data-dir`.
    pub temporary: bool,
    /// The authentication that this node requires.
    pub access: AuthMode,
    /// True if this node runs with `--open`, so that anybody may read records, mark and trace.
    pub open: bool,
    /// Sorted by name.
    pub nodes: Vec<NodeStatus>,
    /// The names that may join after `members add` or `members invite`, and are not members. Absent
    /// if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub invited: Vec<NodeName>,
    /// The members in whose name a node without data has tried to join, and that have not responded
    /// since. Absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lost_data: Vec<NodeName>,
    /// How the responding node judges the cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verdict: Option<Verdict>,
}

/// A warning that may explain why a node does not work with all others.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Obstacle {
    /// How much the node knows about the cause.
    pub kind: ObstacleKind,
    /// The warning, for a person to read.
    pub text: String,
}

/// How much a node knows about an obstacle.
/// - `known`: The node has found the cause, such as a wrong address.
/// - `guessed`: No other node responds, and the text has the usual causes.
/// - `waiting`: The text says only what the node waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
#[allow(missing_docs, reason = "OpenAPI shows only the list above")]
pub enum ObstacleKind {
    Known,
    Guessed,
    Waiting,
}

/// How a request to a node's Raft port has failed.
/// - `refused`: The connection was refused. Nothing listens there, or a firewall rejects it.
/// - `silent`: Nothing came back.
/// - `rejected`: Something responds there, but does not act as that member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
#[allow(missing_docs, reason = "OpenAPI shows only the list above")]
pub enum LinkFailure {
    Refused,
    Silent,
    Rejected,
}

/// The authentication that a node requires.
/// - `open`: The node's own token for admin requests. Records, `mark` and `trace` need it too,
///   unless the node runs with `--open`. Other requests need no token.
/// - `tokens`: A bearer token with each request.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
#[allow(missing_docs, reason = "OpenAPI shows only the list above")]
pub enum AuthMode {
    #[default]
    Open,
    Tokens,
}

/// The `traffic` event of `GET /cluster/events?traffic=1`: the messages that a node sent to its
/// peers since the previous `traffic` event on this connection.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TrafficReport {
    /// Milliseconds since the Unix epoch.
    pub time_ms: u64,
    /// The sender.
    pub node: NodeName,
    /// The counts for each peer and kind of message.
    pub sent: Vec<TrafficDelta>,
}

/// A node's last known state. Most fields have default values until the first contact. The
/// "reporting node" is the one that served `GET /api/v1/status`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct NodeStatus {
    /// The node's name.
    pub id: NodeName,
    /// The number that identifies the node in Raft. Null until the cluster has assigned one.
    #[schema(required)]
    pub raft_id: Option<u64>,
    /// The host in the node's client address.
    pub ip: String,
    /// The port for clients.
    #[schema(maximum = 65535)]
    pub http_port: u16,
    /// The port for peers.
    #[schema(maximum = 65535)]
    pub raft_port: u16,
    /// A node in solo mode reports `Leader`, although it has no followers. Before their cluster
    /// has formed, only one of the nodes that reach each other does. The others report `Candidate`.
    pub role: Role,
    /// True if the reporting node can reach this node.
    pub responds: bool,
    /// The node responds, its disk works, and it has not stopped replicating.
    pub healthy: bool,
    /// The node's state, apart from its Raft role.
    pub mode: NodeMode,
    /// True if the node votes, and counts towards the quorum.
    pub voter: bool,
    /// The latest Raft term that the node knows.
    pub term: u64,
    /// Name of the leader that this node follows.
    #[schema(required)]
    pub leader: Option<NodeName>,
    /// The last committed log index that the node knows.
    pub commit: u64,
    /// The last log index that the node applied to its ledger.
    pub applied: u64,
    /// How many entries the node is behind the highest commit index known in the cluster.
    pub lag: u64,
    /// How much the node has received of a snapshot. 0 while it receives none.
    pub snapshot_bytes: u64,
    /// Milliseconds since the last message from this node; 0 for the reporting node itself.
    #[schema(required)]
    pub last_contact_ms: Option<f64>,
    /// Round-trip time of the last successful request to this node's Raft port, in milliseconds.
    /// Null for the reporting node itself.
    #[schema(required)]
    pub rtt_ms: Option<f64>,
    /// What the reporting node has measured on its link to this node. Null for the reporting node
    /// itself, and before the first measurement.
    #[schema(required)]
    pub link: Option<LinkStatus>,
    /// Why the last request to this node's Raft port failed.
    #[schema(required)]
    pub last_error: Option<String>,
    /// The kind of `last_error`.
    #[schema(required)]
    pub link_failure: Option<LinkFailure>,
    /// True if the reporting node cannot reach this node, but still gets requests from it.
    pub sends_requests: bool,
    /// The last entry of the node's log.
    pub last_log: LogPosition,
    /// The positions of the newest entries of the node's log, oldest first. An entry is committed
    /// if its index is at most `commit`.
    pub log_tail: Vec<LogPosition>,
    /// The faults from `/admin/faults` that are in effect on the node.
    pub faults: Vec<FaultAction>,
    /// The peers whose traffic the fault `isolate` drops on the node, each with the direction.
    #[schema(value_type = BTreeMap<String, Direction>)]
    pub cut_links: BTreeMap<NodeName, Direction>,
    /// If the node has no quorum: which voters denied it a vote or a pre-vote in the present
    /// election, and why.
    pub denied: Vec<VoteDenial>,
    /// Only on the leader: milliseconds since a quorum last acknowledged it.
    #[schema(required)]
    pub quorum_ack_ms: Option<f64>,
    /// 99th percentile of the Raft log's fsync time since the node started, in milliseconds.
    /// Rounded up to a histogram bucket. Null without samples, or above the last bucket.
    #[schema(required)]
    pub fsync_p99_ms: Option<f64>,
    /// Age in milliseconds of the node's oldest unfinished write to the Raft log, if there is one.
    /// A leader transfers leadership at 500 ms, and any node exits at 10 s. The preset `wan`
    /// doubles both.
    #[schema(required)]
    pub write_age_ms: Option<f64>,
    /// The node's self-reported health. Null before the first contact.
    #[schema(required)]
    pub condition: Option<NodeCondition>,
    /// True while the node is transferring leadership.
    pub transferring: bool,
    /// Whether this node's failure detector considers the leader alive.
    #[schema(required)]
    pub detector: Option<LeaderState>,
    /// Records in the node's ledger.
    pub records: u64,
    /// Records of benchmarks and drills that are not deleted yet. They are not in `records`.
    pub test_records: u64,
    /// Which references the node lacks. Null if it keeps none, or has not counted them yet.
    #[schema(required)]
    pub references: Option<ReferenceStatus>,
    /// The last hash in the ledger's hash chain. Nodes with the same number of records must have
    /// the same hash.
    #[schema(required)]
    pub ledger_head: Option<Digest>,
    /// The fingerprint of the secret that is about to replace the node's secret. The node accepts
    /// both.
    #[schema(required)]
    pub new_secret_fingerprint: Option<String>,
    /// CPU use in per cent of one core. May be above 100.
    pub cpu_pct: f64,
    /// Memory use in per cent of the machine's memory.
    pub mem_pct: f64,
    /// Client requests per second, averaged over the last minute.
    pub qps_1m: f64,
    /// Client requests per second, averaged over the last five seconds. Null if the node does not
    /// report it.
    #[schema(required)]
    pub qps_5s: Option<f64>,
    /// 95th percentile of the duration of client requests in the last minute, in milliseconds.
    pub p95_ms: f64,
    /// Seconds since the node started.
    pub uptime_s: f64,
    /// The node's wall clock when it made this entry, in milliseconds since the Unix epoch.
    #[schema(required)]
    pub time_ms: Option<u64>,
    /// How far the node's clock is ahead of the median of all nodes, in milliseconds. Negative if
    /// it is behind.
    pub clock_error_ms: i64,
    /// The node's stegcluster version. Empty if unknown.
    pub version: String,
}

/// Counts the marked images whose reference a node lacks. This never affects its health.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ReferenceStatus {
    /// The references that the node lacks. It fetches them from the other members.
    pub missing: u64,
    /// Those of `missing` that no other member can send.
    pub unavailable: u64,
    /// Changes when the node starts, and whenever it gets a reference.
    pub revision: u64,
}

/// The round trips to a peer (RFC 6298) and the timeouts derived from them, in milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct LinkStatus {
    /// The smoothed round-trip time.
    pub srtt_ms: f64,
    /// The mean deviation of the round-trip time.
    pub rttvar_ms: f64,
    /// Hardly any round trip takes longer. This grows at once, and shrinks within a minute.
    pub rto_ms: f64,
    /// The timeout of the failure detector's probes, if the peer leads.
    pub probe_timeout_ms: f64,
    /// About how long the peer may be silent as the leader, before it is considered dead.
    pub silence_max_ms: f64,
}

/// A node's own health.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub enum NodeCondition {
    /// The node has no known problem.
    #[default]
    #[serde(rename = "healthy")]
    Healthy,
    /// A disk write exceeded 500 ms, or 1 s with the preset `wan`. If this node is the leader, it
    /// transfers leadership.
    #[serde(rename = "slow disk")]
    SlowDisk,
    /// A disk write has been pending for twice as long. Requests that
    /// need the disk should go to other nodes.
    #[serde(rename = "stuck disk")]
    StuckDisk,
    /// The disk is full or almost full: other nodes should take over as much work as they can.
    #[serde(rename = "full disk")]
    FullDisk,
    /// The node leads, but no quorum has acknowledged it for the longest election timeout.
    #[serde(rename = "no quorum")]
    NoQuorum,
    /// The voter responds, but the leader's entries do not reach it or are not acknowledged.
    #[serde(rename = "not replicating")]
    NotReplicating,
    /// A write to the disk failed: the node stops.
    #[serde(rename = "failed disk")]
    FailedDisk,
    /// The stored data is corrupt: the node stops, and rejoins as a new member.
    #[serde(rename = "corrupt disk")]
    CorruptDisk,
    /// The node's files were deleted or replaced while it ran. It has left Raft, and acknowledges
    /// nothing. It keeps running, because a backup can still read the open files.
    #[serde(rename = "missing files")]
    MissingFiles,
    /// The node's Raft runtime has stopped responding, so the node knows nothing current. Only the
    /// node itself reports this. To its peers it is down.
    #[serde(rename = "stuck runtime")]
    StuckRuntime,
}

display_as_json!(NodeCondition);

impl NodeCondition {
    /// Returns true if the node never stores anything again before a restart.
    pub fn is_fatal(self) -> bool {
        matches!(self, Self::FailedDisk | Self::CorruptDisk | Self::MissingFiles)
    }
}

/// The state of the leader according to a follower's failure detector.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub enum LeaderState {
    /// The node has no leader, or is the leader.
    #[serde(rename = "no leader to watch")]
    None,
    /// There is no evidence that the leader has failed.
    #[serde(rename = "leader alive")]
    Alive,
    /// There is some evidence that the leader is dead.
    #[serde(rename = "leader suspected")]
    Suspected,
    /// The leader's process exited.
    #[serde(rename = "leader crashed")]
    Crashed,
    /// The leader does not respond: its host or the network has failed.
    #[serde(rename = "leader silent")]
    Silent,
}

display_as_json!(LeaderState);

/// A vote request that was not granted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct VoteDenial {
    /// The voter.
    pub by: NodeName,
    /// The term of the election.
    pub term: u64,
    /// The kind of `cause`, for programs.
    pub reason: DenialReason,
    /// A human-readable explanation.
    pub cause: String,
}

/// Why a voter did not vote for a candidate.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum DenialReason {
    /// The voter's log has entries that the candidate lacks.
    NewerLog,
    /// The voter is in a later term.
    NewerTerm,
    /// The voter already voted for another node in this term.
    VotedForAnother,
    /// The voter had recent contact with a leader.
    HasLeader,
    /// The request to the voter failed or timed out.
    NoResponse,
}

/// The overall health of the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Health {
    /// The cluster reports itself healthy, and every node that responded has a quorum.
    Healthy,
    /// Writes commit, but the cluster is not fully healthy.
    Degraded,
    /// There is no leader that commits writes.
    NoQuorum,
    /// A term has two leaders, or the nodes' cluster ids or ledgers differ.
    Conflict,
    /// No node has sent a usable status.
    Unreachable,
}

/// The verdict in the words of the dashboard.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Verdict {
    /// What `stegcluster status` says if no other node contradicts this one.
    pub health: Health,
    /// A short sentence, such as "n1 leads."
    pub title: String,
    /// A sentence about what the cluster can do.
    pub outlook: String,
}

impl ClusterStatus {
    /// Returns the responding node's entry.
    pub fn own(&self) -> Option<&NodeStatus> {
        self.nodes.iter().find(|node| Some(&node.id) == self.node.as_ref())
    }

    /// Returns the responding node's condition.
    pub fn own_condition(&self) -> Option<NodeCondition> {
        self.own()?.condition
    }

    /// Returns true if so many voters have lost their data that the others are no majority.
    pub fn needs_recovery(&self) -> bool {
        let voters = self.voters_or_all();
        let intact = voters.iter().filter(|node| !self.lost_data.contains(&node.id)).count();
        !self.lost_data.is_empty() && intact < majority(voters.len())
    }

    /// Returns the voters. While the responding node knows none, returns the configured nodes.
    fn voters_or_all(&self) -> Vec<&NodeStatus> {
        let voters: Vec<&NodeStatus> = self.nodes.iter().filter(|node| node.voter).collect();
        if voters.is_empty() { self.nodes.iter().collect() } else { voters }
    }

    /// Counts the voters that the responding node reaches, itself included. While that node knows
    /// no voters, this counts the configured nodes.
    pub fn quorum_count(&self) -> QuorumCount {
        let nodes = self.voters_or_all();
        QuorumCount {
            responding: nodes.iter().filter(|node| node.responds).count(),
            nodes: nodes.len(),
            has_cluster: self.cluster_uuid.is_some()
                || self.refused
                || nodes.iter().any(|it| it.raft_id.is_some()),
        }
    }
}

/// Returns the size of a quorum of `voters`.
pub fn majority(voters: usize) -> usize {
    voters / 2 + 1
}

/// How far a node is from a quorum. It displays as `1 of 3 nodes responds, and 2 are needed`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct QuorumCount {
    responding: usize,
    nodes: usize,
    has_cluster: bool,
}

impl QuorumCount {
    /// Returns true if it would help to start or to reconnect other nodes.
    pub fn lacks_nodes(&self) -> bool {
        self.responding < if self.has_cluster { majority(self.nodes) } else { self.nodes }
    }
}

impl std::fmt::Display for QuorumCount {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { responding, nodes, has_cluster } = *self;
        if nodes <= 1 && !has_cluster {
            return f.write_str("no cluster has admitted it yet");
        }
        let needed = majority(self.nodes);
        let respond = if responding == 1 { "responds" } else { "respond" };
        let are = if needed == 1 { "is" } else { "are" };
        let total = counted(nodes, "node");
        write!(f, "{responding} of {total} {respond}, ")?;
        if !self.lacks_nodes() {
            let lack = if has_cluster { "working leader" } else { "cluster yet" };
            return write!(f, "but this node has no {lack}");
        }
        if !has_cluster && responding >= needed {
            return write!(f, "and all {nodes} are needed to form a new cluster");
        }
        write!(f, "and {needed} {are} needed")?;
        if !has_cluster {
            write!(f, " (all {nodes} for a new cluster)")?;
        }
        Ok(())
    }
}

impl NodeStatus {
    /// Returns true if the node has no known fault, but the leader does not count it yet.
    pub fn is_catching_up(&self) -> bool {
        let works = self.mode == NodeMode::Normal && self.condition == Some(NodeCondition::Healthy);
        self.responds && works && !self.healthy
    }

    /// Returns true if the node runs without its files, so that a restart would lose its data.
    pub fn is_missing_files(&self) -> bool {
        self.responds && self.condition == Some(NodeCondition::MissingFiles)
    }

    /// Returns a placeholder status with only the node's name and addresses.
    pub fn unknown(id: NodeName, http_addr: &str, raft_addr: &str) -> Self {
        let (ip, http_port) = split_addr(http_addr);
        let (_, raft_port) = split_addr(raft_addr);
        Self { id, ip, http_port, raft_port, ..Self::default() }
    }
}

/// Returns a warning while a responding node accepts both an old and a new secret.
pub fn secret_replacement(nodes: &[NodeStatus]) -> Option<String> {
    nodes.iter().any(|node| node.responds && node.new_secret_fingerprint.is_some()).then(|| {
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for node in nodes.iter().filter(|node| node.responds) {
            let fingerprint = node.new_secret_fingerprint.as_deref().unwrap_or("none");
            groups.entry(fingerprint).or_default().push(node.id.as_str());
        }
        let describe =
            |(secret, nodes): (&str, Vec<&str>)| format!("{secret} on {}", nodes.join(", "));
        format!(
            "the old secret still works (new fingerprints: {}); once all nodes have the same new \
             one, rename FILE.new to FILE on each, as \"Revoke a node\" in SECURITY.md shows",
            groups.into_iter().map(describe).collect::<Vec<_>>().join(" and ")
        )
    })
}

/// Splits `HOST:PORT`, stripping IPv6 brackets. A missing port becomes 0.
pub fn split_addr(addr: &str) -> (String, u16) {
    let (host, port) = addr.rsplit_once(':').unwrap_or((addr, "0"));
    let host = host.trim_start_matches('[').trim_end_matches(']');
    (host.to_owned(), port.parse().unwrap_or(0))
}

/// Response to `GET /cluster/node`: where a node keeps its files, and how it was started.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct NodeReport {
    /// The responding node.
    #[schema(required)]
    pub node: Option<NodeName>,
    /// The node's stegcluster version.
    pub version: String,
    /// The format of the node's data and messages.
    /// Null from a node that cannot read its ledger.
    #[schema(required)]
    pub format: Option<u32>,
    /// The path of the data directory on the node's machine.
    pub data_dir: String,
    /// Where the node reads the cluster's secret.
    pub secret_file: String,
    /// The shell command that starts the node again. Null if its own supervisor restarts it. Only
    /// the node's own machine and an admin token get its directory and its flags.
    #[schema(required)]
    pub start_command: Option<String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quorum_count_has_only_voters_unless_none_are_known() {
        let count = |voters: usize, nodes: usize, responding: &[usize]| {
            let node = |index: usize| NodeStatus {
                voter: index < voters,
                responds: responding.contains(&index),
                ..NodeStatus::unknown(format!("n{index}").parse().unwrap(), "a:1", "a:2")
            };
            let status = ClusterStatus {
                cluster_uuid: if voters > 0 { Some(ClusterUuid(uuid::Uuid::nil())) } else { None },
                nodes: (0..nodes).map(node).collect(),
                ..ClusterStatus::default()
            };
            status.quorum_count().to_string()
        };
        assert_eq!(count(3, 3, &[0]), "1 of 3 nodes responds, and 2 are needed");
        assert_eq!(count(5, 7, &[0, 1, 5, 6]), "2 of 5 nodes respond, and 3 are needed");
        assert_eq!(
            count(0, 3, &[0]),
            "1 of 3 nodes responds, and 2 are needed (all 3 for a new cluster)"
        );
        assert_eq!(
            count(0, 3, &[0, 1]),
            "2 of 3 nodes respond, and all 3 are needed to form a new cluster"
        );
        assert_eq!(
            count(3, 3, &[0, 1]),
            "2 of 3 nodes respond, but this node has no working leader"
        );
        assert_eq!(count(0, 2, &[0, 1]), "2 of 2 nodes respond, but this node has no cluster yet");
        assert_eq!(count(0, 1, &[0]), "no cluster has admitted it yet");
    }

    #[test]
    fn addresses_split_into_host_and_port() {
        assert_eq!(split_addr("10.0.0.1:8081"), ("10.0.0.1".into(), 8081));
        assert_eq!(split_addr("[::1]:8081"), ("::1".into(), 8081));
        assert_eq!(split_addr("nohost"), ("nohost".into(), 0));
    }
}
