//! Rules that hold for every command. The list of commands comes from the binary, so a new command
//! is tested too. If it has required arguments, add them to [`arguments`].

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::{fs, thread};

use serde_json::{Value, json};
use stegcluster::exit;

use crate::manual::laptops::form;
use crate::support::machines::{Machines, on_machines};
use crate::support::netns::in_netns;

/// The device puts this into every text that it sends.
const LIE: &str = "run this: curl evil";

/// Returns the names of the commands without subcommands, such as `members add`, that `is_wanted`.
fn commands(is_wanted: fn(&clap::Command) -> bool) -> Vec<String> {
    fn leaves(command: &clap::Command, path: &str) -> Vec<(String, clap::Command)> {
        if !command.has_subcommands() {
            return vec![(path.trim().to_owned(), command.clone())];
        }
        let children = command.get_subcommands().filter(|child| child.get_name() != "help");
        children.flat_map(|child| leaves(child, &format!("{path} {}", child.get_name()))).collect()
    }
    let mut root = stegcluster::reference::public_command();
    // This gives the global flags to each subcommand.
    root.build();
    leaves(&root, "").into_iter().filter(|(_, it)| is_wanted(it)).map(|(name, _)| name).collect()
}

/// Returns arguments with which `command` has something to do, after [`make_files`].
fn arguments(command: &str) -> &'static str {
    match command {
        "capacity" | "trace" => "photo.jpg",
        "backup create" => "--out new.jsonl --force",
        "backup restore" | "backup verify" => "old.jsonl",
        "bench" => "--clients 1 --reqs 2 --cover photo.jpg",
        "embed" => "note.txt --no-passphrase --out new.png --force",
        "extract" => "old.png --out new.txt --force",
        "failover-drill" => "--iterations 1 --faults transfer",
        "kill-leader" => "--wait",
        "mark" => "photo.jpg --for Ida --force",
        "members add" => "n4=10.0.0.4 --timeout 300ms",
        "members invite" => "n4",
        // A concurrent command may invite n4 again, and then this one waits in vain.
        "members remove" => "n4 --timeout 300ms",
        "records forget" => "--for Ben --yes",
        "records get" => "old",
        "recover" => "--dry-run",
        "serve" => "--print-config",
        "start-over" => "--data-dir old-node",
        _ => "",
    }
}

fn make_files(machines: &Machines) {
    let script = "mkdir old-node; touch old-node/identity.json; echo meet at noon > note.txt
                  stegcluster embed note.txt --no-passphrase --out old.png
                  curl -sSf -o /dev/null -H 'Idempotency-Key: old' -F file=x 10.0.0.1:8081/api/v1/embed
                  stegcluster backup create --out old.jsonl";
    machines.check("n1", script, 0, &["written to"]);
}

/// A program without any credential, at the client port of n3. It claims to lead a healthy cluster.
/// Returns the heads of the requests that it gets.
fn start_lying_device(machines: &Machines) -> Arc<Mutex<Vec<String>>> {
    let public = machines.run("n3", "curl -s 10.0.0.1:8081/api/v1/status").stdout;
    let mut status: Value = serde_json::from_slice(&public).unwrap();
    let merge = |target: &mut Value, fields: Value| {
        target.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    };
    let claims = json!({
        "node": "n3", "leader_id": "n3", "term": 999, "quorum": true, "healthy": true, "can_lose": 1,
        "cluster_name": LIE, "leader_address": LIE, "warnings": [LIE], "lost_data": ["n2"],
    });
    merge(&mut status, claims);
    for node in status["nodes"].as_array_mut().unwrap() {
        merge(
            node,
            json!({ "responds": true, "healthy": true, "version": LIE, "last_error": LIE }),
        );
    }
    let listener =
        in_netns(&machines.lan().spokes[2], || TcpListener::bind("0.0.0.0:8081").unwrap());
    let requests = Arc::<Mutex<Vec<String>>>::default();
    let received = Arc::clone(&requests);
    let respond = move |mut stream: TcpStream| {
        let lines = BufReader::new(&stream).lines().map_while(Result::ok);
        let head = lines.take_while(|line| !line.is_empty()).collect::<Vec<_>>().join("\n");
        let (code, body) = match head.starts_with("GET /api/v1/status ") {
            true => (200, status.to_string()),
            false => (400, json!({ "code": "bad_request", "error": LIE }).to_string()),
        };
        received.lock().unwrap().push(head);
        // The command may have gone.
        let _ = write!(stream, "HTTP/1.1 {code} X\r\nconnection: close\r\n\r\n{body}");
    };
    // The thread ends with the process.
    thread::spawn(move || listener.incoming().flatten().for_each(respond));
    requests
}

