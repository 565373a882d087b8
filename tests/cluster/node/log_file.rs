//! Tests what a node's log file has, and what it must never have.

use std::fs;

use stegcluster_api::limits::LOGGED_FAILURES_BURST;

use crate::support::machines::{Machines, on_machines};

const LOG: &str = ".local/state/stegcluster/logs/n1.log";
const URL: &str = "127.0.0.1:8081/api/v1";

fn read_log(machines: &Machines) -> String {
    fs::read_to_string(machines.home("n1").join(LOG)).unwrap()
}

#[test]
fn log_outlives_its_terminal_and_has_no_name_title_or_token() {
    on_machines(1, &["script"], |machines| {
        let serve = "exec stegcluster serve --init --log trace,openraft=trace,hyper=trace";
        machines.start_node("n1", &format!("script -qfc '{serve}' screen >/dev/null </dev/zero"));
        machines.wait("n1", "stegcluster status", 0, &["Log: ", LOG]);
        let script = format!(
            "stegcluster mark photo.jpg --for Zacharias --title Quittenbaum
             token=$(cat .local/share/stegcluster/node/admin.token)
             curl -s -H \"Authorization: Bearer $token\" '{URL}/records/Zacharias?for=Zacharias'
             stegcluster records forget --for Zacharias --yes
             grep -qa \"#token=$token\" screen; grep -qa {LOG} screen; echo; echo $token"
        );
        let text = machines.check("n1", &script, 0, &[]);
        let token = text.lines().last().unwrap();
        machines.kill_nodes("n1");
        machines.wait("n1", &format!("cat {LOG}*"), 0, &["INFO stopping"]);
        machines.wait("n1", "stegcluster status --json", 4, &[LOG]);

        let log =
            machines.check("n1", &format!("cat {LOG}*"), 0, &["became LEADER", "a request failed"]);
        for private in ["Zacharias", "Quittenbaum", token, "\u{1b}"] {
            assert!(!log.contains(private), "{private}: {log}");
        }
    });
}

#[test]
fn node_serves_and_stops_while_its_log_file_hangs() {
    on_machines(1, &[], |machines| {
        machines.start_node("n1", "stegcluster serve --init --log debug");
        machines.wait_healthy("n1");
        // Opening a FIFO without a reader blocks for ever.
        let script = format!(
            "mkfifo stuck; mv stuck {LOG}; stegcluster bench --mode commit --clients 4 --reqs 1500"
        );
        machines.check("n1", &script, 0, &["all 6000 requests succeeded"]);
        assert!(machines.stop_nodes("n1"));
    });
}

#[test]
fn failed_request_is_found_by_its_id_even_during_a_flood() {
    on_machines(1, &[], |machines| {
        const TOKEN: &str = "0123456789abcdef0123";
        const FLOOD: usize = 1000;
        machines.check("n1", &format!("umask 077; echo embed shop {TOKEN} > tokens"), 0, &[]);
        machines.start_node("n1", "stegcluster serve --init --tokens tokens");
        machines.wait("n1", "curl -sf 127.0.0.1:8081/readyz", 0, &[]);
        let started = stegcluster_platform::clock::now();
        let flood =
            format!("curl -s -H 'X-Request-Id: flood' '{URL}/records?[1-{FLOOD}]' >/dev/null");
        machines.check("n1", &flood, 0, &[]);
        let allowed = u64::from(LOGGED_FAILURES_BURST) + started.elapsed().as_secs() + 1;

        let mark = format!(
            "curl -s -D - -H 'Authorization: Bearer {TOKEN}' -F file=@tokens -F for=a {URL}/mark"
        );
        for header in ["X-Request-Id", "Idempotency-Key"] {
            machines.check("n1", &format!("{mark} -H '{header}: a-{TOKEN}'"), 0, &["415"]);
        }
        for (header, id) in
            [("Idempotency-Key: \"order 1\"", "order 1"), ("X-Request-Id: r2", "r2"), ("X: y", "")]
        {
            let head = machines.check("n1", &format!("{mark} -H '{header}'"), 0, &["415"]);
            let given = head.lines().find_map(|line| line.strip_prefix("x-request-id: ")).unwrap();
            assert!(given == id || id.is_empty(), "{head}");
            let search = format!("grep 'id=\"{given}\"' {LOG}");
            machines.wait("n1", &search, 0, &["by=\"shop\"", "code=\"not_an_image\""]);
        }
        assert!(!read_log(machines).contains(TOKEN));
        let lines = read_log(machines).matches("id=\"flood\"").count() as u64;
        assert!((1..=allowed).contains(&lines), "{lines}");
    });
}
