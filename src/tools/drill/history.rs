//! Records every operation of every client of a drill: the request, its time, and how it ended.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use serde::Serialize;

use crate::clock::{self, Instant};
use crate::ident::RecordId;
use crate::record::Digest;

/// Clients read only the newest records, at most this many. The number is small, so that each
/// record is read often while it is new.
const RECENT_MAX: usize = 24;

/// The kind of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Act {
    /// Hide a secret in a picture, and store its record.
    Embed,
    /// Store a record without a picture.
    Commit,
    /// Read a record linearizably.
    Read,
}

/// Who sent the request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Part {
    /// A client of the load.
    Load,
    /// The drill itself, to measure the failover.
    Probe,
    /// A client that reads what the others write.
    Reader,
}

/// How an operation ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(tag = "outcome", rename_all = "lowercase")]
pub enum Ended {
    /// A write was acknowledged with this digest. `local` means that one node alone acknowledged
    /// it, so the other nodes may show it later.
    Ok { digest: Digest, local: bool },
    /// A read was answered with the record's digest, or with `None` if there is no such record.
    Found { digest: Option<Digest> },
    /// A write was refused or never sent, so it had no effect. Or a read failed for any reason.
    Failed { cause: String },
    /// The client does not know whether the operation took effect.
    Unknown { cause: String },
}

/// One operation of one client.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Operation {
    pub part: Part,
    /// Index of the server that answered. `None` if a write of the load failed. Probes and readers
    /// use only one server, which is named here even if it did not answer.
    pub server: Option<usize>,
    pub act: Act,
    pub id: RecordId,
    /// Time since the drill began; written in microseconds.
    #[serde(rename = "called_us", serialize_with = "micros")]
    pub called: Duration,
    #[serde(rename = "ended_us", serialize_with = "micros")]
    pub ended: Duration,
    /// Number of requests sent.
    pub attempts: u32,
    #[serde(flatten)]
    pub result: Ended,
}

impl Operation {
    /// Returns true for a write of the load that was acknowledged.
    pub(super) fn is_acked_load(&self) -> bool {
        self.part == Part::Load && matches!(self.result, Ended::Ok { .. })
    }
}

fn micros<S: serde::Serializer>(time: &Duration, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_u64(u64::try_from(time.as_micros()).unwrap_or(u64::MAX))
}

/// An operation that has begun.
#[derive(Debug, Clone)]
pub(super) struct Call {
    part: Part,
    act: Act,
    pub id: RecordId,
    pub called: Instant,
}

/// An acknowledged record, with the digest that the client received.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Acked {
    pub id: RecordId,
    pub digest: Digest,
}

/// Counts the load's writes by how they ended.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct Counts {
    pub ok: u64,
    /// Does not include writes of unknown outcome.
    pub failed: u64,
    /// Writes that may or may not have taken effect.
    pub unknown: u64,
    /// Writes that needed more than one attempt. They are also counted above.
    pub retried: u64,
}

impl Counts {
    fn count(&mut self, operation: &Operation) {
        self.retried += u64::from(operation.attempts > 1);
        match operation.result {
            Ended::Ok { .. } | Ended::Found { .. } => self.ok += 1,
            Ended::Failed { .. } => self.failed += 1,
            Ended::Unknown { .. } => self.unknown += 1,
        }
    }
}

#[derive(Debug, Default)]
struct Written {
    operations: Vec<Operation>,
    counts: Counts,
    recent: VecDeque<RecordId>,
}

/// Shared by all clients of a drill.
#[derive(Debug)]
pub struct History {
    begun: Instant,
    written: Mutex<Written>,
}

impl Default for History {
    fn default() -> Self {
        Self { begun: clock::now(), written: Mutex::default() }
    }
}

impl History {
    fn written(&self) -> MutexGuard<'_, Written> {
        self.written.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes that an operation begins. Call this just before sending the request.
    pub(super) fn call(&self, part: Part, act: Act, id: RecordId) -> Call {
        if act != Act::Read {
            let mut written = self.written();
            if written.recent.len() == RECENT_MAX {
                written.recent.pop_front();
            }
            written.recent.push_back(id.clone());
        }
        Call { part, act, id, called: clock::now() }
    }

    /// Notes how an operation ended. Call this just after the answer.
    pub(super) fn end(&self, call: Call, server: Option<usize>, attempts: u32, result: Ended) {
        let now = clock::now();
        let since = |at: Instant| at.saturating_duration_since(self.begun);
        let Call { part, act, id, called } = call;
        let (called, ended) = (since(called), since(now));
        let operation = Operation { part, server, act, id, called, ended, attempts, result };
        let mut written = self.written();
        if part == Part::Load {
            written.counts.count(&operation);
        }
        written.operations.push(operation);
    }

