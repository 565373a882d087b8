//! Commits records through the Raft leader, from any node. Begin with [`Submitter::put`].
//!
//! The leader commits records, and every other node sends its records to the leader. While the
//! leader changes, the node waits and retries under the same record id, so that the client sees a
//! slower answer instead of an error.
//!
//! A record passes three steps. `fallback` sends it to the local journal if there is no quorum.
//! Otherwise this file finds the leader and retries, and `batch` proposes it with other records.

mod batch;
mod fallback;

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use self::batch::{Attempt, Entered, Groups, Leader, NO_QUORUM, PUT_ALL};
pub use self::fallback::{FormerCluster, LedgerAccess, LedgerFuture, LedgerOrJournal};
use crate::api::cluster::Condition;
use crate::auth::MarkKey;
use crate::clock;
use crate::consensus::detector::health::Health;
use crate::consensus::ledger::query::Ledger;
use crate::consensus::ledger::{Command, Outcome};
use crate::consensus::peer::link::{Lane, Links};
use crate::consensus::peer::routes::{Admit, Refusal, Routes};
use crate::consensus::raft::{Consensus, LateConsensus};
use crate::consensus::solo::JournalError;
pub use crate::consensus::solo::Submitted;
use crate::consensus::view::LeaderView;
use crate::ident::NodeName;
use crate::limits::{READ_MAX, SUBMIT_MAX};
use crate::observe::metrics::Metrics;
use crate::record::Record;

const READ_INDEX: &str = "/service/read-index";
const KEEP_MARK_KEY: &str = "/service/keep-mark-key";

/// The pause before the first retry. It doubles with each retry, up to `RETRY_PAUSE_MAX`. It is
/// short because a new leader accepts entries one round trip after its election.
const RETRY_PAUSE_MIN: Duration = Duration::from_millis(1);
const RETRY_PAUSE_MAX: Duration = Duration::from_millis(16);

/// A record was not acknowledged, or a read could not be made linearizable.
/// The outcome of a submitted record is unknown: a retry under the same id is safe.
#[derive(Debug, Clone, thiserror::Error)]
pub enum SubmitError {
    #[error(
        "this node does not belong to a cluster yet; `stegcluster status` says what is missing"
    )]
    NotReady,
    #[error("no quorum answered within {} ms", waited.as_millis())]
    NoQuorum { waited: Duration, leader: Option<NodeName> },
    /// This node knows from its own condition that waiting is pointless.
    #[error("this node cannot serve this now ({condition}); ask another node")]
    Unwell { condition: Condition },
    /// The client requires a quorum, and there is none.
    #[error(
        "this node reaches no quorum and serves alone; ask another node, write without \
         X-Durability: quorum, or read with ?consistency=stale"
    )]
    Solo,
    #[error(
        "this node is still moving {records} records from its journal to the ledger; try again shortly"
    )]
    Draining { records: u64 },
    #[error(transparent)]
    Journal(#[from] JournalError),
    #[error("this node is stopping")]
    Stopped,
}

/// Gets records acknowledged, and makes reads linearizable. Cheap to clone.
#[derive(Clone)]
pub struct Submitter {
    late: LateConsensus,
    views: watch::Receiver<Arc<LeaderView>>,
    links: Links,
    groups: Groups,
    health: Health,
}

impl Submitter {
    pub fn new(
        late: LateConsensus,
        views: watch::Receiver<Arc<LeaderView>>,
        links: Links,
        health: Health,
        metrics: Arc<Metrics>,
    ) -> Self {
        Self { late, views, groups: Groups::new(links.rt().clone(), metrics), links, health }
    }

    /// Commits `record` through the leader, which may be this or another node. Retries under the
    /// same id for up to [`SUBMIT_MAX`]. Call this in its own task, so that a client that hangs up
    /// does not cancel it.
    ///
    /// # Errors
    /// See [`SubmitError`].
    pub async fn put(&self, record: Record) -> Result<Submitted, SubmitError> {
        // A follower only forwards the record, so a stuck disk of its own does not matter.
        self.retry(SUBMIT_MAX, false, |leader| {
            let record = record.clone();
            async move { self.groups.put(&leader, record).await }
        })
        .await
    }

