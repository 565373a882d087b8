//! The cache entries of the spatial-domain methods: a decoded cover, its cost map, and its
//! pre-compressed lower rows. Caching never changes the output.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use stegcluster_imaging::cache::{Cacheable, CoverCache};
use stegcluster_imaging::decode::{Image, ImageFile};
use stegcluster_imaging::hidden::clear_hidden_colours;
use stegcluster_imaging::loss::Loss;
use stegcluster_imaging::metadata::{ImageMetadata, MetadataPolicy};
use stegcluster_imaging::png::{self, DeflatedTail, Filter};
use stegcluster_imaging::{ImageError, jpeg_artifacts, pdq};
use stegcluster_types::{Digest, PdqHash};

use super::embed;
use super::method::adaptive::{self, CostMap};
use super::payload::keys::MasterKey;
use super::safety::{NoSafeSize, SafeSize, pixels};

/// The top rows are rounded up by at most this part of the image.
const TAIL_STEPS_MIN: u32 = 8;
/// A graphic uses a cached tail only if the top rows are at most this part of it.
const GRAPHIC_TOP_DIVISOR: u32 = 32;
/// A smaller image is treated like a graphic, because the descriptions of two codes would enlarge
/// it.
const PHOTO_BYTES_MIN: usize = 128 * 1024;

/// A decoded, upright cover.
pub(crate) struct PixelCover {
    pub image: Image,
    /// The perceptual hash. `None` if the cover has too little detail to be recognised.
    pub pdq: Option<PdqHash>,
    /// What the decoded image lacks, compared with the cover's file.
    decoding_losses: Vec<Loss>,
    /// True if the compression of the cover's file has discarded detail.
    pub is_lossy: bool,
    sha256: Digest,
    metadata: ImageMetadata,
    can_become_grey: OnceLock<bool>,
    safe_size: OnceLock<SafeSize>,
    has_open_payload: OnceLock<bool>,
}

impl PixelCover {
    /// Decodes a cover, applies its EXIF orientation, and clears the colours under transparency.
    pub fn open(mut source: ImageFile<'_>, sha256: Digest) -> Result<Self, ImageError> {
        let metadata = source.metadata();
        let losses = source.conversion_losses();
        let is_lossy = source.is_lossy();
        let mut image = source.decode_upright()?;
        clear_hidden_colours(&mut image);
        let pdq = pdq::hash_image(&image).hash();
        Ok(Self::new(image, pdq, losses, is_lossy, sha256, metadata))
    }

    fn new(
        image: Image,
        pdq: Option<PdqHash>,
        decoding_losses: Vec<Loss>,
        is_lossy: bool,
        sha256: Digest,
        metadata: ImageMetadata,
    ) -> Self {
        Self {
            image,
            pdq,
            decoding_losses,
            is_lossy,
            sha256,
            metadata,
            can_become_grey: OnceLock::new(),
            safe_size: OnceLock::new(),
            has_open_payload: OnceLock::new(),
        }
    }

    /// Returns this cover with one channel, if it is a grey image that is stored as RGB. Changes to
    /// that channel add no colour. Returns `None` if the cover has a profile, which needs RGB.
    pub fn as_grey(&self, cache: &CoverCache) -> Option<Arc<Self>> {
        let check = || !self.metadata.has_profile() && pixels::is_grey_as_colour(&self.image);
        if !self.can_become_grey.get_or_init(check) {
            return None;
        }
        let key = Digest::sha256_parts([&self.sha256.0[..], b"grey"]);
        Some(cache.get_or_compute(key, || {
            let image = pixels::to_grey(&self.image);
            Self::new(
                image,
                self.pdq,
                self.decoding_losses.clone(),
                self.is_lossy,
                key,
                self.metadata.clone(),
            )
        }))
    }

    /// Returns the HILL cost of each colour sample.
    pub fn costs(&self, cache: &CoverCache) -> Arc<CostMap> {
        cache.get_or_compute(self.sha256, || adaptive::costs(&self.image))
    }

