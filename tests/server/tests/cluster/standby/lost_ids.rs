//! A failover skips the ids that the lost commits may have used.
//!
//! Checks: Q1

use std::collections::BTreeSet;

use tests::connect::{connect, rows};
use tests::global::{self, converge, try_rows};
use tests::wait::{poll, poll_async};
use tests::{Server, command, forming};

use super::{catch_up, run, small};

/// Each table's ids have another limit.
#[rustfmt::skip]
const TABLES: [(&str, &str); 54] = [
    ("big", "(id bigserial primary key)"),
    ("tiny", "(id smallserial primary key)"),
    ("falling", "(id int generated always as identity (increment -70) primary key)"),
    ("striding", "(id bigint generated always as identity (increment 1000000000) primary key)"),
    ("cached", "(id bigint generated always as identity (cache 1000000) primary key)"),
    ("cycling", "(id int generated always as identity (maxvalue 9000 cycle) primary key)"),
    ("narrow", "(id smallint default nextval('narrow_s') primary key)"),
    ("by_name", "(id smallint default nextval('named_s'::text) primary key)"),
    ("by_path", "(id text default lpad(nextval('public.PATH_s'::text)::text, 4) primary key)"),
    ("digits", "(id numeric(4) default nextval('digits_s') primary key)"),
    ("padded", "(id text default 'N' || lpad(nextval('padded_s')::text, 4, '0') primary key)"),
    ("scaled", "(id int default nextval('scaled_s') * 100000 + 7 primary key)"),
    ("checked", "(id bigserial primary key check (id between 1 and 9000))"),
    ("typed", "(id code primary key)"),
    ("joined", "(id varchar(8) default concat('INV-', nextval('joined_s')) primary key)"),
    ("filled", "(id varchar(8) default format('INV-%s', nextval('filled_s')) primary key)"),
    ("dated", "(id varchar(12) default to_char(now(), 'YYYYMMDD') || nextval('dated_s'))"),
    ("trailing_digits", "(id text default right('0000' || nextval('trailing_s'), 4))"),
    ("short", "(id text default 'N' || nextval('short_s') check (length(id) <= 5))"),
    ("coded", "(id bigserial, code text generated always as (lpad(id::text, 4)) stored unique)"),
    ("derived", "(id serial, scaled int generated always as (id * 100000) stored)"),
    ("modulo", "(id bigint generated always as identity (start 32000), part smallint generated always as (mod(id, 16)) stored)"),
    ("masked", "(id bigint generated always as identity (start 32000), part smallint generated always as (id & 15) stored)"),
    ("suffixed", "(id bigint generated always as identity (start 99000), tail text generated always as (right(id::text, 5)) stored)"),
    ("regional", "(id bigserial, area char(4) default 'EMEA', code varchar(10) generated always as (area || '-' || id::text) stored)"),
    ("defaulted", "(id bigserial, code varchar(5) generated always as (coalesce(id::text, '')) stored)"),
    ("doubled", "(id bigserial, twice bigint generated always as (id * 2) stored check (twice < 90000))"),
    ("yearly", "(id varchar(14) default 'INV-' || extract(year from now()) || '-' || nextval('yearly_s'))"),
    ("matched", "(id text default 'N' || nextval('matched_s') check (id ~ '^N[0-9]{1,5}$'))"),
    ("invoiced", "(id text default nextval('invoiced_s') || '/27' check (id ~ '^[0-9]+/[0-9]{2}$'))"),
    ("lettered", "(id varchar(5) default translate(nextval('lettered_s')::text, '0', 'Z'))"),
    ("shifted", "(id int default nextval('shifted_s') << 12)"),
    ("hexadecimal", "(id text default lpad(to_hex(nextval('hex_s')), 3, '0') primary key)"),
    ("squared", "(id bigserial check (id * id < 81000000 and is_valid(id)))"),
    ("branching", "(id serial, code varchar(5) generated always as (case when id > 0 then 'N' || id::text end) stored)"),
    ("repeated", "(id bigserial, code varchar(5) default 'N' || currval('repeated_id_seq'))"),
    ("floating", "(id real default nextval('floating_s') * 1000 + 1 primary key)"),
    ("sliced", "(id bigserial) partition by range ((id / 1000))"),
    ("seasonal", "(id bigserial, y int, code text generated always as (coalesce(y, 7)::text || '-' || lpad(id::text, 4, '0')) stored unique)"),
    ("prefixed", "(id text default prefix() || lpad(nextval('prefixed_s')::text, 4, '0') primary key)"),
    ("monthly", "(id int default (to_char(now(), 'YYMM') || nextval('monthly_s'))::int)"),
    ("wrapped", "(id text default right('0000' || to_hex(nextval('wrapped_s')), 4) primary key)"),
    ("timed", "(id bigserial, day date not null default current_date) partition by range (id, day)"),
    // These have no limit, so their ids would repeat if the skip assumed one.
    ("either", "(id bigserial, is_old bool default false, check (id < 150 or not is_old))"),
    ("holed", "(id bigserial check (id <> 10000001 and (id < 500 or id > 600)))"),
    ("exempt", "(id bigserial, email text default 'a', check (id <= 5000 or email is not null))"),
    ("sharded", "(id bigserial, shard text default 'shard' || currval('sharded_id_seq') % 16)"),
    ("leading_digits", "(id bigserial, head text generated always as (left(id::text, 2)) stored)"),
    ("hashed", "(id bigserial, hash numeric generated always as (factorial(id % 3) + 1.0 ^ (id % 5)) stored)"),
    ("chosen", "(id bigserial primary key)"),
    ("halves", "(id bigserial) partition by range (id)"),
    ("grandparent", "(id bigserial primary key)"),
    ("parent", "(id bigserial primary key)"),
    ("parted", "(id bigserial primary key) partition by range (id)"),
];

