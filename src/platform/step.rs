//! What an operator must do about a node, and what runs the nodes. Begin with [`Step`].
//!
//! Any crate can choose a step, and display it. The words come from the crate `advice`, on which
//! Raft does not depend, so that rewording them does not compile it again.

use std::collections::BTreeSet;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::{LazyLock, OnceLock};

use serde::{Deserialize, Serialize};
use stegcluster_api::cluster::ClusterStatus;
use stegcluster_api::ident::NodeName;
use stegcluster_api::shell_word;

/// The configuration file of the Debian package.
pub const PACKAGE_CONFIG: &str = "/etc/stegcluster/cluster.yaml";
/// The home directory of the package's user. By default, it has a data directory for each node.
pub const PACKAGE_HOME: &str = "/var/lib/stegcluster";
/// Stands for a node's name that the user must fill in.
pub const ANY_NAME: &str = "NAME";

type LazyRunner = LazyLock<Runner, Box<dyn FnOnce() -> Runner + Send>>;

static RUNNER: OnceLock<LazyRunner> = OnceLock::new();
static WORDING: OnceLock<fn(&Step, Runner) -> String> = OnceLock::new();

/// What starts and stops a node. Nobody can know that of another machine, so advice assumes that
/// all nodes run like the one on this machine.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Runner {
    /// A person types `stegcluster serve`.
    #[default]
    Terminal,
    /// The package's unit `stegcluster@NAME`.
    Systemd,
    /// Our container image.
    Container,
}

impl Runner {
    /// Makes all later messages of this process fit this runner. Only the first call counts.
    pub fn adopt(self) {
        Self::adopt_lazily(move || self);
    }

    /// Like [`Self::adopt`], but calls `find` only when the first message needs the runner. `find`
    /// must not display a [`Step`], because that would wait for `find` itself.
    pub fn adopt_lazily(find: impl FnOnce() -> Self + Send + 'static) {
        RUNNER.get_or_init(|| LazyRunner::new(Box::new(find)));
    }

    /// Returns the runner that this process has adopted.
    pub fn current() -> Self {
        RUNNER.get().map(|runner| **runner).unwrap_or_default()
    }
}

/// The node that a [`Step`] is about.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NodeRef {
    /// `None` if the name is unknown.
    pub name: Option<NodeName>,
    /// The data directory. `None` if it is unknown, or if commands find it without `--data-dir`.
    pub dir: Option<PathBuf>,
}

impl NodeRef {
    /// Returns the node `name`, whose data is in `dir`.
    pub fn new(name: &NodeName, dir: &Path) -> Self {
        Self { name: Some(name.clone()), dir: Some(dir.to_owned()) }
    }

    /// Returns the node `name`, wherever its data is.
    pub fn named(name: &NodeName) -> Self {
        Self { name: Some(name.clone()), dir: None }
    }

    /// Returns the node whose data is in `dir`, whatever its name is.
    pub fn in_dir(dir: &Path) -> Self {
        Self { name: None, dir: Some(dir.to_owned()) }
    }

    /// Returns the name for a message. The package names each data directory after its node.
    pub fn name(&self) -> &str {
        let in_package =
            self.dir.as_deref().filter(|dir| dir.parent() == Some(PACKAGE_HOME.as_ref()));
        let name = self.name.as_ref().map(NodeName::as_str);
        name.or_else(|| in_package?.file_name()?.to_str()).unwrap_or(ANY_NAME)
    }
}

