//! Recognizes DDL statements and routes each to the function that runs it.

use catalog::pg_catalog::constraints::ORDER_LABEL;
use syntax::ast::{ObjectType, SecurityLabel, Statement};
use types::{SqlError, SqlResult, sqlstate};

use crate::context::DdlContext;
use crate::errors::{error, unsupported};
use crate::role::{self, membership};
use crate::stored::refresh;
use crate::{
    DdlEffects, DdlEnvironment, aggregate, alter, cast, collation, comment, composite_type,
    database, default_privileges, domain, drop, extension, grant, index, operator, owned, policy,
    publication, reindex, rename, routine, routine_alter, schema, sequence, set_owner, set_schema,
    settings, statistics, table, text_search, trigger, truncate, user_type, view,
};

pub(crate) fn is_ddl(statement: &Statement) -> bool {
    match statement {
        Statement::Query(query) => view::has_into(query),
        Statement::Update(update) => crate::catalog_update::marks_not_valid(update),
        Statement::Truncate(_)
        | Statement::CreateTable(_)
        | Statement::CreateTableAs(_)
        | Statement::CreateView(_)
        | Statement::CreateIndex(_)
        | Statement::Reindex(_)
        | Statement::CreateSequence(_)
        | Statement::AlterSequence(_)
        | Statement::CreateSchema(_)
        | Statement::CreateType(_)
        | Statement::AlterEnum(_)
        | Statement::CreateDomain(_)
        | Statement::CreateFunction(_)
        | Statement::AlterFunction(_)
        | Statement::CreateTrigger(_)
        | Statement::CreatePolicy(_)
        | Statement::AlterPolicy(_)
        | Statement::CreateCast(_)
        | Statement::CreatePublication(_)
        | Statement::AlterPublication(_)
        | Statement::SecurityLabel(_)
        | Statement::AlterOperator(_)
        | Statement::AlterTextSearch(_)
        | Statement::CreateStatistics(_)
        | Statement::AlterStatistics(_)
        | Statement::CreateSubscription(_)
        | Statement::AlterSubscription(_)
        | Statement::AlterDomain(_)
        | Statement::CreateRole(_)
        | Statement::AlterRole(_)
        | Statement::AlterRoleSetting(_)
        | Statement::AlterDatabaseSetting(_)
        | Statement::CreateDatabase(_)
        | Statement::AlterDatabase(_)
        | Statement::DropDatabase(_)
        | Statement::CreateExtension(_)
        | Statement::UpdateExtension { .. }
        | Statement::AlterExtensionMember(_)
        | Statement::AlterTable(_)
        | Statement::Rename(_)
        | Statement::AlterOwner(_)
        | Statement::AlterSchema(_)
        | Statement::Drop(_)
        | Statement::DropRole(_)
        | Statement::DropOwned(_)
        | Statement::ReassignOwned(_)
        | Statement::Comment(_)
        | Statement::Grant(_)
        | Statement::AlterDefaultPrivileges(_)
        | Statement::GrantRole(_)
        | Statement::RefreshMaterializedView(_) => true,
        // `CreateDefinition` counts as DDL even for an unsupported object type. `execute` rejects
        // those types later.
        Statement::CreateDefinition(_) => true,
        other => unsupported_name(other).is_some(),
    }
}

/// The name of a statement that Quorate always rejects as unsupported; `None` for all others.
pub(crate) fn rejected_statement_name(statement: &Statement) -> Option<&'static str> {
    unsupported_name(statement).or(match statement {
        Statement::Load(_) => Some("LOAD"),
        Statement::AlterSystem(_) => Some("ALTER SYSTEM"),
        Statement::IamGrant(_) => Some("AWS IAM"),
        Statement::SecurityLabel(_) => Some("SECURITY LABEL"),
        _ => None,
    })
}

/// Returns the name of the statement, such as `CREATE RULE`, if it is DDL that Quorate does not
/// support.
fn unsupported_name(statement: &Statement) -> Option<&'static str> {
    Some(match statement {
        Statement::CreateRule(_) => "CREATE RULE",
        Statement::CreateDefinition(create) => match create.object_type {
            ObjectType::Aggregate | ObjectType::Operator => return None,
            ObjectType::Collation => return None,
            ObjectType::TextSearchConfiguration | ObjectType::TextSearchDictionary => return None,
            ObjectType::TextSearchParser => "CREATE TEXT SEARCH PARSER",
            ObjectType::TextSearchTemplate => "CREATE TEXT SEARCH TEMPLATE",
            _ => "this CREATE statement",
        },
        _ => return None,
    })
}

/// The error of SECURITY LABEL. Labels need a provider library, and Quorate loads none.
fn no_label_provider(label: &SecurityLabel) -> SqlError {
    let message = match &label.provider {
        Some(provider) => format!("security label provider \"{provider}\" is not loaded"),
        None => "no security label providers have been loaded".to_owned(),
    };
    error(sqlstate::INVALID_PARAMETER_VALUE, message)
}

pub(crate) fn execute(
    statement: &Statement,
    environment: &dyn DdlEnvironment,
) -> SqlResult<DdlEffects> {
    let mut ddl = DdlContext::new(environment);
    run_statement(&mut ddl, statement)?;
    extension::record_script_changes(ddl.scope(), statement)?;
    composite_type::rewrite_row_types(&mut ddl)?;
    table::composite_keys::refuse_new_unenforced_keys(ddl.scope())?;
    crate::placement_option::place_changed_tables(&mut ddl)?;
    refresh::refresh_definitions(&mut ddl, statement);
    Ok(ddl.finish(statement))
}

