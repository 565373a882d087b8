//! Runs local nodes as real processes: starts, kills and stops them, and waits for them. It uses
//! only the command line of `serve` and the public API. Begin with [`Fleet`].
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

use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};

use crate::api::cluster::ClusterStatus;
use crate::auth::issue::{self, Authority};
use crate::auth::{Roots, TrustError};
use crate::clock::{self, Instant};
use crate::host::datadir::SECRET_FILE;
use crate::ident::NodeName;
use crate::tools::client::{Client, Patience, Server, Servers, Stop};

/// Short compared to the times that a drill measures.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// Timeout of a status request.
const STATUS_WITHIN: Duration = Duration::from_millis(500);
/// How long the certificates of a fleet are valid: longer than any drill.
const FLEET_DAYS: u32 = 30;
/// Nodes listen on ports of this range. It is above well-known services and our own defaults, and
/// below the ports that Linux uses for outgoing connections. The last point matters while a node is
/// down and its peers try to connect: Linux could choose the node's own port for such an outgoing
/// connection. The peer would then be connected to itself, and the node could not open its port
/// again.
const PORTS: std::ops::Range<u16> = 10_240..32_240;
/// How many random ports to try for each port needed.
const PORT_TRIES: usize = 200;
/// Maximum number of nodes. The memory of one machine sets the limit.
pub const NODES_MAX: usize = 9;

