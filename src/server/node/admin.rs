//! Executes admin requests. A fault is injected on its target node. Leadership and membership
//! changes are forwarded to the leader.

use std::io::{self, Read as _, Write as _};
use std::process::{Child, Stdio};
use std::time::Duration;

use futures_util::{StreamExt, stream};
use http::header::{CONNECTION, HeaderValue};
use itertools::Itertools as _;
use rustix::process::{Signal, getpid, kill_process};
use stegcluster_api::admin::{
    Direction, FailRequest, FaultAction, InviteRequest, MembersAction, MembersRequest,
};
use stegcluster_api::failover::Fact;
use stegcluster_api::ident::{NodeName, TokenName, counted};
use stegcluster_api::limits::INVITATION_VALIDITY_MAX;
use stegcluster_cluster::membership::{MembersError, REMOVAL_TIMEOUT};
use stegcluster_cluster::observe::events::EventKind;
use stegcluster_cluster::peer::link::{Lane, Link};
use stegcluster_cluster::peer::routes::{Access, Rejection, Routes, json_response};
use stegcluster_cluster::raft::{Consensus, TransferError};
use stegcluster_cluster::replica::Replica;
use stegcluster_cluster::view::Member;
use stegcluster_config::Contact;
use stegcluster_config::join::join_value;
use stegcluster_platform::net::faults::IsolatedPeer;
use stegcluster_platform::net::serve::WriteGuard;
use stegcluster_platform::observe::log;
use stegcluster_platform::{clock, executable};
use tokio::sync::{mpsc, watch};

use super::restart::{REQUESTED_CRASH, RestartMethod, RestartRequest, reexec_after};
use super::scrub::Scrubber;
use super::{histories, setup};
use crate::http::PauseGate;
use crate::references::{Loss, References};
use crate::service::admin::{AdminError, AdminHandle, AdminJob, AdminOp, AdminOutcome};

/// The route for admin requests that target this node. It bypasses injected network faults, so that
/// a request can clear them.
const ADMIN_ROUTE: &str = "/node/admin";
/// Timeout for a request that is forwarded to its target node.
const ADMIN_TIMEOUT: Duration = Duration::from_secs(2);
/// The route for admin requests that only the leader can execute.
const LEADER_ROUTE: &str = "/node/leader-admin";
/// Timeout for a forwarded leadership transfer, which takes a few seconds at most.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(6);
/// How long a requested transfer waits for a voter that can take over.
const SUCCESSOR_TIMEOUT: Duration = Duration::from_secs(1);
const SUCCESSOR_BACKOFF: Duration = Duration::from_millis(50);
/// Timeout for a forwarded membership change. It outlasts the leader's own wait.
const MEMBERS_TIMEOUT: Duration = REMOVAL_TIMEOUT.saturating_mul(2);
/// How long a request waits for a leader.
const LEADER_TIMEOUT: Duration = Duration::from_secs(3);
const LEADER_BACKOFF: Duration = Duration::from_millis(20);

/// Maximum number of concurrent admin requests. They run concurrently because a membership change
/// can take a minute.
const CONCURRENCY_MAX: usize = 16;

/// A fault waits at most this long for a client that does not read its response.
const RESPONSE_WRITE_TIMEOUT: Duration = Duration::from_secs(10);
const FREEZE_DEFAULT_MS: u64 = 2000;
/// Upper bound for a freeze and a restart delay.
const FAULT_MS_MAX: u64 = 600_000;

/// An admin operation, and the name of the token that authorised it.
type ForwardedRequest = (AdminOp, Option<TokenName>);
type AdminResult = Result<AdminOutcome, AdminError>;

/// The subsystem that a fault affects. Faults with the same scope are cleared together.
#[derive(Debug, Clone, Copy)]
enum FaultScope {
    Clients,
    Peers,
}

/// A fault that stops the process, and so begins only once its response is written.
enum ProcessFault {
    Crash(RestartMethod),
    Term(RestartMethod),
    /// Holds the process of [`start_freezer`].
    Freeze(Child),
}

