//! Runs the queries of `tests/growth` on both PostgreSQL 16 and Quorate, and compares the results.
//! A query marked `[grows]` is allowed to read more rows as the tables grow. For each such query,
//! the test checks that PostgreSQL does so too.

use growth::{Form, Workload};
use tests::postgres::Postgres;
use tests::{Options, Server};

use super::session::Session;
use super::{SIZES, grows, loaded, selected};

/// Compares Quorate's results with PostgreSQL's. A query marked `[grows]` is run at two table
/// sizes, and PostgreSQL must read more rows at the larger size. The rows that Quorate reads are
/// not measured here.
#[test]
fn growth_query_results_match_postgresql() {
    let node = Server::start(Options::default());
    let queries = selected(Workload::rows(SIZES[1]));
    // Parallel workers are disabled, because the session's statistics would not include their
    // reads.
    let postgres = Postgres::start(&["max_parallel_workers_per_gather=0"]);
    let (mut ours, mut theirs) = (Session::start(&node), loaded(&postgres.server));
    ours.load(&SIZES[1..]);
    for query in &queries {
        if query.grows {
            let read = SIZES.map(|rows| theirs.rows_read_by_postgres(query, rows));
            assert!(grows(read), "{}: PostgreSQL reads {read:?} rows", query.name);
        }
        let expected = theirs.answer(query, Form::Simple, SIZES[1]);
        for &form in query.forms() {
            assert_eq!(ours.answer(query, form, SIZES[1]), expected, "{} ({form:?})", query.name);
        }
    }
}
