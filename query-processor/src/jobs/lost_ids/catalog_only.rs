//! Binds and evaluates stored expressions with nothing but a catalog, as in a backup or in the data
//! directory of a stopped node.
//!
//! No user-defined function runs, and a built-in one can neither sleep nor reach any other state.
//! The clock stands at the present time, and no setting has a value.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use catalog::row_security::Policy;
use catalog::{Catalog, Relation, UserType, user_values};
use functions::bodies::text_search::{Dictionary, Mappings};
use functions::context::{BoundType, Formats, TypeLayout};
use functions::{EvalContext, FunctionDef, FunctionRef, OperatorDef, TypeCatalog, input_output};
use planner::CatalogView;
use protocol::Timestamp;
use types::{Datum, Oid, SqlError, SqlResult};

use crate::errors::unsupported;
use crate::execution::ddl::context::row_type;
use crate::services::micros_of;

/// Long loops check for interrupts. After this many checks, they fail.
const INTERRUPT_CHECKS_MAX: u32 = 100_000;
const VALUE_BYTES_MAX: usize = 1 << 16;

pub struct CatalogOnly<'a> {
    pub catalog: &'a Catalog,
    formats: Formats,
    now: i64,
    interrupt_checks: AtomicU32,
}

impl CatalogOnly<'_> {
    pub fn new(catalog: &Catalog) -> CatalogOnly<'_> {
        let now = micros_of(Timestamp(runtime::clock::machine_time().0));
        let (formats, interrupt_checks) = Default::default();
        CatalogOnly { catalog, formats, now, interrupt_checks }
    }

    /// Stored expressions name everything with its schema, unless it is built in.
    fn schemas(&self, name: Option<&str>) -> Vec<Oid> {
        match name {
            Some(name) => Vec::from_iter(self.schema_by_name(name)),
            None => self.lookup_path(),
        }
    }
}

impl CatalogView for CatalogOnly<'_> {
    fn types(&self) -> &dyn TypeCatalog {
        self.catalog
    }

    fn evaluation(&self) -> &dyn EvalContext {
        self
    }

    fn read_literal(&self, type_oid: Oid, text: &str, modifier: i32) -> SqlResult<Datum> {
        input_output::input(self, type_oid, text, modifier)
    }

    fn relation(&self, schema: Option<&str>, name: &str) -> SqlResult<Option<Arc<Relation>>> {
        self.catalog.find_relation(&self.schemas(schema), name)
    }

    fn check_schema_usage(&self, _schema: Option<&str>) -> SqlResult<()> {
        Ok(())
    }

    fn routines(&self, schema: Option<&str>, name: &str) -> Vec<FunctionRef> {
        catalog::routines::candidates(self.catalog, &self.schemas(schema), name)
    }

    fn operators(&self, schema: Option<&str>, name: &str) -> Vec<OperatorDef> {
        catalog::operators::candidates(self.catalog, &self.schemas(schema), name)
    }

    fn function(&self, function: Oid) -> Option<FunctionRef> {
        catalog::routines::by_oid(self.catalog, function)
    }

    fn has_extension(&self, schema: &str, extension: &str) -> bool {
        self.catalog.has_extension(schema, extension)
    }

    fn catalog_snapshot(&self) -> &Catalog {
        self.catalog
    }

    fn relation_by_oid(&self, relation: Oid) -> Option<Arc<Relation>> {
        self.catalog.relation(relation).cloned()
    }

    fn policies(&self, _relation: &Relation, _role: Option<Oid>) -> SqlResult<Option<Vec<Policy>>> {
        Err(unsupported("a query without a session"))
    }

    fn schema_by_name(&self, name: &str) -> Option<Oid> {
        self.catalog.schema_by_name(name).map(|schema| schema.oid)
    }

    fn schema_name(&self, schema: Oid) -> Option<String> {
        self.catalog.schema(schema).map(|schema| schema.name.clone())
    }

    fn lookup_path(&self) -> Vec<Oid> {
        self.catalog.complete_path(self.schema_by_name("public").as_slice())
    }

    fn check_execute(&self, _function: &FunctionDef) -> SqlResult<()> {
        Ok(())
    }

    fn user_type_by_oid(&self, type_oid: Oid) -> Option<Arc<UserType>> {
        let of_relation = || self.catalog.relation_of_row_type(type_oid).map(|one| row_type(one));
        self.catalog.user_type(type_oid).cloned().or_else(of_relation)
    }

    fn find_collation(&self, schema: Option<&str>, name: &str) -> Option<Oid> {
        self.catalog.find_collation(&self.lookup_path(), schema, name)
    }

    fn collation(&self, oid: Oid) -> Option<&catalog::collations::Collation> {
        self.catalog.collation(oid).map(Arc::as_ref)
    }

    fn database(&self) -> Option<&catalog::Database> {
        self.catalog.own_database().map(Arc::as_ref)
    }
}

