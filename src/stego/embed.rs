//! Embeds a payload in a cover's pixels. The `write_*` functions return a prefix of the raster that
//! contains all changed rows.

use sha2::{Digest, Sha256};
use stegcluster_imaging::decode::{Image, Shape};
use stegcluster_types::Method;
use zeroize::Zeroizing;

use super::capacity::{EmbedPlan, salt_pixels};
use super::error::StegoError;
use super::method::adaptive;
use super::method::lsb::{BitsPerSample, CarrierRegion, PixelLayout};
use super::old_images::phase1::Phase1Header;
use super::old_images::spread;
use super::payload::compress::PackedSecret;
use super::payload::envelope::{self, Ciphertext, HEAD_BYTES};
use super::payload::header::{HEADER_BYTES, HEADER_CARRIERS, PlainHeader};
use super::payload::keys::{Keystream, MasterKey, SALT_BYTES};

const SALT_DOMAIN: &[u8] = b"stegcluster/2/salt";
const FRESH_DOMAIN: &[u8] = b"stegcluster/2/fresh salt";
const PADDING_DOMAIN: &[u8] = b"stegcluster/1/padding";
/// How many header bits to flip to invalidate a payload that the cover already contains. The new
/// payload may flip a few of them back by chance, but not all.
const INVALIDATED_BITS: u32 = 64;

/// The bits that make a plain payload unpredictable: one for each carrier of the header.
pub(crate) type Padding = [u8; HEADER_BYTES];

/// Derives the salt from the image's shape and first pixels, which keyed payloads never change.
/// `rows` must contain at least the first [`salt_rows`] rows.
pub(crate) fn salt(shape: &Shape, rows: &[u8]) -> [u8; SALT_BYTES] {
    let mut hash = Sha256::new();
    hash.update(SALT_DOMAIN);
    hash.update(shape.width.to_be_bytes());
    hash.update(shape.height.to_be_bytes());
    hash.update([shape.colours, shape.sample_bytes]);
    let colour_bytes = usize::from(shape.colours) * usize::from(shape.sample_bytes);
    let pixels = rows.chunks_exact(shape.pixel_bytes()).take(salt_pixels(shape.pixels()));
    // Alpha is left out, so that a payload can still be read after someone adds an alpha channel.
    pixels.for_each(|pixel| hash.update(&pixel[..colour_bytes]));
    *hash.finalize().first_chunk().expect("a digest is longer than a salt")
}

/// Overwrites the LSBs of the salt pixels with bits derived from `seed`. Otherwise all users of a
/// common cover would share a salt, and one precomputed dictionary could attack them all.
pub(crate) fn randomise_salt(shape: &Shape, rows: &mut [u8], seed: &[u8]) {
    let key = Sha256::new().chain_update(FRESH_DOMAIN).chain_update(seed).finalize();
    let mut keystream = Keystream::new(&Zeroizing::new(key.into()));
    let carriers = salt_pixels(shape.pixels()) * usize::from(shape.colours);
    let bits: Vec<u8> = (0..carriers / 8).map(|_| keystream.next() as u8).collect();
    PixelLayout::new(shape).write(rows, 0, BitsPerSample::ONE, &bits);
}

/// Returns how many rows, from the top, the salt depends on.
pub(crate) fn salt_rows(shape: &Shape) -> u32 {
    shape.rows_for_carriers(salt_pixels(shape.pixels()) * usize::from(shape.colours))
}

/// Returns the carriers that keyed payloads may use: all except those that the salt depends on.
pub(crate) fn keyed_region(shape: &Shape) -> CarrierRegion {
    let first = salt_pixels(shape.pixels()) * usize::from(shape.colours);
    let carriers = shape.carriers() - first as u64;
    let carriers = u32::try_from(carriers).expect("COVER_PIXELS_MAX leaves 32 bits for carriers");
    CarrierRegion { layout: PixelLayout::new(shape), first, carriers }
}

