//! `stegcluster records`: reads the ledger.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use itertools::Itertools as _;
use serde::Serialize;
use stegcluster_api::codec::{Consistency, RecordView};
use stegcluster_api::filter::{RecordFilter, Since};
use stegcluster_api::ident::{RecordId, counted};
use stegcluster_api::limits::{RECORDS_PAGE, RECORDS_PAGE_MAX};
use stegcluster_api::problem::Code;
use stegcluster_api::record::{
    Erasure, NameSearch, Occurrence, Parent, Recipient, Record, Title, Watermark, folded,
};
use stegcluster_api::shell_word;
use stegcluster_imaging::decode::ImageFile;
use stegcluster_imaging::limits::DECODE_BYTES_MAX;
use stegcluster_ops::client::{Client, ClientError};
use stegcluster_platform::clock;
use stegcluster_types::Digest;

use super::forget;
use crate::exit;
use crate::flags::servers::ServersArgs;
use crate::{files, output};

/// List or show records, or erase a recipient's name
///
/// The ledger is the cluster's database. It has a record for each marked copy, and for each file
/// that a node has embedded. To read it, a node needs a quorum: more than half of the voting nodes
/// must run and reach each other. With --stale, you can read it without a quorum.
#[derive(Debug, clap::Args)]
#[command(
    mut_args(|arg| arg.global(true)),
    after_help = "Examples:
  stegcluster records list --for press --since 7d
  stegcluster records list --image photo.jpg
  stegcluster records list --all --json
  stegcluster records get 01980f5e-0000-7000-8000-000000000000"
)]
pub struct RecordsArgs {
    #[command(flatten)]
    servers: ServersArgs,
    #[command(subcommand)]
    action: RecordsCommand,
}

#[derive(Debug, clap::Subcommand)]
enum RecordsCommand {
    /// List records, newest first
    List {
        /// Maximum number of records to list
        #[arg(long, value_name = "N", default_value_t = RECORDS_PAGE)]
        #[arg(value_parser = clap::builder::RangedU64ValueParser::<usize>::new().range(1..))]
        limit: usize,
        /// List every matching record
        #[arg(long, conflicts_with = "limit")]
        all: bool,
        /// Show the whole id, the node and the method of each record
        #[arg(long, short)]
        verbose: bool,
        #[command(flatten)]
        scan: ScanArgs,
        /// Print a line of JSON for each record
        #[arg(long)]
        json: bool,
    },
    /// Show one record
    Get {
        /// The record's id, or its last 12 characters, as the dashboard shows them
        #[arg(value_name = "ID", value_parser = |text: &str| text.trim_start_matches('…').parse::<RecordId>())]
        id: RecordId,
        /// Read from the first node that responds, even without a quorum (more than half of the
        /// voting nodes). That node may lack the newest changes
        #[arg(long)]
        stale: bool,
        /// Print a line of JSON instead of text
        #[arg(long)]
        json: bool,
    },
    Forget(forget::ForgetArgs),
}

/// The filters, start position and read consistency of a scan.
#[derive(Debug, Default, clap::Args)]
struct ScanArgs {
    /// Only the copies for this recipient. Give the whole name; case is ignored. A name
    /// or a mail address shows everybody who has it, and `Name <address>` one of them
    #[arg(long = "for", value_name = "NAME")]
    recipient: Option<Recipient>,
    /// Only the records of this file: an unchanged copy, or an original. This also works if you
    /// have changed the original's metadata, such as its keywords
    #[arg(long, value_name = "FILE")]
    image: Option<PathBuf>,
    /// Only the records since a date (2026-03-01, in UTC), since an RFC 3339 time, or within a
    /// duration (7d, 12h)
    #[arg(long, value_name = "TIME", value_parser = |text: &str| Since::parse(text, clock::unix_ms()))]
    since: Option<Since>,
    /// Continue a listing after the record with this id
    #[arg(long, value_name = "ID")]
    after: Option<RecordId>,
    /// Read from the first node that responds, even without a quorum (more than half of the
    /// voting nodes). That node may lack the newest changes
    #[arg(long)]
    stale: bool,
}

