//! Checks whether the ledger was linearizable, using the operations that clients recorded. (M.
//! Herlihy, J. Wing, "Linearizability: A Correctness Condition for Concurrent Objects", 1990.)
//!
//! The ledger is a map from ids to records, and each operation of a drill uses one id. So each id
//! can be checked alone (locality, section 3.1 of the same paper). An id is written once and keeps
//! its first record forever. So its history is linearizable if there is a moment at which the
//! record can have appeared.
//!
//! - An acknowledged write took effect between its call and its answer.
//! - A write of unknown outcome took effect at any time after its call, or never.
//! - A write that one node acknowledged alone took effect at any time after its call: the other
//!   nodes show it once a quorum is back.
//! - A failed write had no effect. If a read finds its record, that is an error.
//! - A read without an answer is ignored.

use std::collections::BTreeMap;
use std::time::Duration;

use super::history::{Act, Ended, Operation};
use crate::ident::RecordId;

/// How many examples the report lists. The rest are only counted.
const EXAMPLES_MAX: usize = 5;

/// The result of the check.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Linear {
    /// Operations with a known answer.
    pub checked: u64,
    /// How many of the checked operations were reads.
    pub reads: u64,
    /// Records whose history is not linearizable.
    pub missed: u64,
    /// The first few records whose history is not linearizable, a sentence each.
    pub examples: Vec<String>,
}

impl Linear {
    /// Returns true if there were reads to check and no record failed the check.
    pub fn holds(&self) -> bool {
        self.reads > 0 && self.missed == 0
    }
}

/// Checks the history of every record in `operations`.
pub fn check(operations: &[Operation]) -> Linear {
    let mut by_id: BTreeMap<&RecordId, Vec<&Operation>> = BTreeMap::new();
    for operation in operations {
        by_id.entry(&operation.id).or_default().push(operation);
    }
    let mut linear = Linear::default();
    for (id, operations) in by_id {
        let is_read = |operation: &&&Operation| matches!(operation.result, Ended::Found { .. });
        let answered = |operation: &&&Operation| {
            matches!(operation.result, Ended::Ok { .. } | Ended::Found { .. })
        };
        linear.reads += operations.iter().filter(is_read).count() as u64;
        linear.checked += operations.iter().filter(answered).count() as u64;
        if !is_linearizable(&operations) {
            linear.missed += 1;
            if linear.examples.len() < EXAMPLES_MAX {
                linear.examples.push(example(id, &operations));
            }
        }
    }
    linear
}

/// Returns true if all operations agree on the record, and there is a moment at which it can have
/// appeared. That moment must be after the first write began, and after the start of every read
/// that did not find the record. It must be before the end of every read that found the record, and
/// of every write that a quorum acknowledged.
fn is_linearizable(operations: &[&Operation]) -> bool {
    let mut digests = Vec::new();
    let (mut first_write, mut last_miss) = (Duration::MAX, Duration::ZERO);
    let mut there_by = Duration::MAX;
    for operation in operations {
        match &operation.result {
            Ended::Ok { digest, local } => {
                digests.push(digest);
                first_write = first_write.min(operation.called);
                if !local {
                    there_by = there_by.min(operation.ended);
                }
            }
            Ended::Found { digest: Some(digest) } => {
                digests.push(digest);
                there_by = there_by.min(operation.ended);
            }
            Ended::Found { digest: None } => last_miss = last_miss.max(operation.called),
            Ended::Unknown { .. } => first_write = first_write.min(operation.called),
            Ended::Failed { .. } => {}
        }
    }
    let agree = digests.windows(2).all(|pair| pair[0] == pair[1]);
    agree && first_write.max(last_miss) <= there_by
}

fn example(id: &RecordId, operations: &[&Operation]) -> String {
    let mut operations = operations.to_vec();
    operations.sort_by_key(|operation| operation.called);
    let told = |operation: &&Operation| {
        let ms = |at: Duration| format!("{:.1}", at.as_secs_f64() * 1e3);
        let how = match &operation.result {
            Ended::Ok { local: true, .. } => "written on one node",
            Ended::Ok { .. } => "written",
            Ended::Found { digest: Some(_) } => "read",
            Ended::Found { digest: None } => "read as missing",
            Ended::Failed { .. } if operation.act == Act::Read => "read failed",
            Ended::Failed { .. } => "write failed",
            Ended::Unknown { .. } => "write of unknown outcome",
        };
        let server =
            operation.server.map_or(String::new(), |number| format!(" at #{}", number + 1));
        format!("{how}{server} ({} to {} ms)", ms(operation.called), ms(operation.ended))
    };
    let told: Vec<String> = operations.iter().map(told).collect();
    format!("{id} is not linearizable: {}", told.join(", "))
}

