//! Applies each kind of damage to each kind of file of a stopped or killed node, and starts it again.
//!
//! One of three nodes must heal by itself. So must a single node, unless its WAL or its table files are
//! damaged: it may then refuse reads, or exit with 8 and leave its files as they were. No node may give a
//! wrong answer, or lose an earlier or a later commit.
//!
//! The kinds of files are taken from a real data directory, so a new kind is covered too. `SEED` chooses
//! other places for the damage, and `ONLY=TEXT` selects the cases whose names contain that text.
//!
//! [`several`] damages more than one node at a time.
//!
//! Checks: D1

mod bad_blocks;
mod faults;
mod misplaced_blocks;
mod plan;
mod several;
mod subject;
mod system_records;

use rand::SeedableRng;
use rand::rngs::StdRng;
use tests::connect::{connect, rows};
use tests::{Options, Server, copies};

use self::faults::Damage;
use self::subject::Subject;

const SEGMENT: &str = "journal/N.log";
const TABLE: &str = "storage/keyspaces/1/tables/N";
const CURRENT: &str = "storage/keyspaces/1/current";
const MANIFEST: &str = "storage/keyspaces/1/vN";
const FOLDERS: [&str; 3] = ["journal", "storage", "storage/keyspaces/1/tables"];

/// Runs the cases that `is_wanted` accepts. Returns how many of them have damaged a file.
async fn sweep(nodes: usize, is_wanted: impl Fn(&str, Damage) -> bool) -> usize {
    let (seed, only) = (tests::seed(), std::env::var("ONLY").unwrap_or_default());
    let (mut random, mut findings, mut cases) = (StdRng::seed_from_u64(seed), Vec::new(), 0);
    let mut subject = Subject::new(nodes).await;
    let kinds = subject.kinds();
    for (damage, kind) in
        Damage::ALL.into_iter().flat_map(|it| kinds.iter().map(move |kind| (it, kind)))
    {
        let case = format!("{damage:?} {kind}");
        if !is_wanted(kind, damage) || !case.contains(&only) {
            continue;
        }
        match subject.try_case(kind, damage, &mut random).await {
            Ok(outcome) => {
                eprintln!("{case}: {}", outcome.as_deref().unwrap_or("does not apply"));
                cases += usize::from(outcome.is_some());
            }
            Err(finding) => {
                eprintln!("FAILED {damage:?} {finding}");
                findings.push(case);
                drop(subject);
                subject = Subject::new(nodes).await;
            }
        }
    }
    let test = std::thread::current().name().unwrap_or_default().to_owned();
    let replay = format!("SEED={seed} ONLY='{only}' cargo test -p tests --test operations {test}");
    assert!(findings.is_empty(), "{findings:#?}\nreplay: {replay}");
    cases
}

async fn run_cases(nodes: usize, cases: &[(&str, Damage)]) {
    assert_eq!(sweep(nodes, |kind, damage| cases.contains(&(kind, damage))).await, cases.len());
}

#[tokio::test]
async fn single_node_loses_nothing_to_common_damage() {
    let cases = [
        (MANIFEST, Damage::FlippedBit),
        ("quorate.json", Damage::FlippedBit),
        ("storage/keyspaces/1/v.copy", Damage::ZeroedBlock),
        (SEGMENT, Damage::ZeroedEnd),
        (TABLE, Damage::MisplacedBlock),
        (SEGMENT, Damage::Short),
        (TABLE, Damage::Empty),
        (CURRENT, Damage::Missing),
        ("journal", Damage::Missing),
        ("storage", Damage::Outdated),
        (CURRENT, Damage::Unreadable),
    ];
    run_cases(1, &cases).await;
}

#[tokio::test]
async fn member_heals_from_common_damage() {
    run_cases(3, &[(SEGMENT, Damage::Short), (TABLE, Damage::Empty), (MANIFEST, Damage::Missing)])
        .await;
}

#[tokio::test]
async fn single_node_loses_nothing_to_any_damage() {
    assert!(sweep(1, |_, _| true).await > 0);
}

fn holds_data(kind: &str) -> bool {
    FOLDERS.contains(&kind) || [TABLE, SEGMENT].contains(&kind)
}

#[tokio::test]
async fn member_heals_from_any_damage_to_its_wal_and_rows() {
    assert!(sweep(3, |kind, _| holds_data(kind)).await > 0);
}

#[tokio::test]
async fn member_heals_from_any_damage_to_its_other_files() {
    assert!(sweep(3, |kind, _| !holds_data(kind)).await > 0);
}

#[tokio::test]
async fn restored_node_does_not_rebuild_missing_storage_from_its_wal() {
    let archive = tempfile::tempdir().expect("a folder");
    let location = archive.path().display().to_string();
    let source = Server::start(Options::adjudicators(1).with(&["--archive", &location]));
    rows(&connect(&source).await, "create table t as select 7 as n").await;
    let mut restored = copies::restore_latest(&source, archive.path()).await.expect("restored");
    restored.kill();
    faults::remove(&restored.data_directory().join("storage"));
    restored.spawn();
    assert_eq!(restored.wait_exit().code(), Some(8));
    assert!(restored.log().contains("the restored rows"), "{}", restored.log());
}
