//! What a cluster has besides its rows, and what another cluster lacks of it.
//!
//! Each node that serves SQL describes itself as an [`Inventory`]. An item has no secret and no
//! path: a file is represented by a hash of its meaning, so that copies on other hosts are equal.
//!
//! 1. The primary records its nodes' inventory in the directory, which its standbys store.
//! 2. A promotion turns the recorded items into *inherited* ones, in the same commit.
//! 3. The new primary drops an inherited item once all of its nodes have it, or when an operator
//!    accepts the difference. Until then the nodes that lack it warn.
//!
//! For example, A is backed up and its standby B is not. A is lost, and B restarts before the
//! failover. B still finds A's archive in its directory, so the failover names it. If C then takes
//! over from B, it inherits the item too.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The most items of one part. Further ones are not compared.
const MAXIMUM_ITEMS: usize = 200;
const DAY_SECONDS: f64 = 86_400.0;

/// The HTTP route at which a node shows its inventory.
pub const PATH: &str = "/api/v1/inventory";

pub const ARCHIVE: &str = "archive";
pub const ENCRYPTION: &str = "encryption";
pub const RETENTION: &str = "retention";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    CertificateNames,
    Authorities,
    Revocations,
    AccessRules,
    TokenKeys,
    Audit,
    Extensions,
    Backup,
    Slots,
    Subscriptions,
}

impl Part {
    pub const ALL: [Part; 10] = [
        Part::CertificateNames,
        Part::Authorities,
        Part::Revocations,
        Part::AccessRules,
        Part::TokenKeys,
        Part::Audit,
        Part::Extensions,
        Part::Backup,
        Part::Slots,
        Part::Subscriptions,
    ];

    /// The name that is stored, and that `--allow-different` takes.
    pub fn name(self) -> &'static str {
        match self {
            Part::CertificateNames => "certificate-names",
            Part::Authorities => "authorities",
            Part::Revocations => "revocations",
            Part::AccessRules => "access-rules",
            Part::TokenKeys => "token-keys",
            Part::Audit => "audit",
            Part::Extensions => "extensions",
            Part::Backup => "backup",
            Part::Slots => "slots",
            Part::Subscriptions => "subscriptions",
        }
    }

    pub fn remedy(self) -> &'static str {
        match self {
            Part::CertificateNames => "Give every node a certificate with that name",
            Part::Authorities => "Copy ca.crt to every node",
            Part::Revocations => "Copy ca.crl to every node",
            Part::AccessRules => {
                "Load the rules again, and give every node the same --trusted-proxies"
            }
            Part::TokenKeys => "Copy the key files of pg_hba.conf to every node",
            Part::Audit => "Start every node with the same audit options",
            Part::Extensions => "Copy the files of --extension-dir to every node",
            Part::Backup => "Set that with the --archive options of quorate cluster set",
            Part::Slots => "Create the slot again, and let its consumer copy the tables",
            Part::Subscriptions => "Put its sslrootcert file on every node",
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct Item {
    /// A [`Part::name`]. A part of a later release is kept, but not compared.
    part: String,
    name: String,
    /// Another cluster must have the same value.
    #[serde(skip_serializing_if = "String::is_empty")]
    value: String,
    /// Another cluster must have at least this amount.
    amount: u64,
    /// The item belongs to the node's machine, so another cluster does not need it.
    is_local: bool,
}

impl Item {
    pub fn new(part: Part, name: impl Into<String>) -> Item {
        Item { part: part.name().to_owned(), name: name.into(), ..Item::default() }
    }

    pub fn equal_to(self, value: impl Into<String>) -> Item {
        Item { value: value.into(), ..self }
    }

    pub fn at_least(self, amount: u64) -> Item {
        Item { amount, ..self }
    }

    pub fn local_if(self, is_local: bool) -> Item {
        Item { is_local, ..self }
    }

    pub fn part(&self) -> Option<Part> {
        Part::ALL.into_iter().find(|part| part.name() == self.part)
    }

    fn key(&self) -> (&str, &str) {
        (&self.part, &self.name)
    }
}

/// The object of a sentence such as "green lacks …".
impl fmt::Display for Item {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Item { part, name, value, amount, .. } = self;
        formatter.write_str(&match self.part() {
            Some(Part::CertificateNames) => format!("the certificate name {name}"),
            Some(Part::Authorities) => "the same trusted CAs".to_owned(),
            Some(Part::Revocations) => "the same revocation list".to_owned(),
            Some(Part::AccessRules) if name.starts_with("--") => format!("{name} {value}"),
            Some(Part::AccessRules) => "the same access rules".to_owned(),
            Some(Part::TokenKeys) => "the same token keys".to_owned(),
            Some(Part::Audit) => format!("{name} {value}").trim_end().to_owned(),
            Some(Part::Extensions) => "the same extension files".to_owned(),
            Some(Part::Backup) if name == ARCHIVE => "a backup archive".to_owned(),
            Some(Part::Backup) if name == RETENTION => {
                format!("a backup retention of {}d", *amount as f64 / DAY_SECONDS)
            }
            Some(Part::Backup) => format!("backup {name}"),
            Some(Part::Slots) => format!("the replication slot {name}"),
            Some(Part::Subscriptions) => format!("the CA file of subscription {name}"),
            None => format!("{part} {name}"),
        })
    }
}

/// Items in the order of their parts and names.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Vec<Item>")]
pub struct Inventory(Vec<Item>);

