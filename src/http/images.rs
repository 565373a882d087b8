//! Handlers for embed, extract, mark, trace, capacity, compare and commit, and for the built-in
//! pictures.

use std::sync::Arc;

use http::{HeaderMap, StatusCode};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::body::Upload;
use super::error::HttpError;
use super::filters::{self, Form, WriteOptions};
use super::forms::{
    self, Binary, CapacityForm, CompareForm, EmbedForm, ExtractForm, MarkForm, TraceForm,
};
use super::multipart::{self, Fields};
use super::records::ReadQuery;
use super::reply::Response;
use super::{Answer, reply};
use crate::api::codec::{
    CapacityResponse, EmbedResponse, ExtractResponse, Format, MarkResponse, RecordView,
    TraceResponse, WantedFormat,
};
use crate::api::percent_encode;
use crate::clock;
use crate::consensus::submit::Submitted;
use crate::ident::{NodeName, RecordId};
use crate::imaging::metadata::Metadata;
use crate::limits::BODY_BYTES_MAX;
use crate::record::{Digest, Durability, Method, Record};
use crate::service::{EmbedRequest, Embedded, Kind, MarkRequest, Marked, Service, ServiceError};
use crate::stego::{Passphrase, sniff_mime};
use crate::watermark::copy_name;

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct CapacityQuery {
    #[param(schema_with = forms::method_schema)]
    method: Option<Method>,
    /// Low bits of each colour sample to use. More than 1 only with `lsb`.
    #[param(minimum = 1, maximum = 4, default = 1)]
    bits: Option<u8>,
    /// True to get the capacity for a secret with a passphrase.
    #[serde(default)]
    encrypted: bool,
}

/// Response to `POST /api/commit`.
#[derive(Serialize, ToSchema)]
struct CommitResponse {
    #[serde(flatten)]
    record: RecordView,
    /// True if the ledger already had a record with this id.
    replayed: bool,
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
    service: &Service,
    record: &Record,
    replayed: bool,
    durability: Durability,
) {
    reply::header(response, "x-request-id", &record.id);
    reply::header(response, "x-node", &service.parts().node);
    reply::header(response, "x-durability", durability);
    reply::header(response, "x-stego-sha256", record.stego_sha256);
    reply::header(response, "x-replayed", replayed);
}

/// Hides a file in an image and commits its record to the ledger.
///
/// Any node accepts the request and does the work itself. Only the record goes to the leader. A
/// request waits for its turn, by default for at most 30 seconds. Ask for `Accept: image/*` to get
/// the image itself, with all other values in headers. A client that accepts only `image/png` gets
/// a PNG. After 503 `no_quorum` the outcome is unknown: retry with the same `Idempotency-Key`. A
/// node that has reached no quorum for `solo_after` acknowledges records alone, with the
/// `durability` `local`.
///
/// The response comes after a quorum has stored the record on disk, or only this node if the
/// durability is `local`.
#[utoipa::path(
    post, path = "/api/embed", tag = "Images", params(WriteOptions),
    request_body(content = inline(EmbedForm), content_type = "multipart/form-data"),
    responses(
        (status = 200, description = "The stego image. JSON has fields instead of headers.",
            content((EmbedResponse), (Binary = "image/png"), (Binary = "image/jpeg")),
            headers(
                ("x-request-id" = RecordId, description = "The record's id."),
                ("x-node" = NodeName, description = "The node that did the work."),
                ("x-durability" = Durability, description = "The durability of the record."),
                ("x-stego-sha256" = Digest, description = "SHA-256 of the image."),
                ("x-replayed" = bool, description = "True if the ledger already had this id."),
                ("x-secret-size-bytes" = u64, description = "Size of the secret."),
                ("x-cover-width" = u32, description = "Pixels."),
                ("x-cover-height" = u32, description = "Pixels."),
                ("x-cover-channels" = u8, description = "Colour channels that carry payload."),
                ("x-lsb-per-channel" = u8, description = "Low bits used in each sample, 1 to 4."),
                ("x-method" = Method, description = "The method."),
                ("x-capacity-bytes" = u64, description = "The capacity of the cover."),
                ("x-note" = String, description = "The note of the JSON response."),
            )),
        (status = 409),
    ),
)]
pub async fn embed(
    service: Service,
    options: WriteOptions,
    headers: HeaderMap,
    (mut fields, permit): Form,
) -> Answer {
    let WriteOptions { id, min_durability: least, by } = options;
    let [png, jpeg, bytes] = ["image/png", "image/jpeg", "application/octet-stream"]
        .map(|wanted| reply::prefers(&headers, wanted));
    let as_picture = png || jpeg || bytes;
    // A client that accepts PNG but not JPEG gets a PNG.
    let usual = if png && !jpeg && !bytes { WantedFormat::Png } else { WantedFormat::Auto };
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
        by,
        as_json: !as_picture,
    };
    if as_picture && request.report {
        let cause = "a report comes as JSON: leave out `report`, or ask for application/json";
        return Err(HttpError::BadRequest(cause.into()));
    }
    let embedded = service.embed(request, permit).await?;
    if as_picture {
        return Ok(embedded_picture(&service, embedded));
    }
    let Embedded { record, file, note, cover_info, quality, replayed, durability, memory } =
        embedded;
    let answer = EmbedResponse {
        request_id: record.id,
        node: service.parts().node.clone(),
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
    let body = service.blocking(move || reply::json_with_base64(&answer, "stego_image_b64", &file));
    Ok(reply::held_json(body.await, &memory))
}

