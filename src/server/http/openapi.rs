//! Generates the OpenAPI description from the handlers' annotations and the types in `api`.
//! [`description`] then adds the security requirements and the common error responses, and
//! rewrites what generators of clients cannot read.

use std::io::Read;
use std::sync::LazyLock;

use http::{HeaderMap, Method};
use itertools::Itertools as _;
use serde::Deserialize;
use serde_json::{Value, json};
use stegcluster_api::cluster::TrafficReport;
use stegcluster_api::problem::{Code, Problem};
use stegcluster_cluster::observe::events::Event;
use stegcluster_platform::auth::access::Role;
use utoipa::{IntoParams, OpenApi, ToSchema};

use super::dashboard::{self, Asset};
use super::error::{CHALLENGE, HttpError};
use super::forms::Binary;
use super::{
    HttpResult, admin, auth, cluster, delivery, events, images, keys, origin, program, records,
    references, test_runs,
};
use crate::service::Service;

#[derive(OpenApi)]
#[openapi(
    info(title = "stegcluster",
        description = "Watermarks images, embeds files in images, and keeps a replicated ledger of \
        the results. A route with several representations responds with JSON, unless `Accept` \
        prefers raw bytes. The body of an error is a `Problem`. An unknown path gets 404. \
        An unsupported method gets 405, and `Allow` lists the supported ones. A node that was \
        paused on purpose responds with 503, except on `/admin`, `/healthz`, `/metrics`, \
        `/cluster/node` and `/api/v1/status`. Invalid HTTP and contradictory lengths get 400, and \
        a head of more than 16 KiB or 100 fields gets 431. Both have no body, and close the \
        connection. If too many connections are open, a new one gets 503, or 429 if its address \
        has too many. Any request may have the header `X-Request-Id`. If the request fails, the \
        node logs it under that id. Any request may also have the header `X-Cluster-Id`, with the \
        `cluster_uuid` of the status. A node of another cluster then responds with 421, before it \
        reads the body."),
    servers((url = ".")),
    tags(
        (name = "Images", description = "Embed, extract, mark, trace and measure."),
        (name = "Ledger", description = "The ledger's records."),
        (name = "Cluster", description = "The state of the cluster and its nodes."),
        (name = "Health", description = "For load balancers and monitoring."),
        (name = "Admin", description = "Always needs a token."),
        (name = "Dashboard", description = "The dashboard and this description."),
        (name = "Internal", description = "For our own commands and the dashboard. Any release may change these."),
    ),
    paths(
        images::embed, images::extract, images::mark, images::trace, images::report,
        delivery::recipients, delivery::files, delivery::image, delivery::plan,
        images::pixel_digest, references::add_reference,
        references::missing_references, images::default_capacity,
        images::capacity, images::compare, images::commit, images::dataset,
        records::page, records::record, records::export, records::last_backup, events::events,
        cluster::status, cluster::node, cluster::history, cluster::failover, program::program,
        cluster::healthz, cluster::readyz, cluster::leaderz,
        cluster::metrics, admin::fail, admin::restore, admin::forget, admin::members,
        admin::invite, admin::transfer_leader, admin::records, admin::watermark_keys,
        admin::references, admin::backup_saved, keys::list, keys::list_for_readers, keys::rotate,
        dashboard::index, dashboard::file, openapi,
        test_runs::test_records, test_runs::test_record, test_runs::end_test_run,
    ),
    components(schemas(Problem, Event, TrafficReport)),
)]
struct ApiDoc;

const INTERNAL_TAG: &str = "Internal";
const TOKEN: &str = "A token from the file given with `--tokens`. Without such a file, admin routes \
    and the routes with `x-private` take the token in `admin.token` in the node's data directory, \
    and only from the node's own machine. With `--open`, they serve any machine, and only admin \
    routes need the token. `x-role` is the role that a route needs: `monitor`, `read`, `embed` or \
    `admin`. Each role includes the previous ones.";

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct DescriptionQuery {
    /// Also describe the internal routes, which any release may change.
    #[serde(default)]
    internal: bool,
}

/// Returns this description.
#[utoipa::path(
    method(get, head), path = "/openapi.json", tag = "Dashboard", params(DescriptionQuery),
    responses((status = 200, description = "OpenAPI 3.1.", body = Object), (status = 304)),
)]
pub async fn openapi(service: Service, headers: &HeaderMap, query: DescriptionQuery) -> HttpResult {
    static FULL_GZIP: LazyLock<Vec<u8>> = LazyLock::new(|| gzip(&description()));
    static FULL: LazyLock<Asset> = LazyLock::new(|| Asset::new("openapi.json", &FULL_GZIP));
    static PUBLIC_GZIP: LazyLock<Vec<u8>> = LazyLock::new(|| gzip(&public_description()));
    static PUBLIC: LazyLock<Asset> = LazyLock::new(|| Asset::new("openapi.json", &PUBLIC_GZIP));
    let file: &Asset = if query.internal { &FULL } else { &PUBLIC };
    let policy = origin::content_security_policy(service.scheme());
    dashboard::serve(file, &dashboard::etag(std::slice::from_ref(file)), headers, policy)
}