/// Inserts 100 rows into each table, creates a large object and a type, and returns their ids.
async fn use_ids(server: &Server, round: usize) -> BTreeSet<String> {
    let client = connect(server).await;
    let mut ids = BTreeSet::new();
    let values = vec!["(default)"; 100].join(",");
    for (table, _) in TABLES {
        let insert = format!("insert into {table} values {values} returning '{table} ' || id");
        ids.extend(rows(&client, &insert).await);
    }
    rows(&client, "insert into child select max(id) from parent").await;
    rows(&client, "insert into link select max(id) from grandparent").await;
    rows(&client, "insert into grandchild select max(id) from link").await;
    ids.extend(rows(&client, "select 'large object ' || lo_create(0)").await);
    ids.extend(rows(&client, "select 'transaction ' || pg_current_xact_id()").await);
    run(server, &format!("create type e{round} as enum ()")).await;
    ids.extend(rows(&client, &format!("select 'type ' || 'e{round}'::regtype::oid")).await);
    ids
}

#[tokio::test(flavor = "multi_thread")]
async fn failover_gives_no_acknowledged_id_to_another_row_and_keeps_inserts_working() {
    let mut old = Server::start(small());
    let sequences = "narrow digits padded scaled typed joined filled dated trailing short \
                     named path yearly matched invoiced lettered shifted hex floating prefixed monthly \
                     wrapped";
    let create = |name| format!("create sequence {name}_s");
    let mut schema = Vec::from_iter(sequences.split(' ').map(create));
    schema.push("create domain code as int default nextval('typed_s') check (value < 9000)".into());
    schema.push("create function is_valid(bigint) returns bool return true".into());
    schema.push("create function prefix() returns text return 'A-'".into());
    schema.extend(TABLES.map(|(table, columns)| format!("create table {table} {columns}")));
    run(&old, &schema.join(";")).await;
    run(
        &old,
        "create table child (id smallint references parent);
         create table link (id bigint primary key references grandparent);
         create table grandchild (id smallint references link);
         create table low partition of parted for values from (1) to (50);
         create table high partition of parted for values from (50) to (9000);
         create table slice partition of sliced for values from (0) to (9);
         create table half partition of halves (check (id < 150)) for values from (1) to (150)
             partition by range (id);
         create table quarter partition of half for values from (1) to (150);
         create table rest partition of halves default;
         create table early partition of timed for values from (1, minvalue) to (9000, minvalue);
         create table choice (id bigint references chosen check (id < 100));
         insert into big default values",
    )
    .await;
    let mut new = global::standby(&old, small());
    new.kill();
    let lost = use_ids(&old, 0).await;
    old.kill();
    new.restart();

    let planned = global::run(&new, &["failover", "--dry-run"]).1;
    let report = global::failover(&new);
    let skipped = &report["skipped_ids"];
    assert!(skipped["sequences"] == 54 && skipped["limited"] == 40, "{report}");
    assert_eq!(planned["skipped_ids"]["most_limited"], skipped["most_limited"]);
    assert!(report["message"].to_string().contains("postgres.public.digits_s skips 624"));
    let issued = use_ids(&new, 1).await;
    assert_eq!(Vec::from_iter(lost.intersection(&issued)), [""; 0]);
    assert_eq!(issued.len(), lost.len());
    let client = connect(&new).await;
    let is_small = "select (select max(id) from big) < 2^31, max(id) < 2^53 from striding";
    assert_eq!(rows(&client, is_small).await, ["t|t"]);
    let far = "select string_agg(split_part(sequencename, '_', 1), ' ' order by sequencename)
        from pg_sequences where abs(last_value) > 10000000";
    let expected = "big cached chosen either exempt falling halves hashed holed invoiced leading \
                    masked modulo sharded striding suffixed";
    assert_eq!(rows(&client, far).await, [expected]);
    let codes = "select count(*) = count(distinct code) from coded";
    assert_eq!(rows(&client, codes).await, ["t"]);
    let events = "select count(*) from sys.events where description like 'after a failover, %'";
    assert_eq!(rows(&client, events).await, ["1"]);
    command::assert_intact(&new);
}

