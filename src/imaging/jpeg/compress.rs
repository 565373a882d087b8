//! Compresses pixels to a baseline JPEG, and keeps the luma coefficients from before quantisation.
//!
//! The file is byte for byte what libjpeg-turbo writes with its defaults, so nothing in it points
//! to this program. That fixes the rounding of each step. No library returns the unquantised
//! values.

use std::convert::Infallible;

use super::JpegError;
use super::encode::{Blocks, ScanWriter, write_interval};
use super::frame::{FrameHeader, Scan, ScanComponent, ScanKind, ZIGZAG};
use super::huffman::{CodeTable, HuffmanTable};
use super::segments::{APP0, DHT, DQT, EOI, SOI, SOS, write_segment};
use super::tables::{chroma_steps, huffman_tables, luma_steps};
use crate::decode::{Image, Shape};
use crate::lossy::LossyFormat;
use crate::simd::vectorised;

/// [`CompressedImage::unquantised`] holds the DCT coefficients times this factor.
pub const UNQUANTISED_SCALE: u16 = 8;

/// The marker of a baseline frame header.
const SOF0: u8 = 0xc0;
/// JFIF 1.01 with square pixels and no thumbnail.
const JFIF: &[u8] = b"JFIF\0\x01\x01\0\0\x01\0\x01\0\0";

/// The DCT basis times `sqrt(8) * 2^13`, indexed `[frequency][sample]`. The last digits are those
/// that result from libjpeg's factorisation (Loeffler, Ligtenberg, Moschytz 1989).
const BASIS: IntBlock = [
    [8192, 8192, 8192, 8192, 8192, 8192, 8192, 8192],
    [11363, 9633, 6437, 2260, -2260, -6437, -9633, -11363],
    [10703, 4433, -4433, -10703, -10703, -4433, 4433, 10703],
    [9633, -2259, -11362, -6436, 6436, 11362, 2259, -9633],
    [8192, -8192, -8192, 8192, 8192, -8192, -8192, 8192],
    [6437, -11362, 2261, 9633, -9633, -2261, 11362, -6437],
    [4433, -10704, 10704, -4433, -4433, 10704, -10704, 4433],
    [2260, -6436, 9633, -11363, 11363, -9633, 6436, -2260],
];
/// The bits that the horizontal and the vertical pass of the DCT drop. Together they cancel `2^13`
/// twice.
const ROW_SHIFT: u32 = 11;
const COLUMN_SHIFT: u32 = 15;

type IntBlock = [[i32; 8]; 8];

/// The result of [`compress`].
#[derive(Debug)]
pub struct CompressedImage {
    /// A JFIF file without metadata.
    pub file: Vec<u8>,
    /// The luma coefficients before quantisation, times [`UNQUANTISED_SCALE`]. The layout is that
    /// of [`DctPlane::values`](super::DctPlane::values).
    pub unquantised: Vec<i16>,
}

