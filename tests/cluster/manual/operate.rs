//! Runs the shell examples of `docs/operate.md` and `docs/repair.md` on three machines.
//! `tests/packaging` runs those for the package, the container and Kubernetes.

use std::fs;

use stegcluster_api::ident::RecordId;
use stegcluster_api::record::Durability;
use stegcluster_ops::client::{Client, EmbedRequest, RetryPolicy, Servers, StopSignal};

use super::guide::section;
use crate::pages::blocks;
use crate::support::machines::{FOUNDERS, Machines, on_machines, static_binary};
use crate::support::netns::{address, in_netns};

const PAGES: &str =
    concat!(include_str!("../../../docs/operate.md"), include_str!("../../../docs/repair.md"));
const NODE_LIST: &str = "n1=10.0.0.1,n2=10.0.0.2,n3=10.0.0.3";

/// Returns the `sh` blocks of the section with this `title`, of which there must be `N`.
fn scripts<const N: usize>(title: &str) -> [String; N] {
    let all = blocks(section(PAGES, title)).into_iter();
    let scripts: Vec<_> = all.filter(|it| it.language == "sh").map(|it| it.text).collect();
    scripts.try_into().expect(title)
}

/// Splits a `script` before its last line.
fn split_last_line(script: &str) -> (&str, &str) {
    script.trim().rsplit_once('\n').unwrap()
}

fn form_cluster(machines: &mut Machines) {
    for machine in FOUNDERS {
        let line = format!("stegcluster serve --id {machine} --peers {NODE_LIST}");
        machines.start_node(machine, &line);
    }
    // The nodes may run the previous release, which has no `status --wait`.
    for machine in FOUNDERS {
        machines.wait(machine, "stegcluster status", 0, &["healthy: ", "can lose 1 more"]);
    }
}

fn stop_cluster(machines: &mut Machines) {
    assert!(FOUNDERS.iter().all(|machine| machines.stop_nodes(machine)), "{}", machines.logs());
}

/// Marks a copy for `recipient`, and crops it, so that only its watermark can name them.
fn mark_and_leak(machines: &Machines, machine: &str, recipient: &str) {
    let script = format!(
        "stegcluster mark photo.jpg --for {recipient}
         jpegtran -crop 1100x700+400+200 photo.{recipient}.jpg > leak.{recipient}.jpg"
    );
    machines.check(machine, &script, 0, &[]);
}

#[track_caller]
fn assert_traces(machines: &Machines, machine: &str, recipient: &str) {
    let verdict = format!("the copy made for {recipient}");
    machines.check(machine, &format!("stegcluster trace leak.{recipient}.jpg"), 0, &[&verdict]);
}

/// A new section with commands needs a test.
#[test]
fn every_block_is_run() {
    let here = [
        "Back up and restore",
        "Erase a name",
        "Tokens",
        "HTTPS",
        "The majority is lost",
        "Upgrade",
    ];
    let in_packaging = ["Debian package", "Container", "Kubernetes", "Upgrade the package"];
    let count = |text: &str| blocks(text).iter().filter(|it| it.language == "sh").count();
    let tested = here.map(|title| count(section(PAGES, title)));
    // `run_documented` runs only the first block of a section.
    assert_eq!(in_packaging.map(|title| count(section(PAGES, title))), [1; 4]);
    assert_eq!(tested.iter().sum::<usize>() + in_packaging.len(), count(PAGES));
}

#[test]
fn backup_is_restored_in_a_new_cluster_and_a_name_is_erased() {
    let [back_up, restore] = scripts("Back up and restore");
    let [erase] = scripts("Erase a name");
    on_machines(3, &["script"], |machines| {
        form_cluster(machines);
        mark_and_leak(machines, "n1", "anna");
        machines.check("n1", &back_up, 0, &[]);
        machines.check("n1", "mv ledger-*.jsonl ledger.jsonl", 0, &[]);

        stop_cluster(machines);
        for machine in FOUNDERS {
            machines.check(
                machine,
                "rm -r .local/share/stegcluster; stegcluster start-over",
                0,
                &[],
            );
        }
        form_cluster(machines);
        machines.check("n1", "stegcluster trace leak.anna.jpg", 3, &[]);
        machines.check("n1", &restore, 0, &[]);
        assert_traces(machines, "n1", "anna");

        // The command asks for confirmation, and only on a terminal.
        fs::write(machines.home("n1").join("erase.sh"), erase).unwrap();
        machines.check("n1", "echo y | script -qec 'sh -e erase.sh' /dev/null", 0, &["anna"]);
        machines.wait_for_output("n1", "stegcluster trace leak.anna.jpg", "an erased recipient");
    });
}

