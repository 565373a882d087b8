//! The socket through which commands find the nodes on this host. A node calls [`announce`], and a
//! command calls [`running`].
//!
//! Each node listens on a Unix socket; `SocketNamespace` says where. It sends its admin token only
//! to root and to its own user. Requests go through a second socket, which [`http_socket`] has.

pub mod http_socket;

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fmt::Display;
use std::net::SocketAddr;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use std::time::Duration;
use std::{fs, io};

use parking_lot::{Mutex, MutexGuard};
use rustix::process::{Pid, geteuid, getpid, test_kill_process};
use serde::{Deserialize, Serialize};
use stegcluster_api::ident::{ClusterUuid, NodeName};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{UnixListener, UnixStream};
use tokio::runtime::Runtime;
use tokio::time::timeout;

use self::http_socket::SocketKey;
use crate::clock;
use crate::draft::{PRIVATE_DIR_MODE, real_path};
use crate::step::{PACKAGE_HOME, Runner};

/// The name of the namespace with the sockets on which the nodes announce themselves.
const ANNOUNCEMENTS: &str = "stegcluster";
/// The bits of a file's mode that give access to its group and to everybody.
const OTHER_USERS_BITS: u32 = 0o077;
const TIMEOUT: Duration = Duration::from_secs(1);
const MESSAGE_BYTES_MAX: u64 = 64 * 1024;
/// Commands read at most this many sockets of trusted users.
const NODES_MAX: usize = 256;
/// Commands read at most this many sockets of other users. Each takes a file descriptor.
const UNTRUSTED_NODES_MAX: usize = 32;
/// The pause before a command connects again to a socket whose accept queue was full.
const CONNECT_BACKOFF: Duration = Duration::from_millis(1);

/// What the node in this process tells the commands, apart from its admin token.
static ANNOUNCED: LazyLock<Mutex<LocalNode>> = LazyLock::new(Mutex::default);

/// The details that a node sends to CLI commands on its host. Does not derive `Debug`, which would
/// leak the token.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct LocalNode {
    /// `HOST:PORT` at which this host reaches the node's client port.
    pub address: String,
    /// `HOST:PORT` of the client port in the member list.
    pub advertise: String,
    /// The client addresses of the other nodes.
    pub peers: Vec<String>,
    /// `None` until the node has opened its data, and belongs to a cluster.
    pub cluster: Option<ClusterUuid>,
    /// The absolute path of the data directory.
    pub data_dir: PathBuf,
    /// The certificate of the client port in DER form, if it serves HTTPS.
    pub certificate: Option<Vec<u8>>,
    /// The socket that serves HTTP. A node with a certificate needs none.
    pub http_socket: Option<SocketKey>,
    /// The file that may have the CA of the members.
    pub ca: Option<PathBuf>,
    /// The node's token, if it runs without `--tokens`. Only root and the node's user get it, and
    /// whoever can read `token_file`.
    pub admin_token: Option<String>,
    /// Where the package's node writes its token for its group.
    pub token_file: Option<PathBuf>,
    /// True if the node's ledger is deleted when it stops.
    #[serde(default)]
    pub is_temporary: bool,
    /// True if the node runs as the user of this command, as root or as the package's service user.
    #[serde(skip)]
    pub is_trusted: bool,
    /// What the process is to its node.
    #[serde(default)]
    pub kind: ProcessKind,
    /// What has started the process.
    #[serde(default)]
    pub runner: Runner,
    /// The node's name.
    pub name: Option<NodeName>,
    /// Where the node listens for its peers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub raft_listen: Option<SocketAddr>,
    /// Where the node keeps a copy of its log.
    pub log_file: Option<PathBuf>,
    /// The process, as the kernel names it to this command. `None` if it is in a container.
    #[serde(skip)]
    pub pid: Option<Pid>,
}

/// What has announced itself.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ProcessKind {
    /// A node that `serve` runs. Commands that need no ledger use only these.
    #[default]
    Node,
    /// A node that runs only while commands have a claim on it.
    OnDemand,
    /// The supervisor of the node in its data directory, or of those below that directory. A node
    /// counts as one while it waits for the end of an injected crash.
    Supervisor,
    /// A process that does not respond, such as a frozen one. Only its address and its id are known.
    #[serde(skip)]
    Unidentified,
}

