//! Writes PNG files with the `png` crate. The same input always gives the same bytes.
//!
//! With [`Filter::Adaptive`], the output is identical to the `image` crate's, so the file
//! structure does not identify stegcluster. [`DeflatedTail`] is faster, but identifiable.

use bytes::Bytes;
pub use png::Filter;
use png::chunk::{ChunkType, IDAT};
use png::{BitDepth, ColorType, Compression, Encoder, EncodingError, Writer};

use super::cache::Cacheable;
use super::decode::{Image, Shape};
use super::metadata::Chunk;

/// Encodes an image with its own depth and channels, and without metadata.
///
/// # Panics
/// If the raster does not match its shape. The same holds for the other encoders in this module.
pub fn encode(image: &Image) -> Bytes {
    encode_with(image, Filter::Adaptive, [])
}

/// Returns the memory for encoding a PNG, excluding its raster. For incompressible data, the `png`
/// crate buffers both a deflate stream (up to 12 bits per byte) and an uncompressed fallback.
pub fn encoding_bytes(raster_bytes: u64) -> u64 {
    raster_bytes * 5 / 2
}

/// Like [`encode`], with another row filter, and with `chunks` before the samples.
pub fn encode_with<'a>(
    image: &Image,
    filter: Filter,
    chunks: impl IntoIterator<Item = Chunk<'a>>,
) -> Bytes {
    write(image.shape, filter, compression_for(image), chunks, |writer| {
        writer.write_image_data(&image.raster)
    })
}

/// Like [`encode_with`], for an image whose pixels repeat a few values. Row filters would only
/// multiply those.
pub fn encode_graphic<'a>(image: &Image, chunks: impl IntoIterator<Item = Chunk<'a>>) -> Bytes {
    write(image.shape, Filter::NoFilter, Compression::Balanced, chunks, |writer| {
        writer.write_image_data(&image.raster)
    })
}

/// Chooses the compression level. The fast level finds no repeated patterns, which costs little in
/// photos but multiplies the size of screenshots and charts. In those, most pixels equal their left
/// neighbour.
fn compression_for(image: &Image) -> Compression {
    /// A prime, so that the sample does not follow the rows or the blocks of the image.
    const SAMPLE_STEP: usize = 251;
    let pixel_bytes = image.shape.row_bytes() / image.shape.width as usize;
    let pairs = image.raster.chunks_exact(2 * pixel_bytes).step_by(SAMPLE_STEP);
    let equal = pairs.clone().filter(|pair| pair[..pixel_bytes] == pair[pixel_bytes..]).count();
    if 2 * equal > pairs.len() { Compression::Balanced } else { Compression::Fast }
}

fn write<'a>(
    shape: Shape,
    filter: Filter,
    compression: Compression,
    chunks: impl IntoIterator<Item = Chunk<'a>>,
    write_samples: impl FnOnce(&mut Writer<&mut Vec<u8>>) -> Result<(), EncodingError>,
) -> Bytes {
    crate::cancel::checkpoint();
    // Reserve enough for incompressible samples, to avoid reallocation.
    let scanlines_bytes = (shape.row_bytes() + 1) * shape.height as usize;
    let mut file = Vec::with_capacity(scanlines_bytes + scanlines_bytes / 64);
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
            writer.write_chunk(ChunkType(chunk.kind), chunk.content)?;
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
    /// The rows as a zlib stream (RFC 1950).
    zlib: Bytes,
}

impl DeflatedTail {
    /// Compresses all rows below the first `top_rows`. At least one row must remain.
    pub fn new(image: &Image, top_rows: u32) -> Self {
        let shape = Shape { height: image.shape.height - top_rows, ..image.shape };
        let rows = &image.raster[top_rows as usize * shape.row_bytes()..];
        // Use the `Sub` filter, which ignores the previous row, because the top rows will change.
        let file = write(shape, Filter::Sub, compression_for(image), [], |writer| {
            writer.write_image_data(rows)
        });
        // Strip the signature, `IHDR`, the framing of the only `IDAT`, and `IEND`.
        Self { shape: image.shape, zlib: file.slice(41..file.len() - 16) }
    }

    /// Returns a PNG with the uncompressed rows `top`, followed by this tail. `top` must have the
    /// `top_rows` given to [`Self::new`].
    pub fn encode<'a>(&self, top: &[u8], chunks: impl IntoIterator<Item = Chunk<'a>>) -> Bytes {
        let row_bytes = self.shape.row_bytes();
        let mut scanlines = Vec::new();
        for row in top.chunks_exact(row_bytes) {
            // Filter type 0: none.
            scanlines.push(0);
            scanlines.extend_from_slice(row);
        }
        let (header, rest) = self.zlib.split_at(2);
        let (blocks, tail_sum) = rest.split_last_chunk().expect("zlib ends with a checksum");
        let mut start = header.to_vec();
        // Stored deflate blocks (RFC 1951, section 3.2.4).
        for block in scanlines.chunks(u16::MAX.into()) {
            let [low, high] = (block.len() as u16).to_le_bytes();
            start.extend([0, low, high, !low, !high].iter().chain(block));
        }
        let tail_bytes = (row_bytes + 1) * self.shape.height as usize - scanlines.len();
        let sums = [simd_adler32::adler32(&&scanlines[..]), u32::from_be_bytes(*tail_sum)];
        let sum = combine_adler32(sums, tail_bytes as u64).to_be_bytes();
        write(self.shape, Filter::Sub, Compression::Fast, chunks, |writer| {
            [&start, blocks, &sum].iter().try_for_each(|part| writer.write_chunk(IDAT, part))
        })
    }
}

impl Cacheable for DeflatedTail {
    fn bytes(&self) -> usize {
        self.zlib.len()
    }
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
