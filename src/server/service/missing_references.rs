//! Finds out which references a trace has lacked, and which other members have them.

use std::collections::BTreeSet;

use itertools::Itertools as _;
use stegcluster_api::ident::NodeName;
use stegcluster_api::record::Record;
use stegcluster_api::trace::{DetectionMode, REFERENCE_ELSEWHERE, TraceResponse};
use stegcluster_cluster::store::StoreError;
use stegcluster_types::{Digest, Warning};

use super::copies::LedgerCopies;
use super::references::{current_id, has_recipient};
use crate::references::ReferenceStore;

/// The members that have marked images are read from at most this many copies.
const COPIES_MAX: usize = 200;

/// The copies whose originals a trace could have used, but of which this node has no reference.
pub(super) struct MissingReferences {
    copies: Vec<Record>,
    /// True if the traced file shows their images. Otherwise it shows none that is known.
    are_shown: bool,
}

impl MissingReferences {
    /// Looks at the images in `response` that are not among the `searched` files. If the response
    /// has no image at all, looks at all marked ones, the newest first. Blocks on the disk.
    pub fn find(
        response: &TraceResponse,
        searched: &[Digest],
        store: Option<&ReferenceStore>,
        index: &LedgerCopies,
    ) -> Result<Self, StoreError> {
        let ids = store.and_then(|store| store.ids().ok()).unwrap_or_default();
        let is_missing = |copy: &Record| {
            let id =
                copy.pixel_digest().or_else(|| current_id(&index.ledger, copy.cover_sha256).ok());
            has_recipient(copy) && !id.is_some_and(|id| ids.contains(&id))
        };
        let are_shown = !response.images.is_empty() || !response.leads.is_empty();
        let copies = if are_shown {
            let blind = response.images.iter().filter(|it| it.detection == DetectionMode::Blind);
            let leads = response.leads.iter().filter(|lead| lead.image.is_none());
            let leads = leads.filter_map(|lead| Some(lead.record.as_ref()?.record.cover_sha256));
            let files = blind.map(|image| image.original_sha256).chain(leads).unique();
            let files = files.filter(|file| !searched.contains(file));
            let copies = files.flat_map(|file| index.ledger.copies_of(file).take(COPIES_MAX));
            copies.filter_ok(is_missing).try_collect()?
        } else {
            let copies = index.marked_images().into_iter().rev().map(|at| index.ledger.at(at));
            copies.filter_ok(is_missing).take(COPIES_MAX).try_collect()?
        };
        Ok(Self { copies, are_shown })
    }

    pub fn is_empty(&self) -> bool {
        self.copies.is_empty()
    }

    /// Returns the warning that a trace on some of the `other_members` would be stronger.
    pub fn warning(
        &self,
        other_members: &[NodeName],
        index: &LedgerCopies,
    ) -> Result<Option<Warning>, StoreError> {
        let mut nodes = BTreeSet::new();
        for copy in self.copies.iter().filter(|copy| other_members.contains(&copy.node)) {
            // A backup has no references, whatever its nodes were called.
            if !nodes.contains(&copy.node) && !index.ledger.may_be_restored(copy)? {
                nodes.insert(&copy.node);
            }
        }
        if nodes.is_empty() {
            return Ok(None);
        }
        let [all, any] = [" and ", " or "].map(|word| nodes.iter().join(word));
        let message = if self.are_shown {
            format!(
                "a trace on {any} would be stronger: the image was marked there, and only the node \
                 that marks an image keeps its reference"
            )
        } else {
            format!(
                "images were also marked on {all}, and only the node that marks an image keeps its \
                 reference; if the leak may show one of those, trace it there"
            )
        };
        Ok(Some(Warning::new(REFERENCE_ELSEWHERE, message)))
    }
}