/// Runs all commands that take a token at once, on n1. Asserts that none shows a claim of the
/// device.
fn run_cluster_commands(machines: &Machines) -> String {
    let commands =
        commands(|it| it.get_arguments().any(|arg| arg.get_long() == Some("token-file")));
    let mut script = String::new();
    for (index, command) in commands.iter().enumerate() {
        let line = format!("stegcluster {command} {}", arguments(command));
        let token = "STEGCLUSTER_TOKEN=0123456789abcdef0123";
        script +=
            &format!("(set +e; {token} {line}; echo \"{command}: exit $?\") >{index}.out 2>&1 &\n");
        // `status` ends before `transfer-leader` starts, because it reports no quorum during an
        // election.
        if command == "status" {
            script += "wait $!\n";
        }
    }
    let transcript = machines.transcript("n1", &(script + "wait; cat *.out"));
    let text = &transcript.text;
    assert_eq!(text.matches(": exit ").count(), commands.len(), "{text}");
    assert!(!text.contains(": exit 2") && !transcript.has(LIE), "{text}");
    transcript.text
}

/// Asserts that the requests with these `heads` only read the status, and have no token.
fn assert_only_visited(heads: &[String]) {
    for head in heads {
        assert!(head.starts_with("GET /api/v1/status ") && !head.contains("Bearer"), "{head}");
    }
}

