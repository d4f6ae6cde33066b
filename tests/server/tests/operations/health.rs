//! Disk space and redundancy, as reported by `/readyz`, the status and the metrics.

use tests::disk::Disk;
use tests::server::{http_get, metric};
use tests::setup::as_root;
use tests::wait::poll;
use tests::{Options, Server, forming};

use crate::LIMIT;

fn wait_for_readiness(server: &Server, code: u16, is_expected: impl Fn(&str) -> bool) {
    let readiness = || http_get(server.http_address(), "/readyz").unwrap_or_default();
    let found =
        poll(LIMIT, || Some(readiness()).filter(|got| got.0 == code && is_expected(&got.1)));
    assert!(found.is_some(), "{:?}", readiness());
}

#[test]
fn dead_voter_raises_a_redundancy_warning_until_it_returns() {
    let mut nodes = forming::nodes(3, &Options::adjudicators(1));
    nodes[2].kill();
    let warning = "Lost redundancy: a journal has 2 of 3 voters, and rows have 2 of 3 copies.";
    wait_for_readiness(&nodes[0], 200, |body| {
        body.starts_with("ready\n") && body.contains(warning)
    });
    assert!(forming::status(&nodes[0])["messages"].to_string().contains("Lost redundancy"));
    assert!(metric(&nodes[0], "quorate_cluster_missing_voters") >= Some(1.0));
    nodes[2].restart();
    wait_for_readiness(&nodes[0], 200, |body| !body.contains("redundancy"));
}

fn fill_the_disk_of_one_node() {
    let disk = Disk::mount(600).expect("a tmpfs can be mounted");
    let options = Options::adjudicators(1).with(&["--disk-reserve", "128MiB"]);
    let small = Options { folder: Some(disk.path().to_owned()), ..options.clone() };
    let nodes = forming::nodes_of(vec![options.clone(), options, small], None);
    disk.fill(220 << 20);
    wait_for_readiness(&nodes[2], 200, |body| body.contains("warning: Disk space is low"));
    let filler = disk.fill(100 << 20);
    wait_for_readiness(&nodes[2], 503, |body| body.contains("on a full disk"));
    assert_eq!(forming::status(&nodes[2])["disk"]["health"], "full");
    wait_for_readiness(&nodes[0], 200, |body| body.contains("Lost redundancy"));
    let refused = tests::command::run(&nodes[0].data_directory(), &["node", "safe-to-stop"]);
    assert!(refused.stderr.contains("node 3 has a full disk"), "{refused:?}");
    std::fs::remove_file(filler).expect("space is given back");
    wait_for_readiness(&nodes[2], 200, |body| body == "ready\n");
}

mod needs_setup {
    use super::*;

    #[test]
    fn low_disk_space_warns_and_a_full_disk_fails_readiness() {
        as_root(fill_the_disk_of_one_node);
    }
}
