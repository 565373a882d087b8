//! Tests which references a node keeps, that every interface traces with them, and where a command
//! sends originals.

use std::fs;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use image::imageops::{FilterType, resize};
use image::{ImageFormat, RgbImage};
use stegcluster_api::trace::{DetectionMode, MatchKind, TraceResponse};
use stegcluster_fixtures::certs::TestCa;
use stegcluster_imaging::decode::ImageFile;
use stegcluster_stego::default_cover;
use stegcluster_types::Digest;

use crate::support::steps::metric;
use crate::support::steps::{crop, run};
use crate::support::{Cluster, command};

const OTHER_PHOTO: &[u8] = include_bytes!("../../../assets/dandelions.jpg");
const ASKS_FOR_ORIGINAL: &str = "pass --original";

/// A user with a home directory, who has marked `photo.png` for anna.
pub struct Sender {
    token: Option<String>,
    home: tempfile::TempDir,
}

impl Default for Sender {
    /// Returns one who has not marked anything yet.
    fn default() -> Self {
        Self { token: None, home: tempfile::tempdir().unwrap() }
    }
}

impl Sender {
    pub fn new(cluster: &Cluster) -> Self {
        Self::with_flag(cluster, "")
    }

    fn with_flag(cluster: &Cluster, flag: &str) -> Self {
        let sender = Self::default();
        fs::write(sender.path("photo.png"), default_cover()).unwrap();
        sender.run(port_of(cluster), &format!("mark photo.png --for anna {flag}"), 0);
        let copy = fs::read(sender.path("photo.anna.png")).unwrap();
        fs::write(sender.path("leak.png"), crop(&copy)).unwrap();
        sender
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.home.path().canonicalize().unwrap().join(name)
    }

    fn list(&self) -> PathBuf {
        self.path(".local/state/stegcluster/originals/list")
    }

    /// Lists these files as originals, as the `mark` of version 0.7.0 did with this `content`.
    fn write_list(&self, names: &[&str], content: &[u8]) {
        let sha256 = Digest::sha256(content);
        let pixel_digest = ImageFile::open(content).unwrap().pixel_digest().unwrap();
        let entry =
            |name: &&str| format!("- {sha256} {pixel_digest} {}\0", self.path(name).display());
        fs::create_dir_all(self.list().parent().unwrap()).unwrap();
        fs::write(self.list(), names.iter().map(entry).collect::<String>()).unwrap();
    }

    /// Writes `poster.bmp`, a leak of anna's copy that only a trace with the original can read.
    pub fn write_poster(&self) -> Vec<u8> {
        let copy = image::open(self.path("photo.anna.png")).unwrap().into_rgb8();
        let poster = poster_with(&resize(&copy, 400, 400, FilterType::Triangle));
        poster.save_with_format(self.path("poster.bmp"), ImageFormat::Bmp).unwrap();
        fs::read(self.path("poster.bmp")).unwrap()
    }

    fn with_token_of(self, cluster: &Cluster) -> Self {
        let token = fs::read_to_string(cluster.nodes[0].data_dir.join("admin.token")).ok();
        Self { token, ..self }
    }

    /// Runs a command in the home directory, asserts its exit code, and returns its output.
    #[track_caller]
    pub fn run(&self, port: u16, line: &str, code: i32) -> String {
        self.run_line(&format!("{line} --servers=127.0.0.1:{port}"), code)
    }

    /// Like [`Self::run`], for a line that names its servers.
    #[track_caller]
    fn run_line(&self, line: &str, code: i32) -> String {
        let mut command = command(&line.split_whitespace().map(str::to_owned).collect::<Vec<_>>());
        // Without a token, the command would bypass a proxy in front of its own node.
        command.envs(self.token.iter().map(|token| ("STEGCLUSTER_TOKEN", token)));
        let output = command.env("HOME", self.path("")).current_dir(&self.home).output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert_eq!(output.status.code(), Some(code), "{line}: {text}");
        text
    }

