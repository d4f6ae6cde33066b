//! Finds the tables whose old row versions a stalled replication slot needs.
//!
//! A consumer names its publications only when it reads, and each change is decoded with the catalog of its
//! commit. So a `pgoutput` slot holds each table that any publication of its database has covered in any
//! version of the catalog, and a `test_decoding` slot all tables of its database. The versions are not
//! ordered, but united. That can only add tables.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use catalog::Descriptor;
use catalog::databases::database_of;
use change_feed::record::{self, Plugin};
use protocol::TableId;
use types::Oid;

/// All versions of the catalog of one database.
#[derive(Default)]
struct Database {
    holds_all: bool,
    /// The tables and schemas that a publication names.
    members: Vec<Oid>,
    /// The relations of each schema, and the partitions of each table.
    parts: BTreeMap<Oid, BTreeSet<Oid>>,
    storage_ids: BTreeMap<Oid, BTreeSet<TableId>>,
}

impl Database {
    fn add(&mut self, descriptor: &Descriptor) {
        if let Descriptor::Publication(publication) = descriptor {
            self.holds_all |= publication.all_tables;
        } else if let Descriptor::PublicationMember(member) = descriptor {
            self.members.push(member.object);
        } else if let Descriptor::Relation(relation) = descriptor {
            self.storage_ids.entry(relation.oid).or_default().insert(relation.table_id);
            let parent = relation.partition.as_ref().map(|partition| partition.parent);
            for whole in parent.into_iter().chain([relation.schema]) {
                self.parts.entry(whole).or_default().insert(relation.oid);
            }
        }
    }

    fn held(mut self) -> BTreeSet<TableId> {
        if self.holds_all {
            return self.storage_ids.into_values().flatten().collect();
        }
        let mut held = BTreeSet::new();
        while let Some(object) = self.members.pop() {
            held.extend(self.storage_ids.remove(&object).unwrap_or_default());
            self.members.extend(self.parts.remove(&object).unwrap_or_default());
        }
        held
    }
}

/// The storage ids that the slots with these rows may read, given the key and the value of each version of
/// each descriptor. `None` if a row cannot be decoded.
pub fn held_tables(
    slots: &[Bytes],
    descriptors: &mut dyn Iterator<Item = (Bytes, Bytes)>,
) -> Option<BTreeSet<TableId>> {
    let mut databases = BTreeMap::<Oid, Database>::new();
    for row in slots {
        let slot = record::decode(row).ok()?;
        databases.entry(slot.database).or_default().holds_all |= match slot.plugin {
            Plugin::PgOutput => false,
            Plugin::TestDecoding => true,
        };
    }
    for (key, value) in descriptors {
        if let Some(database) = databases.get_mut(&database_of(&key)) {
            database.add(&Descriptor::decode(&value)?);
        }
    }
    Some(databases.into_values().flat_map(Database::held).collect())
}
