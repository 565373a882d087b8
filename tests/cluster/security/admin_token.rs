//! Tests how long the token in `admin.token` works, and from where.

use stegcluster_api::codec::Consistency;
use stegcluster_fixtures::has_terminal;
use stegcluster_ops::client::{Client, RetryPolicy, StopSignal};
use stegcluster_ops::discovery::SeedServers;

use super::admin_origin::bearer;
use crate::support::machines::on_machines;
use crate::support::{Cluster, Node, TIMEOUT};

/// Requests a backup, and returns the status of the response.
fn backup_status(node: &Node, headers: &[(&str, &str)]) -> u16 {
    node.client.without_token().request("GET", "/admin/backup", headers).unwrap().status
}

#[test]
fn token_outlives_restarts_by_the_node_and_by_its_supervisor() {
    for settings in [&[][..], &["supervise=true"]] {
        let mut cluster = Cluster::formed(1, settings);
        let node = &cluster.nodes[0];
        let token = bearer(node);
        node.client.fail(r#"{"action":"crash","restart_after_ms":10}"#);
        cluster.wait("the node restarts", |_| node.log().matches("node started").nth(1).map(drop));
        cluster.wait_healthy();
        assert_eq!(bearer(node), token, "{settings:?}");
        assert_eq!(backup_status(node, &[("authorization", &token)]), 200, "{settings:?}");
        assert_eq!(cluster.terminate(0), Some(0));
    }
}

#[test]
fn each_serve_makes_a_new_token_and_a_running_command_fetches_it() {
    let mut cluster = Cluster::formed(1, &[]);
    let old = bearer(&cluster.nodes[0]);
    let configured = format!("127.0.0.1:{}", cluster.nodes[0].http_port).parse().ok();
    let seeds = SeedServers::named(configured);
    let servers = seeds.discover(TIMEOUT).unwrap().admin_servers().unwrap();
    let command = Client::new(servers, RetryPolicy::default(), StopSignal::new());
    command.rotate_key().unwrap();
    let reader = seeds.discover(TIMEOUT).unwrap().ledger_servers().unwrap();
    let reader = Client::new(reader, RetryPolicy::default(), StopSignal::new());

    cluster.kill(0);
    cluster.start(0);
    cluster.wait_healthy();
    let node = &cluster.nodes[0];
    assert_eq!(backup_status(node, &[("authorization", &old)]), 401);
    command.rotate_key().unwrap();
    reader.keys(Consistency::Linearizable).unwrap();

    let new = ("authorization", &*bearer(node));
    assert_eq!(backup_status(node, &[new, ("x-forwarded-for", "192.0.2.1")]), 403);
    assert_eq!(backup_status(node, &[new]), 200);
    cluster.wait_for_log(0, "handing out a backup source=127.0.0.1");
}

#[test]
fn token_is_useless_from_another_machine_unless_the_node_is_open() {
    on_machines(2, &[], |machines| {
        let script = r#"send() { curl -s -H "Authorization: Bearer $(cat ../n1/data/admin.token)" "$@"; }
            code() { send -o /dev/null -w '%{http_code} ' "$@"; }
            code 10.0.0.1:8081/admin/backup
            code 10.0.0.1:8081/api/v1/records
            code 10.0.0.1:8081/admin/faults/end -X POST
            send 10.0.0.1:8081/cluster/node | jq '.start_command | startswith("cd ")'"#;
        let invite =
            "stegcluster members invite n2 --servers 10.0.0.1 --token-file ../n1/data/admin.token";
        let serve = "stegcluster serve --init --listen 0.0.0.0 --data-dir data";
        machines.start_node("n1", serve);
        machines.wait("n1", script, 0, &["200 200 200 true"]);
        machines.check("n2", script, 0, &["403 403 403 false"]);
        // A tunnel or another account on the node's machine has its address, but not its token.
        let records = "curl -s 127.0.0.1:8081/api/v1/records";
        machines.check("n1", records, 0, &["unauthorized", "need the node's token"]);
        machines.check("n1", "stegcluster records list --servers localhost", 0, &[]);
        assert!(!machines.check("n1", "stegcluster status", 0, &[]).contains("#token="));
        if has_terminal() {
            let status = "script -qec 'stegcluster status' /dev/null </dev/null |
                grep -F \"http://127.0.0.1:8081/#token=$(cat data/admin.token)\"";
            machines.check("n1", status, 0, &[]);
        }
        machines.check("n2", invite, 1, &["run the command on a member's machine"]);

        assert!(machines.stop_nodes("n1"));
        machines.start_node("n1", &format!("{serve} --open"));
        machines.wait("n2", script, 0, &["200 200 200 true"]);
        machines.check("n2", invite, 0, &["--invitation"]);
    });
}
