//! Watermarks an image for one recipient, and commits a record before responding.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use stegcluster_api::codec::Consistency;
use stegcluster_api::ident::{RecordId, TokenName};
use stegcluster_api::record::{
    Commitments, Durability, Parent, Recipient, Record, Title, Watermark, WatermarkId,
};
use stegcluster_cluster::store::StoreError;
use stegcluster_cluster::submit::{Receipt, SubmitError};
use stegcluster_host::auth::WatermarkKey;
use stegcluster_host::clock;
use stegcluster_types::{Digest, Method, Robustness, RobustnessCheck};
use stegcluster_watermark::{CopyIndex as _, CopyOptions, HostImage, MarkedCopy, WatermarkError};

use super::{Permit, Result, Service, ServiceError, cost};
use crate::pool::Reservation;

/// A request to watermark an image.
pub struct MarkRequest {
    /// The idempotency key. A retry with the same key and input returns the same image and record.
    pub id: Option<RecordId>,
    pub image: Bytes,
    pub recipient: Recipient,
    pub title: Option<Title>,
    pub options: CopyOptions,
    /// The weakest durability that the client accepts.
    pub min_durability: Durability,
    /// True if the response is JSON, which needs extra memory for base64.
    pub as_json: bool,
    /// The name of the client's token, if the node requires tokens.
    pub by: Option<TokenName>,
}

/// A watermarked copy with its acknowledged record.
#[derive(Debug)]
pub struct MarkResult {
    pub receipt: Receipt,
    /// A JPEG, PNG or WebP file.
    pub file: Bytes,
    pub robustness: Robustness,
    pub checks: Vec<RobustnessCheck>,
    /// Why the watermark is weak, and what the copy lacks.
    pub warnings: Vec<String>,
    /// The memory reserved for the response.
    pub memory: Reservation,
}

/// The input for one watermarked copy, apart from the watermark key.
#[derive(Clone)]
struct WatermarkInput {
    image: Bytes,
    sha256: Digest,
    mark_id: WatermarkId,
    recipient: Recipient,
    title: Option<Title>,
    options: CopyOptions,
    as_json: bool,
}

/// One watermarked copy and its metadata.
struct WatermarkOutput {
    copy: MarkedCopy,
    sha256: Digest,
    mark: Watermark,
    pdq: Option<stegcluster_types::PdqHash>,
    memory: Reservation,
}

impl Service {
    /// Watermarks the image and commits its record. If this future is dropped after the record was
    /// submitted, the commit continues in the background. If it is dropped earlier, no record is
    /// stored.
    ///
    /// # Errors
    /// A codec or pool error means that no record was committed. After a ledger error the outcome
    /// is unknown, and a retry with the same id is safe.
    pub async fn mark(&self, request: MarkRequest, permit: Permit) -> Result<MarkResult> {
        let MarkRequest { id, image, recipient, title, options, min_durability, as_json, by } =
            request;
        let id = id.unwrap_or_else(|| clock::uuid_v7().into());
        let (cover_bytes, cover_sha256) = (image.len() as u64, self.digest(&image).await);
        let key = self.active_watermark_key(min_durability).await?;
        let (parents, parent_warnings) = self.find_parents(&image, cover_sha256, &permit).await?;
        let (sha256, mark_id) = (cover_sha256, WatermarkId::from_random(clock::uuid_v4()));
        let input = WatermarkInput { image, sha256, mark_id, recipient, title, options, as_json };
        let output = self.make_copy(input.clone(), key, &permit).await?;
        let record = Record {
            method: Method::Mark,
            cover_bytes,
            stego_bytes: output.copy.file.len() as u64,
            cover_sha256,
            stego_sha256: output.sha256,
            by,
            pdq: output.pdq,
            mark: Some(Watermark { parents, ..output.mark }),
            ..Record::blank(id, self.deps().node.clone(), clock::unix_ms())
        };
        self.reject_erased(&record).await?;
        let receipt = self.put(record, min_durability).await?;
        let (mut copy, mut memory) = (output.copy, output.memory);
        if receipt.record.mark.as_ref().is_none_or(|mark| mark.id != mark_id) {
            // The id has an earlier record. The new copy has none, and must not leave the node.
            drop((copy, memory));
            WatermarkOutput { copy, memory, .. } =
                self.repeat_copy(&receipt.record, input, &permit).await?;
        }
        let MarkedCopy { file, robustness, checks, warnings } = copy;
        let warnings =
            parent_warnings.into_iter().chain(warnings.iter().map(ToString::to_string)).collect();
        Ok(MarkResult { receipt, file, robustness, checks, warnings, memory })
    }

