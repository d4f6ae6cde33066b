//! The plan cache: which statements share a plan, and what makes a plan stale.

use tests::connect::{connect, rows};
use tests::recycling::{recycle, servers, wait_for_metrics};
use tests::server::metric;
use tests::wire::{Wire, errors, frontend, values};
use tests::{Options, Server};

use crate::cases::{Case, check_cases};

const TABLES: &str = "create table owner (id int primary key, name text);
    create table item (id int primary key, owner int references owner, price numeric, at date);
    insert into owner select n, 'owner ' || n from generate_series(1, 20) n;
    insert into item select n, n, n, date '2020-01-01' + n from generate_series(1, 20) n;
    create role reader;
    grant select on owner, item to reader";

/// Query processors are threads, so that the metrics have no delay.
fn start() -> Server {
    Server::start(Options::default().with(&["--qp-isolation", "thread"]))
}

fn unnamed(sql: &str, parameters: &[&str]) -> Vec<u8> {
    [frontend::extended(sql, parameters), frontend::sync()].concat()
}

/// The numbers of plans and of function compilations so far.
fn counts(server: &Server) -> [u64; 2] {
    wait_for_metrics(server);
    ["quorate_plans_total", "quorate_function_compilations_total"]
        .map(|name| metric(server, name).unwrap_or(0.0) as u64)
}

/// Runs `request` with the numbers from 1 to 12, and checks that the last four plan nothing.
fn assert_settles(server: &Server, what: &str, mut request: impl FnMut(u32)) {
    (1..=8).for_each(&mut request);
    let before = counts(server);
    (9..=12).for_each(&mut request);
    assert!(before[0] > 0);
    assert_eq!(counts(server), before, "{what}");
}

/// Runs each query often enough that it uses a cached plan, and each other statement once.
async fn check_repeatedly(options: Options, cases: &[Case]) {
    let server = Server::start(options);
    let (first, second) = (connect(&server).await, connect(&server).await);
    rows(&first, TABLES).await;
    for (sql, expected) in cases {
        let (client, sql) = sql.strip_prefix("2: ").map_or((&first, *sql), |rest| (&second, rest));
        let is_query = sql.starts_with("select") || sql.starts_with("execute");
        check_cases(client, &vec![(sql, *expected); if is_query { 4 } else { 1 }]).await;
    }
}

#[test]
fn statements_are_not_planned_again_for_other_literals_sessions_or_unrelated_changes() {
    servers(&[]).for_each(check_plans_are_reused);
}

