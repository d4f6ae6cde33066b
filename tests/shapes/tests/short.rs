//! The small shapes. Together they have every value of every dimension, at a size that a debug
//! build finishes in seconds. `cargo xtask shapes` runs the full sizes.

use shapes::Setup;
use shapes::shape::{DIMENSIONS, Shape};

const SHAPES: [&str; 7] = [
    "keys=scattered,row=2000,load=insert,change=purge,idle=own-cursors,neighbour=busy,restart=kill",
    "keys=random,row=200,indexes=3,load=copy,change=update,idle=snapshot,crowd=prepare,disk=slow",
    "keys=hot,row=20,indexes=8,load=commits,change=queue,idle=portals,crowd=sleep",
    "keys=sequential,row=1000000,indexes=1,load=insert,idle=cursors,crowd=hold",
    "keys=random,row=30000,load=copy,change=reload,idle=own-portals,tables=many",
    "keys=scattered,row=200,indexes=1,load=commits,change=update",
    "row=30000,indexes=1,load=insert,operations=all",
];

fn shape(number: usize) -> Shape {
    SHAPES[number].parse().expect("a valid shape")
}

async fn assert_within_bounds(number: usize, nodes: usize, mounts: bool) {
    let percent = if std::env::var_os("QUORATE_LONG_TESTS").is_some() { 3 } else { 1 };
    let report = shapes::run(&Setup { nodes, percent, mounts }, shape(number)).await;
    let failures: Vec<_> = report.findings.iter().filter(|found| found.is_failure()).collect();
    let replay = format!("--nodes {nodes} --percent {percent} --shape {}", shape(number));
    assert!(failures.is_empty(), "cargo xtask shapes {replay}\n{failures:#?}");
}

#[test]
fn short_form_has_every_value_of_every_dimension() {
    for (at, (name, values)) in DIMENSIONS.iter().enumerate() {
        for (choice, value) in values.iter().enumerate() {
            let is_run = (0..SHAPES.len()).any(|number| shape(number).choices[at] == choice);
            assert!(is_run, "no shape has {name}={value}");
        }
    }
}

#[tokio::test]
async fn purge_of_scattered_keys_and_a_restart_stay_within_bounds() {
    assert_within_bounds(0, 1, false).await;
}

#[tokio::test]
async fn update_of_random_keys_beside_an_old_snapshot_stays_within_bounds() {
    assert_within_bounds(1, 1, false).await;
}

#[tokio::test]
async fn queue_with_eight_indexes_stays_within_bounds() {
    assert_within_bounds(2, 1, false).await;
}

#[tokio::test]
async fn large_rows_beside_idle_cursors_stay_within_bounds() {
    assert_within_bounds(3, 1, false).await;
}

#[tokio::test]
async fn reload_beside_many_tables_stays_within_bounds() {
    assert_within_bounds(4, 1, false).await;
}

#[tokio::test]
async fn small_commits_on_three_nodes_stay_within_bounds() {
    assert_within_bounds(5, 3, false).await;
}

#[tokio::test]
async fn operations_on_large_rows_stay_within_bounds() {
    assert_within_bounds(6, 1, false).await;
}

mod needs_setup {
    #[test]
    fn purge_on_a_small_disk_stays_within_bounds() {
        tests::setup::as_root(|| {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            runtime.expect("a runtime").block_on(super::assert_within_bounds(0, 1, true));
        });
    }
}
