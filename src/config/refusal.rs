//! Why `serve` does not start.

use std::path::PathBuf;

use itertools::Itertools as _;
use stegcluster_api::ident::NodeName;
use stegcluster_api::shell_word;
use stegcluster_platform::step::{NodeRef, Runner, Step};

use crate::datadir::OUTDATED;
use crate::error::{ConfigError, Mismatch};
use crate::layer::Layer;
use crate::ledger::WayBack;
use crate::ledger::choice::NoChoice;

/// Why `serve` does not start.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Refusal {
    /// The settings contradict each other.
    Settings(Mismatch),
    /// There is no home directory, and no `data_dir`.
    NoHome,
    /// There is no member, and no flag says how to become one.
    NoNode { node: NodeRef, way_back: Option<WayBack> },
    /// The node has run without finding its cluster, and no flag says where that is.
    Unformed { id: NodeName },
    /// A new node has `--join`, but neither an invitation nor the secret.
    NoCredential { id: Option<NodeName>, dir: PathBuf },
    /// `--init` would begin a ledger beside that of `other`.
    SecondLedger { id: NodeName, other: NodeRef },
    /// The start would take the place of the user's ledger.
    HasLedger(WayBack),
    /// The start needs the current ledger, and it is unknown which one that is.
    NoChoice(NoChoice),
    /// The user has these members, and the flags mean none of them.
    OtherNodes { members: Vec<NodeRef>, way_back: WayBack },
    /// A node that has always been alone gets the addresses of other nodes, and no secret for them.
    SingleNode { member: NodeRef },
    /// The invitation or the node list is for another cluster than that of `member`.
    OtherCluster { member: NodeRef },
    /// The data directory is a link to a place that is gone.
    BrokenLink { dir: PathBuf, target: PathBuf },
    /// The saved settings are corrupt.
    UnknownRestrictions { cause: String },
    /// The member has peers, but does not know where they are.
    PeersNotSaved { id: NodeName, dir: PathBuf },
    /// The data directory is a copy of one that still exists.
    Copy { id: NodeName, dir: PathBuf, original: PathBuf },
    /// The data is from before the other members joined.
    Outdated { id: NodeName },
}

impl From<Mismatch> for Refusal {
    fn from(mismatch: Mismatch) -> Self {
        Self::Settings(mismatch)
    }
}

impl Refusal {
    /// Words this refusal. `layer` tells where each setting comes from.
    pub fn into_error(self, layer: &Layer, runner: Runner) -> ConfigError {
        use ConfigError::{DataDir, Refused};
        let word = |step: Step| step.describe(runner);
        match self {
            Self::Settings(mismatch) => layer.locate(mismatch),
            Self::NoHome => ConfigError::NoHome,
            Self::NoNode { node, way_back } => Refused(no_node(&node, way_back, runner)),
            Self::Unformed { id } => Refused(format!(
                "{id} has not joined a cluster yet; give it the same flags as before, such as \
                 --id and --peers, and add --restart if it still runs"
            )),
            Self::NoCredential { id, dir } => {
                let cause = format!(
                    "{} is not the data directory of a member; check --id and --data-dir. For a \
                     new node, {}",
                    shell_word(&dir.to_string_lossy()),
                    word(Step::Invite(id))
                );
                layer.locate(Mismatch::new(&["join"], cause))
            }
            Self::SecondLedger { id, other } => Refused(format!(
                "{name} already has a ledger in {}, so {id} does not begin another one there; \
                 give {id} another data_dir. To start {name} instead, {}",
                other.dir.clone().unwrap_or_default().display(),
                word(Step::StartHere(other.clone())),
                name = other.name(),
            )),
            Self::HasLedger(way_back) => {
                Refused(way_back.after("you already have a ledger, so none was begun", runner))
            }
            Self::NoChoice(cause) => Refused(cause.to_string()),
            Self::OtherNodes { members, way_back } => {
                let names = members.iter().map(NodeRef::name).join(", ");
                Refused(way_back.after(&format!("this machine already has {names}"), runner))
            }
            Self::SingleNode { member } => Refused(format!(
                "{} is a single node with its own ledger, so it joins no other nodes; to keep \
                 that ledger and add machines, {}. To give it up instead, see \"Leave a cluster\" \
                 in repair.md",
                member.name(),
                word(Step::AddMachines(member.clone()))
            )),
            Self::OtherCluster { member } => Refused(format!(
                "{} on this machine belongs to another cluster; to leave that one, and keep its \
                 data under another name, {}",
                member.name(),
                word(Step::SetAside(member.clone()))
            )),
            Self::BrokenLink { dir, target } => DataDir(format!(
                "this node's data was in {}, which is gone; mount its disk, or correct the \
                 symbolic link {}",
                target.display(),
                dir.display()
            )),
            Self::UnknownRestrictions { cause } => DataDir(format!(
                "{cause}, so the settings that protect this node are unknown; start once with \
                 --allow-less-protection, and with every flag such as --tokens, --tls-dir or \
                 --listen that you still want. A member without a node list also needs --join and \
                 the address of another member"
            )),
            Self::PeersNotSaved { id, dir } => DataDir(format!(
                "{} has not saved the addresses of its peers; start it once with the --peers, \
                 --config or --join that it had. To run it alone, and so without a quorum, add \
                 --peers {id}=127.0.0.1",
                dir.display(),
            )),
            Self::Copy { id, dir, original } => DataDir(format!(
                "{} is a copy of {}; to run {id} from it in its cluster, add --join and the \
                 address of another member. To run it alone, add --peers {id}=127.0.0.1",
                dir.display(),
                original.display(),
            )),
            Self::Outdated { id } => {
                Refused(format!("the data of {id} {OUTDATED}; {}", word(Step::ReplaceOldData)))
            }
        }
    }
}

/// Words [`Refusal::NoNode`]. The way to an existing cluster comes before those to a new one.
fn no_node(node: &NodeRef, way_back: Option<WayBack>, runner: Runner) -> String {
    let cause = format!("{} has no node", node.dir.clone().unwrap_or_default().display());
    match way_back {
        Some(way_back) => way_back.after(&cause, runner),
        None => format!("{cause}; {}", Step::Begin(node.clone()).describe(runner)),
    }
}
