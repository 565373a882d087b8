//! The faults that the simulation can inject into a cluster.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use stegcluster_platform::sim::net::LinkQuality;
use stegcluster_platform::sim::{self, disk, net, process, random};

use crate::cluster::Cluster;
use crate::{clients, trace};

/// A fault. Hosts are given by their index.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Fault {
    /// SIGTERM, as sent by `systemctl restart`.
    Stop(usize),
    /// SIGKILL. The kernel then refuses connections.
    Kill(usize),
    KillAll,
    /// The host stops responding and loses its unsynced data.
    PowerOff(usize),
    PowerOffAll,
    /// SIGSTOP.
    Freeze(usize),
    /// Blocks traffic from the first host to the second.
    BlockOneWay(usize, usize),
    /// Blocks traffic between two hosts in both directions.
    BlockBoth(usize, usize),
    /// Blocks all traffic to the host.
    BlockInbound(usize),
    /// Blocks all traffic from the host.
    BlockOutbound(usize),
    Isolate(usize),
    /// Partitions a range of hosts, given as (first host, count), from the rest.
    Split(usize, usize),
    /// Partitions the other hosts into two groups. The given host still reaches both.
    Bridge(usize),
    /// Delays each segment by up to this many milliseconds.
    Delay(u64),
    /// This percentage of segments is lost and retransmitted.
    Loss(u64),
    /// Delays each segment by a random time with this mean, in milliseconds.
    Jitter(u64),
    /// Limits each link to this many kbit/s.
    Bandwidth(u32),
    SlowDisk(usize, u64),
    SlowDisks(u64),
    StuckDisk(usize),
    FailingDisk(usize),
    /// The disk is replaced with an empty one.
    Wipe(usize),
    /// The disk is replaced with a copy that is a few seconds old.
    Rollback(usize),
    /// These hosts restart at new addresses. The others keep their old configuration.
    Readdress(Vec<usize>),
    /// These hosts get new addresses while their nodes run.
    Move(Vec<usize>),
    /// Each of these hosts gets the address of the next one while their nodes run. Two hosts swap.
    Rotate(Vec<usize>),
    /// Large segments are lost between a host and one other host, or all others.
    DropLarge(usize, Option<usize>),
    /// The host's wall clock jumps by this many milliseconds.
    ClockJump(usize, i64),
    /// Connection resets per 1,000 segments.
    Resets(u64),
    /// The operator adds a spare host.
    Add(usize),
    /// The operator removes a member. If the cluster would become too small, the member returns as
    /// a new node.
    Remove(usize),
    /// The host gets an empty disk. Its old disk returns in the twin after this many milliseconds.
    Replace(u64),
    /// The twin starts with an older copy of its host's disk, while that host runs.
    Clone,
    /// All other disks are lost, and the operator runs `recover` on this host.
    Recover(usize),
}

impl Fault {
    /// Returns true if this fault must not cause a leader change.
    pub fn is_harmless(&self, leader: usize, hosts: usize) -> bool {
        match *self {
            Self::Stop(host)
            | Self::Kill(host)
            | Self::PowerOff(host)
            | Self::Freeze(host)
            | Self::Isolate(host)
            | Self::BlockInbound(host)
            | Self::BlockOutbound(host)
            | Self::SlowDisk(host, _)
            | Self::StuckDisk(host)
            | Self::FailingDisk(host) => host != leader,
            // At most one follower suspects the leader, which is short of a quorum.
            Self::BlockOneWay(_, _) | Self::BlockBoth(_, _) => hosts >= 3,
            Self::DropLarge(host, other) => host != leader || other.is_some(),
            Self::ClockJump(_, _) => true,
            Self::Delay(ms) => ms <= 10,
            Self::Move(ref moved) => moved.len() == 1 && moved[0] != leader,
            Self::KillAll
            | Self::PowerOffAll
            | Self::Split(_, _)
            | Self::Bridge(_)
            | Self::Loss(_)
            | Self::Jitter(_)
            | Self::Bandwidth(_)
            | Self::SlowDisks(_)
            | Self::Wipe(_)
            | Self::Rollback(_)
            | Self::Readdress(_)
            | Self::Rotate(_)
            | Self::Resets(_)
            | Self::Add(_)
            | Self::Remove(_)
            | Self::Replace(_)
            | Self::Clone
            | Self::Recover(_) => false,
        }
    }

