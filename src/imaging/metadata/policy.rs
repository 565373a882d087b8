//! Defines how much of an input's metadata an output image keeps.

use stegcluster_types::Metadata;

/// Whether an output image keeps the texts, the date and the position of its input.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MetadataPolicy {
    /// Keeps only the colours, the orientation and the resolution.
    Drop,
    /// Keeps the allow-listed fields and the GPS position. A marked copy keeps all that was
    /// entered, and a stego JPEG its whole header.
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

impl MetadataPolicy {
    /// Returns true if not even the colour profile of `output` may say who has made the image.
    pub(super) fn hides_sender(self, output: OutputKind) -> bool {
        self == Self::Drop && output == OutputKind::StegoImage
    }

    /// Returns the policy for the user's `choice`, or else the default of this kind of `output`.
    pub fn new(output: OutputKind, choice: Option<Metadata>) -> Self {
        match (choice, output) {
            (Some(Metadata::All), _) => Self::Keep,
            (Some(Metadata::NoLocation), _) | (None, OutputKind::MarkedCopy) => Self::NoLocation,
            (Some(Metadata::None), _) | (None, OutputKind::StegoImage) => Self::Drop,
        }
    }
}
