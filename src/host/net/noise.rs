//! An encrypted stream between two nodes, based on the cluster's secret. A node that does not know
//! the secret yet can connect as a stranger.
//!
//! The caller begins with one byte and the first handshake message. The other side answers with one
//! byte and the second message. Then both sides send frames: a length (2 bytes, big endian) and
//! that many bytes, encrypted by [`Seal`].

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, ReadBuf};

use super::TcpStream;
use crate::auth::secret::{Seal, Shaking};
use crate::auth::{Keyring, tls_errors};

/// Why the other side is not trusted.
#[derive(Debug, thiserror::Error)]
pub enum Untrusted {
    /// An explanation. Messages print the other side's address before it.
    #[error("{0}")]
    Said(String),
    /// The connection failed during the handshake.
    #[error(transparent)]
    Broke(#[from] io::Error),
}

impl Untrusted {
    pub(super) fn says(words: &str) -> Self {
        Self::Said(words.to_owned())
    }

    /// Uses the explanation from TLS, if there is one.
    pub(super) fn of(error: io::Error) -> Self {
        match tls_errors::of(&error) {
            Some(words) => Self::Said(words),
            None => Self::Broke(error),
        }
    }
}

/// First byte from a caller that knows the secret. No HTTP request or TLS handshake begins with
/// this byte or with [`STRANGER`].
pub(super) const HELLO: u8 = 0x01;
/// First byte from a caller that does not know the secret yet.
pub(super) const STRANGER: u8 = 0x04;
/// First byte of the answer if the caller is accepted.
const WELCOME: u8 = 0x02;
/// First and only byte of the answer if the caller has the wrong secret.
const WRONG: u8 = 0x03;
/// Largest content of one frame, in bytes. Larger messages are split; they are rare, since nodes do
/// not exchange pictures.
const CONTENT_MAX: usize = 16 * 1024;
const SEALED_MAX: usize = CONTENT_MAX + Seal::TAG_BYTES;
const LENGTH_BYTES: usize = 2;
const FRAME_MAX: usize = LENGTH_BYTES + SEALED_MAX;

/// Does the handshake on a connection that this node opened.
pub(super) async fn outgoing(
    stream: TcpStream,
    keyring: &Keyring,
) -> Result<SealedStream, Untrusted> {
    let mut stream = stream;
    let (secret, ours) = keyring.to_speak();
    let mut shaking = secret.shake(true);
    stream.write_u8(if ours { HELLO } else { STRANGER }).await?;
    stream.write_all(&shaking.say()).await?;
    stream.flush().await?;
    match stream.read_u8().await {
        Ok(WELCOME) => {}
        Ok(WRONG) if ours => {
            return Err(Untrusted::says("it does not know the secret of this node's cluster"));
        }
        Ok(WRONG) => {
            return Err(Untrusted::says("it asks for a secret that this node lacks (secret_file)"));
        }
        // The first byte of a TLS alert.
        Ok(0x15) => return Err(Untrusted::says("it asks for TLS, and this node has no tls.cert")),
        Ok(_) => return Err(Untrusted::says("it does not answer like a node with a secret")),
        // A node that expects another protocol may just close the connection.
        Err(error) => return Err(error.into()),
    }
    let mut answer = [0; Shaking::MESSAGE_BYTES];
    stream.read_exact(&mut answer).await?;
    let wrong = |error: crate::auth::secret::WrongSecret| Untrusted::Said(error.to_string());
    shaking.hear(&answer).map_err(wrong)?;
    Ok(SealedStream::new(stream, shaking.finish().map_err(wrong)?))
}

/// Does the handshake on a connection that another node opened. Its first byte is [`HELLO`] or
/// [`STRANGER`], and is still unread. The returned flag is true for a stranger.
pub(super) async fn incoming(
    stream: TcpStream,
    keyring: &Keyring,
) -> Result<(SealedStream, bool), Untrusted> {
    let mut stream = stream;
    let mut hello = [0; 1 + Shaking::MESSAGE_BYTES];
    stream.read_exact(&mut hello).await?;
    let message = hello[1..].try_into().expect("a hello is one byte and a message");
    let stranger = hello[0] == STRANGER;
    let shaking = keyring.to_hear(!stranger).and_then(|secret| {
        let mut shaking = secret.shake(false);
        shaking.hear(&message).ok().map(|()| shaking)
    });
    let Some(mut shaking) = shaking else {
        stream.write_u8(WRONG).await?;
        stream.shutdown().await?;
        return Err(Untrusted::says("it does not know this cluster's secret (secret_file)"));
    };
    let mut answer = [WELCOME; 1 + Shaking::MESSAGE_BYTES];
    answer[1..].copy_from_slice(&shaking.say());
    stream.write_all(&answer).await?;
    stream.flush().await?;
    let seal = shaking.finish().map_err(|error| Untrusted::Said(error.to_string()))?;
    Ok((SealedStream::new(stream, seal), stranger))
}

/// An encrypted connection after the handshake. See the module's documentation.
pub struct SealedStream {
    stream: TcpStream,
    seal: Seal,
    /// Received data. The bytes from `opened` to `read` are not decrypted yet. One read may return
    /// several frames.
    incoming: Box<[u8]>,
    opened: usize,
    read: usize,
    /// The decrypted content of the current frame. `taken` bytes of it were already returned to the
    /// reader.
    content: Vec<u8>,
    taken: usize,
    /// The encrypted frame that is being sent. `written` bytes of it are already sent.
    outgoing: Vec<u8>,
    written: usize,
}

impl SealedStream {
    fn new(stream: TcpStream, seal: Seal) -> Self {
        Self {
            stream,
            seal,
            incoming: vec![0; 2 * FRAME_MAX].into(),
            opened: 0,
            read: 0,
            content: Vec::new(),
            taken: 0,
            outgoing: Vec::new(),
            written: 0,
        }
    }

