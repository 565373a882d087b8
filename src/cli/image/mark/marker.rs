//! Provides the copies of one image, and reports them. Begin with [`Marker::mark`].

use std::cell::OnceCell;
use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use itertools::Itertools as _;
use parking_lot::Mutex;
use serde::Serialize;
use stegcluster_api::codec::{Consistency, MarkResponse, RecordView};
use stegcluster_api::ident::{RecordId, counted};
use stegcluster_api::limits::IMAGE_BYTES_MAX;
use stegcluster_api::problem::Code;
use stegcluster_api::record::in_message;
use stegcluster_api::record::{Recipient, Record, Title};
use stegcluster_delivery::existing::{self, Conflict, CopyAction, Existing, WantedCopy};
use stegcluster_delivery::paths::{Layout, Original};
use stegcluster_imaging::decode::ImageFile;
use stegcluster_imaging::limits::DECODE_BYTES_MAX;
use stegcluster_ops::client::{Client, ClientError, MarkRequest};
use stegcluster_platform::clock;
use stegcluster_types::{Digest, Robustness};

use super::args::MarkArgs;
use super::existing::{describe_conflict, overwrites_anything, record_of_copy};
use super::manifest::Manifest;
use super::places::Manifests;
use super::plan::{CopyPath, Delivery, ImageContent, ImagePlan};
use crate::files::{self, EscapedPath as _, is_stdio, read};
use crate::image::batch::{Messages, Processed};
use crate::output;
use crate::output::destination::Destination;

const EARLIER_METADATA: &str = "its metadata has changed, and the copies of an earlier run keep the old \
    metadata; --force makes all copies again";

/// The JSON for a copy that an earlier run made.
#[derive(Serialize)]
struct ExistingOutput<'a> {
    record: &'a RecordView,
    existed: bool,
}

/// An image that is being marked.
struct Source<'a> {
    path: &'a Path,
    title: Option<Title>,
    /// The media type that the extensions of its copies promise.
    media_type: String,
    bytes: Vec<u8>,
    sha256: Digest,
    /// This is computed only if a copy was made from a file with another SHA-256.
    pixel_digest: OnceCell<Option<Digest>>,
    /// Sends the requests for all copies to one node, which then prepares the image only once.
    session: Client,
}

/// What became of one recipient's copy of an image.
enum CopyOutcome {
    Written(Box<MarkResponse>),
    /// An earlier run has made it.
    Kept(Box<RecordView>),
    /// Another file has its path. The image's other copies are made all the same.
    Blocked(Conflict),
    /// Its path is unusable. This does not stop the other copies either.
    Unwritable(anyhow::Error),
}

impl CopyOutcome {
    /// Returns the record of the copy, if it exists.
    fn record(&self) -> Option<&Record> {
        match self {
            Self::Written(response) => Some(&response.record.record),
            Self::Kept(view) => Some(&view.record),
            Self::Blocked(_) | Self::Unwritable(_) => None,
        }
    }

    /// Returns the line of JSON about the copy of `image` at `path`, if that copy exists.
    fn json_line(&self, image: &Path, path: &Path) -> Result<Option<String>> {
        match self {
            Self::Written(response) => {
                output::json_line(Some(image), Some(path), response).map(Some)
            }
            Self::Kept(record) => {
                let fields = ExistingOutput { record, existed: true };
                output::json_line(Some(image), Some(path), &fields).map(Some)
            }
            Self::Blocked(_) | Self::Unwritable(_) => Ok(None),
        }
    }

    /// Explains why `path` does not have the copy for `to`, unless it does.
    fn problem(&self, path: &Path, to: &Recipient) -> Option<String> {
        match self {
            Self::Written(_) | Self::Kept(_) => None,
            Self::Blocked(conflict) => Some(describe_conflict(conflict, path, to)),
            Self::Unwritable(error) => Some(format!("{error:#}")),
        }
    }
}

/// The state of one run of the command, which all jobs share.
pub(super) struct Marker<'a> {
    pub args: &'a MarkArgs,
    pub client: &'a Client,
    pub delivery: &'a Delivery<'a>,
    pub manifests: Manifests,
    pub counts: Mutex<CopyCounts>,
}

