//! Writes PNG files with the `png` crate. The same input always gives the same bytes.
//!
//! With [`Filter::Adaptive`], the output is identical to the `image` crate's, so the file
//! structure does not identify stegcluster. [`DeflatedTail`] has a faster coder, but is
//! identifiable.

use bytes::Bytes;
use itertools::Itertools as _;
pub use png::Filter;
use png::chunk::{ChunkType, IDAT};
use png::{BitDepth, ColorType, Compression, Encoder, EncodingError, Writer};

use super::cache::Cacheable;
use super::decode::{Image, Shape};
use super::metadata::Chunk;
use super::scanlines::{LAST_BLOCK, deflate_rows};

/// Announces deflate with a window of 32 KiB (RFC 1950, section 2.2).
const ZLIB_HEADER: [u8; 2] = [0x78, 0x01];

/// Encodes an image with its own depth and channels, and without metadata.
///
/// # Panics
/// If the raster does not match its shape. The same holds for the other encoders in this module.
pub fn encode(image: &Image) -> Bytes {
    encode_with(image, Filter::Adaptive, [])
}

/// Like [`encode`], with another row filter, and with `chunks` before the samples.
pub fn encode_with(
    image: &Image,
    filter: Filter,
    chunks: impl IntoIterator<Item = Chunk>,
) -> Bytes {
    let compression = if is_graphic(image) { Compression::Balanced } else { Compression::Fast };
    write(image.shape, filter, compression, chunks, |writer| writer.write_image_data(&image.raster))
}

/// Like [`encode_with`], for an image whose pixels repeat a few values. Row filters would only
/// multiply those.
pub fn encode_graphic(image: &Image, chunks: impl IntoIterator<Item = Chunk>) -> Bytes {
    write(image.shape, Filter::NoFilter, Compression::Balanced, chunks, |writer| {
        writer.write_image_data(&image.raster)
    })
}

/// Returns true if most pixels equal their left neighbour, as in screenshots and charts. A fast
/// coder finds no repeated patterns, which costs little in photos, but multiplies the size of such
/// images.
pub fn is_graphic(image: &Image) -> bool {
    /// A prime, so that the sample does not follow the rows or the blocks of the image.
    const SAMPLE_STEP: usize = 251;
    let pixel_bytes = image.shape.row_bytes() / image.shape.width as usize;
    let pairs = image.raster.chunks_exact(2 * pixel_bytes).step_by(SAMPLE_STEP);
    let equal = pairs.clone().filter(|pair| pair[..pixel_bytes] == pair[pixel_bytes..]).count();
    2 * equal > pairs.len()
}

/// Returns enough for incompressible samples, so that a buffer need not grow.
fn file_bytes_max(shape: Shape) -> usize {
    let scanlines_bytes = (shape.row_bytes() + 1) * shape.height as usize;
    scanlines_bytes + scanlines_bytes / 64
}

fn write(
    shape: Shape,
    filter: Filter,
    compression: Compression,
    chunks: impl IntoIterator<Item = Chunk>,
    write_samples: impl FnOnce(&mut Writer<&mut Vec<u8>>) -> Result<(), EncodingError>,
) -> Bytes {
    crate::cancel::checkpoint();
    let mut file = Vec::with_capacity(file_bytes_max(shape));
    let mut encoder = Encoder::new(&mut file, shape.width, shape.height);
    encoder.set_color(match (shape.colours, shape.alpha) {
        (1, false) => ColorType::Grayscale,
        (1, true) => ColorType::GrayscaleAlpha,
        (_, false) => ColorType::Rgb,
        (_, true) => ColorType::Rgba,
    });
    encoder.set_depth(if shape.sample_bytes == 2 { BitDepth::Sixteen } else { BitDepth::Eight });
    encoder.set_compression(compression);
    encoder.set_filter(filter);
    let written = encoder.write_header().and_then(|mut writer| {
        for chunk in chunks {
            writer.write_chunk(ChunkType(chunk.kind), &chunk.content)?;
        }
        write_samples(&mut writer)?;
        writer.finish()
    });
    written.expect("the raster matches its shape, and each chunk is smaller than 2 GiB");
    file.into_boxed_slice().into()
}

