//! Extracts the secret from an image, and compares images. Neither uses the ledger, so both work
//! on any node, with or without a quorum.

use std::sync::Arc;

use bytes::Bytes;
use stegcluster_stego::{ChangeMap, ExtractWarning, Passphrase, Secret, StegoError, changes};

use super::{ResponseForm, Result, Service, cost};
use crate::scheduler::Reservation;

/// The memory for a compressed secret, whose size no header reveals. If it needs more, the job is
/// repeated with [`INFLATED_GROWTH`] times as much.
const INFLATED_BYTES_FIRST: u64 = 1 << 20;
const INFLATED_GROWTH: u64 = 4;

/// An extracted secret. Does not implement `Debug`, which would leak it.
pub struct ExtractResult {
    pub secret: Bytes,
    /// The secret's file name, if one was embedded.
    pub name: Option<String>,
    /// Guessed from the secret's first bytes.
    pub mime: &'static str,
    pub warning: Option<ExtractWarning>,
    /// The memory reserved for the response.
    pub memory: Reservation,
}

impl Service {
    /// Extracts the secret from `image` on a codec thread.
    ///
    /// # Cancel safety
    /// Safe: it changes nothing.
    pub async fn extract(
        &self,
        image: Bytes,
        passphrase: Option<Passphrase>,
    ) -> Result<ExtractResult> {
        let image = self.probe(image).await?;
        let reading_bytes = cost::extract(image.info(), passphrase.is_some());
        let input = Arc::new((image, passphrase));
        let mut inflated_bytes = INFLATED_BYTES_FIRST;
        loop {
            let input = Arc::clone(&input);
            let codec = Arc::clone(&self.inner.codec);
            let job = move |mut memory: Reservation| {
                let (image, passphrase) = &*input;
                let mut used_bytes = 0;
                let mut reserve = |bytes| {
                    used_bytes += bytes;
                    used_bytes <= inflated_bytes
                };
                let extracted =
                    codec.extract_from_file(image.open()?, passphrase.as_ref(), &mut reserve)?;
                let Secret { name, bytes: secret, warning } = extracted;
                let mime = stegcluster_stego::sniff_mime(&secret);
                memory.shrink(cost::response(secret.len() as u64, ResponseForm::Json));
                Ok(ExtractResult { secret: secret.into(), name, mime, warning, memory })
            };
            match self
                .run_job(reading_bytes + cost::response(inflated_bytes, ResponseForm::Json), job)
                .await?
            {
                Err(StegoError::OutOfMemory) => inflated_bytes *= INFLATED_GROWTH,
                result => return Ok(result?),
            }
        }
    }

    /// Returns where `image` differs from `cover` (or the default cover), or `None` if their
    /// dimensions or channels differ. Hold the reservation until the response is sent.
    pub async fn compare(
        &self,
        cover: Option<Bytes>,
        image: Bytes,
    ) -> Result<(Option<ChangeMap>, Reservation)> {
        let image = self.probe(image).await?;
        let (cover, image) = match cover {
            Some(cover) => (cover, image),
            None => {
                let default = self.deps().default_cover.clone();
                // Opening the image may start a decoder process, so this is a job.
                let cost = cost::probe(image.bytes());
                let find_steps = move |_| {
                    let shape = image.open()?.upright_shape();
                    Ok::<_, StegoError>((stegcluster_stego::steps_between(&default, shape)?, image))
                };
                let (steps, image) = self.run_job(cost, find_steps).await??;
                (self.default_cover(steps.unwrap_or_default()).await?.0, image)
            }
        };
        let cover = self.probe(cover).await?;
        let cost = cost::compare(cover.info(), image.info());
        let compare = move |memory| Ok((changes(cover.open()?, image.open()?)?, memory));
        self.run_job(cost, compare).await?
    }
}
