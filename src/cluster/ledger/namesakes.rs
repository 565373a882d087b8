//! Finds the recipients that share a name.
//!
//! The stored index has a hash of a recipient's whole text, so it cannot lead from `Tom` to
//! `Tom <t@example.org>`. [`Namesakes`] derives that step from the records, and keeps it in memory.

use std::collections::{BTreeMap, HashMap};

use parking_lot::Mutex;
use stegcluster_api::filter::RecordFilter;
use stegcluster_api::record::{Person, Recipient};

use super::chain::{ChainHead, head_at};
use super::query::{Ledger, record_at};
use crate::store::StoreError;

/// The recipients with a mail address. The first query reads all records, and each later one only
/// the new ones.
#[derive(Default)]
pub struct Namesakes(Mutex<State>);

#[derive(Default)]
struct State {
    /// The head after the last record that was read.
    head: ChainHead,
    /// By their folded name and by their folded address, and then by their whole folded text.
    recipients: HashMap<String, BTreeMap<String, Recipient>>,
}

impl Namesakes {
    /// Returns the recipients with a record that `request` [selects](Recipient::selects). Each has
    /// its own entries in the stored index. Blocks on the disk.
    pub fn find(&self, ledger: &Ledger, request: &Recipient) -> Result<Vec<Recipient>, StoreError> {
        let mut state = self.0.lock();
        state.catch_up(ledger)?;
        let addressed = state.recipients.get(&request.person().name).into_iter().flatten();
        let mut wanted: Vec<Recipient> = addressed.map(|(_, it)| it.clone()).collect();
        drop(state);
        wanted.extend(request.name().parse().ok());
        let mut found = Vec::new();
        for recipient in &wanted {
            found.extend(recorded_spelling(ledger, recipient)?);
        }
        found.retain(|recipient| request.selects(recipient));
        Ok(found)
    }
}

impl State {
    fn catch_up(&mut self, ledger: &Ledger) -> Result<(), StoreError> {
        if self.head.records > 0 && self.follow_chain(ledger)? {
            return Ok(());
        }
        // This is the first query, or the node has joined a cluster with another chain.
        *self = Self::default();
        self.head = ledger.scan_names(&mut |_, names| self.add(names.recipient))?;
        Ok(())
    }

    /// Reads the records after `self.head`. Returns false if the chain does not have that head.
    fn follow_chain(&mut self, ledger: &Ledger) -> Result<bool, StoreError> {
        let mut has_erasure = false;
        let has_head = ledger.read(|view, state| {
            if head_at(view, state.generation, self.head.records)? != Some(self.head) {
                return Ok(false);
            }
            for position in self.head.records + 1..=state.head.records {
                let (head, record) = record_at(view, state.generation, position)?;
                has_erasure |= record.erasure.is_some();
                self.add(record.mark.and_then(|mark| mark.recipient));
                self.head = head;
            }
            Ok(true)
        })?;
        if has_erasure {
            self.drop_erased(ledger)?;
        }
        Ok(has_head)
    }

    fn add(&mut self, recipient: Option<Recipient>) {
        let Some(recipient) = recipient.filter(|it| it.name() != it.as_str()) else { return };
        let Person { name, address } = recipient.person();
        for key in [name].into_iter().chain(address) {
            self.recipients.entry(key).or_default().insert(recipient.folded(), recipient.clone());
        }
    }

    fn drop_erased(&mut self, ledger: &Ledger) -> Result<(), StoreError> {
        let mut kept = Self { head: self.head, ..Self::default() };
        // After an error, the next query reads all records again.
        for (name, namesakes) in std::mem::take(self).recipients {
            for (text, recipient) in namesakes {
                if recorded_spelling(ledger, &recipient)?.is_some() {
                    kept.recipients.entry(name.clone()).or_default().insert(text, recipient);
                }
            }
        }
        *self = kept;
        Ok(())
    }
}

/// Returns the recipient of the newest record that the stored index has for `recipient`.
fn recorded_spelling(
    ledger: &Ledger,
    recipient: &Recipient,
) -> Result<Option<Recipient>, StoreError> {
    let filter = RecordFilter { recipient: Some(recipient.clone()), ..RecordFilter::default() };
    Ok(ledger.list(&filter, None, 1)?.pop().and_then(|record| record.mark?.recipient))
}
