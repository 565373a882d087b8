//! Shows which ledger each kind of command chooses, and when the current ledger gives way.
//!
//! After you change a decision, update its snapshot with `INSTA_UPDATE=always`, and review the diff.

use std::fmt::Write as _;
use std::fs;
use std::path::Path;

use itertools::Itertools as _;
use serde_json::json;
use stegcluster_api::ident::ClusterUuid;
use stegcluster_config::Package;
use stegcluster_config::datadir::{DataDir, Identity};
use stegcluster_config::ledger::choice::{Purpose, choose};
use stegcluster_config::ledger::current::{Current, Occasion};
use stegcluster_config::ledger::{DirContent, KnownLedger, LedgerNode, ServerSource, Situation};
use stegcluster_config::user_dirs::UserDirs;
use stegcluster_platform::local_node::LocalNode;
use stegcluster_platform::step::{NodeRef, Runner};
use uuid::Uuid;

const PURPOSES: [Purpose; 4] = [Purpose::Ledger, Purpose::Failover, Purpose::Stop, Purpose::Files];
const PACKAGE_DIR: &str = "/var/lib/stegcluster/n1";

fn id(number: u128) -> ClusterUuid {
    ClusterUuid(Uuid::from_u128(number))
}

/// Returns the ledger `number`, whose single node is in `dir`.
fn single(number: u128, dir: &str) -> KnownLedger {
    let node = LedgerNode {
        name: "n1".parse().ok(),
        dir: dir.into(),
        real_dir: dir.into(),
        advertise: format!("127.0.0.1:90{number}1"),
        content: DirContent::Member(id(number)),
        ..LedgerNode::default()
    };
    KnownLedger { has_copies: Some(true), ..node.into() }
}

/// Returns the ledger `number`, of which this machine has one of three laptops.
fn laptop(number: u128, dir: &str) -> KnownLedger {
    let mut ledger = single(number, dir);
    ledger.nodes[0].peers = vec!["10.0.0.2:8081".into(), "10.0.0.3:8081".into()];
    ledger
}

/// Returns the ledger `number`, as `serve --local 3` keeps it in `dir`.
fn local(number: u128, dir: &str) -> KnownLedger {
    let address = |index| format!("127.0.0.1:90{number}{index}");
    let node = |index| LedgerNode {
        name: format!("n{index}").parse().ok(),
        advertise: address(index),
        peers: (1..=3).filter(|peer| *peer != index).map(address).collect(),
        ..single(number, &format!("{dir}/n{index}")).nodes.remove(0)
    };
    KnownLedger { nodes: (1..=3).map(node).collect(), ..single(number, dir) }
}

fn with(content: DirContent, mut ledger: KnownLedger) -> KnownLedger {
    ledger.nodes.iter_mut().for_each(|node| node.content = content);
    ledger
}

fn without_id(content: DirContent, ledger: KnownLedger) -> KnownLedger {
    KnownLedger { cluster: None, ..with(content, ledger) }
}

/// Returns the processes of `ledger`.
fn running(ledger: &KnownLedger) -> Vec<LocalNode> {
    let process = |node: &LedgerNode| LocalNode {
        address: node.advertise.clone(),
        advertise: node.advertise.clone(),
        peers: node.peers.clone(),
        cluster: ledger.cluster,
        data_dir: node.dir.clone(),
        name: node.name.clone(),
        is_trusted: true,
        ..LocalNode::default()
    };
    ledger.nodes.iter().map(process).collect()
}

fn trial() -> Vec<LocalNode> {
    let temporary = |process| LocalNode { is_temporary: true, ..process };
    running(&local(9, "/tmp/trial")).into_iter().map(temporary).collect()
}

/// Returns a package whose data this user cannot read.
fn package(has_list: bool) -> Option<Package> {
    let ledger = without_id(DirContent::Unreadable, single(8, PACKAGE_DIR));
    let nodes = vec![NodeRef::in_dir(Path::new(PACKAGE_DIR))];
    Some(Package { nodes, has_list, ledger, may_have_data: true })
}

fn work() -> KnownLedger {
    single(1, "/work")
}

fn course() -> KnownLedger {
    single(2, "/course")
}

fn cluster() -> KnownLedger {
    local(3, "/cluster")
}

fn has(current: KnownLedger, running: Vec<LocalNode>) -> Situation {
    Situation { current: Current::One(current), running, ..Situation::default() }
}

fn runs(running: Vec<LocalNode>) -> Situation {
    Situation { running, ..Situation::default() }
}

