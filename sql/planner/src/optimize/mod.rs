//! From logical tree to physical plan, by one ordered list of named [`Rule`]s.
//!
//! [`modify::plan_statement`] applies the first group of rules, and `rewrite` the second. Then
//! [`physical`] chooses an operator for each node by cost: an access path for a table, and an order and
//! a method for joins. It applies each rule of the third group at the nodes that the rule fits.
//! A subquery that has not become a join passes
//! through the second and the third group when [`finish`] reaches its expression.
//!
//! Every rule keeps these properties of the query as it is written:
//!
//! | property | decided by |
//! | --- | --- |
//! | no expression fails for a row that the query excludes | [`failures::Failure`] |
//! | rows keep their order where the query has no join, except those of a plain table | `row_order` |
//! | no condition reveals a row that a policy or a security barrier hides | `walk::leaks` |
//! | no result is reused if a volatile function or a setting may change it | `invariants` |
//!
//! `SET quorate.disabled_rules = 'name, …'` turns rules off. A new rule needs the query of a real
//! application in `tests/growth`. The examples use `users (id, name, age)` and
//! `orders (id, user_id, total)`, with indexes on `id` and `user_id`. The test `planner_rules` runs them.
//! Where SQL cannot express a rule's result, `After` names a node of the plan.
//!
//! `EXPLAIN (RULES)` lists the rules without which it would print another plan. A rule whose effect it
//! does not print calls `Planner::note`.

// What the rules may assume.
pub mod failures;
mod invariants;
mod row_order;
mod rules;

// Rewrites of the logical tree.
mod booleans;
pub mod conditions;
pub mod decorrelate;
pub mod disjunctions;
mod duplicates;
mod equal_values;
pub mod fold;
mod inline_ctes;
mod known_subqueries;
mod laterals;
mod old_rows;
mod outer_joins;
mod postpone;
pub mod push;
mod simplify;
pub mod sublinks;
mod using_columns;

// Estimates and costs.
pub mod assumptions;
pub mod cost;
mod expression_statistics;
pub mod extended;
mod frequencies;
pub mod patterns;
mod row_goal;
mod sample_rows;
pub mod selectivity;
mod shared_filters;
mod stable_values;

// Access paths.
pub mod access;
pub mod bitmap;
pub mod implied;
mod index_conditions;
mod index_search;
pub mod index_shape;
mod key_lists;
pub mod nearest;
pub mod partitioned;
pub(crate) mod quantified;
pub mod system_catalogs;
mod unread;

// Joins.
mod index_joins;
mod join_conditions;
mod join_keys;
mod join_methods;
pub mod join_order;
mod join_removal;
pub mod joins;
mod kept_joins;
mod searched_join;
mod semi_join;

// The other operators, and whole statements.
mod aggregation;
mod append;
mod distinct;
pub(crate) mod effort;
mod extremes;
pub mod finish;
pub mod limiting;
pub mod modify;
pub mod order;
pub mod physical;
mod row_locks;
pub mod shaping;
mod windows;

use types::SqlResult;

use self::physical::Planner;
pub use self::rules::Rules;
use self::rules::{Definition, Reader, define_rules};
use crate::logical::Logical;

