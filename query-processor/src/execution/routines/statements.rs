//! Plans and runs the SQL statements inside a function, like PostgreSQL's SPI.

use std::collections::HashMap;
use std::sync::Arc;

use catalog::Relation;
use catalog::type_names::written_schema;
use functions::{EvalContext, input_output};
use parking_lot::Mutex;
use planner::bind::Variable;
use planner::bind::old_collations::IGNORED;
use planner::expression::Expr;
use planner::logical::column_type;
use planner::plan::StatementKind;
use planner::{CatalogView, string_settings};
use procedures::{
    Binding, Command, Direction, Expression, Host, NewCursor, Reader, RowLimit, RowSource, Rows,
    Shape, SliceBounds, StatementId, VariableConflict,
};
use syntax::ast::{self, FetchDirection, Statement};
use types::{Datum, Oid, Row, SqlError, SqlResult, SqlType, sqlstate};

use crate::execution::conflicts::record_conflict;
use crate::execution::custom_plans::GenericPlan;
use crate::execution::environment::StatementEnvironment;
use crate::execution::explain;
use crate::execution::lock_visibility::{catch_up_in_function, stale_schema};
use crate::execution::mark::Mark;
use crate::execution::plan_cache::{self, Parsed};
use crate::execution::prepared::{is_planned, plan_with};
use crate::execution::privileges::follow_access_in_function;
use crate::execution::routines::compiled::{Body, Compiled, Place};
use crate::execution::routines::expressions::SimpleExpression;
use crate::execution::routines::queries::{Fetching, Goal, Query};
use crate::execution::routines::session_requests;
use crate::execution::routines::utility::planner_variable;
use crate::execution::start::{Author, start};
use crate::shortcuts::Shortcut;
use crate::transaction::nesting::Suspension;

/// A cache of assignment casts, by source and target type.
type Casts = HashMap<(Oid, SqlType), Option<Arc<Expr>>>;

/// A statement that a function runs.
#[derive(Clone, Copy)]
pub enum Source<'a> {
    Text(&'a str),
    /// A statement that is written in the function's body.
    Placed(Place, &'a str),
    /// A statement of a function body that was parsed and resolved at CREATE FUNCTION. `position`
    /// is the statement's index in the body.
    Bound {
        position: usize,
        syntax: &'a Statement,
    },
    /// The query `sql` of a cursor, with the row keys that `WHERE CURRENT OF` needs.
    Keyed {
        sql: &'a str,
        syntax: &'a Statement,
    },
}

impl<'a> Source<'a> {
    fn new(sql: &'a str, id: Option<StatementId>) -> Source<'a> {
        id.map_or(Source::Text(sql), |id| Source::Placed(Place::Procedural(id), sql))
    }

    fn place(self) -> Option<Place> {
        match self {
            Source::Placed(place, _) => Some(place),
            Source::Bound { position, .. } => Some(Place::Sql(position)),
            Source::Text(_) | Source::Keyed { .. } => None,
        }
    }
}

/// What a statement's plan depends on, besides its text and its function.
#[derive(Clone, Copy)]
struct Usage<'a> {
    variables: &'a [Binding],
    /// A place in a function's body always has the same goal.
    goal: Goal,
}

/// Runs the SQL statements of a function, for one call at a time.
pub struct Call {
    /// The environment in which the function's statements run, and the session's epoch at the time
    /// that environment was built. The epoch is a number that changes with the session's catalog,
    /// transaction or settings. After such a change, the environment is rebuilt.
    environment: Mutex<(Arc<StatementEnvironment>, u64)>,
    /// The epoch at which the first environment was built.
    first_epoch: u64,
    volatile: bool,
    pub(super) compiled: Arc<Compiled>,
    /// Holds the suspension of the statement that called the function. That statement is suspended
    /// when the function first starts a statement of its own.
    suspended: Mutex<Option<Suspension>>,
    pub(super) casts: Mutex<Casts>,
    /// The marks of the open blocks with exception handlers.
    marks: Mutex<Vec<Mark>>,
}

pub fn refused(what: &str) -> SqlError {
    SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, what)
}

