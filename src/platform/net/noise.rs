//! A Noise-encrypted stream between two nodes, keyed by the cluster secret. A node that does not
//! have the secret yet can connect with an invitation, or anonymously.
//!
//! The client sends a type byte, the id of its invitation if it has one, and the first handshake
//! message. The server responds with a status byte and the second message. Both sides then send
//! frames: a 2-byte big-endian length, followed by ciphertext from [`NoiseCipher`].
//!
//! If the process crashes, the kernel resets each stream that was not shut down. On Wi-Fi, closing
//! them all in order would delay the election.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use stegcluster_api::limits::UNAUTHENTICATED_BYTES_MAX;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, ReadBuf};

use super::revocable::RevocableStream;
use super::{TcpStream, reset_on_close};
use crate::auth::secret::{NoiseCipher, NoiseHandshake};
use crate::auth::{HandshakeKey, InvitationId, KeyKind, Keyring};

pub(super) type Result<T> = std::result::Result<T, HandshakeError>;

/// Why a Noise or TLS handshake failed.
#[derive(Debug, thiserror::Error)]
pub enum HandshakeError {
    /// Either side rejected the other. Callers prefix the reason with the peer's address.
    #[error("{0}")]
    Rejected(String),
    /// The client has the secret of a cluster, but not that of this one.
    #[error("it does not know this cluster's secret")]
    OtherSecret,
    /// The connection failed during the handshake.
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl HandshakeError {
    pub(super) fn rejected(reason: impl ToString) -> Self {
        Self::Rejected(reason.to_string())
    }
}

/// First byte from a client that has the secret. No HTTP request or TLS handshake starts with one
/// of these bytes.
pub(super) const HELLO: u8 = 0x01;
/// First byte from a client that does not have the secret yet.
const HELLO_ANONYMOUS: u8 = 0x04;
/// First byte from a client that has an invitation.
const HELLO_INVITED: u8 = 0x05;
pub(super) const HELLOS: [u8; 3] = [HELLO, HELLO_ANONYMOUS, HELLO_INVITED];
/// First byte of the response to an accepted client.
const ACCEPTED: u8 = 0x02;
/// The one-byte response to a client with the wrong secret.
const WRONG_SECRET: u8 = 0x03;
/// Maximum plaintext per frame, in bytes. Larger messages are rare, and span several frames.
const PLAINTEXT_MAX: usize = 16 * 1024;
const CIPHERTEXT_MAX: usize = PLAINTEXT_MAX + NoiseCipher::TAG_BYTES;
const LENGTH_BYTES: usize = 2;
const FRAME_MAX: usize = LENGTH_BYTES + CIPHERTEXT_MAX;

/// Runs the client side of the handshake, with this `key` of `keyring`.
pub(super) async fn connect(
    mut stream: TcpStream,
    keyring: &Keyring,
    key: HandshakeKey,
) -> Result<NoiseStream> {
    let mut handshake = key.secret.handshake(true);
    match key.kind {
        KeyKind::Cluster => stream.write_u8(HELLO).await?,
        KeyKind::WellKnown => stream.write_u8(HELLO_ANONYMOUS).await?,
        KeyKind::Invitation(id) => {
            stream.write_u8(HELLO_INVITED).await?;
            stream.write_u32(id.0).await?;
        }
    }
    stream.write_all(&handshake.write_message()).await?;
    stream.flush().await?;
    let status = stream.read_u8().await?;
    if status != ACCEPTED {
        return Err(HandshakeError::rejected(match status {
            WRONG_SECRET => match key.kind {
                KeyKind::Cluster if keyring.is_configured() => {
                    "it does not know the secret of this node's cluster; every node needs the same \
                     secret in its --cluster-secret-file"
                }
                KeyKind::Cluster => {
                    "it does not know the secret of this node's cluster, so one of the two data \
                     directories belongs to another cluster, or to none"
                }
                KeyKind::Invitation(_) => {
                    "it does not know this invitation, which is mistyped or for another cluster"
                }
                KeyKind::WellKnown => {
                    "it requires a secret that this node lacks; add --cluster-secret-file with a copy \
                     of it, or join with an invitation"
                }
            },
            _ => "it sent an invalid handshake response",
        }));
    }
    let mut response = [0; NoiseHandshake::MESSAGE_BYTES];
    stream.read_exact(&mut response).await?;
    handshake.read_message(&response).map_err(HandshakeError::rejected)?;
    reset_on_close(&stream, true)?;
    let stream = RevocableStream::new(stream, key.revoked);
    Ok(NoiseStream::new(stream, handshake.finish().map_err(HandshakeError::rejected)?))
}

/// Runs the server side of the handshake. The first byte must be unread, and be one of [`HELLOS`].
/// Also returns the kind of key that the peer has used.
pub(super) async fn accept(
    mut stream: TcpStream,
    keyring: &Keyring,
) -> Result<(NoiseStream, KeyKind)> {
    let kind = match stream.read_u8().await? {
        HELLO_ANONYMOUS => KeyKind::WellKnown,
        HELLO_INVITED => KeyKind::Invitation(InvitationId(stream.read_u32().await?)),
        _ => KeyKind::Cluster,
    };
    let mut message = [0; NoiseHandshake::MESSAGE_BYTES];
    stream.read_exact(&mut message).await?;
    let handshake = keyring.incoming_keys(kind).into_iter().find_map(|key| {
        let mut handshake = key.secret.handshake(false);
        handshake.read_message(&message).ok().map(|()| (handshake, key.revoked))
    });
    let Some((mut handshake, revoked)) = handshake else {
        stream.write_u8(WRONG_SECRET).await?;
        stream.shutdown().await?;
        if keyring.secret().is_none() {
            // The peer is not at fault. This node learns the cause from its own requests.
            return Err(io::Error::other("this node has no secret yet").into());
        }
        return Err(match kind {
            KeyKind::Cluster => HandshakeError::OtherSecret,
            KeyKind::WellKnown => {
                HandshakeError::rejected("it does not know this cluster's secret")
            }
            KeyKind::Invitation(_) => {
                HandshakeError::rejected("its invitation is mistyped, or for another cluster")
            }
        });
    };
    reset_on_close(&stream, true)?;
    let mut stream = RevocableStream::new(stream, revoked);
    let mut response = [ACCEPTED; 1 + NoiseHandshake::MESSAGE_BYTES];
    response[1..].copy_from_slice(&handshake.write_message());
    stream.write_all(&response).await?;
    stream.flush().await?;
    let cipher = handshake.finish().map_err(HandshakeError::rejected)?;
    let mut stream = NoiseStream::new(stream, cipher);
    if kind != KeyKind::Cluster {
        stream.remaining_bytes = Some(UNAUTHENTICATED_BYTES_MAX);
    }
    Ok((stream, kind))
}

/// An encrypted connection after the handshake. See the module's documentation.
pub struct NoiseStream {
    stream: RevocableStream<TcpStream>,
    cipher: NoiseCipher,
    /// Received data. The bytes from `decrypted` to `read` are not decrypted yet. One read may
    /// return several frames.
    incoming: Box<[u8]>,
    decrypted: usize,
    read: usize,
    /// How much more an anonymous peer may send. Framing counts too, because even an empty frame
    /// costs CPU time.
    remaining_bytes: Option<usize>,
    /// The plaintext of the current frame. The reader has taken the first `consumed` bytes.
    plaintext: Vec<u8>,
    consumed: usize,
    /// The encrypted frame that is being sent. `written` bytes of it are already sent.
    outgoing: Vec<u8>,
    written: usize,
}

impl NoiseStream {
    fn new(stream: RevocableStream<TcpStream>, cipher: NoiseCipher) -> Self {
        Self {
            stream,
            cipher,
            incoming: vec![0; 2 * FRAME_MAX].into(),
            decrypted: 0,
            read: 0,
            remaining_bytes: None,
            plaintext: Vec::new(),
            consumed: 0,
            outgoing: Vec::new(),
            written: 0,
        }
    }

