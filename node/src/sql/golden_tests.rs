//! Wire compatibility of lock requests, requests between query processors, and console reports.

#[path = "../../../tests/golden/messages.rs"]
mod released;

use membership::wire;
use query_processor::peers;
use serde::Serialize;
use serde::de::DeserializeOwned;

use self::released::{Checked, assert_unchanged, compare, json};

/// The value encodes to the version byte and the golden bytes, and those decode without loss.
fn binary<T: Serialize + DeserializeOwned>(golden: &str, value: &str) -> Checked {
    let (sent, golden) = (wire::encode(&serde_json::from_str::<T>(value)?), format!("01{golden}"));
    compare(&sent, &golden)?;
    compare(&wire::encode(&wire::decode::<T>(&sent)?), &golden)
}

/// The golden bytes decode without loss. This is for a value that JSON cannot express, such as a map
/// whose keys are structures.
fn decoded<T: Serialize + DeserializeOwned>(golden: &str, _: &str) -> Checked {
    let golden = format!("01{golden}");
    let bytes = (0..golden.len()).step_by(2).map(|at| u8::from_str_radix(&golden[at..at + 2], 16));
    let sent = bytes.collect::<Result<Vec<u8>, _>>()?;
    compare(&wire::encode(&wire::decode::<T>(&sent)?), &golden)
}

#[test]
fn lock_peer_and_console_messages_match_golden_samples() {
    assert_unchanged(
        "node",
        &[
            ("lock-request", binary::<locks::Request>),
            ("lock-response", binary::<locks::Response>),
            ("peer-request", binary::<peers::Request>),
            ("peer-response", binary::<Option<peers::Response>>),
            ("peer-response-with-winners", decoded::<Option<peers::Response>>),
            ("console-report", json::<web_console::Report>),
        ],
    );
}
