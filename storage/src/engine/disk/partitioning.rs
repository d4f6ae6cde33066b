//! Upgrades a storage folder from before Quorate 0.2, by changing how fjall, the key-value engine,
//! partitions index and filter blocks.
//!
//! fjall stores a keyspace's options when it creates the keyspace, and has no call to change them.
//! This module therefore replaces the options directly in fjall's list of keyspaces. It does so in
//! one atomic ingestion, while fjall is closed. Each SSTable describes its own layout, so old files
//! stay readable until compactions replace them, and Quorate 0.2 can still open the folder.

use std::path::Path;

use lsm_tree::{AbstractTree, Config, Guard, SeqNo, SequenceNumberCounter};

use super::IS_PARTITIONED;

/// The suffix shared by the keys under which fjall stores its two partitioning options, for index
/// blocks and for filter blocks.
const OPTION_SUFFIX: &[u8] = b"_block_partitioning_policy";
/// fjall's default partitioning policy in its stored form: the number of levels, then one byte for
/// each level.
const DEFAULT_POLICY: [u8; 5] = [4, 0, 0, 0, 1];

/// Replaces fjall's default partitioning options with those of `IS_PARTITIONED`. fjall stores the
/// options in its list of keyspaces, which is in the folder `list`. The caller must hold the
/// engine's lock.
pub(super) fn upgrade(list: &Path) -> lsm_tree::Result<()> {
    if !list.join("current").exists() {
        return Ok(());
    }
    let next = SequenceNumberCounter::default();
    let tree = Config::new(list, next.clone(), SequenceNumberCounter::default()).open()?;
    let mut outdated = Vec::new();
    for entry in tree.iter(SeqNo::MAX, None) {
        let (key, value) = entry.into_inner()?;
        if key.ends_with(OPTION_SUFFIX) && *value == DEFAULT_POLICY {
            outdated.push(key);
        }
    }
    if outdated.is_empty() {
        return Ok(());
    }
    next.set(tree.get_highest_seqno().map_or(0, |highest| highest + 1));
    let policy = [&[IS_PARTITIONED.len() as u8][..], &IS_PARTITIONED.map(u8::from)].concat();
    let mut ingestion = tree.ingestion()?;
    for key in outdated {
        ingestion.write(key, &policy[..])?;
    }
    ingestion.finish()
}

#[cfg(test)]
mod tests {
    use fjall::{Database, KeyspaceCreateOptions, PersistMode};

    use super::super::{DiskEngine, DiskOptions, spaced};
    use super::*;
    use crate::engine::{KvEngine, Space};

    #[test]
    fn upgrade_to_partitioned_sstable_indexes_keeps_rows() {
        let folder = tempfile::tempdir().expect("a temporary directory can be made");
        {
            let database = Database::builder(folder.path()).open().expect("created");
            let tree = database.keyspace("versions", KeyspaceCreateOptions::default).expect("made");
            assert_ne!(*tree.config.index_block_partitioning_policy, IS_PARTITIONED);
            tree.insert(spaced(Space::Latest, b"key"), "value").expect("written");
            database.persist(PersistMode::SyncAll).expect("synced");
        }
        let options = DiskOptions { reserve_bytes: 0, ..Default::default() };
        for _ in 0..2 {
            let engine = DiskEngine::open(folder.path(), &options).expect("opened");
            assert_eq!(*engine.tree.config.index_block_partitioning_policy, IS_PARTITIONED);
            assert_eq!(*engine.tree.config.filter_block_partitioning_policy, IS_PARTITIONED);
            let value = engine.get(Space::Latest, b"key").expect("read");
            assert_eq!(value.as_deref(), Some(&b"value"[..]));
        }
    }
}
