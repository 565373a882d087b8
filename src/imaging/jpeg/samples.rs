//! Reads and modifies a JPEG's luma in the spatial domain.
//!
//! All sums have a fixed order, so the results do not depend on the CPU.

use super::{Jpeg, JpegError};
use crate::imaging::dct::{decode_block, forward_dct};

/// Rounds to the nearest integer. Requires a magnitude below 2^22.
#[inline(always)]
fn round_to_i32(value: f32) -> i32 {
    const SHIFT: f32 = 12_582_912.0;
    (value + SHIFT).to_bits() as i32 - SHIFT.to_bits() as i32
}

impl Jpeg {
    /// Returns `width * height` luma samples in row-major order.
    ///
    /// # Errors
    /// [`JpegError::Unsupported`] unless the first component is full-resolution luma.
    pub fn luma_samples(&self) -> Result<Vec<u8>, JpegError> {
        self.file.frame.check_luma(self.file.declares_luma)?;
        let (width, height) = (usize::from(self.width()), usize::from(self.height()));
        let blocks_wide = self.luma.blocks_wide;
        let steps = self.luma.steps.map(f32::from);
        let mut samples = vec![0; width * height];
        // 8 rows of the image, padding included.
        let mut band = vec![[0; 8]; 8 * blocks_wide];
        let blocks = self.luma.values.as_chunks::<64>().0.chunks_exact(blocks_wide);
        for (blocks, rows) in blocks.zip(samples.chunks_mut(8 * width)) {
            for (x, block) in blocks.iter().enumerate() {
                let decoded = decode_block(block, &steps);
                for (y, row) in decoded.into_iter().enumerate() {
                    band[y * blocks_wide + x] =
                        row.map(|value| round_to_i32((value + 128.0).clamp(0.0, 255.0)) as u8);
                }
            }
            for (row, decoded) in rows.chunks_exact_mut(width).zip(band.chunks_exact(blocks_wide)) {
                row.copy_from_slice(&decoded.as_flattened()[..width]);
            }
        }
        Ok(samples)
    }

    /// Adds a delta to each luma sample and returns the new file. `change` receives a row index and
    /// a zeroed row, and fills in the deltas in grey levels. Quantisation may round small deltas
    /// away.
    ///
    /// # Errors
    /// See [`Self::luma_samples`].
    pub fn with_changes(
        &self,
        mut change: impl FnMut(usize, &mut [f32]),
    ) -> Result<Vec<u8>, JpegError> {
        self.file.frame.check_luma(self.file.declares_luma)?;
        let (width, height) = (usize::from(self.width()), usize::from(self.height()));
        let blocks_wide = self.luma.blocks_wide;
        let factors = self.luma.steps.map(|step| 1.0 / f32::from(step));
        let mut luma = self.luma.values.clone();
        let mut band = vec![[0.0; 8]; 8 * blocks_wide];
        let blocks = luma.as_chunks_mut::<64>().0.chunks_exact_mut(blocks_wide);
        for (blocks, first_row) in blocks.zip((0..height).step_by(8)) {
            for y in 0..8 {
                let (above, row) = band.split_at_mut(y * blocks_wide);
                let row = row[..blocks_wide].as_flattened_mut();
                if first_row + y < height {
                    row.fill(0.0);
                    change(first_row + y, &mut row[..width]);
                    // Replicate the last delta into the padding, to avoid an edge in the block.
                    let last = row[width - 1];
                    row[width..].fill(last);
                } else {
                    row.copy_from_slice(above[(y - 1) * blocks_wide..].as_flattened());
                }
            }
            for (x, block) in blocks.iter_mut().enumerate() {
                let changes = std::array::from_fn(|y| band[y * blocks_wide + x]);
                let changes = forward_dct(&changes);
                let changes = changes.as_flattened().iter().zip(&factors);
                for (value, (change, factor)) in block.iter_mut().zip(changes) {
                    let change = round_to_i32((change * factor).clamp(-2047.0, 2047.0));
                    *value = value.saturating_add(change as i16);
                }
            }
        }
        Ok(self.rewrite(luma))
    }
}
