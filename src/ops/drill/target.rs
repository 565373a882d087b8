//! Injects and heals faults in the cluster under test, which is local or remote.

use std::process::Command;
use std::time::Duration;

use stegcluster_api::admin::{Direction, FailRequest, FaultAction, TransferRequest};
use stegcluster_api::cluster::NodeStatus;
use stegcluster_api::ident::NodeName;
use stegcluster_platform::clock::{self, Instant};

use super::faults::FaultKind;
use super::plan::DrillPlan;
use super::{DrillError, Result};
use crate::client::{Client, ClientError, Interrupt, RetryPolicy, Server, Servers, StopSignal};
use crate::fleet::{Fleet, poll_until};

/// How long a node may take to stop after SIGTERM.
const STOP_TIMEOUT: Duration = Duration::from_secs(15);
/// Duration of a disk-full fault: long enough for a failover.
const DISK_FULL_MS: u64 = 2000;
pub(super) const STATUS_TIMEOUT: Duration = Duration::from_secs(1);

/// Network and disk faults expire after this time, in case the drill is killed.
const FAULT_MS_MAX: u64 = 60_000;

/// The cluster that the drill runs on.
#[derive(Debug)]
pub enum DrillTarget {
    /// Processes that the drill starts, kills and restarts itself.
    Local(Box<Fleet>),
    /// A running cluster, with faults injected through `/admin/faults`. Stopped nodes restart on
    /// their own, through a supervisor, or through the given command.
    Remote(Servers, Option<RestartCommand>),
}

/// A shell command that restarts the node given by `STEGCLUSTER_NODE`, `STEGCLUSTER_HOST` and
/// `STEGCLUSTER_PORT`.
#[derive(Debug, Clone)]
pub struct RestartCommand(pub String);

impl RestartCommand {
    fn run(&self, node: &str, server: &Server) -> Result<()> {
        let (host, port) = server.address().rsplit_once(':').unwrap_or((server.address(), ""));
        let mut shell = Command::new("sh");
        shell.args(["-c", &self.0]).env("STEGCLUSTER_NODE", node);
        shell.env("STEGCLUSTER_HOST", host).env("STEGCLUSTER_PORT", port);
        let failed = |cause: String| DrillError::RestartCommand { node: node.to_owned(), cause };
        let output = shell.output().map_err(|error| failed(error.to_string()))?;
        if output.status.success() {
            return Ok(());
        }
        let stderr = String::from_utf8_lossy(&output.stderr);
        Err(failed(format!("{}: {}", output.status, stderr.trim())))
    }
}

/// The node into which a fault is injected.
#[derive(Debug, Clone)]
pub(super) struct FaultTarget {
    pub name: NodeName,
    /// Index in the list of servers.
    pub index: usize,
}

impl DrillTarget {
    /// Returns the client addresses of the nodes.
    pub fn servers(&self) -> &Servers {
        match self {
            Self::Local(fleet) => fleet.servers(),
            Self::Remote(servers, _) => servers,
        }
    }

    /// Returns a client with its own connections to the nodes.
    pub(super) fn client(&self, stop: &StopSignal) -> Client {
        let servers = match self {
            Self::Local(fleet) => fleet.admin_servers(),
            Self::Remote(servers, _) => servers.clone(),
        };
        Client::new(servers, RetryPolicy::default(), stop.clone())
    }

    /// Like [`Self::client`], for the drill's own test run. Only a second Ctrl-C stops its requests.
    pub(super) fn test_client(&self, plan: &DrillPlan, interrupt: &Interrupt) -> Client {
        self.client(&interrupt.forced).with_test_run(&plan.test_run)
    }

    /// Checks that this cluster supports each of the faults `kinds`.
    ///
    /// # Errors
    /// [`DrillError::LocalOnly`] for the first fault that needs local nodes.
    pub fn check_supported(&self, kinds: &[FaultKind]) -> Result<()> {
        let local =
            |kind: &&FaultKind| matches!(kind, FaultKind::KillBothFollowers | FaultKind::Wipe);
        match (self, kinds.iter().find(local)) {
            (Self::Remote(..), Some(kind)) => Err(DrillError::LocalOnly(*kind)),
            _ => Ok(()),
        }
    }

