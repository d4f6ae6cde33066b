//! Tests that rewrites do not compute a fallible expression for a row that the query excludes. Each
//! result is also that of version 0.3.0, or of PostgreSQL 16.

use tests::connect::{connect, rows};
use tests::{Options, Server};

use crate::cases::check_cases;

/// Row 20 of `e` joins no row by `k`, and each of its other values makes some expression fail.
const SETUP: &str = "
    create table e (id int primary key, k int, v int, b bigint, f float8, s text);
    insert into e select i, i % 3 + 1, i, i, i, i::text from generate_series(1, 19) i;
    insert into e values (20, 99, 2147483647, 9000000000, 1e308, 'abc');
    create table t (id int primary key, x int, off boolean);
    insert into t select i, i, false from generate_series(1, 3) i;
    create table m (id int primary key, k int);
    insert into m select i, i % 3 + 1 from generate_series(1, 40) i;
    create table w (id int primary key, x int);
    insert into w select i, i % 3 + 1 from generate_series(1, 20) i";

/// In each query, `@` stands for an expression of `e` whose value is `e.id`.
#[rustfmt::skip]
const QUERIES: &[(&str, &str)] = &[
    ("select @ from e join m on m.k = e.k order by 1 limit 1", "1"),
    ("select count(*) from t left join e on e.k = t.id where nullif(@, 0) > 3", "16"),
    ("select count(*) from t left join e on e.k = t.id where case when e.id > 0 then @ > 3 else false end", "16"),
    ("select count(*) from t left join e on e.k = t.id where case when e.id > 0 then @ end > 3", "16"),
    ("select count(*) from t left join e on e.k = t.id where @ is not distinct from 4", "1"),
    ("select count(*) from t left join e on e.k = t.id where exists (select from w where w.id = @)", "19"),
    ("select count(*) from t left join e on e.k = t.id where @ in (select id from w)", "19"),
    ("select count(*) from t left join e on e.k = t.id where e.v + 1 in (select id from w)", "19"),
    ("select count(*) from e join t on t.id = e.k where (@ = t.x + 0) is true", "0"),
    ("select count(*) from e join t on t.id = e.k where t.x between @ and @", "0"),
    ("select count(*) from e join t on t.id = e.k where not (@ <> t.x)", "0"),
    ("select count(*) from e join t on t.id = e.k, lateral (select id from w where @ > 3 limit 2) l", "32"),
    ("select count(*) from e join m on m.k = e.k left join w on w.id = @ join t on t.x = w.x", "254"),
    ("select count(*) from e join m on m.k = e.k left join w on w.x = m.id join t on t.id = @", "57"),
    ("select count(*) from (select 3 c, t.x from t join w on w.id = t.id) u join e on e.k = u.x where @ > c", "16"),
    ("select count(*) from (select * from e order by id limit 99) e where (select x from t where t.id = e.k) > 0 and @ > 3", "16"),
    ("select count(*) from e, lateral (select x from t where t.id = e.k and @ > 3 limit 1) l", "16"),
    ("select count(*) from t where x + 3 in (select @ + 1 from e where e.k = t.id) or x in (select @ from e where e.k = t.id)", "3"),
    ("select count(*) from t where x * 2 in (select @ from e where e.k = t.id)", "1"),
    ("with c as materialized (select * from e) select sum((select count(*) from c e where e.k = t.id and @ = t.x + 2)) from t", "3"),
    ("select count(*) from t where exists (select from e where t.off and @ > 99)", "0"),
    ("select count(*) from t where x in (select k from e where t.off and @ > 2)", "0"),
    ("select count(*) from t where exists (select from e where e.k = t.id and @ = t.x + 2 limit 1)", "3"),
    ("select count(*) from e where @ > any (select 1 from t where t.id = e.k)", "18"),
    ("select sum(p) from t left join lateral (select coalesce(@, 0) p from e where e.k = t.id) l on true", "190"),
    ("select count(*) from t, lateral (select id from e where e.k = t.id and @ > 5) l", "14"),
    ("select count(*) from t join lateral (select @ p from e where e.k = t.id) l on p = t.x + 2", "3"),
    ("select count(*) from t, lateral (select @ p from e where e.k = t.id) l where p > 3", "16"),
    ("select count(*) from e where exists (select from w where exists (select from t where t.id = e.k) and @ > 0)", "19"),
    ("select count(*) from e, lateral (select @ p from w where (select x from t where t.id = e.k) > 0) l where p > 0", "380"),
    ("select count(*) from t join lateral (select k, max(@) p from e where t.off group by k) l on l.k = t.id", "0"),
    ("select count(*) from e o, lateral (select o.* from t where t.id = o.k limit 1) e where @ > 3", "16"),
    ("select count(*) from e o join lateral (select o.* from t where t.id = o.k offset 0) e on @ > 3", "16"),
    ("select count(e.id) from e o left join lateral (select o.* from t where t.id = o.k limit 1) e on @ > 3", "16"),
    ("select count(*) from (select l.* from e, lateral (select e.* from t where t.id = e.k limit 1) l) e where @ > 3", "16"),
    ("select count(*) from t, lateral (select distinct t.x, e.* from e) e where t.off and @ = t.id", "0"),
    ("select count(*) from m, lateral (select m.k, @ p from e limit 20) l where m.k::text like '%x' and p = m.id", "0"),
    ("select count(*) from (select @ in (select id from w) p from e join m on m.k = e.k) u join t on p = (t.x = 1)", "254"),
    ("select count(*) from e join t on t.id = e.k left join w on false where coalesce(w.x, @) > 3", "16"),
];

