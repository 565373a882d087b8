//! Tests how `embed` and `extract` get a passphrase: from files, standard input and a terminal.

use std::io::{Read as _, Write as _};
use std::process::Stdio;

use stegcluster_fixtures::{has_terminal, skip};
use stegcluster_types::Digest;

use crate::cli::{stderr, stdout};
use crate::workspace::Workspace;

const PEM: &str = "-----BEGIN KEY-----\nbWluZQ==\n-----END KEY-----\n";
const NO_PAYLOAD: &str = "no payload found";
/// A shell command that waits until the terminal's echo is off. rpassword shows its prompt before
/// that.
const AWAIT_MUTED: &str = r#"timeout 60 sh -c 'until stty -a <"$(cat terminal)" | grep -q -- " -echo "; do sleep 0.01; done'"#;

#[test]
fn the_same_passphrase_opens_the_image_in_any_encoding() {
    let dir = Workspace::new();
    dir.write("key", "\u{feff}cafe\u{301}\r\n");
    let embedded = dir.run("$EMBED note.txt --passphrase-file key --out a.png");
    assert!(embedded.status.success() && !stderr(&embedded).contains("key"));
    for key in ["caf\u{e9}".as_bytes(), b"\xff\xfec\0a\0f\0\xe9\0\r\0\n\0"] {
        dir.write("key", key);
        let output = dir.run("$EXTRACT a.png --passphrase-file - --out - < key");
        assert_eq!(stdout(&output), "noon");
        assert!(!stderr(&output).contains("0.1.0"), "{}", stderr(&output));
    }
}

#[test]
fn a_key_file_with_the_same_first_line_does_not_open_the_image() {
    let dir = Workspace::new();
    let long = PEM.replace("bWluZQ==\n", &"bWluZQ==\n".repeat(1000));
    for key in [PEM.as_bytes(), long.as_bytes(), b"\x01\n\x80\x81"] {
        dir.write("mine", key);
        dir.write("other", [key, b"x"].concat());
        dir.write("first", key.split(|byte| *byte == b'\n').next().unwrap());
        let embedded = dir.run("$EMBED note.txt --passphrase-file mine --force --out a.png");
        assert!(stderr(&embedded).contains("the whole file is the key"), "{}", stderr(&embedded));
        assert_eq!(dir.ok("$EXTRACT a.png --passphrase-file mine --out -"), "noon");
        dir.fails("$EXTRACT a.png --passphrase-file other --out -", NO_PAYLOAD);
        dir.fails("$EXTRACT a.png --passphrase-file first --out -", NO_PAYLOAD);
    }
}

/// `testdata/make.py` made the images.
#[test]
fn images_of_version_0_1_0_open_with_a_warning() {
    let dir = Workspace::new();
    let first_line = "only the first line of the key";
    let as_given = "as stegcluster 0.1.0 read it";
    for (image, key, warning) in [
        ("first-line.png", PEM, first_line),
        ("byte-order-mark.jpg", "\u{feff}open sesame\r\n", as_given),
        ("decomposed.png", "cafe\u{301}\n", as_given),
        ("decomposed.png", "caf\u{e9}", as_given),
        ("compatibility.png", "5 \u{b5}m\n", as_given),
    ] {
        dir.write("key", key);
        let image = format!("{}/tests/it/testdata/{image}", env!("CARGO_MANIFEST_DIR"));
        let output = dir.run(&format!("$EXTRACT '{image}' --passphrase-file key --out -"));
        assert_eq!(stdout(&output), "from 0.1.0", "{image}: {}", stderr(&output));
        assert!(stderr(&output).contains(warning), "{image}: {}", stderr(&output));
    }
}

#[test]
fn images_of_version_0_2_0_open_with_their_key_file() {
    let dir = Workspace::new();
    for (image, key) in [
        ("binary-key.png", b"\x80\x81\x82".to_vec()),
        ("binary-key-robust.jpg", b"\x80\x81\x82".to_vec()),
        ("long-key.png", b"line\n".repeat(1000)),
    ] {
        dir.write("key", key);
        let image = format!("{}/tests/it/testdata/{image}", env!("CARGO_MANIFEST_DIR"));
        let output = dir.run(&format!("$EXTRACT '{image}' --passphrase-file key --out -"));
        assert_eq!(stdout(&output), "from 0.2.0", "{image}: {}", stderr(&output));
        assert!(stderr(&output).contains("that file's SHA-256"), "{image}: {}", stderr(&output));
    }
}

#[test]
fn the_checksum_of_a_key_file_does_not_open_the_image() {
    let dir = Workspace::new();
    dir.ok("$EMBED note.txt --passphrase-file cover.png --out a.png");
    let checksum = Digest::sha256(&std::fs::read(dir.path("cover.png")).unwrap());
    dir.write("guess", format!("sha256:{checksum}\n"));
    dir.fails("$EXTRACT a.png --passphrase-file guess --out -", NO_PAYLOAD);
}

