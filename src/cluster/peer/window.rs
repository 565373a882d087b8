//! Limits the bytes in flight of a bulk transfer. Does no I/O.
//!
//! TCP alone fills the buffers of a slow link, which then delay every keepalive and write by
//! seconds (bufferbloat). Like LEDBAT (RFC 6817), the window therefore follows the delay: it holds
//! only as many bytes as the peer acknowledges within little more than the link's base delay.

use std::collections::VecDeque;
use std::time::Duration;

use stegcluster_platform::clock::Instant;

/// The smallest window. It takes 66 ms to send at 1 Mbit/s.
const BYTES_MIN: usize = 8 * 1024;
/// About TCP's initial window (RFC 6928).
pub const BYTES_INITIAL: usize = 16 * 1024;
const BYTES_MAX: usize = 1024 * 1024;
/// A window holds at least this many messages, so that acknowledgements keep arriving.
const MESSAGES_PER_WINDOW: usize = 4;
/// A message of this size takes about a millisecond to encode, which blocks the Raft runtime.
pub const MESSAGE_BYTES_MAX: usize = 64 * 1024;
/// The transfer may raise the delay to this multiple of the base delay, plus [`QUEUE_DELAY`]. Part
/// of that is jitter and retransmissions, not a queue.
const DELAY_FACTOR: f64 = 1.5;
const QUEUE_DELAY: Duration = Duration::from_millis(50);
/// One acknowledgement raises the window to at most this multiple of the bytes that were in flight.
const GROWTH_MAX: f64 = 8.0;
/// Small messages are paced while acknowledgements take longer than this. Tuned on the drill with
/// five laptops on the simulated hotspot, where they take 15 to 20 ms unless the radio is full.
const UNPACED_DELAY_MAX: Duration = Duration::from_millis(20);
/// Bounds the delay that pacing adds to a write.
const PAUSE_MAX: Duration = Duration::from_millis(20);

/// A message that the peer has not acknowledged yet.
#[derive(Debug, Clone, Copy)]
struct Unacknowledged {
    bytes: usize,
    /// The bytes in flight when it was sent, including its own.
    in_flight_bytes: usize,
    sent: Instant,
}

/// The congestion window of one transfer. Bytes are counted after compression.
#[derive(Debug, Clone)]
pub struct SendWindow {
    limit_bytes: usize,
    in_flight_bytes: usize,
    /// Oldest first.
    messages: VecDeque<Unacknowledged>,
    /// The time from sending to the acknowledgement, if this transfer causes no queue.
    base_delay: Option<Duration>,
    last_delay: Option<Duration>,
}

impl Default for SendWindow {
    fn default() -> Self {
        Self {
            limit_bytes: BYTES_INITIAL,
            in_flight_bytes: 0,
            messages: VecDeque::new(),
            base_delay: None,
            last_delay: None,
        }
    }
}

impl SendWindow {
    /// Returns true if another message may be sent.
    pub fn is_open(&self) -> bool {
        self.in_flight_bytes < self.limit_bytes
    }

    /// Returns the size that the next message should have at most.
    pub fn message_bytes_max(&self) -> usize {
        (self.limit_bytes / MESSAGES_PER_WINDOW).min(MESSAGE_BYTES_MAX)
    }

    /// Returns the size of the oldest message in flight.
    pub fn oldest_bytes(&self) -> Option<usize> {
        self.messages.front().map(|message| message.bytes)
    }

    /// Returns how long the latest acknowledgement took.
    pub fn last_delay(&self) -> Option<Duration> {
        self.last_delay
    }

    /// Returns how long the sender should collect data after a message that has emptied its
    /// backlog.
    ///
    /// Wi-Fi gives each station a turn for one packet, however small. So on a full radio, many
    /// small messages build a queue although they hardly fill the window. As in Nagle's algorithm
    /// (RFC 896), a sender that waits for each acknowledgement is never delayed.
    pub fn pause(&self) -> Duration {
        match self.last_delay {
            Some(delay) if self.messages.len() > 1 => {
                delay.saturating_sub(UNPACED_DELAY_MAX).min(PAUSE_MAX)
            }
            Some(_) | None => Duration::ZERO,
        }
    }

    /// Records a message of `bytes` bytes.
    pub fn on_sent(&mut self, bytes: usize, now: Instant) {
        self.in_flight_bytes += bytes;
        let in_flight_bytes = self.in_flight_bytes;
        self.messages.push_back(Unacknowledged { bytes, in_flight_bytes, sent: now });
    }

