//! Estimates the peak memory of each kind of job, in bytes, from the headers of its images.
//!
//! A job holds its decoded image, and some more bytes for each pixel. Those figures add up the
//! buffers of its codec for the worst content, which is noise, and cover the response too. Raise
//! one when its codec gets another buffer.

use stegcluster_delivery::recipients::LIST_BYTES_MAX;
use stegcluster_imaging::decode::{self, ImageInfo};
use stegcluster_stego::STEPS_PER_DOUBLING;
use stegcluster_types::Method;

const MIB: u64 = 1 << 20;
/// Argon2's memory for an ordinary passphrase.
const KEY_BYTES: u64 = 20 * MIB;
/// Argon2's memory for a robust secret. Once the key is known, the writer's planes take less.
const ROBUST_BYTES: u64 = stegcluster_stego::limits::ROBUST_KEY_BYTES;
/// The key and the reduced images of the search for a robust secret.
const ROBUST_SEARCH_BYTES: u64 = 46 * MIB;
/// The search for watermarks, which works on a reduced image.
const SEARCH_BYTES: u64 = 88 * MIB;
/// What a trace keeps of an original, for each background on which it is shown.
pub const ORIGINAL_BYTES: u64 = 7 * MIB;
/// The check of a copy works on at most a megapixel.
const CHECK_BYTES_PER_PIXEL: u64 = 36;
const CHECK_BYTES_MAX: u64 = 32 * MIB;
/// The watermark is scaled to the longer side of an image, however short the other one is.
const WATERMARK_BYTES_PER_COLUMN: u64 = 4700;
/// One image in a report: its JPEG, and that in base64 in a growing page.
const PREVIEW_BYTES: u64 = 8 * MIB;

/// What each job needs for a pixel, besides its decoded image: see [`with_image`]. A job that works
/// on the DCT coefficients of a JPEG has a figure of its own.
mod bytes_per_pixel {
    pub const EMBED: u64 = 11;
    pub const EMBED_ADAPTIVE: u64 = 17;
    pub const EMBED_COEFFICIENTS: u64 = 9;
    pub const ROBUST: u64 = 9;
    pub const ROBUST_COEFFICIENTS: u64 = 5;
    pub const CAPACITY: u64 = 11;
    pub const EXTRACT: u64 = 15;
    pub const EXTRACT_COEFFICIENTS: u64 = 5;
    pub const COMPARE: u64 = 4;
    pub const ENLARGE: u64 = 8;
    pub const MARK: u64 = 16;
    pub const MARK_COEFFICIENTS: u64 = 4;
    pub const TRACE_READING: u64 = 1;
    /// The search for a watermark or for a robust secret.
    pub const SEARCH: u64 = 2;
    /// That search in an embed, beside the cover's costs and the stego image.
    pub const COVER_SEARCH: u64 = 7;
    pub const PREVIEW: u64 = 6;
}

/// Returns the memory of a job that holds `image` and `bytes_per_pixel` more. That figure is for
/// 8-bit RGB, and grows with alpha and depth.
fn with_image(image: &ImageInfo, bytes_per_pixel: u64) -> u64 {
    const JPEG_MCU_SIDE: u32 = 16;
    // Rewriting a JPEG also takes copies of its file.
    let jpeg = image.coefficient_bytes.map_or(0, |bytes| bytes + 3 * image.file_bytes);
    let padded = |side: u32| u64::from(side.next_multiple_of(JPEG_MCU_SIDE));
    let rgb_pixels = (padded(image.width) * padded(image.height)).max(image.raster_bytes / 3);
    let working = image.raster_bytes.max(jpeg) + bytes_per_pixel * rgb_pixels;
    working.max(image.decoding_bytes) + image.metadata_bytes
}

/// Returns true if a job can work on the DCT coefficients of `image`, which takes less than its
/// pixels.
fn has_coefficients(image: &ImageInfo) -> bool {
    image.coefficient_bytes.is_some()
}

/// Reading a header takes memory only in a decoder process.
pub fn probe(file: &[u8]) -> u64 {
    decode::probe_bytes(file).unwrap_or(0)
}

