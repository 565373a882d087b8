//! Words a [`Diagnosis`]: its cause, and after a semicolon the likeliest remedy. docs/repair.md has
//! the rarer ones.

use std::fmt;

use itertools::Itertools as _;
use stegcluster_advice::machine::{leftover_advice, unreached_advice};
use stegcluster_api::cluster::{LinkFailure, NodeCondition, NodeStatus};
use stegcluster_api::ident::{NodeName, counted};
use stegcluster_platform::step::{NodeRef, Step};

use super::{ClientPort, Diagnosis, FailedLink, NoSource};
use crate::client::{missing_files_advice, recovery_advice};
use crate::health::address;

const SEE_DIVERGED: &str = "keep all data directories, and see \"Diverged ledgers\" in repair.md";
const SEE_SECOND_LEDGER: &str = "see \"A second ledger\" in repair.md";
const THAW: &str = "unless a drill has frozen it for a while, run `pkill -CONT stegcluster` on its \
    machine";

impl fmt::Display for Diagnosis<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.parts() {
            (cause, Some(hint)) => write!(f, "{cause}; {hint}"),
            (text, None) => f.write_str(&text),
        }
    }
}

impl Diagnosis<'_> {
    /// Returns the cause and the hint. A text from elsewhere may have its own hint.
    #[expect(clippy::too_many_lines, reason = "a table with one text for each diagnosis")]
    fn parts(&self) -> (String, Option<String>) {
        let (cause, hint): (String, String) = match self {
            Self::NoSource { cause, is_verified } => return (no_source(cause, *is_verified), None),
            Self::MissingFiles(nodes) => return (missing_files_advice(nodes), None),
            Self::NeedsRecovery(lost_data) => return (recovery_advice(lost_data), None),
            Self::Obstacle { node, text } => return (format!("{node}: {text}"), None),
            Self::Unreached(own) => return (unreached_advice(own), None),
            Self::Warning { text, others: 0 } => return ((*text).to_owned(), None),
            Self::Warning { text, others } => {
                let more = counted(*others, "more warning");
                return (format!("{text}\n--json shows {more}"), None);
            }
            Self::OtherCluster(node) => (
                format!("The node at the address of {node} belongs to another cluster, with another ledger"),
                SEE_SECOND_LEDGER.into(),
            ),
            Self::DifferentClusters(clusters) => (
                format!(
                    "The nodes that respond belong to different clusters, each with its own ledger: {}",
                    clusters.iter().map(|nodes| ledger_size(nodes)).join(", while ")
                ),
                format!(
                    "name the nodes of only one with --servers. If they should be one cluster, \
                     {SEE_SECOND_LEDGER}"
                ),
            ),
            Self::LeftoverCluster(node) => (
                format!(
                    "The data directory of {node} belongs to another cluster, whose nodes all ran on \
                     one machine"
                ),
                leftover_advice(NodeRef::named(node)),
            ),
            Self::InjectedFaults(nodes) => (
                listed(&nodes.iter().map(|node| injected_faults(node)).collect_vec()),
                "to end a fault, press Restore in the dashboard, or POST /admin/faults/end on its \
                 node with an admin token"
                    .into(),
            ),
            Self::DivergedLedgers => (
                "The nodes' ledgers have diverged: they should have the same records, but they do not".into(),
                SEE_DIVERGED.into(),
            ),
            Self::TwoLeaders => (
                "Two nodes lead in the same term, which must never happen, so their ledgers may differ".into(),
                SEE_DIVERGED.into(),
            ),
            Self::LostData(node) => (
                format!("{node} seems to have lost its data"),
                format!("to bring it back, {}", Step::Invite(Some((*node).clone()))),
            ),
            Self::Unhealthy { node, condition } => {
                (format!("{node} reports a problem: {condition}"), remedy(*condition).into())
            }
            Self::Awaited(links) => (
                format!(
                    "No response has come yet from {}",
                    listed(&links.iter().map(|link| tried(link.to)).collect_vec())
                ),
                format!("{}. If the nodes run, {}", Step::StartWithList(Vec::new()), Step::CheckIsolation),
            ),
            Self::NotFormed { problem, links } => {
                let (mut cause, hint) = problem.parts();
                for FailedLink { from, to } in links {
                    cause += &format!(". {from} has tried {}", tried(to));
                }
                let hint = hint.unwrap_or_default();
                (cause, format!("{}. If they are right, {hint}", Step::CompareList))
            }
            Self::Foreign(node) => (
                foreign(node),
                format!("to find out why, run `stegcluster status` on the machine of {}", node.id),
            ),
            Self::Frozen(nodes) => (
                format!(
                    "{} frozen or overloaded: connections are accepted, but get no response",
                    subject(nodes, "is", "are")
                ),
                THAW.into(),
            ),
            Self::Blocked { nodes, ports, stopped } => blocked(nodes, ports, stopped),
            Self::BrokenLink(FailedLink { from, to }) => (
                format!("{from} cannot reach {}, although both run", tried(to)),
                format!("let TCP port {} through the firewalls between their machines", to.raft_port),
            ),
            Self::Stopped { nodes, start } => (
                format!(
                    "{} down: nothing listens on {} ports",
                    subject(nodes, "is", "are"),
                    plural(nodes, "its", "their")
                ),
                format!("to start {}, {start}", plural(nodes, "it", "them")),
            ),
            Self::Silent(nodes) => (
                format!(
                    "{} silent: {} may be off, have another address, or be behind a firewall",
                    subject(nodes, "is", "are"),
                    plural(nodes, "its machine", "their machines")
                ),
                "to find out, run `stegcluster status` there".into(),
            ),
            Self::NoLeader => (
                "The nodes reach each other, but have no working leader yet".into(),
                format!("try again in a few seconds. On a very slow network, {}", Step::UseWanTimings),
            ),
            Self::CatchingUp(node) => (format!("{node} is catching up with the leader"), wait()),
            Self::Settling => (
                "The cluster is still adapting to a change of its leader, its members or the \
                 connections between them"
                    .into(),
                wait(),
            ),
            Self::MixedVersions(versions) => (
                format!("The nodes run different versions: {}", versions.join(", ")),
                "see \"Upgrade\" in operate.md".into(),
            ),
            Self::Invited(node) => (
                format!("{node} is invited, and has not joined"),
                format!("to withdraw that, {}", Step::Remove(Some((*node).clone()))),
            ),
            Self::ClientPortClosed(node) => (
                format!(
                    "{} works in the cluster, but this machine gets no status from {}",
                    node.id,
                    address(node, node.http_port)
                ),
                "if clients need that node, check that address, its certificate if it has one, and \
                 the firewall"
                    .into(),
            ),
            Self::StrayServer(error) => (
                format!("One server sent no status, and is not the address of a member ({error})"),
                "start its node, or correct cluster.yaml or --servers".into(),
            ),
            Self::NeedsToken(servers) => (
                "The warnings of the other members are missing here, because your token goes only to \
                 trusted nodes"
                    .into(),
                format!("to see them, add --servers {servers}"),
            ),
        };
        (cause, Some(hint))
    }
}