    /// Asserts that `leak` names anna, with the original or without. Returns the output.
    #[track_caller]
    fn traced(&self, port: u16, leak: &str, is_informed: bool) -> String {
        let text = self.run(port, &format!("trace {leak}"), 0);
        assert_eq!(text.contains(ASKS_FOR_ORIGINAL), !is_informed, "{text}");
        assert_eq!(text.contains("not compared with its original"), !is_informed, "{text}");
        assert!(text.contains("made for anna"), "{text}");
        text
    }

    /// Like [`Self::traced`], and allows no warning.
    #[track_caller]
    pub fn assert_traced(&self, port: u16, leak: &str, is_informed: bool) {
        let text = self.traced(port, leak, is_informed);
        assert!(!text.contains("stegcluster:") && !text.contains("warning"), "{text}");
    }
}

/// Returns the files of a node's references, without their index and any draft.
pub fn references(cluster: &Cluster, node: usize) -> Vec<PathBuf> {
    let files = cluster.nodes[node].data_dir.join("references").read_dir().into_iter().flatten();
    let has_id = |file: &fs::DirEntry| file.file_name().to_string_lossy().parse::<Digest>().is_ok();
    files.map(Result::unwrap).filter(has_id).map(|file| file.path()).collect()
}

/// Leaves the first node as the restore of a backup without references does.
fn delete_references(cluster: &Cluster) {
    fs::remove_dir_all(cluster.nodes[0].data_dir.join("references")).unwrap();
}

pub fn port_of(cluster: &Cluster) -> u16 {
    cluster.nodes[0].http_port
}

/// Returns a large photo with `copy` in a small circle. A blind trace finds neither a pattern nor
/// an outline.
fn poster_with(copy: &RgbImage) -> RgbImage {
    let other = image::load_from_memory(OTHER_PHOTO).unwrap().into_rgb8();
    let mut poster = resize(&other, 1800, 1200, FilterType::Nearest);
    let radius = copy.width() / 2;
    for (x, y, pixel) in copy.enumerate_pixels() {
        if x.abs_diff(radius).pow(2) + y.abs_diff(radius).pow(2) < radius.pow(2) {
            poster[(x + 40, y + 30)] = *pixel;
        }
    }
    poster
}

