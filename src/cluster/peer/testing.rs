//! Starts a peer for tests, with any routes, on a free port.

use std::time::Duration;

use stegcluster_api::limits::CLIENT_BUFFER_BYTES;
use stegcluster_platform::auth::PeerAuth;
use stegcluster_platform::net;
use stegcluster_platform::net::faults::FaultGate;
use stegcluster_platform::net::handshake::PortSecurity;
use stegcluster_platform::net::serve::ServeLimits;
use stegcluster_platform::rt::RaftRt;
use tokio_util::sync::CancellationToken;

use super::envelope::LocalPeer;
use super::routes::Routes;

/// Serves `routes` as `sender`, until the returned token is cancelled. Also returns the address.
pub(crate) async fn serve(
    rt: &RaftRt,
    routes: Routes,
    sender: LocalPeer,
) -> (String, CancellationToken) {
    let service = routes.into_service(sender, FaultGate::default());
    let listener = net::listen("127.0.0.1:0".parse().unwrap(), "test").await.unwrap();
    let addr = listener.local_addr().unwrap().to_string();
    let guard = PortSecurity::Peers(PeerAuth::Open, Default::default());
    let limits = ServeLimits {
        connections_max: 64,
        buffer_bytes: CLIENT_BUFFER_BYTES,
        idle_max: Duration::from_secs(60),
        linger: Duration::ZERO,
        drain_max: Duration::ZERO,
        visitor_runtime: None,
    };
    let stop = CancellationToken::new();
    let until = stop.clone();
    rt.spawn("peer", async move {
        net::serve::serve(listener, &FaultGate::default(), guard, limits, until, service).await;
    });
    (addr, stop)
}
