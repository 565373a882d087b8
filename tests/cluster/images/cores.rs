//! Tests that the number of cores changes no image.

use std::time::Duration;

use crate::support::{BINARY, Cluster};

type Field = (&'static str, &'static [u8]);

#[test]
fn retry_on_one_core_returns_the_bytes_of_all_cores() {
    const PHOTO: &[u8] = include_bytes!("../../../assets/dandelions.jpg");
    const PASSPHRASE: Field = ("passphrase", b"ladder violet oyster mango quartz");
    let requests: [(&str, &[Field]); 4] = [
        ("mark", &[("file", PHOTO), ("for", b"anna")]),
        ("mark", &[("file", PHOTO), ("for", b"anna"), ("format", b"webp")]),
        ("embed", &[("file", b"note"), ("cover", PHOTO), PASSPHRASE]),
        ("embed", &[("file", b"note"), ("cover", PHOTO), PASSPHRASE, ("robust", b"true")]),
    ];
    let send_all = |cluster: &Cluster| {
        let client = cluster.nodes[0].client.with_timeout(Duration::from_secs(90));
        let send = |(number, (route, fields))| {
            let key = format!("request-{number}");
            let headers = [("idempotency-key", key.as_str()), ("accept", "image/*")];
            let reply = client.form(&format!("/api/v1/{route}"), &headers, fields).unwrap();
            assert_eq!(reply.status, 200, "{key}: {}", reply.text());
            reply.body
        };
        requests.into_iter().enumerate().map(send).collect::<Vec<_>>()
    };
    let mut cluster = Cluster::formed(1, &[]);
    let with_all_cores = send_all(&cluster);
    cluster.terminate(0);
    let core = rustix::thread::sched_getcpu().to_string();
    cluster.start_with(0, &["taskset", "--cpu-list", &core, BINARY]);
    cluster.wait_healthy();
    assert!(send_all(&cluster) == with_all_cores, "the files differ");
}
