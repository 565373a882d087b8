//! Simulates TCP. The kernel still responds after a process dies, but a powered-off host is silent.
//!
//! | remote host | new connection | open connection |
//! |---|---|---|
//! | listening | accepted by the kernel, even while the process is frozen | |
//! | process killed | refused | reset |
//! | powered off or partitioned | no response | stalls; data is retransmitted later |
//! | rebooted | | reset on the next send |
//!
//! A host is identified by its first IP address, which it has until [`set_address`] changes it.
//!
//! Packet loss appears as a retransmission delay, with head-of-line blocking. A connection may also
//! be reset in the middle of a segment: see [`set_reset_rate`].

mod faults;

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::future::poll_fn;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::{Buf, Bytes};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Sleep;

pub use self::faults::{
    drop_large, forget_connections, heal, is_reachable, partition, power_off, power_on,
    reset_connections, set_address, set_default_quality, set_quality, set_reset_rate,
};
use super::{process, random};
use crate::clock::{self, Instant};

/// Maximum bytes in flight or unread per direction. The writer blocks beyond this.
const WINDOW_BYTES: usize = 256 * 1024;
/// Size of the accept backlog. Further connection attempts are dropped and retried.
const BACKLOG_MAX: usize = 1024;
/// The retransmission timeout.
const RETRANSMIT_MS: u64 = 200;
/// The largest segment that passes an MTU black hole.
const SMALL_BYTES_MAX: usize = 1400;
/// The Ethernet, IP and TCP headers of a packet.
const HEADER_BYTES: usize = 66;
const FIRST_EPHEMERAL_PORT: u16 = 40_000;

/// Latency, loss and bandwidth of a link, in one direction.
#[derive(Debug, Clone, Copy)]
pub struct LinkQuality {
    /// Minimum and maximum segment delay.
    pub delay_ms: (u64, u64),
    /// Percentage of segments that are lost and retransmitted.
    pub loss_percent: u64,
    /// The mean of a further, exponentially distributed delay.
    pub jitter_ms: u64,
    /// The bandwidth, if it is limited. All connections share one queue without a limit.
    pub kbit_per_s: Option<u32>,
}

impl Default for LinkQuality {
    fn default() -> Self {
        Self { delay_ms: (0, 1), loss_percent: 0, jitter_ms: 0, kbit_per_s: None }
    }
}

#[derive(Default)]
struct Link {
    quality: LinkQuality,
    /// The start of the current partition, if any.
    down_since: Option<Instant>,
    drops_large: bool,
    /// When the queue of a link with limited bandwidth will be empty.
    busy_until: Option<Instant>,
}

#[derive(Default)]
struct Kernel {
    off: bool,
    /// The boot count. Connections from an earlier boot are reset.
    boot: u64,
    listeners: BTreeMap<u16, Arc<Mutex<Backlog>>>,
    port_counter: u16,
}

#[derive(Default)]
struct Backlog {
    waiting: VecDeque<(TcpStream, SocketAddr)>,
    waker: Option<Waker>,
}

#[derive(Default)]
struct Net {
    kernels: BTreeMap<IpAddr, Kernel>,
    /// The current address of each host that has moved.
    addresses: BTreeMap<IpAddr, IpAddr>,
    links: BTreeMap<(IpAddr, IpAddr), Link>,
    pipes: Vec<Weak<Mutex<Pipe>>>,
    /// Connection attempts that are waiting for a link to come up.
    connecting: Vec<Waker>,
    quality: LinkQuality,
    /// Connection resets per 1,000 data segments.
    resets: u64,
}

thread_local! {
    static NET: RefCell<Net> = RefCell::new(Net::default());
}

pub(super) fn reset_all() {
    NET.take();
}

fn with<T>(change: impl FnOnce(&mut Net) -> T) -> T {
    NET.with_borrow_mut(change)
}

