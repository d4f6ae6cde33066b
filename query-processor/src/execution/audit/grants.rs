//! Decides whether an audit role's grants select an access.
//!
//! As in pgaudit, a grant counts if it is to the role or to one that it inherits from, but not to
//! PUBLIC. In addition, a grant on a partition or a parent table counts for the tables above and
//! below it, because they have rows in common.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use catalog::privileges::reachable_roles;
use catalog::{AttributeNumber, Catalog, Grant, Relation};
use types::Oid;

/// The privileges that select accesses: SELECT, INSERT, UPDATE, DELETE and TRUNCATE.
pub(super) const PRIVILEGES: &str = "rawdD";

/// A set of [`PRIVILEGES`].
#[derive(Clone, Copy, Default)]
struct Privileges(u8);

impl Privileges {
    fn of<'a>(grants: impl IntoIterator<Item = &'a Grant>, grantees: &[Oid]) -> Privileges {
        let held = grants.into_iter().filter(|grant| grantees.contains(&grant.grantee));
        let places =
            held.flat_map(|grant| grant.privileges.chars()).map(|one| PRIVILEGES.find(one));
        Privileges(places.flatten().fold(0, |bits, place| bits | 1 << place))
    }

    fn has(self, privilege: char) -> bool {
        PRIVILEGES.find(privilege).is_some_and(|place| self.0 & 1 << place != 0)
    }
}

#[derive(Clone, Copy)]
struct Selected {
    /// Select any access to the relation.
    whole: Privileges,
    /// Select an access only if it uses a column that has the grant.
    by_column: Privileges,
}

/// The answers for one catalog and one value of `pgaudit.role`.
#[derive(Default)]
pub(super) struct GrantCache {
    catalog: Weak<Catalog>,
    session_role: Option<String>,
    grantees: Vec<Oid>,
    relations: HashMap<Oid, Selected>,
}

fn column_grants(relation: &Relation) -> impl Iterator<Item = &Grant> {
    relation.live_columns().flat_map(|column| column.grants.iter().flatten())
}

impl GrantCache {
    /// Must precede the other methods. `roles` are those of the node and of the session.
    pub(super) fn follow(&mut self, catalog: &Arc<Catalog>, roles: [Option<&str>; 2]) {
        if self.catalog.as_ptr() == Arc::as_ptr(catalog) && self.session_role.as_deref() == roles[1]
        {
            return;
        }
        let known = roles.into_iter().flatten().filter_map(|name| catalog.role_by_name(name));
        let grantees = known.flat_map(|role| reachable_roles(catalog, role.oid, |one| one.inherit));
        *self = GrantCache {
            catalog: Arc::downgrade(catalog),
            session_role: roles[1].map(str::to_owned),
            grantees: grantees.collect(),
            relations: HashMap::new(),
        };
    }

    fn selected(&mut self, catalog: &Catalog, relation: &Relation) -> Selected {
        let grantees = &self.grantees;
        *self.relations.entry(relation.oid).or_insert_with(|| {
            let mut relatives = catalog.with_ancestors(relation.oid);
            relatives.extend(catalog.with_descendants(relation.oid));
            let relatives = relatives.iter().filter(|oid| **oid != relation.oid);
            let of_relatives = relatives
                .filter_map(|oid| catalog.relation(*oid))
                .flat_map(|one| one.grants.iter().flatten().chain(column_grants(one)));
            Selected {
                whole: Privileges::of(
                    relation.grants.iter().flatten().chain(of_relatives),
                    grantees,
                ),
                by_column: Privileges::of(column_grants(relation), grantees),
            }
        })
    }

    /// An access that names no column counts as one to all of them.
    pub(super) fn selects(
        &mut self,
        catalog: &Catalog,
        relation: &Relation,
        (privilege, columns): (char, &[AttributeNumber]),
    ) -> bool {
        if self.grantees.is_empty() {
            return false;
        }
        let relation = catalog.relation(relation.oid).map_or(relation, Arc::as_ref);
        let Selected { whole, by_column } = self.selected(catalog, relation);
        let mut named = columns.iter().filter_map(|one| relation.column_by_number(*one)).peekable();
        whole.has(privilege)
            || by_column.has(privilege)
                && (named.peek().is_none()
                    || named.any(|column| self.includes(column.grants.as_deref(), privilege)))
    }

    pub(super) fn includes(&self, grants: Option<&[Grant]>, privilege: char) -> bool {
        Privileges::of(grants.unwrap_or_default(), &self.grantees).has(privilege)
    }
}