impl LocalNode {
    /// Returns true if `dir` is, or was, this node's data directory. Blocks on the disk.
    pub fn is_in(&self, dir: &Path) -> bool {
        real_path(&self.data_dir) == real_path(dir)
    }
}

/// Where the sockets of the nodes are.
enum SocketNamespace {
    /// Linux's abstract sockets (unix(7)). They belong to a network namespace, and disappear with
    /// their process. Every user can create and reach them, so both ends check the peer
    /// credentials. Each address begins with this name and a slash.
    Abstract(&'static str),
    /// Socket files in a directory that only the current user and root can enter. So every peer is
    /// trusted.
    Private(PathBuf),
}

impl SocketNamespace {
    fn of_this_system(name: &'static str) -> io::Result<Self> {
        if cfg!(target_os = "linux") {
            return Ok(Self::Abstract(name));
        }
        // On macOS, each user has a temporary directory of their own.
        Self::private(std::env::temp_dir().join(name))
    }

    /// Creates `dir` if it is missing. Fails unless it is a directory of this user alone.
    fn private(dir: PathBuf) -> io::Result<Self> {
        if let Err(error) = fs::DirBuilder::new().mode(PRIVATE_DIR_MODE).create(&dir)
            && error.kind() != io::ErrorKind::AlreadyExists
        {
            return Err(error);
        }
        let metadata = fs::symlink_metadata(&dir)?;
        let is_private =
            metadata.uid() == geteuid().as_raw() && metadata.mode() & OTHER_USERS_BITS == 0;
        if !metadata.is_dir() || !is_private {
            let text = format!("{} is not a private directory of this user", dir.display());
            return Err(io::Error::other(text));
        }
        Ok(Self::Private(dir))
    }

    /// Returns the address of the socket `name`.
    fn path(&self, name: &str) -> PathBuf {
        match self {
            Self::Abstract(prefix) => format!("\0{prefix}/{name}").into(),
            Self::Private(dir) => dir.join(name.replace('/', "+")),
        }
    }

    /// Returns the names of all nodes' sockets. A name is an id, a slash, and a label.
    fn names(&self) -> BTreeSet<String> {
        match self {
            Self::Abstract(prefix) => {
                let table = fs::read("/proc/self/net/unix").unwrap_or_default();
                let start = format!(" @{prefix}/");
                let name = |line: &str| Some(line.split_once(&start)?.1.to_owned());
                String::from_utf8_lossy(&table).lines().filter_map(name).collect()
            }
            Self::Private(dir) => {
                let files = fs::read_dir(dir).into_iter().flatten().flatten();
                files.map(|file| file.file_name().to_string_lossy().replace('+', "/")).collect()
            }
        }
    }

    /// Creates a socket whose name ends with `label`. Needs a Tokio runtime.
    fn bind(&self, label: impl Display) -> io::Result<UnixListener> {
        let id = match self {
            // Another user must not be able to guess the name, and take it first.
            Self::Abstract(_) => clock::uuid_v4().simple().to_string(),
            Self::Private(_) => {
                for name in self.names().iter().filter(|name| is_stale_file(name)) {
                    // Another node that starts now may have been faster.
                    let _ = fs::remove_file(self.path(name));
                }
                std::process::id().to_string()
            }
        };
        UnixListener::bind(self.path(&format!("{id}/{label}")))
    }

    /// Returns true if the peer of `stream` runs as root or as the current user.
    fn is_admin(&self, stream: &UnixStream) -> bool {
        match self {
            Self::Abstract(_) => {
                stream.peer_cred().is_ok_and(|peer| [0, geteuid().as_raw()].contains(&peer.uid()))
            }
            Self::Private(_) => true,
        }
    }

