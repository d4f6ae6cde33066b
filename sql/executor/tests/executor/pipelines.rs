//! Tests operators that run on the helper threads of a parallel scan. Each test compares them with
//! the ordinary operators, which it runs over a list of values. The rows, their order and the row
//! counts of EXPLAIN ANALYZE must be the same.

use std::sync::Arc;

use crate::support::*;
use executor::{Environment, Execution, RowCodec};
use functions::{FunctionBody, FunctionDef};
use planner::expression::{Aggregate, Expr, SortKey};
use planner::plan::{
    AggregateNode, HashJoin, HashJoinMode, JoinKind, Operator, Plan, Scan, ScanColumn,
    StatementKind,
};
use protocol::storage::Direction;
use types::{Datum, Row, oid};

const ROWS: i32 = 20_000;
const BUDGET: usize = 64 << 20;

/// A table of three columns: an ascending key, a scattered number that is sometimes NULL, and the
/// key divided by 500.
struct Numbers {
    relation: Arc<catalog::Relation>,
    rows: Vec<Row>,
    env: Arc<MemoryEnv>,
}

impl Numbers {
    fn new(budget: usize) -> Numbers {
        let columns = [("id", 1), ("scattered", 2), ("block", 3)]
            .map(|(name, at)| table_column(at, name, oid::INT4, false));
        let relation =
            Arc::new(table(1, "numbers", columns.into(), vec![table_index(1, "pk", &[1], true)]));
        let row = |id: i32| {
            let scattered = if id % 17 == 0 { Datum::Null } else { Datum::Int4(id * 7 % 23) };
            vec![Datum::Int4(id), scattered, Datum::Int4(id / 500)]
        };
        let rows: Vec<Row> = (0..ROWS).map(row).collect();
        let (env, codec) = (MemoryEnv::new(budget), RowCodec::new(&relation).expect("valid"));
        for row in &rows {
            let key = codec.row_key(row, || unreachable!("there is a primary key"));
            env.rows.lock().insert(key.expect("valid"), codec.row_value(row).expect("valid"));
        }
        Numbers { relation, rows, env }
    }

    fn scan(&self) -> Plan {
        let scan = Scan {
            relation: Arc::clone(&self.relation),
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
    }

    /// Runs the plan `root`. Returns its result rows, and three EXPLAIN ANALYZE counters for each
    /// plan node from the root down: rows returned, loops, and rows removed by a filter.
    fn run(&self, root: Plan) -> (Vec<Row>, Vec<[u64; 3]>) {
        let statement = statement(root, StatementKind::Select);
        let env = Arc::clone(&self.env) as Arc<dyn Environment>;
        let mut execution =
            Execution::with_instrumentation(Arc::clone(&statement), Vec::new(), env)
                .expect("valid");
        let mut rows = Vec::new();
        while let Some(batch) = execution.next_batch(1_000).expect("valid") {
            rows.extend(batch);
        }
        // The left side of a join with an empty hash table may not run.
        let counts = |plan: &Plan| {
            let actuals = execution.actuals(plan);
            actuals.map_or([0; 3], |actuals| [actuals.rows, actuals.loops, actuals.removed])
        };
        let nodes = std::iter::successors(Some(&statement.root), |plan| input_of(plan));
        (rows, nodes.map(counts).collect())
    }

    /// Builds a plan with `build` twice, once over the table scan and once over a list of the same
    /// rows. Asserts that both plans give the same result and the same row counts per node. The
    /// counts of the bottom node are not compared, because a join's Bloom filter lowers the row
    /// count of a scan.
    fn assert_same(&self, case: &str, build: impl Fn(Plan) -> Plan) {
        let (found, mut found_counts) = self.run(build(self.scan()));
        let (expected, mut expected_counts) = self.run(build(values(&self.rows)));
        // Use `assert!`, because a failing `assert_eq!` would print too many rows.
        assert!(shown(&found) == shown(&expected), "{case}");
        found_counts.pop();
        expected_counts.pop();
        assert_eq!(found_counts, expected_counts, "{case}");
    }
}

fn input_of(plan: &Plan) -> Option<&Plan> {
    match &plan.operator {
        Operator::Aggregate(node) => Some(&node.input),
        Operator::HashJoin(join) => Some(&join.left),
        Operator::Filter { input, .. }
        | Operator::Project { input, .. }
        | Operator::TopN { input, .. } => Some(&**input),
        _ => None,
    }
}

/// Returns the built-in `<` function for integers, `int4lt`. Unlike the test function [`LESS`], it
/// is leakproof.
fn less() -> &'static FunctionDef {
    builtin(66)
}

