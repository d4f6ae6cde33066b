//! The statements that copy roles, and the owner, privileges and settings of the database. A role
//! that the target has already keeps its attributes and its password.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use sql_text::{quote_always, quote_literal};

use crate::Import;
use crate::database::{Database, Side};
use crate::dump::Statement;
use crate::error::Error;
use crate::report::Severity;
use crate::settings::{self, Values};
use crate::state::State;

const ROLES: &str = r"
    SELECT rolname, rolcanlogin, shobj_description(oid, 'pg_authid'), concat_ws(' ',
      CASE WHEN rolsuper THEN 'SUPERUSER' END, CASE WHEN NOT rolinherit THEN 'NOINHERIT' END,
      CASE WHEN rolcreaterole THEN 'CREATEROLE' END, CASE WHEN rolcreatedb THEN 'CREATEDB' END,
      CASE WHEN rolcanlogin THEN 'LOGIN' END, CASE WHEN rolreplication THEN 'REPLICATION' END,
      CASE WHEN rolbypassrls THEN 'BYPASSRLS' END, 'CONNECTION LIMIT ' || rolconnlimit,
      'VALID UNTIL ' || quote_literal(rolvaliduntil))
    FROM pg_roles WHERE rolname NOT LIKE 'pg\_%' ORDER BY rolname";

/// The options INHERIT and SET exist from PostgreSQL 16 on. A membership can have several grantors.
const MEMBERSHIPS: &str = "
    SELECT pg_get_userbyid(roleid), pg_get_userbyid(member), concat_ws(', ',
      'ADMIN ' || bool_or(admin_option), 'INHERIT ' || bool_or((to_jsonb(m) ->> 'inherit_option')::bool),
      'SET ' || bool_or((to_jsonb(m) ->> 'set_option')::bool))
    FROM pg_auth_members m GROUP BY 1, 2 ORDER BY 1, 2";

/// Each role with the attributes and memberships that give it access beyond its own objects.
const POWERS: &str = "
    SELECT rolname::text, power FROM pg_roles, LATERAL (VALUES ('SUPERUSER', rolsuper),
      ('CREATEROLE', rolcreaterole), ('REPLICATION', rolreplication), ('BYPASSRLS', rolbypassrls))
      v (power, has) WHERE has
    UNION SELECT pg_get_userbyid(member)::text, 'membership in ' || pg_get_userbyid(roleid)::text
    FROM pg_auth_members";

/// The roles whose privileges others can use: through membership, or a view or function that they own.
const SHARED_ROLES: &str = "
    SELECT pg_get_userbyid(roleid) FROM pg_auth_members
    UNION SELECT pg_get_userbyid(refobjid) FROM pg_shdepend WHERE deptype = 'o'
      AND dbid = (SELECT oid FROM pg_database WHERE datname = current_database())";

const DATABASE_GRANTS: &str = "
    SELECT r.rolname, a.privilege_type, a.is_grantable
    FROM pg_database d CROSS JOIN aclexplode(d.datacl) a LEFT JOIN pg_roles r ON r.oid = a.grantee
    WHERE d.datname = current_database() ORDER BY 1, 2";

/// A dump assumes the defaults of pg_dump's own version for this schema.
const PUBLIC_GRANTS: &str = "
    SELECT r.rolname, a.privilege_type, a.is_grantable
    FROM pg_namespace n CROSS JOIN aclexplode(n.nspacl) a LEFT JOIN pg_roles r ON r.oid = a.grantee
    WHERE n.nspname = 'public' ORDER BY 1, 2";

pub struct Roles {
    /// The statements contain password verifiers, and so must be neither stored nor shown.
    pub statements: Vec<Statement>,
    pub created: BTreeSet<String>,
    /// The source's roles that the cluster has already.
    pub kept: BTreeSet<String>,
}

pub async fn names(database: &Database<'_>) -> Result<BTreeSet<String>, Error> {
    let rows =
        database.rows(r"SELECT rolname FROM pg_roles WHERE rolname NOT LIKE 'pg\_%'").await?;
    Ok(rows.into_iter().map(|[name]| name).collect())
}

