//! Rewrites a command line into the one form that clap parses. Begin with [`normalise`].
//!
//! The spellings of version 0.2.0 stay accepted for one release. Those that are only another name for a
//! flag are aliases beside that flag.

use std::ffi::OsString;

/// These flags take a value, and may also precede the command.
const CONNECTION_FLAGS: [&str; 4] = ["--servers", "--config", "--token-file", "--ca"];

/// Each command of version 0.2.0 that is gone, and what runs instead.
const OLD_COMMANDS: [(&[&str], &[&str]); 4] = [
    (&["verify"], &["backup", "verify"]),
    (&["restore"], &["backup", "restore"]),
    (&["members", "list"], &["status"]),
    (&["records", "export"], &["records", "list", "--all", "--json", "--bare"]),
];

/// Each flag that took a bare number, the flag that replaces it, and the number's unit.
const OLD_DURATIONS: [(&str, &str, &str); 5] = [
    ("--timeout-ms", "--timeout", "ms"),
    ("--timeout-s", "--timeout", "s"),
    ("--interval-ms", "--interval", "ms"),
    ("--stop-ms", "--freeze-for", "ms"),
    ("--days", "--valid-for", "d"),
];

/// Returns `args`, which begin with the command, in their current spelling and with the connection flags
/// last. Leaves everything after `--` as it is.
pub fn normalise(mut args: Vec<OsString>) -> Vec<OsString> {
    let operands = args.split_off(args.iter().position(|arg| arg == "--").unwrap_or(args.len()));
    let mut words: Vec<OsString> = Vec::new();
    let mut connection = Vec::new();
    let mut args = args.into_iter();
    while let Some(arg) = args.next() {
        let text = arg.to_string_lossy().into_owned();
        let (flag, value) = match text.split_once('=') {
            Some((flag, value)) => (flag, Some(value)),
            None => (text.as_str(), None),
        };
        if CONNECTION_FLAGS.contains(&flag) {
            connection.push(arg);
            if value.is_none() {
                connection.extend(args.next());
            }
        } else if let Some((_, new, unit)) = OLD_DURATIONS.iter().find(|(old, ..)| *old == flag) {
            let number = value.map(OsString::from).or_else(|| args.next()).unwrap_or_default();
            words.push(format!("{new}={}{unit}", number.to_string_lossy()).into());
        } else if flag == "--cover" && words.first().is_some_and(|command| command == "capacity") {
            words.extend(value.map(OsString::from));
        } else {
            words.push(match text.as_str() {
                "--keep-metadata" | "--keep-metadata=true" => "--metadata=all".into(),
                "--keep-metadata=false" => "--metadata=none".into(),
                _ => arg,
            });
        }
    }
    [with_current_command(words), connection, operands].concat()
}

fn with_current_command(mut words: Vec<OsString>) -> Vec<OsString> {
    for (old, new) in OLD_COMMANDS {
        if words.get(..old.len()).is_some_and(|start| start == old) {
            words.splice(..old.len(), new.iter().map(OsString::from));
        }
    }
    // `backup` had no subcommands.
    if let [command, next, ..] = &words[..]
        && command == "backup"
        && next.as_encoded_bytes().starts_with(b"-")
        && next != "-h"
        && next != "--help"
    {
        words.insert(1, "create".into());
    }
    words
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reference::public_command;

    #[test]
    fn old_spellings_and_early_connection_flags_parse() {
        for (given, expected) in [
            ("--servers a --ca=b keys list --json", "keys list --json --servers a --ca=b"),
            ("--config c.yaml trace -- --servers", "trace --config c.yaml -- --servers"),
            ("members --servers a list --json", "status --json --servers a"),
            ("records export --for anna", "records list --all --json --bare --for anna"),
            ("backup --servers a -o b", "backup create -o b --servers a"),
            ("verify a --secret-file b", "backup verify a --secret-file b"),
            ("restore -", "backup restore -"),
            ("status -w --interval-ms 5 --timeout-ms=7", "status -w --interval=5ms --timeout=7ms"),
            ("members remove n2 --timeout-s 9", "members remove n2 --timeout=9s"),
            (
                "kill-leader --signal stop --stop-ms 8 --force",
                "kill-leader --signal stop --freeze-for=8ms --force",
            ),
            ("certs init --days 30", "certs init --valid-for=30d"),
            ("capacity -p --cover a b", "capacity -p a b"),
            (
                "embed a -o b --cover c --id d --report --keep-metadata",
                "embed a -o b --cover c --id d --report --metadata=all",
            ),
            ("mark verify --for b --keep-metadata=false", "mark verify --for b --metadata=none"),
        ] {
            let args = normalise(given.split(' ').map(OsString::from).collect());
            assert_eq!(args, expected.split(' ').collect::<Vec<_>>(), "{given}");
            let line = std::iter::once("stegcluster".into()).chain(args);
            public_command()
                .try_get_matches_from(line)
                .unwrap_or_else(|error| panic!("{given}: {error}"));
        }
    }
}