    /// Injects a fault into `victim` and returns when it begins. Returns `None` if the node's response was
    /// lost. `direction` applies only to one-way partitions.
    pub(super) fn inject(
        &mut self,
        client: &Client,
        victim: &FaultTarget,
        kind: FaultKind,
        direction: Direction,
        plan: &DrillPlan,
    ) -> Result<Option<Instant>> {
        let index = victim.index;
        if let Self::Local(fleet) = self {
            match kind {
                FaultKind::Crash => return Ok(Some(fleet.kill(index)?)),
                FaultKind::Term => return Ok(Some(fleet.terminate(index)?)),
                FaultKind::Freeze => return Ok(Some(fleet.freeze(index)?)),
                _ => {}
            }
        }
        let request =
            |action| FailRequest { duration_ms: Some(FAULT_MS_MAX), ..FailRequest::new(action) };
        let restart_after_ms = plan.downtime.map(|time| time.as_millis() as u64);
        let exit = |action| FailRequest { restart_after_ms, ..FailRequest::new(action) };
        let request = match kind {
            FaultKind::Transfer => {
                // The response comes only when the transfer is over.
                let requested = clock::now();
                let result = client.transfer(&TransferRequest::default());
                return result.map(|_| Some(requested)).map_err(DrillError::Fault);
            }
            FaultKind::Crash => exit(FaultAction::Crash),
            FaultKind::Term => exit(FaultAction::Term),
            FaultKind::Freeze => {
                let duration_ms = Some(plan.freeze.as_millis() as u64);
                FailRequest { duration_ms, ..request(FaultAction::Freeze) }
            }
            FaultKind::Isolate => request(FaultAction::Isolate),
            FaultKind::IsolateOneway => {
                FailRequest { direction: Some(direction), ..request(FaultAction::Isolate) }
            }
            FaultKind::DiskSlow => request(FaultAction::DiskSlow),
            FaultKind::DiskFull => {
                FailRequest { duration_ms: Some(DISK_FULL_MS), ..request(FaultAction::DiskFull) }
            }
            FaultKind::KillBothFollowers | FaultKind::RollingRestart | FaultKind::Wipe => {
                return Err(DrillError::LocalOnly(kind));
            }
        };
        let server = self.servers().nth(index);
        match client.fail(&victim.name, server, request) {
            Ok(response) => {
                let acts_after = response.acts_after_ms.map(Duration::from_millis);
                Ok(acts_after.and_then(|delay| clock::now().checked_add(delay)))
            }
            // The node may fail before its response arrives. A node that forwards the request then
            // returns 503.
            Err(ClientError::NoResponse { .. } | ClientError::Rejected { status: 503, .. }) => {
                Ok(None)
            }
            Err(error) => Err(DrillError::Fault(error)),
        }
    }

    /// Heals the fault that was requested at `requested`, unless it expires on its own.
    pub(super) fn heal(
        &mut self,
        client: &Client,
        victim: &FaultTarget,
        kind: FaultKind,
        requested: Instant,
    ) -> Result<()> {
        let index = victim.index;
        match (&mut *self, kind) {
            (Self::Local(fleet), FaultKind::Crash) => fleet.start(index)?,
            (Self::Local(fleet), FaultKind::Term) => {
                if !fleet.await_exit(index, STOP_TIMEOUT)? {
                    let node = fleet.name(index).to_string();
                    return Err(DrillError::UncleanStop { node, timeout: STOP_TIMEOUT });
                }
                fleet.start(index)?;
            }
            (Self::Local(fleet), FaultKind::Freeze) => drop(fleet.thaw(index)?),
            (target, FaultKind::Isolate | FaultKind::IsolateOneway | FaultKind::DiskSlow) => {
                let server = target.servers().nth(index);
                // Use a new client, so that healing works even after a second Ctrl-C.
                let client = target.client(&StopSignal::new());
                client.restore(&victim.name, server).map_err(DrillError::Fault)?;
            }
            (Self::Remote(servers, Some(command)), FaultKind::Crash | FaultKind::Term) => {
                await_exit(client, victim, requested)?;
                command.run(victim.name.as_str(), servers.nth(index))?;
            }
            _ => {}
        }
        Ok(())
    }

    /// Returns the local nodes, for a fault that works only with local nodes.
    pub(super) fn fleet(&mut self, kind: FaultKind) -> Result<&mut Fleet> {
        match self {
            Self::Local(fleet) => Ok(fleet),
            Self::Remote(..) => Err(DrillError::LocalOnly(kind)),
        }
    }

    /// Heals any remaining faults of these `kinds`, and restarts stopped local nodes.
    pub(super) fn heal_all(
        &mut self,
        client: &Client,
        nodes: &[FaultTarget],
        kinds: &[FaultKind],
    ) -> Result<()> {
        if let Self::Local(fleet) = self {
            // Ignore errors: an exited process needs no thawing.
            (0..fleet.len()).for_each(|index| drop(fleet.thaw(index)));
            fleet.start_all()?;
        }
        if kinds.iter().any(|kind| kind.is_partition() || *kind == FaultKind::DiskSlow) {
            // Ignore errors: injected faults do not survive a node's exit.
            for node in nodes {
                drop(client.restore(&node.name, self.servers().nth(node.index)));
            }
        }
        Ok(())
    }
}

/// Waits until the process that `victim` had at the time `requested` no longer responds.
fn await_exit(client: &Client, victim: &FaultTarget, requested: Instant) -> Result<()> {
    let has_exited = || match client.status(client.servers().nth(victim.index), STATUS_TIMEOUT) {
        Ok(status) => status.own().is_some_and(|own| started_after(own, requested)).then_some(()),
        Err(_) => Some(()),
    };
    poll_until(clock::now() + STOP_TIMEOUT, &StopSignal::new(), has_exited).ok_or_else(|| {
        DrillError::UncleanStop { node: victim.name.to_string(), timeout: STOP_TIMEOUT }
    })
}

/// Returns true if the node's process started after `time`.
pub(super) fn started_after(node: &NodeStatus, time: Instant) -> bool {
    node.uptime_s <= time.elapsed().as_secs_f64()
}
