//! What a run reports.

use std::fmt;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A node has exited, or does not start.
    Death,
    Memory,
    Space,
    /// Another role or a superuser gets no answer.
    Starvation,
    WrongAnswer,
    /// A cost per row grows with the size.
    Growth,
    /// A legal statement fails or hangs.
    Failure,
    /// A commit's outcome is unknown, or a statement keeps conflicting. Elections on an overloaded
    /// machine cause both, so this ends a shape without failing it.
    Inconclusive,
}

#[derive(Clone, Debug)]
pub struct Finding {
    pub kind: Kind,
    pub text: String,
}

/// The result of a step. An error ends the run of its shape.
pub type Outcome<T = ()> = Result<T, Finding>;

impl Finding {
    pub fn new(kind: Kind, text: impl Into<String>) -> Finding {
        Finding { kind, text: text.into() }
    }

    pub fn is_failure(&self) -> bool {
        self.kind != Kind::Inconclusive
    }

    /// Says where the finding was made.
    pub fn at(self, place: &str) -> Finding {
        Finding::new(self.kind, format!("{place}: {}", self.text))
    }
}

impl From<tokio_postgres::Error> for Finding {
    fn from(error: tokio_postgres::Error) -> Finding {
        let Some(error) = error.as_db_error() else {
            return Finding::new(Kind::Failure, format!("{error:?}"));
        };
        let kind = match error.code().code() {
            "40001" | "40003" | "08007" => Kind::Inconclusive,
            "53100" => Kind::Space,
            "53200" => Kind::Memory,
            _ => Kind::Failure,
        };
        Finding::new(kind, format!("{} ({})", error.message(), error.code().code()))
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{:?}, {}", self.kind, self.text)
    }
}

/// Fails unless a query has given the expected numbers.
pub fn expect_answer(what: &str, found: &[i64], expected: &[i64]) -> Outcome {
    match found == expected {
        true => Ok(()),
        false => {
            Err(Finding::new(Kind::WrongAnswer, format!("{what}: {found:?}, not {expected:?}")))
        }
    }
}
