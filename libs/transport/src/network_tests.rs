//! Nodes over loopback sockets: calls, streams, broken connections, hostile peers, certificates.

mod addresses;
mod distance;
mod progress;
mod relay;

use std::assert_matches;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use protocol::ServiceId;
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::config::{Class, Security, TransportConfig, WINDOW_BYTES};
use crate::frame::Frame;
use crate::hello::Hello;
use crate::{
    CallError, Caller, CertificateFiles, CertificateStore, InProcess, Network, Refusal, Route,
    Service, Services, Stream, Transport, node_name,
};

const LIMIT: Duration = Duration::from_secs(20);
const SECOND: Duration = Duration::from_secs(5);
const CLUSTER: [u8; 16] = [5; 16];
/// The id of the tests' echo service. Any id would do, because the transport uses it only for
/// dispatch.
const ECHO: ServiceId = ServiceId::Journal;

#[derive(Default)]
struct Echo {
    notices: AtomicUsize,
    streamed: AtomicUsize,
}

impl Service for Echo {
    fn request(&self, caller: Caller, body: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        Box::pin(async move {
            match &body[..] {
                b"fail" => Err("as asked".to_owned()),
                b"hang" => std::future::pending().await,
                b"who" => Ok(Bytes::from(caller.node.to_string())),
                _ => Ok(body),
            }
        })
    }

    fn notice(&self, _caller: Caller, _body: Bytes) {
        self.notices.fetch_add(1, Ordering::SeqCst);
    }

    fn stream(&self, _caller: Caller, body: Bytes, mut stream: Stream) -> BoxFuture<'static, ()> {
        self.streamed.fetch_add(1, Ordering::SeqCst);
        Box::pin(async move {
            if &body[..] == b"unread" {
                return std::future::pending().await;
            }
            while let Ok(Some(message)) = stream.receiver.next().await {
                if stream.sender.send(message).await.is_err() {
                    return;
                }
            }
            stream.sender.finish();
        })
    }
}

struct Authority {
    issuer: Issuer<'static, KeyPair>,
    pem: String,
}

fn authority() -> Authority {
    let key = KeyPair::generate().expect("a key");
    let mut params = CertificateParams::new(Vec::new()).expect("parameters");
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let pem = params.self_signed(&key).expect("signed").pem();
    Authority { issuer: Issuer::new(params, key), pem }
}

impl Authority {
    fn write(&self, directory: &Path, node: u64) {
        let key = KeyPair::generate().expect("a key");
        let params = CertificateParams::new(vec![node_name(node)]).expect("parameters");
        let certificate = params.signed_by(&key, &self.issuer).expect("signed");
        std::fs::write(directory.join("ca.crt"), &self.pem).expect("written");
        std::fs::write(directory.join("node.crt"), certificate.pem()).expect("written");
        std::fs::write(directory.join("node.key"), key.serialize_pem()).expect("written");
    }

    fn store(&self, node: u64) -> (Arc<CertificateStore>, tempfile::TempDir) {
        let directory = tempfile::tempdir().expect("a directory");
        self.write(directory.path(), node);
        let files = CertificateFiles::of_directory(directory.path());
        (CertificateStore::open(files).expect("readable"), directory)
    }
}

fn config(node: u64, security: Security) -> TransportConfig {
    TransportConfig {
        keep_alive: Duration::from_millis(300),
        handshake_timeout: Duration::from_secs(2),
        ..TransportConfig::new(CLUSTER, node, security)
    }
}

async fn start(config: TransportConfig) -> (Network, Arc<Echo>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let services = Services::default();
    let echo = Arc::new(Echo::default());
    services.register(ECHO, echo.clone());
    (Network::start(config, listener, services).expect("starts"), echo)
}

fn set_addresses(nodes: &[(u64, &Network)]) {
    for (_, from) in nodes {
        for (number, to) in nodes {
            from.set_address(*number, to.address().to_string());
        }
    }
}

