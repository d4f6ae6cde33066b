//! Row-level security: the policies of tables, for whom they hold, and how the system's tables show them.
//!
//! A table's policies are a descriptor of their own, so that tables without any are as they were. In the SQL of a
//! condition, the table's own row is called [`ROW`]: no table of a subquery can hide it, and it stays right when the
//! table gets another name.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use types::{Datum, Oid, Row, SqlError, oid, sqlstate};

use crate::definitions;
use crate::descriptor::{Relation, RelationKind};
use crate::facts::text;
use crate::privileges::has_privileges_of;
use crate::scope::{Scope, array, letter, opt_text, text_array};
use crate::snapshot::Catalog;

/// What stored conditions call the row that they are about.
pub const ROW: &str = "$row";

/// What is said about the rows of one table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowSecurity {
    /// Of this descriptor.
    pub oid: Oid,
    pub table: Oid,
    pub enabled: bool,
    /// The table's owner is subject to the policies too.
    pub forced: bool,
    /// In the order of their names.
    pub policies: Vec<Policy>,
}

/// A rule about rows that some roles may see or write.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Policy {
    pub oid: Oid,
    pub name: String,
    pub permissive: bool,
    pub command: PolicyCommand,
    /// 0 is PUBLIC, and then the only one.
    pub roles: Vec<Oid>,
    /// SQL text over [`ROW`].
    pub using: Option<String>,
    pub check: Option<String>,
    /// A condition has subqueries: only then can policies lead back to themselves.
    pub has_subqueries: bool,
    /// Columns of relations that the conditions use; 0 is the relation as such.
    pub columns: Vec<(Oid, i16)>,
    pub routines: Vec<Oid>,
    pub comment: Option<String>,
}

/// What a policy is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PolicyCommand {
    All,
    Select,
    Insert,
    Update,
    Delete,
}

impl PolicyCommand {
    /// As in `pg_policy.polcmd`.
    fn letter(self) -> char {
        match self {
            PolicyCommand::All => '*',
            PolicyCommand::Select => 'r',
            PolicyCommand::Insert => 'a',
            PolicyCommand::Update => 'w',
            PolicyCommand::Delete => 'd',
        }
    }

    pub fn word(self) -> &'static str {
        match self {
            PolicyCommand::All => "ALL",
            PolicyCommand::Select => "SELECT",
            PolicyCommand::Insert => "INSERT",
            PolicyCommand::Update => "UPDATE",
            PolicyCommand::Delete => "DELETE",
        }
    }
}

impl Policy {
    /// Whether it holds for what the role does.
    pub fn concerns(&self, catalog: &Catalog, role: Oid) -> bool {
        self.roles.iter().any(|of| *of == 0 || has_privileges_of(catalog, role, *of))
    }
}

/// The policies that the role is subject to at this table; `None` if it may see and write all rows.
pub fn enforced<'c>(
    catalog: &'c Catalog,
    relation: &Relation,
    role: Oid,
) -> Option<&'c Arc<RowSecurity>> {
    if relation.kind != RelationKind::Table {
        return None;
    }
    let security = catalog.row_security(relation.oid).filter(|security| security.enabled)?;
    let bypasses =
        catalog.role(role).is_some_and(|role| role.superuser || role.bypass_row_security);
    let owns = !security.forced && has_privileges_of(catalog, role, relation.owner);
    (!bypasses && !owns).then_some(security)
}

/// The answer to a session that set `row_security` to off and would not get all rows.
pub fn would_hide_rows(catalog: &Catalog, relation: &Relation, role: Oid) -> SqlError {
    let failure = SqlError::new(
        sqlstate::INSUFFICIENT_PRIVILEGE,
        format!(
            "query would be affected by row-level security policy for table \"{}\"",
            relation.name
        ),
    );
    match has_privileges_of(catalog, role, relation.owner) {
        true => failure.hint(
            "To disable the policy for the table's owner, use ALTER TABLE NO FORCE ROW LEVEL \
             SECURITY.",
        ),
        false => failure,
    }
}

fn policies<'s>(scope: &'s Scope<'_>) -> impl Iterator<Item = (&'s Arc<Relation>, &'s Policy)> {
    scope.catalog.all_row_security().flat_map(|security| {
        let relation = scope.catalog.relation(security.table);
        relation
            .into_iter()
            .flat_map(|relation| security.policies.iter().map(move |policy| (relation, policy)))
    })
}

pub fn pg_policy(scope: &Scope<'_>) -> Vec<Row> {
    let wanted = scope.equal_oid("polrelid");
    // Clients that do not sort show them in the order in which they were made, as PostgreSQL has them.
    let mut policies: Vec<_> = policies(scope).collect();
    policies.sort_by_key(|(_, policy)| policy.oid);
    policies
        .into_iter()
        .filter(|(relation, _)| wanted.is_none_or(|wanted| wanted == relation.oid))
        .map(|(relation, policy)| {
            vec![
                Datum::Oid(policy.oid),
                text(&policy.name),
                Datum::Oid(relation.oid),
                letter(policy.command.letter()),
                Datum::Bool(policy.permissive),
                array(oid::OID, policy.roles.iter().map(|role| Datum::Oid(*role)).collect()),
                opt_text(policy.using.as_deref()),
                opt_text(policy.check.as_deref()),
            ]
        })
        .collect()
}

pub fn pg_policies(scope: &Scope<'_>) -> Vec<Row> {
    let condition = |relation: &Relation, sql: &Option<String>| {
        sql.as_ref().map_or(Datum::Null, |sql| {
            text(&definitions::expression(scope, Some(relation), sql, false))
        })
    };
    policies(scope)
        .map(|(relation, policy)| {
            let mut roles: Vec<String> = policy
                .roles
                .iter()
                .map(|role| match role {
                    0 => "public".to_owned(),
                    role => scope.role_name(*role),
                })
                .collect();
            roles.sort();
            vec![
                text(&scope.schema_name(relation.schema)),
                text(&relation.name),
                text(&policy.name),
                text(if policy.permissive { "PERMISSIVE" } else { "RESTRICTIVE" }),
                text_array(oid::NAME, roles),
                text(policy.command.word()),
                condition(relation, &policy.using),
                condition(relation, &policy.check),
            ]
        })
        .collect()
}
