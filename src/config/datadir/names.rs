//! The names of the files in a data directory.

/// The lock file, which contains the running node's process id.
pub const LOCK_FILE: &str = "LOCK";
/// The file that stores the [`super::Identity`].
pub const IDENTITY_FILE: &str = "identity.json";
/// The file in which a founder stores how its cluster was formed.
pub const BOOTSTRAP_FILE: &str = "bootstrap.json";
/// The file that stores the generated cluster secret.
pub const SECRET_FILE: &str = "cluster.secret";
/// The file with the settings that a node keeps for its next start.
pub const SETTINGS_FILE: &str = "settings.json";
/// A copy of [`SETTINGS_FILE`]. No peer can restore a node's restrictions.
pub const SETTINGS_COPY_FILE: &str = "settings.copy.json";
/// The file with the ledger's head in the last backup that a client has saved.
pub const LAST_BACKUP_FILE: &str = "last-backup.json";
/// The database's subdirectory.
pub const STORE_DIR: &str = "store";
/// The subdirectory with the references of the marked images.
pub const REFERENCES_DIR: &str = "references";
/// The file that stores the last durable sequence number.
pub const DURABLE_SEQ_FILE: &str = "store.seq";
/// The file that marks the directory as corrupt.
pub const MARKER_FILE: &str = "corrupt.json";
/// The identity that the node had when a peer proved that its data is from before that peer joined.
pub(super) const OUTDATED_FILE: &str = "outdated.json";
/// The parent of the default data directories, below the user's directory for data.
pub const USER_NODES_PARENT: &str = "stegcluster";
/// A directory at the root of a file system. A data directory that is a mount point may contain it.
pub(super) const LOST_AND_FOUND: &str = "lost+found";
