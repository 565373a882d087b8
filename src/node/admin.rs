//! Carries out operators' orders. Injected faults are implemented here, on the node that should
//! fail. Only the leader can change the leader or the members, so the other nodes pass such orders
//! on to the leader. Begin with [`operate`].

use std::process::Command;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use itertools::Itertools as _;
use rustix::process::{Signal, getpid, kill_process};
use tokio::sync::{mpsc, watch};

use super::Replica;
use super::restart::{RestartRequest, start_again_after};
use crate::api::cluster::{
    Direction, FailRequest, FaultAction, FormRequest, MembersAction, MembersRequest,
    TransferRequest,
};
use crate::clock;
use crate::consensus::bootstrap::FormationError;
use crate::consensus::peer::link::{Lane, Link};
use crate::consensus::peer::routes::{Admit, Refusal, Routes};
use crate::consensus::raft::{Consensus, HandOverError, MembersError};
use crate::host::net::faults::Target;
use crate::http::PauseGate;
use crate::ident::{NodeName, TokenName};
use crate::observe::events::Change;
use crate::service::admin::{Done, OperateError, OperateJob, Operation, Operator};

/// The route for orders that are meant for this node. Injected network faults do not stop them,
/// because an order may end such a fault.
const ORDER: &str = "/node/order";
/// A node that takes longer to answer is frozen or gone.
const ORDER_MAX: Duration = Duration::from_secs(2);
/// The route for orders that only the leader can carry out.
const LEADER_ORDER: &str = "/node/leader-order";
/// How long the leader may take. A hand-over takes a few seconds at most, a change of members
/// longer.
const TRANSFER_MAX: Duration = Duration::from_secs(6);
const MEMBERS_MAX: Duration = Duration::from_secs(65);
/// How long a node waits for a leader, and the pause between attempts.
const LEADER_MAX: Duration = Duration::from_secs(3);
const LEADER_PAUSE: Duration = Duration::from_millis(20);

/// How many orders may be carried out at the same time. A change of members may take a minute, and
/// must not delay the end of a fault.
const AT_ONCE_MAX: usize = 16;

/// Time for the answer to reach the operator before the process ends or freezes.
const ANSWER_TIME: Duration = Duration::from_millis(20);
const FREEZE_DEFAULT_MS: u64 = 2000;
const SLOW_DEFAULT_MS: u64 = 800;
/// How long a simulated full disk lasts by default. It must end by itself, because a node with a
/// full disk stops serving and accepts no orders.
const FULL_DEFAULT_MS: u64 = 5000;
/// Longest freeze, simulated full disk and delay of a write. Other faults may last longer.
const FAULT_MS_MAX: u64 = 600_000;

/// An order between nodes, and the name of the token that authorised it.
type Order = (Operation, Option<TokenName>);
type Answer = Result<Done, OperateError>;

/// A part of the node that can have faults. All faults of one part end together.
#[derive(Debug, Clone, Copy)]
enum Area {
    Clients,
    Peers,
    Disk,
}

/// The parts of the node that orders act on. Clones share their state.
#[derive(Clone)]
pub struct Parts {
    core: Replica,
    pause: PauseGate,
    restart: RestartRequest,
    /// For each [`Area`], reports new orders. They replace the planned end of earlier faults.
    newer: [watch::Sender<()>; 3],
}

/// Adds the routes on which this node takes orders that other nodes pass on.
pub fn mount(routes: &mut Routes, core: &Replica, operator: &Operator) {
    let (me, operator) = (core.config.id.clone(), operator.clone());
    routes.json(ORDER, Admit::Members, move |envelope, (operation, by): Order| {
        let (me, operator) = (me.clone(), operator.clone());
        async move {
            // Never pass an order on twice: misconfigured nodes could send it back and forth for
            // ever.
            if operation.node() != Some(&me) {
                return Ok(Err(OperateError::Refused(format!("this node is {me}"))));
            }
            tracing::info!(peer = %envelope.from, "received an order for this node");
            Ok::<Answer, _>(operator.operate(operation, by).await)
        }
    });
    routes.let_past_gate(ORDER);
    let core = core.clone();
    routes.json(LEADER_ORDER, Admit::Members, move |envelope, operation: Operation| {
        let core = core.clone();
        async move {
            let consensus =
                core.late.get().ok_or_else(|| Refusal::unavailable("still starting"))?;
            tracing::info!(peer = %envelope.from, "received an order for the leader");
            Ok::<Answer, _>(lead(&core, consensus, &operation).await)
        }
    });
}