impl Call {
    pub fn new(environment: StatementEnvironment, volatile: bool, compiled: Arc<Compiled>) -> Call {
        // If a function has already replaced the catalog or the transaction of `environment`, no
        // epoch matches, and this call's first statement builds a new environment.
        let epoch = match environment.change_epoch() == environment.session.change_epoch() {
            true => environment.session.epoch(),
            false => u64::MAX,
        };
        Call {
            environment: Mutex::new((Arc::new(environment), epoch)),
            first_epoch: epoch,
            volatile,
            compiled,
            suspended: Mutex::default(),
            casts: Mutex::default(),
            marks: Mutex::default(),
        }
    }

    /// Ends a call, which resumes the calling statement. Returns whether `caller` may use this for
    /// its next call.
    pub(super) fn end(&self, caller: &StatementEnvironment) -> bool {
        drop(self.suspended.lock().take());
        caller.session.epoch() == self.first_epoch
            && self.environment.lock().0.change_epoch() == caller.change_epoch()
    }

    /// Begins another call from `caller`. Returns `false` if the environment is out of date.
    pub(super) fn begin_again(&self, caller: &StatementEnvironment) -> bool {
        let is_current = caller.session.epoch() == self.first_epoch;
        if is_current {
            self.environment.lock().0.begin_call(caller, !self.volatile);
        }
        is_current
    }

    /// The environment of the next statement, with the current catalog, transaction and settings.
    pub fn environment(&self) -> Arc<StatementEnvironment> {
        self.environment_with_epoch().0
    }

    fn environment_with_epoch(&self) -> (Arc<StatementEnvironment>, u64) {
        let (environment, known) = &mut *self.environment.lock();
        let epoch = environment.session.epoch();
        if epoch != *known {
            self.casts.lock().clear();
            (*environment, *known) = (Arc::new(environment.again()), epoch);
        }
        (Arc::clone(environment), epoch)
    }

    /// Gives the type of an argument or a variable the collation of the call's arguments.
    pub(super) fn with_input_collation(&self, ty: SqlType) -> SqlType {
        match self.compiled.collation {
            0 | IGNORED => ty.collated(types::Collation::Default),
            input => planner::with_input_collation(&*self.environment(), ty, input),
        }
    }

    pub(super) fn is_volatile(&self) -> bool {
        self.volatile
    }

    pub(super) fn has_subtransaction(&self) -> bool {
        !self.marks.lock().is_empty()
    }

    /// Starts a new statement of the function, which sees all of the transaction's writes so far.
    pub(super) fn begin_statement(&self) -> Arc<StatementEnvironment> {
        let environment = self.environment();
        match &mut *self.suspended.lock() {
            Some(caller) if caller.is_in(&environment.transaction) => {
                environment.transaction.finish_statement()
            }
            suspended => *suspended = Some(environment.transaction.suspend_statement()),
        }
        environment
    }

    /// The environment for a CALL or DO inside this function. If the CALL or DO is in a block with
    /// an exception handler, the environment forbids COMMIT and ROLLBACK.
    pub(super) fn for_nested_call(
        &self,
        environment: Arc<StatementEnvironment>,
    ) -> Arc<StatementEnvironment> {
        if !self.has_subtransaction() {
            return environment;
        }
        let mut atomic = environment.again();
        atomic.modes.set_may_commit(false);
        Arc::new(atomic)
    }

    /// Plans a statement with these PL/pgSQL variables as its parameters. The result is a generic
    /// plan, valid for any values of the variables, if `values` is empty or if the statement reads
    /// no table.
    fn plan(&self, source: Source<'_>, usage: Usage<'_>, values: &[Datum]) -> SqlResult<Planned> {
        let parsed = match self.parse_source(source, usage)? {
            Ok(parsed) => parsed,
            Err(other) => return Ok(other),
        };
        let make = || self.make_plan(&parsed.syntax, usage, (&[], false));
        let environment = self.environment();
        environment.transaction.state.set_provisional(false);
        let generic = match Shortcut::SharedPlans.is_on() {
            true => plan_cache::generic_plan(&environment, &parsed, make)?,
            false => Arc::new(GenericPlan::of(make()?, &environment)),
        };
        self.choose_plan((&parsed.syntax, &generic), usage, values).map(Planned::Rows)
    }

