//! Accepts connections and serves HTTP/1.1 over them, for both ports. Begin with [`serve`].

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::TryFutureExt as _;
use http::header::{CONNECTION, HeaderValue};
use http::{Request, Response};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::TcpListener;
use super::conn_limit::{Crowd, Crowded};
use super::faults::Gate;
use super::handshake::{self, Guard, Shaken};
use super::min_rate::{Demand, Paced};
use super::noise::Untrusted;
use super::rejections::Refusals;
use crate::auth::{PeerTrust, Proven};
use crate::limits::{self, HANDSHAKE_MAX};

/// Limits of one port.
#[derive(Debug, Clone)]
pub struct ServeLimits {
    /// Most open connections. Beyond it: the connection is closed. Without encryption, the client
    /// first gets an HTTP error.
    pub connections_max: usize,
    /// Most open connections from one IP address. Beyond it: like `connections_max`.
    pub connections_per_client_max: usize,
    /// Buffer size of each connection in each direction.
    pub buffer_bytes: usize,
    /// How long a client may take to send its next request head. Idle connections are closed after
    /// this time too.
    pub header_read_max: Duration,
    /// Minimum rate at which the client must read answers. Below it: the connection is closed.
    pub write_pace: Option<Demand>,
    /// How long the server still accepts connections after it was told to stop. It answers each
    /// request, and then closes the connection.
    pub linger: Duration,
    /// How long requests in progress may take after `linger`.
    pub drain_max: Duration,
}

impl ServeLimits {
    /// Returns the settings for HTTP/1.1. hyper follows RFC 9112, section 6.3: it answers
    /// contradictory `Content-Length` values with 400, and ignores the length if there is
    /// `Transfer-Encoding`.
    fn http(&self) -> http1::Builder {
        let mut http = http1::Builder::new();
        http.timer(TokioTimer::new())
            .header_read_timeout(self.header_read_max)
            .max_header_size(limits::HEAD_BYTES_MAX)
            .max_headers(limits::HEADERS_MAX)
            .max_buf_size(self.buffer_bytes);
        http
    }
}

/// Pause after a failed accept (for example without free file descriptors), to avoid a busy loop.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// How many clients can be told at the same time that all connections are in use. Beyond it: they
/// wait in the backlog.
const REFUSALS_MAX: usize = 64;
/// How long it may take to tell one client that all connections are in use.
const REFUSAL_MAX: Duration = Duration::from_secs(1);

/// The client or node that opened a connection.
#[derive(Debug, Clone)]
pub struct Caller {
    pub addr: SocketAddr,
    /// This node's end of the connection.
    pub local: SocketAddr,
    /// On a Raft port with TLS: the node names in the caller's certificate.
    pub proven: Proven,
    /// On a Raft port: true if the caller does not know the cluster's secret.
    pub stranger: bool,
}

/// Serves connections until `stop` is cancelled. It then accepts connections for another `linger`,
/// and gives requests in progress time to finish.
///
/// `service_for` creates the service for a connection after the caller has passed the handshake
/// that `guard` demands. After [`Gate::deafen`], the listener is closed until the fault ends.
pub async fn serve<F, S, B>(
    listener: TcpListener,
    gate: &Gate,
    guard: Guard,
    limits: ServeLimits,
    stop: CancellationToken,
    service_for: F,
) where
    F: Fn(Caller) -> S + Send + Sync + 'static,
    S: Service<Request<Incoming>, Response = Response<B>, Error = Infallible> + Send + 'static,
    S::Future: Send + 'static,
    B: hyper::body::Body<Data = Bytes> + Send + 'static,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    let slots = Arc::new(Semaphore::new(limits.connections_max + REFUSALS_MAX));
    let crowd = Crowd::new(limits.connections_max, limits.connections_per_client_max);
    let connections = TaskTracker::new();
    let mut ear = Ear::new(listener, gate);
    let closing = CancellationToken::new();
    let (service_for, door) = (Arc::new(service_for), Arc::new(Door::new(guard)));
    let serve_one = |(stream, client, slot): Accepted| {
        // A dual-stack listener reports IPv4 clients as `::ffff:a.b.c.d`.
        let client = SocketAddr::new(client.ip().to_canonical(), client.port());
        let place = match crowd.enter(client.ip()) {
            Ok(place) => place,
            Err(crowded) => {
                // With encryption, sending an error would need a handshake first, which is the
                // expensive part.
                if door.is_plain() {
                    turn_away(&connections, (stream, client, slot), crowded);
                }
                return;
            }
        };
        let (service_for, door, stop) = (Arc::clone(&service_for), Arc::clone(&door), stop.clone());
        let (closing, http, pace) = (closing.clone(), limits.http(), limits.write_pace.clone());
        let drain_max = limits.drain_max;
        let conversation = async move {
            let _held = (slot, place);
            let Ok(local) = stream.local_addr() else { return };
            let Some(shaken) = door.let_in(stream, client, &closing).await else { return };
            let Shaken { stream, proven, stranger } = shaken;
            let inner = service_for(Caller { addr: client, local, proven, stranger });
            let stream = TokioIo::new(Paced::new(stream, pace));
            let service = service_fn(move |request| {
                let stop = stop.clone();
                inner.call(request).map_ok(move |response| close_on_shutdown(response, &stop))
            });
            let connection = http.serve_connection(stream, service);
            let mut connection = std::pin::pin!(connection);
            let result = tokio::select! {
                result = connection.as_mut() => result,
                () = closing.cancelled() => {
                    // Let the request in progress finish, then close.
                    connection.as_mut().graceful_shutdown();
                    match tokio::time::timeout(drain_max, connection).await {
                        Ok(result) => result,
                        Err(_) => return,
                    }
                }
            };
            if let Err(error) = result {
                tracing::trace!(%client, cause = %error, "connection ended");
            }
        };
        #[cfg(sim)]
        let conversation = crate::sim::process::hosted(conversation);
        let _task = connections.spawn(conversation);
        #[cfg(sim)]
        crate::sim::process::ends_with_process(_task.abort_handle());
    };
    let lingering = async {
        stop.cancelled().await;
        tokio::time::sleep(limits.linger).await;
    };
    tokio::select! {
        () = lingering => {}
        () = accept_all(&mut ear, &slots, &serve_one) => {}
    }
    ear.close(&slots).into_iter().for_each(&serve_one);
    // Wait a moment, so that these connections are read at least once. Closing a connection with
    // unread data would reset it.
    tokio::time::sleep(limits.linger / 5).await;
    closing.cancel();
    connections.close();
    connections.wait().await;
}

