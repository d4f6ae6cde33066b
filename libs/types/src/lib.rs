//! SQL values and types as PostgreSQL defines them.
//!
//! [`Datum`] is a value, [`SqlType`] the static type of an expression, and [`SqlError`] the error
//! of a statement. Each type's module holds its arithmetic and its text and binary forms. This
//! crate does not depend on tables, plans or sessions.

pub mod bits;
pub mod boolean_query;
pub mod builtin;
mod byte_search;
pub mod charset;
pub mod citext;
pub mod compare;
pub mod datetime;
pub mod datum;
pub mod error;
pub mod formats;
pub mod geometry;
pub mod hstore;
pub mod io;
pub mod json;
pub mod jsonpath;
pub mod ltree;
pub mod money;
mod nesting;
pub mod network;
pub mod numeric;
pub mod oid;
pub mod query_int;
#[cfg(test)]
mod random;
pub mod range;
pub mod snapshot;
pub mod sqlstate;
mod text;
pub mod text_search;
pub mod tid;
pub mod unicode;
pub mod varint;
pub mod vector;

pub use datum::{Array, ArrayDimension, Datum, Interval, Row};
pub use error::{Severity, SqlError, SqlResult};
pub use oid::{Collation, Oid, SqlType};
pub use text::Text;
