//! Tests of built-in functions, operators and casts, and of overload resolution.

mod arrays;
mod citext;
mod collations;
mod extensions;
mod inverted;
mod leakproof;
mod record_shapes;
mod regular_expressions;
mod resolve;
mod support;
mod tables;
mod text_search;
mod text_search_rewriting;
mod values;
mod vector_index;
