//! The routes of the client port, as warp filters. Each one matches a path and its methods, takes
//! the handler's arguments from the [`Call`] from left to right, and runs the handler.
//!
//! All routes have one type of filter, because each further type takes long to compile.

use std::future::ready;
use std::sync::{Arc, LazyLock};

use futures_util::future::{BoxFuture, FutureExt as _};
use http::Method;
use stegcluster_platform::clock;
use warp::filters::BoxedFilter;
use warp::{Filter, Rejection, path};

use super::error::HttpError;
use super::filters::{AuthorizedRequest, Call, allow, call};
use super::forms::{
    BatchForm, CapacityForm, CompareForm, DeliveryImageForm, EmbedForm, ExtractForm, ImageForm,
    MarkForm, RecipientsForm, TraceForm,
};
use super::images::{capacity, commit, compare, default_capacity, embed, extract, mark, trace};
use super::reply::Response;
use super::test_runs::{end_test_run, test_record, test_records};
use super::{
    HttpResult, NO_ROUTE, admin, cluster, dashboard, delivery, events, images, keys, openapi,
    program, records, references,
};

const GET: &str = "GET";
const GET_OR_HEAD: &str = "GET, HEAD";
const POST: &str = "POST";

/// A handler, which also gets the segments of the path that stand for a `*`.
type Handler = Arc<dyn Fn(Vec<String>, Call) -> BoxFuture<'static, HttpResult> + Send + Sync>;

