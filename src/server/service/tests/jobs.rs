//! Lists the jobs that the service runs on the codec threads, and tests what limits each.
//!
//! The scheduler cannot kill a thread. It stops a job only at a checkpoint, so all work between two
//! checkpoints must have a bounded input. The libraries that decode and encode a PNG, a JPEG or a
//! WebP have no checkpoints. Their time is linear in the pixels, which the job's memory limits.

use std::collections::BTreeMap;
use std::path::Path;

use stegcluster_delivery::download::{InspectedImage, PlanRequest};
use stegcluster_delivery::recipients::{LIST_BYTES_MAX, ListError, RecipientList};
use stegcluster_fixtures::images::PHOTO;
use stegcluster_imaging::cancel::{CancelFlag, Cancelled};
use stegcluster_imaging::decode::{CoverFile, ImageFile, ProbedFile};
use stegcluster_imaging::metadata::MetadataPolicy;
use stegcluster_imaging::preview::Preview;
use stegcluster_imaging::synthetic;
use stegcluster_stego::{Codec, CoverCache, EmbedKind, EmbedParams};
use stegcluster_types::OutputFormat;
use stegcluster_watermark::{
    CopyOptions, Embedder, HostImage, Key, MemoryIndex, Original, Query, Reference, SuspectImage,
};

use crate::service::delivery::{self, BatchError};

enum Limit {
    /// This work of the job reaches a checkpoint. Decoding has one, so a job with long loops of its
    /// own decodes [`uncancelled`].
    Checkpoint(fn()),
    /// The job has no checkpoint. This function asserts that it rejects a large input.
    BoundedInput(fn()),
}

/// Each function that calls `run_job`, with a limit for each of its calls.
const JOBS: [(&str, Limit); 21] = [
    ("add_reference", Limit::Checkpoint(reference)),
    ("analyse", Limit::Checkpoint(trace)),
    ("analyse_and_copy_in_one_job", Limit::Checkpoint(mark)),
    ("capacity", Limit::Checkpoint(capacity)),
    ("compare", Limit::BoundedInput(header)),
    ("compare", Limit::Checkpoint(compare)),
    ("dataset", Limit::BoundedInput(dataset)),
    ("default_cover", Limit::Checkpoint(enlarge)),
    ("extract", Limit::Checkpoint(extract)),
    ("image_facts", Limit::BoundedInput(header)),
    ("make_copy", Limit::Checkpoint(mark)),
    ("pixel_digest", Limit::Checkpoint(pixel_digest)),
    ("plan_delivery", Limit::BoundedInput(batch)),
    ("plan_delivery", Limit::BoundedInput(plan)),
    ("read_header", Limit::BoundedInput(header)),
    ("recipients", Limit::BoundedInput(recipients)),
    ("report", Limit::Checkpoint(preview)),
    ("robust_capacity", Limit::Checkpoint(robust_capacity)),
    ("run_embed", Limit::Checkpoint(embed)),
    ("search", Limit::Checkpoint(trace)),
    ("skip_reasons", Limit::BoundedInput(batch)),
];

#[test]
fn every_job_is_listed() {
    let mut unlisted = BTreeMap::<String, i32>::new();
    let mut paths = vec![Path::new(env!("CARGO_MANIFEST_DIR")).join("service")];
    while let Some(path) = paths.pop() {
        if path.is_dir() {
            let entries = std::fs::read_dir(path).unwrap().map(|entry| entry.unwrap().path());
            paths.extend(entries.filter(|path| !path.ends_with("tests")));
            continue;
        }
        let source = std::fs::read_to_string(path).unwrap();
        let code = source.split("#[cfg(test)]\nmod tests {").next().unwrap();
        for (at, _) in code.match_indices(".run_job(") {
            let (_, function) = code[..at].rsplit_once("fn ").unwrap();
            *unlisted.entry(function.split(['(', '<']).next().unwrap().into()).or_default() += 1;
        }
    }
    for (function, _) in JOBS {
        *unlisted.entry(function.into()).or_default() -= 1;
    }
    unlisted.retain(|_, count| *count != 0);
    assert!(unlisted.is_empty(), "give each job a limit, and list it in JOBS: {unlisted:?}");
}

