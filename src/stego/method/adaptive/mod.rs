//! Content-adaptive embedding, which prefers textured areas. HILL (pixels) or J-UNIWARD (JPEG)
//! assigns a cost to each change, and syndrome-trellis codes (STC) minimise the total cost.
//!
//! - A *carrier* is a sample or DCT coefficient whose least significant bit (LSB) may change.
//! - A *lane* is one of 32 independent codes that run in parallel.
//! - A *cell* is 32 adjacent carriers, one per lane.
//! - A *row* is 32 payload bits, one per lane.
//!
//! The number of cells for the head depends only on the image size. The body is spread evenly over
//! all other cells. Extraction needs only the key and the LSBs, not the costs.
//!
//! The hot loops are written for the reader too. A browser switches to optimised code only when a
//! function is called again, so the work on one row or one group is not inlined there. And the
//! reader checks for overflows, which prevents vectorisation, so bounded arithmetic is `wrapping`.

mod cells;
mod hill;
mod juniward;
mod lanes;
mod trellis;
mod wide;

use std::borrow::Cow;

use pulp::Arch;

pub(crate) use self::hill::{CostMap, costs};
pub(crate) use self::juniward::{MODES, costs as coefficient_costs, precover_costs};

use self::cells::{CarrierCell, CellShuffle};
use self::lanes::{LANES, Lanes};
use self::trellis::{COST_MAX, Trellis, TrellisRows, WET, WIDTH_MAX, column_codes};
use super::lsb::CarrierRegion;
use crate::payload::envelope::{Ciphertext, HEAD_BYTES, Nonce};
use crate::payload::keys::{Keystream, MasterKey};

/// Payload bytes per row. A row is 32 payload bits, one for each of the parallel trellises.
const ROW_BYTES: usize = LANES / 8;
const HEAD_ROWS: usize = HEAD_BYTES / ROW_BYTES;
/// The minimum number of carriers per payload bit. With only one, the encoder could not choose
/// which carrier to change.
const WIDTH_MIN: usize = 2;
/// The maximum number of carriers per bit of the payload's header. Small images use fewer, so that
/// the header takes about an eighth of all carriers.
const HEAD_WIDTH_MAX: usize = 32;
/// The maximum number of message bits per trellis. More would overflow the CPU cache. Fewer would
/// add distortion, because the last bits of a trellis are coded less efficiently.
const GROUP_ROWS_MAX: usize = 128;

/// The encoder's trade-off between speed and distortion.
#[derive(Debug, Clone, Copy)]
pub(crate) enum SearchEffort {
    /// For payloads without a passphrase, which anyone can detect by extracting them.
    Fast,
    /// For payloads that should stay undetected.
    Thorough,
    /// Like `Thorough`, but changes no carrier with [`BLANK_COST`] if the payload fits without
    /// them.
    SparingBlanks,
    /// Finds the cheapest changes that the code allows, also if costs differ by orders of
    /// magnitude.
    Exact,
}

impl SearchEffort {
    /// Returns how many parity-check columns the Viterbi search considers per message bit. Only the
    /// cheapest are kept, because expensive ones would rarely be flipped.
    const fn width_max(self) -> usize {
        match self {
            Self::Fast => 4,
            Self::Thorough | Self::SparingBlanks => 16,
            Self::Exact => WIDTH_MAX,
        }
    }

    /// Returns the lowest cost that the search treats as wet.
    const fn wet_cost_min(self) -> u16 {
        if matches!(self, Self::SparingBlanks) { BLANK_COST } else { WET_COST }
    }
}

/// The cost of a wet carrier, that is, one that must not change.
pub(crate) const WET_COST: u16 = u16::MAX;
/// The cost of a carrier in or beside a blank area, where a change leaves a speck.
pub(crate) const BLANK_COST: u16 = WET_COST - 1;

/// How an image's cells (groups of 32 carriers) are divided between the payload's head and body.
#[derive(Debug, Clone, Copy)]
pub(crate) struct CellLayout {
    head_width: usize,
    body_cells: usize,
}

impl CellLayout {
    /// Computes the layout, or returns `None` if the payload's header does not fit.
    pub fn new(carriers: u32) -> Option<Self> {
        let cells = carriers as usize / LANES;
        let head_width = (cells / (8 * HEAD_ROWS)).clamp(WIDTH_MIN, HEAD_WIDTH_MAX);
        let body_cells = cells.checked_sub(head_width * HEAD_ROWS)?;
        Some(Self { head_width, body_cells })
    }

