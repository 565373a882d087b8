//! The faults that can happen to a cluster. Each fault begins, lasts for a while, and ends.

use std::sync::Arc;
use std::time::Duration;

use stegcluster::record::Durability;
use stegcluster::sim::net::Quality;
use stegcluster::sim::{self, disk, net, process};

use crate::cluster::Cluster;
use crate::{clients, trace};

/// A fault. Hosts are given by their index.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Fault {
    /// SIGTERM, as `systemctl restart` sends it.
    Stop(usize),
    /// SIGKILL. The kernel then refuses connections.
    Kill(usize),
    KillAll,
    /// The machine is silent, and data that was not synced is lost.
    PowerOff(usize),
    PowerOffAll,
    /// SIGSTOP.
    Freeze(usize),
    /// Cuts the connection from the first host to the second.
    Cut(usize, usize),
    /// Cuts the connection between two hosts in both directions.
    CutBoth(usize, usize),
    /// The host receives nothing.
    Deaf(usize),
    /// Nobody receives anything from the host.
    Mute(usize),
    Isolate(usize),
    /// Separates a group of hosts from the rest. The first number is the group's first host, the
    /// second its size.
    Split(usize, usize),
    /// Splits the other hosts into two groups that reach only the given host.
    Bridge(usize),
    /// Every segment takes up to this many milliseconds.
    Delay(u64),
    /// This percentage of segments arrives late, because they are sent again.
    Loss(u64),
    SlowDisk(usize, u64),
    SlowDisks(u64),
    StuckDisk(usize),
    FailingDisk(usize),
    /// The disk is lost with everything on it.
    Wipe(usize),
    /// The disk is replaced with a copy that is a few seconds old.
    Rollback(usize),
    /// These hosts restart at new addresses. The others keep their old configuration.
    Move(Vec<usize>),
    /// Large segments are lost between a host and one other host, or all others.
    DropLarge(usize, Option<usize>),
    /// The host's wall clock jumps by this many milliseconds.
    Clock(usize, i64),
    /// This many of 1,000 segments break their connection in the middle.
    Breaks(u64),
    /// The operator adds a host that is in no configuration.
    Add(usize),
    /// The operator removes a member. If the cluster would become too small, the member returns as
    /// a new node.
    Remove(usize),
    /// All disks but one are lost, and the operator recovers what is left.
    Recover(usize),
}

impl Fault {
    /// Returns true if the leader must keep leading during and after this fault.
    pub fn is_harmless(&self, leader: usize, hosts: usize) -> bool {
        match *self {
            Self::Stop(host)
            | Self::Kill(host)
            | Self::PowerOff(host)
            | Self::Freeze(host)
            | Self::Isolate(host)
            | Self::Deaf(host)
            | Self::Mute(host)
            | Self::SlowDisk(host, _)
            | Self::StuckDisk(host)
            | Self::FailingDisk(host) => host != leader,
            // At most one follower considers the leader dead, which is no quorum.
            Self::Cut(_, _) | Self::CutBoth(_, _) => hosts >= 3,
            Self::DropLarge(host, other) => host != leader || other.is_some(),
            Self::Clock(_, _) => true,
            Self::Delay(ms) => ms <= 10,
            Self::KillAll
            | Self::PowerOffAll
            | Self::Split(_, _)
            | Self::Bridge(_)
            | Self::Loss(_)
            | Self::SlowDisks(_)
            | Self::Wipe(_)
            | Self::Rollback(_)
            | Self::Move(_)
            | Self::Breaks(_)
            | Self::Add(_)
            | Self::Remove(_)
            | Self::Recover(_) => false,
        }
    }

    /// Returns the host that the others consider dead, if there is one.
    pub fn dead(&self) -> Option<usize> {
        match *self {
            Self::Kill(host)
            | Self::PowerOff(host)
            | Self::Freeze(host)
            | Self::Isolate(host)
            | Self::Mute(host) => Some(host),
            _ => None,
        }
    }

    /// Returns true if the cluster must recover fully before a second fault of this kind.
    pub fn takes_a_disk(&self) -> bool {
        matches!(self, Self::Wipe(_) | Self::Rollback(_) | Self::Remove(_) | Self::Recover(_))
    }

