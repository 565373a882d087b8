//! Caches the embedder and the detector of each watermark key. Begin with [`WatermarkCodecs`].

use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use stegcluster_host::auth::WatermarkKey;
use stegcluster_watermark::{Detector, Embedder, Key};

/// How many codecs are cached. The number of keys has no limit, but their memory must have one.
const CODECS_MAX: usize = 4;

/// Caches a [`WatermarkCodec`] for each recently used key, the most recent one first.
#[derive(Default)]
pub(super) struct WatermarkCodecs {
    codecs: Mutex<Vec<(WatermarkKey, Arc<WatermarkCodec>)>>,
}

/// The embedder and detector for one key. Each is built lazily, which takes a few milliseconds.
#[derive(Default)]
pub(super) struct WatermarkCodec {
    embedder: OnceLock<Embedder>,
    detector: OnceLock<Arc<Detector>>,
}

impl WatermarkCodecs {
    /// Returns the codec for `key`, creating it on first use.
    pub fn get(&self, key: &WatermarkKey) -> Arc<WatermarkCodec> {
        let mut codecs = self.codecs.lock().unwrap_or_else(PoisonError::into_inner);
        let cached = codecs.iter().position(|(existing, _)| existing == key);
        let codec = cached.map_or_else(Arc::default, |index| codecs.remove(index).1);
        codecs.insert(0, (key.clone(), Arc::clone(&codec)));
        codecs.truncate(CODECS_MAX);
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
