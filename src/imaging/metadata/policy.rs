//! Defines how much of an input's metadata an output image keeps.

use stegcluster_types::Metadata;

/// Whether an output image keeps the texts, the date and the position of its input.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum MetadataPolicy {
    /// A stego JPEG keeps its whole header, so that it looks untouched. A stego PNG is treated as
    /// under `Drop`. A watermarked copy, and a JPEG with a robust secret, are treated as under
    /// `NoLocation`, and report a position that they lose.
    #[default]
    Auto,
    /// Keeps only the colours, the orientation and the resolution.
    Drop,
    /// Keeps the allow-listed fields and the GPS position. A stego JPEG keeps its whole header.
    Keep,
    /// Keeps the allow-listed fields.
    NoLocation,
}

/// What an output image is for. That decides which fields are allow-listed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OutputKind {
    /// It also keeps the terms under which it is sent, and the creator's addresses.
    MarkedCopy,
    /// It keeps fewer fields, because its sender may want to stay unknown.
    StegoImage,
}

impl From<Option<Metadata>> for MetadataPolicy {
    fn from(choice: Option<Metadata>) -> Self {
        match choice {
            None => Self::Auto,
            Some(Metadata::All) => Self::Keep,
            Some(Metadata::NoLocation) => Self::NoLocation,
            Some(Metadata::None) => Self::Drop,
        }
    }
}
