//! Puts each node into its own network namespace, on a shared bridge.

use stegcluster_fixtures::known_command;

use super::{Cluster, Host};

/// An unassigned MAC address. Packets sent to it are lost.
const BLACKHOLE_MAC: &str = "02:00:00:00:de:ad";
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
    pub fn block(&self, from: usize, to: usize) {
        let to = address(to);
        let neighbour = ["neigh", "replace", &to, "lladdr", BLACKHOLE_MAC, "nud", "permanent"];
        let args = [&["-n", &self.spokes[from]], &neighbour[..], &["dev", "eth0"]].concat();
        ip(&args).unwrap();
    }

    /// Lowers the MTU of a node's bridge port. The node's host still assumes the old MTU.
    pub fn limit_mtu(&self, index: usize, bytes: &str) {
        for spoke in &self.spokes {
            // The MTU does not apply to packets that the kernel has not segmented yet.
            ip(&["-n", spoke, "link", "set", "eth0", "gso_max_segs", "1"]).unwrap();
        }
        ip(&["-n", &self.hub, "link", "set", &port(index), "mtu", bytes]).unwrap();
    }

    pub fn unblock(&self, from: usize, to: usize) {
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
