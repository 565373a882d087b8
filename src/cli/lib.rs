//! The command-line interface. Start at [`run`]. `serve`, `status`, `kill_leader`, `bench` and
//! `failover_drill` are the five main commands. `admin`, `image` and `ledger` have the others.
//! Only this crate uses `anyhow`, and only [`exit`] defines exit codes.
//!
//! This library exists for the binary and its tests. It is not a published API.

#![allow(rustdoc::bare_urls, reason = "some doc comments are also help texts")]

mod admin;
mod bench;
mod choice;
pub mod exit;
mod failover_drill;
mod files;
mod flags;
mod image;
mod interrupt;
mod kill_leader;
mod ledger;
mod on_demand;
mod output;
pub mod reference;
mod run_report;
mod serve;
mod status;
mod stop;
mod supervisor;

use std::any::TypeId;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::builder::{PathBufValueParser, TypedValueParser as _};
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::parser::ValueSource;
use clap::{
    Arg, ArgMatches, Args as _, CommandFactory as _, FromArgMatches as _, Parser, Subcommand,
};
use stegcluster_imaging::subprocess;
use stegcluster_platform::step::Runner;

use self::admin::{healthcheck, members, recover, start_over, transfer_leader};
use self::flags::servers::ServersArgs;
use self::flags::{help, usage};
use self::image::{capacity, embed, extract, mark, reader, trace};
use self::ledger::{backup, init, keys, records, use_ledger};
use self::output::destination;

/// A fault-tolerant steganography and watermarking service
///
/// `embed` hides a file in an image, and `extract` gets it back. `mark` gives each recipient a copy
/// of an image with its own invisible watermark. If a copy leaks, `trace` finds out whose copy it
/// was. On one machine, these commands need no server.
///
/// `serve` runs a node, alone or as a member of a cluster of three or five. Each member stores the
/// ledger: the database that records who got which copy. The members use the Raft algorithm to
/// elect a leader, and to agree on each new record. For this they need a quorum: more than half of
/// the voting nodes must run and reach each other, such as two of three. In a cluster of up to five
/// nodes, every node votes. Without a quorum, the cluster cannot store new records.
/// Every command that uses a cluster takes --servers, --config, --token-file and --ca, before or
/// after its name.
///
/// Some messages refer to the pages docs/operate.md, docs/repair.md and SECURITY.md. They are in
/// the source repository, and the Debian package installs them in /usr/share/doc/stegcluster.
#[derive(Debug, Parser)]
#[command(
    name = "stegcluster",
    version,
    max_term_width = 80,
    after_help = "Examples:
  stegcluster mark photo.jpg --for press --for legal
  stegcluster serve --init
  stegcluster failover-drill --local 3 --iterations 5"
)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    // Boxed, because it is much larger than the other variants.
    Serve(Box<serve::ServeArgs>),
    Stop(stop::StopArgs),
    Status(status::StatusArgs),
    Healthcheck(healthcheck::HealthcheckArgs),
    KillLeader(kill_leader::KillLeaderArgs),
    Members(members::MembersArgs),
    Recover(recover::RecoverArgs),
    StartOver(start_over::StartOverArgs),
    TransferLeader(transfer_leader::TransferLeaderArgs),
    Bench(bench::BenchArgs),
    FailoverDrill(failover_drill::FailoverDrillArgs),
    Embed(embed::EmbedArgs),
    Extract(extract::ExtractArgs),
    Reader(reader::ReaderArgs),
    Capacity(capacity::CapacityArgs),
    Mark(mark::MarkArgs),
    Trace(trace::TraceArgs),
    Init(init::BeginArgs),
    Use(use_ledger::UseArgs),
    Records(records::RecordsArgs),
    Keys(keys::KeysArgs),
    Backup(backup::BackupArgs),
}

// Internal commands, omitted from help, man pages and completions. This is not a doc comment,
// because clap would use it as the binary's description.
#[derive(Debug, Subcommand)]
enum HiddenCommand {
    #[command(hide = true)]
    Generate(reference::GenerateArgs),
    #[command(name = "_freeze", hide = true)]
    Freeze(supervisor::FreezeArgs),
    #[command(name = "_restart", hide = true)]
    Restart(supervisor::RestartArgs),
    #[command(name = "_node", hide = true)]
    Node(on_demand::node::NodeArgs),
}