    /// Finds the syntax tree under which the statement's plans are cached. The inner `Err` is a
    /// statement that has no such plan.
    fn parse_source(
        &self,
        source: Source<'_>,
        usage: Usage<'_>,
    ) -> SqlResult<Result<Arc<Parsed>, Planned>> {
        if let Some(known) = source.place().and_then(|place| self.compiled.statement(place)) {
            return Ok(Ok(known));
        }
        let mut other = None;
        let shared = |text: &str, parse: &mut dyn FnMut() -> SqlResult<Option<Statement>>| {
            plan_cache::parsed(&self.environment(), &self.cache_key(text, usage), parse)
        };
        let parsed = match source {
            Source::Bound { syntax, .. } => {
                Some(Arc::new(Parsed::new(Arc::new(usage.goal.apply(syntax.clone())))))
            }
            Source::Keyed { syntax, .. } => {
                let text = format!("\0{}", syntax::deparse(syntax).unwrap_or_default());
                shared(&text, &mut || Ok(Some(syntax.clone())))?
            }
            Source::Text(sql) | Source::Placed(_, sql) => shared(sql, &mut || {
                let statement = plannable(parse(sql)?).map(|one| usage.goal.apply(one));
                Ok(statement.map_err(|unplanned| other = Some(unplanned)).ok())
            })?,
        };
        let Some(parsed) = parsed else { return other.map(Err).ok_or_else(stale_schema) };
        if let Some(place) = source.place() {
            self.compiled.remember(place, &parsed);
        }
        Ok(Ok(parsed))
    }

    /// Combines a statement's text with everything else that [`Call::make_plan`] gives the planner.
    fn cache_key(&self, text: &str, usage: Usage<'_>) -> String {
        let mut key = String::with_capacity(text.len() + 32 * (usage.variables.len() + 1));
        let mut add = |numbers: &[i64], name: &str| {
            let mut digits = itoa::Buffer::new();
            for number in numbers.iter().chain([&(name.len() as i64)]) {
                key.push_str(digits.format(*number));
                key.push(',');
            }
            key.push_str(name);
        };
        let origin =
            i64::from(self.is_stored()) + 2 * i64::from(self.compiled.collation == IGNORED);
        add(&[self.compiled.conflicts as i64, origin, usage.goal as i64], text);
        for Binding { qualifiers, bare, name, ty, parameter, positional } in usage.variables {
            let flags = i64::from(*bare) + 2 * i64::from(*positional) + 4 * qualifiers.len() as i64;
            let collation = ty.collation.applied().unwrap_or(0).into();
            add(&[ty.oid.into(), ty.modifier.into(), collation, *parameter as i64, flags], name);
            qualifiers.iter().for_each(|qualifier| add(&[], qualifier));
        }
        key
    }

    /// Whether the statements come from a stored definition, whose names were already resolved when
    /// the definition was created.
    fn is_stored(&self) -> bool {
        matches!(self.compiled.body, Body::Bound(_))
    }

    fn choose_plan(
        &self,
        (syntax, generic): (&Statement, &GenericPlan),
        usage: Usage<'_>,
        values: &[Datum],
    ) -> SqlResult<Arc<planner::plan::Statement>> {
        // A statement that reads no table always gets the generic plan, because the PL/pgSQL
        // interpreter caches the plan of a simple expression and reuses it for other values.
        if generic.is_final() || generic.plan.relations.is_empty() {
            return Ok(Arc::clone(&generic.plan));
        }
        let make =
            |values: &[Datum], is_reusable| self.make_plan(syntax, usage, (values, is_reusable));
        let custom = generic.custom_plan(values, &self.environment(), make)?;
        Ok(custom.unwrap_or_else(|| Arc::clone(&generic.plan)))
    }

    pub(super) fn plan_parsed(
        &self,
        statement: &Statement,
        variables: &[Binding],
    ) -> SqlResult<Arc<planner::plan::Statement>> {
        self.make_plan(statement, Usage { variables, goal: Goal::AllRows }, (&[], false))
            .map(Arc::new)
    }

    /// Plans the statement for the parameter `values`, or makes a generic plan if `values` is
    /// empty.
    fn make_plan(
        &self,
        statement: &Statement,
        usage: Usage<'_>,
        values: (&[Datum], bool),
    ) -> SqlResult<planner::plan::Statement> {
        session_requests::refuse_as_of(statement)?;
        let plan =
            |options: &planner::PlanOptions<'_>| plan_with(statement, options, &self.environment());
        self.with_plan_options(usage, values, plan).map_err(without_position)
    }

