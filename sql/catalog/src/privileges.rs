//! Privilege checks: owners, superusers, role membership, PUBLIC and column grants.
//!
//! In a read of the past, a privilege on a relation, column, schema or routine must have been held
//! at the snapshot too.

use std::sync::Arc;

use types::{Oid, SqlError, SqlResult, sqlstate};

use crate::databases::DATABASE_OWNER;
use crate::descriptor::{
    AttributeNumber, Database, Grant, Membership, Relation, RelationKind, Routine, Schema, UserType,
};
use crate::snapshot::{Catalog, INFORMATION_SCHEMA, PG_CATALOG, PUBLIC, SYS, TEMPORARY_SCHEMA};

/// Privileges of tables and views, in the order PostgreSQL prints them.
pub const TABLE_PRIVILEGES: &str = "arwdDxt";
/// MAINTAIN, from PostgreSQL 17. `GRANT ALL` does not include it, so that it means what it does in 16.
pub const MAINTAIN: char = 'm';
pub const SEQUENCE_PRIVILEGES: &str = "rwU";
pub const SCHEMA_PRIVILEGES: &str = "UC";
pub const DATABASE_PRIVILEGES: &str = "CTc";
/// The hint of a 42501 in a read of the past.
pub const THEN_AND_NOW: &str = "A read of the past needs the privilege both at that time and now.";
/// The OIDs of the predefined roles `pg_read_all_data` and `pg_write_all_data`.
const READ_ALL_DATA: Oid = 6_181;
const WRITE_ALL_DATA: Oid = 6_182;
/// The OIDs of the predefined roles `pg_read_all_stats` and `pg_monitor`.
const STATISTICS_READERS: [Oid; 2] = [3_375, 3_373];

/// Relations of `pg_catalog` that only superusers may read: they show password verifiers, data
/// samples and files.
const SUPERUSER_RELATIONS: &[&str] = &[
    "pg_authid",
    "pg_shadow",
    "pg_statistic",
    "pg_statistic_ext_data",
    "pg_user_mapping",
    // All its columns but one are granted to everybody.
    "pg_subscription",
    "pg_largeobject",
    "pg_file_settings",
    "pg_hba_file_rules",
    "pg_ident_file_mappings",
    "pg_config",
    "pg_backend_memory_contexts",
    "pg_shmem_allocations",
];

pub fn is_superuser(catalog: &Catalog, role: Oid) -> bool {
    catalog.role(role).is_some_and(|role| role.superuser)
}

/// `role` and all roles that it is a direct or indirect member of, nearest first. Only memberships
/// for which `follows` returns true are traversed.
pub fn reachable_roles(catalog: &Catalog, role: Oid, follows: fn(&Membership) -> bool) -> Vec<Oid> {
    crate::inheritance::closure(role, |role| {
        let memberships = catalog.role(role).into_iter().flat_map(|role| &role.member_of);
        let implicit =
            (catalog.resolve_database_owner(DATABASE_OWNER) == role).then_some(DATABASE_OWNER);
        memberships.filter(|one| follows(one)).map(|one| one.role).chain(implicit).collect()
    })
}

/// Whether `role` has the privileges of the role `of` without `SET ROLE`. It does if the two are
/// the same role, if `role` is a superuser, or if `role` inherits from the other.
pub fn has_privileges_of(catalog: &Catalog, role: Oid, of: Oid) -> bool {
    role == of
        || is_superuser(catalog, role)
        || reachable_roles(catalog, role, |one| one.inherit).contains(&of)
}

/// The owner of a type. An array type has the owner of its element type, and a row type has the
/// owner of its relation.
pub fn type_owner(catalog: &Catalog, type_oid: Oid) -> Oid {
    let owner = |one: Oid| {
        let of_relation = || catalog.relation_of_row_type(one).map(|relation| relation.owner);
        catalog.user_type(one).map(|user_type| user_type.owner).or_else(of_relation)
    };
    owner(type_oid)
        .or_else(|| owner(functions::type_catalog::element_type(catalog, type_oid)))
        .unwrap_or(crate::BOOTSTRAP_ROLE)
}

