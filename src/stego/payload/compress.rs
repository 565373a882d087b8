//! Compresses a secret before it is sealed and hidden, if that makes it smaller.

use std::borrow::Cow;
use std::io::{Read, Write};

use flate2::Compression;
use flate2::read::DeflateDecoder;
use flate2::write::DeflateEncoder;

use super::mime::sniff_mime;
use crate::limits;
use crate::stego::error::StegoError;

/// A secret in the form in which it is stored. `Debug` does not show the bytes.
pub(crate) struct Packed<'a> {
    pub bytes: Cow<'a, [u8]>,
    pub how: How,
}

/// How a secret was packed. A reader needs this to unpack it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct How {
    /// The bytes are a deflate stream.
    pub compressed: bool,
    /// The secret's file name comes first: its length in one byte, then the name in UTF-8.
    pub named: bool,
}

impl How {
    const COMPRESSED: u8 = 1;
    const NAMED: u8 = 2;

    /// Returns the flags for the header of a plain payload or the head of a keyed one.
    pub fn flags(self) -> u8 {
        let flag = |is_set, flag| if is_set { flag } else { 0 };
        flag(self.compressed, Self::COMPRESSED) | flag(self.named, Self::NAMED)
    }

    /// Reverses [`Self::flags`]. Returns `None` if an unknown flag is set.
    pub fn of_flags(flags: u8) -> Option<Self> {
        let is_known = flags & !(Self::COMPRESSED | Self::NAMED) == 0;
        let (compressed, named) = (flags & Self::COMPRESSED != 0, flags & Self::NAMED != 0);
        is_known.then_some(Self { compressed, named })
    }
}

/// A recovered secret. `Debug` shows neither the bytes nor the name.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret {
    /// The original file name after [`plain_name`], because a hostile sender can choose any name.
    pub name: Option<String>,
    pub bytes: Vec<u8>,
}

impl std::fmt::Debug for Secret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Secret([hidden])")
    }
}

/// The longest file name that Linux allows.
const NAME_BYTES_MAX: usize = 255;

/// Returns the last part of a file name without control characters, or `None` if no usable name is
/// left.
pub fn plain_name(name: &str) -> Option<String> {
    let last = name.rsplit(['/', '\\']).next().unwrap_or_default();
    let plain: String = last.chars().filter(|letter| !letter.is_control()).collect();
    let plain = plain.trim();
    let is_name = !plain.is_empty() && plain != "." && plain != "..";
    (is_name && plain.len() <= NAME_BYTES_MAX).then(|| plain.to_owned())
}

impl std::fmt::Debug for Packed<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Packed").field("how", &self.how).finish_non_exhaustive()
    }
}

/// Compresses `secret` if that makes it smaller. For data that looks random, this is tried only if
/// it is larger than `room_bytes` and would not fit otherwise: for a JPEG of 50 kB it takes 1.5 ms,
/// three times as long as the rest of the embed. The name is left out if only the secret fits.
pub(crate) fn pack<'a>(secret: &'a [u8], name: Option<&str>, room_bytes: u64) -> Packed<'a> {
    let is_random = looks_random(secret);
    if let Some(name) = name.and_then(plain_name)
        && let Ok(length) = u8::try_from(name.len())
    {
        let named = [&[length], name.as_bytes(), secret].concat();
        let packed = squeeze(Cow::Owned(named), is_random, room_bytes);
        if packed.bytes.len() as u64 <= room_bytes {
            return Packed { how: How { named: true, ..packed.how }, ..packed };
        }
    }
    squeeze(Cow::Borrowed(secret), is_random, room_bytes)
}

