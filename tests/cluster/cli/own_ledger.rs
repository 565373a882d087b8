//! Tests that a machine keeps to its own ledger: beside a trial, and after the loss of its data.

use crate::support::machines::on_machines;

const NODE_DIR: &str = ".local/share/stegcluster/node";
const MARK: &str = "stegcluster mark photo.jpg --for anna";

#[test]
fn commands_about_copies_pass_by_a_trial() {
    on_machines(1, &[], |machines| {
        let ports = "--listen 127.0.0.1:9081 --raft-listen 127.0.0.1:9091";
        machines.start_node("n1", &format!("stegcluster serve --init {ports}"));
        machines.wait_healthy("n1");
        machines.start_node("n1", "stegcluster serve --local 3 >>log");
        machines.wait_for_output("n1", "cat log", "http://127.0.0.1:8081/");
        machines.check(
            "n1",
            &format!("{MARK} --servers 127.0.0.1:8081"),
            1,
            &["add --init to `mark`"],
        );
        machines.check("n1", MARK, 0, &[]);
        machines.check("n1", "stegcluster backup create --out b.jsonl", 0, &["1 record"]);
        for command in
            ["backup restore b.jsonl", "backup create -o c", "records forget --yes --for anna"]
        {
            let on_trial = format!("stegcluster {command} --servers 127.0.0.1:8081");
            machines.check("n1", &on_trial, 1, &["this cluster is a trial"]);
        }
        machines.check("n1", "stegcluster records list", 0, &["anna"]);

        assert!(machines.stop_nodes("n1"));
        machines.start_node("n1", "stegcluster serve");
        machines.wait("n1", "stegcluster trace photo.anna.jpg", 0, &["for anna"]);
    });
}

#[test]
fn lost_ledger_is_replaced_only_after_a_start_over() {
    on_machines(1, &[], |machines| {
        machines.start_node("n1", "stegcluster serve --init");
        machines.wait_healthy("n1");
        machines.check("n1", &format!("{MARK}; stegcluster backup create --out b.jsonl"), 0, &[]);
        assert!(machines.stop_nodes("n1"));
        machines.check("n1", &format!("rm -r {NODE_DIR}"), 0, &[]);
        for flags in ["--init", "--id n2 --init", "--id n1 --peers n1=127.0.0.1"] {
            machines.check_refused("n1", &format!("stegcluster serve {flags}"), "none was begun");
        }

        machines.check_refused("n1", "stegcluster serve --init", "No ledger is found");
        machines.check("n1", "stegcluster start-over", 0, &["can now begin a new ledger"]);
        machines.start_node("n1", "stegcluster serve --init");
        machines.wait_healthy("n1");
        machines.check("n1", "stegcluster backup restore b.jsonl", 0, &[]);
        let trace = "echo >> photo.anna.jpg; stegcluster trace photo.anna.jpg";
        machines.check("n1", trace, 0, &["watermark of the copy made for anna"]);
    });
}

#[test]
fn tilde_is_the_home_directory_and_start_over_keeps_a_link() {
    on_machines(1, &[], |machines| {
        let prepare = "mkdir etc usb; ln -s usb ledger; echo 'data_dir: ~/ledger' > etc/node.yaml";
        machines.check("n1", prepare, 0, &[]);
        for _ in 0..2 {
            machines.start_node("n1", "stegcluster serve --init --config=~/etc/node.yaml");
            machines.wait_healthy("n1");
            machines.check("n1", &format!("{MARK} --force '--out=~/copies/'"), 0, &[]);
            machines.check(
                "n1",
                &format!("{MARK} --force -o~ --title '~/x' --json"),
                0,
                &["\"~/x"],
            );
            assert!(machines.stop_nodes("n1"));
            machines.check("n1", "ls copies/*.jpg usb/cluster.secret", 0, &[]);
            machines.check("n1", "stegcluster start-over --data-dir '~/ledger'", 0, &["usb.old-"]);
        }
        assert_eq!(machines.transcript("n1", "find . -name '~'").text, "");
    });
}
