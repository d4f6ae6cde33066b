//! The archive's real code against a model of the database, on a store that fails.

mod clock;
mod damage;
mod database;
mod golden;
mod requests;
mod rollback;
mod scenarios;
mod simulation;
mod store;