    /// Adds a key for invisible marks to the ledger. If `first` is true, does so only if the ledger
    /// has no key yet.
    ///
    /// # Errors
    /// See [`SubmitError`].
    pub async fn keep_mark_key(&self, key: MarkKey, first: bool) -> Result<(), SubmitError> {
        self.retry(SUBMIT_MAX, false, |leader| leader.add_mark_key(key.clone(), first)).await?;
        Ok(())
    }

    /// Waits until this node's ledger holds everything that was acknowledged anywhere
    /// before the call (ReadIndex, Raft dissertation section 6.4), within [`READ_MAX`].
    ///
    /// # Errors
    /// See [`SubmitError`].
    ///
    /// # Cancel safety
    /// Safe: it only asks and waits.
    pub async fn barrier(&self) -> Result<(), SubmitError> {
        let started = clock::now();
        // Each attempt asks for a new index: one from before a change of leader would prove
        // nothing.
        let index = self.retry(READ_MAX, true, |leader| leader.read_index(READ_MAX)).await?;
        let consensus = self.late.get().ok_or(SubmitError::NotReady)?;
        let rest = READ_MAX.saturating_sub(started.elapsed());
        tokio::select! {
            applied = tokio::time::timeout(rest, consensus.applied(index)) => match applied {
                Ok(Ok(())) => Ok(()),
                Ok(Err(_)) => Err(SubmitError::Stopped),
                Err(_) => Err(self.no_quorum(READ_MAX)),
            },
            condition = hopeless(&self.health, false, true) => Err(SubmitError::Unwell { condition }),
        }
    }

    /// Asks the leader once whether a quorum still follows it. Returns false if no leader is known
    /// or if it does not answer within `within`.
    ///
    /// # Cancel safety
    /// Safe: it only asks.
    pub async fn reaches_quorum(&self, within: Duration) -> bool {
        let view = Arc::clone(&self.views.borrow());
        let Some(leader) = self.leader(&view) else { return false };
        matches!(tokio::time::timeout(within, leader.read_index(within)).await, Ok(Ok(_)))
    }

    /// Returns the leader of `view`. `None` if there is none, or if Raft has not started here.
    fn leader(&self, view: &LeaderView) -> Option<Leader> {
        let (consensus, member) = (self.late.get()?, view.leader_member()?);
        Some(match view.i_lead() {
            true => Leader::Here(consensus.clone()),
            false => Leader::There(self.links.to(&member.raft_addr, Lane::Service)),
        })
    }

    /// Returns this node's copy of the ledger; `None` until the node belongs to a cluster.
    pub fn ledger(&self) -> Option<Ledger> {
        self.late.get().map(Consensus::ledger)
    }

    /// Calls `attempt` until it succeeds or `within` is over. An attempt is abandoned when there is
    /// a new leader. Gives up early if this node's condition, such as a stuck disk, makes further
    /// attempts pointless.
    async fn retry<T, F>(
        &self,
        within: Duration,
        needs_disk: bool,
        attempt: impl Fn(Leader) -> F,
    ) -> Result<T, SubmitError>
    where
        F: Future<Output = Result<T, Attempt>>,
    {
        let deadline = clock::now() + within;
        let mut views = self.views.clone();
        let mut pause = RETRY_PAUSE_MIN;
        loop {
            let view = Arc::clone(&views.borrow_and_update());
            if let Some(leader) = self.leader(&view) {
                tokio::select! {
                    biased;
                    condition = hopeless(&self.health, view.i_lead(), needs_disk) => {
                        return Err(SubmitError::Unwell { condition });
                    }
                    result = attempt(leader) => match result {
                        Ok(value) => return Ok(value),
                        Err(Attempt::Stopped) => return Err(SubmitError::Stopped),
                        Err(Attempt::NoQuorum) => {
                            return Err(self.no_quorum(within - (deadline - clock::now())));
                        }
                        Err(Attempt::Again) => {}
                    },
                    _ = other_leader(&mut views, view.term) => continue,
                    () = tokio::time::sleep_until(deadline) => return Err(self.no_quorum(within)),
                }
            }
            // Wait for the next view, which may bring a leader, but not for long: a leader that
            // refused may soon be ready.
            tokio::select! {
                changed = views.changed() => match changed {
                    Ok(()) => pause = RETRY_PAUSE_MIN,
                    Err(_) => return Err(SubmitError::Stopped),
                },
                () = tokio::time::sleep(pause) => pause = (pause * 2).min(RETRY_PAUSE_MAX),
            }
            if clock::now() >= deadline {
                return Err(self.no_quorum(within));
            }
        }
    }

