//! Round trips and bytes follow the size of the result, and not that of the table.

use std::time::{Duration, Instant};

use tests::connect::{connect, failure, rows};
use tests::server::http_get;
use tests::{Options, Server, forming};
use tokio_postgres::Client;

use super::{Cluster, run, streams};

/// The keys are 1,024 apart, so that even a few rows lie in many slots.
const TABLES: &str = "
    create table t (id int primary key, k int, g int, n int, u text unique, price numeric, pad text);
    create table c (id int primary key, t int references t on delete cascade);
    create table d (id int primary key, t int references t deferrable initially deferred);
    create index on t (k); create index on c (t); create index on d (t);
    create table s (id serial primary key, token uuid unique default gen_random_uuid(), email text,
                    nick text unique deferrable, code text generated always as (upper(email)) stored unique,
                    body text);
    create unique index on s (lower(email)) where body is null;
    insert into s (id, email, nick) select -i, 'e' || i, 'n' || i from generate_series(1, 60) i;
    insert into s (id, email, body) select i * -1024, 'b' || i, repeat('x', 9000) from generate_series(1, 30) i;
    create table p (id int primary key) partition by hash (id);
    create table p0 partition of p for values with (modulus 2, remainder 0);
    create table p1 partition of p for values with (modulus 2, remainder 1);
    create table e (id int primary key, c int references c on delete cascade, p int references p);
    create index on e (c);
    create table booking (id int primary key, room int, during int4range, later int4range,
        exclude using gist (room with =, during with &&), exclude using gist (later with &&) deferrable);
    insert into booking select i * 1024, i % 3, int4range(i * 10, i * 10 + 5), int4range(i * 10, i * 10 + 5)
    from generate_series(1, 60) i;
    create table stamped (id serial primary key, email text unique, at int);
    create function stamp() returns trigger language plpgsql
        as $$ begin new.at = currval('stamped_id_seq'); return new; end $$;
    create trigger stamp before insert on stamped for each row execute function stamp();
    create table tagged (id int primary key, tags int[], a int, b int);
    create index on tagged using gin (tags); create index on tagged (a); create index on tagged (b);
    insert into tagged select i * 1024, array[i, i / 2], i, -i from generate_series(1, 300) i";

/// Each statement with the most round trips and kilobytes that it may take. Sending the rows of the
/// larger table would take 1,400 kB.
const STATEMENTS: &[(&str, u32, u32)] = &[
    // These come first, because a size is measured again after many deletions, even rolled back ones.
    ("select pg_relation_size('t'), tuple_count from pgstattuple('t')", 1, 1),
    ("select * from pg_class", 0, 0),
    ("select pg_total_relation_size('t'), pg_indexes_size('c')", 0, 0),
    ("select pg_database_size(current_database())", 40, 8),
    ("select * from t where id = 7168", 1, 1),
    ("select * from t where id = any (array(select generate_series(1, 40) * 1024))", 1, 15),
    ("select * from t where k = any (array(select generate_series(1, 20)))", 3, 15),
    ("select * from t where k between 10 and 30", 2, 15),
    ("select t.n, c.id from t left join c on c.t = t.id where t.id <= 20480", 3, 10),
    ("select n from t where id <= 20480 and exists (select from c where c.t = t.id)", 3, 10),
    ("insert into c select -i, i * 1024 from generate_series(1, 100) i", 3, 35),
    (
        "insert into d select i, i * 1024 from generate_series(1, 100) i; set constraints all immediate",
        3,
        35,
    ),
    ("insert into t (id, u) select -i, 'x' || i from generate_series(1, 100) i", 1, 1),
    (
        "insert into t (id) select i * 1024 from generate_series(1, 100) i on conflict (id) do update set n = 1",
        1,
        35,
    ),
    ("update t set u = u || 'x' where id <= 51200", 2, 20),
    ("delete from t where id <= 51200", 7, 25),
    ("insert into s (email, nick) select 'x' || i, 'y' || i from generate_series(1, 100) i", 2, 2),
    ("update s set email = email || 'x', nick = nick || 'x' where id between -60 and -1", 4, 15),
    (
        "insert into s (email) select 'B' || i from generate_series(1, 30) i on conflict (code) do update set nick = null",
        5,
        300,
    ),
    (
        "merge into s using generate_series(41, 140) i on id = -i when matched then update set email = 'm' || i
         when not matched then insert (email) values ('m' || i)",
        4,
        20,
    ),
    (
        "merge into s using generate_series(1, 30) i on id = i * -1024
         when matched and i < 10 then delete when matched then update set email = 'm' || i",
        5,
        25,
    ),
    (
        "insert into p select generate_series(1, 100); insert into e select i, null, i from generate_series(1, 100) i",
        4,
        2,
    ),
    (
        "insert into booking select -i, i % 3, int4range(i * 10 + 5, i * 10 + 8), int4range(i * 10 + 5, i * 10 + 8)
         from generate_series(1, 50) i",
        5,
        70,
    ),
    ("update booking set during = int4range(lower(during) + 1, upper(during))", 4, 60),
    ("insert into stamped (email) select 'e' || i from generate_series(1, 200) i", 6, 2),
    ("select (select sum(a) from tagged where tags && array[k, -k]) from t where id <= 51200", 3, 25),
    ("select (select sum(id) from tagged where a = k or b = -n) from t where id <= 51200", 3, 15),
    ("select id from tagged where tags && array[1, 2, 3, 4, 5, 6, 7, 8]", 2, 3),
    ("select sum(n) from t where k between 10 and 60", 2, 10),
    ("select id from t order by id limit 50 for update skip locked", 3, 25),
    ("select (select count(*) from c where c.t = t.id) from t where id <= 51200", 2, 10),
    ("select sum((select b.n from t b where b.u = 'u' || t.k)) from t where id <= 51200", 5, 15),
    ("select id from t where id <= 51200 and (n = 7 or exists (select from c where c.t = t.id and c.id > t.n))", 4, 15),
    (
        "select * from t, lateral (select array_agg((select b.n from t b where b.id = c.id * 1024)) from c where c.t = t.id) x,
             lateral (select id from t b where b.k > t.k order by k limit 2) y where t.id <= 51200",
        7,
        70,
    ),
    ("select id from t where u like '%u123' or n + 1 = 0", 1, 1),
    ("select * from t limit 10", 1, 10),
    ("select * from t where n % 7 = 3 limit 10", 1, 10),
    ("select * from t order by id desc limit 10", 1, 10),
    ("select * from t order by price desc, id limit 10", 1, 11),
    ("select count(*) from t", 1, 1),
    ("select count(*), sum(n), avg(price), min(price), max(g) from t where n <> 5", 1, 1),
    ("select g, count(*), sum(n * price), min(price) from t group by g", 1, 3),
    ("select distinct g from t", 1, 1),
    ("select count(distinct g) from t", 1, 1),
    ("select k / 100000, count(*) from t group by 1 order by 1", 1, 1),
    ("update t set n = -1 where id = 1024; select g, sum(n) from t group by g", 2, 2),
];

