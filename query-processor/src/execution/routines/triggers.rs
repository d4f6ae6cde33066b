//! Calls trigger functions.

use std::sync::Arc;

use catalog::triggers::{BEFORE, INSTEAD, ROW};
use catalog::{Catalog, Relation, RelationKind, Routine, bound};
use encoding::references::{SKIPPED, is_skipped};
use executor::modify::triggers::{Event, Firing};
use executor::spill::RowBuffer;
use planner::optimize::system_catalogs::ROWS_OPTION;
use procedures::{Argument, Binding, Expression, Fields, Interpreter, RowLimit, Signature};
use syntax::ast;
use types::{Array, Datum, Oid, Row, SqlError, SqlResult, SqlType, oid, sqlstate};

use crate::execution::environment::StatementEnvironment;
use crate::execution::plan_cache;
use crate::execution::routines::activations::{self, Activation, IdleActivations, Pool};
use crate::execution::routines::compiled::{Body, Compiled, current, parse_body};
use crate::execution::routines::expressions::SimpleExpression;
use crate::execution::routines::set_clauses::SettingOverrides;
use crate::execution::routines::statements::{Call, columns_of};
use crate::execution::routines::with_stack;

/// A trigger's OLD TABLE and NEW TABLE get this OID and the next. These are the two highest OIDs,
/// which no real relation has.
const FIRST_TRANSITION: Oid = Oid::MAX - 1;
/// A function with more statements and expressions than this does not count as self-contained.
const MAXIMUM_CHECKED_STATEMENTS: usize = 256;

/// A statement's old or new rows, which a trigger function reads under the name given in
/// REFERENCING.
#[derive(Clone)]
pub struct TransitionTable {
    pub relation: Arc<Relation>,
    pub rows: Arc<RowBuffer>,
}

/// The definition of a transition table with `rows` rows. It has one of three row estimates, so a
/// statement is planned again only if the size changes greatly.
fn transition(name: &str, relation: &Relation, oid: Oid, rows: u64) -> Relation {
    let mut table = relation.clone();
    let estimate = match rows {
        0..=32 => "1",
        33..=2_000 => "250",
        _ => "20000",
    };
    table.options = vec![(ROWS_OPTION.to_owned(), estimate.to_owned())];
    table.oid = oid;
    table.kind = RelationKind::Virtual;
    name.clone_into(&mut table.name);
    table.indexes.clear();
    table.constraints.clear();
    table.triggers.clear();
    table.referenced_by.clear();
    table.grants = None;
    table.partitioning = None;
    table.partition = None;
    table.partitions.clear();
    table.inheritance = catalog::inheritance::Inheritance::default();
    for column in &mut table.columns {
        column.grants = None;
    }
    table
}

/// Converts a table row to the record that the function sees, without dropped columns.
fn record(relation: &Relation, row: Option<&Row>) -> Datum {
    let Some(row) = row else { return Datum::Null };
    let live = relation.columns.iter().zip(row).filter(|(column, _)| !column.dropped);
    let mut fields = Vec::with_capacity(row.len());
    fields.extend(live.map(|(column, value)| (column.type_oid, value.clone())));
    Datum::Record(fields.into())
}

/// Converts the function's record to a table row, with NULL for dropped columns.
fn row_of(relation: &Relation, fields: &[(Oid, Datum)]) -> Row {
    let mut fields = fields.iter().map(|field| field.1.clone());
    let value = |column: &catalog::Column| match column.dropped {
        true => Datum::Null,
        false => fields.next().unwrap_or_default(),
    };
    relation.columns.iter().map(value).collect()
}

fn argument(name: &'static str, ty: Oid, value: Datum) -> Argument {
    Argument { name: name.into(), ty: SqlType::new(ty), fields: None, value, output: false }
}

/// Builds the statement `SELECT expr`.
fn select_of(expr: ast::Expr) -> ast::Statement {
    let select = ast::Select {
        distinct: ast::Distinct::All,
        items: vec![ast::SelectItem { expr, alias: None, location: 0 }],
        into: None,
        from: Vec::new(),
        as_of: None,
        filter: None,
        group_by: Vec::new(),
        group_distinct: false,
        having: None,
        windows: Vec::new(),
        location: 0,
    };
    ast::Statement::Query(Box::new(ast::Query {
        with: None,
        body: ast::QueryBody::Select(Box::new(select)),
        order_by: Vec::new(),
        limit: None,
        offset: None,
        locking: Vec::new(),
        location: 0,
    }))
}

