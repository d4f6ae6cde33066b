//! Connections with little bandwidth: timeouts follow the progress of long frames.

use std::sync::atomic::AtomicBool;

use futures::FutureExt;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::{Instant, sleep};

use super::*;
use crate::config::OUTBOX_BYTES_MAX;
use crate::link::{Link, Timeouts};

const TIMEOUT: Duration = Duration::from_secs(1);
/// A link carries this much in a tenth of a second.
const CHUNK_BYTES: usize = 64 << 10;
/// Like a socket's buffers, this hides from the sender how far its data has come.
const BUFFER_BYTES: usize = 4 << 20;

async fn carry(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    is_cut: Arc<AtomicBool>,
) {
    let mut chunk = vec![0; CHUNK_BYTES];
    while let Ok(length @ 1..) = from.read(&mut chunk).await {
        sleep(Duration::from_millis(100).mul_f64(length as f64 / CHUNK_BYTES as f64)).await;
        if !is_cut.load(Ordering::SeqCst) && to.write_all(&chunk[..length]).await.is_err() {
            return;
        }
    }
}

/// Connects to an echo service without compression. Returns the link, and a switch that cuts it silently.
fn connect(class: Class) -> (Arc<Link>, Arc<AtomicBool>) {
    let (services, is_cut) = (Services::default(), Arc::new(AtomicBool::new(false)));
    services.register(ECHO, Arc::new(Echo::default()));
    let timeouts = Timeouts::of(&TransportConfig::new(CLUSTER, 1, Security::Insecure));
    let [(dialer, here), (_, there)] = [true, false].map(|is_dialer| {
        let (caller, (near, far)) =
            (Caller { node: 1, version: 1 }, tokio::io::duplex(BUFFER_BYTES));
        let link = Link::new(class, is_dialer, caller, services.clone(), timeouts);
        tokio::spawn(link.clone().run(near, Default::default()));
        (link, tokio::io::split(far))
    });
    tokio::spawn(carry(here.0, there.1, is_cut.clone()));
    tokio::spawn(carry(there.0, here.1, is_cut.clone()));
    (dialer, is_cut)
}

async fn call(link: &Arc<Link>, body: impl Into<Bytes>) -> Result<usize, CallError> {
    let request = link.send_request(ECHO.number(), body.into(), TIMEOUT)?;
    Ok(request.answer(Instant::now()).await?.len())
}

#[tokio::test(start_paused = true)]
async fn request_outlasts_its_timeout_while_it_or_its_response_is_moving() {
    let (link, _) = connect(Class::Reads);
    let watching = async {
        // The request takes 3.2 s, and so does its response.
        for _ in 0..6 {
            sleep(TIMEOUT).await;
            assert!(link.is_moving());
        }
    };
    let (long, behind, ()) =
        tokio::join!(call(&link, vec![0; 2 << 20]), call(&link, "x"), watching);
    assert_eq!((long, behind), (Ok(2 << 20), Ok(1)));
    assert!(link.is_saturated());
    link.ping();
    sleep(TIMEOUT / 2).await;
    assert!(!link.is_moving(), "the answer to a ping is no progress");
    sleep(TIMEOUT).await;
    assert_eq!(call(&link, "x").await, Ok(1));
    assert!(!link.is_saturated());
}

#[tokio::test(start_paused = true)]
async fn request_times_out_when_its_connection_stops_moving() {
    let ((link, is_cut), begun) = (connect(Class::Bulk), Instant::now());
    let cutting = async {
        sleep(2 * TIMEOUT).await;
        is_cut.store(true, Ordering::SeqCst);
    };
    let (answer, ()) = tokio::join!(call(&link, vec![0; 2 << 20]), cutting);
    assert!(matches!(answer, Err(CallError::Unknown { .. })), "{answer:?}");
    assert!((2 * TIMEOUT..=3 * TIMEOUT).contains(&begun.elapsed()), "the clock is simulated");
    assert!(!link.is_moving());
}

#[tokio::test(start_paused = true)]
async fn stuck_service_and_control_request_get_no_more_time() {
    let (link, _) = connect(Class::Bulk);
    let stuck = call(&link, "hang").map(|answer| (answer.is_err(), link.is_moving()));
    assert_eq!(tokio::join!(stuck, call(&link, vec![0; 2 << 20])).0, (true, true));
    let (link, _) = connect(Class::Control);
    assert!(matches!(call(&link, vec![0; 900 << 10]).await, Err(CallError::Unknown { .. })));
}

#[tokio::test(start_paused = true)]
async fn bulk_request_waits_for_room_in_the_outbox_and_others_are_refused() {
    let half = Bytes::from(vec![0; OUTBOX_BYTES_MAX / 2]);
    for (class, last) in
        [(Class::Bulk, Ok(half.len())), (Class::Journal, Err(Refusal::Overloaded.into()))]
    {
        let (link, _) = connect(class);
        let answers = futures::future::join_all((0..3).map(|_| call(&link, half.clone()))).await;
        assert_eq!(answers, [Ok(half.len()), Ok(half.len()), last]);
    }
}
