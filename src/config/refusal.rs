//! Why `serve` does not start, and how the user gets back to an existing node.

use std::fmt;
use std::path::PathBuf;

use itertools::Itertools as _;
use stegcluster_api::ident::NodeName;
use stegcluster_api::machine::{OUTDATED, invite_advice, outdated_advice};
use stegcluster_platform::executable::shell_word;

use crate::error::{ConfigError, Mismatch};
use crate::layer::Layer;
use crate::stored::Stored;
use crate::survey::UserNodes;

/// What to do if a command under `sudo` finds no node.
pub const SUDO_ADVICE: &str = "Leave out sudo, which hides the nodes in your own home directory";

/// A member that a message names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredMember {
    /// `None` if no file tells it.
    name: Option<NodeName>,
    dir: PathBuf,
}

impl From<&Stored> for StoredMember {
    fn from(stored: &Stored) -> Self {
        Self { name: stored.name().cloned(), dir: stored.dir.clone() }
    }
}

impl StoredMember {
    fn name(&self) -> &str {
        self.name.as_ref().map_or("NAME", NodeName::as_str)
    }

    fn data_dir_flag(&self) -> String {
        format!(" --data-dir {}", shell_word(&self.dir.to_string_lossy()))
    }
}

/// How the user gets back to a node that has run on this machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WayBack {
    /// These members are in the default directories.
    StartDefault(Vec<StoredMember>),
    /// The member that ran last is in another directory.
    StartElsewhere(StoredMember),
    /// The data of this member is gone.
    Invite(NodeName),
    /// The command runs under `sudo`.
    LeaveOutSudo,
}

impl WayBack {
    /// Returns the way back to the nodes of `user`, or `None` if none is known.
    pub fn find(user: &UserNodes) -> Option<Self> {
        let members = user.members();
        let mut stored = user.remembered.iter().map(|(_, stored)| stored);
        match stored.find(|stored| stored.has_member()) {
            Some(latest) if members.iter().all(|member| member.dir != latest.dir) => {
                Some(Self::StartElsewhere(latest.into()))
            }
            _ if members.is_empty() => {
                let (lost, _) =
                    user.remembered.iter().find(|(node, _)| node.has_network_peers())?;
                Some(Self::Invite(lost.membership.as_ref()?.id.clone()))
            }
            _ => Some(Self::StartDefault(members.into_iter().map_into().collect())),
        }
    }
}

impl fmt::Display for WayBack {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&match self {
            Self::StartElsewhere(member) => format!(
                "To start {}, run `stegcluster serve{}`",
                member.name(),
                member.data_dir_flag()
            ),
            Self::Invite(name) => format!(
                "The data of {name} is gone; to bring it back, {}",
                invite_advice(name.as_str())
            ),
            Self::StartDefault(members) => match &members[..] {
                [only] => format!("To start {}, run `stegcluster serve`", only.name()),
                several => format!(
                    "To start your nodes, run `stegcluster serve --id NAME` for each of {}",
                    several.iter().map(StoredMember::name).join(", ")
                ),
            },
            Self::LeaveOutSudo => SUDO_ADVICE.to_owned(),
        })
    }
}

/// Why `serve` does not start.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Refusal {
    /// The settings contradict each other.
    Settings(Mismatch),
    NoHome,
    /// There is no member, and no flag says how to become one.
    NoNode {
        dir: PathBuf,
        is_default: bool,
        way_back: Option<WayBack>,
    },
    /// A new node has `--join`, but neither an invitation nor the secret.
    NoCredential {
        id: Option<NodeName>,
        dir: PathBuf,
    },
    /// `--init` would begin a ledger beside that of `other`.
    SecondLedger {
        id: NodeName,
        other: StoredMember,
    },
    /// The user has these members, and the flags mean none of them.
    OtherNodes {
        members: Vec<StoredMember>,
    },
    /// A node that has always been alone gets the addresses of other nodes.
    SingleNode {
        member: StoredMember,
        is_dir_given: bool,
    },
    /// The invitation or the node list is for another cluster than that of `member`.
    OtherCluster {
        member: StoredMember,
        is_dir_given: bool,
    },
    BrokenLink {
        dir: PathBuf,
        target: PathBuf,
    },
    UnknownRestrictions {
        cause: String,
    },
    PeersNotSaved {
        id: NodeName,
        dir: PathBuf,
    },
    Copy {
        id: NodeName,
        dir: PathBuf,
        original: PathBuf,
    },
    Outdated {
        id: NodeName,
        dir: PathBuf,
    },
}

