//! Finds a payload in a picture by trying every method. Nothing in a picture says which method was
//! used, or that there is a payload at all.

use super::capacity::{Plan, Room};
use super::embed::{field, salt, salt_rows};
use super::error::StegoError;
use super::method::lsb::{Bits, Lattice};
use super::method::{adaptive, spread};
use super::payload::compress::{self, Secret};
use super::payload::envelope::{self, Facts, HEAD_BYTES};
use super::payload::header::{HEADER_BYTES, HEADER_CARRIERS, Header};
use super::payload::keys::{Master, Passphrase};
use crate::imaging::decode::{RowReader, Shape};
use crate::record::Method;

/// A function that grants memory for a secret. It is called with the number of additional bytes
/// before they are allocated, and returns false to refuse them.
type Grant<'a> = &'a mut dyn FnMut(u64) -> bool;

/// Finds and opens the payload. Tries `lsb` first, because it needs only the first rows. All other
/// methods need the whole picture.
pub(crate) fn payload(
    reader: &mut RowReader<'_>,
    passphrase: Option<&Passphrase>,
    grant: Grant<'_>,
) -> Result<Secret, StegoError> {
    // A caller who gives a passphrase accepts only secrets from someone who knows it.
    if passphrase.is_none() {
        match plain(reader, grant) {
            Err(StegoError::NoPayload) => {}
            found => return found,
        }
    }
    let shape = reader.shape();
    let salt = salt(&shape, reader.rows(salt_rows(&shape))?);
    let master = Master::new(passphrase, &salt);
    match in_order(reader, &master, grant) {
        Err(StegoError::NoPayload) => {}
        found => return found,
    }
    match spread_out(reader, &master, grant) {
        Err(StegoError::NoPayload) => {}
        found => return found,
    }
    adapted(reader, &master, grant)
}

/// Looks for a plain payload, which begins with a magic number in the first carriers.
fn plain(reader: &mut RowReader<'_>, grant: Grant<'_>) -> Result<Secret, StegoError> {
    let shape = reader.shape();
    if shape.carriers() < HEADER_CARRIERS as u64 {
        return Err(StegoError::NoPayload);
    }
    let lattice = Lattice::of(&shape);
    let rows = reader.rows(shape.rows_of_carriers(HEADER_CARRIERS))?;
    let (header, checksum) = Header::decode(&lattice.read(rows, 0, Bits::ONE, HEADER_BYTES))?;
    let plan = Plan { method: Method::Lsb, bits: header.bits, encrypted: false };
    if u64::from(header.body_bytes) > Room::new(&shape, &plan).body_bytes_max(HEADER_BYTES) {
        return Err(StegoError::NoPayload);
    }
    let body_bytes = header.body_bytes as usize;
    let rows = shape.rows_of_carriers(HEADER_CARRIERS + header.bits.carriers(body_bytes));
    let body = lattice.read(reader.rows(rows)?, HEADER_CARRIERS, header.bits, body_bytes);
    if header.checksum(&body) != checksum {
        return Err(StegoError::NoPayload);
    }
    compress::unpack(body, header.how, grant)
}

/// Looks for a payload that `lsb` wrote with a passphrase.
fn in_order(
    reader: &mut RowReader<'_>,
    master: &Master,
    grant: Grant<'_>,
) -> Result<Secret, StegoError> {
    let shape = reader.shape();
    let field = field(&shape);
    let begin = field.first + HEAD_BYTES * 8;
    if shape.carriers() < begin as u64 {
        return Err(StegoError::NoPayload);
    }
    let rows = reader.rows(shape.rows_of_carriers(begin))?;
    let mut head = [0; HEAD_BYTES];
    head.copy_from_slice(&field.lattice.read(rows, field.first, Bits::ONE, HEAD_BYTES));
    let (facts, bytes) = checked_head(reader, master, &head, Method::Lsb)?;
    let rows = reader.rows(shape.rows_of_carriers(begin + facts.bits.carriers(bytes)))?;
    let body = field.lattice.read(rows, begin, facts.bits, bytes);
    opened(master, &head, &facts, body, grant)
}

/// Looks for a payload of the method `spread`.
fn spread_out(
    reader: &mut RowReader<'_>,
    master: &Master,
    grant: Grant<'_>,
) -> Result<Secret, StegoError> {
    let shape = reader.shape();
    let field = field(&shape);
    let raster = reader.rows(shape.height)?;
    let (head, places) = spread::read_head(raster, &field, master).ok_or(StegoError::NoPayload)?;
    let (facts, bytes) = checked_head(reader, master, &head, Method::Spread)?;
    let raster = reader.rows(shape.height)?;
    let nonce = envelope::nonce_of(&head);
    let body = spread::read_body(raster, &field, master, &nonce, &places, bytes);
    opened(master, &head, &facts, body, grant)
}

/// Looks for a payload of the method `adaptive`.
fn adapted(
    reader: &mut RowReader<'_>,
    master: &Master,
    grant: Grant<'_>,
) -> Result<Secret, StegoError> {
    let shape = reader.shape();
    let field = field(&shape);
    let raster = reader.rows(shape.height)?;
    let cells = adaptive::Reader::new(adaptive::lows(raster, &field), master);
    let cells = cells.ok_or(StegoError::NoPayload)?;
    let head = cells.head();
    let facts = envelope::open_head(master, &head, Method::Adaptive)?;
    let bytes = body_bytes(&shape, &facts)?;
    let body = cells.body(master, &envelope::nonce_of(&head), bytes);
    opened(master, &head, &facts, body, grant)
}

/// Opens a head. Also returns the size of the body, and checks that the picture has room for it.
fn checked_head(
    reader: &RowReader<'_>,
    master: &Master,
    head: &[u8; HEAD_BYTES],
    method: Method,
) -> Result<(Facts, usize), StegoError> {
    let facts = envelope::open_head(master, head, method)?;
    let bytes = body_bytes(&reader.shape(), &facts)?;
    Ok((facts, bytes))
}

/// Returns the size of the body. Checks it first: anyone who has the key can write any size into
/// the head.
fn body_bytes(shape: &Shape, facts: &Facts) -> Result<usize, StegoError> {
    let plan = Plan { method: facts.method, bits: facts.bits, encrypted: true };
    let is_allowed = facts.method == Method::Lsb || facts.bits == Bits::ONE;
    let max = Room::new(shape, &plan).body_bytes_max(HEAD_BYTES);
    if !is_allowed || u64::from(facts.body_bytes) > max {
        return Err(StegoError::NoPayload);
    }
    Ok(facts.body_bytes as usize)
}

fn opened(
    master: &Master,
    head: &[u8; HEAD_BYTES],
    facts: &Facts,
    body: Vec<u8>,
    grant: Grant<'_>,
) -> Result<Secret, StegoError> {
    compress::unpack(envelope::open_body(master, head, body)?, facts.how, grant)
}