fn check_plans_are_reused(server: Server) {
    let (mut admin, mut app) = (Wire::start(&server), Wire::start(&server));
    admin.run(TABLES);
    let join = "select name from item join owner on owner.id = item.owner where item.id =";
    app.run(&format!("prepare find (int) as {join} $1"));
    // Each of these sessions runs its statements only once, so a private plan would be counted.
    let mut pool: Vec<Wire> = (0..12).map(|_| Wire::start(&server)).collect();
    for wire in &mut pool {
        wire.exchange(&[frontend::parse("parsed", &format!("{join} $1"), &[]), frontend::sync()]);
        wire.run(&format!("prepare alone (int) as {join} $1"));
        wire.run(&format!("select 1; prepare second as {join} $1; select 2"));
    }
    recycle(&server);
    assert_settles(&server, "prepared statements of a pool", |n| {
        let (wire, expected) = (&mut pool[n as usize - 1], [format!("owner {n}")]);
        let bind = frontend::bind("", "parsed", &[&n.to_string()]);
        let answer = wire.exchange(&[bind, frontend::execute("", 0), frontend::sync()]);
        assert_eq!(values(&answer), expected);
        for name in ["alone", "second"] {
            assert_eq!(values(&wire.run(&format!("execute {name} ({n})"))), expected);
        }
    });
    assert_settles(&server, "simple query", |n| {
        let answer = Wire::start(&server).run(&format!("/* request {n} */ {join} {n}"));
        assert_eq!(values(&answer), [format!("owner {n}")]);
    });
    assert_settles(&server, "unnamed statement", |n| {
        let answer = app.exchange(&[unnamed(&format!("{join} $1"), &[&n.to_string()])]);
        assert_eq!(values(&answer), [format!("owner {n}")]);
    });
    assert_settles(&server, "settings and DDL", |n| {
        admin.run(&format!("create table other_{n} (id int primary key)"));
        app.run("begin read only; set local role reader; set local statement_timeout = 50000");
        app.run(&format!("select set_config('app.tenant', '{n}', true)"));
        assert_eq!(values(&app.run(&format!("execute find ({n})"))), [format!("owner {n}")]);
        app.run("commit");
    });
    assert_settles(&server, "changes of other roles and databases", |n| {
        admin
            .run(&format!("create role user_{n} in role reader; alter role user_{n} password 'p'"));
        admin.run(&format!("create role gone; comment on database template1 is '{n}'"));
        admin.run("drop role gone");
        app.run("begin read only; set local role reader");
        assert_eq!(values(&app.run(&format!("execute find ({n})"))), [format!("owner {n}")]);
        app.run("commit");
    });
    assert_settles(&server, "IN list", |n| {
        let list: Vec<String> = (0..13 + n % 4).map(|item| (n * 100 + item).to_string()).collect();
        let sql = format!("select id from item where id in ({}, {n})", list[1..].join(", "));
        app.run("set plan_cache_mode = force_generic_plan");
        assert_eq!(values(&app.run(&sql)), [n.to_string()]);
    });
}

#[test]
fn trigger_is_compiled_and_planned_once_for_all_sessions() {
    let server = start();
    Wire::start(&server).run(&format!(
        "{TABLES};
        create function price() returns trigger language plpgsql as $$ begin
            new.price = (select length(name) from owner where id = new.owner); return new; end $$;
        create trigger price before insert on item for each row execute function price()"
    ));
    assert_settles(&server, "trigger", |n| {
        let sql = format!("insert into item values ({}, {n}) returning price", 100 + n);
        assert_eq!(values(&Wire::start(&server).run(&sql)), [if n < 10 { "7" } else { "8" }]);
    });
    assert_eq!(counts(&server)[1], 1);
}

const CHANGES: &[Case] = &[
    ("set role reader", ""),
    ("select name from owner where id < 3", "owner 1 ; owner 2"),
    ("2: revoke select on owner from reader", ""),
    ("select name from owner where id < 3", "ERROR 42501"),
    ("2: select name from owner where id < 3", "owner 1 ; owner 2"),
    ("2: create role team; grant select on owner to team; grant team to reader", ""),
    ("select name from owner where id < 3", "owner 1 ; owner 2"),
    ("2: alter table owner enable row level security", ""),
    ("select name from owner where id < 3", ""),
    ("2: create policy own on owner using (id = current_setting('app.id')::int)", ""),
    ("set app.id = 1", ""),
    ("select name from owner where id < 3", "owner 1"),
    ("set app.id = 2", ""),
    ("select name from owner where id < 3", "owner 2"),
    ("set row_security = off", ""),
    ("select name from owner where id < 3", "ERROR 42501"),
    ("2: alter role reader bypassrls", ""),
    ("select name from owner where id < 3", "owner 1 ; owner 2"),
    ("2: revoke team from reader", ""),
    ("select name from owner where id < 3", "ERROR 42501"),
    ("reset role; reset row_security; create schema s; set search_path = s, public", ""),
    ("select name from owner where id < 3", "owner 1 ; owner 2"),
    ("2: create view s.owner as select 1 id, 'view' as name", ""),
    ("select name from owner where id < 3", "view"),
    ("create temp table owner as select 1 id, 'temporary' as name", ""),
    ("select name from owner where id < 3", "temporary"),
    ("2: select name from owner where id < 3", "owner 1 ; owner 2"),
    ("begin; alter table item rename price to cost; alter table item add price int", ""),
    ("select price from item where id = 1", ""),
    ("2: select price from item where id = 1", "1"),
    ("rollback", ""),
    ("select price from item where id = 1", "1"),
    ("create function f(int) returns int immutable return $1 + 1", ""),
    ("select f(id) from item where id = 1", "2"),
    ("2: create or replace function s.f(int) returns int immutable return $1 + 2", ""),
    ("select f(id) from item where id = 1", "3"),
    ("select id from item where at = '01/02/2020'", "1"),
    ("set datestyle = dmy", ""),
    ("select id from item where at = '01/02/2020'", ""),
    ("select 'now'::timestamptz = now()", "t"),
];

