//! Runs a command on many images: expands directories, shows progress, and goes on after a bad
//! file. Begin with [`Batch::new`].

use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc;

use itertools::Itertools as _;
use parking_lot::Mutex;
use stegcluster_api::problem::Code;
use stegcluster_delivery::selection::{ChosenImage, is_unseen, raw_twins};
use stegcluster_ops::advice::warning_text;
use stegcluster_ops::client::{Client, ClientError, RetryError, TransportError};
use stegcluster_types::Warning;

use super::failure;
use crate::exit;
use crate::files::{self, EscapedPath as _, is_image, list};
use crate::{interrupt, output};

/// A node gets as many images at once as this machine has cores, within these bounds. With two, it
/// works on one while it receives the next. Too many would time out in the queue of a node with
/// little memory.
const IMAGES_PER_SERVER_MIN: usize = 2;
const IMAGES_PER_SERVER_MAX: usize = 8;

/// Why a file in a directory is skipped.
pub const NOT_AN_IMAGE: &str = "it is not an image";
const OF_ANOTHER_PROGRAM: &str =
    "it is hidden, or the trash, a version or a preview of another program";

/// The images of one command.
pub struct Batch {
    images: Vec<ChosenImage>,
    /// The number of directory entries that were left out on purpose.
    skipped: usize,
    /// The number of images and directories with an error.
    failed: usize,
    /// The number of images that were not tried, because the cluster is unavailable.
    not_tried: usize,
    code: exit::Code,
    /// True if the user named several images, or a directory.
    is_several: bool,
    /// True for `--json`.
    is_json: bool,
}

/// Which files of a directory a [`Batch`] takes.
#[derive(Clone, Copy)]
pub struct Scope {
    pub is_recursive: bool,
    /// True to include hidden files, and those of other programs.
    pub has_unseen: bool,
}

/// The codes of the warnings that say nothing about the image of their response.
const ABOUT_THE_NODE: [&str; 3] = ["wrong_clock", "no_reference", "reference_not_replicated"];

/// The work on the image at `path`.
pub struct Job<Input> {
    pub path: PathBuf,
    pub input: Input,
}

/// What a job has to say. It is printed once all earlier jobs have ended.
#[derive(Default)]
pub struct Messages(Vec<Message>);

enum Message {
    Result(String),
    Progress(String),
    Warning(PathBuf, String),
    /// It holds for the whole run.
    RunWarning(String),
}

impl Messages {
    /// Defers [`output::print`].
    pub fn print(&mut self, text: String) {
        self.0.push(Message::Result(text));
    }

    /// Defers [`output::progress`].
    pub fn progress(&mut self, text: String) {
        self.0.push(Message::Progress(text));
    }

    /// Defers [`output::warn`].
    pub fn warn(&mut self, path: &Path, warning: &str) {
        self.0.push(Message::Warning(path.to_owned(), warning.to_owned()));
    }

    /// Like [`Self::warn`], for a node's warning. One about the node itself names no file.
    pub fn pass_on(&mut self, path: &Path, warning: &Warning) {
        let text = warning_text(warning);
        if ABOUT_THE_NODE.contains(&warning.code.as_ref()) {
            self.0.push(Message::RunWarning(text));
        } else {
            self.warn(path, &text);
        }
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Prints the messages now.
    pub fn show(self) {
        for message in self.0 {
            match message {
                Message::Result(text) => output::print(&text),
                Message::Progress(text) => output::progress(&text),
                Message::Warning(path, warning) => output::warn(&path, &warning),
                Message::RunWarning(warning) => output::warning(&warning),
            }
        }
    }
}

/// What became of an image without an error.
pub enum Processed<T> {
    Done(T),
    Skipped { reason: &'static str },
}

/// How the work on one image has ended.
enum JobEnd<T> {
    Finished(T),
    Failed(anyhow::Error),
    /// The batch stopped before the image was done. Another job reports the cause.
    NotTried,
}

impl Batch {
    /// Lists the images. In a directory, recognises images by their content, and
    /// names the files that it skips.
    pub fn new(args: &[PathBuf], scope: Scope, is_json: bool) -> Self {
        let mut batch = Self {
            images: Vec::new(),
            skipped: 0,
            failed: 0,
            not_tried: 0,
            code: exit::OK,
            is_several: args.len() > 1 || args.iter().any(|path| path.is_dir()),
            is_json,
        };
        for path in args.iter().cloned() {
            if !path.is_dir() {
                batch.images.push(ChosenImage { path, root: None });
                continue;
            }
            // A shell's `*` includes the directories of other programs.
            if !scope.has_unseen
                && args.len() > 1
                && path.file_name().is_some_and(|name| is_unseen(Path::new(""), name.as_ref()))
            {
                batch.skip(&path, OF_ANOTHER_PROGRAM);
                continue;
            }
            let before = (batch.images.len(), batch.failed);
            batch.add_directory(&path, &path, scope);
            if before == (batch.images.len(), batch.failed) {
                batch.fail(&path, &anyhow::anyhow!("the directory has no images"));
            }
        }
        batch
    }

