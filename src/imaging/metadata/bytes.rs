//! Finds numbers and strings in untrusted bytes.

use memchr::memmem;

/// Returns the big-endian 32-bit number at the offset `at`.
pub(super) fn be32(bytes: &[u8], at: usize) -> Option<usize> {
    usize::try_from(u32::from_be_bytes(*bytes.get(at..)?.first_chunk()?)).ok()
}

/// Returns the `s15Fixed16Number` at the offset `at`.
pub(super) fn fixed(data: &[u8], at: usize) -> Option<f32> {
    Some(i32::from_be_bytes(*data.get(at..)?.first_chunk()?) as f32 / 65536.0)
}

/// Returns true if one of the `needles` occurs in `bytes`.
pub(super) fn contains_any(bytes: &[u8], needles: &[&[u8]]) -> bool {
    needles.iter().any(|needle| memmem::find(bytes, needle).is_some())
}

/// Decodes `text` as UTF-8 if that is valid, and otherwise as Windows-1252, which extends Latin-1.
pub(super) fn decode_text(text: &[u8]) -> String {
    /// The characters from 0x80 to 0x9f. Latin-1 has control characters there.
    const WINDOWS: &str = "€ ‚ƒ„…†‡ˆ‰Š‹Œ Ž  ‘’“”•–—˜™š›œ žŸ";
    let decode = |&byte: &u8| match byte {
        0x80..=0x9f => WINDOWS.chars().nth(usize::from(byte - 0x80)).unwrap_or(' '),
        _ => char::from(byte),
    };
    match std::str::from_utf8(text) {
        Ok(text) => text.to_owned(),
        Err(_) => text.iter().map(decode).collect(),
    }
}
