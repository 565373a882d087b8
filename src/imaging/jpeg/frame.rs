//! The geometry of a picture, and the order in which a scan visits its blocks.

use std::ops::Range;

use super::JpegError;

/// The order in which a JPEG stores the coefficients of a block, as indices into the block.
pub(super) const ZIGZAG: [usize; 64] = [
    0, 1, 8, 16, 9, 2, 3, 10, 17, 24, 32, 25, 18, 11, 4, 5, 12, 19, 26, 33, 40, 48, 41, 34, 27, 20,
    13, 6, 7, 14, 21, 28, 35, 42, 49, 56, 57, 50, 43, 36, 29, 22, 15, 23, 30, 37, 44, 51, 58, 59,
    52, 45, 38, 31, 39, 46, 53, 60, 61, 54, 47, 55, 62, 63,
];

/// Translates sets of coefficients to zigzag order. In `CHOICES[row][set]`, `set` has a bit for
/// each column of the row, and the result has a bit for each coefficient of a block.
static CHOICES: [[u64; 256]; 8] = zigzag_choices();

const fn zigzag_choices() -> [[u64; 256]; 8] {
    let mut choices = [[0; 256]; 8];
    let mut k = 0;
    while k < 64 {
        let (row, column) = (ZIGZAG[k] / 8, ZIGZAG[k] % 8);
        let mut choice = 0;
        while choice < 256 {
            choices[row][choice] |= ((choice >> column & 1) as u64) << k;
            choice += 1;
        }
        k += 1;
    }
    choices
}

/// Finds the coefficients that are at least `least`, or at most `-least`. Returns a bit for each
/// coefficient, in zigzag order.
#[inline(always)]
pub(super) fn find_large(block: &[i16; 64], least: i16) -> u64 {
    let mut large = [0_u8; 64];
    for (large, &value) in large.iter_mut().zip(block) {
        *large = u8::from(value >= least) | u8::from(value <= -least);
    }
    let rows = large.as_chunks::<8>().0.iter().zip(&CHOICES);
    rows.fold(0, |found, (row, choices)| {
        // The product gathers the lowest bit of each byte in the highest byte.
        let choice = u64::from_le_bytes(*row).wrapping_mul(0x0102_0408_1020_4080) >> 56;
        found | choices[choice as usize]
    })
}

/// Clears the lowest bit that is set, and returns its position. Returns `None` if no bit is set.
#[inline(always)]
pub(super) fn take_lowest(bits: &mut u64) -> Option<usize> {
    let place = bits.trailing_zeros() as usize;
    *bits &= bits.wrapping_sub(1);
    (place < 64).then_some(place)
}

pub(super) struct Frame {
    pub width: u16,
    pub height: u16,
    pub progressive: bool,
    pub components: Vec<Component>,
    /// An MCU holds the blocks of all components for one part of the picture.
    mcus_wide: usize,
    mcus_high: usize,
}

pub(super) struct Component {
    id: u8,
    /// The blocks of this component in an MCU.
    mcu_wide: usize,
    mcu_high: usize,
    /// The blocks that hold samples of the picture.
    pub blocks_wide: usize,
    pub blocks_high: usize,
    /// The number of the quantisation table, 0 to 3.
    pub steps: usize,
}

pub(super) struct Scan {
    pub kind: ScanKind,
    pub components: Vec<ScanComponent>,
    /// The coefficients that the scan codes, in zigzag order.
    pub band: Range<usize>,
    /// The scan leaves out this many of the lowest bits.
    pub low_bit: u32,
    /// The number of units (see [`Frame::units`]) between two restart markers.
    pub interval_units: usize,
    /// The encoder fills the last byte of an interval with zeros instead of ones.
    pub zero_padding: bool,
    pub intervals: Vec<Interval>,
}

/// The data between two restart markers.
pub(super) struct Interval {
    /// The position of the data in the file.
    pub bytes: Range<usize>,
    /// The length of the data without stuffing and padding.
    pub bits: usize,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ScanKind {
    Sequential,
    DcFirst,
    DcRefine,
    AcFirst,
    AcRefine,
}

pub(super) struct ScanComponent {
    pub index: usize,
    /// Indices of Huffman tables, or `usize::MAX` if the scan needs no such table.
    pub dc_table: usize,
    pub ac_table: usize,
}

impl Frame {
    /// Reads a frame header. It allocates nothing that depends on the size of the picture.
    pub fn read(header: &[u8], progressive: bool, pixels_max: u64) -> Result<Frame, JpegError> {
        const BAD: JpegError = JpegError::Damaged("the frame header is invalid");
        let &[precision, h1, h0, w1, w0, count, ref list @ ..] = header else { return Err(BAD) };
        let (width, height) = (u16::from_be_bytes([w1, w0]), u16::from_be_bytes([h1, h0]));
        if precision != 8 {
            return Err(JpegError::Unsupported("more than 8 bits per sample"));
        }
        if height == 0 {
            return Err(JpegError::Unsupported("the height follows after the picture"));
        }
        if width == 0 || !(1..=4).contains(&count) || list.len() != usize::from(count) * 3 {
            return Err(BAD);
        }
        let pixels = u64::from(width) * u64::from(height);
        if pixels > pixels_max {
            return Err(JpegError::TooLarge { pixels, pixels_max });
        }

        let sampling = |entry: &[u8]| (usize::from(entry[1] >> 4), usize::from(entry[1] & 15));
        let (mut most_wide, mut most_high) = (1, 1);
        for entry in list.chunks_exact(3) {
            let (wide, high) = sampling(entry);
            if !(1..=4).contains(&wide) || !(1..=4).contains(&high) || entry[2] > 3 {
                return Err(BAD);
            }
            (most_wide, most_high) = (most_wide.max(wide), most_high.max(high));
        }
        let (width_px, height_px) = (usize::from(width), usize::from(height));
        let component = |entry: &[u8]| {
            let (mcu_wide, mcu_high) = sampling(entry);
            Component {
                id: entry[0],
                mcu_wide,
                mcu_high,
                blocks_wide: (width_px * mcu_wide).div_ceil(most_wide * 8),
                blocks_high: (height_px * mcu_high).div_ceil(most_high * 8),
                steps: entry[2].into(),
            }
        };
        Ok(Frame {
            width,
            height,
            progressive,
            components: list.chunks_exact(3).map(component).collect(),
            mcus_wide: width_px.div_ceil(most_wide * 8),
            mcus_high: height_px.div_ceil(most_high * 8),
        })
    }

