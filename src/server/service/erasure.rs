//! Erases a recipient's name from the ledger and from the disks. Begin with [`Service::forget`].

use std::collections::BTreeMap;

use percent_encoding::percent_decode_str;
use stegcluster_api::erasure::ForgetResponse;
use stegcluster_api::ident::{NodeName, RecordId, TokenName};
use stegcluster_api::limits::RECORDS_PAGE_MAX;
use stegcluster_api::record::{Durability, Erasure, Recipient, Record};
use stegcluster_cluster::ledger::query::Ledger;
use stegcluster_cluster::store::StoreError;
use stegcluster_cluster::submit::SubmitError;
use stegcluster_host::clock;
use stegcluster_types::Method;

use super::admin::{AdminError, AdminOp, ErasureStep};
use super::{Result, Service, ServiceError};

/// The longest list in [`ForgetResponse::ids_with_name`].
const IDS_REPORTED_MAX: usize = 10;

impl Service {
    /// Erases `name` as a recipient, and every title that contains it. Then waits until each member
    /// has scrubbed its files. Runs to completion even if this future is dropped.
    ///
    /// # Errors
    /// There is no quorum, or another erasure is running on this node. Some records may have been
    /// erased, and a retry is safe.
    pub async fn forget(&self, name: Recipient, by: Option<TokenName>) -> Result<ForgetResponse> {
        let service = self.clone();
        self.detached("erasure", async move {
            let _running = service.inner.erasing.try_lock().map_err(|_| AdminError::Busy)?;
            service.deps().ledger.barrier().await?;
            // A record in a solo journal must reach the ledger before it can be erased.
            let undrained = service.unconfirmed(ErasureStep::Drain, &by).await?;
            let mut response = service.erase(name, &by).await?;
            service.deps().ledger.barrier().await?;
            response.unconfirmed = undrained;
            response.unconfirmed.extend(service.unconfirmed(ErasureStep::Scrub, &by).await?);
            response.complete =
                response.unconfirmed.is_empty() && response.ids_with_name.is_empty();
            Ok(response)
        })
        .await
    }

    /// Returns the members that have not completed `step`, with their reasons.
    async fn unconfirmed(
        &self,
        step: ErasureStep,
        by: &Option<TokenName>,
    ) -> Result<BTreeMap<NodeName, String>> {
        match self.execute(AdminOp::ConfirmErasure(step), by.clone()).await {
            Err(ServiceError::Admin(AdminError::Unconfirmed(members))) => Ok(members),
            result => result.map(|_| BTreeMap::new()),
        }
    }

    /// Commits the erasure records.
    async fn erase(&self, name: Recipient, by: &Option<TokenName>) -> Result<ForgetResponse> {
        self.deps().ledger.barrier().await?;
        let ledger = self.deps().ledger.ledger().ok_or(SubmitError::NotReady)?;
        let mut scan = NameScan { ledger, name, after: None, found: ForgetResponse::default() };
        loop {
            let next;
            (next, scan) = self.blocking(move || (scan.next_erasure(), scan)).await;
            let erasure = next?;
            if erasure == Erasure::default() {
                return Ok(scan.found);
            }
            scan.found.recipients += erasure.recipients.len() as u64;
            scan.found.titles += erasure.titles.len() as u64;
            let blank =
                Record::blank(clock::uuid_v7().into(), self.deps().node.clone(), clock::unix_ms());
            let record =
                Record { method: Method::Erasure, erasure: Some(erasure), by: by.clone(), ..blank };
            self.submit(record, Durability::Quorum).await?;
        }
    }
}

/// Searches all records for a name. No index covers the words of titles.
struct NameScan {
    ledger: Ledger,
    name: Recipient,
    /// The last record that was searched.
    after: Option<RecordId>,
    found: ForgetResponse,
}

impl NameScan {
    /// Returns the next matches, as many as one record can list. Empty at the end.
    fn next_erasure(&mut self) -> Result<Erasure, StoreError> {
        let folded = self.name.folded();
        let mut erasure = Erasure::default();
        // Start with a small page, because the rest of the last page is read again.
        let mut limit = Erasure::IDS_MAX;
        loop {
            let (page, _) = self.ledger.page(self.after.as_ref(), limit)?;
            if page.is_empty() {
                return Ok(erasure);
            }
            limit = (limit * 2).min(RECORDS_PAGE_MAX);
            for Record { id, mark, .. } in page {
                self.after = Some(id.clone());
                let Some(mark) = mark else { continue };
                let is_recipient = mark.recipient.map(|name| name.folded() == folded);
                if is_recipient == Some(true) {
                    erasure.recipients.push(mark.id);
                }
                // In this recipient's own records, a part of the name is enough.
                let has_name = |title: &str| {
                    let title = &percent_decode_str(title).decode_utf8_lossy();
                    self.name.occurs_in(title)
                        || is_recipient == Some(true) && self.name.partly_occurs_in(title)
                };
                if mark.title.is_some_and(|title| has_name(title.as_str())) {
                    erasure.titles.push(mark.id);
                }
                // Include records that were erased before, so that a rerun reports them too.
                if is_recipient != Some(false)
                    && self.found.ids_with_name.len() < IDS_REPORTED_MAX
                    && self.name.occurs_in(id.as_str())
                {
                    self.found.ids_with_name.push(id);
                }
                if erasure.recipients.len().max(erasure.titles.len()) == Erasure::IDS_MAX {
                    return Ok(erasure);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use stegcluster_fixtures::records::mark_record;

    use crate::service::testing::TestService;

    #[tokio::test]
    async fn erases_all_spellings_and_titles_of_one_name_only() {
        let fixture = TestService::new();
        for (number, name) in (0..240).zip(["anna", "Anna", "annabel"].iter().cycle()) {
            fixture.ledger.insert(mark_record(&format!("r{number}"), name)).await;
        }
        fixture.ledger.insert(mark_record("photo.anna", "bob")).await;
        fixture.ledger.insert(mark_record("order-anna", "anna")).await;
        for expected in [(161, 2), (0, 0)] {
            let found = fixture.service.erase("ANNA".parse().unwrap(), &None).await.unwrap();
            assert_eq!((found.recipients, found.titles), expected);
            assert_eq!(found.ids_with_name, ["order-anna".parse().unwrap()]);
        }
        let records = fixture.ledger.records();
        assert!(records.iter().all(|record| record.validate().is_ok()));
        let marks = || records.iter().filter_map(|record| record.mark.as_ref());
        assert_eq!(marks().filter(|mark| mark.recipient.is_some()).count(), 81);
        assert_eq!(marks().filter(|mark| mark.title.is_some()).count(), 240);
        assert_eq!(records.iter().filter(|record| record.erasure.is_some()).count(), 3);
    }
}
