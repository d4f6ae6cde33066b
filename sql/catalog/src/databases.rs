//! The databases of a cluster: their shared objects, and the keys of each database's descriptors.
//!
//! ```text
//!  descriptors ‖ 1 ‖ oid              roles, databases, and all objects of database `postgres`
//!  descriptors ‖ 2 ‖ database ‖ oid   the objects of any other database
//! ```
//!
//! Roles and databases belong to the whole cluster. The keys of object names are divided by
//! database in the same way.
//!
//! OIDs are unique in the cluster, so the keys of a table's rows do not contain its database. Only
//! the initial schemas have the same OIDs in every database.

use bytes::Bytes;
use protocol::TableId;
use protocol::key::{DESCRIPTOR_TABLE, NAME_TABLE, PREFIX_BYTES, PRIMARY_INDEX, prefix};
use types::Oid;

use crate::descriptor::{Database, DefaultPrivileges, Descriptor, Grant, Role, Schema};
use crate::snapshot::{
    BOOTSTRAP_DATABASE, BOOTSTRAP_ROLE, Catalog, INFORMATION_SCHEMA, PG_CATALOG, PG_TOAST, PUBLIC,
    SYS,
};

/// The tag byte that follows the table prefix in the descriptor and name keys of every database
/// other than `postgres`.
const OF_DATABASE: u8 = 2;
/// The byte that follows the table prefix in the keys of descriptors that all databases share, and
/// of descriptors in the database `postgres`.
pub(crate) const OF_CLUSTER: u8 = 1;
/// PostgreSQL's OIDs of `template1` and `template0`.
const TEMPLATE_1: Oid = 1;
const TEMPLATE_0: Oid = 4;
/// `pg_database_owner`: a role whose only member is the owner of the current database.
pub const DATABASE_OWNER: Oid = 6_171;

fn start(table: TableId, next: &[u8]) -> Vec<u8> {
    [&prefix(table, PRIMARY_INDEX)[..], next].concat()
}

/// The key prefix of the descriptors that all databases share, and of the descriptors of the
/// database `postgres`.
pub fn cluster_descriptors() -> Vec<u8> {
    start(DESCRIPTOR_TABLE, &[OF_CLUSTER])
}

/// The key prefixes of `database`'s rows in the descriptor and name tables. Must not be called for
/// the database `postgres`, whose rows are stored with the shared ones.
pub fn own_rows(database: Oid) -> [Vec<u8>; 2] {
    let next = [&[OF_DATABASE][..], &database.to_be_bytes()].concat();
    [start(DESCRIPTOR_TABLE, &next), start(NAME_TABLE, &next)]
}

/// The database whose catalog is loaded from the descriptor with this key or key prefix.
pub fn database_of(key: &[u8]) -> Oid {
    match key.get(PREFIX_BYTES..) {
        Some(&[OF_DATABASE, a, b, c, d, ..]) => Oid::from_be_bytes([a, b, c, d]),
        _ => BOOTSTRAP_DATABASE,
    }
}

/// Reads an OID from the last four bytes of `bytes`. The input is either the key of a descriptor,
/// or a value from the system table that maps names to OIDs.
pub fn trailing_oid(bytes: &[u8]) -> Oid {
    bytes.last_chunk().map_or(0, |oid| Oid::from_be_bytes(*oid))
}

/// Converts a descriptor key or name key of the database `postgres` to the corresponding key of
/// `database`.
pub fn key_in(database: Oid, key: Bytes) -> Bytes {
    if database == BOOTSTRAP_DATABASE {
        return key;
    }
    let (table, rest) = key.split_at(PREFIX_BYTES);
    [table, &[OF_DATABASE], &database.to_be_bytes(), rest].concat().into()
}

impl Descriptor {
    /// Whether the object belongs to the cluster and not to one database.
    pub fn is_shared(&self) -> bool {
        matches!(self, Descriptor::Database(_) | Descriptor::Role(_))
    }