fn gzip(description: &Value) -> Vec<u8> {
    let text = format!("{description:#}");
    let mut gzip = Vec::new();
    let mut encoder = flate2::read::GzEncoder::new(text.as_bytes(), Default::default());
    encoder.read_to_end(&mut gzip).expect("reading from memory cannot fail");
    gzip
}

/// Returns the description without the internal routes, and without the schemas that only they use.
pub fn public_description() -> Value {
    let mut api = description();
    if let Some(tags) = api["tags"].as_array_mut() {
        tags.retain(|tag| tag["name"] != INTERNAL_TAG);
    }
    if let Some(paths) = api["paths"].as_object_mut() {
        paths.retain(|_, path| {
            entries(path).all(|(_, operation)| operation["tags"][0] != INTERNAL_TAG)
        });
    }
    let schemas = api["components"]["schemas"].take();
    let mut used = json!({});
    // The event stream is text, so only its description names these.
    let mut wanted = vec![Event::name().into_owned(), TrafficReport::name().into_owned()];
    collect_schema_names(&api, &mut wanted);
    while let Some(name) = wanted.pop() {
        if used.get(&name).is_none() {
            collect_schema_names(&schemas[&name], &mut wanted);
            used[&name] = schemas[&name].clone();
        }
    }
    api["components"]["schemas"] = used;
    api
}

