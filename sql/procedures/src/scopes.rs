//! Maps the PL/pgSQL variables in scope to the parameters of a SQL statement. The mapping is
//! cached, and all calls of a function share it.
//!
//! A statement's position in the function determines the names in its scope, but not their types. A
//! record takes the shape of each row that is assigned to it, a trigger function may serve several
//! tables, and an argument may be polymorphic. Each combination of names and types is a separate
//! scope with its own plans.
//!
//! A plan's key is the statement's number and that of its scope. Beyond 256 scopes in a function,
//! and for `EXECUTE`, the key contains the statement's text.

use std::sync::Arc;

use limits::shared::Mutex;
use types::{Datum, SqlType, oid};

use crate::host::{Binding, StatementId};
use crate::interpreter::{Interpreter, Variable};
use crate::tree::Sql;

/// The maximum number of cached scopes per function. The limit keeps the linear search of the cache
/// short.
const MAXIMUM_SCOPES: usize = 256;
/// The maximum total number of bindings in a function's cached scopes. The limit bounds the cache's
/// memory.
const MAXIMUM_BINDINGS: usize = 16_384;

/// Where the value of a name in a SQL statement is stored. `index` is the position of the PL/pgSQL
/// variable that holds the value, and `named` is the position of the variable that has the name.
/// The two positions differ only if the name is an alias.
#[derive(Clone, Copy)]
pub(crate) enum Slot {
    Found,
    Variable { named: usize, index: usize },
    Field { named: usize, index: usize, field: usize },
}

/// The variables that a statement can refer to.
pub(crate) struct Scope {
    /// This scope's index in the [`Scopes`] cache, or `None` if the cache was full. If there is no
    /// index, the session finds a statement's cached plan by the statement's text and bindings
    /// instead.
    number: Option<usize>,
    /// The variables from which a cached scope was resolved.
    variables: Vec<Variable>,
    /// The source of each SQL parameter's value. The variables come first, in the order of
    /// [`Interpreter::values`], so the function's arguments are `$1`, `$2` and so on. `FOUND` and
    /// the fields of records come after them.
    pub slots: Vec<Slot>,
    pub bindings: Vec<Binding>,
}

impl Scope {
    pub(crate) fn id_of(&self, sql: &Sql) -> Option<StatementId> {
        self.number.map(|scope| StatementId { statement: sql.number, scope })
    }

    fn has_types_of(&self, variables: &[Variable]) -> bool {
        let mut pairs = self.variables.iter().zip(variables);
        self.variables.len() == variables.len()
            && pairs.all(|(own, other)| own.ty == other.ty && has_same_fields(own, other))
    }

    fn has_names_of(&self, variables: &[Variable]) -> bool {
        self.variables.iter().zip(variables).all(|(own, other)| {
            own.name == other.name
                && own.qualifier == other.qualifier
                && own.alias_of == other.alias_of
        })
    }
}

fn has_same_fields(one: &Variable, other: &Variable) -> bool {
    matches!((&one.fields, &other.fields), (Some(one), Some(other)) if Arc::ptr_eq(one, other))
        || one.fields == other.fields
}

/// A cache of the scopes that the calls of one function have resolved. A scope does not depend on
/// the catalog or on a setting, so it stays valid when the function's plans are discarded.
#[derive(Default)]
pub struct Scopes(Mutex<Vec<Arc<Scope>>>);

impl Scopes {
    fn find(&self, variables: &[Variable]) -> Option<Arc<Scope>> {
        let known = self.0.lock();
        known.iter().find(|one| one.has_types_of(variables) && one.has_names_of(variables)).cloned()
    }

    /// Numbers and caches a scope that was resolved from `variables`, unless the cache is full.
    fn add(&self, scope: Scope, variables: &[Variable]) -> Arc<Scope> {
        let mut known = self.0.lock();
        let bindings: usize = known.iter().map(|one| one.bindings.len()).sum();
        if known.len() >= MAXIMUM_SCOPES || bindings + scope.bindings.len() > MAXIMUM_BINDINGS {
            return Arc::new(scope);
        }
        let (number, variables) = (Some(known.len()), variables.to_vec());
        let scope = Arc::new(Scope { number, variables, ..scope });
        known.push(Arc::clone(&scope));
        scope
    }
}

