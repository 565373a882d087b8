//! Finds out which process listens on a TCP port, from Linux's `/proc` (`proc_net(5)`).

use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::{fmt, fs, thread};

use rustix::process::getpid;

use crate::local_node::{self, LocalNode, ProcessKind};
use crate::step::{NodeRef, Step};

/// The state of a listening socket in `/proc/net/tcp`.
const LISTENING: &str = "0A";
/// The table writes an address as words of 32 bits, each with this many hex digits.
const WORD_DIGITS: usize = 8;

/// Who has a port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum PortHolder {
    /// A node with a lasting ledger, of this user or of the package.
    Node {
        pid: i32,
        /// How to restart it.
        advice: String,
    },
    Process {
        pid: u32,
        name: String,
    },
    /// Only root sees the sockets of another user's process, and those of a node.
    User(u32),
    Unknown,
}

/// A line of `/proc/net/tcp`.
struct ListeningSocket {
    addr: SocketAddr,
    uid: u32,
    inode: u64,
}

impl PortHolder {
    /// Returns who keeps this process from listening on `addr`. Blocks.
    pub fn of(addr: SocketAddr) -> Self {
        // This thread may belong to a runtime, in which the query cannot run.
        let query = thread::Builder::new().spawn(local_node::processes);
        let announced = query.ok().and_then(|query| query.join().ok()).unwrap_or_default();
        if let Some(node) = announced.into_iter().find_map(|node| Self::node_on(addr, node)) {
            return node;
        }
        let tables = ["/proc/net/tcp", "/proc/net/tcp6"].map(fs::read_to_string);
        let lines = tables.iter().flatten().flat_map(|table| table.lines());
        let mut sockets = lines.filter_map(ListeningSocket::parse);
        let Some(socket) = sockets.find(|socket| overlap(socket.addr, addr)) else {
            return Self::Unknown;
        };
        let mut processes = fs::read_dir("/proc").into_iter().flatten().flatten();
        let holder = processes.find_map(|process| socket.holder_at(&process.path()));
        holder.unwrap_or(Self::User(socket.uid))
    }

    /// Returns `node`, if it is another process that listens on `addr`.
    fn node_on(addr: SocketAddr, node: LocalNode) -> Option<Self> {
        let pid = node.pid.filter(|pid| *pid != getpid())?.as_raw_pid();
        let mut listening = node.address.parse().into_iter().chain(node.raft_listen);
        let is_lasting = node.is_trusted && !node.is_temporary && node.kind == ProcessKind::Node;
        (is_lasting && listening.any(|it| overlap(it, addr))).then(|| {
            let step = Step::Restart(NodeRef { name: node.name, dir: Some(node.data_dir) });
            Self::Node { pid, advice: step.describe(node.runner) }
        })
    }
}

impl fmt::Display for PortHolder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node { pid, .. } => {
                write!(f, "process {pid} (stegcluster), a node that runs already")
            }
            Self::Process { pid, name } => write!(f, "process {pid} ({name})"),
            Self::User(uid) => write!(
                f,
                "a process of user {uid}, perhaps a node that runs already (`sudo ss -ltnp` names it)"
            ),
            Self::Unknown => f.write_str("another process, perhaps a node that runs already"),
        }
    }
}

impl ListeningSocket {
    /// Returns `None` for the heading, and for a socket that does not listen.
    fn parse(line: &str) -> Option<Self> {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let [_, local, _, LISTENING, _, _, _, uid, _, inode, ..] = fields[..] else { return None };
        let (ip, port) = local.split_once(':')?;
        let mut bytes = Vec::new();
        for start in (0..ip.len()).step_by(WORD_DIGITS) {
            let word = u32::from_str_radix(ip.get(start..start + WORD_DIGITS)?, 16).ok()?;
            bytes.extend(word.to_ne_bytes());
        }
        let ip = match <[u8; 4]>::try_from(&bytes[..]) {
            Ok(v4) => IpAddr::from(v4),
            Err(_) => IpAddr::from(<[u8; 16]>::try_from(&bytes[..]).ok()?),
        };
        let addr = SocketAddr::new(ip.to_canonical(), u16::from_str_radix(port, 16).ok()?);
        Some(Self { addr, uid: uid.parse().ok()?, inode: inode.parse().ok()? })
    }

    /// Returns the process with the directory `process`, if it has this socket open.
    fn holder_at(&self, process: &Path) -> Option<PortHolder> {
        let pid = process.file_name()?.to_str()?.parse().ok()?;
        let link = format!("socket:[{}]", self.inode);
        let files = fs::read_dir(process.join("fd")).ok()?.flatten();
        files
            .flat_map(|file| fs::read_link(file.path()))
            .find(|target| *target == Path::new(&link))?;
        let name = fs::read_to_string(process.join("comm")).ok()?.trim_end().to_owned();
        Some(PortHolder::Process { pid, name })
    }
}

/// Returns true if two sockets cannot both listen on these addresses.
fn overlap(a: SocketAddr, b: SocketAddr) -> bool {
    a.port() == b.port() && (a.ip() == b.ip() || a.ip().is_unspecified() || b.ip().is_unspecified())
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn only_the_listener_on_that_address_is_named() {
        let listener = TcpListener::bind("127.0.0.2:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let holder = |ip: &str| PortHolder::of(SocketAddr::new(ip.parse().unwrap(), port));
        for ip in ["127.0.0.2", "0.0.0.0", "::"] {
            assert!(matches!(holder(ip), PortHolder::Process { .. }), "{ip}");
        }
        assert_eq!(holder("127.0.0.3"), PortHolder::Unknown);
    }
}
