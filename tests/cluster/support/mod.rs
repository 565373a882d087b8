//! Starts nodes as real processes, waits for conditions with a deadline, and sends HTTP requests.

mod dir;
pub mod form;
pub mod machines;
pub mod netns;
#[cfg(target_os = "linux")]
mod preload;
#[cfg(target_os = "linux")]
pub mod service;
pub mod steps;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::net::{TcpListener, UdpSocket};
use std::ops::Range;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus};
use std::time::Duration;

pub use dir::copy_dir;
pub use form::{Field, multipart};
use parking_lot::{Mutex, MutexGuard};
#[cfg(target_os = "linux")]
pub use preload::{Preload, compile_preload};
use rustix::process::{Pid, Signal, kill_process};
use stegcluster_api::cluster::{ClusterStatus, NodeMode, NodeStatus, Role};
use stegcluster_api::codec::RecordsResponse;
use stegcluster_fixtures::known_command;
use stegcluster_platform::clock;
use stegcluster_platform::rt::sleep_blocking;
use tempfile::{NamedTempFile, TempDir};

pub const BINARY: &str = env!("CARGO_BIN_EXE_stegcluster");
/// How long to wait for a condition or a response. This only ends a test that hangs.
pub const TIMEOUT: Duration = Duration::from_secs(60);

/// Settings with long timeouts, for a test whose leader must stay even on a slow machine.
pub const WAN_TIMINGS: &[&str] = &["timings.preset=wan"];

const POLL_INTERVAL: Duration = Duration::from_millis(20);
const BODY_BYTES_MAX: u64 = 64 << 20;
const LOG_LINES_SHOWN: usize = 40;
const PAGE_SIZE: usize = 1000;

/// Below the ephemeral range, so that the kernel never reassigns a killed node's port.
const PORTS: Range<u16> = 20_000..32_000;

/// A process claims this many ports at a time.
const PORT_BLOCK: u16 = 100;

static SERIAL_LOCK: Mutex<()> = Mutex::new(());
static CLAIMED_PORTS: Mutex<ClaimedPorts> = Mutex::new(ClaimedPorts::new());

/// Serialises the tests of `cargo test`, which share one process. Hold the guard while a cluster is
/// running. cargo-nextest gives each test a process, and has its own rules in
/// `.config/nextest.toml`.
pub fn serial_lock() -> MutexGuard<'static, ()> {
    SERIAL_LOCK.lock()
}

/// The TCP ports that no other test process uses, not even while one of our nodes is down.
struct ClaimedPorts {
    /// A process claims a block by binding its first port for UDP, until the process ends.
    claims: Vec<UdpSocket>,
    unused: Range<u16>,
}

impl ClaimedPorts {
    const fn new() -> Self {
        Self { claims: Vec::new(), unused: PORTS.start..PORTS.start }
    }

    fn next(&mut self) -> u16 {
        while self.unused.is_empty() {
            let first = self.unused.end;
            assert!(PORTS.contains(&first), "no free port in {PORTS:?}");
            let end = first + PORT_BLOCK;
            self.unused = match UdpSocket::bind(("127.0.0.1", first)) {
                Ok(claim) => {
                    self.claims.push(claim);
                    first..end
                }
                Err(_) => end..end,
            };
        }
        self.unused.next().unwrap()
    }
}

/// Returns an unused local port.
pub fn free_port() -> u16 {
    let mut ports = CLAIMED_PORTS.lock();
    loop {
        let port = ports.next();
        if TcpListener::bind(("127.0.0.1", port)).is_ok() {
            return port;
        }
    }
}

/// Calls `check` until it returns `Some`. Returns `None` after `timeout`.
pub fn poll<T>(timeout: Duration, mut check: impl FnMut() -> Option<T>) -> Option<T> {
    let deadline = clock::now() + timeout;
    loop {
        if let Some(value) = check() {
            return Some(value);
        }
        if clock::now() >= deadline {
            return None;
        }
        sleep_blocking(POLL_INTERVAL);
    }
}

