//! Runs local nodes as real processes: starts, kills and stops them, and waits for them. It uses
//! only the command line of `serve` and the public API. See [`Fleet`].
//!
//! No process is left behind: dropping the fleet, even in a panic, kills and reaps every node.

use std::ffi::OsString;
use std::fs::OpenOptions;
use std::io;
use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use stegcluster_api::cluster::{ClusterStatus, NodeStatus};
use stegcluster_api::ident::NodeName;
use stegcluster_config::nodes::{PORT_DEFAULT, RAFT_PORT_OFFSET};
use stegcluster_platform::auth::access::{INHERITED_TOKEN_VARIABLE, local_token};
use stegcluster_platform::clock::{self, Instant};
use stegcluster_platform::executable;
use stegcluster_platform::local_node::http_socket::SocketKey;

use crate::client::{AdminRelay, Client, Provenance, RetryPolicy, Server, Servers, StopSignal};

/// Interval between status checks. It is short compared to the times that a drill measures.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
const STATUS_TIMEOUT: Duration = Duration::from_millis(500);
/// The range of the nodes' listen ports. It lies below Linux's ephemeral ports, so that an outgoing
/// connection cannot occupy a stopped node's port and prevent its restart.
const PORTS: std::ops::Range<u16> = 10_240..32_240;
/// How many random ports to try for each port needed.
const PORT_TRIES: usize = 200;
/// Maximum number of nodes. The memory of one machine sets the limit.
pub const NODES_MAX: usize = 9;

/// Local nodes could not be started, or did not reach the expected state.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum FleetError {
    #[error("{requested} local nodes: 1 to {max} can be started")]
    Size { requested: usize, max: usize },
    #[error("cannot write to {}: {cause}", dir.display())]
    Dir { dir: PathBuf, cause: io::Error },
    #[error("no free ports on 127.0.0.1: {0}")]
    Ports(io::Error),
    #[error("cannot run {}: {cause}", binary.display())]
    Start { binary: PathBuf, cause: io::Error },
    #[error("{0} is not running")]
    NotRunning(NodeName),
    /// A node exited unexpectedly.
    #[error("{node} exited unexpectedly ({status}), and its log ends with:{log_tail}")]
    Exited { node: NodeName, status: ExitStatus, log_tail: String },
    /// `statuses` describes the last status of each node.
    #[error("timed out after {timeout:?}, waiting for {what}: {}", statuses.join("; "))]
    Timeout { what: String, timeout: Duration, statuses: Vec<String> },
    #[error("stopped while waiting")]
    Stopped,
}

/// What a fleet is for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FleetKind {
    /// One benchmark or drill. The nodes have random ports, and other commands do not find them.
    Private,
    /// `serve --local`. Each node has a supervisor, and the default ports if those are free. Other
    /// commands find the nodes.
    Shared {
        /// Where the nodes keep their data, or `None` for a temporary directory.
        data_dir: Option<PathBuf>,
    },
}

/// The settings of a fleet.
#[derive(Debug, Clone)]
pub struct FleetConfig {
    /// Number of nodes, 1 to [`NODES_MAX`].
    pub nodes: usize,
    /// Decides the nodes' ports, and whether other commands find the nodes.
    pub kind: FleetKind,
    /// The `stegcluster` binary to run. Defaults to the current executable.
    pub binary: Option<PathBuf>,
    /// Arguments for each `serve`, after the fleet's own flags.
    pub extra_args: Vec<OsString>,
}

impl FleetConfig {
    /// Configures `nodes` nodes that run the current binary.
    pub fn new(nodes: usize) -> Self {
        Self { nodes, kind: FleetKind::Private, binary: None, extra_args: Vec::new() }
    }
}

/// One node: its addresses, its log file, and its process while it runs.
#[derive(Debug)]
struct FleetNode {
    name: NodeName,
    server: Server,
    raft_address: String,
    log: PathBuf,
    process: Option<Child>,
}

/// Nodes `n1`, `n2`, ... on loopback. Their temporary directory is deleted with the fleet.
#[derive(Debug)]
pub struct Fleet {
    nodes: Vec<FleetNode>,
    config: FleetConfig,
    client: Client,
    /// The directory with the data and the logs. Usually `temp_dir`.
    dir: PathBuf,
    // `Drop` kills the nodes before this directory is removed.
    temp_dir: tempfile::TempDir,
}

