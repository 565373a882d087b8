//! Reads the header of an uploaded image, once for each request.

use std::sync::Arc;

use bytes::Bytes;
use stegcluster_imaging::decode::{self, ProbedFile};
use stegcluster_types::Digest;

use super::{INLINE_BYTES_MAX, Result, Service, cost};

/// No memory is reserved for a header while its job waits. So the job reads a larger one again.
const KEPT_HEADER_BYTES_MAX: u64 = 32 * 1024;

/// An uploaded image with its header and its digest.
pub(super) struct InspectedImage {
    pub file: ProbedFile,
    pub sha256: Digest,
}

impl Service {
    /// Hashes an image, and parses its header.
    pub(super) async fn inspect(&self, image: Bytes) -> Result<InspectedImage> {
        let sha256 = self.digest(&image).await;
        Ok(InspectedImage { file: self.probe(image).await?, sha256 })
    }

    /// Returns the digest by which records know an original, whatever its metadata.
    pub async fn identify(&self, image: Bytes) -> Result<Digest> {
        let upload = Arc::new(self.inspect(image).await?);
        self.pixel_digest(&upload).await
    }

    /// Returns the pixel digest of an upload, using a cache.
    pub(super) async fn pixel_digest(&self, upload: &Arc<InspectedImage>) -> Result<Digest> {
        if let Some(digest) = self.inner.pixel_digests.get(&upload.sha256) {
            return Ok(digest);
        }
        let cost = cost::pixel_digest(upload.file.bytes(), upload.file.info());
        let image = Arc::clone(upload);
        let hash = move |_| image.file.open()?.pixel_digest();
        let digest = self.run_job(cost, hash).await??;
        self.inner.pixel_digests.insert(upload.sha256, digest);
        Ok(digest)
    }

    /// Parses an image's header, for the cost estimate and for the job.
    pub(super) async fn probe(&self, image: Bytes) -> Result<ProbedFile> {
        let mut file = self.read_header(image).await?;
        if file.header_bytes() > KEPT_HEADER_BYTES_MAX {
            file.forget_header();
        }
        Ok(file)
    }

    /// Parses an image's header. No memory is reserved for the result, so drop it at once.
    pub(super) async fn read_header(&self, image: Bytes) -> Result<ProbedFile> {
        if image.len() <= INLINE_BYTES_MAX && decode::probe_bytes(&image).is_none() {
            return Ok(ProbedFile::new(image)?);
        }
        Ok(self.run_job(cost::probe(&image), move |_| ProbedFile::new(image)).await??)
    }
}

#[cfg(test)]
mod tests {
    use crate::scheduler::Requester;
    use crate::service::testing::TestService;

    #[tokio::test]
    async fn body_counts_until_the_work_of_a_departed_client_has_ended() {
        let fixture = TestService::new();
        let request =
            fixture.service.for_request(Requester::Own, crate::service::Clearance::Reader);
        request.keep_body(request.reserve_body(5).await.unwrap());
        let (release, released) = std::sync::mpsc::sync_channel::<()>(0);
        let mut work = Box::pin(request.blocking(move || released.recv()));
        assert!(std::future::poll_fn(|cx| work.as_mut().poll(cx).is_pending().into()).await);
        drop(work);
        drop(request);
        assert_eq!(fixture.service.held_bytes(), 1 << 20);
        drop(release);
        while fixture.service.held_bytes() > 0 {
            tokio::task::yield_now().await;
        }
    }
}
