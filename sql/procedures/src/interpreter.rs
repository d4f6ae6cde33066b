//! Executes a PL/pgSQL block: variables, control flow and exception handlers. All SQL runs through
//! the `Host` trait, which represents the calling session and its transaction.

use std::borrow::Cow;
use std::sync::Arc;

use types::{Datum, SqlError, SqlResult, SqlType, oid, sqlstate};

use crate::call_stack::CallFrame;
use crate::conditions::covers;
use crate::expressions::Site;
use crate::host::{Binding, Command, Host, Reader, RowLimit, RowSource, Rows};
use crate::scopes::Scopes;
use crate::tree::{Block, CASE_OPERAND, Destination, Dynamic, Kind, Source, Sql, Statement};
use crate::variables::anonymous_fields;

/// The rows that a FOR loop fetches first, and then at a time. These are PostgreSQL's numbers.
const LOOP_ROWS: (usize, usize) = (10, 50);
/// The number of statements and loop iterations between checks for cancellation. An SQL statement
/// checks for cancellation itself while it runs.
const STEPS_PER_CHECK: u32 = 16;

/// The names and types of a row's fields.
pub type Fields = Arc<[(String, SqlType)]>;

/// An argument of the call, which the body sees as a variable.
#[derive(Clone, Debug)]
pub struct Argument {
    /// The argument's name; empty for an unnamed argument.
    pub name: Cow<'static, str>,
    pub ty: SqlType,
    pub fields: Option<Fields>,
    /// The value that each call starts with, unless [`Interpreter::set_argument`] replaces it.
    pub value: Datum,
    pub output: bool,
}

/// The name and result type of the function being called.
#[derive(Clone, Debug)]
pub struct Signature {
    /// The function's name. The body may use it to qualify an argument, as in `name.argument`.
    /// Empty for DO.
    pub name: String,
    pub frame: Arc<CallFrame>,
    pub result: SqlType,
    /// The fields of the result, if it is a row of known shape.
    pub fields: Option<Vec<SqlType>>,
    pub returns_set: bool,
    pub procedure: bool,
    /// The function's OID; 0 for DO.
    pub routine: types::Oid,
}

/// A variable without its value, which is in [`Interpreter::values`].
#[derive(Clone)]
pub(crate) struct Variable {
    pub name: Cow<'static, str>,
    pub qualifier: Option<Arc<str>>,
    pub ty: SqlType,
    /// The fields of a row or record variable. A record has none until it is assigned.
    pub fields: Option<Fields>,
    pub is_record: bool,
    pub constant: bool,
    pub not_null: bool,
    /// Whether the name alone does not refer to the variable.
    pub needs_qualifier: bool,
    /// For `ALIAS FOR`: the index of the original variable.
    pub alias_of: Option<usize>,
    /// The query that a cursor variable is bound to.
    pub cursor: Option<Arc<crate::tree::Cursor>>,
    /// Set if the variable can be reused when its declaration runs again.
    pub origin: Option<Origin>,
}

#[derive(Clone, Copy)]
pub(crate) struct Origin {
    /// The address of the variable's declaration.
    pub declaration: usize,
    /// The [`Host::epoch`] at which the variable's type was resolved.
    pub epoch: u64,
}

pub(crate) enum Flow {
    Next,
    Leave { is_continue: bool, label: Option<String> },
    Return,
}