impl ScanArgs {
    fn consistency(&self) -> Consistency {
        if self.stale { Consistency::Stale } else { Consistency::Linearizable }
    }

    /// Returns the filters of which a record must match one. Fails if the image cannot be read.
    fn filters(&self) -> anyhow::Result<Vec<RecordFilter>> {
        let filter =
            |image| RecordFilter { recipient: self.recipient.clone(), image, since: self.since };
        let Some(path) = &self.image else { return Ok(vec![filter(None)]) };
        let file = files::read_image(path, DECODE_BYTES_MAX)?;
        // Only marked copies have the pixel digest of their original.
        let pixel_digest = ImageFile::open(&file).and_then(ImageFile::pixel_digest).ok();
        let digests = [Digest::sha256(&file)].into_iter().chain(pixel_digest);
        Ok(digests.map(|digest| filter(Some(digest))).collect())
    }
}

/// How a listing has ended.
enum ListingEnd {
    Complete,
    /// It could continue after this record.
    Limit(RecordId),
    NoMatch,
    /// No record is for the recipient, but some are for these similar names.
    SimilarNames(Vec<Recipient>),
}

impl ListingEnd {
    fn note(&self, scan: &ScanArgs) -> Option<String> {
        Some(match self {
            Self::Complete => return None,
            Self::Limit(next) => {
                format!("there are more records; add --all, or continue with --after {next}")
            }
            Self::NoMatch if scan.image.is_some() => NO_SUCH_IMAGE.to_owned(),
            Self::NoMatch => "no record matches".to_owned(),
            Self::SimilarNames(names) => {
                let names = names.iter().map(|name| shell_word(name.as_str())).join(" or ");
                format!("no record matches; --for needs the whole name. These are similar: {names}")
            }
        })
    }
}

/// The note for an `--image` without records.
const NO_SUCH_IMAGE: &str = "no record matches; --image finds an original only while it has the same \
    pixels, and a copy only while it is unchanged. Use --for, or try `stegcluster trace` for a copy";
/// A search for similar names ends with this many names, or after this many requests.
const SIMILAR_NAMES_MAX: usize = 10;
const SIMILAR_NAME_REQUESTS_MAX: usize = 50;

/// Lists or shows records, or erases a name.
pub fn run(args: RecordsArgs) -> anyhow::Result<exit::Code> {
    let connect = || args.servers.client(Duration::from_secs(30));
    match args.action {
        RecordsCommand::List { limit, all, verbose, scan, json } => {
            let limit = if all { usize::MAX } else { limit };
            if json {
                print_lines(&connect()?, &scan, limit)?;
            } else {
                print_table(&connect()?, &scan, limit, verbose)?;
            }
        }
        RecordsCommand::Get { id, stale, json } => {
            let record = get(&connect()?, &id, stale)?;
            output::print(&if json { json_line(&record)? } else { details(&record) });
        }
        RecordsCommand::Forget(forget) => return forget::run(&args.servers, forget),
    }
    Ok(exit::OK)
}

/// Returns the record with this id, or else the only one with this short id.
fn get(client: &Client, id: &RecordId, stale: bool) -> anyhow::Result<RecordView> {
    let read = if stale { Client::stale_record } else { Client::record };
    let error = match read(client, id) {
        Ok(response) => return Ok(response.value),
        Err(error) => error,
    };
    let is_absent = matches!(error.last, ClientError::Rejected { code: Some(Code::NotFound), .. });
    let mut found = Vec::new();
    if is_absent && id.as_str().len() == RecordId::SHORT_LENGTH {
        // No index has the ends of the ids.
        let scan = ScanArgs { stale, ..ScanArgs::default() };
        for_each_page(client, &scan, &RecordFilter::default(), usize::MAX, |page| {
            found.extend(page.into_iter().filter(|view| view.record.id.has_short_id(id.as_str())));
            Ok(())
        })?;
    }
    let ids = found.iter().map(|view| &view.record.id).join(", ");
    anyhow::ensure!(found.len() < 2, "several ids end with {id}; pass one of them: {ids}");
    Ok(found.pop().ok_or(error)?)
}

