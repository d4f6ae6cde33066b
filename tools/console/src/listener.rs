//! HTTP and HTTPS on one port, distinguished by the first byte.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::extract::connect_info::Connected;
use axum::serve::{IncomingStream, Listener};
use futures::future::BoxFuture;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncWrite, BufReader, ReadBuf};

use crate::host::{Host, Stream};

/// The first byte of a TLS handshake. No HTTP method starts with it.
const TLS_HANDSHAKE: u8 = 0x16;
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// The client at the other end of an HTTP connection to the console.
#[derive(Clone, Debug)]
pub struct Client {
    pub address: SocketAddr,
    /// Whether the connection uses TLS. Set by the TLS handshake, which ends before the first
    /// request is read.
    is_encrypted: Arc<AtomicBool>,
}

impl Client {
    fn new(address: SocketAddr) -> Client {
        Client { address, is_encrypted: Arc::default() }
    }

    pub fn is_encrypted(&self) -> bool {
        self.is_encrypted.load(Ordering::Acquire)
    }
}

impl<L: Listener<Addr = SocketAddr>> Connected<IncomingStream<'_, DualListener<L>>> for Client {
    fn connect_info(stream: IncomingStream<'_, DualListener<L>>) -> Client {
        stream.remote_addr().clone()
    }
}

pub struct DualListener<L> {
    listener: L,
    host: Arc<dyn Host>,
}

impl<L> DualListener<L> {
    pub fn new(listener: L, host: Arc<dyn Host>) -> DualListener<L> {
        DualListener { listener, host }
    }
}

impl<L: Listener<Addr = SocketAddr>> Listener for DualListener<L> {
    type Io = DualStream;
    type Addr = Client;

    /// Accepts a connection without reading from it, so that an idle client cannot block the accept
    /// loop.
    async fn accept(&mut self) -> (DualStream, Client) {
        let (stream, address) = self.listener.accept().await;
        let client = Client::new(address);
        let opening = negotiate(stream, self.host.clone(), client.clone());
        (DualStream::Opening(Box::pin(opening)), client)
    }

    fn local_addr(&self) -> io::Result<Client> {
        self.listener.local_addr().map(Client::new)
    }
}

async fn negotiate(
    stream: impl Stream + 'static,
    host: Arc<dyn Host>,
    client: Client,
) -> io::Result<Box<dyn Stream>> {
    let mut stream = BufReader::new(stream);
    let wants_tls = stream.fill_buf().await?.first() == Some(&TLS_HANDSHAKE);
    let Some(tls) = wants_tls.then(|| host.tls()).flatten() else { return Ok(Box::new(stream)) };
    let handshake = tls.acceptor.accept(stream);
    let stream = tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake).await??;
    client.is_encrypted.store(true, Ordering::Release);
    Ok(Box::new(stream))
}

/// A connection that detects HTTP or HTTPS on its first read or write.
pub enum DualStream {
    Opening(BoxFuture<'static, io::Result<Box<dyn Stream>>>),
    Open(Box<dyn Stream>),
    Failed,
}

impl DualStream {
    fn poll_open(&mut self, context: &mut Context<'_>) -> Poll<io::Result<Pin<&mut dyn Stream>>> {
        if let DualStream::Opening(opening) = self {
            let opened = ready!(opening.as_mut().poll(context));
            *self = DualStream::Failed;
            *self = DualStream::Open(opened?);
        }
        Poll::Ready(match self {
            DualStream::Open(stream) => Ok(Pin::new(&mut **stream)),
            DualStream::Opening(_) | DualStream::Failed => Err(io::ErrorKind::NotConnected.into()),
        })
    }
}

impl AsyncRead for DualStream {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(self.get_mut().poll_open(context))?.poll_read(context, buffer)
    }
}

impl AsyncWrite for DualStream {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        ready!(self.get_mut().poll_open(context))?.poll_write(context, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.get_mut().poll_open(context))?.poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.get_mut().poll_open(context))?.poll_shutdown(context)
    }
}
