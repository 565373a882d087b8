//! Resolves `HOST:PORT` through a cache that the whole process shares. Begin with [`resolve`].
//!
//! Only the first use of a name waits for DNS. Later uses get the cached addresses immediately,
//! while a thread refreshes them. A failed lookup keeps the last good addresses (RFC 8767), so a
//! failover never depends on a name server.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use parking_lot::Mutex;
use stegcluster_api::limits::{DNS_ADDRESSES_MAX, DNS_NAMES_MAX, DNS_TIMEOUT};
use tokio::sync::watch;

use super::lookup::lookup;
use crate::clock::{self, Instant};

/// Refresh interval for a name in use. The system resolver does not report TTLs.
const REFRESH_AFTER: Duration = Duration::from_secs(10);
/// Shorter refresh interval when connecting: the previous connection may have failed because the
/// address changed.
const REFRESH_ON_CONNECT_AFTER: Duration = Duration::from_secs(1);
/// How long the preferred address may refuse connections before the other addresses are tried.
const REFUSING_MAX: Duration = Duration::from_secs(1);

static CACHE: Mutex<BTreeMap<String, watch::Sender<CacheEntry>>> = Mutex::new(BTreeMap::new());

/// Why a name has no address.
#[derive(Debug, Clone, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum DnsError {
    #[error("the DNS lookup of {host} has no response yet; check the name server")]
    Pending { host: String },
    #[error("the DNS lookup of {host} failed ({cause}); check the name and the name server")]
    Failed { host: String, cause: String },
}

/// The cached lookup state of one `HOST:PORT`.
#[derive(Default)]
struct CacheEntry {
    /// The result of the last successful lookup.
    addresses: Vec<SocketAddr>,
    /// Why the last lookup failed.
    failure: Option<String>,
    /// When the running lookup started.
    pending_since: Option<Instant>,
    /// When the last lookup ended.
    finished_at: Option<Instant>,
    /// The address that accepted the last connection.
    preferred: Option<SocketAddr>,
    /// When the preferred address started to refuse connections.
    refusing_since: Option<Instant>,
}

impl CacheEntry {
    /// Returns the addresses in the order in which to try them.
    fn result(&self, addr: &str) -> Result<Vec<SocketAddr>, DnsError> {
        if self.addresses.is_empty() {
            let host = addr.rsplit_once(':').map_or(addr, |(host, _)| host).to_owned();
            return Err(match self.failure.clone() {
                Some(cause) => DnsError::Failed { host, cause },
                None => DnsError::Pending { host },
            });
        }
        let mut addresses = self.addresses.clone();
        addresses.sort_by_key(|address| Some(*address) != self.preferred);
        Ok(addresses)
    }
}

/// Returns the addresses of `addr` (`HOST:PORT`), best first. Waits up to `timeout` if its first
/// lookup is still running. The lookup continues after that, so a later call can succeed.
///
/// # Errors
/// No lookup of this name has succeeded so far.
///
/// # Cancel safety
/// Safe: it only waits.
pub async fn resolve(addr: &str, timeout: Duration) -> Result<Vec<SocketAddr>, DnsError> {
    if let Ok(literal) = addr.parse() {
        return Ok(vec![literal]);
    }
    let mut entry = refreshed(addr, REFRESH_ON_CONNECT_AFTER).subscribe();
    let waited = entry.borrow().pending_since.map_or(Duration::ZERO, |since| since.elapsed());
    let timeout = timeout.min(DNS_TIMEOUT.saturating_sub(waited));
    // After a timeout, `result` reports that the lookup is pending.
    drop(tokio::time::timeout(timeout, entry.wait_for(|entry| entry.finished_at.is_some())).await);
    entry.borrow().result(addr)
}

/// Like [`resolve`], but never waits. Returns no address while none is known.
pub fn cached(addr: &str) -> Vec<SocketAddr> {
    match addr.parse() {
        Ok(literal) => vec![literal],
        Err(_) => refreshed(addr, REFRESH_AFTER).borrow().result(addr).unwrap_or_default(),
    }
}

/// Returns true if one address of `addr` is known to accept connections.
pub fn has_preferred(addr: &str) -> bool {
    entry(addr).borrow().preferred.is_some()
}

/// Sets the address to try first for `addr`. `None` clears the preference.
pub fn prefer(addr: &str, address: Option<SocketAddr>) {
    entry(addr).send_modify(|entry| (entry.preferred, entry.refusing_since) = (address, None));
}

