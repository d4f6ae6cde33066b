//! PL/pgSQL cursors. The session owns the cursors; a cursor variable holds only a name.

use std::sync::Arc;

use types::{Array, ArrayDimension, Datum, Oid, SqlError, SqlResult, SqlType, oid, sqlstate};

use crate::host::NewCursor;
use crate::interpreter::{Flow, Interpreter, error, in_statement};
use crate::tree::{Cursor, CursorArguments, Direction, Kind, Opened, Source, Sql, Statement, Step};

impl Cursor {
    /// The arguments in the order of the parameters, or the message of a syntax error.
    pub(crate) fn ordered<'a>(
        &self,
        arguments: &'a CursorArguments,
    ) -> Result<Vec<&'a Sql>, String> {
        let cursor = format!("cursor \"{}\"", self.name);
        let mut values = vec![None; self.parameters.len()];
        for (mut position, (name, value)) in arguments.iter().enumerate() {
            limits::check();
            if let Some(name) = name {
                let named = self.parameters.iter().position(|parameter| parameter.0 == *name);
                position =
                    named.ok_or_else(|| format!("{cursor} has no argument named \"{name}\""))?;
            }
            let slot = values
                .get_mut(position)
                .ok_or_else(|| format!("too many arguments for {cursor}"))?;
            if slot.replace(value).is_some() {
                let name = &self.parameters[position].0;
                return Err(format!(
                    "value for parameter \"{name}\" of {cursor} specified more than once"
                ));
            }
        }
        let values: Option<Vec<&Sql>> = values.into_iter().collect();
        values.ok_or_else(|| format!("not enough arguments for {cursor}"))
    }
}

impl Interpreter {
    fn cursor_variable(&self, path: &[String]) -> SqlResult<usize> {
        let name = path.join(".");
        let Some((index, [])) = self.find(path) else {
            return Err(error(
                sqlstate::SYNTAX_ERROR,
                format!("\"{name}\" is not a known variable"),
            ));
        };
        if self.variables[index].ty.oid != oid::REFCURSOR {
            return Err(error(
                sqlstate::DATATYPE_MISMATCH,
                format!("variable \"{name}\" must be of type cursor or refcursor"),
            ));
        }
        Ok(index)
    }

    /// The name of the cursor that a variable holds.
    fn cursor_name(&self, path: &[String]) -> SqlResult<String> {
        let index = self.cursor_variable(path)?;
        match &self.values[index] {
            Datum::Text(name) => Ok(name.to_string()),
            _ => Err(error(
                "22004",
                format!("cursor variable \"{}\" is null", self.variables[index].name),
            )),
        }
    }

    pub(crate) fn open(&mut self, path: &[String], what: &Opened) -> SqlResult<()> {
        let index = self.cursor_variable(path)?;
        match what {
            Opened::Bound(arguments) => {
                let Some(cursor) = self.variables[index].cursor.clone() else {
                    return Err(error(
                        sqlstate::SYNTAX_ERROR,
                        format!("cursor variable \"{}\" must be bound", path.join(".")),
                    ));
                };
                self.open_bound(index, &cursor, arguments, false)
            }
            Opened::Query { source, scrolls } => {
                let name = match source {
                    Source::Sql(sql) => {
                        self.open_in_scope(self.new_cursor(index, sql.text(), *scrolls)?)?
                    }
                    Source::Dynamic(dynamic) => {
                        let (text, bindings, values) = self.dynamic(dynamic)?;
                        let cursor = self.new_cursor(index, &text, *scrolls)?;
                        let opened = self.host.open_cursor(cursor, &bindings, values);
                        opened.map_err(|failure| in_query(failure, &text))?
                    }
                };
                self.values[index] = Datum::text(name);
                Ok(())
            }
        }
    }

    /// Describes the cursor that the variable at `index` is about to name.
    fn new_cursor(&self, index: usize, query: &str, scrolls: bool) -> SqlResult<NewCursor> {
        let name = match &self.values[index] {
            Datum::Text(name) => Some(name.to_string()),
            _ => self.variables[index].require_assignable().map(|()| None)?,
        };
        Ok(NewCursor { name, query: query.to_owned(), scrolls, is_in_loop: false })
    }

