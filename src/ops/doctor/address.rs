//! Finds nodes whose machines have got another IP address. Begin with `moved_nodes`.

use std::net::{IpAddr, ToSocketAddrs as _};

use itertools::Itertools as _;
use stegcluster_api::cluster::NodeStatus;
use stegcluster_host::net::own_address::{is_foreign, source_for};

use super::findings::Findings;
use super::probe::NodeProbe;
use crate::health::address;

fn entries(probes: &[NodeProbe]) -> impl Iterator<Item = &NodeStatus> {
    probes.iter().filter_map(|probe| probe.status.as_ref().ok()).flat_map(|status| &status.nodes)
}

/// Returns the nodes that have reported a new address. A node's own report overrules its peers'.
pub(super) fn moved_nodes(probes: &[NodeProbe]) -> Vec<&NodeStatus> {
    let own = probes.iter().filter_map(NodeProbe::own);
    let reports = own.chain(entries(probes).filter(|node| node.new_ip.is_some()));
    let latest = reports.unique_by(|node| &node.id);
    latest.filter(|node| node.new_ip.is_some()).sorted_by_key(|node| &node.id).collect()
}

/// Checks that this machine has `advertised`, the `HOST:PORT` of a node that belongs here. This
/// works even if that node is down, or listens only on its old address.
pub fn check_local(advertised: &str, probes: &[NodeProbe], findings: &mut Findings) {
    let is_node = |node: &NodeStatus| address(node, node.http_port) == advertised;
    let has_quorum = |probe: &NodeProbe| probe.status.as_ref().is_ok_and(|status| status.quorum);
    let works = probes.iter().any(|probe| has_quorum(probe) && probe.own().is_some_and(is_node));
    if works || moved_nodes(probes).into_iter().any(is_node) {
        return;
    }
    let ips: Vec<IpAddr> =
        advertised.to_socket_addrs().into_iter().flatten().map(|it| it.ip()).collect();
    if ips.is_empty() || !ips.iter().copied().all(is_foreign) {
        return;
    }
    let old = ips.iter().join(", ");
    let text = match ips.iter().copied().find_map(source_for) {
        Some(new) => format!("this machine has {new}, not {old}"),
        None => format!("this machine does not have {old}, and has no route to that network"),
    };
    let advice = "unless NAT forwards that address, give it back to this machine, or restart the \
                  node with its new address in --peers or cluster.yaml";
    findings.problem(format!("address {advertised}"), text, advice);
}
