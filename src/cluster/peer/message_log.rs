//! Logs each message that this node sends to a peer, together with its response, as one line.
//! `docs/protocol.md` shows such a log.
//!
//! Only the routes in [`PUBLIC_ROUTES`] show their JSON. A new route is therefore private until
//! somebody has checked what it carries.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use http::StatusCode;
use parking_lot::Mutex;
use serde::de::IgnoredAny;
use serde_json::{Value, json};
use stegcluster_platform::clock::{self, Instant};
use tracing::Level;

use super::frames::json_of_frame;
use super::{CHECK, PROBE, PeerError};

/// The name of this log in a log filter. `debug` leaves out the periodic messages and the repeated
/// attempts to reach a silent peer, and `trace` shows all.
const TARGET: &str = "messages";

/// The routes whose requests and responses have no record, key, secret or invitation, except in the
/// field [`ENTRIES`]. [`CHECK`] is not among them: its MACs would let a reader test guesses of the
/// secret.
const PUBLIC_ROUTES: [&str; 16] = [
    "/bootstrap/hello",
    "/bootstrap/pending",
    "/detector/probe",
    "/detector/suspect",
    "/detector/watch",
    "/node/fault-notice",
    "/node/last-status",
    "/node/status",
    "/raft/append",
    "/raft/append-all",
    "/raft/follows",
    "/raft/pre-vote",
    "/raft/transfer",
    "/raft/vote",
    "/raft/voter-status",
    "/service/read-index",
];
/// The routes that a node calls again and again while nothing happens. Heartbeats are periodic too.
const PERIODIC_ROUTES: [&str; 4] = [PROBE, CHECK, "/node/status", "/bootstrap/hello"];
/// The field of an `AppendEntries` request that has the log entries.
const ENTRIES: &str = "entries";

/// The log line of one message. It is written when this is dropped, so that a request which its
/// caller abandons appears too. While the log is off, it is empty and does nothing.
#[derive(Default)]
pub(super) struct MessageLine(Option<Box<Message>>);

struct Message {
    peer: String,
    route: String,
    is_periodic: bool,
    unanswered: Unanswered,
    started: Instant,
    request: Request,
    outcome: Outcome,
}

enum Request {
    /// What may be shown of the body.
    Shown(String),
    /// A body that is sent piece by piece, with the number of bytes so far.
    Streamed(Arc<AtomicUsize>),
}

enum Outcome {
    Abandoned,
    NoResponse { cause: String },
    Response { status: u16, shown: String },
}

/// The routes on which each peer has not responded since its last response. Cheap to clone.
#[derive(Clone, Default)]
pub(super) struct Unanswered(Arc<Mutex<BTreeMap<String, BTreeSet<String>>>>);

impl Unanswered {
    /// Returns true if the last message to `peer` on `route` got no response either.
    fn insert(&self, peer: &str, route: &str) -> bool {
        !self.0.lock().entry(peer.to_owned()).or_default().insert(route.to_owned())
    }

    fn clear(&self, peer: &str) {
        self.0.lock().remove(peer);
    }
}

/// The log of the messages to one peer.
#[derive(Clone, Copy)]
pub(super) struct PeerLog<'a> {
    /// The peer's name, or its address if the name is not known.
    pub peer: &'a str,
    pub unanswered: &'a Unanswered,
}

fn is_on() -> bool {
    tracing::enabled!(target: TARGET, Level::DEBUG)
}

impl MessageLine {
    /// Begins the line of a request whose body is `json`.
    pub fn begin(log: PeerLog, route: &str, json: &[u8]) -> Self {
        if !is_on() {
            return Self(None);
        }
        let is_periodic = PERIODIC_ROUTES.contains(&route) || is_heartbeat(route, json);
        Self::new(log, route, is_periodic, Request::Shown(shown(route, json)))
    }

    /// Begins the line of a request whose sender counts the size of the body in `sent_bytes`.
    pub fn begin_streamed(log: PeerLog, route: &str, sent_bytes: &Arc<AtomicUsize>) -> Self {
        if !is_on() {
            return Self(None);
        }
        Self::new(log, route, false, Request::Streamed(Arc::clone(sent_bytes)))
    }

    fn new(log: PeerLog, route: &str, is_periodic: bool, request: Request) -> Self {
        Self(Some(Box::new(Message {
            peer: log.peer.to_owned(),
            route: route.to_owned(),
            is_periodic,
            unanswered: log.unanswered.clone(),
            started: clock::now(),
            request,
            outcome: Outcome::Abandoned,
        })))
    }

    /// Notes the response.
    pub fn respond(&mut self, status: StatusCode, body: &[u8]) {
        let Some(message) = &mut self.0 else { return };
        // The reason for a rejection may quote the request.
        let shown =
            if status == StatusCode::OK { shown(&message.route, body) } else { outline(body) };
        message.outcome = Outcome::Response { status: status.as_u16(), shown };
    }

    /// Ends the line. If no response was noted, the error in `result` says why.
    pub fn end<T>(mut self, result: &Result<T, PeerError>) {
        if let (Some(message), Err(error)) = (&mut self.0, result)
            && matches!(message.outcome, Outcome::Abandoned)
        {
            message.outcome = match error {
                PeerError::Rejected { status, .. } => {
                    Outcome::Response { status: *status, shown: outline(b"") }
                }
                other => Outcome::NoResponse { cause: other.to_string() },
            };
        }
    }
}

