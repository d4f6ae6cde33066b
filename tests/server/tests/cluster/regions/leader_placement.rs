//! Where distance puts the leaders.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tests::regions::Regions;
use tests::wait::poll;
use tests::{Options, forming};

/// No region makes most of the commits.
#[test]
fn leaders_leave_a_region_that_is_far_from_the_clients() {
    let regions =
        Regions::start(&["far", "east", "west"], &forming::stall_tolerant(Options::default()));
    regions.session(0, "optimistic").run("create table log (n int)");
    assert_eq!(forming::leaders(&regions.nodes[0]), [1; 4]);
    for (one, other, millis) in [(0, 1, 100), (0, 2, 100), (1, 2, 5)] {
        regions.network.links.set_base_latency(one, other, Duration::from_millis(millis));
    }
    let is_over = AtomicBool::new(false);
    let moved = std::thread::scope(|threads| {
        for node in [1, 2] {
            let (mut session, is_over) = (regions.session(node, "optimistic"), &is_over);
            threads.spawn(move || {
                while !is_over.load(Ordering::Relaxed) {
                    session.run("insert into log values (1)");
                }
            });
        }
        let is_near =
            || [[2; 4], [3; 4]].iter().any(|near| forming::leaders(&regions.nodes[1]) == near);
        let moved = poll(forming::PLACED_LIMIT, || is_near().then_some(()));
        is_over.store(true, Ordering::Relaxed);
        moved
    });
    assert!(moved.is_some(), "{:#}", forming::status(&regions.nodes[1]));
}
