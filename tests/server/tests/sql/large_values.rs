//! Tests values that are stored apart from their rows: what an update writes, that every statement
//! sees them, and that no record is lost or left behind.

use std::io::Cursor;
use std::time::Duration;

use futures::SinkExt;
use tests::command::assert_intact;
use tests::connect::{connect, failure, rows};
use tests::server::metric;
use tests::wait::poll;
use tests::{Options, Server};
use tokio_postgres::Client;

use crate::cases::check_cases;

/// `long(n)` has 20,000 characters and begins with `n`.
const LONG: &str = "create function long(n int) returns text immutable language sql
    as $$ select rpad(n::text, 20000, md5(n::text)) $$";
const PAGES: &str = "
    create table page (id int primary key, hits int not null check (hits >= 0), note text, body text);
    insert into page select n, 0, 'n' || n, case when n % 4 <> 0 then long(n) end from generate_series(1, 40) n";

async fn start(options: &[&str], definitions: &str) -> (Server, Client) {
    let server = Server::start(Options::default().with(options));
    let client = connect(&server).await;
    client.batch_execute(&format!("{LONG}; {definitions}")).await.expect("defined");
    (server, client)
}

async fn copy(client: &Client, table: &str, text: String) {
    let sink = client.copy_in(&format!("copy {table} from stdin")).await.expect("begun");
    let mut sink = std::pin::pin!(sink);
    sink.send(Cursor::new(text)).await.expect("sent");
    sink.finish().await.expect("copied");
}

#[tokio::test]
async fn update_does_not_write_an_unchanged_large_value() {
    let definitions = "
        create table doc (id uuid primary key, hits bigint not null with (merge = delta), n int, body text, data jsonb,
                          words tsvector generated always as (to_tsvector('simple', body)) stored);
        create index on doc using gin (data);
        insert into doc select md5('a')::uuid, 0, 0, string_agg(md5(n::text), ' '), jsonb_build_object('k', long(1))
        from generate_series(1, 3000) n;
        create table touched (id int primary key, at timestamptz, body text) partition by hash (id);
        create table touched_0 partition of touched for values with (modulus 1, remainder 0);
        create function touch() returns trigger language plpgsql as $$ begin new.at = now(); return new; end $$;
        create trigger touch before update on touched for each row execute function touch();
        insert into touched values (1, null, long(1));
        create table copied (id int primary key, n int, body bytea); create index on copied (n)";
    let (server, client) = start(&[], definitions).await;
    let lines = (0..40).map(|id| format!("{id}\t0\t{}\n", "ab".repeat(id % 2 * 10_000)));
    copy(&client, "copied", lines.collect()).await;
    let written = || metric(&server, "quorate_journal_written_bytes_total").expect("counted");
    for sql in [
        "update doc set hits = hits + 1",
        "update doc set n = n + 1",
        "update doc set n = 5, data = jsonb_build_object('k', long(1))",
        "insert into doc (id, hits) values (md5('a')::uuid, 0) on conflict (id) do update set n = 6",
        "merge into doc using (select 7 as m) s on true when matched then update set n = m",
        "update touched set id = id",
        "update copied set n = 1 where id = 1",
    ] {
        let before = written();
        rows(&client, sql).await;
        assert!(written() - before < 8_000.0, "{sql} wrote {} bytes", written() - before);
    }
    check_cases(
        &client,
        &[
            (
                "select hits, n, length(body), words @@ 'new', data ->> 'k' = long(1) from doc",
                "1|7|98999|f|t",
            ),
            ("select at is not null, body = long(1) from touched", "t|t"),
            ("select sum(n), sum(length(body)) from copied", "1|400000"),
            ("update doc set body = 'new words' returning words", "'new':1 'words':2"),
        ],
    )
    .await;
    assert_intact(&server);
}

