//! Estimates the memory and the work (in pixels) that a request will take, before it starts. The
//! estimate uses only the headers of the pictures, so it assumes the worst picture with such a
//! header.
//!
//! Measured growth of a process's peak memory, in bytes per pixel, with RGB pictures of 3000x2000:
//! embed into a PNG by `lsb` 9, by `spread` 11, by `adaptive` 20; a report adds 3.6. Extract from a
//! PNG 3.5, from a JPEG 6.5. Embeds into pure noise take 5 to 6 more. These peaks include freed
//! pages that the allocator keeps for reuse, which the estimates do not count.

use crate::imaging::decode::Appraisal;
use crate::pool::Need;
use crate::record::Method;

/// The work of a job that does not depend on its picture: digests, keys, the ledger's record.
const BASE: u64 = 20_000;
/// The memory and the work of a search for a mark, in addition to the decoded picture.
const SEARCH_BYTES: u64 = 64 << 20;
const SEARCH_PIXELS: u64 = 10_000_000;

/// Estimates an embed of `secret_bytes` by `method`, which uses `bits` low bits of each sample.
pub(super) fn of_embed(
    cover: &Appraisal,
    secret_bytes: u64,
    method: Method,
    bits: u8,
    encrypted: bool,
    report: bool,
) -> Need {
    if method == Method::Jpeg {
        return of_jpeg_embed(cover, secret_bytes, encrypted, report);
    }
    let raster = cover.raster_bytes;
    // Work is counted in sixteenths of the cover's pixels.
    let (decoding, decoding_work) =
        if cover.is_held { (0, 0) } else { (decoding_bytes(cover), 16) };
    // A plain payload in the top 1/64 of the rows needs no copy of the raster, and reuses the
    // compressed rows below it. Those may not be cached, so the encoder's memory is always counted.
    let carriers = secret_bytes.saturating_mul(8) / u64::from(bits.max(1));
    let is_at_top = !encrypted && carriers < cover.carriers / 64;
    let encoding = encoding_bytes(raster);
    // A method frees its own buffers before the encoder starts. Only the cost map stays.
    let (embedding, embedding_work) = match method {
        Method::Spread => (raster + encoding, 32),
        Method::Adaptive => (raster + encoding + 2 * cover.carriers, 112),
        _ if is_at_top => (encoding, if cover.is_held { 1 } else { 12 }),
        _ => (raster + encoding, 12),
    };
    let (reporting, reporting_work) = if report { (4 * raster, 128) } else { (0, 0) };
    Need {
        bytes: decoding + embedding + reporting + secret_bytes + key_bytes(encrypted),
        cost: BASE + cover.pixels * (decoding_work + embedding_work + reporting_work) / 16,
    }
}

/// Estimates an embed into the coefficients of a JPEG.
fn of_jpeg_embed(cover: &Appraisal, secret_bytes: u64, encrypted: bool, report: bool) -> Need {
    let (pixels, raster) = (cover.pixels, cover.raster_bytes);
    // Each coefficient takes two bytes. The cost of changing it is computed from samples of four
    // bytes each.
    let reading = if cover.is_read { 0 } else { 3 * raster + 5 * pixels };
    // The new coefficients, the trellis, and the file, which is at most as large as the samples.
    let bytes = reading + 4 * pixels + 2 * raster + secret_bytes + key_bytes(encrypted);
    let reporting = if report { 6 * raster } else { 0 };
    let work = pixels * if cover.is_read { 1 } else { 2 } + pixels * if report { 8 } else { 0 };
    let own = Need { bytes: bytes + reporting, cost: BASE + work };
    // A JPEG can carry more than one byte per block of 64 pixels. If a larger secret does not fit,
    // and there is no passphrase, the codec makes a PNG instead.
    if encrypted || secret_bytes < pixels / 64 {
        return own;
    }
    let png = of_embed(cover, secret_bytes, Method::Lsb, 1, encrypted, report);
    Need { bytes: own.bytes.max(png.bytes), cost: own.cost.max(png.cost) }
}

/// Estimates a look at the whole picture: what is safe to hide in it, and whether it was a JPEG.
pub(super) fn of_capacity(picture: &Appraisal) -> Need {
    Need { bytes: decoding_bytes(picture), cost: BASE + picture.pixels / 2 }
}

/// Estimates a search for a secret in the whole picture.
pub(super) fn of_extract(picture: &Appraisal, encrypted: bool) -> Need {
    Need {
        bytes: decoding_bytes(picture) + 5 * picture.carriers + key_bytes(encrypted),
        cost: BASE + picture.pixels,
    }
}

