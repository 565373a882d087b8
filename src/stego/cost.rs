//! Estimates the memory and the work of this crate's jobs. Change an estimate together with the buffers
//! that it counts. [`Codec::plan`](crate::Codec::plan) chooses the estimate for an embed.
//!
//! Measured peak memory for 3000x2000 RGB images, in bytes per pixel:
//! - Embed into a PNG: 9 (`lsb`), 20 (`adaptive`). A cover of pure noise adds 5 to 6.
//! - Embed into a JPEG at full capacity (12 megapixels): 11.5 from a JPEG, 14 from a PNG.
//! - Extract: 3.5 (PNG), 6.5 (JPEG).
//!
//! Unlike the estimates, these peaks include freed pages that the allocator retains.

use stegcluster_imaging::cost::BASE_WORK;
pub use stegcluster_imaging::cost::JobCost;
use stegcluster_imaging::decode::ImageInfo;
use stegcluster_imaging::png::encoding_bytes;
use stegcluster_types::Method;

use crate::enlarge::STEPS_PER_DOUBLING;
use crate::limits::{ROBUST_KEY_BYTES, ROBUST_SIDE_PIXELS_MIN};
use crate::payload::keys::{KEY_DERIVATION_BYTES, Passphrase};

/// The size of one DCT coefficient.
const COEFFICIENT_BYTES: u64 = size_of::<i16>() as u64;
/// Memory and work for a robust secret apart from its image, which is reduced to 1080x1080 at most.
const ROBUST_BYTES: u64 = 28 << 20;
const ROBUST_PIXELS: u64 = 10_000_000;
/// Memory for the check with real encoders, which use at most 1600x1600 pixels.
const ROBUST_CHECK_BYTES_MAX: u64 = 20 << 20;
/// The work for each pixel of an embed, in sixteenths of a `JobCost::work` unit.
const DECODING_WORK: u64 = 16;
/// Memory for the pixels and blocks that decide a cover's safe size.
const SAFETY_SAMPLE_BYTES: u64 = 4 << 20;

/// Estimates an embed of `secret_bytes` by `method`, which uses `bits` low bits of each sample.
pub(crate) fn embed(
    cover: &ImageInfo,
    secret_bytes: u64,
    method: Method,
    bits: u8,
    encrypted: bool,
) -> JobCost {
    if method == Method::Jpeg {
        return jpeg_embed(cover, secret_bytes, encrypted);
    }
    let raster = cover.raster_bytes;
    // The `*_work` values are per pixel, in sixteenths of a `JobCost::work` unit.
    // Only a JPEG's metadata is parsed. That of other formats is copied.
    let metadata = if cover.is_jpeg { cover.metadata_bytes } else { 0 };
    let decoding = if cover.pixels_cached { 0 } else { cover.decoding_bytes + metadata };
    let decoding_work = if cover.pixels_cached { 0 } else { DECODING_WORK };
    // An unencrypted payload that fits in the top 1/64 of the image is cheap: the raster is not
    // copied, and the remaining rows come compressed from the cache. The PNG encoder's memory is
    // still counted, in case of a cache miss.
    let carriers = secret_bytes.saturating_mul(8) / u64::from(bits.max(1));
    let is_at_top = !encrypted && carriers < cover.carriers / 64;
    let encoding = encoding_bytes(raster);
    // Embedding buffers are not counted, because they are freed before PNG encoding starts. The
    // exception is the cost map of `adaptive`.
    let (embedding, embedding_work) = match method {
        Method::Adaptive => (raster + encoding + 2 * cover.carriers, 112),
        _ if is_at_top => (encoding, if cover.pixels_cached { 1 } else { 12 }),
        _ => (raster + encoding, 12),
    };
    JobCost {
        bytes: decoding + embedding + secret_bytes + key_bytes(encrypted),
        work: BASE_WORK + cover.pixels * (decoding_work + embedding_work) / 16,
    }
}

/// Estimates an embed into the coefficients of a JPEG.
fn jpeg_embed(cover: &ImageInfo, secret_bytes: u64, encrypted: bool) -> JobCost {
    let estimate = if cover.is_jpeg { own_jpeg } else { converted_jpeg };
    let jpeg = estimate(cover, encrypted);
    let jpeg = JobCost { bytes: jpeg.bytes + secret_bytes, ..jpeg };
    // A JPEG holds at least one secret byte per 8x8 block. A larger unencrypted secret may be
    // embedded in a PNG instead, so the estimate must then allow for both formats.
    if encrypted || secret_bytes < cover.pixels / 64 {
        return jpeg;
    }
    let png = embed(cover, secret_bytes, Method::Lsb, 1, encrypted);
    JobCost { bytes: jpeg.bytes.max(png.bytes), work: jpeg.work.max(png.work) }
}