/// Something that an operator must do. It displays for [`Runner::current`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Start these members, each on a machine of its own. The names may be unknown.
    Start(Vec<NodeName>),
    /// Start these members, which share a machine.
    StartOnOneMachine(Vec<NodeRef>),
    /// Start the only member of this machine, or the one in a certain directory.
    StartHere(NodeRef),
    /// Start this member without the invitation that it was last given.
    StartWithoutInvitation(NodeRef),
    /// Start the nodes of a cluster that has not formed yet.
    StartWithList(Vec<NodeName>),
    /// Stop this node.
    Stop(NodeRef),
    /// Stop this node, and start it again.
    Restart(NodeRef),
    /// Choose how this node begins, which has no data yet.
    Begin(NodeRef),
    /// Make the ledger in this directory the current one.
    Use(PathBuf),
    /// Ask `serve` what this machine can start.
    AskServe,
    /// Run three temporary nodes on one machine.
    LocalTrial,
    /// Start the cluster of this many nodes that `serve --local` keeps in this directory.
    StartLocal(usize, PathBuf),
    /// Let other machines join this single node, which keeps its ledger.
    AddMachines(NodeRef),
    /// Make this node, which listens on loopback, listen on this port of every network.
    ListenOnNetwork(NodeRef, u16),
    /// Compare the addresses in the node list with those that the machines have.
    CompareList,
    /// Put the real addresses into the node list.
    CorrectList,
    /// Tell the other members that this one is now at these addresses.
    AnnounceAddress(String),
    /// Find out what keeps the machines of one subnet apart.
    CheckIsolation,
    /// Restart all nodes with longer timeouts.
    UseWanTimings,
    /// Invite this node. Without a name, the command chooses one.
    Invite(Option<NodeName>),
    /// Invite this former member again, under its old name.
    InviteBack(NodeRef),
    /// Give the values of `--join` and `--invitation` to this node's service.
    JoinAsService(NodeName, String, String),
    /// Admit this node, which has the cluster's secret.
    Add(NodeName),
    /// Run this `serve` command for a new node, or do the same for its service or container.
    StartAdded(NodeName, String),
    /// Remove this member, or withdraw its invitation.
    Remove(Option<NodeName>),
    /// Make a node whose data is unusable a member again.
    Rejoin,
    /// Set this node's data aside.
    SetAside(NodeRef),
    /// Run `recover` for this node, with these further flags. Each flag begins with a space.
    Recover(NodeRef, &'static str),
    /// Replace the data of a node, which is an older copy.
    ReplaceOldData,
    /// Run `recover` on any node that still has its data.
    RecoverAnywhere,
    /// Replace the ledger of this single node by a backup.
    RestoreBackup(NodeRef),
    /// Run a command as somebody to whom the node gives its token. Completes "run the command".
    ActAsAdmin,
    /// Look at the status of the cluster.
    ShowStatus,
    /// Save the ledger of a node that has lost its files.
    RescueLedger,
    /// Get the link to the dashboard, with the node's token.
    ShowLink,
}

impl Step {
    /// Returns how to start the `stopped` members of the cluster with this `status`.
    pub fn start(status: &ClusterStatus, stopped: &[&NodeName]) -> Self {
        let names = stopped.iter().copied().cloned().collect();
        let machines: BTreeSet<&str> = status.nodes.iter().map(|node| node.ip.as_str()).collect();
        if status.cluster_uuid.is_none() {
            Self::StartWithList(names)
        } else if machines.len() == status.nodes.len() {
            Self::Start(names)
        } else {
            Self::StartOnOneMachine(names.iter().map(NodeRef::named).collect())
        }
    }

    /// Returns the command of [`Self::Use`].
    pub fn use_command(dir: &Path) -> String {
        format!("stegcluster use {}", shell_word(&dir.to_string_lossy()))
    }

    /// Lets `describe` word all steps of this process. Only the first call counts.
    pub fn word_with(describe: fn(&Self, Runner) -> String) {
        WORDING.get_or_init(|| describe);
    }

    /// Words this step as a command to the reader. A program without [`Self::word_with`], such as
    /// the simulation, gets the variant's name.
    pub fn describe(&self, runner: Runner) -> String {
        WORDING.get().map_or_else(|| format!("{self:?}"), |describe| describe(self, runner))
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.describe(Runner::current()))
    }
}