/// Whether `member` may `SET ROLE` to `role`.
pub fn can_set_role(catalog: &Catalog, member: Oid, role: Oid) -> bool {
    is_superuser(catalog, member) || reachable_roles(catalog, member, |one| one.set).contains(&role)
}

/// Whether `member` may administer `role`. This is so if `member` was directly granted `role` WITH
/// ADMIN OPTION. The attribute CREATEROLE is also enough, unless `role` is a superuser or is marked
/// as requiring the ADMIN option.
pub fn holds_admin_option(catalog: &Catalog, member: Oid, role: Oid) -> bool {
    was_granted_admin(catalog, member, role) || administers_by_createrole(catalog, member, role)
}

fn was_granted_admin(catalog: &Catalog, member: Oid, role: Oid) -> bool {
    catalog
        .role(member)
        .is_some_and(|member| member.member_of.iter().any(|one| one.role == role && one.admin))
}

fn administers_by_createrole(catalog: &Catalog, member: Oid, role: Oid) -> bool {
    catalog.role(member).is_some_and(|member| member.create_role)
        && catalog.role(role).is_some_and(|role| !role.requires_admin_option && !role.superuser)
}

/// Whether `member` has the ADMIN option on `role`, directly or through any membership.
pub fn is_admin_of(catalog: &Catalog, member: Oid, role: Oid) -> bool {
    is_superuser(catalog, member)
        || administers_by_createrole(catalog, member, role)
        || catalog.memberships(member).into_iter().any(|one| was_granted_admin(catalog, one, role))
}

/// Whether the role may see the activity of all roles in all databases.
pub fn reads_all_statistics(catalog: &Catalog, role: Oid) -> bool {
    STATISTICS_READERS.iter().any(|reader| has_privileges_of(catalog, role, *reader))
}

/// Whether some grant gives `privilege` to the role, to PUBLIC or to a role it inherits from.
pub fn granted(
    catalog: &Catalog,
    role: Oid,
    grants: &[Grant],
    privilege: char,
    with_grant_option: bool,
) -> bool {
    grants.iter().any(|grant| {
        let held = if with_grant_option { &grant.grantable } else { &grant.privileges };
        held.contains(privilege)
            && ((grant.grantee == 0 && !with_grant_option)
                || (grant.grantee != 0 && has_privileges_of(catalog, role, grant.grantee)))
    })
}

pub(crate) fn default_grant(grantee: Oid, owner: Oid, privileges: &str) -> Grant {
    // Leave `grantable` empty. An owner always has the grant option, but PostgreSQL does not record
    // this in the ACL.
    Grant { grantee, grantor: owner, privileges: privileges.to_owned(), grantable: String::new() }
}

/// The effective grants of a relation: its ACL, or the defaults.
pub fn relation_grants(relation: &Relation) -> Vec<Grant> {
    if let Some(grants) = &relation.grants {
        return grants.clone();
    }
    let all = match relation.kind {
        RelationKind::Sequence => SEQUENCE_PRIVILEGES,
        _ => TABLE_PRIVILEGES,
    };
    let mut grants = vec![default_grant(relation.owner, relation.owner, all)];
    if relation.is_virtual() && !SUPERUSER_RELATIONS.contains(&relation.name.as_str()) {
        grants.push(default_grant(0, relation.owner, "r"));
    }
    if relation.is_virtual()
        && matches!(relation.name.as_str(), "pg_backend_memory_contexts" | "pg_shmem_allocations")
    {
        grants.extend(STATISTICS_READERS.map(|reader| default_grant(reader, relation.owner, "r")));
    }
    grants
}