/// A filter that yields a metrics label and a handler's result. Rejects only on a path mismatch.
type Route = BoxedFilter<((&'static str, HttpResult),)>;

/// The router for all authorized requests.
pub static ROUTES: LazyLock<BoxedFilter<(Response,)>> = LazyLock::new(|| {
    let not_found = warp::any().map(|| (NO_ROUTE, Err(HttpError::NoSuchPath))).boxed();
    let routes = all().rfold(not_found, |later, route| route.or(later).unify().boxed());
    let finish = |started, AuthorizedRequest { connection, .. }, (route, result)| {
        connection.context.finish(route, result, started)
    };
    warp::any().map(clock::now).and(warp::ext::get()).and(routes).map(finish).boxed()
});

/// Returns one route for each path, in the order in which warp tries them.
pub fn all() -> impl DoubleEndedIterator<Item = Route> {
    [image_routes(), ledger_routes(), node_routes(), admin_routes()].into_iter().flatten()
}

fn image_routes() -> Vec<Route> {
    vec![
        route("api_commit", POST, "api/commit", async |[], call| {
            commit(call.service()?, call.write_options()?).await
        }),
        route("api_embed", POST, "api/v1/embed", async |[], call| {
            embed(
                call.service()?,
                call.write_options()?,
                &call.headers,
                call.form::<EmbedForm>().await?,
            )
            .await
        }),
        route("api_extract", POST, "api/v1/extract", async |[], call| {
            extract(call.service()?, &call.headers, call.form::<ExtractForm>().await?).await
        }),
        route("api_mark", POST, "api/v1/mark", async |[], call| {
            mark(
                call.service()?,
                call.write_options()?,
                &call.headers,
                call.form::<MarkForm>().await?,
            )
            .await
        }),
        route("api_trace", POST, "api/v1/trace", async |[], call| {
            trace(call.service()?, call.query()?, call.upload()).await
        }),
        route("api_report", POST, "api/v1/report", async |[], call| {
            images::report(call.service()?, call.query()?, call.form::<TraceForm>().await?).await
        }),
        route("api_recipients", POST, "api/recipients", async |[], call| {
            delivery::recipients(call.service()?, call.form::<RecipientsForm>().await?).await
        }),
        route("api_delivery", POST, "api/delivery/files", async |[], call| {
            delivery::files(call.service()?, call.form::<BatchForm>().await?).await
        }),
        route("api_delivery", POST, "api/delivery/image", async |[], call| {
            delivery::image(call.service()?, call.form::<DeliveryImageForm>().await?).await
        }),
        route("api_delivery", POST, "api/delivery/plan", async |[], call| {
            delivery::plan(call.service()?, call.form::<BatchForm>().await?).await
        }),
        route("api_capacity", "GET, POST", "api/v1/capacity", async |[], call| {
            if call.method == Method::GET {
                default_capacity(call.service()?, call.query()?).await
            } else {
                capacity(call.service()?, call.form::<CapacityForm>().await?).await
            }
        }),
        route("api_pixel_digest", POST, "api/pixel-digest", async |[], call| {
            images::pixel_digest(call.service()?, call.form::<ImageForm>().await?).await
        }),
        route("api_references", POST, "api/references", async |[], call| {
            references::add_reference(
                call.service()?,
                call.query()?,
                call.form::<ImageForm>().await?,
            )
            .await
        }),
        route("api_references", POST, "api/references/missing", async |[], call| {
            references::missing_references(call.service()?, call.query()?, call.json().await?).await
        }),
        route("api_compare", POST, "api/compare", async |[], call| {
            compare(call.service()?, call.form::<CompareForm>().await?).await
        }),
        route("api_dataset", GET, "api/dataset/*", async |[name], call| {
            images::dataset(name, call.service()?).await
        }),
    ]
}

fn ledger_routes() -> Vec<Route> {
    vec![
        route("api_keys", GET, "api/keys", async |[], call| {
            keys::list_for_readers(call.service()?, call.query()?).await
        }),
        route("api_records", GET, "api/v1/records", async |[], call| {
            records::page(call.service()?, call.query()?).await
        }),
        route("api_records", GET, "api/last-backup", async |[], call| {
            records::last_backup(call.service()?).await
        }),
        route("api_record", GET, "api/v1/records/*", async |[id], call| {
            records::record(id, call.service()?, call.query()?).await
        }),
        route("test_run", GET, "api/test-runs/*/records", async |[run], call| {
            test_records(run, call.service()?, call.query()?).await
        }),
        route("test_run", GET, "api/test-runs/*/records/*", async |[run, id], call| {
            test_record(run, id, call.service()?).await
        }),
        route("test_run", POST, "api/test-runs/*/end", async |[run], call| {
            end_test_run(run, call.service()?).await
        }),
    ]
}

fn node_routes() -> Vec<Route> {
    vec![
        route("events", GET_OR_HEAD, "cluster/events", async |[], call| {
            let service = call.service()?;
            let query = call.query()?;
            let permit = call.stream_permit()?;
            let AuthorizedRequest { connection, credential, .. } = call.authorized;
            events::events(service, call.headers, query, permit, connection, credential).await
        }),
        route("history", GET_OR_HEAD, "cluster/history", async |[], call| {
            cluster::history(call.service_even_if_paused(), call.query()?).await
        }),
        route("failover", GET_OR_HEAD, "cluster/failover", async |[], call| {
            cluster::failover(call.service_even_if_paused()).await
        }),
        route("node", GET_OR_HEAD, "cluster/node", async |[], call| {
            cluster::node(call.service_even_if_paused()).await
        }),
        route("program", GET, "cluster/program", async |[], call| {
            program::program(call.service()?, call.stream_permit()?).await
        }),
        route("status", GET_OR_HEAD, "api/v1/status", async |[], call| {
            cluster::status(call.service_even_if_paused()).await
        }),
        route("healthz", GET_OR_HEAD, "healthz", async |[], call| {
            cluster::healthz(
                call.service_even_if_paused(),
                call.query()?,
                call.authorized.connection,
            )
            .await
        }),
        route("readyz", GET_OR_HEAD, "readyz", async |[], call| {
            cluster::readyz(call.service()?, call.query()?).await
        }),
        route("leaderz", GET_OR_HEAD, "leaderz", async |[], call| {
            cluster::leaderz(call.service()?).await
        }),
        route("metrics", GET_OR_HEAD, "metrics", async |[], call| {
            cluster::metrics(call.service_even_if_paused()).await
        }),
        route("dashboard", GET_OR_HEAD, "", async |[], call| {
            dashboard::index(call.service()?, call.headers).await
        }),
        route("dashboard", GET_OR_HEAD, "page/*", async |[name], call| {
            dashboard::file(name, call.service()?, call.headers).await
        }),
        route("dashboard", GET_OR_HEAD, "openapi.json", async |[], call| {
            openapi::openapi(call.service()?, &call.headers, call.query()?).await
        }),
    ]
}

fn admin_routes() -> Vec<Route> {
    vec![
        route("ledger", GET, "admin/backup", async |[], call| {
            let query = call.query()?;
            let permit = call.stream_permit()?;
            let AuthorizedRequest { service, connection, by, .. } = call.authorized;
            records::export(service, connection, by, call.headers, query, permit).await
        }),
        route("admin", POST, "admin/backup/restore", async |[], call| {
            admin::records(call.admin(), call.upload()).await
        }),
        route("admin", POST, "admin/backup/references", async |[], call| {
            admin::references(call.admin(), call.query()?, call.upload()).await
        }),
        route("admin", POST, "admin/backup/saved", async |[], call| {
            admin::backup_saved(call.admin(), call.json().await?).await
        }),
        route("admin", POST, "admin/faults", async |[], call| {
            admin::fail(call.admin(), call.json().await?).await
        }),
        route("admin", POST, "admin/faults/end", async |[], call| {
            admin::restore(call.admin(), call.optional_json().await?).await
        }),
        route("admin", POST, "admin/forget", async |[], call| {
            admin::forget(call.admin(), call.json().await?).await
        }),
        route("admin", POST, "admin/invite", async |[], call| {
            admin::invite(call.admin(), call.json().await?).await
        }),
        route("admin", GET, "admin/keys", async |[], call| {
            keys::list(call.service_even_if_paused(), call.query()?).await
        }),
        route("admin", POST, "admin/keys/restore", async |[], call| {
            admin::watermark_keys(call.admin(), call.upload()).await
        }),
        route("admin", POST, "admin/keys/rotate", async |[], call| {
            keys::rotate(call.admin(), call.optional_json().await?).await
        }),
        route("admin", POST, "admin/members", async |[], call| {
            admin::members(call.admin(), call.json().await?).await
        }),
        route("admin", POST, "admin/transfer-leader", async |[], call| {
            admin::transfer_leader(call.admin(), call.optional_json().await?).await
        }),
    ]
}

/// Runs `handler` for the paths that match `pattern`, with the segment for each `*` in it.
fn route<const SEGMENTS: usize, F>(
    label: &'static str,
    methods: &'static str,
    pattern: &'static str,
    handler: impl Fn([String; SEGMENTS], Call) -> F + Send + Sync + 'static,
) -> Route
where
    F: Future<Output = HttpResult> + Send + 'static,
{
    assert_eq!(pattern.matches('*').count(), SEGMENTS, "the handler of {pattern}");
    let handler = move |segments: Vec<String>, call| {
        handler(segments.try_into().expect("their number was checked"), call).boxed()
    };
    labelled(label, whole_path(pattern).and(allow(methods)).and(call()).boxed(), Arc::new(handler))
}

/// Matches `pattern`, and extracts the segment for each `*` in it.
fn whole_path(pattern: &'static str) -> BoxedFilter<(Vec<String>,)> {
    let mut filter = warp::any().map(Vec::new).boxed();
    for segment in pattern.split_terminator('/') {
        filter = if segment == "*" {
            filter.and(path::param()).map(|earlier, next| [earlier, vec![next]].concat()).boxed()
        } else {
            filter.and(path(segment)).boxed()
        };
    }
    filter.and(path::end()).boxed()
}

/// Labels the result of `handler`. Converts the rejection of a method into a result, so that warp
/// tries no other route once the path has matched. Unlike [`route`], it is compiled only once.
fn labelled(
    label: &'static str,
    arguments: BoxedFilter<(Vec<String>, Call)>,
    handler: Handler,
) -> Route {
    arguments
        .then(move |segments, call| handler(segments, call))
        .map(move |result| (label, result))
        .or_else(|rejection: Rejection| {
            let error = rejection.find::<HttpError>().cloned();
            ready(error.map(|error| ((NO_ROUTE, Err(error)),)).ok_or(rejection))
        })
        .boxed()
}
