//! Tests the work that scans and expressions avoid, and that avoiding it changes no answer.

use tests::connect::{connect, rows};
use tests::{Options, Server};
use tokio_postgres::Client;

use crate::cases::check_cases;

async fn start(definitions: &str) -> (Server, Client) {
    let server = Server::start(Options::default().with(&["--qp-isolation", "thread"]));
    let client = connect(&server).await;
    client.batch_execute(definitions).await.expect("defined");
    client.batch_execute("analyze").await.expect("analyzed");
    (server, client)
}

/// Checks the answer of a query, and returns the number of rows and index entries that it reads.
async fn rows_read(client: &Client, sql: &'static str, answer: &'static str) -> u64 {
    check_cases(client, &[(sql, answer)]).await;
    let plan = rows(client, &format!("explain analyze {sql}")).await;
    let total = plan.iter().find_map(|line| line.strip_prefix("Total Rows Read: "));
    total.map_or(0, |total| total.parse().expect("a count"))
}

async fn check_rows_read(client: &Client, cases: &[(&'static str, &'static str, u64)]) {
    for (sql, answer, most) in cases {
        let read = rows_read(client, sql, answer).await;
        assert!(read <= *most, "{sql} reads {read} rows");
    }
}

#[tokio::test]
async fn invariant_is_evaluated_once_when_needed_and_again_after_a_setting_changes() {
    let (_server, client) = start(
        "create table t (id int primary key, note text);
         insert into t select n from generate_series(1, 600) n;
         create sequence calls;
         create function counted() returns int language plpgsql stable as
             $$ begin perform nextval('calls'); return 3; end $$;
         create function remember() returns trigger language plpgsql as
             $$ begin perform set_config('app.last', new.id::text, false); return new; end $$;
         create trigger remember before update on t for each row execute function remember();
         set app.last = 0; set app.word = 'x'",
    )
    .await;
    check_cases(&client, &[
        ("select count(*) from t where id + 0 < counted()", "2"),
        ("select currval('calls')", "1"),
        ("select sum(counted()) from t", "1800"),
        ("select currval('calls')", "601"),
        ("select sum(case when id < 0 then current_setting('app.word')::int end) from t", ""),
        ("select count(*) from t where note is not null and note > current_setting('app.no')", "0"),
        ("select sum(case when id > 9 then current_setting('app.word')::int end) from t", "ERROR 22P02"),
        (
            "select current_setting('app.last')::int + 10, set_config('app.last', id::text, false)
             from t where id < 4",
            "10|1 ; 11|2 ; 12|3",
        ),
        ("update t set note = current_setting('app.last') || '!' where id < 4", ""),
        ("select note from t where id < 4 order by id", "3! ; 1! ; 2!"),
        (
            "prepare among (int) as select count(*) from t
             where id + 0 not in ($1, $1 + 1, $1 + 2, 4, 5, 6, 7, 8, 9, nullif($1, 500))",
            "",
        ),
        ("execute among (100)", "591"),
        ("execute among (500)", "0"),
        ("set plan_cache_mode = force_generic_plan; execute among (4)", "594"),
        ("execute among (100)", "591"),
        ("execute among (500)", "0"),
    ])
    .await;
}

#[tokio::test]
async fn moving_aggregates_equal_those_of_each_frame() {
    let (_server, client) = start(
        "create table t as
         select id, id * interval '1 day 7 s' as took, (id % 7)::money as price,
             case id when 20 then 'NaN' when 40 then 'Infinity' when 42 then '-Infinity'
                 else round(nullif(id % 13, 0) / 7.0, id * id % 11 / 3) end as amount
         from generate_series(1, 90) id",
    )
    .await;
    let calls = [
        "sum(amount)",
        "avg(amount)",
        "stddev(amount)",
        "var_pop(amount)",
        "variance(id)",
        "sum(took)",
        "avg(took)",
        "sum(price)",
    ];
    for call in calls {
        let sql = format!(
            "select id from (select id, {call} over (order by id rows 3 preceding) as moving from t) w
             where moving::text is distinct from
                 (select {call}::text from t where t.id between w.id - 3 and w.id)"
        );
        assert_eq!(rows(&client, &sql).await, [""; 0], "{call}");
    }
}

