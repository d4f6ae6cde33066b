//! The access rules and revocations of a cluster, and each node's copy of them in `access.json`.
//!
//! A [`Record`] has the texts of `pg_hba.conf`, `pg_ident.conf` and the key files that the rules
//! name, and the revoked certificates. The cluster stores one in `ACCESS_TABLE`, so it reaches
//! standbys and archives. A node enforces its own copy, and exchanges the newer parts with the
//! stored record in both directions: revocations are a union, and of two texts the higher [`Rank`]
//! wins. So a node that lags, or whose cluster has lost commits, never returns to older rules.
//!
//! | a node loads a file that | rank of its text |
//! | --- | --- |
//! | has changed since the node last loaded it | `Edited` when it was saved, and above the known text |
//! | has changed, but the known text is a later edit | none: see [`NodeCopy::is_superseded`] |
//! | is unchanged, or that it sees for the first time | `Found`, and only if it knows no other text |
//! | is missing | none: the known text stays |
//! | applies to this node alone, before cluster version 7 | `Kept` |
//!
//! Example with a crash: node 2 has no quorum, loads an edit, and dies. Its copy has the edit, so
//! it enforces it after the restart, and stores it for the cluster once it can commit. If node 1
//! has stored a later edit meanwhile, node 2 takes that one instead.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use archive::{Archive, Target};
use bytes::Bytes;
use exit::Exit;
use protocol::Timestamp;
use protocol::key::{ACCESS_TABLE, PRIMARY_INDEX, prefix};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_128;

use crate::RULES_FILE;
use crate::small_files::SmallFile;

pub const FILE: SmallFile<'_> = SmallFile::json::<NodeCopy>("access.json");

/// The key of the stored [`Record`].
pub fn record_key() -> Bytes {
    [&prefix(ACCESS_TABLE, PRIMARY_INDEX)[..], b"record"].concat().into()
}

/// The key of the stored record's [`digest`], which shows a change without reading the record.
pub fn digest_key() -> Bytes {
    [&prefix(ACCESS_TABLE, PRIMARY_INDEX)[..], b"digest"].concat().into()
}

pub fn digest(bytes: &[u8]) -> String {
    format!("{:032x}", xxh3_128(bytes))
}

/// Decides between two texts of one file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Rank {
    /// A new node had the file. It may be of any age.
    Found,
    /// A node enforced the file before the cluster stored rules. No other node's kept text replaces
    /// it there, because that one may admit more clients.
    Kept,
    /// The file was edited, and saved at this Unix time in nanoseconds.
    Edited(u64),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Text {
    pub text: String,
    pub rank: Rank,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Record {
    pub files: BTreeMap<String, Text>,
    /// The serial numbers of the revoked certificates by their issuer's name, both in hexadecimal.
    revoked: BTreeMap<String, BTreeSet<String>>,
    /// The other texts of `pg_hba.conf` that nodes have kept, until that file is edited. A new node
    /// admits only the clients that these admit too.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub other_kept_rules: BTreeSet<String>,
}

fn to_hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn from_hex(text: &str) -> Vec<u8> {
    let byte = |at: usize| u8::from_str_radix(text.get(at..at + 2)?, 16).ok();
    (0..text.len()).step_by(2).filter_map(byte).collect()
}

impl Record {
    pub fn encode(&self) -> Bytes {
        serde_json::to_vec(self).expect("plain data").into()
    }

    pub fn decode(bytes: &[u8]) -> Result<Record, String> {
        serde_json::from_slice(bytes).map_err(|error| format!("invalid access record: {error}"))
    }

    pub fn text(&self, name: &str) -> Option<&str> {
        self.files.get(name).map(|file| file.text.as_str())
    }

    /// The text of a file, if a node has kept it from before the upgrade.
    pub fn kept(&self, name: &str) -> Option<&str> {
        self.files.get(name).filter(|file| file.rank == Rank::Kept).map(|file| file.text.as_str())
    }

    pub fn set(&mut self, name: &str, text: &str, rank: Rank) {
        self.files.insert(name.to_owned(), Text { text: text.to_owned(), rank });
    }

    pub fn revoke(&mut self, issuer: &[u8], serial: &[u8]) {
        self.revoked.entry(to_hex(issuer)).or_default().insert(to_hex(serial));
    }

    /// The issuer and the serial number of each revoked certificate.
    pub fn revocations(&self) -> impl Iterator<Item = (Vec<u8>, Vec<u8>)> {
        self.revoked.iter().flat_map(|(issuer, serials)| {
            serials.iter().map(move |serial| (from_hex(issuer), from_hex(serial)))
        })
    }

    pub fn has_revocations_of(&self, other: &Record) -> bool {
        other.revoked.iter().all(|(issuer, serials)| {
            self.revoked.get(issuer).is_some_and(|own| own.is_superset(serials))
        })
    }

    /// Adds to the stored record what a node's copy has that is newer.
    pub fn add_newer(&mut self, copy: &Record) {
        self.merge(copy, |own, other| other > own);
        if let Some(other) = copy.kept(RULES_FILE)
            && self.kept(RULES_FILE).is_some_and(|own| own != other)
        {
            self.other_kept_rules.insert(other.to_owned());
        }
    }

    /// Adds to a node's copy what the stored record has, unless the node has a newer or kept text.
    pub fn follow(&mut self, stored: &Record) {
        self.merge(stored, |own, other| other > own || other == own && own != Rank::Kept);
    }

    fn merge(&mut self, other: &Record, is_replaced: fn(Rank, Rank) -> bool) {
        for (name, file) in &other.files {
            if self.files.get(name).is_none_or(|own| is_replaced(own.rank, file.rank)) {
                self.files.insert(name.clone(), file.clone());
            }
        }
        for (issuer, serials) in &other.revoked {
            self.revoked.entry(issuer.clone()).or_default().extend(serials.iter().cloned());
        }
        self.other_kept_rules.extend(other.other_kept_rules.iter().cloned());
    }
}

/// The circumstances in which a node loads a file.
#[derive(Clone, Copy, Debug)]
pub enum Occasion {
    /// The cluster stores no rules yet, so the node's files apply, and get this rank.
    Separate(Rank),
    Shared {
        /// The Unix time in nanoseconds.
        now: u64,
        /// When the file was last changed, in the same unit.
        saved_at: u64,
        /// An edit takes effect now, even if its file was prepared earlier.
        is_reload: bool,
        /// A file that the node sees for the first time counts as edited.
        is_new_file_edited: bool,
    },
}

/// The contents of `access.json`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeCopy {
    /// What the node enforces.
    pub record: Record,
    /// The [`digest`] of each file at its last load; `None` if it was missing.
    pub loaded: BTreeMap<String, Option<String>>,
    /// The key files that were in another node's data directory. They go away with that node, which
    /// does not revoke their keys.
    pub borrowed: BTreeSet<String>,
    /// The node has served clients by its own rules, and has not seen the cluster's yet.
    pub was_separate: bool,
    /// The node had rules of its own before the upgrade, so other nodes' kept rules do not limit it.
    pub is_upgraded: bool,
    /// A restore has made the directory, so the files of the first start are meant for this cluster.
    pub is_restored: bool,
}

