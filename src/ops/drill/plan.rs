//! The drill's settings.

use std::time::Duration;

use serde::Serialize;

use super::faults::FaultKind;
use crate::client::TestRun;

/// The faults, workload and timeouts of a drill.
#[derive(Debug, Clone, Serialize)]
pub struct DrillPlan {
    /// The run for all records of the drill. The caller renews and ends it.
    #[serde(skip)]
    pub test_run: TestRun,
    /// How many faults to inject in total.
    pub iterations: u32,
    /// The faults to inject, in turn. There must be at least one.
    pub faults: Vec<FaultKind>,
    /// Number of embed clients. If nonzero, each server also gets one commit client.
    pub clients: usize,
    /// Minimum interval between one client's writes. Without it, the workload would saturate the
    /// host and distort the measured failover times.
    pub pace_ms: u64,
    /// How long to wait for a stable leader before each fault.
    pub settle_timeout: Duration,
    /// Time limit from the fault to the first acknowledged write, and for any other outage.
    pub failover_timeout: Duration,
    /// Time limit from the end of the fault until the node is back and has caught up.
    pub rejoin_timeout: Duration,
    /// How long a node stays frozen. On an overloaded machine, the others need seconds to replace
    /// it.
    #[serde(skip)]
    pub freeze: Duration,
    /// After this time, a crashed or stopped node restarts itself, unless it
    /// has a supervisor. `None`: it stays down.
    #[serde(skip)]
    pub downtime: Option<Duration>,
    /// True if each fault is meant to cause an outage, because the cluster cannot lose a node.
    #[serde(skip)]
    pub expects_outages: bool,
    /// True if the nodes are temporary.
    pub local: bool,
}

impl Default for DrillPlan {
    fn default() -> Self {
        Self {
            test_run: TestRun::generate(),
            iterations: 5,
            faults: vec![FaultKind::Crash],
            clients: 4,
            pace_ms: 50,
            settle_timeout: Duration::from_secs(30),
            failover_timeout: Duration::from_secs(15),
            rejoin_timeout: Duration::from_secs(60),
            freeze: Duration::from_secs(4),
            downtime: Some(Duration::from_secs(1)),
            expects_outages: false,
            local: false,
        }
    }
}
