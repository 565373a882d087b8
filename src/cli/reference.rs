//! Generates the man pages and the shell completions from the clap definitions. Begin with
//! [`files`]. The hidden command `generate` writes them, for packagers.
//!
//! The output is reproducible: it contains no date, commit or host-dependent default.
//! `tests/it/generated.rs` compares it with the committed files.

use std::io;
use std::path::PathBuf;

use clap::{Arg, Command, CommandFactory as _};
use clap_complete::Shell;
use clap_mangen::Man;
use stegcluster_config::settings;

use super::{Cli, exit};
use crate::output::destination::Destination;
use crate::output::term;

/// The name of the binary and of the top-level man page.
const NAME: &str = "stegcluster";
const HELP_WIDTH: usize = 80;

/// Write man pages and shell completions to a directory
#[derive(Debug, clap::Args)]
pub struct GenerateArgs {
    /// Parent directory for man/ and completions/
    #[arg(value_name = "DIR")]
    dir: PathBuf,
}

/// Writes all generated files to the output directory.
pub fn generate(args: &GenerateArgs) -> anyhow::Result<exit::Code> {
    for (name, bytes) in files()? {
        Destination::open(&args.dir.join(name), true)?.write(&bytes)?;
    }
    Ok(exit::OK)
}

/// The repository-relative path and the contents of each generated file.
type GeneratedFiles = Vec<(String, Vec<u8>)>;

/// Generates all man pages and completions.
pub fn files() -> io::Result<GeneratedFiles> {
    let root = public_command();
    let mut files = Vec::new();
    add_pages(&root, None, &mut files)?;
    for (shell, name) in [
        (Shell::Bash, "stegcluster.bash"),
        (Shell::Zsh, "_stegcluster"),
        (Shell::Fish, "stegcluster.fish"),
    ] {
        let mut bytes = Vec::new();
        clap_complete::generate(shell, &mut root.clone(), NAME, &mut bytes);
        files.push((format!("completions/{name}"), bytes));
    }
    Ok(files)
}

/// Returns the clap command without the hidden subcommands, which completions must not offer.
pub fn public_command() -> Command {
    let mut root = with_exit_codes(Cli::command()).disable_help_subcommand(true);
    root.build();
    root
}

/// Adds the man pages of `command` and its subcommands. `top` is the top-level subcommand that
/// `command` belongs to.
fn add_pages(command: &Command, top: Option<&str>, files: &mut GeneratedFiles) -> io::Result<()> {
    // `Man` would leave out the text of a flag that only the long help has.
    let mut shown = command.clone().mut_args(|arg| arg.hide_short_help(false));
    if top == Some("serve") {
        shown = shown
            .override_usage("stegcluster serve [OPTIONS]")
            .args(settings::all().map(key_as_flag));
    }
    let man = Man::new(shown)
        .title(command.get_display_name().unwrap_or(NAME).to_uppercase())
        .source(format!("{NAME} {}", env!("CARGO_PKG_VERSION")))
        .manual("stegcluster manual");
    let mut page = Vec::new();
    man.render(&mut page)?;
    files.push((format!("man/{}", man.get_filename()), page));
    for child in command.get_subcommands() {
        add_pages(child, top.or(Some(child.get_name())), files)?;
    }
    Ok(())
}

/// Ends the long help of `root` and of all its subcommands with their exit codes.
pub(crate) fn with_exit_codes(root: Command) -> Command {
    let text = closing_text(&root, NAME);
    root.after_long_help(text).mut_subcommands(|top| {
        let name = top.get_name().to_owned();
        with_codes_of(top, &name)
    })
}

fn with_codes_of(command: Command, top: &str) -> Command {
    let text = closing_text(&command, top);
    command.after_long_help(text).mut_subcommands(|inner| with_codes_of(inner, top))
}

/// Returns the examples of `command`, and its exit codes.
fn closing_text(command: &Command, top: &str) -> String {
    const INDENT: usize = "  130 ".len();
    let examples = command.get_after_long_help().or(command.get_after_help());
    let mut text = examples.map(|examples| format!("{examples}\n\n")).unwrap_or_default();
    text += "Exit status:";
    for (code, meaning) in exit::codes(command, top) {
        let lines = term::wrapped(meaning, HELP_WIDTH - INDENT, 0);
        text += &format!("\n  {code:<3} {}", lines.join(&format!("\n{:INDENT$}", "")));
    }
    text
}

/// Returns an entry for the manual that shows `setting` as `--set KEY=<VALUE>`.
fn key_as_flag(setting: &Arg) -> Arg {
    let name = format!("set {}", setting.get_id());
    let help = setting.get_long_help().or(setting.get_help());
    let entry = Arg::new(name.clone())
        .long(name)
        .require_equals(true)
        .value_name("VALUE")
        .num_args(1)
        .help(help.cloned().unwrap_or_default())
        .help_heading("Keys of the config file");
    match setting.get_env() {
        Some(variable) => entry.env(variable.to_owned()),
        None => entry,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clap_definitions_are_valid() {
        Cli::command().debug_assert();
    }

    #[test]
    fn hidden_commands_stay_hidden() {
        for (name, bytes) in files().unwrap() {
            let text = String::from_utf8(bytes).unwrap();
            assert!(!text.contains("_freeze") && !text.contains("generate"), "{name}");
        }
    }

    #[test]
    fn generated_files_omit_the_commit() {
        let commit = env!("STEGCLUSTER_COMMIT");
        for (name, bytes) in files().unwrap() {
            let text = String::from_utf8(bytes).unwrap();
            assert!(commit == "unknown" || !text.contains(commit), "{name}");
        }
    }

    /// Other users can see a command's arguments in the process list.
    #[test]
    fn passphrases_and_tokens_are_passed_only_as_files() {
        let (mut commands, mut checked) = (vec![public_command()], 0);
        while let Some(command) = commands.pop() {
            commands.extend(command.get_subcommands().cloned());
            for arg in command.get_arguments().filter(|arg| arg.get_action().takes_values()) {
                let name = arg.get_id().as_str();
                if name.contains("passphrase") || name.contains("token") {
                    let value = arg.get_value_names().map(|names| names[0].as_str());
                    assert_eq!(value, Some("FILE"), "{name} of {}", command.get_name());
                    checked += 1;
                }
            }
        }
        assert!(checked > 10, "only {checked} options were found");
    }
}
