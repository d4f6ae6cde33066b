//! Applies evaluated DDL to a transaction: catalog writes, conflict checks and work on rows.

mod composites;
pub(crate) mod conflicts;
pub(crate) mod context;
pub(crate) mod conversion;
mod databases;
pub(crate) mod events;
mod index_ids;
pub(crate) mod job_record;
pub(crate) mod rewrite_plan;
pub(crate) mod row_work;
pub(crate) mod session_dependence;
pub(crate) mod truncate;
