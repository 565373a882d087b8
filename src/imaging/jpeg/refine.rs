//! Gives the luma of a JPEG finer quantisation steps, so that it can store smaller changes.

use super::frame::ZIGZAG;
use super::segments::{DQT, segments};
use super::{COEFFICIENT_MAX, Jpeg, JpegError, luma_steps};

/// Only this many steps get finer. The eye notices the others less, and finer ones could triple the
/// size of a file.
const LOW_FREQUENCIES: usize = 10;

impl Jpeg {
    /// Divides each luma step of a low frequency that is at least twice that of this `quality`. The
    /// image stays the same. So does the whole file, if the chroma shares the luma's table.
    ///
    /// # Errors
    /// The result cannot be read again.
    pub fn with_finer_luma(self, quality: u8) -> Result<Self, JpegError> {
        let old = self.luma.steps;
        let finest = luma_steps(quality);
        let mut new = old;
        for &i in &ZIGZAG[..LOW_FREQUENCIES] {
            let mut divisors = (old[i] / finest[i]).max(1)..=old[i];
            new[i] /= divisors.find(|&divisor| old[i].is_multiple_of(divisor)).unwrap_or(1);
        }
        let ids = Vec::from_iter(self.file.frame.components.iter().map(|it| it.quant_table));
        if new == old || ids[1..].contains(&ids[0]) {
            return Ok(self);
        }
        let requantised = |(&value, i): (&i16, usize)| {
            let factor = i16::try_from(old[i] / new[i]).unwrap_or(i16::MAX);
            value.saturating_mul(factor).clamp(-COEFFICIENT_MAX, COEFFICIENT_MAX)
        };
        let luma = Vec::from_iter(self.luma.values.iter().zip((0..64).cycle()).map(requantised));
        let pixels = u64::from(self.width()) * u64::from(self.height());
        let mut file = self.rewrite(&luma);
        drop((self, luma));
        replace_table(&mut file, ids[0], &new);
        Self::read(&file, pixels)
    }
}

/// Overwrites each definition of the quantisation table `id` (T.81, B.2.4.1).
fn replace_table(file: &mut [u8], id: usize, steps: &[u16; 64]) {
    /// The size of the marker and of the length.
    const HEADER_BYTES: usize = 4;
    let tables = segments(file).filter(|segment| segment.kind == DQT);
    for bytes in Vec::from_iter(tables.map(|segment| segment.bytes)) {
        let mut rest = file.get_mut(bytes.start + HEADER_BYTES..bytes.end).unwrap_or_default();
        while let Some((&mut head, after)) = rest.split_first_mut() {
            let step_bytes = if head >> 4 == 0 { 1 } else { 2 };
            let Some((table, after)) = after.split_at_mut_checked(64 * step_bytes) else { break };
            if usize::from(head & 15) == id {
                for (value, position) in table.chunks_exact_mut(step_bytes).zip(ZIGZAG) {
                    value.copy_from_slice(&steps[position].to_be_bytes()[2 - step_bytes..]);
                }
            }
            rest = after;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finer_steps_keep_the_image() {
        let files: [&[u8]; 2] = [
            include_bytes!("testdata/optimised_restarts.jpg"),
            include_bytes!("testdata/progressive_restarts.jpg"),
        ];
        for file in files {
            let read = || Jpeg::read(file, 1 << 20).unwrap();
            let finer = read().with_finer_luma(100).unwrap();
            assert!(finer.luma.steps[0] == 1 && read().luma.steps[0] > 1);
            assert_eq!(finer.luma_image().unwrap(), read().luma_image().unwrap());
            assert_eq!(finer.file.chroma_steps, read().file.chroma_steps);
        }
    }
}
