//! The rules that a node enforces, and how they differ from those that its cluster stores.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use data_directory::access::{FILE, NodeCopy, Occasion, Rank, Record, Text};
use data_directory::{MAPS_FILE, RULES_FILE};
use gateway::HbaRules;
use gateway::hba::{parse, parse_maps};
use membership::{Identity, Role};
use node_inventory::describe::Sharing;
use protocol::Feature;
use runtime::clock::machine_time;
use tokens::{KeyFile, KeyLocation};

use super::settled::changed_at;

const KEY_FILE_PREFIX: &str = "the key file ";

/// How a node's copy reaches the stored record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Delivery {
    Committed,
    /// The node is a witness, or belongs to a standby.
    Forwarded,
}

/// What a node has last read from its cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Followed {
    /// The digest of the stored record; `None` if there is none.
    pub digest: Option<String>,
    /// The cluster version permits storing one.
    pub may_store: bool,
    pub delivery: Delivery,
}

pub(super) struct State {
    pub copy: NodeCopy,
    /// The copy as it is on disk.
    pub saved: NodeCopy,
    /// The rules at the top of the node's file that apply to this node alone, before all others.
    pub own_rules: String,
    /// The key files of the enforced rules.
    pub key_files: BTreeMap<PathBuf, KeyFile>,
    role: Role,
    /// The rules belong to the cluster. Before cluster version 7, each node has its own.
    is_shared: bool,
    /// The cluster's record; `None` until the node can read rows.
    stored: Option<(Record, Followed)>,
    /// The record and the own rules that the listeners have.
    enforced: Option<(Record, String)>,
}

/// Why a part of a node's copy is not in the cluster's record.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Difference {
    Newer,
    Kept,
    /// See [`is_withheld`].
    Withheld,
}

/// How a node's copy relates to the cluster's record.
#[derive(Default)]
pub(super) struct Standing {
    pub followed: Option<Followed>,
    pub sharing: Sharing,
    /// The node has something to add to the cluster's record.
    pub has_news: bool,
    has_own_rules: bool,
    /// The rules that other nodes have kept limit this node's.
    is_limited: bool,
    differences: Vec<(String, Difference)>,
}

/// The name in a [`Record`] of a file that a token rule names by `path`.
pub(super) fn key_file_name(path: &Path) -> String {
    format!("{KEY_FILE_PREFIX}{}", path.display())
}

/// Every text was valid when it was loaded. If this release rejects one, nobody can log in by it.
fn rules_of(own_rules: &str, record: &Record) -> HbaRules {
    let text = record.text(RULES_FILE).unwrap_or(HbaRules::DEFAULT);
    let rules = HbaRules::new(parse(&format!("{own_rules}{text}")));
    let mut rules = rules.unwrap_or_else(|_| rules_without_text(own_rules));
    if let Err((line, error)) = rules.set_maps(parse_maps(record.text(MAPS_FILE).unwrap_or(""))) {
        tracing::debug!(line, error, "ignoring invalid identity maps");
    }
    rules
}

fn rules_without_text(own_rules: &str) -> HbaRules {
    HbaRules::new(parse(own_rules)).expect("valid own rules")
}

/// The kind of each key file that the rules name, by its path in the rules.
pub(super) fn key_files_of(rules: &HbaRules) -> BTreeMap<PathBuf, KeyFile> {
    let kind = |path: &Path| {
        let location = KeyLocation::File(path.to_owned());
        match rules.token_rules().any(|rule| rule.policy.keys.location == location) {
            true => KeyFile::KeySet,
            false => KeyFile::Authorities,
        }
    };
    rules.key_files().map(|path| (path.to_owned(), kind(path))).collect()
}

pub(super) fn key_files(record: &Record) -> BTreeMap<PathBuf, KeyFile> {
    key_files_of(&rules_of("", record))
}

pub(super) fn uses_maps(record: &Record) -> bool {
    !rules_of("", record).maps().is_empty()
}

/// Removes the files that the rules do not name, so that a later rule cannot bring old keys back.
pub(super) fn forget_unused_files(record: &mut Record) {
    let mut used = BTreeSet::from_iter(key_files(record).keys().map(|path| key_file_name(path)));
    used.insert(RULES_FILE.to_owned());
    used.extend(uses_maps(record).then(|| MAPS_FILE.to_owned()));
    record.files.retain(|name, _| used.contains(name));
    if record.kept(RULES_FILE).is_none() {
        record.other_kept_rules.clear();
    }
}

