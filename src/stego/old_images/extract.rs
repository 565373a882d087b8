//! Extracts the payloads that today's methods no longer write.

use stegcluster_imaging::decode::RowReader;
use stegcluster_types::Method;

use super::phase1::{self, Phase1Header};
use super::spread;
use crate::capacity::body_bytes;
use crate::embed::keyed_region;
use crate::error::{Result, StegoError};
use crate::method::lsb::{BitsPerSample, PixelLayout};
use crate::payload::compress::{Plaintext, ReserveFn, Secret};
use crate::payload::envelope;
use crate::payload::keys::MasterKey;

/// Extracts a payload of phase1-steg-cluster: one bit in each of the first carriers.
pub(crate) fn extract_phase1(reader: &mut RowReader<'_>, reserve: ReserveFn<'_>) -> Result<Secret> {
    let shape = reader.shape();
    let mut read = |offset_bytes: usize, bytes: usize| -> Result<Vec<u8>> {
        let end = (offset_bytes as u64 + bytes as u64) * 8;
        if end > shape.carriers() {
            return Err(StegoError::NoPayload);
        }
        let rows = reader.rows(shape.rows_for_carriers(end as usize))?;
        Ok(PixelLayout::new(&shape).read(rows, offset_bytes * 8, BitsPerSample::ONE, bytes))
    };
    let header = Phase1Header::decode(&read(0, phase1::HEADER_BYTES)?);
    let header = header.ok_or(StegoError::NoPayload)?;
    header.unpack(read(phase1::HEADER_BYTES, header.body_bytes as usize)?, reserve)
}

/// Extracts a payload of the method `spread`.
pub(crate) fn extract_spread(reader: &mut RowReader<'_>, master: &MasterKey) -> Result<Plaintext> {
    let shape = reader.shape();
    let region = keyed_region(&shape);
    let raster = reader.rows(shape.height)?;
    let (head, sites) = spread::read_head(raster, &region, master).ok_or(StegoError::NoPayload)?;
    let descriptor = envelope::open_head(master, &head, Method::Spread)?;
    let bytes = body_bytes(&shape, &descriptor)?;
    let nonce = envelope::head_nonce(&head);
    let body = spread::read_body(raster, &region, master, &nonce, &sites, bytes);
    Ok(Plaintext { packed: envelope::open_body(master, &head, body)?, flags: descriptor.flags })
}
