//! Runs a command on many images: expands directories, shows progress, and goes on after a bad
//! file. Begin with [`Batch::new`].

use std::path::{Path, PathBuf};

use super::dispatch::{self, Worker};
use super::failure;
use crate::exit;
use crate::shared::files::{EscapedPath as _, check_stdin, is_image, list};
use crate::shared::output;

/// The images of one command.
pub struct Batch {
    images: Vec<BatchImage>,
    /// The number of directory entries that were left out on purpose.
    skipped: usize,
    /// The number of images and directories with an error.
    failed: usize,
    /// The number of images that were not tried, because the cluster is unavailable.
    remaining: usize,
    code: exit::Code,
    /// True if the user named more than one image file.
    has_summary: bool,
    /// True for `--json`.
    is_json: bool,
}

/// One input of a [`Batch`].
pub struct BatchImage {
    pub path: PathBuf,
    /// The directory argument in which the image was found.
    pub root: Option<PathBuf>,
}

/// What became of an image without an error.
pub enum Processed<T> {
    Done(T),
    Skipped { reason: &'static str },
}

impl Batch {
    /// Expands patterns and directories. In a directory, recognises images by their content, and
    /// names the files that it skips.
    ///
    /// # Errors
    /// A pattern is invalid or matches nothing.
    pub fn new(args: &[PathBuf], recursive: bool, is_json: bool) -> anyhow::Result<Self> {
        let paths = args.to_vec();
        check_stdin(&[("an image", &paths)])?;
        let mut batch = Self {
            images: Vec::new(),
            skipped: 0,
            failed: 0,
            remaining: 0,
            code: exit::OK,
            has_summary: paths.len() > 1 || paths.iter().any(|path| path.is_dir()),
            is_json,
        };
        for path in paths {
            if !path.is_dir() {
                batch.images.push(BatchImage { path, root: None });
                continue;
            }
            let before = (batch.images.len(), batch.failed);
            batch.add_directory(&path, &path, recursive);
            if before == (batch.images.len(), batch.failed) {
                batch.fail(&path, &anyhow::anyhow!("the directory has no images"));
            }
        }
        Ok(batch)
    }

    /// Returns the paths of the images, until [`Self::run`] is called.
    pub fn paths(&self) -> impl Iterator<Item = &Path> {
        self.images.iter().map(|image| image.path.as_path())
    }

    fn add_directory(&mut self, root: &Path, dir: &Path, recursive: bool) {
        let entries = match list(dir) {
            Ok(entries) => entries,
            Err(error) => return self.fail(dir, &error),
        };
        for path in entries {
            let reason = match (path.is_dir(), path.is_symlink()) {
                (true, false) if recursive => {
                    self.add_directory(root, &path, recursive);
                    continue;
                }
                (true, false) => "it is a directory; --recursive includes it",
                // Links to directories could form a cycle.
                (true, true) => "it is a link to a directory",
                (false, _) if is_image(&path) => {
                    self.images.push(BatchImage { path, root: Some(root.to_owned()) });
                    continue;
                }
                (false, _) => "it is not an image",
            };
            self.skip(&path, reason);
        }
    }

    /// Returns true if the user named several images, or a directory.
    pub fn is_several(&self) -> bool {
        self.has_summary
    }

    /// Processes the images as [`dispatch::run`] describes, and reports their errors.
    /// Returns the results of the images that succeeded.
    pub fn run<Prepared, Done: Send>(
        &mut self,
        server_count: usize,
        prepare: impl FnMut(&BatchImage) -> Prepared + Send,
        work: impl Fn(Prepared, &Worker) -> anyhow::Result<Processed<Done>> + Sync,
    ) -> Vec<Done> {
        let images = std::mem::take(&mut self.images);
        let progress = self.has_summary.then(|| output::progress_bar(images.len()));
        let mut results = Vec::new();
        let not_tried = dispatch::run(&images, server_count, prepare, work, |image, result| {
            match result {
                Ok(Processed::Done(done)) => results.push(done),
                Ok(Processed::Skipped { reason }) => self.skip(&image.path, reason),
                Err(error) => self.fail(&image.path, &error),
            }
            if let Some(bar) = progress {
                bar.set_message(image.path.escaped());
                bar.inc(1);
            }
        });
        progress.inspect(|bar| bar.finish_and_clear());
        self.remaining = not_tried.len();
        if self.is_json {
            not_tried.iter().for_each(|image| failure::print_not_tried(&image.path));
        }
        results
    }

    /// Reports a file that is left out on purpose.
    fn skip(&mut self, path: &Path, reason: &str) {
        self.skipped += 1;
        output::warn(path, &format!("skipped, because {reason}"));
    }

    fn fail(&mut self, path: &Path, error: &anyhow::Error) {
        self.failed += 1;
        self.code = exit::worst(self.code, failure::report(path, None, error, self.is_json));
    }

    /// Prints the summary, which begins with `results`, and returns the exit code for the errors.
    /// With `--json`, the summary goes to standard error, and only if that is a terminal.
    pub fn finish(self, results: &str) -> exit::Code {
        if self.has_summary {
            let counts =
                [(self.failed, "failed"), (self.remaining, "not tried"), (self.skipped, "skipped")];
            let counts = counts.iter().filter(|(count, _)| *count > 0);
            let counts: String = counts.map(|(count, what)| format!(", {count} {what}")).collect();
            let summary = format!("{results}{counts}");
            if self.is_json { output::progress(&summary) } else { output::print(&(summary + "\n")) }
        }
        self.code
    }
}
