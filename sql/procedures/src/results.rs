//! The statements that produce output: RETURN, RAISE and GET DIAGNOSTICS.

use types::{Datum, SqlError, SqlResult, SqlType, oid, sqlstate};

use crate::interpreter::{Flow, Interpreter, error};
use crate::raise;
use crate::tree::{Raise, Source, Sql};

/// The maximum number of rows that RETURN NEXT and RETURN QUERY may accumulate.
const MAXIMUM_RETURNED_ROWS: usize = 1_000_000;
const BATCH_ROWS: usize = 1_000;
const TRIGGER_MISMATCH: &str =
    "returned row structure does not match the structure of the triggering table";

impl Interpreter {
    pub(crate) fn return_value(&mut self, value: Option<&Sql>) -> SqlResult<Flow> {
        if !self.signature.returns_set {
            self.return_next(value)?;
        }
        Ok(Flow::Return)
    }

    /// The function's result when RETURN has no expression. The result consists of the output
    /// parameters, if there are any.
    pub(crate) fn output_value(&self) -> Datum {
        match self.outputs.as_slice() {
            [] if self.signature.result.oid == oid::VOID => Datum::text(""),
            [] => Datum::Null,
            [only] if !self.signature.procedure => self.values[*only].clone(),
            outputs => {
                let field =
                    |index: &usize| (self.variables[*index].ty.oid, self.values[*index].clone());
                Datum::record(outputs.iter().map(field).collect::<Vec<_>>())
            }
        }
    }

    /// Converts a returned value to the function's result type.
    fn result_value(&self, value: Datum, given: SqlType) -> SqlResult<Datum> {
        let result = self.signature.result;
        let is_trigger = result.oid == oid::TRIGGER;
        let is_row = self.signature.fields.is_some() || result.oid == oid::RECORD;
        let problem = match (&value, &self.signature.fields) {
            // Return NULL if a trigger function returned NULL, or if the trigger has no row type.
            // AFTER triggers and statement triggers have no row type, because their result is
            // ignored.
            (Datum::Null, _) | (_, None) if is_trigger => return Ok(Datum::Null),
            (Datum::Record(values), Some(fields)) if values.len() != fields.len() => {
                if is_trigger {
                    TRIGGER_MISMATCH
                } else {
                    "returned record type does not match expected record type"
                }
            }
            // A row of the table's own type, which the variable OLD has, needs no conversion.
            (Datum::Record(values), Some(fields))
                if is_trigger
                    && given.oid == self.variables[0].ty.oid
                    && values.iter().zip(fields).all(|((from, _), to)| *from == to.oid) =>
            {
                return Ok(value);
            }
            (Datum::Record(values), Some(fields)) if is_trigger || result.oid == oid::RECORD => {
                let values = values.iter().zip(fields).map(|((from, value), to)| {
                    Ok((to.oid, self.host.coerce(value.clone(), *from, *to)?))
                });
                return Ok(Datum::record(values.collect::<SqlResult<Vec<_>>>()?));
            }
            (Datum::Record(_), None) if result.oid == oid::RECORD => {
                self.host.note_returned(&value, given);
                return Ok(value);
            }
            _ if is_row && !matches!(value, Datum::Null | Datum::Record(_)) => {
                "cannot return non-composite value from function returning composite type"
            }
            _ => return self.host.coerce(value, given.oid, result),
        };
        Err(error(sqlstate::DATATYPE_MISMATCH, problem))
    }

    pub(crate) fn return_next(&mut self, value: Option<&Sql>) -> SqlResult<()> {
        let row = match value {
            None => self.output_value(),
            Some(expression) => {
                let (value, given) = match self.trigger_row(expression) {
                    Some(index) => (self.values[index].clone(), self.variables[index].ty),
                    None => self.evaluate(expression)?,
                };
                self.result_value(value, given)?
            }
        };
        self.gather(row)
    }

    /// The variable of a trigger's `RETURN NEW` or `RETURN OLD`, which needs no plan.
    fn trigger_row(&self, expression: &Sql) -> Option<usize> {
        let text = Some(expression.text().trim_ascii());
        let text = text.filter(|_| self.signature.result.oid == oid::TRIGGER)?;
        let name = ["new", "old"].into_iter().find(|name| text.eq_ignore_ascii_case(name))?;
        let index = self.variables.iter().rposition(|variable| variable.name == name)?;
        (index < self.arguments).then_some(index)
    }

    pub(crate) fn require_set(&self, what: &str) -> SqlResult<()> {
        if self.signature.returns_set {
            return Ok(());
        }
        Err(error(
            sqlstate::DATATYPE_MISMATCH,
            format!("cannot use {what} in a non-SETOF function"),
        ))
    }

    fn gather(&mut self, row: Datum) -> SqlResult<()> {
        if self.returned.len() >= MAXIMUM_RETURNED_ROWS {
            return Err(error(
                "54000",
                format!("a function may return {MAXIMUM_RETURNED_ROWS} rows at most"),
            ));
        }
        self.returned.push(row);
        Ok(())
    }

