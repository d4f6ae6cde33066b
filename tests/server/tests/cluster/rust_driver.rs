//! The Rust driver against real nodes. `tests/compat/drivers` runs it through kills and
//! switchovers.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use quorate_client::{Config, Error, PasswordCallback, Pool};
use rustix::process::Signal;
use tests::connect::{connect, rows};
use tests::server::free_address;
use tests::wait::poll_async;
use tests::{Options, Server, global};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio_postgres::IsolationLevel;

/// The driver's configuration for tests. It has a longer silence timeout, so that a stall of a busy
/// machine does not count as a node failure.
fn config(address: SocketAddr) -> Config {
    let mut config = default_config(address);
    config.silence_timeout = config.timeout;
    config
}

fn default_config(address: SocketAddr) -> Config {
    format!("postgresql://admin@{address}/postgres?sslmode=disable").parse().expect("a URL")
}

async fn server_with_table() -> Server {
    let server = Server::start(Options::default());
    connect(&server).await.batch_execute("create table t (a int)").await.expect("created");
    server
}

/// Inserts a row in a retrying transaction, and returns how often the transaction's body ran.
async fn insert(pool: &Pool) -> Result<u32, Error> {
    let runs = &AtomicU32::new(0);
    pool.transaction(|tx| async move {
        tx.batch_execute("insert into t values (1)").await?;
        Ok(runs.fetch_add(1, Ordering::Relaxed) + 1)
    })
    .await
}

async fn count(pool: &Pool) -> i64 {
    let query = "select count(*) from t";
    pool.read(|tx| async move { Ok(tx.query_one(query, &[]).await?.get(0)) }).await.expect("read")
}

/// The fault that the proxy injects into the next COMMIT.
#[derive(Clone, Copy, PartialEq)]
enum Cut {
    None,
    Request,
    /// The proxy drops the COMMIT request, and leaves its connection to the node open.
    HalfOpen,
    Answer,
}

async fn relay(target: SocketAddr) -> (SocketAddr, watch::Sender<Cut>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let (address, cut) = (listener.local_addr().expect("bound"), watch::Sender::new(Cut::None));
    let shared = cut.clone();
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(proxy_connection(client, target, shared.clone()));
        }
    });
    (address, cut)
}

async fn proxy_connection(
    mut client: TcpStream,
    target: SocketAddr,
    next: watch::Sender<Cut>,
) -> std::io::Result<()> {
    let mut node = TcpStream::connect(target).await?;
    let (mut request, mut answer) = ([0; 4_096], [0; 4_096]);
    let mut cut = Cut::None;
    loop {
        tokio::select! {
            read = client.read(&mut request) => {
                let request = &request[..read?];
                if request.ends_with(b"COMMIT\0") {
                    cut = next.send_replace(Cut::None);
                }
                match cut {
                    _ if request.is_empty() => return Ok(()),
                    Cut::None | Cut::Answer => node.write_all(request).await?,
                    Cut::Request => return Ok(()),
                    Cut::HalfOpen => client.shutdown().await?,
                }
                if cut == Cut::HalfOpen {
                    return node.read_u8().await.map(drop);
                }
            }
            read = node.read(&mut answer) => match read? {
                length if length == 0 || cut == Cut::Answer => return Ok(()),
                length => client.write_all(&answer[..length]).await?,
            }
        }
    }
}

#[tokio::test]
async fn driver_applies_an_interrupted_commit_once_or_reports_it_as_unknown() {
    let server = server_with_table().await;
    let (address, cut) = relay(server.sql_address()).await;
    let mut config = config(address);
    (config.discovery, config.max_size) = (false, 1);
    let pool = Pool::connect(config.clone()).await.unwrap();
    cut.send_replace(Cut::Request);
    assert_eq!(insert(&pool).await.unwrap(), 2);
    cut.send_replace(Cut::Answer);
    assert_eq!(insert(&pool).await.unwrap(), 1);
    config.timeout = Duration::from_secs(2);
    let impatient = Pool::connect(config).await.unwrap();
    cut.send_replace(Cut::HalfOpen);
    match insert(&impatient).await {
        Err(Error::OutcomeUnknown { transaction_id, .. }) => {
            assert!(!pool.committed(transaction_id).await.unwrap());
        }
        other => panic!("{other:?}"),
    }
    assert_eq!(count(&pool).await, 2);
}

