//! Tests that in locking mode sequence values increase in request order, whichever node serves each
//! request.

use tests::connect::{connect, failure};
use tests::wait::poll;
use tests::{Options, Server, forming};
use tokio_postgres::Client;

use super::{TIMEOUT, in_processes, locking, run, stable_cluster, value};

async fn clients(servers: &[Server]) -> Vec<Client> {
    futures::future::join_all(servers.iter().map(connect)).await
}

async fn next(client: &Client) -> i64 {
    value(client, "select nextval('s')").await.parse().expect("a number")
}

#[tokio::test(flavor = "multi_thread")]
async fn sequence_values_are_gapless_and_ordered_across_nodes() {
    for options in [Options::default(), in_processes()] {
        let servers = stable_cluster(locking(options));
        let clients = clients(&servers).await;
        run(&clients[0], "create sequence s maxvalue 5000").await;
        for (expected, client) in (1..=100).zip(clients.iter().cycle()) {
            assert_eq!(next(client).await, expected);
        }
        // A bulk statement fetches sequence values in batches. The session's next `nextval` request
        // gives back the unused values of the last batch, so there is no gap.
        let bulk = "select max(nextval('s')) from generate_series(1, 1000)";
        for (round, client) in (0..).zip(&clients) {
            assert_eq!(value(client, bulk).await, (1_100 + round * 1_001).to_string());
            assert_eq!(next(client).await, 1_101 + round * 1_001);
        }
        for client in &clients {
            run(client, "select setval('s', 4997)").await;
            for (expected, other) in (4_998..).zip(&clients) {
                assert_eq!(next(other).await, expected);
            }
            assert_eq!(failure(client, "select nextval('s')").await, "2200H");
        }
        run(&clients[1], "alter sequence s restart with 7").await;
        assert_eq!((next(&clients[2]).await, next(&clients[0]).await), (7, 8));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn sequence_values_stay_ordered_after_any_node_loss() {
    let mut servers = forming::nodes(3, &locking(Options::default()));
    run(&connect(&servers[0]).await, "create sequence s").await;
    let mut last = 0;
    for lost in 0..3 {
        servers[lost].kill();
        let mut clients = Vec::new();
        for server in [&servers[(lost + 1) % 3], &servers[(lost + 2) % 3]] {
            let is_alive = |leader: &u64| ![0, lost as u64 + 1].contains(leader);
            poll(TIMEOUT, || forming::leaders(server).iter().all(is_alive).then_some(()))
                .expect("the other nodes lead");
            clients.push(tests::bank::connect_soon(server).await);
        }
        for client in clients.iter().cycle().take(6) {
            let drawn = next(client).await;
            assert!(drawn > last, "{drawn} follows {last} without node {}", lost + 1);
            last = drawn;
        }
        servers[lost].restart();
        forming::wait_formed(&servers[lost], 3);
    }
}
