//! A job that rebuilds the vector indexes whose entries hold only row keys, as those of releases up
//! to 0.3.0 do. Until then writers maintain such an index, because nodes of release 0.6.0 search
//! it, and queries on this node scan the table.
//!
//! 1. One commit adds a *replacement*: an index with the same definition and quantized vectors,
//!    and the ordinary job that builds it. A node of either release may run that job.
//! 2. Once the replacement is valid, one commit gives its entries to the old index, and removes it.
//!    So the index keeps its OID, name, comment and parent.
//!
//! Both commits abort the open writers of the table, as CREATE INDEX CONCURRENTLY and DROP INDEX
//! do. The catalog and the job records hold all state, so any node can take the next step, and
//! of two that race only one commits. A failed build removes only the replacement.

use std::sync::Arc;
use std::time::Duration;

use catalog::{Descriptor, DescriptorChange, Index, IndexState, Relation};
use ddl::{DdlEnvironment, Lifetime};
use executor::Environment;
use executor::vector_lists::Lists;
use protocol::TableId;
use protocol::key::prefix;
use protocol::transaction::{ConflictClass, SchemaUse, Write};
use query_processor::Services;
use query_processor::inspection::job_record::{self, Job, State, Task};
use query_processor::inspection::{StatementEnvironment, SystemSession, write_descriptors};
use types::{Oid, SqlError, SqlResult, sqlstate};

const INTERVAL: Duration = Duration::from_secs(1);
const INTERVAL_AFTER_ERROR: Duration = Duration::from_secs(10);
/// After a build has failed, its table waits this long for the next one.
const RETRY_MICROSECONDS: i64 = Duration::from_hours(1).as_micros() as i64;
/// The most tables whose indexes are rebuilt at a time.
const TABLES_MAX: usize = 8;
/// The centroids of a replacement are written in one commit. An index with more gets fewer lists.
const CENTROID_BYTES_MAX: usize = 16 << 20;
/// The start of the job's description in `sys.jobs`. The statement REINDEX starts no job.
const DESCRIPTION: &str = "REINDEX INDEX";

/// Starts the job. It runs until `services` is dropped.
pub fn start(services: &Arc<Services>) {
    let weak = Arc::downgrade(services);
    services.spawn_job(async move {
        let mut pause = INTERVAL;
        loop {
            tokio::time::sleep(pause).await;
            let Some(services) = weak.upgrade() else { return };
            pause = INTERVAL;
            if let Err(error) = round(&services).await {
                tracing::warn!(%error, "could not rebuild a vector index, and will try again");
                pause = INTERVAL_AFTER_ERROR;
            }
        }
    });
}

/// Advances the first tables that have work. An error in one does not stop the others.
async fn round(services: &Arc<Services>) -> SqlResult<()> {
    if services.node.is_standby() {
        return Ok(());
    }
    let mut result = Ok(());
    let mut busy_tables = 0;
    for table in services.with_relations(|all| all.needing_rebuild().clone())? {
        match advance(services, table).await {
            Ok(is_busy) => busy_tables += usize::from(is_busy),
            Err(error) => result = Err(error),
        }
        if busy_tables == TABLES_MAX {
            break;
        }
    }
    result
}

/// Commits the table's steps until it has none. Returns whether a rebuild is in progress.
async fn advance(services: &Arc<Services>, oid: Oid) -> SqlResult<bool> {
    let session = SystemSession::new(services, oid)?;
    loop {
        let environment = session.begin().await?;
        let Some(table) = environment.catalog.relation(oid).cloned() else { return Ok(false) };
        let mut jobs = job_record::all_at(services, environment.transaction.tau_start())?;
        jobs.retain(|job| job.relation == oid && job.description.starts_with(DESCRIPTION));
        let Some(step) = next_step(&table, &jobs, services.now()) else {
            return Ok(jobs.iter().any(|job| job.state == State::Running));
        };
        let context = Arc::clone(&environment);
        let garbage = session.run(move || write_step(&context, &table, step)).await?;
        // After a conflict or an unknown outcome, the next round finds what is left to do.
        if session.commit(&environment).await.is_err() {
            return Ok(true);
        }
        tracing::info!(table = oid, ?step, "advanced the rebuild of a vector index");
        if let Some(garbage) = garbage {
            services.node.rows_dropped(vec![garbage]);
        }
    }
}

/// One commit. The fields are positions among the table's indexes.
#[derive(Clone, Copy, Debug)]
enum Step {
    Build {
        old: usize,
    },
    /// Give the entries of a valid replacement to the old index.
    Swap {
        old: usize,
        replacement: usize,
    },
    /// Remove a replacement whose old index was dropped, changed or rebuilt by a user, or that was
    /// copied without its job.
    Remove {
        replacement: usize,
    },
    /// Make an ordinary index of a replacement that a user has attached to a partitioned index.
    Rename {
        replacement: usize,
    },
}

