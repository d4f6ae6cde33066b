//! Reads the source's schema with pg_dump, and splits it into statements.

use std::collections::HashSet;
use std::process::Stdio;

use shell::splitter::Splitter;
use tokio::process::Command;

use crate::Import;
use crate::error::Error;
use crate::inventory::{RELATIONS, qualified};

/// The kind, name and schema of the members of extensions, as the dump writes them.
const MEMBERS: &str = "
    SELECT kind, quote_ident(name), (SELECT nspname FROM pg_namespace n WHERE n.oid = schema) FROM pg_depend JOIN (
      SELECT tableoid, oid, 'FUNCTION', proname, pronamespace FROM pg_proc
      UNION ALL SELECT tableoid, oid, 'TABLE', relname, relnamespace FROM pg_class
      UNION ALL SELECT tableoid, oid, 'TYPE', typname, typnamespace FROM pg_type)
    o (catalog, oid, kind, name, schema) ON classid = catalog AND objid = o.oid WHERE deptype = 'e'";

/// The extensions without C functions, and their versions. pg_dump would create the default version.
const SQL_EXTENSIONS: &str = "
    SELECT extname, quote_literal(extversion) FROM pg_extension e WHERE NOT EXISTS (
      SELECT FROM pg_depend JOIN pg_proc p ON classid = p.tableoid AND objid = p.oid
      WHERE refobjid = e.oid AND deptype = 'e' AND probin IS NOT NULL)";

const ARGUMENTS: &[&str] = &[
    "--no-password",
    "--encoding=UTF8",
    "--no-blobs",
    "--no-publications",
    "--no-subscriptions",
    "--no-tablespaces",
    "--lock-wait-timeout=60s",
    "--exclude-schema=quorate_import",
    "--exclude-schema=quorate_import_fence",
];

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Statement {
    /// The kind and name of the object that the statement belongs to, such as `table public.film`.
    pub object: String,
    pub sql: String,
}

pub struct Schema {
    /// What must exist before rows arrive. This includes the primary keys, by which Quorate stores
    /// rows, and the indexes that are replica identities.
    pub before_rows: Vec<Statement>,
    /// Other indexes and constraints, then triggers, foreign keys, policies and the contents of
    /// materialized views.
    pub after_rows: Vec<Statement>,
    /// The objects that are the privileges on a member of an extension, without its arguments.
    member_privileges: HashSet<String>,
}

impl Schema {
    /// Whether the statement only grants privileges on a member of an extension. The target's
    /// built-in extensions have other members.
    pub fn is_dispensable(&self, statement: &Statement) -> bool {
        let Statement { object, sql } = statement;
        let name = match (object.split_once('('), object.rsplit_once(") in ")) {
            (Some((name, _)), Some((_, schema))) => format!("{name} in {schema}"),
            _ => object.clone(),
        };
        sql.starts_with("GRANT ") && self.member_privileges.contains(&name)
    }
}

pub async fn read(import: &Import<'_>) -> Result<Schema, Error> {
    import.report.progress("reading the source's schema");
    check_version(import).await?;
    let is_17 = "SELECT WHERE current_setting('server_version_num')::int >= 170000";
    let all_maintains = import.source.any(is_17).await?;
    let mut before_rows = split(&section(import, "pre-data").await?, all_maintains)?;
    for [name, version] in import.source.rows(SQL_EXTENSIONS).await? {
        let object = label("EXTENSION", "-", &name);
        if let Some(create) = before_rows.iter_mut().find(|one| one.object == object) {
            create.sql += &format!(" VERSION {version}");
        }
    }
    let later = split(&section(import, "post-data").await?, all_maintains)?;
    // A partition's index can be attached only if its parent exists by then.
    let query = format!(
        "SELECT n.nspname, c.relname, x.relname, EXISTS (SELECT FROM pg_inherits JOIN pg_index p
           ON p.indexrelid = inhparent WHERE inhrelid = x.oid AND (p.indisprimary OR p.indisreplident))
         FROM {RELATIONS} JOIN pg_index i ON i.indrelid = c.oid
         JOIN pg_class x ON x.oid = i.indexrelid WHERE i.indisprimary OR i.indisreplident"
    );
    let mut keys = HashSet::new();
    for [schema, table, index, is_parent_key] in import.source.rows(&query).await? {
        keys.insert(label("CONSTRAINT", &schema, &format!("{table} {index}")));
        keys.insert(label("INDEX", &schema, &index));
        keys.extend((is_parent_key == "t").then(|| label("INDEX ATTACH", &schema, &index)));
    }
    let (keys, mut after_rows): (Vec<_>, Vec<_>) =
        later.into_iter().partition(|statement| keys.contains(&statement.object));
    before_rows.extend(keys);
    after_rows.retain(|Statement { object, .. }| {
        !(object.starts_with("trigger ") && object.ends_with(" quorate_import_fence"))
    });
    let members = import.source.rows(MEMBERS).await?.into_iter();
    let member_privileges = members
        .map(|[kind, name, schema]| label("ACL", &schema, &format!("{kind} {name}")))
        .collect();
    Ok(Schema { before_rows, after_rows, member_privileges })
}

