//! Why `serve` does not start, and how the user gets back to an existing node.

use std::path::PathBuf;

use itertools::Itertools as _;
use stegcluster_api::advice::{NodeRef, Runner, Step};
use stegcluster_api::ident::NodeName;
use stegcluster_api::machine::{OUTDATED, outdated_advice};
use stegcluster_api::shell_word;

use crate::error::{ConfigError, Mismatch};
use crate::layer::Layer;
use crate::package::Package;
use crate::stored::Stored;
use crate::survey::UserNodes;

/// How the user gets back to a node that has run on this machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WayBack {
    /// Start these members of the user. Only one that is in no default directory has a `dir`.
    Start(Vec<NodeRef>),
    /// Start the service of this package.
    StartService(Package),
    /// The data of this member is gone.
    Invite(NodeName),
    /// The command runs under `sudo`. The package, if it is installed, has no node that is known.
    LeaveOutSudo(Option<Package>),
}

impl WayBack {
    /// Returns the way back to the nodes of `user`, or else to those of the `package`. It prefers
    /// the `wanted` node. Returns `None` if no node is known.
    pub fn find(
        user: &UserNodes,
        wanted: Option<&NodeName>,
        package: Option<&Package>,
    ) -> Option<Self> {
        let members = user.members();
        let remembered = user.remembered.iter().map(|(_, stored)| stored);
        let remembered = remembered.filter(|stored| stored.has_member());
        let latest = remembered.min_by_key(|stored| stored.name() != wanted);
        if let Some(latest) = latest
            && members.iter().all(|member| member.dir != latest.dir)
        {
            return Some(Self::Start(vec![latest.node_ref()]));
        }
        if !members.is_empty() {
            return Some(Self::Start(members.into_iter().map(Stored::node_ref_by_name).collect()));
        }
        let lost = user.remembered.iter().find(|(node, _)| node.has_network_peers());
        let lost = lost.and_then(|(node, _)| node.membership.as_ref());
        match (package, lost) {
            (Some(package), _) if lost.is_none() || !package.nodes.is_empty() => {
                Some(Self::StartService(package.clone()))
            }
            (_, lost) => Some(Self::Invite(lost?.id.clone())),
        }
    }

    /// Returns the advice, without its last full stop.
    pub fn describe(&self, runner: Runner) -> String {
        match self {
            Self::Start(nodes) => match &nodes[..] {
                [only] => {
                    let start = Step::StartHere(only.clone());
                    format!("To start {}, {}", only.name(), start.describe(runner))
                }
                _ => {
                    let start = Step::StartOnOneMachine(nodes.clone());
                    format!("To start your nodes, {}", start.describe(runner))
                }
            },
            Self::StartService(package) => {
                let nodes = package.nodes_or_unknown();
                let invite = Step::InviteBack(nodes[0].clone()).describe(Runner::Systemd);
                let start = Step::StartOnOneMachine(nodes).describe(Runner::Systemd);
                if package.may_begin_ledger {
                    format!(
                        "If this machine was a member of a cluster and has lost its data, {invite}. \
                         In any other case, {start}"
                    )
                } else {
                    format!("To start the service of the installed package, {start}")
                }
            }
            Self::Invite(name) => format!(
                "The data of {name} is gone; to bring it back, {}",
                Step::Invite(Some(name.clone())).describe(runner)
            ),
            Self::LeaveOutSudo(None) => {
                "Leave out sudo: with it, the command does not find the nodes in your own home \
                 directory"
                    .to_owned()
            }
            Self::LeaveOutSudo(Some(package)) => {
                Self::with_sudo_hint(&Self::StartService(package.clone()).describe(runner))
            }
        }
    }

    /// Adds to `advice` about the package's node that sudo hides the user's own nodes.
    pub fn with_sudo_hint(advice: &str) -> String {
        format!("{advice}. For a node in your own home directory, leave out sudo")
    }
}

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
    /// A new ledger would take the place of that of `node`, whose data is gone.
    LostLedger { node: NodeRef, has_peers: bool },
    /// The user has these members, and the flags mean none of them.
    OtherNodes { members: Vec<NodeRef> },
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
            Self::LostLedger { node, has_peers } => Refused(lost_ledger(node, has_peers, runner)),
            Self::OtherNodes { members } => Refused(format!(
                "this machine already has {}. {}. To leave that cluster and start with an empty \
                 data directory instead, {}",
                members.iter().map(NodeRef::name).join(", "),
                WayBack::Start(members.clone()).describe(runner),
                word(Step::SetAside(NodeRef::default()))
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

/// Words [`Refusal::LostLedger`].
fn lost_ledger(node: NodeRef, has_peers: bool, runner: Runner) -> String {
    let (from_peers, purpose) = if has_peers {
        let invite = Step::InviteBack(node.clone()).describe(runner);
        (format!("To get the ledger from the other members, {invite}. "), "To leave that cluster")
    } else {
        (String::new(), "To restore a backup, or to give up that ledger")
    };
    format!(
        "the data of {} is gone from {}. A new ledger could not trace its copies, so none was begun. \
         If the data was moved, or its disk is not mounted, bring it back. {from_peers}{purpose}, \
         {}. Then run this command again",
        node.name(),
        node.dir.clone().unwrap_or_default().display(),
        Step::SetAside(node.clone()).describe(runner)
    )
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
        Step::Begin.describe(runner)
    )
}