/// Creates or replaces a file that only its owner can read, in one step.
pub fn write_private(file: &Path, content: impl AsRef<[u8]>) {
    let temporary = NamedTempFile::new_in(file.parent().unwrap()).unwrap();
    fs::write(&temporary, content).unwrap();
    temporary.persist(file).unwrap();
}

/// An HTTP response with any status.
#[derive(Debug)]
pub struct Reply {
    pub status: u16,
    pub headers: http::HeaderMap,
    pub body: Vec<u8>,
}

impl Reply {
    /// Parses the body as `T`. Panics if the status is not 200 or the body does not match.
    pub fn ok<T: serde::de::DeserializeOwned>(&self) -> T {
        assert_eq!(self.status, 200, "{}", self.text());
        self.json()
    }

    pub fn json<T: serde::de::DeserializeOwned>(&self) -> T {
        serde_json::from_slice(&self.body).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }

    /// Returns a header, or an empty string if it is missing.
    pub fn header(&self, name: &str) -> &str {
        self.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
    }

    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).chars().take(500).collect()
    }
}

/// Creates an agent without connection pooling, because a pooled connection goes stale when its
/// node restarts.
pub fn agent(timeout: Duration) -> ureq::Agent {
    let config = ureq::Agent::config_builder()
        .http_status_as_error(false)
        .timeout_global(Some(timeout))
        .max_idle_connections(0)
        .proxy(None)
        .build();
    config.into()
}

fn read(response: Result<http::Response<ureq::Body>, ureq::Error>) -> Result<Reply, String> {
    let mut response = response.map_err(|error| error.to_string())?;
    let status = response.status().as_u16();
    let headers = response.headers().clone();
    let body = response.body_mut().with_config().limit(BODY_BYTES_MAX).read_to_vec();
    Ok(Reply { status, headers, body: body.map_err(|error| error.to_string())? })
}

/// An HTTP client for one node. Returns errors only for transport failures.
#[derive(Debug, Clone)]
pub struct Client {
    agent: ureq::Agent,
    base: String,
    /// The `Authorization` header of every request.
    authorization: Option<String>,
    /// Without `authorization`, requests to `/admin` and `/api` get the `admin.token` of this directory.
    data_dir: Option<PathBuf>,
    last_token: std::sync::Arc<parking_lot::Mutex<Option<String>>>,
}

impl Client {
    pub fn new(ip: &str, http_port: u16) -> Self {
        let base = format!("http://{ip}:{http_port}");
        Self {
            agent: agent(TIMEOUT),
            base,
            authorization: None,
            data_dir: None,
            last_token: Default::default(),
        }
    }

    /// Returns a client whose requests have the token of the node in `data_dir`.
    pub fn with_data_dir(&self, data_dir: &Path) -> Self {
        Self { data_dir: Some(data_dir.to_owned()), ..self.clone() }
    }

