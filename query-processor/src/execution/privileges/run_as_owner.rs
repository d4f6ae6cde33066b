//! The setting `quorate.run_as_owner`, which keeps the code of other roles from running with a
//! superuser's privileges. The operator's tools turn it on.
//!
//! A statement is still planned and checked as the superuser, so grants and row security do not
//! hinder it. What it then evaluates runs as an owner, in a security-restricted operation:
//!
//! | code | runs as the owner of |
//! | --- | --- |
//! | INSERT, UPDATE, DELETE and MERGE, with the table's defaults, checks and index expressions | the table |
//! | a trigger | its table, or else its function |
//! | any other check of a domain | the domain |
//! | any other call of a function, also through an operator or a cast | the function |

use std::sync::Arc;

use catalog::privileges::is_superuser;
use executor::modify::triggers::Firing;
use planner::plan::{Access, Statement, StatementKind};
use types::{Datum, Oid, Row, SqlError, SqlResult, sqlstate};

use crate::execution::environment::StatementEnvironment;
use crate::execution::prepared::BATCH_ROWS;
use crate::execution::privileges::table_owner::as_role;
use crate::execution::start::Started;
use crate::settings::Settings;

/// The tools hide all user schemas from their own statements, but the bodies of functions expect
/// the usual path.
const SEARCH_PATH: &str = "\"$user\", public";

/// The first of `owners` that the statement must switch to, if any.
fn choose(
    environment: &StatementEnvironment,
    owners: impl IntoIterator<Item = Oid>,
) -> Option<Oid> {
    if !environment.session.with_settings(Settings::runs_as_owner) || !environment.is_superuser() {
        return None;
    }
    owners.into_iter().find(|owner| !is_superuser(&environment.catalog, *owner))
}

/// Under the setting, gives `work` the search path that functions expect.
pub(super) fn with_usual_path<T>(
    environment: &StatementEnvironment,
    work: impl FnOnce() -> SqlResult<T>,
) -> SqlResult<T> {
    let session = &environment.session;
    if !session.with_settings(Settings::runs_as_owner) {
        return work();
    }
    let mark = session.setting_mark();
    let before = session.put_setting("search_path", Some(SEARCH_PATH.to_owned()));
    let result = work();
    session.restore_setting("search_path", before, mark);
    environment.follow_settings();
    result
}

fn switched<T>(
    environment: &StatementEnvironment,
    owner: Oid,
    work: impl FnOnce(&Arc<StatementEnvironment>) -> SqlResult<T>,
) -> SqlResult<T> {
    with_usual_path(environment, || as_role(environment, owner, work))
}

/// Runs `work`, which evaluates code that belongs to `owners`.
pub fn evaluate<T>(
    environment: &StatementEnvironment,
    owners: impl IntoIterator<Item = Oid>,
    work: impl FnOnce(&StatementEnvironment) -> SqlResult<T>,
) -> SqlResult<T> {
    match choose(environment, owners) {
        // A function keeps the path that its caller has chosen.
        None if environment.calls.routine_depth() > 0 => work(environment),
        None => with_usual_path(environment, || work(environment)),
        Some(owner) => switched(environment, owner, |owner| work(owner)),
    }
}

/// Runs `work`, which evaluates a trigger's condition or function.
pub fn evaluate_trigger<T>(
    environment: &StatementEnvironment,
    firing: &Firing<'_>,
    work: impl FnOnce(&StatementEnvironment, &Firing<'_>) -> SqlResult<T>,
) -> SqlResult<T> {
    let function = std::iter::once(firing.trigger.function);
    let function_owner = function.filter_map(|oid| Some(environment.catalog.routine(oid)?.owner));
    let owners = std::iter::once(firing.relation.owner).chain(function_owner);
    evaluate(environment, owners, |environment| work(environment, firing))
}

/// The owners of the relations that the plan writes, in the statement itself or in its WITH clause.
fn written_owners(plan: &Statement) -> impl Iterator<Item = Oid> {
    let writes =
        has_writing_cte(plan) || !matches!(plan.kind, StatementKind::Select | StatementKind::Call);
    let written = plan.relations.iter().filter(move |used| writes && used.access != Access::Select);
    written.map(|used| used.relation.owner)
}

fn has_writing_cte(plan: &Statement) -> bool {
    plan.ctes.iter().any(|cte| cte.modifies)
}

/// The role as which the plan must be executed, if any.
pub fn writer(environment: &StatementEnvironment, plan: &Statement) -> Option<Oid> {
    let mut owners = written_owners(plan).peekable();
    owners.peek()?;
    choose(environment, owners)
}

/// Runs `work`, which executes `plan`, as the role that [`writer`] has chosen.
pub fn as_writer<T>(
    environment: &StatementEnvironment,
    owner: Oid,
    plan: &Statement,
    work: impl FnOnce(&Arc<StatementEnvironment>) -> SqlResult<T>,
) -> SqlResult<T> {
    // One role executes the whole statement, so it would run the other owner's code.
    let others = written_owners(plan).filter(|other| *other != owner);
    if has_writing_cte(plan) && choose(environment, others).is_some() {
        let message = "one statement cannot write the tables of several owners \
                       while quorate.run_as_owner is on";
        return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message));
    }
    switched(environment, owner, |owner| {
        let _pinned = owner.catalog_pin.hold_for(plan);
        work(owner)
    })
}

/// Executes a plan as `owner`. Returns its rows, and the count for its command tag.
pub fn write(
    environment: &StatementEnvironment,
    owner: Oid,
    started: &Started,
    parameters: Vec<Datum>,
) -> SqlResult<(Vec<Row>, u64)> {
    let plan = started.plan();
    as_writer(environment, owner, plan, |owner| {
        let mut execution = started.clone().execution(owner, parameters)?;
        let mut rows = Vec::new();
        while let Some(batch) = execution.next_batch(BATCH_ROWS.get())? {
            limits::check();
            rows.extend(batch);
        }
        execution.finish()?;
        let is_query = plan.kind == StatementKind::Select;
        let count = if is_query { rows.len() as u64 } else { execution.affected_rows() };
        Ok((rows, count))
    })
}
