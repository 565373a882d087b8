//! Decides which server to try next, and after what pause. Does no I/O.

use std::time::Duration;

use crate::clock::Instant;

/// First pause between two attempts. Each further pause is twice as long, up to [`PAUSE_MAX`].
const PAUSE_FIRST: Duration = Duration::from_millis(5);
/// Longest pause between two attempts. Most elections end within this time.
const PAUSE_MAX: Duration = Duration::from_millis(100);

/// Returns the pause after `failures` failed attempts in a row (1 or more).
pub(crate) fn pause(failures: u32) -> Duration {
    PAUSE_FIRST.saturating_mul(1 << failures.saturating_sub(1).min(16)).min(PAUSE_MAX)
}

/// Longest `Retry-After` that the client obeys. The server may be wrong, or may not be one of ours.
const ASKED_MAX: Duration = Duration::from_secs(30);

/// Returns how long to avoid a server that asked for `asked` (`Retry-After`). Adds up to a quarter
/// at random, so that clients that were refused together do not return together.
pub(crate) fn asked_pause(asked: Duration) -> Duration {
    let asked = asked.min(ASKED_MAX);
    asked + jittered(asked / 4, 0.0)
}

/// Returns a random time, at most `time` and at least `time * least`. `least` is from 0 to 1.
pub(crate) fn jittered(time: Duration, least: f64) -> Duration {
    time.mul_f64(rand::random_range(least..=1.0))
}

/// Reasons not to try a server now.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Against {
    /// The server did not answer recently: try it after the others until this time.
    pub unreachable_until: Option<Instant>,
    /// The server asked for a pause (`Retry-After`): do not try it before this time.
    pub asked_until: Option<Instant>,
    /// How long a job would wait at this server, and when the server said so.
    pub busy: Option<(Duration, Instant)>,
}

/// How long a server's report of its queue is used.
const BUSY_FRESH: Duration = Duration::from_secs(1);
/// Added to each reported wait, so that a wait of 1 ms is not infinitely longer than none.
const BUSY_LEAST: Duration = Duration::from_millis(2);

impl Against {
    /// Returns the server's recently reported wait, or the minimum if there is none.
    fn busy(&self, now: Instant) -> Duration {
        let fresh = self.busy.filter(|(_, said)| now.saturating_duration_since(*said) < BUSY_FRESH);
        fresh.map_or(Duration::ZERO, |(wait, _)| wait) + BUSY_LEAST
    }

    fn is_free(&self, now: Instant) -> bool {
        past(self.unreachable_until, now) && past(self.asked_until, now)
    }
}

fn past(until: Option<Instant>, now: Instant) -> bool {
    until.is_none_or(|until| until <= now)
}

/// Chooses between two servers: `first`, and another one that `random` (0 to 1) selects. Usually
/// returns the less busy one. `known` must not be empty.
///
/// Comparing two servers is nearly as good as comparing all (Mitzenmacher, "The Power of Two
/// Choices in Randomized Load Balancing", 2001). The less busy server is not always chosen, only
/// more often: if it has a quarter of the wait, it is chosen four times as often. Otherwise all
/// clients would move to it together, and none would notice when the other server becomes idle.
pub(crate) fn less_busy(first: usize, known: &[Against], now: Instant, random: f64) -> usize {
    let first = first % known.len();
    if known.len() == 1 || !known[first].is_free(now) {
        return first;
    }
    // One random number makes two decisions: its whole part selects the other server, and its
    // fraction decides between the two.
    let drawn = random.clamp(0.0, 1.0) * (known.len() - 1) as f64;
    let step = (drawn as usize).min(known.len() - 2);
    let other = (first + 1 + step) % known.len();
    if !known[other].is_free(now) || known[first].busy.is_none() {
        return first;
    }
    let (here, there) = (known[first].busy(now), known[other].busy(now));
    let to_other = here.as_secs_f64() / (here + there).as_secs_f64();
    if drawn - (step as f64) < to_other { other } else { first }
}

/// The server to try next, and how long to wait before that.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Choice {
    pub server: usize,
    pub wait: Duration,
}

