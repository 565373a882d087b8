//! Gives the tracer access to the references, and tells a client which ones are missing.

use itertools::Itertools as _;
use stegcluster_api::codec::Consistency;
use stegcluster_cluster::ledger::query::Ledger;
use stegcluster_cluster::store::StoreError;
use stegcluster_types::{Digest, Warning};
use stegcluster_watermark::{Archive, IndexEntry, Reference};

use super::{Result, Service};
use crate::references::wanted::{current_id, is_wanted};
use crate::references::{ReferenceError, ReferenceFile, ReferenceStore, References, Shortfall};

/// The references of this node, with the ledger that says which files they stand for.
pub(super) struct NodeArchive<'a> {
    pub store: &'a ReferenceStore,
    pub ledger: &'a Ledger,
}

impl Archive for NodeArchive<'_> {
    type Error = StoreError;

    fn scan(&self, visit: &mut dyn FnMut(Digest, &IndexEntry)) {
        self.store.scan(visit);
    }

    fn reference(&self, id: Digest) -> Option<Reference> {
        self.store.read(id).map(ReferenceFile::into_reference)
    }

    fn id_of(&self, original: Digest) -> Result<Digest, StoreError> {
        current_id(self.ledger, original)
    }

    fn originals_of(&self, id: Digest) -> Result<Vec<Digest>, StoreError> {
        let files = self.ledger.copies_of(id).map_ok(|copy| copy.cover_sha256);
        files.process_results(|files| files.unique().collect())
    }
}

/// A reference that was made from a client's original, or why none was made although it is missing.
pub(super) type NewReference = Result<ReferenceFile, ReferenceError>;

/// Calls `make` for the reference of the marked `file`, unless this node has it or the ledger does
/// not want it. Blocks on the disk.
pub(super) fn make_if_missing(
    references: &References,
    ledger: &Ledger,
    file: Digest,
    make: impl FnOnce() -> Result<Reference>,
) -> Result<Option<NewReference>> {
    let id = current_id(ledger, file)?;
    if !is_wanted(ledger, id)? {
        return Ok(None);
    }
    Ok(match references.should_make(id) {
        Ok(true) => Some(Ok(ReferenceFile::new(id, make()?))),
        Ok(false) => None,
        Err(refusal) => Some(Err(refusal)),
    })
}

impl Service {
    /// Returns those of the `ids` whose reference this node lacks, and would keep. With
    /// `must_verify`, it reads each reference, so that a damaged one counts too.
    pub async fn missing_references(
        &self,
        ids: Vec<Digest>,
        must_verify: bool,
        consistency: Consistency,
    ) -> Result<Vec<Digest>> {
        let store = self.deps().references.store().cloned();
        let held = self.deps().references.held().await;
        let find = move |ledger: &Ledger| {
            let mut missing = Vec::new();
            let has = |id| match &store {
                Some(store) if must_verify => store.read(id).is_some(),
                Some(_) | None => held.contains(&id),
            };
            for id in ids {
                if !has(id) && is_wanted(ledger, id)? && !has(current_id(ledger, id)?) {
                    missing.push(id);
                }
            }
            Ok(missing)
        };
        self.read(consistency, find).await
    }

    /// Gives the references of a client's originals to all members. Returns why one of them is on no
    /// member.
    pub(super) async fn spread_all(&self, made: Vec<NewReference>) -> Option<ReferenceError> {
        let spread = async |reference: NewReference| match reference {
            Ok(file) => match self.deps().references.spread(file).await? {
                Shortfall::Nowhere(refusal) => Some(refusal),
                Shortfall::Minority => None,
            },
            Err(refusal) => Some(refusal),
        };
        futures_util::future::join_all(made.into_iter().map(spread))
            .await
            .into_iter()
            .flatten()
            .next()
    }
}

/// Returns the warning that a majority does not have the reference of an image.
pub(super) fn warning(shortfall: &Shortfall) -> Warning {
    const ADVICE: &str = "keep the original, because a trace of a small or edited leak";
    match shortfall {
        Shortfall::Nowhere(cause) => Warning::new(
            "no_reference",
            format!(
                "no member has stored a reference of the image, and this node cannot, because \
                 {cause}; {ADVICE} needs it"
            ),
        ),
        Shortfall::Minority => Warning::new(
            "reference_not_replicated",
            format!(
                "most members do not have the reference of the image yet, so the loss of one \
                 machine may lose it; {ADVICE} would then need it"
            ),
        ),
    }
}
