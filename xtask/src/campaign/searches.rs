//! The searches of `campaign`. Most take a minute or two, so that a short campaign runs many kinds.

/// Stands for the seed in a command. A command without it runs once in a campaign.
pub const SEED: &str = "{seed}";

pub struct Search {
    pub name: &'static str,
    /// The seconds that one run should take on 2 cores.
    pub budget: u64,
    /// A shell command, which finds the binary in `QUORATE_BIN`.
    pub command: &'static str,
}

pub const fn search(name: &'static str, budget: u64, command: &'static str) -> Search {
    Search { name, budget, command }
}

pub struct Group<'a> {
    pub searches: &'a [Search],
    /// How many searches run at the same time.
    pub workers: usize,
}

pub const GROUPS: &[Group<'_>] = &[
    Group { searches: SHORT, workers: 2 },
    Group { searches: TIMED, workers: 1 },
    Group { searches: LONG, workers: 2 },
];

pub fn all<'a>(groups: &[Group<'a>]) -> impl Iterator<Item = &'a Search> {
    groups.iter().flat_map(|group| group.searches)
}

const SHORT: &[Search] = &[
    search("sim-scenarios", 60, "cargo xtask sim --debug --scenarios --first {seed} --seeds 1"),
    search("queries", 45, "cargo xtask diff-postgres --random --seed {seed} --rounds 14"),
    search("sim-cluster", 120, "cargo xtask sim --debug --first {seed} --seeds 40"),
    search("histories", 150, "cargo xtask blackbox --seed {seed} --nemeses mixed,mixed-links"),
    search("changes", 60, "cargo xtask diff-postgres --random-changes --seed {seed} --rounds 20"),
    search("programs", 60, "cargo xtask diff-postgres --programs --seed {seed} --rounds 40"),
    search("effects", 45, "cargo xtask diff-postgres --effects --seed {seed} --rounds 50"),
    search("protocol", 60, "cargo xtask diff-postgres --protocol --seed {seed} --rounds 2000"),
    search("lock-order", 60, "cargo xtask diff-postgres --lock-order --seed {seed} --rounds 16"),
    search(
        "interleavings",
        60,
        "cargo xtask diff-postgres --interleavings locking --seed {seed} --rounds 24",
    ),
    search(
        "mixed-modes",
        60,
        "cargo xtask diff-postgres --interleavings mixed --seed {seed} --rounds 48",
    ),
    search(
        "tiny-changes",
        60,
        "cargo xtask diff-postgres --random-changes --tiny-thresholds {seed} --seed {seed} \
         --rounds 10",
    ),
    search("plans", 90, "cargo xtask reference-plan --seed {seed} --rounds 25"),
    search("plans-divided", 90, "cargo xtask reference-plan --divided --seed {seed} --rounds 2"),
    search(
        "plans-locale",
        45,
        "cargo xtask reference-plan --locale en-US --seed {seed} --rounds 8",
    ),
    search("ddl", 90, "cargo xtask concurrent-ddl --seed {seed} --rounds 300"),
    search("imports", 90, "cargo xtask imports --seed {seed} --rounds 20"),
    search("sim-large", 150, "cargo xtask sim --debug --plan large --first {seed} --seeds 16"),
    search("sim-damage", 60, "cargo xtask sim --debug --plan damage --first {seed} --seeds 40"),
    search(
        "sim-old-copies",
        60,
        "cargo xtask sim --debug --plan old-copies --first {seed} --seeds 40",
    ),
    search("sim-tenants", 60, "cargo xtask sim --debug --plan tenants --first {seed} --seeds 16"),
    search(
        "histories-locking",
        90,
        "cargo xtask blackbox --seed {seed} --nemeses mixed --concurrency locking \
         --folder target/histories-locking",
    ),
    search(
        "histories-no-shortcuts",
        90,
        "cargo xtask blackbox --seed {seed} --layouts regions,five --nemeses mixed \
         --concurrency mixed --no-shortcuts --workloads booking,queue,stream,listen,index-skew \
         --folder target/histories-no-shortcuts",
    ),
    // One shape with wide rows on a slow disk takes over ten minutes.
    search("shapes", 600, "cargo xtask shapes --seed {seed} --count 8"),
    search("shapes-cluster", 240, "cargo xtask shapes --seed {seed} --count 2 --nodes 3"),
    search("fuzz", 60, "FUZZ_SECONDS=5 cargo test -p fuzz"),
    search("consumers", 240, "SEED={seed} CONSUMERS_MINUTES=2 tests/run consumers"),
    search(
        "crashes",
        60,
        "SEED={seed} CRASH_ROUNDS=40 cargo test -p tests --test operations random_kills",
    ),
    search(
        "damage",
        180,
        "SEED={seed} DAMAGE_ROUNDS=8 cargo test -p tests --test operations random_damage",
    ),
    search(
        "large-commits",
        90,
        "SEED={seed} LARGE_KILLS=6 cargo test -p tests --test transactions size::crashes",
    ),
    search(
        "restores",
        90,
        "SEED={seed} cargo test -p tests --test backup restores_from_a_directory",
    ),
    search(
        "pauses",
        90,
        "SEED={seed} SILENCE_ROUNDS=3 cargo test -p tests --test cluster long_pauses",
    ),
    search(
        "ddl-races",
        90,
        "SEED={seed} RACES=150 cargo test -p tests --test transactions ddl_races",
    ),
    search(
        "policies",
        60,
        "SEED={seed} POLICY_ROUNDS=200 cargo test -p tests --test sql random_policies",
    ),
    search(
        "messages",
        45,
        "SEED={seed} SECURITY_FUZZ_SECONDS=30 cargo test -p tests --test wire mutated_messages",
    ),
    search(
        "storage",
        180,
        "SEED={seed} PROPTEST_RNG_SEED={seed} cargo test -p storage -p crossbar -p encoding \
         -p adjudicator",
    ),
];

