//! `quorate import`, from a PostgreSQL server.

mod needs_setup;
