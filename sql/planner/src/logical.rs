//! The logical tree between binder and optimizer.
//!
//! Every column that a node produces has a [`ColumnId`] that is unique in the statement, and
//! expressions refer to columns by that id (`Expr::Column { index }` is a `ColumnId` until the
//! physical plan is built). So a condition can move between nodes unchanged, and a derived table
//! that only selects columns needs no node.
//!
//! A subquery in an expression is stored outside the tree, in [`Columns::subqueries`]. Until the
//! subquery is planned, its [`crate::expression::SubPlan`] holds a placeholder: an
//! [`Operator::CteScan`] whose id is the index into that list. The subquery receives the columns of
//! outer queries as execution parameters. The `SubPlan` lists these columns, so a walk over the
//! expressions finds them.

use std::sync::Arc;

use catalog::{AttributeNumber, Relation};
use syntax::ast::{LockStrength, LockWait};
use types::{Datum, Oid, SqlType};

use crate::expression::{Aggregate, ExecParameter, Expr, SortKey, WindowCall};
use crate::partitions::Level;
use crate::plan::{
    Check, ConflictAction, Estimate, JoinKind, MergeMatch, Operator, OutputColumn, Plan,
    PolicyCheck, RelationUse, ScanColumn, SetCall, SetKind, Target,
};

pub type ColumnId = usize;

/// The columns that follow a table's own, in this order. `ctid` is the row key.
pub const SYSTEM_COLUMNS: [(&str, Oid, ScanColumn); 4] = [
    ("ctid", types::oid::TID, ScanColumn::RowKey),
    ("tableoid", types::oid::OID, ScanColumn::TableOid),
    ("xmin", types::oid::XID, ScanColumn::Xmin),
    ("xmax", types::oid::XID, ScanColumn::Xmax),
];

/// The ids of the system columns of a table row. The row's first column has the id `first`, and the
/// table has `width` ordinary columns.
pub fn system_columns(first: ColumnId, width: usize) -> std::ops::Range<ColumnId> {
    first + width..first + width + SYSTEM_COLUMNS.len()
}

/// The name, type and origin of a column.
#[derive(Clone, Debug)]
pub struct ColumnFacts {
    pub name: String,
    pub ty: SqlType,
    /// The source table, if the column is an unchanged table column; otherwise 0.
    pub table: Oid,
    pub attribute: AttributeNumber,
    /// Whether the column is declared NOT NULL. Use this only for estimates: an outer join or a
    /// grouping set can still make the column NULL.
    pub is_declared_not_null: bool,
    /// The only column from which this one is computed, for estimates.
    pub computed_from: Option<ColumnId>,
    /// For a grouping key of a joined subquery, the estimated number of groups.
    pub groups: Option<f64>,
    /// The first condition on this column that was tried on the values of its statistics.
    pub sampled: std::sync::OnceLock<Box<crate::optimize::selectivity::Sampled>>,
    /// The statistics of the column's sort keys, once a condition on them was estimated.
    pub key_statistics: std::sync::OnceLock<Option<Box<crate::ColumnStatistics>>>,
}

/// The state that all nodes of one statement share: columns, subqueries, WITH queries and
/// dependencies.
#[derive(Default)]
pub struct Columns {
    /// The tables whose `ctid` column the statement refers to.
    pub addressed_tables: Vec<Oid>,
    /// The marker columns that no whole-row reference has used so far. A marker column is an extra
    /// column on the nullable side of an outer join. It shows whether the join found a match. If
    /// there was none, a whole-row reference to that side must be NULL.
    pub unused_markers: std::collections::BTreeSet<ColumnId>,
    pub facts: Vec<ColumnFacts>,
    /// The columns that a subquery, view or WITH query has passed on to an enclosing query.
    pub derived: std::collections::BTreeSet<ColumnId>,
    /// For a column that is a copy of another one, the original. It decides which table column the
    /// client is told.
    pub originals: std::collections::BTreeMap<ColumnId, ColumnId>,
    pub subqueries: Vec<Option<Subquery>>,
    pub ctes: Vec<BoundCte>,
    pub exec_parameters: usize,
    pub relations: Vec<RelationUse>,
    /// The user-defined functions that the statement calls.
    pub routines: Vec<types::Oid>,
    /// See [`crate::plan::Statement::needs_values`].
    pub needs_values: bool,
    pub effects: crate::plan::Effects,
    /// The number of working tables allocated so far. Each recursive query has one.
    pub working_tables: usize,
    /// For the working table of each recursive query, how many times the query's recursive term
    /// refers to it.
    pub working_uses: Vec<usize>,
    /// The hidden SEARCH and CYCLE columns of each recursive query's working table. Only one scan
    /// reads a working table, and these are the column ids in that scan.
    pub working_hidden: Vec<Vec<ColumnId>>,
}

