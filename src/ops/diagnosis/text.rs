//! Words a [`Diagnosis`]: the cause, and then what helps.

use itertools::Itertools as _;
use stegcluster_api::advice::{NodeRef, Step};
use stegcluster_api::cluster::{LinkFailure, NodeCondition, NodeStatus};
use stegcluster_api::ident::{NodeName, counted};
use stegcluster_api::machine::{MTU_ADVICE, leftover_advice, unreached_advice};

use super::{ClientPort, Diagnosis, FailedLink, Loss, NoSource};
use crate::client::{missing_files_advice, recovery_advice};
use crate::health::address;
use crate::own_node::not_found;

const SEE_DIVERGED: &str = "Keep all data directories, and see \"Diverged ledgers\" in \
    repair.md, which is in the directory docs of stegcluster's source repository";

/// The parts of a text about nodes that do not reach each other, each without its full stop.
struct LinkText {
    fact: String,
    /// A command to the reader, which begins with a small letter.
    remedy: String,
    /// What else may be necessary.
    postscript: Option<String>,
}

impl Diagnosis<'_> {
    /// Returns the cause, and then what helps. Each paragraph ends with a full stop. A text from a
    /// node is one paragraph, as it is.
    pub fn paragraphs(&self) -> Vec<String> {
        self.parts().into_iter().map(|part| part + ".").collect()
    }

    #[allow(clippy::too_many_lines, reason = "a table with one text for each diagnosis")]
    fn parts(&self) -> Vec<String> {
        match self {
            Self::NoSource { cause, is_verified } => no_source(cause, *is_verified),
            Self::MissingFiles(nodes) => vec![missing_files_advice(nodes)],
            Self::OtherCluster(node) => other_cluster(node),
            Self::DifferentClusters(clusters) => vec![
                format!(
                    "The nodes that respond belong to different clusters, each with its own ledger: {}",
                    clusters.iter().map(|nodes| ledger_size(nodes)).join("; ")
                ),
                "To see one of these clusters, give only the addresses of its nodes with --servers"
                    .into(),
                format!(
                    "If they should be one cluster, decide which ledger you want to keep. For \
                     each node that has a different ledger, make a backup with --servers and its \
                     address, and {}",
                    Step::SetAside(NodeRef::default())
                ),
                format!(
                    "Do this for all of those nodes before you start any of them again. A node \
                     that you start with --cluster-secret-file (or `secret_file:`) then joins by \
                     itself. For any other node, {}",
                    Step::InviteBack(NodeRef::default())
                ),
            ],
            Self::LeftoverCluster(node) => vec![format!(
                "The data directory of {node} belongs to another cluster, whose nodes all ran on one \
                 machine; {}",
                leftover_advice(NodeRef::named(node))
            )],
            Self::InjectedFaults(nodes) => injected_faults(nodes),
            Self::NeedsRecovery(lost_data) => vec![recovery_advice(lost_data)],
            Self::Obstacle { node, text } => vec![format!("{node}: {text}")],
            Self::DivergedLedgers => {
                vec![
                    "The nodes' ledgers have diverged: they should have the same records, but \
                    they do not"
                        .into(),
                    SEE_DIVERGED.into(),
                ]
            }
            Self::TwoLeaders => vec![
                "Two nodes lead in the same term, which means that both have won the same \
                 election. That must never happen, and their ledgers may differ now"
                    .into(),
                SEE_DIVERGED.into(),
            ],
            Self::LostData(node) => vec![
                format!("{node} seems to have lost its data"),
                format!("To bring it back, {}", invite(node)),
            ],
            Self::Unhealthy { node, condition } => {
                vec![format!("{node} reports a problem: {condition}"), remedy(*condition).into()]
            }
            Self::NotFormed { problem, links, guess } => not_formed(problem, links, *guess),
            Self::Foreign(node) => {
                let LinkText { fact, remedy, .. } = foreign(node);
                let lost = format!("If {} has lost its data, {}", node.id, invite(&node.id));
                vec![fact, format!("To find out why, {remedy}"), lost]
            }
            Self::Frozen(nodes) => vec![
                format!(
                    "{} frozen or overloaded: connections are accepted, but get no response",
                    subject(nodes, "is", "are")
                ),
                format!(
                    "A freeze from `kill-leader`, the drill or the dashboard ends by itself. \
                     Otherwise, resume {} with `kill -CONT`, or restart it",
                    plural(nodes, "its process", "each process")
                ),
            ],
            Self::Blocked { nodes, ports, stopped } => {
                behind_firewall(blocked(nodes, ports, stopped))
            }
            Self::BrokenLink(link) => behind_firewall(broken_link(*link)),
            Self::Stopped { nodes, start, loss } => {
                let purpose = format!("To start {}", plural(nodes, "it", "them"));
                stopped(nodes, start, *loss).with_purpose(&purpose)
            }
            Self::Silent { nodes, loss } => silent(nodes, *loss).with_purpose("To find out"),
            Self::Unreached(own) => vec![unreached_advice(own)],
            Self::NoLeader => vec![
                "The nodes reach each other, but have no working leader yet".into(),
                "Try again in a few seconds".into(),
                format!(
                    "If this lasts, their logs say why; on a very slow network, {}",
                    Step::UseWanTimings
                ),
            ],
            Self::CatchingUp(node) => vec![
                format!("{node} is catching up with the leader"),
                "Wait until `stegcluster status` shows 0 in its column LAG".into(),
            ],
            Self::Settling => vec![
                "The cluster is still adapting to a change of its leader, its members or the \
                 connections between them"
                    .into(),
                "Try again in a few seconds".into(),
            ],
            Self::Warning { text, others: 0 } => vec![(*text).to_owned()],
            Self::Warning { text, others } => vec![
                (*text).to_owned(),
                format!("`stegcluster status --json` shows {}", counted(*others, "more warning")),
            ],
            Self::MixedVersions(versions) => vec![
                format!("The nodes run different versions: {}", versions.join(", ")),
                "See \"Upgrade\" in operate.md".into(),
            ],
            Self::Invited(node) => vec![
                format!("{node} is invited, and has not joined"),
                format!("To withdraw that, {}", Step::Remove(Some((*node).clone()))),
            ],
            Self::ClientPortClosed(node) => vec![
                format!(
                    "{} works in the cluster, but this machine gets no status from {}",
                    node.id,
                    address(node, node.http_port)
                ),
                "If clients need that node, check that address, its certificate if it has one, and \
                 the firewall"
                    .into(),
            ],
            Self::StrayServer(error) => vec![
                format!("One server sent no status, and is not the address of a member ({error})"),
                "If that address belongs to a node that has not joined yet, start that node. If \
                 the node was removed or has moved, correct cluster.yaml or --servers"
                    .into(),
            ],
            Self::NeedsToken(servers) => vec![
                "The warnings of the other members are missing here. Those members need your \
                 token, and this command sends it only to nodes that it can trust"
                    .into(),
                format!("To see them, add --servers {servers}"),
            ],
        }
    }
}

