//! Tests the sandbox of the decoder process.

use std::fs;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::{LazyLock, mpsc};
use std::time::Duration;

use stegcluster_fixtures::{has_kernel_file, known_command, skip};
use stegcluster_imaging::ImageError;
use stegcluster_imaging::decode::{Image, ImageFile};
use stegcluster_imaging::subprocess::{self, SandboxCheck};

const BINARY: &str = env!("CARGO_BIN_EXE_stegcluster");
const TIMEOUT: Duration = Duration::from_secs(60);

/// Small files of all formats, as this process decodes them. Afterwards it uses child processes.
static UNCONFINED: LazyLock<Vec<(PathBuf, Result<Image, ImageError>)>> = LazyLock::new(|| {
    let seeds = fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("fuzz/seeds/decode"));
    let paths = seeds.unwrap().map(|entry| entry.unwrap().path());
    let images = paths.map(|path| (path.clone(), decode(&path))).collect();
    subprocess::enable(BINARY.into());
    images
});

fn decode(path: &Path) -> Result<Image, ImageError> {
    ImageFile::open(&fs::read(path).unwrap())?.decode_upright()
}

/// Returns what a confined child can do with the cluster's secret.
fn check_sandbox() -> SandboxCheck {
    LazyLock::force(&UNCONFINED);
    let dir = tempfile::tempdir().unwrap();
    let secret = dir.path().join("cluster.secret");
    fs::write(&secret, "the child has the same user as this process").unwrap();
    subprocess::check_sandbox(&secret).unwrap()
}

#[test]
fn child_can_neither_read_the_cluster_secret_nor_open_a_socket() {
    let check = check_sandbox();
    if !check.confinement.seccomp {
        return skip("the decoder cannot enable seccomp here");
    }
    assert!(!check.opened_file && !check.read_descriptor && !check.opened_socket, "{check:?}");
}

#[test]
fn child_is_confined_by_landlock_too() {
    let check = check_sandbox();
    if !check.confinement.landlock {
        return skip("the decoder cannot enable Landlock here");
    }
    assert!(!check.opened_file, "{check:?}");
}

#[test]
fn all_formats_decode_to_the_same_pixels_in_the_sandbox() {
    for (path, expected) in &*UNCONFINED {
        assert!(expected.is_ok(), "{}: {expected:?}", path.display());
        assert!(decode(path) == *expected, "{}", path.display());
    }
}

#[test]
fn child_ends_when_its_parent_is_killed() {
    let task = serde_json::json!({
        "format": "Heic", "file_bytes": 1 << 20, "memory_bytes": 512 << 20, "cpu_s": 10,
    });
    let script = r#"exec 3<&0; "$0" --internal-image-decoder "$1" <&3 & echo started; wait"#;
    let mut command = known_command("sh");
    command.args(["-c", script, BINARY, &task.to_string()]);
    let mut parent = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let mut stdin = parent.stdin.take().unwrap();
    let mut stdout = BufReader::new(parent.stdout.take().unwrap());
    stdout.read_line(&mut String::new()).unwrap();
    // This is more than a pipe holds. So the child has begun to read, and then waits for the rest.
    stdin.write_all(&vec![0; (1 << 20) - 1]).unwrap();

    parent.kill().unwrap();
    parent.wait().unwrap();
    let (sender, ended) = mpsc::sync_channel(1);
    std::thread::spawn(move || sender.send(stdout.read_to_end(&mut Vec::new()).unwrap()));
    assert_eq!(ended.recv_timeout(TIMEOUT), Ok(0), "the child still holds its pipe");
    drop(stdin);
}

#[test]
fn child_cannot_map_much_more_than_its_memory_limit() {
    const MEMORY_BYTES: u64 = 48 << 20;
    if !has_kernel_file("/proc/self/limits") {
        return;
    }
    let task = serde_json::json!({
        "format": "Heic", "file_bytes": 1 << 20, "memory_bytes": MEMORY_BYTES, "cpu_s": 10,
    });
    let mut command = known_command(BINARY);
    command.args(["--internal-image-decoder", &task.to_string()]);
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    // This is more than a pipe holds. So the child has set its limits, and waits for the rest.
    child.stdin.as_mut().unwrap().write_all(&vec![0; (1 << 20) - 1]).unwrap();
    let first_number = |file: &str, label: &str| {
        let text = fs::read_to_string(format!("/proc/{}/{file}", child.id())).unwrap();
        let line = text.lines().find_map(|line| line.strip_prefix(label))?;
        line.split_whitespace().next()?.parse::<u64>().ok()
    };
    let limit_bytes = first_number("limits", "Max address space");
    let mapped_kib = first_number("status", "VmSize:");
    child.kill().unwrap();
    child.wait().unwrap();
    let free_bytes = limit_bytes.expect("a limit") - 1024 * mapped_kib.unwrap();
    assert!((MEMORY_BYTES / 2..MEMORY_BYTES + (8 << 20)).contains(&free_bytes), "{free_bytes}");
}
