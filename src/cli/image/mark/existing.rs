//! Looks up a file that already has the path of a copy, and explains why it blocks that copy.

use std::path::Path;

use anyhow::Result;
use stegcluster_api::codec::{Consistency, RecordView};
use stegcluster_api::filter::RecordFilter;
use stegcluster_api::limits::RECORDS_PAGE;
use stegcluster_api::record::{Recipient, Record, in_message};
use stegcluster_delivery::existing::{Conflict, Difference};
use stegcluster_ops::client::Client;
use stegcluster_types::Digest;

use super::plan::CopyPath;
use crate::files::EscapedPath as _;
use crate::output;

/// Returns the record of the file with this digest, if it is a watermarked copy.
pub fn record_of_copy(client: &Client, sha256: Digest) -> Result<Option<RecordView>> {
    // One server has the records of the copies that it has made, and a stale read of them needs no
    // quorum. Of several servers, another one may have made the copy. If a stale read misses a
    // record, an existing target counts as unknown, and is neither kept nor overwritten. An input
    // is marked, and the node then warns that it is a copy.
    let has_one_server = client.servers().len() == 1;
    let consistency = if has_one_server { Consistency::Stale } else { Consistency::Linearizable };
    let filter = RecordFilter { image: Some(sha256), ..RecordFilter::default() };
    let page = client.records(&filter, None, RECORDS_PAGE, consistency)?.value;
    let is_copy = |record: &Record| record.mark.is_some() && record.stego_sha256 == sha256;
    Ok(page.records.into_iter().find(|view| is_copy(&view.record)))
}

/// Returns true if `judge` would let any file at `target` be overwritten. The caller then need
/// neither read that file nor look it up.
pub fn overwrites_anything(target: &CopyPath, force: bool) -> bool {
    force && !target.is_input
}

/// Explains why the copy for `to` was not written to `path`.
pub fn describe_conflict(conflict: &Conflict, path: &Path, to: &Recipient) -> String {
    let (name, to) = (path.escaped(), &in_message(to));
    match conflict {
        Conflict::WrongCopy { difference, .. } => {
            format!(
                "{name} exists already, {}; --force overwrites it",
                describe_difference(difference, to)
            )
        }
        Conflict::Input => format!(
            "the copy for {to} would overwrite {name}, which is no copy in this ledger; \
             rename that file"
        ),
        Conflict::Original => format!(
            "{name} exists already, and is the unmarked original; do not send it to {to}. \
             --force replaces it with a marked copy"
        ),
        Conflict::Unknown => format!(
            "{name} exists already, but this ledger has no record of it: it was edited, is no \
             copy, or belongs to another ledger; trace it before you send it to {to}, or \
             overwrite it with --force"
        ),
    }
}

fn describe_difference(difference: &Difference, to: &str) -> String {
    match difference {
        Difference::Recipient { name } => {
            format!("and is a copy for {}; do not send it to {to}", in_message(name))
        }
        Difference::Image => {
            "and is a copy of another image, or the image was edited since".to_owned()
        }
        Difference::Options(options) => {
            format!("from other options ({})", output::mark_flags(*options))
        }
        Difference::UnknownMetadata => {
            "and its record is too old to show which metadata it has".to_owned()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn input_is_looked_up_even_with_force() {
        let target = |is_input| CopyPath { path: "a.jpg".into(), is_input };
        assert!(overwrites_anything(&target(false), true));
        assert!(!overwrites_anything(&target(true), true));
        assert!(!overwrites_anything(&target(false), false));
    }
}