#[tokio::test(flavor = "multi_thread")]
async fn switchover_and_failover_with_0_skip_nothing() {
    let first = Server::start(small());
    run(&first, "create sequence s").await;
    let second = global::standby(&first, small());
    assert!(global::switchover(&second)["skipped_ids"].is_null());
    catch_up(&second, &first).await;
    let (_, report) =
        global::run(&first, &["failover", "--allow-data-loss", "--skip-sequences", "0"]);
    assert!(report["outcome"] == "done" && report["skipped_ids"].is_null(), "{report}");
    assert_eq!(rows(&connect(&first).await, "select nextval('s')").await, ["1"]);
}

/// Tiny thresholds make the skip take many commits. The node that promotes the cluster is killed as
/// soon as it has done so, while a client on another node asks for a value of the last sequence.
#[tokio::test(flavor = "multi_thread")]
async fn interrupted_skip_advances_every_sequence_once_before_it_is_used() {
    let mut old = Server::start(small());
    let create = (0..300).map(|number| format!("create sequence s{number};"));
    run(&old, &String::from_iter(create)).await;
    run(&old, "create database other").await;
    let in_other = async |server: &Server, sql: &str| {
        let mut config = tests::connect::config(server);
        config.dbname("other");
        rows(&tests::connect::connect_as(server, &config).await.expect("connected"), sql).await
    };
    in_other(&old, "create sequence s").await;
    let tiny = || small().with(&["--tiny-thresholds", "1"]);
    let mut new = global::standby(&old, tiny());
    let second = forming::join(&new, vec![tiny()]).remove(0);
    converge(&old, &second, "select count(*) from pg_sequences").await;
    old.kill();

    let directory = new.data_directory();
    let interrupt = std::thread::spawn(move || {
        let failover = ["cluster", "failover", "--allow-data-loss", "--skip-sequences", "500"];
        let running = std::thread::spawn(move || command::run(&directory, &failover));
        poll(global::LIMIT, || (global::status(&new)["role"] == "primary").then_some(()))
            .expect("the standby is promoted");
        new.kill();
        running.join().expect("no panic");
        new.restart();
        new
    });
    let drawn = poll_async(global::LIMIT, || try_rows(&second, "select nextval('s299')")).await;
    let new = interrupt.join().expect("no panic");
    // A reservation whose outcome was unknown leaves a gap.
    let drawn: u32 = drawn.expect("the sequence gives a value")[0].parse().expect("a number");
    assert!((501..1_000).contains(&drawn), "{drawn}");
    let others = "select distinct last_value from pg_sequences where sequencename <> 's299'";
    assert_eq!(rows(&connect(&second).await, others).await, ["500"]);
    assert_eq!(in_other(&new, "select nextval('s')").await, ["501"]);
}
