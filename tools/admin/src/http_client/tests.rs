//! Tests of the HTTP client against a server that gives one fixed answer.

use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;

use super::*;

/// Answers one request, and then stops listening. Returns the port.
async fn answer_once(head: &str, body_bytes: usize) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let port = listener.local_addr().expect("bound").port();
    let body = "x".repeat(body_bytes);
    let answer = format!("HTTP/1.1 {head}\r\ncontent-length: {body_bytes}\r\n\r\n{body}");
    runtime::spawn(async move {
        let mut stream = BufReader::new(listener.accept().await.expect("a client").0);
        drop(listener);
        let mut request = String::new();
        while !request.ends_with("\r\n\r\n") {
            assert_ne!(stream.read_line(&mut request).await.expect("readable"), 0);
        }
        // The client may close the connection before it has read everything.
        let _ = stream.write_all(answer.as_bytes()).await;
        let _ = tokio::io::copy(&mut stream, &mut tokio::io::sink()).await;
    });
    port
}

fn with_password(address: &str) -> Client {
    let role = Role::new("admin".into(), "postgres".into(), Some("secret".into()), None);
    let server = ServerAddress::parse(&format!("http://{address}")).expect("valid");
    Client::remote(server, None, role)
}

#[tokio::test]
async fn redirect_is_not_followed() {
    let port = answer_once("307 Temporary Redirect\r\nlocation: /other", 0).await;
    let reply = post(with_password(&format!("localhost:{port}")), "/", &()).await.expect("a reply");
    assert_eq!(reply.status(), StatusCode::TEMPORARY_REDIRECT);
}

#[tokio::test]
async fn body_over_the_limit_is_refused() {
    for (bytes, fits) in [(MAXIMUM_BODY_BYTES, true), (MAXIMUM_BODY_BYTES + 1, false)] {
        let address = format!("127.0.0.1:{}", answer_once("200 OK", bytes).await);
        let text = get(&address, "/").await.expect("a reply").text().await;
        assert_eq!(text.is_ok(), fits);
    }
}

/// It only parses the addresses, and connects to none.
#[tokio::test]
async fn only_loopback_addresses_get_a_password_without_tls() {
    let client = with_password("localhost");
    for (host, is_allowed) in [("127.0.0.1", true), ("[::1]", true), ("192.0.2.1", false)] {
        assert_eq!(client.loopback_addresses(host).await.is_ok(), is_allowed, "{host}");
    }
}
