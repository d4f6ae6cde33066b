//! Row-level security: CREATE, ALTER and DROP POLICY, and what ALTER TABLE says about it.

use catalog::bound::{Owner, Reference, Usage};
use catalog::row_security::{Policy, PolicyCommand, RowSecurity};
use catalog::{Descriptor, DescriptorChange, Relation, RelationKind};
use planner::bind::stored::BoundDefinition;
use syntax::ast::{
    AlterPolicy, CreatePolicy, DropObjects, Expr, ObjectName, ObjectReference, RenameObject,
    RoleName, RowSecurityMode,
};
use types::{Oid, SqlError, SqlResult, sqlstate};

use crate::dependents::Object;
use crate::names::written;
use crate::privileges::must_be_owner;
use crate::run::{Run, error, unsupported, without_place};

/// A condition as it is stored, with what it uses.
#[derive(Default)]
struct Condition {
    text: Option<String>,
    has_subqueries: bool,
    columns: Vec<(Oid, i16)>,
    routines: Vec<Oid>,
}

fn missing(name: &str, table: &str) -> SqlError {
    error(
        sqlstate::UNDEFINED_OBJECT,
        format!("policy \"{name}\" for table \"{table}\" does not exist"),
    )
}

fn exists(name: &str, table: &str) -> SqlError {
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

impl Run<'_> {
    /// The table that policies are about; it must be the role's own.
    fn secured_table(&self, name: &ObjectName) -> SqlResult<std::sync::Arc<Relation>> {
        let relation = self.relation_elsewhere(name)?;
        self.require_relation_owner(&relation)?;
        if relation.kind != RelationKind::Table {
            return Err(error(
                sqlstate::WRONG_OBJECT_TYPE,
                format!("\"{}\" is not a table", relation.name),
            ));
        }
        Ok(relation)
    }

    fn require_policies_are_own(&self, relation: &Relation) -> SqlResult<()> {
        match self.owns(relation.owner) {
            true => Ok(()),
            false => Err(must_be_owner("relation", &relation.name)),
        }
    }

    /// What is said about the table's rows, or nothing yet.
    fn row_security_of(&self, table: Oid) -> SqlResult<RowSecurity> {
        if let Some(known) = self.catalog.row_security(table) {
            return Ok((**known).clone());
        }
        // It would be stored, and the table is not.
        if self.catalog.relation(table).is_some_and(|relation| relation.is_temporary()) {
            return Err(unsupported("row-level security is not supported on temporary tables"));
        }
        let oid = self.allocate()?;
        Ok(RowSecurity { oid, table, enabled: false, forced: false, policies: Vec::new() })
    }

    fn put_row_security(&mut self, mut security: RowSecurity) {
        security.policies.sort_by(|a, b| a.name.cmp(&b.name));
        self.changes_definition(security.table, false);
        let says_nothing = !security.enabled && !security.forced && security.policies.is_empty();
        match says_nothing {
            true if self.catalog.row_security(security.table).is_none() => {}
            true => self.apply(vec![DescriptorChange::Remove(security.oid)]),
            false => self.put(Descriptor::RowSecurity(security)),
        }
    }

    fn policy_roles(&mut self, roles: &[RoleName]) -> SqlResult<Vec<Oid>> {
        let mut found = Vec::with_capacity(roles.len());
        for role in roles {
            let role = self.grantee_named(role)?;
            if role == 0 {
                if roles.len() > 1 {
                    self.warning(
                        sqlstate::INVALID_PARAMETER_VALUE,
                        "ignoring specified roles other than PUBLIC",
                    );
                    if let Some(warning) = self.done.notices.pop() {
                        let hint = "All roles are members of the PUBLIC role.";
                        self.done.notices.push(warning.hint(hint));
                    }
                }
                return Ok(vec![0]);
            }
            found.push(role);
        }
        Ok(found)
    }

    fn policy_condition(&self, relation: &Relation, expr: Option<&Expr>) -> SqlResult<Condition> {
        let Some(expr) = expr else { return Ok(Condition::default()) };
        let (text, bound) =
            self.bind(Owner::Relation(relation), Usage::Policy, expr).map_err(without_place)?;
        Ok(self.condition_of(relation, text, &bound))
    }

    /// Nodes of cluster version 1 find a policy's dependencies in these lists.
    fn condition_of(
        &self,
        relation: &Relation,
        text: String,
        bound: &BoundDefinition,
    ) -> Condition {
        let has_subqueries = bound.properties.has_subqueries;
        let mut condition = Condition { text: Some(text), has_subqueries, ..Condition::default() };
        for reference in bound.tree.dependencies(&self.catalog, Some(relation)) {
            match reference {
                Reference::Relation(table) => condition.columns.push((table, 0)),
                Reference::Column(table, number) => condition.columns.push((table, number)),
                Reference::Routine(routine) => condition.routines.push(routine),
                _ => {}
            }
        }
        condition.columns.retain(|(table, _)| self.catalog.relation(*table).is_some());
        condition
    }

    pub fn create_policy(&mut self, create: &CreatePolicy) -> SqlResult<()> {
        self.tag("CREATE POLICY");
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
        let roles = self.policy_roles(&create.roles)?;
        let relation = self.secured_table(&create.table)?;
        let using = self.policy_condition(&relation, create.using.as_ref())?;
        let check = self.policy_condition(&relation, create.with_check.as_ref())?;
        let mut security = self.row_security_of(relation.oid)?;
        if security.policies.iter().any(|known| known.name == create.name) {
            return Err(exists(&create.name, &relation.name));
        }
        let mut policy = Policy {
            oid: self.allocate()?,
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
        self.put_row_security(security);
        Ok(())
    }

    pub fn alter_policy(&mut self, alter: &AlterPolicy) -> SqlResult<()> {
        self.tag("ALTER POLICY");
        let roles = match alter.roles.as_slice() {
            [] => None,
            roles => Some(self.policy_roles(roles)?),
        };
        let relation = self.secured_table(&alter.table)?;
        let using = self.policy_condition(&relation, alter.using.as_ref())?;
        let check = self.policy_condition(&relation, alter.with_check.as_ref())?;
        let mut security = self.row_security_of(relation.oid)?;
        let known = security.policies.iter_mut().find(|known| known.name == alter.name);
        let Some(policy) = known else { return Err(missing(&alter.name, &relation.name)) };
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
        // What the condition that stays uses is read from it again.
        let stays = |new: Condition, old: &Option<String>| match (&new.text, old) {
            (None, Some(old)) => self.condition_again(&relation, old),
            _ => Ok(new),
        };
        let using = stays(using, &policy.using)?;
        let check = stays(check, &policy.check)?;
        set_conditions(policy, using, check);
        self.put_row_security(security);
        Ok(())
    }

    fn condition_again(&self, relation: &Relation, stored: &str) -> SqlResult<Condition> {
        let bound = self.analyze(Owner::Relation(relation), Usage::Policy, stored)?;
        Ok(self.condition_of(relation, stored.to_owned(), &bound))
    }

    /// ALTER TABLE … ENABLE, DISABLE, FORCE and NO FORCE ROW LEVEL SECURITY.
    pub fn set_row_security(&mut self, table: &Relation, mode: RowSecurityMode) -> SqlResult<()> {
        if table.kind != RelationKind::Table {
            let word = match mode {
                RowSecurityMode::Enable => "ENABLE ROW SECURITY",
                RowSecurityMode::Disable => "DISABLE ROW SECURITY",
                RowSecurityMode::Force => "FORCE ROW SECURITY",
                RowSecurityMode::NoForce => "NO FORCE ROW SECURITY",
            };
            return Err(error(
                sqlstate::WRONG_OBJECT_TYPE,
                format!("ALTER action {word} cannot be performed on relation \"{}\"", table.name),
            )
            .detail(format!(
                "This operation is not supported for {}s.",
                crate::names::kind_word(table.kind)
            )));
        }
        let mut security = self.row_security_of(table.oid)?;
        match mode {
            RowSecurityMode::Enable => security.enabled = true,
            RowSecurityMode::Disable => security.enabled = false,
            RowSecurityMode::Force => security.forced = true,
            RowSecurityMode::NoForce => security.forced = false,
        }
        self.put_row_security(security);
        Ok(())
    }

    /// The policy that DROP names.
    pub fn policy_target(
        &mut self,
        drop: &DropObjects,
        reference: &ObjectReference,
    ) -> SqlResult<Option<Object>> {
        let ObjectReference::OnTable { name, table } = reference else {
            return Err(unsupported("objects of this kind are not supported"));
        };
        let relation = match self.relation(table) {
            Err(failure) if drop.if_exists => {
                let message = format!("{}, skipping", failure.message());
                self.notice(sqlstate::SUCCESSFUL_COMPLETION, message);
                return Ok(None);
            }
            found => found.map_err(without_place)?,
        };
        self.require_policies_are_own(&relation)?;
        let security = self.catalog.row_security(relation.oid);
        let mut policies = security.into_iter().flat_map(|security| &security.policies);
        match policies.find(|policy| policy.name == *name) {
            Some(policy) => Ok(Some(Object::Policy(relation.oid, policy.oid))),
            None if drop.if_exists => {
                let table = written(table);
                let message =
                    format!("policy \"{name}\" for relation \"{table}\" does not exist, skipping");
                self.notice(sqlstate::SUCCESSFUL_COMPLETION, message);
                Ok(None)
            }
            None => Err(missing(name, &written(table))),
        }
    }

    /// Takes policies out of their table.
    pub fn remove_policies(&mut self, table: Oid, gone: &[Oid]) -> SqlResult<()> {
        let mut security = self.row_security_of(table)?;
        security.policies.retain(|policy| !gone.contains(&policy.oid));
        self.put_row_security(security);
        Ok(())
    }

    /// Changes one policy that a statement names.
    fn change_policy(
        &mut self,
        object: &ObjectReference,
        change: impl FnOnce(&mut RowSecurity, usize, &Relation) -> SqlResult<()>,
    ) -> SqlResult<()> {
        let ObjectReference::OnTable { name, table } = object else {
            return Err(unsupported("objects of this kind are not supported"));
        };
        let relation = self.relation_elsewhere(table)?;
        let mut security = self.row_security_of(relation.oid)?;
        let place = security.policies.iter().position(|policy| policy.name == *name);
        let place = place.ok_or_else(|| missing(name, &relation.name))?;
        change(&mut security, place, &relation)?;
        self.put_row_security(security);
        Ok(())
    }

    pub fn rename_policy(&mut self, rename: &RenameObject) -> SqlResult<()> {
        let new = &rename.new_name;
        if let ObjectReference::OnTable { table, .. } = &rename.object {
            self.secured_table(table)?;
        }
        self.change_policy(&rename.object, |security, place, relation| {
            if security.policies.iter().any(|policy| policy.name == *new) {
                return Err(exists(new, &relation.name));
            }
            security.policies[place].name.clone_from(new);
            Ok(())
        })
    }

    pub fn comment_policy(
        &mut self,
        object: &ObjectReference,
        text: Option<String>,
    ) -> SqlResult<()> {
        if let ObjectReference::OnTable { table, .. } = object {
            let relation = self.relation_elsewhere(table)?;
            self.require_policies_are_own(&relation)?;
        }
        self.change_policy(object, |security, place, _| {
            security.policies[place].comment = text;
            Ok(())
        })
    }

    /// Policies are for the other roles from now on; those for this one alone go.
    pub fn forget_in_policies(&mut self, role: Oid) -> SqlResult<()> {
        let all = self.catalog.all_row_security();
        let concerned: Vec<Oid> = all
            .filter(|security| security.policies.iter().any(|known| known.roles.contains(&role)))
            .map(|security| security.table)
            .collect();
        for table in concerned {
            let mut security = self.row_security_of(table)?;
            for policy in &mut security.policies {
                policy.roles.retain(|known| *known != role);
            }
            security.policies.retain(|policy| !policy.roles.is_empty());
            self.put_row_security(security);
        }
        Ok(())
    }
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
