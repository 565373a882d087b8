//! Packs a secret: prepends its file name, and deflates both (RFC 1951) if that saves space.

use std::borrow::Cow;
use std::io::{Read, Write};

use flate2::Compression;
use flate2::read::DeflateDecoder;
use flate2::write::DeflateEncoder;
use itertools::Itertools as _;
use stegcluster_imaging::cancel::checkpoint;
use stegcluster_types::is_invisible;

use super::mime::sniff_mime;
use super::warning::ExtractWarning;
use crate::error::{Result, StegoError};
use crate::limits;

/// The output of [`pack`]. It has no `Debug`, so that the secret cannot be logged.
pub(crate) struct PackedSecret<'a> {
    pub bytes: Cow<'a, [u8]>,
    pub flags: PackFlags,
}

/// The transformations that [`unpack`] must reverse.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct PackFlags {
    /// The bytes are a deflate stream.
    pub compressed: bool,
    /// The secret's file name comes first: its length in one byte, then the name in UTF-8.
    pub named: bool,
}

impl PackFlags {
    const COMPRESSED: u8 = 1;
    const NAMED: u8 = 2;

    /// Encodes the flags for a payload header.
    pub fn to_byte(self) -> u8 {
        let flag = |is_set, flag| if is_set { flag } else { 0 };
        flag(self.compressed, Self::COMPRESSED) | flag(self.named, Self::NAMED)
    }

    /// Reverses [`Self::to_byte`]. Returns `None` if an unknown flag is set.
    pub fn from_byte(flags: u8) -> Option<Self> {
        let is_known = flags & !(Self::COMPRESSED | Self::NAMED) == 0;
        let compressed = flags & Self::COMPRESSED != 0;
        let named = flags & Self::NAMED != 0;
        is_known.then_some(Self { compressed, named })
    }
}

/// An extracted secret. `Debug` shows neither the bytes nor the name.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret {
    /// The embedded file name. The sender chose it, so it has no directory, no invisible
    /// characters, and no leading dot or dash.
    pub name: Option<String>,
    /// The secret, decrypted and decompressed.
    pub bytes: Vec<u8>,
    /// What the user should know about the image.
    pub warning: Option<ExtractWarning>,
}

impl std::fmt::Debug for Secret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Secret([hidden])")
    }
}

/// The longest file name that Linux allows.
const NAME_BYTES_MAX: usize = 255;

/// Cleans a file name. This is the one rule for every name that goes into an image, or comes out of
/// one. Returns `None` if no valid name remains.
///
/// It strips directories, and what could disguise the extension: invisible characters and runs of
/// spaces. It also strips leading dots and dashes, so that no image can write to `.profile`, or to
/// a name that a command would take for a flag.
fn sanitise_name(name: &str) -> Option<String> {
    let last = name.rsplit(['/', '\\']).next().unwrap_or_default();
    let visible = last.replace(is_invisible, "");
    let spaced = visible.split_whitespace().join(" ");
    let clean = spaced.trim_start_matches(['.', '-', ' ']);
    if clean.is_empty() || clean.len() > NAME_BYTES_MAX { None } else { Some(clean.to_owned()) }
}

/// Returns the name under which to save a secret. That is its `embedded` name, or else a name that
/// is derived from the file name of the `image`. Either is cleaned like [`Secret::name`].
pub fn output_name(embedded: Option<&str>, image: &str) -> String {
    // Strip the extension that `embed` appended, as in `letter.pdf.png`.
    let stem = image.strip_suffix(".png").or_else(|| image.strip_suffix(".jpg"));
    let with_suffix = format!("{image}.out");
    let candidates = [embedded, stem, Some(&with_suffix)];
    candidates.into_iter().flatten().find_map(sanitise_name).unwrap_or_else(|| "secret".to_owned())
}

/// Packs `secret` for a cover of `capacity` bytes. Omits the `name` if only the secret fits.
///
/// High-entropy data is deflated only if it would not fit otherwise, because the attempt is slow:
/// 1.5 ms for a 50 kB JPEG.
pub(crate) fn pack<'a>(secret: &'a [u8], name: Option<&str>, capacity: u64) -> PackedSecret<'a> {
    let is_random = is_incompressible(secret);
    if let Some(name) = name.and_then(sanitise_name)
        && let Ok(length) = u8::try_from(name.len())
    {
        let named = [&[length], name.as_bytes(), secret].concat();
        let packed = maybe_deflate(Cow::Owned(named), is_random, capacity);
        if packed.bytes.len() as u64 <= capacity {
            return PackedSecret { flags: PackFlags { named: true, ..packed.flags }, ..packed };
        }
    }
    maybe_deflate(Cow::Borrowed(secret), is_random, capacity)
}

