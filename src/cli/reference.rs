//! Generates the man pages and the shell completions from the clap definitions. Begin with
//! [`files`]. The hidden command `generate` writes them, for packagers.
//!
//! The output is reproducible: it contains no date, commit or host-dependent default.
//! `tests/it/generated.rs` compares it with the committed files.

use std::io;
use std::path::PathBuf;

use clap::{Command, CommandFactory as _};
use clap_complete::Shell;
use clap_mangen::Man;
use clap_mangen::roff::{Inline, Roff, bold, italic, roman};
use stegcluster_config::resolve::CONFIG_VARIABLE;
use stegcluster_config::{datadir, settings};

use super::{Cli, exit};
use crate::shared::destination::Destination;
use crate::shared::servers::{SERVERS_VARIABLE, TOKEN_VARIABLE};

/// The name of the binary and of the top-level man page.
const NAME: &str = "stegcluster";

/// An example of `cluster.yaml` with the most common settings.
pub const EXAMPLE_FILE: &str = "\
cluster: demo
nodes:
  n1: 10.0.0.1:8081
  n2: 10.0.0.2:8081
  n3: {address: 10.0.0.3:8081, raft: 10.0.0.3:5001}
data_dir: /var/lib/stegcluster/{id}
solo_after: 5s
log: {format: json, filter: info}
timings:
  probe_interval_ms: 25
snapshots:
  every_entries: 10000
";

/// Write man pages and shell completions to a directory
#[derive(Debug, clap::Args)]
pub struct GenerateArgs {
    /// Parent directory for man/ and completions/
    #[arg(value_name = "DIR")]
    dir: PathBuf,
}

/// Writes all generated files to the output directory.
///
/// # Errors
/// A file cannot be written.
pub fn generate(args: &GenerateArgs) -> anyhow::Result<exit::Code> {
    for (name, bytes) in files()? {
        Destination::open(&args.dir.join(name), true)?.write(&bytes)?;
    }
    Ok(exit::OK)
}

/// The repository-relative path and the contents of each generated file.
type GeneratedFiles = Vec<(String, Vec<u8>)>;

/// Generates all man pages and completions.
///
/// # Errors
/// Never in practice: everything is written to memory.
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
    let mut root = Cli::command().disable_help_subcommand(true);
    root.build();
    root
}

/// Adds the man pages of `command` and its subcommands. `top` is the top-level subcommand that
/// `command` belongs to.
fn add_pages(command: &Command, top: Option<&str>, files: &mut GeneratedFiles) -> io::Result<()> {
    // `Man` would leave out the text of a flag that only the long help has.
    let man = Man::new(command.clone().mut_args(|arg| arg.hide_short_help(false)))
        .title(display_name(command).to_uppercase())
        .source(format!("{NAME} {}", env!("CARGO_PKG_VERSION")))
        .manual("stegcluster manual");
    files.push((format!("man/{}", man.get_filename()), page(command, &man, top)?));
    for child in command.get_subcommands() {
        add_pages(child, top.or(Some(child.get_name())), files)?;
    }
    Ok(())
}

fn display_name(command: &Command) -> &str {
    command.get_display_name().unwrap_or_else(|| command.get_name())
}

fn page(command: &Command, man: &Man, top: Option<&str>) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    man.render_title(&mut bytes)?;
    man.render_name_section(&mut bytes)?;
    man.render_synopsis_section(&mut bytes)?;
    man.render_description_section(&mut bytes)?;
    if command.get_arguments().any(|arg| !arg.is_hide_set()) {
        man.render_options_section(&mut bytes)?;
    }
    if command.has_subcommands() {
        man.render_subcommands_section(&mut bytes)?;
    }
    let mut rest = Roff::new();
    examples(&mut rest, command);
    exit_status(&mut rest, command, top);
    if top == Some("serve") {
        configuration(&mut rest);
        node_files(&mut rest);
    } else if top.is_none() || command.get_arguments().any(|arg| arg.get_id() == "servers") {
        client_environment(&mut rest);
    }
    see_also(&mut rest, command, top);
    rest.to_writer(&mut bytes)?;
    Ok(bytes)
}

/// Adds clap's "Examples:" text as a section.
fn examples(roff: &mut Roff, command: &Command) {
    let Some(after) = command.get_after_long_help().or(command.get_after_help()) else { return };
    let after = after.to_string();
    roff.control("SH", ["EXAMPLES"]);
    verbatim(roff, after.lines().filter(|line| *line != "Examples:").map(str::trim_start));
}

fn verbatim<'a>(roff: &mut Roff, lines: impl Iterator<Item = &'a str>) {
    roff.control("nf", []);
    for line in lines {
        roff.text([roman(line)]);
    }
    roff.control("fi", []);
}