    /// Returns the key under which this descriptor is stored in `database`, and the keys of its
    /// entries in the name table.
    pub fn keys_in(&self, database: Oid) -> (Bytes, Vec<Bytes>) {
        let database = if self.is_shared() { BOOTSTRAP_DATABASE } else { database };
        let names = self.name_keys().into_iter().map(|name| key_in(database, name));
        (key_in(database, crate::descriptor_key(self.oid())), names.collect())
    }

    /// Converts a descriptor from the form that database `from` sees to the form that database `to`
    /// sees. Only role descriptors differ: `default_privileges` holds the entries for the current
    /// database, and `default_privileges_elsewhere` holds those for all others. Descriptors are
    /// stored in the form that the database `postgres` sees.
    pub fn as_seen_by(mut self, from: Oid, to: Oid) -> Descriptor {
        if let Descriptor::Role(role) = &mut self {
            switch_default_privileges(role, from, to);
        }
        self
    }
}

pub fn switch_default_privileges(role: &mut Role, from: Oid, to: Oid) {
    if from == to {
        return;
    }
    let elsewhere = &mut role.default_privileges_elsewhere;
    let place = elsewhere.iter().position(|(database, _)| *database == to);
    let there: Vec<DefaultPrivileges> = place.map_or(Vec::new(), |place| elsewhere.remove(place).1);
    let here = std::mem::replace(&mut role.default_privileges, there);
    if !here.is_empty() {
        elsewhere.push((from, here));
    }
}

/// The schemas of a new database. `public` belongs to `pg_database_owner`.
pub fn initial_schemas() -> Vec<Descriptor> {
    let schema = |oid, name: &str, owner, comment: &str| {
        Descriptor::Schema(Schema {
            oid,
            name: name.to_owned(),
            owner,
            grants: None,
            comment: Some(comment.to_owned()),
            built_ins: Default::default(),
        })
    };
    let system = |oid, name, comment| schema(oid, name, BOOTSTRAP_ROLE, comment);
    vec![
        system(PG_CATALOG, "pg_catalog", "system catalog schema"),
        system(INFORMATION_SCHEMA, "information_schema", "information schema of the SQL standard"),
        system(PG_TOAST, "pg_toast", "reserved schema for TOAST tables"),
        system(SYS, "sys", "Quorate's own views and functions"),
        schema(PUBLIC, "public", DATABASE_OWNER, "standard public schema"),
    ]
}

/// The descriptors of `template1` and `template0`.
pub fn templates() -> [Database; 2] {
    let granted = |grantee, privileges: &str| Grant {
        grantee,
        grantor: BOOTSTRAP_ROLE,
        privileges: privileges.to_owned(),
        grantable: String::new(),
    };
    let template = |oid, name: &str, comment: &str| Database {
        oid,
        name: name.to_owned(),
        owner: BOOTSTRAP_ROLE,
        grants: Some(vec![granted(0, "c"), granted(BOOTSTRAP_ROLE, "CTc")]),
        comment: Some(comment.to_owned()),
        is_template: true,
        refuses_connections: oid == TEMPLATE_0,
        ..Database::default()
    };
    [
        template(TEMPLATE_1, "template1", "default template for new databases"),
        template(TEMPLATE_0, "template0", "unmodifiable empty database"),
    ]
}

/// Whether `template0` or `template1` exists.
pub fn has_templates(catalog: &Catalog) -> bool {
    [TEMPLATE_0, TEMPLATE_1].iter().any(|oid| catalog.database_by_oid(*oid).is_some())
}

/// The catalog rows of a new database, apart from its own descriptor.
pub fn first_rows(database: Oid) -> Vec<(Bytes, Bytes)> {
    initial_schemas().iter().flat_map(|schema| rows_of(schema, database)).collect()
}

/// The catalog rows of one descriptor: its names and the descriptor itself.
pub fn rows_of(descriptor: &Descriptor, database: Oid) -> Vec<(Bytes, Bytes)> {
    let (key, names) = descriptor.keys_in(database);
    let oid = Bytes::copy_from_slice(&descriptor.oid().to_be_bytes());
    let mut rows: Vec<(Bytes, Bytes)> = names.into_iter().map(|name| (name, oid.clone())).collect();
    rows.push((key, descriptor.clone().as_seen_by(database, BOOTSTRAP_DATABASE).encode()));
    rows
}
