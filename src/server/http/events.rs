//! The route `/cluster/events`, a stream of server-sent events (WHATWG HTML, section 9.2).
//!
//! It sends `change` when something happens (such as a new leader), `status` with the state of the
//! whole cluster, and on request `traffic` with the number of messages that this node sent to its
//! peers.

use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{Stream, StreamExt, stream};
use http::HeaderMap;
use serde::{Deserialize, Serialize};
use stegcluster_api::cluster::{ClusterStatus, NodeStatus, TrafficReport};
use stegcluster_api::ident::{NodeName, Term};
use stegcluster_api::limits::EVENTS_HISTORY_MAX;
use stegcluster_cluster::observe::events::{Event, EventKind, SequencedEvent};
use stegcluster_cluster::observe::traffic::TrafficWatch;
use stegcluster_platform::clock;
use stegcluster_platform::net::conn_limit::ConnPermit;
use stegcluster_platform::step::Step;
use tokio_stream::wrappers::{BroadcastStream, errors::BroadcastStreamRecvError};
use utoipa::IntoParams;

use super::auth::{self, Credential};
use super::error::HttpError;
use super::{ClientService, HttpResult, reply};
use crate::service::{Clearance, Service};

// A dashboard has a stream to each node, and a status has about 1 kB for each node. These intervals
// keep a dashboard of five nodes below 0.25 Mbit/s, so that a class of 30 fits on one hotspot.

/// The regular interval between `status` events grows by this much with each node.
const STATUS_INTERVAL_PER_NODE: Duration = Duration::from_millis(400);
/// The route's description promises a status at least this often.
const STATUS_INTERVAL_MAX: Duration = Duration::from_secs(2);
/// The shortest time before a status that reports a write.
const WRITE_PAUSE_MIN: Duration = Duration::from_millis(100);
/// If the last status has reported several writes, the next one waits this long for each of them.
/// So a single write is shown at once, and a load costs no more than an idle cluster.
const PAUSE_PER_WRITE: Duration = Duration::from_millis(400);
/// The interval between `traffic` events, apart from those of an election.
const TRAFFIC_INTERVAL: Duration = Duration::from_millis(400);
/// A stream without events for this long gets an empty comment. So a client can tell an idle node
/// from a silent one.
const KEEPALIVE_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct EventsQuery {
    /// How many past changes to send first, oldest first.
    #[param(maximum = 500, default = 0)]
    history: Option<usize>,
    /// 1 to receive `traffic` events too.
    #[param(maximum = 1, default = 0)]
    traffic: Option<u8>,
}

/// The `visitor` event.
#[derive(Serialize)]
struct Visitor<'a> {
    /// The member that has the client's IP address.
    own_node: Option<&'a NodeName>,
}

/// The `needs_token` event.
#[derive(Serialize)]
struct NeedsToken {
    /// How to get the link with the token. It begins with a verb, and has no full stop.
    advice: String,
}

type Frame = Result<Bytes, serde_json::Error>;

/// Returns an event in the text format of the stream.
fn frame(name: &str, data: &impl Serialize, id: Option<String>) -> Frame {
    let data = serde_json::to_string(data)?;
    let id = id.map_or_else(String::new, |id| format!("id:{id}\n"));
    Ok(format!("event:{name}\ndata:{data}\n{id}\n").into())
}

