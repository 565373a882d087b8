//! Adds the state of this machine's network and clock to the node's status.

use std::net::IpAddr;
use std::time::Duration;

use stegcluster_advice::machine::{CLOCK_ERROR_MS_MAX, clock_warning};
use stegcluster_api::cluster::{ClusterStatus, NodeMode, NodeStatus};
use stegcluster_cluster::peer_status::PeerMap;
use stegcluster_cluster::replica::Replica;
use stegcluster_config::join::join_value;
use stegcluster_config::{ServeConfig, Start};
use stegcluster_platform::clock;
use stegcluster_platform::net::own_address::is_wsl2;

use super::setup::{self, Surroundings, WrongAddress, own_contacts};

/// The interval between two checks.
pub const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The subject of the warning that says why this node works with no other.
pub const SETUP_WARNING: &str = "setup";
/// The subject of the warning that this machine lacks its address in the node list.
pub const WRONG_ADDRESS_WARNING: &str = "listed address";
/// The subject of the warning that the NAT of WSL2 keeps the other nodes out.
pub const NAT_WARNING: &str = "NAT";
/// The subject of the warning that another cluster keeps calling this single node.
pub const SECOND_LEDGER_WARNING: &str = "second ledger";

/// A peer's clock counts for this long after its last status.
const CLOCK_AGE_MAX: Duration = Duration::from_secs(10);

/// The checks of this machine, and their latest results.
#[derive(Debug)]
pub struct MachineWatch {
    clock_error_ms: i64,
    /// See [`Surroundings`].
    is_behind_wsl: bool,
    /// The address of this machine, while the node list gives a member yesterday's address.
    moved_to: Option<IpAddr>,
}

impl MachineWatch {
    /// Starts watching the machine of the node with this `config`.
    pub fn new(config: &ServeConfig) -> Self {
        let expects_peers = config.has_raft_port() && !config.raft_listen.ip().is_loopback();
        Self { clock_error_ms: 0, is_behind_wsl: expects_peers && is_wsl2(), moved_to: None }
    }

    /// Repeats the checks without blocking, and updates the clock's metric and the warnings.
    /// Returns true if the clock is wrong or was wrong, or if a warning has changed.
    /// `silent` has the Raft addresses of all peers if nothing comes back from any of them.
    pub fn check(&mut self, replica: &Replica, status: &ClusterStatus, silent: &[String]) -> bool {
        let was_wrong = self.is_clock_wrong();
        let earlier_warnings = replica.warnings.list();
        self.check_network(replica, status, silent);
        let is_single = status.quorum && status.nodes.len() == 1;
        let caller = if is_single { replica.callers.persistent_foreign() } else { None };
        let second_ledger = caller.map(setup::second_ledger_warning);
        replica.warnings.update(SECOND_LEDGER_WARNING, second_ledger);
        self.clock_error_ms = clock_error_ms(&replica.statuses.all());
        replica.metrics.clock_skew_seconds.set(self.clock_error_ms as f64 / 1e3);
        replica.warnings.update("clock", clock_warning(&replica.config.id, self.clock_error_ms));
        was_wrong || self.is_clock_wrong() || replica.warnings.list() != earlier_warnings
    }

