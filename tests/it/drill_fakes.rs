//! Tests that the drill detects bugs injected into a fake cluster. `tests/cluster` runs the drill
//! against real nodes.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use serde_json::json;
use stegcluster_api::cluster::{ClusterStatus, NodeStatus, Role};
use stegcluster_api::codec::RecordView;
use stegcluster_api::failover::{Fact, MessageKind, NodeHistory, Observation, Side};
use stegcluster_api::ident::RecordId;
use stegcluster_api::record::Record;
use stegcluster_ops::client::{Interrupt, Servers, StopSignal};
use stegcluster_ops::drill::report::Verdict;
use stegcluster_ops::drill::timeline::IterationReport;
use stegcluster_ops::drill::{self, DrillPlan, DrillReport, FaultKind, ProgressHooks, evidence};
use stegcluster_ops::fleet::{Fleet, FleetConfig};
use stegcluster_platform::clock::{self, Instant};
use stegcluster_types::{Digest, Method};

const NODES: usize = 3;

/// A bug to inject into the fake cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Bug {
    None,
    /// One node loses every 50th acknowledged record.
    Loss,
    /// One node has a record twice.
    Duplicate,
    /// One node has a record with the digest of another image.
    WrongDigest,
    /// One node returns 404 for every record lookup.
    StaleRead,
    /// One node has no leader after a leadership transfer.
    Leaderless,
    /// The response to a fault does not arrive.
    LostResponse,
    /// After the first election, the nodes are too busy to accept a fault.
    Busy,
    /// The nodes are too busy to end an isolation.
    StaysIsolated,
    /// No write succeeds after an election.
    NoWrites,
    /// Each election takes two terms.
    SplitVote,
    /// No embed succeeds.
    NoEmbeds,
    /// One node does not send its history.
    NoHistory,
}

/// Delay between a stop request and the fake node's restart.
const SHUTDOWN_DELAY: Duration = Duration::from_secs(1);

/// Only a failing test waits this long.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Fake HTTP nodes that share one in-memory ledger.
struct FakeCluster {
    bug: Bug,
    addresses: Vec<String>,
    started: Instant,
    state: Mutex<FakeState>,
}

#[derive(Default)]
struct FakeState {
    leader: usize,
    elections: Vec<Instant>,
    stop_requested: [Option<Instant>; NODES],
    records: BTreeMap<RecordId, Record>,
    /// Triggered by the first election.
    elected: StopSignal,
    /// Triggered once there were enough writes and reads to show each [`Bug`].
    exercised: StopSignal,
}

