//! Validates the body of a new routine: its syntax, its statements and its result type.

use std::borrow::Cow;

use catalog::Routine;
use planner::bind::Variable;
use planner::{PlanOptions, string_settings};
use procedures::{CompileContext, Returns, Text};
use syntax::ast::Statement;
use types::{Oid, SqlError, SqlResult, SqlType, oid, sqlstate};

use crate::context::Scope;
use crate::errors::error;
use crate::routine::invalid;
use crate::{DdlEnvironment, display, type_names};

const MISMATCH: &str = "return type mismatch in function declared to return";

const TRIGGER_VARIABLES: [&str; 12] = [
    "old",
    "new",
    "tg_name",
    "tg_when",
    "tg_level",
    "tg_op",
    "tg_relid",
    "tg_relname",
    "tg_table_name",
    "tg_table_schema",
    "tg_nargs",
    "tg_argv",
];

/// The column types that a statement returns; `None` if it returns no rows.
type ResultColumns = Option<Vec<SqlType>>;

fn checks_bodies(environment: &dyn DdlEnvironment) -> bool {
    let setting = environment.evaluation().setting("check_function_bodies");
    !matches!(setting.ok().flatten().as_deref(), Some("off"))
}

/// Validates the body, and records the dependencies of an SQL-standard body in `routine`.
///
/// `start` is the offset of the body in the statement, or 0 if unknown.
pub(crate) fn check_body(scope: &Scope<'_>, routine: &mut Routine, start: u32) -> SqlResult<()> {
    if routine.standard_body.is_none() && !checks_bodies(scope.environment()) {
        return Ok(());
    }
    if routine.standard_body.is_none()
        && let Cow::Owned(body) = string_settings::apply(scope.environment(), &routine.body)?
    {
        return check_in_language(scope, &mut Routine { body, ..routine.clone() }, 0);
    }
    check_in_language(scope, routine, start)
}

fn check_in_language(scope: &Scope<'_>, routine: &mut Routine, start: u32) -> SqlResult<()> {
    if routine.language == "plpgsql" {
        return check_plpgsql(scope, routine).map_err(|failure| relocate_error(failure, start));
    }
    check_sql(scope, routine)
        .map_err(|failure| relocate_error(failure, start))
        .map_err(|failure| failure.context(format!("SQL function \"{}\"", routine.name)))
}

fn check_plpgsql(scope: &Scope<'_>, routine: &Routine) -> SqlResult<()> {
    let near = |failure: SqlError, line: u32| {
        failure.context(format!(
            "compilation of PL/pgSQL function \"{}\" near line {line}",
            routine.name
        ))
    };
    let block = procedures::compile(&routine.body, &surroundings(routine)).map_err(|failure| {
        let line = failure.line;
        near(SqlError::from(failure), line)
    })?;
    block.each_text(&mut |text, line| {
        let (text, before) = match text {
            Text::Expression(text) => (text, "SELECT "),
            Text::Statement(text) => (text, ""),
        };
        let Err(failure) = syntax::parse(&format!("{before}{text}")) else { return Ok(()) };
        let mut wrong = error(failure.sqlstate, failure.message);
        // `failure.position` is relative to the parsed text. To convert it to a position in the
        // function body, search the body for `text`. If the PL/pgSQL parser removed an INTO clause
        // from `text`, the search fails and the error gets no position.
        let within = (failure.position as usize).saturating_sub(1 + before.len());
        let within = text.char_indices().nth(within).map_or(text.len(), |(offset, _)| offset);
        wrong.fields_mut().location =
            routine.body.find(text).and_then(|start| u32::try_from(start + within).ok());
        Err(near(wrong, line))
    })?;
    let session = scope.environment().evaluation();
    for warning in block.extra_checks(&|name| session.setting(name).ok().flatten())? {
        session.notice(warning);
    }
    let pseudo =
        routine.inputs().find(|argument| matches!(argument.type_oid, oid::TRIGGER | oid::VOID));
    if let Some(argument) = pseudo {
        return Err(invalid(format!(
            "PL/pgSQL functions cannot accept type {}",
            display::type_name(scope, argument.type_oid)
        )));
    }
    Ok(())
}

