//! From logical tree to physical plan: rewriting, choice of access paths and joins, costs.

pub mod access;
pub mod bitmap;
pub mod cost;
pub mod decorrelate;
pub mod disjunctions;
mod effort;
mod expression_statistics;
pub mod extended;
pub mod finish;
pub mod fold;
pub mod implied;
pub mod index_shape;
mod inline_ctes;
pub mod join_order;
pub mod joins;
pub mod limiting;
pub mod modify;
pub mod nearest;
pub mod order;
pub mod partitioned;
pub mod patterns;
pub mod physical;
pub mod push;
pub mod selectivity;
mod semi_join;
pub mod shaping;
pub mod sublinks;
