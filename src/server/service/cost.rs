//! Estimates the memory and CPU work of a job before it starts. The estimates use only image
//! headers, and assume worst-case content.
//!
//! Measured peak memory for 3000x2000 RGB images, in bytes per pixel:
//! - Embed into a PNG: 9 (`lsb`), 11 (`spread`), 20 (`adaptive`). A report adds 3.6, and a cover of
//!   pure noise adds 5 to 6.
//! - Embed into a JPEG at full capacity (12 megapixels): 11.5 from a JPEG, 14 from a PNG.
//! - Extract: 3.5 (PNG), 6.5 (JPEG).
//!
//! Unlike the estimates, these peaks include freed pages that the allocator retains.

use stegcluster_api::recipients::LIST_BYTES_MAX;
use stegcluster_imaging::decode::{self, ImageInfo};
use stegcluster_stego::limits::{ROBUST_KEY_BYTES, ROBUST_SIDE_PIXELS_MIN};
use stegcluster_types::Method;
use stegcluster_watermark::CopyOptions;

use crate::scheduler::pool::JobCost;

/// Fixed overhead of every job: digests, keys and the ledger record.
const BASE_WORK: u64 = 20_000;
/// Memory and work for watermark detection, excluding the image's decoding.
const SEARCH_BYTES: u64 = 88 << 20;
const SEARCH_PIXELS: u64 = 10_000_000;
/// The most pixels that are kept of one original.
const ORIGINAL_PIXELS_MAX: u64 = 1750 * 1750;
/// Memory for the reduced chroma of one image.
const CHROMA_BYTES: u64 = 1 << 20;
/// Memory for one image in a report: its JPEG, and that in base64 in a growing page.
const PREVIEW_BYTES_MAX: u64 = 8 << 20;
/// Memory for calibrating a watermark, which uses at most 1800x1800 pixels.
const PLANNING_BYTES_MAX: u64 = 17 * 1800 * 1800;
/// Memory and work for checking a watermark, which uses at most 1024x1024 pixels. A page takes the
/// most, because it is also read with its original.
const CHECK_BYTES_PER_PIXEL: u64 = 36;
const CHECK_BYTES_MAX: u64 = CHECK_BYTES_PER_PIXEL << 20;
const CHECK_PIXELS: u64 = 2_000_000;
/// Memory and work for a robust secret apart from its image, which is reduced to 1080x1080 at most.
const ROBUST_BYTES: u64 = 28 << 20;
const ROBUST_PIXELS: u64 = 10_000_000;
/// Memory for the check with real encoders, which use at most 1600x1600 pixels.
const ROBUST_CHECK_BYTES_MAX: u64 = 20 << 20;

/// The work for each pixel of an embed, in sixteenths of a `JobCost::work` unit.
const DECODING_WORK: u64 = 16;
const REPORTING_WORK: u64 = 128;
/// Memory for the pixels and blocks that decide a cover's safe size.
const SAFETY_SAMPLE_BYTES: u64 = 4 << 20;
/// The work of reading a header on a codec thread.
pub(super) const PROBE_WORK: u64 = 100_000;

/// Estimates the cost of reading the header of `file`.
pub(super) fn probe(file: &[u8]) -> JobCost {
    JobCost { bytes: decode::probe_bytes(file).unwrap_or(0), work: PROBE_WORK }
}

/// Estimates an embed of `secret_bytes` by `method`, which uses `bits` low bits of each sample.
pub(super) fn embed(
    cover: &ImageInfo,
    secret_bytes: u64,
    method: Method,
    bits: u8,
    encrypted: bool,
    report: bool,
) -> JobCost {
    if method == Method::Jpeg {
        return jpeg_embed(cover, secret_bytes, encrypted, report);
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
        Method::Spread => (raster + encoding, 32),
        Method::Adaptive => (raster + encoding + 2 * cover.carriers, 112),
        _ if is_at_top => (encoding, if cover.pixels_cached { 1 } else { 12 }),
        _ => (raster + encoding, 12),
    };
    let reporting = if report { 4 * raster } else { 0 };
    let reporting_work = if report { REPORTING_WORK } else { 0 };
    JobCost {
        bytes: decoding + embedding + reporting + secret_bytes + key_bytes(encrypted),
        work: BASE_WORK + cover.pixels * (decoding_work + embedding_work + reporting_work) / 16,
    }
}

