//! Handlers for status, health checks and metrics.

use http::StatusCode;
use serde::{Deserialize, Serialize};
use stegcluster_api::cluster::{ClusterStatus, NodeReport};
use stegcluster_api::failover::{NodeHistory, Timeline};
use stegcluster_api::ident::{NodeName, Term};
use stegcluster_report::diagram;
use utoipa::{IntoParams, ToSchema};

use super::error::HttpError;
use super::{HttpResult, reply};
use crate::service::Service;

#[derive(Serialize, ToSchema)]
struct Liveness {
    #[schema(pattern = "^ok$")]
    status: &'static str,
    node: NodeName,
    version: &'static str,
    /// Those of the given `attempts` on which this node is working.
    #[serde(skip_serializing_if = "Option::is_none")]
    attempts: Option<Vec<u32>>,
}

// Unknown parameters are ignored, because some probes add one to bypass caches.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct LivenessQuery {
    /// Random numbers of 32 bits that you have sent in the header `X-Attempt` of your requests, separated by
    /// commas. If a request gets no response, this shows whether it has reached the node.
    attempts: Option<String>,
}

// Unknown parameters are ignored, because some probes add one to bypass caches.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct ReadyQuery {
    /// Also accept a node in solo mode, which embeds and extracts, but makes no records.
    #[serde(default)]
    #[param(default = false)]
    solo: bool,
}

#[derive(Serialize, ToSchema)]
struct Readiness {
    #[schema(pattern = "^ready$")]
    status: &'static str,
    #[schema(required)]
    leader: Option<NodeName>,
    /// True in solo mode, in which the node makes no records.
    solo: bool,
}

#[derive(Serialize, ToSchema)]
struct Leadership {
    #[schema(pattern = "^leader$")]
    status: &'static str,
    node: NodeName,
}

/// Returns the state of the cluster, as this node sees it.
///
/// `/cluster/status` is the same route.
#[utoipa::path(
    method(get, head), path = "/api/v1/status", tag = "Cluster",
    responses(
        (status = 200, description = "At most two seconds old; the rows of an idle cluster's other nodes about three. If the Raft runtime is stuck, the status says only that.", body = ClusterStatus),
    ),
)]
pub async fn status(service: Service) -> HttpResult {
    service.record_status_read();
    Ok(reply::ok(&*service.status()))
}

/// Returns where this node keeps its files, and how it was started.
#[utoipa::path(
    method(get, head), path = "/cluster/node", tag = "Internal",
    responses((status = 200, description = "The node's report.", body = NodeReport)),
)]
pub async fn node(service: Service) -> HttpResult {
    Ok(reply::ok(&service.node_report().await))
}

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct HistoryQuery {
    /// Leave out the observations of earlier terms.
    #[serde(default)]
    #[param(default = 0)]
    first_term: u64,
}

/// Returns what this node has seen of recent failovers.
#[utoipa::path(
    method(get, head), path = "/cluster/history", tag = "Internal", params(HistoryQuery),
    responses((status = 200, description = "The node's history.", body = NodeHistory)),
)]
pub async fn history(service: Service, query: HistoryQuery) -> HttpResult {
    Ok(reply::ok(&service.deps().history.since(Term(query.first_term))))
}

#[derive(Serialize, ToSchema)]
struct LastFailover {
    /// Null if the running nodes remember no failover.
    #[schema(required)]
    failover: Option<Replay>,
}

#[derive(Serialize, ToSchema)]
struct Replay {
    /// The term of the election.
    term: u64,
    timeline: Timeline,
    /// The timeline as an `<svg>` element.
    diagram: String,
}

/// Returns the cluster's last failover, from the histories of the members that respond.
#[utoipa::path(
    method(get, head), path = "/cluster/failover", tag = "Internal",
    responses((status = 200, description = "The failover, if there is one.", body = LastFailover)),
)]
pub async fn failover(service: Service) -> HttpResult {
    let replay =
        |(term, timeline)| Replay { term, diagram: diagram(&timeline).into_string(), timeline };
    Ok(reply::ok(&LastFailover { failover: service.last_failover().await?.map(replay) }))
}

/// Checks that the process is alive.
///
/// Responds with 503 only if the Raft runtime is stuck. A restart then helps.
#[utoipa::path(
    method(get, head), path = "/healthz", tag = "Health", params(LivenessQuery),
    responses((status = 200, description = "The check succeeded.", body = Liveness)),
)]
pub async fn healthz(
    service: Service,
    query: LivenessQuery,
    connection: super::ClientService,
) -> HttpResult {
    if service.is_stuck() {
        return Err(HttpError::Stuck);
    }
    let node = service.deps().node.clone();
    let attempts = query.attempts.map(|list| connection.context.attempts.among(&list));
    Ok(reply::ok(&Liveness { status: "ok", node, version: env!("CARGO_PKG_VERSION"), attempts }))
}

/// Checks that a write to this node reaches a quorum.
///
/// For load balancers and rolling updates. The node must be a member that has caught up.
#[utoipa::path(
    method(get, head), path = "/readyz", tag = "Health", params(ReadyQuery),
    responses((status = 200, description = "The node is ready.", body = Readiness)),
)]
pub async fn readyz(service: Service, query: ReadyQuery) -> HttpResult {
    let status = service.readiness(query.solo)?;
    let leader = status.leader_id.clone();
    Ok(reply::ok(&Readiness { status: "ready", leader, solo: !status.quorum }))
}

/// Checks that this node is the leader.
///
/// For load balancers. A 503 response names the leader, if one is known. A node in solo mode
/// also responds with 503. Otherwise a load balancer could send all requests to one side of a
/// partition.
#[utoipa::path(
    method(get, head), path = "/leaderz", tag = "Health",
    responses((status = 200, description = "The check succeeded.", body = Leadership)),
)]
pub async fn leaderz(service: Service) -> HttpResult {
    if service.is_leader() {
        return Ok(reply::ok(&Leadership { status: "leader", node: service.deps().node.clone() }));
    }
    let status = service.status();
    Err(HttpError::NotLeader {
        leader: status.leader_id.clone(),
        address: status.leader_address.clone(),
    })
}

/// Returns the metrics as Prometheus text.
#[utoipa::path(
    method(get, head), path = "/metrics", tag = "Health",
    responses((status = 200, description = "Text exposition format 0.0.4.", body = String)),
)]
pub async fn metrics(service: Service) -> HttpResult {
    let deps = service.deps();
    deps.metrics.sync_traffic(&deps.traffic);
    deps.metrics.requests_held_bytes.set(service.held_bytes() as i64);
    let text = service.expire_metrics(deps.metrics.render());
    Ok(reply::bytes(StatusCode::OK, "text/plain; version=0.0.4", text.into()))
}
