//! Checks that solo mode does not change Raft state. An isolated node's term, log, commit index and
//! membership must stay the same.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use stegcluster_api::ident::NodeName;
use stegcluster_cluster::view::LeaderView;
use stegcluster_platform::clock::{self, Instant};
use tokio::sync::watch;

/// Messages received before solo mode started may still change the log for this long.
const GRACE_PERIOD: Duration = Duration::from_secs(1);

/// A node in solo mode that no peer can reach.
struct IsolatedNode {
    since: Instant,
    /// The node's view after [`GRACE_PERIOD`].
    before: Arc<LeaderView>,
    views: watch::Receiver<Arc<LeaderView>>,
}

/// Tracks the Raft state of nodes in solo mode.
#[derive(Default)]
pub struct SoloChecker {
    isolated: BTreeMap<NodeName, IsolatedNode>,
    /// Number of times a node entered solo mode.
    pub activations: u32,
    /// Number of Raft state comparisons.
    pub compared: u32,
    /// Writes rejected in solo mode.
    pub rejected_writes: u32,
    /// Linearizable reads rejected in solo mode.
    pub rejected_reads: u32,
}

impl SoloChecker {
    /// Called when a node enters solo mode. `is_isolated` is true if no peer can reach it.
    pub fn on_enter(
        &mut self,
        node: &NodeName,
        views: &watch::Receiver<Arc<LeaderView>>,
        is_isolated: bool,
    ) {
        self.activations += 1;
        if is_isolated {
            let before = views.borrow().clone();
            let entry = IsolatedNode { since: clock::now(), before, views: views.clone() };
            self.isolated.insert(node.clone(), entry);
        }
    }

    /// Called when a node regains its quorum or exits.
    pub fn on_leave(&mut self, node: &NodeName) {
        self.isolated.remove(node);
    }

    /// Runs a final check on all isolated nodes and stops tracking them.
    pub fn finish(&mut self) -> Vec<String> {
        let mut isolated = std::mem::take(&mut self.isolated);
        isolated.retain(|_, entry| entry.since.elapsed() > GRACE_PERIOD);
        self.compared += isolated.len() as u32;
        let compare = |(node, entry): (&NodeName, &IsolatedNode)| {
            compare(node, &entry.before, &entry.views.borrow())
        };
        isolated.iter().filter_map(compare).collect()
    }

    pub fn observe(&mut self, node: &NodeName, view: &Arc<LeaderView>) -> Option<String> {
        let entry = self.isolated.get_mut(node)?;
        if entry.since.elapsed() <= GRACE_PERIOD {
            entry.before = Arc::clone(view);
            return None;
        }
        self.compared += 1;
        compare(node, &entry.before, view)
    }
}

fn compare(node: &NodeName, before: &LeaderView, now: &LeaderView) -> Option<String> {
    let raft = |view: &LeaderView| {
        let LeaderView { me, term, last_log, committed, members, .. } = view.clone();
        (me, term, last_log, committed, members)
    };
    if raft(before) == raft(now) {
        return None;
    }
    Some(format!("{node} changed its Raft state in solo mode: {before:?} became {now:?}"))
}
