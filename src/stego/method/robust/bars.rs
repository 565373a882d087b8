//! Finds a photo between plain bars, as in a story or in a screenshot.
//!
//! The reader needs the photo's edges to within a pixel. A dark photo has no visible edge beside a
//! black bar, so there are several candidates, and only the key tells which one is right.

use std::ops::Range;

use itertools::{Itertools as _, chain};
use stegcluster_imaging::cancel::checkpoint;
use stegcluster_imaging::decode::{Image, Shape};

use crate::limits::ROBUST_SIDE_PIXELS_MIN;

// These thresholds were checked on 20 photos, with `benches/system/stego/robust.py --parts phones`.

/// A line of a bar deviates from its own mean by less than this many grey levels, on average.
const DEVIATION_MAX: f32 = 0.3;
/// The means of two lines of a bar differ by less than this many grey levels. A bar may be a
/// gradient.
const GRADIENT_MAX: f32 = 2.5;
/// An edge rings for at most this many lines: two JPEG blocks, after two compressions.
const RINGING_LINES: usize = 18;
/// The ringing in a bar is at most this share of the step at its edge.
const RINGING_SHARE_MAX: f32 = 0.5;
/// This many plain lines separate a photo from other things on the bar, such as a clock.
const GAP_LINES_MIN: usize = 4;
/// The usual ratios of a photo's sides.
const ASPECT_RATIOS: [f32; 9] =
    [4.0 / 3.0, 3.0 / 4.0, 3.0 / 2.0, 2.0 / 3.0, 16.0 / 9.0, 9.0 / 16.0, 1.0, 5.0 / 4.0, 4.0 / 5.0];
/// Each candidate costs a reduction of the image, and a transform.
const CANDIDATES_MAX: usize = 16;

/// A part of an image.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Area {
    pub columns: Range<usize>,
    pub rows: Range<usize>,
}

impl Area {
    pub fn whole(image: &Image) -> Self {
        Self { columns: 0..image.shape.width as usize, rows: 0..image.shape.height as usize }
    }

    /// Returns this part of an 8-bit grey image.
    pub fn crop(&self, grey: &Image) -> Image {
        let rows: Vec<&[u8]> =
            self.rows.clone().map(|y| &grey.row(y)[self.columns.clone()]).collect();
        let shape = Shape::grey(self.columns.len() as u32, self.rows.len() as u32);
        Image { shape, raster: rows.concat() }
    }
}

/// Returns where a photo may be in an 8-bit grey image, the likeliest area first. The whole image
/// is not among them, so an image without bars has none.
pub(super) fn candidates(grey: &Image) -> Vec<Area> {
    let whole = Area::whole(grey);
    let rows = Lines::rows(grey).spans();
    let Some(first_rows) = rows.first() else { return Vec::new() };
    let columns = Lines::columns(grey, first_rows.clone()).spans();

    let area = |(rows, columns): (&Range<usize>, &Range<usize>)| Area {
        columns: columns.clone(),
        rows: rows.clone(),
    };
    let framed: Vec<Area> = rows.iter().cartesian_product(&columns).map(area).collect();
    let Some(visible) = framed.first() else { return Vec::new() };
    // A photo usually fills either the width or the height.
    let full_width = rows.iter().map(|rows| area((rows, &whole.columns)));
    let full_height = columns.iter().map(|columns| area((&whole.rows, columns)));
    let all = chain!(
        [visible.clone()],
        full_width.interleave(full_height),
        usual_shapes(&whole, visible),
        framed.clone()
    );
    let is_large =
        |area: &Area| area.rows.len().min(area.columns.len()) >= ROBUST_SIDE_PIXELS_MIN as usize;
    all.filter(|area| *area != whole && is_large(area)).unique().take(CANDIDATES_MAX).collect()
}

/// Returns the largest centred areas with a usual aspect ratio that contain `visible`, the smallest
/// first. They are for a photo whose edges have the colour of the bars.
fn usual_shapes(whole: &Area, visible: &Area) -> Vec<Area> {
    let width = whole.columns.len();
    let height = whole.rows.len();
    let centred = |all: usize, length: f32| {
        let length = (length.round() as usize).min(all);
        let start = (all - length) / 2;
        start..start + length
    };
    let fitted = |ratio: f32| Area {
        columns: centred(width, height as f32 * ratio),
        rows: centred(height, width as f32 / ratio),
    };
    let contains = |outer: &Range<usize>, inner: &Range<usize>| {
        outer.start <= inner.start && inner.end <= outer.end
    };
    let areas = ASPECT_RATIOS.into_iter().map(fitted);
    areas
        .filter(|it| contains(&it.rows, &visible.rows) && contains(&it.columns, &visible.columns))
        .sorted_by_key(|it| it.rows.len() * it.columns.len())
        .collect()
}

/// The rows or the columns of an image.
struct Lines {
    means: Vec<f32>,
    /// The mean absolute difference between each line's samples and its mean.
    deviations: Vec<f32>,
}