fn builtin(oid: types::Oid) -> &'static FunctionDef {
    functions::tables::all_functions().find(|function| function.oid == oid).expect("built in")
}

/// Builds a hash join of `left` with the two-column rows `right`. It matches column `key` of `left`
/// against the first column of `right`.
fn join(left: Plan, key: usize, right: &[Row], kind: JoinKind, condition: Option<Expr>) -> Plan {
    let is_left_only = matches!(kind, JoinKind::Semi | JoinKind::Anti | JoinKind::NullAwareAnti);
    let width = left.columns.len() + if is_left_only { 0 } else { 2 };
    let mut right = values(right);
    right.columns = plan(Operator::Values { rows: Vec::new() }, 2).columns;
    let (left_keys, right_keys) = (vec![column(key)], vec![column(0)]);
    let join =
        HashJoin { left, right, kind, left_keys, right_keys, condition, mode: HashJoinMode::Plain };
    plan(Operator::HashJoin(Box::new(join)), width)
}

/// Sums the first and the last column of `input`, grouped by the columns `keys`.
fn sums(input: Plan, keys: &[usize]) -> Plan {
    let node = AggregateNode {
        aggregates: vec![sum_of(0), sum_of(input.columns.len() - 1)],
        input,
        keys: keys.iter().copied().map(column).collect(),
        sets: vec![(0..keys.len()).collect()],
        sorted: keys.is_empty(),
        with_grouping_mask: false,
        marks_failed_groups: false,
    };
    plan(Operator::Aggregate(Box::new(node)), keys.len() + 2)
}

/// A build side in which some keys are missing, some are repeated, and one is NULL.
fn dimension() -> Vec<Row> {
    let mut rows: Vec<Row> = (0..30).map(|number| ints(&[number % 19, number])).collect();
    rows.push(vec![Datum::Null, Datum::Int4(99)]);
    rows
}

#[test]
fn parallel_aggregation_is_correct_over_each_join_kind() {
    use JoinKind::{Anti, Full, Inner, Left, NullAwareAnti, Right, Semi};
    let numbers = Numbers::new(BUDGET);
    for kind in [Inner, Left, Semi, Anti, Right, Full, NullAwareAnti] {
        for condition in [None, Some(call(less(), column(2), column(4)))] {
            numbers.assert_same(&format!("{kind:?} {}", condition.is_some()), |source| {
                sums(join(source, 1, &dimension(), kind, condition.clone()), &[2])
            });
        }
        numbers.assert_same(&format!("{kind:?} with an empty build side"), |source| {
            sums(join(source, 1, &[], kind, None), &[])
        });
    }
}

#[test]
fn parallel_operator_pipeline_matches_serial_execution() {
    let numbers = Numbers::new(BUDGET);
    // Grouping by column 0 makes too many groups for partial aggregation on the helper threads, so
    // the statement's thread runs the joins and filters itself.
    for keys in [&[][..], &[1], &[2, 4], &[0]] {
        numbers.assert_same(&format!("{keys:?}"), |source| {
            let input = Box::new(join(source, 1, &dimension(), JoinKind::Left, None));
            let condition = call(less(), column(4), constant(25));
            let input = Box::new(plan(
                Operator::Filter { input, condition, one_time: false, peek_budget: 0.0 },
                5,
            ));
            let expressions = vec![column(0), column(4), column(2)];
            let projected = plan(Operator::Project { input, expressions }, 3);
            sums(join(projected, 2, &dimension(), JoinKind::Left, None), keys)
        });
    }
}