#[tokio::test]
async fn driver_retries_a_refused_transaction_after_growing_pauses() {
    let server = server_with_table().await;
    let pool = Pool::connect(config(server.sql_address())).await.unwrap();
    let (runs, began) = (&AtomicU32::new(0), std::time::Instant::now());
    let refused_thrice = pool.transaction(|tx| async move {
        if runs.fetch_add(1, Ordering::Relaxed) < 3 {
            tx.batch_execute("do $$ begin raise insufficient_resources; end $$").await?;
        }
        Ok(tx.batch_execute("insert into t values (1)").await?)
    });
    refused_thrice.await.unwrap();
    assert!(began.elapsed() >= Duration::from_millis(25 + 50 + 100));
    assert_eq!(count(&pool).await, 1);
}

#[tokio::test]
async fn driver_does_not_repeat_a_body_that_has_ended_its_transaction() {
    let server = server_with_table().await;
    let pool = Pool::connect(config(server.sql_address())).await.unwrap();
    for ending in [
        "rollback",
        "commit",
        "commit; do $$ begin raise serialization_failure; end $$",
        "commit; select pg_terminate_backend(pg_backend_pid())",
        "rollback and chain; insert into t values (2)",
        "rollback; begin; insert into t values (2)",
        "commit and chain; insert into t values (2)",
        "commit; begin; insert into t values (2)",
        "end; begin; do $$ begin raise serialization_failure; end $$",
    ] {
        let sql = &format!("insert into t values (1); {ending}");
        let outcome = pool.transaction(|tx| async move { Ok(tx.batch_execute(sql).await?) }).await;
        std::assert_matches!(outcome, Err(Error::TransactionEnded));
        assert_eq!(count(&pool).await, 0, "{ending}");
    }
    let sql = "set transaction isolation level serializable; savepoint s; rollback to s";
    pool.transaction(|tx| async move { Ok(tx.batch_execute(sql).await?) }).await.unwrap();
}

#[tokio::test]
async fn driver_commits_nothing_if_the_transaction_body_fails_or_is_dropped() {
    let server = server_with_table().await;
    let mut config = config(server.sql_address());
    (config.max_size, config.timeout) = (1, Duration::from_secs(3));
    let pool = Pool::connect(config).await.unwrap();
    for (ending, code) in [
        ("select 1 / 0", "22012"),
        ("set transaction read only; delete from t", "25006"),
        ("do $$ begin raise deadlock_detected; end $$", "40P01"),
    ] {
        let sql = &format!("insert into t values (1); {ending}");
        let error = pool.transaction(|tx| async move { Ok(tx.batch_execute(sql).await?) }).await;
        let error = error.unwrap_err();
        assert_eq!(error.code().map(|code| code.code()), Some(code), "{error}");
        assert_eq!(matches!(error, Error::RetriesExhausted { .. }), code == "40P01", "{error}");
    }
    let swallowed = pool.transaction(|tx| async move {
        Ok(tx.batch_execute("insert into t values (1); select 1 / 0").await.is_err())
    });
    assert_eq!(swallowed.await.unwrap_err().code().map(|code| code.code()), Some("25P02"));
    let given_up = pool.transaction(|tx| async move {
        tx.batch_execute("insert into t values (1)").await?;
        Err::<(), _>(Error::application("out of stock"))
    });
    assert_eq!(given_up.await.unwrap_err().to_string(), "out of stock");
    let has_written = &tokio::sync::Notify::new();
    let dropped = pool.transaction(|tx| async move {
        tx.batch_execute("insert into t values (1)").await?;
        has_written.notify_one();
        std::future::pending::<Result<(), Error>>().await
    });
    tokio::select! {
        ended = dropped => panic!("{ended:?}"),
        () = has_written.notified() => {}
    }
    assert_eq!(insert(&pool).await.unwrap(), 1);
    assert_eq!(count(&pool).await, 1);
}

