//! Copies rows and journal entries between nodes, and trims the entries that nobody needs.
//!
//! | module | subject |
//! | --- | --- |
//! | [`join`] | adding a node |
//! | `snapshot` | a copy of another node's storage |
//! | `moves` | gaining and dropping slots |
//! | [`replacement`] | replacing a node that has lost its data |
//! | [`resync`] | a node that is behind the trimmed journals |
//! | [`repair`] | the rows of a bad block |
//! | [`comparison`] | replicas that differ |
//! | [`streams`] | following a journal without a log |
//! | [`trimming`] | log compaction |

pub mod comparison;
pub mod join;
pub(crate) mod moves;
pub mod repair;
pub mod replacement;
pub mod resync;
pub(crate) mod snapshot;
pub mod streams;
pub mod trimming;
