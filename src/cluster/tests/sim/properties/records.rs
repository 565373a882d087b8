//! Checks that acknowledged records, including solo records, are never lost, duplicated or changed,
//! and that nodes store only submitted records.

use std::collections::{BTreeMap, BTreeSet};

use stegcluster_api::ident::RecordId;
use stegcluster_api::ledger_check::{AckedWrite, LedgerDump, check};
use stegcluster_api::record::{Durability, Record};
use stegcluster_cluster::submit::Receipt;
use stegcluster_types::Digest;

/// Identifies an embed. It includes the digest because different embeds may share an id.
type EmbedKey = (RecordId, Digest);

/// A record with a conflicting id is stored as `<id>.conflict-<suffix>`.
const CONFLICT_INFIX: &str = ".conflict-";

/// Tracks submitted records and their responses.
#[derive(Default)]
pub struct RecordChecker {
    submitted: BTreeMap<RecordId, Vec<Record>>,
    /// Embeds that a quorum acknowledged.
    acked: BTreeSet<EmbedKey>,
    /// Embeds acknowledged in solo mode, with the acknowledging nodes.
    local: BTreeMap<EmbedKey, BTreeSet<String>>,
    /// Embeds that a quorum acknowledged as new. This may happen only once for each embed.
    created: BTreeSet<EmbedKey>,
    /// Embeds acknowledged as new in solo mode. This may happen once per node.
    created_solo: BTreeSet<(String, EmbedKey)>,
    pub unknown: u32,
    /// Embeds rejected because of an id conflict.
    pub rejected: u32,
    /// Records that the ledger renamed because of an id conflict.
    pub conflicts: u32,
}

/// The outcome of a write, as the client sees it.
#[derive(Debug, PartialEq, Eq)]
pub enum PutOutcome {
    Acknowledged(Durability),
    /// Another embed has this id.
    Conflict,
}

fn embed(record: &Record) -> EmbedKey {
    (base_id(&record.id), record.stego_sha256)
}

/// Strips the conflict suffix from an id.
fn base_id(id: &RecordId) -> RecordId {
    let own = id.as_str().split(CONFLICT_INFIX).next().unwrap_or_default();
    own.parse().unwrap()
}

/// Returns the record as it was submitted.
fn as_submitted(record: &Record) -> Record {
    Record { id: base_id(&record.id), durability: Durability::Quorum, ..record.clone() }
}

impl RecordChecker {
    pub fn submit(&mut self, record: &Record) {
        let embeds = self.submitted.entry(record.id.clone()).or_default();
        if !embeds.contains(record) {
            embeds.push(record.clone());
        }
    }

    fn was_submitted(&self, record: &Record) -> bool {
        let original = as_submitted(record);
        self.submitted.get(&original.id).is_some_and(|embeds| embeds.contains(&original))
    }

    /// Checks the response of `host` to a write of `original`. Returns the outcome and violations.
    pub fn check_response(
        &mut self,
        host: &str,
        original: &Record,
        min_durability: Durability,
        response: &Receipt,
    ) -> (PutOutcome, Vec<String>) {
        let Receipt { record, replayed, durability } = response;
        let id = &record.id;
        let mut violations = Vec::new();
        if *id != original.id || !self.was_submitted(record) {
            violations.push(format!("record {id} was acknowledged with other contents"));
        }
        if min_durability == Durability::Quorum && *durability == Durability::Local {
            violations.push(format!("{host} acknowledged {id} without a required quorum"));
        }
        if record.stego_sha256 != original.stego_sha256 {
            if !replayed {
                violations.push(format!("{host} reported another embed with the id {id} as new"));
            }
            self.rejected += 1;
            return (PutOutcome::Conflict, violations);
        }
        let embed = embed(record);
        let first = match durability {
            Durability::Quorum => self.created.insert(embed.clone()) || *replayed,
            Durability::Local => {
                self.created_solo.insert((host.to_owned(), embed.clone())) || *replayed
            }
        };
        if !first {
            violations.push(format!("record {id} was created twice, the second time by {host}"));
        }
        match durability {
            Durability::Quorum => drop(self.acked.insert(embed)),
            Durability::Local => {
                self.local.entry(embed).or_default().insert(host.to_owned());
            }
        }
        (PutOutcome::Acknowledged(*durability), violations)
    }

    /// Permits the loss of the records in `journal`, because `host` lost its disk.
    pub fn wiped(&mut self, host: &str, journal: &[Record]) {
        for record in journal {
            if let Some(hosts) = self.local.get_mut(&embed(record)) {
                hosts.remove(host);
            }
        }
        self.created_solo.retain(|(other, _)| other != host);
    }

    /// Keeps only the records that survived `recover`.
    pub fn retain(&mut self, records: &[Record]) {
        let left: BTreeSet<EmbedKey> = records.iter().map(embed).collect();
        self.acked.retain(|embed| left.contains(embed));
        self.local.retain(|embed, _| left.contains(embed));
        // A lost record may be submitted again.
        self.created.retain(|embed| left.contains(embed));
        self.created_solo.retain(|(_, embed)| left.contains(embed));
    }

    pub fn submitted(&self) -> usize {
        self.submitted.len()
    }

    /// Returns the number of embeds that a quorum acknowledged.
    pub fn acked(&self) -> usize {
        self.acked.len()
    }

    /// Returns the number of embeds acknowledged in solo mode.
    pub fn acked_solo(&self) -> usize {
        self.local.len()
    }

    /// Checks the final content of one node's ledger.
    pub fn check_ledger(&self, node: &str, count: u64, ledger: &[Record]) -> Vec<String> {
        let mut violations = Vec::new();
        let mut embeds = BTreeSet::new();
        for record in ledger {
            if !self.submitted.contains_key(&base_id(&record.id)) {
                violations.push(format!("{node} holds {}, which nobody submitted", record.id));
            } else if !self.was_submitted(record) {
                violations.push(format!("{node} holds {} with other contents", record.id));
            }
            if !embeds.insert(embed(record)) {
                violations.push(format!("{node} holds {} under two ids", record.id));
            }
        }
        if count != ledger.len() as u64 {
            violations.push(format!("{node} counts {count} records and lists {}", ledger.len()));
        }
        violations
    }

    /// Compares all ledgers with the acknowledged records, as the drill does for a real cluster.
    pub fn compare_ledgers(&mut self, ledgers: &[(String, Vec<Record>)]) -> Vec<String> {
        let Some((first, others)) = ledgers.split_first() else { return Vec::new() };
        let stored: BTreeMap<EmbedKey, &RecordId> =
            first.1.iter().map(|record| (embed(record), &record.id)).collect();
        self.conflicts += stored.iter().filter(|((id, _), stored)| *id != ***stored).count() as u32;
        let expected =
            self.local.iter().filter(|(_, hosts)| !hosts.is_empty()).map(|(embed, _)| embed);
        let expected: BTreeSet<&EmbedKey> = self.acked.iter().chain(expected).collect();
        // After an id conflict, expect the embed under the id that the ledger assigned.
        let acked: Vec<_> = expected
            .into_iter()
            .map(|embed| {
                let id = stored.get(embed).map_or(&embed.0, |id| *id);
                AckedWrite { id: id.clone(), digest: embed.1 }
            })
            .collect();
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