#[test]
fn unusable_sources_are_rejected() {
    let dir = Workspace::new();
    dir.write("empty", "\n");
    dir.write("mark", "\u{feff}\r\n");
    for (script, message) in [
        ("$EMBED - --passphrase-file - --out a.png", "the passphrase and the secret cannot both"),
        ("$EXTRACT - --passphrase-file /dev/stdin", "the passphrase and an image cannot both"),
        ("$EMBED note.txt --passphrase-file empty --out a.png", "empty has no passphrase"),
        ("$EMBED note.txt --passphrase-file mark --out a.png", "mark has no passphrase"),
        ("$EXTRACT cover.png --passphrase-file /dev/zero", "too large for a key"),
        ("$EMBED note.txt -p hunter2 --out a.png", "-p takes no value"),
        ("$EXTRACT cover.png -p hunter2", "-p takes no value"),
    ] {
        dir.fails(script, message);
    }
}

#[test]
fn a_prompt_needs_a_terminal() {
    let dir = Workspace::new();
    if !dir.run("setsid -w true").status.success() {
        return skip("this test needs `setsid` from util-linux");
    }
    dir.fails("setsid -w $EMBED note.txt -p --out a.png", "there is no terminal");
}

/// Runs `script` on a pseudo-terminal, and types each answer once its prompt is shown. Returns the
/// screen, which ends with the exit code. Asserts that the terminal has its settings back.
pub(crate) fn on_terminal(dir: &Workspace, script: &str, dialogue: &[(&str, &str)]) -> String {
    let script =
        format!("tty >terminal; stty -g >before; {script}; echo \"exit $?\"; stty -g >after");
    let mut command = dir.command("timeout");
    command.args(["60", "script", "-qec", &script, "/dev/null"]).env("SHELL", "/bin/sh");
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let mut keyboard = child.stdin.take().unwrap();
    let mut output = child.stdout.take().unwrap();
    let mut screen = Vec::new();
    for (prompt, answer) in dialogue {
        while !screen.ends_with(prompt.as_bytes()) {
            let mut byte = [0];
            let read = output.read_exact(&mut byte);
            assert!(read.is_ok(), "no {prompt:?} in {}", String::from_utf8_lossy(&screen));
            screen.extend(byte);
        }
        dir.ok(AWAIT_MUTED);
        keyboard.write_all(answer.as_bytes()).unwrap();
    }
    output.read_to_end(&mut screen).unwrap();
    let screen = String::from_utf8(screen).unwrap();
    assert!(child.wait().unwrap().success(), "{screen}");
    assert_eq!(dir.ok("cat before"), dir.ok("cat after"));
    screen.trim_end().to_owned()
}

#[test]
fn script_must_give_a_passphrase_or_decline_it() {
    let dir = Workspace::new();
    for (flags, advice) in [
        ("--out a.png", "--passphrase-file FILE, or add --no-passphrase"),
        ("--robust --out a.jpg", "--robust needs a passphrase"),
        ("--robust --no-passphrase --out a.jpg", "cannot be used with"),
    ] {
        let output = dir.run(&format!("$EMBED note.txt {flags}"));
        assert_eq!(output.status.code(), Some(2), "{flags}");
        assert!(stderr(&output).contains(advice), "{}", stderr(&output));
    }
    assert_eq!(dir.ok("ls"), "cover.png\nnote.txt\n");
    let declined = dir.run("$EMBED_PLAIN note.txt --out a.png");
    assert!(declined.status.success() && !stderr(&declined).contains("warning"));
}

#[test]
fn embed_asks_twice_without_echo_and_extract_asks_by_itself() {
    if !has_terminal() {
        return;
    }
    let dir = Workspace::new();
    let dialogue = [("Passphrase: ", "zebrx\x7fa\u{301}\n"), ("passphrase: ", "zebr\u{e1}\n")];
    let screen = on_terminal(&dir, "$EMBED - --out a.png < note.txt", &dialogue);
    assert!(screen.ends_with("exit 0") && !screen.contains("zebr"), "{screen}");

    dir.ok("$EMBED_PLAIN note.txt --out plain.png; cp a.png b.png; mkdir out");
    let dialogue = [("Passphrase for a.png: ", "zebr\u{e1}\n")];
    let screen = on_terminal(&dir, "$EXTRACT a.png b.png --out out", &dialogue);
    assert!(screen.ends_with("exit 0") && !screen.contains("zebr"), "{screen}");
    assert_eq!(dir.ok("cat out/a out/b"), "noonnoon");

    let screen = on_terminal(&dir, "$EXTRACT a.png plain.png --out later/", &dialogue);
    assert!(screen.contains(&format!("plain.png: {NO_PAYLOAD}")), "{screen}");
    assert_eq!(dir.ok("ls later"), "a\n");
    let screen = on_terminal(&dir, "$EXTRACT plain.png a.png --out sooner/", &dialogue);
    assert!(screen.contains("sooner/note.txt; no passphrase protected it"), "{screen}");
    assert!(screen.contains("sooner/a\r\n"), "{screen}");

    let dialogue = [("Passphrase: ", "zebr\u{e1}\n")];
    let screen = on_terminal(&dir, "$EXTRACT a.png --passphrase-file - --out c", &dialogue);
    assert!(screen.ends_with("exit 0") && !screen.contains("zebr"), "{screen}");
}

