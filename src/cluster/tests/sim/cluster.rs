//! The hosts of a run and the network between them.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::atomic::{AtomicU8, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use stegcluster_api::ident::{NodeName, RaftId};
use stegcluster_cluster::view::VOTERS_MAX;
use stegcluster_config::SnapshotConfig;
use stegcluster_platform::sim::{hooks, net, process};
use tokio::task::JoinHandle;

use crate::host::{Host, HostSettings};
use crate::properties::Checks;

/// The hosts of a run and their property checkers.
pub struct Cluster {
    pub hosts: Vec<Arc<Host>>,
    /// Number of members at the start. The cluster never has fewer.
    pub founders: usize,
    pub checks: Arc<Checks>,
    /// How often each kind of fault happened.
    pub faults: Mutex<BTreeMap<String, u32>>,
    /// Reference-counts the removals in progress, including those that timed out.
    pub changes: Arc<()>,
    /// Background writes started by the harness.
    pub write_tasks: Mutex<Vec<JoinHandle<()>>>,
    /// How many new addresses the network has handed out.
    leases: AtomicU8,
}

impl Cluster {
    /// Creates one host for each element of `solo_after`.
    pub fn new(solo_after: &[Option<Duration>], snapshots: SnapshotConfig) -> Self {
        Self::with_spares(solo_after, 0, None, snapshots)
    }

    /// Like [`Self::new`]. The last `spares` hosts join only when an operator adds them. If
    /// `twin_of` is set, the very last one is the twin of that host instead.
    pub fn with_spares(
        solo_after: &[Option<Duration>],
        spares: usize,
        twin_of: Option<usize>,
        snapshots: SnapshotConfig,
    ) -> Self {
        let checks: Arc<Checks> = Arc::default();
        let count = (solo_after.len() - spares, solo_after.len());
        let host = |(index, solo_after): (usize, &Option<Duration>)| {
            let settings =
                HostSettings { snapshots, solo_after: *solo_after, spare: index >= count.0 };
            let host = Host::new(index, count, settings, Arc::clone(&checks));
            match twin_of {
                Some(original) if index + 1 == count.1 => Arc::new(host.into_twin(original)),
                _ => Arc::new(host),
            }
        };
        let hosts: Vec<_> = solo_after.iter().enumerate().map(host).collect();
        watch_acknowledgements(&hosts, Arc::clone(&checks));
        Self {
            hosts,
            founders: count.0,
            checks,
            faults: Mutex::default(),
            changes: Arc::default(),
            write_tasks: Mutex::default(),
            leases: AtomicU8::default(),
        }
    }

    /// Returns an address that no host has had.
    pub fn new_address(&self) -> IpAddr {
        Ipv4Addr::new(10, 0, 1, self.leases.fetch_add(1, Ordering::Relaxed)).into()
    }

    /// Returns the Raft ids of the voters and those of the learners, as the leader sees them.
    pub fn votes(&self) -> Option<(Vec<RaftId>, Vec<RaftId>)> {
        let view = self.hosts[self.leader()?].running()?.replica.views.borrow().clone();
        let ids = |voter| view.members.iter().filter(move |it| it.voter == voter);
        Some((ids(true).map(|it| it.raft_id).collect(), ids(false).map(|it| it.raft_id).collect()))
    }

    /// Returns the hosts that should be members.
    pub fn members(&self) -> impl Iterator<Item = &Arc<Host>> {
        self.hosts.iter().filter(|host| host.is_wanted())
    }

    /// Returns how many of the members should vote.
    pub fn voters(&self) -> usize {
        self.members().count().min(VOTERS_MAX)
    }

    /// Returns the twin, and the host whose node it can run.
    pub fn twins(&self) -> Option<(&Arc<Host>, &Arc<Host>)> {
        let twin = self.hosts.last()?;
        Some((twin, &self.hosts[twin.twin_of?]))
    }

