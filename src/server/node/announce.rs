//! Tells the commands on this host where this node and its peers are, and gives them its token.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use rustix::process::{getegid, geteuid};
use stegcluster_config::{Lifetime, ServeConfig};
use stegcluster_platform::auth::access::{local_token, store_local_token};
use stegcluster_platform::auth::tls::read_certificate;
use stegcluster_platform::local_node::http_socket::SocketKey;
use stegcluster_platform::local_node::{self, LocalNode, ProcessKind};
use stegcluster_platform::observe::log;
use stegcluster_platform::step::{PACKAGE_HOME, Runner};

const GROUP_READABLE_MODE: u32 = 0o640;

/// Makes this process discoverable by local commands until it exits. Errors are only logged,
/// because commands can still use `--servers`.
pub fn announce(kind: ProcessKind, config: &ServeConfig) {
    let raft_listen = config.has_raft_port().then_some(config.raft_listen);
    let node =
        LocalNode { kind, raft_listen, token_file: group_token_file(config), ..describe(config) };
    let has_token = kind != ProcessKind::Supervisor && config.settings.tokens.is_none();
    if let Err(cause) =
        local_node::announce(node, local_address(config), has_token.then(local_token))
    {
        tracing::warn!(
            machine_lacks = "Unix sockets", %cause,
            "commands cannot discover this node; use --servers"
        );
    }
}

/// Writes the token of the package's node to the file that its group can read. Call this with the
/// data directory locked, so that a node that fails to start replaces no token. Blocks on the disk.
pub fn share_token_with_group(config: &ServeConfig) {
    let Some(file) = group_token_file(config) else { return };
    if let Err(cause) = store_local_token(&file, GROUP_READABLE_MODE) {
        tracing::warn!(%cause, "cannot write {}, so commands need sudo", file.display());
    }
}

/// Returns the key of the node's socket for HTTP, unless a certificate tells its commands who
/// responds. Blocks on the disk.
pub fn socket_key(config: &ServeConfig) -> Option<SocketKey> {
    config.tls.is_none().then(|| SocketKey::of(&config.data_dir))
}

/// Returns what the node with `config` tells the commands when it starts. Blocks on the disk.
pub fn describe(config: &ServeConfig) -> LocalNode {
    let tls = config.tls.as_ref();
    LocalNode {
        address: local_address(config).to_string(),
        advertise: config.advertise.clone(),
        peers: config.contacts().map(|contact| contact.http_addr).collect(),
        certificate: tls.and_then(|tls| read_certificate(&tls.cert)),
        http_socket: socket_key(config),
        ca: tls.and_then(|tls| std::path::absolute(tls.ca.as_ref()?).ok()),
        data_dir: std::path::absolute(&config.data_dir).unwrap_or_default(),
        is_temporary: config.lifetime == Lifetime::Temporary,
        runner: Runner::current(),
        name: Some(config.id.clone()),
        log_file: log::file().map(Path::to_owned),
        ..LocalNode::default()
    }
}

/// Returns the address at which this host reaches the client port.
fn local_address(config: &ServeConfig) -> SocketAddr {
    let mut local = config.listen;
    if local.ip().is_unspecified() {
        // Use 127.0.0.1 even for a `[::]` listener, which accepts IPv4 too. `::1` may not exist.
        local.set_ip(Ipv4Addr::LOCALHOST.into());
    }
    local
}

/// Returns the file from which the package's group reads the token, if this is the package's node.
/// Only the node's user can enter the data directory.
fn group_token_file(config: &ServeConfig) -> Option<PathBuf> {
    let home = fs::metadata(PACKAGE_HOME).ok()?;
    let is_service = home.uid() == geteuid().as_raw() && home.gid() == getegid().as_raw();
    if !is_service || geteuid().is_root() || config.settings.tokens.is_some() {
        return None;
    }
    Some(Path::new(PACKAGE_HOME).join(format!("{}.token", config.id)))
}
