//! Checks that every acknowledged record is in the ledger, once and unchanged, and that nodes store
//! only submitted records.

use std::collections::{BTreeMap, BTreeSet};

use stegcluster_analysis::ledger_check::{AckedWrite, LedgerDump, check};
use stegcluster_api::ident::RecordId;
use stegcluster_api::record::Record;
use stegcluster_cluster::submit::Receipt;
use stegcluster_types::Digest;

/// Identifies an embed. It includes the digest because different embeds may share an id.
type EmbedKey = (RecordId, Digest);

/// Tracks submitted records and their responses.
#[derive(Default)]
pub struct RecordChecker {
    submitted: BTreeMap<RecordId, Vec<Record>>,
    acked: BTreeSet<EmbedKey>,
    pub unknown: u32,
    /// Embeds rejected because of an id conflict.
    pub rejected: u32,
}

/// The outcome of a write, as the client sees it.
#[derive(Debug, PartialEq, Eq)]
pub enum PutOutcome {
    Acknowledged,
    /// Another embed has this id.
    Conflict,
}

fn embed(record: &Record) -> EmbedKey {
    (record.id.clone(), record.stego_sha256)
}

impl RecordChecker {
    pub fn submit(&mut self, record: &Record) {
        let embeds = self.submitted.entry(record.id.clone()).or_default();
        if !embeds.contains(record) {
            embeds.push(record.clone());
        }
    }

    fn was_submitted(&self, record: &Record) -> bool {
        self.submitted.get(&record.id).is_some_and(|embeds| embeds.contains(record))
    }

    /// Checks the response of `host` to a write of `original`. Returns the outcome and violations.
    pub fn check_response(
        &mut self,
        host: &str,
        original: &Record,
        response: &Receipt,
    ) -> (PutOutcome, Vec<String>) {
        let Receipt { record, replayed } = response;
        let id = &record.id;
        let mut violations = Vec::new();
        if *id != original.id || !self.was_submitted(record) {
            violations.push(format!("record {id} was acknowledged with other contents"));
        }
        if record.stego_sha256 != original.stego_sha256 {
            if !replayed {
                violations.push(format!("{host} reported another embed with the id {id} as new"));
            }
            self.rejected += 1;
            return (PutOutcome::Conflict, violations);
        }
        if !self.acked.insert(embed(record)) && !replayed {
            violations.push(format!("record {id} was created twice, the second time by {host}"));
        }
        (PutOutcome::Acknowledged, violations)
    }

    /// Keeps only the records that survived `recover`.
    pub fn retain(&mut self, records: &[Record]) {
        let left: BTreeSet<EmbedKey> = records.iter().map(embed).collect();
        self.acked.retain(|embed| left.contains(embed));
    }

    pub fn submitted(&self) -> usize {
        self.submitted.len()
    }

    /// Returns the number of acknowledged embeds.
    pub fn acked(&self) -> usize {
        self.acked.len()
    }

    /// Checks the final content of one node's ledger.
    pub fn check_ledger(&self, node: &str, count: u64, ledger: &[Record]) -> Vec<String> {
        let mut violations = Vec::new();
        for record in ledger {
            if !self.submitted.contains_key(&record.id) {
                violations.push(format!("{node} holds {}, which nobody submitted", record.id));
            } else if !self.was_submitted(record) {
                violations.push(format!("{node} holds {} with other contents", record.id));
            }
        }
        if count != ledger.len() as u64 {
            violations.push(format!("{node} counts {count} records and lists {}", ledger.len()));
        }
        violations
    }

    /// Compares all ledgers with the acknowledged records, as the drill does for a real cluster.
    pub fn compare_ledgers(&self, ledgers: &[(String, Vec<Record>)]) -> Vec<String> {
        let Some((first, others)) = ledgers.split_first() else { return Vec::new() };
        let acked = self.acked.iter().cloned();
        let acked: Vec<_> = acked.map(|(id, digest)| AckedWrite { id, digest }).collect();
        let mut violations = Vec::new();
        for (node, ledger) in others {
            if *ledger != first.1 {
                violations.push(format!("the ledgers of {} and {node} are not the same", first.0));
            }
        }
        let listings: Vec<_> = ledgers
            .iter()
            .map(|(node, ledger)| LedgerDump {
                node: node.clone(),
                entries: ledger.iter().map(|r| (r.id.clone(), r.stego_sha256)).collect(),
            })
            .collect();
        let verdict = check(&acked, &listings);
        if !verdict.is_clean() {
            violations.push(format!(
                "{} acknowledged records lost, {} duplicated or changed: {}",
                verdict.lost,
                verdict.duplicated,
                verdict.examples.join("; ")
            ));
        }
        violations
    }
}
