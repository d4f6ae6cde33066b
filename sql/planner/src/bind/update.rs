//! UPDATE and DELETE.

use std::sync::Arc;

use catalog::row_security::PolicyCommand;
use catalog::{Relation, RelationKind};
use syntax::ast;
use types::{SqlError, SqlResult, SqlType, oid, sqlstate};

use super::expressions::{constant, location_of};
use super::from::without_partitions;

use super::row_security::Writing;
use super::scope::{Boundary, Clause, Level};
use super::view_writes::{ViewWrite, WritableView, fires_instead};
use super::{Binder, WrittenRow, deltas, error, unsupported};
use crate::expression::{AssignmentTarget, ElementAssignment, Expr, Subscript, SubscriptBounds};
use crate::logical::{BoundDelete, BoundUpdate, ColumnId, Join, Logical};
use crate::plan::{Access, JoinKind};
use crate::walk::{self, type_of};

impl Binder<'_> {
    /// The target in scope, and the other tables joined to it. Gives the first column of the table's row.
    fn write_source(
        &mut self,
        relation: &Arc<Relation>,
        through: Option<&WritableView>,
        alias: Option<&String>,
        only: bool,
        from: &[ast::FromItem],
    ) -> SqlResult<(Logical, ColumnId)> {
        let base = through.map_or(relation, |through| &through.base);
        let alias = alias.map(|name| ast::Alias { name: name.clone(), columns: Vec::new() });
        let (mut input, mut item) = match base.kind {
            RelationKind::View => {
                self.acting_for(through, |binder| binder.rows_of_view(base, alias.as_ref()))?
            }
            _ => self.stored(base.clone(), alias.as_ref())?,
        };
        let first = item.stored.map_or(0, |stored| stored.0);
        self.written_row.begins_at(first, base);
        if let Logical::SetOperation(operation) = &mut input
            && let Some(partitions) = &mut operation.partitions
        {
            partitions.is_target = true;
        }
        if through.map_or(only, |through| through.only) {
            without_partitions(&mut input);
        }
        if let Some(through) = through {
            let row = self.view_row(through, first)?;
            input = row.shown_rows(input);
            self.expose_view(relation, &row.columns);
            let name = alias.as_ref().map_or(&relation.name, |alias| &alias.name).clone();
            item = self.view_item(relation, &row, name);
            if alias.is_some() {
                item.schema = None;
                item.hidden_name = Some(relation.name.clone());
            }
        }
        let level = self.level();
        level.columns.extend(item.columns.iter().cloned());
        level.items.push(item);
        if from.is_empty() {
            return Ok((input, first));
        }
        let others = self.from_list(from)?;
        let join = Join { kind: JoinKind::Inner, left: input, right: others, on: Vec::new() };
        Ok((Logical::Join(Box::new(join)), first))
    }

    pub fn update(&mut self, update: &ast::Update) -> SqlResult<BoundUpdate> {
        let relation = self.writable(&update.table.name, "update")?;
        self.levels.push(Level::new(Boundary::Open));
        let bound = self.update_inner(relation, update);
        self.levels.pop();
        bound
    }

    fn update_inner(
        &mut self,
        named: Arc<Relation>,
        update: &ast::Update,
    ) -> SqlResult<BoundUpdate> {
        let through = match named.kind {
            RelationKind::View if !fires_instead(&named, ViewWrite::Update) => {
                Some(self.writable_view(&named, ViewWrite::Update)?)
            }
            _ => None,
        };
        let relation = through.as_ref().map_or(&named, |through| &through.base).clone();
        self.uses(&named, Access::Update);
        self.may_read(&named);
        self.written_row = WrittenRow::default();
        let (mut input, old) = self.write_source(
            &named,
            through.as_ref(),
            update.alias.as_ref(),
            update.table.only,
            &update.from,
        )?;
        if let Some(filter) = &update.filter {
            let conditions = match filter {
                ast::Expr::CurrentOf { cursor, .. } => {
                    vec![self.current_of(cursor, &named, update.alias.as_ref())?]
                }
                filter => self.condition(filter, Clause::Where, "WHERE")?,
            };
            input = input.filtered(conditions);
        }
        let assignments = self.assignments(&named, through.as_ref(), &update.assignments, old)?;
        let new = self.columns.add_table(&relation);
        self.written_row.begins_at(new, &relation);
        self.shadow(old, new, relation.columns.len());
        let returning = self.returning(&named, update.returning.as_ref())?;
        let view_checks = match &through {
            Some(through) => self.view_row(through, new)?.checks(&relation, new),
            None => Vec::new(),
        };
        let reads = self.reads_target(through.as_ref(), old)?;
        let policy_checks = self.acting_for(through.as_ref(), |binder| {
            binder.touchable(&mut input, (&relation, old), reads, Some(PolicyCommand::Update))?;
            binder.policy_checks(&relation, new, reads, Writing::Update)
        })?;
        let target = self.target(&relation)?;
        let mut bound = BoundUpdate {
            target,
            input,
            old,
            new,
            assignments,
            returning,
            view_checks,
            policy_checks,
            additions: Vec::new(),
        };
        if through.is_none() && !relation.is_partitioned() {
            bound.additions = deltas::additions(&mut bound);
        }
        Ok(bound)
    }

    /// From here on the table's columns mean the new row.
    pub fn shadow(&mut self, old: ColumnId, new: ColumnId, count: usize) {
        let renew = |expr: &mut Expr| {
            walk::replace(expr, &mut |part| match part {
                Expr::Column { index, ty }
                    if *index >= old && *index < crate::logical::system_columns(old, count).end =>
                {
                    Some(Expr::Column { index: *index - old + new, ty: *ty })
                }
                _ => None,
            });
        };
        let level = self.level();
        level.columns.iter_mut().for_each(|column| renew(&mut column.expr));
        level.view_columns.iter_mut().for_each(|column| renew(&mut column.0));
        for item in &mut level.items {
            if item.stored == Some((old, count)) {
                item.stored = Some((new, count));
            }
            item.columns.iter_mut().for_each(|column| renew(&mut column.expr));
        }
    }

    /// As [`Binder::part`]; a field that is not there is wrong where the target begins.
    pub fn part_of_target(
        &mut self,
        base: Expr,
        ty: SqlType,
        (steps, place): (&[ast::IndirectionStep], u32),
        value: Expr,
        (column, location): (&str, u32),
    ) -> SqlResult<Expr> {
        self.part(base, ty, steps, value, column, location).map_err(|mut failure| {
            if failure.sqlstate() == sqlstate::UNDEFINED_COLUMN {
                failure.fields_mut().location = (place > 0).then_some(place);
            }
            failure
        })
    }

    /// `a[1] = v`, `a.b = v`: the whole column's new value.
    fn part(
        &mut self,
        base: Expr,
        ty: SqlType,
        steps: &[ast::IndirectionStep],
        value: Expr,
        column: &str,
        location: u32,
    ) -> SqlResult<Expr> {
        self.lengthen()?;
        let Some(first) = steps.first() else {
            return self.assign(value, ty, column, location);
        };
        let container = self.under_domains(ty);
        if container.oid != ty.oid {
            // Of several assignments to one column, only the final result has to satisfy the domain.
            let base =
                if let Expr::DomainCheck(earlier) = &base { earlier.operand.clone() } else { base };
            let changed = self.part(base, container, steps, value, column, location)?;
            return self.assign(changed, ty, column, location);
        }
        if let ast::IndirectionStep::Field { name, location: at } = first {
            let Some(fields) = self.composite_fields(ty.oid) else {
                return Err(error(
                    sqlstate::DATATYPE_MISMATCH,
                    format!(
                        "cannot assign to field \"{name}\" of column \"{column}\" because its type \
                         {} is not a composite type",
                        self.type_name(ty.oid)
                    ),
                    *at,
                ));
            };
            let Some(index) = fields.iter().position(|field| field.0 == *name) else {
                return Err(error(
                    sqlstate::UNDEFINED_COLUMN,
                    format!(
                        "cannot assign to field \"{name}\" of column \"{column}\" because there is \
                         no such column in data type {}",
                        self.type_name(ty.oid)
                    ),
                    *at,
                ));
            };
            let inner = Expr::Field { operand: Box::new(base.clone()), index, ty: fields[index].1 };
            let value = self.part(inner, fields[index].1, &steps[1..], value, column, location)?;
            let target = AssignmentTarget::Field {
                index,
                types: fields.iter().map(|field| field.1.oid).collect(),
            };
            return Ok(Expr::Assign(Box::new(ElementAssignment { base, target, value, ty })));
        }
        if let (oid::HSTORE, [ast::IndirectionStep::Index(key)]) = (ty.oid, steps) {
            let (key, text) = (self.expr(key)?, SqlType::new(oid::TEXT));
            let arguments = vec![
                base,
                self.assign(key, text, column, location)?,
                self.assign(value, text, column, location)?,
            ];
            return self.call_by_name("hstore_assign", arguments, location);
        }
        if ty.oid == oid::JSONB {
            return self.json_part(base, ty, steps, value, column, location);
        }
        let element = self.element_of(ty.oid);
        if element == 0 {
            return Err(error(
                sqlstate::DATATYPE_MISMATCH,
                format!(
                    "cannot subscript type {} because it does not support subscripting",
                    self.type_name(ty.oid)
                ),
                location,
            ));
        }
        let mut subscripts = Vec::new();
        let mut slice = false;
        for step in steps {
            match step {
                ast::IndirectionStep::Index(index) => {
                    subscripts.push(SubscriptBounds::Index(self.subscript(index)?));
                }
                ast::IndirectionStep::Slice { lower, upper } => {
                    slice = true;
                    let lower = lower.as_ref().map(|bound| self.subscript(bound)).transpose()?;
                    let upper = upper.as_ref().map(|bound| self.subscript(bound)).transpose()?;
                    subscripts.push(SubscriptBounds::Slice { lower, upper });
                }
                ast::IndirectionStep::Field { .. } => break,
                ast::IndirectionStep::Star { location } => {
                    return Err(unsupported(
                        "row expansion via \"*\" is not supported here",
                        *location,
                    ));
                }
            }
        }
        super::assignments::check_dimensions(subscripts.len())?;
        let wanted = SqlType::with_modifier(if slice { ty.oid } else { element }, ty.modifier);
        let value = match &steps[subscripts.len()..] {
            [] => self.assign(value, wanted, column, location)?,
            rest => {
                let old =
                    Subscript { operand: base.clone(), subscripts: subscripts.clone(), ty: wanted };
                self.part(Expr::Subscript(Box::new(old)), wanted, rest, value, column, location)?
            }
        };
        let target = AssignmentTarget::Subscripts { element, subscripts };
        Ok(Expr::Assign(Box::new(ElementAssignment { base, target, value, ty })))
    }

    /// `d['a'][1] = v`; what does not exist yet is made, an array if the first subscript is a number.
    fn json_part(
        &mut self,
        base: Expr,
        ty: SqlType,
        steps: &[ast::IndirectionStep],
        value: Expr,
        column: &str,
        location: u32,
    ) -> SqlResult<Expr> {
        let mut subscripts = Vec::with_capacity(steps.len());
        let mut is_array = false;
        for step in steps {
            let ast::IndirectionStep::Index(index) = step else {
                return Err(error(
                    sqlstate::DATATYPE_MISMATCH,
                    "jsonb subscript does not support slices",
                    location,
                ));
            };
            let at = location_of(index);
            let bound = self.expr(index)?;
            let bound = self.settle(bound, at)?;
            let wanted = match type_of(&bound).oid {
                oid::INT2 | oid::INT4 => oid::INT4,
                _ => oid::TEXT,
            };
            let source = self.type_name(type_of(&bound).oid);
            let context = functions::CastContext::Implicit;
            let bound =
                self.try_coerce(bound, SqlType::new(wanted), context, at)?.ok_or_else(|| {
                    error(
                        sqlstate::DATATYPE_MISMATCH,
                        format!("subscript type {source} is not supported"),
                        at,
                    )
                    .hint("jsonb subscript must be coercible to either integer or text.")
                })?;
            is_array |= subscripts.is_empty() && wanted == oid::INT4;
            subscripts.push(SubscriptBounds::Index(bound));
        }
        let value = self.assign(value, ty, column, location)?;
        let empty = types::Datum::text(if is_array { "[]" } else { "{}" });
        let empty = Expr::Constant { value: empty, ty: SqlType::new(oid::UNKNOWN) };
        let empty = self.coerce(empty, oid::JSONB, location)?;
        let base = Expr::Coalesce { arguments: vec![base, empty], ty };
        let target = AssignmentTarget::Subscripts { element: oid::JSONB, subscripts };
        Ok(Expr::Assign(Box::new(ElementAssignment { base, target, value, ty })))
    }

    /// `WHERE CURRENT OF`: the key of the row is what the session says when the statement runs.
    fn current_of(
        &mut self,
        cursor: &str,
        relation: &Relation,
        alias: Option<&String>,
    ) -> SqlResult<Expr> {
        if relation.kind != RelationKind::Table {
            let message = "WHERE CURRENT OF on a view is not implemented";
            return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message));
        }
        let fields = vec![alias.unwrap_or(&relation.name).clone(), "ctid".to_owned()];
        let key = self.column_ref(&ast::ColumnRef { fields, star: false, location: 0 })?;
        // In a function the name may be that of a variable with the cursor's name in it.
        let name = match self.variable(&[cursor.to_owned()]) {
            Some((variable, _)) if type_of(&variable).oid == oid::REFCURSOR => {
                self.relabel(variable, SqlType::new(oid::TEXT), 0)
            }
            _ => constant(types::Datum::text(cursor), oid::TEXT),
        };
        let table = constant(types::Datum::Oid(relation.oid), oid::OID);
        self.routine_schema = Some("sys".to_owned());
        let current = self.call_by_name("current_row", vec![name, table], 0)?;
        let current = self.relabel(current, SqlType::new(oid::TID), 0);
        self.operator("=", Some(key), current, 0)
    }

    pub fn delete(&mut self, delete: &ast::Delete) -> SqlResult<BoundDelete> {
        let relation = self.writable(&delete.table.name, "delete from")?;
        self.levels.push(Level::new(Boundary::Open));
        let bound = self.delete_inner(relation, delete);
        self.levels.pop();
        bound
    }

    fn delete_inner(
        &mut self,
        named: Arc<Relation>,
        delete: &ast::Delete,
    ) -> SqlResult<BoundDelete> {
        let through = match named.kind {
            RelationKind::View if !fires_instead(&named, ViewWrite::Delete) => {
                Some(self.writable_view(&named, ViewWrite::Delete)?)
            }
            _ => None,
        };
        let relation = through.as_ref().map_or(&named, |through| &through.base).clone();
        self.uses(&named, Access::Delete);
        if delete.filter.is_some() || !delete.using.is_empty() {
            self.may_read(&named);
        }
        self.written_row = WrittenRow::default();
        let (mut input, old) = self.write_source(
            &named,
            through.as_ref(),
            delete.alias.as_ref(),
            delete.table.only,
            &delete.using,
        )?;
        if let Some(filter) = &delete.filter {
            let conditions = match filter {
                ast::Expr::CurrentOf { cursor, .. } => {
                    vec![self.current_of(cursor, &named, delete.alias.as_ref())?]
                }
                filter => self.condition(filter, Clause::Where, "WHERE")?,
            };
            input = input.filtered(conditions);
        }
        let returning = self.returning(&named, delete.returning.as_ref())?;
        let reads = self.reads_target(through.as_ref(), old)?;
        self.acting_for(through.as_ref(), |binder| {
            binder.touchable(&mut input, (&relation, old), reads, Some(PolicyCommand::Delete))
        })?;
        let target = self.target(&relation)?;
        Ok(BoundDelete { target, input, old, returning })
    }
}
