//! Clusters of several nodes: membership, failover and cluster-wide state.

mod advisory;
mod availability;
mod blue_green;
mod counters;
mod demo;
mod events;
mod feed;
mod handover;
mod home_regions;
mod import;
mod membership;
mod moves;
mod placement;
mod readers;
mod recovery;
mod rejoin;
mod remote_sql;
mod repair;
mod rollout;
mod rust_driver;
mod shared_state;
mod standby;
mod streams;
mod subscriptions;
mod three_nodes;
mod wal_damage;
