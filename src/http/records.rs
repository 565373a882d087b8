//! Handlers that read the ledger: a single record, a page of records, or all of them.

use futures_util::stream;
use percent_encoding::percent_decode_str;
use serde::Deserialize;
use utoipa::IntoParams;

use super::error::HttpError;
use super::{HttpResult, reply};
use crate::api::codec::{Consistency, RecordView, RecordsResponse};
use crate::host::net::conn_limit::ConnPermit;
use crate::ident::RecordId;
use crate::limits::{RECORDS_PAGE, RECORDS_PAGE_MAX, SEARCH_BYTES_MAX};
use crate::service::Service;

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct PageQuery {
    /// The value of `next` on the previous page.
    #[param(value_type = Option<RecordId>)]
    after: Option<String>,
    #[param(minimum = 1, maximum = 1000, default = 100)]
    limit: Option<usize>,
    #[serde(default)]
    #[param(default = Consistency::default)]
    consistency: Consistency,
    /// Filters by a prefix of the id, image digest, cover digest or recipient, or by the exact node
    /// or method. One request scans at most 20,000 records, so follow `next` even if the page is
    /// empty.
    #[param(max_length = 256)]
    q: Option<String>,
}

/// The query of routes whose only parameter is `consistency`.
#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct ReadQuery {
    #[serde(default)]
    #[param(default = Consistency::default)]
    pub consistency: Consistency,
}

/// Returns a page of the ledger, ordered by id.
#[utoipa::path(
    get, path = "/api/records", tag = "Ledger", params(PageQuery),
    responses((status = 200, description = "The page.", body = RecordsResponse)),
)]
pub async fn page(service: Service, query: PageQuery) -> HttpResult {
    let after = query.after.map(|after| after.parse()).transpose();
    let after = after.map_err(HttpError::invalid("after"))?;
    let limit = query.limit.unwrap_or(RECORDS_PAGE);
    if !(1..=RECORDS_PAGE_MAX).contains(&limit) {
        return Err(HttpError::BadRequest(format!("limit must be 1 to {RECORDS_PAGE_MAX}")));
    }
    let consistency = query.consistency;
    let permit = service.page_permit().await?;
    let text = query.q.as_deref().map(str::trim).filter(|text| !text.is_empty());
    let page = match text {
        None => service.records(after, limit, consistency).await?,
        Some(text) if text.len() > SEARCH_BYTES_MAX => {
            let cause = format!("q may have at most {SEARCH_BYTES_MAX} bytes");
            return Err(HttpError::BadRequest(cause));
        }
        Some(text) => service.search(text.to_owned(), after, limit, consistency).await?,
    };
    let body = reply::to_json(&RecordsResponse {
        records: page.records.into_iter().map(RecordView::from).collect(),
        next: page.next,
        total: page.total,
        consistency,
    });
    Ok(reply::json_with_guard(body, permit))
}

/// Exports a snapshot of the whole ledger.
///
/// JSON lines: a header, one line per record in order of id, and a last line with the number of
/// records and the CRC-32 of all previous lines. A missing last line indicates truncation.
#[utoipa::path(
    get, path = "/api/ledger", tag = "Ledger", params(ReadQuery),
    responses((status = 200, description = "The ledger.", content((String = "application/jsonl")))),
)]
pub async fn export(service: Service, query: ReadQuery, permit: ConnPermit) -> HttpResult {
    let mut chunks = service.export(query.consistency).await?;
    let chunks = stream::poll_fn(move |task| {
        let _permit = &permit;
        chunks.poll_recv(task)
    });
    Ok(reply::stream("application/jsonl", chunks))
}

/// Returns one record.
#[utoipa::path(
    get, path = "/api/records/{id}", tag = "Ledger", params(("id" = RecordId, Path), ReadQuery),
    responses((status = 200, description = "The record.", body = RecordView)),
)]
pub async fn record(id: String, service: Service, query: ReadQuery) -> HttpResult {
    let id = percent_decode_str(&id).decode_utf8_lossy().parse();
    let record = service.record(id.map_err(HttpError::invalid("id"))?, query.consistency).await?;
    Ok(reply::ok(&RecordView::from(record)))
}