    /// Removes the images, without repeats, from which the caller makes the jobs for [`Self::run`].
    pub fn take_images(&mut self) -> Vec<ChosenImage> {
        self.images.drain(..).unique_by(|image| image.path.clone()).collect()
    }

    /// Skips each RAW file whose JPEG or HEIF is in the batch. Cameras write both for one photo.
    pub fn skip_raw_twins(&mut self) {
        let twins = raw_twins(self.images.iter().map(|image| image.path.as_path()));
        for twin in self.images.extract_if(.., |image| twins.contains(&image.path)).collect_vec() {
            self.skip(&twin.path, "it is the RAW file of the photo beside it");
        }
    }

    fn add_directory(&mut self, root: &Path, dir: &Path, scope: Scope) {
        let entries = match list(dir) {
            Ok(entries) => entries,
            Err(error) => return self.fail(dir, &error),
        };
        for path in entries {
            if !scope.has_unseen && is_unseen(root, &path) {
                // Most directories have a hidden file, so only the summary counts those.
                if files::base_name(&path).starts_with('.') {
                    self.skipped += 1;
                } else {
                    self.skip(&path, OF_ANOTHER_PROGRAM);
                }
                continue;
            }
            let reason = match (path.is_dir(), path.is_symlink()) {
                (true, false) if scope.is_recursive => {
                    self.add_directory(root, &path, scope);
                    continue;
                }
                (true, false) => "it is a directory; --recursive includes it",
                // Links to directories could form a cycle.
                (true, true) => "it is a link to a directory",
                (false, _) if is_image(&path) => {
                    self.images.push(ChosenImage { path, root: Some(root.to_owned()) });
                    continue;
                }
                (false, _) => NOT_AN_IMAGE,
            };
            self.skip(&path, reason);
        }
    }

    /// Returns true if the user named several images, or a directory.
    pub fn is_several(&self) -> bool {
        self.is_several
    }

    /// Runs `jobs` on enough threads to keep the servers of `client` busy, and reports on them in
    /// their order. `work` gets a session of its own for each job. Stops at the first error that
    /// would repeat for all others. Returns the results of the jobs that succeeded.
    pub fn run<Input: Send, Done: Send>(
        &mut self,
        client: &Client,
        jobs: Vec<Job<Input>>,
        work: impl Fn(&Path, Input, Client, &mut Messages) -> anyhow::Result<Processed<Done>> + Sync,
    ) -> Vec<Done> {
        let threads = jobs.len().min(client.servers().len() * images_at_once());
        let progress = self.is_several.then(|| output::progress_bar(jobs.len()));
        let is_stopped = AtomicBool::new(false);
        let run_job = |(turn, Job { path, input })| {
            let mut messages = Messages::default();
            let session = client.session_in_turn(turn);
            let result = unless_stopped(&is_stopped, || work(&path, input, session, &mut messages));
            (path, messages, result)
        };
        let mut results = Vec::new();
        let turns = jobs.into_iter().enumerate();
        for_each_in_order(turns, threads, run_job, |(path, messages, result)| {
            messages.show();
            match result {
                JobEnd::Finished(Processed::Done(done)) => results.push(done),
                JobEnd::Finished(Processed::Skipped { reason }) => self.skip(&path, reason),
                JobEnd::Failed(error) => self.fail(&path, &error),
                JobEnd::NotTried => self.leave_out(&path),
            }
            if let Some(bar) = progress {
                bar.set_message(path.escaped());
                bar.inc(1);
            }
        });
        progress.inspect(|bar| bar.finish_and_clear());
        results
    }

    /// Reports an image that was not done, because the batch has stopped.
    fn leave_out(&mut self, path: &Path) {
        self.not_tried += 1;
        if self.is_json {
            failure::print_not_tried(path);
        }
    }

    /// Reports a file that is left out on purpose.
    fn skip(&mut self, path: &Path, reason: &str) {
        self.skipped += 1;
        output::warn(path, &format!("skipped, because {reason}"));
    }

    /// Reports that `path` has failed.
    pub fn fail(&mut self, path: &Path, error: &anyhow::Error) {
        self.failed += 1;
        self.code = exit::worst(self.code, failure::report(path, None, error, self.is_json));
    }

