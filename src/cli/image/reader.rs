//! `stegcluster reader`: writes the web page that hides and extracts secrets in a browser.

use std::path::PathBuf;

use serde_json::json;
use stegcluster_server::{READER_NAME, reader_page};

use crate::exit;
use crate::output;
use crate::output::destination::Destination;

/// Write a web page that hides and extracts files in a browser
///
/// With this page, anybody can extract a hidden file, or hide one in a photo, without installing
/// stegcluster. The page is one HTML file. It works without a network, and sends nothing. Send it
/// along with an image from `embed`, or put it on any web server.
///
/// An iPhone does not run the scripts of a saved HTML file. For an iPhone, put the page on a web
/// server, and send the link.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  stegcluster reader
  stegcluster reader --out open-me.html")]
pub struct ReaderArgs {
    /// The file to write; `-` is standard output
    #[arg(long, short, value_name = "FILE", default_value = READER_NAME)]
    out: PathBuf,
    /// Overwrite an existing file
    #[arg(long, short)]
    force: bool,
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
}

/// Writes the page.
pub fn run(args: &ReaderArgs) -> anyhow::Result<exit::Code> {
    let page = reader_page()?;
    let target = Destination::open(&args.out, args.force)?;
    target.write(page.as_bytes())?;
    output::print(&if args.json {
        output::json_line(None, Some(target.path()), &json!({ "bytes": page.len() }))?
    } else {
        format!(
            "reader written to {}\nSend it to the receiver. For an iPhone, put it on a web server, and send \
             the link.\n",
            target.describe()
        )
    });
    Ok(exit::OK)
}