impl FakeCluster {
    /// Starts the fake nodes. Their threads run until the test process exits.
    fn start(bug: Bug) -> (Arc<Self>, Servers) {
        let listeners: Vec<TcpListener> =
            (0..NODES).map(|_| TcpListener::bind("127.0.0.1:0").unwrap()).collect();
        let addresses: Vec<String> =
            listeners.iter().map(|listener| listener.local_addr().unwrap().to_string()).collect();
        let servers = addresses.join(",").parse().unwrap();
        let fake =
            Arc::new(Self { bug, addresses, started: clock::now(), state: Mutex::default() });
        for (number, listener) in listeners.into_iter().enumerate() {
            let fake = Arc::clone(&fake);
            std::thread::spawn(move || {
                for stream in listener.incoming().map_while(Result::ok) {
                    let fake = Arc::clone(&fake);
                    std::thread::spawn(move || fake.serve(number, &stream));
                }
            });
        }
        (fake, servers)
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
            let (status, body) = self.handle(number, path, &key);
            let head = format!("HTTP/1.1 {status} X\r\ncontent-length: {}\r\n\r\n", body.len());
            let mut stream = stream;
            stream.write_all(&[head.as_bytes(), &body].concat()).ok()?;
        }
    }

    fn handle(&self, number: usize, path: &str, key: &str) -> (u16, Vec<u8>) {
        let mut state = self.state.lock();
        let ok = |value: serde_json::Value| (200, value.to_string().into_bytes());
        let missing = (404, br#"{"error":"no such record","code":"not_found"}"#.to_vec());
        let busy = (503, br#"{"error":"the queue is full","code":"busy"}"#.to_vec());
        if number == 2 && path.contains("/records/") && state.records.len() > 100 {
            state.exercised.trigger();
        }
        match path.split('?').next().unwrap_or_default() {
            "/api/v1/status" => ok(json!(self.status(number, &state))),
            "/cluster/history" if self.bug == Bug::NoHistory && number == 2 => busy,
            "/cluster/history" => ok(json!(self.history(number, &state))),
            "/admin/transfer-leader" => {
                state.elect_next();
                ok(json!({"node": name(number), "done": "transferred leadership"}))
            }
            "/admin/faults" if self.bug == Bug::Busy && !state.elections.is_empty() => busy,
            "/admin/faults" => {
                state.stop_requested[number] = Some(clock::now());
                if state.leader == number {
                    state.elect_next();
                }
                if self.bug == Bug::LostResponse {
                    return (503, b"{}".to_vec());
                }
                ok(json!({"node": name(number), "done": "stopping"}))
            }
            "/admin/faults/end" if self.bug == Bug::StaysIsolated => busy,
            "/admin/faults/end" => ok(json!({"node": name(number), "done": "restored"})),
            "/api/v1/embed" if self.bug == Bug::NoEmbeds => missing,
            "/api/v1/embed" => {
                let image = format!("image of {key}").into_bytes();
                state.commit(key, number, Method::Lsb, &image);
                (200, image)
            }
            "/api/commit" if self.bug == Bug::NoWrites && !state.elections.is_empty() => {
                (503, b"{}".to_vec())
            }
            "/api/commit" => ok(json!(state.commit(key, number, Method::None, b""))),
            run if run.ends_with("/records") => ok(self.listing(number, &state)),
            other => match other.split_once("/records/").map(|(_, id)| id) {
                Some(_) if self.bug == Bug::StaleRead && number == 2 => missing,
                Some(id) => match state.records.get(&id.parse::<RecordId>().unwrap()) {
                    Some(record) => ok(json!(RecordView::from(record.clone()))),
                    None => missing,
                },
                None => (503, b"{}".to_vec()),
            },
        }
    }

    /// Returns all records on one page. Only n2's listing shows the injected bug.
    fn listing(&self, number: usize, state: &FakeState) -> serde_json::Value {
        let mut records: Vec<RecordView> =
            state.records.values().cloned().map(RecordView::from).collect();
        let bug = if number == 1 { self.bug } else { Bug::None };
        match bug {
            Bug::Loss => {
                let mut index = 0;
                records.retain(|_| {
                    index += 1;
                    index % 50 != 0
                });
            }
            Bug::Duplicate => records.extend(records.first().cloned()),
            Bug::WrongDigest => {
                records
                    .iter_mut()
                    .take(1)
                    .for_each(|view| view.record.stego_sha256 = Digest::sha256(b"other"));
            }
            _ => {}
        }
        json!({"records": records, "next": null})
    }

    fn term(&self, elections: usize) -> u64 {
        1 + elections as u64 * if self.bug == Bug::SplitVote { 2 } else { 1 }
    }

    /// Shows each election as a leadership transfer.
    fn history(&self, number: usize, state: &FakeState) -> NodeHistory {
        let leader = |elections: usize| name(elections % NODES).parse().unwrap();
        let mut observations = Vec::new();
        for (earlier, at) in state.elections.iter().enumerate() {
            let at_ms = clock::millis(*at - self.started);
            let mut add = |term, fact| observations.push(Observation { at_ms, term, fact });
            if number == (earlier + 1) % NODES {
                let transfer = Fact::Message {
                    kind: MessageKind::Transfer,
                    side: Side::Receiver,
                    peer: leader(earlier),
                    is_granted: true,
                    took_ms: 100.0,
                };
                add(self.term(earlier), transfer);
            }
            add(self.term(earlier + 1), Fact::Leader(leader(earlier + 1)));
            add(self.term(earlier + 1), Fact::CaughtUp);
        }
        let now_ms = clock::millis(self.started.elapsed());
        NodeHistory { node: name(number).parse().unwrap(), process: 1, now_ms, observations }
    }

    fn status(&self, number: usize, state: &FakeState) -> ClusterStatus {
        let node = |other: usize| {
            let mut node =
                NodeStatus::unknown(name(other).parse().unwrap(), &self.addresses[other], "");
            node.role = if other == state.leader { Role::Leader } else { Role::Follower };
            (node.healthy, node.voter) = (true, true);
            (node.commit, node.applied) = (1, 1);
            let restarted =
                state.stop_requested[other].and_then(|at| at.elapsed().checked_sub(SHUTDOWN_DELAY));
            node.uptime_s = restarted.map_or(1e6, |since| since.as_secs_f64());
            node
        };
        let is_leaderless = self.bug == Bug::Leaderless && number == 2 && state.leader != 0;
        ClusterStatus {
            node: name(number).parse().ok(),
            term: self.term(state.elections.len()),
            leader_id: if is_leaderless { None } else { name(state.leader).parse().ok() },
            quorum: true,
            healthy: true,
            nodes: (0..NODES).map(node).collect(),
            ..ClusterStatus::default()
        }
    }
}

impl FakeState {
    fn elect_next(&mut self) {
        self.leader = (self.leader + 1) % NODES;
        self.elections.push(clock::now());
        self.elected.trigger();
    }

    fn commit(&mut self, key: &str, number: usize, method: Method, image: &[u8]) -> Record {
        let id: RecordId = key.parse().unwrap();
        let record = Record {
            time_ms: 1,
            method,
            stego_sha256: Digest::sha256(image),
            ..Record::blank(id.clone(), name(number).parse().unwrap(), clock::unix_ms())
        };
        self.records.entry(id).or_insert(record).clone()
    }
}

fn name(number: usize) -> String {
    format!("n{}", number + 1)
}

/// Runs a drill with two leadership transfers against a fake cluster.
fn drill(bug: Bug) -> drill::DrillRun {
    drill_with(bug, plan(FaultKind::Transfer))
}

fn plan(fault: FaultKind) -> DrillPlan {
    DrillPlan { faults: vec![fault], pace_ms: 5, failover_timeout: TIMEOUT, ..DrillPlan::default() }
}

fn drill_with(bug: Bug, plan: DrillPlan) -> drill::DrillRun {
    let (fake, servers) = FakeCluster::start(bug);
    let plan = DrillPlan { iterations: 2, clients: 2, ..plan };
    let exercised = fake.state.lock().exercised.clone();
    // The clients go on while this hook waits, so a slow machine gets enough load too.
    let await_load = |_: u32, _: &IterationReport| assert!(exercised.wait(TIMEOUT));
    let hooks = ProgressHooks { progress: &|_| {}, iteration: &await_load };
    let outcome = drill::run(&servers, &plan, &Interrupt::default(), &hooks);
    outcome.expect("the fake nodes respond")
}

fn report(bug: Bug) -> DrillReport {
    drill(bug).report
}

#[test]
fn correct_nodes_pass_the_drill() {
    let report = report(Bug::None);
    assert_eq!(report.verdict, Verdict::Passed, "{:#?}", report.summary);
    assert!(report.summary.linearizable && report.summary.acked > 50, "{:#?}", report.summary);
}

#[test]
fn commits_do_not_make_up_for_embeds() {
    let report = report(Bug::NoEmbeds);
    assert_eq!(report.verdict, Verdict::RequestsFailed);
    assert_eq!(report.summary.unserved, ["no embed was served"]);
}

#[test]
fn timeline_names_the_node_whose_history_it_lacks() {
    assert_eq!(report(Bug::NoHistory).iterations[0].missing_histories, [name(2)]);
}

#[test]
fn detects_lost_records_and_saves_evidence() {
    let outcome = drill(Bug::Loss);
    let summary = &outcome.report.summary;
    assert!(summary.lost > 0 && outcome.report.verdict == Verdict::Unsafe, "{summary:#?}");
    assert_eq!((summary.duplicated, summary.linearizable_missed), (0, 0), "{summary:#?}");
    assert!(summary.examples[0].contains("was acknowledged and is not on"), "{summary:#?}");

    let parent = tempfile::tempdir().unwrap();
    let dir = evidence::save(parent.path(), &outcome, None).unwrap();
    let read = |file: &str| std::fs::read_to_string(dir.join(file)).unwrap();
    assert_eq!(read("history.jsonl").lines().count(), outcome.operations.len());
    assert!(read("ledger-2.jsonl").lines().count() < read("ledger-1.jsonl").lines().count());
    let saved: serde_json::Value = serde_json::from_str(&read("report.json")).unwrap();
    assert_eq!(saved["summary"]["lost"], summary.lost);

    // The local nodes' data is preserved even if saving the evidence fails.
    let mut fleet = Fleet::new(FleetConfig::new(1), &StopSignal::new()).unwrap();
    let nodes = fleet.dir().to_owned();
    evidence::save(&dir.join("report.json"), &outcome, Some(&mut fleet)).unwrap_err();
    drop(fleet);
    std::fs::remove_dir_all(nodes).unwrap();
}

#[test]
fn detects_duplicated_and_modified_records() {
    for bug in [Bug::Duplicate, Bug::WrongDigest] {
        let report = report(bug);
        let summary = &report.summary;
        assert_eq!((summary.lost, summary.duplicated), (0, 1), "{bug:?}: {summary:#?}");
        assert_eq!(report.verdict, Verdict::Unsafe);
    }
}

#[test]
fn detects_stale_reads() {
    let report = report(Bug::StaleRead);
    let summary = &report.summary;
    assert!(summary.linearizable_missed > 0 && !summary.linearizable, "{summary:#?}");
    assert_eq!((summary.lost, summary.duplicated), (0, 0), "{summary:#?}");
    assert_eq!(report.verdict, Verdict::Unsafe);
    let stale = summary.examples.iter().find(|example| example.contains("read as missing at #3"));
    assert!(stale.is_some(), "{summary:#?}");
}

#[test]
fn a_cluster_that_never_recovers_gets_a_report() {
    let max = Duration::from_secs(3);
    let plan = DrillPlan { settle_timeout: max, rejoin_timeout: max, ..plan(FaultKind::Transfer) };
    let outcome = drill_with(Bug::Leaderless, plan);
    let (report, summary) = (&outcome.report, &outcome.report.summary);
    assert_eq!((report.iterations.len(), report.verdict), (1, Verdict::Unfinished), "{summary:#?}");
    let reason = summary.unfinished.as_ref().unwrap();
    assert!(reason.contains("iteration 2") && reason.contains("no record was checked"), "{reason}");
    assert!(summary.counts.ok > 0 && !outcome.operations.is_empty(), "{summary:#?}");
}

#[test]
fn rejected_fault_ends_the_drill_but_the_records_of_earlier_faults_are_checked() {
    let report = drill_with(Bug::Busy, plan(FaultKind::Term)).report;
    let summary = &report.summary;
    assert_eq!((report.iterations.len(), report.verdict), (1, Verdict::Unfinished), "{summary:#?}");
    let reason = summary.unfinished.as_ref().unwrap();
    assert!(reason.contains("iteration 2") && reason.contains("the queue is full"), "{reason}");
    assert!(summary.acked > 0 && summary.lost == 0, "{summary:#?}");
}

#[test]
fn isolation_that_cannot_be_ended_is_reported_and_the_records_are_checked() {
    let plan = DrillPlan { failover_timeout: Duration::from_secs(3), ..plan(FaultKind::Isolate) };
    let report = drill_with(Bug::StaysIsolated, plan).report;
    let summary = &report.summary;
    assert_eq!((report.iterations.len(), report.verdict), (1, Verdict::Unfinished), "{summary:#?}");
    let reason = summary.unfinished.as_ref().unwrap();
    assert!(reason.contains("the end of its isolation"), "{reason}");
    assert!(summary.acked > 0 && summary.lost == 0, "{summary:#?}");
}

#[test]
fn drill_times_a_fault_without_its_response_and_waits_for_the_new_process() {
    let report = drill_with(Bug::LostResponse, plan(FaultKind::Term)).report;
    assert!(report.verdict == Verdict::Passed && report.summary.acked > 0, "{report:#?}");
    assert_eq!(report.summary.unmeasured, 0, "{report:#?}");
    let [first, second] = &report.iterations[..] else { panic!("{report:#?}") };
    assert!(second.t_s - first.t_s >= SHUTDOWN_DELAY.as_secs_f64(), "{report:#?}");
}

#[test]
fn pause_does_not_include_the_rest_of_the_clients() {
    let (fake, servers) = FakeCluster::start(Bug::None);
    // Each client writes once, and then rests for an hour. So only the probe can end the pause.
    let plan = DrillPlan { pace_ms: 3_600_000, clients: 2, ..plan(FaultKind::Transfer) };
    // After a first Ctrl-C, the drill finishes its iteration without waiting for the clients.
    let interrupt =
        Interrupt { graceful: fake.state.lock().elected.clone(), ..Interrupt::default() };
    let hooks = ProgressHooks { progress: &|_| {}, iteration: &|_, _| {} };
    let report = drill::run(&servers, &plan, &interrupt, &hooks).unwrap().report;
    let pause_ms = report.summary.times["pause_ms"].max;
    assert!(pause_ms.is_some_and(|ms| ms < clock::millis(TIMEOUT)), "{report:#?}");
}

#[test]
fn repeated_vote_is_not_the_loss_of_a_healthy_leader() {
    let summary = report(Bug::SplitVote).summary;
    assert_eq!((summary.repeated_votes, summary.spurious_elections), (2, 0));
}

#[test]
fn new_leader_without_a_write_is_no_recovery() {
    let (fake, servers) = FakeCluster::start(Bug::NoWrites);
    let status = fake.status(0, &fake.state.lock());
    let plan = DrillPlan { failover_timeout: Duration::from_secs(3), ..plan(FaultKind::Transfer) };
    let outcome = drill::fail_over(&servers, &plan, &Interrupt::default(), &status).unwrap();
    assert_eq!(outcome.recovery, drill::Recovery::NoWrite);
    assert_eq!(outcome.report.measurement.times().pause_ms, None);
}
