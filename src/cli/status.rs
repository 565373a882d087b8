//! `stegcluster status`: asks all nodes at the same time and shows one table, once or as a live
//! view.

use std::io::{self, Write as _};
use std::process::ExitCode;
use std::time::Duration;

use super::discovery::{Cluster, NOT_FOUND};
use super::judge::{Asked, Health, Report, judge};
use super::servers::{ServersArgs, interrupt};
use super::status_table::{Line, render};
use super::term::{Screen, Style};
use super::{exit, output, term};
use crate::tools::client::Stop;

/// The width of the output without `--wide`, in columns.
const WIDTH: usize = 80;

/// Show the cluster: who leads, who is up, and how many nodes it can still lose
///
/// Finds the members, asks all of them, and waits at most --timeout-ms for each. The information
/// about a node comes from the node itself, if it answers. Contradictions between nodes are listed
/// below the table. The output fits 80 columns; --wide shows more.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  stegcluster status
  stegcluster status --watch
  stegcluster status --servers 10.0.0.1:8081 --wide
  stegcluster status --json | jq .leader_id")]
pub struct StatusArgs {
    #[command(flatten)]
    servers: ServersArgs,
    /// Keep showing the status until q or Ctrl-C is pressed
    #[arg(long, short, conflicts_with = "json")]
    watch: bool,
    /// With --watch: milliseconds between two updates
    #[arg(long, value_name = "MS", default_value_t = 500, requires = "watch")]
    interval_ms: u64,
    /// Show all columns, however wide the table gets
    #[arg(long, conflicts_with = "json")]
    wide: bool,
    /// Print JSON instead of the table
    #[arg(long)]
    json: bool,
    /// Milliseconds to wait for each server
    #[arg(long, value_name = "MS", default_value_t = 1000)]
    timeout_ms: u64,
}

/// Prints the status as a table or as JSON, or keeps showing it.
///
/// # Errors
/// The configuration file is wrong, or the terminal failed.
pub fn run(args: StatusArgs) -> anyhow::Result<ExitCode> {
    let seeds = args.servers.seeds()?;
    let timeout = Duration::from_millis(args.timeout_ms);
    if args.watch {
        let mut known: Option<Cluster> = None;
        let mut look = || {
            // Begin with the members that responded last time, because the seed may fail.
            let again = known.take().map(|it| it.refresh(timeout)).filter(Cluster::responds);
            let cluster = again.unwrap_or_else(|| seeds.discover(timeout));
            let report = report(&cluster);
            known = Some(cluster).filter(Cluster::responds);
            report
        };
        return watch(&mut look, &interrupt()?.clean, &args);
    }
    let report = report(&seeds.discover(timeout).settled(timeout));
    if args.json {
        output::print(&output::json(&report)?);
    } else {
        let lines = render(&report, args.width());
        lines.iter().for_each(|(line, style)| output::print(&(term::styled(line, *style) + "\n")));
        for error in &report.errors {
            output::say(
                &term::wrapped(&format!("stegcluster: {error}"), args.width(), 2).join("\n"),
            );
        }
    }
    Ok(ExitCode::from(code(report.health)))
}

impl StatusArgs {
    fn width(&self) -> usize {
        if self.wide { usize::MAX } else { term::columns().unwrap_or(WIDTH).min(WIDTH) }
    }
}

fn code(health: Health) -> u8 {
    match health {
        Health::Healthy => exit::OK,
        Health::Degraded => exit::DEGRADED,
        Health::NoQuorum => exit::NO_QUORUM,
        Health::Conflict => exit::CONFLICT,
        Health::Unreachable => exit::UNREACHABLE,
    }
}

fn report(cluster: &Cluster) -> Report {
    let failures = cluster.failures.iter().map(|(_, error)| Err(error.clone()));
    let asked: Vec<Asked> = cluster.statuses().cloned().map(Ok).chain(failures).collect();
    let mut report = judge(&asked);
    if cluster.is_absent() {
        report.errors.push(NOT_FOUND.to_owned());
    } else if let (Health::Conflict, Err(error)) = (report.health, cluster.status()) {
        report.errors.push(error.to_string());
    }
    report
}

/// Shows one report after the other, until `stop` trips, q is pressed, or the reader of the pipe
/// has closed it.
fn watch(
    look: &mut dyn FnMut() -> Report,
    stop: &Stop,
    args: &StatusArgs,
) -> anyhow::Result<ExitCode> {
    let every = Duration::from_millis(args.interval_ms);
    let screen = term::columns().is_some().then(Screen::open).transpose()?;
    loop {
        let report = look();
        let over = match &screen {
            Some(screen) => {
                screen.show(&live(&report, screen.size().0.min(args.width())))?;
                screen.quits_within(every, stop)
            }
            None => print_all(&report, args.width()).is_err() || stop.wait(every),
        };
        if over {
            return Ok(ExitCode::from(code(report.health)));
        }
    }
}

fn live(report: &Report, columns: usize) -> Vec<Line> {
    let mut lines = render(report, columns);
    lines.push((String::new(), Style::Plain));
    for error in &report.errors {
        lines.extend(term::wrapped(error, columns, 2).into_iter().map(|line| (line, Style::Bad)));
    }
    lines.push(("q quits".to_owned(), Style::Faint));
    lines
}

/// Prints the whole table and an empty line, for a file or `grep`.
fn print_all(report: &Report, width: usize) -> io::Result<()> {
    let mut stdout = io::stdout().lock();
    for (line, _) in render(report, width) {
        writeln!(stdout, "{}", output::harmless(&line))?;
    }
    writeln!(stdout)
}

#[cfg(test)]
#[path = "status_tests.rs"]
mod tests;