impl EvalContext for CatalogOnly<'_> {
    fn formats(&self) -> &Formats {
        &self.formats
    }

    fn is_ascii_locale(&self) -> bool {
        false
    }

    fn transaction_time(&self) -> i64 {
        self.now
    }

    fn statement_time(&self) -> i64 {
        self.now
    }

    fn clock_time(&self) -> i64 {
        self.now
    }

    fn random(&self) -> u64 {
        u64::MAX / 2
    }

    fn set_seed(&self, _seed: f64) -> SqlResult<()> {
        Ok(())
    }

    fn current_user(&self) -> String {
        String::new()
    }

    fn session_user(&self) -> String {
        String::new()
    }

    fn current_database(&self) -> String {
        self.database().map(|database| database.name.clone()).unwrap_or_default()
    }

    fn search_path(&self, _with_implicit: bool) -> Vec<String> {
        vec!["public".to_owned()]
    }

    fn setting(&self, _name: &str) -> SqlResult<Option<String>> {
        Ok(None)
    }

    fn backend_pid(&self) -> i32 {
        0
    }

    fn check_interrupts(&self) -> SqlResult<()> {
        match self.interrupt_checks.fetch_add(1, Ordering::Relaxed) < INTERRUPT_CHECKS_MAX {
            true => Ok(()),
            false => Err(unsupported("a long computation without a session")),
        }
    }

    fn before_sleep(&self) -> SqlResult<()> {
        Err(unsupported("sleeping without a session"))
    }

    fn maximum_value_bytes(&self) -> usize {
        VALUE_BYTES_MAX
    }

    /// A stored constant has the object's OID as its text.
    fn object_by_name(&self, _reg_type: Oid, text: &str) -> SqlResult<Oid> {
        text.parse().map_err(|_| unsupported("looking up a name without a session"))
    }

    fn object_name(&self, _reg_type: Oid, _object: Oid) -> Option<String> {
        None
    }

    fn user_type_input(&self, type_oid: Oid, text: &str) -> SqlResult<Datum> {
        user_values::read_value(self.catalog, self, type_oid, text)
    }

    fn domain_modifier(&self, domain: Oid) -> i32 {
        user_values::under_domain(self.catalog, domain, -1).1
    }

    /// This is called for literals. A cast to a domain has the checks in its bound expression.
    fn check_domain(&self, _domain: Oid, _value: &Datum) -> SqlResult<()> {
        Ok(())
    }

    fn type_layout(&self, type_oid: Oid) -> Option<TypeLayout> {
        user_values::layout(self.catalog, type_oid)
    }

    fn text_search_mappings(&self, configuration: Oid) -> Option<Mappings> {
        self.catalog.text_search_object(configuration)?.mappings().cloned()
    }

    fn text_search_dictionary(&self, dictionary: Oid) -> Option<Dictionary> {
        self.catalog.text_search_object(dictionary)?.dictionary()
    }

    fn enum_labels(&self, type_oid: Oid) -> Option<Vec<(String, f32)>> {
        user_values::enum_labels(self.catalog, type_oid)
    }

    fn range_bounds(&self, type_oid: Oid) -> Option<BoundType> {
        catalog::ranges::bound_type(self.catalog, type_oid)
    }

    fn field_names(&self, type_oid: Oid) -> Option<Arc<[String]>> {
        let fields = user_values::composite_fields(self.catalog, type_oid)?;
        Some(fields.into_iter().map(|(name, ..)| name).collect())
    }

    fn may_read(&self, _relation: Oid, _column: i16) -> bool {
        false
    }

    fn notice(&self, _notice: SqlError) {}
}
