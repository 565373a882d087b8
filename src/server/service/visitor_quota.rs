//! Limits the records of visitors, who have no token, so that they cannot fill a disk.
//!
//! The node that receives a request decides. The state machine knows no limit, because every member
//! must apply an entry in the same way, whatever its version.

use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;
use std::time::Duration;

use stegcluster_api::codec::Consistency;
use stegcluster_api::ident::RecordId;
use stegcluster_api::limits::{
    DISK_RESUME_BYTES, TEST_RECORDS_MAX, TEST_RUNS_MAX, VISITOR_PERIOD, VISITOR_RECORDS_MAX,
    VISITOR_RECORDS_PER_ADDRESS_MAX,
};
use stegcluster_api::record::Record;
use stegcluster_cluster::submit::{Receipt, SubmitError};
use stegcluster_platform::clock::{self, Instant};

use super::error::QuotaError;
use super::{Result, Service, ServiceError};
use crate::scheduler::Requester;

/// How often the node measures its [`Usage`] while visitors write. They can exceed a limit on it by
/// what they write in this time.
const MEASURE_INTERVAL: Duration = Duration::from_secs(1);

/// A visitor's IP address, or `None` for this machine.
type Address = Option<IpAddr>;

/// What visitors have used on this node.
#[derive(Default)]
pub(super) struct VisitorQuota {
    period: Option<Period>,
    usage: Usage,
    measured_at: Option<Instant>,
}

/// The permanent records of visitors in one [`VISITOR_PERIOD`].
struct Period {
    ends_at: Instant,
    records: u32,
    /// Has no more entries than there are records.
    records_by_address: HashMap<Address, u32>,
}

/// What the node last read from its ledger and its disk.
#[derive(Default)]
struct Usage {
    records_by_test_run: BTreeMap<RecordId, u64>,
    is_disk_low: bool,
}

impl VisitorQuota {
    /// Returns true if the caller should measure the [`Usage`]. Others go on with the old one.
    fn begin_measurement(&mut self, now: Instant) -> bool {
        let is_due = self.measured_at.is_none_or(|at| now >= at + MEASURE_INTERVAL);
        if is_due {
            self.measured_at = Some(now);
        }
        is_due
    }

    /// Admits one record, and counts it if it is permanent.
    fn admit(
        &mut self,
        address: Address,
        test_run: Option<&RecordId>,
        now: Instant,
    ) -> Result<(), QuotaError> {
        if self.usage.is_disk_low {
            return Err(QuotaError::LowDisk);
        }
        if let Some(run) = test_run {
            let runs = &self.usage.records_by_test_run;
            let is_full = runs.values().sum::<u64>() >= TEST_RECORDS_MAX
                || (runs.len() >= TEST_RUNS_MAX && !runs.contains_key(run));
            return if is_full { Err(QuotaError::TestRecords) } else { Ok(()) };
        }
        self.period.take_if(|period| now >= period.ends_at);
        let period = self.period.get_or_insert_with(|| Period {
            ends_at: now + VISITOR_PERIOD,
            records: 0,
            records_by_address: HashMap::new(),
        });
        let own_records = period.records_by_address.get(&address).copied().unwrap_or(0);
        if period.records >= VISITOR_RECORDS_MAX || own_records >= VISITOR_RECORDS_PER_ADDRESS_MAX {
            return Err(QuotaError::Records { retry_after: period.ends_at - now });
        }
        period.records += 1;
        period.records_by_address.insert(address, own_records + 1);
        Ok(())
    }

    /// Takes back the count of a permanent record that was admitted, but not added.
    fn refund(&mut self, address: Address) {
        let Some(period) = &mut self.period else { return };
        let Some(own_records) = period.records_by_address.remove(&address) else { return };
        period.records -= 1;
        if own_records > 1 {
            period.records_by_address.insert(address, own_records - 1);
        }
    }
}

