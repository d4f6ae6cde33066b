//! The history checkers against known verdicts and independent implementations.

mod adya;
mod corpus;
mod generator;
mod random;
