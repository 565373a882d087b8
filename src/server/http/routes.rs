//! The routes of the client port, as warp filters. Each one matches a path and its methods,
//! extracts the handler's arguments from left to right (see `filters`), and runs the handler.
//!
//! Each new type of filter takes long to compile, the more so the deeper it is. So all paths have
//! one boxed type, unlike those of `warp::path!`, and so have all handlers.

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
    let capacity = allow("GET, POST").and(default_capacity.boxed().or(capacity.boxed()).unify());
    let get_item = || path!(String).and(get()).boxed();
    let record = get_item().and(query()).then(records::record);
    let run = || path::param::<String>();
    let test_records = run().and(at("records")).and(get()).and(query()).then(test_records);
    let test_record = run().and(under("records")).and(get_item()).then(test_record);
    let end_test_run = run().and(at("end")).and(post()).then(end_test_run);
    vec![
        route("api_commit", at("api/commit"), write().then(commit)),
        route("api_embed", at("api/v1/embed"), embed),
        route("api_extract", at("api/v1/extract"), extract),
        route("api_mark", at("api/v1/mark"), mark),
        route("api_trace", at("api/v1/trace"), trace),
        route("api_report", at("api/v1/report"), report),
        route("api_recipients", at("api/recipients"), recipients),
        route("api_delivery", at("api/delivery/files"), batch().then(delivery::files)),
        route("api_delivery", at("api/delivery/image"), delivery_image),
        route("api_delivery", at("api/delivery/plan"), batch().then(delivery::plan)),
        route("api_capacity", at("api/v1/capacity"), capacity),
        route("api_pixel_digest", at("api/pixel-digest"), pixel_digest),
        route("api_references", at("api/references"), add_reference),
        route("api_references", at("api/references/missing"), missing),
        route("api_compare", at("api/compare"), compare),
        route("api_dataset", under("api/dataset"), get_item().then(images::dataset)),
        route("api_keys", at("api/keys"), get().and(query()).then(keys::list_for_readers)),
        route("api_records", at("api/v1/records"), get().and(query()).then(records::page)),
        route("api_records", at("api/last-backup"), get().then(records::last_backup)),
        route("api_record", under("api/v1/records"), record),
        route("test_run", under("api/test-runs"), test_records),
        route("test_run", under("api/test-runs"), test_record),
        route("test_run", under("api/test-runs"), end_test_run),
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
    let history = even_if_paused().and(query()).then(cluster::history);
    let program = allow("GET").and(unpaused_service()).and(stream_permit()).then(program::program);
    let healthz = even_if_paused().and(query()).and(connection()).then(cluster::healthz);
    vec![
        route("events", at("cluster/events"), events),
        route("history", at("cluster/history"), history),
        route("failover", at("cluster/failover"), even_if_paused().then(cluster::failover)),
        route("node", at("cluster/node"), even_if_paused().then(cluster::node)),
        route("program", at("cluster/program"), program),
        route("status", at("api/v1/status"), even_if_paused().then(cluster::status)),
        route("healthz", at("healthz"), healthz),
        route("readyz", at("readyz"), get().and(query()).then(cluster::readyz)),
        route("leaderz", at("leaderz"), get().then(cluster::leaderz)),
        route("metrics", at("metrics"), even_if_paused().then(cluster::metrics)),
        route("dashboard", path::end().boxed(), with_headers().then(dashboard::index)),
        route("dashboard", under("page"), path!(String).and(with_headers()).then(dashboard::file)),
        route("dashboard", at("openapi.json"), with_headers().and(query()).then(openapi::openapi)),
    ]
}

fn admin_routes() -> Vec<Route> {
    let get = || allow("GET").and(service()).boxed();
    let post = || allow("POST").and(admin_request()).boxed();
    let export = get().and(connection()).and(warp::ext::optional()).and(headers());
    let export = export.and(query()).and(stream_permit()).then(records::export);
    let references = post().and(query()).and(upload()).then(admin::references);
    let restore_keys = post().and(upload()).then(admin::watermark_keys);
    let transfer_leader = post().and(optional_json()).then(admin::transfer_leader);
    vec![
        route("ledger", at("admin/backup"), export),
        route("admin", at("admin/backup/restore"), post().and(upload()).then(admin::records)),
        route("admin", at("admin/backup/references"), references),
        route("admin", at("admin/backup/saved"), post().and(json()).then(admin::backup_saved)),
        route("admin", at("admin/faults"), post().and(json()).then(admin::fail)),
        route("admin", at("admin/faults/end"), post().and(optional_json()).then(admin::restore)),
        route("admin", at("admin/forget"), post().and(json()).then(admin::forget)),
        route("admin", at("admin/invite"), post().and(json()).then(admin::invite)),
        route("admin", at("admin/keys"), get().and(query()).then(keys::list)),
        route("admin", at("admin/keys/restore"), restore_keys),
        route("admin", at("admin/keys/rotate"), post().and(optional_json()).then(keys::rotate)),
        route("admin", at("admin/members"), post().and(json()).then(admin::members)),
        route("admin", at("admin/transfer-leader"), transfer_leader),
    ]
}

/// Matches the next segments of the path, which `prefix` lists with slashes between them.
fn under(prefix: &'static str) -> BoxedFilter<()> {
    prefix.rsplit('/').fold(warp::any().boxed(), |later, segment| path(segment).and(later).boxed())
}

/// Like [`under`], but the path must end there.
fn at(rest: &'static str) -> BoxedFilter<()> {
    under(rest).and(path::end()).boxed()
}

/// Runs `handler` if `path` matches. After [`under`], the handler matches the rest of the path.
fn route<F>(label: &'static str, path: BoxedFilter<()>, handler: F) -> Route
where
    F: Filter<Extract = (HttpResult,), Error = Rejection> + Send + Sync + 'static,
{
    labelled(label, path.and(handler.boxed()).boxed())
}

/// Labels the result of `filter`. Converts [`HttpError`] rejections into results, so that warp
/// tries no other route once the path has matched.
fn labelled(label: &'static str, filter: BoxedFilter<(HttpResult,)>) -> Route {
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
