//! Tests how the fleet handles processes, with shell scripts in place of nodes. `tests/` runs real
//! nodes.

use super::*;

/// Returns a fleet whose nodes are shell scripts.
fn script_fleet(script: &str) -> (Fleet, tempfile::TempDir) {
    use std::os::unix::fs::PermissionsExt;
    let dir = tempfile::tempdir().unwrap();
    let binary = dir.path().join("node.sh");
    std::fs::write(&binary, format!("#!/bin/sh\n{script}\n")).unwrap();
    std::fs::set_permissions(&binary, std::fs::Permissions::from_mode(0o755)).unwrap();
    let config = FleetConfig { binary: Some(binary), ..FleetConfig::new(2) };
    (Fleet::new(config, &StopSignal::new()).unwrap(), dir)
}

fn is_running(pid: u32) -> bool {
    let pid = rustix::process::Pid::from_raw(pid.try_into().unwrap()).unwrap();
    rustix::process::test_kill_process(pid).is_ok()
}

const TIMEOUT: Duration = Duration::from_secs(60);

#[test]
fn dropping_the_fleet_leaves_no_process_and_no_dir() {
    let (mut fleet, _script) = script_fleet("exec sleep 60");
    fleet.start_all().unwrap();
    let (pids, dir) = ([fleet.pid(0).unwrap(), fleet.pid(1).unwrap()], fleet.dir().to_owned());
    assert!(pids.iter().all(|pid| is_running(*pid)));
    drop(fleet);
    assert!(!pids.iter().any(|pid| is_running(*pid)));
    assert!(!dir.exists());
}

#[test]
fn a_panic_leaves_no_process() {
    let (mut fleet, _script) = script_fleet("exec sleep 60");
    fleet.start(0).unwrap();
    let pid = fleet.pid(0).unwrap();
    let panicked = std::thread::spawn(move || {
        let _fleet = fleet;
        panic!("on purpose");
    });
    assert!(panicked.join().is_err());
    assert!(!is_running(pid));
}

#[test]
fn unexpected_exit_reports_the_log_tail() {
    let (mut fleet, _script) = script_fleet("echo 'address in use'; exit 2");
    fleet.start(1).unwrap();
    let error = fleet.wait("nothing", TIMEOUT, &StopSignal::new(), |_| false).unwrap_err();
    let text = error.to_string();
    assert!(matches!(error, FleetError::Exited { .. }), "{text}");
    assert!(text.contains("n2") && text.contains("address in use"), "{text}");
    assert!(matches!(fleet.kill(1), Err(FleetError::NotRunning(_))));
}

#[test]
fn node_gets_its_flags_and_a_clean_environment() {
    let (mut fleet, _script) = script_fleet("echo \"$@\"; env; exit 0");
    fleet.start(0).unwrap();
    let error = fleet.wait("its end", TIMEOUT, &StopSignal::new(), |_| false).unwrap_err();
    assert!(matches!(error, FleetError::Exited { .. }), "{error}");
    let log = std::fs::read_to_string(fleet.dir().join("n1.log")).unwrap();
    let args = log.lines().next().unwrap();
    assert!(args.starts_with("serve --id n1 --listen 127.0.0.1:"), "{args}");
    let n2 = format!("n2={}/", fleet.servers().nth(1).address());
    assert!(args.contains("--peers n1=127.0.0.1:") && args.contains(&n2), "{args}");
    assert!(!log.replace(INHERITED_TOKEN_VARIABLE, "").contains("STEGCLUSTER_"), "{log}");
}

#[test]
fn stop_sends_sigterm_first() {
    let (mut fleet, _script) =
        script_fleet("trap 'exit 0' TERM; echo ready; while :; do sleep 0.01; done");
    fleet.start(0).unwrap();
    let log = fleet.dir().join("n1.log");
    let ready = |_: &[Option<ClusterStatus>]| {
        std::fs::read_to_string(&log).is_ok_and(|text| text.contains("ready"))
    };
    fleet.wait("the trap", TIMEOUT, &StopSignal::new(), ready).unwrap();
    assert!(fleet.stop(0, TIMEOUT).unwrap());
    assert!(fleet.pid(0).is_none());
}

#[test]
fn wait_fails_on_timeout_or_stop() {
    let (mut fleet, _script) = script_fleet("exit 0");
    let timed_out = fleet
        .wait("a leader", Duration::from_millis(1), &StopSignal::new(), is_stable)
        .unwrap_err();
    assert!(
        timed_out.to_string().contains("waiting for a leader: no response; no response"),
        "{timed_out}"
    );
    let stop = StopSignal::new();
    stop.trigger();
    assert!(matches!(fleet.wait("a leader", TIMEOUT, &stop, is_stable), Err(FleetError::Stopped)));
    let none = Fleet::new(FleetConfig::new(0), &StopSignal::new());
    assert!(matches!(none, Err(FleetError::Size { .. })));
}

#[test]
fn ports_differ_and_can_be_bound() {
    let ports = free_ports(10).unwrap();
    let mut unique = ports.clone();
    unique.sort_unstable();
    unique.dedup();
    assert_eq!(unique.len(), 10);
    for port in ports {
        TcpListener::bind((Ipv4Addr::LOCALHOST, port)).unwrap();
    }
}