/// The execution state of a PL/pgSQL function. It runs one call at a time, always of the same body.
pub struct Interpreter {
    pub(crate) host: Arc<dyn Host>,
    pub(crate) signature: Signature,
    pub(crate) scopes: Arc<Scopes>,
    pub(crate) variables: Vec<Variable>,
    /// The value of each of `variables`. A simple expression reads this list as its parameters.
    pub(crate) values: Vec<Datum>,
    /// The `values` before the arguments of a call are set.
    initial_values: Vec<Datum>,
    /// The variables of blocks that have ended, kept for the next time that those blocks run.
    pub(crate) spare_variables: Vec<Variable>,
    pub(crate) outputs: Vec<usize>,
    /// The number of leading `variables` that are arguments.
    pub(crate) arguments: usize,
    /// The number of leading `variables` that are also called `$1`, `$2` and so on.
    pub(crate) positional: usize,
    pub(crate) returned: Vec<Datum>,
    pub(crate) found: bool,
    pub(crate) row_count: u64,
    /// Errors being handled, innermost last.
    pub(crate) handled: Vec<SqlError>,
    /// The resolved state of each expression and SQL statement of the body, indexed by its number.
    pub(crate) sites: Vec<Site>,
    steps: u32,
}

fn matches_label(wanted: Option<&String>, own: Option<&String>) -> bool {
    wanted.is_none() || wanted == own
}

pub(crate) fn error(state: &'static str, message: impl Into<String>) -> SqlError {
    SqlError::new(state, message)
}

impl Interpreter {
    pub fn new(
        host: Arc<dyn Host>,
        signature: Signature,
        scopes: Arc<Scopes>,
        arguments: Vec<Argument>,
    ) -> Interpreter {
        let (mut outputs, qualifier) = (Vec::new(), Arc::from(signature.name.as_str()));
        let mut variables = Vec::with_capacity(arguments.len());
        let mut values = Vec::with_capacity(arguments.len());
        for (index, argument) in arguments.into_iter().enumerate() {
            if argument.output {
                outputs.push(index);
            }
            variables.push(Variable {
                name: argument.name,
                qualifier: Some(Arc::clone(&qualifier)),
                is_record: argument.ty.oid == oid::RECORD,
                ty: argument.ty,
                fields: argument.fields,
                constant: false,
                not_null: false,
                needs_qualifier: false,
                alias_of: None,
                cursor: None,
                origin: None,
            });
            values.push(argument.value);
        }
        Interpreter {
            arguments: variables.len(),
            positional: variables.len(),
            host,
            signature,
            scopes,
            variables,
            initial_values: values.clone(),
            values,
            spare_variables: Vec::new(),
            outputs,
            returned: Vec::new(),
            found: false,
            row_count: 0,
            handled: Vec::new(),
            sites: Vec::new(),
            steps: 0,
        }
    }

    /// The interpreter of a trigger function. `variables` are `NEW`, `OLD` and the `TG_` variables,
    /// which unlike arguments have no numbers.
    pub fn for_trigger(
        host: Arc<dyn Host>,
        signature: Signature,
        scopes: Arc<Scopes>,
        variables: Vec<Argument>,
    ) -> Interpreter {
        let mut interpreter = Interpreter::new(host, signature, scopes, variables);
        interpreter.positional = 0;
        interpreter
    }

    /// Declares the variable `$0`, which has the function's result type. A polymorphic function
    /// uses it to declare other variables of that type.
    pub fn declare_result(&mut self) {
        let (index, ty) = (self.variables.len(), self.signature.result);
        self.push("$0", None, ty, Datum::Null);
        self.initial_values.push(Datum::Null);
        self.variables[index].fields = self.host.fields_of(ty).map(Fields::from);
    }

    /// Declares `OLD.tableoid` and `NEW.tableoid` for a trigger function.
    pub fn declare_table_oid(&mut self, table: types::Oid) {
        for row in ["old", "new"] {
            let index = self.variables.len();
            self.push("tableoid", Some(row.to_owned()), SqlType::new(oid::OID), Datum::Oid(table));
            self.initial_values.push(Datum::Oid(table));
            self.variables[index].needs_qualifier = true;
        }
    }

    /// Sets the value of the argument at `index` for the next call.
    pub fn set_argument(&mut self, index: usize, value: Datum) {
        let variable = &mut self.variables[index];
        if variable.fields.is_none() {
            variable.fields = anonymous_fields(&value).map(Fields::from);
        }
        self.values[index] = value;
    }