impl NodeCopy {
    /// Whether the file at `place` had this text at its last load.
    pub fn has_loaded(&self, place: &str, text: &str) -> bool {
        self.loaded.get(place).is_some_and(|known| *known == Some(digest(text.as_bytes())))
    }

    /// Records the text of the file at `place`. Returns whether it differs from the previous one, or
    /// `None` if there is no previous one.
    pub fn note(&mut self, place: &str, text: Option<&str>) -> Option<bool> {
        let current = text.map(|text| digest(text.as_bytes()));
        self.loaded.insert(place.to_owned(), current.clone()).map(|previous| previous != current)
    }

    /// Whether the file at `place` has an edit that was saved before the text in force, and that did
    /// not start from that text. Loading it, perhaps at a restart weeks later, would undo the later
    /// edit. A rank in the future comes from a wrong clock, and shows no order.
    pub fn is_superseded(&self, name: &str, place: &str, text: &str, when: Occasion) -> bool {
        let Occasion::Shared { now, saved_at, .. } = when else { return false };
        let Some(known) = self.record.files.get(name) else { return false };
        let is_changed = self.loaded.contains_key(place) && !self.has_loaded(place, text);
        is_changed
            && known.text != text
            && !self.has_loaded(place, &known.text)
            && (Rank::Edited(saved_at)..=Rank::Edited(now)).contains(&known.rank)
    }

    /// Loads the text of the file `name`, which this node has at `place`. Returns whether it was an
    /// edit.
    pub fn load(&mut self, name: &str, place: &str, text: Option<&str>, when: Occasion) -> bool {
        if text.is_some_and(|text| self.is_superseded(name, place, text, when)) {
            return false;
        }
        let is_changed = self.note(place, text);
        let Some(text) = text.filter(|text| self.record.text(name) != Some(*text)) else {
            return false;
        };
        let known = self.record.files.get(name).map(|file| file.rank);
        let rank = match when {
            Occasion::Separate(rank) => rank,
            Occasion::Shared { now, saved_at, is_reload, is_new_file_edited }
                if is_changed.unwrap_or(is_new_file_edited) =>
            {
                let time = if is_changed.is_some() && !is_reload { saved_at } else { now };
                // The previous edit may come from a node whose clock is ahead.
                Rank::Edited(match known {
                    Some(Rank::Edited(previous)) => time.max(previous.saturating_add(1)),
                    Some(Rank::Found | Rank::Kept) | None => time,
                })
            }
            Occasion::Shared { .. } if known.is_none() => Rank::Found,
            Occasion::Shared { .. } => return false,
        };
        self.record.set(name, text, rank);
        matches!(rank, Rank::Edited(_))
    }
}