/// Tells a client, in the background, that there are too many connections.
fn turn_away(connections: &TaskTracker, (stream, client, slot): Accepted, crowded: Crowded) {
    tracing::debug!(%client, ?crowded, "no place for a connection");
    let (status, error) = match crowded {
        Crowded::All => ("503 Service Unavailable", "all connections of this node are in use"),
        Crowded::Client => ("429 Too Many Requests", "too many connections from this address"),
    };
    let head = format!("{status}\r\nretry-after: 1\r\ncontent-type: application/json");
    let body = format!("{{\"error\":\"{error}; try again shortly\",\"code\":\"busy\"}}");
    let telling = async move {
        let _slot = slot;
        let _ = tokio::time::timeout(REFUSAL_MAX, handshake::answer(stream, &head, &body)).await;
    };
    #[cfg(sim)]
    let telling = crate::sim::process::hosted(telling);
    let _task = connections.spawn(telling);
    #[cfg(sim)]
    crate::sim::process::ends_with_process(_task.abort_handle());
}

/// Checks callers before they are served.
struct Door {
    guard: Guard,
    refusals: Refusals,
}

impl Door {
    fn new(guard: Guard) -> Self {
        Self { guard, refusals: Refusals::default() }
    }

    /// Returns true if connections need no handshake.
    fn is_plain(&self) -> bool {
        matches!(self.guard, Guard::Clients(None) | Guard::Peers(PeerTrust::Open))
    }

    /// Does the handshake with a caller. Returns `None` if the caller is rejected.
    async fn let_in(
        &self,
        stream: super::TcpStream,
        client: SocketAddr,
        closing: &CancellationToken,
    ) -> Option<Shaken> {
        let shaking = tokio::time::timeout(HANDSHAKE_MAX, handshake::incoming(stream, &self.guard));
        let shaken = tokio::select! {
            biased;
            shaken = shaking => shaken,
            () = closing.cancelled() => return None,
        };
        let late = || Untrusted::Broke(std::io::ErrorKind::TimedOut.into());
        match shaken.unwrap_or_else(|_| Err(late())) {
            Ok(shaken) => Some(shaken),
            Err(error) => {
                match (&self.guard, &error) {
                    (Guard::Peers(_), Untrusted::Said(cause)) => self.refusals.tell(client, cause),
                    // A connection that ends early is usually a port scan or a health check, and
                    // not worth a warning.
                    _ => tracing::debug!(%client, cause = %error, "a connection was turned away"),
                }
                None
            }
        }
    }
}