/// A WHEN condition, compiled for one event on one table.
struct CompiledCondition {
    compiled: Arc<Compiled>,
    bindings: Arc<[Binding]>,
}

/// A trigger function, compiled for one table.
struct CompiledFunction {
    compiled: Arc<Compiled>,
    fields: Fields,
    /// Whether the body may refer to `OLD.tableoid` or `NEW.tableoid`.
    reads_table_oid: bool,
    /// The positions of the columns that the body uses; `None` if it may use any.
    columns: Option<Vec<usize>>,
    /// The `TG_` variables that the body may refer to. The others are not declared.
    variables: Vec<&'static (&'static str, Oid, TriggerValue)>,
}

type TriggerValue = fn(&Firing<'_>, &Catalog) -> Datum;

/// The name, type and value of each `TG_` variable.
static VARIABLES: [(&str, Oid, TriggerValue); 10] = [
    ("tg_name", oid::NAME, |firing, _| text(&firing.trigger.name)),
    ("tg_when", oid::TEXT, |firing, _| text(firing.trigger.timing())),
    ("tg_level", oid::TEXT, |firing, _| {
        text(if firing.trigger.kind & ROW != 0 { "ROW" } else { "STATEMENT" })
    }),
    ("tg_op", oid::TEXT, |firing, _| text(firing.event.word())),
    ("tg_relid", oid::OID, |firing, _| Datum::Oid(firing.relation.oid)),
    ("tg_relname", oid::NAME, |firing, _| text(&firing.relation.name)),
    ("tg_table_name", oid::NAME, |firing, _| text(&firing.relation.name)),
    ("tg_table_schema", oid::NAME, |firing, catalog| {
        text(catalog.schema(firing.relation.schema).map_or("", |schema| &schema.name))
    }),
    ("tg_nargs", oid::INT4, |firing, _| {
        Datum::Int4(i32::try_from(firing.trigger.arguments.len()).unwrap_or(i32::MAX))
    }),
    ("tg_argv", oid::TEXT_ARRAY, |firing, _| argument_array(&firing.trigger.arguments)),
];

fn text(value: &str) -> Datum {
    Datum::Text(value.into())
}

/// The value of `TG_ARGV`, whose subscripts start at 0.
fn argument_array(arguments: &[String]) -> Datum {
    if arguments.is_empty() {
        return Datum::Null;
    }
    let elements: Vec<Datum> = arguments.iter().map(|value| text(value)).collect();
    let mut array = Array::from_elements(oid::TEXT, elements);
    for dimension in &mut array.dimensions {
        dimension.lower = 0;
    }
    Datum::Array(Arc::new(array))
}

/// Finds what was compiled of a trigger or function for `relation`, or compiles it.
fn compiled_for<T: Send + Sync + 'static>(
    environment: &StatementEnvironment,
    relation: &Arc<Relation>,
    (object, variant): (Oid, &[Oid]),
    compile: impl FnOnce() -> SqlResult<T>,
) -> SqlResult<Arc<T>> {
    // The statement's definition of the table may be older than the catalog of the cache entry.
    let is_current = |found: &Arc<Relation>| Arc::ptr_eq(found, relation) || found == relation;
    match environment.catalog.relation(relation.oid).is_some_and(is_current) {
        true => plan_cache::routine(environment, object, variant, compile),
        false => compile().map(Arc::new),
    }
}

/// A trigger's WHEN condition or function, ready for the rows of one event on one table.
pub struct TriggerActivation {
    site: Site,
    call: Arc<Call>,
    runner: Runner,
}

/// The trigger, its table and the event.
type Site = (Oid, Oid, Event);

enum Runner {
    /// The expression is set if the condition needs no executor.
    Condition(Arc<[Binding]>, Option<SimpleExpression>),
    Function(Box<Interpreter>, Arc<CompiledFunction>),
}

