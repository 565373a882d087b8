//! Checks that no node loses, duplicates or changes an acknowledged record, or holds a record that
//! nobody submitted. This includes records that one node acknowledged alone.

use std::collections::{BTreeMap, BTreeSet};

use stegcluster::consensus::submit::Submitted;
use stegcluster::ident::RecordId;
use stegcluster::record::{Digest, Durability, Record};
use stegcluster::tools::drill::check::{Listing, check};
use stegcluster::tools::drill::history::Acked;

/// Identifies one embed. Several embeds may use the same id, and the ledger then keeps each of
/// them.
type Embed = (RecordId, Digest);

/// If two embeds use one id, the second gets a new id: the old id, this mark, and a suffix.
const CONFLICT_MARK: &str = ".conflict-";

/// The records that clients submitted, and the answers that they got.
#[derive(Default)]
pub struct Records {
    submitted: BTreeMap<RecordId, Vec<Record>>,
    /// Embeds that a quorum acknowledged.
    acked: BTreeSet<Embed>,
    /// Embeds that nodes acknowledged alone, with the names of these nodes.
    local: BTreeMap<Embed, BTreeSet<String>>,
    /// Embeds that a quorum acknowledged as new. This may happen only once for each embed.
    entered: BTreeSet<Embed>,
    /// Embeds that each node alone acknowledged as new. A node need not know what others have.
    entered_alone: BTreeSet<(String, Embed)>,
    pub unknown: u32,
    /// Embeds that were refused because another embed has their id.
    pub refused: u32,
    /// Records whose id in the ledger is not the one that the client gave.
    pub conflicts: u32,
}

/// The meaning of an answer for the client.
#[derive(Debug, PartialEq, Eq)]
pub enum Told {
    Acknowledged(Durability),
    /// Another embed has this id.
    Conflict,
}

fn embed(record: &Record) -> Embed {
    (base(&record.id), record.stego_sha256)
}

/// Returns the id that a client gave.
fn base(id: &RecordId) -> RecordId {
    let own = id.as_str().split(CONFLICT_MARK).next().unwrap_or_default();
    own.parse().unwrap()
}

/// Returns the record as it was submitted.
fn as_submitted(record: &Record) -> Record {
    Record { id: base(&record.id), durability: Durability::Quorum, ..record.clone() }
}

impl Records {
    pub fn submit(&mut self, record: &Record) {
        let embeds = self.submitted.entry(record.id.clone()).or_default();
        if !embeds.contains(record) {
            embeds.push(record.clone());
        }
    }

    fn was_submitted(&self, record: &Record) -> bool {
        let given = as_submitted(record);
        self.submitted.get(&given.id).is_some_and(|embeds| embeds.contains(&given))
    }

    /// Checks the answer of `host` to the embed `given`. The client asked for durability `least`.
    pub fn answered(
        &mut self,
        host: &str,
        given: &Record,
        least: Durability,
        answer: &Submitted,
    ) -> (Told, Vec<String>) {
        let Submitted { record, replayed, durability } = answer;
        let id = &record.id;
        let mut found = Vec::new();
        if *id != given.id || !self.was_submitted(record) {
            found.push(format!("record {id} was acknowledged with other contents"));
        }
        if least == Durability::Quorum && *durability == Durability::Local {
            found.push(format!("{host} acknowledged {id} alone, where a quorum was asked for"));
        }
        if record.stego_sha256 != given.stego_sha256 {
            if !replayed {
                found.push(format!("{host} reported another embed with the id {id} as new"));
            }
            self.refused += 1;
            return (Told::Conflict, found);
        }
        let embed = embed(record);
        let first = match durability {
            Durability::Quorum => self.entered.insert(embed.clone()) || *replayed,
            Durability::Local => {
                self.entered_alone.insert((host.to_owned(), embed.clone())) || *replayed
            }
        };
        if !first {
            found.push(format!("record {id} was entered twice, the second time by {host}"));
        }
        match durability {
            Durability::Quorum => drop(self.acked.insert(embed)),
            Durability::Local => {
                self.local.entry(embed).or_default().insert(host.to_owned());
            }
        }
        (Told::Acknowledged(*durability), found)
    }

