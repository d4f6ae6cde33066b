//! Clusters of several nodes: membership, failover and cluster-wide state.

mod advisory;
mod availability;
mod counters;
mod demo;
mod homes;
mod membership;
mod readers;
mod rust_driver;
mod shared_state;
mod standby;
mod three_nodes;
