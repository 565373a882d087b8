//! A simulated host: its process, and the parts that survive a crash (disk, database, address).

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::ops::ControlFlow;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde_json::Value;
use stegcluster_api::cluster::NodeStatus;
use stegcluster_api::ident::{ClusterUuid, NodeName, RaftId, RecordId};
use stegcluster_api::record::Record;
use stegcluster_cluster::bootstrap;
use stegcluster_cluster::ledger::Command;
use stegcluster_cluster::ledger::export::export;
use stegcluster_cluster::ledger::query::Ledger;
use stegcluster_cluster::ledger::state::LedgerState;
use stegcluster_cluster::peer::routes::Routes;
use stegcluster_cluster::raft::recover;
use stegcluster_cluster::replica::{NodeContext, NodeError, Replica};
use stegcluster_cluster::state::NodeState;
use stegcluster_cluster::store::{Column, MemoryStore, Reader as _, Store, WriteDurability};
use stegcluster_cluster::submit::ClusterLedger;
use stegcluster_cluster::view::Member;
use stegcluster_config::datadir::DataDir;
use stegcluster_config::{
    PeerConfig, ServeConfig, Settings, SnapshotConfig, SoloAfter, Start, Timings,
};
use stegcluster_platform::net;
use stegcluster_platform::rt::RaftRt;
use stegcluster_platform::sim::{self, disk, process};
use tokio_util::sync::CancellationToken;

use crate::disk::SimStore;
use crate::properties::Checks;
use crate::trace;

const RAFT_PORT: u16 = 5001;
const CLIENT_PORT: u16 = 8081;

/// A handle to a running node.
#[derive(Clone)]
pub struct NodeHandle {
    pub replica: Replica,
    /// The ledger interface that clients use.
    pub ledger: ClusterLedger,
    pub stop: CancellationToken,
}

#[derive(Default)]
struct ProcessState {
    running: Option<NodeHandle>,
    /// Incremented at each start, so that the exit of an earlier process can be ignored.
    generation: u64,
    started: bool,
    /// The machine has no power.
    off: bool,
    /// The host is not a member: either an unused spare, or removed.
    outside: bool,
    /// The disk was rolled back, and the node has not detected it yet.
    rolled_back: bool,
    /// The node detected a rollback, and must restart as a new member.
    needs_repair: bool,
    /// The node has stopped because it was removed or replaced.
    dismissed: bool,
}

/// Settings that can differ between hosts.
#[derive(Debug, Clone, Copy)]
pub struct HostSettings {
    pub snapshots: SnapshotConfig,
    pub solo_after: Option<Duration>,
    /// The host joins later and is not in the other hosts' configuration.
    pub spare: bool,
}

/// A copy of a host's database and small files.
pub struct DiskCopy(SimStore, BTreeMap<PathBuf, Vec<u8>>);

/// A simulated host.
pub struct Host {
    /// The name of the machine. Its node has the same name, unless the host is a twin.
    pub name: NodeName,
    /// Only on a twin, which is a second machine for the node of another host: that host's index.
    pub twin_of: Option<usize>,
    /// Identifies the machine. It is also its address, until the machine moves.
    pub ip: IpAddr,
    config: Mutex<ServeConfig>,
    others: Vec<IpAddr>,
    store: Mutex<Arc<SimStore>>,
    process: Arc<Mutex<ProcessState>>,
    /// True if the operator wants the host to be a member.
    wanted: AtomicBool,
    checks: Arc<Checks>,
}

fn ip_of(index: usize) -> IpAddr {
    Ipv4Addr::new(10, 0, 0, u8::try_from(index + 1).unwrap()).into()
}

fn name_of(index: usize) -> NodeName {
    format!("n{}", index + 1).parse().unwrap()
}

fn peer(index: usize) -> PeerConfig {
    let ip = sim::net::address(ip_of(index));
    PeerConfig {
        name: name_of(index),
        http_addr: format!("{ip}:{CLIENT_PORT}"),
        raft_addr: format!("{ip}:{RAFT_PORT}"),
    }
}