/// Executes admin requests on this node. Clones share their state.
#[derive(Clone)]
pub struct AdminExecutor {
    replica: Replica,
    scrubber: Scrubber,
    references: References,
    pause: PauseGate,
    restart: RestartRequest,
    /// One channel per [`FaultScope`]. Sending on it cancels the expiry timers of that scope's
    /// faults.
    superseded: [watch::Sender<()>; 2],
}

/// Adds the routes for admin requests that peers forward.
pub fn mount(
    routes: &mut Routes,
    replica: &Replica,
    references: &References,
    operator: &AdminHandle,
) {
    let me = replica.config.id.clone();
    let operator = operator.clone();
    routes.raw(ADMIN_ROUTE, Access::Members, move |envelope, body| async move {
        let ((op, by), _share) = body.json::<ForwardedRequest>(Access::Members, &envelope).await?;
        // Never forward twice: misconfigured nodes could form a loop.
        let result = if op.node().or(op.successor()) == Some(&me) {
            tracing::info!(peer = %envelope.from, "received an admin request for this node");
            operator.execute(op, by).await
        } else {
            Err(AdminError::Rejected(format!("this node is {me}")))
        };
        let mut response = json_response(&result)?;
        if let Ok(AdminOutcome { write_guard: Some(guard), .. }) = result {
            // The fault would reset an open connection, and a lost packet would not be sent again.
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
            response.extensions_mut().insert(guard);
        }
        Ok(response)
    });
    routes.bypass_faults(ADMIN_ROUTE);
    let replica = replica.clone();
    let references = references.clone();
    routes.json(LEADER_ROUTE, Access::Members, move |envelope, op: AdminOp| {
        let replica = replica.clone();
        async move {
            let consensus =
                replica.consensus.get().ok_or_else(|| Rejection::unavailable("still starting"))?;
            tracing::info!(peer = %envelope.from, "received an admin request for the leader");
            Ok::<AdminResult, _>(run_as_leader(&replica, &references, consensus, &op).await)
        }
    });
}

/// Executes admin requests until the node stops.
pub async fn run(executor: AdminExecutor, mut jobs: mpsc::Receiver<AdminJob>) {
    let jobs = stream::poll_fn(move |task| jobs.poll_recv(task));
    jobs.for_each_concurrent(CONCURRENCY_MAX, |job| executor.execute(job)).await;
}

/// Forwards an admin request to the node `name`, and returns its response.
async fn forward<O: serde::Serialize>(
    link: &Link,
    name: &NodeName,
    path: &str,
    request: &O,
    timeout: Duration,
) -> AdminResult {
    let response = link.call::<_, AdminResult>(path, request, timeout).await;
    response.unwrap_or_else(|error| {
        // The request may still be executed, for example when a frozen node resumes.
        Err(AdminError::Unavailable(format!("{name} did not acknowledge the request: {error}")))
    })
}

/// Executes a leader-only operation locally, or forwards it. Waits up to [`LEADER_TIMEOUT`] for a
/// leader.
async fn run_on_leader(executor: &AdminExecutor, op: &AdminOp, timeout: Duration) -> AdminResult {
    let AdminExecutor { replica, references, .. } = executor;
    let Some(consensus) = replica.consensus.get() else {
        let reason = "this node does not belong to a cluster yet";
        return Err(AdminError::NotReady(reason.to_owned()));
    };
    let deadline = clock::now() + LEADER_TIMEOUT;
    loop {
        let mut response = run_as_leader(replica, references, consensus, op).await;
        let view = consensus.view();
        let leader = view.leader_member().filter(|leader| leader.raft_id != consensus.me());
        if let Err(AdminError::NotLeader) = &response
            && let Some(leader) = leader
        {
            let link = replica.links.to_member(leader.raft_id, &leader.raft_addr, Lane::Service);
            response = forward(&link, &leader.name, LEADER_ROUTE, op, timeout).await;
        }
        match response {
            // An election is in progress, or this node's view is stale.
            Err(AdminError::NotLeader) if clock::now() < deadline => {
                tokio::time::sleep(LEADER_BACKOFF).await;
            }
            response => return response,
        }
    }
}

