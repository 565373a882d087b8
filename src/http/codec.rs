//! Handlers for embed, extract, mark, trace, capacity, compare and commit, and for the built-in
//! pictures.

use std::sync::Arc;

use http::{HeaderMap, StatusCode};
use serde::{Deserialize, Serialize};

use super::error::HttpError;
use super::multipart::Fields;
use super::records::ReadQuery;
use super::reply::Response;
use super::{Answer, Call, reply};
use crate::api::codec::{
    DURABILITY, EmbedResponse, ExtractResponse, Format, IDEMPOTENCY_KEY, MarkResponse, RecordView,
    WantedFormat,
};
use crate::api::percent_encode;
use crate::clock;
use crate::consensus::submit::Submitted;
use crate::ident::RecordId;
use crate::limits::BODY_BYTES_MAX;
use crate::record::{Durability, Method, Record};
use crate::service::{EmbedRequest, Embedded, Kind, MarkRequest, Marked, ServiceError};
use crate::stego::{Metadata, Passphrase, copy_name, sniff_mime};

const EMBED_FIELDS: &[&str] =
    &["file", "cover", "passphrase", "method", "format", "bits", "keep_metadata", "report"];
const CAPACITY_FIELDS: &[&str] = &["cover", "method", "bits", "encrypted"];

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct CapacityQuery {
    method: Option<Method>,
    bits: Option<u8>,
    #[serde(default)]
    encrypted: bool,
}

/// Answer to `POST /api/commit`.
#[derive(Serialize)]
struct CommitResponse {
    #[serde(flatten)]
    record: RecordView,
    replayed: bool,
}

/// Returns the record id that the client has chosen, if any.
fn idempotency_key(headers: &HeaderMap) -> Result<Option<RecordId>, HttpError> {
    let Some(value) = headers.get(IDEMPOTENCY_KEY) else { return Ok(None) };
    let wrong = |cause: String| HttpError::BadRequest(format!("Idempotency-Key: {cause}"));
    let text = value.to_str().map_err(|error| wrong(error.to_string()))?;
    text.parse().map(Some).map_err(|error: crate::ident::IdentError| wrong(error.to_string()))
}

/// Returns the minimum durability that the client demands before the request is acknowledged.
fn least_durability(headers: &HeaderMap) -> Result<Durability, HttpError> {
    match headers.get(DURABILITY).map(|value| value.as_bytes()) {
        None | Some(b"local") => Ok(Durability::Local),
        Some(b"quorum") => Ok(Durability::Quorum),
        Some(_) => Err(HttpError::BadRequest("X-Durability is `quorum` or `local`".into())),
    }
}

fn passphrase(fields: &mut Fields) -> Result<Option<Passphrase>, HttpError> {
    let text = fields.text("passphrase")?.filter(|text| !text.is_empty());
    text.map(Passphrase::new)
        .transpose()
        .map_err(|error| HttpError::Service(ServiceError::Stego(error)))
}

/// Returns a `Content-Disposition` with a file name as `filename*` (RFC 6266, section 4.1). If the
/// name has only plain characters, adds it as `filename` too, because some programs only know that.
fn attachment(name: &str) -> String {
    let plain = name.bytes().all(|byte| byte.is_ascii_graphic() && !b"\"\\%".contains(&byte));
    let first = if plain { format!(" filename=\"{name}\";") } else { String::new() };
    format!("attachment;{first} filename*=UTF-8\'\'{}", percent_encode(name))
}

/// Adds the headers about the record to an answer that is a picture.
fn record_headers(
    response: &mut Response,
    call: &Call,
    record: &Record,
    replayed: bool,
    durability: Durability,
) {
    let durability = match durability {
        Durability::Quorum => "quorum",
        Durability::Local => "local",
    };
    reply::header(response, "x-request-id", &record.id);
    reply::header(response, "x-node", &call.service.parts().node);
    reply::header(response, "x-durability", durability);
    reply::header(response, "x-stego-sha256", record.stego_sha256);
    reply::header(response, "x-replayed", replayed);
}

