//! Tests that the planner's row estimates stay accurate as time passes and tables grow. Also tests
//! that cached statements get plans that suit their parameter values.

use tests::connect::{connect, failure, rows};
use tests::{Options, Server};
use tokio_postgres::Client;

/// Creates the table `task`, in which nine tenths of the rows have `owner` 0, and ten rows have the
/// state `open`. The table is committed before ANALYZE, because automatic ANALYZE removes the
/// statistics of tables that it cannot see.
const TASKS: &str = "begin;
    create table task (id int primary key, owner int, state text, name text, at timestamptz);
    insert into task
        select n, case when n % 10 = 0 then n else 0 end, case when n % 500 = 0 then 'open' else 'done' end,
            'task ' || n, timestamptz '2020-01-01' + n * interval '1 s'
        from generate_series(1, 5000) n;
    create index on task (owner);
    create index on task (at);
    create index on task (name text_pattern_ops);
    create index on task (at) where state = 'open';
    commit;
    analyze task";

/// Starts a node whose query processors are threads, so that the statistics views are updated
/// without delay.
fn start() -> Server {
    Server::start(Options::default().with(&["--qp-isolation", "thread"]))
}

async fn run(client: &Client, sql: &str) {
    client.batch_execute(sql).await.unwrap_or_else(|error| panic!("{sql}: {error:?}"));
}

async fn number(client: &Client, sql: &str) -> u64 {
    rows(client, sql).await[0].parse().expect("a number")
}

/// Runs `sql`, and returns the number of rows that it read from all tables and indexes.
async fn rows_read(client: &Client, sql: &str) -> u64 {
    let total = "select (select coalesce(sum(seq_tup_read), 0) from pg_stat_user_tables)
        + (select coalesce(sum(idx_tup_read), 0) from pg_stat_user_indexes)";
    let before = number(client, total).await;
    run(client, sql).await;
    number(client, total).await - before
}

async fn estimate(client: &Client, query: &str) -> u64 {
    let plan = rows(client, &format!("explain {query}")).await;
    let (_, rest) = plan[0].split_once("rows=").expect("an estimate");
    rest.split(' ').next().and_then(|rows| rows.parse().ok()).expect("a number")
}

/// The numbers of generic and custom plans of a prepared statement, as `generic|custom`.
async fn plans(client: &Client, name: &str) -> String {
    let sql = "select generic_plans, custom_plans from pg_prepared_statements where name";
    rows(client, &format!("{sql} = '{name}'")).await.remove(0)
}

#[tokio::test]
async fn row_estimation_evaluates_stable_expressions_without_side_effects() {
    let server = start();
    let client = connect(&server).await;
    run(&client, TASKS).await;
    for condition in [
        "at > now() - interval '1 hour'",
        "at >= current_date",
        "at >= date_trunc('month', localtimestamp)",
        "at between clock_timestamp() - interval '1 day' and now()",
        "(at, id) > (now(), 5)",
        "at > any (array[now(), now() + interval '1 day'])",
        "at > greatest(now(), '2019-01-01')",
        "at > coalesce(current_setting('my.since', true)::timestamptz, now())",
    ] {
        let query = format!("select * from task where {condition}");
        assert!(estimate(&client, &query).await <= 2, "{condition}");
    }
    assert_eq!(estimate(&client, "select * from task where at < now()").await, 5000);
    assert_eq!(estimate(&client, "select * from task where owner = 0::bigint").await, 4500);
    assert_eq!(rows_read(&client, "select * from task where at >= current_date").await, 0);

    let setup = "create sequence calls;
        create function moment() returns timestamptz stable language sql
            as $$ select now() + nextval('calls') * interval '1 s' $$";
    run(&client, setup).await;
    for bound in ["moment()", "current_setting('my.missing')::timestamptz"] {
        let query = format!("select * from task where at > {bound}");
        assert_eq!(estimate(&client, &query).await, 1667, "{bound}");
    }
    assert_eq!(rows(&client, "select is_called from calls").await, ["f"]);
}