fn to(node: u64, class: Class) -> Route {
    Route { node, class, service: ECHO }
}

async fn ask(
    transport: &dyn Transport,
    route: Route,
    body: &'static [u8],
) -> Result<Bytes, CallError> {
    transport.request(route, Bytes::from_static(body), SECOND).await
}

async fn until(what: &str, condition: impl Fn() -> bool) {
    let wait = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(LIMIT, wait)
        .await
        .unwrap_or_else(|_| panic!("timed out waiting for: {what}"));
}

/// Checks the behaviour that every [`Transport`] must have.
async fn conforms(transport: &dyn Transport, echo: &Echo, node: u64) {
    for class in Class::ALL {
        assert_eq!(
            ask(transport, to(node, class), b"hello").await,
            Ok(Bytes::from_static(b"hello"))
        );
    }
    let control = to(node, Class::Control);
    assert_eq!(ask(transport, control, b"who").await, Ok(Bytes::from_static(b"1")));
    assert_eq!(
        ask(transport, control, b"fail").await,
        Err(CallError::Failed { reason: "as asked".into() })
    );
    let hang = transport.request(control, Bytes::from_static(b"hang"), Duration::from_millis(50));
    assert_matches!(hang.await, Err(CallError::Unknown { .. }));
    let nobody = Route { service: ServiceId::Shard, ..control };
    assert_eq!(
        ask(transport, nobody, b"x").await,
        Err(CallError::Refused(Refusal::NoService { service: 2 }))
    );
    assert_eq!(
        ask(transport, to(77, Class::Control), b"x").await,
        Err(CallError::Refused(Refusal::UnknownPeer { node: 77 }))
    );
    transport.notify(control, Bytes::new()).expect("sent");
    until("the notice", || echo.notices.load(Ordering::SeqCst) == 1).await;
    let stream = transport.open(to(node, Class::Bulk), Bytes::new(), SECOND).await;
    let Stream { mut sender, mut receiver } = stream.expect("opens");
    let sending = tokio::spawn(async move {
        // Send several times the stream's flow control window.
        for number in 0..200_u32 {
            let body = vec![number as u8; 32 << 10];
            sender.send(body.into()).await.expect("sent");
        }
        sender.finish();
    });
    let mut received = 0_u32;
    while let Some(message) = receiver.next().await.expect("in order") {
        assert_eq!((message.len(), message[0]), (32 << 10, received as u8));
        received += 1;
    }
    assert_eq!(received, 200);
    sending.await.expect("no panic");
}

#[tokio::test(flavor = "multi_thread")]
async fn rpc_behaves_alike_in_process_over_plain_tcp_and_over_tls() {
    let process = InProcess::default();
    let echo = Arc::new(Echo::default());
    let services = Services::default();
    services.register(ECHO, echo.clone());
    let first = process.join(1, Services::default());
    process.join(2, services);
    tokio::time::timeout(LIMIT, conforms(&first, &echo, 2)).await.expect("in time");

    let (one, _) = start(config(1, Security::Insecure)).await;
    let (two, echo) = start(config(2, Security::Insecure)).await;
    set_addresses(&[(1, &one), (2, &two)]);
    tokio::time::timeout(LIMIT, conforms(&one, &echo, 2)).await.expect("in time");

    let authority = authority();
    let ((store_one, _a), (store_two, _b)) = (authority.store(1), authority.store(2));
    let (one, _) = start(config(1, Security::Tls(store_one))).await;
    let (two, echo) = start(config(2, Security::Tls(store_two))).await;
    set_addresses(&[(1, &one), (2, &two)]);
    tokio::time::timeout(LIMIT, conforms(&one, &echo, 2)).await.expect("in time");
    assert!(one.round_trip(2).is_some());
}