    fn with_plan_options<T>(
        &self,
        usage: Usage<'_>,
        (values, is_reusable): (&[Datum], bool),
        plan: impl FnOnce(&planner::PlanOptions<'_>) -> T,
    ) -> T {
        let Usage { variables, goal } = usage;
        let mut types: Vec<Oid> = vec![0; variables.len()];
        for variable in variables {
            types[variable.parameter] = variable.ty.oid;
        }
        let conflicts = self.compiled.conflicts == VariableConflict::Error;
        let mut names: Vec<Variable> = variables
            .iter()
            .map(|variable| Variable { conflicts, ..planner_variable(variable) })
            .collect();
        let ignores_collations = self.compiled.collation == IGNORED;
        if ignores_collations {
            names.iter_mut().for_each(|name| name.ty.collation = types::Collation::Default);
        }
        let options = planner::PlanOptions {
            ignores_collations,
            names_rows: true,
            parameter_types: &types,
            parameter_values: values,
            is_reusable,
            variables: &names,
            prefers_variables: self.compiled.conflicts == VariableConflict::UseVariable,
            without_parameters: names.is_empty(),
            is_stored: self.is_stored(),
            // The names in a called function must not be resolved by the rules of a text body.
            keeps_calls: self.environment().calls.text_body().is_some(),
            is_cursor: matches!(goal, Goal::FastStart | Goal::Cursor),
            is_loop: goal == Goal::FastStart,
            is_interleaved: goal == Goal::Interleaved,
            ..planner::PlanOptions::default()
        };
        plan(&options)
    }

    /// Prepares a statement for direct evaluation, if it is `SELECT expression`.
    pub(super) fn simple_expression(
        &self,
        source: Source<'_>,
        variables: &[Binding],
    ) -> SqlResult<Option<SimpleExpression>> {
        let (environment, epoch) = self.environment_with_epoch();
        let usage = Usage { variables, goal: Goal::FirstRows };
        let Planned::Rows(plan) = self.plan(source, usage, &[])? else { return Ok(None) };
        Ok(SimpleExpression::new(plan, environment, epoch))
    }

    /// Whether `sql` can be planned, never waits and calls no user-defined function.
    pub(super) fn is_self_contained(&self, sql: &str, variables: &[Binding]) -> bool {
        let Ok(escaped) = string_settings::apply(&*self.environment(), sql) else { return false };
        let statement = parse(&escaped).ok().and_then(|parsed| plannable(parsed).ok());
        let plan = statement.and_then(|statement| self.plan_parsed(&statement, variables).ok());
        plan.is_some_and(|plan| plan.is_self_contained)
    }

    /// Plans and runs a statement.
    pub(super) fn execute_source(
        &self,
        source: Source<'_>,
        variables: &[Binding],
        parameters: Vec<Datum>,
        limit: RowLimit,
    ) -> SqlResult<(Command, Rows)> {
        let mut query = self.start_source(source, variables, parameters, Fetching::Now(limit))?;
        let rows = Vec::from(std::mem::take(&mut query.rows));
        Ok((query.command, Rows { columns: query.columns, rows, count: query.count }))
    }

    /// Plans a statement, and runs it unless `fetching` lets its rows be computed later.
    pub(super) fn start_source(
        &self,
        source: Source<'_>,
        variables: &[Binding],
        parameters: Vec<Datum>,
        fetching: Fetching,
    ) -> SqlResult<Query> {
        if self.volatile {
            catch_up_in_function(&self.environment())?;
            follow_access_in_function(&self.environment())?;
        }
        let escaped;
        let (source, sql) = match source {
            Source::Text(sql) | Source::Placed(_, sql) => {
                escaped = string_settings::apply(&*self.environment(), sql)?;
                (unless_rewritten(source, &escaped), &*escaped)
            }
            // `Source::Bound` is a statement of a function body that was resolved at CREATE
            // FUNCTION. It needs no SQL text, because the code below uses the text only for utility
            // statements and for strings of several statements. A resolved body contains neither.
            Source::Bound { .. } => (source, ""),
            Source::Keyed { sql, .. } => (source, sql),
        };
        let usage = Usage { variables, goal: fetching.goal() };
        let plan = match self.plan(source, usage, &parameters)? {
            Planned::Rows(plan) => plan,
            Planned::Execute(execute) => {
                return self.start_prepared(execute, fetching).map_err(without_position);
            }
            Planned::Utility(statement) => {
                let rows = self.utility(*statement, sql, variables, parameters);
                return Ok(Query::finished(Command::Utility, rows.map_err(without_position)?));
            }
            Planned::Explain(explain) => {
                let rows = self.explain(&explain, variables, parameters)?;
                return Ok(Query::finished(Command::Query, rows));
            }
            Planned::Script(statements) => {
                let (nothing, limit) = ((Command::Utility, Rows::default()), fetching.limit());
                let (command, rows) = statements.into_iter().try_fold(nothing, |_, one| {
                    self.execute(&sql[one.text_range], None, variables, parameters.clone(), limit)
                })?;
                return Ok(Query::finished(command, rows));
            }
        };
        let replan = |values: &[Datum]| match self.plan(source, usage, values)? {
            Planned::Rows(plan) => Ok(plan),
            Planned::Execute(_)
            | Planned::Utility(_)
            | Planned::Explain(_)
            | Planned::Script(_) => Err(stale_schema()),
        };
        self.start_plan(plan, parameters, replan, fetching).map_err(without_position)
    }

    /// Runs SQL's EXECUTE. As outside a function, a statement that writes sees the rows that its
    /// arguments have written, and a query does not.
    fn start_prepared(&self, execute: ast::Execute, fetching: Fetching) -> SqlResult<Query> {
        let before = (self.volatile && !execute.arguments.is_empty()).then(|| {
            let environment = self.begin_statement().again();
            environment.freeze();
            Call::new(environment, true, Arc::clone(&self.compiled))
        });
        let (prepared, parameters) = self.bind_prepared(execute)?;
        let plan = prepared.plan_for(&parameters, &self.environment())?;
        let is_query =
            plan.kind == StatementKind::Select && plan.ctes.iter().all(|cte| !cte.modifies);
        let before = before.filter(|_| is_query);
        let replan = |values: &[Datum]| prepared.plan_again_for(values, &self.environment());
        let mut query =
            before.as_ref().unwrap_or(self).start_plan(plan, parameters, replan, fetching)?;
        // As in PostgreSQL, ROW_COUNT counts only the rows that EXECUTE returns.
        if !is_query && query.columns.is_empty() {
            query.count = 0;
        }
        Ok(query)
    }

    fn start_plan(
        &self,
        plan: Arc<planner::plan::Statement>,
        parameters: Vec<Datum>,
        replan: impl Fn(&[Datum]) -> SqlResult<Arc<planner::plan::Statement>>,
        fetching: Fetching,
    ) -> SqlResult<Query> {
        // A SELECT that uses no table and no user-defined function is a plain expression, so it
        // skips the snapshot and locking below.
        let is_plain = plan.kind == StatementKind::Select
            && plan.relations.is_empty()
            && plan.routines.is_empty();
        if !is_plain && self.environment().transaction.is_locking() {
            return super::locking::run_locking(self, plan, &replan, &parameters, fetching);
        }
        if is_plain || !self.volatile {
            return self.run(plan, parameters, fetching);
        }
        let environment = self.begin_statement();
        let result = self.run(plan, parameters, fetching);
        match &result {
            Ok(_) => environment.transaction.finish_statement(),
            Err(_) => environment.transaction.abandon_statement(),
        }
        result
    }

    /// Runs EXPLAIN and returns its lines as rows.
    fn explain(
        &self,
        explain: &ast::Explain,
        variables: &[Binding],
        parameters: Vec<Datum>,
    ) -> SqlResult<Rows> {
        if !self.volatile {
            return Err(refused("EXPLAIN is not allowed in a non-volatile function"));
        }
        let options = explain::Options::read(&explain.options).map_err(without_position)?;
        let environment = self.begin_statement();
        environment.transaction.state.set_provisional(false);
        let _pinned = environment.catalog_pin.hold();
        let plan = || {
            let usage = Usage { variables, goal: Goal::AllRows };
            let planned = self.make_plan(&explain.statement, usage, (&[], false))?;
            let generic = GenericPlan::of(planned, &environment);
            self.choose_plan((&explain.statement, &generic), usage, &parameters)
        };
        let rules = || {
            let usage = Usage { variables, goal: Goal::AllRows };
            let is_custom = plan()?.assumptions.is_some();
            let values: &[Datum] = if is_custom { &parameters } else { &[] };
            self.with_plan_options(usage, (values, is_custom), |options| {
                planner::applied_rules(&explain.statement, &*environment, options)
            })
        };
        let lines = explain::run(
            || plan().map(|plan| (plan, parameters.clone())),
            rules,
            &environment,
            &options,
        )
        .map_err(without_position)?;
        environment.transaction.finish_statement();
        let rows: Vec<Row> = lines.into_iter().map(|line| vec![Datum::text(line)]).collect();
        let column = explain::column(&explain.options);
        Ok(Rows { columns: vec![(column.name, column.ty)], count: rows.len() as u64, rows })
    }

    pub(super) fn run(
        &self,
        plan: Arc<planner::plan::Statement>,
        parameters: Vec<Datum>,
        fetching: Fetching,
    ) -> SqlResult<Query> {
        let mut environment = self.environment();
        if plan.kind == StatementKind::Call {
            environment = self.for_nested_call(environment);
        }
        let writes = plan.kind != StatementKind::Select || plan.ctes.iter().any(|cte| cte.modifies);
        if writes && !self.volatile {
            let word = format!("{:?}", plan.kind).to_uppercase();
            return Err(refused(&format!("{word} is not allowed in a non-volatile function")));
        }
        let started = start(&environment, plan, Author::User)?;
        if session_requests::reads_session_views(started.plan()) {
            session_requests::send(&environment, session_requests::Operation::PublishViews)?;
        }
        Query::start(environment, started, parameters, fetching)
    }
}

/// A function's statement, prepared for execution according to its kind.
enum Planned {
    Rows(Arc<planner::plan::Statement>),
    /// EXECUTE of one of the session's prepared statements.
    Execute(ast::Execute),
    Utility(Box<Statement>),
    Explain(Box<ast::Explain>),
    /// The statements in the string of a PL/pgSQL EXECUTE, if there are several or none.
    Script(Vec<syntax::ParsedStatement>),
}

/// Returns the only statement, if it goes through the planner.
fn plannable(statements: Vec<syntax::ParsedStatement>) -> Result<Statement, Planned> {
    let [one] = <[syntax::ParsedStatement; 1]>::try_from(statements).map_err(Planned::Script)?;
    match one.statement {
        Statement::Explain(explain) if is_planned(&explain.statement) => {
            Err(Planned::Explain(explain))
        }
        Statement::Execute(execute) => Err(Planned::Execute(execute)),
        statement if is_planned(&statement) => Ok(statement),
        statement => Err(Planned::Utility(Box::new(statement))),
    }
}

/// A statement whose string literals were rewritten is not the one that other calls find at its
/// place in the body.
fn unless_rewritten<'a>(source: Source<'a>, escaped: &'a str) -> Source<'a> {
    match source {
        Source::Placed(_, sql) if sql == escaped => source,
        _ => Source::Text(escaped),
    }
}

pub fn parse(sql: &str) -> SqlResult<Vec<syntax::ParsedStatement>> {
    syntax::parse(sql).map_err(|failure| SqlError::new(failure.sqlstate, failure.message))
}

/// Removes the error's position, which refers to the function's text and not to the client's
/// statement.
pub(super) fn without_position(mut failure: SqlError) -> SqlError {
    failure.fields_mut().location = None;
    failure
}

impl Host for Call {
    fn execute(
        &self,
        sql: &str,
        id: Option<StatementId>,
        variables: &[Binding],
        values: Vec<Datum>,
        limit: RowLimit,
    ) -> SqlResult<(Command, Rows)> {
        self.execute_source(Source::new(sql, id), variables, values, limit)
    }

