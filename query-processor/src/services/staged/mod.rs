//! Large transactions: writes that do not fit one journal entry commit atomically through many
//! small ones.
//!
//! ```text
//!  1. stage      commit the sorted writes and locks as opaque blocks in a system table      Staging
//!  2. prepare    claim the fence of each table; from now on others check the blocks         Prepared
//!  3. validate   find no conflict between the snapshot and step 2
//!  4. publish    one small commit: the transaction's commit point                           Published
//!  5. resolve    move each block's writes to their tables, deleting the block with them
//! ```
//!
//! A table's *fence* is a reserved id that every commit on the table checks for conflicts. Every
//! step is an ordinary commit, so journals, storage, backups and standbys know nothing of this
//! protocol. Any consistent cut of the commit stream has all of a large transaction or none of it.
//!
//! # Rules
//!
//! 1. A read at τ sees the tables overlaid with the blocks of the transactions that are published
//!    at τ ([`storage`]). Resolving a block therefore changes no result.
//! 2. Every commit checks the fences of its tables. If the check passes, no large transaction was
//!    prepared on those tables after its snapshot. Otherwise the commit is revalidated and
//!    submitted with a later snapshot.
//! 3. A commit that conflicts with a transaction that is prepared at its snapshot fails, unless the
//!    prepared transaction aborts ([`guard`]).
//! 4. A key is written only after a published block that holds it is resolved. The writer resolves
//!    the block itself, so it waits for nobody.
//! 5. Publishing and aborting both lock the transaction's decision key, so only one of them
//!    happens.
//!
//! # A crash
//!
//! The node is killed in step 3. After its restart, or on another node when the lease in the state
//! row has expired, a background job aborts the transaction and deletes its blocks. Had it been
//! killed in step 5, reads would see all writes meanwhile, and the job would resolve the remaining
//! blocks.
//!
//! `tests/simulation/model` checks these rules. Upholds: D2, I1

pub(crate) mod blocks;
pub(crate) mod guard;
pub(crate) mod state;
pub(crate) mod steps;
pub(crate) mod storage;
pub(crate) mod temporary;
