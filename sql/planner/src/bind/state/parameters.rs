//! The types of a statement's parameters `$1`, `$2`, …, declared or inferred from their uses.

use types::{Oid, SqlError, SqlResult, SqlType, oid, sqlstate};

use crate::bind::error;
use crate::expression::Expr;

/// The most parameters that a statement may have, because the wire protocol counts them in 16 bits.
const MAXIMUM_PARAMETERS: usize = 65_535;

#[derive(Clone)]
pub struct Parameters {
    /// The type of each parameter, or `None` until a use of the parameter determines it.
    types: Vec<Option<SqlType>>,
    /// If set, any reference to a parameter such as `$1` is an error.
    are_forbidden: bool,
}

impl Parameters {
    /// A parameter that is declared with type 0 or `unknown` gets its type inferred from its uses.
    pub fn new(declared: &[Oid], are_forbidden: bool) -> Parameters {
        let known = |&ty: &Oid| (ty != 0 && ty != oid::UNKNOWN).then(|| SqlType::new(ty));
        Parameters { types: declared.iter().map(known).collect(), are_forbidden }
    }

    /// Binds a reference to the parameter `$number`. A number above `last` is an error. Without
    /// that limit, a parameter that was not declared is added to the statement.
    pub fn reference(
        &mut self,
        number: u32,
        last: Option<usize>,
        location: u32,
    ) -> SqlResult<Expr> {
        let last = last.unwrap_or(MAXIMUM_PARAMETERS);
        if number == 0 || number as usize > last || self.are_forbidden {
            let message = format!("there is no parameter ${number}");
            return Err(error(sqlstate::UNDEFINED_PARAMETER, message, location));
        }
        let index = number as usize - 1;
        if self.types.len() <= index {
            self.types.resize(index + 1, None);
        }
        let ty = self.types[index].unwrap_or(SqlType::new(oid::UNKNOWN));
        Ok(Expr::Parameter { number: index, ty })
    }

    /// Sets the type of the parameter at the 0-based `index`, and returns a typed reference to it.
    pub fn infer(&mut self, index: usize, ty: SqlType) -> Expr {
        self.types[index] = Some(ty);
        Expr::Parameter { number: index, ty }
    }

    /// The types of all parameters. Fails with 42P18 if one is undetermined.
    pub fn types(&self) -> SqlResult<Vec<SqlType>> {
        let undetermined = |number: usize| {
            let message = format!("could not determine data type of parameter ${number}");
            SqlError::new(sqlstate::INDETERMINATE_DATATYPE, message)
        };
        (1..).zip(&self.types).map(|(number, ty)| ty.ok_or_else(|| undetermined(number))).collect()
    }
}
