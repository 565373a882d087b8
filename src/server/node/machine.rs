//! Adds the state of this machine's network and clock to the node's status. Begin with
//! [`MachineWatch::check`].

use std::time::Duration;

use stegcluster_api::cluster::{ClusterStatus, NodeStatus};
use stegcluster_api::ident::NodeName;
use stegcluster_api::machine::{CLOCK_ERROR_MS_MAX, clock_warning};
use stegcluster_cluster::replica::Replica;
use stegcluster_config::join::join_value;
use stegcluster_config::{Entry, ServeConfig};
use stegcluster_platform::clock;
use stegcluster_platform::net::own_address::is_wsl2;

use super::clock_error::{ClockReading, ClockWatch};
use super::setup::{self, Surroundings, own_contacts};

/// The interval between two checks.
pub const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The subject of the warning that says why this node works with no other.
pub const SETUP_WARNING: &str = "setup";
/// The subject of the warning that this machine lacks its address in the node list.
pub const WRONG_ADDRESS_WARNING: &str = "listed address";

/// The checks of this machine, and their latest results.
#[derive(Debug)]
pub struct MachineWatch {
    clock: ClockWatch,
    clock_error_ms: i64,
    /// See [`Surroundings`].
    is_behind_wsl: bool,
}

impl MachineWatch {
    /// Starts watching the machine of the node with this `config`.
    pub fn new(config: &ServeConfig) -> Self {
        let expects_peers = config.has_raft_port() && !config.raft_listen.ip().is_loopback();
        Self {
            clock: ClockWatch::new(ClockReading::now()),
            clock_error_ms: 0,
            is_behind_wsl: expects_peers && is_wsl2(),
        }
    }

    /// Records the clock of `peer`, whose `status` has just arrived after `rtt`.
    pub fn record_peer(&mut self, peer: &NodeName, status: &NodeStatus, rtt: Duration) {
        if let Some(time_ms) = status.time_ms {
            self.clock.record(peer, time_ms, rtt, ClockReading::now());
        }
    }

    /// Repeats the checks without blocking, and updates the clock's metric and the warnings.
    /// Returns true if the clock is wrong, or was wrong at the last check.
    /// `silent` has the Raft addresses of all peers if nothing comes back from any of them.
    pub fn check(&mut self, replica: &Replica, status: &ClusterStatus, silent: &[String]) -> bool {
        let was_wrong = self.is_clock_wrong();
        let config = &replica.config;
        // A member's status also lacks the cluster's id, until Raft has started.
        let is_forming = config.entry == Entry::Form && status.cluster_uuid.is_none();
        let is_connected = status.quorum && status.nodes.len() > 1;
        self.is_behind_wsl &= !is_connected;
        let wrong_address =
            if is_forming { setup::wrong_address(config, self.is_behind_wsl) } else { None };
        let diagnosis = if !is_connected && wrong_address.is_none() {
            let seen = Surroundings {
                is_behind_wsl: self.is_behind_wsl,
                is_founder: config.contacts().next().is_none(),
                join_value: (config.has_raft_port() && status.cluster_uuid.is_some())
                    .then(|| join_value(own_contacts(replica))),
                ..Surroundings::of_silent_peers(silent)
            };
            setup::diagnose(status, &seen, &config.data_dir)
        } else {
            None
        };
        replica.warnings.update(WRONG_ADDRESS_WARNING, wrong_address);
        replica.warnings.update_if_lasting(SETUP_WARNING, diagnosis);
        self.clock_error_ms = self.clock.check(ClockReading::now());
        replica.metrics.clock_skew_seconds.set(self.clock_error_ms as f64 / 1e3);
        replica.warnings.update("clock", clock_warning(&replica.config.id, self.clock_error_ms));
        was_wrong || self.is_clock_wrong()
    }

    fn is_clock_wrong(&self) -> bool {
        self.clock_error_ms.unsigned_abs() > CLOCK_ERROR_MS_MAX
    }

    /// Adds the results to this node's `status`.
    pub fn describe(&self, status: &mut NodeStatus) {
        status.time_ms = Some(clock::unix_ms());
        status.clock_error_ms = self.clock_error_ms;
    }
}
