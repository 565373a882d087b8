//! The I/O around `rules`: holds the watch connection, sends probes, and asks the other voters when
//! the rules accuse the leader. Begin with [`run`].
//!
//! The watch connection is a request whose answer never ends. The leader sends one byte of it, a
//! pulse, at each probe interval.

use std::collections::VecDeque;
use std::pin::Pin;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use http_body_util::BodyExt;
use tokio::sync::{Notify, mpsc, watch};

use super::rules::{Action, Cause, Event, LeaderRules};
use super::scheduler_lag::Lateness;
use super::suspicion_poll::{self, PROBE, WATCH};
use super::timer::pause;
use super::{Held, Opinion, Parts};
use crate::clock::{self, Instant};
use crate::config::Timings;
use crate::consensus::peer::PeerError;
use crate::consensus::peer::link::Lane;
use crate::consensus::view::{LeaderView, Member, publish};
use crate::ident::{RaftId, Term};
use crate::limits::HEADER_READ_MAX;
use crate::observe::events::Change;

/// If this node notices a probe's timeout later than this, the missing answer proves nothing: the
/// node itself was not running.
const LATENESS_MAX: Duration = Duration::from_millis(25);
/// A leader that resets connections is dialled this many times more often, because its process is
/// probably exiting.
const RESETS_PER_CONFIRM: u32 = 5;
/// After this many refused connections, the leader is dialled less often.
const QUICK_DIALS_MAX: u32 = 12;
/// The same for connections that were reset. An exiting process does this only for a moment, so
/// this leader is probably alive, and its port is full.
const QUICK_RESETS_MAX: u32 = 100;
/// Opening the watch may take this many probe timeouts.
const OPEN_PATIENCE: u32 = 10;
/// If a leader cannot be watched, the watch is tried again after this many probe intervals.
const REOPEN_PROBES: u32 = 4;
/// While pulses arrive, one probe is sent for this many of them. Pulses only show that the leader
/// reaches this node; the probe checks the other direction.
const PULSES_PER_PROBE: u32 = 10;
/// A missed probe stays open for this many probe timeouts. Its late response is still a sign of
/// life, and its connection survives a TCP retransmission.
const PROBE_LIFETIME: u32 = 5;
/// Most open probes. Each has its own connection.
const PROBES_MAX: usize = 16;
/// A pulse may be late by one eighth of the interval.
const PULSE_SLACK: u32 = 8;
/// How many events of one leader may wait to be processed. If there are more, the tasks that watch
/// the leader wait.
const EVENTS_MAX: usize = 64;

/// Watches each leader in turn, until the node stops.
pub async fn run(parts: Parts) {
    let mut views = parts.views.clone();
    loop {
        let (watched, seen) = {
            let view = views.borrow_and_update();
            let leader = view.leader_member().filter(|_| !view.i_lead()).cloned();
            (leader.map(|leader| (leader, view.term)), watch_key(&view))
        };
        let follow = async {
            match watched {
                Some((leader, term)) => watch_leader(&parts, &leader, term).await,
                None => {
                    publish(&parts.verdict.held, Held::default());
                    std::future::pending().await
                }
            }
        };
        let changed = async { views.wait_for(|view| watch_key(view) != seen).await.is_ok() };
        tokio::select! {
            () = follow => {}
            more = changed => if !more { return },
        }
    }
}

/// Returns the parts of `view` that decide which leader to watch, and at which address.
fn watch_key(view: &LeaderView) -> impl PartialEq + use<> {
    let address = view.leader_member().map(|leader| leader.raft_addr.clone());
    (view.leader, view.term, view.i_lead(), address)
}

/// The state for watching one leader in one term.
struct Watched<'a> {
    parts: &'a Parts,
    leader: &'a Member,
    term: Term,
    core: LeaderRules,
    /// True once the complete evidence was logged. Repeating it would only fill the log.
    told: bool,
}