#[test]
fn running_cluster_gets_tokens_and_https_and_keeps_its_ledger() {
    let [make_tokens] = scripts("Tokens");
    let [make_certificate, use_both] = scripts("HTTPS");
    let (serve, status) = split_last_line(&use_both);
    on_machines(3, &[], |machines| {
        form_cluster(machines);
        mark_and_leak(machines, "n1", "anna");
        machines.check("n1", &format!("{make_tokens}{make_certificate}"), 0, &[]);
        machines.check("n1", "for to in n2 n3; do cp -a tls token tokens ../$to; done", 0, &[]);

        stop_cluster(machines);
        for machine in FOUNDERS {
            machines.start_node(machine, serve);
        }
        machines.wait("n2", status, 0, &["healthy: ", "can lose 1 more"]);
        machines.check("n2", &status.replace("--token-file token", ""), 1, &["NO ACCESS"]);
        let trace = "stegcluster trace leak.anna.jpg --token-file token";
        machines.check("n1", trace, 0, &["the copy made for anna"]);
    });
}

#[test]
fn survivor_recovers_from_the_loss_of_the_majority() {
    let [script] = scripts("The majority is lost");
    let (recover, serve) = split_last_line(&script);
    on_machines(3, &[], |machines| {
        form_cluster(machines);
        mark_and_leak(machines, "n1", "anna");
        machines.kill_nodes("n2");
        machines.kill_nodes("n3");
        assert!(machines.stop_nodes("n1"));

        machines.check("n1", recover, 0, &[]);
        machines.start_node("n1", serve);
        assert_eq!(machines.wait_healthy("n1").nodes.len(), 1);
        assert_traces(machines, "n1", "anna");
    });
}

/// Embeds from outside of the cluster until `stop`. Returns the ids of the acknowledged records.
fn embed_until(stop: &StopSignal) -> Vec<RecordId> {
    let servers = [0, 1, 2].map(|index| format!("{}:8081", address(index)).parse().unwrap());
    let client =
        Client::new(Servers::new(servers).unwrap(), RetryPolicy::default(), StopSignal::new());
    let request = EmbedRequest { secret: b"meet at noon", ..EmbedRequest::default() };
    let mut acknowledged = Vec::new();
    while !stop.wait(std::time::Duration::from_millis(10)) {
        let id = format!("load-{}", acknowledged.len()).parse().unwrap();
        let response = client.embed_image(&id, &request).unwrap();
        assert_eq!(response.durability, Some(Durability::Quorum));
        acknowledged.push(id);
    }
    acknowledged
}

/// Follows the page's steps on each machine in turn, and marks a copy after each. Returns the
/// machine and the recipient of each copy.
#[allow(clippy::print_stderr, reason = "`make release` shows these lines")]
fn replace_binaries(machines: &mut Machines, binary: &str) -> Vec<(&'static str, String)> {
    let [script, wait] = scripts("Upgrade");
    let can_wait = machines.transcript("n1", &format!("'{binary}' status --help")).has("--wait");
    let wait = if can_wait { wait } else { wait.replace(" --wait", "") };
    let (install, serve) = split_last_line(&script);
    let version = machines.check("n1", &format!("'{binary}' --version"), 0, &[]);
    let version = version.split_whitespace().nth(1).unwrap();
    let mut copies = Vec::new();
    for machine in FOUNDERS {
        fs::copy(binary, machines.home(machine).join("stegcluster")).unwrap();
        let lock = "cat .local/share/stegcluster/node/LOCK";
        let old = machines.check(machine, lock, 0, &[]);
        machines.check(machine, &format!("sudo() {{ \"$@\"; }}\n{install}"), 0, &[]);
        machines.start_node(machine, serve);
        machines.wait(machine, &format!("test \"$({lock})\" != {old}"), 0, &[]);
        machines.wait(machine, &wait, 0, &["healthy: ", "can lose 1 more"]);

        let status = machines.wait_healthy(machine);
        assert_eq!(status.own().unwrap().version, version);
        let versions = status.nodes.iter().map(|node| format!("{} {}", node.id, node.version));
        eprintln!("upgrade: healthy with {}", versions.collect::<Vec<_>>().join(", "));
        for marker in FOUNDERS {
            let recipient = format!("after-{machine}-got-{}", version.replace('.', "-"));
            let recipient = format!("{recipient}-by-{marker}");
            mark_and_leak(machines, marker, &recipient);
            copies.push((marker, recipient));
        }
    }
    copies
}

