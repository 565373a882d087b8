//! Extends every timeout of a [`Link`] by the measured round-trip time, so that callers need to
//! allow only for the peer's own work. `round_trip` has the estimator.

use std::time::Duration;

use bytes::Bytes;
use http::Method;
use serde::Serialize;
use serde::de::DeserializeOwned;
use stegcluster_platform::clock;

use super::link::{Lane, Link, Links};
use super::message_log::MessageLine;
use super::round_trip::{RTO_MAX, RoundTrip};
use super::{PROBE, PeerError, ROUND_TRIPS_PER_REQUEST};

/// A hedged request is repeated after this many round-trip times, but not before the minimum.
const HEDGE_ROUND_TRIPS: f64 = 1.5;
const HEDGE_DELAY_MIN: Duration = Duration::from_millis(100);

impl Links {
    /// Returns the measurements of the link to the Raft address `addr`, if there are any.
    pub fn round_trip(&self, addr: &str) -> Option<RoundTrip> {
        self.round_trips.lock().get(addr)?.estimator.estimate(clock::now())
    }

    /// Returns the smoothed round trip to the Raft address `addr`, or zero if nothing was measured.
    pub(super) fn usual_round_trip(&self, addr: &str) -> Duration {
        self.round_trip(addr).unwrap_or_default().smoothed
    }

    /// Returns half of the usual round trip to the Raft address `addr`, or zero if it is unknown.
    pub fn one_way_delay(&self, addr: &str) -> Duration {
        self.usual_round_trip(addr) / 2
    }

    /// Returns the RTO of the slowest link.
    pub fn rto_max(&self) -> Duration {
        let now = clock::now();
        let peers = self.round_trips.lock();
        let estimates = peers.values().filter_map(|peer| peer.estimator.estimate(now));
        estimates.map(|estimate| estimate.rto).max().unwrap_or_default()
    }

    /// Returns `timeout`, plus the time that a request may spend on the slowest link.
    pub fn extended(&self, timeout: Duration) -> Duration {
        timeout + self.rto_max() * ROUND_TRIPS_PER_REQUEST
    }
}

impl Link {
    /// Returns the RTO of this link, or zero if nothing was measured yet.
    pub fn rto(&self) -> Duration {
        self.links.round_trip(self.addr()).map_or(Duration::ZERO, |estimate| estimate.rto)
    }

    /// Returns half of this link's usual round trip, or zero if nothing was measured yet.
    pub fn one_way_delay(&self) -> Duration {
        self.links.one_way_delay(self.addr())
    }

    /// Raises the RTO of this link to at least `rto`. It shrinks again as after a slow sample.
    pub fn raise_rto(&self, rto: Duration) {
        let mut peers = self.links.round_trips.lock();
        peers.entry(self.addr().to_owned()).or_default().estimator.raise(rto, clock::now());
    }

    /// Returns `timeout`, plus the time that a request may spend on this link.
    pub fn extended(&self, timeout: Duration) -> Duration {
        timeout + self.rto() * ROUND_TRIPS_PER_REQUEST
    }

    /// Runs `rpc` for at most the [extended](Self::extended) `timeout`. If the RTO grows meanwhile,
    /// so does the limit.
    ///
    /// # Errors
    /// [`PeerError::Timeout`], [`PeerError::Unreachable`] if either end gets a new address, or the
    /// error of `rpc`.
    pub async fn with_timeout<T>(
        &self,
        timeout: Duration,
        rpc: impl Future<Output = Result<T, PeerError>>,
    ) -> Result<T, PeerError> {
        let started = clock::now();
        let mut rpc = std::pin::pin!(async {
            tokio::select! {
                biased;
                result = rpc => result,
                error = self.wait_for_move() => Err(error),
            }
        });
        let mut limit = timeout;
        loop {
            if let Ok(result) = tokio::time::timeout_at(started + limit, &mut rpc).await {
                return result;
            }
            let extended = self.extended(timeout);
            if extended <= started.elapsed() {
                self.measure_in_background();
                return Err(self.timeout_error(limit));
            }
            limit = extended;
        }
    }