    fn query(
        &self,
        sql: &str,
        variables: &[Binding],
        values: Vec<Datum>,
        limit: RowLimit,
    ) -> SqlResult<Rows> {
        let session = Arc::clone(&self.environment().session);
        let _in_execute = session.open_loops.enter_execute();
        self.execute(sql, None, variables, values, limit).map(|(_, rows)| rows)
    }

    fn prepare(
        &self,
        sql: &str,
        id: Option<StatementId>,
        variables: &[Binding],
    ) -> SqlResult<Option<Box<dyn Expression>>> {
        let escaped = string_settings::apply(&*self.environment(), sql)?;
        let source = unless_rewritten(Source::new(sql, id), &escaped);
        Ok(self.simple_expression(source, variables)?.map(|simple| Box::new(simple) as Box<_>))
    }

    fn epoch(&self) -> u64 {
        self.environment.lock().0.session.epoch()
    }

    fn call_targets(&self, sql: &str, variables: &[Binding]) -> SqlResult<Vec<Vec<String>>> {
        self.output_arguments(sql, variables)
    }

    fn setting(&self, name: &str) -> Option<String> {
        self.environment().session.with_settings(|settings| settings.get(name).map(str::to_owned))
    }

    fn start(
        &self,
        sql: &str,
        id: Option<StatementId>,
        variables: &[Binding],
        values: Vec<Datum>,
        reader: Reader,
    ) -> SqlResult<Box<dyn RowSource>> {
        let fetching = Fetching::InCall(reader);
        let query = self.start_source(Source::new(sql, id), variables, values, fetching)?;
        Ok(query.into_row_source(&self.environment()))
    }