#[tokio::test]
async fn row_estimates_extrapolate_ascending_columns_to_rows_added_after_analyze() {
    let server = start();
    let client = connect(&server).await;
    let add = |first: u32, last: u32| {
        format!(
            "insert into log select n, timestamptz '2020-01-01 00:00+00' + n * interval '1 s'
             from generate_series({first}, {last}) n"
        )
    };
    // Use a temporary table, so that no automatic ANALYZE updates its statistics.
    run(&client, "create temporary table log (id int primary key, at timestamptz)").await;
    run(&client, &add(1, 1000)).await;
    run(&client, "analyze log").await;
    run(&client, &add(1001, 4000)).await;
    for (condition, expected) in [
        ("true", 4000),
        ("id > 2000", 2000),
        ("id < 500", 500),
        ("id > 3990", 10),
        ("at > '2020-01-01 00:50+00'", 1000),
        ("at > now()", 1),
    ] {
        let found = estimate(&client, &format!("select * from log where {condition}")).await;
        assert!(found.abs_diff(expected) <= 10, "{condition}: {found}");
    }
}

const SMALL_TABLE: &str = "begin;
    create table item (id int primary key, code int);
    create index on item (code);
    insert into item values (1, 1), (2, 2), (3, 3);
    commit;
    analyze item";
const FILL: &str = "insert into item select n, n from generate_series(4, 2000) n";
const FIND: &str = "prepare find (int) as select * from item where code = $1";

#[tokio::test]
async fn cached_plan_is_replaced_when_its_table_grows_within_a_transaction() {
    let server = start();
    let client = connect(&server).await;
    run(&client, SMALL_TABLE).await;
    run(&client, FIND).await;
    assert_eq!(rows_read(&client, "execute find (2)").await, 3);
    run(&client, &format!("begin; {FILL}")).await;
    assert_eq!(rows_read(&client, "execute find (700)").await, 1);
    run(&client, "rollback; analyze item").await;

    let fill_and_find = "do $$ begin for n in 4..600 loop
        insert into item values (n, n);
        perform * from item where code = n;
        end loop; end $$";
    let read = rows_read(&client, fill_and_find).await;
    assert!(read < 40_000, "{read}, where scans would read 180,000");
}

#[tokio::test]
async fn seq_scan_triggers_a_replan_when_the_table_is_larger_than_estimated() {
    let mut server = start();
    let client = connect(&server).await;
    run(&client, SMALL_TABLE).await;
    run(&client, FILL).await;
    server.kill();
    server.restart();
    let client = connect(&server).await;
    run(&client, FIND).await;
    run(&client, "execute find (5)").await;
    assert_eq!(rows_read(&client, "execute find (700)").await, 1);
}

#[tokio::test]
async fn selective_parameters_get_custom_plans() {
    let server = start();
    let client = connect(&server).await;
    run(&client, TASKS).await;
    // Each statement first runs six times with a value for which the generic plan is good enough.
    for (types, rest, first, then) in [
        ("int", "where $1 is null or id = $1", "null", "7"),
        ("bool", "where case when $1 then id = 7 else true end", "false", "true"),
        ("text", "where state = $1", "'done'", "'open'"),
        ("text", "where name like $1", "'%'", "'task 4999%'"),
        ("timestamptz", "where at > $1", "'2019-01-01'", "now()"),
        ("int", "where owner = $1 order by id limit 5", "10", "0"),
    ] {
        run(
            &client,
            &format!(
                "prepare q ({types}) as select count(name) from (select * from task {rest}) t"
            ),
        )
        .await;
        for _ in 0..6 {
            run(&client, &format!("execute q ({first})")).await;
        }
        let execute = format!("execute q ({then})");
        let read = rows_read(&client, &execute).await;
        assert!(read <= 100, "{rest}: {read}");
        let custom = rows(&client, &execute).await;
        run(&client, "set plan_cache_mode = force_generic_plan").await;
        assert_eq!(rows(&client, &execute).await, custom, "{rest}");
        run(&client, "reset plan_cache_mode; deallocate q").await;
    }
    let function = "create function find(wanted int) returns bigint language plpgsql as $$ begin
        return (select count(*) from task where wanted is null or id = wanted); end $$";
    run(&client, function).await;
    assert_eq!(rows_read(&client, "select find(n) from generate_series(1, 20) n").await, 20);
    assert_eq!(
        rows(&client, "select find(n) from unnest(array[1, 0, null]) n").await,
        ["1", "0", "5000"]
    );
}