    /// Waits for the client's first frame, and keeps it for the reader. Only that frame proves that
    /// the client has the secret, because anybody can replay a hello.
    pub(super) async fn confirm_client(&mut self) -> io::Result<()> {
        match std::future::poll_fn(|context| self.poll_frame(context)).await? {
            true => Ok(()),
            false => Err(io::ErrorKind::UnexpectedEof.into()),
        }
    }

    /// Returns the ciphertext range of the next buffered frame, or `None` if it is incomplete.
    fn next_frame(&self) -> io::Result<Option<std::ops::Range<usize>>> {
        let buffered = &self.incoming[self.decrypted..self.read];
        let Some((length, rest)) = buffered.split_first_chunk::<LENGTH_BYTES>() else {
            return Ok(None);
        };
        let length = usize::from(u16::from_be_bytes(*length));
        if !(NoiseCipher::TAG_BYTES..=CIPHERTEXT_MAX).contains(&length) {
            let cause = "invalid frame length";
            return Err(io::Error::new(io::ErrorKind::InvalidData, cause));
        }
        let start = self.decrypted + LENGTH_BYTES;
        Ok((rest.len() >= length).then_some(start..start + length))
    }

    /// Reads and decrypts one whole frame. Returns false at the end of the stream.
    fn poll_frame(&mut self, context: &mut Context<'_>) -> Poll<io::Result<bool>> {
        loop {
            if let Some(frame) = self.next_frame()? {
                if let Some(remaining) = &mut self.remaining_bytes {
                    let rest = remaining.checked_sub(LENGTH_BYTES + frame.len());
                    *remaining = rest.ok_or(io::ErrorKind::QuotaExceeded)?;
                }
                self.plaintext.resize(frame.len(), 0);
                let len = self.cipher.decrypt(&self.incoming[frame.clone()], &mut self.plaintext);
                let len = len.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
                self.plaintext.truncate(len);
                self.decrypted = frame.end;
                self.consumed = 0;
                return Poll::Ready(Ok(true));
            }
            if self.decrypted == self.read {
                self.decrypted = 0;
                self.read = 0;
            } else if self.incoming.len() - self.decrypted < FRAME_MAX {
                self.incoming.copy_within(self.decrypted..self.read, 0);
                self.read -= self.decrypted;
                self.decrypted = 0;
            }
            let mut buffer = ReadBuf::new(&mut self.incoming[self.read..]);
            ready!(Pin::new(&mut self.stream).poll_read(context, &mut buffer))?;
            match buffer.filled().len() {
                0 if self.decrypted == self.read => return Poll::Ready(Ok(false)),
                0 => return Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into())),
                len => self.read += len,
            }
        }
    }

    /// Sends the rest of the current frame.
    fn poll_send(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.written < self.outgoing.len() {
            let rest = &self.outgoing[self.written..];
            match ready!(Pin::new(&mut self.stream).poll_write(context, rest))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                len => self.written += len,
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl Drop for NoiseStream {
    fn drop(&mut self) {
        // This fails only if the connection has already ended.
        let _ = reset_on_close(self.stream.get_ref(), false);
    }
}

impl AsyncRead for NoiseStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        // Loop, because a frame may be empty.
        while self.consumed == self.plaintext.len() {
            if !ready!(self.poll_frame(context))? {
                return Poll::Ready(Ok(()));
            }
        }
        let rest = &self.plaintext[self.consumed..];
        let len = rest.len().min(buffer.remaining());
        buffer.put_slice(&rest[..len]);
        self.consumed += len;
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for NoiseStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_send(context))?;
        let plaintext = &bytes[..bytes.len().min(PLAINTEXT_MAX)];
        let this = &mut *self;
        this.outgoing.resize(LENGTH_BYTES + plaintext.len() + NoiseCipher::TAG_BYTES, 0);
        let len = this.cipher.encrypt(plaintext, &mut this.outgoing[LENGTH_BYTES..]);
        let len = len.map_err(io::Error::other)?;
        let length = u16::try_from(len).map_err(io::Error::other)?;
        this.outgoing[..LENGTH_BYTES].copy_from_slice(&length.to_be_bytes());
        this.written = 0;
        // Report success even if the frame is only partly sent. If the caller retried, the peer
        // would receive the plaintext twice.
        if let Poll::Ready(Err(error)) = this.poll_send(context) {
            return Poll::Ready(Err(error));
        }
        Poll::Ready(Ok(plaintext.len()))
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_send(context))?;
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_send(context))?;
        reset_on_close(self.stream.get_ref(), false)?;
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
#[cfg(not(feature = "simulation"))]
mod tests {
    use super::*;
    use crate::auth::ClusterSecret;
    use crate::net::TcpListener;