    fn coerce(&self, value: Datum, from: Oid, to: SqlType) -> SqlResult<Datum> {
        self.convert(value, from, to).map_err(without_position)
    }

    fn note_returned(&self, value: &Datum, ty: SqlType) {
        let environment = self.environment();
        let Datum::Record(row) = value else { return };
        let names = environment.field_names(functions::record_shapes::identifier(ty));
        // A row that another function has returned keeps the type that it got there.
        if names.is_some() || self.returned_type(value).is_none() {
            let names = names.unwrap_or_default();
            let is_named = names.iter().zip(1..).any(|(name, place)| *name != format!("f{place}"));
            environment.session.returned_records.add(row, ty, is_named);
        }
    }

    fn returned_type(&self, row: &Datum) -> Option<SqlType> {
        let Datum::Record(row) = row else { return None };
        let environment = self.environment();
        let returned = &environment.session.returned_records;
        let unknown = || returned.may_have_had_names(row).then(|| SqlType::new(types::oid::RECORD));
        returned.type_of(row).or_else(unknown)
    }

    fn text(&self, value: &Datum, ty: Oid) -> SqlResult<String> {
        input_output::output(&*self.environment(), ty, value)
    }

    fn type_named(&self, text: &str) -> SqlResult<Shape> {
        let environment = &*self.environment();
        let name = syntax::parse_type_name(text)
            .map_err(|failure| SqlError::new(failure.sqlstate, failure.message))?;
        let ty = planner::resolve_type(&name, environment).map_err(without_position)?;
        let ty = match name.names.as_slice() {
            [.., table, column] if name.percent_type => {
                let table = environment.relation(written_schema(&name), table)?;
                table.and_then(|table| table.column(column).map(column_type)).unwrap_or(ty)
            }
            _ => self.with_input_collation(ty),
        };
        Ok(Shape { ty, fields: fields_of(environment, ty.oid) })
    }

