//! Runs the examples of the optimizer's rules, and tests the properties that all rules keep.

use tests::connect::{connect, rows};
use tests::{Options, Server};
use tokio_postgres::Client;

use crate::cases::{Case, check_cases};

const RULE_LIST: &str = include_str!("../../../../sql/planner/src/optimize/mod.rs");
const MANUAL: &str = include_str!("../../../../docs/using/query-plans.md");

const EXAMPLE_TABLES: &str = "create table users (id int primary key, name text, age int);
    create table orders (id int primary key, user_id int, total int);
    create index on orders (user_id);
    insert into users select n, 'u' || n, n % 20 + 10 from generate_series(1, 150) n;
    insert into orders select n, n % 140 + 1, n % 100 from generate_series(1, 600) n;
    create function is_adult(age int) returns bool immutable return age >= 18";

/// The rules whose effects not even EXPLAIN ANALYZE need show.
const UNPRINTED: [&str; 6] = [
    "sort_first_rows",
    "limit_scans",
    "memoize_matches",
    "peek_at_inputs",
    "skip_unread_values",
    "compute_invariants_once",
];

async fn start(options: Options, tables: &str) -> (Server, Client) {
    let server = Server::start(options);
    let client = connect(&server).await;
    rows(&client, tables).await;
    rows(&client, "analyze").await;
    (server, client)
}

/// The query that follows `label` in the comment of a rule.
fn example(rule: &str, label: &str) -> String {
    let (above, _) = RULE_LIST.split_once(&format!(" \"{rule}\"")).expect("the rule is listed");
    let (_, rest) = above.rsplit_once(label).expect("the rule has an example");
    let keys: Vec<String> = (3..40).map(|key| format!("({key}, 'u3')")).collect();
    let query = rest.split('`').nth(1).expect("the example is quoted");
    query.replace("///", "").replace('…', &keys.join(", "))
}

async fn sorted_rows(client: &Client, query: &str) -> Vec<String> {
    let mut found = rows(client, query).await;
    found.sort();
    found
}

async fn applied_rules(client: &Client, query: &str) -> Vec<String> {
    let plan = rows(client, &format!("explain (rules) {query}")).await;
    let names =
        plan.iter().find_map(|line| line.strip_prefix("Rules: ")).expect("rules are listed");
    names.split(", ").map(str::to_owned).collect()
}

#[tokio::test]
async fn each_rule_changes_the_plan_of_its_example_but_not_its_rows() {
    let (_server, client) = start(Options::default(), EXAMPLE_TABLES).await;
    rows(&client, "set quorate.disabled_rules = 'all'").await;
    let names = rows(&client, "show quorate.disabled_rules").await.remove(0);
    assert_eq!(names.split(", ").count(), RULE_LIST.matches("/// Before:").count());
    for rule in names.split(", ") {
        assert!(MANUAL.contains(&format!("`{rule}`")), "the manual lacks {rule}");
        let (before, after) = (example(rule, "Before:"), example(rule, "After:"));
        let explain = format!("explain (analyze, costs off, timing off, summary off) {before}");
        rows(&client, &format!("set quorate.disabled_rules = '{rule}'")).await;
        let (plan, expected) = (rows(&client, &explain).await, sorted_rows(&client, &before).await);
        assert!(!expected.is_empty(), "{rule}");
        assert_eq!(rows(&client, &explain).await, plan, "the plan must not contain times");
        assert!(!applied_rules(&client, &before).await.iter().any(|name| name == rule), "{rule}");
        rows(&client, "reset quorate.disabled_rules").await;
        assert!(applied_rules(&client, &before).await.iter().any(|name| name == rule), "{rule}");
        let changed = rows(&client, &explain).await;
        assert!(changed != plan || UNPRINTED.contains(&rule), "{rule}");
        assert_eq!(sorted_rows(&client, &before).await, expected, "{rule}");
        if after.contains("SELECT") {
            assert_eq!(sorted_rows(&client, &after).await, expected, "{rule}");
        } else {
            assert!(changed.concat().contains(&after) && !plan.concat().contains(&after), "{rule}");
        }
    }
    check_cases(&client, &[("set quorate.disabled_rules = 'push_filter'", "ERROR 22023")]).await;
}

#[tokio::test]
async fn explain_lists_the_rules_in_each_format_and_in_functions() {
    let (_server, client) = start(Options::default(), EXAMPLE_TABLES).await;
    let query = "select name from users where id = 7";
    for (format, some, none) in [
        ("text", "Rules: push_filters, use_indexes", "Rules: none"),
        ("json", "\"Rules\": [\"push_filters\", \"use_indexes\"]", "\"Rules\": []"),
        ("yaml", "Rules: - \"push_filters\" - \"use_indexes\"", "Rules: []"),
        (
            "xml",
            "<Rules> <Item>push_filters</Item> <Item>use_indexes</Item> </Rules>",
            "<Rules> </Rules>",
        ),
    ] {
        for (disabled, expected) in [("all", none), ("", some)] {
            rows(&client, &format!("set quorate.disabled_rules = '{disabled}'")).await;
            let plan = rows(&client, &format!("explain (rules, format {format}) {query}")).await;
            let words = plan.join(" ").split_whitespace().collect::<Vec<_>>().join(" ");
            assert!(words.contains(expected), "{words}");
        }
    }
    let function = "create function plan_of(wanted int) returns setof text language plpgsql
        as 'begin return query explain (rules) select name from users where id = wanted; end';
        prepare by_id as select name from users where id = $1";
    rows(&client, function).await;
    for query in ["select plan_of(7)", "explain (analyze, rules) execute by_id (7)"] {
        assert!(rows(&client, query).await.concat().contains("use_indexes"), "{query}");
    }
}

