//! The flags of `mark`, and the recipients that they name.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use stegcluster_api::record::in_message;
use stegcluster_api::record::{Recipient, Title};
use stegcluster_delivery::recipients::{
    LIST_BYTES_MAX, ListFormat, ListedRecipient, RecipientList,
};
use stegcluster_types::{Background, CopyFormat, Metadata};

use crate::files::{self, EscapedPath as _};
use crate::flags::servers::ServersArgs;
use crate::on_demand::InitArgs;
use crate::output;

/// Watermark a copy of an image for each recipient
///
/// Each copy gets an invisible watermark, and a record in the ledger, the cluster's database of who
/// got which copy. If a copy leaks, `stegcluster trace` finds the record, even after scaling,
/// cropping or a screenshot. To store the record, the cluster needs a quorum: more than half of its
/// voting nodes must run and reach each other. Without a quorum, no copy is made.
///
/// Every node keeps a reference of each image, which is a reduced version that makes traces stronger.
///
/// On one machine, you need no server. If it has no ledger yet, the command asks whether to begin one.
///
/// If you mark one image, each copy is named after its recipient: `--for press` turns photo.jpg
/// into photo.press.jpg. If you mark several images, each recipient gets a directory, in which the
/// copies have the names of the originals. There is one exception: with a single --for and no
/// --out, the copies are saved beside the images, and are named like photo.press.jpg.
///
/// An animation, or a file with several pages, is refused, because its copy would lack a part.
///
/// If `mark` makes directories for the recipients, or if you use --for-file, it also writes
/// manifest.csv. That file lists each copy with its recipient, email address and record. If two
/// copies would get the same path, the command makes no copies at all.
///
/// A recipient who has a copy of an image, with the same options, gets that copy again, and the
/// ledger gets no new record. In a directory, `mark` skips hidden files, and the trash, versions and
/// thumbnails of other programs.
///
/// Your images go only to your own node on this machine, to nodes that you have named (as with
/// --servers), and to nodes that use HTTPS. To use a node on another machine, you normally need a
/// token (--token-file).
///
/// `mark` tests whether it can read each watermark: in the copy as an image viewer displays it,
/// after a simulated upload, and after a change of brightness. If the watermark is weak, the copy
/// can still be traced, and a warning says how to improve it. If the watermark is unreadable, no
/// copy is made.
///
/// By default, copies keep this metadata of the image: the colour profile, the author's credit, the
/// caption, the keywords, the date, and any terms of use, such as a licence or instructions. They
/// lose IPTC's release date, so write an embargo into the instructions. They also lose the GPS
/// position, the camera settings, and embedded preview images, which would have no watermark. A RAW
/// file is skipped if its JPEG is among the images.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  stegcluster mark photo.jpg --for press --for legal
  stegcluster mark slides/*.png --for-file newsrooms.txt --out copies/
  stegcluster mark shoot/ --for press --format jpeg --out copies/")]
pub struct MarkArgs {
    #[command(flatten)]
    pub(super) servers: ServersArgs,
    /// Images or directories, or `-` for standard input
    #[arg(value_name = "IMAGE", required = true)]
    pub(super) images: Vec<PathBuf>,
    /// Recipient of a copy: a name, or `Name <address>`; may be repeated
    #[arg(long = "for", value_name = "NAME", required_unless_present = "for_file")]
    pub(super) recipients: Vec<Recipient>,
    /// A list of recipients; `-` is standard input
    ///
    /// One recipient on each line, or CSV with a header such as name,email. The ledger gets each
    /// name with its mail address. A list that can be read in two ways is rejected.
    #[arg(long, value_name = "FILE")]
    pub(super) for_file: Option<PathBuf>,
    /// Name of the image in the ledger [default: its path below the directory argument, or its
    /// file name]
    ///
    /// Images that would share a title also get the directories that tell them apart, or else a
    /// number. Those directories are arguments, or are below the working directory.
    #[arg(long, value_name = "TEXT")]
    pub(super) title: Option<Title>,
    /// The directory for the copies; `-` writes a single copy to standard output [default: the
    /// image's directory]
    #[arg(long, short, value_name = "DIR")]
    pub(super) out: Option<PathBuf>,
    /// Also mark the images in subdirectories; --out gets the same subdirectories
    #[arg(long, short)]
    pub(super) recursive: bool,
    /// Format of the copies: jpeg, png, webp, or auto (a JPEG or a HEIC gives a JPEG, a lossy WebP
    /// or AVIF a WebP, and a lossless image a PNG)
    #[arg(long, value_name = "FORMAT", default_value_t)]
    pub(super) format: CopyFormat,
    /// Fill transparent areas: white or black
    #[arg(long, value_name = "COLOUR")]
    pub(super) background: Option<Background>,
    /// The image's metadata to keep: all, no-location or none. Previews are always removed
    /// [default: no-location]
    #[arg(long, value_name = "WHICH")]
    pub(super) metadata: Option<Metadata>,
    /// Make new copies, also for recipients who have one, and overwrite existing files
    #[arg(long, short)]
    pub(super) force: bool,
    #[command(flatten)]
    pub(super) init: InitArgs,
    /// Print a line of JSON for each copy
    #[arg(long)]
    pub(super) json: bool,
}

/// Returns the recipients from `--for` and `--for-file`, and prints how they were read.
pub(super) fn recipients(args: &MarkArgs) -> Result<Vec<ListedRecipient>> {
    let file = args.for_file.as_deref();
    let text =
        file.map(|file| files::read_text(file, LIST_BYTES_MAX)).transpose()?.unwrap_or_default();
    let context = || file.map_or_else(|| "--for".to_owned(), Path::escaped);
    let list = RecipientList::parse(&text, &args.recipients).with_context(context)?;
    if list.format == ListFormat::Csv {
        output::eprint(&format!("{}: {}", context(), describe_columns(&list)));
    }
    list.warnings.iter().for_each(|warning| output::warning(warning));
    for name in args.recipients.iter().filter(|name| name.as_str().contains(',')) {
        output::warning(&format!(
            "\"{}\" counts as one recipient, who gets one copy; for several, repeat --for",
            in_message(name)
        ));
    }
    Ok(list.recipients)
}

/// Says which columns of a table were used.
fn describe_columns(list: &RecipientList) -> String {
    let names = match &list.name_columns[..] {
        [] => "no column has names".to_owned(),
        [title] => format!("the names are from the column \"{title}\""),
        titles => format!("the names are from the columns \"{}\"", titles.join("\" and \"")),
    };
    match list.address_columns.join("\" or \"").as_str() {
        "" if list.recipients.iter().any(|it| it.email.is_some()) => names,
        "" => format!("{names}, and no column has addresses"),
        titles => format!("{names}, and the addresses are from the column \"{titles}\""),
    }
}