/// `jobs` are the builds of the table's replacements.
fn next_step(table: &Relation, jobs: &[Job], now: i64) -> Option<Step> {
    for (replacement, index) in table.indexes.iter().enumerate() {
        let Some(replaced) = index.replaced_oid() else { continue };
        if table.parent_object(index.oid).is_some() {
            return Some(Step::Rename { replacement });
        }
        let old = table.indexes.iter().position(|old| {
            old.oid == replaced
                && table.awaits_rebuild(old)
                && old.columns == index.columns
                && old.predicate == index.predicate
        });
        let has_job = jobs.iter().any(|job| job.object == index.oid && job.state == State::Running);
        match (old, index.state) {
            (Some(old), IndexState::Valid) => return Some(Step::Swap { old, replacement }),
            (Some(_), IndexState::Building) if has_job => {}
            (Some(_), IndexState::Building | IndexState::Invalid) | (None, _) => {
                return Some(Step::Remove { replacement });
            }
        }
    }
    let has_just_failed = |job: &Job| {
        matches!(job.state, State::Failed { .. })
            && job.finished_at.is_some_and(|at| now - at < RETRY_MICROSECONDS)
    };
    if jobs.iter().any(has_just_failed) {
        return None;
    }
    let has_replacement =
        |old: &Index| table.indexes.iter().any(|index| index.replaced_oid() == Some(old.oid));
    let old =
        table.indexes.iter().position(|old| table.awaits_rebuild(old) && !has_replacement(old));
    old.map(|old| Step::Build { old })
}

/// Leaves the step's writes in the transaction. Returns the prefix of the entries that it drops.
fn write_step(
    environment: &StatementEnvironment,
    table: &Relation,
    step: Step,
) -> SqlResult<Option<Vec<u8>>> {
    let mut table = table.clone();
    let dropped = match step {
        Step::Build { old } => {
            add_replacement(environment, &mut table, old)?;
            None
        }
        Step::Swap { old, replacement } => {
            let number = table.indexes[replacement].number;
            let dropped = std::mem::replace(&mut table.indexes[old].number, number);
            table.indexes[old].quantize();
            remove_index(&mut table, replacement);
            Some(dropped)
        }
        Step::Remove { replacement } => Some(remove_index(&mut table, replacement).number),
        Step::Rename { replacement } => {
            let name = format!("{}_idx", table.indexes[replacement].name);
            table.indexes[replacement].name = unused_name(environment, &table, name)?;
            None
        }
    };
    let garbage = dropped.map(|number| prefix(table.table_id, number).to_vec());
    environment.transaction.schema_use(SchemaUse::Definition(TableId(table.oid)));
    let change = DescriptorChange::Put(Descriptor::Relation(Box::new(table)));
    write_descriptors(environment, &[change])?;
    Ok(garbage)
}

fn remove_index(table: &mut Relation, position: usize) -> Index {
    let index = table.indexes.remove(position);
    table.index_builds.retain(|build| build.index != index.oid);
    index
}

fn unused_name(
    environment: &StatementEnvironment,
    table: &Relation,
    name: String,
) -> SqlResult<String> {
    if environment.catalog.relation_name_taken(table.schema, &name) {
        let message = format!("relation \"{name}\" already exists");
        return Err(SqlError::new(sqlstate::DUPLICATE_TABLE, message));
    }
    Ok(name)
}

/// Adds a replacement of the index at the position `old` to `table`, and writes its job.
fn add_replacement(
    environment: &StatementEnvironment,
    table: &mut Relation,
    old: usize,
) -> SqlResult<()> {
    let old = table.indexes[old].clone();
    let mut replacement = Index {
        name: unused_name(environment, table, format!("{}{}", Index::REPLACEMENT, old.oid))?,
        oid: environment.allocate_oid(Lifetime::Permanent)?,
        number: ddl::allocate_placed_index_id(environment, table, None)?,
        state: IndexState::Building,
        comment: None,
        ..old.clone()
    };
    replacement.quantize();
    if old.access_method() == "ivfflat" {
        copy_centroids(environment, table.table_id, &old, &replacement)?;
    }
    let mut job = Job::new(table.oid, Task::Index, replacement.oid, environment.services.now());
    let schema = environment.catalog.schema(table.schema).map_or("", |schema| &schema.name);
    job.description = format!("{DESCRIPTION} {}", catalog::qualified(schema, &old.name));
    table.indexes.push(replacement);
    environment.transaction.write(job.write(Some(ConflictClass::Exclusive))?)
}

/// The writers of an `ivfflat` index need its centroids from the start. Those of an `hnsw` index
/// do not: its own job forms the lists later.
fn copy_centroids(
    environment: &StatementEnvironment,
    table: TableId,
    from: &Index,
    to: &Index,
) -> SqlResult<()> {
    let class = from.vector_class().expect("a vector index has a class");
    let lists = Lists::read(class, &prefix(table, from.number), |all| environment.scan(all))?;
    let mut bytes = 0;
    for (key, value) in lists.rows(&prefix(table, to.number)) {
        bytes += value.len();
        if bytes > CENTROID_BYTES_MAX {
            break;
        }
        environment.transaction.write(Write { key, value: Some(value), class: None })?;
    }
    Ok(())
}