/// Compresses an image at a `quality` of 1 to 100, with 4:2:0 chroma and the standard tables. Needs
/// 5 bytes of memory per pixel, and the file.
///
/// # Errors
/// [`JpegError::Unsupported`] if the image has alpha or 16 bits (see
/// [`to_opaque_8_bit`](crate::luma::to_opaque_8_bit)), or a side is too long.
pub fn compress(image: &Image, quality: u8) -> Result<CompressedImage, JpegError> {
    let frame_segment = frame_segment(&image.shape)?;
    let frame = FrameHeader::read(&frame_segment, false, u64::MAX)?;
    let is_grey = image.shape.colours == 1;
    let steps = [luma_steps(quality), chroma_steps(quality)];
    let steps = &steps[..if is_grey { 1 } else { 2 }];

    let unquantised = transform(&frame, 0, |y, row| luma_row(image, y, row));
    let mut luma = unquantised.clone();
    quantise(&mut luma, &steps[0]);
    let mut others = vec![Vec::new()];
    for (index, weights) in (1..frame.components.len()).zip(CHROMA_WEIGHTS) {
        let mut chroma = transform(&frame, index, |y, row| chroma_row(image, weights, y, row));
        quantise(&mut chroma, &steps[1]);
        others.push(chroma);
    }

    let scan = interleaved_scan(&frame);
    let luma = luma.as_chunks().0;
    let luma_padding = padding_blocks(&frame, &scan, luma);
    let blocks = Blocks { luma, luma_padding: &luma_padding, others: &others };
    let tables = huffman_tables();
    let tables = &tables[..2 * steps.len()];
    let codes: Vec<CodeTable> = tables.iter().map(CodeTable::new).collect();
    let bytes = headers(&frame_segment, &scan, steps, tables);
    let mut writer = ScanWriter { bytes, ..ScanWriter::default() };
    write_interval(&frame, &scan, 0..frame.mcu_count(&scan), &blocks, &codes, &mut writer);
    writer.bytes.extend([0xff, EOI]);
    Ok(CompressedImage { file: writer.bytes, unquantised })
}

/// Returns the content of the SOF segment.
fn frame_segment(shape: &Shape) -> Result<Vec<u8>, JpegError> {
    if shape.alpha || shape.sample_bytes != 1 {
        return Err(JpegError::Unsupported("alpha, or more than 8 bits per sample"));
    }
    if shape.width.max(shape.height) > LossyFormat::Jpeg.side_max() {
        return Err(JpegError::Unsupported("a side of more than 65,500 pixels"));
    }
    // Each component has an id, its sampling factors and a quantisation table.
    let components: &[u8] = match shape.colours {
        1 => &[1, 0x11, 0],
        _ => &[1, 0x22, 0, 2, 0x11, 1, 3, 0x11, 1],
    };
    let height = (shape.height as u16).to_be_bytes();
    let width = (shape.width as u16).to_be_bytes();
    Ok([&[8][..], &height, &width, &[shape.colours], components].concat())
}

/// Returns the scan with all coefficients. Its tables are indices into [`huffman_tables`].
fn interleaved_scan(frame: &FrameHeader) -> Scan {
    let component = |index: usize| {
        let dc_table = 2 * frame.components[index].quant_table;
        ScanComponent { index, dc_table, ac_table: dc_table + 1 }
    };
    Scan {
        kind: ScanKind::Sequential,
        components: (0..frame.components.len()).map(component).collect(),
        band: 0..64,
        low_bit: 0,
        restart_interval: usize::MAX,
        zero_padding: false,
        intervals: Vec::new(),
    }
}

/// Returns the file up to the data of its scan.
fn headers(frame: &[u8], scan: &Scan, steps: &[[u16; 64]], tables: &[HuffmanTable]) -> Vec<u8> {
    let mut file = vec![0xff, SOI];
    write_segment(APP0, &[JFIF], &mut file);
    for (id, steps) in (0..).zip(steps) {
        write_segment(DQT, &[&[id], &ZIGZAG.map(|mode| steps[mode] as u8)], &mut file);
    }
    write_segment(SOF0, &[frame], &mut file);
    for (id, table) in [0x00, 0x10, 0x01, 0x11].into_iter().zip(tables) {
        write_segment(DHT, &[&[id], &table.lengths, &table.symbols], &mut file);
    }
    let count = scan.components.len();
    // Each component has an id, and selects its Huffman tables.
    let components = &[1, 0x00, 2, 0x11, 3, 0x11][..2 * count];
    write_segment(SOS, &[&[count as u8], components, &[0, 63, 0]], &mut file);
    file
}