    /// Returns one of the newest records. `draw` gets the number of records and returns an index.
    pub(super) fn recent(&self, draw: impl FnOnce(u64) -> u64) -> Option<RecordId> {
        let written = self.written();
        let drawn = draw(written.recent.len() as u64) as usize;
        written.recent.get(drawn).cloned()
    }

    pub fn counts(&self) -> Counts {
        self.written().counts
    }

    pub fn operations(&self) -> Vec<Operation> {
        self.written().operations.clone()
    }

    /// Returns when the first write of the load was acknowledged. Ignores writes that were sent
    /// before `from`.
    pub(super) fn first_answer(&self, from: Instant) -> Option<Instant> {
        let since = from.saturating_duration_since(self.begun);
        let written = self.written();
        let answered =
            |operation: &&Operation| operation.is_acked_load() && operation.called >= since;
        let first = written.operations.iter().filter(answered).map(|done| done.ended).min();
        first.map(|ended| self.begun + ended)
    }

    /// Returns the longest time without an acknowledged write of the load since `from`. A gap that
    /// began before `from`, or has not ended yet, counts in full.
    pub(super) fn longest_gap(&self, from: Instant) -> Duration {
        let written = self.written();
        let acked = written.operations.iter().filter(|operation| operation.is_acked_load());
        let acked = acked.map(|operation| self.begun + operation.ended);
        longest_gap(acked.chain([clock::now()]).collect(), from).unwrap_or_default()
    }
}

/// Returns the longest gap between two of `acks`. Only gaps that ended after `from` count. If no
/// ack came before `from`, the first gap begins at `from`.
pub(super) fn longest_gap(mut acks: Vec<Instant>, from: Instant) -> Option<Duration> {
    if acks.iter().all(|ack| *ack > from) {
        acks.push(from);
    }
    acks.sort_unstable();
    let pairs = acks.windows(2).filter(|pair| pair[1] > from);
    pairs.map(|pair| pair[1] - pair[0]).max()
}

/// Returns every record whose write was acknowledged.
pub fn acked(operations: &[Operation]) -> Vec<Acked> {
    let acked = |operation: &Operation| match operation.result {
        Ended::Ok { digest, .. } => Some(Acked { id: operation.id.clone(), digest }),
        Ended::Found { .. } | Ended::Failed { .. } | Ended::Unknown { .. } => None,
    };
    operations.iter().filter_map(acked).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_load_is_counted_and_every_acknowledgement_is_kept() {
        let history = History::default();
        let id = |text: &str| text.parse::<RecordId>().unwrap();
        let digest = Digest::of(b"x");
        let ok = Ended::Ok { digest, local: false };
        let begun = clock::now();
        for (part, name, attempts, result) in [
            (Part::Load, "a", 2, ok.clone()),
            (Part::Load, "b", 1, Ended::Unknown { cause: "cut".into() }),
            (Part::Probe, "c", 1, ok.clone()),
            (Part::Probe, "d", 1, Ended::Failed { cause: "no".into() }),
        ] {
            let call = history.call(part, Act::Commit, id(name));
            history.end(call, Some(0), attempts, result);
        }
        let counts = history.counts();
        assert_eq!(counts, Counts { ok: 1, failed: 0, unknown: 1, retried: 1 });
        let known = acked(&history.operations());
        assert_eq!(known, ["a", "c"].map(|name| Acked { id: id(name), digest }));
        assert!(history.first_answer(begun).is_some());
        assert_eq!(history.first_answer(clock::now()), None);
        assert_eq!(history.recent(|many| many - 1), Some(id("d")));
        let line = serde_json::to_value(&history.operations()[1]).unwrap();
        assert_eq!((&line["part"], &line["outcome"]), (&"load".into(), &"unknown".into()));
    }

    #[test]
    fn gap_counts_from_the_last_ack_before_the_fault() {
        let start = clock::now();
        let at = |ms| start + Duration::from_millis(ms);
        assert_eq!(
            longest_gap(vec![at(90), at(110), at(155), at(150)], at(115)),
            Some(at(40) - start)
        );
        assert_eq!(longest_gap(vec![at(30)], at(10)), Some(at(20) - start));
        assert_eq!(longest_gap(vec![at(5)], at(10)), None);
    }
}