#[tokio::test]
async fn queries_see_large_values_on_every_access_path() {
    for isolation in ["thread", "process"] {
        let (_server, client) = start(&["--qp-isolation", isolation], PAGES).await;
        check_cases(&client, &[
            ("create index on page (note); create index on page (md5(body)); analyze page", ""),
            ("select body = long(7) from page where id = 7", "t"),
            ("select count(*) from page where id in (3, 4, 5) and body = long(id)", "2"),
            ("select id from page where note = 'n9' and body like '9%'", "9"),
            ("select id from page where md5(body) = md5(long(11))", "11"),
            ("select count(*), count(body), sum(length(body)) from page", "40|30|600000"),
            ("select count(*) from page where body is not null and id > 4", "27"),
            ("select id from page where body like '3%' order by id limit 3", "3 ; 30 ; 31"),
            ("select id from page where body like '1%' order by id desc limit 2 offset 1", "18 ; 17"),
            ("select left(body, 2) from page order by hits, -id limit 2", " ; 39"),
            ("select count(*) from page a join page b on b.id = a.id + 1 where b.body > a.body", "19"),
            ("select count(distinct body) from page where 1 / (id - 1) >= 0", "ERROR 22012"),
            ("select pg_relation_size('page') > 600000", "t"),
        ])
        .await;
    }
}

#[tokio::test]
async fn changes_keep_replace_and_delete_records() {
    let (mut server, client) = start(&["--version-retention", "1s"], PAGES).await;
    check_cases(&client, &[
        ("begin; declare old cursor for select body = long(id) from page where id < 4", ""),
        ("update page set body = long(0) where id = 1; update page set body = 'short' where id = 2", ""),
        ("savepoint s; delete from page where id in (1, 3); rollback to s", ""),
        ("fetch all old", "t ; t ; t"),
        ("update page set id = 101 where id = 1; update page set note = body, body = note where id = 3", ""),
        ("commit; select body = long(0) from page where id = 101", "t"),
        ("select note = long(3), body from page where id = 3", "t|n3"),
        ("update page set hits = 1 where id = 5 returning body = long(5)", "t"),
        ("delete from page where id = 6 returning body = long(6)", "t"),
        ("delete from page where id between 7 and 9; insert into page values (7, 0, null, 'again')", ""),
        ("create function same() returns int language sql as 'update page set note = note where id = 5 returning 2'", ""),
        ("update page set hits = same() where id = 5 returning hits", "ERROR 27000"),
        ("update page set hits = 2 where id = 5 returning hits", "2"),
        ("create table part (id int, gone text, body text) partition by list (id)", ""),
        ("create table part_1 partition of part for values in (1); create table rest partition of part default", ""),
        ("insert into part select n, long(n), long(n) from generate_series(1, 3) n; alter table part drop gone", ""),
        ("update part set body = 'x' where id = 2; delete from part where id = 3; update part set id = 9 where id = 1", ""),
        ("select id, length(body) from part order by id", "2|1 ; 9|20000"),
        ("create table narrow as select id, body, body as gone from page; alter table narrow drop gone", ""),
        ("update narrow set id = -id where id < 20; delete from narrow where id > 30", ""),
        ("alter table page alter hits type bigint; alter table page add unique (hits, id)", ""),
        ("create temp table scratch as table page; update scratch set hits = 2; truncate scratch", ""),
    ])
    .await;
    let error =
        client.batch_execute("update page set hits = -1 where id = 11").await.expect_err("checked");
    let detail = error.as_db_error().and_then(|error| error.detail()).unwrap_or_default();
    assert!(
        detail.starts_with("Failing row contains (11, -1, n11, 116512bd43d9caa6e02c"),
        "{detail}"
    );
    assert_intact(&server);
    // The search for garbage after a restart must not take the records for a dropped index.
    server.kill();
    server.restart();
    let client = connect(&server).await;
    rows(&client, "create table dropped as select long(1)").await;
    rows(&client, "drop table dropped").await;
    let reclaimed =
        || metric(&server, "quorate_reclaimed_ranges_total").filter(|count| *count > 0.0);
    assert!(poll(Duration::from_secs(60), reclaimed).is_some(), "{}", server.log());
    check_cases(&client, &[("select count(*) from page where body = long(id)", "24")]).await;
    assert_intact(&server);
}

