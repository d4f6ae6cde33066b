//! Whether the body of a function can be what it says: its grammar, its statements, what it returns.

use catalog::Routine;
use planner::PlanOptions;
use planner::bind::Variable;
use procedures::{Returns, Surroundings, Text};
use syntax::ast::Statement;
use types::{Oid, SqlError, SqlResult, SqlType, oid, sqlstate};

use crate::routine::invalid;
use crate::run::{Run, error};

/// 42P13.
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

/// What a statement of a body answers with: nothing, or rows of these types.
type Answer = Option<Vec<SqlType>>;

impl Run<'_> {
    fn checks_bodies(&self) -> bool {
        let setting = self.context.evaluation().setting("check_function_bodies");
        !matches!(setting.ok().flatten().as_deref(), Some("off"))
    }

    /// Errors that show when the routine is defined; notes what a body in standard form uses.
    ///
    /// `start` is where in the statement the body begins, 0 if that is not known.
    pub fn check_body(&self, routine: &mut Routine, start: u32) -> SqlResult<()> {
        if routine.standard_body.is_none() && !self.checks_bodies() {
            return Ok(());
        }
        let setting = self.context.evaluation().setting("standard_conforming_strings")?;
        if routine.standard_body.is_none() && setting.as_deref() == Some("off") {
            let body = syntax::legacy_strings::to_escape_strings(&routine.body);
            return self.check_in_language(&mut Routine { body, ..routine.clone() }, 0);
        }
        self.check_in_language(routine, start)
    }

    fn check_in_language(&self, routine: &mut Routine, start: u32) -> SqlResult<()> {
        if routine.language == "plpgsql" {
            return self.check_plpgsql(routine).map_err(|failure| within(failure, start));
        }
        self.check_sql(routine)
            .map_err(|failure| within(failure, start))
            .map_err(|failure| failure.context(format!("SQL function \"{}\"", routine.name)))
    }

    fn check_plpgsql(&self, routine: &Routine) -> SqlResult<()> {
        let near = |failure: SqlError, line: u32| {
            failure.context(format!(
                "compilation of PL/pgSQL function \"{}\" near line {line}",
                routine.name
            ))
        };
        let block =
            procedures::compile(&routine.body, &surroundings(routine)).map_err(|failure| {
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
            // INTO was cut out of some statements: those are not found.
            let within = (failure.position as usize).saturating_sub(1 + before.len());
            let within = text.char_indices().nth(within).map_or(text.len(), |(place, _)| place);
            wrong.fields_mut().location =
                routine.body.find(text).and_then(|start| u32::try_from(start + within).ok());
            Err(near(wrong, line))
        })?;
        let session = self.context.evaluation();
        for warning in block.extra_checks(&|name| session.setting(name).ok().flatten())? {
            session.notice(warning);
        }
        let pseudo =
            routine.inputs().find(|argument| matches!(argument.type_oid, oid::TRIGGER | oid::VOID));
        if let Some(argument) = pseudo {
            return Err(invalid(format!(
                "PL/pgSQL functions cannot accept type {}",
                self.type_name(argument.type_oid)
            )));
        }
        Ok(())
    }

    fn check_sql(&self, routine: &mut Routine) -> SqlResult<()> {
        let parsed = syntax::parse(&routine.body).map_err(|failure| {
            let before = (failure.position as usize).saturating_sub(1);
            let place = routine.body.char_indices().nth(before).map(|(place, _)| place);
            let place = place.unwrap_or(routine.body.len());
            error(failure.sqlstate, failure.message).at(place as u32)
        })?;
        let variables: Vec<Variable> = routine
            .inputs()
            .enumerate()
            .map(|(parameter, argument)| Variable {
                qualifiers: vec![routine.name.clone()],
                bare: !argument.name.is_empty(),
                name: argument.name.clone(),
                parameter,
                ty: SqlType::new(argument.type_oid),
                conflicts: false,
            })
            .collect();
        let types: Vec<Oid> = routine.input_types();
        // A function that calls itself, or takes any type, is only known when it is called.
        // So is one that resolves names along its own search path.
        let has_own_path = routine.standard_body.is_none()
            && routine.settings.iter().any(|(name, _)| name == "search_path");
        let unknown = has_own_path
            || routine.body.contains(&format!("{}(", routine.name))
            || types
                .iter()
                .chain([&routine.result])
                .any(|ty| functions::type_catalog::is_polymorphic(*ty));
        let mut last: Answer = None;
        for statement in &parsed {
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
            if is_planned && !unknown {
                let options = PlanOptions {
                    parameter_types: &types,
                    variables: &variables,
                    ..PlanOptions::default()
                };
                let planned =
                    match planner::plan_statement(&statement.statement, self.context, &options) {
                        // The index that ON CONFLICT needs may be created after the function.
                        Err(failure)
                            if routine.standard_body.is_none() && lacks_arbiter(&failure) =>
                        {
                            return Ok(());
                        }
                        planned => planned?,
                    };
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
        let silent =
            routine.result == oid::VOID || routine.procedure && routine.result != oid::RECORD;
        if unknown || silent {
            return Ok(());
        }
        self.check_result(routine, last)
    }

    fn check_result(&self, routine: &Routine, answer: Answer) -> SqlResult<()> {
        let shown = self.type_name(routine.result);
        let mismatch = |detail: String| invalid(format!("{MISMATCH} {shown}")).detail(detail);
        let Some(given) = answer else {
            return Err(mismatch(
                "Function's final statement must be SELECT or INSERT/UPDATE/DELETE RETURNING."
                    .to_owned(),
            ));
        };
        let columns: Vec<Oid> = catalog::routines::output_columns(&self.catalog, routine)
            .into_iter()
            .map(|(_, ty)| ty)
            .collect();
        if columns.is_empty() && routine.result == oid::RECORD {
            return Ok(());
        }
        let is_row = columns.len() > 1 || columns.is_empty().then_some(()).is_none();
        let wanted = if columns.is_empty() { vec![routine.result] } else { columns };
        // One column of the composite type itself will do as well.
        let base = |ty: Oid| functions::type_catalog::base_type(&self.catalog, ty);
        let is_whole = |ty: Oid| {
            ty == oid::RECORD
                || base(ty) == base(routine.result)
                || routine.result == oid::RECORD && self.composite_fields(base(ty)).is_some()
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
                    &self.catalog,
                    given.oid,
                    *wanted,
                    functions::CastContext::Assignment,
                )
                .is_some();
            if fits {
                continue;
            }
            let given = self.type_name(given.oid);
            return Err(mismatch(if wanted_is_one(is_row, routine) {
                format!("Actual return type is {given}.")
            } else {
                format!(
                    "Final statement returns {given} instead of {} at column {}.",
                    self.type_name(*wanted),
                    position + 1
                )
            }));
        }
        Ok(())
    }
}

/// The error of a body as one of the statement that has the body from `start` on; 0 if that is not known.
fn within(mut failure: SqlError, start: u32) -> SqlError {
    let inner = failure.fields_mut().location.take();
    failure.fields_mut().location = inner.filter(|_| start > 0).map(|inner| start + inner);
    failure
}

/// What PL/pgSQL's grammar has to know of a function.
fn surroundings(routine: &Routine) -> Surroundings {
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
    Surroundings { returns, variables: arguments.chain(of_trigger).collect() }
}

fn wanted_is_one(is_row: bool, routine: &Routine) -> bool {
    !is_row || routine.outputs().count() == 1
}

/// Other invalid column references point at the reference.
fn lacks_arbiter(failure: &SqlError) -> bool {
    failure.sqlstate() == sqlstate::INVALID_COLUMN_REFERENCE
        && failure.fields().location.unwrap_or(0) == 0
}
