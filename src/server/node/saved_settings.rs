//! Saves where this member and its peers are.
//!
//! The node reads that from its data directory at its next start. Commands get it through
//! `registration`.

use std::sync::Arc;

use stegcluster_cluster::replica::Replica;
use stegcluster_cluster::view::LeaderView;
use stegcluster_config::saved::{SavedMember, SavedSettings};
use stegcluster_config::{Contact, Lifetime};

use super::registration::Registration;

const WARNING: &str = "settings";

/// The addresses of this member and of the others.
#[derive(Clone, PartialEq)]
struct MemberAddresses {
    own: Contact,
    peers: Vec<Contact>,
}

/// Saves the addresses whenever they change, until the node stops.
pub async fn keep_current(replica: Replica, registration: Registration) {
    let mut views = replica.views.subscribe();
    let mut saved = None;
    loop {
        let view = Arc::clone(&views.borrow_and_update());
        let addresses = addresses(&replica, &view);
        if addresses != saved
            && let Some(current) = addresses.clone()
        {
            saved = addresses;
            let shared = replica.clone();
            let registration = registration.clone();
            replica.rt.blocking(move || save(&shared, &registration, current)).await;
        }
        if views.changed().await.is_err() {
            return;
        }
    }
}

/// Returns the addresses to save, or `None` while this node belongs to no cluster.
fn addresses(replica: &Replica, view: &LeaderView) -> Option<MemberAddresses> {
    view.me?;
    let config = &replica.config;
    let others = view.members.iter().filter(|member| member.name != config.id);
    let others = others.map(|member| {
        let name = Some(member.name.clone());
        let has_responded = replica.links.addresses().reached_at(member.raft_id).is_some();
        match config.contacts().find(|saved| saved.name == name) {
            // Raft's log may still have an older address than the one that this node has saved.
            Some(saved) if !has_responded => saved,
            _ => Contact {
                name,
                http_addr: member.http_addr.clone(),
                raft_addr: member.raft_addr.clone(),
            },
        }
    });
    let own = replica.links.addresses().own();
    Some(MemberAddresses {
        own: Contact { name: None, http_addr: own.http_addr, raft_addr: own.raft_addr },
        // A node with an empty log knows no members yet.
        peers: if view.members.is_empty() { config.contacts().collect() } else { others.collect() },
    })
}

/// Blocks on the disk.
fn save(replica: &Replica, registration: &Registration, addresses: MemberAddresses) {
    let MemberAddresses { own, peers } = addresses;
    let peer_addresses = peers.iter().map(|peer| peer.http_addr.clone()).collect();
    let config = &replica.config;
    if config.lifetime != Lifetime::OnDemand {
        registration.set_addresses(own.http_addr.clone(), peer_addresses);
    }
    if config.has_raft_port() {
        let member = SavedMember::new(config, &own.http_addr, peers);
        let failure = SavedSettings::save(replica.datadir(), config, Some(member)).err();
        let warning = failure.map(|error| format!("{error}; the next start may need --join"));
        replica.warnings.update(WARNING, warning);
    }
}
