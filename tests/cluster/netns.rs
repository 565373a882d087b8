//! Tests link failures, with each node in its own network namespace on a shared bridge. The tests
//! are skipped without root and iproute2.

use std::collections::BTreeSet;
use std::time::Duration;

use stegcluster_api::cluster::Role;
use stegcluster_fixtures::known_command;

use crate::deployment::metric;
use crate::support::{Client, Cluster, Host, commit_all};

/// An unassigned MAC address. Packets sent to it are lost.
const BLACKHOLE_MAC: &str = "02:00:00:00:de:ad";
/// Timeout for requests that must not be acknowledged.
const SHORT_TIMEOUT: Duration = Duration::from_millis(700);

/// Disables solo mode, which other tests cover.
const NO_SOLO: &[&str] = &["solo_after=never"];

/// Network namespaces, each linked to a hub by a veth pair. Deleted on drop.
pub struct Lan {
    pub hub: String,
    pub spokes: Vec<String>,
}

impl Lan {
    /// Creates the namespaces of three hosts, or returns the error output of `ip`.
    pub fn new(tag: &str) -> Result<Self, String> {
        Self::with_hosts(tag, 3)
    }

    /// Like [`Self::new`], but for any number of hosts.
    pub fn with_hosts(tag: &str, hosts: usize) -> Result<Self, String> {
        let name = |suffix: &str| format!("stegcluster-{}-{tag}-{suffix}", std::process::id());
        let spokes = (1..=hosts).map(|number| name(&format!("n{number}"))).collect();
        let lan = Self { hub: name("hub"), spokes };
        ip(&["netns", "add", &lan.hub])?;
        // This mounts /sys, which some containers forbid.
        ip(&["netns", "exec", &lan.hub, "true"])?;
        let hub = ["-n", &lan.hub];
        let in_hub = |args: &[&str]| ip(&[&hub[..], args].concat());
        in_hub(&["link", "set", "lo", "up"])?;
        in_hub(&["link", "add", "bridge", "type", "bridge"])?;
        in_hub(&["addr", "add", "10.231.0.254/24", "dev", "bridge"])?;
        in_hub(&["link", "set", "bridge", "up"])?;
        for (index, spoke) in lan.spokes.iter().enumerate() {
            let port = port(index);
            ip(&["netns", "add", spoke])?;
            let peer = ["peer", "name", "eth0", "netns", spoke.as_str()];
            in_hub(&[&["link", "add", &port, "type", "veth"][..], &peer].concat())?;
            in_hub(&["link", "set", &port, "master", "bridge", "up"])?;
            let in_spoke = |args: &[&str]| ip(&[&["-n", spoke.as_str()][..], args].concat());
            in_spoke(&["addr", "add", &format!("{}/24", address(index)), "dev", "eth0"])?;
            in_spoke(&["link", "set", "lo", "up"])?;
            in_spoke(&["link", "set", "eth0", "up"])?;
        }
        Ok(lan)
    }

    fn hosts(&self) -> Vec<Host> {
        let host = |(index, netns): (usize, &String)| Host {
            ip: address(index),
            netns: Some(netns.clone()),
        };
        self.spokes.iter().enumerate().map(host).collect()
    }

    /// Sets a node's link `"up"` or `"down"`.
    pub fn set_link(&self, index: usize, state: &str) {
        ip(&["-n", &self.hub, "link", "set", &port(index), state]).unwrap();
    }

    /// Drops everything that `from` sends to `to`. Neither side gets an error.
    fn block(&self, from: usize, to: usize) {
        let to = address(to);
        let neighbour = ["neigh", "replace", &to, "lladdr", BLACKHOLE_MAC, "nud", "permanent"];
        let args = [&["-n", &self.spokes[from]], &neighbour[..], &["dev", "eth0"]].concat();
        ip(&args).unwrap();
    }

    /// Lowers the MTU of a node's bridge port. The node's host still assumes the old MTU.
    fn limit_mtu(&self, index: usize, bytes: &str) {
        for spoke in &self.spokes {
            // The MTU does not apply to packets that the kernel has not segmented yet.
            ip(&["-n", spoke, "link", "set", "eth0", "gso_max_segs", "1"]).unwrap();
        }
        ip(&["-n", &self.hub, "link", "set", &port(index), "mtu", bytes]).unwrap();
    }

