//! Tests how often application queries wait for another region, in a region that leads no shard.

use growth::{Form, Query, Workload};
use tests::regions::{ROUND_TRIP, Regions};
use tests::server::metric;
use tests::wait::poll;
use tests::wire::values;
use tests::{Options, forming};

use super::selected;
use super::session::Session;

const ROWS: u64 = 1_000;
/// Without `GROWTH_ONLY`, one query in this many runs.
const SHORT_STEP: usize = 7;
/// A wait is counted by its length, so a stall of the machine can add one.
const ATTEMPTS: usize = 4;
const METRIC: &str = "quorate_cross_region_waits_total";
/// The queries that take more than one lock request in locking mode, with their number.
const KNOWN: [(&str, u64); 0] = [];

/// The most waits that a query may have before its commit.
fn allowed(query: &Query, concurrency: &str) -> u64 {
    let text = query.simple.to_lowercase();
    let has = |words: &[&str]| words.iter().any(|word| text.contains(word));
    let takes_locks = has(&["insert ", "update", "delete ", "merge ", " share"]);
    let requests = match concurrency {
        "locking" => {
            KNOWN.iter().find(|one| one.0 == query.name).map_or(takes_locks.into(), |one| one.1)
        }
        _ => has(&["skip locked"]).into(),
    };
    requests + u64::from(has(&["advisory"]))
}

#[test]
fn application_queries_wait_for_another_region_at_most_once() {
    let options = forming::stall_tolerant(Options::default());
    let regions = Regions::start(&["east", "west", "witness"], &options);
    regions.lead_from("east");
    Session::start(&regions.nodes[0]).load(&[ROWS]);
    regions.spread(ROUND_TRIP);
    let far = &regions.nodes[1];
    let (mut session, waits) = (Session::start(far), || metric(far, METRIC).unwrap_or(0.0) as u64);
    assert_all_counts_agree(&mut session, waits);
    // Every snapshot waits until the leaders have adapted their timestamp lead to the new distance.
    let are_reads_local = || {
        let before = waits();
        (0..10).for_each(|_| drop(session.run("TABLE categories")));
        (waits() == before).then_some(())
    };
    assert!(poll(forming::PLACED_LIMIT, are_reads_local).is_some(), "reads keep waiting");

    let step = if std::env::var_os("GROWTH_ONLY").is_some() { 1 } else { SHORT_STEP };
    let (queries, mut failures) = (selected(Workload::rows(ROWS)), Vec::new());
    for concurrency in ["optimistic", "locking"] {
        session.run(&format!("SET quorate.concurrency = {concurrency}"));
        for query in queries.iter().filter(|query| !query.grows).step_by(step) {
            let measure = |session: &mut Session| {
                let before = waits();
                session.execute(query, Form::Simple);
                waits() - before
            };
            let attempts = (0..ATTEMPTS).map(|_| {
                session.with_statement(query, Form::Simple, ROWS, |session| {
                    session.in_transaction(query, measure)
                })
            });
            let over: Vec<_> =
                attempts.take_while(|count| *count > allowed(query, concurrency)).collect();
            if over.len() == ATTEMPTS {
                failures.push(format!("{} ({concurrency}) waits {over:?} times", query.name));
            }
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

/// EXPLAIN ANALYZE, `sys.statements` and the metric all count one wait for a row lock. The first attempts
/// fail until the node has measured its distance.
fn assert_all_counts_agree(session: &mut Session, waits: impl Fn() -> u64) {
    let explain = "EXPLAIN ANALYZE UPDATE categories SET name = '' WHERE id = 1";
    session.run(&format!("SET search_path = {}", growth::schema(ROWS)));
    session.run("SET quorate.concurrency = locking");
    let mut counts = None;
    let agreed = poll(forming::PLACED_LIMIT, || {
        session.run("SELECT pg_stat_statements_reset(); BEGIN; TABLE categories");
        let before = waits();
        let plan = values(&session.run(explain));
        let measured = waits() - before;
        session.run("ROLLBACK");
        let stored = "SELECT cross_region_waits FROM sys.statements WHERE query LIKE 'EXPLAIN%'";
        let stored = values(&session.run(stored));
        let is_shown = plan.iter().any(|line| line == "Cross-Region Waits: 1");
        let is_one = is_shown && measured == 1 && stored == ["1"];
        counts = Some((plan, measured, stored));
        is_one.then_some(())
    });
    assert!(agreed.is_some(), "{counts:?}");
}
