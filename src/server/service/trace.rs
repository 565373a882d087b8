//! Traces a file to the copies from which it was made.

use std::sync::Arc;

use itertools::Itertools as _;
use stegcluster_api::codec::Consistency;
use stegcluster_api::limits::{
    REFERENCE_FETCH_TIMEOUT, REFERENCES_FEW_MAX, REFERENCES_FEW_TIMEOUT,
};
use stegcluster_api::record::Recipient;
use stegcluster_api::record::{ChainHead, WatermarkId};
use stegcluster_api::trace::{SearchedOriginals, TraceResponse};
use stegcluster_cluster::ledger::query::Ledger;
use stegcluster_imaging::ImageError;
use stegcluster_imaging::decode::ImageInfo;
use stegcluster_platform::clock;
use stegcluster_report::Report;
use stegcluster_report::possible_recipients;
use stegcluster_types::{Digest, Remedy, Warning};
use stegcluster_watermark::{
    CopyIndex as _, Effort, Query, Reference, SuspectImage, trace_with_references,
};

use super::copies::LedgerCopies;
use super::originals::{KnownOriginal, OfferedFile};
use super::references::{self, NodeArchive, make_if_missing};
use super::trace_request::{TraceRequest, forward};
use super::trace_response::{
    ExactMatch, Origin, describe, mention_unread_nodes, response, with_exact_record,
};
use super::upload::InspectedImage;
use super::{Result, Service, ServiceError, cost};
use crate::references::{Holder, ReferenceStore, Shortfall};
use crate::scheduler::{Reservation, SchedulerError};

/// Which node may do a trace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Tracer {
    /// A peer may, if it has references that this node lacks.
    AnyMember,
    ThisNode,
}

/// What a search needs besides the originals.
struct SearchInput {
    image: InspectedImage,
    /// The watermark of the record of this file.
    exact: Option<WatermarkId>,
    index: LedgerCopies,
    is_blind: bool,
}

/// What a search has found, and with which originals.
type Searched = (TraceResponse, SearchedOriginals);

/// The result of a trace.
struct Traced {
    response: TraceResponse,
    /// The header of the traced file, unless it cannot be read.
    info: Option<ImageInfo>,
    /// See [`Lookup::originals`].
    originals: Vec<KnownOriginal>,
}

impl Service {
    /// Looks up the exact file, and searches the image for watermarks.
    pub async fn trace(&self, request: TraceRequest) -> Result<TraceResponse> {
        self.trace_on(Tracer::AnyMember, request).await
    }

    /// Like [`Self::trace`], on the node that `tracer` allows.
    pub async fn trace_on(&self, tracer: Tracer, request: TraceRequest) -> Result<TraceResponse> {
        Ok(self.trace_intact(tracer, request).await?.response)
    }

    /// Like [`Self::trace`], but returns a web page about the file `name`, and the page's memory.
    pub async fn report(
        &self,
        request: TraceRequest,
        name: String,
    ) -> Result<(String, Reservation)> {
        let Traced { response, info, mut originals } =
            self.trace_intact(Tracer::AnyMember, request.clone()).await?;
        let TraceRequest { image, consistency, .. } = request;
        originals
            .retain(|file| response.images.iter().any(|it| it.original_sha256 == file.marked_as));
        let (namesakes, names) =
            (Arc::clone(&self.inner.namesakes), possible_recipients(&response));
        let find = move |ledger: &Ledger| {
            names.iter().map(|name| namesakes.find(ledger, name)).flatten_ok().collect()
        };
        let recipients_in_titles: Vec<Recipient> = self.read(Consistency::Stale, find).await?;
        let mut infos = infos_of(&originals);
        infos.extend(info);
        let write = move |memory: Reservation| {
            let report = Report {
                name: &name,
                file: &image,
                originals: &originals
                    .iter()
                    .map(|it| (it.marked_as, &**it.upload.file.bytes()))
                    .collect(),
                response: &response,
                recipients_in_titles: &recipients_in_titles,
                is_stale: consistency == Consistency::Stale,
                time_ms: clock::unix_ms(),
            };
            let mut page = report.html();
            page.shrink_to_fit();
            (page, memory)
        };
        self.run_job(cost::report(&infos), write).await
    }