#[cfg(test)]
mod tests {
    use super::super::history::Part;
    use super::*;
    use crate::record::Digest;

    /// Returns an operation on record `a`. The times are in milliseconds.
    fn operation(called: u64, ended: u64, result: Ended) -> Operation {
        let act = if matches!(result, Ended::Found { .. }) { Act::Read } else { Act::Commit };
        Operation {
            part: Part::Load,
            server: Some(0),
            act,
            id: "a".parse().unwrap(),
            called: Duration::from_millis(called),
            ended: Duration::from_millis(ended),
            attempts: 1,
            result,
        }
    }

    fn digest() -> Digest {
        Digest::of(b"a")
    }

    fn put(called: u64, ended: u64) -> Operation {
        operation(called, ended, Ended::Ok { digest: digest(), local: false })
    }

    fn found(called: u64, ended: u64) -> Operation {
        operation(called, ended, Ended::Found { digest: Some(digest()) })
    }

    fn missing(called: u64, ended: u64) -> Operation {
        operation(called, ended, Ended::Found { digest: None })
    }

    fn unknown(called: u64, ended: u64) -> Operation {
        operation(called, ended, Ended::Unknown { cause: "cut".into() })
    }

    #[test]
    fn reads_during_a_write_may_go_either_way_but_not_back() {
        let holds = |operations: &[Operation]| check(operations).missed == 0;
        assert!(holds(&[
            put(10, 20),
            missing(0, 5),
            missing(11, 12),
            found(13, 14),
            found(30, 31)
        ]));
        assert!(!holds(&[put(10, 20), found(11, 12), missing(13, 14)]), "it was there before");
    }

    #[test]
    fn a_planted_stale_read_is_caught() {
        let failed = Ended::Failed { cause: "busy".into() };
        let failed = Operation { act: Act::Read, ..operation(1, 2, failed) };
        let linear = check(&[put(10, 20), missing(25, 30), failed]);
        assert_eq!((linear.missed, linear.reads, linear.checked, linear.holds()), (1, 1, 2, false));
        assert!(linear.examples[0].contains("read as missing at #1 (25.0 to 30.0 ms)"));
        assert!(linear.examples[0].contains("read failed at #1 (1.0 to 2.0 ms)"));
        let other = operation(25, 30, Ended::Found { digest: Some(Digest::of(b"b")) });
        assert_eq!(check(&[put(10, 20), other]).missed, 1, "another digest");
    }

    #[test]
    fn a_write_of_unknown_outcome_takes_effect_late_or_never() {
        let holds = |operations: &[Operation]| check(operations).missed == 0;
        assert!(holds(&[unknown(10, 20), missing(25, 30)]), "never");
        assert!(holds(&[unknown(10, 20), missing(25, 30), found(40, 50)]), "late");
        assert!(!holds(&[unknown(10, 20), found(25, 30), missing(40, 50)]), "and stays");
        assert!(!holds(&[unknown(10, 20), found(1, 5)]), "not before its call");
    }

    #[test]
    fn what_failed_or_was_never_written_cannot_be_read() {
        let failed = operation(10, 20, Ended::Failed { cause: "busy".into() });
        assert_eq!(check(&[failed.clone(), missing(30, 40)]).missed, 0);
        assert_eq!(check(&[failed, found(30, 40)]).missed, 1);
        assert_eq!(check(&[found(30, 40)]).missed, 1);
    }

    #[test]
    fn what_one_node_acknowledged_alone_may_show_later() {
        let local = operation(10, 20, Ended::Ok { digest: digest(), local: true });
        assert_eq!(check(&[local.clone(), missing(30, 40), found(50, 60)]).missed, 0);
        assert_eq!(check(&[local, found(50, 60), missing(70, 80)]).missed, 1);
    }

    #[test]
    fn nothing_checked_is_nothing_shown() {
        assert!(!check(&[]).holds());
        assert!(!check(&[put(0, 1)]).holds());
        assert!(check(&[put(0, 1), found(2, 3)]).holds());
    }
}