fn squeeze(plain: Cow<'_, [u8]>, is_random: bool, room_bytes: u64) -> Packed<'_> {
    if plain.len() as u64 > room_bytes || !is_random {
        let mut encoder = DeflateEncoder::new(Vec::new(), Compression::default());
        // Writing to memory does not fail. If it did, the uncompressed secret would be used.
        if let Ok(deflated) = encoder.write_all(&plain).and_then(|()| encoder.finish())
            && deflated.len() < plain.len()
        {
            let how = How { compressed: true, named: false };
            return Packed { bytes: Cow::Owned(deflated), how };
        }
    }
    Packed { bytes: plain, how: How::default() }
}

/// While a secret is inflated, its buffer grows by at least this much at a time.
const GROWTH_BYTES: usize = 64 * 1024;

/// Reverses [`pack`]. Inflates at most [`limits::SECRET_BYTES_MAX`] bytes. Before the buffer grows,
/// `grant` is called with the number of additional bytes.
///
/// # Errors
/// [`StegoError::NoPayload`] if the deflate stream is damaged or its content too large;
/// [`StegoError::NoRoom`] if `grant` returns false.
pub(crate) fn unpack(
    bytes: Vec<u8>,
    how: How,
    grant: &mut dyn FnMut(u64) -> bool,
) -> Result<Secret, StegoError> {
    let mut bytes = if how.compressed { inflate(&bytes, grant)? } else { bytes };
    if !how.named {
        return Ok(Secret { name: None, bytes });
    }
    let name = bytes.split_first().and_then(|(length, rest)| rest.get(..usize::from(*length)));
    let name = name.ok_or(StegoError::NoPayload)?;
    let (length, name) = (name.len(), String::from_utf8_lossy(name).into_owned());
    bytes.drain(..=length);
    Ok(Secret { name: plain_name(&name), bytes })
}

fn inflate(bytes: &[u8], grant: &mut dyn FnMut(u64) -> bool) -> Result<Vec<u8>, StegoError> {
    let mut secret = Vec::new();
    let mut decoder = DeflateDecoder::new(bytes);
    loop {
        // Double the buffer each time, so that the secret is copied only a few times.
        let growth = secret.len().max(GROWTH_BYTES);
        if !grant(growth as u64) {
            return Err(StegoError::NoRoom);
        }
        secret.reserve_exact(growth);
        let mut piece = (&mut decoder).take(growth as u64);
        let read = piece.read_to_end(&mut secret).map_err(|_| StegoError::NoPayload)?;
        if secret.len() as u64 > limits::SECRET_BYTES_MAX + 1 + NAME_BYTES_MAX as u64 {
            return Err(StegoError::NoPayload);
        }
        if read < growth {
            break;
        }
    }
    let whole = decoder.total_in() == bytes.len() as u64;
    if whole { Ok(secret) } else { Err(StegoError::NoPayload) }
}

/// Number of bytes to examine. They come from [`PLACES`] places of the secret.
const SAMPLE_BYTES: usize = 16 * 1024;
const PLACES: usize = 8;
/// Smaller secrets never count as random, because trying to compress them takes almost no time.
const SMALL_BYTES: usize = 2048;

/// Returns true if compression would probably not help, as with data that is already compressed or
/// encrypted. It checks how often each byte occurs, and how often four bytes repeat.
fn looks_random(secret: &[u8]) -> bool {
    if secret.len() < SMALL_BYTES {
        return false;
    }
    let piece = SAMPLE_BYTES.min(secret.len()) / PLACES;
    let step = (secret.len() - piece) / (PLACES - 1);
    let mut counts = [0_u32; 256];
    let mut last_seen = [0_u32; 4096];
    let mut repeats = 0;
    for start in (0..PLACES).map(|place| place * step) {
        let piece = &secret[start..start + piece];
        piece.iter().for_each(|&byte| counts[usize::from(byte)] += 1);
        for four in piece.windows(4) {
            let four = u32::from_le_bytes([four[0], four[1], four[2], four[3]]);
            let slot = &mut last_seen[(four.wrapping_mul(0x9e37_79b1) >> 20) as usize];
            repeats += usize::from(*slot == four);
            *slot = four;
        }
    }
    let total = piece * PLACES;
    // For n random bytes, the squares of the counts add up to about n * n / 256 + n; for text, to
    // about ten times as much. A tenth above the random value means that compression saves about
    // 0.5 %.
    let squares: u64 = counts.iter().map(|&count| u64::from(count) * u64::from(count)).sum();
    let total = total as u64;
    let even = squares * 256 <= total * total + total * 256 + total * total / 10;
    // A PNG is deflated already. A fast encoder leaves its bytes uneven, but deflating them again
    // takes longer than the rest of the embed and saves only a few per cent.
    (even || sniff_mime(secret) == "image/png") && repeats as u64 * 100 <= total
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::imaging::testing::noise;

    const ROOM: u64 = u64::MAX;

    #[test]
    fn png_is_deflated_again_only_if_it_does_not_fit() {
        for index in [0, 1, 3, 5, 15] {
            let png = crate::imaging::synthetic::dataset(index).unwrap();
            assert!(!pack(&png, Some("a.png"), ROOM).how.compressed, "{index}");
            assert!(pack(&png, None, 1000).how.compressed, "{index}");
        }
    }

    #[test]
    fn only_what_shrinks_is_compressed() {
        assert!(pack(&[7; 1000], None, ROOM).how.compressed);
        assert!(pack(&[7; 100_000], None, ROOM).how.compressed);
        assert!(!pack(b"", None, ROOM).how.compressed);
        assert!(!pack(b"abc", None, ROOM).how.compressed);
        assert!(!pack(&noise(1, 100_000), None, 1).how.compressed);
    }

    #[test]
    fn noise_looks_random_and_nothing_else_does() {
        for size in [SMALL_BYTES, 5000, 16_384, 50_000, 1_000_000] {
            let noise = noise(1, size);
            assert!(looks_random(&noise), "{size}");
            let hex: Vec<u8> = noise.iter().map(|byte| b'a' + byte % 16).collect();
            assert!(!looks_random(&hex), "{size}");
            let even: Vec<u8> = (0..size).map(|at| at as u8).collect();
            assert!(!looks_random(&even), "{size}");
            let seven_bits: Vec<u8> = noise.iter().map(|byte| byte >> 1).collect();
            assert!(!looks_random(&seven_bits), "{size}");
        }
        let twice = [noise(1, 40_000), noise(1, 40_000)].concat();
        // The samples miss the repetition, so this is compressed only if it would not fit
        // otherwise.
        assert!(!pack(&twice, None, 80_000).how.compressed);
    }

    #[test]
    fn a_deflate_bomb_is_cut_off() {
        let size = usize::try_from(limits::SECRET_BYTES_MAX).unwrap() + 1 + NAME_BYTES_MAX + 1;
        let bomb = pack(&vec![0; size], None, ROOM).bytes.into_owned();
        assert!(bomb.len() < size / 500);
        assert_eq!(inflate(&bomb, &mut |_| true), Err(StegoError::NoPayload));
    }

    #[test]
    fn memory_is_requested_before_it_is_allocated() {
        let bomb = pack(&vec![0; 16 << 20], None, ROOM).bytes.into_owned();
        let mut left = 4_u64 << 20;
        let mut grant = |bytes| {
            left = left.saturating_sub(bytes);
            left > 0
        };
        assert_eq!(inflate(&bomb, &mut grant), Err(StegoError::NoRoom));
        let mut asked = 0;
        let secret = inflate(&bomb, &mut |bytes| {
            asked += bytes;
            true
        });
        assert_eq!(secret.unwrap().len(), 16 << 20);
        assert!((16 << 20..64 << 20).contains(&asked), "{asked}");
    }

    #[test]
    fn bytes_after_the_deflate_stream_are_refused() {
        let mut bytes = pack(&[7; 1000], None, ROOM).bytes.into_owned();
        assert_eq!(inflate(&bytes, &mut |_| true), Ok(vec![7; 1000]));
        bytes.push(0);
        assert_eq!(inflate(&bytes, &mut |_| true), Err(StegoError::NoPayload));
    }

    #[test]
    fn a_name_comes_back_as_a_name_and_nothing_else() {
        for (given, expected) in [
            ("letter.pdf", Some("letter.pdf")),
            ("Br\u{fc}cke \u{2603}.txt", Some("Br\u{fc}cke \u{2603}.txt")),
            ("../../etc/passwd", Some("passwd")),
            ("C:\\secret\\a.doc", Some("a.doc")),
            ("a\nb\0c", Some("abc")),
            ("..", None),
            ("/", None),
            (" ", None),
        ] {
            for secret in [&b"x"[..], &[7; 5000]] {
                let packed = pack(secret, Some(given), ROOM);
                let found = unpack(packed.bytes.into_owned(), packed.how, &mut |_| true).unwrap();
                assert_eq!(
                    (found.name.as_deref(), &found.bytes[..]),
                    (expected, secret),
                    "{given:?}"
                );
            }
        }
        // The name is left out if only the secret fits.
        assert!(!pack(&noise(1, 100), Some("name"), 100).how.named);
        assert!(pack(&noise(1, 100), Some("name"), 105).how.named);
        // The name in a picture may be hostile.
        let named = How { compressed: false, named: true };
        let hostile = b"\x0b/etc/passwdroot".to_vec();
        assert_eq!(unpack(hostile, named, &mut |_| true).unwrap().name.as_deref(), Some("passwd"));
        assert_eq!(unpack(vec![9, b'a'], named, &mut |_| true), Err(StegoError::NoPayload));
    }
}
