//! Holds an image's metadata as PNG chunks.
//!
//! Chunks are copied without inflating them. Only `pHYs` and `eXIf` are adjusted when the image is
//! rotated.

use std::io::Write;

use flate2::Compression;
use flate2::write::ZlibEncoder;
use image::metadata::Orientation;

use super::policy::MetadataPolicy;

/// The first bytes of every PNG.
pub(crate) const SIGNATURE: [u8; 8] = *b"\x89PNG\r\n\x1a\n";

/// Chunk types that affect rendering, each with its data length if that is fixed. Listed in the
/// order in which the `png` crate writes them.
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
/// Chunks that can reveal where an image comes from: text, camera data and time.
const IDENTIFYING: [&[u8; 4]; 5] = [b"eXIf", b"tEXt", b"zTXt", b"iTXt", b"tIME"];

/// The ancillary PNG chunks of a cover.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AncillaryChunks {
    /// Encoded [`COLOUR`] chunks, which are always copied.
    pub(super) colour: Vec<u8>,
    /// Encoded [`IDENTIFYING`] chunks, which are copied only on request.
    pub(super) identifying: Vec<u8>,
}

impl AncillaryChunks {
    /// Collects the ancillary chunks of a PNG, skipping corrupt and misplaced ones. `axes_swapped`
    /// is true if the EXIF orientation swaps width and height.
    pub(crate) fn from_png(file: &[u8], axes_swapped: bool) -> Self {
        let mut chunks = Self::default();
        let mut seen: Vec<[u8; 4]> = Vec::new();
        for chunk in ChunkIter::new(file.strip_prefix(&SIGNATURE).unwrap_or_default()) {
            let colour = COLOUR.iter().find(|(kind, _)| **kind == chunk.kind);
            let dest = match colour {
                Some(_) if chunk.after_idat => None,
                Some((_, size)) => {
                    let fits = size.is_none_or(|size| size == chunk.content.len());
                    fits.then_some(&mut chunks.colour)
                }
                None if IDENTIFYING.contains(&&chunk.kind) => Some(&mut chunks.identifying),
                None => None,
            };
            let Some(dest) = dest else { continue };
            // A file may have many text chunks, but only one of each other type: some readers
            // reject duplicates.
            if !matches!(&chunk.kind, b"tEXt" | b"zTXt" | b"iTXt") {
                if seen.contains(&chunk.kind) {
                    continue;
                }
                seen.push(chunk.kind);
            }
            write(chunk.kind, dest, |out| push_reoriented(&chunk, axes_swapped, out));
        }
        chunks
    }

    /// Creates PNG chunks from the metadata of another format.
    pub(crate) fn from_parts(
        is_grey: bool,
        icc_profile: Option<Vec<u8>>,
        exif: Option<Vec<u8>>,
        xmp: Option<Vec<u8>>,
    ) -> Self {
        let mut chunks = Self::default();
        if let Some(profile) = icc_profile.filter(|profile| matches_colour_space(profile, is_grey))
        {
            write_profile(&profile, &mut chunks.colour);
        }
        if let Some(exif) = exif {
            write(*b"eXIf", &mut chunks.identifying, |out| push_exif(&exif, out));
        }
        if let Some(xmp) = xmp.filter(|xmp| std::str::from_utf8(xmp).is_ok()) {
            write_xmp(&xmp, &mut chunks.identifying);
        }
        chunks
    }

