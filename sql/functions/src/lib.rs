//! PostgreSQL's functions, operators, casts and aggregates as tables of data, and the rules that
//! choose among them.
//!
//! [`definition`] has the entry types, and [`tables`] the entries, in one module per subject.
//! [`context`] is a function's interface to its session. [`resolve`] performs overload resolution,
//! and [`coercion`] finds and applies casts. This crate does not depend on relations or plans.

pub mod bodies;
pub mod candidates;
pub mod coercion;
pub mod collations;
pub mod context;
pub mod definition;
mod effect;
pub mod extensions;
pub mod input_output;
pub mod inverted;
pub mod invoke;
pub mod leakproof;
pub mod polymorphism;
pub mod record_shapes;
pub mod resolve;
pub mod static_tables;
pub mod tables;
pub mod type_catalog;
mod user_defined_aggregate;
pub mod user_defined_ranges;
pub mod vector_index;

pub use bodies::aggregates_ordered::column_orders;
pub use bodies::comparison::comparable_timestamp;
pub use bodies::hashing::partition_hash;
pub use coercion::{CastPath, apply_cast, apply_modifier, can_coerce, common_type, find_cast};
pub use context::{EvalContext, RoutineCall};
pub use definition::{
    Accumulator, AggregateDef, CastContext, CastDef, CastMethod, FunctionBody, FunctionDef,
    FunctionKind, FunctionRef, OperatorDef, ScalarFn, Volatility,
};
pub use effect::Effect;
pub use invoke::invoke;
pub use resolve::{
    ArgumentSource, Call, Resolution, ResolveError, ResolvedFunction, ResolvedOperator,
    UserDefinedOperators, resolve_function, resolve_operator, resolve_operator_among,
};
pub use type_catalog::{BuiltinTypes, TypeCatalog, TypeFacts, TypeKind};