    fn unblock(&self, from: usize, to: usize) {
        let to = address(to);
        ip(&["-n", &self.spokes[from], "neigh", "del", &to, "dev", "eth0"]).unwrap();
    }
}

impl Drop for Lan {
    fn drop(&mut self) {
        for netns in self.spokes.iter().chain([&self.hub]) {
            // Ignore errors: some namespaces may not exist.
            let _ = ip(&["netns", "del", netns]);
        }
    }
}

pub fn address(index: usize) -> String {
    format!("10.231.0.{}", index + 1)
}

fn port(index: usize) -> String {
    format!("port{}", index + 1)
}

fn ip(args: &[&str]) -> Result<(), String> {
    let output = known_command("ip").args(args).output();
    let output = output.map_err(|error| format!("ip: {error}"))?;
    if output.status.success() {
        return Ok(());
    }
    let stderr = String::from_utf8_lossy(&output.stderr);
    Err(format!("ip {}: {}", args.join(" "), stderr.trim()))
}

#[cfg(target_os = "linux")]
fn enter(netns: &str) {
    use std::os::fd::AsFd as _;

    use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

    let file = std::fs::File::open(format!("/run/netns/{netns}")).unwrap();
    move_into_link_name_space(file.as_fd(), Some(LinkNameSpaceType::Network)).unwrap();
}

#[cfg(not(target_os = "linux"))]
fn enter(netns: &str) {
    unreachable!("only Linux can have created {netns}");
}

