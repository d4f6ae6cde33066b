//! Tests that run the archive's production code against a model of the database, on an object store
//! with injected failures.

mod clock;
mod damage;
mod database;
mod golden;
mod requests;
mod rollback;
mod rotation;
mod scenarios;
mod seeding;
mod simulation;
mod store;
