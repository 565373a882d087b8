//! Removes erased names from this node's files, and confirms that for all members.
//!
//! An erasure only overwrites records. The old values remain in the Raft log and in RocksDB's
//! files. So each node that applies an erasure purges its log and compacts its store. A node that
//! was down, or that crashed meanwhile, does this when it is back. A node with too little free
//! space waits until it has enough.
//!
//! Each node also removes the references of the images whose recipients are all erased.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use itertools::Itertools as _;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use stegcluster_api::limits::{DISK_LOW_BYTES, SCRUB_TIMEOUT};
use stegcluster_cluster::ledger::query::Ledger;
use stegcluster_cluster::ledger::state::LedgerState;
use stegcluster_cluster::peer::link::Lane;
use stegcluster_cluster::peer::routes::{Access, Routes};
use stegcluster_cluster::raft::Consensus;
use stegcluster_cluster::replica::Replica;
use stegcluster_cluster::store::{Batch, Column, StoreError, WriteDurability, load};
use stegcluster_cluster::view::Member;
use stegcluster_config::datadir::{REFERENCES_DIR, free_bytes, old_copies, set_aside_dirs};
use stegcluster_config::user_dirs::UserDirs;
use stegcluster_platform::clock;
use tokio::sync::Notify;

use crate::references::ReferenceStore;
use crate::references::wanted::{RemovalError, remove_erased};
use crate::service::admin::AdminError;

const ROUTE: &str = "/node/scrub";
/// Stores the number of erasures that this node's files no longer contain.
const SCRUBBED_KEY: &[u8] = b"node/scrubbed";
const SCRUBBED: &str = "the number of scrubbed erasures";
/// Stores the number of erasures for which this node has removed references. It lags behind the
/// number above if a version without references has scrubbed the files.
const REMOVED_KEY: &[u8] = b"node/references-removed";
const REMOVED: &str = "the number of erasures whose references are removed";
const SPACE_WARNING: &str = "space for an erasure";
/// How often a node looks for new erasures.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How often a member is asked for its progress.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long to wait for a member that is unreachable or not ready.
const MEMBER_TIMEOUT: Duration = Duration::from_secs(4);

/// A member's response to a request to scrub.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum ScrubProgress {
    Done,
    Running,
    /// The reason, as a sentence without its subject.
    Blocked(String),
}

/// Returns the reason for [`ScrubProgress::Blocked`] of a node that lacks free space.
fn lack_of_space(needed_bytes: u64) -> String {
    /// Without rounding, each new record would change the warning.
    const STEP_MIB: u64 = 50;
    let needed_mib = needed_bytes.div_ceil(1 << 20).next_multiple_of(STEP_MIB);
    format!(
        "needs {needed_mib} MiB of free disk space to remove erased names from its files; it goes on \
         by itself once that much is free"
    )
}

/// Scrubs this node's files. Clones share their state.
#[derive(Clone)]
pub struct Scrubber {
    replica: Replica,
    /// The highest log index that an operator waits for.
    requested: Arc<AtomicU64>,
    /// The log index up to which this process has scrubbed.
    finished: Arc<AtomicU64>,
    /// Why the next scrub cannot begin, as for [`ScrubProgress::Blocked`].
    obstacle: Arc<Mutex<Option<String>>>,
    /// Like `obstacle`, for the references. It does not hold up the names.
    reference_obstacle: Arc<Mutex<Option<String>>>,
    wake: Arc<Notify>,
    /// Held during a scrub.
    references: Arc<tokio::sync::Mutex<ReferenceStore>>,
}

impl Scrubber {
    /// Creates a scrubber. Starts nothing yet.
    pub fn new(replica: Replica, references: ReferenceStore) -> Self {
        Self {
            replica,
            requested: Arc::default(),
            finished: Arc::default(),
            obstacle: Arc::default(),
            reference_obstacle: Arc::default(),
            wake: Arc::default(),
            references: Arc::new(references.into()),
        }
    }

