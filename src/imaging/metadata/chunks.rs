//! Reads the metadata in the ancillary chunks of a PNG, and creates such chunks.

use std::borrow::Cow;
use std::io::{ErrorKind, Read, Write};

use flate2::Compression;
use flate2::read::DeflateDecoder;
use flate2::write::ZlibEncoder;
use itertools::Itertools as _;

use super::blocks::Blocks;
use super::bytes::{be32, decode_text};
use super::fields::{Fields, Property};
use super::{exif, xmp};
use crate::limits::IMAGE_METADATA_BYTES_MAX;
use crate::loss::Loss;

/// The first bytes of every PNG.
pub(crate) const SIGNATURE: [u8; 8] = *b"\x89PNG\r\n\x1a\n";
const METRES_PER_INCH: f64 = 0.0254;

/// Maximum number of allow-listed texts that are read.
const TEXTS_MAX: usize = 32;
/// Maximum compressed size of a profile, and of all texts together. A megabyte of empty deflate
/// blocks has no output, but took 2.5 s in a development build.
const DEFLATED_PROFILE_BYTES_MAX: usize = 2 << 20;
const DEFLATED_TEXTS_BYTES_MAX: usize = 1 << 20;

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

/// A PNG chunk without its length and checksum, for the encoders in [`crate::png`].
#[derive(Debug, Clone)]
pub struct Chunk {
    pub(crate) kind: [u8; 4],
    pub(crate) content: Vec<u8>,
}

impl Chunk {
    /// Creates a `pHYs` chunk from pixels per inch.
    pub(super) fn resolution(resolution: [u32; 2]) -> Self {
        let per_metre = |pixels: u32| (f64::from(pixels) / METRES_PER_INCH).round() as u32;
        let densities = resolution.map(|pixels| per_metre(pixels).to_be_bytes());
        Self { kind: *b"pHYs", content: [densities.as_flattened(), &[1]].concat() }
    }

    /// Creates an `iCCP` chunk.
    pub(super) fn profile(profile: &[u8]) -> Self {
        // The `png` crate's profile name, a null separator, and compression method 0.
        let mut encoder = ZlibEncoder::new(b"_\0\0".to_vec(), Compression::default());
        let content = encoder.write_all(profile).and_then(|()| encoder.finish());
        Self { kind: *b"iCCP", content: content.expect("writing to a Vec cannot fail") }
    }

    /// Creates a `tEXt` chunk with a Photoshop resource, in the form that [`raw_profile`] reads.
    pub(super) fn iptc(resource: &[u8]) -> Self {
        let line = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).join("");
        let lines = resource.chunks(36).map(line).join("\n");
        let text = format!("Raw profile type iptc\0\niptc\n{:8}\n{lines}\n", resource.len());
        Self { kind: *b"tEXt", content: text.into_bytes() }
    }

    /// Creates an `iTXt` chunk with an XMP packet.
    pub(super) fn xmp(packet: &[u8]) -> Self {
        // The keyword, then: not compressed, no language, no translation.
        Self { kind: *b"iTXt", content: [b"XML:com.adobe.xmp\0\0\0\0\0", packet].concat() }
    }
}

/// A chunk in a file.
pub(super) struct StoredChunk<'a> {
    pub kind: &'a [u8; 4],
    pub content: &'a [u8],
    crc: u32,
}

impl StoredChunk<'_> {
    fn is_intact(&self) -> bool {
        let mut hasher = crc32fast::Hasher::new();
        hasher.update(self.kind);
        hasher.update(self.content);
        hasher.finalize() == self.crc
    }
}

/// Iterates over the chunks of a PNG, up to the first truncated one.
pub(super) fn stored_chunks(file: &[u8]) -> impl Iterator<Item = StoredChunk<'_>> {
    let mut rest = file.strip_prefix(&SIGNATURE).unwrap_or_default();
    std::iter::from_fn(move || {
        let (kind, after) = rest.get(4..)?.split_first_chunk()?;
        let (content, after) = after.split_at_checked(be32(rest, 0)?)?;
        let (crc, after) = after.split_first_chunk()?;
        rest = after;
        Some(StoredChunk { kind, content, crc: u32::from_be_bytes(*crc) })
    })
}

