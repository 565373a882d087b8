//! Handlers that read and delete the test records of one benchmark or drill.

use percent_encoding::percent_decode_str;
use serde::Deserialize;
use stegcluster_api::codec::{EndTestRunResponse, RecordView, TestRecordsResponse};
use stegcluster_api::ident::RecordId;
use stegcluster_api::limits::RECORDS_PAGE_MAX;
use utoipa::IntoParams;

use super::error::HttpError;
use super::{HttpResult, reply};
use crate::service::Service;

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct TestPageQuery {
    /// The value of `next` on the previous page.
    after: Option<RecordId>,
}

fn parse_id(segment: &str) -> HttpResult<RecordId> {
    percent_decode_str(segment).decode_utf8_lossy().parse().map_err(HttpError::invalid("the path"))
}

/// Returns up to 1000 records of a test run, ordered by id.
///
/// The read is linearizable, and uses this node's copy.
#[utoipa::path(
    get, path = "/api/test-runs/{run}/records", tag = "Internal",
    params(("run" = RecordId, Path), TestPageQuery),
    responses((status = 200, description = "The page.", body = TestRecordsResponse)),
)]
pub async fn test_records(run: String, service: Service, query: TestPageQuery) -> HttpResult {
    let memory = service.reserve_page().await?;
    let records = service.test_records(parse_id(&run)?, query.after).await?;
    let next = records.get(RECORDS_PAGE_MAX - 1).map(|last| last.id.clone());
    let records = records.into_iter().map(RecordView::from).collect();
    Ok(reply::json_with_guard(reply::to_json(&TestRecordsResponse { records, next }), memory))
}

/// Returns one record of a test run. The read is linearizable.
#[utoipa::path(
    get, path = "/api/test-runs/{run}/records/{id}", tag = "Internal",
    params(("run" = RecordId, Path), ("id" = RecordId, Path)),
    responses((status = 200, description = "The record.", body = RecordView)),
)]
pub async fn test_record(run: String, id: String, service: Service) -> HttpResult {
    let record = service.test_record(parse_id(&run)?, parse_id(&id)?).await?;
    Ok(reply::ok(&RecordView::from(record)))
}

/// Deletes the records of a test run.
///
/// A write with `X-Test-Run` makes a test record. It is replicated and synced like a real record,
/// but is not in listings, traces, backups or the hash chain. The cluster also deletes a run that
/// got no new record for 40 seconds with a quorum. Safe to repeat.
#[utoipa::path(
    post, path = "/api/test-runs/{run}/end", tag = "Internal", params(("run" = RecordId, Path)),
    responses((status = 200, description = "Done.", body = EndTestRunResponse)),
)]
pub async fn end_test_run(run: String, service: Service) -> HttpResult {
    Ok(reply::ok(&EndTestRunResponse { deleted: service.end_test_run(parse_id(&run)?).await? }))
}