#[tokio::test]
async fn cached_plan_follows_privileges_policies_names_and_settings() {
    check_repeatedly(Options::default(), CHANGES).await;
    check_repeatedly(Options::verifying_plans(), CHANGES).await;
}

/// After the setup, only roles and the database change.
const ROLE_CHANGES: &[Case] = &[
    (
        "create role team; create role upper; create role keeper; create role viewer;
        create schema closed; create table closed.t as select 1 id; grant select on closed.t to public;
        grant usage on schema closed to upper; grant upper to team;
        create function closed.one() returns int return 1;
        create function two() returns int return 2; revoke execute on function two from public;
        grant execute on function two to upper;
        alter table owner owner to keeper; grant select on owner to viewer;
        alter table owner enable row level security;
        create policy of_upper on owner to upper using (id = 1);
        create policy of_database on owner to pg_database_owner using (id = 2);
        create view seen as table owner; alter view seen owner to viewer; grant select on seen to reader;
        create function counted() returns bigint security definer language plpgsql
            as 'begin return (select count(*) from owner); end';
        alter function counted owner to viewer;
        set role reader",
        "",
    ),
    ("select count(*) from owner", "0"),
    ("2: grant team to reader", ""),
    ("select count(*) from owner", "1"),
    ("select id from closed.t", "1"),
    ("select closed.one()", "1"),
    ("select two()", "2"),
    ("2: grant upper to team with inherit false", ""),
    ("select count(*) from owner", "0"),
    ("select id from closed.t", "ERROR 42501"),
    ("select closed.one()", "ERROR 42501"),
    ("select two()", "ERROR 42501"),
    ("2: grant keeper to team", ""),
    ("select count(*) from owner", "20"),
    ("2: drop role team", ""),
    ("select count(*) from owner", "0"),
    ("2: alter database postgres owner to reader", ""),
    ("select count(*) from owner", "1"),
    ("2: alter database postgres owner to admin", ""),
    ("select count(*) from owner", "0"),
    ("select count(*) from seen", "0"),
    ("select counted()", "0"),
    ("2: grant upper to viewer", ""),
    ("select count(*) from seen", "1"),
    ("select counted()", "1"),
    ("2: alter role viewer bypassrls", ""),
    ("select count(*) from seen", "20"),
    ("select counted()", "20"),
    ("begin", ""),
    ("select count(*) from seen", "20"),
    ("2: alter role viewer nobypassrls", ""),
    ("select count(*) from seen", "1"),
    ("commit", ""),
    ("select 'upper'::regrole::oid > 0", "t"),
    ("2: alter role upper rename to higher", ""),
    ("select 'upper'::regrole::oid > 0", "ERROR 42704"),
];

#[tokio::test]
async fn cached_plan_follows_the_roles_that_it_was_made_for() {
    for isolation in ["--qp-isolation=thread", "--qp-isolation=process"] {
        check_repeatedly(Options::default().with(&[isolation]), ROLE_CHANGES).await;
    }
    check_repeatedly(Options::verifying_plans(), ROLE_CHANGES).await;
}

