//! Physical plans: what the executor runs.
//!
//! Each node yields rows; an expression of a node sees its input's row (joins: left columns, then
//! right columns).

mod row_locks;

use std::sync::Arc;

use catalog::partitions::Members;
use catalog::{AttributeNumber, Constraint, Index, Relation};
pub use syntax::ast::{LockStrength, LockWait};
use types::{Oid, SqlError, SqlType, sqlstate};

pub use self::row_locks::{CarriedSide, LockTarget, Recheck, RecheckSource};
use crate::expression::{Aggregate, ExecParameter, Expr, SortKey, WindowCall};
use crate::optimize::Rules;
use crate::partitions::Pruning;

/// An operator with its output columns and its cost estimate.
pub struct Plan {
    pub operator: Operator,
    pub columns: Arc<[OutputColumn]>,
    pub estimate: Estimate,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OutputColumn {
    pub name: String,
    pub ty: SqlType,
    /// The source table and column that RowDescription reports; 0 for a computed column.
    pub table: Oid,
    pub attribute: AttributeNumber,
}

/// Costs in PostgreSQL's unit (one sequential page read is 1.0).
#[derive(Clone, Copy, Debug, PartialEq, Default)]
pub struct Estimate {
    pub startup_cost: f64,
    pub total_cost: f64,
    pub rows: f64,
    pub width: u32,
}

#[derive(Clone)]
pub enum Operator {
    /// Literal rows of expressions. A SELECT without FROM reads a single row without columns.
    Values {
        rows: Vec<Vec<Expr>>,
    },
    Scan(Box<Scan>),
    /// A relation of pg_catalog or information_schema. `equals` are conditions `column =
    /// expression` that the catalog may use to generate fewer rows; `filter` checks them again.
    /// `columns` are positions in the relation's columns, which the system columns follow.
    VirtualScan {
        relation: Arc<Relation>,
        columns: Vec<usize>,
        equals: Vec<(crate::optimize::system_catalogs::Key, Expr)>,
        filter: Option<Expr>,
    },
    /// Keeps the rows that satisfy `condition`. If `one_time` is set, the condition uses no input
    /// column and is evaluated once, before the input starts.
    Filter {
        input: Box<Plan>,
        condition: Expr,
        one_time: bool,
        /// The cost that may be spent before such a test on finding out that the input is empty.
        peek_budget: f64,
    },
    Project {
        input: Box<Plan>,
        expressions: Vec<Expr>,
    },
    /// Evaluates the set-returning functions in the select list. For each input row, the number of
    /// output rows is that of the longest function result.
    ProjectSet {
        input: Box<Plan>,
        items: Vec<ProjectSetItem>,
    },
    /// Functions in FROM, including `ROWS FROM (…)` and `WITH ORDINALITY`. This operator has no
    /// input.
    FunctionScan {
        functions: Vec<SetCall>,
        ordinality: bool,
    },
    Sort {
        input: Box<Plan>,
        keys: Vec<SortKey>,
        /** Input is already ordered by this many leading keys. */
        presorted: usize,
    },
    /// The first `limit` rows of the sorted input.
    TopN {
        input: Box<Plan>,
        keys: Vec<SortKey>,
        /// The number of leading sort keys by which the input is already ordered. Rows that are
        /// equal in these keys form a group, and reading stops after the group that contains the
        /// last wanted row.
        presorted: usize,
        limit: Expr,
        offset: Option<Expr>,
        with_ties: bool,
    },
    /// LIMIT and OFFSET. For WITH TIES, `with_ties` holds the sort keys.
    Limit {
        input: Box<Plan>,
        limit: Option<Expr>,
        offset: Option<Expr>,
        with_ties: Option<Vec<SortKey>>,
    },
    /// DISTINCT over all columns, by hashing.
    Distinct {
        input: Box<Plan>,
    },
    /// DISTINCT ON over an input sorted by `keys`: the first row of each group.
    DistinctOn {
        input: Box<Plan>,
        keys: Vec<Expr>,
    },
    /// Groups rows and computes aggregates. Each output row has the group keys, then the
    /// aggregates, then, with several grouping sets, the `int4` bit mask for GROUPING().
    Aggregate(Box<AggregateNode>),
    /// Computes window functions. Each output row has the input's columns, then the results of
    /// `calls`. The input must be sorted by `partition`, then by `order`.
    Window {
        input: Box<Plan>,
        partition: Vec<Expr>,
        order: Vec<SortKey>,
        calls: Vec<WindowCall>,
    },
    NestedLoop(Box<NestedLoop>),
    HashJoin(Box<HashJoin>),
    MergeJoin(Box<MergeJoin>),
    /// A nested loop that searches an index of the right table for each left row, in batches.
    IndexJoin(Box<IndexJoin>),
    SetOperation {
        left: Box<Plan>,
        right: Box<Plan>,
        kind: SetKind,
        all: bool,
    },
    /// Concatenates or merges the rows of its inputs, for UNION ALL and partitioned tables.
    /// `pruning` skips inputs at run time, once the parameters are known.
    Append {
        inputs: Vec<Plan>,
        pruning: Option<Box<Pruning>>,
        /// If not empty, every input is sorted by these keys, and the inputs are merged in that
        /// order.
        order: Vec<SortKey>,
    },
    /// WITH RECURSIVE. `start` is the non-recursive term. `step` is the recursive term, which reads
    /// the previous iteration's rows through the [`Operator::WorkingTable`] that has the same `id`.
    Recursive {
        id: usize,
        start: Box<Plan>,
        step: Box<Plan>,
        distinct: bool,
        /// For each column, the format of the sort keys that UNION compares instead of its values.
        distinct_formats: Vec<Option<functions::collations::KeyFormat>>,
        /// The ids of the WITH queries that read the recursive query's working table. They are
        /// computed again in each iteration.
        dependent_ctes: Vec<usize>,
    },
    WorkingTable {
        id: usize,
    },
    /// A WITH query used more than once, or MATERIALIZED: computed once per statement, on first
    /// use. The plan is in [`Statement::ctes`].
    CteScan {
        id: usize,
    },
    /// Caches its input so that it can be read again (the inner side of a nested loop).
    Materialize {
        input: Box<Plan>,
    },
    /// Locks rows for FOR UPDATE, FOR KEY SHARE and the like. Each entry of `tables` names the
    /// input column that holds one table's row key.
    LockRows {
        input: Box<Plan>,
        tables: Vec<LockTarget>,
        /// Whether the parent node may stop reading early, for example under LIMIT. Rows are then
        /// locked one at a time.
        is_limited: bool,
        /// Set if the statement [locks at its fetches](Effects::locks_at_fetch), and its input can be
        /// computed for one row.
        recheck: Option<Box<Recheck>>,
    },
    Insert(Box<Insert>),
    Update(Box<Update>),
    Delete(Box<Delete>),
    Merge(Box<Merge>),
}

/// A whole statement's plan.
pub struct Statement {
    pub root: Plan,
    /// WITH queries by id. Data-modifying ones run to completion even if their result is not read.
    pub ctes: Vec<Cte>,
    /// How many execution parameter slots the executor provides.
    pub exec_parameters: usize,
    /// Types of `$1` …, as given or inferred.
    pub parameters: Vec<SqlType>,
    pub kind: StatementKind,
    /// Relations the plan depends on, for privileges, schema checks and invalidation.
    pub relations: Vec<RelationUse>,
    /// The user-defined functions that the statement calls, for privileges and dependencies.
    pub routines: Vec<Oid>,
    /// Whether the statement does only small, bounded work, such as point lookups or a short VALUES
    /// list. It may then run directly on the task that serves the connection.
    pub is_trivial: bool,
    /// Whether the statement never blocks and calls no user-defined function. As long as its
    /// executions finish quickly, the statement may run directly on the task that serves the
    /// connection, like a statement with `is_trivial`.
    pub is_self_contained: bool,
    /// Whether the statement's meaning depends on its parameter values, because they select the
    /// partial index of ON CONFLICT. Such a generic plan must not run, and such a custom plan must
    /// not be reused.
    pub needs_values: bool,
    pub effects: Effects,
    /// For a reusable custom plan, the parameter values that it serves.
    pub assumptions: Option<Box<crate::optimize::assumptions::Assumptions>>,
}

/// What a statement does besides computing its rows. It decides whether rows may be computed before
/// they are asked for.
#[derive(Clone, Copy, Debug, Default)]
pub struct Effects {
    /// The statement calls a volatile function or locks rows.
    pub is_volatile: bool,
    /// The statement is volatile for another reason than its row locks.
    pub calls_volatile: bool,
    /// As `calls_volatile`, apart from the projection at the top of the plan.
    pub calls_volatile_below_output: bool,
    /// The statement is interleaved, and must not lock its rows before they are fetched, because it has
    /// SKIP LOCKED or a volatile condition.
    pub locks_at_fetch: bool,
    /// The plan may reuse a result that would differ after a change of a setting.
    pub assumes_fixed_settings: bool,
    /// Other statements may run between two rows of the result, as for a cursor or a FOR loop.
    pub is_interleaved: bool,
    /// The rules that have changed the plan in ways that EXPLAIN does not print.
    pub unprinted_rules: Rules,
}

impl Statement {
    /// Whether the statement is a query without a data-modifying WITH query.
    pub fn only_reads(&self) -> bool {
        self.kind == StatementKind::Select && self.ctes.iter().all(|cte| !cte.modifies)
    }