impl Fleet {
    /// Chooses ports and creates the directory. Starts no node yet.
    pub fn new(config: FleetConfig, stop: &StopSignal) -> Result<Self, FleetError> {
        if !(1..=NODES_MAX).contains(&config.nodes) {
            return Err(FleetError::Size { requested: config.nodes, max: NODES_MAX });
        }
        let FleetConfig { nodes, ref kind, .. } = config;
        let temp_dir = tempfile::Builder::new()
            .prefix("stegcluster-")
            .tempdir()
            .map_err(|cause| FleetError::Dir { dir: std::env::temp_dir(), cause })?;
        let dir = match kind {
            FleetKind::Shared { data_dir: Some(dir) } => dir.clone(),
            _ => temp_dir.path().to_owned(),
        };
        std::fs::create_dir_all(&dir)
            .map_err(|cause| FleetError::Dir { dir: dir.clone(), cause })?;
        let ports = match kind {
            FleetKind::Private => free_ports(2 * nodes),
            FleetKind::Shared { .. } => default_ports(nodes).or_else(|_| free_ports(2 * nodes)),
        };
        let ports = ports.map_err(FleetError::Ports)?;
        let node = |(index, ports): (usize, &[u16; 2])| {
            let name = format!("n{}", index + 1);
            let address = format!("127.0.0.1:{}", ports[0]);
            FleetNode {
                log: dir.join(format!("{name}.log")),
                name: name.parse().expect("n and a number is a node name"),
                server: address.parse().expect("an IP address and a port are a server"),
                raft_address: format!("127.0.0.1:{}", ports[1]),
                process: None,
            }
        };
        let nodes: Vec<FleetNode> = ports.as_chunks::<2>().0.iter().enumerate().map(node).collect();
        let servers = Servers::new(nodes.iter().map(|node| node.server.clone()))
            .expect("there is at least one node");
        let client = Client::new(servers, RetryPolicy::default(), stop.clone());
        Ok(Self { nodes, config, client, dir, temp_dir })
    }

    /// Returns the nodes' client addresses, in the order of the nodes.
    pub fn servers(&self) -> &Servers {
        self.client.servers()
    }

    /// Like [`Self::servers`], with the admin token.
    pub fn admin_servers(&self) -> Servers {
        let relay = |(node, server): (&FleetNode, &Server)| {
            let token = self.admin_token().parse().expect("the local token is valid");
            let socket = SocketKey::of(&self.dir.join(node.name.as_str()));
            let server = server.clone().told_by(Provenance::OwnNode(Some(socket)));
            AdminRelay::new(node.name.clone(), server, token)
        };
        let relays = self.nodes.iter().zip(self.servers().iter()).map(relay).collect();
        self.servers().clone().with_relays(relays)
    }

    /// Returns the number of nodes, running or not.
    pub fn len(&self) -> usize {
        self.nodes.len()
    }

    /// Always false: a fleet has at least one node.
    pub fn is_empty(&self) -> bool {
        self.nodes.is_empty()
    }

    /// Returns the name of node `index`.
    pub fn name(&self, index: usize) -> &NodeName {
        &self.nodes[index].name
    }

    /// Returns the `HOST:PORT` at which the other nodes reach node `index`.
    pub fn raft_address(&self, index: usize) -> &str {
        &self.nodes[index].raft_address
    }

    /// Returns the directory with the nodes' data and logs (`n1.log`).
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Returns true if the nodes' data is deleted with the fleet.
    pub fn is_temporary(&self) -> bool {
        self.dir == self.temp_dir.path()
    }

