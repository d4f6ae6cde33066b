//! The query processor: executes sessions.
//!
//! It holds no durable state. A session arrives from the gateway with its socket and its [`session::SessionState`],
//! its statements are parsed, planned and executed over storage as of the transaction's snapshot, its writes stay in
//! memory until COMMIT hands them to the adjudicators, and at any transaction boundary it can be given back.
//!
//! ```text
//! connection ──▶ session ──▶ block (BEGIN … COMMIT, savepoints)
//!  messages       portals      │
//!    │                         ▼
//!    └▶ wire        environment ──▶ transaction ──▶ storage (reads), adjudicators (COMMIT)
//!                    planner, definition, executor
//! ```
//!
//! When a query processor dies, its open transactions never happened; nothing else is lost (S1).

mod acknowledgement;
mod activity;
mod advisory;
mod analyze;
pub mod automatic_analyze;
mod binding;
mod block;
mod buffered_write;
pub mod check;
mod client_session;
mod connection;
mod contention;
mod conversion;
mod copy;
mod current_rows;
mod cursors;
mod databases;
mod date_style;
mod ddl_conflicts;
mod deciding;
pub mod directory;
mod domains;
mod environment;
mod environment_definition;
mod environment_system;
mod errors;
mod explain;
mod extended_query;
mod governor;
mod group_statistics;
mod handover;
mod history;
mod identifiers;
mod index_ids;
mod inner;
pub mod jobs;
mod lock_table;
mod notifications;
mod outcome;
mod overlay;
mod panic_sites;
mod past_reads;
pub mod peers;
mod portal;
mod privileges;
pub mod process;
pub mod processor;
mod read_set;
mod repeated;
mod repetition;
pub mod routine_statements;
mod routines;
pub mod scram;
mod search_path;
mod sequences;
pub mod services;
mod session_cell;
mod setting_statements;
pub mod settings;
mod settings_table;
mod simple_query;
mod statement;
mod statistics;
mod table_locks;
mod temporary;
pub mod temporary_tables;
pub mod transaction;
mod transaction_end;
mod transaction_statements;
mod triggers;
mod truncation;
mod turns;
mod usage;
mod utility;
mod vector_indexes;
mod wire;
mod work;

pub use deciding::attempt_ids;
pub use directory::CatalogDirectory;
pub use processor::Processor;
pub use services::{NodeView, ProcessorConfig, Services, Start};
pub use settings::Settings;
