//! The catalog as the planner sees it in one statement, through the session's search path.
//!
//! A method that looks up a relation, a statistic or a setting must record that with [`note`], so
//! that cached plans depend on it.

use std::sync::Arc;

use catalog::bound::text_body_trusts;
use catalog::row_security::{self, Policy};
use catalog::{Catalog, Relation, TEMPORARY_SCHEMA, UserType};
use functions::definition::CastDef;
use functions::type_catalog::TypeFacts;
use functions::{EvalContext, TypeCatalog};
use planner::{CatalogView, Statistics};
use types::{Datum, Oid, SqlError, SqlResult, sqlstate};

use super::StatementEnvironment;
use crate::execution::environment::role::EffectiveRole;
use crate::execution::literals::read_statement_literal;
use crate::execution::plan_cache::reads::{self, note};

/// The schemas in which functions and operators are looked up.
fn schemas_of_calls(catalog: &Catalog, role: &EffectiveRole, schema: Option<&str>) -> Vec<Oid> {
    match schema {
        Some(schema) => catalog.schema_by_name(schema).map(|found| found.oid).into_iter().collect(),
        // Leave out the temporary schema: a function in it can only be called by its qualified
        // name.
        None => {
            let schemas = role.search_path().iter().copied();
            schemas.filter(|schema| *schema != TEMPORARY_SCHEMA).collect()
        }
    }
}

impl StatementEnvironment {
    fn find_relation(&self, schema: Option<&str>, name: &str) -> SqlResult<Option<Arc<Relation>>> {
        if let Some(schema) = schema {
            let Some(found) = self.catalog.schema_by_name(schema) else {
                return Err(SqlError::new(
                    sqlstate::INVALID_SCHEMA_NAME,
                    format!("schema \"{schema}\" does not exist"),
                ));
            };
            return self.catalog.find_relation(&[found.oid], name);
        }
        if let Some(table) =
            self.calls.transitions().iter().find(|table| table.relation.name == name)
        {
            return Ok(Some(Arc::clone(&table.relation)));
        }
        let path = catalog::visibility::path_for_relation(self.lookup_path(), name);
        self.catalog.find_relation(&path, name)
    }

    pub(super) fn note_setting(&self, name: &str) {
        let value = || self.session.with_settings(|all| all.get(name).map(str::to_owned));
        note(|reads| reads.setting(name, value));
    }
}

/// Looks up types in the statement's catalog. A type's name is schema-qualified unless the type is
/// visible through the search path.
impl TypeCatalog for StatementEnvironment {
    fn facts(&self, type_oid: Oid) -> Option<TypeFacts> {
        note(|reads| reads.row_type(&self.catalog, type_oid));
        self.catalog.facts(type_oid)
    }

    fn type_name(&self, type_oid: Oid) -> Option<String> {
        note(|reads| reads.row_type(&self.catalog, type_oid));
        let path = self.catalog.complete_path(self.role.search_path());
        catalog::objects::user_defined_type_name(&self.catalog, &path, type_oid)
            .or_else(|| self.catalog.type_name(type_oid))
    }

    fn range_row(&self, type_oid: Oid) -> Option<(Oid, Oid, Oid)> {
        self.catalog.range_row(type_oid)
    }

    fn routine_schema(&self, routine: Oid) -> Option<Oid> {
        self.catalog.routine_schema(routine)
    }

    fn is_installed(&self, extension: &str) -> bool {
        self.catalog.is_installed(extension)
    }

    fn user_defined_cast(&self, source: Oid, target: Oid) -> Option<CastDef> {
        self.catalog.user_defined_cast(source, target)
    }
}

impl CatalogView for StatementEnvironment {
    fn find_collation(&self, schema: Option<&str>, name: &str) -> Option<Oid> {
        self.catalog.find_collation(self.role.search_path(), schema, name)
    }

    fn collation(&self, oid: Oid) -> Option<&catalog::collations::Collation> {
        self.catalog.collation(oid).map(|found| &**found)
    }

    fn database(&self) -> Option<&catalog::Database> {
        self.catalog.own_database().map(|database| &**database)
    }

    fn extended_statistics(&self, oid: Oid) -> Option<&catalog::statistics::ExtendedStatistics> {
        self.catalog.statistics(oid).map(|found| &**found)
    }

    fn types(&self) -> &dyn TypeCatalog {
        self
    }

    fn evaluation(&self) -> &dyn EvalContext {
        self
    }

    fn read_literal(&self, type_oid: Oid, text: &str, modifier: i32) -> SqlResult<Datum> {
        read_statement_literal(self, type_oid, text, modifier)
    }

    fn relation(&self, schema: Option<&str>, name: &str) -> SqlResult<Option<Arc<Relation>>> {
        let found = self.find_relation(schema, name);
        note(|reads| {
            let found = found.as_ref().ok().and_then(Option::as_ref);
            reads.name(schema, name, found);
            found.into_iter().for_each(|found| reads.relation(&self.catalog, found.oid));
        });
        found
    }

