//! SQL on nodes that lack some or all of the rows: its answers, and its round trips and bytes.

mod answers;
mod costs;
mod outages;
mod placement;
mod streams;

use tests::server::metric;
use tests::{Options, Server, forming};
use tokio_postgres::Client;

/// Three zones. Each of the first two has one node, with all rows. The third has three nodes, with a
/// third each, and a gateway whose query processors are processes.
struct Cluster(Vec<Server>);

impl Cluster {
    fn start(options: &Options) -> Cluster {
        let in_zone = |zone: &str| {
            let locality = format!("region=here,zone={zone}");
            forming::stall_tolerant(options.clone()).with(&["--locality", &locality])
        };
        let mut nodes = forming::nodes_of(["a", "b", "c"].map(in_zone).into(), None);
        let gateway = in_zone("c").with(&["--role", "gateway", "--qp-isolation", "process"]);
        let mut joined = forming::join(&nodes[0], vec![in_zone("c"), in_zone("c"), gateway]);
        nodes.append(&mut joined);
        let cluster = Cluster(nodes);
        let is_divided = || {
            let slots = |node| metric(node, "quorate_slots_held");
            let is_third = |node| slots(node).is_some_and(|slots| (85.0..=86.0).contains(&slots));
            cluster.0[2..5].iter().all(is_third).then_some(())
        };
        let divided = tests::wait::poll(forming::PLACED_LIMIT, is_divided);
        assert!(divided.is_some(), "{:#}", forming::status(cluster.full()));
        forming::wait_placed(cluster.full());
        cluster
    }

    fn full(&self) -> &Server {
        &self.0[0]
    }

    /// A node with a third of the rows, and the gateway.
    fn remote(&self) -> [&Server; 2] {
        [&self.0[2], &self.0[5]]
    }

    fn total(&self, name: &str) -> f64 {
        self.0.iter().filter_map(|node| metric(node, name)).sum()
    }
}

async fn run(client: &Client, sql: &str) {
    if let Err(error) = client.batch_execute(sql).await {
        panic!("{sql}: {error:?}");
    }
}

/// The checks share a cluster, because dividing its rows takes seconds. The first one counts
/// requests, so it runs while no other table has background jobs.
#[tokio::test(flavor = "multi_thread")]
async fn divided_cluster_places_rows_and_answers_like_a_node_with_all_rows() {
    let cluster = Cluster::start(&Options::default());
    placement::assert_placed_rows_are_read_from_one_node_and_keep_their_placement(&cluster).await;
    answers::assert_answers_equal_those_of_a_node_with_all_rows(&cluster).await;
}
