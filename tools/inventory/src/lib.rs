//! The files and settings that a node has besides its rows. Only the access rules, their key files and
//! the revocations are replicated, from cluster version 7; before that they are copied and compared.
//!
//! [`Sources::files`] is the one list of a node's files. Each of its users matches on every
//! [`Kind`], so a new kind does not compile until all of them handle it:
//!
//! | user | purpose |
//! | --- | --- |
//! | [`describe`] | makes the items that [clusters compare](replication::inventory) at a change of primary |
//! | `quorate blue-green create` | copies the files that green could not otherwise keep |
//! | the node's protections | warn of the files that other users can read or change |
//!
//! A running node describes the certificates and rules that it has loaded.

pub mod describe;
pub mod extensions;
mod files;
pub mod rules;

pub use crate::files::{Kind, Sources, Unchanged, data_directory_of};
