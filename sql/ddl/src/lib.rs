//! DDL: the effects of CREATE, ALTER, DROP, GRANT and COMMENT on the catalog.
//!
//! [`execute`] writes nothing. It returns the statement's descriptor changes, its locks, and the
//! tables whose schema the statement changes or relies on. It also returns [`RowWork`]: operations
//! on stored rows that must run in the same transaction, such as building an index, rewriting a
//! table or validating a constraint. The query processor writes the changes and runs these
//! operations.
//!
//! `dispatch` routes each statement to a function in the module of its object type. The `context`
//! module describes the state that those functions share.

use std::sync::Arc;

use catalog::large_objects::LargeObject;
use catalog::{Catalog, DescriptorChange};
use planner::CatalogView;
use protocol::TableId;
use protocol::key_placement::LeadingType;
use protocol::transaction::SchemaUse;
use syntax::ast::Statement;
use types::{Oid, SqlError, SqlResult};

pub use extension::Script;
pub use names::object_name;
pub use placement_option::leading_type;
pub use range_type::multirange_name;
pub use sequence::check_sequence_value;
pub use stored::{
    Migration, StaleIndex, may_be_outdated, migrate, recorded_reindex_reason, stale_indexes,
    unmigrated,
};
pub use table_ids::allocate_placed_index_id;
pub use vacuum::may_store_dropped_columns;

/// How long an object can exist.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lifetime {
    Permanent,
    /// The object is temporary, or a part of a temporary one.
    Session,
}

impl Lifetime {
    /// The lifetime of the objects in `schema`, and of their parts.
    pub(crate) fn in_schema(schema: Oid) -> Lifetime {
        if schema == catalog::TEMPORARY_SCHEMA { Lifetime::Session } else { Lifetime::Permanent }
    }
}

/// The services that DDL needs from the session that runs it.
pub trait DdlEnvironment: CatalogView {
    fn catalog(&self) -> &Catalog;

    /// Returns a copy of this environment with another catalog and search path. It is used to bind
    /// SQL against a catalog that includes the current statement's changes.
    fn with_catalog(&self, catalog: Catalog, search_path: Vec<Oid>) -> Box<dyn DdlEnvironment>;

    /// Returns a copy of this environment that resolves the names of the routine's text body.
    fn for_text_body(&self, _routine: Oid, search_path: Vec<Oid>) -> Box<dyn DdlEnvironment> {
        self.with_catalog(self.catalog().with_changes(&[]), search_path)
    }

    /// Allocates an OID that no other object has.
    fn allocate_oid(&self, lifetime: Lifetime) -> SqlResult<Oid>;

    /// Removes what an earlier sequence with the OID of a new, permanent one has left behind.
    fn prepare_sequence(&self, oid: Oid) -> SqlResult<()>;

    /// Allocates an unused table id with the same home region and placement as `like`.
    fn allocate_table_id(&self, like: TableId) -> SqlResult<TableId>;

    /// Whether the transaction sees rows of a dropped table under the id that it wants for a new one.
    fn has_old_rows(&self, table: TableId) -> SqlResult<bool>;

    /// Allocates an unused table id for the rows of a temporary table.
    fn allocate_temporary_table(&self) -> SqlResult<TableId>;

    /// Allocates an id for a new index of `table`. The id is at least `table.next_index`, unless
    /// it is reused. The implementation must not return an id under which entries of a dropped or
    /// rolled-back index remain. With `leading`, the entries will be stored under the
    /// [number](LeadingType::index_number) that is derived from the id, which must have none yet.
    fn allocate_index_id(
        &self,
        table: &catalog::Relation,
        leading: Option<LeadingType>,
    ) -> SqlResult<u16>;

    /// The regions that a table can name in its `home_region` parameter. A table id identifies a
    /// region by its position in this list.
    fn home_regions(&self) -> Vec<String>;

    /// Fails if the cluster version lacks `feature`, whose stored form some node would misread.
    /// `subject` names, for the error message, what the user asked for.
    fn require_version(&self, feature: protocol::Feature, subject: &str) -> SqlResult<()>;