pub fn schema_grants(schema: &Schema) -> Vec<Grant> {
    if let Some(grants) = &schema.grants {
        return grants.clone();
    }
    let mut grants = vec![default_grant(schema.owner, schema.owner, SCHEMA_PRIVILEGES)];
    if matches!(schema.oid, PG_CATALOG | INFORMATION_SCHEMA | PUBLIC | SYS) {
        grants.push(default_grant(0, schema.owner, "U"));
    }
    grants
}

pub fn database_grants(database: &Database) -> Vec<Grant> {
    database.grants.clone().unwrap_or_else(|| {
        vec![
            default_grant(0, database.owner, "Tc"),
            default_grant(database.owner, database.owner, DATABASE_PRIVILEGES),
        ]
    })
}

/// The grants on a routine. Without an explicit ACL, PUBLIC and the owner have EXECUTE.
pub fn routine_grants(routine: &Routine) -> Vec<Grant> {
    routine.grants.clone().unwrap_or_else(|| {
        vec![default_grant(0, routine.owner, "X"), default_grant(routine.owner, routine.owner, "X")]
    })
}

/// The grants on a type. Without an explicit ACL, PUBLIC and the owner have USAGE.
pub fn type_grants(user_type: &UserType) -> Vec<Grant> {
    let owner = user_type.owner;
    let plain = || vec![default_grant(0, owner, "U"), default_grant(owner, owner, "U")];
    user_type.grants.clone().unwrap_or_else(plain)
}

pub(crate) fn holds(
    catalog: &Catalog,
    role: Oid,
    owner: Oid,
    grants: &[Grant],
    privilege: char,
    option: bool,
) -> bool {
    is_superuser(catalog, role)
        || (option && has_privileges_of(catalog, role, owner))
        || granted(catalog, role, grants, privilege, option)
}

/// Whether `held` is true of the catalog at the snapshot, if this is a read of the past. A superuser
/// is exempt, because it can assume any role.
pub(crate) fn held_then(catalog: &Catalog, role: Oid, held: impl FnOnce(&Catalog) -> bool) -> bool {
    !catalog.is_past() || is_superuser(catalog, role) || catalog.at_snapshot().is_some_and(held)
}

/// Whether the role holds a privilege on the whole relation. If `grant_option` is set, returns
/// whether the role may grant that privilege.
pub fn has_relation_privilege(
    catalog: &Catalog,
    role: Oid,
    relation: &Relation,
    privilege: char,
    grant_option: bool,
) -> bool {
    holds_on_relation(catalog, role, relation, privilege, grant_option)
        && held_then(catalog, role, |then| {
            let held = |relation: &Arc<Relation>| {
                holds_on_relation(then, role, relation, privilege, grant_option)
            };
            then.relation(relation.oid).is_some_and(held)
        })
}

fn holds_on_relation(
    catalog: &Catalog,
    role: Oid,
    relation: &Relation,
    privilege: char,
    grant_option: bool,
) -> bool {
    let by_role = !grant_option
        && match (relation.kind, privilege) {
            (_, 'r') => has_privileges_of(catalog, role, READ_ALL_DATA) && !relation.is_virtual(),
            (RelationKind::Sequence, _) => false,
            (_, MAINTAIN) => has_privileges_of(catalog, role, relation.owner),
            (_, 'a' | 'w' | 'd') => {
                has_privileges_of(catalog, role, WRITE_ALL_DATA) && !relation.is_virtual()
            }
            _ => false,
        };
    let is_granted =
        |grants: &[Grant]| holds(catalog, role, relation.owner, grants, privilege, grant_option);
    match &relation.grants {
        Some(grants) => by_role || is_granted(grants),
        None => by_role || is_superuser(catalog, role) || is_granted(&relation_grants(relation)),
    }
}

/// Whether the role may run VACUUM, ANALYZE, CLUSTER, REINDEX and REFRESH on the relation.
pub fn may_maintain(catalog: &Catalog, role: Oid, relation: &Relation) -> bool {
    has_relation_privilege(catalog, role, relation, MAINTAIN, false)
}

