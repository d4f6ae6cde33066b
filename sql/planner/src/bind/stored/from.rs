//! Builds the stored form of FROM items, and of references to their columns.

use std::collections::HashMap;

use catalog::bound::Reference;
use catalog::bound::tree::{FromItem, Join, Node, ORDINALITY, Range, RangeColumn, Sample, Source};
use syntax::ast;
use types::{Oid, SqlResult, oid};

use super::expressions::{
    build_condition, build_expr, build_expr_as, build_optional, build_reference,
};
use super::notes::{ColumnNote, ItemNote, Origin, Provider};
use super::numbering::item_number;
use super::operators::resolve_operator;
use super::queries::build_query;
use super::{Builder, unstorable};
use crate::bind::coerce::composite_fields;
use crate::bind::column_names::figure_name;
use crate::bind::from::lookup_relation;

/// The state that the builder keeps for a FROM item, in addition to the item's [`Range`] (range
/// table entry). The builder needs it to build references to the item's columns.
#[derive(Default)]
pub(super) struct BuiltItem {
    range: usize,
    /// For each column of a join, the columns that it comes from.
    inputs: Vec<Vec<ColumnNote>>,
    /// For a join: the USING columns whose value is just a column of one join input. Maps the
    /// position of each such column in the join's output to that input column.
    substitutes: HashMap<usize, ColumnNote>,
    /// For a function in FROM: the composite type that it returns.
    composite: Oid,
    /// For a function in FROM: the field of the composite result that each column represents, if
    /// any. The entries have the same form as [`RangeColumn::field`].
    fields: Vec<Option<(usize, usize)>>,
}

fn note_for_item(builder: &Builder<'_>, item: &ast::FromItem) -> SqlResult<ItemNote> {
    builder.notes.item(item).cloned().ok_or_else(|| unstorable("this FROM item"))
}

/// Builds the stored form of a FROM item. `first_range` is the position in `builder.ranges` of the
/// first FROM item of the same query.
pub(super) fn build_from_item(
    builder: &mut Builder<'_>,
    item: &ast::FromItem,
    first_range: usize,
) -> SqlResult<FromItem> {
    limits::check();
    let note = note_for_item(builder, item)?;
    let (mut built, mut relation, mut lateral, mut implied_alias) =
        (BuiltItem::default(), 0, false, None);
    let (source, alias) = match item {
        ast::FromItem::Table(table) if note.is_cte => {
            (Source::Cte(table.relation.name.name().to_owned()), &table.alias)
        }
        ast::FromItem::Table(table) => {
            relation = lookup_relation(&mut builder.binder, &table.relation.name)?.oid;
            builder.references.insert(Reference::Relation(relation));
            let sample = builder.each(&table.sample, build_sample)?.pop();
            (Source::Table { only: table.relation.only, sample }, &table.alias)
        }
        ast::FromItem::Subquery(subquery) => {
            (lateral, implied_alias) = (subquery.lateral, Some("unnamed_subquery".to_owned()));
            (Source::Subquery(Box::new(build_query(builder, &subquery.query)?.0)), &subquery.alias)
        }
        ast::FromItem::Function(function) => {
            let (reads, siblings) = (builder.reads.len(), first_range..builder.ranges.len());
            let source = build_functions(builder, function, &mut built)?;
            lateral = function.lateral
                || builder.reads[reads..].iter().flatten().any(|range| siblings.contains(range));
            implied_alias = function.functions.first().map(|first| figure_name(&first.function).0);
            let table = builder.context.catalog.relation_of_row_type(built.composite);
            relation = table.map_or(0, |table| table.oid);
            (source, &function.alias)
        }
        ast::FromItem::Join(join) => {
            let sides = [
                build_from_item(builder, &join.left, first_range)?,
                build_from_item(builder, &join.right, first_range)?,
            ];
            (
                Source::Join(Box::new(build_join(builder, join, sides, &note, &mut built)?)),
                &join.alias,
            )
        }
    };
    let numbers: Vec<i16> = match builder.context.catalog.relation(relation) {
        Some(table) => {
            table.live_columns().map(|column| column.number).chain([ORDINALITY]).collect()
        }
        None if relation != 0 => return Err(unstorable("a transition table")),
        None => (1..ORDINALITY).take(note.columns.len()).collect(),
    };
    if numbers.len() < note.columns.len() {
        return Err(unstorable("a FROM item with so many columns"));
    }
    let columns = note.columns.into_iter().zip(numbers);
    let mut fields = std::mem::take(&mut built.fields).into_iter();
    let range = builder.ranges.len();
    builder.ranges.push(Range {
        alias: alias
            .as_ref()
            .map(|alias| alias.name.clone())
            .filter(|name| !name.is_empty())
            .or(implied_alias),
        relation,
        columns: columns
            .map(|(column, number)| RangeColumn {
                number,
                name: column.name,
                is_read: false,
                field: fields.next().flatten(),
            })
            .collect(),
        aliased_columns: alias.as_ref().map_or(0, |alias| alias.columns.len()),
        reads_whole_row: false,
    });
    builder.items.insert(item_number(item), BuiltItem { range, ..built });
    Ok(FromItem { range, lateral, source })
}

