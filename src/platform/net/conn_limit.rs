//! Limits concurrent streams, in total and per client IP address. Begin with
//! [`ConnLimiter::acquire`].

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;

use parking_lot::Mutex;

/// Counts open connections or streams. Clones share their counters.
#[derive(Debug, Clone)]
pub struct ConnLimiter {
    shared: Arc<LimiterState>,
}

#[derive(Debug)]
struct LimiterState {
    total_max: usize,
    per_client_max: usize,
    counts: Mutex<ConnCounts>,
}

#[derive(Debug, Default)]
struct ConnCounts {
    total: usize,
    by_client: HashMap<IpAddr, usize>,
}

/// Why a connection or stream is rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConnLimitError {
    /// The limit across all clients is reached.
    Total,
    /// This client has reached its own limit.
    PerClient,
}

/// A permit for one connection or stream, released on drop.
#[derive(Debug)]
pub struct ConnPermit {
    shared: Arc<LimiterState>,
    client: IpAddr,
}

impl ConnLimiter {
    /// Allows `total_max` connections or streams in total, and `per_client_max` per client.
    pub fn new(total_max: usize, per_client_max: usize) -> Self {
        let counts = Mutex::default();
        Self { shared: Arc::new(LimiterState { total_max, per_client_max, counts }) }
    }

    /// Acquires a permit for a connection or stream from `address`. It may exceed both limits by
    /// `reserve`.
    ///
    /// # Errors
    /// A limit is reached.
    pub fn acquire(&self, address: IpAddr, reserve: usize) -> Result<ConnPermit, ConnLimitError> {
        let client = client_key(address);
        let mut counts = self.shared.counts.lock();
        if counts.total >= self.shared.total_max + reserve {
            return Err(ConnLimitError::Total);
        }
        let count = counts.by_client.entry(client).or_default();
        if *count >= self.shared.per_client_max + reserve {
            return Err(ConnLimitError::PerClient);
        }
        *count += 1;
        counts.total += 1;
        Ok(ConnPermit { shared: Arc::clone(&self.shared), client })
    }
}

impl Drop for ConnPermit {
    fn drop(&mut self) {
        let mut counts = self.shared.counts.lock();
        counts.total -= 1;
        if let Some(count) = counts.by_client.get_mut(&self.client) {
            *count -= 1;
            // Remove empty entries: otherwise the map would grow with every new address.
            if *count == 0 {
                counts.by_client.remove(&self.client);
            }
        }
    }
}

/// Returns the key for per-client limits: the IPv4 address, or the /64 prefix of an IPv6 address.
/// One client can use a whole /64 network.
pub fn client_key(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => {
            let mut octets = address.octets();
            octets[8..].fill(0);
            IpAddr::from(octets)
        }
        address @ IpAddr::V4(_) => address,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ip(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    #[test]
    fn one_client_cannot_take_all_permits() {
        let limiter = ConnLimiter::new(3, 2);
        let (a, b, c) = (ip("10.0.0.1"), ip("10.0.0.2"), ip("10.0.0.3"));
        let first = limiter.acquire(a, 0).unwrap();
        let _second = limiter.acquire(a, 0).unwrap();
        assert_eq!(limiter.acquire(a, 0).unwrap_err(), ConnLimitError::PerClient);
        let third = limiter.acquire(b, 0).unwrap();
        assert_eq!(limiter.acquire(c, 0).unwrap_err(), ConnLimitError::Total);
        drop(first);
        assert!(limiter.acquire(a, 0).is_ok());
        drop(third);
        assert_eq!(limiter.shared.counts.lock().by_client.len(), 1);
    }

    #[test]
    fn clients_are_keyed_by_ipv6_prefix_or_ipv4_address() {
        let limiter = ConnLimiter::new(9, 1);
        let _own = limiter.acquire(ip("2001:db8:1:2:3::4"), 0).unwrap();
        assert_eq!(
            limiter.acquire(ip("2001:db8:1:2::9"), 0).unwrap_err(),
            ConnLimitError::PerClient
        );
        assert!(limiter.acquire(ip("2001:db8:1:3::9"), 0).is_ok());
        let _mapped = limiter.acquire(ip("::ffff:10.0.0.1"), 0).unwrap();
        assert_eq!(limiter.acquire(ip("10.0.0.1"), 0).unwrap_err(), ConnLimitError::PerClient);
    }
}