/// Whether the role holds a privilege on one column, through a grant on the column or on the whole
/// table.
pub fn has_column_privilege(
    catalog: &Catalog,
    role: Oid,
    relation: &Relation,
    column: AttributeNumber,
    privilege: char,
    grant_option: bool,
) -> bool {
    let holds_in = |catalog: &Catalog, relation: &Relation| {
        holds_on_relation(catalog, role, relation, privilege, grant_option)
            || relation
                .column_by_number(column)
                .and_then(|column| column.grants.as_ref())
                .is_some_and(|grants| granted(catalog, role, grants, privilege, grant_option))
    };
    holds_in(catalog, relation)
        && held_then(catalog, role, |then| {
            then.relation(relation.oid).is_some_and(|relation| holds_in(then, relation))
        })
}

pub fn has_any_column_privilege(
    catalog: &Catalog,
    role: Oid,
    relation: &Relation,
    privilege: char,
    grant_option: bool,
) -> bool {
    has_relation_privilege(catalog, role, relation, privilege, grant_option)
        || relation.live_columns().any(|column| {
            has_column_privilege(catalog, role, relation, column.number, privilege, grant_option)
        })
}

pub fn has_schema_privilege(
    catalog: &Catalog,
    role: Oid,
    schema: &Schema,
    privilege: char,
    grant_option: bool,
) -> bool {
    if schema.oid == TEMPORARY_SCHEMA && !grant_option {
        // A role has CREATE on the temporary schema if it has the TEMPORARY privilege on the
        // database. Every role has USAGE on the temporary schema.
        let may_create =
            |database: &Arc<Database>| has_database_privilege(catalog, role, database, 'T', false);
        return privilege == 'U' || catalog.own_database().is_some_and(may_create);
    }
    let uses_all_schemas =
        || [READ_ALL_DATA, WRITE_ALL_DATA].iter().any(|all| has_privileges_of(catalog, role, *all));
    let holds_now =
        holds(catalog, role, schema.owner, &schema_grants(schema), privilege, grant_option)
            || (privilege == 'U' && !grant_option && uses_all_schemas());
    holds_now
        && held_then(catalog, role, |then| {
            then.schema(schema.oid).is_some_and(|schema| {
                has_schema_privilege(then, role, schema, privilege, grant_option)
            })
        })
}

pub fn has_database_privilege(
    catalog: &Catalog,
    role: Oid,
    database: &Database,
    privilege: char,
    grant_option: bool,
) -> bool {
    holds(catalog, role, database.owner, &database_grants(database), privilege, grant_option)
}

fn denied(message: String) -> SqlError {
    SqlError::new(sqlstate::INSUFFICIENT_PRIVILEGE, message)
}

/// The error for a missing privilege on `object`, such as `table t`.
fn denied_for(catalog: &Catalog, object: &str) -> SqlError {
    let failure = denied(format!("permission denied for {object}"));
    if catalog.is_past() { failure.hint(THEN_AND_NOW) } else { failure }
}

/// The word for this kind of relation in messages.
pub fn kind_word(kind: RelationKind) -> &'static str {
    match kind {
        RelationKind::Table | RelationKind::Virtual => "table",
        RelationKind::View | RelationKind::VirtualView => "view",
        RelationKind::MaterializedView => "materialized view",
        RelationKind::Sequence => "sequence",
    }
}

/// Stands for any system column among the `columns` of [`check_relation`]. A system column has no
/// grants of its own, so it needs the privilege on the relation.
pub const SYSTEM_COLUMN: AttributeNumber = -1;

