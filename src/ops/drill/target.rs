//! Injects and heals faults in the cluster under test, which is local or remote.

use std::process::Command;
use std::time::Duration;

use stegcluster_api::admin::{Direction, FailRequest, FaultAction, TransferRequest};
use stegcluster_api::cluster::ClusterStatus;
use stegcluster_api::ident::NodeName;
use stegcluster_platform::clock::{self, Instant};

use super::faults::FaultKind;
use super::plan::DrillPlan;
use super::{DrillError, Result};
use crate::client::{Client, ClientError, Interrupt, RetryPolicy, Server, Servers, StopSignal};
use crate::fleet::Fleet;

/// How long a node may take to stop after SIGTERM.
pub(super) const STOP_TIMEOUT: Duration = Duration::from_secs(15);
/// Duration of a disk-full fault: long enough for a failover.
const DISK_FULL_MS: u64 = 2000;
/// A victim counts as down once a status request exceeds this timeout.
const PROBE_TIMEOUT: Duration = Duration::from_millis(100);
/// How long an injected fault may take to bring a node down.
const FAULT_TIMEOUT: Duration = Duration::from_secs(5);

/// Network and disk faults expire after this time, in case the drill is killed.
const FAULT_MS_MAX: u64 = 60_000;

/// When a fault happened.
#[derive(Debug, Clone, Copy)]
pub(super) struct FaultTime {
    /// The start of the fault, normally just before its injection. A remote crash or freeze starts
    /// at the last request that the node responded to. A partition starts when the node confirms the
    /// fault request.
    pub at: Instant,
    /// When the fault took effect. The old leader cannot acknowledge later writes, except after a
    /// leadership transfer or with a slow disk.
    pub effective: Instant,
}

impl FaultTime {
    fn at(at: Instant) -> Self {
        Self { at, effective: at }
    }

