//! Standby clusters: log shipping, switchover and failover.
