//! Locates the entries of a TIFF structure, as in Exif and MPF segments. It allocates nothing, and
//! gives the offsets that a library does not.

pub(super) const EXIF_POINTER: u16 = 0x8769;
pub(super) const GPS_POINTER: u16 = 0x8825;
/// The tags with an XMP packet, with IPTC datasets, and with Photoshop resources.
pub(super) const XMP_TAG: u16 = 0x02bc;
pub(super) const IPTC_TAGS: [u16; 2] = [0x83bb, 0x8649];
/// Where the offset of the first image file directory (IFD) is stored.
pub(super) const FIRST_POINTER: usize = 4;
const ENTRY_BYTES: usize = 12;

/// A TIFF structure.
#[derive(Clone, Copy)]
pub(super) struct Tiff<'a> {
    bytes: &'a [u8],
    pub is_big_endian: bool,
}

/// An entry of an IFD.
pub(super) struct Entry<'a> {
    pub tag: u16,
    pub field_type: usize,
    /// The offset of the value from the TIFF header.
    pub offset: usize,
    /// Empty if the type is unknown or the value is out of bounds.
    pub value: &'a [u8],
}

impl<'a> Tiff<'a> {
    /// Returns `None` unless `bytes` start with a TIFF header. That of a BigTIFF does not count.
    pub fn new(bytes: &'a [u8]) -> Option<Self> {
        let is_big_endian = bytes.starts_with(b"MM\0*");
        (is_big_endian || bytes.starts_with(b"II*\0")).then_some(Self { bytes, is_big_endian })
    }

    /// Returns the unsigned number of `size` bytes, at most 4, at the offset `at`.
    pub fn number(self, at: usize, size: usize) -> Option<usize> {
        let bytes = self.bytes.get(at..)?.get(..size)?.iter();
        let push = |sum: usize, byte: &u8| sum << 8 | usize::from(*byte);
        Some(if self.is_big_endian { bytes.fold(0, push) } else { bytes.rfold(0, push) })
    }

    /// Returns the first entry with this tag. See [`Self::entries`] for `pointer`.
    pub fn find(self, pointer: usize, tag: u16) -> Option<Entry<'a>> {
        self.entries(pointer).find(|entry| entry.tag == tag)
    }

    /// Iterates over the IFD whose offset is stored at `pointer`.
    pub fn entries(self, pointer: usize) -> impl Iterator<Item = Entry<'a>> {
        let table = self.table(pointer).unwrap_or_default();
        table.step_by(ENTRY_BYTES).map_while(move |at| {
            let tag = self.number(at, 2)? as u16;
            let field_type = self.number(at + 2, 2)?;
            let size = self.number(at + 4, 4)?.saturating_mul(type_bytes(field_type));
            let offset = if size <= 4 { at + 8 } else { self.number(at + 8, 4)? };
            let value = self.bytes.get(offset..).and_then(|rest| rest.get(..size));
            Some(Entry { tag, field_type, offset, value: value.unwrap_or_default() })
        })
    }

    /// Returns where an IFD has its entries, which may be out of bounds. The offset of the next IFD
    /// follows them.
    pub fn table(self, pointer: usize) -> Option<std::ops::Range<usize>> {
        let start = self.number(pointer, 4)?;
        let count = self.number(start, 2)?;
        Some(start + 2..start + 2 + count * ENTRY_BYTES)
    }
}

/// Returns the size of one value of a field type (TIFF 6.0, section 2), or 0 if the type is
/// unknown.
fn type_bytes(field_type: usize) -> usize {
    match field_type {
        1 | 2 | 6 | 7 | 129 => 1,
        3 | 8 => 2,
        4 | 9 | 11 | 13 => 4,
        5 | 10 | 12 => 8,
        _ => 0,
    }
}
