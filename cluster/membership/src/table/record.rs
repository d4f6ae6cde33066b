//! Rows of the membership table: one per node, and one for the cluster settings.
//!
//! ```text
//! node       version │ id, addresses, locality, binary version │ from version 2: role, state │ tags │ storage shard │ ephemeral │ slots │ largest commit
//! settings   version │ voters per journal, leader regions │ placement mode, preferred voters │ division │ slot weights │ lost commits
//! ```
//!
//! A full member without tags, slots or a commit limit is written in version 1. A row may end before
//! any of its later parts, which then have their defaults.

use std::collections::BTreeSet;

use bytes::Bytes;
use protocol::key::{NODE_TABLE, PRIMARY_INDEX, SystemIndex, prefix};
use protocol::slots::{HeldSlots, SlotSet};
use protocol::storage_shard::StorageShard;
use protocol::transaction::{ConflictClass, Write};
use serde::{Deserialize, Serialize};

use crate::placement::placer::{Division, Weights};
use crate::wire::take_optional;

const PLAIN_VERSION: u8 = 1;
const EXTENDED_VERSION: u8 = 2;
const SETTINGS_VERSION: u8 = 1;

/// A node's failure domain, from `--locality`.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Locality {
    pub region: String,
    pub zone: String,
}

impl std::fmt::Display for Locality {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "region={},zone={}", self.region, self.zone)
    }
}

impl std::str::FromStr for Locality {
    type Err = String;

    fn from_str(text: &str) -> Result<Locality, String> {
        let mut locality = Locality::default();
        for pair in text.split(',').filter(|pair| !pair.is_empty()) {
            let field = match pair.split_once('=') {
                Some(("region", value)) if !value.is_empty() => (&mut locality.region, value),
                Some(("zone", value)) if !value.is_empty() => (&mut locality.zone, value),
                _ => return Err(format!("\"{pair}\": expected region=NAME,zone=NAME")),
            };
            *field.0 = field.1.to_owned();
        }
        Ok(locality)
    }
}

/// What a node stores and serves.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// The node stores rows, may be a Raft voter, may lead journals, and serves SQL.
    #[default]
    Full,
    /// The node keeps the journals and may be a Raft voter, but stores no user rows and serves no
    /// SQL.
    Witness,
    /// The node keeps the journals and stores all rows, or the part selected by `--share`. It may
    /// be a Raft voter and may lead journals, but serves no SQL.
    Storage,
    /// The node serves SQL, but reads rows from the nearest nodes that store them. It is never a
    /// Raft voter.
    Gateway,
    /// The node stores all rows and serves SQL, but is never a Raft voter.
    Reader,
}

impl Role {
    pub fn name(self) -> &'static str {
        match self {
            Role::Full => "full",
            Role::Witness => "witness",
            Role::Storage => "storage",
            Role::Gateway => "gateway",
            Role::Reader => "reader",
        }
    }

    pub fn serves_sql(self) -> bool {
        matches!(self, Role::Full | Role::Gateway | Role::Reader)
    }

    pub fn votes(self) -> bool {
        matches!(self, Role::Full | Role::Witness | Role::Storage)
    }

    /// Whether a node with this role stores user rows. Only such nodes are chosen as leaders.
    pub fn keeps_rows(self) -> bool {
        matches!(self, Role::Full | Role::Storage | Role::Reader)
    }

    /// The part of the rows that a node with this role stores. `share` is the value of the node's
    /// `--share` option.
    pub fn rows(self, share: StorageShard) -> StorageShard {
        if self.keeps_rows() { share } else { StorageShard::NONE }
    }
}

/// A node's lifecycle state.
///
/// | state | receives the journals | may vote | leads | serves SQL |
/// | --- | --- | --- | --- | --- |
/// | joining | yes | no | no | not yet |
/// | member | yes | yes | yes | yes |
/// | drained | yes | yes | no | no |
/// | leaving | yes | until another node replaces it as a voter | no | no |
/// | gone | no | no | no | no, and never again |
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum NodeState {
    Joining,
    #[default]
    Member,
    Drained,
    Leaving,
    Gone,
}

