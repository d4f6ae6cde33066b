//! Collations in expressions, databases, indexes and partitions. The expected results are those of
//! PostgreSQL with ICU.

use tests::connect::{config, connect, connect_as, failure, rows};
use tests::{Options, Server};
use tokio_postgres::Client;

async fn run(client: &Client, sql: &str) {
    if let Err(error) = client.batch_execute(sql).await {
        panic!("{sql}: {error:?}");
    }
}

async fn words(client: &Client) {
    run(
        client,
        "create table words (id int primary key, d text collate \"de-x-icu\", \
         s text collate \"sv-x-icu\", p text);
         insert into words select i, w, w, w from unnest(array['Zebra','ähnlich','Apfel','zoo',\
         'o','ö','Ärger','apfel']) with ordinality u (w, i);
         create index on words (d);
         create unique index on words (s)",
    )
    .await;
}

#[tokio::test]
async fn created_collations_apply_their_settings() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    for (options, sorted) in [
        ("provider = icu, locale = '@colNumeric=yes;colCaseFirst=upper'", "A9,a9,a10"),
        ("provider = icu, locale = 'de-u-co-phonebk'", "ad,äb,af"),
        ("provider = icu, locale = 'en-u-ka-shifted'", "ab,a-c,ad"),
        ("locale = 'sv_SE.utf8'", "a,Z,ä"),
    ] {
        let create = format!(
            "create collation mine ({options}); create table w (t text collate mine);
             insert into w select string_to_table('{sorted}', ',')"
        );
        run(&client, &create).await;
        let found = rows(&client, "select t from w order by t").await;
        assert_eq!(found.join(","), sorted, "{options}");
        run(&client, "drop table w; drop collation mine").await;
    }
}

#[tokio::test]
async fn collations_order_columns_and_expressions_after_a_restart() {
    let mut server = Server::start(Options::default());
    let client = connect(&server).await;
    words(&client).await;
    run(&client, "create view shown as select p collate \"sv-x-icu\" as q from words").await;
    run(&client, "create table copied as select d from words").await;
    drop(client);
    server.kill();
    server.restart();
    let client = connect(&server).await;
    let german = "ähnlich,apfel,Apfel,Ärger,o,ö,Zebra,zoo";
    let swedish = "apfel,Apfel,o,Zebra,zoo,ähnlich,Ärger,ö";
    for (query, expected) in [
        ("select d from words order by d", german),
        ("select p from words order by p collate \"de-x-icu\"", german),
        ("select s from words order by s", swedish),
        ("select q from shown order by q", swedish),
        ("select d from copied order by 1", german),
        ("select distinct d from words order by d", german),
        ("select d from words group by d order by d", german),
        ("select x from (select d as x from words) q order by x", german),
        ("select d from words order by d collate \"C\"", "Apfel,Zebra,apfel,o,zoo,Ärger,ähnlich,ö"),
        ("select d from words where d < 'b' order by d desc", "Ärger,Apfel,apfel,ähnlich"),
        ("select d from words where d between 'n' and 'p' order by d", "o,ö"),
        ("select d from words where (d, id) > ('ö', 0) order by d", "ö,Zebra,zoo"),
        ("select d from words where d = 'ö'", "ö"),
        ("select d from words order by d fetch first 2 rows with ties", "ähnlich,apfel"),
        ("select max(d) || min(d) || max(s) || min(s) from words", "zooähnlichöapfel"),
        ("select greatest(d, 'b') from words where id in (1, 7) order by 1", "b,Zebra"),
        ("select d from (select d, rank() over (order by d) r from words) q where r = 4", "Ärger"),
        (
            "select max(d) over (order by id) from words where id < 4 order by id",
            "Zebra,Zebra,Zebra",
        ),
        (
            "select array_to_string(array_agg(p order by p collate \"sv-x-icu\"), ',') from words",
            swedish,
        ),
        ("select upper('iıß' collate \"tr-x-icu\")", "İISS"),
        (
            "select collation for (d) || collation for (d collate \"C\") from words limit 1",
            "\"de-x-icu\"\"C\"",
        ),
        ("select min(lower(d)) from words", "ähnlich"),
    ] {
        assert_eq!(rows(&client, query).await.join(","), expected, "{query}");
    }
}

