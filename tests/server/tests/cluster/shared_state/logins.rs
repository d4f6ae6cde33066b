//! Tests that a login sees every acknowledged change of roles and databases.

use rustix::process::Signal;
use tests::connect::connect;

use super::{cluster_with, log_in, run, value};

/// Also checks that an existing role can still log in after the cluster loses its quorum.
#[tokio::test(flavor = "multi_thread")]
async fn logins_see_role_changes_made_on_other_nodes() {
    let servers = cluster_with(std::convert::identity);
    let admin = connect(&servers[0]).await;
    for round in 0..6 {
        let name = format!("tenant{round}");
        for (change, refusal) in [
            (format!("create role {name} login"), Some("3D000")),
            (format!("create database {name}"), None),
            (format!("revoke connect on database {name} from public"), Some("42501")),
            (format!("alter role {name} nologin"), Some("28000")),
        ] {
            run(&admin, &change).await;
            let outcome = log_in(&servers[1 + round % 2], &name, &name).await;
            assert_eq!(outcome.err().as_deref(), refusal, "{change}");
        }
    }

    servers[..2].iter().for_each(|server| server.signal(Signal::STOP));
    // Poll until the login fails with 57P03. Without a quorum, the node can still check logins for
    // a while, because the adjudicators had closed timestamps ahead of the clock. Logins fail only
    // once the node's clock has passed those timestamps.
    let unverifiable = || async {
        log_in(&servers[2], "unknown", "postgres").await.err().filter(|code| code == "57P03")
    };
    assert!(tests::wait::poll_async(super::TIMEOUT, unverifiable).await.is_some());
    let reader = connect(&servers[2]).await;
    run(&reader, "set quorate.max_staleness = '5min'").await;
    assert_eq!(
        value(&reader, "select count(*) from pg_roles where rolname like 'tenant%'").await,
        "6"
    );
}
