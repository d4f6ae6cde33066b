//! A TCP relay that delays or blocks the traffic between two demo nodes.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

/// The size of one read from a socket, and the limit on chunks in flight in one direction.
const CHUNK_BYTES: usize = 64 << 10;
const CHUNKS_MAX: usize = 256;

/// The simulated network between two nodes, the same in both directions.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct LinkState {
    /// The one-way delay.
    pub delay: Duration,
    /// The link is partitioned. Data is delivered after it heals, as with TCP retransmission.
    pub is_cut: bool,
}

/// The shared state of one link.
pub type Link = Arc<watch::Sender<LinkState>>;

/// Starts a relay to `to` and returns the relay's address. It runs until the runtime shuts down.
pub async fn open(to: SocketAddr, link: Link) -> std::io::Result<SocketAddr> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?;
    runtime::spawn(async move {
        loop {
            let Ok((client, _)) = listener.accept().await else {
                // Assume that file descriptors have run out, and retry after other connections have
                // had time to close.
                tokio::time::sleep(Duration::from_millis(50)).await;
                continue;
            };
            let state = link.subscribe();
            runtime::spawn(relay_connection(client, to, state));
        }
    });
    Ok(address)
}

async fn relay_connection(
    client: TcpStream,
    to: SocketAddr,
    mut state: watch::Receiver<LinkState>,
) {
    if wait_until_open(&mut state).await.is_err() {
        return;
    }
    let Ok(server) = TcpStream::connect(to).await else { return };
    for stream in [&client, &server] {
        // Ignore errors, because a failure to set `TCP_NODELAY` only adds latency.
        let _ = stream.set_nodelay(true);
    }
    let (client_read, client_write) = client.into_split();
    let (server_read, server_write) = server.into_split();
    let requests = forward(client_read, server_write, state.clone());
    let responses = forward(server_read, client_write, state);
    // Nodes never half-close a connection, so the end of either direction ends both.
    tokio::select! {
        () = requests => {}
        () = responses => {}
    }
}

/// Waits until the link is not partitioned, and returns its delay.
async fn wait_until_open(
    state: &mut watch::Receiver<LinkState>,
) -> Result<Duration, watch::error::RecvError> {
    state.wait_for(|state| !state.is_cut).await.map(|state| state.delay)
}

async fn forward(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    mut state: watch::Receiver<LinkState>,
) {
    let (sender, mut chunks) = mpsc::channel::<(Instant, Vec<u8>)>(CHUNKS_MAX);
    let reading = {
        let state = state.clone();
        async move {
            loop {
                let mut chunk = Vec::with_capacity(CHUNK_BYTES);
                match from.read_buf(&mut chunk).await {
                    Ok(0) | Err(_) => return,
                    Ok(_) => {}
                }
                let due = Instant::now() + state.borrow().delay;
                if sender.send((due, chunk)).await.is_err() {
                    return;
                }
            }
        }
    };
    let writing = async {
        while let Some((due, chunk)) = chunks.recv().await {
            tokio::time::sleep_until(due).await;
            if wait_until_open(&mut state).await.is_err() || to.write_all(&chunk).await.is_err() {
                return;
            }
        }
    };
    tokio::join!(reading, writing);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn relay_delays_data_and_holds_it_during_a_partition() {
        let server = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let link: Link = Arc::new(watch::Sender::new(LinkState {
            delay: Duration::from_millis(40),
            is_cut: false,
        }));
        let to = server.local_addr().expect("an address");
        let address = open(to, Arc::clone(&link)).await.expect("opens");
        tokio::spawn(async move {
            let (mut stream, _) = server.accept().await.expect("a connection");
            let mut byte = [0; 1];
            while stream.read_exact(&mut byte).await.is_ok() {
                stream.write_all(&byte).await.expect("written");
            }
        });
        let mut client = TcpStream::connect(address).await.expect("connects");
        let mut echo = async |sent: u8| {
            let begun = Instant::now();
            client.write_all(&[sent]).await.expect("written");
            let mut byte = [0; 1];
            client.read_exact(&mut byte).await.expect("echoed");
            assert_eq!(byte, [sent]);
            begun.elapsed()
        };
        assert!(echo(1).await >= Duration::from_millis(80));
        link.send_modify(|state| state.is_cut = true);
        let free = Arc::clone(&link);
        tokio::spawn(async move {
            tokio::time::sleep(Duration::from_millis(200)).await;
            free.send_modify(|state| state.is_cut = false);
        });
        assert!(echo(2).await >= Duration::from_millis(190));
    }
}
