//! Rate-limits failed authentication, with a leaky bucket per IP address.

use std::collections::{BTreeSet, HashMap};
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use parking_lot::Mutex;
use stegcluster_api::ident::TokenName;
use stegcluster_api::limits::{AUTH_ADDRESSES_MAX, AUTH_FAILURES_MAX, AUTH_RETRY_INTERVAL};
use stegcluster_host::auth::access::Principal;
use stegcluster_host::clock::{self, Instant};
use stegcluster_host::net::conn_limit::client_key;
use stegcluster_host::net::rejections::RejectionLog;

/// Key of the bucket shared by all clients beyond the first [`AUTH_ADDRESSES_MAX`].
const OVERFLOW_ADDR: IpAddr = IpAddr::V4(Ipv4Addr::UNSPECIFIED);

/// Tracks authentication failures per IP address.
#[derive(Debug, Default)]
pub struct AuthLimiter {
    buckets: Mutex<HashMap<IpAddr, Bucket>>,
    rejections: RejectionLog,
}

#[derive(Debug)]
struct Bucket {
    /// When the bucket will be empty. Each failure adds [`AUTH_RETRY_INTERVAL`].
    empty_at: Instant,
    /// Tokens that this address has used successfully. They bypass the limit, so that an attacker
    /// cannot lock out other users of a shared address.
    valid_tokens: BTreeSet<Option<TokenName>>,
}

impl AuthLimiter {
    /// Records an authentication attempt. `principal` is `None` if the token was invalid.
    ///
    /// # Errors
    /// Returns the backoff if the address is rate-limited. The caller must then not reveal whether
    /// the token was valid.
    pub fn check(&self, from: IpAddr, principal: Option<&Principal>) -> Result<(), Duration> {
        let now = clock::now();
        let mut buckets = self.buckets.lock();
        let mut from = client_key(from);
        if buckets.len() >= AUTH_ADDRESSES_MAX && !buckets.contains_key(&from) {
            buckets.retain(|_, bucket| bucket.empty_at > now);
            if buckets.len() >= AUTH_ADDRESSES_MAX {
                from = OVERFLOW_ADDR;
            }
        }
        let fresh = || Bucket { empty_at: now, valid_tokens: BTreeSet::new() };
        let bucket = buckets.entry(from).or_insert_with(fresh);
        if principal.is_some_and(|principal| bucket.valid_tokens.contains(&principal.name)) {
            return Ok(());
        }
        let capacity = AUTH_RETRY_INTERVAL * AUTH_FAILURES_MAX;
        let level = bucket.empty_at.saturating_duration_since(now) + AUTH_RETRY_INTERVAL;
        if level > capacity {
            return Err(level - capacity);
        }
        if let Some(principal) = principal {
            bucket.valid_tokens.insert(principal.name.clone());
            return Ok(());
        }
        bucket.empty_at = now + level;
        if level + AUTH_RETRY_INTERVAL > capacity
            && let Some(suppressed) = self.rejections.count()
        {
            tracing::warn!(
                client = %from, suppressed,
                "rate-limiting an address after too many invalid tokens"
            );
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use stegcluster_host::auth::access::Role;

    use super::*;

    #[test]
    fn client_with_wrong_tokens_waits_and_others_do_not() {
        let limiter = AuthLimiter::default();
        let ip = |text: &str| text.parse::<IpAddr>().unwrap();
        let (attacker, other) = (ip("10.0.0.1"), ip("10.0.0.2"));
        let principal = |name: &str| Principal { role: Role::Read, name: name.parse().ok() };
        let (known, unknown) = (principal("known"), principal("unknown"));
        limiter.check(attacker, Some(&known)).unwrap();
        for _ in 0..AUTH_FAILURES_MAX {
            limiter.check(attacker, None).unwrap();
        }
        let backoff = limiter.check(attacker, None).unwrap_err();
        assert!(backoff <= AUTH_RETRY_INTERVAL && !backoff.is_zero(), "{backoff:?}");
        assert!(limiter.check(attacker, Some(&unknown)).is_err(), "revealed a valid token");
        limiter.check(attacker, Some(&known)).unwrap();
        limiter.check(other, None).unwrap();
        limiter.check(other, Some(&unknown)).unwrap();
    }
}
