//! Tests which statements the driver treats as read-only, and which it sends to the writer.

use super::*;

fn assert_writer(statements: &[&str]) {
    for sql in statements {
        assert!(!is_read_only(sql), "{sql}");
    }
}

#[test]
fn plain_queries_are_read_only() {
    for sql in [
        "SELECT * FROM account WHERE id = $1",
        "select 'insert; for update' /* delete */, \"update\" from t -- nextval('s')",
        "select count(*), pg_catalog.LOWER(a) from s.t join u using (id) group by 2 limit 5",
        "with r as (select a from t) select * from r union all (select 1)",
        "select rank() over (order by a), now(), a::numeric(8, 2) from t where b in (select 1)",
        "select * from generate_series(1, 3) g, unnest(array[1]) u, (select 1) s",
        "values (1), (2)",
        "select 1; select 2;",
    ] {
        assert!(is_read_only(sql), "{sql}");
    }
}

#[test]
fn writes_and_utility_statements_go_to_the_writer() {
    assert_writer(&[
        "insert into t values (1) returning a",
        "update t set a = 1",
        "create table t as select 1",
        "explain analyze delete from t",
        "set search_path = a",
        "call p()",
        "select 1; delete from t",
        "select 1 end; delete from t",
    ]);
}

#[test]
fn writes_inside_queries_go_to_the_writer() {
    assert_writer(&[
        "with d as (delete from t returning a) select * from d",
        "with a as (select 1), b as (insert into t values (1) returning a) select 1",
        "with a as (select 1) update t set a = 1",
        "select a into u from t",
        "select a into u from t union select 1",
    ]);
}

#[test]
fn locking_clauses_go_to_the_writer() {
    assert_writer(&[
        "select * from t for update",
        "select * from t for no key update",
        "select * from t limit 1 for share skip locked",
        "select * from t for key share",
        "select * from (select * from t for update) s",
        "select 1 where exists (select 1 from t for share)",
        "(table t for update)",
    ]);
}

#[test]
fn unknown_functions_go_to_the_writer_from_any_clause() {
    assert_writer(&[
        "select nextval('s')",
        "select lower(f(a)) from t",
        "select app.lower('a')",
        "select \"LOWER\"('a')",
        "select * from f()",
        "select * from t, lateral f(a) x",
        "select * from generate_series(1, f())",
        "select * from unnest(array[f()])",
        "select 1 from t join u on f()",
        "select 1 from t order by f()",
        "select 1 limit f()",
        "select count(*) filter (where f()) from t",
        "select sum(a) over (order by f()) from t",
        "select array(select f())",
        "values (pg_advisory_lock(1))",
        "select a operator(app.+) b from t",
    ]);
}

#[test]
fn system_views_go_to_the_writer() {
    assert_writer(&[
        "select * from pg_stat_activity",
        "select * from SYS.nodes",
        "select * from only pg_locks",
    ]);
}

#[test]
fn unparsable_and_oversized_input_goes_to_the_writer() {
    assert_writer(&[
        "",
        ";",
        "select 'a",
        "select * from t where",
        &format!("select '{}'", "a".repeat(MAXIMUM_BYTES)),
        &format!("select 1{}", ",1".repeat(MAXIMUM_TOKENS)),
        &format!("select 1{}", "+1".repeat(MAXIMUM_TOKENS / 2 - 1)),
        &format!("select {}1{}", "abs(".repeat(100), ")".repeat(100)),
        &format!("select {}1", "- ".repeat(500)),
    ]);
}
