//! The decisions of a node that opens its data, or that has failed. No function here does I/O.

use std::path::Path;

use stegcluster_cluster::replica::NodeError;
use stegcluster_config::ServeConfig;
use stegcluster_config::datadir::{DataDirError, Identity};
use stegcluster_config::saved::{SavedMember, SavedSettings};
use stegcluster_config::stored::StoredSettings;

use crate::rocks::RequiredFiles;

/// Whether other nodes could replace this node's data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Redundancy {
    /// After a restart, the node would know another node.
    Peers,
    /// The node may have the only copy of its ledger.
    OnlyCopy,
}

/// Returns the redundancy of the node with `config`, which has saved these `settings`.
pub fn redundancy(config: &ServeConfig, settings: &StoredSettings) -> Redundancy {
    if config.has_raft_port() && (settings.has_peers() || config.contacts().next().is_some()) {
        Redundancy::Peers
    } else {
        Redundancy::OnlyCopy
    }
}

/// Returns the files that the store must already have. A member never gets an empty store, unless
/// its corrupt one has just moved to `quarantine_dir`.
pub fn required_files(identity: &Identity, quarantine_dir: Option<&Path>) -> RequiredFiles {
    let exists = identity.cluster_uuid.is_some() && quarantine_dir.is_none();
    RequiredFiles { store: exists, seq_file: exists }
}

/// Returns what a starting node keeps of the settings that it has `loaded`.
pub fn member_to_keep(
    loaded: Result<SavedSettings, DataDirError>,
) -> Result<Option<SavedMember>, DataDirError> {
    match loaded {
        Ok(settings) => Ok(settings.member),
        // The node got this far only with `--allow-less-protection`.
        Err(DataDirError::Corrupt { .. }) => Ok(None),
        Err(error) => Err(error),
    }
}

/// How a node ends its tasks and its store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Teardown {
    /// It waits for its tasks, and closes the store.
    Orderly,
    /// It exits immediately, so that peers fail over quickly. Pending writes are useless now.
    Abandon,
    /// Like `Abandon`, but it also kills itself if threads that wait for the disk block the exit.
    AbandonAndKill,
}

/// Returns the teardown of a node that has ended with `result`.
pub fn teardown(result: &Result<(), NodeError>) -> Teardown {
    match result {
        Err(NodeError::DiskStuck { .. }) => Teardown::AbandonAndKill,
        Err(error) if error.is_disk() => Teardown::Abandon,
        Ok(()) | Err(_) => Teardown::Orderly,
    }
}

/// What a node does once it has found its data corrupt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CorruptionResponse {
    /// It marks its directory as corrupt, and restarts to rejoin its cluster.
    MarkAndRejoin,
    /// It marks its directory as corrupt, and exits.
    MarkAndExit,
    /// It exits without a mark, so that it starts again once the operator has put its files back.
    Exit,
}

