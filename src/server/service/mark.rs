//! Watermarks an image for one recipient, and commits a record before responding.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use stegcluster_advice::machine::clock_warning;
use stegcluster_api::codec::Consistency;
use stegcluster_api::ident::{RecordId, TokenName};
use stegcluster_api::record::in_message;
use stegcluster_api::record::{
    Commitments, MarkOptions, Parent, Recipient, Record, Title, Watermark, WatermarkId,
};
use stegcluster_cluster::store::StoreError;
use stegcluster_cluster::submit::{Receipt, SubmitError};
use stegcluster_cluster::watermark_key::WatermarkKey;
use stegcluster_imaging::cache::CoverCache;
use stegcluster_imaging::decode::ImageFile;
use stegcluster_imaging::metadata::{MetadataPolicy, OutputKind};
use stegcluster_imaging::{ImageError, parallel};
use stegcluster_platform::clock;
use stegcluster_types::{Digest, Method, PdqHash, Robustness, RobustnessCheck};
use stegcluster_types::{Metadata, Warning};
use stegcluster_watermark::{CopyOptions, HostImage, MarkedCopy, Reference, WatermarkError};

use super::analysis::{Analysis, AnalysisJob, Ancestry};
use super::codecs::WatermarkCodec;
use super::copies::LedgerCopies;
use super::existing_copy::{ExistingCopy, NewCopyReason, WantedCopy};
use super::references;
use super::upload::InspectedImage;
use super::{ResponseForm, Result, Service, ServiceError, cost};
use crate::references::{ReferenceError, ReferenceFile, Shortfall};
use crate::scheduler::{Reservation, SchedulerError};

/// A request to watermark an image.
pub struct MarkRequest {
    /// The idempotency key. A retry with the same key and input returns the same image and record.
    pub id: Option<RecordId>,
    pub image: Bytes,
    pub recipient: Recipient,
    pub title: Option<Title>,
    pub options: MarkOptions,
    pub response_form: ResponseForm,
    /// The name of the client's token, if the node requires tokens.
    pub by: Option<TokenName>,
    /// True to get the copy that the recipient has already, if there is one.
    pub wants_existing: bool,
    /// That copy's record, if a manifest lists it. It may have another address.
    pub listed: Option<RecordId>,
}

/// A watermarked copy with its acknowledged record.
#[derive(Debug)]
pub struct MarkResult {
    pub receipt: Receipt,
    /// True if the recipient had this copy before the request.
    pub existed: bool,
    /// A JPEG, PNG or WebP file.
    pub file: Bytes,
    pub robustness: Robustness,
    pub checks: Vec<RobustnessCheck>,
    /// Why the watermark is weak, and what the copy lacks.
    pub warnings: Vec<Warning>,
    /// The memory reserved for the response.
    pub memory: Reservation,
}

/// The input for one watermarked copy, apart from the watermark key.
#[derive(Clone)]
struct WatermarkInput {
    upload: Arc<InspectedImage>,
    mark_id: WatermarkId,
    recipient: Recipient,
    title: Option<Title>,
    options: MarkOptions,
    response_form: ResponseForm,
}

/// One watermarked copy and its metadata.
struct WatermarkOutput {
    copy: MarkedCopy,
    sha256: Digest,
    mark: Watermark,
    pdq: Option<PdqHash>,
    memory: Reservation,
}

/// A copy, and the prepared image from which it was made.
struct MadeCopy {
    copy: MarkedCopy,
    host: Arc<HostImage>,
}

/// What a codec thread needs to make one copy.
struct CopyJob {
    input: WatermarkInput,
    key: WatermarkKey,
    codec: Arc<WatermarkCodec>,
    covers: CoverCache,
}