/// Of several items with one part and name, the first is kept.
impl From<Vec<Item>> for Inventory {
    fn from(mut items: Vec<Item>) -> Inventory {
        items.sort_by(|one, other| one.key().cmp(&other.key()));
        items.dedup_by(|later, first| later.key() == first.key());
        let parts = items.chunk_by(|one, other| one.part == other.part);
        Inventory(parts.flat_map(|part| part.iter().take(MAXIMUM_ITEMS)).cloned().collect())
    }
}

impl Inventory {
    /// What a cluster with these nodes requires of its successor. Where the nodes differ, the first
    /// that has an item decides. A name that some certificate lacks cannot be one that clients verify
    /// for the whole cluster.
    pub fn of_cluster(nodes: &[Inventory]) -> Inventory {
        let is_shared = |item: &&Item| {
            !item.is_local
                && (item.part() != Some(Part::CertificateNames)
                    || nodes.iter().all(|node| node.has(item)))
        };
        Vec::from_iter(nodes.iter().flat_map(Inventory::items).filter(is_shared).cloned()).into()
    }

    pub fn items(&self) -> &[Item] {
        &self.0
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn has(&self, wanted: &Item) -> bool {
        let found = self.0.binary_search_by(|own| own.key().cmp(&wanted.key()));
        found.is_ok_and(|at| self.0[at].value == wanted.value && self.0[at].amount >= wanted.amount)
    }

    /// The items that at least one of `nodes` lacks.
    pub fn missing_from(&self, nodes: &[Inventory]) -> Inventory {
        let is_missing =
            |item: &&Item| item.part().is_some() && nodes.iter().any(|node| !node.has(item));
        Inventory(self.0.iter().filter(is_missing).cloned().collect())
    }

    /// Why `cluster`, which lacks these items, should not become the primary: one reason for each
    /// part that `allowed` does not name.
    pub fn objections(&self, cluster: &str, allowed: &[String]) -> Vec<String> {
        let parts = self.0.chunk_by(|one, other| one.part == other.part);
        let objections = parts.filter(|items| !allowed.contains(&items[0].part)).map(|items| {
            let name = &items[0].part;
            let mut items = Vec::from_iter(items.iter().map(ToString::to_string));
            items.dedup();
            let items = items.join(", ");
            format!("{cluster} lacks {items} (to accept that, pass --allow-different {name})")
        });
        objections.collect()
    }

    /// These items, and those of `other` that have other names.
    pub fn with(&self, other: &Inventory) -> Inventory {
        [self.items(), other.items()].concat().into()
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use crate::directory::Directory;
    use crate::timeline::TimelineId;

    fn node(names: &[&str], rules: &str, retention_days: Option<u64>) -> Inventory {
        let name =
            |name: &&str| Item::new(Part::CertificateNames, *name).local_if(*name == "localhost");
        let mut items = Vec::from_iter(names.iter().map(name));
        items.push(Item::new(Part::AccessRules, "").equal_to(rules));
        let retention = |days| Item::new(Part::Backup, RETENTION).at_least(days * 86_400);
        items.extend(retention_days.map(retention));
        items.into()
    }

    fn shown(inventory: &Inventory) -> String {
        Vec::from_iter(inventory.items().iter().map(Item::to_string)).join(", ")
    }

    #[test]
    fn successor_needs_the_shared_items_on_every_node() {
        let primary = ["a", "b"].map(|host| node(&["db", host, "localhost"], "x", Some(30)));
        let (wanted, complete) = (Inventory::of_cluster(&primary), node(&["db"], "x", Some(35)));
        for (other, expected) in [
            (node(&["db", "c"], "x", Some(30)), ""),
            (node(&["a", "b"], "x", Some(30)), "the certificate name db"),
            (node(&["db"], "y", Some(7)), "the same access rules, a backup retention of 30d"),
        ] {
            assert_eq!(shown(&wanted.missing_from(&[complete.clone(), other])), expected);
        }
    }

    #[test]
    fn part_of_a_later_release_is_not_reported_as_missing() {
        let later: Inventory = serde_json::from_str(r#"[{"part":"later","more":1}]"#).unwrap();
        assert!(later.missing_from(&[Inventory::default()]).is_empty());
    }

    #[test]
    fn missing_item_is_inherited_through_two_promotions_until_it_is_mended() {
        let timeline = |epoch| TimelineId { epoch, is_forced: true, primary: Uuid::nil() };
        let lead = |directory: Directory, epoch, own: Inventory| {
            directory.with_inventory(&[own], &[], timeline(epoch)).unwrap_or(directory)
        };
        let first = lead(Directory::new(Uuid::nil()), 1, node(&[], "x", Some(35)));
        assert!(first.inherited().is_empty());
        assert_eq!(first.with_inventory(&[node(&[], "x", Some(35))], &[], timeline(1)), None);
        let second = lead(first.for_new_primary(timeline(2)), 2, node(&[], "x", None));
        let edited = lead(second, 2, node(&[], "y", Some(7)));
        assert_eq!(shown(edited.inherited()), "a backup retention of 35d");
        let third = lead(edited.for_new_primary(timeline(3)), 3, node(&[], "y", Some(7)));
        assert_eq!(shown(third.inherited()), "a backup retention of 35d");
        let (mended, down) = ([node(&[], "y", Some(35))], [node(&[], "y", None)]);
        let partly = third.with_inventory(&mended, &down, timeline(3)).unwrap();
        assert_eq!(partly.inherited(), third.inherited());
        assert!(third.without_inherited(timeline(3)).inherited().is_empty());
        assert!(lead(third, 3, node(&[], "y", Some(35))).inherited().is_empty());
    }
}
