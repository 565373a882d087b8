//! Checks the ledger for a flood of permanent records. Begin with [`check`].

use std::time::Duration;

use stegcluster_api::codec::{Consistency, RecordView};
use stegcluster_api::filter::{RecordFilter, Since};
use stegcluster_api::limits::RECORDS_PAGE_MAX;
use stegcluster_platform::clock;

use super::findings::Findings;
use crate::client::Client;

/// This many embeds within [`FLOOD_WINDOW`] are a flood. A person with a batch of files makes fewer.
const FLOOD_RECORDS: usize = 500;
const FLOOD_WINDOW: Duration = Duration::from_mins(10);
/// Nobody can delete a flood, so it is reported only while it is recent.
const FLOOD_AGE_MAX: &str = "24h";

/// Warns if the newest records include a flood. Does nothing if `client` may not read records.
pub fn check(client: &Client, findings: &mut Findings) {
    let since = Since::parse(FLOOD_AGE_MAX, clock::unix_ms()).ok();
    let filter = RecordFilter { since, ..RecordFilter::default() };
    if let Ok(page) = client.records(0, &filter, None, RECORDS_PAGE_MAX, Consistency::Stale) {
        check_records(&page.value.records, findings);
    }
}

fn check_records(records: &[RecordView], findings: &mut Findings) {
    // A visitor cannot make marked copies, and their owner wants them.
    let mut embeds: Vec<&RecordView> =
        records.iter().filter(|it| it.record.mark.is_none()).collect();
    embeds.sort_by_key(|it| it.record.time_ms);
    let span = |burst: &[&RecordView]| {
        Duration::from_millis(burst[FLOOD_RECORDS - 1].record.time_ms - burst[0].record.time_ms)
    };
    let Some(burst) = embeds.windows(FLOOD_RECORDS).rfind(|burst| span(burst) <= FLOOD_WINDOW)
    else {
        return;
    };
    let text = format!(
        "a flood of permanent records: at least {FLOOD_RECORDS} within {} s, until {}. They stay on \
         each disk and in each backup",
        span(burst).as_secs().max(1),
        burst[FLOOD_RECORDS - 1].time
    );
    let advice = "see `stegcluster records list`. If you did not make them, start the nodes with \
                  --tokens, or replace the token that made them. For load tests, use `stegcluster \
                  bench`, whose records are temporary";
    findings.warn("ledger", text, advice);
}

#[cfg(test)]
mod tests {
    use stegcluster_api::record::Record;

    use super::*;

    #[test]
    fn only_many_records_in_a_short_time_are_a_flood() {
        for (count, interval_ms, expected) in [(500, 1000, 1), (499, 1, 0), (1000, 2000, 0)] {
            let record = |index: u64| {
                let id = format!("id-{index}").parse().unwrap();
                Record::blank(id, "n1".parse().unwrap(), index * interval_ms).into()
            };
            let mut findings = Findings::new("cluster");
            check_records(&(0..count).rev().map(record).collect::<Vec<_>>(), &mut findings);
            assert_eq!(findings.list.len(), expected, "{count} records, every {interval_ms} ms");
        }
    }
}