    /// Returns true if the node at the other end of `stream` counts as this user's own.
    fn is_trusted(&self, stream: &UnixStream) -> bool {
        // The package's user owns its home directory, which only root can create.
        let is_service = |uid| fs::metadata(PACKAGE_HOME).is_ok_and(|dir| dir.uid() == uid);
        self.is_admin(stream) || stream.peer_cred().is_ok_and(|peer| is_service(peer.uid()))
    }
}

/// Returns true if the process whose id begins `name` has exited. A node that restarts itself keeps
/// its id, so a file with the id of this process is stale too.
fn is_stale_file(name: &str) -> bool {
    let id = name.split_once('/').and_then(|(id, _)| id.parse::<i32>().ok());
    // `Pid::from_raw` must not get a negative number.
    let Some(pid) = id.filter(|id| id.is_positive()).and_then(Pid::from_raw) else { return false };
    pid == getpid() || test_kill_process(pid).is_err()
}

/// Tells local commands about `node` until the process exits. `local` is its client address. Only
/// root and the node's user get the `token`.
pub fn announce(node: LocalNode, local: SocketAddr, token: Option<&'static str>) -> io::Result<()> {
    *announced() = node;
    listen(SocketNamespace::of_this_system(ANNOUNCEMENTS)?, local, token)
}

/// Returns what [`announce`] tells the commands, so that the node can keep it current.
pub fn announced() -> MutexGuard<'static, LocalNode> {
    ANNOUNCED.lock()
}

fn runtime() -> io::Result<Runtime> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()
}

fn listen(
    namespace: SocketNamespace,
    local: SocketAddr,
    token: Option<&'static str>,
) -> io::Result<()> {
    let runtime = runtime()?;
    let listener = runtime.block_on(async { namespace.bind(local) })?;
    let serve = async move {
        loop {
            let Ok((mut stream, _)) = listener.accept().await else {
                // Back off, because the process is probably out of file descriptors.
                tokio::time::sleep(TIMEOUT).await;
                continue;
            };
            let admin_token =
                if namespace.is_admin(&stream) { token.map(str::to_owned) } else { None };
            let message =
                serde_json::to_vec(&LocalNode { admin_token, ..ANNOUNCED.lock().clone() });
            // Ignore errors: the command may have exited.
            let _ = timeout(TIMEOUT, stream.write_all(&message.unwrap_or_default())).await;
        }
    };
    let thread = std::thread::Builder::new().name("announce".into());
    thread.spawn(move || runtime.block_on(serve)).map(drop)
}

/// Returns the nodes that `serve` runs on this host, sorted by address. For a node that does not
/// respond, only `address` and `pid` are set.
pub fn running() -> Vec<LocalNode> {
    let may_be_node =
        |it: &LocalNode| matches!(it.kind, ProcessKind::Node | ProcessKind::Unidentified);
    processes().into_iter().filter(may_be_node).collect()
}

/// Like [`running`], with the processes of every kind.
pub fn processes() -> Vec<LocalNode> {
    let namespace = SocketNamespace::of_this_system(ANNOUNCEMENTS);
    namespace.map(|namespace| running_in(&namespace)).unwrap_or_default()
}

fn running_in(namespace: &SocketNamespace) -> Vec<LocalNode> {
    let Ok(runtime) = runtime() else { return Vec::new() };
    let names = namespace.names();
    let nodes = runtime.block_on(async {
        let names = names.iter().map(String::as_str).collect();
        let sockets = connect_all(namespace, names, |stream| namespace.is_trusted(stream)).await;
        let queries = sockets.into_iter().map(|(name, stream)| query(namespace, name, stream));
        futures_util::future::join_all(queries).await
    });
    let mut nodes: Vec<LocalNode> = nodes.into_iter().flatten().collect();
    nodes.sort_by(|a, b| a.address.cmp(&b.address));
    nodes
}

/// Returns true if a node was started on this host, even if it does not listen yet. Without Linux's
/// `/proc`, only a node that has announced itself counts.
pub fn is_any_started() -> bool {
    !started().is_empty() || !running().is_empty()
}

/// Like [`processes`], but first gives each process of `serve` a moment to announce itself. A node
/// has no socket while it starts, or restarts in place.
pub fn settled_processes() -> Vec<LocalNode> {
    let deadline = clock::now() + TIMEOUT;
    loop {
        let processes = processes();
        let is_known =
            |pid: &Pid| *pid == getpid() || processes.iter().any(|it| it.pid == Some(*pid));
        if started().iter().all(is_known) || clock::now() >= deadline {
            return processes;
        }
        crate::rt::sleep_blocking(CONNECT_BACKOFF);
    }
}