fn embedded_picture(service: &Service, embedded: Embedded) -> Response {
    let Embedded { record, file, note, cover_info, quality: _, replayed, durability, memory } =
        embedded;
    let media_type = Format::of(record.method).media_type();
    let mut response = reply::bytes(StatusCode::OK, media_type, reply::held(file, &memory));
    if let Some(note) = note {
        reply::header(&mut response, "x-note", note);
    }
    record_headers(&mut response, service, &record, replayed, durability);
    reply::header(&mut response, "x-secret-size-bytes", record.secret_bytes);
    reply::header(&mut response, "x-cover-width", cover_info.width);
    reply::header(&mut response, "x-cover-height", cover_info.height);
    reply::header(&mut response, "x-cover-channels", cover_info.channels);
    reply::header(&mut response, "x-lsb-per-channel", cover_info.lsb_per_channel);
    reply::header(&mut response, "x-method", record.method);
    reply::header(&mut response, "x-capacity-bytes", cover_info.capacity_bytes);
    response
}

/// Finds the secret in an image.
///
/// Works on any node, with or without a quorum. A missing payload, a damaged payload and a wrong
/// passphrase give the same response on purpose. Ask for `Accept: application/octet-stream` to get
/// the secret itself.
#[utoipa::path(
    post, path = "/api/extract", tag = "Images",
    request_body(content = inline(ExtractForm), content_type = "multipart/form-data"),
    responses(
        (status = 200, description = "The secret. JSON has fields instead of headers.",
            content((ExtractResponse), (Binary = "application/octet-stream")),
            headers(
                ("x-request-id" = RecordId, description = "A new id for this response."),
                ("x-recovered-mime" = String, description = "Guessed from the first bytes."),
                ("content-disposition" = String, description = "Has the file name, if it is known."),
            )),
        (status = 422),
    ),
)]
pub async fn extract(service: Service, headers: HeaderMap, (mut fields, permit): Form) -> Answer {
    let picture = fields.required("file")?;
    let passphrase = passphrase(&mut fields)?;
    let found = service.extract(picture, passphrase, permit).await?;
    let (secret, mime, memory) = (found.secret, found.mime, Arc::new(found.memory));
    let request_id: RecordId = clock::fresh_time_ordered_uuid().into();
    if reply::prefers(&headers, "application/octet-stream") {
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
    let body = service.blocking(move || reply::json_with_base64(&answer, "recovered_b64", &secret));
    Ok(reply::held_json(body.await, &memory))
}

/// Makes a copy of an image for one recipient, with a watermark.
///
/// `POST /api/trace` finds the record of the copy, even after the copy was scaled or cropped, or in
/// a screenshot. The response is the image itself, unless the client asks for `application/json`.
/// More copies of the same image take little time. Watermarks are not secret: somebody with several
/// copies can see that they differ. After 503 `no_quorum` the outcome is unknown: retry with the
/// same `Idempotency-Key`.
///
/// The response comes after a quorum has stored the record on disk, or only this node if the
/// durability is `local`. A JPEG stays a JPEG with its quality and metadata. All other formats
/// become PNG.
#[utoipa::path(
    post, path = "/api/mark", tag = "Images", params(WriteOptions),
    request_body(content = inline(MarkForm), content_type = "multipart/form-data"),
    responses(
        (status = 200, description = "The copy. JSON has fields instead of headers.",
            content((MarkResponse), (Binary = "image/png"), (Binary = "image/jpeg")),
            headers(
                ("x-request-id" = RecordId, description = "The record's id."),
                ("x-node" = NodeName, description = "The node that did the work."),
                ("x-durability" = Durability, description = "The durability of the record."),
                ("x-stego-sha256" = Digest, description = "SHA-256 of the image."),
                ("x-replayed" = bool, description = "True if the ledger already had this id."),
                ("x-warning" = String, description = "Conditions that weaken the watermark."),
                ("content-disposition" = String, description = "A file name like `photo.press.jpg`."),
            )),
        (status = 409), (status = 422),
    ),
)]
pub async fn mark(
    service: Service,
    options: WriteOptions,
    headers: HeaderMap,
    (mut fields, permit): Form,
) -> Answer {
    let WriteOptions { id, min_durability: least, by } = options;
    let as_json = reply::asks_for_json(&headers);
    let file_name = fields.file_name("file");
    let missing = || HttpError::BadRequest("the field `for` is missing: name the recipient".into());
    let request = MarkRequest {
        id,
        picture: fields.required("file")?,
        recipient: fields.parsed("for")?.ok_or_else(missing)?,
        least,
        as_json,
        by,
    };
    let Marked { record, file, warnings, replayed, durability, memory } =
        service.mark(request, permit).await?;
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
        let json = move || reply::json_with_base64(&answer, "picture_b64", &file);
        return Ok(reply::held_json(service.blocking(json).await, &memory));
    }
    let mut response = reply::bytes(StatusCode::OK, media_type, reply::held(file, &memory));
    record_headers(&mut response, &service, &record, replayed, durability);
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