    /// Notes that `host` lost its disk, and with it the records in `journal`, which no other disk
    /// had.
    pub fn wiped(&mut self, host: &str, journal: &[Record]) {
        for record in journal {
            if let Some(hosts) = self.local.get_mut(&embed(record)) {
                hosts.remove(host);
            }
        }
        self.entered_alone.retain(|(other, _)| other != host);
    }

    /// Keeps only these records, because all other disks are lost.
    pub fn only_left(&mut self, records: &[Record]) {
        let left: BTreeSet<Embed> = records.iter().map(embed).collect();
        self.acked.retain(|embed| left.contains(embed));
        self.local.retain(|embed, _| left.contains(embed));
        // A lost record may be submitted again.
        self.entered.retain(|embed| left.contains(embed));
        self.entered_alone.retain(|(_, embed)| left.contains(embed));
    }

    pub fn submitted(&self) -> usize {
        self.submitted.len()
    }

    /// Returns the number of embeds that a quorum acknowledged.
    pub fn acked(&self) -> usize {
        self.acked.len()
    }

    /// Returns the number of embeds that a node acknowledged alone.
    pub fn acked_alone(&self) -> usize {
        self.local.len()
    }

    /// Checks the final content of one node's ledger.
    pub fn judge(&self, node: &str, count: u64, ledger: &[Record]) -> Vec<String> {
        let mut found = Vec::new();
        let mut embeds = BTreeSet::new();
        for record in ledger {
            if !self.submitted.contains_key(&base(&record.id)) {
                found.push(format!("{node} holds {}, which nobody submitted", record.id));
            } else if !self.was_submitted(record) {
                found.push(format!("{node} holds {} with other contents", record.id));
            }
            if !embeds.insert(embed(record)) {
                found.push(format!("{node} holds {} under two ids", record.id));
            }
        }
        if count != ledger.len() as u64 {
            found.push(format!("{node} counts {count} records and lists {}", ledger.len()));
        }
        found
    }

    /// Compares all ledgers with the acknowledged records, as the drill does for a real cluster.
    pub fn account(&mut self, ledgers: &[(String, Vec<Record>)]) -> Vec<String> {
        let Some((first, others)) = ledgers.split_first() else { return Vec::new() };
        let held: BTreeMap<Embed, &RecordId> =
            first.1.iter().map(|record| (embed(record), &record.id)).collect();
        self.conflicts += held.iter().filter(|((id, _), held)| *id != ***held).count() as u32;
        let kept = self.local.iter().filter(|(_, hosts)| !hosts.is_empty()).map(|(embed, _)| embed);
        let kept: BTreeSet<&Embed> = self.acked.iter().chain(kept).collect();
        // If another embed has the id, look for the embed under the id that the ledger gave it.
        let acked: Vec<_> = kept
            .into_iter()
            .map(|embed| {
                let id = held.get(embed).map_or(&embed.0, |id| *id);
                Acked { id: id.clone(), digest: embed.1 }
            })
            .collect();
        let mut found = Vec::new();
        for (node, ledger) in others {
            if *ledger != first.1 {
                found.push(format!("the ledgers of {} and {node} are not the same", first.0));
            }
        }
        let listings: Vec<_> = ledgers
            .iter()
            .map(|(node, ledger)| Listing {
                node: node.clone(),
                entries: ledger.iter().map(|r| (r.id.clone(), r.stego_sha256)).collect(),
            })
            .collect();
        let verdict = check(&acked, &listings);
        if !verdict.is_clean() {
            found.push(format!(
                "{} acknowledged records lost, {} doubled or changed: {}",
                verdict.lost,
                verdict.duplicated,
                verdict.examples.join("; ")
            ));
        }
        found
    }
}
