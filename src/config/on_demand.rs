//! Decides whether a command may run a single node by itself, and with which settings. Nothing here
//! changes the disk.
//!
//! Such an *on-demand node* is the one that `serve` would start in its directory. But it has no
//! ports, and it saves no settings.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;

use stegcluster_platform::step::{Runner, Step};

use crate::datadir::BOOTSTRAP_FILE;
use crate::error::ConfigError;
use crate::ledger::WayBack;
use crate::nodes::PORT_DEFAULT;
use crate::resolve::{Layers, resolve};
use crate::serve_config::{Lifetime, ServeConfig};
use crate::stored::{PeerHistory, inspect};
use crate::{Layer, Source};

/// The settings of a node that has peers, or that clients and peers reach only with a credential.
const EXCLUDING_KEYS: [&str; 9] = [
    "nodes",
    "join",
    "invitation",
    "tokens",
    "secret_file",
    "tls.dir",
    "tls.ca",
    "tls.cert",
    "tls.key",
];

/// Why a command has no ledger.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum NoLedger {
    #[error(
        "no node runs on this host, and it has no ledger; to begin one, repeat this command with \
         --init. If you have a ledger elsewhere, see \"No ledger is found\" in repair.md"
    )]
    Undecided,
    #[error(
        "no node runs on this host, and it has no ledger; name a node of your cluster with \
         --servers, or see \"No ledger is found\" in repair.md"
    )]
    Missing,
    #[error("no ledger was begun: {0}")]
    Refused(NoStart),
}

/// Why no command may start a node here.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum NoStart {
    #[error("this command runs under sudo; {}", WayBack::LeaveOutSudo(None).describe(Runner::Terminal))]
    Sudo,
    #[error("no command starts a node with these settings or this data; {}", Step::AskServe)]
    NeedsServe,
    #[error(transparent)]
    Settings(#[from] ConfigError),
}

/// Checks that the user's settings are those of a node which a command may start.
pub fn check_settings(layers: &Layers) -> Result<(), NoStart> {
    let given = layers.given();
    if layers.runner != Runner::Terminal || EXCLUDING_KEYS.iter().any(|key| given.has(key)) {
        return Err(NoStart::NeedsServe);
    }
    Ok(())
}

/// Returns the configuration of the on-demand node in `dir`, or else in the directory that `serve`
/// would choose. Only `with_init` may it begin a ledger. Blocks on the disk.
pub fn plan(layers: &Layers, dir: Option<&Path>, with_init: bool) -> Result<ServeConfig, NoStart> {
    let mut layers =
        Layers { flags: overrides(dir, with_init).over(&layers.flags), ..layers.clone() };
    for layer in [&mut layers.environment, &mut layers.file] {
        layer.remove(|key| EXCLUDING_KEYS.contains(&key));
    }
    let is_root_by_sudo = layers.user_dirs.is_sudo && layers.runner == Runner::Terminal;
    if is_root_by_sudo && !layers.given().has("data_dir") {
        return Err(NoStart::Sudo);
    }
    let resolved = resolve(&layers)?;
    resolved.check_start()?;
    let config = resolved.config;
    let stored = inspect(&config.data_dir);
    // A crash may have interrupted a node that was about to found a cluster with others.
    let has_begun = stored.has_member() || stored.dir.join(BOOTSTRAP_FILE).exists();
    let may_have_peers = has_begun && stored.history != PeerHistory::Single;
    if may_have_peers || stored.check_restrictions(&config).is_err() {
        return Err(NoStart::NeedsServe);
    }
    let listen = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
    Ok(ServeConfig { listen, lifetime: Lifetime::OnDemand, ..config })
}

/// Returns the settings that hold whatever the user's are. The addresses are those that a new ledger
/// records for its founder.
fn overrides(dir: Option<&Path>, with_init: bool) -> Layer {
    let mut layer = Layer::default();
    let source = || Source::Flag("--init".to_owned());
    if let Some(dir) = dir {
        layer.fall_back("data_dir", dir.display(), source());
    }
    layer.fall_back("init", with_init, source());
    layer.fall_back("listen", SocketAddr::from((Ipv4Addr::LOCALHOST, PORT_DEFAULT)), source());
    layer.fall_back("raft_listen", Ipv4Addr::LOCALHOST, source());
    layer.fall_back("open", false, source());
    layer.fall_back("allow_less_protection", false, source());
    layer
}
