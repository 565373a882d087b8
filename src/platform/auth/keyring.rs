//! The secrets that a node accepts from its peers, and their replacement while the node runs.
//!
//! The operator replaces a secret in two steps, each on every node:
//! 1. Write the new secret to `FILE.new`. The node accepts both, and tries the new one first.
//! 2. Rename `FILE.new` to `FILE`. The node drops the old secret, and ends its connections.
//!
//! No node ever sends the new secret, because the holder of the old one can claim to be any peer.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::RwLock;
use tokio_util::sync::CancellationToken;

use super::CredentialError;
use super::invitation::{Invitation, InvitationId};
use super::secret::{ClusterSecret, SecretFile, SecretText};

/// The secrets by which a node authenticates its peers. Clones share their state.
///
/// Without a configured secret, the first founder generates one. Until they have it, nodes use a
/// well-known key, which protects only against passive eavesdroppers. A member never connects with
/// that key: it does not start without a secret (`NodeCredentials::read` in the server crate).
#[derive(Debug, Clone, Default)]
pub struct Keyring {
    state: Arc<RwLock<KeyringState>>,
}

#[derive(Debug, Default)]
struct KeyringState {
    current: Option<HandshakeKey>,
    /// The secret that is about to replace `current`.
    new: Option<HandshakeKey>,
    configured: bool,
    /// Ends the connections that use the well-known key.
    anonymous: CancellationToken,
    /// The key of the invitation with which outgoing connections ask for the secret.
    invitation: Option<HandshakeKey>,
}

/// Which kind of key a connection uses.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum KeyKind {
    /// The cluster's secret.
    #[default]
    Cluster,
    /// The key of this invitation. It may have been used, or have expired.
    Invitation(InvitationId),
    /// The well-known key, which proves nothing.
    WellKnown,
}

/// The key for one handshake.
#[derive(Debug, Clone)]
pub struct HandshakeKey {
    /// What both sides must know for the Noise handshake to succeed.
    pub secret: ClusterSecret,
    /// Where `secret` comes from, and so what the handshake proves.
    pub kind: KeyKind,
    /// Cancelled when the node no longer accepts this key. The connection must then end.
    pub revoked: CancellationToken,
}

impl HandshakeKey {
    fn new(secret: ClusterSecret) -> Self {
        Self { secret, kind: KeyKind::Cluster, revoked: CancellationToken::new() }
    }
}

impl KeyringState {
    /// Returns the secrets that give access, in the order in which outgoing connections try them.
    fn keys(&self) -> impl Iterator<Item = &HandshakeKey> {
        self.new.iter().chain(&self.current)
    }

    fn well_known_key(&self) -> HandshakeKey {
        let secret = ClusterSecret::from_bytes(b"stegcluster before the first secret");
        HandshakeKey {
            secret: secret.expect("it is long enough"),
            kind: KeyKind::WellKnown,
            revoked: self.anonymous.clone(),
        }
    }

    /// Accepts `secret` beside the current one. Revokes the secret that had this place.
    fn set_new(&mut self, secret: Option<ClusterSecret>) {
        if self.new.as_ref().map(|key| &key.secret) == secret.as_ref() {
            return;
        }
        if let Some(dropped) = std::mem::replace(&mut self.new, secret.map(HandshakeKey::new)) {
            dropped.revoked.cancel();
        }
    }

    /// Makes the new secret the current one, if it equals `secret`. Returns true if it did.
    fn promote(&mut self, secret: &ClusterSecret) -> bool {
        let Some(new) = self.new.take_if(|new| new.secret == *secret) else { return false };
        if let Some(old) = self.current.replace(new) {
            old.revoked.cancel();
        }
        self.configured = true;
        self.anonymous.cancel();
        true
    }
}

/// Returns the file with the secret that is about to replace the one in `file`.
fn new_secret_file(file: &Path) -> PathBuf {
    file.with_added_extension("new")
}