impl Host {
    /// Creates host number `index` of `hosts`. The first `founders` hosts are configured as peers.
    pub fn new(
        index: usize,
        (founders, hosts): (usize, usize),
        settings: HostSettings,
        checks: Arc<Checks>,
    ) -> Self {
        let me = peer(index);
        let ip = ip_of(index);
        let mut plain = Settings::default();
        plain.solo_after = settings.solo_after.map_or(SoloAfter::Never, SoloAfter::Timeout);
        plain.memory_mib = 256;
        let config = ServeConfig {
            spare_mib: 0,
            cluster_name: "sim".into(),
            id: me.name.clone(),
            listen: SocketAddr::new(Ipv4Addr::UNSPECIFIED.into(), CLIENT_PORT),
            raft_listen: SocketAddr::new(Ipv4Addr::UNSPECIFIED.into(), RAFT_PORT),
            advertise: me.http_addr,
            raft_advertise: me.raft_addr,
            peers: (0..founders).filter(|other| *other != index).map(peer).collect(),
            data_dir: format!("/data/{}", me.name).into(),
            lifetime: stegcluster_config::Lifetime::Lasting,
            restricting_settings: BTreeMap::new(),
            hints: Vec::new(),
            start: if founders == 1 && index == 0 { Start::Init } else { Start::Form },
            tls: None,
            settings: plain,
            timings: Timings::default(),
            snapshots: settings.snapshots,
        };
        Self {
            name: me.name,
            twin_of: None,
            ip,
            config: Mutex::new(config),
            others: (0..hosts).filter(|other| *other != index).map(ip_of).collect(),
            store: Mutex::default(),
            process: Arc::new(Mutex::new(ProcessState {
                outside: settings.spare,
                ..ProcessState::default()
            })),
            wanted: AtomicBool::new(!settings.spare),
            checks,
        }
    }

    /// Makes this spare host the twin of host number `original`.
    pub fn into_twin(mut self, original: usize) -> Self {
        let config = self.config.get_mut().unwrap();
        config.id = name_of(original);
        config.data_dir = format!("/data/{}", config.id).into();
        config.peers.retain(|peer| peer.name != config.id);
        self.name = format!("{}-twin", config.id).parse().unwrap();
        self.twin_of = Some(original);
        self
    }

    /// Returns whether the host should be a member of the cluster.
    pub fn is_wanted(&self) -> bool {
        self.wanted.load(Ordering::Relaxed)
    }

    /// Sets whether the operator wants the host to be a member.
    pub fn set_wanted(&self, wanted: bool) {
        self.wanted.store(wanted, Ordering::Relaxed);
    }

    /// Returns the node's handle, or `None` if the node is down or still opening its data.
    pub fn running(&self) -> Option<NodeHandle> {
        self.process.lock().unwrap().running.clone()
    }

    /// Returns how many times a snapshot has replaced the ledger on this disk.
    pub fn snapshots(&self) -> u32 {
        let store = self.store.lock().unwrap();
        LedgerState::load(&**store.contents()).unwrap().generation
    }

    /// Returns how often the node has started.
    pub fn starts(&self) -> u64 {
        self.process.lock().unwrap().generation
    }

    /// Returns true if the process was started and has not exited.
    pub fn is_started(&self) -> bool {
        self.process.lock().unwrap().started
    }

    /// Returns the cluster and the member id of this process, once it belongs to a cluster.
    pub fn member(&self) -> Option<(ClusterUuid, RaftId)> {
        let running = self.running()?;
        let consensus = running.replica.consensus.get()?;
        Some((consensus.cluster(), consensus.me()))
    }

    /// Registers this host's disk with the durability checker.
    pub fn register_disk(&self) {
        if let Some((cluster, me)) = self.member() {
            let disk = Arc::clone(&self.store.lock().unwrap());
            self.checks.lock().durability.register(cluster, me, &disk);
        }
    }

