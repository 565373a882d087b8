//! Saves what a member without a node list needs for its next start: its ports, and the addresses
//! of the other members. Begin with [`keep_current`]. `config::join` in the host crate reads the
//! file.

use std::path::Path;
use std::sync::Arc;

use stegcluster_cluster::replica::Replica;
use stegcluster_cluster::view::LeaderView;
use stegcluster_platform::config::Contact;
use stegcluster_platform::config::join::SavedSettings;
use stegcluster_platform::datadir::SETTINGS_FILE;
use stegcluster_platform::local_node;

const WARNING: &str = "settings";

/// Saves the settings whenever the members or their addresses change, until the node stops.
pub async fn keep_current(replica: Replica) {
    if replica.config.join.is_none() {
        return;
    }
    let dir = replica.config.data_dir.clone();
    let dir = replica.rt.blocking(move || dir.canonicalize().unwrap_or(dir)).await;
    let mut views = replica.views.subscribe();
    let mut saved = None;
    loop {
        let view = Arc::clone(&views.borrow_and_update());
        let settings = settings(&replica, &dir, &view);
        if settings != saved
            && let Some(current) = settings.clone()
        {
            saved = settings;
            let shared = replica.clone();
            replica.rt.blocking(move || save(&shared, &current)).await;
        }
        if views.changed().await.is_err() {
            return;
        }
    }
}

/// Returns the settings to save, or `None` while this node belongs to no cluster.
fn settings(replica: &Replica, dir: &Path, view: &LeaderView) -> Option<SavedSettings> {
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
    Some(SavedSettings {
        id: config.id.clone(),
        dir: dir.to_owned(),
        cluster: config.cluster_name.clone(),
        listen: config.listen,
        raft_listen: config.raft_listen,
        advertise: replica.links.addresses().own().http_addr,
        // A node with an empty log knows no members yet.
        members: if view.members.is_empty() {
            config.contacts().collect()
        } else {
            others.collect()
        },
    })
}

/// Blocks on the disk.
fn save(replica: &Replica, settings: &SavedSettings) {
    let failure = replica.datadir().save(SETTINGS_FILE, settings).err();
    let warning = failure.map(|error| format!("{error}; the next start may need --id and --join"));
    replica.warnings.update(WARNING, warning);
    let peers = settings.members.iter().map(|member| member.http_addr.clone());
    local_node::save_peers(&replica.config, peers.collect());
}
