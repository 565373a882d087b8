//! Backoff and server selection for retries. Does no I/O.

use std::time::Duration;

use itertools::Itertools as _;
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

/// The client's view of one server's availability and load.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ServerState {
    /// End of the server's `Retry-After` period.
    pub backoff_until: Option<Instant>,
    /// The last attempt, if it failed in a way that another server may not.
    pub failure: Option<FailedAttempt>,
    /// The number of attempts in flight.
    pub outstanding: usize,
}

/// An attempt that has failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FailedAttempt {
    pub cooldown_end: Instant,
    /// True if there was no response. During the cooldown, even retries then try the server last.
    pub is_unreachable: bool,
}

/// How long a server is avoided after a failure, so that a dead host does not cost a connect timeout on
/// every request.
pub const COOLDOWN: Duration = Duration::from_secs(1);

impl ServerState {
    /// Returns true if the server responds. After a failure and a cooldown, it gets a request only while it has none.
    fn takes_load(&self, now: Instant) -> bool {
        self.failure.is_none_or(|it| it.cooldown_end <= now && self.outstanding == 0)
    }

    fn is_available(&self, now: Instant) -> bool {
        let is_avoided = self.failure.is_some_and(|it| it.is_unreachable && now < it.cooldown_end);
        !is_avoided && is_expired(self.backoff_until, now)
    }
}

fn is_expired(until: Option<Instant>, now: Instant) -> bool {
    until.is_none_or(|until| until <= now)
}

/// Returns the responding server with the fewest outstanding requests. Equal ones take turns as `turn`
/// rises. `states` must not be empty.
pub fn least_outstanding(turn: usize, states: &[ServerState], now: Instant) -> usize {
    let rank = |server: &usize| (!states[*server].takes_load(now), states[*server].outstanding);
    let best = (0..states.len()).min_set_by_key(rank);
    best[turn % best.len()]
}

/// The server to try next, and how long to wait before that.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NextAttempt {
    pub server: usize,
    pub wait: Duration,
}

/// Returns the first available server, starting at `first`. Falls back to an unreachable server,
/// and then to the one whose backoff ends soonest. `states` must not be empty.
pub fn next_attempt(first: usize, states: &[ServerState], now: Instant) -> NextAttempt {
    let order = || (0..states.len()).map(|step| (first + step) % states.len());
    let allowed = |server: &usize| is_expired(states[*server].backoff_until, now);
    let available = |server: &usize| states[*server].is_available(now);
    if let Some(server) = order().find(available).or_else(|| order().find(allowed)) {
        return NextAttempt { server, wait: Duration::ZERO };
    }
    let soonest = order().min_by_key(|server| states[*server].backoff_until);
    let server = soonest.unwrap_or(first % states.len().max(1));
    let until = states.get(server).and_then(|state| state.backoff_until).unwrap_or(now);
    NextAttempt { server, wait: until.saturating_duration_since(now) }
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

    #[test]
    fn unreachable_and_busy_servers_are_tried_last() {
        let now = clock::now();
        let failure = Some(FailedAttempt { cooldown_end: now + SECOND, is_unreachable: true });
        let unreachable = ServerState { failure, ..ServerState::default() };
        let throttled = ServerState { backoff_until: Some(now + SECOND), ..ServerState::default() };
        let longer = ServerState { backoff_until: Some(now + 2 * SECOND), ..throttled };
        let healthy = ServerState::default();
        let immediate = |server| NextAttempt { server, wait: Duration::ZERO };

        assert_eq!(next_attempt(4, &[healthy; 3], now), immediate(1));
        assert_eq!(next_attempt(0, &[unreachable, throttled, healthy], now), immediate(2));
        assert_eq!(next_attempt(0, &[unreachable, healthy, healthy], now + SECOND), immediate(0));
        // With no server available, the unreachable one is retried immediately.
        assert_eq!(next_attempt(1, &[unreachable, throttled, throttled], now), immediate(0));
        assert_eq!(next_attempt(1, &[unreachable; 3], now), immediate(1));
        let soonest = NextAttempt { server: 1, wait: SECOND };
        assert_eq!(next_attempt(0, &[longer, throttled, longer], now), soonest);
    }

    #[test]
    fn responding_server_with_the_fewest_outstanding_requests_is_chosen() {
        let now = clock::now();
        let up = |outstanding| ServerState { outstanding, ..ServerState::default() };
        let failure = Some(FailedAttempt { cooldown_end: now + COOLDOWN, is_unreachable: false });
        let failed = |outstanding| ServerState { failure, ..up(outstanding) };
        let picks =
            |states: [_; 3], at| [0, 1, 2, 3].map(|turn| least_outstanding(turn, &states, at));
        assert_eq!(picks([up(2), up(1), up(3)], now), [1; 4]);
        assert_eq!(picks([failed(0), up(3), up(3)], now), [1, 2, 1, 2], "survivors share the load");
        assert_eq!(picks([failed(0), up(3), up(3)], now + COOLDOWN), [0; 4]);
        assert_eq!(picks([failed(1), up(3), up(4)], now + COOLDOWN), [1; 4]);
        assert_eq!(picks([failed(0); 3], now), [0, 1, 2, 0]);
    }
}
