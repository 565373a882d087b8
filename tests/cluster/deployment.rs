//! Tests the certificate expiry metrics and the container health check.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;

use stegcluster_host::auth::RootCerts;
use stegcluster_host::auth::issue::{CA_CERT, CertAuthority, NODE_CERT, NODE_KEY};
use stegcluster_host::clock;

use crate::support::{Cluster, tls_handshake};

fn issue(ca: &CertAuthority, dir: &Path, days: u32) {
    let issued = ca.node(&"n1".parse().unwrap(), &[], days).unwrap();
    std::fs::write(dir.join(NODE_KEY), issued.key.as_bytes()).unwrap();
    std::fs::write(dir.join(NODE_CERT), issued.cert).unwrap();
}

/// Starts a node whose CA is valid for 100 days, and whose certificate is valid for one day.
fn node_with_tls(dir: &Path) -> (Cluster, CertAuthority) {
    let (ca, issued) = CertAuthority::new("test", 100).unwrap();
    std::fs::write(dir.join(CA_CERT), issued.cert).unwrap();
    issue(&ca, dir, 1);
    let mut cluster = Cluster::configured(1, &[&format!("tls.dir={}", dir.display())]);
    cluster.start(0);
    (cluster, ca)
}

#[test]
fn metrics_show_the_expiry_of_certificates_and_follow_a_renewal() {
    let dir = tempfile::tempdir().unwrap();
    let (cluster, ca) = node_with_tls(dir.path());
    let roots = RootCerts::read(&dir.path().join(CA_CERT)).unwrap();
    let expires_in = |label: &str, days: f64| {
        let stream = TcpStream::connect(("127.0.0.1", cluster.nodes[0].http_port)).ok()?;
        let mut stream = tls_handshake(&roots, stream).ok()?;
        stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").ok()?;
        let mut text = String::new();
        stream.read_to_string(&mut text).ok()?;
        let series = format!("expiry_timestamp_seconds{{certificate=\"{label}\"}} ");
        let expiry: f64 = text.split_once(&series)?.1.lines().next()?.parse().ok()?;
        let left = (expiry - clock::unix_ms() as f64 / 1e3) / 86_400.0;
        ((left - days).abs() <= 1.0).then_some(())
    };
    cluster.wait("both expiries show", |_| expires_in("node", 1.0).and(expires_in("ca", 100.0)));
    issue(&ca, dir.path(), 50);
    cluster.wait("the new expiry shows", |_| expires_in("node", 50.0));
}

#[cfg(target_os = "linux")]
#[test]
fn health_check_of_the_image_finds_its_node_and_reports_readiness() {
    use crate::netns::{in_netns, with_lan};

    let dockerfile = include_str!("../../packaging/docker/Dockerfile");
    let line = dockerfile.lines().find(|line| line.starts_with("HEALTHCHECK")).unwrap();
    let argv: Vec<String> = serde_json::from_str(line.split_once(" CMD ").unwrap().1).unwrap();
    let compose = include_str!("../../packaging/docker/compose.yaml");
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