/// Estimates the part of [`jpeg_embed`] that depends on a cover that is a JPEG.
fn own_jpeg(cover: &ImageInfo, encrypted: bool) -> JobCost {
    let pixels = block_pixels(cover);
    let raster = cover.raster_bytes;
    let coefficients = cover.coefficient_bytes.unwrap_or(3 * raster);
    // The carriers and their costs take a byte per pixel.
    let reading = if cover.dct_cached { 0 } else { coefficients + pixels + cover.file_bytes };
    // The size of a cached file is unknown.
    let output = if cover.dct_cached { raster } else { 3 * cover.file_bytes };
    // New Huffman tables and a new salt need a copy of the luma.
    let bytes = reading + jpeg_working_bytes(cover, encrypted) + 2 * pixels + output;
    let work = pixels * if cover.dct_cached { 1 } else { 2 };
    JobCost { bytes, work: BASE_WORK + work }
}

/// Like [`own_jpeg`], for a cover in another format. The job has phases, and needs the memory of the
/// largest.
fn converted_jpeg(cover: &ImageInfo, encrypted: bool) -> JobCost {
    let pixels = block_pixels(cover);
    let converting = if cover.dct_cached { 0 } else { converting_bytes(cover) };
    let converted = converted_bytes(cover);
    let metadata = cover.metadata_bytes + copied_metadata_bytes(cover);
    let embedding = converted + jpeg_working_bytes(cover, encrypted) + metadata;
    let work = pixels * if cover.dct_cached { 1 } else { 4 };
    JobCost { bytes: converting.max(embedding), work: BASE_WORK + work }
}

/// Returns the largest temporary memory of an embed in a JPEG. The phases compute the costs (4 bytes
/// per pixel), derive the key, search the trellis, and apply the changes (6 at full capacity).
fn jpeg_working_bytes(cover: &ImageInfo, encrypted: bool) -> u64 {
    (6 * block_pixels(cover)).max(key_bytes(encrypted))
}

/// Returns the peak memory for decoding a cover and compressing it to a JPEG.
fn converting_bytes(cover: &ImageInfo) -> u64 {
    // Removing alpha or depth copies the raster. The new file is copied once more.
    let compressing = cover.carriers + converted_bytes(cover) + 2 * block_pixels(cover);
    let peak = (2 * cover.raster_bytes).max(compressing) + copied_metadata_bytes(cover);
    peak.max(cover.decoding_bytes)
}

/// Returns an upper bound for the metadata that a decoded cover keeps. Decoding holds it three times.
fn copied_metadata_bytes(cover: &ImageInfo) -> u64 {
    cover.file_bytes.min(cover.decoding_bytes.saturating_sub(cover.raster_bytes) / 3)
}

/// Returns the memory of the JPEG that is made from a cover. Per pixel, it has 3 bytes of coefficients,
/// 2 of unquantised ones, 1.5 for the carriers and their costs, and under 1.5 of file.
fn converted_bytes(cover: &ImageInfo) -> u64 {
    8 * block_pixels(cover)
}

/// Returns the pixels of an image that is padded to whole JPEG MCUs.
fn block_pixels(image: &ImageInfo) -> u64 {
    u64::from(image.width.next_multiple_of(16)) * u64::from(image.height.next_multiple_of(16))
}

/// Estimates the cost of computing the safe sizes.
pub fn capacity(image: &ImageInfo) -> JobCost {
    if image.is_jpeg {
        return JobCost { bytes: image.decoding_bytes, work: BASE_WORK + image.pixels / 2 };
    }
    // The cost map has two bytes per carrier, and is computed from a copy of one byte per carrier.
    let assessing = image.raster_bytes + 3 * image.carriers + SAFETY_SAMPLE_BYTES;
    JobCost { bytes: converting_bytes(image).max(assessing), work: BASE_WORK + 5 * image.pixels }
}