impl Interpreter {
    /// Returns the scope in which to run `sql`. Reuses the scope of the statement's previous
    /// execution, unless a variable's type has changed.
    pub(crate) fn scope_of(&self, sql: &Sql) -> Arc<Scope> {
        let mut previous = self.sites[sql.number].scope.borrow_mut();
        if let Some(scope) = previous.as_ref().filter(|scope| scope.has_types_of(&self.variables)) {
            return Arc::clone(scope);
        }
        let scope = self.scope();
        *previous = scope.number.is_some().then(|| Arc::clone(&scope));
        scope
    }

    /// The scope of the current variables.
    pub(crate) fn scope(&self) -> Arc<Scope> {
        limits::check();
        let known = self.scopes.find(&self.variables);
        known.unwrap_or_else(|| self.scopes.add(self.resolve(), &self.variables))
    }

    fn resolve(&self) -> Scope {
        let whole = |(named, variable): (usize, &Variable)| Slot::Variable {
            named,
            index: variable.alias_of.unwrap_or(named),
        };
        let mut slots: Vec<Slot> = self.variables.iter().enumerate().map(whole).collect();
        let mut bindings = Vec::new();
        for slot in self.visible_slots() {
            let parameter = match slot {
                Slot::Variable { named, .. } => named,
                Slot::Found | Slot::Field { .. } => {
                    slots.push(slot);
                    slots.len() - 1
                }
            };
            bindings.push(self.binding(slot, parameter));
        }
        Scope { number: None, variables: Vec::new(), slots, bindings }
    }

    /// Every variable and field in scope; later ones hide earlier ones of the same name.
    fn visible_slots(&self) -> Vec<Slot> {
        let mut slots: Vec<Slot> =
            (0..self.arguments).map(|index| Slot::Variable { named: index, index }).collect();
        if self.variables[..self.arguments].iter().all(|argument| argument.name != "found") {
            slots.push(Slot::Found);
        }
        for (named, variable) in self.variables.iter().enumerate() {
            let index = variable.alias_of.unwrap_or(named);
            let fields = self.variables[index].fields.as_ref().map_or(0, |all| all.len());
            slots.extend((0..fields).map(|field| Slot::Field { named, index, field }));
            if named >= self.arguments {
                slots.push(Slot::Variable { named, index });
            }
        }
        slots
    }

    fn binding(&self, slot: Slot, parameter: usize) -> Binding {
        let (qualifier, name, ty) = match slot {
            Slot::Found => (Some(&*self.signature.name), "found", SqlType::new(oid::BOOL)),
            Slot::Variable { named, index } => {
                let named = &self.variables[named];
                (named.qualifier.as_deref(), &*named.name, self.variables[index].ty)
            }
            Slot::Field { named, index, field } => {
                let fields = self.variables[index].fields.as_deref().unwrap_or_default();
                (Some(&*self.variables[named].name), fields[field].0.as_str(), fields[field].1)
            }
        };
        Binding {
            qualifiers: qualifier.into_iter().map(str::to_owned).collect(),
            bare: match slot {
                Slot::Found => true,
                Slot::Variable { named, .. } => !self.variables[named].needs_qualifier,
                Slot::Field { .. } => false,
            },
            name: name.to_owned(),
            ty,
            parameter,
            positional: parameter < self.positional,
        }
    }

    pub(crate) fn value_in(&self, slot: Slot) -> Datum {
        match slot {
            Slot::Found => Datum::Bool(self.found),
            Slot::Variable { index, .. } => self.values[index].clone(),
            Slot::Field { index, field, .. } => match &self.values[index] {
                Datum::Record(values) => values.get(field).map_or(Datum::Null, |one| one.1.clone()),
                _ => Datum::Null,
            },
        }
    }

    /// The current value of each parameter of `scope`.
    pub(crate) fn parameters(&self, scope: &Scope) -> Vec<Datum> {
        scope.slots.iter().map(|slot| self.value_in(*slot)).collect()
    }
}