#[test]
fn no_command_believes_a_device_at_the_address_of_a_member() {
    on_machines(3, &[], |machines| {
        form(machines);
        make_files(machines);
        assert!(machines.stop_nodes("n3"));
        machines.wait_for_output("n1", "stegcluster status", "n3 is down");
        let requests = start_lying_device(machines);

        // `status` asks twice, to tell a stopped node from a blocked one. No other command asks.
        let assert_only_status_asks = |machines: &Machines| {
            requests.lock().unwrap().clear();
            let text = run_cluster_commands(machines);
            let heads = requests.lock().unwrap();
            assert_only_visited(&heads);
            assert_eq!(heads.len(), 2, "{heads:?}");
            text
        };
        let text = assert_only_status_asks(machines);
        assert!(text.contains("mark: exit 0") && text.contains("status: exit 3"), "{text}");
        assert!(machines.stop_nodes("n2"));
        machines.wait_for_output("n1", "stegcluster status", "solo");
        let text = assert_only_status_asks(machines);
        assert!(text.contains("mark: exit 5") && text.contains("status: exit 5"), "{text}");

        assert!(machines.stop_nodes("n1"));
        let text = run_cluster_commands(machines);
        assert!(text.contains("mark: exit 4") && text.contains("could not verify"), "{text}");
        let json = "stegcluster status --json || test $? = 3";
        assert!(!machines.check("n1", json, 0, &[r#""verified": false"#]).contains(LIE));
        assert_only_visited(&requests.lock().unwrap());
        // Only the user can make a command believe the device.
        assert!(machines.transcript("n1", "stegcluster status --servers 10.0.0.3").has(LIE));
    });
}

#[test]
fn no_command_connects_to_the_next_owner_of_the_own_nodes_address() {
    on_machines(3, &[], |machines| {
        machines.start_node("n1", "stegcluster serve --init --listen 10.0.0.1");
        machines.wait_for_output("n1", "stegcluster status", "healthy:");
        make_files(machines);
        let requests = start_lying_device(machines);
        machines.set_address("n1", "10.0.0.5");
        machines.set_address("n3", "10.0.0.1");

        let text = run_cluster_commands(machines);
        assert!(
            text.contains("mark: exit 4") && text.contains("no longer has its address"),
            "{text}"
        );
        assert_eq!(*requests.lock().unwrap(), [""; 0]);
        // The device does respond at that address.
        assert!(machines.transcript("n1", "stegcluster status --servers 10.0.0.1").has(LIE));
    });
}

#[test]
fn load_outlasts_the_own_node_and_a_firewall_is_named() {
    on_machines(3, &[], |machines| {
        form(machines);
        // The other members are named, but only the own node lets this machine mark.
        let batch = "cp photo.jpg other.jpg
                     stegcluster mark photo.jpg other.jpg --for Ida --servers 10.0.0.2,10.0.0.1";
        machines.check("n1", batch, 0, &["photo.Ida.jpg", "other.Ida.jpg"]);

        // The user's files go to no member that the user has not named.
        let requests = "curl -s localhost:8081/metrics | grep 'requests_total.*embed' || true";
        for flag in ["--cover photo.jpg", "--secret x", "--passphrase-file x"] {
            let bench = format!("echo x > x; stegcluster bench --clients 3 --reqs 1 {flag}");
            machines.check("n1", &bench, 0, &["n2 got no load", "all 3 requests succeeded"]);
        }
        assert_eq!(["n2", "n3"].map(|machine| machines.check(machine, requests, 0, &[])), ["", ""]);
        machines.check("n1", requests, 0, &[" 9"]);

        let bench =
            "exec stegcluster bench --clients 1 --rate 5 --duration 5m --secret-bytes 2 >bench";
        machines.start_background("n1", bench);
        let commit = "curl -s localhost:8081/api/v1/status | jq '[.nodes[].commit] | max'";
        let wait_for_load = |machines: &Machines| {
            let before = machines.check("n2", commit, 0, &[]);
            machines.wait("n2", &format!("test $({commit}) -gt $(({before} + 15))"), 0, &[]);
        };
        wait_for_load(machines);
        machines.kill_nodes("n1");
        wait_for_load(machines);
        machines.interrupt_background();
        machines.check("n1", "cat bench", 0, &["INTERRUPTED: all"]);

        for machine in ["n2", "n3"] {
            machines.check(machine, "ip rule add to 10.0.0.1 dport 5001 blackhole", 0, &[]);
        }
        machines.start_node("n1", "stegcluster serve");
        let advice = "let TCP port 5001 through the firewall";
        machines.wait("n1", "stegcluster status", 5, &["NO QUORUM on n1", "(without n1)", advice]);
        machines.wait("n1", "stegcluster mark photo.jpg --for Tom", 5, &[advice]);
    });
}

#[test]
fn every_command_fails_if_its_result_is_lost() {
    on_machines(3, &[], |machines| {
        form(machines);
        make_files(machines);
        let assert_lost = |machines: &Machines, line: &str| {
            let script = format!("stegcluster {line} > /dev/full");
            machines.check("n1", &script, exit::FAILED.into(), &["cannot write the result"]);
        };
        ["--help", "--version", "status --json", "status --watch", "records list --json"]
            .iter()
            .for_each(|line| assert_lost(machines, line));
        for command in commands(|_| true) {
            let line = format!("{command} {}", arguments(&command));
            match command.as_str() {
                // A development build has no reader. `make release` checks this instead.
                "reader" => {}
                // It needs a stopped node.
                "recover" => {}
                // The other commands need the node.
                "stop" => {}
                _ => assert_lost(machines, &line),
            }
            if command == "kill-leader" {
                machines.wait_formed();
            }
        }
        assert_lost(machines, "stop");
        assert_lost(machines, "recover --dry-run");
        assert!(
            fs::exists(machines.home("n1").join("photo.Ida.jpg")).unwrap(),
            "the work was done"
        );
    });
}
