//! SQL errors and notices, with PostgreSQL's error fields.

use std::borrow::Cow;
use std::error::Error;
use std::fmt;

use limits::Exceeded;

use crate::sqlstate;

pub type SqlResult<T> = Result<T, SqlError>;

/// The severity field of an error or notice.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum Severity {
    #[default]
    Error,
    Fatal,
    Panic,
    Warning,
    Notice,
    Debug,
    Info,
    Log,
}

impl Severity {
    pub fn as_str(self) -> &'static str {
        match self {
            Severity::Error => "ERROR",
            Severity::Fatal => "FATAL",
            Severity::Panic => "PANIC",
            Severity::Warning => "WARNING",
            Severity::Notice => "NOTICE",
            Severity::Debug => "DEBUG",
            Severity::Info => "INFO",
            Severity::Log => "LOG",
        }
    }
}

/// An error or notice for the client. The fields are boxed, so the type is one pointer wide.
#[derive(Clone, PartialEq, Eq)]
pub struct SqlError(Box<ErrorFields>);

/// The fields of an ErrorResponse or NoticeResponse.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct ErrorFields {
    pub severity: Severity,
    /// Five characters, from [`crate::sqlstate`] or chosen by a user's RAISE.
    pub sqlstate: Cow<'static, str>,
    pub message: String,
    pub detail: Option<String>,
    pub hint: Option<String>,
    /// Byte offset (0-based) into the statement's text; the wire layer turns it into a 1-based
    /// character position.
    pub location: Option<u32>,
    pub context: Option<String>,
    pub schema: Option<String>,
    pub table: Option<String>,
    pub column: Option<String>,
    pub data_type: Option<String>,
    pub constraint: Option<String>,
    /// The name of the function that reports this error in PostgreSQL. It is set for the errors
    /// that drivers recognize by this field.
    pub routine: Option<&'static str>,
}

impl SqlError {
    /// Creates an error. The function is marked cold, so that the compiler moves error paths out of
    /// hot code.
    #[cold]
    pub fn new(sqlstate: &'static str, message: impl Into<String>) -> SqlError {
        SqlError(Box::new(ErrorFields {
            sqlstate: Cow::Borrowed(sqlstate),
            message: message.into(),
            ..ErrorFields::default()
        }))
    }

    /// An error whose SQLSTATE is known only at run time.
    #[cold]
    pub fn with_sqlstate(sqlstate: &str, message: impl Into<String>) -> SqlError {
        let mut error = SqlError::new(sqlstate::INTERNAL_ERROR, message);
        error.0.sqlstate = Cow::Owned(sqlstate.to_owned());
        error
    }

    pub fn fields(&self) -> &ErrorFields {
        &self.0
    }

    pub fn fields_mut(&mut self) -> &mut ErrorFields {
        &mut self.0
    }

    pub fn sqlstate(&self) -> &str {
        &self.0.sqlstate
    }

    pub fn message(&self) -> &str {
        &self.0.message
    }

    pub fn severity(mut self, severity: Severity) -> SqlError {
        self.0.severity = severity;
        self
    }

    pub fn detail(mut self, detail: impl Into<String>) -> SqlError {
        self.0.detail = Some(detail.into());
        self
    }

    pub fn hint(mut self, hint: impl Into<String>) -> SqlError {
        self.0.hint = Some(hint.into());
        self
    }

    /// Sets the byte offset in the statement, unless the error already has one.
    pub fn at(mut self, location: u32) -> SqlError {
        self.0.location.get_or_insert(location);
        self
    }

    pub fn context(mut self, context: impl Into<String>) -> SqlError {
        self.0.context = Some(context.into());
        self
    }

    pub fn relation(mut self, schema: impl Into<String>, table: impl Into<String>) -> SqlError {
        self.0.schema = Some(schema.into());
        self.0.table = Some(table.into());
        self
    }

    pub fn column(mut self, column: impl Into<String>) -> SqlError {
        self.0.column = Some(column.into());
        self
    }

    pub fn schema(mut self, schema: impl Into<String>) -> SqlError {
        self.0.schema = Some(schema.into());
        self
    }

    pub fn data_type(mut self, data_type: impl Into<String>) -> SqlError {
        self.0.data_type = Some(data_type.into());
        self
    }

    pub fn constraint(mut self, constraint: impl Into<String>) -> SqlError {
        self.0.constraint = Some(constraint.into());
        self
    }

    pub fn routine(mut self, routine: &'static str) -> SqlError {
        self.0.routine = Some(routine);
        self
    }
}

impl fmt::Display for SqlError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}: {}", self.0.sqlstate, self.0.message)
    }
}

impl fmt::Debug for SqlError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(formatter)
    }
}

impl Error for SqlError {}

impl From<Exceeded> for SqlError {
    fn from(exceeded: Exceeded) -> SqlError {
        let out_of_memory = |subject: &str, limit_bytes: usize, flag: &str| {
            let limit_mib = limit_bytes >> 20;
            SqlError::new(sqlstate::OUT_OF_MEMORY, "out of memory")
                .detail(format!("The {subject} would exceed its memory limit of {limit_mib} MiB."))
                .hint(format!("The limit is set with {flag}."))
        };
        match exceeded {
            Exceeded::Depth => {
                SqlError::new(sqlstate::STATEMENT_TOO_COMPLEX, "stack depth limit exceeded")
            }
            Exceeded::StatementMemory { limit_bytes } => {
                out_of_memory("statement", limit_bytes, "--max-statement-memory")
            }
            Exceeded::NodeMemory { limit_bytes } => {
                out_of_memory("node", limit_bytes, "--max-memory")
            }
            Exceeded::Interrupted(cause) => match cause.downcast::<SqlError>() {
                Ok(error) => *error,
                Err(other) => SqlError::new(sqlstate::QUERY_CANCELED, other.to_string()),
            },
        }
    }
}
