//! Commits records through the Raft leader, from any node. Begin with [`Submitter::put`].
//!
//! The leader commits records, and every other node sends its records to the leader. While the
//! leader changes, the node waits and retries under the same record id, so that the client sees a
//! slower response instead of an error.
//!
//! A record passes three steps. `access` rejects it if the node is in solo mode.
//! Otherwise this file finds the leader and retries, and `batch` proposes it with other records.

mod access;
mod batch;

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

pub use self::access::{ClusterLedger, LedgerAccess, LedgerFuture};
use self::batch::{AttemptError, Batcher, LeaderHandle, NO_QUORUM, PUT_ALL, PutResponse};
pub use self::batch::{CodecBacklog, Receipt};
use stegcluster_api::cluster::NodeCondition;
use stegcluster_platform::clock;

use crate::detector::health::Health;
use crate::ledger::query::Ledger;
use crate::ledger::{Command, Outcome};
use crate::peer::link::{Lane, Links};
use crate::peer::routes::{Access, Rejection, Routes};
use crate::raft::{Consensus, ConsensusCell};
use stegcluster_api::ident::{NodeName, RaftId, RecordId};
use stegcluster_api::limits::{READ_TIMEOUT, SUBMIT_TIMEOUT};
use stegcluster_api::record::Record;

use crate::view::LeaderView;

const END_TEST_RUN: &str = "/service/end-test-run";
const READ_INDEX: &str = "/service/read-index";
const PROPOSE: &str = "/service/propose";

/// The initial backoff, which doubles up to `BACKOFF_MAX`. It is short, because an election on a
/// fast link takes only milliseconds.
const BACKOFF_MIN: Duration = Duration::from_millis(1);
const BACKOFF_MAX: Duration = Duration::from_millis(16);

/// A record was not acknowledged, or a read could not be made linearizable.
/// The outcome of a submitted record is unknown: a retry under the same id is safe.
#[derive(Debug, Clone, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum SubmitError {
    #[error("this node does not belong to a cluster yet")]
    NotReady,
    #[error("no quorum responded within {} ms", waited.as_millis())]
    NoQuorum { waited: Duration, leader: Option<NodeName> },
    /// The request failed fast, because it cannot succeed in this node's condition.
    #[error("this node is unhealthy ({condition})")]
    Unhealthy { condition: NodeCondition },
    #[error("this node reaches no quorum, and is in solo mode")]
    Solo,
    #[error("this node is stopping")]
    Stopped,
}

/// Routes writes and read barriers to the leader, with retries. Cheap to clone.
#[derive(Clone)]
pub struct Submitter {
    cell: ConsensusCell,
    views: watch::Receiver<Arc<LeaderView>>,
    links: Links,
    batcher: Batcher,
    health: Health,
}

impl Submitter {
    /// Creates a submitter. Its requests can succeed only after Raft has started and filled `cell`.
    pub fn new(
        cell: ConsensusCell,
        views: watch::Receiver<Arc<LeaderView>>,
        links: Links,
        health: Health,
        backlog: CodecBacklog,
    ) -> Self {
        Self { cell, views, batcher: Batcher::new(links.rt().clone(), backlog), links, health }
    }

    /// Commits `record` through the leader, retrying under the same id for up to
    /// [`SUBMIT_TIMEOUT`]. Call this in its own task, so that a client's disconnect does not cancel
    /// it.
    pub async fn put(&self, record: Record) -> Result<Receipt, SubmitError> {
        // A follower only forwards the record, so it does not need its own disk.
        self.retry(SUBMIT_TIMEOUT, false, |leader| {
            let record = record.clone();
            async move { self.batcher.put(&leader, record).await }
        })
        .await
    }

    /// Commits idempotent `commands` in order, and returns one outcome for each. A leader change
    /// can commit only a prefix, and the retry sends them all again, so the order always holds.
    pub async fn propose(&self, commands: Vec<Command>) -> Result<Vec<Outcome>, SubmitError> {
        self.retry(SUBMIT_TIMEOUT, false, |leader| leader.propose(&commands)).await
    }

    /// Waits until this node's ledger holds everything that was acknowledged anywhere
    /// before the call (ReadIndex, Raft dissertation section 6.4), within [`READ_TIMEOUT`].
    ///
    /// # Cancel safety
    /// Safe: it has no side effects.
    pub async fn barrier(&self) -> Result<(), SubmitError> {
        self.barrier_within(READ_TIMEOUT).await
    }

    async fn barrier_within(&self, timeout: Duration) -> Result<(), SubmitError> {
        let started = clock::now();
        // Each attempt requests a new index, because a deposed leader's index may be stale.
        let index = self.retry(timeout, true, |leader| leader.read_index(READ_TIMEOUT)).await?;
        let consensus = self.cell.get().ok_or(SubmitError::NotReady)?;
        let remaining = timeout.saturating_sub(started.elapsed());
        let applied = tokio::time::timeout(remaining, consensus.wait_applied(index));
        let unhealthy = wait_until_unhealthy(&self.health, false, true);
        tokio::select! {
            applied = applied => match applied {
                Ok(Ok(())) => Ok(()),
                Ok(Err(_)) => Err(SubmitError::Stopped),
                Err(_) => Err(self.no_quorum(timeout)),
            },
            condition = unhealthy => Err(SubmitError::Unhealthy { condition }),
        }
    }