#[tokio::test]
async fn merge_keeps_the_large_values_that_it_skips_and_loads_the_others() {
    let definitions = format!(
        "{PAGES}; create index filled on page (hits) where body is not null;
        create table doc (id int primary key, n int, data jsonb, body text, size int generated always as (length(body)) stored);
        create index on doc using gin (data);
        insert into doc select n, 0, jsonb_build_object('k', long(n), 'n', n), long(n) from generate_series(1, 6) n"
    );
    let (server, client) = start(&[], &definitions).await;
    let merge = |table: &str, actions: &str| {
        format!("merge into {table} using generate_series(1, 8) i on id = i when matched {actions}")
    };
    let statements = [
        (merge("page", "and i = 1 then delete when matched then update set hits = i"), ""),
        (merge("page", "and body like '3%' then update set note = 'three'"), ""),
        (merge("page", "and i = 5 then update set note = body"), ""),
        (merge("page", "and i = 6 then update set id = 106"), ""),
        (merge("page", "and i = 7 then update set hits = 70 returning body = long(7)"), "t"),
        (merge("page", "and i = 2 then delete returning body = long(2)"), "t"),
        (merge("doc", "and i < 3 then update set n = 1"), ""),
        (merge("doc", "and i = 3 then delete when matched then update set n = n + 1"), ""),
        (
            merge(
                "doc",
                "then update set n = n + 1 when not matched then insert values (i, 0, null, 'abc')",
            ),
            "",
        ),
    ];
    for (sql, expected) in statements {
        assert_eq!(rows(&client, &sql).await.join(" ; "), expected, "{sql}");
    }
    check_cases(&client, &[
        ("select id, hits, left(note, 5), body = long(id % 100) from page where hits > 0 order by id",
         "3|3|three|t ; 4|4|n4| ; 5|5|5e4da|t ; 7|70|n7|t ; 8|8|n8| ; 106|6|n6|t"),
        ("select sum(n), sum(size), count(*) filter (where data ->> 'k' = body) from doc", "12|100009|5"),
    ])
    .await;
    let failed = client.batch_execute(&merge("page", "and i = 3 then update set hits = -1")).await;
    let error = failed.expect_err("checked");
    let detail = error.as_db_error().and_then(|error| error.detail()).unwrap_or_default();
    assert!(detail.starts_with("Failing row contains (3, -1, three, 3eccbc87e"), "{detail}");
    assert_intact(&server);
}

#[tokio::test]
async fn update_of_a_row_conflicts_with_the_replacement_of_its_large_value() {
    let (server, first) = start(&[], PAGES).await;
    let second = connect(&server).await;
    rows(&first, "begin isolation level repeatable read; update page set hits = 1 where id = 1")
        .await;
    rows(&second, "update page set body = long(2) where id = 1").await;
    assert_eq!(rows(&first, "select body = long(1) from page where id = 1").await, ["t"]);
    assert_eq!(failure(&first, "commit").await, "40001");
    // A later snapshot lacks the value that the transaction's own version of the row refers to.
    rows(&first, "set quorate.concurrency = locking").await;
    rows(&first, "begin isolation level read committed; update page set hits = 1 where id = 1")
        .await;
    rows(&second, "update page set body = long(3) where id = 1").await;
    assert_eq!(failure(&first, "select body from page where id = 1").await, "40001");
    assert_eq!(rows(&second, "select hits, body = long(3) from page where id = 1").await, ["0|t"]);
}

