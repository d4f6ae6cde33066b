//! Compile-time checks of a PL/pgSQL body: variable names, labels and the form of RETURN. CREATE
//! FUNCTION and DO run these checks.

use types::sqlstate;

use crate::parser::{Parse, ParseError, Parser};

/// The kind of result, which determines the forms of RETURN that are allowed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Returns {
    Value,
    Set,
    Nothing,
    /// The function's result consists of its OUT parameters.
    Arguments,
    Procedure,
}

/// The properties of the function that a body is compiled for.
#[derive(Clone, Debug)]
pub struct CompileContext {
    pub returns: Returns,
    /// The names of the arguments, or of a trigger's special variables.
    pub variables: Vec<String>,
}

/// A block or loop around a statement.
pub(crate) struct Enclosing {
    pub label: Option<String>,
    pub is_loop: bool,
}

/// The variables in scope, innermost last, each with whether it is CONSTANT.
pub(crate) type Names = Vec<(String, bool)>;

impl Parser<'_> {
    /// Builds an error whose position is the token at index `token`.
    pub(crate) fn error_at(
        &self,
        token: usize,
        sqlstate: &'static str,
        message: String,
    ) -> ParseError {
        let token = self.tokens.get(token);
        let position = Some(token.map_or(self.body.len(), |token| token.start));
        ParseError {
            sqlstate,
            message,
            hint: None,
            line: token.map_or(1, |token| token.line),
            position,
        }
    }

    /// Checks that an assignment target is a known variable and not CONSTANT. `token` is the index
    /// of the target's first token.
    pub(crate) fn require_variable(&self, target: &[String], token: usize) -> Parse<()> {
        let Some(names) = &self.names else { return Ok(()) };
        let Some(first) = target.first().filter(|first| !first.starts_with('$')) else {
            return Ok(());
        };
        match names.iter().rev().find(|(known, _)| known == first) {
            Some((_, true)) => {
                let message = format!("variable \"{first}\" is declared CONSTANT");
                Err(self.error_at(token, "22005", message))
            }
            // Reject an unknown name only if it is unqualified. In a qualified name, the first part
            // may be a block label or the function's name instead of a variable.
            None if target.len() == 1 => {
                let message = format!("\"{first}\" is not a known variable");
                Err(self.error_at(token, sqlstate::SYNTAX_ERROR, message))
            }
            _ => Ok(()),
        }
    }

    /// Checks that EXIT or CONTINUE has a target. Without a label, the statement must be inside a
    /// loop. With a label, it must be inside the loop of that name, or for EXIT, inside the block
    /// of that name. `word` is the token index of the keyword, and the label is the next token.
    pub(crate) fn require_exit_target(
        &self,
        is_continue: bool,
        label: Option<&String>,
        word: usize,
    ) -> Parse<()> {
        if self.names.is_none() {
            return Ok(());
        }
        let Some(label) = label else {
            if self.enclosing.iter().any(|enclosing| enclosing.is_loop) {
                return Ok(());
            }
            let message = match is_continue {
                true => "CONTINUE cannot be used outside a loop",
                false => "EXIT cannot be used outside a loop, unless it has a label",
            };
            return Err(self.error_at(word, sqlstate::SYNTAX_ERROR, message.to_owned()));
        };
        let found =
            self.enclosing.iter().rev().find(|enclosing| enclosing.label.as_ref() == Some(label));
        let message = match found {
            Some(enclosing) if is_continue && !enclosing.is_loop => {
                format!("block label \"{label}\" cannot be used in CONTINUE")
            }
            Some(_) => return Ok(()),
            None => format!(
                "there is no label \"{label}\" attached to any block or loop enclosing this statement"
            ),
        };
        Err(self.error_at(word + 1, sqlstate::SYNTAX_ERROR, message))
    }

    /// Checks that this function may use RETURN with an expression. The parser is at the
    /// expression.
    pub(crate) fn require_return_value_allowed(&self) -> Parse<()> {
        let (message, hint) = match self.returns {
            Some(Returns::Set) => (
                "RETURN cannot have a parameter in function returning set",
                Some("Use RETURN NEXT or RETURN QUERY."),
            ),
            Some(Returns::Nothing) => {
                ("RETURN cannot have a parameter in function returning void", None)
            }
            Some(Returns::Arguments) => {
                ("RETURN cannot have a parameter in function with OUT parameters", None)
            }
            Some(Returns::Procedure) => ("RETURN cannot have a parameter in a procedure", None),
            Some(Returns::Value) | None => return Ok(()),
        };
        let failure = self.error_at(self.at, sqlstate::DATATYPE_MISMATCH, message.to_owned());
        Err(ParseError { hint, ..failure })
    }

    /// Checks that RETURN NEXT or RETURN QUERY is in a set-returning function. Both keywords have
    /// been consumed.
    pub(crate) fn require_set(&self, what: &str) -> Parse<()> {
        match self.returns {
            Some(Returns::Set) | None => Ok(()),
            Some(_) => Err(self.error_at(
                self.at - 2,
                sqlstate::DATATYPE_MISMATCH,
                format!("cannot use {what} in a non-SETOF function"),
            )),
        }
    }
}
