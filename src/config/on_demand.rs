//! Decides whether a command may run this user's single node by itself. Begin with [`plan`], which
//! changes nothing.
//!
//! Such an *on-demand node* is the one that `serve --init` would start. But it has no ports, and it
//! saves no settings. If other nodes run instead,
//! [`check_no_hidden_ledger`] decides whether the command may use those.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use stegcluster_api::advice::{NodeRef, PACKAGE_HOME, Runner, Step};
use stegcluster_api::ident::{ClusterUuid, NodeName};
use stegcluster_platform::local_node::LocalNode;

use crate::datadir::BOOTSTRAP_FILE;
use crate::error::ConfigError;
use crate::nodes::PORT_DEFAULT;
use crate::package::Package;
use crate::refusal::WayBack;
use crate::remembered::is_discarded;
use crate::resolve::{Layers, resolve};
use crate::serve_config::{Lifetime, ServeConfig, Start};
use crate::stored::{NodeData, PeerHistory, Stored, inspect, members_at};
use crate::survey::UserNodes;
use crate::{Layer, Source};

/// The settings of a node that has peers, or that clients and peers reach only with a credential.
const EXCLUDING_KEYS: [&str; 5] = ["nodes", "join", "invitation", "tokens", "secret_file"];

/// Why no command may start a node here.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum NoStart {
    #[error("this machine has had {} in {}, and a second ledger could not trace its copies. {advice}",
        node.name.as_ref().map_or("a node", NodeName::as_str), node.dir.clone().unwrap_or_default().display())]
    KnownNode { node: NodeRef, advice: String },
    #[error("this machine has a cluster in {}, and a second ledger could not trace its copies. To start it, {}",
        dir.display(), Step::StartLocal(*nodes, dir.clone()))]
    LocalCluster { dir: PathBuf, nodes: usize },
    #[error("this machine's node is that of the installed package. {}",
        WayBack::StartService(.0.clone()).describe(Runner::Systemd))]
    Service(Package),
    #[error("this command runs under sudo. {}", WayBack::LeaveOutSudo(None).describe(Runner::Terminal))]
    Sudo,
    #[error("no command starts a service or a container. Instead, {}", Step::AskServe)]
    NotInTerminal,
    #[error(
        "no command starts this node, because {origin} sets {key}. Instead, {}",
        Step::AskServe
    )]
    Setting { origin: String, key: &'static str },
    #[error("no command starts a node that has a certificate. Instead, {}", Step::AskServe)]
    Certificate,
    #[error("you have a single node's ledger in {}, which STEGCLUSTER_DATA_DIR can choose. But {other}",
        dir.display())]
    SeveralLedgers { dir: PathBuf, other: Box<Self> },
    #[error(transparent)]
    Settings(#[from] ConfigError),
}

/// The running nodes have another ledger than the one that the user means.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum HiddenLedger {
    #[error(
        "you have another ledger in {}, which the running nodes lack. To use their ledger, name one \
         of them with --servers. If you no longer need yours, or if `recover` has replaced it, {}. \
         To use yours, stop the running nodes, and {}",
        .0.display(),
        Step::SetAside(NodeRef::in_dir(.0)),
        Step::StartHere(NodeRef::in_dir(.0))
    )]
    InDefaultPlace(PathBuf),
    #[error(
        "{origin} names the data directory {}, but the running nodes have another ledger. To use \
         their ledger, name one of them with --servers. Otherwise correct that setting, or stop \
         those nodes",
        dir.display()
    )]
    Named { origin: String, dir: PathBuf },
}

/// Checks that the `running` cluster has the user's ledger, which is in the directory of the
/// setting `data_dir`, or else in a default one. With another ledger, an erasure, a backup or a
/// trace would succeed with a wrong result. Blocks on the disk.
pub fn check_no_hidden_ledger(layers: &Layers, running: ClusterUuid) -> Result<(), HiddenLedger> {
    // A user may be unable to read the cluster's id, as in the directory of the package's node.
    let is_other = |stored: &Stored| stored.cluster().is_some_and(|cluster| cluster != running);
    let given = layers.environment.over(&layers.file);
    if let Some(dir) = given.text("data_dir").map(PathBuf::from) {
        let mut members = members_at(&dir);
        if members.is_empty() {
            // `serve --local` keeps its nodes in subdirectories.
            members = members_at(&dir.join("{id}"));
        }
        if members.iter().all(is_other) {
            return Err(HiddenLedger::Named { origin: given.source("data_dir").to_string(), dir });
        }
        return Ok(());
    }
    match UserNodes::find(layers.user_dirs.clone()).defaults.into_iter().find(is_other) {
        Some(stored) => Err(HiddenLedger::InDefaultPlace(stored.dir)),
        None => Ok(()),
    }
}

/// Returns the configuration of the node that a command may start. Its `start` is
/// [`Start::Resume`], or else [`Start::Init`], which needs the user's decision. Blocks on the disk.
pub fn plan(layers: Layers) -> Result<ServeConfig, Box<NoStart>> {
    let user = UserNodes::find(layers.user_dirs.clone());
    let package = layers.package_file.as_deref().and_then(Package::read);
    let given = layers.environment.over(&layers.file);
    if layers.runner != Runner::Terminal {
        return Err(NoStart::NotInTerminal.into());
    }
    if let Some(key) = EXCLUDING_KEYS.into_iter().find(|key| given.has(key)) {
        return Err(NoStart::Setting { origin: given.source(key).to_string(), key }.into());
    }
    let named = given.text("data_dir").map(|setting| members_at(Path::new(setting)));
    check_no_peers(named.iter().flatten().chain(user.members()), &user)?;
    let resolved = resolve(&Layers { flags: overrides(), ..layers }).map_err(NoStart::from)?;
    resolved.check_start().map_err(NoStart::from)?;
    let config = resolved.config;
    if config.tls.is_some() {
        return Err(NoStart::Certificate.into());
    }
    let stored = inspect(&config.data_dir);
    if let Some(package) = package.as_ref().filter(|package| is_of(package, &stored.dir)) {
        return Err(NoStart::Service(package.clone()).into());
    }
    if config.start == Start::Init {
        check_new_ledger(&stored, &user, package)?;
    } else {
        check_single_node(&config, &stored, &user)?;
        if !given.has("data_dir") {
            check_only_ledger(&stored, &user, package)?;
        }
    }
    let listen = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
    Ok(ServeConfig { listen, lifetime: Lifetime::OnDemand, ..config })
}