fn archived(archive: &Archive, at: Timestamp) -> Result<Record, String> {
    let row = archive.image(at).and_then(|image| image.row(&record_key()));
    let row = row.map_err(|error| error.to_string())?;
    row.map_or_else(|| Ok(Record::default()), |bytes| Record::decode(&bytes))
}

/// Gives a directory that is restored to the time `at` the archive's latest rules and revocations.
/// If the archive's end is damaged, the restore is more important, and has those of its own time.
pub fn restore(directory: &Path, archive: &Archive, at: Timestamp) -> Result<(), Exit> {
    let latest = archive.manifest().resolve(&Target::Latest).map_err(|error| error.to_string());
    let record = latest.and_then(|latest| archived(archive, latest)).or_else(|error| {
        tracing::warn!(error, "later access rules and revocations could not be read");
        archived(archive, at)
    });
    // The restored rows have the record of `at` too.
    let record = record.unwrap_or_default();
    FILE.write_json(directory, &NodeCopy { record, is_restored: true, ..NodeCopy::default() })
}

#[cfg(test)]
mod tests {
    use super::*;

    const NAME: &str = "rules";

    fn load(node: &mut NodeCopy, text: Option<&str>, now: u64) {
        load_later(node, text, now, now);
    }

    fn load_later(node: &mut NodeCopy, text: Option<&str>, saved_at: u64, now: u64) {
        node.load(
            NAME,
            NAME,
            text,
            Occasion::Shared { now, saved_at, is_reload: false, is_new_file_edited: false },
        );
    }

    /// Lets each node exchange twice with the stored record, and returns the texts that they enforce.
    fn exchange(stored: &mut Record, nodes: &mut [NodeCopy]) -> String {
        for _ in 0..2 {
            for node in &mut *nodes {
                node.record.follow(stored);
                stored.add_newer(&node.record);
            }
        }
        nodes.iter().map(|node| node.record.text(NAME).unwrap_or("-")).collect()
    }

    #[test]
    fn only_an_edit_replaces_the_rules_of_a_cluster() {
        let (mut stored, mut nodes) = (Record::default(), vec![NodeCopy::default(); 3]);
        load(&mut nodes[0], Some("a"), 10);
        load(&mut nodes[1], Some("b"), 20);
        load(&mut nodes[2], None, 30);
        assert_eq!(exchange(&mut stored, &mut nodes), "aaa");
        load(&mut nodes[1], Some("b"), 40);
        load(&mut nodes[0], None, 50);
        assert_eq!(exchange(&mut stored, &mut nodes), "aaa");
        load(&mut nodes[2], Some("c"), 70);
        load(&mut nodes[1], Some("d"), 60);
        assert_eq!(exchange(&mut stored, &mut nodes), "ccc");
        load(&mut nodes[1], Some("e"), 5);
        assert_eq!(exchange(&mut stored, &mut nodes), "eee", "a slow clock loses no edit");
        nodes[1].record.revoke(b"ca", &[0, 255]);
        exchange(&mut stored, &mut nodes);
        assert_eq!(exchange(&mut Record::default(), &mut nodes), "eee", "lost commits");
        let revoked = Vec::from_iter(nodes[0].record.revocations());
        assert_eq!(revoked, [(b"ca".to_vec(), vec![0, 255])]);
    }

    #[test]
    fn edit_that_is_loaded_late_does_not_undo_a_later_one() {
        let (mut stored, mut nodes) = (Record::default(), vec![NodeCopy::default(); 3]);
        for node in &mut nodes {
            load(node, Some("a"), 10);
        }
        load(&mut nodes[0], Some("c"), 30);
        assert_eq!(exchange(&mut stored, &mut nodes[..2]), "cc");
        load_later(&mut nodes[1], Some("b"), 20, 40);
        load_later(&mut nodes[2], Some("b"), 20, 40);
        assert_eq!(exchange(&mut stored, &mut nodes), "ccc");
        load(&mut nodes[1], Some("b"), 50);
        assert_eq!(exchange(&mut stored, &mut nodes), "bbb", "it was saved again");
        load_later(&mut nodes[1], Some("d"), 1, 60);
        assert_eq!(exchange(&mut stored, &mut nodes), "ddd", "it replaces the text in force");
    }

    #[test]
    fn upgraded_nodes_keep_their_different_rules_until_an_edit() {
        let (mut stored, mut nodes) = (Record::default(), vec![NodeCopy::default(); 3]);
        for (node, text) in nodes.iter_mut().zip(["a", "b"]) {
            node.load(NAME, NAME, Some(text), Occasion::Separate(Rank::Kept));
        }
        assert_eq!(exchange(&mut stored, &mut nodes), "aba");
        load(&mut nodes[1], Some("c"), 1);
        assert_eq!(exchange(&mut stored, &mut nodes), "ccc");
    }
}
