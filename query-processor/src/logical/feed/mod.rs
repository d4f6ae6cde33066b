//! Logical decoding: turns the commits after a replication slot into the messages of an output
//! plugin.
//!
//! | module | job |
//! | --- | --- |
//! | `decoder` | reads batches of commits, follows the catalog, and assigns LSNs |
//! | `changes` | finds the row changes of one transaction |
//! | `versions` | reads rows by key, just before and after one transaction |
//! | `displaced` | finds the rows whose unique value or excluded place another row takes |
//! | `row_filter` | applies the WHERE clauses of publications |
//! | `messages` | `pg_logical_emit_message` |
//! | `tables` | which tables and columns are sent |
//! | `plugin`, `pgoutput`, `test_decoding` | options and output formats |
//! | `calls`, `views` | the SQL functions and system views |

pub(crate) mod calls;
mod changes;
pub(crate) mod decoder;
mod displaced;
mod messages;
mod pgoutput;
pub(crate) mod plugin;
mod row_filter;
mod tables;
mod test_decoding;
mod versions;
pub(crate) mod views;
