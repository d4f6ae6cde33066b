//! Wire compatibility of the messages between nodes.
//!
//! Each line of `golden/messages-1.txt` holds a kind, the encoded bytes and the value as JSON.
//! Postcard is positional, so moving a field or variant, here or in openraft, silently changes the
//! encoding. Lines may be added but never changed. The samples of later releases are in
//! `tests/golden`.

#[path = "../../../tests/golden/messages.rs"]
pub(crate) mod released;

use std::collections::BTreeSet;

use adjudicator::handover::Handover;
use adjudicator::remote::{ShardRequest, ShardResponse};
use journal::group::early_commit::Synced;
use journal::{GroupRequest, GroupResponse};
use protocol::adjudication::{PushedClosedTimestamp, ShardMessage};
use protocol::journal::JournalEntry;
use protocol::paging::RemoteReadError;
use protocol::{ShardId, Timestamp};
use serde::Serialize;
use serde::de::DeserializeOwned;
use storage::moves::{PageRequest, SlotPage};
use storage::repair::{RangePart, RangeRequest};
use storage::scattered::{ReplicaRequest, ReplicaResponse};

use self::released::{Checked, assert_unchanged, compare};
use crate::health::heartbeat::{Heartbeat, Progress};
use crate::health::slowness::Delays;
use crate::health::{log_reports, lost_commits, recovery, stale_data_check};
use crate::member::clocks;
use crate::member::cluster_version;
use crate::placement::placer::{Load, SlotSizes, Space};
use crate::placement::replicas::distances::Measurements;
use crate::transfer::join;
use crate::{ClusterSettings, NodeState, Role};

/// The value encodes to the golden bytes, and those bytes decode without loss.
pub fn binary<T: Serialize + DeserializeOwned>(golden: &str, value: &str) -> Checked {
    let bytes = postcard::to_vec(&serde_json::from_str::<T>(value)?)?;
    compare(&bytes, golden)?;
    compare(&postcard::to_vec(&postcard::from_bytes::<T>(&bytes)?)?, golden)
}

/// For a message with its own codec, which writes the version byte 1 and then the fields `T`.
/// `recode` decodes a message and encodes it again.
pub fn recoded<T: Serialize + DeserializeOwned>(
    golden: &str,
    value: &str,
    recode: fn(&[u8]) -> Result<Vec<u8>, String>,
) -> Checked {
    binary::<T>(golden, value)?;
    let sent = postcard::serialize_with_flavor(&serde_json::from_str::<T>(value)?, vec![1])?;
    compare(&recode(&sent)?, &format!("01{golden}"))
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
        let check = match kind {
            "shard" => binary::<ShardMessage>,
            "question" => binary::<ShardRequest>,
            "answer" => binary::<ShardResponse>,
            "handover" => binary::<Handover>,
            "promise-ahead" => binary::<PushedClosedTimestamp>,
            "entry" => binary::<JournalEntry>,
            "group-request" => binary::<GroupRequest>,
            "group-response" => binary::<GroupResponse>,
            "synced" => binary::<Synced>,
            "application" => binary::<join::JoinRequest>,
            "welcome" => binary::<join::JoinResponse>,
            "roles" => binary::<(Vec<Role>, Vec<NodeState>)>,
            "settings" => binary::<ClusterSettings>,
            "pulse" => binary::<Heartbeat>,
            "clock-report" => binary::<clocks::Report>,
            "version-requests" => binary::<Vec<cluster_version::Request>>,
            "node-version" => binary::<cluster_version::NodeVersion>,
            "confirmed" => binary::<stale_data_check::Acknowledged>,
            "recovery" => binary::<recovery::Phase>,
            "wanted" => binary::<ReplicaRequest>,
            "found" => binary::<Result<ReplicaResponse, RemoteReadError>>,
            _ => panic!("no such kind: {kind}"),
        };
        let checked = check(golden, &with_current_names(kind, meaning));
        changed.extend(checked.err().map(|error| format!("{line}\n  {error}")));
    }
    assert!(changed.is_empty(), "changed messages:\n{}", changed.join("\n"));
}

#[test]
fn messages_of_later_releases_match_golden_bytes() {
    type WithLoad = (Heartbeat, Option<Progress>, Option<Space>, Option<Load>);
    assert_unchanged(
        "cluster",
        &[
            ("shard-request", binary::<ShardRequest>),
            ("shard-response", binary::<ShardResponse>),
            ("entry", binary::<JournalEntry>),
            ("handover", binary::<(ShardId, Handover)>),
            ("heartbeat", binary::<(Heartbeat, Option<Progress>, Option<Space>)>),
            ("heartbeat-with-load", binary::<WithLoad>),
            ("heartbeat-with-sizes", binary::<(WithLoad, Option<SlotSizes>)>),
            (
                "heartbeat-with-measurements",
                binary::<(WithLoad, Option<SlotSizes>, Option<Measurements>)>,
            ),
            (
                "heartbeat-with-delays",
                binary::<(WithLoad, Option<SlotSizes>, Option<Measurements>, Option<Delays>)>,
            ),
            (
                "heartbeat-with-last-commit",
                binary::<(
                    WithLoad,
                    Option<SlotSizes>,
                    Option<Measurements>,
                    Option<Delays>,
                    Option<Timestamp>,
                )>,
            ),
            ("clock-report", binary::<clocks::Report>),
            ("clock-probe", binary::<(bool, Option<clocks::ClockId>)>),
            ("clock-references", binary::<clocks::ReferenceReport>),
            ("version-request", binary::<cluster_version::Request>),
            ("node-version", binary::<cluster_version::NodeVersion>),
            ("acknowledged", binary::<Vec<stale_data_check::Acknowledged>>),
            ("synced-indexes", binary::<log_reports::SyncedIndexes>),
            ("peer-entries", binary::<stale_data_check::PeerEntries>),
            ("log-report", binary::<(log_reports::SyncedIndexes, log_reports::LogReport)>),
            ("lost-commits", binary::<lost_commits::HasLostCommits>),
            ("recovery", binary::<(recovery::Phase, BTreeSet<u64>)>),
            ("read-request", binary::<(Timestamp, ReplicaRequest)>),
            ("read-response", binary::<Result<ReplicaResponse, RemoteReadError>>),
            ("page-request", binary::<PageRequest>),
            ("page", binary::<Result<SlotPage, RemoteReadError>>),
            ("page-with-history", binary::<(Result<SlotPage, RemoteReadError>, Option<Timestamp>)>),
            ("table-horizons", binary::<storage::TableHorizons>),
            ("repair-request", binary::<RangeRequest>),
            ("repair-response", binary::<Result<RangePart, RemoteReadError>>),
            ("group-request", binary::<GroupRequest>),
            ("group-response", binary::<GroupResponse>),
            ("synced-with-listeners", binary::<(Synced, Vec<u64>)>),
        ],
    );
}
