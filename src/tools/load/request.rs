//! Sends one request of a load, and checks the result.

use std::borrow::Cow;

use rand::rngs::SmallRng;
use rand::seq::IndexedRandom as _;

use super::mix::Mode;
use super::plan::{LoadError, LoadPlan};
use super::seeded_rng;
use crate::clock::{self, Instant};
use crate::ident::RecordId;
use crate::record::{Digest, Durability};
use crate::tools::client::{Answer, CallError, Client};

/// Maximum number of pictures that are prepared for extract mode. All clients share them. A few are
/// enough, and each needs memory.
const PREPARED_MAX: usize = 8;

/// Why a request failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    pub cause: String,
    /// True if the request may have taken effect.
    pub outcome_unknown: bool,
}

/// One finished request.
#[derive(Debug, Clone)]
pub struct Done {
    pub mode: Mode,
    /// When the request was due. In a closed loop, when it was sent.
    pub started: Instant,
    pub sent: Instant,
    /// When the request was answered. Does not include reading the result back.
    pub ended: Instant,
    pub outcome: Result<(), Failure>,
    /// Whether the result was correct. `None` if it was not read back.
    pub verified: Option<bool>,
    /// Index of the server that answered. If none did, the server that was asked first. `None` if
    /// the request was never sent.
    pub server: Option<usize>,
    /// Number of attempts; 0 if the request was never sent.
    pub attempts: u32,
}

/// A picture to extract from, and the secret in it.
pub(super) struct Prepared {
    secret: Vec<u8>,
    picture: Vec<u8>,
}

/// Shared by all requests of a load.
pub(super) struct Context<'a> {
    pub client: &'a Client,
    pub plan: &'a LoadPlan,
    pub pictures: &'a [Prepared],
}

impl Context<'_> {
    /// Sends one request and checks the result. Asks server `first` before the others. `due` is
    /// `None` in a closed loop.
    pub fn send(
        &self,
        first: usize,
        id: &RecordId,
        random: &mut SmallRng,
        due: Option<Instant>,
    ) -> Done {
        let Self { client, plan, pictures } = self;
        let mode = plan.mix.pick(random);
        let server = Some(first % client.servers().len());
        // Prepare the input before the clock starts, because the time to make random bytes is not
        // part of the latency.
        let picture = pictures.choose(random).filter(|_| mode == Mode::Extract);
        let secret = match picture {
            Some(prepared) => Cow::Borrowed(&prepared.secret[..]),
            None => plan.material.secret(random, plan.secret_bytes),
        };
        let embed = plan.material.embed(&secret, random);
        let sent = clock::now();
        let mut done = Done {
            mode,
            started: due.unwrap_or(sent),
            sent,
            ended: sent,
            outcome: Ok(()),
            verified: None,
            server,
            attempts: 0,
        };
        let answered = match (mode, picture) {
            (Mode::Commit, _) => {
                done.count(client.commit(first, id)).map(|record| Made::Record(record.stego_sha256))
            }
            (_, Some(prepared)) => {
                done.count(self.extract(first, &prepared.picture)).map(Made::Secret)
            }
            (_, None) => done.count(client.embed_picture(first, id, &embed)).map(Made::Picture),
        };
        let answered = match answered {
            Ok(Made::Picture(picture)) if mode == Mode::Roundtrip => {
                done.count(self.extract(first + 1, &picture)).map(Made::Secret)
            }
            other => other,
        };
        done.ended = clock::now();
        let wrong = match answered {
            Err(failure) => return Done { outcome: Err(failure), ..done },
            Ok(Made::Secret(found)) => differs(&found, &secret),
            Ok(_) if !plan.verify => return done,
            Ok(Made::Picture(picture)) => match self.extract(first + 1, &picture) {
                Ok(answer) => differs(&answer.value, &secret),
                Err(error) => Some(format!("not read back: {}", error.last)),
            },
            Ok(Made::Record(digest)) => match client.record(first + 1, id) {
                Ok(answer) if answer.value.record.stego_sha256 == digest => None,
                Ok(answer) => {
                    let found = answer.value.record.stego_sha256;
                    Some(format!("the ledger has {found}, not {digest}"))
                }
                Err(error) => Some(format!("not read back: {}", error.last)),
            },
        };
        done.verified = Some(wrong.is_none());
        let failure = |cause| Err(Failure { cause, outcome_unknown: false });
        Done { outcome: wrong.map_or(Ok(()), failure), ..done }
    }

    fn extract(&self, server: usize, picture: &[u8]) -> Result<Answer<Vec<u8>>, CallError> {
        let passphrase = self.plan.material.passphrase.as_deref();
        self.client.extract_bytes(server, picture, passphrase)
    }
}

/// The result of a successful request.
enum Made {
    Picture(Vec<u8>),
    Secret(Vec<u8>),
    Record(Digest),
}

/// Returns a sentence that describes the difference if `found` is not `secret`.
fn differs(found: &[u8], secret: &[u8]) -> Option<String> {
    let (found_bytes, hidden_bytes) = (found.len(), secret.len());
    (found != secret)
        .then(|| format!("extract gave {found_bytes} bytes that are not the {hidden_bytes} hidden"))
}

impl Done {
    /// Notes the server that answered and the number of attempts. A write that no quorum stored is
    /// a failure.
    fn count<T>(&mut self, called: Result<Answer<T>, CallError>) -> Result<T, Failure> {
        match called {
            Ok(answer) => {
                self.server = Some(answer.server_index);
                self.attempts = self.attempts.max(answer.attempts);
                if answer.durability == Some(Durability::Local) {
                    let cause =
                        "no quorum: only one node stored the record; see `stegcluster status`";
                    return Err(Failure { cause: cause.to_owned(), outcome_unknown: false });
                }
                Ok(answer.value)
            }
            Err(CallError { last, attempts, outcome_unknown, .. }) => {
                self.attempts = self.attempts.max(attempts);
                Err(Failure { cause: last.to_string(), outcome_unknown })
            }
        }
    }
}

/// Makes the pictures for extract mode, if the mix has it.
pub(super) fn prepare(client: &Client, plan: &LoadPlan) -> Result<Vec<Prepared>, LoadError> {
    if !plan.mix.has(Mode::Extract) {
        return Ok(Vec::new());
    }
    let count = plan.clients.max(plan.material.covers.len()).clamp(1, PREPARED_MAX);
    let mut random = seeded_rng(plan.seed, u64::MAX);
    (0..count)
        .map(|number| {
            // No client has this number, so these ids are unique.
            let id = plan.record_id(plan.clients, number as u64)?;
            let secret = plan.material.secret(&mut random, plan.secret_bytes).into_owned();
            let request = plan.material.embed(&secret, &mut random);
            let answer = client.embed_picture(number, &id, &request);
            let picture = answer.map_err(|error| LoadError::Preparation(Box::new(error)))?.value;
            Ok(Prepared { secret, picture })
        })
        .collect()
}