/// A subquery of an expression, not yet planned.
pub struct Subquery {
    pub input: Logical,
    pub columns: Vec<ColumnId>,
    /// Whether only the subquery's first row is needed, as for EXISTS.
    pub first_row_only: bool,
}

impl Subquery {
    pub fn new(input: Logical, columns: Vec<ColumnId>, first_row_only: bool) -> Subquery {
        Subquery { input, columns, first_row_only }
    }
}

pub struct BoundCte {
    pub name: String,
    pub bound: Bound,
    pub modifies: bool,
    /// Declared AS MATERIALIZED.
    pub materialized: bool,
}

impl Columns {
    pub fn add(&mut self, name: &str, ty: SqlType) -> ColumnId {
        limits::check();
        self.facts.push(ColumnFacts {
            computed_from: None,
            groups: None,
            sampled: Default::default(),
            key_statistics: Default::default(),
            name: name.to_owned(),
            ty: ty.collated(ty.collation.of_column()),
            table: 0,
            attribute: 0,
            is_declared_not_null: false,
        });
        self.facts.len() - 1
    }

    /// Adds consecutive ids for a table's columns and then its system columns. Returns the first
    /// id.
    pub fn add_table(&mut self, relation: &Relation) -> ColumnId {
        limits::check();
        let first = self.facts.len();
        self.facts.reserve(relation.columns.len() + SYSTEM_COLUMNS.len());
        for column in &relation.columns {
            self.facts.push(ColumnFacts {
                computed_from: None,
                groups: None,
                sampled: Default::default(),
                key_statistics: Default::default(),
                name: column.name.clone(),
                ty: column_type(column),
                table: relation.oid,
                attribute: column.number,
                is_declared_not_null: column.not_null,
            });
        }
        for (name, ty, _) in SYSTEM_COLUMNS {
            self.facts.push(ColumnFacts {
                computed_from: None,
                groups: None,
                sampled: Default::default(),
                key_statistics: Default::default(),
                name: name.to_owned(),
                ty: SqlType::new(ty),
                table: relation.oid,
                attribute: 0,
                is_declared_not_null: true,
            });
        }
        first
    }

    pub fn slot(&mut self) -> ExecParameter {
        self.exec_parameters += 1;
        self.exec_parameters - 1
    }

    pub fn column(&self, id: ColumnId) -> Expr {
        Expr::Column { index: id, ty: self.facts[id].ty }
    }

    /// Stores a subquery for later planning, and returns a placeholder for its plan.
    pub fn unplanned(&mut self, subquery: Subquery) -> Arc<Plan> {
        self.subqueries.push(Some(subquery));
        Arc::new(Plan {
            operator: Operator::CteScan { id: self.subqueries.len() - 1 },
            columns: Arc::from([]),
            estimate: Estimate::default(),
        })
    }

    pub fn output(&self, id: ColumnId) -> OutputColumn {
        let (facts, original) = (&self.facts[id], &self.facts[self.original(id)]);
        OutputColumn {
            name: facts.name.clone(),
            ty: facts.ty,
            table: original.table,
            attribute: original.attribute,
        }
    }

    fn original(&self, id: ColumnId) -> ColumnId {
        self.originals.get(&id).copied().unwrap_or(id)
    }

    pub fn note_copy(&mut self, copy: ColumnId, of: ColumnId) {
        self.originals.insert(copy, self.original(of));
    }
}

/// A column of a query's result.
#[derive(Clone, Debug)]
pub struct Output {
    pub name: String,
    pub id: ColumnId,
}

/// A scan of a stored or virtual relation.
#[derive(Clone)]
pub struct Table {
    pub relation: Arc<Relation>,
    pub alias: String,
    /// The id of the table's first column. Its other columns have the following ids, and the system
    /// columns come last.
    pub first: ColumnId,
    pub filter: Vec<Expr>,
    /// Whether the scan's filter enforces row-level security. If so, only leakproof conditions may
    /// be added to it.
    pub guarded: bool,
}