    /// Returns the copies that `image` already contains, and a warning for each.
    async fn find_parents(
        &self,
        image: &Bytes,
        sha256: Digest,
        permit: &Permit,
    ) -> Result<(Vec<Parent>, Vec<String>)> {
        let index = self.copy_index(self.ledger_view(Consistency::Stale).await?).await?;
        let (ledger, image) = (index.ledger.clone(), image.clone());
        let lookup = move || {
            let sibling = index.copy_of(sha256)?;
            let has_copies = sibling.is_some() || index.has_copies()?;
            Ok::<_, StoreError>((sibling, has_copies, index))
        };
        let parents = match self.blocking(lookup).await? {
            // Only the first copy of a file needs a search.
            (Some(sibling), ..) => sibling.parents().to_vec(),
            (None, false, _) => Vec::new(),
            (None, true, index) => {
                let cost = cost::trace(&self.probe(&image).await?, &[], index.keys() as u64);
                let search = move |_: Reservation| index.parents_in(&image, sha256);
                match self.run_job(cost, permit.timeout(), search).await {
                    Err(error @ ServiceError::MemoryLimit { .. }) => {
                        let warning =
                            format!("the image was not searched for an earlier watermark: {error}");
                        return Ok((Vec::new(), vec![warning]));
                    }
                    result => result??,
                }
            }
        };
        if parents.is_empty() {
            return Ok((parents, Vec::new()));
        }
        let ids: Vec<WatermarkId> = parents.iter().map(|parent| parent.id).collect();
        let load = move || ids.into_iter().map(|id| ledger.by_watermark(id)).collect();
        let records: Result<Vec<Option<Record>>, StoreError> = self.blocking(load).await;
        let warnings = records?.into_iter().filter_map(|record| record?.mark).map(|mark| {
            let recipient = mark.display_recipient();
            format!(
                "this image was made from the copy for {recipient}, so a leak of the new copy \
                 also names {recipient}; mark the original to avoid that"
            )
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
    async fn repeat_copy(
        &self,
        record: &Record,
        input: WatermarkInput,
        permit: &Permit,
    ) -> Result<WatermarkOutput> {
        let conflict = || ServiceError::IdempotencyConflict { id: record.id.clone() };
        let is_retry = |mark: &&Watermark| {
            record.cover_sha256 == input.sha256 && mark.recipient.as_ref() == Some(&input.recipient)
        };
        let mark = record.mark.as_ref().filter(is_retry).ok_or_else(conflict)?;
        let key = self.watermark_keys().await?.into_iter().find(|key| key.id() == mark.key);
        // Only a node that lags can lack the key.
        let key = key.ok_or(SubmitError::NotReady)?;
        let input = WatermarkInput { mark_id: mark.id, ..input };
        let output = self.make_copy(input, key, permit).await?;
        if output.sha256 == record.stego_sha256 { Ok(output) } else { Err(conflict()) }
    }

    /// Creates the watermarked copy on a codec thread.
    async fn make_copy(
        &self,
        input: WatermarkInput,
        key: WatermarkKey,
        permit: &Permit,
    ) -> Result<WatermarkOutput> {
        // The watermark's strength depends on the key and on the output format.
        let CopyOptions { format, background, metadata } = input.options;
        let variant = [format as u8, background.map_or(0, |it| 1 + it as u8), metadata as u8];
        let cache_key = Digest::sha256_parts([&input.sha256.0[..], key.as_bytes(), &variant]);
        let info = self.probe(&input.image).await?;
        let mut is_cached = self.deps().covers.peek::<HostImage>(cache_key).is_some();
        loop {
            let cost = cost::mark(&info, &input.options, is_cached);
            let cost = cost::with_response(cost, &info, input.as_json);
            let (codec, covers) = (self.inner.watermarks.get(&key), self.deps().covers.clone());
            let (input, key) = (input.clone(), key.clone());
            let job = move |memory: Reservation| {
                let embedder = codec.embedder(&key);
                // If the image was evicted meanwhile, this job has too little memory to load it.
                let load = || match is_cached {
                    true => Err(None),
                    false => HostImage::open(&input.image, input.options, embedder).map_err(Some),
                };
                let host = covers.get_or_load(cache_key, load)?;
                let copy = host.embed(embedder, input.mark_id.0).map_err(Some)?;
                Ok::<_, Option<WatermarkError>>(input.into_output(&host, &key, copy, memory))
            };
            let output = self.run_job(cost, permit.timeout(), job).await;
            self.update_cache_metrics();
            match output? {
                Ok(output) => return Ok(output),
                Err(Some(error)) => return Err(error.into()),
                Err(None) => is_cached = false,
            }
        }
    }
}

impl WatermarkInput {
    /// Describes `copy` for its record, and releases the memory that the response does not need.
    fn into_output(
        self,
        host: &HostImage,
        key: &WatermarkKey,
        copy: MarkedCopy,
        mut memory: Reservation,
    ) -> WatermarkOutput {
        memory.shrink(cost::response_bytes(copy.file.len() as u64, self.as_json));
        let mark = Watermark {
            id: self.mark_id,
            recipient: Some(self.recipient),
            title: self.title,
            key: key.id(),
            width: host.width,
            height: host.height,
            parents: Vec::new(),
            thumbnail: STANDARD.encode(host.thumbnail.to_bytes()),
            commitments: Some(Commitments::generate(clock::uuid_v4)),
        };
        WatermarkOutput { sha256: Digest::sha256(&copy.file), copy, mark, pdq: host.pdq, memory }
    }
}

#[cfg(test)]
mod tests {
    use stegcluster_api::trace::MatchKind;

    use super::super::testing::TestService;
    use super::super::{TraceRequest, WorkKind};
    use super::*;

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

    async fn mark_as(
        fixture: &TestService,
        token: Option<&str>,
        id: &str,
        image: &Bytes,
        recipient: &str,
    ) -> Result<MarkResult> {
        let request = MarkRequest {
            id: Some(id.parse().unwrap()),
            image: image.clone(),
            recipient: recipient.parse().unwrap(),
            title: None,
            options: CopyOptions::default(),
            min_durability: Durability::Local,
            as_json: false,
            by: token.map(|name| name.parse().unwrap()),
        };
        let permit = fixture.service.admit(WorkKind::Codec, 0).await.unwrap();
        fixture.service.mark(request, permit).await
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
        assert!(marked_twice.warnings[0].contains("the copy for press"));

        let trace = async |image: &Bytes| {
            let permit = fixture.service.admit(WorkKind::Codec, 0).await.unwrap();
            let consistency = Consistency::Linearizable;
            let request = TraceRequest { image: image.clone(), originals: Vec::new(), consistency };
            fixture.service.trace(request, permit).await.unwrap()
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