    /// Returns the admin token that all nodes share.
    pub fn admin_token(&self) -> &'static str {
        local_token()
    }

    /// Keeps the directory when the fleet is dropped.
    pub fn keep_dir(&mut self) {
        self.temp_dir.disable_cleanup(true);
    }

    /// Returns the process id of node `index` while it runs.
    pub fn pid(&self, index: usize) -> Option<u32> {
        self.nodes[index].process.as_ref().map(Child::id)
    }

    /// Starts every node that is not running.
    pub fn start_all(&mut self) -> Result<(), FleetError> {
        (0..self.nodes.len()).try_for_each(|index| self.start(index))
    }

    /// Starts node `index`. Does nothing if the node is running.
    pub fn start(&mut self, index: usize) -> Result<(), FleetError> {
        if self.nodes[index].process.is_some() {
            return Ok(());
        }
        let mut command = self.command(index)?;
        let binary = PathBuf::from(command.get_program());
        let process = command.spawn().map_err(|cause| FleetError::Start { binary, cause })?;
        self.nodes[index].process = Some(process);
        Ok(())
    }

    /// Kills node `index` with SIGKILL, and waits until the process is gone.
    pub fn kill(&mut self, index: usize) -> Result<(), FleetError> {
        let node = &mut self.nodes[index];
        let mut process = node.process.take().ok_or(FleetError::NotRunning(node.name.clone()))?;
        // An error means that the process has already exited. `wait` reaps it either way.
        let _ = process.kill();
        let _ = process.wait();
        Ok(())
    }

    /// Sends SIGTERM to node `index`, if it is running.
    fn terminate(&self, index: usize) {
        if let Some(process) = &self.nodes[index].process {
            // Ignore errors: `check_alive` reports a process that has exited. The pid cannot have
            // been reused, because the process is not reaped yet.
            let _ = kill_process(Pid::from_child(process), Signal::TERM);
        }
    }

    /// Waits for node `index` to exit, and kills it after `timeout`. Returns true for exit code 0.
    fn await_exit(&mut self, index: usize, timeout: Duration) -> Result<bool, FleetError> {
        let node = &mut self.nodes[index];
        let process = node.process.as_mut().ok_or(FleetError::NotRunning(node.name.clone()))?;
        let exited = || process.try_wait().ok()?;
        if let Some(status) = poll_until(clock::now() + timeout, &StopSignal::new(), exited) {
            node.process = None;
            return Ok(status.success());
        }
        self.kill(index)?;
        Ok(false)
    }

    /// Stops node `index` with SIGTERM, and kills it after `timeout`. Returns true for exit code 0.
    pub fn stop(&mut self, index: usize, timeout: Duration) -> Result<bool, FleetError> {
        self.terminate(index);
        self.await_exit(index, timeout)
    }

    /// Polls all nodes until their statuses satisfy `condition`, and returns them in node order.
    /// Unresponsive nodes are `None`. `what` describes the condition in the timeout error.
    ///
    /// # Errors
    /// The wait timed out, a node exited unexpectedly, or `stop` was triggered.
    pub fn wait(
        &mut self,
        what: &str,
        timeout: Duration,
        stop: &StopSignal,
        mut condition: impl FnMut(&[Option<ClusterStatus>]) -> bool,
    ) -> Result<Vec<Option<ClusterStatus>>, FleetError> {
        let deadline = clock::now() + timeout;
        loop {
            self.check_alive()?;
            let statuses: Vec<Option<ClusterStatus>> =
                self.client.statuses(STATUS_TIMEOUT).into_iter().map(Result::ok).collect();
            if condition(&statuses) {
                return Ok(statuses);
            }
            if clock::now() >= deadline {
                let what = what.to_owned();
                let statuses = statuses.iter().map(|status| describe(status.as_ref())).collect();
                return Err(FleetError::Timeout { what, timeout, statuses });
            }
            if stop.wait(POLL_INTERVAL) {
                return Err(FleetError::Stopped);
            }
        }
    }

    /// Waits until all nodes run as one cluster with one leader.
    pub fn wait_formed(&mut self, timeout: Duration, stop: &StopSignal) -> Result<(), FleetError> {
        self.wait("all nodes to follow one leader", timeout, stop, is_stable).map(|_| ())
    }

    /// Stops all running nodes with SIGTERM, and kills each that has not exited after `timeout`.
    pub fn stop_all(&mut self, timeout: Duration) {
        (0..self.len()).for_each(|index| self.terminate(index));
        // This fails only for a node that is not running.
        (0..self.len()).for_each(|index| drop(self.await_exit(index, timeout)));
    }

    /// Reaps a node that has exited unexpectedly.
    ///
    /// # Errors
    /// [`FleetError::Exited`], once for each such node.
    pub fn check_alive(&mut self) -> Result<(), FleetError> {
        for node in &mut self.nodes {
            let Some(process) = &mut node.process else { continue };
            if let Ok(Some(status)) = process.try_wait() {
                node.process = None;
                let log_tail = log_tail(&node.log);
                return Err(FleetError::Exited { node: node.name.clone(), status, log_tail });
            }
        }
        Ok(())
    }

    fn command(&self, index: usize) -> Result<Command, FleetError> {
        let node = &self.nodes[index];
        let dir_error = |cause| FleetError::Dir { dir: node.log.clone(), cause };
        let out =
            OpenOptions::new().create(true).append(true).open(&node.log).map_err(dir_error)?;
        let err = out.try_clone().map_err(dir_error)?;
        let peer = |node: &FleetNode| {
            let raft_port = node.raft_address.rsplit(':').next().unwrap_or_default();
            format!("{}={}/{raft_port}", node.name, node.server.address())
        };
        let mut command =
            self.config.binary.as_ref().map_or_else(executable::command, Command::new);
        command.args(["serve", "--id", node.name.as_str(), "--listen", node.server.address()]);
        command.args(["--raft-listen", &node.raft_address]);
        command.arg("--data-dir").arg(self.dir.join(node.name.as_str()));
        if self.nodes.len() > 1 {
            let peers: Vec<String> = self.nodes.iter().map(peer).collect();
            command.args(["--peers", &peers.join(",")]);
        } else {
            command.arg("--init");
        }
        command.args(&self.config.extra_args);
        for (name, _) in std::env::vars_os() {
            // The caller's own configuration must not reach the nodes.
            if name.as_encoded_bytes().starts_with(b"STEGCLUSTER_") {
                command.env_remove(name);
            }
        }
        command.env(INHERITED_TOKEN_VARIABLE, self.admin_token());
        if self.is_temporary() {
            command.arg("--temporary");
        }
        match self.config.kind {
            FleetKind::Private => command.arg("--unannounced").current_dir(&self.dir),
            FleetKind::Shared { .. } => command.args(["--supervise", "--exit-with-parent"]),
        };
        // Use a separate process group, so that Ctrl-C reaches only the parent, which then stops
        // the nodes.
        command.process_group(0);
        command.stdin(Stdio::null()).stdout(out).stderr(err);
        Ok(command)
    }
}

