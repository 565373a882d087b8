//! Traces a file to the copies from which it was made.

use std::sync::Arc;

use bytes::Bytes;
use itertools::Itertools as _;
use stegcluster_api::codec::Consistency;
use stegcluster_api::record::{ChainHead, WatermarkId};
use stegcluster_api::trace::TraceResponse;
use stegcluster_imaging::ImageError;
use stegcluster_imaging::decode::ImageInfo;
use stegcluster_platform::clock;
use stegcluster_report::Report;
use stegcluster_types::{Digest, Warning};
use stegcluster_watermark::{CopyIndex as _, Effort, Original, Query, SuspectImage};

use super::copies::LedgerCopies;
use super::trace_response::{
    ExactMatch, Origin, describe, mention_unread_nodes, response, with_exact_record,
};
use super::upload::InspectedImage;
use super::{Result, Service, ServiceError, cost};
use crate::scheduler::{Reservation, SchedulerError};

/// A request to trace an image.
#[derive(Clone)]
pub struct TraceRequest {
    pub image: Bytes,
    /// Files from which copies may have been made.
    pub originals: Vec<Bytes>,
    pub consistency: Consistency,
}

/// A file that a request offers as an original.
struct OfferedFile {
    upload: Arc<InspectedImage>,
    pixel_digest: Digest,
}

/// An upload from whose pixels copies were marked.
#[derive(Clone)]
struct KnownOriginal {
    upload: Arc<InspectedImage>,
    /// The SHA-256 that the file had then.
    marked_as: Digest,
    /// The pixel digest in the records of that file, unless it is the upload's.
    other_pixel_digest: Option<Digest>,
}

impl KnownOriginal {
    fn open(&self) -> Result<Original, ImageError> {
        let mut file = self.upload.file.open()?;
        if let Some(recorded) = self.other_pixel_digest {
            file = file.oriented_as(recorded);
        }
        Original::from_file(file, self.marked_as)
    }

    /// Includes the upload's own digest, so that no file can take the place of another in the
    /// cache.
    fn cache_key(&self) -> Digest {
        if self.upload.sha256 == self.marked_as && self.other_pixel_digest.is_none() {
            self.marked_as
        } else {
            Digest::sha256_parts([self.upload.sha256.0, self.marked_as.0])
        }
    }
}

/// What a search needs besides the originals.
struct SearchInput {
    image: InspectedImage,
    /// The watermark of the record of this file.
    exact: Option<WatermarkId>,
    index: LedgerCopies,
}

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
        Ok(self.trace_files(request).await?.response)
    }

    /// Like [`Self::trace`], but returns a web page about the file `name`, and the page's memory.
    pub async fn report(
        &self,
        request: TraceRequest,
        name: String,
    ) -> Result<(String, Reservation)> {
        let Traced { response, info, mut originals } = self.trace_files(request.clone()).await?;
        let TraceRequest { image, consistency, .. } = request;
        let has_originals = !originals.is_empty();
        originals
            .retain(|file| response.images.iter().any(|it| it.original_sha256 == file.marked_as));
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
                has_originals,
                is_stale: consistency == Consistency::Stale,
                time_ms: clock::unix_ms(),
            };
            let mut page = report.html();
            page.shrink_to_fit();
            (page, memory)
        };
        self.run_job(cost::report(&infos), write).await
    }

    async fn inspect_original(&self, file: Bytes) -> Result<OfferedFile> {
        let upload = Arc::new(self.inspect(file).await?);
        Ok(OfferedFile { pixel_digest: self.pixel_digest(&upload).await?, upload })
    }

    async fn trace_files(&self, request: TraceRequest) -> Result<Traced> {
        let TraceRequest { image, originals, consistency } = request;
        let has_originals = !originals.is_empty();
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
        let probed = self.probe(image).await;
        let info = probed.as_ref().ok().map(|file| *file.info());
        let searched = match probed {
            Ok(_) if exact.is_some() && index.keys() == 0 => Ok(response(sha256)),
            Ok(file) => {
                let image = InspectedImage { file, sha256 };
                let exact = exact.as_ref().and_then(|exact| Some(exact.record.mark.as_ref()?.id));
                self.search(SearchInput { image, exact, index }, originals.clone()).await
            }
            Err(error) => Err(error),
        };
        let mut response = match searched {
            Ok(response) => response,
            Err(error) if exact.is_none() => return Err(error),
            // A file that cannot be decoded has no readable watermark.
            Err(error) if is_unreadable(&error) => response(sha256),
            Err(error @ ServiceError::Scheduler(SchedulerError::TooLarge { .. }))
                if exact.as_ref().is_some_and(|it| it.origin == Origin::ThisCluster) =>
            {
                let message = format!("the file was not searched for watermarks: {error}");
                let warning = Warning::new("not_searched", message);
                TraceResponse { warnings: vec![warning], ..response(sha256) }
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
            response: TraceResponse { head, ..response }.with_findings(has_originals),
            info,
            originals,
        })
    }

    /// Searches the image on a codec thread, with each of the `originals`.
    async fn search(
        &self,
        input: SearchInput,
        originals: Vec<KnownOriginal>,
    ) -> Result<TraceResponse> {
        let cost = cost::trace(input.image.file.info(), &infos_of(&originals));
        let cache = self.deps().covers.clone();
        let search = move |_: Reservation| {
            let SearchInput { image, exact, index } = &input;
            let given: Vec<Digest> = originals.iter().map(|original| original.marked_as).collect();
            let open = |it: &KnownOriginal| cache.get_or_load(it.cache_key(), || it.open());
            let opened: Vec<_> = originals.iter().map(open).try_collect()?;
            let suspect = match originals.is_empty() {
                true => SuspectImage::without_colours(image.file.open()?)?,
                false => SuspectImage::from_file(image.file.open()?)?,
            };
            let query = Query {
                suspect: &suspect,
                originals: &opened.iter().map(Arc::as_ref).collect_vec(),
                exact: exact.map(|id| id.0),
                effort: Effort::Full,
            };
            let findings = stegcluster_watermark::trace(index, query)?;
            describe(&findings, &suspect, image.sha256, &given, index)
        };
        let response = self.run_job(cost, search).await;
        self.update_cache_metrics();
        response?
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
                Ok(OfferedFile { upload, pixel_digest }) => {
                    let marked = index.marked_files(upload.sha256, pixel_digest)?;
                    if marked.is_empty() {
                        unknown.push(ServiceError::UnknownOriginal { sha256: upload.sha256 });
                    }
                    for marked_as in marked {
                        let recorded = index.recorded_pixel_digest(marked_as)?;
                        let other_pixel_digest = recorded.filter(|it| *it != pixel_digest);
                        let upload = Arc::clone(&upload);
                        originals.push(KnownOriginal { upload, marked_as, other_pixel_digest });
                    }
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
