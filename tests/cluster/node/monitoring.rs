//! Tests the metrics that alerts use, and the container health check.

use stegcluster_platform::clock;

use crate::support::Cluster;
use crate::support::steps::metric;

#[cfg(target_os = "linux")]
#[test]
fn health_check_of_the_image_finds_its_node_and_reports_readiness() {
    use crate::support::netns::{in_netns, with_lan};

    let dockerfile = include_str!("../../../packaging/docker/Dockerfile");
    let line = dockerfile.lines().find(|line| line.starts_with("HEALTHCHECK")).unwrap();
    let argv: Vec<String> = serde_json::from_str(line.split_once(" CMD ").unwrap().1).unwrap();
    let compose = include_str!("../../../packaging/docker/compose.yaml");
    assert!(compose.contains(&format!("test: [CMD, {}]", argv.join(", "))));
    let check = || crate::support::command(&argv[1..]).output().unwrap().status.code();
    with_lan("healthcheck", &["solo_after=never"], |lan, cluster| {
        let exits =
            |node: usize, code| (in_netns(&lan.spokes[node], check) == Some(code)).then_some(());
        cluster.kill(2);
        cluster.wait("n1 is ready without n3", |_| exits(0, 0).and(exits(2, 1)));
        cluster.kill(1);
        cluster.wait("n1 is not ready without a quorum", |_| exits(0, 1));
    });
}

#[cfg(target_os = "linux")]
#[test]
fn wrong_clock_shows_in_the_status_the_metrics_and_each_mark() {
    const WARNING: &str = "the clock of n1 seems to be 365 days ahead";
    let mut cluster = Cluster::configured(3, &[]);
    let library = crate::support::compile_preload("shift_clock");
    let shift = cluster.dir().join("shift");
    cluster.nodes[0].env = [library, vec![("CLOCK_SHIFT", shift.clone())]].concat();
    // The clock is wrong from the start, so only the peers can reveal that.
    std::fs::write(&shift, "").unwrap();
    (0..3).for_each(|index| cluster.start(index));
    cluster.wait_healthy();
    let warnings = |index: usize| Some(cluster.nodes[index].client.status()?.warnings.concat());
    cluster.wait("only n1 warns", |_| {
        (warnings(0)?.contains(WARNING) && warnings(1)?.is_empty()).then_some(())
    });
    let skew_days = metric(&cluster, 0, "clock_skew_seconds").unwrap() / 86_400.0;
    assert!((skew_days - 365.0).abs() < 0.01, "{skew_days}");
    let fields = [("file", stegcluster_stego::default_cover()), ("for", b"anna")];
    let headers = [("accept", "image/*")];
    let reply = cluster.nodes[0].client.form("/api/v1/mark", &headers, &fields).unwrap();
    assert!(reply.header("x-warning").contains(WARNING), "{:?}", reply.headers);

    std::fs::remove_file(&shift).unwrap();
    cluster.wait("the warning ends", |_| warnings(0)?.is_empty().then_some(()));
}

#[test]
fn metrics_show_the_free_space_and_each_start() {
    let mut cluster = Cluster::configured(1, &[]);
    let now = || clock::unix_ms() as f64 / 1e3;
    for _ in 0..2 {
        let before = now();
        cluster.start(0);
        let started = cluster.wait("the node serves", |it| metric(it, 0, "start_time_seconds"));
        assert!((before..=now()).contains(&started), "{before} {started}");
        let free = stegcluster_config::datadir::free_bytes(cluster.dir()).unwrap();
        cluster.wait("the free space shows", |cluster| {
            let share = metric(cluster, 0, "disk_free_bytes")? / free as f64;
            (0.5..2.0).contains(&share).then_some(())
        });
        cluster.kill(0);
    }
}
