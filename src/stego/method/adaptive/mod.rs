//! Writes payload bits where the picture's texture hides them best. HILL computes what each change
//! of a pixel costs, J-UNIWARD does so for the coefficients of a JPEG, and syndrome-trellis codes
//! choose the cheapest changes.
//!
//! A carrier is a sample or a coefficient whose low bit may change. There are 32 independent codes,
//! called lanes. Each lane takes one bit of every four payload bytes (a row), and one carrier of
//! every 32 adjacent carriers (a cell).
//!
//! The head has its own cells, whose number depends only on the size of the picture. The body is
//! spread evenly over all other cells. A reader needs only the key and the low bits. Only the
//! writer needs costs and the search for the cheapest changes.

mod cells;
mod hill;
mod juniward;
mod lanes;
mod trellis;

use std::borrow::Cow;

use pulp::Arch;

pub(crate) use self::hill::{CostMap, costs};
pub(crate) use self::juniward::{PLACES, costs as coefficient_costs};

use self::cells::{Cell, Deck};
use self::lanes::{LANES, Lanes};
use self::trellis::{COST_MAX, NEVER, Rows, Trellis, WIDTH_MAX, codes_of};
use super::lsb::Field;
use crate::stego::payload::envelope::{HEAD_BYTES, Nonce, Sealed};
use crate::stego::payload::keys::{Draws, Master};

/// Bytes of a row: one bit for each lane.
const ROW_BYTES: usize = LANES / 8;
const HEAD_ROWS: usize = HEAD_BYTES / ROW_BYTES;
/// The fewest cells for a row. With only one, there would be no choice of what to change.
const WIDTH_MIN: usize = 2;
/// The most cells for a row of the head. Small pictures have fewer, so that the head takes only
/// about an eighth of all cells.
const HEAD_WIDTH_MAX: usize = 32;
/// The most rows of one trellis. With more, the memory of the search would exceed the processor's
/// cache. With fewer, changes would cost more, because the last rows of each trellis are coded less
/// well.
const GROUP_ROWS_MAX: usize = 128;

/// How hard the writer searches for cheap changes.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Effort {
    /// For an open payload. Everybody can read it, so its changes need not be hidden.
    Open,
    Covert,
}

impl Effort {
    /// Returns the most columns of a message bit that are searched. A small payload has more. The
    /// search leaves out the most expensive ones, which would hardly ever flip.
    const fn width_max(self) -> usize {
        match self {
            Self::Open => 4,
            Self::Covert => 16,
        }
    }
}

/// The cost of a carrier that must not change.
pub(crate) const FORBIDDEN: u16 = u16::MAX;

/// How the cells of a picture are divided between head and body.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Layout {
    head_width: usize,
    body_cells: usize,
}

impl Layout {
    /// Returns `None` if not even the head fits.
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

    /// Returns the number of cells of each row of the head.
    fn head_shares(&self) -> Vec<usize> {
        vec![self.head_width; HEAD_ROWS]
    }

    /// Returns the number of cells of each row of a body. All cells are used, as evenly as
    /// possible.
    fn body_shares(&self, bytes: usize) -> Vec<usize> {
        let rows = bytes.div_ceil(ROW_BYTES);
        let begin = |row: usize| (row as u64 * self.body_cells as u64 / rows as u64) as usize;
        (0..rows).map(|row| begin(row + 1) - begin(row)).collect()
    }
}

/// Returns the number of columns of each row. If a row has more than [`WIDTH_MAX`] cells, cells at
/// a distance of [`WIDTH_MAX`] share a column.
fn widths_of(shares: &[usize]) -> Vec<u8> {
    shares.iter().map(|&share| share.min(WIDTH_MAX) as u8).collect()
}

fn columns_of(widths: &[u8]) -> usize {
    widths.iter().map(|&width| usize::from(width)).sum()
}

/// Divides rows into groups of about equal size. Each group is one trellis.
fn groups(rows: usize) -> impl Iterator<Item = std::ops::Range<usize>> {
    let count = rows.div_ceil(GROUP_ROWS_MAX);
    (0..count).map(move |group| group * rows / count..(group + 1) * rows / count)
}

