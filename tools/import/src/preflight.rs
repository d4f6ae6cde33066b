//! Finds what prevents an import, without changing either database.

use std::collections::{BTreeMap, BTreeSet};

use sql_text::quote_always;

use crate::Import;
use crate::database::Database;
use crate::error::Error;
use crate::inventory::{self, IS_CONFIGURATION, RELATIONS, Tables, qualified};
use crate::report::Severity;

/// The checks of the source as a whole. Each has a condition under which it is reported.
const SERVER_CHECKS: &[(Severity, &str, &str, &str)] = &[
    (
        Severity::Error,
        "wal_level",
        "current_setting('wal_level') <> 'logical'",
        "must be logical; run ALTER SYSTEM SET wal_level = logical, and restart the source",
    ),
    (Severity::Error, "source", "pg_is_in_recovery()", "is a standby; import from its primary"),
    (
        Severity::Error,
        "max_replication_slots",
        "current_setting('max_replication_slots')::int - (SELECT count(*) FROM pg_replication_slots) < 3",
        "the import needs 3 free replication slots",
    ),
    (
        Severity::Error,
        "max_wal_senders",
        "current_setting('max_wal_senders')::int - (SELECT count(*) FROM pg_stat_replication) < 3",
        "the import needs 3 free WAL senders",
    ),
    (
        Severity::Error,
        "privileges",
        "NOT EXISTS (SELECT FROM pg_roles WHERE rolname = session_user AND (rolsuper OR rolreplication)
           OR rolname = 'rds_replication' AND pg_has_role(oid, 'USAGE'))",
        "the source's role needs the REPLICATION attribute",
    ),
    (
        Severity::Error,
        "privileges",
        "NOT has_database_privilege(current_database(), 'CREATE')",
        "the source's role needs the CREATE privilege on the database",
    ),
    (
        Severity::Error,
        "schema quorate_import",
        "to_regnamespace('quorate_import') IS NOT NULL",
        "another import of the source has not ended; end it with --abort or --finish",
    ),
    (
        Severity::Error,
        "schema quorate_import_fence",
        "to_regnamespace('quorate_import') IS NULL AND to_regnamespace('quorate_import_fence') IS NOT NULL",
        "the source was imported before, and refuses writes; DROP SCHEMA quorate_import_fence CASCADE undoes that",
    ),
    (
        Severity::Unsupported,
        "large objects",
        "EXISTS (SELECT FROM pg_largeobject_metadata)",
        "PostgreSQL does not stream them, so they are not copied",
    ),
    (
        Severity::Warning,
        "max_prepared_transactions",
        "current_setting('max_prepared_transactions')::int > 0",
        "the source allows two-phase commit, but the target refuses PREPARE TRANSACTION",
    ),
    (
        Severity::Unsupported,
        "prepared transactions",
        "EXISTS (SELECT FROM pg_prepared_xacts WHERE database = current_database())",
        "the target has no two-phase commit, and the copy waits until they have ended",
    ),
    (
        Severity::Warning,
        "encoding",
        "current_setting('server_encoding') = 'SQL_ASCII'",
        "the source does not check its text, and the copy fails on a value that is not UTF-8",
    ),
    (
        Severity::Warning,
        "publications",
        "EXISTS (SELECT FROM pg_publication WHERE pubname NOT LIKE 'quorate\\_import\\_%')",
        "the source's publications are not copied",
    ),
    (
        Severity::Warning,
        "subscriptions",
        "EXISTS (SELECT FROM pg_subscription s JOIN pg_database d ON d.oid = s.subdbid
           WHERE d.datname = current_database() AND s.subname NOT LIKE 'quorate\\_import\\_%')",
        "the source's subscriptions are not copied, and must be disabled before the cut-over",
    ),
];