impl From<Mismatch> for Refusal {
    fn from(mismatch: Mismatch) -> Self {
        Self::Settings(mismatch)
    }
}

impl Refusal {
    /// Words this refusal. `layer` tells where each setting comes from.
    pub fn into_error(self, layer: &Layer) -> ConfigError {
        use ConfigError::{DataDir, Refused};
        let flag = |member: &StoredMember, is_dir_given| match is_dir_given {
            true => member.data_dir_flag(),
            false => String::new(),
        };
        match self {
            Self::Settings(mismatch) => layer.locate(mismatch),
            Self::NoHome => ConfigError::NoHome,
            Self::NoNode { dir, is_default, way_back } => {
                let advice = way_back.map(|way| way.to_string()).unwrap_or_else(|| {
                    "If its cluster has not formed yet, repeat your line with --peers; a former \
                     member needs a line from `stegcluster members invite NAME`"
                        .to_owned()
                });
                let flag = if is_default { "" } else { ", with the same --data-dir" };
                Refused(format!(
                    "{} has no node. {advice}. To begin, run one of these{flag}:\n  \
                     stegcluster serve --local 3   # a trial with three nodes on this machine\n  \
                     stegcluster serve --init      # a single node with a new ledger\n  \
                     stegcluster serve --id n1 --peers n1=HOST,n2=HOST,n3=HOST   # on each machine, with its own --id",
                    dir.display()
                ))
            }
            Self::NoCredential { id, dir } => {
                let cause = format!(
                    "{} is not the data directory of a member; check --id and --data-dir. For a new node, {}",
                    shell_word(&dir.to_string_lossy()),
                    invite_advice(id.as_ref().map_or("NAME", NodeName::as_str))
                );
                layer.locate(Mismatch::new(&["join"], cause))
            }
            Self::SecondLedger { id, other } => Refused(format!(
                "{} already has a ledger in {}, so {id} begins no second one beside it. Start that \
                 node, or give the new one another data_dir",
                other.name(),
                other.dir.display(),
            )),
            Self::OtherNodes { members } => Refused(format!(
                "this machine already has {}. {}. To give that cluster up instead, run `stegcluster \
                 start-over`",
                members.iter().map(StoredMember::name).join(", "),
                WayBack::StartDefault(members.clone())
            )),
            Self::SingleNode { member, is_dir_given } => Refused(format!(
                "{name} is a single node with its own ledger, so it joins no other nodes. To keep that \
                 ledger and add machines, run `stegcluster serve{flag} --listen 0.0.0.0`, and then \
                 `stegcluster members invite`. To set it aside instead, run `stegcluster \
                 start-over{flag}`, and repeat this command",
                name = member.name(),
                flag = flag(&member, is_dir_given)
            )),
            Self::OtherCluster { member, is_dir_given } => Refused(format!(
                "{name} on this machine belongs to another cluster. To leave it, run `stegcluster \
                 start-over{flag}`, which keeps the old data under another name, and repeat this \
                 command. To stay in it, run `stegcluster serve --id {name}{flag}`",
                name = member.name(),
                flag = flag(&member, is_dir_given)
            )),
            Self::BrokenLink { dir, target } => DataDir(format!(
                "this node's data was in {}, which is gone. Bring it back, or correct the link {}. To go \
                 on without that ledger, see `stegcluster start-over --help`",
                target.display(),
                dir.display()
            )),
            Self::UnknownRestrictions { cause } => DataDir(format!(
                "{cause}, so this node's restrictions are unknown. Start once with \
                 --allow-less-protection, and with every flag that the node had. Without a node \
                 list, also give --join and the address of a member"
            )),
            Self::PeersNotSaved { id, dir } => DataDir(format!(
                "{} has not saved the addresses of its peers. Start it once with the --peers, --config \
                 or --join that it had. To run it alone, add --peers {id}=127.0.0.1",
                dir.display(),
            )),
            Self::Copy { id, dir, original } => DataDir(format!(
                "{} is a copy of {}. To run it as the member, add --join and the address of any member. \
                 To run it alone, add --peers {id}=127.0.0.1",
                dir.display(),
                original.display(),
            )),
            Self::Outdated { id, dir } => {
                let advice = outdated_advice(id.as_str(), &shell_word(&dir.to_string_lossy()));
                Refused(format!("the data of {id} {OUTDATED}. {advice}"))
            }
        }
    }
}
