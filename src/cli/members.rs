//! `stegcluster members`: lists the members of the cluster, and changes them in a safe order.
//! Prints each step as it happens.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::{bail, ensure};
use itertools::Itertools as _;

use super::servers::{ServersArgs, require_quorum};
use super::{exit, health, output, status_table};
use crate::api::cluster::{
    ClusterStatus, FormRequest, MembersAction, MembersRequest, Mode, NodeStatus, Role,
    TransferRequest,
};
use crate::clock::{self, Instant};
use crate::ident::NodeName;
use crate::tools::client::{Client, ClientError, Server, Stop};

/// List, add, remove, promote or replace members of the cluster
///
/// A node joins by itself when it is started with the cluster in its --peers. So does a node that
/// comes back with an empty disk. These commands show the progress, and make the changes that need
/// an operator. Run them on the machine of one of the servers.
#[derive(Debug, clap::Args)]
#[command(
    mut_args(|arg| arg.global(true)),
    after_help = "Examples:
  stegcluster members list
  stegcluster members add n4=10.0.0.4:8081
  stegcluster members remove n2
  stegcluster members replace n2 n4=10.0.0.4:8081
  stegcluster members form --without n3"
)]
pub struct MembersArgs {
    #[command(flatten)]
    servers: ServersArgs,
    /// Seconds to wait until a change is done
    #[arg(long, value_name = "S", default_value_t = 120)]
    timeout_s: u64,
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// List the members and the nodes that are only configured
    #[command(after_help = "Examples:
  stegcluster members list
  stegcluster members list --json")]
    List {
        /// Print JSON instead of a table
        #[arg(long)]
        json: bool,
    },
    /// Show how to start a new node, and wait until it has joined
    ///
    /// The node joins by itself when you start it on its machine. This command prints the command
    /// for that, and then each step until the node is a voter.
    #[command(after_help = "Examples:
  stegcluster members add n4=10.0.0.4:8081")]
    Add {
        /// The new node and its client address
        #[arg(value_name = "NAME=HOST:PORT")]
        node: NewNode,
    },
    /// Remove a node from the cluster for good; a leader hands over first
    #[command(after_help = "Examples:
  stegcluster members remove n2")]
    Remove {
        /// The node's name
        #[arg(value_name = "NODE")]
        node: NodeName,
    },
    /// Make a learner a voter, if it did not become one by itself
    #[command(after_help = "Examples:
  stegcluster members promote n4")]
    Promote {
        /// The node's name
        #[arg(value_name = "NODE")]
        node: NodeName,
    },
    /// Add a new node, then remove an old one, so that there are never fewer running voters than
    /// before
    #[command(after_help = "Examples:
  stegcluster members replace n2 n4=10.0.0.4:8081")]
    Replace {
        /// The node to remove
        #[arg(value_name = "OLD")]
        old: NodeName,
        /// The new node and its client address
        #[arg(value_name = "NAME=HOST:PORT")]
        new: NewNode,
    },
    /// Form a new cluster although a configured node is missing
    ///
    /// New nodes wait until all configured nodes are up, because a missing node may still have the
    /// records of an older cluster. Use this command only if the missing node will never start and
    /// never belonged to a cluster. Otherwise its records will be missing in the new cluster. The
    /// command is refused if any node that answers belongs to a cluster, or if no majority answers.
    #[command(after_help = "Examples:
  stegcluster members form --without n3")]
    Form {
        /// The nodes that will never start
        #[arg(long, value_name = "NODE,...", value_delimiter = ',', required = true)]
        without: Vec<NodeName>,
    },
}

/// `NAME=HOST:PORT`.
#[derive(Debug, Clone)]
struct NewNode {
    name: NodeName,
    server: Server,
}

impl std::str::FromStr for NewNode {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (name, address) =
            text.split_once('=').ok_or("write NAME=HOST:PORT, such as n4=10.0.0.4:8081")?;
        let name = name.parse().map_err(|error| format!("{error}"))?;
        let server = address.parse().map_err(|error| format!("{error}"))?;
        Ok(Self { name, server })
    }
}

/// Pause between two status requests while a change is in progress.
const LOOK_EVERY: Duration = Duration::from_millis(100);
const STATUS_WITHIN: Duration = Duration::from_secs(1);
/// Timeout of a request. A server waits a little less for a change of members.
const CALL_MAX: Duration = Duration::from_secs(70);

