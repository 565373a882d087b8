//! Decides where and when a request is tried again. This module does no I/O. Begin with
//! [`Retries`].

use std::time::Duration;

use stegcluster_api::problem::Code;
use stegcluster_platform::clock::Instant;

use super::error::{ClientError, RetryError};

/// The timeouts and retry limits of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RetryPolicy {
    /// Timeout for connecting. On a slow network, [`super::Servers::with_round_trip`] extends it.
    pub connect_timeout: Duration,
    /// Timeout for one attempt, including the response body. An attempt with a large upload may
    /// take longer, as long as it makes progress.
    pub attempt_timeout: Duration,
    /// Timeout for the request, including all retries.
    pub total_timeout: Duration,
    /// How long to retry while no server accepts connections or has a quorum. After that, all
    /// further requests fail fast. Nodes in solo mode have waited already, so a request that they
    /// all reject fails at once. `None` disables this circuit breaker.
    pub outage_timeout: Option<Duration>,
    /// Maximum number of attempts per request.
    pub attempts_max: u32,
}

impl Default for RetryPolicy {
    /// The attempt timeout exceeds [`stegcluster_api::limits::SUBMIT_TIMEOUT`], so that a slow
    /// commit does not cause a retry.
    fn default() -> Self {
        Self {
            connect_timeout: Duration::from_millis(300),
            attempt_timeout: Duration::from_secs(10),
            total_timeout: Duration::from_secs(30),
            outage_timeout: None,
            attempts_max: u32::MAX,
        }
    }
}

/// Initial retry delay. It doubles with each failure, up to [`DELAY_MAX`].
const DELAY_MIN: Duration = Duration::from_millis(5);
/// Maximum retry delay. Most elections finish within this time.
const DELAY_MAX: Duration = Duration::from_millis(100);
/// A retry delay is shortened at random to as little as this fraction, so that clients which have
/// failed together do not retry together.
const DELAY_FACTOR_MIN: f64 = 0.5;

/// Returns the delay after `failures` consecutive failed attempts (at least 1).
fn retry_delay(failures: u32) -> Duration {
    DELAY_MIN.saturating_mul(1 << failures.saturating_sub(1).min(16)).min(DELAY_MAX)
}

/// Cap on `Retry-After`, in case a server sends an unreasonable value.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(30);

/// Returns the backoff for a server's `Retry-After`, with up to 25 % jitter.
fn backoff(retry_after: Duration) -> Duration {
    let retry_after = retry_after.min(RETRY_AFTER_MAX);
    retry_after + jittered(retry_after / 4, 0.0)
}

/// Scales `time` by a random factor between `min_factor` and 1.
fn jittered(time: Duration, min_factor: f64) -> Duration {
    time.mul_f64(rand::random_range(min_factor..=1.0))
}

/// How long a server is avoided after a failure, so that a dead host does not cost a connect
/// timeout on every request.
pub const COOLDOWN: Duration = Duration::from_secs(1);

/// What all requests of a client know about one server.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ServerState {
    /// The last attempt, if it failed in a way that another server may not.
    pub failure: Option<FailedAttempt>,
    /// The number of attempts in flight.
    pub outstanding: usize,
}

/// An attempt that has failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FailedAttempt {
    pub cooldown_end: Instant,
    /// True if there was no response. Even retries then try the server last.
    pub is_unreachable: bool,
}

impl ServerState {
    /// Returns the failure for which the server is avoided. After its cooldown, the server gets one
    /// request at a time until it responds.
    fn recent_failure(&self, now: Instant) -> Option<FailedAttempt> {
        self.failure.filter(|failure| now < failure.cooldown_end || self.outstanding > 0)
    }
}

/// What decides between servers that respond.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Preference {
    /// The server with the fewest outstanding requests. Among equal ones, the first from this index
    /// onwards.
    LeastBusyFrom(usize),
    /// This server, however busy it is.
    Server(usize),
}

/// What a request does next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NextAttempt {
    /// Send it to the server with this index.
    Send(usize),
    /// Ask again after this time.
    Wait(Duration),
    /// The request has failed.
    GiveUp,
}

/// What the failures of a request suggest about the whole cluster. See
/// [`RetryPolicy::outage_timeout`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OutageSign {
    /// No server has accepted a connection within the timeout.
    NoConnection,
    /// The timeout has passed, and a server may still lack a quorum.
    QuorumOverdue,
    /// A server has no quorum, and each server has had its turn. They may all be in solo mode.
    MaybeSolo,
}

/// Which attempts use up [`RetryPolicy::total_timeout`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TimedAttempts {
    All,
    /// As many attempts as there are servers are free. So a node that has worked for a long time,
    /// and then fails, leaves each other node its attempt.
    AfterFirstRound,
}