#[tokio::test]
async fn plan_cache_uses_generic_plan_unless_custom_plans_are_better() {
    let server = start();
    let client = connect(&server).await;
    run(&client, TASKS).await;
    for (mode, statement, expected) in [
        ("auto", "select * from task where id = $1", "8|0"),
        ("auto", "select * from task where owner = $1", "8|0"),
        ("auto", "insert into task values ($1) on conflict do nothing", "8|0"),
        ("auto", "select * from task where id between $1 and $1 + 3", "0|8"),
        ("auto", "select * from task where $1 is null or id = $1", "0|8"),
        ("force_generic_plan", "select * from task where $1 is null or id = $1", "8|0"),
        ("force_custom_plan", "select * from task where id = $1", "0|8"),
    ] {
        run(&client, &format!("set plan_cache_mode = {mode}; prepare q (int) as {statement}"))
            .await;
        for _ in 0..8 {
            run(&client, "execute q (20)").await;
        }
        assert_eq!(plans(&client, "q").await, expected, "{mode}: {statement}");
        run(&client, "deallocate q").await;
    }
}

#[tokio::test]
async fn custom_and_generic_plans_give_the_same_results_and_errors() {
    let server = start();
    let client = connect(&server).await;
    let setup = "create table t (id int primary key, code char(4));
        create index on t (code);
        insert into t values (1, 'a'), (2, 'b');
        create role stranger;
        prepare guarded (int) as select case when id > 5 then 1 / $1 else id end from t order by id;
        prepare padded (char(4)) as select id, $1 from t where code = $1 or code > $1 and id = 0;
        prepare limited (int) as select id from t order by id limit $1;
        prepare skipped (bool) as select id from t where $1";
    run(&client, setup).await;
    for mode in ["force_generic_plan", "force_custom_plan"] {
        run(&client, &format!("set plan_cache_mode = {mode}")).await;
        assert_eq!(rows(&client, "execute guarded (0)").await, ["1", "2"], "{mode}");
        assert_eq!(rows(&client, "execute padded ('a  ')").await, ["1|a  "], "{mode}");
        assert_eq!(rows(&client, "execute limited (null)").await, ["1", "2"], "{mode}");
        assert_eq!(failure(&client, "execute limited (-1)").await, "2201W", "{mode}");
        run(&client, "set role stranger").await;
        assert_eq!(failure(&client, "execute skipped (false)").await, "42501", "{mode}");
        run(&client, "reset role").await;
    }
}

#[tokio::test]
async fn semi_join_that_matches_early_reads_its_inner_table_once() {
    let server = start();
    let client = connect(&server).await;
    let setup = "create table a as select n from generate_series(1, 300) n;
        create table b as select n from generate_series(1, 3000) n; analyze";
    run(&client, setup).await;
    let query = "select count(*) from a where exists (select from b where b.n / 10 > a.n)";
    let read = rows_read(&client, query).await;
    assert!(read <= 3_300, "{read}");
    for memory in ["4MB", "64kB"] {
        run(&client, &format!("set work_mem = '{memory}'")).await;
        assert_eq!(number(&client, query).await, 299, "{memory}");
        assert_eq!(number(&client, &query.replace("exists", "not exists")).await, 1, "{memory}");
    }
}

#[tokio::test]
async fn ranges_of_long_strings_are_estimated_also_after_a_restart() {
    let mut server = start();
    let client = connect(&server).await;
    let setup = "create table t as select
            case when n % 100 = 0 then 'a' || n else md5(n::text) || repeat('x', 2000) end mostly,
            case when n % 10 = 0 then '' else md5(n::text) || repeat('x', n % 4 * 400) end partly,
            case when n = 1 then repeat('z', 1022) else md5(n::text) end once,
            (md5(n::text) || repeat('x', 2000))::bytea bytes
        from generate_series(1, 2000) n";
    run(&client, setup).await;
    run(&client, "analyze t").await;
    server.kill();
    server.restart();
    let client = connect(&server).await;
    for column in ["mostly", "partly", "once", "bytes"] {
        for range in ["> 'e'", "between '1' and 'e'"] {
            let rows = format!("from t where {column} {range}");
            let found = estimate(&client, &format!("select {rows}")).await;
            let actual = number(&client, &format!("select count(*) {rows}")).await;
            assert!(found.abs_diff(actual) <= 60, "{rows}: {found} instead of {actual}");
        }
    }
}

#[tokio::test]
async fn analyze_bounds_the_memory_of_rows_that_grow_when_they_are_decoded() {
    let server = Server::start(Options::default().with(&["--max-statement-memory", "128MiB"]));
    let client = connect(&server).await;
    let setup = "create table flags as
            select n % 2 kind, array_fill(null::int, array[5000]) list from generate_series(1, 1500) n;
        create table added (id int primary key, kind int);
        insert into added select n, n % 2 from generate_series(1, 1000) n";
    run(&client, setup).await;
    run(&client, "alter table added add note text default repeat('x', 300000)").await;
    run(&client, "create statistics both_columns (mcv) on kind, note from added").await;
    run(&client, "analyze flags, added").await;
    let kinds = "select n_distinct from pg_stats where attname = 'kind'";
    assert_eq!(rows(&client, kinds).await, ["2", "2"]);
    let found = estimate(&client, "select from added where kind = 1 and note is not null").await;
    assert!((350..=650).contains(&found), "{found}");
}

