//! The requests of SQL that cross nodes.
//!
//! | module | subject |
//! | --- | --- |
//! | [`commit`] | commits |
//! | [`remote_reads`] | reads of rows that this node does not store |
//! | `short_lead` | whether commits from other regions shorten the timestamp lead |

pub mod commit;
pub mod remote_reads;
pub(crate) mod short_lead;