impl Service {
    /// Like [`Self::put_unlimited`], within the quota of visitors.
    ///
    /// # Errors
    /// [`ServiceError::Quota`] if the record is new, and exceeds a limit.
    pub(super) async fn put_for_visitor(&self, record: Record) -> Result<Receipt> {
        let quota = &self.inner.visitor_quota;
        let is_due = quota.lock().begin_measurement(clock::now());
        if is_due {
            let usage = self.measure_usage().await;
            quota.lock().usage = usage;
        }
        let address = match self.requester {
            Requester::Own => None,
            Requester::Visitor { address, .. } => Some(address.to_canonical()),
        };
        let admitted = quota.lock().admit(address, record.test_run.as_ref(), clock::now());
        if let Err(error) = admitted {
            return self.replay(record).await.ok_or(ServiceError::Quota(error));
        }
        let is_permanent = record.test_run.is_none();
        let result = self.put_unlimited(record).await;
        let is_not_added = matches!(
            result,
            Ok(Receipt { replayed: true, .. }) | Err(ServiceError::Submit(SubmitError::Solo))
        );
        if is_permanent && is_not_added {
            quota.lock().refund(address);
        }
        result
    }

    /// Returns the visitor's record with the id of `record`, if this node has applied one. So a
    /// retry still gets its record past the limit.
    async fn replay(&self, record: Record) -> Option<Receipt> {
        let Record { id, test_run, .. } = record;
        let stored = self.read(Consistency::Stale, move |ledger| match test_run {
            Some(run) => ledger.test_record(&run, &id),
            None => ledger.get(&id),
        });
        let record = stored.await.ok()?.filter(|stored| stored.by.is_none())?;
        Some(Receipt { record, replayed: true })
    }

    /// Ignores errors, because the write that follows reports a ledger or a disk that fails.
    async fn measure_usage(&self) -> Usage {
        let runs = self.read(Consistency::Stale, |ledger| ledger.test_runs()).await;
        let data_dir = self.deps().info.data_dir.clone();
        let disk = self.blocking(move || rustix::fs::statvfs(&data_dir)).await;
        Usage {
            records_by_test_run: runs.unwrap_or_default(),
            is_disk_low: disk.is_ok_and(|it| it.f_bavail * it.f_frsize < DISK_RESUME_BYTES),
        }
    }
}

#[cfg(test)]
impl Service {
    /// Counts as many records for `address` as it may have.
    pub(crate) fn use_up_quota(&self, address: Address) {
        while self.inner.visitor_quota.lock().admit(address, None, clock::now()).is_ok() {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(host: u8) -> Address {
        Some([10, 0, 0, host].into())
    }

    /// Adds permanent records until one is refused, and returns their number.
    fn flood(quota: &mut VisitorQuota, address: Address, now: Instant) -> usize {
        (0..).take_while(|_| quota.admit(address, None, now).is_ok()).count()
    }

    #[test]
    fn one_address_gets_half_and_all_together_get_the_limit_of_a_day() {
        let mut quota = VisitorQuota::default();
        let start = clock::now();
        let admitted = [1, 2, 3].map(|host| flood(&mut quota, address(host), start));
        assert_eq!(admitted, [15_000, 15_000, 0]);
        let hour = Duration::from_hours(1);
        assert_eq!(
            quota.admit(None, None, start + VISITOR_PERIOD - hour),
            Err(QuotaError::Records { retry_after: hour })
        );
        assert_eq!(flood(&mut quota, address(1), start + VISITOR_PERIOD), 15_000);
    }

    #[test]
    fn refunded_record_does_not_count() {
        let mut quota = VisitorQuota::default();
        let now = clock::now();
        flood(&mut quota, None, now);
        quota.refund(None);
        quota.refund(address(1));
        assert_eq!(flood(&mut quota, None, now), 1);
    }

    #[test]
    fn test_records_and_test_runs_are_bounded() {
        let run = |number: usize| format!("run-{number}").parse::<RecordId>().unwrap();
        let mut quota = VisitorQuota::default();
        let now = clock::now();
        quota.usage.records_by_test_run = (0..TEST_RUNS_MAX).map(|it| (run(it), 1)).collect();
        assert_eq!(quota.admit(None, Some(&run(0)), now), Ok(()));
        assert_eq!(quota.admit(None, Some(&run(TEST_RUNS_MAX)), now), Err(QuotaError::TestRecords));
        quota.usage.records_by_test_run = [(run(0), TEST_RECORDS_MAX)].into();
        assert_eq!(quota.admit(None, Some(&run(0)), now), Err(QuotaError::TestRecords));
        assert_eq!(quota.admit(None, None, now), Ok(()));
    }

    #[test]
    fn low_disk_admits_no_record() {
        let mut quota = VisitorQuota::default();
        quota.usage.is_disk_low = true;
        for run in [None, Some(&"run".parse().unwrap())] {
            assert_eq!(quota.admit(None, run, clock::now()), Err(QuotaError::LowDisk));
        }
    }
}
