//! Limits the connections of a port, or its streams.
//!
//! One address gets half of them, and all other machines together get three quarters. So one
//! attacker shuts out no other client or peer, and several do not shut out the node's own machine.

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
    counts: Mutex<ConnCounts>,
}

#[derive(Debug, Default)]
struct ConnCounts {
    total: usize,
    /// The part of `total` that other machines have.
    remote: usize,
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
    /// `None` for the own machine.
    client: Option<IpAddr>,
}

impl ConnLimiter {
    /// Allows `total_max` connections or streams.
    pub fn new(total_max: usize) -> Self {
        Self { shared: Arc::new(LimiterState { total_max, counts: Mutex::default() }) }
    }

    /// Acquires a permit for a connection or stream from the `remote` address, or else from the own
    /// machine.
    pub fn acquire(&self, remote: Option<IpAddr>) -> Result<ConnPermit, ConnLimitError> {
        let total_max = self.shared.total_max;
        let mut counts = self.shared.counts.lock();
        if counts.total >= total_max {
            return Err(ConnLimitError::Total);
        }
        if let Some(client) = remote {
            if counts.by_client.get(&client).is_some_and(|count| *count >= total_max / 2) {
                return Err(ConnLimitError::PerClient);
            }
            if counts.remote >= total_max - total_max / 4 {
                return Err(ConnLimitError::Total);
            }
            *counts.by_client.entry(client).or_default() += 1;
            counts.remote += 1;
        }
        counts.total += 1;
        Ok(ConnPermit { shared: Arc::clone(&self.shared), client: remote })
    }
}

impl Drop for ConnPermit {
    fn drop(&mut self) {
        let mut counts = self.shared.counts.lock();
        counts.total -= 1;
        let Some(client) = self.client else { return };
        counts.remote -= 1;
        if let Some(count) = counts.by_client.get_mut(&client) {
            *count -= 1;
            // Remove empty entries: otherwise the map would grow with every new address.
            if *count == 0 {
                counts.by_client.remove(&client);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn acquire(limiter: &ConnLimiter, address: &str) -> Result<ConnPermit, ConnLimitError> {
        limiter.acquire(Some(address.parse().unwrap()))
    }

    #[test]
    fn one_address_gets_half_and_all_of_them_three_quarters() {
        let limiter = ConnLimiter::new(4);
        let first = [(); 2].map(|()| acquire(&limiter, "10.0.0.1").unwrap());
        assert_eq!(acquire(&limiter, "10.0.0.1").unwrap_err(), ConnLimitError::PerClient);
        let _second = acquire(&limiter, "10.0.0.2").unwrap();
        assert_eq!(acquire(&limiter, "10.0.0.3").unwrap_err(), ConnLimitError::Total);
        let _own = limiter.acquire(None).unwrap();
        assert_eq!(limiter.acquire(None).unwrap_err(), ConnLimitError::Total);
        drop(first);
        assert_eq!(limiter.shared.counts.lock().by_client.len(), 1);
        assert!(acquire(&limiter, "10.0.0.1").is_ok());
    }
}
