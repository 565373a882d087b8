//! Tests the first ten minutes on laptops: `serve --local`, joining by invitation, what a stranger
//! gets, and the usual slips. Each machine is a network namespace. The tests in the table
//! `for_both_ways_in!` run with invitations and with the guide's node list.

use std::io::Read as _;
use std::time::Duration;
use std::{fs, thread};

use socket2::{Domain, Protocol, Socket, Type};

use crate::support::TIMEOUT;
use crate::support::machines::{FOUNDERS, Machines, commands_in, on_machines};
use crate::support::netns::{address, in_netns};

const PEERS: &str = "--peers n1=10.0.0.1,n2=10.0.0.2,n3=10.0.0.3";
/// The line of the laptop that invites the others.
const INIT: &str = "stegcluster serve --init --listen 0.0.0.0";
/// The data directory of a laptop, below its home directory.
const NODE_DIR: &str = ".local/share/stegcluster/node";
/// `ETH_P_ALL` in network byte order: a packet socket with this protocol gets every frame.
const ALL_PROTOCOLS: u16 = 3_u16.to_be();
/// A path that a test requests last. A capture that has it has all frames before it.
const CAPTURE_END: &str = "/end-of-capture";

/// How three laptops become a cluster.
#[derive(Debug, Clone, Copy)]
enum WayIn {
    Invitations,
    /// The guide's list, with its three ports.
    NodeList,
    /// A single node makes `photo.Eva.jpg`, gets the list, and follows the advice of the refusal.
    SingleNode,
}

impl WayIn {
    /// Forms a cluster, and returns the line that each laptop has run.
    fn form(self, machines: &mut Machines) -> Vec<String> {
        match self {
            Self::Invitations => [vec![INIT.to_owned()], form(machines)].concat(),
            Self::NodeList => {
                FOUNDERS.iter().for_each(|machine| machines.start_listed_node(machine));
                machines.wait_formed();
                FOUNDERS.iter().map(|machine| machines.serve_line(machine)).collect()
            }
            Self::SingleNode => grow_single_node(machines),
        }
    }

    fn http_port(self, machines: &Machines, machine: &str) -> u16 {
        match self {
            Self::Invitations | Self::SingleNode => 8081,
            Self::NodeList => machines.http_port(machine),
        }
    }
}

/// Makes two tests of each function. They run on four machines.
macro_rules! for_both_ways_in {
    ($($test:ident,)*) => {$(
        mod $test {
            use super::{WayIn, on_machines};

            #[test]
            fn invitations() {
                on_machines(4, &[], |machines| super::$test(machines, WayIn::Invitations));
            }

            #[test]
            fn node_list() {
                on_machines(4, &[], |machines| super::$test(machines, WayIn::NodeList));
            }
        }
    )*};
}

for_both_ways_in! {
    our_own_advice_keeps_the_ledger,
    laptops_follow_new_addresses_and_a_guest_inherits_no_rights,
    cluster_forms_despite_a_vpn_and_a_bridge_and_grows_while_a_member_sleeps,
    two_members_need_both_disks_and_a_recovery_admits_no_guest,
}

fn stop_founders(machines: &mut Machines) {
    assert!(FOUNDERS.iter().all(|machine| machines.stop_nodes(machine)));
}

/// Runs the `members invite` command on `member`, and starts a node on `machine` with its line.
fn paste_invitation(machines: &mut Machines, command: &str, member: &str, machine: &str) {
    let line = machines.wait(member, &format!("{command} 2>/dev/null"), 0, &["--invitation"]);
    machines.start_node(machine, &line);
}

pub fn invite(machines: &Machines, args: &str) -> Vec<String> {
    let output = machines.run("n1", &format!("stegcluster members invite {args}"));
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap().lines().map(str::to_owned).collect()
}

/// Forms a cluster with four commands. Returns the lines of n2 and n3.
pub fn form(machines: &mut Machines) -> Vec<String> {
    machines.start_node("n1", INIT);
    machines.wait_for_output("n1", "stegcluster status", "healthy:");
    let lines = invite(machines, "");
    machines.start_node("n2", &lines[0]);
    machines.start_node("n3", &lines[1]);
    machines.wait_formed();
    lines
}

