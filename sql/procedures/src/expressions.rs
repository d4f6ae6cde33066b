//! The fast path for simple PL/pgSQL expressions. An interpreter prepares each of them once, and
//! then evaluates it directly over the values of the variables.

use std::cell::RefCell;
use std::sync::Arc;

use types::{Datum, SqlResult, SqlType, oid};

use crate::elements::append;
use crate::host::Expression;
use crate::interpreter::Interpreter;
use crate::scopes::{Scope, Slot};
use crate::tree::{Part, Sql};

/// The cached state of one expression or SQL statement in a routine's body. It lasts as long as
/// the interpreter.
#[derive(Default)]
pub(crate) struct Site {
    /// The variable scope in which this expression or statement last ran.
    pub scope: RefCell<Option<Arc<Scope>>>,
    preparation: RefCell<Preparation>,
    /// The index of the assigned variable, if the statement assigns to a whole variable and not to
    /// a field or element. The first execution sets it.
    target: Option<usize>,
}

#[derive(Default)]
enum Preparation {
    #[default]
    Pending,
    /// The expression cannot use the fast path, and must run as an SQL statement.
    Statement,
    Simple(Box<Prepared>),
}

struct Prepared {
    expression: Box<dyn Expression>,
    result_type: SqlType,
    inputs: Vec<Input>,
    /// Holds copies of the inputs during one evaluation. Only an expression that reads a field, an
    /// alias or FOUND needs this buffer, because those values are not in [`Interpreter::values`].
    buffer: Option<RefCell<Vec<Datum>>>,
    /// The expression `x`, if the statement is `a := a || x` or `a := array_append(a, x)`.
    appended: Option<Box<dyn Expression>>,
}

/// A variable or field that an expression reads, with the name and type that it had when the
/// expression was prepared. An assignment to a record can change its fields' names and types, which
/// invalidates the prepared expression.
struct Input {
    parameter: usize,
    slot: Slot,
    /// The name of a field; empty for a variable.
    name: String,
    ty: SqlType,
}

impl Input {
    /// The index of the variable that this input reads. `None` if it reads a field or FOUND.
    fn variable(&self) -> Option<usize> {
        match self.slot {
            Slot::Variable { index, .. } => Some(index),
            Slot::Found | Slot::Field { .. } => None,
        }
    }
}

impl Interpreter {
    /// The value of an expression, with its type. A simple expression is evaluated directly,
    /// without running an SQL statement.
    pub(crate) fn evaluate(&self, sql: &Sql) -> SqlResult<(Datum, SqlType)> {
        let mut preparation = self.sites[sql.number].preparation.borrow_mut();
        let is_current = match &*preparation {
            Preparation::Pending => false,
            Preparation::Statement => true,
            Preparation::Simple(prepared) => self.is_valid(prepared),
        };
        if !is_current {
            // If the expression cannot be prepared, it is run as an SQL statement below. The
            // statement either reports the full error, or succeeds because it sees a newer catalog.
            *preparation = self.prepare(sql).unwrap_or_default();
        }
        match &*preparation {
            Preparation::Simple(prepared) => {
                Ok((self.value_of(&*prepared.expression, prepared)?, prepared.result_type))
            }
            Preparation::Pending | Preparation::Statement => self.evaluate_as_statement(sql),
        }
    }

    /// Runs an assignment. After its first execution, an assignment to a whole variable needs no
    /// lookup by name.
    #[inline]
    pub(crate) fn assign_in_body(
        &mut self,
        path: &[String],
        parts: &[Part],
        sql: &Sql,
    ) -> SqlResult<()> {
        let site = &self.sites[sql.number];
        if let Some(index) = site.target
            && let Preparation::Simple(prepared) = &*site.preparation.borrow()
            && self.is_valid(prepared)
        {
            if let Some(element) = &prepared.appended
                && matches!(&self.values[index], Datum::Array(array) if array.dimensions.len() == 1)
            {
                let value = self.value_of(&**element, prepared)?;
                let Datum::Array(array) = &mut self.values[index] else {
                    unreachable!("an expression assigns to no variable")
                };
                return append(array, value);
            }
            let variable = &self.variables[index];
            if !variable.is_record
                && !variable.not_null
                && variable.ty.is_like(SqlType::new(prepared.result_type.oid))
            {
                // Replacing only the number avoids two copies of a whole `Datum`, which would take
                // longer than the arithmetic.
                let number = match (&self.values[index], &prepared.buffer) {
                    (Datum::Int4(_) | Datum::Int8(_), None) => {
                        prepared.expression.evaluate_integer(&self.values)
                    }
                    _ => None,
                };
                match (number, &mut self.values[index], prepared.result_type.oid) {
                    (Some(number), Datum::Int4(stored), oid::INT4) => *stored = number as i32,
                    (Some(number), Datum::Int8(stored), oid::INT8) => *stored = number,
                    _ => self.values[index] = self.value_of(&*prepared.expression, prepared)?,
                }
                return Ok(());
            }
        }
        self.assign_with_checks(path, parts, sql)
    }

