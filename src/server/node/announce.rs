//! Tells the commands on this host where this node and its peers are, and gives them its token.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use rustix::process::{getegid, geteuid};
use stegcluster_api::advice::{PACKAGE_HOME, Runner};
use stegcluster_api::ident::ClusterUuid;
use stegcluster_config::user_dirs::UserDirs;
use stegcluster_config::{Contact, Lifetime, ServeConfig, Start, remembered};
use stegcluster_platform::auth::access::{local_token, store_local_token};
use stegcluster_platform::auth::tls::read_certificate;
use stegcluster_platform::local_node::http_socket::SocketKey;
use stegcluster_platform::local_node::{
    self, LocalNode, ProcessKind, RememberedMembership, announced,
};
use stegcluster_platform::observe::log;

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

/// Tells the commands that the client port now has this DER `certificate`. They then no longer
/// trust the earlier one, also while this node is down. Blocks on the disk.
pub fn announce_certificate(certificate: Vec<u8>) {
    let certificate = Some(certificate);
    if std::mem::replace(&mut announced().certificate, certificate.clone()) == certificate {
        return;
    }
    let data_dir = announced().data_dir.clone();
    for (file, node) in UserDirs::of_this_process().remembered() {
        if node.is_in(&data_dir) {
            let name = file.file_name().unwrap_or_default().to_string_lossy();
            remembered::save(&name, &LocalNode { certificate: certificate.clone(), ..node });
        }
    }
}

/// Remembers that the node is a member of `cluster`, where it is, and where its `peers` are. Blocks
/// on the disk.
pub fn remember(config: &ServeConfig, cluster: ClusterUuid, own: &Contact, peers: &[Contact]) {
    if config.start == Start::Isolated {
        return;
    }
    announced().advertise.clone_from(&own.http_addr);
    let membership = Some(RememberedMembership { id: config.id.clone(), cluster });
    let is_this = |node: &LocalNode| node.membership == membership && node.is_in(&config.data_dir);
    let file = format!("{cluster}-{}.json", config.id);
    match config.lifetime {
        Lifetime::Lasting => {}
        Lifetime::Temporary => return,
        Lifetime::OnDemand => {
            // It must not replace the addresses at which `serve` runs this node. But the newest
            // file tells which ledger ran last.
            let known = UserDirs::of_this_process().remembered();
            match known.iter().position(|(_, node)| is_this(node)) {
                Some(0) => return,
                Some(index) => return remembered::save(&file, &known[index].1),
                None => {}
            }
        }
    }
    let node = LocalNode {
        advertise: own.http_addr.clone(),
        peers: peers.iter().map(|peer| peer.http_addr.clone()).collect(),
        membership,
        ..describe(config)
    };
    remembered::save(&file, &node);
    let is_superseded =
        |it: &LocalNode| it.is_in(&node.data_dir) && it.membership != node.membership;
    // Ignore the error: another node that starts now may have been faster.
    let _ = remembered::forget(|it| is_superseded(it) || remembered::is_discarded(it));
}

/// Returns the key of the node's socket for HTTP, unless a certificate tells its commands who
/// responds. Blocks on the disk.
pub fn socket_key(config: &ServeConfig) -> Option<SocketKey> {
    config.tls.is_none().then(|| SocketKey::of(&config.data_dir))
}

fn describe(config: &ServeConfig) -> LocalNode {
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
