//! Handlers for operator commands: injecting and ending faults, handing over leadership, changing
//! members, and restoring records. `guard` decides who may send them.

use bytes::Bytes;
use serde::de::DeserializeOwned;

use super::error::HttpError;
use super::{Answer, Call, multipart, reply};
use crate::api::cluster::{AdminResponse, MarkKeysRequest};
use crate::ident::TokenName;
use crate::limits::RECORDS_PAGE_MAX;
use crate::record::Record;
use crate::service::operate::{OperateError, Operation};
use crate::service::{Kind, ServiceError};

/// Largest body of a command, in bytes.
const BODY_BYTES_MAX: u64 = 16 * 1024;
/// Largest body of a request to restore records, in bytes. A record takes about 500 bytes.
const RECORDS_BYTES_MAX: u64 = 4 * 1024 * 1024;

/// Restores records from a backup. The body has one record per line, as JSON.
pub async fn records(call: Call) -> Answer {
    let (body, _permit) = call.body(Kind::Other, RECORDS_BYTES_MAX).await?;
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
    let by = call.by.as_ref().map(TokenName::as_str);
    tracing::info!(records = records.len(), by, "an operator restores records of a backup");
    Ok(reply::ok(&call.service.restore(records).await?))
}

/// Restores the keys that are needed to read the invisible marks of a backup's records.
pub async fn mark_keys(call: Call) -> Answer {
    let body = multipart::whole(&call.upload, None, BODY_BYTES_MAX).await?;
    let request: MarkKeysRequest = decode(&body)?;
    let keys = call.service.restore_mark_keys(&request).await?;
    let by = call.by.as_ref().map(TokenName::as_str);
    tracing::info!(keys, by, "an operator restored the keys of a backup's marks");
    let node = call.service.parts().node.clone();
    let done = "the keys of the marks are in the ledger".to_owned();
    Ok(reply::ok(&AdminResponse { node, done, transfer: None }))
}

/// Passes a command to the node. The last part of the path names the command.
pub async fn operate(call: Call) -> Answer {
    let body = multipart::whole(&call.upload, None, BODY_BYTES_MAX).await?;
    let name = call.last_part();
    let operation = match name {
        "fail" => Operation::Fail(decode(&body)?),
        "form" => Operation::Form(decode(&body)?),
        "members" => Operation::Members(decode(&body)?),
        "restore" if body.is_empty() => Operation::Restore(Default::default()),
        "restore" => Operation::Restore(decode(&body)?),
        _ if body.is_empty() => Operation::TransferLeader(Default::default()),
        _ => Operation::TransferLeader(decode(&body)?),
    };
    let node = &call.service.parts().node;
    match call.service.operate(operation, call.by.clone()).await {
        Ok(done) => Ok(reply::ok(&AdminResponse {
            node: done.by.unwrap_or_else(|| node.clone()),
            done: done.sentence,
            transfer: done.transfer,
        })),
        Err(ServiceError::Operate(OperateError::NotLeader)) => {
            let status = call.service.status();
            // A node that has just lost the leadership must not redirect clients to itself.
            let elsewhere = status.leader_id.as_ref() != Some(node);
            let address = status.leader_address.clone().filter(|_| elsewhere);
            // A client behind a proxy cannot reach the leader's own address.
            let target =
                address.as_ref().filter(|_| !call.head.headers.contains_key("x-forwarded-for"));
            Err(HttpError::NotLeader {
                leader: status.leader_id.clone(),
                // A URL without a scheme uses the scheme of the request (RFC 3986, section 4.2).
                redirect: target.map(|address| format!("//{address}/admin/{name}")),
                address,
            })
        }
        Err(error) => Err(error.into()),
    }
}

fn decode<T: DeserializeOwned>(body: &Bytes) -> Result<T, HttpError> {
    serde_json::from_slice(body).map_err(|error| HttpError::BadRequest(format!("body: {error}")))
}
