//! Pictures that the node itself provides: its own cover, enlarged if a secret needs more room, and
//! the built-in test pictures.

use std::sync::{OnceLock, PoisonError};
use std::time::Duration;

use bytes::Bytes;

use super::{Service, ServiceError, cost};
use crate::imaging::synthetic;
use crate::pool::Need;
use crate::record::Digest;
use crate::stego::{self, StegoError};

/// Largest enlarged cover that is kept, in bytes. Few requests need larger ones.
const KEPT_BYTES_MAX: usize = 16 << 20;
/// How many test pictures there are.
const TEST_PICTURES: usize = 50;
/// The cost of making a test picture.
const TEST_PICTURE: Need = Need { cost: 500_000, bytes: 0 };

/// The test pictures, each made on first use. All of them take some 30 MB.
static MADE: [OnceLock<Bytes>; TEST_PICTURES] = [const { OnceLock::new() }; TEST_PICTURES];

impl Service {
    /// Returns the node's own cover after `doublings` doublings of its size, and its digest.
    ///
    /// # Errors
    /// The pool refused the job, or the cover cannot be read.
    pub(super) async fn own_cover(
        &self,
        doublings: u32,
        patience: Duration,
    ) -> Result<(Bytes, Digest), ServiceError> {
        let cover = self.parts().default_cover.clone();
        if doublings == 0 {
            return Ok((cover, self.inner.default_cover_sha256));
        }
        let kept = || self.inner.own_covers.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(found) = kept().get(&doublings) {
            return Ok(found.clone());
        }
        let appraisal = self.appraise(&cover).await?;
        let raster_bytes = appraisal.raster_bytes << doublings;
        let need = Need {
            cost: appraisal.pixels << doublings,
            bytes: raster_bytes + cost::encoding_bytes(raster_bytes),
        };
        let make = move |_| {
            let cover = stego::enlarged(&cover, doublings)?;
            let sha256 = Digest::of(&cover);
            Ok::<_, StegoError>((cover, sha256))
        };
        let made = self.on_codec(need, patience, make).await??;
        if made.0.len() <= KEPT_BYTES_MAX {
            kept().insert(doublings, made.clone());
        }
        Ok(made)
    }

    /// Returns the built-in picture `index` as a PNG.
    ///
    /// # Errors
    /// [`ServiceError::NoSuchPicture`], or the pool refused the job.
    pub async fn dataset(&self, index: &str) -> Result<Bytes, ServiceError> {
        let missing = || ServiceError::NoSuchPicture {
            index: index.chars().take(20).collect(),
            count: TEST_PICTURES as u8,
        };
        let number: u8 = index.parse().map_err(|_| missing())?;
        let place = MADE.get(usize::from(number)).ok_or_else(missing)?;
        if let Some(picture) = place.get() {
            return Ok(picture.clone());
        }
        // Two requests at once may both make the picture, with the same result.
        let make = move |_| synthetic::dataset(number);
        let made = self.on_codec(TEST_PICTURE, self.parts().patience, make).await?;
        let picture = made.ok_or_else(missing)?;
        Ok(place.get_or_init(|| picture).clone())
    }
}
