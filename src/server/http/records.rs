//! Handlers that read the ledger: a single record, a page of records, or all of them.

use std::fmt::Display;
use std::str::FromStr;

use futures_util::stream;
use http::HeaderMap;
use percent_encoding::percent_decode_str;
use serde::Deserialize;
use stegcluster_api::backup::LastBackup;
use stegcluster_api::codec::{
    BACKUP_REFERENCES, BACKUP_SECRET, Consistency, RecordView, RecordsResponse,
};
use stegcluster_api::filter::{RecordFilter, Since};
use stegcluster_api::ident::{RecordId, TokenName};
use stegcluster_api::limits::{RECORDS_PAGE, RECORDS_PAGE_MAX, SEARCH_BYTES_MAX};
use stegcluster_api::record::Recipient;
use stegcluster_platform::auth::ClusterSecret;
use stegcluster_platform::clock;
use stegcluster_platform::net::conn_limit::ConnPermit;
use stegcluster_types::Digest;
use utoipa::IntoParams;

use super::error::HttpError;
use super::{ClientService, HttpResult, reply};
use crate::service::{ExportOptions, ListRequest, Service};

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct PageQuery {
    /// The value of `next` on the previous page. An id that this node does not have gives 404.
    #[param(value_type = Option<RecordId>)]
    after: Option<String>,
    #[param(minimum = 1, maximum = 1000, default = 100)]
    limit: Option<usize>,
    #[serde(default)]
    #[param(default = Consistency::default)]
    consistency: Consistency,
    /// Only the copies for this recipient. Compares the whole name, and ignores case. A name or
    /// a mail address selects everybody who has it, `Name <address>` one of them, and `Name <>` the one without a
    /// mail address.
    #[serde(rename = "for")]
    #[param(value_type = Option<Recipient>)]
    recipient: Option<String>,
    /// Only the records whose original or resulting file has this SHA-256. For an original, also
    /// the copies that were made from its copies.
    #[param(value_type = Option<Digest>)]
    image: Option<String>,
    /// Only the records since a date (`2026-03-01`, in UTC), since an RFC 3339 time, or within a
    /// duration (`7d`, `12h`).
    since: Option<String>,
    /// Searches for a part of the title or the recipient, a prefix of the id or a digest, the last
    /// 12 characters of the id, or the exact node or method. This uses no index. One request scans
    /// at most 20,000 records, so follow `next` even if the page is empty.
    #[param(max_length = 256)]
    q: Option<String>,
    /// Like `q`, but searches only the recipients. Case, accents and the order of the words do not
    /// matter.
    #[param(max_length = 256)]
    name: Option<String>,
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

/// Returns a page of the ledger, newest first.
///
/// A record must match all given filters.
#[utoipa::path(
    get, path = "/api/v1/records", tag = "Ledger", params(PageQuery),
    responses((status = 200, description = "The page.", body = RecordsResponse), (status = 404)),
)]
pub async fn page(service: Service, query: PageQuery) -> HttpResult {
    let after = parse("after", query.after)?;
    let since = query.since.map(|text| Since::parse(&text, clock::unix_ms()));
    let filter = RecordFilter {
        recipient: parse::<Recipient>("for", query.recipient)?,
        image: parse::<Digest>("image", query.image)?,
        since: since.transpose().map_err(HttpError::invalid("since"))?,
    };
    let limit = query.limit.unwrap_or(RECORDS_PAGE);
    if !(1..=RECORDS_PAGE_MAX).contains(&limit) {
        return Err(HttpError::BadRequest(format!("limit must be 1 to {RECORDS_PAGE_MAX}")));
    }
    let text = search_text("q", query.q)?;
    let name = search_text("name", query.name)?;
    let memory = service.reserve_page().await?;
    let request = ListRequest { filter, text, name, after, limit, consistency: query.consistency };
    Ok(reply::json_with_guard(reply::to_json(&service.records(request).await?), memory))
}

