//! Definition statements: what CREATE, ALTER, DROP, GRANT and COMMENT do to the catalog.
//!
//! A definition is a pure function of the statement and the catalog: it yields changes of descriptors, the schema
//! versions that they touch, and the [`Work`] on rows that must be done in the same transaction (building an index,
//! rewriting a table, validating a constraint). The query processor writes the changes and does the work.

use std::sync::Arc;

use catalog::{Catalog, DescriptorChange};
use planner::CatalogView;
use protocol::TableId;
use protocol::transaction::SchemaUse;
use syntax::ast::Statement;
use types::{Oid, SqlError, SqlResult};

pub use stored::{Migration, StaleIndex, migrate, stale_indexes, unmigrated};

/// What a definition needs from its session beyond the catalog.
pub trait DefinitionContext: CatalogView {
    fn catalog(&self) -> &Catalog;

    /// The same session over another catalog, for binding against a statement's own changes.
    fn with_catalog(&self, catalog: Catalog, search_path: Vec<Oid>) -> Box<dyn DefinitionContext>;

    /// A number for a new object, never used before and never again.
    fn allocate_oid(&self) -> SqlResult<Oid>;

    /// Where the rows of a new temporary table go: likewise.
    fn allocate_temporary_table(&self) -> SqlResult<TableId>;

    /// An id for a new index of `table`, at least its `next_index`. A context whose index entries can outlive a rollback
    /// must never return the same id twice.
    fn allocate_index_id(&self, table: &catalog::Relation) -> SqlResult<u16> {
        Ok(table.next_index)
    }

    /// Regions that tables may have as their home, by its number.
    fn home_regions(&self) -> Vec<String> {
        Vec::new()
    }

    /// Refuses a feature whose stored form nodes older than `version` would misread.
    fn require_version(&self, _version: protocol::ClusterVersion, _feature: &str) -> SqlResult<()> {
        Ok(())
    }

    /// The value of an expression without columns; `None` if the context cannot run expressions.
    fn evaluate(&self, _expr: &planner::expression::Expr) -> SqlResult<Option<types::Datum>> {
        Ok(None)
    }

    /// The catalog of another database.
    fn catalog_of(&self, database: Oid) -> SqlResult<Arc<Catalog>>;

    /// How many other sessions are connected to a database; if `ends_them`, after they were told to end and had time to.
    fn other_sessions(&self, database: &str, ends_them: bool) -> SqlResult<usize>;

    /// The role that the session acts as.
    fn current_role(&self) -> Oid;

    /// Schemas of the search path that exist, in order; the first is where new objects go.
    fn search_path(&self) -> Vec<Oid>;

    /// The name of a setting as it is shown, if it may have the value and the session may set it.
    fn check_setting(&self, name: &str, value: &str) -> SqlResult<String>;

    /// Turns a clear-text password into a SCRAM verifier (slow on purpose).
    fn scram_verifier(&self, password: &str) -> SqlResult<String>;
}

/// What a statement does.
#[derive(Default)]
pub struct Definition {
    /// The command tag: `CREATE TABLE`.
    pub tag: String,
    pub changes: Vec<DescriptorChange>,
    pub schema: Vec<SchemaUse>,
    pub locks: locks::Locks,
    /// In this order, after the changes are in the transaction's catalog.
    pub work: Vec<Work>,
    pub notices: Vec<SqlError>,
}

/// For each changed composite type, the old positions of the fields that it keeps. Added fields come after those.
pub type FieldSources = std::collections::BTreeMap<Oid, Vec<usize>>;

