//! Builds the `serve` commands with which new nodes join, as lines for a shell.

use std::net::Ipv6Addr;

use anyhow::{Context as _, Result};
use itertools::Itertools as _;
use stegcluster_api::cluster::{ClusterStatus, NodeStatus};
use stegcluster_api::ident::NodeName;
use stegcluster_api::machine::is_loopback;
use stegcluster_api::shell_word;
use stegcluster_config::join::join_value;
use stegcluster_config::nodes::{Contact, PORT_DEFAULT, RAFT_PORT_OFFSET, parse_contacts};
use stegcluster_config::resolve::CLUSTER_DEFAULT;
use stegcluster_ops::health;
use stegcluster_ops::members::{NewNode, find_node};
use stegcluster_platform::auth::Invitation;
use stegcluster_platform::step::Step;

use super::install_line::{self, Program};

/// The name that `members add` suggests for a new node's copy of the secret.
const SECRET_COPY: &str = "secret";

/// Returns the command that starts the new node on its machine.
fn serve_command(new: &NewNode, status: &ClusterStatus) -> String {
    let is_other_member = |node: &&NodeStatus| node.raft_id.is_some() && node.id != new.name;
    let members = status.nodes.iter().filter(is_other_member);
    let entry = |node: &NodeStatus| {
        format!("{}={}/{}", node.id, health::address(node, node.http_port), node.raft_port)
    };
    let mut peers = members.map(entry).collect_vec();
    peers.push(format!("{}={}", new.name, new.server.address()));
    let peers = peers.join(",");
    let mut flags = vec!["--id", new.name.as_str(), "--peers", &peers];
    flags.extend(["--cluster-secret-file", SECRET_COPY]);
    if status.nodes.iter().all(is_loopback) {
        // On one machine, a longer list would count as another cluster.
        flags.extend(["--data-dir", new.name.as_str()]);
    }
    serve_line(&flags, status)
}

/// Says how to start the node `new`. `secret` says where a member has the cluster's secret.
pub(super) fn start_advice(new: &NewNode, status: &ClusterStatus, secret: &str) -> String {
    let name = &new.name;
    format!(
        "copy the cluster's secret, {secret}, to the machine of {name} as {SECRET_COPY}. Then {}",
        Step::StartAdded(name.clone(), serve_command(new, status))
    )
}

/// What a server has sent for a new node. A command repeats only these parsed values, and nothing
/// else that the server's texts may hold.
pub(super) struct JoinTicket {
    contacts: Vec<Contact>,
    pub(super) invitation: Invitation,
}

impl JoinTicket {
    pub(super) fn parse(join: &str, invitation: &str) -> Result<Self> {
        Ok(Self {
            contacts: parse_contacts(join).ok().context("its addresses are malformed")?,
            invitation: invitation.parse().ok().context("its key is malformed")?,
        })
    }

    /// Returns the value for `--join`.
    pub(super) fn join_value(&self) -> String {
        join_value(self.contacts.iter().cloned())
    }
}

/// Returns the command with which `node` joins. With a `program`, the command first installs it.
pub(super) fn join_command(
    node: &NodeName,
    ticket: &JoinTicket,
    program: Option<&Program>,
    has_tls: bool,
    status: &ClusterStatus,
) -> Result<String> {
    let join = ticket.join_value();
    let invitation = ticket.invitation.to_string();
    let listen = find_node(status, node).map(listen_flags).unwrap_or_default();
    let mut flags = vec!["--join", &join, "--id", node.as_str()];
    flags.extend(listen.iter().map(String::as_str));
    flags.extend(["--invitation", &invitation]);
    let serve = serve_line(&flags, status);
    match program {
        Some(program) => {
            Ok(format!("{} {serve}", install_line::prefix(program, &ticket.contacts, has_tls)?))
        }
        None => Ok(serve),
    }
}

/// Returns `stegcluster serve` with `flags` and the cluster's name, as a line for a shell.
fn serve_line(flags: &[&str], status: &ClusterStatus) -> String {
    let name = format!("cluster={}", status.cluster_name);
    let name = if status.cluster_name == CLUSTER_DEFAULT { &[][..] } else { &["--set", &name] };
    ["stegcluster", "serve"].iter().chain(flags).chain(name).map(|word| shell_word(word)).join(" ")
}

/// Returns the flags that give a returning `member` its ports again, unless it had the default
/// ones.
fn listen_flags(member: &NodeStatus) -> Vec<String> {
    let address = |port| match member.ip.parse::<Ipv6Addr>() {
        _ if is_loopback(member) => health::address(member, port),
        Ok(_) => format!("[::]:{port}"),
        Err(_) => format!("0.0.0.0:{port}"),
    };
    let mut flags = Vec::new();
    if member.http_port != PORT_DEFAULT || is_loopback(member) {
        flags.extend(["--listen".to_owned(), address(member.http_port)]);
    }
    if member.http_port.checked_sub(RAFT_PORT_OFFSET) != Some(member.raft_port) {
        flags.extend(["--raft-listen".to_owned(), address(member.raft_port)]);
    }
    flags
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn start_command_has_the_cluster_name_and_the_brackets_of_ipv6_addresses() {
        let n1 = NodeStatus::unknown("n1".parse().unwrap(), "[::1]:8081", "[::1]:5001");
        let nodes = vec![NodeStatus { raft_id: Some(1), ..n1 }];
        let command = serve_command(
            &"n4=[::1]:8084".parse().unwrap(),
            &ClusterStatus { nodes, cluster_name: "lab 2".into(), ..ClusterStatus::default() },
        );
        let expected = "stegcluster serve --id n4 --peers 'n1=[::1]:8081/5001,n4=[::1]:8084' --cluster-secret-file secret --data-dir n4 --set 'cluster=lab 2'";
        assert_eq!(command, expected);
    }

    #[test]
    fn invitation_from_a_server_is_checked() {
        let status = ClusterStatus { cluster_name: "a'$(x)".into(), ..ClusterStatus::default() };
        let command = |join, key| {
            join_command(
                &"n2".parse().unwrap(),
                &JoinTicket::parse(join, key)?,
                None,
                false,
                &status,
            )
        };
        let key = &"0a".repeat(24);
        let expected = format!(
            r"stegcluster serve --join 10.0.0.1,::1 --id n2 --invitation {key} --set 'cluster=a'\''$(x)'"
        );
        assert_eq!(command("10.0.0.1,::1", key).unwrap(), expected);
        assert!(command("10.0.0.1;reboot", key).is_err());
        assert!(command("10.0.0.1", "key;reboot").is_err());
    }
}