/// Subscribes to server-sent events.
///
/// The `status` event contains a ClusterStatus as JSON. It is sent at the start, immediately after
/// a change of the leader or of a node's health, soon after a single write, and otherwise at least
/// every two seconds. The event `change` contains an Event as JSON, and has an `id`. The `traffic`
/// event contains a TrafficReport as JSON. It is sent every 400 ms if this node sent messages to
/// others, and immediately for election messages. After half a second without an event, the node
/// sends an empty comment.
///
/// A client that may not use records, mark and trace first gets one of two events, unless the node
/// runs with `--tokens`. On another machine, it gets `visitor`, whose field `own_node` names the
/// member that has the client's IP address, or is null. If it only lacks the node's token, it gets
/// `needs_token`, whose field `advice` says how to get that.
///
/// The stream ends when its token is removed from the tokens file.
///
/// `Last-Event-ID` is the `id` of the last change that the client received. The later changes are
/// then sent first, and `history` is ignored.
#[utoipa::path(
    method(get, head), path = "/cluster/events", tag = "Cluster",
    params(EventsQuery, ("Last-Event-ID" = Option<String>, Header, nullable = false)),
    responses(
        (status = 200, description = "An endless stream.", content((String = "text/event-stream"))),
    ),
)]
pub async fn events(
    service: Service,
    headers: HeaderMap,
    query: EventsQuery,
    permit: ConnPermit,
    connection: ClientService,
    credential: Credential,
) -> HttpResult {
    let last = headers.get("last-event-id").and_then(|last| last.to_str().ok());
    let history = query.history.unwrap_or(0);
    if history > EVENTS_HISTORY_MAX {
        let message = format!("history must be 0 to {EVENTS_HISTORY_MAX}");
        return Err(HttpError::BadRequest(message));
    }
    let traffic = match query.traffic {
        None | Some(0) => None,
        Some(1) => Some(traffic_events(service.clone(), service.deps().traffic.watch())),
        Some(_) => return Err(HttpError::BadRequest("traffic must be 0 or 1".into())),
    };
    service.record_status_read();
    let reader = service.clone();
    let states = statuses(service.clone()).inspect(move |_| reader.record_status_read());
    let updates = stream::select(states, stream::iter(traffic).flatten());
    // Give `change` events priority.
    let all =
        stream::select_with_strategy(changes(&service, history, last), updates, |(): &mut ()| {
            stream::PollNext::Left
        });
    let first = missing_rights(&service, &connection, &credential);
    let all = with_keepalives(stream::iter(first).chain(all))
        .take_while(move |_| ready(auth::is_token_current(&connection.context, &headers)));
    let stopped = service.deps().rt.token().clone().cancelled_owned();
    let mut response = reply::stream("text/event-stream", all.take_until(stopped), permit);
    reply::header(&mut response, "cache-control", "no-store");
    // Disable nginx's response buffering, which would delay events.
    reply::header(&mut response, "x-accel-buffering", "no");
    Ok(response)
}

/// Fills each pause of `frames` with comments.
fn with_keepalives(frames: impl Stream<Item = Frame>) -> impl Stream<Item = Frame> {
    stream::unfold(Box::pin(frames), |mut frames| async move {
        let frame = match tokio::time::timeout(KEEPALIVE_INTERVAL, frames.next()).await {
            Ok(frame) => frame?,
            Err(_) => Ok(Bytes::from_static(b":\n\n")),
        };
        Some((frame, frames))
    })
}

/// Returns the event that says why the client may not use the private routes, if there is one.
fn missing_rights(
    service: &Service,
    connection: &ClientService,
    credential: &Credential,
) -> Option<Frame> {
    if service.clearance() != Clearance::Visitor || connection.context.access.requires_tokens() {
        return None;
    }
    if !matches!(credential, Credential::Unusable) {
        return Some(frame(
            "needs_token",
            &NeedsToken { advice: Step::ShowLink.to_string() },
            None,
        ));
    }
    let status = service.status();
    let client_ip = connection.client.ip().to_canonical();
    let own = status.nodes.iter().find(|node| node.ip.parse() == Ok(client_ip));
    Some(frame("visitor", &Visitor { own_node: own.map(|node| &node.id) }, None))
}

/// Streams `change` events, after replaying up to `history` past ones. If `last` (`Last-Event-ID`)
/// is set, replays all retained events after that id instead.
fn changes(
    service: &Service,
    history: usize,
    last: Option<&str>,
) -> impl Stream<Item = Frame> + use<> {
    let started_ms = service.deps().events.started_ms();
    // An id is `START_TIME-NUMBER`. If the start time differs from ours, the client has seen no
    // event of this process.
    let seen = last.and_then(|last| last.split_once('-')).map(|(epoch, number)| {
        let is_current = epoch.parse() == Ok(started_ms);
        if is_current { number.parse().unwrap_or(0) } else { 0_u64 }
    });
    let count = if seen.is_some() { EVENTS_HISTORY_MAX } else { history };
    let (mut past, live) = service.deps().events.subscribe(count);
    past.retain(|past| seen.is_none_or(|seen| past.seq > seen));
    let service = service.clone();
    let live = BroadcastStream::new(live).map(move |event| match event {
        Ok(event) => (Some(event.seq), event.event),
        Err(BroadcastStreamRecvError::Lagged(events)) => {
            let missed = Event {
                time_ms: clock::unix_ms(),
                reporter: service.deps().node.clone(),
                term: Term(service.status().term),
                change: EventKind::Missed { events },
            };
            (None, missed)
        }
    });
    let past = stream::iter(past).map(|SequencedEvent { seq, event }| (Some(seq), event));
    past.chain(live).map(move |(number, event)| {
        frame("change", &event, number.map(|number| format!("{started_ms}-{number}")))
    })
}

