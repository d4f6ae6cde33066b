//! Tests of the parts of PL/pgSQL that need no SQL session.

mod arrays;
mod cursors;