/// What one request has tried on one server.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Attempts {
    count: u32,
    allowed: Allowed,
}

/// When a request may go to a server.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Allowed {
    #[default]
    Always,
    /// The server's `Retry-After` period ends at this instant.
    From(Instant),
    /// The server is not trusted, and that will not change.
    Never,
}

/// The attempts of one request. The caller asks [`Self::next`] what to do, and reports each failure
/// to [`Self::record`].
#[derive(Debug)]
pub struct Retries {
    policy: RetryPolicy,
    preference: Preference,
    timed: TimedAttempts,
    started: Instant,
    deadline: Instant,
    /// One for each server.
    tried: Vec<Attempts>,
    /// When the delay after the last failure ends.
    delay_end: Instant,
    /// Since when no server has accepted a connection.
    unconnected_since: Instant,
    last_error: Option<ClientError>,
    /// See [`RetryError::outcome_unknown`].
    outcome_unknown: bool,
}

impl Retries {
    /// Begins a request that may go to any of `servers` servers.
    pub fn new(
        policy: RetryPolicy,
        preference: Preference,
        timed: TimedAttempts,
        servers: usize,
        now: Instant,
    ) -> Self {
        Self {
            policy,
            preference,
            timed,
            started: now,
            deadline: now + policy.total_timeout,
            tried: vec![Attempts::default(); servers],
            delay_end: now,
            unconnected_since: now,
            last_error: None,
            outcome_unknown: false,
        }
    }

    /// Returns the number of attempts that have failed.
    pub fn failures(&self) -> u32 {
        self.tried.iter().map(|attempts| attempts.count).sum()
    }

    /// Returns the time since the request began.
    pub fn elapsed(&self, now: Instant) -> Duration {
        now - self.started
    }

    /// Returns the time that is left for the request.
    pub fn remaining(&self, now: Instant) -> Duration {
        self.deadline.saturating_duration_since(now)
    }

    /// Decides what the request does now. `states` has one element for each server.
    pub fn next(&self, states: &[ServerState], now: Instant) -> NextAttempt {
        if self.last_error.as_ref().is_some_and(|error| !error.is_retryable()) {
            return NextAttempt::GiveUp;
        }
        if now < self.delay_end {
            return NextAttempt::Wait(self.delay_end - now);
        }
        let remaining = self.remaining(now);
        if remaining.is_zero() || self.failures() >= self.policy.attempts_max {
            return NextAttempt::GiveUp;
        }
        match next_attempt(states, &self.tried, self.preference, now) {
            NextAttempt::Wait(wait) if wait >= remaining => NextAttempt::GiveUp,
            next => next,
        }
    }

    /// Notes that the attempt on `server`, which began at `sent`, has now failed with `error`.
    pub fn record(&mut self, server: usize, error: ClientError, sent: Instant, now: Instant) {
        self.tried[server].count += 1;
        if let ClientError::Untrusted { .. } | ClientError::OtherCluster { .. } = error {
            self.tried[server].allowed = Allowed::Never;
        } else if let Some(retry_after) = error.retry_after() {
            self.tried[server].allowed = Allowed::From(now + backoff(retry_after));
        }
        let failures = self.failures();
        if self.timed == TimedAttempts::AfterFirstRound && failures as usize <= self.tried.len() {
            self.deadline += now - sent;
        }
        self.delay_end = self.deadline.min(now + jittered(retry_delay(failures), DELAY_FACTOR_MIN));
        if !matches!(error, ClientError::NotSent { .. }) {
            self.unconnected_since = now;
        }
        self.outcome_unknown |= error.outcome_unknown();
        self.last_error = Some(error);
    }

    /// Returns what the last failure suggests, if the policy has a circuit breaker.
    pub fn outage_sign(&self, now: Instant) -> Option<OutageSign> {
        let timeout = self.policy.outage_timeout?;
        match self.last_error.as_ref()? {
            ClientError::NotSent { .. } if now - self.unconnected_since >= timeout => {
                Some(OutageSign::NoConnection)
            }
            error if error.suggests_no_quorum() && self.elapsed(now) >= timeout => {
                Some(OutageSign::QuorumOverdue)
            }
            ClientError::Rejected { code: Some(Code::NoQuorum), .. }
                if self.failures() as usize >= self.tried.len() =>
            {
                Some(OutageSign::MaybeSolo)
            }
            _ => None,
        }
    }

    /// Ends the request. An `outage` of the whole cluster explains more than the last error does.
    pub fn into_error(self, outage: Option<&ClientError>, now: Instant) -> RetryError {
        RetryError {
            attempts: self.failures(),
            elapsed: self.elapsed(now),
            outcome_unknown: self.outcome_unknown,
            last: outage.cloned().or(self.last_error).unwrap_or(ClientError::Stopped),
        }
    }
}

