//! Runs "Revoke a node" of SECURITY.md while a client writes, for each kind of secret.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use stegcluster_api::cluster::ClusterStatus;
use stegcluster_fixtures::certs::TestCa;
use stegcluster_platform::auth::{
    ClusterSecret, Keyring, PeerAuth, RootCerts, SecretFile, SecretText,
};
use stegcluster_platform::clock;
use stegcluster_platform::net::TrafficClass;
use stegcluster_platform::net::dial;
use stegcluster_platform::rt::RaftRt;
use tempfile::TempDir;

use crate::support::steps::{expect, expect_output};
use crate::support::{
    Cluster, TIMEOUT, command, commit_all, copy_dir, tls_handshake, write_private,
};

const OLD_SECRET: &str = "the secret on the stolen disk, which is long enough";
const NEW_SECRET: &str = "5f1d0c9be2a7483c96d04b7e1a38f6c25f1d0c9be2a7483c96d04b7e1a38f6c2";
const OLD_TOKEN: &str = "old-token-0123456789";
const NEW_TOKEN: &str = "new-token-0123456789";
/// The indexes of the nodes that stay, and of the one that is revoked.
const KEPT: [usize; 2] = [0, 1];
const STOLEN: usize = 2;
const THIEF_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    GeneratedSecret,
    SecretFileAndHttps,
}

trait Socket: Read + Write {}
impl<S: Read + Write> Socket for S {}

/// Sends a request without a body, and without retries. Returns the connection.
fn send(port: u16, roots: Option<&RootCerts>, route: &str, token: &str) -> Box<dyn Socket> {
    let stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    let mut socket: Box<dyn Socket> = match roots {
        Some(roots) => Box::new(tls_handshake(roots, stream).unwrap()),
        None => Box::new(stream),
    };
    let head = format!(
        "{route} HTTP/1.1\r\nhost: localhost\r\nauthorization: Bearer {token}\r\n\
         content-length: 0\r\nconnection: close\r\n\r\n"
    );
    socket.write_all(head.as_bytes()).unwrap();
    socket
}

/// Reads until the node closes the connection. Panics if it stays open.
fn read_all(mut socket: Box<dyn Socket>) -> String {
    let deadline = clock::now() + TIMEOUT;
    let mut text = Vec::new();
    let mut buffer = [0; 4096];
    while let Ok(count @ 1..) = socket.read(&mut buffer) {
        text.extend_from_slice(&buffer[..count]);
        assert!(clock::now() < deadline, "the response does not end");
    }
    assert!(clock::now() < deadline, "the connection stays open");
    String::from_utf8_lossy(&text).into_owned()
}

/// Three nodes with tokens, and the operator's files.
struct Site {
    mode: Mode,
    cluster: Cluster,
    /// The clients' CA, if the nodes serve HTTPS.
    roots: Option<RootCerts>,
    /// The token that clients use now.
    token: Arc<Mutex<&'static str>>,
    dir: TempDir,
}