    /// Deletes the records of a test run, and returns their number.
    pub async fn end_test_run(&self, run: RecordId) -> Result<u64, SubmitError> {
        self.retry(SUBMIT_TIMEOUT, false, |leader| leader.end_test_run(run.clone())).await
    }

    /// Checks once whether the leader has a quorum. Returns false if no leader is known, or after
    /// `timeout`. Cancel-safe.
    pub async fn probe_quorum(&self, timeout: Duration) -> bool {
        let view = Arc::clone(&self.views.borrow());
        let Some(leader) = self.leader(&view) else { return false };
        matches!(tokio::time::timeout(timeout, leader.read_index(timeout)).await, Ok(Ok(_)))
    }

    /// Returns the [`likely_leader`]. `None` if there is none, or if Raft has not started here.
    fn leader(&self, view: &LeaderView) -> Option<LeaderHandle> {
        let consensus = self.cell.get()?;
        let member = view.member(likely_leader(view)?)?;
        Some(match view.is_leader() {
            true => LeaderHandle::Local(consensus.clone()),
            false => {
                let link = self.links.to_member(member.raft_id, &member.raft_addr, Lane::Service);
                LeaderHandle::Remote(link)
            }
        })
    }

    /// Returns this node's copy of the ledger; `None` until the node belongs to a cluster.
    pub fn ledger(&self) -> Option<Ledger> {
        self.cell.get().map(Consensus::ledger)
    }

    /// Calls `attempt` until it succeeds or `timeout` expires. A leader change cancels the current
    /// attempt. Fails fast if this node becomes unhealthy.
    async fn retry<T, F>(
        &self,
        timeout: Duration,
        is_read: bool,
        attempt: impl Fn(LeaderHandle) -> F,
    ) -> Result<T, SubmitError>
    where
        F: Future<Output = Result<T, AttemptError>>,
    {
        let deadline = clock::now() + timeout;
        let mut views = self.views.clone();
        let mut backoff = BACKOFF_MIN;
        loop {
            let view = Arc::clone(&views.borrow_and_update());
            // A candidate rejects a read, which would only take the connection of the writes.
            let may_send = view.leader.is_some() || !is_read;
            if may_send && let Some(leader) = self.leader(&view) {
                let unhealthy = wait_until_unhealthy(&self.health, view.is_leader(), is_read);
                tokio::select! {
                    biased;
                    condition = unhealthy => return Err(SubmitError::Unhealthy { condition }),
                    result = attempt(leader) => match result {
                        Ok(value) => return Ok(value),
                        Err(AttemptError::Stopped) => return Err(SubmitError::Stopped),
                        Err(AttemptError::NoQuorum) if view.leader.is_some() => {
                            return Err(self.no_quorum(timeout - (deadline - clock::now())));
                        }
                        // If a candidate fails, another one may win.
                        Err(AttemptError::Retry | AttemptError::NoQuorum) => {}
                    },
                    _ = wait_for_new_leader(&mut views, &view) => continue,
                    () = tokio::time::sleep_until(deadline) => return Err(self.no_quorum(timeout)),
                }
            }
            // Retry when the view changes or the backoff expires.
            tokio::select! {
                changed = views.changed() => match changed {
                    Ok(()) => backoff = BACKOFF_MIN,
                    Err(_) => return Err(SubmitError::Stopped),
                },
                () = tokio::time::sleep(backoff) => backoff = (backoff * 2).min(BACKOFF_MAX),
            }
            if clock::now() >= deadline {
                return Err(self.no_quorum(timeout));
            }
        }
    }

    fn no_quorum(&self, waited: Duration) -> SubmitError {
        if self.cell.get().is_none() {
            return SubmitError::NotReady;
        }
        let view = self.views.borrow();
        SubmitError::NoQuorum { waited, leader: view.leader_member().map(|m| m.name.clone()) }
    }

    /// Adds the routes through which other nodes' submitters reach the leader.
    pub fn mount(&self, routes: &mut Routes) {
        let this = self.clone();
        routes.json(PUT_ALL, Access::Members, move |_, records: Vec<Record>| async move {
            let leader = local_leader(&this.cell)?;
            let results =
                while_healthy(&this.health, this.batcher.put_all(&leader, records)).await?;
            let to_response =
                |result: Result<_, _>| result.map_err(|error| to_rejection(error).reason);
            Ok(results.into_iter().map(to_response).collect::<Vec<PutResponse>>())
        });
        let this = self.clone();
        routes.json(PROPOSE, Access::Members, move |_, commands: Vec<Command>| async move {
            if commands.iter().any(Command::is_leader_only) {
                let reason = "only the leader may propose this command".to_owned();
                return Err(Rejection { status: http::StatusCode::BAD_REQUEST, reason });
            }
            let outcomes = local_leader(&this.cell)?.propose(&commands);
            while_healthy(&this.health, outcomes).await?.map_err(to_rejection)
        });
        let this = self.clone();
        routes.json(READ_INDEX, Access::Members, move |_, (): ()| async move {
            let index = local_leader(&this.cell)?.read_index(READ_TIMEOUT);
            while_healthy(&this.health, index).await?.map_err(to_rejection)
        });
        let this = self.clone();
        routes.json(END_TEST_RUN, Access::Members, move |_, run| async move {
            let ended = local_leader(&this.cell)?.end_test_run(run);
            while_healthy(&this.health, ended).await?.map_err(to_rejection)
        });
    }
}