    pub(crate) fn return_query(&mut self, source: &Source) -> SqlResult<()> {
        self.require_set("RETURN QUERY")?;
        let mut query = self.start(source, crate::Reader::ReturnQuery)?;
        let columns = query.columns();
        if columns.is_empty() {
            return Err(error(sqlstate::SYNTAX_ERROR, "query does not return tuples"));
        }
        let result = self.signature.result.oid;
        // `width` is `None` if the query's only column is the result value. Otherwise it is the
        // number of result fields, each of which comes from one column.
        let width = match (&self.signature.fields, columns.as_slice()) {
            (_, [(_, only)]) if only.oid == result => None,
            (Some(fields), _) => Some(fields.len()),
            (None, columns) => (result == oid::RECORD).then_some(columns.len()),
        };
        if columns.len() != width.unwrap_or(1) {
            return Err(error(
                sqlstate::DATATYPE_MISMATCH,
                "structure of query does not match function result type",
            )
            .detail(format!(
                "Number of returned columns ({}) does not match expected column count ({}).",
                columns.len(),
                width.unwrap_or(1)
            )));
        }
        let row_type = match self.signature.fields.is_none() && width.is_some() {
            true => self.host.record_type(&columns),
            false => SqlType::new(oid::RECORD),
        };
        let (mut rows, mut count) = (Vec::new(), 0);
        while query.fetch(BATCH_ROWS, &mut rows)? {
            count += rows.len() as u64;
            for mut row in rows.drain(..) {
                let value = if width.is_some() {
                    let fields: Vec<_> =
                        columns.iter().map(|column| column.1.oid).zip(row).collect();
                    self.result_value(Datum::record(fields), row_type)?
                } else {
                    self.result_value(row.swap_remove(0), columns[0].1)?
                };
                self.gather(value)?;
            }
        }
        self.record_row_count(count);
        Ok(())
    }

    pub(crate) fn raise(&mut self, raise: &Raise) -> SqlResult<()> {
        if raise.reraise {
            return Err(self.handled.last().cloned().unwrap_or_else(|| {
                error(
                    "0Z002",
                    "RAISE without parameters cannot be used outside an exception handler",
                )
            }));
        }
        let mut message = None;
        if let Some(format) = &raise.format {
            let mut arguments = Vec::new();
            for argument in &raise.arguments {
                arguments.push(self.text_of(argument)?.unwrap_or_else(|| "<NULL>".to_owned()));
            }
            let read = raise
                .format_literal
                .as_ref()
                .map(|literal| self.text_of(literal))
                .transpose()?
                .flatten();
            message = Some(raise::fill(read.as_ref().unwrap_or(format), &arguments));
        }
        let mut options = Vec::new();
        for (name, expression) in &raise.options {
            let Some(value) = self.text_of(expression)? else {
                return Err(error("22004", "RAISE statement option cannot be null"));
            };
            options.push((name.clone(), value));
        }
        let report = raise::build_report(raise, message, &options)?;
        if report.fields().severity == types::Severity::Error {
            return Err(report);
        }
        self.host.notice(report);
        Ok(())
    }

    pub(crate) fn diagnostics(
        &mut self,
        stacked: bool,
        items: &[(Vec<String>, String)],
    ) -> SqlResult<()> {
        for (target, item) in items {
            let (value, ty) = if stacked {
                let Some(failure) = self.handled.last() else {
                    return Err(error(
                        "0Z002",
                        "GET STACKED DIAGNOSTICS cannot be used outside an exception handler",
                    ));
                };
                let fields = failure.fields();
                let context =
                    self.signature.frame.with_callers(fields.context.clone().unwrap_or_default());
                let text = match item.as_str() {
                    "returned_sqlstate" => failure.sqlstate(),
                    "message_text" => &fields.message,
                    "pg_exception_detail" => fields.detail.as_deref().unwrap_or_default(),
                    "pg_exception_hint" => fields.hint.as_deref().unwrap_or_default(),
                    "pg_exception_context" => &context,
                    "column_name" => fields.column.as_deref().unwrap_or_default(),
                    "constraint_name" => fields.constraint.as_deref().unwrap_or_default(),
                    "pg_datatype_name" => fields.data_type.as_deref().unwrap_or_default(),
                    "table_name" => fields.table.as_deref().unwrap_or_default(),
                    "schema_name" => fields.schema.as_deref().unwrap_or_default(),
                    other => return Err(unknown_item(other)),
                };
                (Datum::Text(text.into()), oid::TEXT)
            } else {
                match item.as_str() {
                    "pg_routine_oid" => (Datum::Oid(self.signature.routine), oid::OID),
                    "row_count" => (Datum::Int8(self.row_count as i64), oid::INT8),
                    "pg_context" => {
                        let frame = &self.signature.frame;
                        let text = frame.with_callers(frame.describe());
                        (Datum::Text(text.as_str().into()), oid::TEXT)
                    }
                    other => return Err(unknown_item(other)),
                }
            };
            self.assign(target, value, SqlType::new(ty))?;
        }
        Ok(())
    }
}

fn unknown_item(name: &str) -> SqlError {
    error(
        sqlstate::SYNTAX_ERROR,
        format!("unrecognized GET DIAGNOSTICS item at or near \"{name}\""),
    )
}
