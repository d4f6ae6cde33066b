//! Row-level security: CREATE, ALTER and DROP POLICY, and ALTER TABLE … ROW LEVEL SECURITY.

use catalog::bound::{Owner, Reference, Usage};
use catalog::row_security::{Policy, PolicyCommand, RowSecurity};
use catalog::{Catalog, Descriptor, DescriptorChange, Relation, RelationKind};
use planner::bind::stored::BoundDefinition;
use syntax::ast::{
    AlterPolicy, CreatePolicy, DropObjects, Expr, ObjectName, ObjectReference, RenameObject,
    RoleName, RowSecurityMode,
};
use types::{Oid, Severity, SqlError, SqlResult, sqlstate};

use crate::context::{DdlContext, Rows, Scope};
use crate::dependents::Object;
use crate::display::dotted_name;
use crate::errors::{error, must_be_owner, unsupported, unsupported_action, without_position};
use crate::{lookup, privileges, stored};

/// A policy's stored condition and its dependencies.
#[derive(Default)]
struct Condition {
    text: Option<String>,
    has_subqueries: bool,
    columns: Vec<(Oid, i16)>,
    routines: Vec<Oid>,
}

fn undefined_policy(name: &str, table: &str) -> SqlError {
    error(
        sqlstate::UNDEFINED_OBJECT,
        format!("policy \"{name}\" for table \"{table}\" does not exist"),
    )
}

fn duplicate_policy(name: &str, table: &str) -> SqlError {
    error(
        sqlstate::DUPLICATE_OBJECT,
        format!("policy \"{name}\" for table \"{table}\" already exists"),
    )
}

fn command_of(word: &str) -> PolicyCommand {
    match word {
        "select" => PolicyCommand::Select,
        "insert" => PolicyCommand::Insert,
        "update" => PolicyCommand::Update,
        "delete" => PolicyCommand::Delete,
        _ => PolicyCommand::All,
    }
}

/// Finds the table of a policy. The current role must own it.
fn find_policy_table(scope: &Scope<'_>, name: &ObjectName) -> SqlResult<std::sync::Arc<Relation>> {
    let relation = lookup::resolve_relation_unlocated(scope, name)?;
    privileges::require_relation_owner(scope, &relation)?;
    if relation.kind != RelationKind::Table {
        return Err(error(
            sqlstate::WRONG_OBJECT_TYPE,
            format!("\"{}\" is not a table", relation.name),
        ));
    }
    Ok(relation)
}

fn require_table_owner(scope: &Scope<'_>, relation: &Relation) -> SqlResult<()> {
    match privileges::has_rights_of(scope, relation.owner) {
        true => Ok(()),
        false => Err(must_be_owner("relation", &relation.name)),
    }
}

/// The table's row security descriptor, or a new, empty one.
fn row_security_of(scope: &Scope<'_>, table: Oid) -> SqlResult<RowSecurity> {
    if let Some(known) = scope.catalog().row_security(table) {
        return Ok((**known).clone());
    }
    // Refuse temporary tables, because the row security descriptor would be stored durably and so
    // would outlive the table.
    if scope.catalog().relation(table).is_some_and(|relation| relation.is_temporary()) {
        return Err(unsupported("row-level security is not supported on temporary tables"));
    }
    let oid = scope.allocate_oid()?;
    Ok(RowSecurity { oid, table, enabled: false, forced: false, policies: Vec::new() })
}

fn put_row_security(ddl: &mut DdlContext<'_>, mut security: RowSecurity) {
    security.policies.sort_by(|a, b| a.name.cmp(&b.name));
    ddl.effects_mut().record_schema_change(security.table, Rows::Unaffected);
    let is_empty = !security.enabled && !security.forced && security.policies.is_empty();
    match is_empty {
        true if ddl.catalog().row_security(security.table).is_none() => {}
        true => ddl.apply(vec![DescriptorChange::Remove(security.oid)]),
        false => ddl.put(Descriptor::RowSecurity(security)),
    }
}

