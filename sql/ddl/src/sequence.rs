//! CREATE and ALTER SEQUENCE, and the sequences behind serial and identity columns.

use catalog::pg_catalog::constraints::ORDER_LABEL;
use catalog::{AttributeNumber, Catalog, Column, Relation, RelationKind, Sequence};
use syntax::ast::{
    AlterSequence, CreateSequence, ObjectName, ObjectType, SecurityLabel, SequenceOption,
};
use types::{Oid, SqlResult, SqlType, oid, sqlstate};

use crate::context::{DdlContext, Rows, Scope};
use crate::descriptors::{is_identity, new_column, new_relation};
use crate::display::{self, dotted_name};
use crate::errors::{error, undefined_relation, unsupported};
use crate::lookup::{self, RelationOrIndex};
use crate::{RowWork, names, privileges, table, type_names};

/// The sequence options as written in the statement, before defaults are filled in.
#[derive(Default)]
struct ParsedOptions {
    type_oid: Option<Oid>,
    increment: Option<i64>,
    minimum: Option<Option<i64>>,
    maximum: Option<Option<i64>>,
    start: Option<i64>,
    restart: Option<Option<i64>>,
    cache: Option<i64>,
    cycle: Option<bool>,
    owned_by: Option<ObjectName>,
    name: Option<ObjectName>,
    logged: Option<bool>,
    order: Option<bool>,
}

fn invalid<T>(message: impl Into<String>) -> SqlResult<T> {
    Err(error(sqlstate::INVALID_PARAMETER_VALUE, message))
}

fn parse_bigint(text: &str) -> SqlResult<i64> {
    text.parse().map_err(|_| {
        error(
            sqlstate::NUMERIC_VALUE_OUT_OF_RANGE,
            format!("value \"{text}\" is out of range for type bigint"),
        )
    })
}

fn set_once<T>(slot: &mut Option<T>, value: T) -> SqlResult<()> {
    match slot.replace(value) {
        None => Ok(()),
        Some(_) => Err(error(sqlstate::SYNTAX_ERROR, "conflicting or redundant options")),
    }
}

/// The minimum and maximum of a sequence's data type.
fn type_range(type_oid: Oid) -> (i64, i64) {
    match type_oid {
        oid::INT2 => (i16::MIN.into(), i16::MAX.into()),
        oid::INT4 => (i32::MIN.into(), i32::MAX.into()),
        _ => (i64::MIN, i64::MAX),
    }
}

fn parse_options(
    scope: &Scope<'_>,
    options: &[SequenceOption],
    is_identity: bool,
) -> SqlResult<ParsedOptions> {
    let mut parsed = ParsedOptions::default();
    for option in options {
        match option {
            SequenceOption::As(type_name) => {
                let ty = type_names::resolve_type(scope, &mut type_name.clone())?.oid;
                if !matches!(ty, oid::INT2 | oid::INT4 | oid::INT8) {
                    let what = if is_identity { "identity column" } else { "sequence" };
                    return invalid(format!("{what} type must be smallint, integer, or bigint"));
                }
                set_once(&mut parsed.type_oid, ty)?;
            }
            SequenceOption::Increment(text) => {
                set_once(&mut parsed.increment, parse_bigint(text)?)?
            }
            SequenceOption::MinValue(text) => {
                set_once(&mut parsed.minimum, text.as_deref().map(parse_bigint).transpose()?)?;
            }
            SequenceOption::MaxValue(text) => {
                set_once(&mut parsed.maximum, text.as_deref().map(parse_bigint).transpose()?)?;
            }
            SequenceOption::Start(text) => set_once(&mut parsed.start, parse_bigint(text)?)?,
            SequenceOption::Restart(text) => {
                set_once(&mut parsed.restart, text.as_deref().map(parse_bigint).transpose()?)?;
            }
            SequenceOption::Cache(text) => set_once(&mut parsed.cache, parse_bigint(text)?)?,
            SequenceOption::Cycle(cycle) => set_once(&mut parsed.cycle, *cycle)?,
            SequenceOption::OwnedBy(name) => set_once(&mut parsed.owned_by, name.clone())?,
            SequenceOption::SequenceName(name) => set_once(&mut parsed.name, name.clone())?,
            SequenceOption::Logged(logged) => set_once(&mut parsed.logged, *logged)?,
            SequenceOption::Order(order) => set_once(&mut parsed.order, *order)?,
        }
    }
    Ok(parsed)
}

