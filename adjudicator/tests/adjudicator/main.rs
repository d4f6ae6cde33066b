//! The adjudicator through its public interface.

mod cluster;
mod entries;
mod handover;
mod snapshot_isolation;
