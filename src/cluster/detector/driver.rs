//! Drives `rules` with I/O: maintains the watch connection, sends probes, and starts a suspicion
//! poll when the leader appears dead.
//!
//! The watch connection is a request with an endless response body. The leader sends a one-byte
//! keepalive on it every probe interval.

use std::collections::VecDeque;
use std::pin::{Pin, pin};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use stegcluster_api::failover::Fact;
use stegcluster_api::ident::Term;
use stegcluster_config::Timings;
use stegcluster_platform::clock::{self, Instant};
use tokio::sync::{Notify, mpsc, watch};

use super::rules::{Action, Event, FailureKind, LivenessTracker};
use super::scheduler_lag::SchedulerLag;
use super::suspicion_poll::{self, INCARNATION, WATCH};
use super::timeouts::Timeouts;
use super::timer::precise_sleep;
use super::{DetectorContext, LeaderLiveness, Liveness};
use crate::observe::events::EventKind;
use crate::peer::link::{Lane, Link};
use crate::peer::{PROBE, PeerError};
use crate::view::{LeaderView, Member, publish};

/// If a probe's timer fires more than this late, this process was starved of CPU, and the probe
/// does not count as missed.
const LAG_MAX: Duration = Duration::from_millis(25);
/// Reconnect this many times faster after a connection reset, which suggests that the leader is
/// exiting.
const RESET_REDIAL_FACTOR: u32 = 5;
/// After this many refused connections, the leader is dialled less often.
const FAST_REFUSALS_MAX: u32 = 12;
/// After this many other failed dials, the leader is dialled less often. An exiting process resets
/// connections only briefly, so the leader is probably alive but at its connection limit.
const FAST_FAILED_DIALS_MAX: u32 = 100;
/// While a crash is being confirmed, this many more dials are under way than it needs refusals,
/// because TCP resends a lost connection request only after a second.
const SPARE_DIALS: usize = 1;
/// Timeout for opening the leader's keepalive stream, as a multiple of the probe timeout.
const OPEN_TIMEOUT_FACTOR: u32 = 10;
/// Delay between attempts to open the leader's keepalive stream, as a multiple of the probe
/// interval.
const REOPEN_INTERVALS: u32 = 4;
/// The keepalive stream is reopened after this many times the silence that makes a leader dead. If
/// the leader still leads then, only the stream is dead: a firewall may have forgotten its
/// connection.
const STREAM_SILENCE_FACTOR: u32 = 2;
/// While keepalives arrive, only one probe is sent per this many keepalives. Keepalives test the
/// path from the leader; probes also test the path to it.
const KEEPALIVES_PER_PROBE: u32 = 10;
/// A probe is cancelled only after this many probe timeouts. A late response still shows that the
/// leader is alive, and cancelling would close the connection.
const PROBE_LIFETIME: u32 = 5;
/// A leader that is silent for longer than this had an outage. A shorter silence is a stall of the
/// link, such as a Wi-Fi scan, which is likely to recur.
const STALL_MAX: Duration = Duration::from_secs(1);
/// The RTO after a stall is the stall divided by this. A leader may be silent for three RTOs, so
/// the next stall may be half as long again.
const RTOS_PER_STALL: u32 = 2;
/// Maximum number of probes in flight. Each has its own connection.
const PROBES_MAX: usize = 16;
/// The first probe goes out after this many intervals without a keepalive, so that jitter causes
/// none.
const FIRST_PROBE_INTERVALS: f64 = 1.5;
/// The second probe goes out after this many. It sets the time at which a silent leader is dead.
const SECOND_PROBE_INTERVALS: f64 = 2.125;
/// Capacity of the failure detector's event channel. Senders wait while it is full.
const EVENTS_MAX: usize = 64;

/// Monitors the current leader, across leader changes, until the node stops.
pub async fn run(ctx: DetectorContext) {
    let mut views = ctx.views.clone();
    loop {
        let (target, key) = {
            let view = views.borrow_and_update();
            let leader = if view.is_leader() { None } else { view.leader_member().cloned() };
            (leader.map(|leader| (leader, view.term)), watch_key(&view))
        };
        let follow = async {
            match target {
                Some((leader, term)) => watch_leader(&ctx, &leader, term).await,
                None => {
                    publish(&ctx.suspicion.state, LeaderLiveness::default());
                    std::future::pending().await
                }
            }
        };
        let changed = async { views.wait_for(|view| watch_key(view) != key).await.is_ok() };
        tokio::select! {
            () = follow => {}
            running = changed => if !running { return },
        }
    }
}

