//! Builds the headline that says whose watermark a traced file has. The terminal, the report and the
//! dashboard all show it.
//!
//! Only an identical file *is* a copy. Any other one may be a blend of a published copy with
//! something else, and no test can tell that from a leak.

use itertools::Itertools as _;

use super::{Finding, MatchKind, TraceResponse};
use crate::codec::RecordView;

impl TraceResponse {
    /// Returns what `finding` says about the file, without a subject. Returns `None` if it names
    /// nobody.
    pub fn headline(&self, finding: &Finding) -> Option<String> {
        let records = finding.records.iter().filter_map(|&record| self.records.get(record));
        let copies = records.filter(|view| view.record.mark.is_some()).collect_vec();
        let (earlier, latest): (Vec<&RecordView>, Vec<&RecordView>) =
            copies.iter().partition(|view| copies.iter().any(|other| view.is_parent_of(other)));
        let is_chain = copies.windows(2).all(|pair| pair[0].is_parent_of(pair[1]));
        let file = copies.iter().find(|view| self.is_file_of(view));
        Some(match (file, &latest[..]) {
            (_, []) => return None,
            (Some(file), [_]) => format!("{}, unchanged{}", copy_for(&[file]), source(&earlier)),
            (Some(file), _) => format!("{}, unchanged", copy_for(&[file])),
            (None, [_]) if is_chain => {
                let names = copies.iter().map(|view| recipient(view)).join(", marked again for ");
                format!("has the watermark of the copy made for {names}")
            }
            (None, [_]) => {
                format!("has the watermark of {}{}", copy_for(&latest), source(&earlier))
            }
            (None, _) => {
                let mixed = copy_for(&latest);
                format!("has the watermarks of {mixed}, mixed in one image{}", source(&earlier))
            }
        })
    }

    /// Returns true if the traced file is identical to the one of this record.
    pub fn is_file_of(&self, view: &RecordView) -> bool {
        self.matched == MatchKind::Exact && view.record.stego_sha256 == self.sha256
    }
}

/// Returns the name to show for the recipient of a record.
pub fn recipient(view: &RecordView) -> &str {
    view.record.mark.as_ref().map_or("nobody", |mark| mark.display_recipient())
}

/// Returns a phrase such as `the copies made for Ida, Tom and Eva`.
fn copy_for(copies: &[&RecordView]) -> String {
    match &copies.iter().map(|view| recipient(view)).collect_vec()[..] {
        [first @ .., last] if !first.is_empty() => {
            format!("the copies made for {} and {last}", first.join(", "))
        }
        names => format!("the copy made for {}", names.concat()),
    }
}

/// Returns a clause about the `earlier` copies from which a copy was marked, if there are any.
fn source(earlier: &[&RecordView]) -> String {
    if earlier.is_empty() {
        return String::new();
    }
    format!(", marked again from {}", copy_for(earlier))
}
