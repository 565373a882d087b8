//! Sends one request of a load, and returns its [`Sample`].

use std::borrow::Cow;
use std::str::FromStr;

use derive_more::Display;
use stegcluster_api::ident::RecordId;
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
    /// Begins the sample of a request that is sent now. `due` is `None` in a closed loop.
    pub(crate) fn new(id: RecordId, due: Option<Instant>) -> Self {
        let sent = clock::now();
        Self {
            id,
            due: due.unwrap_or(sent),
            sent,
            completed: sent,
            outcome: Outcome::Failed { cause: String::new(), is_unknown: false },
            no_record: false,
            server: None,
            attempts: 0,
            bytes: 0,
        }
    }

    /// Adds the figures of a successful response, and returns its value.
    fn add<T>(&mut self, result: RetryResult<T>) -> Result<T, RetryError> {
        let response = result?;
        self.server = Some(response.server_index);
        self.attempts = self.attempts.max(response.attempts);
        self.bytes += response.bytes;
        self.no_record |= response.durability == Some(Durability::None);
        Ok(response.value)
    }
}

/// Sends the requests of one load.
pub(super) struct Requester<'a> {
    client: &'a Client,
    mode: LoadMode,
    data: &'a TestData,
    /// The image that [`LoadMode::Extract`] sends, and the secret in it. Empty in the other modes.
    image: Vec<u8>,
    image_secret: Vec<u8>,
}

impl<'a> Requester<'a> {
    /// For [`LoadMode::Extract`], makes the stego image.
    pub fn prepare(
        client: &'a Client,
        mode: LoadMode,
        data: &'a TestData,
    ) -> Result<Self, RetryError> {
        let mut requester =
            Self { client, mode, data, image: Vec::new(), image_secret: Vec::new() };
        if mode == LoadMode::Extract {
            requester.image_secret = data.secret.content().into_owned();
            requester.image =
                requester.embed(&clock::uuid_v7().into(), &requester.image_secret)?.value;
        }
        Ok(requester)
    }

    /// Sends one request, with its retries.
    pub fn send(&self, id: RecordId, due: Option<Instant>) -> Sample {
        // Generate the secret before the clock starts, to exclude that from the latency.
        let secret = match self.mode {
            LoadMode::Embed | LoadMode::Roundtrip => self.data.secret.content(),
            LoadMode::Extract | LoadMode::Commit => Cow::from(&self.image_secret),
        };
        let mut sample = Sample::new(id, due);
        sample.outcome = self.exchange(&mut sample, &secret).unwrap_or_else(|error| {
            let is_last = |server: &Server| Some(server.url()) == error.last.server();
            sample.server = self.client.servers().iter().position(is_last);
            sample.attempts = sample.attempts.max(error.attempts);
            Outcome::Failed { cause: error.last.to_string(), is_unknown: error.outcome_unknown }
        });
        sample.completed = clock::now();
        sample
    }

    fn exchange(&self, sample: &mut Sample, secret: &[u8]) -> Result<Outcome, RetryError> {
        let image = match self.mode {
            LoadMode::Commit => {
                let record = sample.add(self.client.commit(&sample.id))?;
                return Ok(Outcome::Committed(record.stego_sha256));
            }
            LoadMode::Embed => {
                return Ok(Outcome::Embedded(sample.add(self.embed(&sample.id, secret))?));
            }
            LoadMode::Roundtrip => &sample.add(self.embed(&sample.id, secret))?,
            LoadMode::Extract => &self.image,
        };
        let extracted =
            sample.add(self.client.extract_bytes(image, self.data.passphrase.as_deref()))?;
        if extracted == secret {
            return Ok(Outcome::Extracted);
        }
        let cause = "the extracted secret differs from the embedded one".to_owned();
        Ok(Outcome::Failed { cause, is_unknown: false })
    }

    fn embed(&self, id: &RecordId, secret: &[u8]) -> RetryResult<Vec<u8>> {
        let request = EmbedRequest {
            secret,
            cover: self.data.cover.as_deref(),
            passphrase: self.data.passphrase.as_deref(),
            method: self.data.method,
        };
        self.client.embed_image(id, &request)
    }
}
