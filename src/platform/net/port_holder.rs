//! Says what to do about a TCP port that another process has.

use std::net::SocketAddr;
use std::thread;

use rustix::process::getpid;

use crate::local_node::{self, LocalNode, ProcessKind};
use crate::step::{NodeRef, Step};

/// It does not advise to stop the process, which may be a node with the last copy of its files.
const OTHER_PORT: &str = "choose another port with --listen or --raft-listen";

/// Says who keeps this process from listening on `addr`, and what to do. Blocks.
pub(super) fn explain(addr: SocketAddr) -> String {
    let own_node = announced_nodes().into_iter().find_map(|node| explain_node(addr, node));
    own_node.unwrap_or_else(|| {
        format!("another process, which `sudo ss -ltnp` names, perhaps a node; {OTHER_PORT}")
    })
}

fn announced_nodes() -> Vec<LocalNode> {
    if crate::IS_SIMULATED {
        return Vec::new();
    }
    // This thread may belong to a runtime, in which the query cannot run.
    let query = thread::Builder::new().spawn(local_node::processes);
    query.ok().and_then(|query| query.join().ok()).unwrap_or_default()
}

/// Returns `None` unless `node` is another process that listens on `addr`, and has a lasting ledger
/// of this user or of the package.
fn explain_node(addr: SocketAddr, node: LocalNode) -> Option<String> {
    let pid = node.pid.filter(|pid| *pid != getpid())?.as_raw_pid();
    let mut listening = node.address.parse().into_iter().chain(node.raft_listen);
    let is_lasting = node.is_trusted && !node.is_temporary && node.kind == ProcessKind::Node;
    if !is_lasting || !listening.any(|it| overlap(it, addr)) {
        return None;
    }
    let restart = Step::Restart(NodeRef { name: node.name, dir: Some(node.data_dir) });
    Some(format!(
        "process {pid} (stegcluster), a node that runs already; {OTHER_PORT}. To restart that node \
         instead, {}",
        restart.describe(node.runner)
    ))
}

/// Returns true if two sockets cannot both listen on these addresses.
fn overlap(a: SocketAddr, b: SocketAddr) -> bool {
    a.port() == b.port() && (a.ip() == b.ip() || a.ip().is_unspecified() || b.ip().is_unspecified())
}