impl Activation for TriggerActivation {
    fn call(&self) -> &Call {
        &self.call
    }

    fn pool(idle: &IdleActivations) -> &Pool<Self> {
        &idle.triggers
    }
}

fn site_of(firing: &Firing<'_>) -> Site {
    (firing.trigger.oid, firing.relation.oid, firing.event)
}

fn resume(
    environment: &StatementEnvironment,
    firing: &Firing<'_>,
    is_condition: bool,
) -> Option<Box<TriggerActivation>> {
    activations::resume(environment, |idle: &TriggerActivation| {
        idle.site == site_of(firing) && matches!(idle.runner, Runner::Condition(..)) == is_condition
    })
}

/// The variables of a WHEN condition. For each row that the event has, they are its columns, its
/// `tableoid` and the whole row.
fn condition_bindings(firing: &Firing<'_>) -> Vec<Binding> {
    let mut bindings: Vec<Binding> = Vec::new();
    let mut add = |qualifier: Option<&str>, name: String, ty: SqlType| {
        let (qualifiers, bare) = (qualifier.into_iter().map(str::to_owned), qualifier.is_none());
        let (qualifiers, parameter) = (qualifiers.collect(), bindings.len());
        bindings.push(Binding { qualifiers, bare, name, ty, parameter, positional: false });
    };
    for (name, _) in [("old", firing.old), ("new", firing.new)].iter().filter(|row| row.1.is_some())
    {
        for (field, ty) in columns_of(firing.relation) {
            add(Some(name), field, ty);
        }
        add(Some(name), "tableoid".to_owned(), SqlType::new(oid::OID));
        add(None, (*name).to_owned(), SqlType::new(firing.relation.type_oid));
    }
    bindings
}

/// The values of [`condition_bindings`].
fn condition_values(firing: &Firing<'_>, count: usize) -> Vec<Datum> {
    let mut values = Vec::with_capacity(count);
    for row in [firing.old, firing.new] {
        let whole = record(firing.relation, row);
        let Datum::Record(fields) = &whole else { continue };
        values.extend(fields.iter().map(|field| field.1.clone()));
        values.extend([Datum::Oid(firing.relation.oid), whole]);
    }
    values
}

fn activate_condition(
    environment: &StatementEnvironment,
    firing: &Firing<'_>,
    condition: &str,
) -> SqlResult<Box<TriggerActivation>> {
    let (inner, relation) = (environment.for_routine(None), firing.relation);
    let compile = || {
        let body = match bound::is_bound(condition) {
            true => {
                let owner = bound::Owner::Relation(relation);
                Body::Bound(vec![select_of(bound::expression(&inner.catalog, owner, condition)?)])
            }
            false => Body::Sql(vec![format!("SELECT {condition}")]),
        };
        let compiled = Arc::new(Compiled::new(&inner, body));
        Ok(CompiledCondition { compiled, bindings: condition_bindings(firing).into() })
    };
    let variant = [relation.oid, firing.old.is_some().into(), firing.new.is_some().into()];
    let found = compiled_for(&inner, relation, (firing.trigger.oid, &variant), compile)?;
    let call = Arc::new(Call::new(inner, true, Arc::clone(&found.compiled)));
    let bindings = Arc::clone(&found.bindings);
    // If planning fails, running the statement reports the error.
    let simple = |source| call.simple_expression(source, &bindings).ok()?;
    let expression = call.compiled.body.sources().find_map(simple);
    let runner = Runner::Condition(bindings, expression);
    Ok(Box::new(TriggerActivation { site: site_of(firing), call, runner }))
}

/// The positions of the large values that the statement has not loaded, because no trigger uses them.
fn skipped_columns(environment: &StatementEnvironment, firing: &Firing<'_>) -> Vec<usize> {
    let columns = firing.old.into_iter().flatten().zip(&firing.relation.columns).enumerate();
    let skipped = columns.filter(|(_, (value, column))| {
        is_skipped(value)
            && !column.dropped
            && functions::type_catalog::base_type(environment, column.type_oid) != oid::CHAR
    });
    skipped.map(|(at, _)| at).collect()
}

