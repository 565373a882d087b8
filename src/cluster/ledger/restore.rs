//! Decides how a record from a backup fits into a ledger.
//!
//! The state machine makes this decision, so that no concurrent request can invalidate it.

use std::collections::BTreeMap;

use stegcluster_api::ident::RecordId;
use stegcluster_api::record::{Durability, Record};

use super::apply::Applier;
use super::query::{Ledger, get, indexed};
use super::state::LedgerState;
use super::{Outcome, RestoreStatus, keys};
use crate::store::{Reader, StoreError};

/// How many derived ids to try after an id conflict. Only deliberate collisions can exhaust them.
const CONFLICT_IDS_MAX: u32 = 16;

/// Derives a deterministic replacement id for a record whose id is taken.
fn conflict_id(record: &Record, attempt: u32) -> RecordId {
    let Record { cover_sha256, stego_sha256, .. } = record;
    record.derived_id("conflict", &format!("{cover_sha256} {stego_sha256} {attempt}"))
}

impl Applier<'_> {
    /// Applies [`super::Command::Restore`].
    pub(super) fn restore(&mut self, mut record: Record) -> Result<Outcome, StoreError> {
        let reader = self.reader;
        let generation = self.state.generation;
        let target = RestoreTarget { reader, generation, pending: &self.pending };
        let status = target.place(&mut record)?;
        let id = record.id.clone();
        if status == RestoreStatus::Added {
            if record.has_image() {
                let until_ms = &mut self.state.restored_until_ms;
                *until_ms = Some(record.time_ms).max(*until_ms);
            }
            self.put(record)?;
        }
        Ok(Outcome::Restored { id, status })
    }
}

impl Ledger {
    /// Replaces each record from the solo mode of an earlier version by its retry, if this ledger
    /// has one. A restore then finds it present. Call this before proposing `records`.
    pub fn replace_retried(&self, records: &mut [Record]) -> Result<(), StoreError> {
        self.store.view(&mut |reader| {
            let generation = LedgerState::load(reader)?.generation;
            let target = RestoreTarget { reader, generation, pending: &BTreeMap::new() };
            for record in records.iter_mut().filter(|it| it.durability == Durability::Local) {
                if let Some(retry) = target.find_retry(record)? {
                    *record = retry;
                }
            }
            Ok(())
        })
    }

    /// Erases the fields of `records` that this ledger has erased. Call this before proposing
    /// them, because the log would otherwise put the names back on every disk.
    pub fn repeat_erasures(&self, records: &mut [Record]) -> Result<(), StoreError> {
        self.store.view(&mut |reader| {
            let LedgerState { generation, erasures, .. } = LedgerState::load(reader)?;
            let target = RestoreTarget { reader, generation, pending: &BTreeMap::new() };
            for record in records.iter_mut().filter(|it| erasures > 0 && it.mark.is_some()) {
                let mut placed = record.clone();
                if target.place(&mut placed)? == RestoreStatus::Present {
                    placed = target.get(&placed.id)?.unwrap_or(placed);
                }
                record.mark = placed.mark;
            }
            Ok(())
        })
    }
}

/// The ledger that records are restored into.
struct RestoreTarget<'a> {
    reader: &'a dyn Reader,
    generation: u32,
    /// Records that `reader` does not show yet.
    pending: &'a BTreeMap<RecordId, Record>,
}