    /// Updates the warnings that say why this node works with no other. At most one is set: a cause
    /// that the node knows comes before a guess.
    fn check_network(&mut self, replica: &Replica, status: &ClusterStatus, silent: &[String]) {
        let config = &replica.config;
        let is_connected = status.quorum && status.nodes.len() > 1;
        self.is_behind_wsl &= !is_connected;

        // A member's status also lacks the cluster's id, until Raft has started.
        let is_forming = config.start == Start::Form && status.cluster_uuid.is_none();
        let wrong_address =
            if is_forming { WrongAddress::find(&config.raft_advertise) } else { None };
        let address_warning = wrong_address.and_then(|it| it.warning(config, self.is_behind_wsl));
        let address_warning = address_warning.or_else(|| setup::offline_warning(status));
        // Behind a NAT, the listed address is never the machine's own. So a member doubts it only
        // while it hears nothing at all.
        let is_lost_member = config.start == Start::Resume && !silent.is_empty();
        self.moved_to = if is_lost_member && !config.peers.is_empty() && !self.is_behind_wsl {
            WrongAddress::find(&replica.links.addresses().own().raft_addr).and_then(|it| it.actual)
        } else {
            None
        };

        let own = status.own();
        let reaches_others = own.is_some_and(|own| own.mode == NodeMode::Joining)
            || status.nodes.iter().any(|node| node.responds && node.id != config.id);
        let is_kept_out =
            self.is_behind_wsl && reaches_others && !replica.callers.has_accepted_other_machine();

        let guess = if is_connected || address_warning.is_some() || is_kept_out {
            None
        } else {
            let seen = Surroundings {
                is_behind_wsl: self.is_behind_wsl,
                is_founder: config.contacts().next().is_none(),
                join_value: (config.has_raft_port() && status.cluster_uuid.is_some())
                    .then(|| join_value(own_contacts(replica))),
            };
            setup::diagnose(status, &seen, &config.data_dir)
        };
        replica.warnings.update(WRONG_ADDRESS_WARNING, address_warning);
        replica.warnings.update_if_lasting(NAT_WARNING, is_kept_out.then(setup::nat_warning));
        replica.warnings.update_if_lasting(SETUP_WARNING, guess);
    }

    fn is_clock_wrong(&self) -> bool {
        self.clock_error_ms.unsigned_abs() > CLOCK_ERROR_MS_MAX
    }

    /// Adds the results to this node's `status`.
    pub fn describe(&self, status: &mut NodeStatus) {
        if let Some(ip) = self.moved_to {
            status.ip = ip.to_string();
        }
        status.time_ms = Some(clock::unix_ms());
        status.clock_error_ms = self.clock_error_ms;
    }
}

/// Returns this machine's clock minus the median of all nodes' clocks, in milliseconds. Of two
/// medians, the more distant one counts: if two nodes disagree, either may be wrong.
fn clock_error_ms(peers: &PeerMap) -> i64 {
    let is_recent = |at: clock::Instant| at.elapsed() < CLOCK_AGE_MAX;
    let recent = peers.values().filter(|peer| peer.received_at.is_some_and(is_recent));
    let mut all: Vec<i64> = recent.filter_map(|peer| peer.clock_ahead_ms).chain([0]).collect();
    all.sort_unstable();
    let medians = (all[(all.len() - 1) / 2], all[all.len() / 2]);
    std::cmp::max_by_key(medians.0, medians.1, |ms| ms.unsigned_abs())
}

#[cfg(test)]
mod tests {
    use stegcluster_cluster::peer_status::PeerStatus;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_clock_that_differs_from_the_responding_majority_is_wrong() {
        const YEAR_MS: i64 = 365 * 86_400_000;
        for (ahead_ms, expected) in [
            (&[][..], 0),
            (&[YEAR_MS, YEAR_MS], YEAR_MS),
            (&[-YEAR_MS, -YEAR_MS, -YEAR_MS, 0], -YEAR_MS),
            (&[0, -YEAR_MS], 0),
            (&[-YEAR_MS], -YEAR_MS),
        ] {
            let mut peers = PeerMap::new();
            for (index, ms) in ahead_ms.iter().enumerate() {
                let received_at = Some(clock::now());
                let peer =
                    PeerStatus { received_at, clock_ahead_ms: Some(*ms), ..PeerStatus::default() };
                peers.insert(format!("n{index}").parse().unwrap(), peer);
            }
            assert_eq!(clock_error_ms(&peers), expected, "{ahead_ms:?}");
            tokio::time::advance(CLOCK_AGE_MAX).await;
            assert_eq!(clock_error_ms(&peers), 0);
        }
    }
}
