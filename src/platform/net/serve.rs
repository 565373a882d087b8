//! Accepts connections and serves HTTP/1.1 over them, for both ports.

use std::convert::Infallible;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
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
use parking_lot::Mutex;
use stegcluster_api::limits::{self, HANDSHAKE_TIMEOUT};
use tokio::net::{UnixListener, UnixStream};
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::conn_limit::{ConnLimitError, ConnLimiter};
use super::faults::FaultGate;
use super::handshake::{self, EstablishedConn, PortSecurity, ReadWrite};
use super::noise::HandshakeError;
use super::rejections::RejectionLog;
pub use super::write_watch::WriteGuard;
use super::write_watch::{ResponseKind, Responses, WatchedStream};
use super::{TcpListener, TcpStream, TrafficClass};
use crate::auth::{KeyKind, PeerAuth};

/// Limits of one port.
#[derive(Debug, Clone)]
pub struct ServeLimits {
    /// Maximum open connections; see [`ConnLimiter`]. A further one is closed, after an HTTP error
    /// if the port is unencrypted.
    pub connections_max: usize,
    /// Buffer size of each connection in each direction.
    pub buffer_bytes: usize,
    /// Timeout from the handshake or a response until the headers of the next request are read.
    pub idle_max: Duration,
    /// How long to keep accepting connections after shutdown starts. During this time, connections
    /// close after one request.
    pub linger: Duration,
    /// How long requests in progress may take after `linger`.
    pub drain_max: Duration,
    /// Serves the connections of other machines, so that they cannot delay those of this machine.
    /// `None` serves all on the caller's runtime.
    pub visitor_runtime: Option<Handle>,
}

impl ServeLimits {
    /// Returns the HTTP/1.1 settings. hyper follows RFC 9112, section 6.3: it rejects conflicting
    /// `Content-Length` values with 400, and prefers `Transfer-Encoding` to a length.
    fn http(&self, security: &PortSecurity, key: KeyKind) -> http1::Builder {
        let mut http = http1::Builder::new();
        http.timer(TokioTimer::new())
            .header_read_timeout(self.idle_max)
            .max_header_size(limits::HEAD_BYTES_MAX)
            .max_headers(limits::HEADERS_MAX)
            .max_buf_size(self.buffer_bytes)
            .auto_date_header(matches!(security, PortSecurity::Clients(_)));
        if key != KeyKind::Cluster {
            http.header_read_timeout(limits::UNAUTHENTICATED_READ_TIMEOUT).keep_alive(false);
        }
        http
    }
}

/// Pause after a failed accept (for example without free file descriptors), to avoid a busy loop.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(50);
/// How many connections over the limit may be receiving an error response at once. Further ones get
/// none.
const REJECTIONS_MAX: usize = 64;
/// Timeout for sending the error response on an excess connection.
const REJECTION_TIMEOUT: Duration = Duration::from_secs(1);

/// Stands for both ends of a connection through a Unix socket.
const UNIX_ADDRESS: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

/// Where the connections of one port arrive. They share its limits.
pub struct Listeners {
    /// The port itself.
    pub tcp: Option<TcpListener>,
    /// Its clients count as those on loopback, and need no handshake.
    pub unix: Option<UnixListener>,
}

impl From<TcpListener> for Listeners {
    fn from(tcp: TcpListener) -> Self {
        Self { tcp: Some(tcp), unix: None }
    }
}

/// The addresses and peer identity of an accepted connection.
#[derive(Debug, Clone)]
pub struct ConnInfo {
    /// The remote end of the connection. An IPv4 client never appears as `::ffff:a.b.c.d`.
    pub addr: SocketAddr,
    /// This node's end of the connection.
    pub local: SocketAddr,
    /// On a Raft port: the kind of key with which the peer has connected.
    pub key: KeyKind,
    /// Cancelling this closes the connection, and drops its request and its response.
    pub disconnect: CancellationToken,
}

/// Returns the address of `client`, unless that is a source address which this machine uses for a
/// connection to its own address `local`.
pub fn remote_address(client: SocketAddr, local: SocketAddr) -> Option<IpAddr> {
    let address = client.ip().to_canonical();
    if address == local.ip().to_canonical() || address == Ipv4Addr::LOCALHOST {
        None
    } else {
        Some(address)
    }
}

