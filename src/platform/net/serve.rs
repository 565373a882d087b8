//! Accepts connections and serves HTTP/1.1 over them, for both ports. Begin with [`serve`].

use std::convert::Infallible;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures_util::TryFutureExt as _;
use http::header::{CONNECTION, HeaderValue};
use http::{Request, Response};
use hyper::body::{Body, Frame, Incoming, SizeHint};
use hyper::server::conn::http1;
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use stegcluster_api::limits::{self, HANDSHAKE_TIMEOUT};
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::conn_limit::ConnLimitError;
use super::conn_table::{ConnEntry, ConnTable, RequestGuard};
pub use super::conn_table::{RequestHandle, WriteGuard};
use super::faults::FaultGate;
use super::handshake::{self, EstablishedConn, PortSecurity, ReadWrite};
use super::min_rate::{MinRateStream, RatePolicy};
use super::noise::HandshakeError;
use super::rejections::RejectionLog;
use super::{TcpListener, TrafficClass};
use crate::auth::{KeyKind, PeerAuth};

/// Limits of one port.
#[derive(Debug, Clone)]
pub struct ServeLimits {
    /// Maximum open connections. A further connection evicts an idle one. If there is none, it is
    /// closed, after an HTTP error if the port is unencrypted.
    pub connections_max: usize,
    /// Maximum open connections from one IP address. At most 7/8 of `connections_max` apply.
    pub connections_per_client_max: usize,
    /// Buffer size of each connection in each direction.
    pub buffer_bytes: usize,
    /// Timeout for reading the headers of a connection's first request.
    pub header_read_max: Duration,
    /// Timeout from a response until the headers of the next request are read.
    pub idle_max: Duration,
    /// Minimum rate at which a client must read responses. Slower clients are disconnected.
    pub min_write_rate: Option<RatePolicy>,
    /// How long to keep accepting connections after shutdown starts. During this time, connections
    /// close after one request.
    pub linger: Duration,
    /// How long requests in progress may take after `linger`.
    pub drain_max: Duration,
}

impl ServeLimits {
    /// Returns the HTTP/1.1 settings. hyper follows RFC 9112, section 6.3: it rejects conflicting
    /// `Content-Length` values with 400, and prefers `Transfer-Encoding` to a length.
    fn http(&self, anonymous: bool) -> http1::Builder {
        let mut http = http1::Builder::new();
        http.timer(TokioTimer::new())
            .header_read_timeout(self.idle_max)
            .max_header_size(limits::HEAD_BYTES_MAX)
            .max_headers(limits::HEADERS_MAX)
            .max_buf_size(self.buffer_bytes);
        if anonymous {
            http.header_read_timeout(limits::UNAUTHENTICATED_READ_TIMEOUT).keep_alive(false);
        }
        http
    }
}

/// Pause after a failed accept (for example without free file descriptors), to avoid a busy loop.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(50);
/// How many connections over the limit may be receiving an error response at once. Further
/// connections wait in the accept queue.
const REJECTIONS_MAX: usize = 64;
/// Timeout for sending the error response on an excess connection.
const REJECTION_TIMEOUT: Duration = Duration::from_secs(1);
/// How many rejections may take [`REJECTION_TIMEOUT`] at once. Clients that never close their
/// connections would otherwise stop the accept loop.
const SLOW_REJECTIONS_MAX: usize = REJECTIONS_MAX / 2;
/// Timeout for all further rejections.
const FAST_REJECTION_TIMEOUT: Duration = Duration::from_millis(5);

/// The addresses and peer identity of an accepted connection.
#[derive(Debug, Clone)]
pub struct ConnInfo {
    pub addr: SocketAddr,
    /// This node's end of the connection.
    pub local: SocketAddr,
    /// On a Raft port: the kind of key with which the peer has connected.
    pub key: KeyKind,
}

/// The connection of an authenticated peer. Each of its requests has this as an extension.
#[derive(Clone)]
pub struct PeerConn(Arc<ConnEntry>);

impl PeerConn {
    /// Exempts the connection from eviction. Call this once the peer is known to be a member.
    pub fn protect(&self) {
        self.0.protect();
    }
}

