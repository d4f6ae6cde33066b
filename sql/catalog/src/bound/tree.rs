//! The stored form of a bound expression or query.
//!
//! These types are a storage format: append variants, and never reorder or change what exists. They
//! share nothing with the syntax tree or the plan. Every `u32` is an OID, which [`crate::renumber`]
//! relies on.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use types::{Oid, SqlType};

use crate::AttributeNumber;

/// An expression or query with every name resolved, every coercion explicit and every constant
/// typed.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Tree {
    pub root: Root,
    /// The FROM items of all query levels.
    pub ranges: Vec<Range>,
    pub fields: Vec<Field>,
    pub references: BTreeSet<Reference>,
    /// Whether the expression's result depends on Unicode or ICU tables.
    pub uses_unicode: bool,
    /// The text that error messages show for an index expression or a partition key expression.
    /// Empty for any other tree.
    pub label: String,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Root {
    Expression(Node),
    /// A view's query, or the statements of a function body.
    Queries(Vec<Query>),
}

/// An object that a tree depends on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Reference {
    Relation(Oid),
    Column(Oid, AttributeNumber),
    /// A column or a composite type's field, as an index into [`Tree::fields`].
    Field(usize),
    /// A reference to the whole row of the table that the definition belongs to.
    WholeRow,
    Type(Oid),
    Routine(Oid),
    Operator(Oid),
    Cast(Oid),
    /// A primary key constraint that lets the query select columns that are not in its GROUP BY.
    Constraint(Oid),
    Collation(Oid),
    /// An extension, or any other object named by a `reg*` constant.
    Object(Oid),
    /// Collations reach functions and the fields of records.
    /// It is recorded for index expressions, partition keys and generated columns.
    InheritedCollations,
}

/// A field of the composite type `composite` or, if `composite` is 0, a column of the table that
/// the expression belongs to. Fields are identified by name, because partitions and child tables
/// share their parent's expressions but may number their columns differently.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Field {
    pub composite: Oid,
    pub name: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Type {
    pub oid: Oid,
    pub modifier: i32,
}

impl Type {
    pub fn new(oid: Oid) -> Type {
        Type { oid, modifier: -1 }
    }
}

