//! Tests that reads through a gateway node succeed while the storage replica that it prefers is
//! frozen by SIGSTOP.

use rustix::process::Signal;
use tests::connect::{connect, rows};
use tests::server::metric;
use tests::wait::poll_async;
use tests::{Options, Server, forming};

use super::{LIMIT, retry};

#[tokio::test(flavor = "multi_thread")]
async fn gateway_hedges_reads_when_the_nearest_replica_is_frozen() {
    let tolerant = || forming::stall_tolerant(Options::default());
    let near = ["--locality", "region=here,zone=near"];
    let first = Server::start(tolerant().with(&["--locality", "region=here,zone=far"]));
    let each = vec![tolerant().with(&near), tolerant().with(&near).with(&["--role", "gateway"])];
    let others = forming::join(&first, each);
    let (replica, gateway) = (&others[0], &others[1]);
    let client = connect(gateway).await;
    retry(&client, "create table if not exists t (id int primary key)").await;
    retry(&client, "insert into t select generate_series(1, 100) on conflict do nothing").await;
    let count = |server: &Server, name: &str| metric(server, name).unwrap_or_default();
    for (sql, expected) in
        [("select id from t where id = 7", "7"), ("select sum(id) from t", "5050")]
    {
        // Freeze the replica and check that the gateway hedges the read, that is, also sends it to
        // another replica. The gateway does not need to hedge if a missed heartbeat has already
        // revealed that the replica is frozen. In that case, repeat the attempt.
        let attempt = || async {
            let served = count(replica, "quorate_replica_reads_total");
            assert_eq!(rows(&client, sql).await, [expected]);
            if count(replica, "quorate_replica_reads_total") == served {
                return None;
            }
            let hedged = count(gateway, "quorate_replica_hedged_reads_total");
            replica.signal(Signal::STOP);
            let found = rows(&client, sql).await;
            replica.signal(Signal::CONT);
            assert_eq!(found, [expected]);
            (count(gateway, "quorate_replica_hedged_reads_total") > hedged).then_some(())
        };
        assert!(poll_async(LIMIT, attempt).await.is_some(), "{sql}");
    }
}