    /// Returns true if the host belongs to no cluster.
    pub fn is_outside(&self) -> bool {
        self.process.lock().unwrap().outside
    }

    /// Returns true if the node has stopped because it was removed or replaced.
    pub fn is_dismissed(&self) -> bool {
        self.process.lock().unwrap().dismissed
    }

    /// Describes the corruption of this host's ledger, if it has any.
    pub fn corruption(&self) -> Option<String> {
        let store = Arc::clone(self.store.lock().unwrap().contents());
        let cause = export(&*store, &mut |_| true).err()?;
        Some(format!("the ledger of {} is corrupt: {cause}", self.name))
    }

    /// Starts the process, unless it is running or powered off, or was dismissed. A host outside
    /// the cluster starts only if [`Self::is_wanted`].
    pub fn start(&self) {
        if self.is_outside() {
            if !self.is_wanted() {
                return;
            }
            self.wipe();
        }
        if self.process.lock().unwrap().needs_repair {
            self.wipe();
        }
        let generation = {
            let mut process = self.process.lock().unwrap();
            if process.started || process.off || process.dismissed {
                return;
            }
            process.started = true;
            process.generation += 1;
            process.generation
        };
        trace::line(format_args!("{} starts", self.name));
        let store = Arc::clone(&self.store.lock().unwrap());
        let main = NodeTask {
            name: self.name.clone(),
            others: self.others.clone(),
            config: self.config.lock().unwrap().clone(),
            store,
            process: Arc::clone(&self.process),
            generation,
            checks: Arc::clone(&self.checks),
        };
        let main = process::spawn_on(self.ip, main.run());
        let name = self.name.clone();
        let ip = self.ip;
        let shared = Arc::clone(&self.process);
        let checks = Arc::clone(&self.checks);
        // Spawn outside the simulated process, so that this task survives its exit.
        #[allow(clippy::disallowed_methods, reason = "a harness task")]
        tokio::spawn(async move {
            let result = main.await;
            let mut process = shared.lock().unwrap();
            if process.generation == generation && process.started {
                process.dismissed |= matches!(result, Ok(Err(NodeError::Dismissed { .. })));
                if let Ok(Err(NodeError::Corrupt { cause, .. })) = &result {
                    process.needs_repair = true;
                    if !process.rolled_back {
                        checks.violation(format!("{name} falsely reported corruption: {cause}"));
                    }
                }
                match result {
                    Ok(Ok(())) => trace::line(format_args!("{name} stopped")),
                    Ok(Err(error)) => trace::line(format_args!("{name} failed: {error}")),
                    Err(error) => trace::line(format_args!("{name} exited: {error}")),
                }
                process.started = false;
                process.running = None;
                drop(process);
                process::kill(ip);
            }
        });
    }

    /// Starts a dismissed node again, with the same disk.
    pub fn restart_dismissed(&self) {
        self.process.lock().unwrap().dismissed = false;
        self.start();
    }

    /// Sends SIGTERM: the node transfers leadership and exits.
    pub fn stop(&self) {
        if let Some(running) = self.running() {
            running.stop.cancel();
        }
    }

    /// Sends SIGKILL. The kernel keeps running, resets the open connections, and refuses new ones.
    pub fn kill(&self) {
        sim::net::reset_connections(self.ip);
        self.register_disk();
        {
            let mut process = self.process.lock().unwrap();
            process.started = false;
            process.running = None;
        }
        process::kill(self.ip);
    }

    /// Turns the machine off. Data that was not synced is lost.
    pub fn power_off(&self) {
        self.process.lock().unwrap().off = true;
        sim::net::power_off(self.ip);
        self.kill();
        self.store.lock().unwrap().power_off();
    }

    pub fn power_on(&self) {
        self.process.lock().unwrap().off = false;
        self.checks.on_reconnect();
        sim::net::power_on(self.ip);
    }

    /// Does what an operator does with a node that was removed or replaced: wipes it.
    pub fn retire(&self) {
        self.wipe();
        self.process.lock().unwrap().outside = !self.is_wanted();
    }