/// Executes a leader-only operation. Fails if this node is not the leader.
async fn run_as_leader(
    replica: &Replica,
    references: &References,
    consensus: &Consensus,
    op: &AdminOp,
) -> AdminResult {
    match op {
        AdminOp::TransferLeader(request) => transfer(replica, consensus, request.to.as_ref()).await,
        AdminOp::Members(MembersRequest { action: MembersAction::Add, node }) => {
            replica.members.add(node).await?;
            Ok(format!("{node} may join").into())
        }
        AdminOp::Members(MembersRequest { action: MembersAction::Remove, node }) => {
            remove(replica, references, node).await
        }
        AdminOp::Invite(request) => invite(replica, request).await,
        AdminOp::Fail(_) | AdminOp::Restore(_) | AdminOp::ConfirmErasure => {
            Err(AdminError::Rejected("this request is not for the leader".to_owned()))
        }
    }
}

/// Removes `node`, once the other members have its references, or the time for that is over.
async fn remove(replica: &Replica, references: &References, node: &NodeName) -> AdminResult {
    let is_leader = replica.views.borrow().is_leader();
    let loss = if is_leader { references.rescue(node.clone()).await } else { None };
    replica.members.remove(node).await?;
    let (lost_references, cost) = match loss {
        None => (None, String::new()),
        Some(Loss::Certain(0) | Loss::Possible(0)) => (Some(0), "; no reference was lost".into()),
        Some(Loss::Certain(count)) => {
            (Some(count), format!(", and with it {} that only it had", counted(count, "reference")))
        }
        Some(Loss::Possible(count)) => {
            let lost = counted(count, "reference");
            (Some(count), format!("; the other members lack {lost}, which it may have had"))
        }
    };
    Ok(AdminOutcome { lost_references, ..format!("{node} was removed{cost}").into() })
}

async fn invite(replica: &Replica, request: &InviteRequest) -> AdminResult {
    let validity = Duration::from_millis(request.valid_ms);
    if validity.is_zero() || validity > INVITATION_VALIDITY_MAX {
        let reason = "an invitation must be valid for some time, and for at most a week";
        return Err(AdminError::Rejected(reason.to_owned()));
    }
    let invitation = Some(replica.members.invite(&request.node, validity).await?.to_string());
    Ok(AdminOutcome { invitation, ..format!("{} is invited", request.node).into() })
}

/// Returns every address at which the node `invited` may reach a member, this node's first.
fn member_contacts(replica: &Replica, invited: &NodeName) -> Vec<Contact> {
    let mut contacts = setup::own_contacts(replica);
    for member in &replica.views.borrow().members {
        let Member { name, http_addr, raft_addr, .. } = member.clone();
        if name != *invited && name != replica.config.id {
            contacts.push(Contact { name: None, http_addr, raft_addr });
        }
    }
    contacts
}

async fn transfer(replica: &Replica, consensus: &Consensus, to: Option<&NodeName>) -> AdminResult {
    let requested = clock::now();
    let old_term = consensus.view().term;
    let result = retry_while_ineligible(|| consensus.transfer_leadership(to)).await;
    let transferred = result.inspect_err(|error| {
        if *error != TransferError::NotLeader {
            tracing::warn!(cause = %error, "the requested leadership transfer failed");
        }
    })?;
    let from = &transferred.old_leader;
    let to = &transferred.new_leader;
    let term = transferred.term;
    let message = if from == to {
        format!("{to} is already the leader in term {term}")
    } else {
        let took_ms = clock::millis(requested.elapsed());
        replica.links.history().record(old_term, Fact::RequestedTransfer { took_ms });
        replica.report_transfer(&transferred, "admin request");
        format!("{from} transferred leadership to {to} in term {term}")
    };
    Ok(AdminOutcome { transfer: Some(transferred), ..message.into() })
}

