//! The databases, schemas and roles of a new cluster.

use types::Oid;

use super::{BOOTSTRAP_DATABASE, BOOTSTRAP_ROLE};
use crate::databases::DATABASE_OWNER;
use crate::descriptor::{Database, Descriptor, Role};

/// PostgreSQL's predefined roles. They cannot log in, and exist so that their privileges can be
/// granted to other roles.
const PREDEFINED_ROLES: &[(Oid, &str)] = &[
    (DATABASE_OWNER, "pg_database_owner"),
    (6_181, "pg_read_all_data"),
    (6_182, "pg_write_all_data"),
    (3_373, "pg_monitor"),
    (3_374, "pg_read_all_settings"),
    (3_375, "pg_read_all_stats"),
    (3_377, "pg_stat_scan_tables"),
    (4_200, "pg_signal_backend"),
    (4_544, "pg_checkpoint"),
    (4_550, "pg_use_reserved_connections"),
    (4_569, "pg_read_server_files"),
    (4_570, "pg_write_server_files"),
    (4_571, "pg_execute_server_program"),
    (6_304, "pg_create_subscription"),
];

/// An initial role: the superuser, or a predefined role without attributes.
fn role(oid: Oid, name: &str, superuser: bool) -> Descriptor {
    Descriptor::Role(Role {
        oid,
        name: name.to_owned(),
        superuser,
        inherit: true,
        create_role: superuser,
        create_database: superuser,
        login: superuser,
        replication: superuser,
        bypass_row_security: superuser,
        connection_limit: -1,
        verifier: None,
        valid_until: None,
        member_of: Vec::new(),
        settings: Vec::new(),
        default_privileges: Vec::new(),
        comment: None,
        default_privileges_elsewhere: Vec::new(),
        requires_admin_option: true,
    })
}

/// The descriptors of a new cluster.
pub fn bootstrap_descriptors() -> Vec<Descriptor> {
    let mut descriptors = vec![
        Descriptor::Database(Database {
            oid: BOOTSTRAP_DATABASE,
            name: "postgres".to_owned(),
            owner: BOOTSTRAP_ROLE,
            grants: None,
            comment: Some("default administrative connection database".to_owned()),
            ..Database::default()
        }),
        role(BOOTSTRAP_ROLE, "admin", true),
    ];
    descriptors.extend(crate::databases::templates().map(Descriptor::Database));
    descriptors.extend(crate::databases::initial_schemas());
    descriptors.extend(PREDEFINED_ROLES.iter().map(|(oid, name)| role(*oid, name, false)));
    descriptors
}