    /// Whether another call may follow one that succeeded. It may not if an argument is a `record`,
    /// because that takes the type of each value that is assigned to it.
    pub fn is_reusable(&self) -> bool {
        self.variables.iter().all(|variable| !variable.is_record)
    }

    /// Runs the function's body. Returns its result, or all its results if the function returns a
    /// set.
    pub fn run(&mut self, block: &Block) -> SqlResult<Vec<Datum>> {
        self.sites.resize_with(block.sql_count, Site::default);
        (self.found, self.row_count) = (false, 0);
        // An expression that exceeds a resource limit unwinds the stack. The unwinding is caught
        // here, unless a block with exception handlers catches it first.
        let finished = limits::catch(|| self.block(block).and_then(|flow| self.finish(flow)));
        finished.map_err(|failure| self.with_context(failure))?;
        self.values.clone_from(&self.initial_values);
        Ok(std::mem::take(&mut self.returned))
    }

    pub(crate) fn with_context(&self, failure: SqlError) -> SqlError {
        let own = self.signature.frame.describe();
        let context = match &failure.fields().context {
            Some(inner) => format!("{inner}\n{own}"),
            None => own,
        };
        failure.context(context)
    }

    fn finish(&mut self, flow: Flow) -> SqlResult<()> {
        match flow {
            Flow::Leave { is_continue, .. } => Err(error(
                sqlstate::SYNTAX_ERROR,
                format!(
                    "{} cannot be used outside a loop, unless it has a label",
                    if is_continue { "CONTINUE" } else { "EXIT" }
                ),
            )),
            Flow::Next if self.signature.returns_set => Ok(()),
            Flow::Next if !self.outputs.is_empty() || self.signature.result.oid == oid::VOID => {
                self.return_next(None)
            }
            Flow::Next if self.signature.result.oid == oid::TRIGGER => {
                self.signature.frame.move_to(0, "");
                Err(error("2F005", "control reached end of trigger procedure without RETURN"))
            }
            Flow::Next => {
                self.signature.frame.move_to(0, "");
                Err(error("2F005", "control reached end of function without RETURN"))
            }
            Flow::Return => Ok(()),
        }
    }

    fn block(&mut self, block: &Block) -> SqlResult<Flow> {
        let outer = self.variables.len();
        let flow = self.block_inside(block);
        self.truncate_variables(outer);
        flow
    }

    fn block_inside(&mut self, block: &Block) -> SqlResult<Flow> {
        for declaration in &block.declarations {
            self.declare(declaration, block.label.as_ref())?;
        }
        if block.handlers.is_empty() {
            let flow = self.statements(&block.body)?;
            return Ok(leave_block(flow, block.label.as_ref()));
        }
        let (inside, handled) = (self.variables.len(), self.handled.len());
        let mark = self.host.mark();
        let failure = match limits::catch(|| self.statements(&block.body)) {
            Ok(flow) => {
                self.host.forget_mark();
                return Ok(leave_block(flow, block.label.as_ref()));
            }
            Err(failure) => failure,
        };
        // Exception handlers cannot catch a cancellation.
        self.host.check_interrupts().map_err(|interrupt| {
            let mut named = block.handlers.iter().flat_map(|handler| &handler.conditions).flatten();
            match named.any(|condition| condition == interrupt.sqlstate()) {
                true => interrupt.hint("An exception handler cannot catch this error in Quorate."),
                false => interrupt,
            }
        })?;
        let state = failure.sqlstate();
        let handler = block.handlers.iter().find(|handler| {
            handler.conditions.iter().any(|condition| covers(condition.as_deref(), state))
        });
        let fatal = failure.fields().severity != types::Severity::Error;
        let Some(handler) = handler.filter(|_| !fatal) else { return Err(failure) };
        self.truncate_variables(inside);
        // Discard the errors that inner exception handlers left in `self.handled`. A handler leaves
        // its error there if it exceeds a resource limit, because that unwinds the stack.
        self.handled.truncate(handled);
        self.host.roll_back_to(mark, &failure)?;
        self.host.forget_mark();
        let failure = self.with_context(failure);
        for (name, value) in
            [("sqlstate", failure.sqlstate().to_owned()), ("sqlerrm", failure.message().to_owned())]
        {
            self.push(name, None, SqlType::new(oid::TEXT), Datum::Text(value.as_str().into()));
        }
        self.handled.push(failure);
        let flow = self.statements(&handler.body);
        self.handled.pop();
        flow.map(|flow| leave_block(flow, block.label.as_ref()))
    }

