//! The handler from which an invited machine downloads stegcluster.

use stegcluster_platform::net::conn_limit::ConnPermit;

use super::forms::Binary;
use super::{HttpResult, reply};
use crate::service::Service;

/// Returns this node's binary, for an invited machine.
///
/// Responds with 404 unless an invitation is open, and with 400 if the binary is not static. Before
/// you run the file, compare its hash with that of a binary that you trust.
#[utoipa::path(
    get, path = "/cluster/program", tag = "Cluster",
    responses(
        (status = 200, description = "The file.", content((Binary = "application/octet-stream"))),
        (status = 400), (status = 404), (status = 500),
    ),
)]
pub async fn program(service: Service, permit: ConnPermit) -> HttpResult {
    Ok(reply::stream("application/octet-stream", service.download_program().await?, permit))
}