/// The last `status` event of a stream.
struct SentStatus {
    status: Arc<ClusterStatus>,
    at: clock::Instant,
    /// The number of log entries that were new in it.
    new_entries: u64,
}

impl SentStatus {
    fn new(status: Arc<ClusterStatus>, previous: Option<&Self>) -> Self {
        let last_index = |status: &ClusterStatus| {
            status.nodes.iter().map(|node| node.last_log.index).max().unwrap_or(0)
        };
        let new_entries =
            previous.map_or(0, |it| last_index(&status).saturating_sub(last_index(&it.status)));
        Self { status, at: clock::now(), new_entries }
    }

    /// Returns when the next event is due, if the status is `current` by now.
    fn next_due(&self, current: &ClusterStatus) -> clock::Instant {
        let node_count = current.nodes.len().max(1) as u32;
        let regular = (STATUS_INTERVAL_PER_NODE * node_count).min(STATUS_INTERVAL_MAX);
        if is_urgent(&self.status, current) {
            self.at
        } else if has_new_write(&self.status, current) {
            let entries = u32::try_from(self.new_entries).unwrap_or(u32::MAX);
            self.at + PAUSE_PER_WRITE.saturating_mul(entries).clamp(WRITE_PAUSE_MIN, regular)
        } else {
            self.at + regular
        }
    }
}

/// Streams the current status, and each later one when it is [due](SentStatus::next_due).
///
/// A slow client skips intermediate updates, because the watch channel holds only the latest.
fn statuses(service: Service) -> impl Stream<Item = Frame> {
    let updates = service.deps().status.clone();
    let last: Option<SentStatus> = None;
    stream::unfold((service, updates, last), |(service, mut updates, last)| async move {
        let status = loop {
            updates.mark_unchanged();
            let current = service.status();
            let Some(last) = &last else { break current };
            let due = last.next_due(&current);
            if clock::now() >= due {
                break current;
            }
            // A status that expires causes no update, so look at it from time to time.
            let next_look = due.min(clock::now() + KEEPALIVE_INTERVAL);
            if let Ok(updated) = tokio::time::timeout_at(next_look, updates.changed()).await {
                updated.ok()?;
            }
        };
        let frame = frame("status", &*status, None);
        let sent = SentStatus::new(status, last.as_ref());
        Some((frame, (service, updates, Some(sent))))
    })
}

/// Returns true if a node has appended, committed or applied an entry.
fn has_new_write(before: &ClusterStatus, now: &ClusterStatus) -> bool {
    let position = |node: &NodeStatus| (node.last_log, node.commit, node.applied, node.records);
    before.nodes.iter().map(position).ne(now.nodes.iter().map(position))
}

/// Returns true if the leader, or the health or the faults of a node have changed.
fn is_urgent(before: &ClusterStatus, now: &ClusterStatus) -> bool {
    fn node(node: &NodeStatus) -> impl PartialEq + '_ {
        let state = (&node.role, &node.mode, node.healthy, node.voter, node.raft_id);
        let faults = (&node.faults, &node.cut_links, node.responds);
        (&node.id, state, faults, &node.leader, &node.condition, &node.detector, node.transferring)
    }
    let summary =
        |status: &ClusterStatus| (status.term, status.quorum, status.can_lose, status.healthy);
    summary(before) != summary(now)
        || before.leader_id != now.leader_id
        || before.leader_since_ms != now.leader_since_ms
        || before.warnings != now.warnings
        || before.nodes.iter().map(node).ne(now.nodes.iter().map(node))
}

/// Reports the messages that this node sent, at most once per [`TRAFFIC_INTERVAL`]. Election
/// messages are reported immediately.
fn traffic_events(service: Service, watch: TrafficWatch) -> impl Stream<Item = Frame> {
    let mut ticks = tokio::time::interval(TRAFFIC_INTERVAL);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    stream::unfold((service, watch, ticks), |(service, mut watch, mut ticks)| async move {
        let sent = loop {
            tokio::select! {
                _ = ticks.tick() => {}
                () = watch.urgent() => {}
            }
            let sent = watch.take_deltas();
            if !sent.is_empty() {
                break sent;
            }
        };
        let report =
            TrafficReport { time_ms: clock::unix_ms(), node: service.deps().node.clone(), sent };
        let frame = frame("traffic", &report, None);
        Some((frame, (service, watch, ticks)))
    })
}

