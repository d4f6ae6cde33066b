//! The statements that copy roles, and the owner, privileges and settings of the database. A role
//! that the target has already keeps its attributes and its password.

use std::collections::{BTreeSet, HashMap};

use sql_text::{quote_always, quote_literal};

use crate::Import;
use crate::database::Database;
use crate::dump::Statement;
use crate::error::Error;
use crate::report::Severity;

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

const SETTINGS: &str = "
    SELECT r.rolname, s.setdatabase <> 0, unnest(s.setconfig)
    FROM pg_db_role_setting s LEFT JOIN pg_roles r ON r.oid = s.setrole
    WHERE s.setdatabase IN (0, (SELECT oid FROM pg_database WHERE datname = current_database()))
    ORDER BY 1, 2";

const DATABASE_GRANTS: &str = "
    SELECT r.rolname, a.privilege_type, a.is_grantable
    FROM pg_database d CROSS JOIN aclexplode(d.datacl) a LEFT JOIN pg_roles r ON r.oid = a.grantee
    WHERE d.datname = current_database() ORDER BY 1, 2";

/// The settings whose value is a list of names, each of which must be quoted separately.
const LIST_SETTINGS: &[&str] =
    &["search_path", "temp_tablespaces", "session_preload_libraries", "local_preload_libraries"];

pub struct Roles {
    /// The statements contain password verifiers, and so must be neither stored nor shown.
    pub statements: Vec<Statement>,
    pub created: BTreeSet<String>,
}

/// The roles that `cluster` lacks, and their memberships.
pub async fn missing(import: &Import<'_>, cluster: &Database<'_>) -> Result<Roles, Error> {
    let Import { source, report, .. } = import;
    let existing: BTreeSet<String> = cluster
        .rows("SELECT rolname FROM pg_roles")
        .await?
        .into_iter()
        .map(|[name]| name)
        .collect();
    let mut verifiers = HashMap::new();
    if source.any("SELECT WHERE has_table_privilege('pg_authid', 'SELECT')").await? {
        let rows = source.rows("SELECT rolname, rolpassword FROM pg_authid").await?;
        verifiers.extend(rows.into_iter().map(|[name, verifier]| (name, verifier)));
    }
    report_gained_powers(import, cluster).await?;
    let mut roles = Roles { statements: Vec::new(), created: BTreeSet::new() };
    for [name, can_login, comment, attributes] in source.rows(ROLES).await? {
        let (object, role) = (format!("role {name}"), quote_always(&name));
        let warn = |message| report.finding(Severity::Warning, &object, message);
        if existing.contains(&name) {
            warn("exists in the cluster, and keeps its attributes and password");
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

/// The statements that give the database `name` the properties of the source's, and the created
/// roles their settings.
pub async fn properties(
    source: &Database<'_>,
    roles: &Roles,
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
    for [role, privilege, is_grantable] in source.rows(DATABASE_GRANTS).await? {
        let role = if role.is_empty() { "PUBLIC".to_owned() } else { quote_always(&role) };
        let option = if is_grantable == "t" { " WITH GRANT OPTION" } else { "" };
        changes.push(format!("GRANT {privilege} ON {database} TO {role}{option}"));
    }
    let object = format!("database {}", source.name());
    let mut statements: Vec<_> =
        changes.into_iter().map(|sql| Statement { object: object.clone(), sql }).collect();
    for [role, is_in_database, setting] in source.rows(SETTINGS).await? {
        let subject = match (role.as_str(), is_in_database == "t") {
            // A setting of all roles in all databases must not reach the cluster's other databases.
            ("", _) => database.clone(),
            (_, true) => format!("ROLE {} IN {database}", quote_always(&role)),
            (_, false) if roles.created.contains(&role) => format!("ROLE {}", quote_always(&role)),
            (_, false) => continue,
        };
        let (name, value) = setting.split_once('=').unwrap_or((&setting, ""));
        let sql =
            format!("ALTER {subject} SET {} TO {}", quote_always(name), literals(name, value));
        let holder = if role.is_empty() { object.clone() } else { format!("role {role}") };
        statements.push(Statement { object: format!("setting {name} of {holder}"), sql });
    }
    Ok(statements)
}

/// The value of a setting as the arguments of SET.
fn literals(name: &str, value: &str) -> String {
    if !LIST_SETTINGS.contains(&name) {
        return quote_literal(value);
    }
    let (mut items, mut item, mut is_quoted) = (Vec::new(), String::new(), false);
    let mut characters = value.chars().peekable();
    while let Some(character) = characters.next() {
        match character {
            '"' if is_quoted && characters.next_if_eq(&'"').is_some() => item.push('"'),
            '"' => is_quoted = !is_quoted,
            _ if is_quoted => item.push(character),
            ',' => items.push(quote_literal(&std::mem::take(&mut item))),
            _ if character.is_ascii_whitespace() => {}
            _ => item.push(character.to_ascii_lowercase()),
        }
    }
    items.push(quote_literal(&item));
    items.join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn list_settings_are_split_and_others_are_one_literal() {
        assert_eq!(
            literals("search_path", r#""$user", Public,"a, ""b"" 'c""#),
            r#"'$user', 'public', 'a, "b" ''c'"#
        );
        assert_eq!(literals("search_path", r#""""#), "''");
        assert_eq!(literals("DateStyle", "ISO, DMY"), "'ISO, DMY'");
    }
}
