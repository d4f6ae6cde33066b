//! Tests of [`Fleet`] with fake query processors.

use std::sync::atomic::Ordering;

use super::*;
use crate::service::tests::{Fake, factory};

fn fakes(created: &[Arc<Fake>]) -> Vec<usize> {
    created.iter().map(|one| one.sessions.load(Ordering::SeqCst)).collect()
}

/// The supervisor adds query processors as sessions arrive, but removes them only after a delay.
#[tokio::test(start_paused = true)]
async fn supervisor_scales_query_processors_with_the_session_count() {
    let (factory, created) = factory();
    let config = SupervisorConfig::default();
    let fleet = Fleet::start(factory, config, 1..=3).await.expect("nothing fails here");
    assert_eq!(fleet.views().len(), 1);
    created.lock()[0].sessions.store(65, Ordering::SeqCst);
    tokio::time::sleep(Duration::from_secs(3)).await;
    assert_eq!(fakes(&created.lock()), [65, 0], "one is enough for the next 63");
    let next = fleet.current();
    assert!(std::ptr::addr_eq(Arc::as_ptr(&next), Arc::as_ptr(&created.lock()[1])), "the emptiest");
    created.lock()[1].sessions.store(200, Ordering::SeqCst);
    tokio::time::sleep(Duration::from_secs(10)).await;
    assert_eq!(fleet.views().len(), 3, "no more than are allowed");
    created.lock()[1].sessions.store(5, Ordering::SeqCst);
    tokio::time::sleep(Duration::from_secs(50)).await;
    assert_eq!(fleet.views().len(), 3, "not at once");
    tokio::time::sleep(Duration::from_secs(20)).await;
    assert_eq!(fleet.views().len(), 2);
    assert!(created.lock()[2].drained.load(Ordering::SeqCst));
    assert!(created.lock()[2].retired.load(Ordering::SeqCst));
}

#[tokio::test(start_paused = true)]
async fn supervisor_replaces_only_the_crashed_query_processor() {
    let (factory, created) = factory();
    let config = SupervisorConfig::default();
    let fleet = Fleet::start(factory, config, 2..=2).await.expect("nothing fails here");
    created.lock()[0].sessions.store(1, Ordering::SeqCst);
    let broken = fleet.current();
    fleet.crashed(&broken);
    tokio::time::sleep(Duration::from_millis(100)).await;
    assert_eq!(created.lock().len(), 3);
    let drained: Vec<bool> =
        created.lock().iter().map(|one| one.drained.load(Ordering::SeqCst)).collect();
    assert_eq!(drained, [false, true, false]);
}

#[tokio::test(start_paused = true)]
async fn sessions_avoid_a_query_processor_that_has_exited() {
    let (factory, created) = factory();
    let config = SupervisorConfig::default();
    let fleet = Fleet::start(factory, config, 2..=2).await.expect("nothing fails here");
    let fake = |number: usize| Arc::clone(&created.lock()[number]);
    let exit = async |number| {
        fake(number).exit.notify_one();
        tokio::time::sleep(Duration::from_millis(10)).await;
    };
    fake(1).sessions.store(9, Ordering::SeqCst);
    // The second exit in a row delays the restart.
    exit(0).await;
    exit(2).await;
    assert!(fleet.can_serve());
    assert!(std::ptr::addr_eq(Arc::as_ptr(&fleet.current()), Arc::as_ptr(&fake(1))));
    exit(1).await;
    exit(3).await;
    assert!(!fleet.can_serve());
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert!(fleet.can_serve());
}