    fn open_in_scope(&self, cursor: NewCursor) -> SqlResult<String> {
        let (scope, text) = (self.scope(), cursor.query.clone());
        let opened = self.host.open_cursor(cursor, &scope.bindings, self.parameters(&scope));
        opened.map_err(|failure| in_query(self.explain_missing_field(failure, &text), &text))
    }

    /// Opens a cursor that was declared with a query (`CURSOR FOR …`). The names in the query refer
    /// to the cursor's parameters and to the variables that were declared before it.
    fn open_bound(
        &mut self,
        index: usize,
        cursor: &Cursor,
        arguments: &CursorArguments,
        is_in_loop: bool,
    ) -> SqlResult<()> {
        let values =
            cursor.ordered(arguments).map_err(|message| error(sqlstate::SYNTAX_ERROR, message))?;
        let mut computed = Vec::with_capacity(values.len());
        for (value, (name, type_name)) in values.into_iter().zip(&cursor.parameters) {
            let ty = self.declared_type(type_name)?.ty;
            computed.push((name, ty, self.evaluate_as(value, ty)?));
        }
        let open_among = |this: &mut Self, visible: usize| {
            let new =
                NewCursor { is_in_loop, ..this.new_cursor(index, &cursor.query, cursor.scrolls)? };
            let (variables, values) =
                (this.variables.split_off(visible), this.values.split_off(visible));
            let opened = limits::catch(|| {
                for (name, ty, value) in &computed {
                    this.push(name, Some(cursor.name.clone()), *ty, value.clone());
                }
                this.open_in_scope(new)
            });
            this.truncate_variables(visible);
            this.variables.extend(variables);
            this.values.extend(values);
            opened
        };
        let all = self.variables.len();
        // Unlike in PostgreSQL, a name that resolves to nothing else may be a later variable.
        // Stored function bodies are text, so they can depend on this and cannot be converted.
        let name = open_among(self, index + 1).or_else(|failure| match failure.sqlstate() {
            sqlstate::UNDEFINED_COLUMN | sqlstate::UNDEFINED_TABLE
                if all > index + 1
                    && failure
                        .fields()
                        .context
                        .as_ref()
                        .is_some_and(|own| !own.contains("PL/pgSQL")) =>
            {
                open_among(self, all)
            }
            _ => Err(failure),
        })?;
        self.values[index] = Datum::text(name);
        Ok(())
    }

    pub(crate) fn fetch(
        &mut self,
        path: &[String],
        step: &Step,
        into: Option<&[Vec<String>]>,
    ) -> SqlResult<()> {
        let name = self.cursor_name(path)?;
        let direction = match &step.count {
            None => step.direction,
            Some(count) => {
                let Datum::Int8(count) = self.evaluate_as(count, SqlType::new(oid::INT8))? else {
                    return Err(error("22004", "relative or absolute cursor position is null"));
                };
                match step.direction {
                    Direction::Forward(_) => Direction::Forward(count),
                    Direction::Backward(_) => Direction::Backward(count),
                    Direction::Absolute(_) => Direction::Absolute(count),
                    Direction::Relative(_) => Direction::Relative(count),
                }
            }
        };
        let rows = self.host.fetch(&name, direction, into.is_none())?;
        let count = rows.count;
        if let Some(targets) = into {
            self.assign_row(targets, &rows.columns, rows.rows.into_iter().next())?;
        }
        self.record_row_count(count);
        Ok(())
    }

    pub(crate) fn close(&mut self, path: &[String]) -> SqlResult<()> {
        let name = self.cursor_name(path)?;
        self.host.close_cursor(&name)
    }

