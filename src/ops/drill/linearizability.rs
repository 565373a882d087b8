//! Checks whether the ledger was linearizable, using the operations that clients recorded. (M.
//! Herlihy, J. Wing, "Linearizability: A Correctness Condition for Concurrent Objects", 1990.)
//!
//! Each id is a write-once register, and each operation uses one id, so ids can be checked
//! independently (locality, section 3.1). An id's history is linearizable if its write has a valid
//! linearization point.
//!
//! - An acknowledged write took effect between its invocation and its completion.
//! - A write of unknown outcome took effect at any time after its invocation, or never.
//! - So did an embed without a record, which may have been waiting for its commit when solo mode
//!   began.
//! - A failed write had no effect, so no read may find its record.
//! - A failed read is ignored.

use std::collections::BTreeMap;
use std::time::Duration;

use stegcluster_api::ident::RecordId;

use super::history::{OpKind, OpResult, Operation};

/// How many examples the report lists. The rest are only counted.
const EXAMPLES_MAX: usize = 5;

/// The result of the linearizability check.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LinearizabilityCheck {
    /// Number of successful operations checked.
    pub checked: u64,
    /// How many of the checked operations were reads.
    pub reads: u64,
    /// Records whose history is not linearizable.
    pub violations: u64,
    /// Descriptions of the first few violations.
    pub examples: Vec<String>,
}

impl LinearizabilityCheck {
    /// Returns true if there were reads to check and no record failed the check.
    pub fn is_valid(&self) -> bool {
        self.reads > 0 && self.violations == 0
    }
}

/// Checks the history of every record in `operations`.
pub fn check(operations: &[Operation]) -> LinearizabilityCheck {
    let mut by_id: BTreeMap<&RecordId, Vec<&Operation>> = BTreeMap::new();
    for op in operations {
        by_id.entry(&op.id).or_default().push(op);
    }
    let mut result = LinearizabilityCheck::default();
    for (id, operations) in by_id {
        let is_read = |op: &&&Operation| matches!(op.result, OpResult::Read { .. });
        let is_determinate =
            |op: &&&Operation| matches!(op.result, OpResult::Ok { .. } | OpResult::Read { .. });
        result.reads += operations.iter().filter(is_read).count() as u64;
        result.checked += operations.iter().filter(is_determinate).count() as u64;
        if !is_linearizable(&operations) {
            result.violations += 1;
            if result.examples.len() < EXAMPLES_MAX {
                result.examples.push(counterexample(id, &operations));
            }
        }
    }
    result
}

/// Returns true if all operations agree on the digest and the write has a linearization point:
/// - after the invocation of the first write, and of every read that missed the record;
/// - before the completion of every acknowledged write, and of every read that found the record.
fn is_linearizable(operations: &[&Operation]) -> bool {
    let mut digests = Vec::new();
    let mut first_write = Duration::MAX;
    let mut last_miss = Duration::ZERO;
    let mut visible_by = Duration::MAX;
    for op in operations {
        match &op.result {
            OpResult::Ok { digest } => {
                digests.push(digest);
                first_write = first_write.min(op.invoked);
                visible_by = visible_by.min(op.completed);
            }
            OpResult::Read { digest: Some(digest) } => {
                digests.push(digest);
                visible_by = visible_by.min(op.completed);
            }
            OpResult::Read { digest: None } => last_miss = last_miss.max(op.invoked),
            OpResult::NoRecord | OpResult::Unknown { .. } => {
                first_write = first_write.min(op.invoked)
            }
            OpResult::Failed { .. } => {}
        }
    }
    let agree = digests.windows(2).all(|pair| pair[0] == pair[1]);
    agree && first_write.max(last_miss) <= visible_by
}

fn counterexample(id: &RecordId, operations: &[&Operation]) -> String {
    let mut operations = operations.to_vec();
    operations.sort_by_key(|op| op.invoked);
    let describe = |op: &&Operation| {
        let ms = |at: Duration| format!("{:.1}", at.as_secs_f64() * 1e3);
        let outcome = match &op.result {
            OpResult::NoRecord => "embedded without a record",
            OpResult::Ok { .. } => "written",
            OpResult::Read { digest: Some(_) } => "read",
            OpResult::Read { digest: None } => "read as missing",
            OpResult::Failed { .. } if op.kind == OpKind::Read => "read failed",
            OpResult::Failed { .. } => "write failed",
            OpResult::Unknown { .. } => "write of unknown outcome",
        };
        let server = op.server.map_or(String::new(), |index| format!(" at #{}", index + 1));
        format!("{outcome}{server} ({} to {} ms)", ms(op.invoked), ms(op.completed))
    };
    let steps: Vec<String> = operations.iter().map(describe).collect();
    format!("{id} is not linearizable: {}", steps.join(", "))
}

