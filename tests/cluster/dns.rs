//! Tests nodes and commands that use host names: slow and failing DNS, changed addresses, and mixes
//! of IPv4 and IPv6. Each test has its own network and its own name server.

use std::fs;
use std::net::{IpAddr, UdpSocket};
use std::process::{Command, Output};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use stegcluster::api::cluster::ClusterStatus;
use stegcluster::clock;
use stegcluster::host::rt::pause_thread;
use tempfile::TempDir;

use crate::netns::{Lan, address, inside, skip};
use crate::support::{BINARY, Client, PATIENCE, Process, poll, turn};

const NAME_SERVER: &str = "10.231.0.254";
const PEERS: &str = "--peers=n1=h1.test:8081,n2=h2.test:8081,n3=h3.test:8081";
const SERVERS: &str = "--servers=h1.test:8081,h2.test:8081,h3.test:8081";

/// What the name server responds.
#[derive(Default)]
struct Zone {
    /// The addresses of `h1.test`, `h2.test` and `h3.test`.
    hosts: [Vec<String>; 3],
    delay: Duration,
}

impl Zone {
    /// Returns the response to a query for A or AAAA records (RFC 1035 section 4.1).
    fn respond(&self, query: &[u8]) -> Vec<u8> {
        let end = 12 + query[12..].iter().position(|byte| *byte == 0).expect("a name") + 5;
        let kind = query[end - 3];
        let host = self.hosts.get(usize::from(query[14].wrapping_sub(b'1')));
        let mut response =
            [&query[..2], &[0x81, 0x80, 0, 1, 0, 0, 0, 0, 0, 0], &query[12..end]].concat();
        for ip in host.into_iter().flatten() {
            let octets = match (ip.parse().expect("an address"), kind) {
                (IpAddr::V4(ip), 1) => ip.octets().to_vec(),
                (IpAddr::V6(ip), 28) => ip.octets().to_vec(),
                _ => continue,
            };
            response[7] += 1;
            response.extend([0xC0, 12, 0, kind, 0, 1, 0, 0, 0, 1, 0, octets.len() as u8]);
            response.extend(octets);
        }
        response
    }
}

/// Serves `zone` until it is dropped.
fn serve_names(socket: &UdpSocket, zone: &Weak<Mutex<Zone>>) {
    socket.set_read_timeout(Some(Duration::from_millis(100))).expect("a socket");
    let mut query = [0; 512];
    while let Some(zone) = zone.upgrade() {
        let Ok((_, client)) = socket.recv_from(&mut query) else { continue };
        let zone = zone.lock().expect("no panic");
        let (response, delay) = (zone.respond(&query), zone.delay);
        let socket = socket.try_clone().expect("a socket");
        std::thread::spawn(move || {
            pause_thread(delay);
            socket.send_to(&response, client).is_ok()
        });
    }
}

/// Three hosts, whose names have no addresses at first.
struct Site {
    nodes: [Option<Process>; 3],
    zone: Arc<Mutex<Zone>>,
    directory: TempDir,
    lan: Lan,
}

impl Site {
    fn new(tag: &str) -> Option<Self> {
        let lan = Lan::lay(tag).map_err(|why| skip(tag, &why)).ok()?;
        let socket = inside(&lan.hub, || UdpSocket::bind((NAME_SERVER, 53)).expect("a free port"));
        let zone = Arc::default();
        let served = Arc::downgrade(&zone);
        std::thread::spawn(move || serve_names(&socket, &served));
        let directory = tempfile::tempdir().expect("a directory");
        let site = Self { nodes: [None, None, None], zone, directory, lan };
        for index in 0..3 {
            site.write_etc(index, "resolv.conf", &format!("nameserver {NAME_SERVER}\n"));
            site.write_etc(index, "nsswitch.conf", "hosts: files dns\n");
        }
        Some(site)
    }

    /// Replaces a file in `/etc` for one host. See ip-netns(8).
    fn write_etc(&self, index: usize, file: &str, text: &str) {
        let directory = format!("/etc/netns/{}", self.lan.spokes[index]);
        fs::create_dir_all(&directory).expect("root may write");
        fs::write(format!("{directory}/{file}"), text).expect("root may write");
    }

    fn set_zone(&self, delay_s: u64, hosts: impl Fn(usize) -> Vec<String>) {
        let zone = Zone { hosts: [0, 1, 2].map(hosts), delay: Duration::from_secs(delay_s) };
        *self.zone.lock().expect("no panic") = zone;
    }

    fn run(&self, index: usize, args: &[&str]) -> Output {
        let mut command = Command::new("ip");
        command.args(["netns", "exec", &self.lan.spokes[index]]).args(args);
        command.output().expect("ip runs")
    }

    fn shell(&self, index: usize, script: &str) {
        let output = self.run(index, &["sh", "-ec", script]);
        assert!(output.status.success(), "{script}: {output:?}");
    }

    fn start(&mut self, index: usize, flags: &[&str]) {
        let data = self.directory.path().join(index.to_string());
        let (id, dir) = (format!("--id=n{}", index + 1), format!("--data-dir={}", data.display()));
        let args = [&["serve", &id, &dir, PEERS, "--solo-after=never"], flags].concat();
        let args: Vec<String> = args.into_iter().map(str::to_owned).collect();
        let netns = Some(self.lan.spokes[index].as_str());
        self.nodes[index] = Some(Process::start(&args, &data.with_extension("log"), netns, &[]));
    }

    fn log(&self, index: usize) -> String {
        fs::read_to_string(self.directory.path().join(format!("{index}.log"))).expect("a log")
    }