    /// The slow path of an assignment. As needed, it looks up the target, prepares the expression,
    /// and checks or converts the value.
    fn assign_with_checks(&mut self, path: &[String], parts: &[Part], sql: &Sql) -> SqlResult<()> {
        let (value, ty) = self.evaluate(sql)?;
        if let Some(index) = self.sites[sql.number].target {
            self.store(index, value, ty)?;
            self.set_target(sql, index);
            return Ok(());
        }
        let named = self.find(path).filter(|(_, fields)| fields.is_empty()).map(|(index, _)| index);
        if let Some(index) = named.filter(|index| self.is_element_of(*index, parts)) {
            return self.assign_in_place(index, parts, (value, ty));
        }
        self.assign_part(path, parts, value, ty)?;
        if let Some(index) = named.filter(|_| parts.is_empty()) {
            self.set_target(sql, index);
        }
        Ok(())
    }

    /// Records that the expression `sql` is assigned to the variable at `index`, so that later
    /// executions need no lookup by name. If `sql` appends an element to the array in that same
    /// variable, also caches the expression that computes the element.
    fn set_target(&mut self, sql: &Sql, index: usize) {
        let site = &mut self.sites[sql.number];
        site.target = Some(index);
        let Preparation::Simple(prepared) = site.preparation.get_mut() else { return };
        let appended = prepared.expression.as_append().filter(|(parameter, _)| {
            let input = prepared.inputs.iter().find(|input| input.parameter == *parameter);
            input.and_then(Input::variable) == Some(index)
                && self.variables[index].ty.is_like(SqlType::new(prepared.result_type.oid))
        });
        prepared.appended = appended.map(|(_, element)| element);
    }

    fn prepare(&self, sql: &Sql) -> SqlResult<Preparation> {
        let scope = self.scope_of(sql);
        let prepared = self.host.prepare(sql.statement(), scope.id_of(sql), &scope.bindings)?;
        let Some(expression) = prepared else { return Ok(Preparation::Statement) };
        let input = |parameter: usize| {
            let slot = scope.slots[parameter];
            let (name, ty) = match slot {
                Slot::Found => (String::new(), SqlType::new(oid::BOOL)),
                Slot::Variable { index, .. } => (String::new(), self.variables[index].ty),
                Slot::Field { index, field, .. } => {
                    self.variables[index].fields.as_deref().unwrap_or_default()[field].clone()
                }
            };
            Input { parameter, slot, name, ty }
        };
        let inputs: Vec<Input> = expression.inputs().into_iter().map(input).collect();
        let is_direct = inputs.iter().all(|input| input.variable() == Some(input.parameter));
        Ok(Preparation::Simple(Box::new(Prepared {
            result_type: expression.result_type(),
            expression,
            inputs,
            buffer: (!is_direct).then(|| RefCell::new(vec![Datum::Null; scope.slots.len()])),
            appended: None,
        })))
    }

    #[inline]
    fn is_valid(&self, prepared: &Prepared) -> bool {
        let is_unchanged = |input: &Input| match input.slot {
            Slot::Found => true,
            Slot::Variable { index, .. } => self.variables[index].ty == input.ty,
            Slot::Field { index, field, .. } => {
                let now = self.variables[index].fields.as_ref().and_then(|all| all.get(field));
                now.is_some_and(|(name, ty)| *name == input.name && *ty == input.ty)
            }
        };
        prepared.inputs.iter().all(is_unchanged) && prepared.expression.is_current()
    }

    /// Evaluates `expression` with the inputs of `prepared`. `expression` is either the whole
    /// prepared expression or a part of it.
    #[inline]
    fn value_of(&self, expression: &dyn Expression, prepared: &Prepared) -> SqlResult<Datum> {
        match &prepared.buffer {
            None => expression.evaluate(&self.values),
            Some(buffer) => self.value_with(expression, &prepared.inputs, &mut buffer.borrow_mut()),
        }
    }

    /// Evaluates `expression` over copies of its inputs. The copies are dropped afterwards, because
    /// a remaining reference to an array would prevent later assignments from changing it in place.
    fn value_with(
        &self,
        expression: &dyn Expression,
        inputs: &[Input],
        buffer: &mut [Datum],
    ) -> SqlResult<Datum> {
        for input in inputs {
            buffer[input.parameter] = self.value_in(input.slot);
        }
        let value = expression.evaluate(buffer);
        for input in inputs {
            buffer[input.parameter] = Datum::Null;
        }
        value
    }
}
