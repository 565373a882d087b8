//! Frame and scan headers, and the order of blocks within a scan (ITU-T T.81, A.2).

use std::ops::Range;

use super::JpegError;

/// Maps a zigzag index to the row-major index in a block.
pub(super) const ZIGZAG: [usize; 64] = [
    0, 1, 8, 16, 9, 2, 3, 10, 17, 24, 32, 25, 18, 11, 4, 5, 12, 19, 26, 33, 40, 48, 41, 34, 27, 20,
    13, 6, 7, 14, 21, 28, 35, 42, 49, 56, 57, 50, 43, 36, 29, 22, 15, 23, 30, 37, 44, 51, 58, 59,
    52, 45, 38, 31, 39, 46, 53, 60, 61, 54, 47, 55, 62, 63,
];

/// Converts bitmasks to zigzag order. `ZIGZAG_MASKS[row][columns]` is the 64-bit zigzag mask for
/// the 8-bit mask `columns` of that row.
static ZIGZAG_MASKS: [[u64; 256]; 8] = zigzag_masks();

const fn zigzag_masks() -> [[u64; 256]; 8] {
    let mut masks = [[0; 256]; 8];
    let mut k = 0;
    while k < 64 {
        let row = ZIGZAG[k] / 8;
        let column = ZIGZAG[k] % 8;
        let mut columns = 0;
        while columns < 256 {
            masks[row][columns] |= ((columns >> column & 1) as u64) << k;
            columns += 1;
        }
        k += 1;
    }
    masks
}

/// Returns a bitmask, in zigzag order, of the coefficients whose magnitude is at least `min`.
#[inline(always)]
pub(super) fn magnitude_mask(block: &[i16; 64], min: i16) -> u64 {
    let mut large = [0_u8; 64];
    for (large, &value) in large.iter_mut().zip(block) {
        *large = u8::from(value >= min) | u8::from(value <= -min);
    }
    let rows = large.as_chunks::<8>().0.iter().zip(&ZIGZAG_MASKS);
    rows.fold(0, |mask, (row, masks)| {
        // The multiplication packs bit 0 of each of the 8 bytes into the top byte.
        let columns = u64::from_le_bytes(*row).wrapping_mul(0x0102_0408_1020_4080) >> 56;
        mask | masks[columns as usize]
    })
}

/// Clears the lowest bit that is set, and returns its position. Returns `None` if no bit is set.
#[inline(always)]
pub(super) fn pop_lowest_bit(bits: &mut u64) -> Option<usize> {
    let pos = bits.trailing_zeros() as usize;
    *bits &= bits.wrapping_sub(1);
    (pos < 64).then_some(pos)
}

/// A parsed SOF segment (T.81, B.2.2).
pub(super) struct FrameHeader {
    pub width: u16,
    pub height: u16,
    pub progressive: bool,
    pub components: Vec<Component>,
    /// The image width in minimum coded units (MCUs).
    mcus_wide: usize,
    mcus_high: usize,
}

/// A colour component of a frame.
pub(super) struct Component {
    id: u8,
    /// The horizontal sampling factor: the width of an MCU in blocks of this component.
    h_factor: usize,
    v_factor: usize,
    /// The width in samples.
    pub width: usize,
    pub height: usize,
    /// The width in blocks, without MCU padding.
    pub blocks_wide: usize,
    pub blocks_high: usize,
    /// The quantisation table selector, 0 to 3.
    pub quant_table: usize,
}

/// A parsed SOS segment (T.81, B.2.3), and the location of its data.
pub(super) struct Scan {
    pub kind: ScanKind,
    pub components: Vec<ScanComponent>,
    /// The spectral selection: the zigzag indices that this scan codes.
    pub band: Range<usize>,
    /// The point transform (Al): the number of low bits that this scan omits.
    pub low_bit: u32,
    /// The number of MCUs between two restart markers.
    pub restart_interval: usize,
    /// True if the original encoder padded intervals with zero bits instead of ones.
    pub zero_padding: bool,
    pub intervals: Vec<RestartInterval>,
}

/// The data between two restart markers.
pub(super) struct RestartInterval {
    /// The position of the data in the file.
    pub bytes: Range<usize>,
    /// The length of the data without stuffing and padding.
    pub bits: usize,
}

/// A sequential scan, or one of the four kinds of progressive scan.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ScanKind {
    Sequential,
    DcFirst,
    DcRefine,
    AcFirst,
    AcRefine,
}

/// A component of a scan, with its Huffman tables.
pub(super) struct ScanComponent {
    pub index: usize,
    /// Indices of Huffman tables, or `usize::MAX` if the scan needs no such table.
    pub dc_table: usize,
    pub ac_table: usize,
}

