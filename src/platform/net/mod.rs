//! Network access: listens on ports, opens connections, and serves HTTP/1.1. In simulations,
//! `sim::net` replaces the operating system's network here and nowhere else.
//!
//! Message contents are opaque to this module. Begin with `serve` and `dial`; `handshake` adds
//! authentication and encryption.

pub mod callers;
mod client_socket;
pub mod conn_limit;
pub mod dial;
pub mod dns;
pub mod faults;
pub mod handshake;
pub mod lookup;
mod noise;
pub mod own_address;
mod port_holder;
pub mod rejections;
mod revocable;
pub mod serve;
mod stub_resolver;
mod traffic_class;
mod write_watch;

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

#[cfg(not(feature = "simulation"))]
pub use tokio::net::{TcpListener, TcpStream};
pub use traffic_class::TrafficClass;

#[cfg(feature = "simulation")]
pub use crate::sim::net::{TcpListener, TcpStream};

/// File descriptors that are reserved for uses other than connections, mostly the database.
#[cfg(not(feature = "simulation"))]
const RESERVED_FDS: u64 = 640;
/// The largest share of the limit of open files that is reserved, in eighths.
#[cfg(not(feature = "simulation"))]
const RESERVED_EIGHTHS_MAX: u64 = 5;
/// An idle connection is dead after this many TCP keepalives without a response.
#[cfg(not(feature = "simulation"))]
const TCP_KEEPALIVES_MAX: u32 = 4;
/// When the first TCP keepalive is sent, in percent of the longest silence. It comes late, because a
/// peer check soon uses each connection that is needed.
#[cfg(not(feature = "simulation"))]
const FIRST_KEEPALIVE_PERCENT: u32 = 60;

/// Listens on `addr`. `role` is the port's name for error messages (`client port`, `Raft port`).
///
/// # Errors
/// The address is in use, or does not belong to this machine.
pub async fn listen(addr: SocketAddr, role: &'static str) -> Result<TcpListener, ListenError> {
    bind(addr).await.map_err(|error| ListenError::new(role, addr, &error))
}

/// Binds `addr` without listening. Until [`ReservedPort::listen`] is called, connections are
/// refused, so clients fail over immediately.
///
/// A socket inherited from the parent process is already listening. Its connections wait in the
/// accept queue instead.
pub async fn reserve(addr: SocketAddr, role: &'static str) -> Result<ReservedPort, ListenError> {
    let socket = match inherited(addr) {
        Some(socket) => Ok(socket),
        None => bind_only(addr).await,
    };
    let socket = socket.map_err(|error| ListenError::new(role, addr, &error))?;
    Ok(ReservedPort { socket, role, addr })
}

/// A port that is bound but does not listen yet. See [`reserve`].
pub struct ReservedPort {
    socket: BoundSocket,
    role: &'static str,
    addr: SocketAddr,
}

impl ReservedPort {
    /// Starts to listen. Call this on the runtime that will accept the connections.
    ///
    /// # Errors
    /// Another process has reserved the same address and already listens there.
    pub fn listen(self) -> Result<TcpListener, ListenError> {
        let Self { socket, role, addr } = self;
        listen_on(socket).map_err(|error| ListenError::new(role, addr, &error))
    }
}

/// Checks that this process could listen on `addr` now. Blocks.
pub fn check_port(addr: SocketAddr, role: &'static str) -> Result<(), ListenError> {
    std::net::TcpListener::bind(addr)
        .map(drop)
        .map_err(|error| ListenError::new(role, addr, &error))
}

/// Why a port could not be opened.
#[derive(Debug, thiserror::Error)]
#[error("cannot listen on {addr} ({role}): {hint}")]
pub struct ListenError {
    role: &'static str,
    addr: SocketAddr,
    kind: io::ErrorKind,
    hint: String,
}

impl ListenError {
    fn new(role: &'static str, addr: SocketAddr, error: &io::Error) -> Self {
        Self { role, addr, kind: error.kind(), hint: hint(addr, error) }
    }

    /// Returns true if another process has the port.
    pub fn is_in_use(&self) -> bool {
        self.kind == io::ErrorKind::AddrInUse
    }
}

