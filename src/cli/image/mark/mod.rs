//! `stegcluster mark`: creates a watermarked copy of an image for each recipient.
//!
//! `plan` and `places` decide the path of every copy. Each image is then one job of a batch, in
//! which `marker` fetches the copies that are missing, and lists them in a `manifest`. `existing`
//! looks up a file that already has a copy's path.

mod args;
mod existing;
mod manifest;
mod marker;
mod places;
mod plan;

use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use itertools::Itertools as _;
use parking_lot::Mutex;
use stegcluster_api::ident::counted;
use stegcluster_delivery::paths::Layout;
use stegcluster_delivery::selection::has_image_extension;
use stegcluster_imaging::metadata::{MetadataPolicy, OutputKind};
use stegcluster_ops::client::Client;
use stegcluster_platform::clock;
use stegcluster_watermark::CopyOptions;

pub use self::args::MarkArgs;
use self::args::recipients;
use self::manifest::Manifest;
use self::marker::{CopyCounts, Marker};
use self::places::Manifests;
use self::plan::{Delivery, ImageJob};
use super::batch::{Batch, Scope};
use crate::exit;
use crate::files::{self, EscapedPath as _, is_stdio};
use crate::flags::servers::{connection_flags, watermark_client};
use crate::output;
use crate::output::destination::Destination;

/// Writes a watermarked copy of each image for each recipient, unless that copy exists. A failure
/// does not stop the other images.
///
/// # Errors
/// The recipients cannot be read or contradict a manifest, two copies would get the same path, or
/// `--out` is unusable.
pub fn run(args: &MarkArgs) -> Result<exit::Code> {
    files::check_stdin(&[("the list", args.for_file.as_slice()), ("an image", &args.images)])?;
    let recipients = recipients(args)?;
    let scope = Scope { is_recursive: args.recursive, has_unseen: false };
    let mut batch = Batch::new(&args.images, scope, args.json);
    batch.skip_raw_twins();
    let MarkArgs { format, background, metadata, .. } = *args;
    let mut delivery = Delivery {
        layout: prepare_layout(args, &batch, recipients.len())?,
        recipients,
        out: args.out.as_deref(),
        options: CopyOptions {
            format,
            background,
            metadata: MetadataPolicy::new(OutputKind::MarkedCopy, metadata),
        },
    };
    let mut jobs = plan::plan(batch.take_images(), &delivery)?;
    if jobs.iter().all(|job| job.input.is_err()) {
        // With nothing to mark, no node is asked, and no ledger is begun.
        for job in jobs {
            if let Err(error) = job.input {
                batch.fail(&job.path, &error);
            }
        }
        return Ok(finish(batch, 0, CopyCounts::default()));
    }
    let cluster = args.servers.ledger_cluster_or_new(args.init)?;
    let client = watermark_client(&cluster)?;
    places::rename_copies_of_copies(&mut jobs, &delivery, &client)?;
    let manifests = open_manifests(args, &delivery, &jobs)?;
    places::separate_namesakes(&mut jobs, &mut delivery, &manifests, &client)?;
    places::use_listed_paths(&mut jobs, &delivery, &manifests);
    for (root, manifest) in &manifests {
        let is_replaced = |path: &&Path| args.force || !path.exists();
        manifest.lock().withhold(targets_in(root, &jobs).filter(is_replaced))?;
    }
    let marker =
        Marker { args, client: &client, delivery: &delivery, manifests, counts: Mutex::default() };
    let marked = batch
        .run(&client, jobs, |path, plan, session, out| marker.mark(path, plan?, session, out))
        .len();
    let counts = *marker.counts.lock();
    marker.manifests.values().try_for_each(|manifest| manifest.lock().finish())?;
    marker.print_notes(counts);
    let code = finish(batch, marked, counts);
    if marked > 0 && cluster.best().is_some_and(|status| status.nodes.len() == 1) {
        remind_of_backup(&client);
    }
    Ok(code)
}

/// Says in one line how many copies only the disk of a single node has.
fn remind_of_backup(client: &Client) {
    // The copies are made, so a node that has just stopped is no error.
    let Ok(last) = client.last_backup() else { return };
    if last.value.newer_copies > 0 {
        let copies = counted(last.value.newer_copies, "copy");
        let flags = connection_flags();
        let time = std::time::UNIX_EPOCH + Duration::from_millis(clock::unix_ms());
        let time = humantime::format_rfc3339_seconds(time).to_string().replace(['-', ':'], "");
        output::eprint(&format!(
            "{copies} in no backup: stegcluster backup create -o {time}.jsonl{flags}"
        ));
    }
}

/// Prints the summary of a run that has `marked` this many images, and returns its exit code.
fn finish(batch: Batch, marked: usize, counts: CopyCounts) -> exit::Code {
    let copies = counted(counts.new, "copy");
    let existing = match counts.existing {
        0 => String::new(),
        count => format!(", {count} existing"),
    };
    let code = batch.finish(&format!("{marked} marked ({copies}, {} weak{existing})", counts.weak));
    exit::worst(code, if marked == 0 { exit::FAILED } else { exit::OK })
}

/// Chooses the layout, and checks that `--out` can take it.
fn prepare_layout(args: &MarkArgs, batch: &Batch, recipients: usize) -> Result<Option<Layout>> {
    match &args.out {
        Some(out) if is_stdio(out) => {
            let is_single = !batch.is_several() && recipients == 1;
            ensure!(is_single, "--out - takes only one copy; name a directory");
            // Reject a terminal before any node is asked.
            Destination::open_binary(out, args.force)?;
            return Ok(None);
        }
        Some(out) => {
            let is_file_name = !out.is_dir() && has_image_extension(out);
            ensure!(!is_file_name, "--out takes a directory, not {}", out.escaped());
            files::create_dir(out)?;
        }
        None => {}
    }
    // A list may grow, and its earlier copies must then stay where they are.
    let is_delivery = args.out.is_some() || args.for_file.is_some() || recipients > 1;
    Ok(Some(if batch.is_several() && is_delivery { Layout::ByRecipient } else { Layout::Flat }))
}

/// Opens the manifest of each directory that gets copies, if this run needs one there.
fn open_manifests(args: &MarkArgs, delivery: &Delivery, jobs: &[ImageJob]) -> Result<Manifests> {
    let roots =
        jobs.iter().flat_map(|job| &job.input).map(|plan| &plan.original.destination).unique();
    let mut manifests = Manifests::new();
    // All runs take their locks in the same order, so none waits for another in a cycle.
    for root in roots.sorted_by_key(|root| plan::resolved(root)) {
        let manifest = match delivery.layout {
            None => None,
            // A manifest of an earlier run must not list a path that gets another copy.
            Some(Layout::Flat) if args.for_file.is_none() => {
                Manifest::open_if_it_lists(root, targets_in(root, jobs))?
            }
            Some(_) => Some(Manifest::open(root)?),
        };
        let Some(manifest) = manifest else { continue };
        manifest.check_names(&delivery.recipients)?;
        manifests.insert(root.clone(), Mutex::new(manifest));
    }
    Ok(manifests)
}

/// Returns the paths of the copies that belong into the manifest of `root`.
fn targets_in<'a>(root: &'a Path, jobs: &'a [ImageJob]) -> impl Iterator<Item = &'a Path> {
    let plans = jobs
        .iter()
        .flat_map(|job| &job.input)
        .filter(move |plan| plan.original.destination == root);
    plans.flat_map(|plan| &plan.targets).map(|target| target.path.as_path())
}
