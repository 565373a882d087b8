//! Removes from the result of a trace what its report must not tell the accused: who else got a
//! copy.

use stegcluster_api::trace::TraceResponse;
use stegcluster_types::Warning;

const CONTRADICTED_RECORD: &str = "a record has the checksum of this exact file, but the watermark \
    does not confirm that record. It may come from a backup that somebody has changed";

/// Returns `response` without the recipients and the titles of all copies that it does not name. A
/// title is usually a file's name, which may have a person's name in it.
pub(crate) fn without_other_recipients(response: &TraceResponse) -> TraceResponse {
    let mut response = response.clone();
    for image in &mut response.images {
        if image.named().next().is_none() {
            image.title = None;
        }
        for score in image.scores.iter_mut().filter(|score| !score.named) {
            score.recipient = None;
        }
    }
    for lead in &mut response.leads {
        lead.record = None;
    }
    if response.file_record.take_if(|view| view.record.mark.is_some()).is_some() {
        response.warnings.push(Warning::new("contradicted_record", CONTRADICTED_RECORD));
    }
    response
}
