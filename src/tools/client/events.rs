//! Reads the event stream `/cluster/events` of every node, with one thread for each node, to
//! measure drills.

use std::collections::VecDeque;
use std::io::{BufRead, BufReader};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use ureq::Agent;

use super::transport;
use super::{Server, Servers, Stop};
use crate::clock::{self, Instant};
use crate::observe::events::Event;

/// At most this many events are kept. Older ones are dropped, because a drill needs only those
/// since the last fault.
const KEPT_MAX: usize = 4096;
/// Pause before reconnecting to a node that is down. Short, because the events right after a
/// restart matter too.
const RECONNECT: Duration = Duration::from_millis(50);

/// An event, and when it arrived here. The nodes' own clocks may differ from ours.
#[derive(Debug, Clone)]
pub struct Seen {
    /// Index in [`Servers`] of the node that sent it.
    pub server: usize,
    pub at: Instant,
    pub event: Event,
}

/// Reads the events of every server until this is dropped.
#[derive(Debug)]
pub struct EventWatch {
    seen: Arc<Mutex<VecDeque<Seen>>>,
    stop: Stop,
    threads: Vec<JoinHandle<()>>,
}

impl EventWatch {
    /// Starts to read the events of all servers, and returns at once. If a node is down, its events
    /// are read as soon as it is up.
    pub fn open(servers: &Servers) -> Self {
        let seen = Arc::new(Mutex::new(VecDeque::new()));
        let stop = Stop::new();
        let follow = |(number, server): (usize, &Server)| {
            let (server, seen, stop) = (server.clone(), seen.clone(), stop.clone());
            // When `stop` trips, this ends a read that waits for the next event.
            let agent = transport::agent(Duration::from_millis(300), servers, &stop);
            let on_event = move |at, event| keep(&seen, Seen { server: number, at, event });
            std::thread::spawn(move || follow(&server, &agent, &stop, on_event))
        };
        let threads = servers.iter().enumerate().map(follow).collect();
        Self { seen, stop, threads }
    }

    /// Returns the events that arrived after `at`, in order of arrival.
    pub fn since(&self, at: Instant) -> Vec<Seen> {
        let seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        seen.iter().filter(|seen| seen.at > at).cloned().collect()
    }
}

impl Drop for EventWatch {
    fn drop(&mut self) {
        self.stop.trip();
        for thread in self.threads.drain(..) {
            // If the thread panicked, there is nothing left to stop.
            let _ = thread.join();
        }
    }
}

/// Passes the events of `server` to `on_event`, and reconnects until `stop` trips.
fn follow(server: &Server, agent: &Agent, stop: &Stop, on_event: impl Fn(Instant, Event)) {
    loop {
        let timeout = Duration::from_secs(2);
        if let Ok(body) = transport::open(agent, server.url(), "/cluster/events", timeout) {
            for line in BufReader::new(body).lines().map_while(Result::ok) {
                let at = clock::now();
                if let Some(event) = event_of(&line) {
                    on_event(at, event);
                }
            }
        }
        if stop.wait(RECONNECT) {
            return;
        }
    }
}

fn keep(seen: &Mutex<VecDeque<Seen>>, new: Seen) {
    let mut seen = seen.lock().unwrap_or_else(PoisonError::into_inner);
    if seen.len() >= KEPT_MAX {
        seen.pop_front();
    }
    seen.push_back(new);
}

/// Parses one line of the event stream. Returns `None` for everything but an [`Event`], such as
/// comments and statuses.
fn event_of(line: &str) -> Option<Event> {
    serde_json::from_str(line.strip_prefix("data:")?.trim()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observe::events::Change;

    #[test]
    fn only_data_lines_carry_events() {
        let line = r#"data: {"time_ms":1,"reporter":"n1","term":2,"kind":"suspected","leader":"n2","cause":"closed","attempt":1}"#;
        let event = event_of(line).unwrap();
        assert!(
            matches!(event.change, Change::Suspected { ref leader, .. } if leader.as_str() == "n2")
        );
        assert!(event_of(": keep-alive").is_none());
        assert!(event_of("data: {}").is_none());
    }
}