    /// Returns a client with this request timeout.
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        Self { agent: agent(timeout), ..self.clone() }
    }

    /// Returns a client that sends this token.
    pub fn with_token(&self, token: &str) -> Self {
        Self { authorization: Some(format!("Bearer {token}")), ..self.clone() }
    }

    pub fn without_token(&self) -> Self {
        Self { authorization: None, data_dir: None, ..self.clone() }
    }

    /// Returns `headers`, and the `Authorization` header for `path` if there is one.
    fn all_headers<'a>(&self, path: &str, headers: &[(&'a str, &str)]) -> Vec<(&'a str, String)> {
        let mut all: Vec<_> =
            headers.iter().map(|&(name, value)| (name, value.to_owned())).collect();
        if let Some(authorization) = &self.authorization {
            all.push(("authorization", authorization.clone()));
        } else if !headers.iter().any(|(name, _)| *name == "authorization")
            && (path.starts_with("/admin/") || path.starts_with("/api/"))
            && path != "/api/v1/status"
            && let Some(dir) = &self.data_dir
        {
            let mut last_token = self.last_token.lock();
            // A node keeps its token if its directory is deleted.
            if let Ok(token) = fs::read_to_string(dir.join("admin.token")) {
                *last_token = Some(format!("Bearer {}", token.trim()));
            }
            all.extend(last_token.clone().map(|token| ("authorization", token)));
        }
        all
    }

    /// Injects a fault into the node. `request` is the body of `/admin/faults`.
    pub fn fail(&self, request: &str) {
        let json = [("content-type", "application/json")];
        let reply = self.post("/admin/faults", &json, request.as_bytes()).unwrap();
        assert_eq!(reply.status, 200, "{request}: {}", reply.text());
    }

    pub fn restore(&self) {
        let reply = self.post("/admin/faults/end", &[], &[]).unwrap();
        assert_eq!(reply.status, 200, "{}", reply.text());
    }

    pub fn get(&self, path: &str) -> Result<Reply, String> {
        self.request("GET", path, &[])
    }

    /// Sends a request without a body.
    pub fn request(
        &self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
    ) -> Result<Reply, String> {
        let mut request =
            http::Request::builder().method(method).uri(format!("{}{path}", self.base));
        for (name, value) in self.all_headers(path, headers) {
            request = request.header(name, value);
        }
        read(self.agent.run(request.body(()).unwrap()))
    }

    /// Opens a streaming response without a timeout.
    pub fn stream(&self, path: &str, headers: &[(&str, &str)]) -> ureq::BodyReader<'static> {
        let request = self.agent.get(format!("{}{path}", self.base));
        let mut request = request.config().timeout_global(None).build();
        for (name, value) in self.all_headers(path, headers) {
            request = request.header(name, value);
        }
        let response = request.call().unwrap();
        assert_eq!(response.status(), 200, "{path}");
        response.into_body().into_reader()
    }

    pub fn post(&self, path: &str, headers: &[(&str, &str)], body: &[u8]) -> Result<Reply, String> {
        let mut request = self.agent.post(format!("{}{path}", self.base));
        for (name, value) in self.all_headers(path, headers) {
            request = request.header(name, value);
        }
        read(request.send(body))
    }

    /// Posts `fields` as multipart/form-data (RFC 7578). `file` and `cover` are sent as files.
    pub fn form(
        &self,
        path: &str,
        headers: &[(&str, &str)],
        fields: &[(&str, &[u8])],
    ) -> Result<Reply, String> {
        let filename = |name: &str| if matches!(name, "file" | "cover") { "upload" } else { "" };
        let fields: Vec<Field<'_>> =
            fields.iter().map(|(name, value)| (*name, filename(name), *value)).collect();
        let (form, body) = multipart(&fields);
        let headers: Vec<_> =
            headers.iter().copied().chain([("content-type", form.as_str())]).collect();
        self.post(path, &headers, &body)
    }

    pub fn commit(&self, id: &str) -> Result<Reply, String> {
        self.post("/api/commit", &[("idempotency-key", id)], &[])
    }

    pub fn status(&self) -> Option<ClusterStatus> {
        self.get("/api/v1/status").ok().filter(|reply| reply.status == 200).map(|r| r.json())
    }

    /// Returns the ids of all records that this node holds.
    pub fn record_ids(&self) -> Result<BTreeSet<String>, String> {
        let mut ids = BTreeSet::new();
        let mut after = String::new();
        loop {
            let path = format!("/api/v1/records?consistency=stale&limit={PAGE_SIZE}{after}");
            let page: RecordsResponse = self.get(&path)?.ok();
            ids.extend(page.records.iter().map(|view| view.record.id.to_string()));
            match page.next {
                Some(next) => after = format!("&after={next}"),
                None => return Ok(ids),
            }
        }
    }
}