#[test]
fn every_interface_traces_a_small_leak_after_the_original_is_gone() {
    let mut cluster = Cluster::formed(1, &[]);
    let (sender, port) = (Sender::new(&cluster), port_of(&cluster));
    let poster = sender.write_poster();
    fs::remove_file(sender.path("photo.png")).unwrap();
    assert!(!sender.list().exists() && !sender.path(".cache").exists());
    cluster.kill(0);
    cluster.start(0);
    cluster.wait_healthy();

    sender.assert_traced(port, "poster.bmp --report leak.html", true);
    let report = fs::read_to_string(sender.path("leak.html")).unwrap();
    assert_eq!(report.matches("data:image/jpeg").count(), 1, "only the leak is in the report");
    let client = cluster.nodes[0].client.with_timeout(Duration::from_secs(90));
    let post = |path| client.form(path, &[], &[("file", &poster)]).unwrap();
    assert!(post("/api/v1/trace").ok::<TraceResponse>().is_traced());
    assert!(!post("/api/v1/trace?blind=true").ok::<TraceResponse>().is_traced());
    let report = String::from_utf8(post("/api/v1/report").body).unwrap();
    assert!(report.contains("anna") && report.matches("data:image/jpeg").count() == 1);

    let text = sender.run(port, "trace leak.png --blind", 0);
    assert!(text.contains("not compared with") && !text.contains(ASKS_FOR_ORIGINAL), "{text}");
    assert!(text.contains("the check for forgeries was skipped"), "{text}");
    let text = sender.run(port, "trace leak.png photo.anna.png --blind --json", 0);
    assert_eq!(text.matches(r#""code":"blind""#).count(), 2, "{text}");
    assert_eq!(text.matches("warning: --blind: ").count(), 1, "{text}");
}

#[test]
fn damaged_or_missing_reference_is_made_again_from_any_original() {
    let cluster = Cluster::formed(1, &[]);
    let (sender, port) = (Sender::new(&cluster), port_of(&cluster));
    let [reference] = &references(&cluster, 0)[..] else { panic!("one image has one reference") };
    let intact = fs::read(reference).unwrap();
    fs::write(reference, &intact[..intact.len() / 2]).unwrap();
    sender.assert_traced(port, "leak.png", false);

    // Four files with other metadata are too many for the request itself.
    fs::create_dir(sender.path("all")).unwrap();
    for number in 0..4 {
        let file = [default_cover(), &[number]].concat();
        fs::write(sender.path(&format!("all/{number}.png")), file).unwrap();
    }
    sender.run(port, "mark all --for bob --out out", 0);
    assert_eq!(references(&cluster, 0).len(), 1);
    fs::write(reference, "damaged").unwrap();
    assert!(sender.traced(port, "leak.png --original all", true).contains("original: all/"));
    assert!(fs::read(reference).unwrap() == intact);

    delete_references(&cluster);
    let leak = fs::read(sender.path("leak.png")).unwrap();
    let client = cluster.nodes[0].client.with_timeout(Duration::from_secs(90));
    let fields = [("file", &leak[..]), ("original", default_cover())];
    assert!(client.form("/api/v1/trace", &[], &fields).unwrap().ok::<TraceResponse>().is_traced());
    assert!(fs::read(reference).unwrap() == intact);
    let foreign = client.form("/api/references", &[], &[("file", OTHER_PHOTO)]).unwrap();
    assert_eq!((foreign.status, references(&cluster, 0).len()), (422, 1));
}

#[test]
fn reference_stays_for_the_recipient_of_a_copy_of_a_copy() {
    let cluster = Cluster::formed(1, &[]);
    let (sender, port) = (Sender::new(&cluster), port_of(&cluster));
    let [first] = &references(&cluster, 0)[..] else { panic!("one image has one reference") };
    sender.run(port, "mark leak.png --for bob --title second", 0);
    sender.run(port, "mark leak.bob.png --for carl --title third", 0);
    for (name, count) in [("anna", 3), ("bob", 3), ("carl", 0)] {
        sender.run(port, &format!("records forget --yes --for {name}"), 0);
        assert_eq!((references(&cluster, 0).len(), first.exists()), (count, count > 0), "{name}");
    }
}

#[test]
fn node_without_references_still_traces_with_a_given_original() {
    let cluster = Cluster::formed(1, &["references=false"]);
    let (sender, port) = (Sender::new(&cluster), port_of(&cluster));
    sender.assert_traced(port, "leak.png", false);
    sender.assert_traced(port, "leak.png --original photo.png", true);
    assert!(!cluster.nodes[0].data_dir.join("references").exists());
    let saved = fs::read_to_string(cluster.nodes[0].data_dir.join("settings.json")).unwrap();
    assert!(saved.contains("references"), "a restart must keep the setting: {saved}");
}

#[test]
fn listed_original_is_sent_once_it_is_a_regular_file_with_its_pixels() {
    const SENDING: &str = "sending 1 original that an earlier version has listed";
    let cluster = Cluster::formed(1, &[]);
    let (sender, port) = (Sender::new(&cluster), port_of(&cluster));
    delete_references(&cluster);
    let names = ["pipe.png", "overwritten.png", "disk for Tom/photo.png"];
    sender.write_list(&names, default_cover());
    let list = fs::read(sender.list()).unwrap();
    let mode = rustix::fs::Mode::RUSR;
    rustix::fs::mkfifoat(rustix::fs::CWD, sender.path(names[0]), mode).unwrap();
    fs::write(sender.path(names[1]), OTHER_PHOTO).unwrap();
    let text = sender.traced(port, "leak.png", false);
    assert!(text.contains(SENDING) && text.contains("still lacks 1 listed original"), "{text}");
    assert!(!sender.traced(port, "leak.png", false).contains("sending"));

    fs::create_dir(sender.path("disk for Tom")).unwrap();
    fs::rename(sender.path("photo.png"), sender.path(names[2])).unwrap();
    assert!(sender.traced(port, "leak.png", true).contains(SENDING));
    assert!(!sender.traced(port, "leak.png", true).contains("sending"));
    assert_eq!(fs::read(sender.list()).unwrap(), list);

    let text = sender.run(port, "records forget --yes --for tom", 0);
    assert!(text.contains("dropped 1 path") && text.contains("other senders remain"), "{text}");
    assert!(!fs::read_to_string(sender.list()).unwrap().contains("Tom"));
}

#[test]
fn folder_ends_with_its_hits_and_counts_the_rest() {
    let cluster = Cluster::formed(1, &[]);
    let (sender, port) = (Sender::new(&cluster), port_of(&cluster));
    fs::create_dir(sender.path("web")).unwrap();
    fs::copy(sender.path("leak.png"), sender.path("web/a.png")).unwrap();
    fs::copy(sender.path("photo.png"), sender.path("web/b.png")).unwrap();
    fs::write(sender.path("web/error.jpg"), "<html>not found</html>").unwrap();
    for side in [1, 48] {
        RgbImage::new(side, side).save(sender.path(&format!("web/icon{side}.png"))).unwrap();
    }
    let text = sender.run(port, "trace web", 3);
    let results = text.lines().filter(|line| line.starts_with("web/")).collect::<Vec<_>>();
    let [original, hit] = results[..] else { panic!("{text}") };
    assert!(original.starts_with("web/b.png: not a copy"), "{text}");
    assert_eq!(hit, "web/a.png: has the watermark of the copy made for anna");
    assert!(text.contains("\n1 traced, 3 not traced, 1 skipped\n"), "{text}");
    assert!(!text.contains("icon") && !text.contains(ASKS_FOR_ORIGINAL), "{text}");

    delete_references(&cluster);
    fs::remove_file(sender.path("web/a.png")).unwrap();
    let text = sender.run(port, "trace web", 3);
    assert_eq!(text.matches(ASKS_FOR_ORIGINAL).count(), 1, "{text}");
}

#[test]
fn unchanged_photo_needs_no_reference_unless_it_was_marked_twice() {
    let cluster = Cluster::formed(1, &[]);
    let (sender, port) = (Sender::new(&cluster), port_of(&cluster));
    sender.run(port, "mark leak.png --for ben", 0);
    for (copy, records, detection) in
        [("photo.anna.png", 1, DetectionMode::Blind), ("leak.ben.png", 2, DetectionMode::Informed)]
    {
        let text = sender.run(port, &format!("trace {copy} --json"), 0);
        let traced: TraceResponse = serde_json::from_str(&text).unwrap();
        assert_eq!((traced.matched, traced.records.len()), (MatchKind::Exact, records), "{text}");
        assert_eq!((traced.images[0].detection, traced.remedy), (detection, None), "{text}");
    }
}

#[test]
fn each_node_gets_a_part_of_a_batch_and_the_results_keep_their_order() {
    let cluster = Cluster::formed(3, &[]);
    let sender = Sender::default();
    let photo = image::load_from_memory(OTHER_PHOTO).unwrap();
    for index in 0..3 {
        let part = photo.crop_imm(600 * index, 300, 520, 400);
        part.save(sender.path(&format!("{index}.png"))).unwrap();
    }
    let servers = cluster.nodes.iter().map(|node| format!("127.0.0.1:{}", node.http_port));
    let servers = format!("--servers={}", servers.collect::<Vec<_>>().join(","));
    let requests = |route: &str| {
        let name = format!(r#"http_requests_total{{route="{route}",status="200"}}"#);
        [0, 1, 2].map(|node| metric(&cluster, node, &name))
    };
    sender.run_line(&format!("mark 0.png 1.png 2.png --for anna --for ben {servers}"), 0);
    assert_eq!(requests("api_mark"), [Some(2.0); 3]);
    let text = sender.run_line(&format!("trace ben/2.png anna/0.png ben/1.png {servers}"), 0);
    assert_eq!(requests("api_trace"), [Some(1.0); 3]);
    let traced = text.lines().filter_map(|line| Some(line.split_once(".png: ")?.0));
    assert_eq!(traced.collect::<Vec<_>>(), ["ben/2", "anna/0", "ben/1"], "{text}");
}

#[test]
fn records_are_found_by_an_original_with_new_metadata_and_by_a_part_of_a_name() {
    let cluster = Cluster::formed(1, &[]);
    let (sender, port) = (Sender::new(&cluster), port_of(&cluster));
    let photo = image::open(sender.path("photo.png")).unwrap();
    photo.save_with_format(sender.path("rated.bmp"), ImageFormat::Bmp).unwrap();
    sender.run(port, "mark rated.bmp --for Ida-Berg --title tom.jpg", 0);
    for image in ["photo.png", "rated.bmp"] {
        let text = sender.run(port, &format!("records list --image {image}"), 0);
        assert_eq!(["Ida-Berg", "anna"].map(|name| text.matches(name).count()), [1, 1], "{text}");
        let first = sender.run(port, &format!("records list --image {image} --limit 1"), 0);
        assert!(first.contains("Ida-Berg") && !first.contains("anna"), "{first}");
        let cursor = first.split_whitespace().last().unwrap();
        let rest = sender.run(port, &format!("records list --image {image} --after {cursor}"), 0);
        assert!(rest.contains("anna") && !rest.contains("Ida-Berg"), "{rest}");
    }
    let text = sender.run(port, "records list --for berg", 0);
    assert!(text.ends_with("These are similar: Ida-Berg\n"), "{text}");
    assert!(sender.run(port, "records list --for tom", 0).ends_with("no record matches\n"));
}

#[test]
fn copy_gets_a_new_record_if_a_node_cannot_repeat_the_first() {
    const CONFLICT: &str = r#"{"error":"other bytes","code":"idempotency_conflict"}"#;
    let cluster = Cluster::formed(1, &[]);
    let (sender, port) = (Sender::new(&cluster), port_of(&cluster));
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let proxy_port = listener.local_addr().unwrap().port();
    let node = cluster.nodes[0].client.clone();
    let keys = Arc::<Mutex<Vec<String>>>::default();
    let seen = Arc::clone(&keys);
    // This proxy rejects the first `mark`, and passes all other requests on.
    std::thread::spawn(move || {
        for mut client in listener.incoming().flatten() {
            let mut reader = BufReader::new(client.try_clone().unwrap());
            let lines = reader.by_ref().lines().map_while(Result::ok);
            let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
            let header = |name| head.iter().find_map(|line| line.strip_prefix(name));
            let Some(path) = head.first().and_then(|line| line.split(' ').nth(1)) else { continue };
            let mut body = vec![0; header("content-length: ").map_or(0, |it| it.parse().unwrap())];
            reader.read_exact(&mut body).unwrap();
            let (status, response) = match header("idempotency-key: ") {
                None => node.get(path).map(|it| (it.status, it.body)).unwrap(),
                Some(key) => {
                    seen.lock().unwrap().push(key.to_owned());
                    let kind = header("content-type: ").unwrap();
                    let headers = [("content-type", kind), ("idempotency-key", key)];
                    match seen.lock().unwrap().len() {
                        1 => (409, CONFLICT.into()),
                        _ => {
                            node.post(path, &headers, &body).map(|it| (it.status, it.body)).unwrap()
                        }
                    }
                }
            };
            let head = format!("HTTP/1.1 {status} X\r\nconnection: close\r\n\r\n");
            let _ = client.write_all(&[head.as_bytes(), &response].concat());
        }
    });
    let sender = sender.with_token_of(&cluster);
    sender.run(proxy_port, "mark photo.png --for bob", 0);
    let [first, second] = &keys.lock().unwrap().clone()[..] else { panic!("{keys:?}") };
    let text = sender.run(port, "records list --image photo.bob.png --json", 0);
    assert!(text.contains(second) && !text.contains(first), "{text}");
}

/// Starts a TCP proxy for `port`. Returns its own port, and all that clients have sent through it.
pub fn recording_proxy(port: u16) -> (u16, Arc<Mutex<Vec<u8>>>) {
    let forward = |mut from: TcpStream, mut to: TcpStream, seen: Arc<Mutex<Vec<u8>>>| {
        std::thread::spawn(move || {
            let mut buffer = vec![0; 1 << 16];
            while let Ok(count @ 1..) = from.read(&mut buffer) {
                seen.lock().unwrap().extend(&buffer[..count]);
                let _ = to.write_all(&buffer[..count]);
            }
            let _ = to.shutdown(Shutdown::Write);
        })
    };
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let proxy_port = listener.local_addr().unwrap().port();
    let requests = Arc::<Mutex<Vec<u8>>>::default();
    let seen = requests.clone();
    std::thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let node = TcpStream::connect(("127.0.0.1", port)).unwrap();
            forward(client.try_clone().unwrap(), node.try_clone().unwrap(), seen.clone());
            forward(node, client, Arc::default());
        }
    });
    (proxy_port, requests)
}

