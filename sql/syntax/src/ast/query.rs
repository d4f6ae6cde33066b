//! Queries: `WITH`, `SELECT`, `VALUES`, set operations and everything in `FROM`.

use super::*;

/// A query: its body, and the clauses that apply to the whole body, such as WITH, ORDER BY and
/// LIMIT.
#[derive(Debug, Clone, PartialEq)]
pub struct Query {
    pub with: Option<With>,
    pub body: QueryBody,
    pub order_by: Vec<OrderBy>,
    pub limit: Option<Limit>,
    pub offset: Option<Expr>,
    pub locking: Vec<LockingClause>,
    pub location: Location,
}

#[derive(Debug, Clone, PartialEq)]
pub enum QueryBody {
    /// A SELECT. `TABLE t` is also parsed to this variant, as `SELECT * FROM t`.
    Select(Box<Select>),
    Values {
        rows: Vec<Vec<Expr>>,
        location: Location,
    },
    SetOperation(Box<SetOperation>),
    /// A query in parentheses that has clauses of its own.
    Nested(Box<Query>),
}

#[derive(Debug, PartialEq)]
pub struct SetOperation {
    pub operator: SetOperator,
    pub all: bool,
    pub left: QueryBody,
    pub right: QueryBody,
    pub location: Location,
}

impl Clone for SetOperation {
    // Clones the chain of left operands in a loop, because recursion could overflow the stack on a
    // long `UNION ALL` chain.
    fn clone(&self) -> SetOperation {
        limits::check();
        let mut spine = vec![self];
        let mut left = &self.left;
        while let QueryBody::SetOperation(operation) = left {
            spine.push(operation);
            left = &operation.left;
        }
        let mut built = left.clone();
        for operation in spine.iter().skip(1).rev() {
            built = QueryBody::SetOperation(Box::new(operation.with_left(built)));
        }
        self.with_left(built)
    }
}

