//! Tests that run DDL on an in-memory catalog, and the check of the generated SQL reference.

mod counters;
mod lowering;
mod names;
mod reference;
mod scripts;
mod session;
mod unicode;