    /// Like [`Link::call`], but sends an idempotent request again on another connection if the
    /// response is late (Dean and Barroso, The Tail at Scale, 2013). That is faster than TCP's
    /// retransmission of a lost packet.
    ///
    /// The first request continues if the second one wins, or if the caller gives up. Cancelling it
    /// would close the connection that the next request on this lane needs.
    ///
    /// # Errors
    /// The error of the first request.
    pub async fn call_hedged<Q: Serialize, A: DeserializeOwned + Send + 'static>(
        &self,
        path: &'static str,
        body: &Q,
        timeout: Duration,
    ) -> Result<A, PeerError> {
        let json = self.encode(body)?;
        let link = self.clone();
        let first_json = json.clone();
        let first = self.rt().spawn("hedged", async move {
            link.until_stop(link.call_encoded(path, first_json, timeout)).await
        });
        let round_trip = self.links.usual_round_trip(self.addr());
        let hedge = async {
            tokio::time::sleep(round_trip.mul_f64(HEDGE_ROUND_TRIPS).max(HEDGE_DELAY_MIN)).await;
            self.on_lane(Lane::Background).call_encoded(path, json, timeout).await
        };
        tokio::select! {
            biased;
            result = first => result.unwrap_or_else(|_| Err(self.stopping_error())),
            Ok(response) = hedge => Ok(response),
        }
    }

    /// Runs `rpc` until it ends or this node stops. For requests that have a task of their own.
    pub async fn until_stop<T>(
        &self,
        rpc: impl Future<Output = Result<T, PeerError>>,
    ) -> Result<T, PeerError> {
        let result = self.rt().token().run_until_cancelled(rpc).await;
        result.unwrap_or_else(|| Err(self.stopping_error()))
    }

    /// Records the round trip of a request that was sent at `sent`, on an open connection.
    pub(super) fn record_round_trip(&self, sent: clock::Instant) {
        let mut peers = self.links.round_trips.lock();
        peers.entry(self.addr().to_owned()).or_default().estimator.record(sent, clock::now());
    }

    /// Sends one probe with a long timeout, unless one is in flight. If all requests time out, they
    /// give no sample, and the timeouts could never grow.
    pub(super) fn measure_in_background(&self) {
        let mut peers = self.links.round_trips.lock();
        let peer = peers.entry(self.addr().to_owned()).or_default();
        if std::mem::replace(&mut peer.is_measuring, true) {
            return;
        }
        drop(peers);
        let link = self.on_lane(Lane::Measurement);
        self.rt().spawn_until_stop("measurement", async move {
            let json = Bytes::from_static(b"null");
            let mut line = MessageLine::begin(link.log(), PROBE, &json);
            let probe = link.send_bytes(Method::POST, PROBE, json);
            // Any response is a sample, even a rejection.
            let result = tokio::time::timeout(RTO_MAX, probe).await;
            let result = result.unwrap_or_else(|_| Err(link.timeout_error(RTO_MAX)));
            if let Ok(response) = &result {
                line.respond(response.status(), b"");
            }
            line.end(&result);
            if let Some(peer) = link.links.round_trips.lock().get_mut(link.addr()) {
                peer.is_measuring = false;
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU32, Ordering};

    use stegcluster_platform::net::faults::FaultGate;
    use stegcluster_platform::rt::RaftRt;

    use super::*;
    use crate::peer::envelope::LocalPeer;
    use crate::peer::routes::{Access, Routes};
    use crate::peer::testing;

    #[tokio::test]
    async fn hedged_request_succeeds_although_the_first_one_is_lost() {
        let rt = RaftRt::new(tokio::runtime::Handle::current());
        let requests = Arc::new(AtomicU32::new(0));
        let mut routes = Routes::default();
        routes.json("/count", Access::Joiners, move |_, (): ()| async move {
            match requests.fetch_add(1, Ordering::Relaxed) {
                0 => std::future::pending().await,
                earlier => Ok(earlier),
            }
        });
        let (addr, _stop) =
            testing::serve(&rt, routes, LocalPeer::new("n2".parse().unwrap())).await;
        let links = Links::new(rt, LocalPeer::new("n1".parse().unwrap()), FaultGate::default());
        let link = links.to(addr, Lane::Raft);
        let earlier: u32 = link.call_hedged("/count", &(), Duration::from_secs(60)).await.unwrap();
        assert_eq!(earlier, 1);
    }
}