/// Lists or changes the members.
///
/// # Errors
/// No server could be reached, or the change was refused or not done in time.
pub fn run(args: MembersArgs) -> anyhow::Result<ExitCode> {
    let (client, stop) = args.servers.admin_client(CALL_MAX)?;
    if !matches!(args.action, Action::List { .. } | Action::Form { .. }) {
        require_quorum(client.servers(), &stop)?;
    }
    let client = client.with_attempt_max(CALL_MAX);
    let within = Duration::from_secs(args.timeout_s);
    let change = Change { client, stop, within, begun: clock::now() };
    match &args.action {
        Action::List { json } => {
            let status = change.status()?;
            output::answer(*json, &status.nodes, |_| table(&status))?;
        }
        Action::Add { node } => change.add(node, Part::Voter)?,
        Action::Remove { node } => change.remove(node)?,
        Action::Promote { node } => change.order(MembersAction::Promote, node)?,
        Action::Replace { old, new } => change.replace(old, new)?,
        Action::Form { without } => change.form(without)?,
    }
    Ok(ExitCode::from(exit::OK))
}

fn table(status: &ClusterStatus) -> String {
    let row = |node: &NodeStatus| {
        let part = match (node.voter, node.mode) {
            _ if status.leader_id.as_ref() == Some(&node.id) => "leader",
            (true, _) => "voter",
            (false, mode) if mode == Mode::Joining || node.raft_id.is_some() => "learner",
            (false, _) => "configured only",
        };
        vec![
            node.id.to_string(),
            node.raft_id.map_or("-".to_owned(), |id| id.to_string()),
            part.to_owned(),
            health::address(node, node.http_port),
            node.raft_port.to_string(),
            status_table::state(node),
        ]
    };
    let rows: Vec<Vec<String>> = status.nodes.iter().map(row).collect();
    output::table(&["NODE", "RAFT ID", "PART", "ADDRESS", "RAFT PORT", "STATE"], &rows)
}

/// The role that a new node must have before `add` ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Part {
    Learner,
    Voter,
}

/// A change in progress: how to reach the servers, and when it began and must end.
struct Change {
    client: Client,
    stop: Stop,
    within: Duration,
    begun: Instant,
}

impl Change {
    /// Prints a step, with the time since the change began.
    fn say(&self, text: &str) {
        output::print(&output::step(clock::millis(self.begun.elapsed()), text));
    }

    fn status(&self) -> Result<ClusterStatus, ClientError> {
        let responses = self.client.statuses(STATUS_WITHIN);
        match health::judge_seen(&responses.iter().flatten().collect_vec()) {
            Some((_, best)) => Ok(best.clone()),
            None => {
                Err(responses.into_iter().find_map(Result::err).unwrap_or(ClientError::Stopped))
            }
        }
    }

    /// Requests the status repeatedly until `look` returns true or fails, or the time is up. `what`
    /// describes the goal in error messages.
    fn wait(
        &self,
        what: &str,
        mut look: impl FnMut(&ClusterStatus) -> anyhow::Result<bool>,
    ) -> anyhow::Result<()> {
        let until = clock::now() + self.within;
        loop {
            // Keep waiting if no server answers for a moment.
            if let Ok(status) = self.status()
                && look(&status)?
            {
                return Ok(());
            }
            ensure!(clock::now() < until, "{what}: timed out; see members list");
            ensure!(!self.stop.wait(LOOK_EVERY), "{what}: interrupted; see members list");
        }
    }

    fn replace(&self, old: &NodeName, new: &NewNode) -> anyhow::Result<()> {
        // While the old node is down, the new one may have to stay a learner until the old one is
        // removed.
        if named(&self.status()?, old).is_some_and(|node| !node.healthy) {
            self.add(new, Part::Learner)?;
            self.remove(old)?;
            return self.add(new, Part::Voter);
        }
        self.add(new, Part::Voter)?;
        self.remove(old)
    }