/// Follows a GRANT ALL with one of MAINTAIN, which ALL includes from PostgreSQL 17 on, but not on the
/// target.
fn with_maintain(object: &str, sql: String, all_maintains: bool) -> Vec<String> {
    const ALL: &str = "GRANT ALL ON TABLE";
    let is_acl = object.starts_with("acl ") || object.starts_with("default acl ");
    let grants_all = sql.find("GRANT ").is_some_and(|start| sql[start..].starts_with(ALL));
    if !(is_acl && all_maintains && grants_all) {
        return vec![sql];
    }
    let maintain = sql.replacen(ALL, "GRANT MAINTAIN ON TABLE", 1);
    vec![sql, maintain]
}

/// The [`Statement::object`] of an entry of the dump. pg_dump writes line breaks in names as spaces.
pub fn label(kind: &str, schema: &str, name: &str) -> String {
    let name = match kind {
        _ if schema == "-" => name.to_owned(),
        "TABLE" => qualified(schema, name),
        // The name begins with the kind of the object.
        "ACL" | "COMMENT" | "SECURITY LABEL" => format!("on {name} in {schema}"),
        _ => format!("{schema}.{name}"),
    };
    format!("{} {name}", kind.to_lowercase()).replace(['\n', '\r'], " ")
}

async fn check_version(import: &Import<'_>) -> Result<(), Error> {
    let query = "SELECT current_setting('server_version_num')::int / 10000";
    let [needed] = import.source.row(query).await?;
    let program = &import.options.pg_dump;
    let found = match Command::new(program).arg("--version").stdin(Stdio::null()).output().await {
        Ok(output) => match major_version(&String::from_utf8_lossy(&output.stdout)) {
            Some(major) if needed.parse().is_ok_and(|needed: u32| major >= needed) => return Ok(()),
            Some(major) => format!("it has version {major}"),
            None => "it does not print pg_dump's version".to_owned(),
        },
        Err(error) => error.to_string(),
    };
    Err(Error::Usage(format!(
        "cannot use {}: {found}; install pg_dump {needed} or newer, or name it with --pg-dump",
        program.display()
    )))
}

fn major_version(output: &str) -> Option<u32> {
    let version = output.strip_prefix("pg_dump (")?.split_once(") ")?.1;
    version.split(|character: char| !character.is_ascii_digit()).next()?.parse().ok()
}

async fn section(import: &Import<'_>, name: &str) -> Result<String, Error> {
    let mut command = Command::new(&import.options.pg_dump);
    command.args(ARGUMENTS).arg(format!("--section={name}"));
    command.arg(format!("--dbname={} connect_timeout=10", import.source.public_conninfo()));
    // Other users can read a process's arguments, but not its environment.
    command.envs(import.source.password().map(|password| ("PGPASSWORD", password)));
    command.env("PGOPTIONS", "-c standard_conforming_strings=on -c quote_all_identifiers=off");
    command.env_remove("PGHOSTADDR").env_remove("PGSERVICE");
    let output = command.stdin(Stdio::null()).kill_on_drop(true).output().await;
    let failed = |reason: String| Error::Failed(format!("pg_dump failed: {}", reason.trim()));
    let output = output.map_err(|error| failed(error.to_string()))?;
    if !output.status.success() {
        return Err(failed(format!(
            "{}: {}",
            output.status,
            String::from_utf8_lossy(&output.stderr)
        )));
    }
    String::from_utf8(output.stdout).map_err(|error| failed(error.to_string()))
}

