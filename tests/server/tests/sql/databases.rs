//! Databases of one cluster share roles and nothing else.

use tests::connect::{config, connect, connect_as, failure, rows};
use tests::{Options, Server};
use tokio_postgres::{Client, Error};

async fn connect_to(server: &Server, database: &str, user: &str) -> Result<Client, Error> {
    let mut config = config(server);
    config.dbname(database).user(user);
    connect_as(server, &config).await
}

async fn refused(server: &Server, database: &str, user: &str) -> String {
    match connect_to(server, database, user).await {
        Ok(_) => "connected".to_owned(),
        Err(error) => tests::connect::sqlstate(&error),
    }
}

async fn run(client: &Client, sql: &str) {
    if let Err(error) = client.batch_execute(sql).await {
        panic!("{sql}: {error:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn databases_share_roles_but_no_other_objects() {
    let mut server = Server::start(Options::default());
    let first = connect(&server).await;
    assert_eq!(refused(&server, "shop", "admin").await, "3D000");
    run(&first, "create database shop").await;
    run(&first, "create table t (a int primary key); insert into t values (1)").await;
    let shop = connect_to(&server, "shop", "admin").await.expect("it was made");
    assert_eq!(failure(&shop, "select * from t").await, "42P01");
    run(&shop, "create table t (b text unique, s serial); insert into t values ('x')").await;
    run(&shop, "create schema s; create type s.e as enum ('a', 'b'); create role buyer").await;
    assert_eq!(rows(&shop, "select * from t").await, ["x|1"]);
    assert_eq!(rows(&first, "select * from t").await, ["1"]);
    assert_eq!(failure(&first, "create table s.x (a int)").await, "3F000");
    let of_database = "select current_database(), count(*) from pg_class where relname = 't'";
    assert_eq!(rows(&shop, of_database).await, ["shop|1"]);
    assert_eq!(
        rows(&first, "select rolname from pg_roles where rolname = 'buyer'").await,
        ["buyer"]
    );
    // Default privileges are per database.
    run(&shop, "alter default privileges grant select on tables to buyer").await;
    assert_eq!(rows(&first, "select count(*) from pg_default_acl").await, ["0"]);
    assert_eq!(rows(&shop, "select count(*) from pg_default_acl").await, ["1"]);
    run(&shop, "create table u (a int)").await;
    assert_eq!(failure(&first, "drop role buyer").await, "2BP01");
    server.kill();
    server.restart();
    let shop = connect_to(&server, "shop", "admin").await.expect("it is still there");
    assert_eq!(rows(&shop, "insert into t values ('y') returning b").await, ["y"]);
    assert_eq!(rows(&shop, "select b from t order by b").await, ["x", "y"]);
    let first = connect(&server).await;
    assert_eq!(rows(&first, "select * from t").await, ["1"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn create_database_copies_its_template() {
    let server = Server::start(Options::default());
    let first = connect(&server).await;
    run(&first, "create database model").await;
    let model = connect_to(&server, "model", "admin").await.expect("connected");
    run(
        &model,
        "create type mood as enum ('good', 'bad');
         create table p (id serial primary key, m mood[], t text unique);
         create table c (p int references p, at date) partition by range (at);
         create table c1 partition of c for values from ('2026-01-01') to ('2027-01-01');
         insert into p (m, t) select '{good,bad}', 'x' || g from generate_series(1, 3000) g;
         insert into c values (5, '2026-05-05');
         create view v as select id from p where t = 'x7';
         create function f() returns bigint language sql as 'select count(*) from p'",
    )
    .await;
    run(&first, "create database copy template model").await;
    let copy = connect_to(&server, "copy", "admin").await.expect("connected");
    run(&model, "delete from p where id > 10; drop view v; insert into p (t) values ('late')")
        .await;
    assert_eq!(rows(&copy, "select f(), (select id from v)").await, ["3000|7"]);
    assert_eq!(rows(&copy, "select m from p where t = 'x9'").await, ["{good,bad}"]);
    assert_eq!(failure(&copy, "insert into p (t) values ('x1')").await, "23505");
    assert_eq!(failure(&copy, "insert into c values (99999, '2026-01-01')").await, "23503");
    // The copied sequence continues after the values already used.
    let next = rows(&copy, "insert into p (t) values ('new') returning id > 3000").await;
    assert_eq!(next, ["t"]);
    assert_eq!(rows(&model, "select f()").await, ["11"]);
    assert_eq!(rows(&copy, "select count(*) from c1").await, ["1"]);
    run(&copy, "truncate c; drop table c; analyze p").await;
    assert_eq!(rows(&model, "select count(*) from c").await, ["1"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn regclass_values_of_a_copied_database_refer_to_its_own_relations() {
    let server = Server::start(Options::default());
    let first = connect(&server).await;
    run(&first, "create database model").await;
    let model = connect_to(&server, "model", "admin").await.expect("connected");
    run(
        &model,
        "create role keeper;
         create table a (id serial primary key);
         create domain relation as regclass;
         create type watch as (note text, of relation[]);
         create table watched (r regclass primary key, w watch, note text unique);
         create table log (r relation references watched, n int, body text);
         create index on log (r, n);
         create unique index on log (n) where r = 'a'::regclass;
         alter table log owner to keeper;
         insert into watched values
             ('a', ('x', '{a_pkey,NULL,a_id_seq}'), 'own'), ('pg_class', null, 'system');
         insert into log select 'a', g, repeat(md5(g::text), case g when 7 then 9000 else 1 end)
             from generate_series(1, 2500) g",
    )
    .await;
    run(&first, "create database copy template model").await;
    let copy = connect_to(&server, "copy", "admin").await.expect("connected");
    for client in [&model, &copy] {
        let watched = "select r, (w).of::regclass[] from watched order by note";
        assert_eq!(rows(client, watched).await, ["a|{a_pkey,NULL,a_id_seq}", "pg_class|"]);
        let logged = "select count(*), max(length(body)) from log where r = 'a'::regclass";
        assert_eq!(rows(client, logged).await, ["2500|288000"]);
        let found = "select n from log join watched using (r) where r = 'a'::regclass and n = 9";
        assert_eq!(rows(client, found).await, ["9"]);
        assert_eq!(failure(client, "insert into log values ('a', 9)").await, "23505");
        assert_eq!(failure(client, "delete from watched where note = 'own'").await, "23503");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn database_is_not_copied_if_its_oid_values_would_refer_to_other_objects() {
    let server = Server::start(Options::default());
    let first = connect(&server).await;
    run(&first, "create database model").await;
    let in_model = async |sql: &str| {
        run(&connect_to(&server, "model", "admin").await.expect("connected"), sql).await;
    };
    in_model(
        "create table a (id int primary key);
         create function f() returns int language sql as 'select 1';
         create domain ref as oid;
         create type refs as (of ref[]);
         create table kept (o oid, t regtype, p regproc, n regnamespace, file oid);
         insert into kept values ('a'::regtype, 'a', 'f', 'public', lo_from_bytea(0, 'x'));
         insert into kept (o, file) values ('pg_class'::regclass, lo_from_bytea('a_pkey'::regclass, 'y'))",
    )
    .await;
    for stale in [
        "as select 'a'::regclass::oid o",
        "as select array[0, 'a_pkey'::regclass::oid] o",
        "as select row(array['a'::regclass::oid])::refs o",
        "as select 'a'::regclass::oid::text::oidvector o",
        "as select oid from pg_constraint where conname = 'a_pkey'",
        "(r regclass) partition by list (r); create table part partition of stale for values in ('a')",
    ] {
        in_model(&format!("create table stale {stale}")).await;
        assert_eq!(
            failure(&first, "create database copy template model").await,
            "0A000",
            "{stale}"
        );
        in_model("drop table stale").await;
    }
    run(&first, "create database copy template model").await;
    let copy = connect_to(&server, "copy", "admin").await.expect("connected");
    let objects = "select o::regtype, t, p, n from kept where t = 'a'::regtype";
    assert_eq!(rows(&copy, objects).await, ["a|a|f|public"]);
    let files = "select encode(lo_get(file), 'escape') from kept order by 1";
    assert_eq!(rows(&copy, files).await, ["x", "y"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn databases_enforce_ownership_and_connect_rules_and_support_forced_drop() {
    let server = Server::start(Options::default());
    let admin = connect(&server).await;
    run(&admin, "create role ann login; create role bob login; create role eve login superuser")
        .await;
    run(&admin, "create database d owner ann connection limit 1").await;
    let ann = connect_to(&server, "d", "ann").await.expect("she owns it");
    run(&ann, "create table t (a int); create schema mine").await;
    assert_eq!(refused(&server, "d", "bob").await, "53300");
    run(&admin, "alter database d connection limit -1").await;
    let bob = connect_to(&server, "d", "bob").await.expect("everybody may connect");
    assert_eq!(failure(&bob, "create table b (a int)").await, "42501");
    run(&ann, "revoke connect on database d from public; alter database d set work_mem = '9MB'")
        .await;
    assert_eq!(refused(&server, "d", "bob").await, "42501");
    assert_eq!(refused(&server, "template0", "eve").await, "55000");
    let eve = connect_to(&server, "d", "eve").await.expect("a superuser may");
    assert_eq!(rows(&eve, "show work_mem").await, ["9MB"]);
    drop((bob, eve));
    assert_eq!(failure(&admin, "drop database d").await, "55006");
    run(&admin, "drop database d with (force)").await;
    assert!(ann.batch_execute("select 1").await.is_err(), "her session has ended");
    assert_eq!(refused(&server, "d", "ann").await, "3D000");
    run(&admin, "create database d").await;
    run(&admin, "drop role ann").await;
    let again = connect_to(&server, "d", "admin").await.expect("a new one of that name");
    assert_eq!(failure(&again, "select * from t").await, "42P01");
}

#[tokio::test]
async fn c_locale_database_folds_only_ascii_case() {
    let server = Server::start(Options::default());
    let usual = connect(&server).await;
    run(&usual, "create database plain locale 'C' template template0").await;
    let plain = connect_to(&server, "plain", "admin").await.expect("it was made");
    let query = "select lower(t), t ilike 'éa', t ~ '^\\w', lower(t collate \"C.utf8\") from (values ('ÉA')) v (t)";
    assert_eq!(rows(&usual, query).await, ["éa|t|t|éa"]);
    assert_eq!(rows(&plain, query).await, ["Éa|f|f|éa"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn primary_key_name_may_repeat_in_another_database() {
    let server = Server::start(Options::default());
    let first = connect(&server).await;
    run(&first, "create table t (id int primary key)").await;
    run(&first, "create database shop").await;
    let shop = connect_to(&server, "shop", "admin").await.expect("a session");
    run(&shop, "create table t as select generate_series(1, 2000) as id").await;
    run(&shop, "alter table only t add constraint t_pkey primary key (id)").await;
    assert_eq!(failure(&shop, "insert into t values (1)").await, "23505");
}
