//! `stegcluster capacity`: shows the steganographic capacity of cover images.

use std::path::{Path, PathBuf};

use stegcluster_imaging::decode::ImageFile;
use stegcluster_imaging::limits::DECODE_BYTES_MAX;
use stegcluster_stego::{default_cover, robust_capacity, safe_capacity};
use stegcluster_types::{CapacityResponse, Method, MethodCapacity, RobustCapacity};

use super::failure;
use crate::exit;
use crate::files::{EscapedPath as _, read_image};
use crate::output;

/// Show how many bytes you can hide in an image
///
/// A file of the size that is shown fits with or without a passphrase. Needs no server, and records
/// nothing.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  stegcluster capacity
  stegcluster capacity photo.jpg --encrypted --json
  stegcluster capacity photo.jpg --robust
  stegcluster capacity *.jpg")]
pub struct CapacityArgs {
    /// Cover images, or `-` for standard input [default: the default cover]
    #[arg(value_name = "COVER")]
    covers: Vec<PathBuf>,
    /// Make the JSON output assume that the file is encrypted with a passphrase. The text output
    /// always assumes a passphrase
    #[arg(long)]
    encrypted: bool,
    /// Also test how much the cover holds with `embed --robust`; takes about a second
    #[arg(long)]
    robust: bool,
    /// Print a line of JSON for each cover, with the capacity of every method
    #[arg(long)]
    json: bool,
}

/// Prints the capacity of each cover.
pub fn run(args: CapacityArgs) -> anyhow::Result<exit::Code> {
    let covers = &args.covers;
    // `None` selects the default cover.
    let print_capacity = |cover: Option<&Path>| -> anyhow::Result<()> {
        let bytes = cover.map(|cover| read_image(cover, DECODE_BYTES_MAX)).transpose()?;
        let image = bytes.as_deref().unwrap_or_else(|| default_cover());
        let mut response = safe_capacity(image, None, None, args.encrypted || !args.json)?;
        if args.robust {
            response.robust = Some(robust_capacity(ImageFile::open(image)?)?);
        }
        output::print(&match cover {
            _ if args.json => output::json_line(cover, None, &response)?,
            Some(cover) if covers.len() > 1 => {
                format!("{}: {}", cover.escaped(), summary(&response))
            }
            _ => summary(&response),
        });
        Ok(())
    };
    if covers.is_empty() {
        print_capacity(None)?;
    }
    Ok(failure::for_each(covers, args.json, |cover| print_capacity(Some(cover))))
}

/// Returns the sizes that a sender chooses between. They are those of the default methods for a
/// secret with a passphrase.
fn summary(response: &CapacityResponse) -> String {
    let cover = &response.cover;
    let colours = if cover.channels == 1 { "grey" } else { "colour" };
    format!(
        "{} x {} pixels, {colours}\n\
         hard to detect:       {}\n\
         at most:              {}\n\
         through a messenger:  {}\n",
        cover.width,
        cover.height,
        safe_sizes(response),
        sizes(response, |row| row.capacity_bytes).as_deref().unwrap_or("nothing"),
        robust_size(response.robust),
    )
}

fn safe_sizes(response: &CapacityResponse) -> String {
    if let Some(sizes) = sizes(response, |row| row.safe_bytes.unwrap_or(0)) {
        return format!("{sizes}, with a passphrase");
    }
    // Explain the method that a secret with a passphrase gets by default.
    let method = if response.method == Method::Jpeg { Method::Jpeg } else { Method::Adaptive };
    match row(response, method).and_then(|row| row.no_safe_size.as_ref()) {
        Some(cause) => format!("nothing; {cause}"),
        None => "nothing".to_owned(),
    }
}

/// Returns the `size` for each output format in which it is not 0, if there is such a format.
fn sizes(response: &CapacityResponse, size: fn(&MethodCapacity) -> u64) -> Option<String> {
    let mut parts = Vec::new();
    for (method, format) in [(Method::Jpeg, "JPEG"), (Method::Adaptive, "PNG")] {
        if let Some(bytes @ 1..) = row(response, method).map(size) {
            parts.push(format!("{bytes} bytes as a {format}"));
        }
    }
    if parts.is_empty() { None } else { Some(parts.join(", or ")) }
}

fn row(response: &CapacityResponse, method: Method) -> Option<&MethodCapacity> {
    response.methods.iter().find(|row| row.method == method && row.bits == 1)
}

fn robust_size(capacity: Option<RobustCapacity>) -> String {
    match capacity {
        None => "add --robust to test it".to_owned(),
        Some(RobustCapacity { capacity_bytes: 0, .. }) => {
            "nothing; use a larger photo with more texture".to_owned()
        }
        Some(RobustCapacity { capacity_bytes, invisible_bytes }) => format!(
            "{capacity_bytes} bytes, always detectable by software; above {invisible_bytes} \
             bytes, people may see noise"
        ),
    }
}

#[cfg(test)]
mod tests {
    use stegcluster_types::CoverInfo;

    use super::*;

    #[test]
    fn the_summary_has_only_the_default_methods() {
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
        let methods = vec![
            row(Method::Jpeg, 1, 120, Some(30)),
            row(Method::Lsb, 2, 800, Some(0)),
            row(Method::Adaptive, 1, 200, Some(0)),
        ];
        let (method, encrypted, was_jpeg) = (Method::Jpeg, true, false);
        let mut response =
            CapacityResponse { cover, method, encrypted, methods, was_jpeg, robust: None };
        assert_eq!(
            summary(&response),
            "40 x 30 pixels, colour\n\
             hard to detect:       30 bytes as a JPEG, with a passphrase\n\
             at most:              120 bytes as a JPEG, or 200 bytes as a PNG\n\
             through a messenger:  add --robust to test it\n"
        );
        response.methods[0].safe_bytes = Some(0);
        response.methods[0].no_safe_size = Some("it is blank".to_owned());
        assert!(summary(&response).contains("hard to detect:       nothing; it is blank\n"));
    }
}