#[tokio::test(flavor = "multi_thread")]
async fn rpc_error_on_a_broken_connection_tells_whether_the_request_was_sent() {
    let (one, _) = start(config(1, Security::Insecure)).await;
    let (two, _) = start(config(2, Security::Insecure)).await;
    set_addresses(&[(1, &one), (2, &two)]);
    let control = to(2, Class::Control);
    ask(&one, control, b"x").await.expect("answered");
    let hanging = one.request(control, Bytes::from_static(b"hang"), LIMIT);
    one.cut(2);
    assert_matches!(hanging.await, Err(CallError::Unknown { .. }));
    ask(&one, control, b"x").await.expect("connected again");
    let address = two.address();
    two.close();
    until("it is noticed", || one.connection_error(2, Class::Control).is_some()).await;
    assert_matches!(
        ask(&one, control, b"x").await,
        Err(CallError::Refused(Refusal::NotConnected { .. }))
    );
    // The node restarts at another address.
    let (back, _) = start(config(2, Security::Insecure)).await;
    assert_ne!(back.address(), address);
    one.set_address(2, back.address().to_string());
    until("connected", || one.connection_error(2, Class::Control).is_none()).await;
    ask(&one, control, b"x").await.expect("answered");
    one.close();
    assert_eq!(ask(&one, control, b"x").await, Err(CallError::Refused(Refusal::Closed)));
}

#[tokio::test(flavor = "multi_thread")]
async fn unread_rpc_stream_blocks_its_sender_but_not_the_connection() {
    let (one, _) = start(config(1, Security::Insecure)).await;
    let (two, _) = start(config(2, Security::Insecure)).await;
    set_addresses(&[(1, &one), (2, &two)]);
    let bulk = to(2, Class::Bulk);
    let mut unread = one.open(bulk, Bytes::from_static(b"unread"), SECOND).await.expect("opens");
    let message = Bytes::from(vec![0; 64 << 10]);
    let mut sent = 0;
    let full = async {
        loop {
            unread.sender.send(message.clone()).await.expect("open");
            sent += message.len();
        }
    };
    assert!(tokio::time::timeout(Duration::from_millis(300), full).await.is_err());
    assert!(sent <= WINDOW_BYTES + message.len(), "{sent}");
    ask(&one, bulk, b"x").await.expect("the connection is free");
}

#[tokio::test(flavor = "multi_thread")]
async fn protocol_violation_closes_only_offending_connection() {
    let (one, _) = start(config(1, Security::Insecure)).await;
    let (two, _) = start(config(2, Security::Insecure)).await;
    set_addresses(&[(1, &one), (2, &two)]);
    let control = to(2, Class::Control);
    ask(&one, control, b"x").await.expect("answered");
    let dial = || async { TcpStream::connect(two.address()).await.expect("connects") };
    let hello = |from| {
        let to = 2;
        Hello { oldest: 1, newest: 1, class: Class::Control, cluster: CLUSTER, from, to }.encode()
    };
    let is_cut_off = |mut stream: TcpStream| async move {
        let mut rest = Vec::new();
        // A connection reset also counts as closed.
        let _ = tokio::time::timeout(LIMIT, stream.read_to_end(&mut rest)).await.expect("cut off");
    };
    // Each of these must close the connection: garbage instead of a hello, an oversized hello, and
    // silence.
    for bytes in [&b"GET / HTTP/1.1\r\n\r\n"[..], &[0xff; 64], &[4, 0, 0, 0, 1, 2, 3, 4], b""] {
        let mut stream = dial().await;
        stream.write_all(bytes).await.expect("sent");
        is_cut_off(stream).await;
    }
    // After a valid hello, each of these must close the connection: an oversized frame, an unknown
    // frame kind, data far beyond the stream's window, and silence.
    let mut beyond = bytes::BytesMut::new();
    Frame::Open { id: 1, service: ECHO.number(), body: Bytes::from_static(b"unread") }
        .encode(&mut beyond);
    for _ in 0..40 {
        Frame::Data { id: 1, body: vec![0; 64 << 10].into() }.encode(&mut beyond);
    }
    let unknown = [9, 0, 0, 0, 77, 0, 0, 0, 0, 0, 0, 0, 0];
    for bytes in [&[0xff; 16][..], &unknown, &beyond, b""] {
        let mut stream = dial().await;
        stream.write_all(&hello(9)).await.expect("sent");
        // The peer may close the connection before the write completes.
        let _ = stream.write_all(bytes).await;
        is_cut_off(stream).await;
    }
    // A hello that arrives byte by byte does not disturb other connections.
    let mut slow = dial().await;
    for byte in hello(8) {
        slow.write_all(&[byte]).await.expect("sent");
        slow.flush().await.expect("sent");
    }
    ask(&one, control, b"x").await.expect("undisturbed");
    assert!(two.connection_error(1, Class::Control).is_none());
}