/// The copies of one run.
#[derive(Clone, Copy, Default)]
pub(super) struct CopyCounts {
    /// The copies with a new record.
    pub new: usize,
    /// How many of those have a weak watermark.
    pub weak: usize,
    /// The copies that their recipients had already, and that were written again.
    pub existing: usize,
    /// The copies that an earlier run made.
    pub kept: usize,
    /// How many of the kept copies have a record without options.
    pub unchecked: usize,
}

impl Marker<'_> {
    /// Makes the missing copies of one image. Lists those that exist, also after an error.
    pub fn mark(
        &self,
        path: &Path,
        plan: ImagePlan,
        session: Client,
        messages: &mut Messages,
    ) -> Result<Processed<()>> {
        let ImagePlan { original, content, title, may_be_copy, targets } = plan;
        let Original { destination: root, media_type, .. } = original;
        let bytes = match content {
            ImageContent::Piped(bytes) => bytes,
            ImageContent::OnDisk => files::read_image(path, IMAGE_BYTES_MAX)?,
        };
        let sha256 = Digest::sha256(&bytes);
        if may_be_copy && record_of_copy(self.client, sha256)?.is_some() {
            return Ok(Processed::Skipped { reason: "it is a watermarked copy" });
        }
        let source = Source {
            path,
            title,
            media_type,
            bytes,
            sha256,
            pixel_digest: OnceCell::new(),
            session,
        };
        let mut outcomes = Vec::new();
        let result = self.delivery.recipients.iter().zip(&targets).try_for_each(|(to, target)| {
            outcomes.push(self.provide_copy(&source, &to.recipient, &root, target)?);
            anyhow::Ok(())
        });
        if let Some(manifest) = self.manifests.get(&root) {
            let manifest = manifest.lock();
            for (to, outcome) in self.delivery.recipients.iter().zip(&mut outcomes) {
                if let Some(Err(error)) =
                    outcome.record().map(|it| manifest.check_owner(to, &it.id))
                {
                    *outcome = CopyOutcome::Unwritable(error);
                }
            }
        }
        self.report(&source, &targets, &outcomes, messages)?;
        if let Some(manifest) = self.manifests.get(&root)
            && !outcomes.is_empty()
        {
            let mut manifest = manifest.lock();
            self.list_copies(&mut manifest, &targets, &outcomes);
            manifest.save()?;
        }
        let mut errors = itertools::izip!(&self.delivery.recipients, &targets, &outcomes)
            .filter_map(|(to, target, outcome)| outcome.problem(&target.path, &to.recipient))
            .collect_vec();
        if let Err(error) = result {
            errors.push(self.no_copy_from(outcomes.len()));
            return Err(error.context(errors.join("\n")));
        }
        ensure!(errors.is_empty(), "{}", errors.join("\n"));
        source.renew_reference(&outcomes)?;
        Ok(Processed::Done(()))
    }

    /// Says that the recipients from `index` onwards get no copy.
    fn no_copy_from(&self, index: usize) -> String {
        let name = in_message(&self.delivery.recipients[index].name);
        match self.delivery.recipients.len() - index - 1 {
            0 => format!("no copy for {name}"),
            more => format!("no copy for {name} and {more} more"),
        }
    }

    /// Keeps the copy that an earlier run has made, or else makes it.
    fn provide_copy(
        &self,
        source: &Source,
        to: &Recipient,
        root: &Path,
        target: &CopyPath,
    ) -> Result<CopyOutcome> {
        let MarkArgs { format, background, metadata, force, .. } = *self.args;
        let action = if overwrites_anything(target, force) {
            CopyAction::Write
        } else {
            let existing = self.inspect(source, target)?;
            let listed_address = match (&existing, self.manifests.get(root)) {
                (
                    Existing::CopyOfThisImage(view) | Existing::CopyOfOtherImage(view),
                    Some(manifest),
                ) => manifest.lock().address_of(&view.record.id),
                _ => None,
            };
            let wanted = WantedCopy { recipient: to, listed_address, format, background, metadata };
            existing::judge(existing, &wanted, force)
        };
        match action {
            CopyAction::Keep(view) => Ok(CopyOutcome::Kept(view)),
            CopyAction::Block(conflict) => Ok(CopyOutcome::Blocked(conflict)),
            // Check first that the file can be written, or the ledger would record a useless copy.
            CopyAction::Write => {
                let opened = Destination::open(&target.path, force);
                match opened.and_then(|destination| destination.prepare().map(|()| destination)) {
                    Ok(destination) => {
                        let manifest = self.manifests.get(root);
                        let listed = manifest.and_then(|it| it.lock().record_at(to, &target.path));
                        self.write_copy(source, to, listed.as_ref(), &destination)
                    }
                    Err(error) => Ok(CopyOutcome::Unwritable(error)),
                }
            }
        }
    }

    /// Reads the file at `target`, and looks it up in the ledger.
    fn inspect(&self, source: &Source, target: &CopyPath) -> Result<Existing> {
        if is_stdio(&target.path) || !target.path.is_file() {
            return Ok(Existing::Nothing);
        }
        let sha256 = Digest::sha256(&read(&target.path, DECODE_BYTES_MAX)?);
        Ok(match record_of_copy(self.client, sha256)?.map(Box::new) {
            Some(view) if source.is_original_of(&view.record) => Existing::CopyOfThisImage(view),
            Some(view) => Existing::CopyOfOtherImage(view),
            None if target.is_input => Existing::Input,
            None if sha256 == source.sha256 => Existing::Original,
            None => Existing::Unknown,
        })
    }

    /// Requests a copy, and writes it to `destination`.
    fn write_copy(
        &self,
        source: &Source,
        recipient: &Recipient,
        listed: Option<&RecordId>,
        destination: &Destination,
    ) -> Result<CopyOutcome> {
        let MarkArgs { format, background, metadata, force, .. } = *self.args;
        let title = self.args.title.as_ref().or(source.title.as_ref());
        let request = MarkRequest {
            image: &source.bytes,
            recipient,
            title,
            format,
            background,
            metadata,
            wants_existing: !force,
            listed,
        };
        let send_with_new_id = || source.session.mark(&clock::uuid_v7().into(), &request);
        // After a lost response, the client repeats the request on another node, with the same id. A
        // node of another version may be unable to make the same bytes. It then reports a conflict,
        // and the copy needs a new record.
        let response = match send_with_new_id() {
            Err(error)
                if matches!(
                    error.last,
                    ClientError::Rejected { code: Some(Code::IdempotencyConflict), .. }
                ) =>
            {
                send_with_new_id()
            }
            response => response,
        };
        let mut response = response?.value;
        ensure!(
            response.media_type == source.media_type,
            "the node made {} instead of {}; choose one with --format",
            response.media_type,
            source.media_type
        );
        let copy = STANDARD.decode(std::mem::take(&mut response.image_b64));
        destination.write(&copy.context("the response is not valid base64")?)?;
        Ok(CopyOutcome::Written(Box::new(response)))
    }

    fn list_copies(&self, manifest: &mut Manifest, targets: &[CopyPath], outcomes: &[CopyOutcome]) {
        for (to, target, outcome) in itertools::izip!(&self.delivery.recipients, targets, outcomes)
        {
            let path = &target.path;
            match outcome {
                CopyOutcome::Written(new) => manifest.insert(to, path, &new.record.record.id),
                CopyOutcome::Kept(view) => manifest.insert(to, path, &view.record.id),
                // A mail merge must send neither somebody else's copy nor the original.
                CopyOutcome::Blocked(conflict) => match conflict {
                    Conflict::WrongCopy { record, .. } => {
                        manifest.unlist_if_swapped(path, Some(record))
                    }
                    Conflict::Original => manifest.unlist_if_swapped(path, None),
                    Conflict::Input | Conflict::Unknown => {}
                },
                CopyOutcome::Unwritable(_) => {}
            }
        }
    }

    /// Counts the copies of one image, and describes them.
    fn report(
        &self,
        source: &Source,
        targets: &[CopyPath],
        outcomes: &[CopyOutcome],
        messages: &mut Messages,
    ) -> Result<()> {
        let mut written = Vec::new();
        let mut kept = Vec::new();
        for (CopyPath { path, .. }, outcome) in targets.iter().zip(outcomes) {
            match outcome {
                CopyOutcome::Written(response) => written.push((path, response)),
                CopyOutcome::Kept(view) => kept.push(&view.record),
                CopyOutcome::Blocked(_) | CopyOutcome::Unwritable(_) => {}
            }
            if self.args.json
                && let Some(line) = outcome.json_line(source.path, path)?
            {
                messages.print(line);
            }
        }
        for warning in written.iter().flat_map(|(_, response)| &response.warnings).unique() {
            messages.pass_on(source.path, warning);
        }
        if kept.iter().any(|record| record.cover_sha256 != source.sha256) {
            messages.warn(source.path, EARLIER_METADATA);
        }
        let weak = written.iter().filter(|(_, it)| it.robustness == Robustness::Weak);
        let existing = written.iter().filter(|(_, response)| response.existed).count();
        if !self.args.json && !written.is_empty() {
            let robustness = weak.clone().next().map_or(Robustness::Strong, |_| Robustness::Weak);
            let subject = if self.delivery.layout == Some(Layout::ByRecipient) {
                format!("{}: {},", source.path.escaped(), counted(written.len(), "copy"))
            } else {
                written.iter().map(|(path, _)| path.escaped()).join(", ") + ":"
            };
            messages.print(format!("{subject} {robustness} watermark\n"));
        }
        let mut counts = self.counts.lock();
        counts.new += written.len() - existing;
        counts.weak += weak.filter(|(_, response)| !response.existed).count();
        counts.existing += existing;
        counts.kept += kept.len();
        let marks = kept.iter().flat_map(|record| &record.mark);
        counts.unchecked += marks.filter(|mark| mark.options.is_none()).count();
        Ok(())
    }

    pub fn print_notes(&self, counts: CopyCounts) {
        let print = |line: String| match self.args.json {
            true => output::progress(&line),
            false => output::print(&(line + "\n")),
        };
        if counts.existing > 0 {
            let copies = counted(counts.existing, "existing copy");
            let line = format!("wrote {copies} again, without a new record");
            if self.delivery.layout.is_some() { print(line) } else { output::eprint(&line) }
        }
        if counts.kept > 0 {
            print(format!("kept {} of an earlier run", counted(counts.kept, "copy")));
        }
        if counts.unchecked > 0 {
            output::warning(&format!(
                "the ledger does not say which options, such as --metadata, were used for {}, so \
                 they may differ from those of this run; --force makes all copies again, and \
                 those that you have sent stay traceable",
                counted(counts.unchecked, "older copy")
            ));
        }
        for manifest in self.manifests.values().map(Mutex::lock).filter(|it| !it.is_empty()) {
            print(format!("the copies are listed in {}", manifest.path().escaped()));
            if let count @ 1.. = manifest.duplicates() {
                let warning = format!(
                    "it lists {} under several paths; delete the files that a mail merge should not send",
                    counted(count, "copy")
                );
                output::warn(&manifest.path(), &warning);
            }
            let others = manifest.other_names(&self.delivery.recipients).join(", ");
            if !others.is_empty() {
                output::warn(
                    &manifest.path(),
                    &format!("it also lists earlier copies for {}", in_message(&others)),
                );
            }
        }
    }
}

impl Source<'_> {
    /// Sends the image if all its copies were kept, and the node lacks its reference.
    fn renew_reference(&self, outcomes: &[CopyOutcome]) -> Result<()> {
        let is_kept = |outcome: &CopyOutcome| matches!(outcome, CopyOutcome::Kept(_));
        let id = outcomes.first().and_then(|outcome| outcome.record()?.reference_id());
        if let Some(id) = id
            && outcomes.iter().all(is_kept)
            && !self.session.missing_references(&[id], true, Consistency::Stale)?.value.is_empty()
        {
            self.session.add_reference(&self.bytes, Consistency::Stale)?;
        }
        Ok(())
    }

    /// Returns true if `record` is that of a copy of this image, whatever has happened to its
    /// metadata since.
    fn is_original_of(&self, record: &Record) -> bool {
        if record.cover_sha256 == self.sha256 {
            return true;
        }
        let compute = || ImageFile::open(&self.bytes).and_then(ImageFile::pixel_digest).ok();
        let pixel_digest = *self.pixel_digest.get_or_init(compute);
        pixel_digest.is_some() && pixel_digest == record.pixel_digest()
    }
}