#[test]
fn listed_original_goes_neither_to_a_named_address_nor_to_another_ledger() {
    let cluster = Cluster::formed(1, &[]);
    let sender = Sender::new(&cluster).with_token_of(&cluster);
    sender.write_list(&["photo.png"], default_cover());
    delete_references(&cluster);
    let (proxy_port, requests) = recording_proxy(port_of(&cluster));
    let has_sent = |text| String::from_utf8_lossy(&requests.lock().unwrap()).contains(text);
    sender.assert_traced(proxy_port, "leak.png", false);
    assert!(has_sent("/api/v1/trace") && !has_sent("/api/references"));
    sender.assert_traced(proxy_port, "leak.png --original photo.png", true);
    assert!(has_sent("/api/references"));

    drop(cluster);
    let other_cluster = Cluster::formed(1, &[]);
    let sender = sender.with_token_of(&other_cluster);
    fs::write(sender.path("other.jpg"), OTHER_PHOTO).unwrap();
    sender.run(port_of(&other_cluster), "mark other.jpg --for bob", 0);
    let text = sender.run(port_of(&other_cluster), "trace leak.png", 3);
    assert!(!text.contains("sending") && !text.contains("stegcluster:"), "{text}");
}

#[test]
fn listed_original_does_not_go_to_an_https_server_that_has_the_id_of_the_own_cluster() {
    let mut cluster = Cluster::configured(1, &[]);
    let ca = crate::security::https::start(&mut cluster, &TestCa::default()).join("ca.pem");
    let ca = format!("--ca={}", ca.display());
    cluster.wait("a healthy node", |it| (run(it, &["status", &ca]).0 == Some(0)).then_some(()));
    let (proxy_port, _) = recording_proxy(port_of(&cluster));
    let sender = Sender::with_flag(&cluster, &ca).with_token_of(&cluster);
    sender.write_list(&["photo.png"], default_cover());
    delete_references(&cluster);
    sender.assert_traced(proxy_port, &format!("leak.png {ca}"), false);
    sender.assert_traced(port_of(&cluster), &format!("leak.png {ca}"), true);
}