#[tokio::test(flavor = "multi_thread")]
async fn handshake_rejection_reports_reason() {
    let authority = authority();
    let (store, _a) = authority.store(1);
    let (store_two, _b) = authority.store(2);
    let (two, _) = start(config(2, Security::Tls(store_two))).await;
    let reason = |network: Network| async move {
        network.set_address(2, two.address().to_string());
        match ask(&network, to(2, Class::Control), b"x").await {
            Err(CallError::Refused(Refusal::NotConnected { reason })) => (reason, two),
            other => panic!("{other:?}"),
        }
    };
    // A node of another cluster with the same CA.
    let mut foreign = config(1, Security::Tls(store.clone()));
    foreign.identity.cluster = [6; 16];
    let (told, two) = reason(start(foreign).await.0).await;
    assert!(told.contains("another cluster"), "{told}");
    let reason = |network: Network, two: Network| async move {
        network.set_address(2, two.address().to_string());
        match ask(&network, to(2, Class::Control), b"x").await {
            Err(CallError::Refused(Refusal::NotConnected { reason })) => reason,
            other => panic!("{other:?}"),
        }
    };
    // A node that claims id 3 with the certificate of node 1.
    let told = reason(start(config(3, Security::Tls(store.clone()))).await.0, two.clone()).await;
    assert!(told.contains("does not belong to node 3"), "{told}");
    // A certificate from another CA.
    let (other, _c) = self::authority().store(1);
    let told = reason(start(config(1, Security::Tls(other))).await.0, two.clone()).await;
    assert!(told.contains("certificate") || told.contains("UnknownIssuer"), "{told}");
    // A node without TLS is rejected.
    let told = reason(start(config(1, Security::Insecure)).await.0, two.clone()).await;
    assert!(told.contains("node 2"), "{told}");
    // A node that has no protocol version in common with its peer is rejected.
    let mut newer = config(1, Security::Tls(store));
    (newer.identity.oldest, newer.identity.newest) = (8, 9);
    let told = reason(start(newer).await.0, two).await;
    assert!(told.contains("versions 8 to 9"), "{told}");
}