/// Returns the parts of `view` that decide which leader to watch, and at which address.
fn watch_key(view: &LeaderView) -> impl PartialEq + use<> {
    let address = view.leader_member().map(|leader| leader.raft_addr.clone());
    (view.leader, view.term, view.is_leader(), address)
}

/// The state for watching one leader in one term.
struct LeaderMonitor<'a> {
    ctx: &'a DetectorContext,
    leader: &'a Member,
    term: Term,
    rules: LivenessTracker,
    /// True once the leader's failure was logged, so that it is logged only once.
    is_logged: bool,
}

/// Monitors one leader in one term. Cancel-safe: all of its state is specific to this leader.
async fn watch_leader(ctx: &DetectorContext, leader: &Member, term: Term) {
    let (events, mut received) = mpsc::channel(EVENTS_MAX);
    let mut monitor = LeaderMonitor {
        ctx,
        leader,
        term,
        rules: LivenessTracker::new(ctx.timings.probe_misses),
        is_logged: false,
    };
    monitor.publish();
    tracing::debug!(leader = %leader.name, term = term.0, "watching the leader");
    let process_events = async {
        // Keep processing events while polling the other voters, because a message from the leader
        // can still prove it alive.
        let mut poll = None;
        loop {
            let polling = async {
                match poll.as_mut() {
                    Some(poll) => Pin::new(poll).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                biased;
                event = received.recv() => {
                    let Some(event) = event else { return };
                    if monitor.step(event) && poll.is_none() {
                        let run = suspicion_poll::run(ctx, leader.raft_id, &leader.name, term);
                        poll = Some(Box::pin(run));
                    }
                }
                () = polling => poll = None,
            }
        }
    };
    let signals = WatchSignals::default();
    tokio::select! {
        () = run_watch(ctx, leader, &events, &signals) => {}
        () = report_resets(ctx, leader, &events) => {}
        () = probe(ctx, leader, &events, &signals) => {}
        () = process_events => {}
    }
}

/// Signals between the task that reads the leader's keepalives and the task that probes it.
#[derive(Default)]
struct WatchSignals {
    /// The watch connection has closed.
    closed: Notify,
    /// A keepalive arrived, so the leader's runtime is running.
    keepalive: Notify,
    /// A probe's connection broke or was refused after the watch connection had closed.
    probe_failed: watch::Sender<bool>,
}

impl WatchSignals {
    /// Sleeps for `delay` before a reconnect, which gives a live leader time to respond to a probe.
    /// If `confirming` a suspected crash, returns early when that probe fails.
    async fn backoff(&self, delay: Duration, confirming: bool) {
        let mut failed = self.probe_failed.subscribe();
        tokio::select! {
            biased;
            _ = failed.wait_for(|failed| *failed), if confirming => {}
            () = precise_sleep(delay) => {}
        }
    }
}

impl LeaderMonitor<'_> {
    fn publish(&self) {
        let liveness = match self.rules.failure() {
            Some(cause) => Liveness::Dead(cause),
            None if self.rules.is_disconnected() => Liveness::Disconnected,
            None if self.rules.is_suspected() => Liveness::Suspected,
            None => Liveness::Alive,
        };
        let state = LeaderLiveness { leader: self.leader.raft_id, term: self.term, liveness };
        publish(&self.ctx.suspicion.state, state);
    }

    /// Feeds `event` to the rules. Returns true if a suspicion poll should start.
    fn step(&mut self, event: Event) -> bool {
        let last_contact = self.ctx.contact.get(self.leader.raft_id, self.term);
        let action = self.rules.step(event, clock::now(), last_contact);
        tracing::trace!(leader = %self.leader.name, ?event, ?action, "detector event");
        self.publish();
        self.is_logged &= self.rules.failure().is_some();
        match action {
            // Start polling the other voters as soon as the watch connection closes. This saves a
            // round trip, because refused connections usually confirm a crash.
            None => matches!(event, Event::WatchClosed { .. }),
            Some(Action::Report { attempt, cause }) => {
                self.report(event, attempt, cause);
                attempt == 1 && cause == FailureKind::Crashed
            }
            Some(Action::DeclareDead(cause)) => {
                if !self.is_logged {
                    self.is_logged = true;
                    self.report(event, self.rules.deciding_attempt(cause), cause);
                }
                true
            }
        }
    }

    /// Reports the failed probe or the refused connection of `event`.
    fn report(&self, event: Event, attempt: u32, cause: FailureKind) {
        let age_ms = |at: Instant| clock::millis(at.elapsed());
        // The leader sent its last sign, or closed the connection, before this node saw that.
        let one_way_ms = clock::millis(self.ctx.links.one_way_delay(&self.leader.raft_addr));
        let probe = Fact::FailedProbe {
            leader: self.leader.name.clone(),
            attempt,
            is_refused: cause != FailureKind::Silent,
            took_ms: if let Event::ProbeMissed { sent } = event { age_ms(sent) } else { 0.0 },
            silent_ms: self.rules.failing_since(cause).map_or(0.0, age_ms) + one_way_ms,
        };
        self.ctx.links.history().record(self.term, probe);
        let reason = match cause {
            FailureKind::Restarted => "it has restarted",
            FailureKind::Crashed => "connection refused",
            FailureKind::Silent => "no response",
        };
        let leader = self.leader.name.clone();
        let term = self.term.0;
        let message = match cause {
            FailureKind::Restarted => {
                format!("leader {leader} has restarted, so it no longer leads")
            }
            FailureKind::Crashed | FailureKind::Silent => {
                format!("failed to reach leader {leader} (attempt {attempt})")
            }
        };
        if cause == FailureKind::Silent && self.rules.failure().is_none() {
            // A late response is normal on Wi-Fi or a busy machine, and needs no action.
            tracing::info!(%leader, term, attempt, cause = reason, "{message}");
        } else {
            tracing::warn!(%leader, term, attempt, cause = reason, "{message}");
        }
        let change = EventKind::Suspected { leader, cause: reason.into(), attempt };
        self.ctx.events.emit(self.term, change);
    }
}