/// A job can be stopped each time that it has deflated this many bytes.
const DEFLATE_STEP_BYTES: usize = 1 << 20;

fn maybe_deflate(plain: Cow<'_, [u8]>, is_random: bool, capacity: u64) -> PackedSecret<'_> {
    if plain.len() as u64 > capacity || !is_random {
        let mut encoder = DeflateEncoder::new(Vec::new(), Compression::default());
        let written = plain.chunks(DEFLATE_STEP_BYTES).try_for_each(|chunk| {
            checkpoint();
            encoder.write_all(chunk)
        });
        // Writing to memory does not fail. If it did, the uncompressed secret would be used.
        if let Ok(deflated) = written.and_then(|()| encoder.finish())
            && deflated.len() < plain.len()
        {
            let flags = PackFlags { compressed: true, named: false };
            return PackedSecret { bytes: Cow::Owned(deflated), flags };
        }
    }
    PackedSecret { bytes: plain, flags: PackFlags::default() }
}

/// While a secret is inflated, its buffer grows by at least this much at a time.
const GROWTH_BYTES: usize = 64 * 1024;

/// A callback that reserves additional bytes of memory. It returns false to reject the allocation.
pub(crate) type ReserveFn<'a> = &'a mut dyn FnMut(u64) -> bool;

/// Reverses [`pack`]. Inflates at most [`limits::SECRET_BYTES_MAX`] bytes. Before the buffer grows,
/// `reserve` is called with the number of additional bytes.
///
/// # Errors
/// [`StegoError::NoPayload`] if the deflate stream is corrupt. See also [`try_inflate`].
pub(crate) fn unpack(bytes: Vec<u8>, flags: PackFlags, reserve: ReserveFn<'_>) -> Result<Secret> {
    let mut bytes = if flags.compressed {
        try_inflate(&bytes, reserve)?.ok_or(StegoError::NoPayload)?
    } else {
        bytes
    };
    if !flags.named {
        return Ok(Secret { name: None, bytes, warning: None });
    }
    let name = bytes.split_first().and_then(|(length, rest)| rest.get(..usize::from(*length)));
    let name = name.ok_or(StegoError::NoPayload)?;
    let length = name.len();
    let name = String::from_utf8_lossy(name).into_owned();
    bytes.drain(..=length);
    Ok(Secret { name: sanitise_name(&name), bytes, warning: None })
}

/// Inflates `bytes`. Returns `None` unless they are exactly one deflate stream.
///
/// # Errors
/// [`StegoError::DecompressionBomb`], or [`StegoError::OutOfMemory`] if `reserve` returns false.
pub(crate) fn try_inflate(bytes: &[u8], reserve: ReserveFn<'_>) -> Result<Option<Vec<u8>>> {
    let mut secret = Vec::new();
    let mut decoder = DeflateDecoder::new(bytes);
    loop {
        checkpoint();
        // Double the buffer each time, so that the secret is copied only a few times.
        let growth = secret.len().max(GROWTH_BYTES);
        if !reserve(growth as u64) {
            return Err(StegoError::OutOfMemory);
        }
        secret.reserve_exact(growth);
        let mut chunk = (&mut decoder).take(growth as u64);
        let Ok(read) = chunk.read_to_end(&mut secret) else { return Ok(None) };
        if secret.len() as u64 > limits::SECRET_BYTES_MAX + 1 + NAME_BYTES_MAX as u64 {
            return Err(StegoError::DecompressionBomb);
        }
        if read < growth {
            break;
        }
    }
    let is_consumed = decoder.total_in() == bytes.len() as u64;
    Ok(is_consumed.then_some(secret))
}

/// How many bytes [`is_incompressible`] examines in total, in [`SAMPLES`] evenly spaced chunks.
const SAMPLE_BYTES: usize = 16 * 1024;
const SAMPLES: usize = 8;
/// Compression is always tried below this size, because it takes almost no time.
const SMALL_BYTES: usize = 2048;

/// Estimates whether `secret` is already compressed or encrypted, from its byte histogram and its
/// repeated 4-byte sequences.
fn is_incompressible(secret: &[u8]) -> bool {
    if secret.len() < SMALL_BYTES {
        return false;
    }
    let chunk_len = SAMPLE_BYTES.min(secret.len()) / SAMPLES;
    let step = (secret.len() - chunk_len) / (SAMPLES - 1);
    let mut counts = [0_u32; 256];
    let mut last_seen = [0_u32; 4096];
    let mut repeats = 0;
    for start in (0..SAMPLES).map(|i| i * step) {
        let chunk = &secret[start..start + chunk_len];
        chunk.iter().for_each(|&byte| counts[usize::from(byte)] += 1);
        for word in chunk.windows(4) {
            let word = u32::from_le_bytes([word[0], word[1], word[2], word[3]]);
            let slot = &mut last_seen[(word.wrapping_mul(0x9e37_79b1) >> 20) as usize];
            repeats += usize::from(*slot == word);
            *slot = word;
        }
    }
    let total = chunk_len * SAMPLES;
    // Test whether the histogram is uniform. For n random bytes, the squared counts sum to about n
    // * n / 256 + n. Data within 10 % of that sum compresses by only about 0.5 %.
    let squares: u64 = counts.iter().map(|&count| u64::from(count) * u64::from(count)).sum();
    let total = total as u64;
    let is_uniform = squares * 256 <= total * total + total * 256 + total * total / 10;
    // A PNG from a fast encoder has a skewed histogram, but deflating it again saves only a few per
    // cent and takes longer than the rest of the embed.
    (is_uniform || sniff_mime(secret) == "image/png") && repeats as u64 * 100 <= total
}

/// A decrypted body, with the flags for unpacking it.
pub(crate) struct Plaintext {
    pub packed: Vec<u8>,
    pub flags: PackFlags,
}

#[cfg(test)]
mod tests {
    use stegcluster_fixtures::images::noise;

    use super::*;

    const UNLIMITED: u64 = u64::MAX;

    #[test]
    fn png_is_deflated_again_only_if_it_does_not_fit() {
        for index in [0, 1, 3, 5, 15] {
            let png = stegcluster_imaging::synthetic::dataset(index).unwrap();
            assert!(!pack(&png, Some("a.png"), UNLIMITED).flags.compressed, "{index}");
            assert!(pack(&png, None, 1000).flags.compressed, "{index}");
        }
    }

    #[test]
    fn secret_is_compressed_only_if_it_shrinks() {
        assert!(pack(&[7; 1000], None, UNLIMITED).flags.compressed);
        assert!(pack(&[7; 100_000], None, UNLIMITED).flags.compressed);
        assert!(!pack(b"", None, UNLIMITED).flags.compressed);
        assert!(!pack(b"abc", None, UNLIMITED).flags.compressed);
        assert!(!pack(&noise(1, 100_000), None, 1).flags.compressed);
    }

    #[test]
    fn only_noise_is_incompressible() {
        for size in [SMALL_BYTES, 5000, 16_384, 50_000, 1_000_000] {
            let noise = noise(1, size);
            assert!(is_incompressible(&noise), "{size}");
            let hex: Vec<u8> = noise.iter().map(|byte| b'a' + byte % 16).collect();
            assert!(!is_incompressible(&hex), "{size}");
            let ramp: Vec<u8> = (0..size).map(|i| i as u8).collect();
            assert!(!is_incompressible(&ramp), "{size}");
            let seven_bits: Vec<u8> = noise.iter().map(|byte| byte >> 1).collect();
            assert!(!is_incompressible(&seven_bits), "{size}");
        }
        let twice = [noise(1, 40_000), noise(1, 40_000)].concat();
        // `is_incompressible` does not detect this repetition. The secret also fits uncompressed,
        // so `pack` does not deflate it.
        assert!(!pack(&twice, None, 80_000).flags.compressed);
    }

    #[test]
    fn deflate_bomb_is_rejected() {
        let size = usize::try_from(limits::SECRET_BYTES_MAX).unwrap() + 1 + NAME_BYTES_MAX + 1;
        let bomb = pack(&vec![0; size], None, UNLIMITED).bytes.into_owned();
        assert!(bomb.len() < size / 500);
        assert_eq!(try_inflate(&bomb, &mut |_| true), Err(StegoError::DecompressionBomb));
    }

    #[test]
    fn memory_is_requested_before_it_is_allocated() {
        let bomb = pack(&vec![0; 16 << 20], None, UNLIMITED).bytes.into_owned();
        let mut left = 4_u64 << 20;
        let mut reserve = |bytes| {
            left = left.saturating_sub(bytes);
            left > 0
        };
        assert_eq!(try_inflate(&bomb, &mut reserve), Err(StegoError::OutOfMemory));
        let mut reserved = 0;
        let secret = try_inflate(&bomb, &mut |bytes| {
            reserved += bytes;
            true
        });
        assert_eq!(secret.unwrap().unwrap().len(), 16 << 20);
        assert!((16 << 20..64 << 20).contains(&reserved), "{reserved}");
    }

    #[test]
    fn trailing_bytes_are_rejected() {
        let mut bytes = pack(&[7; 1000], None, UNLIMITED).bytes.into_owned();
        assert_eq!(try_inflate(&bytes, &mut |_| true), Ok(Some(vec![7; 1000])));
        bytes.push(0);
        let flags = PackFlags { compressed: true, named: false };
        assert_eq!(unpack(bytes, flags, &mut |_| true), Err(StegoError::NoPayload));
    }

    #[test]
    fn every_output_name_is_sanitised() {
        for (name, image, expected) in [
            (Some("letter.pdf"), "a.png", "letter.pdf"),
            // Version 0.2.0 marked the archive of a directory like this.
            (Some("//letters.tar"), "a.png", "letters.tar"),
            (Some("x/.profile"), "a.png", "profile"),
            (Some("-"), "letter.pdf.png", "letter.pdf"),
            (Some("-"), "-.png", "png.out"),
            (Some("a\u{202e}fdp.exe"), "a.png", "afdp.exe"),
            (Some("\u{200b}.profile"), "a.png", "profile"),
            (Some(". -rf"), "a.png", "rf"),
            (Some("a.pdf \u{a0}   .exe"), "a.png", "a.pdf .exe"),
            (None, "photo.webp", "photo.webp.out"),
            (None, ".bashrc.png", "bashrc"),
            (None, ".a\u{2067}\n.webp", "a.webp.out"),
            (None, &"a".repeat(NAME_BYTES_MAX), "secret"),
        ] {
            assert_eq!(output_name(name, image), expected, "{name:?} in {image:?}");
        }
    }

    #[test]
    fn file_names_are_sanitised() {
        for (name, expected) in [
            ("letter.pdf", Some("letter.pdf")),
            ("Br\u{fc}cke \u{2603}.txt", Some("Br\u{fc}cke \u{2603}.txt")),
            ("../../etc/passwd", Some("passwd")),
            ("C:\\secret\\a.doc", Some("a.doc")),
            ("a\nb\0c", Some("abc")),
            (".\u{202e}-a", Some("a")),
            ("..", None),
            ("/", None),
            (" ", None),
        ] {
            for secret in [&b"x"[..], &[7; 5000]] {
                let packed = pack(secret, Some(name), UNLIMITED);
                let unpacked =
                    unpack(packed.bytes.into_owned(), packed.flags, &mut |_| true).unwrap();
                assert_eq!(
                    (unpacked.name.as_deref(), &unpacked.bytes[..]),
                    (expected, secret),
                    "{name:?}"
                );
            }
        }
        // The name is left out if only the secret fits.
        assert!(!pack(&noise(1, 100), Some("name"), 100).flags.named);
        assert!(pack(&noise(1, 100), Some("name"), 105).flags.named);
        // The name in an image may be hostile.
        let named = PackFlags { compressed: false, named: true };
        let hostile = b"\x0b/etc/passwdroot".to_vec();
        assert_eq!(unpack(hostile, named, &mut |_| true).unwrap().name.as_deref(), Some("passwd"));
        assert_eq!(unpack(vec![9, b'a'], named, &mut |_| true), Err(StegoError::NoPayload));
    }

    #[test]
    fn cancelled_job_neither_deflates_nor_inflates() {
        let packed = pack(&[0; 1000], None, 1000);
        let flag = stegcluster_imaging::cancel::CancelFlag::default();
        flag.cancel();
        assert!(flag.run(|| pack(&[0; 1000], None, 1000)).is_err());
        assert!(flag.run(|| try_inflate(&packed.bytes, &mut |_| true)).is_err());
    }
}