pub type EnvVar = (&'static str, PathBuf);

/// A child process that is killed on drop.
#[derive(Debug)]
pub struct Process(Child);

impl Process {
    /// Runs the binary, in the network namespace `netns` if there is one. Appends its output to
    /// `log`.
    pub fn start(args: &[String], log: &Path, netns: Option<&str>, env: &[EnvVar]) -> Self {
        let command = match netns {
            None => command(args),
            // `ip` replaces itself with the binary, so signals reach the node.
            Some(netns) => launch_command("ip", &["netns", "exec", netns, BINARY], args),
        };
        Self::spawn(command, log, env)
    }

    fn spawn(mut command: Command, log: &Path, env: &[EnvVar]) -> Self {
        let log = File::options().create(true).append(true).open(log).unwrap();
        let stderr = log.try_clone().unwrap();
        command.envs(env.iter().map(|(name, value)| (name, value)));
        let child = command.stdout(log).stderr(stderr).spawn().unwrap();
        Self(child)
    }

    /// Runs the binary with this standard output and standard error.
    pub fn with_output(args: &[String], output: &OwnedFd) -> Self {
        let output = || output.try_clone().unwrap();
        Self(command(args).stdout(output()).stderr(output()).spawn().unwrap())
    }

    /// Sends SIGKILL, and waits for the process to exit.
    pub fn kill(&mut self) {
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }

    /// Sends a signal without waiting.
    pub fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.0), signal).unwrap();
    }

    pub fn wait_exit(&mut self, timeout: Duration) -> Option<ExitStatus> {
        poll(timeout, || self.0.try_wait().unwrap())
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // Ignore errors: the process may have exited already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Returns a command that runs the binary in a known environment, without a home directory.
pub fn command(args: &[String]) -> Command {
    launch_command(BINARY, &[], args)
}

fn launch_command(program: &str, prefix: &[&str], args: &[String]) -> Command {
    let mut command = known_command(program);
    command.args(prefix).args(args);
    command
}

/// A node's IP address and network namespace.
#[derive(Debug, Clone)]
pub struct Host {
    pub ip: String,
    pub netns: Option<String>,
}

impl Host {
    pub fn local() -> Self {
        Self { ip: "127.0.0.1".to_owned(), netns: None }
    }
}

pub struct Node {
    pub name: String,
    pub host: Host,
    pub http_port: u16,
    pub raft_port: u16,
    pub client: Client,
    pub data_dir: PathBuf,
    /// Environment variables that are added when the node starts.
    pub env: Vec<EnvVar>,
    log: PathBuf,
    process: Option<Process>,
}

impl Node {
    pub fn log(&self) -> String {
        fs::read(&self.log).map(|log| String::from_utf8_lossy(&log).into()).unwrap_or_default()
    }

    pub fn is_running(&self) -> bool {
        self.process.is_some()
    }

    pub fn pid(&self) -> u32 {
        self.process.as_ref().expect("the node was started").0.id()
    }

    /// Returns the process's peak resident set size (`VmHWM`), in MiB.
    pub fn peak_mib(&self) -> u64 {
        let process = self.process.as_ref().expect("the node was started");
        let status = fs::read_to_string(format!("/proc/{}/status", process.0.id()));
        let status = status.unwrap();
        let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
        let kib = peak.and_then(|peak| peak.split_whitespace().next()?.parse::<u64>().ok());
        kib.unwrap() / 1024
    }

    /// Sends SIGTERM without waiting.
    pub fn terminate(&self) {
        self.signal(Signal::TERM);
    }

    /// Sends SIGKILL without waiting.
    pub fn crash(&self) {
        self.signal(Signal::KILL);
    }

    /// Sends SIGHUP, which a node also gets when its terminal is closed.
    pub fn hang_up(&self) {
        self.signal(Signal::HUP);
    }

    /// Sends SIGSTOP. [`Node::thaw`] resumes the process.
    pub fn freeze(&self) {
        self.signal(Signal::STOP);
    }

    pub fn thaw(&self) {
        self.signal(Signal::CONT);
    }

    /// Injects a pause of this `length`, for a test that measures it.
    pub fn freeze_for(&self, length: Duration) {
        self.freeze();
        sleep_blocking(length);
        self.thaw();
    }

    fn signal(&self, signal: Signal) {
        self.process.as_ref().expect("the node was started").signal(signal);
    }
}

/// A set of nodes configured as peers, each running or stopped.
pub struct Cluster {
    pub nodes: Vec<Node>,
    /// The `KEY=VALUE` settings of the next node that starts.
    pub settings: Vec<String>,
    dir: TempDir,
    _lock: MutexGuard<'static, ()>,
}

impl Cluster {
    /// Creates `size` nodes `n1`, `n2`, ... without starting them. `settings` are `KEY=VALUE`.
    pub fn configured(size: usize, settings: &[&str]) -> Self {
        Self::on_hosts(&vec![Host::local(); size], settings)
    }

    /// Creates a node on each of `hosts` without starting them.
    pub fn on_hosts(hosts: &[Host], settings: &[&str]) -> Self {
        let lock = serial_lock();
        let dir = tempfile::Builder::new().prefix("stegcluster-").tempdir().unwrap();
        let node = |(host, number): (&Host, usize)| {
            let name = format!("n{number}");
            let http_port = free_port();
            Node {
                host: host.clone(),
                http_port,
                raft_port: free_port(),
                client: Client::new(&host.ip, http_port).with_data_dir(&dir.path().join(&name)),
                data_dir: dir.path().join(&name),
                log: dir.path().join(format!("{name}.log")),
                env: Vec::new(),
                name,
                process: None,
            }
        };
        let nodes = hosts.iter().zip(1..).map(node).collect();
        let settings = settings.iter().map(|&setting| setting.to_owned()).collect();
        Self { nodes, settings, dir, _lock: lock }
    }

    /// Starts `size` nodes, and waits until they have formed a cluster.
    pub fn formed(size: usize, settings: &[&str]) -> Self {
        let mut cluster = Self::configured(size, settings);
        for index in 0..size {
            cluster.start(index);
        }
        cluster.wait_healthy();
        cluster
    }

    /// Returns the command line of a node. A cluster of one has `--init` instead of peers.
    pub fn args(&self, index: usize) -> Vec<String> {
        let node = &self.nodes[index];
        let ip = &node.host.ip;
        let mut args = vec![
            "serve".to_owned(),
            format!("--id={}", node.name),
            format!("--listen={ip}:{}", node.http_port),
            format!("--raft-listen={ip}:{}", node.raft_port),
            format!("--data-dir={}", node.data_dir.display()),
        ];
        if self.nodes.len() > 1 {
            let peer =
                |n: &Node| format!("{}={}:{}/{}", n.name, n.host.ip, n.http_port, n.raft_port);
            let peers: Vec<String> = self.nodes.iter().map(peer).collect();
            args.push(format!("--peers={}", peers.join(",")));
        } else {
            args.push("--init".to_owned());
        }
        args.extend(self.settings.iter().map(|setting| format!("--set={setting}")));
        args
    }

    pub fn start(&mut self, index: usize) {
        let args = self.args(index);
        let node = &mut self.nodes[index];
        assert!(!node.is_running(), "{} is already running", node.name);
        let netns = node.host.netns.as_deref();
        node.process = Some(Process::start(&args, &node.log, netns, &node.env));
    }

    /// Like [`Self::start`], but `launcher` replaces the binary's path in the command line.
    pub fn start_with(&mut self, index: usize, launcher: &[&str]) {
        let command = launch_command(launcher[0], &launcher[1..], &self.args(index));
        let node = &mut self.nodes[index];
        node.process = Some(Process::spawn(command, &node.log, &node.env));
    }

    /// Starts a node that writes to `output` instead of its log file.
    pub fn start_with_output(&mut self, index: usize, output: &OwnedFd) {
        self.nodes[index].process = Some(Process::with_output(&self.args(index), output));
    }

    /// Returns a directory that is deleted with the cluster.
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Waits for a node to exit. Returns its exit code (-1 for a signal), or `None` on timeout.
    pub fn try_wait_exit(&mut self, index: usize, timeout: Duration) -> Option<i32> {
        let process = self.nodes[index].process.as_mut()?;
        let status = process.wait_exit(timeout)?;
        self.nodes[index].process = None;
        Some(status.code().unwrap_or(-1))
    }

    /// Sends SIGKILL to a node, and waits for it to exit.
    pub fn kill(&mut self, index: usize) {
        let mut process = self.nodes[index].process.take().expect("the node was started");
        process.kill();
    }

    /// Empties a stopped node's data directory. Keeps the cluster secret, which an operator would
    /// copy from another node.
    pub fn wipe(&self, index: usize) {
        let dir = &self.nodes[index].data_dir;
        let secret = dir.join("cluster.secret");
        let bytes = std::fs::read(&secret).unwrap();
        std::fs::remove_dir_all(dir).unwrap();
        std::fs::create_dir(dir).unwrap();
        std::fs::write(secret, bytes).unwrap();
    }

    /// Sends SIGTERM to a node. Returns its exit code.
    pub fn terminate(&mut self, index: usize) -> Option<i32> {
        self.nodes[index].terminate();
        self.wait_exit(index)
    }

    /// Waits for a node to exit. Returns its exit code.
    pub fn wait_exit(&mut self, index: usize) -> Option<i32> {
        let mut process = self.nodes[index].process.take().expect("the node was started");
        process.wait_exit(TIMEOUT).expect("the node exits").code()
    }

    /// Calls `check` until it returns `Some`. Panics with `what` after [`TIMEOUT`].
    pub fn wait<T>(&self, what: &str, check: impl Fn(&Self) -> Option<T>) -> T {
        poll(TIMEOUT, || check(self)).unwrap_or_else(|| {
            let statuses: BTreeMap<_, _> =
                self.running().map(|node| (&node.name, node.client.status())).collect();
            panic!("{what}: timed out after {TIMEOUT:?}; statuses: {statuses:#?}")
        })
    }

    /// Waits until a node's log contains `text`. A node writes its log in the background.
    pub fn wait_for_log(&self, index: usize, text: &str) {
        self.wait(text, |cluster| cluster.nodes[index].log().contains(text).then_some(()));
    }

    pub fn running(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter(|node| node.is_running())
    }

    /// Waits until all running nodes agree that they are healthy voters and follow one leader.
    /// Returns the leader's index.
    pub fn wait_healthy(&self) -> usize {
        // Peer statuses are cached, so a peer may briefly still appear as forming.
        let settled = |node: &NodeStatus| {
            let is_active = matches!(node.role, Role::Leader | Role::Follower);
            node.healthy && node.voter && is_active && node.mode == NodeMode::Normal
        };
        self.wait("all running nodes are healthy voters under one leader", |cluster| {
            let mut leaders = BTreeSet::new();
            for node in cluster.running() {
                let status = node.client.status().filter(|status| status.quorum)?;
                let good = cluster
                    .running()
                    .all(|other| find_node(&status, &other.name).is_some_and(settled));
                let good = good && (status.healthy || !status.nodes.iter().all(settled));
                if !good {
                    return None;
                }
                leaders.insert(status.leader_id?.to_string());
            }
            if leaders.len() > 1 {
                return None;
            }
            let leader = leaders.pop_first()?;
            cluster.nodes.iter().position(|node| node.name == leader && node.is_running())
        })
    }

    /// Waits until a node is in solo mode.
    pub fn wait_solo(&self, index: usize) {
        self.wait("the node enters solo mode", |cluster| {
            cluster.own_status(index).filter(|own| own.mode == NodeMode::Solo)
        });
    }

    /// Returns the status that a node reports about itself.
    pub fn own_status(&self, index: usize) -> Option<NodeStatus> {
        let node = &self.nodes[index];
        node.client.status().and_then(|status| find_node(&status, &node.name).cloned())
    }

    pub fn term(&self, index: usize) -> u64 {
        self.own_status(index).map_or(0, |own| own.term)
    }

    /// Waits until a node serves a linearizable read. Returns the ids of its records.
    pub fn caught_up(&self, index: usize) -> BTreeSet<String> {
        let node = &self.nodes[index];
        self.wait(&format!("{} reads linearizably", node.name), |_| {
            node.client.get("/api/v1/records?limit=1").ok().filter(|reply| reply.status == 200)
        });
        node.client.record_ids().unwrap()
    }

    /// Asserts that all running nodes store the same records, including all of `acknowledged`.
    pub fn assert_replicated(&self, acknowledged: &BTreeSet<String>) {
        let mut first: Option<BTreeSet<String>> = None;
        for (index, node) in self.nodes.iter().enumerate().filter(|(_, node)| node.is_running()) {
            let stored = self.caught_up(index);
            let lost: Vec<_> = acknowledged.difference(&stored).collect();
            assert!(lost.is_empty(), "{} lost {} records: {lost:?}", node.name, lost.len());
            let first = first.get_or_insert_with(|| stored.clone());
            assert_eq!(*first, stored, "{} differs from the first node", node.name);
        }
    }
}

impl Drop for Cluster {
    #[allow(clippy::print_stderr, reason = "shown by the test harness, for a failed test only")]
    fn drop(&mut self) {
        if std::thread::panicking() {
            for node in &self.nodes {
                let log = node.log();
                let lines: Vec<&str> = log.lines().collect();
                let tail = &lines[lines.len().saturating_sub(LOG_LINES_SHOWN)..];
                eprintln!("---- end of the log of {}\n{}", node.name, tail.join("\n"));
            }
        }
    }
}

pub fn find_node<'a>(status: &'a ClusterStatus, name: &str) -> Option<&'a NodeStatus> {
    status.nodes.iter().find(|node| node.id.as_str() == name)
}

