//! Reads the whole ledger from every node, and checks that it has every acknowledged record exactly
//! once.

use std::collections::HashMap;

use super::history::Acked;
use crate::api::codec::{Consistency, RecordsResponse};
use crate::ident::RecordId;
use crate::limits::RECORDS_PAGE_MAX;
use crate::record::Digest;
use crate::tools::client::{Client, Server};

/// How many examples of each kind the report lists. The rest are only counted.
const EXAMPLES_MAX: u64 = 5;

/// All records that one node lists.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listing {
    pub node: String,
    pub entries: Vec<(RecordId, Digest)>,
}

/// The result of the check. All counts are of records, not of nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Verdict {
    /// Acknowledged records. A record that was acknowledged twice counts once.
    pub acked: u64,
    /// Acknowledged records that are missing on at least one node.
    pub lost: u64,
    /// Records that one node lists twice, that have different digests on two nodes, or whose digest
    /// is not the one that the client received.
    pub duplicated: u64,
    /// The first few lost and doubled records, with a sentence for each.
    pub examples: Vec<String>,
}

impl Verdict {
    pub fn is_clean(&self) -> bool {
        self.lost == 0 && self.duplicated == 0
    }

    fn lose(&mut self, sentence: impl FnOnce() -> String) {
        self.lost += 1;
        self.examples.extend((self.lost <= EXAMPLES_MAX).then(sentence));
    }

    fn double(&mut self, sentence: impl FnOnce() -> String) {
        self.duplicated += 1;
        self.examples.extend((self.duplicated <= EXAMPLES_MAX).then(sentence));
    }
}

/// Checks every record on every node. Unacknowledged records may be missing, but not doubled.
pub fn check(acked: &[Acked], listings: &[Listing]) -> Verdict {
    let mut verdict = Verdict::default();
    let indexed: Vec<HashMap<&RecordId, (Digest, u32)>> = listings.iter().map(index).collect();
    let mut told: HashMap<&RecordId, Digest> = HashMap::new();
    for Acked { id, digest } in acked {
        if *told.entry(id).or_insert(*digest) != *digest {
            verdict.double(|| format!("{id} was acknowledged with two digests"));
        }
    }
    verdict.acked = told.len() as u64;

    let missing_on = |id: &RecordId| {
        let pairs = listings.iter().zip(&indexed);
        pairs.filter(|(_, ledger)| !ledger.contains_key(id)).map(|(l, _)| l.node.as_str()).collect()
    };
    let mut ids: Vec<&RecordId> = told.keys().copied().collect();
    ids.sort_unstable();
    for id in ids {
        let nodes: Vec<&str> = missing_on(id);
        if listings.is_empty() || !nodes.is_empty() {
            verdict.lose(|| format!("{id} was acknowledged and is not on {}", nodes.join(", ")));
        }
    }

    let mut all: Vec<&RecordId> = indexed.iter().flat_map(HashMap::keys).copied().collect();
    all.sort_unstable();
    all.dedup();
    for id in all {
        let found: Vec<(Digest, u32)> =
            indexed.iter().filter_map(|ledger| ledger.get(id)).copied().collect();
        let expected = told.get(id).copied().or(found.first().map(|(digest, _)| *digest));
        if found.iter().any(|(_, times)| *times > 1) {
            verdict.double(|| format!("{id} is listed more than once by a node"));
        } else if found.iter().any(|(digest, _)| Some(*digest) != expected) {
            verdict.double(|| format!("{id} has another digest than it should"));
        }
    }
    verdict
}

/// Returns each id with its digest and how often it is listed. If an id has two digests, the first
/// is kept: being listed twice is already an error.
fn index(listing: &Listing) -> HashMap<&RecordId, (Digest, u32)> {
    let mut index: HashMap<&RecordId, (Digest, u32)> = HashMap::new();
    for (id, digest) in &listing.entries {
        index.entry(id).or_insert((*digest, 0)).1 += 1;
    }
    index
}

