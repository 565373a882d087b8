//! HILL embedding costs for pixels (Li, Wang, Huang, Li 2014, "A new cost function for spatial
//! image steganography").
//!
//! A high-pass filter finds samples that cannot be predicted from their neighbours. Its magnitude
//! is averaged over 3x3 samples, inverted, and averaged again over 15x15. The result is small in
//! texture and large in smooth areas. Each colour channel is handled separately. All arithmetic
//! except one division uses integers, so that every machine gets the same costs.

use pulp::{Arch, Simd, WithSimd};
use stegcluster_imaging::decode::Image;

use super::BLANK_COST;
use crate::method::mirror;

/// One cost for each carrier, at most [`BLANK_COST`]. Only the ratios between costs matter.
pub(crate) type CostMap = Vec<u16>;

/// The radius of the second (15x15) averaging filter.
const RADIUS: usize = 7;
const WINDOW: usize = 2 * RADIUS + 1;
/// The fixed-point scale of the inverted residuals.
const ONE: f32 = (1 << 20) as f32;
/// Replaces `1 / 0` in flat areas, where any change is detectable. Small enough that its sum over a
/// 15x15 window fits in 32 bits.
const FLAT: u32 = 1 << 23;
/// The sum of inverses is shifted right by this many bits to get a cost.
const SHIFT: u32 = 12;

/// Returns one cost for each carrier of `image`.
pub(crate) fn costs(image: &Image) -> CostMap {
    let shape = image.shape;
    let row = shape.width as usize * usize::from(shape.colours);
    let plane;
    let samples = if shape.pixel_bytes() == usize::from(shape.colours) {
        image.raster.as_slice()
    } else {
        // Use only the high byte of each colour sample: the low byte is mostly noise.
        let sample = usize::from(shape.sample_bytes);
        let pixels = image.raster.chunks_exact(shape.pixel_bytes());
        let colours = usize::from(shape.colours) * sample;
        plane = pixels
            .flat_map(|pixel| pixel[..colours].iter().step_by(sample).copied())
            .collect::<Vec<u8>>();
        plane.as_slice()
    };
    let mut costs = vec![0; samples.len()];
    let kernel =
        HillKernel { samples, row, colours: usize::from(shape.colours), costs: &mut costs };
    Arch::new().dispatch(kernel);
    costs
}

/// Computes all costs in one pass over the image, row by row. Each stage keeps only the rows that
/// the next stage needs.
struct HillKernel<'a> {
    samples: &'a [u8],
    /// Number of samples in a row.
    row: usize,
    colours: usize,
    costs: &'a mut [u16],
}

impl WithSimd for HillKernel<'_> {
    type Output = ();

    /// `pulp` compiles this function for several instruction sets and chooses one at run time. That
    /// works only if everything called from here is inlined.
    #[inline(always)]
    fn with_simd<S: Simd>(self, _: S) {
        let Self { samples, row, colours, costs } = self;
        let height = samples.len() / row;
        let mut window = SlidingWindow::new(row, colours);
        // Fill the window for row 0 with rows `-RADIUS..=RADIUS`, mirrored at the border.
        for y in 0..WINDOW {
            window.add_row(samples, mirror(y as isize - RADIUS as isize, height), y);
        }
        for (y, out) in costs.chunks_exact_mut(row).enumerate() {
            stegcluster_imaging::cancel::checkpoint();
            window.average(out);
            if y + 1 < height {
                let slot = y % WINDOW;
                window.remove_row(slot);
                let next = (y + 1 + RADIUS) as isize;
                window.add_row(samples, mirror(next, height), slot);
            }
        }
    }
}

struct SlidingWindow {
    row: usize,
    colours: usize,
    /// Residuals summed over three rows, with one extra pixel on each side.
    sums: Vec<u16>,
    /// Vertical second differences of one row, with one extra pixel on each side.
    diffs: Vec<i16>,
    /// The inverted residuals of each row in the window.
    inverses: Vec<Vec<u32>>,
    /// Sums of the inverses in each column of the window, with `RADIUS` extra pixels on each side.
    columns: Vec<u32>,
    pairs: Vec<u32>,
    fours: Vec<u32>,
    eights: Vec<u32>,
}

impl SlidingWindow {
    fn new(row: usize, colours: usize) -> Self {
        let padded = row + 2 * RADIUS * colours;
        Self {
            row,
            colours,
            sums: vec![0; row + 2 * colours],
            diffs: vec![0; row + 2 * colours],
            inverses: vec![vec![0; row]; WINDOW],
            columns: vec![0; padded],
            pairs: vec![0; padded],
            fours: vec![0; padded],
            eights: vec![0; padded],
        }
    }

