//! A TCP proxy between clients and a node, which can stall or reset their connections.

use std::net::SocketAddr;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

const BUFFER_BYTES: usize = 16 << 10;

/// Controls one proxy; usable from any thread.
#[derive(Clone, Debug)]
pub struct ProxyControl {
    cuts: watch::Sender<u64>,
    requests_stalled: watch::Sender<bool>,
    answers_stalled: watch::Sender<bool>,
    node: watch::Sender<SocketAddr>,
}

impl ProxyControl {
    /// Breaks every connection with a reset.
    pub fn cut(&self) {
        self.cuts.send_modify(|cuts| *cuts += 1);
    }

    /// Delays the node's responses, so that statements run without the client learning their
    /// outcome.
    pub fn stall_answers(&self, stalled: bool) {
        self.answers_stalled.send_replace(stalled);
    }

    /// Sends new connections to `node`.
    pub fn redirect_to(&self, node: SocketAddr) {
        self.node.send_replace(node);
    }

    pub fn stall_requests(&self, stalled: bool) {
        self.requests_stalled.send_replace(stalled);
    }
}

/// Starts a proxy for `node` on a free port. It runs as long as the runtime.
pub async fn start(node: SocketAddr) -> std::io::Result<(SocketAddr, ProxyControl)> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?;
    let controls = ProxyControl {
        cuts: watch::Sender::new(0),
        requests_stalled: watch::Sender::new(false),
        answers_stalled: watch::Sender::new(false),
        node: watch::Sender::new(node),
    };
    let own = controls.clone();
    tokio::task::spawn_local(async move {
        while let Ok((client, _)) = listener.accept().await {
            tokio::task::spawn_local(pass(client, own.clone()));
        }
    });
    Ok((address, controls))
}

async fn pass(client: TcpStream, controls: ProxyControl) {
    let mut cuts = controls.cuts.subscribe();
    let node = *controls.node.borrow();
    let Ok(server) = TcpStream::connect(node).await else { return };
    for stream in [&client, &server] {
        // Make the socket close with RST when the connection is cut, as when a middlebox loses its
        // state. If this call fails, the socket closes with FIN, which is still a fault.
        let _ = stream.set_zero_linger();
        let _ = stream.set_nodelay(true);
    }
    let (from_client, to_client) = client.into_split();
    let (from_server, to_server) = server.into_split();
    tokio::select! {
        () = pump(from_client, to_server, controls.requests_stalled.subscribe()) => {}
        () = pump(from_server, to_client, controls.answers_stalled.subscribe()) => {}
        _ = cuts.changed() => {}
    }
}

async fn pump(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, mut stalled: watch::Receiver<bool>) {
    let mut buffer = vec![0; BUFFER_BYTES];
    loop {
        match from.read(&mut buffer).await {
            Ok(0) | Err(_) => return,
            Ok(length) => {
                if stalled.wait_for(|stalled| !stalled).await.is_err()
                    || to.write_all(&buffer[..length]).await.is_err()
                {
                    return;
                }
            }
        }
    }
}