fn check_sql(scope: &Scope<'_>, routine: &mut Routine) -> SqlResult<()> {
    let parsed = syntax::parse(&routine.body).map_err(|failure| {
        let before = (failure.position as usize).saturating_sub(1);
        let offset = routine.body.char_indices().nth(before).map(|(offset, _)| offset);
        let offset = offset.unwrap_or(routine.body.len());
        error(failure.sqlstate, failure.message).at(offset as u32)
    })?;
    let variables: Vec<Variable> = routine
        .inputs()
        .enumerate()
        .map(|(parameter, argument)| Variable {
            qualifiers: vec![routine.name.clone()],
            bare: !argument.name.is_empty(),
            name: argument.name.clone(),
            parameter,
            positional: true,
            ty: SqlType::new(argument.type_oid),
            conflicts: false,
        })
        .collect();
    let types: Vec<Oid> = routine.input_types();
    // Some functions cannot be planned until they are called: those that are recursive, are
    // polymorphic, or set their own search path.
    let has_own_path = routine.standard_body.is_none()
        && routine.settings.iter().any(|(name, _)| name == "search_path");
    let is_unplannable = has_own_path
        || routine.body.contains(&format!("{}(", routine.name))
        || types
            .iter()
            .chain([&routine.result])
            .any(|ty| functions::type_catalog::is_polymorphic(*ty));
    let mut last: ResultColumns = None;
    for statement in &parsed {
        limits::check();
        if let Statement::Transaction(_) = &statement.statement {
            return Err(error(
                sqlstate::FEATURE_NOT_SUPPORTED,
                "transaction commands are not allowed in a SQL function",
            ));
        }
        let is_planned = matches!(
            statement.statement,
            Statement::Query(_)
                | Statement::Insert(_)
                | Statement::Update(_)
                | Statement::Delete(_)
                | Statement::Merge(_)
        );
        last = None;
        if is_planned && !is_unplannable {
            let options = PlanOptions {
                parameter_types: &types,
                variables: &variables,
                keeps_calls: true,
                ignores_arbiters: true,
                ..PlanOptions::default()
            };
            let planned =
                planner::plan_statement(&statement.statement, scope.environment(), &options)?;
            if routine.standard_body.is_some() {
                routine.depends_on.extend(&planned.routines);
                let stored = planned.relations.iter().map(|used| &used.relation);
                let stored = stored.filter(|relation| !relation.is_virtual());
                routine.depends_on.extend(stored.map(|relation| relation.oid));
            }
            let columns = &planned.root.columns;
            last = (!columns.is_empty()).then(|| columns.iter().map(|each| each.ty).collect());
        }
    }
    routine.depends_on.sort_unstable();
    routine.depends_on.dedup();
    let returns_nothing =
        routine.result == oid::VOID || routine.procedure && routine.result != oid::RECORD;
    if is_unplannable || returns_nothing {
        return Ok(());
    }
    check_result(scope, routine, last)
}

fn check_result(scope: &Scope<'_>, routine: &Routine, result: ResultColumns) -> SqlResult<()> {
    let shown = display::type_name(scope, routine.result);
    let mismatch = |detail: String| invalid(format!("{MISMATCH} {shown}")).detail(detail);
    let Some(given) = result else {
        return Err(mismatch(
            "Function's final statement must be SELECT or INSERT/UPDATE/DELETE RETURNING."
                .to_owned(),
        ));
    };
    let columns: Vec<Oid> = catalog::routines::output_columns(scope.catalog(), routine)
        .into_iter()
        .map(|(_, ty)| ty)
        .collect();
    if columns.is_empty() && routine.result == oid::RECORD {
        return Ok(());
    }
    let is_row = !columns.is_empty();
    let wanted = if columns.is_empty() { vec![routine.result] } else { columns };
    // If a function returns a composite type, its last statement may also return the whole
    // composite value as a single column.
    let base = |ty: Oid| functions::type_catalog::base_type(scope.catalog(), ty);
    let is_whole = |ty: Oid| {
        ty == oid::RECORD
            || base(ty) == base(routine.result)
            || routine.result == oid::RECORD
                && type_names::composite_fields(scope.catalog(), base(ty)).is_some()
    };
    if is_row && given.len() == 1 && is_whole(given[0].oid) {
        return Ok(());
    }
    if wanted.len() == 1 && given.len() != 1 {
        return Err(mismatch("Final statement must return exactly one column.".to_owned()));
    }
    if given.len() < wanted.len() {
        return Err(mismatch("Final statement returns too few columns.".to_owned()));
    }
    if given.len() > wanted.len() {
        return Err(mismatch("Final statement returns too many columns.".to_owned()));
    }
    for (position, (given, wanted)) in given.iter().zip(&wanted).enumerate() {
        let fits = given.oid == *wanted
            || given.oid == oid::UNKNOWN
            || functions::find_cast(
                scope.catalog(),
                given.oid,
                *wanted,
                functions::CastContext::Assignment,
            )
            .is_some();
        if fits {
            continue;
        }
        let given = display::type_name(scope, given.oid);
        return Err(mismatch(if expects_one_column(is_row, routine) {
            format!("Actual return type is {given}.")
        } else {
            format!(
                "Final statement returns {given} instead of {} at column {}.",
                display::type_name(scope, *wanted),
                position + 1
            )
        }));
    }
    Ok(())
}

/// Converts an error's position from an offset in the routine body to an offset in the statement
/// that defines the routine. `start` is the offset of the body in that statement. If `start` is 0
/// (unknown), the error's position is removed.
fn relocate_error(mut failure: SqlError, start: u32) -> SqlError {
    let inner = failure.fields_mut().location.take();
    failure.fields_mut().location = inner.filter(|_| start > 0).map(|inner| start + inner);
    failure
}

/// Builds the context that the PL/pgSQL parser needs for the routine's body: the kind of result
/// that it returns, and its predeclared variables.
fn surroundings(routine: &Routine) -> CompileContext {
    let is_trigger = routine.result == oid::TRIGGER;
    let of_trigger = TRIGGER_VARIABLES.iter().filter(|_| is_trigger).map(|name| (*name).to_owned());
    let arguments = routine.arguments.iter().map(|argument| argument.name.clone());
    let returns = match routine.result {
        _ if routine.procedure => Returns::Procedure,
        _ if routine.returns_set => Returns::Set,
        oid::VOID => Returns::Nothing,
        _ if routine.outputs().next().is_some() => Returns::Arguments,
        _ => Returns::Value,
    };
    CompileContext { returns, variables: arguments.chain(of_trigger).collect() }
}

fn expects_one_column(is_row: bool, routine: &Routine) -> bool {
    !is_row || routine.outputs().count() == 1
}
