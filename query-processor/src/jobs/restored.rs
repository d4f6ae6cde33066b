//! The parts of a restore from backup that need the catalog: choosing the tables to load, and the
//! changes that the restored node makes at its first start.
//!
//! Those changes are made before any session exists, and are safe to repeat.

use catalog::databases::rows_of;
use catalog::{BOOTSTRAP_DATABASE, BOOTSTRAP_ROLE, Catalog, Descriptor, Role};
use protocol::key::{JOB_TABLE, STAGED_CONTENT_TABLE};
use protocol::storage::StoredRow;
use protocol::transaction::{ConflictClass, Write};
use protocol::{TableId, Timestamp};
use types::{Oid, SqlError, SqlResult, sqlstate};

use crate::execution::ddl::job_record::{Job, State};
use crate::execution::large_objects::store::LARGE_OBJECT_TABLE;
use crate::services::{Services, scram};

/// The tables of a backup that are still in use, by the same rules that the [garbage
/// collector](super::garbage) applies. Every other table in the backup was dropped, replaced by a
/// rewrite, or loaded by a transaction that did not commit.
pub struct LiveTables(Vec<Catalog>);

impl LiveTables {
    /// Reads the catalogs of a backup through `scan`, which returns the rows under a key prefix.
    /// Returns `None`, meaning that the tables in use are unknown, if anything is unreadable or a
    /// schema change job was running when the backup was taken.
    pub fn read(scan: impl Fn(Vec<u8>) -> Option<Vec<StoredRow>>) -> Option<LiveTables> {
        let has_ended = |row: &StoredRow| {
            Job::decode(&row.value).is_some_and(|job| job.state != State::Running)
        };
        if !scan(JOB_TABLE.0.to_be_bytes().to_vec())?.iter().all(has_ended) {
            return None;
        }
        let unreadable = || SqlError::new(sqlstate::IO_ERROR, "could not read the catalog");
        let scan = |prefix| scan(prefix).ok_or_else(unreadable);
        let is_complete = |catalog: &Catalog| catalog.check_complete().is_ok();
        let first = Catalog::load(Timestamp::ZERO, scan).ok().filter(is_complete)?;
        let load =
            |database: Oid| first.load_other(database, scan).ok().flatten().filter(is_complete);
        let others = first.databases().filter(|database| database.oid != BOOTSTRAP_DATABASE);
        let mut catalogs = others.map(|database| load(database.oid)).collect::<Option<Vec<_>>>()?;
        catalogs.push(first);
        Some(LiveTables(catalogs))
    }

    pub fn contains(&self, table: TableId) -> bool {
        [LARGE_OBJECT_TABLE, STAGED_CONTENT_TABLE].contains(&table)
            || self.0.iter().any(|catalog| catalog.relation_of_table(table).is_some())
    }
}

fn admin(services: &Services, tau: Timestamp) -> SqlResult<Role> {
    let role = services.catalog_at(tau)?.role(BOOTSTRAP_ROLE).map(|role| Role::clone(role));
    role.ok_or_else(|| {
        SqlError::new(sqlstate::UNDEFINED_OBJECT, "the bootstrap role does not exist")
    })
}

pub fn admin_has_password(services: &Services) -> SqlResult<bool> {
    Ok(admin(services, services.storage.watermark())?.verifier.is_some())
}

pub async fn set_admin_password(services: &Services, password: &str) -> SqlResult<()> {
    let make = |tau| {
        let mut role = admin(services, tau)?;
        role.verifier = Some(scram::verifier(password)?);
        let write =
            |(key, value)| Write { key, value: Some(value), class: Some(ConflictClass::Exclusive) };
        Ok((
            rows_of(&Descriptor::Role(role), BOOTSTRAP_DATABASE).into_iter().map(write).collect(),
            (),
        ))
    };
    services.committer.run_internal_transaction(make).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restore_keeps_large_objects_and_staged_blocks_although_no_catalog_lists_them() {
        assert!(LiveTables(Vec::new()).contains(LARGE_OBJECT_TABLE));
        assert!(LiveTables(Vec::new()).contains(STAGED_CONTENT_TABLE));
    }
}