/// Returns the address that `host` has now.
pub fn address(host: IpAddr) -> IpAddr {
    with(|net| net.addresses.get(&host).copied().unwrap_or(host))
}

/// Returns the address of the current host, or `None` outside a simulated process.
pub fn own_address() -> Option<IpAddr> {
    process::try_host().map(address)
}

fn reset() -> io::Error {
    io::ErrorKind::ConnectionReset.into()
}

#[derive(Debug)]
enum Segment {
    Data(Bytes),
    Fin,
    Reset,
}

/// One direction of one connection.
struct Pipe {
    from: (IpAddr, u64),
    to: (IpAddr, u64),
    /// Segments with their arrival times. `None` means stalled until the link heals.
    queue: VecDeque<(Option<Instant>, Segment)>,
    bytes: usize,
    last: Option<Instant>,
    closed_by_reader: bool,
    finished: bool,
    /// The connection was reset, so further segments are dropped.
    broken: bool,
    reader: Option<Waker>,
    writer: Option<Waker>,
    back: Weak<Mutex<Pipe>>,
}

impl Net {
    fn kernel(&mut self, host: IpAddr) -> &mut Kernel {
        self.kernels.entry(host).or_default()
    }

    /// Returns the host that has the address `ip`.
    fn host_at(&self, ip: IpAddr) -> Option<IpAddr> {
        match self.addresses.iter().find(|(_, address)| **address == ip) {
            Some((host, _)) => Some(*host),
            None if self.addresses.contains_key(&ip) => None,
            None => Some(ip),
        }
    }

    fn link(&mut self, from: IpAddr, to: IpAddr) -> &mut Link {
        let quality = self.quality;
        self.links.entry((from, to)).or_insert(Link { quality, ..Link::default() })
    }

    /// Returns the arrival time of a segment of `bytes` bytes that is sent now, or `None` if `to`
    /// is unreachable.
    fn arrival(&mut self, from: IpAddr, to: IpAddr, bytes: usize) -> Option<Instant> {
        if self.kernel(to).off {
            return None;
        }
        let link = self.link(from, to);
        if link.down_since.is_some() {
            return None;
        }
        let LinkQuality { delay_ms: (min, max), loss_percent, jitter_ms, kbit_per_s } =
            link.quality;
        let ms = random::draw(|rng| {
            let lost = if rng.chance(loss_percent) { RETRANSMIT_MS + 2 * min } else { 0 };
            let jitter = if jitter_ms == 0 { 0 } else { exponential(rng, jitter_ms) };
            rng.range(min..=max) + lost + jitter
        });
        let mut departure = clock::now();
        if let Some(kbit_per_s) = kbit_per_s {
            let packets = bytes / SMALL_BYTES_MAX + 1;
            let bits = 8 * (bytes + packets * HEADER_BYTES) as u64;
            let start = link.busy_until.map_or(departure, |busy| busy.max(departure));
            departure = start + Duration::from_millis(bits) / kbit_per_s;
            link.busy_until = Some(departure);
        }
        Some(departure + Duration::from_millis(ms))
    }

    fn is_reachable(&mut self, from: IpAddr, to: IpAddr) -> bool {
        !self.kernel(from).off && !self.kernel(to).off && self.link(from, to).down_since.is_none()
    }

    /// Returns the pipes that are still in use.
    fn live_pipes(&mut self) -> Vec<Arc<Mutex<Pipe>>> {
        self.pipes.retain(|pipe| pipe.strong_count() > 0);
        self.pipes.iter().filter_map(Weak::upgrade).collect()
    }
}

/// Draws from the exponential distribution with this mean.
fn exponential(rng: &mut random::Rng, mean: u64) -> u64 {
    const STEPS: u64 = 1_000_000;
    let uniform = rng.range(1..=STEPS) as f64 / STEPS as f64;
    (-uniform.ln() * mean as f64) as u64
}

