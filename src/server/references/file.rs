//! The file of one reference, as it is on a disk, between the nodes and in a backup.

use bytes::Bytes;
use stegcluster_api::limits::REFERENCE_BYTES_MAX;
use stegcluster_types::Digest;
use stegcluster_watermark::Reference;

use super::checksum;

/// Changes whenever older references would be misread. They must then be converted.
const VERSION: u32 = 1;
/// The last version that is recognised. Damage passes for one of them once in four million times.
const VERSION_MAX: u32 = 1024;

/// A file whose checksum fits this version and its id.
#[derive(Debug, Clone)]
pub struct ReferenceFile {
    id: Digest,
    bytes: Bytes,
    reference: Reference,
}

/// Why some bytes are no [`ReferenceFile`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unusable {
    /// The checksum fits no version, or the content is no reference.
    Damaged,
    /// A later version has written them.
    Newer,
}

impl ReferenceFile {
    pub(crate) fn new(id: Digest, reference: Reference) -> Self {
        let bytes = checksum::prepended(&reference.to_bytes(), VERSION, id).into();
        Self { id, bytes, reference }
    }

    /// Checks that `bytes` are the file of the reference `id`.
    pub fn parse(id: Digest, bytes: Bytes) -> Result<Self, Unusable> {
        if bytes.len() > REFERENCE_BYTES_MAX {
            return Err(Unusable::Damaged);
        }
        let Some(content) = checksum::verified(&bytes, VERSION, id) else {
            let is_newer = checksum::has_version(&bytes, VERSION + 1..=VERSION_MAX, id);
            return Err(if is_newer { Unusable::Newer } else { Unusable::Damaged });
        };
        let reference =
            Reference::from_bytes(&bytes.slice_ref(content)).ok_or(Unusable::Damaged)?;
        Ok(Self { id, bytes, reference })
    }

    pub(crate) fn id(&self) -> Digest {
        self.id
    }

    pub(crate) fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    pub(crate) fn into_reference(self) -> Reference {
        self.reference
    }
}
