//! Tests that nodes with the same `--join` list form one cluster. The first node must not create a
//! second cluster after its data directory is wiped.

use rustix::process::Signal;
use tests::command::run;
use tests::connect::{connect, rows};
use tests::forming::{status, voters, wait_formed, write_identity};
use tests::server::http_get;
use tests::wait::poll;
use tests::{Options, Server};

use crate::LIMIT;

const HINT: &str = "restart one node with --init";

/// Prepares three nodes that share one `--join` list, without starting them.
fn with_one_join_list() -> Vec<Server> {
    let mut servers: Vec<_> = (0..3).map(|_| Server::prepare(Options::adjudicators(1))).collect();
    let list = servers.iter().map(|one| format!("localhost:{}", one.node_address().port()));
    let list = list.collect::<Vec<_>>().join(",");
    for server in &mut servers {
        server.options_mut().more.extend(["--join".to_owned(), list.clone()]);
    }
    servers
}

fn wait_ready(server: &Server) {
    let is_ready = || matches!(http_get(server.http_address(), "/readyz"), Ok((200, _)));
    assert!(poll(LIMIT, || is_ready().then_some(())).is_some(), "{}", server.log());
}

fn wait_for_log(server: &Server, text: &str, times: usize) {
    let is_logged = || server.log().matches(text).count() >= times;
    assert!(poll(LIMIT, || is_logged().then_some(())).is_some(), "{text}: {}", server.log());
}

fn wipe(server: &mut Server) {
    server.kill();
    std::fs::remove_dir_all(server.data_directory()).expect("removable");
}

#[test]
fn init_on_a_wiped_first_node_creates_no_second_cluster() {
    let mut servers = with_one_join_list();
    servers.iter_mut().for_each(Server::spawn);
    wait_for_log(&servers[0], "has not joined a cluster yet", 3);
    wait_for_log(&servers[0], HINT, 1);
    let first = servers[0].data_directory();
    assert!(run(&first, &["status"]).stderr.contains(HINT));
    servers[0].kill();
    servers[0].options_mut().more.push("--init".to_owned());
    servers[0].spawn();
    servers.iter().for_each(wait_ready);
    wait_formed(&servers[1], 3);
    let cluster = status(&servers[1])["cluster_id"].clone();

    // The node gets the identity of a new cluster, while the other members are briefly unreachable.
    wipe(&mut servers[0]);
    write_identity(&first, false);
    let before = servers[0].log().matches("not creating a cluster yet").count();
    servers[1..].iter().for_each(|one| one.signal(Signal::STOP));
    servers[0].spawn();
    wait_for_log(&servers[0], "not creating a cluster yet", before + 1);
    servers[2].kill();
    servers[1].signal(Signal::CONT);
    assert_eq!(servers[0].wait_exit().code(), Some(6));
    assert!(servers[0].log().contains("no new cluster was created"), "{}", servers[0].log());

    // Despite --init, the node now waits to join the cluster, which has no quorum.
    let before = servers[0].log().matches("has not joined a cluster yet").count();
    servers[0].spawn();
    wait_for_log(&servers[0], "has not joined a cluster yet", before + 1);
    servers[2].spawn();
    wait_ready(&servers[0]);
    assert_eq!(status(&servers[0])["cluster_id"], cluster);
}

#[test]
fn simultaneous_inits_create_one_cluster() {
    let mut servers = with_one_join_list();
    // With --init, no node creates a cluster before all three are running.
    for server in &mut servers {
        server.options_mut().more.push("--init".to_owned());
        server.spawn();
    }
    servers.iter().for_each(wait_ready);
    let clusters: Vec<_> = servers.iter().map(|one| status(one)["cluster_id"].clone()).collect();
    assert!(clusters.iter().all(|one| one.is_string() && *one == clusters[0]), "{clusters:?}");
}

#[test]
fn init_option_creates_no_cluster_while_a_listed_node_is_down() {
    let mut servers = with_one_join_list();
    servers[0].options_mut().more.push("--init".to_owned());
    servers.iter_mut().for_each(Server::spawn);
    servers.iter().for_each(wait_ready);
    wait_formed(&servers[1], 3);
    let cluster = status(&servers[1])["cluster_id"].clone();
    servers[1..].iter_mut().for_each(Server::kill);
    wipe(&mut servers[0]);
    let before = servers[0].log().matches("it is not running").count();
    servers[0].spawn();
    wait_for_log(&servers[0], "it is not running", before + 1);
    servers[1..].iter_mut().for_each(Server::spawn);
    wait_ready(&servers[0]);
    let joined = status(&servers[0]);
    assert_eq!((&joined["cluster_id"], &joined["node_id"]), (&cluster, &4.into()));
}

#[tokio::test(flavor = "multi_thread")]
async fn ephemeral_reader_never_votes_and_is_removed_on_exit() {
    let first = Server::start(Options::adjudicators(1));
    connect(&first).await.batch_execute("create table t as select 7 as n").await.expect("created");
    let join = first.node_address().to_string();
    let options = Options::default().with(&["--role", "reader", "--ephemeral", "--join", &join]);
    let mut readers = [Server::start(options.clone()), Server::start(options)];
    let wait_for_members = |expected: &[u64]| {
        let members = || {
            let nodes = status(&first)["nodes"].as_array().cloned().unwrap_or_default();
            nodes.iter().filter_map(|node| node["node_id"].as_u64()).collect::<Vec<_>>()
        };
        assert!(poll(LIMIT, || (members() == expected).then_some(())).is_some(), "{:?}", members());
    };
    assert_eq!(rows(&connect(&readers[0]).await, "select n from t").await, ["7"]);
    assert!(readers[0].stop().success(), "{}", readers[0].log());
    wait_for_members(&[1, 3]);
    readers[0].restart();
    wait_for_members(&[1, 3, 4]);
    wipe(&mut readers[1]);
    readers[1].restart();
    wait_for_members(&[1, 4, 5]);
    assert_eq!(rows(&connect(&readers[1]).await, "select n from t").await, ["7"]);
    assert_eq!(voters(&first), [1], "three full nodes would all vote");
}

#[tokio::test(flavor = "multi_thread")]
async fn directory_with_only_an_identity_gets_the_cluster_that_its_node_is_started_for() {
    let initialized = |options: Options| {
        let mut server = Server::prepare(options);
        let own = server.node_address().to_string();
        server.options_mut().more.extend(["--join".to_owned(), own]);
        let id = write_identity(&server.data_directory(), false);
        server.spawn();
        wait_ready(&server);
        assert_eq!(status(&server)["cluster_id"], id);
        server
    };
    let primary = initialized(Options::adjudicators(1).with(&["--home-regions=eu"]));
    let create = "create table prices (id int primary key) with (home_region = 'eu')";
    connect(&primary).await.batch_execute(create).await.expect("the region exists");
    let address = primary.node_address().to_string();
    let standby = initialized(Options::adjudicators(1).with(&["--standby-of", &address]));
    assert_eq!(status(&standby)["replication"]["role"], "standby");
}

#[test]
fn insecure_start_is_refused_on_a_directory_that_was_initialized_with_tls() {
    let parent = tempfile::tempdir().expect("a directory");
    let directory = parent.path().join("data");
    write_identity(&directory, true);
    let addresses =
        ["--sql-addr=127.0.0.1:0", "--http-addr=127.0.0.1:0", "--node-addr=127.0.0.1:0"];
    let refused = run(&directory, &[&["start", "--insecure"][..], &addresses[..]].concat());
    assert_eq!(refused.code, Some(6), "{refused:?}");
    assert!(refused.stderr.contains("start it without --insecure"), "{refused:?}");
}
