//! The test mode in which each cached plan is compared with a new one before it is used.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use planner::plan::{RelationUse, Statement};
use planner::{ExplainFormat, ExplainOptions};
use types::{SqlError, SqlResult, sqlstate};

use super::reads::{Reads, is_same, record};
use crate::execution::environment::StatementEnvironment;

static IS_ON: AtomicBool = AtomicBool::new(false);

thread_local! {
    static IS_COMPARING: Cell<bool> = const { Cell::new(false) };
}

/// Turns the test mode on for the whole process. Simple queries and unnamed statements then also share
/// plans from their first use, with as many parameters as possible.
pub fn verify_plans() {
    IS_ON.store(true, Ordering::Relaxed);
}

pub(super) fn is_on() -> bool {
    IS_ON.load(Ordering::Relaxed)
}

/// Whether the thread is making a plan only for comparison.
pub(super) fn is_comparing() -> bool {
    IS_COMPARING.get()
}

/// Plans again with the estimates that `cached` was made with. Fails if the result differs.
pub(super) fn compare(
    cached: &Statement,
    reads: &Reads,
    make: impl Fn() -> SqlResult<Statement>,
    environment: &StatementEnvironment,
) -> SqlResult<()> {
    let before = IS_COMPARING.replace(true);
    let (new, new_reads) = record(reads.estimates.clone(), || limits::catch(&make));
    IS_COMPARING.set(before);
    let is_interrupt =
        |error: &SqlError| matches!(&error.sqlstate()[..2], "25" | "53" | "54" | "57");
    let difference = match new {
        Err(error) if is_interrupt(&error) => return Err(error),
        Err(error) => Some(format!("Planning fails: {error}")),
        Ok(_) if !reads_alike(reads, &new_reads, environment) => {
            Some("Planning reads other definitions.".to_owned())
        }
        Ok(new) => difference(cached, &new),
    };
    difference.map_or(Ok(()), |detail| {
        let message = "cached plan differs from a new plan";
        Err(SqlError::new(sqlstate::INTERNAL_ERROR, message).detail(detail))
    })
}

fn reads_alike(old: &Reads, new: &Reads, environment: &StatementEnvironment) -> bool {
    old.relations.iter().all(|(oid, then)| then.is_in(&environment.catalog, *oid))
        && new.names.iter().all(|(name, now)| {
            old.names.get(name).is_none_or(|then| is_same(then.as_ref(), now.as_ref()))
        })
}

fn difference(cached: &Statement, new: &Statement) -> Option<String> {
    let is_same_use = |(one, other): (&RelationUse, &RelationUse)| {
        Arc::ptr_eq(&one.relation, &other.relation)
            && (one.access, &one.columns, one.check_as)
                == (other.access, &other.columns, other.check_as)
    };
    if cached.relations.len() != new.relations.len()
        || !cached.relations.iter().zip(&new.relations).all(is_same_use)
        || cached.routines != new.routines
    {
        return Some("It needs other privileges.".to_owned());
    }
    if cached.parameters != new.parameters || cached.root.columns != new.root.columns {
        return Some("It has other parameters or columns.".to_owned());
    }
    // An estimate may use the current time or a custom setting, and then lead to other operators.
    if cached.root.estimate != new.root.estimate {
        return None;
    }
    let [cached, new] = [cached, new].map(text);
    (cached != new).then(|| format!("Cached:\n{cached}\nNew:\n{new}"))
}

fn text(plan: &Statement) -> String {
    let options = ExplainOptions {
        format: ExplainFormat::Text,
        verbose: true,
        costs: false,
        analyze: false,
        timing: false,
        summary: false,
        planning_ms: None,
        execution_ms: None,
        rows_read: None,
        cross_region_waits: None,
        remote_nodes: None,
        rules: None,
    };
    planner::explain(plan, &options, None).join("\n")
}