    /// Returns the milliseconds from the fault to `at`.
    pub fn ms(self, at: Instant) -> f64 {
        clock::millis(at.saturating_duration_since(self.at))
    }
}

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

    /// Returns true if the node may still be down when [`Self::heal`] returns.
    pub(super) fn recovers_asynchronously(&self, kind: FaultKind) -> bool {
        match kind {
            FaultKind::Crash | FaultKind::Term | FaultKind::DiskFull => true,
            FaultKind::Freeze => matches!(self, Self::Remote(..)),
            _ => false,
        }
    }

    /// Injects a fault into `victim` and returns its time. `direction` applies only to one-way
    /// partitions.
    pub(super) fn inject(
        &mut self,
        client: &Client,
        victim: &FaultTarget,
        kind: FaultKind,
        direction: Direction,
        plan: &DrillPlan,
    ) -> Result<FaultTime> {
        let index = victim.index;
        if let Self::Local(fleet) = self {
            match kind {
                FaultKind::Crash => return Ok(FaultTime::at(fleet.kill(index)?)),
                FaultKind::Term => return Ok(FaultTime::at(fleet.terminate(index)?)),
                FaultKind::Freeze => return Ok(FaultTime::at(fleet.freeze(index)?)),
                _ => {}
            }
        }
        let at = clock::now();
        let freeze = plan.freeze;
        let request =
            |action| FailRequest { duration_ms: Some(FAULT_MS_MAX), ..FailRequest::new(action) };
        let restart_after_ms = plan.downtime.map(|time| time.as_millis() as u64);
        let exit = |action| FailRequest { restart_after_ms, ..FailRequest::new(action) };
        let request = match kind {
            FaultKind::Transfer => {
                let result = client.transfer(&TransferRequest::default());
                return result.map(|_| FaultTime::at(at)).map_err(DrillError::Fault);
            }
            FaultKind::Crash => exit(FaultAction::Crash),
            FaultKind::Term => exit(FaultAction::Term),
            FaultKind::Freeze => {
                let duration_ms = Some(freeze.as_millis() as u64);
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
            // The node may crash before it responds.
            Ok(_) | Err(ClientError::NoResponse { .. }) => {}
            // A node that forwards the request returns 503 if the victim has crashed. `await_down`
            // verifies the crash below.
            Err(ClientError::Rejected { status: 503, .. }) if kind == FaultKind::Crash => {}
            Err(error) => return Err(DrillError::Fault(error)),
        }
        match kind {
            FaultKind::Crash => await_down(client, server, Downtime::Exit, at, FAULT_TIMEOUT),
            FaultKind::Freeze => {
                await_down(client, server, Downtime::Freeze(freeze), at, FAULT_TIMEOUT)
            }
            // The partition starts only when the node responds.
            FaultKind::Isolate | FaultKind::IsolateOneway => Ok(FaultTime::at(clock::now())),
            _ => Ok(FaultTime { at, effective: clock::now() }),
        }
    }

    /// Heals the fault that was injected at `injected`, unless it expires on its own. Returns the
    /// time at which healing started.
    pub(super) fn heal(
        &mut self,
        client: &Client,
        victim: &FaultTarget,
        kind: FaultKind,
        injected: Instant,
    ) -> Result<Instant> {
        let started = clock::now();
        let index = victim.index;
        match (&mut *self, kind) {
            (Self::Local(fleet), FaultKind::Crash) => drop(fleet.start(index)?),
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
                if kind == FaultKind::Term {
                    await_down(client, servers.nth(index), Downtime::Exit, injected, STOP_TIMEOUT)?;
                }
                command.run(victim.name.as_str(), servers.nth(index))?;
            }
            _ => {}
        }
        Ok(started)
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

/// How a fault keeps a node from responding.
#[derive(Debug, Clone, Copy)]
enum Downtime {
    /// The process exits, and a supervisor may start another one.
    Exit,
    /// The process stops for this long.
    Freeze(Duration),
}

impl Downtime {
    /// Checks whether a node that has just sent `status` was down since the time `alive`. If it was,
    /// returns the latest time at which the downtime can have begun.
    fn latest_start(self, status: &ClusterStatus, alive: Instant) -> Option<Instant> {
        let ago = match self {
            Self::Exit => Duration::try_from_secs_f64(status.own()?.uptime_s).ok()?,
            Self::Freeze(length) => length,
        };
        alive.elapsed().checked_sub(ago).map(|delay| alive + delay)
    }
}

/// Waits until the fault that was requested at `requested` has brought `victim` down.
///
/// Normally a probe fails, and the fault starts at the node's last response. But the node may commit
/// writes after that response, so the fault is only certain once the probe has failed.
///
/// On a slow network or a busy machine, one request can outlast the whole downtime, so that no probe
/// fails. Then the next response shows the downtime: it comes from a new process, or after the freeze.
/// A freeze that is shorter than two round trips cannot be told from the network's delay, so its start
/// is only an estimate.
fn await_down(
    client: &Client,
    victim: &Server,
    downtime: Downtime,
    requested: Instant,
    timeout: Duration,
) -> Result<FaultTime> {
    let started = clock::now();
    let mut last_response = started;
    // The node was up after this time, because it responded to a request that was sent then.
    let mut alive = requested;
    while clock::now() < started + timeout {
        let sent = clock::now();
        let Ok(status) = client.status(victim, PROBE_TIMEOUT) else {
            return Ok(FaultTime { at: last_response, effective: clock::now() });
        };
        if let Some(effective) = downtime.latest_start(&status, alive) {
            return Ok(FaultTime { at: alive, effective });
        }
        last_response = clock::now();
        alive = sent;
    }
    Err(DrillError::NotReady(format!("{victim} still responds after the fault")))
}

#[cfg(test)]
mod tests {
    use stegcluster_api::cluster::NodeStatus;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn status_with_uptime(uptime_s: f64) -> ClusterStatus {
        let name: NodeName = "n1".parse().unwrap();
        let own = NodeStatus { uptime_s, ..NodeStatus::unknown(name.clone(), "", "") };
        ClusterStatus { node: Some(name), nodes: vec![own], ..ClusterStatus::default() }
    }

    #[test]
    fn remote_fault_takes_effect_only_when_a_probe_has_failed() {
        let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let servers: Servers = silent.local_addr().unwrap().to_string().parse().unwrap();
        let client = Client::new(servers.clone(), RetryPolicy::default(), StopSignal::new());
        let fault =
            await_down(&client, servers.nth(0), Downtime::Exit, clock::now(), FAULT_TIMEOUT);
        let fault = fault.unwrap();
        assert!(fault.effective - fault.at >= PROBE_TIMEOUT / 2, "{fault:?}");
    }

    #[test]
    fn response_of_a_new_process_shows_an_exit() {
        let alive = clock::now() - 3 * SECOND;
        let exit = Downtime::Exit.latest_start(&status_with_uptime(1.0), alive).unwrap();
        assert!((alive + 2 * SECOND..=clock::now() - SECOND).contains(&exit));
        for uptime_s in [3600.0, -1.0, f64::NAN] {
            assert_eq!(Downtime::Exit.latest_start(&status_with_uptime(uptime_s), alive), None);
        }
    }

    #[test]
    fn late_response_shows_a_freeze() {
        let alive = clock::now() - 3 * SECOND;
        let status = status_with_uptime(1e6);
        let freeze = Downtime::Freeze(SECOND).latest_start(&status, alive).unwrap();
        assert!((alive + 2 * SECOND..=clock::now() - SECOND).contains(&freeze));
        assert_eq!(Downtime::Freeze(3600 * SECOND).latest_start(&status, alive), None);
    }
}
