//! Estimates the memory and the work of marking and tracing. Change an estimate together with the
//! buffers that it counts.

use stegcluster_imaging::cost::BASE_WORK;
pub use stegcluster_imaging::cost::JobCost;
use stegcluster_imaging::decode::ImageInfo;
use stegcluster_imaging::png::encoding_bytes;

use crate::mark::copy::CopyOptions;
use crate::mark::embed::PLANNING_SIDE_MAX;
use crate::verify::original::{CHROMA_BYTES, FEATURES_BYTES};

/// Memory and work for watermark detection, excluding the image's decoding.
const SEARCH_BYTES: u64 = 88 << 20;
const SEARCH_PIXELS: u64 = 10_000_000;
/// The most pixels that are kept of one original.
const ORIGINAL_PIXELS_MAX: u64 = 1750 * 1750;
/// Memory for calibrating a watermark, for each pixel of the image that it uses.
const PLANNING_BYTES_PER_PIXEL: u64 = 17;
const PLANNING_BYTES_MAX: u64 = PLANNING_BYTES_PER_PIXEL * (PLANNING_SIDE_MAX as u64).pow(2);
/// Memory and work for checking a watermark, which uses at most 1024x1024 pixels. A page takes the
/// most, because it is also read with its original.
const CHECK_BYTES_PER_PIXEL: u64 = 36;
const CHECK_BYTES_MAX: u64 = CHECK_BYTES_PER_PIXEL << 20;
const CHECK_PIXELS: u64 = 2_000_000;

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
pub fn mark(image: &ImageInfo, options: &CopyOptions, is_cached: bool) -> JobCost {
    let pixels = image.pixels;
    let raster = image.raster_bytes;
    let file = image.file_bytes;
    // The two layers and the mask are interpolated to the image's width, for either orientation.
    let rows = 4700 * u64::from(image.width.max(image.height));
    let planning =
        2 * pixels + (2 * pixels).max(PLANNING_BYTES_MAX.min(PLANNING_BYTES_PER_PIXEL * pixels));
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
pub fn trace(image: &ImageInfo, originals: &[ImageInfo], keys: u64) -> JobCost {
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
    let kept = |it: &ImageInfo| {
        (it.pixels.min(ORIGINAL_PIXELS_MAX) + FEATURES_BYTES) * layers(it) + CHROMA_BYTES
    };
    let phases = originals.iter().map(|original| decoding(original) + 4 * ORIGINAL_PIXELS_MAX);
    let bytes = phases.fold(decoding(image).max(2 * image.pixels + SEARCH_BYTES), u64::max);
    let searches = keys + originals.len() as u64;
    let original_pixels: u64 = originals.iter().map(|it| it.pixels).sum();
    JobCost {
        bytes: bytes + originals.iter().map(kept).sum::<u64>(),
        work: BASE_WORK + image.pixels + original_pixels + SEARCH_PIXELS * searches,
    }
}

/// Estimates one job that first does `search`, from [`trace`], and then `copy`, from [`mark`]. The
/// decoded image stays in memory during the search.
pub fn search_and_copy(image: &ImageInfo, search: JobCost, copy: JobCost) -> JobCost {
    let searching = image.raster_bytes + 2 * image.pixels + SEARCH_BYTES;
    JobCost { bytes: searching.max(search.bytes).max(copy.bytes), work: search.work + copy.work }
}

#[cfg(test)]
mod tests {
    use stegcluster_imaging::decode::Shape;

    use super::*;

    fn png() -> ImageInfo {
        ImageInfo::new(&Shape { colours: 3, ..Shape::grey(4032, 3024) }, true)
    }

    #[test]
    fn jpeg_of_12_megapixels_fits_a_node_with_512_mib() {
        const JOB_BYTES_MAX: u64 = 192 << 20;
        // A JPEG without chroma subsampling needs the most.
        let coefficient_bytes = Some(png().pixels * 25 / 4);
        let jpeg = ImageInfo { is_jpeg: true, coefficient_bytes, file_bytes: 5 << 20, ..png() };
        assert!(mark(&jpeg, &CopyOptions::default(), false).bytes < JOB_BYTES_MAX);
        assert!(trace(&jpeg, &[jpeg], 1).bytes < JOB_BYTES_MAX);
    }

    #[test]
    fn search_and_copy_in_one_job_also_holds_the_raster() {
        let image = png();
        let search = trace(&image, &[], 1);
        let copy = mark(&image, &CopyOptions::default(), false);
        let both = search_and_copy(&image, search, copy);
        assert!(both.bytes >= search.bytes + image.raster_bytes && both.bytes >= copy.bytes);
    }
}