/// Returns the names of all nodes that `status` shows as leaders.
pub fn leaders(status: &ClusterStatus) -> Vec<&str> {
    let is_leader = |node: &&NodeStatus| node.role == Role::Leader;
    status.nodes.iter().filter(is_leader).map(|node| node.id.as_str()).collect()
}

/// Commits `count` records round-robin through `clients`. Returns their ids, or panics on failure.
pub fn commit_all(clients: &[&Client], prefix: &str, count: usize) -> BTreeSet<String> {
    let ids: Vec<String> = (0..count).map(|number| format!("{prefix}-{number:04}")).collect();
    for (id, client) in ids.iter().zip(clients.iter().cycle()) {
        let reply = client.commit(id).unwrap_or_else(|error| panic!("commit of {id}: {error}"));
        assert_eq!(reply.status, 200, "commit of {id}: {}", reply.text());
    }
    ids.into_iter().collect()
}

/// Performs a TLS handshake with a server on 127.0.0.1.
pub fn tls_handshake(
    roots: &stegcluster_platform::auth::RootCerts,
    mut stream: std::net::TcpStream,
) -> std::io::Result<rustls::StreamOwned<rustls::ClientConnection, std::net::TcpStream>> {
    let config = roots.clone().client_config();
    let host = std::net::Ipv4Addr::LOCALHOST.into();
    let mut connection =
        rustls::ClientConnection::new(config.into(), host).map_err(std::io::Error::other)?;
    connection.complete_io(&mut stream)?;
    Ok(rustls::StreamOwned::new(connection, stream))
}
