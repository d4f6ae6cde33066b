//! Ends a connection whose peer's certificate has been revoked since the handshake.
//!
//! Each read and write checks for a revocation first, so no further data is accepted from the peer.
//! On an idle connection, the next keep-alive ping triggers the check.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};

use parking_lot::RwLock;
use rustls::pki_types::CertificateDer;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::config::Security;
use crate::sockets::Io;

type IsRevoked = Box<dyn Fn(&CertificateDer<'_>) -> bool + Send + Sync>;

/// The certificates that a node rejects although its CA has signed them.
#[derive(Default)]
pub(crate) struct Revocations {
    is_revoked: RwLock<Option<IsRevoked>>,
    changes: AtomicU64,
}

impl Revocations {
    pub fn replace(&self, is_revoked: IsRevoked) {
        *self.is_revoked.write() = Some(is_revoked);
        self.changes.fetch_add(1, Ordering::Release);
    }

    fn contains(&self, certificate: &CertificateDer<'_>) -> bool {
        self.is_revoked.read().as_ref().is_some_and(|is_revoked| is_revoked(certificate))
    }
}

pub(crate) fn is_revoked(security: &Security, certificate: Option<&CertificateDer<'_>>) -> bool {
    match (security, certificate) {
        (Security::Tls(store), Some(certificate)) => store.revocations().contains(certificate),
        _ => false,
    }
}

/// Wraps the connection `io`, so that it fails once `certificate` is revoked.
pub(crate) fn until_revoked(
    security: &Security,
    certificate: Option<CertificateDer<'static>>,
    io: Box<dyn Io>,
) -> Box<dyn Io> {
    let (Security::Tls(store), Some(certificate)) = (security, certificate) else { return io };
    Box::new(Checked { io, certificate, revocations: store.revocations().clone(), checked: 0 })
}

struct Checked {
    io: Box<dyn Io>,
    certificate: CertificateDer<'static>,
    revocations: Arc<Revocations>,
    /// The value of `Revocations::changes` when the certificate was last checked.
    checked: u64,
}

impl Checked {
    fn io(&mut self) -> io::Result<Pin<&mut Box<dyn Io>>> {
        let changes = self.revocations.changes.load(Ordering::Acquire);
        if changes != self.checked {
            if self.revocations.contains(&self.certificate) {
                return Err(io::Error::other("the peer's certificate has been revoked"));
            }
            self.checked = changes;
        }
        Ok(Pin::new(&mut self.io))
    }
}

impl AsyncRead for Checked {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.get_mut().io()?.poll_read(context, buffer)
    }
}

impl AsyncWrite for Checked {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.get_mut().io()?.poll_write(context, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.get_mut().io()?.poll_write_vectored(context, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().io()?.poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().io).poll_shutdown(context)
    }
}
