//! Reads the fields from all blocks of metadata that a file has, and decides which block counts.

use std::borrow::Cow;

use super::fields::Fields;
use super::ifd::{FIRST_POINTER, IPTC_TAGS, Tiff, XMP_TAG};
use super::{exif, iptc, xmp};

/// Maximum number of blocks of one kind that are read.
const BLOCKS_MAX: usize = 4;

/// The blocks of metadata in a file, without the headers of its format.
#[derive(Default)]
pub(super) struct Blocks<'a> {
    pub exif: Vec<Cow<'a, [u8]>>,
    pub xmp: Vec<Cow<'a, [u8]>>,
    pub iptc: Vec<Cow<'a, [u8]>>,
}

impl Blocks<'_> {
    /// Reads the fields. XMP counts first and Exif last, because editors write XMP, and cameras
    /// leave captions such as `OLYMPUS DIGITAL CAMERA` in their Exif data.
    pub fn read(&self) -> Fields {
        let mut fields = Fields::default();
        self.xmp_packets().for_each(|packet| xmp::read(packet, &mut fields));
        let in_tags = IPTC_TAGS.into_iter().filter_map(|tag| self.tag_value(tag));
        first(&self.iptc).chain(in_tags).for_each(|block| iptc::read(block, &mut fields));
        first(&self.exif).for_each(|block| exif::read(block, &mut fields));
        fields
    }

    /// Returns the peak memory of [`Self::read`], apart from copies of the blocks.
    pub fn reading_bytes(&self) -> usize {
        let exif_bytes = if self.exif.is_empty() { 0 } else { exif::PARSER_BYTES_MAX };
        let xmp_bytes = self.xmp_packets().map(|packet| xmp::reading_bytes(packet.len()));
        xmp_bytes.fold(exif_bytes, usize::max)
    }

    /// Iterates over the packets that are read. A TIFF has its packet in a tag, and so do some
    /// JPEGs.
    fn xmp_packets(&self) -> impl Iterator<Item = &[u8]> {
        first(&self.xmp).chain(self.tag_value(XMP_TAG))
    }

    fn tag_value(&self, tag: u16) -> Option<&[u8]> {
        Some(Tiff::new(self.exif.first()?)?.find(FIRST_POINTER, tag)?.value)
    }
}

fn first<'a>(blocks: &'a [Cow<'_, [u8]>]) -> impl Iterator<Item = &'a [u8]> {
    blocks.iter().map(|block| &block[..]).filter(|block| !block.is_empty()).take(BLOCKS_MAX)
}
