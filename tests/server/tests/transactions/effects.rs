//! A function whose effect a rollback does not undo acts once, or its statement fails, however the
//! server runs that statement again.

use tests::connect::{connect, rows, sqlstate};
use tests::wait::poll_async;
use tests::{Options, Server, global};
use tokio_postgres::Client;

/// A test of the function tables checks that this list is complete.
const FUNCTIONS: &str = include_str!("lasting_effects.txt");
const SCHEMA: &str = "
    create table t (id int primary key, n int);
    insert into t values (1, 0);
    create table fed (id serial primary key);
    create sequence attempt;
    create function wait_for_rival() returns void language plpgsql as $$ begin
        while nextval('attempt') < 100 loop
            perform pg_sleep(0.3);
        end loop;
    end $$";
const NEW_SLOT: &str = "select pg_create_logical_replication_slot('s', 'test_decoding')";
const TWO_COMMITS: [&str; 2] = ["insert into fed default values"; 2];
const UNREAD: &str = "select count(*) from pg_logical_slot_peek_changes('s', null, null)
    where data like 'table public.fed%' or data like 'message%'";
const SLOTS: &str = "select count(*) from pg_replication_slots";
const LOCK_COUNT: &str = "select count(*) from generate_series(1, 4)
    where pg_advisory_unlock(7) or pg_advisory_unlock_shared(7)";

/// One call of a function. After `setup` and the call, `count` must return `expected`.
struct Probe {
    setup: Vec<String>,
    call: String,
    count: &'static str,
    expected: &'static str,
}

fn probe(name: &str) -> Probe {
    let feed = || [NEW_SLOT].into_iter().chain(TWO_COMMITS).map(str::to_owned).collect();
    let (setup, call, count, expected) = match name {
        "pg_advisory_lock"
        | "pg_advisory_lock_shared"
        | "pg_try_advisory_lock"
        | "pg_try_advisory_lock_shared" => (Vec::new(), format!("{name}(7)"), LOCK_COUNT, "1"),
        "pg_advisory_unlock" | "pg_advisory_unlock_shared" => {
            let lock = format!("select {}(7)", name.replace("unlock", "lock"));
            (vec![lock; 3], format!("{name}(7)"), LOCK_COUNT, "2")
        }
        // The second run would not find the lock that the first has released.
        "pg_advisory_unlock_all" => {
            let held = "(select 1 / count(*) from pg_locks where locktype = 'advisory' and objid = 7 and n = n)";
            let call = format!("concat({held}, {name}())");
            (vec!["select pg_advisory_lock(7)".to_owned()], call, LOCK_COUNT, "0")
        }
        "pg_logical_slot_get_changes" | "pg_logical_slot_get_binary_changes" => {
            (feed(), format!("(select count(*) from {name}('s', null, 1))"), UNREAD, "1")
        }
        "pg_logical_emit_message" => (feed(), format!("{name}(false, 'p', 'm')"), UNREAD, "3"),
        "pg_create_logical_replication_slot" => {
            (Vec::new(), format!("{name}('s', 'test_decoding')"), SLOTS, "1")
        }
        "pg_drop_replication_slot" => (feed(), format!("{name}('s')"), SLOTS, "0"),
        "pg_replication_slot_advance" => {
            let next = "(select max(lsn) from pg_logical_slot_peek_changes('s', null, 1))";
            (feed(), format!("{name}('s', {next})"), UNREAD, "1")
        }
        _ => panic!("add a probe for {name}"),
    };
    Probe { setup, call, count, expected }
}

/// Makes each call through `run`, which gets the session and the call.
async fn check_all(
    server: &Server,
    (way, mode): (&str, &str),
    run: impl AsyncFn(&Client, &str) -> Result<(), tokio_postgres::Error>,
) {
    let client = connect(server).await;
    rows(&client, &format!("set quorate.concurrency = {mode}")).await;
    for name in FUNCTIONS.lines() {
        let Probe { setup, call, count, expected } = probe(name);
        let reset = "select pg_advisory_unlock_all(), setval('attempt', 1, false);
                     select pg_drop_replication_slot(slot_name) from pg_replication_slots";
        rows(&client, reset).await;
        // A key with recent conflicts would make its writers queue.
        rows(&client, "update t set id = id + 1").await;
        for statement in &setup {
            rows(&client, statement).await;
        }
        if let Err(error) = run(&client, &call).await {
            assert_eq!(sqlstate(&error), "40001", "{name}, {way}: {error:?}");
        }
        assert_eq!(rows(&client, count).await, [expected], "{name}, {way}");
    }
}

async fn server_with(options: Options) -> Server {
    let server = Server::start(options);
    rows(&connect(&server).await, SCHEMA).await;
    server
}

#[tokio::test]
async fn forced_restart_repeats_no_lasting_effect() {
    for reason in ["outdated", "wait", "row-by-row", "tables", "hot-key"] {
        let mut options = Options::default();
        options.environment.push(("QUORATE_FORCE_RESTART".into(), reason.into()));
        let mode = if reason == "hot-key" { "optimistic" } else { "locking" };
        check_all(&server_with(options).await, (reason, mode), async |client, call| {
            client.batch_execute(&format!("update t set n = length({call}::text)")).await
        })
        .await;
    }
}

#[tokio::test]
async fn automatic_retry_repeats_no_lasting_effect() {
    let (server, way) = (server_with(Options::default()).await, ("retry", "optimistic"));
    let other = connect(&server).await;
    let run = async |client: &Client, call: &str| {
        let sql = format!("update t set n = n + 1; select {call} from t; select wait_for_rival()");
        let rival = async {
            let has_called = async || {
                let called = rows(&other, "select is_called from attempt").await;
                (called == ["t"]).then_some(())
            };
            poll_async(global::LIMIT, has_called).await.expect("the statement runs");
            rows(&other, "update t set n = n + 1").await;
            rows(&other, "select setval('attempt', 100)").await;
        };
        tokio::join!(client.batch_execute(&sql), rival).0
    };
    check_all(&server, way, run).await;
    // Without a lasting effect, the same conflict is retried.
    rows(&other, "select setval('attempt', 1, false)").await;
    run(&connect(&server).await, "random()").await.expect("the retry commits");
}

/// The call comes before the wait, so the statement cannot fail without having acted.
#[tokio::test]
async fn restart_after_a_wait_repeats_no_lasting_effect() {
    let server = server_with(Options::default()).await;
    let other = connect(&server).await;
    rows(&other, "set quorate.concurrency = locking").await;
    check_all(&server, ("wait for a row", "locking"), async |client, call| {
        rows(&other, "begin; update t set n = n + 1").await;
        let sql = format!(
            "with called as materialized (select {call}::text as result from t)
             update t set n = n + 1 from called where result is not null"
        );
        let holder = async {
            let waits = "select count(*) from pg_stat_activity where pg_blocking_pids(pid) <> '{}'";
            let is_waiting = async || (rows(&other, waits).await == ["1"]).then_some(());
            poll_async(global::LIMIT, is_waiting).await.expect("the statement waits");
            rows(&other, "commit").await;
        };
        tokio::join!(client.batch_execute(&sql), holder).0
    })
    .await;
}