    /// Returns the size of the largest body, in bytes.
    pub fn body_bytes_max(&self) -> u64 {
        (self.body_cells / WIDTH_MIN * ROW_BYTES) as u64
    }

    /// Returns the number of cells for each row (32 bits) of the payload's header.
    fn head_rows(&self) -> Vec<usize> {
        vec![self.head_width; HEAD_ROWS]
    }

    /// Returns the number of cells for each row (32 bits) of a body of `bytes` bytes. The cells are
    /// divided as evenly as possible.
    fn body_rows(&self, bytes: usize) -> Vec<usize> {
        let rows = bytes.div_ceil(ROW_BYTES);
        let start = |row: usize| (row as u64 * self.body_cells as u64 / rows as u64) as usize;
        (0..rows).map(|row| start(row + 1) - start(row)).collect()
    }
}

/// Returns the number of parity-check columns for each row (32 payload bits). Cell `i` of a row
/// uses column `i % WIDTH_MAX`.
fn row_widths(row_cells: &[usize]) -> Vec<u8> {
    row_cells.iter().map(|&count| count.min(WIDTH_MAX) as u8).collect()
}

fn column_count(widths: &[u8]) -> usize {
    widths.iter().map(|&width| usize::from(width)).sum()
}

/// Divides rows into groups of about equal size. Each group is one trellis.
fn groups(rows: usize) -> impl Iterator<Item = std::ops::Range<usize>> {
    let count = rows.div_ceil(GROUP_ROWS_MAX);
    (0..count).map(move |group| group * rows / count..(group + 1) * rows / count)
}

/// The cells that hold the payload's header, and the shuffle from which the body's cells are drawn.
struct CellOrder {
    shuffle: CellShuffle,
    head: Vec<CarrierCell>,
}

impl CellOrder {
    fn new(layout: &CellLayout, carriers: u32, master: &MasterKey) -> Self {
        let mut shuffle = CellShuffle::new(carriers);
        let key = master.expand(b"adaptive head", b"");
        let head = shuffle.draw(&key, layout.head_width * HEAD_ROWS);
        Self { shuffle, head }
    }

    fn body(&mut self, master: &MasterKey, nonce: &Nonce) -> Vec<CarrierCell> {
        let remaining = self.shuffle.remaining();
        self.shuffle.draw(&master.expand(b"adaptive body", nonce), remaining)
    }
}

/// Returns the low byte of each carrier in `region`. Only its LSB matters.
pub(crate) fn lsbs<'a>(raster: &'a [u8], region: &CarrierRegion) -> Cow<'a, [u8]> {
    match region.dense_range() {
        Some(range) => Cow::Borrowed(&raster[range]),
        None => (0..region.carriers).map(|carrier| raster[region.offset(carrier)]).collect(),
    }
}

/// Embeds `ciphertext` in `raster`. `costs` has one value per carrier of `region`.
///
/// # Panics
/// If `region` has too few carriers. Callers check the capacity first.
pub(crate) fn write(
    raster: &mut [u8],
    region: &CarrierRegion,
    costs: &[u16],
    master: &MasterKey,
    ciphertext: &Ciphertext,
    effort: SearchEffort,
) {
    let flips = flips(&lsbs(raster, region), costs, master, ciphertext, effort)
        .expect("HILL costs are never wet");
    for (carrier, up) in flips {
        region.flip(raster, carrier, up);
    }
}

