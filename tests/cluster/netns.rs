//! Tests pulled cables. The nodes run in separate network namespaces that are joined by a bridge.
//! This needs root and `ip` (iproute2); without them, the tests print a note and do nothing.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::Write as _;
use std::os::fd::AsFd as _;
use std::process::{Command, Stdio};
use std::time::Duration;

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use stegcluster::api::cluster::{Condition, Role};

use crate::support::{Client, Cluster, Host, commit_all};

/// An address that no host has, so that packets to it are lost.
const NOWHERE: &str = "02:00:00:00:de:ad";
/// How long to wait for a node that must not acknowledge anything.
const HASTY: Duration = Duration::from_millis(700);

/// Prevents nodes from serving alone, which other tests cover.
const NEVER_ALONE: &[&str] = &["solo_after=never"];

/// Three namespaces, each with one cable to a hub. They are removed when dropped.
pub struct Lan {
    pub hub: String,
    pub spokes: Vec<String>,
}

impl Lan {
    /// # Errors
    /// The reason why this machine cannot create them.
    pub fn lay(tag: &str) -> Result<Self, String> {
        let name = |place: &str| format!("stegcluster-{}-{tag}-{place}", std::process::id());
        let spokes = ["n1", "n2", "n3"].map(name).to_vec();
        let lan = Self { hub: name("hub"), spokes };
        ip(&["netns", "add", &lan.hub])?;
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

    /// Pulls the cable of one node, or plugs it in again.
    pub fn cable(&self, index: usize, state: &str) {
        ip(&["-n", &self.hub, "link", "set", &port(index), state]).expect("the link is there");
    }

    /// Drops everything that `from` sends to `to`. Neither side gets an error.
    fn mute(&self, from: usize, to: usize) {
        let to = address(to);
        let neighbour = ["neigh", "replace", &to, "lladdr", NOWHERE, "nud", "permanent"];
        let args = [&["-n", &self.spokes[from]], &neighbour[..], &["dev", "eth0"]].concat();
        ip(&args).expect("the link is there");
    }

    /// Makes the cable of one node drop large packets. Its host still assumes the old MTU.
    fn limit_mtu(&self, index: usize, bytes: &str) {
        for spoke in &self.spokes {
            // The MTU does not apply to packets that the kernel has not segmented yet.
            ip(&["-n", spoke, "link", "set", "eth0", "gso_max_segs", "1"]).expect("a link");
        }
        ip(&["-n", &self.hub, "link", "set", &port(index), "mtu", bytes]).expect("a link");
    }

    fn unmute(&self, from: usize, to: usize) {
        let to = address(to);
        ip(&["-n", &self.spokes[from], "neigh", "del", &to, "dev", "eth0"]).expect("it was muted");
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
    let output = Command::new("ip").args(args).stdin(Stdio::null()).output();
    let output = output.map_err(|error| format!("ip: {error}"))?;
    if output.status.success() {
        return Ok(());
    }
    let said = String::from_utf8_lossy(&output.stderr);
    Err(format!("ip {}: {}", args.join(" "), said.trim()))
}

/// Runs `body` inside the namespace. Uses a new thread, so that the caller stays outside.
pub fn inside<T: Send>(netns: &str, body: impl FnOnce() -> T + Send) -> T {
    let enter = || {
        let file = File::open(format!("/run/netns/{netns}")).expect("ip made it");
        move_into_link_name_space(file.as_fd(), Some(LinkNameSpaceType::Network))
            .expect("root may enter");
    };
    let run = || {
        enter();
        body()
    };
    let joined = std::thread::scope(|scope| scope.spawn(run).join());
    joined.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

/// Prints that a test did nothing, and why. Writes directly to standard error, because the test
/// harness hides printed output of tests that pass.
pub fn skip(tag: &str, why: &str) {
    let said = format!("{tag}: skipped: namespaces need root and iproute2: {why}\n");
    std::io::stderr().write_all(said.as_bytes()).expect("standard error is open");
}

/// Runs `test` from the hub with a formed cluster, or prints why this is impossible.
pub fn on_a_lan(tag: &str, settings: &[&str], test: impl FnOnce(&Lan, &mut Cluster) + Send) {
    let lan = match Lan::lay(tag) {
        Ok(lan) => lan,
        Err(why) => return skip(tag, &why),
    };
    inside(&lan.hub, || {
        let mut cluster = Cluster::on(&lan.hosts(), settings);
        (0..lan.spokes.len()).for_each(|index| cluster.start(index));
        cluster.whole();
        test(&lan, &mut cluster);
    });
}

/// Sends a few records at the same time. Fails if one is acknowledged.
fn refuses_to_acknowledge(client: &Client, prefix: &str) {
    let client = client.hasty(HASTY);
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
fn succeeded(cluster: &Cluster, old: usize, term: u64, prefix: &str) -> (u64, BTreeSet<String>) {
    let survivors: Vec<usize> = (0..cluster.nodes.len()).filter(|index| *index != old).collect();
    let new_term = cluster.wait("the others have a leader of their own", |cluster| {
        let own = survivors.iter().map(|index| cluster.own(*index));
        let own: Vec<_> = own.collect::<Option<_>>()?;
        let leader = own.iter().find(|own| own.role == Role::Leader && own.term > term)?;
        own.iter().all(|own| own.term == leader.term).then_some(leader.term)
    });
    let clients: Vec<&Client> =
        survivors.iter().map(|index| &cluster.nodes[*index].client).collect();
    (new_term, commit_all(&clients, prefix, 20))
}

/// Waits until `old` is a follower in `term` or later.
fn steps_down(cluster: &Cluster, old: usize, term: u64) {
    cluster.wait("the old leader follows", |cluster| {
        cluster.own(old).filter(|own| own.role == Role::Follower && own.term >= term)
    });
    cluster.whole();
}

#[test]
fn a_leader_whose_cable_is_pulled_is_replaced_and_acknowledges_nothing() {
    on_a_lan("pull", NEVER_ALONE, |lan, cluster| {
        let old = cluster.whole();
        let term = cluster.term(old);
        let clients: Vec<&Client> = cluster.nodes.iter().map(|node| &node.client).collect();
        let mut acknowledged = commit_all(&clients, "before", 30);
        let alone = cluster.nodes[old].client.clone();

        lan.cable(old, "down");
        std::thread::scope(|scope| {
            // Only a client on the same machine can reach the old leader. It must not get an
            // acknowledgement.
            let offered =
                scope.spawn(|| inside(&lan.spokes[old], || refuses_to_acknowledge(&alone, "cut")));
            let (new_term, during) = succeeded(cluster, old, term, "during");
            acknowledged.extend(during);
            offered.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
            inside(&lan.spokes[old], || refuses_to_acknowledge(&alone, "still-cut"));
            lan.cable(old, "up");
            steps_down(cluster, old, new_term);
        });
        cluster.assert_kept(&acknowledged);
    });
}

#[test]
fn leader_cut_off_in_one_direction_is_replaced_and_acknowledges_nothing() {
    on_a_lan("mute", NEVER_ALONE, |lan, cluster| {
        let mut acknowledged = BTreeSet::new();
        for deaf in [false, true] {
            let old = cluster.whole();
            let term = cluster.term(old);
            let survivors = [1, 2].map(|step| (old + step) % 3);
            let ways = survivors.map(|other| if deaf { (other, old) } else { (old, other) });
            let word = if deaf { "deaf" } else { "mute" };
            for (from, to) in ways {
                lan.mute(from, to);
            }
            let (new_term, during) = succeeded(cluster, old, term, word);
            acknowledged.extend(during);
            // The hub can still reach the old leader.
            refuses_to_acknowledge(&cluster.nodes[old].client, &format!("{word}-cut"));
            for (from, to) in ways {
                lan.unmute(from, to);
            }
            steps_down(cluster, old, new_term);
        }
        cluster.assert_kept(&acknowledged);
    });
}

#[test]
fn leader_behind_an_mtu_black_hole_steps_down_and_is_reported() {
    on_a_lan("mtu", NEVER_ALONE, |lan, cluster| {
        let old = cluster.whole();
        let term = cluster.term(old);
        lan.limit_mtu(old, "1400");
        let (new_term, acknowledged) = succeeded(cluster, old, term, "during");
        let other = &cluster.nodes[(old + 1) % 3].client;
        let status = cluster.wait("the status names the node and the cause", |_| {
            let status = other.status()?;
            let stalled = status.nodes[old].condition == Some(Condition::NotReplicating);
            (stalled && status.warnings.concat().contains("MTU")).then_some(status)
        });
        assert_eq!((status.quorum, status.healthy, status.can_lose), (true, false, 0));
        assert!(other.get("/metrics").unwrap().text().contains("stegcluster_cluster_healthy 0"));
        assert_eq!(other.get("/readyz").unwrap().status, 200);
        cluster.wait("the old leader is not ready", |cluster| {
            cluster.nodes[old].client.get("/readyz").ok().filter(|reply| reply.status == 503)
        });
        lan.limit_mtu(old, "1500");
        steps_down(cluster, old, new_term);
        cluster.assert_kept(&acknowledged);
    });
}

#[test]
fn black_hole_for_jumbo_frames_is_reported() {
    on_a_lan("jumbo", NEVER_ALONE, |lan, cluster| {
        for (index, spoke) in lan.spokes.iter().enumerate() {
            cluster.kill(index);
            ip(&["-n", spoke, "link", "set", "eth0", "mtu", "9000"]).unwrap();
            lan.limit_mtu(index, "9000");
        }
        (0..3).for_each(|index| cluster.start(index));
        let leader = cluster.whole();
        lan.limit_mtu((leader + 1) % 3, "8950");
        cluster.wait("the leader names the cause", |cluster| {
            let status = cluster.nodes[leader].client.status()?;
            (status.can_lose == 0 && status.warnings.concat().contains("MTU")).then_some(())
        });
    });
}
