//! Holds the metadata beyond the allow-list, which a marked copy keeps with the policy `Keep`.
//!
//! Each value is read and written again by itself, so that none can bring a preview along.

use std::cmp::Reverse;

/// Maximum written size of all texts together, so that each block fits in a JPEG segment.
pub(super) const TEXTS_BYTES_MAX: usize = 60_000;
/// A block may have this many values. That bounds the search for duplicates.
const ITEMS_MAX: usize = 2000;
/// The size of ` xmlns:=""`.
const DECLARATION_BYTES: usize = 10;

/// What a photographer, a camera or an agency has entered.
#[derive(Debug, Clone, Default)]
pub(super) struct Entered {
    pub exif: BoundedList<::exif::Field>,
    /// The byte order of the Exif data, on which a comment in UTF-16 depends.
    pub is_little_endian: bool,
    /// The number and the text of each dataset.
    pub iptc: BoundedList<(u8, String)>,
    pub xmp: BoundedList<XmpProperty>,
    /// The prefix and the address of each namespace in `xmp`.
    pub namespaces: Vec<(String, String)>,
}

/// A property of an XMP packet.
#[derive(Debug, Clone)]
pub(super) struct XmpProperty {
    pub namespace: String,
    pub name: String,
    /// The whole element.
    pub xml: String,
}

/// Values with their written sizes. Together, they fit in a JPEG segment.
#[derive(Debug, Clone)]
pub(super) struct BoundedList<T> {
    items: Vec<(usize, T)>,
    bytes: usize,
    is_complete: bool,
}

impl<T> Default for BoundedList<T> {
    fn default() -> Self {
        Self { items: Vec::new(), bytes: 0, is_complete: true }
    }
}

impl<T> BoundedList<T> {
    /// Returns true if a value of this size fits.
    pub fn can_hold(&self, bytes: usize) -> bool {
        self.bytes + bytes <= TEXTS_BYTES_MAX && self.items.len() < ITEMS_MAX
    }

    /// Adds `item` if it fits, and otherwise notes its loss.
    pub fn push(&mut self, bytes: usize, item: T) {
        if !self.can_hold(bytes) {
            return self.note_loss();
        }
        self.bytes += bytes;
        self.items.push((bytes, item));
    }

    /// Notes that a value was too large, or could not be read.
    pub fn note_loss(&mut self) {
        self.is_complete = false;
    }

    pub fn is_empty(&self) -> bool {
        self.items.is_empty()
    }

    pub fn iter(&self) -> impl Iterator<Item = &T> {
        self.items.iter().map(|(_, item)| item)
    }

    /// Removes the largest values until the rest has at most `bytes_max`. Returns true if no value
    /// was ever lost.
    fn shrink_to(&mut self, bytes_max: usize) -> bool {
        while self.bytes > bytes_max
            && let Some(largest) = (0..self.items.len()).min_by_key(|&i| Reverse(self.items[i].0))
        {
            self.bytes -= self.items.remove(largest).0;
            self.is_complete = false;
        }
        self.is_complete
    }
}

impl Entered {
    /// Lowers each block to `bytes_max`. Returns true if no value was ever lost.
    pub fn shrink_to(&mut self, bytes_max: usize) -> bool {
        let declaration =
            |(prefix, uri): &(String, String)| DECLARATION_BYTES + prefix.len() + uri.len();
        let declared_bytes: usize = self.namespaces.iter().map(declaration).sum();
        self.exif.shrink_to(bytes_max)
            & self.iptc.shrink_to(bytes_max)
            & self.xmp.shrink_to(bytes_max.saturating_sub(declared_bytes))
    }

    /// Returns the written size of all blocks.
    pub fn bytes(&self) -> usize {
        self.exif.bytes + self.iptc.bytes + self.xmp.bytes
    }
}

/// Returns true if `text` has long lines of base64 or of hexadecimal digits, which may be an image.
pub(super) fn is_encoded_data(text: &str) -> bool {
    const LINE_BYTES_MIN: usize = 60;
    const DATA_BYTES_MIN: usize = 256;
    let lines = text.split(|it: char| !it.is_ascii_alphanumeric() && !"+/=-_".contains(it));
    lines.map(str::len).filter(|&bytes| bytes >= LINE_BYTES_MIN).sum::<usize>() >= DATA_BYTES_MIN
}