/// # Cancel safety
/// Safe: it only holds connections and evidence, which are useless for another leader.
async fn watch_leader(parts: &Parts, leader: &Member, term: Term) {
    let (events, mut received) = mpsc::channel(EVENTS_MAX);
    let mut watched = Watched {
        parts,
        leader,
        term,
        core: LeaderRules::new(parts.timings.probe_misses),
        told: false,
    };
    watched.publish();
    tracing::debug!(leader = %leader.name, term = term.0, "watching the leader");
    let weigh = async {
        // Process events even while the other voters are asked, so that a sign of life can still
        // clear the leader.
        let mut round = None;
        loop {
            let asking = async {
                match round.as_mut() {
                    Some(round) => Pin::new(round).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                biased;
                event = received.recv() => {
                    let Some(event) = event else { return };
                    if watched.weigh(event) && round.is_none() {
                        let accused = (leader.raft_id, &leader.name);
                        round = Some(Box::pin(suspicion_poll::run(parts, accused, term)));
                    }
                }
                () = asking => round = None,
            }
        }
    };
    let signs = Signs::default();
    tokio::select! {
        () = hold_watch(parts, leader, &events, &signs) => {}
        () = probe(parts, leader, &events, &signs) => {}
        () = weigh => {}
        () = keep_connected(parts, leader.raft_id) => {}
    }
}

/// Keeps connections to the other followers open, so that an election needs no handshakes.
async fn keep_connected(parts: &Parts, leader: RaftId) {
    let retry = Duration::from_millis(parts.timings.heartbeat_interval_ms);
    let timeout = Duration::from_millis(parts.timings.preround_timeout_ms);
    let mut connected = false;
    loop {
        // A peer closes connections that are idle for `HEADER_READ_MAX`.
        tokio::time::sleep(if connected { HEADER_READ_MAX / 3 } else { retry }).await;
        let view = parts.views.borrow().clone();
        connected = true;
        for member in &view.members {
            if member.raft_id == leader || Some(member.raft_id) == view.me {
                continue;
            }
            for lane in [Lane::Vote, Lane::Entries, Lane::Heartbeat] {
                let link = parts.links.to_member(member.raft_id, &member.raft_addr, lane);
                if link.call::<_, ()>(PROBE, &(), timeout).await.is_err() {
                    connected = false;
                    break;
                }
            }
        }
    }
}

/// Signals from the watch connection to the probes.
#[derive(Default)]
struct Signs {
    /// The watch has closed.
    closed: Notify,
    /// A pulse arrived, so the leader's runtime is running.
    pulse: Notify,
    /// A probe's connection broke or was refused after the watch had closed.
    probe_failed: watch::Sender<bool>,
}

impl Signs {
    /// Pauses between two dials. While they are `confirming` a crash, the pause lets a living leader
    /// respond to the probe. So it ends when that probe fails.
    async fn pause(&self, time: Duration, confirming: bool) {
        let mut failed = self.probe_failed.subscribe();
        tokio::select! {
            biased;
            _ = failed.wait_for(|failed| *failed), if confirming => {}
            () = pause(time) => {}
        }
    }
}

impl Watched<'_> {
    fn publish(&self) {
        let opinion = match self.core.dead() {
            Some(cause) => Opinion::Dead(cause),
            None if self.core.suspected() => Opinion::Suspected,
            None => Opinion::Alive,
        };
        publish(
            &self.parts.verdict.held,
            Held { leader: self.leader.raft_id, term: self.term, opinion },
        );
    }

    /// Updates the evidence with `event`. Returns true if the other voters should be asked.
    fn weigh(&mut self, event: Event) -> bool {
        let heard = self.parts.contact.last_of(self.leader.raft_id, self.term);
        let action = self.core.step(event, clock::now(), heard);
        tracing::trace!(leader = %self.leader.name, ?event, ?action, "evidence weighed");
        self.publish();
        self.told &= self.core.dead().is_some();
        match action {
            None => false,
            Some(Action::Report { attempt, cause }) => {
                self.report(attempt, cause);
                // More refusals usually follow. Ask the other voters now, while they and this node
                // complete their evidence.
                attempt == 1 && cause == Cause::Crashed
            }
            Some(Action::Accuse(cause)) => {
                if !self.told {
                    self.told = true;
                    self.report(self.parts.timings.probe_misses, cause);
                }
                true
            }
        }
    }

    fn report(&self, attempt: u32, cause: Cause) {
        let how = match cause {
            Cause::Crashed => "connection refused",
            Cause::Silent => "no answer",
        };
        tracing::warn!(
            leader = %self.leader.name, term = self.term.0, attempt, cause = how,
            "failed to reach the leader"
        );
        self.parts.events.emit(
            self.term,
            Change::Suspected { leader: self.leader.name.clone(), cause: how.into(), attempt },
        );
    }
}