/// Reports each connection to the leader that is reset.
async fn report_resets(ctx: &DetectorContext, leader: &Member, events: &mpsc::Sender<Event>) {
    let link = ctx.links.to_member(leader.raft_id, &leader.raft_addr, Lane::Watch);
    let mut resets = pin!(link.resets());
    while resets.next().await.is_some() && events.send(Event::Reset).await.is_ok() {}
}

/// Maintains the watch connection, on which the leader sends keepalives. When it closes, reconnects
/// immediately and reports each refused attempt. Retries until the leader responds, because an
/// exiting process may still accept TCP connections.
async fn run_watch(
    ctx: &DetectorContext,
    leader: &Member,
    events: &mpsc::Sender<Event>,
    signals: &WatchSignals,
) {
    let timings = &ctx.timings;
    let open_timeout = Duration::from_millis(timings.probe_timeout_ms) * OPEN_TIMEOUT_FACTOR;
    let link = ctx.links.to_member(leader.raft_id, &leader.raft_addr, Lane::Watch);
    let mut attempts = FuturesUnordered::new();
    let mut opened = false;
    // The leader's incarnation on the first watch connection.
    let mut first_incarnation = None;
    let mut refusals = 0;
    let mut failed_dials = 0;
    loop {
        let is_dead = ctx.suspicion.dead_leader() == Some(leader.raft_id);
        let is_confirming = opened && !is_dead && refusals < timings.probe_misses;
        // While a crash is being confirmed, dial all at once. On Wi-Fi, a later dial would wait
        // behind this node's suspicion poll, and its refusal behind those for other followers.
        let dials = if is_confirming { timings.probe_misses as usize + SPARE_DIALS } else { 1 };
        while attempts.len() < dials {
            attempts.push(link.open_watch(WATCH, open_timeout));
        }
        let result = attempts.next().await.expect("there is an attempt");
        let event = match result {
            Ok(response) => {
                attempts.clear();
                opened = true;
                refusals = 0;
                failed_dials = 0;
                let incarnation = response.headers().get(INCARNATION).cloned();
                let is_same_process =
                    *first_incarnation.get_or_insert(incarnation.clone()) == incarnation;
                let event = if is_same_process { Event::WatchOpened } else { Event::Restarted };
                if events.send(event).await.is_err() {
                    return;
                }
                let mut other_resets = pin!(link.resets());
                tokio::select! {
                    () = read_keepalives(response.into_body(), &link, timings, signals) => {}
                    // After a crash, the reset of this connection may wait behind dozens of others.
                    _ = other_resets.next() => {}
                }
                tracing::debug!(leader = %leader.name, "watch connection closed; probing");
                Some(Event::WatchClosed { at: clock::now() })
            }
            Err(PeerError::Refused { .. }) => {
                refusals += 1;
                failed_dials = 0;
                Some(Event::Refused)
            }
            // A timeout is not evidence of a crash. The probe loop detects a hung leader.
            Err(PeerError::Timeout { .. }) => None,
            // The watch connection cannot open until somebody changes a secret. Retry slowly,
            // because each attempt costs both sides CPU time.
            Err(PeerError::Untrusted { .. }) => {
                opened = false;
                None
            }
            // A dying process may still accept a connection for a moment and then reset it.
            Err(_) => {
                failed_dials += 1;
                None
            }
        };
        if let Some(event) = event {
            if events.send(event).await.is_err() {
                return;
            }
            if matches!(event, Event::WatchClosed { .. }) {
                signals.probe_failed.send_replace(false);
                signals.closed.notify_one();
                continue;
            }
        }
        let probe_interval = Timeouts::derive(timings, link.rto()).probe_interval;
        let delay = if !opened {
            // The watch connection is unavailable. Rely on probes, and retry later.
            probe_interval * REOPEN_INTERVALS
        } else if ctx.suspicion.dead_leader() == Some(leader.raft_id) {
            probe_interval
        } else {
            redial_interval(timings, refusals, failed_dials)
        };
        signals.backoff(delay, opened && (1..timings.probe_misses).contains(&refusals)).await;
    }
}

