//! Injects a fault into the leader and measures the failover.

use std::time::Duration;

use rand::RngExt as _;
use stegcluster_api::admin::Direction;
use stegcluster_api::cluster::ClusterStatus;
use stegcluster_api::ident::Term;
use stegcluster_platform::clock::{self, Instant};

use super::Result;
use super::faults::FaultKind;
use super::iteration::{Drill, Iteration, IterationOutcome, Recovery};
use super::probe::{Acks, WriteProbe};
use crate::client::{Servers, shows_new_leader};
use crate::fleet::poll_until;

const STATUS_TIMEOUT: Duration = Duration::from_millis(500);

impl Drill<'_> {
    /// Injects a fault into the leader in `status`, and measures the failover.
    pub fn failover(
        &mut self,
        kind: FaultKind,
        status: &ClusterStatus,
    ) -> Result<IterationOutcome> {
        let mut iteration = self.begin(kind, status)?;
        let leader = iteration.old_leader.clone();
        let client = &self.client.clone();
        let victim = client.servers().nth(leader.index);
        // A single-node cluster has no survivors. `filter` then falls back to the failed node,
        // which is re-elected after its restart.
        let survivors = client.servers().filter(|server| server != victim);
        let direction = if self.rng.random() { Direction::Out } else { Direction::In };
        let stop = &self.interrupt.forced;
        let isolated = kind.is_partition().then_some(victim);
        let probe =
            WriteProbe { client, history: self.history, servers: &survivors, isolated, stop };
        let acks = Acks::default();
        let recovery = probe.during(&acks, || -> Result<Recovery> {
            let requested = clock::now();
            let at = self.target.inject(client, &leader, kind, direction, self.plan)?;
            iteration.add_fault(&leader, requested, at);
            let deadline = clock::now() + self.plan.failover_timeout;
            let recovery = if !self.await_successor(&mut iteration, &survivors, deadline) {
                Recovery::NoLeader
            } else if acks.await_next(deadline, stop) {
                self.await_load();
                Recovery::Complete
            } else {
                Recovery::NoWrite
            };
            self.target.heal(client, &leader, kind, requested)?;
            if recovery != Recovery::Complete {
                return Ok(recovery);
            }
            // The probe goes on, because the old leader's return may pause the writes too.
            let exited = kind.cause().ends_process().then_some(requested);
            Ok(if !self.await_return(victim, iteration.term, exited) {
                Recovery::NoReturn
            } else if acks.await_next(clock::now() + self.plan.failover_timeout, stop) {
                Recovery::Complete
            } else {
                Recovery::NoWrite
            })
        })?;
        Ok(self.finish(iteration, &acks, recovery))
    }

    /// Waits until one of the `survivors` shows a new leader, and notes it in `iteration`. Returns false if
    /// none does by `deadline`.
    fn await_successor(
        &self,
        iteration: &mut Iteration,
        survivors: &Servers,
        deadline: Instant,
    ) -> bool {
        let old_leader = iteration.old_leader.name.as_str();
        let old_term = Term(iteration.old_term);
        // Asking one at a time takes little from the election, which the nodes time themselves.
        let mut turns = survivors.iter().cycle();
        let status = poll_until(deadline, &self.interrupt.forced, || {
            let status = self.client.status(turns.next()?, STATUS_TIMEOUT).ok()?;
            self.leaders.record_status(&status);
            shows_new_leader(&status, old_leader, old_term).then_some(status)
        });
        status.inspect(|status| iteration.note_leader(status)).is_some()
    }
}