impl Service {
    /// Watermarks the image and commits its record. If this future is dropped after the record was
    /// submitted, the commit continues in the background. If it is dropped earlier, no record is
    /// stored.
    ///
    /// # Errors
    /// A codec or scheduler error means that no record was committed. After a ledger error the
    /// outcome is unknown, and a retry with the same id is safe.
    pub async fn mark(&self, request: MarkRequest) -> Result<MarkResult> {
        let MarkRequest {
            id,
            image,
            recipient,
            title,
            options,
            response_form,
            by,
            wants_existing,
            listed,
        } = request;
        self.require_lasting_ledger()?;
        let id = id.unwrap_or_else(|| clock::uuid_v7().into());
        // This also catches up with the leader. The stale reads below rely on that.
        let key = self.active_watermark_key().await?;
        let upload = Arc::new(self.inspect(image).await?);
        let pixel_digest = self.pixel_digest(&upload).await?;
        let wanted = WantedCopy {
            id: id.clone(),
            listed,
            sha256: upload.sha256,
            pixel_digest,
            recipient: recipient.clone(),
            options,
            by: by.clone(),
        };
        let (_lock, mut existing) = if wants_existing {
            (Some(self.lock_copy(&wanted).await), self.existing_copy(wanted, &key).await?)
        } else {
            (None, ExistingCopy::None)
        };
        let new_id = WatermarkId::from_random(clock::uuid_v4());
        let mark_id = match &existing {
            ExistingCopy::Recorded(record) => record.mark.as_ref().map_or(new_id, |mark| mark.id),
            ExistingCopy::None | ExistingCopy::Unusable(_) => new_id,
        };
        let input = WatermarkInput { upload, mark_id, recipient, title, options, response_form };
        let index = Arc::new(self.copy_index(Consistency::Stale).await?);
        let job = self.analysis_job(&input.upload, pixel_digest, &index).await?;
        let (Analysis { ancestry, reference }, mut output) =
            self.analyse_and_copy(&input, key.clone(), job).await?;
        if matches!(&existing, ExistingCopy::Recorded(it) if it.stego_sha256 != output.sha256) {
            // These bytes have the earlier watermark but no record, and must not leave the node.
            drop(output);
            output =
                self.make_copy(&WatermarkInput { mark_id: new_id, ..input.clone() }, &key).await?;
            existing = ExistingCopy::Unusable(NewCopyReason::OtherBytes);
        }
        let (parents, mut warnings) = self.describe_ancestry(ancestry, index).await?;
        // A retry finds the copy of its own first attempt.
        let existed = matches!(&existing, ExistingCopy::Recorded(record) if record.id != id);
        if let ExistingCopy::Unusable(reason) = existing {
            warnings.push(reason.into());
        }
        let (receipt, output) = match existing {
            ExistingCopy::Recorded(record) => (Receipt { record: *record, replayed: true }, output),
            ExistingCopy::None | ExistingCopy::Unusable(_) => {
                let mark =
                    Watermark { pixel_digest: Some(pixel_digest), parents, ..output.mark.clone() };
                let blank = Record::blank(id, self.deps().node.clone(), clock::unix_ms());
                self.record_copy(Record { by, mark: Some(mark), ..blank }, input, output).await?
            }
        };
        let shortfall = self.share_reference(&receipt.record, reference).await;
        let WatermarkOutput { copy, memory, .. } = output;
        let MarkedCopy { file, robustness, checks, warnings: copy_warnings } = copy;
        let clock = self.status().own().and_then(|it| clock_warning(&it.id, it.clock_error_ms));
        warnings.extend(copy_warnings.iter().map(Warning::from));
        warnings.extend(shortfall.as_ref().map(references::warning));
        warnings.extend(clock.map(|message| Warning::new("wrong_clock", message)));
        Ok(MarkResult { receipt, existed, file, robustness, checks, warnings, memory })
    }

    /// Completes `record` for the new copy in `output`, and commits it. Returns the copy that has
    /// the committed record.
    async fn record_copy(
        &self,
        record: Record,
        input: WatermarkInput,
        output: WatermarkOutput,
    ) -> Result<(Receipt, WatermarkOutput)> {
        let record = Record {
            method: Method::Mark,
            cover_bytes: input.upload.file.bytes().len() as u64,
            stego_bytes: output.copy.file.len() as u64,
            cover_sha256: input.upload.sha256,
            stego_sha256: output.sha256,
            pdq: output.pdq,
            ..record
        };
        self.reject_erased(&record).await?;
        self.note_copy().await;
        let receipt = self.put(record).await?;
        if receipt.record.mark.as_ref().is_some_and(|mark| mark.id == output.mark.id) {
            return Ok((receipt, output));
        }
        // The id has an earlier record. The new copy has none, and must not leave the node.
        drop(output);
        let output = self.repeat_copy(&receipt.record, input).await?;
        Ok((receipt, output))
    }