#[tokio::test]
async fn explain_of_a_cursor_shows_the_plan_for_its_first_rows() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    client.batch_execute(TASKS).await.expect("created");
    for (fraction, sorts) in [(0.001, false), (1.0, true)] {
        client
            .batch_execute(&format!("set cursor_tuple_fraction = {fraction}"))
            .await
            .expect("set");
        let plan =
            rows(&client, "explain declare c cursor for select * from task order by owner").await;
        assert_eq!(format!("{plan:?}").contains("Sort"), sorts, "{plan:?}");
    }
}

#[tokio::test]
async fn exclusion_of_a_few_rows_keeps_most_of_the_estimate() {
    let server = start();
    let client = connect(&server).await;
    run(&client, TASKS).await;
    let hidden = "create table hidden (person int, task int, primary key (person, task));
        insert into hidden select n % 50, n from generate_series(1, 400) n; analyze hidden";
    run(&client, hidden).await;
    for (filter, least, most) in [
        ("left join hidden h on h.task = id and h.person = 5 where h.person is null", 4500, 5000),
        ("left join task other on other.id = task.id where other.name is null", 1, 200),
        ("where not exists (select from hidden where person = 77)", 2000, 5000),
    ] {
        let rows = estimate(&client, &format!("select task.id from task {filter}")).await;
        assert!((least..=most).contains(&rows), "{filter}: {rows}");
    }
}

#[tokio::test]
async fn transition_table_is_estimated_by_its_size_and_a_unique_key_is_preferred() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    run(
        &client,
        "create table seen (post int, person int, primary key (person, post));
         create index on seen (post);
         create table plans (id serial, line text);
         create function note() returns trigger language plpgsql as $$ declare line text; begin
             execute 'explain select * from added' into line;
             insert into plans (line) values (line); return null; end $$;
         create trigger note after insert on seen referencing new table as added
             for each statement execute function note();
         insert into seen values (0, 0);
         insert into seen select g, g from generate_series(1, 3000) g;
         insert into seen select 7, -g from generate_series(1, 100) g",
    )
    .await;
    let estimates = rows(&client, "select substring(line, 'rows=(\\d+)') from plans order by id");
    assert_eq!(estimates.await, ["1", "20000", "250"]);
    // The statistics have about one row for each post, but post 7 has many.
    run(&client, "analyze seen").await;
    let probe = "select exists (select from seen where post = p and person = 1) from (values (7), (7)) v (p)";
    assert!(rows_read(&client, probe).await <= 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn conditions_on_computed_values_are_estimated_from_the_statistics_of_their_columns() {
    let server = start();
    let client = connect(&server).await;
    run(&client, TASKS).await;
    for condition in [
        "id + owner < 0",
        "id * 2 > 1000",
        "upper(state) = 'DONE'",
        "coalesce(owner, 7) <> 0",
        "nullif(owner, 0) is null",
        "state in (name, 'done')",
        "at + interval '1 hour' < '2020-01-01 01:10'",
        "owner < id",
    ] {
        let query = format!("select * from task where {condition}");
        let actual = number(&client, &format!("select count(*) from ({query}) q")).await;
        let estimated = estimate(&client, &query).await;
        assert!(estimated.abs_diff(actual) <= 500, "{condition}: {estimated}, not {actual}");
    }
    let huge = "select from task where (id + 1e60000) * (owner + 1e60000) > 0";
    assert_eq!(estimate(&client, huge).await, 1_667);
    // The sample is too small for a rare equality, and an error in it is not reported.
    let joined = estimate(&client, "select from task a join task b on a.id + 0 = b.id").await;
    assert_eq!(joined, 5_000);
    assert_eq!(estimate(&client, "select from task where 1 / owner > 0").await, 1_667);
    // Nor does it show the rows that a policy hides.
    let hide = "create role reader; grant select on task to reader; alter table task enable row level security;
        create policy p on task using (id < 2500); set role reader";
    run(&client, hide).await;
    let done = estimate(&client, "select from task where upper(state) = 'DONE'").await;
    assert_eq!(done, estimate(&client, "select from task where upper(state) = 'GONE'").await);
}
