//! `CREATE` statements.

use super::*;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Persistence {
    #[default]
    Permanent,
    Temporary,
    Unlogged,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OnCommit {
    PreserveRows,
    DeleteRows,
    Drop,
}

#[derive(Debug, Clone, PartialEq)]
pub struct CreateTable {
    pub name: ObjectName,
    pub persistence: Persistence,
    pub if_not_exists: bool,
    pub elements: Vec<TableElement>,
    pub inherits: Vec<ObjectName>,
    /// The composite type of a typed table, `CREATE TABLE t OF type`.
    pub of_type: Option<TypeName>,
    /// `PARTITION OF parent FOR VALUES ...`.
    pub partition_of: Option<(ObjectName, PartitionBound)>,
    pub partition_by: Option<PartitionBy>,
    /// `USING method`.
    pub access_method: Option<String>,
    pub options: Vec<OptionItem>,
    pub on_commit: Option<OnCommit>,
    pub tablespace: Option<String>,
    pub location: Location,
}

#[derive(Debug, Clone, PartialEq)]
pub enum TableElement {
    Column(ColumnDefinition),
    Constraint(Constraint),
    Like(LikeClause),
}

#[derive(Debug, Clone, PartialEq)]
pub struct LikeClause {
    pub table: ObjectName,
    /// The INCLUDING (true) and EXCLUDING (false) options, each with its keyword in lower case. For
    /// example, INCLUDING ALL is `(true, "all")`.
    pub options: Vec<(bool, String)>,
}

#[derive(Debug, Clone, PartialEq)]
pub struct ColumnDefinition {
    pub name: String,
    /// The column's type. It is `None` only for columns of typed tables and partitions.
    pub type_name: Option<TypeName>,
    pub collation: Option<ObjectName>,
    pub storage: Option<String>,
    pub compression: Option<String>,
    /// Column options such as `WITH (merge = delta)`, the same as in `ALTER COLUMN ... SET (...)`.
    pub options: Vec<super::OptionItem>,
    pub constraints: Vec<Constraint>,
    pub location: Location,
}

/// A constraint of a column, a table or a domain.
#[derive(Debug, Clone, PartialEq)]
pub struct Constraint {
    pub name: Option<String>,
    pub kind: ConstraintKind,
    pub deferrable: bool,
    pub initially_deferred: bool,
    pub not_valid: bool,
    pub no_inherit: bool,
    /// `NOT ENFORCED`.
    pub not_enforced: bool,
    pub location: Location,
}

#[derive(Debug, Clone, PartialEq)]
pub enum ConstraintKind {
    Null,
    /// `NOT NULL`. `column` is set only if it was written as a table constraint.
    NotNull {
        column: Option<String>,
    },
    Default(Expr),
    Identity {
        always: bool,
        options: Vec<SequenceOption>,
    },
    Generated {
        expr: Expr,
        stored: bool,
    },
    Check(Expr),
    PrimaryKey(KeyConstraint),
    Unique {
        nulls_not_distinct: bool,
        key: KeyConstraint,
    },
    Exclude(Box<ExcludeConstraint>),
    ForeignKey(Box<ForeignKey>),
}

/// A PRIMARY KEY or UNIQUE constraint. `columns` is empty for a column constraint and for `USING
/// INDEX`.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct KeyConstraint {
    pub columns: Vec<String>,
    pub without_overlaps: bool,
    pub including: Vec<String>,
    pub options: Vec<OptionItem>,
    pub tablespace: Option<String>,
    pub using_index: Option<String>,
}

#[derive(Debug, Clone, PartialEq)]
pub struct ExcludeConstraint {
    pub method: Option<String>,
    pub elements: Vec<(IndexElement, ObjectName)>,
    pub including: Vec<String>,
    pub options: Vec<OptionItem>,
    pub tablespace: Option<String>,
    pub predicate: Option<Expr>,
}

