//! Finds the copy that a recipient has already, so that a repeated mark needs no new record.

use stegcluster_api::codec::Consistency;
use stegcluster_api::filter::RecordFilter;
use stegcluster_api::ident::{RecordId, TokenName};
use stegcluster_api::record::{MarkOptions, Recipient, Record, Watermark};
use stegcluster_cluster::ledger::query::Ledger;
use stegcluster_cluster::store::StoreError;
use stegcluster_cluster::watermark_key::WatermarkKey;
use stegcluster_types::{Digest, Warning};
use tokio::sync::MutexGuard;

use super::{Clearance, Result, Service};

/// Of one recipient's copies of one image, only this many of the newest are looked at.
const CANDIDATES_MAX: usize = 100;

/// The copy that a client asks for.
#[derive(Clone)]
pub(super) struct WantedCopy {
    /// The id of the request, which an earlier attempt may have recorded.
    pub id: RecordId,
    /// See `MarkRequest::listed`.
    pub listed: Option<RecordId>,
    pub sha256: Digest,
    pub pixel_digest: Digest,
    pub recipient: Recipient,
    pub options: MarkOptions,
    /// The name of the client's token.
    pub by: Option<TokenName>,
}

/// What the ledger has of a [`WantedCopy`].
pub(super) enum ExistingCopy {
    None,
    Recorded(Box<Record>),
    /// There is one, but the client does not get it.
    Unusable(NewCopyReason),
}

/// Why a recipient gets a second copy, although the client has asked for the existing one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum NewCopyReason {
    OtherToken,
    RetiredKey,
    OtherBytes,
}

impl From<NewCopyReason> for Warning {
    fn from(reason: NewCopyReason) -> Self {
        let cause = match reason {
            NewCopyReason::OtherToken => {
                "only an admin, or the token that made the earlier one, gets that again"
            }
            NewCopyReason::RetiredKey => {
                "the key of the earlier one is not the active key, as after a rotation or a restore"
            }
            NewCopyReason::OtherBytes => {
                "the earlier one cannot be made again, as after a change of the original's \
                 metadata or an upgrade"
            }
        };
        Self::new("new_copy", format!("a recipient gets a second copy, because {cause}"))
    }
}

impl Service {
    /// Waits until no other request for the `wanted` copy runs on this node, so that both get one
    /// copy. The limits of the others' jobs and commits bound this wait.
    pub(super) async fn lock_copy(&self, wanted: &WantedCopy) -> MutexGuard<'_, ()> {
        let recipient = wanted.recipient.folded();
        let hash = Digest::sha256_parts([&wanted.pixel_digest.0[..], recipient.as_bytes()]);
        self.inner.copy_locks[usize::from(hash.0[0])].lock().await
    }

    /// Looks for the `wanted` copy. The node must have caught up with the leader.
    pub(super) async fn existing_copy(
        &self,
        wanted: WantedCopy,
        key: &WatermarkKey,
    ) -> Result<ExistingCopy> {
        let query = wanted.clone();
        let copies = self.read(Consistency::Stale, move |ledger| query.copies(ledger)).await?;
        let is_admin = self.clearance() == Clearance::Operator;
        let judge = |record: Record| {
            // Whoever has a recipient's copy can frame them.
            let is_own = wanted.by.is_some() && record.by == wanted.by;
            if !is_admin && !is_own {
                ExistingCopy::Unusable(NewCopyReason::OtherToken)
            } else if record.mark.as_ref().is_some_and(|mark| mark.key != key.id()) {
                ExistingCopy::Unusable(NewCopyReason::RetiredKey)
            } else {
                ExistingCopy::Recorded(Box::new(record))
            }
        };
        // Of equally good ones, the first is the newest.
        let best = copies.into_iter().map(judge).min_by_key(|copy| match copy {
            ExistingCopy::Recorded(record) if record.id == wanted.id => 0,
            ExistingCopy::Recorded(record) if record.cover_sha256 == wanted.sha256 => 1,
            ExistingCopy::Recorded(_) => 2,
            ExistingCopy::Unusable(_) | ExistingCopy::None => 3,
        });
        Ok(best.unwrap_or(ExistingCopy::None))
    }
}

impl WantedCopy {
    /// Reads the stored index of recipients and images, from which an erasure removes the name.
    fn copies(&self, ledger: &Ledger) -> Result<Vec<Record>, StoreError> {
        let listed = self.listed.as_ref().map(|id| ledger.get(id)).transpose()?.flatten();
        let mut copies = Vec::from_iter(listed);
        // An old record has no pixel digest.
        for image in [self.pixel_digest, self.sha256] {
            let recipient = Some(self.recipient.clone());
            let filter = RecordFilter { recipient, image: Some(image), since: None };
            copies.extend(ledger.list(&filter, None, CANDIDATES_MAX)?);
        }
        copies.retain(|record| self.is_recorded_in(record));
        Ok(copies)
    }

    fn is_recorded_in(&self, record: &Record) -> bool {
        let Some(Watermark { recipient: Some(recipient), options, .. }) = &record.mark else {
            return false;
        };
        let is_listed = self.listed.as_ref() == Some(&record.id);
        (record.cover_sha256 == self.sha256 || record.pixel_digest() == Some(self.pixel_digest))
            && options.is_none_or(|options| options == self.options)
            && (recipient.is_same(&self.recipient)
                || is_listed && recipient.name() == self.recipient.name())
    }
}
