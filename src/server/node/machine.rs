//! Adds the state of this machine's address and clock to the node's status. Begin with
//! [`MachineWatch::check`].

use std::net::IpAddr;
use std::time::Duration;

use stegcluster_api::cluster::NodeStatus;
use stegcluster_api::ident::NodeName;
use stegcluster_api::machine::{CLOCK_ERROR_MS_MAX, clock_warning};
use stegcluster_cluster::replica::Replica;
use stegcluster_host::clock;

use super::address::AddressWatch;
use super::clock_error::{ClockReading, ClockWatch};

/// The interval between two checks.
pub const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The checks of this machine, and their latest results.
#[derive(Debug)]
pub struct MachineWatch {
    address: AddressWatch,
    clock: ClockWatch,
    /// The address that this machine has instead of the advertised one.
    new_ip: Option<IpAddr>,
    clock_error_ms: i64,
}

impl MachineWatch {
    /// Starts watching the machine of the node that advertises `HOST:PORT`.
    pub fn new(advertised: &str) -> Self {
        let address = AddressWatch::new(advertised);
        let clock = ClockWatch::new(ClockReading::now());
        Self { address, clock, new_ip: None, clock_error_ms: 0 }
    }

    /// Records the clock of `peer`, whose `status` has just arrived after `rtt`.
    pub fn record_peer(&mut self, peer: &NodeName, status: &NodeStatus, rtt: Duration) {
        if let Some(time_ms) = status.time_ms {
            self.clock.record(peer, time_ms, rtt, ClockReading::now());
        }
    }

    /// Repeats the checks without blocking, and updates the clock's metric and warning. Returns true
    /// if something is wrong, or was wrong at the last check.
    pub fn check(&mut self, replica: &Replica, has_quorum: bool) -> bool {
        let was_wrong = self.is_wrong();
        self.new_ip = self.address.check(has_quorum);
        self.clock_error_ms = self.clock.check(ClockReading::now());
        replica.metrics.clock_skew_seconds.set(self.clock_error_ms as f64 / 1e3);
        replica.warnings.update("clock", clock_warning(&replica.config.id, self.clock_error_ms));
        was_wrong || self.is_wrong()
    }

    fn is_wrong(&self) -> bool {
        self.has_moved() || self.clock_error_ms.unsigned_abs() > CLOCK_ERROR_MS_MAX
    }

    /// Returns true if peers cannot reach this node, because its machine has a new address.
    pub fn has_moved(&self) -> bool {
        self.new_ip.is_some()
    }

    /// Adds the results to this node's `status`.
    pub fn describe(&self, status: &mut NodeStatus) {
        status.new_ip = self.new_ip.map(|ip| ip.to_string());
        status.time_ms = Some(clock::unix_ms());
        status.clock_error_ms = self.clock_error_ms;
    }
}