    /// Moves this host's disk into `twin`, and leaves an empty one. The process must be stopped.
    pub fn move_disk_to(&self, twin: &Self) {
        let store = Arc::clone(&self.store.lock().unwrap());
        twin.install_disk(store, disk::files(self.ip));
        self.wipe();
    }

    /// Puts an older copy of another host's disk into this twin.
    pub fn install_copy(&self, DiskCopy(store, files): DiskCopy) {
        self.install_disk(Arc::new(store), files);
        self.process.lock().unwrap().rolled_back = true;
    }

    /// The machine stays off until [`Self::power_on`].
    fn install_disk(&self, store: Arc<SimStore>, files: BTreeMap<PathBuf, Vec<u8>>) {
        self.power_off();
        *self.store.lock().unwrap() = store;
        disk::restore_files(self.ip, files);
        self.process.lock().unwrap().outside = false;
        self.update_addresses();
    }

    pub fn copy_disk(&self) -> DiskCopy {
        DiskCopy(self.store.lock().unwrap().copy(), disk::files(self.ip))
    }

    /// Replaces the disk with an older copy. The process must be stopped.
    pub fn roll_back(&self, DiskCopy(store, files): DiskCopy) {
        self.wipe();
        *self.store.lock().unwrap() = Arc::new(store);
        disk::restore_files(self.ip, files);
        self.process.lock().unwrap().rolled_back = true;
    }

    /// Returns true while the node still has rolled-back data.
    pub fn is_rolled_back(&self) -> bool {
        self.process.lock().unwrap().rolled_back
    }

    /// Puts the current addresses of all hosts into this host's configuration.
    pub fn update_addresses(&self) {
        let mut config = self.config.lock().unwrap();
        let own = sim::net::address(self.ip);
        config.advertise = format!("{own}:{CLIENT_PORT}");
        config.raft_advertise = format!("{own}:{RAFT_PORT}");
        for listed in &mut config.peers {
            *listed = peer((0..).find(|index| name_of(*index) == listed.name).unwrap());
        }
    }

    /// Replaces the disk with an empty one. The process must be stopped.
    pub fn wipe(&self) {
        disk::replace(self.ip);
        *self.store.lock().unwrap() = Arc::default();
        {
            let mut process = self.process.lock().unwrap();
            if self.twin_of.is_none() {
                process.outside = !self.is_wanted();
            }
            process.dismissed = false;
            process.rolled_back = false;
            process.needs_repair = false;
        }
        self.update_addresses();
    }

    /// Simulates `stegcluster recover`, which makes this host the only member. The process must be
    /// stopped.
    pub fn recover(&self) {
        let store = Arc::clone(&self.store.lock().unwrap());
        let before = all_records(store.contents());
        let cluster = process::enter(self.ip, || {
            let dir = self.config.lock().unwrap().data_dir.clone();
            let datadir = DataDir::open(&dir, &self.name).unwrap();
            let survey = recover::inspect(&**store.contents()).unwrap();
            let me = datadir.identity().raft_id;
            let me = survey.members.iter().find(|member| Some(member.raft_id) == me).unwrap();
            let me = Member { voter: true, ..me.clone() };
            let cluster = bootstrap::force_new_cluster(&datadir, &me).unwrap();
            let batch = recover::rewrite(&**store.contents(), &me).unwrap();
            store.write(batch, WriteDurability::Synced).unwrap();
            cluster
        });
        let after = all_records(store.contents());
        let mut checks = self.checks.lock();
        let ids: BTreeSet<&RecordId> = after.iter().map(|record| &record.id).collect();
        let lost = before.iter().find(|record| !ids.contains(&record.id));
        checks.report(
            lost.map(|lost| format!("{} lost {} while it was recovered", self.name, lost.id)),
        );
        checks.on_recover(cluster, &after);
    }
}

