//! Reads a JPEG's samples, and modifies its luma in the spatial domain.
//!
//! All sums have a fixed order, so the results do not depend on the CPU.

use super::file::{ParseMode, ParsedFile};
use super::frame::Component;
use super::{COEFFICIENT_MAX, Jpeg, JpegError};
use crate::dct::{decode_block, forward_dct};
use crate::decode::{Image, Shape};
use crate::parallel::split_rows;
use crate::simd::{round_to_i32, vectorised};

/// Returns the memory that [`Jpeg::read`] needs for the coefficients, in bytes. Parses only the
/// headers. Returns `None` unless the file is a JPEG with full-resolution luma that we can read.
pub fn coefficient_bytes(file: &[u8]) -> Option<u64> {
    let frame = ParsedFile::read_luma_header(file).ok()?;
    let blocks: usize = (0..frame.components.len()).map(|i| frame.blocks_with_padding(i)).sum();
    // Each luma block also has the position of its codes.
    Some((blocks * size_of::<[i16; 64]>() + frame.blocks_with_padding(0) * 16) as u64)
}

/// Decodes only the luma, as an 8-bit grey image, with 3 bytes of memory per pixel. Skips corrupt
/// data, which leaves grey blocks, and then also returns the first such error.
///
/// # Errors
/// The headers are invalid, or the first component is not full-resolution luma.
pub fn decode_luma(file: &[u8], pixels_max: u64) -> Result<(Image, Option<JpegError>), JpegError> {
    let file = ParsedFile::read(file, pixels_max, ParseMode::Luma)?;
    file.frame.check_luma(file.declares_luma)?;
    let luma = samples(&file.frame.components[0], &file.coefficients[0], &file.luma_steps);
    Ok((luma, file.skipped_error))
}

/// The components of a JPEG as it stores them, each as an 8-bit grey image.
#[derive(Debug)]
pub struct Planes {
    /// Corrupt data leaves grey blocks.
    pub luma: Image,
    /// Cb and Cr. Each covers the whole image, but may have fewer samples than the luma. They are
    /// 128 for a grey image. `None` if the file is corrupt.
    pub chroma: Option<[Image; 2]>,
    /// The first error that was skipped.
    pub skipped_error: Option<JpegError>,
}

/// Like [`decode_luma`], and also decodes the chroma. Needs [`coefficient_bytes`] of memory, and
/// one more byte per pixel.
pub fn decode_planes(file: &[u8], pixels_max: u64) -> Result<Planes, JpegError> {
    let mut file = ParsedFile::read(file, pixels_max, ParseMode::Tolerant)?;
    file.frame.check_luma(file.declares_luma)?;
    let components = &file.frame.components;
    let mut plane = |index: usize, steps| {
        samples(&components[index], &std::mem::take(&mut file.coefficients[index]), &steps)
    };
    let luma = plane(0, file.luma_steps);
    let chroma = match file.chroma_steps {
        _ if file.skipped_error.is_some() => None,
        _ if components.len() == 1 => Some(crate::luma::chroma(&luma, 1)),
        [Some(blue), Some(red)] => Some([plane(1, blue), plane(2, red)]),
        _ => None,
    };
    Ok(Planes { luma, chroma, skipped_error: file.skipped_error })
}

fn samples(component: &Component, coefficients: &[i16], steps: &[u16; 64]) -> Image {
    let Component { width, height, blocks_wide, .. } = *component;
    let steps = steps.map(f32::from);
    let mut raster = vec![0; width * height];
    let blocks = coefficients.as_chunks::<64>().0;
    split_rows(&mut raster, 8 * width, |block_row, rows| {
        decode_rows(&blocks[block_row * blocks_wide..], &steps, width, rows);
    });
    Image { shape: Shape::grey(width as u32, height as u32), raster }
}

