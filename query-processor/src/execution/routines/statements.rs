//! Plans and runs the SQL statements inside a function, like PostgreSQL's SPI.

use std::collections::HashMap;
use std::sync::Arc;

use functions::{EvalContext, input_output};
use parking_lot::Mutex;
use planner::bind::Variable;
use planner::expression::Expr;
use planner::plan::StatementKind;
use procedures::{
    Binding, Command, Direction, Expression, Host, NewCursor, RowLimit, RowSource, Rows, Shape,
    SliceBounds, StatementId, VariableConflict,
};
use protocol::threshold::Threshold;
use syntax::ast::{self, FetchDirection, Statement};
use types::{Datum, Oid, Row, SqlError, SqlResult, SqlType, sqlstate};

use crate::execution::custom_plans::GenericPlan;
use crate::execution::environment::StatementEnvironment;
use crate::execution::explain;
use crate::execution::lock_visibility::{catch_up_in_function, stale_schema};
use crate::execution::prepared::is_planned;
use crate::execution::privileges::follow_access_in_function;
use crate::execution::routines::compiled::{CachedStatement, PlanKey, Plans, with_escapes};
use crate::execution::routines::expressions::SimpleExpression;
use crate::execution::routines::queries::{Fetching, Query};
use crate::execution::routines::session_requests::{self, SessionMark};
use crate::transaction::nesting::Suspension;

/// The number of plans cached per function.
const MAXIMUM_PLANS: Threshold = Threshold::new(1_000, 1..=8);

/// A cache of assignment casts, by source and target type.
type Casts = HashMap<(Oid, SqlType), Option<Arc<Expr>>>;

/// A statement that a function runs.
#[derive(Clone, Copy)]
pub enum Source<'a> {
    Text(&'a str),
    /// A statement of a PL/pgSQL body, whose id is its key in the plan cache.
    Numbered(StatementId, &'a str),
    /// A statement of a function body that was parsed and resolved at CREATE FUNCTION. `position`
    /// is the statement's index in the body, and serves as its key in the plan cache.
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
        id.map_or(Source::Text(sql), |id| Source::Numbered(id, sql))
    }

    fn key(self, variables: &[Binding]) -> PlanKey {
        let mut key = match self {
            Source::Numbered(id, _) => return PlanKey::Numbered(id),
            Source::Text(sql) => sql.to_owned(),
            Source::Bound { position, .. } => position.to_string(),
            // The prefix distinguishes this plan from that of the query without row keys.
            Source::Keyed { sql, .. } => format!("\0{sql}"),
        };
        for variable in variables {
            key.push('\0');
            key.push_str(&variable.name);
            let mut digits = itoa::Buffer::new();
            let Binding { ty, parameter, .. } = variable;
            for number in [i64::from(ty.oid), ty.modifier.into(), *parameter as i64] {
                key.push('\0');
                key.push_str(digits.format(number));
            }
            key.extend(variable.qualifiers.iter().map(String::as_str));
        }
        PlanKey::Text(key)
    }
}

/// Runs the SQL statements of one function call.
pub struct Call {
    /// The environment in which the function's statements run, and the session's epoch at the time
    /// that environment was built. The epoch is a counter that changes with the session's catalog,
    /// transaction or settings. After such a change, the environment is rebuilt.
    environment: Mutex<(Arc<StatementEnvironment>, u64)>,
    volatile: bool,
    conflicts: VariableConflict,
    /// Whether the statements come from a stored definition, whose names were already resolved when
    /// the definition was created.
    is_stored: bool,
    /// Holds the suspension of the statement that called the function. That statement is suspended
    /// when the function first starts a statement of its own.
    suspended: Mutex<Option<Suspension>>,
    pub(super) casts: Mutex<Casts>,
    plans: Plans,
    marks: Mutex<Vec<Subtransaction>>,
}

/// The state that an exception handler rolls back to.
struct Subtransaction {
    mark: crate::transaction::Mark,
    settings: usize,
    session: SessionMark,
}

pub fn refused(what: &str) -> SqlError {
    SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, what)
}

