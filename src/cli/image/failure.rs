//! Reports that one file of a batch has failed.

use std::path::{Path, PathBuf};

use serde_json::json;
use stegcluster_api::problem::Code;
use stegcluster_imaging::ImageError;
use stegcluster_ops::client::{ClientError, RetryError};
use stegcluster_stego::StegoError;

use crate::exit;
use crate::files::{EscapedPath as _, ReadError, TooLarge};
use crate::{interrupt, output};

/// Calls `work` for each of `files`, also after an error. Reports the errors, and returns their
/// exit code.
pub fn for_each(
    files: &[PathBuf],
    as_json: bool,
    mut work: impl FnMut(&Path) -> anyhow::Result<()>,
) -> exit::Code {
    let mut code = exit::OK;
    for file in files {
        if let Err(error) = work(file) {
            code = exit::worst(code, report(file, None, &error, as_json));
        }
    }
    code
}

/// Prints the `error` of the input `file`, and returns its exit code. With `as_json`, also prints a
/// line with `file`, `error` and `code`. Also names the `cover`, because either file may be the
/// cause.
pub fn report(
    file: &Path,
    cover: Option<&Path>,
    error: &anyhow::Error,
    as_json: bool,
) -> exit::Code {
    let context = match cover {
        Some(cover) if !error.is::<ReadError>() => format!("with the cover {}: ", cover.escaped()),
        Some(_) | None => String::new(),
    };
    if as_json {
        print_line(file, &format!("{context}{error:#}"), &code(error));
    }
    // A `ReadError` already names its file.
    let file = if error.is::<ReadError>() { None } else { Some(file) };
    if error.downcast_ref() == Some(&StegoError::NoPayload) {
        return output::report(file, &anyhow::anyhow!("{error:#}. For a marked copy, use `trace`"));
    }
    output::report_after(file, &context, error)
}

/// Prints the line of JSON for an input that was left out after an outage or an interruption.
pub fn print_not_tried(file: &Path) {
    print_line(file, "the command stopped before this file was done", "not_tried");
}

fn print_line(file: &Path, error: &str, code: &str) {
    if let Ok(line) = output::json_line(Some(file), None, &json!({ "error": error, "code": code }))
    {
        output::print(&line);
    }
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
        _ if error.downcast_ref() == Some(&StegoError::NoPayload) => Code::NoPayload.to_string(),
        _ if let Some(code) = image_code(error) => code.to_string(),
        _ if error.is::<TooLarge>() => Code::TooLarge.to_string(),
        _ if error.is::<ReadError>() => "unreadable".to_owned(),
        _ => "failed".to_owned(),
    }
}

/// Returns the code with which a node would reject an image that this command could not open.
fn image_code(error: &anyhow::Error) -> Option<Code> {
    let error = match error.downcast_ref() {
        Some(StegoError::Image(error)) => error,
        _ => error.downcast_ref()?,
    };
    match error {
        ImageError::NotAnImage { .. }
        | ImageError::Unsupported { .. }
        | ImageError::Corrupt { .. } => Some(Code::NotAnImage),
        ImageError::TooManyPixels { .. }
        | ImageError::SideTooLong { .. }
        | ImageError::TooSlow { .. }
        | ImageError::TooLarge { .. } => Some(Code::TooLarge),
        ImageError::Encoding { .. } | ImageError::DecoderUnavailable { .. } => None,
    }
}