/// Returns the processes that run `serve` on this host, as far as Linux's `/proc` shows them.
fn started() -> Vec<Pid> {
    let program = std::env::args_os().next().map(PathBuf::from).unwrap_or_default();
    let network = fs::read_link("/proc/self/ns/net").ok();
    let is_node = |process: &PathBuf| {
        let command_line = fs::read(process.join("cmdline")).unwrap_or_default();
        // Only root sees the network namespace of another user's process, such as a system service.
        let is_elsewhere =
            || fs::read_link(process.join("ns/net")).is_ok_and(|it| Some(it) != network);
        is_serve(&command_line, &program) && !is_elsewhere()
    };
    let processes = fs::read_dir("/proc").into_iter().flatten().flatten();
    let pid = |process: PathBuf| Pid::from_raw(process.file_name()?.to_str()?.parse().ok()?);
    processes.map(|entry| entry.path()).filter(is_node).filter_map(pid).collect()
}

/// Returns true if the null-separated `command_line` runs `serve`, or is about to, with a program of the same file
/// name as `program`.
fn is_serve(command_line: &[u8], program: &Path) -> bool {
    let mut words = command_line.split(|byte| *byte == 0).map(OsStr::from_bytes);
    words.next().is_some_and(|first| Path::new(first).file_name() == program.file_name())
        && words.next().is_some_and(|second| second == "serve" || second == "_restart")
}

/// Connects to the sockets in `names`. Checks the owner of each one, so that other users cannot
/// hide a trusted node behind many sockets of their own, or by filling its accept queue.
async fn connect_all<'a>(
    namespace: &SocketNamespace,
    mut names: BTreeSet<&'a str>,
    is_trusted: impl Fn(&UnixStream) -> bool,
) -> Vec<(&'a str, UnixStream)> {
    let mut trusted = Vec::new();
    let mut untrusted = Vec::new();
    let mut deadline = None;
    loop {
        for name in std::mem::take(&mut names) {
            let stream = match UnixStream::connect(namespace.path(name)).await {
                Ok(stream) => stream,
                Err(error) => {
                    if error.kind() == io::ErrorKind::WouldBlock {
                        names.insert(name);
                    }
                    continue;
                }
            };
            let (sockets, sockets_max) = match is_trusted(&stream) {
                true => (&mut trusted, NODES_MAX),
                false => (&mut untrusted, UNTRUSTED_NODES_MAX),
            };
            if sockets.len() < sockets_max {
                sockets.push((name, stream));
            }
        }
        if names.is_empty() {
            trusted.append(&mut untrusted);
            return trusted;
        }
        if clock::now() >= *deadline.get_or_insert_with(|| clock::now() + TIMEOUT) {
            // A socket with an unknown owner may be the user's own node, so use no other user's.
            return trusted;
        }
        tokio::time::sleep(CONNECT_BACKOFF).await;
    }
}

async fn query(namespace: &SocketNamespace, name: &str, stream: UnixStream) -> Option<LocalNode> {
    let address = name.split_once('/')?.1.to_owned();
    let is_trusted = namespace.is_trusted(&stream);
    let pid = stream.peer_cred().ok().and_then(|peer| Pid::from_raw(peer.pid()?));
    let mut message = Vec::new();
    let mut node: LocalNode =
        match timeout(TIMEOUT, stream.take(MESSAGE_BYTES_MAX).read_to_end(&mut message)).await {
            Ok(_) => serde_json::from_slice(&message).ok()?,
            Err(_) => {
                LocalNode { address, kind: ProcessKind::Unidentified, ..LocalNode::default() }
            }
        };
    // Another user's node could name any private file, and would then get its content as a token.
    if is_trusted && node.admin_token.is_none() {
        let in_home =
            node.token_file.as_ref().filter(|it| it.parent() == Some(PACKAGE_HOME.as_ref()));
        node.admin_token = in_home.and_then(|file| fs::read_to_string(file).ok());
    }
    Some(LocalNode { is_trusted, pid, ..node })
}

#[cfg(test)]
#[cfg(all(target_os = "linux", not(feature = "simulation")))]
mod tests {
    use socket2::{Domain, SockAddr, Socket, Type};

    use super::*;

    /// Returns a listener, and its name. The name has no address, so commands ignore it.
    fn listener(label: &str, backlog: i32) -> (Socket, String) {
        let name = format!("{label}-{}", clock::uuid_v4().simple());
        let socket = Socket::new(Domain::UNIX, Type::STREAM, None).unwrap();
        socket.bind(&SockAddr::unix(format!("\0{ANNOUNCEMENTS}/{name}")).unwrap()).unwrap();
        socket.listen(backlog).unwrap();
        (socket, name)
    }

