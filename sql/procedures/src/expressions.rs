//! Evaluates the simple expressions of a body directly: prepared once, then given only the variables that they read.

use std::cell::RefCell;
use std::collections::BTreeMap;

use types::{Datum, SqlResult, SqlType};

use crate::host::Expression;
use crate::interpreter::{Interpreter, Variable};
use crate::tree::Part;
use crate::variables::Slot;

/// By the address of the expression's text in the body, which also fixes the variables in scope. `None` for one that needs a
/// statement.
#[derive(Default)]
pub(crate) struct PreparedExpressions<'a>(RefCell<BTreeMap<usize, Option<Prepared<'a>>>>);

struct Prepared<'a> {
    expression: Box<dyn Expression + 'a>,
    result_type: SqlType,
    inputs: Vec<Input>,
    /// NULL between evaluations.
    values: Vec<Datum>,
    /// The variable that it is assigned to, if that is no record and may be NULL.
    target: Option<usize>,
}

/// A variable or field that an expression reads, as it was at preparation. A record changes its fields when it is assigned.
struct Input {
    position: usize,
    slot: Slot,
    name: String,
    ty: SqlType,
}

impl<'a> Interpreter<'a> {
    /// As [`Interpreter::evaluate`]. `text` must be borrowed from the running block.
    pub(crate) fn evaluate_in_body(&self, text: &str) -> SqlResult<(Datum, SqlType)> {
        let address = text.as_ptr().addr();
        let mut known = self.prepared.0.borrow_mut();
        match known.get_mut(&address) {
            Some(Some(prepared)) if self.is_valid(prepared) => return self.evaluate_with(prepared),
            Some(None) => return self.evaluate(text),
            Some(Some(_)) | None => {}
        }
        // A statement reports the error in full, or succeeds with a newer catalog.
        let Ok(prepared) = self.prepare(text) else { return self.evaluate(text) };
        let entry = known.entry(address).or_default();
        *entry = prepared;
        match entry {
            Some(prepared) => self.evaluate_with(prepared),
            None => self.evaluate(text),
        }
    }

    /// Runs an assignment. From its second run on, one to a plain variable needs no lookup by name.
    pub(crate) fn assign_in_body(
        &mut self,
        path: &[String],
        parts: &[Part],
        text: &str,
    ) -> SqlResult<()> {
        let (address, mut known) = (text.as_ptr().addr(), self.prepared.0.borrow_mut());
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
        self.assign_part(path, parts, value, ty)?;
        let whole = self.find(path).filter(|(_, fields)| fields.is_empty() && parts.is_empty());
        if let Some(Some(prepared)) = self.prepared.0.get_mut().get_mut(&address) {
            let is_plain = |variable: &Variable| !variable.is_record && !variable.not_null;
            prepared.target =
                whole.map(|(index, _)| index).filter(|index| is_plain(&self.variables[*index]));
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
        for input in &prepared.inputs {
            prepared.values[input.position] = self.value_in(input.slot);
        }
        let value = prepared.expression.evaluate(&prepared.values);
        for input in &prepared.inputs {
            prepared.values[input.position] = Datum::Null;
        }
        value
    }
}