/// Prints a table of up to `limit` records, and a note if there are more or none.
fn print_table(
    client: &Client,
    scan: &ScanArgs,
    limit: usize,
    is_verbose: bool,
) -> anyhow::Result<()> {
    let mut rows = Vec::new();
    let end = list(client, scan, limit, |page| {
        rows.extend(page.iter().map(|view| row(view, is_verbose)));
        Ok(())
    })?;
    output::print(&table(&rows, is_verbose));
    end.note(scan).inspect(|note| output::eprint(note));
    Ok(())
}

/// Prints up to `limit` records as lines of JSON, page by page.
fn print_lines(client: &Client, scan: &ScanArgs, limit: usize) -> anyhow::Result<()> {
    let result = list(client, scan, limit, |page| {
        let lines: String = page.iter().map(json_line).try_collect()?;
        anyhow::ensure!(output::try_print(&lines), OutputEnded);
        Ok(())
    });
    match result {
        Ok(end) => drop(end.note(scan).inspect(|note| output::progress(note))),
        Err(error) if error.is::<OutputEnded>() => {}
        Err(error) => return Err(error),
    }
    Ok(())
}

/// Passes up to `limit` records that match `scan` to `sink`, the newest first.
fn list(
    client: &Client,
    scan: &ScanArgs,
    limit: usize,
    mut sink: impl FnMut(Vec<RecordView>) -> anyhow::Result<()>,
) -> anyhow::Result<ListingEnd> {
    let filters = scan.filters()?;
    let mut count = 0;
    let mut counting_sink = |page: Vec<RecordView>| {
        count += page.len();
        sink(page)
    };
    let next = match &filters[..] {
        [filter] => for_each_page(client, scan, filter, limit, counting_sink)?,
        filters => {
            let (records, next) = merge(client, scan, filters, limit)?;
            counting_sink(records)?;
            next
        }
    };
    if let Some(next) = next {
        return Ok(ListingEnd::Limit(next));
    }
    if count > 0 {
        return Ok(ListingEnd::Complete);
    }
    let names = similar_names(client, scan, &filters)?;
    Ok(if names.is_empty() { ListingEnd::NoMatch } else { ListingEnd::SimilarNames(names) })
}

/// Returns the newest `limit` records that match one of `filters`, and the cursor for the rest.
fn merge(
    client: &Client,
    scan: &ScanArgs,
    filters: &[RecordFilter],
    limit: usize,
) -> anyhow::Result<(Vec<RecordView>, Option<RecordId>)> {
    let mut oldest_first = BTreeMap::new();
    let mut has_more = false;
    for filter in filters {
        let next = for_each_page(client, scan, filter, limit, |page| {
            for view in page {
                oldest_first.insert((view.record.time_ms, view.record.id.clone()), view);
            }
            Ok(())
        })?;
        has_more |= next.is_some();
    }
    has_more |= oldest_first.len() > limit;
    let records = oldest_first.into_values().rev().take(limit).collect_vec();
    let next = if has_more { records.last().map(|view| view.record.id.clone()) } else { None };
    Ok((records, next))
}