#[tokio::test]
async fn index_scan_loads_a_bounded_batch_after_rows_that_fail_its_filter() {
    let definitions = "create table wide (id int primary key, n int, late bool, body text); create index on wide (n)";
    let (_server, client) =
        start(&["--max-statement-memory=64MiB", "--query-memory=4MiB"], definitions).await;
    for from in (0..500).step_by(50) {
        let sql = format!(
            "insert into wide select g, g, g >= 200, repeat('x', 400000) from generate_series({from}, {from} + 49) g"
        );
        rows(&client, &sql).await;
    }
    rows(&client, "set enable_seqscan = off; set enable_bitmapscan = off").await;
    assert_eq!(
        rows(&client, "select sum(length(body)) from wide where n >= 0 and late").await,
        ["120000000"]
    );
}

const POSTS: &str = "
    create table post (id int primary key, author int, score int, body text) with (autovacuum_enabled = false);
    create index on post (author);
    insert into post select n, n % 2, nullif(n * 37 % 101, 0), case when n % 9 <> 0 then long(n) else 'short' end
    from generate_series(1, 400) n;
    analyze post";
/// Filters that lead to a sequential scan, an index scan, point lookups and a bitmap scan.
const POST_FILTERS: [&str; 5] = [
    "true",
    "id % 3 > 0",
    "author = 1 and id % 3 > 0",
    "id = any (array(select generate_series(1, 150)))",
    "(author = 1 or id < 9)",
];

#[tokio::test]
async fn top_n_sort_loads_few_large_values() {
    let (server, client) = start(&[], POSTS).await;
    let read = || metric(&server, "quorate_storage_read_bytes_total").expect("counted");
    for filter in POST_FILTERS {
        let before = read();
        let sql = format!("select body from post where {filter} order by score desc, id limit 2");
        assert_eq!(rows(&client, &sql).await.len(), 2);
        let values = (read() - before) / 20_000.0;
        assert!((1.0..20.0).contains(&values), "{sql} read as much as {values} values");
    }
    let plan = rows(&client, "explain select sum(score) from post").await.join("\n");
    assert!(plan.contains("Seq Scan"), "{plan}");
}

#[tokio::test]
async fn top_n_sort_of_large_values_returns_the_rows_of_a_full_sort() {
    for options in [&[][..], &["--tiny-thresholds=1"]] {
        let (_server, client) = start(options, POSTS).await;
        let on_value = ["body like '2%'", "author = 1 and (id < 30 or body like '3%')"];
        for filter in POST_FILTERS.into_iter().chain(on_value) {
            for (order, limit, ranks) in [
                ("score, id", "limit 3 offset 2", "3 and 5"),
                ("score desc", "fetch first 5 rows with ties", "1 and 5"),
                ("score nulls first, body desc", "fetch first row with ties", "1 and 1"),
            ] {
                let ids = "select id, body = long(id) from";
                let top = format!("select * from post where {filter} order by {order} {limit}");
                let all =
                    format!("select *, rank() over (order by {order}) from post where {filter}");
                let expected = format!("{ids} ({all}) s where rank between {ranks} order by id");
                let found = rows(&client, &format!("{ids} ({top}) s order by id")).await;
                assert!(!found.is_empty(), "{top}");
                assert_eq!(found, rows(&client, &expected).await, "{top}");
            }
        }
    }
}

#[tokio::test]
async fn cascades_index_builds_and_analyze_do_not_read_unused_large_values() {
    let definitions = "
        create table account (id int primary key); insert into account values (1), (2);
        create table upload (id int primary key, account int references account on delete cascade on update cascade,
                             body text) with (autovacuum_enabled = false);
        insert into upload select n, 1 + n % 2, long(n % 50) from generate_series(1, 200) n";
    let (server, client) = start(&[], definitions).await;
    let read = || metric(&server, "quorate_storage_read_bytes_total").expect("counted");
    for sql in [
        "analyze upload",
        "update account set id = 3 where id = 1",
        "create index concurrently on upload ((id + 1)) where account > 0",
        "create index on upload (account)",
        "delete from account where id = 2",
    ] {
        let before = read();
        rows(&client, sql).await;
        assert!(read() - before < 400_000.0, "{sql} read {} bytes", read() - before);
    }
    let cases = [
        (
            "select avg_width, n_distinct, null_frac from pg_stats where attname = 'body'",
            "20000|-0.25|0",
        ),
        ("select count(*) from upload where account = 3 and body = long(id % 50)", "100"),
    ];
    check_cases(&client, &cases).await;
    assert_intact(&server);
}

