//! Handlers for embed, extract, mark, trace, capacity, compare and commit, and for the built-in
//! images.

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, StatusCode};
use itertools::Itertools as _;
use serde::{Deserialize, Serialize};
use stegcluster_api::codec::{
    Consistency, CopyNames, EXISTING_COPY, EmbedResponse, ExtractResponse, LISTED_RECORD,
    MarkResponse, NO_RECORD, RecordView,
};
use stegcluster_api::ident::{NodeName, RecordId};
use stegcluster_api::record::{Durability, MarkOptions, Recipient, Title};
use stegcluster_api::trace::TraceResponse;
use stegcluster_cluster::submit::Receipt;
use stegcluster_delivery::file_name::{SafeName, delivered_name, without_recipient};
use stegcluster_imaging::metadata::{MetadataPolicy, OutputKind};
use stegcluster_platform::clock;
use stegcluster_stego::{Passphrase, PassphraseKind, StegoImage, sniff_mime};
use stegcluster_types::{
    CapacityResponse, CopyFormat, Digest, EmbedSummary, Format, Method, OutputFormat, Robustness,
    Warning,
};
use utoipa::{IntoParams, ToSchema};

use super::body::Upload;
use super::disposition::attachment;
use super::error::HttpError;
use super::filters::{self, WriteOptions};
use super::forms::{
    self, Binary, CapacityForm, CompareForm, EmbedForm, ExtractForm, ImageForm, MarkForm, TraceForm,
};
use super::multipart::Fields;
use super::negotiation::{Representation, negotiate, vary};
use super::reply::Response;
use super::{HttpResult, reply};
use crate::scheduler::Requester;
use crate::service::{
    Clearance, EmbedRequest, EmbedResult, ExtractResult, MarkRequest, MarkResult, Service,
    ServiceError, TraceRequest,
};

/// The formats of a stego image, by media type.
const STEGO_FORMATS: [(&str, OutputFormat); 2] =
    [("image/png", OutputFormat::Png), ("image/jpeg", OutputFormat::Jpeg)];
/// The formats of a watermarked copy, by media type. PNG is first, because it can hold any image.
const COPY_FORMATS: [(&str, CopyFormat); 3] = [
    ("image/png", CopyFormat::Png),
    ("image/jpeg", CopyFormat::Jpeg),
    ("image/webp", CopyFormat::WebP),
];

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
    /// True to also test the cover for a robust secret. This takes about a second.
    #[serde(default)]
    robust: bool,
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
    let is_file = fields.file_name("passphrase").is_some();
    let Some(bytes) = fields.file("passphrase")? else { return Ok(None) };
    let passphrase = match String::from_utf8(bytes.into()) {
        Ok(text) => return Ok(Some(Passphrase::new(text).map_err(ServiceError::Stego)?)),
        Err(error) => Passphrase::from_file(error.into_bytes()).map_err(ServiceError::Stego)?,
    };
    // Text in an encoding such as Latin-1 would give a key that nobody can type.
    if passphrase.kind() == PassphraseKind::Binary && !is_file {
        let cause = "the field `passphrase` is not valid UTF-8; send a binary key as a file";
        return Err(HttpError::BadRequest(cause.into()));
    }
    Ok(Some(passphrase))
}

/// Returns where the record of an embed is stored.
fn durability(receipt: Option<&Receipt>) -> Durability {
    if receipt.is_some() { Durability::Quorum } else { Durability::None }
}

/// Adds the request's metadata to the response with the image `sha256`.
fn record_headers(
    response: &mut Response,
    service: &Service,
    id: &RecordId,
    sha256: Digest,
    receipt: Option<&Receipt>,
) {
    reply::header(response, "x-request-id", id);
    reply::header(response, "x-node", &service.deps().node);
    reply::header(response, "x-durability", durability(receipt));
    reply::header(response, "x-stego-sha256", sha256);
    reply::header(response, "x-replayed", receipt.is_some_and(|receipt| receipt.replayed));
}