/// Repeats `transfer` while it cannot start, for up to [`SUCCESSOR_TIMEOUT`]. One slow fsync makes
/// a voter ineligible for a moment.
async fn retry_while_ineligible<T, F>(mut transfer: impl FnMut() -> F) -> Result<T, TransferError>
where
    F: Future<Output = Result<T, TransferError>>,
{
    let deadline = clock::now() + SUCCESSOR_TIMEOUT;
    loop {
        match transfer().await {
            Err(TransferError::NoSuccessor { .. } | TransferError::Ineligible { .. })
                if clock::now() < deadline =>
            {
                tokio::time::sleep(SUCCESSOR_BACKOFF).await;
            }
            result => return result,
        }
    }
}

impl From<TransferError> for AdminError {
    fn from(error: TransferError) -> Self {
        match error {
            TransferError::NotLeader => Self::NotLeader,
            // A retry cannot succeed.
            TransferError::NoSuchVoter { .. } => Self::Rejected(error.to_string()),
            other => Self::Unavailable(other.to_string()),
        }
    }
}

impl From<MembersError> for AdminError {
    fn from(error: MembersError) -> Self {
        match error {
            MembersError::NotLeader => Self::NotLeader,
            MembersError::Conflict { .. }
            | MembersError::RemovalPending { .. }
            | MembersError::Stopped(_) => Self::NotReady(error.to_string()),
            MembersError::Transfer(_) => Self::Unavailable(error.to_string()),
            other => Self::Rejected(other.to_string()),
        }
    }
}

impl AdminExecutor {
    /// Creates an executor with no active faults.
    pub fn new(
        replica: Replica,
        scrubber: Scrubber,
        references: References,
        pause: PauseGate,
        restart: RestartRequest,
    ) -> Self {
        Self { replica, scrubber, references, pause, restart, superseded: Default::default() }
    }

    async fn execute(&self, AdminJob { operation: op, by, reply }: AdminJob) {
        let replica = &self.replica;
        let request = serde_json::to_string(&op).unwrap_or_default();
        let by_name = by.as_ref().map(TokenName::as_str);
        tracing::info!(request, by = by_name, "executing an admin request");
        let other = self.executor_of(&op).filter(|node| **node != replica.config.id);
        let result = match (&op, other) {
            (_, Some(node)) => self.run_on_node(node, &op, &by).await,
            (AdminOp::Fail(request), None) => self.inject_fault(request).await,
            (AdminOp::Restore(_), None) => {
                self.restore();
                tracing::warn!("restored: serving clients and peers again");
                Ok("serving clients and peers again".to_owned().into())
            }
            (AdminOp::TransferLeader(_), None) if self.is_cut_off() => {
                Err(AdminError::Unavailable(format!(
                    "an injected fault keeps {} from reaching a working leader; restore it, name \
                     another node as the new leader, or ask another node",
                    replica.config.id
                )))
            }
            (AdminOp::TransferLeader(_), None) => run_on_leader(self, &op, TRANSFER_TIMEOUT).await,
            (AdminOp::Members(_), None) => run_on_leader(self, &op, MEMBERS_TIMEOUT).await,
            (AdminOp::Invite(request), None) => {
                let invited = run_on_leader(self, &op, MEMBERS_TIMEOUT).await;
                let join = Some(join_value(member_contacts(replica, &request.node)));
                invited.map(|outcome| AdminOutcome { join, ..outcome })
            }
            (AdminOp::ConfirmErasure, None) => {
                self.scrubber.confirm().await.map(|()| "confirmed".to_owned().into())
            }
        };
        // Sending fails if the operator has disconnected. The operation still takes effect.
        let _ = reply.send(result);
    }