/// Finds the recipient of an image.
///
/// Looks for the exact file, then for a watermark, and then for similar images. A watermark
/// survives scaling, cropping, turning, recompression and screenshots. A similar image proves
/// nothing. The search includes every record that a quorum acknowledged before the request. With
/// `consistency=stale` it includes only the records that this node has, and also works while the
/// node serves alone.
#[utoipa::path(
    post, path = "/api/trace", tag = "Images", params(ReadQuery),
    request_body(content(
        (inline(TraceForm) = "multipart/form-data"),
        (Binary = "image/png"), (Binary = "image/jpeg"), (Binary = "application/octet-stream"),
    )),
    responses((status = 200, description = "The records that were found.", body = TraceResponse)),
)]
pub async fn trace(service: Service, query: ReadQuery, upload: Upload) -> Answer {
    let (picture, permit) = if upload.boundary().is_some() {
        let known = forms::field_names::<TraceForm>();
        let (mut fields, permit) = filters::read_form(service.clone(), upload, known).await?;
        (fields.required("file")?, permit)
    } else {
        let mut permit = filters::admit(&service, &upload, Kind::Codec).await?;
        (multipart::whole(&upload, Some(&mut permit), BODY_BYTES_MAX).await?, permit)
    };
    Ok(reply::ok(&service.trace(picture, query.consistency, permit).await?))
}

/// Returns the capacity of the node's own cover.
#[utoipa::path(
    get, path = "/api/capacity", tag = "Images", params(CapacityQuery),
    responses((status = 200, description = "The capacity by method.", body = CapacityResponse)),
)]
pub async fn own_capacity(service: Service, query: CapacityQuery) -> Answer {
    let CapacityQuery { method, bits, encrypted } = query;
    Ok(reply::ok(&service.own_capacity(method, bits, encrypted).await?))
}