/// Returns the luma blocks that lie outside of the image but complete an MCU. Each repeats the DC
/// coefficient of the block before it.
fn padding_blocks(frame: &FrameHeader, scan: &Scan, luma: &[[i16; 64]]) -> Vec<[i16; 64]> {
    let mut padding = vec![[0; 64]; frame.blocks_with_padding(0) - luma.len()];
    let mut last_dc = 0;
    let Ok(()) = frame.for_each_block(scan, 0..frame.mcu_count(scan), |component, pos| {
        match (component, luma.get(pos)) {
            (0, Some(block)) => last_dc = block[0],
            (0, None) => padding[pos - luma.len()][0] = last_dc,
            _ => {}
        }
        Ok::<(), Infallible>(())
    });
    padding
}

/// The weights of red, green and blue (JFIF), times 2^16.
const LUMA_WEIGHTS: [i32; 3] = [19595, 38470, 7471];
const CHROMA_WEIGHTS: [[i32; 3]; 2] = [[-11059, -21709, 32768], [32768, -27439, -5329]];
const HALF: i32 = 1 << 15;

#[inline(always)]
fn weigh(pixel: [u8; 3], weights: [i32; 3]) -> i32 {
    let term = |channel: usize| i32::from(pixel[channel]).wrapping_mul(weights[channel]);
    term(0).wrapping_add(term(1)).wrapping_add(term(2))
}

/// Writes the luma of row `y`, minus 128. The last row and column repeat beyond the image.
#[inline(always)]
fn luma_row(image: &Image, y: usize, row: &mut [i32]) {
    let pixels = image.row(y.min(image.shape.height as usize - 1));
    if image.shape.colours == 1 {
        row.iter_mut().zip(pixels).for_each(|(luma, &grey)| *luma = i32::from(grey) - 128);
    } else {
        for (luma, &pixel) in row.iter_mut().zip(pixels.as_chunks().0) {
            *luma = (weigh(pixel, LUMA_WEIGHTS).wrapping_add(HALF) >> 16) - 128;
        }
    }
    let width = image.shape.width as usize;
    let last = row[width - 1];
    row[width..].fill(last);
}

/// Like [`luma_row`], for a chroma component. Each sample is the mean of 2 x 2 pixels.
#[inline(always)]
fn chroma_row(image: &Image, weights: [i32; 3], y: usize, row: &mut [i32]) {
    let last_y = image.shape.height as usize - 1;
    let last_x = image.shape.width as usize - 1;
    let top = 2 * y.min(last_y / 2);
    let upper = image.row(top).as_chunks::<3>().0;
    let lower = image.row(last_y.min(top + 1)).as_chunks::<3>().0;
    let chroma = |pixel| weigh(pixel, weights).wrapping_add(HALF - 1) >> 16;
    for (x, sample) in row.iter_mut().enumerate() {
        let left = last_x.min(2 * x);
        let right = last_x.min(2 * x + 1);
        let sum =
            chroma(upper[left]) + chroma(upper[right]) + chroma(lower[left]) + chroma(lower[right]);
        // Halves round down and up in turn.
        *sample = (sum + 1 + (x % 2) as i32) >> 2;
    }
}

/// Returns the unquantised coefficients of a component. `read_row` writes one row of its samples.
fn transform(
    frame: &FrameHeader,
    component: usize,
    read_row: impl Fn(usize, &mut [i32]),
) -> Vec<i16> {
    let blocks_wide = frame.components[component].blocks_wide;
    let blocks_high = frame.components[component].blocks_high;
    let mut values = vec![0; blocks_wide * blocks_high * 64];
    let mut band = vec![[0; 8]; 8 * blocks_wide];
    let rows = values.as_chunks_mut::<64>().0.chunks_exact_mut(blocks_wide);
    for (block_y, blocks) in rows.enumerate() {
        crate::cancel::checkpoint();
        vectorised(
            #[inline(always)]
            || {
                for (y, row) in band.chunks_exact_mut(blocks_wide).enumerate() {
                    read_row(block_y * 8 + y, row.as_flattened_mut());
                }
                for (x, block) in blocks.iter_mut().enumerate() {
                    let mut samples = [[0; 8]; 8];
                    for (y, row) in samples.iter_mut().enumerate() {
                        *row = band[y * blocks_wide + x];
                    }
                    let rows = product::<ROW_SHIFT>(&samples, &TRANSPOSED_BASIS);
                    let result = product::<COLUMN_SHIFT>(&BASIS, &rows);
                    let pairs = block.iter_mut().zip(result.as_flattened());
                    pairs.for_each(|(to, &value)| *to = value as i16);
                }
            },
        );
    }
    values
}

