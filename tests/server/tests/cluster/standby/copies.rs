//! Tests of nodes that start on a copy of a data directory while the original still exists.

use serde_json::Value;
use tests::connect::{connect, failure};
use tests::global::{self, converge, try_rows};
use tests::{Options, Server, command, forming};

use super::{catch_up, run};

fn single() -> Options {
    Options::adjudicators(1)
}

/// Copies the data directory of `original`, which must be stopped. Returns a node that uses the
/// copy and different ports, and is not started yet.
fn copy_of(original: &Server, options: Options) -> Server {
    let copy = Server::prepare(options);
    let mut cp = std::process::Command::new("cp");
    cp.args(["-a", "--sparse=always"]).args([original.data_directory(), copy.data_directory()]);
    assert!(cp.status().expect("cp runs").success());
    copy
}

fn exit_code(server: &Server, arguments: &[&str]) -> Option<i32> {
    command::run(&server.data_directory(), arguments).code
}

fn ids(server: &Server) -> [Value; 2] {
    [forming::status(server)["cluster_id"].take(), global::status(server)["global_id"].take()]
}

fn assert_unrelated(one: &Server, other: &Server) {
    let (own, others) = (ids(one), ids(other));
    assert!(own.iter().all(|id| id.is_string() && !others.contains(id)), "{own:?} {others:?}");
    assert_eq!(global::topology(one)["clusters"].as_array().map(Vec::len), Some(1));
}

#[tokio::test(flavor = "multi_thread")]
async fn copy_of_a_primary_cannot_use_the_originals_standby_or_archive() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let archive = |name: &str| folder.path().join(name).display().to_string();
    let options = single().with(&["--archive", &archive("original")]);
    let mut primary = Server::start(options.clone());
    let standby = global::standby(&primary, single());
    catch_up(&primary, &standby).await;
    primary.stop();
    assert_eq!(exit_code(&primary, &["cluster", "detach"]), Some(1));
    let mut copy = copy_of(&primary, options);
    copy.restart();
    run(&copy, "delete from ticks").await;
    assert_unrelated(&copy, &standby);
    assert!(forming::status(&copy)["messages"].to_string().contains("quorate cluster detach"));
    assert!(copy.log().contains("quorate cluster detach"));
    let listed = command::run(&copy.data_directory(), &["backup", "list"]);
    assert!(listed.stderr.contains("belongs to another cluster"), "{listed:?}");
    assert_eq!(exit_code(&copy, &["cluster", "detach"]), Some(6), "the node is running");

    primary.restart();
    catch_up(&primary, &standby).await;
    assert_eq!(converge(&primary, &standby, "select count(*) from ticks").await, ["2"]);

    copy.kill();
    assert_eq!(exit_code(&copy, &["cluster", "detach"]), Some(0));
    *copy.options_mut() = single();
    copy.restart();
    assert_unrelated(&copy, &primary);
    assert_eq!(global::status(&copy)["is_copy"], false);
    assert_eq!(forming::status(&copy)["backup"]["enabled"], false);
    assert_eq!(try_rows(&copy, "select count(*) from ticks").await, Some(vec!["0".to_owned()]));
}

#[tokio::test(flavor = "multi_thread")]
async fn copied_standby_cannot_fail_over_and_is_writable_after_detach() {
    let primary = Server::start(single());
    let mut standby = global::standby(&primary, single());
    catch_up(&primary, &standby).await;
    standby.kill();
    let mut copy = copy_of(&standby, global::standby_of(&primary, single()));
    copy.restart();
    assert_unrelated(&copy, &primary);
    assert_eq!(failure(&connect(&copy).await, "delete from ticks").await, "25006");
    assert_eq!(global::run(&copy, &["failover", "--allow-data-loss"]).1["outcome"], "refused");
    copy.kill();
    assert_eq!(exit_code(&copy, &["cluster", "detach"]), Some(0));
    copy.restart();
    run(&copy, "delete from ticks").await;
    assert_unrelated(&copy, &primary);
    assert_eq!(global::status(&primary)["role"], "primary");
}

