//! Checks that this machine has the address that a node list gives it. Begin with [`check_local`].

use std::net::IpAddr;

use itertools::Itertools as _;
use stegcluster_api::cluster::NodeStatus;
use stegcluster_api::ident::NodeName;
use stegcluster_api::machine::{WSL_ADVICE, wrong_id};
use stegcluster_config::PeerConfig;
use stegcluster_platform::net::lookup::lookup;
use stegcluster_platform::net::own_address::{are_own, is_foreign, is_wsl2, source_for};

use super::findings::Findings;
use super::probe::NodeProbe;
use crate::health::address;

fn entries(probes: &[NodeProbe]) -> impl Iterator<Item = &NodeStatus> {
    probes.iter().filter_map(|probe| probe.status.as_ref().ok()).flat_map(|status| &status.nodes)
}

/// Checks that this machine has `advertised`, the `HOST:PORT` of the node `id`, which belongs
/// here. This works even if that node is down, or listens only on its old address. `peers` are the
/// other nodes in the settings of `doctor`.
pub fn check_local(
    id: &NodeName,
    advertised: &str,
    peers: &[PeerConfig],
    probes: &[NodeProbe],
    findings: &mut Findings,
) {
    let has_quorum = |probe: &NodeProbe| probe.status.as_ref().is_ok_and(|status| status.quorum);
    if probes.iter().any(|probe| has_quorum(probe) && probe.name() == Some(id.as_str())) {
        return;
    }
    let ips: Vec<IpAddr> = lookup(advertised).into_iter().flatten().map(|it| it.ip()).collect();
    if ips.is_empty() || !ips.iter().copied().all(is_foreign) {
        return;
    }
    let subject = format!("address {advertised}");
    let configured = peers.iter().map(|peer| (&peer.name, peer.http_addr.clone()));
    let reported = entries(probes).map(|node| (&node.id, address(node, node.http_port)));
    let mut listed = configured.chain(reported).unique();
    if let Some((name, _)) = listed.find(|(_, addr)| lookup(addr).is_ok_and(|it| are_own(&it))) {
        let advice = "if the machines have swapped their addresses instead, correct --peers";
        return findings.problem(subject, wrong_id(name), advice);
    }
    let old = ips.iter().join(", ");
    let text = match ips.iter().copied().find_map(source_for) {
        Some(new) => format!("this machine has {new}, not {old}"),
        None => format!("this machine does not have {old}, and has no route to that network"),
    };
    let advice = if is_wsl2() {
        WSL_ADVICE
    } else {
        "unless NAT forwards that address, give it back to this machine, or restart the node with its \
         new address in --peers or cluster.yaml"
    };
    findings.problem(subject, text, advice);
}
