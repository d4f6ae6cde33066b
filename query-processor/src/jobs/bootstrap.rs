//! Creates the initial catalog of a new cluster, like `initdb`.

use std::sync::Arc;

use bytes::Bytes;
use catalog::databases::{first_rows, has_templates, rows_of, templates};
use catalog::{BOOTSTRAP_DATABASE, Descriptor};
use protocol::transaction::{ConflictClass, Write};
use types::{SqlError, SqlResult, sqlstate};

use crate::services::{Services, scram};

/// Whether the catalog exists. Adds the template databases to an older catalog that lacks them.
pub async fn is_initialized(services: &Arc<Services>) -> SqlResult<bool> {
    let catalog = services.latest_shared_catalog()?;
    let exists = catalog.roles().next().is_some();
    if exists && !has_templates(&catalog) {
        ensure_templates(services).await;
    }
    Ok(exists)
}

/// Creates the bootstrap role with this password, and the standard databases. Fails if the catalog
/// exists.
pub async fn initialize(services: &Services, password: Option<&str>) -> SqlResult<()> {
    let mut writes = Vec::new();
    for mut descriptor in catalog::bootstrap_descriptors() {
        if let (Descriptor::Role(role), Some(password)) = (&mut descriptor, password) {
            role.verifier = Some(scram::verifier(password)?);
        }
        writes.extend(writes_of(rows_of(&descriptor, BOOTSTRAP_DATABASE)));
    }
    writes.extend(template_writes());
    let make = |tau| match services.catalog_at(tau)?.roles().next() {
        Some(_) => Err(SqlError::new(sqlstate::DUPLICATE_OBJECT, "the catalog already exists")),
        None => Ok((writes.clone(), ())),
    };
    services.committer.run_internal_transaction(make).await
}

fn writes_of(rows: Vec<(Bytes, Bytes)>) -> impl Iterator<Item = Write> {
    let class = Some(ConflictClass::Exclusive);
    rows.into_iter().map(move |(key, value)| Write { key, value: Some(value), class })
}

/// The initial contents of `template1` and `template0`.
fn template_writes() -> Vec<Write> {
    let rows = templates().into_iter().flat_map(|template| first_rows(template.oid));
    writes_of(rows.collect()).collect()
}

/// Creates the template databases if they are missing. A failure is only logged, and the next node
/// that starts tries again.
async fn ensure_templates(services: &Arc<Services>) {
    let created = services.committer.run_internal_transaction(|tau| {
        let catalog = services.catalog_at(tau)?;
        if has_templates(&catalog) {
            return Ok((Vec::new(), ()));
        }
        let rows = templates().map(Descriptor::Database);
        let rows = rows.iter().flat_map(|template| rows_of(template, BOOTSTRAP_DATABASE));
        let mut writes = template_writes();
        writes.extend(writes_of(rows.collect()));
        Ok((writes, ()))
    });
    if let Err(error) = created.await {
        tracing::warn!(%error, "could not create the template databases");
    }
}
