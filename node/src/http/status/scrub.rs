//! The status of scrubbing, repairs and the comparison of replicas. It names tables but no keys,
//! because the status needs no token.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

use ::check::KeyNames;
use admin::api::status::ScrubStatus;
use membership::transfer::repair::Missing;
use protocol::storage::ReadStorage;
use storage::engine::{KeyRange, Space};
use storage::repair::Repair;

use super::NodeStatus;

/// A message names at most this many tables.
const NAMES_MAX: usize = 8;

impl NodeStatus {
    /// Without SQL services or a readable catalog, tables are named by their storage ids.
    pub fn key_names(&self) -> KeyNames {
        let tau = self.member.storage().watermark();
        let catalogs = self.processors.get().and_then(|all| all.services.all_catalogs(tau).ok());
        KeyNames(catalogs.unwrap_or_default())
    }

    /// Whether a bad block keeps the node from serving. Rows that no node has are no such reason.
    pub(super) fn is_too_damaged(&self) -> bool {
        let storage = self.member.storage();
        let is_blocked = Repair::of(storage).is_some_and(|repair| repair.is_apply_blocked());
        storage.corruption().is_some() || is_blocked && self.member.missing_ranges().is_some()
    }

    pub(super) fn scrub_status(&self) -> ScrubStatus {
        let compared = self.member.last_comparison();
        ScrubStatus {
            files_verified_at: Some(self.files_verified_at.load(Ordering::Relaxed))
                .filter(|at| *at > 0),
            replicas_compared_at: compared.completed_at.map(|at| at.0),
            differing_keys: compared.differing_keys,
            is_repairing: Repair::of(self.member.storage()).is_some_and(|it| it.damage().is_some()),
        }
    }

    pub(super) fn loss_messages(&self) -> Vec<String> {
        let nodes = self.member.membership().settings().lost_commits_on.into_iter();
        let message = |node| {
            format!(
                "The cluster has lost commits that node {node} had: keep its data directory, and then run quorate cluster clear-lost-commits."
            )
        };
        nodes.map(message).collect()
    }

    pub(super) fn damage_messages(&self) -> Vec<String> {
        let mut messages = Vec::from_iter(self.member.storage().corruption().map(|reason| {
            format!("Storage is corrupt ({reason}): quorate check names the remedy.")
        }));
        messages.extend(self.member.wal_damage().map(|damage| {
            format!("The WAL is damaged ({damage}): keep this node running, and take a backup.")
        }));
        if let Some(Missing { ranges, reason }) = self.member.missing_ranges() {
            let names = self.key_names();
            let tables = |range: &KeyRange| match range.space == Space::Latest {
                true => names.objects_in(&range.start, range.end.as_deref()),
                false => vec!["the records of recent commits".to_owned()],
            };
            messages.push(match list(ranges.iter().flat_map(tables)) {
                tables if tables.is_empty() => format!("A bad block is not repaired: {reason}."),
                tables => format!("Rows of {tables} are in a bad block, and {reason}. quorate check names the keys."),
            });
        }
        let compared = self.member.last_comparison();
        if compared.differing_keys > 0 {
            let (names, count) = (self.key_names(), compared.differing_keys);
            let tables = list(compared.tables.keys().map(|table| names.table(*table)));
            messages.push(format!(
                "Replicas differ in {count} keys of {tables}: run quorate check --replicas."
            ));
        }
        messages
    }
}

fn list(names: impl Iterator<Item = String>) -> String {
    let names = Vec::from_iter(names.collect::<BTreeSet<_>>());
    match names.split_at(NAMES_MAX.min(names.len())) {
        (all, []) => all.join(", "),
        (first, rest) => format!("{} and {} more", first.join(", "), rest.len()),
    }
}
