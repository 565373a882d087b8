//! Deletes the test runs of clients that were killed.
//!
//! A live client adds a record every few seconds. Every node tracks idle time, so that a change of
//! leader does not reset it. It counts successful quorum checks instead of reading a clock, so an
//! outage or a frozen process adds no idle time.

use std::collections::BTreeMap;
use std::time::Duration;

use stegcluster_api::ident::RecordId;
use stegcluster_api::limits::TEST_RUN_IDLE_MAX;

use super::Replica;

const TICK: Duration = Duration::from_secs(2);

/// For each run: its number of records, and how long that number has been the same.
#[derive(Default)]
struct IdleTimes(BTreeMap<RecordId, (u64, Duration)>);

impl IdleTimes {
    /// Adds one [`TICK`] with these record counts. Returns the runs that have expired.
    fn tick(&mut self, counts: BTreeMap<RecordId, u64>) -> Vec<RecordId> {
        let advance = |(run, count)| match self.0.get(&run) {
            Some(&(before, idle)) if before == count => (run, (count, idle + TICK)),
            _ => (run, (count, Duration::ZERO)),
        };
        self.0 = counts.into_iter().map(advance).collect();
        let expired = self.0.iter().filter(|(_, (_, idle))| *idle >= TEST_RUN_IDLE_MAX);
        expired.map(|(run, _)| run.clone()).collect()
    }
}

/// Ends idle test runs whenever this node leads. Runs until the node stops. Cancel-safe.
pub async fn expire(replica: Replica) {
    let submitter = replica.submitter();
    let mut idle = IdleTimes::default();
    loop {
        tokio::time::sleep(TICK).await;
        // Without test runs, the node saves the round trip of a quorum check.
        if count_records(&replica).await.is_none_or(|counts| counts.is_empty()) {
            idle = IdleTimes::default();
            continue;
        }
        if submitter.barrier().await.is_err() {
            continue;
        }
        let Some(counts) = count_records(&replica).await else { continue };
        let expired = idle.tick(counts);
        if !replica.views.borrow().is_leader() {
            continue;
        }
        for run in expired {
            // After a failure, the next tick retries.
            let Ok(records) = submitter.end_test_run(run.clone()).await else { break };
            tracing::info!(%run, records, "deleted the records of an idle test run");
            idle.0.remove(&run);
        }
    }
}

/// Returns the number of records of each run in this node's ledger, if that is readable.
async fn count_records(replica: &Replica) -> Option<BTreeMap<RecordId, u64>> {
    let ledger = replica.submitter().ledger()?;
    let counts = replica.rt.blocking(move || ledger.test_runs()).await;
    // Other tasks report a store that fails.
    counts.inspect_err(|cause| tracing::debug!(%cause, "cannot read the test runs")).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_run_without_new_records_expires() {
        let [dead, slow] = ["dead", "slow"].map(|run| run.parse::<RecordId>().unwrap());
        let ticks_max = TEST_RUN_IDLE_MAX.as_secs() / TICK.as_secs();
        let mut idle = IdleTimes::default();
        for tick in 0..3 * ticks_max {
            let expired = idle.tick([(dead.clone(), 7), (slow.clone(), tick / ticks_max)].into());
            assert_eq!(expired, if tick >= ticks_max { vec![dead.clone()] } else { vec![] });
        }
    }
}
