//! `stegcluster serve --restart`: stops the node that has the data directory, once the new settings
//! have proved usable.

use anyhow::{Result, ensure};
use stegcluster_config::resolve::ResolvedConfig;
use stegcluster_config::stored::inspect;
use stegcluster_ops::running_node::RunningNode;
use stegcluster_platform::step::{NodeRef, Runner, Step};
use stegcluster_server::node::preflight;

/// Stops the node that runs in the data directory of `resolved`, if there is one.
///
/// # Errors
/// The new node could not start, or the old one is not ours to stop. It then still runs.
pub(super) fn stop_old_node(resolved: &ResolvedConfig) -> Result<()> {
    let config = &resolved.config;
    ensure!(
        Runner::current() != Runner::Systemd,
        "nothing was stopped, because systemd runs the node with these settings; {}",
        Step::Restart(NodeRef::named(&config.id))
    );
    let old = RunningNode::in_dir(&config.data_dir)?;
    if let Some(old) = &old {
        old.check_runner(Step::Restart)?;
        old.check_files()?;
    } else if !inspect(&config.data_dir).has_member() {
        // A user without a node means that of the service.
        let mut services =
            RunningNode::all().into_iter().filter(|it| it.runner() == Runner::Systemd);
        services.try_for_each(|service| service.check_runner(Step::Restart))?;
    }
    resolved.check_start()?;
    super::check_owner(config)?;
    preflight::check(config, old.as_ref().map(RunningNode::port))?;
    Ok(old.as_ref().map_or(Ok(()), RunningNode::stop)?)
}
