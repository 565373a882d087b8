//! Lets a command choose its ledger without a request to any node, and words the choice.

use std::path::Path;

use anyhow::{Context as _, Result, bail};
use stegcluster_config::ledger::choice::{self, Choice, NoChoice, Purpose, Reason};
use stegcluster_config::ledger::{Situation, WayBack};
use stegcluster_config::resolve;
use stegcluster_config::{Layer, Source};
use stegcluster_ops::discovery::Cluster;
use stegcluster_platform::step::Runner;

use crate::flags::environment;
use crate::output;

/// Reads the situation of a command whose `--data-dir` has this value.
pub fn situation(data_dir: Option<&Path>) -> Result<Situation> {
    let mut flags = Layer::default();
    if let Some(dir) = data_dir {
        flags.insert(Source::Flag("--data-dir".to_owned()), "data_dir", &dir.to_string_lossy())?;
    }
    let layers = resolve::read_layers(flags, None, environment::variables())?;
    Ok(Situation::read(&layers.given(), &layers.user_dirs, None))
}

/// Chooses the ledger of a command that asks no other machine.
pub fn on_this_machine(situation: &Situation, purpose: Purpose) -> Result<Choice, NoChoice> {
    choice::choose(situation, purpose, |_| false)
}

/// Chooses the ledger of a command that changes its data directories.
///
/// # Errors
/// There is no choice, or another ledger is now where the current one was.
pub fn for_change(situation: &Situation) -> Result<Choice> {
    let choice = on_this_machine(situation, Purpose::Files).context("nothing was changed")?;
    if let Some(replaced @ WayBack::Replaced(_)) = &choice.way_back {
        bail!("nothing was changed: {}", replaced.describe(Runner::current()));
    }
    Ok(choice)
}

/// Says which ledger a command about copies uses, if another one runs on this machine.
pub fn name_ledger(cluster: &Cluster) {
    if cluster.choice.is_beside_another && cluster.choice.reason != Reason::NamedServers {
        output::eprint(&format!("using {}", cluster.ledger_name()));
    }
}

/// Says first what a command about the failover works on, unless that is the current ledger.
pub fn name_target(cluster: &Cluster, as_json: bool) {
    let Some(caveat) = cluster.choice.caveat() else { return };
    let line = format!("target: {caveat}");
    if as_json { output::eprint(&line) } else { output::print(&(line + "\n")) }
}
