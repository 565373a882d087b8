//! Checks that a node that serves alone does not change its Raft state. If it hears nobody, its
//! term, log, commit index and members must stay the same, however many records it acknowledges.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use stegcluster::clock::{self, Instant};
use stegcluster::consensus::view::LeaderView;
use stegcluster::ident::NodeName;
use tokio::sync::watch;

/// Messages that arrived before the node began to serve alone may change its log for this long.
const SETTLING: Duration = Duration::from_secs(1);

/// A node that serves alone and hears nobody.
struct Hermit {
    since: Instant,
    /// The node's view after [`SETTLING`].
    before: Arc<LeaderView>,
    views: watch::Receiver<Arc<LeaderView>>,
}

/// Compares the views of nodes that serve alone.
#[derive(Default)]
pub struct Alone {
    hermits: BTreeMap<NodeName, Hermit>,
    /// How often a node began to serve alone.
    pub begun: u32,
    /// How often the Raft state of a node that heard nobody was compared with its earlier state.
    pub compared: u32,
    /// Entries that were moved from a journal to the ledger.
    pub drained: u64,
    /// Linearizable reads that were refused because the node serves alone.
    pub refused_reads: u32,
}

impl Alone {
    /// Notes that a node begins to serve alone. `deaf` is true if no message can reach it.
    pub fn began(&mut self, node: &NodeName, views: &watch::Receiver<Arc<LeaderView>>, deaf: bool) {
        self.begun += 1;
        if deaf {
            let before = views.borrow().clone();
            let hermit = Hermit { since: clock::now(), before, views: views.clone() };
            self.hermits.insert(node.clone(), hermit);
        }
    }

    /// Notes that the node has a quorum again, or that its process ended.
    pub fn left(&mut self, node: &NodeName) {
        self.hermits.remove(node);
    }

    /// Compares all nodes a last time and stops watching them, because messages may reach them
    /// again.
    pub fn all_left(&mut self) -> Vec<String> {
        let mut hermits = std::mem::take(&mut self.hermits);
        hermits.retain(|_, hermit| hermit.since.elapsed() > SETTLING);
        self.compared += hermits.len() as u32;
        let compare = |(node, hermit): (&NodeName, &Hermit)| {
            compare(node, &hermit.before, &hermit.views.borrow())
        };
        hermits.iter().filter_map(compare).collect()
    }

    pub fn saw(&mut self, node: &NodeName, view: &Arc<LeaderView>) -> Option<String> {
        let hermit = self.hermits.get_mut(node)?;
        if hermit.since.elapsed() <= SETTLING {
            hermit.before = Arc::clone(view);
            return None;
        }
        self.compared += 1;
        compare(node, &hermit.before, view)
    }
}

fn compare(node: &NodeName, before: &LeaderView, now: &LeaderView) -> Option<String> {
    let raft = |view: &LeaderView| {
        let LeaderView { me, term, last_log, committed, members, .. } = view.clone();
        (me, term, last_log, committed, members)
    };
    (raft(before) != raft(now)).then(|| {
        format!("{node} changed its Raft state while it served alone: {before:?} became {now:?}")
    })
}
