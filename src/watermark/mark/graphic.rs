//! The perceptual model for slides, charts, line art and screenshots.
//!
//! Their flat areas mask almost no signal, and a brighter copy clips a white background together
//! with its signal. The edges of text, lines and shapes tolerate much more: the watermark moves
//! them by a few hundredths of a pixel, which changes the *weight* of a stroke.

use itertools::izip;
use stegcluster_imaging::simd::vectorised;

use crate::vision::plane::ImageView;

/// The standard deviation of the signal in flat areas at the level 1, and at most, in grey levels.
const FLAT_LEVELS: f32 = 0.27;
const FLAT_LEVELS_MAX: f32 = 0.9;
/// The gain of the perceptual mask outside flat areas, at the level 1.
const TEXTURED_GAIN: f32 = 0.2;
/// Where the perceptual mask exceeds this, an edge is near, and a flat area gets less. Compression
/// leaves only the coarse part of that signal, so the check for forgeries would object.
const FAR_FROM_EDGES_MASK: f32 = 1.8;
/// At the level 1, the signal moves an edge by up to this many pattern units.
const SHIFT_UNITS: f32 = 0.035;
/// A larger change of an edge's pixel would show in black text, in grey levels.
const EDGE_LEVELS_MAX: f32 = 18.0;
/// A step between neighbouring pixels of at least this many grey levels is a sharp edge.
const SHARP_STEP: u8 = 48;
/// A block is flat if its grey levels differ by at most this much.
const FLAT_RANGE: u8 = 2;

/// The contrast within a block of 8x8 pixels, in grey levels.
struct BlockContrast {
    /// The difference between the lightest and the darkest pixel.
    range: u8,
    /// The largest difference between horizontal or vertical neighbours.
    step: u8,
}

impl BlockContrast {
    /// Measures the block at column `x` of a `band` of 8 rows, each of `width` pixels.
    fn measure(band: &[u8], width: usize, x: usize) -> Self {
        let mut low = u8::MAX;
        let mut high = 0;
        let mut step = 0;
        let mut above = &band[x..][..8];
        for row in band.chunks_exact(width).map(|row| &row[x..][..8]) {
            for i in 0..8 {
                low = low.min(row[i]);
                high = high.max(row[i]);
                let left = row[i.saturating_sub(1)];
                step = step.max(row[i].abs_diff(left)).max(row[i].abs_diff(above[i]));
            }
            above = row;
        }
        Self { range: high - low, step }
    }

    fn is_flat(&self) -> bool {
        self.range <= FLAT_RANGE
    }
}

/// Returns true if the image has large flat areas that end at sharp edges, or is nearly all flat.
/// The smooth areas of a photo, such as the sky, have few such edges.
pub(crate) fn is_graphic(image: &ImageView) -> bool {
    let blocks_wide = image.width / 8;
    let mut blocks = 0;
    let mut flat = 0;
    let mut sharp = 0;
    let mut sharp_beside_flat = 0;
    // Every third row of 8x8 blocks is enough.
    for band in image.samples.chunks_exact(8 * image.width).step_by(3) {
        let measure = |block: usize| BlockContrast::measure(band, image.width, 8 * block);
        let row: Vec<BlockContrast> = (0..blocks_wide).map(measure).collect();
        blocks += row.len();
        flat += row.iter().filter(|block| block.is_flat()).count();
        sharp += row.iter().filter(|block| block.step >= SHARP_STEP).count();
        let is_border = |near: &&[BlockContrast]| {
            near[2].step >= SHARP_STEP && near.iter().any(BlockContrast::is_flat)
        };
        sharp_beside_flat += row.windows(5).filter(is_border).count();
    }
    let is_nearly_all_flat = 10 * flat >= 8 * blocks;
    let has_flat_areas = 4 * flat >= blocks;
    let has_sharp_borders = 25 * sharp_beside_flat >= blocks - flat;
    // Coarse compression flattens the sky of a photo, but its textures remain.
    let has_little_texture = 3 * (blocks - flat - sharp) < blocks;
    is_nearly_all_flat || (has_flat_areas && has_sharp_borders && has_little_texture)
}

/// The edges and flat areas of a graphic, at full resolution.
pub(crate) struct GraphicMask {
    width: usize,
    luma: Vec<u8>,
    units_per_pixel: f32,
}

impl GraphicMask {
    pub fn new(image: &ImageView, units_per_pixel: f64) -> Self {
        Self {
            width: image.width,
            luma: image.samples.to_vec(),
            units_per_pixel: units_per_pixel as f32,
        }
    }