/// Adds the range table entry for the table that a statement modifies.
pub(super) fn target_range(
    builder: &mut Builder<'_>,
    number: u32,
    table: &catalog::Relation,
    alias: Option<String>,
) -> usize {
    let columns = table.live_columns().map(|column| RangeColumn {
        number: column.number,
        name: column.name.clone(),
        is_read: false,
        field: None,
    });
    let range = builder.ranges.len();
    builder.ranges.push(Range {
        alias,
        relation: table.oid,
        columns: columns.collect(),
        aliased_columns: 0,
        reads_whole_row: false,
    });
    builder.references.insert(Reference::Relation(table.oid));
    builder.items.insert(number, BuiltItem { range, ..BuiltItem::default() });
    range
}

fn build_sample(builder: &mut Builder<'_>, sample: &ast::TableSample) -> SqlResult<Sample> {
    let counts_rows = sample.method.name() == "system_rows";
    builder.depends_on_extension(counts_rows.then_some(functions::extensions::SYSTEM_ROWS));
    let amount = if counts_rows { oid::INT8 } else { oid::FLOAT4 };
    Ok(Sample {
        method: sample.method.name().to_owned(),
        arguments: builder
            .each(&sample.arguments, |builder, one| build_expr_as(builder, one, amount))?,
        seed: build_optional(builder, sample.repeatable.as_ref(), oid::FLOAT8)?,
    })
}

fn build_functions(
    builder: &mut Builder<'_>,
    item: &ast::FromFunction,
    built: &mut BuiltItem,
) -> SqlResult<Source> {
    let calls = builder.each(item.functions.iter().enumerate(), |builder, (call, one)| {
        let value = build_expr(builder, &one.function)?;
        let definitions = one.column_definitions.iter().chain(&item.column_definitions);
        let definitions = builder.each(definitions, |builder, definition| {
            let name =
                definition.type_name.as_ref().ok_or_else(|| unstorable("an untyped column"))?;
            if definition.collation.is_some() {
                return Err(unstorable("COLLATE in a column definition list"));
            }
            let ty = builder.binder.resolve_type(name)?;
            builder.depends_on_type(ty.oid);
            Ok((definition.name.clone(), ty.into()))
        })?;
        let result = functions::type_catalog::base_type(builder.context.catalog, value.ty.oid);
        if let Some(fields) = composite_fields(builder.binder.catalog, result) {
            built.composite = if item.functions.len() == 1 { result } else { 0 };
            built
                .fields
                .extend(fields.iter().map(|field| Some((call, builder.field(result, &field.0)))));
        } else {
            let function = match &one.function {
                ast::Expr::Function(written) => {
                    builder.notes.call(written.location, written.name.name())
                }
                _ => None,
            };
            let width = function.map_or(0, |function| function.columns.len());
            built.fields.extend(vec![None; width.max(definitions.len()).max(1)]);
        }
        // A function in FROM must be written in function-call syntax. `CAST(…)` counts as such
        // syntax, but a cast that has no effect has been dropped from the expression. If the
        // expression no longer looks like a call, wrap it in a cast again.
        let node = match value.node {
            node if catalog::bound::looks_like_call(&node) => node,
            node => Node::Cast {
                operand: Box::new(node),
                ty: value.ty.into(),
                by_function: false,
                implicit: false,
            },
        };
        Ok((node, definitions))
    })?;
    Ok(Source::Functions { calls, ordinality: item.with_ordinality })
}