    /// Returns true if the image of `upload` has the watermark of a recorded copy.
    pub(super) async fn is_from_copy(&self, upload: &Arc<InspectedImage>) -> Result<bool> {
        let index = Arc::new(self.copy_index(Consistency::Stale).await?);
        let (copies, sha256) = (Arc::clone(&index), upload.sha256);
        let recorded_parents = self.blocking(move || copies.recorded_parents(sha256)).await?;
        let store = self.deps().references.store().cloned();
        let job =
            AnalysisJob { index, store, sha256, recorded_parents, wants_reference: Ok(false) };
        let analysis = match job.without_image() {
            Some(analysis) => analysis,
            None => self.analyse(upload, job).await?,
        };
        Ok(matches!(analysis.ancestry, Ancestry::Known(parents) if !parents.is_empty()))
    }

    /// Waits until a majority has the `reference` of the original of `copy`, if that is new.
    async fn share_reference(
        &self,
        copy: &Record,
        reference: Result<Option<Reference>, ReferenceError>,
    ) -> Option<Shortfall> {
        let references = &self.deps().references;
        let id = copy.reference_id()?;
        match reference {
            Ok(Some(made)) => references.spread(ReferenceFile::new(id, made)).await,
            Ok(None) => references.join_spreading(id).await,
            Err(refusal) => Some(Shortfall::Nowhere(refusal)),
        }
    }

    /// Returns what must be found out about the image of `upload`.
    async fn analysis_job(
        &self,
        upload: &InspectedImage,
        pixel_digest: Digest,
        index: &Arc<LedgerCopies>,
    ) -> Result<AnalysisJob> {
        let sha256 = upload.sha256;
        let copies = Arc::clone(index);
        let references = self.deps().references.clone();
        Ok(AnalysisJob {
            index: Arc::clone(index),
            store: references.store().cloned(),
            sha256,
            recorded_parents: self.blocking(move || copies.recorded_parents(sha256)).await?,
            wants_reference: self.blocking(move || references.should_make(pixel_digest)).await,
        })
    }

    /// Analyses the upload as far as `job` needs it, and makes the new copy.
    async fn analyse_and_copy(
        &self,
        input: &WatermarkInput,
        key: WatermarkKey,
        job: AnalysisJob,
    ) -> Result<(Analysis, WatermarkOutput)> {
        if let Some(analysis) = job.without_image() {
            return Ok((analysis, self.make_copy(input, &key).await?));
        }
        match self.analyse_and_copy_in_one_job(input, &key, job.clone()).await {
            // Two separate jobs need less memory.
            Err(ServiceError::Scheduler(SchedulerError::TooLarge { .. })) => {}
            result => return result,
        }
        let analysis = self.analyse(&input.upload, job).await?;
        Ok((analysis, self.make_copy(input, &key).await?))
    }

    /// Does [`Self::analyse`] and [`Self::make_copy`] in one job. It runs both at once if that
    /// leaves half of the node's memory to other jobs.
    async fn analyse_and_copy_in_one_job(
        &self,
        input: &WatermarkInput,
        key: &WatermarkKey,
        analysis_job: AnalysisJob,
    ) -> Result<(Analysis, WatermarkOutput)> {
        let copy_cost = input.cost();
        let info = input.upload.file.info();
        let analysis_cost = cost::trace(info, &[]);
        let is_parallel = copy_cost + analysis_cost <= self.deps().scheduler.jobs.bytes() / 2;
        let cost = if is_parallel {
            copy_cost + analysis_cost
        } else {
            // The decoded image stays in memory during the analysis.
            copy_cost.max(info.raster_bytes + analysis_cost)
        };
        let upload = Arc::clone(&input.upload);
        let copy_job = self.copy_job(input, key);
        let job = move |mut memory: Reservation| {
            // Of a JPEG, the analysis reads the samples, and the copy needs the coefficients. Each
            // converts an unusual tone curve as it needs. Any other image is decoded only once.
            let mut source = upload.file.open()?;
            let is_jpeg = upload.file.info().is_jpeg;
            let (prepared, source) = if is_jpeg || source.metadata().take_tone_curves().is_some() {
                (None, source)
            } else {
                let decoded = upload.file.decode_upright()?;
                (Some(analysis_job.prepare(decoded.image())), decoded.open()?)
            };
            let analyse = || {
                let analysis = match prepared {
                    Some(prepared) => analysis_job.run(prepared),
                    None => analysis_job.run_on_file(upload.file.open()?),
                };
                memory.shrink(copy_cost);
                analysis
            };
            let copy = || copy_job.run(|| Ok(source));
            let (analysis, made) =
                if is_parallel { parallel::join(analyse, copy) } else { (analyse(), copy()) };
            Ok((analysis?, copy_job.into_output(made?, memory)))
        };
        let result = self.run_job(cost, job).await;
        self.update_cache_metrics();
        result?
    }