fn hint(addr: SocketAddr, error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::AddrInUse => {
            format!("Address already in use by {}", port_holder::explain(addr))
        }
        io::ErrorKind::AddrNotAvailable => {
            "this machine does not have that address; choose one that it has with --listen or --raft-listen".into()
        }
        io::ErrorKind::PermissionDenied => {
            "not allowed; choose a port above 1023 with --listen or --raft-listen".into()
        }
        _ => error.to_string(),
    }
}

/// Makes the kernel close `stream` if the other machine acknowledges nothing for `silence_max`. An
/// idle connection is tested with TCP keepalives (RFC 9293, section 3.8.4). Only Linux also limits
/// how long data may stay unacknowledged (RFC 5482).
#[cfg(not(feature = "simulation"))]
fn limit_silence(stream: &TcpStream, silence_max: Duration) -> io::Result<()> {
    let idle = silence_max * FIRST_KEEPALIVE_PERCENT / 100;
    let interval = (silence_max - idle) / TCP_KEEPALIVES_MAX;
    let keepalive = socket2::TcpKeepalive::new()
        .with_time(idle)
        .with_interval(interval)
        .with_retries(TCP_KEEPALIVES_MAX);
    let socket = socket2::SockRef::from(stream);
    #[cfg(target_os = "linux")]
    socket.set_tcp_user_timeout(Some(silence_max))?;
    socket.set_tcp_keepalive(&keepalive)
}

/// The simulated network has no TCP keepalives.
#[cfg(feature = "simulation")]
fn limit_silence(_stream: &TcpStream, _silence_max: Duration) -> io::Result<()> {
    Ok(())
}

/// Makes the kernel take further bytes only when it has sent most of the earlier ones. It would
/// otherwise keep megabytes for each slow client, which do not count towards `memory_mib`.
#[cfg(all(target_os = "linux", not(feature = "simulation")))]
fn limit_unsent_bytes(stream: &TcpStream, client: SocketAddr) -> io::Result<()> {
    const VISITOR_BYTES_MAX: u32 = 32 * 1024;
    /// Within one machine, the wake-up for each part costs more than sending it. Tuned on `bench`,
    /// whose responses have 450 kB.
    const OWN_MACHINE_BYTES_MAX: u32 = 512 * 1024;
    let bytes_max = match serve::remote_address(client, stream.local_addr()?) {
        Some(_) => VISITOR_BYTES_MAX,
        None => OWN_MACHINE_BYTES_MAX,
    };
    socket2::SockRef::from(stream).set_tcp_notsent_lowat(bytes_max)
}

/// Other systems have small send buffers.
#[cfg(any(not(target_os = "linux"), feature = "simulation"))]
fn limit_unsent_bytes(_stream: &TcpStream, _client: SocketAddr) -> io::Result<()> {
    Ok(())
}

