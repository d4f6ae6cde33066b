//! The planner's interface to the catalog and the session.
//!
//! The session implements it over its catalog snapshot, and no method waits for the network.
//! Results must not change while one statement is planned.

use std::sync::Arc;

use catalog::row_security::Policy;
use catalog::statistics::GroupStatistics;
use catalog::{AttributeNumber, Catalog, Relation, UserType};
use functions::{EvalContext, OperatorDef, TypeCatalog};
use types::{Datum, Oid, SqlResult};

use crate::optimize::cost::Settings;

/// The catalog as one statement sees it.
pub trait CatalogView {
    /// All types, including user-defined ones.
    fn types(&self) -> &dyn TypeCatalog;

    /// The context for evaluating constants. As in PostgreSQL, literals are parsed under the
    /// session's settings during analysis.
    fn evaluation(&self) -> &dyn EvalContext;

    /// Parses a literal that appears in the statement's text. For a prepared statement, returns the
    /// value that the literal had when the statement was prepared.
    fn read_literal(&self, type_oid: Oid, text: &str, modifier: i32) -> SqlResult<Datum>;

    /// Looks up a relation, using the search path (with the implicit `pg_catalog`) if no schema is
    /// given. A missing schema is an error (3F000); a missing relation is `None`.
    fn relation(&self, schema: Option<&str>, name: &str) -> SqlResult<Option<Arc<Relation>>>;

    /// Fails with 42501 unless the current role may qualify a name with this schema.
    fn check_schema_usage(&self, schema: Option<&str>) -> SqlResult<()>;

    /// User-defined functions and procedures with this name, using the search path if no schema is
    /// given.
    fn routines(&self, schema: Option<&str>, name: &str) -> Vec<functions::FunctionRef>;

    /// User-defined operators with this name, using the search path if no schema is given.
    fn operators(&self, schema: Option<&str>, name: &str) -> Vec<OperatorDef>;

    /// Whether a name may resolve to this user-defined function or operator.
    fn is_candidate(&self, _object: Oid) -> bool {
        true
    }

    /// A built-in or user-defined function, by OID.
    fn function(&self, function: Oid) -> Option<functions::FunctionRef>;

    /// Whether the extension (see [`functions::extensions`]) is installed in this schema.
    fn has_extension(&self, schema: &str, extension: &str) -> bool;

    /// The catalog snapshot that resolves the OIDs in stored definitions.
    fn catalog_snapshot(&self) -> &Catalog;

    fn relation_by_oid(&self, relation: Oid) -> Option<Arc<Relation>>;

    /// The table's policies that apply to a role (`None` is the current one), ordered by name.
    /// Returns `None` if row-level security does not restrict the role. Fails with 42501 if it does
    /// and `row_security` is off.
    fn policies(&self, relation: &Relation, role: Option<Oid>) -> SqlResult<Option<Vec<Policy>>>;

    fn schema_by_name(&self, name: &str) -> Option<Oid>;

    fn schema_name(&self, schema: Oid) -> Option<String>;

    /// The schemas in which an unqualified name is looked up, including the implicit ones.
    fn lookup_path(&self) -> Vec<Oid>;

    /// Fails with 42501 unless the current role may call this built-in function.
    fn check_execute(&self, function: &functions::FunctionDef) -> SqlResult<()>;

    /// Whether the session allows a plan to contain the function's body instead of a call. That
    /// skips the checks that a call makes, such as that of the EXECUTE privilege.
    fn may_inline(&self, _routine: &catalog::Routine) -> bool {
        false
    }

    /// Whether a function was replaced after the snapshot. The answer decides whether another
    /// function, which calls it, is inlined.
    fn is_superseded(&self, routine: Oid) -> bool {
        self.catalog_snapshot().is_superseded(routine)
    }

    /// A user-defined type. A relation's row type is returned as a composite type. Returns `None`
    /// for array types, which [`CatalogView::types`] describes.
    fn user_type_by_oid(&self, type_oid: Oid) -> Option<Arc<UserType>>;

    /// A collation by name, along the search path if no schema is given.
    fn find_collation(&self, schema: Option<&str>, name: &str) -> Option<Oid>;

    /// A user-defined collation.
    fn collation(&self, oid: Oid) -> Option<&catalog::collations::Collation>;

    /// The current database, whose locale is that of the default collation.
    fn database(&self) -> Option<&catalog::Database>;

    fn extended_statistics(&self, _oid: Oid) -> Option<&catalog::statistics::ExtendedStatistics> {
        None
    }

    /// The relation's statistics. `None` if it was never analyzed.
    fn statistics(&self, _relation: Oid) -> Option<Arc<Statistics>> {
        None
    }

    /// The number of rows known to have been added to the relation since the last ANALYZE.
    /// `analyzed` is the row count that ANALYZE found. Unlike the results of the other methods,
    /// this number may change while a statement is planned.
    fn added_rows(&self, _relation: Oid, _analyzed: f64) -> f64 {
        0.0
    }

    /// Settings of the planner such as `enable_hashjoin`, as text; `None` is the default.
    fn planner_setting(&self, _name: &str) -> Option<String> {
        None
    }

    /// The settings of the cost model. Parsing them takes a microsecond or two, so a session may
    /// cache them.
    fn cost_settings(&self) -> Settings {
        Settings::read(&|name| self.planner_setting(name))
    }

    /// The size of storage's cache, in bytes. Lookups in a larger table must load pages.
    fn cache_bytes(&self) -> f64 {
        f64::INFINITY
    }

    /// The current database. A name qualified by another database fails with 0A000.
    fn database_name(&self) -> String {
        self.evaluation().current_database()
    }
}

/// The statistics that ANALYZE collects for a relation.
#[derive(Clone, Debug, Default)]
pub struct Statistics {
    pub rows: f64,
    /// The total size of the table's rows. The planner estimates the page count from it.
    pub size_bytes: f64,
    pub columns: Vec<ColumnStatistics>,
    /// Extended statistics, defined by CREATE STATISTICS.
    pub groups: Vec<GroupStatistics>,
}

/// The statistics that ANALYZE collects for a column.
#[derive(Clone, Debug)]
pub struct ColumnStatistics {
    pub attribute: AttributeNumber,
    pub null_fraction: f64,
    /// Average bytes of a value.
    pub width: f64,
    /// As in `pg_stats`: if positive, the number of distinct values; if negative, minus their ratio
    /// to the row count.
    pub distinct: f64,
    /// The most common values, each with the fraction of rows that have it.
    pub most_common: Vec<(Datum, f64)>,
    /// Ascending bounds of an equi-depth histogram over the values not in `most_common`.
    pub histogram: Vec<Datum>,
    /// The correlation between row order and value order, from −1 to 1.
    pub correlation: f64,
}

impl Statistics {
    pub fn column(&self, attribute: AttributeNumber) -> Option<&ColumnStatistics> {
        self.columns.iter().find(|column| column.attribute == attribute)
    }
}