/// Returns the first usable server, beginning with `first`. An unreachable server is chosen only if
/// no other is left, and a server that asked for a pause only after that pause. `known` must not be
/// empty.
pub(crate) fn choose(first: usize, known: &[Against], now: Instant) -> Choice {
    let order = || (0..known.len()).map(|step| (first + step) % known.len());
    let willing = |server: &usize| past(known[*server].asked_until, now);
    let free = |server: &usize| known[*server].is_free(now);
    if let Some(server) = order().find(free).or_else(|| order().find(willing)) {
        return Choice { server, wait: Duration::ZERO };
    }
    let soonest = order().min_by_key(|server| known[*server].asked_until);
    let server = soonest.unwrap_or(first % known.len().max(1));
    let until = known.get(server).and_then(|against| against.asked_until).unwrap_or(now);
    Choice { server, wait: until.saturating_duration_since(now) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn pauses_double_up_to_their_cap() {
        let pauses: Vec<u128> = (1..=7).map(|failures| pause(failures).as_millis()).collect();
        assert_eq!(pauses, [5, 10, 20, 40, 80, 100, 100]);
        assert_eq!(pause(u32::MAX), PAUSE_MAX);
    }

    #[test]
    fn retry_after_is_respected_with_some_jitter() {
        let pauses: Vec<Duration> = (0..100).map(|_| asked_pause(4 * SECOND)).collect();
        assert!(pauses.iter().all(|pause| (4 * SECOND..=5 * SECOND).contains(pause)));
        assert!(pauses.iter().any(|pause| *pause != pauses[0]), "{pauses:?}");
        assert!(asked_pause(Duration::from_secs(1 << 40)) < 2 * ASKED_MAX);
    }

    #[test]
    fn unreachable_and_busy_servers_are_tried_last() {
        let now = clock::now();
        let unreachable = Against { unreachable_until: Some(now + SECOND), ..Against::default() };
        let asked = Against { asked_until: Some(now + SECOND), ..Against::default() };
        let asked_longer = Against { asked_until: Some(now + 2 * SECOND), ..asked };
        let fine = Against::default();
        let at_once = |server| Choice { server, wait: Duration::ZERO };

        assert_eq!(choose(4, &[fine; 3], now), at_once(1));
        assert_eq!(choose(0, &[unreachable, asked, fine], now), at_once(2));
        assert_eq!(choose(0, &[unreachable, fine, fine], now + SECOND), at_once(0));
        // No server is good. The unreachable one may be back, so it is tried at once.
        assert_eq!(choose(1, &[unreachable, asked, asked], now), at_once(0));
        assert_eq!(choose(1, &[unreachable; 3], now), at_once(1));
        let soonest = Choice { server: 1, wait: SECOND };
        assert_eq!(choose(0, &[asked_longer, asked, asked_longer], now), soonest);
    }

    #[test]
    fn less_busy_server_is_chosen_more_often() {
        let now = clock::now();
        let busy = |ms, said| Against {
            busy: Some((Duration::from_millis(ms), said)),
            ..Against::default()
        };
        let share = |known: &[Against], of: usize| {
            let draws = (0..1000).map(|draw| less_busy(0, known, now, f64::from(draw) / 1000.0));
            draws.filter(|server| *server == of).count().div_ceil(10)
        };
        // The waits count as 38 + 2 ms and 8 + 2 ms, so the other server is chosen four times as
        // often.
        assert_eq!(share(&[busy(38, now), busy(8, now)], 1), 80);
        assert_eq!(share(&[busy(8, now), busy(38, now)], 1), 20);
        let three = [busy(38, now), busy(8, now), busy(38, now)];
        assert_eq!([0, 1, 2].map(|of| share(&three, of)), [35, 40, 25]);
        // The reports are too old, or there are none.
        assert_eq!(share(&[busy(98, now), busy(8, now)], 0), 9);
        let later = now + BUSY_FRESH;
        let even = less_busy(0, &[busy(98, now), busy(8, now)], later, 0.51);
        assert_eq!((even, less_busy(0, &[busy(98, now), busy(8, now)], later, 0.49)), (0, 1));
        assert_eq!(share(&[Against::default(), busy(8, now)], 0), 100, "round as before");
        // The other server is unreachable, which is worse than busy.
        let gone = Against { unreachable_until: Some(now + SECOND), ..busy(0, now) };
        assert_eq!(share(&[busy(98, now), gone], 0), 100);
        assert_eq!(less_busy(7, &[busy(98, now)], now, 0.9), 0, "there is only one");
    }
}