#[tokio::test(flavor = "multi_thread")]
async fn revoked_certificate_blocks_both_directions_until_replaced() {
    let signer = authority();
    let ((store_one, _one_files), (store_two, two_files)) = (signer.store(1), signer.store(2));
    let (one, _) = start(config(1, Security::Tls(store_one.clone()))).await;
    let (two, _) = start(config(2, Security::Tls(store_two.clone()))).await;
    set_addresses(&[(1, &one), (2, &two)]);
    let directions = [(&one, 2), (&two, 1)];
    for (from, node) in directions {
        ask(from, to(node, Class::Control), b"x").await.expect("answered");
    }
    let file = two_files.path().join("node.crt");
    let revoked = crate::certificates::read_chain(&file).expect("readable").remove(0);
    store_one.set_revoked(move |certificate| certificate[..] == revoked[..]);
    for (from, node) in directions {
        ask(from, to(node, Class::Control), b"x").await.expect_err("the open connection ends");
        ask(from, to(node, Class::Reads), b"x").await.expect_err("a new one is refused");
    }
    signer.write(two_files.path(), 2);
    store_two.reload().expect("readable");
    for (from, node) in directions {
        ask(from, to(node, Class::Bulk), b"x").await.expect("the new certificate is accepted");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn ca_rotation_loses_no_request() {
    let old = authority();
    let new = authority();
    let ((store_one, one_files), (store_two, two_files)) = (old.store(1), old.store(2));
    let (one, _) = start(config(1, Security::Tls(store_one.clone()))).await;
    let (two, _) = start(config(2, Security::Tls(store_two.clone()))).await;
    set_addresses(&[(1, &one), (2, &two)]);
    let control = to(2, Class::Control);
    ask(&one, control, b"x").await.expect("answered");
    let (stop, asked) = (Arc::new(AtomicUsize::new(0)), Arc::new(AtomicUsize::new(0)));
    let asking = tokio::spawn({
        let (one, stop, asked) = (one.clone(), stop.clone(), asked.clone());
        async move {
            while stop.load(Ordering::SeqCst) == 0 {
                ask(&one, control, b"x").await.expect("never lost");
                asked.fetch_add(1, Ordering::SeqCst);
            }
        }
    });
    let more_requests = async || {
        let enough = asked.load(Ordering::SeqCst) + 200;
        until("more requests", || asking.is_finished() || asked.load(Ordering::SeqCst) > enough)
            .await;
    };
    let both = format!("{}{}", old.pem, new.pem);
    // Rotate the CA: trust both, replace the node certificates, then drop the old CA.
    for (files, store) in [(&one_files, &store_one), (&two_files, &store_two)] {
        std::fs::write(files.path().join("ca.crt"), &both).expect("written");
        store.reload().expect("readable");
    }
    for (files, store, node) in [(&one_files, &store_one, 1), (&two_files, &store_two, 2)] {
        new.write(files.path(), node);
        std::fs::write(files.path().join("ca.crt"), &both).expect("written");
        store.reload().expect("readable");
    }
    more_requests().await;
    for (files, store) in [(&one_files, &store_one), (&two_files, &store_two)] {
        std::fs::write(files.path().join("ca.crt"), &new.pem).expect("written");
        store.reload().expect("readable");
    }
    more_requests().await;
    stop.store(1, Ordering::SeqCst);
    asking.await.expect("no request was lost");
    ask(&one, to(2, Class::Reads), b"x").await.expect("a new connection");
    // A failed reload keeps the old certificates.
    std::fs::write(one_files.path().join("node.key"), "nonsense").expect("written");
    assert!(store_one.reload().is_err());
    ask(&one, to(2, Class::Bulk), b"x").await.expect("the old ones serve on");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 8)]
async fn repeated_certificate_reloads_lose_no_request() {
    let authority = authority();
    let ((store_one, _a), (store_two, _b)) = (authority.store(1), authority.store(2));
    let patient = |node, store| TransportConfig::new(CLUSTER, node, Security::Tls(store));
    let (one, _) = start(patient(1, store_one.clone())).await;
    let (two, _) = start(patient(2, store_two)).await;
    set_addresses(&[(1, &one), (2, &two)]);
    for request in 0..5_000 {
        if request % 20 == 0 {
            store_one.reload().expect("readable");
        }
        ask(&one, to(2, Class::Control), b"x").await.expect("never lost");
    }
}

#[tokio::test]
async fn plaintext_listener_requires_loopback() {
    let listener = TcpListener::bind("0.0.0.0:0").await.expect("a port");
    let refused = Network::start(config(1, Security::Insecure), listener, Services::default());
    assert_matches!(refused.err(), Some(crate::OpenError::NotLoopback { .. }));
}

/// A call that a node makes before it has joined can reach only the join service.
/// Checks: B1
#[tokio::test]
async fn joining_node_needs_a_valid_certificate_to_call_the_join_service() {
    let ours = authority();
    let (server, _files) = ours.store(4);
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let services = Services::default();
    services.register(ECHO, Arc::new(Echo::default()));
    let network = Network::start(config(4, Security::Tls(server)), listener, services.clone());
    let network = network.expect("starts");
    let address = network.address().to_string();
    let joining = |security| TransportConfig {
        handshake_timeout: Duration::from_secs(2),
        ..TransportConfig::new([0; 16], 7, security)
    };
    let (store, _files) = ours.store(7);
    let known = joining(Security::Tls(store));
    let who = Bytes::from_static(b"who");
    let nobody = crate::call_before_join(&known, &address, who.clone(), SECOND).await;
    assert!(nobody.expect_err("no join service is registered").reason.contains("no service 0"));
    services.register(ServiceId::Join, Arc::new(Echo::default()));
    let heard = crate::call_before_join(&known, &address, who.clone(), SECOND).await;
    assert_eq!(heard, Ok((4, Bytes::from_static(b"7"))));
    // The call must fail with a certificate from another CA, and also with a certificate that names
    // another node.
    let (store, _files) = authority().store(7);
    let foreign = joining(Security::Tls(store));
    let distrusted = crate::call_before_join(&foreign, &address, who.clone(), SECOND).await;
    let distrusted = distrusted.expect_err("another authority");
    assert!(distrusted.is_permanent && distrusted.reason.contains("the same CA"), "{distrusted:?}");
    let (store, _files) = ours.store(8);
    let posing =
        crate::call_before_join(&joining(Security::Tls(store)), &address, who, SECOND).await;
    assert!(posing.expect_err("the name does not fit").reason.contains("certificate"));
    network.close();
}

#[tokio::test]
async fn decommissioned_node_is_rejected_and_notified() {
    let (first, _) = start(config(1, Security::Insecure)).await;
    let second_config = config(2, Security::Insecure);
    let (second, _) = start(second_config.clone()).await;
    set_addresses(&[(1, &first), (2, &second)]);
    ask(&second, to(1, Class::Control), b"x").await.expect("heard");
    assert!(!*second.decommissioned().borrow());
    first.mark_decommissioned(2);
    let mut told = second.decommissioned();
    let told = tokio::time::timeout(LIMIT, told.wait_for(|told| *told));
    told.await.expect("in time").expect("told");
    until("the reason is known", || {
        let problem = second.connection_error(1, Class::Control);
        problem.is_some_and(|problem| problem.contains("taken out"))
    })
    .await;
    assert!(ask(&second, to(1, Class::Control), b"x").await.is_err());
    assert!(ask(&first, to(2, Class::Control), b"x").await.is_err(), "calls to it fail too");
    // `is_foreign` distinguishes a node of another cluster from one of the same cluster.
    let address = first.address().to_string();
    let foreign = TransportConfig::new([6; 16], 2, Security::Insecure);
    assert_eq!(crate::is_foreign(&foreign, &address).await, Some(true));
    assert_eq!(crate::is_foreign(&second_config, &address).await, Some(false));
    first.close();
    second.close();
}

#[tokio::test]
async fn rejoined_node_with_a_new_id_must_present_its_original_certificate() {
    let authority = authority();
    let [(first, _a), (second, _b), (third, _c)] = [1, 2, 3].map(|node| authority.store(node));
    let (member, _) = start(config(1, Security::Tls(first))).await;
    let address = member.address().to_string();
    let is_accepted = async |node: u64, store: &Arc<CertificateStore>| {
        let config = config(node, Security::Tls(store.clone()));
        crate::handshake::dial(&config, None, &address, 1, Class::Control).await.is_ok()
    };
    assert!(is_accepted(1_000_002, &second).await);
    assert!(!is_accepted(1_000_002, &third).await, "another node's certificate");
    member.set_address(1_000_002, address.clone());
    member.mark_decommissioned(2);
    assert!(!is_accepted(2, &second).await);
    assert!(is_accepted(1_000_002, &second).await);
    assert!(is_accepted(2_000_002, &second).await, "this member may lag behind");
    member.mark_decommissioned(1_000_002);
    assert!(!is_accepted(2_000_002, &second).await, "no member has the certificate");
    member.close();
}