    /// Adds image row `y` to the window. `slot` selects the row buffer to store it in.
    #[cfg_attr(not(target_arch = "wasm32"), inline(always))]
    #[cfg_attr(target_arch = "wasm32", inline(never))]
    fn add_row(&mut self, samples: &[u8], y: usize, slot: usize) {
        let row = self.row;
        let colours = self.colours;
        let height = samples.len() / row;
        self.sums.fill(0);
        for dy in -1..=1 {
            self.add_residual(samples, mirror(y as isize + dy, height));
        }
        pad_symmetric(&mut self.sums, row, colours, 1);
        let left = &self.sums[..row];
        let middle = &self.sums[colours..][..row];
        let right = &self.sums[2 * colours..][..row];
        let inverse = &mut self.inverses[slot][..row];
        let columns = &mut self.columns[RADIUS * colours..][..row];
        for i in 0..row {
            let sum = left[i].wrapping_add(middle[i]).wrapping_add(right[i]);
            // Adding 2^23 moves the integer part into the low bits of the float. This is faster
            // than a conversion with range checks.
            let quotient = (ONE / f32::from(sum.max(1)) + 8_388_608.0).to_bits() & 0x7f_ffff;
            inverse[i] = if sum == 0 { FLAT } else { quotient };
            columns[i] = columns[i].wrapping_add(inverse[i]);
        }
    }

    /// Adds the absolute residuals of row `y`. A residual is the second difference vertically and
    /// then horizontally, which equals HILL's 3x3 filter.
    #[inline(always)]
    fn add_residual(&mut self, samples: &[u8], y: usize) {
        let row = self.row;
        let colours = self.colours;
        let height = samples.len() / row;
        let line = |y: usize| &samples[y * row..][..row];
        let above = line(mirror(y as isize - 1, height));
        let centre = line(y);
        let below = line(mirror(y as isize + 1, height));
        let diffs = &mut self.diffs[colours..][..row];
        for i in 0..row {
            diffs[i] = i16::from(above[i]) - 2 * i16::from(centre[i]) + i16::from(below[i]);
        }
        pad_symmetric(&mut self.diffs, row, colours, 1);
        let left = &self.diffs[..row];
        let middle = &self.diffs[colours..][..row];
        let right = &self.diffs[2 * colours..][..row];
        let sums = &mut self.sums[colours..][..row];
        for i in 0..row {
            let residual = left[i].wrapping_add(right[i]).wrapping_sub(middle[i].wrapping_mul(2));
            sums[i] = sums[i].wrapping_add(residual.unsigned_abs());
        }
    }

    /// Removes the row at `slot` from the window.
    #[cfg_attr(not(target_arch = "wasm32"), inline(always))]
    #[cfg_attr(target_arch = "wasm32", inline(never))]
    fn remove_row(&mut self, slot: usize) {
        let inverse = &self.inverses[slot][..self.row];
        let columns = &mut self.columns[RADIUS * self.colours..][..self.row];
        for (column, inverse) in columns.iter_mut().zip(inverse) {
            *column = column.wrapping_sub(*inverse);
        }
    }

    /// Writes the average of the window to `out`, as the costs of its middle row. Each sum of
    /// fifteen values takes only six additions, because sums of two, four and eight are shared.
    #[cfg_attr(not(target_arch = "wasm32"), inline(always))]
    #[cfg_attr(target_arch = "wasm32", inline(never))]
    fn average(&mut self, out: &mut [u16]) {
        let row = self.row;
        let colours = self.colours;
        pad_symmetric(&mut self.columns, row, colours, RADIUS);
        add_shifted(&self.columns, &mut self.pairs, colours);
        add_shifted(&self.pairs, &mut self.fours, 2 * colours);
        add_shifted(&self.fours, &mut self.eights, 4 * colours);
        let eights = &self.eights[..row];
        let fours = &self.fours[8 * colours..][..row];
        let pairs = &self.pairs[12 * colours..][..row];
        let single = &self.columns[14 * colours..][..row];
        for i in 0..row {
            let sum =
                eights[i].wrapping_add(fours[i]).wrapping_add(pairs[i]).wrapping_add(single[i]);
            out[i] = (sum >> SHIFT).clamp(1, u32::from(BLANK_COST)) as u16;
        }
    }
}