    fn no_quorum(&self, waited: Duration) -> SubmitError {
        if self.late.get().is_none() {
            return SubmitError::NotReady;
        }
        let view = self.views.borrow();
        SubmitError::NoQuorum { waited, leader: view.leader_member().map(|m| m.name.clone()) }
    }
}

impl Leader {
    /// Asks once to commit a watermark key.
    async fn add_mark_key(self, key: MarkKey, first: bool) -> Result<Outcome, Attempt> {
        Ok(match self {
            Self::Here(consensus) => consensus.propose(Command::KeepMarkKey { key, first }).await?,
            Self::There(link) => link.call(KEEP_MARK_KEY, &(key, first), SUBMIT_MAX).await?,
        })
    }

    /// Asks once for the read index. `timeout` applies only to a request to another node.
    async fn read_index(self, timeout: Duration) -> Result<u64, Attempt> {
        Ok(match self {
            Self::Here(consensus) => consensus.read_index().await?,
            Self::There(link) => link.call(READ_INDEX, &(), timeout).await?,
        })
    }
}

/// Waits until there is a leader in another term. The old leader may never answer.
async fn other_leader(views: &mut watch::Receiver<Arc<LeaderView>>, term: crate::ident::Term) {
    if views.wait_for(|view| view.term != term && view.leader.is_some()).await.is_err() {
        std::future::pending().await
    }
}

/// Waits until this node's condition makes further waiting pointless, and returns the condition.
///
/// # Cancel safety
/// Safe: it only waits.
async fn hopeless(health: &Health, leads: bool, needs_disk: bool) -> Condition {
    let mut conditions = health.subscribe();
    let hopeless = |condition: &Condition| match condition {
        // A full disk is reported by the write that fails.
        Condition::Well | Condition::SlowDisk | Condition::FullDisk => false,
        Condition::StuckDisk | Condition::FailedDisk | Condition::DamagedDisk => {
            leads || needs_disk
        }
        Condition::NoQuorum | Condition::NotReplicating => leads,
    };
    let found = conditions.wait_for(hopeless).await.map(|condition| *condition);
    match found {
        Ok(condition) => condition,
        // The node is shutting down, and the caller learns that elsewhere.
        Err(_) => std::future::pending().await,
    }
}

impl Submitter {
    /// Adds the routes through which other nodes' submitters reach the leader.
    pub fn mount(&self, routes: &mut Routes) {
        let this = self.clone();
        routes.json(PUT_ALL, Admit::Members, move |_, records: Vec<Record>| {
            let this = this.clone();
            async move {
                let leader = leading(&this.late)?;
                let answers =
                    while_well(&this.health, this.groups.put_all(&leader, records)).await?;
                let enter = |answer: Result<_, _>| answer.map_err(|why| refused(why).reason);
                Ok(answers.into_iter().map(enter).collect::<Vec<Entered>>())
            }
        });
        let this = self.clone();
        routes.json(KEEP_MARK_KEY, Admit::Members, move |_, (key, first): (MarkKey, bool)| {
            let this = this.clone();
            async move {
                let added = leading(&this.late)?.add_mark_key(key, first);
                while_well(&this.health, added).await?.map_err(refused)
            }
        });
        let this = self.clone();
        routes.json(READ_INDEX, Admit::Members, move |_, (): ()| {
            let this = this.clone();
            async move {
                let index = leading(&this.late)?.read_index(READ_MAX);
                while_well(&this.health, index).await?.map_err(refused)
            }
        });
    }
}

/// Waits for `answer`, which another node requested from this leader. Refuses the request as soon
/// as this node's condition makes waiting pointless.
async fn while_well<T>(health: &Health, answer: impl Future<Output = T>) -> Result<T, Refusal> {
    tokio::select! {
        biased;
        condition = hopeless(health, true, true) => {
            Err(Refusal { status: NO_QUORUM, reason: condition.to_string() })
        }
        answer = answer => Ok(answer),
    }
}

fn leading(late: &LateConsensus) -> Result<Leader, Refusal> {
    let leader = late.get().cloned().map(Leader::Here);
    leader.ok_or_else(|| Refusal::unavailable("this node is still starting"))
}

fn refused(attempt: Attempt) -> Refusal {
    Refusal::unavailable(match attempt {
        Attempt::Again | Attempt::NoQuorum => "this node is not the leader",
        Attempt::Stopped => "consensus has stopped on this node",
    })
}