    fn check_schema_usage(&self, schema: Option<&str>) -> SqlResult<()> {
        catalog::privileges::check_schema_usage(&self.catalog, self.role.oid(), schema)
    }

    fn routines(&self, schema: Option<&str>, name: &str) -> Vec<functions::FunctionRef> {
        catalog::routines::candidates(
            &self.catalog,
            &schemas_of_calls(&self.catalog, &self.role, schema),
            name,
        )
    }

    fn operators(&self, schema: Option<&str>, name: &str) -> Vec<functions::OperatorDef> {
        catalog::operators::candidates(
            &self.catalog,
            &schemas_of_calls(&self.catalog, &self.role, schema),
            name,
        )
    }

    fn is_candidate(&self, object: Oid) -> bool {
        let routine = self.calls.text_body().and_then(|oid| self.catalog.routine(oid));
        routine.is_none_or(|routine| text_body_trusts(&self.catalog, routine, object))
    }

    fn function(&self, function: Oid) -> Option<functions::FunctionRef> {
        catalog::routines::by_oid(&self.catalog, function)
    }

    fn has_extension(&self, schema: &str, extension: &str) -> bool {
        self.catalog.has_extension(schema, extension)
    }

    fn catalog_snapshot(&self) -> &catalog::Catalog {
        &self.catalog
    }

    fn relation_by_oid(&self, relation: Oid) -> Option<Arc<Relation>> {
        note(|reads| reads.relation(&self.catalog, relation));
        self.catalog.relation(relation).cloned()
    }

    fn policies(&self, relation: &Relation, role: Option<Oid>) -> SqlResult<Option<Vec<Policy>>> {
        let role = role.unwrap_or(self.role.oid());
        note(|reads| {
            reads.relation(&self.catalog, relation.oid);
            reads.policy_roles.insert(role);
        });
        let Some(found) = row_security::enforced(&self.catalog, relation, role) else {
            return Ok(None);
        };
        if !self.session.with_settings(|settings| settings.is_on("row_security")) {
            return Err(row_security::would_hide_rows(&self.catalog, relation, role));
        }
        let concerned = found.policies.iter().filter(|one| one.concerns(&self.catalog, role));
        Ok(Some(concerned.cloned().collect()))
    }

    fn schema_by_name(&self, name: &str) -> Option<Oid> {
        self.catalog.schema_by_name(name).map(|schema| schema.oid)
    }

    fn schema_name(&self, schema: Oid) -> Option<String> {
        self.catalog.schema(schema).map(|schema| schema.name.clone())
    }

    fn lookup_path(&self) -> Vec<Oid> {
        let mut path = self.catalog.complete_path(self.role.search_path());
        if self.calls.text_body().is_some() {
            path.retain(|schema| *schema != TEMPORARY_SCHEMA);
        }
        path
    }

    fn check_execute(&self, function: &functions::FunctionDef) -> SqlResult<()> {
        catalog::built_in_functions::check_execute(&self.catalog, self.role.oid(), function)
    }

    fn may_inline(&self, routine: &catalog::Routine) -> bool {
        crate::execution::routines::may_inline(self, routine)
    }

    fn is_superseded(&self, routine: Oid) -> bool {
        note(|reads| {
            reads.routines.insert(routine);
        });
        self.catalog.is_superseded(routine)
    }

    fn user_type_by_oid(&self, type_oid: Oid) -> Option<Arc<UserType>> {
        note(|reads| reads.row_type(&self.catalog, type_oid));
        if let Some(found) = self.catalog.user_type(type_oid) {
            return Some(Arc::clone(found));
        }
        self.catalog
            .relation_of_row_type(type_oid)
            .map(|relation| crate::execution::ddl::context::row_type(relation))
    }

    fn statistics(&self, relation: Oid) -> Option<Arc<Statistics>> {
        let analyzed = reads::statistics(relation, self.analyzed(relation))?;
        let exists = |group: &catalog::statistics::GroupStatistics| {
            self.catalog.statistics(group.object).is_some()
        };
        if analyzed.statistics.groups.iter().all(exists) {
            return Some(Arc::clone(&analyzed.statistics));
        }
        let mut statistics = Statistics::clone(&analyzed.statistics);
        statistics.groups.retain(exists);
        Some(Arc::new(statistics))
    }

    fn added_rows(&self, relation: Oid, analyzed: f64) -> f64 {
        let added = self.catalog.relation(relation).map_or(0.0, |found| {
            self.growth_of(found).added_for_plan((relation, found.table_id), analyzed as i64) as f64
        });
        reads::added_rows(relation, analyzed, added)
    }

    fn planner_setting(&self, name: &str) -> Option<String> {
        self.note_setting(name);
        self.session.with_settings(|settings| settings.get(name).map(str::to_owned))
    }

    fn cost_settings(&self) -> planner::optimize::cost::Settings {
        self.session.cost_settings()
    }

    fn cache_bytes(&self) -> f64 {
        self.services.config.cache_bytes as f64
    }
}