/// Serves connections until `stop` is cancelled. It then accepts connections for another `linger`,
/// and gives requests in progress time to finish.
///
/// `service_for` creates each connection's service after a successful handshake. After
/// [`FaultGate::refuse_connections`], the listener is closed until the fault ends.
pub async fn serve<F, S, B>(
    listener: TcpListener,
    gate: &FaultGate,
    security: PortSecurity,
    limits: ServeLimits,
    stop: CancellationToken,
    service_for: F,
) where
    F: Fn(ConnInfo) -> S + Send + Sync + 'static,
    S: Service<Request<Incoming>, Response = Response<B>, Error = Infallible> + Send + 'static,
    S::Future: Send + 'static,
    B: Body<Data = Bytes> + Send + 'static,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    let slots = Arc::new(Semaphore::new(limits.connections_max + REJECTIONS_MAX));
    let waiting_max = match &security {
        PortSecurity::Clients(_) | PortSecurity::Peers(PeerAuth::Open) => usize::MAX,
        PortSecurity::Peers(_) => limits::NON_MEMBER_CONNECTIONS_MAX,
    };
    let table =
        ConnTable::new(limits.connections_max, limits.connections_per_client_max, waiting_max);
    let connections = TaskTracker::new();
    let class = match &security {
        PortSecurity::Clients(_) => TrafficClass::BestEffort,
        // A snapshot is a request, so its sender decides on its class.
        PortSecurity::Peers(_) => TrafficClass::Signalling,
    };
    let mut gated = GatedListener::new(listener, class, gate);
    let closing = CancellationToken::new();
    let service_for = Arc::new(service_for);
    let acceptor = Arc::new(Acceptor::new(security));
    let serve_one = |AcceptedConn { stream, client, slot }| {
        // A dual-stack listener reports IPv4 clients as `::ffff:a.b.c.d`.
        let client = SocketAddr::new(client.ip().to_canonical(), client.port());
        let admitted = table.admit(client.ip());
        let service_for = Arc::clone(&service_for);
        let acceptor = Arc::clone(&acceptor);
        let stop = stop.clone();
        let closing = closing.clone();
        let limits = limits.clone();
        let serving = async move {
            let _slot = slot;
            let entry = match admitted {
                Ok(entry) => entry,
                Err(limit) => {
                    // An encrypted port closes silently: an error response would need an expensive
                    // handshake.
                    if acceptor.is_plain() {
                        acceptor.reject(stream, client, limit).await;
                    }
                    return;
                }
            };
            let Ok(local) = stream.local_addr() else { return };
            if let Err(error) = super::limit_silence(&stream, acceptor.silence_max()) {
                tracing::debug!(%client, cause = %error, "TCP keepalives cannot be turned on");
            }
            let session = acceptor.handshake(stream, client, &entry, &closing).await;
            let Some(EstablishedConn { mut stream, key }) = session else {
                return;
            };
            let is_peer_port = matches!(acceptor.security, PortSecurity::Peers(_));
            let anonymous = key != KeyKind::Cluster;
            let inner = service_for(ConnInfo { addr: client, local, key });
            let is_unused = Arc::new(AtomicBool::new(true));
            let service = service_fn({
                let entry = Arc::clone(&entry);
                let is_unused = Arc::clone(&is_unused);
                move |mut request: Request<Incoming>| {
                    is_unused.store(false, Ordering::Relaxed);
                    // A peer may be evicted even during its request, until the service protects it.
                    let guard = (!is_peer_port).then(|| entry.begin_request());
                    if !is_peer_port {
                        request.extensions_mut().insert(RequestHandle(Arc::clone(&entry)));
                    } else if !anonymous {
                        request.extensions_mut().insert(PeerConn(Arc::clone(&entry)));
                    }
                    let stop = stop.clone();
                    let entry = Arc::clone(&entry);
                    inner.call(request).map_ok(move |mut response| {
                        let write_guard = response.extensions_mut().remove();
                        close_on_shutdown(response, &stop).map(|body| GuardedBody {
                            body: Box::pin(body),
                            entry,
                            write_guard,
                            _request: guard,
                        })
                    })
                }
            });
            {
                let policy = limits.min_write_rate.clone();
                let io =
                    TokioIo::new(MinRateStream::new(&mut stream, policy, || entry.on_flushed()));
                let connection = limits.http(anonymous).serve_connection(io, service);
                let mut connection = std::pin::pin!(connection);
                let first_request_is_late = async {
                    tokio::time::sleep(limits.header_read_max).await;
                    if !is_unused.load(Ordering::Relaxed) {
                        std::future::pending::<()>().await;
                    }
                };
                let result = tokio::select! {
                    biased;
                    () = entry.evicted.cancelled() => Ok(()),
                    result = connection.as_mut() => result,
                    () = first_request_is_late => Ok(()),
                    () = closing.cancelled() => {
                        // Let the request in progress finish, then close.
                        connection.as_mut().graceful_shutdown();
                        match timeout(limits.drain_max, connection).await {
                            Ok(result) => result,
                            Err(_) => return,
                        }
                    }
                };
                if let Err(error) = result {
                    tracing::trace!(%client, cause = %error, "connection ended");
                }
            }
            // The first request may be on its way, and clients do not retry that one by themselves.
            if entry.evicted.is_cancelled() && is_unused.load(Ordering::Relaxed) {
                acceptor.reject(stream, client, ConnLimitError::PerClient).await;
            }
        };
        #[cfg(feature = "simulation")]
        let serving = crate::sim::process::hosted(serving);
        let _task = connections.spawn(serving);
        #[cfg(feature = "simulation")]
        crate::sim::process::register_task(_task.abort_handle());
    };
    let lingering = async {
        stop.cancelled().await;
        tokio::time::sleep(limits.linger).await;
    };
    tokio::select! {
        () = lingering => {}
        () = accept_all(&mut gated, &slots, &serve_one) => {}
    }
    gated.close(&slots).into_iter().for_each(&serve_one);
    // Give the newly accepted connections time to read their requests. Closing a socket with unread
    // data sends a TCP reset.
    tokio::time::sleep(limits.linger / 5).await;
    closing.cancel();
    connections.close();
    connections.wait().await;
}

