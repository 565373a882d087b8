//! Tests the `/cluster/events` stream, which the dashboard uses to show elections.

use std::io::{BufRead, BufReader};
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use serde_json::Value;

use crate::support::{Client, Cluster};

/// One server-sent event.
#[derive(Debug, Clone)]
pub struct SseEvent {
    pub event: String,
    pub id: String,
    pub data: Value,
}

/// Events collected by a background thread until the stream closes.
#[derive(Debug, Clone)]
pub struct EventStream(Arc<Mutex<Vec<SseEvent>>>);

impl EventStream {
    pub fn open(client: &Client, path: &str, headers: &[(&str, &str)]) -> Self {
        let body = client.stream(path, headers);
        let frames = Self(Arc::default());
        let shared = frames.clone();
        std::thread::spawn(move || {
            let (mut event, mut id, mut data) = (String::new(), String::new(), Value::Null);
            for line in BufReader::new(body).lines().map_while(Result::ok) {
                match line.split_once(':') {
                    Some(("event", name)) => event = name.trim().to_owned(),
                    Some(("id", text)) => id = text.trim().to_owned(),
                    Some(("data", json)) => data = serde_json::from_str(json).unwrap_or_default(),
                    _ if line.is_empty() && !event.is_empty() => {
                        let event = std::mem::take(&mut event);
                        let (id, data) = (std::mem::take(&mut id), data.take());
                        shared.lock().push(SseEvent { event, id, data });
                    }
                    _ => {}
                }
            }
        });
        frames
    }

    fn lock(&self) -> MutexGuard<'_, Vec<SseEvent>> {
        self.0.lock()
    }

    pub fn find(&self, predicate: impl Fn(&SseEvent) -> bool) -> Option<SseEvent> {
        self.lock().iter().find(|frame| predicate(frame)).cloned()
    }

    fn changes(&self, kind: &str) -> Vec<SseEvent> {
        let of_kind = |frame: &&SseEvent| frame.event == "change" && frame.data["kind"] == kind;
        self.lock().iter().filter(of_kind).cloned().collect()
    }

    /// Sums `count`, `responded` and `granted` over the messages of `kind` sent to node `to`.
    fn sent(&self, kind: &str, to: &str) -> [u64; 3] {
        let frames = self.lock();
        let reports = frames.iter().filter(|frame| frame.event == "traffic");
        let sent = reports.flat_map(|report| report.data["sent"].as_array().into_iter().flatten());
        let sent = sent.filter(|sent| sent["kind"] == kind && sent["to"] == to);
        sent.fold([0; 3], |sums, sent| {
            let number = |key: &str| sent[key].as_u64().unwrap_or_default();
            [sums[0] + number("count"), sums[1] + number("responded"), sums[2] + number("granted")]
        })
    }
}