fn with_current_ledger() -> Vec<(&'static str, Situation)> {
    let forming = running(&without_id(DirContent::Empty, laptop(4, "/default")));
    let member = || laptop(4, "/default");
    vec![
        ("the single node is stopped", has(work(), vec![])),
        ("it runs", has(work(), running(&work()))),
        ("it is stopped, and another ledger runs", has(work(), running(&course()))),
        ("both run", has(work(), [running(&work()), running(&course())].concat())),
        ("it is stopped, and a copy of it runs", has(work(), running(&single(1, "/copy")))),
        (
            "it runs beside a practice cluster",
            has(work(), [running(&work()), running(&cluster())].concat()),
        ),
        ("it is stopped, and a trial runs", has(work(), trial())),
        (
            "it is stopped, and two clusters run",
            has(work(), [trial(), running(&cluster())].concat()),
        ),
        (
            "its identity is damaged, and another ledger runs",
            has(with(DirContent::Damaged, work()), running(&course())),
        ),
        ("its data is gone", has(with(DirContent::Empty, work()), vec![])),
        (
            "its data is gone, but its node runs",
            has(with(DirContent::Empty, work()), running(&work())),
        ),
        (
            "its data is gone, and a cluster is forming",
            has(with(DirContent::Empty, work()), forming.clone()),
        ),
        (
            "another ledger runs in its directory",
            has(with(DirContent::Member(id(2)), work()), running(&single(2, "/work"))),
        ),
        ("a cluster on this machine is stopped", has(cluster(), vec![])),
        ("it runs beside a trial", has(cluster(), [running(&cluster()), trial()].concat())),
        ("a member is stopped, and a trial runs", has(member(), trial())),
        ("the same, while its peers respond", has(member(), trial())),
        (
            "a member has lost its data, and waits for its cluster",
            has(with(DirContent::Empty, member()), forming),
        ),
    ]
}

fn with_names() -> Vec<(&'static str, Situation)> {
    let names = |named, servers| Situation { named, servers, ..has(course(), running(&course())) };
    let settings = Some(ServerSource::Settings);
    vec![
        ("--servers and a directory", names(vec![work()], Some(ServerSource::Flag))),
        ("a stopped ledger, while the current one runs", names(vec![work()], None)),
        ("a directory without a ledger", names(vec![without_id(DirContent::Empty, work())], None)),
        ("a damaged directory", names(vec![without_id(DirContent::Damaged, work())], None)),
        ("directories with two ledgers", names(vec![work(), cluster()], None)),
        ("a file with nodes and a directory", names(vec![work()], settings)),
        (
            "the same, but the directory is damaged",
            names(vec![without_id(DirContent::Damaged, work())], settings),
        ),
        (
            "the same, but the directory is on another machine",
            names(vec![without_id(DirContent::Empty, work())], settings),
        ),
    ]
}

fn without_current_ledger() -> Vec<(&'static str, Situation)> {
    let service = running(&single(8, PACKAGE_DIR));
    let service = vec![LocalNode { runner: Runner::Systemd, ..service[0].clone() }];
    let stranger = vec![LocalNode { is_trusted: false, ..running(&course()).remove(0) }];
    let several =
        |running| Situation { current: Current::Several(vec![work(), course()]), ..runs(running) };
    let unreadable = Current::Unreadable("/current-ledger.json".into(), "it is empty".into());
    vec![
        ("nothing", runs(vec![])),
        ("a trial runs", runs(trial())),
        ("a lasting ledger runs beside a trial", runs([running(&work()), trial()].concat())),
        ("two lasting ledgers run", runs([running(&work()), running(&course())].concat())),
        ("another user's node runs", runs(stranger)),
        (
            "the package's node is stopped, and another ledger runs",
            Situation { package: package(false), ..runs(running(&course())) },
        ),
        ("the package's node runs", Situation { package: package(false), ..runs(service.clone()) }),
        ("the package lists its nodes", Situation { package: package(true), ..runs(vec![]) }),
        (
            "the package's node runs, but there is a current ledger",
            Situation { package: package(false), ..has(work(), service) },
        ),
        ("version 0.8.0 has left two ledgers", several(vec![])),
        ("one of them runs", several(running(&course()))),
        ("a trial runs beside them", several(trial())),
        ("the file cannot be read", Situation { current: unreadable, ..runs(running(&course())) }),
    ]
}

fn decision(situation: &Situation, purpose: Purpose, peers_respond: bool) -> String {
    let choice = match choose(situation, purpose, |_| peers_respond) {
        Ok(choice) => choice,
        Err(refusal) => {
            return format!("refused: {}", refusal.to_string().split_whitespace().join(" "));
        }
    };
    let mut words = vec![format!("{:?}", choice.reason)];
    words.extend(choice.ledger.nodes.first().map(|_| choice.ledger.dir().display().to_string()));
    words.extend(choice.ledger.cluster.map(|id| format!("with the id {}", id.0.as_u128())));
    match &choice.way_back {
        _ if choice.is_running() => words.push("runs".to_owned()),
        Some(way_back) => words.push(format!("is down: {}", way_back.describe(Runner::Terminal))),
        None => {}
    }
    words.extend(choice.caveat().map(|caveat| format!("({caveat})")));
    words.join(" ")
}

