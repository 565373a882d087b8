//! Reads the kernel's table of TCP sockets, `proc_pid_net(5)`. Only Linux has it.

use std::collections::BTreeSet;

const STATE_LISTENING: &str = "0A";

/// Returns the inodes of the sockets that listen on `port`.
pub fn listener_inodes(port: u16) -> BTreeSet<u64> {
    tables().flat_map(|table| find_listeners(&table, port)).collect()
}

fn tables() -> impl Iterator<Item = String> {
    ["/proc/net/tcp", "/proc/net/tcp6"].into_iter().flat_map(std::fs::read_to_string)
}

fn find_listeners(table: &str, port: u16) -> Vec<u64> {
    let suffix = format!(":{port:04X}");
    let inodes = table.lines().filter_map(|line| {
        let columns: Vec<&str> = line.split_whitespace().collect();
        let [_, local, _, state, _, _, _, _, _, inode, ..] = columns[..] else { return None };
        if state == STATE_LISTENING && local.ends_with(&suffix) {
            inode.parse::<u64>().ok()
        } else {
            None
        }
    });
    inodes.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_listening_sockets_of_the_port_count() {
        let table = "  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode
   0: 0100007F:1F91 00000000:0000 0A 00000000:00000000 00:00000000 00000000  1000        0 4711 1
   1: 0100007F:1F91 0100007F:9C40 01 00000000:00000000 00:00000000 00000000  1000        0 4712 1
   2: 0100007F:1F92 00000000:0000 0A 00000000:00000000 00:00000000 00000000  1000        0 4713 1";
        assert_eq!(find_listeners(table, 8081), [4711]);
        assert_eq!(find_listeners(table, 9), [0_u64; 0]);
    }
}