/// The attributes and memberships that are [compared](crate::compare), and the roles that they are
/// of. The cluster's other roles may belong to other databases, and are left out.
pub async fn describe(
    import: &Import<'_>,
    state: &State,
    side: Side,
) -> Result<(BTreeMap<String, String>, BTreeSet<String>), Error> {
    let (database, mut roles) = (import.database(side), names(&import.source).await?);
    roles.extend(state.created_roles.iter().cloned());
    let mut described = BTreeMap::new();
    for [name, _, _, attributes] in database.rows(ROLES).await? {
        if roles.contains(&name) && !state.kept_roles.contains(&name) {
            described.insert(format!("role {name}"), attributes);
        }
    }
    // Before version 16, a membership has no options but ADMIN.
    let is_old = import
        .source
        .any("SELECT WHERE current_setting('server_version_num')::int < 160000")
        .await?;
    for [role, member, options] in database.rows(MEMBERSHIPS).await? {
        let both = [&role, &member];
        if both.iter().all(|name| roles.contains(*name) || name.starts_with("pg_"))
            && both.iter().any(|name| described.contains_key(&format!("role {name}")))
        {
            let options = options.split(", ").take(if is_old { 1 } else { 3 });
            described.insert(
                format!("membership of {member} in {role}"),
                options.collect::<Vec<_>>().join(", "),
            );
        }
    }
    Ok((described, roles))
}

/// The password verifier of each role; none if this role may not read them.
async fn verifiers(database: &Database<'_>) -> Result<HashMap<String, String>, Error> {
    if !database.any("SELECT WHERE has_table_privilege('pg_authid', 'SELECT')").await? {
        return Ok(HashMap::new());
    }
    let rows = database.rows("SELECT rolname, rolpassword FROM pg_authid").await?;
    Ok(rows.into_iter().map(|[name, verifier]| (name, verifier)).collect())
}

/// Warns of the passwords that were set after they were copied. Verifiers have a random salt, so they
/// do not tell whether the passwords are equal.
pub async fn warn_of_passwords(import: &Import<'_>, state: &State) -> Result<(), Error> {
    let (source, target) = tokio::try_join!(verifiers(&import.source), verifiers(&import.target))?;
    for name in &state.created_roles {
        if source
            .get(name)
            .is_some_and(|own| own.starts_with("SCRAM-") && target.get(name) != Some(own))
        {
            let message =
                "its password has changed; make sure that it is the same on both databases";
            import.report.finding(Severity::Warning, &format!("role {name}"), message);
        }
    }
    Ok(())
}

/// The roles that `cluster` lacks, and their memberships.
pub async fn missing(import: &Import<'_>, cluster: &Database<'_>) -> Result<Roles, Error> {
    let Import { source, report, .. } = import;
    let existing = names(cluster).await?;
    let verifiers = verifiers(source).await?;
    report_gained_powers(import, cluster).await?;
    let mut roles =
        Roles { statements: Vec::new(), created: BTreeSet::new(), kept: BTreeSet::new() };
    for [name, can_login, comment, attributes] in source.rows(ROLES).await? {
        let (object, role) = (format!("role {name}"), quote_always(&name));
        let warn = |message| report.finding(Severity::Warning, &object, message);
        if existing.contains(&name) {
            warn("exists in the cluster, and keeps its attributes and password");
            roles.kept.insert(name);
            continue;
        }
        let mut sql = format!("CREATE ROLE {role} {attributes}");
        match verifiers.get(&name) {
            Some(verifier) if verifier.starts_with("SCRAM-SHA-256$") => {
                sql = format!("{sql} PASSWORD {}", quote_literal(verifier));
            }
            Some(verifier) if !verifier.is_empty() => {
                warn("its MD5 password cannot be copied; set a new password on the target");
            }
            None if can_login == "t" => {
                warn("only a superuser can read its password; set the password on the target");
            }
            Some(_) | None => {}
        }
        if !comment.is_empty() {
            sql = format!("{sql}; COMMENT ON ROLE {role} IS {}", quote_literal(&comment));
        }
        roles.statements.push(Statement { object, sql });
        roles.created.insert(name);
    }
    for [role, member, options] in source.rows(MEMBERSHIPS).await? {
        if roles.created.contains(&role) || roles.created.contains(&member) {
            let sql = format!(
                "GRANT {} TO {} WITH {options}",
                quote_always(&role),
                quote_always(&member)
            );
            let object = format!("membership of {member} in {role}");
            roles.statements.push(Statement { object, sql });
        }
    }
    Ok(roles)
}