    /// Returns the name of the fault without its parameters.
    pub fn kind(&self) -> String {
        let whole = format!("{self:?}");
        whole.split('(').next().unwrap_or_default().to_owned()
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
            Self::Delay(ms) => quality(cluster, Quality { delay_ms: (0, ms), loss_percent: 0 }),
            Self::Loss(percent) => {
                quality(cluster, Quality { delay_ms: (0, 1), loss_percent: percent });
            }
            Self::SlowDisk(host, ms) => {
                cluster.checks.lock().evidence.disks_are_slow(true);
                disk::slow_down(hosts[host].ip, ms / 4, ms);
            }
            Self::SlowDisks(ms) => {
                cluster.checks.lock().evidence.disks_are_slow(true);
                hosts.iter().for_each(|host| disk::slow_down(host.ip, ms / 4, ms));
            }
            Self::StuckDisk(host) => disk::stick(hosts[host].ip),
            Self::FailingDisk(host) => disk::fail(hosts[host].ip),
            Self::Wipe(host) => {
                hosts[host].kill();
                sim::pass(Duration::from_millis(20)).await;
                hosts[host].wipe();
            }
            Self::Rollback(host) => roll_back(cluster, host).await,
            Self::Move(ref moved) => {
                moved.iter().for_each(|host| hosts[*host].kill());
                moved.iter().for_each(|host| hosts[*host].change_address());
                moved.iter().for_each(|host| hosts[*host].correct_addresses());
            }
            Self::DropLarge(host, other) => drop_large(cluster, host, other, true),
            Self::Clock(host, ms) => process::set_clock(hosts[host].ip, ms),
            Self::Breaks(per_thousand) => net::break_connections(per_thousand),
            Self::Add(host) => {
                hosts[host].want(true);
                hosts[host].start();
            }
            Self::Remove(host) => remove(cluster, host).await,
            Self::Recover(host) => {
                hosts.iter().for_each(|host| host.kill());
                sim::pass(Duration::from_millis(20)).await;
                for (index, other) in hosts.iter().enumerate() {
                    if index != host && !other.is_out() {
                        other.wipe();
                    }
                }
                hosts[host].recover();
            }
            Self::Cut(_, _)
            | Self::CutBoth(_, _)
            | Self::Deaf(_)
            | Self::Mute(_)
            | Self::Isolate(_)
            | Self::Split(_, _)
            | Self::Bridge(_) => {
                for (a, b) in cluster.directions().filter(|(a, b)| self.cuts(*a, *b, hosts.len())) {
                    cluster.cut(a, b);
                }
            }
        }
    }

    /// Returns true if the fault blocks everything from `a` to `b`.
    fn cuts(&self, a: usize, b: usize, hosts: usize) -> bool {
        match *self {
            Self::Cut(from, to) => (a, b) == (from, to),
            Self::CutBoth(one, other) => (a, b) == (one, other) || (a, b) == (other, one),
            Self::Deaf(host) => b == host,
            Self::Mute(host) => a == host,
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
            Self::Move(ref moved) => moved.iter().for_each(|host| hosts[*host].start()),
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
            Self::Delay(_) | Self::Loss(_) => quality(cluster, Quality::default()),
            Self::SlowDisk(host, _) | Self::StuckDisk(host) | Self::FailingDisk(host) => {
                disk::mend(hosts[host].ip);
                cluster.checks.lock().evidence.disks_are_slow(false);
            }
            Self::SlowDisks(_) => {
                hosts.iter().for_each(|host| disk::mend(host.ip));
                cluster.checks.lock().evidence.disks_are_slow(false);
            }
            Self::Clock(host, _) => process::set_clock(hosts[host].ip, 0),
            Self::Breaks(_) => net::break_connections(0),
            // Changes by an operator are permanent.
            Self::Add(_) | Self::Remove(_) => {}
            Self::Cut(_, _)
            | Self::CutBoth(_, _)
            | Self::Deaf(_)
            | Self::Mute(_)
            | Self::Isolate(_)
            | Self::Split(_, _)
            | Self::Bridge(_) => {
                for (a, b) in cluster.directions().filter(|(a, b)| self.cuts(*a, *b, hosts.len())) {
                    cluster.mend(a, b);
                }
            }
        }
    }
}

/// How long an operator waits for a change of the members.
const OPERATOR_WAITS: Duration = Duration::from_secs(5);

/// Removes a member as `stegcluster members remove` does: a leader hands over first.
async fn remove(cluster: &Cluster, host: usize) {
    let leaving = &cluster.hosts[host];
    for _ in 0..2 {
        let Some(leader) = cluster.leader() else { return };
        let Some(running) = cluster.hosts[leader].running() else { return };
        let (core, ip, name) = (running.core, cluster.hosts[leader].ip, leaving.name.clone());
        if leader == host {
            let handing_over =
                process::spawn_on(ip, async move { core.hand_over("an operator asked").await });
            // If the handover fails, the removal fails too.
            let _ = tokio::time::timeout(OPERATOR_WAITS, handing_over).await;
            continue;
        }
        let Some(consensus) = core.late.get().cloned() else { return };
        let pending = Arc::clone(&cluster.removals);
        let removing = process::spawn_on(ip, async move {
            let _pending = pending;
            consensus.remove(&name).await
        });
        // Without an answer, the host may or may not be removed. It finds out by itself.
        let told = tokio::time::timeout(OPERATOR_WAITS, removing).await;
        trace::line(format_args!("{} is removed: {told:?}", leaving.name));
        if matches!(told, Ok(Ok(Ok(())))) && cluster.members().count() > cluster.founders {
            leaving.want(false);
        }
        return;
    }
}

/// Copies a disk, and restores the copy once the other nodes have stored a newer checkpoint. No
/// node can detect a rollback before that.
async fn roll_back(cluster: &Cluster, host: usize) {
    let host = &cluster.hosts[host];
    let copy = host.copy_disk();
    if clients::put_new(cluster, host, Durability::Quorum).await.is_some() {
        sim::pass(Duration::from_secs(4)).await;
        host.kill();
        sim::pass(Duration::from_millis(20)).await;
        host.roll_back(copy);
    }
}

fn drop_large(cluster: &Cluster, host: usize, other: Option<usize>, drops: bool) {
    for (a, b) in cluster.directions().filter(|&(a, b)| a == host && other.unwrap_or(b) == b) {
        net::drop_large(cluster.hosts[a].ip, cluster.hosts[b].ip, drops);
        net::drop_large(cluster.hosts[b].ip, cluster.hosts[a].ip, drops);
    }
}

fn quality(cluster: &Cluster, quality: Quality) {
    for (a, b) in cluster.directions() {
        net::set_quality(cluster.hosts[a].ip, cluster.hosts[b].ip, quality);
    }
}
