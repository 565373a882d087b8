//! The paths from before `/api/v1`. A request gets its current path before it is authorized and
//! routed.

use http::Uri;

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
