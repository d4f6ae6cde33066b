//! Decommissioned nodes that are started where they cannot reach their cluster.

use serde_json::Value;
use tests::command::run;
use tests::{Options, Server, forming, wal};

fn decommission(member: &Server, nodes: &[&str]) {
    let arguments = [&["node", "decommission", "--force"], nodes].concat();
    let removed = run(&member.data_directory(), &arguments);
    assert_eq!(removed.code, Some(0), "{removed:?}");
}

fn assert_refuses_to_start(server: &mut Server) {
    let earlier = server.log().len();
    server.spawn();
    assert_eq!(server.wait_exit().code(), Some(6), "{}", server.log());
    assert!(server.log()[earlier..].contains("was removed"), "{}", server.log());
}

/// Changes one of the small files, as the manual allows.
fn edit(server: &Server, name: &str, change: impl FnOnce(&mut Value)) {
    let path = server.data_directory().join(name);
    let mut contents = serde_json::from_slice(&std::fs::read(&path).expect("read")).expect("JSON");
    change(&mut contents);
    std::fs::write(&path, contents.to_string()).expect("written");
}

#[tokio::test(flavor = "multi_thread")]
async fn node_that_has_learned_of_its_removal_never_starts_again() {
    let mut servers = forming::nodes(4, &Options::adjudicators(1));
    // Node 4 is removed while it runs.
    decommission(&servers[0], &["4"]);
    assert_eq!(servers[3].wait_exit().code(), Some(0));
    // Node 3 is removed while it is down.
    servers[2].kill();
    decommission(&servers[0], &["3"]);
    // It has lost its WAL too, and so learns of its removal when it asks to join again.
    wal::remove(&servers[2]);
    std::fs::remove_file(servers[2].data_directory().join("journal.end")).expect("removed");
    servers[2].spawn();
    assert!(!servers[2].wait_exit().success());

    servers[..2].iter_mut().for_each(Server::kill);
    servers[2..].iter_mut().for_each(assert_refuses_to_start);

    // A kill has come after node 4 applied its removal, and before it marked its directory.
    edit(&servers[3], "quorate.json", |identity| identity["gone"] = false.into());
    edit(&servers[3], "nodes.json", |nodes| nodes[3]["standing"] = "gone".into());
    assert_refuses_to_start(&mut servers[3]);
}
