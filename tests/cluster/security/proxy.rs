//! Runs the real nginx with the configuration of `docs/operate.md`.

use std::fs;

use stegcluster_ops::client::WORK_TIMEOUT;

use crate::pages::blocks;
use crate::support::machines::{FOUNDERS, on_machines, peers_of};
use crate::support::netns::address;

const OPERATE: &str = include_str!("../../../docs/operate.md");
const URL: &str = "http://10.0.0.4/steg";

fn site() -> String {
    blocks(OPERATE).into_iter().find(|block| block.language == "nginx").unwrap().text
}

#[test]
fn proxy_waits_for_a_job_as_long_as_a_command_does() {
    let site = site();
    for directive in ["proxy_read_timeout ", "proxy_send_timeout "] {
        let (value, _) = site.split(directive).nth(1).unwrap().split_once(';').unwrap();
        assert_eq!(humantime::parse_duration(value).unwrap(), WORK_TIMEOUT);
    }
}

#[test]
fn retry_through_the_proxy_leaves_a_node_without_a_quorum() {
    on_machines(4, &["nginx"], |machines| {
        let mut site = site();
        for (index, machine) in FOUNDERS.into_iter().enumerate() {
            site = site.replace(&format!("10.0.0.{}", index + 1), &address(index));
            let list = "n1=10.0.0.1,n2=10.0.0.2,n3=10.0.0.3";
            let flags = format!("--id {machine} --peers {list} --open --set public_url={URL}/");
            machines.start_node(machine, &format!("stegcluster serve {flags}"));
        }
        machines.wait_formed();
        let kinds = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];
        let temporary = kinds.map(|kind| format!("{kind}_temp_path temp;")).concat();
        let main = "user root; daemon off; master_process off; pid nginx.pid; events {}";
        let config = format!("{main} http {{ access_log off; {temporary} {site} }}");
        fs::write(machines.home("n4").join("nginx.conf"), config).unwrap();
        machines.start_node("n4", "nginx -p . -e stderr -c nginx.conf");
        machines.wait("n4", &format!("curl -sf {URL}/ {URL}/healthz"), 0, &["<html", "\"ok\""]);

        let commit = format!("curl -sf -X POST -H 'Idempotency-Key: k' {URL}/api/commit");
        let pinned =
            machines.check("n4", &format!("curl -sf {URL}/cluster/node | jq -r .node"), 0, &[]);
        let cut = FOUNDERS.into_iter().find(|name| *name == pinned.trim()).expect(&pinned);
        for peer in peers_of(cut) {
            machines.check(cut, &format!("ip route add blackhole 10.0.0.{}", &peer[1..]), 0, &[]);
        }
        machines.wait_for_output(cut, "stegcluster status", "solo");
        machines.wait(peers_of(cut)[0], "curl -sf 127.0.0.1:8081/readyz", 0, &[]);
        for _ in FOUNDERS {
            machines.check("n4", &format!("{commit} || {commit}"), 0, &[]);
        }
        let commands = format!(
            "export STEGCLUSTER_SERVERS={URL}
             stegcluster mark photo.jpg --for Ida --for Tom --for Ben; stegcluster trace photo.Ida.jpg"
        );
        machines.check("n4", &commands, 0, &["made for Ida"]);
    });
}