/// The checks of the source's relations. Their conditions can use `c` and `n` of [`RELATIONS`].
const RELATION_CHECKS: &[(Severity, &str, &str, &str)] = &[
    (
        Severity::Error,
        "table",
        "c.relkind IN ('r', 'p') AND NOT (pg_has_role(c.relowner, 'USAGE') AND has_schema_privilege(n.oid, 'USAGE'))",
        "the source's role needs the privileges of its owner, and USAGE on its schema",
    ),
    (
        Severity::Error,
        "sequence",
        "c.relkind = 'S' AND NOT has_table_privilege(c.oid, 'SELECT')",
        "the source's role needs the SELECT privilege on it",
    ),
    (
        Severity::Error,
        "table",
        "c.relkind = 'r' AND row_security_active(c.oid)",
        "row security would hide rows; the source's role needs the BYPASSRLS attribute",
    ),
    (
        Severity::Error,
        "table",
        "EXISTS (SELECT FROM pg_trigger t WHERE t.tgrelid = c.oid AND t.tgenabled IN ('A', 'R'))",
        "its ALWAYS or REPLICA trigger would fire on streamed rows; make it an ordinary trigger with ENABLE TRIGGER",
    ),
    (
        Severity::Unsupported,
        "table",
        "c.relkind = 'r' AND c.relpersistence = 'u'",
        "PostgreSQL does not stream an unlogged table, so it would stay empty; ALTER TABLE … SET LOGGED includes it",
    ),
    (
        Severity::Warning,
        "table",
        "c.relkind IN ('r', 'p') AND EXISTS (SELECT FROM pg_attribute a WHERE a.attrelid = c.oid
           AND a.atttypid IN ('xml'::regtype, 'xml[]'::regtype))",
        "has a column of the type xml; the target stores its text, but has no XML functions",
    ),
    (
        Severity::Warning,
        "materialized view",
        "c.relkind = 'm' AND c.relispopulated",
        "is computed once on the target, and does not follow the source; refresh it after the cut-over",
    ),
];

/// The tables of extensions that may have rows, but are not copied. The role may be unable to read them.
const UNCOPIED_MEMBERS: &str = "
    SELECT n.nspname, c.relname FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
    WHERE c.relkind = 'r' AND c.oid >= 16384 AND CASE
      WHEN c.oid IN (SELECT unnest(extconfig) FROM pg_extension) THEN false
      WHEN c.oid IN (SELECT objid FROM pg_depend WHERE deptype = 'e' AND classid = 'pg_class'::regclass)
      THEN pg_relation_size(c.oid) > 0 END ORDER BY 1, 2";

/// The functions that seem to use XML functions. The target finds out only when it runs such a body.
const XML_CALLERS: &str = r"
    SELECT p.oid::regprocedure FROM pg_proc p JOIN pg_language l ON l.oid = p.prolang
    WHERE p.oid >= 16384 AND l.lanname IN ('sql', 'plpgsql') AND p.prosrc ~*
      '\m(xml(agg|comment|concat|element|exists|forest|parse|pi|root|serialize|table|text)|xml_is_well_formed\w*|xpath(_exists)?|\w+_to_xml\w*)\s*\('
    ORDER BY 1";

/// The types that are or contain `aclitem`, or a geometric type other than `point`.
/// Quorate stores only NULL in them.
const UNSTORED_TYPES: &str = "
    WITH RECURSIVE part (whole, part) AS (
      SELECT oid, typbasetype FROM pg_type WHERE typtype = 'd'
      UNION ALL SELECT typarray, oid FROM pg_type WHERE typarray <> 0
      UNION ALL SELECT t.oid, a.atttypid FROM pg_type t JOIN pg_attribute a ON a.attrelid = t.typrelid),
    unstored (type) AS (
      SELECT oid FROM pg_type WHERE typcategory = 'G' AND oid <> 'point'::regtype OR oid = 'aclitem'::regtype
      UNION SELECT whole FROM part JOIN unstored ON type = part)";

/// Fails unless the source is a PostgreSQL that can be imported.
pub async fn require_postgresql(source: &Database<'_>) -> Result<(), Error> {
    let query =
        "SELECT version() LIKE '%(Quorate %', current_setting('server_version_num')::int < 120000";
    let [is_quorate, is_old] = source.row(query).await?;
    if is_quorate == "t" || is_old == "t" {
        return Err(Error::Usage("the source must be PostgreSQL 12 or newer".to_owned()));
    }
    Ok(())
}