fn send(pipe: &Arc<Mutex<Pipe>>, mut segment: Segment) {
    let (from, to, broken) = {
        let pipe = pipe.lock();
        (pipe.from, pipe.to, pipe.broken.then(|| pipe.back.upgrade()).flatten())
    };
    if let Some(back) = broken {
        return send_reset(&back);
    }
    let (sender_down, peer_rebooted, arrival) = with(|net| {
        let sender_down = net.kernel(from.0).off || net.kernel(from.0).boot != from.1;
        let peer_rebooted = !net.kernel(to.0).off && net.kernel(to.0).boot != to.1;
        let bytes = if let Segment::Data(bytes) = &segment { bytes.len() } else { 0 };
        let dropped = bytes > SMALL_BYTES_MAX && net.link(from.0, to.0).drops_large;
        let arrival = net.arrival(from.0, to.0, bytes);
        (sender_down, peer_rebooted, if dropped { None } else { arrival })
    });
    if sender_down {
        return;
    }
    let resets = arrival.is_some() && maybe_truncate(&mut segment);
    let (back, refused) = {
        let mut pipe = pipe.lock();
        let refused = arrival.is_some() && (peer_rebooted || pipe.closed_by_reader);
        if !refused {
            let arrival = arrival.map(|at| pipe.last.map_or(at, |last| at.max(last)));
            // Head-of-line blocking: a stalled segment stalls all later ones.
            let arrival =
                if pipe.queue.iter().any(|(at, _)| at.is_none()) { None } else { arrival };
            if let Segment::Data(bytes) = &segment {
                pipe.bytes += bytes.len();
            }
            pipe.last = arrival.or(pipe.last);
            if !resets || matches!(&segment, Segment::Data(bytes) if !bytes.is_empty()) {
                pipe.queue.push_back((arrival, segment));
            }
            if resets {
                pipe.queue.push_back((arrival, Segment::Reset));
                pipe.broken = true;
            }
            if let Some(reader) = pipe.reader.take() {
                reader.wake();
            }
        }
        (pipe.back.upgrade(), refused)
    };
    if (refused || resets)
        && let Some(back) = back
    {
        send_reset(&back);
    }
}

/// Randomly truncates a data segment to simulate a reset in its middle. Returns true if it did.
fn maybe_truncate(segment: &mut Segment) -> bool {
    let Segment::Data(bytes) = segment else { return false };
    let resets = with(|net| net.resets);
    if resets == 0 || random::draw(|rng| rng.range(1..=1000)) > resets {
        return false;
    }
    let delivered = random::draw(|rng| rng.range(0..=bytes.len() as u64));
    bytes.truncate(delivered as usize);
    true
}

/// Sends an RST on the reverse pipe.
fn send_reset(back: &Arc<Mutex<Pipe>>) {
    let (from, to) = {
        let back = back.lock();
        (back.from.0, back.to.0)
    };
    let Some(arrival) = with(|net| net.arrival(from, to, 0)) else { return };
    let mut back = back.lock();
    if std::mem::replace(&mut back.broken, true) {
        return;
    }
    back.queue.clear();
    back.queue.push_back((Some(arrival), Segment::Reset));
    if let Some(reader) = back.reader.take() {
        reader.wake();
    }
}

/// A simulated TCP connection.
pub struct TcpStream {
    read: Arc<Mutex<Pipe>>,
    write: Arc<Mutex<Pipe>>,
    timer: Option<Pin<Box<Sleep>>>,
    broken: bool,
}

