//! Checks a node's settings while an earlier process may still have its directory and its ports.

use stegcluster_cluster::replica::NodeError;
use stegcluster_config::ServeConfig;
use stegcluster_config::datadir::DataDir;
use stegcluster_config::stored::inspect;
use stegcluster_platform::net;

use super::security::NodeCredentials;
use super::{ServeError, read_cover};

/// Returns the error with which [`serve`](super::serve) would refuse `config`. `old_port` is the
/// client port of the node that still runs in its directory. Blocks on the disk.
pub fn check(config: &ServeConfig, old_port: Option<u16>) -> Result<(), ServeError> {
    read_cover(config)?;
    let stored = inspect(&config.data_dir);
    DataDir::check_owner(&config.data_dir, &config.id).map_err(NodeError::from)?;
    NodeCredentials::peek(config)?.check(config, &stored).map_err(NodeError::from)?;

    let mut old_ports = Vec::from_iter(old_port);
    match (old_port, stored.settings.member()) {
        (Some(_), Some(member)) => old_ports.push(member.raft_listen.port()),
        // A node saves its Raft port only once it is a member.
        (Some(port), None) if port == config.listen.port() => {
            old_ports.push(config.raft_listen.port());
        }
        _ => {}
    }
    let raft_port = config.has_raft_port().then_some((config.raft_listen, "Raft port"));
    for (addr, role) in [(config.listen, "client port")].into_iter().chain(raft_port) {
        match net::check_port(addr, role) {
            Err(error) if error.is_in_use() && old_ports.contains(&addr.port()) => {}
            result => result.map_err(NodeError::Listen)?,
        }
    }
    Ok(())
}
