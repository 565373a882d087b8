//! Reads the kernel's table of TCP sockets, `proc_pid_net(5)`. Only Linux has it.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

const STATE_LISTENING: &str = "0A";

/// One line of the table.
#[derive(Debug, PartialEq, Eq)]
struct Socket {
    local: SocketAddr,
    remote: SocketAddr,
    is_listening: bool,
    uid: u32,
    /// 0 after the socket was closed. Its `uid` is then 0 too, which does not mean root.
    inode: u64,
}

/// Returns the id of the user who opened the connection from `client` to `server`. Returns `None`
/// if the client has closed it, or if the table does not list it.
pub fn client_uid(client: SocketAddr, server: SocketAddr) -> Option<u32> {
    let ends = [client, server].map(|end| SocketAddr::new(end.ip().to_canonical(), end.port()));
    let lookup = || tables().find_map(|table| find_connection(&table, ends));
    // Read twice: a socket that closes during the read may appear with its inode and uid 0 (root).
    let socket = lookup()?;
    if lookup()? == socket { Some(socket.uid) } else { None }
}

/// Returns the inodes of the sockets that listen on `port`.
pub fn listener_inodes(port: u16) -> BTreeSet<u64> {
    tables().flat_map(|table| find_listeners(&table, port)).collect()
}

fn tables() -> impl Iterator<Item = String> {
    ["/proc/net/tcp", "/proc/net/tcp6"].into_iter().flat_map(std::fs::read_to_string)
}

fn find_connection(table: &str, ends: [SocketAddr; 2]) -> Option<Socket> {
    // Compare both addresses: connections of different users to different servers may have the
    // same local port.
    sockets(table).find(|socket| [socket.local, socket.remote] == ends && socket.inode != 0)
}

fn find_listeners(table: &str, port: u16) -> Vec<u64> {
    let listeners = sockets(table).filter(|it| it.is_listening && it.local.port() == port);
    listeners.map(|socket| socket.inode).collect()
}

fn sockets(table: &str) -> impl Iterator<Item = Socket> {
    table.lines().skip(1).filter_map(|line| {
        let columns: Vec<&str> = line.split_whitespace().collect();
        let [_, local, remote, state, _, _, _, uid, _, inode, ..] = columns[..] else {
            return None;
        };
        Some(Socket {
            local: parse_address(local)?,
            remote: parse_address(remote)?,
            is_listening: state == STATE_LISTENING,
            uid: uid.parse().ok()?,
            inode: inode.parse().ok()?,
        })
    })
}

/// Parses an address and port from a table in `/proc/net`. Both are in hex, and the address
/// consists of 32-bit words in native byte order.
fn parse_address(text: &str) -> Option<SocketAddr> {
    let (words, port) = text.split_once(':')?;
    let word = |at: usize| {
        let word = u32::from_str_radix(words.get(at * 8..at * 8 + 8)?, 16).ok()?;
        Some(word.to_ne_bytes())
    };
    let bytes = (0..words.len() / 8).map(word).collect::<Option<Vec<_>>>()?.concat();
    let ip = match <[u8; 4]>::try_from(bytes) {
        Ok(v4) => IpAddr::from(v4),
        Err(v6) => IpAddr::from(<[u8; 16]>::try_from(v6).ok()?).to_canonical(),
    };
    Some(SocketAddr::new(ip, u16::from_str_radix(port, 16).ok()?))
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};

    use super::*;

    fn assert_owned_until_closed(local: &str, table: &str) {
        if !stegcluster_fixtures::has_kernel_file(table) {
            return;
        }
        let Ok(listener) = TcpListener::bind(local) else {
            return stegcluster_fixtures::skip(&format!("this machine cannot listen on {local}"));
        };
        let user = rustix::process::geteuid().as_raw();
        let client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (accepted, from) = listener.accept().unwrap();
        let owner = || client_uid(from, accepted.local_addr().unwrap());
        assert_eq!(owner(), Some(user));
        client.shutdown(Shutdown::Write).unwrap();
        assert_eq!(owner(), Some(user), "the client still awaits its response");
        drop(client);
        assert_eq!(owner(), None);
    }

    #[test]
    fn a_connection_belongs_to_its_user_until_the_client_closes_it() {
        assert_owned_until_closed("127.0.0.1:0", "/proc/net/tcp");
    }

    #[test]
    fn an_ipv6_connection_belongs_to_its_user_until_the_client_closes_it() {
        assert_owned_until_closed("[::1]:0", "/proc/net/tcp6");
    }

    #[test]
    fn only_listening_sockets_of_the_port_count() {
        let table = "  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode
   0: 0100007F:1F91 00000000:0000 0A 00000000:00000000 00:00000000 00000000  1000        0 4711 1
   1: 0100007F:1F91 0100007F:9C40 01 00000000:00000000 00:00000000 00000000  1000        0 4712 1
   2: 0100007F:1F92 00000000:0000 0A 00000000:00000000 00:00000000 00000000  1000        0 4713 1";
        assert_eq!(find_listeners(table, 8081), [4711]);
        assert_eq!(find_listeners(table, 9), [0_u64; 0]);
    }

    #[test]
    fn connection_of_another_user_from_the_same_port_does_not_count() {
        let table = "sl local_address rem_address st tx_queue:rx_queue ...
   0: 0100007F:1388 0100007F:1F92 01 00000000:00000000 00:00000000 00000000     0        0 4711 1
   1: 0100007F:1388 0100007F:1F91 01 00000000:00000000 00:00000000 00000000  1000        0 4712 1";
        let ends = |port| [5000, port].map(|port| (Ipv4Addr::LOCALHOST, port).into());
        assert_eq!(find_connection(table, ends(8081)).unwrap().uid, 1000);
        assert_eq!(find_connection(table, ends(8083)), None);
    }
}
