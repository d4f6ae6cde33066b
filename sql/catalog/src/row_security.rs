//! Row-level security: the policies of tables, the roles that they apply to, and `pg_policy`.
//!
//! A table's policies are stored in a separate descriptor, so tables without policies need no field
//! for them. The stored SQL of a policy refers to the table by the alias [`ROW`]. No table in a
//! subquery can shadow this alias, and it stays valid when the table is renamed.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use types::{Datum, Oid, Row, SqlError, oid, sqlstate};

use crate::definitions;
use crate::descriptor::{Relation, RelationKind};
use crate::facts::text;
use crate::privileges::has_privileges_of;
use crate::scope::{Scope, array, letter, opt_text, text_array};
use crate::snapshot::Catalog;

/// The alias by which a policy's stored condition refers to the row being checked.
pub const ROW: &str = "$row";

/// The row-level security settings and policies of one table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowSecurity {
    /// The OID of this descriptor.
    pub oid: Oid,
    pub table: Oid,
    pub enabled: bool,
    /// Whether the policies also apply to the table's owner (FORCE ROW LEVEL SECURITY).
    pub forced: bool,
    /// The table's policies, sorted by name.
    pub policies: Vec<Policy>,
}

/// A row-level security policy, as created by CREATE POLICY.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Policy {
    pub oid: Oid,
    pub name: String,
    pub permissive: bool,
    pub command: PolicyCommand,
    /// The roles that the policy applies to. PUBLIC is stored as a single entry, 0.
    pub roles: Vec<Oid>,
    /// The USING condition, as a stored expression that refers to the table's row as [`ROW`].
    pub using: Option<String>,
    pub check: Option<String>,
    /// Whether USING or WITH CHECK contains a subquery. Only such policies can recurse into other
    /// policies.
    pub has_subqueries: bool,
    /// The columns that the policy's conditions read, as pairs of relation OID and attribute
    /// number. Attribute number 0 stands for the relation itself.
    pub columns: Vec<(Oid, i16)>,
    pub routines: Vec<Oid>,
    pub comment: Option<String>,
}

/// The command that a policy applies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PolicyCommand {
    All,
    Select,
    Insert,
    Update,
    Delete,
}

impl PolicyCommand {
    /// The letter that stands for this command in `pg_policy.polcmd`.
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
    /// Whether the policy applies to the role.
    pub fn concerns(&self, catalog: &Catalog, role: Oid) -> bool {
        self.roles.iter().any(|of| *of == 0 || has_privileges_of(catalog, role, *of))
    }
}

/// The table's policies, if row-level security applies to the role; `None` if it may see and write
/// all rows.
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

/// The error for a session with `row_security = off` whose query would be filtered by policies.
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
    scope.row_security().flat_map(|security| {
        let relation = scope.catalog.relation(security.table);
        relation
            .into_iter()
            .flat_map(|relation| security.policies.iter().map(move |policy| (relation, policy)))
    })
}

pub fn pg_policy(scope: &Scope<'_>) -> Vec<Row> {
    let wanted = scope.equal_oid("polrelid");
    // Sort the policies by OID, because clients that omit ORDER BY expect creation order, as in
    // PostgreSQL.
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