#[tokio::test]
async fn pool_keeps_its_connections_while_the_password_callback_fails() {
    let server = Server::start(Options::secure());
    connect(&server).await.batch_execute("create table t (a int)").await.expect("created");
    let (is_down, provider) = watch::channel(true);
    let (calls, mut called) = watch::channel(0);
    let (address, password) = (server.sql_address(), server.password());
    let roots = format!("sslrootcert={}", server.authority_file().display());
    let mut config: Config =
        format!("postgresql://admin@{address}/postgres?{roots}").parse().unwrap();
    config.silence_timeout = config.timeout;
    config.password_callback = Some(PasswordCallback::new(move || {
        calls.send_modify(|calls| *calls += 1);
        let token = if *provider.borrow() { Err("no provider") } else { Ok(password.clone()) };
        async move { token }
    }));
    let is_reported = |error: Error| matches!(error, Error::Unavailable(text) if text.contains("callback failed: no provider"));
    assert!(is_reported(Pool::connect(config.clone()).await.expect_err("no password")));

    is_down.send_replace(false);
    let pool = Pool::connect(config.clone()).await.expect("a pool");
    let held = pool.writer().await.expect("a connection");
    assert_eq!(*called.borrow_and_update(), 3, "two probes and one pooled connection");
    assert!(!format!("{config:?} {pool:?} {held:?}").contains(&server.password()));
    is_down.send_replace(true);
    let release = async {
        called.changed().await.expect("the pool has the callback");
        drop(held);
    };
    assert_eq!(tokio::join!(insert(&pool), release).0.expect("on the free connection"), 1);

    is_down.send_replace(false);
    config.timeout = Duration::from_secs(2);
    let brief =
        poll_async(Duration::from_secs(60), || async { Pool::connect(config.clone()).await.ok() });
    let brief = brief.await.expect("a pool");
    is_down.send_replace(true);
    assert!(is_reported(insert(&brief).await.expect_err("no password")));
    is_down.send_replace(false);
    let _held = pool.writer().await.expect("the old connection");
    assert_eq!(count(&pool).await, 1);
}

#[tokio::test]
async fn pool_sends_a_token_only_over_verified_tls() {
    let (plain, secure) = (Server::start(Options::default()), Server::start(Options::secure()));
    for (server, parameters, expected) in [
        (&plain, "", "does not support TLS"),
        (&plain, "sslmode=disable", "needs verified TLS"),
        (&secure, "", "give sslrootcert"),
        (&secure, "sslmode=require", "give sslrootcert"),
    ] {
        let url =
            |login| format!("postgresql://{login}@{}/postgres?{parameters}", server.sql_address());
        let mut with_callback: Config = url("admin").parse().unwrap();
        with_callback.password_callback =
            Some(PasswordCallback::new(|| async { std::io::Result::Ok("opaque".to_owned()) }));
        for config in [with_callback, url("admin:eyJh.b.c").parse().unwrap()] {
            let error = Pool::connect(config).await.unwrap_err().to_string();
            assert!(error.contains(expected), "{parameters}: {error}");
        }
    }
}

#[tokio::test]
async fn pool_reads_only_from_the_primary_even_before_its_next_probe() {
    let east = server_with_table().await;
    let west = global::standby(&east, Options::default());
    let mut config = config(east.sql_address());
    config.probe_interval = Duration::from_hours(1);
    let pool = Pool::connect(config).await.unwrap();
    let role = "select cluster_role from sys.topology where is_self";
    assert_eq!(rows(&pool.reader().await.unwrap(), role).await, ["primary"]);
    global::switchover(&west);
    // The pool has not probed the new primary, so it gives no connection at all.
    let lent = tokio::time::timeout(Duration::from_secs(1), pool.reader()).await;
    assert!(lent.is_err(), "{pool:?}");
}

#[tokio::test]
async fn pool_rolls_back_a_transaction_left_open_on_a_connection() {
    let server = server_with_table().await;
    let mut config = config(server.sql_address());
    (config.discovery, config.max_size) = (false, 1);
    let pool = Pool::connect(config).await.unwrap();
    let abandoned = "begin; insert into t values (7)";
    pool.writer().await.unwrap().batch_execute(abandoned).await.unwrap();
    assert_eq!(insert(&pool).await.unwrap(), 1);
    pool.reader().await.unwrap().batch_execute(abandoned).await.unwrap();
    pool.writer().await.unwrap().batch_execute("commit").await.unwrap();
    pool.writer().await.unwrap().batch_execute("begin; select 1 / 0").await.unwrap_err();
    assert_eq!(insert(&pool).await.unwrap(), 1);
    assert_eq!(rows(&connect(&server).await, "select a from t").await, ["1", "1"]);
}

#[tokio::test]
async fn driver_retries_a_conflict_at_the_configured_isolation_level() {
    let server = server_with_table().await;
    let mut config = config(server.sql_address());
    config.isolation = Some(IsolationLevel::Serializable);
    let (pool, other) = (Pool::connect(config).await.unwrap(), &connect(&server).await);
    insert(&pool).await.unwrap();
    let doubled = pool.transaction(|tx| async move {
        assert_eq!(rows(&tx, "show transaction_isolation").await, ["serializable"]);
        let seen: i32 = tx.query_one("select a from t", &[]).await?.get(0);
        other.batch_execute("update t set a = 5 where a = 1").await?;
        Ok(tx.execute("update t set a = $1", &[&(seen * 2)]).await?)
    });
    assert_eq!(doubled.await.unwrap(), 1);
    assert_eq!(rows(other, "select a from t").await, ["10"]);
}