pub async fn embed(call: Call) -> Answer {
    let headers = &call.head.headers;
    let (id, least) = (idempotency_key(headers)?, least_durability(headers)?);
    let [png, jpeg, bytes] = ["image/png", "image/jpeg", "application/octet-stream"]
        .map(|wanted| reply::prefers(headers, wanted));
    let as_picture = png || jpeg || bytes;
    // A client that accepts PNG but not JPEG gets a PNG.
    let usual = if png && !jpeg && !bytes { WantedFormat::Png } else { WantedFormat::Auto };
    let (mut fields, permit) = call.form(Kind::Codec, EMBED_FIELDS).await?;
    let request = EmbedRequest {
        id,
        name: fields.file_name("file"),
        secret: fields.required("file")?,
        cover: fields.file("cover")?,
        passphrase: passphrase(&mut fields)?,
        method: fields.parsed("method")?,
        format: fields.parsed("format")?.unwrap_or(usual),
        bits: fields.parsed("bits")?,
        metadata: Metadata::wanted(fields.parsed("keep_metadata")?),
        least,
        report: fields.parsed("report")?.unwrap_or(false),
        by: call.by.clone(),
        as_json: !as_picture,
    };
    if as_picture && request.report {
        let cause = "a report comes as JSON: leave out `report`, or ask for application/json";
        return Err(HttpError::BadRequest(cause.into()));
    }
    let embedded = call.service.embed(request, permit).await?;
    if as_picture {
        return Ok(embedded_picture(&call, embedded));
    }
    let Embedded { record, file, note, cover_info, quality, replayed, durability, memory } =
        embedded;
    let answer = EmbedResponse {
        request_id: record.id,
        node: call.service.parts().node.clone(),
        method: record.method,
        cover_info,
        secret_size_bytes: record.secret_bytes,
        format: Format::of(record.method),
        note: note.map(|note| note.to_string()),
        payload_size_bytes: record.stego_bytes,
        stego_image_b64: None,
        durability,
        sha256: record.stego_sha256,
        replayed,
        quality,
    };
    let body = call
        .service
        .blocking(move || reply::json_with_base64(&answer, "stego_image_b64", file.slices()));
    Ok(reply::held_json(body.await, &memory))
}

fn embedded_picture(call: &Call, embedded: Embedded) -> Response {
    let Embedded { record, file, note, cover_info, quality: _, replayed, durability, memory } =
        embedded;
    let mut response = reply::picture(Format::of(record.method).media_type(), file, &memory);
    if let Some(note) = note {
        reply::header(&mut response, "x-note", note);
    }
    record_headers(&mut response, call, &record, replayed, durability);
    reply::header(&mut response, "x-secret-size-bytes", record.secret_bytes);
    reply::header(&mut response, "x-cover-width", cover_info.width);
    reply::header(&mut response, "x-cover-height", cover_info.height);
    reply::header(&mut response, "x-cover-channels", cover_info.channels);
    reply::header(&mut response, "x-lsb-per-channel", cover_info.lsb_per_channel);
    reply::header(&mut response, "x-method", record.method);
    reply::header(&mut response, "x-capacity-bytes", cover_info.capacity_bytes);
    response
}

pub async fn extract(call: Call) -> Answer {
    let (mut fields, permit) = call.form(Kind::Codec, &["file", "passphrase"]).await?;
    let picture = fields.required("file")?;
    let passphrase = passphrase(&mut fields)?;
    let found = call.service.extract(picture, passphrase, permit).await?;
    let (secret, mime, memory) = (found.secret, found.mime, Arc::new(found.memory));
    let request_id: RecordId = clock::fresh_time_ordered_uuid().into();
    if reply::prefers(&call.head.headers, "application/octet-stream") {
        let secret = reply::held(secret, &memory);
        let mut response = reply::bytes(StatusCode::OK, "application/octet-stream", secret);
        reply::header(&mut response, "x-request-id", request_id);
        reply::header(&mut response, "x-recovered-mime", mime);
        // Make browsers download the secret instead of showing it. A web page in the secret would
        // otherwise look like one of ours.
        let disposition = match &found.name {
            Some(name) => attachment(name),
            None => "attachment".to_owned(),
        };
        reply::header(&mut response, "content-disposition", disposition);
        return Ok(response);
    }
    let answer = ExtractResponse {
        request_id,
        recovered_size_bytes: secret.len() as u64,
        recovered_mime: mime.to_owned(),
        recovered_name: found.name,
        recovered_b64: String::new(),
    };
    let body = call
        .service
        .blocking(move || reply::json_with_base64(&answer, "recovered_b64", [secret].iter()));
    Ok(reply::held_json(body.await, &memory))
}