#[test]
fn ledger_of_each_command() {
    stegcluster_advice::install();
    let mut text = String::new();
    for (heading, rows) in [
        ("The user has a current ledger", with_current_ledger()),
        ("The user has named something", with_names()),
        ("The user has no current ledger", without_current_ledger()),
    ] {
        writeln!(text, "\n# {heading}").unwrap();
        for (name, situation) in rows {
            writeln!(text, "== {name}").unwrap();
            let decide =
                |purpose| (decision(&situation, purpose, name.contains("respond")), purpose);
            let decisions = PURPOSES.map(decide);
            for decision in decisions.iter().map(|(decision, _)| decision).unique() {
                let purposes = decisions.iter().filter(|(other, _)| other == decision);
                let purposes = purposes.map(|(_, purpose)| purpose).collect_vec();
                writeln!(text, "{purposes:?}\n    {decision}").unwrap();
            }
        }
    }
    insta::assert_snapshot!("commands", text.trim_start());
}

#[test]
fn current_ledger_gives_way_only_until_it_may_have_a_copy() {
    stegcluster_advice::install();
    let empty = |ledger| KnownLedger { has_copies: Some(false), ..ledger };
    for (current, started, occasion, expected) in [
        (empty(work()), course(), Occasion::Start, "/course"),
        (empty(cluster()), course(), Occasion::Start, "/course"),
        (empty(laptop(4, "/default")), cluster(), Occasion::Start, "/cluster"),
        (empty(laptop(4, "/default")), course(), Occasion::Start, "/default"),
        (empty(work()), course(), Occasion::Update, "/work"),
        (KnownLedger { has_copies: None, ..work() }, course(), Occasion::Start, "/work"),
        (work(), cluster(), Occasion::Start, "/work"),
        (with(DirContent::Empty, work()), course(), Occasion::Start, "/work"),
        (work(), single(1, "/copy"), Occasion::Start, "/work"),
        (with(DirContent::Empty, work()), single(1, "/moved"), Occasion::Start, "/work"),
    ] {
        let before = Current::One(current.clone());
        let after = before.clone().with_running(&started, occasion);
        assert_eq!(after.ledgers()[0].dir(), Path::new(expected), "{current:?}, {started:?}");
        let needs_use =
            after.start_notice(&before, &started).is_some_and(|it| it.contains("stegcluster use"));
        assert_eq!(needs_use, started.dir() != Path::new(expected), "{current:?}, {started:?}");
    }
    let behind = Current::One(work()).with_running(&empty(work()), Occasion::Start);
    assert_eq!(behind, Current::One(work()));
}

#[test]
fn memory_of_version_0_8_0_is_converted_and_stays() {
    let home = tempfile::tempdir().unwrap();
    let user = UserDirs::from_variables(|name| (name == "HOME").then(|| home.path().to_owned()));
    let state = user.state.clone().unwrap();
    let remember = |number, dir: &str, peers: &[&str]| {
        let dir = home.path().join(dir);
        let data = DataDir::open(&dir, &"n1".parse().unwrap()).unwrap();
        data.save_identity(&Identity { cluster_uuid: Some(id(number)), ..data.identity() })
            .unwrap();
        let membership = json!({"id": "n1", "cluster": id(number)});
        let node = json!({"address": "127.0.0.1:8081", "advertise": "10.0.0.1:8081", "peers": peers,
            "membership": membership, "data_dir": dir, "certificate": null, "ca": null});
        fs::create_dir_all(&state).unwrap();
        fs::write(state.join(format!("{}-n1.json", id(number))), node.to_string()).unwrap();
        dir
    };
    let ids =
        || Current::load(&user, None).ledgers().iter().flat_map(|it| it.cluster).collect_vec();

    let work = remember(1, "work", &[]);
    assert_eq!(ids(), [id(1)]);
    let experiment = remember(2, "experiment", &[]);
    assert_eq!(ids(), [id(1), id(2)]);
    fs::remove_dir_all(experiment).unwrap();
    assert_eq!(ids(), [id(1)]);
    // This is what a disk leaves behind when it is not mounted.
    fs::remove_dir_all(remember(2, "mount/ledger", &[])).unwrap();
    assert_eq!(ids(), [id(1), id(2)]);
    fs::remove_dir_all(remember(2, "experiment", &[])).unwrap();
    fs::remove_dir_all(work).unwrap();
    assert!(matches!(Current::load(&user, None), Current::One(lost) if lost.is_gone()));
    fs::remove_dir_all(remember(3, "member", &["10.0.0.2:8081"])).unwrap();
    assert_eq!(Current::load(&user, None).ledgers()[0].nodes[0].peers, ["10.0.0.2:8081"]);

    Current::update(&user, |_| Current::None).unwrap();
    assert_eq!(ids(), []);
    assert_eq!(state.read_dir().unwrap().count(), 4);
}
