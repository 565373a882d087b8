//! Why `serve` does not start.

use std::path::PathBuf;

use itertools::Itertools as _;
use stegcluster_api::advice::{NodeRef, Runner, Step};
use stegcluster_api::ident::NodeName;
use stegcluster_api::machine::{OUTDATED, outdated_advice};
use stegcluster_api::shell_word;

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
    NoNode { node: NodeRef, is_default: bool, way_back: Option<WayBack> },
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
    Outdated { id: NodeName, dir: PathBuf },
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
            Self::NoNode { node, is_default, way_back } => {
                Refused(no_node(&node, is_default, way_back, runner))
            }
            Self::NoCredential { id, dir } => {
                let cause = format!(
                    "{} is not the data directory of a member; check --id and --data-dir. For a new \
                     node, {}",
                    shell_word(&dir.to_string_lossy()),
                    word(Step::Invite(id))
                );
                layer.locate(Mismatch::new(&["join"], cause))
            }
            Self::SecondLedger { id, other } => Refused(format!(
                "{name} already has a ledger in {}, so {id} does not begin another one there. To start \
                 {name}, {}. For a separate ledger, give {id} another data_dir",
                other.dir.clone().unwrap_or_default().display(),
                word(Step::StartHere(other.clone())),
                name = other.name(),
            )),
            Self::HasLedger(way_back) => Refused(format!(
                "you already have a ledger, so none was begun. {}",
                way_back.describe(runner)
            )),
            Self::NoChoice(cause) => Refused(cause.to_string()),
            Self::OtherNodes { members, way_back } => Refused(format!(
                "this machine already has {}. {}. To leave that cluster and start with an empty \
                 data directory instead, {}",
                members.iter().map(NodeRef::name).join(", "),
                way_back.describe(runner),
                word(Step::SetAside(members[0].clone()))
            )),
            Self::SingleNode { member } => Refused(format!(
                "{} is a single node with its own ledger, so it joins no other nodes. To keep \
                 that ledger and add machines, {}. To set that ledger aside and join the other \
                 nodes instead, {}. Then run this command again",
                member.name(),
                word(Step::AddMachines(member.clone())),
                word(Step::SetAside(member.clone()))
            )),
            Self::OtherCluster { member } => Refused(format!(
                "{} on this machine belongs to another cluster. To leave it, {}, which keeps the \
                 old data under another name. Then run this command again. To stay in that \
                 cluster, {}",
                member.name(),
                word(Step::SetAside(member.clone())),
                word(Step::StartWithoutInvitation(member.clone()))
            )),
            Self::BrokenLink { dir, target } => DataDir(format!(
                "this node's data was in {}, which is gone. Bring that directory back, for \
                 example by mounting its disk. If it has moved, correct the symbolic link {}. To \
                 go on without that ledger, {}",
                target.display(),
                dir.display(),
                word(Step::SetAside(NodeRef::in_dir(&dir)))
            )),
            Self::UnknownRestrictions { cause } => DataDir(format!(
                "{cause}, so this node's restrictions are unknown. Those are the settings that \
                 protect it, such as --tokens, --tls-dir or --listen. Start once with \
                 --allow-less-protection and every such flag that you ever gave the node and \
                 still want, because a flag that you leave out no longer applies. If the node \
                 belongs to a cluster of several nodes and has no node list, also give --join and \
                 the address of a member"
            )),
            Self::PeersNotSaved { id, dir } => DataDir(format!(
                "{} has not saved the addresses of its peers. Start it once with the --peers, --config \
                 or --join that it had. To run it without contact to them, and so without a quorum, \
                 add --peers {id}=127.0.0.1",
                dir.display(),
            )),
            Self::Copy { id, dir, original } => DataDir(format!(
                "{} is a copy of {}. To run {id} from this copy in its cluster, add --join and \
                 the address of another member. To run it without contact to that cluster, add \
                 --peers {id}=127.0.0.1",
                dir.display(),
                original.display(),
            )),
            Self::Outdated { id, dir } => {
                let node = NodeRef::new(&id, &dir);
                Refused(format!("the data of {id} {OUTDATED}. {}", outdated_advice(node, runner)))
            }
        }
    }
}

/// Words [`Refusal::NoNode`]. The way to an existing cluster comes before those to a new one.
fn no_node(node: &NodeRef, is_default: bool, way_back: Option<WayBack>, runner: Runner) -> String {
    let advice = match way_back {
        Some(way_back) => way_back.describe(runner),
        None => format!(
            "If this machine was a member of a cluster, {}. If its cluster has not formed yet, start \
             it with the node list again",
            Step::InviteBack(node.clone()).describe(runner)
        ),
    };
    let place = if is_default || runner != Runner::Terminal { "" } else { " with this --data-dir" };
    format!(
        "{} has no node. {advice}. To begin a new cluster{place}, {}",
        node.dir.clone().unwrap_or_default().display(),
        Step::Begin(node.clone()).describe(runner)
    )
}