/// Keeps a connection to the leader open with a read pending. When it closes, reconnects at once
/// and reports each refusal. A dying process may still accept connections, so the retries end only
/// when a new watch is open.
async fn hold_watch(parts: &Parts, leader: &Member, events: &mpsc::Sender<Event>, signs: &Signs) {
    let timings = &parts.timings;
    let probe_interval = Duration::from_millis(timings.probe_interval_ms);
    let open_max = Duration::from_millis(timings.probe_timeout_ms) * OPEN_PATIENCE;
    let link = parts.links.to_member(leader.raft_id, &leader.raft_addr, Lane::Watch);
    let mut opened = false;
    let (mut refusals, mut resets) = (0, 0);
    loop {
        let seen = match link.hold(WATCH, open_max).await {
            Ok(mut body) => {
                (opened, refusals, resets) = (true, 0, 0);
                if events.send(Event::WatchOpened).await.is_err() {
                    return;
                }
                // Each frame is a pulse. The read ends when the leader's process ends or its node
                // stops.
                while let Some(Ok(_)) = body.frame().await {
                    if link.hears() {
                        signs.pulse.notify_one();
                    }
                }
                tracing::debug!(leader = %leader.name, "watch connection closed; probing");
                Some(Event::WatchClosed { at: clock::now() })
            }
            Err(PeerError::Refused { .. }) => {
                (refusals, resets) = (refusals + 1, 0);
                Some(Event::Refused)
            }
            // Probes detect a silent leader.
            Err(PeerError::Timeout { .. }) => None,
            // The watch cannot open until somebody changes a certificate. Retry slowly, because
            // each attempt costs both sides CPU time.
            Err(PeerError::Untrusted { .. }) => {
                opened = false;
                None
            }
            // A dying process may still accept a connection for a moment and then reset it.
            Err(_) => {
                resets += 1;
                None
            }
        };
        if let Some(seen) = seen {
            if events.send(seen).await.is_err() {
                return;
            }
            if matches!(seen, Event::WatchClosed { .. }) {
                signs.probe_failed.send_replace(false);
                signs.closed.notify_one();
                continue;
            }
        }
        let time = if !opened {
            // This leader can only be probed for now, so try the watch again later.
            probe_interval * REOPEN_PROBES
        } else if parts.verdict.condemned() == Some(leader.raft_id) {
            probe_interval
        } else {
            redial_interval(timings, refusals, resets)
        };
        signs.pause(time, opened && (1..timings.probe_misses).contains(&refusals)).await;
    }
}

/// Returns how long to wait before the next attempt to open the watch again. `refusals` and
/// `resets` count the failed attempts.
fn redial_interval(timings: &Timings, refusals: u32, resets: u32) -> Duration {
    let confirm_interval = Duration::from_millis(timings.confirm_interval_ms);
    if refusals >= QUICK_DIALS_MAX || resets >= QUICK_RESETS_MAX {
        // Slow down. The leader is alive, and only its listener is gone or full.
        Duration::from_millis(timings.probe_interval_ms)
    } else if resets > 0 && refusals == 0 {
        confirm_interval / RESETS_PER_CONFIRM
    } else {
        // Keep dialling quickly. Three refusals may not be enough: if a last message of the dead
        // process arrives late, the evidence starts again.
        confirm_interval
    }
}

