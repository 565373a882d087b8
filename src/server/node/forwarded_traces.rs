//! Traces for a member that lacks references which this node has.

use stegcluster_api::trace::TraceResponse;
use stegcluster_cluster::peer::parts::{self, PartReader};
use stegcluster_cluster::peer::routes::{Access, Routes};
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
    service.trace_on(Tracer::ThisNode, request).await.ok()
}