    fn collated(&self, ty: SqlType, name: Option<&[String]>) -> SqlResult<SqlType> {
        let Some(parts) = name else { return Ok(self.with_input_collation(ty)) };
        let name = ast::ObjectName { parts: parts.to_vec(), location: 0 };
        planner::with_collate_clause(&*self.environment(), ty, &name).map_err(without_position)
    }

    fn fields_of(&self, ty: SqlType) -> Option<Vec<(String, SqlType)>> {
        fields_of(&self.environment(), ty.oid).or_else(|| functions::record_shapes::fields(ty))
    }

    fn record_type(&self, fields: &[(String, SqlType)]) -> SqlType {
        self.compiled.record_type(fields)
    }

    fn base_type(&self, ty: SqlType) -> SqlType {
        let (base, modifier) =
            catalog::user_values::under_domain(&self.environment().catalog, ty.oid, ty.modifier);
        SqlType::with_modifier(base, modifier)
    }

    fn with_slice(
        &self,
        array: Datum,
        ty: SqlType,
        bounds: &[SliceBounds],
        value: Datum,
    ) -> SqlResult<Datum> {
        self.assign_slice(array, ty, bounds, value)
    }

    fn element_type(&self, array: Oid) -> Oid {
        functions::type_catalog::element_type(&*self.environment().catalog, array)
    }

    fn with_json_part(&self, json: &Datum, path: &[Datum], value: Datum) -> SqlResult<Datum> {
        executor::evaluate::assignment::with_json_part(json, path, value)
    }

    fn open_cursor(
        &self,
        cursor: NewCursor,
        variables: &[Binding],
        values: Vec<Datum>,
    ) -> SqlResult<String> {
        super::queries::open_cursor(self, cursor, variables, values)
    }

