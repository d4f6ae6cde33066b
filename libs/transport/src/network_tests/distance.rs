//! Connections with a long round trip: growing windows, compression, and peers of protocol version 1.

use tokio::sync::mpsc::unbounded_channel;
use tokio::time::{Instant, sleep_until};

use super::*;
use crate::Io;
use crate::link::{Link, Timeouts};

const ROUND_TRIP: Duration = Duration::from_millis(100);

/// Copies bytes after a delay, and counts them.
async fn carry(
    mut from: impl tokio::io::AsyncRead + Unpin,
    mut to: impl tokio::io::AsyncWrite + Unpin,
    delay: Duration,
    count: Arc<AtomicUsize>,
) {
    let (sender, mut chunks) = unbounded_channel();
    let reading = async move {
        let mut chunk = vec![0; 64 << 10];
        while let Ok(length @ 1..) = from.read(&mut chunk).await {
            count.fetch_add(length, Ordering::SeqCst);
            sender.send((Instant::now() + delay, chunk[..length].to_vec())).expect("open");
        }
    };
    let writing = async move {
        while let Some((due, chunk)) = chunks.recv().await {
            sleep_until(due).await;
            to.write_all(&chunk).await.expect("open");
        }
    };
    tokio::join!(reading, writing);
}

/// Connects to an echo service, and returns the link and the number of bytes that it has sent.
async fn connect(version: u16, round_trip: Duration) -> (Arc<Link>, Arc<AtomicUsize>) {
    let (services, sent) = (Services::default(), Arc::new(AtomicUsize::new(0)));
    services.register(ECHO, Arc::new(Echo::default()));
    let timeouts = Timeouts::of(&TransportConfig::new(CLUSTER, 1, Security::Insecure));
    let [(dialer, here), (_, there)] = [true, false].map(|is_dialer| {
        let (caller, (near, far)) = (Caller { node: 1, version }, tokio::io::duplex(64 << 10));
        let link = Link::new(Class::Bulk, is_dialer, caller, services.clone(), timeouts);
        tokio::spawn(link.clone().run(Box::new(near) as Box<dyn Io>, Default::default()));
        (link, tokio::io::split(far))
    });
    tokio::spawn(carry(here.0, there.1, round_trip / 2, sent.clone()));
    tokio::spawn(carry(there.0, here.1, round_trip / 2, Arc::default()));
    tokio::time::sleep(SECOND).await;
    (dialer, sent)
}

/// Has 32 MiB echoed on a stream. Returns the time that this took, and the bytes that were sent.
async fn echo_stream(version: u16, round_trip: Duration) -> (Duration, usize) {
    let (link, sent) = connect(version, round_trip).await;
    let Stream { mut sender, mut receiver } =
        link.open(ECHO.number(), Bytes::new()).expect("opens");
    let message = |number: u8| Bytes::from(vec![number; 512 << 10]);
    let (began, sending) = (Instant::now(), async {
        for number in 0..64 {
            sender.send(message(number)).await.expect("open");
        }
    });
    let receiving = async {
        for number in 0..64 {
            assert!(receiver.next().await == Ok(Some(message(number))));
        }
    };
    tokio::join!(sending, receiving);
    (began.elapsed(), sent.load(Ordering::SeqCst))
}

#[tokio::test(start_paused = true)]
async fn distant_stream_is_compressed_and_not_limited_to_its_first_window() {
    let (elapsed, sent) = echo_stream(2, ROUND_TRIP).await;
    assert!(elapsed <= 6 * ROUND_TRIP && sent < 1 << 20, "{elapsed:?}, {sent}");
}

#[tokio::test(start_paused = true)]
async fn stream_is_not_compressed_within_a_region_or_for_an_old_peer() {
    let (_, sent) = echo_stream(2, Duration::from_millis(2)).await;
    assert!(sent > 32 << 20, "{sent}");
    let (elapsed, sent) = echo_stream(1, ROUND_TRIP).await;
    assert!(elapsed >= 30 * ROUND_TRIP && sent > 32 << 20, "{elapsed:?}, {sent}");
}

#[tokio::test(start_paused = true)]
async fn distant_requests_of_any_size_and_content_arrive_intact() {
    let (link, _) = connect(2, ROUND_TRIP).await;
    let byte = |at: u64| if at >> 18 & 1 == 0 { protocol::splitmix::nth(1, at) as u8 } else { 0 };
    let bodies =
        [0, 100, 5_000, 1 << 18, 1_500_000, 7].map(|size| Bytes::from_iter((0..size).map(byte)));
    let send = |body: &Bytes| link.send_request(ECHO.number(), body.clone(), LIMIT).expect("sent");
    for (request, body) in bodies.each_ref().map(send).into_iter().zip(&bodies) {
        assert!(request.answer(Instant::now()).await.as_ref() == Ok(body));
    }
}

#[tokio::test]
async fn handshake_with_a_peer_of_the_first_protocol_version_succeeds_both_ways() {
    let mut old = config(1, Security::Insecure);
    old.identity.newest = 1;
    let ((one, _), (two, _)) = (start(old).await, start(config(2, Security::Insecure)).await);
    set_addresses(&[(1, &one), (2, &two)]);
    ask(&one, to(2, Class::Bulk), b"x").await.expect("answered");
    ask(&two, to(1, Class::Bulk), b"x").await.expect("answered");
}