/// Splits a plain dump. Omits psql's commands and the dump's session settings.
fn split(dump: &str, all_maintains: bool) -> Result<Vec<Statement>, Error> {
    let (mut splitter, mut statements) = (Splitter::default(), Vec::<Statement>::new());
    let (mut object, mut is_other_role) = (String::new(), false);
    for line in dump.split_inclusive('\n') {
        if splitter.is_blank() && (line.starts_with("--") || line.starts_with('\\')) {
            object = header(line).unwrap_or(object);
            continue;
        }
        if !splitter.push(line) {
            return Err(Error::Failed(format!("the definition of {object} is too long")));
        }
        let complete = std::iter::from_fn(|| splitter.next_statement());
        for sql in complete.flat_map(|one| with_maintain(&object, one.text, all_maintains)) {
            // A GRANT by another role than the owner stays together with the changes of the role.
            if is_other_role && let Some(last) = statements.last_mut() {
                is_other_role = sql != "RESET SESSION AUTHORIZATION";
                last.sql = format!("{}; {sql}", last.sql);
                continue;
            }
            is_other_role = sql.starts_with("SET SESSION AUTHORIZATION ");
            let is_setting =
                sql.starts_with("SET ") || sql.starts_with("SELECT pg_catalog.set_config(");
            if is_other_role || !is_setting {
                statements.push(Statement { object: object.clone(), sql });
            }
        }
    }
    if !splitter.is_blank() {
        return Err(Error::Failed(format!("the dump ends within the definition of {object}")));
    }
    Ok(statements)
}

/// Parses `-- Name: film; Type: TABLE; Schema: public; Owner: ann`.
fn header(line: &str) -> Option<String> {
    let (rest, _owner) = line.strip_prefix("-- Name: ")?.rsplit_once("; Owner: ")?;
    let (rest, schema) = rest.rsplit_once("; Schema: ")?;
    let (name, kind) = rest.rsplit_once("; Type: ")?;
    Some(label(kind, schema, name))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pairs(dump: &str) -> Vec<(String, String)> {
        split(dump, false).unwrap().into_iter().map(|one| (one.object, one.sql)).collect()
    }

    #[test]
    fn headers_and_psql_commands_inside_a_function_stay_text() {
        let function = "CREATE FUNCTION public.f(begin date) RETURNS text AS $$\n\
            -- Name: t; Type: TABLE; Schema: public; Owner: ann\n\\restrict x\nSET a = 1;\n$$";
        let dump = format!(
            "\\restrict key\nSET lock_timeout = 0;\n--\n\
             -- Name: f(date); Type: FUNCTION; Schema: public; Owner: ann\n--\n\n{function};\n\n\
             ALTER FUNCTION public.f(begin date) OWNER TO ann;\n\
             -- Name: My; Table; Type: TABLE; Schema: public; Owner: ann\n\
             CREATE TABLE public.\"My; Table\" ();\n\\unrestrict key\n"
        );
        let expected = [
            ("function public.f(date)", function),
            ("function public.f(date)", "ALTER FUNCTION public.f(begin date) OWNER TO ann"),
            ("table public.\"My; Table\"", "CREATE TABLE public.\"My; Table\" ()"),
        ];
        assert_eq!(pairs(&dump), expected.map(|(one, other)| (one.to_owned(), other.to_owned())));
    }

    #[test]
    fn grant_by_another_role_is_one_statement() {
        let grant =
            "SET SESSION AUTHORIZATION bo; GRANT ALL ON t TO cy; RESET SESSION AUTHORIZATION";
        let found = pairs(&format!("{};\nGRANT ALL ON t TO di;\n", grant.replace("; ", ";\n")));
        let found: Vec<&str> = found.iter().map(|(_, sql)| sql.as_str()).collect();
        assert_eq!(found, [grant, "GRANT ALL ON t TO di"]);
    }

    #[test]
    fn maintain_is_granted_where_the_source_includes_it_in_all() {
        let header = "-- Name: TABLE t; Type: ACL; Schema: public; Owner: ann";
        let listed = "GRANT SELECT,MAINTAIN ON TABLE \"GRANT ALL ON TABLE\" TO bo";
        let found = split(&format!("{header}\n{listed};\n"), true).unwrap();
        assert_eq!(Vec::from_iter(found.iter().map(|one| one.sql.as_str())), [listed]);
        let all = format!("{header}\nGRANT ALL ON TABLE t TO bo;\n");
        assert_eq!(split(&all, false).unwrap().len(), 1);
        assert_eq!(split(&all, true).unwrap()[1].sql, "GRANT MAINTAIN ON TABLE t TO bo");
    }

    #[test]
    fn truncated_dump_is_an_error() {
        assert!(split("CREATE TABLE t (\n", false).is_err());
    }

    #[test]
    fn major_version_is_read_from_releases_and_betas() {
        assert_eq!(major_version("pg_dump (PostgreSQL) 15.18 (Debian 15.18-0)\n"), Some(15));
        assert_eq!(major_version("pg_dump (PostgreSQL) 19beta1\n"), Some(19));
        assert_eq!(major_version("true (GNU coreutils) 9.1\n"), None);
    }
}