/// Returns the changes that embed `ciphertext`, as `(carrier, is_increment)`, or `None` if too many
/// carriers are wet (must not change). `lsbs` and `costs` have one value per carrier.
///
/// # Panics
/// If there are too few carriers. Callers check the capacity first.
pub(crate) fn flips(
    lsbs: &[u8],
    costs: &[u16],
    master: &MasterKey,
    ciphertext: &Ciphertext,
    effort: SearchEffort,
) -> Option<impl Iterator<Item = (u32, bool)> + use<>> {
    let layout = CellLayout::new(lsbs.len() as u32).expect("callers check capacity first");
    let nonce = ciphertext.nonce();
    let mut order = CellOrder::new(&layout, lsbs.len() as u32, master);
    let cells = order.body(master, &nonce);
    let row_cells = layout.body_rows(ciphertext.body.len());
    // Carriers per payload bit. The head is small, so only the body counts.
    let inverse_rate = (cells.len() / row_cells.len()).max(WIDTH_MIN);
    let scale = CostScale::new(costs, inverse_rate);
    let search = |effort: SearchEffort| {
        let values = match effort {
            SearchEffort::Exact => scale.levels(lsbs, costs),
            _ => Arch::new().dispatch(|| scale.values(lsbs, costs, effort.wet_cost_min())),
        };
        let mut encoder = StcEncoder::new(values, effort);
        encoder.write(&layout.head_rows(), &order.head, &ciphertext.head)?;
        encoder.write(&row_cells, &cells, &ciphertext.body)?;
        Some(encoder)
    };
    let encoder = match (search(effort), effort) {
        (None, SearchEffort::SparingBlanks) => search(SearchEffort::Thorough)?,
        (encoder, _) => encoder?,
    };
    let mut signs = Keystream::new(&master.expand(b"adaptive signs", &nonce));
    Some(encoder.flips.into_iter().map(move |carrier| (carrier, signs.next() & 1 == 1)))
}

/// Quantises 16-bit costs to the small integers (steps) that the trellis uses.
#[derive(Debug, Clone, Copy)]
struct CostScale {
    /// Steps per unit of cost, times 2^16.
    factor: u32,
}

impl CostScale {
    /// Costs are scaled so that their quantile `1 / (2 * inverse_rate)` maps to this value. Roughly
    /// that fraction of the carriers gets changed.
    const QUANTILE_STEPS: u32 = 8;
    /// The approximate sample size for estimating the quantile.
    const SAMPLES: usize = 4096;

    /// Chooses the scale for `inverse_rate` carriers per payload bit. Scaled costs are clamped to
    /// [`COST_MAX`], which loses little because expensive carriers rarely change.
    fn new(costs: &[u16], inverse_rate: usize) -> Self {
        // Use a stride coprime to 20, so that all 20 DCT modes of a JPEG are sampled equally.
        let step = (costs.len() / Self::SAMPLES) | 1;
        let step = if step.is_multiple_of(5) { step + 2 } else { step };
        let mut sample: Vec<u16> = costs.iter().step_by(step).copied().collect();
        let rank = sample.len() / (2 * inverse_rate);
        let quantile = match rank < sample.len() {
            true => *sample.select_nth_unstable(rank).1,
            false => 1,
        };
        Self { factor: (Self::QUANTILE_STEPS << 16) / u32::from(quantile.max(1)) }
    }

    /// Packs each carrier's quantised cost and LSB into one byte, `cost << 1 | lsb`. Random access
    /// to one array is faster than to two. Must be inlined to use the caller's instruction set.
    #[inline(always)]
    fn values(self, lsbs: &[u8], costs: &[u16], wet_cost_min: u16) -> Vec<u8> {
        // Clamp costs to `max`, so that `cost * factor` fits in 32 bits. Higher costs would map to
        // `COST_MAX` anyway.
        let max = (u32::from(COST_MAX + 1) << 16).div_ceil(self.factor);
        let value = |(&lsb, &cost): (&u8, &u16)| {
            let steps = u32::from(cost).min(max).wrapping_mul(self.factor) >> 16;
            let steps = steps.clamp(1, u32::from(COST_MAX)) as u8;
            let steps = if cost >= wet_cost_min { WET_STEPS } else { steps };
            steps << 1 | lsb & 1
        };
        lsbs.iter().zip(costs).map(value).collect()
    }

    /// Like [`Self::values`], but with a [`wide::level`] in place of each cost.
    fn levels(self, lsbs: &[u8], costs: &[u16]) -> Vec<u8> {
        /// The wide search has this many steps for each one of the 8-bit search.
        const REFINEMENT: u64 = 4;
        let value = |(&lsb, &cost): (&u8, &u16)| {
            let steps = (u64::from(cost) * u64::from(self.factor) * REFINEMENT) >> 16;
            let level = if cost == WET_COST { WET_STEPS } else { wide::level(steps as u32) };
            level << 1 | lsb & 1
        };
        lsbs.iter().zip(costs).map(value).collect()
    }
}

/// Represents [`WET`] in the 7-bit costs of [`CostScale::values`].
const WET_STEPS: u8 = WET >> 1;

