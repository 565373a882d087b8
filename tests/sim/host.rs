//! A simulated host: its process, and the parts that survive a crash (disk, database, address).

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::ops::ControlFlow;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde_json::Value;
use stegcluster::config::{PeerConfig, ServeConfig, Snapshots, Timings};
use stegcluster::consensus::ledger::Command;
use stegcluster::consensus::ledger::apply::LedgerState;
use stegcluster::consensus::ledger::query::Ledger;
use stegcluster::consensus::peer::routes::Routes;
use stegcluster::consensus::raft::recover;
use stegcluster::consensus::submit::LedgerOrJournal;
use stegcluster::consensus::view::Member;
use stegcluster::host::datadir::DataDir;
use stegcluster::host::rt::RaftRt;
use stegcluster::host::store::{Column, Durability, MemoryStore, Reader as _, Store};
use stegcluster::ident::{ClusterUuid, NodeName, RaftId, RecordId};
use stegcluster::node::{NodeError, Replica};
use stegcluster::observe::log::LogFormat;
use stegcluster::record::Record;
use stegcluster::sim::{self, disk, process};
use stegcluster::{consensus::bootstrap, host::net};
use tokio_util::sync::CancellationToken;

use crate::disk::SimStore;
use crate::properties::Checks;
use crate::trace;

const RAFT_PORT: u16 = 5001;
const CLIENT_PORT: u16 = 8081;

/// A running process: its core, and a way to stop it.
#[derive(Clone)]
pub struct Running {
    pub core: Replica,
    /// The ledger, as clients reach it.
    pub ledger: LedgerOrJournal,
    pub stop: CancellationToken,
}

/// The state of a host's process.
#[derive(Default)]
struct Process {
    running: Option<Running>,
    /// Incremented at each start, so that the end of an old process is not mistaken for the end of
    /// the new one.
    number: u64,
    started: bool,
    /// The machine has no power.
    off: bool,
    /// The host belongs to no cluster: it is a spare that was not added yet, or its cluster removed
    /// it and has all its records.
    out: bool,
    /// The disk is an older copy, and the node has not noticed yet.
    rolled_back: bool,
    /// The node has noticed a rollback, and starts again as a new member.
    repairs: bool,
}

/// Settings that can differ between hosts.
#[derive(Debug, Clone, Copy)]
pub struct Settings {
    pub snapshots: Snapshots,
    pub solo_after: Option<Duration>,
    /// The host joins later, and the configuration of the others does not name it.
    pub spare: bool,
}

/// The Raft ports of the hosts that have moved. A host keeps its IP address, by which the simulation
/// knows its disk and process.
pub type Ports = Arc<Mutex<BTreeMap<NodeName, u16>>>;

/// A copy of a host's database and small files.
pub struct DiskCopy(SimStore, BTreeMap<PathBuf, Vec<u8>>);