fn warning_header(response: &mut Response, warnings: &[Warning]) {
    if !warnings.is_empty() {
        let text = warnings.iter().map(|warning| &warning.message).join("; ");
        // Headers are ASCII.
        reply::header(
            response,
            "x-warning",
            text.replace(|c: char| !(' '..='~').contains(&c), "?"),
        );
    }
}

/// Embeds a file in an image and commits its record to the ledger.
///
/// Any node can process the request; only the record goes to the leader. A request may queue for
/// minutes while the node serves others, and gets 503 `busy` if the queue stands still for 30
/// seconds, by default. Send `Accept: image/*` to get the raw image, with the metadata in
/// headers. A client that accepts only `image/png` gets a PNG. After 503 `no_quorum` the outcome is
/// unknown: retry with the same `Idempotency-Key`.
///
/// Responds once a quorum has the record on disk. After `solo_after` without a quorum, a node makes
/// no record: `record` is null, `durability` is `none`, and there is the warning `no_record`. The
/// same holds for a client without a token that has reached the limit on its records.
#[utoipa::path(
    post, path = "/api/v1/embed", tag = "Images", params(WriteOptions),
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
                ("x-warning" = String, description = "The warnings, joined by semicolons."),
            )),
        (status = 409),
    ),
)]
pub async fn embed(
    service: Service,
    options: WriteOptions,
    headers: &HeaderMap,
    mut fields: Fields,
) -> HttpResult {
    let WriteOptions { id, min_durability, test_run, by } = options;
    let representation = negotiate(headers, &STEGO_FORMATS);
    let as_json = representation.is_json();
    let robust = fields.flag("robust")?.unwrap_or(false);
    let request = EmbedRequest {
        id,
        name: fields.file_name("file"),
        secret: fields.required("file")?,
        cover: fields.file("cover")?,
        passphrase: passphrase(&mut fields)?,
        method: fields.parsed("method")?,
        format: representation.format(fields.parsed("format")?),
        bits: fields.parsed("bits")?,
        metadata: MetadataPolicy::new(OutputKind::StegoImage, fields.parsed("metadata")?),
        needs_record: min_durability == Durability::Quorum,
        robust,
        wants_changes: fields.flag("changes")?.unwrap_or(false) && as_json,
        by,
        test_run,
        response_form: representation.response_form(),
    };
    let embedded = service.embed(request).await?;
    if !as_json {
        return Ok(vary(image_response(&service, embedded)));
    }
    let body = EmbedResponse {
        summary: summary(&embedded),
        request_id: embedded.id,
        node: service.deps().node.clone(),
        stego_image_b64: None,
        durability: durability(embedded.receipt.as_ref().ok()),
        replayed: embedded.receipt.as_ref().is_ok_and(|receipt| receipt.replayed),
        record: embedded.receipt.ok().map(|receipt| receipt.record.into()),
        changes: embedded.changes,
    };
    let file = embedded.outcome.stego.file;
    let body = service.blocking(move || reply::json_with_base64(&body, "stego_image_b64", &file));
    Ok(vary(reply::json_with_guard(body.await, embedded.memory)))
}

fn summary(embedded: &EmbedResult) -> EmbedSummary {
    let mut summary = embedded.outcome.summary();
    if let Err(cause) = &embedded.receipt {
        summary.warnings.push(Warning::new(NO_RECORD, cause));
    }
    summary
}

fn image_response(service: &Service, embedded: EmbedResult) -> Response {
    let EmbedSummary { method, secret_size_bytes: secret_bytes, warnings, .. } = summary(&embedded);
    let EmbedResult { id, receipt, outcome, memory, .. } = embedded;
    let StegoImage { file, cover_info, .. } = outcome.stego;
    let media_type = Format::for_method(method).media_type();
    let mut response = reply::bytes(StatusCode::OK, media_type, reply::with_guard(file, memory));
    warning_header(&mut response, &warnings);
    record_headers(&mut response, service, &id, outcome.sha256, receipt.as_ref().ok());
    reply::header(&mut response, "x-secret-size-bytes", secret_bytes);
    reply::header(&mut response, "x-cover-width", cover_info.width);
    reply::header(&mut response, "x-cover-height", cover_info.height);
    reply::header(&mut response, "x-cover-channels", cover_info.channels);
    reply::header(&mut response, "x-lsb-per-channel", cover_info.lsb_per_channel);
    reply::header(&mut response, "x-method", method);
    reply::header(&mut response, "x-capacity-bytes", cover_info.capacity_bytes);
    response
}

