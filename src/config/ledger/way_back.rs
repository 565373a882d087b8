//! How the user gets back to a ledger whose nodes do not run.

use std::path::PathBuf;

use stegcluster_platform::step::{NodeRef, Runner, Step};

use super::known::{DirContent, KnownLedger, LedgerNode};
use crate::package::Package;

/// How the user gets back to a ledger of this machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WayBack {
    /// Start these members. Those of the current ledger need no `dir`.
    Start(Vec<NodeRef>),
    /// Start the cluster of this many nodes that `serve --local` keeps in this directory.
    StartLocal(usize, PathBuf),
    /// Start the services of these nodes of the package.
    StartService(Vec<NodeRef>),
    /// The data of this node is gone. Its peers may still have the ledger.
    Gone {
        /// Its `dir` is where the data was.
        node: NodeRef,
        /// True if the node had peers on other machines.
        has_peers: bool,
    },
    /// It is unknown which ledger this directory has.
    UnknownId(PathBuf),
    /// This directory now has another ledger.
    Replaced(PathBuf),
    /// This directory has never had a ledger.
    NoLedger(PathBuf),
    /// The command runs under `sudo`. The package, if it is installed, has these nodes.
    LeaveOutSudo(Option<Vec<NodeRef>>),
}

impl WayBack {
    /// Returns the way back to `ledger`. Commands need no `--data-dir` for one that `is_current`.
    pub fn to(ledger: &KnownLedger, is_current: bool, package: Option<&Package>) -> Self {
        if let Some(package) = package.filter(|package| package.has(ledger)) {
            return Self::StartService(package.nodes_or_unknown());
        }
        let is_intact = |node: &&LedgerNode| {
            ledger.cluster.is_some() && node.content.cluster() == ledger.cluster
        };
        let intact: Vec<&LedgerNode> = ledger.nodes.iter().filter(is_intact).collect();
        if intact.len() == ledger.nodes.len()
            && let Some(dir) = ledger.local_cluster_dir()
        {
            return Self::StartLocal(intact.len(), dir.to_owned());
        }
        if !intact.is_empty() {
            let node_ref = |node: &LedgerNode| match is_current {
                true => NodeRef { dir: None, ..node.node_ref() },
                false => node.node_ref(),
            };
            return Self::Start(intact.into_iter().map(node_ref).collect());
        }
        let node = ledger.nodes.first().cloned().unwrap_or_default();
        match node.content {
            DirContent::Member(_) => Self::Replaced(node.dir),
            DirContent::Damaged | DirContent::Unreadable => Self::UnknownId(node.dir),
            DirContent::Empty if ledger.cluster.is_none() => Self::NoLedger(node.dir),
            DirContent::Empty => {
                let node = NodeRef { name: node.name, dir: Some(ledger.dir().to_owned()) };
                Self::Gone { node, has_peers: ledger.has_network_peers() }
            }
        }
    }

    /// Returns true if starting a node is not enough.
    pub fn is_damage(&self) -> bool {
        matches!(self, Self::Gone { .. } | Self::UnknownId(_) | Self::Replaced(_))
    }

    /// Returns `cause` with the advice as its hint, or with the damage and its hint.
    pub fn after(&self, cause: &str, runner: Runner) -> String {
        let has_cause = self.is_damage() || matches!(self, Self::NoLedger(_));
        format!("{cause}{} {}", if has_cause { ':' } else { ';' }, self.describe(runner))
    }

    /// Returns the advice. If starting a node is not enough, it begins with the reason.
    pub fn describe(&self, runner: Runner) -> String {
        let word = |step: Step| step.describe(runner);
        match self {
            Self::Start(nodes) => match &nodes[..] {
                [only] => {
                    format!("to start {}, {}", only.name(), word(Step::StartHere(only.clone())))
                }
                _ => {
                    format!("to start your nodes, {}", word(Step::StartOnOneMachine(nodes.clone())))
                }
            },
            Self::StartLocal(nodes, dir) => {
                format!("to start your nodes, {}", word(Step::StartLocal(*nodes, dir.clone())))
            }
            Self::StartService(nodes) => format!(
                "to start the service of the installed package, {}",
                Step::StartOnOneMachine(nodes.clone()).describe(Runner::Systemd)
            ),
            Self::Gone { node, has_peers } => {
                let otherwise = match has_peers {
                    true => word(Step::InviteBack(node.clone())),
                    false => "see \"No ledger is found\" in repair.md".to_owned(),
                };
                format!(
                    "the data of {} is gone from {}; if its disk is not mounted, mount it. \
                     Otherwise {otherwise}",
                    node.name(),
                    node.dir.clone().unwrap_or_default().display(),
                )
            }
            Self::UnknownId(dir) => format!(
                "the id of the ledger in {} cannot be read; to see why, {}",
                dir.display(),
                word(Step::StartHere(NodeRef::in_dir(dir)))
            ),
            Self::Replaced(dir) => format!(
                "{} now has another ledger; to make that your current one, {}",
                dir.display(),
                word(Step::Use(dir.clone()))
            ),
            Self::NoLedger(dir) => format!(
                "{} has no ledger; check that path in --data-dir, STEGCLUSTER_DATA_DIR or your \
                 configuration file",
                dir.display()
            ),
            Self::LeaveOutSudo(None) => {
                "leave out sudo: with it, the command does not find the nodes in your own home \
                 directory"
                    .to_owned()
            }
            Self::LeaveOutSudo(Some(nodes)) => {
                Self::with_sudo_hint(&Self::StartService(nodes.clone()).describe(runner))
            }
        }
    }

    /// Adds to `advice` about the package's node that sudo hides the user's own nodes.
    pub fn with_sudo_hint(advice: &str) -> String {
        format!("{advice}. For a node in your own home directory, leave out sudo")
    }
}
