//! Reports that one file of a batch has failed. Begin with [`report`].

use std::path::Path;

use serde_json::json;
use stegcluster_api::problem::Code;
use stegcluster_ops::client::{ClientError, RetryError};

use super::backend::is_no_payload;
use crate::files::{EscapedPath as _, ReadError};
use crate::{exit, interrupt, output};

/// Prints the `error` of the input `file`, and returns its exit code. With `as_json`, also prints a line
/// with `file`, `error` and `code`.
pub fn report(file: &Path, error: &anyhow::Error, as_json: bool) -> exit::Code {
    let fields = json!({ "error": format!("{error:#}"), "code": code(error) });
    if as_json && let Ok(line) = output::json_line(Some(file), &fields) {
        output::print(&line);
    }
    // A `ReadError` already names the file.
    let prefix =
        if error.is::<ReadError>() { String::new() } else { format!("{}: ", file.escaped()) };
    output::report(exit::from_error(error), &prefix, error)
}

/// Returns the code with which a node has rejected the file, or else one of the command's own.
fn code(error: &anyhow::Error) -> String {
    if let Some(RetryError { last: ClientError::Rejected { code: Some(code), .. }, .. }) =
        error.downcast_ref()
    {
        return code.to_string();
    }
    match exit::from_error(error) {
        _ if interrupt::is_raised() => "interrupted".to_owned(),
        exit::UNREACHABLE => "unreachable".to_owned(),
        exit::NO_QUORUM => Code::NoQuorum.to_string(),
        _ if is_no_payload(error) => Code::NoPayload.to_string(),
        _ if error.is::<ReadError>() => "unreadable".to_owned(),
        _ => "failed".to_owned(),
    }
}
