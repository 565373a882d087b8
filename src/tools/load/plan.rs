//! The settings of a load, and what its clients send: the covers and secrets that the user gave, or
//! random bytes.

use std::borrow::Cow;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use rand::RngExt as _;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom as _;

use super::mix::Mix;
use crate::clock;
use crate::ident::RecordId;
use crate::record::Method;
use crate::tools::client::{CallError, EmbedRequest};

/// The requests of a load: which kinds, how many and how fast.
#[derive(Clone)]
pub struct LoadPlan {
    pub mix: Mix,
    pub clients: usize,
    /// How many requests each client of a closed loop makes, without the warm-up. `None`: until
    /// stopped.
    pub requests: Option<u64>,
    /// How long the load runs after the warm-up. `None`: no limit. An open loop needs a limit.
    pub duration: Option<Duration>,
    /// The load starts with a warm-up of this length, whose requests are not counted.
    pub warm_up: Duration,
    /// `Some`: an open loop with this many requests a second from all clients together. `None`: a
    /// closed loop.
    pub rate_rps: Option<f64>,
    /// True: each client sends every request to its own server first, as behind a load balancer.
    /// False: requests are spread over all servers, and busy ones are avoided.
    pub sticky: bool,
    /// Reads each result back through another server and compares it. This is not part of the
    /// latency.
    pub verify: bool,
    /// Size of the random secrets that are used if `material` has none.
    pub secret_bytes: usize,
    pub material: Material,
    pub seed: u64,
    /// All record ids of this load begin with this prefix. No other load may use the same prefix.
    pub id_prefix: String,
}

/// Why the load could not begin.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    #[error("no stego picture to extract from: {0}")]
    Preparation(#[source] Box<CallError>),
    #[error("record ids cannot begin with {0:?}")]
    Prefix(String),
    #[error("an open loop needs a duration")]
    Endless,
    #[error("only {started} of {wanted} clients could be started: {cause}")]
    Threads { started: usize, wanted: usize, cause: io::Error },
}

impl LoadPlan {
    /// Returns the id of a client's request. It is unique within the load's prefix.
    pub(super) fn record_id(&self, client: usize, sequence: u64) -> Result<RecordId, LoadError> {
        let text = format!("{}-{client:03}-{sequence:07}", self.id_prefix);
        text.parse().map_err(|_| LoadError::Prefix(self.id_prefix.clone()))
    }
}

/// Returns a new unique prefix. Prefixes sort by time.
pub fn fresh_prefix(word: &str) -> String {
    format!("{word}-{}", clock::fresh_time_ordered_uuid().simple())
}

/// The covers, secrets and options for embeds. Cheap to clone, because clones share the bytes.
/// There is no `Debug`, which would show the passphrase.
#[derive(Clone, Default)]
pub struct Material {
    /// Each embed uses a random one of these. If empty, the node's own cover is used.
    pub covers: Arc<Vec<Vec<u8>>>,
    /// Each embed uses a random one of these. If empty, the secret is new random bytes.
    pub secrets: Arc<Vec<Vec<u8>>>,
    pub passphrase: Option<String>,
    /// `None`: the node's choice.
    pub method: Option<Method>,
    /// Low bits of each colour sample to use; `None`: the node's choice.
    pub bits: Option<u8>,
}

impl Material {
    /// Returns a random one of the given secrets, or `made_up_bytes` random bytes if there are
    /// none.
    pub(super) fn secret(&self, random: &mut SmallRng, made_up_bytes: usize) -> Cow<'_, [u8]> {
        match self.secrets.choose(random) {
            Some(secret) => Cow::Borrowed(secret),
            None => {
                let mut secret = vec![0; made_up_bytes];
                random.fill(&mut secret[..]);
                Cow::Owned(secret)
            }
        }
    }

    /// Returns the request that hides `secret` in a random one of the given covers.
    pub(super) fn embed<'a>(&'a self, secret: &'a [u8], random: &mut SmallRng) -> EmbedRequest<'a> {
        EmbedRequest {
            secret,
            cover: self.covers.choose(random).map(Vec::as_slice),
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
    fn what_was_given_goes_before_what_is_made_up() {
        let mut random = crate::tools::load::seeded_rng(1, 0);
        let nothing = Material::default();
        let secret = nothing.secret(&mut random, 9);
        assert_eq!(secret.len(), 9);
        assert!(nothing.embed(&secret, &mut random).cover.is_none());
        let given = Material {
            covers: Arc::new(vec![b"a".to_vec(), b"b".to_vec()]),
            secrets: Arc::new(vec![b"s".to_vec()]),
            ..Material::default()
        };
        assert_eq!(&*given.secret(&mut random, 9), b"s");
        let drawn: Vec<Option<&[u8]>> =
            (0..50).map(|_| given.embed(b"s", &mut random).cover).collect();
        assert!(drawn.contains(&Some(b"a")) && drawn.contains(&Some(b"b")));
    }
}