    /// Returns the chunks in file order.
    pub fn chunks(&self) -> impl Iterator<Item = Chunk<'_>> {
        let mut colour: Vec<_> = ChunkIter::new(&self.colour).collect();
        colour.sort_by_key(|chunk| COLOUR.iter().position(|(kind, _)| **kind == chunk.kind));
        colour.into_iter().chain(ChunkIter::new(&self.identifying))
    }

    /// Returns the chunks of a stego PNG under `policy`.
    pub fn for_stego(&self, policy: MetadataPolicy) -> Self {
        let identifying = match policy {
            MetadataPolicy::Auto | MetadataPolicy::Drop => Vec::new(),
            MetadataPolicy::Keep => self.identifying.clone(),
            MetadataPolicy::NoLocation => self.filtered(policy).0.identifying,
        };
        Self { colour: self.colour.clone(), identifying }
    }

    /// Returns the total size of the chunks in bytes.
    pub fn bytes(&self) -> usize {
        self.colour.len() + self.identifying.len()
    }
}

/// Returns true if the ICC profile's colour space (ICC.1, section 7.2.6) matches the decoded
/// samples. A CMYK profile never matches, because CMYK is decoded to RGB.
pub(super) fn matches_colour_space(profile: &[u8], is_grey: bool) -> bool {
    let space = if is_grey { b"GRAY" } else { b"RGB " };
    profile.get(16..20) == Some(space)
}

/// Appends an `iCCP` chunk.
pub(super) fn write_profile(profile: &[u8], out: &mut Vec<u8>) {
    write(*b"iCCP", out, |out| {
        // The `png` crate's profile name, a null separator, and compression method 0.
        out.extend_from_slice(b"_\0\0");
        let mut encoder = ZlibEncoder::new(out, Compression::default());
        encoder
            .write_all(profile)
            .and_then(|()| encoder.finish())
            .expect("writing to a Vec cannot fail");
    });
}

/// Appends an `iTXt` chunk with an XMP packet.
pub(super) fn write_xmp(packet: &[u8], out: &mut Vec<u8>) {
    write(*b"iTXt", out, |out| {
        // The keyword, then: not compressed, no language, no translation.
        out.extend_from_slice(b"XML:com.adobe.xmp\0\0\0\0\0");
        out.extend_from_slice(packet);
    });
}

/// Appends a chunk's data, adjusted for the upright image.
fn push_reoriented(chunk: &Chunk<'_>, axes_swapped: bool, out: &mut Vec<u8>) {
    match (&chunk.kind, chunk.content) {
        (b"pHYs", [x0, x1, x2, x3, y0, y1, y2, y3, unit]) if axes_swapped => {
            out.extend_from_slice(&[*y0, *y1, *y2, *y3, *x0, *x1, *x2, *x3, *unit]);
        }
        (b"eXIf", content) => push_exif(content, out),
        (_, content) => out.extend_from_slice(content),
    }
}

/// Appends EXIF data without its orientation tag.
fn push_exif(exif: &[u8], out: &mut Vec<u8>) {
    let start = out.len();
    out.extend_from_slice(exif);
    // This does nothing if the EXIF data is invalid or has no orientation.
    let _removed = Orientation::remove_from_exif_chunk(&mut out[start..]);
}

/// Appends a chunk. `write_content` appends its content.
///
/// # Panics
/// If the content is 4 GiB or larger. The request size limit rules that out.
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

/// A PNG chunk without its length and checksum. [`AncillaryChunks::chunks`] yields them for the
/// encoders in [`crate::png`].
pub struct Chunk<'a> {
    pub(crate) kind: [u8; 4],
    pub(crate) content: &'a [u8],
    after_idat: bool,
}

/// Iterates over PNG chunks until the first parse error. Skips `IDAT` and chunks with a bad CRC.
pub(super) struct ChunkIter<'a> {
    rest: &'a [u8],
    after_idat: bool,
}

impl<'a> ChunkIter<'a> {
    pub fn new(chunks: &'a [u8]) -> Self {
        Self { rest: chunks, after_idat: false }
    }
}

impl<'a> Iterator for ChunkIter<'a> {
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
                self.after_idat = true;
                continue;
            }
            if crc32fast::hash(checked) == u32::from_be_bytes(*crc) {
                return Some(Chunk { kind: *kind, content, after_idat: self.after_idat });
            }
        }
    }
}
