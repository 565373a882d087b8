//! Maps errors to HTTP statuses and error codes. All variants are matched without `_`, so that a
//! new error cannot become a 500 by accident.

use http::StatusCode;
use stegcluster_advice::machine::unreached_advice;
use stegcluster_api::cluster::{ClusterStatus, NodeCondition};
use stegcluster_api::ident::NodeName;
use stegcluster_api::limits;
use stegcluster_api::machine::is_unreached_by_majority;
use stegcluster_api::problem::{Code, CoverSize, Problem};
use stegcluster_cluster::store::StoreError;
use stegcluster_cluster::submit::SubmitError;
use stegcluster_imaging::ImageError;
use stegcluster_platform::auth::access::Role;
use stegcluster_platform::net::conn_limit::ConnLimitError;
use stegcluster_platform::step::Step;
use stegcluster_stego::StegoError;
use stegcluster_watermark::WatermarkError;

use super::reply::Failure;
use super::reply::{self, Response};
use crate::scheduler::SchedulerError;
use crate::service::admin::AdminError;
use crate::service::{NotReady, ProgramError, ServiceError};

/// `WWW-Authenticate` of every 401 (RFC 6750, section 3).
pub const CHALLENGE: &str = "Bearer realm=\"stegcluster\"";

/// The shortest `Retry-After` of a 429 or 503, in seconds.
const RETRY_AFTER_S: u64 = 1;

/// The reader was requested from a build that lacks it.
#[derive(Debug, Clone, thiserror::Error)]
#[error(
    "this build of stegcluster lacks the reader; in the source directory, `make install` builds one that \
     has it, and `make reader` builds only the page"
)]
pub struct NoReader;