/// Extracts the secret from an image.
///
/// Works on any node, with or without a quorum. A missing payload, a corrupt payload and a wrong
/// passphrase are deliberately indistinguishable. Send `Accept: application/octet-stream` to get
/// the raw secret.
#[utoipa::path(
    post, path = "/api/v1/extract", tag = "Images",
    request_body(content = inline(ExtractForm), content_type = "multipart/form-data"),
    responses(
        (status = 200, description = "The secret. JSON has fields instead of headers.",
            content((ExtractResponse), (Binary = "application/octet-stream")),
            headers(
                ("x-request-id" = RecordId, description = "A new id for this response."),
                ("x-recovered-mime" = String, description = "Guessed from the first bytes."),
                ("content-disposition" = String, description = "Has the file name, if it is known."),
                ("x-warning" = String, description = "The warnings, joined by semicolons."),
            )),
        (status = 422),
    ),
)]
pub async fn extract(service: Service, headers: &HeaderMap, mut fields: Fields) -> HttpResult {
    let image = fields.required("file")?;
    let passphrase = passphrase(&mut fields)?;
    let extracted = service.extract(image, passphrase).await?;
    let ExtractResult { secret, name, mime, warning, memory } = extracted;
    let warnings: Vec<Warning> = warning.iter().map(Warning::from).collect();
    let request_id: RecordId = clock::uuid_v7().into();
    if let Representation::Raw(_) = negotiate::<Format>(headers, &[]) {
        let secret = reply::with_guard(secret, memory);
        let mut response = reply::bytes(StatusCode::OK, "application/octet-stream", secret);
        reply::header(&mut response, "x-request-id", request_id);
        reply::header(&mut response, "x-recovered-mime", mime);
        warning_header(&mut response, &warnings);
        // Force a download, so that browsers never render extracted HTML under our origin.
        let disposition = name.as_deref().map_or_else(|| "attachment".to_owned(), attachment);
        reply::header(&mut response, "content-disposition", disposition);
        return Ok(vary(response));
    }
    let body = ExtractResponse {
        request_id,
        recovered_size_bytes: secret.len() as u64,
        recovered_mime: mime.to_owned(),
        recovered_name: name,
        warnings,
        recovered_b64: String::new(),
    };
    let body = service.blocking(move || reply::json_with_base64(&body, "recovered_b64", &secret));
    Ok(vary(reply::json_with_guard(body.await, memory)))
}

