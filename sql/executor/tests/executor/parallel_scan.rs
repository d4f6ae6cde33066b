//! Parallel scans return the same rows, in the same order, as serial scans, and stop when they are
//! dropped.

use std::sync::Arc;

use crate::support::*;
use executor::{Environment, Execution, RowCodec};
use planner::expression::Expr;
use planner::plan::{
    AggregateNode, HashJoin, HashJoinMode, JoinKind, Operator, Plan, Scan, ScanColumn,
    StatementKind,
};
use protocol::storage::Direction;
use types::{Datum, oid};

const ROWS: i32 = 60_000;

fn filled(budget: usize) -> (Arc<catalog::Relation>, Arc<MemoryEnv>) {
    let columns =
        vec![table_column(1, "id", oid::INT4, true), table_column(2, "half", oid::INT4, false)];
    let relation = Arc::new(table(1, "numbers", columns, vec![table_index(1, "pk", &[1], true)]));
    let env = MemoryEnv::new(budget);
    let codec = RowCodec::new(&relation).expect("valid");
    let mut rows = env.rows.lock();
    for number in 0..ROWS {
        let row = ints(&[number, number / 2]);
        let key = codec.row_key(&row, || unreachable!("there is a primary key")).expect("valid");
        rows.insert(key, codec.row_value(&row).expect("valid"));
    }
    drop(rows);
    (relation, env)
}

/// Extracts the id of each row, in result order.
fn numbers(rows: &[types::Row]) -> Vec<i32> {
    let number = |row: &types::Row| match (&row[0], &row[1]) {
        (Datum::Int4(half), Datum::Int4(number)) if *half == number / 2 => *number,
        other => panic!("{other:?} was not stored"),
    };
    rows.iter().map(number).collect()
}

fn scan(relation: &Arc<catalog::Relation>, direction: Direction, filter: Option<Expr>) -> Plan {
    let scan = Scan {
        relation: Arc::clone(relation),
        alias: None,
        index: None,
        index_only: false,
        ranges: Vec::new(),
        direction,
        columns: vec![ScanColumn::Attribute(1), ScanColumn::Attribute(0)],
        filter,
        limit: None,
        bitmap: None,
        nearest: None,
        unread: Vec::new(),
    };
    plan(Operator::Scan(Box::new(scan)), 2)
}

#[test]
fn parallel_scan_preserves_key_order() {
    for budget in [64 << 20, 1 << 20] {
        let (relation, env) = filled(budget);
        let all = query(scan(&relation, Direction::Ascending, None), &env).expect("valid");
        assert!(numbers(&all).into_iter().eq(0..ROWS));
        let backwards = query(scan(&relation, Direction::Descending, None), &env).expect("valid");
        assert!(numbers(&backwards).into_iter().eq((0..ROWS).rev()));
        let odd = call(&EQUAL, call(&ADD, column(0), column(0)), column(1));
        let even = query(scan(&relation, Direction::Ascending, Some(odd)), &env).expect("valid");
        assert!(numbers(&even).into_iter().eq((0..ROWS).step_by(2)));
    }
}

#[test]
fn dropped_parallel_scan_stops_helper_threads() {
    let (relation, env) = filled(64 << 20);
    let statement = statement(scan(&relation, Direction::Ascending, None), StatementKind::Select);
    let shared: Arc<dyn Environment> = Arc::clone(&env) as Arc<dyn Environment>;
    let mut execution = Execution::start(statement, Vec::new(), shared).expect("valid");
    let mut seen = 0;
    while seen < 12_000 {
        seen += execution.next_batch(1000).expect("valid").expect("there is more").len();
    }
    drop(execution);
    // Each running helper thread holds a reference to `env`, so wait until only this test's
    // reference is left.
    let started = std::time::Instant::now();
    while Arc::strong_count(&env) > 1 {
        assert!(started.elapsed().as_secs() < 60, "a helper thread is still running");
        std::thread::yield_now();
    }
}

