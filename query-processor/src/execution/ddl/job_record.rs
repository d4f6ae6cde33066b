//! The stored record of a schema change job. Its key is the OID of the job's index, constraint or
//! table, and its value is a format byte followed by the serialized job. A last byte may follow
//! with the number of attempts.

use bytes::{BufMut, Bytes};
use protocol::Timestamp;
use protocol::key::{JOB_TABLE, PRIMARY_INDEX, prefix};
use protocol::transaction::{ConflictClass, Write};
use serde::{Deserialize, Serialize};
use types::{Oid, SqlError, SqlResult, sqlstate};

use crate::execution::ddl::rewrite_plan::RewritePlan;
use crate::services::Services;

const FORMAT: u8 = 1;

/// The node process that has claimed a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkerName {
    pub node: u32,
    /// A value that differs for each start of the node, to tell its current process from earlier
    /// ones.
    pub start: u128,
}

/// The kind of work that a job does.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Task {
    /// Backfill an index.
    Index,
    /// Validate a check or foreign key constraint.
    Constraint {
        /// Whether the job's statement added the constraint. If validation fails, a newly added
        /// constraint is dropped, while one that existed before stays NOT VALID.
        is_new: bool,
    },
    /// Rewrite the table's rows to a new definition.
    Rewrite(RewritePlan),
}

/// A background schema change on the rows of one relation.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Job {
    pub relation: Oid,
    pub task: Task,
    /// The OID of the index, constraint or rewritten table. It also serves as the job's id.
    pub object: Oid,
    /// The job as SQL, such as `CREATE INDEX … ON …`, for display.
    pub description: String,
    /// When the job was created. All times in this struct are in microseconds since 2000-01-01 UTC.
    pub created_at: i64,
    pub finished_at: Option<i64>,
    pub state: State,
    /// `None` until a worker claims the job.
    pub worker: Option<WorkerName>,
    /// The key of the first row that is not processed yet.
    pub next: Vec<u8>,
    /// Rows processed so far.
    pub rows: u64,
    /// The table's estimated row count when the work began.
    pub rows_expected: Option<f64>,
    /// How often a worker has begun the job since its last lasting progress.
    #[serde(skip)]
    pub attempts: u8,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum State {
    Running,
    Succeeded,
    Failed {
        sqlstate: String,
        message: String,
        detail: Option<String>,
    },
    /// The job ended early, for example because its index, constraint or table was dropped.
    Cancelled,
}

impl State {
    pub fn failed(error: &SqlError) -> State {
        let fields = error.fields();
        State::Failed {
            sqlstate: fields.sqlstate.to_string(),
            message: fields.message.clone(),
            detail: fields.detail.clone(),
        }
    }

    /// The result for a statement that waits for the job. `None` while it runs.
    pub fn outcome(&self) -> Option<SqlResult<()>> {
        let cancelled = "canceling the job because its object was dropped";
        match self {
            State::Running => None,
            State::Succeeded => Some(Ok(())),
            State::Cancelled => Some(Err(SqlError::new(sqlstate::QUERY_CANCELED, cancelled))),
            State::Failed { sqlstate, message, detail } => {
                let error = SqlError::with_sqlstate(sqlstate, message.clone());
                Some(Err(match detail {
                    Some(detail) => error.detail(detail.clone()),
                    None => error,
                }))
            }
        }
    }
}

impl Job {
    pub fn new(relation: Oid, task: Task, object: Oid, created_at: i64) -> Job {
        Job {
            relation,
            task,
            object,
            description: String::new(),
            created_at,
            finished_at: None,
            state: State::Running,
            worker: None,
            next: Vec::new(),
            rows: 0,
            rows_expected: None,
            attempts: 0,
        }
    }

    /// Whether this stored record belongs to `job` and its state is still `Running`. The record may
    /// belong to another job, because a later schema change of the same table stores its record
    /// under the same key.
    pub fn is_open(&self, job: &Job) -> bool {
        self.created_at == job.created_at && self.state == State::Running
    }

    /// The write that stores the job's record. A worker that claims the job must pass a conflict
    /// `class`, so that two claims conflict. A progress update passes `None`, for no conflict
    /// check.
    pub fn write(&self, class: Option<ConflictClass>) -> SqlResult<Write> {
        let mut value = vec![FORMAT];
        value = postcard::serialize_with_flavor(self, value).map_err(|error| {
            SqlError::new(sqlstate::INTERNAL_ERROR, format!("could not encode the job: {error}"))
        })?;
        value.extend((self.attempts > 0).then_some(self.attempts));
        Ok(Write { key: key(self.object), value: Some(value.into()), class })
    }

    pub fn decode(value: &[u8]) -> Option<Job> {
        let (&FORMAT, rest) = value.split_first()? else { return None };
        let (job, rest) = postcard::take_from_bytes(rest).ok()?;
        Some(Job { attempts: rest.first().copied().unwrap_or(0), ..job })
    }
}

fn key(object: Oid) -> Bytes {
    let mut key = prefix(JOB_TABLE, PRIMARY_INDEX).to_vec();
    key.put_u32(object);
    key.into()
}

/// Reads the record of the job on `object`, as of storage's watermark.
pub fn read(services: &Services, object: Oid) -> SqlResult<Option<Job>> {
    read_at(services, object, services.storage.watermark())
}

pub fn read_at(services: &Services, object: Oid, tau: Timestamp) -> SqlResult<Option<Job>> {
    let value = services.read_row(&key(object), tau)?;
    Ok(value.and_then(|value| Job::decode(&value)))
}

/// Compare-and-swap: stores `job` if the record still equals `seen`. Returns whether it did.
pub async fn replace(services: &Services, seen: &Job, job: &Job) -> SqlResult<bool> {
    services
        .committer
        .run_internal_transaction(|tau| {
            match read_at(services, seen.object, tau)?.as_ref() == Some(seen) {
                true => Ok((vec![job.write(Some(ConflictClass::Exclusive))?], true)),
                false => Ok((Vec::new(), false)),
            }
        })
        .await
}

pub fn all(services: &Services) -> SqlResult<Vec<Job>> {
    all_at(services, services.storage.watermark())
}

pub fn all_at(services: &Services, tau: Timestamp) -> SqlResult<Vec<Job>> {
    let start = prefix(JOB_TABLE, PRIMARY_INDEX).to_vec();
    let stored = services.rows_with_prefix(start, tau)?;
    Ok(stored.iter().filter_map(|row| Job::decode(&row.value)).collect())
}

/// The write that deletes the record of a finished job.
pub fn removal(job: &Job) -> Write {
    Write { key: key(job.object), value: None, class: None }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn job_record_round_trips_and_rejects_unknown_format() {
        let mut job = Job {
            next: vec![0, 1, 255],
            rows: 7,
            attempts: 2,
            ..Job::new(1_000, Task::Index, 1_001, 5)
        };
        job.state = State::Failed {
            sqlstate: "23505".to_owned(),
            message: "twice".to_owned(),
            detail: Some("which".to_owned()),
        };
        let write = job.write(None).expect("encodes");
        assert_eq!(Job::decode(&write.value.expect("a value")), Some(job.clone()));
        assert_eq!(Job::decode(&[9, 1, 2]), None, "an unknown format byte");
        let error = job.state.outcome().expect("over").expect_err("failed");
        assert_eq!((error.sqlstate(), error.fields().detail.as_deref()), ("23505", Some("which")));
    }
}