/// Trims the `text` of the search parameter `name`. Returns `None` if it is blank.
fn search_text(name: &str, text: Option<String>) -> Result<Option<String>, HttpError> {
    let text = text.map(|text| text.trim().to_owned()).filter(|text| !text.is_empty());
    if text.as_ref().is_some_and(|text| text.len() > SEARCH_BYTES_MAX) {
        let cause = format!("{name} may have at most {SEARCH_BYTES_MAX} bytes");
        return Err(HttpError::BadRequest(cause));
    }
    Ok(text)
}

/// Parses a query parameter. Unlike serde, names the parameter in the error.
fn parse<T: FromStr<Err: Display>>(
    name: &str,
    text: Option<String>,
) -> Result<Option<T>, HttpError> {
    text.map(|text| text.parse()).transpose().map_err(HttpError::invalid(name))
}

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct BackupQuery {
    #[serde(default)]
    #[param(default = Consistency::default)]
    consistency: Consistency,
    /// For the dashboard, and not stable. The node checks the backup, and appends a line with the
    /// result. That line is no part of the file.
    #[serde(default)]
    report: bool,
}

/// Exports a snapshot of the whole ledger.
///
/// JSON lines: a header, one line per record in commit order, and a trailer with the number of
/// records and the CRC-32 of all previous lines. If the header has `references`, a line for each
/// reference and a second trailer follow. A missing trailer indicates truncation.
/// `X-Backup-References: false` leaves out the references, which show the unmarked images, and are
/// most of the file. Responds with 400 if the keys cannot be sealed.
///
/// The watermark keys and the references are sealed with `X-Backup-Secret`, which has at least 16
/// bytes. Without that header, they are sealed with the node's secret file if that is outside its
/// data directory. Otherwise whoever has the backup can use them.
#[utoipa::path(
    get, path = "/admin/backup", tag = "Admin",
    params(
        BackupQuery,
        ("X-Backup-Secret" = Option<String>, Header, nullable = false),
        ("X-Backup-References" = Option<bool>, Header, nullable = false),
    ),
    responses(
        (status = 200, description = "The ledger.", content((String = "application/jsonl"))),
        (status = 500),
    ),
)]
pub async fn export(
    service: Service,
    conn: ClientService,
    by: Option<TokenName>,
    headers: HeaderMap,
    query: BackupQuery,
    permit: ConnPermit,
) -> HttpResult {
    let too_short = || HttpError::BadRequest("X-Backup-Secret needs at least 16 bytes".into());
    let secret = headers.get(BACKUP_SECRET).map(|it| ClusterSecret::from_bytes(it.as_bytes()));
    let secret = secret.map(|secret| secret.ok_or_else(too_short)).transpose()?;
    let no_boolean = || HttpError::BadRequest("X-Backup-References must be true or false".into());
    let references = headers.get(BACKUP_REFERENCES).map(|it| it.to_str().ok()?.parse().ok());
    let references = references.unwrap_or(Some(true)).ok_or_else(no_boolean)?;
    let options = ExportOptions { references, report: query.report };
    let mut chunks = service.export(query.consistency, secret, options).await?;
    let by = by.as_ref().map(TokenName::as_str);
    tracing::info!(source = %conn.client.ip(), by, "handing out a backup");
    let chunks = stream::poll_fn(move |task| chunks.poll_recv(task));
    Ok(reply::stream("application/jsonl", chunks, permit))
}

/// Says how many marked copies this node's last backup lacks.
#[utoipa::path(
    get, path = "/api/last-backup", tag = "Internal",
    responses((status = 200, description = "The comparison.", body = LastBackup)),
)]
pub async fn last_backup(service: Service) -> HttpResult {
    Ok(reply::ok(&service.last_backup().await?))
}

/// Returns one record.
#[utoipa::path(
    get, path = "/api/v1/records/{id}", tag = "Ledger", params(("id" = RecordId, Path), ReadQuery),
    responses((status = 200, description = "The record.", body = RecordView)),
)]
pub async fn record(id: String, service: Service, query: ReadQuery) -> HttpResult {
    let id = percent_decode_str(&id).decode_utf8_lossy().parse();
    let record = service.record(id.map_err(HttpError::invalid("id"))?, query.consistency).await?;
    Ok(reply::ok(&RecordView::from(record)))
}
