//! Tests the limits of the text files that commands read, and empty variables.

use crate::cli::stderr;
use crate::workspace::Workspace;

#[test]
fn endless_file_is_refused_with_its_limit() {
    let dir = Workspace::new();
    for (command, limit) in [
        ("mark cover.png --for-file /dev/zero", "1048576"),
        ("mark cover.png --for-file - </dev/zero", "1048576"),
        ("serve --print-config --config /dev/zero", "65536"),
        ("status --token-file /dev/zero", "1048576"),
        ("status --ca /dev/zero", "262144"),
    ] {
        let error = stderr(&dir.run(&format!("$S {command}")));
        assert!(error.contains(&format!("limit of {limit} bytes")), "{command}: {error}");
    }
}

#[test]
fn empty_variable_is_unset() {
    let dir = Workspace::new();
    let names = "CA CONFIG TOKEN TOKEN_FILE SERVERS DATA_DIR OPEN TLS_DIR SECRET_FILE".split(' ');
    let variables: String = names.map(|name| format!("STEGCLUSTER_{name}= ")).collect();
    for command in ["$S status --servers 127.0.0.1:1", "$S serve --print-config"] {
        let [empty, unset] = [&*variables, ""].map(|it| dir.run(&format!("{it}{command}")));
        assert_eq!(empty.status, unset.status, "{command}: {}", stderr(&empty));
    }
}
