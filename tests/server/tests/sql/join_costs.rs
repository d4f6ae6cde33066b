//! Tests that subqueries and joins read each table a bounded number of times, whatever the number of
//! outer rows. The expected results are those of PostgreSQL 16.

use tests::connect::{connect, rows};
use tests::{Options, Server};
use tokio_postgres::Client;

use crate::cases::check_cases;

#[rustfmt::skip]
const SETUP: &[&str] = &[
    "create table c (id bigint primary key, old_id int, region int, n numeric, code char(4), txt text)",
    "insert into c select g, nullif(g, 7), g % 5, case g % 2 when 0 then 1.0 else 1.00 end, g % 50, case when g % 3 > 0 then g::text else 'x' end from generate_series(1, 200) g",
    "create table o (id bigint primary key, cust bigint, qty int, code char(6), txt text)",
    "insert into o select g, nullif(g % 300 + 51, 60), g % 9, g % 70, case when g % 300 < 150 then g::text else 'x' end from generate_series(1, 600) g",
    "create table item (id int primary key, o bigint, cust bigint, at int)",
    "insert into item select g, g % 500, nullif(g % 150, 0), g from generate_series(1, 600) g",
    "create index on item (at)",
    "create table latest as select * from o",
    "create index on latest (cust, id)",
    "create sequence calls",
    "analyze",
];

