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

/// The client's view of one server's availability and load.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ServerState {
    /// End of the cooldown during which an unreachable server is tried last.
    pub unreachable_until: Option<Instant>,
    /// End of the server's `Retry-After` period.
    pub backoff_until: Option<Instant>,
    /// The last reported job queue delay, and when it was received.
    pub queue_delay: Option<(Duration, Instant)>,
}

/// How long a reported queue delay stays valid.
const QUEUE_DELAY_TTL: Duration = Duration::from_secs(1);
/// Added to each queue delay, to keep the ratio of two small delays bounded.
const QUEUE_DELAY_MIN: Duration = Duration::from_millis(2);

impl ServerState {
    /// Returns the queue delay (zero if stale or unknown) plus [`QUEUE_DELAY_MIN`].
    fn load(&self, now: Instant) -> Duration {
        let fresh =
            self.queue_delay.filter(|(_, at)| now.saturating_duration_since(*at) < QUEUE_DELAY_TTL);
        fresh.map_or(Duration::ZERO, |(wait, _)| wait) + QUEUE_DELAY_MIN
    }

    fn is_available(&self, now: Instant) -> bool {
        is_expired(self.unreachable_until, now) && is_expired(self.backoff_until, now)
    }
}

fn is_expired(until: Option<Instant>, now: Instant) -> bool {
    until.is_none_or(|until| until <= now)
}

/// Picks between server `first` and a random other one (Mitzenmacher, "The Power of Two Choices in
/// Randomized Load Balancing", 2001). `random` is in 0..=1, and `states` must not be empty.
///
/// The odds are inversely proportional to the queue delays. Always picking the shorter queue would
/// herd all clients onto one server.
pub fn pick_of_two(first: usize, states: &[ServerState], now: Instant, random: f64) -> usize {
    let first = first % states.len();
    if states.len() == 1 || !states[first].is_available(now) {
        return first;
    }
    // The integer part selects the other server, and the fractional part decides between the two.
    let sample = random.clamp(0.0, 1.0) * (states.len() - 1) as f64;
    let step = (sample as usize).min(states.len() - 2);
    let other = (first + 1 + step) % states.len();
    if !states[other].is_available(now) || states[first].queue_delay.is_none() {
        return first;
    }
    let first_load = states[first].load(now);
    let other_load = states[other].load(now);
    let probability = first_load.as_secs_f64() / (first_load + other_load).as_secs_f64();
    if sample - (step as f64) < probability { other } else { first }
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
        let unreachable =
            ServerState { unreachable_until: Some(now + SECOND), ..ServerState::default() };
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
    fn less_busy_server_is_chosen_more_often() {
        let now = clock::now();
        let busy = |ms, at| ServerState {
            queue_delay: Some((Duration::from_millis(ms), at)),
            ..ServerState::default()
        };
        let percent = |states: &[ServerState], index: usize| {
            let draws = (0..1000).map(|draw| pick_of_two(0, states, now, f64::from(draw) / 1000.0));
            draws.filter(|server| *server == index).count().div_ceil(10)
        };
        // With `QUEUE_DELAY_MIN` added, the delays are 40 ms and 10 ms. Server 1 is therefore
        // chosen four times as often as server 0.
        assert_eq!(percent(&[busy(38, now), busy(8, now)], 1), 80);
        assert_eq!(percent(&[busy(8, now), busy(38, now)], 1), 20);
        let three = [busy(38, now), busy(8, now), busy(38, now)];
        assert_eq!([0, 1, 2].map(|index| percent(&three, index)), [35, 40, 25]);
        // Stale or missing queue delays are ignored.
        assert_eq!(percent(&[busy(98, now), busy(8, now)], 0), 9);
        let later = now + QUEUE_DELAY_TTL;
        let even = pick_of_two(0, &[busy(98, now), busy(8, now)], later, 0.51);
        assert_eq!((even, pick_of_two(0, &[busy(98, now), busy(8, now)], later, 0.49)), (0, 1));
        assert_eq!(percent(&[ServerState::default(), busy(8, now)], 0), 100, "plain round robin");
        // The other server is unreachable, which is worse than busy.
        let down = ServerState { unreachable_until: Some(now + SECOND), ..busy(0, now) };
        assert_eq!(percent(&[busy(98, now), down], 0), 100);
        assert_eq!(pick_of_two(7, &[busy(98, now)], now, 0.9), 0, "there is only one");
    }
}