/// Whether a witness or a standby has rules that nobody has edited for the whole cluster, and that
/// would become the primary's. Adding or upgrading such a node must not change who can log in there.
fn is_withheld(stored: &Record, copy: &Record, delivery: Delivery) -> bool {
    let is_unedited = |rules: &Text| {
        rules.rank <= Rank::Kept && stored.text(RULES_FILE) != Some(rules.text.as_str())
    };
    delivery == Delivery::Forwarded && copy.files.get(RULES_FILE).is_some_and(is_unedited)
}

/// The stored record with what `copy` has that is newer; `None` if it has nothing.
pub(super) fn successor(stored: &Record, copy: &Record, delivery: Delivery) -> Option<Record> {
    let mut copy = copy.clone();
    // A file that was cut short on one node must not lock the clients out of all.
    let has_no_rule = copy.text(RULES_FILE).is_some_and(|text| parse(text).is_empty());
    if has_no_rule || is_withheld(stored, &copy, delivery) {
        copy.files.clear();
    }
    let mut next = stored.clone();
    next.add_newer(&copy);
    forget_unused_files(&mut next);
    (next != *stored).then_some(next)
}

impl State {
    /// A node whose copy is damaged begins like a new one, and gets the record from its cluster.
    pub fn open(data_dir: &Path, identity: &Identity) -> State {
        let saved: NodeCopy = FILE
            .read_json(data_dir)
            .inspect_err(|error| tracing::warn!(%error, "ignoring the copy of the access rules"))
            .unwrap_or_default()
            .unwrap_or_default();
        let is_shared = identity.cluster_version.has(Feature::ClusterAccess);
        let mut copy = saved.clone();
        copy.was_separate |= !is_shared && identity.role.serves_sql();
        copy.is_upgraded |= copy.was_separate;
        State {
            copy,
            saved,
            own_rules: String::new(),
            key_files: BTreeMap::new(),
            role: identity.role,
            is_shared,
            stored: None,
            enforced: None,
        }
    }

    pub fn is_shared(&self) -> bool {
        self.is_shared
    }

    pub fn occasion(&self, file: &Path, is_reload: bool, is_new_file_edited: bool) -> Occasion {
        let now = machine_time().0;
        let saved_at = changed_at(file).map_or(now, |time| time.min(now));
        match (self.is_shared, self.role.serves_sql()) {
            (true, _) => Occasion::Shared { now, saved_at, is_reload, is_new_file_edited },
            (false, true) => Occasion::Separate(Rank::Kept),
            // The file of a node without clients has protected nobody, and may be of any age.
            (false, false) => Occasion::Separate(Rank::Found),
        }
    }

    pub fn rules(&self) -> HbaRules {
        let mut rules = rules_of(&self.own_rules, &self.copy.record);
        for text in self.limits() {
            let limit = HbaRules::new(parse(&format!("{}{text}", self.own_rules)));
            rules.limit_to(limit.unwrap_or_else(|_| rules_without_text(&self.own_rules)));
        }
        rules
    }

    /// The other rules that must admit a client too. A new node cannot tell which of the kept texts
    /// is meant for it.
    fn limits(&self) -> impl Iterator<Item = &String> {
        let is_new = !self.copy.is_upgraded && self.role.serves_sql();
        is_new.then_some(&self.copy.record.other_kept_rules).into_iter().flatten()
    }

    pub fn is_enforced(&self) -> bool {
        self.enforced.as_ref().is_some_and(|(record, own_rules)| {
            *record == self.copy.record && *own_rules == self.own_rules
        })
    }

    pub fn mark_enforced(&mut self) {
        self.key_files = key_files(&self.copy.record);
        self.enforced = Some((self.copy.record.clone(), self.own_rules.clone()));
    }

    pub fn enforce_again(&mut self) {
        self.enforced = None;
    }

