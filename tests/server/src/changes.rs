//! Runs five kinds of online schema change while clients write to the table. Each change either
//! runs to completion or is interrupted by `kill -9`.

use std::time::{Duration, Instant};

use tokio_postgres::Client;

use crate::connect::{connect, failure, rows, sqlstate};
use crate::server::Server;
use crate::wait::poll_async;
use crate::writers::{Model, WriteStats, Writers};

/// The maximum number of attempts at a schema change. An attempt can fail with 40001 because of
/// concurrent DDL.
const TRIES: usize = 5;
const JOB_LIMIT: Duration = Duration::from_mins(15);
/// Commits that the writers must make before a change, and again after it.
const WARM_COMMITS: u64 = 100;

/// A schema change of the table that [`crate::writers::fill`] creates.
pub struct Change {
    pub name: &'static str,
    pub sql: &'static str,
    undo: &'static str,
    /// A query that returns true once the change is in effect.
    holds: &'static str,
    /// A statement that must fail after the change, and its SQLSTATE.
    refused: Option<(&'static str, &'static str)>,
}

pub const CHANGES: [Change; 5] = [
    Change {
        name: "add column with default",
        sql: "alter table t add column extra int not null default 7",
        undo: "alter table t drop column extra",
        holds: "select count(*) = 1 from pg_attribute where attrelid = 't'::regclass and attname = 'extra'",
        refused: Some(("update t set extra = null where id = 0", "23502")),
    },
    Change {
        name: "change type",
        sql: "alter table t alter column n type bigint",
        undo: "alter table t alter column n type int",
        holds: "select atttypid = 'bigint'::regtype from pg_attribute \
                where attrelid = 't'::regclass and attname = 'n'",
        refused: None,
    },
    Change {
        name: "unique index",
        sql: "create unique index t_u on t (u)",
        undo: "drop index t_u",
        holds: "select count(*) = 1 from pg_index where indexrelid = to_regclass('t_u') and indisvalid",
        refused: Some(("insert into t (id, n, u) values (-1, 0, 0)", "23505")),
    },
    Change {
        name: "foreign key",
        sql: "alter table t add constraint t_p foreign key (p) references parents",
        undo: "alter table t drop constraint t_p",
        holds: "select count(*) = 1 from pg_constraint where conname = 't_p' and convalidated",
        refused: Some(("delete from parents where id = 1", "23503")),
    },
    Change {
        name: "primary key",
        sql: "alter table t add primary key (id)",
        undo: "alter table t drop constraint t_pkey",
        holds: "select count(*) = 1 from pg_constraint where conname = 't_pkey'",
        refused: Some(("insert into t (id, n, u) values (0, 0, -1)", "23505")),
    },
];

/// The result of one change: its duration, the writers' statistics and any violations.
pub struct Outcome {
    pub took: Duration,
    pub stats: WriteStats,
    /// How often the DDL itself failed with 40001.
    pub refusals: usize,
    pub wrong: Vec<String>,
}

/// What became of a schema change after its node was killed and restarted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AfterKill {
    /// The change was acknowledged before the kill.
    WasDone,
    Resumed,
    RolledBack,
}

async fn holds(client: &Client, change: &Change) -> bool {
    rows(client, change.holds).await == ["t"]
}

async fn run(client: &Client, sql: &str) -> usize {
    for refusals in 0..TRIES {
        match client.batch_execute(sql).await {
            Ok(()) => return refusals,
            Err(error) => assert_eq!(sqlstate(&error), "40001", "{sql}: {error:?}"),
        }
    }
    panic!("{sql}: refused {TRIES} times");
}

impl Change {
    /// Applies the schema change while `clients` clients write to the table, and checks the table
    /// afterwards.
    pub async fn make(&self, server: &Server, model: Model, clients: i64) -> (Model, Outcome) {
        let client = connect(server).await;
        let writers = Writers::start(server, model, clients).await;
        let warm = poll_async(Duration::from_secs(60), || async {
            (writers.stats().await.commits > WARM_COMMITS).then_some(())
        });
        warm.await.expect("clients write");
        writers.reset().await;
        let began = Instant::now();
        let refusals = run(&client, self.sql).await;
        let took = began.elapsed();
        // Writers must also succeed against the changed table.
        let enough = writers.stats().await.commits + WARM_COMMITS;
        let resumed = poll_async(Duration::from_secs(60), || async {
            (writers.stats().await.commits > enough).then_some(())
        });
        resumed.await.expect("clients write after the change");
        let (mut model, stats) = writers.stop().await;
        model.settle(&client).await;
        let mut wrong = model.check(&client).await;
        wrong.extend(stats.errors.iter().cloned());
        if !holds(&client, self).await {
            wrong.push("the change is not in force".to_owned());
        }
        if let Some((sql, expected)) = self.refused {
            let found = failure(&client, sql).await;
            if found != expected {
                wrong.push(format!("{sql}: {found}, not {expected}"));
            }
        }
        (model, Outcome { took, stats, refusals, wrong })
    }

    /// Kills the node in the middle of the change and restarts it. A change that took effect is
    /// undone before this returns.
    pub async fn make_with_crash(
        &self,
        server: &mut Server,
        model: Model,
        clients: i64,
    ) -> (Model, AfterKill, Vec<String>) {
        let writers = Writers::start(server, model, clients).await;
        let (changing, watcher) = (connect(server).await, connect(server).await);
        let sql = self.sql;
        let statement = tokio::spawn(async move { changing.batch_execute(sql).await.is_ok() });
        let middle = poll_async(JOB_LIMIT, || async {
            let query = "select 1 from sys.jobs where state = 'running' and progress > 0.4";
            (statement.is_finished() || !rows(&watcher, query).await.is_empty()).then_some(())
        });
        middle.await.expect("the change makes progress");
        server.kill();
        let was_done = statement.await.expect("does not panic");
        let (mut model, _) = writers.stop().await;
        server.restart();
        let client = connect(server).await;
        model.settle(&client).await;
        // Clients write again while the job resumes.
        let writers = Writers::start(server, model, clients).await;
        let ended = poll_async(JOB_LIMIT, || async {
            let query = "select 1 from sys.jobs where state in ('pending', 'running')";
            rows(&client, query).await.is_empty().then_some(())
        });
        ended.await.expect("the job ends");
        let (mut model, stats) = writers.stop().await;
        model.settle(&client).await;
        let mut wrong = model.check(&client).await;
        wrong.extend(stats.errors);
        let is_there = holds(&client, self).await;
        if is_there {
            run(&client, self.undo).await;
        }
        let outcome = match (was_done, is_there) {
            (true, _) => AfterKill::WasDone,
            (false, true) => AfterKill::Resumed,
            (false, false) => AfterKill::RolledBack,
        };
        if was_done && !is_there {
            wrong.push("the acknowledged change is lost".to_owned());
        }
        (model, outcome, wrong)
    }
}
