//! The variables of a call: how they are declared, found, read and assigned.

use types::{Datum, Row, SqlError, SqlResult, SqlType, oid, sqlstate};

use crate::host::Shape;
use crate::interpreter::{Fields, Interpreter, Origin, Variable, error};
use crate::scanner::scan;
use crate::tree::{Declaration, Part};

impl Variable {
    pub(crate) fn require_assignable(&self) -> SqlResult<()> {
        if !self.constant {
            return Ok(());
        }
        Err(error("22005", format!("variable \"{}\" is declared CONSTANT", self.name)))
    }

    /// The error for a record that has no row yet.
    pub(crate) fn unassigned(&self) -> SqlError {
        let message = format!("record \"{}\" is not assigned yet", self.name);
        error(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
            .detail("The tuple structure of a not-yet-assigned record is indeterminate.")
    }

    pub(crate) fn missing_field(&self, field: &str) -> SqlError {
        error(
            sqlstate::UNDEFINED_COLUMN,
            format!("record \"{}\" has no field \"{field}\"", self.name),
        )
    }
}

impl Interpreter {
    pub(crate) fn push(
        &mut self,
        name: &str,
        qualifier: Option<String>,
        ty: SqlType,
        value: Datum,
    ) {
        limits::check();
        self.variables.push(Variable {
            name: name.to_owned().into(),
            qualifier: qualifier.map(Into::into),
            ty,
            fields: None,
            is_record: false,
            constant: false,
            not_null: false,
            needs_qualifier: false,
            alias_of: None,
            cursor: None,
            origin: None,
        });
        self.values.push(value);
    }

    /// Removes all variables after the first `count`.
    pub(crate) fn truncate_variables(&mut self, count: usize) {
        let ended = self.variables.drain(count.min(self.variables.len())..).rev();
        self.spare_variables.extend(ended.filter(|variable| variable.origin.is_some()));
        self.values.truncate(count);
    }

    pub(crate) fn declare(
        &mut self,
        declaration: &Declaration,
        label: Option<&String>,
    ) -> SqlResult<()> {
        self.signature
            .frame
            .move_to(declaration.line, "during statement block local variable initialization");
        if let Some(original) = &declaration.alias {
            return self.declare_alias(&declaration.name, original, label);
        }
        let variable = self.declared_variable(declaration, label)?;
        let (value, given) = match &declaration.default {
            None => (Datum::Null, SqlType::new(oid::UNKNOWN)),
            Some(default) => self.evaluate(default)?,
        };
        self.variables.push(variable);
        self.values.push(Datum::Null);
        self.store(self.variables.len() - 1, value, given)
    }

    /// Creates the variable of a declaration, or reuses the one from its previous execution.
    pub(crate) fn declared_variable(
        &mut self,
        declaration: &Declaration,
        label: Option<&String>,
    ) -> SqlResult<Variable> {
        let (address, epoch) = (std::ptr::from_ref(declaration).addr(), self.host.epoch());
        let is_own = |spare: &Variable| spare.origin.is_some_and(|one| one.declaration == address);
        if let Some(position) = self.spare_variables.iter().rposition(is_own) {
            let mut spare = self.spare_variables.remove(position);
            if spare.is_record {
                (spare.ty, spare.fields) = (SqlType::new(oid::RECORD), None);
            }
            if spare.origin.is_some_and(|origin| origin.epoch == epoch) {
                return Ok(spare);
            }
        }
        let Shape { mut ty, fields } = self.declared_type(&declaration.type_name)?;
        if let Some(name) = &declaration.collation {
            ty = self.host.collated(ty, Some(name))?;
        }
        let is_fixed = self.type_of_variable(&declaration.type_name).is_none();
        Ok(Variable {
            name: declaration.name.clone().into(),
            qualifier: label.map(|label| label.as_str().into()),
            ty,
            fields: fields.map(Fields::from),
            is_record: ty.oid == oid::RECORD,
            constant: declaration.constant,
            not_null: declaration.not_null,
            needs_qualifier: false,
            alias_of: None,
            cursor: declaration.cursor.clone(),
            origin: is_fixed.then_some(Origin { declaration: address, epoch }),
        })
    }

    /// Resolves a type name, `name%TYPE` or `name%ROWTYPE`.
    pub(crate) fn declared_type(&self, written: &str) -> SqlResult<Shape> {
        if let Some(ty) = self.type_of_variable(written) {
            return Ok(Shape { ty, fields: self.host.fields_of(ty) });
        }
        match split_attribute(written, "rowtype") {
            Some((_, end)) => self.host.type_named(&written[..end]),
            None => self.host.type_named(written),
        }
    }

