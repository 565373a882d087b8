//! Defines the metadata policies, and tells real text from encoded data.

use memchr::memmem;
use serde::{Deserialize, Serialize};
use stegcluster_types::Metadata;

use super::geotag::has_geotag;
use crate::loss::Loss;

/// Maximum size of one text, such as a caption.
const TEXT_BYTES_MAX: usize = 16 << 10;
/// A word of at least this many base64 characters counts as encoded data.
const ENCODED_WORD_BYTES_MIN: usize = 32;
/// Maximum size of encoded data in one text. This leaves room for URLs and identifiers.
const ENCODED_TEXT_BYTES_MAX: usize = 512;
/// Maximum size of encoded data in all texts of a file.
const ENCODED_FILE_BYTES_MAX: usize = 2048;
/// Maximum size of the values in one container, so that the container fits in a JPEG segment.
pub(super) const CONTAINER_BYTES_MAX: usize = 60_000;

/// Whether an output image keeps the texts, camera data and dates of its input.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum MetadataPolicy {
    /// A stego JPEG keeps everything, so that it looks untouched. A stego PNG keeps nothing. A
    /// watermarked copy, and a JPEG with a robust secret, keep the allow-listed metadata, without the
    /// location.
    #[default]
    Auto,
    /// Removes everything that could reveal where the image comes from. Colour, orientation and
    /// resolution stay.
    Drop,
    /// A stego image keeps the metadata in both formats. A watermarked copy keeps the allow-listed
    /// metadata and the location.
    Keep,
    /// Every image keeps the allow-listed metadata, without the location: the GPS position, and
    /// the fields for places and addresses.
    NoLocation,
}

impl From<Option<Metadata>> for MetadataPolicy {
    fn from(choice: Option<Metadata>) -> Self {
        match choice {
            None => Self::Auto,
            Some(Metadata::All) => Self::Keep,
            Some(Metadata::NoLocation) => Self::NoLocation,
            Some(Metadata::None) => Self::Drop,
        }
    }
}

/// Applies a policy to the values of one file, and collects the losses.
pub(super) struct Filter {
    pub policy: MetadataPolicy,
    pub losses: Vec<Loss>,
    /// The size of the encoded data in the texts that were accepted.
    encoded_bytes: usize,
}

impl Filter {
    pub fn new(policy: MetadataPolicy) -> Self {
        Self { policy, losses: Vec::new(), encoded_bytes: 0 }
    }

    /// Records a loss once. Ignores losses that the user asked for, and those that the policy
    /// prevents.
    pub fn report(&mut self, loss: Loss) {
        let is_relevant = match loss {
            Loss::Gps => self.policy == MetadataPolicy::Auto,
            Loss::Caption => self.policy != MetadataPolicy::Drop,
            _ => true,
        };
        if is_relevant && !self.losses.contains(&loss) {
            self.losses.push(loss);
        }
    }

    /// Returns true, and reports the loss, if `text` has a position that the policy removes.
    pub fn removes_geotag(&mut self, text: &[u8]) -> bool {
        let is_removed = self.policy != MetadataPolicy::Keep && has_geotag(text);
        if is_removed {
            self.report(Loss::Gps);
        }
        is_removed
    }

    /// Returns true if `text` is short, is neither binary nor encoded data, and has no position to
    /// remove. `text` may use any superset of ASCII.
    pub fn accepts(&mut self, text: &[u8]) -> bool {
        if text.len() > TEXT_BYTES_MAX || contains_image(text) || self.removes_geotag(text) {
            return false;
        }
        // One in nine random bytes is a control character. ISO 2022 text needs the escape.
        let is_control = |byte: &&u8| matches!(byte, 0..=8 | 0x0e..=0x1a | 0x1c..=0x1f);
        if text.iter().filter(is_control).count() > 1 + text.len() / 32 {
            return false;
        }
        let encoded = encoded_bytes(text);
        if encoded > ENCODED_TEXT_BYTES_MAX.min(ENCODED_FILE_BYTES_MAX - self.encoded_bytes) {
            return false;
        }
        self.encoded_bytes += encoded;
        true
    }
}

