//! A failover-aware connection pool for Quorate.