fn resolve_roles(ddl: &mut DdlContext<'_>, roles: &[RoleName]) -> SqlResult<Vec<Oid>> {
    let mut found = Vec::with_capacity(roles.len());
    for role in roles {
        limits::check();
        let role = lookup::resolve_grantee(ddl.scope(), role)?;
        if role == 0 {
            if roles.len() > 1 {
                let message = "ignoring specified roles other than PUBLIC";
                let warning = error(sqlstate::INVALID_PARAMETER_VALUE, message)
                    .hint("All roles are members of the PUBLIC role.");
                ddl.effects_mut().report(Severity::Warning, warning);
            }
            return Ok(vec![0]);
        }
        found.push(role);
    }
    Ok(found)
}

fn bind_condition(
    scope: &Scope<'_>,
    relation: &Relation,
    expr: Option<&Expr>,
) -> SqlResult<Condition> {
    let Some(expr) = expr else { return Ok(Condition::default()) };
    let (text, bound) = stored::bind(scope, Owner::Relation(relation), Usage::Policy, expr)
        .map_err(without_position)?;
    Ok(condition_of(scope.catalog(), relation, text, &bound))
}

/// Builds a policy's `Condition`, with lists of the columns and routines that the condition uses.
fn condition_of(
    catalog: &Catalog,
    relation: &Relation,
    text: String,
    bound: &BoundDefinition,
) -> Condition {
    let has_subqueries = bound.properties.has_subqueries;
    let mut condition = Condition { text: Some(text), has_subqueries, ..Condition::default() };
    for reference in bound.tree.dependencies(catalog, Some(relation)) {
        match reference {
            Reference::Relation(table) => condition.columns.push((table, 0)),
            Reference::Column(table, number) => condition.columns.push((table, number)),
            Reference::Routine(routine) => condition.routines.push(routine),
            _ => {}
        }
    }
    condition.columns.retain(|(table, _)| catalog.relation(*table).is_some());
    condition
}

pub(crate) fn create_policy(ddl: &mut DdlContext<'_>, create: &CreatePolicy) -> SqlResult<()> {
    ddl.effects_mut().set_tag("CREATE POLICY");
    let command = command_of(&create.command);
    let reads = matches!(command, PolicyCommand::Select | PolicyCommand::Delete);
    if reads && create.with_check.is_some() {
        let message = "WITH CHECK cannot be applied to SELECT or DELETE";
        return Err(error(sqlstate::SYNTAX_ERROR, message));
    }
    if command == PolicyCommand::Insert && create.using.is_some() {
        let message = "only WITH CHECK expression allowed for INSERT";
        return Err(error(sqlstate::SYNTAX_ERROR, message));
    }
    let roles = resolve_roles(ddl, &create.roles)?;
    let relation = find_policy_table(ddl.scope(), &create.table)?;
    let using = bind_condition(ddl.scope(), &relation, create.using.as_ref())?;
    let check = bind_condition(ddl.scope(), &relation, create.with_check.as_ref())?;
    let mut security = row_security_of(ddl.scope(), relation.oid)?;
    if security.policies.iter().any(|known| known.name == create.name) {
        return Err(duplicate_policy(&create.name, &relation.name));
    }
    let mut policy = Policy {
        oid: ddl.allocate_oid()?,
        name: create.name.clone(),
        permissive: create.permissive,
        command,
        roles,
        using: None,
        check: None,
        has_subqueries: false,
        columns: Vec::new(),
        routines: Vec::new(),
        comment: None,
    };
    set_conditions(&mut policy, using, check);
    security.policies.push(policy);
    put_row_security(ddl, security);
    Ok(())
}

