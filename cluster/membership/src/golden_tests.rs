//! Wire compatibility of the messages between nodes.
//!
//! Each line of `golden/messages-1.txt` holds a kind, the encoded bytes and the value as JSON. Postcard is positional, so moving
//! a field or variant, here or in openraft, silently changes the encoding. Lines may be added but never changed.

use adjudicator::elsewhere::{Answer, Question};
use journal::group::early::Synced;
use journal::{GroupRequest, GroupResponse};
use protocol::adjudication::{PromiseAhead, ShardMessage};
use protocol::journal::JournalEntry;
use protocol::paging::FarReadError;
use serde::Serialize;
use serde::de::DeserializeOwned;
use storage::scattered::{Found, Wanted};

use crate::{
    ClusterSettings, NodeState, Role, clocks, cluster_version, heartbeat, join, recovery,
    stale_data_check,
};

fn bytes<T: Serialize + DeserializeOwned>(
    meaning: &str,
) -> Result<String, Box<dyn std::error::Error>> {
    let bytes = postcard::to_stdvec(&serde_json::from_str::<T>(meaning)?)?;
    assert_eq!(postcard::to_stdvec(&postcard::from_bytes::<T>(&bytes)?)?, bytes, "{meaning}");
    Ok(bytes.iter().map(|byte| format!("{byte:02x}")).collect())
}

#[test]
fn messages_have_the_bytes_that_they_always_had() {
    let mut changed = Vec::new();
    for line in include_str!("../golden/messages-1.txt").lines() {
        let [kind, golden, meaning] = line.splitn(3, ' ').collect::<Vec<_>>()[..] else {
            panic!("not three words: {line}")
        };
        let encode = match kind {
            "shard" => bytes::<ShardMessage>,
            "question" => bytes::<Question>,
            "answer" => bytes::<Answer>,
            "handover" => bytes::<adjudicator::handover::Handover>,
            "promise-ahead" => bytes::<PromiseAhead>,
            "entry" => bytes::<JournalEntry>,
            "group-request" => bytes::<GroupRequest>,
            "group-response" => bytes::<GroupResponse>,
            "synced" => bytes::<Synced>,
            "application" => bytes::<join::JoinRequest>,
            "welcome" => bytes::<join::JoinResponse>,
            "roles" => bytes::<(Vec<Role>, Vec<NodeState>)>,
            "settings" => bytes::<ClusterSettings>,
            "pulse" => bytes::<heartbeat::Heartbeat>,
            "clock-report" => bytes::<clocks::Report>,
            "version-requests" => bytes::<Vec<cluster_version::Request>>,
            "node-version" => bytes::<cluster_version::NodeVersion>,
            "confirmed" => bytes::<stale_data_check::Acknowledged>,
            "recovery" => bytes::<recovery::Phase>,
            "wanted" => bytes::<Wanted>,
            "found" => bytes::<Result<Found, FarReadError>>,
            _ => panic!("no such kind: {kind}"),
        };
        let now = encode(meaning).unwrap_or_else(|error| format!("({error})"));
        if now != golden {
            changed.push(format!("{kind} {now} {meaning}"));
        }
    }
    assert!(changed.is_empty(), "these are now:\n{}", changed.join("\n"));
}