/// Serves connections until `stop` is cancelled. It then accepts connections for another `linger`,
/// and gives requests in progress time to finish.
///
/// `service_for` creates each connection's service after a successful handshake. After
/// [`FaultGate::refuse_connections`], the listener is closed until the fault ends.
pub async fn serve<F, S, B>(
    listeners: impl Into<Listeners>,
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
    let limiter = ConnLimiter::new(limits.connections_max);
    let connections = TaskTracker::new();
    let class = match &security {
        PortSecurity::Clients(_) => TrafficClass::BestEffort,
        // A snapshot is a request, so its sender decides on its class.
        PortSecurity::Peers(..) => TrafficClass::Signalling,
    };
    let Listeners { tcp, unix } = listeners.into();
    let mut gated = tcp.map(|tcp| GatedListener::new(tcp, class, gate));
    let service_for = Arc::new(service_for);
    let port = Arc::new(Port {
        security,
        limits,
        stop,
        closing: CancellationToken::new(),
        failed_handshakes: RejectionLog::default(),
        rejections: Semaphore::new(REJECTIONS_MAX),
    });
    let serve_one = |AcceptedConn { stream, client }| {
        // A dual-stack listener reports IPv4 clients as `::ffff:a.b.c.d`.
        let client = SocketAddr::new(client.ip().to_canonical(), client.port());
        let Ok(local) = stream.local_addr() else { return };
        let remote = remote_address(client, local);
        let admitted = limiter.acquire(remote);
        let visitor_runtime = remote.and(port.limits.visitor_runtime.clone());
        let stream = match &visitor_runtime {
            Some(runtime) => super::move_to_runtime(stream, runtime),
            None => Ok(stream),
        };
        let Ok(stream) = stream else { return };
        let service_for = Arc::clone(&service_for);
        let port = Arc::clone(&port);
        let serving = async move {
            let _permit = match admitted {
                Ok(permit) => permit,
                Err(limit) => return port.reject(stream, client, limit).await,
            };
            let Some(conn) = port.handshake(stream, client).await else { return };
            if let PortSecurity::Peers(_, callers) = &port.security
                && remote.is_some()
            {
                callers.record_other_machine();
            }
            port.serve_conn(conn, client, local, &*service_for).await;
        };
        #[cfg(feature = "simulation")]
        let serving = crate::sim::process::hosted(serving);
        let _task = connections.spawn_on(serving, &visitor_runtime.unwrap_or_else(Handle::current));
        #[cfg(feature = "simulation")]
        crate::sim::process::register_task(_task.abort_handle());
    };
    let serve_unix = |stream: UnixStream| {
        let admitted = limiter.acquire(None);
        let service_for = Arc::clone(&service_for);
        let port = Arc::clone(&port);
        connections.spawn(async move {
            let _permit = match admitted {
                Ok(permit) => permit,
                Err(limit) => return port.reject(stream, UNIX_ADDRESS, limit).await,
            };
            let conn = EstablishedConn { stream: Box::new(stream), key: KeyKind::Cluster };
            port.serve_conn(conn, UNIX_ADDRESS, UNIX_ADDRESS, &*service_for).await;
        });
    };
    let lingering = async {
        port.stop.cancelled().await;
        tokio::time::sleep(port.limits.linger).await;
    };
    tokio::select! {
        () = lingering => {}
        () = accept_all(gated.as_mut(), &serve_one) => {}
        () = accept_all_unix(unix, &serve_unix) => {}
    }
    gated.into_iter().flat_map(GatedListener::close).for_each(&serve_one);
    // Give the newly accepted connections time to read their requests. Closing a socket with unread
    // data sends a TCP reset.
    tokio::time::sleep(port.limits.linger / 5).await;
    port.closing.cancel();
    connections.close();
    connections.wait().await;
}

/// The body of a response, with the response's [`WriteGuard`].
struct GuardedBody<B> {
    body: Pin<Box<B>>,
    write_guard: Option<WriteGuard>,
    responses: Arc<Mutex<Responses>>,
}

