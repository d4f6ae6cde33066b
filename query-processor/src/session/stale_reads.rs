//! Historical and bounded-staleness reads: `AS OF SYSTEM TIME` and `quorate.max_staleness`.
//!
//! Local storage has all commits up to its watermark, and keeps superseded versions for a while. A
//! transaction that reads at or below the watermark needs no other node: no closed timestamp,
//! leader or quorum. It cannot write.
//!
//! | request | snapshot |
//! | --- | --- |
//! | default | includes every commit acknowledged by any node (`Committer::fresh_snapshot`) |
//! | `quorate.max_staleness`, in a read-only transaction | the local watermark, unless that is too old |
//! | `AS OF SYSTEM TIME '-5s'` | exactly that time; waits until local storage has reached it |
//!
//! Privileges are the newest that this node knows. A commit that changes them is acknowledged only
//! after every reachable node has applied it, so these reads need not wait to learn of a REVOKE.

use std::sync::Arc;
use std::time::Duration;

use commit::snapshots::Age;
use planner::location_of;
use protocol::Timestamp;
use syntax::ast::{self, Expr, LiteralValue, SqlValueFunction, Statement};
use types::datetime::{Zone, parse_interval, parse_timestamptz, timestamptz_plus_interval};
use types::formats::Formats;
use types::io::InputContext;
use types::{Interval, SqlError, SqlResult, sqlstate};

use crate::services::peers::Request;
use crate::services::{Services, timestamp_of};
use crate::session::Session;
use crate::session::block_state::BlockState;
use crate::session::commit::finish_implicit;

/// The evaluated argument of AS OF SYSTEM TIME.
#[derive(Clone, Copy, Debug, PartialEq)]
enum AsOf {
    Relative(Interval),
    /// A timestamp in microseconds since 2000-01-01 UTC.
    Instant(i64),
    /// A timestamp in nanoseconds since 1970, the format that `sys.nodes` and CockroachDB use.
    Nanos(u64),
}

/// Chooses the kind of snapshot for the transaction block: current, stale by at most
/// `quorate.max_staleness`, or AS OF SYSTEM TIME. It is called before a statement takes the
/// snapshot.
pub async fn choose_age(session: &mut Session, statement: &Statement) -> SqlResult<()> {
    let as_of = statement.as_of();
    let max_staleness = session.cell.with_settings(|settings| settings.max_staleness_millis());
    if as_of.is_none() && max_staleness == 0 {
        return Ok(());
    }
    if let Some(expression) = as_of {
        return begin_as_of(session, expression);
    }
    let only_reads = matches!(statement, Statement::Query(query) if only_reads(query));
    let block = session.ensure_block();
    if block.is_explicit() {
        return Ok(());
    }
    match (block.transaction().is_some(), block.age()) {
        (false, Age::Now) if only_reads => {
            block.set_age(Age::AtMost(Duration::from_millis(max_staleness)));
            block.make_read_only();
        }
        // An earlier read in this implicit block used a stale snapshot, so the block cannot write.
        // End the block, because `statement` may write.
        (_, Age::AtMost(_)) if !only_reads => finish_implicit(session).await?,
        _ => {}
    }
    Ok(())
}

/// Whether the commit must wait until all nodes have applied it. The wait is needed if the open
/// transaction changes privileges or a sequence, because other nodes use privileges and sequences
/// without taking a fresh snapshot.
pub fn must_reach_all_nodes(services: &Services, block: &BlockState) -> bool {
    let block = block.get().filter(|block| !block.changed_objects().is_empty());
    let Some(block) = block.filter(|_| services.node.others_commit()) else {
        return false;
    };
    let Some(after) = block.catalog() else { return false };
    let Ok(before) = services.latest_catalog(after.database) else {
        return true;
    };
    block.changed_objects().iter().any(|oid| {
        before.differs_in_access(after, *oid)
            || after
                .relation(*oid)
                .and(before.relation(*oid))
                .is_some_and(|one| one.sequence.is_some())
    })
}

/// Waits until every reachable node has applied the session's last commit.
pub async fn reach_all_nodes(services: &Arc<Services>, block: &BlockState) {
    // Ignore the replies: the transaction has committed even if some node does not answer.
    let _ = services.ask_cluster(Request::CatchUp(block.last_commit())).await;
}

