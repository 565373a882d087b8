//! The handler that reads a list of recipients.

use stegcluster_api::recipients::RecipientList;

use super::error::HttpError;
use super::filters::Form;
use super::forms::RecipientsForm;
use super::{HttpResult, reply};
use crate::service::Service;

/// Reads a list of recipients, as `stegcluster mark` does.
///
/// The list has one name on each line, or is CSV with a header, or has addresses from a mail
/// program. An ambiguous list gets 400, with the number of the line. Nothing is stored.
#[utoipa::path(
    post, path = "/api/recipients", tag = "Internal",
    request_body(content = inline(RecipientsForm), content_type = "multipart/form-data"),
    responses((status = 200, description = "The recipients.", body = RecipientList)),
)]
pub async fn recipients(service: Service, (mut fields, permit): Form) -> HttpResult {
    let list = fields.file("list")?.unwrap_or_default();
    let parsed = service.recipients(list, permit).await?;
    Ok(reply::ok(&parsed.map_err(|error| HttpError::BadRequest(error.to_string()))?))
}
