//! Rows of the address book: one a node, and one for what is set for the whole cluster.
//!
//! ```text
//! node       version │ number, addresses, locality, version of the program │ from version 2: role, standing │ tags │ share
//! settings   version │ voters of a journal, regions that lead
//! ```
//!
//! A node that is nothing special is written in version 1, which earlier programs read too.

use bytes::Bytes;
use protocol::key::{NODE_TABLE, PRIMARY_INDEX, prefix};
use protocol::share::Share;
use protocol::transaction::{ConflictClass, Write};
use serde::{Deserialize, Serialize};

use crate::wire::take_added;

const PLAIN_VERSION: u8 = 1;
const WHOLE_VERSION: u8 = 2;
const SETTINGS_VERSION: u8 = 1;
/// The settings' row is behind those of the nodes: programs that do not know it do not look there.
const SETTINGS_INDEX: u16 = PRIMARY_INDEX + 1;

/// Where a node stands, as `--locality region=..,zone=..` says.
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

/// What a node is there for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// Everything.
    #[default]
    Full,
    /// Keeps journals and votes; has no rows and serves no SQL.
    Witness,
    /// Keeps journals and rows, all or a --share of them; votes and leads; serves no SQL.
    Storage,
    /// Serves SQL with the rows of the nearest nodes that have them; never votes.
    Gateway,
}

impl Role {
    pub fn name(self) -> &'static str {
        match self {
            Role::Full => "full",
            Role::Witness => "witness",
            Role::Storage => "storage",
            Role::Gateway => "gateway",
        }
    }

    pub fn serves_sql(self) -> bool {
        matches!(self, Role::Full | Role::Gateway)
    }

    /// Those that do also lead journals.
    pub fn keeps_rows(self) -> bool {
        matches!(self, Role::Full | Role::Storage)
    }

    /// The rows of a node of this role that was started with `--share`, or with its default.
    pub fn rows(self, share: Share) -> Share {
        if self.keeps_rows() { share } else { Share::NONE }
    }
}

/// Where a node is on its way through the cluster.
///
/// | standing | gets the journals | may vote | leads | serves SQL |
/// | --- | --- | --- | --- | --- |
/// | joining | yes | no | no | not yet |
/// | member | yes | yes | yes | yes |
/// | drained | yes | yes | no | no |
/// | leaving | yes | until another does | no | no |
/// | gone | no | no | no | no, and never again |
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Standing {
    Joining,
    #[default]
    Member,
    Drained,
    Leaving,
    Gone,
}

impl Standing {
    pub fn name(self) -> &'static str {
        match self {
            Standing::Joining => "joining",
            Standing::Member => "member",
            Standing::Drained => "drained",
            Standing::Leaving => "leaving",
            Standing::Gone => "gone",
        }
    }

    /// Whether it has joined and is not to leave.
    pub fn stays(self) -> bool {
        matches!(self, Standing::Member | Standing::Drained)
    }
}

/// One node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeRecord {
    pub node: u32,
    pub node_addr: String,
    /// Empty where no SQL is served.
    pub sql_addr: String,
    pub http_addr: String,
    pub locality: Locality,
    pub version: String,
    /// Behind the rest, from version 2 of the row.
    #[serde(skip)]
    pub role: Role,
    #[serde(skip)]
    pub standing: Standing,
    /// Groups that the node belongs to. Behind these; programs that do not know of them do not look there.
    #[serde(skip)]
    pub tags: Vec<String>,
    /// Of a storage node, behind the tags; see [`NodeRecord::rows`].
    #[serde(skip)]
    pub share: Share,
}

impl NodeRecord {
    pub fn key(node: u32) -> Bytes {
        let mut key = prefix(NODE_TABLE, PRIMARY_INDEX).to_vec();
        key.extend_from_slice(&node.to_be_bytes());
        key.into()
    }

    /// What is kept of a node that has gone: its number, so that nobody gets it again.
    pub fn gone(node: u32) -> NodeRecord {
        NodeRecord { node, standing: Standing::Gone, ..NodeRecord::default() }
    }

    /// Whether it may keep, or be given, a vote.
    pub fn may_vote(&self) -> bool {
        self.standing.stays() && self.role != Role::Gateway
    }

    /// The rows that can be read or copied there.
    pub fn rows(&self) -> Share {
        match self.standing {
            Standing::Joining | Standing::Gone => Share::NONE,
            _ => self.role.rows(self.share),
        }
    }