/// Adds the name of each schema that `value` refers to.
fn collect_schema_names(value: &Value, names: &mut Vec<String>) {
    match value {
        Value::String(text) => {
            names.extend(text.strip_prefix("#/components/schemas/").map(str::to_owned))
        }
        Value::Array(items) => items.iter().for_each(|item| collect_schema_names(item, names)),
        Value::Object(fields) => {
            fields.values().for_each(|field| collect_schema_names(field, names))
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

/// Returns the description of all routes as JSON.
pub fn description() -> Value {
    let mut api = json!(ApiDoc::openapi());
    for (path, operations) in entries(&mut api["paths"]) {
        for (method, operation) in entries(operations) {
            let method = method.to_uppercase().parse().expect("paths contain only methods");
            complete(operation, &method, path);
        }
    }
    api["components"]["responses"] = shared_responses();
    api["components"]["securitySchemes"]["token"] =
        json!({ "type": "http", "scheme": "bearer", "description": TOKEN });
    forbid_optional_nulls(&mut api);
    replace_tuples(&mut api);
    merge_event_kinds(&mut api["components"]["schemas"]);
    api
}

fn entries(object: &mut Value) -> impl Iterator<Item = (&String, &mut Value)> {
    object.as_object_mut().into_iter().flatten()
}

/// Adds the security requirement and error responses that an operation's path and inputs imply.
/// Every response other than 200 becomes a reference to [`shared_responses`].
fn complete(operation: &mut Value, method: &Method, path: &str) {
    let role = auth::required_role(method, path);
    if let Some(role) = role {
        operation["security"] = json!([{}, { "token": [] }]);
        operation["x-role"] = json!(role);
        if role < Role::Admin && auth::is_private(path) {
            operation["x-private"] = true.into();
        }
    }
    let form = operation.pointer_mut("/requestBody/content/multipart~1form-data/schema");
    let has_form = form.is_some();
    if let Some(form) = form {
        form["additionalProperties"] = false.into();
    }
    // An optional body may be absent, but not null.
    if let Some(body) = operation.pointer_mut("/requestBody/content/application~1json/schema")
        && body["oneOf"][1]["type"] == "null"
    {
        *body = body["oneOf"][0].take();
    }
    let rules: [(bool, &[u16]); _] = [
        (role.is_some(), &[401, 403, 421, 429]),
        (operation.get("parameters").is_some(), &[400, 414]),
        (operation.get("requestBody").is_some(), &[400, 408, 413]),
        (has_form, &[415]),
        (path.contains('{'), &[404]),
        (path.starts_with("/api/") && path != "/api/v1/status", &[500]),
        (!["/cluster/node", "/cluster/history", "/api/v1/status"].contains(&path), &[503]),
    ];
    let responses = &mut operation["responses"];
    for status in rules.iter().filter(|(applies, _)| *applies).flat_map(|(_, statuses)| *statuses) {
        responses[status.to_string()] = Value::Null;
    }
    for (status, response) in entries(responses).filter(|(status, _)| *status != "200") {
        *response = json!({ "$ref": format!("#/components/responses/{status}") });
    }
    describe_as_bytes(&mut responses["200"]);
    if method == Method::HEAD {
        responses["200"] = json!({ "description": "The headers of the same GET request." });
        let id = &mut operation["operationId"];
        *id = format!("{}_head", id.as_str().unwrap_or_default()).into();
    }
}

/// Adds `application/octet-stream` to a response that is neither JSON nor text. Generators do not
/// know other binary media types, and would discard the body.
fn describe_as_bytes(response: &mut Value) {
    let Some(content) = response.get_mut("content") else { return };
    let is_known = |name: &str| name == "application/json" || name.starts_with("text/");
    if !entries(content).any(|(media_type, _)| is_known(media_type)) {
        content["application/octet-stream"]["schema"]["$ref"] =
            format!("#/components/schemas/{}", Binary::name()).into();
    }
}

/// Returns all responses other than 200, by status.
fn shared_responses() -> Value {
    use Code::*;
    let too_slow = format!("{}. Or {}", HttpError::BodyStalled, HttpError::BodyTooSlow);
    let too_long = HttpError::TargetTooLong.to_string();
    let errors: [(u16, &[Code], &str); _] = [
        (400, &[BadRequest], "the request is malformed, and the message names the wrong part"),
        (401, &[Unauthorized], "the token is missing or unknown"),
        (
            403,
            &[Forbidden],
            "a foreign web page, an insufficient role, or an address without this right",
        ),
        (404, &[NotFound], "there is no such record, image or file"),
        (408, &[RequestTimeout], &too_slow),
        (409, &[IdempotencyConflict], "the id belongs to another record"),
        (413, &[TooLarge, CoverTooSmall], "an input exceeds a limit, the memory or the capacity"),
        (414, &[TooLarge], &too_long),
        (415, &[NotAnImage], "the file is not a readable image"),
        (421, &[OtherCluster], "the node is not of the cluster in `X-Cluster-Id`"),
        (422, &[NoPayload, ImageTooSmall, CannotMark, UnknownOriginal], "the image is unsuitable"),
        (
            429,
            &[Busy],
            "this client has too many streams or connections, or has no token and may add no more records",
        ),
        (500, &[Internal], "a bug, or a disk that cannot be read"),
        (
            503,
            &[Busy, NotReady, Unavailable, NoQuorum, NotLeader, Faulted],
            "try another node, or retry later",
        ),
    ];
    let mut responses = json!({ "304": { "description": "`If-None-Match` has the current tag." } });
    for (status, codes, cause) in errors {
        let codes: Vec<_> = codes.iter().map(|code| format!("`{code}`")).collect();
        let response = &mut responses[status.to_string()];
        response["description"] = format!("{}: {cause}.", codes.join(" or ")).into();
        response["content"]["application/json"]["schema"]["$ref"] =
            format!("#/components/schemas/{}", Problem::name()).into();
        response["headers"]["X-Request-Id"] = json!({
            "description": "The id under which the node's log lists the request.",
            "schema": { "type": "string" },
        });
    }
    let seconds = json!({ "type": "integer", "minimum": 1 });
    for (status, header, schema) in [
        ("401", "WWW-Authenticate", json!({ "type": "string", "const": CHALLENGE })),
        ("429", "Retry-After", seconds.clone()),
        ("503", "Retry-After", seconds),
    ] {
        responses[status]["headers"][header]["schema"] = schema;
    }
    responses
}

/// Describes each tuple whose elements have one type as an array of fixed length. utoipa writes
/// `prefixItems` and `"items": false`, which most generators reject.
fn replace_tuples(value: &mut Value) {
    if let Some(elements) = value["prefixItems"].as_array().cloned()
        && let Ok(element) = elements.iter().all_equal_value()
        && let Some(schema) = value.as_object_mut()
    {
        schema.remove("prefixItems");
        schema.insert("items".into(), element.clone());
        schema.insert("minItems".into(), elements.len().into());
        schema.insert("maxItems".into(), elements.len().into());
    }
    value.as_array_mut().into_iter().flatten().for_each(replace_tuples);
    entries(value).for_each(|(_, child)| replace_tuples(child));
}

/// Describes an [`Event`] as one of several complete objects. utoipa writes it as `allOf` the
/// common fields and the `oneOf` of `EventKind`, and the Python generator drops such a schema.
fn merge_event_kinds(schemas: &mut Value) {
    let kinds = schemas.as_object_mut().and_then(|schemas| schemas.remove("EventKind"));
    let mut variants = kinds.expect("an event has a kind")["oneOf"].take();
    let event = &mut schemas["Event"];
    let mut common = event["allOf"][1].take();
    for variant in variants.as_array_mut().into_iter().flatten() {
        for (name, property) in entries(&mut common["properties"]) {
            variant["properties"][name] = property.clone();
        }
        let required = [&variant["required"], &common["required"]];
        variant["required"] =
            required.into_iter().filter_map(Value::as_array).flatten().cloned().collect();
    }
    *event = json!({ "description": event["description"], "oneOf": variants });
}

/// Removes `null` from the types of optional properties. utoipa makes every `Option` nullable, but
/// we omit `None` unless the field has `#[schema(required)]`.
fn forbid_optional_nulls(value: &mut Value) {
    let required = value["required"].as_array().cloned().unwrap_or_default();
    let properties = value.get_mut("properties").into_iter().flat_map(entries);
    for (_, property) in properties.filter(|(name, _)| !required.contains(&json!(name))) {
        if property["type"][1] == "null" {
            property["type"] = property["type"][0].take();
        } else if property["oneOf"][1]["type"] == "null" {
            *property = property["oneOf"][0].take();
        }
    }
    value.as_array_mut().into_iter().flatten().for_each(forbid_optional_nulls);
    entries(value).for_each(|(_, child)| forbid_optional_nulls(child));
}