impl Drop for Fleet {
    fn drop(&mut self) {
        // Kill all nodes before reaping any, so that survivors do not start elections.
        for process in self.nodes.iter_mut().filter_map(|node| node.process.as_mut()) {
            let _ = process.kill();
        }
        for mut process in self.nodes.iter_mut().filter_map(|node| node.process.take()) {
            let _ = process.wait();
        }
    }
}

/// Calls `poll` until it returns a value. Returns `None` at `deadline` or when stopped.
pub(super) fn poll_until<T>(
    deadline: Instant,
    stop: &StopSignal,
    mut poll: impl FnMut() -> Option<T>,
) -> Option<T> {
    while clock::now() < deadline {
        let value = poll();
        if value.is_some() || stop.wait(POLL_INTERVAL) {
            return value;
        }
    }
    None
}

/// Returns the default client port and Raft port of each of `nodes` nodes, if all are free.
fn default_ports(nodes: usize) -> io::Result<Vec<u16>> {
    let ports = (PORT_DEFAULT..).take(nodes).flat_map(|port| [port, port - RAFT_PORT_OFFSET]);
    ports.map(|port| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).map(|_| port)).collect()
}

/// Returns `count` different free ports on loopback.
fn free_ports(count: usize) -> io::Result<Vec<u16>> {
    let free = || {
        let bind = |port| TcpListener::bind((Ipv4Addr::LOCALHOST, port));
        let listener = (0..PORT_TRIES).find_map(|_| bind(rand::random_range(PORTS)).ok());
        listener.map_or_else(|| bind(0), Ok)
    };
    // Keep each port bound until all are found, so that none is chosen twice.
    let listeners = (0..count).map(|_| free()).collect::<io::Result<Vec<TcpListener>>>()?;
    listeners.iter().map(|listener| Ok(listener.local_addr()?.port())).collect()
}

/// Returns true if every node responds, is a healthy member and follows the same leader in the same
/// term. The cluster itself must be healthy too, unless it has members that are not in `statuses`.
pub fn is_stable(statuses: &[Option<ClusterStatus>]) -> bool {
    let mut responses = statuses.iter().flatten();
    let Some(first) = responses.next() else { return false };
    let same = |status: &ClusterStatus| {
        let has_unwatched_members = status.nodes.len() > statuses.len();
        status.leader_id.is_some()
            && status.leader_id == first.leader_id
            && status.term == first.term
            && status.cluster_uuid == first.cluster_uuid
            && status.quorum
            && (status.healthy || has_unwatched_members)
    };
    let has_joined = |node: &&NodeStatus| node.voter || (node.raft_id.is_some() && first.healthy);
    let members = first.nodes.iter().filter(has_joined).filter(|node| node.healthy).count();
    statuses.iter().all(|status| status.as_ref().is_some_and(same)) && members >= statuses.len()
}

/// Summarises a status for a timeout error.
fn describe(status: Option<&ClusterStatus>) -> String {
    let Some(status) = status else { return "no response".to_owned() };
    let leader = status.leader_id.as_ref().map_or("none", NodeName::as_str);
    let node = status.node.as_ref().map_or("?", NodeName::as_str);
    format!("{node}: leader {leader}, term {}, quorum {}", status.term, status.quorum)
}

/// Returns the last three lines of a node's log, each indented, and after a line break.
fn log_tail(log: &Path) -> String {
    let text = std::fs::read(log).unwrap_or_default();
    let text = String::from_utf8_lossy(&text);
    let lines: Vec<&str> = text.lines().rev().take(3).collect();
    lines.into_iter().rev().flat_map(|line| ["\n  ", line]).collect()
}

#[cfg(test)]
mod tests;