impl TcpStream {
    /// Connects to `addr`, which must be an IP address and a port.
    ///
    /// # Cancel safety
    /// Cancel-safe.
    pub async fn connect(addr: String) -> io::Result<Self> {
        let addr: SocketAddr = addr.parse().map_err(io::Error::other)?;
        let from = process::host();
        loop {
            let to = wait_reachable(from, addr.ip()).await;
            let (forward, back) = with(|net| (net.arrival(from, to, 0), net.arrival(to, from, 0)));
            let (Some(forward), Some(back)) = (forward, back) else { continue };
            tokio::time::sleep_until(forward + (back - clock::now())).await;
            let listener = with(|net| {
                let reachable = net.host_at(addr.ip()) == Some(to)
                    && net.is_reachable(from, to)
                    && net.is_reachable(to, from);
                reachable.then(|| net.kernel(to).listeners.get(&addr.port()).cloned())
            });
            let Some(listener) = listener else { continue };
            let Some(backlog) = listener else {
                return Err(io::ErrorKind::ConnectionRefused.into());
            };
            if backlog.lock().waiting.len() >= BACKLOG_MAX {
                super::advance(Duration::from_millis(RETRANSMIT_MS)).await;
                continue;
            }
            let (client, server, port) = pair(from, to);
            let mut backlog = backlog.lock();
            backlog.waiting.push_back((server, SocketAddr::new(address(from), port)));
            if let Some(waker) = backlog.waker.take() {
                waker.wake();
            }
            return Ok(client);
        }
    }

    /// Returns the local IP address, with port 0.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok((address(self.read.lock().to.0), 0).into())
    }

    /// Does nothing: Nagle's algorithm is not simulated.
    #[allow(clippy::unused_self, clippy::unnecessary_wraps, reason = "mirrors tokio")]
    pub fn set_nodelay(&self, _nodelay: bool) -> io::Result<()> {
        Ok(())
    }
}

/// Waits until a host has the address `ip`, and the link to it is up in both directions. Returns
/// that host.
async fn wait_reachable(from: IpAddr, ip: IpAddr) -> IpAddr {
    let mut waited = false;
    let to = poll_fn(|context| {
        with(|net| {
            if let Some(to) = net.host_at(ip)
                && net.is_reachable(from, to)
                && net.is_reachable(to, from)
            {
                return Poll::Ready(to);
            }
            waited = true;
            net.connecting.push(context.waker().clone());
            Poll::Pending
        })
    })
    .await;
    if waited {
        let wait = random::draw(|rng| rng.range(1..=RETRANSMIT_MS));
        super::advance(Duration::from_millis(wait)).await;
    }
    to
}

/// Creates a connection. Returns the client end, the server end and the client's port.
fn pair(from: IpAddr, to: IpAddr) -> (TcpStream, TcpStream, u16) {
    with(|net| {
        let ends = ((from, net.kernel(from).boot), (to, net.kernel(to).boot));
        let kernel = net.kernel(from);
        kernel.port_counter = kernel.port_counter.wrapping_add(1) % 20_000;
        let port = FIRST_EPHEMERAL_PORT + kernel.port_counter;
        let pipe = |from, to, back| {
            Mutex::new(Pipe {
                from,
                to,
                queue: VecDeque::new(),
                bytes: 0,
                last: None,
                closed_by_reader: false,
                finished: false,
                broken: false,
                reader: None,
                writer: None,
                back,
            })
        };
        let forward = Arc::new(pipe(ends.0, ends.1, Weak::new()));
        let back = Arc::new(pipe(ends.1, ends.0, Arc::downgrade(&forward)));
        forward.lock().back = Arc::downgrade(&back);
        if net.pipes.len() > 4096 {
            net.pipes.retain(|pipe| pipe.strong_count() > 0);
        }
        net.pipes.extend([Arc::downgrade(&forward), Arc::downgrade(&back)]);
        let end = |read: &Arc<_>, write: &Arc<_>| TcpStream {
            read: Arc::clone(read),
            write: Arc::clone(write),
            timer: None,
            broken: false,
        };
        (end(&back, &forward), end(&forward, &back), port)
    })
}

