//! Tests of the S3 client against a mock server that throttles, reports conflicts, refuses requests,
//! is slow or stops responding.

mod refusals;

use std::assert_matches;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use object_store::ClientConfigKey;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Setting};
use parking_lot::Mutex;

use super::bucket::Bucket;
use super::location::connect_s3;
use super::{Activity, Store};

const SILENCE: Duration = Duration::from_secs(3);
const NEVER_SILENT: Duration = Duration::from_secs(60);
const BODY: &[u8] = b"0123456789abcdefghij";
const HEADERS: &str =
    "Connection: close\r\nETag: \"1\"\r\nLast-Modified: Thu, 01 Jan 2026 00:00:00 GMT";

/// Returns the request's line, headers and body.
fn read_request(reader: &mut impl BufRead) -> io::Result<String> {
    let mut request = String::new();
    while reader.read_line(&mut request)? > 2 {}
    let length =
        request.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    reader.take(length.unwrap_or(0)).read_to_string(&mut request)?;
    Ok(request)
}

#[derive(Clone, Copy)]
enum Reply {
    Status(u16),
    /// The mock server sends the response body so slowly that it takes twice the client's timeout.
    Trickle,
    Silence,
}

struct Server {
    bucket: Bucket,
    /// The replies to requests other than HEAD, in order. Once these are used up, every request
    /// succeeds.
    script: Vec<Reply>,
    /// The result of the client's `activity()` during each request other than HEAD.
    seen: Mutex<Vec<Activity>>,
}

impl Server {
    fn start(script: &[Reply], rate: &'static AtomicU64) -> Arc<Server> {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let endpoint = format!("http://{}", listener.local_addr().expect("bound"));
        let falls_silent = script.iter().any(|reply| matches!(reply, Reply::Silence));
        let silence = if falls_silent { SILENCE } else { NEVER_SILENT };
        let builder = AmazonS3Builder::new()
            .with_access_key_id("key")
            .with_secret_access_key("secret")
            // Name the mock server as the proxy, so that a proxy from the environment is not used.
            .with_proxy_url(&endpoint)
            .with_config(
                Setting::Client(ClientConfigKey::Timeout),
                format!("{}s", silence.as_secs()),
            );
        let url = format!("s3://b/p?endpoint={endpoint}").parse().expect("a URL");
        let bucket = connect_s3(builder, &url, rate, Arc::default()).expect("a client");
        let server = Arc::new(Server { bucket, script: script.to_vec(), seen: Mutex::default() });
        let serving = server.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let serving = serving.clone();
                std::thread::spawn(move || serving.answer(&stream));
            }
        });
        server
    }

    fn answer(&self, mut stream: &TcpStream) -> io::Result<()> {
        let mut reader = BufReader::new(stream);
        let mut head = read_request(&mut reader)?;
        let reply = if head.starts_with("HEAD") {
            Reply::Status(404)
        } else {
            let mut seen = self.seen.lock();
            seen.push(self.bucket.activity());
            self.script.get(seen.len() - 1).copied().unwrap_or(Reply::Status(200))
        };
        let (status, pause) = match reply {
            Reply::Status(status) => (status, Duration::ZERO),
            Reply::Trickle => (200, SILENCE * 2 / BODY.len() as u32),
            Reply::Silence => return reader.read_line(&mut head).map(drop),
        };
        write!(
            stream,
            "HTTP/1.1 {status} X\r\n{HEADERS}\r\nContent-Length: {}\r\n\r\n",
            BODY.len()
        )?;
        BODY.iter().try_for_each(|byte| {
            std::thread::sleep(pause);
            stream.write_all(&[*byte])
        })
    }
}

static RATE: AtomicU64 = AtomicU64::new(128 << 10);

/// S3 reports a conflicting request with status 409, and an existing object with status 412.
#[test]
fn s3_create_retries_on_conflict_but_not_if_the_object_exists() {
    let server = Server::start(&[200, 409, 200, 412, 403].map(Reply::Status), &RATE);
    let create = || server.bucket.create("layers/1", BODY.into());
    assert_eq!([create(), create(), create()], [Ok(true), Ok(true), Ok(false)]);
    assert!(create().is_err());
    assert_eq!(*server.seen.lock(), vec![Activity::Running; 5]);
}

#[test]
fn ca_bundle_must_be_readable_unless_the_endpoint_has_no_tls() {
    let folder = tempfile::tempdir().expect("a directory");
    let connect = |scheme: &str| {
        let builder =
            AmazonS3Builder::new().with_access_key_id("key").with_secret_access_key("secret");
        let builder = super::ca_bundle::apply(builder, folder.path().join("missing.pem"));
        let url = format!("s3://b/p?endpoint={scheme}://127.0.0.1:1").parse().expect("a URL");
        connect_s3(builder, &url, &RATE, Arc::default()).map(drop)
    };
    assert_eq!(connect("http"), Ok(()));
    assert!(connect("https").is_err_and(|error| error.to_string().contains("AWS_CA_BUNDLE")));
}

#[test]
fn throttled_upload_is_reported_as_failing_until_it_succeeds() {
    let mut script = vec![Reply::Status(200)];
    script.extend([Reply::Status(503); 6]);
    let server = Server::start(&script, &RATE);
    for name in ["layers/1", "layers/2"] {
        assert_eq!(server.bucket.create(name, BODY.into()), Ok(true));
    }
    let last = server.seen.lock().pop();
    assert_matches!(&last, Some(Activity::Failing(cause)) if cause.contains("503"));
    assert_eq!(server.bucket.activity(), Activity::Idle);
}

#[test]
fn download_times_out_only_if_it_stalls() {
    let server =
        Server::start(&[Reply::Silence, Reply::Status(200), Reply::Silence, Reply::Trickle], &RATE);
    let read = || server.bucket.read("layers/1", None);
    assert!(read().is_err_and(|error| error.to_string().contains("timed out")));
    assert_eq!([read(), read()], [Ok(BODY.into()), Ok(BODY.into())]);
}

#[test]
fn upload_timeout_grows_after_a_timeout() {
    static OWN_RATE: AtomicU64 = AtomicU64::new(128 << 10);
    let server = Server::start(&[Reply::Silence], &OWN_RATE);
    let create = || server.bucket.create("layers/1", vec![0; 64 << 10].into());
    assert!(create().is_err_and(|error| error.to_string().contains("timed out")));
    assert_eq!(OWN_RATE.load(Ordering::Relaxed), 32 << 10);
    assert_eq!(create(), Ok(true));
}