/// A query, its result, and the most rows that it may read.
#[rustfmt::skip]
const QUERIES: &[(&str, &str, Option<u64>)] = &[
    // Subqueries in join keys.
    ("select sum(o.qty) from c join o on o.id = (select max(id) from latest x where x.cust = c.id)", "609", Some(1_500)),
    ("select count(*), sum(o.qty) from c left join o on o.id + 0 = (select max(id) from latest x where x.cust = c.id)", "200|609", Some(1_500)),
    ("select count(*) from c join (select * from o where qty < 0) e on e.id + 0 = (select id from latest x where x.cust = c.id)", "0", Some(1_500)),
    ("select count(*) from (select * from c where region < 0) e join o on e.id + 0 = (select id from latest x where x.cust = o.cust)", "0", Some(1_500)),
    // IN across the types of one family.
    ("select count(*) from c where old_id not in (select cust from o where cust is not null)", "50", Some(800)),
    ("select count(*) from c where old_id not in (select cust from o)", "0", Some(800)),
    // Correlated subqueries without an index.
    ("select count(*) from c where region = 1 or exists (select from o where cust = c.old_id and qty = 3)", "66", Some(6_000)),
    ("select count(*) from c where exists (select from (select cust, sum(qty) s from o group by cust) v where v.cust = c.id and s > 8)", "68", Some(6_000)),
    ("select count(*) from c where not exists (select from (select distinct cust, qty from o) v where v.cust = c.id)", "51", Some(6_000)),
    ("select count(*) from c where exists (select from (select cust from o union all select qty from o) v where v.cust = c.id)", "157", Some(12_000)),
    ("select count(*) from c where region = 1 or exists (select from (select sum(qty) s from o group by code) v where v.s = c.id)", "47", Some(800)),
    ("with w as materialized (select cust from o) select count(*) from c where region = 1 or exists (select from w where cust = c.id)", "159", Some(800)),
    ("select count(*) from c where region = 1 or exists (select from o join item i on i.o = o.id where o.cust = c.id)", "159", Some(7_000)),
    ("select sum((select id from o where o.code = c.code order by qty, id limit 1)) from c", "58940", Some(6_000)),
    ("select sum((select txt::int from o where cust = c.id order by id limit 1)) from c", "11466", Some(6_000)),
    ("select count(*) from c where region = 9 or exists (select from o where qty > c.id + 9 and cust = 100 / (c.id - 90))", "0", Some(7_000)),
    ("select (select id from o where cust = c.id) from c", "ERROR 21000", None),
    ("with recursive r (id) as (select 1::bigint union all select o.id from r join o on o.id - 1 = r.id) select count(*) from r", "600", Some(600)),
    // LATERAL.
    ("select sum(v) from c, lateral (select qty * 2 v from o where cust = c.id) s", "2406", Some(800)),
    ("select count(*), sum(v) from c left join lateral (select txt::int v from o where cust = c.id) s on true", "349|67632", Some(800)),
    ("select count(*), sum(v) from c left join lateral (select coalesce(txt::int, 0) + c.id v from o where cust = c.id) s on true", "349|105162", Some(6_000)),
    ("select sum(s.id) from c, lateral (select id from o where cust = c.id order by id desc limit 1) s", "56166", Some(6_000)),
    ("select sum(v) from c join lateral (select cust + 1 k, txt::int + c.id v from o) s on k = c.id", "104460", Some(800)),
    ("select count(*), count(v) from c left join lateral (select c.id v from o where c.id = 3) s on true", "799|600", Some(800)),
    // Repeated outer values. Equal values that differ give different results.
    ("select sum((select sum(at) from item where at <= 60 and at + 0 > c.region)) from c", "365200", Some(2_000)),
    ("select sum(s.v) from c, lateral (select sum(at) v from item where at <= 60 and at + 0 > c.region) s", "365200", Some(2_000)),
    ("select sum(length((select c.n::text || min(at + 0) from item where at <= 60))) from c", "900", Some(2_000)),
    // Subqueries that read only the values of a query further out.
    ("select sum((select count(*) from o where qty = (select id from item where id = c.id))) from c where id < 4", "201", Some(2_500)),
    ("select sum((select count(*) from o where cust in (select at from item where at < c.id * 40))) from c where id < 4", "192", Some(4_000)),
    ("select sum((select count(*) from o where id in (select max(at) from item where at < c.id * 9 group by cust))) from c where id < 4", "51", Some(4_000)),
    ("select count(distinct (select nextval('calls') from o where qty > c.region limit 1)) from c", "200", None),
    ("select sum((select count(*) from o where cust = c.region + 51 and qty < current_setting('app.qty', true)::int)) from (select region, set_config('app.qty', (id % 9)::text, true) from c) c", "172", None),
    // Range joins that search a table, also below a left join.
    ("select count(*) from item i left join c on c.id = i.cust join (values (10), (90)) v (at) on i.at between v.at and v.at + 5", "12", Some(300)),
    ("select count(*) from item i join (values (10, 12), (90, 91)) v (low, high) on i.at between v.low and v.high", "5", Some(300)),
    // A left join that a later join reduces, and one that it does not.
    ("select count(*) from item i left join c on c.id = i.at join o on o.id = c.id where o.id < 3", "2", Some(20)),
    ("select count(*) from item i left join c on c.id = i.at join o on o.id = coalesce(c.id, 1) where o.id < 3", "402", None),
    // A left join that is made after a later inner join, and one that the inner join reads.
    ("select count(*), count(o.id) from item i left join o on o.cust = i.cust join c on c.id = i.at where c.txt = '100'", "2|2", Some(900)),
    ("select count(*), count(o.id), count(x.id) from item i left join o on o.id = i.o - 99 left join latest x on x.cust = o.cust join c on c.id = i.at where c.region = 0", "61|42|42", None),
    ("select count(*) from item i left join o on o.id = i.o - 99 join c on c.id = i.at and c.region = coalesce(o.qty, 0)", "29", None),
    // The first rows of a join in the order of one side, without an index on the other.
    ("select i.id, o.id from item i left join o on o.cust = i.cust + 49 order by i.id, o.id limit 4", "1| ; 2|300 ; 2|600 ; 3|1", Some(900)),
    // Constant conditions, sort keys and DISTINCT lists.
    ("select count(*) from c join o on o.cust = c.id where 1 = 0", "0", Some(0)),
    ("select count(*), count(o.id) from c left join o on false", "200|0", Some(200)),
    ("select count(*) from (select -2 from c, o order by 1 limit 4) s", "4", None),
    ("select distinct 1 from item", "1", Some(100)),
    ("select count(*) from (select distinct 1 from item where id < 0) s", "0", None),
    // LATERAL with outer values in its select list.
    ("select count(*), count(v), sum(v) from c left join lateral (select cust + 1 k, coalesce(qty, 0) + c.id v from o) s on k = c.id", "348|296|38616", Some(800)),
    ("select count(*), count(v) from c left join lateral (select cust k, c.region v from o where c.region > 2) s on k = c.id", "260|120", Some(800)),
    ("select sum(v) from c join lateral (select cust k, n + c.id v from (select cust, count(*) n from o group by cust) g) s on k = c.id", "19063", Some(800)),
    ("select sum(v) from c, lateral (select distinct n + c.id v from (select qty, count(*) n from o group by qty) g) s", "66800", Some(800)),
    ("select count(*), sum(v) from c, lateral (select c.id v from o order by 1 limit 2) s", "400|40200", None),
    ("select count(distinct v) from (select v from c, lateral (select c.id v from o limit 1) s order by v desc limit 3) t where v > 197", "3", None),
    ("select count(*), sum(m) from c left join lateral (select cust, count(*) m from o where qty > c.region group by 1) s on cust = c.id", "200|198", Some(7_000)),
    // ANY and ALL.
    ("select count(*) filter (where old_id < all (select cust from o where cust > 0)), count(*) filter (where (old_id < all (select cust from o)) is null), count(*) filter (where old_id >= any (select cust from o)) from c", "49|50|150", Some(2_000)),
    ("select count(*) filter (where old_id > all (select cust from o where qty < 0)), count(*) filter (where n = all (select n from c)), count(*) filter (where txt <> any (select txt from o where txt = 'x')) from c", "200|200|134", Some(1_600)),
    ("select count(*) filter (where old_id <> all (select cust from o where cust > 0)), count(*) filter (where (old_id <> all (select cust from o)) is null) from c", "50|51", Some(1_400)),
    ("select count(*) from c where old_id > any (select cust from o)", "149", Some(800)),
    ("select count(*) from c where region + 2 < all (select qty from o where qty > c.region + region % 2 * 2)", "80", Some(4_000)),
    ("select sum((select count(*) from o where qty = 1 or cust in (select at from item where at + 0 < c.id * 40))) from c where id < 4", "371", Some(25_000)),
    ("select count(*) from c where 3 in (select qty from o where c.old_id in (select cust from item))", "148", None),
    ("select count(*) from c where id <> all (select case when false then c.region else qty end from o)", "192", Some(800)),
    // Constants of a subquery, and conditions that have one value.
    ("select count(*) from (select 5 k from item where at = 1) s join c on c.id = s.k", "1", Some(10)),
    ("select count(*) from o, c, (select 'y' t from item) s where s.t is null", "0", Some(0)),
    ("select count(*), count(o.id) from o right join c on c.id = o.cust and 1 in (2, 3)", "200|0", Some(200)),
    ("select count(*), count(k) from c left join (select 5 k from o) s on s.k = c.id", "799|600", Some(800)),
    ("select count(*), count(k) from c full join (select 5 k from o) s on s.k = c.id where k is null", "199|0", Some(800)),
    ("select count(*) from (select id from o where not exists (select from c)) s left join item i on i.o = s.id", "0", Some(300)),
    ("select distinct on (1) true from o, item", "t", None),
    ("select at from (select 0 z, at from item order by 1, 2 limit 1) s", "1", Some(100)),
    ("select count(*) from (select k from (select 1 k from c) s group by rollup (k)) g where k is null", "1", None),
    ("select count(*) from o, (select from c where region + 0 < 0) s", "0", Some(500)),
    // A semi-join below a left join, and a subquery above a LIMIT.
    ("select count(*) from c left join item i on i.at = c.id where c.id in (select at from item where at < 3)", "2", Some(30)),
    ("select sum(v) from (select (select sum(at) from item where at <= c.id) v from c order by region, txt, id limit 2 offset 1) s", "11155", Some(600)),
    // Subqueries without rows, and those that return an outer value in every row.
    ("select count(*) from c where id > any (select id from o where qty > null) or exists (select from o, item where false)", "0", Some(0)),
    ("select count(*), count((select 1 from o where false)), count((select count(*) from o where false)) from c where id < all (select id from o where false)", "200|0|200", Some(200)),
    ("select count(*) from c, item where c.id > any (select null::int from o)", "0", None),
    ("select count(*) from c where old_id not in (select c.region from o where qty > 3)", "195", None),
    ("select count(*) filter (where old_id = all (select c.id from o where qty > 8)), count(*) filter (where (old_id = all (select c.id from o)) is null), count(*) filter (where (old_id in (select c.id from o where qty > 8)) is null) from c", "200|1|0", None),
    ("select count(*) from c where region in (select c.id % 7 from o where cust = c.id)", "20", None),
    ("select count(*) from c where id in (select c.txt::int from o where cust = c.id and c.txt <> 'x')", "100", None),
    ("select count(*) from c where (region in (select c.region from o where cust = c.id)) between true and true", "149", None),
    // Sorting, DISTINCT and extremes of a value that is the same in all rows.
    ("select distinct (select max(at) from item) from o, c", "600", Some(300)),
    ("select (select min(at) from item) from o order by 1 limit 2", "1 ; 1", Some(100)),
    ("select max('x'), bool_and(exists (select from c)), min(null::int) from o", "x|t|", Some(100)),
    ("select max(1), count(*) from o", "1|600", None),
    ("select max(1) from o where qty < 0", "", None),
    // Outer joins that cannot change the result, and similar ones that can.
    ("select count(*) from (select cust from o group by 1) g right join c on g.cust = c.id", "200", Some(200)),
    ("select count(*) from c left join lateral (select cust, sum(qty) from o where qty > c.region group by 1) s on s.cust = c.id", "200", Some(200)),
    ("select count(*) from c left join lateral (select qty from o where cust = c.id order by id limit 1) s on true", "200", Some(200)),
    ("select count(*) from c left join lateral (select cust, qty from o where qty >= c.region group by 1, 2) s on s.cust = c.id", "286", None),
    ("select count(*) from c left join lateral (select qty from o where cust = c.id order by cust fetch first row with ties) s on true", "349", None),
    ("select count(*) from c full join item i on i.at = c.id where not (c.txt is null) and coalesce(c.id, 0) < 3", "2", None),
    // Nested loops whose left rows repeat in the columns of the condition.
    ("select count(*), sum(o.id), sum(c.id) from c join o on o.qty > c.region + 3", "39840|11990840|4003960", None),
    ("select count(*), count(o.id) from c left join o on o.qty > nullif(c.region, 2) + 4", "21320|21240", None),
    ("select count(*), sum(length(c.n::text)) from c join o on o.qty > length(c.n::text) + 4", "6600|19800", None),
    ("select count(*), sum(id) from c where exists (select from o where qty > c.region * 3 and qty <> c.region + 5)", "120|12020", None),
    ("select count(*), sum(id) from c where not exists (select from o where qty > c.region * 3 and qty <> c.region + 5)", "80|8080", None),
    ("select sum((select count(*) from c join o on o.qty > c.region + i.at)) from item i where at < 4", "159640", None),
    // Joins that hash their left side.
    ("select count(*), count(g) from c left join generate_series(1, 5000) g on g % 150 = c.old_id and g % 9 > c.region", "3338|3286", None),
    ("select count(*), sum(id) from c where exists (select from generate_series(1, 5000) g where g % 150 = c.old_id)", "148|11168", None),
    ("select count(*), sum(id) from c where not exists (select from generate_series(1, 5000) g where g % 150 = c.old_id)", "52|8932", None),
];