impl Table {
    pub fn end(&self) -> ColumnId {
        self.row_key() + SYSTEM_COLUMNS.len()
    }

    pub fn row_key(&self) -> ColumnId {
        self.first + self.relation.columns.len()
    }

    pub fn scan_column(&self, id: ColumnId) -> ScanColumn {
        match id - self.first {
            position if position < self.relation.columns.len() => ScanColumn::Attribute(position),
            position => SYSTEM_COLUMNS[position - self.relation.columns.len()].2,
        }
    }
}

/// A relational operator before its algorithm is chosen. `Project`, `ProjectSet` and `Window` *add*
/// columns to their input's. Unused columns are dropped when the physical plan is built.
pub enum Logical {
    Values {
        rows: Vec<Vec<Expr>>,
        columns: Vec<ColumnId>,
    },
    Table(Box<Table>),
    Function {
        calls: Vec<SetCall>,
        ordinality: bool,
        columns: Vec<ColumnId>,
    },
    Cte {
        id: usize,
        columns: Vec<ColumnId>,
    },
    WorkingTable {
        id: usize,
        columns: Vec<ColumnId>,
    },
    Join(Box<Join>),
    Filter {
        input: Box<Logical>,
        conditions: Vec<Expr>,
    },
    /// A security barrier (policies, views with `security_barrier`): only leakproof conditions are
    /// pushed below it. It has no physical operator.
    Barrier {
        input: Box<Logical>,
    },
    Project {
        input: Box<Logical>,
        items: Vec<(ColumnId, Expr)>,
    },
    ProjectSet {
        input: Box<Logical>,
        calls: Vec<(ColumnId, SetCall)>,
    },
    Aggregate(Box<Aggregation>),
    Window {
        input: Box<Logical>,
        partition: Vec<Expr>,
        order: Vec<SortKey>,
        calls: Vec<(ColumnId, WindowCall)>,
    },
    Distinct {
        input: Box<Logical>,
        columns: Vec<ColumnId>,
    },
    DistinctOn {
        input: Box<Logical>,
        keys: Vec<Expr>,
        order: Vec<SortKey>,
    },
    Sort {
        input: Box<Logical>,
        keys: Vec<SortKey>,
    },
    Limit(Box<Limit>),
    SetOperation(Box<SetOperation>),
    Recursive(Box<Recursive>),
    Lock {
        input: Box<Logical>,
        tables: Vec<(Arc<Relation>, ColumnId, LockStrength, LockWait)>,
    },
}

#[derive(Clone)]
pub struct Join {
    pub kind: JoinKind,
    pub left: Logical,
    pub right: Logical,
    pub on: Vec<Expr>,
    /// The join stands for a subquery in an expression, and must keep the order of its left rows.
    pub keeps_order: bool,
}

impl Join {
    pub fn new(kind: JoinKind, left: Logical, right: Logical, on: Vec<Expr>) -> Join {
        Join { kind, left, right, on, keeps_order: false }
    }
}

#[derive(Clone)]
pub struct Aggregation {
    pub input: Logical,
    pub keys: Vec<(ColumnId, Expr)>,
    pub sets: Vec<Vec<usize>>,
    pub aggregates: Vec<(ColumnId, Aggregate)>,
    pub mask: Option<ColumnId>,
    /// The output column that tells whether a group's aggregates raised an error; see
    /// [`crate::plan::AggregateNode::marks_failed_groups`].
    pub failed: Option<ColumnId>,
}

#[derive(Clone)]
pub struct Limit {
    pub input: Logical,
    pub limit: Option<Expr>,
    pub offset: Option<Expr>,
    pub with_ties: Option<Vec<SortKey>>,
}

impl Limit {
    /// Whether this is `LIMIT 1` without an offset or ties.
    pub fn is_first_row(&self) -> bool {
        matches!(self.limit, Some(Expr::Constant { value: Datum::Int8(1), .. }))
            && self.offset.is_none()
            && self.with_ties.is_none()
    }
}

#[derive(Clone)]
pub struct SetOperation {
    pub kind: SetKind,
    pub all: bool,
    /// The inputs, each with its output columns. There are two, except that UNION ALL may have
    /// more.
    pub inputs: Vec<(Logical, Vec<ColumnId>)>,
    pub columns: Vec<ColumnId>,
    /// Set if this operation is the UNION ALL of a partitioned table's partitions.
    pub partitions: Option<Box<PartitionedTable>>,
}

