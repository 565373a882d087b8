//! The latest status of each peer.
//!
//! A member's status arrives with the peer check. The server asks any other node by its name.

use std::collections::BTreeMap;
use std::time::Duration;

use stegcluster_api::cluster::NodeStatus;
use stegcluster_api::ident::NodeName;
use stegcluster_platform::clock::{self, Instant};
use stegcluster_platform::observe::activity::ActivityFlag;
use tokio::sync::watch;

use crate::peer::PeerError;

/// The interval between two requests for a peer's status while somebody reads it.
pub const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// While nothing happens, the next request asks for the status once the last one is this old.
pub const POLL_INTERVAL_IDLE: Duration = Duration::from_secs(3);
/// The status counts as being read for this long after each read.
const READER_WINDOW: Duration = Duration::from_secs(3);

/// The results of the requests for one peer's status.
#[derive(Debug, Clone, Default)]
pub struct PeerStatus {
    /// The last status that the peer has sent. It stays when later requests fail.
    pub status: Option<NodeStatus>,
    /// When `status` arrived. `None` until the first one does.
    pub received_at: Option<Instant>,
    /// When the oldest request without a response was sent.
    pub pending_since: Option<Instant>,
    /// The round-trip time of the last successful request.
    pub rtt: Option<Duration>,
    /// This machine's wall clock minus the peer's, in milliseconds.
    pub clock_ahead_ms: Option<i64>,
    /// Why the last request failed.
    pub last_error: Option<PeerError>,
    /// When the peer last polled this node, while it did not respond itself.
    pub polled_us_at: Option<Instant>,
    /// The failure detector declared the peer dead, and it has not responded since.
    pub dead: bool,
}

/// The status of each peer, by its name.
pub type PeerMap = BTreeMap<NodeName, PeerStatus>;

/// What this node knows of its peers' status. Clones share their state.
#[derive(Debug, Clone)]
pub struct PeerStatuses {
    peers: watch::Sender<PeerMap>,
    /// Active while somebody reads the cluster's status on this node.
    pub readers: ActivityFlag,
}

impl Default for PeerStatuses {
    fn default() -> Self {
        Self { peers: watch::Sender::default(), readers: ActivityFlag::new(READER_WINDOW) }
    }
}

impl PeerStatuses {
    /// Returns the latest results. Do not hold the guard across an `await`.
    pub fn all(&self) -> watch::Ref<'_, PeerMap> {
        self.peers.borrow()
    }

    /// Subscribes to the ends of requests.
    pub fn subscribe(&self) -> watch::Receiver<PeerMap> {
        self.peers.subscribe()
    }

    /// Changes the results of `peer`, without waking the subscribers.
    pub fn update(&self, peer: &NodeName, change: impl FnOnce(&mut PeerStatus)) {
        self.peers.send_if_modified(|peers| {
            change(peers.entry(peer.clone()).or_default());
            false
        });
    }

    /// Returns true if the status of `peer` is missing, or older than [`POLL_INTERVAL_IDLE`].
    pub fn is_outdated(&self, peer: &NodeName) -> bool {
        let received_at = self.all().get(peer).and_then(|it| it.received_at);
        received_at.is_none_or(|at| at.elapsed() >= POLL_INTERVAL_IDLE)
    }

    /// Records that `peer` has polled this node.
    pub fn record_request(&self, peer: &NodeName) {
        self.peers.send_if_modified(|peers| {
            if let Some(known) = peers.get_mut(peer)
                && known.last_error.is_some()
            {
                known.polled_us_at = Some(clock::now());
            }
            false
        });
    }

    /// Runs a `request` to `peer`, whose response may have its status, and records the result.
    pub async fn poll(
        &self,
        peer: &NodeName,
        request: impl Future<Output = Result<Option<NodeStatus>, PeerError>>,
    ) -> Result<(), PeerError> {
        let sent_at = clock::now();
        self.update(peer, |it| _ = it.pending_since.get_or_insert(sent_at));
        let result = request.await;
        let outcome = result.as_ref().map(drop).map_err(PeerError::clone);
        self.peers.send_modify(|peers| {
            let known = peers.entry(peer.clone()).or_default();
            match result {
                Ok(status) => known.record_response(status, sent_at.elapsed()),
                Err(error) => known.last_error = Some(error),
            }
        });
        outcome
    }
}

impl PeerStatus {
    fn record_response(&mut self, status: Option<NodeStatus>, rtt: Duration) {
        self.rtt = Some(rtt);
        self.pending_since = None;
        self.last_error = None;
        self.polled_us_at = None;
        self.dead = false;
        if let Some(status) = status {
            self.clock_ahead_ms = status.time_ms.map(|peer_ms| ahead_ms(peer_ms, rtt));
            self.status = Some(status);
            self.received_at = Some(clock::now());
        }
    }
}

/// Returns how far this machine's clock is ahead of a peer's. The peer read `peer_ms` at some time
/// during a request that took `rtt`, so this assumes the smallest difference.
fn ahead_ms(peer_ms: u64, rtt: Duration) -> i64 {
    let most = clock::unix_ms().wrapping_sub(peer_ms).cast_signed();
    0.clamp(most.saturating_sub(rtt.as_millis() as i64), most)
}