    /// Asks the host to execute an SQL statement or an expression from the function's body.
    fn execute(&self, sql: &Sql, limit: RowLimit) -> SqlResult<(Command, Rows)> {
        let (scope, text) = (self.scope_of(sql), sql.statement());
        self.host
            .execute(text, scope.id_of(sql), &scope.bindings, self.parameters(&scope), limit)
            .map_err(|failure| self.explain_missing_field(failure, text))
    }

    /// If the record `r` has no field `f`, the planner reports `r.f` as a missing table. Replaces
    /// that error with PostgreSQL's error about the record.
    pub(crate) fn explain_missing_field(&self, failure: SqlError, sql: &str) -> SqlError {
        if failure.sqlstate() != sqlstate::UNDEFINED_TABLE || failure.fields().context.is_some() {
            return failure;
        }
        let explanation = crate::scanner::scan(sql).windows(3).find_map(|tokens| {
            let [name, dot, field] = [0, 1, 2].map(|at| &tokens[at].text);
            let matches_error =
                failure.message() == format!("missing FROM-clause entry for table \"{name}\"");
            let (index, _) =
                self.find(std::slice::from_ref(name)).filter(|_| matches_error && dot == ".")?;
            let record = &self.variables[index];
            match &record.fields {
                Some(fields) => fields
                    .iter()
                    .all(|known| known.0 != *field)
                    .then(|| record.missing_field(field)),
                None => record.is_record.then(|| record.unassigned()),
            }
        });
        explanation.unwrap_or(failure)
    }

    pub(crate) fn evaluate_as_statement(&self, expression: &Sql) -> SqlResult<(Datum, SqlType)> {
        let (_, rows) = self.execute(expression, RowLimit::StopAfter(2))?;
        let [(_, ty)] = rows.columns.as_slice() else {
            return Err(error(
                sqlstate::SYNTAX_ERROR,
                format!("query returned {} columns", rows.columns.len()),
            ));
        };
        if rows.rows.len() > 1 {
            return Err(error(sqlstate::CARDINALITY_VIOLATION, "query returned more than one row"));
        }
        let value = rows.rows.into_iter().next().and_then(|row| row.into_iter().next());
        Ok((value.unwrap_or_default(), *ty))
    }

    pub(crate) fn evaluate_as(&self, expression: &Sql, ty: SqlType) -> SqlResult<Datum> {
        let (value, given) = self.evaluate(expression)?;
        self.host.coerce(value, given.oid, ty)
    }

    fn condition(&self, expression: &Sql) -> SqlResult<bool> {
        let (value, given) = self.evaluate(expression)?;
        let value = match given.oid {
            oid::BOOL => value,
            other => self.host.coerce(value, other, SqlType::new(oid::BOOL))?,
        };
        Ok(matches!(value, Datum::Bool(true)))
    }

    fn step(&mut self) -> SqlResult<()> {
        let is_due = self.steps == 0;
        self.steps = (self.steps + 1) % STEPS_PER_CHECK;
        if is_due { self.host.check_interrupts() } else { Ok(()) }
    }

    pub(crate) fn text_of(&self, expression: &Sql) -> SqlResult<Option<String>> {
        let (value, ty) = self.evaluate(expression)?;
        if value.is_null() {
            return Ok(None);
        }
        self.host.text(&value, ty.oid).map(Some)
    }