/// Sets `to[i] = from[i] + from[i + shift]` for all `i` in range.
#[inline(always)]
fn add_shifted(from: &[u32], to: &mut [u32], shift: usize) {
    let count = from.len().saturating_sub(shift);
    let a = &from[..count];
    let b = &from[from.len() - count..];
    let to = &mut to[..count];
    for i in 0..count {
        to[i] = a[i].wrapping_add(b[i]);
    }
}

/// Fills `radius` pixels on both sides of a row with its mirror image.
#[inline(always)]
fn pad_symmetric<T: Copy>(line: &mut [T], row: usize, colours: usize, radius: usize) {
    let width = row / colours;
    for x in (0..radius).chain(radius + width..2 * radius + width) {
        let source = radius + mirror(x as isize - radius as isize, width);
        line.copy_within(source * colours..(source + 1) * colours, x * colours);
    }
}

#[cfg(test)]
mod tests {
    use rand::RngExt;
    use stegcluster_fixtures::images::rng;
    use stegcluster_imaging::decode::Shape;

    use super::*;

    /// Computes the costs by definition, one sample at a time.
    fn reference_costs(samples: &[u8], width: usize, height: usize, colours: usize) -> Vec<u16> {
        let index = |x: isize, y: isize, c: usize| {
            (mirror(y, height) * width + mirror(x, width)) * colours + c
        };
        let offsets = |radius: isize| {
            (-radius..=radius).flat_map(move |dy| (-radius..=radius).map(move |dx| (dx, dy)))
        };
        let map_samples = |f: &dyn Fn(isize, isize, usize) -> u32| -> Vec<u32> {
            let mut out = Vec::new();
            for y in 0..height as isize {
                for x in 0..width as isize {
                    out.extend((0..colours).map(|c| f(x, y, c)));
                }
            }
            out
        };
        let residual = map_samples(&|x, y, c| {
            let filter = [[-1, 2, -1], [2, -4, 2], [-1, 2, -1]];
            let sum: i32 = offsets(1)
                .map(|(dx, dy)| {
                    filter[(dy + 1) as usize][(dx + 1) as usize]
                        * i32::from(samples[index(x + dx, y + dy, c)])
                })
                .sum();
            sum.unsigned_abs()
        });
        let inverse = map_samples(&|x, y, c| {
            let sum: u32 = offsets(1).map(|(dx, dy)| residual[index(x + dx, y + dy, c)]).sum();
            if sum == 0 { FLAT } else { (f64::from(ONE) / f64::from(sum)).round_ties_even() as u32 }
        });
        map_samples(&|x, y, c| {
            let sum: u32 = offsets(7).map(|(dx, dy)| inverse[index(x + dx, y + dy, c)]).sum();
            (sum >> SHIFT).clamp(1, 65534)
        })
        .iter()
        .map(|&cost| cost as u16)
        .collect()
    }

    #[test]
    fn costs_match_the_reference() {
        let mut rng = rng(1);
        for (width, height, colours) in
            [(1, 1, 1), (1, 9, 3), (2, 2, 1), (5, 3, 3), (16, 1, 1), (40, 33, 1), (23, 40, 3)]
        {
            let samples: Vec<u8> = (0..width * height * colours)
                .map(|i| {
                    // One third each: flat, smooth and rough.
                    match i * 3 / (width * height * colours) {
                        0 => 255,
                        1 => (i * 200 / (width * height * colours)) as u8,
                        _ => rng.random(),
                    }
                })
                .collect();
            let shape = Shape {
                width: width as u32,
                height: height as u32,
                colours: colours as u8,
                alpha: false,
                sample_bytes: 1,
            };
            let fast = costs(&Image { shape, raster: samples.clone() });
            assert_eq!(fast, reference_costs(&samples, width, height, colours), "{width}x{height}");
        }
    }

    #[test]
    fn texture_is_cheap_and_flat_areas_are_expensive() {
        let shape = Shape { width: 64, height: 64, colours: 1, alpha: true, sample_bytes: 2 };
        let mut raster = Vec::new();
        for y in 0..64_u32 {
            for x in 0..64_u32 {
                let rough = if x < 32 { 90 } else { (x * 7919 + y * 104_729) % 97 };
                raster.extend_from_slice(&[rough as u8, (x * y) as u8, 255, 255]);
            }
        }
        let costs = costs(&Image { shape, raster });
        assert_eq!(costs.len(), 64 * 64);
        assert!(costs[20 * 64 + 8] == BLANK_COST && costs[20 * 64 + 55] < 100);
    }
}