/// Chooses the server for a request's next attempt. `states` and `tried` have one element for each
/// server.
fn next_attempt(
    states: &[ServerState],
    tried: &[Attempts],
    preference: Preference,
    now: Instant,
) -> NextAttempt {
    let (Preference::LeastBusyFrom(first) | Preference::Server(first)) = preference;
    let wait_for = |server: usize| match tried[server].allowed {
        Allowed::Always => Some(Duration::ZERO),
        Allowed::From(instant) => Some(instant.saturating_duration_since(now)),
        Allowed::Never => None,
    };
    let rank = |&server: &usize| {
        let failure = states[server].recent_failure(now);
        (
            failure.is_some_and(|failure| failure.is_unreachable),
            tried[server].count,
            failure.is_some(),
            preference != Preference::Server(server),
            states[server].outstanding,
        )
    };
    let order = (0..states.len()).map(|step| (first + step) % states.len());
    let ready = order.filter(|&server| wait_for(server) == Some(Duration::ZERO));
    if let Some(server) = ready.min_by_key(rank) {
        return NextAttempt::Send(server);
    }
    match (0..states.len()).filter_map(wait_for).min() {
        Some(wait) => NextAttempt::Wait(wait),
        None => NextAttempt::GiveUp,
    }
}

#[cfg(test)]
mod tests {
    use stegcluster_platform::clock;

    use super::*;
    use crate::client::TransportError;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn retry_delay_doubles_up_to_its_cap() {
        let delays: Vec<u128> = (1..=7).map(|failures| retry_delay(failures).as_millis()).collect();
        assert_eq!(delays, [5, 10, 20, 40, 80, 100, 100]);
        assert_eq!(retry_delay(u32::MAX), DELAY_MAX);
    }

    #[test]
    fn retry_after_is_respected_with_some_jitter() {
        let delays: Vec<Duration> = (0..100).map(|_| backoff(4 * SECOND)).collect();
        assert!(delays.iter().all(|delay| (4 * SECOND..=5 * SECOND).contains(delay)));
        assert!(delays.iter().any(|delay| *delay != delays[0]), "{delays:?}");
        assert!(backoff(Duration::from_secs(1 << 40)) < 2 * RETRY_AFTER_MAX);
    }

    fn up(outstanding: usize) -> ServerState {
        ServerState { outstanding, failure: None }
    }

    fn failed(now: Instant, is_unreachable: bool) -> ServerState {
        let failure = FailedAttempt { cooldown_end: now + COOLDOWN, is_unreachable };
        ServerState { outstanding: 0, failure: Some(failure) }
    }

    #[test]
    fn retry_goes_to_another_server_and_to_an_unreachable_one_last() {
        let now = clock::now();
        let next = |states: [_; 3], tried: [_; 3], at| {
            next_attempt(&states, &tried, Preference::LeastBusyFrom(0), at)
        };
        let down = failed(now, true);
        let never = Attempts::default();
        let once = Attempts { count: 1, allowed: Allowed::Always };
        let throttled = Attempts { count: 1, allowed: Allowed::From(now + SECOND) };
        let longer = Attempts { count: 1, allowed: Allowed::From(now + 2 * SECOND) };

        assert_eq!(next([up(0), up(9), up(8)], [once, never, never], now), NextAttempt::Send(2));
        let one_down = [down, up(0), up(9)];
        assert_eq!(next(one_down, [never, throttled, once], now), NextAttempt::Send(2));
        assert_eq!(next(one_down, [never, once, once], now + COOLDOWN), NextAttempt::Send(0));
        assert_eq!(next(one_down, [once, throttled, throttled], now), NextAttempt::Send(0));
        assert_eq!(next([down; 3], [once, never, never], now), NextAttempt::Send(1));
        assert_eq!(next([up(0); 3], [longer, throttled, longer], now), NextAttempt::Wait(SECOND));
    }

    #[test]
    fn responding_server_with_the_fewest_outstanding_requests_is_chosen() {
        let now = clock::now();
        let failing = failed(now, false);
        let on_trial = ServerState { outstanding: 1, ..failing };
        for (states, at, expected) in [
            ([up(2), up(1), up(3)], now, [1, 1, 1]),
            ([failing, up(3), up(3)], now, [1, 1, 2]),
            ([failing, up(3), up(3)], now + COOLDOWN, [0, 0, 0]),
            ([on_trial, up(3), up(4)], now + COOLDOWN, [1, 1, 1]),
            ([failing; 3], now, [0, 1, 2]),
        ] {
            let chosen = [0, 1, 2].map(|turn| {
                let preference = Preference::LeastBusyFrom(turn);
                next_attempt(&states, &[Attempts::default(); 3], preference, at)
            });
            assert_eq!(chosen, expected.map(NextAttempt::Send), "{states:?}");
        }
    }