#[test]
fn an_empty_answer_generates_a_passphrase_that_only_the_terminal_shows() {
    if !has_terminal() {
        return;
    }
    let dir = Workspace::new();
    let generate = || {
        let script = "$EMBED note.txt --force --out a.png >log 2>&1";
        let screen = on_terminal(&dir, script, &[("Passphrase: ", "\n")]);
        let line = screen.lines().find(|line| line.starts_with("    "));
        line.unwrap_or_else(|| panic!("{screen}")).trim().to_owned()
    };
    let first = generate();
    let second = generate();
    assert_ne!(first, second);
    assert!(!dir.ok("cat log").contains(&second));
    dir.write("key", second);
    assert_eq!(dir.ok("$EXTRACT a.png --passphrase-file key --out -"), "noon");
}

#[test]
fn what_capacity_shows_fits_and_a_larger_secret_gets_no_passphrase() {
    if !has_terminal() {
        return;
    }
    let dir = Workspace::new();
    let text = dir.ok("$CAPACITY cover.png");
    let line = text.lines().find(|line| line.starts_with("at most")).unwrap();
    let size: usize = line.split(' ').filter_map(|word| word.parse().ok()).next_back().unwrap();
    for (bytes, fits) in [(size, true), (size + 1, false)] {
        dir.write("noise", std::iter::repeat_with(rand::random).take(bytes).collect::<Vec<u8>>());
        let script = "$EMBED noise -p --force --out a.png";
        let screen = on_terminal(&dir, script, &[("Passphrase: ", "\n")]);
        assert_eq!(screen.contains("bytes embedded"), fits, "{screen}");
        assert_eq!(screen.contains("shown only this once"), fits, "{screen}");
    }
}

#[test]
fn a_prompt_that_fails_embeds_nothing_and_restores_the_terminal() {
    if !has_terminal() {
        return;
    }
    let dir = Workspace::new();
    let first = "Passphrase: ";
    for (dialogue, expected) in [
        (&[(first, "one\n"), ("passphrase: ", "two\n")][..], "the passphrases differ"),
        (&[(first, "\x04")], "the passphrase is empty"),
        (&[(first, "caf\u{fffd}\n")], "not UTF-8"),
        (&[(first, "half\x03")], "exit 130"),
    ] {
        let screen = on_terminal(&dir, "$EMBED note.txt -p --out a.png", dialogue);
        assert!(screen.contains(expected), "{screen}");
        assert!(!dir.path("a.png").exists());
    }
}

#[test]
fn ctrl_c_at_the_prompt_of_extract_skips_the_remaining_images() {
    if !has_terminal() {
        return;
    }
    let dir = Workspace::new();
    dir.ok("$EMBED_PLAIN note.txt --out plain.png");
    let screen =
        on_terminal(&dir, "$EXTRACT cover.png plain.png --out out/", &[("cover.png: ", "\x03")]);
    assert!(screen.ends_with("exit 130") && !dir.path("out/note.txt").exists(), "{screen}");
}

#[test]
fn extract_does_not_ask_a_script() {
    if !has_terminal() {
        return;
    }
    let dir = Workspace::new();
    dir.write("key", "wrong");
    for script in ["$EXTRACT cover.png < /dev/null", "$EXTRACT cover.png --passphrase-file key"] {
        let screen = on_terminal(&dir, script, &[]);
        assert!(screen.contains(NO_PAYLOAD) && !screen.contains("Passphrase"), "{screen}");
    }
}

#[test]
fn signal_at_the_prompt_leaves_the_terminal_as_it_was() {
    if !has_terminal() {
        return;
    }
    let dir = Workspace::new();
    let terminate = format!("({AWAIT_MUTED}; kill $(cat pid)) &");
    let embed = "sh -c 'echo $$ >pid; exec $EMBED note.txt -p --out a.png'";
    let screen = on_terminal(&dir, &format!("{terminate} {embed}"), &[]);
    assert!(screen.ends_with("exit 130"), "{screen}");
}