impl TriggerActivation {
    /// Runs the function with NULL in the `skipped` columns. Fails if it uses one of them.
    fn run_without(&mut self, skipped: &[usize], firing: &Firing<'_>) -> SqlResult<Datum> {
        if skipped.is_empty() {
            return self.run(firing);
        }
        if let Runner::Function(_, function) = &self.runner
            && function
                .columns
                .as_ref()
                .is_none_or(|used| used.iter().any(|at| skipped.contains(at)))
        {
            let message = format!(
                "the function of trigger \"{}\" was replaced during the statement",
                firing.trigger.name
            );
            return Err(SqlError::new(sqlstate::OBJECT_IN_USE, message));
        }
        let [old, new] = [firing.old, firing.new].map(|row| {
            let mut row = row?.clone();
            skipped.iter().for_each(|at| row[*at] = Datum::Null);
            Some(row)
        });
        self.run(&Firing {
            old: old.as_ref(),
            new: new.as_ref(),
            old_rows: None,
            new_rows: None,
            ..*firing
        })
    }

    /// Returns the value of the condition or the result of the function.
    fn run(&mut self, firing: &Firing<'_>) -> SqlResult<Datum> {
        let value = match &mut self.runner {
            Runner::Condition(bindings, Some(expression)) => {
                return expression.evaluate(&condition_values(firing, bindings.len()));
            }
            Runner::Condition(bindings, None) => {
                let Some(source) = self.call.compiled.body.sources().next() else {
                    return Ok(Datum::Null);
                };
                let values = condition_values(firing, bindings.len());
                let (_, result) =
                    self.call.execute_source(source, bindings, values, RowLimit::StopAfter(1))?;
                result.rows.into_iter().flatten().next()
            }
            Runner::Function(interpreter, _) => {
                interpreter.set_argument(0, record(firing.relation, firing.old));
                interpreter.set_argument(1, record(firing.relation, firing.new));
                interpreter.run(self.call.compiled.block()?)?.pop()
            }
        };
        Ok(value.unwrap_or_default())
    }
}

/// Evaluates a trigger's WHEN condition.
pub fn applies(environment: &StatementEnvironment, firing: &Firing<'_>) -> SqlResult<bool> {
    let Some(condition) = &firing.trigger.when else { return Ok(true) };
    let mut activation = match resume(environment, firing, true) {
        Some(idle) => idle,
        None => activate_condition(environment, firing, condition)?,
    };
    let value = activation.run(firing)?;
    activations::finish(environment, activation);
    Ok(matches!(value, Datum::Bool(true)))
}

/// Runs a trigger's function. For a BEFORE or INSTEAD OF row trigger, returns the row to write, or
/// `None` to skip it.
pub fn fire(environment: &StatementEnvironment, firing: &Firing<'_>) -> SqlResult<Option<Row>> {
    let trigger = firing.trigger;
    if let Some(function) = functions::tables::function(trigger.function) {
        return super::builtin_triggers::run(environment, function, firing);
    }
    let routine = environment.catalog.routine(trigger.function).ok_or_else(|| {
        SqlError::new(sqlstate::UNDEFINED_FUNCTION, "the trigger's function does not exist")
    })?;
    let skipped = skipped_columns(environment, firing);
    let result = with_stack(environment, || {
        let _settings = SettingOverrides::new(environment, routine)?;
        let mut activation = match resume(environment, firing, false) {
            Some(idle) => idle,
            None => activate_function(environment, firing, routine)?,
        };
        let result = activation.run_without(&skipped, firing)?;
        // The rows of transition tables belong to the activation's environment.
        if trigger.old_table.is_none() && trigger.new_table.is_none() {
            activations::finish(environment, activation);
        }
        Ok(result)
    })?;
    Ok(match result {
        Datum::Record(_) if firing.event == Event::Delete => firing.old.cloned(),
        Datum::Record(fields) => {
            let mut row = row_of(firing.relation, &fields);
            skipped.iter().for_each(|at| row[*at] = SKIPPED);
            Some(row)
        }
        _ => None,
    })
}

