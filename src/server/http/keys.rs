//! Handlers that list and rotate the watermark keys.

use stegcluster_api::ident::TokenName;
use stegcluster_api::keys::{KeysResponse, RotateKeyRequest};

use super::filters::AdminRequest;
use super::records::ReadQuery;
use super::{HttpResult, reply};
use crate::service::Service;

/// Lists the watermark keys, without their key material.
#[utoipa::path(
    get, path = "/admin/keys", operation_id = "list_keys", tag = "Admin", params(ReadQuery),
    responses((status = 200, description = "The keys.", body = KeysResponse), (status = 500)),
)]
pub async fn list(service: Service, query: ReadQuery) -> HttpResult {
    Ok(reply::ok(&service.keys(query.consistency).await?))
}

/// Lists the watermark keys for `stegcluster keys list`, which needs no admin rights.
#[utoipa::path(
    get, path = "/api/keys", tag = "Internal", params(ReadQuery),
    responses((status = 200, description = "The keys.", body = KeysResponse)),
)]
pub async fn list_for_readers(service: Service, query: ReadQuery) -> HttpResult {
    list(service, query).await
}

/// Replaces the active watermark key.
///
/// After the response, every node with a quorum marks with the new key. Old copies stay traceable.
#[utoipa::path(
    post, path = "/admin/keys/rotate", operation_id = "rotate_key", tag = "Admin",
    request_body = Option<RotateKeyRequest>,
    responses((status = 200, description = "The keys.", body = KeysResponse), (status = 500)),
)]
pub async fn rotate(admin: AdminRequest, request: RotateKeyRequest) -> HttpResult {
    let response = admin.service.rotate_key(request.retire.as_deref()).await?;
    let active = response.keys.first().map(|key| key.id.to_string());
    let by = admin.by.as_ref().map(TokenName::as_str);
    tracing::info!(active, by, "rotated the watermark key");
    Ok(reply::ok(&response))
}