    /// Like [`Self::trace_files`], but repeats a trace that has met an unusable reference which a peer
    /// has.
    async fn trace_intact(&self, tracer: Tracer, request: TraceRequest) -> Result<Traced> {
        let references = &self.deps().references;
        let losses = || references.store().map(ReferenceStore::losses);
        let losses_before = losses();
        let traced = self.trace_files(tracer, &request).await?;
        if losses() == losses_before || !references.has_keeping_peer() {
            return Ok(traced);
        }
        self.trace_files(tracer, &request).await
    }

    /// Gets the references that this node lacks and a peer has. Returns the result of the trace if
    /// such a peer has done it instead.
    async fn fetch_or_forward(
        &self,
        tracer: Tracer,
        request: &TraceRequest,
    ) -> Result<Option<TraceResponse>> {
        let references = &self.deps().references;
        let mut survey = references.survey().await?;
        match survey.fetchable().len() {
            0 => return Ok(None),
            1..=REFERENCES_FEW_MAX => references.fetch(&mut survey, REFERENCES_FEW_TIMEOUT).await?,
            _ => {}
        }
        if tracer == Tracer::ThisNode {
            return Ok(None);
        }
        for Holder { peer, has_all } in references.holders(&survey).await {
            // If the peer lacks the leak's reference, another member may have it.
            if let Some(response) = forward(&peer, request).await
                && (has_all || response.remedy != Some(Remedy::AddOriginal))
            {
                return Ok(Some(response));
            }
        }
        references.fetch(&mut survey, REFERENCE_FETCH_TIMEOUT).await?;
        Ok(None)
    }

    async fn trace_files(&self, tracer: Tracer, request: &TraceRequest) -> Result<Traced> {
        let TraceRequest { image, originals, is_blind, consistency } = request.clone();
        let sha256 = self.digest(&image).await;
        let index = self.copy_index(consistency).await?;
        let mut offered = Vec::new();
        for file in originals {
            match self.inspect_original(file).await {
                Err(error) if !is_unreadable(&error) => return Err(error),
                inspected => offered.push(inspected),
            }
        }
        // Records without an image have the digest of an empty file. An empty request must not
        // match them.
        let digest = (!image.is_empty()).then_some(sha256);
        let (index, lookup) = self
            .blocking(move || Lookup::new(&index, digest, offered).map(|lookup| (index, lookup)))
            .await?;
        let Lookup { head, exact, originals, unknown } = lookup;
        let is_settled = originals.is_empty() && exact.as_ref().is_some_and(ExactMatch::is_settled);
        let is_blind = is_blind || is_settled;
        let probed = self.probe(image).await;
        let info = probed.as_ref().ok().map(|file| *file.info());
        if probed.is_ok()
            && !is_blind
            && let Some(response) = self.fetch_or_forward(tracer, request).await?
        {
            return Ok(Traced { response, info, originals });
        }
        let unsearched = |warnings| {
            (TraceResponse { warnings, ..response(sha256) }, SearchedOriginals::default())
        };
        let searched = match probed {
            Ok(_) if exact.is_some() && index.keys() == 0 => Ok(unsearched(Vec::new())),
            Ok(file) => {
                let image = InspectedImage { file, sha256 };
                let exact = exact.as_ref().and_then(|exact| Some(exact.record.mark.as_ref()?.id));
                self.search(SearchInput { image, exact, index, is_blind }, originals.clone()).await
            }
            Err(error) => Err(error),
        };
        let (mut response, searched) = match searched {
            Ok(searched) => searched,
            Err(error) if exact.is_none() => return Err(error),
            // A file that cannot be decoded has no readable watermark.
            Err(error) if is_unreadable(&error) => unsearched(Vec::new()),
            Err(error @ ServiceError::Scheduler(SchedulerError::TooLarge { .. }))
                if exact.as_ref().is_some_and(|it| it.origin == Origin::ThisCluster) =>
            {
                let message = format!("the file was not searched for watermarks: {error}");
                unsearched(vec![Warning::new("not_searched", message)])
            }
            Err(error) => return Err(error),
        };
        if let Some(exact) = exact {
            response = with_exact_record(response, exact);
        }
        response
            .warnings
            .extend(unknown.iter().map(|error| Warning::new("unknown_original", error)));
        if consistency == Consistency::Stale && !self.status().quorum {
            mention_unread_nodes(&mut response);
        }
        Ok(Traced {
            response: TraceResponse { head, ..response }.with_findings(&searched),
            info,
            originals,
        })
    }

