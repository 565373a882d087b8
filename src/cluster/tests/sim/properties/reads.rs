//! Checks read consistency. Records are immutable, so only their presence matters.
//!
//! A linearizable read sees every record that was committed or read before it started.

use std::collections::BTreeSet;

use stegcluster_api::ident::RecordId;
use stegcluster_api::record::Record;
use stegcluster_platform::sim::random;

/// Each read checks this many random old records, plus the [`NEW_SAMPLES`] newest.
const OLD_SAMPLES: usize = 8;
const NEW_SAMPLES: usize = 24;

/// Tracks the records that later reads must see.
#[derive(Default)]
pub struct ReadChecker {
    /// Visible records, in the order in which they became visible.
    visible: Vec<RecordId>,
    known: BTreeSet<RecordId>,
    /// Submitted records with an unknown outcome.
    unknown: Vec<RecordId>,
    pub completed: u32,
}

/// The records that one read checks.
pub struct ReadSet {
    pub visible: Vec<RecordId>,
    /// Records with an unknown outcome. The read may or may not see them.
    pub unknown: Vec<RecordId>,
}

/// Returns the newest ids and a random sample of older ones.
fn sample(all: &[RecordId]) -> Vec<RecordId> {
    let newest = all.len().saturating_sub(NEW_SAMPLES);
    let mut ids = all[newest..].to_vec();
    if newest > 0 {
        for _ in 0..OLD_SAMPLES {
            ids.push(random::draw(|r| r.pick(&all[..newest]).clone()));
        }
    }
    ids
}

impl ReadChecker {
    /// Keeps only the records that survived `recover`.
    pub fn retain(&mut self, records: &[Record]) {
        let left: BTreeSet<&RecordId> = records.iter().map(|record| &record.id).collect();
        self.visible.retain(|id| left.contains(id));
        self.known.retain(|id| left.contains(id));
        self.unknown.clear();
    }

    /// Registers a record that a quorum acknowledged or a linearizable read returned.
    pub fn visible(&mut self, id: &RecordId) {
        if self.known.insert(id.clone()) {
            self.visible.push(id.clone());
            self.unknown.retain(|other| other != id);
        }
    }

    pub fn unknown(&mut self, id: &RecordId) {
        if !self.known.contains(id) && !self.unknown.contains(id) {
            self.unknown.push(id.clone());
        }
    }

    /// Returns the records that a read starting now must check.
    pub fn begin(&self) -> ReadSet {
        let unknown = self.unknown.iter().rev().take(OLD_SAMPLES).cloned().collect();
        ReadSet { visible: sample(&self.visible), unknown }
    }

    /// Completes a read: marks `found` as visible, and returns a violation if any are `missing`.
    pub fn finish(
        &mut self,
        node: &str,
        missing: &[RecordId],
        found: &[RecordId],
    ) -> Option<String> {
        self.completed += 1;
        found.iter().for_each(|id| self.visible(id));
        let first = missing.first()?;
        Some(format!(
            "a linearizable read on {node} missed {} records that were visible before it began, \
             {first} among them",
            missing.len()
        ))
    }
}
