//! The drill's workload: embed, commit and read clients. Each is a thread that sends one request at
//! a time at a fixed rate, and records it in the history.

use std::time::Duration;

use rand::RngExt as _;
use rand::rngs::SmallRng;
use stegcluster_api::ident::RecordId;
use stegcluster_api::record::{Durability, Record};
use stegcluster_platform::clock;
use stegcluster_types::Digest;

use super::history::{ClientRole, History, OpKind, OpResult};
use super::plan::DrillPlan;
use crate::client::{Client, ClientError, EmbedRequest, Response, RetryError, Server, StopSignal};
use crate::load::{fresh_prefix, seeded_rng};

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
        let prefix = fresh_prefix("drill");
        let servers = self.client.servers().len();
        // Add one commit client per server, because fast writes measure downtime more precisely.
        // Each client prefers one server, so a hung server does not delay the other clients.
        let committers = if self.plan.clients > 0 { servers } else { 0 };
        std::thread::scope(|scope| {
            for index in 0..self.plan.clients {
                let prefix = format!("{prefix}-e{index}");
                scope.spawn(move || self.write(OpKind::Embed, index, &prefix));
            }
            for index in 0..committers {
                let prefix = format!("{prefix}-c{index}");
                scope.spawn(move || self.write(OpKind::Commit, index, &prefix));
            }
            for (index, server) in self.client.servers().iter().enumerate() {
                scope.spawn(move || self.read(index, server));
            }
        });
    }

    fn write(&self, kind: OpKind, index: usize, prefix: &str) {
        let interval = Duration::from_millis(self.plan.pace_ms);
        let mut rng = seeded_rng(self.plan.seed, 16 + index as u64);
        let mut next = clock::now();
        for sequence in 0_u64.. {
            if self.stop.wait(next.saturating_duration_since(clock::now())) {
                return;
            }
            // Skip missed ticks: a catch-up burst after a failover would distort the steady rate.
            next = clock::now().max(next + interval);
            // Cannot fail: letters, digits and dashes are valid in ids.
            let Ok(id) = format!("{prefix}-{sequence}").parse::<RecordId>() else { return };
            self.write_one(kind, index, id, &mut rng);
        }
    }

    fn write_one(&self, kind: OpKind, first: usize, id: RecordId, rng: &mut SmallRng) {
        let client = self.client;
        let mut secret = vec![0; if kind == OpKind::Embed { SECRET_BYTES } else { 0 }];
        rng.fill(&mut secret[..]);
        let op = self.history.invoke(ClientRole::Load, kind, id.clone());
        let WriteOutcome { server, attempts, result } = if kind == OpKind::Embed {
            let request = EmbedRequest { secret: &secret, ..EmbedRequest::default() };
            classify(client.embed_image(first, &id, &request), embedded)
        } else {
            classify(client.commit(first, &id), |response| acked(&response.value))
        };
        self.history.complete(op, server, attempts, result);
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

/// How a write ended, after all its attempts.
struct WriteOutcome {
    /// The index of the server that responded.
    server: Option<usize>,
    attempts: u32,
    result: OpResult,
}

fn classify<T>(
    result: Result<Response<T>, RetryError>,
    on_success: impl FnOnce(&Response<T>) -> OpResult,
) -> WriteOutcome {
    match result {
        Ok(response) => WriteOutcome {
            server: Some(response.server_index),
            attempts: response.attempts,
            result: on_success(&response),
        },
        Err(error) => WriteOutcome {
            server: None,
            attempts: error.attempts,
            result: failed(&error.last, error.outcome_unknown),
        },
    }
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

/// Embeds a small secret, starting at the server with the index `first`.
pub(super) fn embed(client: &Client, history: &History, first: usize) -> OpResult {
    let id = RecordId::from(clock::uuid_v7());
    let op = history.invoke(ClientRole::Probe, OpKind::Embed, id.clone());
    let request = EmbedRequest { secret: b"drill", ..EmbedRequest::default() };
    let WriteOutcome { server, attempts, result } =
        classify(client.embed_image(first, &id, &request), embedded);
    history.complete(op, server, attempts, result.clone());
    result
}