    /// Adds the peer route, and starts the background task.
    pub fn start(&self, routes: &mut Routes) {
        let this = self.clone();
        routes.json(ROUTE, Access::Members, move |_, index: u64| {
            let this = this.clone();
            async move { Ok(this.progress(index).await) }
        });
        let this = self.clone();
        self.replica.rt.spawn_until_stop("scrub", async move {
            loop {
                let _ = tokio::time::timeout(CHECK_INTERVAL, this.wake.notified()).await;
                this.scrub().await;
            }
        });
    }

    /// Scrubs this node's files now, if an erasure is pending. Logs a failure.
    pub async fn scrub(&self) {
        let Some(consensus) = self.replica.consensus.get() else { return };
        let references = self.references.lock().await;
        if let Err(cause) = self.scrub_if_needed(consensus, &references).await {
            tracing::warn!(%cause, "cannot remove erased names from the disk yet");
        }
    }

    /// Removes the references of the erasures that were applied since the last call.
    async fn remove_references(&self, references: &ReferenceStore) -> Result<(), StoreError> {
        let store = self.replica.store();
        let references = references.clone();
        let remove = move || {
            let erasures = LedgerState::load(&*store)?.erasures;
            if load(&*store, Column::Meta, REMOVED_KEY, REMOVED)?.unwrap_or(0_u64) != erasures {
                remove_erased(&references, &Ledger::new(Arc::clone(&store)))?;
                let mut batch = Batch::default();
                batch.put_json(Column::Meta, REMOVED_KEY, REMOVED, &erasures)?;
                store.write(batch, WriteDurability::Buffered)?;
            }
            Ok(())
        };
        let obstacle = match self.replica.rt.blocking(remove).await {
            Ok(()) => None,
            Err(RemovalError::Ledger(error)) => return Err(error),
            Err(RemovalError::Disk(cause)) => Some(format!(
                "cannot delete references ({cause}); let the node's user write to the directory \
                 {REFERENCES_DIR} in its data directory"
            )),
        };
        *self.reference_obstacle.lock() = obstacle;
        Ok(())
    }

    async fn scrub_if_needed(
        &self,
        consensus: &Consensus,
        references: &ReferenceStore,
    ) -> Result<(), StoreError> {
        // This frees space, so it comes first.
        self.remove_references(references).await?;
        let rt = &self.replica.rt;
        let store = self.replica.store();
        let read = move || {
            let scrubbed = load(&*store, Column::Meta, SCRUBBED_KEY, SCRUBBED)?.unwrap_or(0_u64);
            Ok::<_, StoreError>((LedgerState::load(&*store)?.erasures, scrubbed))
        };
        let (erasures, scrubbed) = rt.blocking(read).await?;
        if erasures == scrubbed && self.has_finished(self.requested.load(Ordering::Relaxed)) {
            return Ok(());
        }
        if !self.has_enough_space().await? {
            return Ok(());
        }
        // If Raft has stopped, the node reports the cause and exits.
        let Ok(index) = consensus.purge_log().await else { return Ok(()) };
        // That index may include an erasure that was applied meanwhile.
        self.remove_references(references).await?;
        let store = self.replica.store();
        let compact = move || {
            let is_clean = store.compact()?;
            if is_clean {
                let mut batch = Batch::default();
                batch.put_json(Column::Meta, SCRUBBED_KEY, SCRUBBED, &erasures)?;
                store.write(batch, WriteDurability::Synced)?;
            }
            Ok::<_, StoreError>(is_clean)
        };
        if rt.blocking(compact).await? {
            self.finished.store(index, Ordering::Relaxed);
            tracing::info!(index, "removed erased names from the disk");
        }
        Ok(())
    }

    /// Returns true if a compaction cannot fill the disk. Otherwise warns.
    async fn has_enough_space(&self) -> Result<bool, StoreError> {
        let replica = self.replica.clone();
        let missing = move || {
            let needed_bytes = replica.store().compaction_bytes()? + DISK_LOW_BYTES;
            let free = free_bytes(&replica.config.data_dir);
            let is_enough = free.is_none_or(|free| free >= needed_bytes);
            Ok::<_, StoreError>(if is_enough { None } else { Some(lack_of_space(needed_bytes)) })
        };
        let obstacle = self.replica.rt.blocking(missing).await?;
        match &obstacle {
            Some(reason) => self.replica.warnings.set(SPACE_WARNING, format!("this node {reason}")),
            None => self.replica.warnings.clear(SPACE_WARNING),
        }
        let is_enough = obstacle.is_none();
        *self.obstacle.lock() = obstacle;
        Ok(is_enough)
    }