/// The cells of the head, and the deck from which the cells of the body are dealt.
struct Dealt {
    deck: Deck,
    head: Vec<Cell>,
}

impl Dealt {
    fn new(layout: &Layout, carriers: u32, master: &Master) -> Self {
        let mut deck = Deck::new(carriers);
        let key = master.expand(b"adaptive head", b"");
        let head = deck.deal(&key, layout.head_width * HEAD_ROWS);
        Self { deck, head }
    }

    fn body(&mut self, master: &Master, nonce: &Nonce) -> Vec<Cell> {
        let left = self.deck.left();
        self.deck.deal(&master.expand(b"adaptive body", nonce), left)
    }
}

/// Returns one byte for each carrier of the field. Only its lowest bit matters.
pub(crate) fn lows<'a>(raster: &'a [u8], field: &Field) -> Cow<'a, [u8]> {
    match field.dense() {
        Some(range) => Cow::Borrowed(&raster[range]),
        None => (0..field.carriers).map(|carrier| raster[field.offset(carrier)]).collect(),
    }
}

/// Writes head and body into the picture. `costs` has one value for each carrier of the field.
///
/// # Panics
/// If the field has too few carriers. Callers check the capacity first.
pub(crate) fn write(
    raster: &mut [u8],
    field: &Field,
    costs: &[u16],
    master: &Master,
    sealed: &Sealed,
) {
    let flips = flips(&lows(raster, field), costs, master, sealed, Effort::Covert)
        .expect("no cost of a pixel forbids a change");
    for (carrier, up) in flips {
        field.step(raster, carrier, up);
    }
}

/// Chooses the carriers whose low bits must flip, so that the picture holds head and body, and
/// whether each should go up. `lows` and `costs` have one value for each carrier. Returns `None` if
/// too many carriers are [`FORBIDDEN`].
///
/// # Panics
/// If there are too few carriers. Callers check the capacity first.
pub(crate) fn flips(
    lows: &[u8],
    costs: &[u16],
    master: &Master,
    sealed: &Sealed,
    effort: Effort,
) -> Option<impl Iterator<Item = (u32, bool)> + use<>> {
    let layout = Layout::new(lows.len() as u32).expect("callers check capacity first");
    let nonce = sealed.nonce();
    let mut dealt = Dealt::new(&layout, lows.len() as u32, master);
    let cells = dealt.body(master, &nonce);
    let shares = layout.body_shares(sealed.body.len());
    // Carriers per payload bit. The head is small, so only the body counts.
    let thinness = (cells.len() / shares.len()).max(WIDTH_MIN);
    let scale = Scale::new(costs, thinness);
    let mut writer = Writer::new(Arch::new().dispatch(|| scale.values(lows, costs)), effort);
    writer.write(&layout.head_shares(), &dealt.head, &sealed.head)?;
    writer.write(&shares, &cells, &sealed.body)?;
    let mut signs = Draws::new(&master.expand(b"adaptive signs", &nonce));
    Some(writer.flips.into_iter().map(move |carrier| (carrier, signs.next() & 1 == 1)))
}

/// Converts costs to the small numbers that the trellis works with, called steps.
#[derive(Debug, Clone, Copy)]
struct Scale {
    /// Steps per unit of cost, times 2^16.
    factor: u32,
}

impl Scale {
    /// A payload changes about one carrier in `2 * thinness`. If these were the cheapest carriers,
    /// the most expensive of them would cost this many steps.
    const CHEAP: u32 = 8;
    /// About how many costs are examined to find that carrier.
    const SAMPLES: usize = 4096;

    /// `thinness` is the number of carriers per payload bit. All costs above [`COST_MAX`] steps
    /// count as equal, because such carriers are changed only if there is no alternative.
    fn new(costs: &[u16], thinness: usize) -> Self {
        // Blocks of a JPEG have 20 carriers each. The sample holds each of them equally often if the
        // step is no multiple of 2 or 5.
        let step = (costs.len() / Self::SAMPLES) | 1;
        let step = if step.is_multiple_of(5) { step + 2 } else { step };
        let mut sample: Vec<u16> = costs.iter().step_by(step).copied().collect();
        let rank = sample.len() / (2 * thinness);
        let cheap = match rank < sample.len() {
            true => *sample.select_nth_unstable(rank).1,
            false => 1,
        };
        Self { factor: (Self::CHEAP << 16) / u32::from(cheap.max(1)) }
    }

