//! The life cycle of watermark keys: creation, rotation and restore.
//!
//! One key is active, and marks new copies. All others are retired: they only trace, and never
//! become active again. Keys are not records, so they are not part of the hash chain.

use std::cmp::Reverse;
use std::time::{Duration, UNIX_EPOCH};

use stegcluster_api::admin::WatermarkKeysRequest;
use stegcluster_api::codec::Consistency;
use stegcluster_api::keys::{KeyInfo, KeysResponse};
use stegcluster_api::record::KeyId;
use stegcluster_cluster::ledger::{Command, Outcome};
use stegcluster_cluster::submit::SubmitError;
use stegcluster_cluster::watermark_key::WatermarkKey;
use stegcluster_platform::auth::ClusterSecret;

use super::{Result, Service, ServiceError};

/// How many commands share a message and a write to the log.
const COMMANDS_MAX: usize = 256;

impl Service {
    /// Lists the keys without their key material: the active one, then the others, newest first.
    pub async fn keys(&self, consistency: Consistency) -> Result<KeysResponse> {
        let mut keys = self.read(consistency, |ledger| ledger.watermark_keys()).await?;
        if let Some((_, retired)) = keys.split_first_mut() {
            retired.sort_by_key(|key| Reverse(key.created_ms()));
        }
        let describe = |(index, key): (usize, &WatermarkKey)| {
            let created = UNIX_EPOCH + Duration::from_millis(key.created_ms());
            let created = humantime::format_rfc3339_seconds(created).to_string();
            KeyInfo { id: key.id(), created, active: index == 0 }
        };
        Ok(KeysResponse { keys: keys.iter().enumerate().map(describe).collect() })
    }

    /// Activates a new key, and lists the keys. If `retire` is given and does not list the active
    /// key, nothing changes.
    ///
    /// # Errors
    /// `retire` has an unknown id, or there is no quorum. Then a retry with `retire` is safe.
    pub async fn rotate_key(&self, retire: Option<&[KeyId]>) -> Result<KeysResponse> {
        self.require_lasting_ledger()?;
        let keys = self.keys(Consistency::Linearizable).await?.keys;
        let is_unknown = |id: &&KeyId| keys.iter().all(|key| key.id != **id);
        if let Some(&id) = retire.into_iter().flatten().find(is_unknown) {
            return Err(ServiceError::UnknownKey { id });
        }
        let active = keys.first().map(|key| key.id);
        if active.zip(retire).is_none_or(|(active, retire)| retire.contains(&active)) {
            self.replace_key(active).await?;
        }
        self.keys(Consistency::Linearizable).await
    }

    /// Returns the key for a new watermark, and creates the first one. This is never a key that
    /// was retired before the call.
    pub(super) async fn active_watermark_key(&self) -> Result<WatermarkKey> {
        self.deps().ledger.catch_up().await?;
        if let Some(key) = self.watermark_keys().await?.into_iter().next() {
            return Ok(key);
        }
        self.replace_key(None).await?;
        // Read the key back, because another node may have committed its own key first.
        Ok(self.watermark_keys().await?.into_iter().next().ok_or(SubmitError::NotReady)?)
    }

    /// Adds a backup's watermark keys as retired keys. Returns the number of keys in the request.
    ///
    /// # Errors
    /// A key is invalid or cannot be decrypted, and nothing was added. Or there is no quorum.
    pub async fn restore_watermark_keys(&self, request: &WatermarkKeysRequest) -> Result<usize> {
        self.require_lasting_ledger()?;
        let mut keys = Vec::new();
        if !request.sealed.is_empty() {
            let open = |secret| WatermarkKey::open_all(&request.sealed, &request.ids, &secret);
            let secrets = self.deps().secret.secrets();
            keys = secrets
                .into_iter()
                .chain([ClusterSecret::public()])
                .find_map(open)
                .ok_or(ServiceError::WrongSecret)?;
        }
        for key in &request.plain {
            keys.push(WatermarkKey::try_from(key.clone())?);
        }
        let Some((_, retired)) = keys.split_first() else { return Ok(0) };
        // A ledger without keys gets a new one, because the backup's active key may have been
        // retired later. So does a ledger whose active key is retired in the backup.
        let active = self.keys(Consistency::Linearizable).await?.keys.first().map(|key| key.id);
        if active.is_none_or(|active| retired.iter().any(|key| key.id() == active)) {
            self.replace_key(active).await?;
        }
        let commands = keys.into_iter().map(|key| Command::AddWatermarkKey { key });
        Ok(self.propose(commands.collect()).await?.len())
    }

