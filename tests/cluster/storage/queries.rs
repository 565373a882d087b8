//! Tests how people query the ledger: titles, filters, paging, and reads without a quorum.

use stegcluster_api::codec::{MarkResponse, RecordView};
use stegcluster_stego::default_cover;

use crate::support::steps::{expect_output, run};
use crate::support::{Cluster, form};

fn write_image(cluster: &Cluster, name: &str) -> String {
    let path = cluster.dir().join(name);
    std::fs::write(&path, default_cover()).unwrap();
    path.display().to_string()
}

#[test]
fn copies_are_listed_by_recipient_image_and_time() {
    let cluster = Cluster::formed(1, &[]);
    let photo = write_image(&cluster, "photo.png");
    expect_output(&cluster, &["records", "list", "--image", &photo], 0, "stegcluster trace");
    expect_output(&cluster, &["mark", &photo, "--for=Zoë & Co"], 0, "");
    cluster.wait("the status", |it| run(it, &["status"]).1.contains(": 1 record\n").then_some(()));
    expect_output(&cluster, &["mark", &photo, "--for=bob", "--title=Launch"], 0, "");
    // The newest record has the smallest id.
    let fields = [("file", "in/upload.png", default_cover()), ("for", "", b"Bob")];
    let (media_type, body) = form::multipart(&fields);
    let headers =
        [("content-type", &*media_type), ("accept", "application/json"), ("idempotency-key", "0")];
    let _: MarkResponse =
        cluster.nodes[0].client.post("/api/v1/mark", &headers, &body).unwrap().ok();

    let copy = photo.replace("photo.png", "photo.bob.png");
    for (flags, expected) in [
        (&[][..], "upload.png Launch photo.png"),
        (&["--for=ZOË & co"], "photo.png"),
        (&["--image", &copy], "Launch"),
        (&["--image", &photo, "--for=bob", "--since=1h"], "upload.png Launch"),
        (&["--image", &copy, "--for=Zoë & Co"], ""),
        (&["--since=2999-01-01T00:00:00+01:00"], ""),
        (&["--after=0", "--since=2020-01-01"], "Launch photo.png"),
    ] {
        let output = |command: &[&str]| expect_output(&cluster, &[command, flags].concat(), 0, "");
        let record = |line| {
            serde_json::from_value(
                serde_json::from_str::<serde_json::Value>(line).unwrap()["record"].take(),
            )
            .unwrap()
        };
        let lines = output(&["records", "list", "--json"]);
        let listed: Vec<RecordView> = lines.lines().map(record).collect();
        let title = |view: RecordView| view.record.mark.unwrap().title.unwrap().to_string();
        assert_eq!(listed.into_iter().map(title).collect::<Vec<_>>().join(" "), expected);
    }
    expect_output(
        &cluster,
        &["records", "list", "--limit=1"],
        0,
        "Bob  upload.png\nthere are more",
    );
    assert!(
        !expect_output(&cluster, &["records", "list", "--limit=3"], 0, "Launch").contains("more")
    );
    expect_output(&cluster, &["records", "get", "0"], 0, "for       Bob\ntitle     upload.png\n");
}

#[test]
fn reads_without_a_quorum_name_the_stale_flag_and_work_with_it() {
    let mut cluster = Cluster::formed(3, &["solo_after=2100ms"]);
    let photo = write_image(&cluster, "photo.png");
    assert_eq!(cluster.nodes[0].client.commit("early").unwrap().status, 200);
    expect_output(&cluster, &["mark", &photo, "--for=anna"], 0, "");
    cluster.caught_up(0);
    cluster.kill(1);
    cluster.nodes[2].freeze();
    cluster.wait_solo(0);
    let (cluster, copy) = (&cluster, photo.replace("photo.png", "photo.anna.png"));
    let commands = [
        (&["trace", &copy, &copy, &copy][..], "made for anna"),
        (&["records", "list", "--for=anna"], "anna  photo.png"),
        (&["records", "list", "--json", "--image", &photo], "anna"),
        (&["records", "get", "early"], "none"),
    ];
    std::thread::scope(|scope| {
        for (args, answer) in commands {
            scope.spawn(move || {
                let text = expect_output(cluster, args, 5, "--stale");
                assert!(!text.contains("consistency="), "{text}");
                expect_output(cluster, &[args, &["--stale"]].concat(), 0, answer);
            });
        }
    });
}

#[test]
fn trace_fails_on_an_empty_ledger_and_on_a_watermark_without_a_record() {
    let dir = tempfile::tempdir().unwrap();
    let [out, backup, secret, copy] = ["", "backup", "secret", "photo.bob.png"]
        .map(|name| dir.path().join(name).display().to_string());
    {
        let old = Cluster::formed(1, &[]);
        let photo = write_image(&old, "photo.png");
        expect_output(&old, &["mark", &photo, "--for=anna"], 0, "");
        expect_output(&old, &["backup", "create", "--out", &backup], 0, "");
        expect_output(&old, &["mark", &photo, "--for=bob", "--out", &out], 0, "");
        std::fs::copy(old.nodes[0].data_dir.join("cluster.secret"), &secret).unwrap();
    }
    let new = Cluster::formed(1, &[]);
    expect_output(&new, &["trace", &copy], 3, "the ledger is empty");
    expect_output(&new, &["backup", "restore", &backup, "--cluster-secret-file", &secret], 0, "");
    expect_output(&new, &["trace", &copy], 3, "lead, not proof");
}

#[test]
fn file_names_cannot_control_the_terminal() {
    let cluster = Cluster::formed(1, &[]);
    let photo = write_image(&cluster, "a\u{202e}\n\u{1b}[8m.png");
    let (copy, missing) = (photo.replace(".png", ".anna.png"), format!("{photo}.missing"));
    for (args, code) in [
        (&["mark", &photo, "--for=anna"][..], 0),
        (&["mark", &missing, "--for=anna"], 1),
        (&["trace", &copy], 0),
        (&["trace", &missing], 1),
        (&["records", "list"], 0),
        (&["records", "list", "--image", &missing], 1),
    ] {
        expect_output(&cluster, args, code, r"a\u{202e}\u{a}\u{1b}[8m.");
    }
    let json = expect_output(&cluster, &["trace", "--json", &copy], 0, r"\u202e");
    assert_eq!(serde_json::from_str::<serde_json::Value>(&json).unwrap()["file"], copy);
}
