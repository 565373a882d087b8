//! The handler that reads a list of recipients.

use stegcluster_delivery::recipients::RecipientList;

use super::error::HttpError;
use super::forms::RecipientsForm;
use super::multipart::Fields;
use super::{HttpResult, reply};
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
    let list = fields.file("list")?.unwrap_or_default();
    let (parsed, memory) = service.recipients(list).await?;
    let json = reply::to_json(&parsed.map_err(|error| HttpError::BadRequest(error.to_string()))?);
    Ok(reply::json_with_guard(json, memory))
}
