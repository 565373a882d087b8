//! The drill's history: the invocation, completion and result of every client operation.

use std::collections::VecDeque;
use std::time::Duration;

use parking_lot::Mutex;
use serde::Serialize;
use stegcluster_api::ident::RecordId;
use stegcluster_api::ledger_check::AckedWrite;
use stegcluster_platform::clock::{self, Instant};
use stegcluster_types::Digest;

use crate::load::series::{TimeBucket, TimeSeries};

/// Number of recent ids that readers pick from. Small, so that new records are read often.
const RECENT_MAX: usize = 24;
/// The timeline of a drill has buckets of this length, or of a multiple if it would exceed [`BUCKETS_MAX`].
const BUCKET: Duration = Duration::from_millis(100);
const BUCKETS_MAX: usize = 1200;

/// The kind of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum OpKind {
    /// Embed a secret in an image, and store its record.
    Embed,
    /// Store a record without an image.
    Commit,
    /// Read a record linearizably.
    Read,
}

/// The role of the client that sent a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum ClientRole {
    /// A writer that generates load.
    Load,
    /// The drill itself, to measure the failover.
    Probe,
    /// A client that reads what the others write.
    Reader,
}

/// The result of an operation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(tag = "outcome", rename_all = "lowercase")]
pub enum OpResult {
    /// An acknowledged write.
    Ok { digest: Digest },
    /// An embed that a node in solo mode served without acknowledging a record.
    #[serde(rename = "no_record")]
    NoRecord,
    /// A successful read. `digest` is `None` if the record does not exist.
    Found { digest: Option<Digest> },
    /// A write that definitely had no effect, or any failed read.
    Failed { cause: String },
    /// The client does not know whether the operation took effect.
    Unknown { cause: String },
}

/// One operation of one client.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Operation {
    pub role: ClientRole,
    /// Index of the server used. `None` for a failed load write, which may have tried several.
    pub server: Option<usize>,
    pub kind: OpKind,
    pub id: RecordId,
    /// Time since the start of the drill, serialized in microseconds.
    #[serde(rename = "invoked_us", serialize_with = "micros")]
    pub invoked: Duration,
    #[serde(rename = "completed_us", serialize_with = "micros")]
    pub completed: Duration,
    /// Number of requests sent.
    pub attempts: u32,
    #[serde(flatten)]
    pub result: OpResult,
}

impl Operation {
    /// Returns true for a load write that succeeded, with or without a record.
    pub(super) fn is_served_load(&self) -> bool {
        self.role == ClientRole::Load
            && matches!(self.result, OpResult::Ok { .. } | OpResult::NoRecord)
    }
}

/// Counts the writes among `operations` by the time of their completion. With `has_load`, counts only
/// those of the load.
pub(super) fn time_buckets(operations: &[Operation], has_load: bool) -> Vec<TimeBucket> {
    let role = if has_load { ClientRole::Load } else { ClientRole::Probe };
    let end = operations.iter().map(|op| op.completed).max().unwrap_or_default();
    let multiple = 1 + end.div_duration_f64(BUCKET * BUCKETS_MAX as u32) as u32;
    let mut series = TimeSeries::new(BUCKET * multiple, BUCKETS_MAX);
    for op in operations.iter().filter(|op| op.role == role) {
        series.advance(op.completed);
        match op.result {
            OpResult::Ok { .. } | OpResult::NoRecord | OpResult::Found { .. } => {
                series.success(op.completed - op.invoked)
            }
            OpResult::Failed { .. } | OpResult::Unknown { .. } => series.failure(),
        }
    }
    series.rows()
}

fn micros<S: serde::Serializer>(time: &Duration, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_u64(u64::try_from(time.as_micros()).unwrap_or(u64::MAX))
}

/// An in-flight operation.
#[derive(Debug, Clone)]
pub(super) struct Invocation {
    role: ClientRole,
    kind: OpKind,
    pub id: RecordId,
    pub invoked: Instant,
}

/// Numbers of load writes, by outcome.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct WriteCounts {
    /// Includes embeds without a record.
    pub ok: u64,
    /// Does not include writes of unknown outcome.
    pub failed: u64,
    /// Writes that may or may not have taken effect.
    pub unknown: u64,
    /// Writes that needed more than one attempt, regardless of outcome.
    pub retried: u64,
}

