//! Tests a cluster of one node, and clean shutdown.

use stegcluster_api::cluster::Role;

use crate::support::{Client, Cluster, WAN_TIMINGS, commit_all};

#[test]
fn single_node_cluster_persists_records_across_restarts() {
    let mut cluster = Cluster::configured(1, &[]);
    cluster.start(0);
    cluster.wait_healthy();
    let own = cluster.own_status(0).unwrap();
    assert_eq!((own.role, own.healthy), (Role::Leader, true));
    let mut acknowledged = commit_all(&[&cluster.nodes[0].client], "first", 10);

    assert_eq!(cluster.terminate(0), Some(0), "unclean shutdown");
    let log = cluster.nodes[0].log();
    assert!(!log.contains("leadership transfer failed"), "{log}");
    cluster.start(0);
    cluster.wait_healthy();
    cluster.assert_replicated(&acknowledged);

    acknowledged.extend(commit_all(&[&cluster.nodes[0].client], "second", 10));
    cluster.kill(0);
    cluster.start(0);
    cluster.wait_healthy();
    cluster.assert_replicated(&acknowledged);
}

/// The simulation checks that the transfer takes only one term.
#[test]
fn leader_transfers_leadership_on_sigterm() {
    let mut cluster = Cluster::formed(3, WAN_TIMINGS);
    let old = cluster.wait_healthy();
    let clients: Vec<&Client> = cluster.nodes.iter().map(|node| &node.client).collect();
    let mut acknowledged = commit_all(&clients, "before", 15);

    assert_eq!(cluster.terminate(old), Some(0), "unclean shutdown");
    let log = cluster.nodes[old].log();
    assert!(log.contains("transferred leadership") && !log.contains("ERROR"), "{log}");
    let survivors: Vec<&Client> = cluster.running().map(|node| &node.client).collect();
    acknowledged.extend(commit_all(&survivors, "after", 15));

    cluster.start(old);
    cluster.wait_healthy();
    cluster.assert_replicated(&acknowledged);
}

#[test]
fn data_directory_is_logged_and_made_private() {
    use std::fs;
    use std::os::unix::fs::{PermissionsExt as _, symlink};

    let mut cluster = Cluster::formed(1, &[]);
    cluster.kill(0);
    let (dir, outside) = (cluster.nodes[0].data_dir.clone(), cluster.dir().join("outside"));
    fs::write(&outside, "").unwrap();
    symlink(&outside, dir.join("link")).unwrap();
    let paths = ["", "cluster.secret", "store", "store/IDENTITY", "link"].map(|it| dir.join(it));
    for path in &paths {
        fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
    }
    cluster.start(0);
    cluster.wait_healthy();
    let modes = paths.map(|path| path.metadata().unwrap().permissions().mode() & 0o777);
    assert_eq!(modes, [0o700, 0o700, 0o700, 0o700, 0o755]);
    let log = cluster.nodes[0].log();
    let created: Vec<_> =
        log.lines().filter(|line| line.contains("empty data directory")).collect();
    assert!(created.len() == 1 && created[0].contains(dir.to_str().unwrap()), "{log}");
}

#[test]
fn restart_after_lost_data_begins_no_second_ledger() {
    let crash = r#"{"action":"crash"}"#;
    let restart = r#"{"action":"crash","restart_after_ms":10}"#;
    for (settings, fault) in [(&["supervise=true"][..], crash), (&[], restart)] {
        let cluster = Cluster::formed(1, settings);
        let node = &cluster.nodes[0];
        let token = std::fs::read_to_string(node.data_dir.join("admin.token")).unwrap();
        let client = node.client.with_token(token.trim());
        // The running node may write a new file meanwhile.
        cluster.wait("the data is deleted", |_| std::fs::remove_dir_all(&node.data_dir).ok());
        client.fail(fault);
        cluster.wait_for_log(0, "has no node");
        assert!(!node.data_dir.exists());
    }
}
