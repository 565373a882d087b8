//! Lets the connection flags precede the command, although clap parses them only after it.

use std::ffi::OsString;

/// These flags take a value, and may also precede the command.
const CONNECTION_FLAGS: [&str; 4] = ["--servers", "--config", "--token-file", "--ca"];

/// Returns `args` with the connection flags last. Leaves everything after `--` as it is.
pub fn normalise(mut args: Vec<OsString>) -> Vec<OsString> {
    let operands = args.split_off(args.iter().position(|arg| arg == "--").unwrap_or(args.len()));
    let mut words = Vec::new();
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
        } else {
            words.push(arg);
        }
    }
    [words, connection, operands].concat()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reference::public_command;

    #[test]
    fn early_connection_flags_parse() {
        for (given, expected) in [
            ("--servers a --ca=b keys list --json", "keys list --json --servers a --ca=b"),
            ("--config c.yaml trace -- --servers", "trace --config c.yaml -- --servers"),
            ("backup --servers a create -o b", "backup create -o b --servers a"),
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
