//! Tests that the drill detects errors. It runs against simulated nodes that misbehave on purpose.
//! `tests/cluster` runs the drill against real nodes.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use serde_json::json;
use stegcluster::api::cluster::{ClusterStatus, NodeStatus, Role};
use stegcluster::api::codec::RecordView;
use stegcluster::clock::{self, Instant};
use stegcluster::ident::RecordId;
use stegcluster::record::{Digest, Durability, Method, Record};
use stegcluster::tools::client::{Interrupt, Servers, Stop};
use stegcluster::tools::drill::timeline::IterationReport;
use stegcluster::tools::drill::{
    self, DrillPlan, DrillReport, FaultKind, Ground, Telling, artifacts,
};
use stegcluster::tools::fleet::{Fleet, FleetPlan};

const NODES: usize = 3;

/// The error that a simulated node makes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Planted {
    Nothing,
    /// One node lacks one of fifty acknowledged records.
    Loss,
    /// One node has a record twice.
    Duplicate,
    /// One node has a record with the digest of another picture.
    Change,
    /// One node finds no record by its id.
    StaleRead,
    /// One node follows no leader after a hand-over.
    Stray,
}

/// When a simulated node is told to stop, it goes on for this long, and then restarts.
const STOPPING: Duration = Duration::from_millis(300);

/// The state that all simulated nodes share.
struct Double {
    planted: Planted,
    addresses: Vec<String>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    leader: usize,
    told_to_stop: [Option<Instant>; NODES],
    records: BTreeMap<RecordId, Record>,
}

impl Double {
    /// Starts the simulated nodes. Their threads end with the test's process.
    fn start(planted: Planted) -> (Arc<Self>, Servers) {
        let listeners: Vec<TcpListener> =
            (0..NODES).map(|_| TcpListener::bind("127.0.0.1:0").unwrap()).collect();
        let addresses: Vec<String> =
            listeners.iter().map(|listener| listener.local_addr().unwrap().to_string()).collect();
        let servers = addresses.join(",").parse().unwrap();
        let double = Arc::new(Self { planted, addresses, state: Mutex::default() });
        for (number, listener) in listeners.into_iter().enumerate() {
            let double = Arc::clone(&double);
            std::thread::spawn(move || {
                for stream in listener.incoming().map_while(Result::ok) {
                    let double = Arc::clone(&double);
                    std::thread::spawn(move || double.serve(number, &stream));
                }
            });
        }
        (double, servers)
    }

    fn serve(&self, number: usize, stream: &TcpStream) -> Option<()> {
        let mut reader = BufReader::new(stream);
        loop {
            let mut first = String::new();
            reader.read_line(&mut first).ok().filter(|read| *read > 0)?;
            let (mut length, mut key) = (0, String::new());
            loop {
                let mut line = String::new();
                reader.read_line(&mut line).ok()?;
                let Some((name, value)) = line.trim().split_once(": ") else { break };
                match name.to_ascii_lowercase().as_str() {
                    "content-length" => length = value.parse().ok()?,
                    "idempotency-key" => value.clone_into(&mut key),
                    _ => {}
                }
            }
            let mut body = vec![0; length];
            reader.read_exact(&mut body).ok()?;
            let path = first.split(' ').nth(1)?;
            let (status, body) = self.answer(number, path, &key);
            let head = format!("HTTP/1.1 {status} X\r\ncontent-length: {}\r\n\r\n", body.len());
            let mut stream = stream;
            stream.write_all(&[head.as_bytes(), &body].concat()).ok()?;
        }
    }

