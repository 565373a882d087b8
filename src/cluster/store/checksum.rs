//! Adds a checksum to each value when it is written, and checks it when it is read.
//!
//! RocksDB computes its own checksums only when it writes a block to a file. If faulty memory
//! changes data before that, in a write buffer or during a compaction, RocksDB adds a valid
//! checksum to wrong data. So each value is stored as a magic byte, a CRC-32 of column, key and
//! value, and the value itself.

use super::{Column, Result, StoreError};

const MAGIC: u8 = 2;
const HEADER_BYTES: usize = 5;

fn checksum(column: Column, key: &[u8], value: &[u8]) -> [u8; 4] {
    let mut crc = crc32fast::Hasher::new();
    crc.update(column.name().as_bytes());
    crc.update(&(key.len() as u64).to_le_bytes());
    crc.update(key);
    crc.update(value);
    crc.finalize().to_le_bytes()
}

/// Returns the stored form of `value`: a magic byte, a little-endian CRC-32, and the value.
pub fn add_checksum(column: Column, key: &[u8], value: &[u8]) -> Vec<u8> {
    let mut stored = Vec::with_capacity(HEADER_BYTES + value.len());
    stored.push(MAGIC);
    stored.extend_from_slice(&checksum(column, key, value));
    stored.extend_from_slice(value);
    stored
}

/// Verifies the checksum and returns the original value.
///
/// # Errors
/// The stored value has changed, or has no checksum.
pub fn verify<'a>(column: Column, key: &[u8], stored: &'a [u8]) -> Result<&'a [u8]> {
    if let Some((crc, value)) = stored.strip_prefix(&[MAGIC]).and_then(<[u8]>::split_first_chunk)
        && *crc == checksum(column, key, value)
    {
        return Ok(value);
    }
    let key = key.escape_ascii();
    let cause = format!("checksum mismatch in column {}, key {key}", column.name());
    Err(StoreError::corrupt("a value", cause))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_original_column_key_and_value_verify() {
        for value in [&b""[..], b"{\"a\":1}"] {
            let stored = add_checksum(Column::Log, b"key", value);
            assert_eq!(verify(Column::Log, b"key", &stored).unwrap(), value);
            assert!(verify(Column::Meta, b"key", &stored).is_err());
            assert!(verify(Column::Log, b"kez", &stored).is_err());
            for at in 1..stored.len() {
                for bit in 0..8 {
                    let mut flipped = stored.clone();
                    flipped[at] ^= 1 << bit;
                    assert!(verify(Column::Log, b"key", &flipped).is_err(), "{at}");
                }
            }
            assert!(verify(Column::Log, b"key", value).is_err());
        }
    }
}