/// Asks the leader's Raft runtime at intervals whether it is running, and less often while pulses
/// arrive. If the watch closes, asks at once: a living process answers over its other open
/// connection, before the refusals count as a crash.
///
/// Probes overlap, each on its own connection. TCP may take 200 ms to resend a lost packet, and that
/// must not delay the next probe.
async fn probe(parts: &Parts, leader: &Member, events: &mpsc::Sender<Event>, signs: &Signs) {
    let link = &parts.links.to_member(leader.raft_id, &leader.raft_addr, Lane::Probe);
    let timings = &parts.timings;
    let timeout = Duration::from_millis(timings.probe_timeout_ms);
    let interval = Duration::from_millis(timings.probe_interval_ms);
    // Waiting longer than the election timer would be useless.
    let patience_max = Duration::from_millis(timings.election_timeout_min_ms);
    let mut lateness = Lateness::new(patience_max, clock::now());
    let mut probes = FuturesUnordered::new();
    // When each open probe was sent and when it counts as missed, oldest first.
    let mut deadlines = VecDeque::<(Instant, Instant)>::new();
    let (mut next_probe, mut pulses, mut answered) = (clock::now(), 0, true);
    let pulse_due = || clock::now() + interval + interval / PULSE_SLACK;
    loop {
        let due = deadlines.front().map_or(next_probe, |(_, deadline)| next_probe.min(*deadline));
        let event = tokio::select! {
            biased;
            () = signs.closed.notified() => None,
            Some((sent, response)) = probes.next() => {
                deadlines.retain(|(other, _)| *other != sent);
                // The watch handles refusals and broken connections.
                if let Err(PeerError::Refused { .. } | PeerError::Unreachable { .. }) = response {
                    signs.probe_failed.send_replace(true);
                }
                let Ok(()) = response else { continue };
                (next_probe, answered) = (pulse_due(), true);
                Some(Event::ProbeAnswered { sent })
            }
            () = signs.pulse.notified() => {
                lateness.woke(due, clock::now());
                pulses += 1;
                // Pulses do not replace a response: the other direction may be cut.
                if answered {
                    next_probe = if pulses < PULSES_PER_PROBE { pulse_due() } else { clock::now() };
                }
                Some(Event::Keepalive)
            }
            () = tokio::time::sleep_until(due) => {
                lateness.woke(due, clock::now());
                match deadlines.pop_front_if(|(_, deadline)| *deadline == due) {
                    // This machine was not running, so it must not blame the leader.
                    Some(_) if due.elapsed() > LATENESS_MAX => continue,
                    Some((sent, _)) => {
                        parts.metrics.detector_missed_probes_total.inc();
                        Some(Event::ProbeMissed { sent })
                    }
                    None => None,
                }
            }
        };
        if let Some(event) = event {
            if events.send(event).await.is_err() {
                return;
            }
            continue;
        }
        let (sent, patience) = (clock::now(), lateness.patience(clock::now()));
        parts.metrics.detector_patience_seconds.set(patience.as_secs_f64());
        (next_probe, pulses, answered) = (sent + interval + patience, 0, false);
        if probes.len() < PROBES_MAX {
            deadlines.push_back((sent, sent + timeout + patience));
            let lifetime = timeout * PROBE_LIFETIME + patience;
            probes.push(async move { (sent, link.call::<_, ()>(PROBE, &(), lifetime).await) });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leader_that_resets_all_connections_is_soon_dialled_slowly() {
        let timings = Timings::default();
        let interval = |resets| redial_interval(&timings, 0, resets);
        assert!(interval(1) < Duration::from_millis(timings.confirm_interval_ms));
        assert_eq!(interval(1000), Duration::from_millis(timings.probe_interval_ms));
        // If it then refuses a connection, it has probably crashed.
        let confirm_interval = Duration::from_millis(timings.confirm_interval_ms);
        assert_eq!(redial_interval(&timings, 1, 0), confirm_interval);
    }
}