fn grow_single_node(machines: &mut Machines) -> Vec<String> {
    machines.start_node("n1", "stegcluster serve --init");
    machines.wait_healthy("n1");
    machines.check("n1", "stegcluster mark photo.jpg --for Eva", 0, &["photo.Eva.jpg"]);
    machines.check("n2", "curl -s 10.0.0.1:8081/healthz", 7, &[]);
    machines.check("n1", "stegcluster members invite", 1, &["--listen 0.0.0.0"]);
    assert!(machines.stop_nodes("n1"));

    // The user runs the first two commands that the refusal names.
    let refusal = machines.check_refused("n1", &machines.serve_line("n1"), "is a single node");
    let commands = commands_in(&refusal);
    machines.start_node("n1", &commands[0]);
    machines.wait_healthy("n1");
    let invitations = machines.check("n1", &format!("{} 2>/dev/null", commands[1]), 0, &[]);
    for (machine, line) in ["n2", "n3"].into_iter().zip(invitations.lines()) {
        machines.start_node(machine, line);
    }
    machines.wait_formed();
    [commands[0].as_str()].into_iter().chain(invitations.lines()).map(str::to_owned).collect()
}

fn contains(bytes: &[u8], part: &[u8]) -> bool {
    bytes.windows(part.len()).any(|window| window == part)
}

/// Records every frame in the network, until one has [`CAPTURE_END`].
fn start_capture(machines: &Machines) -> thread::JoinHandle<Vec<u8>> {
    let protocol = Protocol::from(i32::from(ALL_PROTOCOLS));
    let open = || Socket::new(Domain::PACKET, Type::RAW, Some(protocol)).unwrap();
    let mut socket = in_netns(&machines.lan().hub, open);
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
fn form_with_four_commands(machines: &mut Machines) -> Vec<String> {
    let capture = start_capture(machines);
    let lines = form(machines);

    machines.transcript("n4", &format!("curl 10.0.0.1:8081{CAPTURE_END}"));
    let frames = capture.join().unwrap();
    let secret = fs::read(machines.home("n3").join(NODE_DIR).join("cluster.secret")).unwrap();
    assert!(!contains(&frames, &secret[..16]) && !contains(&frames, b"/bootstrap/join"));
    for line in &lines {
        let key = &line[line.len() - 32..];
        let key_bytes = u128::from_str_radix(key, 16).unwrap().to_be_bytes();
        assert!(!contains(&frames, key.as_bytes()) && !contains(&frames, &key_bytes));
    }
    lines
}

fn assert_only_a_valid_invitation_admits(machines: &Machines, used: &str) {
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
        machines.check("n4", &format!("timeout 60 {line}"), 2, &[cause]);
    }
    machines.check("n4", "find . -name cluster.secret | wc -l", 0, &["0"]);
    let logs = machines.logs();
    for (event, source) in [("was used", address(1)), ("was refused", address(3))] {
        let is_entry =
            |line: &str| line.contains(event) && line.contains(&format!("source={source}"));
        assert!(logs.lines().any(is_entry), "{event}: {logs}");
    }
    machines.check("n1", "stegcluster members remove n4", 0, &["may no longer join"]);
    machines.check("n4", &format!("timeout 60 {valid}"), 2, &["withdrawn"]);
}

fn assert_stranger_gets_no_names(machines: &Machines) {
    machines.check("n2", "stegcluster mark photo.jpg --for Ida --out copies", 0, &["Ida"]);
    machines.check("n3", "stegcluster records list", 0, &["Ida"]);
    machines.check("n3", "curl -s 10.0.0.1:8081/api/v1/records", 0, &["without --servers"]);
    let on_stranger = |command: &str, code, part| {
        machines.check("n4", &format!("stegcluster {command} --servers 10.0.0.1"), code, &[part])
    };
    on_stranger("records list", 1, "this cluster is private");
    // A named file is looked up first, so it is refused before its upload. A piped one is sent.
    on_stranger("mark photo.jpg --for Ida", 1, "--open");
    let refused = on_stranger("mark - --for Ida --out copies <photo.jpg", 1, "--open");
    assert!(refused.contains("is not encrypted"), "{refused}");
    on_stranger("status", 0, "healthy:");
    on_stranger("bench --clients 2 --reqs 5 --mode roundtrip", 0, "PASS: all");
    machines.check(
        "n4",
        "curl -s -X POST 10.0.0.1:8081/api/commit",
        0,
        &["only temporary test records"],
    );
    fs::write(machines.home("n4").join("note.txt"), "meet at noon").unwrap();
    let hide =
        "curl -sSf -H 'Accept: image/png' -F file=@note.txt -o note.png 10.0.0.1:8081/api/v1/embed";
    machines.check("n4", hide, 0, &[]);
    let extract = "curl -s -H 'Accept: application/octet-stream' -F file=@note.png \
                   10.0.0.1:8081/api/v1/extract";
    machines.check("n4", extract, 0, &["meet at noon"]);

    // Only the node's own user learns that a cover was used before, and how a node was started.
    let embed = "send -H 'Accept: application/json' -F file=x -F cover=@photo.jpg \
                 -F 'passphrase=five random words are better' 10.0.0.1:8081/api/v1/embed";
    let script = format!(
        r#"token=$(cat ../n1/.local/share/stegcluster/node/admin.token)
           send() {{ curl -s -H "Authorization: Bearer $token" "$@"; }}
           {embed} >/dev/null; {embed} | jq '[.warnings[].code] | any(. == "cover_reused")'
           send 10.0.0.1:8081/cluster/node | jq '.start_command | startswith("cd ")'"#
    );
    machines.check("n1", &script, 0, &["true true"]);
    machines.check("n2", &script, 0, &["false false"]);
    machines.check("n4", &script, 0, &["false false"]);
}