/// Returns the chunks that affect rendering, without inflating them. Skips corrupt and misplaced
/// ones, and duplicates, which some readers reject.
pub(super) fn colour_chunks(file: &[u8]) -> Vec<Chunk> {
    let mut chunks: Vec<Chunk> = Vec::new();
    for chunk in stored_chunks(file).take_while(|chunk| chunk.kind != b"IDAT") {
        let Some((_, size)) = COLOUR.iter().find(|(kind, _)| *kind == chunk.kind) else { continue };
        let is_new = chunks.iter().all(|other| other.kind != *chunk.kind);
        if is_new && size.is_none_or(|size| size == chunk.content.len()) && chunk.is_intact() {
            chunks.push(Chunk { kind: *chunk.kind, content: chunk.content.to_vec() });
        }
    }
    chunks.sort_by_key(|chunk| COLOUR.iter().position(|(kind, _)| **kind == chunk.kind));
    chunks
}

/// Inflates the content of an `iCCP` chunk. Returns `None` if it is corrupt or too large.
pub(super) fn inflate_profile(content: &[u8]) -> Option<Vec<u8>> {
    let stream = split_at_null(content)?.1.get(1..)?;
    if stream.len() > DEFLATED_PROFILE_BYTES_MAX { None } else { inflate(stream) }
}

/// What a chunk with metadata holds.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Meaning {
    Exif,
    Xmp,
    /// ImageMagick stores blocks as "raw profiles", in hexadecimal digits.
    RawExif,
    RawXmp,
    RawIptc,
    Text(Property),
}

/// Returns the meaning of an allow-listed keyword of a text chunk.
fn meaning(keyword: &[u8]) -> Option<Meaning> {
    Some(match &keyword.to_ascii_lowercase()[..] {
        b"xml:com.adobe.xmp" => Meaning::Xmp,
        b"raw profile type exif" | b"raw profile type app1" => Meaning::RawExif,
        b"raw profile type xmp" => Meaning::RawXmp,
        b"raw profile type iptc" | b"raw profile type 8bim" => Meaning::RawIptc,
        b"author" | b"artist" | b"creator" | b"exif:artist" => Meaning::Text(Property::Creator),
        b"copyright" | b"exif:copyright" => Meaning::Text(Property::Copyright),
        b"credit" => Meaning::Text(Property::Credit),
        b"title" => Meaning::Text(Property::Title),
        b"description" | b"caption" | b"exif:imagedescription" => Meaning::Text(Property::Caption),
        b"keywords" => Meaning::Text(Property::Keywords),
        b"creation time" => Meaning::Text(Property::Date),
        _ => return None,
    })
}

/// A chunk with allow-listed metadata.
struct Text<'a> {
    meaning: Meaning,
    is_deflated: bool,
    bytes: &'a [u8],
    chunk: StoredChunk<'a>,
}

fn texts(file: &[u8]) -> impl Iterator<Item = Text<'_>> {
    stored_chunks(file).filter_map(text).take(TEXTS_MAX)
}

