//! Words a [`Diagnosis`]: the cause, and then what helps. Begin with [`Diagnosis::sentences`].

use itertools::Itertools as _;
use stegcluster_api::cluster::{LinkFailure, NodeCondition, NodeStatus};
use stegcluster_api::ident::{NodeName, counted};
use stegcluster_api::machine::{LEFTOVER_ADVICE, MTU_ADVICE};

use super::{Diagnosis, Loss};
use crate::health::address;

pub(super) const SENTENCES_MAX: usize = 3;

impl Diagnosis<'_> {
    /// Returns at most three sentences, each with its full stop. A longer text from a node is cut.
    pub fn sentences(&self) -> Vec<String> {
        let text = self.text();
        text.split(". ").take(SENTENCES_MAX).map(|sentence| format!("{sentence}.")).collect()
    }

    /// Returns the whole text, without the last full stop.
    pub(super) fn text(&self) -> String {
        match self {
            Self::Shared(text) => text.clone(),
            Self::DifferentClusters => "The nodes that respond belong to different clusters. Name \
                                        the nodes of only one with --servers"
                .to_owned(),
            Self::LeftoverCluster => format!(
                "A node's data directory belongs to another cluster, whose nodes all ran on one \
                 machine; {LEFTOVER_ADVICE}"
            ),
            Self::InjectedFault { node, faults } => format!(
                "{node} has the injected fault {}. To end it, press Restore in the dashboard, or \
                 POST /admin/faults/end on {node} with an admin token",
                faults.iter().unique_by(ToString::to_string).join(" and ")
            ),
            Self::Obstacle { node, text } => format!("{node}: {text}"),
            Self::DivergedLedgers => {
                "The nodes' ledgers have diverged. Keep all data directories, \
                                      and see \"Diverged ledgers\" in operate.md"
                    .to_owned()
            }
            Self::TwoLeaders => {
                "Two nodes lead in the same term, so their ledgers may differ. Keep \
                                 all data directories, and see \"Diverged ledgers\" in operate.md"
                    .to_owned()
            }
            Self::LostData(node) => format!(
                "{node} seems to have lost its data. To bring it back, run `stegcluster members \
                 invite {node}`"
            ),
            Self::Unhealthy { node, condition } => {
                format!("{node} reports a problem: {condition}. {}", remedy(*condition))
            }
            Self::Foreign(node) => foreign(node),
            Self::Frozen(nodes) => format!(
                "{} frozen or overloaded: connections are accepted, but get no response. Resume {} \
                 with `kill -CONT`, or restart it",
                subject(nodes, "is", "are"),
                plural(nodes, "its process", "each process")
            ),
            Self::Blocked { nodes, ports, stopped } => blocked(nodes, ports, stopped),
            Self::Stopped { nodes, loss } => format!(
                "{} down: nothing listens on {} ports. Start {} with its usual `stegcluster serve` \
                 command{}",
                subject(nodes, "is", "are"),
                plural(nodes, "its", "their"),
                plural(nodes, "it", "each"),
                last_resort(nodes, *loss)
            ),
            Self::Silent { nodes, loss } => format!(
                "{} silent on both ports, so it is unknown whether {}: {} may be off, have another \
                 address, or be behind a firewall. To find out, run `stegcluster status` there{}",
                subject(nodes, "is", "are"),
                plural(nodes, "it runs", "they run"),
                plural(nodes, "its machine", "their machines"),
                last_resort(nodes, *loss)
            ),
            Self::BrokenLink { from, to } => format!(
                "{from} cannot reach {} at {}, although both run. First let TCP port {} through \
                 the firewalls between their machines; {MTU_ADVICE}",
                to.id,
                address(to, to.raft_port),
                to.raft_port
            ),
            Self::NoLeader => {
                "The nodes reach each other, but have no working leader yet. Try again \
                               in a few seconds. If this lasts, their logs say why; on a very slow \
                               network, restart all with `stegcluster serve --timings wan`"
                    .to_owned()
            }
            Self::CatchingUp(node) => {
                format!("{node} is catching up with the leader. Wait until its lag is 0")
            }
            Self::Settling => {
                "The cluster is still adapting to a change of its leader, members or \
                               links. Try again in a few seconds"
                    .to_owned()
            }
            Self::Warning { text, others: 0 } => (*text).to_owned(),
            Self::Warning { text, others } => format!(
                "{text}. `stegcluster status --json` shows {}",
                counted(*others, "more warning")
            ),
            Self::MixedVersions(versions) => format!(
                "The nodes run different versions: {}. See \"Upgrade\" in operate.md",
                versions.join(", ")
            ),
            Self::Invited(node) => format!(
                "{node} is invited, and has not joined. To withdraw that, run `stegcluster members \
                 remove {node}`"
            ),
            Self::ClientPortClosed(node) => format!(
                "{} works in the cluster, but this machine gets no status from {}. If clients need \
                 that node, check that address, its certificate if it has one, and the firewall",
                node.id,
                address(node, node.http_port)
            ),
            Self::StrayServer(error) => format!(
                "One server sent no status, and is not the address of a member ({error}). If its \
                 node was removed or has moved, correct cluster.yaml or --servers"
            ),
            Self::NeedsToken(servers) => format!(
                "The other members need your token, so their warnings are missing. To see them, add \
                 --servers {servers}"
            ),
        }
    }
}