impl Call {
    pub fn new(
        environment: Arc<StatementEnvironment>,
        volatile: bool,
        conflicts: VariableConflict,
    ) -> Call {
        // The *epoch* is a counter that changes with the session's catalog, transaction or
        // settings. Record the epoch that `environment` was built for. If the session's epoch
        // already differs, this call's first statement builds a new environment.
        let epoch = environment.change_epoch() + environment.session.settings_epoch();
        Call {
            environment: Mutex::new((environment, epoch)),
            volatile,
            conflicts,
            is_stored: false,
            suspended: Mutex::default(),
            casts: Mutex::default(),
            plans: Plans::default(),
            marks: Mutex::default(),
        }
    }

    /// Creates a call that runs plain SQL rather than PL/pgSQL. `is_stored` means that the SQL
    /// comes from a definition whose names were resolved at DDL time.
    pub fn for_sql(environment: StatementEnvironment, volatile: bool, is_stored: bool) -> Call {
        let mut call = Call::new(Arc::new(environment), volatile, VariableConflict::UseColumn);
        call.is_stored = is_stored;
        call
    }

    pub fn for_block(
        environment: StatementEnvironment,
        volatile: bool,
        block: &procedures::Block,
    ) -> Call {
        let conflicts = block.variable_conflict.or_else(|| {
            environment.session.with_settings(|settings| {
                VariableConflict::named(settings.get("plpgsql.variable_conflict")?)
            })
        });
        Call::new(Arc::new(environment), volatile, conflicts.unwrap_or(VariableConflict::Error))
    }

    /// Makes this call use `plans`, the plan cache that all calls of the function share.
    pub(super) fn sharing(self, plans: &Plans) -> Call {
        Call { plans: Arc::clone(plans), ..self }
    }

    /// The environment of the next statement, with the current catalog, transaction and settings.
    pub fn environment(&self) -> Arc<StatementEnvironment> {
        self.environment_with_epoch().0
    }