    /// Returns true if the fault only blocks traffic between some hosts.
    pub fn is_partition(&self) -> bool {
        matches!(
            self,
            Self::BlockOneWay(..)
                | Self::BlockBoth(..)
                | Self::BlockInbound(_)
                | Self::BlockOutbound(_)
                | Self::Isolate(_)
                | Self::Split(..)
                | Self::Bridge(_)
        )
    }

    /// Returns the host that the others consider dead, if there is one.
    pub fn dead_host(&self) -> Option<usize> {
        match *self {
            Self::Kill(host)
            | Self::PowerOff(host)
            | Self::Freeze(host)
            | Self::Isolate(host)
            | Self::BlockOutbound(host) => Some(host),
            _ => None,
        }
    }

    /// Returns true if the cluster must recover fully before it loses a disk. After a move, one
    /// disk may be at the only address that the other nodes know.
    pub fn needs_recovery(&self) -> bool {
        matches!(
            self,
            Self::Wipe(_)
                | Self::Move(_)
                | Self::Rotate(_)
                | Self::Rollback(_)
                | Self::Remove(_)
                | Self::Replace(_)
                | Self::Clone
                | Self::Recover(_)
        )
    }

    /// Returns the name of the fault without its parameters.
    pub fn kind(&self) -> String {
        let debug = format!("{self:?}");
        debug.split('(').next().unwrap_or_default().to_owned()
    }

    pub async fn begin(&self, cluster: &Cluster) {
        trace::line(format_args!("FAULT {self:?}"));
        *cluster.faults.lock().unwrap().entry(self.kind()).or_default() += 1;
        let hosts = &cluster.hosts;
        match *self {
            Self::Stop(host) => hosts[host].stop(),
            Self::Kill(host) => hosts[host].kill(),
            Self::KillAll => hosts.iter().for_each(|host| host.kill()),
            Self::PowerOff(host) => hosts[host].power_off(),
            Self::PowerOffAll => hosts.iter().for_each(|host| host.power_off()),
            Self::Freeze(host) => process::freeze(hosts[host].ip),
            Self::Delay(ms) => {
                quality(cluster, LinkQuality { delay_ms: (0, ms), ..LinkQuality::default() })
            }
            Self::Loss(percent) => {
                quality(cluster, LinkQuality { loss_percent: percent, ..LinkQuality::default() });
            }
            Self::Jitter(ms) => {
                quality(cluster, LinkQuality { jitter_ms: ms, ..LinkQuality::default() });
            }
            Self::Bandwidth(kbit) => {
                quality(cluster, LinkQuality { kbit_per_s: Some(kbit), ..LinkQuality::default() });
            }
            Self::SlowDisk(host, ms) => {
                cluster.checks.lock().lease.set_slow_disks(true);
                disk::slow_down(hosts[host].ip, ms / 4, ms);
            }
            Self::SlowDisks(ms) => {
                cluster.checks.lock().lease.set_slow_disks(true);
                hosts.iter().for_each(|host| disk::slow_down(host.ip, ms / 4, ms));
            }
            Self::StuckDisk(host) => disk::stall(hosts[host].ip),
            Self::FailingDisk(host) => disk::fail(hosts[host].ip),
            Self::Wipe(host) => {
                hosts[host].kill();
                sim::advance(Duration::from_millis(20)).await;
                hosts[host].wipe();
            }
            Self::Rollback(host) => roll_back(cluster, host).await,
            Self::Readdress(ref moved) => {
                moved.iter().for_each(|host| hosts[*host].kill());
                moved
                    .iter()
                    .for_each(|host| net::set_address(hosts[*host].ip, cluster.new_address()));
                moved.iter().for_each(|host| hosts[*host].update_addresses());
            }
            Self::Move(ref moved) => {
                move_hosts(cluster, moved, moved.iter().map(|_| cluster.new_address()).collect());
            }
            Self::Rotate(ref moved) => {
                let mut addresses: Vec<IpAddr> =
                    moved.iter().map(|host| net::address(hosts[*host].ip)).collect();
                addresses.rotate_left(1);
                move_hosts(cluster, moved, addresses);
            }
            Self::DropLarge(host, other) => drop_large(cluster, host, other, true),
            Self::ClockJump(host, ms) => process::set_clock(hosts[host].ip, ms),
            Self::Resets(per_thousand) => net::set_reset_rate(per_thousand),
            Self::Add(host) => {
                hosts[host].set_wanted(true);
                hosts[host].start();
                cluster.invite_missing();
            }
            Self::Remove(host) => remove(cluster, host).await,
            Self::Replace(return_ms) => replace(cluster, Duration::from_millis(return_ms)).await,
            Self::Clone => clone(cluster).await,
            Self::Recover(host) => {
                hosts.iter().for_each(|host| host.kill());
                sim::advance(Duration::from_millis(20)).await;
                for (index, other) in hosts.iter().enumerate() {
                    if index != host && !other.is_outside() {
                        other.wipe();
                    }
                }
                hosts[host].recover();
            }
            Self::BlockOneWay(_, _)
            | Self::BlockBoth(_, _)
            | Self::BlockInbound(_)
            | Self::BlockOutbound(_)
            | Self::Isolate(_)
            | Self::Split(_, _)
            | Self::Bridge(_) => {
                for (a, b) in cluster.links().filter(|(a, b)| self.blocks(*a, *b, hosts.len())) {
                    cluster.partition(a, b);
                }
            }
        }
    }

