//! Runs statements inside a transaction. This module gives the planner, the executor, DDL and
//! functions access to the transaction. It does no client I/O.

pub(crate) mod audit;
pub(crate) mod bulk_load;
pub(crate) mod conflicts;
pub(crate) mod current_of;
mod current_snapshot;
pub(crate) mod custom_plans;
pub(crate) mod ddl;
mod diagnosis_views;
pub(crate) mod environment;
pub(crate) mod explain;
pub(crate) mod expression_statistics;
pub mod expressions;
pub(crate) mod identity;
pub(crate) mod large_objects;
pub(crate) mod literals;
pub(crate) mod lock_visibility;
pub(crate) mod locking;
pub(crate) mod mark;
pub(crate) mod notices;
pub(crate) mod peers;
mod placement_advice;
pub(crate) mod plan_cache;
pub(crate) mod prepared;
pub(crate) mod privileges;
pub(crate) mod restart;
mod role_usage;
pub(crate) mod routines;
pub(crate) mod sequences;
pub(crate) mod session_cell;
pub(crate) mod start;
mod statistics_views;
pub(crate) mod system_context;
pub(crate) mod temporary;
pub(crate) mod transaction_modes;
pub(crate) mod vector_indexes;
mod xact_status;