    fn has_finished(&self, index: u64) -> bool {
        self.finished.load(Ordering::Relaxed) >= index
    }

    /// Requests a scrub up to the log `index`, and returns its progress.
    async fn progress(&self, index: u64) -> ScrubProgress {
        if self.replica.views.borrow().applied < index {
            return ScrubProgress::Blocked("has not applied the erasure".into());
        }
        if !self.has_finished(index) {
            if self.requested.fetch_max(index, Ordering::Relaxed) < index {
                self.wake.notify_one();
            }
            return self
                .obstacle
                .lock()
                .clone()
                .map_or(ScrubProgress::Running, ScrubProgress::Blocked);
        }
        let dir = self.replica.config.data_dir.clone();
        let user = UserDirs::of_this_process();
        let list = move || {
            // A new node may have taken the place of a converted directory.
            let converted =
                user.converted().into_iter().filter(|it| super::old_data::needs_backup(it));
            let others = user.set_aside().into_iter().chain(converted).collect();
            std::io::Result::Ok((old_copies(&dir)?, set_aside_dirs(&dir, others)?))
        };
        let (copies, set_aside) = match self.replica.rt.blocking(list).await {
            Ok(dirs) => dirs,
            Err(error) => {
                let reason = format!(
                    "cannot look for old copies of its data ({error}); let the node's user read \
                     the data directory, and the directory above it"
                );
                return ScrubProgress::Blocked(reason);
            }
        };
        let mut reasons = Vec::from_iter(self.reference_obstacle.lock().clone());
        if !copies.is_empty() {
            let paths = copies.iter().map(|path| path.display()).join(", ");
            reasons.push(format!("has old copies of its data; delete {paths}"));
        }
        if !set_aside.is_empty() {
            let paths = set_aside.iter().map(|path| path.display()).join(", ");
            reasons.push(format!(
                "has data from before `start-over` or an upgrade; delete {paths}, because the erased \
                 name may still be there. If you are sure that this data never contained the name, \
                 you can move it to another directory instead"
            ));
        }
        if reasons.is_empty() {
            ScrubProgress::Done
        } else {
            ScrubProgress::Blocked(reasons.join("; it also "))
        }
    }

    /// Waits until every member has scrubbed its files, for all that this node has applied.
    ///
    /// # Errors
    /// [`AdminError::Unconfirmed`] lists the members that did not.
    pub async fn confirm(&self) -> Result<(), AdminError> {
        let consensus = self.replica.consensus.get().ok_or(AdminError::Stopped)?;
        let index = consensus.applied_index().await;
        let index = index.map_err(|error| AdminError::Unavailable(error.to_string()))?;
        let view = consensus.view();
        let failures = view.members.iter().map(|member| async {
            let reason =
                self.wait_for(member, member.raft_id == consensus.me(), index).await.err()?;
            Some((member.name.clone(), reason))
        });
        let failures = join_all(failures).await;
        if failures.iter().all(Option::is_none) {
            return Ok(());
        }
        Err(AdminError::Unconfirmed(failures.into_iter().flatten().collect()))
    }

    async fn wait_for(&self, member: &Member, is_me: bool, index: u64) -> Result<(), String> {
        let started = clock::now();
        let mut last_running = started;
        while started.elapsed() < SCRUB_TIMEOUT {
            let progress = if is_me {
                self.progress(index).await
            } else {
                let links = &self.replica.links;
                let link = links.to_member(member.raft_id, &member.raft_addr, Lane::Service);
                let response = link.call(ROUTE, &index, MEMBER_TIMEOUT).await;
                response.unwrap_or_else(|error| {
                    ScrubProgress::Blocked(format!("is unreachable: {error}"))
                })
            };
            match progress {
                ScrubProgress::Done => return Ok(()),
                ScrubProgress::Running => last_running = clock::now(),
                ScrubProgress::Blocked(_) if last_running.elapsed() < MEMBER_TIMEOUT => {}
                ScrubProgress::Blocked(reason) => return Err(reason),
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Err("is still rewriting its files, or waits for a running backup".into())
    }
}