impl Drop for Message {
    fn drop(&mut self) {
        let Self { peer, route, .. } = &*self;
        let request = match &self.request {
            Request::Shown(json) => json.clone(),
            Request::Streamed(bytes) => json!({"bytes": bytes.load(Ordering::Relaxed)}).to_string(),
        };
        let (status, response, cause) = match &self.outcome {
            Outcome::Response { status, shown } => (status.to_string(), Some(shown), None),
            Outcome::NoResponse { cause } => ("none".to_owned(), None, Some(cause.as_str())),
            Outcome::Abandoned => {
                ("none".to_owned(), None, Some("this node no longer waits for it"))
            }
        };
        let response = response.map(tracing::field::display);
        let elapsed_ms = (clock::millis(self.started.elapsed()) * 10.0).round() / 10.0;
        // The first failure is news on any route. A node then tries again and again.
        let is_repetition = match self.outcome {
            Outcome::Response { .. } => {
                self.unanswered.clear(peer);
                self.is_periodic
            }
            Outcome::NoResponse { .. } | Outcome::Abandoned => self.unanswered.insert(peer, route),
        };
        if is_repetition {
            tracing::trace!(target: TARGET, %peer, %route, %status, %request, response, cause, elapsed_ms, "message");
        } else {
            tracing::debug!(target: TARGET, %peer, %route, %status, %request, response, cause, elapsed_ms, "message");
        }
    }
}

/// The lines of the requests on one stream that await their responses, oldest first. The sender's
/// window bounds their number. Cheap to clone.
#[derive(Clone, Default)]
pub(super) struct StreamLines(Arc<Mutex<VecDeque<MessageLine>>>);

impl StreamLines {
    /// Begins the line of the request in `frame`.
    pub fn begin(&self, log: PeerLog, route: &str, frame: &Bytes) {
        if is_on() {
            let json = json_of_frame(frame).unwrap_or_default();
            self.0.lock().push_back(MessageLine::begin(log, route, &json));
        }
    }

    /// Returns the line of the oldest request.
    pub fn take_oldest(&self) -> MessageLine {
        self.0.lock().pop_front().unwrap_or_default()
    }
}

fn is_heartbeat(route: &str, json: &[u8]) -> bool {
    route == "/raft/append"
        && serde_json::from_slice::<Value>(json).is_ok_and(|request| request[ENTRIES] == json!([]))
}

/// Returns what the log may show of a `body` on `route`, as JSON.
fn shown(route: &str, body: &[u8]) -> String {
    if !PUBLIC_ROUTES.contains(&route) {
        return outline(body);
    }
    let Ok(mut json) = serde_json::from_slice::<Value>(body) else { return outline(body) };
    if let Some(entries) = json.get_mut(ENTRIES)
        && entries.as_array().is_none_or(|entries| !entries.is_empty())
    {
        *entries = outline_of_entries(entries);
    }
    json.to_string()
}

/// Returns the size of `body`, and the number of its items if it is a JSON array.
fn outline(body: &[u8]) -> String {
    match serde_json::from_slice::<Vec<IgnoredAny>>(body) {
        Ok(items) => json!({"count": items.len(), "bytes": body.len()}).to_string(),
        Err(_) => json!({"bytes": body.len()}).to_string(),
    }
}

fn outline_of_entries(entries: &Value) -> Value {
    let all = entries.as_array().map(Vec::as_slice).unwrap_or_default();
    let kinds: BTreeSet<&str> = all.iter().map(kind_of_entry).collect();
    json!({"kinds": kinds, "count": all.len(), "bytes": entries.to_string().len()})
}

/// Returns the name of an entry's command, or the kind of one of Raft's own entries.
fn kind_of_entry(entry: &Value) -> &str {
    let payload = &entry["payload"];
    match payload["Normal"]["op"].as_str() {
        Some(command) => command,
        None if payload == "Blank" => "blank",
        None => "configuration",
    }
}

#[cfg(test)]
mod tests {
    use openraft::entry::RaftEntry as _;

    use super::*;
    use crate::ledger::Command;
    use crate::raft::types::{AppendRequest, Entry, LogId, Vote};
    use stegcluster_api::record::Record;

    #[test]
    fn entries_appear_only_as_their_kinds_count_and_size() {
        let record = Record::blank("private-id".parse().unwrap(), "n1".parse().unwrap(), 1);
        let id = |index| LogId::new_term_index(1, index);
        let entries =
            vec![Entry::new_blank(id(1)), Entry::new_normal(id(2), Command::Put { record })];
        let bytes = serde_json::to_vec(&entries).unwrap().len();
        let request = AppendRequest {
            vote: Vote::new(7, 2),
            prev_log_id: None,
            entries,
            leader_commit: None,
        };

        let text = shown("/raft/append", &serde_json::to_vec(&request).unwrap());
        let json: Value = serde_json::from_str(&text).unwrap();
        assert_eq!(json[ENTRIES], json!({"kinds": ["blank", "put"], "count": 2, "bytes": bytes}));
        assert_eq!(json["vote"]["leader_id"]["term"], 7);
        assert!(!text.contains("private-id"), "{text}");
    }

    #[test]
    fn route_that_is_not_listed_shows_nothing_of_its_body() {
        let shown =
            |body: &str| serde_json::from_str::<Value>(&shown("/new", body.as_bytes())).unwrap();
        assert_eq!(shown(r#"["Anna","Ben"]"#), json!({"count": 2, "bytes": 14}));
        assert_eq!(shown(r#"{"Anna":1}"#), json!({"bytes": 10}));
    }
}