/// Reports the roles whose members or objects would gain privileges, because the cluster has a more
/// powerful role of the same name.
async fn report_gained_powers(import: &Import<'_>, cluster: &Database<'_>) -> Result<(), Error> {
    let own: BTreeSet<[String; 2]> = import.source.rows(POWERS).await?.into_iter().collect();
    let mut shared: BTreeSet<[String; 1]> =
        import.source.rows(SHARED_ROLES).await?.into_iter().collect();
    let all: BTreeSet<[String; 2]> = cluster.rows(POWERS).await?.into_iter().collect();
    for [name, power] in all.difference(&own) {
        let is_superuser = own.contains(&[name.clone(), "SUPERUSER".to_owned()]);
        if !is_superuser && !name.starts_with("pg_") && shared.remove(std::array::from_ref(name)) {
            let message = format!(
                "the cluster's role of this name has {power}, which its members and objects would \
                 gain; rename one of the two roles"
            );
            import.report.finding(Severity::Error, &format!("role {name}"), &message);
        }
    }
    Ok(())
}

/// The statements that give the database `name` the properties of the source's, and the roles
/// their settings. `defaults` are those of the source's server that the database needs.
pub async fn properties(
    source: &Database<'_>,
    roles: &Roles,
    defaults: &Values,
    name: &str,
) -> Result<Vec<Statement>, Error> {
    let database = format!("DATABASE {}", quote_always(name));
    let query =
        "SELECT pg_get_userbyid(datdba), datconnlimit, shobj_description(oid, 'pg_database'),
                 datacl IS NOT NULL FROM pg_database WHERE datname = current_database()";
    let [owner, limit, comment, has_grants] = source.row(query).await?;
    let mut changes = vec![
        format!("ALTER {database} OWNER TO {}", quote_always(&owner)),
        format!("ALTER {database} CONNECTION LIMIT {limit}"),
    ];
    if !comment.is_empty() {
        changes.push(format!("COMMENT ON {database} IS {}", quote_literal(&comment)));
    }
    if has_grants == "t" {
        changes.push(format!("REVOKE ALL ON {database} FROM PUBLIC"));
    }
    changes.extend(grants(source, DATABASE_GRANTS, &database).await?);
    let query = "SELECT pg_get_userbyid(nspowner) FROM pg_namespace WHERE nspname = 'public'";
    for [owner] in source.rows(query).await? {
        changes.push(format!("ALTER SCHEMA public OWNER TO {}", quote_always(&owner)));
        changes.push("REVOKE ALL ON SCHEMA public FROM PUBLIC".to_owned());
    }
    changes.extend(grants(source, PUBLIC_GRANTS, "SCHEMA public").await?);
    let object = format!("database {}", source.name());
    let mut statements: Vec<_> =
        changes.into_iter().map(|sql| Statement { object: object.clone(), sql }).collect();
    for [role, is_in_database, setting] in source.rows(settings::STORED).await? {
        let (name, value) = setting.split_once('=').unwrap_or((&setting, ""));
        let subject = match (role.as_str(), is_in_database == "t") {
            // A setting of all roles in all databases must not reach the cluster's other databases.
            ("", _) => database.clone(),
            (_, false) if roles.created.contains(&role) => format!("ROLE {}", quote_always(&role)),
            (_, false) if !settings::changes_results(name) => continue,
            (_, _) => format!("ROLE {} IN {database}", quote_always(&role)),
        };
        let holder = if role.is_empty() { object.clone() } else { format!("role {role}") };
        statements.push(settings::statement(&subject, &holder, name, value));
    }
    statements.extend(
        defaults.iter().map(|(name, value)| settings::statement(&database, &object, name, value)),
    );
    Ok(statements)
}

/// The statements that grant on `object` what `query` lists.
async fn grants(source: &Database<'_>, query: &str, object: &str) -> Result<Vec<String>, Error> {
    let grant = |[role, privilege, is_grantable]: [String; 3]| {
        let role = if role.is_empty() { "PUBLIC".to_owned() } else { quote_always(&role) };
        let option = if is_grantable == "t" { " WITH GRANT OPTION" } else { "" };
        format!("GRANT {privilege} ON {object} TO {role}{option}")
    };
    Ok(source.rows(query).await?.into_iter().map(grant).collect())
}