#[test]
fn parallel_scan_returns_helper_thread_error_in_scan_order() {
    let (relation, env) = filled(64 << 20);
    let codec = RowCodec::new(&relation).expect("valid");
    let broken = codec.row_key(&ints(&[40_000, 0]), || unreachable!()).expect("valid");
    env.rows.lock().insert(broken, bytes::Bytes::from_static(b"?"));
    let statement = statement(scan(&relation, Direction::Ascending, None), StatementKind::Select);
    let shared: Arc<dyn Environment> = env;
    let mut execution = Execution::start(statement, Vec::new(), shared).expect("valid");
    let mut seen = 0;
    let error = loop {
        match execution.next_batch(512) {
            Ok(Some(rows)) => {
                let next = seen + rows.len() as i32;
                assert!(numbers(&rows).into_iter().eq(seen..next));
                seen = next;
            }
            Ok(None) => panic!("the broken row was left out"),
            Err(error) => break error,
        }
    };
    assert!(seen <= 40_000, "{seen}");
    assert_eq!(error.sqlstate(), "XX001");
}

#[test]
fn hash_join_results_are_unchanged_by_filtering_the_probe_side_scan() {
    let (relation, env) = filled(64 << 20);
    let wanted: Vec<i32> = vec![3, 3, 700, 29_999, 70_000];
    let join = |kind, nested: bool| {
        let rows: Vec<types::Row> = wanted.iter().map(|&key| ints(&[key])).collect();
        let mut left = scan(&relation, Direction::Ascending, None);
        if nested {
            // Add a semi-join that keeps all rows. The parent join must then push the Bloom filter
            // of its keys through this semi-join to reach the scan.
            let keys: Vec<types::Row> = (0..ROWS / 2).map(|key| ints(&[key])).collect();
            left = plan(
                Operator::HashJoin(Box::new(HashJoin {
                    left,
                    right: values(&keys),
                    kind: JoinKind::Semi,
                    left_keys: vec![column(0)],
                    right_keys: vec![column(0)],
                    condition: None,
                    mode: HashJoinMode::Plain,
                })),
                2,
            );
        }
        let join = HashJoin {
            left,
            right: values(&rows),
            kind,
            left_keys: vec![column(0)],
            right_keys: vec![column(0)],
            condition: None,
            mode: HashJoinMode::Plain,
        };
        let found = query(plan(Operator::HashJoin(Box::new(join)), 3), &env).expect("valid");
        found.len()
    };
    for nested in [false, true] {
        // Each key of the right input matches two left rows, except 70,000, which matches none. The
        // right input contains the key 3 twice.
        assert_eq!(join(JoinKind::Inner, nested), 8);
        assert_eq!(join(JoinKind::Semi, nested), 6);
        assert_eq!(join(JoinKind::Right, nested), 9);
        assert_eq!(join(JoinKind::Left, nested), ROWS as usize + 2);
        assert_eq!(join(JoinKind::Anti, nested), ROWS as usize - 6);
    }
}

#[test]
fn hash_join_results_are_unchanged_by_filtering_the_build_side_scan() {
    let (relation, env) = filled(64 << 20);
    let count = |kind| {
        let rows: Vec<types::Row> = [3, 3, 29_999, 70_000].map(|key| ints(&[key])).to_vec();
        let mut right = scan(&relation, Direction::Ascending, None);
        right.estimate.rows = f64::from(ROWS);
        let join = HashJoin {
            left: values(&rows),
            right,
            kind,
            left_keys: vec![column(0)],
            right_keys: vec![column(0)],
            condition: None,
            mode: HashJoinMode::Plain,
        };
        query(plan(Operator::HashJoin(Box::new(join)), 3), &env).expect("valid").len()
    };
    assert_eq!(count(JoinKind::Inner), 6);
    assert_eq!(count(JoinKind::Left), 7);
    assert_eq!(count(JoinKind::Semi), 3);
    assert_eq!(count(JoinKind::Anti), 1);
    assert_eq!(count(JoinKind::Right), ROWS as usize + 2);
    assert_eq!(count(JoinKind::Full), ROWS as usize + 3);
}