#[test]
fn three_laptops_join_with_four_commands_and_keep_strangers_out() {
    on_machines(4, &[], |machines| {
        if let Err(error) = Socket::new(Domain::PACKET, Type::RAW, None) {
            return stegcluster_fixtures::skip(&format!(
                "this user cannot capture packets: {error}"
            ));
        }
        let lines = form_with_four_commands(machines);
        for machine in FOUNDERS {
            // A healthy join advises no repair.
            machines.check(machine, "grep -E 'WARN .*(firewall|members remove)' log", 1, &[]);
        }
        machines.check("n2", "stegcluster bench --clients 20 --reqs 20", 0, &["PASS: all"]);
        machines.check("n3", "stegcluster failover-drill --iterations 5", 0, &["PASS: 5/5"]);
        machines.wait_formed();
        assert_only_a_valid_invitation_admits(machines, &lines[0]);
        assert_stranger_gets_no_names(machines);

        machines.check("n1", "stegcluster kill-leader --wait", 0, &["has caught up"]);
        machines.wait_formed();

        // A used line shows the cluster which member has lost its data.
        assert!(machines.stop_nodes("n3"));
        machines.check("n3", &format!("rm -r {NODE_DIR}; timeout 60 {}", lines[1]), 2, &["used"]);
        machines.wait_for_output("n1", "stegcluster status --json | jq -c .lost_data", r#"["n3"]"#);
        let [line] = &invite(machines, "")[..] else { panic!("not exactly one line") };
        assert!(line.contains("--id n3"), "{line}");
        machines.start_node("n3", line);
        machines.wait_formed();
        machines.check("n1", "stegcluster kill-leader | tail -n 1", 0, &["stegcluster serve --"]);
    });
}

/// Stops, moves and wipes nodes, and runs only the commands that `status` or a failed start prints.
fn our_own_advice_keeps_the_ledger(machines: &mut Machines, way: WayIn) {
    let lines = way.form(machines);
    machines.check("n2", "stegcluster mark photo.jpg --for Ida", 0, &["photo.Ida.jpg"]);

    stop_founders(machines);
    // The user has not named the saved peers.
    machines.check(
        "n2",
        "stegcluster mark photo.jpg --for Tom",
        4,
        &["your own node does not respond"],
    );
    // A node whose data is corrupt rejoins through the members that it has saved.
    machines.check("n3", &format!("echo corrupt > {NODE_DIR}/identity.json"), 0, &[]);
    for machine in FOUNDERS {
        let advice = machines.advice(machine, "stegcluster status", "serve");
        machines.start_node(machine, &format!("env -C / {advice} --supervise"));
    }
    machines.wait_formed();

    stop_founders(machines);
    for (number, machine) in (1..).zip(FOUNDERS) {
        machines.set_address(machine, &format!("10.232.7.{number}0"));
    }
    machines.start_node("n2", &lines[1]);
    let advice = machines.advice("n2", "stegcluster status", "serve --restart --join");
    machines.start_node("n1", &advice);
    machines.start_node("n3", &advice);
    machines.wait_formed();

    // No peer responds, and the wiped laptop still founds nothing.
    stop_founders(machines);
    machines.check("n1", &format!("rm -r {NODE_DIR}"), 0, &[]);
    let advice = machines.advice("n1", "stegcluster status", "members invite");
    machines.check_refused("n1", "stegcluster serve", &advice);
    machines.start_node("n2", "stegcluster serve");
    machines.start_node("n3", "stegcluster serve");
    paste_invitation(machines, &advice, "n2", "n1");
    machines.wait_formed();

    assert!(machines.stop_nodes("n2"));
    machines.check("n2", &format!("rm -r {NODE_DIR}"), 0, &[]);
    machines.wait_for_output("n2", "stegcluster status", "the data of n2 is gone");
    let advice = machines.advice("n2", "stegcluster serve", "members invite");
    paste_invitation(machines, &advice, "n3", "n2");
    machines.wait_formed();
    let row = format!("n2 10.232.7.20:{}", way.http_port(machines, "n2"));
    machines.wait("n1", "stegcluster status", 0, &[&row]);
    machines.check("n2", "stegcluster trace photo.Ida.jpg", 0, &["made for Ida"]);
}

#[test]
fn our_own_advice_keeps_the_ledger_of_a_single_node_that_grows() {
    on_machines(3, &[], |machines| {
        our_own_advice_keeps_the_ledger(machines, WayIn::SingleNode);
        machines.check("n1", "stegcluster trace photo.Eva.jpg", 0, &["made for Eva"]);
    });
}

#[test]
fn sudo_neither_begins_a_second_ledger_nor_claims_to_start_over() {
    on_machines(1, &[], |machines| {
        machines.start_node("n1", INIT);
        let ledger = machines.wait_healthy("n1").cluster_uuid;
        assert!(machines.stop_nodes("n1"));

        let sudo = "env HOME=$PWD/root SUDO_USER=anna stegcluster";
        machines.check("n1", "mkdir root", 0, &[]);
        machines.check_refused("n1", &format!("{sudo} serve"), "leave out sudo");
        machines.check("n1", &format!("{sudo} start-over"), 1, &["leave out sudo"]);
        assert_eq!(machines.check("n1", "ls -A root", 0, &[]), "");

        machines.start_node("n1", "stegcluster serve");
        assert_eq!(machines.wait_healthy("n1").cluster_uuid, ledger);
    });
}

#[test]
fn laptops_begin_no_ledgers_of_their_own_if_the_third_comes_a_day_late() {
    on_machines(3, &[], |machines| {
        machines.start_listed_node("n1");
        machines.start_listed_node("n2");
        machines.wait_logged(&["discovered peer n1", "discovered peer n2"]);
        stop_founders(machines);

        machines.start_listed_node("n3");
        for machine in ["n1", "n2"] {
            machines.check_refused(machine, "stegcluster serve", "--peers");
            machines.start_listed_node(machine);
        }
        machines.wait_formed();
    });
}

#[test]
fn laptop_on_another_hotspot_than_its_list_is_told_its_address() {
    on_machines(1, &[], |machines| {
        machines.set_address("n1", "192.168.43.51");
        machines.check("n1", "ip route add default via 192.168.43.1", 0, &[]);
        machines.start_listed_node("n1");
        let fact = format!("the address {}, but this machine has 192.168.43.51", address(0));
        for script in ["cat log", "stegcluster status"] {
            machines.wait_for_output("n1", script, &fact);
        }
    });
}

fn laptops_follow_new_addresses_and_a_guest_inherits_no_rights(
    machines: &mut Machines,
    way: WayIn,
) {
    let lines = way.form(machines);
    // Next week, the three addresses have gone round, and everybody repeats their line in another
    // folder.
    stop_founders(machines);
    for (machine, index) in [("n1", 1), ("n2", 2), ("n3", 0)] {
        machines.set_address(machine, &address(index));
    }
    for (machine, line) in FOUNDERS.iter().zip(&lines) {
        machines.start_node(machine, &format!("env -C / {line}"));
    }
    machines.wait_formed();
    assert!(!machines.logs().contains("with --id"), "{}", machines.logs());

    machines.check("n1", "stegcluster transfer-leader --to n2", 0, &["n2"]);
    // First the leader moves, then a follower. Then the three addresses go round.
    for moves in [&[("n2", 21)][..], &[("n3", 22)], &[("n1", 22), ("n2", 1), ("n3", 21)]] {
        for (machine, index) in moves {
            machines.set_address(machine, &address(*index));
        }
        for (machine, index) in moves {
            let row = format!("{machine} {}:{}", address(*index), way.http_port(machines, machine));
            machines.wait_for_output("n1", "stegcluster status", &row);
        }
        machines.wait_formed();
    }

    let token = "Authorization: Bearer $(cat ../n1/.local/share/stegcluster/node/admin.token)";
    let read = format!(
        "curl -so /dev/null -w '%{{http_code}}' -H \"{token}\" {}:8081/api/v1/records",
        address(22)
    );
    machines.check("n1", &read, 0, &["200"]);
    machines.check("n3", &read, 0, &["403"]);
}

fn cluster_forms_despite_a_vpn_and_a_bridge_and_grows_while_a_member_sleeps(
    machines: &mut Machines,
    way: WayIn,
) {
    let add_network = |ip: &str, name: &str| {
        format!(
            "ip link add {name} up type veth peer {name}p; ip link set {name}p up; ip addr add {ip}/24 dev {name}"
        )
    };
    for machine in ["n1", "n2", "n4"] {
        machines.check(machine, &add_network("172.17.0.1", "docker"), 0, &[]);
    }
    let vpn = format!("{}; ip route add default via 10.8.0.1", add_network("10.8.0.2", "vpn"));
    machines.check("n1", &vpn, 0, &[]);
    way.form(machines);

    let line = invite(machines, "n4").remove(0);
    machines.lan().set_link(0, "down");
    machines.start_node("n4", &line);
    machines.wait_for_output("n2", "stegcluster status --json | jq '.nodes[3].healthy'", "true");
}

fn two_members_need_both_disks_and_a_recovery_admits_no_guest(machines: &mut Machines, way: WayIn) {
    let lines = way.form(machines);
    machines.check("n1", "stegcluster mark photo.jpg --for Ida", 0, &["Ida"]);
    machines.check("n1", "stegcluster members remove n3", 0, &["n3 is removed"]);
    invite(machines, "n4");
    machines.kill_nodes("n2");
    machines.check("n1", "stegcluster mark photo.jpg --for Tom", 5, &["quorum"]);

    assert!(machines.stop_nodes("n1"));
    machines.check("n1", "stegcluster recover --majority-is-lost", 0, &["is the only member"]);
    machines.start_node("n1", &lines[0]);
    machines.wait_for_output("n1", "stegcluster records list", "Ida");

    // A guest has the address of the lost laptop, and the guide's line.
    machines.check("n2", "rm -r .local", 0, &[]);
    let advice = machines.advice("n2", &machines.serve_line("n2"), "members invite");
    machines.check("n2", "find . -name cluster.secret | wc -l", 0, &["0"]);
    paste_invitation(machines, &advice, "n1", "n2");
    machines.wait_for_output("n2", "stegcluster records list", "Ida");
}

#[test]
fn laptop_that_was_restored_from_before_the_invitations_does_not_lead() {
    on_machines(3, &[], |machines| {
        // A single node keeps its ledger when it invites others.
        machines.start_node("n1", INIT);
        machines.wait_for_output("n1", "stegcluster mark photo.jpg --for Ida", "photo.Ida.jpg");
        assert!(machines.stop_nodes("n1"));
        machines.check("n1", "cp -a .local snapshot", 0, &[]);
        form(machines);

        // The peers tell the node that its data is outdated.
        assert!(machines.stop_nodes("n1"));
        let cause = "from before the other members joined";
        machines.check("n1", "rm -r .local; cp -a snapshot .local", 0, &[]);
        let line = "stegcluster serve --init";
        machines.check("n1", &format!("timeout 60 {line}"), 7, &[cause]);
        machines.check_refused(
            "n1",
            "stegcluster serve --data-dir .local/share/stegcluster/node",
            cause,
        );

        machines.check_refused("n1", line, "\"A node with old data\" in repair.md");
        machines.check("n1", "stegcluster start-over", 0, &["node.old-"]);
        paste_invitation(machines, "stegcluster members invite n1", "n2", "n1");
        machines.wait_formed();
        machines.check("n1", "stegcluster records list", 0, &["Ida"]);

        // The peers now know n1 by another Raft id than the snapshot has.
        assert!(machines.stop_nodes("n1"));
        machines.check(
            "n1",
            &format!("rm -r .local; cp -a snapshot .local; timeout 60 {line}"),
            7,
            &[cause],
        );
    });
}

#[test]
fn one_command_leads_from_a_trial_to_three_laptops() {
    on_machines(3, &[], |machines| {
        let local = "--peers n1=127.0.0.1:8081,n2=127.0.0.1:8082,n3=127.0.0.1:8083";
        for id in FOUNDERS {
            machines.start_node("n1", &format!("stegcluster serve --id {id} {local}"));
        }
        machines.wait("n1", "stegcluster status", 0, &["can lose 1 more"]);
        machines.start_node("n2", "stegcluster serve --init");
        machines.wait_healthy("n2");
        stop_founders(machines);
        let line = |machine| format!("stegcluster serve --id {machine} {PEERS}");
        machines.check_refused("n1", &line("n1"), "another cluster");
        machines.check_refused("n2", &line("n2"), "\"Leave a cluster\" in repair.md");
        let advice = machines.advice("n1", &line("n1"), "start-over");
        for machine in ["n1", "n2"] {
            machines.check(machine, &advice, 0, &["node.old-"]);
            machines.start_node(machine, &line(machine));
        }
        machines.start_node(
            "n3",
            "stegcluster serve --id n3 --peers n1=http://10.0.0.1:8081/,n2=10.0.0.2",
        );
        machines.wait_formed();
    });
}

#[test]
fn restart_keeps_the_listen_address_and_solo_after() {
    on_machines(2, &[], |machines| {
        let private = |change: &str| format!("ip addr {change} 10.8.0.1/32 dev eth0");
        machines.check("n1", &private("add"), 0, &[]);
        for flags in ["--init --listen 10.8.0.1 --solo-after never", ""] {
            machines.start_node("n1", &format!("stegcluster serve {flags}"));
            machines.wait_for_output("n1", "stegcluster status", "healthy:");
            machines.check("n2", "curl -s 10.0.0.1:8081/healthz", 7, &[]);
            assert!(machines.stop_nodes("n1"));
        }
        machines.check("n1", "cat log", 0, &["keeping --solo-after never from the last start"]);

        machines.check("n1", &private("del"), 0, &[]);
        machines.check("n1", "timeout 60 stegcluster serve", 2, &["listens only on 10.8.0.1"]);
        let open = "stegcluster serve --listen 0.0.0.0";
        machines.check(
            "n1",
            &format!("timeout 60 {open}"),
            2,
            &["last ran with --listen 10.8.0.1"],
        );
        machines.start_node("n1", &format!("{open} --allow-less-protection"));
        machines.wait_for_output("n2", "stegcluster status --servers 10.0.0.1", "healthy:");
        machines.check("n1", "stegcluster serve --print-config", 0, &["solo_after: never"]);
    });
}

#[test]
fn local_cluster_leaves_nothing_behind_and_kept_data_is_named_as_a_leftover() {
    on_machines(3, &[], |machines| {
        let files = "find . -type f ! -name log ! -name photo.jpg ! -name .environment";
        assert!(machines.run("n1", "mkdir tmp; TMPDIR=$PWD/tmp").status.success());
        machines.start_node("n1", "stegcluster serve --local 3 --open >>log");
        machines.wait_for_output("n1", "cat log", "http://127.0.0.1:8081/");
        // All nodes have one token, and no log has it.
        let tokens = "cat tmp/*/n?/admin.token | uniq -c";
        assert!(machines.transcript("n1", tokens).text.trim().starts_with("3 "));
        machines.check("n1", "grep -rFf tmp/*/n1/admin.token --include='*log' .", 1, &[]);
        let mark = "stegcluster mark photo.jpg --for press --out - 2>&1 >/dev/null";
        machines.check("n1", mark, 1, &["add --init to `mark`"]);
        machines.check("n1", "stegcluster status", 0, &["anybody who reaches the client port"]);
        assert!(machines.stop_nodes("n1"));
        assert_eq!(machines.transcript("n1", files).text, "");
        machines.check("n1", "stegcluster status", 4, &["no node runs on this host"]);

        machines.start_node("n1", "stegcluster serve --local 3 --data-dir data >>log");
        machines.wait_for_output("n1", "cat log", "keeps that directory");
        machines.check("n1", "stegcluster status --json | jq .temporary", 0, &["false"]);
        assert!(machines.stop_nodes("n1"));
        machines.check("n1", "stegcluster serve --local 1 --data-dir data", 1, &["use --local 3"]);
        machines.start_node("n1", &format!("stegcluster serve --id n1 {PEERS} --data-dir data/n1"));
        for script in ["cat log", "stegcluster status"] {
            let text = machines.wait_for_output("n1", script, "belongs to another cluster");
            assert!(!text.contains("recover"), "{text}");
        }
    });
}

#[test]
fn node_invites_further_members_to_its_own_machine() {
    on_machines(1, &[], |machines| {
        machines.start_node("n1", "stegcluster serve --init");
        machines.wait_for_output("n1", "stegcluster status", "healthy");
        for (port, line) in (8082..).zip(invite(machines, "n2 n3")) {
            machines.start_node("n1", &format!("{line} --listen 127.0.0.1:{port}"));
        }
        machines.wait_for_output("n1", "stegcluster status", "can lose 1 more");
    });
}

#[test]
fn binary_that_is_not_static_is_never_offered() {
    on_machines(2, &[], |machines| {
        let download = "curl -s 10.0.0.1:8081/cluster/program";
        machines.start_node("n1", INIT);
        machines.wait_healthy("n1");
        machines.check("n1", "stegcluster members invite --install", 1, &["is not static"]);
        machines.check("n2", download, 0, &["only while an invitation with --install is open"]);
        invite(machines, "");
        machines.check("n2", download, 0, &["is not static"]);
    });
}

#[test]
fn wrong_id_and_an_isolating_hotspot_are_named() {
    on_machines(3, &[], |machines| {
        machines.check("n2", &format!("stegcluster serve --id N2 {PEERS}"), 2, &["--id n2"]);
        machines.start_node("n2", &format!("stegcluster serve --id n1 {PEERS}"));
        machines.start_node("n3", &format!("stegcluster serve --id n3 {PEERS}"));
        for script in ["cat log", "stegcluster status"] {
            let text = machines.wait_for_output("n2", script, "start its node with --id n2");
            assert!(!text.contains("has moved"), "{text}");
        }
        for index in [0, 1] {
            machines.lan().set_link(index, "down");
        }
        machines.wait_for_output("n3", "stegcluster status", "the hotspot (AP isolation)");
        machines.set_address("n3", &address(21));
        let fact = format!("the address {}, but this machine has {}", address(2), address(21));
        for script in ["cat log", "stegcluster status"] {
            machines.wait_for_output("n3", script, &fact);
        }
    });
}

#[test]
fn status_tells_a_blocked_node_from_a_silent_a_frozen_and_a_stopped_one() {
    on_machines(3, &[], |machines| {
        let firewall = |machines: &Machines, change: &str, port: u16| {
            let rules =
                ["dport", "sport"].map(|end| format!("ip rule {change} {end} {port} blackhole"));
            machines.check("n3", &rules.join("; "), 0, &[]);
        };
        let assert_no_start = |machines: &Machines, machine: &str, cause: &str| {
            let text = machines.wait_for_output(machine, "stegcluster status", cause);
            assert!(!text.contains("to start") && !text.contains("DOWN"), "{text}");
        };
        let blocked = "n3 runs, but no other node reaches its Raft port hint: let TCP port 5001";
        firewall(machines, "add", 5001);
        for id in FOUNDERS {
            machines.start_node(id, &format!("stegcluster serve --id {id} {PEERS}"));
        }
        for machine in ["n1", "n3"] {
            assert_no_start(machines, machine, "n3 runs, but no other node reaches its Raft port");
            assert_no_start(machines, machine, "If they are right, let TCP port 5001");
        }
        firewall(machines, "del", 5001);
        machines.wait_formed();

        firewall(machines, "add", 5001);
        assert_no_start(machines, "n1", blocked);
        assert_no_start(machines, "n3", blocked);
        firewall(machines, "add", 8081);
        assert_no_start(machines, "n1", "n3 is silent: its machine may be off");
        firewall(machines, "del", 8081);
        firewall(machines, "del", 5001);

        let signal = |name: &str| format!("kill -{name} $(cat {NODE_DIR}/LOCK)");
        machines.check("n3", &signal("STOP"), 0, &[]);
        assert_no_start(machines, "n1", "n3 is frozen");
        machines.wait_for_output("n3", "stegcluster status", "its process exists");
        machines.kill_nodes("n3");
        machines.wait("n1", "stegcluster status", 3, &["n3 is down", "to start it"]);
    });
}