    /// Evaluates an expression that refers to no columns. Returns `None` if this environment cannot
    /// evaluate expressions.
    fn evaluate(&self, expr: &planner::expression::Expr) -> SqlResult<Option<types::Datum>>;

    /// Runs a query over the system catalogs.
    fn query(&self, sql: &str) -> SqlResult<Vec<types::Row>>;

    /// The catalog of another database.
    fn catalog_of(&self, database: Oid) -> SqlResult<Arc<Catalog>>;

    /// The large objects of a database, or only the one with the OID `only`.
    fn large_objects(&self, database: Oid, only: Option<Oid>) -> SqlResult<Vec<LargeObject>>;

    /// The number of other sessions connected to a database. If `ends_them` is set, first
    /// terminates those sessions and waits a limited time for them to exit.
    fn other_sessions(&self, database: &str, ends_them: bool) -> SqlResult<usize>;

    /// `None` if there is no node whose files could be read.
    fn extension_host(&self) -> Option<&dyn catalog::extensions::ExtensionHost>;

    /// The session's current role.
    fn current_role(&self) -> Oid;

    /// The existing schemas of the search path, in order. New objects are created in the first.
    fn search_path(&self) -> Vec<Oid>;

    /// Fails unless the session may give the setting this value. Returns the setting's canonical
    /// name.
    fn check_setting(&self, name: &str, value: &str) -> SqlResult<String>;

    /// Turns a clear-text password into a SCRAM verifier (slow on purpose).
    fn scram_verifier(&self, password: &str) -> SqlResult<String>;
}

/// The effects of one DDL statement, for the query processor to apply.
#[derive(Default)]
pub struct DdlEffects {
    /// The command tag that is sent to the client, such as `CREATE TABLE`.
    pub tag: String,
    pub changes: Vec<DescriptorChange>,
    pub schema: Vec<SchemaUse>,
    pub locks: locks::Locks,
    /// The operations on stored rows that the query processor must run, in this order, after it has
    /// applied `changes` to the transaction's catalog.
    pub work: Vec<RowWork>,
    pub notices: Vec<SqlError>,
}

/// Describes how the fields of changed composite types moved. For each type's OID, the list has one
/// entry per surviving field, in the new field order. The entry is that field's old position. Added
/// fields follow the surviving ones and are not listed.
pub type FieldSources = std::collections::BTreeMap<Oid, Vec<usize>>;

/// An operation on stored rows that a DDL statement requires.
#[derive(Clone, Debug, PartialEq)]
pub enum RowWork {
    /// Fill a new index of an existing table.
    BuildIndex { table: Oid, index: Oid },
    /// Copy every row to the relation's new table id, and build all its indexes. `old` is the
    /// relation before the statement. `columns` says how to compute each column of the new table,
    /// in order: by an SQL expression over the old row, or, if `None`, by copying the old column of
    /// the same number.
    Rewrite { old: Box<catalog::Relation>, table: Oid, columns: Vec<Option<String>> },
    /// Copy every row to a new table id, as `Rewrite` does, and convert the stored values of
    /// composite types that have gained or lost fields.
    RewriteComposites { old: Box<catalog::Relation>, sources: FieldSources },
    /// Check that every row satisfies the CHECK constraint. A violation fails with 23514 and names
    /// the constraint.
    ValidateCheck { table: Oid, constraint: Oid },
    /// Check that no row has NULL in the column. A violation fails with 23502.
    ValidateNotNull { table: Oid, column: catalog::AttributeNumber },
    /// Check that every value of a domain column satisfies `check` (error 23514) or, if `check` is
    /// `None`, is not NULL (error 23502).
    ValidateDomain { table: Oid, column: catalog::AttributeNumber, check: Option<String> },
    /// Check that every row's foreign key matches a row of the referenced table. A violation fails
    /// with 23503.
    ValidateForeignKey { table: Oid, constraint: Oid },
    /// Check that no row of `table` references a row of the detached partition. A violation fails
    /// with 23503. Other violations of the foreign key are ignored.
    ValidateDetached { table: Oid, constraint: Oid, partition: Oid },
    /// Check that no two rows conflict under an exclusion constraint or a deferrable unique key. A
    /// violation fails with 23P01, or with 23505 for a unique key.
    ValidateExclusion { table: Oid, constraint: Oid },
    /// Check that every row satisfies the bounds of this partition and its ancestors. A violation
    /// fails with 23514.
    ValidatePartition { table: Oid, is_default: bool },
    /// Garbage-collect the rows of a table id that is no longer in use, once the transaction
    /// commits.
    DropRows { table: TableId },
    /// Garbage-collect the entries of a dropped index, once the transaction commits.
    DropIndexRows { table: TableId, index: u16 },
    /// Register a newly created table, whose rows only this transaction can see until it commits.
    FreshTable { table: TableId },
    /// Run the query and insert its rows into the table. Used by CREATE TABLE AS, SELECT INTO, and
    /// CREATE and REFRESH MATERIALIZED VIEW.
    Populate { table: Oid, query: String },
    /// Run a script of CREATE EXTENSION or ALTER EXTENSION … UPDATE.
    RunExtensionScript(Script),
    /// Copy the template's contents into a new database.
    FillDatabase { database: Oid, template: Oid },
    /// Remove all descriptors of a dropped database.
    EmptyDatabase { database: Oid },
    /// Set a sequence's counter: the next value is `next`.
    SetSequence { sequence: Oid, next: i64 },
    /// Replace the owner, privileges and comment of a large object, or delete it if `new` is
    /// `None`. Fails with 40001 if the object no longer matches `old`.
    AlterLargeObject { old: LargeObject, new: Option<LargeObject> },
}

