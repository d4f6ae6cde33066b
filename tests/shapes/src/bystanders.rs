//! Sessions that have no part in a shape, and must get their answers whatever it does: those of
//! another role, and those of a superuser.

use std::time::{Duration, Instant};

use tokio::time::{sleep, timeout};
use tokio_postgres::{Client, Error};

use crate::bounds::{BYSTANDER_LIMIT, REFUSAL_LIMIT};
use crate::finding::{Finding, Kind, Outcome, expect_answer};
use crate::nodes::{Nodes, numbers};

pub const LEDGER_ROWS: u64 = 6_000;
/// An upper bound on the tables that every shape has, and on the catalog.
pub const FIXED_BYTES: u64 = 2 << 20;
const RETRY_PAUSE: Duration = Duration::from_millis(500);
const VISIT_PAUSE: Duration = Duration::from_secs(3);

/// Creates the roles and tables that every shape has.
pub async fn prepare(admin: &Client) -> Outcome {
    let statements = [
        "create role other login; create role careless login".to_owned(),
        "create table drafts (id int primary key); create table visits (id int primary key, n bigint);
         insert into visits values (1, 0)"
            .to_owned(),
        format!(
            "create table ledger (id int primary key, name text);
             insert into ledger select i, md5(i::text) from generate_series(1, {LEDGER_ROWS}) i"
        ),
        "grant select on ledger to public; grant all on visits to other".to_owned(),
    ];
    for statement in statements {
        admin.batch_execute(&statement).await?;
    }
    Ok(())
}

/// Makes a small commit as another role every few seconds. It ends only with an error.
pub async fn keep_visiting(nodes: &Nodes) -> Finding {
    loop {
        sleep(VISIT_PAUSE).await;
        if let Err(finding) = visit(nodes).await {
            return finding;
        }
    }
}

async fn visit(nodes: &Nodes) -> Outcome {
    let sql = "update visits set n = n + 1 where id = 1 returning n";
    ask(nodes, "other", sql).await.map(drop)
}

/// Another role sorts a small table and commits, and a superuser lists the sessions.
pub async fn check(nodes: &Nodes) -> Outcome {
    let other = async {
        let sql = "select count(*) from (select name from ledger order by name offset 0) sorted";
        expect_answer(sql, &ask(nodes, "other", sql).await?, &[LEDGER_ROWS as i64])?;
        visit(nodes).await
    };
    let superuser = ask(nodes, "admin", "select count(*) from pg_stat_activity");
    match tokio::join!(other, superuser) {
        (Err(first), Err(second)) => {
            Err(Finding::new(first.kind, format!("{}; {}", first.text, second.text)))
        }
        (other, superuser) => other.and(superuser.map(drop)),
    }
}

/// Logs in and runs a query, again after an error. Fails if there is no answer in time.
pub async fn ask(nodes: &Nodes, role: &str, sql: &str) -> Outcome<Vec<i64>> {
    let starved = |why: String| Finding::new(Kind::Starvation, format!("role {role} {why}: {sql}"));
    let (mut first_refusal, mut last_error) = (None, String::new());
    let attempts = async {
        loop {
            let attempt = async { numbers(&nodes.connect(role).await?, sql).await };
            let error = match attempt.await {
                Ok(answer) => return Ok(answer),
                Err(error) => error,
            };
            let has_waited = is_refusal(&error)
                && first_refusal.get_or_insert_with(Instant::now).elapsed() > REFUSAL_LIMIT;
            last_error = format!(" after \"{}\"", Finding::from(error).text);
            if has_waited {
                return Err(starved(format!("is still refused{last_error}")));
            }
            sleep(RETRY_PAUSE).await;
        }
    };
    let answer = timeout(BYSTANDER_LIMIT, attempts).await;
    answer.unwrap_or_else(|_| {
        Err(starved(format!("has no answer in {BYSTANDER_LIMIT:?}{last_error}")))
    })
}

/// Whether the error is of PostgreSQL's class "insufficient resources".
fn is_refusal(error: &Error) -> bool {
    error.code().is_some_and(|code| code.code().starts_with("53"))
}