/// Carries out orders until the node stops.
pub async fn operate(parts: Parts, mut jobs: mpsc::Receiver<OperateJob>) {
    let jobs = stream::poll_fn(move |task| jobs.poll_recv(task));
    jobs.for_each_concurrent(AT_ONCE_MAX, |job| parts.carry_out(job)).await;
}

/// Sends an order to another node, called `name`, and returns that node's answer.
async fn pass_on<O: serde::Serialize>(
    link: &Link,
    name: &NodeName,
    path: &str,
    order: &O,
    within: Duration,
) -> Answer {
    let answer = link.call::<_, Answer>(path, order, within).await;
    answer.unwrap_or_else(|error| {
        // The order may still arrive, for example at a node that was frozen.
        Err(OperateError::Unavailable(format!("{name} did not confirm the order: {error}")))
    })
}

/// Carries out an order that only the leader can carry out, or passes it on to the leader. If there
/// is no leader, waits up to [`LEADER_MAX`] for one.
async fn at_leader(core: &Replica, operation: &Operation, within: Duration) -> Answer {
    let Some(consensus) = core.late.get() else {
        let reason = "this node does not belong to a cluster yet";
        return Err(OperateError::Unavailable(reason.to_owned()));
    };
    let until = clock::now() + LEADER_MAX;
    loop {
        let mut answer = lead(core, consensus, operation).await;
        let view = consensus.view();
        let leader = view.leader_member().filter(|leader| leader.raft_id != consensus.me());
        if let (Err(OperateError::NotLeader), Some(leader)) = (&answer, leader) {
            let link = core.links.to_member(leader.raft_id, &leader.raft_addr, Lane::Service);
            answer = pass_on(&link, &leader.name, LEADER_ORDER, operation, within).await;
        }
        match answer {
            // The leader is changing, or this node has not heard of the new one yet.
            Err(OperateError::NotLeader) if clock::now() < until => {
                tokio::time::sleep(LEADER_PAUSE).await;
            }
            answer => return answer,
        }
    }
}

/// Carries out an order for the leader, if this node leads.
async fn lead(core: &Replica, consensus: &Consensus, operation: &Operation) -> Answer {
    match operation {
        Operation::TransferLeader(request) => transfer(core, consensus, request).await,
        Operation::Members(MembersRequest { action: MembersAction::Remove, node }) => {
            consensus.remove(node).await?;
            Ok(format!("{node} was removed").into())
        }
        Operation::Members(MembersRequest { action: MembersAction::Promote, node }) => {
            consensus.promote(node).await?;
            Ok(format!("{node} is a voter").into())
        }
        Operation::Fail(_) | Operation::Restore(_) | Operation::Form(_) => {
            Err(OperateError::Refused("this order is not for the leader".to_owned()))
        }
    }
}

async fn transfer(core: &Replica, consensus: &Consensus, request: &TransferRequest) -> Answer {
    let handed = consensus.hand_over(request.to.as_ref()).await.inspect_err(|error| {
        if *error != HandOverError::NotLeader {
            tracing::warn!(cause = %error, "leadership was not handed over as asked");
        }
    })?;
    let (from, to, term) = (&handed.old_leader, &handed.new_leader, handed.term);
    let sentence = if from == to {
        format!("{to} leads already, in term {term}")
    } else {
        core.tell_handed_over(&handed, "an operator asked");
        format!("{from} handed over to {to}, the leader of term {term}")
    };
    Ok(Done { sentence, transfer: Some(handed), by: None })
}

