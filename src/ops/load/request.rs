//! Sends one request of a load, and returns its [`Sample`].

use std::borrow::Cow;
use std::str::FromStr;

use derive_more::Display;
use stegcluster_api::ident::{NodeName, RecordId};
use stegcluster_api::record::Durability;
use stegcluster_platform::clock::{self, Instant};
use stegcluster_types::{Digest, Method};

use crate::client::{Client, EmbedRequest, RetryError, RetryResult, Server};

/// A kind of request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Display)]
#[display(rename_all = "lowercase")]
pub enum LoadMode {
    /// Embed a secret in the node's default cover, or in a given one.
    Embed,
    /// Extract a secret from a stego image, and compare.
    Extract,
    /// Embed a secret, extract it again, and compare.
    Roundtrip,
    /// Store a record without an image.
    Commit,
}

impl FromStr for LoadMode {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let modes = [Self::Embed, Self::Extract, Self::Roundtrip, Self::Commit];
        let known = modes.into_iter().find(|mode| mode.to_string() == text);
        known.ok_or("the modes are embed, extract, roundtrip and commit")
    }
}

/// What the embeds contain. There is no `Debug`, which would show the passphrase.
#[derive(Default)]
pub struct TestData {
    /// `None` for the node's default cover.
    pub cover: Option<Vec<u8>>,
    /// What each embed hides.
    pub secret: Secret,
    /// `None` embeds the secret unencrypted.
    pub passphrase: Option<String>,
    /// `None` lets the node choose.
    pub method: Option<Method>,
}

impl TestData {
    fn embed_request<'a>(&'a self, secret: &'a [u8]) -> EmbedRequest<'a> {
        EmbedRequest {
            secret,
            cover: self.cover.as_deref(),
            passphrase: self.passphrase.as_deref(),
            method: self.method,
        }
    }
}

/// The secret of each embed.
pub enum Secret {
    /// New random bytes for each request.
    Random {
        /// The size of each secret.
        bytes: usize,
    },
    /// The same content for every request.
    File(Vec<u8>),
}

impl Secret {
    /// The default size of a random secret.
    pub const BYTES_DEFAULT: usize = 1024;

    /// Returns the size in bytes.
    pub fn size(&self) -> usize {
        match self {
            Self::Random { bytes } => *bytes,
            Self::File(content) => content.len(),
        }
    }

    fn content(&self) -> Cow<'_, [u8]> {
        match self {
            Self::Random { bytes } => {
                let mut content = vec![0; *bytes];
                rand::fill(&mut content[..]);
                content.into()
            }
            Self::File(content) => content.into(),
        }
    }
}

impl Default for Secret {
    fn default() -> Self {
        Self::Random { bytes: Self::BYTES_DEFAULT }
    }
}

/// One finished request.
#[derive(Debug)]
pub struct Sample {
    /// The request's id, which a write also gives to its record.
    pub id: RecordId,
    /// When the request was due. In a closed loop, when it was sent.
    pub due: Instant,
    /// When a client began the request.
    pub sent: Instant,
    /// When the request ended, after any retries.
    pub completed: Instant,
    /// The result, or why the request failed.
    pub outcome: Outcome,
    /// True if a node in solo mode served the embed, and made no record of it.
    pub no_record: bool,
    /// Index of the server that got the last attempt, if that is known.
    pub server: Option<usize>,
    /// The node that has served the request.
    pub node: Option<NodeName>,
    /// Number of attempts; 0 if the request was never sent.
    pub attempts: u32,
    /// The size of the bodies that were sent and received, without failed attempts.
    pub bytes: usize,
}

/// How a request has ended.
#[derive(Debug)]
pub enum Outcome {
    /// Holds the stego image.
    Embedded(Vec<u8>),
    /// Holds the digest in the record.
    Committed(Digest),
    /// The image had the right secret.
    Extracted,
    /// The request failed, or returned the wrong secret.
    Failed {
        /// The error message.
        cause: String,
        /// True if the request may have taken effect.
        is_unknown: bool,
    },
}