impl Lines {
    fn rows(grey: &Image) -> Self {
        let mut lines = Self { means: Vec::new(), deviations: Vec::new() };
        for row in grey.raster.chunks_exact(grey.shape.row_bytes()) {
            checkpoint();
            let average = |sum: u32| sum as f32 / row.len() as f32;
            let mean = average(row.iter().copied().map(u32::from).sum());
            let level = mean.round() as u8;
            lines.means.push(mean);
            lines
                .deviations
                .push(average(row.iter().map(|it| u32::from(it.abs_diff(level))).sum()));
        }
        lines
    }

    /// Measures each column within `rows`. If the first and the last column are alike, they are a
    /// background, and each sample counts by its distance from that. So a vertical gradient is
    /// plain too.
    fn columns(grey: &Image, rows: Range<usize>) -> Self {
        let last = grey.shape.width as usize - 1;
        let difference = |y| f32::from(grey.row(y)[0].abs_diff(grey.row(y)[last]));
        let has_background =
            rows.clone().map(difference).sum::<f32>() <= DEVIATION_MAX * rows.len() as f32;
        // Returns the mean distance of each column from its level.
        let distances = |levels: &[u8]| -> Vec<f32> {
            let mut sums = vec![0_u32; levels.len()];
            for y in rows.clone() {
                checkpoint();
                let background = if has_background { grey.row(y)[0] } else { 0 };
                for ((sum, sample), level) in sums.iter_mut().zip(grey.row(y)).zip(levels) {
                    *sum += u32::from(sample.abs_diff(background).abs_diff(*level));
                }
            }
            sums.into_iter().map(|sum| sum as f32 / rows.len() as f32).collect()
        };
        let means = distances(&vec![0; grey.shape.width as usize]);
        let levels: Vec<u8> = means.iter().map(|mean| mean.round() as u8).collect();
        Self { means, deviations: distances(&levels) }
    }

    /// Returns the lines that a photo may take, the likeliest first. Returns none if all are plain.
    fn spans(&self) -> Vec<Range<usize>> {
        let count = self.means.len();
        let runs = self.runs();
        let Some((first, last)) = runs.first().zip(runs.last()) else { return Vec::new() };
        let outermost = first.start..last.end;
        let longest = runs.iter().max_by_key(|run| run.len()).unwrap_or(first).clone();
        let mut spans = Vec::new();
        for busy in [outermost, longest] {
            let Range { start, end } = self.without_ringing(busy);
            spans.push(start..end);
            // The photo is probably centred, and the thinner bar shows its real edge.
            let bar = start.min(count - end);
            spans.push(bar..count - bar);
        }
        spans.push(0..count);
        spans.into_iter().filter(|span| !span.is_empty()).unique().collect()
    }

    /// Returns the runs of lines that cannot be a bar. A photo's plain sky begins with such a run.
    fn runs(&self) -> Vec<Range<usize>> {
        let mut runs: Vec<Range<usize>> = Vec::new();
        for (line, mean) in self.means.iter().enumerate() {
            let neighbours = [line.saturating_sub(1), (line + 1).min(self.means.len() - 1)];
            let is_step = neighbours.iter().any(|&it| (self.means[it] - mean).abs() > GRADIENT_MAX);
            if !is_step && self.deviations[line] <= DEVIATION_MAX {
                continue;
            }
            match runs.last_mut() {
                Some(run) if line - run.end < GAP_LINES_MIN => run.end = line + 1,
                _ => runs.push(line..line + 1),
            }
        }
        runs
    }

    /// Moves each end of `busy` that touches a bar inwards, to the photo's edge.
    fn without_ringing(&self, busy: Range<usize>) -> Range<usize> {
        let last = self.means.len() - 1;
        // A thin bar rings up to the image's border, so it has no plain line.
        let first_bar = busy.start.saturating_sub(1);
        let last_bar = busy.end.min(last);
        let start = self.edge(first_bar, first_bar + 1..busy.end).unwrap_or(busy.start);
        let end =
            self.edge(last_bar, (busy.start..last_bar).rev()).map_or(busy.end, |line| line + 1);
        start..end
    }

    /// Returns the photo's first line in `inwards`. There, the difference from the line `bar` rises
    /// most. Returns `None` if `bar` looks like a part of the photo.
    fn edge(&self, bar: usize, inwards: impl Iterator<Item = usize>) -> Option<usize> {
        let difference =
            |line: usize| (self.means[line] - self.means[bar]).hypot(self.deviations[line]);
        let steps = [bar].into_iter().chain(inwards.take(RINGING_LINES)).tuple_windows();
        let rise = |(outer, inner): &(usize, usize)| difference(*inner) - difference(*outer);
        let step = steps.max_by(|a, b| rise(a).total_cmp(&rise(b)))?;
        let is_bar = self.deviations[bar] <= DEVIATION_MAX.max(rise(&step) * RINGING_SHARE_MAX);
        is_bar.then_some(step.1)
    }
}
