//! Tests of isolation, conflicts, locks, retries, and DDL that runs concurrently with transactions.

mod between_sessions;
mod blocks;
mod contention;
mod ddl;
mod deltas;
mod effects;
mod hermitage;
mod index_ranges;
mod locks;
mod online_ddl;
mod past_reads;
mod restarts;
mod retries;
mod size;
mod workloads;
