//! Gives this node's own binary to an invited machine that has nothing installed.

use std::fs::File;
use std::io::{self, Read as _};

use bytes::Bytes;
use futures_util::{Stream, stream};
use stegcluster_api::codec::Consistency;
use stegcluster_platform::executable;
use stegcluster_platform::rt::ClientRt;
use stegcluster_types::Digest;

use super::{ProgramError, Result, Service};

/// Any other binary needs libraries that the invited machine may lack.
const IS_STATIC: bool = cfg!(all(target_os = "linux", target_feature = "crt-static"));
const CHUNK_BYTES: usize = 64 * 1024;

impl Service {
    /// Checks that [`Self::download_program`] would send a file with this digest.
    ///
    /// # Errors
    /// The binary is not static, is unreadable, or has another digest.
    pub async fn check_program(&self, sha256: Digest) -> Result<()> {
        let own = self.blocking(|| digest(&open_binary()?)).await?;
        if own == sha256 { Ok(()) } else { Err(ProgramError::OtherBuild.into()) }
    }

    /// Streams the running binary, even if its file was replaced meanwhile.
    ///
    /// # Errors
    /// See [`ProgramError`]. Without a quorum, the node cannot know whether an invitation is open.
    pub async fn download_program(&self) -> Result<impl Stream<Item = io::Result<Bytes>> + use<>> {
        if !self.read(Consistency::Linearizable, |ledger| ledger.has_open_invitation()).await? {
            return Err(ProgramError::NoInvitation.into());
        }
        let file = self.blocking(open_binary).await?;
        Ok(stream_file(self.deps().rt.clone(), file))
    }
}

fn open_binary() -> Result<File, ProgramError> {
    if !IS_STATIC {
        return Err(ProgramError::NotStatic);
    }
    Ok(File::open(executable::path())?)
}

/// Returns the next part of `file`, or `None` at its end.
fn read_chunk(file: &File) -> io::Result<Option<Bytes>> {
    let mut chunk = Vec::with_capacity(CHUNK_BYTES);
    file.take(CHUNK_BYTES as u64).read_to_end(&mut chunk)?;
    Ok(if chunk.is_empty() { None } else { Some(chunk.into()) })
}

fn digest(file: &File) -> Result<Digest, ProgramError> {
    let chunks = std::iter::from_fn(|| read_chunk(file).transpose());
    Ok(itertools::process_results(chunks, |chunks| Digest::sha256_parts(chunks))?)
}

/// Reads each chunk only when the client wants it, so that a slow client holds no thread.
fn stream_file(rt: ClientRt, file: File) -> impl Stream<Item = io::Result<Bytes>> {
    stream::try_unfold(file, move |file| {
        let rt = rt.clone();
        async move { rt.blocking(move || Ok(read_chunk(&file)?.map(|chunk| (chunk, file)))).await }
    })
}

#[cfg(test)]
mod tests {
    use futures_util::TryStreamExt as _;

    use super::*;

    #[tokio::test]
    async fn digest_and_stream_cover_the_whole_file() {
        let rt = ClientRt::new(tokio::runtime::Handle::current());
        for length in [1, CHUNK_BYTES, 2 * CHUNK_BYTES + 1] {
            let content: Vec<u8> = (0..=250).cycle().take(length).collect();
            let file = tempfile::NamedTempFile::new().unwrap();
            std::fs::write(&file, &content).unwrap();
            assert_eq!(digest(&file.reopen().unwrap()).unwrap(), Digest::sha256(&content));
            let chunks = stream_file(rt.clone(), file.reopen().unwrap());
            assert!(chunks.try_collect::<Vec<_>>().await.unwrap().concat() == content);
        }
    }
}