/// Forms the cluster without some of the configured nodes.
async fn form(core: &Replica, request: &FormRequest) -> Answer {
    let without = request.without.iter().join(", ");
    match core.formation().form_without(&request.without).await {
        Ok(()) => Ok(format!(
            "a cluster was formed without {without}; if {without} has records of an older cluster, \
             the new cluster cannot read them"
        )
        .into()),
        Err(FormationError::Refused(reason)) => Err(OperateError::Refused(reason)),
        Err(error) => Err(OperateError::Unavailable(error.to_string())),
    }
}

impl From<HandOverError> for OperateError {
    fn from(error: HandOverError) -> Self {
        match error {
            HandOverError::NotLeader => Self::NotLeader,
            // Repeating the order cannot help.
            HandOverError::NoSuchVoter { .. } => Self::Refused(error.to_string()),
            other => Self::Unavailable(other.to_string()),
        }
    }
}

impl From<MembersError> for OperateError {
    fn from(error: MembersError) -> Self {
        match error {
            MembersError::NotLeader => Self::NotLeader,
            MembersError::Busy | MembersError::Behind { .. } | MembersError::Failed(_) => {
                Self::Unavailable(error.to_string())
            }
            other => Self::Refused(other.to_string()),
        }
    }
}

impl Parts {
    pub fn new(core: Replica, pause: PauseGate, restart: RestartRequest) -> Self {
        Self { core, pause, restart, newer: Default::default() }
    }

    async fn carry_out(&self, OperateJob { operation, by, reply }: OperateJob) {
        let core = &self.core;
        let order = serde_json::to_string(&operation).unwrap_or_default();
        let by_name = by.as_ref().map(TokenName::as_str);
        tracing::info!(order, by = by_name, "an operator gave an order");
        let other = operation.node().filter(|node| **node != core.config.id);
        let result = match (&operation, other) {
            (_, Some(node)) => self.at_node(node, &(&operation, &by)).await,
            (Operation::Fail(request), None) => self.fail(request).map(Into::into),
            (Operation::Restore(_), None) => {
                self.restore();
                tracing::warn!("restored: serving clients and peers again");
                Ok("serving clients and peers again".to_owned().into())
            }
            (Operation::TransferLeader(_), None) => at_leader(core, &operation, TRANSFER_MAX).await,
            (Operation::Members(_), None) => at_leader(core, &operation, MEMBERS_MAX).await,
            (Operation::Form(request), None) => form(core, request).await,
        };
        let begun = result.is_ok() && other.is_none();
        // Sending fails if the operator has disconnected. The order is carried out anyway.
        let _ = reply.send(result);
        if let (true, Operation::Fail(request)) = (begun, operation) {
            // A supervisor restarts the node as after a real failure.
            let downtime = request.restart_after_ms.filter(|_| !core.config.supervise);
            let downtime = downtime.map(Duration::from_millis);
            if request.action == FaultAction::Term {
                self.restart.get_or_init(|| downtime);
            }
            end_process(request.action, downtime).await;
        }
    }

    /// Passes an order on to the node that it is meant for.
    async fn at_node(&self, node: &NodeName, order: &impl serde::Serialize) -> Answer {
        let Target { name, raft_addr } = self.target(node)?;
        let link = self.core.links.to(raft_addr, Lane::Order);
        let done = pass_on(&link, &name, ORDER, order, ORDER_MAX).await?;
        Ok(Done { by: Some(name), ..done })
    }

    /// Looks up a peer: a member, or a configured node that is not a member yet.
    fn target(&self, name: &NodeName) -> Result<Target, OperateError> {
        let view = self.core.views.borrow();
        let member = view.members.iter().find(|member| member.name == *name);
        let configured = || self.core.config.peers.iter().find(|peer| peer.name == *name);
        let addr = member.map(|member| member.raft_addr.clone());
        let addr = addr.or_else(|| configured().map(|peer| peer.raft_addr.clone()));
        let unknown = || OperateError::Refused(format!("{name} is no peer of this node"));
        Ok(Target { name: name.clone(), raft_addr: addr.ok_or_else(unknown)? })
    }

    fn restore(&self) {
        for newer in &self.newer {
            newer.send_replace(());
        }
        self.core.links.gate().open();
        self.pause.open();
        self.core.disk.restore();
        self.core.tell(Change::Restored { node: self.core.config.id.clone() });
    }