pub(crate) fn alter_policy(ddl: &mut DdlContext<'_>, alter: &AlterPolicy) -> SqlResult<()> {
    ddl.effects_mut().set_tag("ALTER POLICY");
    let roles = match alter.roles.as_slice() {
        [] => None,
        roles => Some(resolve_roles(ddl, roles)?),
    };
    let relation = find_policy_table(ddl.scope(), &alter.table)?;
    let using = bind_condition(ddl.scope(), &relation, alter.using.as_ref())?;
    let check = bind_condition(ddl.scope(), &relation, alter.with_check.as_ref())?;
    let mut security = row_security_of(ddl.scope(), relation.oid)?;
    let known = security.policies.iter_mut().find(|known| known.name == alter.name);
    let Some(policy) = known else { return Err(undefined_policy(&alter.name, &relation.name)) };
    let reads = matches!(policy.command, PolicyCommand::Select | PolicyCommand::Delete);
    if reads && alter.with_check.is_some() {
        let message = "only USING expression allowed for SELECT, DELETE";
        return Err(error(sqlstate::SYNTAX_ERROR, message));
    }
    if policy.command == PolicyCommand::Insert && alter.using.is_some() {
        let message = "only WITH CHECK expression allowed for INSERT";
        return Err(error(sqlstate::SYNTAX_ERROR, message));
    }
    policy.roles = roles.unwrap_or_else(|| policy.roles.clone());
    // For a condition (USING or WITH CHECK) that the statement does not replace, bind the old text
    // again to recompute its dependencies.
    let stays = |new: Condition, old: &Option<String>| match (&new.text, old) {
        (None, Some(old)) => rebind_condition(ddl.scope(), &relation, old),
        _ => Ok(new),
    };
    let using = stays(using, &policy.using)?;
    let check = stays(check, &policy.check)?;
    set_conditions(policy, using, check);
    put_row_security(ddl, security);
    Ok(())
}

fn rebind_condition(scope: &Scope<'_>, relation: &Relation, stored: &str) -> SqlResult<Condition> {
    let bound = stored::analyze(scope, Owner::Relation(relation), Usage::Policy, stored)?;
    Ok(condition_of(scope.catalog(), relation, stored.to_owned(), &bound))
}

/// ALTER TABLE … ENABLE, DISABLE, FORCE and NO FORCE ROW LEVEL SECURITY.
pub(crate) fn set_row_security(
    ddl: &mut DdlContext<'_>,
    table: &Relation,
    mode: RowSecurityMode,
) -> SqlResult<()> {
    if table.kind != RelationKind::Table {
        let word = match mode {
            RowSecurityMode::Enable => "ENABLE ROW SECURITY",
            RowSecurityMode::Disable => "DISABLE ROW SECURITY",
            RowSecurityMode::Force => "FORCE ROW SECURITY",
            RowSecurityMode::NoForce => "NO FORCE ROW SECURITY",
        };
        return Err(unsupported_action(word, table));
    }
    let mut security = row_security_of(ddl.scope(), table.oid)?;
    match mode {
        RowSecurityMode::Enable => security.enabled = true,
        RowSecurityMode::Disable => security.enabled = false,
        RowSecurityMode::Force => security.forced = true,
        RowSecurityMode::NoForce => security.forced = false,
    }
    put_row_security(ddl, security);
    Ok(())
}

/// Resolves the target of DROP POLICY; `None` if IF EXISTS skips it.
pub(crate) fn resolve_drop_target(
    ddl: &mut DdlContext<'_>,
    drop: &DropObjects,
    reference: &ObjectReference,
) -> SqlResult<Option<Object>> {
    let ObjectReference::OnTable { name, table } = reference else {
        return Err(unsupported("objects of this kind are not supported"));
    };
    let relation = match lookup::resolve_relation(ddl.scope(), table) {
        Err(failure) if drop.if_exists => {
            let message = format!("{}, skipping", failure.message());
            ddl.effects_mut().notice(sqlstate::SUCCESSFUL_COMPLETION, message);
            return Ok(None);
        }
        found => found.map_err(without_position)?,
    };
    require_table_owner(ddl.scope(), &relation)?;
    let security = ddl.catalog().row_security(relation.oid);
    let mut policies = security.into_iter().flat_map(|security| &security.policies);
    match policies.find(|policy| policy.name == *name) {
        Some(policy) => Ok(Some(Object::Policy(relation.oid, policy.oid))),
        None if drop.if_exists => {
            let table = dotted_name(table);
            let message =
                format!("policy \"{name}\" for relation \"{table}\" does not exist, skipping");
            ddl.effects_mut().notice(sqlstate::SUCCESSFUL_COMPLETION, message);
            Ok(None)
        }
        None => Err(undefined_policy(name, &dotted_name(table))),
    }
}