    /// Returns true if the fault blocks everything from `a` to `b`.
    fn blocks(&self, a: usize, b: usize, hosts: usize) -> bool {
        match *self {
            Self::BlockOneWay(from, to) => (a, b) == (from, to),
            Self::BlockBoth(one, other) => (a, b) == (one, other) || (a, b) == (other, one),
            Self::BlockInbound(host) => b == host,
            Self::BlockOutbound(host) => a == host,
            Self::Isolate(host) => a == host || b == host,
            Self::Split(first, count) => {
                let inside = |host: usize| (host + hosts - first) % hosts < count;
                inside(a) != inside(b)
            }
            Self::Bridge(host) => {
                let group = |other: usize| (other + hosts - host - 1) % hosts < hosts / 2;
                a != host && b != host && group(a) != group(b)
            }
            _ => false,
        }
    }

    /// Ends the fault, and restarts the processes that it stopped.
    pub async fn end(&self, cluster: &Cluster) {
        trace::line(format_args!("END {self:?}"));
        let hosts = &cluster.hosts;
        match *self {
            Self::Stop(host) | Self::Kill(host) | Self::Wipe(host) | Self::Rollback(host) => {
                hosts[host].start()
            }
            Self::Readdress(ref moved) => moved.iter().for_each(|host| hosts[*host].start()),
            Self::DropLarge(host, other) => drop_large(cluster, host, other, false),
            Self::PowerOff(host) => {
                hosts[host].power_on();
                hosts[host].start();
            }
            Self::KillAll | Self::PowerOffAll | Self::Recover(_) => {
                for host in hosts {
                    host.power_on();
                    host.start();
                }
            }
            Self::Freeze(host) => process::thaw(hosts[host].ip),
            Self::Delay(_) | Self::Loss(_) | Self::Jitter(_) | Self::Bandwidth(_) => {
                quality(cluster, LinkQuality::default())
            }
            Self::SlowDisk(host, _) | Self::StuckDisk(host) | Self::FailingDisk(host) => {
                disk::repair(hosts[host].ip);
                cluster.checks.lock().lease.set_slow_disks(false);
            }
            Self::SlowDisks(_) => {
                hosts.iter().for_each(|host| disk::repair(host.ip));
                cluster.checks.lock().lease.set_slow_disks(false);
            }
            Self::ClockJump(host, _) => process::set_clock(hosts[host].ip, 0),
            Self::Resets(_) => net::set_reset_rate(0),
            // New addresses and changes by an operator are permanent.
            Self::Move(_)
            | Self::Rotate(_)
            | Self::Add(_)
            | Self::Remove(_)
            | Self::Replace(_)
            | Self::Clone => {}
            Self::BlockOneWay(_, _)
            | Self::BlockBoth(_, _)
            | Self::BlockInbound(_)
            | Self::BlockOutbound(_)
            | Self::Isolate(_)
            | Self::Split(_, _)
            | Self::Bridge(_) => {
                for (a, b) in cluster.links().filter(|(a, b)| self.blocks(*a, *b, hosts.len())) {
                    cluster.heal(a, b);
                }
            }
        }
    }
}