    fn statements(&mut self, statements: &[Statement]) -> SqlResult<Flow> {
        for statement in statements {
            self.step()?;
            match self.statement(statement)? {
                Flow::Next => {}
                other => return Ok(other),
            }
        }
        Ok(Flow::Next)
    }

    fn statement(&mut self, statement: &Statement) -> SqlResult<Flow> {
        limits::check();
        if matches!(statement.kind, Kind::Null) {
            return Ok(Flow::Next);
        }
        self.signature.frame.move_to(statement.line, statement_name(&statement.kind));
        match &statement.kind {
            Kind::Null => {}
            Kind::Block(block) => return self.block(block),
            Kind::Assign { target, parts, value } => self.assign_in_body(target, parts, value)?,
            Kind::If { branches, otherwise } => {
                for (condition, body) in branches {
                    if self.condition(condition)? {
                        return self.statements(body);
                    }
                }
                return self.statements(otherwise);
            }
            Kind::Case { operand, branches, otherwise } => {
                return match self.case_branch(operand.as_ref(), branches)?.or(otherwise.as_deref())
                {
                    Some(body) => self.statements(body),
                    None => Err(error("20000", "case not found")
                        .hint("CASE statement is missing ELSE part.")),
                };
            }
            Kind::Loop { label, body } => loop {
                if let Some(flow) = self.run_iteration(label.as_ref(), body)? {
                    return Ok(flow);
                }
            },
            Kind::While { label, condition, body } => {
                while self.condition(condition)? {
                    if let Some(flow) = self.run_iteration(label.as_ref(), body)? {
                        return Ok(flow);
                    }
                    self.signature.frame.move_to(statement.line, "WHILE");
                }
            }
            Kind::ForInteger { .. } => return self.for_integer(&statement.kind),
            Kind::ForQuery { label, targets, source, body, may_stop } => {
                let query = self.start(source, Reader::Loop { may_stop: *may_stop })?;
                return self.for_query(label.as_ref(), targets, query, body);
            }
            Kind::ForCursor { .. } => return self.for_cursor(&statement.kind),
            Kind::Open { cursor, what } => self.open(cursor, what)?,
            Kind::Fetch { cursor, step, into } => self.fetch(cursor, step, into.as_deref())?,
            Kind::Close { cursor } => self.close(cursor)?,
            Kind::Foreach { label, targets, slice, array, body } => {
                return self.foreach(label.as_ref(), targets, *slice, array, body);
            }
            Kind::Leave { is_continue, label, condition } => {
                let leaves = match condition {
                    Some(condition) => self.condition(condition)?,
                    None => true,
                };
                if leaves {
                    return Ok(Flow::Leave { is_continue: *is_continue, label: label.clone() });
                }
            }
            Kind::Return(value) => return self.return_value(value.as_ref()),
            Kind::ReturnNext(value) => {
                self.require_set("RETURN NEXT")?;
                self.return_next(value.as_ref())?;
            }
            Kind::ReturnQuery(source) => self.return_query(source)?,
            Kind::Perform(query) => {
                let (_, rows) = self.sql(query, RowLimit::DISCARD)?;
                self.record_row_count(rows.count);
            }
            Kind::Execute { source, into } => {
                let limit = RowLimit::KeepFirst(if into.is_some() { 2 } else { 0 });
                let (text, bindings, values) = self.dynamic(source)?;
                let rows = self.host.query(&text, &bindings, values, limit);
                let rows = rows.map_err(|failure| in_statement(failure, &text))?;
                self.row_count = rows.count;
                if let Some(into) = into {
                    self.into(into, rows)?;
                }
            }
            Kind::Sql { text, into } => self.sql_statement(text, into.as_ref())?,
            Kind::Call(text) => self.call(text)?,
            Kind::Raise(raise) => self.raise(raise)?,
            Kind::Assert { condition, message } => self.assert(condition, message.as_ref())?,
            Kind::Diagnostics { stacked, items } => self.diagnostics(*stacked, items)?,
        }
        Ok(Flow::Next)
    }

