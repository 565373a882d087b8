//! A stub resolver (RFC 1123, section 6.1.3.1) for machines without `getent`. It reads
//! `/etc/hosts`, and then asks the name servers in `/etc/resolv.conf`.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::time::Duration;
use std::{fs, io};

use resolv_conf::Config;
use simple_dns::rdata::RData;
use simple_dns::{CLASS, Name, Packet, PacketFlag, ParsingOptions, Question, RCODE, TYPE};

use super::own_address::{self, unspecified_like};
use crate::clock;

const DNS_PORT: u16 = 53;
/// A host responds directly to an ordinary query for its `.local` name that is sent to this group
/// (RFC 6762, section 5.1).
const MDNS_GROUP: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(224, 0, 0, 251)), 5353);
const MDNS_TIMEOUT: Duration = Duration::from_secs(1);
/// The largest response to a query without extensions has 512 bytes, but some servers send more.
const RESPONSE_BYTES_MAX: usize = 4096;

/// Returns the addresses of `host`. The list is empty if the name is unknown. Blocks.
pub fn resolve(host: &str) -> io::Result<Vec<IpAddr>> {
    let listed = find_in_hosts(&fs::read_to_string("/etc/hosts").unwrap_or_default(), host);
    if !listed.is_empty() {
        return Ok(listed);
    }
    if let Some(ips) = resolve_by_multicast(host) {
        return Ok(ips);
    }
    let (config, _) = Config::parse_with_errors(&fs::read("/etc/resolv.conf").unwrap_or_default());
    let servers = config.get_nameservers_or_local().into_iter();
    let servers: Vec<_> = servers.map(|ip| SocketAddr::new(ip.into(), DNS_PORT)).collect();
    search(host, &config, &servers)
}

/// Returns the addresses of a `host` such as `anna.local`, if that machine responds to a multicast
/// query. Blocks.
pub fn resolve_by_multicast(host: &str) -> Option<Vec<IpAddr>> {
    // A longer name, such as one of Kubernetes under `cluster.local`, belongs to a name server.
    let (_, domain) = host.trim_end_matches('.').split_once('.')?;
    if !domain.eq_ignore_ascii_case("local") {
        return None;
    }
    query(MDNS_GROUP, host, TYPE::A, MDNS_TIMEOUT).ok().filter(|ips| !ips.is_empty())
}

/// Returns the addresses of `host` in the text of a hosts(5) file.
fn find_in_hosts(text: &str, host: &str) -> Vec<IpAddr> {
    let address = |line: &str| {
        let mut words = line.split('#').next()?.split_whitespace();
        let ip = words.next()?.parse().ok()?;
        words.any(|name| name.eq_ignore_ascii_case(host)).then_some(ip)
    };
    text.lines().filter_map(address).collect()
}

/// Returns the full names to try for `host`, in the order of resolv.conf(5).
fn candidates(host: &str, config: &Config) -> Vec<String> {
    if host.ends_with('.') {
        return vec![host.to_owned()];
    }
    let domains = config.get_last_search_or_domain();
    let mut names: Vec<String> = domains.map(|domain| format!("{host}.{domain}")).collect();
    if host.matches('.').count() >= config.ndots as usize {
        names.insert(0, host.to_owned());
    } else {
        names.push(host.to_owned());
    }
    names
}

/// Returns the addresses of the first candidate that has any.
fn search(host: &str, config: &Config, servers: &[SocketAddr]) -> io::Result<Vec<IpAddr>> {
    let timeout = Duration::from_secs(config.timeout.max(1).into());
    let ask = |name: &str, kind| {
        let mut result = Ok(Vec::new());
        for server in (0..config.attempts.max(1)).flat_map(|_| servers) {
            result = query(*server, name, kind, timeout);
            if result.is_ok() {
                break;
            }
        }
        result
    };
    let mut failure = None;
    for name in candidates(host, config) {
        match ask(&name, TYPE::A) {
            Ok(mut ips) => {
                // Some name servers fail on every query for IPv6.
                ips.extend(ask(&name, TYPE::AAAA).unwrap_or_default());
                if !ips.is_empty() {
                    return Ok(ips);
                }
            }
            Err(error) => failure = Some(error),
        }
    }
    failure.map_or(Ok(Vec::new()), Err)
}

/// Sends one query, and returns the addresses in its response.
fn query(server: SocketAddr, name: &str, kind: TYPE, timeout: Duration) -> io::Result<Vec<IpAddr>> {
    let id = clock::uuid_v4().as_u128() as u16;
    let mut packet = Packet::new_query(id);
    packet.set_flags(PacketFlag::RECURSION_DESIRED);
    let name = Name::new(name).map_err(io::Error::other)?;
    packet.questions.push(Question::new(name.clone(), kind.into(), CLASS::IN.into(), false));
    let bytes = packet.build_bytes_vec().map_err(io::Error::other)?;

    let any = unspecified_like(server.ip());
    let socket = if server.ip().is_multicast() {
        // A source address selects the interface, so the query needs no default route.
        let socket = UdpSocket::bind((own_address::primary().unwrap_or(any), 0))?;
        socket.send_to(&bytes, server)?;
        socket
    } else {
        let socket = UdpSocket::bind((any, 0))?;
        // The kernel then drops responses from other hosts, and reports a closed port.
        socket.connect(server)?;
        socket.send(&bytes)?;
        socket
    };
    let deadline = clock::now() + timeout;
    let mut buffer = [0; RESPONSE_BYTES_MAX];
    loop {
        let left = deadline.saturating_duration_since(clock::now());
        let received = socket.set_read_timeout(Some(left)).and_then(|()| socket.recv(&mut buffer));
        let length =
            received.map_err(|_| io::Error::other(format!("{server} does not respond")))?;
        let options = ParsingOptions::default().mdns(server.ip().is_multicast());
        if let Ok(response) = Packet::parse_with(&buffer[..length], options)
            && response.id() == id
            && response.has_flags(PacketFlag::RESPONSE)
        {
            return addresses(&response, &name);
        }
    }
}