/// The lower rows of an image, compressed once for many files that differ only in their top rows.
/// No common encoder writes such files, so never use this for a payload that must stay undetected.
pub struct DeflatedTail {
    /// The shape of the whole image.
    shape: Shape,
    rows: DeflatedRows,
}

/// The blocks that end a deflate stream.
struct DeflatedRows {
    blocks: Box<[u8]>,
    /// The checksum of the filtered rows.
    adler32: u32,
}

impl DeflatedTail {
    /// Compresses all rows below the first `top_rows`, if there are any.
    pub fn new(image: &Image, top_rows: u32) -> Self {
        let shape = Shape { height: image.shape.height - top_rows, ..image.shape };
        let rows = &image.raster[top_rows as usize * shape.row_bytes()..];
        let rows = if !rows.is_empty() && is_graphic(image) {
            deflate_graphic(shape, rows)
        } else {
            deflate_photo(shape, rows)
        };
        Self { shape: image.shape, rows }
    }

    /// Returns a PNG with the rows in the slices `top`, followed by this tail. Together they must
    /// be the `top_rows` given to [`Self::new`]. They are compressed like a photo.
    pub fn encode(&self, top: &[&[u8]], chunks: impl IntoIterator<Item = Chunk>) -> Bytes {
        let row_bytes = self.shape.row_bytes();
        let top = top.iter().flat_map(|rows| rows.chunks_exact(row_bytes)).collect_vec();
        let tail_bytes = (row_bytes + 1) * (self.shape.height as usize - top.len());
        write(self.shape, Filter::Sub, Compression::Fast, chunks, |writer| {
            let mut is_first = true;
            let mut write_part = |part: &[u8]| {
                let written = if std::mem::take(&mut is_first) {
                    writer.write_chunk(IDAT, &[&ZLIB_HEADER, part].concat())
                } else {
                    writer.write_chunk(IDAT, part)
                };
                written.expect("each chunk is smaller than 2 GiB");
            };
            let top_sum = deflate_rows(&self.shape, &top, &mut write_part);
            write_part(&self.rows.blocks);
            write_part(
                &combine_adler32([top_sum, self.rows.adler32], tail_bytes as u64).to_be_bytes(),
            );
            Ok(())
        })
    }
}

impl Cacheable for DeflatedTail {
    fn bytes(&self) -> usize {
        self.rows.blocks.len()
    }
}

/// Compresses the last `rows` of a photo with our own coder.
fn deflate_photo(shape: Shape, rows: &[u8]) -> DeflatedRows {
    let mut blocks = Vec::with_capacity(file_bytes_max(shape));
    let rows = rows.chunks_exact(shape.row_bytes()).collect_vec();
    let adler32 = deflate_rows(&shape, &rows, &mut |block| blocks.extend_from_slice(block));
    blocks.extend(LAST_BLOCK);
    DeflatedRows { blocks: blocks.into(), adler32 }
}

/// Compresses the last `rows` of a graphic with the `png` crate.
fn deflate_graphic(shape: Shape, rows: &[u8]) -> DeflatedRows {
    // Use the `Sub` filter, which ignores the previous row, because the top rows will change.
    let file = write(shape, Filter::Sub, Compression::Balanced, [], |it| it.write_image_data(rows));
    // Strip the signature, `IHDR`, the framing of the only `IDAT`, and `IEND`.
    let zlib = &file[41..file.len() - 16];
    let (blocks, sum) = zlib[ZLIB_HEADER.len()..].split_last_chunk().expect("zlib has a checksum");
    DeflatedRows { blocks: blocks.into(), adler32: u32::from_be_bytes(*sum) }
}

/// Combines the Adler-32 checksums (RFC 1950, section 8.2) of two consecutive byte strings.
fn combine_adler32(sums: [u32; 2], second_bytes: u64) -> u32 {
    const BASE: u64 = 65_521;
    let [(a1, b1), (a2, b2)] = sums.map(|sum| (u64::from(sum & 0xffff), u64::from(sum >> 16)));
    // Adler-32 starts its byte sum at 1. In the concatenation, the second string starts at `a1`,
    // which adds `a1 - 1`.
    let offset = a1 + BASE - 1;
    ((((b1 + b2 + second_bytes * offset) % BASE) << 16) | ((a2 + offset) % BASE)) as u32
}