pub fn pixel_digest(file: &[u8], image: &ImageInfo) -> u64 {
    if image.is_lossy { probe(file) } else { probe(file).max(image.decoding_bytes) }
}

pub fn embed(cover: &ImageInfo, method: Method, secret_bytes: u64, is_encrypted: bool) -> u64 {
    let per_pixel = match method {
        Method::Adaptive => bytes_per_pixel::EMBED_ADAPTIVE,
        Method::Jpeg if has_coefficients(cover) => bytes_per_pixel::EMBED_COEFFICIENTS,
        _ => bytes_per_pixel::EMBED,
    };
    with_image(cover, per_pixel) + secret_bytes + if is_encrypted { KEY_BYTES } else { 0 }
}

/// Estimates the step of an ordinary embed that searches the cover for a robust secret.
pub fn cover_search(cover: &ImageInfo, secret_bytes: u64) -> u64 {
    with_image(cover, bytes_per_pixel::COVER_SEARCH) + secret_bytes + ROBUST_SEARCH_BYTES
}

/// Estimates a robust embed, or the test of a cover for one.
pub fn robust(cover: &ImageInfo) -> u64 {
    let per_pixel = if has_coefficients(cover) {
        bytes_per_pixel::ROBUST_COEFFICIENTS
    } else {
        bytes_per_pixel::ROBUST
    };
    // While the robust key is derived, the cover is first searched for an ordinary secret, and then
    // reduced. For a small cover, that other key is the larger part.
    with_image(cover, per_pixel).max(with_image(cover, 1) + KEY_BYTES) + ROBUST_BYTES
}

pub fn capacity(cover: &ImageInfo) -> u64 {
    with_image(cover, if cover.is_jpeg { 0 } else { bytes_per_pixel::CAPACITY })
}

pub fn extract(image: &ImageInfo, is_encrypted: bool) -> u64 {
    let per_pixel = if has_coefficients(image) {
        bytes_per_pixel::EXTRACT_COEFFICIENTS
    } else {
        bytes_per_pixel::EXTRACT
    };
    let reading = with_image(image, per_pixel);
    if is_encrypted {
        (reading + KEY_BYTES).max(bytes_per_pixel::SEARCH * image.pixels + ROBUST_SEARCH_BYTES)
    } else {
        reading
    }
}

pub fn compare(cover: &ImageInfo, image: &ImageInfo) -> u64 {
    cover.decoding_bytes + image.decoding_bytes + bytes_per_pixel::COMPARE * image.pixels
}

/// Estimates [`stegcluster_stego::enlarge`] with these `steps`.
pub fn enlarge(cover: &ImageInfo, steps: u32) -> u64 {
    with_image(cover, bytes_per_pixel::ENLARGE) << steps.div_ceil(STEPS_PER_DOUBLING)
}

/// `keeps_jpeg` is true if the copy of a JPEG is a JPEG.
pub fn mark(image: &ImageInfo, keeps_jpeg: bool) -> u64 {
    let per_pixel = if keeps_jpeg && has_coefficients(image) && !image.has_unusual_curve {
        bytes_per_pixel::MARK_COEFFICIENTS
    } else {
        bytes_per_pixel::MARK
    };
    with_image(image, per_pixel)
        + (CHECK_BYTES_PER_PIXEL * image.pixels).min(CHECK_BYTES_MAX)
        + WATERMARK_BYTES_PER_COLUMN * u64::from(image.width.max(image.height))
}

/// The `originals` are decoded and reduced one by one, before the image.
pub fn trace(image: &ImageInfo, originals: &[ImageInfo]) -> u64 {
    let reading = |image: &ImageInfo| match image.coefficient_bytes {
        Some(bytes) if !image.has_unusual_curve => bytes + image.pixels + 3 * image.file_bytes,
        _ => with_image(image, bytes_per_pixel::TRACE_READING),
    };
    let reducing = originals.iter().map(|original| reading(original) + 2 * ORIGINAL_BYTES).max();
    let searching = reading(image).max(bytes_per_pixel::SEARCH * image.pixels + SEARCH_BYTES);
    let backgrounds: u64 = originals.iter().map(|it| if it.has_alpha { 2 } else { 1 }).sum();
    searching.max(reducing.unwrap_or(0)) + backgrounds * ORIGINAL_BYTES
}