    fn add(&self, new: &NewNode, part: Part) -> anyhow::Result<()> {
        let name = &new.name;
        let server = &self.client.servers().securely(new.server.clone());
        if named(&self.status()?, name).is_some_and(|node| node.voter && node.healthy) {
            self.say(&format!("{name} is a voter already"));
            return Ok(());
        }
        let mut said = String::new();
        let mut say = |text: String| {
            if text != said {
                self.say(&text);
                said = text;
            }
        };
        self.wait(&format!("waiting for {name} to become a voter"), |status| {
            let own = match self.client.status(server, STATUS_WITHIN) {
                Ok(own) => own,
                Err(ClientError::NotSent { .. }) => {
                    let start = start(new, status);
                    say(format!(
                        "waiting for {name}; copy cluster.secret from a member's data folder to \
                         that of {name}, and start {name} on its machine: {start}"
                    ));
                    return Ok(false);
                }
                Err(error) => {
                    say(format!("waiting for {name}: {error}"));
                    return Ok(false);
                }
            };
            if own.node.as_ref() != Some(name) {
                let other = own.node.as_ref().map_or("a node", NodeName::as_str);
                bail!("{other} answers at {}, not {name}", server.address());
            }
            ensure!(
                own.cluster_uuid.is_none() || own.cluster_uuid == status.cluster_uuid,
                "{name} belongs to another cluster; start it with an empty data folder and with \
                 this cluster in its --peers"
            );
            match named(status, name) {
                Some(node) if node.voter && node.healthy => {
                    say(format!("{name} is a voter; the cluster can lose {}", status.can_lose));
                    return Ok(true);
                }
                Some(node) if node.voter => say(format!("{name} is a voter")),
                Some(node) if node.role == Role::Learner || node.raft_id.is_some() => {
                    let mut text = format!("{name} is a learner, {} entries behind", node.lag);
                    let down = status.nodes.iter().find(|node| node.voter && !node.healthy);
                    if let Some(down) = down.filter(|_| status.can_lose == 0) {
                        text.push_str(&format!("; bring {} back, or remove it", down.id));
                    }
                    say(text);
                    return Ok(part == Part::Learner);
                }
                Some(_) | None => say(format!("{name} is up, and looks for the cluster")),
            }
            Ok(false)
        })
    }

    fn remove(&self, name: &NodeName) -> anyhow::Result<()> {
        let status = self.status()?;
        let Some(node) = named(&status, name).filter(|node| node.raft_id.is_some()) else {
            bail!("{name} is not a member; see members list");
        };
        ensure!(
            !node.healthy || node.journal == 0,
            "{name} holds {} records that it acknowledged alone; wait until they are in the ledger",
            node.journal
        );
        if status.leader_id.as_ref() == Some(name) {
            self.say(&format!("{name} leads: handing over first"));
            let request = TransferRequest { to: None };
            self.say(&self.client.transfer(&request)?.done);
        }
        if !node.healthy {
            self.say(&format!(
                "{name} does not answer, and may hold records that only it has: keep its data \
                 folder, and start it once more; it then hands the records over and stops"
            ));
        }
        self.order(MembersAction::Remove, name)?;
        self.wait(&format!("waiting for {name} to be out"), |status| {
            let out = named(status, name).is_none_or(|node| !node.voter);
            if out {
                self.say(&format!("{name} is out; the cluster can lose {}", status.can_lose));
            }
            Ok(out)
        })?;
        if node.healthy {
            self.say(&format!("{name} stops by itself; its data folder is no longer needed"));
        }
        Ok(())
    }

    fn form(&self, without: &[NodeName]) -> anyhow::Result<()> {
        let request = FormRequest { without: without.iter().cloned().collect() };
        self.say(&self.client.form(&request)?.done);
        self.wait("waiting for the new cluster to have a leader", |status| {
            let leader = status.leader_id.as_ref().filter(|_| status.quorum);
            if let Some(leader) = leader {
                self.say(&format!("{leader} leads; the cluster can lose {}", status.can_lose));
            }
            Ok(leader.is_some())
        })
    }

    fn order(&self, action: MembersAction, name: &NodeName) -> anyhow::Result<()> {
        let request = MembersRequest { action, node: name.clone() };
        self.say(&self.client.members(&request)?.done);
        Ok(())
    }
}

fn named<'a>(status: &'a ClusterStatus, name: &NodeName) -> Option<&'a NodeStatus> {
    status.nodes.iter().find(|node| node.id == *name)
}

/// Returns the command that starts the new node on its machine.
fn start(new: &NewNode, status: &ClusterStatus) -> String {
    let is_other_member = |node: &&NodeStatus| node.raft_id.is_some() && node.id != new.name;
    let members = status.nodes.iter().filter(is_other_member);
    let mut peers: Vec<String> = members
        .map(|node| {
            format!("{}={}/{}", node.id, health::address(node, node.http_port), node.raft_port)
        })
        .collect();
    peers.push(format!("{}={}", new.name, new.server.address()));
    format!("stegcluster serve --id {} --peers {}", new.name, peers.join(","))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn start_command_keeps_the_brackets_of_ipv6_addresses() {
        let n1 = NodeStatus::unknown("n1".parse().unwrap(), "[::1]:8081", "[::1]:5001");
        let nodes = vec![NodeStatus { raft_id: Some(1), ..n1 }];
        let command = start(
            &"n4=[::1]:8084".parse().unwrap(),
            &ClusterStatus { nodes, ..ClusterStatus::default() },
        );
        let expected = "stegcluster serve --id n4 --peers n1=[::1]:8081/5001,n4=[::1]:8084";
        assert_eq!(command, expected);
    }
}