    fn for_query(
        &mut self,
        label: Option<&String>,
        targets: &[Vec<String>],
        mut query: Box<dyn RowSource>,
        body: &[Statement],
    ) -> SqlResult<Flow> {
        let (columns, mut rows, mut any) = (query.columns(), Vec::new(), false);
        let (mut wanted, later) = if query.may_prefetch() { LOOP_ROWS } else { (1, 1) };
        loop {
            while rows.len() < wanted && query.fetch(wanted - rows.len(), &mut rows)? {}
            if rows.is_empty() {
                break;
            }
            (any, wanted) = (true, later);
            for row in rows.drain(..) {
                self.assign_row(targets, &columns, Some(row))?;
                if let Some(flow) = self.run_iteration(label, body)? {
                    self.found = true;
                    return Ok(flow);
                }
            }
        }
        if !any {
            self.assign_row(targets, &columns, None)?;
        }
        self.found = any;
        Ok(Flow::Next)
    }

    fn foreach(
        &mut self,
        label: Option<&String>,
        targets: &[Vec<String>],
        slice: usize,
        array: &Sql,
        body: &[Statement],
    ) -> SqlResult<Flow> {
        let given = self.evaluate(array)?;
        let (values, element) = self.slices(&targets[0], slice, given)?;
        let any = !values.is_empty();
        for value in values {
            self.assign_element(targets, value, element)?;
            if let Some(flow) = self.run_iteration(label, body)? {
                self.found = true;
                return Ok(flow);
            }
        }
        self.found = any;
        Ok(Flow::Next)
    }

    fn assert(&self, condition: &Sql, message: Option<&Sql>) -> SqlResult<()> {
        if self.checks_asserts() && !self.condition(condition)? {
            let message = match message {
                Some(message) => self.text_of(message)?,
                None => None,
            };
            return Err(error("P0004", message.unwrap_or_else(|| "assertion failed".to_owned())));
        }
        Ok(())
    }