/// Neighbouring statements differ only in their literals.
const LITERALS: &[Case] = &[
    ("select id, -id from item where id < 3 order by 1", "1|-1 ; 2|-2"),
    ("select id, -id from item where id < 3 order by 2", "2|-2 ; 1|-1"),
    ("select id / 2 from item where id < 4 group by id / 2 order by 1 limit 1", "0"),
    ("select id / 1 from item where id < 3 group by id / 1 order by 1 limit 2", "1 ; 2"),
    ("select count(*) from item where id::text > 1::text", "19"),
    ("select count(*) from item where id::text > 2::text", "8"),
    ("select count(*) from item where id::text > -1::text", "ERROR 42883"),
    ("select id from item where at = '2020-01-02'", "1"),
    ("select id from item where at = '2020-01-03'", "2"),
    ("select id from item where at = 'never'", "ERROR 22007"),
    ("select id from item where id not in (1, 2, 3, 4, 5) and id < 8", "6 ; 7"),
    ("select id from item where id not in (1, 2, 3, 4, 5, 6) and id < 8", "7"),
    ("select id from item where id not in (7, 2, 3, 4, 5) and id < 8", "1 ; 6"),
    ("select pg_typeof('a')", "unknown"),
    ("select pg_typeof('b')", "unknown"),
    ("select concat('a', 1)", "a1"),
    ("select concat('b', 2)", "b2"),
    ("create table short (code varchar(2), length interval minute)", ""),
    ("update short set code = 'a'", ""),
    ("update short set code = 'b'", ""),
    ("update short set code = 'c'", ""),
    ("update short set code = 'long'", "ERROR 22001"),
    ("insert into short (length) values ('1')", ""),
    ("insert into short (length) values ('2')", ""),
    ("insert into short (length) values ('3')", ""),
    ("insert into short (length) values ('4')", ""),
    ("select sum(length) from short", "00:10:00"),
];

#[tokio::test]
async fn replaced_literals_keep_their_meaning_and_errors() {
    check_repeatedly(Options::default(), LITERALS).await;
    check_repeatedly(Options::verifying_plans(), LITERALS).await;
}

#[test]
fn list_of_parameters_matches_its_copy_in_a_grouping_set() {
    let server = start();
    let mut wire = Wire::start(&server);
    wire.run(TABLES);
    let list = "id in ($1, $2, $3, $4, $5)";
    let sql =
        format!("select {list} from item where id = 1 group by id, rollup({list}) order by 1");
    for _ in 0..4 {
        let answer = wire.exchange(&[unnamed(&sql, &["1", "2", "3", "4", "5"])]);
        assert_eq!(values(&answer), ["t", "NULL"]);
    }
}

#[tokio::test]
async fn unchanged_list_of_literals_selects_a_partial_index() {
    let server = start();
    let client = connect(&server).await;
    let setup = "create table t as select n, n % 9 state from generate_series(1, 500) n;
        create index rare on t (n) where state not in (1, 2, 3, 4, 5)";
    rows(&client, setup).await;
    rows(&client, "analyze t").await;
    for n in (1..=6).map(|number| number * 9) {
        let sql = format!("select n from t where state not in (1, 2, 3, 4, 5) and n = {n}");
        assert_eq!(rows(&client, &sql).await, [n.to_string()]);
    }
    let scans = "select idx_scan from pg_stat_user_indexes where indexrelname = 'rare'";
    assert_eq!(rows(&client, scans).await, ["6"]);
}

#[test]
fn notices_and_error_positions_belong_to_each_text() {
    let server = start();
    let mut wire = Wire::start(&server);
    wire.run(TABLES);
    for n in 1..=5 {
        let answer = wire.run("select to_tsquery('english', 'the'), 1");
        assert_eq!(answer.iter().filter(|message| message.kind == 'N').count(), 1, "{n}");
        let sql = format!("{}select missing from item where id = {n}", " ".repeat(n));
        for message in [frontend::query(&sql), unnamed(&sql, &[])] {
            let answer = wire.exchange(&[message]);
            assert_eq!(errors(&answer), "42703");
            let position = answer.iter().find(|one| one.kind == 'E').map(|one| one.fields());
            assert_eq!(position.and_then(|mut all| all.remove(&'P')), Some((n + 8).to_string()));
        }
    }
}