/// Returns every node's own copy of the ledger. A linearizable read first ensures that the copy has
/// all acknowledged records. The pages are then stale reads, which return exactly what the node
/// itself holds.
///
/// # Errors
/// A sentence that explains the problem.
pub(super) fn read_all(client: &Client) -> Result<Vec<Listing>, String> {
    // Send a linearizable read to every node before listing any node. A node that worked alone
    // answers this read only after it has added its journal to the ledger. A node that was listed
    // earlier would seem to miss these records.
    client.servers().iter().try_for_each(|server| settle(client, server))?;
    client.servers().iter().map(|server| read(client, server)).collect()
}

fn settle(client: &Client, server: &Server) -> Result<(), String> {
    page(client, server, None, 1, Consistency::Linearizable).map(drop)
}

fn page(
    client: &Client,
    server: &Server,
    after: Option<&RecordId>,
    limit: usize,
    consistency: Consistency,
) -> Result<RecordsResponse, String> {
    let read = || client.records_of(server, after, limit, consistency);
    // Retry once: a connection that was kept alive across the node's restart fails at its first
    // use.
    read().or_else(|_| read()).map_err(|error| error.to_string())
}

fn read(client: &Client, server: &Server) -> Result<Listing, String> {
    settle(client, server)?;
    let mut entries = Vec::new();
    let mut after = None;
    loop {
        let answer = page(client, server, after.as_ref(), RECORDS_PAGE_MAX, Consistency::Stale)?;
        let found = answer.records.into_iter().map(|view| view.record);
        entries.extend(found.map(|record| (record.id, record.stego_sha256)));
        match answer.next {
            // Stop if `next` does not advance; otherwise this loop would never end.
            Some(next) if after.as_ref() != Some(&next) => after = Some(next),
            _ => break,
        }
    }
    Ok(Listing { node: server.address().to_owned(), entries })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(text: &str) -> RecordId {
        text.parse().unwrap()
    }

    fn told() -> Vec<Acked> {
        ["a", "b"].map(|name| Acked { id: id(name), digest: Digest::of(name.as_bytes()) }).into()
    }

    fn listings() -> Vec<Listing> {
        let entries: Vec<_> =
            ["a", "b", "unknown"].map(|name| (id(name), Digest::of(name.as_bytes()))).into();
        ["n1", "n2", "n3"]
            .map(|node| Listing { node: node.into(), entries: entries.clone() })
            .into()
    }

    fn judge(plant: impl FnOnce(&mut Vec<Listing>)) -> Verdict {
        let mut listings = listings();
        plant(&mut listings);
        check(&told(), &listings)
    }

    #[test]
    fn whole_ledgers_are_clean_and_unacknowledged_records_are_no_matter() {
        let verdict = judge(|_| {});
        assert!(verdict.is_clean() && verdict.examples.is_empty());
        assert_eq!(verdict.acked, 2);
        let one_has_more = judge(|listings| listings[0].entries.truncate(2));
        assert!(one_has_more.is_clean());
    }

    #[test]
    fn a_planted_loss_on_a_single_node_is_caught() {
        let verdict = judge(|listings| drop(listings[2].entries.remove(1)));
        assert_eq!((verdict.lost, verdict.duplicated), (1, 0));
        assert_eq!(verdict.examples, ["b was acknowledged and is not on n3"]);
        assert_eq!(check(&told(), &[]).lost, 2);
    }

    #[test]
    fn a_planted_duplicate_is_caught() {
        let verdict = judge(|listings| {
            let again = listings[1].entries[0].clone();
            listings[1].entries.push(again);
        });
        assert_eq!((verdict.lost, verdict.duplicated), (0, 1));
    }

    #[test]
    fn a_planted_change_is_caught_whether_on_one_node_or_on_all() {
        let other = Digest::of(b"other");
        let one = judge(|listings| listings[1].entries[0].1 = other);
        let all = judge(|listings| listings.iter_mut().for_each(|l| l.entries[0].1 = other));
        let never_told = judge(|listings| listings[2].entries[2].1 = other);
        for verdict in [one, all, never_told] {
            assert_eq!((verdict.lost, verdict.duplicated), (0, 1), "{:?}", verdict.examples);
        }
    }

    #[test]
    fn an_id_acknowledged_with_two_digests_is_caught() {
        let mut acked = told();
        acked.push(Acked { id: id("a"), digest: Digest::of(b"other") });
        let verdict = check(&acked, &listings());
        assert_eq!((verdict.acked, verdict.duplicated), (2, 1));
    }
}
