//! Sends one load test request and verifies its result.

use std::borrow::Cow;

use rand::rngs::SmallRng;
use rand::seq::IndexedRandom as _;
use stegcluster_api::ident::RecordId;
use stegcluster_api::record::Durability;
use stegcluster_platform::clock::{self, Instant};
use stegcluster_types::Digest;

use super::mix::LoadMode;
use super::plan::{LoadError, LoadPlan};
use super::seeded_rng;
use crate::client::{Client, Response, RetryError};

/// Maximum number of stego images that extract clients share. This bounds memory use.
const EXTRACT_INPUTS_MAX: usize = 8;

/// Why a request failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RequestFailure {
    pub cause: String,
    /// True if the request may have taken effect.
    pub outcome_unknown: bool,
}

/// One finished request.
#[derive(Debug, Clone)]
pub struct RequestSample {
    pub mode: LoadMode,
    /// When the request was due. In a closed loop, when it was sent.
    pub due: Instant,
    pub sent: Instant,
    /// When the response arrived, before any verification.
    pub completed: Instant,
    pub outcome: Result<(), RequestFailure>,
    /// Whether the result was correct. `None` if it was not read back.
    pub verified: Option<bool>,
    /// True if a node in solo mode served the embed, and made no record of it.
    pub no_record: bool,
    /// Index of the server that responded.
    pub server: Option<usize>,
    /// Number of attempts; 0 if the request was never sent.
    pub attempts: u32,
    /// The size of the bodies that were sent and received, without failed attempts and verification.
    pub bytes: usize,
}

/// An image to extract from, and the secret in it.
pub(super) struct ExtractInput {
    secret: Vec<u8>,
    image: Vec<u8>,
}

/// The inputs that all requests of one client share.
pub(super) struct RequestContext<'a> {
    pub client: &'a Client,
    pub plan: &'a LoadPlan,
    pub images: &'a [ExtractInput],
}

impl RequestContext<'_> {
    /// Sends one request, and verifies the result. `due` is `None` in a
    /// closed loop.
    pub fn send(&self, rng: &mut SmallRng, due: Option<Instant>) -> RequestSample {
        let Self { client, plan, images } = self;
        let id = &RecordId::from(clock::uuid_v7());
        let mode = plan.mix.pick(rng);
        // Generate the input before the clock starts, to exclude it from the latency.
        let drawn = images.choose(rng);
        let image = if mode == LoadMode::Extract { drawn } else { None };
        let secret = match image {
            Some(input) => Cow::Borrowed(&input.secret[..]),
            None => plan.corpus.secret(rng, plan.secret_bytes),
        };
        let embed = plan.corpus.embed(&secret, rng);
        let sent = clock::now();
        let mut sample = RequestSample {
            mode,
            due: due.unwrap_or(sent),
            sent,
            completed: sent,
            outcome: Ok(()),
            verified: None,
            no_record: false,
            server: None,
            attempts: 0,
            bytes: 0,
        };
        let output = match (mode, image) {
            (LoadMode::Commit, _) => sample
                .record(client.commit(id))
                .map(|record| RequestOutput::Record(record.stego_sha256)),
            (_, Some(input)) => {
                sample.record(self.extract(&input.image)).map(RequestOutput::Secret)
            }
            (_, None) => sample.record(client.embed_image(id, &embed)).map(RequestOutput::Image),
        };
        let output = match output {
            Ok(RequestOutput::Image(image)) if mode == LoadMode::Roundtrip => {
                sample.record(self.extract(&image)).map(RequestOutput::Secret)
            }
            other => other,
        };
        sample.completed = clock::now();
        let error = match output {
            Err(failure) => return RequestSample { outcome: Err(failure), ..sample },
            Ok(RequestOutput::Secret(actual)) => mismatch(&actual, &secret),
            Ok(_) if !plan.verify => return sample,
            Ok(RequestOutput::Image(image)) => match self.extract(&image) {
                Ok(response) => mismatch(&response.value, &secret),
                Err(error) => Some(format!("read-back failed: {}", error.last)),
            },
            Ok(RequestOutput::Record(digest)) => match client.record(id) {
                Ok(response) if response.value.record.stego_sha256 == digest => None,
                Ok(response) => {
                    let actual = response.value.record.stego_sha256;
                    Some(format!("the ledger has {actual}, not {digest}"))
                }
                Err(error) => Some(format!("read-back failed: {}", error.last)),
            },
        };
        sample.verified = Some(error.is_none());
        let failure = |cause| Err(RequestFailure { cause, outcome_unknown: false });
        RequestSample { outcome: error.map_or(Ok(()), failure), ..sample }
    }

    fn extract(&self, image: &[u8]) -> Result<Response<Vec<u8>>, RetryError> {
        let passphrase = self.plan.corpus.passphrase.as_deref();
        self.client.extract_bytes(image, passphrase)
    }
}

/// The result of a successful request.
enum RequestOutput {
    Image(Vec<u8>),
    Secret(Vec<u8>),
    Record(Digest),
}

/// Describes the mismatch if `actual` differs from `secret`.
fn mismatch(actual: &[u8], secret: &[u8]) -> Option<String> {
    let actual_len = actual.len();
    let expected_len = secret.len();
    (actual != secret)
        .then(|| format!("extracted {actual_len} bytes differ from the {expected_len} embedded"))
}

impl RequestSample {
    /// Notes the responding server, the attempt count, and whether an embed made no record.
    fn record<T>(&mut self, result: Result<Response<T>, RetryError>) -> Result<T, RequestFailure> {
        match result {
            Ok(response) => {
                self.server = Some(response.server_index);
                self.attempts = self.attempts.max(response.attempts);
                self.bytes += response.bytes;
                self.no_record |= response.durability == Some(Durability::None);
                Ok(response.value)
            }
            Err(RetryError { last, attempts, outcome_unknown, .. }) => {
                self.attempts = self.attempts.max(attempts);
                Err(RequestFailure { cause: last.to_string(), outcome_unknown })
            }
        }
    }
}

/// Creates the stego images for extract requests, if the mix includes any.
pub(super) fn prepare(client: &Client, plan: &LoadPlan) -> Result<Vec<ExtractInput>, LoadError> {
    if !plan.mix.has(LoadMode::Extract) {
        return Ok(Vec::new());
    }
    let count = plan.clients.max(plan.corpus.covers.len()).clamp(1, EXTRACT_INPUTS_MAX);
    let mut rng = seeded_rng(plan.seed, u64::MAX);
    (0..count)
        .map(|_| {
            let id = RecordId::from(clock::uuid_v7());
            let secret = plan.corpus.secret(&mut rng, plan.secret_bytes).into_owned();
            let request = plan.corpus.embed(&secret, &mut rng);
            let response = client.embed_image(&id, &request);
            let image = response.map_err(|error| LoadError::Preparation(Box::new(error)))?.value;
            Ok(ExtractInput { secret, image })
        })
        .collect()
}
