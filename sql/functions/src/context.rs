//! The interface through which functions access their session.

use std::sync::Arc;

pub use types::formats::{ByteaFormat, DateFormat, DateOrder, Formats, IntervalFormat};
use types::{Datum, Oid, Row, SqlError, SqlResult, sqlstate};

pub use crate::collations::bounds::BoundType;

use crate::bodies::text_search::{Dictionary, Mappings};

/// A call of a user-defined function.
pub struct RoutineCall<'a> {
    pub routine: Oid,
    pub arguments: &'a [Datum],
    /// The actual argument types, which polymorphic functions need. If an aggregate makes the call,
    /// its OID follows them.
    pub argument_types: &'a [Oid],
    /// The collation of the arguments; 0 for the default.
    pub collation: Oid,
    pub result: Oid,
    /// The types of the result columns; empty for a scalar result.
    pub columns: &'a [types::SqlType],
}

impl RoutineCall<'_> {
    /// The aggregate that calls its transition or final function.
    pub fn aggregate(&self) -> Option<Oid> {
        self.argument_types.get(self.arguments.len()).copied()
    }
}

/// The structure of a user-defined type.
pub enum TypeLayout {
    Domain {
        base: Oid,
        modifier: i32,
    },
    Array(Oid),
    /// The name, type and modifier of each field.
    Composite(Vec<(String, Oid, i32)>),
}

/// The session, transaction and statement in which an expression is evaluated. [`NoSession`] is
/// sufficient for a constant expression of built-in types.
pub trait EvalContext: Send + Sync {
    fn formats(&self) -> &Formats;

    /// Whether case conversion and character classes apply only to ASCII characters, as under the
    /// collation `C` (see [`crate::collations::ascii`]).
    fn is_ascii_locale(&self) -> bool;

    /// `now()`: microseconds since 2000-01-01 UTC at the transaction's start.
    fn transaction_time(&self) -> i64;

    fn statement_time(&self) -> i64;

    /// `clock_timestamp()`.
    fn clock_time(&self) -> i64;

    /// A uniformly distributed number from the session's generator, which `setseed` seeds.
    fn random(&self) -> u64;

    fn set_seed(&self, seed: f64) -> SqlResult<()>;

    fn current_user(&self) -> String;

    fn session_user(&self) -> String;

    fn current_database(&self) -> String;

    /// The schemas in `search_path` that exist, optionally preceded by the implicit `pg_catalog`.
    fn search_path(&self, with_implicit: bool) -> Vec<String>;

    fn setting(&self, name: &str) -> SqlResult<Option<String>>;

    fn set_setting(&self, name: &str, _value: &str, _is_local: bool) -> SqlResult<String> {
        Err(SqlError::new(
            sqlstate::FEATURE_NOT_SUPPORTED,
            format!("parameter \"{name}\" cannot be set here"),
        ))
    }

    fn backend_pid(&self) -> i32;

    /// Fails with 57014 if the statement was cancelled or timed out. Long loops must call it.
    fn check_interrupts(&self) -> SqlResult<()>;

    /// Called before a function sleeps, so that the session can first request the locks that it has
    /// put off.
    fn before_sleep(&self) -> SqlResult<()> {
        Ok(())
    }

    /// The size of the largest value that a function may build, in bytes. This is
    /// PostgreSQL's limit of 1 GiB − 1.
    fn maximum_value_bytes(&self) -> usize {
        (1 << 30) - 1
    }

    /// Runs a function that needs the catalog or session state: sequences, comments, privileges,
    /// advisory locks, cancellation and so on.
    fn catalog_function(&self, name: &str, _arguments: &[Datum]) -> SqlResult<Datum> {
        Err(SqlError::new(
            sqlstate::FEATURE_NOT_SUPPORTED,
            format!("function {name} is not available here"),
        ))
    }

    fn catalog_set_function(&self, name: &str, _arguments: &[Datum]) -> SqlResult<Vec<Row>> {
        Err(SqlError::new(
            sqlstate::FEATURE_NOT_SUPPORTED,
            format!("function {name} is not available here"),
        ))
    }

    /// Runs SQL text on behalf of a function such as `ts_stat`. Returns the column types and the
    /// rows.
    fn query(&self, _sql: &str) -> SqlResult<(Vec<Oid>, Vec<Row>)> {
        Err(SqlError::new(
            sqlstate::FEATURE_NOT_SUPPORTED,
            "a function that runs a query cannot be called here",
        ))
    }