/// Work on rows.
#[derive(Clone, Debug, PartialEq)]
pub enum Work {
    /// Fill a new index (by its oid) of an existing table.
    BuildIndex { table: Oid, index: Oid },
    /// Every row goes through `columns` (one expression as SQL text per new column, over the old row, in the new
    /// relation's order; `None` copies the column of the same number) into the relation's new table id, with all its
    /// indexes. `old` is the relation as it was.
    Rewrite { old: Box<catalog::Relation>, table: Oid, columns: Vec<Option<String>> },
    /// As `Rewrite`, converting the values of composite types that have gained or lost fields.
    RewriteComposites { old: Box<catalog::Relation>, sources: FieldSources },
    /// Every row must satisfy the condition (23514 with the constraint's name).
    ValidateCheck { table: Oid, constraint: Oid },
    /// No row may have NULL there (23502).
    ValidateNotNull { table: Oid, column: catalog::AttributeNumber },
    /// No value of the column, which is of a domain, may fail its new check, or be NULL if there is none (23514, 23502).
    ValidateDomain { table: Oid, column: catalog::AttributeNumber, check: Option<String> },
    /// Every row's key must have its parent (23503).
    ValidateForeignKey { table: Oid, constraint: Oid },
    /// No row may refer through the key to a partition that was detached (23503). Other rows without a parent may stay.
    ValidateDetached { table: Oid, constraint: Oid, partition: Oid },
    /// No two rows may exclude each other (23P01).
    ValidateExclusion { table: Oid, constraint: Oid },
    /// Every row must be one that the tables above would put into this partition (23514).
    ValidatePartition { table: Oid, is_default: bool },
    /// The rows of a table id that no descriptor names any more are garbage once the transaction commits.
    DropRows { table: TableId },
    /// The entries of a dropped index likewise.
    DropIndexRows { table: TableId, index: u16 },
    /// A new table, whose rows only this transaction can see until it commits.
    FreshTable { table: TableId },
    /// CREATE TABLE AS, SELECT INTO, CREATE and REFRESH MATERIALIZED VIEW: insert the query's rows.
    Populate { table: Oid, query: String },
    /// Put into a new database what its template has.
    FillDatabase { database: Oid, template: Oid },
    /// Remove all definitions of a database that is dropped.
    EmptyDatabase { database: Oid },
    /// Set a sequence's counter: the next value is `next`.
    SetSequence { sequence: Oid, next: i64 },
}

/// Whether the statement is a definition that [`execute`] handles.
pub fn is_definition(statement: &Statement) -> bool {
    dispatch::is_definition(statement)
}

/// The name of a statement that is refused, whatever it says; `None` for those that are run.
pub fn refused(statement: &Statement) -> Option<&'static str> {
    dispatch::refused(statement)
}

/// Runs a definition statement against the transaction's catalog.
pub fn execute(statement: &Statement, context: &dyn DefinitionContext) -> SqlResult<Definition> {
    dispatch::execute(statement, context)
}

/// Fails if another object in the context's catalog forbids the column type changes that lead from `old` to `new`.
pub fn check_type_changes(
    old: &catalog::Relation,
    new: &catalog::Relation,
    context: &dyn DefinitionContext,
) -> SqlResult<()> {
    let run = run::Run::new(context);
    let pairs = old.columns.iter().zip(&new.columns);
    let mut changed = pairs.filter(|(old, new)| {
        (old.type_oid, old.modifier, old.dropped) != (new.type_oid, new.modifier, new.dropped)
    });
    // The statement has checked the table's own generated columns, policies and triggers, and may have dropped some.
    changed.try_for_each(|(column, _)| {
        run.require_retypable(new, column, |user| user.table() != Some(new.oid))
    })
}

mod aggregate;
mod alter;
mod alter_column;
mod alter_index;
mod attribute;
mod attributes;
mod cast;
mod collation;
mod column_options;
mod comment;
mod database;
mod default_privileges;
mod dependents;
mod dispatch;
mod drop;
mod extension;
mod grant;
mod index;
mod index_method;
mod inheritance;
pub mod locks;
mod names;
mod operator;
mod owned;
mod partition;
mod policy;
mod privileges;
mod range_type;
mod reindex;
mod rename;
mod role;
mod routine;
mod routine_body;
mod routine_change;
mod run;
mod sequence;
mod settings;
mod statistics;
mod storage_parameters;
mod stored;
mod table;
mod text_search;
mod trigger;
mod truncate;
mod type_names;
mod user_type;
mod uses;
mod vector_index;
mod view;
mod walk;
