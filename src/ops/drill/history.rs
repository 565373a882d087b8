//! The drill's history: the invocation, completion and result of every client operation.

use std::collections::VecDeque;
use std::time::Duration;

use itertools::Itertools as _;
use parking_lot::Mutex;
use rand::seq::IteratorRandom as _;
use serde::Serialize;
use stegcluster_analysis::ledger_check::AckedWrite;
use stegcluster_api::ident::RecordId;
use stegcluster_platform::clock::{self, Instant};
use stegcluster_types::Digest;

use crate::load::meter::RequestCounts;
use crate::load::series::{TimeBucket, TimeSeries};
use crate::load::{Outcome, Sample, SampleSink};

/// Number of recent ids that readers pick from. Small, so that new records are read often.
const RECENT_MAX: usize = 24;
/// The timeline of a drill has buckets of this length, or of a multiple if it would exceed
/// [`BUCKETS_MAX`].
const BUCKET: Duration = Duration::from_millis(100);
const BUCKETS_MAX: usize = 1200;

/// The kind of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, derive_more::Display)]
#[serde(rename_all = "lowercase")]
#[display(rename_all = "lowercase")]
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
    Ok {
        /// The `stego_sha256` that the record must have.
        digest: Digest,
    },
    /// An embed that a node in solo mode served without acknowledging a record.
    #[serde(rename = "no_record")]
    NoRecord,
    /// A successful read.
    #[serde(rename = "found")]
    Read {
        /// The record's `stego_sha256`, or `None` if the record does not exist.
        digest: Option<Digest>,
    },
    /// A write that definitely had no effect, or any failed read.
    Failed {
        /// The error message.
        cause: String,
    },
    /// The client does not know whether the operation took effect.
    Unknown {
        /// The error message.
        cause: String,
    },
}

impl OpResult {
    pub(super) fn failed(cause: String, is_unknown: bool) -> Self {
        if is_unknown { Self::Unknown { cause } } else { Self::Failed { cause } }
    }
}

/// One operation of one client.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Operation {
    /// Which kind of client sent the request.
    pub role: ClientRole,
    /// Index of the server that got the last attempt, if that is known.
    pub server: Option<usize>,
    /// What the client asked for.
    pub kind: OpKind,
    /// The record that was written or read.
    pub id: RecordId,
    /// Time since the start of the drill, serialized in microseconds.
    #[serde(rename = "invoked_us", serialize_with = "micros")]
    pub invoked: Duration,
    /// When the client had the result, on the same clock as `invoked`.
    #[serde(rename = "completed_us", serialize_with = "micros")]
    pub completed: Duration,
    /// Number of requests sent.
    pub attempts: u32,
    /// How the operation ended.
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

/// Returns the error with which most of the load's failed writes have ended.
pub(super) fn commonest_failure(operations: &[Operation]) -> Option<String> {
    let load = operations.iter().filter(|operation| operation.role == ClientRole::Load);
    let causes = load.filter_map(|operation| match &operation.result {
        OpResult::Failed { cause } | OpResult::Unknown { cause } => Some(cause),
        OpResult::Ok { .. } | OpResult::NoRecord | OpResult::Read { .. } => None,
    });
    let (_, cause) = causes.sorted().dedup_with_count().max()?;
    Some(cause.clone())
}

/// Returns the longest time between two acknowledged writes, or `None` without two such writes.
pub(super) fn longest_gap(operations: &[Operation]) -> Option<Duration> {
    let acked = operations.iter().filter(|op| matches!(op.result, OpResult::Ok { .. }));
    let times = acked.map(|op| op.completed).sorted();
    times.tuple_windows().map(|(earlier, later)| later.saturating_sub(earlier)).max()
}