struct StcEncoder {
    /// The quantised cost and LSB of each carrier; see [`CostScale::values`].
    values: Vec<u8>,
    effort: SearchEffort,
    trellis: Trellis,
    /// Carriers whose low bit must change.
    flips: Vec<u32>,
}

/// One column of the parity-check matrix. If several cells share it, flipping any of them has the
/// same effect, so each lane uses the cheapest.
#[derive(Clone, Copy)]
struct Column {
    lsbs: Lanes,
    costs: Lanes,
    /// For each lane: the cell with the cheapest carrier, as an index into the cells that share
    /// this column.
    cheapest: [u16; LANES],
}

impl StcEncoder {
    fn new(values: Vec<u8>, effort: SearchEffort) -> Self {
        Self { values, effort, trellis: Trellis::default(), flips: Vec::new() }
    }

    /// Computes the flips that encode `payload` in `cells`. `row_cells` holds the number of cells
    /// per row. Returns `None` if too many carriers are wet.
    fn write(&mut self, row_cells: &[usize], cells: &[CarrierCell], payload: &[u8]) -> Option<()> {
        let mut cells = cells;
        for rows in groups(row_cells.len()) {
            stegcluster_imaging::cancel::checkpoint();
            let row_cells = &row_cells[rows.clone()];
            let (group, rest) = cells.split_at(row_cells.iter().sum());
            cells = rest;
            let bytes = &payload[rows.start * ROW_BYTES..];
            let bytes = &bytes[..bytes.len().min(rows.len() * ROW_BYTES)];
            let message: Vec<u32> = bytes.chunks(ROW_BYTES).map(word).collect();
            self.write_group(row_cells, group, &message)?;
        }
        Some(())
    }

    #[inline(never)]
    fn write_group(
        &mut self,
        row_cells: &[usize],
        cells: &[CarrierCell],
        message: &[u32],
    ) -> Option<()> {
        let widths = row_widths(row_cells);
        let codes = column_codes(&widths);
        let columns = Arch::new().dispatch(|| self.columns(row_cells, cells));
        let lsbs: Vec<Lanes> = columns.iter().map(|column| column.lsbs).collect();
        let mut costs: Vec<Lanes> = columns.iter().map(|column| column.costs).collect();
        let rows = TrellisRows { widths: &widths, columns: &lsbs, codes: &codes };
        let current = trellis::syndrome(&rows);
        let target: Vec<u32> = current.iter().zip(message).map(|(a, b)| a ^ b).collect();
        let mut flips = Vec::new();
        // The search can fail if its 8-bit path weights saturate. In that case, retry with uniform
        // costs and all columns.
        for width_max in [self.effort.width_max(), WIDTH_MAX] {
            flips.clear();
            let kept = cheapest_columns(&widths, &costs, width_max);
            let lookup = |column: &usize| (costs[*column], codes[*column]);
            let (kept_costs, kept_codes): (Vec<_>, Vec<_>) = kept.iter().map(lookup).unzip();
            let kept_widths: Vec<u8> =
                widths.iter().map(|&width| width.min(width_max as u8)).collect();
            let rows =
                TrellisRows { widths: &kept_widths, columns: &kept_costs, codes: &kept_codes };
            let mut flipped = vec![[0; LANES]; kept.len()];
            let flip = |column: usize, lane: usize| {
                flipped[column][lane] = 1;
                flips.push((kept[column], lane));
            };
            match self.effort {
                SearchEffort::Exact => self.trellis.solve_wide(&rows, &target, flip),
                _ => self.trellis.solve(&rows, &target, flip),
            }
            // The code is linear, so it is enough to check the syndrome of the flips.
            if trellis::syndrome(&TrellisRows { columns: &flipped, ..rows }) == target {
                self.record_flips(row_cells, cells, &columns, &flips);
                return Some(());
            }
            let allowed = costs.as_flattened_mut().iter_mut().filter(|cost| **cost != WET);
            allowed.for_each(|cost| *cost = 1);
        }
        // The retry with uniform costs fails only if too many carriers are wet (must not change).
        None
    }

