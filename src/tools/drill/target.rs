//! The cluster that a drill runs on, local or remote. This module causes the faults there, and ends
//! them.

use std::process::Command;
use std::time::Duration;

use super::DrillError;
use super::faults::FaultKind;
use super::plan::DrillPlan;
use crate::api::cluster::{Direction, FailRequest, FaultAction, TransferRequest};
use crate::clock::{self, Instant};
use crate::ident::NodeName;
use crate::tools::client::{Client, ClientError, Patience, Server, Servers, Stop};
use crate::tools::fleet::Fleet;

/// How long a node may take to stop after SIGTERM.
pub(super) const STOP_MAX: Duration = Duration::from_secs(15);
/// A full disk has space again after this time. This is long enough for a new leader to take over.
const FULL_MS: u64 = 2000;
/// A node that was told to fail counts as failed if it does not answer within this time.
const SILENT_AFTER: Duration = Duration::from_millis(100);
/// How long a node may go on answering after it was told to fail.
const FAIL_MAX: Duration = Duration::from_secs(5);

/// Network and disk faults end by themselves after this time, in case the drill is killed.
const FAULT_MS_MAX: u64 = 60_000;

/// When a fault happened.
#[derive(Debug, Clone, Copy)]
pub(super) struct Timing {
    /// Just before the fault. If a remote node crashes or freezes: the time of its last answer.
    /// If a node is isolated: the time at which it confirmed that.
    pub at: Instant,
    /// The old leader cannot acknowledge a write that is sent after this moment. Exceptions: after
    /// a planned hand-over and with a slow disk, the old leader still works.
    pub effective: Instant,
}

impl Timing {
    fn at(at: Instant) -> Self {
        Self { at, effective: at }
    }
}

/// The cluster that the drill runs on.
#[derive(Debug)]
pub enum Ground {
    /// Processes that the drill starts, kills and restarts itself.
    Local(Box<Fleet>),
    /// A running cluster. The drill causes faults through `/admin/fail`. Stopped nodes are started
    /// again by themselves, by their supervisor, or by the given command.
    Remote(Servers, Option<RestartCommand>),
}

/// A shell command that starts a node again. The variables `STEGCLUSTER_NODE`, `STEGCLUSTER_HOST`
/// and `STEGCLUSTER_PORT` tell it which node.
#[derive(Debug, Clone)]
pub struct RestartCommand(pub String);

impl RestartCommand {
    fn run(&self, node: &str, server: &Server) -> Result<(), DrillError> {
        let (host, port) = server.address().rsplit_once(':').unwrap_or((server.address(), ""));
        let mut shell = Command::new("sh");
        shell.args(["-c", &self.0]).env("STEGCLUSTER_NODE", node);
        shell.env("STEGCLUSTER_HOST", host).env("STEGCLUSTER_PORT", port);
        let failed = |cause: String| DrillError::RestartCommand { node: node.to_owned(), cause };
        let output = shell.output().map_err(|error| failed(error.to_string()))?;
        if output.status.success() {
            return Ok(());
        }
        let said = String::from_utf8_lossy(&output.stderr);
        Err(failed(format!("{}: {}", output.status, said.trim())))
    }
}

/// The node that a fault hits.
#[derive(Debug, Clone)]
pub(super) struct Victim {
    pub name: NodeName,
    /// Index in the list of servers.
    pub number: usize,
}

impl Ground {
    pub fn servers(&self) -> &Servers {
        match self {
            Self::Local(fleet) => fleet.servers(),
            Self::Remote(servers, _) => servers,
        }
    }

