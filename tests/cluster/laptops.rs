//! Tests the first ten minutes on laptops: `serve --local`, joining by invitation, what a stranger
//! gets, and the usual slips. Each machine is a network namespace.

use std::io::Read as _;
use std::time::Duration;
use std::{fs, thread};

use socket2::{Domain, Protocol, Socket, Type};

use crate::guide::{Machines, on_machines};
use crate::netns::in_netns;
use crate::support::{TIMEOUT, poll};

const LAPTOPS: [&str; 3] = ["n1", "n2", "n3"];
const PEERS: &str = "--peers n1=10.0.0.1,n2=10.0.0.2,n3=10.0.0.3";
/// `ETH_P_ALL` in network byte order: a packet socket with this protocol gets every frame.
const ALL_PROTOCOLS: u16 = 3_u16.to_be();
/// A path that a test requests last. A capture that has it has all frames before it.
const CAPTURE_END: &str = "/end-of-capture";

/// Runs `script`, and returns its exit code and all of its output, with single spaces.
fn run(machines: &Machines<'_>, machine: &str, script: &str) -> (i32, String) {
    let output = machines.run(machine, script);
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    (output.status.code().unwrap(), text.split_whitespace().collect::<Vec<_>>().join(" "))
}

#[track_caller]
fn expect(machines: &Machines<'_>, machine: &str, script: &str, code: i32, part: &str) -> String {
    let (actual, text) = run(machines, machine, script);
    assert!(
        actual == code && text.contains(part),
        "{script}: {actual} {text}\n{}",
        machines.logs()
    );
    text
}

/// Repeats `script` until its output has `part`.
#[track_caller]
fn wait_for(machines: &Machines<'_>, machine: &str, script: &str, part: &str) -> String {
    let mut last = String::new();
    let found = poll(TIMEOUT, || {
        last = run(machines, machine, script).1;
        last.contains(part).then_some(())
    });
    assert!(found.is_some(), "{script} never printed {part:?}: {last}\n{}", machines.logs());
    last
}

