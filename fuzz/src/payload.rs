//! Fuzzes payloads that an attacker with the key may forge.

use crate::imaging::cache::Covers;
use crate::imaging::decode::{Picture, Shape};
use crate::imaging::png;
use crate::record::Method;
use crate::stego::capacity::{Plan, Room};
use crate::stego::method::lsb::{Bits, Lattice};
use crate::stego::payload::compress::How;
use crate::stego::payload::envelope::{self, Facts, HEAD_BYTES, TAG_BYTES};
use crate::stego::payload::header::Header;
use crate::stego::payload::keys::Master;
use crate::stego::{Codec, StegoError, embed};

/// Writes any payload into any samples. The head may be wrong about the body. The payload must be
/// read as it was written, or be refused.
pub fn payload(input: &[u8]) {
    let Some((&[width, height, kind, how, s0, s1, s2, s3], rest)) = input.split_first_chunk()
    else {
        return;
    };
    let shape = Shape {
        width: u32::from(width) + 1,
        height: u32::from(height) + 1,
        colours: if kind & 1 == 0 { 3 } else { 1 },
        alpha: kind & 2 != 0,
        sample_bytes: if kind & 4 == 0 { 1 } else { 2 },
    };
    let (samples, plain) = rest.split_at(rest.len() / 2);
    let samples = if samples.is_empty() { &[0] } else { samples };
    let raster_bytes = shape.row_bytes() * shape.height as usize;
    let raster: Vec<u8> = samples.iter().copied().cycle().take(raster_bytes).collect();
    let cover = Picture { shape, raster };
    let bits = Bits::new(how >> 2 & 3 | 1).expect("1 and 3 are among the four");
    let method = [Method::Lsb, Method::Lsb, Method::Spread, Method::Adaptive][usize::from(how & 3)];
    let bits = if method == Method::Lsb { bits } else { Bits::ONE };
    let packed = How { compressed: how & 16 != 0, named: how & 64 != 0 };
    let said = u32::from_be_bytes([s0, s1, s2, s3]);

    let picture = if how & 3 == 0 {
        let header = Header { how: packed, bits, body_bytes: said };
        let bytes = [header.encode(plain).as_slice(), plain].concat();
        let carriers = shape.carriers() as usize;
        let mut cover = cover;
        let fitting = &bytes[..bytes.len().min(carriers / 8)];
        Lattice::of(&shape).write(&mut cover.raster, 0, Bits::ONE, fitting);
        cover
    } else {
        let plan = Plan { method, bits, encrypted: true };
        let room = Room::new(&shape, &plan).body_bytes_max(HEAD_BYTES);
        let Some(room) = (room as usize).checked_sub(TAG_BYTES) else { return };
        let plain = &plain[..plain.len().min(room)];
        let honest = how & 32 == 0;
        let body_bytes = if honest { (plain.len() + TAG_BYTES) as u32 } else { said };
        let facts = Facts { how: packed, method, bits, body_bytes };
        let sealed = envelope::seal(&Master::open(), b"seed", &facts, plain);
        let costs = || std::sync::Arc::new(crate::stego::method::adaptive::costs(&cover));
        let rows = embed::place(&cover, costs, &plan, &Master::open(), &sealed);
        let mut stego = cover.clone();
        stego.raster[..rows.len()].copy_from_slice(&rows);
        if honest && packed == How::default() && embed::without_plain_payload(&stego).is_none() {
            let found = extract(&stego);
            assert_eq!(found.as_deref(), Ok(plain));
        }
        stego
    };
    drop(extract(&picture));
}

fn extract(picture: &Picture) -> Result<Vec<u8>, StegoError> {
    let file = png::encode(picture);
    Codec::new(Covers::new(0)).extract(&file, None).map(|secret| secret.bytes)
}