/// Why a request failed.
#[derive(Debug, Clone, thiserror::Error)]
pub enum HttpError {
    #[error(transparent)]
    Service(#[from] ServiceError),
    /// The request is malformed. The message names the invalid part.
    #[error("{0}")]
    BadRequest(String),
    #[error("the request body is larger than {bytes_max} bytes")]
    BodyTooLarge { bytes_max: u64 },
    #[error(
        "no part of the upload has arrived for {} s; check the network, and send it again",
        limits::STALL_TIMEOUT.as_secs()
    )]
    BodyStalled,
    #[error(
        "the upload took more than {} minutes; send a smaller file, or use a faster network",
        limits::TRANSFER_TIMEOUT.as_secs() / 60
    )]
    BodyTooSlow,
    #[error("the body was truncated")]
    BodyTruncated,
    #[error("the path and query have more than {} bytes", limits::TARGET_BYTES_MAX)]
    TargetTooLong,
    /// Too many streams are open.
    #[error("{}", match .0 {
        ConnLimitError::Total => "this node has too many open streams, such as those of \
            dashboards; try again shortly",
        ConnLimitError::PerClient => "too many streams are open from this address; close a tab of \
            the dashboard or another client first",
    })]
    TooManyStreams(ConnLimitError),
    #[error(
        "admin commands need the node's token; run the command on a member's machine, and without \
         --servers, {}",
        Step::ActAsAdmin
    )]
    NoAdminToken,
    #[error(
        "records, mark and trace need the node's token; run the command {}. Other clients send \
         the token from admin.token in the node's data directory, as `Authorization: Bearer \
         TOKEN`",
        Step::ActAsAdmin
    )]
    NoNodeToken,
    #[error(
        "this cluster is private: without --tokens or --open, a node lists records, marks and \
         traces only for its own machine, and not through a proxy; use your own node, without \
         --servers"
    )]
    Private,
    #[error(
        "this cluster is private: for another machine, this route makes only temporary test \
         records; add the header X-Test-Run, or use `stegcluster bench`"
    )]
    OnlyTestRecords,
    #[error("this route needs a token with the role {needed}: Authorization: Bearer TOKEN")]
    NoToken { needed: Role },
    #[error("this node does not know this token")]
    UnknownToken,
    #[error("this token has the role {has}; use a token with the role {needed}")]
    InsufficientRole { has: Role, needed: Role },
    #[error(
        "this web page is not from a node of this cluster; open the dashboard at an address that \
         `stegcluster status` shows"
    )]
    ForeignOrigin,
    #[error(
        "{host} is not a name of this node; use its IP address, or set public_url if it is behind \
         a proxy"
    )]
    UnknownHost { host: String },
    #[error("this node belongs to another cluster, which has another ledger")]
    OtherCluster,
    #[error(
        "this node was paused by POST /admin/faults; use another node, or POST /admin/faults/end \
         with an admin token"
    )]
    Faulted,
    #[error("unknown path; GET /openapi.json lists the routes")]
    NoSuchPath,
    #[error(transparent)]
    NoReader(NoReader),
    #[error("this path allows only {allowed}; GET /openapi.json lists the routes")]
    WrongMethod { allowed: &'static str },
    #[error("send the body as multipart/form-data")]
    NotMultipart,
    #[error("this node is not the leader")]
    NotLeader { leader: Option<NodeName>, address: Option<String> },
    #[error("this node is not ready: {0}; see `stegcluster status`")]
    NotReady(#[from] NotReady),
    #[error("this node's Raft runtime is stuck; if this lasts, restart the node")]
    Stuck,
}

impl warp::reject::Reject for HttpError {}

impl HttpError {
    /// Returns a function that turns a parser's error into a 400 that names `part` of the request.
    pub fn invalid<E: std::fmt::Display>(part: &str) -> impl Fn(E) -> Self {
        move |error| Self::BadRequest(format!("{part}: {error}"))
    }
}

/// Returns the status and the error code.
fn classify(error: &HttpError) -> (StatusCode, Code) {
    use StatusCode as S;
    match error {
        HttpError::Service(error) => classify_service(error),
        HttpError::BadRequest(_) | HttpError::BodyTruncated => (S::BAD_REQUEST, Code::BadRequest),
        HttpError::BodyTooLarge { .. } => (S::PAYLOAD_TOO_LARGE, Code::TooLarge),
        HttpError::BodyStalled | HttpError::BodyTooSlow => {
            (S::REQUEST_TIMEOUT, Code::RequestTimeout)
        }
        HttpError::TargetTooLong => (S::URI_TOO_LONG, Code::TooLarge),
        HttpError::TooManyStreams(ConnLimitError::Total) => (S::SERVICE_UNAVAILABLE, Code::Busy),
        HttpError::TooManyStreams(ConnLimitError::PerClient) => (S::TOO_MANY_REQUESTS, Code::Busy),
        HttpError::NoAdminToken
        | HttpError::Private
        | HttpError::OnlyTestRecords
        | HttpError::ForeignOrigin
        | HttpError::UnknownHost { .. }
        | HttpError::InsufficientRole { .. } => (S::FORBIDDEN, Code::Forbidden),
        HttpError::NoToken { .. } | HttpError::NoNodeToken | HttpError::UnknownToken => {
            (S::UNAUTHORIZED, Code::Unauthorized)
        }
        HttpError::OtherCluster => (S::MISDIRECTED_REQUEST, Code::OtherCluster),
        HttpError::Faulted => (S::SERVICE_UNAVAILABLE, Code::Faulted),
        HttpError::NoSuchPath | HttpError::NoReader(_) => (S::NOT_FOUND, Code::NotFound),
        HttpError::WrongMethod { .. } => (S::METHOD_NOT_ALLOWED, Code::MethodNotAllowed),
        HttpError::NotMultipart => (S::BAD_REQUEST, Code::BadRequest),
        HttpError::NotLeader { .. } => (S::SERVICE_UNAVAILABLE, Code::NotLeader),
        HttpError::NotReady(NotReady::Joining | NotReady::Behind) => {
            (S::SERVICE_UNAVAILABLE, Code::NotReady)
        }
        HttpError::NotReady(NotReady::Solo | NotReady::NoQuorum) => {
            (S::SERVICE_UNAVAILABLE, Code::NoQuorum)
        }
        HttpError::NotReady(NotReady::Unhealthy(_)) | HttpError::Stuck => {
            (S::SERVICE_UNAVAILABLE, Code::Unavailable)
        }
    }
}

fn classify_service(error: &ServiceError) -> (StatusCode, Code) {
    use StatusCode as S;
    match error {
        ServiceError::Scheduler(error) => match error {
            SchedulerError::Busy { .. } => (S::SERVICE_UNAVAILABLE, Code::Busy),
            SchedulerError::TooLarge { .. } | SchedulerError::TooSlow { .. } => {
                (S::PAYLOAD_TOO_LARGE, Code::TooLarge)
            }
            SchedulerError::Panicked => (S::INTERNAL_SERVER_ERROR, Code::Internal),
        },
        ServiceError::TemporaryLedger => (S::FORBIDDEN, Code::Forbidden),
        ServiceError::Quota(_) => (S::TOO_MANY_REQUESTS, Code::Busy),
        ServiceError::IdempotencyConflict { .. } => (S::CONFLICT, Code::IdempotencyConflict),
        ServiceError::RecordNotFound { .. } | ServiceError::NoSuchImage { .. } => {
            (S::NOT_FOUND, Code::NotFound)
        }
        ServiceError::WrongSecret
        | ServiceError::NoSecret
        | ServiceError::SecretFileChanged { .. }
        | ServiceError::UnknownHead
        | ServiceError::InvalidRecord(_)
        | ServiceError::WatermarkKey(_)
        | ServiceError::UnknownKey { .. } => (S::BAD_REQUEST, Code::BadRequest),
        ServiceError::Program(error) => match error {
            ProgramError::NotStatic | ProgramError::OtherBuild => {
                (S::BAD_REQUEST, Code::BadRequest)
            }
            ProgramError::NoInvitation => (S::NOT_FOUND, Code::NotFound),
            ProgramError::Unreadable(_) => (S::INTERNAL_SERVER_ERROR, Code::Internal),
        },
        ServiceError::Stego(error) => classify_stego(error),
        ServiceError::Image(error) | ServiceError::Watermark(WatermarkError::Image(error)) => {
            classify_image(error)
        }
        ServiceError::Watermark(WatermarkError::TooSmall { .. }) => {
            (S::UNPROCESSABLE_ENTITY, Code::ImageTooSmall)
        }
        ServiceError::Watermark(
            WatermarkError::Unreadable { .. }
            | WatermarkError::TransparentJpeg
            | WatermarkError::SeveralFrames,
        ) => (S::UNPROCESSABLE_ENTITY, Code::CannotMark),
        ServiceError::UnknownOriginal { .. }
        | ServiceError::UnreadableOriginal { .. }
        | ServiceError::NeverMarked
        | ServiceError::MarkedCopy => (S::UNPROCESSABLE_ENTITY, Code::UnknownOriginal),
        ServiceError::Panicked => (S::INTERNAL_SERVER_ERROR, Code::Internal),
        ServiceError::Stopping
        | ServiceError::Submit(SubmitError::NotReady | SubmitError::Stopped)
        | ServiceError::Admin(AdminError::NotReady(_) | AdminError::Stopped) => {
            (S::SERVICE_UNAVAILABLE, Code::NotReady)
        }
        ServiceError::Admin(AdminError::Unavailable(_) | AdminError::Unconfirmed(_))
        | ServiceError::BackupNotNoted { .. } => (S::SERVICE_UNAVAILABLE, Code::Unavailable),
        ServiceError::Submit(
            SubmitError::NoQuorum { .. } | SubmitError::Unhealthy { .. } | SubmitError::Solo,
        ) => (S::SERVICE_UNAVAILABLE, Code::NoQuorum),
        ServiceError::Store(error) => classify_store(error),
        ServiceError::Admin(AdminError::Rejected(_)) => (S::BAD_REQUEST, Code::BadRequest),
        ServiceError::Admin(AdminError::NotLeader) => (S::SERVICE_UNAVAILABLE, Code::NotLeader),
        ServiceError::Admin(AdminError::Busy) => (S::SERVICE_UNAVAILABLE, Code::Busy),
    }
}

/// Returns what the log may say about an internal error. Only messages that cannot quote a record or
/// a request are passed on.
fn internal_cause(error: &HttpError) -> String {
    match error {
        // A decoder's message may quote the entry.
        HttpError::Service(ServiceError::Store(StoreError::Corrupt { what, .. })) => {
            format!("{what} in the store is corrupt")
        }
        HttpError::Service(
            ServiceError::Store(_)
            | ServiceError::Panicked
            | ServiceError::Scheduler(SchedulerError::Panicked)
            | ServiceError::Program(ProgramError::Unreadable(_)),
        ) => error.to_string(),
        _ => "see the response".to_owned(),
    }
}

fn classify_store(error: &StoreError) -> (StatusCode, Code) {
    match error {
        StoreError::Missing { .. } => (StatusCode::SERVICE_UNAVAILABLE, Code::Unavailable),
        StoreError::Io(_)
        | StoreError::Full(_)
        | StoreError::Locked(_)
        | StoreError::Corrupt { .. }
        | StoreError::Lost { .. } => (StatusCode::INTERNAL_SERVER_ERROR, Code::Internal),
    }
}

fn classify_image(error: &ImageError) -> (StatusCode, Code) {
    use StatusCode as S;
    match error {
        ImageError::NotAnImage { .. }
        | ImageError::Unsupported { .. }
        | ImageError::Corrupt { .. } => (S::UNSUPPORTED_MEDIA_TYPE, Code::NotAnImage),
        ImageError::TooManyPixels { .. }
        | ImageError::SideTooLong { .. }
        | ImageError::TooSlow { .. }
        | ImageError::TooLarge { .. } => (S::PAYLOAD_TOO_LARGE, Code::TooLarge),
        ImageError::Encoding { .. } => (S::UNPROCESSABLE_ENTITY, Code::CannotMark),
        ImageError::DecoderUnavailable { .. } => (S::SERVICE_UNAVAILABLE, Code::Busy),
    }
}

fn classify_stego(error: &StegoError) -> (StatusCode, Code) {
    use StatusCode as S;
    match error {
        StegoError::Image(error) => classify_image(error),
        StegoError::UnsuitableJpeg { .. } => (S::UNSUPPORTED_MEDIA_TYPE, Code::NotAnImage),
        StegoError::SecretTooLarge { .. } | StegoError::DecompressionBomb => {
            (S::PAYLOAD_TOO_LARGE, Code::TooLarge)
        }
        StegoError::OutOfMemory => (S::SERVICE_UNAVAILABLE, Code::Busy),
        StegoError::CoverTooSmall { .. }
        | StegoError::RobustTooLarge { .. }
        | StegoError::RobustTooWeak { .. } => (S::PAYLOAD_TOO_LARGE, Code::CoverTooSmall),
        StegoError::NoPayload | StegoError::UnsupportedVersion { .. } => {
            (S::UNPROCESSABLE_ENTITY, Code::NoPayload)
        }
        StegoError::UnsupportedMethod
        | StegoError::TooLongForJpeg { .. }
        | StegoError::FormatMismatch { .. }
        | StegoError::RobustNeedsPassphrase
        | StegoError::GuessablePassphrase
        | StegoError::CoverHasRobustSecret
        | StegoError::RobustConflict
        | StegoError::UnsupportedBits { .. }
        | StegoError::OneBitOnly { .. }
        | StegoError::PassphraseLength { .. } => (S::BAD_REQUEST, Code::BadRequest),
    }
}

/// Returns the message for `error` with its advice. Without a quorum, it also counts the nodes.
fn explain(error: &SubmitError, cluster: &ClusterStatus) -> String {
    match error {
        SubmitError::Solo
        | SubmitError::NoQuorum { .. }
        | SubmitError::NotReady
        | SubmitError::Unhealthy { condition: NodeCondition::NoQuorum } => {
            if is_unreached_by_majority(cluster)
                && let Some(own) = cluster.own()
            {
                return format!("{error}: {}", unreached_advice(own));
            }
            let count = cluster.quorum_count();
            let advice = if cluster.refused {
                "another node refuses this one. To see why, run `stegcluster status`"
            } else if count.lacks_nodes() {
                "start or reconnect the others, or use another node"
            } else {
                "if this lasts, run `stegcluster status`"
            };
            format!("{error}: {count}; {advice}")
        }
        SubmitError::Unhealthy { .. } | SubmitError::Stopped => {
            format!("{error}; try another node")
        }
    }
}

/// Turns an error into a response, with details that help the client to act. `cluster` is
/// this node's status.
pub fn respond(error: &HttpError, cluster: &ClusterStatus) -> Response {
    let (status, code) = classify(error);
    let mut problem = Problem::new(code, error.to_string());
    if let HttpError::Service(ServiceError::Submit(cause)) = error {
        problem.error = explain(cause, cluster);
    }
    let mut header = None;
    match error {
        HttpError::Service(ServiceError::Stego(StegoError::CoverTooSmall {
            method: _,
            needed_bytes,
            available_bytes,
            fits,
            larger,
        })) => {
            problem.needed_bytes = Some(*needed_bytes);
            problem.available_bytes = Some(*available_bytes);
            problem.fits = Some(fits.clone());
            problem.cover_size_needed = larger.map(|(width, height)| CoverSize { width, height });
        }
        HttpError::Service(
            ServiceError::Stego(
                StegoError::SecretTooLarge { bytes, max_bytes }
                | StegoError::RobustTooLarge { needed_bytes: bytes, available_bytes: max_bytes },
            )
            | ServiceError::Scheduler(SchedulerError::TooLarge { bytes, max_bytes, .. }),
        ) => {
            problem.needed_bytes = Some(*bytes);
            problem.available_bytes = Some(*max_bytes);
        }
        HttpError::Service(ServiceError::Submit(SubmitError::NoQuorum { leader, .. })) => {
            problem.current_leader.clone_from(leader);
        }
        HttpError::Service(ServiceError::Stego(StegoError::UnsupportedVersion { version })) => {
            problem.payload_version = Some(*version);
        }
        HttpError::Service(ServiceError::Watermark(error)) => problem.remedy = error.remedy(),
        HttpError::NotLeader { leader, address } => {
            problem.current_leader.clone_from(leader);
            problem.leader_address.clone_from(address);
        }
        HttpError::WrongMethod { allowed } => header = Some(("allow", *allowed)),
        _ if status == StatusCode::UNAUTHORIZED => header = Some(("www-authenticate", CHALLENGE)),
        _ => {}
    }
    let mut response = reply::json(status, &problem);
    let internal_cause =
        (status == StatusCode::INTERNAL_SERVER_ERROR).then(|| internal_cause(error));
    response.extensions_mut().insert(Failure { code, internal_cause });
    if let Some((name, value)) = header {
        reply::header(&mut response, name, value);
    }
    if matches!(status, StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE) {
        let seconds = match error {
            HttpError::Service(ServiceError::Quota(cause)) => cause.retry_after().as_secs(),
            _ => 0,
        };
        reply::header(&mut response, "retry-after", seconds.max(RETRY_AFTER_S));
    }
    response
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use http::header::RETRY_AFTER;
    use stegcluster_types::{Method, MethodCapacity};

    use super::*;

    fn respond(error: &HttpError) -> Response {
        super::respond(error, &ClusterStatus::default())
    }

    fn too_small() -> StegoError {
        let (method, capacity_bytes, safe_bytes) = (Method::Lsb, 99, None);
        let fits = vec![MethodCapacity {
            method,
            bits: 2,
            capacity_bytes,
            safe_bytes,
            no_safe_size: None,
        }];
        let (needed_bytes, available_bytes, larger) = (70, 50, Some((40, 30)));
        StegoError::CoverTooSmall { method, needed_bytes, available_bytes, fits, larger }
    }

    fn not_leader() -> HttpError {
        HttpError::NotLeader {
            leader: Some("n2".parse().unwrap()),
            address: Some("127.0.0.1:8082".into()),
        }
    }

    /// Returns the status, and whether the response has `Retry-After`.
    fn status_and_retry(error: &HttpError) -> (u16, bool) {
        let response = respond(error);
        (response.status().as_u16(), response.headers().contains_key(RETRY_AFTER))
    }

    #[test]
    fn request_errors_map_to_statuses() {
        for (error, status, retry) in [
            (HttpError::BadRequest("x".into()), 400, false),
            (HttpError::NotMultipart, 400, false),
            (HttpError::NoToken { needed: Role::Read }, 401, false),
            (HttpError::UnknownToken, 401, false),
            (HttpError::NoAdminToken, 403, false),
            (HttpError::ForeignOrigin, 403, false),
            (HttpError::InsufficientRole { has: Role::Read, needed: Role::Admin }, 403, false),
            (HttpError::NoSuchPath, 404, false),
            (HttpError::WrongMethod { allowed: "GET" }, 405, false),
            (HttpError::BodyStalled, 408, false),
            (HttpError::BodyTooSlow, 408, false),
            (HttpError::BodyTooLarge { bytes_max: 1 }, 413, false),
            (HttpError::TargetTooLong, 414, false),
            (HttpError::TooManyStreams(ConnLimitError::Total), 503, true),
            (HttpError::TooManyStreams(ConnLimitError::PerClient), 429, true),
            (HttpError::Faulted, 503, true),
            (NotReady::Solo.into(), 503, true),
            (HttpError::Stuck, 503, true),
            (not_leader(), 503, true),
        ] {
            assert_eq!(status_and_retry(&error), (status, retry), "{error:?}");
        }
    }

    #[test]
    fn service_errors_map_to_statuses() {
        let id: stegcluster_api::ident::RecordId = "some".parse().unwrap();
        let waited = Duration::from_secs(8);
        for (error, status, retry) in [
            (SchedulerError::Busy { timeout: waited }.into(), 503, true),
            (
                ServiceError::Scheduler(SchedulerError::TooLarge {
                    bytes: 2,
                    max_bytes: 1,
                    is_machine_limit: false,
                }),
                413,
                false,
            ),
            (SchedulerError::TooSlow { timeout: waited }.into(), 413, false),
            (StegoError::OutOfMemory.into(), 503, true),
            (WatermarkError::TooSmall { width: 1, height: 1 }.into(), 422, false),
            (WatermarkError::Image(ImageError::TooLarge { max_bytes: 1 }).into(), 413, false),
            (ServiceError::IdempotencyConflict { id: id.clone() }, 409, false),
            (ServiceError::UnknownOriginal { sha256: Default::default() }, 422, false),
            (ServiceError::RecordNotFound { id }, 404, false),
            (ServiceError::NoSuchImage { index: "50".into(), count: 50 }, 404, false),
            (SubmitError::NotReady.into(), 503, true),
            (SubmitError::Stopped.into(), 503, true),
            (SubmitError::NoQuorum { waited, leader: None }.into(), 503, true),
            (SubmitError::Unhealthy { condition: NodeCondition::StuckDisk }.into(), 503, true),
            (SubmitError::Solo.into(), 503, true),
            (AdminError::Rejected("x".into()).into(), 400, false),
            (AdminError::Unavailable("x".into()).into(), 503, true),
            (AdminError::NotLeader.into(), 503, true),
            (AdminError::Busy.into(), 503, true),
            (AdminError::Stopped.into(), 503, true),
            (ServiceError::Stopping, 503, true),
            (ServiceError::Panicked, 500, false),
        ] {
            let error = HttpError::Service(error);
            assert_eq!(status_and_retry(&error), (status, retry), "{error:?}");
        }
    }

    #[test]
    fn codec_errors_map_to_statuses() {
        for (error, status) in [
            (ImageError::NotAnImage { cause: "x".into() }.into(), 415),
            (ImageError::TooManyPixels { pixels: 2, max: 1 }.into(), 413),
            (ImageError::TooLarge { max_bytes: 1 }.into(), 413),
            (StegoError::SecretTooLarge { bytes: 2, max_bytes: 1 }, 413),
            (too_small(), 413),
            (StegoError::NoPayload, 422),
            (StegoError::UnsupportedVersion { version: 9 }, 422),
            (StegoError::UnsupportedMethod, 400),
            (StegoError::UnsupportedBits { bits: 9 }, 400),
            (StegoError::OneBitOnly { method: Method::Adaptive, bits: 2 }, 400),
            (StegoError::PassphraseLength { bytes: 2, max_bytes: 1 }, 400),
        ] {
            let error = HttpError::Service(error.into());
            assert_eq!(status_and_retry(&error), (status, false), "{error:?}");
        }
    }

    async fn problem(error: HttpError) -> Problem {
        use http_body_util::BodyExt;
        let body = respond(&error).into_body().collect().await.unwrap().to_bytes();
        serde_json::from_slice(&body).unwrap()
    }

    #[tokio::test]
    async fn error_for_a_small_cover_contains_the_sizes() {
        let problem = problem(HttpError::Service(too_small().into())).await;
        assert_eq!(problem.code, Code::CoverTooSmall);
        assert_eq!((problem.needed_bytes, problem.available_bytes), (Some(70), Some(50)));
        assert_eq!(problem.fits.unwrap()[0].capacity_bytes, 99);
        assert_eq!(problem.cover_size_needed, Some(CoverSize { width: 40, height: 30 }));
    }

    #[tokio::test]
    async fn only_a_newer_payload_has_a_version() {
        let newer = StegoError::UnsupportedVersion { version: 9 };
        for (error, version) in [(newer, Some(9)), (StegoError::NoPayload, None)] {
            assert_eq!(problem(HttpError::Service(error.into())).await.payload_version, version);
        }
    }

    #[tokio::test]
    async fn a_follower_names_the_leader() {
        let problem = problem(not_leader()).await;
        assert_eq!(problem.current_leader, Some("n2".parse().unwrap()));
        assert_eq!(problem.leader_address.as_deref(), Some("127.0.0.1:8082"));
    }

    #[test]
    fn only_what_passes_by_itself_is_not_ready() {
        let service = |error: ServiceError| HttpError::Service(error);
        for (error, code) in [
            (NotReady::Behind.into(), Code::NotReady),
            (service(SubmitError::NotReady.into()), Code::NotReady),
            (NotReady::Unhealthy(NodeCondition::FailedDisk).into(), Code::Unavailable),
            (HttpError::Stuck, Code::Unavailable),
            (service(AdminError::Unavailable("n2 is down".into()).into()), Code::Unavailable),
        ] {
            assert_eq!(classify(&error).1, code, "{error}");
        }
    }
}