pub async fn mark(call: Call) -> Answer {
    let headers = &call.head.headers;
    let (id, least) = (idempotency_key(headers)?, least_durability(headers)?);
    let as_json = reply::asks_for_json(headers);
    let (mut fields, permit) = call.form(Kind::Codec, &["file", "for"]).await?;
    let file_name = fields.file_name("file");
    let missing = || HttpError::BadRequest("the field `for` is missing: name the recipient".into());
    let request = MarkRequest {
        id,
        picture: fields.required("file")?,
        recipient: fields.parsed("for")?.ok_or_else(missing)?,
        least,
        as_json,
        by: call.by.clone(),
    };
    let Marked { record, file, warnings, replayed, durability, memory } =
        call.service.mark(request, permit).await?;
    let (media_type, memory) = (sniff_mime(&file), Arc::new(memory));
    if as_json {
        let media_type = media_type.to_owned();
        let record = record.into();
        let answer = MarkResponse {
            record,
            durability,
            replayed,
            media_type,
            warnings,
            picture_b64: String::new(),
        };
        let json = move || reply::json_with_base64(&answer, "picture_b64", [file].iter());
        return Ok(reply::held_json(call.service.blocking(json).await, &memory));
    }
    let mut response = reply::bytes(StatusCode::OK, media_type, reply::held(file, &memory));
    record_headers(&mut response, &call, &record, replayed, durability);
    if !warnings.is_empty() {
        // Headers are ASCII.
        let text = warnings.join("; ").replace(|c: char| !(' '..='~').contains(&c), "?");
        reply::header(&mut response, "x-warning", text);
    }
    if let (Some(name), Some(mark)) = (file_name, &record.mark) {
        let name = copy_name(&name, &mark.recipient, media_type);
        reply::header(&mut response, "content-disposition", attachment(&name));
    }
    Ok(response)
}

/// Finds the records of a picture. The picture is the form field `file`, or the whole body.
pub async fn trace(call: Call) -> Answer {
    let ReadQuery { consistency } = call.query()?;
    let (picture, permit) = if call.boundary().is_ok() {
        let (mut fields, permit) = call.form(Kind::Codec, &["file"]).await?;
        (fields.required("file")?, permit)
    } else {
        call.body(Kind::Codec, BODY_BYTES_MAX).await?
    };
    Ok(reply::ok(&call.service.trace(picture, consistency, permit).await?))
}

pub async fn own_capacity(call: Call) -> Answer {
    let CapacityQuery { method, bits, encrypted } = call.query()?;
    Ok(reply::ok(&call.service.own_capacity(method, bits, encrypted).await?))
}

pub async fn capacity(call: Call) -> Answer {
    let (mut fields, permit) = call.form(Kind::Codec, CAPACITY_FIELDS).await?;
    let cover = fields.required("cover")?;
    let (method, bits) = (fields.parsed("method")?, fields.parsed("bits")?);
    let encrypted = fields.parsed("encrypted")?.unwrap_or(false);
    Ok(reply::ok(&call.service.capacity(cover, method, bits, encrypted, permit).await?))
}

pub async fn compare(call: Call) -> Answer {
    let (mut fields, permit) = call.form(Kind::Codec, &["file", "cover"]).await?;
    let picture = fields.required("file")?;
    let cover = fields.file("cover")?;
    let (changes, memory) = call.service.compare(cover, picture, permit).await?;
    let Some(changes) = changes else {
        let cause = "the picture and the cover differ in size or channels";
        return Err(HttpError::BadRequest(cause.into()));
    };
    let mut response = reply::picture("image/png", changes.map, &Arc::new(memory));
    reply::header(&mut response, "x-changed-samples", changes.samples);
    if let Some(psnr_db) = changes.psnr_db {
        reply::header(&mut response, "x-psnr-db", format!("{psnr_db:.3}"));
    }
    Ok(response)
}

pub async fn commit(call: Call) -> Answer {
    let headers = &call.head.headers;
    let (id, least) = (idempotency_key(headers)?, least_durability(headers)?);
    let Submitted { mut record, replayed, durability } =
        call.service.commit(id, least, call.by.clone()).await?;
    // Show the current durability. The record may still say `local` although a quorum already
    // stores it.
    record.durability = durability;
    Ok(reply::ok(&CommitResponse { record: record.into(), replayed }))
}

pub async fn cover(call: Call) -> Answer {
    let cover = call.service.parts().default_cover.clone();
    let media_type = sniff_mime(&cover);
    let mut response = reply::bytes(StatusCode::OK, media_type, cover);
    // The cover is an arbitrary file from the operator. `sandbox` keeps browsers from running it as
    // one of our pages.
    reply::header(&mut response, "content-security-policy", "sandbox");
    Ok(response)
}

pub async fn dataset(call: Call) -> Answer {
    let png = call.service.dataset(call.last_part()).await?;
    Ok(reply::bytes(StatusCode::OK, "image/png", png))
}