/// Creates a watermarked copy of an image for one recipient.
///
/// `POST /api/v1/trace` identifies the copy even after scaling, cropping or a screenshot. Send
/// `Accept: image/*` to get the raw image, with the metadata in headers. A client that accepts only
/// `image/png` gets a PNG. Further copies of the same image are faster. Watermarks are not secret:
/// comparing copies reveals their differences. After 503 `no_quorum` the outcome is unknown: retry
/// with the same `Idempotency-Key`.
///
/// Responds once a quorum has the record on disk. The node checks the watermark first, and responds
/// with 422 `cannot_mark` if it is unreadable. A JPEG keeps its format, and loses no quality.
#[utoipa::path(
    post, path = "/api/v1/mark", tag = "Images",
    params(
        WriteOptions,
        ("X-Existing-Copy" = Option<bool>, Header, nullable = false, description = "True to get the copy that this \
            recipient has of this image, with these options, and no new record. Only an admin, or \
            the token that made the record, gets it. If a second copy is made instead, the warning \
            `new_copy` says why."),
    ),
    request_body(content = inline(MarkForm), content_type = "multipart/form-data"),
    responses(
        (status = 200, description = "The copy. JSON has fields instead of headers.",
            content(
                (MarkResponse), (Binary = "image/png"), (Binary = "image/jpeg"),
                (Binary = "image/webp"),
            ),
            headers(
                ("x-request-id" = RecordId, description = "The record's id."),
                ("x-node" = NodeName, description = "The node that did the work."),
                ("x-durability" = Durability, description = "The durability of the record."),
                ("x-stego-sha256" = Digest, description = "SHA-256 of the image."),
                ("x-replayed" = bool, description = "True if the ledger already had the record."),
                ("x-robustness" = Robustness, description = "The result of the checks."),
                ("x-warning" = String, description = "The warnings, joined by semicolons."),
                ("content-disposition" = String, description = "A file name like `photo.press.jpg`."),
            )),
        (status = 409), (status = 422),
    ),
)]
pub async fn mark(
    service: Service,
    options: WriteOptions,
    headers: &HeaderMap,
    mut fields: Fields,
) -> HttpResult {
    let WriteOptions { id, test_run: None, by, .. } = options else {
        let cause = "a watermarked copy always needs a real record; omit X-Test-Run";
        return Err(HttpError::BadRequest(cause.into()));
    };
    let representation = negotiate(headers, &COPY_FORMATS);
    let as_json = representation.is_json();
    let file_name = fields.file_name("file");
    let missing = || HttpError::BadRequest("the field `for` is missing: name the recipient".into());
    let image = fields.required("file")?;
    let recipient: Recipient = fields.parsed("for")?.ok_or_else(missing)?;
    let path: Option<String> = fields.parsed("path")?;
    let suffix: Option<String> = fields.parsed("suffix")?;
    let safe_name = SafeName::new(suffix.as_deref().unwrap_or(recipient.name()), false);
    let title = fields
        .parsed("title")?
        .or_else(|| Title::from_path(path.as_ref()?))
        .or_else(|| Title::from_file_name(file_name.as_ref()?));
    let options = fields.mark_options()?;
    let options = MarkOptions { format: representation.format(Some(options.format)), ..options };
    let wants_existing = match headers.get(EXISTING_COPY).map(HeaderValue::as_bytes) {
        None | Some(b"false") => false,
        Some(b"true") => true,
        Some(_) => {
            return Err(HttpError::BadRequest("X-Existing-Copy is `true` or `false`".into()));
        }
    };
    let listed = headers.get(LISTED_RECORD).and_then(|id| id.to_str().ok()?.parse().ok());
    let response_form = representation.response_form();
    let request = MarkRequest {
        id,
        image,
        recipient,
        title,
        options,
        response_form,
        by,
        wants_existing,
        listed,
    };
    let MarkResult { receipt, existed, file, robustness, checks, warnings, memory } =
        service.mark(request).await?;
    let media_type = sniff_mime(&file);
    let own_name = |name: String| match receipt.record.parents() {
        [] => name,
        _ => without_recipient(&name, receipt.record.cover_sha256, None),
    };
    let (path, file_name) = (path.map(own_name), file_name.map(own_name));
    if as_json {
        let body = MarkResponse {
            record: receipt.record.into(),
            durability: Durability::Quorum,
            replayed: receipt.replayed,
            existed,
            media_type: media_type.to_owned(),
            robustness,
            checks,
            warnings,
            file_names: path.map(|path| CopyNames {
                plain: delivered_name(&path, media_type),
                with_recipient: safe_name.copy_name(&path, media_type),
            }),
            image_b64: String::new(),
        };
        let json = move || reply::json_with_base64(&body, "image_b64", &file);
        return Ok(vary(reply::json_with_guard(service.blocking(json).await, memory)));
    }
    let mut response = reply::bytes(StatusCode::OK, media_type, reply::with_guard(file, memory));
    let record = &receipt.record;
    record_headers(&mut response, &service, &record.id, record.stego_sha256, Some(&receipt));
    reply::header(&mut response, "x-robustness", robustness);
    warning_header(&mut response, &warnings);
    if let Some(name) = path.or(file_name) {
        let name = safe_name.copy_name(&name, media_type);
        reply::header(&mut response, "content-disposition", attachment(&name));
    }
    Ok(vary(response))
}

