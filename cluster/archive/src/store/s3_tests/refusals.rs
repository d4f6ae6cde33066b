//! Tests with a mock server that refuses requests, as for expired keys or a missing checksum.

use std::io::{self, BufReader, Read, Write};
use std::net::TcpListener;
use std::sync::Arc;

use object_store::aws::AmazonS3Builder;
use parking_lot::Mutex;
use rustls::crypto::CryptoProvider;
use rustls::{ServerConfig, ServerConnection, StreamOwned};

use super::{BODY, HEADERS, RATE, read_request};
use crate::error::Error;
use crate::store::bucket::Bucket;
use crate::store::location::connect_s3;
use crate::store::refusal::Secrets;
use crate::store::{Location, Store, ca_bundle, profile};

/// A status and a body.
type Answer = (u16, String);

fn accept() -> Answer {
    (200, String::new())
}

fn refuse(status: u16, code: &str, message: &str) -> Answer {
    let fields = format!("<Code>{code}</Code><Message>{message}</Message><Token-0>hush</Token-0>");
    (status, format!("<?xml version=\"1.0\"?>\n<Error>{fields}</Error>"))
}

fn respond(mut stream: impl Read + Write, answer: impl Fn(&str) -> Answer) -> io::Result<()> {
    let request = read_request(&mut BufReader::new(&mut stream))?;
    let (status, body) = answer(&request);
    write!(stream, "HTTP/1.1 {status} X\r\n{HEADERS}\r\nContent-Length: {}\r\n\r\n", body.len())?;
    if !request.starts_with("HEAD") {
        stream.write_all(body.as_bytes())?;
    }
    stream.flush()
}

/// Starts a server, and returns its URL.
fn serve(answer: impl Fn(&str) -> Answer + Send + 'static) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let endpoint = format!("http://{}", listener.local_addr().expect("bound"));
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            drop(respond(stream, &answer));
        }
    });
    endpoint
}

fn with_keys() -> AmazonS3Builder {
    AmazonS3Builder::new().with_access_key_id("id-of-test").with_secret_access_key("hush-of-test")
}

/// `endpoint` can be followed by further parameters.
fn connect(builder: AmazonS3Builder, endpoint: &str, secrets: Arc<Secrets>) -> Bucket {
    let Ok(Location::S3(url)) = format!("s3://b/p?endpoint={endpoint}").parse() else {
        panic!("{endpoint} is invalid");
    };
    // With a proxy of its own, which it never uses, the client ignores those of the environment.
    let builder = builder.with_proxy_url("http://127.0.0.1:1").with_proxy_excludes("127.0.0.1");
    connect_s3(builder, &url, &RATE, secrets).expect("a client")
}

fn bucket(answer: impl Fn(&str) -> Answer + Send + 'static) -> Bucket {
    connect(with_keys(), &serve(answer), Arc::default())
}

#[track_caller]
fn cause<T: std::fmt::Debug>(result: Result<T, Error>) -> String {
    match result {
        Err(Error::Unavailable(cause)) => cause,
        other => panic!("{other:?}"),
    }
}

fn header<'a>(request: &'a str, name: &str) -> Option<&'a str> {
    request.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
}

#[test]
fn store_follows_the_credentials_file_while_it_is_renewed() {
    let folder = tempfile::tempdir().expect("a directory");
    let file = folder.path().join("credentials");
    let keys = |token: &str| {
        format!(
            "[default]\naws_access_key_id=id1\naws_secret_access_key=s3cr3t\naws_session_token={token}"
        )
    };
    let write = |text: &str| std::fs::write(&file, text).expect("written");
    let valid = Arc::new(Mutex::new("first"));
    let endpoint = serve({
        let (valid, file) = (valid.clone(), file.clone());
        move |request| match header(request, "x-amz-security-token").unwrap_or_default() {
            token if token == *valid.lock() => accept(),
            // The program that renews the keys finishes its write.
            "thi" => {
                std::fs::write(&file, keys("third")).expect("written");
                refuse(400, "InvalidToken", "")
            }
            token => refuse(403, "AccessDenied", &format!("{token} has expired")),
        }
    });
    write(&keys("first"));
    let variable =
        |name: &str| (name == "AWS_SHARED_CREDENTIALS_FILE").then(|| file.display().to_string());
    let secrets = Arc::<Secrets>::default();
    let builder = profile::apply(AmazonS3Builder::new(), variable, secrets.clone());
    let bucket = connect(builder.expect("a profile"), &endpoint, secrets);
    let create = || bucket.create("layers/1", BODY.into());
    assert_eq!(create(), Ok(true));

    *valid.lock() = "second";
    write(&keys("second"));
    assert_eq!(create(), Ok(true));
    for unusable in ["", "[default]\naws_access_key_id=id2\naws_secret_access_key=", &keys("a\0b")]
    {
        write(unusable);
        assert_eq!(create(), Ok(true), "{unusable}");
    }
    std::fs::remove_file(&file).expect("removed");
    assert_eq!(create(), Ok(true));

    *valid.lock() = "third";
    assert!(cause(create()).ends_with("AccessDenied: [hidden] has expired"));
    write(&keys("thi"));
    assert_eq!(create(), Ok(true));
}

