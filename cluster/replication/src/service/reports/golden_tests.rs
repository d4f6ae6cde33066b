//! Wire compatibility of replication reports, and of the messages between clusters.

#[path = "../../../../../tests/golden/messages.rs"]
mod released;

use self::released::{Checked, assert_unchanged, compare, json};
use super::Report;
use crate::Result;
use crate::service::access::NodeRequest;
use crate::wire::{Description, Exchanged, Message, Request, Subscription};

fn message(golden: &str, value: &str) -> Checked {
    let bytes = postcard::to_vec(&serde_json::from_str::<Message>(value)?)?;
    compare(&bytes, golden)?;
    compare(&postcard::to_vec(&postcard::from_bytes::<Message>(&bytes)?)?, golden)
}

#[test]
fn replication_messages_match_golden_samples() {
    assert_unchanged(
        "replication",
        &[
            ("request", json::<Request>),
            ("description", json::<Result<Description>>),
            ("exchanged", json::<Result<Exchanged>>),
            ("subscription", json::<Subscription>),
            ("message", message),
            ("node-request", json::<NodeRequest>),
            ("report", json::<Report>),
        ],
    );
}