impl From<SqlType> for Type {
    fn from(ty: SqlType) -> Type {
        // Drop the type modifier of an anonymous record. It identifies the record's shape only
        // within one process, so it must not be stored.
        let is_record = matches!(ty.oid, types::oid::RECORD | types::oid::RECORD_ARRAY);
        Type { oid: ty.oid, modifier: if is_record { -1 } else { ty.modifier } }
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub enum Value {
    Null,
    /// The value's text output, printed with `DateStyle` ISO and `TimeZone` UTC. This text parses
    /// to the same value under all settings.
    Text(String),
    /// An enum value, identified by its label's sort position (`pg_enum.enumsortorder`).
    Label(f32),
    Object(Oid),
    /// Each dimension is a lower bound and a length.
    Array {
        dimensions: Vec<(i32, i32)>,
        elements: Vec<Value>,
    },
    /// A composite value. Each member is paired with its field's index in [`Tree::fields`].
    Record(Vec<(usize, Value)>),
    /// Both bounds, and whether each is inclusive.
    Range(Box<[(Value, bool); 2]>),
    Multirange(Vec<Value>),
}

/// A function or an operator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Callee {
    /// A built-in function or operator. It is stored by name, because built-in OIDs may change
    /// between releases; the argument types select the overload.
    Builtin {
        name: String,
        schema: Oid,
        extension: Option<String>,
    },
    Routine(Oid),
    Operator(Oid),
    /// The constructor of this range or multirange type.
    Constructor(Oid),
}

/// The row that a table's stored expression reads, such as OLD or NEW in a trigger condition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OwnRow {
    Table,
    Policy,
    Old,
    New,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub enum Node {
    Constant {
        ty: Type,
        value: Value,
    },
    Column {
        range: usize,
        number: AttributeNumber,
    },
    SystemColumn {
        range: usize,
        name: String,
    },
    WholeRow {
        range: usize,
        ty: Oid,
    },
    /// A column of the table that this stored expression belongs to. `field` is an index into
    /// [`Tree::fields`], or `None` for a reference to the whole row.
    OwnColumn {
        row: OwnRow,
        field: Option<usize>,
    },
    /// A 0-based position in the select list, as a sort or grouping key.
    Output(usize),
    /// An unqualified column name in the ORDER BY clause of a VALUES list.
    BareColumn(String),
    /// A reference to the function's argument at this 0-based position.
    Parameter(usize),
    /// `VALUE`, `CURRENT_DATE` and the like.
    Keyword(String),
    Cast {
        operand: Box<Node>,
        ty: Type,
        by_function: bool,
        implicit: bool,
    },
    Operator {
        operator: Callee,
        left: Option<Box<Node>>,
        right: Box<Node>,
    },
    And(Vec<Node>),
    Or(Vec<Node>),
    Not(Box<Node>),
    /// `operand IS …`, where `test` holds the keywords of the test.
    Test {
        operand: Box<Node>,
        test: String,
    },
    Distinct(Box<Comparison>),
    NullIf(Box<Comparison>),
    /// Both sides are row constructors.
    RowComparison(Box<Comparison>),
    /// `left op ANY (right)`, or `left op ALL (right)` if `all` is set. `is_list` is set if the
    /// expression was written with IN.
    Quantified {
        comparison: Box<Comparison>,
        all: bool,
        is_list: bool,
    },
    Subquery {
        kind: SubqueryKind,
        query: Box<Query>,
    },
    Array {
        elements: Vec<Node>,
        ty: Type,
    },
    Row(Vec<Node>),
    /// A row constructor of a named composite type. Each value is paired with its field's index in
    /// [`Tree::fields`].
    Composite {
        ty: Oid,
        fields: Vec<(usize, Node)>,
    },
    Case {
        operand: Option<Box<Node>>,
        branches: Vec<Branch>,
        otherwise: Box<Node>,
    },
    /// COALESCE, GREATEST, LEAST or GROUPING.
    Construct {
        keyword: String,
        arguments: Vec<Node>,
    },
    Call(Box<Call>),
    Field {
        operand: Box<Node>,
        field: usize,
    },
    Subscript {
        operand: Box<Node>,
        subscripts: Vec<Subscript>,
    },
    Collate {
        operand: Box<Node>,
        collation: Collation,
    },
    Json(Box<Json>),
    /// A value that needs an assignment cast to its target's type, such as a default expression
    /// whose type differs from its column's. The cast is not stored; it is applied when the value
    /// is assigned.
    Assigned(Box<Node>),
    JsonQuery(Box<JsonQuery>),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Collation {
    Builtin(String),
    User(Oid),
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Comparison {
    pub operator: Callee,
    pub left: Node,
    pub right: Node,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum SubqueryKind {
    Exists,
    Scalar,
    Array,
    Quantified { left: Vec<Node>, operator: Callee, all: bool },
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Branch {
    /// In `CASE operand WHEN …`, the operator that compares the operand with `condition`. `None` if
    /// the CASE has no operand.
    pub equality: Option<Callee>,
    pub condition: Node,
    pub result: Node,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Subscript {
    Index(Node),
    Slice(Option<Node>, Option<Node>),
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Call {
    pub function: Callee,
    /// The arguments in written order, each with its parameter name if one was given.
    pub arguments: Vec<(Option<String>, Node)>,
    pub variadic: bool,
    /// Whether the call was written in special SQL syntax, such as `EXTRACT(f FROM x)`.
    pub sql_syntax: bool,
    pub clauses: CallClauses,
}

/// The parts that only aggregate and window calls have.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct CallClauses {
    pub star: bool,
    pub distinct: bool,
    pub order_by: Vec<SortKey>,
    pub within_group: bool,
    pub filter: Option<Node>,
    pub over: Option<Over>,
}

/// An SQL/JSON constructor.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Json {
    pub keyword: String,
    /// The arguments, each as its key (if any), its value and the value's FORMAT clause.
    pub arguments: Vec<(Option<Node>, Node, Option<String>)>,
    pub options: Vec<String>,
    pub returning: Type,
    pub clauses: CallClauses,
}

/// An SQL/JSON function of PostgreSQL 17, or an entry in the COLUMNS clause of JSON_TABLE.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct JsonQuery {
    /// The function in lower case, or one of `column`, `exists`, `ordinality` and `nested`.
    pub kind: String,
    /// The name of a column or of a path.
    pub name: Option<String>,
    pub document: Option<JsonInput>,
    pub path: Option<Node>,
    pub passing: Vec<(JsonInput, String)>,
    /// The result type, and whether FORMAT JSON follows it.
    pub returning: Option<(Type, bool)>,
    pub options: Vec<String>,
    /// The behaviours ON EMPTY and ON ERROR: their keywords, and the value after DEFAULT.
    pub behaviors: [Option<(String, Option<Node>)>; 2],
    pub columns: Vec<JsonQuery>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct JsonInput {
    pub value: Node,
    pub format_json: bool,
    /// Whether `ENCODING UTF8` follows.
    pub has_encoding: bool,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Over {
    Name(String),
    Window(Window),
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Window {
    pub base: Option<String>,
    pub partition_by: Vec<Node>,
    pub order_by: Vec<SortKey>,
    pub frame: Option<Frame>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Frame {
    pub unit: String,
    /// The one or two frame bounds. Each is an optional offset and the keywords that follow it,
    /// such as `PRECEDING`.
    pub bounds: Vec<(Option<Node>, String)>,
    pub exclusion: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct SortKey {
    pub key: Node,
    pub descending: bool,
    pub nulls_first: bool,
    /// The operator in `ORDER BY x USING op`; `None` without USING, and for `<` and `>`.
    pub using: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Query {
    pub recursive: bool,
    pub ctes: Vec<Cte>,
    pub body: Body,
    pub order_by: Vec<SortKey>,
    pub offset: Option<Node>,
    pub limit: Option<Node>,
    pub with_ties: bool,
    pub locks: Vec<Lock>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Body {
    Select(Box<Select>),
    Values(Vec<Vec<Node>>),
    /// A left-associative chain of set operations. Each query in `rest` is paired with the operator
    /// before it, such as `UNION ALL`.
    SetOperation {
        first: Box<Query>,
        rest: Vec<(String, Query)>,
    },
    Parenthesized(Box<Query>),
    Modification(Box<Modification>),
}

/// An INSERT, UPDATE, DELETE or MERGE.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Modification {
    pub action: Action,
    /// The statement's tables and output, stored as a SELECT: the FROM list starts with the target
    /// table, and the select list is the RETURNING list.
    pub scope: Select,
}

/// One item of a SET list: the target columns and their value. There are several columns for `SET
/// (a, b) = (SELECT …)`.
pub type Assignment = (Vec<AttributeNumber>, Node);

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Action {
    Insert {
        columns: Vec<AttributeNumber>,
        overriding: Option<String>,
        source: Option<Box<Query>>,
        conflict: Option<Box<Conflict>>,
    },
    Update(Vec<Assignment>),
    Delete,
    /// The source follows the target in the FROM list, and the filter is the ON condition.
    Merge(Vec<MergeClause>),
    /// One of the other actions, with details for which it has no field. From cluster version 7.
    Detailed(Box<Action>, Details),
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Details {
    /// For each target column of the statement, in written order, the path to the part that is
    /// assigned, as in `SET a[1].b = …`. A whole column has an empty path.
    pub paths: Vec<Vec<Step>>,
    /// The COLLATE clause of each key of ON CONFLICT.
    pub key_collations: Vec<Option<Collation>>,
    /// The cursor of `WHERE CURRENT OF`.
    pub cursor: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Step {
    /// An index into [`Tree::fields`].
    Field(usize),
    Subscript(Subscript),
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct MergeClause {
    /// The keywords after WHEN, such as `NOT MATCHED BY SOURCE`.
    pub matching: String,
    pub condition: Option<Node>,
    /// `None` is DO NOTHING. The source of an INSERT is one row of VALUES.
    pub action: Option<Action>,
}

/// ON CONFLICT. Without assignments it is DO NOTHING.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Conflict {
    pub constraint: Option<Oid>,
    pub keys: Vec<Node>,
    pub predicate: Option<Node>,
    pub assignments: Vec<Assignment>,
    pub filter: Option<Node>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Cte {
    pub name: String,
    pub columns: Vec<String>,
    pub materialized: Option<bool>,
    pub query: Query,
    pub search: Option<Search>,
    pub cycle: Option<Cycle>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Search {
    pub breadth_first: bool,
    pub columns: Vec<String>,
    pub sequence: String,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Cycle {
    pub columns: Vec<String>,
    pub mark: String,
    pub values: Option<(Node, Node)>,
    pub path: String,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Lock {
    pub strength: String,
    /// The FROM items named after OF. If empty, the clause locks all FROM items.
    pub ranges: Vec<usize>,
    pub wait: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Select {
    /// The keys of DISTINCT ON; empty for plain DISTINCT.
    pub distinct: Option<Vec<Node>>,
    pub targets: Vec<(String, Node)>,
    pub from: Vec<FromItem>,
    pub filter: Option<Node>,
    pub group_distinct: bool,
    pub group_by: Vec<Grouping>,
    pub having: Option<Node>,
    pub windows: Vec<(String, Window)>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub enum Grouping {
    Keys(Vec<Node>),
    Rollup(Vec<Grouping>),
    Cube(Vec<Grouping>),
    Sets(Vec<Grouping>),
}

/// The alias and column names of a FROM item, as they were when the tree was bound.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Range {
    pub alias: Option<String>,
    /// The OID of the relation that this FROM item reads, or 0 if the item is not a relation.
    pub relation: Oid,
    pub columns: Vec<RangeColumn>,
    /// How many leading columns were given an alias.
    pub aliased_columns: usize,
    pub reads_whole_row: bool,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RangeColumn {
    /// The attribute number in [`Range::relation`]. If the FROM item is not a relation, the
    /// column's 1-based position.
    pub number: AttributeNumber,
    pub name: String,
    pub is_read: bool,
    /// Set if the column is a field of a function's composite result. Holds the position of the
    /// call within the FROM item, and the field's index in [`Tree::fields`].
    pub field: Option<(usize, usize)>,
}

/// If a function in FROM returns a relation's row type, its columns use that relation's attribute
/// numbers. Its WITH ORDINALITY column then uses this number.
pub const ORDINALITY: AttributeNumber = AttributeNumber::MAX;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct FromItem {
    pub range: usize,
    pub lateral: bool,
    pub source: Source,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Source {
    Table {
        only: bool,
        sample: Option<Sample>,
    },
    Cte(String),
    Subquery(Box<Query>),
    /// Function calls in FROM, each with its column definition list.
    Functions {
        calls: Vec<(Node, Vec<(String, Type)>)>,
        ordinality: bool,
    },
    Join(Box<Join>),
    /// The row OLD or NEW of a RETURNING list. Such items end the FROM list.
    RowVersion {
        is_old: bool,
    },
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Sample {
    pub method: String,
    pub arguments: Vec<Node>,
    pub seed: Option<Node>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Join {
    /// The join's keywords, such as `LEFT JOIN`.
    pub keywords: String,
    pub sides: [FromItem; 2],
    pub on: Option<Node>,
    /// For each output column of the join, its column number on the left and on the right side, or
    /// 0 for a side that does not supply it. USING columns come first and have a number on both
    /// sides.
    pub inputs: Vec<[AttributeNumber; 2]>,
    pub using_alias: Option<String>,
    /// Whether any USING column is a cast or a COALESCE of the two sides. Such a column belongs to
    /// neither side, so it cannot be qualified with a table name.
    pub computes_columns: bool,
}

/// Implements serialization for recursive types with a stack depth check at each level, because a
/// tree may be deep or damaged.
macro_rules! depth_checked {
    ($($type:ident),*) => {$(
        impl Serialize for $type {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                limits::check();
                $type::serialize(self, serializer)
            }
        }

        impl<'de> Deserialize<'de> for $type {
            fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                limits::check();
                $type::deserialize(deserializer)
            }
        }
    )*};
}

depth_checked!(Value, Node, Query, Grouping, FromItem, JsonQuery);

impl Query {
    pub fn new(body: Body) -> Query {
        Query {
            recursive: false,
            ctes: Vec::new(),
            body,
            order_by: Vec::new(),
            offset: None,
            limit: None,
            with_ties: false,
            locks: Vec::new(),
        }
    }

    /// The FROM clause and the targets of a SELECT, INSERT, UPDATE or DELETE.
    pub fn select(&self) -> Option<&Select> {
        match &self.body {
            Body::Select(select) => Some(select),
            Body::Modification(statement) => Some(&statement.scope),
            Body::Values(_) | Body::SetOperation { .. } | Body::Parenthesized(_) => None,
        }
    }

    /// The range of the row EXCLUDED, if the query is an INSERT with ON CONFLICT DO UPDATE.
    pub fn excluded_range(&self) -> Option<usize> {
        let Body::Modification(statement) = &self.body else { return None };
        let Action::Insert { .. } = statement.action().0 else { return None };
        Some(statement.parts()?.1.first()?.range)
    }

    /// Whether the query has a WITH, ORDER BY, OFFSET, LIMIT or locking clause.
    pub fn has_clauses(&self) -> bool {
        !(self.ctes.is_empty() && self.order_by.is_empty() && self.locks.is_empty())
            || self.offset.is_some()
            || self.limit.is_some()
    }
}

impl Select {
    /// All FROM items, including those nested in joins. Each join comes after its two sides.
    pub fn items(&self) -> Vec<&FromItem> {
        let mut pending: Vec<&FromItem> = self.from.iter().collect();
        let mut items = Vec::new();
        while let Some(item) = pending.pop() {
            items.push(item);
            if let Source::Join(join) = &item.source {
                pending.extend(&join.sides);
            }
        }
        items.reverse();
        items
    }
}

impl Modification {
    /// The action, and its details apart from it.
    pub fn action(&self) -> (&Action, &Details) {
        static NONE: Details =
            Details { paths: Vec::new(), key_collations: Vec::new(), cursor: None };
        match &self.action {
            Action::Detailed(action, details) => (action, details),
            action => (action, &NONE),
        }
    }

    /// The FROM list in three parts: the target, the other tables, and the rows OLD and NEW.
    pub fn parts(&self) -> Option<(&FromItem, &[FromItem], &[FromItem])> {
        let (target, rest) = self.scope.from.split_first()?;
        let tables = rest.partition_point(|item| !matches!(item.source, Source::RowVersion { .. }));
        Some((target, &rest[..tables], &rest[tables..]))
    }
}

impl Source {
    pub fn is_json_table(&self) -> bool {
        let Source::Functions { calls, .. } = self else { return false };
        matches!(calls.as_slice(), [(Node::JsonQuery(query), _)] if !query.columns.is_empty())
    }
}

impl Join {
    /// The number of USING columns.
    pub fn merged(&self) -> usize {
        self.inputs.iter().take_while(|sides| !sides.contains(&0)).count()
    }
}
