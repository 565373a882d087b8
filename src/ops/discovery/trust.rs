//! Chooses the servers that may get files, names and tokens.

use itertools::Itertools as _;
use stegcluster_config::ledger::WayBack;
use stegcluster_platform::auth::RootCerts;
use stegcluster_platform::local_node::{LocalNode, ProcessKind};
use stegcluster_platform::step::{NodeRef, Step};

use super::cluster::{Cluster, SeedOrigin, has_member};
use super::error::DiscoveryError;
use super::fetch::{STATUS_TIMEOUT, fetch_statuses};
use crate::client::{AdminRelay, Provenance, Server, Servers, Token};
use crate::health::{self, StatusResult};

impl Cluster {
    /// Returns those [`Self::members`] that may get files, names, passphrases and tokens.
    pub fn trusted(&self) -> Result<Servers, DiscoveryError> {
        let members = self.members();
        let trusted = members.with_list(members.iter().filter(|it| it.is_trusted()).cloned());
        let not_own = || DiscoveryError::NotOwnNode { server: members.nth(0).to_string() };
        trusted.ok_or_else(|| self.explain_missing_socket(not_own()))
    }

    /// Returns `error`, unless the cause is an own node to which nothing private can be sent.
    pub(crate) fn explain_missing_socket(&self, error: DiscoveryError) -> DiscoveryError {
        let lacks_socket = |node: &&LocalNode| {
            node.is_trusted
                && node.kind != ProcessKind::Unidentified
                && Provenance::of_own(node) == Provenance::Hearsay
                && self.contacted().any(|server| server.address() == node.address)
        };
        let Some(node) = self.local_nodes().iter().find(lacks_socket) else { return error };
        let advice = match self.choice.way_back.clone() {
            Some(WayBack::StartLocal(nodes, dir)) => {
                let stop = Step::Stop(NodeRef::in_dir(&dir)).describe(node.runner);
                format!("{stop}, and then {}", Step::StartLocal(nodes, dir).describe(node.runner))
            }
            Some(_) | None => {
                let node_ref =
                    NodeRef { name: node.name.clone(), dir: Some(node.data_dir.clone()) };
                Step::Restart(node_ref).describe(node.runner)
            }
        };
        DiscoveryError::NoSocket { advice }
    }

    /// Returns the trusted servers for records and keys.
    pub fn ledger_servers(&self) -> Result<Servers, DiscoveryError> {
        let relays = self.trusted_relays();
        Ok(self.with_tokens_unless_open(&self.trusted_and_readable(&relays)?, relays))
    }

    /// Like [`Self::ledger_servers`], for `mark` and `trace`. Prefers nodes with a quorum.
    pub fn watermark_servers(&self) -> Result<Servers, DiscoveryError> {
        let relays = self.trusted_relays();
        let servers = self.prefer_quorum(&self.trusted_and_readable(&relays)?);
        Ok(self.with_tokens_unless_open(&servers, relays))
    }

    /// Returns the sources, and the relays. Root may thus manage the node of another user, so use
    /// [`Self::private_admin_servers`] for a request with anything private.
    ///
    /// # Errors
    /// The only nodes are those of another user, and give this user no token.
    pub fn admin_servers(&self) -> Result<Servers, DiscoveryError> {
        let relays = self.relays();
        if relays.is_empty() {
            self.trusted()
                .map_err(|_| self.explain_missing_socket(DiscoveryError::NoAdminToken))?;
        }
        let is_relay = |server: &Server| relays.iter().any(|relay| relay.server == *server);
        let servers = self.members().filter_or_all(|it| self.is_source(it) || is_relay(it));
        Ok(self.with_tokens_of(&self.readable(&servers, &relays), relays))
    }

    /// Like [`Self::admin_servers`], but only the trusted ones.
    pub fn private_admin_servers(&self) -> Result<Servers, DiscoveryError> {
        let relays = self.trusted_relays();
        Ok(self.with_tokens_of(&self.readable(&self.trusted()?, &relays), relays))
    }

    /// Lets those `servers` that are the user's own nodes recognise the user, so that a load on them
    /// is not limited like a visitor's.
    pub fn as_own_user(&self, servers: Servers) -> Servers {
        servers.with_relays(self.trusted_relays())
    }

    /// Returns the link to the dashboard of the user's own member, with its token. Returns `None`
    /// if this user has no such token.
    pub fn dashboard_link(&self) -> Option<String> {
        let relay = self.trusted_relays().into_iter().next()?;
        let address = relay.server.address();
        let mut nodes = self.local_nodes().iter();
        let node = nodes.find(|node| node.address == address && node.admin_token.is_some())?;
        // An operator's own certificate may name only the advertised address.
        let page = match node.certificate {
            Some(_) => format!("https://{}", node.advertise),
            None => format!("http://{address}"),
        };
        let token = node.admin_token.as_ref()?.trim();
        Some(format!("{page}/#token={token}"))
    }

    /// Checks that the token may go to every running member that needs it.
    ///
    /// # Errors
    /// [`DiscoveryError::MembersNeedToken`], or those of [`Self::status`].
    pub fn require_all_members(&self) -> Result<(), DiscoveryError> {
        let members = &self.status()?.nodes;
        if members.iter().any(|member| self.lacks_token_for(member)) {
            let running = members.iter().filter(|member| member.responds);
            let servers = running.map(|it| health::address(it, it.http_port)).join(",");
            return Err(DiscoveryError::MembersNeedToken { servers });
        }
        Ok(())
    }

    fn trusted_and_readable(&self, relays: &[AdminRelay]) -> Result<Servers, DiscoveryError> {
        let trusted = self.trusted()?;
        let seeds = trusted.filter_or_all(|server| self.seeds.iter().contains(server));
        Ok(self.or_named(self.readable(&trusted, relays), seeds))
    }

