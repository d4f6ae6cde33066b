//! An unmodified job queue in three regions.

use std::process::Command;
use std::time::Duration;

use tests::regions::Regions;
use tests::{Options, forming, setup};

const PROGRAM: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../compat/applications/programs/use_procrastinate_in_regions.py"
);

#[test]
fn procrastinate_workers_in_every_region_finish_jobs_throughout() {
    let python = setup::folder_of("applications-base").join("bin/python");
    let options = forming::stall_tolerant(Options::default()).with(&["--concurrency=locking"]);
    let regions = Regions::start(&["east", "west", "south"], &options);
    regions.lead_from("east");
    regions.spread(Duration::from_millis(70));
    let urls = regions
        .nodes
        .iter()
        .map(|node| format!("postgresql://admin@{}/postgres?sslmode=disable", node.sql_address()));
    let output = Command::new(python).env_clear().args(["-B", PROGRAM]).args(urls).output();
    let output = output.expect("Python starts");
    let printed = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{printed}");
}