/// Returns version, commit and target for `--version`. The manual shows only the version, so that
/// it does not change with every commit.
fn version() -> String {
    format!(
        "{} (commit {}, {})",
        env!("CARGO_PKG_VERSION"),
        env!("STEGCLUSTER_COMMIT"),
        env!("STEGCLUSTER_TARGET")
    )
}

/// Parses the command line and runs the subcommand.
pub fn run() -> ExitCode {
    stegcluster_platform::executable::restore_name();
    stegcluster_advice::install();
    if let Some(code) = subprocess::run_if_child() {
        return code;
    }
    match subprocess::own_executable() {
        Ok(executable) => subprocess::enable(executable),
        Err(error) => output::warning(&format!("image decoders will not be isolated: {error}")),
    }
    if stegcluster_platform::IS_SIMULATED {
        output::error(&"this build has a simulated network and disk; rebuild with `cargo build`");
        return ExitCode::FAILURE;
    }
    let mut code = parse_and_run().unwrap_or_else(|error| output::report(None, &error));
    on_demand::release();
    if let Some(error) = destination::take_lost_output() {
        let message = format!("cannot write the result to standard output: {error}");
        code = exit::worst(code, output::fail(exit::FAILED, &message));
    }
    stegcluster_platform::observe::log::flush();
    ExitCode::from(code)
}

/// Makes `command` and its subcommands read each plain path with [`files::parse_path`].
fn with_path_parsers(command: clap::Command) -> clap::Command {
    let with_parser = |arg: Arg| {
        if arg.get_value_parser().type_id() == TypeId::of::<PathBuf>() {
            arg.value_parser(PathBufValueParser::new().map(files::parse_path))
        } else {
            arg
        }
    };
    command.mut_args(with_parser).mut_subcommands(with_path_parsers)
}

/// Makes `command` and its subcommands treat an empty environment variable as unset.
fn without_empty_variables(command: clap::Command) -> clap::Command {
    let without_variable = |arg: Arg| {
        let value = arg.get_env().and_then(std::env::var_os);
        if value.is_some_and(|value| value.is_empty()) { arg.env(None) } else { arg }
    };
    command.mut_args(without_variable).mut_subcommands(without_empty_variables)
}

fn parse_and_run() -> anyhow::Result<exit::Code> {
    let mut command = help::grouped(reference::with_exit_codes(Cli::command())).version(version());
    let first_word = std::env::args_os().nth(1).unwrap_or_default();
    // Clap would suggest a hidden command for a mistyped one.
    if HiddenCommand::has_subcommand(&first_word.to_string_lossy()) {
        command = HiddenCommand::augment_subcommands(command);
    } else {
        command = command.args(global_flags());
    }
    command = without_empty_variables(with_path_parsers(command));
    let matches = match command.try_get_matches_from_mut(std::env::args_os()) {
        Ok(matches) => matches,
        // A usage error, with exit code 2.
        Err(error) if error.use_stderr() => {
            // Clap would repeat an unexpected word, which may be a passphrase.
            if let Some(ContextValue::String(word)) = error.get(ContextKind::InvalidArg)
                && !word.starts_with(['-', '<'])
            {
                image::passphrase::check_no_value()?;
            }
            return Ok(usage::report(&command, &error));
        }
        Err(help) => {
            let text = help.render();
            let has_colour = console::colors_enabled();
            let text = if has_colour { text.ansi().to_string() } else { text.to_string() };
            destination::write_stdout(destination::Content::Text, text.as_bytes());
            return Ok(exit::OK);
        }
    };
    if let Err(error) = check_global_flags(&command, &matches) {
        return Ok(usage::report(&command, &error));
    }
    if can_add_stale(&matches) {
        output::offer_without_quorum("add --stale to read one node's ledger");
    }
    match HiddenCommand::from_arg_matches(&matches) {
        Ok(HiddenCommand::Generate(args)) => reference::generate(&args),
        Ok(HiddenCommand::Freeze(args)) => supervisor::freeze(&args),
        Ok(HiddenCommand::Restart(args)) => supervisor::restart(args),
        Ok(HiddenCommand::Node(args)) => on_demand::node::run(&args, serve::run_on_demand),
        Err(_) => match Cli::from_arg_matches(&matches) {
            Ok(cli) => cli.command.run(),
            Err(error) => Ok(usage::report(&command, &error)),
        },
    }
}