    /// Whether a new node can begin with a copy from this one.
    pub fn can_give(&self, role: Role, share: Share) -> bool {
        let is_whole = !matches!(self.standing, Standing::Joining | Standing::Gone);
        let has_catalog = self.role != Role::Witness;
        is_whole && (role == Role::Witness || has_catalog && self.rows().includes(role.rows(share)))
    }

    pub fn encode(&self) -> Vec<u8> {
        let more = (self.role, self.standing);
        if more == (Role::Full, Standing::Member) && self.tags.is_empty() {
            return postcard::to_extend(self, vec![PLAIN_VERSION]).expect("plain data");
        }
        postcard::to_extend(&(self, more, &self.tags, self.share), vec![WHOLE_VERSION])
            .expect("plain data")
    }

    /// The row as a transaction writes it.
    pub fn write(&self) -> Write {
        let class = Some(ConflictClass::Exclusive);
        Write { key: NodeRecord::key(self.node), value: Some(self.encode().into()), class }
    }

    pub fn decode(value: &[u8]) -> Option<NodeRecord> {
        let (version, rest) = value.split_first()?;
        let (record, more) = postcard::take_from_bytes::<NodeRecord>(rest).ok()?;
        match *version {
            PLAIN_VERSION => Some(record),
            WHOLE_VERSION => {
                let ((role, standing), mut more) = postcard::take_from_bytes(more).ok()?;
                let (tags, share) = (take_added(&mut more).ok()?, take_added(&mut more).ok()?);
                Some(NodeRecord { role, standing, tags, share, ..record })
            }
            _ => None,
        }
    }
}

/// What is set for the cluster as a whole.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterSettings {
    /// Voters of a journal, once there are so many nodes.
    pub journal_replicas: u32,
    /// Regions that lead the journals, the most wanted first; empty if it is all the same.
    pub leader_regions: Vec<String>,
}

impl Default for ClusterSettings {
    fn default() -> ClusterSettings {
        ClusterSettings { journal_replicas: 3, leader_regions: Vec::new() }
    }
}

impl ClusterSettings {
    pub fn is_key(key: &[u8]) -> bool {
        key.starts_with(&prefix(NODE_TABLE, SETTINGS_INDEX))
    }

    pub fn write(&self) -> Write {
        let value = postcard::to_extend(self, vec![SETTINGS_VERSION]).expect("plain data");
        let class = Some(ConflictClass::Exclusive);
        let key = Bytes::copy_from_slice(&prefix(NODE_TABLE, SETTINGS_INDEX));
        Write { key, value: Some(value.into()), class }
    }

    pub fn decode(value: &[u8]) -> Option<ClusterSettings> {
        match value.split_first() {
            Some((&SETTINGS_VERSION, rest)) => postcard::from_bytes(rest).ok(),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn localities_are_named_or_refused() {
        let locality: Locality = "region=eu-west,zone=a".parse().expect("well formed");
        assert_eq!((locality.region.as_str(), locality.zone.as_str()), ("eu-west", "a"));
        assert_eq!(locality.to_string().parse(), Ok(locality));
        for wrong in ["zone", "zone=", "rack=3", "region=a,zone"] {
            assert!(wrong.parse::<Locality>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_record_survives_its_bytes_and_a_plain_one_is_what_earlier_programs_wrote() {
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
        let drained = NodeRecord { standing: Standing::Drained, ..plain.clone() };
        let witness = NodeRecord { role: Role::Witness, ..plain.clone() };
        let tagged = NodeRecord { tags: vec!["batch".to_owned()], ..plain.clone() };
        let share = "3/4".parse().expect("a share");
        let storage = NodeRecord { role: Role::Storage, share, ..plain.clone() };
        for record in [plain, storage, drained, witness, tagged, NodeRecord::gone(9)] {
            let written = record.write();
            assert_eq!(written.key, NodeRecord::key(record.node));
            assert_eq!(NodeRecord::decode(&written.value.expect("a value")), Some(record));
        }
        assert_eq!(NodeRecord::decode(&[9, 1, 2]), None);
    }

    #[test]
    fn settings_survive_their_bytes_and_are_no_node() {
        let leader_regions = vec!["eu".to_owned()];
        let settings = ClusterSettings { journal_replicas: 6, leader_regions };
        let written = settings.write();
        assert!(ClusterSettings::is_key(&written.key));
        assert!(!ClusterSettings::is_key(&NodeRecord::key(1)));
        assert_eq!(ClusterSettings::decode(&written.value.expect("a value")), Some(settings));
    }
}