#[tokio::test]
async fn cascades_load_the_large_values_that_they_use() {
    let definitions = "
        create table parent (id int primary key); insert into parent values (1), (2);
        create table moved (p int references parent on update cascade on delete cascade, n int, body text, primary key (p, n));
        create table indexed (p int references parent on update cascade on delete cascade, n int, body text);
        create index on indexed (md5(body), p);
        create table checked (p int references parent on update cascade on delete set null, n int,
                              body text check (length(body) > p));
        insert into moved select 1 + n % 2, n, long(n) from generate_series(1, 10) n;
        insert into indexed table moved; insert into checked table moved";
    for options in [&[][..], &["--tiny-thresholds=1"]] {
        let (server, client) = start(options, definitions).await;
        let cases = [
            ("update parent set id = 30000 where id = 1", "ERROR 23514"),
            ("update parent set id = 3 where id = 1; delete from parent where id = 2", ""),
            (
                "select p, count(*) from (table moved union all table indexed union all table checked) s
                 where body = long(n) group by p order by p",
                "3|15 ; |5",
            ),
        ];
        check_cases(&client, &cases).await;
        assert_intact(&server);
    }
}

#[tokio::test]
async fn triggers_and_sorts_handle_more_large_values_than_fit_in_memory() {
    let definitions = "
        create table owner (id int primary key); insert into owner values (1);
        create table wide (id int primary key, n int, owner int references owner on delete cascade, body text);
        create index on wide (n);
        insert into wide select g, g, 1, '' from generate_series(-200, -1) g;
        create table seen (name text, bytes bigint);
        create function each_row() returns trigger language plpgsql as $$ begin
            insert into seen values (tg_name, octet_length(coalesce(new.body, old.body)) * coalesce(new.n - old.n, 1));
            return null; end $$;
        create function all_rows() returns trigger language plpgsql as $$ begin
            insert into seen select tg_name, sum(octet_length(body)) from changed; return null; end $$;
        create trigger a after update on wide for each row execute function each_row();
        create constraint trigger b after update on wide initially deferred for each row execute function each_row();
        create trigger c after update on wide referencing new table as changed execute function all_rows();
        create trigger d after delete on wide for each row execute function each_row()";
    let (_server, client) =
        start(&["--max-statement-memory=48MiB", "--query-memory=4MiB"], definitions).await;
    for from in (0..200).step_by(20) {
        let values = "g, g, 1, repeat(repeat('x', 1000), 300)";
        rows(
            &client,
            &format!(
                "insert into wide select {values} from generate_series({from}, {from} + 19) g"
            ),
        )
        .await;
    }
    let cases = [
        (
            "select sum(octet_length(body)) from (select body from wide order by -id limit 190) s",
            "57000000",
        ),
        (
            "select sum(octet_length(body)) from (select body from wide order by -id offset 1) s",
            "59700000",
        ),
        (
            "set enable_seqscan = off; select sum(octet_length(body)) from wide where n > -999",
            "60000000",
        ),
        ("update wide set n = n + 1", ""),
        ("delete from owner", ""),
        (
            "select name, sum(bytes) from seen group by 1 order by 1",
            "a|60000000 ; b|60000000 ; c|60000000 ; d|60000000",
        ),
    ];
    check_cases(&client, &cases).await;
}

#[tokio::test]
async fn vacuum_full_keeps_generated_values_and_does_not_check_rows_again() {
    let definitions = "
        create function f(int) returns int immutable language sql as 'select $1';
        create table small (n int check (f(n) > 0), x int, g int generated always as (f(n)) stored);
        create table online (n int check (f(n) > 0), x int, g int generated always as (f(n)) stored);
        insert into small values (1); insert into online select generate_series(1, 1100);
        alter table small drop x; alter table online drop x";
    let (_server, client) = start(&[], definitions).await;
    let cases = [
        ("create or replace function f(int) returns int immutable language sql as 'select 0'", ""),
        ("vacuum full", ""),
        ("select count(*) from (table small union all table online) s where g = n", "1101"),
        ("insert into online values (1)", "ERROR 23514"),
    ];
    check_cases(&client, &cases).await;
}

