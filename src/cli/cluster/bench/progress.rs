//! Shows a benchmark's progress on the terminal.

use std::time::Duration;

use indicatif::ProgressBar;
use stegcluster_ops::client::StopSignal;
use stegcluster_ops::load::LoadMeter;
use stegcluster_ops::load::meter::LiveStats;

use crate::output;

const INTERVAL: Duration = Duration::from_millis(200);

/// Shows live statistics on stderr, and blocks until `stop` is triggered. Returns immediately if
/// stderr is not a terminal.
pub(super) fn show(meter: &LoadMeter, stop: &StopSignal) {
    let spinner = ProgressBar::new_spinner();
    while !spinner.is_hidden() && !stop.wait(INTERVAL) {
        spinner.set_message(message(&meter.live()));
        spinner.tick();
    }
    spinner.finish_and_clear();
}

fn message(live: &LiveStats) -> String {
    if live.elapsed.is_zero() {
        return "warming up".to_owned();
    }
    let failed = live.failed;
    let stats = match &live.last {
        None => format!("{} done", live.ok),
        Some(second) => {
            let p50 = output::ms(second.p50_ms);
            let p99 = output::ms(second.p99_ms);
            format!("{}/s, p50 {p50} ms, p99 {p99} ms", second.ok)
        }
    };
    format!("{} s: {stats}, {failed} failed", live.elapsed.as_secs())
}

#[cfg(test)]
mod tests {
    use stegcluster_ops::load::timeline::TimeBucket;

    use super::*;

    #[test]
    fn message_shows_throughput_and_latency() {
        let last = TimeBucket {
            ok: 12_345,
            p50_ms: Some(123.4),
            p99_ms: Some(12_345.6),
            ..TimeBucket::default()
        };
        let elapsed = Duration::from_secs(3);
        let live = LiveStats { ok: 99_999, failed: 1234, last: Some(last), elapsed };
        assert_eq!(message(&live), "3 s: 12345/s, p50 123 ms, p99 12346 ms, 1234 failed");
        let first = LiveStats { last: None, ..live };
        assert_eq!(message(&first), "3 s: 99999 done, 1234 failed");
        assert_eq!(message(&LiveStats::default()), "warming up");
    }
}
