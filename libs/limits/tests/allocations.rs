//! Tests the allocation counter. The counter is process-wide, so this file has only one test.

use std::alloc::System;
use std::hint::black_box;

use limits::{CountingAllocator, allocations};

#[global_allocator]
static ALLOCATOR: CountingAllocator<System> = CountingAllocator(System);

fn allocate_and_free(times: u64) {
    (0..times).for_each(|number| drop(black_box(Box::new(number))));
}

#[test]
fn allocations_are_published_in_batches_and_when_a_thread_exits() {
    let before = allocations();
    allocate_and_free(100_000);
    let counted = allocations() - before;
    assert!((98_000..103_000).contains(&counted), "{counted}");

    let before = allocations();
    assert!(std::thread::spawn(|| allocate_and_free(500)).join().is_ok());
    assert!(allocations() - before >= 500);
}