    /// Records the acknowledgement of the oldest message, and resizes the window.
    pub fn on_acknowledged(&mut self, now: Instant) {
        let Some(message) = self.messages.pop_front() else { return };
        self.in_flight_bytes -= message.bytes;
        let delay = now.saturating_duration_since(message.sent);
        // A message that queued behind others says little about the base delay. But if the link
        // gets much slower, the window shrinks to its minimum, and no better measurement will come.
        let was_alone = message.in_flight_bytes == message.bytes;
        let is_unloaded =
            message.in_flight_bytes <= BYTES_MIN && (was_alone || self.limit_bytes == BYTES_MIN);
        let base = match self.base_delay {
            Some(base) if !is_unloaded => base.min(delay),
            _ => delay,
        };
        self.base_delay = Some(base);
        self.last_delay = Some(delay);
        let target = base.mul_f64(DELAY_FACTOR) + QUEUE_DELAY;
        let factor = target.div_duration_f64(delay).min(GROWTH_MAX);
        let fitting_bytes = (message.in_flight_bytes as f64 * factor) as usize;
        // A sender that had little to send learns nothing against a large window.
        let limit =
            if delay > target { fitting_bytes } else { fitting_bytes.max(self.limit_bytes) };
        self.limit_bytes = limit.clamp(BYTES_MIN, BYTES_MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_overlapping_messages_on_a_slow_link_are_paced() {
        let ms = Duration::from_millis;
        for (delay_ms, pause_ms) in [(1, 0), (20, 0), (30, 10), (300, 20)] {
            let mut window = SendWindow::default();
            let now = stegcluster_platform::clock::now();
            // A new leader's first writes follow its first entry at once.
            window.on_sent(100, now);
            window.on_sent(100, now);
            assert_eq!(window.pause(), Duration::ZERO);
            window.on_acknowledged(now + ms(delay_ms));
            assert_eq!(window.pause(), Duration::ZERO);
            window.on_sent(100, now + ms(delay_ms));
            assert_eq!(window.pause(), ms(pause_ms));
        }
    }

    /// A link with an unlimited buffer, and a sender that always has data.
    struct Transfer {
        window: SendWindow,
        now: Instant,
        busy_until: Instant,
        acknowledgements: VecDeque<Instant>,
    }

    /// What a transfer achieved in ten seconds.
    struct Figures {
        /// The share of the link's rate that it used.
        utilization: f64,
        queue_max: Duration,
    }

    impl Transfer {
        fn new() -> Self {
            let now = stegcluster_platform::clock::now();
            let window = SendWindow::default();
            Self { window, now, busy_until: now, acknowledgements: VecDeque::new() }
        }

        fn run(&mut self, kbit_per_s: u32, round_trip_ms: u64) -> Figures {
            let period = Duration::from_secs(10);
            let end = self.now + period;
            let mut busy = Duration::ZERO;
            let mut queue_max = Duration::ZERO;
            while self.now < end {
                while self.window.is_open() {
                    let bytes = self.window.message_bytes_max();
                    let sending = Duration::from_millis(bytes as u64 * 8) / kbit_per_s;
                    self.window.on_sent(bytes, self.now);
                    self.busy_until = self.busy_until.max(self.now) + sending;
                    let acknowledged = self.busy_until + Duration::from_millis(round_trip_ms);
                    self.acknowledgements.push_back(acknowledged);
                    busy += sending;
                }
                queue_max = queue_max.max(self.busy_until - self.now);
                self.now = self.now.max(self.acknowledgements.pop_front().unwrap());
                self.window.on_acknowledged(self.now);
            }
            Figures { utilization: busy.div_duration_f64(period), queue_max }
        }
    }

    #[test]
    fn transfer_fills_each_link_but_not_its_buffer() {
        // One transfer meets all links, so each is also a sudden change.
        let mut transfer = Transfer::new();
        for (kbit_per_s, round_trip_ms, queue_ms_max) in
            [(1000, 2, 200), (8000, 50, 200), (8000, 300, 400), (256, 50, 500), (100_000, 1, 100)]
        {
            for _settle in 0..4 {
                transfer.run(kbit_per_s, round_trip_ms);
            }
            let Figures { utilization, queue_max } = transfer.run(kbit_per_s, round_trip_ms);
            let link = format!("{kbit_per_s} kbit/s, {round_trip_ms} ms");
            assert!(utilization > 0.9, "{link}: {utilization}");
            assert!(queue_max.as_millis() <= queue_ms_max, "{link}: {queue_max:?}");
        }
    }

    #[test]
    fn queue_of_the_initial_window_is_not_taken_for_the_base_delay() {
        let mut transfer = Transfer::new();
        transfer.run(350, 50);
        // The first message takes 94 ms to send.
        assert!(transfer.window.base_delay.unwrap() <= Duration::from_millis(50 + 94));
    }

    #[test]
    fn small_messages_do_not_shrink_the_window() {
        let mut window = SendWindow::default();
        let now = stegcluster_platform::clock::now();
        window.on_sent(400, now);
        window.on_acknowledged(now + Duration::from_millis(300));
        assert_eq!(window.limit_bytes, BYTES_INITIAL);
    }
}