/// Returns a copy of the cover with its plain payload invalidated, or `None` if it has none.
/// Extraction would otherwise return that payload instead of the new one.
pub(crate) fn without_plain_payload(cover: &Image) -> Option<Image> {
    if !has_plain_payload(cover) {
        return None;
    }
    let mut cover = cover.clone();
    cover.raster[PixelLayout::new(&cover.shape).offset(0)] ^= 1;
    Some(cover)
}

/// Returns true if `cover` has the header of a plain payload. An unknown format version counts too,
/// because extraction stops at it with an error.
pub(crate) fn has_plain_payload(cover: &Image) -> bool {
    if cover.shape.carriers() < HEADER_CARRIERS as u64 {
        return false;
    }
    let layout = PixelLayout::new(&cover.shape);
    let header = layout.read(&cover.raster, 0, BitsPerSample::ONE, HEADER_BYTES);
    PlainHeader::decode(&header) != Err(StegoError::NoPayload)
        || Phase1Header::decode(&header).is_some()
}

/// Returns true if `cover` has the head of a payload that `master` decrypts.
pub(crate) fn has_keyed_payload(cover: &Image, master: &MasterKey) -> bool {
    let region = keyed_region(&cover.shape);
    let raster = &cover.raster;
    let Some((spread_head, _)) = spread::read_head(raster, &region, master) else { return false };
    let lsb = |carrier| raster[region.offset(carrier)];
    envelope::is_head(master, &sequential_head(raster, &region), Method::Lsb)
        || envelope::is_head(master, &spread_head, Method::Spread)
        || adaptive::read_head(region.carriers, lsb, master)
            .is_some_and(|head| envelope::is_head(master, &head, Method::Adaptive))
}

/// Reads the bytes where `lsb` writes the head of a keyed payload.
pub(crate) fn sequential_head(rows: &[u8], region: &CarrierRegion) -> [u8; HEAD_BYTES] {
    let mut head = [0; HEAD_BYTES];
    head.copy_from_slice(&region.layout.read(rows, region.first, BitsPerSample::ONE, HEAD_BYTES));
    head
}

/// Corrupts the header of any existing payload that `master` decrypts, if extraction would
/// otherwise return that payload instead of the new one.
fn invalidate_heads(rows: &mut [u8], region: &CarrierRegion, master: &MasterKey) {
    if envelope::is_head(master, &sequential_head(rows, region), Method::Lsb) {
        (0..INVALIDATED_BITS).for_each(|carrier| region.flip(rows, carrier, true));
    }
    if let Some((head, positions)) = spread::read_head(rows, region, master)
        && envelope::is_head(master, &head, Method::Spread)
    {
        let carriers = positions.carriers().take(INVALIDATED_BITS as usize);
        carriers.for_each(|carrier| region.flip(rows, carrier, true));
    }
}

/// Copies the rows that contain the first `carriers` carriers.
fn first_rows(cover: &Image, carriers: usize) -> Vec<u8> {
    let rows = cover.shape.rows_for_carriers(carriers) as usize;
    cover.raster[..rows * cover.shape.row_bytes()].to_vec()
}

/// Writes a payload without a key. The payload must fit.
pub(crate) fn write_plain(
    cover: &Image,
    bits: BitsPerSample,
    packed: &PackedSecret<'_>,
) -> Vec<u8> {
    let body = &packed.bytes;
    let body_bytes = u32::try_from(body.len()).expect("SECRET_BYTES_MAX is far below 4 GiB");
    let header = PlainHeader { flags: packed.flags, bits, body_bytes };
    let mut rows = first_rows(cover, HEADER_CARRIERS + bits.carriers(body.len()));
    let layout = PixelLayout::new(&cover.shape);
    layout.write(&mut rows, 0, BitsPerSample::ONE, &header.encode(body));
    layout.write(&mut rows, HEADER_CARRIERS, bits, body);
    rows
}