fn begin_as_of(session: &mut Session, expression: &Expr) -> SqlResult<()> {
    let at = as_of_timestamp(session, expression)?;
    let block = session.ensure_block();
    if block.age() == Age::At(at) {
        return Ok(());
    }
    if block.is_explicit() || block.transaction().is_some() {
        return Err(SqlError::new(
            sqlstate::ACTIVE_SQL_TRANSACTION,
            "AS OF SYSTEM TIME must be the same for the whole transaction",
        )
        .hint("Begin the transaction with BEGIN AS OF SYSTEM TIME.")
        .at(location_of(expression)));
    }
    block.set_age(Age::At(at));
    block.make_read_only();
    Ok(())
}

/// Makes the transaction read at a past time, for `BEGIN AS OF SYSTEM TIME` and `SET TRANSACTION AS
/// OF SYSTEM TIME`.
pub fn set_as_of(session: &mut Session, expression: &Expr) -> SqlResult<()> {
    let at = as_of_timestamp(session, expression)?;
    let block = session.ensure_block();
    if block.transaction().is_some() && block.age() != Age::At(at) {
        return Err(SqlError::new(
            sqlstate::ACTIVE_SQL_TRANSACTION,
            "SET TRANSACTION AS OF SYSTEM TIME must be called before any query",
        ));
    }
    block.set_age(Age::At(at));
    block.make_read_only();
    Ok(())
}

/// Evaluates AS OF SYSTEM TIME to a timestamp. An interval is relative to the transaction's
/// start.
fn as_of_timestamp(session: &mut Session, expression: &Expr) -> SqlResult<Timestamp> {
    let started_at = session.ensure_block().started_at();
    let formats = session.cell.with_settings(|settings| settings.formats().clone());
    let input = InputContext { formats: &formats, now: started_at };
    let ahead = u64::try_from(session.services.clock.ahead_of_wall().as_nanos()).unwrap_or(0);
    let timestamp_of = |micros| timestamp_of(micros).plus_nanos(ahead);
    let at = match evaluate(expression, &input)? {
        AsOf::Nanos(nanos) => Timestamp(nanos),
        AsOf::Instant(instant) => timestamp_of(instant),
        AsOf::Relative(interval) => timestamp_of(plus(started_at, &interval, &formats)?),
    };
    let now = session.services.clock.now().latest;
    if at > now {
        let ahead = Duration::from_nanos(at.nanos_since(now));
        return Err(SqlError::new(
            sqlstate::INVALID_PARAMETER_VALUE,
            "AS OF SYSTEM TIME cannot be in the future",
        )
        .detail(format!("The time given is {ahead:.0?} ahead."))
        .at(location_of(expression)));
    }
    Ok(at)
}

/// Whether the query's text has no writes, row locks or INTO clause.
pub(super) fn only_reads(query: &ast::Query) -> bool {
    let writes = |with: &ast::With| {
        with.tables.iter().any(|table| !matches!(*table.statement, Statement::Query(_)))
    };
    let into = matches!(&query.body, ast::QueryBody::Select(select) if select.into.is_some());
    query.locking.is_empty() && !into && !query.with.as_ref().is_some_and(writes)
}

fn plus(instant: i64, interval: &Interval, formats: &Formats) -> SqlResult<i64> {
    timestamptz_plus_interval(instant, interval, &Zone::parse(&formats.time_zone)?)
}

fn not_constant(expression: &Expr) -> SqlError {
    SqlError::new(
        sqlstate::FEATURE_NOT_SUPPORTED,
        "AS OF SYSTEM TIME takes an interval, a time, or now() with an interval",
    )
    .at(location_of(expression))
}

