//! The clients of a drill: some embed, some write small records, and some read the records of the
//! others. Each client is a thread that sends one request at a time, at a steady pace. The history
//! records how each operation ended.

use std::time::Duration;

use rand::RngExt as _;
use rand::rngs::SmallRng;

use super::history::{Act, Ended, History, Part};
use super::plan::DrillPlan;
use crate::clock;
use crate::ident::RecordId;
use crate::record::{Digest, Durability, Record};
use crate::tools::client::{Answer, CallError, Client, ClientError, EmbedRequest, Server, Stop};
use crate::tools::load::{fresh_prefix, seeded_rng};

/// Pause between two reads at one node.
const READ_EVERY: Duration = Duration::from_millis(25);
/// Pause between two reads if there is no load. This gives enough reads for the check, but does not
/// disturb the measurement.
const READ_IDLE_EVERY: Duration = Duration::from_millis(250);

/// Shared by all clients of a drill.
pub(super) struct Clients<'a> {
    pub client: &'a Client,
    pub plan: &'a DrillPlan,
    pub history: &'a History,
    pub stop: &'a Stop,
}

impl Clients<'_> {
    /// Runs all clients until `stop` trips.
    pub fn run(&self) {
        let prefix = fresh_prefix("drill");
        let servers = self.client.servers().len();
        // One more client for each server writes small records. These writes are fast, so they
        // measure the gap more exactly. Each client begins with its own server, like clients behind
        // a load balancer. So a silent server delays only its own clients.
        let committers = if self.plan.clients > 0 { servers } else { 0 };
        std::thread::scope(|scope| {
            for number in 0..self.plan.clients {
                let prefix = format!("{prefix}-e{number}");
                scope.spawn(move || self.write(Act::Embed, number, &prefix));
            }
            for number in 0..committers {
                let prefix = format!("{prefix}-c{number}");
                scope.spawn(move || self.write(Act::Commit, number, &prefix));
            }
            for (number, server) in self.client.servers().iter().enumerate() {
                scope.spawn(move || self.read(number, server));
            }
        });
    }

    fn write(&self, act: Act, number: usize, prefix: &str) {
        let pace = Duration::from_millis(self.plan.pace_ms);
        let mut random = seeded_rng(self.plan.seed, 16 + number as u64);
        let mut next = clock::now();
        for sequence in 0_u64.. {
            if self.stop.wait(next.saturating_duration_since(clock::now())) {
                return;
            }
            // Do not send missed requests later: a burst after a failover would hide how the
            // service behaves at the steady rate.
            next = clock::now().max(next + pace);
            // This cannot fail: the prefix has only letters, digits and dashes, which are valid in
            // ids.
            let Ok(id) = format!("{prefix}-{sequence}").parse::<RecordId>() else { return };
            self.write_one(act, number, id, &mut random);
        }
    }

    fn write_one(&self, act: Act, first: usize, id: RecordId, random: &mut SmallRng) {
        let client = self.client;
        let mut secret = vec![0; if act == Act::Embed { self.plan.secret_bytes } else { 0 }];
        random.fill(&mut secret[..]);
        let call = self.history.call(Part::Load, act, id.clone());
        let (server, attempts, result) = if act == Act::Embed {
            let request = EmbedRequest { secret: &secret, ..EmbedRequest::default() };
            told(client.embed_picture(first, &id, &request), |answer| {
                let local = answer.durability == Some(Durability::Local);
                Ended::Ok { digest: Digest::of(&answer.value), local }
            })
        } else {
            told(client.commit(first, &id), |answer| written(&answer.value))
        };
        self.history.end(call, server, attempts, result);
    }

    /// Reads only from `server`, because every node must show the records that other nodes
    /// acknowledged.
    fn read(&self, number: usize, server: &Server) {
        let every = if self.plan.clients > 0 { READ_EVERY } else { READ_IDLE_EVERY };
        let mut random = seeded_rng(self.plan.seed, 4096 + number as u64);
        while !self.stop.wait(every) {
            let Some(id) = self.history.recent(|many| random.random_range(0..many.max(1))) else {
                continue;
            };
            let call = self.history.call(Part::Reader, Act::Read, id.clone());
            let result = match self.client.record_of(server, &id) {
                Ok(view) => Ended::Found { digest: Some(view.record.stego_sha256) },
                Err(ClientError::Refused { status: 404, .. }) => Ended::Found { digest: None },
                Err(error) => Ended::Failed { cause: error.to_string() },
            };
            self.history.end(call, Some(number), 1, result);
        }
    }
}

/// Returns the server that answered, the number of attempts, and how the operation ended.
fn told<T>(
    called: Result<Answer<T>, CallError>,
    acknowledged: impl FnOnce(&Answer<T>) -> Ended,
) -> (Option<usize>, u32, Ended) {
    match called {
        Ok(answer) => (Some(answer.server_index), answer.attempts, acknowledged(&answer)),
        Err(error) => (None, error.attempts, failed(&error.last, error.outcome_unknown)),
    }
}

fn written(record: &Record) -> Ended {
    Ended::Ok { digest: record.stego_sha256, local: record.durability == Durability::Local }
}

fn failed(error: &ClientError, outcome_unknown: bool) -> Ended {
    let cause = error.to_string();
    if outcome_unknown { Ended::Unknown { cause } } else { Ended::Failed { cause } }
}

/// Writes a small record at `server`, without retries. Returns its durability if it was
/// acknowledged.
pub(super) fn commit(
    client: &Client,
    history: &History,
    number: Option<usize>,
    server: &Server,
    within: Duration,
) -> Option<Durability> {
    let id = RecordId::from(clock::fresh_time_ordered_uuid());
    let call = history.call(Part::Probe, Act::Commit, id.clone());
    let (durability, result) = match client.commit_once(server, &id, within) {
        Ok(record) => (Some(record.durability), written(&record)),
        Err(error) => (None, failed(&error, error.outcome_unknown())),
    };
    history.end(call, number, 1, result);
    durability
}
