//! The query processor: runs client sessions.
//!
//! It holds no durable state. A session arrives from the gateway with its socket and its
//! [`::session::SessionState`]. Its statements read an MVCC snapshot, and its writes stay with it
//! until COMMIT submits them to the adjudicators. Between transactions it can move to another query
//! processor. If a query processor crashes, only its open transactions are lost (S1).
//!
//! Each module uses only those below it; `cargo xtask tidy` checks that. The modules of [`logical`],
//! logical replication, are spread over these layers.
//!
//! | module | job |
//! | --- | --- |
//! | `process` | process isolation: child processes, RPC and the relay |
//! | `processor` | accepts and drains sessions |
//! | `protocol` | the message loop; simple and extended query protocol |
//! | `statements` | utility statements: DDL, COPY, cursors, SET, transaction control |
//! | `session` | transaction block, portals, prepared statements, commit and retry |
//! | `jobs` | online schema changes, auto-analyze, garbage collection, bootstrap |
//! | `execution` | the context of one statement; functions, triggers and the row work of DDL |
//! | `transaction` | snapshot, writes, read set and table locks |
//! | `services` | what sessions share: the `commit` crate's committer, catalogs, locks, sequences, notifications |
//! | `write_set` | sorted writes in memory and in spill files, for transactions and temporary tables |
//! | `statistics` | planner statistics and cumulative statistics |
//! | `settings` | run-time parameters |
//! | `wire` | encoding of backend messages |
//! | `governor` | memory and time limits of a session |
//! | `admission` | shares threads and memory among roles; sheds overload |
//! | `shortcuts` | switches for the shortcuts of sessions and commits |
//! | `fault_injection` | panics on request, in debug builds |
//! | `errors` | PostgreSQL errors |

mod admission;
pub mod errors;
mod execution;
mod fault_injection;
mod governor;
pub mod jobs;
pub mod logical;
pub mod process;
mod processor;
mod protocol;
pub mod services;
mod session;
pub mod settings;
mod shortcuts;
mod statements;
mod statistics;
mod transaction;
mod wire;
mod write_set;

/// What the crates `check` and `migration` need to read and write as a statement does.
pub mod inspection {
    pub use crate::execution::ddl::job_record;
    pub use crate::execution::ddl::row_work::write_descriptors;
    pub use crate::execution::environment::StatementEnvironment;
    pub use crate::execution::expressions;
    pub use crate::execution::large_objects::store::{LARGE_OBJECT_TABLE, object_of_page};
    pub use crate::jobs::system_session::SystemSession;
    pub use crate::jobs::used_keys::{UsedKeys, used_keys};
}

pub use execution::plan_cache::verify_plans;
pub use jobs::automatic_analyze;
pub use processor::Processor;
pub use services::directory::CatalogDirectory;
pub use services::node::{NodeView, ProcessorConfig, Start, TransactionLimits, Unreadable};
pub use services::{Services, peers, scram, temporary_tables};
pub use settings::Settings;
pub use shortcuts::{Shortcut, Shortcuts};
pub use statistics::sample::PageSample;