#[test]
fn prepared_statement_keeps_a_plan_that_is_too_large_for_the_cache() {
    let options = ["--qp-isolation=thread", "--max-memory=256MiB"];
    let server = Server::start(Options::default().with(&options));
    let mut wire = Wire::start(&server);
    wire.run("prepare large (int) as select length(left(repeat('x', 3000000), $1))");
    assert_settles(&server, "large plan", |n| {
        assert_eq!(values(&wire.run(&format!("execute large ({n})"))), [n.to_string()]);
    });
}

/// Runs a prepared statement, and returns its answer and the number of rows that it reads.
fn execute(app: &mut Wire, arguments: &str) -> (String, u64) {
    let plan = values(&app.run(&format!("explain analyze execute q ({arguments})")));
    let read = plan.iter().find_map(|line| line.strip_prefix("Total Rows Read: ")?.parse().ok());
    (values(&app.run(&format!("execute q ({arguments})"))).concat(), read.unwrap_or(0))
}

#[test]
fn custom_plans_are_reused_only_for_values_that_they_suit() {
    let server = start();
    let mut app = Wire::start(&server);
    app.run(
        "create table job (id int primary key, state text, team int, size numeric, name text);
        insert into job select n, case n % 200 when 0 then 'open' when 1 then 'lost' else 'done' end,
            greatest(n - 2000, 0), n, 'job ' || n from generate_series(1, 3000) n;
        create index on job (size) where state = 'open';
        create index on job (team);
        create index on job (name);
        create table log (day int, n int) partition by range (day);
        create table log_0 partition of log for values from (0) to (10);
        create table log_1 partition of log for values from (10) to (20);
        create table log_2 partition of log for values from (20) to (30);
        insert into log select n % 30, n from generate_series(1, 9000) n;
        analyze",
    );
    let optional =
        "(int, bool) as select count(name) from job where ($1 is null or id = $1) and $2";
    let partial = "(text, int) as select count(name) from job where state = $1 and size > $2";
    let skewed = "(int) as select count(name) from job where team = $1 or team = 2500";
    let scaled = "(numeric) as select max(size * $1) from job where $1 is null or id = 3";
    let listed = "(int, int) as select count(name) from job where size in ($1, $2)";
    let pattern = "(text) as select count(team) from job where name like $1";
    let computed = "(text) as select count(team) from job where name ilike '%' || $1 || '%'";
    let pruned = "(int, int) as select count(*) from log where day between $1 and $2";
    // `#` varies while the plan settles. Each later case has its answer and a bound on the rows read.
    for (statement, usual, later) in [
        (
            optional,
            "#, true",
            &[("7, true", "1", 1), ("7, false", "0", 0), ("null, true", "3000", 3000)][..],
        ),
        (
            partial,
            "'lost', #",
            &[("'open', 5", "15", 30), ("'lost', 5", "14", 3000), ("null, 5", "0", 0)],
        ),
        (skewed, "0 * #", &[("0", "2000", 4000), ("9", "1", 10)]),
        (scaled, "1.0", &[("1.00", "3.00", 1), ("1.0", "3.0", 1)]),
        (listed, "#, null", &[("null, 4", "1", 3000), ("4, 5", "2", 3000)]),
        (
            pattern,
            "'%job 1#99%'",
            &[("'%job 299%'", "11", 3000), ("'job 2999%'", "1", 10), ("null", "0", 0)],
        ),
        (computed, "'job 1#99'", &[("'JOB 299'", "11", 3000), ("''", "3000", 3000)]),
        (pattern, "'%'", &[("'job 2999%'", "1", 10)]),
        (
            pruned,
            "# % 2, 8",
            &[("11, 18", "2400", 3000), ("2, 9", "2400", 3000), ("5, 12", "2400", 6000)],
        ),
    ] {
        app.run(&format!("deallocate all; prepare q {statement}"));
        assert_settles(&server, statement, |n| {
            let answer = app.run(&format!("execute q ({})", usual.replace('#', &n.to_string())));
            assert_eq!(values(&answer).len(), 1);
        });
        for (arguments, expected, most) in later {
            let (answer, read) = execute(&mut app, arguments);
            assert!(
                answer == *expected && read <= *most,
                "{statement}: {arguments}: {answer}, {read}"
            );
        }
    }
}