/// The query of a trace.
#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct TraceQuery {
    #[serde(default)]
    #[param(default = Consistency::default)]
    consistency: Consistency,
    /// True to use none of the node's references. That is faster, but misses small or heavily
    /// edited leaks, and skips the check for forgeries.
    #[serde(default)]
    #[param(default = false)]
    blind: bool,
}

impl TraceQuery {
    fn request(self, image: Bytes, originals: Vec<Bytes>) -> TraceRequest {
        TraceRequest { image, originals, is_blind: self.blind, consistency: self.consistency }
    }
}

/// Finds the recipients of an image.
///
/// Locates recorded images in the file, and scores all their copies. `records` holds exactly those
/// who are named. `leads` holds what is not proved, with the next step. A watermark survives
/// scaling, cropping, rotation, recompression and screenshots.
///
/// Every node uses the cluster's references of the marked images. If one is missing, add the
/// original. All members then keep its reference:
/// `curl --noproxy '*' --oauth2-bearer $TOKEN -F file=@leaked.png -F original=@photo.jpg
/// 127.0.0.1:8081/api/v1/trace`.
/// The node responds with 422 `unknown_original` if no copy was marked from any of the originals.
///
/// Without originals, the body may also be the image itself instead of a form.
///
/// The search is linearizable by default. With `consistency=stale` it reads only this node's
/// records, and also works in solo mode.
#[utoipa::path(
    post, path = "/api/v1/trace", tag = "Images", params(TraceQuery),
    request_body(content = inline(TraceForm), content_type = "multipart/form-data"),
    responses(
        (status = 200, description = "The verdict, with its evidence.", body = TraceResponse),
        (status = 422),
    ),
)]
pub async fn trace(service: Service, query: TraceQuery, upload: Upload) -> HttpResult {
    let (image, originals) = if upload.boundary().is_some() {
        let mut fields = filters::read_form::<TraceForm>(&service, upload).await?;
        (fields.required("file")?, fields.files("original")?)
    } else {
        (upload.read(&service, service.body_bytes_max()).await?, Vec::new())
    };
    Ok(reply::ok(&service.trace(query.request(image, originals)).await?))
}

/// Traces an image, and returns the evidence as a self-contained web page.
///
/// The page is that of `stegcluster trace --report`. It has the recipients' names, and a small
/// version of each original in the request that the image shows. It never shows a reference.
#[utoipa::path(
    post, path = "/api/v1/report", tag = "Images", params(TraceQuery),
    request_body(content = inline(TraceForm), content_type = "multipart/form-data"),
    responses(
        (status = 200, description = "The report.", content((String = "text/html"))),
        (status = 422),
    ),
)]
pub async fn report(service: Service, query: TraceQuery, mut fields: Fields) -> HttpResult {
    let name = fields.file_name("file").and_then(|name| Title::from_file_name(&name));
    let name = name.map_or_else(|| "an image".to_owned(), String::from);
    let image = fields.required("file")?;
    let originals = fields.files("original")?;
    let (page, memory) = service.report(query.request(image, originals), name).await?;
    let page = reply::with_guard(page.into(), memory);
    let mut response = reply::bytes(StatusCode::OK, "text/html; charset=utf-8", page);
    // The page has text from the client, so browsers must not show it under our origin.
    reply::header(&mut response, "content-disposition", attachment("report.html"));
    Ok(response)
}

/// Returns the `pixel_digest` that the copies of an image have in their records.
#[utoipa::path(
    post, path = "/api/pixel-digest", tag = "Internal",
    request_body(content = inline(ImageForm), content_type = "multipart/form-data"),
    responses((status = 200, description = "The digest.", body = Digest)),
)]
pub async fn pixel_digest(service: Service, mut fields: Fields) -> HttpResult {
    Ok(reply::ok(&service.identify(fields.required("file")?).await?))
}

