//! Connects ureq to the DNS cache and address selection of `stegcluster_platform::net`. See
//! [`DnsMiddleware`].

use std::io;
use std::net::SocketAddr;
use std::sync::LazyLock;
use std::time::Duration;

use stegcluster_api::limits::DNS_TIMEOUT;
use stegcluster_platform::net::TrafficClass;
use stegcluster_platform::net::dial::{self, DialError};
use stegcluster_platform::net::dns;
use tokio::runtime::{Builder, Runtime};
use tokio_util::sync::CancellationToken;
use ureq::config::Config;
use ureq::http::{Request, Response, Uri};
use ureq::middleware::{Middleware, MiddlewareNext};
use ureq::unversioned::resolver::{DefaultResolver, ResolvedSocketAddrs, Resolver};
use ureq::unversioned::transport::NextTimeout;
use ureq::{Body, SendBody};

use super::servers::Servers;
use super::stop::StopSignal;

/// Runs the async functions of `stegcluster_platform::net` on the calling thread.
static RUNTIME: LazyLock<io::Result<Runtime>> =
    LazyLock::new(|| Builder::new_current_thread().enable_all().build());

/// Returns `HOST:PORT` of a URL.
fn host_port(uri: &Uri) -> Option<String> {
    DefaultResolver::host_and_port(uri.scheme()?, uri.authority()?)
}

/// Resolves the host name before a request's timeouts begin, so that slow DNS does not make a
/// server look dead.
pub(super) struct DnsMiddleware {
    connect_timeout: Duration,
    stopped: CancellationToken,
}

impl DnsMiddleware {
    /// Starts resolving all `servers` in the background.
    pub fn new(connect_timeout: Duration, servers: &Servers, stop: &StopSignal) -> Self {
        for addr in servers.iter().filter_map(|server| host_port(&server.url().parse().ok()?)) {
            dns::cached(&addr);
        }
        let stopped = CancellationToken::new();
        let token = stopped.clone();
        stop.on_trigger(move || token.cancel());
        Self { connect_timeout, stopped }
    }

    async fn choose_address(&self, addr: &str) -> Result<(), DialError> {
        match dns::resolve(addr, DNS_TIMEOUT).await?[..] {
            [only] => dns::prefer(addr, Some(only)),
            // ureq cannot race connections, so a trial connection finds the address that works.
            _ => drop(dial::connect(addr, TrafficClass::BestEffort, self.connect_timeout).await?),
        }
        Ok(())
    }
}

impl Middleware for DnsMiddleware {
    fn handle(
        &self,
        request: Request<SendBody>,
        next: MiddlewareNext,
    ) -> Result<Response<Body>, ureq::Error> {
        let name = host_port(request.uri()).filter(|addr| addr.parse::<SocketAddr>().is_err());
        let Some(name) = name else { return next.handle(request) };
        if !dns::has_preferred(&name) {
            let runtime = RUNTIME.as_ref().map_err(|error| io::Error::other(error.to_string()))?;
            let choosing = self.stopped.run_until_cancelled(self.choose_address(&name));
            let chosen = runtime.block_on(choosing).ok_or(ureq::Error::ConnectionFailed)?;
            chosen.map_err(io::Error::other)?;
        }
        next.handle(request).inspect_err(|_| dns::prefer(&name, None))
    }
}

/// A non-blocking resolver that returns the addresses cached by [`DnsMiddleware`].
#[derive(Debug)]
pub(super) struct CachedResolver;

impl Resolver for CachedResolver {
    fn resolve(
        &self,
        uri: &Uri,
        _: &Config,
        _: NextTimeout,
    ) -> Result<ResolvedSocketAddrs, ureq::Error> {
        let mut addresses = self.empty();
        for address in host_port(uri).iter().flat_map(|addr| dns::cached(addr)) {
            addresses.push(address);
        }
        if addresses.is_empty() { Err(ureq::Error::HostNotFound) } else { Ok(addresses) }
    }
}
