//! Selects the metadata of a cover that a PNG made from it keeps.
//!
//! Chunks are copied and not inflated. Only the resolution and the orientation are adjusted when
//! the picture is turned.

use std::io::Write;

use flate2::Compression;
use flate2::write::ZlibEncoder;
use image::metadata::Orientation;

/// The first bytes of every PNG.
pub(crate) const SIGNATURE: [u8; 8] = *b"\x89PNG\r\n\x1a\n";

/// Chunks that define colours and the size of a pixel; without them the picture would look
/// different. The number is the size of the content, if it is fixed. The order is that in which the
/// `png` crate writes them.
const COLOUR: [(&[u8; 4], Option<usize>); 8] = [
    (b"pHYs", Some(9)),
    (b"sRGB", Some(1)),
    (b"gAMA", Some(4)),
    (b"cHRM", Some(32)),
    (b"iCCP", None),
    (b"cICP", Some(4)),
    (b"mDCV", Some(24)),
    (b"cLLI", Some(8)),
];
/// Chunks that can reveal where a picture comes from: text, camera data and time.
const IDENTIFYING: [&[u8; 4]; 5] = [b"eXIf", b"tEXt", b"zTXt", b"iTXt", b"tIME"];

/// Whether a stego image keeps the texts, camera data and dates of its cover.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Metadata {
    /// A JPEG keeps everything, so that it looks untouched. A PNG keeps nothing.
    #[default]
    Usual,
    /// Removes everything that could reveal where the picture comes from.
    Drop,
    Keep,
}

impl Metadata {
    /// Converts a client's optional choice to keep or drop metadata.
    pub fn wanted(keep: Option<bool>) -> Self {
        match keep {
            None => Self::Usual,
            Some(false) => Self::Drop,
            Some(true) => Self::Keep,
        }
    }
}

/// The cover's chunks that do not contain samples.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Ancillary {
    /// Complete chunks that every stego image keeps.
    colour: Vec<u8>,
    /// Complete chunks that a stego image keeps only if the client asked for it.
    identifying: Vec<u8>,
}

impl Ancillary {
    /// Collects the chunks of a PNG. Damaged and misplaced chunks are left out: the decoder decides
    /// whether they make the file unreadable. `sides_swapped` is true if width and height are
    /// swapped when the picture is turned upright.
    pub fn of_png(file: &[u8], sides_swapped: bool) -> Self {
        let mut own = Self::default();
        let mut seen: Vec<[u8; 4]> = Vec::new();
        for chunk in Chunks::of(file.strip_prefix(&SIGNATURE).unwrap_or_default()) {
            let colour = COLOUR.iter().find(|(kind, _)| **kind == chunk.kind);
            let kept = match colour {
                Some(_) if chunk.after_samples => None,
                Some((_, size)) => {
                    let fits = size.is_none_or(|size| size == chunk.content.len());
                    fits.then_some(&mut own.colour)
                }
                None if IDENTIFYING.contains(&&chunk.kind) => Some(&mut own.identifying),
                None => None,
            };
            let Some(kept) = kept else { continue };
            // A file may have many text chunks, but only one of each other type: some readers
            // reject duplicates.
            if !matches!(&chunk.kind, b"tEXt" | b"zTXt" | b"iTXt") {
                if seen.contains(&chunk.kind) {
                    continue;
                }
                seen.push(chunk.kind);
            }
            write(chunk.kind, kept, |out| push_turned(&chunk, sides_swapped, out));
        }
        own
    }

    /// Creates PNG chunks from the metadata of another format.
    pub fn of_other(
        is_grey: bool,
        icc_profile: Option<Vec<u8>>,
        exif: Option<Vec<u8>>,
        xmp: Option<Vec<u8>>,
    ) -> Self {
        let mut own = Self::default();
        if let Some(profile) = icc_profile.filter(|profile| describes(profile, is_grey)) {
            write(*b"iCCP", &mut own.colour, |out| {
                // The name that the `png` crate uses, a zero byte, and compression method 0.
                out.extend_from_slice(b"_\0\0");
                let mut encoder = ZlibEncoder::new(out, Compression::default());
                encoder
                    .write_all(&profile)
                    .and_then(|()| encoder.finish())
                    .expect("memory takes every write");
            });
        }
        if let Some(exif) = exif {
            write(*b"eXIf", &mut own.identifying, |out| push_upright(&exif, out));
        }
        if let Some(xmp) = xmp.filter(|xmp| std::str::from_utf8(xmp).is_ok()) {
            write(*b"iTXt", &mut own.identifying, |out| {
                // The keyword, then: not compressed, no language, no translation.
                out.extend_from_slice(b"XML:com.adobe.xmp\0\0\0\0\0");
                out.extend_from_slice(&xmp);
            });
        }
        own
    }