/// Checks the source's settings, privileges and relations.
pub async fn check_source(import: &Import<'_>) -> Result<(), Error> {
    for (severity, object, condition, message) in SERVER_CHECKS {
        if import.source.any(&format!("SELECT WHERE {condition}")).await? {
            import.report.finding(*severity, object, message);
        }
    }
    if import
        .source
        .any("SELECT WHERE current_setting('synchronous_standby_names') ~ '[*]'")
        .await?
    {
        let message = "has *, so the source's commits may wait for the target instead of a standby; \
                       name the standbys";
        import.refuse_unless_accepted("synchronous_standby_names", message);
    }
    for (severity, kind, condition, message) in RELATION_CHECKS {
        for name in inventory::names(&import.source, condition).await? {
            import.report.finding(*severity, &format!("{kind} {name}"), message);
        }
    }
    let query = format!(
        "SELECT c.oid::regclass FROM pg_class c WHERE {IS_CONFIGURATION} AND NOT pg_has_role(c.relowner, 'USAGE')"
    );
    for [name] in import.source.rows(&query).await? {
        let message = "has the data of an extension; to copy it, the source's role needs the privileges of its owner";
        import.report.finding(Severity::Unsupported, &format!("table {name}"), message);
    }
    for [schema, name] in import.source.rows(UNCOPIED_MEMBERS).await? {
        let object = format!("table {}", qualified(&schema, &name));
        let message = "is not a configuration table of its extension, so it gets only the rows that the script inserts";
        import.report.finding(Severity::Unsupported, &object, message);
    }
    for [function] in import.source.rows(XML_CALLERS).await? {
        let message = "seems to call an XML function, which fails on the target";
        import.report.finding(Severity::Warning, &format!("function {function}"), message);
    }
    Ok(())
}

/// Describes the data of `database` that logical replication does not send. Each description has its
/// name for `--accept`.
pub async fn unstreamed(database: &Database<'_>) -> Result<BTreeMap<String, String>, Error> {
    let (side, mut found) = (database.side, BTreeMap::new());
    for name in inventory::names(database, "c.relkind = 'r' AND c.relpersistence = 'u'").await? {
        if inventory::may_have_row(database, &name, "true").await? {
            let data = format!("the rows of unlogged table {name} of the {side}");
            found.insert(data, format!("rows of {name}"));
        }
    }
    for [schema, name] in database.rows(UNCOPIED_MEMBERS).await? {
        let name = qualified(&schema, &name);
        let data = format!("the rows of extension table {name} of the {side}");
        found.insert(data, format!("rows of {name}"));
    }
    if database.any("SELECT FROM pg_largeobject_metadata").await? {
        found.insert(format!("the large objects of the {side}"), "large objects".to_owned());
    }
    Ok(found)
}

/// Fails unless the schema can be tried in `database`: the target, or the template for it.
pub async fn require_empty_target(database: &Database<'_>) -> Result<(), Error> {
    if !database.any("SELECT FROM pg_roles WHERE rolname = current_user AND rolsuper").await? {
        return Err(Error::Usage("the target's role must be a superuser".to_owned()));
    }
    if !database.any("SELECT WHERE version() LIKE '%(Quorate %'").await? {
        return Err(Error::Usage("the target is not a Quorate cluster".to_owned()));
    }
    if database.any("SELECT WHERE pg_is_in_recovery()").await? {
        let message = "the target is a standby; add target_session_attrs=read-write to its URL, or name the primary";
        return Err(Error::Usage(message.to_owned()));
    }
    match inventory::names(database, "true").await?.first() {
        None => Ok(()),
        Some(relation) => Err(Error::Usage(format!(
            "the target must be empty, but database {} has {relation}; drop it, or name another \
             database with --database",
            database.name()
        ))),
    }
}

/// Reports and returns the tables that hold values which the target cannot store.
pub async fn tables_with_unsupported_values(
    import: &Import<'_>,
) -> Result<BTreeSet<String>, Error> {
    let query = format!(
        "{UNSTORED_TYPES} SELECT n.nspname, c.relname, a.attname, format_type(a.atttypid, NULL)
         FROM {RELATIONS} JOIN pg_attribute a ON a.attrelid = c.oid
         WHERE c.relkind = 'r' AND a.atttypid IN (SELECT type FROM unstored) ORDER BY 1, 2, 3"
    );
    let mut tables = BTreeSet::new();
    for [schema, table, column, type_name] in import.source.rows(&query).await? {
        let (table, quoted) = (qualified(&schema, &table), quote_always(&column));
        let has_value = format!("num_nulls({quoted}) = 0");
        if inventory::may_have_row(&import.source, &table, &has_value).await? {
            let message = format!(
                "column {column} has values of the type {type_name}, which the target cannot store"
            );
            import.report.finding(Severity::Unsupported, &format!("table {table}"), &message);
            tables.insert(table);
        }
    }
    Ok(tables)
}