/// Estimates how many bytes of `text` are base64, base85, hexadecimal or lists of numbers.
fn encoded_bytes(text: &[u8]) -> usize {
    let in_runs = |bytes_min: usize, is_member: fn(&u8) -> bool| -> usize {
        let runs = text.split(|byte| !is_member(byte));
        // A ruler such as `-----` carries no data.
        let runs = runs.filter(|run| run.len() >= bytes_min && run.iter().any(u8::is_ascii_digit));
        runs.map(<[u8]>::len).sum()
    };
    let base64 = in_runs(ENCODED_WORD_BYTES_MIN, |byte| {
        byte.is_ascii_alphanumeric() || b"+/=-_%".contains(byte)
    });
    let numbers = in_runs(4 * ENCODED_WORD_BYTES_MIN, |byte| {
        byte.is_ascii_hexdigit() || byte.is_ascii_whitespace() || b",:x\\".contains(byte)
    });
    // Real text has few symbols, but a fifth of base85 consists of them.
    let symbols = text.iter().filter(|byte| b"!#$%&*+<=>?@^`|~\\".contains(byte)).count();
    let spaces = text.iter().filter(|byte| **byte == b' ').count();
    let base85 = if symbols > text.len() / 8 && spaces < text.len() / 32 { text.len() } else { 0 };
    base64.max(numbers).max(base85)
}

/// Returns true if `bytes` contain the start of an image file, either plain or in base64.
pub(super) fn contains_image(bytes: &[u8]) -> bool {
    const SIGNATURES: [&[u8]; 11] = [
        b"\x89PNG\r\n",
        b"GIF87a",
        b"GIF89a",
        b"WEBPVP8",
        b"ftypavif",
        b"ftyphei",
        b"II*\0\x08\0\0\0",
        b"MM\0*\0\0\0\x08",
        b"/9j/4",
        b"/9j/2",
        b"iVBORw0KGg",
    ];
    // Three bytes are not enough: they also occur in the curves of colour profiles.
    let is_jpeg = |at: usize| match &bytes[at + 3..] {
        [0xc0..=0xc4 | 0xdb | 0xfe, 0 | 1, ..] => true,
        [0xe0..=0xef, _, _, a, b, c, ..] => [a, b, c].iter().all(|byte| byte.is_ascii_alphabetic()),
        _ => false,
    };
    contains_any(bytes, &SIGNATURES) || memmem::find_iter(bytes, b"\xff\xd8\xff").any(is_jpeg)
}

/// Returns true if one of the `needles` occurs in `bytes`.
pub(super) fn contains_any(bytes: &[u8], needles: &[&[u8]]) -> bool {
    needles.iter().any(|needle| memmem::find(bytes, needle).is_some())
}

/// Returns true if `text` has a letter, in any encoding.
pub(super) fn has_letters(text: &[u8]) -> bool {
    text.iter().any(|byte| byte.is_ascii_alphabetic() || !byte.is_ascii())
}

/// Returns `text` without the null bytes at its end.
pub(super) fn trim_nulls(text: &[u8]) -> &[u8] {
    &text[..text.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1)]
}

/// Decodes `text` as UTF-8 if that is valid, and as Latin-1 otherwise.
pub(super) fn decode_text(text: &[u8]) -> String {
    match std::str::from_utf8(text) {
        Ok(text) => text.to_owned(),
        Err(_) => text.iter().copied().map(char::from).collect(),
    }
}

/// Returns the big-endian 32-bit number at the offset `at`.
pub(super) fn be32(bytes: &[u8], at: usize) -> Option<usize> {
    usize::try_from(u32::from_be_bytes(*bytes.get(at..)?.first_chunk()?)).ok()
}