/// Fails with 42501 unless the role has the privilege (`r` SELECT, `a` INSERT, `w` UPDATE, `d`
/// DELETE, `D` TRUNCATE, `x` REFERENCES …). A grant on each of `columns` is enough. If the
/// statement names no column, as in `SELECT count(*)`, a grant on any column is enough.
pub fn check_relation(
    catalog: &Catalog,
    role: Oid,
    relation: &Relation,
    privilege: char,
    columns: &[AttributeNumber],
) -> SqlResult<()> {
    if relation.is_virtual() && !matches!(privilege, 'r' | 'x') {
        return Err(denied(format!(
            "permission denied: \"{}\" is a system catalog",
            relation.name
        )));
    }
    if has_relation_privilege(catalog, role, relation, privilege, false) {
        return Ok(());
    }
    let by_column = matches!(privilege, 'r' | 'a' | 'w' | 'x') && !columns.contains(&SYSTEM_COLUMN);
    // The number 0 stands for a read of rows that names no column.
    let mut named = columns.iter().filter(|number| **number > 0).peekable();
    let allowed = by_column
        && if named.peek().is_none() {
            has_any_column_privilege(catalog, role, relation, privilege, false)
        } else {
            named.all(|number| {
                has_column_privilege(catalog, role, relation, *number, privilege, false)
            })
        };
    if allowed {
        return Ok(());
    }
    Err(denied_for(catalog, &format!("{} {}", kind_word(relation.kind), relation.name)))
}

/// Fails with 42501 unless the role may use the schema (`U`) or create in it (`C`).
pub fn check_schema(
    catalog: &Catalog,
    role: Oid,
    schema: &Schema,
    privilege: char,
) -> SqlResult<()> {
    if has_schema_privilege(catalog, role, schema, privilege, false) {
        return Ok(());
    }
    Err(denied_for(catalog, &format!("schema {}", schema.name)))
}

/// Fails with SQLSTATE 42501 unless the role has USAGE on the schema. Succeeds if the schema does
/// not exist, because the name lookup reports that error.
pub fn check_schema_usage(catalog: &Catalog, role: Oid, name: Option<&str>) -> SqlResult<()> {
    // Skip the check for `pg_catalog`: every role searches that schema, and the parser itself adds
    // it as the qualifier of built-in functions.
    match name.and_then(|name| catalog.schema_by_name(name)).filter(|one| one.oid != PG_CATALOG) {
        Some(schema) => check_schema(catalog, role, schema, 'U'),
        None => Ok(()),
    }
}

/// Fails with 42501 unless the role has `privilege` on the database: `C` to create schemas, `T` to
/// create temporary tables, or `c` to connect.
pub fn check_database(
    catalog: &Catalog,
    role: Oid,
    database: &Database,
    privilege: char,
) -> SqlResult<()> {
    if has_database_privilege(catalog, role, database, privilege, false) {
        return Ok(());
    }
    Err(denied(format!("permission denied for database {}", database.name)))
}

/// Whether the role may execute the routine. If `grant_option` is set, returns whether the role may
/// grant EXECUTE on it.
pub fn has_routine_privilege(
    catalog: &Catalog,
    role: Oid,
    routine: &Routine,
    grant_option: bool,
) -> bool {
    holds(catalog, role, routine.owner, &routine_grants(routine), 'X', grant_option)
        && held_then(catalog, role, |then| {
            then.routine(routine.oid)
                .is_some_and(|routine| has_routine_privilege(then, role, routine, grant_option))
        })
}

/// Whether the role has USAGE on the type, which it needs to create columns, arguments and other
/// objects of that type.
pub fn has_type_privilege(
    catalog: &Catalog,
    role: Oid,
    user_type: &UserType,
    grant_option: bool,
) -> bool {
    holds(catalog, role, user_type.owner, &type_grants(user_type), 'U', grant_option)
}

/// Fails with 42501 unless the role may call the function.
pub fn check_routine(catalog: &Catalog, role: Oid, routine: &Routine) -> SqlResult<()> {
    if has_routine_privilege(catalog, role, routine, false) {
        return Ok(());
    }
    let kind = routine.kind_word();
    Err(denied_for(catalog, &format!("{kind} {}", routine.name)))
}