    pub fn component_index(&self, id: u8) -> Option<usize> {
        self.components.iter().position(|component| component.id == id)
    }

    /// Checks that the first component is brightness, in full resolution. For `marked` see
    /// `File::marked_brightness`.
    pub fn check_brightness(&self, marked: Option<bool>) -> Result<(), JpegError> {
        let all = &self.components;
        let is_brightness = match all.len() {
            1 => true,
            3 => marked.unwrap_or_else(|| !all.iter().map(|one| one.id).eq(*b"RGB")),
            _ => false,
        };
        if !is_brightness {
            return Err(JpegError::Unsupported("its first component is not brightness"));
        }
        let finer =
            |one: &Component| one.mcu_wide > all[0].mcu_wide || one.mcu_high > all[0].mcu_high;
        if all.iter().any(finer) {
            return Err(JpegError::Unsupported("its brightness has a lower resolution"));
        }
        Ok(())
    }

    /// Returns the number of blocks that the file can hold for a component: those of the picture,
    /// and padding that completes the MCUs.
    pub fn blocks_with_padding(&self, index: usize) -> usize {
        let component = &self.components[index];
        self.mcus_wide * component.mcu_wide * self.mcus_high * component.mcu_high
    }

    /// Returns the number of units in a scan. A unit is what can stand between two restart markers:
    /// a block if the scan has one component, else an MCU.
    pub fn units(&self, scan: &Scan) -> usize {
        match &scan.components[..] {
            [only] => {
                let component = &self.components[only.index];
                component.blocks_wide * component.blocks_high
            }
            _ => self.mcus_wide * self.mcus_high,
        }
    }

    /// Returns the units between restart markers.
    pub fn intervals(&self, scan: &Scan) -> impl Iterator<Item = Range<usize>> + use<> {
        let (units, step) = (self.units(scan), scan.interval_units);
        (0..units).step_by(step).map(move |first| first..units.min(first + step))
    }

    /// Visits the blocks in the order of the file. `visit` receives an index into
    /// `scan.components`, and the block's place: its index among all blocks of the component. The
    /// blocks of the picture have the first places, from left to right, then down. The padding
    /// follows.
    #[inline(always)]
    pub fn for_each_block<E>(
        &self,
        scan: &Scan,
        units: Range<usize>,
        mut visit: impl FnMut(usize, usize) -> Result<(), E>,
    ) -> Result<(), E> {
        if scan.components.len() == 1 {
            return units.into_iter().try_for_each(|place| visit(0, place));
        }
        for unit in units {
            let (mcu_x, mcu_y) = (unit % self.mcus_wide, unit / self.mcus_wide);
            for (i, used) in scan.components.iter().enumerate() {
                let component = &self.components[used.index];
                for y in 0..component.mcu_high {
                    for x in 0..component.mcu_wide {
                        let x = mcu_x * component.mcu_wide + x;
                        let y = mcu_y * component.mcu_high + y;
                        visit(i, component.place(x, y, self.mcus_wide))?;
                    }
                }
            }
        }
        Ok(())
    }
}

impl Scan {
    pub fn luma(&self) -> Option<&ScanComponent> {
        self.components.iter().find(|used| used.index == 0)
    }

    /// Returns a bit for each coefficient that the scan codes, in zigzag order.
    pub fn band_bits(&self) -> u64 {
        u64::MAX << self.band.start & u64::MAX >> (64 - self.band.end)
    }
}

impl Component {
    fn place(&self, x: usize, y: usize, mcus_wide: usize) -> usize {
        let (wide, high) = (self.blocks_wide, self.blocks_high);
        let padded_wide = mcus_wide * self.mcu_wide;
        if y >= high {
            y * padded_wide + x
        } else if x >= wide {
            wide * high + y * (padded_wide - wide) + x - wide
        } else {
            y * wide + x
        }
    }
}
