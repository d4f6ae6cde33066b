//! Checks the values that the sessions have drawn.

use std::collections::BTreeMap;

use super::{Call, ERA, ORDERED, OUTDATED, REPEATED, Record, UNORDERED};
use crate::trace::Trace;

fn report(trace: &Trace, fault: &str, call: &Call, earlier: &Call) {
    let (node, other) = (call.node, earlier.node);
    trace.fault(format!(
        "{fault}: node {node} gets {} of sequence {} at {}, and node {other} had {} at {}",
        call.value, call.sequence, call.began, earlier.value, earlier.ended
    ));
}

pub(super) fn judge(record: &Record, trace: &Trace) {
    let mut drawn = BTreeMap::new();
    for call in &record.drawn {
        if let Some(earlier) = drawn.insert((call.sequence, call.value), call) {
            report(trace, REPEATED, call, earlier);
        }
    }
    // Order in real time needs clocks that keep their bounds.
    if record.has_true_clocks {
        record.drawn.iter().for_each(|call| check_era(record, call, trace));
        check_order(drawn.into_values().filter(|call| call.sequence == ORDERED).collect(), trace);
    }
}

/// A value must not be from an era that a `setval` had ended before the call.
fn check_era(record: &Record, call: &Call, trace: &Trace) {
    let era = call.value / ERA;
    let era_began = match record.set.iter().find(|set| set.value / ERA == era) {
        Some(set) => set.ended,
        None if era == 0 => 0,
        // Its `setval` has timed out, and may have committed at any time.
        None => return,
    };
    let ends_era = |set: &&Call| {
        set.sequence == call.sequence && era_began < set.began && set.ended < call.began
    };
    if let Some(set) = record.set.iter().find(ends_era) {
        report(trace, OUTDATED, call, set);
    }
}

/// No higher value of the same era may have been returned before a call began. `calls` ascend by value.
fn check_order(calls: Vec<&Call>, trace: &Trace) {
    for era in calls.chunk_by(|one, next| one.value / ERA == next.value / ERA) {
        let mut first_higher: Option<&Call> = None;
        for &call in era.iter().rev() {
            match first_higher {
                Some(higher) if higher.ended < call.began => report(trace, UNORDERED, call, higher),
                Some(higher) if higher.ended <= call.ended => {}
                Some(_) | None => first_higher = Some(call),
            }
        }
    }
}
