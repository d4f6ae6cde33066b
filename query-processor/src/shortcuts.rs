//! The shortcuts of sessions and commits, and their switches.
//!
//! A shortcut saves time, and no answer may depend on it. The hidden option `--disable-shortcuts`
//! turns shortcuts off for a whole process, for tests and diagnosis. Those of the optimizer are its
//! [rules](planner::optimize).

use std::fmt;
use std::str::FromStr;
use std::sync::atomic::{AtomicU32, Ordering};

static DISABLED: AtomicU32 = AtomicU32::new(0);

/// Defines the enum `Shortcut` and the list `NAMES`, in the same order.
macro_rules! define_shortcuts {
    ($($(#[$doc:meta])* $shortcut:ident $name:literal;)*) => {
        #[derive(Clone, Copy)]
        pub enum Shortcut { $($(#[$doc])* $shortcut,)* }

        const NAMES: &[&str] = &[$($name,)*];
    };
}

define_shortcuts! {
    /// A key look-up or a small write runs to its end in one call, on the connection's thread.
    TrivialPlans "trivial_plans";
    /// A statement that cannot block and was short last time runs on the connection's thread.
    InlineStatements "inline_statements";
    /// In locking mode, a few claims are validated on the connection's thread.
    InlineValidation "inline_validation";
    /// A small commit starts on the session's thread, and the thread that receives it applies it.
    InlineCommits "inline_commits";
    /// Under load, commits wait for each other and share journal entries.
    BatchedCommits "batched_commits";
    /// While other regions commit, a leader shortens its timestamp lead and reads above its watermark.
    ShortLead "short_lead";
    /// While nothing commits, a leader lengthens its timestamp lead, so that nearby reads send no request.
    ReadLead "read_lead";
    /// Sessions and functions take their plans from one cache.
    SharedPlans "shared_plans";
    /// Statements that differ only in their literals share a syntax tree.
    Templates "templates";
    /// In a cluster, a statement takes all its row locks with one request, after it has run.
    CollectedLocks "collected_locks";
    /// Optimistic writers queue for a key that has had recent conflicts.
    HotKeys "hot_keys";
    /// A session that keeps losing conflicts holds back the other writers.
    Reservations "reservations";
    /// A statement fetches several sequence values at once, and a node refills its block early.
    PrefetchedSequences "prefetched_sequences";
    /// The rows that a statement will probably read or check are fetched in one batch.
    PrefetchedRows "prefetched_rows";
    /// A node or process that holds a statement's rows filters and aggregates them, and is asked in batches.
    Pushdown "pushdown";
    /// Scans, index builds and COPY use additional threads.
    ParallelWorkers "parallel_workers";
    /// The replies to a pipeline share a write to the socket.
    SharedWrites "shared_writes";
    /// Under overload, new transactions and logins wait or are refused.
    LoadShedding "load_shedding";
    /// Storage's scans keep copies of the few live rows among many tombstones.
    LiveRowCopies "live_row_copies";
    /// Between regions, the leader's clock is the reference for cluster time.
    ReferenceClock "reference_clock";
    /// In a cluster, the commits of a load wait for the slowest node that is making progress.
    LoadPacing "load_pacing";
}

impl Shortcut {
    #[inline]
    pub fn is_on(self) -> bool {
        DISABLED.load(Ordering::Relaxed) >> self as u32 & 1 == 0
    }
}

/// A set of shortcuts. Its text is `all`, or names that are separated by commas.
#[derive(Clone, Copy, Debug)]
pub struct Shortcuts(u32);

impl Shortcuts {
    /// Turns these shortcuts off in this process. Call it before the first session starts.
    pub fn disable(self) {
        DISABLED.store(self.0, Ordering::Relaxed);
    }
}

impl FromStr for Shortcuts {
    type Err = String;

    fn from_str(names: &str) -> Result<Shortcuts, String> {
        let bits = |name: &str| match NAMES.iter().position(|known| *known == name) {
            Some(position) => Ok(1_u32 << position),
            None if name == "all" => Ok((1_u32 << NAMES.len()) - 1),
            None => Err(format!("\"{name}\" is none of: all, {}", NAMES.join(", "))),
        };
        names.split(',').try_fold(Shortcuts(0), |found, name| {
            bits(name.trim()).map(|bits| Shortcuts(found.0 | bits))
        })
    }
}

impl fmt::Display for Shortcuts {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let members = NAMES.iter().enumerate().filter(|(position, _)| self.0 >> position & 1 == 1);
        out.write_str(&members.map(|(_, name)| *name).collect::<Vec<_>>().join(","))
    }
}
