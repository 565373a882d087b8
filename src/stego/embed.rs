//! Writes a payload into a cover and returns its rows from the top to the last one that changes.

use sha2::{Digest, Sha256};
use zeroize::Zeroizing;

use super::capacity::{Plan, salt_pixels};
use super::error::StegoError;
use super::method::lsb::{Bits, Field, Lattice};
use super::method::{adaptive, spread};
use super::payload::compress::Packed;
use super::payload::envelope::{self, Facts, HEAD_BYTES, Sealed, TAG_BYTES};
use super::payload::header::{HEADER_BYTES, HEADER_CARRIERS, Header};
use super::payload::keys::{Draws, Master, SALT_BYTES};
use crate::imaging::decode::{Picture, Shape};
use crate::record::Method;

const SALT_DOMAIN: &[u8] = b"stegcluster/2/salt";
const FRESH_DOMAIN: &[u8] = b"stegcluster/2/fresh salt";
/// How many bits of an old payload's head are damaged. The new payload is written over them, and
/// may repair some by chance, but never so many.
const DAMAGED_BITS: u32 = 64;

/// Returns the salt of a picture: a hash of its size and of the colours of its first pixels, which
/// keyed payloads never change. `rows` are the first rows of the raster, at least [`salt_rows`].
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
    let digest: [u8; 32] = hash.finalize().into();
    let mut salt = [0; SALT_BYTES];
    salt.copy_from_slice(&digest[..SALT_BYTES]);
    salt
}

/// Changes the low bits of the pixels from which the salt is computed, depending on `seed`. This is
/// for covers that many people have: if all of them had the same salt, an attacker could use one
/// precomputed dictionary of passphrases for all.
pub(crate) fn freshen_salt(shape: &Shape, rows: &mut [u8], seed: &[u8]) {
    let key = Sha256::new().chain_update(FRESH_DOMAIN).chain_update(seed).finalize();
    let mut draws = Draws::new(&Zeroizing::new(key.into()));
    let carriers = salt_pixels(shape.pixels()) * usize::from(shape.colours);
    let bits: Vec<u8> = (0..carriers / 8).map(|_| draws.next() as u8).collect();
    Lattice::of(shape).write(rows, 0, Bits::ONE, &bits);
}

/// Returns how many rows, from the top, the salt depends on.
pub(crate) fn salt_rows(shape: &Shape) -> u32 {
    shape.rows_of_carriers(salt_pixels(shape.pixels()) * usize::from(shape.colours))
}

/// Returns the carriers that keyed payloads may use: all except those that the salt depends on.
pub(crate) fn field(shape: &Shape) -> Field {
    let first = salt_pixels(shape.pixels()) * usize::from(shape.colours);
    let carriers = shape.carriers() - first as u64;
    let carriers = u32::try_from(carriers).expect("COVER_PIXELS_MAX leaves 32 bits for carriers");
    Field { lattice: Lattice::of(shape), first, carriers }
}

/// Removes the cover's plain payload, because readers would find it before the new payload. Returns
/// a changed copy of the cover, or `None` if it has no plain payload.
pub(crate) fn without_plain_payload(cover: &Picture) -> Option<Picture> {
    if cover.shape.carriers() < HEADER_CARRIERS as u64 {
        return None;
    }
    let lattice = Lattice::of(&cover.shape);
    let header = lattice.read(&cover.raster, 0, Bits::ONE, HEADER_BYTES);
    // Unknown newer versions are removed too, because readers stop at them.
    if Header::decode(&header) == Err(StegoError::NoPayload) {
        return None;
    }
    let mut cover = cover.clone();
    cover.raster[lattice.offset(0)] ^= 1;
    Some(cover)
}

/// Damages the heads of older payloads with the same key, if readers would find them before the new
/// payload, which `method` writes.
fn supersede(rows: &mut [u8], field: &Field, master: &Master, method: Method) {
    let opens = |head: &[u8; HEAD_BYTES], method| {
        envelope::open_head(master, head, method) != Err(StegoError::NoPayload)
    };
    let mut head = [0; HEAD_BYTES];
    let in_order = field.lattice.read(rows, field.first, Bits::ONE, HEAD_BYTES);
    head.copy_from_slice(&in_order);
    if opens(&head, Method::Lsb) {
        (0..DAMAGED_BITS).for_each(|carrier| field.step(rows, carrier, true));
    }
    if method == Method::Adaptive
        && let Some((head, places)) = spread::read_head(rows, field, master)
        && opens(&head, Method::Spread)
    {
        let damaged = places.carriers().take(DAMAGED_BITS as usize);
        damaged.for_each(|carrier| field.step(rows, carrier, true));
    }
}