    /// Stands in for the kernel's credentials, because a test has only one user.
    fn is_own(stream: &UnixStream) -> bool {
        let addr = socket2::SockRef::from(stream).peer_addr().unwrap();
        addr.as_abstract_namespace().unwrap().starts_with(format!("{ANNOUNCEMENTS}/own").as_bytes())
    }

    #[tokio::test]
    async fn own_node_is_found_behind_many_sockets_of_other_users() {
        let files = rustix::process::getrlimit(rustix::process::Resource::Nofile).current;
        if files.is_some_and(|files| files < 4 * NODES_MAX as u64) {
            return stegcluster_fixtures::skip("`ulimit -n` allows too few open files");
        }
        let mut listeners: Vec<_> = (0..=NODES_MAX).map(|_| listener("other", 8)).collect();
        listeners.push(listener("own", 8));
        let sockets = connect_all(
            &SocketNamespace::Abstract(ANNOUNCEMENTS),
            listeners.iter().map(|(_, name)| &**name).collect(),
            is_own,
        )
        .await;
        assert!(sockets[0].0.starts_with("own"));
        assert_eq!(sockets.len(), 1 + UNTRUSTED_NODES_MAX);
    }

    #[tokio::test]
    async fn full_accept_queue_does_not_lead_to_another_users_node() {
        let (_own, own_name) = listener("own", 0);
        let (_other, other_name) = listener("other", 8);
        let mut queued = Vec::new();
        while let Ok(stream) = UnixStream::connect(format!("\0{ANNOUNCEMENTS}/{own_name}")).await {
            queued.push(stream);
        }
        let names = [&*own_name, &*other_name].into();
        assert!(
            connect_all(&SocketNamespace::Abstract(ANNOUNCEMENTS), names, is_own).await.is_empty()
        );
    }

    #[test]
    fn socket_files_give_the_admin_token_and_stale_ones_are_removed() {
        let dir = tempfile::tempdir_in("/tmp").unwrap();
        let open = || SocketNamespace::private(dir.path().join("sockets")).unwrap();
        let namespace = open();
        let [dead, restarted, alive] =
            [i32::MAX as u32, std::process::id(), std::os::unix::process::parent_id()]
                .map(|pid| namespace.path(&format!("{pid}/127.0.0.1:8081")));
        for file in [&dead, &restarted, &alive] {
            drop(std::os::unix::net::UnixListener::bind(file).unwrap());
        }
        assert!(running_in(&namespace).is_empty());

        let address: SocketAddr = "127.0.0.1:8081".parse().unwrap();
        ANNOUNCED.lock().address = address.to_string();
        listen(open(), address, Some("token")).unwrap();
        let [found] = &running_in(&namespace)[..] else { panic!("not exactly one node") };
        assert_eq!((&*found.address, found.is_trusted), ("127.0.0.1:8081", true));
        assert_eq!(found.admin_token.as_deref(), Some("token"));
        assert!(!dead.exists() && alive.exists());
    }

    #[test]
    fn socket_files_need_a_private_directory() {
        use std::os::unix::fs::{PermissionsExt as _, symlink};

        let dir = tempfile::tempdir().unwrap();
        let [sockets, link] = ["sockets", "link"].map(|name| dir.path().join(name));
        assert!(SocketNamespace::private(sockets.clone()).is_ok());
        symlink(&sockets, &link).unwrap();
        assert!(SocketNamespace::private(link).is_err());
        fs::set_permissions(&sockets, fs::Permissions::from_mode(0o755)).unwrap();
        assert!(SocketNamespace::private(sockets).is_err());
    }

    #[test]
    fn only_serve_of_this_program_counts_as_a_node() {
        let program = Path::new("./stegcluster");
        assert!(is_serve(b"/usr/bin/stegcluster\0serve\0--id\0n1\0", program));
        for other in [&b"stegcluster\0embed\0serve\0"[..], b"npm\0serve\0", b"stegcluster\0", b""] {
            assert!(!is_serve(other, program), "{other:?}");
        }
    }
}
