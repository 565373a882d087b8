//! Does what only the first copy of an image needs: it searches the image for earlier watermarks,
//! and makes its reference. Both share one decoding. Begin with [`AnalysisJob`].

use std::sync::Arc;

use stegcluster_api::record::Parent;
use stegcluster_imaging::decode::{Image, ImageFile};
use stegcluster_imaging::parallel;
use stegcluster_types::Digest;
use stegcluster_watermark::{Original, Reference, SuspectImage};

use super::copies::LedgerCopies;
use super::{Result, ServiceError};
use crate::references::{ReferenceError, ReferenceStore};

/// The copies that an upload already contains.
pub(super) enum Ancestry {
    Known(Vec<Parent>),
    /// The search needs more memory than this node has.
    NotSearched(ServiceError),
}

/// What is known about an upload before its copy is recorded.
pub(super) struct Analysis {
    pub ancestry: Ancestry,
    /// `Ok(None)` if the node needs none.
    pub reference: Result<Option<Reference>, ReferenceError>,
}

/// What an analysis needs of an image.
pub(super) struct AnalysisInput {
    /// `None` if no reference is made.
    original: Option<Original>,
    suspect: SuspectImage,
}

/// What must be found out about the upload with the digest `sha256`.
#[derive(Clone)]
pub(super) struct AnalysisJob {
    pub index: Arc<LedgerCopies>,
    /// `None` if this node keeps no references.
    pub store: Option<ReferenceStore>,
    pub sha256: Digest,
    /// `None` if only a search of the image can tell.
    pub recorded_parents: Option<Vec<Parent>>,
    pub wants_reference: Result<bool, ReferenceError>,
}

impl AnalysisJob {
    fn makes_reference(&self) -> bool {
        matches!(self.wants_reference, Ok(true))
    }

    /// Returns the result, if it does not need the image.
    pub fn without_image(&self) -> Option<Analysis> {
        let parents = self.recorded_parents.clone()?;
        (!self.makes_reference()).then(|| self.result(Ancestry::Known(parents), None))
    }

    /// Returns the result on a node that lacks the memory for the job, as `error` says.
    pub fn without_memory(&self, error: ServiceError) -> Analysis {
        let parents = self.recorded_parents.clone();
        let mut result =
            self.result(parents.map_or(Ancestry::NotSearched(error), Ancestry::Known), None);
        if self.makes_reference() {
            result.reference = Err(ReferenceError::TooLarge);
        }
        result
    }

    /// Decodes `file`, and analyses it.
    pub fn run_on_file(&self, file: ImageFile<'_>) -> Result<Analysis> {
        let input = if self.makes_reference() {
            let (original, suspect) = Original::with_suspect(file, self.sha256)?;
            AnalysisInput { original: Some(original), suspect }
        } else {
            AnalysisInput { original: None, suspect: SuspectImage::without_colours(file)? }
        };
        self.run(input)
    }

    /// Returns what [`Self::run`] needs of a decoded, upright image.
    pub fn prepare(&self, image: &Image) -> AnalysisInput {
        let (original, suspect) = parallel::join(
            || self.makes_reference().then(|| Original::from_image(image, self.sha256)),
            || SuspectImage::from_image(image),
        );
        AnalysisInput { original, suspect }
    }

    /// Makes the reference, and searches for earlier watermarks.
    pub fn run(&self, AnalysisInput { original, suspect }: AnalysisInput) -> Result<Analysis> {
        let reference = original.map(|original| Reference::new(&original));
        let parents = match &self.recorded_parents {
            Some(parents) => parents.clone(),
            None => self.index.parents_in(&suspect, self.sha256, self.store.as_ref())?,
        };
        Ok(self.result(Ancestry::Known(parents), reference))
    }

    fn result(&self, ancestry: Ancestry, reference: Option<Reference>) -> Analysis {
        Analysis { ancestry, reference: self.wants_reference.clone().map(|_| reference) }
    }
}