#[tokio::test(flavor = "multi_thread")]
async fn excluded_rows_raise_no_error() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    client.batch_execute(SETUP).await.expect("the setup");
    for value in ["e.b::int", "e.s::int", "((e.f + e.f)::int / 2)"] {
        for (query, result) in QUERIES {
            check_cases(&client, &[(query.replace('@', value).leak(), result)]).await;
        }
    }
    // An integer product may be the key of a join, even if it can overflow.
    let is_hashed = |query: &str| {
        ["x * 2 in", "+ 2 limit 1", ".id = @ join", "t.id = @", "@ > c"]
            .iter()
            .any(|key| query.contains(key))
    };
    for (query, result) in QUERIES.iter().filter(|(query, _)| !is_hashed(query)) {
        check_cases(&client, &[(query.replace('@', "(e.v * 2 - e.v)").leak(), result)]).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn arithmetic_keeps_joins_cheap_to_plan_and_to_run() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    client.batch_execute(SETUP).await.expect("the setup");
    let plan = async |query: &str| rows(&client, &format!("explain {query}")).await.join("\n");
    let lateral =
        |n| format!(", lateral (select x * 2 from t where t.id = e.k and e.k > {n} limit 1) l{n}");
    let gated = plan(&format!("select * from e{}", (0..8).map(lateral).collect::<String>())).await;
    assert_eq!(gated.matches("> 0)").count(), 1, "{gated}");
    let shifted = "select * from e left join w on w.x = e.k and current_date + w.id > current_date - e.id join t on t.id = w.id";
    assert!(!plan(shifted).await.contains("Left Join"));
    let constant = "select count(*) from e join (select 1 k, id from m) c on c.id = e.v + c.k";
    assert!(!plan(constant).await.contains("Join Filter"));
    let padded = "select * from (select id, v, null::int n from e where k > 0 union all select id, x, x from t) u where id = 1 and v * 2 > 0 or n = 4";
    assert!(plan(padded).await.contains("e_pkey"));
}

#[tokio::test(flavor = "multi_thread")]
async fn conditions_do_not_double_with_each_nested_left_join() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    client.batch_execute(SETUP).await.expect("the setup");
    let item = |name| format!("(select {name}(x) from t where t.x = z.x or t.id = z.id)");
    let nested = (0..30).fold("select id, x from t".to_owned(), |inner, _| {
        let (id, x) = (item("min"), item("max"));
        format!("select {id} id, {x} x from ({inner}) z left join w on w.id = z.id")
    });
    assert_eq!(
        rows(&client, &format!("select sum(id) from ({nested}) z where x > 0")).await,
        ["6"]
    );
}
