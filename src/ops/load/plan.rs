//! The settings and input data of a load test.

use std::borrow::Cow;
use std::io;
use std::time::Duration;

use rand::RngExt as _;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom as _;
use stegcluster_types::Method;

use super::mix::RequestMix;
use crate::client::{EmbedRequest, RetryError};

/// The request mix, concurrency, rate and duration of a load test.
pub struct LoadPlan {
    pub mix: RequestMix,
    pub clients: usize,
    /// Requests per closed-loop client, excluding the warm-up. `None` means unlimited.
    pub requests: Option<u64>,
    /// Run time after the warm-up. `None` means unlimited, which an open loop does not allow.
    pub duration: Option<Duration>,
    /// The load starts with a warm-up of this length, whose requests are not counted.
    pub warm_up: Duration,
    /// Total requests per second of an open loop, or `None` for a closed loop.
    pub rate_rps: Option<f64>,
    /// Reads each result back through another server and compares it. This is not part of the
    /// latency.
    pub verify: bool,
    /// Size of the random secrets that are used if `corpus` has none.
    pub secret_bytes: usize,
    pub corpus: Corpus,
    pub seed: u64,
}

/// Why a load test could not start.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    #[error("no stego image to extract from: {0}")]
    Preparation(#[source] Box<RetryError>),
    #[error("an open loop needs a duration")]
    NoDuration,
    #[error("only {started} of {wanted} clients could be started: {cause}")]
    Threads { started: usize, wanted: usize, cause: io::Error },
}

/// The covers, secrets and options for embeds.
/// There is no `Debug`, which would show the passphrase.
#[derive(Default)]
pub struct Corpus {
    /// Covers to pick from at random. If empty, embeds use the default cover.
    pub covers: Vec<Vec<u8>>,
    /// Secrets to pick from at random. If empty, embeds use random bytes.
    pub secrets: Vec<Vec<u8>>,
    pub passphrase: Option<String>,
    /// The embedding method, or `None` to let the node choose.
    pub method: Option<Method>,
    /// LSBs to use per colour sample, or `None` to let the node choose.
    pub bits: Option<u8>,
}

impl Corpus {
    /// Picks a random secret, or generates `random_len` random bytes if there are none.
    pub(super) fn secret(&self, rng: &mut SmallRng, random_len: usize) -> Cow<'_, [u8]> {
        match self.secrets.choose(rng) {
            Some(secret) => Cow::Borrowed(secret),
            None => {
                let mut secret = vec![0; random_len];
                rng.fill(&mut secret[..]);
                Cow::Owned(secret)
            }
        }
    }

    /// Builds a request that embeds `secret` in a randomly picked cover.
    pub(super) fn embed<'a>(&'a self, secret: &'a [u8], rng: &mut SmallRng) -> EmbedRequest<'a> {
        EmbedRequest {
            secret,
            cover: self.covers.choose(rng).map(Vec::as_slice),
            passphrase: self.passphrase.as_deref(),
            method: self.method,
            bits: self.bits,
            ..EmbedRequest::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn corpus_takes_precedence_over_random_data() {
        let mut rng = crate::load::seeded_rng(1, 0);
        let empty = Corpus::default();
        let secret = empty.secret(&mut rng, 9);
        assert_eq!(secret.len(), 9);
        assert!(empty.embed(&secret, &mut rng).cover.is_none());
        let given = Corpus {
            covers: vec![b"a".to_vec(), b"b".to_vec()],
            secrets: vec![b"s".to_vec()],
            ..Corpus::default()
        };
        assert_eq!(&*given.secret(&mut rng, 9), b"s");
        let drawn: Vec<Option<&[u8]>> =
            (0..50).map(|_| given.embed(b"s", &mut rng).cover).collect();
        assert!(drawn.contains(&Some(b"a")) && drawn.contains(&Some(b"b")));
    }
}