pub(crate) fn remove_policies(
    ddl: &mut DdlContext<'_>,
    table: Oid,
    dropped: &[Oid],
) -> SqlResult<()> {
    let mut security = row_security_of(ddl.scope(), table)?;
    security.policies.retain(|policy| !dropped.contains(&policy.oid));
    put_row_security(ddl, security);
    Ok(())
}

/// Looks up the row-level security policy that `object` names, applies `change` to it, and stores
/// the result in the catalog.
fn change_policy(
    ddl: &mut DdlContext<'_>,
    object: &ObjectReference,
    change: impl FnOnce(&mut RowSecurity, usize, &Relation) -> SqlResult<()>,
) -> SqlResult<()> {
    let ObjectReference::OnTable { name, table } = object else {
        return Err(unsupported("objects of this kind are not supported"));
    };
    let relation = lookup::resolve_relation_unlocated(ddl.scope(), table)?;
    let mut security = row_security_of(ddl.scope(), relation.oid)?;
    let position = security.policies.iter().position(|policy| policy.name == *name);
    let position = position.ok_or_else(|| undefined_policy(name, &relation.name))?;
    change(&mut security, position, &relation)?;
    put_row_security(ddl, security);
    Ok(())
}

pub(crate) fn rename_policy(ddl: &mut DdlContext<'_>, rename: &RenameObject) -> SqlResult<()> {
    let new = &rename.new_name;
    if let ObjectReference::OnTable { table, .. } = &rename.object {
        find_policy_table(ddl.scope(), table)?;
    }
    change_policy(ddl, &rename.object, |security, position, relation| {
        if security.policies.iter().any(|policy| policy.name == *new) {
            return Err(duplicate_policy(new, &relation.name));
        }
        security.policies[position].name.clone_from(new);
        Ok(())
    })
}

pub(crate) fn comment_policy(
    ddl: &mut DdlContext<'_>,
    object: &ObjectReference,
    text: Option<String>,
) -> SqlResult<()> {
    if let ObjectReference::OnTable { table, .. } = object {
        let relation = lookup::resolve_relation_unlocated(ddl.scope(), table)?;
        require_table_owner(ddl.scope(), &relation)?;
    }
    change_policy(ddl, object, |security, position, _| {
        security.policies[position].comment = text;
        Ok(())
    })
}

/// Removes the role from all policies, and drops those that applied only to it.
pub(crate) fn remove_role(ddl: &mut DdlContext<'_>, role: Oid) -> SqlResult<()> {
    let all = ddl.catalog().all_row_security();
    let affected: Vec<Oid> = all
        .filter(|security| security.policies.iter().any(|known| known.roles.contains(&role)))
        .map(|security| security.table)
        .collect();
    for table in affected {
        let mut security = row_security_of(ddl.scope(), table)?;
        for policy in &mut security.policies {
            policy.roles.retain(|known| *known != role);
        }
        security.policies.retain(|policy| !policy.roles.is_empty());
        put_row_security(ddl, security);
    }
    Ok(())
}

fn set_conditions(policy: &mut Policy, using: Condition, check: Condition) {
    policy.has_subqueries = using.has_subqueries || check.has_subqueries;
    policy.columns = using.columns;
    policy.columns.extend(check.columns);
    policy.columns.sort_unstable();
    policy.columns.dedup();
    policy.routines = using.routines;
    policy.routines.extend(check.routines);
    policy.routines.sort_unstable();
    policy.routines.dedup();
    policy.using = using.text;
    policy.check = check.text;
}