    /// Returns the node that must execute `op`, unless any member can.
    fn executor_of<'a>(&self, op: &'a AdminOp) -> Option<&'a NodeName> {
        op.node().or_else(|| op.successor().filter(|_| self.is_cut_off()))
    }

    /// Returns true if an injected fault keeps this node from a leader that has a quorum.
    fn is_cut_off(&self) -> bool {
        let gate = self.replica.links.faults();
        let view = self.replica.views.borrow();
        let is_cut = |member: &Member| {
            member.name != self.replica.config.id && gate.dropped(&member.name).is_some()
        };
        match view.leader_member() {
            Some(_) if view.is_leader() => {
                view.voters().filter(|voter| is_cut(voter)).count() * 2 >= view.voters().count()
            }
            Some(leader) => is_cut(leader),
            None => view.members.iter().any(is_cut),
        }
    }

    /// Forwards an admin request to the node that must execute it.
    async fn run_on_node(
        &self,
        node: &NodeName,
        op: &AdminOp,
        by: &Option<TokenName>,
    ) -> AdminResult {
        let IsolatedPeer { name, raft_addr } = self.target(node)?;
        let link = self.replica.links.to_node(&name, raft_addr, Lane::Admin);
        let timeout = match op.successor() {
            Some(_) => ADMIN_TIMEOUT + TRANSFER_TIMEOUT,
            None => ADMIN_TIMEOUT,
        };
        let outcome = forward(&link, &name, ADMIN_ROUTE, &(op, by), timeout).await?;
        Ok(AdminOutcome { by: Some(name), ..outcome })
    }

    /// Looks up a peer: a member, or a configured node that is not a member yet.
    fn target(&self, name: &NodeName) -> Result<IsolatedPeer, AdminError> {
        let view = self.replica.views.borrow();
        let member = view.members.iter().find(|member| member.name == *name);
        let configured = || self.replica.config.peers.iter().find(|peer| peer.name == *name);
        let addr = member.map(|member| member.raft_addr.clone());
        let addr = addr.or_else(|| configured().map(|peer| peer.raft_addr.clone()));
        let unknown = || AdminError::Rejected(format!("{name} is not a peer of this node"));
        Ok(IsolatedPeer { name: name.clone(), raft_addr: addr.ok_or_else(unknown)? })
    }

    fn restore(&self) {
        for superseded in &self.superseded {
            superseded.send_replace(());
        }
        self.replica.links.faults().restore();
        self.pause.resume();
        self.report_restored();
    }

    async fn inject_fault(&self, request: &FailRequest) -> AdminResult {
        check_fault(request)?;
        let restart = match request.restart_after_ms {
            // A supervised node leaves the restart to its supervisor.
            Some(ms) if !self.replica.config.settings.supervise => {
                RestartMethod::InPlace { downtime: Duration::from_millis(ms) }
            }
            Some(_) | None => RestartMethod::External,
        };
        let mut process_fault = None;
        let gate = self.replica.links.faults();
        let message = match request.action {
            FaultAction::Crash => {
                process_fault = Some(ProcessFault::Crash(restart));
                "crashing now".into()
            }
            FaultAction::Freeze => {
                let ms = request.duration_ms.unwrap_or(FREEZE_DEFAULT_MS);
                check_duration("a freeze", ms)?;
                let freezer = self.replica.rt.blocking(move || start_freezer(ms)).await;
                let freezer = freezer
                    .map_err(|error| AdminError::Rejected(format!("cannot freeze: {error}")))?;
                process_fault = Some(ProcessFault::Freeze(freezer));
                format!("frozen for {ms} ms")
            }
            FaultAction::Pause => {
                self.pause.pause();
                self.restore_after(FaultScope::Clients, request.duration_ms);
                "responding to clients with 503 until restored".into()
            }
            FaultAction::Isolate => self.isolate(request)?,
            FaultAction::Term => {
                process_fault = Some(ProcessFault::Term(restart));
                "stopping for a restart".into()
            }
            FaultAction::Deafen => {
                gate.refuse_connections();
                self.restore_after(FaultScope::Peers, request.duration_ms);
                "refusing new peer connections until restored".into()
            }
        };
        let replica = &self.replica;
        tracing::warn!(cause = %request.action, "injecting a fault");
        if process_fault.is_some() {
            replica.rt.blocking(log::flush).await;
        }
        let term = replica.views.borrow().term;
        histories::record_fault(replica, replica.config.id.clone(), request.action, term);
        let write_guard =
            process_fault.map(|fault| self.begin_after_response(fault, request.action));
        Ok(AdminOutcome { write_guard, ..message.into() })
    }

    /// Begins `fault` once the response with the returned guard is written.
    fn begin_after_response(&self, fault: ProcessFault, action: FaultAction) -> WriteGuard {
        let (guard, written) = WriteGuard::new();
        let executor = self.clone();
        self.replica.rt.spawn_until_stop("process fault", async move {
            // After the timeout, the fault begins all the same.
            let _ = tokio::time::timeout(RESPONSE_WRITE_TIMEOUT, written).await;
            // The timeline counts from this notice, so nothing slow may come between it and the
            // fault.
            histories::announce_fault(&executor.replica, action).await;
            if let Err(cause) = executor.begin(fault).await {
                tracing::error!(%cause, "the injected fault could not begin");
            }
        });
        guard
    }

    async fn begin(&self, fault: ProcessFault) -> io::Result<()> {
        match fault {
            ProcessFault::Crash(RestartMethod::InPlace { downtime }) => {
                return Err(reexec_after(downtime));
            }
            ProcessFault::Crash(RestartMethod::External) => {
                if self.replica.config.settings.supervise {
                    kill_process(getpid(), REQUESTED_CRASH)?;
                }
                // A process may have inherited that it ignores the other signal.
                kill_process(getpid(), Signal::KILL)?;
            }
            ProcessFault::Term(restart) => {
                self.restart.get_or_init(|| restart);
                kill_process(getpid(), Signal::TERM)?;
            }
            ProcessFault::Freeze(mut freezer) => {
                // One byte cannot block, because the pipe is empty.
                freezer.stdin.take().expect("it is piped").write_all(b"\n")?;
                self.replica.rt.blocking(move || freezer.wait()).await?;
                self.report_restored();
            }
        }
        Ok(())
    }

    fn report_restored(&self) {
        self.replica.links.history().record(self.replica.views.borrow().term, Fact::Restored);
        self.replica.emit(EventKind::Restored { node: self.replica.config.id.clone() });
    }

    /// Starts a timer that clears the faults of `scope` after `ms`. A later call for the same scope
    /// cancels the timer. If `ms` is `None`, the faults last until an operator clears them.
    fn restore_after(&self, scope: FaultScope, ms: Option<u64>) {
        let superseded = &self.superseded[scope as usize];
        superseded.send_replace(());
        let Some(ms) = ms else { return };
        let executor = self.clone();
        let mut superseded = superseded.subscribe();
        self.replica.rt.spawn_until_stop("fault expiry", async move {
            let duration = Duration::from_millis(ms);
            if tokio::time::timeout(duration, superseded.changed()).await.is_ok() {
                return;
            }
            match scope {
                FaultScope::Clients => executor.pause.resume(),
                FaultScope::Peers => executor.replica.links.faults().restore(),
            }
            tracing::warn!("the fault has expired");
            executor.report_restored();
        });
    }

    fn isolate(&self, request: &FailRequest) -> Result<String, AdminError> {
        let gate = self.replica.links.faults();
        let direction = request.direction.unwrap_or_default();
        let peers = if request.peers.is_empty() {
            gate.block_all(direction);
            "all peers".to_owned()
        } else {
            let targets = request.peers.iter().map(|name| self.target(name));
            gate.block_peers(targets.collect::<Result<_, _>>()?, direction);
            request.peers.iter().join(", ")
        };
        self.restore_after(FaultScope::Peers, request.duration_ms);
        let traffic = match direction {
            Direction::In => "incoming traffic of",
            Direction::Out => "outgoing traffic to",
            Direction::Both => "all traffic with",
        };
        let end =
            request.duration_ms.map_or("until restored".to_owned(), |ms| format!("for {ms} ms"));
        Ok(format!("dropping {traffic} {peers} {end}"))
    }
}