    /// Returns the safe size for the method `adaptive`. `costs` must be [`Self::costs`].
    pub fn safe_size(&self, costs: &[u16]) -> SafeSize {
        *self.safe_size.get_or_init(|| {
            if jpeg_artifacts::was_jpeg(&self.image) {
                return Err(NoSafeSize::DecodedJpeg);
            }
            if self.is_lossy {
                return Err(NoSafeSize::DecodedLossy);
            }
            pixels::safe_size(&self.image, costs)
        })
    }

    /// Returns the [`Self::safe_size`] that an embed with a passphrase has, without caching
    /// anything.
    pub fn safe_size_uncached(&self) -> SafeSize {
        let cache = CoverCache::new(0);
        let grey = self.as_grey(&cache);
        let cover = grey.as_deref().unwrap_or(self);
        cover.safe_size(&cover.costs(&cache))
    }

    /// Returns true if the cover has a payload that needs no passphrase.
    pub fn has_open_payload(&self) -> bool {
        *self.has_open_payload.get_or_init(|| {
            embed::has_plain_payload(&self.image)
                || embed::has_keyed_payload(&self.image, &MasterKey::well_known())
        })
    }

    /// Returns the cover as an ordinary PNG, with `top` in place of its first rows.
    pub fn encode(&self, top: Vec<u8>, policy: MetadataPolicy) -> Bytes {
        let image = self.extend(top);
        png::encode_with(&image, Filter::Adaptive, self.metadata.for_stego(policy).0.chunks())
    }

    /// Returns what a stego PNG lacks, compared with the cover's file.
    pub fn losses(&self, policy: MetadataPolicy) -> Vec<Loss> {
        let (_, mut removed) = self.metadata.for_stego(policy);
        removed.retain(|loss| !self.decoding_losses.contains(loss));
        [self.decoding_losses.clone(), removed].concat()
    }

    /// A faster [`Self::encode`], whose PNG structure may reveal that stegcluster wrote the file.
    /// Use it only for unencrypted payloads, whose magic number reveals that anyway.
    pub fn encode_plain(&self, top: Vec<u8>, policy: MetadataPolicy, cache: &CoverCache) -> Bytes {
        let shape = self.image.shape;
        let chunks = self.metadata.for_stego(policy).0.chunks();
        // The unchanged lower rows are cached in compressed form. Round up the number of top rows,
        // so that payloads of similar size share a cache entry.
        let changed = (top.len() / shape.row_bytes()) as u32;
        let step_max = shape.height.div_ceil(TAIL_STEPS_MIN);
        let rows =
            changed.next_power_of_two().min(changed.next_multiple_of(step_max)).min(shape.height);
        // The top rows are compressed like a photo. Many of them would make a graphic much larger.
        let is_like_graphic =
            || self.image.raster.len() < PHOTO_BYTES_MIN || png::is_graphic(&self.image);
        if rows > shape.height / GRAPHIC_TOP_DIVISOR && is_like_graphic() {
            return png::encode_with(&self.extend(top), Filter::Up, chunks);
        }
        let key = Digest::sha256_parts([&self.sha256.0[..], &rows.to_be_bytes()]);
        let tail = cache.get_or_compute(key, || DeflatedTail::new(&self.image, rows));
        let unchanged = &self.image.raster[top.len()..rows as usize * shape.row_bytes()];
        tail.encode(&[&top, unchanged], chunks)
    }

    /// Appends the cover's remaining rows to `raster`.
    fn extend(&self, mut raster: Vec<u8>) -> Image {
        let shape = self.image.shape;
        let rest = &self.image.raster[raster.len()..];
        raster.reserve_exact(rest.len());
        raster.extend_from_slice(rest);
        Image { shape, raster }
    }
}

impl Cacheable for PixelCover {
    fn bytes(&self) -> usize {
        self.image.raster.capacity() + self.metadata.bytes()
    }
}
