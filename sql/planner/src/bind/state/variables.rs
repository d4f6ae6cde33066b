//! The variables that an expression can refer to besides columns, such as those of a PL/pgSQL
//! function.

use types::SqlType;

use crate::expression::Expr;
use crate::logical::ColumnId;

/// A variable or argument of the function that contains the statement.
#[derive(Clone, Debug, PartialEq)]
pub struct Variable {
    /// The names of the function, blocks or record that may qualify the variable.
    pub qualifiers: Vec<String>,
    /// The variable may be referenced without a qualifier.
    pub bare: bool,
    pub name: String,
    /// The 0-based number of the statement parameter that holds the variable's value.
    pub parameter: usize,
    /// The variable may be referenced by its number, such as `$1`. These variables have the lowest
    /// parameter numbers.
    pub positional: bool,
    pub ty: SqlType,
    /// If set, a name that matches both this variable and a column is an ambiguity error, as in
    /// PL/pgSQL.
    pub conflicts: bool,
}

/// A function's variables, and the values of the keywords VALUE and MERGE_ACTION().
#[derive(Default)]
pub struct Variables<'a> {
    declared: &'a [Variable],
    /// In the body of an inlined table function, the value of each variable. Otherwise empty.
    arguments: Vec<Expr>,
    hide_columns: bool,
    domain_value: Option<Box<Expr>>,
    merge_action: Option<(usize, ColumnId)>,
}

impl<'a> Variables<'a> {
    /// With `hide_columns`, a variable takes precedence over a column of the same name.
    pub fn new(declared: &'a [Variable], hide_columns: bool) -> Variables<'a> {
        Variables { declared, hide_columns, ..Variables::default() }
    }

    pub fn arguments(&self) -> &[Expr] {
        &self.arguments
    }

    pub fn set_arguments(&mut self, arguments: Vec<Expr>) {
        self.arguments = arguments;
    }

    pub fn any_declared(&self) -> bool {
        !self.declared.is_empty()
    }

    /// Whether a variable has this name, or can be qualified with it.
    pub fn uses_name(&self, name: &str) -> bool {
        let uses =
            |one: &Variable| one.name == name || one.qualifiers.iter().any(|own| own == name);
        self.declared.iter().any(uses)
    }

    /// The highest `n` for which `$n` is a variable, or `None` if there are no variables.
    pub fn last_positional(&self) -> Option<usize> {
        self.any_declared().then(|| self.declared.iter().filter(|one| one.positional).count())
    }

    /// The variable `$number`, if it is more than the parameter of that number: the result variable
    /// `$0`, a string with a collation, or an anonymous record, whose type identifies its fields.
    pub fn numbered(&self, number: u32) -> Option<Expr> {
        let found = self.declared.iter().find(|variable| match number {
            0 => variable.name == "$0",
            _ => {
                variable.positional
                    && variable.parameter + 1 == number as usize
                    && (variable.ty.oid == types::oid::RECORD
                        || variable.ty.collation != types::Collation::Default)
            }
        })?;
        Some(Expr::Parameter { number: found.parameter, ty: found.ty })
    }

    pub fn hide_columns(&self) -> bool {
        self.hide_columns
    }

    /// Looks up the innermost variable with this name. Returns its value and
    /// [`Variable::conflicts`].
    pub fn find(&self, fields: &[String]) -> Option<(Expr, bool)> {
        let found = self.declared.iter().rev().find(|variable| match fields {
            [name] => variable.bare && variable.name == *name,
            [qualifier, name] => variable.name == *name && variable.qualifiers.contains(qualifier),
            _ => false,
        })?;
        Some((Expr::Parameter { number: found.parameter, ty: found.ty }, found.conflicts))
    }

    /// The expression that the keyword VALUE stands for. It is set only while a domain's constraint
    /// is being bound.
    pub fn domain_value(&self) -> Option<&Expr> {
        self.domain_value.as_deref()
    }

    /// Sets the expression that VALUE stands for in a domain's constraint, and returns the previous
    /// one.
    pub fn set_domain_value(&mut self, value: Option<Expr>) -> Option<Expr> {
        std::mem::replace(&mut self.domain_value, value.map(Box::new)).map(|previous| *previous)
    }

    /// The query level and the column that MERGE_ACTION() reads. They are set only while the binder
    /// is in the RETURNING list of MERGE.
    pub fn merge_action(&self) -> Option<(usize, ColumnId)> {
        self.merge_action
    }

    pub fn set_merge_action(&mut self, column: Option<(usize, ColumnId)>) {
        self.merge_action = column;
    }
}