    /// Runs `job` on a codec thread.
    async fn analyse(&self, upload: &Arc<InspectedImage>, job: AnalysisJob) -> Result<Analysis> {
        let cost = cost::trace(upload.file.info(), &[]);
        let upload = Arc::clone(upload);
        let running = job.clone();
        match self.run_job(cost, move |_| running.run_on_file(upload.file.open()?)).await {
            Err(error @ ServiceError::Scheduler(SchedulerError::TooLarge { .. })) => {
                Ok(job.without_memory(error))
            }
            result => result?,
        }
    }

    /// Returns the parents for the record, and the warnings about them.
    async fn describe_ancestry(
        &self,
        ancestry: Ancestry,
        index: Arc<LedgerCopies>,
    ) -> Result<(Vec<Parent>, Vec<Warning>)> {
        let parents = match ancestry {
            Ancestry::Known(parents) if parents.is_empty() => return Ok((parents, Vec::new())),
            Ancestry::Known(parents) => parents,
            Ancestry::NotSearched(error) => {
                let warning =
                    format!("the image was not searched for an earlier watermark: {error}");
                return Ok((Vec::new(), vec![Warning::new("parents_unchecked", warning)]));
            }
        };
        let ids: Vec<WatermarkId> = parents.iter().map(|parent| parent.id).collect();
        let load = move || ids.into_iter().map(|id| index.ledger.by_watermark(id)).collect();
        let records: Result<Vec<Option<Record>>, StoreError> = self.blocking(load).await;
        let warnings = records?.into_iter().filter_map(|record| record?.mark).map(|mark| {
            let recipient = in_message(&mark.display_recipient());
            let message = format!(
                "this image was made from the copy for {recipient}, so a leak of the new copy \
                 also names {recipient}; mark the original to avoid that"
            );
            Warning::new("copy_of_a_copy", message)
        });
        Ok((parents, warnings.collect()))
    }

    /// Rejects a retry of an erased record before it writes the name to the Raft log again.
    async fn reject_erased(&self, record: &Record) -> Result<()> {
        let retry = record.clone();
        let earlier = self.read(Consistency::Stale, move |ledger| match ledger.get(&retry.id)? {
            Some(other) if other.by != retry.by => ledger.get(&retry.scoped_to_token().id),
            own => Ok(own),
        });
        match earlier.await? {
            Some(Record { id, mark: Some(mark), .. }) if mark.has_erased_field() => {
                Err(ServiceError::IdempotencyConflict { id })
            }
            _ => Ok(()),
        }
    }

    /// Reproduces the file of `record`, with its watermark id and key, if `input` is a retry of the
    /// request that made it.
    async fn repeat_copy(&self, record: &Record, input: WatermarkInput) -> Result<WatermarkOutput> {
        let conflict = || ServiceError::IdempotencyConflict { id: record.id.clone() };
        let is_retry = |mark: &&Watermark| {
            record.cover_sha256 == input.upload.sha256
                && mark.recipient.as_ref() == Some(&input.recipient)
                && mark.options.is_none_or(|options| options == input.options)
        };
        let mark = record.mark.as_ref().filter(is_retry).ok_or_else(conflict)?;
        let key = self.watermark_keys().await?.into_iter().find(|key| key.id() == mark.key);
        // Only a node that lags can lack the key.
        let key = key.ok_or(SubmitError::NotReady)?;
        let input = WatermarkInput { mark_id: mark.id, ..input };
        let output = self.make_copy(&input, &key).await?;
        if output.sha256 == record.stego_sha256 { Ok(output) } else { Err(conflict()) }
    }

    /// Creates the watermarked copy on a codec thread.
    async fn make_copy(
        &self,
        input: &WatermarkInput,
        key: &WatermarkKey,
    ) -> Result<WatermarkOutput> {
        let upload = Arc::clone(&input.upload);
        let copy_job = self.copy_job(input, key);
        let job = move |memory| -> Result<WatermarkOutput> {
            let made = copy_job.run(|| upload.file.open())?;
            Ok(copy_job.into_output(made, memory))
        };
        let output = self.run_job(input.cost(), job).await;
        self.update_cache_metrics();
        output?
    }

