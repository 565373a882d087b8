//! The drill's workload: the writers of [`load`], and one reader for each node.

use std::time::Duration;

use stegcluster_platform::clock;

use super::history::{ClientRole, History, LoadRecorder, OpKind, OpResult, Operation};
use super::plan::DrillPlan;
use crate::client::{Client, ClientError, StopSignal};
use crate::load::{self, LoadError, LoadMode, LoadPlan, Pacing, TestData};

const READ_INTERVAL: Duration = Duration::from_millis(25);
/// Read interval without load: enough for the linearizability check, without disturbing timings.
const IDLE_READ_INTERVAL: Duration = Duration::from_millis(250);

/// Shared by all clients of a drill.
pub(super) struct Workload<'a> {
    pub client: &'a Client,
    pub plan: &'a DrillPlan,
    pub history: &'a History,
    pub stop: &'a StopSignal,
}

impl Workload<'_> {
    /// Runs all clients until `stop` is triggered.
    pub fn run(&self) -> Result<(), LoadError> {
        let servers = self.client.servers().len();
        // Commits are fast, so more of them are in flight when a fault begins.
        let committers = if self.plan.clients > 0 { servers } else { 0 };
        std::thread::scope(|scope| {
            for index in 0..servers {
                scope.spawn(move || self.read(index));
            }
            let commits = scope.spawn(|| self.write(LoadMode::Commit, OpKind::Commit, committers));
            self.write(LoadMode::Embed, OpKind::Embed, self.plan.clients)?;
            commits.join().expect("the load does not panic")
        })
    }

    fn write(&self, mode: LoadMode, kind: OpKind, clients: usize) -> Result<(), LoadError> {
        let interval = Duration::from_millis(self.plan.pace_ms);
        let pacing = Pacing::Closed { requests_max: None, duration_max: None, interval };
        let plan = LoadPlan { mode, clients, pacing, data: TestData::default() };
        load::run(self.client, &plan, self.stop, &LoadRecorder { history: self.history, kind })
    }

    /// Reads recent records from one server only, to detect stale reads on that node.
    fn read(&self, server_index: usize) {
        let interval = if self.plan.clients > 0 { READ_INTERVAL } else { IDLE_READ_INTERVAL };
        while !self.stop.wait(interval) {
            // Before the first write, the read of an unused id shows that the cluster serves.
            let id = self.history.recent().unwrap_or_else(|| clock::uuid_v7().into());
            let invoked = self.history.since_start(clock::now());
            let result = match self.client.record_from(self.client.servers().nth(server_index), &id)
            {
                Ok(view) => OpResult::Read { digest: Some(view.record.stego_sha256) },
                Err(ClientError::Rejected { status: 404, .. }) => OpResult::Read { digest: None },
                Err(error) => OpResult::Failed { cause: error.to_string() },
            };
            self.history.push(Operation {
                role: ClientRole::Reader,
                server: Some(server_index),
                kind: OpKind::Read,
                id,
                invoked,
                completed: self.history.since_start(clock::now()),
                attempts: 1,
                result,
            });
        }
    }
}
