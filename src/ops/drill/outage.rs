//! Faults other than a single failover: killing all followers, a rolling restart, and wiping a
//! follower.

use std::time::Duration;

use rand::seq::IteratorRandom as _;
use stegcluster_api::admin::Direction;
use stegcluster_api::cluster::{ClusterStatus, NodeMode};
use stegcluster_platform::clock::{self, Instant};

use super::faults::FaultKind;
use super::history::{ClientRole, OpResult};
use super::iteration::{Drill, Iteration, IterationOutcome, Recovery};
use super::probe::{Acks, WriteProbe};
use super::target::{FaultTarget, STATUS_TIMEOUT};
use super::workload::{commit, embed};
use super::{DrillError, Result};
use crate::client::Server;
use crate::fleet::poll_until;

/// How many embeds and commits the node in solo mode gets before the followers are restarted.
const SOLO_PROBES: u32 = 20;
/// The timeout of each such commit. The node should reject it at once.
const SOLO_COMMIT_TIMEOUT: Duration = Duration::from_secs(1);

impl Drill<'_> {
    /// Runs `outage` while a probe writes to all nodes, and until writes succeed afterwards.
    fn measure(
        &mut self,
        mut iteration: Iteration,
        outage: impl FnOnce(&mut Self, &mut Iteration) -> Result<Recovery>,
    ) -> Result<IterationOutcome> {
        let client = &self.client.clone();
        let stop = &self.interrupt.forced;
        let probe = WriteProbe {
            client,
            history: self.history,
            servers: client.servers(),
            isolated: None,
            stop,
        };
        let acks = Acks::default();
        let recovery = probe.during(&acks, || -> Result<Recovery> {
            Ok(match outage(self, &mut iteration)? {
                Recovery::Complete
                    if !acks.await_next(clock::now() + self.plan.failover_timeout, stop) =>
                {
                    Recovery::NoWrite
                }
                other => other,
            })
        })?;
        self.await_load();
        if let Some(latest) = self.poll_statuses().iter().flatten().max_by_key(|status| status.term)
        {
            iteration.note_leader(latest);
        }
        Ok(self.finish(iteration, &acks, recovery))
    }

    /// Waits until `victims`, which were stopped at the time `exited`, have caught up, and all nodes follow
    /// one leader.
    fn await_all(&self, victims: &[FaultTarget], exited: Instant) -> Recovery {
        let has_returned = |it: &FaultTarget| {
            self.await_return(self.client.servers().nth(it.index), 0, Some(exited))
        };
        let is_stable =
            || self.await_leader(self.plan.rejoin_timeout, &self.interrupt.graceful).is_some();
        if victims.iter().all(has_returned) && is_stable() {
            Recovery::Complete
        } else {
            Recovery::NoReturn
        }
    }

    fn followers(&self, iteration: &Iteration) -> Vec<FaultTarget> {
        self.nodes().into_iter().filter(|node| node.index != iteration.old_leader.index).collect()
    }

    /// Kills all followers, checks the leader in solo mode, restarts the followers, and waits until
    /// every node has caught up.
    pub fn kill_followers(&mut self, status: &ClusterStatus) -> Result<IterationOutcome> {
        let kind = FaultKind::KillBothFollowers;
        let iteration = self.begin(kind, status)?;
        let followers = self.followers(&iteration);
        self.measure(iteration, |drill, iteration| {
            let killed = clock::now();
            for follower in &followers {
                let at = drill.target.fleet(kind)?.kill(follower.index)?;
                iteration.add_fault(follower, at, Some(at));
            }
            let solo = drill.check_solo(&iteration.old_leader);
            if solo.is_ok() {
                drill.await_load();
            }
            drill.target.fleet(kind)?.start_all()?;
            Ok(solo.map_or_else(Recovery::NoSoloMode, |()| drill.await_all(&followers, killed)))
        })
    }

    /// Waits until `survivor` is in solo mode. Then checks that it serves embeds, and acknowledges no
    /// record.
    fn check_solo(&mut self, survivor: &FaultTarget) -> Result<(), String> {
        let server = self.client.servers().nth(survivor.index);
        let deadline = clock::now() + self.plan.failover_timeout;
        let solo = poll_until(deadline, &self.interrupt.forced, || {
            let status = self.client.status(server, STATUS_TIMEOUT).ok()?;
            self.leaders.record_status(&status);
            (status.own()?.mode == NodeMode::Solo).then_some(())
        });
        solo.ok_or("the survivor did not switch to solo mode")?;
        for _ in 0..SOLO_PROBES {
            let embedded = embed(&self.client, self.history, ClientRole::Probe, b"drill");
            if let OpResult::Failed { cause } | OpResult::Unknown { cause } = &embedded {
                return Err(format!("the survivor did not embed in solo mode: {cause}"));
            }
            if embedded != OpResult::NoRecord
                || commit(&self.client, self.history, server, SOLO_COMMIT_TIMEOUT)
            {
                self.violations
                    .push(format!("{} acknowledged a record without a quorum", survivor.name));
                break;
            }
        }
        Ok(())
    }

    /// Restarts one node after the other, as an upgrade does. Each node must be back before the
    /// next one stops.
    pub fn rolling_restart(&mut self, status: &ClusterStatus) -> Result<IterationOutcome> {
        let iteration = self.begin(FaultKind::RollingRestart, status)?;
        self.measure(iteration, |drill, iteration| {
            for victim in drill.nodes() {
                // A node forgets its history when it stops.
                drill.collector.collect(&drill.client, iteration.old_term);
                let kind = FaultKind::Term;
                let requested = clock::now();
                let at = drill.target.inject(
                    &drill.client,
                    &victim,
                    kind,
                    Direction::default(),
                    drill.plan,
                )?;
                iteration.add_fault(&victim, requested, at);
                drill.target.heal(&drill.client, &victim, kind, requested)?;
                let recovery = drill.await_all(&[victim], requested);
                if recovery != Recovery::Complete {
                    return Ok(recovery);
                }
            }
            Ok(Recovery::Complete)
        })
    }

    /// Kills a follower, empties its data directory and starts it. It must come back as a new node.
    pub fn wipe(&mut self, status: &ClusterStatus) -> Result<IterationOutcome> {
        let kind = FaultKind::Wipe;
        let iteration = self.begin(kind, status)?;
        let Some(victim) = self.followers(&iteration).into_iter().choose(&mut self.rng) else {
            return Err(DrillError::NotReady("no follower responds".to_owned()));
        };
        let server = self.client.servers().nth(victim.index).clone();
        let old_id = self.raft_id(&server);
        self.measure(iteration, |drill, iteration| {
            let fleet = drill.target.fleet(kind)?;
            let killed = fleet.kill(victim.index)?;
            iteration.add_fault(&victim, killed, Some(killed));
            fleet.wipe(victim.index)?;
            fleet.start(victim.index)?;
            let recovery = drill.await_all(std::slice::from_ref(&victim), killed);
            drill.reload_admin_tokens();
            if let Some(id) = old_id
                && drill.raft_id(&server) == old_id
            {
                // With its old Raft id, the node could vote twice in one term, because it has lost the
                // record of its first vote.
                drill.violations.push(format!(
                    "{} was wiped and rejoined with its old Raft id {id}",
                    victim.name
                ));
            }
            Ok(recovery)
        })
    }

    /// Returns the Raft id that `server` reports for itself.
    fn raft_id(&self, server: &Server) -> Option<u64> {
        let status = self.client.status(server, STATUS_TIMEOUT).ok()?;
        status.own()?.raft_id
    }
}
