//! Finds the user of the process at the other end of a connection on this machine.

use std::net::{IpAddr, SocketAddr};

/// A socket's user id and inode.
type SocketEntry = (u32, u64);

/// Returns the id of the user who opened the connection from `client` to `server`. Returns `None`
/// if the client has closed it, if `/proc` does not list it, and always on systems other than
/// Linux.
pub fn uid(client: SocketAddr, server: SocketAddr) -> Option<u32> {
    let ends = [client, server].map(|end| SocketAddr::new(end.ip().to_canonical(), end.port()));
    let lookup = || {
        let tables = ["/proc/net/tcp", "/proc/net/tcp6"];
        tables.iter().find_map(|table| find(&std::fs::read_to_string(table).ok()?, ends))
    };
    // Read twice: a socket that closes during the read may appear with its inode and uid 0 (root).
    let (user, inode) = lookup()?;
    (lookup()? == (user, inode)).then_some(user)
}

/// Finds the client's socket in a proc_pid_net(5) table. The zero-based columns are: 1 local
/// address, 2 remote address, 7 uid, 9 inode.
fn find(table: &str, ends: [SocketAddr; 2]) -> Option<SocketEntry> {
    table.lines().skip(1).find_map(|line| {
        let mut fields = line.split_whitespace();
        // Compare both addresses: connections of different users to different servers may have the
        // same local port.
        if [parse(fields.nth(1)?)?, parse(fields.next()?)?] != ends {
            return None;
        }
        let user = fields.nth(4)?.parse().ok()?;
        let inode = fields.nth(1)?.parse().ok()?;
        // A closed socket has inode 0 and uid 0, and must not be mistaken for root's.
        (inode != 0).then_some((user, inode))
    })
}

/// Parses an address and port from a table in `/proc/net`. Both are in hex, and the address
/// consists of 32-bit words in native byte order.
fn parse(text: &str) -> Option<SocketAddr> {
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

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};

    use super::*;

    #[test]
    fn a_connection_belongs_to_its_user_until_the_client_closes_it() {
        let user = rustix::process::geteuid().as_raw();
        for local in ["127.0.0.1:0", "[::1]:0"] {
            let Ok(listener) = TcpListener::bind(local) else { continue };
            let client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
            let (accepted, from) = listener.accept().unwrap();
            let owner = || uid(from, accepted.local_addr().unwrap());
            assert_eq!(owner(), Some(user));
            client.shutdown(Shutdown::Write).unwrap();
            assert_eq!(owner(), Some(user), "the client still awaits its response");
            drop(client);
            assert_eq!(owner(), None);
        }
    }

    #[test]
    fn connection_of_another_user_from_the_same_port_does_not_count() {
        let table = "sl local_address rem_address st tx_queue:rx_queue ...
   0: 0100007F:1388 0100007F:1F92 01 00000000:00000000 00:00000000 00000000     0        0 4711 1
   1: 0100007F:1388 0100007F:1F91 01 00000000:00000000 00:00000000 00000000  1000        0 4712 1";
        let ends = |port| [5000, port].map(|port| (Ipv4Addr::LOCALHOST, port).into());
        assert_eq!(find(table, ends(8081)), Some((1000, 4712)));
        assert_eq!(find(table, ends(8083)), None);
    }
}
