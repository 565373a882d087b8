//! Tells the commands of this node's user about its ledger: on its socket, and in the file that
//! names the current ledger. `config::ledger::current` decides whether the file then names it.

use std::io;
use std::sync::Arc;

use parking_lot::Mutex;
use stegcluster_cluster::ledger::query::Ledger;
use stegcluster_cluster::replica::Replica;
use stegcluster_config::ledger::current::{Current, Occasion};
use stegcluster_config::ledger::{KnownLedger, LedgerNode};
use stegcluster_config::resolve::RESTART_VARIABLE;
use stegcluster_config::user_dirs::UserDirs;
use stegcluster_config::{Lifetime, ServeConfig, Start};
use stegcluster_platform::local_node::announced;
use stegcluster_platform::step::Runner;

use super::announce::describe;

/// Keeps the commands informed. Clones share their state, and all methods block on the disk.
#[derive(Clone)]
pub struct Registration {
    replica: Replica,
    state: Arc<Mutex<RegistrationState>>,
}

struct RegistrationState {
    /// This node's ledger, with this node alone.
    own: KnownLedger,
    /// What this node has last written to the file.
    written: Option<KnownLedger>,
    /// True while the writes fail.
    is_failing: bool,
}

/// Saves what an earlier version has remembered, before the node with `config` adds a directory that
/// would count as one of those. Blocks on the disk.
pub fn prepare_file(config: &ServeConfig) {
    let dirs = UserDirs::of_this_process();
    if may_be_current(config) && dirs.is_lasting(&config.data_dir) {
        // The next write reports an error.
        let _ = Current::update(&dirs, |current| current);
    }
}

fn may_be_current(config: &ServeConfig) -> bool {
    config.lifetime != Lifetime::Temporary && config.start != Start::Isolated
}

impl Registration {
    /// Creates the registration, and publishes nothing yet.
    pub fn new(replica: Replica) -> Self {
        let start = describe(&replica.config);
        let stored = LedgerNode::in_dir(&start.data_dir);
        let node = match replica.config.lifetime {
            // Such a node has no address, and saves no settings.
            Lifetime::OnDemand => stored,
            Lifetime::Lasting | Lifetime::Temporary => LedgerNode {
                name: start.name,
                advertise: start.advertise,
                peers: start.peers,
                certificate: start.certificate,
                ca: start.ca,
                ..stored
            },
        };
        let state = RegistrationState { own: node.into(), written: None, is_failing: false };
        Self { replica, state: Arc::new(Mutex::new(state)) }
    }

    /// Publishes the cluster's id, if there is one by now.
    pub fn publish(&self) {
        self.change(|_| {});
    }

    /// Publishes that the ledger has a copy.
    pub fn note_copy(&self) {
        // Where the file cannot be written, as in a container, each further copy would try again.
        if self.state.lock().own.has_copies != Some(true) {
            self.change(|own| own.has_copies = Some(true));
        }
    }

    /// Publishes the client addresses of this node and of the other members.
    pub fn set_addresses(&self, advertise: String, peers: Vec<String>) {
        announced().advertise.clone_from(&advertise);
        announced().peers.clone_from(&peers);
        self.change(|own| {
            own.nodes[0].advertise = advertise;
            own.nodes[0].peers = peers;
        });
    }

    /// Publishes the DER `certificate` of the client port. Commands then no longer trust the earlier
    /// one, also while this node is down.
    pub fn set_certificate(&self, certificate: Vec<u8>) {
        let earlier = announced().certificate.replace(certificate.clone());
        if earlier.as_ref() != Some(&certificate) {
            self.change(|own| own.nodes[0].certificate = Some(certificate));
        }
    }

    fn change(&self, change: impl FnOnce(&mut KnownLedger)) {
        let RegistrationState { own, written, is_failing } = &mut *self.state.lock();
        change(own);
        own.cluster = self.replica.datadir().identity().cluster_uuid;
        announced().cluster = own.cluster;
        if own.cluster.is_none() {
            return;
        }
        if own.has_copies.is_none() {
            own.has_copies = Ledger::new(self.replica.store()).has_copies().ok();
        }
        if written.as_ref() == Some(own) {
            return;
        }
        let config = &self.replica.config;
        let result = write_file(config, own, occasion(config, written.is_none()));
        match &result {
            Ok(()) => *written = Some(own.clone()),
            // Commands find a service or a container without the file.
            Err(cause) if !*is_failing && Runner::current() == Runner::Terminal => tracing::warn!(
                machine_lacks = "a writable home directory", %cause,
                "cannot save which ledger is current, so commands may need STEGCLUSTER_DATA_DIR"
            ),
            Err(_) => {}
        }
        *is_failing = result.is_err();
    }
}

/// Returns why the node with `config` writes to the file.
fn occasion(config: &ServeConfig, is_first: bool) -> Occasion {
    match config.lifetime {
        Lifetime::OnDemand if config.start != Start::Init => Occasion::Command,
        Lifetime::OnDemand if is_first => Occasion::Start,
        Lifetime::Lasting if is_first && std::env::var_os(RESTART_VARIABLE).is_none() => {
            Occasion::Start
        }
        Lifetime::OnDemand | Lifetime::Lasting | Lifetime::Temporary => Occasion::Update,
    }
}

/// Registers the node's `own` ledger in the file. After a start, also logs which ledger is current.
fn write_file(config: &ServeConfig, own: &KnownLedger, occasion: Occasion) -> io::Result<()> {
    if !may_be_current(config) {
        return Ok(());
    }
    let dirs = UserDirs::of_this_process();
    let before = Current::load(&dirs, None);
    let current = Current::register(&dirs, own, occasion)?;
    if occasion == Occasion::Start
        && let Some(notice) = current.start_notice(&before, own)
    {
        tracing::info!("{notice}");
    }
    Ok(())
}
