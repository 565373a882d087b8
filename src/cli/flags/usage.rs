//! Prints clap's errors in the form of all other errors.

use clap::Command;
use clap::error::ErrorKind;
use itertools::Itertools as _;

use crate::{exit, output};

/// Prints `error`, which `root` has found in this process's arguments. Returns the exit code.
pub fn report(root: &Command, error: &clap::Error) -> exit::Code {
    if error.kind() == ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand {
        output::eprint(error.render().to_string().trim_end());
        return exit::USAGE;
    }
    let rendered = error.render().to_string();
    let mut paragraphs = rendered.split("\n\n").map(|it| it.lines().map(str::trim).join(" "));
    let first = paragraphs.next().unwrap_or_default();
    let cause = first.trim_start_matches("error: ");
    if error.kind() == ErrorKind::ValueValidation {
        // Our own parser has said what it expects.
        return output::fail(exit::USAGE, &cause);
    }
    let tip = paragraphs.find_map(|it| Some(it.strip_prefix("tip: ")?.replace(" tip: ", ", or ")));
    let hint = tip.unwrap_or_else(|| format!("for the usage, run `{} --help`", command_line(root)));
    output::fail(exit::USAGE, &format!("{cause}; {hint}"))
}

/// Returns the program and the subcommands that the user has typed.
fn command_line(root: &Command) -> String {
    let mut path = vec![root];
    for word in std::env::args_os().skip(1) {
        path.extend(path.last().and_then(|command| command.find_subcommand(word)));
    }
    path.iter().map(|command| command.get_name()).join(" ")
}
