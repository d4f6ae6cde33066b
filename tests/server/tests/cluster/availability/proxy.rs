//! A link between two nodes that a test can cut.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tests::Options;
use tests::server::free_address;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Fault {
    None,
    /// No data is forwarded, and the connections stay open.
    Silent,
    /// Like `Silent`, but stops only the data that one of the two nodes sends. The number (0 or 1)
    /// is that node's index in the array passed to `link`.
    SilentFrom(usize),
    /// Connections are closed.
    Reset,
    /// A connection stops at its first large write, as on a path that drops large packets.
    OnlySmall,
    /// Each connection takes this long for a byte.
    Slow(Duration),
}

const SMALL_BYTES_MAX: usize = 8 << 10;

/// What a link has carried.
#[derive(Default)]
pub struct Counts {
    /// The forwarded writes.
    pub writes: AtomicUsize,
    /// The writes that [`Fault::OnlySmall`] has stopped.
    pub stopped: AtomicUsize,
}

/// Sets up proxies for the traffic between two nodes, which must not have started yet. The returned
/// sender selects the fault that the proxies inject.
pub async fn link(ends: [&mut Options; 2]) -> watch::Sender<Fault> {
    counted_link(ends, Arc::default()).await
}

/// Like [`link`], and adds its traffic to `counts`.
pub async fn counted_link(
    mut ends: [&mut Options; 2],
    counts: Arc<Counts>,
) -> watch::Sender<Fault> {
    let fault = watch::Sender::new(Fault::None);
    let addresses = ends.each_mut().map(|end| *end.node.get_or_insert_with(free_address));
    for (dialer, end) in ends.into_iter().enumerate() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let (proxy, target) = (listener.local_addr().expect("bound"), addresses[1 - dialer]);
        end.more.extend(["--reach".to_owned(), format!("{target}={proxy}")]);
        let (fault, counts) = (fault.subscribe(), counts.clone());
        tokio::spawn(async move {
            while let Ok((near, _)) = listener.accept().await {
                tokio::spawn(proxy_connection(near, target, dialer, fault.clone(), counts.clone()));
            }
        });
    }
    fault
}

async fn proxy_connection(
    mut near: TcpStream,
    target: SocketAddr,
    dialer: usize,
    fault: watch::Receiver<Fault>,
    counts: Arc<Counts>,
) -> std::io::Result<()> {
    let mut far = TcpStream::connect(target).await?;
    near.set_nodelay(true).and(far.set_nodelay(true))?;
    let (near, far) = (near.split(), far.split());
    tokio::select! {
        ended = forward(near.0, far.1, dialer, fault.clone(), &counts) => ended,
        ended = forward(far.0, near.1, 1 - dialer, fault, &counts) => ended,
    }
}

async fn forward(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    sender: usize,
    mut fault: watch::Receiver<Fault>,
    counts: &Counts,
) -> std::io::Result<()> {
    let mut buffer = vec![0; 16 << 10];
    loop {
        let count = from.read(&mut buffer).await?;
        let current = *fault.borrow();
        if let Fault::Slow(per_byte) = current {
            tokio::time::sleep(per_byte * count as u32).await;
        }
        if current == Fault::OnlySmall && count > SMALL_BYTES_MAX {
            counts.stopped.fetch_add(1, Ordering::Relaxed);
        }
        let open = fault.wait_for(|now| match *now {
            Fault::None | Fault::Reset | Fault::Slow(_) => true,
            Fault::Silent => false,
            Fault::SilentFrom(silent) => silent != sender,
            Fault::OnlySmall => count <= SMALL_BYTES_MAX,
        });
        if !open.await.is_ok_and(|now| *now != Fault::Reset) || count == 0 {
            return Ok(());
        }
        counts.writes.fetch_add(1, Ordering::Relaxed);
        to.write_all(&buffer[..count]).await?;
    }
}
