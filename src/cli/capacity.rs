//! `stegcluster capacity`: shows how much a picture can hide.

use std::path::PathBuf;
use std::process::ExitCode;

use super::backend::{WorkerArgs, complain};
use super::files::{expand, read};
use super::{exit, output};
use crate::api::codec::CapacityResponse;

/// Show how much a picture can hide, by each method
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  stegcluster capacity
  stegcluster capacity --cover photo.jpg --passphrase
  stegcluster capacity --offline --cover '*.jpg'")]
pub struct CapacityArgs {
    #[command(flatten)]
    worker: WorkerArgs,
    /// The picture, or several [default: the node's own picture]. `-` is standard input; patterns
    /// such as '*.jpg' are expanded
    #[arg(long, value_name = "FILE", num_args = 1..)]
    cover: Vec<PathBuf>,
    /// Show the capacity for a file that is encrypted with a passphrase
    #[arg(long)]
    passphrase: bool,
    /// Print JSON instead of a table
    #[arg(long)]
    json: bool,
}

/// Prints the capacity of each cover.
///
/// # Errors
/// The picture could not be read, or Ctrl-C could not be caught.
pub fn run(args: CapacityArgs) -> anyhow::Result<ExitCode> {
    let worker = args.worker.worker()?;
    let covers = expand(&args.cover)?;
    // Without `--cover`, use the node's own cover.
    let covers: Vec<Option<&PathBuf>> =
        if covers.is_empty() { vec![None] } else { covers.iter().map(Some).collect() };
    let mut code = exit::OK;
    for cover in &covers {
        let bytes = cover.map(|cover| read(cover)).transpose()?;
        let name = cover.map_or("the node's own cover".into(), |cover| cover.display().to_string());
        match worker.capacity(bytes.as_deref(), args.passphrase) {
            Ok(answer) => {
                if covers.len() > 1 && !args.json {
                    output::print(&format!("{name}: "));
                }
                output::answer(args.json, &answer, table)?;
            }
            Err(error) => code = complain(&name, &error),
        }
    }
    Ok(ExitCode::from(code))
}

fn table(answer: &CapacityResponse) -> String {
    let cover = &answer.cover;
    let colours = if cover.channels == 1 { "grey" } else { "colour" };
    let mut text = format!("{} x {} pixels, {colours}\n", cover.width, cover.height);
    text.push_str("METHOD    BITS  BYTES\n");
    for held in &answer.methods {
        let method = held.method.to_string();
        let safe = held.safe_bytes.map(|bytes| format!(" (up to {bytes} are hard to detect)"));
        let (bytes, safe) = (held.capacity_bytes, safe.unwrap_or_default());
        text.push_str(&format!("{method:<8}  {:>4}  {bytes}{safe}\n", held.bits));
    }
    if answer.was_jpeg {
        text.push_str(
            "This picture was a JPEG, and changed pixels are easy to detect in it. Hide in the JPEG \
             itself, or scale this picture to 70 % first.\n",
        );
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::codec::{CoverInfo, MethodCapacity};
    use crate::record::Method;

    #[test]
    fn the_table_lists_each_method() {
        let cover = CoverInfo {
            width: 40,
            height: 30,
            channels: 3,
            lsb_per_channel: 1,
            capacity_bytes: 386,
        };
        let held = |method, bits, capacity_bytes, safe_bytes| MethodCapacity {
            method,
            bits,
            capacity_bytes,
            safe_bytes,
        };
        let methods = vec![held(Method::Jpeg, 1, 120, Some(30)), held(Method::Lsb, 2, 800, None)];
        let (method, encrypted, was_jpeg) = (Method::Lsb, false, false);
        let answer = CapacityResponse { cover, method, encrypted, methods, was_jpeg };
        assert_eq!(
            table(&answer),
            "40 x 30 pixels, colour\n\
             METHOD    BITS  BYTES\n\
             jpeg         1  120 (up to 30 are hard to detect)\n\
             lsb          2  800\n"
        );
    }
}