/// Returns the settings that hold whatever the user's are. The addresses are those that a new ledger
/// records for its founder.
fn overrides() -> Layer {
    let mut layer = Layer::default();
    let source = || Source::Flag("--init".to_owned());
    layer.fall_back("init", true, source());
    layer.fall_back("listen", SocketAddr::from((Ipv4Addr::LOCALHOST, PORT_DEFAULT)), source());
    layer.fall_back("raft_listen", Ipv4Addr::LOCALHOST, source());
    layer.fall_back("open", false, source());
    layer.fall_back("allow_less_protection", false, source());
    layer
}

/// Returns true if `dir` is a data directory of the service.
fn is_of(package: &Package, dir: &Path) -> bool {
    let resolved = |dir: &Path| dir.canonicalize().unwrap_or_else(|_| dir.to_owned());
    let mut dirs = package.nodes.iter().flat_map(|node| &node.dir);
    resolved(dir).starts_with(PACKAGE_HOME) || dirs.any(|it| resolved(it) == resolved(dir))
}

/// Checks that none of the `members` has ever had a peer, and that the machine remembers none.
fn check_no_peers<'a>(
    mut members: impl Iterator<Item = &'a Stored>,
    user: &UserNodes,
) -> Result<(), Box<NoStart>> {
    if let Some(member) = members.find(|member| member.history != PeerHistory::Single) {
        return Err(known_node(member.node_ref(), user));
    }
    match user.remembered.iter().find(|(node, _)| !node.peers.is_empty() && !is_discarded(node)) {
        Some((member, _)) => Err(known_node(node_ref(member), user)),
        None => Ok(()),
    }
}

/// Checks that `stored` has an intact single node without protections.
fn check_single_node(
    config: &ServeConfig,
    stored: &Stored,
    user: &UserNodes,
) -> Result<(), Box<NoStart>> {
    let is_usable = matches!(stored.data, NodeData::Member(_))
        && stored.history == PeerHistory::Single
        && stored.check_restrictions(config).is_ok();
    if !is_usable {
        return Err(known_node(stored.node_ref(), user));
    }
    Ok(())
}

/// Checks that the user can mean no other ledger than the one in `stored`.
fn check_only_ledger(
    stored: &Stored,
    user: &UserNodes,
    package: Option<Package>,
) -> Result<(), Box<NoStart>> {
    let beside = |other| NoStart::SeveralLedgers { dir: stored.dir.clone(), other };
    check_no_cluster(user, package).map_err(beside)?;
    // The user's newest copies are in the ledger that ran last.
    match user.remembered.iter().find(|(_, data)| data.has_member()) {
        Some((last, _)) if !last.is_in(&stored.dir) => {
            Err(beside(known_node(node_ref(last), user)).into())
        }
        _ => Ok(()),
    }
}

/// Checks that nothing on this machine tells of another ledger than the new one in `stored`.
fn check_new_ledger(
    stored: &Stored,
    user: &UserNodes,
    package: Option<Package>,
) -> Result<(), Box<NoStart>> {
    check_no_cluster(user, package)?;
    if user.dirs.is_sudo {
        return Err(NoStart::Sudo.into());
    }
    if let Some((node, _)) = user.remembered.iter().find(|(node, _)| !is_discarded(node)) {
        return Err(known_node(node_ref(node), user));
    }
    // A crash may have interrupted a node that was about to found a cluster with others.
    let is_founding_with_others =
        stored.dir.join(BOOTSTRAP_FILE).exists() && stored.history != PeerHistory::Single;
    match user.members().first() {
        Some(member) => Err(known_node(member.node_ref(), user)),
        None if is_founding_with_others => Err(known_node(stored.node_ref(), user)),
        None => Ok(()),
    }
}

/// Checks for the ledgers that the user's remembered nodes do not show: that of the package, and
/// those that `serve --local` keeps.
fn check_no_cluster(user: &UserNodes, package: Option<Package>) -> Result<(), Box<NoStart>> {
    if let Some(package) = package.filter(|it| !it.nodes.is_empty() || it.may_have_data) {
        return Err(NoStart::Service(package).into());
    }
    for dir in user.dirs.local_clusters() {
        if let nodes @ 1.. = members_at(&dir.join("{id}")).len() {
            return Err(NoStart::LocalCluster { dir, nodes }.into());
        }
    }
    Ok(())
}

fn node_ref(node: &LocalNode) -> NodeRef {
    let name = node.membership.as_ref().map(|membership| membership.id.clone());
    NodeRef { name, dir: Some(node.data_dir.clone()) }
}

fn known_node(node: NodeRef, user: &UserNodes) -> Box<NoStart> {
    let advice = match WayBack::find(user, node.name.as_ref(), None) {
        Some(way_back) => way_back.describe(Runner::Terminal),
        None => format!(
            "If its data was moved, or its disk is not mounted, bring it back. To give it up, {}",
            Step::SetAside(node.clone()).describe(Runner::Terminal)
        ),
    };
    NoStart::KnownNode { node, advice }.into()
}
