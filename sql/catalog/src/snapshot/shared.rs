//! The roles and databases of a catalog. The catalogs of all databases share their memory.
//!
//! Only a role's default privileges depend on the database. The shared form of a role lists them all
//! as those of other databases, and a catalog has its own form of the few roles that have some in its
//! database.

use std::sync::Arc;

use rpds::{HashTrieMapSync, RedBlackTreeMapSync};
use types::Oid;
use types::oid::FIRST_USER_OID;

use super::lookups::Lookups;
use super::take;
use crate::databases::switch_default_privileges;
use crate::descriptor::{Database, Descriptor, Role};

/// The database from which the shared form of a role is seen.
const NO_DATABASE: Oid = 0;

#[derive(Clone, Default)]
pub(super) struct SharedObjects {
    pub databases: RedBlackTreeMapSync<Oid, Arc<Database>>,
    pub database_names: HashTrieMapSync<String, Oid>,
    roles: RedBlackTreeMapSync<Oid, Arc<Role>>,
    pub role_names: HashTrieMapSync<String, Oid>,
    pub lookups: Lookups,
    /// The roles that have default privileges in the catalog's database.
    own_forms: RedBlackTreeMapSync<Oid, Arc<Role>>,
}

impl SharedObjects {
    pub fn role(&self, oid: Oid) -> Option<&Arc<Role>> {
        self.own_forms.get(&oid).or_else(|| self.roles.get(&oid))
    }

    pub fn roles(&self) -> impl Iterator<Item = &Arc<Role>> {
        self.roles.iter().map(|(oid, role)| self.own_forms.get(oid).unwrap_or(role))
    }

    /// These objects for the catalog of `database`.
    pub fn seen_by(&self, database: Oid) -> SharedObjects {
        let candidates: Vec<&Arc<Role>> = match database < FIRST_USER_OID {
            true => self.roles.values().collect(),
            false => {
                self.lookups.mentioning(database).filter_map(|oid| self.roles.get(&oid)).collect()
            }
        };
        let mut own_forms = RedBlackTreeMapSync::default();
        for role in candidates {
            if role.default_privileges_elsewhere.iter().any(|(of, _)| *of == database) {
                let mut role = Role::clone(role);
                switch_default_privileges(&mut role, NO_DATABASE, database);
                own_forms.insert_mut(role.oid, Arc::new(role));
            }
        }
        SharedObjects { own_forms, ..self.clone() }
    }

    pub fn add_database(&mut self, database: Database) {
        self.lookups.put(&mut Descriptor::Database(database.clone()));
        self.database_names.insert_mut(database.name.clone(), database.oid);
        self.databases.insert_mut(database.oid, Arc::new(database));
    }

    /// Adds a role in the form that `database` sees.
    pub fn add_role(&mut self, mut role: Role, database: Oid) {
        if !role.default_privileges.is_empty() {
            self.own_forms.insert_mut(role.oid, Arc::new(role.clone()));
            switch_default_privileges(&mut role, database, NO_DATABASE);
        }
        self.lookups.put(&mut Descriptor::Role(role.clone()));
        self.role_names.insert_mut(role.name.clone(), role.oid);
        self.roles.insert_mut(role.oid, Arc::new(role));
    }

    pub fn remove(&mut self, oid: Oid) {
        if let Some(role) = take(&mut self.roles, oid) {
            self.role_names.remove_mut(&role.name);
            take(&mut self.own_forms, oid);
        }
        if let Some(database) = take(&mut self.databases, oid)
            && self.database_names.get(&database.name) == Some(&oid)
        {
            self.database_names.remove_mut(&database.name);
        }
        self.lookups.remove(oid);
    }
}
