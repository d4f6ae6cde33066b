//! Measures the round trip through the network relay without a database. It is a lower bound for
//! the latency of a replicated commit.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use tests::network::Network;
use tokio::net::TcpListener;
use tokio::process::Command;

use super::Result;
use super::report::{median, millis_since};

const PING_TIME: Duration = Duration::from_secs(1);
const PING_LIMIT: Duration = Duration::from_secs(10);

/// The median round trip between two processes, through a relay with the `injected` delay.
pub async fn round_trip_millis(injected: Duration) -> Result<f64> {
    let network = Network::start(2);
    network.links.set_base_latency(0, 1, injected / 2);
    let (near, far) = (network.places[0], network.places[1]);
    let listener = TcpListener::bind(far.node).await?;
    let echo = tokio::spawn(async move {
        let (mut from, mut to) = listener.accept().await?.0.into_split();
        tokio::io::copy(&mut from, &mut to).await
    });
    let mut ping = Command::new(std::env::current_exe()?);
    ping.args([
        "cluster",
        "ping",
        "--node-addr",
        &near.node.to_string(),
        &far.advertised.to_string(),
    ]);
    let output = ping.kill_on_drop(true).output().await?;
    echo.abort();
    if !output.status.success() {
        return Err(format!("ping: {}", String::from_utf8_lossy(&output.stderr)).into());
    }
    Ok(String::from_utf8(output.stdout)?.trim().parse()?)
}

#[derive(clap::Args)]
pub struct Ping {
    /// Present only so that the relay accepts this process: it identifies a node by the
    /// `--node-addr` on its command line.
    #[arg(long)]
    node_addr: SocketAddr,
    echo: SocketAddr,
}

impl Ping {
    pub fn median_millis(&self) -> Result<f64> {
        let mut stream = TcpStream::connect(self.echo)?;
        stream.set_read_timeout(Some(PING_LIMIT))?;
        let (end, mut millis) = (Instant::now() + PING_TIME, Vec::new());
        while Instant::now() < end {
            let begun = Instant::now();
            stream.write_all(&[7])?;
            stream.read_exact(&mut [0])?;
            millis.push(millis_since(begun));
        }
        Ok(median(&millis))
    }
}