    /// Returns the index of the leader, according to the newest view of any node.
    pub fn leader(&self) -> Option<usize> {
        let lost = self.checks.lock().lost_cluster;
        let current =
            self.hosts.iter().filter(|host| host.member().is_some_and(|it| Some(it.0) != lost));
        let views = current.filter_map(|host| host.running());
        let newest = views
            .map(|running| running.replica.views.borrow().clone())
            .filter(|view| view.leader.is_some())
            .max_by_key(|view| view.term)?;
        let name: NodeName = newest.leader_member()?.name.clone();
        let runs_it =
            |host: &Arc<Host>| host.member().is_some_and(|(_, id)| Some(id) == newest.leader);
        if let Some((twin, original)) = self.twins()
            && runs_it(twin)
            && !runs_it(original)
        {
            return Some(self.hosts.len() - 1);
        }
        self.hosts.iter().position(|host| host.name == name)
    }

    /// Restarts exited processes, as a supervisor and an operator would.
    pub fn restart_exited(&self) {
        self.retire_dismissed();
        for host in self.hosts.iter().filter(|host| !host.is_started()) {
            host.start();
        }
        self.invite_missing();
    }

    /// Wipes each node that has stopped because it was removed or replaced. If that node
    /// has lost its name to the twin, the twin goes too, so that the host can return.
    fn retire_dismissed(&self) {
        if let Some((twin, original)) = self.twins()
            && !twin.is_outside()
            && (twin.is_dismissed() || original.is_dismissed())
        {
            twin.kill();
            twin.retire();
        }
        for host in self.hosts.iter().filter(|host| host.is_dismissed()) {
            host.retire();
        }
    }

    /// Runs `members add` for each wanted host that runs, but that the leader does not list.
    pub fn invite_missing(&self) {
        let Some(leader) = self.leader().map(|index| &self.hosts[index]) else { return };
        let Some(running) = leader.running() else { return };
        let view = running.replica.views.borrow().clone();
        for host in self.members().filter(|host| host.is_started()) {
            let raft_id = host.running().and_then(|running| running.replica.views.borrow().me);
            if raft_id.is_none_or(|raft_id| view.member(raft_id).is_none()) {
                let replica = running.replica.clone();
                let name = host.name.clone();
                // The next call retries after an error.
                drop(process::spawn_on(leader.ip, async move { replica.members.add(&name).await }));
            }
        }
    }

    /// Blocks traffic from `a` to `b`, in this direction only.
    pub fn partition(&self, a: usize, b: usize) {
        net::partition(self.hosts[a].ip, self.hosts[b].ip);
    }

    pub fn heal(&self, a: usize, b: usize) {
        self.checks.on_reconnect();
        net::heal(self.hosts[a].ip, self.hosts[b].ip);
    }

    /// Returns all ordered pairs of distinct hosts.
    pub fn links(&self) -> impl Iterator<Item = (usize, usize)> {
        let hosts = self.hosts.len();
        (0..hosts).flat_map(move |a| (0..hosts).map(move |b| (a, b))).filter(|(a, b)| a != b)
    }
}

/// Checks the disks whenever a leader acknowledges an entry.
fn watch_acknowledgements(hosts: &[Arc<Host>], checks: Arc<Checks>) {
    let hosts: Vec<Weak<Host>> = hosts.iter().map(Arc::downgrade).collect();
    hooks::on_acknowledged(move |entry| {
        let hosts: Vec<_> = hosts.iter().filter_map(Weak::upgrade).collect();
        hosts.iter().for_each(|host| host.register_disk());
        let leader = hosts.iter().find(|host| host.ip == process::host());
        let Some(running) = leader.and_then(|host| host.running()) else { return };
        let Some(consensus) = running.replica.consensus.get() else { return };
        let cluster = consensus.cluster();
        let me = consensus.me();
        let sets = consensus.raft_config().voter_sets.into_iter();
        let sets: Vec<_> =
            sets.map(|voters| voters.iter().map(|voter| voter.0).collect()).collect();
        let mut checks = checks.lock();
        let violation = checks.durability.acknowledged(cluster, me, &sets, entry);
        checks.report(violation);
    });
}