impl WriteCounts {
    fn count(&mut self, op: &Operation) {
        self.retried += u64::from(op.attempts > 1);
        match op.result {
            OpResult::Ok { .. } | OpResult::NoRecord | OpResult::Found { .. } => self.ok += 1,
            OpResult::Failed { .. } => self.failed += 1,
            OpResult::Unknown { .. } => self.unknown += 1,
        }
    }
}

#[derive(Debug, Default)]
struct HistoryState {
    operations: Vec<Operation>,
    counts: WriteCounts,
    recent: VecDeque<RecordId>,
}

/// The operation log that all clients of a drill share.
#[derive(Debug)]
pub struct History {
    started: Instant,
    state: Mutex<HistoryState>,
}

impl Default for History {
    fn default() -> Self {
        Self { started: clock::now(), state: Mutex::default() }
    }
}

impl History {
    /// Records an invocation. Call this just before sending the request.
    pub(super) fn invoke(&self, role: ClientRole, kind: OpKind, id: RecordId) -> Invocation {
        if kind != OpKind::Read {
            let mut state = self.state.lock();
            if state.recent.len() == RECENT_MAX {
                state.recent.pop_front();
            }
            state.recent.push_back(id.clone());
        }
        Invocation { role, kind, id, invoked: clock::now() }
    }

    /// Records a completion. Call this just after the response arrives.
    pub(super) fn complete(
        &self,
        op: Invocation,
        server: Option<usize>,
        attempts: u32,
        result: OpResult,
    ) {
        let now = clock::now();
        let since = |at: Instant| at.saturating_duration_since(self.started);
        let Invocation { role, kind, id, invoked } = op;
        let invoked = since(invoked);
        let completed = since(now);
        let op = Operation { role, server, kind, id, invoked, completed, attempts, result };
        let mut state = self.state.lock();
        if role == ClientRole::Load {
            state.counts.count(&op);
        }
        state.operations.push(op);
    }

    /// Returns one of the newest records. `pick` gets the number of records and returns an index.
    pub(super) fn recent(&self, pick: impl FnOnce(u64) -> u64) -> Option<RecordId> {
        let state = self.state.lock();
        let index = pick(state.recent.len() as u64) as usize;
        state.recent.get(index).cloned()
    }

    /// Returns the seconds from the start of the drill until `at`.
    pub(super) fn seconds_until(&self, at: Instant) -> f64 {
        at.saturating_duration_since(self.started).as_secs_f64()
    }

    /// Returns the outcome counts of the load writes so far.
    pub fn counts(&self) -> WriteCounts {
        self.state.lock().counts
    }

    /// Returns all completed operations, in completion order.
    pub fn operations(&self) -> Vec<Operation> {
        self.state.lock().operations.clone()
    }
}

/// Returns every record whose write was acknowledged.
pub fn acked(operations: &[Operation]) -> Vec<AckedWrite> {
    let acked = |op: &Operation| match op.result {
        OpResult::Ok { digest } => Some(AckedWrite { id: op.id.clone(), digest }),
        OpResult::NoRecord
        | OpResult::Found { .. }
        | OpResult::Failed { .. }
        | OpResult::Unknown { .. } => None,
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
        let digest = Digest::sha256(b"x");
        let ok = OpResult::Ok { digest };
        for (role, name, attempts, result) in [
            (ClientRole::Load, "a", 2, ok.clone()),
            (ClientRole::Load, "b", 1, OpResult::Unknown { cause: "reset".into() }),
            (ClientRole::Load, "solo", 1, OpResult::NoRecord),
            (ClientRole::Probe, "c", 1, ok.clone()),
            (ClientRole::Probe, "d", 1, OpResult::Failed { cause: "no".into() }),
        ] {
            let op = history.invoke(role, OpKind::Commit, id(name));
            history.complete(op, Some(0), attempts, result);
        }
        let counts = history.counts();
        assert_eq!(counts, WriteCounts { ok: 2, failed: 0, unknown: 1, retried: 1 });
        let writes = acked(&history.operations());
        assert_eq!(writes, ["a", "c"].map(|name| AckedWrite { id: id(name), digest }));
        assert_eq!(history.recent(|len| len - 1), Some(id("d")));
        let line = serde_json::to_value(&history.operations()[1]).unwrap();
        assert_eq!((&line["role"], &line["outcome"]), (&"load".into(), &"unknown".into()));
    }
}