    /// Returns the name of the fault in the report.
    pub fn word(&self, kind: FaultKind) -> &'static str {
        match (self, kind) {
            (Self::Local(_), FaultKind::Crash) => "sigkill",
            (Self::Local(_), FaultKind::Term) => "sigterm",
            (Self::Local(_), FaultKind::Freeze) => "sigstop",
            (_, kind) => kind.word(),
        }
    }

    /// Checks that this cluster supports each of the faults `kinds`.
    ///
    /// # Errors
    /// [`DrillError::LocalOnly`] for the first fault that needs local nodes.
    pub fn can(&self, kinds: &[FaultKind]) -> Result<(), DrillError> {
        let local =
            |kind: &&FaultKind| matches!(kind, FaultKind::KillBothFollowers | FaultKind::Wipe);
        match (self, kinds.iter().find(local)) {
            (Self::Remote(..), Some(kind)) => Err(DrillError::LocalOnly(*kind)),
            _ => Ok(()),
        }
    }

    /// Returns true if the drill can learn only from the node's first answer that the node is back
    /// after this fault.
    pub(super) fn returns_unannounced(&self, kind: FaultKind) -> bool {
        match kind {
            FaultKind::Crash | FaultKind::Term | FaultKind::DiskFull => true,
            FaultKind::Freeze => matches!(self, Self::Remote(..)),
            _ => false,
        }
    }

    /// Causes the fault on `victim` and returns when it happened. `way` matters only for faults
    /// that cut one direction.
    pub(super) fn inflict(
        &mut self,
        client: &Client,
        victim: &Victim,
        kind: FaultKind,
        way: Direction,
        plan: &DrillPlan,
    ) -> Result<Timing, DrillError> {
        let number = victim.number;
        if let Self::Local(fleet) = self {
            match kind {
                FaultKind::Crash => return Ok(Timing::at(fleet.kill(number)?)),
                FaultKind::Term => return Ok(Timing::at(fleet.terminate(number)?)),
                FaultKind::Freeze => return Ok(Timing::at(fleet.freeze(number)?)),
                _ => {}
            }
        }
        let at = clock::now();
        let freeze = plan.freeze;
        let request =
            |action| FailRequest { duration_ms: Some(FAULT_MS_MAX), ..FailRequest::new(action) };
        let restart_after_ms = plan.downtime.map(|time| time.as_millis() as u64);
        let ending = |action| FailRequest { restart_after_ms, ..FailRequest::new(action) };
        let request = match kind {
            FaultKind::Transfer => {
                let handed = client.transfer(&TransferRequest::default());
                return handed.map(|_| Timing::at(at)).map_err(DrillError::Fault);
            }
            FaultKind::Crash => ending(FaultAction::Crash),
            FaultKind::Term => ending(FaultAction::Term),
            FaultKind::Freeze => {
                let duration_ms = Some(freeze.as_millis() as u64);
                FailRequest { duration_ms, ..request(FaultAction::Freeze) }
            }
            FaultKind::Isolate => request(FaultAction::Isolate),
            FaultKind::IsolateOneway => {
                FailRequest { direction: Some(way), ..request(FaultAction::Isolate) }
            }
            FaultKind::DiskSlow => request(FaultAction::DiskSlow),
            FaultKind::DiskFull => {
                FailRequest { duration_ms: Some(FULL_MS), ..request(FaultAction::DiskFull) }
            }
            FaultKind::KillBothFollowers | FaultKind::RollingRestart | FaultKind::Wipe => {
                return Err(DrillError::LocalOnly(kind));
            }
        };
        let server = self.servers().nth(number);
        match client.fail(&victim.name, server, request) {
            // A crash may leave no time to answer.
            Ok(_) | Err(ClientError::NoAnswer { .. }) => {}
            // Then the forwarding node reports 503. The wait below verifies the crash.
            Err(ClientError::Refused { status: 503, .. }) if kind == FaultKind::Crash => {}
            Err(error) => return Err(DrillError::Fault(error)),
        }
        match kind {
            // The node froze before it could answer, and by now it runs again.
            FaultKind::Freeze if at.elapsed() >= freeze => {
                Ok(Timing { at, effective: at + SILENT_AFTER })
            }
            FaultKind::Crash | FaultKind::Freeze => await_silence(client, server, FAIL_MAX),
            // The node works on while it authorises the request, and cuts its links as it responds.
            FaultKind::Isolate | FaultKind::IsolateOneway => Ok(Timing::at(clock::now())),
            _ => Ok(Timing { at, effective: clock::now() }),
        }
    }

    /// Ends the fault, unless the fault ends by itself. Returns the time just before.
    pub(super) fn relieve(
        &mut self,
        client: &Client,
        victim: &Victim,
        kind: FaultKind,
    ) -> Result<Instant, DrillError> {
        let (begun, number) = (clock::now(), victim.number);
        match (&mut *self, kind) {
            (Self::Local(fleet), FaultKind::Crash) => drop(fleet.start(number)?),
            (Self::Local(fleet), FaultKind::Term) => {
                if !fleet.await_exit(number, STOP_MAX)? {
                    let node = fleet.name(number).to_string();
                    return Err(DrillError::BadStop { node, within: STOP_MAX });
                }
                fleet.start(number)?;
            }
            (Self::Local(fleet), FaultKind::Freeze) => drop(fleet.thaw(number)?),
            (ground, FaultKind::Isolate | FaultKind::IsolateOneway | FaultKind::DiskSlow) => {
                let server = ground.servers().nth(number);
                // Use a new client, so that the fault ends even after a second Ctrl-C.
                let client =
                    Client::new(ground.servers().clone(), Patience::default(), Stop::new());
                client.restore(&victim.name, server).map_err(DrillError::Fault)?;
            }
            (Self::Remote(servers, Some(command)), FaultKind::Crash | FaultKind::Term) => {
                if kind == FaultKind::Term {
                    await_silence(client, servers.nth(number), STOP_MAX)?;
                }
                command.run(victim.name.as_str(), servers.nth(number))?;
            }
            _ => {}
        }
        Ok(begun)
    }

    /// Returns the local nodes, for a fault that works only with local nodes.
    pub(super) fn fleet(&mut self, kind: FaultKind) -> Result<&mut Fleet, DrillError> {
        match self {
            Self::Local(fleet) => Ok(fleet),
            Self::Remote(..) => Err(DrillError::LocalOnly(kind)),
        }
    }

    /// Ends all faults of these `kinds` that any node still has. Starts local nodes that do not
    /// run.
    pub(super) fn relieve_all(
        &mut self,
        client: &Client,
        nodes: &[Victim],
        kinds: &[FaultKind],
    ) -> Result<(), DrillError> {
        if let Self::Local(fleet) = self {
            // Ignore errors: a process that does not run is not frozen.
            (0..fleet.len()).for_each(|number| drop(fleet.thaw(number)));
            fleet.start_all()?;
        }
        if kinds.iter().any(|kind| kind.cuts_off() || *kind == FaultKind::DiskSlow) {
            // Ignore errors: a node that is down lost its fault with its process.
            for node in nodes {
                drop(client.restore(&node.name, self.servers().nth(node.number)));
            }
        }
        Ok(())
    }
}

/// Waits until the victim stops answering. Returns the time of its last answer as the time of
/// the fault.
fn await_silence(client: &Client, victim: &Server, within: Duration) -> Result<Timing, DrillError> {
    let asked = clock::now();
    let mut answered = asked;
    while clock::now() < asked + within {
        match client.status(victim, SILENT_AFTER) {
            Ok(_) => answered = clock::now(),
            Err(_) => return Ok(Timing::at(answered)),
        }
    }
    Err(DrillError::NotReady(format!("{victim} was told to fail and still answers")))
}
