//! Nodes that advertise a host name stay connected if one of its addresses is silent, or DNS is down.

use std::net::TcpListener;

use tests::connect::{connect, rows};
use tests::{Server, forming};

use super::preload::Preload;
use super::{retry, until};

fn has_stored_its_peers(server: &Server) -> bool {
    let stored = std::fs::read_to_string(server.data_directory().join("addresses.json"));
    stored.is_ok_and(|text| text.matches("127.0.0.1").count() == 2)
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_restart_behind_a_silent_address_and_without_dns() {
    let names = Preload::new(include_str!("host_names.c"));
    names.set("127.0.0.1");
    let mut servers = forming::nodes(3, &names.options().with(&["--advertise-host", "localhost"]));
    retry(&connect(&servers[0]).await, "create table if not exists t (id int primary key)").await;

    let silent = |server: &Server| TcpListener::bind(("127.0.0.2", server.node_address().port()));
    let _silent: Vec<_> = servers.iter().map(|server| silent(server).expect("free")).collect();
    names.set("127.0.0.2 127.0.0.1");
    until("the addresses are stored", || has_stored_its_peers(&servers[2]));
    servers[2].kill();
    for name in ["addresses.json", "addresses.json.copy"] {
        std::fs::write(servers[2].data_directory().join(name), "damaged").expect("writable");
    }
    servers[2].restart();
    retry(&connect(&servers[2]).await, "insert into t values (1) on conflict do nothing").await;

    until("the addresses are stored", || servers.iter().all(has_stored_its_peers));
    names.set("");
    servers[1..].iter_mut().for_each(Server::kill);
    servers[1..].iter_mut().for_each(Server::restart);
    let client = connect(&servers[2]).await;
    retry(&client, "insert into t values (2) on conflict do nothing").await;
    assert_eq!(rows(&client, "select id from t order by id").await, ["1", "2"]);
}