    /// Whether the statement has a locking clause, such as FOR UPDATE.
    pub fn has_locking_clause(&self) -> bool {
        self.relations.iter().any(|used| used.access == Access::Lock)
    }
}

pub struct Cte {
    pub name: String,
    pub plan: Plan,
    pub modifies: bool,
    /// How many chunks of a query that locks rows are read before the statement writes.
    pub chunks_read_first: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StatementKind {
    Select,
    Insert,
    Update,
    Delete,
    Merge,
    /// CALL of a procedure.
    Call,
}

#[derive(Clone)]
pub struct RelationUse {
    pub relation: Arc<Relation>,
    pub access: Access,
    /// Columns read or written, for column privileges.
    pub columns: Vec<AttributeNumber>,
    /// The role whose privileges are checked (a view's owner); `None` is the current user.
    pub check_as: Option<Oid>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    Select,
    Insert,
    Update,
    Delete,
    /// SELECT with a locking clause such as FOR UPDATE.
    Lock,
}

/// A scan of a stored table.
#[derive(Clone)]
pub struct Scan {
    pub relation: Arc<Relation>,
    /// The table's alias, if it differs from its name. Only EXPLAIN uses it.
    pub alias: Option<String>,
    /// The position in `relation.indexes` of the index to scan. If `None`, the scan reads the table
    /// in storage order, which is the order of the primary key if there is one.
    pub index: Option<usize>,
    /// The index entry has all needed columns, so the row is not fetched.
    pub index_only: bool,
    /// The ranges of the chosen index (or of the primary key) to read, one after the other. If the
    /// list is empty, the scan reads all rows.
    pub ranges: Vec<IndexRange>,
    pub direction: protocol::storage::Direction,
    /// The output columns.
    pub columns: Vec<ScanColumn>,
    /// The condition that rows must satisfy, as an expression over the scan's output columns. It is
    /// pushed down to storage where possible.
    pub filter: Option<Expr>,
    /// A constant limit on the number of rows, after filtering.
    pub limit: Option<u64>,
    /// A bitmap scan: indexes select the rows, which are read in storage order. `index` and
    /// `ranges` are then empty.
    pub bitmap: Option<Box<Bitmap>>,
    /// If set, the scan is an approximate nearest-neighbor search. `index` is then the vector
    /// index, and `ranges` is empty.
    pub nearest: Option<Box<Nearest>>,
    /// The positions in the table of the columns that are only passed on to an UPDATE or DELETE, or
    /// tested for NULL. The scan does not load their large values.
    pub unread: Vec<usize>,
}

/// An approximate nearest-neighbor search in a vector index. It yields rows by ascending distance.
#[derive(Clone)]
pub struct Nearest {
    /// The call of the distance function, over the scan's columns.
    pub distance: Expr,
    /// The position of the query vector among the call's two arguments.
    pub query: usize,
    /// The number of rows that will probably be read, or 1 if the LIMIT is not a constant.
    pub rows: f64,
    /// The estimated number of rows that are read for each row that reaches the LIMIT.
    pub rows_per_result: f64,
    /// The estimated size of the table.
    pub table_rows: f64,
    pub probes: Probes,
    /// Whether a row is returned even if a farther one has already been returned.
    pub is_relaxed: bool,
}

/// The setting that determines how many of a vector index's lists a search reads.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Probes {
    /// `ivfflat.probes`.
    Lists(u32),
    /// `hnsw.ef_search`, divided by its default.
    Factor(f64),
}

impl Probes {
    /// How many of `count` lists are read in any case.
    pub fn least(self, count: usize) -> usize {
        match self {
            Probes::Lists(wanted) => (wanted as usize).clamp(1, count.max(1)),
            // The pending list and the nearest one come first.
            Probes::Factor(_) => 2 + self.patience(count),
        }
    }

