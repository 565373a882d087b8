//! Remembers which requests are in progress, so that a client can tell a long job from a request
//! that a proxy or a NAT has lost.

use std::collections::HashSet;

use http::HeaderMap;
use parking_lot::Mutex;
use stegcluster_api::codec::ATTEMPT;

/// The numbers in the header [`ATTEMPT`] of the requests in progress. There is at most one for each
/// connection.
#[derive(Default)]
pub(super) struct Attempts(Mutex<HashSet<u32>>);

/// Keeps a number in [`Attempts`] until it is dropped.
pub(super) struct AttemptGuard<'a> {
    attempts: &'a Attempts,
    number: u32,
}

impl Attempts {
    /// Adds the request with these `headers`, if it has a number.
    pub fn enter(&self, headers: &HeaderMap) -> Option<AttemptGuard<'_>> {
        let number = headers.get(ATTEMPT)?.to_str().ok()?.parse().ok()?;
        self.0.lock().insert(number);
        Some(AttemptGuard { attempts: self, number })
    }

    /// Returns those numbers of a list with commas that are in progress.
    pub fn among(&self, list: &str) -> Vec<u32> {
        let in_progress = self.0.lock();
        list.split(',').flat_map(str::parse).filter(|it| in_progress.contains(it)).collect()
    }
}

impl Drop for AttemptGuard<'_> {
    fn drop(&mut self) {
        self.attempts.0.lock().remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attempt_is_known_only_while_it_is_in_progress() {
        let attempts = Attempts::default();
        let headers = HeaderMap::from_iter([(ATTEMPT.parse().unwrap(), 7.into())]);
        let guard = attempts.enter(&headers);
        assert_eq!(attempts.among("3,7,x"), [7]);
        drop(guard);
        assert!(attempts.among("3,7").is_empty());
    }
}
