//! Builds, byte by byte, storage that has one key for each pair, and superseded versions in
//! `History`. Storage must read and collect that form, but does not write it.

use protocol::journal::Position;
use protocol::{JournalId, Timestamp};
use storage::engine::{Space, WriteBatch};
use storage::{Applied, KvEngine};

use super::Model;

const SUPERSEDED_GARBAGE: u8 = 0;
const TOMBSTONE_GARBAGE: u8 = 1;

fn history_key(key: &[u8], tau: u64) -> Vec<u8> {
    let escaped = key.iter().flat_map(|byte| if *byte == 0 { vec![0, 0xFF] } else { vec![*byte] });
    escaped.chain([0, 0]).chain((!tau).to_be_bytes()).collect()
}

/// Durably stores all versions of `model`, as of `watermark` and of `position` in journal 0.
pub fn store(engine: &dyn KvEngine, model: &Model, watermark: u64, position: u64) {
    let (mut batch, mut garbage) = (WriteBatch::new(), Vec::new());
    for (key, written) in &model.versions {
        let mut versions: Vec<(u64, Option<&[u8]>)> = Vec::new();
        for (tau, value) in written {
            versions.pop_if(|last| last.0 == *tau);
            if value.is_some() || versions.last().is_some_and(|last| last.1.is_some()) {
                versions.push((*tau, value.as_deref()));
            }
        }
        for (place, &(tau, value)) in versions.iter().enumerate() {
            let stored = [&[u8::from(value.is_none())], value.unwrap_or_default()].concat();
            match versions.get(place + 1) {
                Some(&(next, _)) => {
                    batch.put(Space::History, &history_key(key, tau), &[&stored]);
                    garbage.push((next, SUPERSEDED_GARBAGE, key, tau));
                }
                None => batch.put(Space::Latest, key, &[&tau.to_be_bytes(), &stored]),
            }
            garbage.extend(value.is_none().then_some((tau, TOMBSTONE_GARBAGE, key, tau)));
        }
    }
    for ((due, kind, key, tau), number) in garbage.into_iter().zip(0_u32..) {
        let place = [&due.to_be_bytes()[..], &number.to_be_bytes()].concat();
        let length = (key.len() as u32).to_be_bytes();
        batch.put(Space::Garbage, &place, &[&[kind], &tau.to_be_bytes(), &length, key]);
    }
    let positions = [(JournalId(0), Position(position))].into();
    let applied = Applied { watermark: Timestamp(watermark), positions, ..Applied::default() };
    batch.put(Space::Meta, b"applied", &[&applied.encode()]);
    engine.write(&batch).and_then(|()| engine.persist()).expect("stores");
}
