//! A job queue that all regions share.
//!
//! Each client alternately adds a job and takes the oldest free one with `FOR UPDATE SKIP LOCKED`,
//! so the queue keeps its initial length. Taking a job deletes it and records a result. The results
//! have no unique key on the job, so that a job that was taken twice is found, not prevented.

use tokio_postgres::{Client, Statement};

use crate::checks::Tally;
use crate::workload::{AttemptError, Ending, at_commit, before_commit};

pub(crate) const TABLES: &[&str] = &["bench_jobs", "bench_job_results"];

pub(crate) const DEFINITIONS: &[&str] = &[
    "create table bench_jobs (id bigint generated always as identity primary key, \
     task text not null)",
    "create table bench_job_results (id uuid primary key default gen_random_uuid(), \
     job bigint not null)",
];

pub(crate) const STATEMENTS: &[&str] = &[
    "insert into bench_jobs (task) values ('send invoice')",
    "select id, task from bench_jobs order by id limit 1 for update skip locked",
    "delete from bench_jobs where id = $1",
    "insert into bench_job_results (job) values ($1)",
];

pub(crate) const TALLIES: &[Tally] = &[
    Tally {
        name: "the number of waiting and finished jobs",
        query: "select (select count(*) from bench_jobs) + (select count(*) from bench_job_results)",
        operations: &["enqueue"],
        step: 1,
    },
    Tally {
        name: "the number of finished jobs",
        query: "select count(*) from bench_job_results",
        operations: &["dequeue"],
        step: 1,
    },
];

pub(crate) const INVARIANTS: &str = "select 'job ' || min(job) \
     || ' was finished twice, or is finished and still waiting' \
     from (select job from (select job from bench_job_results union all select id from bench_jobs) jobs \
     group by job having count(*) > 1) repeated";

pub(crate) fn insert(count: u64) -> String {
    format!("insert into bench_jobs (task) select 'send invoice' from generate_series(1, {count})")
}

pub(crate) async fn enqueue(client: &Client, prepared: &[Statement]) -> Result<(), AttemptError> {
    // The statement autocommits, so a lost connection leaves its outcome unknown.
    client.execute(&prepared[0], &[]).await.map_err(at_commit)?;
    Ok(())
}

pub(crate) async fn dequeue(
    client: &Client,
    prepared: &[Statement],
) -> Result<Ending, AttemptError> {
    client.batch_execute("begin").await.map_err(before_commit)?;
    let Some(row) = client.query_opt(&prepared[1], &[]).await.map_err(before_commit)? else {
        client.batch_execute("rollback").await.map_err(before_commit)?;
        return Ok(Ending::Rollback);
    };
    let job: i64 = row.try_get(0).map_err(before_commit)?;
    client.execute(&prepared[2], &[&job]).await.map_err(before_commit)?;
    client.execute(&prepared[3], &[&job]).await.map_err(before_commit)?;
    client.batch_execute("commit").await.map_err(at_commit)?;
    Ok(Ending::Commit)
}