/// Returns the connection flags as clap's global flags. They are hidden: a command that uses one
/// declares it again, which shows it in that command's help. Clap then hands it the value from any
/// position.
fn global_flags() -> Vec<Arg> {
    let declared = ServersArgs::augment_args(clap::Command::default());
    declared.get_arguments().map(|flag| flag.clone().global(true).hide(true).env(None)).collect()
}

/// Rejects a global flag that the command would ignore. Also finds a conflict with a flag that
/// precedes the command's name, which clap does not check.
fn check_global_flags(command: &clap::Command, matches: &ArgMatches) -> Result<(), clap::Error> {
    if let Some((name, inner)) = matches.subcommand() {
        let subcommand = command.find_subcommand(name).expect("clap has matched this name");
        return check_global_flags(subcommand, inner);
    }
    let is_given = |flag: &&Arg| {
        matches.value_source(flag.get_id().as_str()) == Some(ValueSource::CommandLine)
    };
    for flag in command.get_arguments().filter(is_given) {
        if flag.is_global_set() && flag.is_hide_set() {
            let message =
                format!("unexpected argument '--{}' found", flag.get_long().unwrap_or_default());
            return Err(command.clone().error(ErrorKind::UnknownArgument, message));
        }
        if let Some(other) = command.get_arg_conflicts_with(flag).into_iter().find(is_given) {
            let message = format!("the argument '{flag}' cannot be used with '{other}'");
            return Err(command.clone().error(ErrorKind::ArgumentConflict, message));
        }
    }
    Ok(())
}

/// Returns true if the command has `--stale`, and the user has not given it.
fn can_add_stale(matches: &ArgMatches) -> bool {
    match matches.subcommand() {
        Some((_, inner)) => can_add_stale(inner),
        None => matches!(matches.try_get_one::<bool>("stale"), Ok(Some(false))),
    }
}

impl Command {
    fn run(self) -> anyhow::Result<exit::Code> {
        if matches!(self, Self::Serve(_)) {
            return self.dispatch();
        }
        Runner::adopt_lazily(stegcluster_config::runner_of_this_machine);
        interrupt::install()?;
        let is_drill = matches!(self, Self::FailoverDrill(_));
        Ok(match self.dispatch() {
            // A lost record, or a lost report, matters more than the interruption.
            Ok(exit::FAILED) if is_drill => exit::FAILED,
            Ok(code) if interrupt::is_raised() && code != exit::INTERRUPTED => interrupt::report(),
            result => result?,
        })
    }

    fn dispatch(self) -> anyhow::Result<exit::Code> {
        match self {
            Self::Serve(args) => serve::run(&args),
            Self::Stop(args) => stop::run(&args),
            Self::Status(args) => status::run(args),
            Self::Healthcheck(args) => Ok(healthcheck::run(&args)),
            Self::KillLeader(args) => kill_leader::run(args),
            Self::Members(args) => members::run(args),
            Self::Recover(args) => recover::run(&args),
            Self::StartOver(args) => start_over::run(&args),
            Self::TransferLeader(args) => transfer_leader::run(args),
            Self::Bench(args) => bench::run(&args),
            Self::FailoverDrill(args) => failover_drill::run(args),
            Self::Embed(args) => embed::run(&args),
            Self::Extract(args) => extract::run(args),
            Self::Reader(args) => reader::run(&args),
            Self::Capacity(args) => capacity::run(args),
            Self::Mark(args) => mark::run(&args),
            Self::Trace(args) => trace::run(&args),
            Self::Init(args) => init::run(&args),
            Self::Use(args) => use_ledger::run(&args),
            Self::Records(args) => records::run(args),
            Self::Keys(args) => keys::run(&args),
            Self::Backup(args) => backup::run(&args),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stale_is_advised_only_where_it_can_be_added() {
        for (line, expected) in [
            ("stegcluster trace a.png", true),
            ("stegcluster backup create --out a", true),
            ("stegcluster keys list", true),
            ("stegcluster keys list --stale", false),
            ("stegcluster keys rotate", false),
            ("stegcluster kill-leader", false),
        ] {
            let matches = Cli::command().try_get_matches_from(line.split(' ')).unwrap();
            assert_eq!(can_add_stale(&matches), expected, "{line}");
        }
    }
}