#[tokio::test]
async fn partitions_are_pruned_by_values_of_another_time_type() {
    let (_server, client) = start(
        "create table log (at timestamp) partition by range (at);
         create table log_1 partition of log for values from ('2020-01-01') to ('2020-02-01');
         create table log_2 partition of log for values from ('2020-02-01') to ('2020-03-01');
         create table days (day date) partition by range (day);
         create table days_1 partition of days for values from ('2020-01-01') to ('2020-02-01');
         create table days_2 partition of days for values from ('2020-02-01') to ('2020-03-01');
         insert into log select timestamp '2020-01-01' + n * interval '1 day' from generate_series(0, 59) n;
         insert into days select at from log;
         set timezone = 'Asia/Tokyo'",
    )
    .await;
    check_rows_read(
        &client,
        &[
            ("select count(*) from log where at >= now() - interval '1 day'", "0", 0),
            ("select count(*) from log where at >= timestamptz '2020-01-31 15:00Z'", "29", 29),
            ("select count(*) from log where timestamptz '2020-01-31 14:59Z' > at", "31", 31),
            ("select count(*) from log where at = timestamptz '2020-01-31 15:00Z'", "1", 29),
            ("select count(*) from log where not at < timestamptz '2020-01-30 15:00Z'", "30", 60),
            ("select count(*) from days where day >= current_date - interval '1 day'", "0", 0),
            ("select count(*) from days where day < timestamp '2020-02-01 00:01'", "32", 60),
            ("select count(*) from days where day <= timestamptz '2020-01-31 14:59Z'", "31", 31),
        ],
    )
    .await;
}

#[tokio::test]
async fn index_is_searched_for_prefixes_and_subnets() {
    let (_server, client) = start(
        "create domain word as text; create domain code as char(8);
         create table t (id int primary key, padded char(8), word word, code code, address inet);
         insert into t select n, 'k' || n, 'k' || n, 'k' || n, inet '10.0.0.0' + n * 16
             from generate_series(1, 2000) n;
         insert into t (id, address) values (-1, '10.0.1.0/24'), (-2, '10.0.1.7/23'), (-3, '::1');
         create index on t (padded); create index on t (word); create index on t (code);
         create index on t (address); set enable_seqscan = off",
    )
    .await;
    check_rows_read(
        &client,
        &[
            ("select count(*) from t where padded like 'k123%'", "11", 22),
            ("select count(*) from t where padded like 'k123 %'", "1", 22),
            ("select count(*) from t where padded like 'k123'", "0", 22),
            ("select count(*) from t where padded::text like 'k123'", "1", 22),
            ("select count(*) from t where code like 'k123 %'", "1", 22),
            ("select count(*) from t where word like 'k123%'", "11", 22),
            ("select count(*) from t where word ~ '^(k123)$'", "1", 22),
            ("select count(*) from t where word ~ '^k123(4)?$'", "2", 22),
            ("select count(*) from t where word similar to 'k123_'", "10", 22),
            ("select count(*) from t where address << '10.0.1.0/24'", "16", 34),
            ("select count(*) from t where cidr '10.0.1.0/24' >>= address", "17", 34),
        ],
    )
    .await;
}

#[tokio::test]
async fn trigram_index_serves_regular_expressions_and_word_similarity() {
    let (_server, client) = start(
        r"create extension pg_trgm;
         create table t as select n as id, 'item ' || n as title from generate_series(1, 1000) n;
         insert into t values (-1, 'Red Wheelbarrow'), (-2, 'wheel'), (-3, E'a barrow\nof wheels'), (-4, '');
         create index on t using gin (title gin_trgm_ops); set enable_seqscan = off",
    )
    .await;
    check_rows_read(
        &client,
        &[
            ("select count(*) from t where title ~* 'WHEEL'", "3", 20),
            ("select count(*) from t where title ~ '^wheel$'", "1", 20),
            ("select count(*) from t where title ~ 'whe+l(barrow|s)?$'", "2", 1004),
            ("select count(*) from t where title ~ '(?n)barrow$'", "2", 20),
            ("select count(*) from t where title ~ '(Red|of) .heel'", "2", 30),
            ("select count(*) from t where 'wheel' <% title", "3", 30),
            ("select count(*) from t where 'wheels' <<% title", "2", 30),
            ("select count(*) from t where title % 'wheels'", "2", 30),
        ],
    )
    .await;
    check_cases(
        &client,
        &[
            ("set pg_trgm.word_similarity_threshold = 0", ""),
            ("select count(*) from t where 'wheel' <% title", "1004"),
            ("set pg_trgm.word_similarity_threshold = 1", ""),
            ("select id from t where 'wheel' <% title", "-2"),
            ("select count(*) from t where title ~ 'wheel('", "ERROR 2201B"),
        ],
    )
    .await;
}