/// Also checks that a range condition in byte order does not use an index in ICU order.
#[tokio::test]
async fn ambiguous_or_unsupported_uses_of_collations_are_rejected() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    words(&client).await;
    for (query, code) in [
        ("select 'a' < 'b' collate \"xx-x-icu\"", "42704"),
        ("select 1 collate \"de-x-icu\"", "42804"),
        ("select * from words where d < s", "42P22"),
        ("select * from words where d = s", "42P22"),
        ("select upper(d || s) from words", "42P22"),
        ("select id from words order by d || s", "42P21"),
        ("select d from words union select s from words", "42P21"),
        ("select d collate \"sv-x-icu\" < s collate \"C\" from words", "42P21"),
        ("select text_larger(d, 'a') from words", "0A000"),
        ("create type span as range (subtype = bpchar, collation = \"de-x-icu\")", "0A000"),
        ("create type pair as (d text collate \"de-x-icu\")", "0A000"),
        ("create database other locale 'xx_YY.UTF-8'", "42809"),
        ("create database other locale 'de_DE.ISO-8859-1'", "42809"),
        ("create database other icu_locale 'de'", "42P17"),
        ("create database other locale_provider icu", "22023"),
        ("create table lost as select d || s as x from words", "42P22"),
        ("insert into words values (100, 'x', 'o')", "23505"),
    ] {
        assert_eq!(failure(&client, query).await, code, "{query}");
    }
    run(&client, "create table kept as select d || 'x' as x from words").await;
    assert_eq!(rows(&client, "select min(x) from kept").await, ["ähnlichx"]);
    let plan = "explain select id from words where d collate \"C\" < 'b'";
    let plan = rows(&client, plan).await.join("\n");
    assert!(!plan.contains("words_d_idx"), "{plan}");
    run(&client, "alter table words add check (d collate \"C\" < 'ÿ' and d < 'zzz')").await;
    assert_eq!(failure(&client, "insert into words (id, d) values (101, 'ﻻ')").await, "23514");
    let bytes = "select count(*) from words where d collate \"C\" = 'o' and s collate \"C\" < 'p'";
    assert_eq!(rows(&client, bytes).await, ["1"]);
}

async fn new_database(server: &Server, name: &str, options: &str) -> Client {
    run(&connect(server).await, &format!("create database {name} {options}")).await;
    let mut config = config(server);
    config.dbname(name);
    connect_as(server, &config).await.expect("the database was created")
}

/// Runs one statement per line. A line `=> …` after it has its rows or its error.
async fn check_script(client: &Client, script: &str) {
    let mut lines =
        script.lines().filter(|line| !line.is_empty() && !line.starts_with("--")).peekable();
    while let Some(sql) = lines.next() {
        let expected = lines.next_if(|line| line.starts_with("=> ")).map_or("", |line| &line[3..]);
        match expected.strip_prefix("error ") {
            Some(code) => assert_eq!(failure(client, sql).await, code, "{sql}"),
            None => assert_eq!(rows(client, sql).await.join(",").trim_end(), expected, "{sql}"),
        }
    }
}

#[tokio::test]
async fn database_locale_orders_expressions_indexes_and_partitions() {
    let server = Server::start(Options::default());
    let client = new_database(&server, "english", "locale_provider icu icu_locale 'en-US'").await;
    check_script(&client, include_str!("collations/language.txt")).await;
    drop(client);
    let admin = connect(&server).await;
    assert_eq!(
        failure(&admin, "create database d template english icu_locale 'sv'").await,
        "22023"
    );
    let copy = new_database(&server, "copy", "template english").await;
    assert_eq!(
        rows(&copy, "select t from p where t > 'ärlig' order by t").await,
        ["bob", "Émile", "Zoe"]
    );
}

#[tokio::test]
async fn ranges_and_merge_joins_follow_the_collation() {
    let server = Server::start(Options::default());
    let client = new_database(&server, "english", "locale_provider icu icu_locale 'en-US'").await;
    check_script(&client, include_str!("collations/ranges.txt")).await;
    let plan = rows(&client, "explain select * from l full join r using (t)").await.join("\n");
    assert!(plan.contains("Merge Full Join"), "{plan}");
}

#[tokio::test]
async fn nondeterministic_collation_decides_equality_everywhere() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    check_script(&client, include_str!("collations/nondeterministic.txt")).await;
    for query in [
        "select mode() within group (order by t) from m",
        "create type span as range (subtype = text, collation = folded)",
        "create table z (t text collate folded unique) partition by list (t collate \"C\")",
    ] {
        assert_eq!(failure(&client, query).await, "0A000", "{query}");
    }
    assert_eq!(failure(&client, "create table z (t text references u)").await, "42P21");
}