#[track_caller]
fn wait_healthy(machines: &Machines<'_>) {
    let script = "stegcluster status --json | jq -c '[.health, .can_lose]'";
    for machine in LAPTOPS {
        wait_for(machines, machine, script, r#"["healthy",1]"#);
    }
}

fn invite(machines: &Machines<'_>, args: &str) -> Vec<String> {
    let output = machines.run("n1", &format!("stegcluster members invite {args}"));
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap().lines().map(str::to_owned).collect()
}

fn contains(bytes: &[u8], part: &[u8]) -> bool {
    bytes.windows(part.len()).any(|window| window == part)
}

/// Records every frame in the network, until one has [`CAPTURE_END`].
fn start_capture(machines: &Machines<'_>) -> thread::JoinHandle<Vec<u8>> {
    let protocol = Protocol::from(i32::from(ALL_PROTOCOLS));
    let open = || Socket::new(Domain::PACKET, Type::RAW, Some(protocol)).unwrap();
    let mut socket = in_netns(&machines.lan.hub, open);
    socket.set_read_timeout(Some(TIMEOUT + Duration::from_secs(1))).unwrap();
    thread::spawn(move || {
        let mut frames = Vec::new();
        let mut frame = vec![0; 1 << 16];
        loop {
            let length = socket.read(&mut frame).unwrap();
            frames.extend(&frame[..length]);
            if contains(&frame[..length], CAPTURE_END.as_bytes()) {
                return frames;
            }
        }
    })
}

/// Forms a cluster with four commands, while a capture runs. Returns the lines of n2 and n3.
fn form_with_four_commands(machines: &mut Machines<'_>) -> Vec<String> {
    let capture = start_capture(machines);
    machines.start_node("n1", "stegcluster serve --init");
    wait_for(machines, "n1", "stegcluster status", "healthy:");
    let lines = invite(machines, "");
    machines.start_node("n2", &lines[0]);
    machines.start_node("n3", &lines[1]);
    wait_healthy(machines);

    run(machines, "n4", &format!("curl 10.0.0.1:8081{CAPTURE_END}"));
    let frames = capture.join().unwrap();
    let secret = fs::read(machines.home("n3").join("data/n3/cluster.secret")).unwrap();
    assert!(!contains(&frames, &secret[..16]) && !contains(&frames, b"/bootstrap/join"));
    for line in &lines {
        let key = &line[line.len() - 32..];
        let key_bytes = u128::from_str_radix(key, 16).unwrap().to_be_bytes();
        assert!(!contains(&frames, key.as_bytes()) && !contains(&frames, &key_bytes));
    }
    lines
}

fn assert_only_a_valid_invitation_admits(machines: &Machines<'_>, used: &str) {
    let valid = invite(machines, "n4").remove(0);
    let last_digit = if valid.ends_with('0') { "1" } else { "0" };
    let guessed = format!("{}{last_digit}", &valid[..valid.len() - 1]);
    for (line, cause) in [
        (used.to_owned(), "already used"),
        (used.replace("--id n2", "--id n4"), "already used"),
        (invite(machines, "n5 --valid-for 1ms").remove(0), "has expired"),
        (guessed, "mistyped or for another cluster"),
        (valid.replace("--id n4", "--id n6"), "start with --id n4"),
    ] {
        expect(machines, "n4", &format!("timeout 20 {line}"), 2, cause);
    }
    expect(machines, "n4", "find data -name cluster.secret | wc -l", 0, "0");
    expect(machines, "n1", "stegcluster members remove n4", 0, "may no longer join");
    expect(machines, "n4", &format!("timeout 20 {valid}"), 2, "withdrawn");
}

fn assert_stranger_gets_no_names(machines: &Machines<'_>) {
    expect(machines, "n2", "stegcluster mark photo.jpg --for Ida --out copies", 0, "Ida");
    expect(machines, "n3", "stegcluster records list --servers 10.0.0.1", 0, "Ida");
    let on_stranger = |command: &str, code, part| {
        expect(machines, "n4", &format!("stegcluster {command} --servers 10.0.0.1"), code, part)
    };
    on_stranger("records list", 1, "this cluster is private");
    on_stranger("mark photo.jpg --for Ida", 1, "--open");
    on_stranger("status", 0, "healthy:");
    on_stranger("bench --clients 2 --reqs 5 --verify", 0, "failed 0 ");
    fs::write(machines.home("n4").join("note.txt"), "meet at noon").unwrap();
    on_stranger("embed note.txt --out note.png", 0, "is not encrypted");
    on_stranger("extract note.png --out -", 0, "meet at noon");
}

#[test]
fn three_laptops_join_with_four_commands_and_follow_a_new_subnet() {
    on_machines(4, &[], |machines| {
        let lines = form_with_four_commands(machines);
        expect(machines, "n2", "stegcluster bench --clients 20 --reqs 200", 0, "failed 0 ");
        expect(machines, "n3", "stegcluster failover-drill --iterations 5", 0, "PASS: 5/5");
        wait_healthy(machines);
        assert_only_a_valid_invitation_admits(machines, &lines[0]);
        assert_stranger_gets_no_names(machines);

        assert!(machines.stop_nodes("n2") && machines.stop_nodes("n3"));
        // The saved peers are on other hosts, and the user has not named them.
        expect(machines, "n2", "stegcluster embed photo.jpg --out a.png", 1, "without encryption");
        // The short command in another directory would begin a new cluster.
        machines.start_node("n3", "env -C data stegcluster serve");
        wait_for(machines, "n3", "stegcluster status", "has a member of another one");
        assert!(machines.stop_nodes("n3"));
        // A node whose data is corrupt rejoins through the members that it has saved.
        expect(machines, "n3", "echo corrupt > data/n3/identity.json", 0, "");
        machines.start_node("n2", &lines[0]);
        machines.start_node("n3", "stegcluster serve --supervise");
        wait_healthy(machines);

        for (number, machine) in (1..).zip(LAPTOPS) {
            assert!(machines.stop_nodes(machine));
            let script = format!("ip addr flush eth0; ip addr add 10.232.7.{number}0/24 dev eth0");
            expect(machines, machine, &script, 0, "");
        }
        machines.start_node("n1", "stegcluster serve");
        wait_for(machines, "n1", "stegcluster status", "--join and the new address of any member");
        assert!(machines.stop_nodes("n1"));
        for (machine, member) in [("n1", 20), ("n2", 30), ("n3", 30)] {
            machines.start_node(machine, &format!("stegcluster serve --join 10.232.7.{member}"));
        }
        wait_healthy(machines);
        assert!(LAPTOPS.iter().all(|machine| machines.stop_nodes(machine)));
        LAPTOPS.iter().for_each(|machine| machines.start_node(machine, "stegcluster serve"));
        wait_healthy(machines);
        expect(machines, "n1", "stegcluster records list", 0, "Ida");

        expect(machines, "n1", "stegcluster kill-leader --wait", 0, "is back");
        wait_healthy(machines);
        expect(machines, "n1", "stegcluster kill-leader | tail -n 1", 0, "&& stegcluster serve");
    });
}

#[test]
fn local_cluster_leaves_nothing_behind_and_kept_data_is_named_as_a_leftover() {
    on_machines(3, &[], |machines| {
        let files = "find . -type f ! -name log ! -name photo.jpg ! -name .environment | wc -l";
        expect(machines, "n1", "mkdir tmp; TMPDIR=$PWD/tmp", 0, "");
        machines.start_node("n1", "stegcluster serve --local 3 --open >>log");
        wait_for(machines, "n1", "cat log", "The dashboard is at http://127.0.0.1:8081/");
        expect(machines, "n1", "stegcluster status", 0, "anybody who reaches the client port");
        assert!(machines.stop_nodes("n1"));
        assert_eq!(run(machines, "n1", files).1, "0");
        expect(machines, "n1", "stegcluster status", 4, "no node runs on this host");

        machines.start_node("n1", "stegcluster serve --local 3 --data-dir data >>log");
        wait_for(machines, "n1", "cat log", "keeps that directory");
        assert!(machines.stop_nodes("n1"));
        expect(machines, "n1", "stegcluster serve --local 1 --data-dir data", 1, "use --local 3");
        machines.start_node("n1", &format!("stegcluster serve --id n1 {PEERS}"));
        for script in ["cat log", "stegcluster status", "stegcluster doctor"] {
            let text = wait_for(machines, "n1", script, "belongs to another cluster");
            assert!(!text.contains("recover"), "{text}");
        }
    });
}

#[test]
fn wrong_id_and_an_isolating_hotspot_are_named() {
    on_machines(3, &[], |machines| {
        expect(machines, "n2", &format!("stegcluster serve --id N2 {PEERS}"), 2, "--id n2");
        machines.start_node("n2", &format!("stegcluster serve --id n1 {PEERS}"));
        machines.start_node("n3", &format!("stegcluster serve --id n3 {PEERS}"));
        for script in ["cat log", "stegcluster status", "stegcluster doctor"] {
            let text = wait_for(machines, "n2", script, "start its node with --id n2");
            assert!(!text.contains("has moved"), "{text}");
        }
        for index in [0, 1] {
            machines.lan.set_link(index, "down");
        }
        for script in ["cat log", "stegcluster status", "stegcluster doctor"] {
            wait_for(machines, "n3", script, "isolates its clients");
        }
    });
}