/// A partitioned table that is read as all of its partitions.
#[derive(Clone)]
pub struct PartitionedTable {
    pub alias: String,
    /// Whether the statement modifies this table. EXPLAIN then uses the table's alias only for the
    /// parent, and adds a suffix such as `_1` for a partition.
    pub is_target: bool,
    pub levels: Vec<Level>,
    /// For each scanned partition, its path from the root of the partition tree. Each step is a
    /// pair: the index of a partitioned table in `levels`, and the position of a partition within
    /// that table.
    pub paths: Vec<Vec<(usize, usize)>>,
    /// The conditions used for pruning, over the parent table's columns.
    pub conditions: Vec<Expr>,
}

#[derive(Clone)]
pub struct Recursive {
    pub id: usize,
    pub start: Logical,
    pub start_columns: Vec<ColumnId>,
    pub step: Logical,
    pub step_columns: Vec<ColumnId>,
    pub distinct: bool,
    /// For each column, the format of the sort keys that UNION compares instead of its values.
    pub distinct_formats: Vec<Option<functions::collations::KeyFormat>>,
    /// The ids of the WITH queries inside the recursive term that read the working table.
    pub dependent_ctes: Vec<usize>,
    pub columns: Vec<ColumnId>,
}

impl Logical {
    /// One row without columns.
    pub fn one_row() -> Logical {
        Logical::Values { rows: vec![Vec::new()], columns: Vec::new() }
    }

    pub fn filtered(self, conditions: Vec<Expr>) -> Logical {
        if conditions.is_empty() {
            return self;
        }
        Logical::Filter { input: Box::new(self), conditions }
    }

    pub fn projected(self, items: Vec<(ColumnId, Expr)>) -> Logical {
        if items.is_empty() {
            return self;
        }
        Logical::Project { input: Box::new(self), items }
    }

    /// Whether the node's output has the column.
    pub fn makes(&self, id: ColumnId) -> bool {
        limits::check();
        match self {
            Logical::Values { columns, .. }
            | Logical::Function { columns, .. }
            | Logical::Cte { columns, .. }
            | Logical::WorkingTable { columns, .. }
            | Logical::Distinct { columns, .. } => columns.contains(&id),
            Logical::Table(table) => id >= table.first && id < table.end(),
            Logical::Join(join) => {
                join.left.makes(id)
                    || !matches!(
                        join.kind,
                        JoinKind::Semi | JoinKind::Anti | JoinKind::NullAwareAnti
                    ) && join.right.makes(id)
            }
            Logical::Filter { input, .. }
            | Logical::Barrier { input }
            | Logical::Sort { input, .. }
            | Logical::DistinctOn { input, .. }
            | Logical::Lock { input, .. } => input.makes(id),
            Logical::Project { input, items } => {
                items.iter().any(|item| item.0 == id) || input.makes(id)
            }
            Logical::ProjectSet { input, calls } => {
                calls.iter().any(|call| call.0 == id) || input.makes(id)
            }
            Logical::Window { input, calls, .. } => {
                calls.iter().any(|call| call.0 == id) || input.makes(id)
            }
            Logical::Aggregate(aggregation) => {
                aggregation.keys.iter().any(|key| key.0 == id)
                    || aggregation.aggregates.iter().any(|call| call.0 == id)
                    || aggregation.mask == Some(id)
                    || aggregation.failed == Some(id)
            }
            Logical::Limit(limit) => limit.input.makes(id),
            Logical::SetOperation(operation) => operation.columns.contains(&id),
            Logical::Recursive(recursive) => recursive.columns.contains(&id),
        }
    }

    /// The inputs of the node.
    pub fn inputs_mut(&mut self) -> Vec<&mut Logical> {
        limits::check();
        match self {
            Logical::Values { .. }
            | Logical::Table(_)
            | Logical::Function { .. }
            | Logical::Cte { .. }
            | Logical::WorkingTable { .. } => Vec::new(),
            Logical::Join(join) => {
                let join = &mut **join;
                vec![&mut join.left, &mut join.right]
            }
            Logical::Filter { input, .. }
            | Logical::Barrier { input }
            | Logical::Sort { input, .. }
            | Logical::DistinctOn { input, .. }
            | Logical::Lock { input, .. }
            | Logical::Project { input, .. }
            | Logical::ProjectSet { input, .. }
            | Logical::Window { input, .. }
            | Logical::Distinct { input, .. } => vec![&mut **input],
            Logical::Aggregate(aggregation) => vec![&mut aggregation.input],
            Logical::Limit(limit) => vec![&mut limit.input],
            Logical::SetOperation(operation) => {
                operation.inputs.iter_mut().map(|input| &mut input.0).collect()
            }
            Logical::Recursive(recursive) => {
                let recursive = &mut **recursive;
                vec![&mut recursive.start, &mut recursive.step]
            }
        }
    }