impl Keyring {
    /// Uses an operator's secret, and rejects anonymous peers.
    pub fn configured(secret: ClusterSecret) -> Self {
        let current = Some(HandshakeKey::new(secret));
        let state = KeyringState { current, configured: true, ..KeyringState::default() };
        Self { state: Arc::new(RwLock::new(state)) }
    }

    /// Connects with the key of `invitation`, instead of the well-known one.
    pub fn invited(invitation: &Invitation) -> Self {
        let kind = KeyKind::Invitation(invitation.id());
        let invitation =
            Some(HandshakeKey { kind, ..HandshakeKey::new(invitation.handshake_secret()) });
        let state = KeyringState { invitation, ..KeyringState::default() };
        Self { state: Arc::new(RwLock::new(state)) }
    }

    /// Returns true if an operator provided the secret.
    pub fn is_configured(&self) -> bool {
        self.state.read().configured
    }

    /// Uses `secret` for all connections from now on, unless a secret is already set.
    pub fn set(&self, secret: &SecretText) {
        if let Some(secret) = ClusterSecret::from_bytes(secret.expose().as_bytes()) {
            self.state.write().current.get_or_insert_with(|| HandshakeKey::new(secret));
        }
    }

    /// Returns the cluster's secret, if this node knows it.
    pub fn secret(&self) -> Option<ClusterSecret> {
        self.state.read().current.as_ref().map(|key| key.secret.clone())
    }

    /// Returns the secret that is about to replace [`Self::secret`], if there is one.
    pub fn new_secret(&self) -> Option<ClusterSecret> {
        self.state.read().new.as_ref().map(|key| key.secret.clone())
    }

    /// Returns every secret that gives access now. A peer may have sealed a backup with any of them.
    pub fn secrets(&self) -> Vec<ClusterSecret> {
        self.state.read().keys().map(|key| key.secret.clone()).collect()
    }

    /// Returns the key that an outgoing connection tries first, and those that it tries if the peer
    /// rejects that one.
    pub fn outgoing_keys(&self) -> (HandshakeKey, Vec<HandshakeKey>) {
        let state = self.state.read();
        let mut keys = state.keys().cloned();
        let without_secret = || state.invitation.clone().unwrap_or_else(|| state.well_known_key());
        (keys.next().unwrap_or_else(without_secret), keys.collect())
    }

    /// Returns the keys that an incoming connection may use, if it claims a key of this `kind`.
    pub fn incoming_keys(&self, kind: KeyKind) -> Vec<HandshakeKey> {
        let state = self.state.read();
        let secrets = state.keys().cloned();
        match kind {
            KeyKind::Cluster => secrets.collect(),
            KeyKind::Invitation(id) => {
                let derive = |key: HandshakeKey| HandshakeKey {
                    secret: id.handshake_secret(&key.secret),
                    kind,
                    revoked: key.revoked,
                };
                secrets.map(derive).collect()
            }
            KeyKind::WellKnown if state.configured => Vec::new(),
            KeyKind::WellKnown => vec![state.well_known_key()],
        }
    }

