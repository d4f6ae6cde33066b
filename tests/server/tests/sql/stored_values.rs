//! Arrays and `jsonb`, `tsvector`, `uuid` and `numeric` values are read in their stored form.

use tests::connect::{connect, rows};
use tests::recycling::{allocation_counter, is_isolated, recycle, servers};
use tests::{Options, Server};

use crate::cases::{Case, check_cases};

const SETUP: &str = "
    create table t as select i, md5(i::text)::uuid as u, i + 0.1234567890123456789 as n,
        (select jsonb_object_agg('key' || k, jsonb_build_object('v', i + k, 's', 'text'))
         from generate_series(1, 30) k) as j,
        (select string_agg('w' || (i + 7 * k) % 500 || ':' || k, ' ')
         from generate_series(1, 50) k)::tsvector as v,
        array(select 'a label that is not short ' || i + k from generate_series(1, 20) k) as a,
        (array['new', 'paid'])[i % 2 + 1]::varchar(9) as s
    from generate_series(1, 1000) i;
    analyze t";

/// Queries that read all of `t` and keep few rows, with the allocations allowed for each row.
const SCANS: &[(Case, f64)] = &[
    (("select count(*) from t where not j ? 'key30'", "0"), 1.0),
    (("select count(*) from t where j @> '{\"key9\": {\"v\": 10.0}}'", "1"), 1.0),
    (("select count(*) from t where j #>> '{key17,s}' <> 'text'", "0"), 2.0),
    (("select count(*) from t where j -> 'key2' ->> 's' <> 'text'", "0"), 3.0),
    (("select count(*) from t where j @? '$.key5.v ? (@ == 31)'", "1"), 3.0),
    (("select count(*) from t where v @@ 'w77 & !w500'", "100"), 1.0),
    (("select count(*) from t where ts_rank(v, 'w77') > 0", "100"), 2.0),
    (
        ("select count(*) from t where u < '10000000-0000-0000-0000-000000000000' or n < 0", "77"),
        0.0,
    ),
    (("select sum(n * 2 - 1) from t", "1000246.9135780246913578000"), 0.0),
    (("select count(*) from t where a @> '{a label that is not short 3}'", "2"), 0.0),
    (("select count(*) from t where a && '{x,a label that is not short 4}'", "3"), 0.0),
    (("select count(*) from t where 'a label that is not short 2' = any (a)", "1"), 0.0),
    (("select count(*) from t where a[20] = 'a label that is not short 21'", "1"), 1.0),
    (("select count(*) from t where cardinality(a) > 20", "0"), 0.0),
    (
        (
            "select max(s), count(distinct s), count(*) filter (where s = 'new') from t",
            "paid|2|500",
        ),
        0.0,
    ),
];

/// A node runs neither subscripts nor this mix of aggregates for a child process. It sends the rows of
/// queries that contain these texts, which takes [`SENDING`] more allocations for each.
const SENT: [&str; 2] = ["a[20]", "count(distinct s)"];
const SENDING: f64 = 6.0;

#[tokio::test(flavor = "multi_thread")]
async fn scans_of_stored_values_allocate_little_for_each_row() {
    for server in servers(&[]) {
        check_allocations(&server).await;
    }
}

async fn check_allocations(server: &Server) {
    let client = connect(server).await;
    client.batch_execute(SETUP).await.expect("setup");
    recycle(server);
    let (is_isolated, mut allocations) = (is_isolated(server), allocation_counter(server));
    let mut before = allocations();
    for &(case, allowed) in SCANS {
        let is_sent = is_isolated && SENT.iter().any(|text| case.0.contains(text));
        let allowed = if is_sent { allowed + SENDING } else { allowed };
        // The margin covers planning and the metrics page. Background work can spoil a measurement.
        let (limit, mut for_each_row) = (allowed + 0.9, f64::INFINITY);
        for _ in 0..5 {
            check_cases(&client, &[case; 20]).await;
            let after = allocations();
            for_each_row = (after - std::mem::replace(&mut before, after)) / 20_000.0;
            if for_each_row < limit {
                break;
            }
        }
        assert!(for_each_row < limit, "{}: {for_each_row}", case.0);
    }
}