impl LinkText {
    /// Returns the parts, of which the remedy begins with `purpose`.
    fn with_purpose(self, purpose: &str) -> Vec<String> {
        let remedy = format!("{purpose}, {}", self.remedy);
        [self.fact, remedy].into_iter().chain(self.postscript).collect()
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

fn invite(node: &NodeName) -> Step {
    Step::Invite(Some(node.clone()))
}

fn injected_faults(nodes: &[&NodeStatus]) -> Vec<String> {
    let describe = |node: &&NodeStatus| {
        let faults = node.faults.iter().unique_by(ToString::to_string).join(" and ");
        format!("{} has the injected fault {faults}", node.id)
    };
    let remedy = "To end a fault, press Restore in the dashboard, or POST /admin/faults/end on its \
                  node with an admin token";
    nodes.iter().map(describe).chain([remedy.to_owned()]).collect()
}

fn no_source(cause: &NoSource, is_verified: bool) -> Vec<String> {
    match cause {
        NoSource::NoNode(own) => not_found(own).into(),
        NoSource::AccessDenied(error) | NoSource::Unusable(error) => vec![error.clone()],
        NoSource::OwnNodeDown(own) if is_verified => {
            vec!["your own node does not respond".into(), own.to_string()]
        }
        NoSource::OwnNodeDown(own) => vec![
            "Your own node does not respond, so this command could not verify that the other \
             addresses still belong to your cluster"
                .into(),
            own.to_string(),
        ],
        NoSource::NoResponse { errors, unasked_node } => {
            let all_are = |wanted| errors.iter().all(|error| ClientPort::after(error) == wanted);
            let advice = if !is_verified {
                "This command could not verify that the other addresses still belong to your \
                 cluster. If you are sure of a member's address, give it with --servers"
                    .to_owned()
            } else if all_are(ClientPort::Refuses) {
                format!(
                    "Nothing listens there. If the addresses are right, start the nodes: {}",
                    Step::Start(Vec::new())
                )
            } else if all_are(ClientPort::Hangs) {
                "The process there is frozen or overloaded. A freeze from `kill-leader`, the \
                 drill or the dashboard ends by itself. Otherwise, resume it with `kill -CONT`, \
                 or restart it"
                    .to_owned()
            } else if let Some(address) = unasked_node {
                // After a move to another network, a config file has the old addresses.
                format!(
                    "A node runs on this machine, and `stegcluster status --servers {address}` shows \
                     what it sees"
                )
            } else {
                "Run `stegcluster status` on a node's own machine, which shows whether the node runs"
                    .to_owned()
            };
            vec![errors.iter().join("; "), advice]
        }
    }
}

fn ledger_size(nodes: &[&NodeStatus]) -> String {
    let names = nodes.iter().map(|node| &node.id).collect_vec();
    let records = nodes.iter().map(|node| node.records).max().unwrap_or_default();
    format!("{} {}", subject(&names, "has", "have"), counted(records, "record"))
}

fn other_cluster(node: &NodeName) -> Vec<String> {
    vec![
        format!(
            "The node at the address of {node} belongs to another cluster, with another ledger"
        ),
        format!(
            "Run `stegcluster status` on the machine of {node}. If it lists the same members as \
             here, {node} only has another address now. In that case keep its data, and skip the \
             rest of this advice"
        ),
        format!(
            "If it shows {node} alone, {node} has lost its data and has begun a new ledger. Make \
             a backup there if that ledger has records that you need. Next, {}",
            Step::SetAside(NodeRef::named(node))
        ),
        format!("Then {}", invite(node)),
    ]
}

/// Sends the reader to the node list first, and only then to the remedy for `problem`.
fn not_formed(
    problem: &Diagnosis<'_>,
    links: &[FailedLink<'_>],
    guess: Option<&str>,
) -> Vec<String> {
    let mut text = match problem {
        Diagnosis::Foreign(node) => foreign(node),
        Diagnosis::Blocked { nodes, ports, stopped } => blocked(nodes, ports, stopped),
        Diagnosis::Stopped { nodes, start, loss } => stopped(nodes, start, *loss),
        Diagnosis::Silent { nodes, loss } => silent(nodes, *loss),
        Diagnosis::BrokenLink(link) => broken_link(*link),
        _ => return problem.parts(),
    };
    // The sentence about a broken link has its address already.
    if !links.is_empty() && !matches!(problem, Diagnosis::BrokenLink(_)) {
        let attempt = |FailedLink { from, to }: &FailedLink<'_>| {
            format!("{from} has tried {} at {}", to.id, address(to, to.raft_port))
        };
        text.fact += &format!(". {}", listed(&links.iter().map(attempt).collect_vec()));
    }
    let remedy = match guess {
        Some(guess) => format!("If the addresses are right: {guess}"),
        None => format!("If the addresses are right, {}", text.remedy),
    };
    let compare = format!("First {}", Step::CompareList);
    [text.fact, compare, remedy].into_iter().chain(text.postscript).collect()
}

/// Words a problem of a cluster that has worked at these addresses.
fn behind_firewall(text: LinkText) -> Vec<String> {
    let remedy = format!("First {}; {MTU_ADVICE}", text.remedy);
    [text.fact, remedy].into_iter().chain(text.postscript).collect()
}

fn blocked(nodes: &[&NodeName], ports: &[u16], stopped: &[&NodeName]) -> LinkText {
    let also_stopped =
        || format!("Also start {}, which {} down", listed(stopped), plural(stopped, "is", "are"));
    LinkText {
        fact: format!(
            "{}, but no other node reaches {}",
            subject(nodes, "runs", "run"),
            plural(nodes, "its Raft port", "their Raft ports")
        ),
        remedy: format!(
            "let TCP {} {} through the firewall of {}",
            plural(ports, "port", "ports"),
            listed(ports),
            plural(nodes, "its machine", "each of their machines")
        ),
        postscript: (!stopped.is_empty()).then(also_stopped),
    }
}

fn broken_link(FailedLink { from, to }: FailedLink<'_>) -> LinkText {
    let tried = address(to, to.raft_port);
    LinkText {
        fact: format!("{from} cannot reach {} at {tried}, although both run", to.id),
        remedy: format!(
            "let TCP port {} through the firewalls between their machines",
            to.raft_port
        ),
        postscript: None,
    }
}

fn stopped(nodes: &[&NodeName], start: &Step, loss: Loss) -> LinkText {
    LinkText {
        fact: format!(
            "{} down: nothing listens on {} ports",
            subject(nodes, "is", "are"),
            plural(nodes, "its", "their")
        ),
        remedy: start.to_string(),
        postscript: last_resort(nodes, loss),
    }
}

fn silent(nodes: &[&NodeName], loss: Loss) -> LinkText {
    LinkText {
        fact: format!(
            "{} silent on both ports (for clients and for Raft), so it is unknown whether {}: {} \
             may be off, have another address, or be behind a firewall",
            subject(nodes, "is", "are"),
            plural(nodes, "it runs", "they run"),
            plural(nodes, "its machine", "their machines")
        ),
        remedy: "run `stegcluster status` there".to_owned(),
        postscript: last_resort(nodes, loss),
    }
}

fn foreign(node: &NodeStatus) -> LinkText {
    let name = &node.id;
    let detail = match (&node.last_error, node.link_failure) {
        (Some(error), Some(LinkFailure::Rejected)) => error.clone(),
        _ => format!("another node or program has {}", address(node, node.http_port)),
    };
    LinkText {
        fact: format!(
            "Something responds at the address of {name}, but not as that member ({detail})"
        ),
        remedy: format!(
            "run `stegcluster status` on the machine of {name}, and check that its node has this \
             name and this address. If the nodes run with --cluster-secret-file, also check that \
             this file is the same on all machines"
        ),
        postscript: None,
    }
}

/// Returns a sentence for the case that `nodes` never come back.
fn last_resort(nodes: &[&NodeName], loss: Loss) -> Option<String> {
    Some(match loss {
        Loss::NoAdvice => return None,
        Loss::ShortenList => format!(
            "To form the cluster without {0}, shorten the node list on all machines. But if this \
             cluster has worked before, keep the list and start {0}, because the ledger may be \
             there",
            listed(nodes)
        ),
        Loss::LocalTrial => format!("With only one machine, {} instead", Step::LocalTrial),
        Loss::Recover => format!(
            "Only if {} lost, {}",
            plural(nodes, "its disk is", "their disks are"),
            Step::RecoverAnywhere
        ),
    })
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
