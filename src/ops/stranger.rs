//! Removes the texts from a status that any device may have sent. Such a text could tell the user
//! to run a harmful command.
//!
//! These functions name every field, and use no `..`. So a new field does not compile until somebody
//! has decided here whether a stranger may fill it.

use stegcluster_api::cluster::{ClusterStatus, NodeStatus};
use stegcluster_config::nodes::Endpoint;

/// Returns `status` with only its numbers, flags, names and addresses. It also loses the claims
/// that would lead to advice, and the claim to be healthy.
pub(crate) fn without_text(status: ClusterStatus) -> ClusterStatus {
    ClusterStatus {
        cluster_name: single_word(status.cluster_name),
        cluster_uuid: status.cluster_uuid,
        node: status.node,
        term: status.term,
        leader_id: status.leader_id,
        leader_address: status.leader_address.filter(|it| it.parse::<Endpoint>().is_ok()),
        leader_since_ms: status.leader_since_ms,
        healthy: false,
        quorum: status.quorum,
        can_lose: status.can_lose,
        warnings: Vec::new(),
        obstacle: None,
        refused: status.refused,
        temporary: status.temporary,
        access: status.access,
        open: status.open,
        nodes: status.nodes.into_iter().map(node_without_text).collect(),
        invited: Vec::new(),
        lost_data: Vec::new(),
        verdict: None,
    }
}

fn node_without_text(node: NodeStatus) -> NodeStatus {
    NodeStatus {
        id: node.id,
        raft_id: node.raft_id,
        // `Client::status` accepts only a host name or an IP address.
        ip: node.ip,
        http_port: node.http_port,
        raft_port: node.raft_port,
        role: node.role,
        responds: node.responds,
        healthy: node.healthy,
        mode: node.mode,
        voter: node.voter,
        term: node.term,
        leader: node.leader,
        commit: node.commit,
        applied: node.applied,
        lag: node.lag,
        snapshot_bytes: node.snapshot_bytes,
        last_contact_ms: node.last_contact_ms,
        rtt_ms: node.rtt_ms,
        link: node.link,
        last_error: None,
        link_failure: node.link_failure,
        sends_requests: node.sends_requests,
        last_log: node.last_log,
        log_tail: node.log_tail,
        faults: node.faults,
        cut_links: node.cut_links,
        denied: Vec::new(),
        quorum_ack_ms: node.quorum_ack_ms,
        fsync_p99_ms: node.fsync_p99_ms,
        write_age_ms: node.write_age_ms,
        condition: node.condition,
        transferring: node.transferring,
        detector: node.detector,
        records: node.records,
        test_records: node.test_records,
        references: node.references,
        ledger_head: node.ledger_head,
        new_secret_fingerprint: None,
        cpu_pct: node.cpu_pct,
        mem_pct: node.mem_pct,
        qps_1m: node.qps_1m,
        qps_5s: node.qps_5s,
        p95_ms: node.p95_ms,
        uptime_s: node.uptime_s,
        time_ms: node.time_ms,
        clock_error_ms: node.clock_error_ms,
        version: single_word(node.version),
    }
}

/// Returns `text` if it has only the characters of a host name, and otherwise a question mark.
fn single_word(text: String) -> String {
    if Endpoint::is_host(&text) { text } else { "?".to_owned() }
}