impl SetOperation {
    fn with_left(&self, left: QueryBody) -> SetOperation {
        SetOperation {
            operator: self.operator,
            all: self.all,
            left,
            right: self.right.clone(),
            location: self.location,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SetOperator {
    Union,
    Intersect,
    Except,
}

#[derive(Debug, Clone, PartialEq)]
pub struct Select {
    pub distinct: Distinct,
    /// The select list. It may be empty, as in `SELECT FROM t`.
    pub items: Vec<SelectItem>,
    /// `SELECT ... INTO [TEMP | UNLOGGED] t`.
    pub into: Option<IntoTarget>,
    pub from: Vec<FromItem>,
    /// `AS OF SYSTEM TIME expr` after FROM.
    pub as_of: Option<Expr>,
    pub filter: Option<Expr>,
    pub group_by: Vec<GroupItem>,
    pub group_distinct: bool,
    pub having: Option<Expr>,
    pub windows: Vec<NamedWindow>,
    pub location: Location,
}

#[derive(Debug, Clone, PartialEq)]
pub enum Distinct {
    All,
    Distinct,
    On(Vec<Expr>),
}

/// An item of a select list: `expr [AS alias]`. A `*` is represented as an [`Expr::ColumnRef`] with
/// `star` set, or as an indirection that ends in a star.
#[derive(Debug, Clone, PartialEq)]
pub struct SelectItem {
    pub expr: Expr,
    pub alias: Option<String>,
    pub location: Location,
}

#[derive(Debug, Clone, PartialEq)]
pub struct IntoTarget {
    pub name: ObjectName,
    pub persistence: Persistence,
}

#[derive(Debug, Clone, PartialEq)]
pub enum GroupItem {
    Expr(Expr),
    /// The empty grouping set, `()`.
    Empty {
        location: Location,
    },
    Rollup {
        items: Vec<Expr>,
        location: Location,
    },
    Cube {
        items: Vec<Expr>,
        location: Location,
    },
    GroupingSets {
        sets: Vec<GroupItem>,
        location: Location,
    },
}

#[derive(Debug, Clone, PartialEq)]
pub struct NamedWindow {
    pub name: String,
    pub definition: WindowDefinition,
}

#[derive(Debug, Clone, PartialEq)]
pub struct OrderBy {
    pub expr: Expr,
    pub direction: SortDirection,
    pub nulls: NullsOrder,
    pub location: Location,
}

#[derive(Debug, Clone, PartialEq, Default)]
pub enum SortDirection {
    #[default]
    Default,
    Ascending,
    Descending,
    Using(ObjectName),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum NullsOrder {
    #[default]
    Default,
    First,
    Last,
}

#[derive(Debug, Clone, PartialEq)]
pub struct Limit {
    /// The row count. `None` stands for `LIMIT ALL`.
    pub count: Option<Expr>,
    pub with_ties: bool,
}

#[derive(Debug, Clone, PartialEq)]
pub struct LockingClause {
    pub strength: LockStrength,
    /// The tables named after OF. If the list is empty, the clause applies to all tables.
    pub of: Vec<ObjectName>,
    pub wait: LockWait,
    pub location: Location,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LockStrength {
    KeyShare,
    Share,
    NoKeyUpdate,
    Update,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LockWait {
    Block,
    SkipLocked,
    NoWait,
}

#[derive(Debug, Clone, PartialEq)]
pub struct With {
    pub recursive: bool,
    pub tables: Vec<CommonTable>,
    pub location: Location,
}

#[derive(Debug, Clone, PartialEq)]
pub struct CommonTable {
    pub name: String,
    pub columns: Vec<String>,
    /// `Some(true)` for MATERIALIZED, `Some(false)` for NOT MATERIALIZED, and `None` if neither was
    /// written.
    pub materialized: Option<bool>,
    /// The body of the WITH query: a query, or an INSERT, UPDATE, DELETE or MERGE with RETURNING.
    pub statement: Box<Statement>,
    pub search: Option<SearchClause>,
    pub cycle: Option<CycleClause>,
    pub location: Location,
}

#[derive(Debug, Clone, PartialEq)]
pub struct SearchClause {
    pub breadth_first: bool,
    pub columns: Vec<String>,
    pub sequence_column: String,
    pub location: Location,
}

#[derive(Debug, Clone, PartialEq)]
pub struct CycleClause {
    pub columns: Vec<String>,
    pub mark_column: String,
    /// The two values of the cycle mark column, from `TO value DEFAULT value`.
    pub mark_values: Option<(Expr, Expr)>,
    pub path_column: String,
    pub location: Location,
}

/// One item of a `FROM` clause.
#[derive(Debug, Clone, PartialEq)]
pub enum FromItem {
    Table(Box<TableReference>),
    Subquery(Box<FromSubquery>),
    Function(Box<FromFunction>),
    Join(Box<Join>),
}

/// A relation name with an optional ONLY, as in `ONLY s.t`.
#[derive(Debug, Clone, PartialEq)]
pub struct RelationName {
    pub name: ObjectName,
    /// Whether the relation was written as `ONLY t`, which excludes its inheritance children.
    pub only: bool,
}

#[derive(Debug, Clone, PartialEq)]
pub struct TableReference {
    pub relation: RelationName,
    pub alias: Option<Alias>,
    pub sample: Option<TableSample>,
    pub location: Location,
}

#[derive(Debug, Clone, PartialEq)]
pub struct TableSample {
    pub method: ObjectName,
    pub arguments: Vec<Expr>,
    pub repeatable: Option<Expr>,
    pub location: Location,
}

#[derive(Debug, Clone, PartialEq)]
pub struct Alias {
    pub name: String,
    /// The new column names. If the list is empty, the columns keep their names.
    pub columns: Vec<String>,
}

#[derive(Debug, Clone, PartialEq)]
pub struct FromSubquery {
    pub lateral: bool,
    pub query: Query,
    pub alias: Option<Alias>,
    pub location: Location,
}

/// `f(x)`, or `ROWS FROM (f(x), g(y))`.
#[derive(Debug, Clone, PartialEq)]
pub struct FromFunction {
    pub lateral: bool,
    pub functions: Vec<RowsFromItem>,
    pub rows_from: bool,
    pub with_ordinality: bool,
    pub alias: Option<Alias>,
    /// The column definition list, as in `f() AS t(a int, b text)`.
    pub column_definitions: Vec<ColumnDefinition>,
    pub location: Location,
}

#[derive(Debug, Clone, PartialEq)]
pub struct RowsFromItem {
    /// A function call, or an expression PostgreSQL also allows there (`COALESCE`, `CURRENT_DATE`).
    pub function: Expr,
    pub column_definitions: Vec<ColumnDefinition>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum JoinType {
    Inner,
    Left,
    Right,
    Full,
    /// `CROSS JOIN`.
    Cross,
}

#[derive(Debug, Clone, PartialEq)]
pub enum JoinConstraint {
    /// No join condition. Used only for CROSS JOIN.
    None,
    On(Expr),
    Using {
        columns: Vec<String>,
        alias: Option<String>,
    },
    Natural,
}

#[derive(Debug, PartialEq)]
pub struct Join {
    pub join_type: JoinType,
    pub constraint: JoinConstraint,
    pub left: FromItem,
    pub right: FromItem,
    /// The alias of a parenthesised join.
    pub alias: Option<Alias>,
    pub location: Location,
}

impl Join {
    fn with_left(&self, left: FromItem) -> Join {
        Join {
            join_type: self.join_type,
            constraint: self.constraint.clone(),
            left,
            right: self.right.clone(),
            alias: self.alias.clone(),
            location: self.location,
        }
    }
}

impl Clone for Join {
    // Clones the chain of left sides in a loop, because recursion could overflow the stack on a
    // long chain of joins.
    fn clone(&self) -> Join {
        limits::check();
        let mut spine = vec![self];
        let mut left = &self.left;
        while let FromItem::Join(join) = left {
            spine.push(join);
            left = &join.left;
        }
        let mut built = left.clone();
        for join in spine.iter().skip(1).rev() {
            built = FromItem::Join(Box::new(join.with_left(built)));
        }
        self.with_left(built)
    }
}