const SALES: &str = "create table sale (id int primary key, day int, amount int, customer int, body jsonb, state text);
    insert into sale select n, n / 4, n * 7919 % 4000, c, jsonb_build_object('c', c),
            case n % 1000 when 0 then 'open' else 'paid' end
        from generate_series(1, 4000) n, lateral (select 1 + n % 2 * (n % 1000)) s (c);
    create index on sale (day);
    create index on sale (amount);
    create index on sale (customer);
    create index on sale ((body ->> 'c'));
    create index on sale (day) where state = 'open';
    analyze";

fn rows_read(app: &mut Wire, message: Vec<u8>) -> u64 {
    let total = |app: &mut Wire| -> u64 {
        let sql = "select (select sum(seq_tup_read) from pg_stat_user_tables)
            + (select sum(idx_tup_read) from pg_stat_user_indexes)";
        values(&app.run(sql))[0].parse().expect("a count")
    };
    let before = total(app);
    assert_eq!(errors(&app.exchange(&[message])), "");
    total(app) - before
}

#[test]
fn earlier_values_do_not_decide_the_plan_of_later_ones() {
    let server = start();
    let mut app = Wire::start(&server);
    app.run(SALES);
    for (rest, usual, other) in [
        ("day >= $1 and day < $2 order by amount limit 5", "#0 #1", "0 9999"),
        ("customer = any ($1) order by id limit 5", "{#2,#4}", "{1,4}"),
        ("customer in ($1, $2) order by id limit 5", "#2 #4", "4 1"),
        ("(customer = $1 or day = $2) order by id limit 5", "#2 #", "1 7"),
        ("customer = abs($1::int) order by day limit 5", "#2", "-1"),
        ("body ->> 'c' = $1 order by day limit 5", "#2", "1"),
        ("day between $1 and $2 and state = $3", "#0 #1 paid", "0 9999 open"),
    ] {
        let sql = format!("select * from sale where {rest}");
        let messages = |values: &str| {
            let values: Vec<&str> = values.split(' ').collect();
            let with_literal =
                |sql: String, (n, value)| sql.replace(&format!("${n}"), &format!("'{value}'"));
            let simple = (1..).zip(&values).fold(sql.clone(), with_literal);
            [frontend::query(&simple), unnamed(&sql, &values)]
        };
        for message in (1..=12).flat_map(|n| messages(&usual.replace('#', &n.to_string()))) {
            assert_eq!(errors(&app.exchange(&[message])), "", "{rest}");
        }
        for message in [messages(other), messages(other)].concat() {
            let read = rows_read(&mut app, message);
            assert!(read <= 100, "{rest}: {read}");
        }
    }
}

#[test]
fn values_that_leave_the_best_plan_unchanged_are_not_planned() {
    let server = start();
    let mut app = Wire::start(&server);
    app.run(SALES);
    for sql in [
        "select id from sale where day > $1 order by day limit 5",
        "select amount * $1 from sale where day between $1 and $1 + 2",
        "select case when customer = $1 then 1 end from sale where day between $1 and $1 + 2",
        "select id from sale order by id limit 5 offset $1",
        "select id from sale where body ->> 'c' = $1",
    ] {
        assert_settles(&server, sql, |n| {
            assert_eq!(errors(&app.exchange(&[unnamed(sql, &[&(100 + n).to_string()])])), "");
        });
    }
}