fn text(chunk: StoredChunk<'_>) -> Option<Text<'_>> {
    if chunk.kind == b"eXIf" {
        let bytes = without_exif_prefix(chunk.content);
        return Some(Text { meaning: Meaning::Exif, is_deflated: false, bytes, chunk });
    }
    let (keyword, rest) = split_at_null(chunk.content)?;
    let (is_deflated, bytes) = match (chunk.kind, rest) {
        (b"tEXt", text) => (false, text),
        (b"zTXt", [_method, stream @ ..]) => (true, stream),
        // A language tag and a translated keyword precede the text.
        (b"iTXt", [flag, _method, rest @ ..]) => {
            (*flag != 0, split_at_null(split_at_null(rest)?.1)?.1)
        }
        _ => return None,
    };
    Some(Text { meaning: meaning(keyword)?, is_deflated, bytes, chunk })
}

/// Reads the allow-listed fields of a PNG.
pub(super) fn read_fields(file: &[u8]) -> Fields {
    let mut blocks = Blocks::default();
    let mut plain_texts = Vec::new();
    let mut deflated_bytes = 0;
    let mut is_complete = true;
    for Text { meaning, is_deflated, bytes, chunk } in texts(file) {
        deflated_bytes += if is_deflated { bytes.len() } else { 0 };
        let content = match is_deflated {
            _ if !chunk.is_intact() || bytes.len() > IMAGE_METADATA_BYTES_MAX => None,
            true if deflated_bytes > DEFLATED_TEXTS_BYTES_MAX => None,
            true => inflate(bytes).map(Cow::from),
            false => Some(bytes.into()),
        };
        let Some(content) = content else {
            is_complete = false;
            continue;
        };
        match meaning {
            Meaning::Exif => blocks.exif.push(content),
            Meaning::Xmp => blocks.xmp.push(content),
            Meaning::RawExif => {
                blocks.exif.push(without_exif_prefix(&raw_profile(&content)).to_vec().into());
            }
            Meaning::RawXmp => blocks.xmp.push(raw_profile(&content).into()),
            Meaning::RawIptc => blocks.iptc.push(raw_profile(&content).into()),
            Meaning::Text(property) => plain_texts.push((property, content)),
        }
    }
    let mut fields = blocks.read();
    for (property, text) in plain_texts {
        match property {
            Property::Date => fields.add(property, exif::iso_date(&text)),
            _ => fields.add(property, [decode_text(&text)]),
        }
    }
    if !is_complete {
        fields.report(Loss::Caption);
    }
    // `pHYs` overrides the Exif data. The unit 1 is the metre.
    if let Some(chunk) = stored_chunks(file).find(|chunk| chunk.kind == b"pHYs")
        && let [.., 1] = chunk.content
    {
        let densities = [0, 4].map(|at| be32(chunk.content, at).unwrap_or(0) as f64);
        fields.resolution = None;
        fields.add_resolution(densities, METRES_PER_INCH);
    }
    fields
}

/// Returns the peak memory of [`read_fields`] and [`inflate_profile`], without inflating anything.
pub(super) fn reading_bytes(file: &[u8]) -> usize {
    /// Inflated data is in memory this many times: in a buffer that doubles, and in its copies.
    const INFLATED_COPIES: usize = 4;
    let profiles = stored_chunks(file).filter(|chunk| chunk.kind == b"iCCP");
    let mut inflated_bytes =
        profiles.map(|chunk| inflated_bytes_max(chunk.content)).max().unwrap_or(0);
    let mut parser_bytes = 0;
    for text in texts(file) {
        let size = if text.is_deflated { inflated_bytes_max(text.bytes) } else { text.bytes.len() };
        inflated_bytes += if text.is_deflated { size } else { 0 };
        // Exif data can hold an XMP packet too.
        parser_bytes = parser_bytes.max(xmp::reading_bytes(size));
        if matches!(text.meaning, Meaning::Exif | Meaning::RawExif) {
            parser_bytes = parser_bytes.max(exif::PARSER_BYTES_MAX);
        }
    }
    INFLATED_COPIES * inflated_bytes + parser_bytes
}

/// Returns the size to which a stream may be inflated. Deflate alone would allow a thousandfold.
fn inflated_bytes_max(stream: &[u8]) -> usize {
    stream.len().saturating_mul(64).clamp(256 << 10, IMAGE_METADATA_BYTES_MAX)
}

/// Inflates a zlib stream. Returns `None` if it is corrupt, or grows too much.
fn inflate(stream: &[u8]) -> Option<Vec<u8>> {
    let bytes_max = inflated_bytes_max(stream);
    let mut out = Vec::new();
    // Ignore the zlib header and checksum, as browsers do. The chunk has its own checksum.
    let result =
        DeflateDecoder::new(stream.get(2..)?).take(bytes_max as u64 + 1).read_to_end(&mut out);
    let is_valid = match result {
        Ok(_) => true,
        // Some writers omit the end of the stream.
        Err(error) => error.kind() == ErrorKind::UnexpectedEof && !out.is_empty(),
    };
    (is_valid && out.len() <= bytes_max).then_some(out)
}

/// Decodes an ImageMagick raw profile: the name, the size, then lines of hexadecimal digits.
fn raw_profile(text: &[u8]) -> Vec<u8> {
    let hex = text.trim_ascii_start().splitn(3, |byte| *byte == b'\n').nth(2).unwrap_or_default();
    let mut digits = hex.iter().filter_map(|digit| char::from(*digit).to_digit(16));
    std::iter::from_fn(|| Some((digits.next()? << 4 | digits.next()?) as u8)).collect()
}

/// Removes the prefix that Exif data has in a JPEG. Some writers keep it.
fn without_exif_prefix(block: &[u8]) -> &[u8] {
    block.strip_prefix(b"Exif\0\0").unwrap_or(block)
}

fn split_at_null(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    memchr::memchr(0, bytes).map(|at| (&bytes[..at], &bytes[at + 1..]))
}