/// Returns the recipients whose names contain or resemble that of `--for`, among the records that
/// match the rest of `filters`.
fn similar_names(
    client: &Client,
    scan: &ScanArgs,
    filters: &[RecordFilter],
) -> anyhow::Result<Vec<Recipient>> {
    let Some(wanted) = &scan.recipient else { return Ok(Vec::new()) };
    let search = NameSearch::new(wanted);
    let part = folded(wanted.as_str());
    let is_similar = |name: &Recipient| {
        let has_part = folded(name.as_str()).contains(&part);
        !wanted.selects(name) && (has_part || search.find_in(name.as_str()) != Occurrence::Absent)
    };
    let mut names = Vec::new();
    for filter in filters {
        let filter = RecordFilter { recipient: None, ..filter.clone() };
        let mut after = None;
        for _ in 0..SIMILAR_NAME_REQUESTS_MAX {
            let page =
                client.search(&filter, wanted.as_str(), after.as_ref(), scan.consistency())?.value;
            // The node also finds titles.
            let found = page.records.into_iter().filter_map(|view| view.record.mark?.recipient);
            for name in found.filter(is_similar) {
                if !names.contains(&name) && names.len() < SIMILAR_NAMES_MAX {
                    names.push(name);
                }
            }
            after = page.next;
            if after.is_none() || names.len() == SIMILAR_NAMES_MAX {
                break;
            }
        }
    }
    Ok(names)
}

/// Ends a listing that nobody gets any more. `destination` knows whether that is a failure.
#[derive(Debug, thiserror::Error)]
#[error("standard output takes no more records")]
struct OutputEnded;

/// Reads up to `limit` records, and passes them to `sink` page by page. Returns the cursor for the
/// remaining records, if there are any.
fn for_each_page(
    client: &Client,
    scan: &ScanArgs,
    filter: &RecordFilter,
    limit: usize,
    mut sink: impl FnMut(Vec<RecordView>) -> anyhow::Result<()>,
) -> anyhow::Result<Option<RecordId>> {
    let mut after = scan.after.clone();
    let mut count = 0;
    loop {
        let size = (limit - count).min(RECORDS_PAGE_MAX);
        let response = client.records(filter, after.as_ref(), size, scan.consistency())?;
        let server = client.servers().nth(response.server_index);
        let page = response.value;
        count += page.records.len();
        sink(page.records)?;
        if page.next.is_none() || count >= limit {
            return Ok(page.next);
        }
        anyhow::ensure!(page.next != after, "{server} repeats a page");
        after = page.next;
    }
}

fn json_line(record: &RecordView) -> anyhow::Result<String> {
    #[derive(Serialize)]
    struct Line<'a> {
        record: &'a RecordView,
    }
    Ok(serde_json::to_string(&Line { record })? + "\n")
}

fn table(rows: &[Vec<String>], is_verbose: bool) -> String {
    let header = ["ID", "TIME", "FOR", "TITLE", "NODE", "METHOD"];
    output::table(if is_verbose { &header } else { &header[..4] }, rows)
}

/// Unless `is_verbose`, a long id has only its end, which `records get` accepts.
fn row(RecordView { record, time, .. }: &RecordView, is_verbose: bool) -> Vec<String> {
    let (recipient, title) = match (&record.mark, &record.erasure) {
        (Some(mark), _) => (recipient(mark), title(mark).to_owned()),
        (None, Some(Erasure { recipients, titles })) => {
            let names = counted(recipients.len(), "name");
            ("-", format!("(removed {names} and {})", counted(titles.len(), "title")))
        }
        (None, None) => ("-", "-".to_owned()),
    };
    let Record { id, node, method, .. } = record;
    let id = match id.as_str().len().checked_sub(RecordId::SHORT_LENGTH) {
        Some(start @ 2..) if !is_verbose => format!("…{}", &id.as_str()[start..]),
        Some(_) | None => id.to_string(),
    };
    let mut cells = vec![id, time.clone(), recipient.to_owned(), title];
    if is_verbose {
        cells.extend([node.to_string(), method.to_string()]);
    }
    cells
}

fn recipient(mark: &Watermark) -> &str {
    mark.recipient.as_ref().map_or(Recipient::ERASED, Recipient::as_str)
}

fn title(mark: &Watermark) -> &str {
    mark.title.as_ref().map_or("-", Title::as_str)
}