/// Fills `raster`, whose rows have `width` samples, from the first of the `blocks`.
fn decode_rows(blocks: &[[i16; 64]], steps: &[f32; 64], width: usize, raster: &mut [u8]) {
    let blocks_wide = width.div_ceil(8);
    // 8 rows of the image, padding included.
    let mut band = vec![[0; 8]; 8 * blocks_wide];
    for (blocks, rows) in blocks.chunks_exact(blocks_wide).zip(raster.chunks_mut(8 * width)) {
        vectorised(
            #[inline(always)]
            || {
                for (x, block) in blocks.iter().enumerate() {
                    let decoded = decode_block(block, steps);
                    let mut samples = [[0; 8]; 8];
                    let pairs = samples.as_flattened_mut().iter_mut().zip(decoded.as_flattened());
                    for (sample, &value) in pairs {
                        *sample = round_to_i32((value + 128.0).clamp(0.0, 255.0)) as u8;
                    }
                    for (y, row) in samples.into_iter().enumerate() {
                        band[y * blocks_wide + x] = row;
                    }
                }
            },
        );
        for (row, decoded) in rows.chunks_exact_mut(width).zip(band.chunks_exact(blocks_wide)) {
            row.copy_from_slice(&decoded.as_flattened()[..width]);
        }
    }
}

impl Jpeg {
    /// Returns the luma as an 8-bit grey image.
    ///
    /// # Errors
    /// [`JpegError::Unsupported`] unless the first component is full-resolution luma.
    pub fn luma_image(&self) -> Result<Image, JpegError> {
        self.file.frame.check_luma(self.file.declares_luma)?;
        Ok(samples(&self.file.frame.components[0], &self.luma.values, &self.luma.steps))
    }

    /// Adds a delta to each luma sample and returns the new file. `change` receives a row index and
    /// a row, and overwrites it with the deltas in grey levels. Quantisation may round small deltas
    /// away.
    pub fn with_changes(
        &self,
        mut change: impl FnMut(usize, &mut [f32]),
    ) -> Result<Vec<u8>, JpegError> {
        self.file.frame.check_luma(self.file.declares_luma)?;
        let width = usize::from(self.width());
        let height = usize::from(self.height());
        let blocks_wide = self.luma.blocks_wide;
        let factors = self.luma.steps.map(|step| 1.0 / f32::from(step));
        let mut luma = Vec::with_capacity(self.luma.values.len());
        let mut band = vec![[0.0; 8]; 8 * blocks_wide];
        let blocks = self.luma.values.as_chunks::<64>().0.chunks_exact(blocks_wide);
        for (blocks, first_row) in blocks.zip((0..height).step_by(8)) {
            for y in 0..8 {
                let (above, row) = band.split_at_mut(y * blocks_wide);
                let row = row[..blocks_wide].as_flattened_mut();
                if first_row + y < height {
                    change(first_row + y, &mut row[..width]);
                    // Replicate the last delta into the padding, to avoid an edge in the block.
                    let last = row[width - 1];
                    row[width..].fill(last);
                } else {
                    row.copy_from_slice(above[(y - 1) * blocks_wide..].as_flattened());
                }
            }
            vectorised(
                #[inline(always)]
                || {
                    for (x, old) in blocks.iter().enumerate() {
                        let mut changes = [[0.0; 8]; 8];
                        for (y, row) in changes.iter_mut().enumerate() {
                            *row = band[y * blocks_wide + x];
                        }
                        let changes = forward_dct(&changes);
                        let mut block = *old;
                        let changes = changes.as_flattened().iter().zip(&factors);
                        for (value, (change, factor)) in block.iter_mut().zip(changes) {
                            let max = i32::from(COEFFICIENT_MAX);
                            let sum = round_to_i32(change * factor).wrapping_add((*value).into());
                            *value = sum.clamp(-max, max) as i16;
                        }
                        luma.extend_from_slice(&block);
                    }
                },
            );
        }
        Ok(self.rewrite(&luma))
    }
}