/// A simulated host.
pub struct Host {
    pub name: NodeName,
    pub ip: IpAddr,
    config: Mutex<ServeConfig>,
    ports: Ports,
    others: Vec<IpAddr>,
    store: Mutex<Arc<SimStore>>,
    process: Arc<Mutex<Process>>,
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
    let ip = ip_of(index);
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
        settings: Settings,
        ports: Ports,
        checks: Arc<Checks>,
    ) -> Self {
        let me = peer(index);
        let ip = ip_of(index);
        let config = ServeConfig {
            patience: stegcluster::limits::PATIENCE,
            cluster_name: "sim".into(),
            id: me.name.clone(),
            listen: SocketAddr::new(ip, CLIENT_PORT),
            raft_listen: SocketAddr::new(ip, RAFT_PORT),
            advertise: me.http_addr,
            raft_advertise: me.raft_addr,
            peers: (0..founders).filter(|other| *other != index).map(peer).collect(),
            data_dir: format!("/data/{}", me.name).into(),
            cover: None,
            solo_after: settings.solo_after,
            supervise: false,
            codec_threads: 1,
            remote_admin: false,
            public_url: None,
            memory_mib: 256,
            tokens: None,
            security: stegcluster::config::Security::default(),
            cover_cache_mib: 0,
            connections_max: 4096,
            connections_per_client_max: 4096,
            log_format: LogFormat::Text,
            log_filter: "off".into(),
            timings: Timings::default(),
            snapshots: settings.snapshots,
        };
        Self {
            name: me.name,
            ip,
            config: Mutex::new(config),
            ports,
            others: (0..hosts).filter(|other| *other != index).map(ip_of).collect(),
            store: Mutex::default(),
            process: Arc::new(Mutex::new(Process { out: settings.spare, ..Process::default() })),
            wanted: AtomicBool::new(!settings.spare),
            checks,
        }
    }

    /// Returns whether the host should be a member of the cluster.
    pub fn is_wanted(&self) -> bool {
        self.wanted.load(Ordering::Relaxed)
    }

    /// Sets whether the operator wants the host to be a member.
    pub fn want(&self, wanted: bool) {
        self.wanted.store(wanted, Ordering::Relaxed);
    }

    /// Returns the process from the moment when its data folder is open until it ends.
    pub fn running(&self) -> Option<Running> {
        self.process.lock().unwrap().running.clone()
    }

    /// Returns how many times a snapshot has replaced the ledger on this disk.
    pub fn snapshots(&self) -> u32 {
        let store = self.store.lock().unwrap();
        LedgerState::load(&**store.contents()).unwrap().generation
    }

    /// Returns true if the process was started and has not ended.
    pub fn is_started(&self) -> bool {
        self.process.lock().unwrap().started
    }

    /// Returns the cluster and the member id of this process, once it belongs to a cluster.
    fn member(&self) -> Option<(ClusterUuid, RaftId)> {
        let running = self.running()?;
        let consensus = running.core.late.get()?;
        Some((consensus.cluster(), consensus.me()))
    }

    /// Tells the checks which member this disk belongs to.
    pub fn note_disk(&self) {
        if let Some((cluster, me)) = self.member() {
            let disk = Arc::clone(&self.store.lock().unwrap());
            self.checks.lock().stable.belongs(cluster, me, &disk);
        }
    }

    /// Returns the number of records that are still in this host's journal.
    pub fn journal(&self) -> usize {
        journalled(self.store.lock().unwrap().contents()).len()
    }

    /// Returns true if the host belongs to no cluster.
    pub fn is_out(&self) -> bool {
        self.process.lock().unwrap().out
    }

    /// Starts the process, unless it runs already or the machine has no power. A host that the
    /// cluster removed starts as a new node if it should be a member, else not at all.
    pub fn start(&self) {
        if self.is_out() {
            if !self.is_wanted() {
                return;
            }
            self.empty(&[]);
        }
        if self.process.lock().unwrap().repairs {
            self.wipe();
        }
        let number = {
            let mut process = self.process.lock().unwrap();
            if process.started || process.off {
                return;
            }
            process.started = true;
            process.number += 1;
            process.number
        };
        trace::line(format_args!("{} starts", self.name));
        let store = Arc::clone(&self.store.lock().unwrap());
        let main = Main {
            others: self.others.clone(),
            config: self.config.lock().unwrap().clone(),
            store: Arc::clone(&store),
            process: Arc::clone(&self.process),
            number,
            checks: Arc::clone(&self.checks),
        };
        let main = process::spawn_on(self.ip, main.run());
        let (name, ip, shared) = (self.name.clone(), self.ip, Arc::clone(&self.process));
        let checks = Arc::clone(&self.checks);
        // This task does not belong to the host's process, because it must see the process end.
        #[allow(clippy::disallowed_methods, reason = "a task of the simulation's own")]
        tokio::spawn(async move {
            let ended = main.await;
            let removed = matches!(ended, Ok(Err(NodeError::Removed { .. })));
            let mut process = shared.lock().unwrap();
            if process.number == number && process.started {
                // If records are left in the journal, the process must start again with the same
                // folder.
                process.out = removed && journalled(store.contents()).is_empty();
                if let Ok(Err(NodeError::Damaged { cause, .. })) = &ended {
                    process.repairs = true;
                    if !process.rolled_back {
                        checks.violation(format!("{name} wrongly gave up its data: {cause}"));
                    }
                }
                match ended {
                    Ok(Ok(())) => trace::line(format_args!("{name} stopped")),
                    Ok(Err(error)) => trace::line(format_args!("{name} failed: {error}")),
                    Err(error) => trace::line(format_args!("{name} ended: {error}")),
                }
                process.started = false;
                process.running = None;
                drop(process);
                process::kill(ip);
            }
        });
    }

    /// Sends SIGTERM: the process hands over and then ends.
    pub fn stop(&self) {
        if let Some(running) = self.running() {
            running.stop.cancel();
        }
    }

    /// Sends SIGKILL. The kernel keeps running and refuses connections.
    pub fn kill(&self) {
        self.note_disk();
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
        self.checks.everyone_may_be_heard();
        sim::net::power_on(self.ip);
    }

    /// Replaces the disk with an empty one. The process must not run.
    pub fn wipe(&self) {
        let lost = journalled(self.store.lock().unwrap().contents());
        self.empty(&lost);
    }

    pub fn copy_disk(&self) -> DiskCopy {
        DiskCopy(self.store.lock().unwrap().copy(), disk::files(self.ip))
    }

    /// Replaces the disk with an older copy. The process must not run.
    pub fn roll_back(&self, DiskCopy(store, files): DiskCopy) {
        self.wipe();
        *self.store.lock().unwrap() = Arc::new(store);
        disk::restore_files(self.ip, files);
        self.process.lock().unwrap().rolled_back = true;
    }

    /// Returns true from a rollback until the node has given up that copy.
    pub fn is_rolled_back(&self) -> bool {
        self.process.lock().unwrap().rolled_back
    }

    /// Gives the host a new address, which no configuration has yet.
    pub fn change_address(&self) {
        *self.ports.lock().unwrap().entry(self.name.clone()).or_insert(RAFT_PORT) += 1;
    }

    /// Puts the current addresses of all hosts into this host's configuration.
    pub fn correct_addresses(&self) {
        let (mut config, ports) = (self.config.lock().unwrap(), self.ports.lock().unwrap());
        let port = |name: &NodeName| ports.get(name).copied().unwrap_or(RAFT_PORT);
        config.raft_listen.set_port(port(&self.name));
        config.raft_advertise = config.raft_listen.to_string();
        for peer in &mut config.peers {
            let (ip, _) = peer.raft_addr.split_once(':').unwrap();
            peer.raft_addr = format!("{ip}:{}", port(&peer.name));
        }
    }

    /// Empties the disk. Acknowledged records may be lost only if they are in `excused`.
    fn empty(&self, excused: &[Record]) {
        disk::replace(self.ip);
        *self.store.lock().unwrap() = Arc::default();
        {
            let mut process = self.process.lock().unwrap();
            (process.out, process.rolled_back, process.repairs) = (!self.is_wanted(), false, false);
        }
        self.correct_addresses();
        let mut checks = self.checks.lock();
        checks.records.wiped(self.name.as_str(), excused);
        checks.reads.forget(self.name.as_str());
    }

    /// Runs `stegcluster recover`: all other disks are lost, and this host continues alone. The
    /// process must not run.
    pub fn recover(&self) {
        let store = Arc::clone(&self.store.lock().unwrap());
        let before = all_records(store.contents());
        let cluster = process::enter(self.ip, || {
            let directory = self.config.lock().unwrap().data_dir.clone();
            let datadir = DataDir::open(&directory, &self.name).unwrap();
            let survey = recover::survey(&**store.contents()).unwrap();
            let me = datadir.identity().raft_id;
            let me = survey.members.iter().find(|member| Some(member.raft_id) == me).unwrap();
            let me = Member { voter: true, ..me.clone() };
            let cluster = bootstrap::refound(&datadir, &me).unwrap();
            let batch = recover::rewrite(&**store.contents(), &me).unwrap();
            store.write(batch, Durability::Synced).unwrap();
            cluster
        });
        let after = all_records(store.contents());
        let mut checks = self.checks.lock();
        let ids: BTreeSet<&RecordId> = after.iter().map(|record| &record.id).collect();
        let lost = before.iter().find(|record| !ids.contains(&record.id));
        checks.report(
            lost.map(|lost| format!("{} lost {} while it was recovered", self.name, lost.id)),
        );
        checks.only_one_is_left(cluster, &after);
    }
}

