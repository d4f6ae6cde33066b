//! The first start: what a new database contains.

use std::sync::Arc;

use bytes::Bytes;
use catalog::databases::{first_rows, has_templates, rows_of, templates};
use catalog::{BOOTSTRAP_DATABASE, Descriptor};
use protocol::TransactionId;
use protocol::transaction::{CommitRequest, ConflictClass, Write};
use query_processor::Services;
use uuid::Uuid;

use crate::data_directory::{DataDirectory, write_private};
use crate::exit::Exit;

/// The file that keeps the generated password of role `admin`.
pub const PASSWORD_FILE: &str = "admin-password";
/// Letters and digits that are not mistaken for each other.
const ALPHABET: &[u8] = b"abcdefghijkmnpqrstuvwxyzABCDEFGHJKLMNPQRSTUVWXYZ23456789";
const PASSWORD_LENGTH: usize = 24;

/// Makes the catalog of a new database if there is none. Returns the password of `admin` if it was made now.
pub async fn ensure(
    services: &Arc<Services>,
    directory: &DataDirectory,
) -> Result<Option<String>, Exit> {
    let tau = services.storage.watermark();
    let catalog = services
        .catalog_at(tau)
        .map_err(|error| Exit::failure(format!("the catalog cannot be read: {error}")))?;
    if catalog.roles().next().is_some() {
        if !has_templates(&catalog) {
            ensure_templates(services).await;
        }
        return Ok(None);
    }
    let password = match directory.identity.secure {
        true => Some(password(directory)?),
        false => None,
    };
    let mut writes = Vec::new();
    for mut descriptor in catalog::bootstrap_descriptors() {
        if let (Descriptor::Role(role), Some(password)) = (&mut descriptor, &password) {
            let verifier = query_processor::scram::verifier(password)
                .map_err(|error| Exit::failure(error.to_string()))?;
            role.verifier = Some(verifier);
        }
        writes.extend(writes_of(rows_of(&descriptor, BOOTSTRAP_DATABASE)));
    }
    writes.extend(template_writes());
    let request = CommitRequest {
        id: TransactionId(Uuid::now_v7()),
        tau_start: tau,
        writes,
        additions: Vec::new(),
        checks: Vec::new(),
        ranges: Vec::new(),
        schema: Vec::new(),
    };
    match services.commit_visibly(request).await {
        Ok(_) => Ok(password),
        Err(error) => Err(Exit::failure(format!("could not initialize the catalog: {error:?}"))),
    }
}

fn writes_of(rows: Vec<(Bytes, Bytes)>) -> impl Iterator<Item = Write> {
    let class = Some(ConflictClass::Exclusive);
    rows.into_iter().map(move |(key, value)| Write { key, value: Some(value), class })
}

/// What is in `template1` and `template0`.
fn template_writes() -> Vec<Write> {
    let rows = templates().into_iter().flat_map(|template| first_rows(template.oid));
    writes_of(rows.collect()).collect()
}

/// Clusters that are older than the templates get them at the next start of a node that can commit.
async fn ensure_templates(services: &Arc<Services>) {
    let made = services.run_small(|tau| {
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
    if let Err(error) = made.await {
        tracing::warn!(%error, "could not create the template databases");
    }
}

/// The password in the data directory, made if there is none: a first start that failed half-way keeps it.
fn password(directory: &DataDirectory) -> Result<String, Exit> {
    let path = directory.file(PASSWORD_FILE);
    if let Ok(text) = std::fs::read_to_string(&path)
        && !text.trim().is_empty()
    {
        return Ok(text.trim().to_owned());
    }
    let password: String = (0..PASSWORD_LENGTH)
        .map(|_| char::from(ALPHABET[rand::random_range(0..ALPHABET.len())]))
        .collect();
    write_private(&path, format!("{password}\n").as_bytes())?;
    Ok(password)
}
