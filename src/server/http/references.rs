//! The handlers with which a client gives this node the references that it lacks.

use serde::Deserialize;
use stegcluster_api::codec::Consistency;
use stegcluster_api::trace::AddReferenceResponse;
use stegcluster_types::Digest;
use utoipa::IntoParams;

use super::forms::ImageForm;
use super::multipart::Fields;
use super::records::ReadQuery;
use super::{HttpResult, reply};
use crate::service::Service;

/// Makes the reference of an original for all members, unless this node has it.
///
/// The node responds with 422 `unknown_original` if no copy was marked from the file's pixels.
#[utoipa::path(
    post, path = "/api/references", tag = "Internal", params(ReadQuery),
    request_body(content = inline(ImageForm), content_type = "multipart/form-data"),
    responses(
        (status = 200, description = "The file is an original.", body = AddReferenceResponse),
        (status = 422),
    ),
)]
pub async fn add_reference(service: Service, query: ReadQuery, mut fields: Fields) -> HttpResult {
    let refusal = service.add_reference(fields.required("file")?, query.consistency).await?;
    Ok(reply::ok(&AddReferenceResponse { refusal: refusal.map(|it| it.to_string()) }))
}

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct MissingQuery {
    #[serde(default)]
    #[param(default = Consistency::default)]
    consistency: Consistency,
    /// True to read each reference, so that a damaged one counts as missing.
    #[serde(default)]
    #[param(default = false)]
    verify: bool,
}

/// Says of which originals this node lacks a reference.
///
/// An original is known by the `pixel_digest` of its copies, or by their `cover_sha256` if they have
/// none. The response leaves out originals without a copy, and those whose recipients are all erased.
#[utoipa::path(
    post, path = "/api/references/missing", tag = "Internal", params(MissingQuery),
    request_body(content = Vec<Digest>, description = "The body has room for 200 digests."),
    responses((status = 200, description = "Some of those digests.", body = Vec<Digest>)),
)]
pub async fn missing_references(
    service: Service,
    query: MissingQuery,
    ids: Vec<Digest>,
) -> HttpResult {
    Ok(reply::ok(&service.missing_references(ids, query.verify, query.consistency).await?))
}