/// Estimates the marking of a picture. `is_ready` is true if the cover was marked recently and is
/// still in the cache.
///
/// Measured with 12 megapixels: the first copy of a cover takes 17 bytes per pixel, whether it is a
/// JPEG or a PNG.
pub(super) fn of_mark(cover: &Appraisal, is_ready: bool) -> Need {
    let (bytes, cost) = if is_ready { (12, 1) } else { (24, 4) };
    // With alpha or 16 bits per sample, writing the PNG takes more than that.
    let rasters = if is_ready { 1 } else { 2 };
    let png_bytes = rasters * cover.raster_bytes + encoding_bytes(cover.raster_bytes);
    Need { bytes: png_bytes.max(cover.pixels * bytes), cost: BASE + cover.pixels * cost }
}

/// Estimates a search for marks of several keys. The picture is scaled down first, so most of the
/// work does not depend on its size.
pub(super) fn of_trace(picture: &Appraisal, keys: u64) -> Need {
    Need {
        bytes: decoding_bytes(picture) + picture.pixels + SEARCH_BYTES,
        cost: BASE + picture.pixels + SEARCH_PIXELS * keys,
    }
}

/// Estimates a comparison of two pictures: both are decoded, and the map of changes has one byte
/// per pixel.
pub(super) fn of_compare(cover: &Appraisal, picture: &Appraisal) -> Need {
    let pixels = cover.pixels + picture.pixels;
    let map_bytes = picture.pixels + encoding_bytes(picture.pixels);
    Need { bytes: decoding_bytes(cover) + decoding_bytes(picture) + map_bytes, cost: BASE + pixels }
}

/// Returns the memory for turning a passphrase into a key (Argon2id uses 19 MiB).
fn key_bytes(encrypted: bool) -> u64 {
    if encrypted { 20 << 20 } else { 0 }
}

/// Returns the memory for decoding a picture. Some decoders also hold coefficients of two bytes per
/// sample, or a second copy of the samples while they rotate the picture.
fn decoding_bytes(picture: &Appraisal) -> u64 {
    picture.raster_bytes * if picture.is_by_rows { 1 } else { 3 }
}

/// Returns the memory for encoding a PNG, beside its raster. If the samples do not compress, the
/// `png` crate holds an attempt with up to 12 bits per byte, and an uncompressed stream.
pub(super) fn encoding_bytes(raster_bytes: u64) -> u64 {
    raster_bytes * 5 / 2
}

/// Returns the memory for an answer with a file of `file_bytes`. A JSON answer also holds the file
/// as base64 while it is written.
pub(super) fn answer_bytes(file_bytes: u64, as_json: bool) -> u64 {
    if as_json { file_bytes + file_bytes / 3 * 4 + 4096 } else { file_bytes }
}

/// Raises the memory in `need`, if necessary, so that it is enough for the answer. Assumes that the
/// answer's picture file is as large as the cover's samples.
pub(super) fn with_answer(need: Need, cover: &Appraisal, as_json: bool) -> Need {
    Need { bytes: need.bytes.max(answer_bytes(cover.raster_bytes, as_json)), ..need }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn photograph(is_held: bool) -> Appraisal {
        let pixels = 2_000_000;
        Appraisal {
            pixels,
            raster_bytes: pixels * 3,
            carriers: pixels * 3,
            is_by_rows: true,
            is_held,
            is_jpeg: false,
            is_read: false,
        }
    }

    #[test]
    fn cached_cover_costs_less_and_adaptive_costs_more() {
        let of = |held, method| of_embed(&photograph(held), 1000, method, 1, false, false);
        let (new, held) = (of(false, Method::Lsb), of(true, Method::Lsb));
        assert!(held.cost * 20 < new.cost && held.bytes < new.bytes);
        let adaptive = of(true, Method::Adaptive);
        assert!(adaptive.cost > new.cost && adaptive.bytes > 15 * 2_000_000);
        let large = of_embed(&photograph(true), 700_000, Method::Lsb, 1, false, false);
        assert!(large.cost > 10 * held.cost && large.bytes > held.bytes + 6_000_000);
        let report = of_embed(&photograph(true), 1000, Method::Lsb, 1, false, true);
        assert!(report.cost > new.cost);
    }

    #[test]
    fn nothing_overflows() {
        let huge = Appraisal {
            pixels: 1 << 26,
            raster_bytes: 1 << 29,
            carriers: 3 << 26,
            is_by_rows: false,
            is_held: false,
            is_jpeg: true,
            is_read: false,
        };
        for method in [Method::Lsb, Method::Spread, Method::Adaptive, Method::Jpeg] {
            let estimate = of_embed(&huge, 64 << 20, method, 4, true, true);
            assert!(estimate.bytes < 1 << 34, "{estimate:?}");
        }
        assert!(of_extract(&huge, true).bytes < 1 << 33);
    }
}
