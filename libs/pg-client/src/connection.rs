//! A session on an async stream.

use std::future::poll_fn;
use std::io;
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::task::{Context, Poll, Waker, ready};

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};

use crate::decoder::{READ_BYTES, closed_by_server};
use crate::session::{Handshake, Step};
use crate::{CancelKey, Decoder, Diagnostic, Error, Login, Message, SessionState, frontend};

pub struct Connection<S> {
    stream: S,
    decoder: Decoder,
    state: SessionState,
}

impl<S: AsyncRead + AsyncWrite + Unpin> Connection<S> {
    /// Logs in. Returns the connection and the notices that the server sent during startup.
    /// Messages longer than `maximum_bytes` are received as [`Message::Oversized`].
    pub async fn open(
        stream: S,
        login: &Login<'_>,
        maximum_bytes: usize,
    ) -> Result<(Self, Vec<Diagnostic>), Error> {
        let decoder = Decoder::new(maximum_bytes);
        let mut connection = Connection { stream, decoder, state: SessionState::default() };
        let (mut handshake, startup) = Handshake::start(login)?;
        connection.send(&startup).await?;
        loop {
            let message = connection.receive().await?;
            let step;
            if handshake.is_next_step_slow() {
                let task =
                    tokio::task::spawn_blocking(move || (handshake.step(message), handshake));
                (step, handshake) = task.await.map_err(io::Error::from)?;
            } else {
                step = handshake.step(message);
            }
            match step? {
                Step::Send(reply) => connection.send(&reply).await?,
                Step::Receive => {}
                Step::Done(notices) => return Ok((connection, notices)),
            }
        }
    }

    pub fn state(&self) -> &SessionState {
        &self.state
    }

    /// Writes and flushes. If this future is dropped, the connection must be dropped too.
    ///
    /// While the write is blocked, this keeps reading the server's messages into a buffer.
    /// Otherwise a server that sends notices during COPY would deadlock with the client.
    pub async fn send(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        poll_fn(|context| {
            loop {
                let stream = Pin::new(&mut self.stream);
                if bytes.is_empty() {
                    if let Poll::Ready(flushed) = stream.poll_flush(context) {
                        return Poll::Ready(flushed);
                    }
                } else if let Poll::Ready(written) = stream.poll_write(context, bytes)? {
                    if written == 0 {
                        return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
                    }
                    bytes = &bytes[written..];
                    continue;
                }
                ready!(self.poll_read(context))?;
            }
        })
        .await
    }

    /// The next message. Cancel-safe.
    pub async fn receive(&mut self) -> Result<Message, Error> {
        poll_fn(|context| self.poll_receive(context)).await
    }

    /// The next message, if it has arrived already.
    pub fn try_receive(&mut self) -> Result<Option<Message>, Error> {
        match self.poll_receive(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(message) => message.map(Some),
            Poll::Pending => Ok(None),
        }
    }

    fn poll_receive(&mut self, context: &mut Context<'_>) -> Poll<Result<Message, Error>> {
        loop {
            if let Some(frame) = self.decoder.next_frame()? {
                return Poll::Ready(self.state.decode(frame));
            }
            ready!(self.poll_read(context))?;
        }
    }

    fn poll_read(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut chunk = [MaybeUninit::uninit(); READ_BYTES];
        let mut chunk = ReadBuf::uninit(&mut chunk);
        ready!(Pin::new(&mut self.stream).poll_read(context, &mut chunk))?;
        if chunk.filled().is_empty() {
            return Poll::Ready(Err(closed_by_server()));
        }
        self.decoder.push(chunk.filled());
        Poll::Ready(Ok(()))
    }
}

/// Sends a cancel request on a new stream to the session's server, and waits until the server has
/// processed it. The statement may have ended by then.
pub async fn cancel(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    key: &CancelKey,
) -> io::Result<()> {
    stream.write_all(&frontend::cancel_request(key)).await?;
    stream.flush().await?;
    // The server answers by closing the connection, possibly without a TLS shutdown.
    match stream.read(&mut [0]).await {
        Err(error) if error.kind() != io::ErrorKind::UnexpectedEof => Err(error),
        Ok(_) | Err(_) => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use crate::TransactionStatus;
    use crate::frontend::message;

    #[tokio::test]
    async fn blocked_send_keeps_reading_server_messages_to_avoid_deadlock() {
        let (client, mut server) = tokio::io::duplex(64);
        let (notice, data) = (message(b'N', b"Mrow\0\0"), frontend::copy_data(&[0; 1_000]));
        let server = async {
            let length = server.read_u32().await? as usize;
            server.read_exact(&mut vec![0; length - 4]).await?;
            let start = [message(b'R', &[0; 4]), message(b'S', b"a\0b\0"), message(b'Z', b"T")];
            server.write_all(&[start.concat(), notice.repeat(100)].concat()).await?;
            server.read_exact(&mut vec![0; data.len()]).await?;
            Ok::<(), Error>(())
        };
        let client = async {
            let (mut connection, _) = Connection::open(client, &Login::default(), 64).await?;
            assert_eq!(connection.state().parameter("a"), Some("b"));
            assert_eq!(connection.state().transaction(), TransactionStatus::InTransaction);
            connection.send(&data).await?;
            for _ in 0..100 {
                assert_matches!(connection.receive().await?, Message::Notice(_));
            }
            assert!(connection.try_receive()?.is_none());
            Ok(connection)
        };
        tokio::try_join!(server, client).expect("no deadlock and no error");
    }
}
