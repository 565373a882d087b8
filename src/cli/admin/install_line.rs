//! Builds the start of the line that `members invite --install` prints, from `install_line.sh`.

use anyhow::{Context as _, Result, ensure};
use itertools::Itertools as _;
use stegcluster_api::shell_word;
use stegcluster_config::Contact;
use stegcluster_platform::executable;
use stegcluster_types::Digest;

const SCRIPT: &str = include_str!("install_line.sh");
/// The operators in [`SCRIPT`] that work without their spaces.
const SPACED_OPERATORS: [&str; 6] = ["; ", " | ", " || ", " && ", " >", "() "];

/// The binary that a line installs.
pub struct Program {
    pub sha256: Digest,
    bytes: usize,
    /// As `uname -m` prints it.
    processor: &'static str,
}

impl Program {
    /// Describes this command's own binary. A server that chose the digest could make the line run
    /// anything.
    pub fn own() -> Result<Self> {
        let binary =
            std::fs::read(executable::path()).context("cannot read this command's binary")?;
        Ok(Self::of(&binary))
    }

    fn of(binary: &[u8]) -> Self {
        Self {
            sha256: Digest::sha256(binary),
            bytes: binary.len(),
            processor: std::env::consts::ARCH,
        }
    }
}

/// Returns the words that go before a `stegcluster` command, so that the line first installs
/// `program` from one of `members`. The word `stegcluster` becomes the script's `$0`.
pub fn prefix(program: &Program, members: &[Contact], has_tls: bool) -> Result<String> {
    let scheme = if has_tls { "https://" } else { "" };
    let addresses = members.iter().map(|member| &member.http_addr);
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_.:[]%".contains(c);
    ensure!(addresses.clone().all(|it| it.chars().all(is_plain)), "its addresses are malformed");
    // The limit ends an endless download. With the extra byte, a longer file has another digest.
    let bytes_max = program.bytes + 1;
    let mut script = SCRIPT
        .lines()
        .map(str::trim)
        .filter(|line| !line.starts_with('#'))
        .join(" ")
        .replace("@SHA256@", &program.sha256.to_string())
        .replace("@BYTES_MAX@", &bytes_max.to_string())
        .replace("@PROCESSOR@", program.processor)
        .replace("@MEMBERS@", &addresses.map(|address| format!("{scheme}{address}")).join(" "));
    for operator in SPACED_OPERATORS {
        script = script.replace(operator, operator.trim());
    }
    Ok(format!("sh -ec {}", shell_word(&script)))
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use std::io::{self, BufRead as _, BufReader, Read, Write as _};
    use std::net::TcpListener;

    use stegcluster_fixtures::{has_tools, known_command};
    use tempfile::TempDir;

    use super::*;

    const BINARY: &[u8] = b"#!/bin/sh\necho runs with \"$@\"\n";

    fn program() -> Program {
        Program::of(BINARY)
    }

    fn contact(http_addr: &str) -> Contact {
        Contact { name: None, http_addr: http_addr.to_owned(), raft_addr: String::new() }
    }

    /// Starts a server that responds to one request.
    fn member(status: u16, mut body: impl Read + Send + 'static) -> Contact {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            BufReader::new(&stream).lines().find(|line| line.as_ref().unwrap().is_empty());
            write!(stream, "HTTP/1.1 {status} X\r\nconnection: close\r\n\r\n")?;
            io::copy(&mut body, &mut stream)
        });
        contact(&address)
    }

    /// Runs the line. Returns its standard output if it succeeds, and otherwise its standard error.
    fn paste(home: &TempDir, program: &Program, members: &[Contact]) -> Result<String, String> {
        let line =
            format!("{} stegcluster serve --id n2", prefix(program, members, false).unwrap());
        assert_eq!((line.lines().count(), line.matches('\'').count()), (1, 2));
        let mut shell = known_command("sh");
        shell.args(["-c", &line]).env("HOME", home.path()).env("http_proxy", "127.0.0.1:1");
        let files = || std::fs::read_dir(home.path().join(".local/bin")).map_or(0, Iterator::count);
        let files_before = files();
        let output = shell.output().unwrap();
        if output.status.success() {
            return Ok(String::from_utf8(output.stdout).unwrap());
        }
        assert!(output.stdout.is_empty() && files() == files_before, "{output:?}");
        Err(String::from_utf8(output.stderr).unwrap())
    }

    #[test]
    fn line_finds_the_member_with_the_right_file_and_downloads_only_once() {
        if !has_tools(&["curl", "sha256sum"]) {
            return;
        }
        let home = TempDir::with_prefix(r"with space\and backslash").unwrap();
        let members = [contact("[::1]:1"), member(200, &BINARY[1..]), member(200, BINARY)];
        for _ in 0..2 {
            assert_eq!(paste(&home, &program(), &members).unwrap(), "runs with serve --id n2\n");
        }
    }

    #[test]
    fn changed_download_never_runs() {
        if !has_tools(&["curl", "sha256sum"]) {
            return;
        }
        let shorter = &BINARY[..BINARY.len() - 1];
        for (member, message) in [
            (member(200, shorter), "bad download"),
            (member(200, shorter.chain(&b" "[..])), "bad download"),
            (member(200, BINARY.chain(io::repeat(b'\n'))), "bad download"),
            (member(404, BINARY), "If 404, invite again"),
        ] {
            let error = paste(&TempDir::new().unwrap(), &program(), &[member]).unwrap_err();
            assert!(error.contains(message), "{error}");
        }
    }

    #[test]
    fn directory_is_named_and_a_file_is_made_executable() {
        if !has_tools(&["curl", "sha256sum"]) {
            return;
        }
        let home = TempDir::new().unwrap();
        let binary = home.path().join(".local/bin/stegcluster");
        std::fs::create_dir_all(&binary).unwrap();
        let error = paste(&home, &program(), &[member(200, BINARY)]).unwrap_err();
        assert!(error.contains("bin/stegcluster") && !error.contains("download"), "{error}");

        std::fs::remove_dir(&binary).unwrap();
        std::fs::write(&binary, BINARY).unwrap();
        let output = paste(&home, &program(), &[contact("127.0.0.1:1")]);
        assert_eq!(output.unwrap(), "runs with serve --id n2\n");
    }

    #[test]
    fn line_for_three_members_is_short() {
        let hosts = ["192.168.43.101", "192.168.43.102", "192.168.43.103"];
        let members = hosts.map(|host| contact(&format!("{host}:8081")));
        let program = Program { bytes: 50_000_000, processor: "x86_64", ..program() };
        let prefix = prefix(&program, &members, false).unwrap();
        let join = hosts.join(",");
        let key = "0a".repeat(24);
        let line = format!("{prefix} stegcluster serve --join {join} --id n4 --invitation {key}");
        assert!(line.len() <= 660, "{} characters: {line}", line.len());
    }

    #[test]
    fn other_processor_is_named() {
        let program = Program { processor: "m68k", ..program() };
        let error = paste(&TempDir::new().unwrap(), &program, &[member(200, BINARY)]).unwrap_err();
        assert!(error.contains("needs Linux m68k"), "{error}");
    }

    #[test]
    fn server_cannot_put_a_command_into_the_line() {
        assert!(prefix(&program(), &[contact("a\";reboot;\"")], false).is_err());
    }
}