/// Estimates an embed into the coefficients of a JPEG.
fn jpeg_embed(cover: &ImageInfo, secret_bytes: u64, encrypted: bool, report: bool) -> JobCost {
    let estimate = if cover.is_jpeg { own_jpeg } else { converted_jpeg };
    let jpeg = estimate(cover, encrypted, report);
    let jpeg = JobCost { bytes: jpeg.bytes + secret_bytes, ..jpeg };
    // A JPEG holds at least one secret byte per 8x8 block. A larger unencrypted secret may be
    // embedded in a PNG instead, so the estimate must then allow for both formats.
    if encrypted || secret_bytes < cover.pixels / 64 {
        return jpeg;
    }
    let png = embed(cover, secret_bytes, Method::Lsb, 1, encrypted, report);
    JobCost { bytes: jpeg.bytes.max(png.bytes), work: jpeg.work.max(png.work) }
}

/// Estimates the part of [`jpeg_embed`] that depends on a cover that is a JPEG.
fn own_jpeg(cover: &ImageInfo, encrypted: bool, report: bool) -> JobCost {
    let pixels = block_pixels(cover);
    let raster = cover.raster_bytes;
    let coefficients = cover.coefficient_bytes.unwrap_or(3 * raster);
    // The carriers and their costs take a byte per pixel.
    let reading = if cover.dct_cached { 0 } else { coefficients + pixels + cover.file_bytes };
    // The size of a cached file is unknown.
    let output = if cover.dct_cached { raster } else { 3 * cover.file_bytes };
    // New Huffman tables and a new salt need a copy of the luma.
    let bytes = reading + jpeg_working_bytes(cover, encrypted) + 2 * pixels + output;
    let reporting = if report { 6 * raster } else { 0 };
    let work = pixels * if cover.dct_cached { 1 } else { 2 } + pixels * if report { 8 } else { 0 };
    JobCost { bytes: bytes + reporting, work: BASE_WORK + work }
}

