//! Caches the embedder and the detector of each watermark key.

use std::convert::Infallible;
use std::sync::{Arc, OnceLock};

use quick_cache::sync::Cache;
use stegcluster_cluster::watermark_key::WatermarkKey;
use stegcluster_types::Digest;
use stegcluster_watermark::{Detector, Embedder, Key};

/// How many codecs are cached. The number of keys has no limit, but their memory must have one.
const CODECS_MAX: usize = 4;

/// Caches a [`WatermarkCodec`] for each recently used key.
pub(super) struct WatermarkCodecs {
    /// Indexed by the digest of the key, because key ids are short enough to collide.
    codecs: Cache<Digest, Arc<WatermarkCodec>>,
}

/// The embedder and detector for one key. Each is built lazily, which takes a few milliseconds.
#[derive(Default)]
pub(super) struct WatermarkCodec {
    embedder: OnceLock<Embedder>,
    detector: OnceLock<Arc<Detector>>,
}

impl Default for WatermarkCodecs {
    fn default() -> Self {
        // So small a cache has one shard, which any `CODECS_MAX` keys can share.
        Self { codecs: Cache::new(CODECS_MAX) }
    }
}

impl WatermarkCodecs {
    /// Returns the codec for `key`, creating it on first use.
    pub fn get(&self, key: &WatermarkKey) -> Arc<WatermarkCodec> {
        let digest = Digest::sha256(key.as_bytes());
        let Ok(codec) =
            self.codecs.get_or_insert_with(&digest, || Ok::<_, Infallible>(Arc::default()));
        codec
    }
}

impl WatermarkCodec {
    /// Returns the embedder, building it on first use. `key` must be the same in every call.
    pub fn embedder(&self, key: &WatermarkKey) -> &Embedder {
        self.embedder.get_or_init(|| Embedder::new(&Key::new(*key.as_bytes())))
    }

    /// Returns the detector, building it on first use. `key` must be the same in every call.
    pub fn detector(&self, key: &WatermarkKey) -> Arc<Detector> {
        Arc::clone(self.detector.get_or_init(|| Detector::new(&Key::new(*key.as_bytes())).into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_codecs_are_all_kept_and_others_are_dropped() {
        let codecs = WatermarkCodecs::default();
        let add = |_| Arc::downgrade(&codecs.get(&WatermarkKey::generate()));
        let mut added: Vec<_> = (0..CODECS_MAX).map(add).collect();
        assert!(added.iter().all(|codec| codec.strong_count() == 1));
        added.extend((0..3 * CODECS_MAX).map(add));
        assert!(added.iter().filter(|codec| codec.strong_count() > 0).count() <= CODECS_MAX);

        let key = WatermarkKey::generate();
        assert!(Arc::ptr_eq(&codecs.get(&key), &codecs.get(&key)));
    }
}
