//! Subscribes to `/cluster/events` on every node, with one thread per node.

use std::collections::VecDeque;
use std::io::{BufRead, BufReader};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use parking_lot::Mutex;
use stegcluster_platform::clock::{self, Instant};
use stegcluster_platform::observe::events::Event;
use ureq::Agent;

use super::text::parse_json;
use super::transport;
use super::{Server, Servers, StopSignal};

/// Capacity of the event buffer. A drill needs only the events since the last fault.
const BUFFERED_MAX: usize = 4096;
/// Delay before reconnecting. It is short, so that a restarted node's first events are not missed.
const RECONNECT_DELAY: Duration = Duration::from_millis(50);

/// An event with its local arrival time, which is unaffected by clock skew between nodes.
#[derive(Debug, Clone)]
pub struct ReceivedEvent {
    pub at: Instant,
    pub event: Event,
}

/// Reads the events of every server until this is dropped.
#[derive(Debug)]
pub struct EventSubscriber {
    events: Arc<Mutex<VecDeque<ReceivedEvent>>>,
    stop: StopSignal,
    threads: Vec<JoinHandle<()>>,
}

impl EventSubscriber {
    /// Subscribes to all servers in the background. Keeps reconnecting to nodes that are down.
    pub fn open(servers: &Servers) -> Self {
        let events = Arc::new(Mutex::new(VecDeque::new()));
        let stop = StopSignal::new();
        let follow = |server: &Server| {
            let server = server.clone();
            let events = events.clone();
            let stop = stop.clone();
            // The agent aborts a blocked read when `stop` is triggered.
            let agent = transport::agent(Duration::from_millis(300), servers, &stop);
            let on_event = move |at, event| push_bounded(&events, ReceivedEvent { at, event });
            std::thread::spawn(move || follow(&server, &agent, &stop, on_event))
        };
        let threads = servers.iter().map(follow).collect();
        Self { events, stop, threads }
    }

    /// Returns the events that arrived after `at`, in order of arrival.
    pub fn since(&self, at: Instant) -> Vec<ReceivedEvent> {
        let events = self.events.lock();
        events.iter().filter(|event| event.at > at).cloned().collect()
    }
}

impl Drop for EventSubscriber {
    fn drop(&mut self) {
        self.stop.trigger();
        for thread in self.threads.drain(..) {
            // If the thread panicked, there is nothing left to stop.
            let _ = thread.join();
        }
    }
}

/// Passes the events of `server` to `on_event`, and reconnects until `stop` is triggered.
fn follow(server: &Server, agent: &Agent, stop: &StopSignal, on_event: impl Fn(Instant, Event)) {
    loop {
        let timeout = Duration::from_secs(2);
        if let Ok(body) =
            transport::stream(agent, server.url(), "/cluster/events", None, None, timeout)
        {
            for line in BufReader::new(body).lines().map_while(Result::ok) {
                let at = clock::now();
                if let Some(event) = parse_event(&line) {
                    on_event(at, event);
                }
            }
        }
        if stop.wait(RECONNECT_DELAY) {
            return;
        }
    }
}

fn push_bounded(events: &Mutex<VecDeque<ReceivedEvent>>, event: ReceivedEvent) {
    let mut events = events.lock();
    if events.len() >= BUFFERED_MAX {
        events.pop_front();
    }
    events.push_back(event);
}

/// Parses one line of the event stream. Returns `None` for comments, statuses and other lines
/// without an [`Event`].
fn parse_event(line: &str) -> Option<Event> {
    parse_json(line.strip_prefix("data:")?.trim().as_bytes()).ok()
}

#[cfg(test)]
mod tests {
    use stegcluster_platform::observe::events::EventKind;

    use super::*;

    #[test]
    fn only_data_lines_carry_events() {
        let line = r#"data: {"time_ms":1,"reporter":"n1","term":2,"kind":"suspected","leader":"n2","cause":"closed","attempt":1}"#;
        let event = parse_event(line).unwrap();
        assert!(
            matches!(event.change, EventKind::Suspected { ref leader, .. } if leader.as_str() == "n2")
        );
        assert!(parse_event(": keep-alive").is_none());
        assert!(parse_event("data: {}").is_none());
    }
}
