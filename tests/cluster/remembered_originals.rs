//! Tests that a plain `trace` uses the originals that were marked on this machine, and only where
//! it may.

use std::fs;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use image::imageops::{FilterType, resize};
use image::{ImageFormat, RgbImage};
use stegcluster_fixtures::certs::TestCa;
use stegcluster_stego::default_cover;

use crate::support::{Cluster, command};
use crate::watermarks::{crop, run};

const OTHER_PHOTO: &[u8] = include_bytes!("../../assets/dandelions.jpg");
const ASKS_FOR_ORIGINAL: &str = "pass --original";

/// A user with a home directory, who has marked `photo.png` for anna.
struct Sender {
    token: Option<String>,
    home: tempfile::TempDir,
}

impl Sender {
    fn new(cluster: &Cluster) -> Self {
        Self::with_flag(cluster, "")
    }

    fn with_flag(cluster: &Cluster, flag: &str) -> Self {
        let sender = Self { token: None, home: tempfile::tempdir().unwrap() };
        fs::write(sender.path("photo.png"), default_cover()).unwrap();
        sender.run(port_of(cluster), &format!("mark photo.png --for anna {flag}"), 0);
        let copy = fs::read(sender.path("photo.anna.png")).unwrap();
        fs::write(sender.path("leak.png"), crop(&copy)).unwrap();
        sender
    }

    fn path(&self, name: &str) -> PathBuf {
        self.home.path().canonicalize().unwrap().join(name)
    }

    fn list(&self) -> PathBuf {
        self.path(".local/state/stegcluster/originals/list")
    }

    fn cache_entries(&self) -> usize {
        self.path(".cache/stegcluster/originals").read_dir().map_or(0, Iterator::count)
    }

    /// Runs a command in the home directory, asserts its exit code, and returns its output.
    #[track_caller]
    fn with_token_of(self, cluster: &Cluster) -> Self {
        let token = fs::read_to_string(cluster.nodes[0].data_dir.join("admin.token")).ok();
        Self { token, ..self }
    }

    fn run(&self, port: u16, line: &str, code: i32) -> String {
        let line = format!("{line} --servers=127.0.0.1:{port}");
        let mut command = command(&line.split_whitespace().map(str::to_owned).collect::<Vec<_>>());
        // Without a token, the command would bypass a proxy in front of its own node.
        command.envs(self.token.iter().map(|token| ("STEGCLUSTER_TOKEN", token)));
        let output = command.env("HOME", self.path("")).current_dir(&self.home).output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert_eq!(output.status.code(), Some(code), "{line}: {text}");
        text
    }

    /// Asserts that `leak` names anna, with this original, or else blind.
    #[track_caller]
    fn assert_traced(&self, port: u16, leak: &str, original: Option<&str>) {
        let text = self.traced(port, leak, original);
        assert!(!text.contains("stegcluster:"), "{text}");
    }

    /// Like [`Self::assert_traced`], but allows warnings, and returns the output.
    #[track_caller]
    fn traced(&self, port: u16, leak: &str, original: Option<&str>) -> String {
        let text = self.run(port, &format!("trace {leak}"), 0);
        let used = text.lines().find_map(|line| line.strip_prefix("  original: "));
        assert_eq!(used.map(PathBuf::from), original.map(|name| self.path(name)), "{text}");
        assert_eq!(text.contains(ASKS_FOR_ORIGINAL), original.is_none(), "{text}");
        assert!(text.contains("made for anna"), "{text}");
        text
    }
}

