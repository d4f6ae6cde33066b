//! Adjusts a restored database at its first start, before any session exists. Repeating a step is harmless.

use catalog::databases::rows_of;
use catalog::{BOOTSTRAP_DATABASE, BOOTSTRAP_ROLE, Descriptor, Role};
use protocol::Timestamp;
use protocol::transaction::{ConflictClass, Write};
use types::{SqlError, SqlResult, sqlstate};

use crate::services::sequences::reserve;
use crate::services::sequences::rows::Stored;
use crate::services::{Services, scram};

/// Sequences advanced by one transaction.
const BATCH: usize = 1_000;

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
    services.run_small(make).await
}

/// Discards the next `count` values of every sequence of every database, or as many as it has left.
pub async fn skip_sequences(services: &Services, count: u32) -> SqlResult<()> {
    if count == 0 {
        return Ok(());
    }
    let catalogs = services.all_catalogs(services.storage.watermark())?;
    let sequences: Vec<_> = catalogs
        .iter()
        .flat_map(|catalog| catalog.relations())
        .filter_map(|relation| Some((relation.oid, relation.sequence.as_ref()?)))
        .collect();
    for batch in sequences.chunks(BATCH) {
        let make = |tau| {
            let mut writes = Vec::new();
            for &(oid, definition) in batch {
                let stored = Stored::read(services, oid, tau)?;
                if let Some((.., after)) =
                    reserve(stored.counter(definition)?, definition, count.into())
                {
                    writes.extend(stored.advanced_to(after).update(oid));
                }
            }
            Ok((writes, ()))
        };
        services.run_small(make).await?;
    }
    Ok(())
}
