//! Backoff and server selection for retries. Does no I/O.

use std::time::Duration;

use stegcluster_platform::clock::Instant;

/// Initial retry delay. It doubles with each failure, up to [`DELAY_MAX`].
const DELAY_MIN: Duration = Duration::from_millis(5);
/// Maximum retry delay. Most elections finish within this time.
const DELAY_MAX: Duration = Duration::from_millis(100);

/// Returns the delay after `failures` consecutive failed attempts (at least 1).
pub fn retry_delay(failures: u32) -> Duration {
    DELAY_MIN.saturating_mul(1 << failures.saturating_sub(1).min(16)).min(DELAY_MAX)
}

/// Cap on `Retry-After`, in case a server sends an unreasonable value.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(30);

/// Returns the backoff for a server's `Retry-After`, with up to 25 % jitter.
pub fn backoff(retry_after: Duration) -> Duration {
    let retry_after = retry_after.min(RETRY_AFTER_MAX);
    retry_after + jittered(retry_after / 4, 0.0)
}

/// Scales `time` by a random factor between `min_factor` and 1.
pub fn jittered(time: Duration, min_factor: f64) -> Duration {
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

/// What one request has tried on one server.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Attempts {
    pub count: u32,
    /// End of the server's `Retry-After` period.
    pub backoff_until: Option<Instant>,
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
    /// Every server has asked it to wait. The first one takes it again after this time.
    Wait(Duration),
}

/// Chooses the server for a request's next attempt. `states` and `tried` have one element for each
/// server.
pub fn next_attempt(
    states: &[ServerState],
    tried: &[Attempts],
    preference: Preference,
    now: Instant,
) -> NextAttempt {
    let (Preference::LeastBusyFrom(first) | Preference::Server(first)) = preference;
    let backoff = |server: usize| {
        let until = tried[server].backoff_until.unwrap_or(now);
        until.saturating_duration_since(now)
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
    match order.filter(|&server| backoff(server).is_zero()).min_by_key(rank) {
        Some(server) => NextAttempt::Send(server),
        None => NextAttempt::Wait((0..states.len()).map(backoff).min().unwrap_or_default()),
    }
}

#[cfg(test)]
mod tests {
    use stegcluster_platform::clock;

    use super::*;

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
        let once = Attempts { count: 1, backoff_until: None };
        let throttled = Attempts { count: 1, backoff_until: Some(now + SECOND) };
        let longer = Attempts { count: 1, backoff_until: Some(now + 2 * SECOND) };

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
}
