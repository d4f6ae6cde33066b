//! Which statement goes where.

use syntax::ast::{ObjectType, SecurityLabel, Statement};
use types::{SqlError, SqlResult, sqlstate};

use crate::locks::Locks;
use crate::run::{Run, error, unsupported};
use crate::view::has_into;
use crate::{Definition, DefinitionContext};

pub fn is_definition(statement: &Statement) -> bool {
    match statement {
        Statement::Query(query) => has_into(query),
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
        | Statement::SecurityLabel(_)
        | Statement::AlterOperator(_)
        | Statement::AlterTextSearch(_)
        | Statement::CreateStatistics(_)
        | Statement::AlterStatistics(_)
        | Statement::AlterDomain(_)
        | Statement::CreateRole(_)
        | Statement::AlterRole(_)
        | Statement::AlterRoleSetting(_)
        | Statement::AlterDatabaseSetting(_)
        | Statement::CreateDatabase(_)
        | Statement::AlterDatabase(_)
        | Statement::DropDatabase(_)
        | Statement::CreateExtension(_)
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
        // Refused or run.
        Statement::CreateDefinition(_) => true,
        other => unsupported_name(other).is_some(),
    }
}

/// What a statement is called that nothing here runs; `None` if it is run.
pub fn refused(statement: &Statement) -> Option<&'static str> {
    unsupported_name(statement).or(match statement {
        Statement::Load(_) => Some("LOAD"),
        Statement::AlterSystem(_) => Some("ALTER SYSTEM"),
        Statement::IamGrant(_) => Some("AWS IAM"),
        Statement::SecurityLabel(_) => Some("SECURITY LABEL"),
        _ => None,
    })
}

/// Definitions that are refused, by name.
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
        Statement::CreatePublication(_) => "CREATE PUBLICATION",
        _ => return None,
    })
}

/// Labels are kept by providers, which are libraries, and there are none.
fn no_label_provider(label: &SecurityLabel) -> SqlError {
    let message = match &label.provider {
        Some(provider) => format!("security label provider \"{provider}\" is not loaded"),
        None => "no security label providers have been loaded".to_owned(),
    };
    error(sqlstate::INVALID_PARAMETER_VALUE, message)
}

pub fn execute(statement: &Statement, context: &dyn DefinitionContext) -> SqlResult<Definition> {
    let mut definition = Run::new(context);
    run(&mut definition, statement)?;
    definition.rewrite_row_types()?;
    definition.refresh_definitions(statement);
    let Run { catalog, mut done, resolved, .. } = definition;
    // A validation may read through any index or partition that the statement fills, so all of those come first.
    done.work.sort_by_key(|work| {
        matches!(work, crate::Work::ValidateForeignKey { .. } | crate::Work::ValidateCheck { .. })
    });
    done.locks = Locks::of(statement, (context.catalog(), &catalog), &done, resolved.into_inner());
    Ok(done)
}

/// Runs one statement on the catalog as it is by now.
pub(crate) fn run(run: &mut Run<'_>, statement: &Statement) -> SqlResult<()> {
    if let Some(result) = run.text_search_statement(statement) {
        return result;
    }
    match statement {
        Statement::Query(query) if has_into(query) => run.select_into(query),
        Statement::Truncate(truncate) => run.truncate(truncate),
        Statement::CreateTable(create) => run.create_table(create),
        Statement::CreateTableAs(create) => run.create_table_as(create),
        Statement::CreateView(create) => run.create_view(create),
        Statement::CreateIndex(create) => run.create_index(create),
        Statement::Reindex(reindex) => run.reindex(reindex),
        Statement::CreateSequence(create) => run.create_sequence(create),
        Statement::AlterSequence(alter) => run.alter_sequence(alter),
        Statement::CreateSchema(create) => run.create_schema(create),
        Statement::CreateType(create) => run.create_type(create),
        Statement::AlterEnum(alter) => run.alter_enum(alter),
        Statement::CreateDomain(create) => run.create_domain(create),
        Statement::CreateFunction(create) => run.create_function(create),
        Statement::AlterFunction(alter) => run.alter_function(alter),
        Statement::CreateTrigger(create) => run.create_trigger(create),
        Statement::CreateDefinition(create) if create.object_type == ObjectType::Aggregate => {
            run.create_aggregate(create)
        }
        Statement::CreateDefinition(create) if create.object_type == ObjectType::Operator => {
            run.create_operator(create)
        }
        Statement::CreateDefinition(create) if create.object_type == ObjectType::Collation => {
            run.create_collation(create)
        }
        Statement::AlterOperator(alter) => run.alter_operator(alter),
        Statement::CreateCast(create) => run.create_cast(create),
        Statement::SecurityLabel(label) => Err(no_label_provider(label)),
        Statement::CreatePolicy(create) => run.create_policy(create),
        Statement::AlterPolicy(alter) => run.alter_policy(alter),
        Statement::CreateStatistics(create) => run.create_statistics(create),
        Statement::AlterStatistics(alter) => run.alter_statistics(alter),
        Statement::AlterDomain(alter) => run.alter_domain(alter),
        Statement::CreateRole(create) => run.create_role(create),
        Statement::AlterRole(alter) => run.alter_role(alter),
        Statement::AlterRoleSetting(alter) => run.alter_role_setting(alter),
        Statement::AlterDatabaseSetting(alter) => run.alter_database_setting(alter),
        Statement::CreateDatabase(create) => run.create_database(create),
        Statement::AlterDatabase(alter) => run.alter_database(alter),
        Statement::DropDatabase(drop) => run.drop_database(drop),
        Statement::CreateExtension(create) => run.create_extension(create),
        Statement::AlterTable(alter) => run.alter_table(alter),
        Statement::Rename(rename) => run.rename(rename),
        Statement::AlterOwner(alter) => run.alter_owner(alter),
        Statement::AlterSchema(alter) => run.alter_schema(alter),
        Statement::Drop(drop) => run.drop(drop),
        Statement::DropRole(drop) => run.drop_role(drop),
        Statement::DropOwned(drop) => run.drop_owned(drop),
        Statement::ReassignOwned(reassign) => run.reassign_owned(reassign),
        Statement::Comment(comment) => run.comment(comment),
        Statement::Grant(grant) => run.grant(grant),
        Statement::AlterDefaultPrivileges(alter) => run.alter_default_privileges(alter),
        Statement::GrantRole(grant) => run.grant_role(grant),
        Statement::RefreshMaterializedView(refresh) => run.refresh(refresh),
        other => Err(match unsupported_name(other) {
            Some(name) => unsupported(format!("{name} is not supported")),
            None => error(sqlstate::INTERNAL_ERROR, "not a DDL statement"),
        }),
    }
}