#[test]
fn event_stream_reports_elections_live_and_from_history() {
    let mut cluster = Cluster::formed(3, &[]);
    let old = cluster.wait_healthy();
    let streams: Vec<EventStream> = cluster
        .nodes
        .iter()
        .map(|node| EventStream::open(&node.client, "/cluster/events?history=500&traffic=1", &[]))
        .collect();
    let name = |index: usize| cluster.nodes[index].name.clone();
    let names: Vec<String> = (0..3).map(name).collect();
    let followers: Vec<usize> = (0..3).filter(|index| *index != old).collect();

    cluster.wait("history, heartbeats and probes are seen", |_| {
        for stream in &streams {
            let newest = stream.changes("leader_changed").pop()?;
            (newest.data["leader"] == names[old].as_str()).then_some(())?;
        }
        let beats = followers.iter().all(|to| streams[old].sent("heartbeat", &names[*to])[1] > 1);
        let probes = followers.iter().all(|from| streams[*from].sent("probe", &names[old])[1] > 1);
        (beats && probes).then_some(())
    });
    let before: Vec<usize> = streams.iter().map(|frames| frames.lock().len()).collect();

    cluster.kill(old);
    let new = cluster.wait("both survivors report the new leader", |cluster| {
        let leaders: Vec<String> = followers
            .iter()
            .filter_map(|index| {
                let changes = streams[*index].changes("leader_changed");
                let last = changes.last()?.data["leader"].as_str()?.to_owned();
                (last != names[old]).then_some(last)
            })
            .collect();
        let agreed = leaders.len() == 2 && leaders[0] == leaders[1];
        cluster.nodes.iter().position(|node| agreed && node.name == leaders[0])
    });
    let voter = followers.iter().copied().find(|index| *index != new).unwrap();
    cluster.wait("the streams show the vote and who gave it", |_| {
        let [sent, responded, granted] = streams[new].sent("vote", &names[voter]);
        let [polls, ..] = streams[new].sent("suspicion_poll", &names[voter]);
        let seen = sent >= 1 && responded >= 1 && granted >= 1 && polls >= 1;
        let voted = streams[voter].changes("voted");
        let voted = voted.iter().any(|change| {
            let data = &change.data;
            data["granted"] == true
                && data["candidate"] == names[new].as_str()
                && data["node"] == names[voter].as_str()
        });
        (seen && voted).then_some(())
    });

    // Each stream has both the event and the new status.
    for index in [new, voter] {
        let leads = |frame: &&SseEvent, key: &str| frame.data[key] == names[new].as_str();
        cluster.wait("a status with the new leader", |_| {
            let frames = streams[index].lock();
            frames[before[index]..]
                .iter()
                .find(|f| f.event == "status" && leads(f, "leader_id"))
                .map(drop)
        });
        let frames = streams[index].lock().split_off(before[index]);
        let event = frames.iter().find(|f| f.event == "change" && leads(f, "leader"));
        let state = frames.iter().find(|f| f.event == "status" && leads(f, "leader_id"));
        assert!(event.is_some(), "{frames:?}");
        let state = state.expect("a status event");
        assert!(state.data["leader_since_ms"].as_u64() > Some(1_700_000_000_000), "{state:?}");
        assert_eq!(state.data["access"], "open");
    }
    cluster.start(old);
    cluster.wait_healthy();
}

#[test]
fn event_stream_resumes_and_reports_a_step_down() {
    let cluster = Cluster::formed(3, &[]);
    let old = cluster.wait_healthy();
    let client = &cluster.nodes[old].client;
    let first = EventStream::open(client, "/cluster/events?history=500", &[]);
    let last =
        cluster.wait("an event with an id", |_| first.changes("leader_changed").last().cloned());
    assert!(!last.id.is_empty(), "{last:?}");
    let reply = client.post("/admin/transfer-leader", &[], b"").unwrap();
    assert_eq!(reply.status, 200, "{}", reply.text());
    cluster.wait("the stream reports the step-down", |_| first.changes("stepped_down").pop());

    let resumed = EventStream::open(client, "/cluster/events", &[("last-event-id", &last.id)]);
    let stepped = cluster.wait("the resumed stream sends the missed event", |_| {
        resumed.find(|frame| frame.data["kind"] == "stepped_down")
    });
    assert_eq!(stepped.data["node"], cluster.nodes[old].name.as_str());
    assert!(resumed.find(|frame| frame.id == last.id).is_none(), "sent twice");
    let fresh = EventStream::open(client, "/cluster/events?history=1", &[]);
    cluster.wait("one earlier event", |_| fresh.find(|frame| frame.event == "change"));
    for bad in ["history=501", "history=x", "traffic=2", "unknown=1"] {
        let reply = client.get(&format!("/cluster/events?{bad}")).unwrap();
        assert_eq!(reply.status, 400, "{bad}");
    }
}

#[test]
fn peer_reports_the_injected_crash_of_a_node() {
    let cluster = Cluster::formed(2, &[]);
    let stream = EventStream::open(&cluster.nodes[0].client, "/cluster/events", &[]);
    cluster.nodes[1].client.fail(r#"{"action":"crash"}"#);
    let fault = cluster.wait("the event", |_| stream.changes("fault").pop()).data;
    assert!(fault["node"] == "n2" && fault["action"] == "crash", "{fault}");
}