/// Returns the response to `error`, which reports corruption.
pub fn corruption_response(error: &NodeError, redundancy: Redundancy) -> CorruptionResponse {
    match (redundancy, error) {
        (Redundancy::Peers, _) => CorruptionResponse::MarkAndRejoin,
        // The store did not open. Each start notices that again.
        (Redundancy::OnlyCopy, NodeError::Store { .. }) => CorruptionResponse::Exit,
        (Redundancy::OnlyCopy, _) => CorruptionResponse::MarkAndExit,
    }
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::time::Duration;

    use stegcluster_api::ident::ClusterUuid;
    use stegcluster_cluster::store::StoreError;
    use stegcluster_config::datadir::DataDir;
    use stegcluster_config::resolve::{Layers, resolve};
    use stegcluster_config::{Contact, Start};
    use stegcluster_platform::clock;

    use super::*;

    fn config() -> ServeConfig {
        resolve(&Layers::default()).unwrap().config
    }

    fn peer() -> Contact {
        Contact { name: None, http_addr: "127.0.0.1:1".into(), raft_addr: "127.0.0.1:2".into() }
    }

    fn saved_with(members: Vec<Contact>) -> SavedSettings {
        let config = config();
        let mut settings = SavedSettings::default();
        settings.member = Some(SavedMember::new(&config, &config.advertise, members));
        settings
    }

    fn unopened_store() -> NodeError {
        NodeError::Store { dir: "store".into(), cause: StoreError::Lost { expected: 2, found: 1 } }
    }

    fn corrupt() -> NodeError {
        NodeError::Corrupt { dir: "data".into(), cause: "a bad block".into() }
    }

    #[test]
    fn saved_and_configured_peers_count_unless_the_node_is_isolated() {
        let saved = |members| StoredSettings::Readable(Box::new(saved_with(members)));
        for (start, hints, settings, expected) in [
            (Start::Resume, vec![], saved(vec![]), Redundancy::OnlyCopy),
            (Start::Resume, vec![], StoredSettings::Unreadable, Redundancy::OnlyCopy),
            (Start::Resume, vec![], saved(vec![peer()]), Redundancy::Peers),
            (Start::Resume, vec![peer()], StoredSettings::Unreadable, Redundancy::Peers),
            (Start::Isolated, vec![peer()], saved(vec![peer()]), Redundancy::OnlyCopy),
        ] {
            let config = ServeConfig { start, hints, ..config() };
            assert_eq!(redundancy(&config, &settings), expected, "{:?} {settings:?}", config.start);
        }
    }

    #[test]
    fn member_gets_an_empty_store_only_after_a_quarantine() {
        let dir = tempfile::tempdir().unwrap();
        let unformed = DataDir::open(dir.path(), &config().id).unwrap().identity();
        assert_eq!(required_files(&unformed, None), RequiredFiles::default());
        let member = Identity { cluster_uuid: Some(ClusterUuid(clock::uuid_v4())), ..unformed };
        assert_eq!(required_files(&member, None), RequiredFiles { store: true, seq_file: true });
        assert_eq!(required_files(&member, Some(dir.path())), RequiredFiles::default());
    }

    #[test]
    fn corrupt_settings_are_replaced_but_unreadable_ones_are_not() {
        let saved = saved_with(vec![peer()]);
        assert_eq!(member_to_keep(Ok(saved.clone())).unwrap(), saved.member);
        let corrupt = DataDirError::Corrupt { path: "settings".into(), cause: "cut off".into() };
        assert_eq!(member_to_keep(Err(corrupt)).unwrap(), None);
        let cause = io::ErrorKind::PermissionDenied.into();
        let unreadable = DataDirError::Io { action: "read", path: "settings".into(), cause };
        assert!(member_to_keep(Err(unreadable)).is_err());
    }

    #[test]
    fn only_a_failed_disk_skips_the_orderly_teardown() {
        let full = NodeError::DiskFull { dir: "data".into(), cause: "no space".into() };
        let stuck = NodeError::DiskStuck { dir: "data".into(), stalled: Duration::from_secs(20) };
        for (result, expected) in [
            (Ok(()), Teardown::Orderly),
            (Err(unopened_store()), Teardown::Orderly),
            (Err(full), Teardown::Abandon),
            (Err(corrupt()), Teardown::Abandon),
            (Err(stuck), Teardown::AbandonAndKill),
        ] {
            assert_eq!(teardown(&result), expected, "{result:?}");
        }
    }

    #[test]
    fn only_copy_is_marked_unless_the_next_start_finds_the_corruption_again() {
        for (error, redundancy, expected) in [
            (unopened_store(), Redundancy::Peers, CorruptionResponse::MarkAndRejoin),
            (corrupt(), Redundancy::Peers, CorruptionResponse::MarkAndRejoin),
            (unopened_store(), Redundancy::OnlyCopy, CorruptionResponse::Exit),
            (corrupt(), Redundancy::OnlyCopy, CorruptionResponse::MarkAndExit),
        ] {
            assert_eq!(corruption_response(&error, redundancy), expected, "{error:?}");
        }
    }
}