fn port_of(cluster: &Cluster) -> u16 {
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
fn leak_that_needs_its_original_is_traced_without_a_flag() {
    let cluster = Cluster::formed(1, &[]);
    let (sender, port) = (Sender::new(&cluster), port_of(&cluster));
    let copy = image::open(sender.path("photo.anna.png")).unwrap().into_rgb8();
    let poster = poster_with(&resize(&copy, 400, 400, FilterType::Triangle));
    poster.save_with_format(sender.path("poster.bmp"), ImageFormat::Bmp).unwrap();
    sender.assert_traced(port, "poster.bmp", Some("photo.png"));

    // The search goes on behind many newer files.
    let digest = "0".repeat(64);
    let newer = (0..600).map(|number| {
        let path = sender.path(&number.to_string());
        fs::write(&path, "overwritten").unwrap();
        format!("- {digest} {digest} {}\0", path.display())
    });
    let list = fs::read_to_string(sender.list()).unwrap();
    fs::write(sender.list(), newer.collect::<String>() + &list).unwrap();
    sender.assert_traced(port, "poster.bmp", Some("photo.png"));
    sender.assert_traced(port, "leak.png", Some("photo.png"));
    assert_eq!(sender.cache_entries(), 1);
    fs::write(sender.list(), list).unwrap();

    sender.run(port, "trace poster.bmp --blind", 3);
    let text = sender.traced(port, "leak.png --blind", None);
    assert!(text.contains("the check for forgeries was skipped"), "{text}");
    let text = sender.run(port, "trace leak.png photo.anna.png --blind --json", 0);
    assert_eq!(text.matches(r#""code":"blind""#).count(), 2, "{text}");
    assert_eq!(text.matches("stegcluster: --blind: ").count(), 1, "{text}");

    // The cache proposes the file, but it has other pixels now.
    fs::write(sender.path("photo.png"), OTHER_PHOTO).unwrap();
    let left_out = "left out 1 original that was moved, changed or deleted";
    assert!(sender.run(port, "trace poster.bmp", 3).contains(left_out));
    // Without a cache, the ranking itself finds that. The next search reads it from the cache.
    fs::remove_dir_all(sender.path(".cache/stegcluster/originals")).unwrap();
    for _ in 0..2 {
        assert!(sender.run(port, "trace poster.bmp", 3).contains(left_out));
    }
    fs::write(sender.path("photo.png"), "no image").unwrap();
    assert!(sender.run(port, "trace poster.bmp", 3).contains(left_out));
    fs::remove_file(sender.path("photo.png")).unwrap();
    assert!(sender.run(port, "trace poster.bmp", 3).contains(left_out));
    sender.run(port, "records forget --yes --for photo", 0);
    assert_eq!(sender.cache_entries(), 0);
}

#[test]
fn original_counts_only_while_it_has_its_place_and_its_pixels() {
    let cluster = Cluster::formed(1, &[]);
    let (sender, port) = (Sender::new(&cluster), port_of(&cluster));
    let photo = sender.path("photo.png");
    image::open(&photo).unwrap().save_with_format(&photo, ImageFormat::Bmp).unwrap();
    sender.assert_traced(port, "leak.png", Some("photo.png"));
    sender.run(port, "trace leak.png --report leak.html", 0);
    let report = fs::read_to_string(sender.path("leak.html")).unwrap();
    assert_eq!(report.matches("data:image/jpeg").count(), 1, "only the leak is in the report");

    fs::write(&photo, OTHER_PHOTO).unwrap();
    let path = photo.display();
    let changed = format!("the original {path} was changed");
    assert!(sender.traced(port, "leak.png", None).contains(&changed));
    sender.run(port, "mark photo.png --for bob", 0);
    assert!(sender.traced(port, "leak.png", None).contains(&changed));
    fs::remove_file(&photo).unwrap();
    let text = sender.traced(port, "leak.png --report leak.html --force", None);
    assert!(text.contains(&format!("no longer at {path}")), "{text}");
    assert!(!fs::read_to_string(sender.path("leak.html")).unwrap().contains(&path.to_string()));

    // A repeated `mark` makes no copy, but learns the new place.
    fs::create_dir(sender.path("for Tom")).unwrap();
    fs::write(sender.path("for Tom/photo.png"), default_cover()).unwrap();
    std::os::unix::fs::symlink("for Tom/photo.png", &photo).unwrap();
    assert!(sender.run(port, "mark photo.png --for anna", 0).contains("kept 1 copy"));
    sender.assert_traced(port, "leak.png", Some("for Tom/photo.png"));

    fs::remove_file(&photo).unwrap();
    let text = sender.run(port, "records forget --yes --for tom", 0);
    assert!(text.contains("dropped 1 path") && text.contains("other senders remain"), "{text}");
    assert!(!fs::read_to_string(sender.list()).unwrap().contains("Tom"));
    assert!(!sender.traced(port, "leak.png", None).contains("Tom"));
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
fn recording_proxy(port: u16) -> (u16, Arc<Mutex<Vec<u8>>>) {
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
fn original_goes_neither_to_a_named_address_nor_to_another_ledger() {
    let cluster = Cluster::formed(1, &[]);
    let sender = Sender::new(&cluster).with_token_of(&cluster);
    let (proxy_port, requests) = recording_proxy(port_of(&cluster));
    let has_sent = |field| {
        String::from_utf8_lossy(&requests.lock().unwrap()).contains(&format!("name={field:?}"))
    };
    sender.run(proxy_port, "trace leak.png", 0);
    assert!(has_sent("file") && !has_sent("original"));
    sender.run(proxy_port, "trace leak.png --original photo.png", 0);
    assert!(has_sent("original"));

    drop(cluster);
    let other_cluster = Cluster::formed(1, &[]);
    fs::write(sender.path("other.jpg"), OTHER_PHOTO).unwrap();
    sender.run(port_of(&other_cluster), "mark other.jpg --for bob", 0);
    let text = sender.run(port_of(&other_cluster), "trace leak.png", 3);
    assert!(text.contains(ASKS_FOR_ORIGINAL) && !text.contains("stegcluster:"), "{text}");
}

#[test]
fn original_does_not_go_to_an_https_server_that_has_the_id_of_the_own_cluster() {
    let mut cluster = Cluster::configured(1, &[]);
    let ca = crate::https::start(&mut cluster, &TestCa::default()).join("ca.pem");
    let ca = format!("--ca={}", ca.display());
    cluster.wait("a healthy node", |it| (run(it, &["status", &ca]).0 == Some(0)).then_some(()));
    let (proxy_port, _) = recording_proxy(port_of(&cluster));
    let sender = Sender::with_flag(&cluster, &ca).with_token_of(&cluster);
    sender.assert_traced(port_of(&cluster), &format!("leak.png {ca}"), Some("photo.png"));
    sender.assert_traced(proxy_port, &format!("leak.png {ca}"), None);
}
