//! The nodes that have run for this user. Each saves its peers' addresses in the user's state
//! directory, and commands use them while the node is down.

use std::{fs, io};

use stegcluster_platform::draft::{self, Existing, SHARED_MODE};
use stegcluster_platform::local_node::LocalNode;

use crate::datadir::USER_NODES_PARENT;
use crate::user_dirs::UserDirs;

/// Saves `node` as `file` in the state directory.
pub fn save(file: &str, node: &LocalNode) {
    let write = || {
        let dir = UserDirs::of_this_process().state.ok_or(io::ErrorKind::NotFound)?;
        draft::create_dir(&dir)?;
        draft::write(&dir.join(file), SHARED_MODE, &serde_json::to_vec(node)?, Existing::Replace)
    };
    if let Err(cause) = write() {
        // Saving normally fails for a system service, which has no home directory. Commands then
        // read the addresses from the system config file.
        tracing::debug!(%cause, "cannot save the peers' addresses for commands");
    }
}

/// Returns the node with peers in a network that this user last started. The entry may be stale.
pub fn last_saved() -> Option<LocalNode> {
    let remembered = UserDirs::of_this_process().remembered();
    remembered.into_iter().map(|(_, node)| node).find(LocalNode::has_network_peers)
}

/// Forgets the saved members that `is_gone` selects. Blocks on the disk.
pub fn forget(is_gone: impl Fn(&LocalNode) -> bool) -> io::Result<()> {
    let remembered = UserDirs::of_this_process().remembered();
    let mut gone = remembered.into_iter().filter(|(_, node)| is_gone(node));
    gone.try_for_each(|(file, _)| {
        fs::remove_file(&file)?;
        draft::sync_dir(draft::parent_dir(&file))
    })
}

/// Returns true for a trial on this machine whose temporary `--data-dir` is gone. Blocks on the
/// disk.
pub fn is_discarded(node: &LocalNode) -> bool {
    let is_default = node.data_dir.parent().is_some_and(|it| it.ends_with(USER_NODES_PARENT));
    let is_temporary = !is_default && node.data_dir.starts_with(std::env::temp_dir());
    is_temporary && !node.has_network_peers() && matches!(node.data_dir.try_exists(), Ok(false))
}
