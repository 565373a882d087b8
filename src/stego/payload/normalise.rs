//! Turns a passphrase or a key file into the text from which keys are derived, so that the editor
//! and the keyboard do not matter. `docs/format.md` has the rules. Begin with [`normalise`].

use hmac::{Hmac, KeyInit as _, Mac as _};
use sha2::Sha256;
use stegcluster_types::Digest;
use unicode_normalization::UnicodeNormalization as _;
use zeroize::Zeroizing;

/// A text that is wiped when dropped.
pub(crate) type Text = Zeroizing<String>;

pub(crate) const BYTE_ORDER_MARK: char = '\u{feff}';
/// A longer text is replaced by its digest, so that it fits into a request. Stored images
/// depend on this value.
pub(crate) const VERBATIM_BYTES_MAX: usize = 1024;
/// The key of the HMAC in [`digest`].
const DIGEST_LABEL: &[u8] = b"stegcluster/3/key file";

/// An [`excerpt`] has this many characters from each end.
const EXCERPT_END_CHARS: usize = 20;

/// Collects `chars` in one allocation. A growing string would leave copies in memory.
pub(crate) fn collect(chars: impl Iterator<Item = char> + Clone) -> Text {
    let mut text = Text::new(String::with_capacity(chars.clone().map(char::len_utf8).sum()));
    text.extend(chars);
    text
}

/// Decodes UTF-8, or UTF-16 that begins with a byte order mark. Returns `None` for other bytes.
pub(super) fn decode(bytes: &[u8]) -> Option<Text> {
    let (unit, rest): (fn([u8; 2]) -> u16, _) = match bytes {
        [0xff, 0xfe, rest @ ..] => (u16::from_le_bytes, rest),
        [0xfe, 0xff, rest @ ..] => (u16::from_be_bytes, rest),
        _ => return str::from_utf8(bytes).ok().map(|text| Text::new(text.to_owned())),
    };
    let (pairs, []) = rest.as_chunks() else { return None };
    let chars = char::decode_utf16(pairs.iter().copied().map(unit));
    chars.clone().all(|c| c.is_ok()).then(|| collect(chars.filter_map(Result::ok)))
}

/// Returns `text` in Unicode's NFKC, without byte order marks, and with `\n` between its lines but
/// not around them. Normalising the result changes nothing, so a client and a node may both do it.
pub(super) fn normalise(text: &str) -> Text {
    let chars = text.char_indices().filter_map(|(at, c)| match c {
        BYTE_ORDER_MARK => None,
        '\r' => (!text[at..].starts_with("\r\n")).then_some('\n'),
        c => Some(c),
    });
    Text::new(collect(chars.nfkc()).trim_matches('\n').to_owned())
}

/// Returns what `line` may have been before a chat or a phone's keyboard changed it: every
/// combination of three corrections. The one with all of them comes first. Some may equal each
/// other, or `line`.
pub(super) fn before_chat(line: &str) -> Vec<Text> {
    let mut readings = vec![Text::new(line.to_owned())];
    for correct in [with_small_first_letter, with_straight_quotes, trimmed] {
        let corrected: Vec<_> = readings.iter().map(|reading| correct(reading)).collect();
        readings.splice(..0, corrected);
    }
    readings.retain(|reading| !reading.is_empty());
    readings
}

fn trimmed(line: &str) -> Text {
    // Messengers also put a zero-width space or a mark of direction around copied text.
    let is_blank = |c: char| c.is_whitespace() || matches!(c, '\u{200b}' | '\u{200e}' | '\u{200f}');
    Text::new(line.trim_matches(is_blank).to_owned())
}

fn with_small_first_letter(line: &str) -> Text {
    let first = line.find(char::is_alphanumeric);
    let small = |c: char| c.to_lowercase().next().unwrap_or(c);
    collect(line.char_indices().map(|(at, c)| if Some(at) == first { small(c) } else { c }))
}

fn with_straight_quotes(line: &str) -> Text {
    collect(line.chars().map(|c| match c {
        '\u{2018}'..='\u{201b}' => '\'',
        '\u{201c}'..='\u{201f}' | '«' | '»' => '"',
        c => c,
    }))
}

/// Returns a short key as it is, and otherwise its start and its end. Reads a binary key as
/// Latin-1.
pub(super) fn excerpt(key: &[u8]) -> Text {
    fn ends(chars: impl Iterator<Item = char> + Clone) -> Text {
        let skipped = chars.clone().count().saturating_sub(2 * EXCERPT_END_CHARS);
        collect(
            chars.clone().take(EXCERPT_END_CHARS).chain(chars.skip(EXCERPT_END_CHARS + skipped)),
        )
    }
    match str::from_utf8(key) {
        Ok(text) => ends(text.chars()),
        Err(_) => ends(key.iter().copied().map(char::from)),
    }
}

/// Returns the text that stands for a long or binary key. Its label sets it apart from the
/// checksums that a record or a file listing may show.
pub(super) fn digest(bytes: &[u8]) -> Text {
    let hmac = Hmac::<Sha256>::new_from_slice(DIGEST_LABEL);
    let hmac = hmac.expect("HMAC takes keys of any length (RFC 2104)").chain_update(bytes);
    Text::new(format!("hmac-sha256:{}", Digest(hmac.finalize().into_bytes().into())))
}
