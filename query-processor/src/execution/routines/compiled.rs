//! Caches the parsed bodies and the plans of functions for the duration of a client's statement.
//!
//! The cache matters because a function in a select list or a row trigger is called once per row. A
//! function's entry is replaced when the catalog, a setting or the role changes. A plan is
//! therefore used only under the conditions for which it was made and checked.

use std::borrow::Cow;
use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;

use catalog::{Routine, bound};
use parking_lot::Mutex;
use procedures::{Block, Scopes, StatementId};
use syntax::ast::Statement;
use types::{Oid, SqlError, SqlResult};

use crate::execution::custom_plans::GenericPlan;
use crate::execution::environment::StatementEnvironment;
use crate::execution::routines::statements::parse;
use crate::execution::session_cell::SessionCell;

/// A function's cached plans.
pub type Plans = Arc<Mutex<HashMap<PlanKey, Arc<CachedStatement>>>>;

#[derive(PartialEq, Eq, Hash)]
pub enum PlanKey {
    /// A statement that is written in a PL/pgSQL body.
    Numbered(StatementId),
    /// The text of any other statement, followed by the names and types of its variables.
    Text(String),
}

pub struct CachedStatement {
    /// The parsed statement, kept for making custom plans.
    pub syntax: Statement,
    pub generic: GenericPlan,
}

pub enum Body {
    Procedural(Block),
    Sql {
        text: String,
        statements: Vec<Range<usize>>,
    },
    /// A SQL-standard function body (`BEGIN ATOMIC` or `RETURN`), whose names were resolved at
    /// CREATE FUNCTION.
    Bound(Vec<Statement>),
}

pub struct Compiled {
    pub body: Body,
    pub plans: Plans,
    /// The scopes of a PL/pgSQL body, to which the keys of `plans` refer.
    pub scopes: Scopes,
    /// The role, `change_epoch` and `settings_epoch` under which the function was compiled. The
    /// epochs advance when the catalog, the transaction or a setting changes. The cache entry is
    /// reused only while all three values are unchanged.
    conditions: (Oid, u64, u64),
}

#[derive(Default)]
pub struct CompiledRoutines(Mutex<HashMap<Oid, Arc<Compiled>>>);

fn parse_body(environment: &StatementEnvironment, routine: &Routine) -> SqlResult<Body> {
    if routine.standard_body.is_some() && bound::is_bound(&routine.body) {
        let owner = bound::Owner::Routine(routine);
        return bound::statements(&environment.catalog, owner, &routine.body).map(Body::Bound);
    }
    let text = match routine.standard_body {
        Some(_) => Cow::Borrowed(routine.body.as_str()),
        None => with_escapes(&environment.session, &routine.body),
    };
    if routine.language == "sql" {
        let statements = parse(&text)?.into_iter().map(|one| one.text_range).collect();
        return Ok(Body::Sql { text: text.into_owned(), statements });
    }
    procedures::parse(&text).map(Body::Procedural).map_err(|failure| {
        let mut failure = SqlError::from(failure);
        failure.fields_mut().location = None;
        failure
    })
}

/// The parsed body and cached plans of a function that is about to run in `environment`.
pub(super) fn compiled_routine(
    environment: &StatementEnvironment,
    routine: &Routine,
) -> SqlResult<Arc<Compiled>> {
    let conditions =
        (environment.role.oid(), environment.change_epoch(), environment.session.settings_epoch());
    // Bypass the cache for a trigger function with transition tables, because its plans are valid
    // for only one firing of the trigger.
    let cache = environment
        .calls
        .transitions()
        .is_empty()
        .then(|| &environment.calls.compiled_routines().0);
    let known = cache.and_then(|cache| cache.lock().get(&routine.oid).cloned());
    if let Some(known) = known.filter(|known| known.conditions == conditions) {
        return Ok(known);
    }
    // `routine` comes from the calling statement's catalog snapshot. It is out of date if a
    // function called by that statement has since run CREATE OR REPLACE on it. Later statements
    // reuse the cache entry, so compile the current definition.
    let current = environment.catalog.routine(routine.oid).map_or(routine, |found| &**found);
    let body = parse_body(environment, current)?;
    let compiled =
        Arc::new(Compiled { body, plans: Plans::default(), scopes: Scopes::default(), conditions });
    if let Some(cache) = cache {
        cache.lock().insert(routine.oid, Arc::clone(&compiled));
    }
    Ok(compiled)
}

/// Rewrites the string literals in a function's text if `standard_conforming_strings` is off.
pub(super) fn with_escapes<'t>(session: &SessionCell, text: &'t str) -> Cow<'t, str> {
    let is_legacy = text.contains('\\')
        && session.with_settings(|settings| !settings.is_on("standard_conforming_strings"));
    match is_legacy {
        true => Cow::Owned(syntax::legacy_strings::to_escape_strings(text)),
        false => Cow::Borrowed(text),
    }
}