#[tokio::test]
async fn key_over_a_composite_type_is_unique_under_its_equality_or_refused() {
    let server = Server::start(Options::default());
    check_script(&connect(&server).await, include_str!("collations/composite_keys.txt")).await;
}

#[tokio::test]
async fn indexes_serve_language_order_after_a_restart() {
    let mut server = Server::start(Options::default());
    let client = new_database(&server, "english", "locale 'en_US.UTF-8'").await;
    run(
        &client,
        "create collation folded (provider = icu, locale = 'und-u-ks-level2', deterministic = false);
         create table t (k text primary key, v varchar(40), p text, f text collate folded unique);
         insert into t select x, x, x, x from generate_series(1, 3000) g, md5(g::text) x;
         insert into t (k) values ('zz b'), ('ZZa'), ('zz-c');
         create index on t (v); create index on t (upper(v)); create index on t (p text_pattern_ops);
         create table r (k text primary key) partition by range (k);
         create table r1 partition of r for values from ('a') to ('M');
         create table r2 partition of r for values from ('M') to (maxvalue);
         insert into r select k from t where k > 'a'; analyze",
    )
    .await;
    drop(client);
    server.kill();
    server.restart();
    let mut config = config(&server);
    config.dbname("english");
    let client = connect_as(&server, &config).await.expect("the database is still there");
    // glibc skips spaces and punctuation.
    assert_eq!(
        rows(&client, "select k from t where k > 'z' order by k").await,
        ["ZZa", "zz b", "zz-c"]
    );
    for (query, index) in [
        ("select * from t order by k limit 5", "Seq Scan on t"),
        ("select * from t where v > 'C' order by v desc limit 5", "t_v_idx"),
        ("select * from t where v between 'AA' and 'AB'", "t_v_idx"),
        ("select * from t where v = 'a' order by v", "t_v_idx"),
        ("select upper(v) from t order by 1 limit 5", "t_upper_idx"),
        ("select max(v) from t", "t_v_idx"),
        ("select distinct v from t order by v limit 5", "t_v_idx"),
        ("select v, count(*) from t group by v order by v limit 5", "t_v_idx"),
        ("select * from t where p like 'abc%'", "t_p_idx"),
        ("select * from t where f = 'ABC'", "t_f_key"),
        ("select * from t x join t y on x.p = y.f where x.k = 'a'", "t_f_key"),
        ("select * from r order by k limit 5", "Merge Append"),
    ] {
        let plan = rows(&client, &format!("explain {query}")).await.join("\n");
        let sorts = plan.contains("Sort  ");
        let scans = plan.contains("Seq Scan on t") && index.starts_with("t_");
        assert!(plan.contains(index) && !sorts && !scans, "{query}\n{plan}");
    }
    let plan = rows(&client, "explain select * from r where k > 'n'").await.join("\n");
    assert!(plan.contains("r2") && !plan.contains("r1"), "{plan}");
}

/// Indexes store these keys. If a dependency changes them, restore it, or change
/// `functions::collations::VERSION` so that older indexes are refused until REINDEX.
#[tokio::test]
async fn sort_keys_match_golden_keys() {
    let server = Server::start(Options::default());
    let client = new_database(&server, "english", "locale 'en_US.UTF-8'").await;
    check_script(&client, include_str!("collations/golden_keys.txt")).await;
}

#[tokio::test]
async fn collations_reach_functions_triggers_and_records() {
    let server = Server::start(Options::default());
    let english = new_database(&server, "english", "locale_provider icu icu_locale 'en-US'").await;
    for client in [connect(&server).await, english] {
        check_script(&client, include_str!("collations/routines.txt")).await;
        assert_eq!(rows(&client, "select count(*) from sys.stale_indexes").await, ["0"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn stored_expressions_that_ignore_collations_keep_their_meaning_and_hide_no_rows() {
    let server = tests::golden::open("format-7-collations", Options::default());
    check_script(&connect(&server).await, include_str!("collations/upgrade.txt")).await;
    let checked = tests::command::run(&server.data_directory(), &["check"]);
    let report = format!("{checked:?}");
    assert_eq!(checked.code, Some(0), "{report}");
    for object in ["partition key of public.p", "column public.g.argument", "column public.g.added"]
    {
        assert!(report.contains(object), "{report}");
    }
    assert!(!report.contains("public.fresh") && !report.contains("unaffected"), "{report}");
}
