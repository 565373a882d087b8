//! Ends the output of `trace`. Of several images, those with a recipient come last, so that they
//! stay on the screen. Begin with [`finish`].

use itertools::Itertools as _;
use stegcluster_api::trace::{TraceResponse, recipient};
use stegcluster_ops::advice;
use stegcluster_types::Remedy;

use crate::image::batch::{Batch, Messages};
use crate::{exit, output};

/// What the end of the output needs to know about one image.
pub struct ImageResult {
    is_traced: bool,
    recipients: Vec<String>,
    /// The result, if it was not printed yet.
    pub deferred: Messages,
    /// What an image that is only counted has in common with others. It is printed once.
    pub advice: Vec<String>,
}

impl ImageResult {
    pub fn new(response: &TraceResponse) -> Self {
        let copies = response.records.iter().filter(|view| view.record.mark.is_some());
        Self {
            is_traced: response.is_traced(),
            recipients: copies.map(|view| recipient(view).to_string()).collect(),
            deferred: Messages::default(),
            advice: Vec::new(),
        }
    }
}

/// Words the `remedy` of the images in which nothing was found.
pub fn advice_for_misses(remedy: Remedy) -> String {
    let message = "the search did not have all your originals, so it may have missed a small leak";
    advice::with_remedy(message, Some(remedy))
}

/// Prints what was deferred, and the summary of `batch`. Returns the exit code.
pub fn finish(batch: Batch, results: Vec<ImageResult>) -> exit::Code {
    results.iter().flat_map(|result| &result.advice).unique().for_each(|it| output::warning(it));
    let traced = results.iter().filter(|result| result.is_traced).count();
    let untraced = results.len() - traced;
    let recipients = results.iter().flat_map(|result| &result.recipients).unique().join("; ");
    let mut has_shown = false;
    for result in results {
        has_shown |= !result.deferred.is_empty();
        result.deferred.show();
    }
    // The first results may have left the screen again.
    if has_shown && traced > 1 && !recipients.is_empty() {
        output::print(&format!("found the watermarks of the copies made for: {recipients}\n"));
    }
    let code = batch.finish(&format!("{traced} traced, {untraced} not traced"));
    exit::worst(code, if untraced > 0 { exit::NEGATIVE } else { exit::OK })
}
