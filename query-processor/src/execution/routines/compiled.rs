//! The compiled form of a function. It is kept in the node's plan cache and shared by all sessions,
//! so it holds no values and no plans. The plans of its statements are separate cache entries.

use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::Arc;

use catalog::{Relation, Routine, bound};
use functions::RoutineCall;
use functions::record_shapes::typed_row;
use limits::Retained;
use limits::shared::Mutex;
use planner::{CatalogView, string_settings};
use procedures::{Block, Scopes, StatementId, VariableConflict};
use protocol::threshold::Threshold;
use syntax::ast::Statement;
use types::{Oid, SqlError, SqlResult, SqlType};

use crate::execution::environment::StatementEnvironment;
use crate::execution::plan_cache::{self, Parsed};
use crate::execution::routines::statements::{Source, parse, refused};

/// The number of PL/pgSQL statements that a function remembers by their ids. Others are looked up
/// by their text.
const MAXIMUM_STATEMENTS: Threshold = Threshold::new(1_000, 1..=8);
/// The most record shapes, and the most definitions of transition tables, that a function keeps.
const MAXIMUM_KEPT: usize = 64;

/// Identifies a statement of a function's body, with the names and types of its variables.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub enum Place {
    Procedural(StatementId),
    /// The position of a statement in an SQL body.
    Sql(usize),
}

pub enum Body {
    Procedural(Block),
    /// The text of each statement.
    Sql(Vec<String>),
    /// A SQL-standard function body (`BEGIN ATOMIC` or `RETURN`), whose names were resolved at
    /// CREATE FUNCTION.
    Bound(Vec<Statement>),
}

impl Body {
    /// The statements of an SQL body.
    pub fn sources(&self) -> impl Iterator<Item = Source<'_>> {
        let (texts, trees): (&[String], &[Statement]) = match self {
            Body::Procedural(_) => (&[], &[]),
            Body::Sql(texts) => (texts, &[]),
            Body::Bound(trees) => (&[], trees),
        };
        let texts = texts.iter().enumerate().map(|(at, sql)| Source::Placed(Place::Sql(at), sql));
        let trees = trees.iter().enumerate();
        texts.chain(trees.map(|(position, syntax)| Source::Bound { position, syntax }))
    }
}

pub struct Compiled {
    pub body: Body,
    pub conflicts: VariableConflict,
    /// The collation of the arguments for which the function was compiled; 0 for the default.
    pub collation: Oid,
    /// The scopes of a PL/pgSQL body, to which its [`StatementId`]s refer.
    pub scopes: Arc<Scopes>,
    statements: Mutex<HashMap<Place, Arc<Parsed>>>,
    /// The types of the record variables. Keeping them registered keeps their numbers, by which
    /// later sessions find the same scopes and plans.
    shapes: Mutex<(Vec<SqlType>, Retained)>,
    /// A plan is reused only for the same definition of a transition table, by address.
    transitions: Mutex<Vec<Arc<Relation>>>,
}

impl Compiled {
    pub fn new(environment: &StatementEnvironment, body: Body) -> Compiled {
        let setting =
            || VariableConflict::named(&environment.planner_setting("plpgsql.variable_conflict")?);
        let conflicts = match &body {
            Body::Procedural(block) => {
                block.variable_conflict.or_else(setting).unwrap_or(VariableConflict::Error)
            }
            Body::Sql(_) | Body::Bound(_) => VariableConflict::UseColumn,
        };
        Compiled {
            body,
            conflicts,
            collation: 0,
            scopes: Arc::default(),
            statements: Mutex::default(),
            shapes: Mutex::default(),
            transitions: Mutex::default(),
        }
    }

    pub fn block(&self) -> SqlResult<&Block> {
        match &self.body {
            Body::Procedural(block) => Ok(block),
            Body::Sql(_) | Body::Bound(_) => {
                Err(refused("SQL functions cannot be called as triggers"))
            }
        }
    }

    pub fn statement(&self, place: Place) -> Option<Arc<Parsed>> {
        self.statements.lock().get(&place).cloned()
    }

    pub fn remember(&self, place: Place, parsed: &Arc<Parsed>) {
        let mut statements = self.statements.lock();
        if matches!(place, Place::Sql(_)) || statements.len() < MAXIMUM_STATEMENTS.get() {
            statements.insert(place, Arc::clone(parsed));
        }
    }

    /// The type of anonymous records with these fields.
    pub fn record_type(&self, fields: &[(String, SqlType)]) -> SqlType {
        let ty = typed_row(fields.iter().cloned());
        let (known, retained) = &mut *self.shapes.lock();
        if known.len() < MAXIMUM_KEPT && !known.contains(&ty) {
            known.push(retained.enter(|| typed_row(fields.iter().cloned())));
        }
        ty
    }

    /// Returns the definition of a transition table that earlier calls used, if it is equal.
    pub fn transition_table(&self, table: Relation) -> Arc<Relation> {
        // Comparing definitions may check limits, so it runs without the lock.
        let known = self.transitions.lock().clone();
        if let Some(same) = known.into_iter().find(|known| **known == table) {
            return same;
        }
        let (table, mut known) = (Arc::new(table), self.transitions.lock());
        if known.len() < MAXIMUM_KEPT {
            known.push(Arc::clone(&table));
        }
        table
    }
}

pub(super) fn parse_body(environment: &StatementEnvironment, routine: &Routine) -> SqlResult<Body> {
    if routine.standard_body.is_some() && bound::is_bound(&routine.body) {
        let owner = bound::Owner::Routine(routine);
        return bound::statements(&environment.catalog, owner, &routine.body).map(Body::Bound);
    }
    let text = match routine.standard_body {
        Some(_) => Cow::Borrowed(routine.body.as_str()),
        None => string_settings::apply(environment, &routine.body)?,
    };
    if routine.language == "sql" {
        let statements = parse(&text)?.into_iter().map(|one| text[one.text_range].to_owned());
        return Ok(Body::Sql(statements.collect()));
    }
    procedures::parse(&text).map(Body::Procedural).map_err(|failure| {
        let mut failure = SqlError::from(failure);
        failure.fields_mut().location = None;
        failure
    })
}

/// The definition of a function that is about to run in `environment`. `routine` comes from the
/// calling statement's catalog, and is out of date if a function that the statement called has
/// replaced it since.
pub(super) fn current<'a>(
    environment: &'a StatementEnvironment,
    routine: &'a Routine,
) -> &'a Routine {
    environment.catalog.routine(routine.oid).map_or(routine, |found| &**found)
}

/// Compiles a function that is about to run in `environment`, or finds it in the cache.
pub(super) fn compiled_routine(
    environment: &StatementEnvironment,
    routine: &Routine,
    called: &RoutineCall<'_>,
) -> SqlResult<Arc<Compiled>> {
    let variant = [called.argument_types, &[called.collation]].concat();
    plan_cache::routine(environment, routine.oid, &variant, || {
        let body = parse_body(environment, current(environment, routine))?;
        let collation = if routine.standard_body.is_some() { 0 } else { called.collation };
        Ok(Compiled { collation, ..Compiled::new(environment, body) })
    })
}
