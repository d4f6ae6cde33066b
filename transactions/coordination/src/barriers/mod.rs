//! DDL leases and barriers.