/// Gives the hosts `moved` these addresses. A node that restarts later knows the addresses from
/// just before, as a real one has saved them.
fn move_hosts(cluster: &Cluster, moved: &[usize], addresses: Vec<IpAddr>) {
    cluster.hosts.iter().for_each(|host| host.update_addresses());
    for (host, address) in moved.iter().zip(addresses) {
        net::set_address(cluster.hosts[*host].ip, address);
    }
}

/// Timeout for a membership change.
const ADMIN_TIMEOUT: Duration = Duration::from_secs(5);

/// Removes a member like `stegcluster members remove`, transferring leadership first if needed.
pub async fn remove(cluster: &Cluster, host: usize) {
    let leaving = &cluster.hosts[host];
    for _ in 0..2 {
        let Some(leader) = cluster.leader() else { return };
        let Some(running) = cluster.hosts[leader].running() else { return };
        let replica = running.replica;
        let ip = cluster.hosts[leader].ip;
        let name = leaving.name.clone();
        if leader == host {
            let transfer =
                process::spawn_on(
                    ip,
                    async move { replica.transfer_leadership("admin request").await },
                );
            // If the transfer fails, the removal fails too.
            let _ = tokio::time::timeout(ADMIN_TIMEOUT, transfer).await;
            continue;
        }
        let pending = Arc::clone(&cluster.changes);
        let removing = process::spawn_on(ip, async move {
            let _pending = pending;
            replica.members.remove(&name).await
        });
        // After a timeout the removal may still take effect. The removed node then exits by itself.
        let result = tokio::time::timeout(ADMIN_TIMEOUT, removing).await;
        trace::line(format_args!("{} is removed: {result:?}", leaving.name));
        if matches!(result, Ok(Ok(Ok(())))) && cluster.members().count() > cluster.founders {
            leaving.set_wanted(false);
        }
        return;
    }
}

async fn replace(cluster: &Cluster, return_after: Duration) {
    let (twin, host) = cluster.twins().unwrap();
    host.kill();
    sim::advance(Duration::from_millis(20)).await;
    host.move_disk_to(twin);
    host.start();
    let twin = Arc::clone(twin);
    crate::tasks::spawn(async move {
        sim::advance(return_after).await;
        twin.power_on();
        twin.start();
    });
}

/// As in [`roll_back`], the other nodes must have a newer checkpoint than the copy.
async fn clone(cluster: &Cluster) {
    let (twin, host) = cluster.twins().unwrap();
    let copy = host.copy_disk();
    if clients::put_new(cluster, host).await {
        sim::advance(Duration::from_secs(4)).await;
        twin.install_copy(copy);
        let twin = Arc::clone(twin);
        // Let the other faults of the episode begin first.
        let delay = Duration::from_millis(random::draw(|rng| rng.range(0..=2000)));
        crate::tasks::spawn(async move {
            sim::advance(delay).await;
            twin.power_on();
            twin.start();
        });
    }
}

/// Copies a disk, and restores the copy once the other nodes have stored a newer checkpoint. No
/// node can detect a rollback before that.
async fn roll_back(cluster: &Cluster, host: usize) {
    let host = &cluster.hosts[host];
    let copy = host.copy_disk();
    if clients::put_new(cluster, host).await {
        sim::advance(Duration::from_secs(4)).await;
        host.kill();
        sim::advance(Duration::from_millis(20)).await;
        host.roll_back(copy);
    }
}

fn drop_large(cluster: &Cluster, host: usize, other: Option<usize>, drops: bool) {
    for (a, b) in cluster.links().filter(|&(a, b)| a == host && other.unwrap_or(b) == b) {
        net::drop_large(cluster.hosts[a].ip, cluster.hosts[b].ip, drops);
        net::drop_large(cluster.hosts[b].ip, cluster.hosts[a].ip, drops);
    }
}

/// Sets the quality of all links.
pub fn quality(cluster: &Cluster, quality: LinkQuality) {
    for (a, b) in cluster.links() {
        net::set_quality(cluster.hosts[a].ip, cluster.hosts[b].ip, quality);
    }
}