fn wait() -> String {
    "to wait for that, run `stegcluster status --wait`".to_owned()
}

/// Returns `one` for a single item, and otherwise `many`.
fn plural<T>(items: &[T], one: &'static str, many: &'static str) -> &'static str {
    if items.len() == 1 { one } else { many }
}

/// Returns `a`, `a and b`, or `a, b and c`.
fn listed(items: &[impl fmt::Display]) -> String {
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

/// Returns the name of `node`, with the Raft address at which another node has tried it.
fn tried(node: &NodeStatus) -> String {
    format!("{} at {}", node.id, address(node, node.raft_port))
}

fn injected_faults(node: &NodeStatus) -> String {
    let faults = node.faults.iter().unique_by(ToString::to_string).join(" and ");
    format!("{} has the injected fault {faults}", node.id)
}

fn no_source(cause: &NoSource, is_verified: bool) -> String {
    match cause {
        NoSource::NoNode(own) => own.not_found(),
        NoSource::AccessDenied(error) | NoSource::Unusable(error) => error.clone(),
        NoSource::OwnNodeDown(own) if is_verified => own.after("your own node does not respond"),
        NoSource::OwnNodeDown(own) => own.after(
            "Your own node does not respond, so this command could not verify that the other \
             addresses still belong to your cluster",
        ),
        NoSource::NoResponse { errors, unasked_node } => {
            let all_are = |wanted| errors.iter().all(|error| ClientPort::after(error) == wanted);
            let hint = if !is_verified {
                "this command could not verify that the other addresses still belong to your \
                 cluster. If you are sure of a member's address, give it with --servers"
                    .to_owned()
            } else if all_are(ClientPort::Refuses) {
                format!("if the addresses are right, {}", Step::Start(Vec::new()))
            } else if all_are(ClientPort::Hangs) {
                format!("the process there is frozen or overloaded, so {THAW}")
            } else if let Some(address) = unasked_node {
                // After a move to another network, a config file has the old addresses.
                format!(
                    "to ask the node on this machine, run `stegcluster status --servers {address}`"
                )
            } else {
                "to see whether a node runs, run `stegcluster status` on its own machine".to_owned()
            };
            format!("{}; {hint}", errors.iter().join(", "))
        }
    }
}

fn ledger_size(nodes: &[&NodeStatus]) -> String {
    let names = nodes.iter().map(|node| &node.id).collect_vec();
    let records = nodes.iter().map(|node| node.records).max().unwrap_or_default();
    format!("{} {}", subject(&names, "has", "have"), counted(records, "record"))
}

fn blocked(nodes: &[&NodeName], ports: &[u16], stopped: &[&NodeName]) -> (String, String) {
    let cause = format!(
        "{}, but no other node reaches {}",
        subject(nodes, "runs", "run"),
        plural(nodes, "its Raft port", "their Raft ports")
    );
    let mut hint = format!(
        "let TCP {} {} through the firewall of {}",
        plural(ports, "port", "ports"),
        listed(ports),
        plural(nodes, "its machine", "each of their machines")
    );
    if !stopped.is_empty() {
        let verb = plural(stopped, "is", "are");
        hint += &format!(". Also start {}, which {verb} down", listed(stopped));
    }
    (cause, hint)
}

fn foreign(node: &NodeStatus) -> String {
    let detail = match (&node.last_error, node.link_failure) {
        (Some(error), Some(LinkFailure::Rejected)) => error.split("; ").take(1).collect(),
        _ => format!("another node or program has {}", address(node, node.http_port)),
    };
    format!("Something responds at the address of {}, but not as that member ({detail})", node.id)
}

fn remedy(condition: NodeCondition) -> &'static str {
    match condition {
        NodeCondition::FullDisk => "free some space on its machine",
        NodeCondition::SlowDisk | NodeCondition::StuckDisk => {
            "find out what else uses its disk, and whether that disk is failing"
        }
        NodeCondition::FailedDisk => "repair or replace its disk, as the end of its log says",
        NodeCondition::CorruptDisk => {
            "it rejoins by itself if it can. Otherwise its log says what to do"
        }
        NodeCondition::StuckRuntime => "if this lasts, restart it",
        NodeCondition::NotReplicating => "check the network between it and the leader",
        NodeCondition::Healthy | NodeCondition::NoQuorum | NodeCondition::MissingFiles => {
            "see its log"
        }
    }
}
