//! Binds the `BEGIN ATOMIC` or `RETURN` body of a routine.

use catalog::bound::{self, Owner, Stored, Usage};
use catalog::{Descriptor, Routine};
use planner::bind::stored::{Context, Input};
use types::{Oid, SqlResult, sqlstate};

use crate::DdlEnvironment;
use crate::context::DdlContext;
use crate::stored;

pub(crate) const USE_A_STRING: &str =
    "Write the body as a string, and give the routine a SET search_path clause.";

/// Replaces the text of a new SQL-standard body with its tree, or fails. The routine must be in the
/// statement's catalog already, because the body may call it.
pub(crate) fn bind_new_body(ddl: &mut DdlContext<'_>, oid: Oid) -> SqlResult<()> {
    let routine = ddl.catalog().routine(oid).expect("the statement has stored the routine");
    if routine.standard_body.is_none() {
        return Ok(());
    }
    let (mut routine, scope) = (Routine::clone(routine), ddl.scope());
    let body = stored::with_binder(scope, Owner::Routine(&routine), Usage::Query, |context| {
        let context = Context { input: Input::Migration, ..context };
        stored::store(scope, context, &context.text(&routine.body)?)
    });
    routine.body = body.map_err(|failure| match failure.sqlstate() {
        sqlstate::FEATURE_NOT_SUPPORTED => failure.hint(USE_A_STRING),
        _ => failure,
    })?;
    ddl.put(Descriptor::Routine(Box::new(routine)));
    Ok(())
}

/// If `stored` is a body that is kept as text, returns a copy of `session` with the body's own
/// search path, followed by `further` schemas.
pub(super) fn text_body_session(
    session: &dyn DdlEnvironment,
    stored: &Stored<'_>,
    further: &[Oid],
) -> Option<Box<dyn DdlEnvironment>> {
    let Owner::Routine(routine) = stored.owner else { return None };
    if !bound::has_text_body(routine) {
        return None;
    }
    let mut path = bound::text_body_path(session.catalog(), routine);
    let added: Vec<Oid> = further.iter().copied().filter(|one| !path.contains(one)).collect();
    path.extend(added);
    Some(session.for_text_body(routine.oid, path))
}