/// Estimates a robust embed. The job has phases, and needs the memory of the largest.
pub(crate) fn robust_embed(cover: &ImageInfo, secret_bytes: u64) -> JobCost {
    let pixels = block_pixels(cover);
    // A lossless cover gets no chroma subsampling. Even a JPEG may be compressed again.
    let luma_coefficients = COEFFICIENT_BYTES * pixels;
    let chroma_coefficients = 2 * luma_coefficients / if cover.is_lossy { 4 } else { 1 };
    let block_tables = pixels / 4;
    let converted = luma_coefficients + chroma_coefficients + block_tables;
    let coefficients = converted.max(cover.coefficient_bytes.unwrap_or(0));
    // Writing copies the luma coefficients, and enlarges the change to the image's width.
    let enlarged = 4 * pixels.min(1080 * u64::from(cover.width.max(cover.height)));
    let writing = coefficients + luma_coefficients + enlarged;
    let compressing = cover.carriers + 5 * pixels;
    // The result is decoded for its check.
    let checking = if cover.is_jpeg { cover.decoding_bytes } else { coefficients } + pixels;
    let sending = pixels + ROBUST_CHECK_BYTES_MAX.min(8 * pixels);
    let files = 3 * if cover.is_jpeg { cover.file_bytes.max(pixels / 3) } else { pixels * 2 / 3 };
    let held = files + cover.metadata_bytes + ROBUST_BYTES;
    let converting = cover.decoding_bytes.max(2 * cover.raster_bytes) + cover.metadata_bytes;
    let embedding = held + writing.max(compressing).max(checking).max(sending);
    JobCost {
        bytes: embedding.max(converting).max(ROBUST_KEY_BYTES) + 2 * secret_bytes,
        work: ROBUST_PIXELS + 3 * pixels,
    }
}

/// Estimates the test of a cover for a robust secret. Text takes several times as long as this, but
/// a header does not reveal it.
pub fn robust_capacity(cover: &ImageInfo) -> JobCost {
    let embed = robust_embed(cover, 0);
    JobCost { work: embed.work + 2 * ROBUST_PIXELS, ..embed }
}

/// Estimates an extraction, which reads the whole image once for each reading of the `passphrase`.
pub fn extract(image: &ImageInfo, passphrase: Option<&Passphrase>) -> JobCost {
    let readings = passphrase.map_or(1, |it| it.readings().count() as u64);
    let cost = reading(image, passphrase.is_some());
    JobCost { work: readings * cost.work, ..cost }
}

/// Estimates one attempt at an extraction. With a passphrase, it may end with the search
/// for a robust secret. That is rare, so it counts for the memory, but not for the work.
fn reading(image: &ImageInfo, encrypted: bool) -> JobCost {
    let reading = match image.coefficient_bytes {
        // The coefficients are freed before the pixels are decoded and copied for a robust secret.
        Some(coefficients) => {
            let pixels = if encrypted { image.decoding_bytes + image.raster_bytes } else { 0 };
            pixels.max(coefficients + 2 * image.pixels + 3 * image.file_bytes)
        }
        None => image.decoding_bytes + 5 * image.carriers,
    };
    let bytes = reading + key_bytes(encrypted);
    // The luma is held while the key is derived. The reader then needs a part of it between bars, and
    // ten reduced planes.
    let frame_bytes = 4 * image.pixels.min(1080 * 1080);
    let may_be_robust = encrypted && image.width.min(image.height) >= ROBUST_SIDE_PIXELS_MIN;
    let robust_bytes =
        if may_be_robust { 2 * image.pixels + ROBUST_KEY_BYTES + 3 * frame_bytes } else { 0 };
    JobCost { bytes: bytes.max(robust_bytes), work: BASE_WORK + image.pixels }
}

/// Estimates a comparison of two images: both are decoded, and the map of changes has one byte
/// per pixel.
pub fn compare(cover: &ImageInfo, image: &ImageInfo) -> JobCost {
    let pixels = cover.pixels + image.pixels;
    let map_bytes = image.pixels + encoding_bytes(image.pixels);
    let bytes = cover.decoding_bytes + image.decoding_bytes + map_bytes;
    JobCost { bytes, work: BASE_WORK + pixels }
}

/// Estimates [`enlarge`](crate::enlarge()) with these `steps`.
pub fn enlarge(cover: &ImageInfo, steps: u32) -> JobCost {
    let doublings = steps.div_ceil(STEPS_PER_DOUBLING);
    let raster_bytes = cover.raster_bytes << doublings;
    JobCost { work: cover.pixels << doublings, bytes: raster_bytes + encoding_bytes(raster_bytes) }
}

