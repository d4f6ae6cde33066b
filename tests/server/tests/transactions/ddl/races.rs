//! Tests DDL races on two nodes. Each kind of DDL runs concurrently with each kind of write and
//! each kind of DDL, in both commit orders. The result must equal that of a serial order of the
//! transactions that committed, and pg_dump must work.
//!
//! By default a seeded sample runs. `RACES=all` runs every pair, `RACES=N` runs N races, and
//! `RACE=N` runs only race number N.

use std::collections::HashMap;
use std::process::Command;
use std::time::Duration;

use rand::SeedableRng;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use tests::connect::{connect, rows, sqlstate};
use tests::{Options, Server, forming};
use tokio::sync::oneshot;
use tokio_postgres::Client;

use super::operations::{DDL, SETUP, TEARDOWN, WRITES};
use super::run;

const SAMPLE: usize = 40;
/// A statement that runs longer than this is assumed to be blocked by the other transaction. If
/// that assumption is wrong, the test only runs a different interleaving.
const BLOCKED: Duration = Duration::from_millis(60);

/// A query that lists all catalog state which the racing transactions can change, without OIDs.
const CATALOG: &str = "
    select concat_ws(' ', oid::regclass, relnamespace::regnamespace, relkind, relacl,
        pg_get_expr(relpartbound, oid), obj_description(oid, 'pg_class'),
        case relkind when 'v' then pg_get_viewdef(oid) end) from pg_class where oid >= 16384
    union all select concat_ws(' ', attrelid::regclass, attname, attnum, atttypid::regtype, attnotnull)
        from pg_attribute where attrelid >= 16384 and attnum > 0 and not attisdropped
    union all select concat(conname, pg_get_constraintdef(oid)) from pg_constraint
    union all select pg_get_expr(adbin, adrelid) from pg_attrdef
    union all select pg_get_triggerdef(oid) from pg_trigger where not tgisinternal
    union all select concat(polname, pg_get_expr(polqual, polrelid)) from pg_policy
    union all select concat(stxname, stxrelid::regclass) from pg_statistic_ext
    union all select concat(typname, typnamespace::regnamespace) from pg_type where oid >= 16384
    union all select concat(to_regproc('twice'), to_regproc('spare.total'), to_regproc('renamed.total'))
    union all select nspname from pg_namespace
    union all select rolname from pg_roles
    union all select concat(roleid::regrole, member::regrole) from pg_auth_members";

#[derive(Clone, Copy, Debug)]
struct Race {
    first: &'static str,
    second: &'static str,
    order: Order,
}

/// Which of the two transactions sends COMMIT first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Order {
    First,
    Second,
    /// The second transaction runs in autocommit mode while the first is open.
    Autocommit,
}

fn all_races() -> Vec<Race> {
    let mut races = Vec::new();
    for (position, ddl) in DDL.iter().enumerate() {
        for write in WRITES {
            for order in [Order::First, Order::Second] {
                races.push(Race { first: ddl, second: write, order });
            }
            races.push(Race { first: write, second: ddl, order: Order::Autocommit });
        }
        for second in &DDL[position..] {
            for order in [Order::First, Order::Second] {
                races.push(Race { first: ddl, second, order });
            }
        }
    }
    races
}

async fn state(client: &Client) -> Vec<String> {
    let mut state = rows(client, CATALOG).await;
    let tables = "select oid::regclass from pg_class where oid >= 16384 and relkind in ('r', 'm')";
    let select = |table: &String| format!("select '{table}' || r::text from {table} r");
    let selects: Vec<String> = rows(client, tables).await.iter().map(select).collect();
    state.extend(rows(client, &selects.join(" union all ")).await);
    state.sort();
    state
}

/// Runs `sql`, and returns whether it succeeded. After a failure it rolls back. Any SQL error is an
/// acceptable way to lose a race, except an internal error (class XX), which fails the test.
async fn succeeds(client: &Client, sql: &str) -> bool {
    let Err(error) = client.batch_execute(sql).await else { return true };
    assert!(error.code().is_some() && !sqlstate(&error).starts_with("XX"), "{sql}: {error:?}");
    run(client, "rollback").await;
    false
}