/// Runs `body` inside the namespace. Uses a new thread, so that the caller stays outside.
pub fn in_netns<T: Send>(netns: &str, body: impl FnOnce() -> T + Send) -> T {
    let run = || {
        enter(netns);
        body()
    };
    let joined = std::thread::scope(|scope| scope.spawn(run).join());
    joined.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

/// Reports a test that is skipped, because [`Lan::new`] failed for this `reason`.
pub fn skip_without_lan(reason: &str) {
    stegcluster_fixtures::skip(&format!(
        "no network namespaces; see CONTRIBUTING.md#other-machines ({reason})"
    ));
}

/// Starts a cluster and runs `test` in the hub's namespace. Skips it without namespaces.
pub fn with_lan(tag: &str, settings: &[&str], test: impl FnOnce(&Lan, &mut Cluster) + Send) {
    let lan = match Lan::new(tag) {
        Ok(lan) => lan,
        Err(reason) => return skip_without_lan(&reason),
    };
    in_netns(&lan.hub, || {
        // The hub is no member, and reads the records.
        let mut cluster = Cluster::on_hosts(&lan.hosts(), &[settings, &["open=true"]].concat());
        (0..lan.spokes.len()).for_each(|index| cluster.start(index));
        cluster.wait_healthy();
        test(&lan, &mut cluster);
    });
}

/// Sends four concurrent commits, and asserts that none is acknowledged.
fn assert_no_acks(client: &Client, prefix: &str) {
    let client = client.with_timeout(SHORT_TIMEOUT);
    std::thread::scope(|scope| {
        for number in 0..4 {
            let (client, id) = (&client, format!("{prefix}-{number}"));
            scope.spawn(move || {
                if let Ok(reply) = client.commit(&id) {
                    assert_ne!(reply.status, 200, "{id}: {}", reply.text());
                }
            });
        }
    });
}

/// Waits for a leader other than `old`, and commits through all other nodes. Returns the new term
/// and the committed ids.
fn wait_for_new_leader(
    cluster: &Cluster,
    old: usize,
    term: u64,
    prefix: &str,
) -> (u64, BTreeSet<String>) {
    let survivors: Vec<usize> = (0..cluster.nodes.len()).filter(|index| *index != old).collect();
    let new_term = cluster.wait("the majority elects a leader", |cluster| {
        let own = survivors.iter().map(|index| cluster.own_status(*index));
        let own: Vec<_> = own.collect::<Option<_>>()?;
        let leader = own.iter().find(|own| own.role == Role::Leader && own.term > term)?;
        own.iter().all(|own| own.term == leader.term).then_some(leader.term)
    });
    let clients: Vec<&Client> =
        survivors.iter().map(|index| &cluster.nodes[*index].client).collect();
    (new_term, commit_all(&clients, prefix, 20))
}

/// Waits until `old` is a follower in `term` or later.
fn wait_for_step_down(cluster: &Cluster, old: usize, term: u64) {
    cluster.wait("the old leader follows", |cluster| {
        cluster.own_status(old).filter(|own| own.role == Role::Follower && own.term >= term)
    });
    cluster.wait_healthy();
}

#[test]
fn leader_whose_link_goes_down_is_replaced_and_acknowledges_nothing() {
    with_lan("pull", NO_SOLO, |lan, cluster| {
        let old = cluster.wait_healthy();
        let term = cluster.term(old);
        let clients: Vec<&Client> = cluster.nodes.iter().map(|node| &node.client).collect();
        let mut acknowledged = commit_all(&clients, "before", 30);
        let isolated = cluster.nodes[old].client.clone();

        lan.set_link(old, "down");
        std::thread::scope(|scope| {
            // Only local clients can reach the old leader. It must not acknowledge their writes.
            let writer =
                scope.spawn(|| in_netns(&lan.spokes[old], || assert_no_acks(&isolated, "cut")));
            let (new_term, during) = wait_for_new_leader(cluster, old, term, "during");
            acknowledged.extend(during);
            writer.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
            in_netns(&lan.spokes[old], || assert_no_acks(&isolated, "still-cut"));
            lan.set_link(old, "up");
            wait_for_step_down(cluster, old, new_term);
        });
        cluster.assert_replicated(&acknowledged);
    });
}

#[test]
fn leader_in_a_one_way_partition_is_replaced_and_acknowledges_nothing() {
    with_lan("oneway", NO_SOLO, |lan, cluster| {
        let mut acknowledged = BTreeSet::new();
        for inbound in [false, true] {
            let old = cluster.wait_healthy();
            let term = cluster.term(old);
            let survivors = [1, 2].map(|step| (old + step) % 3);
            let links = survivors.map(|other| if inbound { (other, old) } else { (old, other) });
            let label = if inbound { "inbound" } else { "outbound" };
            for (from, to) in links {
                lan.block(from, to);
            }
            let (new_term, during) = wait_for_new_leader(cluster, old, term, label);
            acknowledged.extend(during);
            // The hub can still reach the old leader.
            assert_no_acks(&cluster.nodes[old].client, &format!("{label}-cut"));
            for (from, to) in links {
                lan.unblock(from, to);
            }
            wait_for_step_down(cluster, old, new_term);
        }
        cluster.assert_replicated(&acknowledged);
    });
}

#[test]
fn leader_behind_an_mtu_black_hole_steps_down() {
    with_lan("mtu", NO_SOLO, |lan, cluster| {
        let old = cluster.wait_healthy();
        let term = cluster.term(old);
        lan.limit_mtu(old, "1400");
        let (new_term, acknowledged) = wait_for_new_leader(cluster, old, term, "during");
        let other = &cluster.nodes[(old + 1) % 3].client;
        let status = cluster.wait("the status names the node", |_| {
            let status = other.status()?;
            (!status.nodes[old].healthy).then_some(status)
        });
        assert_eq!((status.quorum, status.healthy, status.can_lose), (true, false, 0));
        assert_eq!(metric(cluster, (old + 1) % 3, "cluster_healthy"), Some(0.0));
        assert_eq!(other.get("/readyz").unwrap().status, 200);
        cluster.wait("the old leader is not ready", |cluster| {
            cluster.nodes[old].client.get("/readyz").ok().filter(|reply| reply.status == 503)
        });
        lan.limit_mtu(old, "1500");
        wait_for_step_down(cluster, old, new_term);
        cluster.assert_replicated(&acknowledged);
    });
}
