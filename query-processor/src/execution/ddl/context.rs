//! Gives DDL access to OID allocation, settings and other databases.

use std::sync::Arc;

use catalog::large_objects::LargeObject;
use catalog::{Catalog, Relation, UserType, UserTypeKind};
use ddl::{DdlEnvironment, Lifetime};
use protocol::key_placement::LeadingType;
use protocol::{Feature, TableId};
use types::{Datum, Oid, SqlResult};

use crate::execution::ddl::databases::sessions_in;
use crate::execution::environment::StatementEnvironment;
use crate::execution::expressions;
use crate::execution::large_objects::store::Store;
use crate::services::identifiers::{self, TemporaryTableOwner};
use crate::settings::Settings;

/// How many OIDs are skipped because the parts of their objects would share OIDs with existing ones.
const PART_TRIES: usize = 64;

/// A relation's row type as a composite type.
pub fn row_type(relation: &Relation) -> Arc<UserType> {
    let fields = relation
        .live_columns()
        .map(|column| (column.name.clone(), column.type_oid, column.modifier))
        .collect();
    Arc::new(UserType {
        oid: relation.type_oid,
        array_oid: relation.array_type_oid,
        name: relation.name.clone(),
        schema: relation.schema,
        owner: relation.owner,
        kind: UserTypeKind::Composite(fields),
        comment: None,
        grants: None,
        collations: (relation.live_columns())
            .filter_map(|column| Some((column.name.clone(), column.collation.clone()?)))
            .collect(),
        unvalidated: Vec::new(),
        part_comments: Vec::new(),
    })
}

/// Allocates table ids until the transaction's snapshot sees no rows under one.
fn first_without_rows(
    environment: &StatementEnvironment,
    allocate: impl Fn() -> SqlResult<TableId>,
) -> SqlResult<TableId> {
    loop {
        let table = allocate()?;
        if !environment.has_old_rows(table)? {
            return Ok(table);
        }
        limits::check();
    }
}

impl DdlEnvironment for StatementEnvironment {
    fn catalog(&self) -> &Catalog {
        &self.catalog
    }

    fn require_version(&self, feature: Feature, subject: &str) -> SqlResult<()> {
        self.services.require_version(feature, subject)
    }

    fn evaluate(&self, expr: &planner::expression::Expr) -> SqlResult<Option<Datum>> {
        expressions::value(expr, &[], self).map(Some)
    }

    fn query(&self, sql: &str) -> SqlResult<Vec<types::Row>> {
        crate::execution::routines::statements::query(self, sql).map(|(_, rows)| rows)
    }

    fn with_catalog(&self, catalog: Catalog, search_path: Vec<Oid>) -> Box<dyn DdlEnvironment> {
        let mut other = self.again();
        other.catalog = Arc::new(catalog);
        other.role.set_search_path(search_path);
        Box::new(other)
    }

    fn for_text_body(&self, routine: Oid, search_path: Vec<Oid>) -> Box<dyn DdlEnvironment> {
        let mut other = self.again();
        other.catalog = Arc::clone(&self.catalog);
        other.role.set_search_path(search_path);
        other.calls.set_text_body(routine);
        Box::new(other)
    }

    fn allocate_oid(&self, lifetime: Lifetime) -> SqlResult<Oid> {
        let is_local = lifetime == Lifetime::Session;
        let mut tries = 0;
        loop {
            let oid = match is_local {
                true => identifiers::propose_temporary(),
                false => identifiers::allocate(&self.services)?,
            };
            let is_taken = is_local
                && (!self.catalog.holding(oid).is_empty()
                    || self.session.temporary.has_state_of(oid));
            tries += 1;
            if !is_taken && (tries > PART_TRIES || !self.catalog.has_parts_like(oid)) {
                return Ok(oid);
            }
        }
    }

    fn allocate_table_id(&self, like: TableId) -> SqlResult<TableId> {
        first_without_rows(self, || identifiers::allocate_rows(&self.services, like))
    }

    fn has_old_rows(&self, table: TableId) -> SqlResult<bool> {
        identifiers::has_old_rows(&self.services, table, self.transaction.tau_start())
    }

    fn prepare_sequence(&self, oid: Oid) -> SqlResult<()> {
        identifiers::reset_sequence(&self.services, oid)
    }

    fn allocate_temporary_table(&self) -> SqlResult<TableId> {
        let (process_id, ranges) = (self.interrupts.process_id(), self.session.temporary.ranges());
        let owner = TemporaryTableOwner { process_id, ranges };
        let ids = &self.services.shared.ids;
        first_without_rows(self, || ids.temporary_table(&self.services, owner.clone()))
    }

    fn allocate_index_id(&self, table: &Relation, leading: Option<LeadingType>) -> SqlResult<u16> {
        crate::execution::ddl::index_ids::allocate(self, table, leading)
    }

    fn home_regions(&self) -> Vec<String> {
        let rows = self.services.node.system_rows("home_regions").unwrap_or_default();
        let region = |row: Vec<Datum>| match row.into_iter().next() {
            Some(Datum::Text(region)) => Some(region.to_string()),
            _ => None,
        };
        rows.into_iter().filter_map(region).collect()
    }

    fn catalog_of(&self, database: Oid) -> SqlResult<Arc<Catalog>> {
        self.services.catalog_of(database, self.transaction.tau_start())
    }

    fn large_objects(&self, database: Oid, only: Option<Oid>) -> SqlResult<Vec<LargeObject>> {
        Store::of_database(self, database).objects(only)
    }

    fn other_sessions(&self, database: &str, terminate: bool) -> SqlResult<usize> {
        sessions_in(self, database, terminate)
    }

    fn extension_host(&self) -> Option<&dyn catalog::extensions::ExtensionHost> {
        Some(self)
    }

    fn current_role(&self) -> Oid {
        self.role.oid()
    }

    fn search_path(&self) -> Vec<Oid> {
        self.role.search_path().to_vec()
    }

    fn check_setting(&self, name: &str, value: &str) -> SqlResult<String> {
        let (name, _) = Settings::check(name, value, self.is_superuser())?;
        Ok(name)
    }

    fn scram_verifier(&self, password: &str) -> SqlResult<String> {
        let iterations =
            self.session.with_settings(|settings| settings.integer("scram_iterations"));
        tokio::task::block_in_place(|| crate::services::scram::verifier_with(password, iterations))
    }
}

/// The rows of `sys.stale_indexes`.
pub fn stale_index_rows(environment: &StatementEnvironment) -> Vec<Vec<Datum>> {
    let catalog = &environment.catalog;
    let rows = ddl::stale_indexes(environment).into_iter().filter_map(|stale| {
        let table = catalog.relation(stale.table)?;
        let row = [&catalog.schema(table.schema)?.name, &table.name, &stale.index, &stale.reason];
        Some(row.map(|text| Datum::text(text.as_str())).to_vec())
    });
    rows.collect()
}