impl FrameHeader {
    /// Parses the body of an SOF segment. Rejects images with more than `pixels_max` pixels.
    pub fn read(header: &[u8], progressive: bool, pixels_max: u64) -> Result<Self, JpegError> {
        const INVALID: JpegError = JpegError::Corrupt("the frame header is invalid");
        let &[precision, h1, h0, w1, w0, count, ref list @ ..] = header else {
            return Err(INVALID);
        };
        let width = u16::from_be_bytes([w1, w0]);
        let height = u16::from_be_bytes([h1, h0]);
        if precision != 8 {
            return Err(JpegError::Unsupported("more than 8 bits per sample"));
        }
        if height == 0 {
            return Err(JpegError::Unsupported("height in a DNL marker"));
        }
        if width == 0 || !(1..=4).contains(&count) || list.len() != usize::from(count) * 3 {
            return Err(INVALID);
        }
        let pixels = u64::from(width) * u64::from(height);
        if pixels > pixels_max {
            return Err(JpegError::TooLarge { pixels, pixels_max });
        }

        let sampling = |entry: &[u8]| (usize::from(entry[1] >> 4), usize::from(entry[1] & 15));
        let mut h_max = 1;
        let mut v_max = 1;
        for entry in list.as_chunks::<3>().0 {
            let (h, v) = sampling(entry);
            if !(1..=4).contains(&h) || !(1..=4).contains(&v) || entry[2] > 3 {
                return Err(INVALID);
            }
            h_max = h_max.max(h);
            v_max = v_max.max(v);
        }
        let width_px = usize::from(width);
        let height_px = usize::from(height);
        let component = |entry: &[u8; 3]| {
            let (h_factor, v_factor) = sampling(entry);
            let width = (width_px * h_factor).div_ceil(h_max);
            let height = (height_px * v_factor).div_ceil(v_max);
            Component {
                id: entry[0],
                h_factor,
                v_factor,
                width,
                height,
                blocks_wide: width.div_ceil(8),
                blocks_high: height.div_ceil(8),
                quant_table: entry[2].into(),
            }
        };
        Ok(FrameHeader {
            width,
            height,
            progressive,
            components: list.as_chunks::<3>().0.iter().map(component).collect(),
            mcus_wide: width_px.div_ceil(h_max * 8),
            mcus_high: height_px.div_ceil(v_max * 8),
        })
    }

    pub fn component_index(&self, id: u8) -> Option<usize> {
        self.components.iter().position(|component| component.id == id)
    }

    /// Checks that the first component is full-resolution luma. See `ParsedFile::declares_luma`.
    pub fn check_luma(&self, declares_luma: Option<bool>) -> Result<(), JpegError> {
        let all = &self.components;
        let is_luma = match all.len() {
            1 => true,
            3 => declares_luma.unwrap_or_else(|| !all.iter().map(|c| c.id).eq(*b"RGB")),
            _ => false,
        };
        if !is_luma {
            return Err(JpegError::Unsupported("its first component is not luma"));
        }
        let is_finer = |c: &Component| c.h_factor > all[0].h_factor || c.v_factor > all[0].v_factor;
        if all.iter().any(is_finer) {
            return Err(JpegError::Unsupported("its luma is subsampled"));
        }
        Ok(())
    }

    /// Returns the number of blocks of component `index`, including MCU padding.
    pub fn blocks_with_padding(&self, index: usize) -> usize {
        let component = &self.components[index];
        self.mcus_wide * component.h_factor * self.mcus_high * component.v_factor
    }

    /// Returns the number of MCUs in a scan. In a single-component scan, an MCU is one block.
    pub fn mcu_count(&self, scan: &Scan) -> usize {
        match &scan.components[..] {
            [only] => {
                let component = &self.components[only.index];
                component.blocks_wide * component.blocks_high
            }
            _ => self.mcus_wide * self.mcus_high,
        }
    }

    /// Returns the MCU range of each restart interval.
    pub fn intervals(&self, scan: &Scan) -> impl Iterator<Item = Range<usize>> + use<> {
        let mcus = self.mcu_count(scan);
        let step = scan.restart_interval;
        (0..mcus).step_by(step).map(move |first| first..mcus.min(first + step))
    }

    /// Visits the blocks of `mcus` in scan order. `visit` receives an index into `scan.components`
    /// and the block's index within that component. Visible blocks are indexed first, in row-major
    /// order; padding blocks follow.
    #[inline(always)]
    pub fn for_each_block<E>(
        &self,
        scan: &Scan,
        mcus: Range<usize>,
        mut visit: impl FnMut(usize, usize) -> Result<(), E>,
    ) -> Result<(), E> {
        crate::cancel::checkpoint();
        if scan.components.len() == 1 {
            for pos in mcus {
                visit(0, pos)?;
            }
            return Ok(());
        }
        for mcu in mcus {
            let mcu_x = mcu % self.mcus_wide;
            let mcu_y = mcu / self.mcus_wide;
            for (i, selector) in scan.components.iter().enumerate() {
                let component = &self.components[selector.index];
                for y in 0..component.v_factor {
                    for x in 0..component.h_factor {
                        let x = mcu_x * component.h_factor + x;
                        let y = mcu_y * component.v_factor + y;
                        visit(i, component.block_index(x, y, self.mcus_wide))?;
                    }
                }
            }
        }
        Ok(())
    }
}

impl Scan {
    /// Returns the frame's first component, if this scan codes it.
    pub fn luma(&self) -> Option<&ScanComponent> {
        self.components.iter().find(|selector| selector.index == 0)
    }

    /// Returns `band` as a bitmask in zigzag order.
    pub fn band_mask(&self) -> u64 {
        u64::MAX << self.band.start & u64::MAX >> (64 - self.band.end)
    }
}

impl Component {
    fn block_index(&self, x: usize, y: usize, mcus_wide: usize) -> usize {
        let wide = self.blocks_wide;
        let high = self.blocks_high;
        let padded_wide = mcus_wide * self.h_factor;
        if y >= high {
            y * padded_wide + x
        } else if x >= wide {
            wide * high + y * (padded_wide - wide) + x - wide
        } else {
            y * wide + x
        }
    }
}