#[cfg(test)]
mod tests {
    use stegcluster_api::cluster::Role;

    use super::*;
    use crate::service::testing::TestService;

    /// Returns the status of five nodes whose logs end at `index`.
    fn published(term: u64, index: u64) -> Arc<ClusterStatus> {
        let mut node = NodeStatus::unknown("n1".parse().unwrap(), "127.0.0.1:1", "127.0.0.1:2");
        node.commit = index;
        node.last_log.index = index;
        Arc::new(ClusterStatus { term, nodes: vec![node; 5], ..ClusterStatus::default() })
    }

    async fn text(frames: &mut (impl Stream<Item = Frame> + Unpin)) -> String {
        String::from_utf8(frames.next().await.unwrap().unwrap().into()).unwrap()
    }

    /// Returns how many statuses a stream sends in 20 s. The node publishes one every 10 ms, and
    /// has `writes_per_s`.
    async fn statuses_in_20_s(writes_per_s: u64) -> usize {
        let node = TestService::new();
        let mut frames = Box::pin(statuses(node.service.clone()));
        let mut count = 0;
        for tick in 0..2000 {
            node.service.deps().status_refreshes.touch();
            node.status.send_replace(published(1, tick * writes_per_s / 100));
            count += usize::from(futures_util::poll!(frames.next()).is_ready());
            tokio::time::advance(Duration::from_millis(10)).await;
        }
        count
    }

    #[tokio::test(start_paused = true)]
    async fn load_causes_hardly_more_statuses_than_an_idle_cluster() {
        assert_eq!(statuses_in_20_s(0).await, 10);
        for writes_per_s in [5, 50, 5000] {
            let count = statuses_in_20_s(writes_per_s).await;
            assert!((10..=13).contains(&count), "{count} at {writes_per_s} writes a second");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn single_write_and_new_leader_are_sent_at_once() {
        let node = TestService::new();
        node.status.send_replace(published(1, 0));
        let mut frames = Box::pin(statuses(node.service.clone()));
        assert!(text(&mut frames).await.contains("\"commit\":0"));
        for index in 1..=3 {
            tokio::time::advance(PAUSE_PER_WRITE).await;
            node.service.deps().status_refreshes.touch();
            node.status.send_replace(published(1, index));
            let written = clock::now();
            assert!(text(&mut frames).await.contains(&format!("\"commit\":{index}")));
            assert_eq!(written.elapsed(), Duration::ZERO);
        }
        node.status.send_replace(published(1, 50));
        assert!(futures_util::poll!(frames.next()).is_pending());
        node.status.send_replace(published(2, 50));
        let elected = clock::now();
        assert!(text(&mut frames).await.contains("\"term\":2"));
        assert_eq!(elected.elapsed(), Duration::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn pause_is_filled_with_comments() {
        let mut frames = Box::pin(with_keepalives(stream::pending()));
        let started = clock::now();
        assert_eq!([text(&mut frames).await, text(&mut frames).await], [":\n\n"; 2]);
        assert_eq!(started.elapsed(), 2 * KEEPALIVE_INTERVAL);
    }

    #[test]
    fn leader_and_health_changes_are_urgent_and_numbers_are_not() {
        let before = published(1, 1);
        let with = |change: fn(&mut ClusterStatus)| {
            let mut now = (*before).clone();
            change(&mut now);
            is_urgent(&before, &now)
        };
        assert!(!with(|_| {}));
        assert!(!with(|now| now.nodes[0].applied = 7));
        assert!(!with(|now| now.nodes[0].cpu_pct = 7.0));
        assert!(with(|now| now.leader_id = Some("n1".parse().unwrap())));
        assert!(with(|now| now.nodes[0].role = Role::Leader));
        assert!(with(|now| now.nodes[0].healthy = true));
        assert!(with(|now| now.nodes[0].responds = true));
        assert!(with(|now| now.quorum = true));
        assert!(with(|now| now.nodes.clear()));
    }
}