    /// Returns the columns of all rows, in order. Must be inlined, so that it is compiled for the
    /// instruction set of the caller.
    #[inline(always)]
    fn columns(&self, row_cells: &[usize], cells: &[CarrierCell]) -> Vec<Column> {
        let mut columns: Vec<Column> = Vec::with_capacity(column_count(&row_widths(row_cells)));
        let mut cells = cells.iter();
        for &count in row_cells {
            let first = columns.len();
            for (i, cell) in cells.by_ref().take(count).enumerate() {
                let values = cell.gather(&self.values);
                let mut lsbs: Lanes = [0; LANES];
                let mut costs: Lanes = [0; LANES];
                // `values.map` would compile to a function call for each value.
                for (lane, value) in values.into_iter().enumerate() {
                    lsbs[lane] = value & 1;
                    costs[lane] = if value >> 1 == WET_STEPS { WET } else { value >> 1 };
                }
                if i < WIDTH_MAX {
                    columns.push(Column { lsbs, costs, cheapest: [0; LANES] });
                    continue;
                }
                let column = &mut columns[first + i % WIDTH_MAX];
                let round = (i / WIDTH_MAX) as u16;
                for lane in 0..LANES {
                    column.lsbs[lane] ^= lsbs[lane];
                    let cheaper = costs[lane] < column.costs[lane];
                    column.cheapest[lane] = if cheaper { round } else { column.cheapest[lane] };
                }
                // A separate loop, so that the compiler vectorises it.
                for (min, cost) in column.costs.iter_mut().zip(costs) {
                    *min = cost.min(*min);
                }
            }
        }
        columns
    }

    /// Maps flipped `(column, lane)` pairs to carriers, and appends those to `self.flips`.
    fn record_flips(
        &mut self,
        row_cells: &[usize],
        cells: &[CarrierCell],
        columns: &[Column],
        flips: &[(usize, usize)],
    ) {
        // The index of each column's first cell.
        let mut firsts = Vec::with_capacity(columns.len());
        let mut first = 0;
        for &count in row_cells {
            firsts.extend(first..first + count.min(WIDTH_MAX));
            first += count;
        }
        self.flips.extend(flips.iter().map(|&(column, lane)| {
            let round = usize::from(columns[column].cheapest[lane]);
            cells[firsts[column] + round * WIDTH_MAX].carrier(lane)
        }));
    }
}

/// Returns the indices of the `width_max` cheapest columns of each message bit.
fn cheapest_columns(widths: &[u8], costs: &[Lanes], width_max: usize) -> Vec<usize> {
    let sum = |costs: &Lanes| costs.iter().map(|&cost| u16::from(cost)).sum::<u16>();
    let mut kept = Vec::new();
    let mut row = Vec::new();
    let mut first = 0;
    for &width in widths {
        let columns = first..first + usize::from(width);
        first = columns.end;
        row.clear();
        row.extend(costs[columns.clone()].iter().map(sum).zip(columns));
        if row.len() > width_max {
            row.select_nth_unstable(width_max);
            row.truncate(width_max);
            row.sort_unstable_by_key(|&(_, column)| column);
        }
        kept.extend(row.iter().map(|&(_, column)| column));
    }
    kept
}

/// Reads up to four bytes as a big-endian word, zero-padded at the end.
fn word(bytes: &[u8]) -> u32 {
    let mut word = [0; ROW_BYTES];
    word[..bytes.len()].copy_from_slice(bytes);
    u32::from_be_bytes(word)
}

/// Like [`StcDecoder::head`], but calls `lsb` only for the head's carriers, of all `carriers`.
pub(crate) fn read_head(
    carriers: u32,
    lsb: impl Fn(u32) -> u8,
    master: &MasterKey,
) -> Option<[u8; HEAD_BYTES]> {
    let mut decoder = StcDecoder::new(vec![0; carriers as usize].into(), master)?;
    let lsbs = decoder.lsbs.to_mut();
    for cell in &decoder.order.head {
        for carrier in (0..LANES).map(|lane| cell.carrier(lane)) {
            lsbs[carrier as usize] = lsb(carrier);
        }
    }
    Some(decoder.head())
}

/// Extracts a payload by computing the syndromes of the carriers' LSBs.
pub(crate) struct StcDecoder<'a> {
    lsbs: Cow<'a, [u8]>,
    layout: CellLayout,
    order: CellOrder,
}

impl<'a> StcDecoder<'a> {
    /// Creates a decoder from the low byte of each carrier. Returns `None` if there are too few
    /// carriers for a payload header.
    pub fn new(lsbs: Cow<'a, [u8]>, master: &MasterKey) -> Option<Self> {
        let carriers = u32::try_from(lsbs.len()).ok()?;
        let layout = CellLayout::new(carriers)?;
        let order = CellOrder::new(&layout, carriers, master);
        Some(Self { lsbs, layout, order })
    }