#[tokio::test]
async fn driver_disconnects_from_a_frozen_node_but_waits_for_a_slow_statement() {
    let server = server_with_table().await;
    let pool = Pool::connect(default_config(server.sql_address())).await.unwrap();
    let connection = pool.writer().await.unwrap();
    let endless =
        tokio::spawn(async move { connection.batch_execute("select pg_sleep(100)").await });
    pool.writer().await.unwrap().batch_execute("select pg_sleep(3)").await.unwrap();
    assert!(!endless.is_finished());
    server.signal(Signal::STOP);
    let paused = Instant::now();
    let ended = tokio::time::timeout(Duration::from_secs(30), endless).await;
    assert!(ended.unwrap().unwrap().unwrap_err().is_closed());
    eprintln!("left the silent node after {:.2?}", paused.elapsed());
    server.signal(Signal::CONT);
    assert_eq!(insert(&pool).await.unwrap(), 1);
}

#[tokio::test]
async fn reader_address_is_discovered_over_tls() {
    let reader = free_address().to_string();
    let server = Server::start(Options::secure().with(&["--reader-addr", &reader]));
    let other = Server::start(Options::secure());
    let open = async |password: &str, parameters: &str| {
        let url = format!("postgresql://admin:{password}@{}/postgres?", server.sql_address());
        Pool::connect((url + parameters).parse()?).await
    };
    let trusting = |server: &Server| {
        format!("sslmode=verify-full&sslrootcert={}", server.authority_file().display())
    };
    for parameters in [trusting(&server), "channel_binding=require".to_owned()] {
        let pool = open(&server.password(), &parameters).await.unwrap();
        let query = "select pg_is_in_recovery()";
        assert_eq!(rows(&pool.writer().await.unwrap(), query).await, ["f"]);
        // Poll, because the pool sends reads to the writer address until the reader address has
        // answered a health probe.
        let is_read_only =
            || async { (rows(&pool.reader().await.unwrap(), query).await == ["t"]).then_some(()) };
        assert!(poll_async(Duration::from_secs(60), is_read_only).await.is_some(), "{pool:?}");
    }
    let error = open("wrong", &trusting(&server)).await.unwrap_err().to_string();
    assert!(error.contains("28P01"), "{error}");
    let error = open(&server.password(), &trusting(&other)).await.unwrap_err().to_string();
    assert!(error.contains("certificate"), "{error}");
}

#[tokio::test]
async fn driver_routes_reads_to_a_reader_and_falls_back_to_the_writer() {
    let reader = free_address().to_string();
    let server = Server::start(Options::default().with(&["--reader-addr", &reader]));
    let client = connect(&server).await;
    let schema = "create table t (a int);
        create function record_visit() returns bool language plpgsql
            as $$ begin insert into t values (1); return pg_is_in_recovery(); end $$;
        create view site as select pg_is_in_recovery() as is_reader;
        create view visit as select record_visit() as is_reader";
    client.batch_execute(schema).await.unwrap();
    let mut config = config(server.sql_address());
    let unsplit = Pool::connect(config.clone()).await.unwrap();
    config.split_reads = true;
    let pool = Pool::connect(config).await.unwrap();
    async fn ran_on_reader(pool: &Pool, sql: &str) -> bool {
        pool.query(sql, &[]).await.unwrap()[0].get(0)
    }

    let read = "select is_reader from site";
    // Poll, because the pool sends reads to the writer address until the reader address has
    // answered a health probe.
    let is_split = || async { ran_on_reader(&pool, read).await.then_some(()) };
    assert!(poll_async(Duration::from_secs(60), is_split).await.is_some(), "{pool:?}");
    assert!(!ran_on_reader(&unsplit, read).await);
    assert!(!ran_on_reader(&pool, "select pg_is_in_recovery()").await, "an unlisted function");

    // Reading the view `visit` performs a write. That fails on the reader, so the pool repeats the
    // query on the writer, where the write is applied once.
    assert!(!ran_on_reader(&pool, "select is_reader from visit").await);
    pool.simple_query("select 1; insert into t values (2)").await.unwrap();
    // Spawn the statement as a task, which checks that its future is `Send`.
    let insert =
        tokio::spawn(async move { pool.execute("insert into t values ($1)", &[&3]).await });
    assert_eq!(insert.await.unwrap().unwrap(), 1);
    assert_eq!(rows(&client, "select a from t order by a").await, ["1", "2", "3"]);
}
