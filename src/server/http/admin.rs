//! Admin handlers: fault injection, leadership transfer, membership changes and restore from a
//! backup. `auth` authorizes the requests.

use bytes::Bytes;
use serde::Deserialize;
use stegcluster_api::admin::{
    AdminResponse, FailRequest, InviteRequest, MembersRequest, RestoreRequest, RestoreResponse,
    TransferRequest, WatermarkKeysRequest,
};
use stegcluster_api::backup::{LastBackup, RestoreReferencesResponse};
use stegcluster_api::erasure::{ForgetRequest, ForgetResponse};
use stegcluster_api::ident::TokenName;
use stegcluster_api::limits::{RECORDS_PAGE_MAX, RESTORE_BYTES_MAX, RESTORE_REFERENCES_BYTES_MAX};
use stegcluster_api::record::{ChainHead, Record};
use stegcluster_cluster::peer::parts;
use stegcluster_types::Digest;
use utoipa::IntoParams;

use super::body::Upload;
use super::error::HttpError;
use super::filters::AdminRequest;
use super::forms::Binary;
use super::{HttpResult, reply};
use crate::service::admin::AdminOp;

/// Restores records from a backup.
///
/// Adds the records that the ledger lacks, in order. Skips a record that would change whom a copy
/// traces to. Adds nothing if a record is invalid. Safe to repeat. The body has at most 1000
/// records, as JSON lines in the format of `GET /admin/backup`. A record from solo mode counts as
/// present if the ledger has a retry of its request.
#[utoipa::path(
    post, path = "/admin/backup/restore", operation_id = "restore_records", tag = "Admin",
    request_body(content((Binary = "application/octet-stream"))),
    responses(
        (status = 200, description = "The counts and conflicts.", body = RestoreResponse),
        (status = 500),
    ),
)]
pub async fn records(admin: AdminRequest, upload: Upload) -> HttpResult {
    let body = upload.read(&admin.service, RESTORE_BYTES_MAX as u64).await?;
    let lines = body.split(|byte| *byte == b'\n').enumerate();
    let lines = lines.filter(|(_, line)| !line.is_empty());
    let parse = |(number, line): (usize, &[u8])| {
        serde_json::from_slice::<Record>(line)
            .map_err(|error| HttpError::BadRequest(format!("line {}: {error}", number + 1)))
    };
    let records = lines.map(parse).collect::<Result<Vec<_>, _>>()?;
    if records.len() > RECORDS_PAGE_MAX {
        let cause = format!("a request may have at most {RECORDS_PAGE_MAX} records");
        return Err(HttpError::BadRequest(cause));
    }
    let by = admin.by.as_ref().map(TokenName::as_str);
    tracing::info!(records = records.len(), by, "restoring records from a backup");
    Ok(reply::ok(&admin.service.restore(records).await?))
}

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct ReferencesQuery {
    /// True if the cluster's secret must decrypt the references.
    sealed: bool,
}

/// Restores references from a backup.
///
/// Send the records first. The body has the 32 bytes of each reference's id and then its data. Both
/// follow their length, which is a big-endian number of 4 bytes. Safe to repeat.
#[utoipa::path(
    post, path = "/admin/backup/references", operation_id = "restore_references", tag = "Internal",
    params(ReferencesQuery), request_body(content((Binary = "application/octet-stream"))),
    responses(
        (status = 200, description = "The counts.", body = RestoreReferencesResponse),
        (status = 500),
    ),
)]
pub async fn references(admin: AdminRequest, query: ReferencesQuery, upload: Upload) -> HttpResult {
    let body = upload.read(&admin.service, RESTORE_REFERENCES_BYTES_MAX as u64).await?;
    let file = |pair: &[Bytes]| match pair {
        [id, data] => Some((Digest((**id).try_into().ok()?), data.clone())),
        _ => None,
    };
    let files = parts::split(body).and_then(|parts| parts.chunks(2).map(file).collect());
    let files =
        files.ok_or_else(|| HttpError::BadRequest("the body is no list of references".into()))?;
    Ok(reply::ok(&admin.service.restore_references(files, query.sealed).await?))
}

/// Tells this node that a backup of its ledger was saved.
///
/// The body is the field `committed` of the backup's first line.
#[utoipa::path(
    post, path = "/admin/backup/saved", tag = "Internal", request_body = ChainHead,
    responses(
        (status = 200, description = "What that backup lacks.", body = LastBackup),
        (status = 500),
    ),
)]
pub async fn backup_saved(admin: AdminRequest, head: ChainHead) -> HttpResult {
    Ok(reply::ok(&admin.service.note_backup(head).await?))
}