/// Whether the statement is DDL, which [`execute`] handles.
pub fn is_ddl(statement: &Statement) -> bool {
    dispatch::is_ddl(statement)
}

/// The name of a statement that Quorate always rejects as unsupported; `None` for all others.
pub fn rejected_statement_name(statement: &Statement) -> Option<&'static str> {
    dispatch::rejected_statement_name(statement)
}

/// Computes the effects of a DDL statement on the transaction's catalog.
pub fn execute(statement: &Statement, environment: &dyn DdlEnvironment) -> SqlResult<DdlEffects> {
    dispatch::execute(statement, environment)
}

/// Checks each column whose type differs between `old` and `new`. Fails if an object outside the
/// table, such as a view, prevents the type change.
pub fn check_type_changes(
    old: &catalog::Relation,
    new: &catalog::Relation,
    environment: &dyn DdlEnvironment,
) -> SqlResult<()> {
    let scope = context::Scope::new(environment);
    let pairs = old.columns.iter().zip(&new.columns);
    let mut changed = pairs.filter(|(old, new)| {
        (old.type_oid, old.modifier, old.dropped) != (new.type_oid, new.modifier, new.dropped)
    });
    // Skip the table's own generated columns, policies and triggers. The ALTER TABLE statement has
    // already checked them, and may have dropped some.
    changed.try_for_each(|(column, _)| {
        alter_column::require_retypable(&scope, new, column, |user| user.table() != Some(new.oid))
    })
}

mod aggregate;
mod alter;
mod alter_column;
mod alter_index;
mod built_in_functions;
mod cast;
mod catalog_update;
mod collation;
mod column_options;
mod comment;
mod composite_type;
mod context;
mod database;
mod database_locale;
mod default_privileges;
mod dependents;
mod descriptors;
mod dispatch;
mod display;
mod domain;
mod drop;
mod errors;
mod extension;
mod grant;
mod index;
mod index_method;
mod inheritance;
mod large_object;
pub mod locks;
mod lookup;
mod names;
mod operator;
mod option_values;
mod owned;
mod partition;
mod placement_option;
mod policy;
mod privileges;
mod publication;
mod range_type;
pub mod rebase;
mod reindex;
mod rename;
mod role;
mod routine;
mod routine_alter;
mod routine_body;
mod schema;
mod sequence;
mod set_owner;
mod set_schema;
mod settings;
mod sort_keys;
mod statistics;
mod storage_parameters;
mod stored;
pub mod subscription;
mod table;
mod table_ids;
mod text_search;
mod trigger;
mod truncate;
mod type_names;
mod user_type;
mod uses;
mod vacuum;
mod vector_index;
mod view;
mod walk;