/// Searches with limits on time, which another search would disturb.
const TIMED: &[Search] = &[
    search("oversized", 60, "cargo run -p tests --example oversized -- --seed {seed} --count 300"),
    search("costs", 120, "cargo xtask bench costs --only generated --seed {seed} --rounds 3"),
];

const LONG: &[Search] = &[
    search("contexts", 900, "cargo xtask diff-postgres --contexts function,procedure,trigger"),
    search("long-tier", 2100, "cargo xtask test --long"),
    search("sim-yielding", 400, "SIMULATION_YIELDS=1 cargo test --package simulation-cluster"),
    search(
        "bad-days",
        500,
        "cargo xtask blackbox --bad-days --seed {seed} --folder target/bad-days",
    ),
    search(
        "every-fault",
        1000,
        "cargo xtask blackbox --seed {seed} --seconds 20 --folder target/every-fault",
    ),
    search("divided", 240, "cargo xtask diff-postgres --stored --divided"),
    search(
        "recycling",
        150,
        "RECYCLE_SECONDS=120 RECYCLE_CLIENTS=64 cargo test -p tests --test operations \
         recycling_query_processor",
    ),
    search(
        "applications",
        700,
        "APPLICATIONS='optuna pandas prefect synapse wagtail' tests/run applications",
    ),
    search("rust-orms", 900, "tests/run crates"),
    search("logical", 180, "cargo xtask bench logical"),
    search("vectors", 360, "cargo xtask bench vectors"),
    search("large-import", 300, "cargo xtask bench import --rows 1000000"),
];

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::assert_parses;

    #[test]
    fn campaign_searches_have_distinct_names_and_valid_xtask_commands() {
        for search in all(GROUPS) {
            assert_eq!(all(GROUPS).filter(|other| other.name == search.name).count(), 1);
            assert_parses(&search.command.replace(SEED, "1"));
        }
    }
}