impl NodeState {
    pub fn name(self) -> &'static str {
        match self {
            NodeState::Joining => "joining",
            NodeState::Member => "member",
            NodeState::Drained => "drained",
            NodeState::Leaving => "leaving",
            NodeState::Gone => "gone",
        }
    }

    /// Whether the node has finished joining and is not leaving.
    pub fn is_established(self) -> bool {
        matches!(self, NodeState::Member | NodeState::Drained)
    }
}

/// One node's row in the membership table.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeRecord {
    pub node: u32,
    pub node_addr: String,
    /// The address for SQL clients; empty if the node serves no SQL.
    pub sql_addr: String,
    pub http_addr: String,
    pub locality: Locality,
    pub version: String,
    /// Serde skips this field and the following ones; [`NodeRecord::encode`] appends them to the
    /// serialized record.
    #[serde(skip)]
    pub role: Role,
    #[serde(skip)]
    pub state: NodeState,
    #[serde(skip)]
    pub tags: Vec<String>,
    /// The part of the rows that this node is configured to store, set with `--share`. The rows
    /// that it actually stores also depend on its role; see [`NodeRecord::rows`].
    #[serde(skip)]
    pub share: StorageShard,
    /// Whether the node was started with `--ephemeral`, so that the cluster removes it when it
    /// dies.
    #[serde(skip)]
    pub is_ephemeral: bool,
    /// The slots that the node must store now: the assigned ones, and those that it may not drop
    /// yet. `None` stands for the rows of its role.
    #[serde(skip)]
    pub wanted: Option<SlotSet>,
    /// The slots that the node has stored durably. Only the node itself writes this. `None` stands
    /// for the rows of its role.
    #[serde(skip)]
    pub held: Option<HeldSlots>,
    /// The slots that the node will store when all moves have finished. `None` stands for the
    /// wanted slots.
    #[serde(skip)]
    pub assigned: Option<SlotSet>,
    /// The size of the [largest commit](crate::member::budget) that the node can hold, if that is a limit.
    #[serde(skip)]
    pub commit_bytes: Option<u64>,
}

impl NodeRecord {
    pub fn key(node: u32) -> Bytes {
        let mut key = prefix(NODE_TABLE, PRIMARY_INDEX).to_vec();
        key.extend_from_slice(&node.to_be_bytes());
        key.into()
    }

    /// The tombstone of a removed node, which keeps its id from being reused.
    pub fn gone(node: u32) -> NodeRecord {
        NodeRecord { node, state: NodeState::Gone, ..NodeRecord::default() }
    }

    /// Whether this node may remain or become a Raft voter.
    pub fn may_vote(&self) -> bool {
        self.state.is_established() && self.role.votes()
    }

    /// Whether automatic placement chooses this node's slots. The rows of all other nodes follow
    /// from their role and `--share`.
    pub fn is_placed(&self) -> bool {
        matches!(self.role, Role::Full | Role::Storage) && self.share == StorageShard::ALL
    }

    /// The slots that this node must store now.
    pub fn wanted_slots(&self) -> SlotSet {
        match self.state {
            NodeState::Gone => SlotSet::NONE,
            _ => self.wanted.unwrap_or_else(|| self.role.rows(self.share).into()),
        }
    }

    /// The slots that this node can serve.
    pub fn held_slots(&self) -> SlotSet {
        match (self.state, self.held) {
            (NodeState::Joining | NodeState::Gone, _) => SlotSet::NONE,
            (_, Some(held)) => held.slots,
            (_, None) => self.role.rows(self.share).into(),
        }
    }

    /// The slots that this node can serve and will not drop.
    pub fn kept_slots(&self) -> SlotSet {
        self.held_slots() & self.wanted_slots()
    }

    /// The slots that this node will store when all moves have finished.
    pub fn assigned_slots(&self) -> SlotSet {
        match self.state {
            NodeState::Leaving | NodeState::Gone => SlotSet::NONE,
            _ => self.assigned.unwrap_or_else(|| self.wanted_slots()),
        }
    }

