//! Lists records newest first, by recipient, image and time.
//!
//! A record has one index entry for each combination of recipient and image that selects it. So
//! every query is one range scan, and reads only the records that it returns. A record without an
//! image has one entry, an embed has three, and a watermarked copy has eight, plus two for each
//! parent.

use std::ops::ControlFlow;

use itertools::Itertools as _;
use stegcluster_api::filter::{RecordFilter, Since};
use stegcluster_api::record::Record;
use stegcluster_types::Digest;

use super::keys;
use super::keys::range_end;
use super::query::{Ledger, corrupt_index, get, parse_id};
use crate::store::{Column, StoreError, try_scan};

/// Most questions about an image's copies end at the first one, so the pages are short.
const PAGE_RECORDS: usize = 8;

impl Ledger {
    /// Returns up to `limit` records that match `filter`, in descending order of time and then of
    /// id. Begins after the record `after`, which need not be in the ledger. The recipient must have
    /// its address, if the records have one: [`super::namesakes`] finds those of a name.
    pub fn list(
        &self,
        filter: &RecordFilter,
        after: Option<&Record>,
        limit: usize,
    ) -> Result<Vec<Record>, StoreError> {
        self.read(|view, state| {
            let prefix = keys::listing(state.generation, filter.recipient.as_ref(), filter.image);
            // Appending a zero byte makes the lower bound exclusive.
            let next_key = |after| [keys::listing_entry(&prefix, after), vec![0]].concat();
            let from = after.map_or_else(|| prefix.clone(), next_key);
            let oldest = keys::listing_time(&prefix, filter.since.map_or(0, Since::time_ms));
            let to = range_end(&oldest);
            let mut records = Vec::new();
            if from >= to || limit == 0 {
                return Ok(records);
            }
            try_scan(view, Column::Ledger, &from, &to, &mut |key, _| {
                let id = parse_id(&keys::listing_id(&prefix, key))?;
                let record = get(view, state.generation, &id)?;
                let record = record.ok_or_else(|| corrupt_index(format!("no record {id}")))?;
                // The prefix is a truncated hash, which another filter may share.
                if filter.matches(&record) {
                    records.push(record);
                }
                let is_full = records.len() == limit;
                Ok(if is_full { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
            })?;
            Ok(records)
        })
    }

    /// Returns the records that have `digest` among their [`Record::images`], the newest first.
    pub fn records_of(&self, digest: Digest) -> impl Iterator<Item = Result<Record, StoreError>> {
        let filter = RecordFilter { image: Some(digest), ..RecordFilter::default() };
        let first = self.list(&filter, None, PAGE_RECORDS);
        let pages = std::iter::successors(Some(first), move |page| {
            let last = page.as_ref().ok()?.get(PAGE_RECORDS - 1)?;
            Some(self.list(&filter, Some(last), PAGE_RECORDS))
        });
        pages.flatten_ok()
    }

    /// Returns the copies whose original has this pixel digest or this SHA-256, the newest first.
    pub fn copies_of(&self, digest: Digest) -> impl Iterator<Item = Result<Record, StoreError>> {
        self.records_of(digest).filter_ok(move |record| {
            record.reference_id().is_some_and(|id| id == digest || record.cover_sha256 == digest)
        })
    }

    /// Returns the pixel digest in the newest of [`Self::copies_of`] this `digest`.
    pub fn recorded_pixel_digest(&self, digest: Digest) -> Result<Option<Digest>, StoreError> {
        Ok(self.copies_of(digest).next().transpose()?.and_then(|copy| copy.pixel_digest()))
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::sync::Arc;

    use itertools::iproduct;
    use stegcluster_fixtures::records::{child_record, mark_record, record};

    use super::super::Command;
    use super::super::apply::tests::apply_all;
    use super::*;
    use crate::store::{Batch, MemoryStore, WriteDurability};

    /// Returns 60 records. Their ids are prefixes of each other, and many share a time. Bob never
    /// gets the image `a`.
    pub(crate) fn records() -> Vec<Record> {
        let numbered = |number: u64| {
            let id = format!("r{number}");
            let copy = |name, original: &[u8]| Record {
                cover_sha256: Digest::sha256(original),
                ..mark_record(&id, name)
            };
            let record = match number % 6 {
                0 => copy("Alice", b"a"),
                1 => copy("alice", b"b"),
                2 => copy("bob", b"b"),
                3 => Record { stego_sha256: Digest::sha256(b"b"), ..copy("alice", b"c") },
                4 => record(&id, "a"),
                _ => Record::blank(id.parse().unwrap(), "n1".parse().unwrap(), 1),
            };
            Record { time_ms: number * 5 % 11 * 1000, ..record }
        };
        (0..60).map(numbered).collect()
    }

    fn filter(recipient: Option<&str>, image: Option<&str>, second: Option<u32>) -> RecordFilter {
        RecordFilter {
            recipient: recipient.map(|name| name.parse().unwrap()),
            image: image.map(|image| Digest::sha256(image.as_bytes())),
            since: second
                .map(|second| Since::parse(&format!("1970-01-01T00:00:{second:02}Z"), 0).unwrap()),
        }
    }

    pub(crate) fn filters() -> impl Iterator<Item = RecordFilter> {
        let recipients = [None, Some("ALICE"), Some("bob"), Some("ali")];
        let images = [None, Some("a"), Some("b"), Some("")];
        iproduct!(recipients, images, [None, Some(6), Some(11)])
            .map(|(recipient, image, second)| filter(recipient, image, second))
    }

    /// Checks that the pages of `list` are those [`records`] that match `filter`, newest first.
    pub(crate) fn assert_pages(
        filter: &RecordFilter,
        list: impl Fn(Option<&Record>, usize) -> Result<Vec<Record>, StoreError>,
    ) {
        let position = |record: &Record| (record.time_ms, record.id.clone());
        let all = records();
        let expected = all.iter().filter(|record| filter.matches(record)).map(position);
        let mut after = None;
        for expected in expected.sorted().rev().collect_vec().chunks(4).chain([&[][..]]) {
            let mut page = list(after.as_ref(), 4).unwrap();
            assert_eq!(page.iter().map(position).collect_vec(), expected, "{filter:?}");
            after = page.pop();
        }
    }

    fn ledger() -> Ledger {
        let store = MemoryStore::default();
        apply_all(&store, records().into_iter().map(|record| Command::Put { record }).collect());
        Ledger::new(Arc::new(store))
    }

    #[test]
    fn every_filter_is_paged_without_reading_other_records() {
        for filter in filters() {
            // Corrupt the other records, so that reading one fails.
            let (ledger, mut batch) = (ledger(), Batch::default());
            for other in records().iter().filter(|record| !filter.matches(record)) {
                batch.put(Column::Ledger, keys::record(0, &other.id), "corrupt");
            }
            ledger.store.write(batch, WriteDurability::Synced).unwrap();
            assert_pages(&filter, |after, limit| ledger.list(&filter, after, limit));
        }
    }

    #[test]
    fn original_selects_its_copies_and_their_children() {
        let parent = Record { cover_sha256: Digest::sha256(b"a"), ..mark_record("p", "anna") };
        let child = child_record("c", "bob", &parent);
        let grandchild = child_record("g", "carl", &child);
        let store = MemoryStore::default();
        apply_all(&store, [parent, child, grandchild].map(|record| Command::Put { record }).into());
        let ledger = Ledger::new(Arc::new(store));
        let ids = |recipient| {
            let records = ledger.list(&filter(recipient, Some("a"), None), None, 10).unwrap();
            records.iter().map(|record| record.id.as_str()).join(" ")
        };
        assert_eq!([ids(None), ids(Some("bob"))], ["p c", "c"]);
    }

    #[test]
    fn filters_select_whole_names_originals_and_copies() {
        let ledger = ledger();
        for (filter, count) in [
            (filter(Some("ALICE"), None, None), 30),
            (filter(Some("ali"), None, None), 0),
            (filter(None, Some("a"), None), 20),
            (filter(None, Some(""), None), 0),
            (filter(Some("alice"), Some("b"), None), 20),
            (filter(Some("bob"), Some("a"), None), 0),
            (filter(None, None, Some(10)), 6),
        ] {
            assert_eq!(ledger.list(&filter, None, 100).unwrap().len(), count, "{filter:?}");
        }
        let oldest = &records()[0];
        assert_eq!(ledger.list(&filter(None, None, Some(6)), Some(oldest), 100).unwrap(), []);
    }
}
