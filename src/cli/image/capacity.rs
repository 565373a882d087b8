//! `stegcluster capacity`: shows the steganographic capacity of cover images.

use std::path::PathBuf;

use stegcluster_types::{CapacityResponse, Method, RobustCapacity};

use super::backend::{LocalFirstArgs, report_error};
use crate::files::{EscapedPath as _, expand, read};
use crate::servers::ServersArgs;
use crate::{exit, output};

/// Show the capacity of a cover image for each steganography method
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  stegcluster capacity
  stegcluster capacity --cover photo.jpg --passphrase
  stegcluster capacity --cover photo.jpg --robust
  stegcluster capacity --cover '*.jpg'")]
pub struct CapacityArgs {
    #[command(flatten)]
    backend: LocalFirstArgs,
    /// Cover images; accepts glob patterns, and `-` for standard input [default: the default cover]
    #[arg(long, value_name = "FILE", num_args = 1..)]
    cover: Vec<PathBuf>,
    /// Show the capacity for a file that is encrypted with a passphrase
    #[arg(long, short)]
    passphrase: bool,
    /// Also test how much the cover holds with `embed --robust`; takes about a second
    #[arg(long)]
    robust: bool,
    /// Print JSON instead of a table
    #[arg(long)]
    json: bool,
}

/// Prints the capacity of each cover.
///
/// # Errors
/// A cover cannot be read, or the backend cannot be opened.
pub fn run(args: CapacityArgs) -> anyhow::Result<exit::Code> {
    let backend = args.backend.open(ServersArgs::image_client)?;
    let covers = expand(&args.cover)?;
    // `None` selects the default cover.
    let covers: Vec<Option<&PathBuf>> =
        if covers.is_empty() { vec![None] } else { covers.iter().map(Some).collect() };
    let mut code = exit::OK;
    for cover in &covers {
        let bytes = cover.map(|cover| read(cover)).transpose()?;
        let name = cover.map_or("the default cover".into(), |cover| cover.escaped());
        match backend.capacity(bytes.as_deref(), args.passphrase, args.robust) {
            Ok(response) => {
                if covers.len() > 1 && !args.json {
                    output::print(&format!("{name}: "));
                }
                output::emit(args.json, &response, table)?;
            }
            Err(error) => code = report_error(&name, &error),
        }
    }
    Ok(code)
}

fn table(response: &CapacityResponse) -> String {
    let cover = &response.cover;
    let colours = if cover.channels == 1 { "grey" } else { "colour" };
    let mut text = format!("{} x {} pixels, {colours}\n", cover.width, cover.height);
    text.push_str("METHOD    BITS  BYTES\n");
    for row in &response.methods {
        let method = row.method.to_string();
        let safe = match row.safe_bytes {
            None => String::new(),
            Some(0) => " (no safe size)".to_owned(),
            Some(bytes) if response.encrypted => format!(" (up to {bytes} are hard to detect)"),
            Some(bytes) => format!(" (with a passphrase, up to {bytes} are hard to detect)"),
        };
        let bytes = row.capacity_bytes;
        text.push_str(&format!("{method:<8}  {:>4}  {bytes}{safe}\n", row.bits));
    }
    // Explain the method that a secret with a passphrase gets by default.
    let method = if response.method == Method::Jpeg { Method::Jpeg } else { Method::Adaptive };
    let row = response.methods.iter().find(|row| row.method == method);
    if let Some(cause) = row.and_then(|row| row.no_safe_size.as_ref()) {
        text.push_str(&format!("No size is safe with {method}: {cause}.\n"));
    }
    text + &robust_line(response.robust)
}

fn robust_line(capacity: Option<RobustCapacity>) -> String {
    let verdict = match capacity {
        None => "add --robust to test how much survives a messenger".to_owned(),
        Some(RobustCapacity { capacity_bytes: 0, .. }) => {
            "nothing survives a messenger; use a larger photo with more texture".to_owned()
        }
        Some(RobustCapacity { capacity_bytes, invisible_bytes }) => format!(
            "{capacity_bytes} bytes survive a messenger; more than {invisible_bytes} may be visible, \
             and any size is detectable"
        ),
    };
    format!("robust: {verdict}\n")
}

#[cfg(test)]
mod tests {
    use stegcluster_types::{CoverInfo, MethodCapacity};

    use super::*;

    #[test]
    fn the_table_lists_each_method() {
        let cover = CoverInfo {
            width: 40,
            height: 30,
            channels: 3,
            lsb_per_channel: 1,
            capacity_bytes: 386,
        };
        let row = |method, bits, capacity_bytes, safe_bytes| MethodCapacity {
            method,
            bits,
            capacity_bytes,
            safe_bytes,
            no_safe_size: None,
        };
        let methods = vec![row(Method::Jpeg, 1, 120, Some(30)), row(Method::Lsb, 2, 800, Some(0))];
        let (method, encrypted, was_jpeg) = (Method::Jpeg, true, false);
        let mut response =
            CapacityResponse { cover, method, encrypted, methods, was_jpeg, robust: None };
        assert_eq!(
            table(&response),
            "40 x 30 pixels, colour\n\
             METHOD    BITS  BYTES\n\
             jpeg         1  120 (up to 30 are hard to detect)\n\
             lsb          2  800 (no safe size)\n\
             robust: add --robust to test how much survives a messenger\n"
        );
        response.methods[0].no_safe_size = Some("it is blank".to_owned());
        assert!(table(&response).contains("\nNo size is safe with jpeg: it is blank.\n"));
    }
}