    /// Whether another node can initialize its storage by copying from this node, which must then
    /// store everything that the other node needs. `role` is the other node's role, and `share` is
    /// the part of the rows that the other node is configured to store.
    pub fn can_seed(&self, role: Role, share: StorageShard) -> bool {
        let has_storage = !matches!(self.state, NodeState::Joining | NodeState::Gone);
        let has_catalog = self.role != Role::Witness;
        let has_rows = self.held_slots().includes(role.rows(share).into());
        has_storage && (role == Role::Witness || has_catalog && has_rows)
    }

    /// The slots that `receiver` must gain after it has initialized its storage from this node. `None`
    /// if it must not copy from this node.
    pub fn missing_for(&self, receiver: &NodeRecord) -> Option<SlotSet> {
        let missing = receiver.wanted_slots() - self.held_slots();
        let is_source = self.can_seed(receiver.role, StorageShard::NONE)
            && (missing.is_empty() || self.role.keeps_rows());
        is_source.then_some(missing)
    }

    pub fn encode(&self) -> Vec<u8> {
        let more = (self.role, self.state);
        let slots = (self.wanted, self.held, self.assigned);
        let has_slots = slots != (None, None, None) || self.commit_bytes.is_some();
        if more == (Role::Full, NodeState::Member) && self.tags.is_empty() && !has_slots {
            return postcard::serialize_with_flavor(self, vec![PLAIN_VERSION]).expect("plain data");
        }
        let fields = (self, more, &self.tags, self.share);
        let mut bytes =
            postcard::serialize_with_flavor(&fields, vec![EXTENDED_VERSION]).expect("plain data");
        if self.commit_bytes.is_some() {
            let rest = (self.is_ephemeral, slots, self.commit_bytes);
            return postcard::serialize_with_flavor(&rest, bytes).expect("plain data");
        }
        if has_slots {
            return postcard::serialize_with_flavor(&(self.is_ephemeral, slots), bytes)
                .expect("plain data");
        }
        bytes.extend(self.is_ephemeral.then_some(1_u8));
        bytes
    }

    /// The write that stores this record in the membership table.
    pub fn write(&self) -> Write {
        let class = Some(ConflictClass::Exclusive);
        Write { key: NodeRecord::key(self.node), value: Some(self.encode().into()), class }
    }

    pub fn decode(value: &[u8]) -> Option<NodeRecord> {
        let (version, rest) = value.split_first()?;
        let (record, more) = postcard::take_from_bytes::<NodeRecord>(rest).ok()?;
        match *version {
            PLAIN_VERSION => Some(record),
            EXTENDED_VERSION => {
                let ((role, state), mut more) = postcard::take_from_bytes(more).ok()?;
                let (tags, share) =
                    (take_optional(&mut more).ok()?, take_optional(&mut more).ok()?);
                let is_ephemeral = take_optional(&mut more).ok()?;
                let (wanted, held, assigned) = take_optional(&mut more).ok()?;
                let commit_bytes = take_optional(&mut more).ok()?;
                let record = NodeRecord { wanted, held, assigned, commit_bytes, ..record };
                Some(NodeRecord { role, state, tags, share, is_ephemeral, ..record })
            }
            _ => None,
        }
    }
}

/// Who decides which node stores which rows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum PlacementMode {
    /// Each node keeps the rows that it has, and a new node gets the rows of its role.
    #[default]
    Manual,
    /// The placer decides.
    Auto,
}

impl PlacementMode {
    pub fn name(self) -> &'static str {
        match self {
            PlacementMode::Manual => "manual",
            PlacementMode::Auto => "auto",
        }
    }
}

impl std::str::FromStr for PlacementMode {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<PlacementMode, &'static str> {
        let modes = [PlacementMode::Manual, PlacementMode::Auto];
        modes.into_iter().find(|mode| mode.name() == text).ok_or("expected auto or manual")
    }
}

