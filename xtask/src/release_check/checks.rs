//! The correctness checks of `release-check`, and how their figures are read.
//!
//! Every seed is fixed, and a generator ends after a count of rounds, so all machines test the same
//! inputs.

use super::pages::Figure::Row;
use super::pages::Parts;
use super::steps::{Step, step};

const PASSED: Parts = &[("{} passed, 0 failed", "{0} checks pass")];
const SIMULATED: Parts =
    &[("{} seeds, {} simulated seconds", "no violation in {0} seeds and {1} simulated seconds")];
const HISTORIES: Parts = &[(
    "{} runs, {} transactions, {} faults, 0 not valid",
    "{0} valid runs, with {1} transactions and {2} faults",
)];
const QUERIES: Parts = &[("{} queries in {} rounds", "no difference in {0} statements")];
const WAITS: Parts = &[("{} steps and {} waits", "no finding in {0} steps with {1} waits")];
const SHAPES: Parts =
    &[("{} shapes, 0 findings, {} inconclusive", "no finding in {0} shapes; {1} inconclusive")];

/// Checks that can share the machine with another. The longest come first, so that both workers end
/// at about the same time.
pub const CHECKS: &[Step] = &[
    step("variants", 600, "cargo xtask test --variants").gives(&[Row("variants", &[])]),
    step("tests", 240, "cargo xtask test").gives(&[Row("tests", &[])]),
    step("upgrade", 180, "cargo xtask rolling-upgrade").gives(&[Row(
        "upgrade",
        &[
            (
                "{} pgbench transactions, {} transfers and {} migrations",
                "none of {0} pgbench transactions, {1} transfers and {2} migrations lost",
            ),
            ("{} locking transactions", "all {0} locking transactions reach the feed"),
            ("{} notifications, none missing", "{0} notifications, none missing"),
        ],
    )]),
    step(
        "applications",
        300,
        "APPLICATIONS='django gitea graphile-worker pg-boss pgbouncer postgraphile postgres-fdw \
         procrastinate' tests/run applications",
    )
    .gives(&[Row("applications", &[("on Quorate, {} s;", "{n} applications work")])]),
    step("tools", 240, "tests/run deploy console tokens").gives(&[Row("tools", PASSED)]),
    step("orms", 240, "tests/run orms").gives(&[Row("orms", PASSED)]),
    step("clients", 120, "tests/run psql catalogs drivers pgbench recycle")
        .gives(&[Row("clients", PASSED)]),
    step("shapes", 180, "cargo xtask shapes --seed 7 --count 3").gives(&[Row("shapes", SHAPES)]),
    step(
        "bad-days",
        150,
        "cargo xtask blackbox --bad-days --folder target/bad-days --seed 1 \
         --nemeses wiped-disk,one-way,old-data,full-disk",
    )
    .gives(&[Row("bad-days", HISTORIES)]),
    step(
        "shapes-copy",
        90,
        "cargo xtask shapes --shape keys=scattered,row=2000,indexes=0,load=copy,change=update,\
         idle=own-portals,crowd=sleep,tables=many,neighbour=quiet,restart=kill",
    )
    .gives(&[Row("shapes-copy", &[])]),
    step(
        "consistency",
        120,
        "cargo xtask blackbox --seed 1 --nemeses kill,mixed,mixed-links --seconds 20",
    )
    .gives(&[Row("consistency", HISTORIES)]),
    step(
        "consistency-locking",
        120,
        "cargo xtask blackbox --seed 1 --layouts regions,five --nemeses kill,mixed --seconds 25 \
         --concurrency locking --workloads booking,queue,stream,listen,index-skew \
         --folder target/consistency-locking",
    )
    .gives(&[Row("consistency-locking", HISTORIES)]),
    step("corpus", 100, "cargo xtask diff-postgres").gives(&[Row(
        "corpus",
        &[("all {} {} {} {} {}%", "{4}% of {0} statements are equal; {1} differ")],
    )]),
    step(
        "contexts",
        30,
        "cargo xtask diff-postgres --contexts function,procedure,trigger \
         --only transactions,types/collations",
    ),
    step("divided", 60, "cargo xtask diff-postgres --stored --divided --only aggregates,dml,joins")
        .gives(&[Row("divided", &[])]),
    step("sim-cluster", 90, "cargo xtask sim --debug --first 100 --seeds 20")
        .gives(&[Row("sim-cluster", SIMULATED)]),
    step("imports", 60, "cargo xtask imports --seed 1 --rounds 10").gives(&[Row(
        "imports",
        &[(
            "{} imports, {} cut-overs, {} retreats, {} refusals, 0 with findings",
            "no finding in {0} imports, with {1} cut-overs, {2} retreats and {3} refusals",
        )],
    )]),
    step("plans", 45, "cargo xtask reference-plan --seed 1 --rounds 12")
        .gives(&[Row("plans", &[("{} queries, {} with rows", "no difference in {0} queries")])]),
    step("queries", 45, "cargo xtask diff-postgres --random --seed 1 --rounds 10")
        .gives(&[Row("queries", QUERIES)]),
    step("changes", 45, "cargo xtask diff-postgres --random-changes --seed 1 --rounds 10")
        .gives(&[Row("changes", QUERIES)]),
    step("programs", 30, "cargo xtask diff-postgres --programs --seed 1 --rounds 16")
        .gives(&[Row("programs", QUERIES)]),
    step("effects", 30, "cargo xtask diff-postgres --effects --seed 1 --rounds 20")
        .gives(&[Row("effects", QUERIES)]),
    step("ddl", 60, "cargo xtask concurrent-ddl --seed 1 --rounds 100 --cluster"),
    step("lock-order", 30, "cargo xtask diff-postgres --lock-order --seed 1 --rounds 8")
        .gives(&[Row("lock-order", WAITS)]),
    step(
        "interleavings",
        45,
        "cargo xtask diff-postgres --interleavings locking --seed 1 --rounds 12",
    )
    .gives(&[Row("interleavings", WAITS)]),
    step(
        "tiny-changes",
        20,
        "cargo xtask diff-postgres --random-changes --tiny-thresholds 2 --seed 5 --rounds 2",
    ),
    step(
        "tiny-queries",
        20,
        "cargo xtask diff-postgres --random --tiny-thresholds 2 --seed 5 --rounds 2",
    ),
];

/// Checks with limits on time, which another step would disturb.
pub const TIMED_CHECKS: &[Step] = &[
    step("oversized", 45, "cargo run -p tests --example oversized -- --seed 1 --count 200").gives(
        &[Row(
            "oversized",
            &[("{} targets, {} statements", "no finding in {0} targets and {1} statements")],
        )],
    ),
    step("soak", 420, "cargo xtask soak --minutes 6").gives(&[Row(
        "soak",
        &[("{} transactions; the largest growth is {}%", "{0} transactions; at most {1}% growth")],
    )]),
    step("costs", 180, "cargo xtask bench costs --seed 1 --rounds 1").gives(&[Row(
        "costs",
        &[
            ("{} statements compared, {} skipped", "no finding in {0} statements; {1} skipped"),
            ("{} of {} generated queries are slow", "{0} of {1} generated queries are slow"),
        ],
    )]),
];
