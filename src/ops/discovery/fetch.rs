//! Fetches the status of several servers at once, with timeouts that suit the network.

use std::time::Duration;

use itertools::Itertools as _;
use stegcluster_platform::clock;

use crate::client::{Client, RetryPolicy, SLOW_ROUND_TRIP, Server, Servers, StopSignal};
use crate::health::StatusResult;

/// The default timeout of one status request.
pub const STATUS_TIMEOUT: Duration = Duration::from_secs(1);
/// Time that a node needs to detect an unresponsive peer after a status request.
pub const STATUS_DELAY: Duration = Duration::from_millis(700);
/// The timeout for a node that must respond before a fault can be injected. While visitors download
/// or upload over the same hotspot, a request waits for more than a second.
pub(crate) const CONGESTED_STATUS_TIMEOUT: Duration = Duration::from_secs(8);
/// How long to wait for a node that is still starting.
pub(crate) const STARTUP_TIMEOUT: Duration = Duration::from_secs(3);
pub(crate) const STARTUP_POLL: Duration = Duration::from_millis(100);
/// Hardly any round trip exceeds the mean by this many mean deviations (K in RFC 6298).
const RTO_VARIATIONS: f64 = 4.0;

/// Fetches the status of all `servers` concurrently, whichever cluster each belongs to.
pub(crate) fn fetch_statuses(
    servers: Option<Servers>,
    timeout: Duration,
) -> Vec<(Server, StatusResult)> {
    let Some(servers) = servers else { return Vec::new() };
    let policy = RetryPolicy { connect_timeout: timeout / 2, ..RetryPolicy::default() };
    let client = Client::new(servers.in_cluster(None), policy, StopSignal::new());
    client.servers().iter().cloned().zip(client.statuses(timeout)).collect()
}

/// Fetches the status of all `seeds`. Also returns them with timeouts that suit the network.
pub(crate) fn fetch_from_seeds(
    seeds: Servers,
    timeout: Duration,
) -> (Servers, Vec<(Server, StatusResult)>) {
    let fetch = |seeds: Servers| {
        let started = clock::now();
        let responses = fetch_statuses(Some(seeds.clone()), timeout);
        (seeds.with_round_trip(round_trip(&responses, started.elapsed())), responses)
    };
    let (seeds, responses) = fetch(seeds);
    if may_be_slow_link(&responses) {
        fetch(seeds.with_round_trip(SLOW_ROUND_TRIP))
    } else {
        (seeds, responses)
    }
}

/// Returns true if no server responded, and some connection timed out.
fn may_be_slow_link(responses: &[(Server, StatusResult)]) -> bool {
    let errors = responses.iter().filter_map(|(_, response)| response.as_ref().err()).collect_vec();
    errors.len() == responses.len() && errors.iter().any(|error| error.is_connect_timeout())
}

/// Estimates the longest round trip to the nodes, from `responses` that took `elapsed` to fetch.
/// This host often runs a node itself, so the links between the nodes count too.
pub(crate) fn round_trip(responses: &[(Server, StatusResult)], elapsed: Duration) -> Duration {
    let statuses = responses.iter().filter_map(|(_, response)| response.as_ref().ok());
    let peers = statuses.clone().flat_map(|status| &status.nodes).filter(|node| node.responds);
    let between_nodes = peers.filter_map(|node| node.link).filter_map(|link| {
        Duration::try_from_secs_f64((link.srtt_ms + RTO_VARIATIONS * link.rttvar_ms) / 1000.0).ok()
    });
    // One round trip for the connection, and one for the request.
    let own = (statuses.count() == responses.len()).then_some(elapsed / 2);
    between_nodes.chain(own).max().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use stegcluster_api::cluster::ClusterStatus;

    use super::*;
    use crate::client::{ClientError, TransportError};

    #[test]
    fn only_connect_timeouts_without_any_response_suggest_a_slow_link() {
        let server: Server = "10.0.0.1:8081".parse().unwrap();
        let failed = |cause| {
            let error = ClientError::NotSent { server: server.to_string(), cause };
            (server.clone(), Err(error))
        };
        let timed_out = || failed(TransportError::ConnectTimeout);
        assert!(may_be_slow_link(&[failed(TransportError::Refused), timed_out()]));
        assert!(!may_be_slow_link(&[failed(TransportError::Refused)]));
        assert!(!may_be_slow_link(&[(server.clone(), Ok(ClusterStatus::default())), timed_out()]));
    }
}
