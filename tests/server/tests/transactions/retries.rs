//! What runs without BEGIN and loses a conflict runs again in the server, and its client cannot tell.
//!
//! Checks: L1, and A1 where the statement leaves something behind.

use std::time::Duration;

use tests::connect::{connect, rows, sqlstate};
use tests::{Options, Server};
use tokio_postgres::{Client, Error, SimpleQueryMessage};

struct Scene {
    holder: Client,
    other: Client,
    client: Client,
    _server: Server,
}

impl Scene {
    async fn start() -> Scene {
        let server = Server::start(Options::default());
        let (holder, other) = (connect(&server).await, connect(&server).await);
        let client = connect(&server).await;
        let setup =
            "create table c (id int primary key, n int unique); insert into c values (1, 0)";
        holder.batch_execute(setup).await.expect("a table");
        Scene { holder, other, client, _server: server }
    }

    /// Runs what waits for the lock 1, and lets it go on when another transaction has changed the row that it changes.
    async fn lose<T>(&self, run: impl Future<Output = T>) -> T {
        self.holder.batch_execute("select pg_advisory_lock(1)").await.expect("a lock");
        let interfere = async {
            let waiting = "select count(*) from pg_locks where not granted";
            while rows(&self.other, waiting).await != ["1"] {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
            self.other.batch_execute("update c set n = n + 10 where id = 1").await.expect("first");
            self.holder.batch_execute("select pg_advisory_unlock(1)").await.expect("unlocked");
        };
        tokio::join!(run, interfere).0
    }
}

const ADD: &str = "update c set n = n + 1
    where id = 1 and (select pg_advisory_xact_lock(1)) is not null returning n";

fn texts(answer: Result<Vec<SimpleQueryMessage>, Error>) -> Vec<String> {
    let text = |message| match message {
        SimpleQueryMessage::Row(row) => row.get(0).map(str::to_owned),
        _ => None,
    };
    answer.expect("it runs again").into_iter().filter_map(text).collect()
}

#[tokio::test]
async fn statements_without_a_block_run_again() {
    let scene = Scene::start().await;
    let statement = scene.client.prepare(ADD).await.expect("it is prepared");
    let found = scene.lose(scene.client.query_one(&statement, &[])).await.expect("it runs again");
    assert_eq!(found.get::<_, i32>(0), 11);
    assert_eq!(texts(scene.lose(scene.client.simple_query(ADD)).await), ["22"]);
    let several = format!("insert into c values (2, 100); select 'seen'; {ADD}");
    assert_eq!(texts(scene.lose(scene.client.simple_query(&several)).await), ["seen", "33"]);
    assert_eq!(rows(&scene.other, "select n from c order by id").await, ["33", "100"]);
}

#[tokio::test]
async fn what_goes_wrong_the_second_time_is_told() {
    let scene = Scene::start().await;
    scene.other.batch_execute("insert into c values (2, 11)").await.expect("a row in the way");
    let statement = scene.client.prepare(ADD).await.expect("it is prepared");
    let error = scene.lose(scene.client.query(&statement, &[])).await.expect_err("11 is there");
    assert_eq!(sqlstate(&error), "23505");
    assert_eq!(rows(&scene.client, "select n from c where id = 1").await, ["10"], "it serves on");
}

#[tokio::test]
async fn what_cannot_be_undone_runs_once() {
    let scene = Scene::start().await;
    let lasting = ADD.replace("_xact", "");
    let error = scene.lose(scene.client.simple_query(&lasting)).await.expect_err("it lost");
    assert_eq!(sqlstate(&error), "40001");
    let held = "select count(*) from pg_locks where locktype = 'advisory'";
    assert_eq!(rows(&scene.client, held).await, ["1"]);
    // On a row that is hot, the statement would queue and then not conflict.
    let scene = Scene::start().await;
    scene.client.batch_execute("begin").await.expect("a block");
    scene.lose(scene.client.simple_query(ADD)).await.expect("it is not at its end");
    let error = scene.client.batch_execute("commit").await.expect_err("the client's own block");
    assert_eq!(sqlstate(&error), "40001");
}