    fn copy_job(&self, input: &WatermarkInput, key: &WatermarkKey) -> CopyJob {
        CopyJob {
            input: input.clone(),
            key: key.clone(),
            codec: self.inner.watermarks.get(key),
            covers: self.deps().covers.clone(),
        }
    }
}

impl CopyJob {
    /// Makes the copy. Calls `open` if the prepared image is not in the cache.
    fn run<'a>(
        &self,
        open: impl FnOnce() -> Result<ImageFile<'a>, ImageError>,
    ) -> Result<MadeCopy, WatermarkError> {
        let Self { input, key, codec, covers } = self;
        let embedder = codec.embedder(key);
        let load = || HostImage::from_file(open()?, copy_options(input.options), embedder);
        let host = covers.get_or_load(input.cache_key(key), load)?;
        Ok(MadeCopy { copy: host.embed(embedder, input.mark_id.0)?, host })
    }

    /// Describes the copy for its record, and releases the memory that the response does not need.
    fn into_output(self, made: MadeCopy, mut memory: Reservation) -> WatermarkOutput {
        let Self { input, key, .. } = self;
        let MadeCopy { copy, host } = made;
        memory.shrink(cost::response(copy.file.len() as u64, input.response_form));
        let mark = Watermark {
            id: input.mark_id,
            recipient: Some(input.recipient),
            title: input.title,
            key: key.id(),
            width: host.width,
            height: host.height,
            signal: Some(host.signal()),
            options: Some(input.options),
            // `Service::mark` fills in these two.
            pixel_digest: None,
            parents: Vec::new(),
            thumbnail: STANDARD.encode(host.thumbnail.to_bytes()),
            commitments: Some(Commitments::generate(clock::uuid_v4)),
        };
        let sha256 = Digest::sha256(&copy.file);
        WatermarkOutput { sha256, copy, mark, pdq: host.pdq, memory }
    }
}

/// Returns what the `options` of a record mean for the making of a copy.
pub(super) fn copy_options(options: MarkOptions) -> CopyOptions {
    let MarkOptions { format, background, keep_metadata } = options;
    let choice = keep_metadata.map(Metadata::from_keep);
    CopyOptions {
        format,
        background,
        metadata: MetadataPolicy::new(OutputKind::MarkedCopy, choice),
    }
}

impl WatermarkInput {
    /// Returns the key of the prepared image in the cover cache.
    fn cache_key(&self, key: &WatermarkKey) -> Digest {
        // The watermark's strength depends on the key and on the output format.
        let CopyOptions { format, background, metadata } = copy_options(self.options);
        let variant = [format as u8, background.map_or(0, |it| 1 + it as u8), metadata as u8];
        Digest::sha256_parts([&self.upload.sha256.0[..], key.as_bytes(), &variant])
    }

    /// Estimates the memory for the copy and its response.
    fn cost(&self) -> u64 {
        cost::mark(self.upload.file.info(), copy_options(self.options).keeps_jpeg())
    }
}

#[cfg(test)]
mod tests {
    use stegcluster_api::trace::{DetectionMode, MatchKind};
    use stegcluster_cluster::ledger::Command;
    use stegcluster_types::CopyFormat;

    use super::super::testing::TestService;
    use super::super::{Clearance, TraceRequest};
    use super::*;
    use crate::scheduler::Requester;

    async fn mark(
        fixture: &TestService,
        id: &str,
        image: &Bytes,
        recipient: &str,
    ) -> Result<MarkResult> {
        mark_as(fixture, None, id, image, recipient).await
    }

    #[tokio::test]
    async fn idempotency_keys_are_scoped_to_their_token() {
        let fixture = TestService::new();
        let image = Bytes::from_static(stegcluster_stego::default_cover());
        let mut files = Vec::new();
        for token in [Some("office"), Some("intern"), None] {
            let first = mark_as(&fixture, token, "order-1", &image, "anna").await.unwrap();
            assert_eq!(first.receipt.record.by.as_ref().map(TokenName::as_str), token);
            let retry = mark_as(&fixture, token, "order-1", &image, "anna").await.unwrap();
            assert!(retry.receipt.replayed && retry.file == first.file);
            assert!(!files.contains(&first.file), "{token:?} got the copy of another token");
            files.push(first.file);
        }
        assert_eq!(fixture.ledger.records().len(), 3);
    }

