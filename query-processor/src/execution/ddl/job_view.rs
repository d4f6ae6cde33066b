//! Shows schema change jobs to SQL: `sys.jobs` and `sys.wait_for_job`.

use catalog::pg_catalog::constraints::{CLASS_CATALOG, CONSTRAINT_CATALOG};
use catalog::privileges::{has_privileges_of, reads_all_statistics};
use catalog::{Catalog, IndexState, Relation};
use types::{Datum, Oid, Row, SqlResult};

use crate::execution::ddl::awaited_job::{self, AwaitedJob};
use crate::execution::ddl::job_record::{self, Job, State, Task};
use crate::execution::environment::StatementEnvironment;

/// Whether the current role may see the jobs of a table. It must own the table or be allowed to read
/// all statistics, because a job's description and error can quote the table's definition and rows.
fn is_visible(environment: &StatementEnvironment, table: Oid) -> bool {
    let (catalog, role) = (&environment.catalog, environment.role.oid());
    catalog.relation(table).is_some_and(|table| has_privileges_of(catalog, role, table.owner))
        || reads_all_statistics(catalog, role)
}

/// The rows of `sys.jobs` that the current role may see.
pub fn rows(environment: &StatementEnvironment) -> Vec<Row> {
    // Read the jobs at a timestamp that every new snapshot includes. Storage's watermark can be
    // later than that timestamp. A read at the watermark could therefore show a job as finished
    // before a new statement can see the job's result.
    let tau = environment.services.committer.readable_up_to().max(environment.snapshot());
    environment.transaction.note_unlisted_read();
    let jobs = job_record::all_at(&environment.services, tau).unwrap_or_else(|error| {
        tracing::warn!(%error, "could not read jobs");
        Vec::new()
    });
    let visible = jobs.iter().filter(|job| is_visible(environment, job.relation));
    visible.map(|job| row(&environment.catalog, job)).collect()
}

/// Quorate's own columns, and from `status` on those of Aurora DSQL.
fn row(catalog: &Catalog, job: &Job) -> Row {
    let (state, status) = match &job.state {
        State::Running if job.worker.is_none() => ("pending", "submitted"),
        State::Running => ("running", "processing"),
        State::Succeeded => ("succeeded", "completed"),
        State::Failed { .. } => ("failed", "failed"),
        State::Cancelled => ("cancelled", "failed"),
    };
    let (kind, job_type, class) = match job.task {
        Task::Index => ("create index", "INDEX_BUILD", CLASS_CATALOG),
        Task::Constraint { .. } => {
            ("validate constraint", "VALIDATE_CONSTRAINT", CONSTRAINT_CATALOG)
        }
        Task::Rewrite(_) => ("rewrite table", "TABLE_REWRITE", CLASS_CATALOG),
    };
    let progress = match (&job.state, job.rows_expected) {
        (State::Succeeded, _) => Datum::Float8(1.0),
        // Cap the progress below 1, because the table may have grown beyond the expected row count.
        (_, Some(expected)) if expected > 0.0 => {
            Datum::Float8((job.rows as f64 / expected).min(0.99))
        }
        _ => Datum::Null,
    };
    let failure = job.state.outcome().and_then(Result::err);
    let details = failure.map_or(Datum::Null, |failure| Datum::text(failure.message()));
    vec![
        Datum::Int8(i64::from(job.object)),
        Datum::text(kind),
        Datum::text(job.description.as_str()),
        Datum::text(state),
        progress,
        Datum::TimestampTz(job.created_at),
        job.finished_at.map_or(Datum::Null, Datum::TimestampTz),
        if job.state == State::Cancelled { Datum::Null } else { details.clone() },
        Datum::text(status),
        details,
        Datum::text(job_type),
        Datum::Oid(class),
        Datum::Oid(job.object),
        object_name(catalog, job).map_or(Datum::Null, Datum::text),
        Datum::TimestampTz(job.created_at),
        Datum::TimestampTz(job.finished_at.unwrap_or(job.created_at)),
    ]
}

fn object_name(catalog: &Catalog, job: &Job) -> Option<String> {
    let table = catalog.relation(job.relation)?;
    let name = match job.task {
        Task::Index => &table.index_by_oid(job.object)?.name,
        Task::Constraint { .. } => {
            &table.constraints.iter().find(|one| one.oid == job.object)?.name
        }
        Task::Rewrite(_) => &table.name,
    };
    Some(catalog::qualified(&catalog.schema(table.schema)?.name, name))
}

fn has_valid(table: &Relation, object: Oid) -> bool {
    table.index_by_oid(object).is_some_and(|index| index.state == IndexState::Valid)
        || table.constraints.iter().any(|one| one.oid == object && one.validated)
}

/// Waits for the job on `object`, and returns whether it has succeeded. With `raises`, a failed
/// job's error is returned instead of `false`.
pub fn wait_for_job(
    environment: &StatementEnvironment,
    object: Oid,
    raises: bool,
) -> SqlResult<bool> {
    let seen_at = environment.services.storage.watermark();
    let job = job_record::read_at(&environment.services, object, seen_at)?;
    let Some(job) = job.filter(|job| is_visible(environment, job.relation)) else {
        // There is no record if the statement did the work itself, or if the record has expired.
        let mut tables = environment.catalog.relations_holding(object);
        return match tables
            .any(|table| has_valid(table, object) && is_visible(environment, table.oid))
        {
            true => Ok(true),
            false => Err(awaited_job::missing(object)),
        };
    };
    let mut awaited = AwaitedJob { job, seen_at };
    let Err(error) = awaited.wait(environment) else { return Ok(true) };
    // The error may instead be that of the wait, such as a timeout.
    match !raises && awaited.job.state != State::Running {
        true => Ok(false),
        false => Err(error),
    }
}
