//! The check of the `payload` fuzz target. It is in this crate, because forging a payload needs the
//! private parts of the format.

use std::sync::Arc;

use stegcluster_imaging::cache::CoverCache;
use stegcluster_imaging::decode::{Image, Shape};
use stegcluster_imaging::png;
use stegcluster_types::Method;

use crate::capacity::{Capacity, EmbedPlan};
use crate::error::StegoError;
use crate::method::lsb::{BitsPerSample, PixelLayout};
use crate::method::{adaptive, robust};
use crate::old_images::spread;
use crate::payload::compress::PackFlags;
use crate::payload::envelope::{self, HEAD_BYTES, PayloadDescriptor, TAG_BYTES};
use crate::payload::header::PlainHeader;
use crate::payload::keys::MasterKey;
use crate::{Codec, embed};

/// Embeds an arbitrary payload, as an attacker with the key may forge it, possibly with an
/// inconsistent header. Extraction must return the payload or an error.
pub fn payload(input: &[u8]) {
    let Some((&[width, height, kind, mode, s0, s1, s2, s3], rest)) = input.split_first_chunk()
    else {
        return;
    };
    if mode & 128 != 0
        && let Some((head, noise)) = rest.split_first_chunk()
    {
        return robust::read_forged([width, height], head, noise);
    }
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
    let cover = Image { shape, raster };
    let bits = BitsPerSample::new(mode >> 2 & 3 | 1).expect("1 and 3 are valid");
    let method =
        [Method::Lsb, Method::Lsb, Method::Spread, Method::Adaptive][usize::from(mode & 3)];
    let bits = if method == Method::Lsb { bits } else { BitsPerSample::ONE };
    let flags = PackFlags { compressed: mode & 16 != 0, named: mode & 64 != 0 };
    let claimed_bytes = u32::from_be_bytes([s0, s1, s2, s3]);

    let image = if mode & 3 == 0 {
        let header = PlainHeader { flags, bits, body_bytes: claimed_bytes };
        let bytes = [header.encode(plain).as_slice(), plain].concat();
        let carriers = shape.carriers() as usize;
        let mut cover = cover;
        let fitting = &bytes[..bytes.len().min(carriers / 8)];
        PixelLayout::new(&shape).write(&mut cover.raster, 0, BitsPerSample::ONE, fitting);
        cover
    } else if method == Method::Spread {
        // Only the head is forged, because nothing writes this method.
        let master = MasterKey::well_known();
        let region = embed::keyed_region(&shape);
        let Some((_, sites)) = spread::read_head(&cover.raster, &region, &master) else { return };
        let descriptor = PayloadDescriptor { flags, method, bits, body_bytes: claimed_bytes };
        let head = envelope::seal(&master, b"seed", &descriptor, plain).head;
        let mut cover = cover;
        for (index, carrier) in sites.carriers().enumerate() {
            region.set(&mut cover.raster, carrier, head[index / 8] >> (7 - index % 8) & 1, true);
        }
        cover
    } else {
        let plan = EmbedPlan { method, bits, encrypted: true };
        let capacity = Capacity::new(&shape, &plan).body_bytes_max(HEAD_BYTES);
        let Some(capacity) = (capacity as usize).checked_sub(TAG_BYTES) else { return };
        let plain = &plain[..plain.len().min(capacity)];
        let honest = mode & 32 == 0;
        let body_bytes = if honest { (plain.len() + TAG_BYTES) as u32 } else { claimed_bytes };
        let descriptor = PayloadDescriptor { flags, method, bits, body_bytes };
        let ciphertext = envelope::seal(&MasterKey::well_known(), b"seed", &descriptor, plain);
        let costs = || Arc::new(adaptive::costs(&cover));
        let master = MasterKey::well_known();
        let effort = adaptive::SearchEffort::SparingBlanks;
        let rows = embed::write_ciphertext(&cover, costs, &plan, &master, &ciphertext, effort);
        let mut stego = cover.clone();
        stego.raster[..rows.len()].copy_from_slice(&rows);
        if honest && flags == PackFlags::default() && embed::without_plain_payload(&stego).is_none()
        {
            let secret = extract(&stego);
            assert_eq!(secret.as_deref(), Ok(plain));
        }
        stego
    };
    drop(extract(&image));
}

fn extract(image: &Image) -> Result<Vec<u8>, StegoError> {
    let file = png::encode(image);
    Codec::new(CoverCache::new(0)).extract(&file, None).map(|secret| secret.bytes)
}