    #[tokio::test]
    async fn only_an_admin_and_the_token_that_made_a_copy_get_it_again() {
        let fixture = TestService::new();
        let image = Bytes::from_static(stegcluster_stego::default_cover());
        let first = mark_as(&fixture, Some("office"), "1", &image, "Tom <t@x.org>").await.unwrap();
        let anonymous = mark_as(&fixture, None, "2", &image, "Ida").await.unwrap();
        for (id, token, clearance, recipient, expected) in [
            ("3", Some("office"), Clearance::Reader, "Tom <T@x.org>", Ok(&first)),
            ("4", None, Clearance::Operator, "Ida", Ok(&anonymous)),
            ("5", Some("intern"), Clearance::Reader, "Tom <t@x.org>", Err(1)),
            ("6", None, Clearance::Reader, "Ida", Err(1)),
            ("7", None, Clearance::Operator, "Tom <other@x.org>", Err(0)),
            ("8", None, Clearance::Operator, "Tom", Err(0)),
        ] {
            let by = token.map(|name| name.parse().unwrap());
            let request =
                MarkRequest { by, wants_existing: true, ..request(id, &image, recipient) };
            let service = fixture.service.for_request(Requester::Own, clearance);
            let result = service.mark(request).await.unwrap();
            let reasons = result.warnings.iter().filter(|it| it.code == "new_copy").count();
            assert_eq!(result.existed, expected.is_ok(), "{id}");
            match expected {
                Ok(earlier) => assert!(result.file == earlier.file, "{id}"),
                Err(count) => assert_eq!((result.receipt.record.id.as_str(), reasons), (id, count)),
            }
        }
    }

    async fn mark_as(
        fixture: &TestService,
        token: Option<&str>,
        id: &str,
        image: &Bytes,
        recipient: &str,
    ) -> Result<MarkResult> {
        let by = token.map(|name| name.parse().unwrap());
        send(fixture, MarkRequest { by, ..request(id, image, recipient) }).await
    }

    fn request(id: &str, image: &Bytes, recipient: &str) -> MarkRequest {
        MarkRequest {
            id: Some(id.parse().unwrap()),
            image: image.clone(),
            recipient: recipient.parse().unwrap(),
            title: None,
            options: MarkOptions::default(),
            response_form: ResponseForm::Raw,
            by: None,
            wants_existing: false,
            listed: None,
        }
    }

    async fn send(fixture: &TestService, request: MarkRequest) -> Result<MarkResult> {
        fixture.service.mark(request).await
    }

    #[tokio::test]
    async fn copy_has_its_options_and_an_old_record_without_them_is_repeated() {
        let earlier = TestService::new();
        let image = Bytes::from_static(stegcluster_stego::default_cover());
        let made = mark(&earlier, "old", &image, "anna").await.unwrap();
        let old = stegcluster_fixtures::records::in_format_3(made.receipt.record);
        let key = earlier.service.watermark_keys().await.unwrap().remove(0);

        let fixture = TestService::new();
        let commands = vec![Command::AddWatermarkKey { key }, Command::Put { record: old.clone() }];
        fixture.service.propose(commands).await.unwrap();
        let retry = mark(&fixture, "old", &image, "anna").await.unwrap();
        assert!(retry.receipt.record == old && retry.file == made.file);
        let new = mark(&fixture, "new", &image, "anna").await.unwrap().receipt.record;
        assert_eq!((new.signal(), new.secret_bytes), (old.signal(), 0));
        assert_eq!(new.mark.unwrap().options, Some(MarkOptions::default()));

        // These options give the same file, but the record would not describe the request.
        let options = MarkOptions { format: CopyFormat::Png, ..MarkOptions::default() };
        let other = send(&fixture, MarkRequest { options, ..request("new", &image, "anna") }).await;
        assert!(matches!(other, Err(ServiceError::IdempotencyConflict { .. })));
        assert_eq!(fixture.ledger.records().len(), 2);
    }

