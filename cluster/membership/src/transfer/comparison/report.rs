//! Finds the differences between the digests of one range, and collects those of a pass.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use protocol::key::table_of;
use protocol::slots::slot_of;
use protocol::{TableId, Timestamp};
use serde::{Deserialize, Serialize};
use storage::digest::Digest;

/// Further tables and keys are only counted.
const TABLES_MAX: usize = 256;
const EXAMPLES_MAX: usize = 5;

/// A key on which its holders disagree.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct DifferingKey {
    pub key: Bytes,
    /// For each value, the nodes that have it.
    values: Vec<Vec<u32>>,
    /// The holders that have no such key.
    lacking: Vec<u32>,
}

impl DifferingKey {
    /// Says which nodes agree, as in "one value on nodes 1, 2; missing on node 3".
    pub fn holders(&self) -> String {
        let names = std::iter::once("one value").chain(std::iter::repeat("another"));
        let groups = names.zip(&self.values).chain([("missing", &self.lacking)]);
        let describe = |(what, nodes): (&str, &Vec<u32>)| {
            let ids: Vec<String> = nodes.iter().map(u32::to_string).collect();
            format!("{what} on node{} {}", if ids.len() > 1 { "s" } else { "" }, ids.join(", "))
        };
        groups.filter(|(_, nodes)| !nodes.is_empty()).map(describe).collect::<Vec<_>>().join("; ")
    }
}

/// The differing keys of one table and its indexes.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Differences {
    pub count: u64,
    pub examples: Vec<DifferingKey>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Report {
    /// When the pass has ended, if all nodes took part.
    pub completed_at: Option<Timestamp>,
    /// The bytes that all nodes together have hashed.
    pub bytes: u64,
    pub differing_keys: u64,
    pub tables: BTreeMap<TableId, Differences>,
    /// The nodes that were left out, and why.
    pub absent: BTreeMap<u32, String>,
}

fn holders(
    digests: &BTreeMap<u32, Digest>,
    slot: Option<u8>,
) -> impl Iterator<Item = (&u32, &Digest)> {
    digests.iter().filter(move |(_, digest)| slot.is_none_or(|slot| digest.held.contains(slot)))
}

/// The slots whose holders have different hashes, in order.
pub(super) fn differing_slots(digests: &BTreeMap<u32, Digest>) -> Vec<Option<u8>> {
    let differs = |slot: &Option<u8>| {
        let hashes = holders(digests, *slot).map(|(_, digest)| digest.slots.get(slot));
        hashes.collect::<BTreeSet<_>>().len() > 1
    };
    [None].into_iter().chain((0..=u8::MAX).map(Some)).filter(differs).collect()
}

impl Report {
    /// Adds the nodes' digests of one range. They must list the rows of its differing slots.
    pub(super) fn add(&mut self, digests: &BTreeMap<u32, Digest>) {
        self.bytes += digests.values().map(|digest| digest.bytes).sum::<u64>();
        for key in digests.values().flat_map(|digest| digest.rows.keys()).collect::<BTreeSet<_>>() {
            let mut groups = BTreeMap::<Option<&u64>, Vec<u32>>::new();
            for (node, digest) in holders(digests, slot_of(key)) {
                groups.entry(digest.rows.get(key)).or_default().push(*node);
            }
            if groups.len() < 2 {
                continue;
            }
            self.differing_keys += 1;
            let table = table_of(key).unwrap_or(TableId(0));
            if self.tables.len() == TABLES_MAX && !self.tables.contains_key(&table) {
                continue;
            }
            let Differences { count, examples } = self.tables.entry(table).or_default();
            *count += 1;
            if examples.len() < EXAMPLES_MAX {
                let lacking = groups.remove(&None).unwrap_or_default();
                let mut values: Vec<_> = groups.into_values().collect();
                values.sort();
                examples.push(DifferingKey { key: key.clone(), values, lacking });
            }
        }
    }

    /// Takes the result of a later pass. Only a complete pass clears differences.
    pub(super) fn update(&mut self, later: Report) {
        match later.completed_at.is_some() || later.differing_keys > 0 {
            true => {
                *self = Report { completed_at: later.completed_at.or(self.completed_at), ..later }
            }
            false => self.absent = later.absent,
        }
    }

    pub(super) fn log(&self) {
        for (table, Differences { count, examples }) in &self.tables {
            let describe = |one: &DifferingKey| format!("{:x} ({})", one.key, one.holders());
            let keys = examples.iter().map(describe).collect::<Vec<_>>().join(", ");
            tracing::error!(
                storage_id = table.0,
                count,
                keys,
                "replicas differ; run quorate check --replicas"
            );
        }
        for (node, reason) in &self.absent {
            tracing::warn!(node, reason, "a node was left out of the comparison of replicas");
        }
    }
}

#[cfg(test)]
mod tests {
    use protocol::key::prefix;
    use protocol::slots::SlotSet;

    use super::*;

    #[test]
    fn only_holders_are_compared_and_only_a_complete_pass_clears_a_difference() {
        let key = Bytes::from([&prefix(TableId(2_000), 1)[..], b"row"].concat());
        let digest = |held, hash: Option<u64>| Digest {
            held,
            slots: BTreeMap::from_iter(hash.map(|hash| (slot_of(&key), hash))),
            rows: BTreeMap::from_iter(hash.map(|hash| (key.clone(), hash))),
            ..Digest::default()
        };
        let holder = |hash| digest(SlotSet::ALL, hash);
        let mut digests = BTreeMap::from([
            (1, holder(Some(7))),
            (2, holder(Some(7))),
            (3, digest(SlotSet::NONE, None)),
        ]);
        assert_eq!(differing_slots(&digests), []);
        digests.extend([(4, holder(Some(6))), (5, holder(None))]);
        assert_eq!(differing_slots(&digests), [slot_of(&key)]);
        let mut report = Report::default();
        report.add(&digests);
        report.update(Report { absent: [(4, String::new())].into(), ..Report::default() });
        let found = report.tables[&TableId(2_000)].examples[0].holders();
        assert_eq!(found, "one value on nodes 1, 2; another on node 4; missing on node 5");
        report.update(Report { completed_at: Some(Timestamp(1)), ..Report::default() });
        assert!(report.differing_keys == 0 && report.tables.is_empty());
    }
}