    /// After how many consecutive lists without a wanted row a search stops, if it adapts to the data.
    pub fn patience(self, count: usize) -> usize {
        let factor = match self {
            Probes::Lists(_) => 1.0,
            Probes::Factor(factor) => factor,
        };
        (2.0 * (count.max(64) as f64).sqrt() * factor).ceil() as usize
    }
}

/// The index searches of a bitmap scan. They may return false positives, so the scan's filter keeps
/// all conditions, including those that the indexes use.
#[derive(Clone)]
pub struct Bitmap {
    pub source: BitmapSource,
    /// The conditions that the index searches use. `rest` holds the scan's other conditions. Both
    /// fields are expressions over the scan's columns, and are kept for EXPLAIN.
    pub recheck: Expr,
    pub rest: Option<Expr>,
    /// If the searches find more index entries than this, the whole table is read instead.
    pub entries_max: Option<usize>,
}

#[derive(Clone)]
pub enum BitmapSource {
    Index {
        /// The position of the searched index in `relation.indexes`.
        index: usize,
        /// The position of the searched column among the index's columns.
        column: usize,
        class: functions::inverted::InvertedClass,
        operator: &'static str,
        argument: Expr,
        /// The whole condition that this search implements, as an expression over the scan's
        /// columns. It is kept for EXPLAIN.
        condition: Expr,
        estimate: Estimate,
    },
    /// Ranges of a B-tree or hash index.
    Ranges {
        index: usize,
        ranges: Vec<IndexRange>,
        /// The condition that these ranges implement, as an expression over the scan's columns. It
        /// is kept for EXPLAIN.
        condition: Expr,
        estimate: Estimate,
    },
    And(Vec<BitmapSource>),
    Or(Vec<BitmapSource>),
}

impl BitmapSource {
    /// The position, among the table's indexes, of the first index that this part of a bitmap scan
    /// searches.
    pub fn first_index(&self) -> Option<usize> {
        match self {
            BitmapSource::Index { index, .. } | BitmapSource::Ranges { index, .. } => Some(*index),
            BitmapSource::And(sources) | BitmapSource::Or(sources) => {
                sources.first()?.first_index()
            }
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScanColumn {
    /// 0-based position in `relation.columns`.
    Attribute(usize),
    /// The row's storage key, which is its `ctid`. Update, Delete and LockRows need it.
    RowKey,
    TableOid,
    /// The system column `xmin`, which identifies the version of the row.
    Xmin,
    /// The system column `xmax`. It is always zero, because a visible row has not been replaced.
    Xmax,
}

/// A range of an index: equalities on the leading columns, then bounds on at most one column.
/// Values have the column's type, or one with the same key encoding. A NULL bound or value matches
/// nothing.
#[derive(Clone, Default)]
pub struct IndexRange {
    pub equal: Vec<EqualTo>,
    pub low: Option<Bound>,
    pub high: Option<Bound>,
    /// Whether the range excludes NULLs in the first index column that is not fixed by equality. A
    /// lower or upper bound on that column excludes them too.
    pub not_null: bool,
    /// If set, the scan looks up rows by this storage key (`ctid`) instead of by index columns. The
    /// other fields are then empty.
    pub row: Option<Expr>,
}

impl IndexRange {
    pub fn values(&self) -> impl Iterator<Item = &Expr> {
        let equal = self.equal.iter().filter_map(|to| match to {
            EqualTo::Value(value) | EqualTo::AnyOf(value) => Some(value),
            EqualTo::IsNull | EqualTo::Each => None,
        });
        equal.chain(self.low.iter().chain(&self.high).map(|end| &end.value)).chain(&self.row)
    }

    pub fn values_mut(&mut self) -> impl Iterator<Item = &mut Expr> {
        let equal = self.equal.iter_mut().filter_map(|to| match to {
            EqualTo::Value(value) | EqualTo::AnyOf(value) => Some(value),
            EqualTo::IsNull | EqualTo::Each => None,
        });
        let bounds = self.low.iter_mut().chain(&mut self.high).map(|end| &mut end.value);
        equal.chain(bounds).chain(&mut self.row)
    }
}

#[derive(Clone)]
pub enum EqualTo {
    Value(Expr),
    /// `= ANY (array)`: one look-up per distinct element, in the index's order.
    AnyOf(Expr),
    IsNull,
    /// A skip scan, which searches the index once for each distinct value of the column. If the
    /// column has too many distinct values, the scan reads every index entry instead. Conditions on
    /// later index columns then do not narrow the read.
    Each,
}

#[derive(Clone)]
pub struct Bound {
    pub value: Expr,
    pub inclusive: bool,
}

#[derive(Clone)]
pub enum ProjectSetItem {
    Plain(Expr),
    Set(SetCall),
}

/// A set-returning function call; a function that is not set-returning yields one row.
#[derive(Clone)]
pub struct SetCall {
    pub function: functions::FunctionRef,
    pub arguments: Vec<Expr>,
    pub argument_types: Vec<Oid>,
    /// The types of the output columns. A record result counts as one column for each field.
    pub columns: Vec<SqlType>,
}

#[derive(Clone)]
pub struct AggregateNode {
    pub input: Plan,
    pub keys: Vec<Expr>,
    /// Grouping sets, as lists of positions in `keys`. Plain GROUP BY is one set with all keys. An
    /// empty set always yields one row.
    pub sets: Vec<Vec<usize>>,
    pub aggregates: Vec<Aggregate>,
    /// The input is sorted by the keys, so the rows of a group are adjacent.
    pub sorted: bool,
    /// Whether the executor appends a column with the bit mask that identifies each row's grouping
    /// set, for `GROUPING()`.
    pub with_grouping_mask: bool,
    /// If set, an error caused by one group's values does not fail the statement. That group's
    /// aggregates are NULL instead, and an extra boolean column at the end of the row marks the
    /// group as failed.
    pub marks_failed_groups: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JoinKind {
    Inner,
    Left,
    Right,
    Full,
    /// A semi-join: yields the left rows that have a match, with only the left columns.
    Semi,
    /// An anti-join: yields the left rows that have no match, with only the left columns.
    Anti,
    /// The anti-join for NOT IN. It differs from `Anti` in that a NULL on either side makes the
    /// comparison unknown, which also rejects the left row.
    NullAwareAnti,
}

#[derive(Clone)]
pub struct NestedLoop {
    pub left: Plan,
    pub right: Plan,
    pub kind: JoinKind,
    /// The values that the join passes from its left side to its right side, for LATERAL references
    /// and index lookups. Each is a parameter slot and an expression over the left row. The slots
    /// are set before each rescan of the right side.
    pub parameters: Vec<(ExecParameter, Expr)>,
    /// The join condition, evaluated over the left row followed by the right row.
    pub condition: Option<Expr>,
    /// Whether the right side's rows may be reused for a left row with identical `parameters`. A join
    /// without parameters reuses the matches of a left row, for one that is identical in the columns
    /// that `condition` reads.
    pub is_memoized: bool,
}

#[derive(Clone)]
pub struct HashJoin {
    /// The probe side.
    pub left: Plan,
    /// The build side.
    pub right: Plan,
    pub kind: JoinKind,
    /// The hash keys, evaluated over the left row. `right_keys` are evaluated over the right row,
    /// and corresponding keys have the same type.
    pub left_keys: Vec<Expr>,
    pub right_keys: Vec<Expr>,
    /// The join condition other than the key equalities, evaluated over the left row followed by
    /// the right row.
    pub condition: Option<Expr>,
    pub mode: HashJoinMode,
}

#[derive(Clone)]
pub enum HashJoinMode {
    Plain,
    /// A semi-join that hashes the rows that it filters. It is a `Right` join without a condition
    /// that yields each matched right row once, with NULL in the left columns.
    RightSemi,
    /// As `RightSemi`, but yields the unmatched right rows.
    RightAnti,
    /// The right side is the same in each run of the join, and is read once for the whole
    /// statement. The kind is `Inner`, `Left`, `Semi` or `Anti`, there may be no keys, and the rows
    /// keep the order of both sides.
    KeepsTable {
        /// If the left side is one row without columns, a plan that gives the join's rows without a
        /// hash table. The first few runs use it.
        direct: Option<Box<Plan>>,
    },
    /// As `KeepsTable`, for a right side that differs between runs. Each run reads it only as far as
    /// its left rows need.
    OnDemand,
}

#[derive(Clone)]
pub struct MergeJoin {
    /// The left input. Both inputs are sorted by their join keys, ascending with NULLs last.
    pub left: Plan,
    pub right: Plan,
    pub kind: JoinKind,
    pub left_keys: Vec<Expr>,
    pub right_keys: Vec<Expr>,
    pub condition: Option<Expr>,
}

#[derive(Clone)]
pub struct IndexJoin {
    pub left: Plan,
    /// The join kind, which is one of `Inner`, `Left`, `Semi` and `Anti`.
    pub kind: JoinKind,
    /// The index scan that runs for each left row. Its range bounds are expressions over the left
    /// row, and its filter is an expression over the scan's output columns.
    pub scan: Scan,
    /// The part of the join condition that the index search does not enforce. It is evaluated over
    /// the left row followed by the scan's columns.
    pub condition: Option<Expr>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SetKind {
    Union,
    Intersect,
    Except,
}

/// The target table of a write, with its constraints and indexes. Expressions are over the table's
/// full row (`relation.columns` order, dropped columns NULL).
#[derive(Clone)]
pub struct Target {
    pub relation: Arc<Relation>,
    pub checks: Vec<Check>,
    /// The bound keys and predicate of each index, by position in `relation.indexes`.
    pub indexes: Vec<TargetIndex>,
    pub outgoing: Vec<OutgoingKey>,
    pub incoming: Vec<IncomingKey>,
    /// The stored generated columns: each one's position in the row, and its expression over that
    /// row.
    pub generated: Vec<(usize, Expr)>,
    /// The defaults for ON DELETE or ON UPDATE SET DEFAULT: position in the row, and expression.
    pub defaults: Vec<(usize, Expr)>,
    pub exclusions: Vec<Exclusion>,
    /// If the table is partitioned, the information needed to route each row to its partition.
    pub partitions: Option<Arc<Partitions>>,
    /// If the table is a partition: one partition constraint for its parent, and one for each
    /// further ancestor.
    pub bounds: Vec<PartitionBound>,
}

/// An exclusion constraint, or a deferrable unique key, which is checked in the same way.
#[derive(Clone)]
pub struct Exclusion {
    pub constraint: Oid,
    pub name: String,
    /// True for a deferrable unique or primary key, false for an exclusion constraint.
    pub is_key: bool,
    pub deferrable: bool,
    pub initially_deferred: bool,
    /// The position, in `relation.indexes`, of the index that enforces the constraint.
    pub index: usize,
    /// The bound key expressions of the index that enforces the constraint.
    pub keys: TargetIndex,
    /// The number of leading index columns that are compared by `=`.
    pub equal: usize,
    /// Whether the index has this layout: first the columns that the constraint compares with `=`,
    /// then exactly one more column. That column is ascending, and holds range values that must not
    /// overlap.
    pub is_ordered: bool,
    /// The condition under which two rows conflict. It is evaluated over the index columns of one
    /// row followed by those of the other. If it is `None`, two rows conflict whenever their first
    /// `equal` index columns are equal.
    pub condition: Option<Expr>,
    /// The positions of the index columns, in the order in which the constraint lists them.
    pub written: Vec<usize>,
}

/// The error for an ON CONFLICT whose arbiter is a deferrable constraint. This is not allowed,
/// because ON CONFLICT must detect a conflict immediately.
pub fn deferrable_arbiter_error(constraint: &str) -> SqlError {
    SqlError::new(
        sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE,
        "ON CONFLICT does not support deferrable unique constraints/exclusion constraints as \
         arbiters",
    )
    .constraint(constraint)
}

/// The partitions of a table.
pub struct Partitions {
    /// The partition key expressions, evaluated over the table's row.
    pub key: Vec<Expr>,
    pub members: Arc<Members>,
    /// All leaf partitions, ordered by table id.
    pub leaves: Vec<Arc<Relation>>,
}

/// A partition constraint: the row's key must route to `partition`.
#[derive(Clone)]
pub struct PartitionBound {
    /// The partition key expressions, evaluated over the row of the partition that is written to.
    pub key: Vec<Expr>,
    pub members: Arc<Members>,
    pub partition: Oid,
}

#[derive(Clone)]
pub struct Check {
    pub name: String,
    pub condition: Expr,
}

/// A row-level security check over the table's full row. Fails with 42501 unless the condition
/// holds.
#[derive(Clone)]
pub struct PolicyCheck {
    pub row: CheckedRow,
    /// The name of the restrictive policy that this check enforces. If `None`, the condition is the
    /// OR of the permissive policies.
    pub policy: Option<String>,
    pub condition: Expr,
}

/// The row that a policy check applies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CheckedRow {
    /// The row that INSERT proposes. It is checked even if ON CONFLICT updates an existing row
    /// instead.
    Inserted,
    /// The new version of an updated row.
    Updated,
    /// The existing row that INSERT … ON CONFLICT DO UPDATE found, before the update.
    Conflicting,
    /// The row that MERGE is about to update.
    MergeUpdated,
    MergeDeleted,
}

#[derive(Clone)]
pub struct TargetIndex {
    pub index: Index,
    /// The expression of each key column of the index.
    pub keys: Vec<Expr>,
    pub predicate: Option<Expr>,
}

/// A foreign key from the table being written to a parent table. The referenced parent row must
/// exist.
#[derive(Clone)]
pub struct OutgoingKey {
    pub constraint: Constraint,
    pub parent: Arc<Relation>,
    /// Position of the unique index in `parent.indexes`.
    pub parent_index: usize,
    /// The positions of the referencing columns in the row being written, in the order of the
    /// referenced index's columns.
    pub columns: Vec<usize>,
}

/// A foreign key that references the table being written. The executor needs it to run the foreign
/// key's ON DELETE and ON UPDATE actions.
#[derive(Clone)]
pub struct IncomingKey {
    pub constraint: Constraint,
    /// The referencing table. The executor binds this table as a write target only when a cascading
    /// action must modify it.
    pub child: Arc<Relation>,
    /// The positions of the referencing columns in the child table's row.
    pub child_columns: Vec<usize>,
    /// The positions of the referenced columns in the row being written.
    pub columns: Vec<usize>,
    /// The position in `child.indexes` of an index that starts with the foreign key's referencing
    /// columns, if there is such an index.
    pub child_index: Option<usize>,
}

#[derive(Clone)]
pub struct Insert {
    pub target: Target,
    /// The rows to insert. Each has exactly the table's columns in the order of `relation.columns`,
    /// with defaults filled in and NULL for dropped columns.
    pub input: Plan,
    pub on_conflict: Option<OnConflict>,
    /// The RETURNING list. It is evaluated over the stored row followed by its system columns.
    pub returning: Option<Vec<Expr>>,
    /// The WITH CHECK OPTION conditions, evaluated over the new row. A violation fails with 44000.
    /// The `name` of each check is the name of its view.
    pub view_checks: Vec<Check>,
    pub policy_checks: Vec<PolicyCheck>,
}

#[derive(Clone)]
pub struct OnConflict {
    /// The positions in `relation.indexes` of the arbiter indexes. If the list is empty, a conflict
    /// in any unique index counts.
    pub arbiters: Vec<usize>,
    pub action: ConflictAction,
}

#[derive(Clone)]
pub enum ConflictAction {
    Nothing,
    /// ON CONFLICT DO UPDATE. Its expressions are evaluated over the existing row followed by the
    /// proposed (EXCLUDED) row.
    Update {
        assignments: Vec<(usize, Expr)>,
        condition: Option<Expr>,
    },
}

#[derive(Clone)]
pub struct Update {
    pub target: Target,
    /// The input of UPDATE. Each of its rows has all columns of the existing row, then that row's
    /// storage key, then the other columns that the statement needs.
    pub input: Plan,
    /// The SET items: the position of each assigned column in the table's row, and its new value as
    /// an expression over the input row.
    pub assignments: Vec<(usize, Expr)>,
    /// The RETURNING list. It is evaluated over the concatenation of the new row, the input row and
    /// the new row's system columns.
    pub returning: Option<Vec<Expr>>,
    /// WITH CHECK OPTION conditions, over the new row.
    pub view_checks: Vec<Check>,
    pub policy_checks: Vec<PolicyCheck>,
    /// If the UPDATE only increments `merge = delta` columns, this lists their positions. Two
    /// UPDATEs that only increment do not conflict with each other.
    pub delta_columns: Vec<usize>,
}

#[derive(Clone)]
pub struct Delete {
    pub target: Target,
    /// The input of DELETE. As for [`Update`], each of its rows has all columns of the row to
    /// delete, then that row's storage key, then the other columns that the statement needs.
    pub input: Plan,
    /// The RETURNING list. It is evaluated over the deleted row followed by the input row.
    pub returning: Option<Vec<Expr>>,
}

#[derive(Clone)]
pub struct Merge {
    pub target: Target,
    /// The input of MERGE. Each of its rows has all columns of the existing target row, then that
    /// row's storage key, then the source's columns. If no target row matched, the target columns
    /// and the key are NULL.
    pub input: Plan,
    pub actions: Vec<MergeAction>,
    pub policy_checks: Vec<PolicyCheck>,
    /// The RETURNING list. It is evaluated over the concatenation of the new row (the old row for
    /// DELETE), the input row, the text of `merge_action()` and the target row's system columns.
    pub returning: Option<Vec<Expr>>,
}

#[derive(Clone)]
pub struct MergeAction {
    pub matched: MergeMatch,
    /// The AND condition of the WHEN clause, evaluated over the input row.
    pub condition: Option<Expr>,
    pub action: MergeKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MergeMatch {
    Matched,
    NotMatchedByTarget,
}

#[derive(Clone)]
pub enum MergeKind {
    /// One expression for each column of the new row, evaluated over the input row.
    Insert(Vec<Expr>),
    Update(Vec<(usize, Expr)>),
    Delete,
    Nothing,
}
