//! Gives the own node a reference of each file in the user's [`OriginalList`].
//!
//! Each trace asks the node which of them it lacks. So a file on a disk that is unplugged waits for
//! a later run, and a restored ledger gets its references too.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::MetadataExt as _;

use anyhow::Result;
use itertools::Itertools as _;
use parking_lot::Mutex;
use stegcluster_api::codec::Consistency;
use stegcluster_api::ident::counted;
use stegcluster_api::limits::IMAGE_BYTES_MAX;
use stegcluster_api::problem::Code;
use stegcluster_config::original_list::{ListedOriginal, OriginalList};
use stegcluster_imaging::ImageError;
use stegcluster_imaging::decode::ImageFile;
use stegcluster_ops::client::{Client, ClientError, RetryError};
use stegcluster_ops::discovery::Cluster;
use stegcluster_platform::draft::{self, Existing, PRIVATE_MODE};
use stegcluster_types::Digest;

use super::references;
use crate::files::EscapedPath as _;
use crate::flags::servers::image_client;
use crate::{files, interrupt, output};

/// This file beside the list has the [`stamp`] of each listed file that no longer has its pixels.
/// Otherwise each trace would read all overwritten exports again.
const CHANGED_FILE: &str = "changed";

/// Sends the listed files to the own node, if that is a server of `client`. The user has not asked
/// to send them, so no other server gets them. Any server can claim to belong to the user's cluster.
///
/// # Errors
/// The user has interrupted the command. Any other failure is only a warning.
pub fn send_to_own_node(
    cluster: &Cluster,
    client: &Client,
    consistency: Consistency,
) -> Result<()> {
    let servers = client.servers();
    let own_node = servers.with_list(servers.iter().find_map(|server| cluster.own_node_at(server)));
    let Some((own_node, list)) = own_node.zip(OriginalList::of_this_user()) else { return Ok(()) };
    let result = send(&list, &image_client(own_node), consistency);
    if interrupt::is_raised() {
        return Err(interrupt::error().into());
    }
    if let Err(error) = result {
        output::warning(&format!("the listed originals may not be used: {error:#}"));
    }
    Ok(())
}

fn send(list: &OriginalList, node: &Client, consistency: Consistency) -> Result<()> {
    let listed = list.read()?;
    let ids = listed.iter().map(|entry| entry.pixel_digest).unique().collect_vec();
    let missing = references::missing(node, &ids, false, consistency)?;
    let changed_file = list.dir().join(CHANGED_FILE);
    let stored = fs::read(&changed_file).unwrap_or_default();
    let changed: BTreeSet<Digest> = stored.as_chunks().0.iter().copied().map(Digest).collect();
    let needed = listed.iter().filter(|entry| missing.contains(&entry.pixel_digest));
    let present = needed.filter_map(|entry| Some((entry, stamp(entry)?)));
    let waiting = present.filter(|(_, stamp)| !changed.contains(stamp)).collect_vec();
    if waiting.is_empty() {
        return Ok(list.delete_cache()?);
    }
    output::eprint(&format!(
        "sending {} that an earlier version has listed to your node",
        counted(waiting.len(), "original")
    ));
    let found_changed = Mutex::new(Vec::new());
    let refusal = references::send_all(&waiting, |(entry, stamp)| {
        // A file that cannot be read now waits for a later run, like one that the node rejects.
        let Ok(file) = files::read(&entry.path, IMAGE_BYTES_MAX) else { return Ok(None) };
        if has_changed(entry, &file) {
            found_changed.lock().extend(stamp.0);
            return Ok(None);
        }
        match node.add_reference(&file, consistency) {
            Ok(response) => Ok(response.value.refusal),
            Err(error) if is_about_the_file(&error) => Ok(None),
            Err(error) => Err(error.into()),
        }
    });
    let found_changed = found_changed.into_inner();
    if !found_changed.is_empty() {
        let stamps = [changed.iter().flat_map(|stamp| stamp.0).collect(), found_changed].concat();
        // Without this file, the next trace only takes longer.
        let _ = draft::write(&changed_file, PRIVATE_MODE, &stamps, Existing::Replace);
    }
    if let Some(refusal) = refusal? {
        anyhow::bail!(
            "your node keeps no reference, because {refusal}; change that, or delete {}",
            list.dir().escaped()
        );
    }
    let left = references::missing(node, &ids, false, consistency)?;
    if let Some(example) = listed.iter().find(|entry| left.contains(&entry.pixel_digest)) {
        output::warning(&format!(
            "your node still lacks {}, such as {}; a later trace sends each one that is back in its \
             place, unchanged",
            counted(left.len(), "listed original"),
            example.path.escaped()
        ));
    }
    Ok(list.delete_cache()?)
}

fn is_about_the_file(error: &RetryError) -> bool {
    let ClientError::Rejected { code: Some(code), .. } = error.last else { return false };
    [Code::TooLarge, Code::NotAnImage, Code::UnknownOriginal].contains(&code)
}

/// Returns a digest that changes with the listed file, or `None` unless that is a regular file.
fn stamp(entry: &ListedOriginal) -> Option<Digest> {
    let file = entry.path.metadata().ok().filter(fs::Metadata::is_file)?;
    let version = format!("{} {} {} {}", file.ino(), file.len(), file.ctime(), file.ctime_nsec());
    Some(Digest::sha256_parts([&entry.pixel_digest.0, version.as_bytes()]))
}

/// Returns true if the listed `file` certainly lacks the pixels that were marked.
fn has_changed(entry: &ListedOriginal, file: &[u8]) -> bool {
    // The pixel digest of a PNG needs decoding, so compare the cheaper digest first.
    Digest::sha256(file) != entry.sha256
        && match ImageFile::open(file).and_then(ImageFile::pixel_digest) {
            Ok(digest) => digest != entry.pixel_digest,
            Err(error) => !matches!(error, ImageError::DecoderUnavailable { .. }),
        }
}
