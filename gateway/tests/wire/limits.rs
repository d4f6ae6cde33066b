//! Limits on the duration, number and memory of connections: threats W3 and W4 of `SECURITY.md`,
//! and property B1.

use std::time::{Duration, Instant};

use rustix::process::{Resource, getrlimit, setrlimit};
use tokio::io::AsyncReadExt;
use tokio::sync::{Mutex, MutexGuard};

use crate::support::*;

/// Raises the soft open-file limit, which is 1,024 for most users, because both ends of each
/// connection are in this process.
///
/// Under `cargo test` all tests share that limit and the resident memory, so the returned guard
/// lets only one test with many connections run at a time.
async fn allow_connections(count: u64) -> MutexGuard<'static, ()> {
    static TURN: Mutex<()> = Mutex::const_new(());
    let mut files = getrlimit(Resource::Nofile);
    let needed = 2 * count + 64;
    assert!(files.maximum.is_none_or(|limit| limit >= needed), "raise `ulimit -Hn` to {needed}");
    files.current = files.maximum;
    setrlimit(Resource::Nofile, files).expect("the soft limit can rise to the hard limit");
    TURN.lock().await
}

fn resident_bytes() -> usize {
    let statm = std::fs::read_to_string("/proc/self/statm").expect("Linux");
    let pages: usize =
        statm.split(' ').nth(1).and_then(|field| field.parse().ok()).expect("a number");
    pages * 4_096
}

#[tokio::test]
async fn authentication_deadline_applies_in_every_phase() {
    let server = serve(|config| config.authentication_deadline = Duration::from_millis(600));
    let started = Instant::now();
    let mut silent = RawClient::plain(&server).await;
    let mut in_tls = RawClient::plain(&server).await;
    in_tls.send(&packet(SSL_REQUEST, &[])).await;
    assert_eq!(in_tls.stream.read_u8().await.expect("an answer"), b'S');
    let mut in_sasl = RawClient::tls(&server, false, None).await.expect("TLS");
    in_sasl.send(&startup(0, &[("user", "ann")])).await;
    in_sasl.frame().await.expect("mechanisms");
    // Sending one byte at a time does not extend the deadline.
    let mut trickle = RawClient::plain(&server).await;
    for byte in startup(0, &[("user", "ann")]) {
        if tokio::io::AsyncWriteExt::write_all(&mut trickle.stream, &[byte]).await.is_err() {
            break;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    for raw in [&mut silent, &mut in_tls, &mut in_sasl, &mut trickle] {
        raw.rest().await;
    }
    assert!(started.elapsed() < Duration::from_secs(5));
    assert_eq!(server.gateway.unauthenticated(), 0);
}

#[tokio::test]
async fn stalled_clients_do_not_block_logins() {
    let _turn = allow_connections(2_000).await;
    let server = serve(|_| {});
    let mut stalled = Vec::new();
    for number in 0..2_000u32 {
        let mut raw = RawClient::plain(&server).await;
        if number % 2 == 0 {
            raw.send(&packet(SSL_REQUEST, &[])).await;
        }
        stalled.push(raw);
    }
    for _ in 0..20 {
        let mut raw = RawClient::tls(&server, false, None).await.expect("TLS");
        raw.send(&startup(0, &[("user", "ann")])).await;
        let binding = postgres_protocol::authentication::sasl::ChannelBinding::unsupported();
        raw.scram("SCRAM-SHA-256", binding, "pencil").await;
        raw.ready().await;
    }
    assert!(server.gateway.unauthenticated() >= 2_000);
}

/// Checks: B1.
#[tokio::test]
async fn declared_packet_length_allocates_no_memory() {
    let _turn = allow_connections(1_000).await;
    let server = insecure();
    let before = resident_bytes();
    let mut held = Vec::new();
    for number in 0..1_000u32 {
        let mut raw = RawClient::plain(&server).await;
        // Half of the clients declare a packet length of 2 GiB, and the others the largest valid
        // length. None sends a body.
        let length = if number % 2 == 0 { 0x7fff_ffffu32 } else { 10_000 };
        raw.send(&length.to_be_bytes()).await;
        held.push(raw);
    }
    while server.gateway.unauthenticated() != 500 {
        tokio::task::yield_now().await;
    }
    let grown = resident_bytes().saturating_sub(before);
    assert!(grown < 64 << 20, "{grown} bytes for 1,000 connections");
}

#[tokio::test]
async fn connection_limits_fail_with_53300() {
    let server = serve(|config| {
        config.insecure = true;
        config.maximum_connections = 2;
        config.reserved_connections = 0;
    });
    let open = async |user: &str| {
        let mut raw = RawClient::plain(&server).await;
        raw.send(&startup(0, &[("user", user)])).await;
        raw
    };
    let mut first = open("single").await;
    first.ready().await;
    let mut second = open("single").await;
    let expected = ("53300".to_owned(), "too many connections for role \"single\"".to_owned());
    assert_eq!(second.fatal().await, expected);
    let mut second = open("ann").await;
    second.ready().await;
    let mut third = open("ann").await;
    let expected = ("53300".to_owned(), "sorry, too many clients already".to_owned());
    assert_eq!(third.fatal().await, expected);
    drop(second);
    while server.gateway.sessions() > 1 {
        tokio::task::yield_now().await;
    }
    open("ann").await.ready().await;
}

#[tokio::test]
async fn unauthenticated_connections_and_their_rate_are_limited() {
    let server = serve(|config| config.maximum_unauthenticated = 5);
    let mut held = Vec::new();
    for _ in 0..5 {
        held.push(RawClient::plain(&server).await);
    }
    while server.gateway.unauthenticated() < 5 {
        tokio::task::yield_now().await;
    }
    assert!(RawClient::plain(&server).await.rest().await.is_empty(), "closed without a reply");
    drop(held);

    let server = serve(|config| {
        config.insecure = true;
        config.connection_rate = Some(3);
    });
    let mut states = Vec::new();
    for _ in 0..4 {
        let mut raw = RawClient::plain(&server).await;
        raw.send(&startup(0, &[("user", "ghost")])).await;
        states.push(raw.fatal().await.0);
    }
    assert_eq!(states, ["28000", "28000", "28000", "53400"]);
}