#[tokio::test]
async fn vacuum_full_frees_the_values_of_dropped_columns() {
    let definitions = "
        create table small (id int primary key, body text) with (placement = leading_column);
        create table child (id int references small);
        create table online (id int unique, body text);
        create table parted (id int, body text) partition by hash (id);
        create table part partition of parted for values with (modulus 1, remainder 0);
        create temporary table own (id int, body text);
        insert into small select n, long(n) from generate_series(1, 30) n;
        insert into online table small; insert into parted table small; insert into own table small;
        insert into online select generate_series(31, 1100); insert into child values (1);
        alter table small drop body; alter table online drop body; alter table parted drop body;
        alter table own drop body; alter table online add later int default 7; create role other";
    let (server, client) = start(&[], definitions).await;
    let large = "select string_agg(name, ' ') from unnest('{small,online,part,own}'::text[]) name
                 where pg_total_relation_size(name::regclass) > 400000";
    let cases = [
        ("vacuum (full false)", ""),
        ("set role other", ""),
        ("vacuum full", ""),
        ("reset role", ""),
        (large, "small online part own"),
        ("vacuum full parted", ""),
        (large, "small online own"),
        ("vacuum full analyze", ""),
        (large, ""),
        (
            "select count(*), sum(later) from online natural join small natural join parted natural join own",
            "30|210",
        ),
        ("select reltuples from pg_class where relname = 'online'", "1100"),
        ("delete from small", "ERROR 23503"),
    ];
    check_cases(&client, &cases).await;
    assert_intact(&server);
}

#[tokio::test]
async fn triggers_load_only_the_large_values_that_they_use() {
    let definitions = "
        create table owner (id int primary key); insert into owner values (1);
        create table doc (id int primary key, n int, at int, owner int references owner on update cascade on delete cascade,
                          body text not null, check (at < 99)) with (autovacuum_enabled = false);
        insert into doc select g, 0, 0, 1, long(g) from generate_series(1, 50) g;
        create table log (id int, body text);
        create function touch() returns trigger language plpgsql as $$ begin
            new.at = old.at + 1; if new.n < 0 then new.id = -new.id; end if; return new; end $$;
        create function note() returns trigger language plpgsql as $$ begin
            insert into log (id, body) values (old.id, 'new'); return coalesce(NEW, OLD); end $$;
        create trigger a before update on doc for each row execute function touch();
        create trigger b before update or delete on doc for each row execute function note();
        create trigger c after update or delete on doc for each row when (old.n >= 0) execute function note()";
    let (server, client) = start(&[], definitions).await;
    let read = || metric(&server, "quorate_storage_read_bytes_total").expect("counted");
    for sql in [
        "update doc set n = 1",
        "merge into doc using owner on true when matched then update set n = 2",
        "update owner set id = 2",
        "begin; delete from doc; rollback",
        "begin; delete from owner; rollback",
    ] {
        let before = read();
        rows(&client, sql).await;
        assert!(read() - before < 300_000.0, "{sql} read {} bytes", read() - before);
    }
    for used in [
        "new.body",
        "to_jsonb(old) ->> 'body'",
        "(new).body",
        "(select body from (select new.*) s)",
    ] {
        let sql = format!(
            "create or replace function note() returns trigger language plpgsql
                 as $$ begin assert {used} = long(old.id); return new; end $$"
        );
        rows(&client, &sql).await;
        rows(&client, "update doc set n = 1").await;
    }
    let cases = [
        ("drop function note cascade; update doc set n = -1 where id <= 10", ""),
        ("select count(*), min(id), min(at) from doc where body = long(abs(id))", "50|-10|7"),
        (
            "create trigger d before update on doc for each row when (old.body like '50%') execute function touch();
             alter table doc rename body to text; update doc set n = -1 where id = 50 returning id",
            "50",
        ),
        (
            "drop trigger d on doc;
             create or replace function touch() returns trigger language plpgsql as $$ begin
                 create or replace function touch() returns trigger language plpgsql
                     as 'begin new.text = upper(new.text); return new; end';
                 return new; end $$",
            "",
        ),
        ("update doc set n = 1", "ERROR 55006"),
    ];
    check_cases(&client, &cases).await;
    assert_intact(&server);
}

