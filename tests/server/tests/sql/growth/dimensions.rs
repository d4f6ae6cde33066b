//! Tests that a statement does no more work among ten times the tables, partitions or roles, or with ten
//! times the list items or bytes per value. The work of one marked `[grows]` may grow in proportion.

use growth::{Form, Query, Workload};
use tests::server::{http_get, metric};
use tests::{Options, Server, forming};

use super::session::Session;

/// The counted metrics, each with the increase per run that counts as noise. Threads report their
/// allocations in batches, and the node has background work.
const METRICS: [(&str, f64); 3] = [
    ("quorate_allocations_total", 600.0),
    ("quorate_journal_written_bytes_total", 1_000.0),
    ("quorate_plans_total", 1.0),
];
const ROWS_READ: (&str, f64) = ("rows read", 50.0);
const RUNS: u32 = 4;
/// A prepared statement is planned for its first executions, and then reuses a plan.
const PREPARED_WARM_UP_RUNS: u32 = 6;
/// Background work can only raise a count, so a count that is too high is taken again.
const ATTEMPTS: usize = 3;

/// The values of the [`METRICS`]. A request allocates, so one request reads them all.
fn read_metrics(node: &Server) -> [f64; 3] {
    let (_, text) = http_get(node.http_address(), "/metrics").expect("the metrics");
    METRICS.map(|(name, _)| {
        let lines = text.lines().filter(|line| line.starts_with(name));
        lines.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).sum()
    })
}

/// The increase of each of the [`METRICS`] in one run, and then the rows read.
fn work(node: &Server, session: &mut Session, query: &Query, form: Form, size: u64) -> Vec<f64> {
    let mut counts: Vec<f64> = session.with_statement(query, form, size, |session| {
        let mut run = || session.in_transaction(query, |session| session.execute(query, form));
        for _ in 0..if form == Form::Prepared { PREPARED_WARM_UP_RUNS } else { 1 } {
            run();
        }
        let before = read_metrics(node);
        for _ in 0..RUNS {
            run();
        }
        read_metrics(node)
            .iter()
            .zip(before)
            .map(|(after, before)| (after - before) / f64::from(RUNS))
            .collect()
    });
    let is_ddl =
        ["CREATE", "ALTER", "DROP", "GRANT"].iter().any(|word| query.simple.starts_with(word));
    counts.push(if is_ddl { 0.0 } else { session.rows_read(query, form, size).0 as f64 });
    counts
}

/// Describes each count that has grown too much.
fn excess(query: &Query, small: &[f64], large: &[f64]) -> Vec<String> {
    let factor = if query.grows { 15.0 } else { 1.5 };
    let counts = METRICS.iter().chain([&ROWS_READ]).zip(small.iter().zip(large));
    counts
        .filter(|((_, noise), (small, large))| **large > **small * factor + noise)
        .map(|((name, _), (small, large))| format!("{name} {small:.0}, then {large:.0}"))
        .collect()
}

/// Creates the workload's tables, and returns its queries. Each runs only in its last form.
fn set_up(session: &mut Session, dimension: &str, size: u64) -> Vec<(Query, Form)> {
    let workload = Workload::dimension(dimension, size);
    session.set_up(&workload);
    let with_form = |query: Query| {
        let form = *query.forms().last().expect("a query has a form");
        (query, form)
    };
    workload.queries.into_iter().filter(|query| !query.is_benchmark_only).map(with_form).collect()
}

fn check(dimension: &str, size: u64) {
    let node = Server::start(forming::stall_tolerant(Options::default()));
    let mut session = Session::start(&node);
    session.run(growth::CREATE_ROLE);
    // The larger tables must not exist yet, because they would be in the same catalog.
    let small: Vec<Vec<f64>> = set_up(&mut session, dimension, size)
        .iter()
        .map(|(query, form)| work(&node, &mut session, query, *form, size))
        .collect();
    let mut failures = Vec::new();
    for ((query, form), small) in set_up(&mut session, dimension, size * 10).iter().zip(small) {
        let attempt =
            |_| excess(query, &small, &work(&node, &mut session, query, *form, size * 10));
        let failed = (0..ATTEMPTS).map(attempt).take_while(|excess| !excess.is_empty());
        if let Some(excess) = failed.collect::<Vec<_>>().get(ATTEMPTS - 1) {
            failures.push(format!("{} ({form:?}): {}", query.name, excess.join("; ")));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    for (name, _) in METRICS {
        assert!(metric(&node, name).is_some(), "the node does not export {name}");
    }
}

#[test]
fn work_grows_as_expected_with_the_number_of_tables() {
    check("tables", 8);
}

#[test]
fn work_grows_as_expected_with_the_number_of_partitions() {
    check("partitions", 5);
}

#[test]
fn work_grows_as_expected_with_the_number_of_roles() {
    check("roles", 30);
}

#[test]
fn work_grows_as_expected_with_the_number_of_list_items() {
    check("lists", 30);
}

#[test]
fn work_grows_as_expected_with_the_size_of_values() {
    check("values", 500);
}
