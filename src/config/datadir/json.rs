//! Reads and replaces the JSON files of a data directory.
//!
//! Each has a `crc32` field: the checksum of the other fields, as compact JSON with sorted keys.

use std::io;
use std::path::Path;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::error::{Result, corrupt, io_error};
use super::files;

/// The JSON field that contains the checksum.
pub(super) const CRC: &str = "crc32";

pub(super) fn load_value(path: &Path) -> Result<Option<Value>> {
    let Some(bytes) = files::read(path).map_err(io_error("read", path))? else {
        return Ok(None);
    };
    serde_json::from_slice(&bytes).map(Some).map_err(|cause| corrupt(path, cause))
}

/// Reads a JSON file of a data directory that need not be open. Returns `None` if there is no such
/// file.
pub fn load_json<T: DeserializeOwned>(path: &Path) -> Result<Option<T>> {
    let value = load_value(path)?;
    value.map(|value| decode_json(path, value)).transpose()
}

pub(super) fn decode_json<T: DeserializeOwned>(path: &Path, mut value: Value) -> Result<T> {
    let crc = value.as_object_mut().and_then(|members| members.remove(CRC));
    match crc.as_ref().map(|crc| crc.as_str().unwrap_or_default()) {
        None => return Err(corrupt(path, "its checksum is missing")),
        Some(crc) if crc != checksum(&value) => {
            return Err(corrupt(path, "its checksum is wrong"));
        }
        _ => {}
    }
    serde_json::from_value(value).map_err(|cause| corrupt(path, cause))
}

/// Returns the CRC-32 of `value` as compact JSON with sorted keys.
fn checksum(value: &Value) -> String {
    format!("{:08x}", crc32fast::hash(value.to_string().as_bytes()))
}

pub(super) fn with_checksum(mut value: Value) -> Value {
    let crc = checksum(&value);
    if let Some(members) = value.as_object_mut() {
        members.insert(CRC.to_owned(), crc.into());
    }
    value
}

/// Replaces a JSON file of a locked data directory, atomically and durably.
pub fn save_json<T: Serialize>(dir: &Path, file: &str, value: &T) -> Result<()> {
    let path = dir.join(file);
    let encoded = serde_json::to_value(value)
        .and_then(|value| serde_json::to_vec_pretty(&with_checksum(value)));
    let mut bytes = encoded.map_err(|error| io_error("write", &path)(io::Error::other(error)))?;
    bytes.push(b'\n');
    files::replace(dir, file, bytes).map_err(io_error("write", &path))?;
    files::sync_dir(dir)
}
