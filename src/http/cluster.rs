//! Handlers for status, health checks and metrics.

use http::StatusCode;
use serde_json::json;

use super::error::HttpError;
use super::{Answer, Call, reply};

pub async fn status(call: Call) -> Answer {
    call.service.note_reader();
    Ok(reply::ok(&*call.service.status()))
}

pub async fn node(call: Call) -> Answer {
    Ok(reply::ok(&call.service.about().await))
}

pub async fn healthz(call: Call) -> Answer {
    let node = &call.service.parts().node;
    Ok(reply::ok(&json!({ "status": "ok", "node": node, "version": env!("CARGO_PKG_VERSION") })))
}

pub async fn readyz(call: Call) -> Answer {
    let status = call.service.status();
    let node = &call.service.parts().node;
    let unhealthy = status.nodes.iter().any(|own| own.id == *node && !own.healthy);
    if (status.quorum && !unhealthy) || call.service.serves_alone() {
        let alone = !status.quorum;
        let leader = &status.leader_id;
        Ok(reply::ok(&json!({ "status": "ready", "leader": leader, "solo": alone })))
    } else {
        Err(HttpError::NotReady)
    }
}

pub async fn leaderz(call: Call) -> Answer {
    if call.service.leads() {
        return Ok(reply::ok(&json!({ "status": "leader", "node": call.service.parts().node })));
    }
    let status = call.service.status();
    Err(HttpError::NotLeader {
        leader: status.leader_id.clone(),
        address: status.leader_address.clone(),
        redirect: None,
    })
}

pub async fn metrics(call: Call) -> Answer {
    let parts = call.service.parts();
    parts.metrics.count_messages(&parts.traffic);
    let text = parts.metrics.render();
    Ok(reply::bytes(StatusCode::OK, "text/plain; version=0.0.4", text.into()))
}
