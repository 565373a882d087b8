//! Extracts a payload from pixels. A keyed payload has no visible marker, so extraction tries each
//! method in turn.

use stegcluster_imaging::decode::{Image, ImageFile, RowReader, is_jpeg};
use stegcluster_types::Method;

use super::capacity::{Capacity, EmbedPlan, body_bytes};
use super::embed::{keyed_region, salt, salt_rows, sequential_head};
use super::error::{Result, StegoError};
use super::limits::ROBUST_SIDE_PIXELS_MIN;
use super::method::lsb::{BitsPerSample, PixelLayout};
use super::method::{adaptive, jpeg, robust};
use super::old_images::extract::{extract_phase1, extract_spread};
use super::payload::compress::{self, Plaintext, ReserveFn, Secret};
use super::payload::envelope::{self, HEAD_BYTES};
use super::payload::header::{HEADER_BYTES, HEADER_CARRIERS, PlainHeader};
use super::payload::keys::{MasterKey, Passphrase};
use super::payload::warning::ExtractWarning;

/// Implements [`Codec::extract_from_file`](crate::Codec::extract_from_file). Tries the corrections
/// of the passphrase only after the exact one has failed with every method.
pub(crate) fn from_file(
    source: ImageFile<'_>,
    passphrase: Option<&Passphrase>,
    reserve: ReserveFn<'_>,
) -> Result<Secret> {
    let file = source.bytes();
    let mut result = with_every_method(source, passphrase, reserve);
    for correction in passphrase.into_iter().flat_map(Passphrase::corrections) {
        if !matches!(result, Err(StegoError::NoPayload)) {
            break;
        }
        // The decoded image was freed for the key of a robust payload.
        result = with_every_method(ImageFile::open(file)?, Some(&correction), reserve)
            .map(|secret| Secret { warning: Some(ExtractWarning::Corrected), ..secret });
    }
    result
}

/// Tries a robust payload last, because its key takes the longest.
fn with_every_method(
    source: ImageFile<'_>,
    passphrase: Option<&Passphrase>,
    reserve: ReserveFn<'_>,
) -> Result<Secret> {
    let file = source.bytes();
    let shape = source.shape();
    let mut reader = RowReader::new(source);
    let result = with_readings(passphrase, |it| {
        if is_jpeg(file) {
            jpeg::extract(file, it, reserve)
        } else {
            extract(&mut reader, it, reserve)
        }
    });
    let may_be_robust = shape.width.min(shape.height) >= ROBUST_SIDE_PIXELS_MIN;
    match (result, passphrase) {
        (Err(StegoError::NoPayload), Some(passphrase)) if may_be_robust => {
            let image = Image { shape, raster: reader.rows(shape.height)?.to_vec() };
            drop(reader);
            robust::extract(image, passphrase, reserve)
        }
        (result, _) => result,
    }
}

/// Calls `extract` with each reading of `passphrase`, until one finds a payload.
fn with_readings(
    passphrase: Option<&Passphrase>,
    mut extract: impl FnMut(Option<&Passphrase>) -> Result<Secret>,
) -> Result<Secret> {
    let Some(passphrase) = passphrase else { return extract(None) };
    for (reading, warning) in passphrase.readings() {
        stegcluster_imaging::cancel::checkpoint();
        match extract(Some(reading)) {
            Err(StegoError::NoPayload) => {}
            result => return result.map(|secret| Secret { warning, ..secret }),
        }
    }
    Err(StegoError::NoPayload)
}

/// Extracts and decrypts the payload. Tries `lsb` first, because it needs only the first rows.
pub(crate) fn extract(
    reader: &mut RowReader<'_>,
    passphrase: Option<&Passphrase>,
    reserve: ReserveFn<'_>,
) -> Result<Secret> {
    // With a passphrase, accept only authenticated payloads.
    if passphrase.is_none() {
        match extract_plain(reader, reserve) {
            Err(StegoError::NoPayload) => {}
            result => return result,
        }
    }
    let shape = reader.shape();
    let salt = salt(&shape, reader.rows(salt_rows(&shape))?);
    let master = MasterKey::new(passphrase, &salt);
    for extract in [extract_lsb, extract_spread, extract_adaptive] {
        stegcluster_imaging::cancel::checkpoint();
        let result = extract(reader, &master);
        match result
            .and_then(|Plaintext { packed, flags }| compress::unpack(packed, flags, reserve))
        {
            Err(StegoError::NoPayload) => {}
            result => return result,
        }
    }
    // This comes last, because an old image may still have such a payload beside a newer one.
    if passphrase.is_none() { extract_phase1(reader, reserve) } else { Err(StegoError::NoPayload) }
}

/// Extracts a plain payload, which starts with a magic number in the first carriers.
fn extract_plain(reader: &mut RowReader<'_>, reserve: ReserveFn<'_>) -> Result<Secret> {
    let shape = reader.shape();
    if shape.carriers() < HEADER_CARRIERS as u64 {
        return Err(StegoError::NoPayload);
    }
    let layout = PixelLayout::new(&shape);
    let rows = reader.rows(shape.rows_for_carriers(HEADER_CARRIERS))?;
    let (header, checksum) =
        PlainHeader::decode(&layout.read(rows, 0, BitsPerSample::ONE, HEADER_BYTES))?;
    let plan = EmbedPlan { method: Method::Lsb, bits: header.bits, encrypted: false };
    if u64::from(header.body_bytes) > Capacity::new(&shape, &plan).body_bytes_max(HEADER_BYTES) {
        return Err(StegoError::NoPayload);
    }
    let body_bytes = header.body_bytes as usize;
    let rows = shape.rows_for_carriers(HEADER_CARRIERS + header.bits.carriers(body_bytes));
    let body = layout.read(reader.rows(rows)?, HEADER_CARRIERS, header.bits, body_bytes);
    if header.checksum(&body) != checksum {
        return Err(StegoError::NoPayload);
    }
    compress::unpack(body, header.flags, reserve)
}

/// Extracts a payload that `lsb` wrote with a passphrase.
fn extract_lsb(reader: &mut RowReader<'_>, master: &MasterKey) -> Result<Plaintext> {
    let shape = reader.shape();
    let region = keyed_region(&shape);
    let start = region.first + HEAD_BYTES * 8;
    if shape.carriers() < start as u64 {
        return Err(StegoError::NoPayload);
    }
    let rows = reader.rows(shape.rows_for_carriers(start))?;
    let head = sequential_head(rows, &region);
    let descriptor = envelope::open_head(master, &head, Method::Lsb)?;
    let bytes = body_bytes(&shape, &descriptor)?;
    let rows = reader.rows(shape.rows_for_carriers(start + descriptor.bits.carriers(bytes)))?;
    let body = region.layout.read(rows, start, descriptor.bits, bytes);
    Ok(Plaintext { packed: envelope::open_body(master, &head, body)?, flags: descriptor.flags })
}

fn extract_adaptive(reader: &mut RowReader<'_>, master: &MasterKey) -> Result<Plaintext> {
    let shape = reader.shape();
    let region = keyed_region(&shape);
    let raster = reader.rows(shape.height)?;
    let decoder = adaptive::StcDecoder::new(adaptive::lsbs(raster, &region), master);
    let decoder = decoder.ok_or(StegoError::NoPayload)?;
    let head = decoder.head();
    let descriptor = envelope::open_head(master, &head, Method::Adaptive)?;
    let bytes = body_bytes(&shape, &descriptor)?;
    let body = decoder.body(master, &envelope::head_nonce(&head), bytes);
    Ok(Plaintext { packed: envelope::open_body(master, &head, body)?, flags: descriptor.flags })
}