/// Runs one statement, or one element of CREATE SCHEMA.
pub(crate) fn run_statement(ddl: &mut DdlContext<'_>, statement: &Statement) -> SqlResult<()> {
    if let Some(result) = crate::subscription::try_statement(ddl, statement) {
        return result;
    }
    if let Some(result) = text_search::try_statement(ddl, statement) {
        return result;
    }
    match statement {
        Statement::Query(query) if view::has_into(query) => view::select_into(ddl, query),
        Statement::Truncate(truncate) => truncate::truncate_tables(ddl, truncate),
        Statement::Vacuum(vacuum) => crate::vacuum::rewrite_tables(ddl, vacuum),
        Statement::CreateTable(create) => table::create_table(ddl, create),
        Statement::CreateTableAs(create) => view::create_table_as(ddl, create),
        Statement::CreateView(create) => view::create_view(ddl, create),
        Statement::CreateIndex(create) => index::create_index(ddl, create),
        Statement::Reindex(reindex) => reindex::reindex(ddl, reindex),
        Statement::CreateSequence(create) => sequence::create_sequence(ddl, create),
        Statement::AlterSequence(alter) => sequence::alter_sequence(ddl, alter),
        Statement::CreateSchema(create) => schema::create_schema(ddl, create),
        Statement::CreateType(create) => user_type::create_type(ddl, create),
        Statement::AlterEnum(alter) => user_type::alter_enum(ddl, alter),
        Statement::CreateDomain(create) => domain::create_domain(ddl, create),
        Statement::CreateFunction(create) => routine::create_function(ddl, create),
        Statement::AlterFunction(alter) => routine_alter::alter_function(ddl, alter),
        Statement::CreateTrigger(create) => trigger::create_trigger(ddl, create),
        Statement::CreateDefinition(create) if create.object_type == ObjectType::Aggregate => {
            aggregate::create_aggregate(ddl, create)
        }
        Statement::CreateDefinition(create) if create.object_type == ObjectType::Operator => {
            operator::create_operator(ddl, create)
        }
        Statement::CreateDefinition(create) if create.object_type == ObjectType::Collation => {
            collation::create_collation(ddl, create)
        }
        Statement::AlterOperator(alter) => operator::alter_operator(ddl, alter),
        Statement::CreateCast(create) => cast::create_cast(ddl, create),
        Statement::CreatePublication(create) => publication::create_publication(ddl, create),
        Statement::AlterPublication(alter) => publication::alter_publication(ddl, alter),
        Statement::SecurityLabel(label) if label.provider.as_deref() == Some(ORDER_LABEL.0) => {
            crate::sequence::set_label(ddl, label)
        }
        Statement::SecurityLabel(label) => Err(no_label_provider(label)),
        Statement::CreatePolicy(create) => policy::create_policy(ddl, create),
        Statement::AlterPolicy(alter) => policy::alter_policy(ddl, alter),
        Statement::CreateStatistics(create) => statistics::create_statistics(ddl, create),
        Statement::AlterStatistics(alter) => statistics::alter_statistics(ddl, alter),
        Statement::AlterDomain(alter) => domain::alter_domain(ddl, alter),
        Statement::CreateRole(create) => role::create_role(ddl, create),
        Statement::AlterRole(alter) => role::alter_role(ddl, alter),
        Statement::AlterRoleSetting(alter) => settings::alter_role_setting(ddl, alter),
        Statement::AlterDatabaseSetting(alter) => settings::alter_database_setting(ddl, alter),
        Statement::CreateDatabase(create) => database::create_database(ddl, create),
        Statement::AlterDatabase(alter) => database::alter_database(ddl, alter),
        Statement::DropDatabase(drop) => database::drop_database(ddl, drop),
        Statement::CreateExtension(create) => extension::create_extension(ddl, create),
        Statement::AlterExtensionMember(alter) => extension::alter_member(ddl, alter),
        Statement::UpdateExtension { name, version } => {
            extension::update_extension(ddl, name, version.as_deref())
        }
        Statement::Update(update) => crate::catalog_update::mark_not_valid(ddl, update),
        Statement::AlterTable(alter) => alter::alter_table(ddl, alter),
        Statement::Rename(rename) => rename::rename_object(ddl, rename),
        Statement::AlterOwner(alter) => set_owner::alter_owner(ddl, alter),
        Statement::AlterSchema(alter) => set_schema::alter_object_schema(ddl, alter),
        Statement::Drop(drop) => drop::drop_objects(ddl, drop),
        Statement::DropRole(drop) => role::drop_role(ddl, drop),
        Statement::DropOwned(drop) => owned::drop_owned(ddl, drop),
        Statement::ReassignOwned(reassign) => owned::reassign_owned(ddl, reassign),
        Statement::Comment(comment) => comment::set_comment(ddl, comment),
        Statement::Grant(grant) => grant::grant_or_revoke(ddl, grant),
        Statement::AlterDefaultPrivileges(alter) => {
            default_privileges::alter_default_privileges(ddl, alter)
        }
        Statement::GrantRole(grant) => membership::grant_role(ddl, grant),
        Statement::RefreshMaterializedView(refresh) => {
            view::refresh_materialized_view(ddl, refresh)
        }
        other => Err(match unsupported_name(other) {
            Some(name) => unsupported(format!("{name} is not supported")),
            None => error(sqlstate::INTERNAL_ERROR, "not a DDL statement"),
        }),
    }
}
