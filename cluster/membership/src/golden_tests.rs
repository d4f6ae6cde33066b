//! Wire compatibility of the messages between nodes.
//!
//! Each line of `golden/messages-1.txt` holds a kind, the encoded bytes and the value as JSON.
//! Postcard is positional, so moving a field or variant, here or in openraft, silently changes the
//! encoding. Lines may be added but never changed.

use adjudicator::remote::{ShardRequest, ShardResponse};
use journal::group::early_commit::Synced;
use journal::{GroupRequest, GroupResponse};
use protocol::adjudication::{PushedClosedTimestamp, ShardMessage};
use protocol::journal::JournalEntry;
use protocol::paging::RemoteReadError;
use serde::Serialize;
use serde::de::DeserializeOwned;
use storage::scattered::{ReplicaRequest, ReplicaResponse};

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

/// Fields and variants that were renamed after the golden file was written. Each entry holds the
/// kind of message, the name in the file and the current name. Names are not part of the binary
/// encoding.
const RENAMED: &[(&str, &str, &str)] = &[
    ("shard", "additions", "row_deltas"),
    ("shard", "leader", "deciding_shard"),
    ("shard", "lead", "deciding_part"),
    ("shard", "GoAhead", "Decision"),
    ("shard", "Abandoned", "Aborted"),
    ("entry", "additions", "row_deltas"),
    ("question", "Bump", "CloseTimestamp"),
    ("question", "Standing", "State"),
    ("answer", "ElsewhereBy", "OtherShardDecides"),
    ("answer", "leader", "deciding_shard"),
    ("answer", "Promise", "ClosedTimestamp"),
    ("answer", "Standing", "State"),
    ("answer", "NotOwner", "NotLeader"),
    ("handover", "bar", "highest_used"),
    ("promise-ahead", "promise", "closed"),
    ("promise-ahead", "over", "in_flight_up_to"),
];

fn with_current_names(kind: &str, json: &str) -> String {
    let renamed = RENAMED.iter().filter(|(of_kind, ..)| *of_kind == kind);
    renamed.fold(json.to_owned(), |json, (_, old, new)| {
        json.replace(&format!("\"{old}\""), &format!("\"{new}\""))
    })
}

#[test]
fn message_encodings_match_golden_bytes() {
    let mut changed = Vec::new();
    for line in include_str!("../golden/messages-1.txt").lines() {
        let [kind, golden, meaning] = line.splitn(3, ' ').collect::<Vec<_>>()[..] else {
            panic!("not three words: {line}")
        };
        let encode = match kind {
            "shard" => bytes::<ShardMessage>,
            "question" => bytes::<ShardRequest>,
            "answer" => bytes::<ShardResponse>,
            "handover" => bytes::<adjudicator::handover::Handover>,
            "promise-ahead" => bytes::<PushedClosedTimestamp>,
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
            "wanted" => bytes::<ReplicaRequest>,
            "found" => bytes::<Result<ReplicaResponse, RemoteReadError>>,
            _ => panic!("no such kind: {kind}"),
        };
        let now =
            encode(&with_current_names(kind, meaning)).unwrap_or_else(|error| format!("({error})"));
        if now != golden {
            changed.push(format!("{kind} {now} {meaning}"));
        }
    }
    assert!(changed.is_empty(), "these are now:\n{}", changed.join("\n"));
}