    fn case_branch<'s>(
        &mut self,
        operand: Option<&Sql>,
        branches: &'s [(Sql, Vec<Statement>)],
    ) -> SqlResult<Option<&'s [Statement]>> {
        let outer = self.variables.len();
        if let Some(operand) = operand {
            let (value, ty) = self.evaluate(operand)?;
            self.push(CASE_OPERAND, None, self.host.collated(ty, None)?, value);
        }
        let chosen = branches.iter().find_map(|(condition, body)| {
            self.condition(condition).map(|holds| holds.then_some(body.as_slice())).transpose()
        });
        self.truncate_variables(outer);
        chosen.transpose()
    }

    fn sql_statement(&mut self, sql: &Sql, into: Option<&Destination>) -> SqlResult<()> {
        let counts_rows =
            into.is_some_and(|into| into.strict || self.has_extra_check("too_many_rows"));
        let (command, rows) = self.sql(sql, RowLimit::StopAfter(1 + usize::from(counts_rows)))?;
        let count = if into.is_some() { rows.count.min(1) } else { rows.count };
        self.row_count = count;
        if command != Command::Utility {
            self.found = count > 0;
        }
        match into {
            None if rows.columns.is_empty() => {}
            None => {
                let hint = "If you want to discard the results of a SELECT, use PERFORM instead.";
                return Err(error(
                    sqlstate::SYNTAX_ERROR,
                    "query has no destination for result data",
                )
                .hint(hint));
            }
            Some(_) if command == Command::Write && rows.count > 1 && !rows.columns.is_empty() => {
                return Err(too_many_rows());
            }
            Some(into) => {
                if !into.strict && rows.rows.len() > 1 {
                    self.extra_check("too_many_rows", too_many_rows())?;
                }
                self.into(into, rows)?;
            }
        }
        Ok(())
    }

    fn call(&mut self, sql: &Sql) -> SqlResult<()> {
        let targets = self.host.call_targets(sql.statement(), &self.scope_of(sql).bindings)?;
        let (_, Rows { columns, rows, .. }) = self.sql(sql, RowLimit::StopAfter(1))?;
        let mut outputs = targets.iter().zip(rows.into_iter().flatten()).zip(columns);
        outputs.try_for_each(|((target, value), (_, ty))| self.assign(target, value, ty))
    }

    pub(crate) fn record_row_count(&mut self, rows: u64) {
        self.row_count = rows;
        self.found = rows > 0;
    }

    /// Runs one iteration of a loop. Returns `None` if the loop continues, and otherwise the
    /// control flow with which it ends.
    pub(crate) fn run_iteration(
        &mut self,
        label: Option<&String>,
        body: &[Statement],
    ) -> SqlResult<Option<Flow>> {
        self.step()?;
        Ok(match self.statements(body)? {
            Flow::Next => None,
            Flow::Return => Some(Flow::Return),
            Flow::Leave { is_continue, label: wanted } => {
                match (matches_label(wanted.as_ref(), label), is_continue) {
                    (true, true) => None,
                    (true, false) => Some(Flow::Next),
                    (false, is_continue) => Some(Flow::Leave { is_continue, label: wanted }),
                }
            }
        })
    }

    fn for_integer(&mut self, kind: &Kind) -> SqlResult<Flow> {
        let Kind::ForInteger { label, variable, reverse, from, to, step, body } = kind else {
            return Ok(Flow::Next);
        };
        let bound = |expression: &Sql, what: &str| -> SqlResult<i64> {
            match self.evaluate_as(expression, SqlType::new(oid::INT4))? {
                Datum::Int4(value) => Ok(i64::from(value)),
                _ => Err(error("22004", format!("{what} of FOR loop cannot be null"))),
            }
        };
        let mut current = bound(from, "lower bound")?;
        let end = bound(to, "upper bound")?;
        let step = match step {
            Some(step) => bound(step, "BY value")?,
            None => 1,
        };
        if step <= 0 {
            return Err(error("22023", "BY value of FOR loop must be greater than zero"));
        }
        let outer = self.variables.len();
        self.push(variable, label.clone(), SqlType::new(oid::INT4), Datum::Null);
        let mut any = false;
        let mut ended = Flow::Next;
        while if *reverse { current >= end } else { current <= end } {
            let Ok(value) = i32::try_from(current) else { break };
            any = true;
            self.values[outer] = Datum::Int4(value);
            if let Some(flow) = self.run_iteration(label.as_ref(), body)? {
                ended = flow;
                break;
            }
            current += if *reverse { -step } else { step };
        }
        self.truncate_variables(outer);
        self.found = any;
        Ok(ended)
    }

    /// Runs a SQL statement, and adds its text to the CONTEXT of any error.
    fn sql(&self, sql: &Sql, limit: RowLimit) -> SqlResult<(Command, Rows)> {
        self.execute(sql, limit).map_err(|failure| in_statement(failure, sql.statement()))
    }

    /// The text of a dynamic statement, with the bindings and the values of its USING clause.
    pub(crate) fn dynamic(
        &self,
        dynamic: &Dynamic,
    ) -> SqlResult<(String, Vec<Binding>, Vec<Datum>)> {
        let Some(text) = self.text_of(&dynamic.text)? else {
            return Err(error("22004", "query string argument of EXECUTE is null"));
        };
        let (mut bindings, mut values) = (Vec::new(), Vec::new());
        for (parameter, expression) in dynamic.using.iter().enumerate() {
            let (value, ty) = self.evaluate(expression)?;
            // As in PostgreSQL, a value of USING does not keep its collation.
            let ty = ty.collated(types::Collation::Default);
            let name = format!("${}", parameter + 1);
            bindings.push(Binding {
                qualifiers: Vec::new(),
                bare: false,
                name,
                ty,
                parameter,
                positional: true,
            });
            values.push(value);
        }
        Ok((text, bindings, values))
    }

    pub(crate) fn start(&self, source: &Source, reader: Reader) -> SqlResult<Box<dyn RowSource>> {
        match source {
            Source::Sql(sql) => {
                let (scope, text) = (self.scope_of(sql), sql.statement());
                self.host
                    .start(text, scope.id_of(sql), &scope.bindings, self.parameters(&scope), reader)
                    .map_err(|failure| {
                        in_statement(self.explain_missing_field(failure, text), text)
                    })
            }
            Source::Dynamic(dynamic) => {
                let (text, bindings, values) = self.dynamic(dynamic)?;
                let started = self.host.start(&text, None, &bindings, values, reader);
                started.map_err(|failure| in_statement(failure, &text))
            }
        }
    }

    fn into(&mut self, into: &Destination, rows: Rows) -> SqlResult<()> {
        if rows.columns.is_empty() && rows.rows.is_empty() {
            return Err(error(
                sqlstate::SYNTAX_ERROR,
                "INTO used with a command that cannot return data",
            ));
        }
        if into.strict && rows.rows.is_empty() {
            return Err(error("P0002", "query returned no rows"));
        }
        if into.strict && rows.rows.len() > 1 {
            return Err(too_many_rows());
        }
        let first = rows.rows.into_iter().next();
        self.assign_row(&into.targets, &rows.columns, first)
    }
}

