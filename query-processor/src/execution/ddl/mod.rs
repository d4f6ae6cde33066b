//! Applies the result of a DDL statement to a transaction: writes the catalog changes, registers
//! the conflict checks, and does the work on table rows.

pub(crate) mod awaited_job;
mod composites;
pub(crate) mod conflict_errors;
pub(crate) mod conflicts;
pub(crate) mod context;
pub(crate) mod conversion;
mod databases;
pub(crate) mod events;
mod index_ids;
pub mod job_record;
pub(crate) mod job_view;
mod regclass_values;
pub(crate) mod rewrite_plan;
pub(crate) mod row_work;
pub(crate) mod session_dependence;
pub(crate) mod truncate;
