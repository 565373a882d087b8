//! What embeds into pixels keep in the cover cache: the decoded cover, its cost map, and the
//! compressed rows below a small plain payload. No output depends on what the cache holds.

use std::sync::{Arc, OnceLock};

use ::png::Filter;
use bytes::Bytes;

use super::method::adaptive::{self, CostMap};
use crate::imaging::cache::{Cached, Covers};
use crate::imaging::decode::{CoverFile, Picture, Shape, Source};
use crate::imaging::metadata::{Ancillary, Metadata};
use crate::imaging::png::{self, Tail};
use crate::imaging::{ImageError, jpeg_artifacts, pdq};
use crate::record::{Digest, Fingerprint};

/// A decoded, upright cover.
pub(crate) struct Prepared {
    pub picture: Picture,
    /// The perceptual hash. `None` if the cover has too little detail to be recognised.
    pub looks: Option<Fingerprint>,
    sha256: Digest,
    ancillary: Ancillary,
    was_jpeg: OnceLock<bool>,
}

impl Prepared {
    /// Decodes a cover and turns it upright.
    ///
    /// # Errors
    /// If the image cannot be decoded.
    pub fn open(cover: &CoverFile<'_>) -> Result<Self, ImageError> {
        let mut source = Source::open(cover.bytes)?;
        let ancillary = source.ancillary();
        let picture = source.decode_upright()?;
        let looks = pdq::looks_of(&picture).fingerprint();
        Ok(Self { picture, looks, sha256: cover.sha256, ancillary, was_jpeg: OnceLock::new() })
    }

    /// Returns the HILL cost of each colour sample.
    pub fn costs(&self, covers: &Covers) -> Arc<CostMap> {
        covers.get_or_compute(self.sha256, || adaptive::costs(&self.picture))
    }

    /// Returns true if the cover's samples show that it was decoded from a JPEG.
    pub fn was_jpeg(&self) -> bool {
        *self.was_jpeg.get_or_init(|| jpeg_artifacts::was_jpeg(&self.picture))
    }

    /// Returns the cover as an ordinary PNG, with `top` in place of its first rows.
    pub fn encode(&self, top: Vec<u8>, metadata: Metadata) -> Bytes {
        let image = self.extend(top, self.picture.shape.height);
        png::encode_with(&image, Filter::Adaptive, self.ancillary.chunks(metadata))
    }

    /// Like [`Self::encode`], but faster, and the file's structure may reveal this program. That is
    /// acceptable only for a plain payload, which begins with a magic number anyway.
    pub fn encode_plain(&self, top: Vec<u8>, metadata: Metadata, covers: &Covers) -> Bytes {
        let (shape, chunks) = (self.picture.shape, self.ancillary.chunks(metadata));
        // Round up, so that payloads of similar sizes share a tail.
        let rows = ((top.len() / shape.row_bytes()) as u32).next_power_of_two();
        // Rows above a tail stay uncompressed, so they must be few.
        if rows > shape.height / 32 {
            return png::encode_with(&self.extend(top, shape.height), Filter::Up, chunks);
        }
        let key = Digest::of_parts([&self.sha256.0[..], &rows.to_be_bytes()]);
        let tail = covers.get_or_compute(key, || Tail::new(&self.picture, rows));
        tail.encode(&self.extend(top, rows).raster, chunks)
    }

    /// Appends the cover's next rows to `raster` until it has `height` rows.
    fn extend(&self, mut raster: Vec<u8>, height: u32) -> Picture {
        let shape = Shape { height, ..self.picture.shape };
        let rest = &self.picture.raster[raster.len()..height as usize * shape.row_bytes()];
        raster.reserve_exact(rest.len());
        raster.extend_from_slice(rest);
        Picture { shape, raster }
    }
}

impl Cached for Prepared {
    fn bytes(&self) -> usize {
        self.picture.raster.capacity() + self.ancillary.bytes()
    }
}

impl Cached for CostMap {
    fn bytes(&self) -> usize {
        size_of_val(self.as_slice())
    }
}
