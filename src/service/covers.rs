//! Built-in images: the default cover, its enlargements, and the test dataset.

use std::sync::{OnceLock, PoisonError};
use std::time::Duration;

use bytes::Bytes;

use super::{Result, Service, ServiceError, cost};
use crate::imaging::synthetic;
use crate::pool::JobCost;
use crate::record::Digest;
use crate::stego::{self, StegoError};

/// Maximum size of an enlarged cover to cache. Few requests need larger ones.
const CACHED_BYTES_MAX: usize = 16 << 20;
const DATASET_LEN: usize = 50;
/// The cost of generating a test image.
const DATASET_COST: JobCost = JobCost { work: 500_000, bytes: 0 };

/// The test images, generated lazily. About 30 MB in total.
static DATASET: [OnceLock<Bytes>; DATASET_LEN] = [const { OnceLock::new() }; DATASET_LEN];

impl Service {
    /// Returns the default cover with its area doubled `doublings` times, and its digest.
    ///
    /// # Errors
    /// The pool rejected the job, or the cover cannot be read.
    pub(super) async fn default_cover(
        &self,
        doublings: u32,
        timeout: Duration,
    ) -> Result<(Bytes, Digest)> {
        let cover = self.deps().default_cover.clone();
        if doublings == 0 {
            return Ok((cover, self.inner.default_cover_sha256));
        }
        let cache = || self.inner.enlarged_covers.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(cached) = cache().get(&doublings) {
            return Ok(cached.clone());
        }
        let info = self.probe(&cover).await?;
        let raster_bytes = info.raster_bytes << doublings;
        let cost = JobCost {
            work: info.pixels << doublings,
            bytes: raster_bytes + cost::encoding_bytes(raster_bytes),
        };
        let job = move |_| {
            let cover = stego::enlarge(&cover, doublings)?;
            let sha256 = Digest::sha256(&cover);
            Ok::<_, StegoError>((cover, sha256))
        };
        let output = self.run_job(cost, timeout, job).await??;
        if output.0.len() <= CACHED_BYTES_MAX {
            cache().insert(doublings, output.clone());
        }
        Ok(output)
    }

    /// Returns the built-in image `index` as a PNG.
    ///
    /// # Errors
    /// [`ServiceError::NoSuchImage`], or the pool rejected the job.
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
        let output = self.run_job(DATASET_COST, self.deps().queue_timeout, job).await?;
        let image = output.ok_or_else(missing)?;
        Ok(slot.get_or_init(|| image).clone())
    }
}