impl Sample {
    /// Returns the sample of a request that ends now, and was never sent.
    pub(crate) fn unsent(id: RecordId, due: Instant, outcome: Outcome) -> Self {
        let now = clock::now();
        Self {
            id,
            due,
            sent: now,
            completed: now,
            outcome,
            no_record: false,
            server: None,
            node: None,
            attempts: 0,
            bytes: 0,
        }
    }
}

/// The figures of the HTTP requests that belong to one [`Sample`]. A roundtrip has two.
#[derive(Default)]
struct Traffic {
    no_record: bool,
    server: Option<usize>,
    node: Option<NodeName>,
    attempts: u32,
    bytes: usize,
}

impl Traffic {
    /// Adds the figures of a successful response, and returns its value.
    fn add<T>(&mut self, result: RetryResult<T>) -> Result<T, RetryError> {
        let response = result?;
        self.server = Some(response.server_index);
        self.node = response.node;
        self.attempts = self.attempts.max(response.attempts);
        self.bytes += response.bytes;
        self.no_record |= response.durability == Some(Durability::None);
        Ok(response.value)
    }
}

/// A [`LoadMode`], with what its requests need.
enum Work {
    Embed,
    Extract { image: Vec<u8>, secret: Vec<u8> },
    Roundtrip,
    Commit,
}

/// Sends the requests of one load.
pub(super) struct Requester<'a> {
    client: &'a Client,
    data: &'a TestData,
    work: Work,
}

impl<'a> Requester<'a> {
    /// For [`LoadMode::Extract`], makes the stego image.
    pub fn prepare(
        client: &'a Client,
        mode: LoadMode,
        data: &'a TestData,
    ) -> Result<Self, RetryError> {
        let work = match mode {
            LoadMode::Embed => Work::Embed,
            LoadMode::Extract => {
                let secret = data.secret.content().into_owned();
                let id = clock::uuid_v7().into();
                let image = client.embed_image(&id, &data.embed_request(&secret))?.value;
                Work::Extract { image, secret }
            }
            LoadMode::Roundtrip => Work::Roundtrip,
            LoadMode::Commit => Work::Commit,
        };
        Ok(Self { client, data, work })
    }

    /// Sends one request, with its retries. `due` is `None` in a closed loop.
    pub fn send(&self, id: RecordId, due: Option<Instant>) -> Sample {
        // Generate the secret before the clock starts, to exclude that from the latency.
        let secret = match &self.work {
            Work::Embed | Work::Roundtrip => self.data.secret.content(),
            Work::Extract { secret, .. } => Cow::from(secret),
            Work::Commit => Cow::default(),
        };
        let sent = clock::now();
        let mut traffic = Traffic::default();
        let outcome = match self.exchange(&id, &secret, &mut traffic) {
            Ok(outcome) => outcome,
            Err(error) => {
                let is_last = |server: &Server| Some(server.url()) == error.last.server();
                traffic.server = self.client.servers().iter().position(is_last);
                traffic.node = None;
                traffic.attempts = traffic.attempts.max(error.attempts);
                Outcome::Failed { cause: error.last.to_string(), is_unknown: error.outcome_unknown }
            }
        };
        let Traffic { no_record, server, node, attempts, bytes } = traffic;
        let due = due.unwrap_or(sent);
        let completed = clock::now();
        Sample { id, due, sent, completed, outcome, no_record, server, node, attempts, bytes }
    }

    fn exchange(
        &self,
        id: &RecordId,
        secret: &[u8],
        traffic: &mut Traffic,
    ) -> Result<Outcome, RetryError> {
        let embed = || self.client.embed_image(id, &self.data.embed_request(secret));
        let image = match &self.work {
            Work::Commit => {
                let record = traffic.add(self.client.commit(id))?;
                traffic.node = Some(record.node);
                return Ok(Outcome::Committed(record.stego_sha256));
            }
            Work::Embed => return Ok(Outcome::Embedded(traffic.add(embed())?)),
            Work::Roundtrip => &traffic.add(embed())?,
            Work::Extract { image, .. } => image,
        };
        let extracted =
            traffic.add(self.client.extract_bytes(image, self.data.passphrase.as_deref()))?;
        if extracted == secret {
            return Ok(Outcome::Extracted);
        }
        let cause = "the extracted secret differs from the embedded one".to_owned();
        Ok(Outcome::Failed { cause, is_unknown: false })
    }
}