async fn load(client: &Client, first: u32, last: u32) {
    let sql = format!(
        "insert into t select i * 1024, i / 2, i % 5, i % 1000, 'u' || i, i * 7919 % 10007 / 4.0, repeat('x', 200)
         from generate_series({first}, {last}) i;
         insert into c select i, (i / 2 + 1) * 1024 from generate_series({first}, {last}) i"
    );
    run(client, &sql).await;
    run(client, "analyze").await;
}

/// A node uses the statistics of another node's ANALYZE only after some seconds.
async fn wait_for_statistics(node: &Server, analyzer: &Client, count: u32) {
    let sql = "select relname, analyze_count from pg_stat_user_tables order by 1";
    let (client, expected) = (connect(node).await, rows(analyzer, sql).await);
    let has_all = || async { (rows(&client, sql).await == expected).then_some(()) };
    let seen = tests::wait::poll_async(Duration::from_secs(60), has_all).await;
    assert!(seen.is_some(), "{:?} instead of {expected:?}", rows(&client, sql).await);
    let counted = "select reltuples from pg_class where relname in ('c', 't')";
    assert_eq!(rows(&client, counted).await, [count.to_string(), count.to_string()]);
}

/// The round trips of `node`, the kilobytes that they have brought, and its hedged reads.
fn counts(node: &Server) -> [f64; 3] {
    let (_, text) = http_get(node.http_address(), "/metrics").expect("the node answers");
    let [trips, bytes, hedges] = ["round_trips", "received_bytes", "hedged_reads"].map(|name| {
        let name = format!("quorate_replica_{name}_total ");
        let value = text.lines().find_map(|line| line.strip_prefix(&name));
        value.map_or(0.0, |value| value.parse::<f64>().expect("a number"))
    });
    assert!(trips == 0.0 || bytes > 0.0, "{text}");
    [trips, bytes / 1e3, hedges]
}

/// Returns what exceeds the limits on `node`.
async fn excesses(node: &Server, statements: &[(&str, u32, u32)]) -> Vec<String> {
    let client = connect(node).await;
    // Without these, the planner joins the small tables by reading them whole.
    run(
        &client,
        "set enable_hashjoin = off; set enable_mergejoin = off; set random_page_cost = 0.1",
    )
    .await;
    let (mut found, mut after) = (Vec::new(), counts(node));
    for &(sql, trips_max, kilobytes_max) in statements {
        // Background jobs read too, and a slow holder ends pages early or is replaced. A statement
        // passes if one attempt stays within the limits, for each period that a page may take.
        let mut attempts = Vec::new();
        while attempts.len() < 5 {
            let (before, begun) = (after, Instant::now());
            run(&client, &format!("begin; {sql}; rollback")).await;
            let pages = 1.0 + (begun.elapsed().as_secs_f64() * 4.0).floor();
            after = counts(node);
            let [trips, kilobytes, hedges] = [0, 1, 2].map(|at| after[at] - before[at]);
            if trips < f64::from(trips_max) + pages + hedges
                && kilobytes <= f64::from(kilobytes_max) * (pages + hedges)
            {
                attempts.clear();
                break;
            }
            attempts.push(format!("{trips} round trips, {kilobytes:.1} kB"));
        }
        found.extend((!attempts.is_empty()).then(|| format!("{sql}: {attempts:?}")));
    }
    found
}