#[test]
fn aggregation_over_spilled_join_matches_serial_operators() {
    let large: Vec<Row> = (0..ROWS).map(|number| ints(&[number, number % 5])).collect();
    let build = |source| {
        let lower = join(source, 0, &large, JoinKind::Inner, None);
        sums(join(lower, 1, &dimension(), JoinKind::Inner, None), &[4])
    };
    let (small, ample) = (Numbers::new(256 << 10), Numbers::new(BUDGET));
    let (found, _) = small.run(build(small.scan()));
    let (expected, _) = ample.run(build(values(&ample.rows)));
    assert_eq!(sorted(&found), sorted(&expected));
}

#[test]
fn parallel_hash_join_loses_no_probe_rows_that_were_read_ahead() {
    Numbers::new(BUDGET).assert_same("read ahead", |source| {
        let mut joined = join(source, 1, &dimension(), JoinKind::Inner, None);
        if let Operator::HashJoin(join) = &mut joined.operator {
            join.right.estimate.rows = f64::from(ROWS) * 10.0;
        }
        sums(joined, &[2])
    });
}

#[test]
fn parallel_join_with_too_many_matches_falls_back_to_serial() {
    // Only the 500 scanned rows with `block` = 30 match, and each has 4,400 matches. A batch with
    // even half of these rows has more matches than a helper thread may visit.
    let repeated: Vec<Row> = (0..4_400).map(|number| ints(&[30, number])).collect();
    let numbers = Numbers::new(BUDGET);
    let joined = join(numbers.scan(), 2, &repeated, JoinKind::Left, None);
    let (found, counts) = numbers.run(sums(joined, &[]));
    let ids = (0..i64::from(ROWS)).map(|id| if id / 500 == 30 { id * 4_400 } else { id });
    let expected = vec![Datum::Int8(ids.sum()), Datum::Int8(500 * (0..4_400).sum::<i64>())];
    assert_eq!(shown(&found), shown(&[expected]));
    assert_eq!(counts[1..], [[19_500 + 500 * 4_400, 1, 0], [20_000, 1, 0]]);
}

/// As [`sums`], with `count(*)`, and the built-in `count`, `sum`, `avg`, `min` and `max` of
/// column 1 and of the last column. Helper threads compute these from stored rows.
fn builtin_totals(input: Plan, keys: &[usize]) -> Plan {
    let aggregate = |oid, arguments: Vec<Expr>| {
        let function = builtin(oid);
        let FunctionBody::Aggregate(definition) = function.body else { panic!("no aggregate") };
        Aggregate { function: function.into(), definition, arguments, ..sum_of(0) }
    };
    let mut aggregates = vec![aggregate(2803, Vec::new())];
    for index in [1, input.columns.len() - 1] {
        let oids = [2147, 2108, 2101, 2132, 2116];
        aggregates.extend(oids.map(|oid| aggregate(oid, vec![column(index)])));
    }
    let width = keys.len() + aggregates.len();
    let Operator::Aggregate(mut node) = sums(input, keys).operator else { panic!("no aggregate") };
    node.aggregates = aggregates;
    plan(Operator::Aggregate(node), width)
}

/// A build side without repeated keys. Some keys are missing, and some values are NULL.
fn unique_dimension() -> Vec<Row> {
    let value = |number: i32| if number % 5 == 0 { Datum::Null } else { Datum::Int4(number % 4) };
    (0..19).map(|number| vec![Datum::Int4(number), value(number)]).collect()
}