#[tokio::test]
async fn select_list_and_values_compute_more_large_values_than_fit_in_memory() {
    let (_server, client) = start(&["--max-statement-memory=48MiB"], "select").await;
    let body = "repeat(repeat('x', 1000), 400 + (select 0)) || g";
    let values: Vec<_> =
        (1..=200).map(|g| format!("({g}, {})", body.replace("|| g", ""))).collect();
    for source in [
        format!("select g, {body} from generate_series(1, 200) g"),
        format!("values {}", values.join(", ")),
    ] {
        let sql = format!(
            "select count(octet_length(body)), array_agg(g) = array(select generate_series(1, 200))
             from ({source} offset 0) s (g, body)"
        );
        assert_eq!(rows(&client, &sql).await, ["200|t"]);
    }
}

#[tokio::test]
async fn joins_return_more_large_values_than_fit_in_memory() {
    let definitions = "
        create table wide (id int primary key, k int, body text); create index on wide (k);
        create table narrow (id int primary key); insert into narrow select generate_series(1, 201)";
    let (_server, client) =
        start(&["--max-statement-memory=48MiB", "--query-memory=4MiB"], definitions).await;
    for from in (1..200).step_by(20) {
        let values = "g, 1, repeat(repeat('x', 1000), 300)";
        rows(
            &client,
            &format!(
                "insert into wide select {values} from generate_series({from}, {from} + 19) g"
            ),
        )
        .await;
    }
    let by_id = "narrow n left join wide w on w.id = n.id";
    let by_key = "narrow n left join wide w on k = n.id";
    for (method, join, expected) in [
        ("nestloop", by_id, "201|200"),
        ("nestloop", by_key, "400|200"),
        ("nestloop", "wide w left join narrow n on n.id = k", "200|200"),
        ("nestloop", "wide w left join narrow n on n.id + k < 3", "200|200"),
        ("hashjoin", "wide w left join narrow n on n.id = k", "200|200"),
        ("mergejoin", by_id, "201|200"),
        ("mergejoin", "narrow n full join wide w on k = n.id and w.id > 9", "400|191"),
    ] {
        let sql = format!(
            "set enable_nestloop = off; set enable_hashjoin = off; set enable_mergejoin = off; set enable_{method} = on;
             select count(*), count(octet_length(body) + n.id) from {join}");
        assert_eq!(rows(&client, &sql).await, [expected], "{sql}");
    }
}

#[tokio::test]
async fn rewrite_computes_only_new_generated_columns() {
    let (_server, client) = start(&[], "").await;
    let function = "create or replace function f(int) returns int immutable language sql";
    for count in [3, 1_100] {
        for sql in [
            &format!(
                "{function} as 'select $1'; drop table if exists t;
                 create table t (n int, x int, g int generated always as (f(n)) stored);
                 insert into t select generate_series(1, {count}); {function} as 'select $1 - $1'"
            ),
            "alter table t alter x type bigint",
            "alter table t add primary key (n)",
            "alter table t alter g type bigint",
            "alter table t add h int generated always as (f(n) - n) stored",
            "update t set n = 0 where n = 1",
        ] {
            rows(&client, sql).await;
        }
        assert_eq!(
            rows(&client, "select count(*) from t where g = n and h = -n").await,
            [count.to_string()]
        );
    }
}