fn build_join(
    builder: &mut Builder<'_>,
    join: &ast::Join,
    sides: [FromItem; 2],
    note: &ItemNote,
    built: &mut BuiltItem,
) -> SqlResult<Join> {
    let columns =
        [note_for_item(builder, &join.left)?.columns, note_for_item(builder, &join.right)?.columns];
    let position = |side: usize, name: &str| columns[side].iter().position(|one| one.name == name);
    let (mut on, mut using, mut using_alias) = (None, Vec::new(), None);
    match &join.constraint {
        ast::JoinConstraint::None => {}
        ast::JoinConstraint::On(condition) => on = Some(build_condition(builder, condition)?),
        ast::JoinConstraint::Using { columns, alias } => {
            using.extend(columns);
            using_alias.clone_from(alias);
        }
        ast::JoinConstraint::Natural => {
            using.extend(
                columns[0].iter().map(|one| &one.name).filter(|name| position(1, name).is_some()),
            );
        }
    }
    let rest = |side: usize| {
        let (columns, using) = (&columns[side], &using);
        (0..columns.len()).filter(move |at| !using.contains(&&columns[*at].name))
    };
    let positions = using.iter().map(|name| [position(0, name), position(1, name)]);
    let positions = positions
        .chain(rest(0).map(|at| [Some(at), None]))
        .chain(rest(1).map(|at| [None, Some(at)]));
    let mut inputs = Vec::new();
    for pair in positions {
        inputs.push([0, 1].map(|side| {
            pair[side].map_or(0, |at| builder.ranges[sides[side].range].columns[at].number)
        }));
        built
            .inputs
            .push((0..2).filter_map(|side| Some(columns[side][pair[side]?].clone())).collect());
    }
    let mut computes_columns = false;
    for (at, (merged, pair)) in note.columns.iter().zip(&built.inputs).take(using.len()).enumerate()
    {
        builder.each(pair, |builder, input| {
            build_reference(builder, &input.origin, &input.name, input.ty)
        })?;
        if let [left, right] = pair.as_slice() {
            // The tree has no node for the operator, but depends on it.
            resolve_operator(builder, (&[], "="), Some(left.ty.oid), right.ty.oid)?;
        }
        let is_computed = matches!(merged.origin, Origin::Column(Provider::Item(item), _) if item == join.location);
        if is_computed && join.alias.is_none() {
            let unconverted = pair.iter().find(|input| input.ty.is_like(merged.ty));
            match unconverted.filter(|_| join.join_type == ast::JoinType::Inner) {
                Some(input) => _ = built.substitutes.insert(at, input.clone()),
                None => computes_columns = true,
            }
        }
    }
    let keywords = match join.join_type {
        ast::JoinType::Inner if on.is_some() || !using.is_empty() => "JOIN",
        ast::JoinType::Inner | ast::JoinType::Cross => "CROSS JOIN",
        ast::JoinType::Left => "LEFT JOIN",
        ast::JoinType::Right => "RIGHT JOIN",
        ast::JoinType::Full => "FULL JOIN",
    };
    Ok(Join { keywords: keywords.to_owned(), sides, on, inputs, using_alias, computes_columns })
}

pub(super) fn read_range(builder: &mut Builder<'_>, item: u32) -> SqlResult<usize> {
    let range = builder.items.get(&item).ok_or_else(|| unstorable("this reference"))?.range;
    builder.reads.push(Some(range));
    Ok(range)
}

pub(super) fn build_item_column(
    builder: &mut Builder<'_>,
    item: u32,
    position: usize,
) -> SqlResult<Node> {
    limits::check();
    let range = read_range(builder, item)?;
    let built = &builder.items[&item];
    if let Some(input) = built.substitutes.get(&position).cloned() {
        return build_reference(builder, &input.origin, &input.name, input.ty);
    }
    let inputs = built.inputs.get(position).cloned();
    // If the referenced column belongs to a join and comes from a single column of a join input,
    // record that input column as read too. A USING column can come from two input columns, but
    // those were already recorded when the join was built.
    if let Some([input]) = inputs.as_deref() {
        build_reference(builder, &input.origin, &input.name, input.ty)?;
    }
    Ok(read_column(builder, range, position))
}

pub(super) fn read_column(builder: &mut Builder<'_>, range: usize, position: usize) -> Node {
    let Range { relation, columns, .. } = &mut builder.ranges[range];
    columns[position].is_read = true;
    builder.references.extend(columns[position].field.map(|(_, field)| Reference::Field(field)));
    let number = columns[position].number;
    if *relation != 0 && number != ORDINALITY {
        builder.references.insert(Reference::Column(*relation, number));
    }
    Node::Column { range, number }
}
