//! The rules for each kind of stored expression: defaults, generated columns, checks, keys and conditions.

use std::sync::Arc;

use catalog::bound::tree::{Node, Value};
use catalog::bound::{Owner, Reference, Tree, Usage};
use catalog::{AttributeNumber, Column, ConstraintKind, IndexKey, Relation};
use functions::type_catalog::{base_type, category};
use planner::bind::stored::BoundDefinition;
use syntax::ast::Expr;
use types::{Datum, SqlError, SqlResult, SqlType, oid, sqlstate};

use crate::run::{Run, error, unsupported};

fn invalid(message: impl Into<String>) -> SqlError {
    error(sqlstate::INVALID_OBJECT_DEFINITION, message)
}

fn is_null(tree: &Tree) -> bool {
    matches!(tree.expression(), Some(Node::Constant { value: Value::Null, .. }))
}

impl Run<'_> {
    /// `message` gets the name of the expression's type.
    fn require_assignable(
        &self,
        bound: &BoundDefinition,
        message: impl Fn(String) -> String,
    ) -> SqlResult<()> {
        if bound.properties.is_unassignable {
            return Err(error(
                sqlstate::DATATYPE_MISMATCH,
                message(self.type_name(bound.ty().oid)),
            )
            .hint("You will need to rewrite or cast the expression."));
        }
        Ok(())
    }

    fn require_column_type(&self, bound: &BoundDefinition, column: &Column) -> SqlResult<()> {
        self.require_assignable(bound, |given| {
            let (name, wanted) = (&column.name, self.type_name(column.type_oid));
            format!(
                "column \"{name}\" is of type {wanted} but default expression is of type {given}"
            )
        })
    }

    /// The stored default (`None` for a plain NULL), and whether each row needs its own value.
    pub fn default_text(&self, column: &Column, expr: &Expr) -> SqlResult<(Option<String>, bool)> {
        let ty = SqlType::with_modifier(column.type_oid, column.modifier);
        let (text, bound) =
            self.bind(Owner::None, Usage::Default(ty), expr).map_err(|failure| {
                let is_missing = [sqlstate::UNDEFINED_COLUMN, sqlstate::UNDEFINED_TABLE]
                    .contains(&failure.sqlstate());
                match failure.fields().location {
                    Some(location) if is_missing && !crate::walk::columns_of(expr).is_empty() => {
                        unsupported("cannot use column reference in DEFAULT expression")
                            .at(location)
                    }
                    _ => failure,
                }
            })?;
        self.require_column_type(&bound, column)?;
        // PostgreSQL keeps a NULL that needs a coercion. For a domain, it overrides the domain's default.
        let is_coerced = ty.modifier >= 0 || base_type(&self.catalog, ty.oid) != ty.oid;
        Ok(((is_coerced || !is_null(&bound.tree)).then_some(text), bound.is_volatile()))
    }

    /// The value that existing rows get from a new column's default; `None` if it must be computed or checked for each row.
    pub fn constant_default(
        &self,
        table: &Relation,
        text: &str,
        ty: SqlType,
    ) -> SqlResult<Option<Datum>> {
        let is_enum =
            category(&self.catalog, ty.oid) == 'E' && base_type(&self.catalog, ty.oid) == ty.oid;
        let bound = self.analyze(Owner::Relation(table), Usage::Generated(ty), text)?;
        if ty.oid >= oid::FIRST_USER_OID && !is_enum
            || bound.is_volatile()
            || bound.properties.functions.iter().any(|one| {
                one.oid >= oid::FIRST_USER_OID && one.volatility != functions::Volatility::Immutable
            })
            || bound.tree.references.iter().any(|one| {
                *one != Reference::Type(ty.oid)
                    && !matches!(one, Reference::Object(_) | Reference::Routine(_))
            })
        {
            return Ok(None);
        }
        match planner::bind_expression_for_relation(
            &Arc::new(table.clone()),
            text,
            Some(ty),
            self.context,
        )? {
            planner::expression::Expr::Constant { value, .. } => Ok(Some(value)),
            stable => self.context.evaluate(&stable),
        }
    }

    pub fn argument_default(&self, expr: &Expr, ty: SqlType) -> SqlResult<String> {
        let (text, bound) = self.bind(Owner::None, Usage::Default(SqlType::new(ty.oid)), expr)?;
        self.require_assignable(&bound, |given| {
            format!("argument of DEFAULT must be type {}, not type {given}", self.type_name(ty.oid))
        })?;
        Ok(text)
    }

    pub fn generation_text(
        &self,
        table: &Relation,
        column: &Column,
        expr: &Expr,
    ) -> SqlResult<String> {
        let ty = SqlType::with_modifier(column.type_oid, column.modifier);
        let (text, bound) = self.bind(Owner::Relation(table), Usage::Generated(ty), expr)?;
        if bound.tree.references.contains(&Reference::WholeRow) {
            return Err(invalid("cannot use whole-row variable in column generation expression")
                .detail("This would cause the generated column to depend on its own value."));
        }
        let mut used = bound.tree.own_columns().filter_map(|name| table.column(name));
        if let Some(used) = used.find(|used| used.is_generated() || used.number == column.number) {
            let name = &used.name;
            return Err(invalid(format!(
                "cannot use generated column \"{name}\" in column generation expression"
            ))
            .detail("A generated column cannot reference another generated column."));
        }
        if !self.is_immutable(&bound) {
            return Err(invalid("generation expression is not immutable"));
        }
        self.require_column_type(&bound, column)?;
        Ok(text)
    }

    /// A check constraint's condition, and the columns that it reads.
    pub fn check_text(
        &self,
        table: &Relation,
        expr: &Expr,
    ) -> SqlResult<(String, Vec<AttributeNumber>)> {
        let (text, bound) = self.bind(Owner::Relation(table), Usage::Check, expr)?;
        let columns = bound.tree.own_columns().filter_map(|name| table.column(name));
        Ok((text, columns.map(|column| column.number).collect()))
    }

    /// An index or partition key expression.
    pub fn key_expression(
        &self,
        table: &Relation,
        usage: Usage,
        expr: &Expr,
    ) -> SqlResult<(IndexKey, BoundDefinition)> {
        let (sql, bound) = self.bind(Owner::Relation(table), usage, expr)?;
        if !self.is_immutable(&bound) {
            let what = if usage == Usage::PartitionKey { "partition key" } else { "index" };
            return Err(invalid(format!(
                "functions in {what} expression must be marked IMMUTABLE"
            )));
        }
        let ty = catalog::bound::tree::Type::from(bound.ty());
        Ok((IndexKey::Expression { sql, type_oid: ty.oid, modifier: ty.modifier }, bound))
    }

    pub fn index_predicate(&self, table: &Relation, predicate: &Expr) -> SqlResult<String> {
        let (text, bound) = self.bind(Owner::Relation(table), Usage::IndexPredicate, predicate)?;
        if !self.is_immutable(&bound) {
            return Err(invalid("functions in index predicate must be marked IMMUTABLE"));
        }
        Ok(text)
    }

    pub fn trigger_condition(
        &self,
        table: &Relation,
        when: &Expr,
        is_before: bool,
    ) -> SqlResult<String> {
        let (text, bound) = self.bind(Owner::Relation(table), Usage::Trigger, when)?;
        for name in bound.properties.new_columns.iter().filter(|_| is_before) {
            let what = match name.as_ref().map(|name| table.column(name)) {
                Some(None) => {
                    return Err(unsupported(
                        "BEFORE trigger's WHEN condition cannot reference NEW system columns",
                    ));
                }
                Some(Some(column)) if column.is_generated() => {
                    format!("Column \"{}\" is a generated column.", column.name)
                }
                None if table.live_columns().any(Column::is_generated) => {
                    "A whole-row reference is used and the table contains generated columns."
                        .to_owned()
                }
                Some(Some(_)) | None => continue,
            };
            return Err(invalid(
                "BEFORE trigger's WHEN condition cannot reference NEW generated columns",
            )
            .detail(what));
        }
        Ok(text)
    }

    /// The USING clause of ALTER COLUMN TYPE.
    pub fn transform_text(
        &self,
        table: &Relation,
        column: &Column,
        ty: SqlType,
        expr: &Expr,
    ) -> SqlResult<String> {
        if column.is_generated() {
            let message = "cannot specify USING when altering type of generated column";
            return Err(error(sqlstate::INVALID_COLUMN_DEFINITION, message)
                .detail(format!("Column \"{}\" is a generated column.", column.name)));
        }
        let (text, bound) = self.bind(Owner::Relation(table), Usage::Transform(ty), expr)?;
        let assignable = self.require_assignable(&bound, |_| {
            let (name, wanted) = (&column.name, self.type_name(ty.oid));
            format!("result of USING clause for column \"{name}\" cannot be cast automatically to type {wanted}")
        });
        assignable.map_err(|failure| failure.hint("You might need to add an explicit cast."))?;
        Ok(text)
    }

    /// A column's default or generation expression must fit its new type.
    pub fn require_default_fits(
        &self,
        table: &Relation,
        column: &Column,
        ty: SqlType,
    ) -> SqlResult<()> {
        let Some(text) = &column.default else { return Ok(()) };
        if self
            .analyze(Owner::Relation(table), Usage::Generated(ty), text)?
            .properties
            .is_unassignable
        {
            let what = if column.is_generated() { "generation expression" } else { "default" };
            let (name, wanted) = (&column.name, self.type_name(ty.oid));
            let message = format!(
                "{what} for column \"{name}\" cannot be cast automatically to type {wanted}"
            );
            return Err(error(sqlstate::DATATYPE_MISMATCH, message));
        }
        Ok(())
    }

    /// Binds the checks and index expressions that read a column again, for its new type.
    pub fn rebind_expressions(&self, table: &mut Relation, column: &str) -> SqlResult<()> {
        let row = table.clone();
        let reopened = |text: &str| -> SqlResult<Option<Expr>> {
            let reads =
                self.tree(&row, Usage::Expression, text)?.own_columns().any(|name| name == column);
            reads.then(|| self.stored_expression(text)).transpose()
        };
        let rebound = self.stored_text(|| {
            for index in &mut table.indexes {
                for part in &mut index.columns {
                    if let IndexKey::Expression { sql, .. } = &part.key
                        && let Some(expr) = reopened(sql)?
                    {
                        part.key = self.key_expression(&row, Usage::IndexKey, &expr)?.0;
                    }
                }
                if let Some(predicate) = &mut index.predicate
                    && let Some(expr) = reopened(predicate)?
                {
                    *predicate = self.index_predicate(&row, &expr)?;
                }
            }
            for constraint in &mut table.constraints {
                if let ConstraintKind::Check { sql, .. } = &mut constraint.kind
                    && let Some(expr) = reopened(sql)?
                {
                    *sql = self.check_text(&row, &expr)?.0;
                }
            }
            Ok(())
        });
        rebound.map_err(crate::run::without_place)
    }
}