/// Returns the capacity of a cover.
#[utoipa::path(
    post, path = "/api/capacity", tag = "Images",
    request_body(content = inline(CapacityForm), content_type = "multipart/form-data"),
    responses((status = 200, description = "The capacity by method.", body = CapacityResponse)),
)]
pub async fn capacity(service: Service, (mut fields, permit): Form) -> Answer {
    let cover = fields.required("cover")?;
    let (method, bits) = (fields.parsed("method")?, fields.parsed("bits")?);
    let encrypted = fields.parsed("encrypted")?.unwrap_or(false);
    Ok(reply::ok(&service.capacity(cover, method, bits, encrypted, permit).await?))
}

/// Compares an image with its cover.
///
/// The node decodes both images, because two programs may decode the same JPEG slightly
/// differently.
///
/// Each pixel of the result is the largest change of its colour samples, at most 255.
#[utoipa::path(
    post, path = "/api/compare", tag = "Images",
    request_body(content = inline(CompareForm), content_type = "multipart/form-data"),
    responses(
        (status = 200, description = "A grey image of the same size.",
            content((Binary = "image/png")),
            headers(
                ("x-changed-samples" = u64, description = "Number of colour samples that differ."),
                ("x-psnr-db" = f64, description = "PSNR of the colour samples. Absent if equal."),
            )),
    ),
)]
pub async fn compare(service: Service, (mut fields, permit): Form) -> Answer {
    let picture = fields.required("file")?;
    let cover = fields.file("cover")?;
    let (changes, memory) = service.compare(cover, picture, permit).await?;
    let Some(changes) = changes else {
        let cause = "the picture and the cover differ in size or channels";
        return Err(HttpError::BadRequest(cause.into()));
    };
    let map = reply::held(changes.map, &Arc::new(memory));
    let mut response = reply::bytes(StatusCode::OK, "image/png", map);
    reply::header(&mut response, "x-changed-samples", changes.samples);
    if let Some(psnr_db) = changes.psnr_db {
        reply::header(&mut response, "x-psnr-db", format!("{psnr_db:.3}"));
    }
    Ok(response)
}

/// Commits a record without an image.
///
/// Benchmarks and drills use this route to measure the ledger. The request's body is ignored.
#[utoipa::path(
    post, path = "/api/commit", tag = "Ledger", params(WriteOptions),
    responses(
        (status = 200, description = "The record, after it was acknowledged.",
            body = CommitResponse),
        (status = 409),
    ),
)]
pub async fn commit(service: Service, options: WriteOptions) -> Answer {
    let WriteOptions { id, min_durability: least, by } = options;
    let Submitted { mut record, replayed, durability } = service.commit(id, least, by).await?;
    // Show the current durability. The record may still say `local` although a quorum already
    // stores it.
    record.durability = durability;
    Ok(reply::ok(&CommitResponse { record: record.into(), replayed }))
}

/// Returns the node's own cover, which it uses for requests without a cover.
#[utoipa::path(
    get, path = "/api/cover", tag = "Images",
    responses((status = 200, description = "The file, unchanged.", content((Binary = "image/*")))),
)]
pub async fn cover(service: Service) -> Answer {
    let cover = service.parts().default_cover.clone();
    let media_type = sniff_mime(&cover);
    let mut response = reply::bytes(StatusCode::OK, media_type, cover);
    // The cover is an arbitrary file from the operator. `sandbox` keeps browsers from running it as
    // one of our pages.
    reply::header(&mut response, "content-security-policy", "sandbox");
    Ok(response)
}

/// Returns a built-in test image.
#[utoipa::path(
    get, path = "/api/dataset/{index}", tag = "Images", params(("index" = u8, Path, maximum = 49)),
    responses((status = 200, description = "The image.", content((Binary = "image/png")))),
)]
pub async fn dataset(index: String, service: Service) -> Answer {
    let png = service.dataset(&index).await?;
    Ok(reply::bytes(StatusCode::OK, "image/png", png))
}