    /// Drops those `servers` that keep their records from this user, unless all do.
    pub(crate) fn readable(&self, servers: &Servers, relays: &[AdminRelay]) -> Servers {
        let is_readable = |server: &Server| {
            self.has_tokens()
                || self.relay_at(server, relays).is_some()
                || self.status_from(server).is_some_and(|status| status.open)
        };
        if servers.iter().any(is_readable) {
            servers.filter_or_all(is_readable)
        } else {
            // The user may have given the token of the node on this machine.
            servers.filter_or_all(Server::is_on_this_machine)
        }
    }

    /// Drops those `servers` that have no quorum, unless all lack one.
    pub(super) fn prefer_quorum(&self, servers: &Servers) -> Servers {
        let has_quorum = |server: &Server| self.status_from(server).is_some_and(|it| it.quorum);
        self.or_named(servers.filter_or_all(has_quorum), servers.clone())
    }

    /// Returns the `suitable` servers. But a user who has named only unsuitable ones means them,
    /// and gets `with_named`.
    fn or_named(&self, suitable: Servers, with_named: Servers) -> Servers {
        let is_seed = |server: &Server| self.seeds.iter().contains(server);
        match self.origin {
            SeedOrigin::Named if !suitable.iter().any(is_seed) => with_named,
            _ => suitable,
        }
    }

    /// Gives `servers` the tokens of `relays`. Such a token goes only to the address that its node
    /// has announced, so that address replaces any other one of the node, such as `localhost`.
    pub(crate) fn with_tokens_of(&self, servers: &Servers, relays: Vec<AdminRelay>) -> Servers {
        let direct = servers.iter().map(|server| match self.relay_at(server, &relays) {
            Some(relay) if servers.token_for(server).is_none() => relay.server.clone(),
            Some(_) | None => server.clone(),
        });
        let servers = servers.with_list(direct).unwrap_or_else(|| servers.clone());
        self.with_own_roots(servers).with_relays(relays)
    }

    /// Like [`Self::with_tokens_of`], but nodes that need no token keep the user's addresses.
    fn with_tokens_unless_open(&self, servers: &Servers, relays: Vec<AdminRelay>) -> Servers {
        if servers.iter().all(|server| self.status_from(server).is_some_and(|status| status.open)) {
            self.with_own_roots(servers.clone()).with_relays(relays)
        } else {
            self.with_tokens_of(servers, relays)
        }
    }

    /// Makes HTTPS `servers` accept the certificates of the user's nodes, so that these can be
    /// relays.
    pub(crate) fn with_own_roots(&self, servers: Servers) -> Servers {
        if !servers.iter().any(Server::has_tls) {
            return servers;
        }
        let own = self.local_nodes().iter().filter(|node| node.is_trusted);
        servers.with_roots(RootCerts::pinned(own.filter_map(|node| node.certificate.clone())))
    }

    /// Returns the relay of the node that has responded at `server`, under whatever address.
    fn relay_at<'a>(&self, server: &Server, relays: &'a [AdminRelay]) -> Option<&'a AdminRelay> {
        let node = self.status_from(server).and_then(|status| status.node.as_ref());
        relays.iter().find(|relay| relay.server == *server || Some(&relay.node) == node)
    }

    fn trusted_relays(&self) -> Vec<AdminRelay> {
        self.relays().into_iter().filter(|relay| relay.server.is_trusted()).collect()
    }

    /// Returns the members on this host that accept this user's admin requests. Those of another
    /// user count only if there are no others.
    pub(crate) fn relays(&self) -> Vec<AdminRelay> {
        let candidate = |node: &LocalNode| {
            let token: Token = node.admin_token.as_ref()?.parse().ok()?;
            let local = self.server_at(&node.address)?;
            if node.is_trusted {
                let own = match Provenance::of_own(node) {
                    // Such a node is trusted only at an address that the user has named.
                    Provenance::Hearsay => local,
                    provenance => local.told_by(provenance),
                };
                return own.is_trusted().then_some((own, token));
            }
            if self.contacted().contains(&local) {
                return Some((local, token));
            }
            // Any local user can pose as a node. Use the address only if it is that of a member on
            // this host.
            let listed = self.server_at(&node.advertise)?;
            let is_here = listed.is_on_this_machine();
            if is_here && has_member(self.best()?, node.cluster, &node.advertise) {
                Some((listed, token))
            } else {
                None
            }
        };
        let candidates: Vec<_> = self.local_nodes().iter().filter_map(candidate).collect();
        let mut responses: Vec<(Server, StatusResult)> = Vec::new();
        let mut unknown = Vec::new();
        for (server, _) in &candidates {
            match self.status_from(server) {
                Some(status) => responses.push((server.clone(), Ok(status.clone()))),
                None => unknown.push(server.clone()),
            }
        }
        if !responses.is_empty() {
            // A frozen node must not delay a command that has another one.
            unknown.retain(|server| !self.contacted().contains(server));
        }
        // Allow extra time: without a local member to forward it, the admin request is rejected.
        responses.extend(fetch_statuses(
            self.seeds.with_list(unknown).map(|it| self.with_own_roots(it).with_token(None)),
            STATUS_TIMEOUT * 3,
        ));
        responses.sort_by_key(|(_, status)| !status.as_ref().is_ok_and(|status| status.quorum));
        let relay = |(server, status): (Server, StatusResult)| {
            let node = status.ok().filter(|status| self.includes(status))?.node?;
            let (_, token) = candidates.iter().find(|(known, _)| *known == server)?;
            Some(AdminRelay::new(node, server, token.clone()))
        };
        responses.into_iter().filter_map(relay).max_set_by_key(|relay| relay.server.is_trusted())
    }
}