#[tokio::test]
async fn several_in_lists_do_not_multiply() {
    let (_server, client) = start(
        "create table t (a int, b text, c int, primary key (a, b, c));
         insert into t select n % 10, n % 200, n from generate_series(1, 1000) n;
         set enable_seqscan = off",
    )
    .await;
    let list = |step: usize| (0..3000).step_by(step).map(|n| format!("'{n}'")).collect::<Vec<_>>();
    let (a, b, c) = (list(2).join(","), list(3).join(","), list(1).join(","));
    let query = |key: &str| {
        format!("select count(*), sum(c) from t where {key} in ({a}) and b in ({b}) and c in ({c})")
    };
    assert_eq!(rows(&client, &query("a")).await, rows(&client, &query("a + 0")).await);
    assert_ne!(rows(&client, &query("a")).await, ["0|"]);
}

#[tokio::test]
async fn long_arrays_of_any_type_are_searched_as_short_ones_are() {
    let (_server, client) = start("create extension citext").await;
    let values = [
        ("char(4)", "n::text"),
        ("citext", "chr(65 + n % 26 + n / 26 * 32)"),
        ("float8", "case n when 0 then '-0' when 2 then 'NaN' else n / 3.0::float8 end"),
        ("inet", "inet '10.0.0.0' + n"),
        (
            "interval",
            "case when n < 20 then n * interval '1 day' else (n - 20) * interval '24 h' end",
        ),
    ];
    for (ty, value) in values {
        let sql = format!(
            "with t as materialized (select n, ({value})::{ty} as v from generate_series(0, 39) n)
             select n from t
             where (v = any (array(select v from t where n < 12)),
                    v <> all (array(select v from t where n < 12)))
                 <> (select bool_or(t.v = o.v), bool_and(t.v <> o.v) from t o where o.n < 12)"
        );
        assert_eq!(rows(&client, &sql).await, [""; 0], "{ty}");
    }
}

#[tokio::test]
async fn offset_fetches_no_skipped_row() {
    let (_server, client) = start(
        "create table t (id int primary key, rank int, note text);
         insert into t select n, 2000 - n, 'n' || n from generate_series(1, 2000) n;
         create index on t (rank);
         set enable_sort = off",
    )
    .await;
    check_rows_read(&client, &[
        ("select note from t order by rank limit 2 offset 1500", "n500 ; n499", 1504),
        ("select note from t order by rank offset 1999", "n1", 2001),
        ("select note from t order by rank offset 2000", "", 2000),
        ("select id from t where note like '%7' order by rank limit 2 offset 100", "997 ; 987", 4000),
        ("select id from t where note like '%7' order by id limit 2 offset 100", "1007 ; 1017", 2000),
        ("select id from t where id in (1, 3, 5, 7) order by id limit 2 offset 1", "3 ; 5", 4),
        (
            "select (select note from t order by rank offset n limit 1) from generate_series(0, 2) n",
            "n2000 ; n1999 ; n1998",
            20,
        ),
    ])
    .await;
    check_cases(
        &client,
        &[
            ("begin; delete from t where id > 1990; insert into t values (0, -1, 'new')", ""),
            ("select note from t order by rank limit 2 offset 1", "n1990 ; n1989"),
        ],
    )
    .await;
}

const ORDERS: &str = "
    create table offer (part int, seller int, price int, primary key (part, seller));
    create table item (id int primary key, part int, seller int, note text);
    insert into offer select n / 2, n % 100, n from generate_series(0, 999) n;
    insert into item select n, n % 1000 / 2, n % 100, repeat('x', 1000) from generate_series(1, 4000) n";

#[tokio::test]
async fn join_on_a_composite_key_is_estimated_with_one_match_for_each_row() {
    let (_server, client) = start(ORDERS).await;
    let plan = rows(&client, "explain select * from offer join item using (part, seller)").await;
    assert!(plan[0].contains(" rows=4000 "), "{plan:#?}");
}

