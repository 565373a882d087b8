//! Responds to greetings, and gives the other founders the config of their cluster.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use serde::de::IgnoredAny;
use stegcluster_api::ident::{InstanceUuid, RaftId};
use stegcluster_config::ServeConfig;
use stegcluster_platform::auth::{Keyring, PeerAuth, SecretText};

use super::message::{FETCH, HELLO, HelloResponse, instance_digest};
use super::{Bootstrap, BootstrapConfig, Founder, greet};
use crate::peer::envelope::{Envelope, LocalPeer};
use crate::peer::link::{Lane, Links};
use crate::peer::routes::{Access, Rejection, Routes};
use crate::raft::{Consensus, ConsensusCell};

/// The route that returns the Raft ids of the founders that are pending, as far as a member knows.
const PENDING: &str = "/bootstrap/pending";
const PENDING_TIMEOUT: Duration = Duration::from_millis(500);
/// How often a founder looks at the pending founders, even if none has connected.
const PENDING_INTERVAL: Duration = Duration::from_millis(500);
/// The subject of the warning that the pending founders cannot be saved.
const PENDING_WARNING: &str = "pending founders";

/// Returns the cluster's secret for the admitted sender of `envelope`, unless it has it already. No
/// other code sends the secret.
pub(crate) async fn hand_out_secret(
    config: &ServeConfig,
    links: &Links,
    envelope: &Envelope,
) -> Option<SecretText> {
    if !envelope.is_unauthenticated() {
        return None;
    }
    let secret = links.secret()?;
    let file = config.secret_file();
    let text = links.rt().blocking(move || secret.to_text(&file)).await;
    tracing::info!(peer = %envelope.from, source = %envelope.source, "handed out the cluster's secret");
    Some(text)
}

impl Bootstrap {
    /// Mounts the handlers. `cell` will have the node's Raft instance.
    pub fn mount(&self, routes: &mut Routes, cell: &ConsensusCell) {
        let this = self.clone();
        routes.json(HELLO, Access::Anyone, move |_, _: IgnoredAny| async move { Ok(this.hello()) });
        let this = self.clone();
        let cell = Arc::clone(cell);
        routes.json(FETCH, Access::Anyone, move |envelope, instance| async move {
            let consensus =
                cell.get().ok_or_else(|| Rejection::unavailable("this node is still starting"))?;
            this.config_for(consensus, &envelope, instance).await
        });
        let this = self.clone();
        routes.json(
            PENDING,
            Access::Members,
            move |_, (): ()| async move { Ok(this.pending().await) },
        );
    }

    pub(super) fn hello(&self) -> HelloResponse {
        let identity = self.datadir.identity();
        let peers = self.config.peers.iter().map(|peer| peer.name.clone());
        HelloResponse {
            configured: peers.chain([identity.node.clone()]).collect(),
            name: identity.node,
            instance_digest: instance_digest(identity.instance),
            location: self.links.addresses().own(),
            cluster_name: self.config.cluster_name.clone(),
            has_tokens: self.config.settings.tokens.is_some(),
            cluster: identity.cluster_uuid,
            awaits: *self.awaits.lock(),
        }
    }

    /// Returns the bootstrap config if `instance` is a founder that has not taken part yet.
    async fn config_for(
        &self,
        consensus: &Consensus,
        envelope: &Envelope,
        instance: InstanceUuid,
    ) -> Result<Option<BootstrapConfig>, Rejection> {
        let Some(config) = self.state.lock().await.chosen.clone() else { return Ok(None) };
        let Some(founder) = config.founder(instance) else { return Ok(None) };
        if !self.settle(consensus).await.contains(&founder.raft_id) {
            return Ok(None);
        }
        if envelope.is_unauthenticated() {
            self.call_back(founder).await?;
        }
        let secret = hand_out_secret(&self.config, &self.links, envelope).await;
        Ok(Some(BootstrapConfig { secret: secret.unwrap_or_default(), ..config }))
    }

    /// Succeeds if `founder` waits for its cluster at its listed address. The source address of a
    /// request cannot show that, because routing or NAT may choose another one.
    async fn call_back(&self, founder: &Founder) -> Result<(), Rejection> {
        let name = &founder.name;
        let listed = self.config.peers.iter().find(|peer| peer.name == *name);
        let addr = listed.map_or(&founder.raft_addr, |peer| &peer.raft_addr);
        // That node cannot accept a connection with the secret yet.
        let sender = LocalPeer::new(self.config.id.clone());
        let anonymous = Links::new(self.links.rt().clone(), sender, self.links.faults().clone())
            .with_trust(PeerAuth::Secret(Keyring::default()));
        match greet(&anonymous.to_node(name, addr, Lane::Service)).await {
            Ok(hello)
                if hello.instance_digest == founder.instance_digest && hello.cluster.is_none() =>
            {
                Ok(())
            }
            Ok(_) | Err(_) => Err(Rejection::unavailable(format!(
                "{} does not find {name} at {addr}; check its --peers, and the firewall of {name}",
                self.config.id
            ))),
        }
    }

    async fn pending(&self) -> BTreeSet<RaftId> {
        self.state.lock().await.pending.clone()
    }

    /// Saves and returns the founders that are still pending. A founder is pending until it
    /// connects with the secret to this node or to another founder, or leaves the cluster.
    async fn settle(&self, consensus: &Consensus) -> BTreeSet<RaftId> {
        let state = self.state.lock().await.clone();
        let founders = state.chosen.map(|config| config.founders).unwrap_or_default();
        let mut pending = state.pending;
        for Founder { raft_id, name, .. } in &founders {
            let has_connected = self.links.addresses().announced(*raft_id).is_some();
            if has_connected || consensus.table().status(name, *raft_id).is_dismissed() {
                pending.remove(raft_id);
            }
        }
        if !pending.is_empty() {
            // This node may have been down while a founder took part.
            let others = founders.iter().filter(|founder| founder.raft_id != consensus.me());
            let requests = others.map(async |other| {
                let link = self.links.to_member(other.raft_id, &other.raft_addr, Lane::Service);
                link.call::<_, BTreeSet<RaftId>>(PENDING, &(), PENDING_TIMEOUT).await
            });
            for theirs in join_all(requests).await.into_iter().flatten() {
                pending.retain(|id| theirs.contains(id));
            }
        }
        let saved = self.update(|state| state.pending.retain(|id| pending.contains(id))).await;
        self.warnings.update(PENDING_WARNING, saved.err().map(|error| error.to_string()));
        pending
    }

    /// Saves which founders are still pending, until none is. Cancel-safe.
    pub async fn watch_pending_founders(self, consensus: Consensus) {
        let mut addresses = self.links.addresses().subscribe();
        while !self.pending().await.is_empty() {
            let _ = tokio::time::timeout(PENDING_INTERVAL, addresses.changed()).await;
            self.settle(&consensus).await;
        }
    }
}
