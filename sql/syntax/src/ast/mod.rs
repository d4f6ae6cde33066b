//! The syntax tree, modelled on PostgreSQL's raw parse tree. Names are unresolved. This parser
//! desugars the same syntax as PostgreSQL's grammar does: for example, `EXTRACT(f FROM x)` becomes
//! a call, while `x BETWEEN a AND b` is kept. Every node that an error can point at has a
//! `location`, a 0-based byte offset into the text.
//!
//! Strings are owned and identifiers are already folded and truncated as PostgreSQL does.

mod alteration;
mod data;
mod definition;
mod expression;
mod publication;
mod query;
mod subscription;
mod text_search;
mod type_name;
mod utility;

pub use alteration::*;
pub use data::*;
pub use definition::*;
pub use expression::*;
pub use publication::*;
pub use query::*;
pub use subscription::*;
pub use text_search::*;
pub use type_name::*;
pub use utility::*;

/// A 0-based byte offset into the statement text.
pub type Location = u32;

/// A possibly qualified name, outermost qualifier first.
#[derive(Debug, Clone, PartialEq)]
pub struct ObjectName {
    pub parts: Vec<String>,
    pub location: Location,
}

impl ObjectName {
    /// The last part: the object's own name.
    pub fn name(&self) -> &str {
        self.parts.last().map_or("", String::as_str)
    }

    /// The part before the last, if there is one.
    pub fn schema(&self) -> Option<&str> {
        self.parts.len().checked_sub(2).map(|index| self.parts[index].as_str())
    }
}

/// A name with its location.
#[derive(Debug, Clone, PartialEq)]
pub struct Identifier {
    pub name: String,
    pub location: Location,
}

/// One entry of a generic option list: `WITH (name = value, ...)`, `CREATE TYPE t (name = value)`,
/// `EXPLAIN (name value)`.
#[derive(Debug, Clone, PartialEq)]
pub struct OptionItem {
    /// The qualifier of storage parameters such as `toast.autovacuum_enabled`.
    pub namespace: Option<String>,
    pub name: String,
    pub value: Option<OptionValue>,
    pub location: Location,
}

/// The value of an [`OptionItem`].
#[derive(Debug, Clone, PartialEq)]
pub enum OptionValue {
    /// An unquoted word, folded to lower case.
    Word(String),
    String(String),
    /// A number with its sign, as text.
    Number(String),
    /// An option whose value is `*`.
    Star,
    List(Vec<OptionValue>),
    /// A type with modifiers, array bounds or a qualified name.
    Type(TypeName),
    /// An operator name, possibly qualified.
    Operator(ObjectName),
}

/// A role specification (PostgreSQL's `RoleSpec`).
#[derive(Debug, Clone, PartialEq)]
pub enum RoleName {
    Name(Identifier),
    CurrentRole,
    CurrentUser,
    SessionUser,
    Public,
}

/// How `DROP`, `REVOKE` and `TRUNCATE` treat dependent objects.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum DropBehavior {
    #[default]
    Restrict,
    Cascade,
}

impl Statement {
    /// The expression of `AS OF SYSTEM TIME`, which applies to the whole statement.
    pub fn as_of(&self) -> Option<&Expr> {
        let query = match self {
            Statement::Query(query) => query,
            Statement::Declare(declare) => &declare.query,
            Statement::Explain(explain) => return explain.statement.as_of(),
            Statement::Copy(copy) => match &copy.source {
                CopySource::Statement(inner) => return inner.as_of(),
                CopySource::Table { .. } => return None,
            },
            _ => return None,
        };
        match &query.body {
            QueryBody::Select(select) => select.as_of.as_ref(),
            _ => None,
        }
    }
}

