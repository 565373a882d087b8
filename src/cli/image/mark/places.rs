//! Adapts a plan to what the ledger and earlier runs know, so that no path has another recipient's
//! name, and no recipient inherits a namesake's copies.

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::Result;
use parking_lot::Mutex;
use stegcluster_api::limits::IMAGE_BYTES_MAX;
use stegcluster_api::record::in_message;
use stegcluster_delivery::file_name::{SafeName, may_have_recipient, without_recipient};
use stegcluster_delivery::recipients::ListedRecipient;
use stegcluster_imaging::limits::DECODE_BYTES_MAX;
use stegcluster_ops::client::{Client, ClientError, RetryError};
use stegcluster_types::Digest;

use super::existing::record_of_copy;
use super::manifest::Manifest;
use super::plan::{Delivery, ImageJob, assign_paths};
use crate::{files, output};

/// Maps each directory with a manifest to that manifest.
pub type Manifests = BTreeMap<PathBuf, Mutex<Manifest>>;

/// Takes the earlier recipients out of the names of copies that are made from copies.
pub fn rename_copies_of_copies(
    jobs: &mut [ImageJob],
    delivery: &Delivery,
    client: &Client,
) -> Result<()> {
    let mut has_changed = false;
    for plan in jobs.iter_mut().flat_map(|job| &mut job.input) {
        let path = &plan.original.image.path;
        let name = files::base_name(path);
        // In a directory, an unchanged copy is skipped, so only its name can be suspect.
        let is_named = plan.original.image.root.is_none();
        if !(is_named || may_have_recipient(&name)) || !path.is_file() {
            continue;
        }
        // The job of this image will meet an error about its file again, and report it.
        let Ok(bytes) = files::read_image(path, IMAGE_BYTES_MAX) else { continue };
        plan.original.new_name = new_name(&bytes, &name, client)?;
        has_changed |= plan.original.new_name.is_some();
    }
    if has_changed { assign_paths(jobs, delivery) } else { Ok(()) }
}

/// Returns the `name` of `image` without its recipient, if the image was made from a recorded copy.
fn new_name(image: &[u8], name: &str, client: &Client) -> Result<Option<String>> {
    let sha256 = Digest::sha256(image);
    if let Some(view) = record_of_copy(client, sha256)? {
        let recipient = view.record.mark.and_then(|mark| mark.recipient);
        return Ok(Some(without_recipient(name, sha256, recipient.as_ref())));
    }
    if !may_have_recipient(name) {
        return Ok(None);
    }
    match client.image_facts(image, name) {
        Ok(facts) => Ok(facts.value.new_name),
        // The node cannot read the image.
        Err(RetryError { last: ClientError::Rejected { status: 413 | 415 | 422, .. }, .. }) => {
            Ok(None)
        }
        Err(error) => Err(error.into()),
    }
}

/// Keeps each recipient with an address where a manifest lists them. Puts the address into the paths
/// of one whose name belongs to a namesake there.
pub fn separate_namesakes(
    jobs: &mut [ImageJob],
    delivery: &mut Delivery,
    manifests: &Manifests,
    client: &Client,
) -> Result<()> {
    let mut has_changed = false;
    for (index, to) in delivery.recipients.iter_mut().enumerate() {
        let Some(email) = &to.email else { continue };
        let addresses_at = |place: &SafeName| -> Vec<String> {
            manifests.values().flat_map(|it| it.lock().addresses_at(to, place)).collect()
        };
        let is_own = |place: &&SafeName| {
            addresses_at(place).iter().any(|address| address.eq_ignore_ascii_case(email))
        };
        let [plain, with_address] = to.safe_names();
        let place = if let Some(listed) =
            [&to.safe_name, &plain, &with_address].into_iter().find(is_own)
        {
            listed.clone()
        } else if let Some(recorded) =
            recorded_place(to, manifests, client)?.filter(|it| is_own(&it))
        {
            recorded
        } else if let Some(other) = addresses_at(&to.safe_name).first() {
            let advice = "; if that is one person, who should keep the earlier copies, correct the \
                          address in manifest.csv";
            warn_of_namesake(to, &format!("the address {other}"), advice);
            with_address
        } else if has_namesakes_copy(jobs, index, to, manifests, client)? {
            warn_of_namesake(to, "another address, or none", "");
            with_address
        } else {
            continue;
        };
        has_changed |= place != to.safe_name;
        to.safe_name = place;
    }
    if has_changed { assign_paths(jobs, delivery) } else { Ok(()) }
}

/// Returns the name in paths that the record of a listed copy for `to` gives. It has the earlier
/// address if the user has corrected that in the manifest.
fn recorded_place(
    to: &ListedRecipient,
    manifests: &Manifests,
    client: &Client,
) -> Result<Option<SafeName>> {
    let Some(id) = manifests.values().find_map(|it| it.lock().record_for(&to.recipient)) else {
        return Ok(None);
    };
    let record = match client.record(&id) {
        Err(RetryError { last: ClientError::Rejected { status: 404, .. }, .. }) => return Ok(None),
        response => response?.value.record,
    };
    Ok(record.mark.and_then(|mark| mark.recipient).map(|it| SafeName::new(it.as_str(), false)))
}

fn warn_of_namesake(to: &ListedRecipient, address: &str, advice: &str) {
    let [name, recipient] = [to.recipient.name(), to.recipient.as_str()].map(|it| in_message(&it));
    output::warning(&format!(
        "earlier copies for {name} have {address}, so {recipient} gets other copies, with the \
         address in their paths{advice}"
    ));
}

/// Returns true if the first file at a path of the recipient with this `index` is the copy of a
/// namesake, and no manifest lists it.
fn has_namesakes_copy(
    jobs: &[ImageJob],
    index: usize,
    to: &ListedRecipient,
    manifests: &Manifests,
    client: &Client,
) -> Result<bool> {
    let mut paths = jobs.iter().flat_map(|job| &job.input).map(|plan| &plan.targets[index].path);
    let path = paths.find(|path| !files::is_stdio(path) && path.is_file());
    let Some(Ok(file)) = path.map(|path| files::read(path, DECODE_BYTES_MAX)) else {
        return Ok(false);
    };
    let Some(view) = record_of_copy(client, Digest::sha256(&file))? else { return Ok(false) };
    let is_listed = manifests.values().any(|it| it.lock().address_of(&view.record.id).is_some());
    let owner = view.record.mark.and_then(|mark| mark.recipient);
    Ok(owner.is_some_and(|owner| {
        let (owner, wanted) = (owner.person(), to.recipient.person());
        // A manifest may list a record that is older than addresses.
        owner.name == wanted.name
            && owner.address != wanted.address
            && (owner.address.is_some() || !is_listed)
    }))
}

/// Gives each copy that exists the path under which its manifest lists it.
pub fn use_listed_paths(jobs: &mut [ImageJob], delivery: &Delivery, manifests: &Manifests) {
    for plan in jobs.iter_mut().flat_map(|job| &mut job.input) {
        let manifest = manifests.get(&plan.original.destination).map(Mutex::lock);
        let Some(manifest) = manifest else { continue };
        for (to, target) in delivery.recipients.iter().zip(&mut plan.targets) {
            if let Some(listed) = manifest.simpler_path(to, &target.path) {
                target.path = listed;
            }
        }
    }
}
