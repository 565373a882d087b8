//! The memory and the CPU time that a job needs. Begin with [`JobCost`].
//!
//! Each codec estimates its own jobs, before they start. An estimate uses only the headers of the images,
//! and assumes the worst content.

use crate::decode::ImageInfo;

/// Fixed overhead of every job: digests, keys and the ledger record.
pub const BASE_WORK: u64 = 20_000;
/// Memory for one image in a report: its JPEG, and that in base64 in a growing page.
const PREVIEW_BYTES_MAX: u64 = 8 << 20;

/// The work and the memory that a job needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct JobCost {
    /// Estimated CPU time. One unit is the time to decode and compress one pixel.
    pub work: u64,
    /// The job's peak memory, in bytes.
    pub bytes: u64,
}

/// Estimates the cost of reading the header of `file`.
#[cfg(feature = "subprocess")]
pub fn probe(file: &[u8]) -> JobCost {
    const PROBE_WORK: u64 = 100_000;
    JobCost { bytes: crate::decode::probe_bytes(file).unwrap_or(0), work: PROBE_WORK }
}

/// Estimates the cost of the pixel digest of `file`, whose header is `info`.
#[cfg(feature = "subprocess")]
pub fn pixel_digest(file: &[u8], info: &ImageInfo) -> JobCost {
    let header = probe(file);
    if info.is_lossy {
        return header;
    }
    JobCost { bytes: header.bytes.max(info.decoding_bytes), work: header.work + info.pixels }
}

/// Estimates a page that decodes `images` one by one, and keeps a preview of each.
pub fn previews(images: &[ImageInfo]) -> JobCost {
    // A preview is made from an upright, opaque copy in 8-bit RGB.
    let previewing = |it: &ImageInfo| it.decoding_bytes.max(2 * it.raster_bytes + 3 * it.pixels);
    let kept = PREVIEW_BYTES_MAX * (images.len() as u64 + 1);
    JobCost {
        bytes: images.iter().map(previewing).max().unwrap_or(0) + kept,
        work: BASE_WORK + 2 * images.iter().map(|it| it.pixels).sum::<u64>(),
    }
}
