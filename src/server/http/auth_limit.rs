//! Rate-limits failed authentication, with a leaky bucket per IP address.
//!
//! A valid token never gets here, because many clients may share an address. So the limit reports
//! guesses and makes a misconfigured client back off, but only a token's length resists guessing.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use parking_lot::Mutex;
use stegcluster_api::limits::{AUTH_ADDRESSES_MAX, AUTH_FAILURES_MAX, AUTH_RETRY_INTERVAL};
use stegcluster_platform::clock::{self, Instant};
use stegcluster_platform::net::conn_limit::client_key;
use stegcluster_platform::net::rejections::RejectionLog;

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
}

impl AuthLimiter {
    /// Records an invalid token.
    ///
    /// # Errors
    /// Returns the backoff if the address is rate-limited.
    pub fn record_failure(&self, from: IpAddr) -> Result<(), Duration> {
        let now = clock::now();
        let mut buckets = self.buckets.lock();
        let mut from = client_key(from);
        if buckets.len() >= AUTH_ADDRESSES_MAX && !buckets.contains_key(&from) {
            buckets.retain(|_, bucket| bucket.empty_at > now);
            if buckets.len() >= AUTH_ADDRESSES_MAX {
                from = OVERFLOW_ADDR;
            }
        }
        let bucket = buckets.entry(from).or_insert(Bucket { empty_at: now });
        let capacity = AUTH_RETRY_INTERVAL * AUTH_FAILURES_MAX;
        let level = bucket.empty_at.saturating_duration_since(now) + AUTH_RETRY_INTERVAL;
        if level > capacity {
            return Err(level - capacity);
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
    use super::*;

    #[test]
    fn client_with_wrong_tokens_waits_and_others_do_not() {
        let limiter = AuthLimiter::default();
        let ip = |text: &str| text.parse::<IpAddr>().unwrap();
        let (attacker, other) = (ip("10.0.0.1"), ip("10.0.0.2"));
        for _ in 0..AUTH_FAILURES_MAX {
            limiter.record_failure(attacker).unwrap();
        }
        let backoff = limiter.record_failure(attacker).unwrap_err();
        assert!(backoff <= AUTH_RETRY_INTERVAL && !backoff.is_zero(), "{backoff:?}");
        limiter.record_failure(other).unwrap();
    }
}