/// A new sequence's descriptor, not yet in the catalog.
fn build_sequence(
    scope: &Scope<'_>,
    schema: Oid,
    name: &str,
    owner: Oid,
    parsed: &ParsedOptions,
) -> SqlResult<Relation> {
    let mut sequence = Sequence {
        type_oid: oid::INT8,
        start: 0,
        increment: 1,
        minimum: 0,
        maximum: 0,
        cache: 1,
        cycle: false,
        owned_by: None,
        generation: 0,
    };
    apply_options(
        &mut sequence,
        parsed,
        true,
        &display::type_name(scope, parsed.type_oid.unwrap_or(oid::INT8)),
    )?;
    let oid = scope.allocate_oid_in(schema)?;
    if schema != catalog::TEMPORARY_SCHEMA {
        scope.environment().prepare_sequence(oid)?;
    }
    let column = |number, name: &str, type_oid| Column {
        not_null: true,
        ..new_column(number, name, SqlType::new(type_oid))
    };
    let mut relation = Relation {
        columns: vec![
            column(1, "last_value", oid::INT8),
            column(2, "log_cnt", oid::INT8),
            column(3, "is_called", oid::BOOL),
        ],
        sequence: Some(sequence),
        ..new_relation(oid, schema, name, owner, RelationKind::Sequence)
    };
    let default = scope.environment().evaluation().setting("quorate.default_sequence_order")?;
    relation.set_ordered(parsed.order.unwrap_or(default.as_deref() == Some("on")));
    Ok(relation)
}

/// Creates the sequence of a serial or identity column.
pub(crate) fn create_column_sequence(
    ddl: &mut DdlContext<'_>,
    table: &Relation,
    column: &str,
    number: AttributeNumber,
    type_oid: Oid,
    options: &[SequenceOption],
) -> SqlResult<Relation> {
    privileges::require_create_in(ddl.scope(), table.schema)?;
    let mut parsed = parse_options(ddl.scope(), options, true)?;
    parsed.type_oid.get_or_insert(type_oid);
    let name = match &parsed.name {
        Some(name) => {
            names::require_free(ddl.catalog(), table.schema, name.name())?;
            name.name().to_owned()
        }
        None => names::choose_relation_name(
            ddl.catalog(),
            table.schema,
            Some(table),
            &table.name,
            column,
            "seq",
            false,
        ),
    };
    let mut relation = build_sequence(ddl.scope(), table.schema, &name, table.owner, &parsed)?;
    if let Some(sequence) = &mut relation.sequence {
        sequence.owned_by = Some((table.oid, number));
    }
    relation.marks.unlogged = parsed.logged.map_or(table.marks.unlogged, |logged| !logged);
    ddl.put_relation(relation.clone());
    if let Some(next) = parsed.restart.flatten() {
        set_sequence_options(
            ddl,
            relation.oid,
            &[SequenceOption::Restart(Some(next.to_string()))],
        )?;
    }
    Ok(relation)
}

pub(crate) fn create_sequence(ddl: &mut DdlContext<'_>, create: &CreateSequence) -> SqlResult<()> {
    ddl.effects_mut().set_tag("CREATE SEQUENCE");
    let schema = lookup::relation_creation_schema(ddl.scope(), &create.name, create.persistence)?;
    let name = create.name.name();
    if create.if_not_exists && ddl.catalog().relation_name_taken(schema, name) {
        ddl.effects_mut().notice(
            sqlstate::DUPLICATE_TABLE,
            format!("relation \"{name}\" already exists, skipping"),
        );
        return Ok(());
    }
    names::require_free(ddl.catalog(), schema, name)?;
    let parsed = parse_options(ddl.scope(), &create.options, false)?;
    let mut relation = build_sequence(ddl.scope(), schema, name, ddl.role(), &parsed)?;
    relation.marks = table::persistence_marks(create.persistence);
    if let Some(owner) = &parsed.owned_by {
        set_owned_by(ddl.scope(), &mut relation, owner)?;
    }
    let oid = relation.oid;
    ddl.put_relation(relation);
    match parsed.restart.flatten() {
        Some(next) => {
            set_sequence_options(ddl, oid, &[SequenceOption::Restart(Some(next.to_string()))])
        }
        None => Ok(()),
    }
}