/// Local nodes could not be started, or did not reach the expected state.
#[derive(Debug, thiserror::Error)]
pub enum FleetError {
    #[error("{asked} local nodes: 1 to {max} can be started")]
    Size { asked: usize, max: usize },
    #[error("cannot tell where this program is: {0}")]
    Binary(#[source] io::Error),
    #[error("cannot write to {}: {cause}", folder.display())]
    Folder { folder: PathBuf, cause: io::Error },
    /// Certificates could not be created.
    #[error(transparent)]
    Issue(#[from] issue::MakeError),
    #[error(transparent)]
    Trust(#[from] TrustError),
    #[error("no free ports on 127.0.0.1: {0}")]
    Ports(#[source] io::Error),
    #[error("cannot run {}: {cause}", binary.display())]
    Start { binary: PathBuf, cause: io::Error },
    #[error("{0} does not run")]
    NotRunning(NodeName),
    #[error("{0} still runs")]
    Running(NodeName),
    /// A node ended without being told to.
    #[error("{node} ended by itself ({status}); the end of its log:\n{last_lines}")]
    Ended { node: NodeName, status: ExitStatus, last_lines: String },
    /// `said` describes the last status of each node.
    #[error("timed out after {within:?}, waiting for {what}: {}", said.join("; "))]
    Late { what: String, within: Duration, said: Vec<String> },
    #[error("stopped while waiting")]
    Stopped,
}

/// The settings of a fleet.
#[derive(Debug, Clone)]
pub struct FleetPlan {
    /// Number of nodes, 1 to [`NODES_MAX`].
    pub nodes: usize,
    /// The `stegcluster` binary to run. `None`: the running one.
    pub binary: Option<PathBuf>,
    /// Gives each node a TLS certificate from a CA that is made for this fleet.
    pub tls: bool,
    /// Arguments for each `serve`, after the fleet's own flags.
    pub extra_args: Vec<OsString>,
}

impl FleetPlan {
    /// Plans `nodes` nodes that run the current binary.
    pub fn new(nodes: usize) -> Self {
        Self { nodes, binary: None, tls: false, extra_args: Vec::new() }
    }
}

/// One node: its addresses, its log file, and its process while it runs.
#[derive(Debug)]
struct Node {
    name: NodeName,
    server: Server,
    raft_address: String,
    log: PathBuf,
    process: Option<Child>,
}

/// Nodes `n1`, `n2`, ... on loopback. Their temporary folder is deleted with the fleet.
#[derive(Debug)]
pub struct Fleet {
    nodes: Vec<Node>,
    binary: PathBuf,
    extra_args: Vec<OsString>,
    tls: bool,
    client: Client,
    // `Drop` ends the nodes before this folder is removed, so that no process still writes there.
    folder: tempfile::TempDir,
}

impl Fleet {
    /// Chooses ports and creates the folder. Starts no node yet.
    ///
    /// # Errors
    /// The number of nodes is invalid, no ports are free, or the folder or the certificates cannot
    /// be created.
    pub fn new(plan: FleetPlan, stop: &Stop) -> Result<Self, FleetError> {
        if !(1..=NODES_MAX).contains(&plan.nodes) {
            return Err(FleetError::Size { asked: plan.nodes, max: NODES_MAX });
        }
        let binary = match plan.binary {
            Some(binary) => binary,
            None => std::env::current_exe().map_err(FleetError::Binary)?,
        };
        let folder = tempfile::Builder::new()
            .prefix("stegcluster-")
            .tempdir()
            .map_err(|cause| FleetError::Folder { folder: std::env::temp_dir(), cause })?;
        let ports = free_ports(2 * plan.nodes).map_err(FleetError::Ports)?;
        let node = |(number, ports): (usize, &[u16])| {
            let name = format!("n{}", number + 1);
            let address = format!("127.0.0.1:{}", ports[0]);
            Node {
                log: folder.path().join(format!("{name}.log")),
                name: name.parse().expect("n and a number is a node name"),
                server: address.parse().expect("an IP address and a port are a server"),
                raft_address: format!("127.0.0.1:{}", ports[1]),
                process: None,
            }
        };
        let nodes: Vec<Node> = ports.chunks_exact(2).enumerate().map(node).collect();
        let servers = Servers::new(nodes.iter().map(|node| node.server.clone()))
            .expect("there is at least one node");
        let servers = match plan.tls {
            true => servers.trusting(certify(folder.path(), &nodes)?),
            false => servers,
        };
        let client = Client::new(servers, Patience::default(), stop.clone());
        Ok(Self { nodes, binary, extra_args: plan.extra_args, tls: plan.tls, client, folder })
    }

    /// Returns the nodes' client addresses, in the order of the nodes.
    pub fn servers(&self) -> &Servers {
        self.client.servers()
    }

    /// Returns the number of nodes, running or not.
    pub fn len(&self) -> usize {
        self.nodes.len()
    }

    /// Always false, because a fleet has at least one node. Clippy requires this method if there is
    /// `len`.
    pub fn is_empty(&self) -> bool {
        self.nodes.is_empty()
    }

    /// Returns the name of node `number`.
    pub fn name(&self, number: usize) -> &NodeName {
        &self.nodes[number].name
    }

    /// Returns the `HOST:PORT` at which the other nodes reach node `number`.
    pub fn raft_address(&self, number: usize) -> &str {
        &self.nodes[number].raft_address
    }

    /// Returns the folder with the nodes' data, logs (`n1.log`) and certificates (`tls`).
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// Keeps the folder when the fleet is dropped.
    pub fn keep_folder(&mut self) {
        self.folder.disable_cleanup(true);
    }

    /// Returns the process id of node `number` while it runs.
    pub fn pid(&self, number: usize) -> Option<u32> {
        self.nodes[number].process.as_ref().map(Child::id)
    }

    /// Starts every node that does not run.
    ///
    /// # Errors
    /// See [`Fleet::start`].
    pub fn start_all(&mut self) -> Result<(), FleetError> {
        (0..self.nodes.len()).try_for_each(|number| self.start(number).map(|_| ()))
    }

    /// Starts node `number` and returns the time of the start. A restarted node keeps its data.
    /// Does nothing if the node runs.
    ///
    /// # Errors
    /// The binary cannot be run, or the log file cannot be opened.
    pub fn start(&mut self, number: usize) -> Result<Instant, FleetError> {
        let started = clock::now();
        if self.nodes[number].process.is_some() {
            return Ok(started);
        }
        let mut command = self.command(number)?;
        let process = command
            .spawn()
            .map_err(|cause| FleetError::Start { binary: self.binary.clone(), cause })?;
        self.nodes[number].process = Some(process);
        Ok(started)
    }

    /// Kills node `number` with SIGKILL, waits until the process is gone, and returns the time of
    /// the kill.
    ///
    /// # Errors
    /// The node does not run.
    pub fn kill(&mut self, number: usize) -> Result<Instant, FleetError> {
        let node = &mut self.nodes[number];
        let mut process = node.process.take().ok_or(FleetError::NotRunning(node.name.clone()))?;
        let killed = clock::now();
        // An error means that the process has just ended by itself. `wait` reaps it either way.
        let _ = process.kill();
        let _ = process.wait();
        Ok(killed)
    }

    /// Empties the data folder of node `number`, so that it starts as a new node. Keeps the
    /// cluster's secret, as an operator would.
    ///
    /// # Errors
    /// The node runs, or the folder cannot be emptied.
    pub fn wipe(&mut self, number: usize) -> Result<(), FleetError> {
        let node = &self.nodes[number];
        if node.process.is_some() {
            return Err(FleetError::Running(node.name.clone()));
        }
        let folder = self.folder.path().join(node.name.as_str());
        let secret = folder.join(SECRET_FILE);
        // There is no secret file if the nodes use certificates or a secret of the operator.
        let kept = std::fs::read(&secret).ok();
        let emptying = std::fs::remove_dir_all(&folder).and_then(|()| match kept {
            Some(kept) => std::fs::create_dir(&folder).and_then(|()| std::fs::write(&secret, kept)),
            None => Ok(()),
        });
        emptying.map_err(|cause| FleetError::Folder { folder, cause })
    }

    /// Pauses node `number` with SIGSTOP and returns the time of the signal. The process does
    /// nothing until [`Fleet::thaw`], but the kernel still accepts connections for it.
    ///
    /// # Errors
    /// The node does not run.
    pub fn freeze(&mut self, number: usize) -> Result<Instant, FleetError> {
        let pid = self.running_pid(number)?;
        let frozen = self.signal(number, Signal::STOP)?;
        // `NOWAIT`: if the process ends meanwhile, `try_wait` or `wait` must still be able to reap
        // it.
        let options = WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
        let _ = waitid(WaitId::Pid(pid), options);
        Ok(frozen)
    }

    /// Resumes node `number` after [`Fleet::freeze`] and returns the time of the signal. Does
    /// nothing if the node is not paused.
    ///
    /// # Errors
    /// The node does not run.
    pub fn thaw(&mut self, number: usize) -> Result<Instant, FleetError> {
        self.signal(number, Signal::CONT)
    }

    /// Asks node `number` to stop (SIGTERM) and returns the time of the signal. Call
    /// [`Fleet::await_exit`] to wait until the process has ended.
    ///
    /// # Errors
    /// The node does not run.
    pub fn terminate(&mut self, number: usize) -> Result<Instant, FleetError> {
        self.signal(number, Signal::TERM)
    }

    /// Waits for node `number` to end, and kills it after `within`. Returns true if the node ended
    /// by itself with exit code 0.
    ///
    /// # Errors
    /// The node does not run.
    pub fn await_exit(&mut self, number: usize, within: Duration) -> Result<bool, FleetError> {
        let node = &mut self.nodes[number];
        let process = node.process.as_mut().ok_or(FleetError::NotRunning(node.name.clone()))?;
        let exited = || process.try_wait().ok()?;
        if let Some(status) = poll_until(clock::now() + within, &Stop::new(), exited) {
            node.process = None;
            return Ok(status.success());
        }
        self.kill(number)?;
        Ok(false)
    }

    /// Calls [`Fleet::terminate`] and then [`Fleet::await_exit`].
    ///
    /// # Errors
    /// The node does not run.
    pub fn stop(&mut self, number: usize, within: Duration) -> Result<bool, FleetError> {
        self.terminate(number)?;
        self.await_exit(number, within)
    }

    /// Sends `signal`, and returns the time just before.
    fn signal(&self, number: usize, signal: Signal) -> Result<Instant, FleetError> {
        let pid = self.running_pid(number)?;
        let at = clock::now();
        // An error means that the process has ended by itself, which the next check notices. The
        // process id cannot have been reused, because only `try_wait` or `wait` reaps the process.
        let _ = kill_process(pid, signal);
        Ok(at)
    }

    fn running_pid(&self, number: usize) -> Result<Pid, FleetError> {
        let pid = self.nodes[number].process.as_ref().map(Pid::from_child);
        pid.ok_or_else(|| FleetError::NotRunning(self.name(number).clone()))
    }

    /// Waits until `condition` is true for the statuses of all nodes, and returns these statuses in
    /// the order of the nodes. `None` means that a node did not answer. `what` completes "waiting
    /// for ..." in the error.
    ///
    /// # Errors
    /// The time is over, a node has ended by itself, or `stop` was tripped.
    pub fn wait(
        &mut self,
        what: &str,
        within: Duration,
        stop: &Stop,
        mut condition: impl FnMut(&[Option<ClusterStatus>]) -> bool,
    ) -> Result<Vec<Option<ClusterStatus>>, FleetError> {
        let until = clock::now() + within;
        loop {
            self.check_alive()?;
            let statuses: Vec<Option<ClusterStatus>> =
                self.client.statuses(STATUS_WITHIN).into_iter().map(Result::ok).collect();
            if condition(&statuses) {
                return Ok(statuses);
            }
            if clock::now() >= until {
                let what = what.to_owned();
                let said = statuses.iter().map(|status| said(status.as_ref())).collect();
                return Err(FleetError::Late { what, within, said });
            }
            if stop.wait(POLL_INTERVAL) {
                return Err(FleetError::Stopped);
            }
        }
    }

    /// Waits until all nodes run as one cluster with one leader.
    ///
    /// # Errors
    /// See [`Fleet::wait`].
    pub fn wait_formed(&mut self, within: Duration, stop: &Stop) -> Result<(), FleetError> {
        self.wait("all nodes to follow one leader", within, stop, whole).map(|_| ())
    }

    /// Returns an error if a node has ended without being told to.
    fn check_alive(&mut self) -> Result<(), FleetError> {
        for node in &mut self.nodes {
            let Some(process) = &mut node.process else { continue };
            if let Ok(Some(status)) = process.try_wait() {
                node.process = None;
                let last_lines = last_lines(&node.log);
                return Err(FleetError::Ended { node: node.name.clone(), status, last_lines });
            }
        }
        Ok(())
    }

    fn command(&self, number: usize) -> Result<Command, FleetError> {
        let node = &self.nodes[number];
        let folder = |cause| FleetError::Folder { folder: node.log.clone(), cause };
        let out = OpenOptions::new().create(true).append(true).open(&node.log).map_err(folder)?;
        let err = out.try_clone().map_err(folder)?;
        let peer = |node: &Node| {
            let raft_port = node.raft_address.rsplit(':').next().unwrap_or_default();
            format!("{}={}/{raft_port}", node.name, node.server.address())
        };
        let mut command = Command::new(&self.binary);
        command.args(["serve", "--id", node.name.as_str(), "--listen", node.server.address()]);
        command.args(["--raft-listen", &node.raft_address, "--log-format", "text", "--temporary"]);
        command.arg("--data-dir").arg(self.folder.path().join(node.name.as_str()));
        if self.nodes.len() > 1 {
            let peers: Vec<String> = self.nodes.iter().map(peer).collect();
            command.args(["--peers", &peers.join(",")]);
        }
        if self.tls {
            command.arg("--tls-dir").arg(tls_folder(self.folder.path(), node));
        }
        command.args(&self.extra_args);
        for (name, _) in std::env::vars_os() {
            // The caller's own configuration must not reach the nodes.
            if name.as_encoded_bytes().starts_with(b"STEGCLUSTER_") {
                command.env_remove(name);
            }
        }
        // Start the node in its own process group, so that Ctrl-C in the terminal reaches only this
        // program. This program then stops the nodes.
        command.process_group(0).current_dir(self.folder.path());
        command.stdin(Stdio::null()).stdout(out).stderr(err);
        Ok(command)
    }
}

impl Drop for Fleet {
    fn drop(&mut self) {
        // Kill all nodes before waiting for the first to end, so that the survivors do not start
        // elections.
        for process in self.nodes.iter_mut().filter_map(|node| node.process.as_mut()) {
            let _ = process.kill();
        }
        for mut process in self.nodes.iter_mut().filter_map(|node| node.process.take()) {
            let _ = process.wait();
        }
    }
}

/// Calls `poll` until it returns a value. Returns `None` from `deadline` on, or once `stop` trips.
pub(super) fn poll_until<T>(
    deadline: Instant,
    stop: &Stop,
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

/// Returns `count` different free ports on loopback.
fn free_ports(count: usize) -> io::Result<Vec<u16>> {
    let free = || {
        let bind = |port| TcpListener::bind((Ipv4Addr::LOCALHOST, port));
        let tried = (0..PORT_TRIES).find_map(|_| bind(rand::random_range(PORTS)).ok());
        tried.map_or_else(|| bind(0), Ok)
    };
    // Keep each port bound until all are found, so that none is chosen twice.
    let held = (0..count).map(|_| free()).collect::<io::Result<Vec<TcpListener>>>()?;
    held.iter().map(|listener| Ok(listener.local_addr()?.port())).collect()
}

fn tls_folder(folder: &Path, node: &Node) -> PathBuf {
    folder.join("tls").join(node.name.as_str())
}

/// Creates a CA and a certificate for each node. Returns the CA certificate that clients need.
fn certify(folder: &Path, nodes: &[Node]) -> Result<Roots, FleetError> {
    let (ca, issued) = Authority::new("local", FLEET_DAYS)?;
    for node in nodes {
        let issued = ca.node(&node.name, &[], FLEET_DAYS)?;
        issue::write_node(&tls_folder(folder, node), ca.cert(), &issued)?;
    }
    // Also save the CA's key, so that more certificates can be made. Nothing but this fleet trusts
    // this CA.
    let folder = folder.join("tls");
    let (cert, key) = (folder.join(issue::CA_CERT), folder.join(issue::CA_KEY));
    issue::write_new(&key, issued.key.as_bytes(), 0o600)?;
    issue::write_new(&cert, issued.cert.as_bytes(), 0o644)?;
    Ok(Roots::read(&cert)?)
}

/// Returns true if every node answers, is a voter and follows the same leader in the same term.
pub fn whole(statuses: &[Option<ClusterStatus>]) -> bool {
    let mut said = statuses.iter().flatten();
    let Some(first) = said.next() else { return false };
    let same = |status: &ClusterStatus| {
        status.leader_id.is_some()
            && status.leader_id == first.leader_id
            && status.term == first.term
            && status.cluster_uuid == first.cluster_uuid
            && status.quorum
            && (status.healthy || status.nodes.len() > statuses.len())
    };
    let voters = first.nodes.iter().filter(|node| node.voter && node.healthy).count();
    statuses.iter().all(|status| status.as_ref().is_some_and(same)) && voters >= statuses.len()
}

/// Describes a status in a few words, for the error of a wait.
fn said(status: Option<&ClusterStatus>) -> String {
    let Some(status) = status else { return "no answer".to_owned() };
    let leader = status.leader_id.as_ref().map_or("none", NodeName::as_str);
    let node = status.node.as_ref().map_or("?", NodeName::as_str);
    format!("{node}: leader {leader}, term {}, quorum {}", status.term, status.quorum)
}

/// Returns the last three lines of a node's log.
fn last_lines(log: &Path) -> String {
    let text = std::fs::read(log).unwrap_or_default();
    let text = String::from_utf8_lossy(&text);
    let lines: Vec<&str> = text.lines().rev().take(3).collect();
    lines.into_iter().rev().collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests;