#[test]
fn every_job_has_its_limit() {
    let flag = CancelFlag::default();
    flag.cancel();
    for (function, limit) in JOBS {
        match limit {
            Limit::Checkpoint(work) => assert_eq!(flag.run(work), Err(Cancelled), "{function}"),
            Limit::BoundedInput(check) => check(),
        }
    }
}

/// Runs `work` to its end, even within a cancelled job.
fn uncancelled<T>(work: impl FnOnce() -> T) -> T {
    CancelFlag::default().run(work).unwrap()
}

fn photo() -> ImageFile<'static> {
    ImageFile::open(PHOTO).unwrap()
}

fn codec() -> Codec {
    Codec::new(CoverCache::new(16 << 20))
}

fn capacity() {
    stegcluster_stego::safe_capacity_of_file(photo(), None, None, true).unwrap();
}

fn robust_capacity() {
    stegcluster_stego::robust_capacity(photo()).unwrap();
}

fn compare() {
    stegcluster_stego::changes(photo(), photo()).unwrap();
}

fn enlarge() {
    stegcluster_stego::enlarge(PHOTO, 1).unwrap();
}

fn embed() {
    let params = EmbedParams {
        cover: CoverFile::new(PHOTO),
        secret: b"secret",
        name: None,
        passphrase: None,
        method: None,
        format: OutputFormat::Auto,
        bits: None,
        seed: b"seed",
        metadata: MetadataPolicy::Drop,
        is_common: false,
    };
    let job = Codec::plan(&params, EmbedKind::Ordinary, &photo().info()).unwrap();
    // The first run leaves the decoded cover in the cache.
    let codec = codec();
    uncancelled(|| codec.run(job, &params).unwrap());
    codec.run(job, &params).unwrap();
}

fn extract() {
    codec().extract(PHOTO, None).unwrap_err();
}

fn preview() {
    Preview::new(PHOTO, 100).unwrap();
}

fn mark() {
    let embedder = Embedder::new(&Key::new([7; 32]));
    let host = uncancelled(|| HostImage::open(PHOTO, CopyOptions::default(), &embedder).unwrap());
    host.embed(&embedder, 1).unwrap();
}

fn trace() {
    let suspect = uncancelled(|| SuspectImage::open(PHOTO).unwrap());
    let index = MemoryIndex::new(&Key::new([7; 32]));
    let Ok(_) = stegcluster_watermark::trace(&index, Query::new(&suspect));
}

fn reference() {
    Reference::new(&Original::open(PHOTO, Default::default()).unwrap());
}

fn dataset() {
    assert!(synthetic::dataset(u8::MAX).is_none());
}

/// A child process with a CPU limit reads the headers of all formats but PNG and JPEG. Of those
/// two, only a JPEG's scans and tables cost more than their bytes.
fn header() {
    let jpeg = include_bytes!("../../../../fuzz/seeds/decode/rgb.jpg");
    let last_scan = jpeg.windows(2).rposition(|marker| marker == b"\xff\xda").unwrap();
    let (start, scan) = jpeg[..jpeg.len() - 2].split_at(last_scan);
    let error =
        ProbedFile::new([start, &scan.repeat(1000), b"\xff\xd9"].concat().into()).unwrap_err();
    assert!(error.to_string().contains("scans"), "{error}");
}

fn batch() {
    let json = format!("[{}]", " ".repeat(delivery::BATCH_BYTES_MAX));
    assert!(matches!(delivery::parse::<Vec<u8>>(json.as_bytes()), Err(BatchError::TooLarge)));
}

fn plan() {
    let recipients = RecipientList::parse("Ida\nTom", &[]).unwrap().recipients;
    let images = vec![InspectedImage { path: String::new(), facts: None }; 50_001];
    PlanRequest { images, recipients }.plan_bytes().unwrap_err();
}

fn recipients() {
    let list = "a\n".repeat(LIST_BYTES_MAX as usize / 2);
    assert_eq!(RecipientList::parse(&list, &[]), Err(ListError::TooLarge));
}

fn pixel_digest() {
    photo().pixel_digest().unwrap();
}