    /// Resolves `name%TYPE`, if `name` is a variable or one of its fields.
    fn type_of_variable(&self, written: &str) -> Option<SqlType> {
        self.type_of(&split_attribute(written, "type")?.0)
    }

    /// The type of a variable or of one of its fields.
    pub(crate) fn type_of(&self, path: &[String]) -> Option<SqlType> {
        let (index, fields) = self.find(path)?;
        fields.iter().try_fold(self.variables[index].ty, |ty, name| {
            Some(self.host.fields_of(ty)?.into_iter().find(|field| field.0 == *name)?.1)
        })
    }

    pub(crate) fn declare_alias(
        &mut self,
        name: &str,
        original: &str,
        label: Option<&String>,
    ) -> SqlResult<()> {
        let Some((index, _)) = self.find(&[original.to_owned()]) else {
            return Err(error(
                sqlstate::UNDEFINED_OBJECT,
                format!("variable \"{original}\" does not exist"),
            ));
        };
        self.push(name, label.cloned(), self.variables[index].ty, Datum::Null);
        if let Some(alias) = self.variables.last_mut() {
            alias.alias_of = Some(index);
        }
        Ok(())
    }

    fn null_not_allowed(&self, name: &str) -> SqlError {
        error(
            "22004",
            format!("null value cannot be assigned to variable \"{name}\" declared NOT NULL"),
        )
    }

    /// Resolves a dotted name. Returns the index of the variable that the name starts with, and the
    /// field names that follow.
    pub(crate) fn find<'p>(&self, path: &'p [String]) -> Option<(usize, &'p [String])> {
        let (first, rest) = path.split_first()?;
        if let Some(number @ 1..) =
            first.strip_prefix('$').and_then(|number| number.parse::<usize>().ok())
        {
            return (number <= self.positional).then_some((number - 1, rest));
        }
        self.variables.iter().enumerate().rev().find_map(|(index, named)| {
            let index = named.alias_of.unwrap_or(index);
            if named.name == *first && (rest.is_empty() || self.is_row(index)) {
                return Some((index, rest));
            }
            let (second, rest) = rest.split_first()?;
            (named.name == *second && named.qualifier.as_deref() == Some(first.as_str()))
                .then_some((index, rest))
        })
    }

    fn is_row(&self, index: usize) -> bool {
        self.variables[index].is_record || self.variables[index].fields.is_some()
    }

    pub(crate) fn assign(
        &mut self,
        path: &[String],
        value: Datum,
        given: SqlType,
    ) -> SqlResult<()> {
        self.assign_part(path, &[], value, given)
    }

    pub(crate) fn assign_part(
        &mut self,
        path: &[String],
        parts: &[Part],
        value: Datum,
        given: SqlType,
    ) -> SqlResult<()> {
        let Some((index, names)) = self.find(path) else {
            if path != ["found"] {
                return Err(error(
                    sqlstate::SYNTAX_ERROR,
                    format!("\"{}\" is not a known variable", path.join(".")),
                ));
            }
            let found =
                self.replaced(&Datum::Null, SqlType::new(oid::BOOL), parts, (value, given))?;
            self.found = matches!(found, Datum::Bool(true));
            return Ok(());
        };
        let variable = &self.variables[index];
        variable.require_assignable()?;
        if names.is_empty() && parts.is_empty() {
            return self.store(index, value, given);
        }
        let joined: Vec<Part>;
        let (field, rest) = match (names, parts) {
            ([], [Part::Field(name), rest @ ..]) | ([name], rest) => (Some(name), rest),
            ([], _) => (None, parts),
            ([name, inner @ ..], _) => {
                joined =
                    inner.iter().cloned().map(Part::Field).chain(parts.iter().cloned()).collect();
                (Some(name), &joined[..])
            }
        };
        let changed = match field {
            Some(name) => {
                let fields = variable.fields.as_ref().ok_or_else(|| variable.unassigned())?;
                let position = fields
                    .iter()
                    .position(|field| field.0 == *name)
                    .ok_or_else(|| variable.missing_field(name))?;
                let row =
                    self.with_field(&self.values[index], fields, position, rest, (value, given))?;
                self.host.coerce(row, self.host.base_type(variable.ty).oid, variable.ty)?
            }
            None => self.replaced(&self.values[index], variable.ty, rest, (value, given))?,
        };
        self.values[index] = changed;
        Ok(())
    }

