//! Fetches what the nodes have seen of failovers, and aligns it with this machine's clock. Begin with
//! [`HistoryCollector`].

use std::time::Duration;

use stegcluster_api::failover::{AlignedHistory, NodeHistory, OBSERVATIONS_MAX};
use stegcluster_platform::clock::{self, Instant, millis};

use super::transport::RawRequest;
use super::{Client, Server};

const TIMEOUT: Duration = Duration::from_millis(500);
/// A node's clock is read this often, and the fastest response counts.
const CLOCK_READINGS: usize = 3;

/// The histories of the nodes, including those of processes that have ended since they were fetched.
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

    /// Fetches the histories from `first_term` on, and forgets those that end before it. Skips a node that
    /// does not respond.
    pub fn collect(&mut self, client: &Client, first_term: u64) {
        let fetched: Vec<AlignedHistory> = std::thread::scope(|scope| {
            let this = &*self;
            let spawn = |server| scope.spawn(move || this.fetch(client, server, first_term));
            let threads: Vec<_> = client.servers().iter().map(spawn).collect();
            threads.into_iter().filter_map(|thread| thread.join().ok()?).collect()
        });
        self.histories.retain(|AlignedHistory { history: old, .. }| {
            let is_replaced = fetched.iter().any(|new| is_same_process(&new.history, old));
            !is_replaced && old.observations.iter().any(|it| it.term >= first_term)
        });
        self.histories.extend(fetched);
    }

    fn fetch(&self, client: &Client, server: &Server, first_term: u64) -> Option<AlignedHistory> {
        let request = |first_term: u64| {
            let request = RawRequest::get(format!("/cluster/history?first_term={first_term}"));
            client.send_once::<NodeHistory>(server, &request, TIMEOUT).ok()
        };
        let history = request(first_term).filter(|it| it.observations.len() <= OBSERVATIONS_MAX)?;
        let mut started_ms = 0.0;
        let mut fastest_ms = f64::INFINITY;
        for _ in 0..CLOCK_READINGS {
            let sent_ms = self.ms(clock::now());
            // An empty history takes the least time.
            let reading = request(u64::MAX).filter(|it| is_same_process(it, &history))?;
            let received_ms = self.ms(clock::now());
            if received_ms - sent_ms < fastest_ms {
                fastest_ms = received_ms - sent_ms;
                started_ms = AlignedHistory::new(reading, sent_ms, received_ms).started_ms;
            }
        }
        Some(AlignedHistory { history, started_ms })
    }
}

fn is_same_process(a: &NodeHistory, b: &NodeHistory) -> bool {
    (&a.node, a.process) == (&b.node, b.process)
}