/// Returns how many layers of references a trace may hold, if a node has `spare_bytes` for jobs
/// beside it. Each costs [`ORIGINAL_BYTES`].
pub fn reference_layers(spare_bytes: u64) -> usize {
    const LAYERS_MAX: u64 = 16;
    let left_to_small_jobs = spare_bytes / 4;
    ((spare_bytes - left_to_small_jobs) / ORIGINAL_BYTES).min(LAYERS_MAX) as usize
}

/// A report decodes its `images` one by one, and keeps a preview of each.
pub fn report(images: &[ImageInfo]) -> u64 {
    let previewing = images.iter().map(|image| with_image(image, bytes_per_pixel::PREVIEW)).max();
    previewing.unwrap_or(0) + PREVIEW_BYTES * (images.len() as u64 + 1)
}

/// A line of two bytes becomes an entry with a string of its own, in vectors that double.
pub fn recipients(list_bytes: usize) -> u64 {
    96 * (list_bytes as u64).min(LIST_BYTES_MAX)
}

/// Parsing and sorting the JSON about the files of a batch.
pub fn batch(json_bytes: usize) -> u64 {
    32 * json_bytes as u64
}

/// A plan and its JSON. They have each path and name several times, and a short one has overhead.
pub fn plan(text_bytes: usize) -> u64 {
    32 * text_bytes as u64
}

/// How a response carries its file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ResponseForm {
    /// The file is the body.
    Raw,
    /// The body is JSON, which needs extra memory for the file in base64.
    Json,
}

/// Returns what a job keeps for a response with a file.
pub fn response(file_bytes: u64, form: ResponseForm) -> u64 {
    match form {
        ResponseForm::Raw => file_bytes,
        ResponseForm::Json => file_bytes + file_bytes / 3 * 4 + 4096,
    }
}

#[cfg(test)]
mod tests {
    use stegcluster_imaging::decode::Shape;

    use super::*;

    /// The memory for jobs on a node with 512 MiB.
    const JOB_BYTES_MAX: u64 = 192 * MIB;

    fn png() -> ImageInfo {
        ImageInfo::new(&Shape { colours: 3, ..Shape::grey(4032, 3024) }, true)
    }

    fn jpeg(coefficient_bytes: u64) -> ImageInfo {
        let coefficient_bytes = Some(coefficient_bytes);
        ImageInfo { is_jpeg: true, coefficient_bytes, file_bytes: 5 * MIB, ..png() }
    }

    #[test]
    fn photo_of_12_megapixels_fits_a_node_with_512_mib() {
        // A progressive JPEG without chroma subsampling needs the most.
        let camera = ImageInfo { decoding_bytes: 120_000_000, ..jpeg(png().pixels * 25 / 4) };
        let phone = jpeg(png().pixels * 13 / 4);
        for (job, bytes) in [
            ("mark", mark(&camera, true)),
            ("trace", trace(&camera, &[camera; 3])),
            ("report", report(&[camera; 2])),
            ("robust", robust(&camera)),
            ("extract", extract(&camera, true)),
            ("embed", embed(&phone, Method::Jpeg, 200_000, true)),
            ("search in a cover", cover_search(&phone, 200_000)),
            ("embed from a PNG", embed(&png(), Method::Jpeg, 200_000, true)),
        ] {
            assert!(bytes < JOB_BYTES_MAX, "{job}: {bytes}");
        }
    }

    #[test]
    fn estimates_allow_for_the_decoder_and_for_a_thin_image() {
        let heic = ImageInfo { decoding_bytes: 400 * MIB, ..png() };
        for bytes in [mark(&heic, true), trace(&heic, &[]), trace(&png(), &[heic]), robust(&heic)] {
            assert!(bytes >= heic.decoding_bytes);
        }
        let thin = ImageInfo::new(&Shape::grey(65_000, 100), true);
        assert!(mark(&thin, true) > 300_000_000);
    }
}
