//! Waiting for row and table locks, cancellation and deadlocks.
