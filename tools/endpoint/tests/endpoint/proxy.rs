//! The TCP proxy.

use std::collections::BTreeMap;
use std::time::Duration;

use endpoint::{Config, Endpoint, Error, Service};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::mock::{
    CANCEL, SSL_REQUEST, STARTUP, config, primary_and_standbys, wait_for_routes, with_timeout,
};

async fn send(endpoint: &Endpoint, service: &Service, packet: &[u8]) -> TcpStream {
    let address = endpoint.address(service).expect("it listens");
    let mut stream = TcpStream::connect(address).await.expect("it accepts");
    stream.write_all(packet).await.expect("it reads");
    stream
}

async fn byte(stream: &mut TcpStream) -> u8 {
    with_timeout(stream.read_u8()).await.expect("an answer")
}

async fn rest(mut stream: TcpStream) -> String {
    let mut bytes = Vec::new();
    with_timeout(stream.read_to_end(&mut bytes)).await.expect("an orderly end");
    String::from_utf8_lossy(&bytes).into_owned()
}

async fn connects(endpoint: &Endpoint, service: &Service, count: usize) -> BTreeMap<u8, usize> {
    let mut nodes = BTreeMap::new();
    for _ in 0..count {
        *nodes.entry(byte(&mut send(endpoint, service, STARTUP).await).await).or_default() += 1;
    }
    nodes
}

#[tokio::test]
async fn proxy_balances_connections_over_readers() {
    let nodes = primary_and_standbys(15).await;
    let endpoint = Endpoint::start(config(&nodes)).await.unwrap();
    wait_for_routes(&endpoint, |routes| routes.backends(&Service::Reader).len() == 15).await;
    let used = connects(&endpoint, &Service::Reader, 1_000).await;
    assert!(used.keys().copied().eq(2..=16), "{used:?}");
    assert!(used.values().all(|count| (60..=73).contains(count)), "{used:?}");
    let tagged = connects(&endpoint, &Service::Tag("odd".to_owned()), 80).await;
    assert!(tagged.keys().copied().eq((1..=15).step_by(2)), "{tagged:?}");
}

#[tokio::test]
async fn switchover_holds_new_connections_and_closes_old_ones() {
    let nodes = primary_and_standbys(1).await;
    let endpoint = Endpoint::start(config(&nodes)).await.unwrap();
    let mut old = send(&endpoint, &Service::Writer, STARTUP).await;
    assert_eq!(byte(&mut old).await, 1);
    nodes[0].set_role("switching", 1);
    wait_for_routes(&endpoint, |routes| routes.primary.is_none()).await;
    let mut held = send(&endpoint, &Service::Writer, STARTUP).await;
    old.write_u8(b'x').await.unwrap();
    assert_eq!(byte(&mut old).await, b'x', "the switchover may still be abandoned");
    nodes[1].set_role("primary", 2);
    assert_eq!(byte(&mut held).await, 2);
    assert_eq!(rest(old).await, "");
}

#[tokio::test]
async fn proxy_connection_waiting_for_a_node_times_out_with_57p03() {
    let nodes = primary_and_standbys(0).await;
    nodes[0].set_role("switching", 1);
    let config = Config { hold: Duration::from_millis(50), ..config(&nodes) };
    let endpoint = Endpoint::start(config).await.unwrap();
    let mut client = send(&endpoint, &Service::Writer, SSL_REQUEST).await;
    assert_eq!(byte(&mut client).await, b'N');
    client.write_all(STARTUP).await.unwrap();
    let error = rest(client).await;
    assert!(error.starts_with('E') && error.contains("\0C57P03\0"), "{error:?}");
}

#[tokio::test]
async fn proxy_retries_when_node_accepts_but_does_not_respond() {
    let nodes = primary_and_standbys(2).await;
    let endpoint = Endpoint::start(config(&nodes)).await.unwrap();
    nodes[1].state.send_modify(|state| state.answers_sql = false);
    let mut clients = Vec::new();
    for _ in 0..4 {
        clients.push(send(&endpoint, &Service::Reader, STARTUP).await);
    }
    nodes[1].state.send_modify(|state| state.is_ready = false);
    for client in &mut clients {
        assert_eq!(byte(client).await, 3);
    }
}

#[tokio::test]
async fn proxy_at_connection_limit_refuses_sessions_but_forwards_cancels() {
    let nodes = primary_and_standbys(2).await;
    let endpoint = Endpoint::start(Config { max_connections: 1, ..config(&nodes) }).await.unwrap();
    let mut first = send(&endpoint, &Service::Writer, STARTUP).await;
    assert_eq!(byte(&mut first).await, 1);
    let refused = rest(send(&endpoint, &Service::Reader, STARTUP).await).await;
    assert!(refused.contains("\0C53300\0"), "{refused:?}");
    assert_eq!(rest(send(&endpoint, &Service::Reader, CANCEL).await).await, "");
    assert!(nodes.iter().all(|node| node.state.borrow().cancels == 1));
    first.shutdown().await.unwrap();
    assert_eq!(rest(first).await, "");
    assert_eq!(byte(&mut send(&endpoint, &Service::Writer, STARTUP).await).await, 1);
}

#[tokio::test]
async fn cancel_request_after_declined_tls_reaches_every_cluster() {
    let nodes = primary_and_standbys(2).await;
    let endpoint = Endpoint::start(config(&nodes)).await.unwrap();
    let mut client = send(&endpoint, &Service::Reader, SSL_REQUEST).await;
    assert_eq!(byte(&mut client).await, b'N');
    client.write_all(CANCEL).await.unwrap();
    assert_eq!(rest(client).await, "");
    assert!(nodes.iter().all(|node| node.state.borrow().cancels == 1));
}

#[tokio::test]
async fn oversized_startup_packet_closes_connection() {
    let nodes = primary_and_standbys(0).await;
    let endpoint = Endpoint::start(config(&nodes)).await.unwrap();
    assert_eq!(rest(send(&endpoint, &Service::Writer, b"GET ").await).await, "");
}

#[tokio::test]
async fn endpoint_refuses_invalid_seed_addresses_and_seeds_of_different_databases() {
    let nodes = primary_and_standbys(1).await;
    nodes[1].state.send_modify(|state| state.global_id = "other");
    assert!(matches!(Endpoint::start(config(&nodes)).await, Err(Error::MixedSeeds { .. })));
    for seed in ["", "host", "http://host:1", "host:port", ":1", "user@host:1"] {
        let started = Endpoint::start(Config::new(vec![seed.to_owned()])).await;
        assert!(matches!(started, Err(Error::InvalidSeed(_))), "{seed}");
    }
}
