//! Makes a prepared statement from its text, with a syntax tree that sessions share if possible.
//!
//! Parse, PREPARE and a session that has moved all begin here, so equal statements find equal plans.

use std::ops::Range;
use std::sync::Arc;

use syntax::ast::Statement;
use syntax::parameterize::{MAXIMUM_BYTES, without_comments};
use types::{Oid, SqlError, SqlResult, sqlstate};

use super::{Prepared, is_planned};
use crate::errors::{self, guarded};
use crate::execution::plan_cache::Parsed;
use crate::services::Services;

impl Prepared {
    /// The statement of a Parse message, unless its tree cannot be shared.
    pub fn from_shared_text(
        services: &Services,
        text: &Arc<str>,
        types: &[Oid],
    ) -> SqlResult<Option<Prepared>> {
        let Some(key) = without_comments(text) else { return Ok(None) };
        let parse = || {
            let is_shared = |one: &Statement| is_planned(one) && one.as_of().is_none();
            Ok(parse_single(text)?.filter(is_shared))
        };
        let Some(parsed) = services.plans.statement(&key, types, parse)? else { return Ok(None) };
        let prepared = Prepared::cached(Arc::clone(text), parsed, types.to_vec(), services.now());
        Ok(Some(Prepared { is_shared: true, ..prepared }))
    }

    /// The statement of a Parse message, with a tree of its own.
    pub fn from_own_text(
        services: &Services,
        text: &Arc<str>,
        types: Vec<Oid>,
    ) -> SqlResult<Prepared> {
        let (statement, bytes) =
            limits::measure(|| parse_single(text).map(|one| one.map(Arc::new)));
        let (text, now) = (Arc::clone(text), services.now());
        Ok(match statement? {
            Some(statement) => {
                let parsed = Arc::new(Parsed::private(statement, types.clone(), bytes));
                Prepared::cached(text, parsed, types, now)
            }
            None => Prepared::new(text, None, types, false, now),
        })
    }

    /// The `statement` of a PREPARE. `range` is the PREPARE's part of `text`, if that holds several.
    pub fn from_prepare(
        services: &Services,
        (text, range): (&Arc<str>, Option<Range<usize>>),
        statement: &Statement,
        types: Vec<Oid>,
    ) -> SqlResult<Prepared> {
        let own = text.get(range.unwrap_or(0..text.len()));
        let shared = match own.filter(|own| own.len() <= MAXIMUM_BYTES) {
            Some(own) => services.plans.statement(own, &types, || Ok(Some(statement.clone())))?,
            None => None,
        };
        // The trees differ in their positions if the statement stands elsewhere in a query string.
        let parsed = shared.filter(|shared| *shared.syntax == *statement).unwrap_or_else(|| {
            let (statement, bytes) = limits::measure(|| Arc::new(statement.clone()));
            Arc::new(Parsed::private(statement, types.clone(), bytes))
        });
        let prepared = Prepared::cached(Arc::clone(text), parsed, types, services.now());
        Ok(Prepared { from_sql: true, ..prepared })
    }
}

/// Parses a text of at most one statement.
pub fn parse_single(text: &str) -> SqlResult<Option<Statement>> {
    let parsed = guarded(|| syntax::parse(text).map_err(|e| errors::from_syntax(e, text)))?;
    if parsed.len() > 1 {
        return Err(SqlError::new(
            sqlstate::SYNTAX_ERROR,
            "cannot insert multiple commands into a prepared statement",
        ));
    }
    Ok(parsed.into_iter().next().map(|one| one.statement))
}