    async fn pair() -> (NoiseStream, NoiseStream) {
        let secret = ClusterSecret::from_bytes(b"sixteen bytes or more").unwrap();
        pair_with(Keyring::configured(secret)).await
    }

    async fn pair_with(secret: Keyring) -> (NoiseStream, NoiseStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addr = listener.local_addr().unwrap();
        let dialling = async {
            connect(TcpStream::connect(addr).await.unwrap(), &secret, secret.outgoing_keys().0)
                .await
                .unwrap()
        };
        let accepting =
            async { accept(listener.accept().await.unwrap().0, &secret).await.unwrap().0 };
        tokio::join!(dialling, accepting)
    }

    #[tokio::test]
    async fn multi_frame_message_round_trips() {
        let (mut client, mut server) = pair().await;
        let sent: Vec<u8> = (0..300_000_u32).map(|n| (n % 251) as u8).collect();
        let writing = async {
            client.write_all(&sent).await.unwrap();
            client.shutdown().await.unwrap();
        };
        let mut received = Vec::new();
        let (_, read) = tokio::join!(writing, server.read_to_end(&mut received));
        read.unwrap();
        assert_eq!(received, sent);
        server.write_all(b"result").await.unwrap();
        server.flush().await.unwrap();
        let mut response = [0; 6];
        client.read_exact(&mut response).await.unwrap();
        assert_eq!(&response, b"result");
    }

    #[tokio::test]
    async fn empty_frames_count_towards_the_limit_of_an_anonymous_peer() {
        let (mut client, mut server) = pair_with(Keyring::default()).await;
        let writing = async {
            for _ in 0..UNAUTHENTICATED_BYTES_MAX / NoiseCipher::TAG_BYTES {
                assert_eq!(client.write(&[]).await.unwrap(), 0);
            }
            client.write_all(b"x").await.unwrap();
            client.flush().await.unwrap();
        };
        let ((), read) = tokio::join!(writing, server.read_u8());
        assert_eq!(read.unwrap_err().kind(), io::ErrorKind::QuotaExceeded);
    }

    #[tokio::test]
    async fn forged_frame_fails_the_stream() {
        let (mut client, mut server) = pair().await;
        // An attacker inserts a frame into the connection.
        client.stream.write_all(&[0, 20]).await.unwrap();
        client.stream.write_all(&[7; 20]).await.unwrap();
        let error = server.read_u8().await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::InvalidData);
    }
}