    fn fail(&self, request: &FailRequest) -> Result<String, OperateError> {
        if request.delay_ms.is_some() && request.action != FaultAction::DiskSlow {
            let reason = "delay_ms can be given for disk-slow only";
            return Err(OperateError::Refused(reason.into()));
        }
        if let Some(ms) = request.restart_after_ms {
            bounded("the wait before a restart", ms)?;
            if !matches!(request.action, FaultAction::Crash | FaultAction::Term) {
                let reason = "restart_after_ms can be given for crash and term only";
                return Err(OperateError::Refused(reason.into()));
            }
        }
        let partly = !request.peers.is_empty() || request.direction.is_some();
        if partly && request.action != FaultAction::Isolate {
            let reason = "peers and direction can be given for isolate only";
            return Err(OperateError::Refused(reason.into()));
        }
        let (gate, disk) = (self.core.links.gate(), &self.core.disk);
        let done = match request.action {
            FaultAction::Crash => "crashing now".into(),
            FaultAction::Freeze => {
                let ms = request.duration_ms.unwrap_or(FREEZE_DEFAULT_MS);
                thaw_later(bounded("a freeze", ms)?)?;
                format!("frozen for {ms} ms")
            }
            FaultAction::Pause => {
                self.pause.shut();
                self.end_later(Area::Clients, request.duration_ms);
                "answering clients with 503 until restored".into()
            }
            FaultAction::Isolate => self.isolate(request)?,
            FaultAction::DiskStall => {
                disk.stall();
                self.end_later(Area::Disk, request.duration_ms);
                "the database's writes hang until restored".into()
            }
            FaultAction::DiskSlow => {
                let ms = request.delay_ms.unwrap_or(SLOW_DEFAULT_MS);
                disk.slow_down(Duration::from_millis(bounded("a delay", ms)?));
                self.end_later(Area::Disk, request.duration_ms);
                format!("each write of the database takes {ms} ms longer until restored")
            }
            FaultAction::DiskFull => {
                let ms = request.duration_ms.unwrap_or(FULL_DEFAULT_MS);
                disk.fill(Duration::from_millis(bounded("a full disk", ms)?));
                self.end_later(Area::Disk, Some(ms));
                format!("the database finds no space for {ms} ms")
            }
            FaultAction::Term => "stopping, to be started again".into(),
            FaultAction::Deafen => {
                gate.deafen();
                self.end_later(Area::Peers, request.duration_ms);
                "refusing new connections of peers until restored".into()
            }
        };
        let action = request.action.to_string();
        tracing::warn!(cause = %action, "failing on purpose, as an operator asked");
        self.core.tell(Change::Fault { node: self.core.config.id.clone(), action });
        Ok(done)
    }

    /// Ends all faults of `area` after `ms`, unless another order for this area comes first. With
    /// `None`, they last until restored.
    fn end_later(&self, area: Area, ms: Option<u64>) {
        let newer = &self.newer[area as usize];
        newer.send_replace(());
        let Some(ms) = ms else { return };
        let (parts, mut newer) = (self.clone(), newer.subscribe());
        self.core.rt.spawn_until_stop("end of a fault", async move {
            let lasting = Duration::from_millis(ms);
            if tokio::time::timeout(lasting, newer.changed()).await.is_ok() {
                return;
            }
            match area {
                Area::Clients => parts.pause.open(),
                Area::Peers => parts.core.links.gate().open(),
                Area::Disk => parts.core.disk.restore(),
            }
            tracing::warn!("the fault is over");
            parts.core.tell(Change::Restored { node: parts.core.config.id.clone() });
        });
    }

