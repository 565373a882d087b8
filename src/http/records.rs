//! Handlers that read the ledger: a single record, a page of records, or all of them.

use std::sync::Arc;

use futures_util::stream;
use percent_encoding::percent_decode_str;
use serde::Deserialize;
use utoipa::IntoParams;

use super::error::HttpError;
use super::{Answer, reply};
use crate::api::codec::{Consistency, RecordView, RecordsResponse};
use crate::host::net::conn_limit::Place;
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
    /// Return only matching records. The text may be the beginning of the id, of the image's
    /// digest, of the cover's digest or of the recipient's name, or the whole name of the node or
    /// method. One request examines at most 20,000 records. `next` says where to continue, even if
    /// nothing was found.
    #[param(max_length = 256)]
    q: Option<String>,
}

/// The query of calls with the single parameter `consistency`.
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
pub async fn page(service: Service, query: PageQuery) -> Answer {
    let after = query.after.map(|after| after.parse()).transpose();
    let after = after.map_err(HttpError::invalid("after"))?;
    let limit = query.limit.unwrap_or(RECORDS_PAGE);
    if !(1..=RECORDS_PAGE_MAX).contains(&limit) {
        return Err(HttpError::BadRequest(format!("limit must be 1 to {RECORDS_PAGE_MAX}")));
    }
    let consistency = query.consistency;
    let place = service.reading_place().await?;
    let wanted = query.q.as_deref().map(str::trim).filter(|wanted| !wanted.is_empty());
    let page = match wanted {
        None => service.records(after, limit, consistency).await?,
        Some(wanted) if wanted.len() > SEARCH_BYTES_MAX => {
            return Err(HttpError::BadRequest(format!(
                "q may have at most {SEARCH_BYTES_MAX} bytes"
            )));
        }
        Some(wanted) => service.search(wanted.to_owned(), after, limit, consistency).await?,
    };
    let answer = reply::to_json(&RecordsResponse {
        records: page.records.into_iter().map(RecordView::from).collect(),
        next: page.next,
        total: page.total,
        consistency,
    });
    Ok(reply::held_json(answer, &Arc::new(place)))
}

/// Exports a snapshot of the whole ledger.
///
/// JSON lines: a header, one line per record in order of id, and a last line with the number of
/// records and the CRC-32 of all previous lines. If the last line is missing, the body was cut
/// short.
#[utoipa::path(
    get, path = "/api/ledger", tag = "Ledger", params(ReadQuery),
    responses((status = 200, description = "The ledger.", content((String = "application/jsonl")))),
)]
pub async fn export(service: Service, query: ReadQuery, place: Place) -> Answer {
    let mut chunks = service.export(query.consistency).await?;
    let chunks = stream::poll_fn(move |task| {
        let _held = &place;
        chunks.poll_recv(task)
    });
    Ok(reply::stream("application/jsonl", chunks))
}

/// Returns one record.
#[utoipa::path(
    get, path = "/api/records/{id}", tag = "Ledger", params(("id" = RecordId, Path), ReadQuery),
    responses((status = 200, description = "The record.", body = RecordView)),
)]
pub async fn record(id: String, service: Service, query: ReadQuery) -> Answer {
    let id = percent_decode_str(&id).decode_utf8_lossy().parse();
    let record = service.record(id.map_err(HttpError::invalid("id"))?, query.consistency).await?;
    Ok(reply::ok(&RecordView::from(record)))
}