    fn fetch(&self, cursor: &str, direction: Direction, is_move: bool) -> SqlResult<Rows> {
        let direction = match direction {
            Direction::Forward(count) => FetchDirection::Forward(count),
            Direction::Backward(count) => FetchDirection::Backward(count),
            Direction::Absolute(at) => FetchDirection::Absolute(at),
            Direction::Relative(count) => FetchDirection::Relative(count),
        };
        let cursor = cursor.to_owned();
        session_requests::send(
            &self.environment(),
            session_requests::Operation::Fetch { cursor, direction, is_move },
        )
    }

    fn close_cursor(&self, cursor: &str) -> SqlResult<()> {
        let cursor = cursor.to_owned();
        session_requests::send(&self.environment(), session_requests::Operation::Close { cursor })
            .map(drop)
    }

    fn mark(&self) -> procedures::Mark {
        let environment = self.environment();
        // Set a savepoint for an exception handler. Even a non-volatile function needs one, because
        // it may call functions that write. Only a volatile function also begins a new statement
        // here. A non-volatile function must keep seeing the same rows as its caller.
        if self.volatile {
            self.begin_statement();
        } else {
            drop(environment.transaction.suspend_statement());
        }
        environment.transaction.state.set_provisional(false);
        let mut marks = self.marks.lock();
        marks.push(Mark::of(&environment));
        marks.len() - 1
    }

    fn roll_back_to(&self, mark: procedures::Mark, caught: &SqlError) -> SqlResult<()> {
        let environment = self.environment();
        record_conflict(&environment.services, &environment.session, caught, false);
        let mut marks = self.marks.lock();
        marks.truncate(mark + 1);
        let Some(subtransaction) = marks.last() else { return Ok(()) };
        let caller = (!self.volatile).then(|| environment.transaction.suspend_statement());
        let operation = subtransaction.roll_back(&environment)?;
        drop(caller);
        operation
            .map_or(Ok(()), |operation| session_requests::send(&environment, operation).map(drop))
    }

    fn forget_mark(&self) {
        let Some(ended) = self.marks.lock().pop() else { return };
        // As after RELEASE SAVEPOINT, READ ONLY ends with the subtransaction that set it.
        let environment = &self.environment.lock().0;
        let state = &environment.transaction.state;
        if state.is_read_only() && !ended.state.is_read_only {
            state.set_read_only(false);
            environment.session.set("transaction_read_only", Some("off".to_owned()), true);
        }
    }

    fn notice(&self, notice: SqlError) {
        self.environment().session.notice(notice);
    }

    fn check_interrupts(&self) -> SqlResult<()> {
        self.environment.lock().0.check_interrupts()
    }
}

/// Runs a query that a built-in function received as text. The query sees the same rows as the
/// calling statement.
pub fn query(environment: &StatementEnvironment, sql: &str) -> SqlResult<(Vec<Oid>, Vec<Row>)> {
    let mut inner = environment.for_routine(None);
    inner.inherit_view(environment);
    let compiled = Arc::new(Compiled::new(&inner, Body::Sql(Vec::new())));
    let call = Call::new(inner, false, compiled);
    let result = call.query(sql, &[], Vec::new(), RowLimit::ALL)?;
    Ok((result.columns.iter().map(|column| column.1.oid).collect(), result.rows))
}

pub fn fields_of(environment: &StatementEnvironment, ty: Oid) -> Option<Vec<(String, SqlType)>> {
    let catalog = &*environment.catalog;
    let (base, _) = catalog::user_values::under_domain(catalog, ty, -1);
    let Some(declared) = catalog.user_type(base) else {
        return catalog.relation_of_row_type(base).map(|relation| columns_of(relation));
    };
    let fields = catalog::user_values::composite_fields(catalog, base)?;
    let fields = fields.into_iter().map(|(name, ty, modifier)| {
        let own = declared.collation_of(&name).and_then(functions::collations::by_name);
        let collation = own.map_or(types::Collation::Default, types::Collation::Implicit);
        (name, SqlType::with_modifier(ty, modifier).collated(collation))
    });
    Some(fields.collect())
}

/// The fields of a relation's rows.
pub(super) fn columns_of(relation: &Relation) -> Vec<(String, SqlType)> {
    relation.live_columns().map(|column| (column.name.clone(), column_type(column))).collect()
}
