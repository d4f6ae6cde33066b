//! The online integrity check behind `quorate check`.
//!
//! For each database it checks the catalog, then one table at a time. It only reads MVCC snapshots,
//! so it takes no locks and conflicts with no transaction. Results are streamed as [`Event`]s;
//! memory does not depend on the size of a table.
//!
//! | module | job |
//! | --- | --- |
//! | `references` | every OID in a descriptor resolves, and stored SQL still binds |
//! | `table` | the scans over one table, and their snapshot |
//! | `constraints` | one row against its constraints |
//! | `indexes` | one index against the rows |
//! | `restore` | recreates missing schemas and roles, on request; the only part that writes |
//! | [`lost_catalog`] | substitutes for the catalog rows of a bad block, for `quorate node salvage` |
//! | `report` | what is sent to the client |

mod constraints;
mod domains;
mod hidden_functions;
mod indexes;
mod key_names;
mod large_values;
pub mod lost_catalog;
mod old_collations;
mod references;
mod report;
mod restore;
mod table;

use std::sync::Arc;
use std::time::Duration;

use catalog::{Catalog, Relation};
use protocol::Timestamp;
use query_processor::Services;
use query_processor::inspection::SystemSession;
use serde::{Deserialize, Serialize};
use types::{Oid, SqlError, SqlResult, sqlstate};

pub use key_names::KeyNames;
pub use report::{Event, Problem, ProblemKind, Progress, Reporter, Skipped, Totals};

/// The scope and options of a check.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Request {
    /// The database to check; all databases if `None`.
    pub database: Option<String>,
    /// The table to check, with its partitions, as `name` or `schema.name`. If `None`, all tables
    /// and the catalog are checked.
    pub table: Option<String>,
    /// The age at which the check replaces its snapshot with a new one, so that it does not block
    /// garbage collection.
    pub snapshot_age: Duration,
    /// Whether to recreate schemas and roles that are missing but still referenced.
    pub restore_missing: bool,
    /// Whether the node also compares the replicas.
    #[serde(default)]
    pub replicas: bool,
}

/// Runs the check. Call it on a thread that may block. Any damage that it finds goes to `reporter`.
/// An `Err` means only that the check could not be completed.
pub fn run(services: &Arc<Services>, request: &Request, reporter: &mut Reporter) -> SqlResult<()> {
    let tau = services.block_on(services.committer.fresh_snapshot(Timestamp::ZERO))?;
    let databases = select(services.all_catalogs(tau)?, request)?;
    reporter.expect_tables(databases.iter().map(|(_, tables)| tables.len() as u64).sum());
    for (catalog, tables) in databases {
        let name = database_name(&catalog);
        reporter.begin_database(name);
        let system = SystemSession::in_database(services, &catalog)?;
        match check_database(&system, &tables, request, reporter) {
            Err(_) if is_dropped(services, catalog.database) => {
                reporter.skipped(format!("database {name}"), "dropped during the check")?;
            }
            result => result?,
        }
    }
    Ok(())
}

fn check_database(
    system: &SystemSession,
    tables: &[Arc<Relation>],
    request: &Request,
    reporter: &mut Reporter,
) -> SqlResult<()> {
    if request.restore_missing {
        restore::run(system, reporter)?;
    }
    if request.table.is_none() {
        references::check(system, reporter)?;
    }
    tables.iter().try_for_each(|table| table::check(system, table, request.snapshot_age, reporter))
}

fn is_dropped(services: &Services, database: Oid) -> bool {
    let catalog = services.latest_shared_catalog();
    catalog.is_ok_and(|catalog| catalog.databases().all(|known| known.oid != database))
}

/// The requested databases, each with its requested tables.
fn select(
    mut catalogs: Vec<Arc<Catalog>>,
    request: &Request,
) -> SqlResult<Vec<(Arc<Catalog>, Vec<Arc<Relation>>)>> {
    if let Some(name) = &request.database {
        catalogs.retain(|catalog| database_name(catalog) == name);
        if catalogs.is_empty() {
            let message = format!("database \"{name}\" does not exist");
            return Err(SqlError::new(sqlstate::INVALID_CATALOG_NAME, message));
        }
    }
    let mut selected = Vec::new();
    for catalog in catalogs {
        let is_wanted = |table: &&Arc<Relation>| {
            catalog::is_stored(table.kind)
                && request.table.as_ref().is_none_or(|name| is_named(&catalog, table, name))
        };
        let mut tables: Vec<_> = catalog.relations().filter(is_wanted).cloned().collect();
        if request.table.is_none() || !tables.is_empty() {
            tables.retain(|table| !table.is_partitioned());
            selected.push((catalog, tables));
        }
    }
    match &request.table {
        Some(name) if selected.is_empty() => Err(SqlError::new(
            sqlstate::UNDEFINED_TABLE,
            format!("table \"{name}\" does not exist"),
        )),
        _ => Ok(selected),
    }
}

/// Whether the table, or a table that it is a partition of, has this name.
fn is_named(catalog: &Catalog, table: &Arc<Relation>, name: &str) -> bool {
    /// Ends the loop if a damaged catalog has a cycle of partitions.
    const MAXIMUM_DEPTH: usize = 1_000;
    std::iter::successors(Some(table), |table| catalog.relation(table.partition.as_ref()?.parent))
        .take(MAXIMUM_DEPTH)
        .any(|table| table.name == name || qualified(catalog, table.schema, &table.name) == name)
}

fn database_name(catalog: &Catalog) -> &str {
    catalog.own_database().map_or("", |database| &database.name)
}

/// A schema-qualified, quoted name. A missing schema is shown with the name that
/// `--restore-missing` would give it.
fn qualified(catalog: &Catalog, schema: Oid, name: &str) -> String {
    match catalog.schema(schema) {
        Some(schema) => catalog::qualified(&schema.name, name),
        None => catalog::qualified(&restore::schema_name(schema), name),
    }
}

/// Whether the error is caused by the node or the cluster rather than by the object being checked.
fn is_operational(error: &SqlError) -> bool {
    matches!(error.sqlstate().get(..2), Some("08" | "3D" | "40" | "53" | "57" | "58"))
}
