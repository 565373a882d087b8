//! Extracts the secret from a picture, and compares pictures. Neither uses the ledger, so both work
//! on any node, with or without a quorum.

use std::sync::Arc;

use bytes::Bytes;

use super::{Permit, Service, ServiceError, cost};
use crate::pool::Memory;
use crate::steganalysis::{self, Changes};
use crate::stego::{self, Passphrase, Secret};

/// A secret that was found. `Debug` does not show it.
pub struct Extracted {
    pub secret: Bytes,
    /// The name of the secret's file, if it was hidden too.
    pub name: Option<String>,
    /// Guessed from the secret's first bytes.
    pub mime: &'static str,
    /// The memory reserved for the answer.
    pub memory: Memory,
}

impl std::fmt::Debug for Extracted {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Extracted").field("mime", &self.mime).finish_non_exhaustive()
    }
}

impl Service {
    /// # Errors
    /// The pool refused the job, or the codec found no secret.
    ///
    /// # Cancel safety
    /// Safe: it changes nothing.
    pub async fn extract(
        &self,
        picture: Bytes,
        passphrase: Option<Passphrase>,
        permit: Permit,
    ) -> Result<Extracted, ServiceError> {
        let appraisal = self.appraise(&picture).await?;
        let need = cost::of_extract(&appraisal, passphrase.is_some());
        let codec = Arc::clone(&self.inner.codec);
        let job = move |mut memory: Memory| {
            let mut room = |bytes| memory.try_grow(bytes);
            let found = codec.extract_within(&picture, passphrase.as_ref(), &mut room)?;
            let Secret { name, bytes: secret } = found;
            let mime = stego::sniff_mime(&secret);
            drop(picture);
            // A JSON answer holds the secret twice while it is written. If less memory than that is
            // reserved, `shrink` keeps all of it.
            memory.shrink(cost::answer_bytes(secret.len() as u64, true));
            Ok(Extracted { secret: secret.into(), name, mime, memory })
        };
        self.on_codec(need, permit.patience(), job).await?
    }

    /// Returns where `picture` differs from `cover`, or `None` if their shapes differ. Without a
    /// `cover`, compares with the node's own one. Hold the returned memory until the map of changes
    /// is sent.
    ///
    /// # Errors
    /// The pool refused the job, or a picture cannot be read.
    pub async fn compare(
        &self,
        cover: Option<Bytes>,
        picture: Bytes,
        permit: Permit,
    ) -> Result<(Option<Changes>, Memory), ServiceError> {
        let cover = match cover {
            Some(cover) => cover,
            None => {
                let (own, other) = (self.parts().default_cover.clone(), picture.clone());
                let look = move || stego::doublings_between(&own, &other);
                let doublings = self.look(picture.len(), look).await?.unwrap_or_default();
                self.own_cover(doublings, permit.patience()).await?.0
            }
        };
        let (before, after) = (self.appraise(&cover).await?, self.appraise(&picture).await?);
        let need = cost::of_compare(&before, &after);
        let compare = move |memory| Ok((steganalysis::changes(&cover, &picture)?, memory));
        self.on_codec(need, permit.patience(), compare).await?
    }
}