/// Like [`own_jpeg`], for a cover in another format. The job has phases, and needs the memory of the
/// largest.
fn converted_jpeg(cover: &ImageInfo, encrypted: bool, report: bool) -> JobCost {
    let pixels = block_pixels(cover);
    let converting = if cover.dct_cached { 0 } else { converting_bytes(cover) };
    let converted = converted_bytes(cover);
    let metadata = cover.metadata_bytes + copied_metadata_bytes(cover);
    let embedding = converted + jpeg_working_bytes(cover, encrypted) + metadata;
    let reporting =
        if report { converted + cover.decoding_bytes + 4 * cover.raster_bytes } else { 0 };
    let work = pixels * if cover.dct_cached { 1 } else { 4 } + pixels * if report { 8 } else { 0 };
    JobCost { bytes: converting.max(embedding).max(reporting), work: BASE_WORK + work }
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
pub(super) fn capacity(image: &ImageInfo) -> JobCost {
    if image.is_jpeg {
        return JobCost { bytes: image.decoding_bytes, work: BASE_WORK + image.pixels / 2 };
    }
    // The cost map has two bytes per carrier, and is computed from a copy of one byte per carrier.
    let assessing = image.raster_bytes + 3 * image.carriers + SAFETY_SAMPLE_BYTES;
    JobCost { bytes: converting_bytes(image).max(assessing), work: BASE_WORK + 5 * image.pixels }
}

/// Estimates a robust embed. The job has phases, and needs the memory of the largest.
pub(super) fn robust_embed(cover: &ImageInfo, secret_bytes: u64, report: bool) -> JobCost {
    let pixels = block_pixels(cover);
    // A lossless cover gets no chroma subsampling. Even a JPEG may be compressed again.
    let converted = pixels * if cover.is_lossy { 13 } else { 25 } / 4;
    let coefficients = converted.max(cover.coefficient_bytes.unwrap_or(0));
    // Writing copies the luma coefficients, and enlarges the change to the image's width.
    let enlarged = 4 * pixels.min(1080 * u64::from(cover.width.max(cover.height)));
    let writing = coefficients + 2 * pixels + enlarged;
    let compressing = cover.carriers + 5 * pixels;
    // The result is decoded for its check.
    let checking = if cover.is_jpeg { cover.decoding_bytes } else { coefficients } + pixels;
    let sending = pixels + ROBUST_CHECK_BYTES_MAX.min(8 * pixels);
    let files = 3 * if cover.is_jpeg { cover.file_bytes.max(pixels / 3) } else { pixels * 2 / 3 };
    let held = files + cover.metadata_bytes + ROBUST_BYTES;
    let converting = cover.decoding_bytes.max(2 * cover.raster_bytes) + cover.metadata_bytes;
    let reporting = if report { cover.decoding_bytes + 5 * cover.raster_bytes } else { 0 };
    let embedding = held + writing.max(compressing).max(checking).max(sending);
    JobCost {
        bytes: embedding.max(converting).max(reporting).max(ROBUST_KEY_BYTES) + 2 * secret_bytes,
        work: ROBUST_PIXELS + pixels * if report { 11 } else { 3 },
    }
}

/// Estimates the test of a cover for a robust secret. Text takes several times as long as this, but
/// a header does not reveal it.
pub(super) fn robust_capacity(cover: &ImageInfo) -> JobCost {
    let embed = robust_embed(cover, 0, false);
    JobCost { work: embed.work + 2 * ROBUST_PIXELS, ..embed }
}

/// Estimates an extraction that reads the whole image. With a passphrase, it may end with the search
/// for a robust secret. That is rare, so it counts for the memory, but not for the work.
pub(super) fn extract(image: &ImageInfo, encrypted: bool) -> JobCost {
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

/// What watermarking needs for one kind of image.
struct MarkPhases {
    /// Memory for the prepared image, which all phases after decoding hold.
    host_bytes: u64,
    decoding_bytes: u64,
    /// Memory for encoding, decoding and checking one copy.
    copying_bytes: u64,
    work_per_pixel: u64,
}

/// Estimates the cost of watermarking, with the check of the copy. `is_cached` is true if the
/// prepared image is cached. The job has phases, and needs the memory of the largest.
pub(super) fn mark(image: &ImageInfo, options: &CopyOptions, is_cached: bool) -> JobCost {
    let pixels = image.pixels;
    let raster = image.raster_bytes;
    let file = image.file_bytes;
    // The two layers and the mask are interpolated to the image's width, for either orientation.
    let rows = 4700 * u64::from(image.width.max(image.height));
    let planning = 2 * pixels + (2 * pixels).max(PLANNING_BYTES_MAX.min(17 * pixels));
    let checking = CHECK_BYTES_MAX.min(CHECK_BYTES_PER_PIXEL * pixels);
    let phases = match image.coefficient_bytes {
        // The copy's luma coefficients are freed before its samples are checked.
        Some(coefficients) if options.keeps_jpeg() => MarkPhases {
            host_bytes: coefficients + file,
            decoding_bytes: coefficients + 4 * file,
            copying_bytes: 2 * file + pixels + checking.max(2 * pixels),
            work_per_pixel: 1,
        },
        _ => MarkPhases {
            host_bytes: raster + file,
            decoding_bytes: image.decoding_bytes.max(2 * raster),
            copying_bytes: raster + encoding_bytes(raster).max(10 * pixels) + checking,
            work_per_pixel: 4,
        },
    };
    // The mask of a graphic has 2 bytes per pixel.
    let copying = phases.copying_bytes + 2 * pixels;
    let bytes = if is_cached {
        copying
    } else {
        phases.decoding_bytes.max(phases.host_bytes + planning.max(copying))
    };
    let preparing_work = if is_cached { 0 } else { 2 * pixels + CHECK_PIXELS };
    let work = BASE_WORK + pixels * phases.work_per_pixel + preparing_work;
    JobCost { bytes: bytes + rows + image.metadata_bytes, work }
}

/// Estimates a trace with `keys` keys. The images are downscaled first, so most of the work is
/// independent of their size. The `originals` are decoded one by one, before the image.
pub(super) fn trace(image: &ImageInfo, originals: &[ImageInfo], keys: u64) -> JobCost {
    let decoding = |image: &ImageInfo| {
        let luma = 3 * image.pixels + 3 * image.file_bytes + 256 * u64::from(image.width);
        match image.coefficient_bytes {
            Some(_) if originals.is_empty() => luma,
            // `luma` already has the luma's own coefficients.
            Some(coefficients) => {
                luma + coefficients.saturating_sub(2 * image.pixels) + CHROMA_BYTES
            }
            None => image.decoding_bytes.max(image.raster_bytes + image.pixels) + CHROMA_BYTES,
        }
    };
    // A transparent original is kept on two backgrounds.
    let layers = |it: &ImageInfo| if it.is_jpeg { 1 } else { 2 };
    let kept = |it: &ImageInfo| it.pixels.min(ORIGINAL_PIXELS_MAX) * layers(it) + CHROMA_BYTES;
    let phases = originals.iter().map(|original| decoding(original) + 4 * ORIGINAL_PIXELS_MAX);
    let bytes = phases.fold(decoding(image).max(2 * image.pixels + SEARCH_BYTES), u64::max);
    let searches = keys + originals.len() as u64;
    let original_pixels: u64 = originals.iter().map(|it| it.pixels).sum();
    JobCost {
        bytes: bytes + originals.iter().map(kept).sum::<u64>(),
        work: BASE_WORK + image.pixels + original_pixels + SEARCH_PIXELS * searches,
    }
}

/// Estimates the page of a report, which decodes `images` one by one, and keeps a preview of each.
pub(super) fn report(images: &[ImageInfo]) -> JobCost {
    // A preview is made from an upright, opaque copy in 8-bit RGB.
    let previewing = |it: &ImageInfo| it.decoding_bytes.max(2 * it.raster_bytes + 3 * it.pixels);
    let kept = PREVIEW_BYTES_MAX * (images.len() as u64 + 1);
    JobCost {
        bytes: images.iter().map(previewing).max().unwrap_or(0) + kept,
        work: BASE_WORK + 2 * images.iter().map(|it| it.pixels).sum::<u64>(),
    }
}

/// Estimates the parsing of a list of recipients.
pub(super) fn recipients(list_bytes: usize) -> JobCost {
    /// A line of two bytes becomes an entry with a string of its own, in vectors that double.
    const BYTES_PER_BYTE: u64 = 96;
    let bytes = list_bytes.min(LIST_BYTES_MAX) as u64;
    JobCost { bytes: BYTES_PER_BYTE * bytes, work: BASE_WORK + 16 * bytes }
}

/// Estimates one job that first does `search`, from [`trace`], and then `copy`, from [`mark`]. The
/// decoded image stays in memory during the search.
pub(super) fn search_and_copy(image: &ImageInfo, search: JobCost, copy: JobCost) -> JobCost {
    let searching = image.raster_bytes + 2 * image.pixels + SEARCH_BYTES;
    JobCost { bytes: searching.max(search.bytes).max(copy.bytes), work: search.work + copy.work }
}

/// Estimates a comparison of two images: both are decoded, and the map of changes has one byte
/// per pixel.
pub(super) fn compare(cover: &ImageInfo, image: &ImageInfo) -> JobCost {
    let pixels = cover.pixels + image.pixels;
    let map_bytes = image.pixels + encoding_bytes(image.pixels);
    let bytes = cover.decoding_bytes + image.decoding_bytes + map_bytes;
    JobCost { bytes, work: BASE_WORK + pixels }
}

/// Returns the memory for key derivation (Argon2id uses 19 MiB).
fn key_bytes(encrypted: bool) -> u64 {
    if encrypted { 20 << 20 } else { 0 }
}

/// Returns the memory for encoding a PNG, excluding its raster. For incompressible data, the `png`
/// crate buffers both a deflate stream (up to 12 bits per byte) and an uncompressed fallback.
pub(super) fn encoding_bytes(raster_bytes: u64) -> u64 {
    raster_bytes * 5 / 2
}

/// Returns the memory for a response with a file of `file_bytes`. A JSON response also holds the
/// file as base64 while it is written.
pub(super) fn response_bytes(file_bytes: u64, as_json: bool) -> u64 {
    if as_json { file_bytes + file_bytes / 3 * 4 + 4096 } else { file_bytes }
}

/// Raises `cost.bytes` to at least the memory that the response needs. Assumes an output file as
/// large as the raster.
pub(super) fn with_response(cost: JobCost, cover: &ImageInfo, as_json: bool) -> JobCost {
    JobCost { bytes: cost.bytes.max(response_bytes(cover.raster_bytes, as_json)), ..cost }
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
        let estimate = |cached, method| embed(&photo(cached), 1000, method, 1, false, false);
        let (new, cached) = (estimate(false, Method::Lsb), estimate(true, Method::Lsb));
        assert!(cached.work * 20 < new.work && cached.bytes < new.bytes);
        let adaptive = estimate(true, Method::Adaptive);
        assert!(adaptive.work > new.work && adaptive.bytes > 15 * 2_000_000);
        let large = embed(&photo(true), 700_000, Method::Lsb, 1, false, false);
        assert!(large.work > 10 * cached.work && large.bytes > cached.bytes + 6_000_000);
        let report = embed(&photo(true), 1000, Method::Lsb, 1, false, true);
        assert!(report.work > new.work);
    }

    #[test]
    fn jpeg_from_another_format_allows_for_the_decoder() {
        let heic = ImageInfo { decoding_bytes: 200 << 20, ..photo(false) };
        let estimate = |cover| embed(&cover, 1000, Method::Jpeg, 1, true, false).bytes;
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
            assert!(embed(&cover, 200_000, Method::Jpeg, 1, true, false).bytes < JOB_BYTES_MAX);
        }
        assert!(extract(&jpeg, true).bytes < JOB_BYTES_MAX);
        let full_chroma = ImageInfo { coefficient_bytes: Some(png.pixels * 25 / 4), ..jpeg };
        assert!(mark(&full_chroma, &CopyOptions::default(), false).bytes < JOB_BYTES_MAX);
        assert!(trace(&full_chroma, &[full_chroma], 1).bytes < JOB_BYTES_MAX);
    }

    #[test]
    fn search_and_copy_in_one_job_also_holds_the_raster() {
        let image = photo(false);
        let search = trace(&image, &[], 1);
        let copy = mark(&image, &CopyOptions::default(), false);
        let both = search_and_copy(&image, search, copy);
        assert!(both.bytes >= search.bytes + image.raster_bytes && both.bytes >= copy.bytes);
    }

    #[test]
    fn robust_estimates_include_the_key() {
        let small = ImageInfo::new(&Shape::grey(200, 200), true);
        assert!(extract(&small, true).bytes > ROBUST_KEY_BYTES);
        // The smallest node has 64 MiB for its requests.
        assert!(extract(&photo(false), true).bytes < 60 << 20);
        assert!(extract(&small, false).bytes < 1 << 20);
        assert!(robust_embed(&small, 10, false).bytes > ROBUST_KEY_BYTES);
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
        for cost in [robust_embed(&camera, 4096, false), extract(&camera, true)] {
            assert!(cost.bytes + camera.file_bytes < 192 << 20, "{cost:?}");
        }
    }

    #[test]
    fn nothing_overflows() {
        let shape =
            Shape { width: 1 << 14, height: 1 << 14, colours: 3, alpha: true, sample_bytes: 2 };
        let huge = ImageInfo { is_jpeg: true, ..ImageInfo::new(&shape, false) };
        for method in [Method::Lsb, Method::Spread, Method::Adaptive, Method::Jpeg] {
            let estimate = embed(&huge, 64 << 20, method, 4, true, true);
            assert!(estimate.bytes < 1 << 36, "{estimate:?}");
        }
        assert!(extract(&huge, true).bytes < 1 << 35);
    }
}
