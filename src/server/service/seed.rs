//! The secret seed of an embed.
//!
//! A record has the hash of its stego image. Whoever could compute that image could test guesses of
//! the embedded file and the passphrase. So the image depends on a key that only the nodes have.
//! The seed is derived, not random, because a retry on any node must give the same image.

use std::cmp::Reverse;

use stegcluster_api::ident::{RecordId, TokenName};
use stegcluster_api::record::Record;
use stegcluster_cluster::submit::SubmitError;
use stegcluster_cluster::watermark_key::WatermarkKey;
use stegcluster_platform::auth::ClusterSecret;
use stegcluster_types::Digest;

use super::{Result, Service, ServiceError};

const SEED_LABEL: &[u8] = b"stegcluster embed seed";
/// How many watermark keys from before a record a retry tries. Each costs one embed. The record's
/// node may have missed a rotation.
const EARLIER_KEYS_MAX: usize = 3;

/// What identifies an embed. Another token or a test run gets another image for the same id.
pub(super) struct EmbedIdentity {
    pub id: RecordId,
    pub by: Option<TokenName>,
    pub test_run: Option<RecordId>,
}

/// The seed of one embed. It has no `Debug`, so that it cannot be logged.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Seed(Digest);

impl Seed {
    fn derive(key: &[u8; 32], embed: &EmbedIdentity) -> Self {
        let by = embed.by.as_ref().map_or("", TokenName::as_str);
        let test_run = embed.test_run.as_ref().map_or("", RecordId::as_str);
        // None of the three can contain a line break.
        let identity = [embed.id.as_str(), by, test_run].join("\n");
        Self(Digest::sha256_parts([SEED_LABEL, key.as_slice(), identity.as_bytes()]))
    }

    fn from_secret(secret: &ClusterSecret, embed: &EmbedIdentity) -> Self {
        Self::derive(&secret.derive(SEED_LABEL), embed)
    }

    pub fn as_bytes(&self) -> &[u8] {
        &self.0.0
    }
}

impl Service {
    /// Returns the seed for a new record. Prefers the active watermark key to the cluster secret,
    /// because the ledger keeps replaced keys. Creates a watermark key if this node has neither.
    pub(super) async fn new_seed(&self, embed: &EmbedIdentity) -> Result<Seed> {
        if let Some(seed) = self.seed_from_known_keys(embed).await? {
            return Ok(seed);
        }
        match self.seed_from_cluster(embed).await {
            // A node in solo mode makes no record, so this seed need not be repeatable. If the
            // quorum returns during this very embed, a retry with its id is rejected as a conflict.
            Err(ServiceError::Submit(SubmitError::Solo)) => {
                Ok(Seed::derive(WatermarkKey::generate().as_bytes(), embed))
            }
            seed => seed,
        }
    }

    async fn seed_from_cluster(&self, embed: &EmbedIdentity) -> Result<Seed> {
        // A node that is still joining gets its keys from the cluster.
        self.deps().ledger.catch_up().await?;
        if let Some(seed) = self.seed_from_known_keys(embed).await? {
            return Ok(seed);
        }
        Ok(Seed::derive(self.active_watermark_key().await?.as_bytes(), embed))
    }

    /// Returns the seeds with which `record` may have been made, the most likely one first.
    pub(super) async fn earlier_seeds(
        &self,
        embed: &EmbedIdentity,
        record: &Record,
    ) -> Result<Vec<Seed>> {
        self.deps().ledger.catch_up().await?;
        let mut keys = self.watermark_keys().await?;
        keys.sort_by_key(|key| Reverse(key.created_ms()));
        let (later, earlier) =
            keys.split_at(keys.partition_point(|key| key.created_ms() > record.time_ms));
        // Clocks differ, so the next key may be the right one.
        let likely = earlier.iter().take(EARLIER_KEYS_MAX).chain(later.last());
        let seeds = likely.map(|key| Seed::derive(key.as_bytes(), embed));
        // While the secret is being replaced, the record's node may have switched already.
        let secrets = self.deps().secret.secrets().into_iter();
        Ok(seeds.chain(secrets.map(|secret| Seed::from_secret(&secret, embed))).collect())
    }

    async fn seed_from_known_keys(&self, embed: &EmbedIdentity) -> Result<Option<Seed>> {
        let has_ledger = self.deps().ledger.ledger().is_some();
        let keys = if has_ledger { self.watermark_keys().await? } else { Vec::new() };
        let active = keys.first().map(WatermarkKey::as_bytes);
        let from_secret = || Some(Seed::from_secret(&self.deps().secret.secret()?, embed));
        Ok(active.map(|key| Seed::derive(key, embed)).or_else(from_secret))
    }
}
