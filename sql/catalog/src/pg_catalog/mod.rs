//! The rows of `pg_catalog`.

pub mod activity;
pub mod classes;
pub mod constraints;
mod dependencies;
pub(crate) mod extensions;
mod operators;
pub mod partitions;
pub(crate) mod publications;
mod role_dependencies;
mod roles;
pub mod routines;
pub mod text_search;
mod user_types;
mod view_rules;
mod views;

use types::{Oid, Row, SqlResult};

use crate::large_objects;
use crate::scope::Scope;

/// The access methods of the extension `vector`.
const IVFFLAT: Oid = 9_960;
const HNSW: Oid = 9_961;
/// The access method of the extension `bloom`.
const BLOOM: Oid = 16_020;

/// The rows of a `pg_catalog` relation. Rows that fail the query's conditions may be left
/// out. Relations for unimplemented features, such as rules, have only their
/// static rows, if any.
pub fn rows(scope: &Scope<'_>) -> SqlResult<Vec<Row>> {
    let mut rows = base_rows(scope)?;
    extensions::adapt(scope.catalog, &scope.relation.name, &mut rows);
    Ok(rows)
}

fn base_rows(scope: &Scope<'_>) -> SqlResult<Vec<Row>> {
    Ok(match scope.relation.name.as_str() {
        "pg_class" => {
            let mut rows = classes::pg_class(scope);
            rows.extend(user_types::composite_classes(scope));
            rows
        }
        "pg_attribute" => classes::pg_attribute(scope),
        "pg_attrdef" => classes::pg_attrdef(scope),
        "pg_index" => classes::pg_index(scope),
        "pg_inherits" => partitions::pg_inherits(scope),
        "pg_partitioned_table" => partitions::pg_partitioned_table(scope),
        "pg_namespace" => classes::pg_namespace(scope),
        "pg_init_privs" => {
            [classes::pg_init_privs(scope), extensions::initial_grants(scope)].concat()
        }
        "pg_type" => user_types::pg_type(scope),
        "pg_enum" => user_types::pg_enum(scope),
        "pg_range" => user_types::pg_range(scope),
        "pg_constraint" => constraints::pg_constraint(scope),
        "pg_depend" => dependencies::pg_depend(scope),
        "pg_rewrite" => view_rules::pg_rewrite(scope),
        "pg_seclabel" | "pg_seclabels" => constraints::pg_seclabel(scope),
        "pg_sequence" => constraints::pg_sequence(scope),
        "pg_description" => {
            let mut rows = constraints::pg_description(scope);
            rows.extend(large_objects::descriptions(scope)?);
            rows
        }
        "pg_largeobject" => scope.context.large_object_pages(scope.equal_oid("loid"))?,
        "pg_largeobject_metadata" => large_objects::pg_largeobject_metadata(scope)?,
        "pg_shdescription" => constraints::pg_shdescription(scope),
        "pg_proc" => routines::pg_proc(scope),
        "pg_trigger" => crate::triggers::pg_trigger(scope),
        "pg_policy" => crate::row_security::pg_policy(scope),
        "pg_policies" => crate::row_security::pg_policies(scope),
        "pg_statistic_ext_data" => crate::statistics::pg_statistic_ext_data(scope),
        "pg_stats_ext" => crate::statistics::pg_stats_ext(scope),
        "pg_statistic_ext" => crate::statistics::pg_statistic_ext(scope),
        "pg_operator" => operators::pg_operator(scope),
        "pg_collation" => crate::collations::pg_collation(scope),
        "pg_publication" => publications::pg_publication(scope.catalog),
        "pg_publication_rel" => publications::pg_publication_rel(scope.catalog),
        "pg_publication_namespace" => publications::pg_publication_namespace(scope.catalog),
        "pg_publication_tables" => publications::pg_publication_tables(scope),
        "pg_replication_slots" => scope.context.replication_slots()?,
        "pg_stat_replication" => scope.context.replication_senders()?,
        "pg_cast" => operators::pg_cast(scope),
        "pg_aggregate" => operators::pg_aggregate(scope),
        name @ ("pg_ts_config" | "pg_ts_config_map" | "pg_ts_dict" | "pg_ts_template") => {
            text_search::rows(scope.catalog, name)
        }
        "pg_extension" => extensions::pg_extension(scope),
        "pg_available_extensions" => extensions::pg_available_extensions(scope)?,
        "pg_available_extension_versions" => extensions::pg_available_extension_versions(scope)?,
        "pg_authid" => roles::pg_authid(scope),
        "pg_roles" => roles::pg_roles(scope),
        "pg_user" => roles::pg_user(scope),
        "pg_shadow" => roles::pg_shadow(scope),
        "pg_group" => roles::pg_group(scope),
        "pg_auth_members" => roles::pg_auth_members(scope),
        "pg_database" => roles::pg_database(scope),
        "pg_shdepend" => role_dependencies::pg_shdepend(scope),
        "pg_default_acl" => roles::pg_default_acl(scope),
        "pg_db_role_setting" => roles::pg_db_role_setting(scope),
        "pg_tables" => views::pg_tables(scope),
        "pg_views" => views::pg_views(scope),
        "pg_matviews" => views::pg_matviews(scope),
        "pg_indexes" => views::pg_indexes(scope),
        "pg_sequences" => views::pg_sequences(scope)?,
        "pg_stats" => views::pg_stats(scope),
        "pg_stat_activity" => activity::pg_stat_activity(scope)?,
        name if name.contains("_subscription") => crate::subscriptions::rows(scope)?,
        "pg_stat_ssl" => activity::pg_stat_ssl(scope)?,
        "pg_stat_gssapi" => activity::pg_stat_gssapi(scope)?,
        "pg_stat_database" => activity::pg_stat_database(scope)?,
        "pg_stat_bgwriter" | "pg_stat_archiver" => activity::background_process_statistics(scope),
        "pg_settings" => activity::pg_settings(scope),
        "pg_prepared_statements" => activity::pg_prepared_statements(scope),
        "pg_cursors" => activity::pg_cursors(scope),
        "pg_locks" => activity::pg_locks(scope),
        "pg_stat_statements" | "pg_stat_statements_info" => activity::statement_statistics(scope),
        name @ ("pg_hba_file_rules" | "pg_ident_file_mappings") => {
            scope.context.system_rows(name).unwrap_or_default()
        }
        "pg_timezone_names" => activity::pg_timezone_names(scope),
        "pg_stat_all_tables" | "pg_statio_all_tables" | "pg_stat_xact_all_tables" => {
            activity::table_statistics(scope, false)
        }
        "pg_stat_user_tables" | "pg_statio_user_tables" | "pg_stat_xact_user_tables" => {
            activity::table_statistics(scope, true)
        }
        "pg_stat_all_indexes"
        | "pg_statio_all_indexes"
        | "pg_stat_user_indexes"
        | "pg_statio_user_indexes" => activity::index_statistics(scope),
        "pg_am" => pg_am(scope),
        _ => scope.fixed_rows(),
    })
}

fn pg_am(scope: &Scope<'_>) -> Vec<Row> {
    let is_shown = |row: &Row| match row.first() {
        Some(types::Datum::Oid(method)) => is_shown_method(scope, *method),
        _ => true,
    };
    scope.fixed_rows().into_iter().filter(is_shown).collect()
}

/// Whether the catalog lists the access method. An extension's access methods are listed only after
/// CREATE EXTENSION.
fn is_shown_method(scope: &Scope<'_>, method: Oid) -> bool {
    let extension = match method {
        IVFFLAT | HNSW => "vector",
        BLOOM => functions::extensions::BLOOM,
        _ => return true,
    };
    scope.catalog.extensions().any(|known| known.name == extension)
}
