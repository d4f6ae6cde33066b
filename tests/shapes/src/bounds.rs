//! The options of the nodes under test, and the bounds that they must keep. The formulas for memory
//! and disk space are those of `docs/operating/sizing.md`.

use std::time::Duration;

pub const MIB: u64 = 1 << 20;

/// `--max-memory`, which includes the caches.
pub const MAX_MEMORY: u64 = 384 * MIB;
/// Peak resident memory may be this multiple of `--max-memory`.
pub const MEMORY_FACTOR: f64 = 1.15;
/// `ulimit -d`. It counts reserved memory: the allocator's arena of 1 GiB, and thread stacks of up to
/// 32 MiB. A node with 19 threads and 290 MiB resident has reserved 1.4 GiB.
pub const HARD_MEMORY_LIMIT: u64 = 3_072 * MIB;
/// The stacks that one running statement reserves. The hard limit rises by this much for each of
/// the slow statements of a shape.
pub const STATEMENT_STACKS: u64 = 36 * MIB;

/// The other options that size a node. The caches are smaller than most tables at size N.
pub const NODE_SIZES: [(&str, u64); 4] = [
    ("--cache", 32 * MIB),
    ("--query-memory", 16 * MIB),
    ("--transaction-memory", 16 * MIB),
    ("--disk-reserve", 128 * MIB),
];

/// The size of each node's file system.
pub const DISK: u64 = 3_072 * MIB;
/// How long a slow disk takes for a read and for a sync.
pub const SLOW_READ: Duration = Duration::from_micros(500);
pub const SLOW_SYNC: Duration = Duration::from_millis(3);
/// `--version-retention`.
pub const RETENTION: Duration = Duration::from_secs(3);
/// How long after the retention the bounds on disk space must hold.
pub const RECLAIM_LIMIT: Duration = Duration::from_mins(2);
/// Storage may take this multiple of the live data, plus [`STORAGE_SLACK`].
pub const SPACE_FACTOR: f64 = 1.5;
pub const STORAGE_SLACK: u64 = 256 * MIB;
/// A smaller slack for the storage files without the engine's preallocated journal. The tables of a
/// shape are too small to exceed the manual's formula.
pub const TABLE_FILES_SLACK: u64 = 32 * MIB;
/// The WAL of a node whose storage has caught up.
pub const WAL_BUDGET: u64 = 256 * MIB;

/// A cost per row may grow by this factor from size N to size 10 N.
pub const GROWTH_FACTOR: f64 = 3.0;
/// Smaller totals at size 10 N are noise, and are not compared.
pub const CPU_SECONDS_MIN: f64 = 4.0;
pub const PAGES_LOADED_MIN: f64 = 5_000.0;
pub const BYTES_WRITTEN_MIN: f64 = (256 * MIB) as f64;

/// How long another role or a superuser may wait for an answer.
pub const BYSTANDER_LIMIT: Duration = Duration::from_secs(90);
/// How long a node may refuse their statements for lack of resources.
pub const REFUSAL_LIMIT: Duration = Duration::from_secs(20);
/// A step of a shape that takes longer than this hangs.
pub const STEP_LIMIT: Duration = Duration::from_mins(30);
pub const RESTART_LIMIT: Duration = Duration::from_mins(10);