    fn environment_with_epoch(&self) -> (Arc<StatementEnvironment>, u64) {
        let (environment, known) = &mut *self.environment.lock();
        let epoch = environment.session.epoch();
        if epoch != *known {
            self.plans.lock().clear();
            self.casts.lock().clear();
            (*environment, *known) = (Arc::new(environment.again()), epoch);
        }
        (Arc::clone(environment), epoch)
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
    fn plan(
        &self,
        source: Source<'_>,
        variables: &[Binding],
        values: &[Datum],
    ) -> SqlResult<Planned> {
        let key = source.key(variables);
        // Call `environment()` before the cache lookup, because it clears the plan cache if the
        // catalog or a setting has changed.
        let environment = self.environment();
        let known = self.plans.lock().get(&key).cloned();
        if let Some(known) = known.filter(|known| known.generic.is_current(&environment)) {
            return self.choose_plan(&known, variables, values).map(Planned::Rows);
        }
        let statement = match source {
            Source::Bound { syntax, .. } | Source::Keyed { syntax, .. } => syntax.clone(),
            Source::Text(sql) | Source::Numbered(_, sql) => {
                match <[syntax::ParsedStatement; 1]>::try_from(parse(sql)?) {
                    Ok([one]) => one.statement,
                    Err(several) => return Ok(Planned::Script(several)),
                }
            }
        };
        match statement {
            Statement::Explain(explain) if is_planned(&explain.statement) => {
                Ok(Planned::Explain(explain))
            }
            Statement::Execute(execute) => Ok(Planned::Execute(execute)),
            statement if !is_planned(&statement) => Ok(Planned::Utility(Box::new(statement))),
            statement => {
                let epoch = environment.estimates_epoch();
                let planned = self.make_plan(&statement, variables, &[])?;
                let generic = GenericPlan::new(planned, epoch, &environment);
                let cached = Arc::new(CachedStatement { syntax: statement, generic });
                let mut plans = self.plans.lock();
                if plans.len() < MAXIMUM_PLANS.get() || plans.contains_key(&key) {
                    plans.insert(key, Arc::clone(&cached));
                }
                drop(plans);
                self.choose_plan(&cached, variables, values).map(Planned::Rows)
            }
        }
    }

    fn choose_plan(
        &self,
        CachedStatement { syntax, generic }: &CachedStatement,
        variables: &[Binding],
        values: &[Datum],
    ) -> SqlResult<Arc<planner::plan::Statement>> {
        // A statement that reads no table always gets the generic plan, because the PL/pgSQL
        // interpreter caches the plan of a simple expression and reuses it for other values.
        if generic.is_final() || generic.plan.relations.is_empty() {
            return Ok(Arc::clone(&generic.plan));
        }
        let custom = generic.custom_plan(values, || self.make_plan(syntax, variables, values))?;
        Ok(custom.unwrap_or_else(|| Arc::clone(&generic.plan)))
    }

    pub(super) fn plan_parsed(
        &self,
        statement: &Statement,
        variables: &[Binding],
    ) -> SqlResult<Arc<planner::plan::Statement>> {
        self.make_plan(statement, variables, &[]).map(Arc::new)
    }

    /// Plans the statement for the parameter `values`, or makes a generic plan if `values` is
    /// empty.
    fn make_plan(
        &self,
        statement: &Statement,
        variables: &[Binding],
        values: &[Datum],
    ) -> SqlResult<planner::plan::Statement> {
        let mut types: Vec<Oid> = vec![0; variables.len()];
        for variable in variables {
            types[variable.parameter] = variable.ty.oid;
        }
        let names: Vec<Variable> = variables
            .iter()
            .map(|variable| Variable {
                qualifiers: variable.qualifiers.clone(),
                bare: variable.bare,
                name: variable.name.clone(),
                parameter: variable.parameter,
                positional: variable.positional,
                ty: SqlType::with_modifier(variable.ty.oid, variable.ty.modifier),
                conflicts: self.conflicts == VariableConflict::Error,
            })
            .collect();
        let options = planner::PlanOptions {
            parameter_types: &types,
            parameter_values: values,
            variables: &names,
            prefers_variables: self.conflicts == VariableConflict::UseVariable,
            without_parameters: names.is_empty(),
            is_stored: self.is_stored,
            ..planner::PlanOptions::default()
        };
        let environment = &*self.environment();
        let planned =
            planner::plan_statement(statement, environment, &options).map_err(without_position)?;

        crate::execution::privileges::check(&planned, environment)?;
        Ok(planned)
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
        mut parameters: Vec<Datum>,
        fetching: Fetching,
    ) -> SqlResult<Query> {
        if self.volatile {
            catch_up_in_function(&self.environment())?;
            follow_access_in_function(&self.environment())?;
        }
        let escaped;
        let (source, sql) = match source {
            Source::Text(sql) => {
                escaped = with_escapes(&self.environment().session, sql);
                (Source::Text(&escaped), &*escaped)
            }
            Source::Numbered(id, sql) => {
                escaped = with_escapes(&self.environment().session, sql);
                (Source::Numbered(id, &escaped), &*escaped)
            }
            // `Source::Bound` is a statement of a function body that was resolved at CREATE
            // FUNCTION. It needs no SQL text, because the code below uses the text only for utility
            // statements and for strings of several statements. A resolved body contains neither.
            Source::Bound { .. } => (source, ""),
            Source::Keyed { sql, .. } => (source, sql),
        };
        let mut prepared = None;
        let plan = match self.plan(source, variables, &parameters)? {
            Planned::Rows(plan) => plan,
            Planned::Execute(execute) => {
                let statement;
                (statement, parameters) = self.bind_prepared(execute).map_err(without_position)?;
                let plan = statement.plan_for(&parameters, &self.environment());
                prepared = Some(statement);
                plan.map_err(without_position)?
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
        let replan = |values: &[Datum]| match &prepared {
            Some(prepared) => prepared.plan_again_for(values, &self.environment()),
            None => match self.plan(source, variables, values)? {
                Planned::Rows(plan) => Ok(plan),
                Planned::Execute(_)
                | Planned::Utility(_)
                | Planned::Explain(_)
                | Planned::Script(_) => Err(stale_schema()),
            },
        };
        self.start_plan(plan, parameters, replan, fetching).map_err(without_position)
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
            return super::locking::run_locking(self, plan, replan, &parameters, fetching);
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
        let _pinned = environment.catalog_pin.hold();
        let plan = || {
            let epoch = environment.estimates_epoch();
            let planned = self.make_plan(&explain.statement, variables, &[])?;
            let generic = GenericPlan::new(planned, epoch, &environment);
            let syntax = explain.statement.clone();
            let cached = CachedStatement { syntax, generic };
            let plan = self.choose_plan(&cached, variables, &parameters)?;
            if options.analyze && environment.modes.is_read_only() {
                crate::execution::transaction_modes::check_read_only(&plan)?;
            }
            Ok(plan)
        };
        let lines = explain::run(plan, parameters.clone(), &environment, &options)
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
        if environment.modes.is_read_only() {
            crate::execution::transaction_modes::check_read_only(&plan)?;
        }
        let writes = plan.kind != StatementKind::Select || plan.ctes.iter().any(|cte| cte.modifies);
        if writes && !self.volatile {
            let word = format!("{:?}", plan.kind).to_uppercase();
            return Err(refused(&format!("{word} is not allowed in a non-volatile function")));
        }
        environment.transaction.tables.note_plan(&plan);
        Query::start(environment, plan, parameters, fetching)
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

    fn prepare(
        &self,
        sql: &str,
        id: Option<StatementId>,
        variables: &[Binding],
    ) -> SqlResult<Option<Box<dyn Expression + '_>>> {
        let (environment, epoch) = self.environment_with_epoch();
        let sql = with_escapes(&environment.session, sql);
        let planned = self.plan(Source::new(&sql, id), variables, &[])?;
        let Planned::Rows(plan) = planned else { return Ok(None) };
        Ok(SimpleExpression::new(plan, environment, epoch).map(|simple| Box::new(simple) as Box<_>))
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
    ) -> SqlResult<Box<dyn RowSource>> {
        let query = self.start_source(Source::new(sql, id), variables, values, Fetching::InCall)?;
        Ok(query.into_row_source(&self.environment()))
    }

    fn coerce(&self, value: Datum, from: Oid, to: SqlType) -> SqlResult<Datum> {
        self.convert(value, from, to).map_err(without_position)
    }

    fn text(&self, value: &Datum, ty: Oid) -> SqlResult<String> {
        input_output::output(&*self.environment(), ty, value)
    }

    fn type_named(&self, text: &str) -> SqlResult<Shape> {
        let environment = &*self.environment();
        let name = syntax::parse_type_name(text)
            .map_err(|failure| SqlError::new(failure.sqlstate, failure.message))?;
        let ty = planner::resolve_type(&name, environment).map_err(without_position)?;
        Ok(Shape { ty, fields: fields_of(environment, ty.oid) })
    }

    fn fields_of(&self, ty: SqlType) -> Option<Vec<(String, SqlType)>> {
        fields_of(&self.environment(), ty.oid).or_else(|| functions::record_shapes::fields(ty))
    }

    fn record_type(&self, fields: &[(String, SqlType)]) -> SqlType {
        functions::record_shapes::typed_row(fields.iter().cloned())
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
        let mark = environment.transaction.mark();
        let mut marks = self.marks.lock();
        marks.push(Subtransaction {
            mark,
            settings: environment.session.setting_mark(),
            session: SessionMark::of(&environment),
        });
        marks.len() - 1
    }

    fn roll_back_to(&self, mark: procedures::Mark) -> SqlResult<()> {
        let environment = self.environment();
        let mut marks = self.marks.lock();
        marks.truncate(mark + 1);
        let Some(subtransaction) = marks.last() else { return Ok(()) };
        let caller = (!self.volatile).then(|| environment.transaction.suspend_statement());
        environment.transaction.roll_back_to(subtransaction.mark);
        drop(caller);
        environment.session.undo_settings(subtransaction.settings);
        environment.usage.forget_touched();
        let mark = subtransaction.session.clone();
        if Arc::ptr_eq(&mark.catalog, &environment.catalog)
            && mark.cursor_uses == environment.session.cursor_uses()
        {
            return Ok(());
        }
        let operation = session_requests::Operation::Restore { mark, is_restart: false };
        session_requests::send(&environment, operation).map(drop)
    }

    fn forget_mark(&self) {
        self.marks.lock().pop();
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
    let call = Call::new(Arc::new(inner), false, VariableConflict::UseColumn);
    let result = call.query(sql, &[], Vec::new(), RowLimit::ALL)?;
    Ok((result.columns.iter().map(|column| column.1.oid).collect(), result.rows))
}

pub fn fields_of(environment: &StatementEnvironment, ty: Oid) -> Option<Vec<(String, SqlType)>> {
    let fields = catalog::user_values::composite_fields(&environment.catalog, ty)?;
    Some(
        fields
            .into_iter()
            .map(|(name, ty, modifier)| (name, SqlType::with_modifier(ty, modifier)))
            .collect(),
    )
}