const TRANSPOSED_BASIS: IntBlock = {
    let mut transposed = [[0; 8]; 8];
    let mut i = 0;
    while i < 64 {
        transposed[i % 8][i / 8] = BASIS[i / 8][i % 8];
        i += 1;
    }
    transposed
};

/// Returns the matrix product divided by `2^SHIFT`, rounded. The sums stay below 2^29; wrapping
/// arithmetic only lets them vectorise in builds with overflow checks.
#[inline(always)]
fn product<const SHIFT: u32>(a: &IntBlock, b: &IntBlock) -> IntBlock {
    let mut result = [[1_i32 << (SHIFT - 1); 8]; 8];
    for (sums, factors) in result.iter_mut().zip(a) {
        for (factor, row) in factors.iter().zip(b) {
            for (sum, value) in sums.iter_mut().zip(row) {
                *sum = sum.wrapping_add(factor.wrapping_mul(*value));
            }
        }
        sums.iter_mut().for_each(|sum| *sum >>= SHIFT);
    }
    result
}

/// Divides unquantised coefficients by their steps. Halves round away from zero.
fn quantise(values: &mut [i16], steps: &[u16; 64]) {
    // Division in `f32` vectorises, and truncates to the exact quotient for such small integers.
    let divisors = steps.map(|step| f32::from(step * UNQUANTISED_SCALE));
    vectorised(
        #[inline(always)]
        || {
            for block in values.as_chunks_mut::<64>().0 {
                for (value, divisor) in block.iter_mut().zip(&divisors) {
                    let unquantised = f32::from(*value);
                    *value =
                        ((unquantised + (divisor / 2.0).copysign(unquantised)) / divisor) as i16;
                }
            }
        },
    );
}

#[cfg(test)]
mod tests {
    use stegcluster_types::Digest;

    use super::*;

    fn pattern(width: u32, height: u32, colours: u8) -> Image {
        let shape = Shape { colours, ..Shape::grey(width, height) };
        let raster = (0..shape.carriers()).map(|i| (i * i / 7 % 256) as u8).collect();
        Image { shape, raster }
    }

    /// The digests are of `cjpeg -baseline -quality Q` (libjpeg-turbo) for the same pixels.
    #[test]
    fn files_equal_those_of_libjpeg() {
        for (width, height, colours, quality, sha256) in [
            (64, 48, 3, 85, "020d0f769478d025"),
            (1, 1, 3, 85, "dae4063f3f657c48"),
            (37, 21, 3, 92, "d1b68d23c57a4fe7"),
            (24, 38, 3, 30, "c62c0a1bc74505a4"),
            (18, 7, 3, 100, "30ee36617f3b4baf"),
            (45, 19, 1, 75, "b04b906f8ff08adf"),
        ] {
            let file = compress(&pattern(width, height, colours), quality).unwrap().file;
            let digest = Digest::sha256(&file).to_string();
            assert_eq!(&digest[..16], sha256, "{width}x{height}x{colours}, quality {quality}");
        }
    }

    #[test]
    fn images_that_jpeg_cannot_store_are_rejected() {
        let mut transparent = pattern(8, 8, 1);
        transparent.shape = Shape { alpha: true, ..Shape::grey(4, 8) };
        for image in [transparent, pattern(65_501, 1, 1)] {
            assert!(matches!(compress(&image, 85), Err(JpegError::Unsupported(_))));
        }
    }
}