/// Fails if the source could not apply updates that are streamed back. PostgreSQL finds a row without
/// a key by comparing all its columns, and some types have no equality.
pub async fn require_comparable_rows(import: &Import<'_>, tables: &Tables) -> Result<(), Error> {
    let Import { options, report, source, .. } = import;
    let is_keyless = "c.relkind = 'r' AND c.relreplident = 'f' AND NOT EXISTS
        (SELECT FROM pg_index i WHERE i.indrelid = c.oid AND i.indisprimary AND i.indimmediate)";
    let mut found = false;
    for table in inventory::names(source, is_keyless).await? {
        if tables.get(&table).is_none_or(|table| table.columns.is_empty()) {
            continue;
        }
        // PREPARE does not plan the query, and so calls none of the table's functions.
        let compare =
            format!("PREPARE equal AS SELECT DISTINCT * FROM ONLY {table}; DEALLOCATE equal");
        match source.execute(&compare).await {
            Err(Error::Sql { message, .. }) => {
                let message = format!(
                    "has no primary key, so an update or delete would stop the stream back: {message}"
                );
                report.finding(Severity::Unsupported, &format!("table {table}"), &message);
                found = true;
            }
            outcome => outcome?,
        }
    }
    if found && !options.skip_unsupported {
        let message = "add primary keys on both databases, or use --skip-unsupported if these \
                       tables get only inserts";
        return Err(Error::Failed(message.to_owned()));
    }
    Ok(())
}

/// Fails if the source's subscription, which has the defaults of this command's role, would read the
/// NULL elements of arrays as text.
pub async fn require_array_nulls(import: &Import<'_>) -> Result<(), Error> {
    let (source, query) = (&import.source, "RESET array_nulls; SHOW array_nulls");
    if source.retry(async || source.new_session().await?.rows(query).await).await? == [["on"]] {
        return Ok(());
    }
    let object = "setting array_nulls";
    let message = "is off, so the stream back would store an array's NULL as the text NULL; turn it on \
                   for this command's role on both databases with ALTER ROLE";
    import.refuse_unless_accepted(object, message);
    match import.options.accepts(object) {
        true => Ok(()),
        false => Err(Error::Failed("--stream-back needs array_nulls on the source".to_owned())),
    }
}

/// Fails if a stream back to the source would run the code of the tables' owners as this command's role,
/// unless the user accepts that. Returns whether the subscription needs `run_as_owner`.
///
/// From version 16 on, changes are applied as each table's owner, but the stream stops if row
/// security binds that role. `run_as_owner` avoids this, and can only be set for all tables.
pub async fn check_applying_role(import: &Import<'_>, tables: &Tables) -> Result<bool, Error> {
    let (subscriber, is_trusted) = (&import.source, import.options.trust_table_owners);
    let first = async |condition: &str| -> Result<Option<String>, Error> {
        let names = inventory::names(subscriber, condition).await?;
        Ok(names.into_iter().find(|name| tables.contains_key(name)))
    };
    let is_old = "SELECT WHERE current_setting('server_version_num')::int < 160000";
    let is_old = subscriber.any(is_old).await?;
    let is_forced = "c.relrowsecurity AND c.relforcerowsecurity
        AND c.relowner NOT IN (SELECT oid FROM pg_roles WHERE rolsuper OR rolbypassrls)";
    let reason = match first(is_forced).await? {
        _ if is_old => "the source is older than PostgreSQL 16".to_owned(),
        Some(table) => format!("table {table} forces row security"),
        None => return Ok(false),
    };
    if let Some(table) = first("NOT pg_has_role(c.relowner, current_user, 'MEMBER')").await? {
        let message = format!(
            "{reason}, so the source would apply all changes as this command's role; the owners of \
             tables such as {table} could gain its privileges through a check, an index or a trigger"
        );
        let severity = if is_trusted { Severity::Warning } else { Severity::Error };
        import.report.finding(severity, "--stream-back", &message);
        if !is_trusted {
            let message =
                "add --trust-table-owners to accept this, or switch without --stream-back";
            return Err(Error::Failed(message.to_owned()));
        }
    }
    Ok(!is_old)
}

/// Reports the tables without a replica identity, or returns them as the value of
/// `State::changed_identities` if the import may change them.
pub async fn identities_to_change(
    import: &Import<'_>,
    skipped: &BTreeSet<String>,
) -> Result<BTreeMap<String, String>, Error> {
    let with_nothing = inventory::names(&import.source, "c.relreplident = 'n'").await?;
    let mut changed = BTreeMap::new();
    for table in inventory::without_identity(&import.source).await?.difference(skipped) {
        if import.options.replica_identity_full {
            let own = if with_nothing.contains(table) { "NOTHING" } else { "DEFAULT" };
            changed.insert(table.clone(), own.to_owned());
        } else {
            let message = "has no replica identity, so publishing it would make its updates and \
                           deletes fail; add a primary key, or use --replica-identity-full";
            import.report.finding(Severity::Error, &format!("table {table}"), message);
        }
    }
    Ok(changed)
}
