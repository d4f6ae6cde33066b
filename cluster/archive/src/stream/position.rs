//! A position in the commit stream, and its JSON and postcard encodings.

use std::collections::BTreeMap;

use protocol::{JournalId, Timestamp, TransactionId};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use xxhash_rust::xxh3::Xxh3;

use super::Positions;

/// The *head* of each journal: the timestamp of its last commit up to some point in time, or zero
/// if it has no such commit.
///
/// Comparing heads detects a data directory that was rolled back to an older copy. Such a rollback
/// only removes the end of a journal, and the commits after the rollback get different timestamps
/// from the removed ones. Equal heads therefore mean equal sets of commits. A stored position may
/// have no heads; the map is then empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct JournalHeads(BTreeMap<JournalId, Timestamp>);

impl JournalHeads {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn get(&self, journal: JournalId) -> Option<Timestamp> {
        self.0.get(&journal).copied()
    }

    /// Records `tau_commit` as the timestamp of the journal's last commit (its head). Does nothing
    /// if heads are not recorded.
    pub fn advance(&mut self, journal: JournalId, tau_commit: Timestamp) {
        if let Some(head) = self.0.get_mut(&journal) {
            *head = tau_commit;
        }
    }

    /// A hash of the journals' last commit timestamps, computed the same way in every release.
    /// `None` if those timestamps are not recorded.
    pub fn digest(&self) -> Option<u64> {
        let mut hasher = Xxh3::new();
        self.0.values().for_each(|head| hasher.update(&head.0.to_le_bytes()));
        (!self.is_empty()).then(|| hasher.digest())
    }
}

impl FromIterator<(JournalId, Timestamp)> for JournalHeads {
    fn from_iter<I: IntoIterator<Item = (JournalId, Timestamp)>>(heads: I) -> JournalHeads {
        JournalHeads(heads.into_iter().collect())
    }
}

/// A consistent cut of the commit stream across all journals. It identifies the same commits on
/// every node of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct StreamPosition {
    pub watermark: Timestamp,
    /// The position in each journal after which reading continues. All commits in the entries up to
    /// that position are at or before `watermark`.
    pub positions: Positions,
    /// The last commit that the stream's reader (the archive or a standby) has received.
    pub last_commit: Option<(TransactionId, Timestamp)>,
    /// The timestamp of each journal's last commit as of `watermark`. These timestamps reveal a
    /// position that comes from a diverged copy of the cluster; see [`crate::history`].
    pub heads: JournalHeads,
}

#[derive(Serialize, Deserialize)]
struct JsonPosition {
    watermark: Timestamp,
    positions: Positions,
    last_commit: Option<(TransactionId, Timestamp)>,
    #[serde(default, skip_serializing_if = "JournalHeads::is_empty")]
    heads: JournalHeads,
}

/// The last field of a `StreamPosition` in its postcard encoding. The first two variants encode
/// exactly like an `Option` of the last commit. The third variant adds the timestamp of each
/// journal's last commit (its head). The heads cannot be an optional extra field at the end,
/// because a position is embedded in other serialized types, where more data follows it.
#[derive(Serialize, Deserialize)]
enum PostcardCommits {
    None,
    LastCommit((TransactionId, Timestamp)),
    WithHeads(Option<(TransactionId, Timestamp)>, JournalHeads),
}

impl Serialize for StreamPosition {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let StreamPosition { watermark, positions, last_commit, heads } = self.clone();
        if serializer.is_human_readable() {
            return JsonPosition { watermark, positions, last_commit, heads }.serialize(serializer);
        }
        let commits = match heads.is_empty() {
            true => last_commit.map_or(PostcardCommits::None, PostcardCommits::LastCommit),
            false => PostcardCommits::WithHeads(last_commit, heads),
        };
        (watermark, positions, commits).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for StreamPosition {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<StreamPosition, D::Error> {
        if deserializer.is_human_readable() {
            let JsonPosition { watermark, positions, last_commit, heads } =
                JsonPosition::deserialize(deserializer)?;
            return Ok(StreamPosition { watermark, positions, last_commit, heads });
        }
        let (watermark, positions, commits) = Deserialize::deserialize(deserializer)?;
        let (last_commit, heads) = match commits {
            PostcardCommits::None => (None, JournalHeads::default()),
            PostcardCommits::LastCommit(commit) => (Some(commit), JournalHeads::default()),
            PostcardCommits::WithHeads(last_commit, heads) => (last_commit, heads),
        };
        Ok(StreamPosition { watermark, positions, last_commit, heads })
    }
}

#[cfg(test)]
mod tests {
    use protocol::journal::Position;

    use super::*;

    #[derive(Serialize)]
    struct Version2 {
        watermark: Timestamp,
        positions: Positions,
        last_commit: Option<(TransactionId, Timestamp)>,
    }

    fn samples(heads: &JournalHeads) -> [StreamPosition; 2] {
        let commit = (TransactionId(uuid::Uuid::from_u128(7)), Timestamp(300));
        [None, Some(commit)].map(|last_commit| StreamPosition {
            watermark: Timestamp(400),
            positions: [(JournalId(0), Position(5)), (JournalId(1), Position(6))].into(),
            last_commit,
            heads: heads.clone(),
        })
    }

    /// This holds for a position that has no per-journal timestamps of the last commit.
    #[test]
    fn stream_position_encoding_is_compatible_with_cluster_version_2() {
        for position in samples(&JournalHeads::default()) {
            let StreamPosition { watermark, positions, last_commit, .. } = position.clone();
            let old = Version2 { watermark, positions, last_commit };
            assert_eq!(postcard::to_vec(&position), postcard::to_vec(&old));
            assert_eq!(serde_json::to_vec(&position).unwrap(), serde_json::to_vec(&old).unwrap());
        }
    }

    #[test]
    fn stream_position_round_trips_with_and_without_last_commit_timestamps() {
        let heads = [(JournalId(0), Timestamp(300)), (JournalId(1), Timestamp::ZERO)];
        for heads in [JournalHeads::default(), JournalHeads::from_iter(heads)] {
            let sent = samples(&heads);
            let binary = postcard::to_vec(&sent).unwrap();
            assert_eq!(postcard::from_bytes::<[StreamPosition; 2]>(&binary).unwrap(), sent);
            let json = serde_json::to_vec(&sent).unwrap();
            assert_eq!(serde_json::from_slice::<[StreamPosition; 2]>(&json).unwrap(), sent);
        }
    }
}
