//! The traits through which a simulated network replaces TCP.

use std::io;

use futures::future::BoxFuture;
use tokio::io::{AsyncRead, AsyncWrite};

/// An ordered, bidirectional byte stream.
pub trait Io: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Io for T {}

/// Opens and accepts the connections of one node, in place of TCP. These connections use no TLS.
pub trait Sockets: Send + Sync {
    /// Connects to a node's address.
    fn dial(&self, address: &str) -> BoxFuture<'static, io::Result<Box<dyn Io>>>;

    /// Waits for the next incoming connection. It is never called concurrently.
    fn accept(&self) -> BoxFuture<'static, io::Result<Box<dyn Io>>>;
}