/// Returns `one` for a single item, and otherwise `many`.
fn plural<T>(items: &[T], one: &'static str, many: &'static str) -> &'static str {
    if items.len() == 1 { one } else { many }
}

/// Returns `a`, `a and b`, or `a, b and c`.
fn listed(items: &[impl std::fmt::Display]) -> String {
    match items {
        [others @ .., last] if !others.is_empty() => {
            format!("{} and {last}", others.iter().join(", "))
        }
        _ => items.iter().join(""),
    }
}

/// Returns the names of `nodes`, followed by the form of a verb that fits them.
fn subject(nodes: &[&NodeName], one: &'static str, many: &'static str) -> String {
    format!("{} {}", listed(nodes), plural(nodes, one, many))
}

fn blocked(nodes: &[&NodeName], ports: &[u16], stopped: &[&NodeName]) -> String {
    let mut text = format!(
        "{}, but no other node reaches {}. First let TCP {} {} through the firewall of {}; \
         {MTU_ADVICE}",
        subject(nodes, "runs", "run"),
        plural(nodes, "its Raft port", "their Raft ports"),
        plural(ports, "port", "ports"),
        listed(ports),
        plural(nodes, "its machine", "each of their machines")
    );
    if !stopped.is_empty() {
        text += &format!(
            ". Also start {}, which {} down",
            listed(stopped),
            plural(stopped, "is", "are")
        );
    }
    text
}

fn foreign(node: &NodeStatus) -> String {
    let name = &node.id;
    let detail = match (&node.last_error, node.link_failure) {
        // The peer's reason may have several sentences.
        (Some(error), Some(LinkFailure::Rejected)) => error.replace(". ", "; "),
        _ => format!("another node or program has {}", address(node, node.http_port)),
    };
    format!(
        "Something responds at the address of {name}, but not as that member ({detail}). Run \
         `stegcluster status` on the machine of {name}, and check its address, its name and its secret"
    )
}

/// Returns a further sentence, with the full stop before it, for the case that `nodes` never come
/// back.
fn last_resort(nodes: &[&NodeName], loss: Loss) -> String {
    match loss {
        Loss::NoAdvice => String::new(),
        Loss::ShortenList => format!(
            ". Only if {} will not come, and never had a ledger, shorten the node list on all machines",
            listed(nodes)
        ),
        Loss::LocalTrial => {
            ". With only one machine, use `stegcluster serve --local 3` instead".to_owned()
        }
        Loss::Recover => format!(
            ". If {} lost, only `stegcluster recover` helps",
            plural(nodes, "its disk is", "their disks are")
        ),
    }
}

fn remedy(condition: NodeCondition) -> &'static str {
    match condition {
        NodeCondition::FullDisk => "Free some space on its machine",
        NodeCondition::SlowDisk | NodeCondition::StuckDisk => {
            "Find out what else uses its disk, and whether that disk is failing"
        }
        NodeCondition::FailedDisk => "Repair or replace its disk; the end of its log says how",
        NodeCondition::CorruptDisk => {
            "It rejoins by itself if it can; otherwise its log says what to do"
        }
        NodeCondition::StuckRuntime => "If this lasts, restart it",
        NodeCondition::NotReplicating => "Check the network between it and the leader",
        NodeCondition::Healthy | NodeCondition::NoQuorum | NodeCondition::MissingFiles => {
            "See its log"
        }
    }
}