impl Site {
    fn start(mode: Mode) -> Self {
        let mut site = Self {
            mode,
            cluster: Cluster::configured(3, &[]),
            roots: None,
            token: Arc::new(Mutex::new(OLD_TOKEN)),
            dir: TempDir::new().unwrap(),
        };
        write_private(&site.path("token"), OLD_TOKEN);
        let ca = TestCa::default();
        write_private(&site.path("ca.pem"), ca.pem());
        for index in 0..3 {
            fs::create_dir(site.file(index, "")).unwrap();
            write_private(&site.file(index, "tokens"), format!("admin old {OLD_TOKEN}"));
            let mut env = vec![("STEGCLUSTER_TOKENS", site.file(index, "tokens"))];
            if mode == Mode::SecretFileAndHttps {
                write_private(&site.secret_file(index), OLD_SECRET);
                env.push(("STEGCLUSTER_SECRET_FILE", site.secret_file(index)));
                ca.write_node(&site.file(index, ""), &["127.0.0.1"]);
                env.push(("STEGCLUSTER_TLS_DIR", site.file(index, "")));
                site.roots = Some(RootCerts::read(&site.path("ca.pem")).unwrap());
            }
            site.cluster.nodes[index].env = env;
            site.cluster.start(index);
        }
        site.wait_healthy(&[0, 1, 2]);
        site
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Returns a file in a node's configuration directory.
    fn file(&self, index: usize, name: &str) -> PathBuf {
        self.path(&self.cluster.nodes[index].name).join(name)
    }

    fn secret_file(&self, index: usize) -> PathBuf {
        match self.mode {
            Mode::GeneratedSecret => self.cluster.nodes[index].data_dir.join("cluster.secret"),
            Mode::SecretFileAndHttps => self.file(index, "secret"),
        }
    }

    fn send(&self, index: usize, route: &str, token: &str) -> Box<dyn Socket> {
        send(self.cluster.nodes[index].http_port, self.roots.as_ref(), route, token)
    }

    fn accepts(&self, index: usize, token: &str) -> bool {
        read_all(self.send(index, "GET /api/keys", token)).starts_with("HTTP/1.1 200")
    }

    /// Waits until the status of a node satisfies `check`.
    fn wait_status(&self, index: usize, what: &str, check: impl Fn(&ClusterStatus) -> bool) {
        self.cluster.wait(what, |cluster| {
            TcpStream::connect(("127.0.0.1", cluster.nodes[index].http_port)).ok()?;
            let token = *self.token.lock();
            let response = read_all(self.send(index, "GET /api/v1/status", token));
            let status = serde_json::from_str(response.split_once("\r\n\r\n")?.1).ok()?;
            check(&status).then_some(())
        });
    }

    fn wait_healthy(&self, indexes: &[usize]) {
        for &index in indexes {
            self.wait_status(index, "the cluster is healthy", |status| {
                let voters = status.nodes.iter().filter(|node| node.voter).count();
                let is_replacing = status.warnings.iter().any(|it| it.contains("secret"));
                status.healthy && voters == indexes.len() && !is_replacing
            });
        }
    }

    /// Runs a command as the operator, asserts that it succeeds, and returns its output.
    #[track_caller]
    fn run(&self, args: &[&str]) -> String {
        let token = format!("--token-file={}", self.path("token").display());
        let ca = format!("--ca={}", self.path("ca.pem").display());
        let ca = self.roots.is_some().then_some(ca.as_str());
        let args: Vec<&str> = args.iter().copied().chain([token.as_str()]).chain(ca).collect();
        expect(&self.cluster, 0, &args)
    }

    /// Returns the peer credentials on the disk of the node that is revoked.
    fn stolen_auth(&self) -> PeerAuth {
        let file = self.secret_file(STOLEN);
        match self.mode {
            Mode::GeneratedSecret => {
                let keyring = Keyring::default();
                keyring.set(&SecretText::read(&file).unwrap());
                PeerAuth::Secret(keyring)
            }
            Mode::SecretFileAndHttps => {
                PeerAuth::Secret(Keyring::configured(SecretFile::read(&file).unwrap().secret))
            }
        }
    }

    /// Changes one node after the other, so that they must also work with different files.
    fn replace_secret(&self) {
        let new_file = |index| self.secret_file(index).with_added_extension("new");
        let fingerprint = ClusterSecret::from_bytes(NEW_SECRET.as_bytes()).unwrap().fingerprint();
        for (index, nodes) in KEPT.into_iter().zip(["n1 and none on n2", "n1, n2"]) {
            write_private(&new_file(index), NEW_SECRET);
            let expected = format!("new fingerprints: {fingerprint} on {nodes}");
            self.wait_status(0, &expected, |it| it.warnings.concat().contains(&expected));
        }
        for index in KEPT {
            fs::rename(new_file(index), self.secret_file(index)).unwrap();
            self.cluster.wait_for_log(index, "replaced the cluster's secret");
        }
    }

    fn replace_tokens(&self) {
        let new = format!("admin new {NEW_TOKEN}\n");
        for index in KEPT {
            write_private(&self.file(index, "tokens"), format!("{new}admin old {OLD_TOKEN}"));
            self.cluster.wait("the new token", |_| self.accepts(index, NEW_TOKEN).then_some(()));
        }
        *self.token.lock() = NEW_TOKEN;
        write_private(&self.path("token"), NEW_TOKEN);
        for index in KEPT {
            write_private(&self.file(index, "tokens"), &new);
            let is_revoked = || (!self.accepts(index, OLD_TOKEN)).then_some(());
            self.cluster.wait("the old token is rejected", |_| is_revoked());
        }
    }

    /// Commits records through the kept nodes until `stop` is set. The thread panics if a commit
    /// fails, and returns the number of commits.
    fn spawn_writer(&self, stop: &Arc<AtomicBool>) -> std::thread::JoinHandle<usize> {
        let ports = KEPT.map(|index| self.cluster.nodes[index].http_port);
        let roots = self.roots.clone();
        let token = Arc::clone(&self.token);
        let stop = Arc::clone(stop);
        std::thread::spawn(move || {
            let mut count = 0;
            while !stop.load(Ordering::Relaxed) {
                // The lock makes the operator wait until this client has left the old token.
                let token = token.lock();
                let port = ports[count % ports.len()];
                let response = read_all(send(port, roots.as_ref(), "POST /api/commit", *token));
                MutexGuard::unlock_fair(token);
                assert!(response.starts_with("HTTP/1.1 200"), "{response}");
                count += 1;
            }
            count
        })
    }
}

/// Returns true if the Raft port responds to a request on `connection`, with any status.
async fn responds(connection: &mut dial::Connection) -> bool {
    let request = http::Request::head("/node/status").header("host", "localhost");
    let request = request.body(dial::Body::default()).unwrap();
    connection.sender.ready().await.is_ok() && connection.sender.send_request(request).await.is_ok()
}

/// Returns the head that `backup` has printed.
fn printed_head(output: &str) -> &str {
    output.split_once("head ").unwrap().1.split_whitespace().next().unwrap()
}

fn revoke(mode: Mode) {
    let mut site = Site::start(mode);
    let path = |name: &str| site.path(name).display().to_string();
    let [old_backup, new_backup, old_secret] = ["old.jsonl", "new.jsonl", "old.secret"].map(path);
    site.run(&["keys", "rotate"]);
    site.run(&["backup", "create", "--out", &old_backup]);
    fs::copy(site.secret_file(0), &old_secret).unwrap();
    site.cluster.kill(STOLEN);
    copy_dir(&site.cluster.nodes[STOLEN].data_dir, &site.path("stolen"));
    site.cluster.nodes[STOLEN].data_dir = site.path("stolen");
    let stolen = site.stolen_auth();
    let local_token = fs::read_to_string(site.path("stolen/admin.token")).unwrap();
    site.wait_status(0, "a kept node leads", |status| {
        status.quorum && status.leader_id.as_ref().is_some_and(|it| it.as_str() != "n3")
    });

    let stop = Arc::new(AtomicBool::new(false));
    let writer = site.spawn_writer(&stop);
    assert!(site.run(&["members", "remove", "n3"]).contains("Revoke a node"));
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let rt = RaftRt::new(runtime.handle().clone());
    let addresses = KEPT.map(|index| format!("127.0.0.1:{}", site.cluster.nodes[index].raft_port));
    let connect = |address: &String, auth: &PeerAuth| {
        runtime
            .block_on(dial::http(&rt, address, TrafficClass::Signalling, TIMEOUT, auth, || {}))
            .ok()
    };
    // The thief keeps connections busy, so that they never time out.
    let thieves = addresses.each_ref().map(|address| {
        let mut connection = connect(address, &stolen).unwrap();
        assert!(runtime.block_on(responds(&mut connection)));
        runtime.spawn(async move {
            let mut requests = tokio::time::interval(THIEF_INTERVAL);
            while responds(&mut connection).await {
                requests.tick().await;
            }
        })
    });
    assert!(thieves.iter().all(|thief| !thief.is_finished()));
    site.replace_secret();
    site.cluster.wait("the thief's connections end", |_| {
        thieves.iter().all(|thief| thief.is_finished()).then_some(())
    });
    site.replace_tokens();
    assert!(site.run(&["keys", "rotate"]).contains("Revoke a node"));
    site.run(&["backup", "create", "--out", &new_backup]);
    stop.store(true, Ordering::Relaxed);
    let commits = writer.join().unwrap();
    site.wait_healthy(&KEPT);
    for index in KEPT {
        site.wait_status(index, "the node has each record once", |status| {
            commits > 0 && status.own().is_some_and(|own| own.records == commits as u64)
        });
    }

    site.run(&["backup", "restore", &old_backup, "--cluster-secret-file", &old_secret]);
    // Of the backups that need a secret, only the old one opens with the stolen secret.
    if matches!(site.mode, Mode::SecretFileAndHttps) {
        assert_eq!(verify(&[&new_backup, "--cluster-secret-file", &old_secret]).0, Some(1));
    }
    let new_secret = site.secret_file(0).display().to_string();
    assert_eq!(verify(&[&new_backup, "--cluster-secret-file", &new_secret]).0, Some(0));

    // A restart does not bring the old secret back, and no copy of it is left.
    site.cluster.kill(1);
    site.cluster.start(1);
    site.wait_healthy(&KEPT);
    for (index, address) in KEPT.into_iter().zip(&addresses) {
        let data_dir = &site.cluster.nodes[index].data_dir;
        assert_eq!(stegcluster_cluster::bootstrap::stored_secret(data_dir), None);
        for auth in [&stolen, &PeerAuth::Secret(Keyring::default())] {
            let connection = connect(address, auth);
            assert!(!connection.is_some_and(|mut it| runtime.block_on(responds(&mut it))));
        }
        assert!(!site.accepts(index, local_token.trim()));
    }
    site.cluster.start(STOLEN);
    // The thief's own node still takes the old token.
    *site.token.lock() = OLD_TOKEN;
    site.wait_status(STOLEN, "both nodes reject the stolen one", |status| {
        let errors = status.nodes.iter().filter_map(|node| node.last_error.as_ref());
        errors.filter(|error| error.contains("does not know")).count() == KEPT.len()
            && !status.quorum
    });
    *site.token.lock() = NEW_TOKEN;
    site.wait_healthy(&KEPT);
}

/// Runs `verify`, and returns its exit code and its output.
fn verify(args: &[&str]) -> (Option<i32>, String) {
    let output = command(&["backup".to_owned(), "verify".to_owned()]).args(args).output().unwrap();
    (output.status.code(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

#[test]
fn node_is_revoked_with_a_generated_secret() {
    revoke(Mode::GeneratedSecret);
}

#[test]
fn node_is_revoked_with_a_secret_file_and_https() {
    revoke(Mode::SecretFileAndHttps);
}

#[test]
fn head_rejects_a_backup_from_before_a_rotation() {
    let cluster = Cluster::formed(1, &[]);
    let secret = cluster.nodes[0].data_dir.join("cluster.secret").display().to_string();
    let files = ["0", "1", "2", "3"].map(|name| cluster.dir().join(name).display().to_string());
    let outputs = files.each_ref().map(|file| {
        let output = expect_output(&cluster, &["backup", "create", "--out", file], 0, "head ");
        expect(&cluster, 0, &["keys", "rotate"]);
        output
    });
    let head = printed_head(&outputs[2]);
    for (file, code) in files.iter().zip([1, 1, 0, 0]) {
        let (found, text) = verify(&[file, "--head", head, "--cluster-secret-file", &secret]);
        let expected = if code == 0 { "has all watermark keys" } else { "lacks the watermark key" };
        assert!(found == Some(code) && text.contains(expected), "{file}: {text}");
    }
    // Version 0.1.0 printed only the hash.
    let hash = head.split('+').next().unwrap();
    let (code, text) = verify(&[&files[1], "--head", hash, "--cluster-secret-file", &secret]);
    assert!(code == Some(0) && text.contains("not covered: the watermark keys"), "{text}");
}

#[test]
fn recovered_node_keeps_the_replaced_secret() {
    let mut cluster = Cluster::formed(2, &[]);
    let acknowledged = commit_all(&[&cluster.nodes[0].client], "before", 3);
    let files = [0, 1].map(|index| cluster.nodes[index].data_dir.join("cluster.secret"));
    for file in &files {
        write_private(&file.with_added_extension("new"), NEW_SECRET);
    }
    cluster.wait("both nodes have the new secret", |cluster| {
        let has_new = |index| cluster.own_status(index)?.new_secret_fingerprint;
        has_new(0).and(has_new(1))
    });
    for (index, file) in files.iter().enumerate() {
        fs::rename(file.with_added_extension("new"), file).unwrap();
        cluster.wait_for_log(index, "replaced the cluster's secret");
    }
    let data_dir = cluster.nodes[0].data_dir.clone();
    for flag in ["--majority-is-lost", "--accept-corruption"] {
        (0..2).for_each(|index| cluster.kill(index));
        let mut recover = command(&["recover", flag, "--data-dir"].map(str::to_owned));
        let output = recover.arg(&data_dir).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        cluster.wipe(1);
        write_private(&files[1], NEW_SECRET);
        (0..2).for_each(|index| cluster.start(index));
        cluster.wait("n2 has joined", |cluster| cluster.own_status(1).filter(|own| own.voter));
        cluster.assert_replicated(&acknowledged);
        assert_eq!(fs::read_to_string(&files[0]).unwrap(), NEW_SECRET);
        assert_eq!(stegcluster_cluster::bootstrap::stored_secret(&data_dir), None);
    }
}