    /// Returns the position of the first received frame, without its length field, if it is
    /// complete.
    fn whole_frame(&self) -> io::Result<Option<std::ops::Range<usize>>> {
        let there = &self.incoming[self.opened..self.read];
        let Some((length, rest)) = there.split_first_chunk::<LENGTH_BYTES>() else {
            return Ok(None);
        };
        let length = usize::from(u16::from_be_bytes(*length));
        if !(Seal::TAG_BYTES..=SEALED_MAX).contains(&length) {
            let cause = "a frame of an impossible length";
            return Err(io::Error::new(io::ErrorKind::InvalidData, cause));
        }
        let start = self.opened + LENGTH_BYTES;
        Ok((rest.len() >= length).then_some(start..start + length))
    }

    /// Reads and decrypts one whole frame. Returns false at the end of the stream.
    fn poll_frame(&mut self, context: &mut Context<'_>) -> Poll<io::Result<bool>> {
        loop {
            if let Some(frame) = self.whole_frame()? {
                self.content.resize(frame.len(), 0);
                let opened = self.seal.open(&self.incoming[frame.clone()], &mut self.content);
                let opened =
                    opened.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
                self.content.truncate(opened);
                (self.opened, self.taken) = (frame.end, 0);
                return Poll::Ready(Ok(true));
            }
            if self.opened == self.read {
                (self.opened, self.read) = (0, 0);
            } else if self.incoming.len() - self.opened < FRAME_MAX {
                self.incoming.copy_within(self.opened..self.read, 0);
                (self.opened, self.read) = (0, self.read - self.opened);
            }
            let mut buffer = ReadBuf::new(&mut self.incoming[self.read..]);
            ready!(Pin::new(&mut self.stream).poll_read(context, &mut buffer))?;
            match buffer.filled().len() {
                0 if self.opened == self.read => return Poll::Ready(Ok(false)),
                0 => return Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into())),
                more => self.read += more,
            }
        }
    }

    /// Sends the rest of the current frame.
    fn poll_out(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.written < self.outgoing.len() {
            let rest = &self.outgoing[self.written..];
            match ready!(Pin::new(&mut self.stream).poll_write(context, rest))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                more => self.written += more,
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncRead for SealedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        // Loop, because a frame may be empty.
        while self.taken == self.content.len() {
            if !ready!(self.poll_frame(context))? {
                return Poll::Ready(Ok(()));
            }
        }
        let rest = &self.content[self.taken..];
        let part = rest.len().min(buffer.remaining());
        buffer.put_slice(&rest[..part]);
        self.taken += part;
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for SealedStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_out(context))?;
        let content = &bytes[..bytes.len().min(CONTENT_MAX)];
        let this = &mut *self;
        this.outgoing.resize(LENGTH_BYTES + content.len() + Seal::TAG_BYTES, 0);
        let sealed = this.seal.close(content, &mut this.outgoing[LENGTH_BYTES..]);
        let sealed = sealed.map_err(io::Error::other)?;
        let length = u16::try_from(sealed).map_err(io::Error::other)?;
        this.outgoing[..LENGTH_BYTES].copy_from_slice(&length.to_be_bytes());
        this.written = 0;
        // Report the content as written even if the frame is not fully sent yet. It must not be
        // encrypted a second time, because the other side would see a second message.
        if let Poll::Ready(Err(error)) = this.poll_out(context) {
            return Poll::Ready(Err(error));
        }
        Poll::Ready(Ok(content.len()))
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_out(context))?;
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_out(context))?;
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
#[cfg(not(sim))]
mod tests {
    use super::*;
    use crate::auth::ClusterSecret;
    use crate::host::net::TcpListener;

    async fn pair() -> (SealedStream, SealedStream) {
        let secret = Keyring::given(ClusterSecret::of(b"sixteen bytes or more").unwrap());
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addr = listener.local_addr().unwrap();
        let dialling =
            async { outgoing(TcpStream::connect(addr).await.unwrap(), &secret).await.unwrap() };
        let accepting =
            async { incoming(listener.accept().await.unwrap().0, &secret).await.unwrap().0 };
        tokio::join!(dialling, accepting)
    }

    #[tokio::test]
    async fn bytes_of_any_number_arrive_in_order() {
        let (mut caller, mut callee) = pair().await;
        let sent: Vec<u8> = (0..300_000_u32).map(|n| (n % 251) as u8).collect();
        let writing = async {
            caller.write_all(&sent).await.unwrap();
            caller.shutdown().await.unwrap();
        };
        let mut received = Vec::new();
        let (_, read) = tokio::join!(writing, callee.read_to_end(&mut received));
        read.unwrap();
        assert_eq!(received, sent);
        callee.write_all(b"answer").await.unwrap();
        callee.flush().await.unwrap();
        let mut answer = [0; 6];
        caller.read_exact(&mut answer).await.unwrap();
        assert_eq!(&answer, b"answer");
    }

    #[tokio::test]
    async fn a_byte_that_was_changed_on_the_way_ends_the_stream() {
        let (mut caller, mut callee) = pair().await;
        // An attacker inserts a frame into the connection.
        caller.stream.write_all(&[0, 20]).await.unwrap();
        caller.stream.write_all(&[7; 20]).await.unwrap();
        let error = callee.read_u8().await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::InvalidData);
    }
}
