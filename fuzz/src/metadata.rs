//! Fuzzes the readers and writers of EXIF, XMP, IPTC and ICC data, and their containers in JPEG and
//! PNG.

use stegcluster_imaging::decode::{ImageFile, is_jpeg};
use stegcluster_imaging::metadata::{
    MetadataPolicy, OutputKind, filter_jpeg, has_position, repair_after_embed,
};

use crate::images::PIXELS_MAX;

const JPEG: &[u8] = include_bytes!("../seeds/decode/rgb.jpg");
const PNG: &[u8] = include_bytes!("../seeds/decode/rgb.png");
/// The size of a PNG's signature and `IHDR` chunk.
const PNG_HEADER_BYTES: usize = 33;
const SEGMENT_BYTES_MAX: usize = 65_000;
/// The text between two of these bytes is repeated, so that a short input can find a slow parser.
const REPEAT_MARK: u8 = 0x1f;
const REPEATED_BYTES_MAX: usize = 1 << 20;

/// The marker and the identifier of each kind of JPEG segment.
const SEGMENTS: [(u8, &[u8]); 7] = [
    (0xe1, b"Exif\0\0"),
    (0xe1, b"http://ns.adobe.com/xap/1.0/\0"),
    (0xe1, b"http://ns.adobe.com/xmp/extension/\0ABCDEF0123456789ABCDEF0123456789\0\0\0\0\0\0\0\0"),
    (0xe2, b"ICC_PROFILE\0\x01\x01"),
    (0xed, b"Photoshop 3.0\0"),
    (0xe2, b"MPF\0"),
    (0xeb, b"JP"),
];
/// The type and the start of each kind of PNG chunk.
const CHUNKS: [(&[u8; 4], &[u8]); 6] = [
    (b"eXIf", b""),
    (b"iTXt", b"XML:com.adobe.xmp\0\0\0\0\0"),
    (b"iTXt", b""),
    (b"tEXt", b""),
    (b"zTXt", b""),
    (b"iCCP", b"_\0\0"),
];

/// Filters arbitrary metadata as `mark` does. The first byte selects its container in a valid
/// image, and the second how often marked text is repeated. Any other first byte starts a whole
/// file.
pub fn metadata(input: &[u8]) {
    let Some((&[kind, repeats], content)) = input.split_first_chunk() else { return };
    let kind = usize::from(kind);
    if let Some(&(marker, identifier)) = SEGMENTS.get(kind) {
        filter(&in_jpeg(marker, identifier, &expand(content, repeats)));
    } else if let Some(&(chunk, start)) = CHUNKS.get(kind - SEGMENTS.len()) {
        filter(&in_png(chunk, start, &expand(content, repeats)));
    } else {
        filter(input);
    }
}

fn filter(file: &[u8]) {
    let Ok(mut source) = ImageFile::open(file) else { return };
    if source.shape().pixels() > PIXELS_MAX.into() {
        return;
    }
    drop(source.conversion_losses());
    let chunks = source.metadata();
    for policy in [MetadataPolicy::NoLocation, MetadataPolicy::Drop, MetadataPolicy::Keep] {
        let (filtered, _) = chunks.filtered(OutputKind::MarkedCopy, policy);
        filtered.needs_png_for_colour();
        filtered.chunks();
        assert!(filtered.add_to_jpeg(JPEG).ends_with(b"\xff\xd9"));
        if is_jpeg(file) {
            assert!(filter_jpeg(file, OutputKind::MarkedCopy, policy).0.ends_with(b"\xff\xd9"));
        }
    }
    if is_jpeg(file) {
        has_position(file);
        assert!(repair_after_embed(file, file.to_vec()).0.len() <= file.len());
    }
}

/// Repeats every second part of `content` `repeats`² times. [`REPEAT_MARK`] separates the parts.
fn expand(content: &[u8], repeats: u8) -> Vec<u8> {
    if repeats == 0 {
        return content.to_vec();
    }
    let mut out = Vec::new();
    for (index, part) in content.split(|byte| *byte == REPEAT_MARK).enumerate() {
        let fitting = REPEATED_BYTES_MAX.saturating_sub(out.len()) / part.len().max(1);
        let count = if index % 2 == 0 { 1 } else { usize::from(repeats).pow(2).min(fitting) };
        out.extend(part.repeat(count));
    }
    out
}

fn in_jpeg(marker: u8, identifier: &[u8], content: &[u8]) -> Vec<u8> {
    let mut file = JPEG[..2].to_vec();
    for part in content.chunks(SEGMENT_BYTES_MAX) {
        let size = (2 + identifier.len() + part.len()) as u16;
        file.extend([&[0xff, marker], &size.to_be_bytes(), identifier, part].concat());
    }
    file.extend(&JPEG[2..]);
    file
}

fn in_png(kind: &[u8; 4], start: &[u8], content: &[u8]) -> Vec<u8> {
    let checked = [kind, start, content].concat();
    let size = (checked.len() as u32 - 4).to_be_bytes();
    let crc = crc32fast::hash(&checked).to_be_bytes();
    let (header, rest) = PNG.split_at(PNG_HEADER_BYTES);
    [header, &size, &checked, &crc, rest].concat()
}