    /// Prints the summary, which begins with `results`, and returns the exit code for the errors.
    /// With `--json`, the summary goes to standard error, and only if that is a terminal.
    pub fn finish(self, results: &str) -> exit::Code {
        if self.is_several {
            let counts =
                [(self.failed, "failed"), (self.not_tried, "not tried"), (self.skipped, "skipped")];
            let counts = counts.iter().filter(|(count, _)| *count > 0);
            let counts: String = counts.map(|(count, what)| format!(", {count} {what}")).collect();
            let summary = format!("{results}{counts}");
            if self.is_json { output::progress(&summary) } else { output::print(&(summary + "\n")) }
        }
        self.code
    }
}

/// Returns how many images one machine works on at once.
pub(super) fn images_at_once() -> usize {
    let cores = std::thread::available_parallelism().map_or(1, NonZeroUsize::get);
    cores.clamp(IMAGES_PER_SERVER_MIN, IMAGES_PER_SERVER_MAX)
}

/// Calls `work` for each job, on `threads` threads. `finish` gets the results in the order of the
/// jobs, on the calling thread.
pub(super) fn for_each_in_order<Input: Send, Done: Send>(
    jobs: impl IntoIterator<Item = Input, IntoIter: Send>,
    threads: usize,
    work: impl Fn(Input) -> Done + Sync,
    mut finish: impl FnMut(Done),
) {
    let queue = Mutex::new(jobs.into_iter().fuse().enumerate());
    let next_job = || queue.lock().next();
    let work = &work;
    std::thread::scope(|scope| {
        let (sender, results) = mpsc::sync_channel(threads);
        for sender in std::iter::repeat_n(sender, threads) {
            scope.spawn(move || {
                while let Some((index, job)) = next_job() {
                    if sender.send((index, work(job))).is_err() {
                        return;
                    }
                }
            });
        }
        let mut early = BTreeMap::new();
        let mut finished = 0;
        for (index, result) in results {
            early.insert(index, result);
            while let Some(result) = early.remove(&finished) {
                finish(result);
                finished += 1;
            }
        }
    });
}

/// Calls `work`, unless the batch has stopped. Of the errors that stop it, returns only the first.
fn unless_stopped<T>(
    is_stopped: &AtomicBool,
    work: impl FnOnce() -> anyhow::Result<T>,
) -> JobEnd<T> {
    if is_stopped.load(Ordering::Relaxed) {
        return JobEnd::NotTried;
    }
    match work() {
        Ok(done) => JobEnd::Finished(done),
        Err(error) if affects_all_jobs(&error) => {
            let was_stopped = is_stopped.swap(true, Ordering::Relaxed);
            if was_stopped { JobEnd::NotTried } else { JobEnd::Failed(error) }
        }
        Err(error) => JobEnd::Failed(error),
    }
}

/// Returns true if the user has interrupted the command, or if the cluster is unavailable or
/// rejects this client.
fn affects_all_jobs(error: &anyhow::Error) -> bool {
    if interrupt::is_raised() {
        return true;
    }
    error.downcast_ref::<RetryError>().is_some_and(|RetryError { last, .. }| match last {
        ClientError::Rejected { code: Some(Code::Unauthorized | Code::Forbidden), .. } => true,
        ClientError::NoQuorum { .. } | ClientError::Stopped => true,
        ClientError::NotSent { .. } | ClientError::Untrusted { .. } => true,
        ClientError::OtherCluster { .. } => true,
        ClientError::NoResponse { cause: TransportError::Silent(_), .. } => true,
        other => other.suggests_no_quorum(),
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;
    use std::time::Duration;

    use super::*;

    #[test]
    fn jobs_overlap_but_finish_in_their_order() {
        let first_and_last = Barrier::new(2);
        let work = |job: u8| {
            if job == 0 || job == 3 {
                first_and_last.wait();
            }
            job
        };
        let mut finished = Vec::new();
        for_each_in_order(vec![0, 1, 2, 3], 2, work, |job| finished.push(job));
        assert_eq!(finished, [0, 1, 2, 3]);
        for_each_in_order(Vec::new(), 2, work, |_| panic!("there is no job"));
    }

    #[test]
    fn outage_is_reported_once_and_stops_the_batch_but_a_bad_file_does_not() {
        let outage = || -> anyhow::Result<()> {
            let last = ClientError::Stopped;
            Err(RetryError { last, attempts: 1, elapsed: Duration::ZERO, outcome_unknown: false }
                .into())
        };
        let is_stopped = AtomicBool::new(false);
        let bad_file = unless_stopped::<()>(&is_stopped, || anyhow::bail!("a bad file"));
        assert!(matches!(bad_file, JobEnd::Failed(_)));
        let overtaken = || {
            assert!(matches!(unless_stopped(&is_stopped, outage), JobEnd::Failed(_)));
            outage()
        };
        assert!(matches!(unless_stopped(&is_stopped, overtaken), JobEnd::NotTried));
        assert!(matches!(unless_stopped(&is_stopped, || Ok(())), JobEnd::NotTried));
    }
}
