//! Reads the header of an uploaded image, once for each request. Begin with [`Service::inspect`].

use std::sync::Arc;

use bytes::Bytes;
use stegcluster_imaging::cost;
use stegcluster_imaging::decode::{self, ProbedFile};
use stegcluster_types::Digest;

use super::{Permit, Result, Service};

/// A larger file may have a header that takes over 0.1 s, so a codec thread reads it.
const QUICK_FILE_BYTES_MAX: usize = 1 << 20;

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

    /// Returns the digest by which records know an original, whatever its metadata.
    ///
    /// # Errors
    /// The image cannot be read.
    pub async fn identify(&self, image: Bytes, mut permit: Permit) -> Result<Digest> {
        let upload = Arc::new(self.inspect(image, &mut permit).await?);
        self.pixel_digest(&upload, &permit).await
    }

    /// Returns the pixel digest of an upload, using a cache.
    pub(super) async fn pixel_digest(
        &self,
        upload: &Arc<InspectedImage>,
        permit: &Permit,
    ) -> Result<Digest> {
        if let Some(digest) = self.inner.pixel_digests.get(&upload.sha256) {
            return Ok(digest);
        }
        let cost = cost::pixel_digest(upload.file.bytes(), upload.file.info());
        let image = Arc::clone(upload);
        let hash = move |_| image.file.open()?.pixel_digest();
        let digest = self.run_job(cost, permit.timeout(), hash).await??;
        self.inner.pixel_digests.insert(upload.sha256, digest);
        Ok(digest)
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
        let cost = cost::probe(&image);
        let probe = move || ProbedFile::new(image);
        if child_bytes.is_none() && file_bytes <= QUICK_FILE_BYTES_MAX {
            return Ok(self.offload_if_large(file_bytes, probe).await?);
        }
        // A child process counts against the memory limit.
        Ok(self.run_job(cost, self.deps().queue_timeout, move |_| probe()).await??)
    }
}

#[cfg(test)]
mod tests {
    use crate::scheduler::fair_share::ClientId;
    use crate::service::WorkKind;
    use crate::service::testing::TestService;

    #[tokio::test]
    async fn body_counts_until_the_work_of_a_departed_client_has_ended() {
        let fixture = TestService::new();
        let request =
            fixture.service.for_request(ClientId::Node, crate::service::Clearance::Reader);
        let permit = request.admit(WorkKind::Codec, 5).await.unwrap();
        let (release, released) = std::sync::mpsc::sync_channel::<()>(0);
        let mut work = Box::pin(request.blocking(move || released.recv()));
        assert!(std::future::poll_fn(|cx| work.as_mut().poll(cx).is_pending().into()).await);
        drop((work, permit));
        assert_eq!(fixture.service.held_bytes(), 1 << 20);
        drop(release);
        while fixture.service.held_bytes() > 0 {
            tokio::task::yield_now().await;
        }
    }
}
