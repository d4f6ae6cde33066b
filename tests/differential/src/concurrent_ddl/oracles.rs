//! Decides whether Quorate has run a schedule correctly.
//!
//! | mode | PostgreSQL runs | and must give |
//! | --- | --- | --- |
//! | locking | the statements in two sessions, in the order in which they ended | the same answers and state |
//! | optimistic | the committed transactions, in each serial order | the same state in one of them |
//!
//! Only a transaction block in optimistic mode may get 40001, and only if the operations of the
//! schedule do not all commute. The error must name an object.

use super::play::{Database, Event, sqlstate};
use super::schedule::{Mode, Schedule};
use crate::random::interleavings::sessions::rows;

pub enum Verdict {
    Right,
    /// PostgreSQL would have waited for a lock that Quorate does not need.
    NotComparable,
    Wrong(String),
}

pub fn judge(
    schedule: &Schedule,
    history: &[Event],
    state: &[String],
    postgres: &mut [Database<'_>; 2],
) -> Result<Verdict, String> {
    if let Some(reason) = history.iter().find_map(|event| forbidden_error(schedule, event)) {
        return Ok(Verdict::Wrong(reason.to_owned()));
    }
    match schedule.mode {
        Mode::Locking => {
            postgres[0].query(&schedule.setup)?;
            let verdict = replay(history, state, postgres);
            postgres.iter_mut().try_for_each(|session| session.query("rollback").map(drop))?;
            verdict
        }
        Mode::Optimistic => find_serial_order(&schedule.setup, history, state, &mut postgres[0]),
    }
}

fn forbidden_error(schedule: &Schedule, event: &Event) -> Option<&'static str> {
    let error = event.answer.error.as_ref()?;
    if error.code.starts_with("XX") {
        Some("an internal error")
    } else if event.is_conflict() && event.answer.state == b'I' && event.sql != "commit" {
        Some("40001 outside a transaction block")
    } else if schedule.mode == Mode::Locking {
        event.is_conflict().then_some("40001 under READ COMMITTED")
    } else if schedule.is_independent {
        Some("an independent change has failed")
    } else {
        let detail = error.detail.as_deref().unwrap_or_default();
        let has_name = detail.contains("\"s") || detail.contains("extension \"");
        (event.is_conflict() && !has_name).then_some("40001 names no object")
    }
}

/// PostgreSQL lacks ASYNC, and its CONCURRENTLY waits for all open transactions.
fn for_postgres(sql: &str) -> String {
    sql.replace(" async ", " ").replace(" concurrently ", " ")
}

fn replay(
    history: &[Event],
    state: &[String],
    postgres: &mut [Database<'_>; 2],
) -> Result<Verdict, String> {
    postgres.iter_mut().try_for_each(|session| session.query("set lock_timeout = 20").map(drop))?;
    for event in history {
        let session = &mut postgres[event.session];
        if event.is_deadlock() {
            session.answer("select 1 / 0")?;
            continue;
        }
        // Within a block, PostgreSQL notices changed functions and types only when it takes a lock.
        session.answer("select pg_relation_size('pg_am')")?;
        let (own, expected) = (&event.answer, session.answer(&for_postgres(&event.sql))?);
        match (sqlstate(&expected), sqlstate(own)) {
            // Quorate reports an invalid statement without waiting for its locks.
            (Some("55P03"), Some(_)) => {}
            (Some("55P03"), None) => return Ok(Verdict::NotComparable),
            (Some(wanted), Some(found)) if wanted == found => {}
            (None, None)
                if expected.tags == own.tags
                    && (expected.columns.is_empty() || rows(&expected) == rows(own)) => {}
            (wanted, _) => {
                let (sql, tags, rows) = (&event.sql, &expected.tags, rows(&expected));
                return Ok(Verdict::Wrong(format!(
                    "{sql}: PostgreSQL gives {wanted:?} {tags:?} {rows:?}"
                )));
            }
        }
    }
    Ok(difference(state, &postgres[0].state()?).map_or(Verdict::Right, Verdict::Wrong))
}

fn difference(found: &[String], expected: &[String]) -> Option<String> {
    let only = |one: &[String], other: &[String]| {
        Vec::from_iter(one.iter().filter(|line| !other.contains(line)).cloned())
    };
    let (extra, missing) = (only(found, expected), only(expected, found));
    (found != expected).then(|| format!("the state has {extra:?} instead of {missing:?}"))
}

/// The changes that each committed transaction has kept, with its session, in the order of the
/// commits.
fn committed(history: &[Event]) -> Vec<(usize, String)> {
    let (mut transactions, mut open) = (Vec::new(), [(Vec::new(), 0), (Vec::new(), 0)]);
    for Event { session, sql, answer, .. } in history {
        let (statements, savepoint) = &mut open[*session];
        match sql.as_str() {
            _ if answer.error.is_some() || sql.starts_with("select") => {}
            "begin" | "commit" | "rollback" => {}
            "savepoint s" => *savepoint = statements.len(),
            "rollback to s" => statements.truncate(*savepoint),
            _ => statements.push(for_postgres(sql)),
        }
        if answer.state == b'I' {
            let sql = std::mem::take(statements).join("; ");
            let has_committed = answer.error.is_none() && answer.tags != ["ROLLBACK"];
            transactions.extend(has_committed.then_some((*session, sql)));
        }
    }
    transactions
}

/// The first session has one transaction. Tries it at each position among those of the second,
/// starting with that of its commit.
fn find_serial_order(
    setup: &str,
    history: &[Event],
    state: &[String],
    postgres: &mut Database<'_>,
) -> Result<Verdict, String> {
    let mut orders = vec![committed(history)];
    if let Some(actual) = orders[0].iter().position(|(session, _)| *session == 0) {
        for position in (0..orders[0].len()).filter(|position| *position != actual) {
            let mut order = orders[0].clone();
            let moved = order.remove(actual);
            order.insert(position, moved);
            orders.push(order);
        }
    }
    let mut reasons = Vec::new();
    for order in orders {
        postgres.query(setup)?;
        let failure = order.iter().find_map(|(_, sql)| postgres.query(sql).err());
        let Some(reason) = failure.or(difference(state, &postgres.state()?)) else {
            return Ok(Verdict::Right);
        };
        reasons.push(reason);
    }
    Ok(Verdict::Wrong(format!("no serial order: {}", reasons.join("; or "))))
}
