//! Wire compatibility of join requests and replies, with their trailing fields.

use protocol::ClusterVersion;
use protocol::storage_shard::StorageShard;

use super::messages::{JoinRequest, Reply};
use crate::Role;
use crate::golden_tests::recoded;
use crate::golden_tests::released::{Checked, assert_unchanged};

fn request(golden: &str, value: &str) -> Checked {
    type Fields = (JoinRequest, Role, Vec<String>, StorageShard, ClusterVersion);
    recoded::<Fields>(golden, value, |sent| Ok(JoinRequest::decode(sent)?.encode().into()))
}

fn reply(golden: &str, value: &str) -> Checked {
    type Fields = (Reply, Vec<Vec<u8>>, (ClusterVersion, ClusterVersion));
    recoded::<Fields>(golden, value, |sent| Ok(Reply::decode(sent)?.encode().into()))
}

#[test]
fn join_messages_match_golden_bytes() {
    assert_unchanged("join", &[("request", request), ("reply", reply)]);
}
