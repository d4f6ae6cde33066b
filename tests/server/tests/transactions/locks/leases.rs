//! Tests that the locks of a dead client, query processor or node are freed, and that losing a lock
//! never causes a lost update.

use rustix::process::{Pid, Signal, kill_process};
use tests::connect::{connect, sqlstate};
use tests::server::processors;
use tests::{Options, Server, forming};

use super::{TIMEOUT, in_processes, locking, run, value};

const SETUP: &str = "create table t (id int primary key, n int); insert into t values (1, 0)";
const LOCK: &str = "begin; select n from t where id = 1 for update";

fn short_lease(options: Options) -> Options {
    locking(options).with(&["--lease", "3s"])
}

async fn increment(server: &Server) {
    let client = connect(server).await;
    let updating = async {
        // Retry, because a shard may be without a leader for a moment.
        while let Err(error) = client.batch_execute("update t set n = n + 1").await {
            assert!(["40001", "57P03"].contains(&sqlstate(&error).as_str()), "{error:?}");
        }
    };
    tokio::time::timeout(TIMEOUT, updating).await.expect("the lock is freed");
}

#[tokio::test(flavor = "multi_thread")]
async fn disconnect_and_processor_crash_release_locks() {
    let server = Server::start(short_lease(in_processes()));
    let client = connect(&server).await;
    run(&client, SETUP).await;
    run(&client, LOCK).await;
    drop(client);
    increment(&server).await;

    let holder = connect(&server).await;
    run(&holder, LOCK).await;
    let killed = processors(&server);
    for process in &killed {
        kill_process(Pid::from_raw(*process as i32).expect("a process"), Signal::KILL)
            .expect("it runs");
    }
    tests::wait::poll(TIMEOUT, || {
        processors(&server).iter().any(|one| !killed.contains(one)).then_some(())
    });
    increment(&server).await;
    assert_eq!(value(&connect(&server).await, "select n from t").await, "2");
}

#[tokio::test(flavor = "multi_thread")]
async fn lock_holder_on_a_paused_node_cannot_commit() {
    let servers = forming::nodes(3, &short_lease(Options::default()));
    let holder = connect(&servers[2]).await;
    run(&holder, SETUP).await;
    run(&holder, LOCK).await;
    servers[2].signal(Signal::STOP);
    increment(&servers[0]).await;
    servers[2].signal(Signal::CONT);
    let late =
        holder.batch_execute("update t set n = 100; commit").await.expect_err("the row changed");
    assert!(["40001", "57P03"].contains(&sqlstate(&late).as_str()), "{late:?}");
    assert_eq!(value(&connect(&servers[0]).await, "select n from t").await, "1");
}
