//! Calls trigger functions.

use std::sync::Arc;

use catalog::triggers::{BEFORE, INSTEAD, ROW};
use catalog::{Relation, RelationKind, Routine, bound};
use executor::modify::triggers::{Event, Firing};
use procedures::{Argument, Binding, Host, Interpreter, RowLimit, Signature};
use syntax::ast;
use types::{Array, Datum, Oid, Row, SqlError, SqlResult, SqlType, oid, sqlstate};

use crate::execution::environment::StatementEnvironment;
use crate::execution::routines::compiled::{Body, compiled_routine};
use crate::execution::routines::statements::{Call, Source, refused};
use crate::execution::routines::{SettingOverrides, with_stack};

/// A trigger's OLD TABLE and NEW TABLE get this OID and the next. These are the two highest OIDs,
/// which no real relation has.
const FIRST_TRANSITION: Oid = Oid::MAX - 1;

/// A statement's old or new rows, which a trigger function reads under the name given in
/// REFERENCING.
#[derive(Clone)]
pub struct TransitionTable {
    pub relation: Arc<Relation>,
    pub rows: Arc<Vec<Row>>,
}

fn transition(name: &str, relation: &Relation, oid: Oid, rows: &Arc<Vec<Row>>) -> TransitionTable {
    let mut table = relation.clone();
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
    TransitionTable { relation: Arc::new(table), rows: Arc::clone(rows) }
}

fn fields_of(relation: &Relation) -> Vec<(String, SqlType)> {
    let typed = |column: &catalog::Column| SqlType::with_modifier(column.type_oid, column.modifier);
    relation.live_columns().map(|column| (column.name.clone(), typed(column))).collect()
}

/// Converts a table row to the record that the function sees, without dropped columns.
fn record(relation: &Relation, row: Option<&Row>) -> Datum {
    let Some(row) = row else { return Datum::Null };
    let fields = relation
        .columns
        .iter()
        .zip(row)
        .filter(|(column, _)| !column.dropped)
        .map(|(column, value)| (column.type_oid, value.clone()));
    Datum::Record(fields.collect())
}

/// Converts the function's record to a table row, with NULL for dropped columns.
fn row_of(relation: &Relation, fields: Row) -> Row {
    let mut fields = fields.into_iter();
    let value = |column: &catalog::Column| match column.dropped {
        true => Datum::Null,
        false => fields.next().unwrap_or_default(),
    };
    relation.columns.iter().map(value).collect()
}

fn argument(name: &str, ty: Oid, value: Datum) -> Argument {
    Argument { name: name.to_owned(), ty: SqlType::new(ty), fields: None, value, output: false }
}