/// Records that `address` refused a connection. Returns true if the caller should skip the peer's
/// other addresses.
///
/// That is the case for [`REFUSING_MAX`] after the last working address starts to refuse
/// connections, which indicates that the peer's process has exited.
pub(super) fn refusal_is_final(addr: &str, address: SocketAddr) -> bool {
    entry(addr).send_if_modified(|entry| {
        entry.preferred == Some(address)
            && entry.refusing_since.get_or_insert_with(clock::now).elapsed() < REFUSING_MAX
    })
}

fn entry(addr: &str) -> watch::Sender<CacheEntry> {
    let mut cache = CACHE.lock();
    if let Some(entry) = cache.get(addr) {
        return entry.clone();
    }
    if cache.len() >= DNS_NAMES_MAX {
        let last_lookup = |entry: &CacheEntry| entry.pending_since.or(entry.finished_at);
        let oldest = cache.iter().min_by_key(|(_, entry)| last_lookup(&entry.borrow()));
        if let Some(name) = oldest.map(|(name, _)| name.clone()) {
            cache.remove(&name);
        }
    }
    cache.entry(addr.to_owned()).or_default().clone()
}

/// Returns the entry of `addr`. Starts a lookup if none is running and the last one is older than
/// `age_max`.
fn refreshed(addr: &str, age_max: Duration) -> watch::Sender<CacheEntry> {
    let entry = entry(addr);
    let is_due = entry.send_if_modified(|entry| {
        let is_due = entry.pending_since.is_none()
            && entry.finished_at.is_none_or(|at| at.elapsed() >= age_max);
        if is_due {
            entry.pending_since = Some(clock::now());
        }
        is_due
    });
    if is_due {
        let name = addr.to_owned();
        let shared = entry.clone();
        let refresh = move || {
            finish(&name, &shared, lookup(&name).map(|found| interleave(found.into_iter())));
        };
        // Use a detached thread: a runtime would wait for a hanging lookup when the node stops.
        if let Err(error) = std::thread::Builder::new().name("dns".into()).spawn(refresh) {
            finish(addr, &entry, Err(error));
        }
    }
    entry
}

/// Stores the result of a lookup. Logs when lookups begin to fail, and when they work again.
fn finish(addr: &str, entry: &watch::Sender<CacheEntry>, result: io::Result<Vec<SocketAddr>>) {
    let was_failing = entry.borrow().failure.is_some();
    match &result {
        Ok(addresses) if was_failing => tracing::info!(addr, ?addresses, "DNS lookups work again"),
        Err(cause) if !was_failing => {
            let still_using = entry.borrow().addresses.clone();
            tracing::warn!(addr, %cause, ?still_using, "a DNS lookup failed");
        }
        _ => {}
    }
    entry.send_modify(|entry| {
        entry.pending_since = None;
        entry.finished_at = Some(clock::now());
        entry.failure = result.as_ref().err().map(ToString::to_string);
        if let Ok(addresses) = result {
            entry.preferred = entry.preferred.filter(|address| addresses.contains(address));
            entry.addresses = addresses;
        }
    });
}

/// Alternates between IPv6 and IPv4, and otherwise keeps the system's order (RFC 8305 section 4).
fn interleave(addresses: impl Iterator<Item = SocketAddr>) -> Vec<SocketAddr> {
    let mut ipv4_count = 0;
    let mut ipv6_count = 0;
    let mut ranked: Vec<(usize, SocketAddr)> = addresses
        .map(|address| {
            let count = if address.is_ipv6() { &mut ipv6_count } else { &mut ipv4_count };
            *count += 1;
            (*count, address)
        })
        .collect();
    ranked.sort_by_key(|(rank, _)| *rank);
    ranked.into_iter().map(|(_, address)| address).take(DNS_ADDRESSES_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn address_families_alternate() {
        let [a, b, c] = ["[fd00::1]:1", "[fd00::2]:1", "10.0.0.1:1"].map(|a| a.parse().unwrap());
        assert_eq!(interleave([a, b, c].into_iter()), [a, c, b]);
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_recent_refusal_by_the_preferred_address_is_final() {
        let [v6, v4] = ["[fd00::1]:1", "10.0.0.1:1"].map(|a| a.parse().unwrap());
        prefer("refusing.test:1", Some(v4));
        assert!(!refusal_is_final("refusing.test:1", v6));
        assert!(refusal_is_final("refusing.test:1", v4));
        tokio::time::advance(REFUSING_MAX).await;
        assert!(!refusal_is_final("refusing.test:1", v4));
    }
}