    pub fn absorb(&mut self, stored: Record, followed: Followed) {
        // A standby can receive the record before its own cluster version permits one.
        self.is_shared |= followed.may_store || followed.digest.is_some();
        if let Some(rules) = stored.files.get(RULES_FILE)
            && std::mem::take(&mut self.copy.was_separate)
            && rules.rank <= Rank::Kept
            && self.copy.record.text(RULES_FILE).is_none()
            && rules_of("", &stored).trusts_anybody()
        {
            // This node has asked every client for a password, and nobody has decided otherwise.
            self.copy.record.set(RULES_FILE, &format!("{}\n", HbaRules::DEFAULT), Rank::Kept);
        }
        if let Some(own) = self.copy.record.files.get_mut(RULES_FILE)
            && own.rank == Rank::Found
            && (stored.kept(RULES_FILE) == Some(own.text.as_str())
                || stored.other_kept_rules.contains(&own.text))
        {
            // A new node that was given the file of an upgraded one takes that node's place.
            own.rank = Rank::Kept;
            self.copy.is_upgraded = true;
        }
        self.copy.record.follow(&stored);
        self.stored = Some((stored, followed));
    }

    pub fn standing(&self) -> Standing {
        let has_own_rules = !self.own_rules.is_empty();
        let Some((stored, followed)) = &self.stored else {
            return Standing { has_own_rules, ..Standing::default() };
        };
        let own = &self.copy.record;
        let files =
            own.files.iter().filter(|(name, file)| stored.text(name) != Some(file.text.as_str()));
        let is_withheld = is_withheld(stored, own, followed.delivery);
        let mut differences = Vec::from_iter(files.map(|(name, file)| {
            let rank = stored.files.get(name).map(|file| file.rank);
            let is_kept = file.rank == Rank::Kept && rank == Some(Rank::Kept);
            let difference = match (is_kept, is_withheld) {
                (true, _) => Difference::Kept,
                (false, true) => Difference::Withheld,
                (false, false) => Difference::Newer,
            };
            (name.clone(), difference)
        }));
        let has_stored_rules = differences.is_empty() && !has_own_rules;
        if !stored.has_revocations_of(own) {
            differences.push(("ca.crl".to_owned(), Difference::Newer));
        }
        if !self.is_shared {
            differences.clear();
        }
        let has_news = followed.may_store
            && own != stored
            && successor(stored, own, followed.delivery).is_some();
        Standing {
            followed: Some(followed.clone()),
            sharing: Sharing { is_shared: self.is_shared, has_stored_rules },
            has_news,
            has_own_rules,
            is_limited: self.limits().next().is_some(),
            differences,
        }
    }
}

impl Standing {
    /// Whether the cluster has all that this node's copy has, or stores no rules at all.
    pub fn is_stored(&self) -> bool {
        self.differences.is_empty()
    }

    pub fn warnings(&self, is_removed_standby: bool) -> Vec<String> {
        let differences = self.differences.iter().map(|(name, difference)| {
            let cause = match difference {
                Difference::Kept => {
                    "It differed from another node's before the upgrade. Edit it on one node to suit all nodes, and reload that node."
                }
                Difference::Withheld => {
                    "The node had it before it joined or was upgraded. Edit pg_hba.conf on one node to suit all nodes, and reload that node."
                }
                Difference::Newer if is_removed_standby => {
                    "This standby was removed, and can store no rules until a failover makes it independent."
                }
                Difference::Newer => {
                    "The cluster has not stored it yet, which needs a quorum of the primary."
                }
            };
            format!("This node's version of {name} applies only here. {cause}")
        });
        let own_rules = self.has_own_rules.then(|| {
            "The first rule of pg_hba.conf lets anybody on this machine log in as admin. Remove it, and reload.".to_owned()
        });
        let limits = self.is_limited.then(|| {
            "The nodes had different rules before the upgrade, so this new node admits only the clients that all of them admit. Edit pg_hba.conf on one node to suit all nodes, and reload that node.".to_owned()
        });
        differences.chain(own_rules).chain(limits).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn standby_or_witness_passes_on_only_edited_rules() {
        const RULES: &str = "host all all all trust\n";
        for (rank, delivery, is_stored) in [
            (Rank::Found, Delivery::Forwarded, false),
            (Rank::Kept, Delivery::Forwarded, false),
            (Rank::Edited(1), Delivery::Forwarded, true),
            (Rank::Kept, Delivery::Committed, true),
        ] {
            let mut copy = Record::default();
            copy.set(RULES_FILE, RULES, rank);
            copy.revoke(b"issuer", b"serial");
            let next = successor(&Record::default(), &copy, delivery).expect("a revocation");
            assert_eq!(next.text(RULES_FILE), is_stored.then_some(RULES), "{rank:?} {delivery:?}");
            assert!(next.has_revocations_of(&copy));
        }
    }
}