/// Evaluates the argument of AS OF SYSTEM TIME. Only the common forms of expression are supported,
/// because there is no snapshot yet in which to look up functions and operators.
fn evaluate(expression: &Expr, input: &InputContext<'_>) -> SqlResult<AsOf> {
    let located = |error: SqlError| error.at(location_of(expression));
    match expression {
        Expr::Literal(literal) => match &literal.value {
            LiteralValue::String(text) => from_text(text, input).map_err(located),
            LiteralValue::Integer(nanos) => Ok(AsOf::Nanos(u64::try_from(*nanos).unwrap_or(0))),
            LiteralValue::Numeric(digits) => {
                let nanos = digits.split('.').next().and_then(|whole| whole.parse().ok());
                nanos.map(AsOf::Nanos).ok_or_else(|| not_constant(expression))
            }
            _ => Err(not_constant(expression)),
        },
        Expr::TypeCast(cast) => {
            let Expr::Literal(ast::Literal { value: LiteralValue::String(text), .. }) = &cast.expr
            else {
                return Err(not_constant(expression));
            };
            match cast.type_name.name() {
                "interval" => {
                    let read = parse_interval(text, -1, input.formats.interval_format);
                    read.map(AsOf::Relative).map_err(located)
                }
                "timestamptz" | "timestamp" => {
                    parse_timestamptz(text, -1, input).map(AsOf::Instant).map_err(located)
                }
                _ => Err(not_constant(expression)),
            }
        }
        Expr::SqlValue { function: SqlValueFunction::CurrentTimestamp, .. } => {
            Ok(AsOf::Instant(input.now))
        }
        Expr::Function(call)
            if call.arguments.is_empty()
                && matches!(call.name.name(), "now" | "transaction_timestamp") =>
        {
            Ok(AsOf::Instant(input.now))
        }
        Expr::Operator(operator) => {
            let Some(left) = &operator.left else { return Err(not_constant(expression)) };
            let (left, right) = (evaluate(left, input)?, evaluate(&operator.right, input)?);
            match (left, operator.name.as_str(), right) {
                (AsOf::Instant(at), "-", AsOf::Relative(interval)) => {
                    let back = types::datetime::interval_neg(&interval)?;
                    plus(at, &back, input.formats).map(AsOf::Instant).map_err(located)
                }
                (AsOf::Instant(at), "+", AsOf::Relative(interval)) => {
                    plus(at, &interval, input.formats).map(AsOf::Instant).map_err(located)
                }
                _ => Err(not_constant(expression)),
            }
        }
        _ => Err(not_constant(expression)),
    }
}

/// Parses a string argument of AS OF SYSTEM TIME: an interval such as `-5s`, a number of
/// nanoseconds such as `1766092800000000000`, or else a timestamp.
fn from_text(text: &str, input: &InputContext<'_>) -> SqlResult<AsOf> {
    let text = text.trim();
    if let Ok(nanos) = text.parse::<u64>()
        && text.len() > 14
    {
        return Ok(AsOf::Nanos(nanos));
    }
    if text.starts_with(['-', '+']) {
        return parse_interval(text, -1, input.formats.interval_format).map(AsOf::Relative);
    }
    parse_timestamptz(text, -1, input).map(AsOf::Instant)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: i64 = 1_000_000;

    fn given(text: &str) -> SqlResult<AsOf> {
        let query = format!("SELECT 1 FROM t AS OF SYSTEM TIME {text}");
        let parsed = syntax::parse(&query).expect("parses");
        let formats = Formats::default();
        let input = InputContext { formats: &formats, now: 100 * SECOND };
        evaluate(parsed[0].statement.as_of().expect("has a time"), &input)
    }

    #[test]
    fn as_of_parses_intervals_timestamps_and_nanoseconds() {
        let back = |seconds: i64| Interval { months: 0, days: 0, microseconds: -seconds * SECOND };
        assert_eq!(given("'-5s'").ok(), Some(AsOf::Relative(back(5))));
        assert_eq!(given("interval '-1 minute'").ok(), Some(AsOf::Relative(back(60))));
        assert_eq!(given("'2000-01-01 00:00:07+00'").ok(), Some(AsOf::Instant(7 * SECOND)));
        assert_eq!(given("now() - interval '3s'").ok(), Some(AsOf::Instant(97 * SECOND)));
        let nanos = AsOf::Nanos(1_766_092_800_000_000_000);
        assert_eq!(given("1766092800000000000").ok(), Some(nanos));
        assert_eq!(given("'1766092800000000000'").ok(), Some(nanos));
    }

    #[test]
    fn as_of_rejects_expressions_that_need_a_snapshot() {
        for text in ["a", "(SELECT now())", "clock()", "now() * 2", "'yesterdayish'"] {
            assert!(given(text).is_err(), "{text}");
        }
    }
}