    /// Runs a user-defined function. Each row has one datum per output column.
    fn call_routine(&self, call: &RoutineCall<'_>) -> SqlResult<Vec<Row>> {
        Err(SqlError::new(
            sqlstate::FEATURE_NOT_SUPPORTED,
            format!("function with OID {} cannot be called here", call.routine),
        ))
    }

    /// Input of `regclass` and the other OID alias types: looks up the object that `text` names.
    fn object_by_name(&self, _reg_type: Oid, text: &str) -> SqlResult<Oid> {
        Err(SqlError::new(sqlstate::UNDEFINED_OBJECT, format!("\"{text}\" does not exist")))
    }

    /// Output of `regclass` and the other OID alias types. `None` if the object does not exist, in
    /// which case PostgreSQL prints the OID.
    fn object_name(&self, reg_type: Oid, object: Oid) -> Option<String>;

    /// Parses the text form of a user-defined type (enum, domain, composite).
    fn user_type_input(&self, type_oid: Oid, _text: &str) -> SqlResult<Datum> {
        Err(SqlError::new(sqlstate::UNDEFINED_OBJECT, format!("type {type_oid} does not exist")))
    }

    /// Like [`EvalContext::user_type_input`], for the binary format.
    fn user_type_receive(&self, type_oid: Oid, _bytes: &[u8]) -> SqlResult<Datum> {
        Err(SqlError::new(sqlstate::UNDEFINED_OBJECT, format!("type {type_oid} does not exist")))
    }

    /// The type modifier that a domain gives to its base type.
    fn domain_modifier(&self, domain: Oid) -> i32;

    /// Checks a value against a domain's constraints. Fails with 23502 or 23514.
    fn check_domain(&self, domain: Oid, value: &Datum) -> SqlResult<()>;

    /// The structure of a user-defined type, such as the fields of a composite type. Returns `None`
    /// for built-in types, enums and ranges.
    fn type_layout(&self, type_oid: Oid) -> Option<TypeLayout>;

    /// The mappings of a user-defined text search configuration.
    fn text_search_mappings(&self, configuration: Oid) -> Option<Mappings>;

    /// A user-defined text search dictionary.
    fn text_search_dictionary(&self, dictionary: Oid) -> Option<Dictionary>;

    /// The labels of an enum, or of a domain over one, with their sort positions. `None` for other
    /// types.
    fn enum_labels(&self, type_oid: Oid) -> Option<Vec<(String, f32)>>;

    /// The bounds of a user-defined range or multirange type.
    fn range_bounds(&self, type_oid: Oid) -> Option<BoundType>;

    /// The names of the fields of a composite type; `None` if it is `record` or not composite.
    fn field_names(&self, type_oid: Oid) -> Option<Arc<[String]>>;

    /// As [`EvalContext::field_names`], but also for a row that a function has returned as `record`.
    fn names_of_row(
        &self,
        type_oid: Oid,
        _row: &[(Oid, Datum)],
    ) -> SqlResult<Option<Arc<[String]>>> {
        Ok(self.field_names(type_oid))
    }

    /// Whether the current user may read a column, so that error messages may include its value.
    fn may_read(&self, relation: types::Oid, column: i16) -> bool;

    /// Sends a NOTICE or WARNING to the client.
    fn notice(&self, notice: SqlError);
}

/// A context outside of any session.
#[derive(Debug, Default)]
pub struct NoSession {
    formats: Formats,
}

impl EvalContext for NoSession {
    fn formats(&self) -> &Formats {
        &self.formats
    }

    fn is_ascii_locale(&self) -> bool {
        false
    }

    fn transaction_time(&self) -> i64 {
        0
    }

    fn statement_time(&self) -> i64 {
        self.transaction_time()
    }

    fn clock_time(&self) -> i64 {
        self.transaction_time()
    }

    fn random(&self) -> u64 {
        0
    }

    fn set_seed(&self, _seed: f64) -> SqlResult<()> {
        Ok(())
    }

    fn current_user(&self) -> String {
        String::new()
    }

    fn session_user(&self) -> String {
        String::new()
    }

    fn current_database(&self) -> String {
        "postgres".to_owned()
    }

    fn search_path(&self, _with_implicit: bool) -> Vec<String> {
        vec!["public".to_owned()]
    }

    fn setting(&self, _name: &str) -> SqlResult<Option<String>> {
        Ok(None)
    }

    fn backend_pid(&self) -> i32 {
        0
    }

    fn check_interrupts(&self) -> SqlResult<()> {
        Ok(())
    }