fn activate_function(
    environment: &StatementEnvironment,
    firing: &Firing<'_>,
    routine: &Routine,
) -> SqlResult<Box<TriggerActivation>> {
    let (relation, trigger) = (firing.relation, firing.trigger);
    let mut inner = environment.for_routine(routine.security_definer.then_some(routine.owner));
    let found = compiled_for(&inner, relation, (routine.oid, &[relation.oid]), || {
        let routine = current(&inner, routine);
        // A name that is written with Unicode escapes can be any.
        let body = routine.body.to_ascii_lowercase();
        let may_use = |name: &str| body.contains(name) || body.contains("u&\"");
        Ok(CompiledFunction {
            compiled: Arc::new(Compiled::new(&inner, parse_body(&inner, routine)?)),
            fields: columns_of(relation).into(),
            columns: planner::trigger_columns::of_text(relation, &routine.body),
            reads_table_oid: may_use("tableoid"),
            variables: VARIABLES.iter().filter(|variable| may_use(variable.0)).collect(),
        })
    })?;
    let compiled = Arc::clone(&found.compiled);
    let mut transitions = Vec::new();
    for (name, rows, oid) in [
        (&trigger.old_table, &firing.old_rows, FIRST_TRANSITION),
        (&trigger.new_table, &firing.new_rows, FIRST_TRANSITION - 1),
    ] {
        if let (Some(name), Some(rows)) = (name, rows) {
            let relation = compiled.transition_table(transition(name, relation, oid, rows.rows()));
            transitions.push(TransitionTable { relation, rows: Arc::clone(rows) });
        }
    }
    inner.calls.enter_trigger(transitions);
    let returns_row = trigger.kind & ROW != 0 && trigger.kind & (BEFORE | INSTEAD) != 0;
    let function = super::function_calls::frame_name(&inner, routine);
    let signature = Signature {
        name: current(&inner, routine).name.clone(),
        frame: inner.calls.push_frame(format!("{function}()")),
        result: SqlType::new(oid::TRIGGER),
        fields: returns_row.then(|| found.fields.iter().map(|field| field.1).collect()),
        returns_set: false,
        procedure: false,
        routine: routine.oid,
    };
    let scopes = Arc::clone(&compiled.scopes);
    let call = Arc::new(Call::new(inner, routine.volatility == 'v', compiled));
    let row = |name| Argument {
        fields: Some(Arc::clone(&found.fields)),
        ..argument(name, relation.type_oid, Datum::Null)
    };
    let used = found.variables.iter();
    let used =
        used.map(|(name, ty, value)| argument(name, *ty, value(firing, &environment.catalog)));
    let variables = [row("old"), row("new")].into_iter().chain(used).collect();
    let mut interpreter =
        Interpreter::for_trigger(Arc::clone(&call) as Arc<_>, signature, scopes, variables);
    if found.reads_table_oid {
        interpreter.declare_table_oid(relation.oid);
    }
    let runner = Runner::Function(Box::new(interpreter), Arc::clone(&found));
    Ok(Box::new(TriggerActivation { site: site_of(firing), call, runner }))
}

/// Whether the trigger's condition and function, for the event of `firing`, never wait and call no
/// user-defined function. This plans each of their statements, and runs none.
pub(super) fn is_self_contained(
    environment: &StatementEnvironment,
    firing: &Firing<'_>,
) -> SqlResult<bool> {
    let Some(routine) = environment.catalog.routine(firing.trigger.function) else {
        return Ok(false);
    };
    if let Some(condition) = &firing.trigger.when {
        let runner = activate_condition(environment, firing, condition)?.runner;
        if !matches!(runner, Runner::Condition(_, Some(simple)) if simple.is_self_contained()) {
            return Ok(false);
        }
    }
    let _settings = SettingOverrides::new(environment, routine)?;
    let TriggerActivation { call, runner, .. } = *activate_function(environment, firing, routine)?;
    let (Runner::Function(mut interpreter, _), block) = (runner, call.compiled.block()?) else {
        return Ok(false);
    };
    let test = |sql: &str, variables: &[Binding]| call.is_self_contained(sql, variables);
    Ok(block.sql_count <= MAXIMUM_CHECKED_STATEMENTS
        && procedures::runs_only(&mut interpreter, block, &test))
}