/// Derives the padding of a plain payload from `seed`.
pub(crate) fn padding(seed: &[u8]) -> Padding {
    let hash = Sha256::new().chain_update(PADDING_DOMAIN).chain_update(seed).finalize();
    *hash.first_chunk().expect("a digest is longer than the padding")
}

/// Writes `padding` where no reader looks. `rows` holds a plain payload in its first `end`
/// carriers, and grows if necessary.
pub(crate) fn write_padding(cover: &Image, rows: &mut Vec<u8>, end: usize, padding: &Padding) {
    let layout = PixelLayout::new(&cover.shape);
    let padded_end = end + padding.len() * 8;
    if padded_end as u64 <= cover.shape.carriers() {
        let bytes = cover.shape.rows_for_carriers(padded_end) as usize * cover.shape.row_bytes();
        rows.extend_from_slice(&cover.raster[rows.len()..bytes]);
        layout.write(rows, end, BitsPerSample::ONE, padding);
        return;
    }
    // The cover is full. The header uses only the lowest bit of its carriers, so take the next one.
    for carrier in 0..HEADER_CARRIERS {
        let bit = (padding[carrier / 8] >> (carrier % 8)) & 1;
        rows[layout.offset(carrier)] ^= bit << 1;
    }
}

/// Writes an encrypted payload, which must fit. `costs` returns one cost per carrier, and is called
/// only for `adaptive`.
pub(crate) fn write_ciphertext<C: AsRef<adaptive::CostMap>>(
    cover: &Image,
    costs: impl FnOnce() -> C,
    plan: &EmbedPlan,
    master: &MasterKey,
    ciphertext: &Ciphertext,
    effort: adaptive::SearchEffort,
) -> Vec<u8> {
    let region = keyed_region(&cover.shape);
    let Ciphertext { head, body } = ciphertext;
    match plan.method {
        Method::Adaptive => {
            let costs = costs();
            let costs = &costs.as_ref()[region.first..];
            let mut rows = cover.raster.to_vec();
            invalidate_heads(&mut rows, &region, master);
            adaptive::write(&mut rows, &region, costs, master, ciphertext, effort);
            rows
        }
        Method::Lsb
        | Method::Spread
        | Method::Jpeg
        | Method::Mark
        | Method::None
        | Method::Erasure => {
            let start = region.first + HEAD_BYTES * 8;
            let mut rows = first_rows(cover, start + plan.bits.carriers(body.len()));
            region.layout.write(&mut rows, region.first, BitsPerSample::ONE, head);
            region.layout.write(&mut rows, start, plan.bits, body);
            rows
        }
    }
}

#[cfg(test)]
mod tests {
    use stegcluster_imaging::decode::ImageFile;

    use super::*;
    use crate::payload::compress;

    /// One flipped bit is not enough, because the new payload could flip it back.
    #[test]
    fn invalidation_flips_many_bits_of_old_heads() {
        let file = include_bytes!("../../docs/vectors/spread-open.png");
        let spread = ImageFile::open(file).unwrap().decode().unwrap();
        let master = MasterKey::well_known();
        let region = keyed_region(&spread.shape);
        let packed = compress::pack(b"old", None, 1000);
        let descriptor = envelope::PayloadDescriptor::new(&packed, Method::Lsb, BitsPerSample::ONE);
        let head = envelope::seal(&master, b"", &descriptor, &packed.bytes).head;
        let mut lsb = vec![100; spread.raster.len()];
        region.layout.write(&mut lsb, region.first, BitsPerSample::ONE, &head);
        for (method, before) in [(Method::Lsb, lsb), (Method::Spread, spread.raster)] {
            let mut rows = before.clone();
            invalidate_heads(&mut rows, &region, &master);
            let flipped = rows.iter().zip(&before).filter(|(new, old)| new != old).count();
            assert!(flipped > 32, "{method}: {flipped}");
        }
    }
}
