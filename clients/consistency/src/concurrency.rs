//! Which sessions of a run use `quorate.concurrency = locking`.

use clap::ValueEnum;

/// The concurrency modes of a run's sessions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Concurrency {
    /// Every session uses optimistic concurrency control, the server's default.
    Optimistic,
    /// Every session waits for row locks.
    Locking,
    /// Every other session of each workload is in locking mode.
    Mixed,
}

/// The concurrency mode of one session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Mode {
    Optimistic,
    Locking,
}

impl Concurrency {
    /// The concurrency mode of the client with index `client` within its workload.
    pub fn mode(self, client: usize) -> Mode {
        match self {
            Concurrency::Optimistic => Mode::Optimistic,
            Concurrency::Mixed if client % 2 == 1 => Mode::Optimistic,
            Concurrency::Locking | Concurrency::Mixed => Mode::Locking,
        }
    }
}