    /// Calls `visit` with every expression of this node, not of its inputs.
    pub fn expressions_mut(&mut self, visit: &mut dyn FnMut(&mut Expr)) {
        match self {
            Logical::Values { rows, .. } => rows.iter_mut().flatten().for_each(visit),
            Logical::Table(table) => table.filter.iter_mut().for_each(visit),
            Logical::Function { calls, .. } => {
                calls.iter_mut().flat_map(|call| &mut call.arguments).for_each(visit);
            }
            Logical::Join(join) => join.on.iter_mut().for_each(visit),
            Logical::Filter { conditions, .. } => conditions.iter_mut().for_each(visit),
            Logical::Project { items, .. } => items.iter_mut().for_each(|item| visit(&mut item.1)),
            Logical::ProjectSet { calls, .. } => {
                calls.iter_mut().flat_map(|call| &mut call.1.arguments).for_each(visit);
            }
            Logical::Aggregate(aggregation) => {
                aggregation.keys.iter_mut().for_each(|key| visit(&mut key.1));
                for (_, call) in &mut aggregation.aggregates {
                    crate::walk::aggregate_mut(call, visit);
                }
            }
            Logical::Window { partition, order, calls, .. } => {
                partition.iter_mut().for_each(&mut *visit);
                order.iter_mut().for_each(|key| visit(&mut key.expression));
                for (_, call) in calls {
                    crate::walk::window_mut(call, visit);
                }
            }
            Logical::DistinctOn { keys, order, .. } => {
                keys.iter_mut().for_each(&mut *visit);
                order.iter_mut().for_each(|key| visit(&mut key.expression));
            }
            Logical::Sort { keys, .. } => {
                keys.iter_mut().for_each(|key| visit(&mut key.expression));
            }
            Logical::Limit(limit) => {
                limit.limit.iter_mut().chain(&mut limit.offset).for_each(&mut *visit);
                for key in limit.with_ties.iter_mut().flatten() {
                    visit(&mut key.expression);
                }
            }
            Logical::Cte { .. }
            | Logical::WorkingTable { .. }
            | Logical::Barrier { .. }
            | Logical::Distinct { .. }
            | Logical::SetOperation(_)
            | Logical::Recursive(_)
            | Logical::Lock { .. } => {}
        }
    }
}

/// A statement with every name resolved.
pub enum Bound {
    Query { input: Logical, outputs: Vec<Output> },
    Insert(Box<BoundInsert>),
    Update(Box<BoundUpdate>),
    Delete(Box<BoundDelete>),
    Merge(Box<BoundMerge>),
}

impl Bound {
    pub fn input_mut(&mut self) -> &mut Logical {
        match self {
            Bound::Query { input, .. } => input,
            Bound::Insert(insert) => &mut insert.input,
            Bound::Update(update) => &mut update.input,
            Bound::Delete(delete) => &mut delete.input,
            Bound::Merge(merge) => &mut merge.input,
        }
    }

