//! Temporary files, sorted runs and their k-way merge: the external sort.
//!
//! | layer | provides | used by |
//! | --- | --- | --- |
//! | [`TemporaryFile`] | an unnamed, encrypted file, its SQL errors, and `temp_file_limit` | everything that spills |
//! | [`Extent`] | a part of a file, whose disk space is freed when it is dropped | the write set |
//! | [`RunWriter`], [`Run`], [`RunReader`] | buffered, length-prefixed records | the executor, [`PairSorter`] |
//! | [`Merge`], [`reduce_runs`] | a stable merge of any [`Cursor`]s; passes that bound its fan-in | the executor, the write set, [`PairSorter`] |
//! | [`PairSorter`] | a complete sort of key-value pairs | index builds and table rewrites |
//!
//! Callers choose the record encoding and the comparator, and decide when to spill. No file
//! outlives its process, so the formats can change freely.

mod cipher;
mod file;
mod merge;
mod pairs;
mod prefix_sort;
mod run;
#[cfg(test)]
mod tests;

pub use file::{Extent, FileOwner, SpillQuota, TemporaryFile};
pub use merge::{Cursor, Merge, reduce_runs};
pub use pairs::{PairSorter, SortedPairs};
pub use run::{Run, RunReader, RunWriter, truncated};
