//! The paths that the deployment guide uses. A request gets the path of its route before it is
//! authorized and routed.

use http::Uri;

/// Each alias, and the path of its route. Whatever follows the path stays, such as a query.
pub const ALIASES: [(&str, &str); 5] = [
    ("/api/embed", "/api/v1/embed"),
    ("/api/extract", "/api/v1/extract"),
    ("/cluster/status", "/api/v1/status"),
    ("/admin/fail", "/admin/faults"),
    ("/admin/restore", "/admin/faults/end"),
];

/// Returns `uri` with the path of its route, if it has an alias.
pub fn current_uri(uri: &Uri) -> Option<Uri> {
    let target = uri.path_and_query()?.as_str();
    ALIASES.iter().find_map(|(old, current)| {
        let rest = target.strip_prefix(old)?;
        let is_whole_segment = rest.is_empty() || rest.starts_with(['/', '?']);
        if is_whole_segment { format!("{current}{rest}").parse().ok() } else { None }
    })
}