    /// Searches the image on a codec thread, with each of the `originals`, and with the references
    /// that it needs. Also makes the missing references of the `originals`.
    async fn search(&self, input: SearchInput, originals: Vec<KnownOriginal>) -> Result<Searched> {
        let references = self.deps().references.clone();
        let store = if input.is_blind { None } else { references.store().cloned() };
        let has_originals = !originals.is_empty();
        let cost = cost::trace(input.image.file.info(), &infos_of(&originals));
        let jobs = &self.deps().scheduler.jobs;
        // The search of a large image must not lose its references.
        let bytes_max =
            if cost > jobs.bytes() / 2 { jobs.bytes_max(self.requester()) } else { jobs.bytes() };
        let spare_bytes = bytes_max.saturating_sub(cost);
        let layers_max = if store.is_some() { cost::reference_layers(spare_bytes) } else { 0 };
        let cost = cost + layers_max as u64 * cost::ORIGINAL_BYTES;
        let cache = self.deps().covers.clone();
        let search = move |_: Reservation| {
            let SearchInput { image, exact, index, is_blind } = &input;
            let open = |it: &KnownOriginal| cache.get_or_load(it.cache_key(), || it.open());
            let opened: Vec<_> = originals.iter().map(open).try_collect()?;
            let suspect = match originals.is_empty() && store.is_none() {
                true => SuspectImage::without_colours(image.file.open()?)?,
                false => SuspectImage::from_file(image.file.open()?)?,
            };
            let exact = exact.map(|id| id.0);
            let query =
                Query { suspect: &suspect, originals: &opened, exact, effort: Effort::Full };
            let ledger = &index.ledger;
            let mut made = Vec::new();
            if !is_blind {
                let pairs = originals.iter().zip(&opened);
                for (known, original) in pairs.unique_by(|(known, _)| known.reference_id) {
                    let make = || Ok(Reference::new(original));
                    made.extend(make_if_missing(&references, ledger, known.marked_as, make)?);
                }
            }
            let findings = match &store {
                Some(store) => {
                    trace_with_references(index, query, &NodeArchive { store, ledger }, layers_max)?
                }
                None => stegcluster_watermark::trace(index, query)?,
            };
            let response = describe(&findings, &suspect, image.sha256, index)?;
            Ok::<_, ServiceError>((response, findings.originals, made))
        };
        let searched = self.run_job(cost, search).await;
        self.update_cache_metrics();
        let (mut response, files, made) = searched??;
        let refusal = self.spread_all(made).await;
        response.warnings.extend(refusal.map(|it| references::warning(&Shortfall::Nowhere(it))));
        // Only a result without any image depends on the references of all images.
        let is_empty = response.images.is_empty() && response.leads.is_empty();
        let are_all = has_originals
            || (layers_max > 0 && is_empty && self.deps().references.missing().await?.is_empty());
        Ok((response, SearchedOriginals { files, are_all }))
    }
}

/// Returns true if the file is the cause of `error`, and not this node.
fn is_unreadable(error: &ServiceError) -> bool {
    matches!(error, ServiceError::Image(error) if !matches!(error, ImageError::DecoderUnavailable { .. }))
}

fn infos_of(images: &[KnownOriginal]) -> Vec<ImageInfo> {
    images.iter().map(|image| *image.upload.file.info()).collect()
}

/// What the ledger says about the files of a request.
struct Lookup {
    head: ChainHead,
    exact: Option<ExactMatch>,
    /// An image that was marked before and after a change of its metadata is here twice.
    originals: Vec<KnownOriginal>,
    /// An error for each other original.
    unknown: Vec<ServiceError>,
}

impl Lookup {
    fn new(
        index: &LedgerCopies,
        digest: Option<Digest>,
        offered: Vec<Result<OfferedFile>>,
    ) -> Result<Self> {
        let mut originals = Vec::new();
        let mut unknown = Vec::new();
        for file in offered {
            match file {
                Ok(file) => {
                    let known = file.identify(index)?;
                    if known.is_empty() {
                        unknown.push(ServiceError::UnknownOriginal { sha256: file.upload.sha256 });
                    }
                    originals.extend(known);
                }
                Err(error) => {
                    unknown.push(ServiceError::UnreadableOriginal { cause: error.to_string() })
                }
            }
        }
        let originals = originals.into_iter().unique_by(|it| it.marked_as).collect_vec();
        if originals.is_empty()
            && let Some(error) = unknown.first()
        {
            return Err(error.clone());
        }
        let ledger = &index.ledger;
        let exact = match digest {
            Some(digest) => ExactMatch::find(ledger, &digest)?,
            None => None,
        };
        Ok(Self { head: ledger.head()?, exact, originals, unknown })
    }
}
