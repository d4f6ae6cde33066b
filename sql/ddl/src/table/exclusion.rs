//! Exclusion constraints, which forbid two rows for which all listed operators return true.

use catalog::{
    Constraint, ConstraintKind, Exclusion, Index, IndexColumn, IndexKey, IndexState, Relation,
};
use syntax::ast::{self, ExcludeConstraint};
use types::{Oid, SqlResult, oid, sqlstate};

use crate::context::{DdlContext, Scope};
use crate::errors::{error, unsupported};
use crate::option_values::option_text;
use crate::stored::expressions;
use crate::table::constraints::{self, MAXIMUM_INDEX_COLUMNS};
use crate::{RowWork, display, index, names};

/// One `column WITH operator` element of an exclusion constraint.
struct Element {
    column: IndexColumn,
    name: String,
    operator: String,
}

pub(crate) fn add_exclusion(
    ddl: &mut DdlContext<'_>,
    table: &mut Relation,
    constraint: &ast::Constraint,
    exclude: &ExcludeConstraint,
    is_new: bool,
) -> SqlResult<()> {
    require_unpartitioned(table).map_err(|failure| failure.at(constraint.location))?;
    let include = constraints::resolve_key_columns(
        table,
        &exclude.including,
        "include",
        constraint.location,
    )?;
    if exclude.elements.len() + include.len() > MAXIMUM_INDEX_COLUMNS {
        return Err(constraints::too_many_index_columns());
    }
    let method = exclude.method.as_deref().unwrap_or("btree");
    let mut elements = Vec::with_capacity(exclude.elements.len());
    for (element, operator) in &exclude.elements {
        limits::check();
        if let ast::Expr::ColumnRef(reference) = &element.expr
            && let [name] = reference.fields.as_slice()
            && table.column(name).is_none()
        {
            let message = format!("column \"{name}\" named in key does not exist");
            return Err(error(sqlstate::UNDEFINED_COLUMN, message));
        }
        let (column, name) =
            index::resolve_key_column(ddl.scope(), table, "btree", element, false)?;
        let operator = operator.name().to_owned();
        require_exclusion_operator(ddl.scope(), table, method, &column, &operator)?;
        elements.push(Element { column, name, operator });
    }
    let bind = |predicate| expressions::bind_index_predicate(ddl.scope(), table, predicate);
    let predicate = exclude.predicate.as_ref().map(bind).transpose()?;
    let names: Vec<String> = elements.iter().map(|element| element.name.clone()).collect();
    let name = match &constraint.name {
        Some(name) if names::is_taken(ddl.catalog(), table.schema, Some(table), name) => {
            let message = format!("relation \"{name}\" already exists");
            return Err(error(sqlstate::DUPLICATE_TABLE, message));
        }
        Some(name) => name.clone(),
        None => {
            let second = names::join_column_names(&[&names[..], &exclude.including].concat());
            let (schema, first) = (table.schema, table.name.clone());
            names::choose_relation_name(
                ddl.catalog(),
                schema,
                Some(table),
                &first,
                &second,
                "excl",
                true,
            )
        }
    };
    // Put the columns that the constraint compares with `=` first in the index, so that rows that
    // could conflict are adjacent.
    let (equal, others): (Vec<usize>, Vec<usize>) =
        (0..elements.len()).partition(|place| elements[*place].operator == "=");
    let order: Vec<usize> = equal.into_iter().chain(others).collect();
    let place_of = |element: usize| order.iter().position(|place| *place == element);
    let placed = elements.iter().enumerate().map(|(number, element)| {
        (place_of(number).unwrap_or_default() as u16, element.operator.clone())
    });
    let placed = placed.collect();
    let index = Index {
        oid: ddl.allocate_oid_in(table.schema)?,
        name: name.clone(),
        number: 0,
        columns: order.iter().map(|place| elements[*place].column.clone()).collect(),
        include,
        unique: false,
        nulls_not_distinct: false,
        primary: false,
        predicate,
        state: IndexState::Valid,
        method: method.to_owned(),
        comment: None,
        options: option_text(&exclude.options),
    };
    let index = constraints::add_index(ddl, table, index, is_new)?;
    let oid = ddl.allocate_oid_in(table.schema)?;
    table.constraints.push(Constraint {
        oid,
        name,
        kind: ConstraintKind::Exclude(Exclusion { index, elements: placed }),
        validated: true,
        deferrable: constraint.deferrable,
        initially_deferred: constraint.initially_deferred,
        comment: None,
    });
    if !is_new {
        ddl.effects_mut()
            .schedule(RowWork::ValidateExclusion { table: table.oid, constraint: oid });
    }
    Ok(())
}

fn require_exclusion_operator(
    scope: &Scope<'_>,
    table: &Relation,
    method: &str,
    column: &IndexColumn,
    operator: &str,
) -> SqlResult<()> {
    let type_oid = match &column.key {
        IndexKey::Column(number) => {
            table.column_by_number(*number).map_or(0, |column| column.type_oid)
        }
        IndexKey::Expression { type_oid, .. } => *type_oid,
    };
    match method {
        "btree" | "hash" | "gist" | "spgist" => {}
        "gin" | "brin" | "bloom" | "ivfflat" | "hnsw" => {
            let message =
                format!("access method \"{method}\" does not support exclusion constraints");
            return Err(unsupported(message));
        }
        _ => {
            let message = format!("access method \"{method}\" does not exist");
            return Err(error(sqlstate::UNDEFINED_OBJECT, message));
        }
    }
    let resolved = functions::resolve_operator(scope.catalog(), operator, Some(type_oid), type_oid)
        .map_err(|failure| {
            let mut failure = failure.located(0);
            failure.fields_mut().location = None;
            failure
        })?;
    let definition = resolved.definition;
    let shown = || {
        let side = |ty: Oid| display::type_name(scope, ty);
        format!("{operator}({},{})", side(definition.left), side(definition.right))
    };
    if resolved.result.oid != oid::BOOL || !is_commutative(operator) {
        let message = format!("operator {} is not commutative", shown());
        return Err(error(sqlstate::WRONG_OBJECT_TYPE, message)
            .detail("Only commutative operators can be used in exclusion constraints."));
    }
    if matches!(method, "btree" | "hash") && operator != "=" {
        let family = match functions::type_catalog::base_type(scope.catalog(), type_oid) {
            base if types::builtin::range_of(base).is_some() => "range_ops".to_owned(),
            base => format!("{}_ops", display::type_name(scope, base)),
        };
        let message =
            format!("operator {} is not a member of operator family \"{family}\"", shown());
        return Err(error(sqlstate::WRONG_OBJECT_TYPE, message).detail(
            "The exclusion operator must be related to the index operator class for the \
             constraint.",
        ));
    }
    Ok(())
}

pub(crate) fn require_unpartitioned(table: &Relation) -> SqlResult<()> {
    match table.is_partitioned() {
        true => Err(unsupported("exclusion constraints are not supported on partitioned tables")),
        false => Ok(()),
    }
}

/// Whether `a op b` always equals `b op a`.
fn is_commutative(operator: &str) -> bool {
    matches!(operator, "=" | "<>" | "&&" | "-|-")
}
