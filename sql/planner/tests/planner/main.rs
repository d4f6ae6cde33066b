//! Tests of the binder and the optimizer.

mod collations;
mod fake;
mod families;
mod golden;
mod implied;
mod join_order;
mod patterns;
mod sample;
mod selectivity;