fn record_argument(name: &str, relation: &Relation, row: Option<&Row>) -> Argument {
    Argument {
        name: name.to_owned(),
        ty: SqlType::new(relation.type_oid),
        fields: Some(fields_of(relation)),
        value: record(relation, row),
        output: false,
    }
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

fn condition_holds(call: &Call, firing: &Firing<'_>, condition: &str) -> SqlResult<bool> {
    let (mut bindings, mut parameters) = (Vec::new(), Vec::new());
    for (name, row) in [("old", firing.old), ("new", firing.new)] {
        let Datum::Record(values) = record(firing.relation, row) else { continue };
        let fields = fields_of(firing.relation);
        let table = (
            ("tableoid".to_owned(), SqlType::new(oid::OID)),
            &(oid::OID, Datum::Oid(firing.relation.oid)),
        );
        for ((field, ty), value) in fields.into_iter().zip(values.iter()).chain([table]) {
            bindings.push(Binding {
                qualifiers: vec![name.to_owned()],
                bare: false,
                name: field,
                ty,
                parameter: parameters.len(),
                positional: false,
            });
            parameters.push(value.1.clone());
        }
        bindings.push(Binding {
            qualifiers: Vec::new(),
            bare: true,
            name: name.to_owned(),
            ty: SqlType::new(firing.relation.type_oid),
            parameter: parameters.len(),
            positional: false,
        });
        parameters.push(record(firing.relation, row));
    }
    let result = match bound::is_bound(condition) {
        true => {
            let owner = bound::Owner::Relation(firing.relation);
            let syntax =
                select_of(bound::expression(&call.environment().catalog, owner, condition)?);
            let source = Source::Bound { position: 0, syntax: &syntax };
            call.execute_source(source, &bindings, parameters, RowLimit::StopAfter(1))?.1
        }
        false => call.query(
            &format!("SELECT {condition}"),
            &bindings,
            parameters,
            RowLimit::StopAfter(1),
        )?,
    };
    Ok(matches!(result.rows.first().and_then(|row| row.first()), Some(Datum::Bool(true))))
}

/// Evaluates a trigger's WHEN condition.
pub fn applies(environment: &StatementEnvironment, firing: &Firing<'_>) -> SqlResult<bool> {
    let Some(condition) = &firing.trigger.when else { return Ok(true) };
    let call = Call::for_sql(environment.for_routine(None), true, bound::is_bound(condition));
    condition_holds(&call, firing, condition)
}

/// Runs a trigger's function. For a BEFORE or INSTEAD OF row trigger, returns the row to write, or
/// `None` to skip it.
pub fn fire(environment: &StatementEnvironment, firing: &Firing<'_>) -> SqlResult<Option<Row>> {
    let trigger = firing.trigger;
    if let Some(function) = functions::tables::function(trigger.function) {
        return super::builtin_triggers::run(environment, function, firing);
    }
    let routine = environment.catalog.routine(trigger.function).cloned().ok_or_else(|| {
        SqlError::new(sqlstate::UNDEFINED_FUNCTION, "the trigger's function does not exist")
    })?;
    with_stack(environment, || run(environment, firing, &routine))
}

fn run(
    environment: &StatementEnvironment,
    firing: &Firing<'_>,
    routine: &Routine,
) -> SqlResult<Option<Row>> {
    let (relation, trigger) = (firing.relation, firing.trigger);
    let role = routine.security_definer.then_some(routine.owner);
    let _settings = SettingOverrides::new(environment, routine)?;
    let mut inner = environment.for_routine(role);
    let mut transitions = Vec::new();
    for (name, rows, oid) in [
        (&trigger.old_table, &firing.old_rows, FIRST_TRANSITION),
        (&trigger.new_table, &firing.new_rows, FIRST_TRANSITION - 1),
    ] {
        if let Some(name) = name {
            transitions.push(transition(name, relation, oid, rows));
        }
    }
    inner.calls.enter_trigger(transitions);
    let by_row = trigger.kind & ROW != 0;
    let returns_row = by_row && trigger.kind & (BEFORE | INSTEAD) != 0;
    let signature = Signature {
        name: routine.name.clone(),
        frame: inner.calls.push_frame(format!("{}()", routine.name)),
        result: SqlType::new(oid::TRIGGER),
        fields: returns_row.then(|| fields_of(relation).into_iter().map(|field| field.1).collect()),
        returns_set: false,
        procedure: false,
        routine: routine.oid,
    };
    let schema = environment.catalog.schema(relation.schema);
    let text = |value: &str| Datum::text(value.to_owned());
    let arguments: Vec<Datum> = trigger.arguments.iter().map(|value| text(value)).collect();
    let count = i32::try_from(arguments.len()).unwrap_or(i32::MAX);
    let given = match arguments.is_empty() {
        true => Datum::Null,
        false => {
            let mut array = Array::from_elements(oid::TEXT, arguments);
            for dimension in &mut array.dimensions {
                dimension.lower = 0;
            }
            Datum::Array(Arc::new(array))
        }
    };
    let declared = vec![
        record_argument("old", relation, firing.old),
        record_argument("new", relation, firing.new),
        argument("tg_name", oid::NAME, text(&trigger.name)),
        argument("tg_when", oid::TEXT, text(trigger.timing())),
        argument("tg_level", oid::TEXT, text(if by_row { "ROW" } else { "STATEMENT" })),
        argument("tg_op", oid::TEXT, text(firing.event.word())),
        argument("tg_relid", oid::OID, Datum::Oid(relation.oid)),
        argument("tg_relname", oid::NAME, text(&relation.name)),
        argument("tg_table_name", oid::NAME, text(&relation.name)),
        argument("tg_table_schema", oid::NAME, text(schema.map_or("", |found| &found.name))),
        argument("tg_nargs", oid::INT4, Datum::Int4(count)),
        argument(
            "tg_argv",
            functions::type_catalog::array_type(&*environment.catalog, oid::TEXT),
            given,
        ),
    ];
    let compiled = compiled_routine(&inner, routine)?;
    let Body::Procedural(block) = &compiled.body else {
        return Err(refused("SQL functions cannot be called as triggers"));
    };
    let call = Call::for_block(inner, routine.volatility == 'v', block).sharing(&compiled.plans);
    let mut interpreter = Interpreter::for_trigger(&call, &signature, &compiled.scopes, declared);
    if ["tableoid", "TABLEOID"].iter().any(|name| routine.body.contains(name)) {
        interpreter.declare_table_oid(relation.oid);
    }
    let mut result = interpreter.run(block)?;

    Ok(match result.pop() {
        Some(Datum::Record(_)) if firing.event == Event::Delete => firing.old.cloned(),
        Some(Datum::Record(fields)) => {
            Some(row_of(relation, fields.iter().map(|field| field.1.clone()).collect()))
        }
        _ => None,
    })
}