/// Returns the addresses of `name` in a response. The name server lists any aliases before them
/// (RFC 1034, section 4.3.2).
fn addresses(response: &Packet<'_>, name: &Name<'_>) -> io::Result<Vec<IpAddr>> {
    if !matches!(response.rcode(), RCODE::NoError | RCODE::NameError) {
        return Err(io::Error::other(format!("the name server reports {:?}", response.rcode())));
    }
    let mut wanted = name.to_string();
    let mut ips = Vec::new();
    for answer in &response.answers {
        if !answer.name.to_string().eq_ignore_ascii_case(&wanted) {
            continue;
        }
        match &answer.rdata {
            RData::CNAME(alias) => wanted = alias.to_string(),
            RData::A(record) => ips.push(Ipv4Addr::from(record.address).into()),
            RData::AAAA(record) => ips.push(Ipv6Addr::from(record.address).into()),
            _ => {}
        }
    }
    Ok(ips)
}

#[cfg(test)]
#[cfg(not(feature = "simulation"))]
mod tests {
    use simple_dns::ResourceRecord;

    use super::*;

    #[test]
    fn hosts_file_has_aliases_and_comments() {
        let text = "10.0.0.1 one One.lan # two\n# 10.0.0.9 one\nbad one\n::1 one\n";
        assert_eq!(find_in_hosts(text, "one").len(), 2);
        assert_eq!(find_in_hosts(text, "one.LAN"), [IpAddr::from([10, 0, 0, 1])]);
        assert!(find_in_hosts(text, "two").is_empty());
    }

    #[test]
    fn short_name_is_tried_in_the_search_domains_first() {
        let config = Config::parse("search a.lan b.lan\noptions ndots:2").unwrap();
        assert_eq!(candidates("n.x", &config), ["n.x.a.lan", "n.x.b.lan", "n.x"]);
        assert_eq!(candidates("n.x.y", &config), ["n.x.y", "n.x.y.a.lan", "n.x.y.b.lan"]);
        assert_eq!(candidates("n.", &config), ["n."]);
    }

    /// Responds to `queries` queries, each time after noise and a response with a wrong id. Only
    /// `n1.b.lan` has an address.
    fn serve(socket: &UdpSocket, queries: usize) {
        let mut buffer = [0; RESPONSE_BYTES_MAX];
        for _ in 0..queries {
            let (length, client) = socket.recv_from(&mut buffer).unwrap();
            let mut reply = Packet::parse(&buffer[..length]).unwrap().into_reply();
            let Question { qname, qtype, .. } = reply.questions[0].clone();
            let wrong = Packet::new_reply(!reply.id()).build_bytes_vec().unwrap();
            if qname.to_string() == "n1.b.lan" && qtype == TYPE::A.into() {
                let address = RData::A(Ipv4Addr::new(10, 0, 0, 1).into());
                reply.answers.push(ResourceRecord::new(qname, CLASS::IN, 1, address));
            }
            for bytes in [b"noise".to_vec(), wrong, reply.build_bytes_vec().unwrap()] {
                socket.send_to(&bytes, client).unwrap();
            }
        }
    }

    #[test]
    fn only_addresses_of_the_name_or_of_its_alias_count() {
        let name = |text| Name::new(text).unwrap();
        let address = |host| RData::A(Ipv4Addr::new(10, 0, 0, host).into());
        let mut response = Packet::new_reply(1);
        for (owner, data) in
            [("evil", address(9)), ("N1", RData::CNAME(name("real").into())), ("real", address(1))]
        {
            response.answers.push(ResourceRecord::new(name(owner), CLASS::IN, 1, data));
        }
        assert_eq!(addresses(&response, &name("n1")).unwrap(), [IpAddr::from([10, 0, 0, 1])]);
    }

    #[test]
    fn search_skips_a_dead_server_and_an_unknown_name() {
        let config = Config::parse("search a.lan b.lan").unwrap();
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        let dead = SocketAddr::from(([127, 0, 0, 1], 9));
        let servers = [dead, socket.local_addr().unwrap()];
        let server = std::thread::spawn(move || serve(&socket, 4));
        assert_eq!(search("n1", &config, &servers).unwrap(), [IpAddr::from([10, 0, 0, 1])]);
        server.join().unwrap();
        let error = search("n1", &config, &[dead]).unwrap_err();
        assert_eq!(error.to_string(), "127.0.0.1:9 does not respond");
    }
}