    fn answer(&self, number: usize, path: &str, key: &str) -> (u16, Vec<u8>) {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        let found = |value: serde_json::Value| (200, value.to_string().into_bytes());
        let missing = (404, br#"{"error":"no such record","code":"not_found"}"#.to_vec());
        match path.split('?').next().unwrap_or_default() {
            "/cluster/status" => found(json!(self.status(number, &state))),
            "/admin/transfer-leader" => {
                state.leader = (state.leader + 1) % NODES;
                found(json!({"node": name(number), "done": "handed over"}))
            }
            "/admin/fail" => {
                state.told_to_stop[number] = Some(clock::now());
                found(json!({"node": name(number), "done": "stopping"}))
            }
            "/admin/restore" => found(json!({"node": name(number), "done": "restored"})),
            "/api/embed" => {
                let picture = format!("picture of {key}").into_bytes();
                state.enter(key, number, Method::Lsb, &picture);
                (200, picture)
            }
            "/api/commit" => found(json!(state.enter(key, number, Method::None, b""))),
            "/api/records" => found(self.listing(number, &state)),
            other => match other.strip_prefix("/api/records/") {
                Some(_) if self.planted == Planted::StaleRead && number == 2 => missing,
                Some(id) => match state.records.get(&id.parse::<RecordId>().unwrap()) {
                    Some(record) => found(json!(RecordView::from(record.clone()))),
                    None => missing,
                },
                None => (503, b"{}".to_vec()),
            },
        }
    }

    /// Returns all records on one page. The list of n2 contains the planted error.
    fn listing(&self, number: usize, state: &State) -> serde_json::Value {
        let mut records: Vec<RecordView> =
            state.records.values().cloned().map(RecordView::from).collect();
        let planted = if number == 1 { self.planted } else { Planted::Nothing };
        match planted {
            Planted::Loss => {
                let mut place = 0;
                records.retain(|_| {
                    place += 1;
                    place % 50 != 0
                });
            }
            Planted::Duplicate => records.extend(records.first().cloned()),
            Planted::Change => {
                records
                    .iter_mut()
                    .take(1)
                    .for_each(|view| view.record.stego_sha256 = Digest::of(b"other"));
            }
            Planted::Nothing | Planted::StaleRead | Planted::Stray => {}
        }
        json!({"records": records, "total": state.records.len(), "consistency": "stale"})
    }

    fn status(&self, number: usize, state: &State) -> ClusterStatus {
        let node = |other: usize| {
            let mut node =
                NodeStatus::unknown(name(other).parse().unwrap(), &self.addresses[other], "");
            node.role = if other == state.leader { Role::Leader } else { Role::Follower };
            (node.healthy, node.voter) = (true, true);
            (node.commit, node.applied) = (1, 1);
            let restarted =
                state.told_to_stop[other].and_then(|at| at.elapsed().checked_sub(STOPPING));
            node.uptime_s = restarted.map_or(1e6, |since| since.as_secs_f64());
            node
        };
        let strays = self.planted == Planted::Stray && number == 2 && state.leader != 0;
        ClusterStatus {
            node: name(number).parse().ok(),
            term: 1 + state.leader as u64,
            leader_id: name(state.leader).parse().ok().filter(|_| !strays),
            quorum: true,
            healthy: true,
            nodes: (0..NODES).map(node).collect(),
            ..ClusterStatus::default()
        }
    }
}

impl State {
    fn enter(&mut self, key: &str, number: usize, method: Method, picture: &[u8]) -> Record {
        let id: RecordId = key.parse().unwrap();
        let record = Record {
            id: id.clone(),
            time_ms: 1,
            node: name(number).parse().unwrap(),
            method,
            secret_bytes: 0,
            cover_bytes: 0,
            stego_bytes: 0,
            cover_sha256: Digest::of(b""),
            stego_sha256: Digest::of(picture),
            durability: Durability::Quorum,
            by: None,
            looks: None,
            mark: None,
        };
        self.records.entry(id).or_insert(record).clone()
    }
}

fn name(number: usize) -> String {
    format!("n{}", number + 1)
}

/// Runs a drill with two handovers against simulated nodes.
fn drill(planted: Planted) -> (drill::Drilled, Ground) {
    drill_with(planted, DrillPlan { faults: vec![FaultKind::Transfer], ..DrillPlan::default() })
}

fn drill_with(planted: Planted, plan: DrillPlan) -> (drill::Drilled, Ground) {
    let (_double, servers) = Double::start(planted);
    let mut ground = Ground::Remote(servers, None);
    let plan = DrillPlan { iterations: 2, clients: 2, pace_ms: 5, ..plan };
    let ignore = |_: u32, _: &IterationReport| {};
    let telling = Telling { progress: &|_| {}, iteration: &ignore };
    let drilled = drill::run(&mut ground, &plan, &Interrupt::default(), &telling);
    (drilled.expect("the simulated nodes answer"), ground)
}

fn report(planted: Planted) -> DrillReport {
    drill(planted).0.report
}

#[test]
fn correct_nodes_pass_the_drill() {
    let report = report(Planted::Nothing);
    assert!(report.is_sound() && report.met_targets(), "{:#?}", report.summary);
    assert!(report.summary.linearizable && report.summary.acked > 50, "{:#?}", report.summary);
}

#[test]
fn a_planted_loss_is_caught_and_the_evidence_is_kept() {
    let (drilled, mut ground) = drill(Planted::Loss);
    let summary = &drilled.report.summary;
    assert!(summary.lost > 0 && !drilled.report.is_sound(), "{summary:#?}");
    assert_eq!((summary.duplicated, summary.linearizable_missed), (0, 0), "{summary:#?}");
    assert!(summary.examples[0].contains("was acknowledged and is not on"), "{summary:#?}");

    let parent = tempfile::tempdir().unwrap();
    let folder = artifacts::keep(parent.path(), &drilled, &mut ground).unwrap();
    let read = |file: &str| std::fs::read_to_string(folder.join(file)).unwrap();
    assert_eq!(read("history.jsonl").lines().count(), drilled.operations.len());
    assert!(read("ledger-2.jsonl").lines().count() < read("ledger-1.jsonl").lines().count());
    let kept: serde_json::Value = serde_json::from_str(&read("report.json")).unwrap();
    assert_eq!(kept["summary"]["lost"], summary.lost);

    // The data of local nodes stay even if the evidence cannot be written.
    let fleet = Fleet::new(FleetPlan::new(1), &Stop::new()).unwrap();
    let nodes = fleet.folder().to_owned();
    let mut ground = Ground::Local(Box::new(fleet));
    artifacts::keep(&folder.join("report.json"), &drilled, &mut ground).unwrap_err();
    drop(ground);
    std::fs::remove_dir_all(nodes).unwrap();
}

#[test]
fn a_planted_duplicate_and_a_planted_change_are_caught() {
    for planted in [Planted::Duplicate, Planted::Change] {
        let report = report(planted);
        let summary = &report.summary;
        assert_eq!((summary.lost, summary.duplicated), (0, 1), "{planted:?}: {summary:#?}");
        assert!(!report.is_sound());
    }
}

#[test]
fn a_planted_stale_read_is_caught() {
    let report = report(Planted::StaleRead);
    let summary = &report.summary;
    assert!(summary.linearizable_missed > 0 && !summary.linearizable, "{summary:#?}");
    assert_eq!((summary.lost, summary.duplicated), (0, 0), "{summary:#?}");
    assert!(!report.is_sound());
    let stale = summary.examples.iter().find(|example| example.contains("read as missing at #3"));
    assert!(stale.is_some(), "{summary:#?}");
}

#[test]
fn a_cluster_that_never_recovers_gets_a_report() {
    let max = Duration::from_millis(500);
    let plan = DrillPlan {
        faults: vec![FaultKind::Transfer],
        settle_max: max,
        failover_max: max,
        return_max: max,
        ..DrillPlan::default()
    };
    let (drilled, _) = drill_with(Planted::Stray, plan);
    let (report, summary) = (&drilled.report, &drilled.report.summary);
    assert_eq!((report.iterations.len(), report.met_targets()), (1, false), "{summary:#?}");
    let why = summary.unfinished.as_ref().unwrap();
    assert!(why.contains("iteration 2") && why.contains("no record was checked"), "{why}");
    assert!(summary.counts.ok > 0 && !drilled.operations.is_empty(), "{summary:#?}");
}

#[test]
fn a_rolling_restart_waits_until_each_old_process_has_ended() {
    let plan = DrillPlan { faults: vec![FaultKind::RollingRestart], ..DrillPlan::default() };
    let (drilled, _) = drill_with(Planted::Nothing, plan);
    assert!(drilled.report.met_targets(), "{:#?}", drilled.report.summary);
    for iteration in &drilled.report.iterations {
        let restarts_ms = iteration.caught_up_ms.unwrap();
        assert!(restarts_ms >= 3.0 * STOPPING.as_secs_f64() * 1e3, "{restarts_ms} ms");
    }
}
