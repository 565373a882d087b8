//! Shows a benchmark's progress on the terminal.

use std::time::Duration;

use indicatif::ProgressBar;
use stegcluster_api::failover::format_ms;
use stegcluster_ops::client::StopSignal;
use stegcluster_ops::load::LoadMeter;
use stegcluster_ops::load::meter::LiveStats;

const INTERVAL: Duration = Duration::from_millis(200);

/// Shows live statistics on stderr, and blocks until `stop` is triggered. Returns immediately if
/// stderr is not a terminal. `total` is the number of planned requests, if that is known.
pub(super) fn show(meter: &LoadMeter, total: Option<u64>, stop: &StopSignal) {
    let spinner = ProgressBar::new_spinner();
    while !spinner.is_hidden() && !stop.wait(INTERVAL) {
        spinner.set_message(message(&meter.live(), total));
        spinner.tick();
    }
    spinner.finish_and_clear();
}

fn message(live: &LiveStats, total: Option<u64>) -> String {
    let failed = live.failed;
    let done = live.ok + live.no_record + failed;
    let of_total = total.map(|total| format!(" of {total}")).unwrap_or_default();
    let mut text = format!("{} s: {done}{of_total} done, {failed} failed", live.elapsed.as_secs());
    if live.no_record > 0 {
        text += &format!(", {} without a record", live.no_record);
    }
    if let Some(second) = &live.last {
        let p50 = format_ms(second.p50_ms);
        let p99 = format_ms(second.p99_ms);
        text += &format!("; {}/s, p50 {p50}, p99 {p99}", second.ok);
    }
    text
}

#[cfg(test)]
mod tests {
    use stegcluster_ops::load::series::TimeBucket;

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
        let live = LiveStats { ok: 99_999, no_record: 0, failed: 1234, last: Some(last), elapsed };
        assert_eq!(
            message(&live, None),
            "3 s: 101233 done, 1234 failed; 12345/s, p50 123 ms, p99 12.3 s"
        );
        let first = LiveStats { last: None, ..live };
        assert_eq!(message(&first, Some(200_000)), "3 s: 101233 of 200000 done, 1234 failed");
    }
}