    fn isolate(&self, request: &FailRequest) -> Result<String, OperateError> {
        let gate = self.core.links.gate();
        let direction = request.direction.unwrap_or_default();
        let of = if request.peers.is_empty() {
            gate.shut_all(direction);
            "all peers".to_owned()
        } else {
            let targets = request.peers.iter().map(|name| self.target(name));
            gate.shut_some(targets.collect::<Result<_, _>>()?, direction);
            request.peers.iter().join(", ")
        };
        self.end_later(Area::Peers, request.duration_ms);
        let way = match direction {
            Direction::In => "incoming traffic of",
            Direction::Out => "outgoing traffic to",
            Direction::Both => "all traffic with",
        };
        Ok(format!("dropping {way} {of} until restored"))
    }
}

fn bounded(what: &str, ms: u64) -> Result<u64, OperateError> {
    if ms <= FAULT_MS_MAX {
        return Ok(ms);
    }
    Err(OperateError::Refused(format!("{what} may last {FAULT_MS_MAX} ms at the most")))
}

/// Starts a second process that wakes this one after `ms`, because a frozen process cannot wake
/// itself.
fn thaw_later(ms: u64) -> Result<(), OperateError> {
    let refused = |error: std::io::Error| OperateError::Refused(format!("cannot freeze: {error}"));
    let program = std::env::current_exe().map_err(refused)?;
    let pid = getpid().as_raw_nonzero().to_string();
    let mut thaw = Command::new(program);
    thaw.args(["_thaw", &pid, &ms.to_string()]);
    let mut child = thaw.spawn().map_err(refused)?;
    // Wait for the child process, so that it does not stay as a zombie.
    std::thread::Builder::new().name("thaw".into()).spawn(move || child.wait()).map_err(refused)?;
    Ok(())
}

async fn end_process(action: FaultAction, downtime: Option<Duration>) {
    let signal = match action {
        FaultAction::Crash => Signal::KILL,
        FaultAction::Freeze => Signal::STOP,
        FaultAction::Term => Signal::TERM,
        FaultAction::Pause
        | FaultAction::Isolate
        | FaultAction::DiskStall
        | FaultAction::DiskSlow
        | FaultAction::DiskFull
        | FaultAction::Deafen => return,
    };
    tokio::time::sleep(ANSWER_TIME).await;
    if let (FaultAction::Crash, Some(downtime)) = (action, downtime) {
        let cause = start_again_after(downtime);
        tracing::error!(%cause, "this node cannot restart itself, so it does not crash");
    } else if let Err(error) = kill_process(getpid(), signal) {
        tracing::error!(cause = %error, "the process could not signal itself");
    }
}

#[cfg(test)]
#[cfg(not(sim))]
mod tests {
    use super::super::replica::tests::newcomer;
    use super::*;

    fn parts(core: Replica) -> Parts {
        Parts::new(core, PauseGate::default(), RestartRequest::default())
    }

    #[tokio::test(start_paused = true)]
    async fn order_that_takes_long_does_not_delay_others() {
        let folder = tempfile::tempdir().unwrap();
        // The peer accepts connections, but never answers.
        let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let core = newcomer(folder.path(), silent.local_addr().unwrap().to_string());
        let (operator, jobs) = Operator::channel(2);
        core.rt.clone().spawn_until_stop("operations", operate(parts(core), jobs));
        let form = Operation::Form(FormRequest { without: Default::default() });
        let mut forming = Box::pin(operator.operate(form, None));
        assert!(futures_util::poll!(&mut forming).is_pending());
        operator.operate(Operation::Restore(Default::default()), None).await.unwrap();
        assert!(futures_util::poll!(&mut forming).is_pending());
    }

    #[tokio::test(start_paused = true)]
    async fn fault_is_not_ended_by_the_timer_of_an_earlier_one() {
        let folder = tempfile::tempdir().unwrap();
        let parts = parts(newcomer(folder.path(), "127.0.0.1:1".to_owned()));
        let pause = |duration_ms| {
            let request = FailRequest { duration_ms, ..FailRequest::new(FaultAction::Pause) };
            parts.fail(&request).unwrap();
        };
        pause(Some(1000));
        parts.restore();
        pause(None);
        tokio::time::sleep(Duration::from_secs(2)).await;
        assert!(parts.pause.is_shut());
        pause(Some(1000));
        tokio::time::sleep(Duration::from_secs(2)).await;
        assert!(!parts.pause.is_shut());
    }
}