/// Returns the records in a disk's journal. No process may have the journal open.
fn journalled(store: &Arc<MemoryStore>) -> Vec<Record> {
    let mut records = Vec::new();
    let read = store.scan(Column::Journal, b"r", b"s", &mut |_, json| {
        records.push(serde_json::from_slice(json).unwrap());
        ControlFlow::Continue(())
    });
    read.unwrap();
    records
}

/// Returns all records on a disk: in its ledger, its log and its journal.
fn all_records(store: &Arc<MemoryStore>) -> Vec<Record> {
    let mut records = journalled(store);
    let (from, to) = (0_u64.to_be_bytes(), u64::MAX.to_be_bytes());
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

/// The arguments of the process's main function.
struct Main {
    others: Vec<IpAddr>,
    config: ServeConfig,
    store: Arc<SimStore>,
    process: Arc<Mutex<Process>>,
    number: u64,
    checks: Arc<Checks>,
}

impl Main {
    async fn run(self) -> Result<(), NodeError> {
        let rt = RaftRt::new(tokio::runtime::Handle::current());
        let listener = net::listen(self.config.raft_listen, "Raft port").await?;
        // Opening a database takes about this long.
        sim::pass(Duration::from_millis(5)).await;
        let datadir = Arc::new(DataDir::open(&self.config.data_dir, &self.config.id)?);
        let disk = Arc::clone(&self.store);
        let core = Replica::open(&self.config, rt, self.store, datadir)?;
        let mut routes = Routes::default();
        core.mount(&mut routes);
        let stop = CancellationToken::new();
        {
            let mut process = self.process.lock().unwrap();
            if process.number == self.number && process.started {
                process.running =
                    Some(Running { core: core.clone(), ledger: core.ledger(), stop: stop.clone() });
            }
        }
        #[allow(clippy::disallowed_methods, reason = "a task of the harness, not of the node")]
        tokio::spawn(observe(self.config, self.others, disk, core.clone(), self.checks));
        core.start(Some(listener), routes);
        let result = core.run(&stop).await;
        core.hand_over("this node stops").await;
        core.shutdown().await.and(result)
    }
}

/// Reports every view that the node publishes to the checks, and each change between serving alone
/// and having a quorum.
async fn observe(
    config: ServeConfig,
    others: Vec<IpAddr>,
    disk: Arc<SimStore>,
    core: Replica,
    checks: Arc<Checks>,
) {
    let (node, ip) = (&config.id, config.raft_listen.ip());
    // Returns true if nothing from another host can reach this one.
    let is_deaf = || !others.iter().any(|other| sim::net::passes(*other, ip));
    let (mut views, mut solo) = (core.views.subscribe(), core.solo.changes());
    // Drop `core` below: it holds a sender that would keep the channel open.
    let (links, metrics) = (core.links.clone(), Arc::clone(&core.metrics));
    drop(core);
    checks.lock().alone.left(node);
    loop {
        tokio::select! {
            biased;
            changed = views.changed() => {
                if changed.is_err() {
                    break;
                }
                let (view, cluster) = (views.borrow_and_update().clone(), links.sender().cluster());
                if let (Some(cluster), Some(me)) = (cluster, view.me) {
                    checks.lock().stable.belongs(cluster, me, &disk);
                }
                checks.saw(node, cluster, &view);
            }
            Ok(()) = solo.changed() => {
                let on = *solo.borrow_and_update();
                let what = if on { "serves alone" } else { "has a quorum" };
                trace::line(format_args!("{node} {what}"));
                let alone = &mut checks.lock().alone;
                if on {
                    alone.began(node, &views, is_deaf());
                } else {
                    alone.left(node);
                }
            }
        }
    }
    let mut checks = checks.lock();
    checks.alone.left(node);
    checks.alone.drained += metrics.journal_drained_total.get();
}