/// The sequences that belong to columns of the table.
pub(crate) fn owned_sequences(catalog: &Catalog, table: Oid) -> Vec<Oid> {
    let owned = catalog.relations_mentioning(table).filter_map(|relation| {
        (relation.sequence.as_ref()?.owned_by?.0 == table).then_some(relation.oid)
    });
    owned.collect()
}

fn set_owned_by(scope: &Scope<'_>, relation: &mut Relation, owner: &ObjectName) -> SqlResult<()> {
    let owned_by = if owner.parts.len() == 1 {
        if owner.name() != "none" {
            return Err(error(sqlstate::SYNTAX_ERROR, "invalid OWNED BY option")
                .hint("Specify OWNED BY table.column or OWNED BY NONE."));
        }
        None
    } else {
        let mut parts = owner.parts.clone();
        let column = parts.pop().unwrap_or_default();
        let table =
            lookup::resolve_relation(scope, &ObjectName { parts, location: owner.location })?;
        if matches!(table.kind, RelationKind::Sequence | RelationKind::MaterializedView) {
            return Err(error(
                sqlstate::WRONG_OBJECT_TYPE,
                format!("sequence cannot be owned by relation \"{}\"", table.name),
            ));
        }
        let wrong_state =
            |message: &str| Err(error(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
        if table.owner != relation.owner {
            return wrong_state("sequence must have same owner as table it is linked to");
        }
        if table.schema != relation.schema {
            return wrong_state("sequence must be in same schema as table it is linked to");
        }
        let column = table.column(&column).ok_or_else(|| {
            error(
                sqlstate::UNDEFINED_COLUMN,
                format!("column \"{column}\" of relation \"{}\" does not exist", table.name),
            )
        })?;
        Some((table.oid, column.number))
    };
    let Some(sequence) = &mut relation.sequence else {
        return Ok(());
    };
    if let Some((table, number)) = sequence.owned_by {
        let table = lookup::relation_by_oid(scope.catalog(), table)?;
        let is_identity = table.column_by_number(number).is_some_and(|column| {
            column.owned_sequence == Some(relation.oid) && is_identity(column)
        });
        if is_identity {
            return Err(unsupported("cannot change ownership of identity sequence").detail(
                format!("Sequence \"{}\" is linked to table \"{}\".", relation.name, table.name),
            ));
        }
    }
    sequence.owned_by = owned_by;
    Ok(())
}

pub(crate) fn alter_sequence(ddl: &mut DdlContext<'_>, alter: &AlterSequence) -> SqlResult<()> {
    ddl.effects_mut().set_tag("ALTER SEQUENCE");
    let relation = match lookup::find_relation_or_index(ddl.scope(), &alter.name)? {
        Some(RelationOrIndex::Relation(relation)) if relation.kind == RelationKind::Sequence => {
            relation
        }
        Some(_) => {
            return Err(error(
                sqlstate::WRONG_OBJECT_TYPE,
                format!("\"{}\" is not a sequence", alter.name.name()),
            ));
        }
        None if alter.if_exists => {
            ddl.effects_mut().notice(
                sqlstate::SUCCESSFUL_COMPLETION,
                format!("relation \"{}\" does not exist, skipping", dotted_name(&alter.name)),
            );
            return Ok(());
        }
        None => return Err(undefined_relation(&alter.name)),
    };
    privileges::require_relation_owner(ddl.scope(), &relation)?;
    set_sequence_options(ddl, relation.oid, &alter.options)
}

/// `SECURITY LABEL FOR quorate`, which is how pg_dump restores the option ORDER.
pub(crate) fn set_label(ddl: &mut DdlContext<'_>, label: &SecurityLabel) -> SqlResult<()> {
    let text = label.label.as_deref();
    if label.object_type != ObjectType::Sequence || text.is_some_and(|text| text != ORDER_LABEL.1) {
        return invalid("the only label of provider \"quorate\" is 'ordered', on a sequence");
    }
    let name = lookup::referenced_name(&label.object)?;
    let (location, options) = (name.location, vec![SequenceOption::Order(text.is_some())]);
    alter_sequence(ddl, &AlterSequence { name, if_exists: false, options, location })?;
    ddl.effects_mut().set_tag("SECURITY LABEL");
    Ok(())
}

/// Applies `options`, as given in ALTER SEQUENCE, to an existing sequence.
pub(crate) fn set_sequence_options(
    ddl: &mut DdlContext<'_>,
    sequence: Oid,
    options: &[SequenceOption],
) -> SqlResult<()> {
    let mut relation = (*lookup::relation_by_oid(ddl.catalog(), sequence)?).clone();
    let parsed = parse_options(ddl.scope(), options, false)?;
    if let Some(owner) = &parsed.owned_by {
        set_owned_by(ddl.scope(), &mut relation, owner)?;
    }
    relation.marks.unlogged = parsed.logged.map_or(relation.marks.unlogged, |logged| !logged);
    if let Some(order) = parsed.order {
        relation.set_ordered(order);
    }
    let Some(descriptor) = &mut relation.sequence else {
        return Ok(());
    };
    let type_name = display::type_name(ddl.scope(), parsed.type_oid.unwrap_or(descriptor.type_oid));
    apply_options(descriptor, &parsed, false, &type_name)?;
    if let Some(restart) = parsed.restart {
        let next = restart.unwrap_or(descriptor.start);
        check_sequence_value(descriptor, next)?;
        ddl.effects_mut().schedule(RowWork::SetSequence { sequence, next });
    }
    descriptor.generation += 1;
    ddl.put_relation(relation);
    ddl.effects_mut().record_schema_change(sequence, Rows::Unaffected);
    Ok(())
}

/// Fails unless the value at which a sequence continues is within its bounds.
pub fn check_sequence_value(descriptor: &Sequence, next: i64) -> SqlResult<()> {
    if next < descriptor.minimum {
        return invalid(format!(
            "RESTART value ({next}) cannot be less than MINVALUE ({})",
            descriptor.minimum
        ));
    }
    if next > descriptor.maximum {
        return invalid(format!(
            "RESTART value ({next}) cannot be greater than MAXVALUE ({})",
            descriptor.maximum
        ));
    }
    Ok(())
}

fn apply_options(
    sequence: &mut Sequence,
    parsed: &ParsedOptions,
    is_new: bool,
    type_name: &str,
) -> SqlResult<()> {
    let old_range = type_range(sequence.type_oid);
    if let Some(ty) = parsed.type_oid {
        sequence.type_oid = ty;
    }
    let (low, high) = type_range(sequence.type_oid);
    let retyped = parsed.type_oid.is_some() && !is_new;
    if let Some(increment) = parsed.increment {
        sequence.increment = increment;
    }
    if sequence.increment == 0 {
        return invalid("INCREMENT must not be zero");
    }
    let ascending = sequence.increment > 0;
    let keeps_maximum = !(is_new || retyped && sequence.maximum == old_range.1);
    match parsed.maximum {
        Some(Some(maximum)) => sequence.maximum = maximum,
        None if keeps_maximum => {}
        None if retyped => sequence.maximum = high,
        _ => sequence.maximum = if ascending { high } else { -1 },
    }
    if sequence.maximum < low || sequence.maximum > high {
        return invalid(format!(
            "MAXVALUE ({}) is out of range for sequence data type {type_name}",
            sequence.maximum
        ));
    }
    let keeps_minimum = !(is_new || retyped && sequence.minimum == old_range.0);
    match parsed.minimum {
        Some(Some(minimum)) => sequence.minimum = minimum,
        None if keeps_minimum => {}
        None if retyped => sequence.minimum = low,
        _ => sequence.minimum = if ascending { 1 } else { low },
    }
    if sequence.minimum < low || sequence.minimum > high {
        return invalid(format!(
            "MINVALUE ({}) is out of range for sequence data type {type_name}",
            sequence.minimum
        ));
    }
    if sequence.minimum >= sequence.maximum {
        return invalid(format!(
            "MINVALUE ({}) must be less than MAXVALUE ({})",
            sequence.minimum, sequence.maximum
        ));
    }
    match parsed.start {
        Some(start) => sequence.start = start,
        None if is_new => {
            sequence.start = if ascending { sequence.minimum } else { sequence.maximum };
        }
        None => {}
    }
    if sequence.start < sequence.minimum {
        return invalid(format!(
            "START value ({}) cannot be less than MINVALUE ({})",
            sequence.start, sequence.minimum
        ));
    }
    if sequence.start > sequence.maximum {
        return invalid(format!(
            "START value ({}) cannot be greater than MAXVALUE ({})",
            sequence.start, sequence.maximum
        ));
    }
    if let Some(cache) = parsed.cache {
        if cache <= 0 {
            return invalid(format!("CACHE ({cache}) must be greater than zero"));
        }
        sequence.cache = cache;
    }
    if let Some(cycle) = parsed.cycle {
        sequence.cycle = cycle;
    }
    Ok(())
}