/// The body of a response, which keeps its request in progress.
struct GuardedBody<B> {
    body: Pin<Box<B>>,
    entry: Arc<ConnEntry>,
    write_guard: Option<WriteGuard>,
    _request: Option<RequestGuard>,
}

impl<B> Drop for GuardedBody<B> {
    fn drop(&mut self) {
        // hyper drops a body as soon as it has queued the last chunk.
        if let Some(guard) = self.write_guard.take() {
            self.entry.hold_until_flushed(guard);
        }
    }
}

impl<B: Body> Body for GuardedBody<B> {
    type Data = B::Data;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<B::Data>, B::Error>>> {
        self.body.as_mut().poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// Runs the handshake on incoming connections and logs failures, or rejects the connections.
struct Acceptor {
    security: PortSecurity,
    rejections: RejectionLog,
    slow_rejections: Semaphore,
}

impl Acceptor {
    fn new(security: PortSecurity) -> Self {
        let slow_rejections = Semaphore::new(SLOW_REJECTIONS_MAX);
        Self { security, rejections: RejectionLog::default(), slow_rejections }
    }

    /// Responds to an excess connection with 503 or 429.
    async fn reject(&self, stream: impl ReadWrite, client: SocketAddr, limit: ConnLimitError) {
        tracing::debug!(%client, ?limit, "connection limit reached");
        let (status, error) = match limit {
            ConnLimitError::Total => {
                ("503 Service Unavailable", "all connections of this node are in use")
            }
            ConnLimitError::PerClient => {
                ("429 Too Many Requests", "too many connections from this address")
            }
        };
        let head = format!("{status}\r\nretry-after: 1\r\ncontent-type: application/json");
        let body = format!("{{\"error\":\"{error}; try again shortly\",\"code\":\"busy\"}}");
        let permit = self.slow_rejections.try_acquire().ok();
        let duration = if permit.is_some() { REJECTION_TIMEOUT } else { FAST_REJECTION_TIMEOUT };
        let bytes_max = self.security.discarded_bytes_max();
        let _ = timeout(duration, handshake::respond(stream, &head, &body, bytes_max)).await;
    }

    fn silence_max(&self) -> Duration {
        match self.security {
            PortSecurity::Clients(_) => limits::CLIENT_SILENCE_MAX,
            PortSecurity::Peers(_) => limits::PEER_SILENCE_MAX,
        }
    }

    /// Returns true if connections need no handshake.
    fn is_plain(&self) -> bool {
        matches!(self.security, PortSecurity::Clients(None) | PortSecurity::Peers(PeerAuth::Open))
    }

    /// Returns the established session, or `None` if the handshake fails.
    async fn handshake(
        &self,
        stream: super::TcpStream,
        client: SocketAddr,
        entry: &ConnEntry,
        closing: &CancellationToken,
    ) -> Option<EstablishedConn> {
        let pending = timeout(HANDSHAKE_TIMEOUT, handshake::accept(stream, &self.security));
        let session = tokio::select! {
            biased;
            session = pending => session,
            () = entry.evicted.cancelled() => return None,
            () = closing.cancelled() => return None,
        };
        let timed_out = || HandshakeError::Io(std::io::ErrorKind::TimedOut.into());
        match (session.unwrap_or_else(|_| Err(timed_out())), &self.security) {
            (Ok(session), _) => return Some(session),
            (Err(HandshakeError::Rejected(cause)), PortSecurity::Peers(_)) => {
                self.rejections.log(client, &cause);
            }
            // An early disconnect is usually a port scan or a health check, so do not warn.
            (Err(error), _) => tracing::debug!(%client, cause = %error, "handshake failed"),
        }
        None
    }
}

/// Runs the accept loop.
///
/// # Cancel safety
/// Safe: see [`accept`].
async fn accept_all(
    gated: &mut GatedListener,
    slots: &Arc<Semaphore>,
    serve_one: &impl Fn(AcceptedConn),
) {
    loop {
        match gated.accept(slots).await {
            Ok(accepted) => serve_one(accepted),
            Err(error) => {
                tracing::warn!(cause = %error, "a connection could not be accepted");
                tokio::time::sleep(ACCEPT_BACKOFF).await;
            }
        }
    }
}

/// Adds `Connection: close` once the server is stopping. The client then sends no further request
/// on a connection that is about to close.
fn close_on_shutdown<B>(mut response: Response<B>, stop: &CancellationToken) -> Response<B> {
    if stop.is_cancelled() {
        response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    }
    response
}

/// A connection before its handshake.
struct AcceptedConn {
    stream: super::TcpStream,
    client: SocketAddr,
    /// Counts towards the limit of open connections.
    slot: tokio::sync::OwnedSemaphorePermit,
}

/// A listener that is closed while the injected fault [`FaultGate::refuse_connections`] lasts.
struct GatedListener {
    listener: Option<TcpListener>,
    /// The address to bind again after a fault.
    addr: std::io::Result<SocketAddr>,
    class: TrafficClass,
    gate: FaultGate,
}

impl GatedListener {
    fn new(listener: TcpListener, class: TrafficClass, gate: &FaultGate) -> Self {
        class.mark_listener(&listener);
        Self { addr: listener.local_addr(), listener: Some(listener), class, gate: gate.clone() }
    }

    /// # Cancel safety
    /// Safe: see [`accept`].
    async fn accept(&mut self, slots: &Arc<Semaphore>) -> std::io::Result<AcceptedConn> {
        loop {
            let refusing = self.gate.is_refusing();
            match (&self.listener, &self.addr) {
                // Close the listener, so that the kernel refuses new connections and resets those
                // in the backlog.
                (Some(_), Ok(_)) if refusing => self.listener = None,
                (None, Ok(addr)) if !refusing => {
                    *self = Self::new(super::bind(*addr).await?, self.class, &self.gate);
                }
                _ => {}
            }
            let accepting = async {
                match &self.listener {
                    Some(listener) => accept(listener, self.class, slots).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                () = self.gate.refusing_changed(refusing) => {}
                accepted = accepting => return accepted,
            }
        }
    }

    /// Accepts and returns all queued connections, then closes the listener. The kernel would reset
    /// any connection left in the queue.
    #[cfg(not(feature = "simulation"))]
    fn close(self, slots: &Arc<Semaphore>) -> Vec<AcceptedConn> {
        let Some(Ok(listener)) = self.listener.map(TcpListener::into_std) else {
            return Vec::new();
        };
        // Bypass tokio, which may not have been notified of the newest connections yet.
        let accept = || {
            let slot = Arc::clone(slots).try_acquire_owned().ok()?;
            let (stream, client) = listener.accept().ok()?;
            stream.set_nodelay(true).and_then(|()| stream.set_nonblocking(true)).ok()?;
            Some(AcceptedConn { stream: super::TcpStream::from_std(stream).ok()?, client, slot })
        };
        std::iter::from_fn(accept).collect()
    }

    #[cfg(feature = "simulation")]
    fn close(self, _slots: &Arc<Semaphore>) -> Vec<AcceptedConn> {
        Vec::new()
    }
}

/// # Cancel safety
/// Safe: a connection stays in the backlog until this returns it.
async fn accept(
    listener: &TcpListener,
    class: TrafficClass,
    slots: &Arc<Semaphore>,
) -> std::io::Result<AcceptedConn> {
    let slot = Arc::clone(slots).acquire_owned().await.map_err(std::io::Error::other)?;
    let (stream, client) = listener.accept().await?;
    stream.set_nodelay(true)?;
    class.mark_stream(&stream);
    Ok(AcceptedConn { stream, client, slot })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::net::TcpStream;

    #[tokio::test]
    async fn write_guard_lasts_until_the_response_is_read_or_its_client_leaves() {
        use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

        /// More than the kernel buffers.
        const BODY_BYTES: usize = 64 << 20;
        const NEVER: Duration = Duration::from_hours(1);
        let limits = ServeLimits {
            connections_max: 8,
            connections_per_client_max: 8,
            buffer_bytes: 1 << 16,
            header_read_max: NEVER,
            idle_max: NEVER,
            min_write_rate: None,
            linger: NEVER,
            drain_max: NEVER,
        };
        let (sender, mut responses) = tokio::sync::mpsc::channel(1);
        let respond = move |_| {
            let (guard, written) = WriteGuard::new();
            assert!(sender.try_send(Box::pin(written)).is_ok());
            let body = http_body_util::Full::new(Bytes::from(vec![0; BODY_BYTES]));
            std::future::ready(Ok(Response::builder().extension(guard).body(body).unwrap()))
        };
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addr = listener.local_addr().unwrap();
        let clients = async {
            for leaves in [false, true] {
                let mut client = TcpStream::connect(addr).await.unwrap();
                client.write_all(b"GET / HTTP/1.1\r\n\r\n").await.unwrap();
                let mut written = responses.recv().await.unwrap();
                client.read_u8().await.unwrap();
                assert!(futures_util::poll!(&mut written).is_pending());
                if leaves {
                    drop(client);
                } else {
                    client.read_exact(&mut vec![0; BODY_BYTES]).await.unwrap();
                }
                timeout(Duration::from_mins(1), written).await.unwrap();
            }
        };
        let gate = FaultGate::default();
        let service_for = move |_| service_fn(respond.clone());
        let security = PortSecurity::Clients(None);
        let server =
            serve(listener, &gate, security, limits, CancellationToken::new(), service_for);
        tokio::select! {
            () = server => panic!("the server has stopped"),
            () = clients => {}
        }
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn connection_from_before_the_server_started_is_marked() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let _client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let mut gated =
            GatedListener::new(listener, TrafficClass::Signalling, &FaultGate::default());
        let stream = gated.accept(&Arc::new(Semaphore::new(1))).await.unwrap().stream;
        assert_eq!(socket2::SockRef::from(&stream).tos_v4().unwrap() >> 2, 40);
    }

    #[tokio::test]
    async fn close_returns_the_backlog() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addr = listener.local_addr().unwrap();
        let (mut gated, slots) = (
            GatedListener::new(listener, TrafficClass::BestEffort, &FaultGate::default()),
            Arc::new(Semaphore::new(8)),
        );
        let idle = timeout(Duration::ZERO, gated.accept(&slots)).await;
        assert!(idle.is_err());
        // Connect synchronously, so that tokio has no chance to poll the listener.
        let client = std::net::TcpStream::connect(addr).unwrap();
        let backlog = gated.close(&slots);
        assert_eq!(backlog.len(), 1);
        assert_eq!(backlog[0].client, client.local_addr().unwrap());
    }

    #[tokio::test]
    async fn fault_refuses_only_new_connections_until_restored() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (addr, gate) = (listener.local_addr().unwrap(), FaultGate::default());
        let (mut gated, slots) = (
            GatedListener::new(listener, TrafficClass::BestEffort, &gate),
            Arc::new(Semaphore::new(8)),
        );
        let first = TcpStream::connect(addr).await.unwrap();
        let accepted = gated.accept(&slots).await.unwrap().stream;

        gate.refuse_connections();
        let refusing = async {
            while TcpStream::connect(addr).await.is_ok() {
                tokio::task::yield_now().await;
            }
        };
        tokio::select! {
            result = gated.accept(&slots) => panic!("accepted {:?}", result.map(|it| it.client)),
            () = refusing => {}
        }
        accepted.writable().await.unwrap();
        accepted.try_write(b"x").unwrap();
        first.readable().await.unwrap();
        assert_eq!(first.try_read(&mut [0; 2]).unwrap(), 1);

        gate.restore();
        let reconnect = async {
            while TcpStream::connect(addr).await.is_err() {
                tokio::task::yield_now().await;
            }
            std::future::pending::<()>().await
        };
        tokio::select! {
            result = gated.accept(&slots) => drop(result.unwrap()),
            () = reconnect => {}
        }
    }
}