impl LeaderHandle {
    /// Commits `commands` as consecutive log entries, without retries.
    async fn propose(self, commands: &[Command]) -> Result<Vec<Outcome>, AttemptError> {
        Ok(match self {
            Self::Local(consensus) => {
                let outcomes = consensus.propose_all(commands.to_vec()).await;
                outcomes.into_iter().collect::<Result<_, _>>()?
            }
            Self::Remote(link) => link.call(PROPOSE, &commands, SUBMIT_TIMEOUT).await?,
        })
    }

    /// Requests the read index, without retries. `timeout` applies only to a remote leader.
    async fn read_index(self, timeout: Duration) -> Result<u64, AttemptError> {
        Ok(match self {
            Self::Local(consensus) => consensus.read_index().await?,
            Self::Remote(link) => link.call(READ_INDEX, &(), timeout).await?,
        })
    }

    /// Deletes the records of a test run, without retries. Returns their number.
    async fn end_test_run(self, run: RecordId) -> Result<u64, AttemptError> {
        match self {
            Self::Local(consensus) => match consensus.propose(Command::EndTestRun { run }).await? {
                Outcome::TestRunEnded { records } => Ok(records),
                // Unreachable: the command has no other outcome.
                _ => Err(AttemptError::Stopped),
            },
            Self::Remote(link) => Ok(link.call(END_TEST_RUN, &run, SUBMIT_TIMEOUT).await?),
        }
    }
}

/// Returns the leader, or else the other node that has this node's vote. Records for that candidate
/// travel with the vote, and so arrive when it wins.
fn likely_leader(view: &LeaderView) -> Option<RaftId> {
    if view.is_candidate() { None } else { view.leader.or(view.candidate) }
}

/// Waits until there is a [`likely_leader`], and it or its term differs from that of `old`.
async fn wait_for_new_leader(views: &mut watch::Receiver<Arc<LeaderView>>, old: &LeaderView) {
    let is_new = |view: &Arc<LeaderView>| {
        let leader = likely_leader(view);
        leader.is_some() && (leader != likely_leader(old) || view.term != old.term)
    };
    if views.wait_for(is_new).await.is_err() {
        std::future::pending().await
    }
}

/// Waits until this node's condition prevents a request from succeeding, and returns that
/// condition. Cancel-safe.
async fn wait_until_unhealthy(health: &Health, is_leader: bool, needs_disk: bool) -> NodeCondition {
    let mut conditions = health.subscribe();
    let is_unhealthy = |condition: &NodeCondition| match condition {
        // A full disk is reported by the write that fails.
        NodeCondition::Healthy | NodeCondition::SlowDisk | NodeCondition::FullDisk => false,
        NodeCondition::StuckDisk | NodeCondition::FailedDisk | NodeCondition::CorruptDisk => {
            is_leader || needs_disk
        }
        NodeCondition::NoQuorum | NodeCondition::NotReplicating => is_leader,
        NodeCondition::MissingFiles | NodeCondition::StuckRuntime => true,
    };
    let found = conditions.wait_for(is_unhealthy).await.map(|condition| *condition);
    match found {
        Ok(condition) => condition,
        // The node is shutting down, which the caller detects separately.
        Err(_) => std::future::pending().await,
    }
}

/// Runs a forwarded request, and rejects it as soon as this leader becomes unhealthy.
async fn while_healthy<T>(health: &Health, work: impl Future<Output = T>) -> Result<T, Rejection> {
    tokio::select! {
        biased;
        condition = wait_until_unhealthy(health, true, true) => {
            if condition == NodeCondition::MissingFiles {
                // Another voter is taking over, so the sender should retry.
                return Err(Rejection::unavailable(condition));
            }
            Err(Rejection { status: NO_QUORUM, reason: condition.to_string() })
        }
        result = work => Ok(result),
    }
}

fn local_leader(cell: &ConsensusCell) -> Result<LeaderHandle, Rejection> {
    let leader = cell.get().cloned().map(LeaderHandle::Local);
    leader.ok_or_else(|| Rejection::unavailable("this node is still starting"))
}

fn to_rejection(attempt: AttemptError) -> Rejection {
    Rejection::unavailable(match attempt {
        AttemptError::Retry | AttemptError::NoQuorum => "this node is not the leader",
        AttemptError::Stopped => "consensus has stopped on this node",
    })
}
