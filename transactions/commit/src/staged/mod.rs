//! Large transactions: writes that do not fit one journal entry commit atomically through many
//! small ones.
//!
//! ```text
//!  1. stage      commit the sorted writes and locks as opaque blocks in a system table      Staging
//!  2. prepare    claim the fence of each table; from now on others check the blocks         Prepared
//!  3. validate   find no conflict between the snapshot and step 2
//!  4. insert     write new rows to their tables; only their keys were staged                Inserting
//!  5. publish    one small commit: the transaction's commit point                           Published
//!  6. resolve    move the other writes to their tables, and delete the blocks
//! ```
//!
//! [`staging`] runs steps 1 to 4 and 6 for a session, and [`abandoned`] finishes what a session has left.
//!
//! A *redo* block holds writes that wait for step 6. An *undo* block holds a deletion for each row of
//! step 4, so a new row passes through the journal and storage once. [`inserts`] chooses these rows.
//! So does an updated row, because its redo block holds only the changed bytes (`patches`).
//!
//! A table's *fence* is a reserved id that every commit on the table checks for conflicts. Every
//! step is an ordinary commit, so journals, storage, backups and standbys know nothing of this
//! protocol. Any consistent cut of the commit stream has all of a large transaction or none of it.
//!
//! # Rules
//!
//! 1. A read at τ sees the tables overlaid with the redo blocks of the transactions that are
//!    published at τ, and the undo blocks of those that have begun step 4 and are not published
//!    ([`storage`]). Neither step 4 nor resolving a block therefore changes a result.
//! 2. Every commit checks the fences of its tables. If the check passes, no large transaction was
//!    prepared on those tables after its snapshot. Otherwise the commit is revalidated and
//!    submitted with a later snapshot.
//! 3. A commit that conflicts with a transaction that is prepared at its snapshot fails, unless the
//!    prepared transaction aborts ([`StagedConflictCheck`](crate::StagedConflictCheck)).
//! 4. A key is written only after the block that overlays it is resolved. The writer resolves the
//!    block itself, so it waits for nobody.
//! 5. Publishing and aborting both lock the transaction's decision key, so only one of them
//!    happens.
//! 6. Undo blocks take effect only after step 3, which shows that no other transaction has their keys.
//! 7. Several commits of step 1 or of step 4 may be in flight (`pipeline`). They all write the same
//!    phase, in a conflict class that admits each other but no other write of the state row. So none
//!    of them commits after an abort, or after the next phase has begun.
//! 8. If such a commit is refused or its outcome is unknown, it is repeated alone, with an exclusive
//!    write of the state row that refuses the first attempt from then on. A phase ends only when all
//!    its commits are known to have succeeded.
//!
//! The last blocks of step 1 share the commit of step 2. The commits of step 6 need no order, because
//! each block can be deleted only once.
//!
//! # A crash
//!
//! The node is killed in step 3. After its restart, or on another node when the lease in the state
//! row has expired, a background job aborts the transaction and deletes its blocks. After a kill
//! in step 4, it resolves the undo blocks, which deletes the inserted rows. After a kill in step 6,
//! reads see all writes meanwhile, and the job resolves the remaining redo blocks.
//!
//! The cluster simulator checks these rules. Upholds: D2, I1

pub mod abandoned;
pub mod blocks;
pub(crate) mod conflict_check;
pub mod inserts;
mod pace;
mod patches;
mod pipeline;
pub mod staging;
pub mod state;
mod steps;
pub mod storage;
pub mod temporary;
