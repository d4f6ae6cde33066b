//! The adjudicator through its public interface.

mod ceilings;
mod cluster;
mod entries;
mod handover;
mod snapshot_isolation;
