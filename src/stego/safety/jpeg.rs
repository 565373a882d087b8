//! Computes the safe size of a JPEG from its luma coefficients.

use stegcluster_imaging::dct::decode_block;
use stegcluster_imaging::jpeg::DctPlane;

use super::{BLANK_SHARE_MAX, NoSafeSize, SafeSize, without_overhead};

/// The safe payload is one bit for this many non-zero AC coefficients, or 0.05 bpnzAC.
const COEFFICIENTS_PER_BIT: u64 = 20;
/// That rate was measured with this many blocks: 512 x 512 pixels.
const MEASURED_BLOCKS: usize = 4096;
/// The lowest mean square of the quantisation steps. libjpeg has 2.0 at quality 99, and 7.2 at 98.
const STEP_SQUARE_MEAN_MIN: f64 = 4.0;
/// The most steps of 1, of 64. libjpeg has 42 at quality 99, and 23 at 98. Large steps at high
/// frequencies do not help, because most photos have nothing there to round.
const UNIT_STEPS_MAX: usize = 32;
/// About this many blocks are decoded to recognise a graphic.
const SAMPLE_BLOCKS: usize = 1024;
/// A block looks drawn if its samples span this many levels...
const DRAWN_CONTRAST_MIN: f32 = 64.0;
/// ...and this many of them, its background, span only a tenth of that.
const BACKGROUND_SAMPLES: usize = 24;
/// The largest share of the blocks with any detail that look drawn in a photo. 20 photos had up to
/// 0.32, and screenshots of text at least 0.77.
const DRAWN_SHARE_MAX: f64 = 0.6;
/// The histograms count about this many blocks, and the magnitudes below this number.
const HISTOGRAM_BLOCKS: usize = 1 << 15;
const HISTOGRAM_BINS: usize = 32;
/// A bin is a gap if a later one has this many times its count, and at least this count.
const GAP_DEPTH: u32 = 4;
const PEAK_COUNT_MIN: u32 = 24;
/// A regular pattern in a photo may cause gaps at this many frequencies.
const GAPPED_FREQUENCIES_MAX: usize = 2;

/// Returns the safe size for the method `jpeg`.
pub(crate) fn safe_size(luma: &DctPlane) -> SafeSize {
    if is_finely_quantised(&luma.steps) {
        return Err(NoSafeSize::FineQuantisation);
    }
    let blocks = luma.values.as_chunks::<64>().0;
    if blank_blocks(luma).count() as f64 > BLANK_SHARE_MAX * blocks.len() as f64
        || is_mostly_line_art(luma)
    {
        return Err(NoSafeSize::Graphic);
    }
    if is_double_compressed(blocks) {
        return Err(NoSafeSize::DoubleCompression);
    }
    // The compiler vectorises a 16-bit count over the whole block.
    let count_nonzero = |block: &[i16; 64]| {
        let all = block.iter().fold(0_u16, |count, &value| count.wrapping_add((value != 0).into()));
        usize::from(all) - usize::from(block[0] != 0)
    };
    let nonzero: usize = blocks.iter().map(count_nonzero).sum();
    // In a larger image, the safe payload grows only with the square root of the area (Ker, Pevny,
    // Kodovsky, Fridrich 2008, "The square root law of steganographic capacity").
    let share = (MEASURED_BLOCKS as f64 / blocks.len() as f64).sqrt().min(1.0);
    without_overhead((nonzero as f64 * share) as u64 / COEFFICIENTS_PER_BIT)
}

/// Returns the indices of the blocks that have one level, the same as the previous block.
pub(crate) fn blank_blocks(luma: &DctPlane) -> impl Iterator<Item = usize> {
    let blocks = luma.values.as_chunks::<64>().0;
    (0..blocks.len()).filter(move |&index| {
        let block = &blocks[index];
        block[0] == blocks[index.saturating_sub(1)][0] && block[1..] == [0; 63]
    })
}

/// Returns true if most blocks with any detail have text or lines on a plain background.
fn is_mostly_line_art(luma: &DctPlane) -> bool {
    let blocks = luma.values.as_chunks::<64>().0;
    let steps = luma.steps.map(f32::from);
    let sample = blocks.iter().step_by((blocks.len() / SAMPLE_BLOCKS) | 1);
    let detailed = sample.filter(|block| block[1..] != [0; 63]);
    let is_drawn = |block: &&[i16; 64]| {
        let mut decoded = decode_block(block, &steps);
        let samples = decoded.as_flattened_mut();
        samples.iter_mut().for_each(|sample| *sample = sample.clamp(-128.0, 127.0));
        samples.sort_unstable_by(f32::total_cmp);
        let contrast = samples[63] - samples[0];
        let is_plain = |run: &[f32]| run[BACKGROUND_SAMPLES - 1] - run[0] <= contrast / 10.0;
        contrast >= DRAWN_CONTRAST_MIN && samples.windows(BACKGROUND_SAMPLES).any(is_plain)
    };
    detailed.clone().filter(is_drawn).count() as f64 > DRAWN_SHARE_MAX * detailed.count() as f64
}

/// Returns true if the histograms of several AC frequencies have gaps. After one compression they
/// fall steadily. An earlier one with larger steps leaves only the values near its multiples
/// (Lukas, Fridrich 2003, "Estimation of primary quantization matrix in double compressed JPEG
/// images").
fn is_double_compressed(blocks: &[[i16; 64]]) -> bool {
    let mut histograms = [[0_u32; HISTOGRAM_BINS]; 63];
    for block in blocks.iter().step_by((blocks.len() / HISTOGRAM_BLOCKS) | 1) {
        for (histogram, value) in histograms.iter_mut().zip(&block[1..]) {
            if let Some(count) = histogram.get_mut(usize::from(value.unsigned_abs())) {
                *count += 1;
            }
        }
    }
    let has_gap = |histogram: &&[u32; HISTOGRAM_BINS]| {
        let is_peak = |bin: usize| {
            let is_gap = |count: &u32| count * GAP_DEPTH <= histogram[bin];
            histogram[bin] >= PEAK_COUNT_MIN && histogram[1..bin].iter().any(is_gap)
        };
        (2..HISTOGRAM_BINS).any(is_peak)
    };
    histograms.iter().filter(has_gap).count() > GAPPED_FREQUENCIES_MAX
}

/// Returns true if the steps are so small that decoded samples stay close to integers. Each change
/// moves a block's samples away from them (Butora, Fridrich 2020, "Reverse JPEG compatibility
/// attack").
fn is_finely_quantised(steps: &[u16; 64]) -> bool {
    let square_mean = steps.iter().map(|&step| f64::from(step).powi(2)).sum::<f64>() / 64.0;
    let unit_steps = steps.iter().filter(|&&step| step == 1).count();
    square_mean < STEP_SQUARE_MEAN_MIN || unit_steps > UNIT_STEPS_MAX
}
