//! Tests the history checkers against histories with known verdicts, and against independent
//! implementations.

mod adya;
mod corpus;
mod generator;
mod random;