#[tokio::test(flavor = "multi_thread")]
async fn moved_primary_keeps_its_standby_after_confirm_move() {
    let mut primary = Server::start(single());
    let standby = global::standby(&primary, single());
    catch_up(&primary, &standby).await;
    let before = ids(&primary);
    primary.stop();
    let mut moved = copy_of(&primary, single());
    assert_eq!(exit_code(&moved, &["node", "confirm-move"]), Some(0));
    moved.restart();
    assert_eq!(ids(&moved), before);
    catch_up(&moved, &standby).await;
}

/// The command works even if the node has already run as a copy.
#[test]
fn confirm_move_command_turns_a_copied_node_back_into_the_original() {
    let mut original = Server::start(single());
    original.stop();
    let mut moved = copy_of(&original, single());
    moved.restart();
    assert_ne!(exit_code(&moved, &["cluster", "set", "--rpo-limit", "60s"]), Some(0));
    moved.kill();
    original.restart();
    assert_eq!(exit_code(&moved, &["node", "confirm-move"]), Some(6), "the original runs");
    original.stop();
    assert_eq!(exit_code(&moved, &["node", "confirm-move"]), Some(0));
    moved.restart();
    assert_eq!(global::status(&moved)["is_copy"], false);
    assert_is_moved(&mut original);

    // The move can be taken back, and a detached directory is left alone.
    moved.stop();
    assert_eq!(exit_code(&original, &["node", "confirm-move"]), Some(0));
    assert_is_moved(&mut moved);
    assert_eq!(exit_code(&moved, &["cluster", "detach"]), Some(0));
    moved.restart();
    original.restart();
    assert_unrelated(&moved, &original);
}

fn assert_is_moved(former: &mut Server) {
    former.spawn();
    assert_eq!(former.wait_exit().code(), Some(6));
    assert!(former.log().contains("was moved to"), "{}", former.log());
}

#[test]
fn copied_member_is_rejected_by_its_cluster() {
    let first = Server::start(single());
    let mut member = forming::join(&first, vec![Options::default()]).remove(0);
    let address = member.node_address().to_string();
    member.kill();
    let options = Options { node: None, ..member.options_mut().clone() };
    let mut copy = copy_of(&member, options);
    copy.spawn();
    let is_refused = || {
        let problem = forming::status(&copy)["nodes"][0]["problem"].to_string();
        problem.contains("another cluster").then_some(())
    };
    tests::wait::poll(global::LIMIT, is_refused).expect("the first node refuses the copy");
    assert_eq!(forming::status(&first)["nodes"][1]["node_addr"], address);
}

#[tokio::test(flavor = "multi_thread")]
async fn detached_copy_of_a_member_is_a_single_node_cluster() {
    let first = Server::start(super::small());
    let reader = Options::default().with(&["--role", "reader"]);
    let mut members = forming::join(&first, vec![Options::default(), Options::default(), reader]);
    run(&first, "create table t (id int primary key); insert into t select generate_series(1, 50)")
        .await;
    for member in &mut members[1..] {
        converge(&first, member, "select count(*) from t").await;
        member.stop();
        let mut copy = copy_of(member, Options::default());
        member.restart();
        assert_eq!(exit_code(member, &["cluster", "detach"]), Some(6), "the node is running");
        for _ in 0..2 {
            assert_eq!(exit_code(&copy, &["cluster", "detach"]), Some(0));
        }
        copy.restart();
        run(&copy, "delete from t where id > 40").await;
        copy.kill();
        copy.restart();
        assert_eq!(try_rows(&copy, "select count(*) from t").await, Some(vec!["40".to_owned()]));
        assert_eq!(
            try_rows(&copy, "select count(*) from sys.nodes").await,
            Some(vec!["1".to_owned()])
        );
        assert_unrelated(&copy, &first);
        assert_eq!(converge(&first, member, "select count(*) from t").await, ["50"]);
    }
}
