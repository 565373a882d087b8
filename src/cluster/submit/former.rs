//! Limits what a removed node can do while it drains its journal.

use stegcluster_api::ident::NodeName;
use stegcluster_api::record::{Durability, Record};
use stegcluster_types::Method;

use crate::peer::routes::Rejection;
use crate::raft::Consensus;

/// Succeeds if the leader `consensus` may commit `records` for the non-member `sender`. The state
/// machine cannot check this, because it must apply a record as version 0.1.0 does.
pub(super) async fn check_drain(
    consensus: &Consensus,
    sender: &NodeName,
    records: Vec<Record>,
) -> Result<Vec<Record>, Rejection> {
    check_records(sender, &records)?;
    // A new leader may not have applied all committed records yet.
    let index = consensus.read_index().await.map_err(Rejection::unavailable)?;
    consensus.wait_applied(index).await.map_err(Rejection::unavailable)?;
    let ledger = consensus.ledger();
    let check = move || match ledger.find_takeover(&records).map_err(Rejection::unavailable)? {
        None => Ok(records),
        Some(id) => Err(Rejection::forbidden(format!(
            "record {id} has the watermark or the file of another record"
        ))),
    };
    consensus.rt().blocking(check).await
}

/// Succeeds if the journal of `sender` could contain all `records`.
fn check_records(sender: &NodeName, records: &[Record]) -> Result<(), Rejection> {
    let is_ordinary = |record: &Record| {
        record.node == *sender
            && record.durability == Durability::Local
            && record.method != Method::Erasure
            && Record { test_run: None, ..record.clone() }.validate().is_ok()
    };
    if records.iter().all(is_ordinary) {
        return Ok(());
    }
    let reason = format!("{sender} is not a member, and may only drain its own solo-mode records");
    Err(Rejection::forbidden(reason))
}

/// Returns a stand-in for `stored`, the ledger's record with the id of `sent`. It shows only
/// whether the two have the same token and the same content, which a drain must know.
pub(super) fn conceal(stored: &Record, sent: Record) -> Record {
    if stored.is_same_embed(&sent) {
        return sent;
    }
    let secret_bytes = sent.secret_bytes.wrapping_add(1);
    Record { by: stored.by.clone(), secret_bytes, ..sent }
}

#[cfg(test)]
#[cfg(not(feature = "simulation"))]
mod tests {
    use stegcluster_fixtures::records::{mark_record, record};

    use super::*;
    use crate::ledger::Command;
    use crate::ledger::restore::tests::erasure_of;
    use crate::raft::testing::single_node;

    #[test]
    fn removed_node_drains_only_its_own_ordinary_records() {
        let own = Record { durability: Durability::Local, ..record("a", "a") };
        let sender = own.node.clone();
        assert!(check_records(&sender, std::slice::from_ref(&own)).is_ok());
        for other in [
            Record { node: "other".parse().unwrap(), ..own.clone() },
            Record { durability: Durability::Quorum, ..own.clone() },
            Record { durability: Durability::Local, ..erasure_of("a") },
            Record { erasure: erasure_of("a").erasure, ..own.clone() },
            Record { mark: mark_record("a", "anna").mark, ..own.clone() },
        ] {
            assert!(check_records(&sender, &[own.clone(), other]).is_err());
        }
    }

    #[test]
    fn removed_node_cannot_read_a_record_by_its_id() {
        let stored = record("a", "private");
        let sent = record("a", "guess");
        let shown = conceal(&stored, sent.clone());
        assert!(!shown.is_same_embed(&sent) && shown.stego_sha256 != stored.stego_sha256);
        assert!(conceal(&stored, stored.clone()).is_same_embed(&stored));
    }

    #[tokio::test]
    async fn removed_node_cannot_take_over_a_copy() {
        let consensus = single_node().await;
        let solo = |id, name| Record { durability: Durability::Local, ..mark_record(id, name) };
        let anna = solo("m", "anna");
        consensus.propose(Command::Put { record: anna.clone() }).await.unwrap();
        let bob = solo("a", "bob");
        for (record, is_accepted) in [
            (Record { mark: solo("m", "bob").mark, ..bob.clone() }, false),
            (Record { stego_sha256: anna.stego_sha256, ..bob.clone() }, false),
            (Record { durability: Durability::Local, ..record("a", "m") }, false),
            (anna.clone(), true),
            (bob, true),
        ] {
            let checked = check_drain(&consensus, &anna.node, vec![record.clone()]).await;
            assert_eq!(checked.is_ok(), is_accepted, "{record:?}");
        }
    }
}
