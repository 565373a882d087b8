//! Removes from the result of a trace what its report must not tell the accused: who else got a
//! copy.

use itertools::Itertools as _;
use stegcluster_api::record::{NameSearch, Occurrence, Recipient, Title};
use stegcluster_api::trace::TraceResponse;
use stegcluster_types::Warning;

const CONTRADICTED_RECORD: &str = "a record has the checksum of this exact file, but the watermark \
    does not confirm that record. It may come from a backup that somebody has changed";

/// The most words of a name that [`possible_recipients`] finds.
const NAME_WORDS_MAX: usize = 4;

/// Returns each run of words in the titles that a report of `response` shows. The ledger knows which
/// of them are recipients.
pub fn possible_recipients(response: &TraceResponse) -> Vec<Recipient> {
    let of_images = response.images.iter().filter_map(|image| image.title.as_ref());
    let marks = response.records.iter().filter_map(|view| view.record.mark.as_ref());
    let mut names = Vec::new();
    for title in of_images.chain(marks.filter_map(|mark| mark.title.as_ref())) {
        let title = title.as_str();
        let words = title.split(|c: char| c.is_whitespace() || c.is_ascii_punctuation());
        let words = words.filter(|word| !word.is_empty()).collect_vec();
        for run in (1..=NAME_WORDS_MAX).flat_map(|count| words.windows(count)) {
            // The title's punctuation may belong to the name, or stand for its spaces.
            let ranges = [run[0], run[run.len() - 1]].map(|word| title.substr_range(word));
            if let [Some(first), Some(last)] = ranges {
                names.extend([title[first.start..last.end].to_owned(), run.join(" ")]);
            }
        }
    }
    names.retain(|name| name.contains(char::is_alphabetic));
    names.into_iter().unique().filter_map(|name| name.parse().ok()).collect()
}

/// Returns `response` without the recipients and the titles of all copies that it does not name.
/// Also removes each title with a word of the name of such a recipient, or of one of `others`.
pub(crate) fn without_other_recipients(
    response: &TraceResponse,
    others: &[Recipient],
) -> TraceResponse {
    let scores = response.images.iter().flat_map(|image| &image.scores);
    let marks = response.records.iter().filter_map(|view| view.record.mark.as_ref());
    let named = marks.filter_map(|mark| mark.recipient.as_ref()).collect_vec();
    let known = scores.filter_map(|score| score.recipient.as_ref()).chain(others);
    let unnamed = known.filter(|other| !named.iter().any(|it| it.name() == other.name()));
    let texts = unnamed.flat_map(|other| other.as_str().split([' ', ',', '<', '>']));
    // The named recipients may share a word of their names with others.
    let words =
        texts.unique().filter(|word| !named.iter().any(|it| it.name().split(' ').contains(word)));
    let searches =
        words.filter_map(|word| word.parse().ok()).map(|it| NameSearch::new(&it)).collect_vec();
    let names_other = |title: &mut Title| {
        searches.iter().any(|search| search.find_in(title.as_str()) > Occurrence::Incidental)
    };
    let mut response = response.clone();
    for mark in response.records.iter_mut().filter_map(|view| view.record.mark.as_mut()) {
        mark.title.take_if(names_other);
    }
    for image in &mut response.images {
        image.title.take_if(names_other);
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