    /// Returns the heap memory in bytes.
    pub fn bytes(&self) -> usize {
        self.luma.len()
    }

    /// Writes what row `y` gets as noise to `noise`, in grey levels. `mask` is its perceptual mask,
    /// and `boost` multiplies all but the low band.
    pub fn write_noise(
        &self,
        y: usize,
        row: &SignalRow<'_>,
        mask: &[f32],
        boost: f32,
        noise: &mut [f32],
    ) {
        let height = self.luma.len() / self.width;
        let is_flat = flat_pixels(&ImageView { width: self.width, height, samples: &self.luma }, y);
        let flat = (row.level * FLAT_LEVELS).min(FLAT_LEVELS_MAX);
        let textured = row.level * TEXTURED_GAIN;
        let pixels = izip!(noise, row.fine, row.low, mask, is_flat);
        vectorised(
            #[inline(always)]
            || {
                for (noise, fine, low, mask, is_flat) in pixels {
                    // Limit the peaks, which the eye would notice first.
                    let fine = boost * fine.clamp(-2.0, 2.0);
                    // The low band would show in a flat area.
                    *noise = if is_flat {
                        flat * (FAR_FROM_EDGES_MASK / mask).min(1.0) * fine
                    } else {
                        textured * mask * (fine + low)
                    };
                }
            },
        );
    }

    /// Adds the movement of the edges in row `y` to `delta`, in grey levels.
    pub fn add_shifts(&self, y: usize, row: &SignalRow<'_>, delta: &mut [f32]) {
        let lighter = self.steps_to_neighbour(y, u8::max);
        let darker = self.steps_to_neighbour(y, u8::min);
        let shift_pixels = row.level * SHIFT_UNITS / self.units_per_pixel;
        let pixels = izip!(delta, row.fine, row.low, &lighter, &darker);
        vectorised(
            #[inline(always)]
            || {
                for (delta, fine, low, &lighter, &darker) in pixels {
                    let weight = (1.2 * (fine + low)).clamp(-1.0, 1.0);
                    let step = f32::from(if weight > 0.0 { lighter } else { darker });
                    *delta += (shift_pixels * step).min(EDGE_LEVELS_MAX) * weight;
                }
            },
        );
    }

    /// Returns how far each pixel of row `y` is from the level that `pick` selects among itself and
    /// its four neighbours.
    fn steps_to_neighbour(&self, y: usize, pick: impl Fn(u8, u8) -> u8) -> Vec<u8> {
        let last = self.luma.len() / self.width - 1;
        let [above, row, below] = [y.saturating_sub(1), y, (y + 1).min(last)]
            .map(|y| &self.luma[y * self.width..(y + 1) * self.width]);
        let mut levels = row.to_vec();
        for (start, neighbours) in [(0, above), (0, below), (0, &row[1..]), (1, row)] {
            levels[start..].iter_mut().zip(neighbours).for_each(|(to, &v)| *to = pick(*to, v));
        }
        levels.iter_mut().zip(row).for_each(|(level, &own)| *level = level.abs_diff(own));
        levels
    }
}

/// One row of the signal, before it is shaped.
pub(crate) struct SignalRow<'a> {
    /// See [`Strength::level`](crate::mark::embed::Strength::level).
    pub level: f32,
    /// The pattern and the fine band. Their variance is about 1.
    pub fine: &'a [f32],
    /// The fingerprint's low band.
    pub low: &'a [f32],
}

/// Returns which pixels of row `y` belong to a uniform square of 2x2 pixels.
fn flat_pixels(image: &ImageView, y: usize) -> Vec<bool> {
    let mut is_flat = vec![false; image.width];
    let mut is_uniform = vec![false; image.width - 1];
    let others = [y.checked_sub(1), Some(y + 1).filter(|&y| y < image.height)];
    for other in others.into_iter().flatten() {
        let [own, other] = [y, other].map(|y| image.row(y));
        for (is_uniform, &a, &b, &c, &d) in
            izip!(&mut is_uniform, own, &own[1..], other, &other[1..])
        {
            *is_uniform |= a.max(b).max(c.max(d)) - a.min(b).min(c.min(d)) <= 1;
        }
    }
    for start in [0, 1] {
        is_flat[start..].iter_mut().zip(&is_uniform).for_each(|(to, &from)| *to |= from);
    }
    is_flat
}
