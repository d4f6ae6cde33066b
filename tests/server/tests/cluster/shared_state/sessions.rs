//! Sessions are listed, cancelled and terminated from any node.

use tests::connect::{connect, failure};
use tests::wire::{Wire, errors, frontend};
use tests::{Options, forming};

use super::{cluster, log_in, run, value, wait_for};

#[tokio::test(flavor = "multi_thread")]
async fn sessions_of_other_nodes_are_listed_and_signalled() {
    let mut servers = cluster();
    servers
        .extend(forming::join(&servers[0], vec![Options::default().with(&["--role", "gateway"])]));
    run(&connect(&servers[0]).await, "create role visitor login").await;
    for (here, there) in [(0, 1), (1, 3), (3, 0)] {
        let admin = connect(&servers[here]).await;
        let mut target = Wire::start(&servers[there]);
        let pid = target.process_id;
        assert_eq!(pid as usize / 1_000_000, there + 1);
        let shown = format!("select state, query from pg_stat_activity where pid = {pid}");
        let (cancel, terminate) = (
            format!("select pg_cancel_backend({pid})"),
            format!("select pg_terminate_backend({pid})"),
        );

        target.send(&frontend::query("select pg_sleep(100)"));
        wait_for(&admin, &shown, "active|select pg_sleep(100)").await;
        let visitor = log_in(&servers[here], "visitor", "postgres").await.expect("may log in");
        assert_eq!(value(&visitor, &shown).await, "|<insufficient privilege>");
        assert_eq!(failure(&visitor, &terminate).await, "42501");
        target.secret[0] ^= 1;
        target.cancel(&servers[here]);
        assert_eq!(value(&admin, &shown).await, "active|select pg_sleep(100)", "the key was wrong");
        target.secret[0] ^= 1;
        target.cancel(&servers[here]);
        assert_eq!(errors(&target.until_ready()), "57014");

        target.send(&frontend::query("select pg_sleep(101)"));
        wait_for(&admin, &shown, "active|select pg_sleep(101)").await;
        assert_eq!(value(&admin, &cancel).await, "t");
        assert_eq!(errors(&target.until_ready()), "57014");
        assert_eq!(value(&admin, &terminate).await, "t");
        assert_eq!(errors(&target.until('E')), "57P01");
        wait_for(&admin, &cancel, "f").await;
    }

    let admin = connect(&servers[0]).await;
    run(&admin, "create database shop").await;
    let customer = log_in(&servers[1], "admin", "shop").await.expect("exists");
    assert_eq!(
        value(&admin, "select numbackends from pg_stat_database where datname = 'shop'").await,
        "1"
    );
    assert_eq!(failure(&admin, "drop database shop").await, "55006");
    run(&admin, "drop database shop with (force)").await;
    assert!(customer.simple_query("select 1").await.is_err());

    servers[3].kill();
    let answer = Wire::start(&servers[0]).run("select count(*) from pg_stat_activity");
    let warning = answer.iter().find(|message| message.kind == 'N').expect("a warning");
    assert_eq!(warning.fields()[&'M'], "could not reach the sessions of node 4");
}
