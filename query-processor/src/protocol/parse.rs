//! The Parse message of the extended query protocol.
//!
//! An unnamed statement becomes an instance of a template. A named one keeps its literals and the
//! numbers of its parameters, because SQL commands such as EXPLAIN EXECUTE can use it.

use std::borrow::Cow;
use std::sync::Arc;

use pgwire::messages::extendedquery::ParseComplete;
use planner::string_settings::StringSettings;
use syntax::parameterize::parameterize;
use types::{Oid, SqlError, SqlResult, sqlstate};

use crate::admission::memory::Kept;
use crate::errors::guarded;
use crate::execution::prepared::Prepared;
use crate::protocol::body::Body;
use crate::session::Session;
use crate::session::overload::admit;
use crate::session::snapshot::statement_environment;
use crate::session::stale_reads::choose_age;
use crate::shortcuts::Shortcut;
use crate::statements::allowed_when_failed;
use crate::statements::prepare::{analyze, describe};
use crate::wire;

pub async fn parse_message(session: &mut Session, mut body: Body) -> SqlResult<()> {
    let name = body.string()?;
    let written = body.sql()?;
    let count = body.count()?;
    let mut types = Vec::with_capacity(count);
    for _ in 0..count {
        types.push(types::oid::from_stored(body.i32()? as Oid));
    }
    body.end()?;
    if name.is_empty() {
        session.prepared.remove("");
    }
    let (result, text) = match with_standard_literals(session, &written) {
        Ok(text) => (parse_statement(session, name, &text, types).await, text),
        Err(error) => (Err(error), written),
    };
    session.extended_query.locate_error(result, &text)
}

/// Applies the session's settings for string literals to the client's SQL.
pub(super) fn with_standard_literals(session: &Session, text: &Arc<str>) -> SqlResult<Arc<str>> {
    if !text.contains('\\') {
        return Ok(Arc::clone(text));
    }
    let strings = session.cell.with_settings(|all| StringSettings::read(|name| all.get(name)));
    crate::errors::guarded(|| match strings.apply(text)? {
        Cow::Borrowed(_) => Ok(Arc::clone(text)),
        Cow::Owned(rewritten) => Ok(rewritten.into()),
    })
}

async fn parse_statement(
    session: &mut Session,
    name: String,
    text: &Arc<str>,
    types: Vec<Oid>,
) -> SqlResult<()> {
    let shared = match name.is_empty() {
        true => from_template(session, text, &types).await?,
        false => from_shared_text(session, text, &types).await?,
    };
    let mut prepared = match shared {
        Some(prepared) => prepared,
        None => Box::pin(from_own_text(session, text, types)).await?,
    };
    if session.prepared.contains_key(&name) {
        return Err(SqlError::new(
            sqlstate::DUPLICATE_PREPARED_STATEMENT,
            format!("prepared statement \"{name}\" already exists"),
        ));
    }
    prepared.syntax_bytes += name.len();
    let kept = if name.is_empty() { Kept::Transient } else { Kept::Lasting };
    prepared.keep(&session.cell.resources.memory, kept)?;
    let prepared = Arc::new(prepared);
    session.extended_query.note_parsed(&prepared);
    session.prepared.insert(name, prepared);
    wire::put(session.client.output(), &ParseComplete::new());
    Ok(())
}

async fn from_template(
    session: &mut Session,
    text: &Arc<str>,
    types: &[Oid],
) -> SqlResult<Option<Prepared>> {
    let plans = &session.services.plans;
    let find = || {
        let pattern = Shortcut::Templates.is_on().then(|| parameterize(text))??;
        Some((plans.template(&pattern, types)?, pattern))
    };
    let Some((template, pattern)) = guarded(|| Ok(find()))? else { return Ok(None) };
    session.block.check_not_failed()?;
    admit(session, &template.parsed.syntax).await?;
    choose_age(session, &template.parsed.syntax).await?;
    let environment = statement_environment(session).await?;
    let instance = Prepared::instance(text, (&template, &pattern), types, &environment)?;
    let Some((mut prepared, generic)) = instance else { return Ok(None) };
    describe(&mut prepared, &generic.plan, &environment);
    session.extended_query.keep_environment(Some(environment));
    Ok(Some(prepared))
}

/// Returns `None` after an error in the statement, whose position only its own text gives.
async fn from_shared_text(
    session: &mut Session,
    text: &Arc<str>,
    types: &[Oid],
) -> SqlResult<Option<Prepared>> {
    let Some(mut prepared) = Prepared::from_shared_text(&session.services, text, types)? else {
        return Ok(None);
    };
    session.block.check_not_failed()?;
    match Box::pin(analyze(session, &mut prepared)).await {
        Err(error) if error.fields().location.is_some() => Ok(None),
        analyzed => analyzed.map(|()| Some(prepared)),
    }
}

async fn from_own_text(
    session: &mut Session,
    text: &Arc<str>,
    types: Vec<Oid>,
) -> SqlResult<Prepared> {
    let mut prepared = Prepared::from_own_text(&session.services, text, types)?;
    if prepared.statement.as_ref().is_some_and(|statement| !allowed_when_failed(statement)) {
        session.block.check_not_failed()?;
    }
    // The cursor of a FETCH and the statement of an EXECUTE need not exist yet.
    let missing = [sqlstate::INVALID_CURSOR_NAME, sqlstate::INVALID_SQL_STATEMENT_NAME];
    match analyze(session, &mut prepared).await {
        Err(error) if !missing.contains(&error.sqlstate()) => Err(error),
        _ => Ok(prepared),
    }
}
