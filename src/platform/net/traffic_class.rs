//! Marks Raft's packets, so that Wi-Fi queues them apart from images.

use std::io;
use std::net::SocketAddr;

use super::{TcpListener, TcpStream};

/// How urgent the packets of a connection are.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TrafficClass {
    /// No mark, as for images, snapshots and downloads.
    BestEffort,
    /// The DSCP CS5 (RFC 4594, section 4.2). Wi-Fi sends it before best effort (RFC 8325, section
    /// 4.2.2).
    Signalling,
}

#[cfg(not(feature = "simulation"))]
impl TrafficClass {
    /// Opens a connection. Its SYN has the mark too, because a refused connection is how a crash
    /// shows.
    pub(super) async fn connect(self, address: SocketAddr) -> io::Result<TcpStream> {
        let socket = match address {
            SocketAddr::V4(_) => tokio::net::TcpSocket::new_v4()?,
            SocketAddr::V6(_) => tokio::net::TcpSocket::new_v6()?,
        };
        self.mark(&(&socket).into());
        socket.connect(address).await
    }

    /// Marks the connections that reach `listener` from now on, beginning with their SYN-ACK.
    pub(super) fn mark_listener(self, listener: &TcpListener) {
        self.mark(&listener.into());
    }

    /// Marks an accepted connection, which may have entered the backlog before its listener was
    /// marked.
    pub(super) fn mark_stream(self, stream: &TcpStream) {
        self.mark(&stream.into());
    }

    fn mark(self, socket: &socket2::SockRef<'_>) {
        /// The DSCP takes the upper six bits of its byte.
        const CS5: u32 = 40 << 2;
        if self == Self::Signalling {
            // A dual-stack socket needs both, and any other rejects one. A socket also works
            // unmarked.
            let _ = socket.set_tos_v4(CS5);
            let _ = socket.set_tclass_v6(CS5);
        }
    }
}

/// The simulated network has no classes.
#[cfg(feature = "simulation")]
impl TrafficClass {
    pub(super) async fn connect(self, address: SocketAddr) -> io::Result<TcpStream> {
        TcpStream::connect(address.to_string()).await
    }

    pub(super) fn mark_listener(self, _listener: &TcpListener) {}

    pub(super) fn mark_stream(self, _stream: &TcpStream) {}
}

#[cfg(test)]
#[cfg(all(target_os = "linux", not(feature = "simulation")))]
mod tests {
    use super::*;

    #[tokio::test]
    async fn both_ends_of_a_connection_have_the_dscp_of_their_class() {
        for (class, dscp) in [(TrafficClass::Signalling, 40), (TrafficClass::BestEffort, 0)] {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            class.mark_listener(&listener);
            let client = class.connect(listener.local_addr().unwrap()).await.unwrap();
            for stream in [client, listener.accept().await.unwrap().0] {
                assert_eq!(socket2::SockRef::from(&stream).tos_v4().unwrap() >> 2, dscp);
            }
        }
    }
}