impl RestoreTarget<'_> {
    /// Returns whether to add `record`. Gives it the id that it has or gets in this ledger, and
    /// erases the fields that this ledger has erased. Fails only if the store does.
    fn place(&self, record: &mut Record) -> Result<RestoreStatus, StoreError> {
        let status = self.assign_id(record)?;
        if status != RestoreStatus::Added {
            return Ok(status);
        }
        self.repeat_erasures(record)?;
        Ok(match self.owner_of_copy(record)? {
            None => RestoreStatus::Added,
            Some(owner) if is_same(&owner, record) => {
                record.id = owner.id;
                RestoreStatus::Present
            }
            Some(_) => RestoreStatus::Conflict,
        })
    }

    fn get(&self, id: &RecordId) -> Result<Option<Record>, StoreError> {
        let pending = self.pending.get(id).cloned();
        pending.map_or_else(|| get(self.reader, self.generation, id), |record| Ok(Some(record)))
    }

    /// Returns the ids that `record` may have in this ledger.
    fn candidate_ids(
        &self,
        record: &Record,
    ) -> Result<impl Iterator<Item = RecordId> + use<>, StoreError> {
        let base = match self.get(&record.id)? {
            Some(stored) if stored.by != record.by => record.clone().scoped_to_token(),
            _ => record.clone(),
        };
        let own = std::iter::once(base.id.clone());
        Ok(own.chain((0..CONFLICT_IDS_MAX).map(move |attempt| conflict_id(&base, attempt))))
    }

    /// Returns the stored record of the same request as `record`. If the client repeated that
    /// request on another node, its time and its node differ.
    fn find_retry(&self, record: &Record) -> Result<Option<Record>, StoreError> {
        for id in self.candidate_ids(record)? {
            let Some(stored) = self.get(&id)? else { break };
            if stored.is_same_embed(&Record { id, ..record.clone() }) {
                return Ok(Some(stored));
            }
        }
        Ok(None)
    }

    /// Finds an id that is free or has this record.
    fn assign_id(&self, record: &mut Record) -> Result<RestoreStatus, StoreError> {
        for id in self.candidate_ids(record)? {
            record.id = id;
            match self.get(&record.id)? {
                None => return Ok(RestoreStatus::Added),
                Some(stored) if is_same(&stored, record) => return Ok(RestoreStatus::Present),
                Some(_) => {}
            }
        }
        Ok(RestoreStatus::Conflict)
    }

    /// Returns a record with the same watermark or the same watermarked file. Embeds may share a
    /// file, because the same input gives the same stego image.
    fn owner_of_copy(&self, record: &Record) -> Result<Option<Record>, StoreError> {
        if !record.has_image() {
            return Ok(None);
        }
        let Self { reader, generation, pending } = *self;
        let digest = keys::digests(generation, &record.stego_sha256);
        let mut stored = indexed(reader, generation, &digest, 1)?;
        if let Some(mark) = &record.mark {
            let watermark = keys::watermark_prefix(generation, mark.id);
            stored.extend(indexed(reader, generation, &watermark, 1)?);
        }
        let is_owner = |other: &&Record| match (&record.mark, &other.mark) {
            (Some(ours), Some(theirs)) if ours.id == theirs.id => true,
            _ => other.stego_sha256 == record.stego_sha256 && other.has_image(),
        };
        // Take the lowest id, as the index does. The result must not depend on the batching.
        let owners = stored.iter().chain(pending.values()).filter(is_owner);
        let first = owners.min_by_key(|owner| &owner.id);
        Ok(first.filter(|first| first.mark.is_some() || record.mark.is_some()).cloned())
    }

    /// Applies the erasures that list `record`. They exist if corruption destroyed the record.
    fn repeat_erasures(&self, record: &mut Record) -> Result<(), StoreError> {
        let Some(mark) = &mut record.mark else { return Ok(()) };
        let prefix = keys::tombstones(self.generation, mark.id);
        let stored = indexed(self.reader, self.generation, &prefix, usize::MAX)?;
        for erasure in stored.iter().chain(self.pending.values()).flat_map(|it| &it.erasure) {
            if erasure.recipients.contains(&mark.id) {
                mark.erase_recipient();
            }
            if erasure.titles.contains(&mark.id) {
                mark.erase_title();
            }
        }
        Ok(())
    }
}