#[rustfmt::skip]
const ANSWERS: &[Case] = &[
    ("create table big as select jsonb_build_object('list', jsonb_agg(i), 'map',
        jsonb_object_agg('k' || i, i order by i desc)) as j from generate_series(1, 3000) i", ""),
    // A large value has an index from its second search on.
    ("select sum((j #>> array['list', i::text])::int), sum((j #> array['map', 'k' || i])::int),
        count(*) filter (where j @> jsonb_build_object('map', jsonb_build_object('k' || i, i)))
      from big, generate_series(-1, 3001) i", "4504500|4501500|3000"),
    ("update big set j = jsonb_set(j, '{map,k7}', '[]') #- '{list,0}' || '{\"a\": 1}'", ""),
    ("select j #> '{map,k7}', jsonb_array_length(j -> 'list'), j ?& '{a,map}' from big", "[]|2999|t"),
    ("select jsonb_build_object('b', 1, 'a', 2, 'b', 3), '{\"b\": 1, \"a\": 2, \"b\": 3}'::jsonb",
     r#"{"a": 2, "b": 3}|{"a": 2, "b": 3}"#),
    ("select jsonb_object_agg(k, v) over (order by v) from (values ('b', 1), ('a', 2), ('b', 3)) p (k, v)",
     r#"{"b": 1} ; {"a": 2, "b": 1} ; {"a": 2, "b": 3}"#),
    ("select sum((j -> 'list' -> i)::int), sum(jsonb_path_query_first(j, '$.list[$i]', jsonb_build_object('i', i))::int)
      from big, generate_series(0, 3000) i", "4501499|4501499"),
    ("select jsonb_path_query_array(j, '$.list[*] ? (@ == $.map.k2999)'), jsonb_path_query_array(j, '$.list[1 to 2, last]')
      from big", "[2999]|[3, 4, 3000]"),
    ("create table lists as select array[1, null, 2, 3] as a, array[[1.5, 2], [null, 4]]::float8[] as f,
        (select array_agg(nullif(i, 4100)::int8) from generate_series(1, 9000) i) as b", ""),
    ("select a, f, b[4097], b[4100], b[9000], (select sum(i) from unnest(b) i) from lists",
     "{1,NULL,2,3}|{{1.5,2},{NULL,4}}|4097||9000|40500400"),
    ("select jsonb_path_query_array(j, p::jsonpath), j @? p::jsonpath
      from (values ('{\"a\": [5, 6], \"b\": 1, \"c\": 2}'::jsonb)) d (j), unnest(array[
        '$.a[$.b]', '$ ? (@.b == 1)', '$ ? (@.b == 1).c', '$.a[*] ? (@ > $.c + 3)',
        '$ ? (@.a[@.b] == 6).b', '$ ? (exists(@.* ? (@ == 2))).b', '$.keyvalue().key']) p",
     r#"[6]|t ; [{"a": [5, 6], "b": 1, "c": 2}]|t ; [2]|t ; [6]|t ; [1]|t ; [1]|t ; ["a", "b", "c"]|t"#),
    (r"select v @@ $$'it''s'$$, v @@ $$'a '$$, v @@ $$'a':*$$, v @@ $$'b\\'$$, v @@ 'b', length(v)
      from (values ($$'it''s':1 'a ':2 'a ''b':3 'b\\':4 ' ''':5$$::tsvector)) d (v)", "t|t|t|t|f|5"),
];

#[tokio::test]
async fn operations_on_stored_values_give_postgresql_answers() {
    let server = Server::start(Options::default());
    check_cases(&connect(&server).await, ANSWERS).await;
}

const SALES: &str = "
    create table shops as select i as id, 'region ' || i % 3 as region, i / 4.0 as fee
    from generate_series(1, 9) i;
    create table sales as select i % 11 as shop, i % 7 as quantity, nullif(i % 3, 2) = 1 as paid,
        (array['a', 'a ', '', null, 'é'])[i % 5 + 1]::text as label,
        (array['a', 'a ', '', null, 'é'])[i % 5 + 1]::bpchar as padded, md5((i % 4)::text)::uuid as u,
        case i when 7007 then 'NaN' when 8008 then 'Infinity' when 9009 then 1e50
            else round(nullif(i % 13, 0) / 3.0, i % 4) end as price
    from generate_series(1, 10000) i;
    alter table sales add status text default 'old', add tax numeric default 0.20;
    insert into sales select 1, 2, true, 'b', 'b', null, 9223372036854775807, s, t
    from unnest(array['old', 'new', null]) s, unnest(array[0.1, null]) t, generate_series(1, 50);
    analyze";

/// A long scan aggregates stored rows without decoding them. A materialized query prevents that.
#[tokio::test]
async fn aggregates_of_stored_rows_equal_those_of_decoded_rows() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    client.batch_execute(SALES).await.expect("setup");
    for (keys, join) in [
        ("label, paid", ""),
        ("padded, u", ""),
        ("status, shop", ""),
        ("region", "left join shops on id = shop"),
    ] {
        let fee = if join.is_empty() { "1" } else { "fee" };
        let query = format!(
            "select string_agg(g::text, ' ' order by g::text) from (
               select {keys}, count(*), count(price), sum(price), avg(price * quantity),
                 min(price - tax) + 0.0000, max(price) + 0.0000, sum(price * ({fee} + tax))
               from sales {join} group by {keys}) g"
        );
        let decoded = format!("with sales as materialized (select * from sales) {query}");
        let mut answers = Vec::new();
        for sql in [&query, &decoded] {
            answers.push(client.query_one(sql, &[]).await.expect(sql).get::<_, String>(0));
        }
        assert_eq!(answers[0], answers[1], "{keys}");
    }
}

/// A filter that reads the stored row must keep the rows for which the select list computes true.
#[tokio::test]
async fn filters_on_stored_rows_agree_with_decoded_values() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    let setup = "
        create table t (id int, a int[], b bigint[], t text[], v varchar(5)[], u uuid[], s varchar(5), f bool);
        insert into t (id, a) values (1, null), (2, '{}'), (3, '{1,2,3}'), (4, '{null,2}'),
            (5, '{{1,2},{3,4}}'), (6, '[0:1]={2,1}'), (7, '[-3:-3]={2}');
        update t set b = a, t = a, v = a, s = a[1], f = a[1] = 1,
            u = (select array_agg(md5(e::text)::uuid) from unnest(a) e);
        alter table t add added int[] default '{2,9}';
        insert into t (id, added) values (8, null), (9, '{1}')";
    client.batch_execute(setup).await.expect("setup");
    let mut conditions =
        vec!["s = '1'".to_owned(), "s is null".to_owned(), "f <> false".to_owned()];
    conditions.push("md5('2')::uuid = any (u) and u[1] <> md5('2')::uuid".to_owned());
    for column in ["a", "b", "t", "v", "added"] {
        for other in ["'{}'", "'{2}'", "'{2,1}'", "'{9,null}'", "'{{3},{4}}'"] {
            for operator in ["@>", "&&", "<@"] {
                conditions.push(format!("{column} {operator} {other}"));
                conditions.push(format!("{other} {operator} {column}"));
            }
        }
        conditions.extend([-3, 0, 1, 2, 4].map(|at| format!("{column}[{at}] = '2'")));
        conditions.extend([0, 2, 4].map(|length| format!("cardinality({column}) = {length}")));
        conditions.extend(["'2'", "'7'", "null"].map(|one| format!("{one} = any ({column})")));
    }
    for condition in conditions {
        let ids = "coalesce(array_agg(id order by id)";
        let filtered = format!("select {ids}, '{{}}')::text from t where {condition}");
        let computed = format!("select {ids} filter (where {condition}), '{{}}')::text from t");
        assert_eq!(rows(&client, &filtered).await, rows(&client, &computed).await, "{condition}");
    }
}