    #[test]
    fn preferred_server_is_kept_until_it_fails() {
        let now = clock::now();
        let next = |states: [_; 3]| {
            next_attempt(&states, &[Attempts::default(); 3], Preference::Server(1), now)
        };
        assert_eq!(next([up(0), up(5), up(0)]), NextAttempt::Send(1));
        assert_eq!(next([up(0), failed(now, false), up(1)]), NextAttempt::Send(0));
    }

    /// Begins a request to two servers, with the default timeout of 30 s.
    fn begin(timed: TimedAttempts, now: Instant) -> Retries {
        let policy = RetryPolicy { outage_timeout: Some(5 * SECOND), ..RetryPolicy::default() };
        Retries::new(policy, Preference::LeastBusyFrom(0), timed, 2, now)
    }

    fn refused() -> ClientError {
        ClientError::NotSent { server: "a".into(), cause: TransportError::Refused }
    }

    fn timed_out() -> ClientError {
        ClientError::NoResponse { server: "a".into(), cause: TransportError::ResponseTimeout }
    }

    fn no_quorum() -> ClientError {
        ClientError::rejected("a", 503, None, br#"{"error":"x","code":"no_quorum"}"#)
    }

    #[test]
    fn failure_is_retried_after_a_delay_unless_it_is_permanent() {
        let now = clock::now();
        let mut retries = begin(TimedAttempts::All, now);
        assert_eq!(retries.next(&[up(0); 2], now), NextAttempt::Send(0));
        retries.record(0, timed_out(), now, now);
        assert!(matches!(retries.next(&[up(0); 2], now), NextAttempt::Wait(_)));
        assert_eq!(retries.next(&[up(0); 2], now + DELAY_MIN), NextAttempt::Send(1));

        let invalid = ClientError::rejected("b", 400, None, b"");
        retries.record(1, invalid.clone(), now, now);
        assert_eq!(retries.next(&[up(0); 2], now), NextAttempt::GiveUp);
        let error = retries.into_error(None, now);
        // The first server may still execute the request.
        assert_eq!((error.last, error.attempts, error.outcome_unknown), (invalid, 2, true));
    }

    #[test]
    fn untrusted_server_is_never_tried_again() {
        let now = clock::now();
        let untrusted = || ClientError::Untrusted { server: "a".into(), cause: "no CA".into() };
        let mut retries = begin(TimedAttempts::All, now);
        retries.record(0, untrusted(), now, now);
        retries.record(1, refused(), now, now);
        retries.record(1, refused(), now, now);
        assert_eq!(retries.next(&[up(0); 2], now + SECOND), NextAttempt::Send(1));
        retries.record(1, untrusted(), now, now);
        assert_eq!(retries.next(&[up(0); 2], now + SECOND), NextAttempt::GiveUp);
    }

    #[test]
    fn only_the_first_round_of_long_attempts_is_free() {
        let start = clock::now();
        let next_after = |timed, attempts: u32| {
            let mut retries = begin(timed, start);
            let minute = |count: u32| start + count * 60 * SECOND;
            for attempt in 0..attempts {
                let server = attempt as usize % 2;
                retries.record(server, timed_out(), minute(attempt), minute(attempt + 1));
            }
            retries.next(&[up(0); 2], minute(attempts) + SECOND)
        };
        assert_eq!(next_after(TimedAttempts::All, 1), NextAttempt::GiveUp);
        assert_eq!(next_after(TimedAttempts::AfterFirstRound, 2), NextAttempt::Send(0));
        assert_eq!(next_after(TimedAttempts::AfterFirstRound, 3), NextAttempt::GiveUp);
    }

    #[test]
    fn outage_needs_time_unless_each_server_lacks_a_quorum() {
        let start = clock::now();
        // Each failure has its second.
        let sign_after = |failures: &[(u32, ClientError)]| {
            let mut retries = begin(TimedAttempts::All, start);
            let mut now = start;
            for (attempt, (second, error)) in failures.iter().enumerate() {
                now = start + *second * SECOND;
                retries.record(attempt % 2, error.clone(), now, now);
            }
            retries.outage_sign(now)
        };
        assert_eq!(sign_after(&[(4, refused())]), None);
        assert_eq!(sign_after(&[(4, refused()), (5, refused())]), Some(OutageSign::NoConnection));
        assert_eq!(sign_after(&[(4, timed_out()), (5, refused())]), None);
        assert_eq!(sign_after(&[(0, no_quorum())]), None);
        assert_eq!(sign_after(&[(0, no_quorum()), (0, no_quorum())]), Some(OutageSign::MaybeSolo));
        assert_eq!(sign_after(&[(5, no_quorum())]), Some(OutageSign::QuorumOverdue));
    }
}