async fn checked_server(options: Options) -> (Server, Client) {
    let server = Server::start(options);
    let client = connect(&server).await;
    for statement in SETUP {
        rows(&client, statement).await;
    }
    for (query, result, _) in QUERIES {
        check_cases(&client, &[(*query, *result)]).await;
    }
    (server, client)
}

async fn plan(client: &Client, query: &str) -> String {
    rows(client, &format!("explain (analyze, timing off) {query}")).await.join("\n")
}

#[tokio::test(flavor = "multi_thread")]
async fn subqueries_and_joins_read_their_tables_a_bounded_number_of_times() {
    let (_server, client) = checked_server(Options::default()).await;
    for (query, _, most) in QUERIES {
        let Some(most) = most else { continue };
        let plan = plan(&client, query).await;
        let read = plan.lines().find_map(|line| line.strip_prefix("Total Rows Read: "));
        // A statement that reads nothing shows no total.
        let read = read.or((*most == 0).then_some("0"));
        let read: u64 = read.expect("a total").parse().expect("a count");
        assert!(read <= *most, "{query}\n{plan}");
    }
    for (query, node) in [
        ("select from c where old_id not in (select cust from o)", "hashed SubPlan"),
        ("select from c full join o on o.cust = c.id where not (c.txt is null)", "Hash Left Join"),
        ("select g from c left join generate_series(1, 5000) g on g = old_id", "Hash Right Join"),
        (
            "select from c where old_id in (select g % 9 from generate_series(1, 5000) g)",
            "Hash Right Semi Join",
        ),
        (
            "select from c where not exists (select from generate_series(1, 5000) g where g = old_id)",
            "Hash Right Anti Join",
        ),
    ] {
        let plan = plan(&client, query).await;
        assert!(plan.contains(node), "{query}\n{plan}");
    }
    let series = "select from generate_series(now() - interval '4 min', now(), '1 min')";
    assert!(plan(&client, series).await.contains("rows=5 width"));
    let plan_of_constant = plan(&client, "select -2 from c, o order by 1 limit 4").await;
    assert!(!plan_of_constant.contains("Sort"), "{plan_of_constant}");

    // A long list of keys is hashed, and still keeps a later condition from failing.
    let keys = (1..=50).filter(|id| id % 3 > 0).map(|id| format!("({id}, {})", id % 5));
    let listed = format!("(old_id, region) in ({})", keys.collect::<Vec<_>>().join(", "));
    for (rest, count) in [("", "33"), ("or id = 200", "34"), ("and txt::int > 1", "32")] {
        let query = format!("select count(*) from c where {listed} {rest}");
        assert_eq!(rows(&client, &query).await, [count], "{query}");
        assert!(plan(&client, &query).await.contains("hashed SubPlan"), "{query}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn subqueries_and_joins_give_the_same_rows_when_they_spill() {
    let mut options = Options::default();
    options.environment.push(("QUORATE_TINY_THRESHOLDS".into(), "1".into()));
    checked_server(options).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn subqueries_see_settings_that_change_between_rows() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    #[rustfmt::skip]
    const CASES: &[(&str, &str)] = &[
        ("create table t as select g % 11 v from generate_series(1, 600) g", ""),
        ("create table w (id int primary key, g int, v int)", ""),
        ("insert into w select g, 1, 0 from generate_series(1, 100) g", ""),
        ("analyze", ""),
        ("set app.n = '0'", ""),
        // A clause of the write changes the setting.
        ("update w set g = g + 0 * set_config('app.n', id::text, true)::int, v = (select current_setting('app.n')::int + 0 * count(*) from t where t.v <> w.g)", ""),
        ("select count(distinct v) from w", "100"),
        // A trigger changes it.
        ("create function note() returns trigger language plpgsql as $$ begin perform set_config('app.n', new.id::text, true); return new; end $$", ""),
        ("create trigger note before update on w for each row execute function note()", ""),
        ("update w set v = (select current_setting('app.n')::int + 0 * count(*) from t where t.v <> w.g)", ""),
        ("select count(distinct v) from w", "100"),
        ("update w set v = (select max(n) from (select v, current_setting('app.n')::int n from t offset 0) s where s.v = w.g)", ""),
        ("select count(distinct v) from w", "100"),
        // The body of a loop changes it. The loop may read some rows ahead.
        ("create function last_seen() returns int language plpgsql as $$ declare n int; begin for n in select (select current_setting('app.n')::int + 0 * count(*) from t where t.v <> w.g) from w loop perform set_config('app.n', (current_setting('app.n')::int + 1)::text, true); end loop; return n; end $$", ""),
        ("select last_seen() >= 50", "t"),
        ("set app.n = '0'", ""),
        ("create function last_hashed() returns int language plpgsql as $$ declare seen int; begin for seen in select (select max(n) from (select v, current_setting('app.n')::int n from t offset 0) s where s.v = w.id % 11) from w loop perform set_config('app.n', (current_setting('app.n')::int + 1)::text, true); end loop; return seen; end $$", ""),
        ("select last_hashed() >= 50", "t"),
    ];
    check_cases(&client, CASES).await;
}

#[tokio::test]
async fn bad_data_on_one_side_of_a_join_is_no_error_if_the_other_side_is_empty() {
    let server = Server::start(Options::default());
    #[rustfmt::skip]
    const CASES: &[(&str, &str)] = &[
        ("create table g as select i id, i % 11 v from generate_series(1, 300) i", ""),
        ("create table b (id int primary key, s text); insert into b values (1, '1'), (2, 'x'); analyze", ""),
        ("select count(*) from g, b where g.v = 99 and b.s::int > 0", "0"),
        ("select count(*) from g, b where g.v = 9 and b.s::int > 0", "ERROR 22P02"),
    ];
    check_cases(&connect(&server).await, CASES).await;
}

#[tokio::test]
async fn simplified_subqueries_keep_their_effects_and_raise_no_new_errors() {
    let server = Server::start(Options::default());
    #[rustfmt::skip]
    const CASES: &[(&str, &str)] = &[
        ("create table t as select i id, 0 d, 2147483647 big from generate_series(1, 600) i; create sequence s", ""),
        ("with c as (select nextval('s') from t) select max(1) from c", "1"),
        ("select currval('s')", "600"),
        ("with c as (select nextval('s') from t) select 2 = any (select 1 from c)", "f"),
        ("select currval('s')", "1200"),
        ("with c as (select nextval('s') from t limit 1) select count(*) from t left join (select from c limit 1) x on true", "600"),
        ("select currval('s')", "1201"),
        ("select (select count(*) from t i where id in (select i.id + 1 / o.d from t j where j.id = i.id and o.d <> 0)) from t o where id = 1", "0"),
        ("select count(*) from t where id in (select t.big + 1 from t u where u.id = t.d group by u.d)", "0"),
        ("select id from t order by (select id from t), id", "ERROR 21000"),
        ("select distinct on ((select id from t)) id from t", "ERROR 21000"),
        ("select count(*) from t left join (select from t limit 1 offset -1) x on true", "ERROR 2201X"),
    ];
    check_cases(&connect(&server).await, CASES).await;
}
