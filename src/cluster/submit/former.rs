//! Limits what a removed node can do while it drains its journal.

use stegcluster_api::ident::NodeName;
use stegcluster_api::record::{Durability, Record};
use stegcluster_types::Method;

use crate::peer::routes::Rejection;

/// Succeeds if the journal of `sender` could contain all `records`.
pub(super) fn check_records(sender: &NodeName, records: &[Record]) -> Result<(), Rejection> {
    let is_ordinary = |record: &Record| {
        record.node == *sender
            && record.durability == Durability::Local
            && record.method != Method::Erasure
            && record.erasure.is_none()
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
    use stegcluster_fixtures::records::record;

    use super::*;

    #[test]
    fn removed_node_drains_only_its_own_ordinary_records() {
        let own = Record { durability: Durability::Local, ..record("a", "a") };
        let sender = own.node.clone();
        assert!(check_records(&sender, std::slice::from_ref(&own)).is_ok());
        for other in [
            Record { node: "other".parse().unwrap(), ..own.clone() },
            Record { durability: Durability::Quorum, ..own.clone() },
            Record { method: Method::Erasure, ..own.clone() },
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
}