/// Rejects the fields that do not suit the request's action.
fn check_fault(request: &FailRequest) -> Result<(), AdminError> {
    if let Some(ms) = request.restart_after_ms {
        check_duration("the wait before a restart", ms)?;
        if !matches!(request.action, FaultAction::Crash | FaultAction::Term) {
            let reason = "restart_after_ms can be given for crash and term only";
            return Err(AdminError::Rejected(reason.into()));
        }
    }
    let is_partial = !request.peers.is_empty() || request.direction.is_some();
    if is_partial && request.action != FaultAction::Isolate {
        let reason = "peers and direction can be given for isolate only";
        return Err(AdminError::Rejected(reason.into()));
    }
    Ok(())
}

fn check_duration(what: &str, ms: u64) -> Result<(), AdminError> {
    if ms <= FAULT_MS_MAX {
        return Ok(());
    }
    Err(AdminError::Rejected(format!("{what} may last at most {FAULT_MS_MAX} ms")))
}

/// Starts a second process, and blocks until it is ready. When it gets a byte, it stops this
/// process for `ms`. A frozen process cannot resume itself, and with one sender the two signals
/// cannot change places.
fn start_freezer(ms: u64) -> io::Result<Child> {
    let mut command = executable::command();
    command.args(["_freeze", &std::process::id().to_string(), &ms.to_string()]);
    let mut freezer = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
    freezer.stdout.take().expect("it is piped").read_exact(&mut [0])?;
    Ok(freezer)
}