    #[tokio::test]
    async fn original_is_known_by_its_pixels_unless_the_record_lacks_their_digest() {
        let rated = |file: &[u8], stars: u8| {
            const HEADER_END: usize = 33;
            let mut rated = file[..HEADER_END].to_vec();
            let text = format!("Rating\0{stars}");
            stegcluster_fixtures::images::write_png_chunk(*b"tEXt", &mut rated, |out| {
                out.extend(text.bytes())
            });
            Bytes::from([&rated, &file[HEADER_END..]].concat())
        };
        let fixture = TestService::new();
        let trace = async |copy: &MarkResult, original: Bytes| {
            let consistency = Consistency::Linearizable;
            let (image, originals) = (rated(&copy.file, 0), vec![original]);
            let request = TraceRequest { image, originals, is_blind: false, consistency };
            fixture.service.trace(request).await
        };
        let photo = stegcluster_stego::default_cover();
        let earlier = TestService::new();
        let old = mark(&earlier, "a", &rated(photo, 1), "anna").await.unwrap();
        let mut record = old.receipt.record.clone();
        record.mark.as_mut().unwrap().pixel_digest = None;
        let key = earlier.service.watermark_keys().await.unwrap().remove(0);
        let commands = vec![Command::AddWatermarkKey { key }, Command::Put { record }];
        fixture.service.propose(commands).await.unwrap();
        let error = trace(&old, rated(photo, 5)).await.unwrap_err();
        assert!(error.to_string().contains("use the file that was marked"), "{error}");

        let bob = mark(&fixture, "b", &rated(photo, 2), "bob").await.unwrap();
        let carol = mark(&fixture, "c", &rated(photo, 3), "carol").await.unwrap();
        for copy in [&bob, &carol] {
            let traced = trace(copy, rated(photo, 5)).await.unwrap();
            let named: Vec<_> = traced.records.iter().map(|view| &view.record.id).collect();
            assert_eq!(named, [&copy.receipt.record.id]);
            let image = traced.images.iter().find(|image| image.named().next().is_some()).unwrap();
            assert_eq!(image.detection, DetectionMode::Informed);
        }
        let with_a_copy = trace(&bob, rated(&carol.file, 5)).await;
        assert!(matches!(with_a_copy, Err(ServiceError::UnknownOriginal { .. })));
        let restored = TestService::new().service.restore(vec![bob.receipt.record]).await;
        assert_eq!(restored.unwrap().added, 1);
    }

    #[tokio::test]
    async fn temporary_cluster_marks_nothing() {
        let image = Bytes::from_static(stegcluster_stego::default_cover());
        let fixture = TestService::new();
        fixture.status.send_modify(|status| Arc::make_mut(status).temporary = true);
        let marked = mark(&fixture, "a", &image, "anna").await;
        assert!(matches!(marked, Err(ServiceError::TemporaryLedger)));
    }

    #[tokio::test]
    async fn copies_differ_by_recipient_and_are_idempotent() {
        let fixture = TestService::new();
        let image = Bytes::from_static(stegcluster_stego::default_cover());
        let press = mark(&fixture, "a", &image, "press").await.unwrap();
        let legal = mark(&fixture, "b", &image, "legal").await.unwrap();
        assert!(press.warnings.is_empty() && press.file != legal.file);
        let lookups = &fixture.service.deps().metrics.cover_lookups_total;
        assert_eq!(lookups.with_label_values(&["hit"]).get(), 1, "the cover was cached");
        let again = mark(&fixture, "a", &image, "press").await.unwrap();
        assert!(
            again.receipt.replayed
                && again.file == press.file
                && again.receipt.record == press.receipt.record
        );
        let other = mark(&fixture, "a", &image, "legal").await;
        assert!(matches!(other, Err(ServiceError::IdempotencyConflict { .. })));
        assert_eq!(fixture.ledger.records().len(), 2);

        let marked_twice = mark(&fixture, "c", &press.file, "staff").await.unwrap();
        assert!(marked_twice.warnings[0].message.contains("the copy for press"));

        let trace = async |image: &Bytes| {
            let consistency = Consistency::Linearizable;
            let request = TraceRequest {
                image: image.clone(),
                originals: Vec::new(),
                is_blind: false,
                consistency,
            };
            fixture.service.trace(request).await.unwrap()
        };
        assert_eq!(trace(&legal.file).await.matched, MatchKind::Exact);
        // Change the file's digest, but not its pixels.
        let mut changed = legal.file.to_vec();
        changed.extend_from_slice(b"something behind the end");
        let traced = trace(&changed.into()).await;
        assert_eq!(
            (traced.matched, traced.records),
            (MatchKind::Mark, vec![legal.receipt.record.into()])
        );
        assert_eq!(trace(&image).await.matched, MatchKind::Similar);
    }
}