/// Builds an aggregation plan that groups by the first `keys` columns and sums the next column
/// twice. `filter` applies only to the first sum.
fn grouped(input: Plan, keys: usize, sets: &[&[usize]], filter: Option<Expr>) -> Plan {
    let mut sum = sum_of(keys);
    sum.filter = filter;
    let with_grouping_mask = sets.len() > 1;
    let node = AggregateNode {
        input,
        keys: (0..keys).map(column).collect(),
        sets: sets.iter().map(|set| set.to_vec()).collect(),
        aggregates: vec![sum, sum_of(keys)],
        sorted: keys == 0,
        with_grouping_mask,
        marks_failed_groups: false,
    };
    let width = keys + 2 + usize::from(with_grouping_mask);
    plan(Operator::Aggregate(Box::new(node)), width)
}

#[test]
fn partial_aggregation_matches_serial_aggregation() {
    // The three divisors produce batches with few groups, batches with nearly as many groups as
    // partial aggregation accepts, and batches with too many groups. A short run gives each
    // divisor only some of the cases.
    for (divisor, short_cases) in [(1_000, 2..4), (4, 1..2), (1, 0..1)] {
        let columns = [("group", 1), ("other", 2), ("number", 3)]
            .map(|(name, at)| table_column(at, name, oid::INT4, true));
        let relation =
            Arc::new(table(1, "numbers", columns.into(), vec![table_index(1, "pk", &[3], true)]));
        let codec = RowCodec::new(&relation).expect("valid");
        let rows: Vec<types::Row> =
            (0..ROWS).map(|number| ints(&[number / divisor, number % 3, number])).collect();
        let mut expected = Vec::new();
        // The 9 MiB budget has room for the parallel scan's read-ahead buffer, but not for all
        // groups.
        for budget in [64 << 20, 9 << 20] {
            let env = MemoryEnv::new(budget);
            for row in &rows {
                let key = codec.row_key(row, || unreachable!("there is a primary key"));
                let value = codec.row_value(row).expect("valid");
                env.rows.lock().insert(key.expect("valid"), value);
            }
            let stored = || {
                let scan = Scan {
                    relation: Arc::clone(&relation),
                    alias: None,
                    index: None,
                    index_only: false,
                    ranges: Vec::new(),
                    direction: Direction::Ascending,
                    columns: (0..3).map(ScanColumn::Attribute).collect(),
                    filter: None,
                    limit: None,
                    bitmap: None,
                    nearest: None,
                    unread: Vec::new(),
                };
                let mut plan = plan(Operator::Scan(Box::new(scan)), 3);
                plan.estimate.rows = f64::from(ROWS);
                plan
            };
            let odd = || Some(call(&LESS, column(1), constant(1)));
            let cases: [&dyn Fn(Plan) -> Plan; 4] = [
                &|input| grouped(input, 1, &[&[0]], None),
                &|input| grouped(input, 2, &[&[0, 1], &[1], &[]], None),
                &|input| grouped(input, 0, &[&[]], odd()),
                &|input| grouped(input, 2, &[&[0, 1]], odd()),
            ];
            let cases = if is_long() { &cases[..] } else { &cases[short_cases.clone()] };
            for (number, build) in cases.iter().enumerate() {
                let found = query(build(stored()), &env).expect("valid");
                if expected.len() == number {
                    let alone = query(build(values(&rows)), &MemoryEnv::new(256 << 20));
                    expected.push(sorted(&alone.expect("valid")));
                }
                // Use `assert!`, because a failing `assert_eq!` would print too many rows.
                assert!(sorted(&found) == expected[number], "{divisor} {budget} {number}");
            }
        }
    }
}
