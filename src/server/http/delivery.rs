//! The handlers that plan a delivery for the dashboard.

use serde::Serialize;
use stegcluster_api::codec::ImageFacts;
use stegcluster_delivery::download::DeliveryPlan;
use stegcluster_delivery::recipients::RecipientList;

use super::error::HttpError;
use super::forms::{BatchForm, DeliveryImageForm, RecipientsForm};
use super::multipart::Fields;
use super::{HttpResult, reply};
use crate::scheduler::Reservation;
use crate::service::Service;

/// Reads a list of recipients, as `stegcluster mark` does.
///
/// The list has one recipient on each line, or is CSV with a header.
/// An ambiguous list gets 400, with the number of the line. Nothing is stored.
#[utoipa::path(
    post, path = "/api/recipients", tag = "Internal",
    request_body(content = inline(RecipientsForm), content_type = "multipart/form-data"),
    responses((status = 200, description = "The recipients.", body = RecipientList)),
)]
pub async fn recipients(service: Service, mut fields: Fields) -> HttpResult {
    respond(service.recipients(fields.file("list")?.unwrap_or_default()).await?)
}

/// Says why each of the files that a user has dropped gets no copy.
#[utoipa::path(
    post, path = "/api/delivery/files", tag = "Internal",
    request_body(content = inline(BatchForm), content_type = "multipart/form-data"),
    responses((status = 200, description = "A reason, or null for an image.", body = Vec<Option<String>>)),
)]
pub async fn files(service: Service, mut fields: Fields) -> HttpResult {
    respond(service.skip_reasons(fields.required("list")?).await?)
}

/// Returns what a plan needs to know about an image.
#[utoipa::path(
    post, path = "/api/delivery/image", tag = "Internal",
    request_body(content = inline(DeliveryImageForm), content_type = "multipart/form-data"),
    responses((status = 200, description = "The facts.", body = ImageFacts)),
)]
pub async fn image(service: Service, mut fields: Fields) -> HttpResult {
    let name = fields.file_name("file").unwrap_or_default();
    let options = fields.mark_options()?;
    Ok(reply::ok(&service.image_facts(fields.required("file")?, &name, options).await?))
}

/// Plans the paths, the titles and the manifest of a delivery, as `stegcluster mark` does.
#[utoipa::path(
    post, path = "/api/delivery/plan", tag = "Internal",
    request_body(content = inline(BatchForm), content_type = "multipart/form-data"),
    responses((status = 200, description = "The plan.", body = DeliveryPlan)),
)]
pub async fn plan(service: Service, mut fields: Fields) -> HttpResult {
    respond(service.plan_delivery(fields.required("list")?).await?)
}

fn respond((result, memory): (Result<impl Serialize, impl ToString>, Reservation)) -> HttpResult {
    let json = reply::to_json(&result.map_err(|error| HttpError::BadRequest(error.to_string()))?);
    Ok(reply::json_with_guard(json, memory))
}
