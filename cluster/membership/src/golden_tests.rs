//! Wire compatibility of the messages between nodes.
//!
//! Postcard is positional, so moving a field or variant, here or in openraft, silently changes the
//! encoding. The samples are in `tests/golden`.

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

#[test]
fn message_encodings_match_golden_bytes() {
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
            ("shard-message", binary::<ShardMessage>),
            ("handover-state", binary::<Handover>),
            ("pushed-closed-timestamp", binary::<PushedClosedTimestamp>),
            ("synced", binary::<Synced>),
            ("join-request-fields", binary::<join::JoinRequest>),
            ("join-response-fields", binary::<join::JoinResponse>),
            ("roles", binary::<(Vec<Role>, Vec<NodeState>)>),
            ("settings", binary::<ClusterSettings>),
            ("heartbeat-clock", binary::<Heartbeat>),
            ("version-requests", binary::<Vec<cluster_version::Request>>),
            ("acknowledged-journal", binary::<stale_data_check::Acknowledged>),
            ("recovery-phase", binary::<recovery::Phase>),
            ("replica-request", binary::<ReplicaRequest>),
            ("synced-with-listeners", binary::<(Synced, Vec<u64>)>),
        ],
    );
}