    /// Returns one byte for each carrier: its low bit, and above it the cost in steps. The search
    /// needs both and visits the carriers in random order, so one array is faster than two. Must be
    /// inlined, so that it is compiled for the instruction set of the caller.
    #[inline(always)]
    fn values(self, lows: &[u8], costs: &[u16]) -> Vec<u8> {
        // Higher costs also give `COST_MAX` steps. The limit keeps the product within 32 bits.
        let most = (u32::from(COST_MAX + 1) << 16).div_ceil(self.factor);
        let value = |(&low, &cost): (&u8, &u16)| {
            let steps = (u32::from(cost).min(most) * self.factor) >> 16;
            let steps = steps.clamp(1, u32::from(COST_MAX)) as u8;
            let steps = if cost == FORBIDDEN { STEPS_NEVER } else { steps };
            steps << 1 | low & 1
        };
        lows.iter().zip(costs).map(value).collect()
    }
}

/// Stands for [`NEVER`] in [`Scale::values`], where costs have 7 bits.
const STEPS_NEVER: u8 = NEVER >> 1;

struct Writer {
    /// See [`Scale::values`].
    values: Vec<u8>,
    effort: Effort,
    trellis: Trellis,
    /// Carriers whose low bit must change.
    flips: Vec<u32>,
}

/// One column of the code. If several cells share it, each lane uses the cheapest of its carriers:
/// the code does not care which of them flips.
#[derive(Clone, Copy)]
struct Column {
    lows: Lanes,
    costs: Lanes,
    /// For each lane: the cell with the cheapest carrier, as an index into the cells that share
    /// this column.
    cheapest: [u16; LANES],
}

impl Writer {
    fn new(values: Vec<u8>, effort: Effort) -> Self {
        Self { values, effort, trellis: Trellis::default(), flips: Vec::new() }
    }

    /// Finds the flips after which the rows of `cells` encode `payload`. `shares` has the number of
    /// cells of each row. Returns `None` if too many carriers are forbidden.
    fn write(&mut self, shares: &[usize], cells: &[Cell], payload: &[u8]) -> Option<()> {
        let mut cells = cells;
        for rows in groups(shares.len()) {
            let shares = &shares[rows.clone()];
            let (group, rest) = cells.split_at(shares.iter().sum());
            cells = rest;
            let bytes = &payload[rows.start * ROW_BYTES..];
            let bytes = &bytes[..bytes.len().min(rows.len() * ROW_BYTES)];
            let message: Vec<u32> = bytes.chunks(ROW_BYTES).map(word).collect();
            self.write_group(shares, group, &message)?;
        }
        Some(())
    }

    fn write_group(&mut self, shares: &[usize], cells: &[Cell], message: &[u32]) -> Option<()> {
        let widths = widths_of(shares);
        let codes = codes_of(&widths);
        let columns = Arch::new().dispatch(|| self.columns(shares, cells));
        let lows: Vec<Lanes> = columns.iter().map(|column| column.lows).collect();
        let mut costs: Vec<Lanes> = columns.iter().map(|column| column.costs).collect();
        let rows = Rows { widths: &widths, columns: &lows, codes: &codes };
        let present = trellis::syndrome(&rows);
        let wanted: Vec<u32> = present.iter().zip(message).map(|(a, b)| a ^ b).collect();
        let mut flips = Vec::new();
        // If costs differ by more than a byte can count, the search may fail. Then it is repeated
        // with equal costs, and with all columns.
        for width_max in [self.effort.width_max(), WIDTH_MAX] {
            flips.clear();
            let kept = cheapest(&widths, &costs, width_max);
            let of_kept = |column: &usize| (costs[*column], codes[*column]);
            let (kept_costs, kept_codes): (Vec<_>, Vec<_>) = kept.iter().map(of_kept).unzip();
            let kept_widths: Vec<u8> =
                widths.iter().map(|&width| width.min(width_max as u8)).collect();
            let rows = Rows { widths: &kept_widths, columns: &kept_costs, codes: &kept_codes };
            let mut flipped = vec![[0; LANES]; kept.len()];
            self.trellis.solve(&rows, &wanted, |column, lane| {
                flipped[column][lane] = 1;
                flips.push((kept[column], lane));
            });
            // The code is linear, so the syndrome of the flips is the difference that they make.
            if trellis::syndrome(&Rows { columns: &flipped, ..rows }) == wanted {
                self.record(shares, cells, &columns, &flips);
                return Some(());
            }
            let allowed = costs.as_flattened_mut().iter_mut().filter(|cost| **cost != NEVER);
            allowed.for_each(|cost| *cost = 1);
        }
        // This happens only if too many carriers are forbidden. Otherwise the second try finds
        // every message, because each message bit has at least two columns.
        None
    }