/// Returns the capacity of the default cover.
#[utoipa::path(
    get, path = "/api/v1/capacity", tag = "Images", params(CapacityQuery),
    responses((status = 200, description = "The capacity by method.", body = CapacityResponse)),
)]
pub async fn default_capacity(service: Service, query: CapacityQuery) -> HttpResult {
    let CapacityQuery { method, bits, encrypted, robust } = query;
    let mut response = service.default_capacity(method, bits, encrypted).await?;
    if robust {
        response.robust = Some(service.default_robust_capacity().await?);
    }
    Ok(reply::ok(&response))
}

/// Returns the capacity of a cover.
#[utoipa::path(
    post, path = "/api/v1/capacity", tag = "Images",
    request_body(content = inline(CapacityForm), content_type = "multipart/form-data"),
    responses((status = 200, description = "The capacity by method.", body = CapacityResponse)),
)]
pub async fn capacity(service: Service, mut fields: Fields) -> HttpResult {
    let cover = fields.required("cover")?;
    let method = fields.parsed("method")?;
    let bits = fields.parsed("bits")?;
    let encrypted = fields.flag("encrypted")?.unwrap_or(false);
    let mut robust = None;
    if fields.flag("robust")?.unwrap_or(false) {
        robust = Some(service.robust_capacity(cover.clone()).await?);
    }
    let response = service.capacity(cover, method, bits, encrypted).await?;
    Ok(reply::ok(&CapacityResponse { robust, ..response }))
}

/// Compares an image with its cover.
///
/// The node decodes both images itself, because JPEG decoders differ slightly in their output.
///
/// Each pixel of the result is the largest change of its colour samples, at most 255.
#[utoipa::path(
    post, path = "/api/compare", tag = "Internal",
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
pub async fn compare(service: Service, mut fields: Fields) -> HttpResult {
    let image = fields.required("file")?;
    let cover = fields.file("cover")?;
    let (changes, memory) = service.compare(cover, image).await?;
    let mismatch = "the image and the cover differ in size or channels";
    let changes = changes.ok_or_else(|| HttpError::BadRequest(mismatch.into()))?;
    let map = reply::with_guard(changes.map, memory);
    let mut response = reply::bytes(StatusCode::OK, "image/png", map);
    reply::header(&mut response, "x-changed-samples", changes.samples);
    if let Some(psnr_db) = changes.psnr_db {
        reply::header(&mut response, "x-psnr-db", format!("{psnr_db:.3}"));
    }
    Ok(response)
}

/// Commits a record without an image.
///
/// Benchmarks and drills use this route with `X-Test-Run`. Without that header, a client on
/// another machine needs a token. The request's body is ignored.
#[utoipa::path(
    post, path = "/api/commit", tag = "Internal", params(WriteOptions),
    responses(
        (status = 200, description = "The record, after it was acknowledged.",
            body = CommitResponse),
        (status = 409),
    ),
)]
pub async fn commit(service: Service, options: WriteOptions) -> HttpResult {
    let is_remote = matches!(service.requester(), Requester::Visitor { .. });
    if options.test_run.is_none() && is_remote && service.clearance() == Clearance::Visitor {
        return Err(HttpError::OnlyTestRecords);
    }
    let Receipt { record, replayed } =
        service.commit(options.id, options.by, options.test_run).await?;
    Ok(reply::ok(&CommitResponse { record: record.into(), replayed }))
}

/// Returns a built-in test image.
#[utoipa::path(
    get, path = "/api/dataset/{index}", tag = "Internal", params(("index" = u8, Path, maximum = 49)),
    responses((status = 200, description = "The image.", content((Binary = "image/png")))),
)]
pub async fn dataset(index: String, service: Service) -> HttpResult {
    let png = service.dataset(&index).await?;
    Ok(reply::bytes(StatusCode::OK, "image/png", png))
}
