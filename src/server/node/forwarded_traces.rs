//! Traces for a member that lacks references which this node has.

use std::net::Ipv4Addr;

use stegcluster_api::trace::TraceResponse;
use stegcluster_cluster::peer::parts::{self, PartReader};
use stegcluster_cluster::peer::routes::{Access, Routes};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::scheduler::Requester;
use crate::service::trace_request::{ROUTE, RequestHead};
use crate::service::{Clearance, Service, Tracer};

/// Adds the route for the other members. They have checked their client's token.
pub fn mount(routes: &mut Routes, service: Service) {
    routes.raw(ROUTE, Access::Members, move |_, request| async move {
        let service = service.for_request(Requester::Own, Clearance::Reader);
        Ok(parts::receive(request, move |mut parts| async move {
            let rt = service.deps().rt.clone();
            let tracing = rt.spawn("forwarded trace", async move {
                let response = trace(&service, &mut parts).await;
                parts.skip_rest().await;
                response
            });
            // The trace ends if the member hangs up.
            AbortOnDropHandle::new(tracing).await.ok().flatten()
        }))
    });
}

/// Returns `None` after any error. The member then traces by itself, and reports its own error.
async fn trace(service: &Service, parts: &mut PartReader) -> Option<TraceResponse> {
    let head = RequestHead::read(parts).await.ok()?;
    service.keep_body(service.reserve_body(head.bytes as u64).await.ok()?);
    let request = head.read_files(parts).await.ok()?;
    // The client is on another machine, so its job gets none of this machine's spare memory.
    let address = Ipv4Addr::UNSPECIFIED.into();
    let client = Requester::Visitor { address, connection: CancellationToken::new() };
    service.for_request(client, Clearance::Reader).trace_on(Tracer::ThisNode, request).await.ok()
}