    /// Reads the bytes where a payload's header would be, without authenticating them.
    pub fn head(&self) -> [u8; HEAD_BYTES] {
        let mut head = [0; HEAD_BYTES];
        head.copy_from_slice(&self.read(&self.layout.head_rows(), &self.order.head));
        head
    }

    /// Reads the encrypted body. `bytes` must be at most [`CellLayout::body_bytes_max`].
    pub fn body(mut self, master: &MasterKey, nonce: &Nonce, bytes: usize) -> Vec<u8> {
        let cells = self.order.body(master, nonce);
        let mut body = self.read(&self.layout.body_rows(bytes), &cells);
        body.truncate(bytes);
        body
    }

    fn read(&self, row_cells: &[usize], cells: &[CarrierCell]) -> Vec<u8> {
        let mut cells = cells.iter();
        let mut bytes = Vec::with_capacity(row_cells.len() * ROW_BYTES);
        for rows in groups(row_cells.len()) {
            let row_cells = &row_cells[rows];
            let widths = row_widths(row_cells);
            let mut columns: Vec<Lanes> = Vec::with_capacity(column_count(&widths));
            for &count in row_cells {
                let first = columns.len();
                for (i, cell) in cells.by_ref().take(count).enumerate() {
                    let lsbs = cell.gather(&self.lsbs);
                    if i >= WIDTH_MAX
                        && let Some(column) = columns.get_mut(first + i % WIDTH_MAX)
                    {
                        column.iter_mut().zip(lsbs).for_each(|(column, lsb)| *column ^= lsb);
                    } else {
                        columns.push(lsbs);
                    }
                }
            }
            let codes = column_codes(&widths);
            let rows = TrellisRows { widths: &widths, columns: &columns, codes: &codes };
            let words = trellis::syndrome(&rows);
            bytes.extend(words.iter().flat_map(|word| word.to_be_bytes()));
        }
        bytes
    }
}

#[cfg(test)]
mod tests {
    use stegcluster_types::Method;

    use super::*;
    use crate::method::lsb::BitsPerSample;
    use crate::payload::compress::PackFlags;
    use crate::payload::envelope::{self, PayloadDescriptor, TAG_BYTES};

    fn ciphertext(bytes: usize) -> Ciphertext {
        let descriptor = PayloadDescriptor {
            flags: PackFlags::default(),
            method: Method::Jpeg,
            bits: BitsPerSample::ONE,
            body_bytes: (bytes + TAG_BYTES) as u32,
        };
        envelope::seal(&MasterKey::well_known(), b"", &descriptor, &vec![0; bytes])
    }

    #[test]
    fn the_scale_depends_on_all_coefficients_of_a_block() {
        for step in [1, 10, 15, 20, 915] {
            let carriers = CostScale::SAMPLES * step;
            let costs: Vec<u16> = (0..carriers).map(|i| 1 + (i % MODES.len()) as u16).collect();
            // Costs are uniform in 1..=20, so their 1/8 quantile is 3.
            assert_eq!(
                CostScale::new(&costs, 4).factor,
                (CostScale::QUANTILE_STEPS << 16) / 3,
                "step {step}"
            );
        }
    }

    #[test]
    fn wet_carriers_never_flip() {
        let lsbs = vec![0; 50_000];
        let master = MasterKey::well_known();
        let mut costs: Vec<u16> = (0..50_000).map(|i| 1 + i % 300).collect();
        let is_wet = |i: usize| i.is_multiple_of(5);
        costs.iter_mut().enumerate().filter(|(i, _)| is_wet(*i)).for_each(|(_, cost)| {
            *cost = WET_COST;
        });
        let flips: Vec<_> =
            flips(&lsbs, &costs, &master, &ciphertext(1000), SearchEffort::Thorough)
                .unwrap()
                .collect();
        assert!(flips.len() > 1000 && !flips.iter().any(|(i, _)| is_wet(*i as usize)));
        costs.fill(WET_COST);
        assert!(
            super::flips(&lsbs, &costs, &master, &ciphertext(1000), SearchEffort::Thorough)
                .is_none()
        );
    }
}
