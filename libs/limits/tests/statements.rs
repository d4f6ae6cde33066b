//! Tests of the stack, memory and cancellation checks, with the counting allocator installed.

use std::alloc::System;
use std::assert_matches;
use std::error::Error;
use std::hint::black_box;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use limits::{Account, Budget, CountingAllocator, Exceeded, Supervisor, ThreadKind};

#[global_allocator]
static ALLOCATOR: CountingAllocator<System> = CountingAllocator(System);

const MIB: usize = 1 << 20;

#[derive(Default)]
struct Session {
    cancelled: bool,
    unblocked: AtomicUsize,
}

impl Supervisor for Session {
    fn poll(&self) -> Result<(), Box<dyn Error + Send + Sync>> {
        if self.cancelled { Err("cancelled".into()) } else { Ok(()) }
    }

    fn unblock_thread(&self) {
        self.unblocked.fetch_add(1, Ordering::Relaxed);
    }
}

fn run<T>(session: Arc<Session>, work: impl FnOnce() -> T) -> Result<T, Exceeded> {
    Budget { statement_bytes: 8 * MIB, node_bytes: usize::MAX }.install();
    Account::new(session).enter(ThreadKind::Shared, || limits::catch(|| Ok(work())))
}

fn allocate(mebibytes: usize) -> Vec<u8> {
    black_box(vec![0; mebibytes * MIB])
}

#[test]
fn stack_check_turns_endless_recursion_into_an_error() {
    fn descend(depth: u64) -> u64 {
        limits::check();
        if depth == u64::MAX { 0 } else { black_box(descend(black_box(depth + 1))) }
    }
    assert_matches!(run(Arc::default(), || descend(0)), Err(Exceeded::Depth));
}

#[test]
fn endless_statement_can_be_cancelled_and_does_not_block_other_connections() {
    let session = Arc::new(Session { cancelled: true, ..Session::default() });
    let result = run(Arc::clone(&session), || (0..u64::MAX).for_each(|_| limits::check()));
    assert_matches!(result, Err(Exceeded::Interrupted(_)));
    assert_eq!(session.unblocked.load(Ordering::Relaxed), 1);
}

#[test]
fn unrelated_work_ignores_the_limits_and_the_cancellation_of_its_threads_statement() {
    let (session, mut kept) = (Arc::new(Session { cancelled: true, ..Session::default() }), None);
    let result = run(Arc::clone(&session), || {
        kept = Some(limits::unrelated(|| {
            let (memory, begun) = (allocate(10), std::time::Instant::now());
            while begun.elapsed().as_millis() < 100 {
                limits::check();
            }
            memory
        }));
        assert_eq!(session.unblocked.load(Ordering::Relaxed), 0);
        (0..u64::MAX).for_each(|_| limits::check());
    });
    assert!(kept.is_some() && matches!(result, Err(Exceeded::Interrupted(_))));
}

#[test]
fn statement_memory_is_summed_over_its_threads() {
    let result = run(Arc::default(), || {
        let _theirs = std::thread::spawn(limits::inherit(|| allocate(5))).join();
        let _ours = allocate(5);
        limits::check();
    });
    assert_matches!(result, Err(Exceeded::StatementMemory { .. }));
}

#[test]
fn statement_is_not_charged_for_memory_that_it_frees_or_hands_off() {
    let result = run(Arc::default(), || {
        drop(allocate(9));
        let _cached = limits::uncharged(|| allocate(9));
        let _committed = allocate(9);
        limits::release(9 * MIB);
        limits::reserve(7 * MIB);
    });
    assert!(result.is_ok());
    assert!(run(Arc::default(), || limits::reserve(9 * MIB)).is_err());
}

#[test]
fn panic_in_a_statement_is_not_converted_to_a_limit_error() {
    assert!(std::panic::catch_unwind(|| run(Arc::default(), || panic!("a defect"))).is_err());
    assert!(std::panic::catch_unwind(|| limits::check_depth(2, 1)).is_ok());
}