    fn wait<T>(&self, what: &str, check: impl FnMut() -> Option<T>) -> T {
        let logs = || [0, 1, 2].map(|index| self.log(index)).join("\n");
        poll(PATIENCE * 2, check).unwrap_or_else(|| panic!("waited until {what}\n{}", logs()))
    }

    fn status(&self, index: usize) -> Option<ClusterStatus> {
        inside(&self.lan.spokes[index], || Client::new("127.0.0.1", 8081).status())
    }

    fn commits(&self, index: usize) -> bool {
        let commit = || Client::new("127.0.0.1", 8081).commit(&clock::fresh_uuid().to_string());
        inside(&self.lan.spokes[index], commit).is_ok_and(|reply| reply.status == 200)
    }

    /// Waits until each node commits and sees three healthy voters. Returns the leader's index.
    fn healthy(&self) -> usize {
        let leader_at = |index| {
            let status = self.status(index)?;
            let leader = status
                .leader_id
                .filter(|_| status.healthy && status.can_lose == 1 && self.commits(index))?;
            ["n1", "n2", "n3"].iter().position(|name| *name == leader.as_str())
        };
        self.wait("all are healthy", || leader_at(0).and(leader_at(1)).and(leader_at(2)))
    }

    fn commands_succeed(&self, index: usize) {
        for args in [&[BINARY, "status", SERVERS][..], &[BINARY, "healthcheck"]] {
            let output = self.run(index, args);
            assert!(output.status.success(), "{output:?}");
        }
    }

    /// Kills the leader. The others must notice the crash, and not wait for any timeout.
    fn fails_over_at_once(&mut self) {
        let leader = self.healthy();
        let (survivor, killed_at) = ((leader + 1) % 3, clock::now());
        self.nodes[leader] = None;
        assert!(self.commits(survivor), "{}", self.log(survivor));
        let log = self.log(survivor);
        assert!(killed_at.elapsed() < Duration::from_millis(900), "{log}");
        assert!(log.contains("attempt=3 cause=\"connection refused\""), "{log}");
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        for spoke in &self.lan.spokes {
            // Ignore errors: the test may have failed before it created the directory.
            let _ = fs::remove_dir_all(format!("/etc/netns/{spoke}"));
        }
    }
}

#[test]
fn slow_dns_delays_the_start_but_not_a_failover() {
    let _turn = turn();
    let Some(mut site) = Site::new("slow-dns") else { return };
    site.set_zone(3, |index| vec![address(index)]);
    (0..3).for_each(|index| site.start(index, &[]));
    site.healthy();
    site.commands_succeed(0);
    site.fails_over_at_once();
}

#[test]
fn failing_dns_is_reported_and_the_last_addresses_stay_in_use() {
    let _turn = turn();
    let Some(mut site) = Site::new("no-dns") else { return };
    (0..3).for_each(|index| site.start(index, &[]));
    let blames_dns = |text: String| text.contains("the DNS lookup of h2.test failed");
    site.wait("n1 blames DNS", || blames_dns(format!("{:?}", site.status(0)?)).then_some(()));
    let output = site.run(0, &[BINARY, "status", "--servers=h2.test:8081"]);
    assert!(format!("{output:?}").contains("DNS lookup"), "{output:?}");

    site.set_zone(0, |index| vec![address(index)]);
    site.healthy();
    site.set_zone(0, |_| Vec::new());
    let has_failed = |index| site.log(index).matches("still_using=[10.").count() >= 2;
    site.wait("all lookups have failed", || (0..3).all(has_failed).then_some(()));
    site.fails_over_at_once();
}

#[test]
fn running_nodes_follow_names_that_swap_their_addresses() {
    let _turn = turn();
    let Some(mut site) = Site::new("swap") else { return };
    site.set_zone(0, |index| vec![address(index)]);
    (0..3).for_each(|index| site.start(index, &[]));
    site.healthy();
    let swapped = |index: usize| address([0, 2, 1][index]);
    for index in [1, 2] {
        let new = swapped(index);
        site.shell(index, &format!("ip addr flush dev eth0; ip addr add {new}/24 dev eth0"));
    }
    (0..3).for_each(|index| site.shell(index, "ip neigh flush all"));
    site.set_zone(0, |index| vec![swapped(index)]);
    site.healthy();
}

#[test]
fn names_may_have_only_ipv4_only_ipv6_or_both() {
    let _turn = turn();
    let Some(mut site) = Site::new("families") else { return };
    let hosts = [vec![address(0)], vec!["fd00::2".into()], vec![address(2), "fd00::3".into()]];
    site.set_zone(0, |index| hosts[index].clone());
    for index in 0..3 {
        site.shell(index, &format!("ip addr add fd00::{}/64 dev eth0 nodad", index + 1));
        site.shell(index, "echo 1 > /proc/sys/net/ipv6/bindv6only");
        site.start(index, &[]);
    }
    site.healthy();
    site.commands_succeed(0);
}

#[test]
fn unusable_addresses_of_a_name_are_skipped() {
    let _turn = turn();
    let Some(mut site) = Site::new("blackhole") else { return };
    // No host has these IPv6 addresses, but the resolver lists them first.
    site.set_zone(0, |index| vec!["2001:db8::a".into(), "2001:db8::b".into(), address(index)]);
    site.shell(0, "ip addr add 2001:db8::1/64 dev eth0 nodad");
    site.shell(1, "ip addr add 2001:db8::2/64 dev eth0 nodad");
    site.shell(2, "echo 1 > /proc/sys/net/ipv6/conf/all/disable_ipv6");
    site.write_etc(1, "hosts", "127.0.1.1 h2.test\n");
    site.start(0, &[]);
    site.start(1, &["--listen=h2.test:8081"]);
    site.start(2, &[]);
    site.healthy();
    (0..3).for_each(|index| site.commands_succeed(index));
    site.fails_over_at_once();
}
