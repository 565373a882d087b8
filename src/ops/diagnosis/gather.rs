//! Gathers the [`Observations`] that `status` shows and explains.

use std::collections::BTreeMap;
use std::time::Duration;

use itertools::Itertools as _;
use stegcluster_api::ident::NodeName;

use super::observations::{ClientPort, NoSource, Observations};
use crate::client::{ClientError, Server};
use crate::discovery::cluster::{Cluster, SeedOrigin};
use crate::discovery::error::DiscoveryError;
use crate::discovery::fetch::{fetch_from_seeds, fetch_statuses};
use crate::health::{self, Health, HealthReport, StatusResult};
use crate::own_node::OwnNode;
use crate::stranger::without_text;

impl Cluster {
    /// Collects what `status` shows and explains. If no source responds, asks the peers that
    /// `known` remembers.
    pub fn observe(&self, known: &Self, timeout: Duration) -> Observations {
        let failures = self.failures.iter().map(|(_, error)| Err(error.clone()));
        let results: Vec<StatusResult> = self.statuses().cloned().map(Ok).chain(failures).collect();
        let mut seen = Observations::new(health::assess(self.best(), &results));
        if self.best().is_none() {
            if !self.is_reachable()
                && let Some(unverified) = known.unverified_report(timeout)
                && unverified.status.is_some()
            {
                seen.report = unverified;
            }
            seen.no_source = Some(self.explain_no_source());
            return seen;
        }
        seen.statuses = self.statuses().cloned().collect();
        seen.client_ports = self.try_client_ports(timeout);
        // A leader does not notice that the others cannot connect to it.
        if seen.report.health == Health::Healthy && seen.broken_link().is_some() {
            seen.report.health = Health::Degraded;
        }
        let members = self.unreachable().filter_map(|node| self.address(node)).collect_vec();
        let mut strays = self.failures.iter().filter(|(server, _)| !members.contains(server));
        seen.stray_server = strays.next().map(|(_, error)| error.clone());
        if let Err(DiscoveryError::MembersNeedToken { servers }) = self.require_all_members() {
            seen.servers_for_token = Some(servers);
        }
        seen
    }

    /// Finds out what the client port of each member without a status does. A member that discovery
    /// has not asked gets the request of a visitor, without a token.
    fn try_client_ports(&self, timeout: Duration) -> BTreeMap<NodeName, ClientPort> {
        let members = self.unreachable().filter(|node| !self.lacks_token_for(node));
        let members =
            members.filter_map(|node| Some((&node.id, self.address(node)?))).collect_vec();
        let mut responses: Vec<(Server, StatusResult)> = self
            .failures
            .iter()
            .map(|(server, error)| (server.clone(), Err(error.clone())))
            .collect();
        let unasked = members.iter().map(|(_, server)| server.clone());
        let unasked = unasked.filter(|server| responses.iter().all(|(asked, _)| asked != server));
        let visited = self.seeds.with_list(unasked).map(|servers| servers.with_token(None));
        responses.extend(fetch_statuses(visited, timeout));
        let port = |(name, server): (&NodeName, Server)| {
            let (_, response) = responses.iter().find(|(asked, _)| *asked == server)?;
            let port = match response {
                Ok(status) if status.node.as_ref() == Some(name) && self.includes(status) => {
                    ClientPort::Responds(Some(Box::new(without_text(status.clone()))))
                }
                Ok(status) if status.cluster_uuid.is_some() && !self.includes(status) => {
                    ClientPort::OtherCluster
                }
                Ok(_) => ClientPort::Foreign,
                Err(error) => ClientPort::after(error),
            };
            Some((name.clone(), port))
        };
        members.into_iter().filter_map(port).collect()
    }

    /// Finds out why no source has sent a status.
    fn explain_no_source(&self) -> NoSource {
        if self.is_absent() {
            return NoSource::NoNode(OwnNode::of(&self.choice));
        }
        let errors = self.failures.iter().map(|(_, error)| error.clone()).collect_vec();
        if let Err(error) = self.status()
            && self.is_reachable()
        {
            return if errors.iter().any(ClientError::is_access_denied) {
                NoSource::AccessDenied(error.to_string())
            } else {
                NoSource::Unusable(error.to_string())
            };
        }
        let is_own = match self.origin {
            SeedOrigin::StoppedNode(_) | SeedOrigin::Stopped => true,
            SeedOrigin::LocalNode => self.choice.processes.iter().any(|node| node.is_trusted),
            SeedOrigin::Named | SeedOrigin::DefaultPorts => false,
        };
        if is_own {
            return NoSource::OwnNodeDown(OwnNode::of(&self.choice));
        }
        let mut addresses = self.local_nodes().iter().map(|node| &node.address);
        let unasked_node =
            addresses.find(|it| self.contacted().all(|asked| asked.address() != *it));
        NoSource::NoResponse { errors, unasked_node: unasked_node.cloned() }
    }

    /// Asks the peers for their status as a visitor, although no source responds. Returns `None` if
    /// there are no such peers.
    fn unverified_report(&self, timeout: Duration) -> Option<HealthReport> {
        let (_, responses) = fetch_from_seeds(self.remembered_peers()?, timeout);
        let results = responses.into_iter().map(|(_, result)| result);
        let results =
            results.filter(|it| it.as_ref().ok().is_none_or(|status| self.remembers(status)));
        Some(health::assess_unverified(results.collect()))
    }
}
