//! Malformed and malicious input before authentication: threats W1 to W8 and W10 of `SECURITY.md`.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::support::*;

#[tokio::test]
async fn plaintext_after_ssl_request_is_rejected() {
    let server = serve(|_| {});
    let mut raw = RawClient::plain(&server).await;
    let mut bytes = packet(SSL_REQUEST, &[]);
    bytes.extend(startup(0, &[("user", "ann")]));
    raw.send(&bytes).await;
    let (state, text) = raw.fatal().await;
    assert_eq!(state, "08P01");
    assert_eq!(text, "received unencrypted data after SSL request");
}

#[tokio::test]
async fn plaintext_during_tls_handshake_starts_no_session() {
    let server = serve(|_| {});
    let mut raw = RawClient::plain(&server).await;
    raw.send(&packet(SSL_REQUEST, &[])).await;
    assert_eq!(raw.stream.read_u8().await.expect("an answer"), b'S');
    raw.send(&startup(0, &[("user", "ann")])).await;
    let rest = raw.rest().await;
    // The server sends at most a TLS alert, and no plaintext protocol message.
    assert!(rest.is_empty() || rest[0] == 0x15, "{rest:?}");
}

#[tokio::test]
async fn repeated_encryption_request_is_rejected() {
    let server = insecure();
    let mut raw = RawClient::plain(&server).await;
    raw.send(&packet(GSS_REQUEST, &[])).await;
    assert_eq!(raw.stream.read_u8().await.expect("an answer"), b'N');
    raw.send(&packet(SSL_REQUEST, &[])).await;
    assert_eq!(raw.stream.read_u8().await.expect("an answer"), b'N');
    raw.send(&packet(GSS_REQUEST, &[])).await;
    let (state, text) = raw.fatal().await;
    assert_eq!(state, "0A000");
    assert!(text.starts_with("unsupported frontend protocol 1234.5680"), "{text}");

    let mut raw = RawClient::tls(&serve(|_| {}), false, None).await.expect("TLS");
    raw.send(&packet(SSL_REQUEST, &[])).await;
    assert_eq!(raw.fatal().await.0, "0A000");
}

#[tokio::test]
async fn invalid_packet_length_closes_connection() {
    let server = serve(|_| {});
    for length in [0u32, 4, 7, 10_001, 0x7fff_ffff, 0x8000_0000, u32::MAX] {
        let mut raw = RawClient::plain(&server).await;
        raw.send(&length.to_be_bytes()).await;
        assert!(raw.rest().await.is_empty(), "{length}");
    }
    let mut raw = RawClient::tls(&server, false, None).await.expect("TLS");
    raw.send(&startup(0, &[("user", "ann")])).await;
    raw.frame().await.expect("mechanisms");
    raw.send(b"p\x7f\xff\xff\xff").await;
    assert_eq!(raw.fatal().await, ("08P01".to_owned(), "invalid message length".to_owned()));
}

#[tokio::test]
async fn gateway_survives_mutated_startup_packets() {
    let server = insecure();
    let good = startup(0, &[("user", "ann"), ("database", "shop")]);
    let mut random = StdRng::seed_from_u64(3);
    for _ in 0..300 {
        let mut bytes = good.clone();
        let place = random.random_range(8..bytes.len());
        bytes[place] = random.random();
        let mut raw = RawClient::plain(&server).await;
        raw.send(&bytes).await;
        raw.frame().await;
    }
    let mut raw = RawClient::plain(&server).await;
    raw.send(&good).await;
    raw.ready().await;
}

