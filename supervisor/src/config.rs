//! The lifetimes, timeouts and back-off of query processors.

use std::time::Duration;

/// Times and limits of the supervisor.
#[derive(Clone, Debug)]
pub struct SupervisorConfig {
    /// A query processor is replaced at this age (`--qp-max-age`).
    pub max_age: Duration,
    /// The random deviation from `max_age` in either direction, in percent, so that nodes do not
    /// recycle at the same time.
    pub jitter_percent: u32,
    /// How long a query processor may drain before it is terminated. The node sets this limit above
    /// the maximum age of a transaction.
    pub drain_limit: Duration,
    /// How long a query processor has to end its sessions after it is told to terminate. After this
    /// time the supervisor discards it, even if sessions remain.
    pub terminate_limit: Duration,
    /// The restart delay after the second crash in a row. It doubles with each further crash.
    pub crash_backoff: Duration,
    pub maximum_crash_backoff: Duration,
}

/// The maximum number of draining query processors. While this many are draining, only a query
/// processor that has exited is replaced.
pub const MAXIMUM_DRAINING: usize = 16;

impl Default for SupervisorConfig {
    fn default() -> SupervisorConfig {
        SupervisorConfig {
            max_age: Duration::from_hours(1),
            jitter_percent: 10,
            drain_limit: Duration::from_secs(5 * 60 + 10),
            terminate_limit: Duration::from_secs(10),
            crash_backoff: Duration::from_secs(1),
            maximum_crash_backoff: Duration::from_secs(60),
        }
    }
}
