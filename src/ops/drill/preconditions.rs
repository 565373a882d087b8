//! Checks that a cluster is ready for a fault, and chooses the nodes to watch.

use stegcluster_api::cluster::ClusterStatus;
use stegcluster_platform::clock;
use stegcluster_platform::rt::sleep_blocking;

use crate::client::{Servers, SlowRequestHook, StopSignal, absence_advice};
use crate::discovery::cluster::Cluster;
use crate::discovery::error::DiscoveryError;
use crate::discovery::fetch::{
    CONGESTED_STATUS_TIMEOUT, STARTUP_POLL, STARTUP_TIMEOUT, STATUS_TIMEOUT, fetch_statuses,
    round_trip,
};
use crate::health;
use crate::quorum;

impl Cluster {
    /// Refreshes the cluster before fault injection. Waits briefly for voters that are catching up.
    /// `on_slow_request` is called if the quorum check is slow.
    ///
    /// # Errors
    /// The cluster does not respond, has no quorum, or has members that must not get the token.
    pub fn ready_for_faults(
        &self,
        on_slow_request: SlowRequestHook,
    ) -> Result<Self, DiscoveryError> {
        self.require_all_members()?;
        let sources = self.members().filter_or_all(|server| self.is_source(server));
        let relays = self.relays();
        let sources = self.with_tokens_of(&self.readable(&sources, &relays), relays);
        quorum::require(&sources, &StopSignal::new(), on_slow_request)?;
        let started = clock::now();
        loop {
            // Refresh, because a node may have failed or restarted since discovery.
            let current = self.refresh(STATUS_TIMEOUT).settled(STATUS_TIMEOUT);
            let status = current.status()?;
            // After an election or a restart, `can_lose` ignores each voter until that voter has
            // acknowledged a log entry.
            let is_catching_up =
                status.can_lose == 0 && current.nodes.len() > status.nodes.len() / 2 + 1;
            if !is_catching_up || started.elapsed() >= STARTUP_TIMEOUT {
                return Ok(current);
            }
            sleep_blocking(STARTUP_POLL);
        }
    }

    /// Returns the healthy voters, which `kill-leader` and `failover-drill` must observe.
    ///
    /// # Errors
    /// The cluster would lose its quorum and `allow_outage` is false, this host cannot reach a
    /// voter, or the user has no admin token.
    pub fn fault_targets(&self, allow_outage: bool) -> Result<Servers, DiscoveryError> {
        let status = self.status()?;
        let voters = status.nodes.iter().filter(|node| node.voter);
        let (healthy, unhealthy): (Vec<_>, Vec<_>) = voters.partition(|node| node.healthy);
        if status.can_lose == 0 && !allow_outage {
            let names = itertools::join(unhealthy.iter().map(|node| &node.id), ", ");
            let advice = match unhealthy.is_empty() {
                true if healthy.len() > 2 => "to see why, run `stegcluster status`".to_owned(),
                true => "add nodes, or use --allow-outage".to_owned(),
                false if unhealthy.iter().all(|node| node.is_catching_up()) => {
                    format!("wait for {names} to catch up: run `stegcluster status --wait`")
                }
                false => absence_advice(status, &unhealthy),
            };
            return Err(DiscoveryError::WouldLoseQuorum { advice });
        }
        let relays = self.relays();
        if relays.is_empty() && self.responders().all(|it| self.seeds.token_for(it).is_none()) {
            return Err(self.explain_missing_socket(DiscoveryError::NoAdminToken));
        }
        // Prefer a node's own address, because a seed may be a load balancer.
        let own = healthy.iter().filter_map(|node| self.address(node));
        // Without a local node, a trusted seed is the only way for admin requests.
        let own = self.seeds.with_list(own.filter(|it| it.is_trusted() || !relays.is_empty()));
        let started = clock::now();
        let own = fetch_statuses(own, CONGESTED_STATUS_TIMEOUT);
        let round_trip = round_trip(&own, started.elapsed());
        let cause = own.iter().find_map(|(_, status)| status.as_ref().err());
        let own = own.iter().filter_map(|(server, status)| Some((server, status.as_ref().ok()?)));
        let all = own.chain(self.nodes.iter().map(|(server, status)| (server, status)));
        let mut servers = Vec::new();
        for node in healthy {
            let is_node =
                |it: &ClusterStatus| it.node.as_ref() == Some(&node.id) && self.includes(it);
            let Some((server, _)) = all.clone().find(|(_, status)| is_node(status)) else {
                return Err(DiscoveryError::VoterUnreachable {
                    node: node.id.clone(),
                    address: health::address(node, node.http_port),
                    cause: cause.cloned().map(Box::new),
                });
            };
            servers.push(server.clone());
        }
        let servers = self.seeds.with_list(servers).unwrap_or_else(|| self.members());
        Ok(self.with_own_roots(servers).with_relays(relays).with_round_trip(round_trip))
    }
}