    /// The statement's expressions that are not part of its input tree, such as RETURNING and the
    /// checks on written rows.
    pub fn expressions(&self) -> Vec<&Expr> {
        let mut all: Vec<&Expr> = Vec::new();
        let (returning, views, policies): (_, &[Check], &[PolicyCheck]) = match self {
            Bound::Query { .. } => return all,
            Bound::Insert(insert) => {
                if let ConflictAction::Update { assignments, condition } = &insert.action {
                    all.extend(assignments.iter().map(|pair| &pair.1).chain(condition));
                }
                (&insert.returning, &insert.view_checks[..], &insert.policy_checks[..])
            }
            Bound::Update(update) => {
                all.extend(update.assignments.iter().map(|pair| &pair.1));
                (&update.returning, &update.view_checks[..], &update.policy_checks[..])
            }
            Bound::Delete(delete) => (&delete.returning, &[][..], &[][..]),
            Bound::Merge(merge) => {
                for (_, condition, action) in &merge.actions {
                    all.extend(condition);
                    match action {
                        BoundMergeAction::Insert(values) => all.extend(values),
                        BoundMergeAction::Update(pairs) => {
                            all.extend(pairs.iter().map(|pair| &pair.1))
                        }
                        BoundMergeAction::Delete | BoundMergeAction::Nothing => {}
                    }
                }
                (&merge.returning, &[][..], &merge.policy_checks[..])
            }
        };
        all.extend(returning.iter().flat_map(|list| &list.expressions));
        all.extend(views.iter().map(|check| &check.condition));
        all.extend(policies.iter().map(|check| &check.condition));
        all
    }
    pub fn outputs(&self) -> &[Output] {
        limits::check();
        match self {
            Bound::Query { outputs, .. } => outputs,
            Bound::Insert(insert) => insert.returning.as_ref().map_or(&[], |list| &list.outputs),
            Bound::Update(update) => update.returning.as_ref().map_or(&[], |list| &list.outputs),
            Bound::Delete(delete) => delete.returning.as_ref().map_or(&[], |list| &list.outputs),
            Bound::Merge(merge) => merge.returning.as_ref().map_or(&[], |list| &list.outputs),
        }
    }
}

/// A bound RETURNING list. Its expressions may refer to the target row before and after the write,
/// and to the columns of the statement's input.
pub struct BoundReturning {
    pub expressions: Vec<Expr>,
    pub outputs: Vec<Output>,
}

pub struct BoundInsert {
    pub target: Target,
    pub input: Logical,
    /// The plan columns that hold the values to insert, one for each column of the table.
    pub columns: Vec<ColumnId>,
    /// The id of the first column of the row in the table. In RETURNING, this is the row that was
    /// written. In ON CONFLICT, it is the existing row. `proposed` is the id of the first column of
    /// the EXCLUDED row.
    pub stored: ColumnId,
    pub proposed: ColumnId,
    /// The first column of the row that ON CONFLICT has replaced, if RETURNING reads it as OLD.
    pub replaced: Option<ColumnId>,
    pub arbiters: Option<Vec<usize>>,
    pub action: ConflictAction,
    pub returning: Option<BoundReturning>,
    pub view_checks: Vec<Check>,
    /// The row-level security checks. Their conditions refer to the columns of the `stored` row.
    pub policy_checks: Vec<PolicyCheck>,
}

pub struct BoundUpdate {
    pub target: Target,
    pub input: Logical,
    /// The id of the first column of the row before the update. The row's storage key (`ctid`)
    /// follows its last column.
    pub old: ColumnId,
    /// The id of the first column of the updated row. Only RETURNING and the checks on the new row
    /// refer to these columns.
    pub new: ColumnId,
    pub assignments: Vec<(usize, Expr)>,
    pub returning: Option<BoundReturning>,
    pub view_checks: Vec<Check>,
    pub policy_checks: Vec<PolicyCheck>,
    /// If the UPDATE does nothing but increment `merge = delta` columns, the positions of these
    /// columns.
    pub delta_columns: Vec<usize>,
}

pub struct BoundDelete {
    pub target: Target,
    pub input: Logical,
    pub old: ColumnId,
    pub returning: Option<BoundReturning>,
}

pub struct BoundMerge {
    pub target: Target,
    pub input: Logical,
    pub old: ColumnId,
    pub new: ColumnId,
    /// The column that RETURNING's merge_action() reads.
    pub action: ColumnId,
    pub actions: Vec<(MergeMatch, Option<Expr>, BoundMergeAction)>,
    /// The row-level security checks. Their conditions use the column ids of the `new` row; at run
    /// time, these columns hold whichever row is being checked.
    pub policy_checks: Vec<PolicyCheck>,
    pub returning: Option<BoundReturning>,
}

pub enum BoundMergeAction {
    Insert(Vec<Expr>),
    Update(Vec<(usize, Expr)>),
    Delete,
    Nothing,
}

/// The type of a stored column, with its collation.
pub fn column_type(column: &catalog::Column) -> SqlType {
    let ty = SqlType::with_modifier(column.type_oid, column.modifier);
    let named = column.collation.as_deref().and_then(functions::collations::by_name);
    named.map_or(ty, |collation| ty.collated(types::Collation::Implicit(collation)))
}