/// Reads the keepalive stream until it ends, because the leader stops or exits, or until it is
/// silent.
async fn read_keepalives(
    mut body: Incoming,
    link: &Link,
    timings: &Timings,
    signals: &WatchSignals,
) {
    loop {
        let timeout = Timeouts::derive(timings, link.rto()).silence_max * STREAM_SILENCE_FACTOR;
        let Ok(Some(Ok(_keepalive))) = tokio::time::timeout(timeout, body.frame()).await else {
            return;
        };
        if link.can_receive() {
            signals.keepalive.notify_one();
        }
    }
}

/// Returns the delay before the next dial, given the number of refused and otherwise failed dials.
fn redial_interval(timings: &Timings, refusals: u32, failed_dials: u32) -> Duration {
    let confirm_interval = Duration::from_millis(timings.reconnect_interval_ms);
    if refusals >= FAST_REFUSALS_MAX || failed_dials >= FAST_FAILED_DIALS_MAX {
        // Back off: the leader is alive, but its listener is closed or at its connection limit.
        Duration::from_millis(timings.probe_interval_ms)
    } else if failed_dials > 0 && refusals == 0 {
        confirm_interval / RESET_REDIAL_FACTOR
    } else {
        // Keep dialling quickly: a delayed message from the dead leader restarts the refusal count.
        confirm_interval
    }
}

/// A probe that has neither a response nor a timeout yet.
struct PendingProbe {
    sent: Instant,
    deadline: Instant,
}

/// Why the next probe will be sent.
#[derive(Clone, Copy)]
enum ProbeCause {
    /// It tests the path to a leader whose keepalives arrive.
    Routine,
    /// A keepalive is overdue.
    FirstSilence,
    /// The silence goes on.
    FurtherSilence,
}

impl ProbeCause {
    /// Returns after how many intervals of silence another probe follows this one, and the cause of
    /// that.
    fn next(self) -> (f64, Self) {
        match self {
            Self::Routine => (FIRST_PROBE_INTERVALS, Self::FirstSilence),
            Self::FirstSilence => {
                (SECOND_PROBE_INTERVALS - FIRST_PROBE_INTERVALS, Self::FurtherSilence)
            }
            Self::FurtherSilence => (1.0, Self::FurtherSilence),
        }
    }
}

