//! The route `/cluster/events`, a stream of server-sent events (WHATWG HTML, section 9.2).
//!
//! It sends `change` when something happens (such as a new leader), `status` with the state of the
//! whole cluster, and on request `traffic` with the number of messages that this node sent to its
//! peers.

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
use tokio_stream::wrappers::{BroadcastStream, errors::BroadcastStreamRecvError};
use utoipa::IntoParams;

use super::error::HttpError;
use super::{ClientService, HttpResult, reply};
use crate::service::{Clearance, Service};

/// Minimum interval between non-urgent `status` or `traffic` events, so that browsers do not redraw
/// on every commit.
const THROTTLE_INTERVAL: Duration = Duration::from_millis(100);
/// Maximum interval between `status` events. A status that expires causes no update.
const STATUS_INTERVAL_MAX: Duration = Duration::from_secs(1);
/// How often to send an empty comment. Proxies would otherwise close an idle connection.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(15);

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
/// a change of the leader or of a node's health, and otherwise at most every 100 ms. The event
/// `change` contains an Event as JSON, and has an `id`. The `traffic` event contains a
/// TrafficReport as JSON. It is sent every 100 ms if this node sent messages to others, and
/// immediately for election messages.
///
/// If the node serves records, mark and trace only to its own machine, a client on another machine
/// first gets the event `visitor`. Its field `own_node` names the member that has the client's IP
/// address, or is null.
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
    let comments = stream::repeat(()).then(|()| async {
        tokio::time::sleep(KEEPALIVE_INTERVAL).await;
        Ok(Bytes::from_static(b":\n\n"))
    });
    // Give `change` events priority.
    let all = stream::select_with_strategy(
        changes(&service, history, last),
        stream::select(updates, comments),
        |(): &mut ()| stream::PollNext::Left,
    );
    let all = stream::iter(visitor(&service, &connection)).chain(all);
    let stopped = service.deps().rt.token().clone().cancelled_owned();
    let mut response = reply::stream("text/event-stream", all.take_until(stopped), permit);
    reply::header(&mut response, "cache-control", "no-store");
    // Disable nginx's response buffering, which would delay events.
    reply::header(&mut response, "x-accel-buffering", "no");
    Ok(response)
}

/// Returns the `visitor` event, unless the client may use the private routes or could with a token.
fn visitor(service: &Service, connection: &ClientService) -> Option<Frame> {
    if service.clearance() != Clearance::Visitor || connection.context.access.requires_tokens() {
        return None;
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

/// Streams the current status and its updates. Leader and health changes are sent immediately;
/// other updates at most once per [`THROTTLE_INTERVAL`].
///
/// A slow client skips intermediate updates, because the watch channel holds only the latest.
fn statuses(service: Service) -> impl Stream<Item = Frame> {
    let statuses = service.deps().status.clone();
    let last: Option<(Arc<ClusterStatus>, clock::Instant)> = None;
    stream::unfold((service, statuses, last), |(service, mut statuses, last)| async move {
        if let Some((last, at)) = &last {
            let due = *at + THROTTLE_INTERVAL;
            let changed = tokio::time::timeout(STATUS_INTERVAL_MAX, statuses.changed()).await;
            changed.unwrap_or(Ok(())).ok()?;
            while !is_urgent(last, &statuses.borrow_and_update()) && clock::now() < due {
                tokio::select! {
                    () = tokio::time::sleep_until(due) => {}
                    changed = statuses.changed() => changed.ok()?,
                }
            }
        }
        statuses.mark_unchanged();
        let status = service.status();
        let frame = frame("status", &*status, None);
        Some((frame, (service, statuses, Some((status, clock::now())))))
    })
}

/// Returns true if the change should bypass throttling.
fn is_urgent(before: &ClusterStatus, now: &ClusterStatus) -> bool {
    fn node(node: &NodeStatus) -> impl PartialEq + '_ {
        let state = (&node.role, &node.mode, node.healthy, node.voter, node.raft_id);
        (&node.id, state, &node.leader, &node.condition, &node.detector, node.transferring)
    }
    let summary =
        |status: &ClusterStatus| (status.term, status.quorum, status.can_lose, status.healthy);
    summary(before) != summary(now)
        || before.leader_id != now.leader_id
        || before.leader_since_ms != now.leader_since_ms
        || before.warnings != now.warnings
        || before.nodes.iter().map(node).ne(now.nodes.iter().map(node))
}

/// Reports the messages that this node sent, at most once per [`THROTTLE_INTERVAL`]. Election
/// messages are reported immediately.
fn traffic_events(service: Service, watch: TrafficWatch) -> impl Stream<Item = Frame> {
    let mut ticks = tokio::time::interval(THROTTLE_INTERVAL);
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

    fn published(term: u64, commit: u64) -> Arc<ClusterStatus> {
        let mut node = NodeStatus::unknown("n1".parse().unwrap(), "127.0.0.1:1", "127.0.0.1:2");
        node.commit = commit;
        Arc::new(ClusterStatus { term, nodes: vec![node], ..ClusterStatus::default() })
    }

    async fn text(frames: &mut (impl Stream<Item = Frame> + Unpin)) -> String {
        String::from_utf8(frames.next().await.unwrap().unwrap().into()).unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn new_leader_is_sent_immediately_and_counters_are_throttled() {
        let node = crate::service::testing::TestService::new();
        let publish = &node.status;
        publish.send_replace(published(1, 0));
        let mut frames = Box::pin(statuses(node.service.clone()));
        assert!(text(&mut frames).await.contains("\"commit\":0"));
        let started = clock::now();
        // Only the last commit index is sent, at the end of the interval.
        for commit in 1..=50 {
            publish.send_replace(published(1, commit));
            let waits = futures_util::poll!(frames.next()).is_pending();
            assert!(waits, "{commit}");
            tokio::time::advance(Duration::from_millis(1)).await;
        }
        assert!(text(&mut frames).await.contains("\"commit\":50"));
        let waited = started.elapsed();
        assert!(waited >= THROTTLE_INTERVAL && waited < THROTTLE_INTERVAL * 2, "{waited:?}");
        // A new term is sent immediately, even right after another state.
        publish.send_replace(published(1, 51));
        assert!(futures_util::poll!(frames.next()).is_pending());
        publish.send_replace(published(2, 51));
        let sent = clock::now();
        assert!(text(&mut frames).await.contains("\"term\":2"));
        assert_eq!(sent.elapsed(), Duration::ZERO);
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
        assert!(with(|now| now.quorum = true));
        assert!(with(|now| now.nodes.clear()));
    }
}