impl<B> Drop for GuardedBody<B> {
    fn drop(&mut self) {
        // hyper drops a body as soon as it has queued the last chunk.
        if let Some(guard) = self.write_guard.take() {
            self.responses.lock().unflushed.push(guard);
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

/// What the connections of one port share.
struct Port {
    security: PortSecurity,
    limits: ServeLimits,
    /// Cancelled when the shutdown starts.
    stop: CancellationToken,
    /// Cancelled when the port no longer accepts connections.
    closing: CancellationToken,
    failed_handshakes: RejectionLog,
    rejections: Semaphore,
}

impl Port {
    /// Serves the connection from `client` to `local`, until it ends or its service disconnects it.
    async fn serve_conn<S, B>(
        &self,
        conn: EstablishedConn,
        client: SocketAddr,
        local: SocketAddr,
        service_for: &impl Fn(ConnInfo) -> S,
    ) where
        S: Service<Request<Incoming>, Response = Response<B>, Error = Infallible>,
        B: Body<Data = Bytes> + 'static,
        B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        let disconnect = CancellationToken::new();
        let info = ConnInfo { addr: client, local, key: conn.key, disconnect: disconnect.clone() };
        let served = disconnect.run_until_cancelled(self.serve_http(conn, service_for(info)));
        if let Some(Err(error)) = served.await {
            tracing::trace!(%client, cause = %error, "connection ended");
        }
    }

    /// Serves the requests of one connection, until it ends.
    async fn serve_http<S, B>(&self, conn: EstablishedConn, inner: S) -> hyper::Result<()>
    where
        S: Service<Request<Incoming>, Response = Response<B>, Error = Infallible>,
        B: Body<Data = Bytes> + 'static,
        B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        let responses = Arc::<Mutex<Responses>>::default();
        let stream = WatchedStream::new(conn.stream, Arc::clone(&responses));
        let stop = self.stop.clone();
        let service = service_fn(move |request| {
            let stop = stop.clone();
            let responses = Arc::clone(&responses);
            inner.call(request).map_ok(move |mut response| {
                responses.lock().kind = match response.body().size_hint().exact() {
                    Some(_) => ResponseKind::Buffered,
                    None => ResponseKind::Streamed,
                };
                let write_guard = response.extensions_mut().remove();
                close_on_shutdown(response, &stop).map(|body| GuardedBody {
                    body: Box::pin(body),
                    write_guard,
                    responses,
                })
            })
        });
        let connection = self
            .limits
            .http(&self.security, conn.key)
            .serve_connection(TokioIo::new(stream), service);
        let mut connection = std::pin::pin!(connection);
        tokio::select! {
            biased;
            result = connection.as_mut() => result,
            () = self.closing.cancelled() => {
                // Let the request in progress finish, then close.
                connection.as_mut().graceful_shutdown();
                timeout(self.limits.drain_max, connection).await.unwrap_or(Ok(()))
            }
        }
    }

    /// Responds to an excess connection with 503 or 429. An encrypted port only closes it, because
    /// a response would need an expensive handshake.
    async fn reject(&self, stream: impl ReadWrite, client: SocketAddr, limit: ConnLimitError) {
        tracing::debug!(%client, ?limit, "connection limit reached");
        if !self.is_plain() {
            return;
        }
        let Ok(_permit) = self.rejections.try_acquire() else { return };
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
        let bytes_max = self.security.discarded_bytes_max();
        let _ =
            timeout(REJECTION_TIMEOUT, handshake::respond(stream, &head, &body, bytes_max)).await;
    }

    fn silence_max(&self) -> Duration {
        match self.security {
            PortSecurity::Clients(_) => limits::STREAM_CHUNK_TIMEOUT,
            PortSecurity::Peers(..) => limits::PEER_SILENCE_MAX,
        }
    }

    /// Returns true if connections need no handshake.
    fn is_plain(&self) -> bool {
        matches!(
            self.security,
            PortSecurity::Clients(None) | PortSecurity::Peers(PeerAuth::Open, _)
        )
    }

    /// Returns the established session, or `None` if the handshake fails.
    async fn handshake(&self, stream: TcpStream, client: SocketAddr) -> Option<EstablishedConn> {
        if let Err(error) = super::limit_silence(&stream, self.silence_max()) {
            tracing::debug!(%client, cause = %error, "TCP keepalives cannot be turned on");
        }
        if matches!(self.security, PortSecurity::Clients(_))
            && let Err(error) = super::limit_unsent_bytes(&stream, client)
        {
            tracing::debug!(%client, cause = %error, "the send buffer cannot be limited");
        }
        let pending = timeout(HANDSHAKE_TIMEOUT, handshake::accept(stream, &self.security));
        let session = tokio::select! {
            biased;
            session = pending => session,
            () = self.closing.cancelled() => return None,
        };
        let timed_out = || HandshakeError::Io(std::io::ErrorKind::TimedOut.into());
        match (session.unwrap_or_else(|_| Err(timed_out())), &self.security) {
            (Ok(session), _) => return Some(session),
            (Err(cause @ HandshakeError::OtherSecret), PortSecurity::Peers(_, callers)) => {
                callers.record_foreign(client.ip());
                self.failed_handshakes.log(client, &cause);
            }
            (Err(HandshakeError::Rejected(cause)), PortSecurity::Peers(..)) => {
                self.failed_handshakes.log(client, &cause);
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
async fn accept_all(gated: Option<&mut GatedListener>, serve_one: &impl Fn(AcceptedConn)) {
    let Some(gated) = gated else { return std::future::pending().await };
    loop {
        match gated.accept().await {
            Ok(accepted) => serve_one(accepted),
            Err(error) => back_off(&error).await,
        }
    }
}

/// Like [`accept_all`], for a Unix socket.
async fn accept_all_unix(listener: Option<UnixListener>, serve_one: &impl Fn(UnixStream)) {
    let Some(listener) = listener else { return std::future::pending().await };
    loop {
        match listener.accept().await {
            Ok((stream, _)) => serve_one(stream),
            Err(error) => back_off(&error).await,
        }
    }
}

async fn back_off(error: &std::io::Error) {
    tracing::warn!(cause = %error, "a connection could not be accepted");
    tokio::time::sleep(ACCEPT_BACKOFF).await;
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
    stream: TcpStream,
    client: SocketAddr,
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
    async fn accept(&mut self) -> std::io::Result<AcceptedConn> {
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
                    Some(listener) => accept(listener, self.class).await,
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
    fn close(self) -> Vec<AcceptedConn> {
        let Some(Ok(listener)) = self.listener.map(TcpListener::into_std) else {
            return Vec::new();
        };
        // Bypass tokio, which may not have been notified of the newest connections yet.
        let accept = || {
            let (stream, client) = listener.accept().ok()?;
            stream.set_nodelay(true).and_then(|()| stream.set_nonblocking(true)).ok()?;
            Some(AcceptedConn { stream: TcpStream::from_std(stream).ok()?, client })
        };
        std::iter::from_fn(accept).collect()
    }

    #[cfg(feature = "simulation")]
    fn close(self) -> Vec<AcceptedConn> {
        Vec::new()
    }
}

/// # Cancel safety
/// Safe: a connection stays in the backlog until this returns it.
async fn accept(listener: &TcpListener, class: TrafficClass) -> std::io::Result<AcceptedConn> {
    let (stream, client) = listener.accept().await?;
    stream.set_nodelay(true)?;
    class.mark_stream(&stream);
    Ok(AcceptedConn { stream, client })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn kernel_lets_a_reader_pause_as_long_as_a_stream_does() {
        let port = Port {
            security: PortSecurity::Clients(None),
            limits: ServeLimits {
                connections_max: 1,
                buffer_bytes: limits::CLIENT_BUFFER_BYTES,
                idle_max: Duration::ZERO,
                linger: Duration::ZERO,
                drain_max: Duration::ZERO,
                visitor_runtime: None,
            },
            stop: CancellationToken::new(),
            closing: CancellationToken::new(),
            failed_handshakes: RejectionLog::default(),
            rejections: Semaphore::new(0),
        };
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let _client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (stream, client) = listener.accept().await.unwrap();
        let socket = socket2::SockRef::from(&stream).try_clone().unwrap();
        let _established = port.handshake(stream, client).await.unwrap();
        assert!(socket.tcp_user_timeout().unwrap() >= Some(limits::STREAM_CHUNK_TIMEOUT));
    }

    #[tokio::test]
    async fn write_guard_lasts_until_the_response_is_read_or_its_client_leaves() {
        use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

        /// More than the kernel buffers.
        const BODY_BYTES: usize = 64 << 20;
        const NEVER: Duration = Duration::from_hours(1);
        let limits = ServeLimits {
            connections_max: 8,
            buffer_bytes: 1 << 16,
            idle_max: NEVER,
            linger: NEVER,
            drain_max: NEVER,
            visitor_runtime: None,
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
        let stream = gated.accept().await.unwrap().stream;
        assert_eq!(socket2::SockRef::from(&stream).tos_v4().unwrap() >> 2, 40);
    }

    #[tokio::test]
    async fn close_returns_the_backlog() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addr = listener.local_addr().unwrap();
        let mut gated =
            GatedListener::new(listener, TrafficClass::BestEffort, &FaultGate::default());
        let idle = timeout(Duration::ZERO, gated.accept()).await;
        assert!(idle.is_err());
        // Connect synchronously, so that tokio has no chance to poll the listener.
        let client = std::net::TcpStream::connect(addr).unwrap();
        let backlog = gated.close();
        assert_eq!(backlog.len(), 1);
        assert_eq!(backlog[0].client, client.local_addr().unwrap());
    }

    #[tokio::test]
    async fn fault_refuses_only_new_connections_until_restored() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (addr, gate) = (listener.local_addr().unwrap(), FaultGate::default());
        let mut gated = GatedListener::new(listener, TrafficClass::BestEffort, &gate);
        let first = TcpStream::connect(addr).await.unwrap();
        let accepted = gated.accept().await.unwrap().stream;

        gate.refuse_connections();
        let refusing = async {
            while TcpStream::connect(addr).await.is_ok() {
                tokio::task::yield_now().await;
            }
        };
        tokio::select! {
            result = gated.accept() => panic!("accepted {:?}", result.map(|it| it.client)),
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
            result = gated.accept() => drop(result.unwrap()),
            () = reconnect => {}
        }
    }
}
