//! Runs the queries of `tests/growth` on both PostgreSQL 16 and Quorate, and compares the results
//! and the execution times. A query marked `[grows]` is allowed to read more rows as the tables
//! grow. For each such query, the test checks that PostgreSQL does so too.
#![expect(clippy::print_stdout, reason = "the times are a report")]

use tests::postgres::Postgres;
use tests::{Options, Server};

use super::queries::{self, Query};
use super::session::{Form, Session};
use super::{SIZES, grows, loaded};

/// How many times each timed query is executed. A prepared statement may switch to a generic plan
/// after five executions. This count is high enough for the median time to reflect the final plan.
const TIMED_RUNS: usize = 15;

/// Compares Quorate's results with PostgreSQL's. A query marked `[grows]` is run at two table
/// sizes, and PostgreSQL must read more rows at the larger size. The rows that Quorate reads are
/// not measured here.
#[test]
fn growth_query_results_match_postgresql() {
    let node = Server::start(Options::default());
    let queries = queries::all();
    if let Ok(rows) = std::env::var("GROWTH_TIME_ROWS") {
        return compare_times(&node, &queries, rows.parse().expect("a number of rows"));
    }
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

fn compare_times(node: &Server, queries: &[Query], rows: u64) {
    let postgres = Postgres::start(&["shared_buffers=512MB", "jit=off"]);
    let (mut ours, mut theirs) = (Session::start(node), Session::start(&postgres.server));
    ours.load(&[rows]);
    theirs.load(&[rows]);
    theirs.run("VACUUM");
    let mut ratios = Vec::new();
    println!("Quorate ms  PostgreSQL ms    ratio  query");
    for query in queries {
        for &form in query.forms() {
            let runs = if query.grows { 1 } else { TIMED_RUNS };
            let [own, other] = [&mut ours, &mut theirs]
                .map(|session| session.time(query, form, rows, runs).as_secs_f64() * 1_000.0);
            println!("{own:10.3} {other:14.3} {:8.2}  {} ({form:?})", own / other, query.name);
            ratios.push(own / other);
        }
    }
    ratios.sort_by(f64::total_cmp);
    let within = ratios.iter().filter(|ratio| **ratio <= 2.0).count();
    let (count, median) = (ratios.len(), ratios[ratios.len() / 2]);
    println!(
        "{within} of {count} are within twice PostgreSQL's time; the median ratio is {median:.2}"
    );
}
