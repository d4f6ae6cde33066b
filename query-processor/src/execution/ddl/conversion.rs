//! Converts rows to a table's new definition during a rewrite.

use std::sync::Arc;

use catalog::{Column, Generated, IndexKey, Relation};
use executor::bulk::{CopiedRow, PlainCopier};
use executor::{Environment, RowCodec};
use planner::expression::Expr;
use planner::plan::Target;
use planner::walk::is_volatile;
use protocol::key::PREFIX_BYTES;
use types::{Datum, Row, SqlResult, SqlType};

use crate::execution::environment::StatementEnvironment;

/// The mapping from a table's old row layout to its new one.
pub struct Conversion {
    old: RowCodec,
    /// Encodes and decodes rows in the table's new layout. It also supplies the values of columns
    /// that were added with a constant default.
    new: RowCodec,
    /// For each new column, an expression over the old row. `None` copies the old column of the
    /// same number.
    columns: Vec<Option<Expr>>,
    /// The positions of the columns that are new or have a USING expression. A generated column is
    /// computed only if it is among them.
    pub replaced: Vec<usize>,
}

impl Conversion {
    /// Prepares the conversion of rows from the table definition `old` to `new`. `texts[i]` is the
    /// SQL expression that computes column `i` of `new` from the old row. A column whose entry is
    /// `None` or absent keeps its value.
    pub fn new(
        environment: &StatementEnvironment,
        old: &Arc<Relation>,
        new: &Arc<Relation>,
        texts: &[Option<String>],
    ) -> SqlResult<Conversion> {
        let is_replaced = |at: &usize| {
            let text = texts.get(*at).and_then(Option::as_ref);
            old.columns.get(*at).is_none_or(|column| {
                text.is_some_and(|text| *text != catalog::quote_identifier(&column.name))
            })
        };
        let replaced = (0..new.columns.len()).filter(is_replaced).collect();
        let texts = texts.iter().map(Option::as_ref).chain(std::iter::repeat(None));
        let columns = new.columns.iter().zip(texts).map(|(column, text)| {
            let Some(text) = text else { return Ok(None) };
            let ty = SqlType::with_modifier(column.type_oid, column.modifier);
            let bind = match column.is_generated() && column.default.as_ref() == Some(text) {
                true => planner::bind_materialized_expression,
                false => planner::bind_expression_for_relation,
            };
            bind(old, text, Some(ty), environment).map(Some)
        });
        let columns = columns.collect::<SqlResult<_>>()?;
        Ok(Conversion { old: RowCodec::new(old)?, new: RowCodec::new(new)?, columns, replaced })
    }

    /// Converts a stored row to the new table definition, and returns it with a row id. The id is
    /// used only if the new table has no primary key. If the old table had no primary key either,
    /// the row keeps its id.
    pub fn convert(
        &self,
        key: &[u8],
        value: &[u8],
        environment: &StatementEnvironment,
    ) -> SqlResult<CopiedRow> {
        let before = self.old.decode(value)?;
        let definitions = &self.new.relation().columns;
        let columns = self.columns.iter().enumerate().map(|(position, expression)| {
            if definitions[position].dropped {
                return Ok(Datum::Null);
            }
            if let Some(expression) = expression {
                return crate::execution::expressions::value(expression, &before, environment);
            }
            let kept = before.get(position).or_else(|| self.new.missing(position));
            Ok(kept.cloned().unwrap_or(Datum::Null))
        });
        let after = columns.collect::<SqlResult<Row>>()?;
        let own = if self.old.primary().is_none() { key.get(PREFIX_BYTES..) } else { None };
        let own = own.and_then(|own| own.try_into().ok());
        Ok((own.unwrap_or_else(|| environment.new_row_id()), after))
    }

    /// Returns an encoder that copies stored rows to the new table `target` without decoding them.
    /// Returns `None` if a column is converted, or the table is not plain.
    pub fn plain_copier(
        &self,
        environment: &StatementEnvironment,
        target: &Target,
    ) -> SqlResult<Option<PlainCopier>> {
        match self.expressions().next() {
            Some(_) => Ok(None),
            None => PlainCopier::new(environment, self.old.relation(), target),
        }
    }

    /// The expressions of the columns that are converted.
    pub fn expressions(&self) -> impl Iterator<Item = &Expr> {
        self.columns.iter().flatten()
    }

    /// Whether the rewrite changes no value, column or constraint, like that of VACUUM FULL.
    pub fn keeps_rows(&self) -> bool {
        let (old, new) = (self.old.relation(), self.new.relation());
        let definition = |column: &Column| Column { missing: None, ..column.clone() };
        self.expressions().next().is_none()
            && old.constraints == new.constraints
            && old.columns.iter().map(definition).eq(new.columns.iter().map(definition))
    }

    /// Whether a row gets the same key every time that it is converted. The key can differ if, for
    /// example, a volatile expression computes a primary key column.
    pub fn keeps_keys(&self) -> bool {
        let relation = self.new.relation();
        let Some(primary) = relation.primary_key() else { return self.old.primary().is_none() };
        primary.columns.iter().all(|part| {
            let IndexKey::Column(number) = part.key else { return false };
            let Some(column) = relation.column_by_number(number) else { return false };
            let place = usize::try_from(number - 1).expect("columns count from 1");
            let expression = self.columns.get(place).and_then(Option::as_ref);
            column.generated != Generated::Stored && !expression.is_some_and(is_volatile)
        })
    }
}