#[test]
#[ignore = "needs the binary of the previous release; `make release` runs it"]
#[allow(clippy::print_stderr, reason = "`make release` shows these lines")]
fn upgrade_and_downgrade_under_load_fail_no_request_and_lose_no_record() {
    let old = std::env::var("STEGCLUSTER_TEST_OLD_BINARY").expect("the previous release's binary");
    let new = static_binary().expect("the static binary");
    on_machines(4, &[], |machines| {
        // Each machine has its own binary. The fourth only sends load.
        for machine in ["n1", "n2", "n3", "n4"] {
            let install = format!("install -D '{old}' bin/stegcluster; PATH=$HOME/bin:$PATH");
            assert!(machines.run(machine, &install).status.success());
        }
        form_cluster(machines);
        mark_and_leak(machines, "n1", "before");
        let mut copies = vec![("n1", "before".to_owned())];
        let only_on_n1 =
            "jpegtran -flip vertical photo.jpg > other.jpg; stegcluster mark other.jpg --for x";
        machines.check("n1", only_on_n1, 0, &[]);

        machines.check("n1", &format!("'{new}' status"), 0, &["healthy: "]);
        machines.check(
            "n1",
            &format!("'{new}' mark photo.jpg --for mixed"),
            1,
            &["serve --restart"],
        );

        machines.start_background(
            "n4",
            "exec stegcluster bench --servers 10.0.0.1,10.0.0.2,10.0.0.3 --rate 100 --duration 1h \
             --json > bench.json",
        );
        let hub = machines.lan().hub.clone();
        let stop = StopSignal::new();
        let acknowledged = std::thread::scope(|scope| {
            let guard = stop.drop_guard();
            let load = scope.spawn(|| in_netns(&hub, || embed_until(&stop)));
            for binary in [&new, &old] {
                copies.extend(replace_binaries(machines, binary));
                for machine in FOUNDERS {
                    let count = "ls .local/share/stegcluster/node/references | grep -vc index";
                    machines.wait(machine, &format!("test $({count}) = 2"), 0, &[]);
                }
                eprintln!("upgrade: each node has the reference that only n1 had");
                for (machine, recipient) in &copies {
                    assert_traces(machines, machine, recipient);
                }
                eprintln!("upgrade: all {} copies so far trace", copies.len());
            }
            drop(guard);
            load.join().unwrap()
        });
        machines.interrupt_background();

        let report = fs::read(machines.home("n4").join("bench.json")).unwrap();
        let report: serde_json::Value = serde_json::from_slice(&report).unwrap();
        assert!(report["failed"] == 0 && report["elections"].as_u64() >= Some(2), "{report:#}");
        eprintln!("upgrade: bench: ok {}, failed {}", report["ok"], report["failed"]);
        assert!(!acknowledged.is_empty());
        for machine in FOUNDERS {
            machines.check(machine, "stegcluster backup create --out ledger.jsonl", 0, &[]);
            let ledger = fs::read_to_string(machines.home(machine).join("ledger.jsonl")).unwrap();
            for id in &acknowledged {
                assert_eq!(ledger.matches(&format!("\"{id}\"")).count(), 1, "{id} on {machine}");
            }
        }
        eprintln!("upgrade: each node has all {} acknowledged records", acknowledged.len());
    });
}
