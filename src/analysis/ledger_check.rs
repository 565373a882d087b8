//! Checks that every node has every acknowledged record exactly once. The drill and the simulation
//! share this check.

use std::collections::HashMap;

use stegcluster_api::ident::RecordId;
use stegcluster_types::Digest;

/// How many examples of each kind the report lists. The rest are only counted.
const EXAMPLES_MAX: u64 = 5;

/// An acknowledged record, with the digest that the client received.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AckedWrite {
    /// The id under which every ledger must list the record.
    pub id: RecordId,
    /// The `stego_sha256` that the record must have.
    pub digest: Digest,
}

/// All records that one node lists.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LedgerDump {
    /// The node's address, for messages.
    pub node: String,
    /// The id and the `stego_sha256` of each record, including any duplicates.
    pub entries: Vec<(RecordId, Digest)>,
}

/// The result of comparing all ledgers with the acknowledged writes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LedgerCheck {
    /// Acknowledged records. A record that was acknowledged twice counts once.
    pub acked: u64,
    /// Acknowledged records that are missing on at least one node.
    pub lost: u64,
    /// Records that one node lists twice, that have different digests on two nodes, or whose digest
    /// is not the one that the client received.
    pub duplicated: u64,
    /// Descriptions of the first few lost and duplicated records.
    pub examples: Vec<String>,
}

impl LedgerCheck {
    /// Returns true if no record was lost or duplicated.
    pub fn is_clean(&self) -> bool {
        self.lost == 0 && self.duplicated == 0
    }

    fn add_lost(&mut self, message: impl FnOnce() -> String) {
        self.lost += 1;
        self.examples.extend((self.lost <= EXAMPLES_MAX).then(message));
    }

    fn add_duplicate(&mut self, message: impl FnOnce() -> String) {
        self.duplicated += 1;
        self.examples.extend((self.duplicated <= EXAMPLES_MAX).then(message));
    }
}

/// Checks every record on every node. Unacknowledged records may be missing, but not duplicated.
pub fn check(acked: &[AckedWrite], ledgers: &[LedgerDump]) -> LedgerCheck {
    let mut result = LedgerCheck::default();
    let indexed: Vec<HashMap<&RecordId, (Digest, u32)>> = ledgers.iter().map(index).collect();
    let mut digests: HashMap<&RecordId, Digest> = HashMap::new();
    for AckedWrite { id, digest } in acked {
        if *digests.entry(id).or_insert(*digest) != *digest {
            result.add_duplicate(|| format!("{id} was acknowledged with two digests"));
        }
    }
    result.acked = digests.len() as u64;

    let missing_on = |id: &RecordId| {
        let pairs = ledgers.iter().zip(&indexed);
        pairs.filter(|(_, ledger)| !ledger.contains_key(id)).map(|(l, _)| l.node.as_str()).collect()
    };
    let mut ids: Vec<&RecordId> = digests.keys().copied().collect();
    ids.sort_unstable();
    for id in ids {
        let nodes: Vec<&str> = missing_on(id);
        if ledgers.is_empty() || !nodes.is_empty() {
            result.add_lost(|| format!("{id} was acknowledged and is not on {}", nodes.join(", ")));
        }
    }

    let mut all: Vec<&RecordId> = indexed.iter().flat_map(HashMap::keys).copied().collect();
    all.sort_unstable();
    all.dedup();
    for id in all {
        let copies: Vec<(Digest, u32)> =
            indexed.iter().filter_map(|ledger| ledger.get(id)).copied().collect();
        let expected = digests.get(id).copied().or(copies.first().map(|(digest, _)| *digest));
        if copies.iter().any(|(_, count)| *count > 1) {
            result.add_duplicate(|| format!("{id} is listed more than once by a node"));
        } else if copies.iter().any(|(digest, _)| Some(*digest) != expected) {
            result.add_duplicate(|| format!("{id} has the wrong digest"));
        }
    }
    result
}

/// Maps each id to its first digest and its number of occurrences.
fn index(ledger: &LedgerDump) -> HashMap<&RecordId, (Digest, u32)> {
    let mut index: HashMap<&RecordId, (Digest, u32)> = HashMap::new();
    for (id, digest) in &ledger.entries {
        index.entry(id).or_insert((*digest, 0)).1 += 1;
    }
    index
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(text: &str) -> RecordId {
        text.parse().unwrap()
    }

    fn acks() -> Vec<AckedWrite> {
        ["a", "b"]
            .map(|name| AckedWrite { id: id(name), digest: Digest::sha256(name.as_bytes()) })
            .into()
    }

    fn ledgers() -> Vec<LedgerDump> {
        let entries: Vec<_> =
            ["a", "b", "unknown"].map(|name| (id(name), Digest::sha256(name.as_bytes()))).into();
        ["n1", "n2", "n3"]
            .map(|node| LedgerDump { node: node.into(), entries: entries.clone() })
            .into()
    }

    fn check_with(mutate: impl FnOnce(&mut Vec<LedgerDump>)) -> LedgerCheck {
        let mut ledgers = ledgers();
        mutate(&mut ledgers);
        check(&acks(), &ledgers)
    }

    #[test]
    fn unacknowledged_records_may_be_missing() {
        let result = check_with(|_| {});
        assert!(result.is_clean() && result.examples.is_empty());
        assert_eq!(result.acked, 2);
        let one_has_more = check_with(|ledgers| ledgers[0].entries.truncate(2));
        assert!(one_has_more.is_clean());
    }

    #[test]
    fn detects_loss_on_a_single_node() {
        let result = check_with(|ledgers| drop(ledgers[2].entries.remove(1)));
        assert_eq!((result.lost, result.duplicated), (1, 0));
        assert_eq!(result.examples, ["b was acknowledged and is not on n3"]);
        assert_eq!(check(&acks(), &[]).lost, 2);
    }

    #[test]
    fn detects_duplicate() {
        let result = check_with(|ledgers| {
            let duplicate = ledgers[1].entries[0].clone();
            ledgers[1].entries.push(duplicate);
        });
        assert_eq!((result.lost, result.duplicated), (0, 1));
    }

    #[test]
    fn detects_changed_digest_on_one_or_all_nodes() {
        let other = Digest::sha256(b"other");
        let one = check_with(|ledgers| ledgers[1].entries[0].1 = other);
        let all = check_with(|ledgers| ledgers.iter_mut().for_each(|l| l.entries[0].1 = other));
        let unacked = check_with(|ledgers| ledgers[2].entries[2].1 = other);
        for result in [one, all, unacked] {
            assert_eq!((result.lost, result.duplicated), (0, 1), "{:?}", result.examples);
        }
    }

    #[test]
    fn detects_id_acknowledged_with_two_digests() {
        let mut acked = acks();
        acked.push(AckedWrite { id: id("a"), digest: Digest::sha256(b"other") });
        let result = check(&acked, &ledgers());
        assert_eq!((result.acked, result.duplicated), (2, 1));
    }
}