fn too_many_rows() -> SqlError {
    error("P0003", "query returned more than one row")
        .hint("Make sure the query returns a single row, or use LIMIT 1.")
}

pub(crate) fn in_statement(failure: SqlError, text: &str) -> SqlError {
    let own = format!("SQL statement \"{}\"", text.trim());
    let context = match &failure.fields().context {
        Some(inner) => format!("{inner}\n{own}"),
        None => own,
    };
    failure.context(context)
}

/// EXIT with a block's label leaves the block.
fn leave_block(flow: Flow, label: Option<&String>) -> Flow {
    match flow {
        Flow::Leave { is_continue: false, label: Some(wanted) } if Some(&wanted) == label => {
            Flow::Next
        }
        other => other,
    }
}

/// The name by which an error's CONTEXT field refers to this kind of statement.
fn statement_name(kind: &Kind) -> &'static str {
    match kind {
        Kind::Block(_) => "statement block",
        Kind::Null => "NULL",
        Kind::Assign { .. } => "assignment",
        Kind::If { .. } => "IF",
        Kind::Case { .. } => "CASE",
        Kind::Loop { .. } => "LOOP",
        Kind::While { .. } => "WHILE",
        Kind::ForInteger { .. } => "FOR with integer loop variable",
        Kind::ForQuery { source: Source::Sql(_), .. } => "FOR over SELECT rows",
        Kind::ForQuery { .. } => "FOR over EXECUTE statement",
        Kind::Foreach { .. } => "FOREACH over array",
        Kind::ForCursor { .. } => "FOR over cursor",
        Kind::Open { .. } => "OPEN",
        Kind::Fetch { into: None, .. } => "MOVE",
        Kind::Fetch { .. } => "FETCH",
        Kind::Close { .. } => "CLOSE",
        Kind::Leave { is_continue: true, .. } => "CONTINUE",
        Kind::Leave { .. } => "EXIT",
        Kind::Return(_) => "RETURN",
        Kind::ReturnNext(_) => "RETURN NEXT",
        Kind::ReturnQuery(_) => "RETURN QUERY",
        Kind::Perform(_) => "PERFORM",
        Kind::Call(_) => "CALL",
        Kind::Execute { .. } => "EXECUTE",
        Kind::Sql { .. } => "SQL statement",
        Kind::Raise(_) => "RAISE",
        Kind::Assert { .. } => "ASSERT",
        Kind::Diagnostics { stacked: true, .. } => "GET STACKED DIAGNOSTICS",
        Kind::Diagnostics { .. } => "GET DIAGNOSTICS",
    }
}
