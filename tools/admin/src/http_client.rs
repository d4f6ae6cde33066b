//! The HTTP client that commands use to talk to a node.

use std::fmt::Display;
use std::time::Duration;

use data_directory::Running;
use exit::{Code, Exit};
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use hyper::{Request, Response, StatusCode, header};
use hyper_util::rt::TokioIo;
use serde::Serialize;

/// The size limit for a response body that is read into memory at once.
const MAXIMUM_BODY_BYTES: usize = 1 << 20;
/// The time limit of a request. It is long enough for a command that waits for a commit.
const TIMEOUT: Duration = Duration::from_secs(20);

type Error = Box<dyn std::error::Error + Send + Sync>;

/// A response whose body has not been read yet.
pub struct Reply {
    address: String,
    response: Response<Incoming>,
}

pub async fn get(address: &str, path: &str) -> Result<Reply, Exit> {
    send(address, Request::get(path), String::new()).await
}

/// Posts JSON with the node's command token.
pub async fn post(node: &Running, path: &str, body: &impl Serialize) -> Result<Reply, Exit> {
    let request = Request::post(path)
        .header(header::AUTHORIZATION, format!("Bearer {}", node.command_token))
        .header(header::CONTENT_TYPE, "application/json");
    send(&node.http_addr, request, serde_json::to_string(body).expect("plain data")).await
}

async fn send(
    address: &str,
    request: hyper::http::request::Builder,
    body: String,
) -> Result<Reply, Exit> {
    let exchange = async {
        let request = request.header(header::HOST, address).body(body)?;
        let stream = TokioIo::new(tokio::net::TcpStream::connect(address).await?);
        let (mut sender, connection) = hyper::client::conn::http1::handshake(stream).await?;
        // A connection error also fails the request or its body, so the task's result is not
        // needed.
        runtime::spawn(connection);
        Ok(sender.send_request(request).await?)
    };
    Ok(Reply { address: address.to_owned(), response: in_time(address, exchange).await? })
}

impl Reply {
    pub fn status(&self) -> StatusCode {
        self.response.status()
    }

    pub async fn text(self) -> Result<String, Exit> {
        let body = Limited::new(self.response.into_body(), MAXIMUM_BODY_BYTES).collect();
        let bytes = in_time(&self.address, body).await?.to_bytes();
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }

    /// The next piece of a streamed body, without a timeout; `None` at its end.
    pub async fn chunk(&mut self) -> Result<Option<bytes::Bytes>, Exit> {
        let frame = self.response.frame().await.transpose();
        let frame = frame.map_err(|error| no_answer(&self.address, &error))?;
        Ok(frame.and_then(|frame| frame.into_data().ok()))
    }
}

async fn in_time<T>(
    address: &str,
    work: impl Future<Output = Result<T, Error>>,
) -> Result<T, Exit> {
    match tokio::time::timeout(TIMEOUT, work).await {
        Ok(result) => result.map_err(|error| no_answer(address, &error)),
        Err(_) => Err(no_answer(address, &"timed out")),
    }
}

pub fn no_answer(address: &str, reason: &dyn Display) -> Exit {
    Exit::new(Code::NotReady, format!("could not reach a node at http://{address}: {reason}"))
}
