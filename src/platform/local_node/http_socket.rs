//! The Unix socket through which a command sends HTTP requests to its own node. The node calls
//! [`listen`], and the command calls [`connect`].
//!
//! Any account can take the TCP port of a node that has died. Here the kernel names the owner of
//! each connection before the command sends anything.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::net::UnixStream;
use std::path::Path;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use tokio::net::UnixListener;

use super::{SocketNamespace, connect_all, runtime};
use crate::draft::real_path;

const NAMESPACE: &str = "stegcluster-http";

/// The name at which each node was last reached. The list of all sockets grows with each
/// connection, so a load test must not read it for each of its clients.
static LAST_NAMES: Mutex<BTreeMap<SocketKey, String>> = Mutex::new(BTreeMap::new());

/// Stands for a data directory in the name of its node's socket, also after a restart.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SocketKey(u64);

impl SocketKey {
    /// Returns the key of the node in `data_dir`. Blocks on the disk.
    pub fn of(data_dir: &Path) -> Self {
        let digest = Sha256::digest(real_path(data_dir).as_os_str().as_bytes());
        Self(u64::from_be_bytes(*digest.first_chunk().expect("a digest has 32 bytes")))
    }
}

/// Creates the socket of the node with this `key`. Needs a Tokio runtime.
pub fn listen(key: SocketKey) -> io::Result<UnixListener> {
    SocketNamespace::of_this_system(NAMESPACE)?.bind(key.0)
}

/// Connects to the user's own node with this `key`. Blocks.
///
/// # Errors
/// [`io::ErrorKind::ConnectionRefused`] if no process of a trusted user has such a socket.
pub fn connect(key: SocketKey) -> io::Result<UnixStream> {
    let namespace = SocketNamespace::of_this_system(NAMESPACE)?;
    let runtime = runtime()?;
    let connect_to_any = |names: BTreeSet<String>| {
        let suffix = format!("/{}", key.0);
        let names = names.iter().map(String::as_str).filter(|name| name.ends_with(&suffix));
        let is_trusted = |stream: &_| namespace.is_trusted(stream);
        let sockets = runtime.block_on(connect_all(&namespace, names.collect(), is_trusted));
        let (name, stream) = sockets.into_iter().find(|(_, stream)| is_trusted(stream))?;
        LAST_NAMES.lock().insert(key, name.to_owned());
        Some(stream)
    };
    let last_name = LAST_NAMES.lock().get(&key).cloned();
    let stream = connect_to_any(last_name.into_iter().collect())
        .or_else(|| connect_to_any(namespace.names()))
        .ok_or(io::ErrorKind::ConnectionRefused)?
        .into_std()?;
    stream.set_nonblocking(false)?;
    Ok(stream)
}
