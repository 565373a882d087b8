//! Fetches what the nodes have seen of failovers, and aligns it with this machine's clock.

use std::time::Duration;

use futures_util::FutureExt as _;
use stegcluster_api::failover::AlignedHistory;
use stegcluster_api::ident::NodeName;
use stegcluster_platform::clock::{self, Instant, millis};

use super::transport::RawRequest;
use super::{Client, Server};

const TIMEOUT: Duration = Duration::from_millis(500);

/// The histories of the nodes, including those of processes that have ended since they were
/// fetched.
#[derive(Debug, Clone)]
pub struct HistoryCollector {
    /// The zero of the observer's clock.
    origin: Instant,
    histories: Vec<AlignedHistory>,
}

impl Default for HistoryCollector {
    fn default() -> Self {
        Self { origin: clock::now(), histories: Vec::new() }
    }
}

impl HistoryCollector {
    /// Returns `at` in milliseconds on the observer's clock, which starts with this collector.
    pub fn ms(&self, at: Instant) -> f64 {
        millis(at.saturating_duration_since(self.origin))
    }

    /// Returns one history for each process.
    pub fn histories(&self) -> &[AlignedHistory] {
        &self.histories
    }

    /// Fetches the histories from `first_term` on, and forgets those that end before it. Returns the
    /// nodes that have sent theirs.
    pub fn collect(&mut self, client: &Client, first_term: u64) -> Vec<NodeName> {
        let responses = client.servers().map_concurrently(|it| self.fetch(client, it, first_term));
        let fetched: Vec<AlignedHistory> = responses.into_iter().flatten().collect();
        self.histories.retain(|AlignedHistory { history: old, .. }| {
            let is_replaced = fetched.iter().any(|new| new.history.is_same_process(old));
            !is_replaced && old.observations.iter().any(|it| it.term >= first_term)
        });
        let senders = fetched.iter().map(|it| it.history.node.clone()).collect();
        self.histories.extend(fetched);
        senders
    }

    fn fetch(&self, client: &Client, server: &Server, first_term: u64) -> Option<AlignedHistory> {
        let request = |first_term: u64| async move {
            let request = RawRequest::get(format!("/cluster/history?first_term={first_term}"));
            client.send_once(server, &request, TIMEOUT).ok()
        };
        let fetch = AlignedHistory::fetch(first_term, || self.ms(clock::now()), request);
        #[allow(clippy::disallowed_methods, reason = "the first poll completes the future")]
        fetch.now_or_never().expect("the requests block, so none is ever pending")
    }
}
