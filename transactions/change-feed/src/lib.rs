//! Replication slots and LSNs, and how they survive a change of primary. The query processor decodes
//! the transactions, and `replication` carries them to the standbys.
//!
//! ```text
//!  primary   journals   t1  t2  t3  t4            slot: after t2
//!                        ╲  │  ╱    │                 │
//!  standby   journals   [t1 t2 t3] [t4]  │ t5  t6  slot: after t2, read from before [t1 t2 t3]
//!                                     promotion
//! ```
//!
//! A standby applies several of the primary's transactions in one commit, under a timestamp of its
//! own. So the feed has its own order, *feed time*, from which the LSNs follow. It is a transaction's
//! timestamp on the primary that committed it, plus an offset of that primary's term.
//!
//! # Rules
//!
//! 1. Feed time rises from one term to the next, whatever the clusters' clocks say ([`lineage`]).
//! 2. While the primary has a valid slot, each commit of a standby records the transactions that it
//!    applies ([`applied`]). The standby can therefore decode them exactly as the primary does.
//! 3. The same commit stores the primary's slots, each with a position in the standby's own journals
//!    ([`standby`]). A slot whose next transaction the standby lacks is marked, and cannot be read.
//! 4. Writes to slots pass the write fence, and no consumer is given a position after the commit that
//!    stops writes. A switchover therefore loses no confirmation.
//! 5. After a failover, feed time leaves a gap. A consumer whose position is in that gap has read
//!    what the new primary lacks, and is refused.
//!
//! # A failover
//!
//! A consumer has received t4 from the primary, and the standby has applied only t3 when it is
//! promoted. The consumer asks it for the transactions after t4, and gets an error. Another consumer
//! asks for those after t2. The new primary finds t3 in its journals, sends it with its original LSN,
//! and continues with t5.

pub mod applied;
pub mod lineage;
pub mod lsn;
pub mod overlay;
pub mod record;
pub mod standby;
pub mod sweep;
