//! The adjudicator through its public interface.

mod cluster;
mod entries;
mod snapshot_isolation;