#[test]
fn integer_aggregation_of_stored_rows_matches_serial_execution() {
    let numbers = Numbers::new(BUDGET);
    for keys in [&[][..], &[1], &[2, 1], &[0]] {
        numbers.assert_same(&format!("{keys:?}"), |source| builtin_totals(source, keys));
    }
}

#[test]
fn integer_aggregation_over_joins_matches_serial_execution() {
    use JoinKind::{Anti, Inner, Left, Semi};
    let numbers = Numbers::new(BUDGET);
    for kind in [Inner, Left, Semi, Anti] {
        for right in [unique_dimension(), dimension()] {
            numbers.assert_same(&format!("{kind:?} {}", right.len()), |source| {
                builtin_totals(join(source, 1, &right, kind, None), &[2])
            });
        }
    }
    numbers.assert_same("a join on a column of another join", |source| {
        let input = Box::new(join(source, 1, &unique_dimension(), Left, None));
        let expressions = vec![column(4), column(0), column(2)];
        let projected = plan(Operator::Project { input, expressions }, 3);
        builtin_totals(join(projected, 0, &unique_dimension(), Left, None), &[0, 4])
    });
}

#[test]
fn integer_comparison_in_storage_matches_filter_operator() {
    let numbers = Numbers::new(BUDGET);
    let wide = || Expr::Constant { value: Datum::Int8(9), ty: types::SqlType::new(oid::INT8) };
    let conditions = [
        call(less(), column(1), constant(9)),
        call(less(), constant(9), column(1)),
        call(less(), column(1), Expr::Constant { value: Datum::Null, ty: INT4 }),
        call(builtin(857), column(1), wide()),
        call(builtin(475), wide(), column(1)),
    ];
    for (number, condition) in conditions.into_iter().enumerate() {
        let mut filtered = numbers.scan();
        if let Operator::Scan(scan) = &mut filtered.operator {
            scan.filter = Some(condition.clone());
        }
        let input = Box::new(values(&numbers.rows));
        let filter =
            plan(Operator::Filter { input, condition, one_time: false, peek_budget: 0.0 }, 3);
        assert!(shown(&numbers.run(filtered).0) == shown(&numbers.run(filter).0), "{number}");
    }
}

fn top(input: Plan, keys: &[SortKey], limit: i32, with_ties: bool) -> Plan {
    let width = input.columns.len();
    let operator = Operator::TopN {
        input: Box::new(input),
        keys: keys.to_vec(),
        presorted: 0,
        limit: constant(limit),
        offset: Some(constant(3)),
        with_ties,
    };
    plan(operator, width)
}

#[test]
fn top_n_over_scan_keeps_ties_and_their_order() {
    let numbers = Numbers::new(BUDGET);
    let key =
        |index, descending, nulls_first| SortKey { descending, nulls_first, ..ascending(index) };
    let orders = [
        vec![key(1, false, false)],
        vec![key(1, true, true)],
        vec![key(2, true, false)],
        vec![key(1, true, false), key(2, true, false)],
    ];
    for (number, keys) in orders.iter().enumerate() {
        for (limit, with_ties) in [(10, false), (10, true), (900, false)] {
            numbers.assert_same(&format!("{number} {limit} {with_ties}"), |source| {
                top(source, keys, limit, with_ties)
            });
        }
    }
}

#[test]
fn explain_analyze_counts_rows_discarded_by_top_n_pushdown() {
    let build = |source| {
        let expressions = vec![constant(7), column(0), column(1)];
        let projected = plan(Operator::Project { input: Box::new(source), expressions }, 3);
        top(projected, &[ascending(2)], 10, true)
    };
    // With the small budget, the top-N sort must spill the rows that it keeps for WITH TIES.
    for budget in [BUDGET, 32 << 10] {
        let numbers = Numbers::new(budget);
        numbers.assert_same(&format!("{budget}"), build);
        let (_, counts) = numbers.run(build(numbers.scan()));
        assert_eq!(counts[1..], [[20_000, 1, 0]; 2]);
    }
}