const PLAYS: &str =
    "create table play as select n id, n * 7 % 6000 track from generate_series(1, 6100) n;
    create table chart (track int primary key, score int);
    insert into chart select n, n * 37 % 1000 from generate_series(1, 1000) n;
    create view best as select * from chart order by score desc";

#[rustfmt::skip]
const ORDERED: &[Case] = &[
    ("select array_agg(t) from unnest('{5000,3,9999,120,7}'::int[]) t where (select count(*) from play where track = t) > 0", "{5000,3,120,7}"),
    ("select t from (values (5000), (3), (9999), (7)) v (t) where (select max(id) from play where track = t) > 0", "5000 ; 3 ; 7"),
    ("select t, (select count(*) from play where track = t) from generate_series(8, 6, -1) t", "8|1 ; 7|2 ; 6|1"),
    ("select t from unnest('{5000,3,9999,120,7}'::int[]) t where t in (select track from play)", "5000 ; 3 ; 120 ; 7"),
    ("select t from unnest('{9000,null,3,7000}'::int[]) t where not exists (select from play where track = t)", "9000 ;  ; 7000"),
    ("select score from best b where (select count(*) from play where track = b.track) < 5 limit 3", "999 ; 998 ; 997"),
    ("select score from best where track in (select id from play where track in (7, 14) and id < 9)", "74 ; 37"),
];

#[tokio::test]
async fn subquery_keeps_the_order_of_the_rows_around_it_also_if_it_spills() {
    for options in [Options::default(), Options::default().with(&["--query-memory", "1MiB"])] {
        let (_server, client) = start(options, PLAYS).await;
        check_cases(&client, ORDERED).await;
    }
}

#[tokio::test]
async fn subquery_that_could_be_a_join_sees_the_setting_of_each_row() {
    let tables = "create table tenant as select generate_series(1, 3) id;
        create table ticket as select n % 3 + 1 as owner from generate_series(1, 300) n;
        set app.tenant = 0;
        create view own as select * from ticket where owner = current_setting('app.tenant')::int";
    let (_server, client) = start(Options::default(), tables).await;
    #[rustfmt::skip]
    check_cases(&client, &[
        ("select set_config('app.tenant', id::text, true), (select count(*) from own where owner = id) from tenant", "1|100 ; 2|100 ; 3|100"),
        ("begin; declare c cursor for select (select count(*) from own where owner = id) from tenant; set app.tenant = 1", ""),
        ("fetch c", "100"),
        ("set app.tenant = 2", ""),
        ("fetch c", "100"),
    ]).await;
}

#[tokio::test]
async fn case_insensitive_key_searches_its_index_below_a_grouping() {
    let tables = "create collation folded (provider = icu, locale = 'und-u-ks-level2', deterministic = false);
        create table login (id int primary key, email text collate folded, name varchar(9) collate folded);
        insert into login select n, e, e from generate_series(0, 1999) n,
            concat(case when n < 1000 then 'u' else 'U' end, n % 1000) e;
        create index on login (email); create index on login (name)";
    let (_server, client) = start(Options::default(), tables).await;
    #[rustfmt::skip]
    let queries = [
        ("select (select count(*) from login o where o.# = l.#) from login l where id = 7", "2"),
        ("select n from (select #, count(*) n from login group by #) v where # = 'U7'", "2"),
        ("select count(*) from login group by # having # in ('u7', 'U8')", "2 ; 2"),
        ("select count(*) from (select distinct # from login) v where # = 'u7'", "1"),
        ("select id from (select distinct on (#) * from login order by #, id desc) v where # = 'u7'", "1007"),
        ("select n from (select #, count(*) over (partition by #) n from login) v where # = 'u7'", "2 ; 2"),
        ("select count(*) from (select # from login union select # from login) v where # = 'u7'", "1"),
        ("select n from login l join (select #, count(*) n from login group by #) v on v.# = l.# where id = 7", "2"),
    ];
    for (query, expected) in queries {
        for query in ["email", "name"].map(|column| query.replace('#', column)) {
            assert_eq!(rows(&client, &query).await.join(" ; "), expected, "{query}");
            let plan = rows(&client, &format!("explain analyze {query}")).await;
            let read = plan.iter().find_map(|line| line.strip_prefix("Total Rows Read: "));
            assert!(read.is_some_and(|read| read.len() <= 2), "{query}: {plan:#?}");
        }
    }
    // A condition that tells equal keys apart must not divide their group.
    let exact = "select n from (select email, count(*) over (partition by email) n from login) v
        where email = 'u7' collate \"C\"";
    check_cases(&client, &[(exact, "2")]).await;
}