/// Any SQL statement.
#[derive(Debug, Clone, PartialEq)]
pub enum Statement {
    // Queries and statements that change rows.
    Query(Box<Query>),
    Insert(Box<Insert>),
    Update(Box<Update>),
    Delete(Box<Delete>),
    Merge(Box<Merge>),
    Copy(Box<Copy>),
    Truncate(Truncate),
    // DDL statements.
    CreateTable(Box<CreateTable>),
    CreateTableAs(Box<CreateTableAs>),
    CreateView(Box<CreateView>),
    CreateIndex(Box<CreateIndex>),
    CreateSequence(CreateSequence),
    AlterSequence(AlterSequence),
    CreateSchema(CreateSchema),
    CreateType(CreateType),
    AlterEnum(AlterEnum),
    CreateDomain(Box<CreateDomain>),
    AlterDomain(Box<AlterDomain>),
    CreateFunction(Box<CreateFunction>),
    AlterFunction(AlterFunction),
    CreateTrigger(Box<CreateTrigger>),
    CreateRule(Box<CreateRule>),
    CreateRole(CreateRole),
    AlterRole(AlterRole),
    AlterRoleSetting(AlterRoleSetting),
    CreateExtension(CreateExtension),
    /// `ALTER EXTENSION name UPDATE [TO version]`.
    UpdateExtension {
        name: String,
        version: Option<String>,
    },
    AlterExtensionMember(Box<AlterExtensionMember>),
    CreateDatabase(CreateDatabase),
    AlterDatabase(AlterDatabase),
    AlterDatabaseSetting(AlterDatabaseSetting),
    DropDatabase(DropDatabase),
    CreatePolicy(Box<CreatePolicy>),
    AlterPolicy(Box<AlterPolicy>),
    CreateStatistics(Box<CreateStatistics>),
    CreateSubscription(CreateSubscription),
    AlterSubscription(AlterSubscription),
    AlterStatistics(AlterStatistics),
    AlterOperator(AlterOperator),
    AlterTextSearch(AlterTextSearch),
    /// `CREATE AGGREGATE | OPERATOR | COLLATION | TEXT SEARCH ... (definition)`.
    CreateDefinition(CreateDefinition),
    CreateCast(CreateCast),
    CreatePublication(CreatePublication),
    AlterPublication(AlterPublication),
    AlterTable(AlterTable),
    /// `ALTER ... RENAME TO`.
    Rename(RenameObject),
    /// `ALTER ... OWNER TO`.
    AlterOwner(AlterOwner),
    /// `ALTER ... SET SCHEMA`.
    AlterSchema(AlterObjectSchema),
    /// `ALTER DEFAULT PRIVILEGES`.
    AlterDefaultPrivileges(AlterDefaultPrivileges),
    /// `ALTER SYSTEM SET | RESET`.
    AlterSystem(SetVariable),
    Drop(DropObjects),
    DropRole(DropRole),
    DropOwned(DropOwned),
    ReassignOwned(ReassignOwned),
    Comment(Comment),
    SecurityLabel(SecurityLabel),
    Grant(Grant),
    GrantRole(GrantRole),
    /// `AWS IAM GRANT role TO 'arn'` or `AWS IAM REVOKE role FROM 'arn'`, as in Aurora DSQL.
    IamGrant(IamGrant),
    RefreshMaterializedView(RefreshMaterializedView),
    // Transaction control and session statements.
    Transaction(Transaction),
    Set(SetVariable),
    SetConstraints(SetConstraints),
    Show(Show),
    Discard(DiscardTarget),
    Prepare(Box<Prepare>),
    Execute(Execute),
    /// `DEALLOCATE name`, or `DEALLOCATE ALL` if the name is `None`.
    Deallocate(Option<String>),
    Declare(Box<DeclareCursor>),
    Fetch(Fetch),
    /// `CLOSE cursor`, or `CLOSE ALL` if the name is `None`.
    Close(Option<String>),
    Listen(String),
    Notify(Notify),
    /// `UNLISTEN channel`, or `UNLISTEN *` if the channel is `None`.
    Unlisten(Option<String>),
    // Utility statements.
    Explain(Box<Explain>),
    Lock(LockTable),
    Vacuum(Vacuum),
    Reindex(Reindex),
    Cluster(Cluster),
    Checkpoint,
    Do(Do),
    Call(Box<FunctionCall>),
    Load(String),
}