define_rules! {
    // 1. On the whole statement.

    /// Replaces the call of a simple SQL function with its body (`bind::inlining`).
    ///
    /// Before: `SELECT id FROM users WHERE is_adult(age)`
    /// After:  `SELECT id FROM users WHERE age >= 18`
    InlineFunctions "inline_functions";

    /// Plans a WITH query that is read once as a subquery (`inline_ctes`).
    ///
    /// Before: `WITH u AS (SELECT * FROM users) SELECT name FROM u WHERE id = 7`
    /// After:  `SELECT name FROM (SELECT * FROM users) u WHERE id = 7`
    InlineCtes "inline_ctes";

    // 2. Passes over the tree of the query, and later over that of each remaining subquery.
    // `reader` says which columns of the result are read, and whether it is read as a set, as by IN.

    /// Computes constant expressions, and simplifies conditions.
    ///
    /// Before: `SELECT name FROM users WHERE 1 = 0 OR NOT (id <> 3 + 4)`
    /// After:  `SELECT name FROM users WHERE id = 7`
    FoldConstants "fold_constants" => |planner, tree, _| simplify::fold_tree(planner, tree);

    /// Makes an outer join an inner one if a condition rejects its NULL-extended rows.
    ///
    /// Before: `SELECT name FROM users u LEFT JOIN orders ON user_id = u.id WHERE total > 95`
    /// After:  `SELECT name FROM users u JOIN orders ON user_id = u.id WHERE total > 95`
    ReduceOuterJoins "reduce_outer_joins" => |_, tree, _| outer_joins::reduce(tree);

    /// Makes a LATERAL subquery that only filters an ordinary input of its join.
    ///
    /// Before: `SELECT name, total FROM users u, LATERAL (SELECT * FROM orders WHERE user_id = u.id) o`
    /// After:  `SELECT name, total FROM users u JOIN orders ON user_id = u.id`
    FlattenLaterals "flatten_laterals" => |planner, tree, _| laterals::flatten(planner, tree);

    /// Computes the costly items of a select list only for the rows within its LIMIT.
    ///
    /// Before: `SELECT (SELECT count(*) FROM orders WHERE user_id = u.id) FROM users u ORDER BY name LIMIT 3`
    /// After:  `SELECT (SELECT count(*) FROM orders WHERE user_id = u.id)
    ///          FROM (SELECT id FROM users ORDER BY name LIMIT 3) u`
    PostponePastLimits "postpone_past_limits" => |_, tree, _| postpone::past_limits(tree);

    /// Makes EXISTS and IN a semi-join, and NOT EXISTS an anti-join.
    ///
    /// Before: `SELECT name FROM users u WHERE NOT EXISTS (SELECT FROM orders WHERE user_id = u.id)`
    /// After:  `SELECT name FROM users u LEFT JOIN orders o ON user_id = u.id WHERE o.id IS NULL`
    SubqueriesToJoins "subqueries_to_joins"
        => |planner, tree, reader| sublinks::to_joins(planner, tree, !reader.is_set);

    /// Computes a correlated aggregate for all groups at once, unless its key has an index.
    ///
    /// Before: `SELECT (SELECT max(id) FROM orders WHERE total = age) FROM users`
    /// After:  `SELECT last FROM users
    ///          LEFT JOIN (SELECT total, max(id) AS last FROM orders GROUP BY 1) o ON total = age`
    DecorrelateAggregates "decorrelate_aggregates"
        => |planner, tree, reader| decorrelate::to_joins(planner, tree, !reader.is_set);

    /// Passes the constants of a select list to the conditions and sort keys that read them.
    ///
    /// Before: `SELECT name FROM (SELECT 7 AS wanted) p JOIN users ON id = wanted`
    /// After:  `SELECT name FROM users WHERE id = 7`
    PropagateConstants "propagate_constants" => |planner, tree, _| simplify::propagate(planner, tree);

    /// Moves conditions down to their tables, where they can search an index or prune partitions.
    /// It repeats `reduce_outer_joins` for the conditions that it moves.
    ///
    /// Before: `SELECT * FROM (SELECT user_id, sum(total) FROM orders GROUP BY 1) o WHERE user_id = 7`
    /// After:  `SELECT user_id, sum(total) FROM orders WHERE user_id = 7 GROUP BY 1`
    PushFilters "push_filters" => |planner, tree, _| push::push_all(tree, planner.settings.rules);

    /// While conditions move, passes a known value across an equality (`equal_values`).
    ///
    /// Before: `SELECT name, total FROM users u LEFT JOIN orders ON user_id = u.id WHERE u.id = 7`
    /// After:  `SELECT name, total FROM users u LEFT JOIN orders ON user_id = 7 WHERE u.id = 7`
    PropagateEqualities "propagate_equalities";

    /// During `push_filters`, filters each side of a join by its part of an OR (`disjunctions`).
    ///
    /// Before: `SELECT name FROM users u JOIN orders ON user_id = u.id
    ///          WHERE age = 11 AND total = 0 OR age = 12 AND total = 1`
    /// After:  `SELECT name FROM users u JOIN orders ON user_id = u.id AND age IN (11, 12) AND total IN (0, 1)
    ///          WHERE age = 11 AND total = 0 OR age = 12 AND total = 1`
    FilterByDisjunctions "filter_by_disjunctions";

    /// During `push_filters`, filters both sides of a FULL JOIN by its USING column (`using_columns`).
    ///
    /// Before: `SELECT name, total FROM users FULL JOIN orders USING (id) WHERE id = 7`
    /// After:  `SELECT name, total FROM (SELECT * FROM users WHERE id = 7) u
    ///          FULL JOIN (SELECT * FROM orders WHERE id = 7) o USING (id)`
    FilterByUsingColumns "filter_by_using_columns";

    /// Computes a column that may fail only for the rows that the joins keep.
    ///
    /// Before: `SELECT n FROM users JOIN (SELECT id, total * 2 AS n FROM orders) o ON o.id = age WHERE name = 'u7'`
    /// After:  `SELECT total * 2 FROM users JOIN orders o ON o.id = age WHERE name = 'u7'`
    PostponeProjections "postpone_projections"
        => |planner, tree, _| postpone::projections(tree, planner.columns.effects.is_interleaved);

    /// Tests EXISTS and IN before an outer join whose nullable side they do not read.
    ///
    /// Before: `SELECT name, total FROM users u LEFT JOIN orders ON user_id = u.id
    ///          WHERE age IN (SELECT total FROM orders)`
    /// After:  `SELECT name, total FROM (SELECT * FROM users WHERE age IN (SELECT total FROM orders)) u
    ///          LEFT JOIN orders ON user_id = u.id`
    LowerSemiJoins "lower_semi_joins" => |_, tree, _| outer_joins::lower_semi_joins(tree);

    /// Omits a join, or ends it at the first match, if further matches make no difference.
    ///
    /// Before: `SELECT DISTINCT age FROM users u LEFT JOIN orders ON user_id = u.id`
    /// After:  `SELECT DISTINCT age FROM users`
    IgnoreDuplicates "ignore_duplicates"
        => |planner, tree, reader| duplicates::simplify(planner, tree, reader.columns, reader.is_set);

    /// Looks up the few values of an IN subquery, instead of testing each row against them.
    ///
    /// Before: `SELECT total FROM orders WHERE user_id IN (SELECT id FROM users WHERE name = 'u7')`
    /// After:  `SELECT total FROM (SELECT DISTINCT id FROM users WHERE name = 'u7') u JOIN orders ON user_id = u.id`
    DriveBySubqueries "drive_by_subqueries"
        => |planner, tree, _| semi_join::drive_by_subqueries(planner, tree);

    // 3. While `physical` chooses the operators, from the root down.

    /// Omits an outer join that has at most one match, which nothing reads (`join_removal`).
    ///
    /// Before: `SELECT total FROM orders LEFT JOIN users u ON u.id = user_id`
    /// After:  `SELECT total FROM orders`
    RemoveUnusedJoins "remove_unused_joins";

    /// Makes inner joins in their cheapest order (`joins`, `join_order`).
    ///
    /// Before: `SELECT total FROM orders JOIN users u ON u.id = user_id WHERE name = 'u7'`
    /// After:  `SELECT total FROM users u JOIN orders ON u.id = user_id WHERE name = 'u7'`
    ReorderJoins "reorder_joins";

    /// Computes a joined view only for the keys of the other side (`join_keys`, `searched_join`).
    ///
    /// Before: `SELECT n FROM users LEFT JOIN (SELECT user_id, sum(total) AS n FROM orders GROUP BY 1) o
    ///          ON user_id = id WHERE name = 'u7'`
    /// After:  `SELECT (SELECT sum(total) FROM orders WHERE user_id = u.id) FROM users u WHERE name = 'u7'`
    PushJoinKeys "push_join_keys";

    /// Hashes once what a repeated subquery would scan in each run (`kept_joins`).
    ///
    /// Before: `SELECT EXISTS (SELECT FROM orders WHERE total = age) FROM users`
    /// After:  `SELECT age IN (SELECT total FROM orders) FROM users`
    KeepHashTables "keep_hash_tables";

    /// Reuses the result of a subquery for identical outer values (`invariants`).
    ///
    /// Before: `SELECT (SELECT count(*) FROM orders WHERE id < age) FROM users`
    /// After:  `SELECT n FROM users JOIN (SELECT age, (SELECT count(*) FROM orders WHERE id < age) AS n
    ///          FROM users GROUP BY age) a USING (age)`
    MemoizeSubqueries "memoize_subqueries";

    /// Ends a window at the last rank that a condition accepts (`windows`).
    ///
    /// Before: `SELECT * FROM (SELECT id, row_number() OVER (ORDER BY id) AS n FROM users) u WHERE n <= 3`
    /// After:  `SELECT id, row_number() OVER (ORDER BY id) FROM users ORDER BY id LIMIT 3`
    LimitRankedWindows "limit_ranked_windows";

    /// Reads a minimum or a maximum from one end of an index (`extremes`).
    ///
    /// Before: `SELECT max(id) FROM orders`
    /// After:  `SELECT id FROM orders ORDER BY id DESC LIMIT 1`
    MinMaxByIndex "min_max_by_index";

    /// Merges the sorted inputs of a UNION ALL or a partitioned table (`append`).
    ///
    /// Before: `SELECT id FROM users UNION ALL SELECT id FROM orders ORDER BY 1 LIMIT 3`
    /// After:  `(SELECT id FROM users ORDER BY 1 LIMIT 3)
    ///          UNION ALL (SELECT id FROM orders ORDER BY 1 LIMIT 3) ORDER BY 1 LIMIT 3`
    MergeSortedInputs "merge_sorted_inputs";

    /// Tests a long list of keys by hashing (`key_lists`).
    ///
    /// Before: `SELECT id FROM users WHERE (age, name) IN ((11, 'u1'), (12, 'u2'), …)`
    /// After:  `SELECT id FROM users WHERE (age, name) IN (VALUES (11, 'u1'), (12, 'u2'), …)`
    HashKeyLists "hash_key_lists";

    /// Reads a table by an index, also for a join or for the nearest vectors (`access`, `nearest`).
    ///
    /// Before: `SELECT name FROM users WHERE id = 7`
    /// After:  `Index Scan`
    UseIndexes "use_indexes";

    /// Omits a sort, or its first keys, if the input has that order (`order`).
    ///
    /// Before: `SELECT id FROM (SELECT id FROM users ORDER BY id LIMIT 5) u ORDER BY id`
    /// After:  `SELECT id FROM users ORDER BY id LIMIT 5`
    SkipSorts "skip_sorts";

    /// Keeps only the rows within a LIMIT while it sorts (`limiting`).
    ///
    /// Before: `SELECT name FROM users ORDER BY name LIMIT 1`
    /// After:  `SELECT min(name) FROM users`
    SortFirstRows "sort_first_rows";

    /// Passes a constant LIMIT to the scan below it (`limiting`).
    ///
    /// Before: `SELECT id + 1 FROM users ORDER BY id LIMIT 3`
    /// After:  `SELECT id + 1 FROM (SELECT id FROM users ORDER BY id LIMIT 3) u`
    LimitScans "limit_scans";

    /// Ends a DISTINCT at its first row if all rows are equal (`distinct`).
    ///
    /// Before: `SELECT DISTINCT user_id FROM orders WHERE user_id = 7`
    /// After:  `SELECT user_id FROM orders WHERE user_id = 7 LIMIT 1`
    LimitEqualRows "limit_equal_rows";

    /// Groups rows in a hash table, instead of sorting them (`aggregation`).
    ///
    /// Before: `SELECT age, count(*) FROM users GROUP BY age`
    /// After:  `HashAggregate`
    HashGroups "hash_groups";

    /// Joins by hashing or merging the operands of equalities, instead of testing all pairs (`join_methods`).
    ///
    /// Before: `SELECT name FROM users JOIN orders ON total = age`
    /// After:  `Hash Join`
    JoinByKeys "join_by_keys";

    /// Swaps the sides of a RIGHT JOIN, so that it can search an index or keep an order (`join_methods`).
    ///
    /// Before: `SELECT total FROM orders RIGHT JOIN users u ON u.id = user_id WHERE name = 'u7'`
    /// After:  `SELECT total FROM users u LEFT JOIN orders ON u.id = user_id WHERE name = 'u7'`
    RightJoinsToLeft "right_joins_to_left";

    /// Sorts before a join that multiplies rows, if only the first rows are wanted (`join_methods`).
    ///
    /// Before: `SELECT name FROM users LEFT JOIN orders ON total < age ORDER BY name LIMIT 3`
    /// After:  `SELECT name FROM (SELECT * FROM users ORDER BY name LIMIT 3) u
    ///          LEFT JOIN orders ON total < age ORDER BY name LIMIT 3`
    SortBeforeJoins "sort_before_joins";

    /// Reuses the matches of a nested loop for left rows with identical values (`join_methods`).
    ///
    /// Before: `SELECT count(*) FROM users JOIN orders ON total < age`
    /// After:  `SELECT sum(n) FROM (SELECT age, count(*) AS n FROM users GROUP BY age) u JOIN orders ON total < age`
    MemoizeMatches "memoize_matches";

    /// Orders the conditions that read no column by the cost of their subqueries (`physical`).
    ///
    /// Before: `SELECT name FROM users
    ///          WHERE EXISTS (SELECT FROM orders WHERE total = 7) AND EXISTS (SELECT FROM users WHERE id = 7)`
    /// After:  `SELECT name FROM users
    ///          WHERE EXISTS (SELECT FROM users WHERE id = 7) AND EXISTS (SELECT FROM orders WHERE total = 7)`
    TestCheapestFirst "test_cheapest_first";

    /// Skips a costly condition that reads no column if a short look finds no row to filter (`physical`).
    ///
    /// Before: `SELECT name FROM users WHERE id = 7 AND EXISTS (SELECT FROM orders WHERE total = 7)`
    /// After:  `SELECT name FROM users WHERE id = 7
    ///          AND EXISTS (SELECT FROM users WHERE id = 7) AND EXISTS (SELECT FROM orders WHERE total = 7)`
    PeekAtInputs "peek_at_inputs";

    /// Does not load a large value that is only tested for NULL, or that a write does not use (`unread`).
    ///
    /// Before: `SELECT id FROM users WHERE name IS NOT NULL`
    /// After:  `SELECT id FROM (SELECT id, name IS NOT NULL AS has_name FROM users) u WHERE has_name`
    SkipUnreadValues "skip_unread_values";

    // 4. On the finished plan.

    /// Computes an expression once if it has the same value for all rows (`fold::invariants`).
    ///
    /// Before: `SELECT name FROM users WHERE age > length(current_setting('DateStyle'))`
    /// After:  `SELECT name FROM users WHERE age > (SELECT length(current_setting('DateStyle')))`
    ComputeInvariantsOnce "compute_invariants_once";
}

/// Runs the passes of the rules that are on, in their order.
fn rewrite(planner: &mut Planner<'_>, tree: &mut Logical, reader: Reader<'_>) -> SqlResult<()> {
    planner.samples.note_hidden_rows(tree, false);
    for Definition { rule, pass, .. } in RULES {
        if let Some(pass) = pass.filter(|_| planner.uses(*rule)) {
            pass(planner, tree, reader);
        }
        // The conditions are now in their places, and the later rules need estimates.
        if *rule == Rule::PushFilters {
            prepare_estimates(planner, tree)?;
        }
    }
    Ok(())
}

fn prepare_estimates(planner: &mut Planner<'_>, tree: &mut Logical) -> SqlResult<()> {
    expression_statistics::note_sources(tree, &mut planner.columns.facts);
    expression_statistics::note_groups(planner, tree, false);
    if let Some(mut assumptions) = planner.assumptions.take() {
        assumptions.add_tree(planner, tree)?;
        planner.assumptions = Some(assumptions);
    }
    shared_filters::collect(tree, false, &mut planner.filtered_tables);
    Ok(())
}