#[test]
fn store_follows_the_ca_bundle_when_the_certificate_is_refused() {
    let certified = || rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).expect("made");
    let (old, new) = (certified(), certified());
    let folder = tempfile::tempdir().expect("a directory");
    let file = folder.path().join("ca.pem");
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let endpoint = format!("https://{}", listener.local_addr().expect("bound"));
    std::fs::write(&file, old.cert.pem()).expect("written");
    let bucket = connect(ca_bundle::apply(with_keys(), file.clone()), &endpoint, Arc::default());
    let key = new.signing_key.serialize_der().try_into().expect("a key");
    let provider = CryptoProvider::get_default().expect("the bucket has installed one").clone();
    let config =
        ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let config = config.expect("supported versions").with_no_client_auth();
    let config =
        Arc::new(config.with_single_cert(vec![new.cert.der().clone()], key).expect("valid"));
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let connection = ServerConnection::new(config.clone()).expect("a connection");
            drop(respond(StreamOwned::new(connection, stream), |_| accept()));
        }
    });
    assert!(cause(bucket.create("layers/1", BODY.into())).contains("certificate"));
    std::fs::write(&file, new.cert.pem()).expect("written");
    assert_eq!(bucket.create("layers/1", BODY.into()), Ok(true));
}

#[test]
fn bucket_with_object_lock_gets_a_checksum_unless_the_url_turns_it_off() {
    let endpoint = serve(|request| match header(request, "x-amz-checksum-sha256") {
        Some(_) if request.starts_with("POST") => {
            (200, "<DeleteResult><Deleted><Key>p/a</Key></Deleted></DeleteResult>".to_owned())
        }
        Some(_) => accept(),
        None => refuse(400, "InvalidRequest", "Object Lock needs x-amz-checksum-sha256"),
    });
    let bucket = connect(with_keys(), &endpoint, Arc::default());
    assert_eq!(bucket.create("a", BODY.into()), Ok(true));
    assert_eq!(bucket.delete(vec!["a".to_owned()]), Ok(()));
    let bucket = connect(with_keys(), &format!("{endpoint}&checksum=off"), Arc::default());
    let cause = cause(bucket.create("a", BODY.into()));
    let expected = "400 Bad Request: InvalidRequest: Object Lock needs x-amz-checksum-sha256";
    assert!(cause.ends_with(expected), "{cause}");
}

#[test]
fn refused_deletion_is_reported_and_stops_no_later_batch() {
    let batches = Arc::new(Mutex::new(0));
    let counted = batches.clone();
    let bucket = bucket(move |request| {
        *counted.lock() += 1;
        let result = match request.contains("<Key>p/0</Key>") {
            true => {
                "<Error><Key>p/0</Key><Code>AccessDenied</Code><Message>locked</Message></Error>"
            }
            false => "<Deleted><Key>p/1</Key></Deleted>",
        };
        (200, format!("<DeleteResult>{result}</DeleteResult>"))
    });
    // The client sends 20 batches of 1,000 names at once.
    let cause = cause(bucket.delete((0..22_000).map(|name| name.to_string()).collect()));
    assert!(cause.contains("p/0: locked (code: AccessDenied)"), "{cause}");
    assert_eq!(*batches.lock(), 22);
}

#[test]
fn only_no_such_key_means_that_an_object_is_missing() {
    for range in [None, Some(5..9)] {
        let read = |answer: Answer| bucket(move |_| answer.clone()).read("a", range.clone());
        assert_eq!(read(refuse(404, "NoSuchKey", "")), Err(Error::Missing("a".to_owned())));
        for (answer, end) in [
            (refuse(404, "NoSuchBucket", "not NoSuchKey"), "NoSuchBucket: not NoSuchKey"),
            ((404, "<html><hr>nginx</html>".to_owned()), "404 Not Found"),
            ((404, "no route\n".to_owned()), "404 Not Found: no route"),
            ((404, String::new()), "404 Not Found"),
            (refuse(403, "AccessDenied", "no s3:GetObject"), "AccessDenied: no s3:GetObject"),
        ] {
            let cause = cause(read(answer));
            assert!(cause.ends_with(end), "{cause}");
        }
    }
    let short = bucket(|request| match request.starts_with("HEAD") {
        true => (200, "four".to_owned()),
        false => refuse(416, "InvalidRange", ""),
    });
    assert_eq!(short.read("a", Some(5..9)), Ok("".into()));
}

#[test]
fn store_error_is_one_short_line_without_secrets() {
    let describe = |answer: Answer| cause(bucket(move |_| answer.clone()).list("layers"));
    for (message, shown) in [
        ("id-of-test, hush-of-test", "[hidden], [hidden]"),
        ("key ASIAIOSFODNN7EXAMPLE.", "key [hidden]."),
        ("token IQoJb3JpZ2luX2Vj//////////wEaCXVz+A== is old", "token [hidden] is old"),
        (&*format!("signature {}", "0123abcd".repeat(8)), "signature [hidden]"),
        ("a &quot;b&quot;\n\u{1b}c", "a \"b\" c"),
        (
            "s3:PutObjectRetention on b/layers/00000002",
            "s3:PutObjectRetention on b/layers/00000002",
        ),
    ] {
        let cause = describe(refuse(403, "AccessDenied", message));
        assert!(cause.ends_with(&format!("403 Forbidden: AccessDenied: {shown}")), "{cause}");
    }
    assert!(describe(refuse(400, "Long", &"é ".repeat(50_000))).len() < 2_000);
    let wrapped =
        "<ErrorResponse><Error><Code>A</Code><Message>b</Message></Error></ErrorResponse>";
    assert!(describe((400, wrapped.to_owned())).ends_with("400 Bad Request: A: b"));
    assert!(!describe((400, "<Error><Token-0>hush".to_owned())).contains("hush"));
}