/// Writes what the kernel accepts now. tokio would not try that before the socket is reported as
/// writable.
#[cfg(not(feature = "simulation"))]
fn write_without_waiting(stream: &TcpStream, slices: &[io::IoSlice<'_>]) -> io::Result<usize> {
    socket2::SockRef::from(stream).send_vectored(slices)
}

/// The simulated network wakes a writer as soon as it has room.
#[cfg(feature = "simulation")]
fn write_without_waiting(_stream: &TcpStream, _slices: &[io::IoSlice<'_>]) -> io::Result<usize> {
    Err(io::ErrorKind::WouldBlock.into())
}

/// Lets the threads of `runtime` wait for the events of `stream`.
#[cfg(not(feature = "simulation"))]
fn move_to_runtime(stream: TcpStream, runtime: &tokio::runtime::Handle) -> io::Result<TcpStream> {
    let _entered = runtime.enter();
    TcpStream::from_std(stream.into_std()?)
}

/// A simulation has only one runtime.
#[cfg(feature = "simulation")]
fn move_to_runtime(stream: TcpStream, _runtime: &tokio::runtime::Handle) -> io::Result<TcpStream> {
    Ok(stream)
}

/// Chooses whether closing `stream` resets its connection. A reset is one packet, but discards the
/// data that the other end has not acknowledged. An orderly close takes four packets.
#[cfg(not(feature = "simulation"))]
fn reset_on_close(stream: &TcpStream, resets: bool) -> io::Result<()> {
    socket2::SockRef::from(stream).set_linger(resets.then_some(Duration::ZERO))
}

/// Unused in simulations, where nodes need no handshake.
#[cfg(feature = "simulation")]
fn reset_on_close(_stream: &TcpStream, _resets: bool) -> io::Result<()> {
    Ok(())
}

async fn bind(addr: SocketAddr) -> io::Result<TcpListener> {
    listen_on(bind_only(addr).await?)
}

#[cfg(not(feature = "simulation"))]
type BoundSocket = socket2::Socket;
/// In the simulated network, a bound socket always listens.
#[cfg(feature = "simulation")]
type BoundSocket = TcpListener;

/// Returns how many connections each port may have, so that enough file descriptors are left for
/// the database.
#[cfg(not(feature = "simulation"))]
pub fn connection_budget() -> usize {
    use rustix::process::{Resource, getrlimit};

    let files = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    // A low limit must still leave some connections. A small database needs only a few files.
    let reserved = RESERVED_FDS.min(files / 8 * RESERVED_EIGHTHS_MAX);
    usize::try_from((files - reserved) / 2).unwrap_or(usize::MAX)
}

/// Returns how many connections each port may have. Simulated sockets need no file descriptors.
#[cfg(feature = "simulation")]
pub fn connection_budget() -> usize {
    usize::MAX
}

#[cfg(not(feature = "simulation"))]
async fn bind_only(addr: SocketAddr) -> io::Result<BoundSocket> {
    bind_socket(addr)
}

#[cfg(not(feature = "simulation"))]
fn bind_socket(addr: SocketAddr) -> io::Result<BoundSocket> {
    use socket2::{Domain, Protocol, Type};

    let socket = BoundSocket::new(Domain::for_address(addr), Type::STREAM, Some(Protocol::TCP))?;
    // Allow a restarted node to reuse its port while old connections are still in TIME_WAIT.
    socket.set_reuse_address(true)?;
    if addr.is_ipv6() {
        // Let `[::]` accept IPv4 too, whatever the system's default is.
        socket.set_only_v6(false)?;
    }
    socket.set_nonblocking(true)?;
    socket.bind(&addr.into())?;
    Ok(socket)
}

/// Returns the socket for `addr` if the parent process opened it and passed it on as standard input
/// (see [`open_for_child`]). systemd does this for a socket unit with `StandardInput=socket`.
#[cfg(not(feature = "simulation"))]
fn inherited(addr: SocketAddr) -> Option<BoundSocket> {
    use std::os::fd::AsFd as _;

    let stdin = std::io::stdin();
    let stdin_socket = socket2::SockRef::from(&stdin);
    let local = stdin_socket.local_addr().ok()?.as_socket()?;
    if local != addr || stdin_socket.peer_addr().is_ok() {
        return None;
    }
    let socket = BoundSocket::from(stdin.as_fd().try_clone_to_owned().ok()?);
    socket.set_nonblocking(true).ok()?;
    Some(socket)
}

#[cfg(feature = "simulation")]
fn inherited(_addr: SocketAddr) -> Option<BoundSocket> {
    None
}

/// Opens a port for a child process, which takes it over in [`reserve`].
#[cfg(not(feature = "simulation"))]
pub fn open_for_child(addr: SocketAddr) -> io::Result<std::net::TcpListener> {
    let socket = bind_socket(addr)?;
    socket.listen(BACKLOG)?;
    Ok(socket.into())
}

/// Always fails, because a simulation has no child processes.
#[cfg(feature = "simulation")]
pub fn open_for_child(_addr: SocketAddr) -> io::Result<std::net::TcpListener> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Length of the accept queue. When it is full, the kernel drops connection attempts.
#[cfg(not(feature = "simulation"))]
const BACKLOG: i32 = 1024;

#[cfg(not(feature = "simulation"))]
fn listen_on(socket: BoundSocket) -> io::Result<TcpListener> {
    socket.listen(BACKLOG)?;
    TcpListener::from_std(socket.into())
}

#[cfg(feature = "simulation")]
async fn bind_only(addr: SocketAddr) -> io::Result<BoundSocket> {
    TcpListener::bind(addr)
}

#[cfg(feature = "simulation")]
fn listen_on(socket: BoundSocket) -> io::Result<TcpListener> {
    Ok(socket)
}
