//! The drill's workload: embed, commit and read clients. Each is a thread that sends one request at
//! a time at a fixed rate, and records it in the history.

use std::time::Duration;

use rand::RngExt as _;
use stegcluster_api::ident::RecordId;
use stegcluster_api::record::{Durability, Record};
use stegcluster_platform::clock;
use stegcluster_types::Digest;

use super::history::{ClientRole, History, Invocation, OpKind, OpResult};
use super::plan::DrillPlan;
use crate::client::{Client, ClientError, EmbedRequest, Response, RetryResult, Server, StopSignal};
use crate::load::seeded_rng;

const SECRET_BYTES: usize = 1024;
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
    pub fn run(&self) {
        let servers = self.client.servers().len();
        // Add one commit client per server, because fast writes measure downtime more precisely.
        // Each client prefers one server, so a hung server does not delay the other clients.
        let committers = if self.plan.clients > 0 { servers } else { 0 };
        std::thread::scope(|scope| {
            for index in 0..self.plan.clients {
                scope.spawn(move || self.write(OpKind::Embed, index));
            }
            for index in 0..committers {
                scope.spawn(move || self.write(OpKind::Commit, index));
            }
            for (index, server) in self.client.servers().iter().enumerate() {
                scope.spawn(move || self.read(index, server));
            }
        });
    }

    fn write(&self, kind: OpKind, index: usize) {
        let interval = Duration::from_millis(self.plan.pace_ms);
        let mut rng = seeded_rng(self.plan.seed, 16 + index as u64);
        let mut next = clock::now();
        while !self.stop.wait(next.saturating_duration_since(clock::now())) {
            // Skip missed ticks: a catch-up burst after a failover would distort the steady rate.
            next = clock::now().max(next + interval);
            if kind == OpKind::Embed {
                let secret: [u8; SECRET_BYTES] = rng.random();
                embed(self.client, self.history, ClientRole::Load, &secret);
            } else {
                let op = self.history.invoke(ClientRole::Load, kind, clock::uuid_v7().into());
                let response = self.client.commit(&op.id);
                complete(self.history, op, response, |response| acked(&response.value));
            }
        }
    }

    /// Reads recent records from `server` only, to detect stale reads on that node.
    fn read(&self, index: usize, server: &Server) {
        let interval = if self.plan.clients > 0 { READ_INTERVAL } else { IDLE_READ_INTERVAL };
        let mut rng = seeded_rng(self.plan.seed, 4096 + index as u64);
        while !self.stop.wait(interval) {
            let Some(id) = self.history.recent(|len| rng.random_range(0..len.max(1))) else {
                continue;
            };
            let op = self.history.invoke(ClientRole::Reader, OpKind::Read, id.clone());
            let result = match self.client.record_from(server, &id) {
                Ok(view) => OpResult::Found { digest: Some(view.record.stego_sha256) },
                Err(ClientError::Rejected { status: 404, .. }) => OpResult::Found { digest: None },
                Err(error) => OpResult::Failed { cause: error.to_string() },
            };
            self.history.complete(op, Some(index), 1, result);
        }
    }
}

/// Records how a write has ended after all its attempts, and returns that result.
fn complete<T>(
    history: &History,
    op: Invocation,
    response: RetryResult<T>,
    on_success: impl FnOnce(&Response<T>) -> OpResult,
) -> OpResult {
    let (server, attempts, result) = match response {
        Ok(response) => (Some(response.server_index), response.attempts, on_success(&response)),
        Err(error) => (None, error.attempts, failed(&error.last, error.outcome_unknown)),
    };
    history.complete(op, server, attempts, result.clone());
    result
}

fn acked(record: &Record) -> OpResult {
    OpResult::Ok { digest: record.stego_sha256 }
}

fn embedded(response: &Response<Vec<u8>>) -> OpResult {
    if response.durability == Some(Durability::None) {
        OpResult::NoRecord
    } else {
        OpResult::Ok { digest: Digest::sha256(&response.value) }
    }
}

fn failed(error: &ClientError, outcome_unknown: bool) -> OpResult {
    let cause = error.to_string();
    if outcome_unknown { OpResult::Unknown { cause } } else { OpResult::Failed { cause } }
}

/// Writes a small record at `server`, without retries. Returns true if it was acknowledged.
pub(super) fn commit(
    client: &Client,
    history: &History,
    server: &Server,
    timeout: Duration,
) -> bool {
    let index = client.servers().iter().position(|known| known == server);
    let id = RecordId::from(clock::uuid_v7());
    let op = history.invoke(ClientRole::Probe, OpKind::Commit, id.clone());
    let result = match client.commit_once(server, &id, timeout) {
        Ok(record) => acked(&record),
        Err(error) => failed(&error, error.outcome_unknown()),
    };
    let is_acked = matches!(result, OpResult::Ok { .. });
    history.complete(op, index, 1, result);
    is_acked
}

/// Embeds `secret`.
pub(super) fn embed(
    client: &Client,
    history: &History,
    role: ClientRole,
    secret: &[u8],
) -> OpResult {
    let op = history.invoke(role, OpKind::Embed, clock::uuid_v7().into());
    let request = EmbedRequest { secret, ..EmbedRequest::default() };
    let response = client.embed_image(&op.id, &request);
    complete(history, op, response, embedded)
}