    /// Assigns `value`, of type `given`, to a variable rather than to one of its fields. A record
    /// variable takes the type of its new value.
    pub(crate) fn store(&mut self, index: usize, value: Datum, given: SqlType) -> SqlResult<()> {
        if self.variables[index].not_null && value.is_null() {
            return Err(self.null_not_allowed(&self.variables[index].name));
        }
        let variable = &mut self.variables[index];
        if !variable.is_record && variable.ty.is_like(SqlType::new(given.oid)) {
            self.values[index] = value;
            return Ok(());
        }
        if !variable.is_record {
            self.values[index] = self.host.coerce(value, given.oid, variable.ty)?;
            return Ok(());
        }
        let is_unnamed = given == SqlType::new(oid::RECORD);
        let returned = is_unnamed.then(|| self.host.returned_type(&value)).flatten();
        let given = returned.unwrap_or(given);
        (variable.ty, variable.fields) = if let Some(fields) = self.host.fields_of(given) {
            (given, Some(fields.into()))
        } else if let Some(fields) = anonymous_fields(&value) {
            (returned.unwrap_or_else(|| self.host.record_type(&fields)), Some(fields.into()))
        } else if value.is_null() {
            (SqlType::new(oid::RECORD), None)
        } else {
            let message = "cannot assign non-composite value to a record variable";
            return Err(error(sqlstate::DATATYPE_MISMATCH, message));
        };
        self.values[index] = value;
        Ok(())
    }

    /// Assigns one FOREACH element to the loop's targets. With several targets, the element must be
    /// composite, and each target receives one field.
    pub(crate) fn assign_element(
        &mut self,
        targets: &[Vec<String>],
        value: Datum,
        given: SqlType,
    ) -> SqlResult<()> {
        match (targets, &value) {
            ([target], _) => self.assign(target, value, given),
            (_, Datum::Null) => self.assign_row(targets, &[], None),
            (_, Datum::Record(fields)) => {
                let row = fields.iter().map(|field| field.1.clone()).collect();
                self.assign_row(targets, &anonymous_fields(&value).unwrap_or_default(), Some(row))
            }
            _ => Err(error(
                sqlstate::DATATYPE_MISMATCH,
                "cannot assign non-composite value to a row variable",
            )),
        }
    }

    fn check_width(&self, columns: usize, targets: usize) -> SqlResult<()> {
        if columns == targets || columns == 0 {
            return Ok(());
        }
        let message = "number of source and target fields in assignment does not match";
        self.extra_check("strict_multi_assignment", error(sqlstate::DATATYPE_MISMATCH, message))
    }

    /// Assigns a row to one record or row variable, or to a list of variables, one per column.
    pub(crate) fn assign_row(
        &mut self,
        targets: &[Vec<String>],
        columns: &[(String, SqlType)],
        row: Option<Row>,
    ) -> SqlResult<()> {
        let row = row.unwrap_or_else(|| vec![Datum::Null; columns.len()]);
        if let [target] = targets
            && let Some((index, [])) = self.find(target)
            && self.is_row(index)
        {
            let value = Datum::record(
                columns.iter().map(|column| column.1.oid).zip(row).collect::<Vec<_>>(),
            );
            let variable = &mut self.variables[index];
            variable.require_assignable()?;
            if !variable.is_record {
                let width = variable.fields.as_ref().map_or(0, |all| all.len());
                self.check_width(columns.len(), width)?;
                return self.store(index, value, SqlType::new(oid::RECORD));
            }
            if variable.fields.as_deref() != Some(columns) {
                (variable.ty, variable.fields) =
                    (self.host.record_type(columns), Some(columns.into()));
            }
            self.values[index] = value;
            return Ok(());
        }
        self.check_width(columns.len(), targets.len())?;
        for (position, target) in targets.iter().enumerate() {
            let value = row.get(position).cloned().unwrap_or_default();
            let given = columns.get(position).map_or(SqlType::new(oid::UNKNOWN), |c| c.1);
            self.assign(target, value, given)?;
        }
        Ok(())
    }
}

/// If `written` has the form `name%attribute`, returns the parts of the name and the offset of `%`.
fn split_attribute(written: &str, attribute: &str) -> Option<(Vec<String>, usize)> {
    let tokens = written.contains('%').then(|| scan(written))?;
    let [name @ .., percent, last] = tokens.as_slice() else { return None };
    let parts = name.split(|token| token.text == ".");
    let path = parts.map(|part| part.iter().map(|token| token.text.as_str()).collect());
    (percent.text == "%" && last.text == attribute).then(|| (path.collect(), percent.start))
}

/// The fields of an anonymous record, named `f1`, `f2` and so on.
pub(crate) fn anonymous_fields(value: &Datum) -> Option<Vec<(String, SqlType)>> {
    let Datum::Record(values) = value else { return None };
    let named = values.iter().zip(1..);
    let text_of = |ty| if ty == oid::UNKNOWN { oid::TEXT } else { ty };
    Some(
        named.map(|((ty, _), number)| (format!("f{number}"), SqlType::new(text_of(*ty)))).collect(),
    )
}
