//! Tests that when the link between two nodes is cut, both nodes keep writing and see each other's
//! writes.

use std::time::Instant;

use tests::connect::{connect, rows};
use tests::{Options, Server, forming};

use super::proxy::{self, Fault};
use super::{retry, until};

fn relay(from: &Server, to: usize) -> Option<u64> {
    forming::status(from)["nodes"][to]["relayed_through"].as_u64()
}

/// Cuts the link between the first two nodes with each of `faults` in turn. Asserts that both nodes
/// can still write and see each other's writes. `nodes` holds each node's command-line flags, and
/// `tables` holds the WITH clause of each of the two test tables.
#[expect(clippy::print_stdout, reason = "with --nocapture the test measures the outage")]
async fn assert_writes_survive(nodes: [&str; 3], tables: [&str; 2], faults: &[Fault]) {
    let [mut one, mut two, three] =
        nodes.map(|flags| Options::adjudicators(2).with(&flags.split(' ').collect::<Vec<_>>()));
    let link = proxy::link([&mut one, &mut two]).await;
    let servers = forming::nodes_of(vec![one, two, three], None);
    let clients = [connect(&servers[0]).await, connect(&servers[1]).await];
    for (table, with) in ["t", "u"].into_iter().zip(tables) {
        retry(
            &clients[0],
            &format!("create table if not exists {table} (id int primary key) {with}"),
        )
        .await;
    }
    for (round, fault) in faults.iter().enumerate() {
        until("direct links", || relay(&servers[0], 1).or(relay(&servers[1], 0)).is_none());
        until("each home leads its journal", || {
            matches!(forming::leaders(&servers[0])[..], [_, _] | [_, _, 1, 2])
        });
        link.send_replace(*fault);
        let cut = Instant::now();
        let write = async |side: usize| {
            let row = format!("values ({}) on conflict do nothing", round * 2 + side);
            retry(&clients[side], &format!("insert into t {row}; insert into u {row}")).await;
        };
        tokio::join!(write(0), write(1));
        println!("{fault:?}: both ends wrote after {:.1?}", cut.elapsed());
        for client in &clients {
            let count = rows(client, "select count(*) from t join u using (id)").await;
            assert_eq!(count, [(round * 2 + 2).to_string()], "{fault:?}");
        }
        until("status names the relay", || relay(&servers[0], 1) == Some(3));
        link.send_replace(Fault::None);
    }
}

const REGION_A: &str = "--locality region=a,zone=a --home-regions a,b";
const REGION_B: &str = "--locality region=b,zone=a";
const HOMES: [&str; 2] = ["with (home_region = 'a')", "with (home_region = 'b')"];

#[tokio::test(flavor = "multi_thread")]
async fn witness_relays_traffic_when_a_link_between_regions_is_cut() {
    let witness = "--locality region=c,zone=a --role witness";
    assert_writes_survive(
        [REGION_A, REGION_B, witness],
        HOMES,
        &[Fault::Silent, Fault::SilentFrom(1)],
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn third_region_relays_traffic_when_a_link_between_regions_is_cut() {
    let third = "--locality region=c,zone=a";
    assert_writes_survive(
        [REGION_A, REGION_B, third],
        HOMES,
        &[Fault::SilentFrom(0), Fault::Reset],
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn third_zone_relays_traffic_when_a_link_between_zones_is_cut() {
    let zones =
        ["--locality region=a,zone=a", "--locality region=a,zone=b", "--locality region=a,zone=c"];
    assert_writes_survive(zones, ["", ""], &[Fault::Silent]).await;
}