#[cfg(test)]
mod tests {
    use stegcluster_types::Digest;

    use super::super::history::ClientRole;
    use super::*;

    /// Returns an operation on record `a`. The times are in milliseconds.
    fn operation(invoked: u64, completed: u64, result: OpResult) -> Operation {
        let kind =
            if matches!(result, OpResult::Read { .. }) { OpKind::Read } else { OpKind::Commit };
        Operation {
            role: ClientRole::Load,
            server: Some(0),
            kind,
            id: "a".parse().unwrap(),
            invoked: Duration::from_millis(invoked),
            completed: Duration::from_millis(completed),
            attempts: 1,
            result,
        }
    }

    fn digest() -> Digest {
        Digest::sha256(b"a")
    }

    fn put(invoked: u64, completed: u64) -> Operation {
        operation(invoked, completed, OpResult::Ok { digest: digest() })
    }

    fn found(invoked: u64, completed: u64) -> Operation {
        operation(invoked, completed, OpResult::Read { digest: Some(digest()) })
    }

    fn missing(invoked: u64, completed: u64) -> Operation {
        operation(invoked, completed, OpResult::Read { digest: None })
    }

    fn unknown(invoked: u64, completed: u64) -> Operation {
        operation(invoked, completed, OpResult::Unknown { cause: "reset".into() })
    }

    #[test]
    fn concurrent_reads_must_be_monotonic() {
        let is_valid = |operations: &[Operation]| check(operations).violations == 0;
        assert!(is_valid(&[
            put(10, 20),
            missing(0, 5),
            missing(11, 12),
            found(13, 14),
            found(30, 31)
        ]));
        assert!(!is_valid(&[put(10, 20), found(11, 12), missing(13, 14)]), "a read saw it earlier");
    }

    #[test]
    fn detects_stale_read() {
        let failed = OpResult::Failed { cause: "busy".into() };
        let failed = Operation { kind: OpKind::Read, ..operation(1, 2, failed) };
        let result = check(&[put(10, 20), missing(25, 30), failed]);
        assert_eq!(
            (result.violations, result.reads, result.checked, result.is_valid()),
            (1, 1, 2, false)
        );
        assert!(result.examples[0].contains("read as missing at #1 (25.0 to 30.0 ms)"));
        assert!(result.examples[0].contains("read failed at #1 (1.0 to 2.0 ms)"));
        let other = operation(25, 30, OpResult::Read { digest: Some(Digest::sha256(b"b")) });
        assert_eq!(check(&[put(10, 20), other]).violations, 1, "another digest");
    }

    #[test]
    fn a_write_of_unknown_outcome_takes_effect_late_or_never() {
        let is_valid = |operations: &[Operation]| check(operations).violations == 0;
        assert!(is_valid(&[unknown(10, 20), missing(25, 30)]), "never");
        assert!(is_valid(&[unknown(10, 20), missing(25, 30), found(40, 50)]), "late");
        assert!(!is_valid(&[unknown(10, 20), found(25, 30), missing(40, 50)]), "and stays");
        assert!(!is_valid(&[unknown(10, 20), found(1, 5)]), "not before its invocation");
    }

    #[test]
    fn detects_read_of_failed_or_unwritten_record() {
        let failed = operation(10, 20, OpResult::Failed { cause: "busy".into() });
        assert_eq!(check(&[failed.clone(), missing(30, 40)]).violations, 0);
        assert_eq!(check(&[failed, found(30, 40)]).violations, 1);
        assert_eq!(check(&[found(30, 40)]).violations, 1);
    }

    #[test]
    fn embed_without_a_record_takes_effect_late_or_never() {
        let embed = operation(10, 20, OpResult::NoRecord);
        assert_eq!(check(&[embed.clone(), missing(30, 40)]).violations, 0);
        assert_eq!(check(&[embed.clone(), missing(30, 40), found(50, 60)]).violations, 0);
        assert_eq!(check(&[embed, found(50, 60), missing(70, 80)]).violations, 1);
    }

    #[test]
    fn history_without_reads_is_not_valid() {
        assert!(!check(&[]).is_valid());
        assert!(!check(&[put(0, 1)]).is_valid());
        assert!(check(&[put(0, 1), found(2, 3)]).is_valid());
    }
}