    /// Returns the keys in this node's ledger, the active one first.
    pub(super) async fn watermark_keys(&self) -> Result<Vec<WatermarkKey>> {
        self.read(Consistency::Stale, |ledger| ledger.watermark_keys()).await
    }

    /// Activates a new key, unless another request has already replaced the key `replaces`.
    async fn replace_key(&self, replaces: Option<KeyId>) -> Result<()> {
        let key = WatermarkKey::generate();
        self.propose(vec![Command::RotateWatermarkKey { key, replaces }]).await.map(drop)
    }

    /// Commits idempotent commands in order, and waits until this node has applied them. Runs to
    /// completion even if this future is dropped.
    pub(super) async fn propose(&self, commands: Vec<Command>) -> Result<Vec<Outcome>> {
        let service = self.clone();
        self.detached("propose", async move {
            let ledger = &service.deps().ledger;
            let mut outcomes = Vec::new();
            for chunk in commands.chunks(COMMANDS_MAX) {
                outcomes.extend(ledger.propose(chunk.to_vec()).await?);
            }
            ledger.barrier().await?;
            Ok(outcomes)
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::Ordering;

    use super::super::testing::TestService;
    use super::*;

    async fn restore(service: &Service, keys: &[WatermarkKey]) -> Vec<WatermarkKey> {
        let plain = keys.iter().cloned().map(String::from).collect();
        let request = WatermarkKeysRequest { plain, ..Default::default() };
        assert_eq!(service.restore_watermark_keys(&request).await.unwrap(), keys.len());
        service.watermark_keys().await.unwrap()
    }

    #[tokio::test]
    async fn repeated_rotation_request_rotates_once() {
        let TestService { service, ledger, .. } = TestService::new();
        let mut retire = Vec::new();
        for count in 1..=3 {
            let keys = service.rotate_key(Some(&retire)).await.unwrap().keys;
            assert_eq!(service.rotate_key(Some(&retire)).await.unwrap().keys, keys);
            assert!(keys.len() == count && !retire.contains(&keys[0].id));
            retire = vec![keys[0].id];
        }
        assert_eq!(service.rotate_key(None).await.unwrap().keys.len(), 4);
        let unknown = service.rotate_key(Some(&[KeyId(7)])).await;
        assert!(matches!(unknown, Err(ServiceError::UnknownKey { .. })));
        assert_eq!(ledger.records(), []);
    }

    #[tokio::test]
    async fn node_that_may_have_missed_a_rotation_does_not_use_its_key() {
        let TestService { service, ledger, .. } = TestService::new();
        service.active_watermark_key().await.unwrap();
        ledger.without_quorum.store(true, Ordering::SeqCst);
        assert!(service.active_watermark_key().await.is_err());
    }

    #[tokio::test]
    async fn any_number_of_keys_is_restored_and_none_becomes_active() {
        let service = TestService::new().service;
        let old: Vec<_> = (0..=COMMANDS_MAX).map(|_| WatermarkKey::generate()).collect();
        let keys = restore(&service, &old).await;
        assert_eq!(keys[1..], old);
        assert_eq!(restore(&service, &keys[..2]).await, keys, "its own backup changes nothing");
        let newer = [WatermarkKey::generate(), keys[0].clone()];
        assert!(!newer.contains(&restore(&service, &newer).await[0]));
    }
}