    pub(crate) fn for_cursor(&mut self, kind: &Kind) -> SqlResult<Flow> {
        let Kind::ForCursor { label, variable, cursor, arguments, body } = kind else {
            return Ok(Flow::Next);
        };
        let index = self.cursor_variable(std::slice::from_ref(cursor))?;
        let Some(bound) = self.variables[index].cursor.clone() else {
            return Err(error(
                sqlstate::SYNTAX_ERROR,
                "cursor FOR loop must use a bound cursor variable",
            ));
        };
        let before = self.values[index].clone();
        self.open_bound(index, &bound, arguments, true)?;
        let Datum::Text(name) = self.values[index].clone() else {
            return Ok(Flow::Next);
        };
        let outer = self.variables.len();
        self.push(variable, label.clone(), SqlType::new(oid::RECORD), Datum::Null);
        self.variables[outer].is_record = true;
        let ended = limits::catch(|| self.run_cursor_loop(&name, variable, label.as_ref(), body));
        self.truncate_variables(outer);
        // Close the cursor after an error too, because a COMMIT in the loop has made it outlive its
        // transaction.
        let closed = self.host.close_cursor(&name);
        let (flow, any) = ended?;
        closed?;
        self.values[index] = before;
        self.found = any;
        Ok(flow)
    }

    fn run_cursor_loop(
        &mut self,
        name: &str,
        variable: &str,
        label: Option<&String>,
        body: &[Statement],
    ) -> SqlResult<(Flow, bool)> {
        let target = vec![vec![variable.to_owned()]];
        let mut any = false;
        loop {
            let rows = self.host.fetch(name, Direction::Forward(1), false)?;
            let Some(row) = rows.rows.into_iter().next() else { return Ok((Flow::Next, any)) };
            any = true;
            self.assign_row(&target, &rows.columns, Some(row))?;
            if let Some(flow) = self.run_iteration(label, body)? {
                return Ok((flow, any));
            }
        }
    }

    /// The elements or slices that FOREACH assigns to its target, in order, and their type.
    pub(crate) fn slices(
        &self,
        target: &[String],
        slice: usize,
        (value, ty): (Datum, SqlType),
    ) -> SqlResult<(Vec<Datum>, SqlType)> {
        let element = self.host.element_type(ty.oid);
        if element == 0 && !value.is_null() {
            return Err(error(
                sqlstate::DATATYPE_MISMATCH,
                "FOREACH expression must yield an array",
            ));
        }
        let Datum::Array(array) = value else {
            return Err(error("22004", "FOREACH expression must not be null"));
        };
        if slice > array.dimensions.len() {
            return Err(error(
                "2202E",
                format!(
                    "slice dimension ({slice}) is out of the valid range 0..{}",
                    array.dimensions.len()
                ),
            ));
        }
        let is_array = self.type_of(target).is_some_and(|ty| self.host.element_type(ty.oid) != 0);
        if slice > 0 && !is_array {
            return Err(error(
                sqlstate::DATATYPE_MISMATCH,
                "FOREACH ... SLICE loop variable must be of an array type",
            ));
        }
        if slice == 0 && is_array {
            return Err(error(
                sqlstate::DATATYPE_MISMATCH,
                "FOREACH loop variable must not be of an array type",
            ));
        }
        if slice == 0 {
            return Ok((array.elements.clone(), SqlType::with_modifier(element, ty.modifier)));
        }
        Ok((split_slices(&array, slice, element), ty))
    }
}

/// Adds the query's text to the CONTEXT of an error, unless the error is about the cursor.
fn in_query(failure: SqlError, text: &str) -> SqlError {
    match failure.sqlstate() {
        sqlstate::DUPLICATE_CURSOR | "42P11" => failure,
        _ => in_statement(failure, text),
    }
}

/// Splits an array into subarrays of its last `slice` dimensions.
pub fn split_slices(array: &Array, slice: usize, element: Oid) -> Vec<Datum> {
    let dimensions: Vec<ArrayDimension> =
        array.dimensions[array.dimensions.len() - slice..].to_vec();
    let size: usize =
        dimensions.iter().map(|dimension| usize::try_from(dimension.length).unwrap_or(0)).product();
    array
        .elements
        .chunks(size.max(1))
        .map(|elements| {
            let dimensions = dimensions.clone();
            Datum::Array(Arc::new(Array { element, dimensions, elements: elements.to_vec() }))
        })
        .collect()
}
