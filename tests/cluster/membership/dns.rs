//! Tests nodes and commands that use host names: slow and failing DNS, changed addresses, and mixes
//! of IPv4 and IPv6. Each test has its own network and its own name server.

use std::fs;
use std::net::{IpAddr, UdpSocket};
use std::process::Output;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use stegcluster_api::cluster::ClusterStatus;
use stegcluster_fixtures::{has_kernel_file, known_command, skip};
use stegcluster_platform::clock;
use stegcluster_platform::rt::sleep_blocking;
use tempfile::TempDir;

use crate::support::netns::{Lan, address, in_netns, skip_without_lan};
use crate::support::{BINARY, Client, Process, TIMEOUT, poll, serial_lock};

const NAME_SERVER: &str = "10.231.0.254";
const PEERS: &str = "--peers=n1=h1.test:8081,n2=h2.test:8081,n3=h3.test:8081";
const SERVERS: &str = "--servers=h1.test:8081,h2.test:8081,h3.test:8081";

/// The name server's records and response delay.
#[derive(Default)]
struct Zone {
    /// The addresses of `h1.test`, `h2.test` and `h3.test`.
    hosts: [Vec<String>; 3],
    delay: Duration,
}

impl Zone {
    /// Returns the response to a query for A or AAAA records (RFC 1035 section 4.1).
    fn respond(&self, query: &[u8]) -> Vec<u8> {
        let end = 12 + query[12..].iter().position(|byte| *byte == 0).unwrap() + 5;
        let kind = query[end - 3];
        let host = self.hosts.get(usize::from(query[14].wrapping_sub(b'1')));
        let mut response =
            [&query[..2], &[0x81, 0x80, 0, 1, 0, 0, 0, 0, 0, 0], &query[12..end]].concat();
        for ip in host.into_iter().flatten() {
            let octets = match (ip.parse().unwrap(), kind) {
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
fn serve_dns(socket: &UdpSocket, zone: &Weak<Mutex<Zone>>) {
    socket.set_read_timeout(Some(Duration::from_millis(100))).unwrap();
    let mut query = [0; 512];
    while let Some(zone) = zone.upgrade() {
        let Ok((_, client)) = socket.recv_from(&mut query) else { continue };
        let zone = zone.lock().unwrap();
        let (response, delay) = (zone.respond(&query), zone.delay);
        let socket = socket.try_clone().unwrap();
        std::thread::spawn(move || {
            sleep_blocking(delay);
            socket.send_to(&response, client).is_ok()
        });
    }
}

/// Three hosts and a name server whose zone is initially empty.
struct DnsLan {
    nodes: [Option<Process>; 3],
    zone: Arc<Mutex<Zone>>,
    dir: TempDir,
    lan: Lan,
}

impl DnsLan {
    fn new(tag: &str) -> Option<Self> {
        let lan = Lan::new(tag).map_err(|reason| skip_without_lan(&reason)).ok()?;
        if let Err(error) = fs::create_dir_all(format!("/etc/netns/{}", lan.spokes[0])) {
            skip(&format!("this user cannot write to /etc/netns: {error}"));
            return None;
        }
        let socket = in_netns(&lan.hub, || UdpSocket::bind((NAME_SERVER, 53)).unwrap());
        let zone = Arc::default();
        let served = Arc::downgrade(&zone);
        std::thread::spawn(move || serve_dns(&socket, &served));
        let dir = tempfile::tempdir().unwrap();
        let net = Self { nodes: [None, None, None], zone, dir, lan };
        for index in 0..3 {
            net.write_etc(index, "resolv.conf", &format!("nameserver {NAME_SERVER}\n"));
            net.write_etc(index, "nsswitch.conf", "hosts: files dns\n");
        }
        Some(net)
    }

    /// Replaces a file in `/etc` for one host. See ip-netns(8).
    fn write_etc(&self, index: usize, file: &str, text: &str) {
        let dir = format!("/etc/netns/{}", self.lan.spokes[index]);
        fs::create_dir_all(&dir).unwrap();
        fs::write(format!("{dir}/{file}"), text).unwrap();
    }

    fn set_zone(&self, delay_s: u64, hosts: impl Fn(usize) -> Vec<String>) {
        let zone = Zone { hosts: [0, 1, 2].map(hosts), delay: Duration::from_secs(delay_s) };
        *self.zone.lock().unwrap() = zone;
    }

    fn run(&self, index: usize, args: &[&str]) -> Output {
        let mut command = known_command("ip");
        command.args(["netns", "exec", &self.lan.spokes[index]]).args(args);
        command.output().unwrap()
    }

    fn shell(&self, index: usize, script: &str) {
        let output = self.run(index, &["sh", "-ec", script]);
        assert!(output.status.success(), "{script}: {output:?}");
    }

    fn start(&mut self, index: usize, flags: &[&str]) {
        let data = self.dir.path().join(index.to_string());
        let (id, dir) = (format!("--id=n{}", index + 1), format!("--data-dir={}", data.display()));
        let args = [&["serve", &id, &dir, PEERS, "--solo-after=never"], flags].concat();
        let args: Vec<String> = args.into_iter().map(str::to_owned).collect();
        let netns = Some(self.lan.spokes[index].as_str());
        self.nodes[index] = Some(Process::start(&args, &data.with_extension("log"), netns, &[]));
    }

    fn log(&self, index: usize) -> String {
        fs::read_to_string(self.dir.path().join(format!("{index}.log"))).unwrap()
    }

    fn wait<T>(&self, what: &str, check: impl FnMut() -> Option<T>) -> T {
        let logs = || [0, 1, 2].map(|index| self.log(index)).join("\n");
        poll(TIMEOUT, check).unwrap_or_else(|| panic!("timed out: {what}\n{}", logs()))
    }

    fn status(&self, index: usize) -> Option<ClusterStatus> {
        in_netns(&self.lan.spokes[index], || Client::new("127.0.0.1", 8081).status())
    }

    fn can_commit(&self, index: usize) -> bool {
        let data = self.dir.path().join(index.to_string());
        let commit = || {
            Client::new("127.0.0.1", 8081)
                .with_data_dir(&data)
                .commit(&clock::uuid_v4().to_string())
        };
        in_netns(&self.lan.spokes[index], commit).is_ok_and(|reply| reply.status == 200)
    }

    /// Waits until each node commits and sees three healthy voters. Returns the leader's index.
    fn wait_healthy(&self) -> usize {
        let leader_at = |index| {
            let status = self.status(index)?;
            let leader = status.leader_id?;
            let is_healthy = status.healthy && status.can_lose == 1 && self.can_commit(index);
            if !is_healthy {
                return None;
            }
            ["n1", "n2", "n3"].iter().position(|name| *name == leader.as_str())
        };
        self.wait("all are healthy", || leader_at(0).and(leader_at(1)).and(leader_at(2)))
    }

    fn assert_commands_succeed(&self, index: usize) {
        for args in [&[BINARY, "status", SERVERS][..], &[BINARY, "healthcheck"]] {
            self.wait(args[1], || self.run(index, args).status.success().then_some(()));
        }
    }

    /// Kills the leader. The followers must detect the crash without a timeout, and need no lookup.
    fn assert_fast_failover(&mut self) {
        let leader = self.wait_healthy();
        let survivor = (leader + 1) % 3;
        // From now on, a lookup outlasts any write.
        self.zone.lock().unwrap().delay = TIMEOUT;
        self.nodes[leader] = None;
        assert!(self.can_commit(survivor), "{}", self.log(survivor));
        let evidence = "attempt=3 cause=\"connection refused\"";
        self.wait(evidence, || self.log(survivor).contains(evidence).then_some(()));
    }
}

impl Drop for DnsLan {
    fn drop(&mut self) {
        for spoke in &self.lan.spokes {
            // Ignore errors: the test may have failed before it created the directory.
            let _ = fs::remove_dir_all(format!("/etc/netns/{spoke}"));
        }
    }
}

#[test]
fn slow_dns_delays_the_start_but_not_a_failover() {
    let _lock = serial_lock();
    let Some(mut net) = DnsLan::new("slow-dns") else { return };
    net.set_zone(3, |index| vec![address(index)]);
    (0..3).for_each(|index| net.start(index, &[]));
    net.wait_healthy();
    net.assert_commands_succeed(0);
    net.assert_fast_failover();
}

#[test]
fn failing_dns_is_reported_and_the_last_addresses_stay_in_use() {
    let _lock = serial_lock();
    let Some(mut net) = DnsLan::new("no-dns") else { return };
    (0..3).for_each(|index| net.start(index, &[]));
    let is_dns_error = |text: String| text.contains("the DNS lookup of h2.test failed");
    net.wait("a DNS error", || is_dns_error(format!("{:?}", net.status(0)?)).then_some(()));
    let output = net.run(0, &[BINARY, "status", "--servers=h2.test:8081"]);
    assert!(format!("{output:?}").contains("DNS lookup"), "{output:?}");

    net.set_zone(0, |index| vec![address(index)]);
    net.wait_healthy();
    net.set_zone(0, |_| Vec::new());
    let has_failed = |index| net.log(index).matches("still_using=[10.").count() >= 2;
    net.wait("all lookups have failed", || (0..3).all(has_failed).then_some(()));
    net.assert_fast_failover();
}

#[test]
fn running_nodes_follow_names_that_swap_their_addresses() {
    let _lock = serial_lock();
    let Some(mut net) = DnsLan::new("swap") else { return };
    net.set_zone(0, |index| vec![address(index)]);
    (0..3).for_each(|index| net.start(index, &[]));
    net.wait_healthy();
    let swapped = |index: usize| address([0, 2, 1][index]);
    for index in [1, 2] {
        let new = swapped(index);
        net.shell(index, &format!("ip addr flush dev eth0; ip addr add {new}/24 dev eth0"));
    }
    (0..3).for_each(|index| net.shell(index, "ip neigh flush all"));
    net.set_zone(0, |index| vec![swapped(index)]);
    net.wait_healthy();
}

#[test]
fn names_may_have_only_ipv4_only_ipv6_or_both() {
    if !has_kernel_file("/proc/sys/net/ipv6") {
        return;
    }
    let _lock = serial_lock();
    let Some(mut net) = DnsLan::new("families") else { return };
    let hosts = [vec![address(0)], vec!["fd00::2".into()], vec![address(2), "fd00::3".into()]];
    net.set_zone(0, |index| hosts[index].clone());
    for index in 0..3 {
        net.shell(index, &format!("ip addr add fd00::{}/64 dev eth0 nodad", index + 1));
        net.shell(index, "echo 1 > /proc/sys/net/ipv6/bindv6only");
        net.start(index, &[]);
    }
    net.wait_healthy();
    net.assert_commands_succeed(0);
}

#[test]
fn names_work_without_getent_and_no_module_is_loaded() {
    let Some(net) = DnsLan::new("no-getent") else { return };
    net.set_zone(0, |index| vec![address(index)]);
    // `getaddrinfo` would end the search at this module, which does not exist.
    net.write_etc(0, "nsswitch.conf", "hosts: absent [UNAVAIL=return] files dns\n");
    let script = format!(
        "mount --bind /dev/null /usr/bin/getent; exec '{BINARY}' status --servers=h2.test,h4.test"
    );
    let output = format!("{:?}", net.run(0, &["sh", "-ec", &script]));
    assert!(output.contains("h2.test:8081") && output.contains("refused"), "{output}");
    assert!(output.contains("the DNS lookup of h4.test failed"), "{output}");
}

#[test]
fn local_name_is_found_by_multicast_without_a_module_and_a_default_route() {
    let Some(net) = DnsLan::new("mdns") else { return };
    net.set_zone(0, |index| vec![address(index)]);
    let socket = in_netns(&net.lan.hub, || UdpSocket::bind("0.0.0.0:5353").unwrap());
    socket.join_multicast_v4(&[224, 0, 0, 251].into(), &NAME_SERVER.parse().unwrap()).unwrap();
    let zone = Arc::downgrade(&net.zone);
    std::thread::spawn(move || serve_dns(&socket, &zone));
    net.write_etc(0, "nsswitch.conf", "hosts: files\n");
    let output = format!("{:?}", net.run(0, &[BINARY, "status", "--servers=h2.local"]));
    assert!(output.contains("h2.local:8081") && output.contains("refused"), "{output}");
}

#[test]
fn unusable_addresses_of_a_name_are_skipped() {
    if !has_kernel_file("/proc/sys/net/ipv6") {
        return;
    }
    let _lock = serial_lock();
    let Some(mut net) = DnsLan::new("blackhole") else { return };
    // No host has these IPv6 addresses, but the resolver lists them first.
    net.set_zone(0, |index| vec!["2001:db8::a".into(), "2001:db8::b".into(), address(index)]);
    net.shell(0, "ip addr add 2001:db8::1/64 dev eth0 nodad");
    net.shell(1, "ip addr add 2001:db8::2/64 dev eth0 nodad");
    net.shell(2, "echo 1 > /proc/sys/net/ipv6/conf/all/disable_ipv6");
    net.write_etc(1, "hosts", "127.0.1.1 h2.test\n");
    net.start(0, &[]);
    net.start(1, &["--listen=h2.test:8081"]);
    net.start(2, &[]);
    net.wait_healthy();
    (0..3).for_each(|index| net.assert_commands_succeed(index));
    net.assert_fast_failover();
}