impl AsyncRead for TcpStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = &mut *self;
        if this.broken {
            return Poll::Ready(Err(reset()));
        }
        loop {
            let mut pipe = this.read.lock();
            if pipe.finished {
                return Poll::Ready(Ok(()));
            }
            pipe.reader = Some(context.waker().clone());
            let at = match pipe.queue.front() {
                None | Some((None, _)) => return Poll::Pending,
                Some((Some(at), _)) => *at,
            };
            if at > clock::now() {
                drop(pipe);
                let timer = this.timer.insert(Box::pin(tokio::time::sleep_until(at)));
                match timer.as_mut().poll(context) {
                    Poll::Pending => return Poll::Pending,
                    Poll::Ready(()) => continue,
                }
            }
            let Some((at, segment)) = pipe.queue.pop_front() else { return Poll::Pending };
            match segment {
                Segment::Reset => {
                    drop(pipe);
                    this.broken = true;
                    return Poll::Ready(Err(reset()));
                }
                Segment::Fin => {
                    pipe.finished = true;
                    return Poll::Ready(Ok(()));
                }
                Segment::Data(mut bytes) => {
                    let taken = bytes.len().min(buffer.remaining());
                    buffer.put_slice(&bytes[..taken]);
                    bytes.advance(taken);
                    pipe.bytes -= taken;
                    if !bytes.is_empty() {
                        pipe.queue.push_front((at, Segment::Data(bytes)));
                    }
                    if let Some(writer) = pipe.writer.take() {
                        writer.wake();
                    }
                    return Poll::Ready(Ok(()));
                }
            }
        }
    }
}

impl AsyncWrite for TcpStream {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if self.broken {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        {
            let mut pipe = self.write.lock();
            if pipe.bytes >= WINDOW_BYTES {
                pipe.writer = Some(context.waker().clone());
                return Poll::Pending;
            }
        }
        send(&self.write, Segment::Data(Bytes::copy_from_slice(bytes)));
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        send(&self.write, Segment::Fin);
        Poll::Ready(Ok(()))
    }
}

impl Drop for TcpStream {
    fn drop(&mut self) {
        self.read.lock().closed_by_reader = true;
        if !self.broken {
            send(&self.write, Segment::Fin);
        }
    }
}

/// A listening port. The kernel accepts connections, and the process takes them from the backlog.
pub struct TcpListener {
    addr: SocketAddr,
    host: IpAddr,
    boot: u64,
    backlog: Arc<Mutex<Backlog>>,
}

impl TcpListener {
    /// Listens on `addr`. The wildcard address stands for the current host.
    pub fn bind(addr: SocketAddr) -> io::Result<Self> {
        let backlog: Arc<Mutex<Backlog>> = Arc::default();
        let host = if addr.ip().is_unspecified() { process::host() } else { addr.ip() };
        let boot = with(|net| {
            let kernel = net.kernel(host);
            if kernel.listeners.contains_key(&addr.port()) {
                return Err(io::Error::from(io::ErrorKind::AddrInUse));
            }
            kernel.listeners.insert(addr.port(), Arc::clone(&backlog));
            Ok(kernel.boot)
        })?;
        Ok(Self { addr, host, boot, backlog })
    }

    /// Returns the bound address.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.addr)
    }

    /// Waits for the next connection.
    ///
    /// # Cancel safety
    /// Safe: a connection stays in the backlog until it is taken.
    pub async fn accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        poll_fn(|context| {
            let mut backlog = self.backlog.lock();
            match backlog.waiting.pop_front() {
                Some(accepted) => Poll::Ready(Ok(accepted)),
                None => {
                    backlog.waker = Some(context.waker().clone());
                    Poll::Pending
                }
            }
        })
        .await
    }
}

impl Drop for TcpListener {
    fn drop(&mut self) {
        with(|net| {
            let kernel = net.kernel(self.host);
            if kernel.boot == self.boot {
                kernel.listeners.remove(&self.addr.port());
            }
        });
        // Close unaccepted connections, after releasing the backlog's lock.
        let waiting = std::mem::take(&mut self.backlog.lock().waiting);
        drop(waiting);
    }
}