fn item(roff: &mut Roff, head: impl Into<Inline>, text: &str) {
    roff.control("TP", []);
    roff.text([head.into()]);
    roff.text([roman(text)]);
}

fn exit_status(roff: &mut Roff, command: &Command, top: Option<&str>) {
    roff.control("SH", ["EXIT STATUS"]);
    match top {
        Some(top) => {
            for (code, meaning) in exit::codes(command, top) {
                item(roff, bold(code.to_string()), meaning);
            }
        }
        None => {
            roff.text([roman("0 is success, 1 a failure, 2 a usage error, and 3 a negative result. With 4, no node responds. \
                 With 5, the nodes have no quorum. The page of each command has the details.")]);
        }
    }
}

fn configuration(roff: &mut Roff) {
    roff.control("SH", ["CONFIGURATION"]);
    roff.text([roman(
        "Each setting can be a key of the file given with --config, and --set takes any key. Some \
         settings also have a flag or an environment variable. Flags override environment variables, \
         which override the file. Write keys with dots between levels. A switch is true or false. \
         --print-config shows every value and its source.",
    )]);
    for setting in settings::all() {
        roff.control("TP", []);
        let mut names = vec![bold(setting.get_id().as_str())];
        if let Some(variable) = setting.get_env() {
            names.extend([roman(", "), bold(variable.to_string_lossy())]);
        }
        roff.text(names);
        let help = setting.get_long_help().or(setting.get_help());
        roff.text([roman(help.map(ToString::to_string).unwrap_or_default())]);
    }
    roff.text([roman("Example:")]);
    verbatim(roff, EXAMPLE_FILE.lines());
    roff.control("SH", ["ENVIRONMENT"]);
    roff.text([roman("Other variables:")]);
    item(roff, bold("STEGCLUSTER_CONFIG"), "The configuration file, if --config is not given.");
    item(roff, bold("NO_COLOR"), "If it is set, the output has no colours.");
}

fn client_environment(roff: &mut Roff) {
    roff.control("SH", ["ENVIRONMENT"]);
    for (name, meaning) in [
        (SERVERS_VARIABLE, "The value of --servers, unless --servers or --config is given."),
        (
            CONFIG_VARIABLE,
            "The value of --config, unless a flag or STEGCLUSTER_SERVERS names the nodes.",
        ),
        ("STEGCLUSTER_CA", "The value of --ca."),
        ("STEGCLUSTER_TOKEN_FILE", "The value of --token-file."),
        (TOKEN_VARIABLE, "The token itself, if there is no token file."),
    ] {
        item(roff, bold(name), meaning);
    }
}

fn node_files(roff: &mut Roff) {
    roff.control("SH", ["FILES"]);
    let remembered = "The nodes that have run here. XDG_STATE_HOME replaces ~/.local/state.";
    item(roff, italic("~/.local/state/stegcluster"), remembered);
    let data = "The default data directory; a further node uses node-ID beside it. XDG_DATA_HOME replaces \
                ~/.local/share. It contains:";
    item(roff, italic("~/.local/share/stegcluster/node"), data);
    item(roff, italic(datadir::LOCK_FILE), "Locked while the node runs; holds its process id.");
    let identity = "Format, node, cluster and Raft id. Shows that the directory belongs to a node.";
    item(roff, italic(datadir::IDENTITY_FILE), identity);
    let settings = "The restrictions that a restart keeps, and where the other members last were.";
    item(roff, italic(datadir::SETTINGS_FILE), settings);
    let store = format!("{}/", datadir::STORE_DIR);
    item(roff, italic(store), "The database: Raft's log, votes, and the ledger.");
}

fn see_also(roff: &mut Roff, command: &Command, top: Option<&str>) {
    let pages: Vec<String> = match top {
        None => command.get_subcommands().map(|child| display_name(child).to_owned()).collect(),
        Some(top) if display_name(command) == format!("{NAME}-{top}") => vec![NAME.to_owned()],
        Some(top) => vec![NAME.to_owned(), format!("{NAME}-{top}")],
    };
    roff.control("SH", ["SEE ALSO"]);
    let mut line = Vec::new();
    for page in &pages {
        if !line.is_empty() {
            line.push(roman(", "));
        }
        line.extend([bold(page.as_str()), roman("(1)")]);
    }
    roff.text(line);
}

#[cfg(test)]
mod tests {
    use stegcluster_config::Layer;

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

    #[test]
    fn the_example_file_is_valid() {
        Layer::from_yaml("example.yaml", EXAMPLE_FILE).unwrap();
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