/// Returns the memory for key derivation.
fn key_bytes(encrypted: bool) -> u64 {
    if encrypted { KEY_DERIVATION_BYTES } else { 0 }
}

#[cfg(test)]
mod tests {
    use stegcluster_imaging::decode::Shape;

    use super::*;

    fn photo(is_cached: bool) -> ImageInfo {
        let shape = Shape { colours: 3, ..Shape::grey(2000, 1000) };
        ImageInfo { pixels_cached: is_cached, ..ImageInfo::new(&shape, true) }
    }

    #[test]
    fn cached_cover_costs_less_and_adaptive_costs_more() {
        let estimate = |cached, method| embed(&photo(cached), 1000, method, 1, false);
        let (new, cached) = (estimate(false, Method::Lsb), estimate(true, Method::Lsb));
        assert!(cached.work * 20 < new.work && cached.bytes < new.bytes);
        let adaptive = estimate(true, Method::Adaptive);
        assert!(adaptive.work > new.work && adaptive.bytes > 15 * 2_000_000);
        let large = embed(&photo(true), 700_000, Method::Lsb, 1, false);
        assert!(large.work > 10 * cached.work && large.bytes > cached.bytes + 6_000_000);
    }

    #[test]
    fn jpeg_from_another_format_allows_for_the_decoder() {
        let heic = ImageInfo { decoding_bytes: 200 << 20, ..photo(false) };
        let estimate = |cover| embed(&cover, 1000, Method::Jpeg, 1, true).bytes;
        assert!(estimate(heic) > heic.decoding_bytes);
        assert!(estimate(ImageInfo { dct_cached: true, ..heic }) < 64 << 20);
    }

    #[test]
    fn jpegs_of_12_megapixels_fit_a_node_with_512_mib() {
        const JOB_BYTES_MAX: u64 = 192 << 20;
        let shape = Shape { colours: 3, ..Shape::grey(4032, 3024) };
        let png = ImageInfo { file_bytes: 25 << 20, ..ImageInfo::new(&shape, true) };
        let coefficient_bytes = Some(png.pixels * 13 / 4);
        let jpeg = ImageInfo { is_jpeg: true, coefficient_bytes, file_bytes: 5 << 20, ..png };
        for cover in [png, jpeg] {
            assert!(embed(&cover, 200_000, Method::Jpeg, 1, true).bytes < JOB_BYTES_MAX);
        }
        assert!(reading(&jpeg, true).bytes < JOB_BYTES_MAX);
    }

    #[test]
    fn robust_estimates_include_the_key() {
        let small = ImageInfo::new(&Shape::grey(200, 200), true);
        assert!(reading(&small, true).bytes > ROBUST_KEY_BYTES);
        // The smallest node has 64 MiB for its requests.
        assert!(reading(&photo(false), true).bytes < 60 << 20);
        assert!(reading(&small, false).bytes < 1 << 20);
        assert!(robust_embed(&small, 10).bytes > ROBUST_KEY_BYTES);
    }

    #[test]
    fn a_robust_secret_in_12_megapixels_fits_a_node_of_512_mib() {
        let shape = Shape { colours: 3, ..Shape::grey(4000, 3000) };
        // A progressive JPEG without chroma subsampling needs the most.
        let camera = ImageInfo {
            is_jpeg: true,
            is_lossy: true,
            file_bytes: 6_000_000,
            coefficient_bytes: Some(75_000_000),
            decoding_bytes: 120_000_000,
            ..ImageInfo::new(&shape, true)
        };
        for cost in [robust_embed(&camera, 4096), reading(&camera, true)] {
            assert!(cost.bytes + camera.file_bytes < 192 << 20, "{cost:?}");
        }
    }

    #[test]
    fn nothing_overflows() {
        let shape =
            Shape { width: 1 << 14, height: 1 << 14, colours: 3, alpha: true, sample_bytes: 2 };
        let huge = ImageInfo { is_jpeg: true, ..ImageInfo::new(&shape, false) };
        for method in [Method::Lsb, Method::Adaptive, Method::Jpeg] {
            let estimate = embed(&huge, 64 << 20, method, 4, true);
            assert!(estimate.bytes < 1 << 36, "{estimate:?}");
        }
        assert!(reading(&huge, true).bytes < 1 << 35);
    }
}