#[tokio::test]
async fn only_sasl_responses_are_accepted_before_authentication() {
    let server = serve(|_| {});
    for kind in b"QPBEDSHCXFdcf\0\xff" {
        let mut raw = RawClient::tls(&server, false, None).await.expect("TLS");
        raw.send(&startup(0, &[("user", "ann")])).await;
        raw.frame().await.expect("mechanisms");
        raw.send(&[*kind, 0, 0, 0, 5, 0]).await;
        let (state, text) = raw.fatal().await;
        assert_eq!(state, "08P01");
        assert_eq!(text, format!("expected SASL response, got message type {kind}"));
    }
    for body in [&b""[..], b"NOPE\0\0\0\0\0", b"SCRAM-SHA-256\0\0\0\0\x05n,,", b"\0"] {
        let mut raw = RawClient::tls(&server, false, None).await.expect("TLS");
        raw.send(&startup(0, &[("user", "ann")])).await;
        raw.frame().await.expect("mechanisms");
        let mut bytes = vec![b'p'];
        bytes.extend_from_slice(&u32::try_from(body.len() + 4).expect("short").to_be_bytes());
        bytes.extend_from_slice(body);
        raw.send(&bytes).await;
        assert_eq!(raw.fatal().await.0, "08P01", "{body:?}");
    }
}

#[tokio::test]
async fn plaintext_startup_gets_fixed_error_when_tls_is_required() {
    let server = serve(|_| {});
    let mut texts = Vec::new();
    for user in ["ann", "nobody"] {
        let mut raw = RawClient::plain(&server).await;
        raw.send(&startup(0, &[("user", user)])).await;
        let (state, text) = raw.fatal().await;
        assert_eq!(state, "28000");
        texts.push(text);
    }
    assert_eq!(texts[0], texts[1], "nothing of what was sent is repeated");
    for bad in [packet(2 << 16, b"\0"), packet(3 << 16, b"user"), packet(9 << 16, b"\0")] {
        let mut raw = RawClient::plain(&server).await;
        raw.send(&bad).await;
        assert!(raw.rest().await.is_empty());
    }
}

#[tokio::test]
async fn protocol_2_is_rejected_in_version_2_error_format() {
    let server = insecure();
    let mut raw = RawClient::plain(&server).await;
    raw.send(&packet(2 << 16, &[0; 288])).await;
    let text = b"EFATAL:  unsupported frontend protocol 2.0: server supports 3.0 to 3.2\n\0";
    assert_eq!(raw.rest().await, text);
}

#[tokio::test]
async fn direct_tls_requires_alpn() {
    let server = serve(|_| {});
    let mut raw = RawClient::tls(&server, true, Some("postgresql")).await.expect("TLS");
    raw.send(&startup(0, &[("user", "ann")])).await;
    assert_eq!(raw.frame().await.expect("mechanisms").0, b'R');
    if let Ok(mut raw) = RawClient::tls(&server, true, None).await {
        let _ = raw.stream.write_all(&startup(0, &[("user", "ann")])).await;
        assert!(raw.rest().await.is_empty());
    }
    assert!(RawClient::tls(&server, true, Some("http/1.1")).await.is_err());
}

#[tokio::test]
async fn cancel_requires_key_of_live_session() {
    let server = insecure();
    for (minor, length) in [(0, 4), (1, 4), (2, 32), (7, 32)] {
        let mut session = RawClient::plain(&server).await;
        session.send(&startup(minor, &[("user", "ann")])).await;
        let (process_id, key) = session.ready().await;
        assert_eq!(key.len(), length, "3.{minor}");
        let cancel = |key: &[u8]| {
            let mut body = process_id.to_be_bytes().to_vec();
            body.extend_from_slice(key);
            packet(CANCEL_REQUEST, &body)
        };
        let mut wrong = key.clone();
        wrong[length - 1] ^= 1;
        for bad in [&wrong[..], &key[..length - 1], &[0; 256]] {
            let mut raw = RawClient::plain(&server).await;
            raw.send(&cancel(bad)).await;
            assert!(raw.rest().await.is_empty(), "no oracle");
        }
        // The cancel requests with wrong keys had no effect, so the next response belongs to the
        // query.
        assert!(session.query("x").await.contains("ann"));
        let mut raw = RawClient::plain(&server).await;
        raw.send(&cancel(&key)).await;
        assert!(raw.rest().await.is_empty());
        assert_eq!(session.frame().await, Some((b'C', b"cancelled\0".to_vec())));
        // The key is unregistered when the session ends.
        session.send(b"X\0\0\0\x04").await;
        assert!(session.rest().await.is_empty());
        while server.gateway.sessions() > 0 {
            tokio::task::yield_now().await;
        }
        assert!(server.registry.is_empty());
    }
}