#[cfg(test)]
mod tests {
    use super::super::testing::{references_of, unjoined_replica};
    use super::*;
    use crate::references::ReferenceStore;

    fn executor(replica: Replica) -> AdminExecutor {
        let store = ReferenceStore::new(&replica.config.data_dir, 0);
        let scrubber = Scrubber::new(replica.clone(), store);
        let references = references_of(&replica);
        AdminExecutor::new(
            replica,
            scrubber,
            references,
            PauseGate::default(),
            RestartRequest::default(),
        )
    }

    #[tokio::test(start_paused = true)]
    async fn transfer_outlasts_a_slow_fsync_but_not_a_stuck_disk() {
        let stalled = TransferError::NoSuccessor { cause: "a slow disk".to_owned() };
        let timed_out = TransferError::Timeout(Duration::ZERO);
        for (error, lasts_ms, succeeds) in
            [(&stalled, 400, true), (&stalled, 3000, false), (&timed_out, 400, false)]
        {
            let end = clock::now() + Duration::from_millis(lasts_ms);
            let transfer =
                || async { if clock::now() < end { Err(error.clone()) } else { Ok(()) } };
            let result = retry_while_ineligible(transfer).await;
            assert_eq!(result.is_ok(), succeeds, "{error} for {lasts_ms} ms");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn slow_request_does_not_delay_others() {
        let dir = tempfile::tempdir().unwrap();
        // The peer accepts connections, but never responds.
        let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let replica = unjoined_replica(dir.path(), silent.local_addr().unwrap().to_string());
        let (operator, jobs) = AdminHandle::channel(2);
        replica.rt.clone().spawn_until_stop("operations", run(executor(replica), jobs));
        let for_peer =
            AdminOp::Restore(stegcluster_api::admin::RestoreRequest { node: "n2".parse().ok() });
        let mut forwarded = Box::pin(operator.execute(for_peer, None));
        assert!(futures_util::poll!(&mut forwarded).is_pending());
        operator.execute(AdminOp::Restore(Default::default()), None).await.unwrap();
        assert!(futures_util::poll!(&mut forwarded).is_pending());
    }

    #[tokio::test(start_paused = true)]
    async fn fault_is_not_ended_by_the_timer_of_an_earlier_one() {
        let dir = tempfile::tempdir().unwrap();
        let executor = executor(unjoined_replica(dir.path(), "127.0.0.1:1".to_owned()));
        let pause = async |duration_ms| {
            let request = FailRequest { duration_ms, ..FailRequest::new(FaultAction::Pause) };
            executor.inject_fault(&request).await.unwrap();
        };
        pause(Some(1000)).await;
        executor.restore();
        pause(None).await;
        tokio::time::sleep(Duration::from_secs(2)).await;
        assert!(executor.pause.is_paused());
        pause(Some(1000)).await;
        tokio::time::sleep(Duration::from_secs(2)).await;
        assert!(!executor.pause.is_paused());
    }
}
