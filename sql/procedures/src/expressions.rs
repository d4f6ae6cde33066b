//! The fast path for simple expressions: each is prepared once, then evaluated with only the
//! variables that it reads.

use std::cell::RefCell;
use std::collections::BTreeMap;

use types::{Datum, SqlResult, SqlType};

use crate::elements::append;
use crate::host::Expression;
use crate::interpreter::Interpreter;
use crate::tree::Part;
use crate::variables::Slot;

/// Prepared expressions, keyed by the address of their text in the function body. The address
/// identifies one place in the body, and so also the variables in scope. `None` marks an expression
/// that must run as a statement.
#[derive(Default)]
pub(crate) struct PreparedExpressions<'a>(RefCell<BTreeMap<usize, Option<Prepared<'a>>>>);

struct Prepared<'a> {
    expression: Box<dyn Expression + 'a>,
    result_type: SqlType,
    inputs: Vec<Input>,
    /// A reusable buffer for the input values, indexed by binding. All entries are NULL between
    /// evaluations.
    values: Vec<Datum>,
    /// The variable that receives the result, unless that variable is a record or NOT NULL.
    target: Option<usize>,
    /// Set if the statement is `a := a || x` or `a := array_append(a, x)`. Holds the index of the
    /// variable `a`, and the expression `x`.
    append: Option<(usize, Box<dyn Expression>)>,
}

/// A variable or field that an expression reads, with its name and type at preparation. Assigning a
/// record can change both, which invalidates the expression.
struct Input {
    position: usize,
    slot: Slot,
    name: String,
    ty: SqlType,
}

impl<'a> Interpreter<'a> {
    /// Like [`Interpreter::evaluate`], but caches the prepared expression. `text` must be borrowed
    /// from the running block, because its address is the cache key.
    pub(crate) fn evaluate_in_body(&self, text: &str) -> SqlResult<(Datum, SqlType)> {
        let address = text.as_ptr().addr();
        let mut known = self.prepared.0.borrow_mut();
        match known.get_mut(&address) {
            Some(Some(prepared)) if self.is_valid(prepared) => return self.evaluate_with(prepared),
            Some(None) => return self.evaluate(text),
            Some(Some(_)) | None => {}
        }
        // If preparation fails, run the expression as a statement, which reports the full error or
        // succeeds with a newer catalog.
        let Ok(prepared) = self.prepare(text) else { return self.evaluate(text) };
        let entry = known.entry(address).or_default();
        *entry = prepared;
        match entry {
            Some(prepared) => self.evaluate_with(prepared),
            None => self.evaluate(text),
        }
    }

    /// Runs an assignment. After its first execution, an assignment to a plain variable needs no
    /// lookup by name.
    pub(crate) fn assign_in_body(
        &mut self,
        path: &[String],
        parts: &[Part],
        text: &str,
    ) -> SqlResult<()> {
        let (address, mut known) = (text.as_ptr().addr(), self.prepared.0.borrow_mut());
        if let Some(Some(prepared)) = known.get_mut(&address)
            && let Some((index, element)) = &prepared.append
            && matches!(&self.variables[*index].value, Datum::Array(array) if array.dimensions.len() == 1)
            && self.is_valid(prepared)
        {
            let value = self.run_with(&**element, &prepared.inputs, &mut prepared.values)?;
            let Datum::Array(array) = &mut self.variables[*index].value else {
                unreachable!("an expression assigns to no variable")
            };
            return append(array, value);
        }
        if let Some(Some(prepared)) = known.get_mut(&address)
            && let Some(index) = prepared.target
            && self.variables[index].ty == SqlType::new(prepared.result_type.oid)
            && self.is_valid(prepared)
        {
            self.variables[index].value = self.value_of(prepared)?;
            return Ok(());
        }
        drop(known);
        let (value, ty) = self.evaluate_in_body(text)?;
        let named = self.find(path).filter(|(_, fields)| fields.is_empty()).map(|(index, _)| index);
        if let Some(index) = named.filter(|index| self.is_element_of(*index, parts)) {
            return self.assign_in_place(index, parts, (value, ty));
        }
        self.assign_part(path, parts, value, ty)?;
        if let Some(index) = named.filter(|_| parts.is_empty())
            && let Some(Some(prepared)) = self.prepared.0.get_mut().get_mut(&address)
        {
            let variable = &self.variables[index];
            prepared.target = (!variable.is_record && !variable.not_null).then_some(index);
            let is_target = |position: usize| {
                let input = prepared.inputs.iter().find(|input| input.position == position);
                matches!(input, Some(Input { slot: Slot::Variable { index: read, .. }, .. }) if *read == index)
            };
            let appended = prepared.expression.as_append().filter(|(position, _)| {
                is_target(*position) && variable.ty == SqlType::new(ty.oid)
            });
            prepared.append = appended.map(|(_, element)| (index, element));
        }
        Ok(())
    }

    fn prepare(&self, text: &str) -> SqlResult<Option<Prepared<'a>>> {
        let (slots, bindings) = (self.slots(), self.bindings());
        let Some(expression) = self.host.prepare(&format!("SELECT {text}"), &bindings)? else {
            return Ok(None);
        };
        let input = |position: usize| {
            let (name, ty) = (bindings[position].name.clone(), bindings[position].ty);
            Input { position, slot: slots[position], name, ty }
        };
        let inputs = expression.inputs().into_iter().map(input).collect();
        let result_type = expression.result_type();
        Ok(Some(Prepared {
            expression,
            result_type,
            inputs,
            values: vec![Datum::Null; slots.len()],
            target: None,
            append: None,
        }))
    }

    fn is_valid(&self, prepared: &Prepared<'_>) -> bool {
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

    fn evaluate_with(&self, prepared: &mut Prepared<'_>) -> SqlResult<(Datum, SqlType)> {
        Ok((self.value_of(prepared)?, prepared.result_type))
    }

    #[inline]
    fn value_of(&self, prepared: &mut Prepared<'_>) -> SqlResult<Datum> {
        self.run_with(&*prepared.expression, &prepared.inputs, &mut prepared.values)
    }

    #[inline]
    fn run_with(
        &self,
        expression: &dyn Expression,
        inputs: &[Input],
        values: &mut [Datum],
    ) -> SqlResult<Datum> {
        for input in inputs {
            values[input.position] = self.value_in(input.slot);
        }
        let value = expression.evaluate(values);
        for input in inputs {
            values[input.position] = Datum::Null;
        }
        value
    }
}