/// Accepts connections for ever.
///
/// # Cancel safety
/// Safe: see [`accept`].
async fn accept_all(ear: &mut Ear, slots: &Arc<Semaphore>, serve_one: &impl Fn(Accepted)) {
    loop {
        match ear.accept(slots).await {
            Ok(accepted) => serve_one(accepted),
            Err(error) => {
                tracing::warn!(cause = %error, "a connection could not be accepted");
                tokio::time::sleep(ACCEPT_PAUSE).await;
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

type Accepted = (super::TcpStream, SocketAddr, tokio::sync::OwnedSemaphorePermit);

/// A listener that is closed while the injected fault [`Gate::deafen`] lasts.
struct Ear {
    listener: Option<TcpListener>,
    /// The listener's address, to open it again.
    addr: std::io::Result<SocketAddr>,
    gate: Gate,
}

impl Ear {
    fn new(listener: TcpListener, gate: &Gate) -> Self {
        Self { addr: listener.local_addr(), listener: Some(listener), gate: gate.clone() }
    }

    /// # Cancel safety
    /// Safe: see [`accept`].
    async fn accept(&mut self, slots: &Arc<Semaphore>) -> std::io::Result<Accepted> {
        loop {
            let deaf = self.gate.is_deaf();
            match (&self.listener, &self.addr) {
                // Close the listener, so that the kernel refuses new connections and resets those
                // in the backlog.
                (Some(_), Ok(_)) if deaf => self.listener = None,
                (None, Ok(addr)) if !deaf => self.listener = Some(super::bind(*addr).await?),
                _ => {}
            }
            let accepting = async {
                match &self.listener {
                    Some(listener) => accept(listener, slots).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                () = self.gate.is_no_longer(deaf) => {}
                accepted = accepting => return accepted,
            }
        }
    }

    /// Closes the listener. Returns the connections in its backlog, because closing resets those.
    #[cfg(not(sim))]
    fn close(self, slots: &Arc<Semaphore>) -> Vec<Accepted> {
        let Some(Ok(listener)) = self.listener.map(TcpListener::into_std) else {
            return Vec::new();
        };
        // Ask the kernel, because the runtime may not know of the newest connections yet.
        let accept = || {
            let slot = Arc::clone(slots).try_acquire_owned().ok()?;
            let (stream, client) = listener.accept().ok()?;
            stream.set_nodelay(true).and_then(|()| stream.set_nonblocking(true)).ok()?;
            Some((super::TcpStream::from_std(stream).ok()?, client, slot))
        };
        std::iter::from_fn(accept).collect()
    }

    #[cfg(sim)]
    fn close(self, _slots: &Arc<Semaphore>) -> Vec<Accepted> {
        Vec::new()
    }
}

/// # Cancel safety
/// Safe: a connection stays in the backlog until this returns it.
async fn accept(listener: &TcpListener, slots: &Arc<Semaphore>) -> std::io::Result<Accepted> {
    let slot = Arc::clone(slots).acquire_owned().await.map_err(std::io::Error::other)?;
    let (stream, client) = listener.accept().await?;
    stream.set_nodelay(true)?;
    Ok((stream, client, slot))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::host::net::TcpStream;

    #[tokio::test]
    async fn a_listener_that_closes_returns_the_newest_connection_too() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addr = listener.local_addr().unwrap();
        let (mut ear, slots) = (Ear::new(listener, &Gate::default()), Arc::new(Semaphore::new(8)));
        let idle = tokio::time::timeout(Duration::ZERO, ear.accept(&slots)).await;
        assert!(idle.is_err());
        // This blocks the runtime, so it cannot notice the connection.
        let client = std::net::TcpStream::connect(addr).unwrap();
        let backlog = ear.close(&slots);
        assert_eq!(backlog.len(), 1);
        assert_eq!(backlog[0].1, client.local_addr().unwrap());
    }

    #[tokio::test]
    async fn a_deaf_listener_refuses_keeps_what_is_open_and_hears_again() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (addr, gate) = (listener.local_addr().unwrap(), Gate::default());
        let (mut ear, slots) = (Ear::new(listener, &gate), Arc::new(Semaphore::new(8)));
        let first = TcpStream::connect(addr).await.unwrap();
        let (accepted, ..) = ear.accept(&slots).await.unwrap();

        gate.deafen();
        let deaf = async {
            while TcpStream::connect(addr).await.is_ok() {
                tokio::task::yield_now().await;
            }
        };
        tokio::select! {
            heard = ear.accept(&slots) => panic!("heard {heard:?}"),
            () = deaf => {}
        }
        accepted.writable().await.unwrap();
        accepted.try_write(b"x").unwrap();
        first.readable().await.unwrap();
        assert_eq!(first.try_read(&mut [0; 2]).unwrap(), 1);

        gate.open();
        let again = async {
            while TcpStream::connect(addr).await.is_err() {
                tokio::task::yield_now().await;
            }
            std::future::pending::<()>().await
        };
        tokio::select! {
            heard = ear.accept(&slots) => drop(heard.unwrap()),
            () = again => {}
        }
    }
}