/// Cluster-wide settings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterSettings {
    /// The target number of voters per journal.
    pub journal_replicas: u32,
    /// Preferred regions for leaders, best first; empty for no preference.
    pub leader_regions: Vec<String>,
    /// Serde skips this field and the following ones; [`ClusterSettings::write`] appends them.
    #[serde(skip)]
    pub placement: PlacementMode,
    /// For each journal, the nodes that the placer prefers as its voters. Empty for no preference.
    #[serde(skip)]
    pub voters: Vec<Vec<u32>>,
    #[serde(skip)]
    pub division: Division,
    #[serde(skip)]
    pub weights: Weights,
    /// The nodes that have proved that the cluster has lost commits, until an operator clears them.
    #[serde(skip)]
    pub lost_commits_on: BTreeSet<u32>,
}

impl Default for ClusterSettings {
    fn default() -> ClusterSettings {
        ClusterSettings {
            journal_replicas: 3,
            leader_regions: Vec::new(),
            placement: PlacementMode::Manual,
            voters: Vec::new(),
            division: Division::default(),
            weights: Weights::default(),
            lost_commits_on: BTreeSet::new(),
        }
    }
}

impl ClusterSettings {
    pub fn is_automatic(&self) -> bool {
        self.placement == PlacementMode::Auto
    }

    /// The least number of copies that automatic placement keeps of each slot.
    pub fn copies(&self) -> usize {
        self.division.copies.unwrap_or(self.journal_replicas) as usize
    }

    pub fn is_key(key: &[u8]) -> bool {
        key.starts_with(&SystemIndex::ClusterSettings.prefix())
    }

    pub fn write(&self) -> Write {
        let mut value =
            postcard::serialize_with_flavor(self, vec![SETTINGS_VERSION]).expect("plain data");
        let has_losses = !self.lost_commits_on.is_empty();
        let has_weights = self.weights != Weights::default() || has_losses;
        let has_division = self.division != Division::default() || has_weights;
        if self.is_automatic() || !self.voters.is_empty() || has_division {
            value = postcard::serialize_with_flavor(&(self.placement, &self.voters), value)
                .expect("plain data");
        }
        if has_division {
            value = postcard::serialize_with_flavor(&self.division, value).expect("plain data");
        }
        if has_weights {
            value = postcard::serialize_with_flavor(&self.weights, value).expect("plain data");
        }
        if has_losses {
            value =
                postcard::serialize_with_flavor(&self.lost_commits_on, value).expect("plain data");
        }
        let class = Some(ConflictClass::Exclusive);
        let key = Bytes::copy_from_slice(&SystemIndex::ClusterSettings.prefix());
        Write { key, value: Some(value.into()), class }
    }