    /// Returns the chunks that a PNG keeps, in the order in which to write them.
    pub fn chunks(&self, metadata: Metadata) -> impl Iterator<Item = Chunk<'_>> {
        let mut colour: Vec<_> = Chunks::of(&self.colour).collect();
        colour.sort_by_key(|chunk| COLOUR.iter().position(|(kind, _)| **kind == chunk.kind));
        let identifying = if metadata == Metadata::Keep { &self.identifying[..] } else { &[] };
        colour.into_iter().chain(Chunks::of(identifying))
    }

    /// Returns the memory that the chunks take.
    pub fn bytes(&self) -> usize {
        self.colour.len() + self.identifying.len()
    }
}

/// Returns true if an ICC profile is for grey samples (`is_grey`) or for RGB samples (ICC.1,
/// section 7.2.6). The profile of a CMYK picture does not fit after decoding to RGB.
fn describes(profile: &[u8], is_grey: bool) -> bool {
    let space = if is_grey { b"GRAY" } else { b"RGB " };
    profile.get(16..20) == Some(space)
}

/// Appends the content of a chunk, adjusted to samples that were turned upright.
fn push_turned(chunk: &Chunk<'_>, sides_swapped: bool, out: &mut Vec<u8>) {
    match (&chunk.kind, chunk.content) {
        (b"pHYs", [x0, x1, x2, x3, y0, y1, y2, y3, unit]) if sides_swapped => {
            out.extend_from_slice(&[*y0, *y1, *y2, *y3, *x0, *x1, *x2, *x3, *unit]);
        }
        (b"eXIf", content) => push_upright(content, out),
        (_, content) => out.extend_from_slice(content),
    }
}

/// Appends EXIF data without its orientation tag.
fn push_upright(exif: &[u8], out: &mut Vec<u8>) {
    let start = out.len();
    out.extend_from_slice(exif);
    // Data without an orientation, or that cannot be parsed, stays as it is.
    let _removed = Orientation::remove_from_exif_chunk(&mut out[start..]);
}

/// Appends a chunk. `write_content` appends its content.
///
/// # Panics
/// If the content has 4 GiB or more. That does not happen: a chunk is smaller than the request
/// that brought it.
pub(crate) fn write(kind: [u8; 4], out: &mut Vec<u8>, write_content: impl FnOnce(&mut Vec<u8>)) {
    out.extend_from_slice(&[0; 4]);
    let start = out.len();
    out.extend_from_slice(&kind);
    write_content(out);
    let size = u32::try_from(out.len() - start - 4).expect("chunks are smaller than requests");
    out[start - 4..start].copy_from_slice(&size.to_be_bytes());
    let crc = crc32fast::hash(&out[start..]);
    out.extend_from_slice(&crc.to_be_bytes());
}

/// A PNG chunk without its length and checksum.
pub(crate) struct Chunk<'a> {
    pub kind: [u8; 4],
    pub content: &'a [u8],
    after_samples: bool,
}

/// Iterates over the chunks with a correct checksum, up to the first place that cannot be parsed.
/// Skips the samples.
struct Chunks<'a> {
    rest: &'a [u8],
    after_samples: bool,
}

impl<'a> Chunks<'a> {
    fn of(chunks: &'a [u8]) -> Self {
        Self { rest: chunks, after_samples: false }
    }
}

impl<'a> Iterator for Chunks<'a> {
    type Item = Chunk<'a>;

    fn next(&mut self) -> Option<Chunk<'a>> {
        loop {
            let (size, rest) = self.rest.split_first_chunk()?;
            let size = usize::try_from(u32::from_be_bytes(*size)).ok()?;
            let (checked, rest) = rest.split_at_checked(size.checked_add(4)?)?;
            let (crc, rest) = rest.split_first_chunk()?;
            let (kind, content) = checked.split_first_chunk()?;
            self.rest = rest;
            if kind == b"IDAT" {
                self.after_samples = true;
                continue;
            }
            if crc32fast::hash(checked) == u32::from_be_bytes(*crc) {
                return Some(Chunk { kind: *kind, content, after_samples: self.after_samples });
            }
        }
    }
}