/// Compares records, apart from what an erasure, a new id or an old journal can change.
fn is_same(a: &Record, b: &Record) -> bool {
    a.redacted() == Record { id: a.id.clone(), durability: a.durability, ..b.redacted() }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::sync::Arc;

    use stegcluster_api::record::Erasure;
    use stegcluster_fixtures::records::{mark_record, record};
    use stegcluster_types::Method;

    use super::super::apply::tests::apply_all;
    use super::super::query::Ledger;
    use super::super::{Command, Outcome};
    use super::RestoreStatus::{Added, Conflict, Present};
    use super::*;
    use crate::store::MemoryStore;

    /// Returns a record that erases the recipient and the title of `mark_record(id, _)`.
    pub(crate) fn erasure_of(id: &str) -> Record {
        let ids = vec![mark_record(id, "-").mark.unwrap().id];
        let erasure = Some(Erasure { recipients: ids.clone(), titles: ids });
        Record { method: Method::Erasure, erasure, ..record("erasure", "") }
    }

    /// Restores the records in one batch, and in one batch each. Replicas batch differently.
    fn restored(cases: &[(&Record, RestoreStatus)]) -> [Ledger; 2] {
        [1, cases.len()].map(|size| {
            let store = Arc::new(MemoryStore::default());
            for batch in cases.chunks(size) {
                let commands = batch.iter().map(|it| Command::Restore { record: it.0.clone() });
                for (outcome, case) in apply_all(&*store, commands.collect()).iter().zip(batch) {
                    let Outcome::Restored { status, .. } = outcome else { panic!("{outcome:?}") };
                    assert_eq!(*status, case.1, "{case:?}");
                }
            }
            Ledger::new(store)
        })
    }

    fn traced(ledger: &Ledger, copy: &Record) -> Option<String> {
        let record = ledger.by_watermark(copy.mark.as_ref().unwrap().id).unwrap().unwrap();
        record.mark.unwrap().recipient.map(String::from)
    }

    #[test]
    fn no_record_takes_over_an_existing_copy() {
        let anna = mark_record("m", "anna");
        let same_watermark = Record { mark: mark_record("m", "bob").mark, ..mark_record("a", "b") };
        let same_file = Record { stego_sha256: anna.stego_sha256, ..mark_record("b", "bob") };
        for ledger in restored(&[
            (&anna, Added),
            (&mark_record("m", "bob"), Conflict),
            (&same_watermark, Conflict),
            (&same_file, Conflict),
            (&record("c", "m"), Conflict),
            (&record("d", "one stego image"), Added),
            (&record("e", "one stego image"), Added),
        ]) {
            assert_eq!(traced(&ledger, &anna).unwrap(), "anna");
            assert_eq!(ledger.by_stego_digest(&anna.stego_sha256).unwrap().unwrap(), anna);
        }
    }

    #[test]
    fn record_with_a_taken_id_is_added_once_under_another_id() {
        let anna = mark_record("a", "anna");
        let bob = Record { id: anna.id.clone(), ..mark_record("b", "bob") };
        for ledger in restored(&[(&anna, Added), (&bob, Added), (&bob, Present)]) {
            assert_eq!([&anna, &bob].map(|it| traced(&ledger, it).unwrap()), ["anna", "bob"]);
        }
    }

    #[test]
    fn solo_record_that_was_retried_on_another_node_is_present() {
        let solo = |record| Record { durability: Durability::Local, time_ms: 9, ..record };
        let retries = [record("a", "first"), record("a", "renamed"), mark_record("m", "anna")];
        let [ledger, _] = restored(&retries.each_ref().map(|record| (record, Added)));
        let mut journal = retries.map(solo).to_vec();
        journal.push(solo(record("a", "another embed")));
        ledger.replace_retried(&mut journal).unwrap();
        let commands = journal.into_iter().map(|record| Command::Restore { record }).collect();
        let outcomes = apply_all(&*ledger.store, commands);
        for (outcome, expected) in outcomes.iter().zip([Present, Present, Present, Added]) {
            let Outcome::Restored { status, .. } = outcome else { panic!("{outcome:?}") };
            assert_eq!(*status, expected);
        }
    }

    #[test]
    fn erasure_of_a_lost_record_spares_another_record_with_its_id() {
        let (bob, erasure) =
            (Record { id: "a".parse().unwrap(), ..mark_record("b", "bob") }, erasure_of("a"));
        for order in [[&bob, &erasure], [&erasure, &bob]] {
            for ledger in restored(&order.map(|record| (record, Added))) {
                assert_eq!(traced(&ledger, &bob).unwrap(), "bob");
            }
        }
    }

    #[test]
    fn erased_name_does_not_come_back() {
        let (anna, erasure) = (mark_record("a", "anna"), erasure_of("a"));
        let kept = restored(&[(&anna, Added), (&erasure, Added), (&anna, Present)]);
        let lost = restored(&[(&erasure, Added), (&anna, Added)]);
        for ledger in kept.iter().chain(&lost) {
            assert_eq!(ledger.get(&anna.id).unwrap().unwrap(), anna.redacted());
            let mut proposed = [anna.clone()];
            ledger.repeat_erasures(&mut proposed).unwrap();
            assert_eq!(proposed, [anna.redacted()]);
        }
    }
}