/// Probes the leader periodically, and less often while keepalives arrive. Also probes as soon as
/// the keepalive stream closes, so that a live leader can respond before it is declared crashed.
///
/// Probes overlap, each on its own connection. TCP may take 200 ms to resend a lost packet, and
/// that must not delay the next probe.
async fn probe(
    ctx: &DetectorContext,
    leader: &Member,
    events: &mpsc::Sender<Event>,
    signals: &WatchSignals,
) {
    let link = &ctx.links.to_member(leader.raft_id, &leader.raft_addr, Lane::Probe);
    let timings = &ctx.timings;
    let timeouts = || Timeouts::derive(timings, link.rto());
    // A longer grace period is useless, because Raft's election timer would fire first.
    let grace_max = Duration::from_millis(timings.election_timeout_min_ms);
    let mut lag = SchedulerLag::new(grace_max, clock::now());
    let mut probes = FuturesUnordered::new();
    // Oldest first.
    let mut pending = VecDeque::<PendingProbe>::new();
    let mut next_probe = clock::now();
    let mut skipped = 0;
    let mut responded = true;
    let mut stall = StallDetector::default();
    let mut cause = ProbeCause::FurtherSilence;
    let next_due = || clock::now() + timeouts().probe_interval.mul_f64(FIRST_PROBE_INTERVALS);
    loop {
        let due = pending.front().map_or(next_probe, |probe| next_probe.min(probe.deadline));
        let event = tokio::select! {
            biased;
            () = signals.closed.notified() => None,
            Some((sent, response)) = probes.next() => {
                pending.retain(|probe| probe.sent != sent);
                // Only notify `run_watch`, which decides whether the leader has crashed.
                if let Err(PeerError::Refused { .. } | PeerError::Unreachable { .. }) = response {
                    signals.probe_failed.send_replace(true);
                }
                let Ok(()) = response else { continue };
                stall.on_acked(link);
                next_probe = next_due();
                cause = ProbeCause::FirstSilence;
                responded = true;
                Some(Event::ProbeAcked { sent })
            }
            () = signals.keepalive.notified() => {
                lag.record(due, clock::now());
                skipped += 1;
                // Skip probes only while none has failed. A keepalive does not prove that this
                // node's messages reach the leader.
                if responded || (!pending.is_empty() && stall.silent_since.is_none()) {
                    (next_probe, cause) = if skipped < KEEPALIVES_PER_PROBE {
                        (next_due(), ProbeCause::FirstSilence)
                    } else {
                        (clock::now(), ProbeCause::Routine)
                    };
                }
                Some(Event::Keepalive)
            }
            () = tokio::time::sleep_until(due) => {
                lag.record(due, clock::now());
                match pending.pop_front_if(|probe| probe.deadline == due) {
                    // This process was not scheduled in time, so ignore the timeout.
                    Some(_) if due.elapsed() > LAG_MAX => continue,
                    Some(PendingProbe { sent, .. }) => {
                        ctx.metrics.detector_missed_probes_total.inc();
                        stall.on_missed(sent);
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
        let sent = clock::now();
        let grace = lag.grace(clock::now());
        ctx.metrics.detector_probe_grace_seconds.set(grace.as_secs_f64());
        let Timeouts { probe_interval, probe_timeout, .. } = timeouts();
        let (intervals, next_cause) = cause.next();
        next_probe = sent + probe_interval.mul_f64(intervals) + grace;
        cause = next_cause;
        let mut lifetime = probe_timeout * PROBE_LIFETIME + grace;
        if responded {
            // If the link has just become slow, this probe measures by how much.
            lifetime = lifetime.max(STALL_MAX);
        }
        skipped = 0;
        responded = false;
        if probes.len() < PROBES_MAX {
            pending.push_back(PendingProbe { sent, deadline: sent + probe_timeout + grace });
            probes.push(async move { (sent, link.call::<_, ()>(PROBE, &(), lifetime).await) });
        }
    }
}

/// Learns from false suspicions: if a silent leader responds again in the same term, the link's RTO
/// grows. This is the rule of an eventually perfect failure detector (Chandra and Toueg, 1996).
#[derive(Default)]
struct StallDetector {
    acked_at: Option<Instant>,
    /// When the first probe was sent that the leader missed since `acked_at`.
    silent_since: Option<Instant>,
}

impl StallDetector {
    fn on_missed(&mut self, sent: Instant) {
        if self.acked_at <= Some(sent) {
            self.silent_since.get_or_insert(sent);
        }
    }

    fn on_acked(&mut self, link: &Link) {
        self.acked_at = Some(clock::now());
        let silence = self.silent_since.take().map(|since| since.elapsed());
        if let Some(stall) = silence.filter(|silence| *silence <= STALL_MAX) {
            link.raise_rto(stall / RTOS_PER_STALL);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn redial_backs_off_after_many_resets() {
        let timings = Timings::default();
        let interval = |resets| redial_interval(&timings, 0, resets);
        assert!(interval(1) < Duration::from_millis(timings.reconnect_interval_ms));
        assert_eq!(interval(1000), Duration::from_millis(timings.probe_interval_ms));
        // A refused connection suggests a crash, so fast redials resume.
        let confirm_interval = Duration::from_millis(timings.reconnect_interval_ms);
        assert_eq!(redial_interval(&timings, 1, 0), confirm_interval);
    }
}