/// Restores watermark keys from a backup.
///
/// The watermarks of the backup can then be traced. New watermarks never use a restored
/// key. Safe to repeat.
#[utoipa::path(
    post, path = "/admin/keys/restore", tag = "Admin", request_body = WatermarkKeysRequest,
    responses((status = 200, description = "Done.", body = AdminResponse), (status = 500)),
)]
pub async fn watermark_keys(admin: AdminRequest, upload: Upload) -> HttpResult {
    let body = upload.read(&admin.service, RESTORE_BYTES_MAX as u64).await?;
    let request = serde_json::from_slice(&body).map_err(HttpError::invalid("body"))?;
    let keys = admin.service.restore_watermark_keys(&request).await?;
    let by = admin.by.as_ref().map(TokenName::as_str);
    tracing::info!(keys, by, "restored watermark keys from a backup");
    let node = admin.service.deps().node.clone();
    let done = "the watermark keys are in the ledger".to_owned();
    Ok(reply::ok(&AdminResponse {
        node,
        done,
        transfer: None,
        invitation: None,
        join: None,
        lost_references: None,
    }))
}

/// Erases a recipient's name.
///
/// Erases the name, and every title that contains it, from the ledger. Then waits until each member
/// has rewritten its files. Check `complete` in the response. Safe to repeat.
#[utoipa::path(
    post, path = "/admin/forget", tag = "Admin", request_body = ForgetRequest,
    responses(
        (status = 200, description = "What was erased.", body = ForgetResponse),
        (status = 500),
    ),
)]
pub async fn forget(admin: AdminRequest, request: ForgetRequest) -> HttpResult {
    let ForgetRequest { recipient, exact, preview } = request;
    let name = if exact { recipient.without_namesakes() } else { recipient };
    let response = if preview {
        admin.service.preview_erasure(name).await?
    } else {
        admin.service.forget(name, admin.by).await?
    };
    Ok(reply::ok(&response))
}

/// Injects a fault into a node.
///
/// A request that targets another node is forwarded.
#[utoipa::path(
    post, path = "/admin/faults", tag = "Admin", request_body = FailRequest,
    responses((status = 200, description = "Done.", body = AdminResponse)),
)]
pub async fn fail(admin: AdminRequest, request: FailRequest) -> HttpResult {
    execute(admin, AdminOp::Fail(request)).await
}

/// Ends the injected faults of a node.
///
/// A request that targets another node is forwarded.
#[utoipa::path(
    post, path = "/admin/faults/end", tag = "Admin", request_body = Option<RestoreRequest>,
    responses((status = 200, description = "Done.", body = AdminResponse)),
)]
pub async fn restore(admin: AdminRequest, request: RestoreRequest) -> HttpResult {
    execute(admin, AdminOp::Restore(request)).await
}

/// Lets a name join, or removes a member.
///
/// Accepted by any node; followers forward the request to the leader. A removed member can never
/// rejoin with its old data directory. Responds with 400 and changes nothing if there is no such
/// member, if it is the leader, or if the remaining reachable voters are not a majority. A removal
/// first waits up to 20 seconds for the references that only this member has.
#[utoipa::path(
    post, path = "/admin/members", tag = "Admin", request_body = MembersRequest,
    responses((status = 200, description = "Done.", body = AdminResponse)),
)]
pub async fn members(admin: AdminRequest, request: MembersRequest) -> HttpResult {
    execute(admin, AdminOp::Members(request)).await
}

/// Invites a new node.
///
/// Responds with an `invitation` for `stegcluster serve --join`. It works once, and ends an earlier
/// one for the same name. Its holder gets the cluster's secret.
/// An invitation in a member's name brings that node back after it has
/// lost its data. Responds with 400 if that member runs.
#[utoipa::path(
    post, path = "/admin/invite", tag = "Admin", request_body = InviteRequest,
    responses((status = 200, description = "Done.", body = AdminResponse), (status = 500)),
)]
pub async fn invite(admin: AdminRequest, mut request: InviteRequest) -> HttpResult {
    if let Some(sha256) = request.program_sha256.take() {
        admin.service.check_program(sha256).await?;
    }
    execute(admin, AdminOp::Invite(request)).await
}

/// Transfers leadership to another node.
///
/// Accepted by any node; followers forward the request to the leader. Responds once the new leader
/// is elected. Without `to`, picks the reachable voter with a healthy disk and the most up-to-date
/// log. Responds with 400 if `to` is not a voter, and with 503 if no target is eligible. After a
/// 503 the leader is unchanged, unless the message states otherwise.
#[utoipa::path(
    post, path = "/admin/transfer-leader", tag = "Admin", request_body = Option<TransferRequest>,
    responses((status = 200, description = "Done.", body = AdminResponse)),
)]
pub async fn transfer_leader(admin: AdminRequest, request: TransferRequest) -> HttpResult {
    execute(admin, AdminOp::TransferLeader(request)).await
}

/// Executes an operation. The node forwards it if it is for the leader or for another node.
async fn execute(admin: AdminRequest, operation: AdminOp) -> HttpResult {
    let outcome = admin.service.execute(operation, admin.by).await?;
    let mut response = reply::ok(&AdminResponse {
        node: outcome.by.unwrap_or_else(|| admin.service.deps().node.clone()),
        done: outcome.message,
        transfer: outcome.transfer,
        invitation: outcome.invitation,
        join: outcome.join,
        lost_references: outcome.lost_references,
    });
    if let Some(guard) = outcome.write_guard {
        response.extensions_mut().insert(guard);
    }
    Ok(response)
}