    /// Reads `file` and `FILE.new`, and applies the operator's changes. Returns true
    /// if the old secret was dropped. Blocks on the disk.
    ///
    /// # Errors
    /// The new secret is unusable, or `file` has a secret that never was the new one. Such a change
    /// would disconnect the node, so the secrets stay as they are.
    pub fn reload(&self, file: &Path) -> Result<bool, CredentialError> {
        let Some(current) = self.secret() else { return Ok(false) };
        // Read the new file first, so that a concurrent rename cannot hide the new secret.
        let new_file = new_secret_file(file);
        let new = new_file.is_file().then(|| ClusterSecret::read_line(&new_file)).transpose()?;
        let new = new.filter(|new| *new != current);
        // A configured secret may have come through a pipe or a temporary file.
        let stored = match (file.is_file(), self.is_configured()) {
            (false, _) => None,
            (true, true) => SecretFile::read(file).ok().map(|read| read.secret),
            (true, false) => ClusterSecret::read_line(file).ok(),
        };
        let changed = stored.filter(|stored| *stored != current);
        let mut state = self.state.write();
        if new.is_some() || changed.is_none() {
            state.set_new(new);
        }
        let Some(changed) = changed else { return Ok(false) };
        if state.promote(&changed) {
            return Ok(true);
        }
        let cause = format!(
            "it has changed, but this node still uses the earlier secret; if that one was wrong, \
             restart the node. To replace the secret of the whole cluster, first write the new \
             one to {} (see \"Revoke a node\" in SECURITY.md)",
            new_file.display()
        );
        Err(CredentialError::unusable(file, cause))
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    const NEW: &str = "0123456789abcdef0123456789abcdef";

    /// Returns a keyring with a generated secret, and that secret's file.
    fn generated(dir: &Path) -> (Keyring, PathBuf) {
        let file = dir.join("cluster.secret");
        let text = SecretText::generate();
        text.repair(&file).unwrap();
        let keyring = Keyring::default();
        keyring.set(&text);
        (keyring, file)
    }

    #[test]
    fn rename_revokes_the_old_secret_and_anonymous_peers() {
        let dir = tempfile::tempdir().unwrap();
        let (keyring, file) = generated(dir.path());
        let old = keyring.outgoing_keys().0;
        let anonymous = keyring.incoming_keys(KeyKind::WellKnown).remove(0);
        fs::write(new_secret_file(&file), NEW).unwrap();
        assert!(!keyring.reload(&file).unwrap());
        let new = keyring.outgoing_keys().0;
        assert_ne!(new.secret, old.secret);
        assert_eq!(keyring.outgoing_keys().1[0].secret, old.secret);
        assert_eq!(keyring.incoming_keys(KeyKind::Cluster).len(), 2);
        assert!(!old.revoked.is_cancelled());

        fs::rename(new_secret_file(&file), &file).unwrap();
        assert!(keyring.reload(&file).unwrap());
        assert!(!keyring.reload(&file).unwrap());
        assert!(old.revoked.is_cancelled() && anonymous.revoked.is_cancelled());
        assert!(!new.revoked.is_cancelled());
        assert_eq!(keyring.secret(), Some(new.secret));
        assert_eq!(keyring.incoming_keys(KeyKind::Cluster).len(), 1);
        assert!(
            keyring.incoming_keys(KeyKind::WellKnown).is_empty()
                && keyring.outgoing_keys().1.is_empty()
        );
    }

    #[test]
    fn copy_of_a_generated_secret_is_that_secret() {
        let dir = tempfile::tempdir().unwrap();
        let (member, file) = generated(dir.path());
        let keyring = Keyring::configured(SecretFile::read(&file).unwrap().secret);
        assert!(!keyring.reload(&file).unwrap());
        assert_eq!(keyring.secrets(), member.secrets());
    }

    #[test]
    fn deleted_new_secret_is_revoked() {
        let dir = tempfile::tempdir().unwrap();
        let (keyring, file) = generated(dir.path());
        fs::write(new_secret_file(&file), NEW).unwrap();
        keyring.reload(&file).unwrap();
        let new = keyring.outgoing_keys().0;
        fs::remove_file(new_secret_file(&file)).unwrap();
        keyring.reload(&file).unwrap();
        assert!(new.revoked.is_cancelled() && keyring.new_secret().is_none());
    }

    #[test]
    fn mistakes_leave_the_secret_in_use() {
        let dir = tempfile::tempdir().unwrap();
        let (keyring, file) = generated(dir.path());
        let old = keyring.outgoing_keys().0;
        fs::write(&file, NEW).unwrap();
        assert!(keyring.reload(&file).unwrap_err().to_string().contains("cluster.secret.new"));
        fs::write(new_secret_file(&file), "short").unwrap();
        assert!(keyring.reload(&file).unwrap_err().to_string().contains("openssl rand"));
        assert!(!old.revoked.is_cancelled());
        // The operator follows the advice.
        fs::write(new_secret_file(&file), NEW).unwrap();
        assert!(keyring.reload(&file).unwrap() && old.revoked.is_cancelled());
    }
}