#[tokio::test]
async fn lookups_cost_more_in_a_table_that_exceeds_the_cache() {
    let join = "explain select note from offer join item on id = price where price < 300";
    for (cache, method) in [("64MiB", "Nested Loop"), ("1MiB", "Hash Join")] {
        let options = ["--qp-isolation", "thread", "--cache", cache];
        let server = Server::start(Options::default().with(&options));
        let client = connect(&server).await;
        client.batch_execute(ORDERS).await.expect("defined");
        client.batch_execute("analyze").await.expect("analyzed");
        let plan = rows(&client, join).await;
        assert!(plan[0].starts_with(method), "{plan:#?}");
    }
}

#[tokio::test]
async fn hash_join_with_an_empty_side_does_not_read_the_other_side() {
    let (_server, client) = start(ORDERS).await;
    client.batch_execute("set enable_nestloop = off").await.expect("set");
    check_rows_read(
        &client,
        &[
            ("select count(*) from offer join item on id = price where price + 0 < 0", "0", 1000),
            (
                "select count(note) from offer left join item on id = price where price + 0 < 0",
                "0",
                1000,
            ),
            (
                "select count(note) from offer left join item on id = price where price + 0 = 7",
                "1",
                5000,
            ),
        ],
    )
    .await;
}

#[tokio::test]
async fn equal_index_entries_are_read_in_primary_key_order() {
    let (_server, client) = start(
        "create table t (id int primary key, k int, down int, code int unique, hashed int);
         insert into t select n, n / 200, n / 200, null, n / 200 from generate_series(1, 999) n;
         create index on t (k);
         create index on t (down desc);
         create index on t using hash (hashed);
         create table pair (a int, b int, k int, primary key (a, b));
         insert into pair select n % 2, n, n / 200 from generate_series(1, 999) n;
         create index on pair (a, k)",
    )
    .await;
    check_rows_read(
        &client,
        &[
            ("select id from t where k = 2 order by id desc limit 2", "599 ; 598", 4),
            ("select max(id) from t where k = 2", "599", 2),
            ("select id from t order by k desc, id desc limit 2", "999 ; 998", 4),
            ("select id from t order by down desc, id limit 2", "800 ; 801", 4),
            ("select id from t order by code desc, id desc limit 2", "999 ; 998", 4),
            ("select b from pair where a = 1 and k = 2 order by b limit 2", "401 ; 403", 4),
        ],
    )
    .await;
    check_cases(
        &client,
        &[
            ("select id from t order by down, id limit 2", "1 ; 2"),
            ("select id from t where down in (1, 2) order by id limit 2", "200 ; 201"),
            ("select id from t where down between 1 and 2 order by id limit 2", "200 ; 201"),
            ("select id from t order by hashed desc, id limit 2", "800 ; 801"),
            ("select b from pair where k = 2 order by b limit 2", "400 ; 401"),
        ],
    )
    .await;
}

#[tokio::test]
async fn keyset_page_does_not_read_the_equal_index_entries_before_it() {
    let (_server, client) = start(
        "create table t (id int primary key, k int);
         insert into t select n, n % 4 from generate_series(1, 4000) n;
         create index on t (k); analyze t",
    )
    .await;
    check_rows_read(
        &client,
        &[
            ("select id from t where k = 1 and id > 2000 order by id limit 2", "2001 ; 2005", 100),
            ("select max(id) from t where k = 1 and id < 2000", "1997", 100),
        ],
    )
    .await;
}

#[tokio::test]
async fn equal_values_that_are_written_differently_are_in_primary_key_order() {
    let (_server, client) = start(
        "create extension citext;
         create collation anycase (provider = icu, locale = 'und-u-ks-level2', deterministic = false);
         set enable_sort = off",
    )
    .await;
    for (ty, one, other) in [
        ("numeric", "1.0", "1.00"),
        ("numeric[]", "{1.0}", "{1}"),
        ("numrange", "[1.0,2)", "[1,2)"),
        ("float8", "0", "-0"),
        ("interval", "1 day", "24 hours"),
        ("jsonb", "[1.0]", "[1]"),
        ("bpchar", "a", "a "),
        ("citext", "a", "A"),
        ("text collate anycase", "a", "A"),
    ] {
        let setup = format!(
            "drop table if exists t; create table t (id int primary key, v {ty}); create index on t (v);
             insert into t values (1, '{one}'), (2, '{other}'), (3, '{one}')"
        );
        client.batch_execute(&setup).await.expect(ty);
        assert_eq!(rows(&client, "select id from t order by v, id").await, ["1", "2", "3"], "{ty}");
    }
}