/// Returns all records on a disk: in its ledger and its log.
fn all_records(store: &Arc<MemoryStore>) -> Vec<Record> {
    let mut records = Vec::new();
    let from = 0_u64.to_be_bytes();
    let to = u64::MAX.to_be_bytes();
    let read = store.scan(Column::Log, &from, &to, &mut |_, json| {
        let entry: Value = serde_json::from_slice(json).unwrap();
        if let Ok(Command::Put { record }) =
            serde_json::from_value(entry["payload"]["Normal"].clone())
        {
            records.push(record);
        }
        ControlFlow::Continue(())
    });
    read.unwrap();
    let ledger = Ledger::new(Arc::clone(store) as Arc<dyn Store>);
    records.extend(ledger.page(None, usize::MAX).unwrap().0);
    records
}

/// The main task of a simulated node.
struct NodeTask {
    name: NodeName,
    others: Vec<IpAddr>,
    config: ServeConfig,
    store: Arc<SimStore>,
    process: Arc<Mutex<ProcessState>>,
    generation: u64,
    checks: Arc<Checks>,
}

impl NodeTask {
    async fn run(self) -> Result<(), NodeError> {
        let rt = RaftRt::new(tokio::runtime::Handle::current());
        let listener = net::listen(self.config.raft_listen, "Raft port").await?;
        // Simulate the latency of opening the database.
        sim::advance(Duration::from_millis(5)).await;
        let datadir = Arc::new(DataDir::open(&self.config.data_dir, &self.config.id)?);
        let disk = Arc::clone(&self.store);
        let replica = Replica::open(&self.config, rt, self.store, datadir, NodeContext::default())?;
        let mut routes = Routes::default();
        let status = NodeStatus { id: self.config.id.clone(), ..NodeStatus::default() };
        replica.mount(&mut routes, move || status.clone());
        let stop = CancellationToken::new();
        {
            let mut process = self.process.lock().unwrap();
            if process.generation == self.generation && process.started {
                process.running = Some(NodeHandle {
                    replica: replica.clone(),
                    ledger: replica.ledger(),
                    stop: stop.clone(),
                });
            }
        }
        #[allow(clippy::disallowed_methods, reason = "a task of the harness, not of the node")]
        tokio::spawn(observe(
            self.name,
            process::host(),
            self.others,
            disk,
            replica.clone(),
            self.checks,
        ));
        replica.start(Some(listener), routes);
        let result = replica.run(&stop).await;
        replica.transfer_leadership("shutdown").await;
        replica.shutdown().await.and(result)
    }
}

/// Reports the node's view changes and solo mode transitions to the checkers.
async fn observe(
    name: NodeName,
    ip: IpAddr,
    others: Vec<IpAddr>,
    disk: Arc<SimStore>,
    replica: Replica,
    checks: Arc<Checks>,
) {
    let node = &name;
    let is_unreachable = || !others.iter().any(|other| sim::net::is_reachable(*other, ip));
    let mut views = replica.views.subscribe();
    let mut states = replica.state.subscribe();
    let mut was_solo = false;
    // Drop `replica` below: it holds a sender that would keep the channel open.
    let links = replica.links.clone();
    drop(replica);
    checks.lock().solo.on_leave(node);
    loop {
        tokio::select! {
            biased;
            changed = views.changed() => {
                if changed.is_err() {
                    break;
                }
                let view = views.borrow_and_update().clone();
                let cluster = links.sender().cluster();
                if let (Some(cluster), Some(me)) = (cluster, view.me) {
                    checks.lock().durability.register(cluster, me, &disk);
                }
                checks.observe(node, cluster, &view);
            }
            Ok(()) = states.changed() => {
                let state = states.borrow_and_update().clone();
                trace::line(format_args!("{node} is {state:?}"));
                let is_solo = state == NodeState::Solo;
                let mut checks = checks.lock();
                if is_solo && !was_solo {
                    checks.solo.on_enter(node, &views, is_unreachable());
                } else if !is_solo {
                    checks.solo.on_leave(node);
                }
                was_solo = is_solo;
            }
        }
    }
    checks.lock().solo.on_leave(node);
}
