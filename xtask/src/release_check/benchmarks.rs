//! The benchmarks of `release-check`, which give all figures of `docs/reference/benchmarks.md`.
//!
//! Each has fixed seeds and at least three rounds. A benchmark of data beyond the cache gets a small
//! cache on both systems, because data beyond the default cache takes too long to load.

use super::pages::Figure::{Report, Row};
use super::pages::Parts;
use super::steps::{Step, step};

const SPEED: &str = "**{0}** (median {1}, lowest {2})";
const CPU: &str = "{0} per CPU-second (median {1}, lowest {2})";
const APP: Parts = &[
    ("Speed in optimistic mode: geometric mean **{}**, median {}, lowest {}", SPEED),
    ("CPU in optimistic mode: geometric mean **{}**, median {}, lowest {}", CPU),
];
const APP_LOCKING: Parts = &[
    ("Speed in locking mode: geometric mean **{}**, median {}, lowest {}", SPEED),
    ("CPU in locking mode: geometric mean **{}**, median {}, lowest {}", CPU),
];
const PGBENCH: Parts = &[("workloads: geometric mean **{}**, median {}, lowest {}", SPEED)];
const PEERS: Parts = &[
    ("against Galera: geometric mean **{}**, lowest {}", "**{0}** against Galera (lowest {1})"),
    (
        "against PostgreSQL: geometric mean **{}**, lowest {}",
        "**{0}** against PostgreSQL (lowest {1})",
    ),
];
const WAGTAIL: Parts = &[("| Wagtail | {} |", "**{0}** per CPU-second")];
const THREE_REGIONS: Parts = &[
    (
        "three regions, leading region: COMMIT | {} ms",
        "a commit takes {0} ms in the leading region",
    ),
    ("three regions, far region: COMMIT | {} ms", "**{0} ms** in another"),
    ("the rows that these commits write | {} ms", "a read there takes **{0} ms**"),
];
const OVERLOAD: Parts = &[
    ("nodes 3, optimistic: capacity | {} commits/s", "capacity {0} commits/s"),
    ("nodes 3, optimistic: goodput under overload | {} commits/s", "**{0}** under overload"),
    ("nodes 3, locking: capacity | {} commits/s", "in locking mode {0}"),
    ("nodes 3, locking: goodput under overload | {} commits/s", "**{0}** under overload"),
];
const FAILOVER: Parts = &[
    ("region: a write on every lost shard, median | {} ms", "{0} ms"),
    (
        "region after a restart: a write on every lost shard, median | {} ms",
        "{0} ms if it has restarted seconds before",
    ),
];
const TPCH: Parts = &[("22 queries: geometric mean {}, median {}, lowest {}", SPEED)];
const UUID_LOAD: Parts = &[
    ("| commits of 100 rows | {} |", "**{0}** per CPU-second in commits of 100 rows"),
    ("| one COPY | {} |", "{0} by COPY"),
];

pub const BENCHMARKS: &[Step] = &[
    step("app", 130, "cargo xtask bench app --rounds 3").gives(&[
        Report("app"),
        Row("app", APP),
        Row("app-locking", APP_LOCKING),
    ]),
    step("untuned", 180, "cargo xtask bench untuned --rounds 3").gives(&[Row("untuned", WAGTAIL)]),
    step("everyday", 380, "cargo xtask bench vs-postgres --rounds 3 --seconds 2")
        .gives(&[Report("everyday"), Row("everyday", PGBENCH)]),
    step("tpcc", 85, "cargo xtask bench tpcc --rounds 3 --seconds 5")
        .gives(&[Row("tpcc", &[("| tpmC | {} | {} | {} |", "**{2}**; {1} tpmC")])]),
    step("tpch", 55, "cargo xtask bench tpch --scale 0.1 --runs 3").gives(&[Row("tpch", TPCH)]),
    step("tpch-uncached", 125, "cargo xtask bench tpch --scale 0.2 --cache-mib 64 --runs 3")
        .gives(&[Row("tpch-uncached", TPCH)]),
    step("uuid-load", 190, "cargo xtask bench uuid-load --rows 150000 --cache-mib 64 --rounds 3")
        .gives(&[Report("uuid-load"), Row("uuid-load", UUID_LOAD)]),
    step("peers", 370, "GALERA_ROOT=$(tests/setup --path galera) cargo xtask bench peers")
        .gives(&[Report("peers"), Row("peers", PEERS)]),
    step("cluster-untuned", 220, "cargo xtask bench untuned --replicated --rounds 3")
        .gives(&[Row("cluster-untuned", WAGTAIL)]),
    step(
        "three-regions",
        45,
        "cargo xtask bench cluster latency --only three-regions --rounds 3 --seconds 2",
    )
    .gives(&[Row("three-regions", THREE_REGIONS)]),
    step("overload", 170, "cargo xtask bench cluster overload").gives(&[Row("overload", OVERLOAD)]),
    step(
        "cluster-load",
        115,
        "cargo xtask bench vs-postgres --replicated --scale 30 --rounds 3 --only load",
    )
    .gives(&[Row("cluster-load", &[("geometric mean **{}**", "**{0}**")])]),
    step("latency", 140, "cargo xtask bench cluster latency --rounds 3 --seconds 2").gives(&[
        Report("latency"),
        Row("latency", &[("east, home keys: COMMIT | {} ms", "{0} ms")]),
    ]),
    step("failover", 100, "cargo xtask bench cluster failover --rounds 3")
        .gives(&[Report("failover"), Row("failover", FAILOVER)]),
    step("standby", 50, "cargo xtask bench cluster standby --rounds 3 --seconds 3")
        .gives(&[Report("standby")]),
    step("shards", 65, "cargo xtask bench cluster shards --replicated --rounds 3 --seconds 2")
        .gives(&[Report("shards")]),
    // Rounds this short vary too much to be judged by the benchmark's limits.
    step("backup", 60, "cargo xtask bench backup --rounds 3 --seconds 3 --no-limits")
        .gives(&[Report("backup")]),
];