    /// Returns the columns of all rows, in order. Must be inlined, so that it is compiled for the
    /// instruction set of the caller.
    #[inline(always)]
    fn columns(&self, shares: &[usize], cells: &[Cell]) -> Vec<Column> {
        let mut columns: Vec<Column> = Vec::with_capacity(columns_of(&widths_of(shares)));
        let mut cells = cells.iter();
        for &share in shares {
            let first = columns.len();
            for (at, cell) in cells.by_ref().take(share).enumerate() {
                let values = cell.gather(&self.values);
                let (mut lows, mut costs): (Lanes, Lanes) = ([0; LANES], [0; LANES]);
                // `values.map` would compile to a function call for each value.
                for (lane, value) in values.into_iter().enumerate() {
                    lows[lane] = value & 1;
                    costs[lane] = if value >> 1 == STEPS_NEVER { NEVER } else { value >> 1 };
                }
                if at < WIDTH_MAX {
                    columns.push(Column { lows, costs, cheapest: [0; LANES] });
                    continue;
                }
                let column = &mut columns[first + at % WIDTH_MAX];
                let round = (at / WIDTH_MAX) as u16;
                for lane in 0..LANES {
                    column.lows[lane] ^= lows[lane];
                    let cheaper = costs[lane] < column.costs[lane];
                    column.cheapest[lane] = if cheaper { round } else { column.cheapest[lane] };
                }
                // A loop of its own, because it then compiles to vector instructions.
                for (least, cost) in column.costs.iter_mut().zip(costs) {
                    *least = cost.min(*least);
                }
            }
        }
        columns
    }

    /// Records which carriers the flipped columns stand for.
    fn record(
        &mut self,
        shares: &[usize],
        cells: &[Cell],
        columns: &[Column],
        flips: &[(usize, usize)],
    ) {
        // The index of each column's first cell.
        let mut firsts = Vec::with_capacity(columns.len());
        let mut first = 0;
        for &share in shares {
            firsts.extend(first..first + share.min(WIDTH_MAX));
            first += share;
        }
        self.flips.extend(flips.iter().map(|&(column, lane)| {
            let round = usize::from(columns[column].cheapest[lane]);
            cells[firsts[column] + round * WIDTH_MAX].carrier(lane)
        }));
    }
}

/// Returns the indices of the columns to search: for each message bit the `width_max` cheapest.
fn cheapest(widths: &[u8], costs: &[Lanes], width_max: usize) -> Vec<usize> {
    let sum = |costs: &Lanes| costs.iter().map(|&cost| u16::from(cost)).sum::<u16>();
    let (mut kept, mut row, mut first) = (Vec::new(), Vec::new(), 0);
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

/// Returns up to four bytes as a number. Missing bytes are zeros.
fn word(bytes: &[u8]) -> u32 {
    let mut word = [0; ROW_BYTES];
    word[..bytes.len()].copy_from_slice(bytes);
    u32::from_be_bytes(word)
}

/// Reads a payload. Holds the picture's low bits and the order of its cells.
pub(crate) struct Reader<'a> {
    lows: Cow<'a, [u8]>,
    layout: Layout,
    dealt: Dealt,
}

