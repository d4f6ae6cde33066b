//! FROM: tables, derived tables, functions, joins.

use std::sync::Arc;

use catalog::{Generated, Relation, RelationKind};
use functions::CastContext;
use syntax::ast;
use types::{Datum, SqlResult, SqlType, oid, sqlstate};

use super::expressions::{constant, location_of};

use super::scope::{Boundary, Clause, Item, Level, ScopeColumn};
use super::select::BoundQuery;

use super::{Binder, error, unsupported};
use crate::expression::Expr;
use crate::logical::{Join, Logical, Table};
use crate::plan::JoinKind;
use crate::walk::{self, type_of};

/// What one item of FROM gives.
pub struct Source {
    pub input: Logical,
    pub items: Vec<Item>,
    pub columns: Vec<ScopeColumn>,
}

/// `ONLY t`: a partitioned table itself has no rows, and an inheritance parent is the first input.
pub fn without_partitions(input: &mut Logical) {
    if let Logical::SetOperation(operation) = input
        && let Some(partitions) = &mut operation.partitions
    {
        let own = usize::from(partitions.levels.is_empty());
        operation.inputs.truncate(own);
        partitions.ways.truncate(own);
    }
}

impl Binder<'_> {
    /// The FROM list: afterwards all its names are in scope.
    pub fn from_list(&mut self, list: &[ast::FromItem]) -> SqlResult<Logical> {
        let mut input: Option<Logical> = None;
        for item in list {
            self.lengthen()?;
            let source = self.in_clause(Clause::From, |binder| binder.from_item(item))?;
            self.check_names(&source.items)?;
            let level = self.level();
            level.items.extend(source.items);
            level.columns.extend(source.columns);
            input = Some(match input {
                None => source.input,
                Some(left) => Logical::Join(Box::new(Join {
                    kind: JoinKind::Inner,
                    left,
                    right: source.input,
                    on: Vec::new(),
                })),
            });
        }
        Ok(input.unwrap_or_else(Logical::one_row))
    }

    pub(super) fn check_names(&mut self, items: &[Item]) -> SqlResult<()> {
        for item in items {
            let level = self.level();
            if level.items.iter().any(|known| names_conflict(known, item)) {
                return Err(error(
                    sqlstate::DUPLICATE_ALIAS,
                    format!("table name \"{}\" specified more than once", item.name),
                    0,
                ));
            }
        }
        Ok(())
    }

    fn from_item(&mut self, item: &ast::FromItem) -> SqlResult<Source> {
        self.nested(|binder| match item {
            ast::FromItem::Table(table) => binder.table(table),
            ast::FromItem::Subquery(subquery) => binder.derived_table(subquery),
            ast::FromItem::Function(function) => binder.table_function(function),
            ast::FromItem::Join(join) => binder.join(join),
        })
        .inspect(|source| self.note_item(item, source))
    }

    /// Finds a relation or fails as PostgreSQL does.
    pub fn relation(&mut self, name: &ast::ObjectName) -> SqlResult<Arc<Relation>> {
        let location = name.location;
        if name.parts.len() == 3 {
            self.check_database(&name.parts, location)?;
        }
        self.check_schema_usage(name.schema(), location)?;
        let found = match self.catalog.relation(name.schema(), name.name()) {
            // A schema that does not exist has no relations: that is all a query is told.
            Err(failure) if failure.sqlstate() == sqlstate::INVALID_SCHEMA_NAME => None,
            found => found.map_err(|failure| failure.at(location))?,
        };
        found.ok_or_else(|| {
            let shown = match name.schema() {
                Some(schema) => format!("{schema}.{}", name.name()),
                None => name.name().to_owned(),
            };
            let failure = error(
                sqlstate::UNDEFINED_TABLE,
                format!("relation \"{shown}\" does not exist"),
                location,
            );
            if name.schema().is_some() || !self.coming_ctes.iter().any(|later| later == &shown) {
                return failure;
            }
            failure
                .detail(format!(
                    "There is a WITH item named \"{shown}\", but it cannot be referenced from \
                     this part of the query."
                ))
                .hint(
                    "Use WITH RECURSIVE, or re-order the WITH items to remove forward references.",
                )
        })
    }

    fn table(&mut self, table: &ast::TableReference) -> SqlResult<Source> {
        let not_sampled = |table: &ast::TableReference| match &table.sample {
            None => Ok(()),
            Some(_) => Err(unsupported(
                "TABLESAMPLE clause can only be applied to tables and materialized views",
                table.location,
            )),
        };
        let name = &table.relation.name;
        if name.schema().is_none()
            && let Some(source) = self.cte_reference(name.name(), table)?
        {
            not_sampled(table)?;
            let shown = table.alias.as_ref().map_or(name.name(), |alias| alias.name.as_str());
            self.row_locks.check_not_named(shown, "a WITH query")?;
            return Ok(source);
        }
        let relation = self.relation(name)?;
        let alias = table.alias.as_ref();
        let lock = self.relation_lock(&relation, alias)?;
        if let Some(view) = &relation.view
            && relation.kind == RelationKind::View
        {
            not_sampled(table)?;
            let query = self.view_query(&relation, view, lock)?;
            let mut source = self.named_query(query, alias, relation.name.as_str())?;
            self.expose_view(&relation, &source.columns);
            if view.security_barrier {
                source.input = Logical::Barrier { input: Box::new(source.input) };
            }
            for item in &mut source.items {
                item.row_type = relation.type_oid;
                item.schema = alias.is_none().then_some(relation.schema);
            }
            return Ok(source);
        }
        if relation.kind == RelationKind::Sequence {
            not_sampled(table)?;
            let query = self.sequence_query(&relation)?;
            return self.named_query(query, alias, relation.name.as_str());
        }
        self.reads_rows(&relation);
        let (mut input, mut item) = self.stored(relation.clone(), alias)?;
        if table.relation.only {
            without_partitions(&mut input);
        }
        if let Some((first, _)) = item.stored {
            input = self.visible(input, &relation, first)?;
            if let Some(lock) = lock {
                self.mark_locked(&mut input, (&relation, first), lock)?;
            }
        }
        if let Some(sample) = &table.sample {
            let kept = self.sampled(sample, &item.columns)?;
            input = input.filtered(vec![kept]);
        }
        input = self.computed(input, &relation, &mut item);
        Ok(Source { input, columns: item.columns.clone(), items: vec![item] })
    }

    /// Gives columns that are not stored a place of their own: where an outer join has no row, they are NULL like the others.
    fn computed(&mut self, input: Logical, relation: &Relation, item: &mut Item) -> Logical {
        let mut computed = Vec::new();
        for (column, shown) in relation.live_columns().zip(&mut item.columns) {
            if column.generated == Generated::Virtual {
                let id = self.columns.add(&column.name, crate::logical::column_type(column));
                let facts = &mut self.columns.facts[id];
                (facts.table, facts.attribute) = (relation.oid, column.number);
                computed.push((id, std::mem::replace(&mut shown.expr, self.columns.column(id))));
            }
        }
        input.projected(computed)
    }

    /// A stored or virtual relation with its columns under their names or aliases.
    pub fn stored(
        &mut self,
        relation: Arc<Relation>,
        alias: Option<&ast::Alias>,
    ) -> SqlResult<(Logical, Item)> {
        let first = self.columns.add_table(&relation);
        let mut columns = self.row_columns(&relation, first)?;
        let name = alias.map_or(relation.name.as_str(), |alias| alias.name.as_str()).to_owned();
        rename(&mut columns, alias, &name)?;
        let item = Item {
            name: name.clone(),
            schema: alias.is_none().then_some(relation.schema),
            hidden_name: alias.map(|_| relation.name.clone()),
            columns,
            row_type: relation.type_oid,
            stored: Some((first, relation.columns.len())),
            scalar: false,
            may_be_missing: false,
        };
        if relation.is_partitioned() || relation.has_children() {
            return Ok((self.read_partitions(&relation, &name, first)?, item));
        }
        let table = Table { relation, alias: name, first, filter: Vec::new(), guarded: false };
        Ok((Logical::Table(Box::new(table)), item))
    }

    /// Names a query's outputs as a relation of FROM.
    pub fn named_query(
        &mut self,
        query: BoundQuery,
        alias: Option<&ast::Alias>,
        default: &str,
    ) -> SqlResult<Source> {
        let (mut columns, mut copies) = (Vec::new(), Vec::new());
        let mut seen = std::collections::BTreeSet::new();
        for output in &query.outputs {
            let mut expr = self.columns.column(output.id);
            // A column that is listed twice is two columns: a grouping set may make one of them NULL.
            if !seen.insert(output.id) {
                let copy = self.columns.add(&output.name, crate::walk::type_of(&expr));
                copies.push((copy, std::mem::replace(&mut expr, self.columns.column(copy))));
            }
            columns.push(ScopeColumn { name: output.name.clone(), expr });
        }
        let name = alias.map_or(default, |alias| alias.name.as_str()).to_owned();
        rename(&mut columns, alias, &name)?;
        let item = Item {
            name,
            schema: None,
            hidden_name: None,
            columns: columns.clone(),
            row_type: 0,
            stored: None,
            scalar: false,
            may_be_missing: false,
        };
        Ok(Source { input: query.input.projected(copies), items: vec![item], columns })
    }

    fn derived_table(&mut self, subquery: &ast::FromSubquery) -> SqlResult<Source> {
        super::select::refuse_into(&subquery.query)?;
        let lock = self.row_lock(subquery.alias.as_ref().map(|alias| alias.name.as_str()))?;
        if !self.levels.is_empty() && !subquery.lateral {
            self.level().hidden = true;
        }
        let outer = self.levels.len();
        self.levels.push(Level::new(Boundary::Open));
        let bound = self.nested(|binder| binder.item_query(&subquery.query, lock));
        self.levels.truncate(outer);
        if outer > 0 {
            self.level().hidden = false;
        }
        let query = bound?;
        let default = "unnamed_subquery";
        let mut source = self.named_query(query, subquery.alias.as_ref(), default)?;
        if subquery.alias.is_none() {
            // Without an alias its columns are known, but nothing qualifies them.
            source.items.clear();
        }
        Ok(source)
    }

    fn join(&mut self, join: &ast::Join) -> SqlResult<Source> {
        // What is visible beside the join itself: earlier items of FROM, for LATERAL only.
        let (left_missing, right_missing) = match join.join_type {
            ast::JoinType::Left => (false, true),
            ast::JoinType::Right => (true, false),
            ast::JoinType::Full => (true, true),
            ast::JoinType::Inner | ast::JoinType::Cross => (false, false),
        };
        let mut left = self.join_side(&join.left, left_missing)?;
        let (items_before, columns_before, refused_before) = {
            let level = self.level();
            let before = (level.items.len(), level.columns.len(), level.not_lateral.len());
            if left_missing {
                level.not_lateral.extend(left.items.iter().map(|item| item.name.clone()));
            } else {
                level.items.extend(left.items.iter().cloned());
                level.columns.extend(left.columns.iter().cloned());
            }
            before
        };
        let right = self.join_side(&join.right, right_missing);
        {
            let level = self.level();
            level.items.truncate(items_before);
            level.columns.truncate(columns_before);
            level.not_lateral.truncate(refused_before);
        }
        let mut right = right?;
        for item in &right.items {
            if left.items.iter().any(|known| names_conflict(known, item)) {
                return Err(error(
                    sqlstate::DUPLICATE_ALIAS,
                    format!("table name \"{}\" specified more than once", item.name),
                    0,
                ));
            }
        }
        let kind = match join.join_type {
            ast::JoinType::Inner | ast::JoinType::Cross => JoinKind::Inner,
            ast::JoinType::Left => JoinKind::Left,
            ast::JoinType::Right => JoinKind::Right,
            ast::JoinType::Full => JoinKind::Full,
        };
        let mut on = Vec::new();
        let mut merged: Vec<ScopeColumn> = Vec::new();
        let natural: Vec<String>;
        let mut using_alias = None;
        let using: &[String] = match &join.constraint {
            ast::JoinConstraint::None => &[],
            ast::JoinConstraint::On(condition) => {
                on = self.join_condition(&left, &right, condition)?;
                &[]
            }
            ast::JoinConstraint::Using { columns, alias } => {
                using_alias = alias.clone();
                columns
            }
            ast::JoinConstraint::Natural => {
                natural = left
                    .columns
                    .iter()
                    .filter(|column| right.columns.iter().any(|other| other.name == column.name))
                    .map(|column| column.name.clone())
                    .collect();
                &natural
            }
        };
        for name in using {
            let a = self.using_column(&left.columns, name, "left")?;
            let b = self.using_column(&right.columns, name, "right")?;
            on.push(self.operator("=", Some(a.clone()), b.clone(), join.location)?);
            for side in [&a, &b] {
                self.reads_column(self.levels.len() - 1, side);
            }
            let expr = match kind {
                JoinKind::Right if type_of(&a).oid == type_of(&b).oid => b,
                JoinKind::Full => {
                    let (arguments, ty) = self.unify(vec![a, b], "JOIN/USING", &[join.location])?;
                    Expr::Coalesce { arguments, ty }
                }
                _ if type_of(&a).oid == type_of(&b).oid => a,
                _ => {
                    let (mut both, _) = self.unify(vec![a, b], "JOIN/USING", &[join.location])?;
                    both.remove(usize::from(kind == JoinKind::Right))
                }
            };
            merged.push(ScopeColumn { name: name.clone(), expr });
        }
        for (side, missing) in [(&mut left, left_missing), (&mut right, right_missing)] {
            if missing {
                self.mark_nullable(side);
            }
        }
        let mut items = left.items;
        items.extend(right.items);
        if let Some(alias) = using_alias {
            self.row_locks.check_not_named(&alias, "a join")?;
            if items.iter().any(|item| item.name == alias) {
                let message = format!("table name \"{alias}\" specified more than once");
                return Err(error(sqlstate::DUPLICATE_ALIAS, message, 0));
            }
            items.push(Item {
                name: alias,
                schema: None,
                hidden_name: None,
                columns: merged.clone(),
                row_type: 0,
                stored: None,
                scalar: false,
                may_be_missing: false,
            });
        }
        let mut columns = merged;
        let rest = left.columns.into_iter().chain(right.columns);
        columns.extend(rest.filter(|column| !using.contains(&column.name)));
        if let Some(alias) = &join.alias {
            self.row_locks.check_not_named(&alias.name, "a join")?;
            rename(&mut columns, Some(alias), &alias.name)?;
            let hidden: Vec<String> = items.iter().map(|item| item.name.clone()).collect();
            self.level().unreachable.extend(hidden);
            items = vec![Item {
                name: alias.name.clone(),
                schema: None,
                hidden_name: None,
                columns: columns.clone(),
                row_type: 0,
                stored: None,
                scalar: false,
                may_be_missing: false,
            }];
        }
        let node = Join { kind, left: left.input, right: right.input, on };
        Ok(Source { input: Logical::Join(Box::new(node)), items, columns })
    }

    /// Lets whole-row references tell a row of NULLs from a row that the outer join did not find.
    fn mark_nullable(&mut self, side: &mut Source) {
        let mut markers = Vec::new();
        for item in side.items.iter_mut().filter(|item| !item.may_be_missing) {
            item.may_be_missing = true;
            let table = item.stored.and_then(|(first, _)| {
                self.catalog.relation_by_oid(self.columns.facts[first].table)
            });
            if table.is_none_or(|table| table.is_virtual()) {
                let id = self.columns.add("*", SqlType::new(oid::BOOL));
                self.columns.unused_markers.insert(id);
                self.level().presence_markers.push((item.name.clone(), id));
                markers.push((id, constant(Datum::Bool(true), oid::BOOL)));
            }
        }
        side.input = std::mem::replace(&mut side.input, Logical::one_row()).projected(markers);
    }

    fn join_side(&mut self, side: &ast::FromItem, may_be_missing: bool) -> SqlResult<Source> {
        self.nullable_joins += usize::from(may_be_missing);
        let bound = self.from_item(side);
        self.nullable_joins -= usize::from(may_be_missing);
        bound
    }

    fn using_column(&self, columns: &[ScopeColumn], name: &str, side: &str) -> SqlResult<Expr> {
        let mut matches = columns.iter().filter(|column| column.name == name);
        match (matches.next(), matches.next()) {
            (Some(column), None) => Ok(column.expr.clone()),
            (Some(_), Some(_)) => Err(error(
                sqlstate::AMBIGUOUS_COLUMN,
                format!("common column name \"{name}\" appears more than once in {side} table"),
                0,
            )),
            _ => Err(error(
                sqlstate::UNDEFINED_COLUMN,
                format!(
                    "column \"{name}\" specified in USING clause does not exist in {side} table"
                ),
                0,
            )),
        }
    }

    fn join_condition(
        &mut self,
        left: &Source,
        right: &Source,
        condition: &ast::Expr,
    ) -> SqlResult<Vec<Expr>> {
        let level = self.level();
        let items = std::mem::replace(
            &mut level.items,
            left.items.iter().chain(&right.items).cloned().collect(),
        );
        let columns = std::mem::replace(
            &mut level.columns,
            left.columns.iter().chain(&right.columns).cloned().collect(),
        );
        let others: Vec<String> = items.iter().map(|item| item.name.clone()).collect();
        let unreachable = level.unreachable.len();
        level.unreachable.extend(others);
        let bound = self.in_clause(Clause::JoinCondition, |binder| {
            let bound = binder.expr(condition)?;
            binder.boolean(bound, "JOIN/ON", location_of(condition))
        });
        let level = self.level();
        level.unreachable.truncate(unreachable);
        level.items = items;
        level.columns = columns;
        let mut terms = Vec::new();
        walk::conjuncts(bound?, &mut terms);
        Ok(terms)
    }

    /// `*` or `t.*`.
    pub fn expand_star(&mut self, reference: &ast::ColumnRef) -> SqlResult<Vec<ScopeColumn>> {
        let location = reference.location;
        let top = self.levels.len().saturating_sub(1);
        let (level, columns) = match reference.fields.as_slice() {
            [] => {
                let level = self.level();
                if level.items.is_empty() && level.columns.is_empty() {
                    return Err(error(
                        sqlstate::SYNTAX_ERROR,
                        "SELECT * with no tables specified is not valid",
                        location,
                    ));
                }
                (top, level.columns.clone())
            }
            [.., name] => {
                let schema = match reference.fields.as_slice() {
                    [.., schema, _] => Some(schema.as_str()),
                    _ => None,
                };
                let Some((level, item)) = self.find_item(schema, name) else {
                    return match self.variable(&reference.fields) {
                        Some((row, _)) => self.all_fields(&row, location),
                        None => Err(self.missing_relation(name, location)),
                    };
                };
                (level, self.levels[level].items[item].columns.clone())
            }
        };
        self.note_star(location, &columns);
        Ok(columns
            .into_iter()
            .map(|column| ScopeColumn {
                expr: self.bring_in(level, column.expr, location),
                name: column.name,
            })
            .collect())
    }

    /// LIMIT and OFFSET are bigint.
    pub fn row_count(&mut self, expr: &ast::Expr, clause: Clause) -> SqlResult<Option<Expr>> {
        let location = location_of(expr);
        let references = self.level().references.len();
        let bound = self.in_clause(clause, |binder| binder.expr(expr))?;
        if self.level().references.len() > references {
            return Err(error(
                sqlstate::INVALID_COLUMN_REFERENCE,
                format!("argument of {} must not contain variables", clause.name()),
                location,
            ));
        }
        let source = type_of(&bound).oid;
        let ty = SqlType::new(oid::INT8);
        let bound =
            self.try_coerce(bound, ty, CastContext::Assignment, location)?.ok_or_else(|| {
                error(
                    sqlstate::DATATYPE_MISMATCH,
                    format!(
                        "argument of {} must be type bigint, not type {}",
                        clause.name(),
                        self.type_name(source)
                    ),
                    location,
                )
            })?;
        let is_null = matches!(&bound, Expr::Constant { value: Datum::Null, .. });
        Ok((!is_null).then_some(bound))
    }

    /// NULL of a type.
    pub fn null(&self, ty: SqlType) -> Expr {
        let mut null = constant(Datum::Null, ty.oid);
        if let Expr::Constant { ty: known, .. } = &mut null {
            *known = ty;
        }
        null
    }
}

pub(super) fn rename(
    columns: &mut [ScopeColumn],
    alias: Option<&ast::Alias>,
    name: &str,
) -> SqlResult<()> {
    let Some(alias) = alias else {
        return Ok(());
    };
    if alias.columns.len() > columns.len() {
        return Err(error(
            sqlstate::INVALID_COLUMN_REFERENCE,
            format!(
                "table \"{name}\" has {} columns available but {} columns specified",
                columns.len(),
                alias.columns.len()
            ),
            0,
        ));
    }
    for (column, new) in columns.iter_mut().zip(&alias.columns) {
        column.name.clone_from(new);
    }
    Ok(())
}

/// Tables of different schemas may share a name if neither has an alias.
fn names_conflict(one: &Item, other: &Item) -> bool {
    one.name == other.name
        && (one.schema == other.schema || one.schema.is_none() || other.schema.is_none())
}
