//! Tests that application queries do not read more rows as their tables grow. A query is exempt if
//! it reads more rows in PostgreSQL too. See `tests/growth/README.md`.

mod dimensions;
mod distance;
mod divided;
mod needs_setup;
mod session;
mod width;

use growth::{Form, Query, Workload};
use tests::{Options, Server, forming};

use self::session::Session;

/// The two row counts with which the main tables are loaded. Each size has its own schema.
const SIZES: [u64; 2] = [1_000, 5_000];

/// Whether a query reads significantly more rows at the larger table size. The margin allows for a
/// plan that changes with the size, and for batches that read a little ahead.
fn grows([small, large]: [u64; 2]) -> bool {
    large > small + small / 2 + 50
}

/// The workload's queries. If the environment variable `GROWTH_ONLY` is set, only those whose names
/// contain its value.
fn selected(workload: Workload) -> Vec<Query> {
    let (only, mut queries) = (std::env::var("GROWTH_ONLY").unwrap_or_default(), workload.queries);
    queries.retain(|query| query.name.contains(&only));
    assert!(!queries.is_empty(), "no query is named {only:?}");
    queries
}

/// Starts a session, and loads the test tables in both `SIZES`.
fn loaded(server: &Server) -> Session {
    let mut session = Session::start(server);
    session.load(&SIZES);
    session
}

#[test]
fn application_queries_read_no_more_rows_as_tables_grow() {
    let node = Server::start(forming::stall_tolerant(Options::default()));
    let local = loaded(&node);
    let role = forming::stall_tolerant(Options::default()).with(&["--role", "gateway"]);
    let gateway = forming::join(&node, vec![role]);
    let queries = selected(Workload::rows(SIZES[1]));
    let mut failures = Vec::new();
    for (place, mut session) in [("node", local), ("gateway", Session::start(&gateway[0]))] {
        for query in queries.iter().filter(|query| !query.grows) {
            // On the gateway node, save time by running the query in only one form: as a prepared
            // statement, if it has such a form.
            let skipped = if place == "gateway" { query.forms().len() - 1 } else { 0 };
            for &form in &query.forms()[skipped..] {
                if place == "node" {
                    session.warm_up(query, form, SIZES[1]);
                }
                let [(small, _), (large, plan)] =
                    SIZES.map(|rows| session.rows_read(query, form, rows));
                if grows([small, large]) {
                    let name = &query.name;
                    failures.push(format!(
                        "{name} ({form:?}, {place}) reads {small} rows, then {large}:\n{plan}"
                    ));
                }
            }
        }
    }
    failures.extend(divided::failures(node, &gateway[0]));
    assert!(failures.is_empty(), "{}", failures.join("\n\n"));
}

#[test]
fn rows_read_metric_includes_subqueries_dml_and_cascades() {
    let node = Server::start(Options::default());
    let mut session = Session::start(&node);
    session.run(
        "CREATE SCHEMA size_100; SET search_path = size_100;
         CREATE TABLE parent (id int PRIMARY KEY, n int) WITH (autovacuum_enabled = false);
         CREATE TABLE child (id int PRIMARY KEY, parent_id int REFERENCES parent ON DELETE CASCADE);
         INSERT INTO parent SELECT g, g FROM generate_series(1, 100) g;
         INSERT INTO child SELECT g, g FROM generate_series(1, 30) g",
    );
    for (sql, expected) in [
        ("SELECT * FROM parent WHERE n = 1", 100),
        ("SELECT (SELECT n FROM parent WHERE id = parent_id) FROM child", 60),
        ("SELECT n FROM child c JOIN parent p ON p.id = c.parent_id WHERE c.id = 1", 2),
        ("WITH u AS (UPDATE parent SET n = 0 WHERE n = 1) SELECT 1", 100),
        ("DELETE FROM parent WHERE id = 1", 31),
        ("DECLARE rows CURSOR FOR SELECT count(*) FROM parent WHERE n > 0", 100),
    ] {
        let (read, plan) = session.rows_read(&Query::new(sql, sql), Form::Simple, 100);
        assert_eq!(read, expected, "{sql}\n{plan}");
    }
}