    fn object_name(&self, _reg_type: Oid, _object: Oid) -> Option<String> {
        None
    }

    fn domain_modifier(&self, _domain: Oid) -> i32 {
        -1
    }

    fn check_domain(&self, domain: Oid, _value: &Datum) -> SqlResult<()> {
        Err(SqlError::new(sqlstate::UNDEFINED_OBJECT, format!("type {domain} does not exist")))
    }

    fn type_layout(&self, _type_oid: Oid) -> Option<TypeLayout> {
        None
    }

    fn text_search_mappings(&self, _configuration: Oid) -> Option<Mappings> {
        None
    }

    fn text_search_dictionary(&self, _dictionary: Oid) -> Option<Dictionary> {
        None
    }

    fn enum_labels(&self, _type_oid: Oid) -> Option<Vec<(String, f32)>> {
        None
    }

    fn range_bounds(&self, _type_oid: Oid) -> Option<BoundType> {
        None
    }

    fn field_names(&self, _type_oid: Oid) -> Option<Arc<[String]>> {
        None
    }

    fn may_read(&self, _relation: Oid, _column: i16) -> bool {
        false
    }

    fn notice(&self, _notice: SqlError) {}
}

/// Implements the required methods of [`EvalContext`] by calling the context in the field `$inner`.
/// The caller implements `is_ascii_locale`, `check_domain` and `may_read`.
#[macro_export]
macro_rules! forward_eval_context {
    ($inner:tt) => {
        fn formats(&self) -> &$crate::context::Formats {
            self.$inner.formats()
        }
        fn transaction_time(&self) -> i64 {
            self.$inner.transaction_time()
        }
        fn statement_time(&self) -> i64 {
            self.$inner.statement_time()
        }
        fn clock_time(&self) -> i64 {
            self.$inner.clock_time()
        }
        fn random(&self) -> u64 {
            self.$inner.random()
        }
        fn set_seed(&self, seed: f64) -> types::SqlResult<()> {
            self.$inner.set_seed(seed)
        }
        fn current_user(&self) -> String {
            self.$inner.current_user()
        }
        fn session_user(&self) -> String {
            self.$inner.session_user()
        }
        fn current_database(&self) -> String {
            self.$inner.current_database()
        }
        fn search_path(&self, with_implicit: bool) -> Vec<String> {
            self.$inner.search_path(with_implicit)
        }
        fn setting(&self, name: &str) -> types::SqlResult<Option<String>> {
            self.$inner.setting(name)
        }
        fn backend_pid(&self) -> i32 {
            self.$inner.backend_pid()
        }
        fn check_interrupts(&self) -> types::SqlResult<()> {
            self.$inner.check_interrupts()
        }
        fn before_sleep(&self) -> types::SqlResult<()> {
            self.$inner.before_sleep()
        }
        fn object_name(&self, reg_type: types::Oid, object: types::Oid) -> Option<String> {
            self.$inner.object_name(reg_type, object)
        }
        fn domain_modifier(&self, domain: types::Oid) -> i32 {
            self.$inner.domain_modifier(domain)
        }
        fn type_layout(&self, type_oid: types::Oid) -> Option<$crate::context::TypeLayout> {
            self.$inner.type_layout(type_oid)
        }
        fn text_search_mappings(
            &self,
            configuration: types::Oid,
        ) -> Option<$crate::bodies::text_search::Mappings> {
            self.$inner.text_search_mappings(configuration)
        }
        fn text_search_dictionary(
            &self,
            dictionary: types::Oid,
        ) -> Option<$crate::bodies::text_search::Dictionary> {
            self.$inner.text_search_dictionary(dictionary)
        }
        fn enum_labels(&self, type_oid: types::Oid) -> Option<Vec<(String, f32)>> {
            self.$inner.enum_labels(type_oid)
        }
        fn range_bounds(&self, type_oid: types::Oid) -> Option<$crate::context::BoundType> {
            self.$inner.range_bounds(type_oid)
        }
        fn field_names(&self, type_oid: types::Oid) -> Option<std::sync::Arc<[String]>> {
            self.$inner.field_names(type_oid)
        }
        fn names_of_row(
            &self,
            type_oid: types::Oid,
            row: &[(types::Oid, types::Datum)],
        ) -> types::SqlResult<Option<std::sync::Arc<[String]>>> {
            self.$inner.names_of_row(type_oid, row)
        }
        fn notice(&self, notice: types::SqlError) {
            self.$inner.notice(notice)
        }
    };
}
