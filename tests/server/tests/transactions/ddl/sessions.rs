//! Schema changes from several sessions at once, and beside their own background jobs.

use futures::future::join_all;
use tests::connect::{connect, failure, rows};
use tests::script::Protocol;
use tests::waits::deviations;
use tests::{Options, Server, forming};

use super::run;

const MODES: [&str; 2] = ["optimistic", "locking"];

async fn check_cases(servers: &[Server], protocol: Protocol) {
    let admin = connect(&servers[0]).await;
    let cases = [include_str!("optimistic.txt"), include_str!("read_committed.txt")];
    for (mode, cases) in MODES.into_iter().zip(cases) {
        run(&admin, &format!("alter database postgres set quorate.concurrency = {mode}")).await;
        let found = deviations(servers, cases, protocol).await;
        assert!(found.is_empty(), "{found:#?}");
        let schemas =
            rows(&admin, "select nspname from pg_namespace where nspname ~ '[ed]_[0-9]+$'").await;
        run(&admin, &format!("drop schema {} cascade", schemas.join(", "))).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_ddl_conflicts_only_if_it_does_not_commute() {
    check_cases(&[Server::start(Options::default())], Protocol::Simple).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_ddl_conflicts_only_if_it_does_not_commute_across_nodes() {
    let options = Options::default().with(&["--qp-isolation", "process"]);
    check_cases(&forming::nodes(3, &forming::stall_tolerant(options)), Protocol::Extended).await;
}

#[tokio::test]
async fn autocommit_ddl_on_one_table_never_gets_a_conflict() {
    let server = Server::start(Options::default());
    let admin = connect(&server).await;
    for mode in MODES {
        run(&admin, "create table t (id int primary key, c0 int, c1 int, c2 int, c3 int)").await;
        run(&admin, "insert into t select i, i, i, i, i from generate_series(1, 1100) i").await;
        let migrate = async |n: usize| {
            let client = connect(&server).await;
            run(&client, &format!("set quorate.concurrency = {mode}")).await;
            for sql in [
                format!("create unique index on t (c{n})"),
                format!("create or replace function f() returns int return {n}"),
                format!("create index concurrently on t (c{n}, id)"),
                format!("alter table t alter c{n} type bigint"),
                format!("alter table t add check (c{n} > 0)"),
                format!("comment on table t is '{n}'"),
            ] {
                match n.is_multiple_of(2) {
                    true => run(&client, &sql).await,
                    false => assert_eq!(client.execute(&sql, &[]).await.expect(&sql), 0),
                }
            }
        };
        join_all((0..4).map(migrate)).await;
        let counts = "select count(*) from pg_index where indrelid = 't'::regclass and indisvalid;
            select count(*) from pg_constraint where conrelid = 't'::regclass and convalidated;
            select count(*) from pg_attribute where attrelid = 't'::regclass and atttypid = 20";
        assert_eq!(rows(&admin, counts).await, ["9", "5", "4"], "{mode}");
        run(&admin, "drop table t").await;
    }
}

#[tokio::test]
async fn async_ddl_starts_at_commit_and_its_end_aborts_no_migration() {
    let server = Server::start(Options::default());
    let (client, other) = (connect(&server).await, connect(&server).await);
    let setup = "create sequence go;
        create function held(n int) returns int immutable language plpgsql as 'begin
            while nextval(''go'') < 1000000 loop perform pg_sleep(0.02); end loop; return n; end'";
    run(&client, setup).await;
    for (mode, end) in
        MODES.into_iter().flat_map(|mode| [(mode, "commit"), (mode, "select; commit")])
    {
        run(&client, &format!("set quorate.concurrency = {mode}; select setval('go', 1)")).await;
        run(&client, "begin; create table t as select 1 n; savepoint s").await;
        let undone = rows(&client, "create index async on t (n); rollback to s").await.remove(0);
        let job = rows(&client, "create unique index async on t (held(n))").await.remove(0);
        run(&client, "commit").await;
        assert_eq!(failure(&client, &format!("select sys.wait_for_job({undone})")).await, "42704");
        run(&client, "begin; alter table t add m int, add constraint c check (n > 0) not valid")
            .await;
        run(&other, &format!("select setval('go', 1000000); select sys.wait_for_job({job})")).await;
        run(&client, end).await;
        let job = rows(&client, "alter table async t validate constraint c").await.remove(0);
        run(&client, &format!("select sys.wait_for_job({job})")).await;
        let valid = "select indisvalid from pg_index where indrelid = 't'::regclass;
            select convalidated from pg_constraint where conname = 'c'";
        assert_eq!(rows(&client, valid).await, ["t", "t"], "{mode}, {end}");
        assert_eq!(failure(&client, "insert into t values (1, 1)").await, "23505");
        run(&client, "drop table t").await;
    }
}

#[tokio::test]
async fn second_validation_does_not_take_over_a_running_one() {
    let server = Server::start(Options::default());
    let (client, other) = (connect(&server).await, connect(&server).await);
    let setup = "create sequence go;
        create function held(n int) returns int immutable language plpgsql as 'begin
            while nextval(''go'') < 1000000 loop perform pg_sleep(0.02); end loop; return n; end';
        create table t as select 1 n;
        alter table t add constraint c check (held(n) > 0) not valid";
    run(&client, setup).await;
    let validate = "alter table async t validate constraint c";
    let job = rows(&client, validate).await.remove(0);
    run(&other, "begin; select").await;
    assert_eq!(failure(&other, validate).await, "40001");
    run(&other, "rollback; set statement_timeout = '300ms'").await;
    assert_eq!(failure(&other, validate).await, "57014");
    run(&client, "select setval('go', 1000000)").await;
    run(&client, &format!("select sys.wait_for_job({job})")).await;
    let valid = "select convalidated from pg_constraint where conname = 'c'";
    assert_eq!(rows(&client, valid).await, ["t"]);
}

#[tokio::test]
async fn ddl_conflict_names_the_object_and_the_cause() {
    let server = Server::start(Options::default());
    let (one, two) = (connect(&server).await, connect(&server).await);
    run(&one, "create schema s; create type mood as enum (); create table w ()").await;
    for (first, second, cause) in [
        (
            "create table s.t ()",
            "drop schema s",
            r#"changed or dropped schema "s", which this one needs"#,
        ),
        (
            "drop type mood",
            "create table m (m mood)",
            r#"changed type "public.mood", or made an object depend on it"#,
        ),
        (
            "create table t ()",
            "create sequence t",
            r#"created, renamed or dropped an object named "t" in schema "public""#,
        ),
        (
            "insert into w default values",
            "alter table w add n int",
            r#"changed or locked table "public.w", which this one uses"#,
        ),
    ] {
        run(&one, &format!("begin; {first}")).await;
        run(&two, second).await;
        let error = one.batch_execute("commit").await.expect_err(first);
        let detail = error.as_db_error().and_then(|error| error.detail());
        assert_eq!(detail, Some(&*format!("Another transaction {cause}.")));
    }
}

#[tokio::test]
async fn failed_check_job_leaves_parents_and_children_consistent() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    let tables = "create table t as select 0 n;
        create table other (n int); alter table other add constraint c check (n > 0) not valid";
    let children = "create table a () inherits (t); create table b () inherits (a);
        create table diamond () inherits (t, b); create table two () inherits (t, other);
        create table own (constraint c check (n > 0)) inherits (t)";
    for (meanwhile, left) in
        [(children, "other 0,own 0,two 1"), ("alter table t inherit other", "other 0,t 1")]
    {
        run(&client, tables).await;
        let add = "begin; alter table async t add constraint c check (n > 0)";
        let job = rows(&client, add).await.remove(0);
        run(&client, &format!("{meanwhile}; commit")).await;
        assert_eq!(failure(&client, &format!("select sys.wait_for_job({job})")).await, "23514");
        let checks = "select conrelid::regclass::text || ' ' || coninhcount from pg_constraint
            where conname = 'c' order by 1";
        assert_eq!(rows(&client, checks).await.join(","), left);
        run(&client, "drop table t, other cascade").await;
    }
}