impl<'a> Reader<'a> {
    /// `lows` has one byte for each carrier, of which the lowest bit counts. Returns `None` if
    /// there are too few.
    pub fn new(lows: Cow<'a, [u8]>, master: &Master) -> Option<Self> {
        let carriers = u32::try_from(lows.len()).ok()?;
        let layout = Layout::new(carriers)?;
        let dealt = Dealt::new(&layout, carriers, master);
        Some(Self { lows, layout, dealt })
    }

    /// Reads the bytes where a head would be.
    pub fn head(&self) -> [u8; HEAD_BYTES] {
        let mut head = [0; HEAD_BYTES];
        head.copy_from_slice(&self.read(&self.layout.head_shares(), &self.dealt.head));
        head
    }

    /// Reads the body that belongs to a head. `bytes` must be at most [`Layout::body_bytes_max`].
    pub fn body(mut self, master: &Master, nonce: &Nonce, bytes: usize) -> Vec<u8> {
        let cells = self.dealt.body(master, nonce);
        let mut body = self.read(&self.layout.body_shares(bytes), &cells);
        body.truncate(bytes);
        body
    }

    fn read(&self, shares: &[usize], cells: &[Cell]) -> Vec<u8> {
        let mut cells = cells.iter();
        let mut bytes = Vec::with_capacity(shares.len() * ROW_BYTES);
        for rows in groups(shares.len()) {
            let shares = &shares[rows];
            let widths = widths_of(shares);
            let mut columns: Vec<Lanes> = Vec::with_capacity(columns_of(&widths));
            for &share in shares {
                let first = columns.len();
                for (at, cell) in cells.by_ref().take(share).enumerate() {
                    let lows = cell.gather(&self.lows);
                    match columns.get_mut(first + at % WIDTH_MAX).filter(|_| at >= WIDTH_MAX) {
                        Some(column) => {
                            column.iter_mut().zip(lows).for_each(|(column, low)| *column ^= low);
                        }
                        None => columns.push(lows),
                    }
                }
            }
            let codes = codes_of(&widths);
            let rows = Rows { widths: &widths, columns: &columns, codes: &codes };
            let words = trellis::syndrome(&rows);
            bytes.extend(words.iter().flat_map(|word| word.to_be_bytes()));
        }
        bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::Method;
    use crate::stego::method::lsb::Bits;
    use crate::stego::payload::compress::How;
    use crate::stego::payload::envelope::{self, Facts, TAG_BYTES};

    fn sealed(bytes: usize) -> Sealed {
        let facts = Facts {
            how: How::default(),
            method: Method::Jpeg,
            bits: Bits::ONE,
            body_bytes: (bytes + TAG_BYTES) as u32,
        };
        envelope::seal(&Master::open(), b"", &facts, &vec![0; bytes])
    }

    #[test]
    fn the_scale_depends_on_all_coefficients_of_a_block() {
        for step in [1, 10, 15, 20, 915] {
            let carriers = Scale::SAMPLES * step;
            let costs: Vec<u16> = (0..carriers).map(|at| 1 + (at % PLACES.len()) as u16).collect();
            // An eighth of all carriers: those that cost 1 or 2, and half of those that cost 3.
            assert_eq!(Scale::new(&costs, 4).factor, (Scale::CHEAP << 16) / 3, "step {step}");
        }
    }

    #[test]
    fn forbidden_carriers_stay_unless_they_are_too_many() {
        let lows = vec![0; 50_000];
        let master = Master::open();
        let mut costs: Vec<u16> = (0..50_000).map(|at| 1 + at % 300).collect();
        let forbidden = |at: usize| at.is_multiple_of(5);
        costs.iter_mut().enumerate().filter(|(at, _)| forbidden(*at)).for_each(|(_, cost)| {
            *cost = FORBIDDEN;
        });
        let flips: Vec<_> =
            flips(&lows, &costs, &master, &sealed(1000), Effort::Covert).unwrap().collect();
        assert!(flips.len() > 1000 && !flips.iter().any(|(at, _)| forbidden(*at as usize)));
        costs.fill(FORBIDDEN);
        assert!(super::flips(&lows, &costs, &master, &sealed(1000), Effort::Covert).is_none());
    }
}