/// Runs the race, and returns the SQL of the transactions that committed.
async fn play(race: Race, one: &Client, two: &Client) -> Vec<&'static str> {
    run(one, &format!("begin; {}", race.first)).await;
    let (second_is_ready, ready) = oneshot::channel::<()>();
    let (first_has_ended, ended) = oneshot::channel::<()>();
    let first = async move {
        let _ = tokio::time::timeout(BLOCKED, ready).await;
        let committed = succeeds(one, "commit").await;
        drop(first_has_ended);
        committed
    };
    let second = async move {
        if race.order == Order::Autocommit {
            return succeeds(two, race.second).await;
        }
        let ran = succeeds(two, &format!("begin; {}", race.second)).await;
        if race.order == Order::First {
            drop(second_is_ready);
            let _ = ended.await;
        }
        ran && succeeds(two, "commit").await
    };
    let (first, second) = tokio::join!(first, second);
    first.then_some(race.first).into_iter().chain(second.then_some(race.second)).collect()
}

/// Runs the transactions of `order` one after the other, returns the resulting database state, and
/// rolls everything back. Returns `None` if a statement fails.
async fn serial(client: &Client, order: &[&str]) -> Option<Vec<String>> {
    if !succeeds(client, &format!("begin; {SETUP}; {}", order.join(";"))).await {
        return None;
    }
    let state = state(client).await;
    run(client, "rollback").await;
    Some(state)
}

fn find_pg_dump() -> String {
    tests::setup::folder_of("postgres-16").join("pg_dump").display().to_string()
}

fn assert_dump_works(pg_dump: &str, server: &Server) {
    let url = format!("postgresql://admin@{}/postgres", server.sql_address());
    let dump = Command::new(pg_dump).arg(url).output().expect("pg_dump runs");
    assert!(dump.status.success(), "pg_dump: {}", String::from_utf8_lossy(&dump.stderr));
}

fn number(variable: &str) -> Option<usize> {
    let text = std::env::var(variable).ok()?;
    Some(if text == "all" { usize::MAX } else { text.parse().expect("a number") })
}

async fn run_races() {
    let mut races: Vec<(usize, Race)> = all_races().into_iter().enumerate().collect();
    races.retain(|(id, _)| number("RACE").is_none_or(|only| only == *id));
    races.shuffle(&mut StdRng::seed_from_u64(tests::seed()));
    races.truncate(number("RACES").unwrap_or(SAMPLE));
    let pg_dump = find_pg_dump();
    let servers = forming::nodes(3, &Options::default());
    let (one, two) = (connect(&servers[0]).await, connect(&servers[1]).await);
    for client in [&one, &two] {
        run(client, "set search_path = s").await;
    }
    let mut known: HashMap<Vec<&str>, Option<Vec<String>>> = HashMap::new();
    let (mut wrong, mut outcomes) = (Vec::new(), [0; 3]);
    for (id, race) in races {
        println!("RACE={id} cargo test -p tests --test transactions races");
        run(&one, SETUP).await;
        let mut order = play(race, &one, &two).await;
        outcomes[order.len()] += 1;
        let found = state(&two).await;
        // Run `pg_dump` only if two DDL transactions committed, because only then can the catalog
        // be in a state that no single transaction produces. Each pair of transactions is tested in
        // both commit orders, and `pg_dump` runs for only one of them.
        if order.iter().filter(|sql| DDL.contains(sql)).count() == 2 && race.order == Order::Second
        {
            assert_dump_works(&pg_dump, &servers[0]);
        }
        run(&one, TEARDOWN).await;
        let mut is_serial = false;
        for _ in 0..2 {
            if !is_serial && !known.contains_key(&order) {
                known.insert(order.clone(), serial(&one, &order).await);
            }
            is_serial = is_serial || known[&order].as_ref() == Some(&found);
            order.reverse();
        }
        if !is_serial {
            println!("no serial order: {race:?}, committed {order:?}");
            wrong.push(id);
        }
    }
    println!("races in which 0, 1 and 2 transactions committed: {outcomes:?}");
    assert_eq!(wrong, [0; 0], "these races match no serial order");
    assert!(outcomes[0] * 10 < outcomes[1] + outcomes[2], "both sides were refused too often");
}

mod needs_setup {
    #[tokio::test]
    async fn ddl_races_match_a_serial_order() {
        super::run_races().await;
    }
}
