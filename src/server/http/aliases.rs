//! What clients from before `/api/v1` still need: their paths, and warnings as sentences. A request gets
//! its current path before it is authorized and routed. Begin with [`current_uri`].

use http::header::USER_AGENT;
use http::{HeaderMap, Uri};
use serde::Serialize;
use serde_json::Value;

/// The `User-Agent` of the commands that fail on a warning that is an object. Their path does not
/// identify them, because the commands of 0.3.0 use the same paths.
const OLD_COMMANDS: [&str; 2] = ["stegcluster/0.1.0", "stegcluster/0.2.0"];

/// Each old path, and the current one. Whatever follows the path stays, such as a record's id.
pub const ALIASES: [(&str, &str); 14] = [
    ("/api/capacity", "/api/v1/capacity"),
    ("/api/embed", "/api/v1/embed"),
    ("/api/extract", "/api/v1/extract"),
    ("/api/mark", "/api/v1/mark"),
    ("/api/records", "/api/v1/records"),
    ("/api/report", "/api/v1/report"),
    ("/api/trace", "/api/v1/trace"),
    ("/cluster/status", "/api/v1/status"),
    ("/api/ledger", "/admin/backup"),
    ("/admin/records", "/admin/backup/restore"),
    ("/admin/fail", "/admin/faults"),
    ("/admin/restore", "/admin/faults/end"),
    ("/admin/mark-keys", "/admin/keys/restore"),
    ("/admin/rotate-key", "/admin/keys/rotate"),
];

/// Returns `uri` with the current path, if it has an old one.
pub fn current_uri(uri: &Uri) -> Option<Uri> {
    let target = uri.path_and_query()?.as_str();
    ALIASES.iter().find_map(|(old, current)| {
        let rest = target.strip_prefix(old)?;
        let is_whole_segment = rest.is_empty() || rest.starts_with(['/', '?']);
        if is_whole_segment { format!("{current}{rest}").parse().ok() } else { None }
    })
}

/// A response with the field `warnings`, in the form that its client can read.
#[derive(Serialize)]
#[serde(untagged)]
pub enum ClientBody<T> {
    Current(T),
    /// Each warning is only its message.
    Old(Value),
}

impl<T: Serialize> ClientBody<T> {
    /// Prepares `body` for the client whose request has `headers`.
    pub fn new(headers: &HeaderMap, body: T) -> Self {
        let agent = headers.get(USER_AGENT);
        if !agent.is_some_and(|agent| OLD_COMMANDS.iter().any(|old| agent == old)) {
            return Self::Current(body);
        }
        let mut json = serde_json::to_value(body).expect("API types serialize to JSON");
        if let Some(Value::Array(warnings)) = json.get_mut("warnings") {
            for warning in warnings {
                *warning = warning["message"].take();
            }
        }
        Self::Old(json)
    }
}
