//! Extracts the secret from an image, and compares images. Neither uses the ledger, so both work
//! on any node, with or without a quorum.

use std::sync::Arc;

use bytes::Bytes;
use stegcluster_stego::{ChangeMap, ExtractWarning, Passphrase, Secret, StegoError, changes, cost};

use super::response_memory::response_bytes;
use super::{Permit, Result, Service};
use crate::scheduler::pool::Reservation;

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
    /// # Errors
    /// The pool rejected the job, or the codec found no secret.
    ///
    /// # Cancel safety
    /// Safe: it changes nothing.
    pub async fn extract(
        &self,
        image: Bytes,
        passphrase: Option<Passphrase>,
        mut permit: Permit,
    ) -> Result<ExtractResult> {
        let image = self.probe(image, &mut permit).await?;
        let cost = cost::extract(image.info(), passphrase.as_ref());
        let codec = Arc::clone(&self.inner.codec);
        let job = move |mut memory: Reservation| {
            let mut reserve = |bytes| memory.try_grow(bytes);
            let extracted =
                codec.extract_from_file(image.open()?, passphrase.as_ref(), &mut reserve)?;
            let Secret { name, bytes: secret, warning } = extracted;
            let mime = stegcluster_stego::sniff_mime(&secret);
            drop(image);
            // Keep memory for a JSON response, which holds the secret both raw and in base64.
            memory.shrink(response_bytes(secret.len() as u64, true));
            Ok(ExtractResult { secret: secret.into(), name, mime, warning, memory })
        };
        self.run_job(cost, permit.timeout(), job).await?
    }

    /// Returns where `image` differs from `cover` (or the default cover), or `None` if their
    /// dimensions or channels differ. Hold the reservation until the response is sent.
    ///
    /// # Errors
    /// The pool rejected the job, or an image cannot be read.
    pub async fn compare(
        &self,
        cover: Option<Bytes>,
        image: Bytes,
        mut permit: Permit,
    ) -> Result<(Option<ChangeMap>, Reservation)> {
        let image = self.probe(image, &mut permit).await?;
        let (cover, image) = match cover {
            Some(cover) => (cover, image),
            None => {
                let default = self.deps().default_cover.clone();
                // Opening the image may start a decoder process, so this is a job.
                let cost = stegcluster_imaging::cost::probe(image.bytes());
                let find_steps = move |_| {
                    let shape = image.open()?.upright_shape();
                    Ok::<_, StegoError>((stegcluster_stego::steps_between(&default, shape)?, image))
                };
                let (steps, image) = self.run_job(cost, permit.timeout(), find_steps).await??;
                (self.default_cover(steps.unwrap_or_default(), permit.timeout()).await?.0, image)
            }
        };
        let cover = self.probe(cover, &mut permit).await?;
        let cost = cost::compare(cover.info(), image.info());
        let compare = move |memory| Ok((changes(cover.open()?, image.open()?)?, memory));
        self.run_job(cost, permit.timeout(), compare).await?
    }
}