/// Copies the rows that contain the first `carriers` carriers.
fn first_rows(cover: &Picture, carriers: usize) -> Vec<u8> {
    let rows = cover.shape.rows_of_carriers(carriers) as usize;
    cover.raster[..rows * cover.shape.row_bytes()].to_vec()
}

/// Writes a payload without a key. The payload must fit.
pub(crate) fn plainly(cover: &Picture, bits: Bits, packed: &Packed<'_>) -> Vec<u8> {
    let body = &packed.bytes;
    let header = Header {
        how: packed.how,
        bits,
        body_bytes: u32::try_from(body.len()).expect("SECRET_BYTES_MAX is far below 4 GiB"),
    };
    let mut rows = first_rows(cover, HEADER_CARRIERS + bits.carriers(body.len()));
    let lattice = Lattice::of(&cover.shape);
    lattice.write(&mut rows, 0, Bits::ONE, &header.encode(body));
    lattice.write(&mut rows, HEADER_CARRIERS, bits, body);
    rows
}

/// Seals a payload and writes it. The payload must fit. Only `adaptive` calls `costs`, which
/// returns one value for each carrier of the cover. Each `seed` gives other encryption keys.
pub(crate) fn keyed<C: AsRef<adaptive::CostMap>>(
    cover: &Picture,
    costs: impl FnOnce() -> C,
    plan: &Plan,
    master: &Master,
    seed: &[u8],
    packed: &Packed<'_>,
) -> Vec<u8> {
    let body_bytes = packed.bytes.len() + TAG_BYTES;
    let facts = Facts {
        how: packed.how,
        method: plan.method,
        bits: plan.bits,
        body_bytes: u32::try_from(body_bytes).expect("SECRET_BYTES_MAX is far below 4 GiB"),
    };
    let sealed = envelope::seal(master, seed, &facts, &packed.bytes);
    place(cover, costs, plan, master, &sealed)
}

/// Writes head and body to the places that the method uses.
pub(crate) fn place<C: AsRef<adaptive::CostMap>>(
    cover: &Picture,
    costs: impl FnOnce() -> C,
    plan: &Plan,
    master: &Master,
    sealed: &Sealed,
) -> Vec<u8> {
    let (field, nonce) = (field(&cover.shape), sealed.nonce());
    let Sealed { head, body } = sealed;
    match plan.method {
        Method::Spread => {
            let mut rows = cover.raster.to_vec();
            supersede(&mut rows, &field, master, plan.method);
            spread::write(&mut rows, &field, master, &nonce, head, body);
            rows
        }
        Method::Adaptive => {
            let costs = costs();
            let costs = &costs.as_ref()[field.first..];
            let mut rows = cover.raster.to_vec();
            supersede(&mut rows, &field, master, plan.method);
            adaptive::write(&mut rows, &field, costs, master, sealed);
            rows
        }
        Method::Lsb | Method::Jpeg | Method::Mark | Method::None => {
            let begin = field.first + HEAD_BYTES * 8;
            let mut rows = first_rows(cover, begin + plan.bits.carriers(body.len()));
            field.lattice.write(&mut rows, field.first, Bits::ONE, head);
            field.lattice.write(&mut rows, begin, plan.bits, body);
            rows
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stego::payload::compress;

    /// A new payload may happen to flip a damaged bit back. So one is not enough.
    #[test]
    fn old_heads_are_damaged_beyond_repair() {
        let shape = Shape { width: 64, height: 64, colours: 3, alpha: false, sample_bytes: 1 };
        let cover = Picture { shape, raster: vec![100; 64 * 64 * 3] };
        let (master, field) = (Master::open(), field(&shape));
        for method in [Method::Lsb, Method::Spread] {
            let plan = Plan { method, bits: Bits::ONE, encrypted: true };
            let packed = compress::pack(b"old", None, 1000);
            let old = keyed(&cover, || adaptive::costs(&cover), &plan, &master, b"", &packed);
            let mut rows = [&old, &cover.raster[old.len()..]].concat();
            let before = rows.clone();
            supersede(&mut rows, &field, &master, Method::Adaptive);
            let damaged = rows.iter().zip(&before).filter(|(new, old)| new != old).count();
            assert!(damaged > 32, "{method}: {damaged}");
        }
    }
}