#[derive(Debug, Clone, PartialEq)]
pub struct ForeignKey {
    /// The referencing columns. The list is empty if the key is written as a column constraint.
    pub columns: Vec<String>,
    pub table: ObjectName,
    /// If empty, the foreign key references the primary key.
    pub referenced_columns: Vec<String>,
    pub match_type: ForeignKeyMatch,
    pub on_delete: ReferentialAction,
    pub on_update: ReferentialAction,
    /// The column list of `ON DELETE SET NULL (columns)`.
    pub on_delete_columns: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum ForeignKeyMatch {
    #[default]
    Simple,
    Full,
    Partial,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum ReferentialAction {
    #[default]
    NoAction,
    Restrict,
    Cascade,
    SetNull,
    SetDefault,
}

#[derive(Debug, Clone, PartialEq)]
pub struct PartitionBy {
    /// The partitioning strategy in lower case: `range`, `list` or `hash`.
    pub strategy: String,
    pub elements: Vec<IndexElement>,
    pub location: Location,
}

/// `FOR VALUES …` or `DEFAULT`.
#[derive(Debug, Clone, PartialEq)]
pub struct PartitionBound {
    pub values: PartitionValues,
    /// The location of the word after FOR VALUES.
    pub location: Location,
}

#[derive(Debug, Clone, PartialEq)]
pub enum PartitionValues {
    Default,
    List(Vec<Expr>),
    /// `FROM (...) TO (...)`. MINVALUE and MAXVALUE are parsed as column references named
    /// `minvalue` and `maxvalue`.
    Range {
        from: Vec<Expr>,
        to: Vec<Expr>,
    },
    Hash {
        modulus: u32,
        remainder: u32,
    },
}

/// `CREATE TABLE ... AS query` and `CREATE MATERIALIZED VIEW`.
#[derive(Debug, Clone, PartialEq)]
pub struct CreateTableAs {
    pub name: ObjectName,
    pub materialized_view: bool,
    pub persistence: Persistence,
    pub if_not_exists: bool,
    pub columns: Vec<String>,
    pub access_method: Option<String>,
    pub options: Vec<OptionItem>,
    pub on_commit: Option<OnCommit>,
    pub tablespace: Option<String>,
    /// A query, or `EXECUTE prepared`.
    pub source: Box<Statement>,
    pub with_data: bool,
    pub location: Location,
}

#[derive(Debug, Clone, PartialEq)]
pub struct CreateView {
    pub name: ObjectName,
    pub or_replace: bool,
    pub persistence: Persistence,
    pub recursive: bool,
    pub columns: Vec<String>,
    pub options: Vec<OptionItem>,
    pub query: Query,
    pub check_option: Option<CheckOption>,
    pub location: Location,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CheckOption {
    Local,
    Cascaded,
}

/// How an index is built.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum IndexBuild {
    #[default]
    Blocking,
    Concurrently,
    /// `CREATE INDEX ASYNC`, as in Aurora DSQL: a background job builds the index.
    Async,
}

#[derive(Debug, Clone, PartialEq)]
pub struct CreateIndex {
    pub name: Option<String>,
    pub unique: bool,
    pub build: IndexBuild,
    pub if_not_exists: bool,
    pub table: RelationName,
    pub method: Option<String>,
    pub elements: Vec<IndexElement>,
    pub including: Vec<IndexElement>,
    pub nulls_not_distinct: bool,
    pub options: Vec<OptionItem>,
    pub tablespace: Option<String>,
    pub predicate: Option<Expr>,
    pub location: Location,
}

/// One element of an index key, a partition key or an ON CONFLICT target. For a plain column,
/// `expr` is a `ColumnRef`.
#[derive(Debug, Clone, PartialEq)]
pub struct IndexElement {
    pub expr: Expr,
    pub collation: Option<ObjectName>,
    pub operator_class: Option<ObjectName>,
    pub operator_class_options: Vec<OptionItem>,
    pub direction: SortDirection,
    pub nulls: NullsOrder,
    pub location: Location,
}

#[derive(Debug, Clone, PartialEq)]
pub struct CreateSequence {
    pub name: ObjectName,
    pub persistence: Persistence,
    pub if_not_exists: bool,
    pub options: Vec<SequenceOption>,
    pub location: Location,
}

#[derive(Debug, Clone, PartialEq)]
pub struct AlterSequence {
    pub name: ObjectName,
    pub if_exists: bool,
    pub options: Vec<SequenceOption>,
    pub location: Location,
}

/// An option of CREATE or ALTER SEQUENCE. Numbers are kept as decimal text, including their sign.
#[derive(Debug, Clone, PartialEq)]
pub enum SequenceOption {
    As(TypeName),
    Increment(String),
    /// `MINVALUE n`, or `NO MINVALUE` if `None`.
    MinValue(Option<String>),
    MaxValue(Option<String>),
    Start(String),
    Restart(Option<String>),
    Cache(String),
    Cycle(bool),
    /// `OWNED BY table.column`. `OWNED BY NONE` is stored as the one-part name `none`.
    OwnedBy(ObjectName),
    SequenceName(ObjectName),
    Logged(bool),
    /// `ORDER` or `NO ORDER`, which PostgreSQL does not have.
    Order(bool),
}

#[derive(Debug, Clone, PartialEq)]
pub struct CreateSchema {
    /// `None`: the schema is named after the AUTHORIZATION role.
    pub name: Option<String>,
    pub authorization: Option<RoleName>,
    pub if_not_exists: bool,
    pub elements: Vec<Statement>,
    pub location: Location,
}

#[derive(Debug, Clone, PartialEq)]
pub struct CreateType {
    pub name: ObjectName,
    pub definition: TypeDefinition,
    pub location: Location,
}

#[derive(Debug, Clone, PartialEq)]
pub enum TypeDefinition {
    /// `CREATE TYPE t` without a definition, which creates a shell type.
    Shell,
    Enum(Vec<String>),
    Composite(Vec<ColumnDefinition>),
    Range(Vec<OptionItem>),
    Base(Vec<OptionItem>),
}

#[derive(Debug, Clone, PartialEq)]
pub struct CreateDomain {
    pub name: ObjectName,
    pub type_name: TypeName,
    pub collation: Option<ObjectName>,
    pub constraints: Vec<Constraint>,
    pub location: Location,
}

#[derive(Debug, Clone, PartialEq)]
pub struct CreateFunction {
    pub name: ObjectName,
    pub or_replace: bool,
    pub procedure: bool,
    pub parameters: Vec<FunctionParameter>,
    pub returns: Option<FunctionReturns>,
    pub options: Vec<FunctionOption>,
    /// `RETURN expr` or `BEGIN ATOMIC ... END`.
    pub sql_body: Option<SqlBody>,
    pub location: Location,
}

#[derive(Debug, Clone, PartialEq)]
pub enum SqlBody {
    Return(Expr),
    Atomic(Vec<Statement>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum ParameterMode {
    #[default]
    Default,
    In,
    Out,
    InOut,
    Variadic,
}

#[derive(Debug, Clone, PartialEq)]
pub struct FunctionParameter {
    pub mode: ParameterMode,
    pub name: Option<String>,
    pub type_name: TypeName,
    pub default: Option<Expr>,
}

#[derive(Debug, Clone, PartialEq)]
pub enum FunctionReturns {
    Type(TypeName),
    Table(Vec<(String, TypeName)>),
}

#[derive(Debug, Clone, PartialEq)]
pub enum FunctionOption {
    /// The function's body (two strings for a C function), and the offset in the statement at which
    /// the first string's contents begin. The offset is 0 if escapes make the contents differ from
    /// the source text.
    As(Vec<String>, Location),
    Language(String),
    Transform(Vec<TypeName>),
    Window,
    /// The volatility keyword: `immutable`, `stable` or `volatile`.
    Volatility(String),
    /// True for STRICT or RETURNS NULL ON NULL INPUT; false for CALLED ON NULL INPUT.
    Strict(bool),
    LeakProof(bool),
    SecurityDefiner(bool),
    Parallel(String),
    Cost(String),
    Rows(String),
    Support(ObjectName),
    Set(SetVariable),
}

#[derive(Debug, Clone, PartialEq)]
pub struct AlterFunction {
    /// Whether the statement says FUNCTION, PROCEDURE or ROUTINE.
    pub object_type: ObjectType,
    pub function: ObjectReference,
    pub options: Vec<FunctionOption>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TriggerTiming {
    Before,
    After,
    InsteadOf,
}

#[derive(Debug, Clone, PartialEq)]
pub enum TriggerEvent {
    Insert,
    Delete,
    /// `UPDATE [OF columns]`.
    Update(Vec<String>),
    Truncate,
}

#[derive(Debug, Clone, PartialEq)]
pub struct CreateTrigger {
    pub name: String,
    pub or_replace: bool,
    pub constraint: bool,
    pub timing: TriggerTiming,
    pub events: Vec<TriggerEvent>,
    pub table: ObjectName,
    pub referenced_table: Option<ObjectName>,
    pub deferrable: bool,
    pub initially_deferred: bool,
    /// The transition relations, as in `REFERENCING OLD TABLE AS x`. Each entry tells whether it is
    /// NEW rather than OLD, whether it is TABLE rather than ROW, and its name.
    pub transitions: Vec<(bool, bool, String)>,
    pub for_each_row: bool,
    pub when: Option<Expr>,
    pub function: ObjectName,
    pub arguments: Vec<String>,
    pub location: Location,
}

#[derive(Debug, Clone, PartialEq)]
pub struct CreateRule {
    pub name: String,
    pub or_replace: bool,
    /// The command that the rule applies to: `select`, `insert`, `update` or `delete`.
    pub event: String,
    pub table: ObjectName,
    pub filter: Option<Expr>,
    pub instead: bool,
    pub actions: Vec<Statement>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RoleKind {
    Role,
    User,
    Group,
}

#[derive(Debug, Clone, PartialEq)]
pub struct CreateRole {
    pub kind: RoleKind,
    pub name: Identifier,
    pub options: Vec<RoleOption>,
}

#[derive(Debug, Clone, PartialEq)]
pub enum RoleOption {
    Superuser(bool),
    CreateDatabase(bool),
    CreateRole(bool),
    Inherit(bool),
    Login(bool),
    Replication(bool),
    BypassRowSecurity(bool),
    ConnectionLimit(i64),
    /// `PASSWORD 'text'`, or `PASSWORD NULL` if `None`.
    Password(Option<String>),
    ValidUntil(String),
    SystemId(String),
    /// `IN ROLE names`: the roles of which the new role becomes a member.
    InRole(Vec<RoleName>),
    /// `ROLE names` or `USER names`: the roles that become members of the new role.
    Members(Vec<RoleName>),
    Admins(Vec<RoleName>),
}

#[derive(Debug, Clone, PartialEq)]
pub struct CreateExtension {
    pub name: String,
    pub if_not_exists: bool,
    pub schema: Option<String>,
    pub version: Option<String>,
    pub cascade: bool,
}

#[derive(Debug, Clone, PartialEq)]
pub struct CreateDatabase {
    pub name: Identifier,
    pub options: Vec<OptionItem>,
}

#[derive(Debug, Clone, PartialEq)]
pub struct CreatePolicy {
    pub name: String,
    pub table: ObjectName,
    pub permissive: bool,
    /// The command that the policy applies to: `all`, `select`, `insert`, `update` or `delete`.
    pub command: String,
    pub roles: Vec<RoleName>,
    pub using: Option<Expr>,
    pub with_check: Option<Expr>,
    pub location: Location,
}

#[derive(Debug, Clone, PartialEq)]
pub struct AlterPolicy {
    pub name: String,
    pub table: ObjectName,
    pub roles: Vec<RoleName>,
    pub using: Option<Expr>,
    pub with_check: Option<Expr>,
    pub location: Location,
}

#[derive(Debug, Clone, PartialEq)]
pub struct CreateStatistics {
    pub name: Option<ObjectName>,
    pub if_not_exists: bool,
    pub kinds: Vec<String>,
    pub expressions: Vec<Expr>,
    pub from: Vec<FromItem>,
    pub location: Location,
}

#[derive(Debug, Clone, PartialEq)]
pub struct CreateDefinition {
    pub object_type: ObjectType,
    pub name: ObjectName,
    pub or_replace: bool,
    pub if_not_exists: bool,
    /// An aggregate's arguments, empty for `(*)`. `None` in the old syntax, where the `basetype`
    /// option gives the argument.
    pub arguments: Option<Vec<FunctionParameter>>,
    /// The number of arguments before ORDER BY in an ordered-set aggregate; `None` for other
    /// aggregates.
    pub direct_arguments: Option<usize>,
    pub options: Vec<OptionItem>,
    /// The collation to copy, in `CREATE COLLATION c FROM d`.
    pub from: Option<ObjectName>,
    pub location: Location,
}

/// `ALTER OPERATOR op (left, right) SET (restrict = f, join = g)`.
#[derive(Debug, Clone, PartialEq)]
pub struct AlterOperator {
    pub operator: ObjectReference,
    pub options: Vec<OptionItem>,
}

#[derive(Debug, Clone, PartialEq)]
pub struct CreateCast {
    pub source: TypeName,
    pub target: TypeName,
    pub method: CastMethod,
    pub context: CastContext,
}

#[derive(Debug, Clone, PartialEq)]
pub enum CastMethod {
    Function(ObjectReference),
    WithoutFunction,
    InOut,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CastContext {
    Explicit,
    Assignment,
    Implicit,
}