#[test]
fn explain_shows_the_shared_plan_that_would_run() {
    let server = start();
    let mut app = Wire::start(&server);
    app.run(SALES);
    app.run("set plan_cache_mode = force_generic_plan");
    let query =
        |customer| format!("select * from sale where customer = {customer} order by day limit 5");
    let plan = |app: &mut Wire, explain: &str| {
        values(&app.run(&format!("{explain} {}; select 1", query(1)))).concat()
    };
    assert!(plan(&mut app, "explain").contains("Filter: (customer = 1)"));
    (2..8).for_each(|customer| drop(app.run(&query(customer))));
    assert_eq!(rows_read(&mut app, frontend::query(&query(1))), 2000);
    for explain in ["explain", "/* a */ explain analyze", "explain (analyze on, costs off)"] {
        let shown = plan(&mut app, explain);
        assert!(shown.contains("Index Cond: (customer = $1)"), "{shown}");
    }
    app.run("reset plan_cache_mode");
    assert!(plan(&mut app, "explain").contains("Filter: (customer = 1)"));
}

#[test]
fn explain_analyze_runs_the_whole_statement_after_a_long_comment() {
    let server = start();
    let mut app = Wire::start(&server);
    app.run(TABLES);
    for price in 100..106 {
        app.run(&format!("delete from item where price > {price}"));
    }
    // EXPLAIN looks for a shared plan in the first 128 KiB, which end before the last condition.
    let (before, after) = ("explain analyze /*", "*/ delete from item where price > 5");
    let comment = "x".repeat((128 << 10) - before.len() - after.len());
    app.run(&format!("{before}{comment}{after} and id = 8"));
    assert_eq!(values(&app.run("select count(*) from item")), ["19"]);
}

#[test]
fn function_reuses_custom_plans() {
    let server = start();
    let mut app = Wire::start(&server);
    app.run(
        "create table numbers as select generate_series(1, 5000) n;
        create index on numbers (n);
        analyze;
        create function find(wanted int) returns bigint language plpgsql as $$ begin
            return (select sum(n) from numbers where wanted is null or n = wanted); end $$",
    );
    assert_settles(&server, "function", |n| {
        let answer = app.exchange(&[unnamed("select find($1) + find(null)", &[&n.to_string()])]);
        assert_eq!(values(&answer), [(n + 12_502_500).to_string()]);
    });
}

#[test]
fn inserted_rows_share_a_plan_whichever_has_a_whole_number_or_null() {
    let server = start();
    let mut app = Wire::start(&server);
    app.run("create table mixed (a numeric, b text, c bool, d float8, e interval)");
    assert_settles(&server, "insert", |n| {
        let mut rows =
            [format!("({n}, -0, true, -0, null)"), format!("(0.5, {n}.0, null, 1.5, null)")];
        let mut expected = [format!("{n},0,t,0"), format!("0.5,{n}.0,1.5")];
        rows.rotate_left(n as usize % 2);
        expected.rotate_left(n as usize % 2);
        let returning = "returning concat_ws(',', a, b, c, d, e)";
        let answer = app.run(&format!("insert into mixed values {} {returning}", rows.join(", ")));
        assert_eq!(values(&answer), expected);
    });
}

#[test]
fn join_within_one_tenant_reads_its_first_rows_by_index() {
    let server = start();
    let mut app = Wire::start(&server);
    app.run(
        "create table account (id int primary key, tenant int, name text);
        create table payment (id int primary key, tenant int, account int, at int);
        insert into account select n, n % 40, n from generate_series(1, 400) n;
        insert into payment select n, n % 40, 1 + (n - 1) % 400, n from generate_series(1, 8000) n;
        create index on account (tenant);
        create index on payment (account);
        create index on payment (tenant, at);
        analyze;
        prepare q (int, int) as select a.name || ' ' from payment p join account a on a.id = p.account
            where p.tenant = $1 and a.tenant = $2 order by p.at desc limit 5",
    );
    let (answer, read) = execute(&mut app, "3, 3");
    assert_eq!(answer, "363 323 283 243 203 ");
    assert!(read <= 60, "{read}");
}
