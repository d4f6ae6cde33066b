//! [Scripts](crate::script) whose steps may wait for locks, with the sessions spread over several
//! nodes.
//!
//! ```text
//! # a writer waits for another
//! 1 begin
//! 1 update t set n = 11 where id = 1
//! 2 update t set n = n + 1 where id = 1   => waits
//! 1 commit
//! 2 ...                                   => 1 row
//! ```
//!
//! The expected result `waits` is met once `pg_blocking_pids` names a blocker, and `...` collects
//! the result of the session's waiting step. Each case has a schema of its own, with a table
//! `t (id, n)` of the rows (1, 10) and (2, 20).

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::task::JoinHandle;
use tokio_postgres::Client;

use crate::connect::{connect, rows};
use crate::script::{Outcome, Protocol, execute, judge, lines};
use crate::server::Server;

const SESSIONS: usize = 3;
const STEP_LIMIT: Duration = Duration::from_secs(90);

struct Session {
    client: Arc<Client>,
    process_id: String,
    running: Option<JoinHandle<Outcome>>,
}

/// Runs all test cases. For each case that fails, returns a description of its first unexpected
/// result.
pub async fn deviations(
    servers: &[Server],
    cases: &'static str,
    protocol: Protocol,
) -> Vec<String> {
    let (observer, mut found) = (connect(&servers[0]).await, Vec::new());
    for (number, case) in cases.split("\n# ").skip(1).enumerate() {
        let (name, steps) = case.split_once('\n').expect("a case has steps");
        let schema = format!("{protocol:?}_{number}");
        let setup = format!(
            "create schema {schema}; create table {schema}.t (id int primary key, n int);
             insert into {schema}.t values (1, 10), (2, 20)"
        );
        observer.batch_execute(&setup).await.expect("the schema is new");
        let mut sessions = Vec::new();
        for server in servers.iter().cycle().take(SESSIONS) {
            let client = Arc::new(connect(server).await);
            let identify = format!("set search_path = {schema}; select pg_backend_pid()");
            let process_id = rows(&client, &identify).await.remove(0);
            sessions.push(Session { client, process_id, running: None });
        }
        for line in lines(steps) {
            if let Some(deviation) = step(&observer, &mut sessions, line, protocol).await {
                found.push(format!("{name} ({protocol:?}): `{line}` {deviation}"));
                break;
            }
        }
        sessions.into_iter().filter_map(|session| session.running).for_each(|task| task.abort());
    }
    found
}

async fn step(
    observer: &Client,
    sessions: &mut [Session],
    line: &'static str,
    protocol: Protocol,
) -> Option<String> {
    let (step, expected) = line.rsplit_once("=>").unwrap_or((line, "ok"));
    let (number, sql) = step.trim().split_once(' ').expect("a step is `N SQL`");
    let session = &mut sessions[number.parse::<usize>().expect("a step is `N SQL`") - 1];
    let client = Arc::clone(&session.client);
    let mut task = match session.running.take() {
        Some(task) if sql.trim() == "..." => task,
        Some(_) => return Some("follows a step that still waits".to_owned()),
        None => tokio::spawn(async move { execute(&client, sql.trim(), protocol).await }),
    };
    let is_blocked = format!("select cardinality(pg_blocking_pids({})) > 0", session.process_id);
    let began = Instant::now();
    while began.elapsed() < STEP_LIMIT {
        if let Ok(outcome) = tokio::time::timeout(Duration::from_millis(20), &mut task).await {
            return judge(&outcome.expect("no panic"), expected.trim());
        }
        if expected.trim() == "waits" && rows(observer, &is_blocked).await == ["t"] {
            session.running = Some(task);
            return None;
        }
    }
    task.abort();
    judge(&Outcome::Blocked, expected.trim())
}