#[tokio::test]
async fn round_trips_and_bytes_do_not_grow_with_the_table() {
    let cluster = Cluster::start(&Options::default());
    let client = connect(cluster.full()).await;
    run(&client, &format!("create extension pgstattuple; create extension btree_gist; {TABLES}"))
        .await;
    for (first, last) in [(1, 500), (501, 5_000)] {
        load(&client, first, last).await;
        for node in cluster.remote() {
            wait_for_statistics(node, &client, last).await;
            let found = excesses(node, STATEMENTS).await;
            assert!(found.is_empty(), "with {last} rows:\n{}", found.join("\n"));
        }
    }
    assert_eq!(cluster.total("quorate_replica_declined_programs_total"), 0.0);
    streams::assert_followers_get_their_part_from_their_zone(&cluster).await;
    for node in cluster.remote() {
        let client = connect(node).await;
        // The rows that holders have filtered or aggregated still count.
        let plan =
            rows(&client, "explain analyze select sum(n) from t where g = 1").await.join("\n");
        assert!(plan.contains("rows=1000 loops=1"), "{plan}");
        assert!(plan.contains("Rows Removed by Filter: 4000"), "{plan}");
        let counted = "select tuple_count, tuple_len from pgstattuple('t')";
        assert_eq!(
            rows(&client, counted).await,
            rows(&connect(cluster.full()).await, counted).await
        );
        // A size from the statistics is close to the one from the first entries.
        for relation in ["t", "t_k_idx", "t_u_key", "c", "booking"] {
            let sql = format!("select pg_relation_size('{relation}')");
            let sizes =
                [rows(&client, &sql).await, rows(&connect(cluster.full()).await, &sql).await];
            let [here, full] = sizes.map(|size| size[0].parse::<f64>().expect("a number"));
            assert!((0.6..1.6).contains(&(here / full)), "{relation}: {here} and {full}");
        }
        let pages = "select relpages * 8192.0 / pg_relation_size(oid) between 1 and 1.1
                     from pg_class where relname = 't'";
        assert_eq!(rows(&client, pages).await, ["t"]);
        run(&client, "begin; delete from c where id <= 10; analyze c").await;
        let analyzed =
            rows(&client, "select reltuples from pg_class where oid = 'c'::regclass").await;
        assert_eq!(analyzed, ["4990"]);
        run(&client, "rollback").await;
        // No row passes, and all of them would take minutes.
        let slow = "select id from t where md5(repeat(pad, 20000 + g)) = ''";
        assert_eq!(
            failure(&client, &format!("set statement_timeout = 100; {slow}")).await,
            "57014"
        );
    }
}

#[tokio::test]
async fn holder_sends_rows_with_their_entries_and_only_the_needed_columns() {
    let holder = Server::start(forming::stall_tolerant(Options::adjudicators(1)));
    let gateway =
        |isolation| Options::default().with(&["--role=gateway", "--qp-isolation", isolation]);
    let gateways = forming::join(&holder, vec![gateway("thread"), gateway("process")]);
    let client = connect(&holder).await;
    let tables = "
        create table t (id int primary key, k int, u int unique, pad text, n int);
        create index on t (k);
        insert into t select i, i / 4, -i, repeat('x', 5000), i from generate_series(1, 100) i;
        create table s (id serial primary key, n int check (n > 1), body text);
        analyze";
    run(&client, tables).await;
    let statements = [
        ("select n from t where id = 7", 1, 1),
        ("select n from t where u = -7", 1, 1),
        ("select sum(n) from t where k between 3 and 9", 1, 3),
        ("select * from t where k = 3", 1, 21),
        ("select * from t order by k limit 2", 1, 11),
        ("select sum(n) from generate_series(3, 9) i left join t on k = i", 1, 3),
        ("select (select sum(n) from t where k = i) from generate_series(3, 5) i", 1, 62),
    ];
    for node in &gateways {
        let found = excesses(node, &statements).await;
        assert!(found.is_empty(), "{}", found.join("\n"));
        // The transaction's own version of a row replaces the one that came with its entry.
        let client = connect(node).await;
        run(&client, "set random_page_cost = 0.1; begin; update t set n = 0 where id = 13").await;
        assert_eq!(rows(&client, "select n from t where k = 3").await, ["12", "0", "14", "15"]);
        run(&client, "rollback; select setval('s_id_seq', 1, false)").await;
        // MERGE computes 4 MiB of rows ahead, which shows in the keys that a failed one has used.
        let merge = "merge into s using generate_series(1, 40) i on false
                     when not matched then insert (n, body) values (i, repeat('x', 1 << 20))";
        assert_eq!(failure(&client, merge).await, "23514");
        assert_eq!(rows(&client, "select currval('s_id_seq')").await, ["4"]);
    }
}