    pub fn decode(value: &[u8]) -> Option<ClusterSettings> {
        let rest = value.strip_prefix(&[SETTINGS_VERSION])?;
        let (settings, mut more) = postcard::take_from_bytes(rest).ok()?;
        let (placement, voters) = take_optional(&mut more).ok()?;
        let division = take_optional(&mut more).ok()?;
        let weights = take_optional(&mut more).ok()?;
        let lost_commits_on = take_optional(&mut more).ok()?;
        Some(ClusterSettings { placement, voters, division, weights, lost_commits_on, ..settings })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn locality_accepts_only_the_keys_region_and_zone() {
        let locality: Locality = "region=eu-west,zone=a".parse().expect("well formed");
        assert_eq!((locality.region.as_str(), locality.zone.as_str()), ("eu-west", "a"));
        assert_eq!(locality.to_string().parse(), Ok(locality));
        for wrong in ["zone", "zone=", "rack=3", "region=a,zone"] {
            assert!(wrong.parse::<Locality>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn node_record_round_trips_and_keeps_version_1_bytes() {
        let plain = NodeRecord {
            node: 7,
            node_addr: "10.0.0.7:7432".to_owned(),
            sql_addr: "10.0.0.7:5432".to_owned(),
            http_addr: "10.0.0.7:8432".to_owned(),
            locality: Locality { region: "r".to_owned(), zone: "z".to_owned() },
            version: "0.1.0".to_owned(),
            ..NodeRecord::default()
        };
        let mut earlier = vec![1, 7];
        for text in ["10.0.0.7:7432", "10.0.0.7:5432", "10.0.0.7:8432", "r", "z", "0.1.0"] {
            earlier.push(u8::try_from(text.len()).expect("short"));
            earlier.extend_from_slice(text.as_bytes());
        }
        assert_eq!(plain.encode(), earlier);
        let drained = NodeRecord { state: NodeState::Drained, ..plain.clone() };
        let witness = NodeRecord { role: Role::Witness, ..plain.clone() };
        let tagged = NodeRecord { tags: vec!["batch".to_owned()], ..plain.clone() };
        let share = "3/4".parse().expect("a share");
        let storage = NodeRecord { role: Role::Storage, share, ..plain.clone() };
        let reader = NodeRecord { role: Role::Reader, ..plain.clone() };
        let ephemeral = NodeRecord { is_ephemeral: true, ..reader.clone() };
        assert_eq!(ephemeral.encode(), [reader.encode(), vec![1]].concat());
        let held = Some(HeldSlots { slots: SlotSet::single(3), since: protocol::Timestamp(5) });
        let moving = NodeRecord {
            wanted: Some(SlotSet::ALL),
            assigned: Some(SlotSet::NONE),
            held,
            ..plain.clone()
        };
        let gaining = NodeRecord { held, ..ephemeral.clone() };
        let gone = NodeRecord::gone(9);
        let small = NodeRecord { commit_bytes: Some(129), ..reader.clone() };
        let appended = vec![0, 0, 0, 0, 1, 129, 1];
        assert_eq!(small.encode(), [reader.encode(), appended].concat(), "must not change");
        let limited = NodeRecord { commit_bytes: Some(1), ..plain.clone() };
        let earlier = [plain, storage, drained, witness, tagged, ephemeral, moving, gaining, gone];
        for record in earlier.into_iter().chain([small, limited]) {
            let written = record.write();
            assert_eq!(written.key, NodeRecord::key(record.node));
            assert_eq!(NodeRecord::decode(&written.value.expect("a value")), Some(record));
        }
        assert_eq!(NodeRecord::decode(&[9, 1, 2]), None);
    }

    #[test]
    fn cluster_settings_round_trip_under_their_own_key() {
        let leader_regions = vec!["eu".to_owned()];
        let settings =
            ClusterSettings { journal_replicas: 6, leader_regions, ..ClusterSettings::default() };
        let written = settings.write();
        assert_eq!(
            written.value.as_deref(),
            Some(&b"\x01\x06\x01\x02eu"[..]),
            "without the later parts"
        );
        let automatic = ClusterSettings {
            placement: PlacementMode::Auto,
            voters: vec![vec![1, 2, 3]],
            ..settings.clone()
        };
        let value = automatic.write().value.expect("a value");
        assert_eq!(value[6..], [1, 1, 3, 1, 2, 3], "without the division");
        assert_eq!(ClusterSettings::decode(&value), Some(automatic));
        let division =
            Division { mode: crate::Divide::Auto, copies: Some(4), ..Division::default() };
        let divided = ClusterSettings { division, ..settings.clone() };
        let value = divided.write().value.expect("a value");
        assert_eq!(value[6..], [0, 0, 1, 1, 4, 0, 0, 0], "the encoding must not change");
        assert_eq!(ClusterSettings::decode(&value), Some(divided));
        let with_loss = ClusterSettings { lost_commits_on: [2].into(), ..settings.clone() };
        let value = with_loss.write().value.expect("a value");
        assert!(value.ends_with(&[1, 2]), "the encoding must not change");
        assert_eq!(ClusterSettings::decode(&value), Some(with_loss));
        assert!(ClusterSettings::is_key(&written.key));
        assert!(!ClusterSettings::is_key(&NodeRecord::key(1)));
        assert_eq!(ClusterSettings::decode(&written.value.expect("a value")), Some(settings));
    }
}