/// Counts the writes among `operations` by the time of their completion. With `has_load`, counts
/// only those of the load.
pub(super) fn time_buckets(operations: &[Operation], has_load: bool) -> Vec<TimeBucket> {
    let role = if has_load { ClientRole::Load } else { ClientRole::Probe };
    let end = operations.iter().map(|op| op.completed).max().unwrap_or_default();
    let multiple = 1 + end.div_duration_f64(BUCKET * BUCKETS_MAX as u32) as u32;
    let mut series = TimeSeries::new(BUCKET * multiple, BUCKETS_MAX);
    for op in operations.iter().filter(|op| op.role == role) {
        series.advance(op.completed);
        match op.result {
            OpResult::Ok { .. } | OpResult::NoRecord | OpResult::Read { .. } => {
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

#[derive(Debug, Default)]
struct HistoryState {
    operations: Vec<Operation>,
    counts: RequestCounts,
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
    /// Offers a record to the readers. Call this just before its write is sent.
    pub(super) fn announce(&self, id: &RecordId) {
        let mut state = self.state.lock();
        if state.recent.len() == RECENT_MAX {
            state.recent.pop_front();
        }
        state.recent.push_back(id.clone());
    }

    /// Adds an operation that has just completed.
    pub(super) fn push(&self, operation: Operation) {
        self.state.lock().operations.push(operation);
    }

    /// Returns a random one of the newest records.
    pub(super) fn recent(&self) -> Option<RecordId> {
        self.state.lock().recent.iter().choose(&mut rand::rng()).cloned()
    }

    /// Returns the time from the start of the drill until `at`.
    pub(super) fn since_start(&self, at: Instant) -> Duration {
        at.saturating_duration_since(self.started)
    }

    /// Returns the outcome counts of the load writes so far.
    pub fn counts(&self) -> RequestCounts {
        self.state.lock().counts
    }

    /// Returns all completed operations, in completion order.
    pub fn operations(&self) -> Vec<Operation> {
        self.state.lock().operations.clone()
    }
}

/// Adds the samples of a load to a history.
pub(super) struct LoadRecorder<'a> {
    pub history: &'a History,
    pub kind: OpKind,
}

impl SampleSink for LoadRecorder<'_> {
    fn announce(&self, id: &RecordId) {
        self.history.announce(id);
    }

    fn record(&self, sample: Sample) {
        self.history.state.lock().counts.add(&sample);
        let result = match sample.outcome {
            Outcome::Failed { cause, is_unknown } => OpResult::failed(cause, is_unknown),
            Outcome::Committed(digest) => OpResult::Ok { digest },
            Outcome::Embedded(image) if !sample.no_record => {
                OpResult::Ok { digest: Digest::sha256(&image) }
            }
            Outcome::Embedded(_) | Outcome::Extracted => OpResult::NoRecord,
        };
        self.history.push(Operation {
            role: ClientRole::Load,
            server: sample.server,
            kind: self.kind,
            id: sample.id,
            invoked: self.history.since_start(sample.sent),
            completed: self.history.since_start(sample.completed),
            attempts: sample.attempts,
            result,
        });
    }
}

/// Returns every record whose write was acknowledged.
pub fn acked(operations: &[Operation]) -> Vec<AckedWrite> {
    let acked = |op: &Operation| match op.result {
        OpResult::Ok { digest } => Some(AckedWrite { id: op.id.clone(), digest }),
        OpResult::NoRecord
        | OpResult::Read { .. }
        | OpResult::Failed { .. }
        | OpResult::Unknown { .. } => None,
    };
    operations.iter().filter_map(acked).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_acknowledged_write_ends_a_gap() {
        let write = |seconds, result| Operation {
            role: ClientRole::Load,
            server: None,
            kind: OpKind::Embed,
            id: "a".parse().unwrap(),
            invoked: Duration::ZERO,
            completed: Duration::from_secs(seconds),
            attempts: 1,
            result,
        };
        let acked = |seconds| write(seconds, OpResult::Ok { digest: Digest::sha256(b"x") });
        let operations = [acked(2), acked(1), write(9, OpResult::NoRecord), acked(22), acked(23)];
        assert_eq!(longest_gap(&operations), Some(Duration::from_secs(20)));
        assert_eq!(longest_gap(&operations[..1]), None);
    }

    #[test]
    fn only_the_load_is_counted_and_every_acknowledgement_is_kept() {
        let history = History::default();
        let id = |text: &str| text.parse::<RecordId>().unwrap();
        let digest = Digest::sha256(b"x");
        let recorder = LoadRecorder { history: &history, kind: OpKind::Embed };
        let embedded = || Outcome::Embedded(b"x".to_vec());
        for (name, attempts, outcome) in [
            ("a", 2, embedded()),
            ("b", 1, Outcome::Failed { cause: "reset".into(), is_unknown: true }),
            ("solo", 1, embedded()),
        ] {
            let no_record = name == "solo";
            let sample = Sample::unsent(id(name), clock::now(), outcome);
            recorder.record(Sample { attempts, no_record, ..sample });
        }
        history.announce(&id("c"));
        history.push(Operation {
            role: ClientRole::Probe,
            id: id("c"),
            ..history.operations().remove(0)
        });
        let counts = RequestCounts { ok: 1, no_record: 1, failed: 1, unknown: 1, retried: 1 };
        assert_eq!(history.counts(), counts);
        let writes = acked(&history.operations());
        assert_eq!(writes, ["a", "c"].map(|name| AckedWrite { id: id(name), digest }));
        assert_eq!(history.recent(), Some(id("c")));
        let line = serde_json::to_value(&history.operations()[1]).unwrap();
        assert_eq!((&line["role"], &line["outcome"]), (&"load".into(), &"unknown".into()));
    }
}