/// Returns one line for each field that the record has.
fn details(RecordView { record, time, signal }: &RecordView) -> String {
    let mut fields = vec![
        ("id", record.id.to_string()),
        ("time", time.clone()),
        ("node", record.node.to_string()),
        ("method", record.method.to_string()),
    ];
    fields.extend(record.by.as_ref().map(|token| ("token", token.to_string())));
    if let Some(mark) = &record.mark {
        fields.extend([("for", recipient(mark).into()), ("title", title(mark).into())]);
        fields.push(("watermark", mark.id.to_string()));
        fields.extend(signal.map(|signal| ("signal", signal.to_string())));
        fields.extend(mark.options.map(|options| ("options", output::mark_flags(options))));
        fields.push(("key", mark.key.to_string()));
        fields.extend(mark.parents.iter().map(|Parent { id, image, .. }| {
            ("parent", format!("the copy with watermark {id}, of the original {image}"))
        }));
    } else if record.has_image() {
        let bound = if record.hides_sizes() { "at most " } else { "" };
        fields.push(("secret", format!("{bound}{}", counted(record.secret_bytes, "byte"))));
    }
    if record.has_image() {
        let file = |bytes, digest| match bytes {
            0 => format!("SHA-256 {digest}"),
            _ => format!("{bytes} bytes, SHA-256 {digest}"),
        };
        fields.push(("original", file(record.cover_bytes, record.cover_sha256)));
        fields.push(("result", file(record.stego_bytes, record.stego_sha256)));
    }
    if let Some(Erasure { recipients, titles }) = &record.erasure {
        fields.extend(
            recipients.iter().map(|id| ("erased", format!("the recipient of watermark {id}"))),
        );
        fields.extend(titles.iter().map(|id| ("erased", format!("the title of watermark {id}"))));
    }
    fields.iter().map(|(name, value)| format!("{name:<10}{value}\n")).join("")
}

#[cfg(test)]
mod tests {
    use stegcluster_fixtures::records::{child_record, in_format_3, mark_record, record};
    use stegcluster_types::{Method, Signal};

    use super::*;

    #[test]
    fn parent_is_shown() {
        let child = child_record("b", "bob", &mark_record("a", "anna"));
        let text = details(&child.into());
        assert!(text.contains("parent    the copy with watermark ca978112ca1bbdca, of"), "{text}");
    }

    #[test]
    fn signal_is_shown_instead_of_its_code() {
        let copy = mark_record("a", "anna");
        for (format, record) in [(3, in_format_3(copy.clone())), (4, copy)] {
            let view = RecordView::from(record);
            assert_eq!((view.signal, view.record.secret_bytes), (Some(Signal::TwoBands), 0));
            let text = details(&view);
            assert!(text.contains("signal    two_bands\n"), "{text}");
            assert_eq!(text.contains("options   --format auto\n"), format == 4, "{text}");
        }
        assert_eq!(RecordView::from(record("a", "a")).signal, None);
    }

    #[test]
    fn erased_names_and_erasures_are_shown() {
        let erased = mark_record("a", "anna").redacted();
        let erasure = Some(Erasure {
            recipients: vec![erased.mark.as_ref().unwrap().id],
            titles: Vec::new(),
        });
        let erasure = Record { method: Method::Erasure, erasure, ..record("e", "") };
        let views = [erasure, mark_record("b", "bob"), erased].map(RecordView::from);
        let expected = "\
ID  TIME                      FOR       TITLE
e   1970-01-01T00:00:00.001Z  -         (removed 1 name and 0 titles)
b   1970-01-01T00:00:00.001Z  bob       b.jpg
a   1970-01-01T00:00:00.001Z  (erased)  -
";
        assert_eq!(table(&views.each_ref().map(|view| row(view, false)), false), expected);
        assert!(row(&views[1], true).ends_with(&["n1".to_owned(), "mark".to_owned()]));
        assert!(
            details(&views[0])
                .ends_with("erasure\nerased    the recipient of watermark ca978112ca1bbdca\n")
        );
        assert!(details(&views[2]).contains("for       (erased)\n"));
    }
}
