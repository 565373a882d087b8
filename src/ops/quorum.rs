//! Checks that a cluster has a quorum, so that a command can fail early and say why.

use std::time::Duration;

use stegcluster_api::codec::Consistency;
use stegcluster_api::filter::RecordFilter;
use stegcluster_api::limits::READ_TIMEOUT;

use crate::client::{Client, ClientError, RetryPolicy, Servers, SlowRequestHook, StopSignal};

/// Total timeout of [`require`]. Long enough for two attempts that each wait for a leader.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(12);

/// Checks for a quorum with a linearizable read. Ignores all other errors. `on_slow_request` is
/// called if the read is slow.
pub fn require(
    servers: &Servers,
    stop: &StopSignal,
    on_slow_request: SlowRequestHook,
) -> Result<(), ClientError> {
    let policy = RetryPolicy {
        total_timeout: QUORUM_TIMEOUT,
        outage_timeout: Some(READ_TIMEOUT),
        ..RetryPolicy::default()
    };
    let client =
        Client::new(servers.clone(), policy, stop.clone()).on_slow_request(on_slow_request);
    let read = client.records(&RecordFilter::default(), None, 1, Consistency::Linearizable);
    match read.map_err(|error| error.last) {
        Err(error @ ClientError::NoQuorum { .. }) => Err(error),
        _ => Ok(()),
    }
}
