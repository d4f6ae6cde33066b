//! Scripted cases of the model test of moves, which random steps seldom reach.

use std::panic::catch_unwind;

use protocol::slots::SlotSet;

use super::{Coverage, World};
use crate::Storage;
use crate::moves::Mutation;

/// The seed varies only the rows and the engines.
const SEEDS: u64 = 3;

/// Copies every slot that `receiver` is ready to gain.
fn copy_all(donor: &Storage, receiver: &Storage) {
    while let Some(request) = receiver.request_page(SlotSet::ALL, 4_000) {
        let page = donor.read_page(&request).expect("the donor has all slots");
        receiver.store_page(&request, page).expect("stored");
    }
}

/// A replica wants its slots back while it deletes their rows. The rest of that deletion must not
/// remove what it copies.
fn want_slots_during_their_deletion(seed: u64) {
    let mut coverage = Coverage::default();
    let mut world = World::new(seed, &mut coverage);
    let donor = world.nodes[0].storage.clone();
    let receiver = world.nodes[1].storage.clone();
    for _ in 0..20 {
        let history = &mut world.shared.lock().history;
        history.commit(&mut world.random);
        history.deliver(&donor, 1);
        history.deliver(&receiver, 1);
    }
    world.nodes[1].wanted = SlotSet::ALL;
    receiver.set_slots(SlotSet::ALL).expect("written");
    copy_all(&donor, &receiver);

    receiver.set_slots(SlotSet::NONE).expect("written");
    receiver.delete_dropped(1).expect("deletes");
    receiver.set_slots(SlotSet::ALL).expect("written");
    copy_all(&donor, &receiver);
    receiver.delete_dropped(1 << 20).expect("deletes");
    world.finish();
}

#[test]
fn slot_is_gained_only_after_its_old_rows_are_deleted() {
    for seed in 0..SEEDS {
        want_slots_during_their_deletion(seed);
        Mutation::inject(Some(Mutation::GainsBeforeDeletion));
        let is_caught = catch_unwind(|| want_slots_during_their_deletion(seed)).is_err();
        Mutation::inject(None);
        assert!(is_caught, "seed {seed}");
    }
}
