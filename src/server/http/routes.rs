//! The routes of the client port, as warp filters. Each one matches a path and its methods,
//! extracts the handler's arguments from left to right (see `filters`), and runs the handler.

use std::future::ready;
use std::sync::LazyLock;

use stegcluster_platform::clock;
use warp::filters::BoxedFilter;
use warp::{Filter, Rejection, path};

use super::error::HttpError;
use super::filters::{
    admin_request, allow, connection, form, headers, json, optional_json, query, service,
    stream_permit, unpaused_service, upload, write_options,
};
use super::forms::{
    BatchForm, CapacityForm, CompareForm, DeliveryImageForm, EmbedForm, ExtractForm, ImageForm,
    MarkForm, RecipientsForm, TraceForm,
};
use super::images::{capacity, commit, compare, default_capacity, embed, extract, mark, trace};
use super::reply::Response;
use super::test_runs::{end_test_run, test_record, test_records};
use super::{
    ClientService, HttpResult, NO_ROUTE, admin, cluster, dashboard, delivery, events, images, keys,
    openapi, program, records, references,
};

/// A filter that yields a metrics label and a handler's result. Rejects only on a path mismatch.
type Route = BoxedFilter<((&'static str, HttpResult),)>;

/// The router for all authorized requests.
pub static ROUTES: LazyLock<BoxedFilter<(Response,)>> = LazyLock::new(|| {
    let not_found = warp::any().map(|| (NO_ROUTE, Err(HttpError::NoSuchPath))).boxed();
    let routes = all().rfold(not_found, |later, route| route.or(later).unify().boxed());
    let finish = |started, connection: ClientService, (route, result)| {
        connection.context.finish(route, result, started)
    };
    warp::any().map(clock::now).and(connection()).and(routes).map(finish).boxed()
});

/// Returns one route for each path, in the order in which warp tries them.
pub fn all() -> impl DoubleEndedIterator<Item = Route> {
    api_routes().into_iter().chain(node_routes()).chain(admin_routes())
}

fn api_routes() -> Vec<Route> {
    let get = || allow("GET").and(unpaused_service()).boxed();
    let post = || allow("POST").and(unpaused_service()).boxed();
    let write = || post().and(write_options()).boxed();
    let embed = write().and(headers()).and(form::<EmbedForm>()).then(embed);
    let extract = post().and(headers()).and(form::<ExtractForm>()).then(extract);
    let mark = write().and(headers()).and(form::<MarkForm>()).then(mark);
    let trace = post().and(query()).and(upload()).then(trace);
    let report = post().and(query()).and(form::<TraceForm>()).then(images::report);
    let recipients = post().and(form::<RecipientsForm>()).then(delivery::recipients);
    let batch = || post().and(form::<BatchForm>()).boxed();
    let delivery_image = post().and(form::<DeliveryImageForm>()).then(delivery::image);
    let pixel_digest = post().and(form::<ImageForm>()).then(images::pixel_digest);
    let add_reference =
        post().and(query()).and(form::<ImageForm>()).then(references::add_reference);
    let missing = post().and(query()).and(json()).then(references::missing_references);
    let compare = post().and(form::<CompareForm>()).then(compare);
    let default_capacity = warp::get().and(unpaused_service()).and(query()).then(default_capacity);
    let capacity = warp::post().and(unpaused_service()).and(form::<CapacityForm>()).then(capacity);
    let capacity = allow("GET, POST").and(default_capacity.or(capacity).unify());
    let record = path!("api" / "v1" / "records" / String).and(get()).and(query());
    let run = || path!("api" / "test-runs" / String / ..).boxed();
    vec![
        route("api_commit", path!("api" / "commit").and(write()).then(commit)),
        route("api_embed", path!("api" / "v1" / "embed").and(embed)),
        route("api_extract", path!("api" / "v1" / "extract").and(extract)),
        route("api_mark", path!("api" / "v1" / "mark").and(mark)),
        route("api_trace", path!("api" / "v1" / "trace").and(trace)),
        route("api_report", path!("api" / "v1" / "report").and(report)),
        route("api_recipients", path!("api" / "recipients").and(recipients)),
        route(
            "api_delivery",
            path!("api" / "delivery" / "files").and(batch()).then(delivery::files),
        ),
        route("api_delivery", path!("api" / "delivery" / "image").and(delivery_image)),
        route("api_delivery", path!("api" / "delivery" / "plan").and(batch()).then(delivery::plan)),
        route("api_capacity", path!("api" / "v1" / "capacity").and(capacity)),
        route("api_pixel_digest", path!("api" / "pixel-digest").and(pixel_digest)),
        route("api_references", path!("api" / "references").and(add_reference)),
        route("api_references", path!("api" / "references" / "missing").and(missing)),
        route("api_compare", path!("api" / "compare").and(compare)),
        route("api_dataset", path!("api" / "dataset" / String).and(get()).then(images::dataset)),
        route(
            "api_keys",
            path!("api" / "keys").and(get()).and(query()).then(keys::list_for_readers),
        ),
        route(
            "api_records",
            path!("api" / "v1" / "records").and(get()).and(query()).then(records::page),
        ),
        route("api_records", path!("api" / "last-backup").and(get()).then(records::last_backup)),
        route("api_record", record.then(records::record)),
        route("test_run", run().and(path!("records")).and(get()).and(query()).then(test_records)),
        route("test_run", run().and(path!("records" / String)).and(get()).then(test_record)),
        route("test_run", run().and(path!("end")).and(post()).then(end_test_run)),
    ]
}

fn node_routes() -> Vec<Route> {
    let get = || allow("GET, HEAD").and(unpaused_service()).boxed();
    let even_if_paused = || allow("GET, HEAD").and(service()).boxed();
    let with_headers = || get().and(headers()).boxed();
    let events = with_headers()
        .and(query())
        .and(stream_permit())
        .and(connection())
        .and(warp::ext::get())
        .then(events::events);
    let program = allow("GET").and(unpaused_service()).and(stream_permit()).then(program::program);
    vec![
        route("events", path!("cluster" / "events").and(events)),
        route(
            "history",
            path!("cluster" / "history").and(even_if_paused()).and(query()).then(cluster::history),
        ),
        route(
            "failover",
            path!("cluster" / "failover").and(even_if_paused()).then(cluster::failover),
        ),
        route("node", path!("cluster" / "node").and(even_if_paused()).then(cluster::node)),
        route("program", path!("cluster" / "program").and(program)),
        route("status", path!("api" / "v1" / "status").and(even_if_paused()).then(cluster::status)),
        route(
            "healthz",
            path!("healthz")
                .and(even_if_paused())
                .and(query())
                .and(connection())
                .then(cluster::healthz),
        ),
        route("readyz", path!("readyz").and(get()).and(query()).then(cluster::readyz)),
        route("leaderz", path!("leaderz").and(get()).then(cluster::leaderz)),
        route("metrics", path!("metrics").and(even_if_paused()).then(cluster::metrics)),
        route("dashboard", path::end().and(with_headers()).then(dashboard::index)),
        route("dashboard", path!("page" / String).and(with_headers()).then(dashboard::file)),
        route(
            "dashboard",
            path!("openapi.json").and(with_headers()).and(query()).then(openapi::openapi),
        ),
    ]
}

fn admin_routes() -> Vec<Route> {
    let get = || allow("GET").and(service()).boxed();
    let post = || allow("POST").and(admin_request()).boxed();
    let under = |name: &'static str| path("admin").and(path(name)).boxed();
    let at = |name| under(name).and(path::end()).boxed();
    let below = |name, action: &'static str| under(name).and(path(action)).and(path::end()).boxed();
    let export = get().and(connection()).and(warp::ext::optional()).and(headers());
    let export = export.and(query()).and(stream_permit()).then(records::export);
    let references = post().and(query()).and(upload()).then(admin::references);
    vec![
        route("ledger", at("backup").and(export)),
        route("admin", below("backup", "restore").and(post()).and(upload()).then(admin::records)),
        route("admin", below("backup", "references").and(references)),
        route("admin", below("backup", "saved").and(post()).and(json()).then(admin::backup_saved)),
        route("admin", at("faults").and(post()).and(json()).then(admin::fail)),
        route(
            "admin",
            below("faults", "end").and(post()).and(optional_json()).then(admin::restore),
        ),
        route("admin", at("forget").and(post()).and(json()).then(admin::forget)),
        route("admin", at("invite").and(post()).and(json()).then(admin::invite)),
        route("admin", at("keys").and(get()).and(query()).then(keys::list)),
        route(
            "admin",
            below("keys", "restore").and(post()).and(upload()).then(admin::watermark_keys),
        ),
        route("admin", below("keys", "rotate").and(post()).and(optional_json()).then(keys::rotate)),
        route("admin", at("members").and(post()).and(json()).then(admin::members)),
        route(
            "admin",
            at("transfer-leader").and(post()).and(optional_json()).then(admin::transfer_leader),
        ),
    ]
}

/// Labels the result of `filter`. Converts [`HttpError`] rejections into results, so that warp
/// tries no other route once the path has matched.
fn route<F>(label: &'static str, filter: F) -> Route
where
    F: Filter<Extract = (HttpResult,), Error = Rejection> + Send + Sync + 'static,
{
    filter
        .map(move |result| (label, result))
        .or_else(move |rejection: Rejection| {
            ready(match rejection.find::<HttpError>().cloned() {
                Some(error @ HttpError::WrongMethod { .. }) => Ok(((NO_ROUTE, Err(error)),)),
                Some(error) => Ok(((label, Err(error)),)),
                None => Err(rejection),
            })
        })
        .boxed()
}
