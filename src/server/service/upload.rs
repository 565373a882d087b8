//! Reads the header of an uploaded image, once for each request. Begin with [`Service::inspect`].

use bytes::Bytes;
use stegcluster_imaging::decode::{self, ProbedFile};
use stegcluster_types::Digest;

use super::{Permit, Result, Service, cost};
use crate::pool::JobCost;

/// An uploaded image with its header and its digest.
pub(super) struct InspectedImage {
    pub file: ProbedFile,
    pub sha256: Digest,
}

impl Service {
    /// Hashes an image, and parses its header.
    pub(super) async fn inspect(
        &self,
        image: Bytes,
        permit: &mut Permit,
    ) -> Result<InspectedImage> {
        let sha256 = self.digest(&image).await;
        Ok(InspectedImage { file: self.probe(image, permit).await?, sha256 })
    }

    /// Parses an image's header, for the cost estimate and for the job. The header stays in memory
    /// while the job waits, so `permit` grows by its size. If that much is not free, the job reads
    /// the header again.
    pub(super) async fn probe(&self, image: Bytes, permit: &mut Permit) -> Result<ProbedFile> {
        let mut file = self.read_header(image).await?;
        if !permit.try_grow_to(permit.bytes() + file.header_bytes()) {
            file.forget_header();
        }
        Ok(file)
    }

    /// Parses an image's header. No memory is reserved for the result, so drop it at once.
    pub(super) async fn read_header(&self, image: Bytes) -> Result<ProbedFile> {
        let file_bytes = image.len();
        let child_bytes = decode::probe_bytes(&image);
        let probe = move || ProbedFile::new(image);
        // A child process counts against the memory limit.
        let Some(bytes) = child_bytes else {
            return Ok(self.offload_if_large(file_bytes, probe).await?);
        };
        let cost = JobCost { bytes, work: cost::PROBE_WORK };
        Ok(self.run_job(cost, self.deps().queue_timeout, move |_| probe()).await??)
    }
}
