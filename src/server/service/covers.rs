//! Built-in images: the default cover, its enlargements, and the test dataset.

use std::sync::OnceLock;

use bytes::Bytes;
use stegcluster_imaging::cache::Cacheable;
use stegcluster_imaging::synthetic;
use stegcluster_stego::StegoError;
use stegcluster_types::Digest;

use super::{Result, Service, ServiceError, cost};

const DATASET_LEN: usize = 50;
/// The memory for generating a test image.
const DATASET_JOB_BYTES: u64 = 4 << 20;

/// The test images, generated lazily. About 30 MB in total.
static DATASET: [OnceLock<Bytes>; DATASET_LEN] = [const { OnceLock::new() }; DATASET_LEN];

/// An enlarged default cover, as a PNG.
struct EnlargedCover {
    file: Bytes,
    sha256: Digest,
}

impl Cacheable for EnlargedCover {
    fn bytes(&self) -> usize {
        self.file.len()
    }
}

impl Service {
    /// Returns the default cover after [`stegcluster_stego::enlarge`] with these `steps`, and its
    /// digest.
    pub(super) async fn default_cover(&self, steps: u32) -> Result<(Bytes, Digest)> {
        let cover = self.deps().default_cover.clone();
        if steps == 0 {
            return Ok((cover, self.inner.default_cover_sha256));
        }
        let key = [&self.inner.default_cover_sha256.0[..], &steps.to_be_bytes()];
        let key = Digest::sha256_parts(key);
        let cache = self.deps().covers.clone();
        if let Some(cached) = cache.peek::<EnlargedCover>(key) {
            return Ok((cached.file.clone(), cached.sha256));
        }
        let info = *self.read_header(cover.clone()).await?.info();
        let cost = cost::enlarge(&info, steps);
        let load = move || {
            let file = stegcluster_stego::enlarge(&cover, steps)?;
            Ok::<_, StegoError>(EnlargedCover { sha256: Digest::sha256(&file), file })
        };
        let enlarged = self.run_job(cost, move |_| cache.get_or_load(key, load)).await??;
        Ok((enlarged.file.clone(), enlarged.sha256))
    }

    /// Returns true if `cover` is the default cover, or a test image that this node has served.
    pub(super) fn is_built_in(&self, cover: &Bytes, sha256: Digest) -> bool {
        sha256 == self.inner.default_cover_sha256
            || DATASET.iter().any(|slot| slot.get() == Some(cover))
    }

    /// Returns the built-in image `index` as a PNG.
    pub async fn dataset(&self, index: &str) -> Result<Bytes> {
        let missing = || ServiceError::NoSuchImage {
            index: index.chars().take(20).collect(),
            count: DATASET_LEN as u8,
        };
        let number: u8 = index.parse().map_err(|_| missing())?;
        let slot = DATASET.get(usize::from(number)).ok_or_else(missing)?;
        if let Some(image) = slot.get() {
            return Ok(image.clone());
        }
        // Concurrent requests may both generate the image. The results are identical.
        let job = move |_| synthetic::dataset(number);
        let output = self.run_job(DATASET_JOB_BYTES, job).await?;
        let image = output.ok_or_else(missing)?;
        Ok(slot.get_or_init(|| image).clone())
    }
}
