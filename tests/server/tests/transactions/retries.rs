//! The server transparently retries an implicit transaction that loses a conflict.
//!
//! Checks: L1, and A1 for statements with side effects.

use std::time::Duration;

use tests::connect::{connect, rows, sqlstate};
use tests::{Options, Server};
use tokio_postgres::{Client, Error, SimpleQueryMessage};

struct Fixture {
    holder: Client,
    other: Client,
    client: Client,
    _server: Server,
}

impl Fixture {
    async fn start() -> Fixture {
        let server = Server::start(Options::default());
        let (holder, other) = (connect(&server).await, connect(&server).await);
        let client = connect(&server).await;
        let setup =
            "create table c (id int primary key, n int unique); insert into c values (1, 0)";
        holder.batch_execute(setup).await.expect("a table");
        Fixture { holder, other, client, _server: server }
    }

    /// Makes `run` lose a conflict. While `run` waits for advisory lock 1, another session updates
    /// the row that `run` is updating.
    async fn with_conflict<T>(&self, run: impl Future<Output = T>) -> T {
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
async fn implicit_transaction_is_retried_after_a_conflict() {
    let fixture = Fixture::start().await;
    let statement = fixture.client.prepare(ADD).await.expect("it is prepared");
    let found = fixture
        .with_conflict(fixture.client.query_one(&statement, &[]))
        .await
        .expect("it runs again");
    assert_eq!(found.get::<_, i32>(0), 11);
    assert_eq!(texts(fixture.with_conflict(fixture.client.simple_query(ADD)).await), ["22"]);
    let several = format!("insert into c values (2, 100); select 'seen'; {ADD}");
    assert_eq!(
        texts(fixture.with_conflict(fixture.client.simple_query(&several)).await),
        ["seen", "33"]
    );
    assert_eq!(rows(&fixture.other, "select n from c order by id").await, ["33", "100"]);
}

#[tokio::test]
async fn error_during_a_retry_reaches_the_client() {
    let fixture = Fixture::start().await;
    fixture
        .other
        .batch_execute("insert into c values (2, 11)")
        .await
        .expect("a conflicting row is inserted");
    let statement = fixture.client.prepare(ADD).await.expect("it is prepared");
    let error = fixture
        .with_conflict(fixture.client.query(&statement, &[]))
        .await
        .expect_err("the retry violates the unique constraint");
    assert_eq!(sqlstate(&error), "23505");
    assert_eq!(
        rows(&fixture.client, "select n from c where id = 1").await,
        ["10"],
        "the session stays usable"
    );
}

#[tokio::test]
async fn conflict_is_not_retried_with_a_session_lock_or_explicit_transaction() {
    let fixture = Fixture::start().await;
    let lasting = ADD.replace("_xact", "");
    let error =
        fixture.with_conflict(fixture.client.simple_query(&lasting)).await.expect_err("it lost");
    assert_eq!(sqlstate(&error), "40001");
    let held = "select count(*) from pg_locks where locktype = 'advisory'";
    assert_eq!(rows(&fixture.client, held).await, ["1"]);
    // Use a new node for the second case. The old node has seen a conflict on this row, and would
    // now queue the row's writers instead of letting them conflict.
    let fixture = Fixture::start().await;
    fixture.client.batch_execute("begin").await.expect("a block");
    fixture
        .with_conflict(fixture.client.simple_query(ADD))
        .await
        .expect("the conflict is detected only at COMMIT");
    let error =
        fixture.client.batch_execute("commit").await.expect_err("an explicit block is not retried");
    assert_eq!(sqlstate(&error), "40001");
}
