//! The tables and sequences of a database, from catalog queries that both servers answer.

use std::collections::{BTreeMap, BTreeSet};

use sql_text::{quote_always, quote_identifier, quote_literal};

use crate::Import;
use crate::database::{Database, Session, Side};
use crate::error::Error;
use crate::state::State;

/// A FROM clause with the user's relations `c` and their schemas `n`. It omits the relations of the
/// system, of the import itself and of extensions, except for configuration tables and sequences
/// that the role can publish.
pub const RELATIONS: &str = "\
    pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace AND c.oid >= 16384
    AND c.relpersistence <> 't' AND n.nspname NOT LIKE 'pg\\_%'
    AND n.nspname NOT IN ('information_schema', 'quorate_import', 'quorate_import_fence')
    AND (c.oid NOT IN (SELECT objid FROM pg_depend WHERE deptype = 'e' AND classid = 'pg_class'::regclass)
      OR c.oid IN (SELECT unnest(extconfig) FROM pg_extension) AND pg_has_role(c.relowner, 'USAGE'))";

/// Whether the relation `c` belongs to an extension, but holds the user's data.
pub const IS_CONFIGURATION: &str = "c.oid IN (SELECT unnest(extconfig) FROM pg_extension)";

/// The tables of a database, by their quoted and qualified names.
pub type Tables = BTreeMap<String, Table>;

#[derive(Debug, Default)]
pub struct Table {
    /// Whether the table has rows of its own and logs their changes.
    pub is_replicated: bool,
    /// The quoted names of its columns.
    pub columns: BTreeSet<String>,
    /// Those of them that are generated.
    pub generated: BTreeSet<String>,
    /// Those that are in its primary key.
    pub key: BTreeSet<String>,
}

pub fn qualified(schema: &str, name: &str) -> String {
    let quote = |name: &str| match name {
        // These are reserved only in newer versions of PostgreSQL than the one that Quorate follows.
        _ if name.starts_with("json") || name == "merge_action" => quote_always(name),
        _ => quote_identifier(name),
    };
    format!("{}.{}", quote(schema), quote(name))
}

/// The names of the tables whose rows are streamed.
pub fn replicated(tables: &Tables) -> impl Iterator<Item = &String> {
    tables.iter().filter(|(_, table)| table.is_replicated).map(|(name, _)| name)
}

pub async fn tables_in(session: &Session<'_>) -> Result<Tables, Error> {
    let query = format!(
        "SELECT n.nspname, c.relname, c.relkind = 'r' AND c.relpersistence = 'p', a.attname, a.attgenerated <> '',
           a.attnum = ANY (k.conkey)
         FROM {RELATIONS}
         LEFT JOIN pg_attribute a ON a.attrelid = c.oid AND a.attnum > 0 AND NOT a.attisdropped
         LEFT JOIN pg_constraint k ON k.conrelid = c.oid AND k.contype = 'p'
         WHERE c.relkind IN ('r', 'p')"
    );
    let mut tables = Tables::new();
    for [schema, name, is_replicated, column, is_generated, is_key] in session.rows(&query).await? {
        let table = tables.entry(qualified(&schema, &name)).or_default();
        table.is_replicated = is_replicated == "t";
        table.columns.extend((!column.is_empty()).then(|| quote_always(&column)));
        table.generated.extend((is_generated == "t").then(|| quote_always(&column)));
        table.key.extend((is_key == "t").then(|| quote_always(&column)));
    }
    Ok(tables)
}

pub async fn tables(database: &Database<'_>) -> Result<Tables, Error> {
    let attempt = async || {
        let session = database.session().await?;
        let tables = tables_in(&session).await?;
        session.release();
        Ok(tables)
    };
    database.retry(attempt).await
}

/// The names of the relations that satisfy `condition`, which can use `c` and `n` of [`RELATIONS`].
pub async fn names(database: &Database<'_>, condition: &str) -> Result<BTreeSet<String>, Error> {
    let query = format!("SELECT n.nspname, c.relname FROM {RELATIONS} WHERE {condition}");
    let rows = database.rows(&query).await?;
    Ok(rows.iter().map(|[schema, name]| qualified(schema, name)).collect())
}

/// The tables that a query must not name, because PostgreSQL's planner would call a function of
/// another role: one in an expression of their indexes or statistics. `COPY table` plans nothing.
pub async fn unsafe_to_query(database: &Database<'_>) -> Result<BTreeSet<String>, Error> {
    let condition = "c.oid IN (SELECT coalesce(i.indrelid, s.stxrelid) FROM pg_depend d
        LEFT JOIN pg_index i ON d.classid = 'pg_class'::regclass AND i.indexrelid = d.objid
        LEFT JOIN pg_statistic_ext s ON d.classid = 'pg_statistic_ext'::regclass AND s.oid = d.objid
        LEFT JOIN pg_operator o ON d.refclassid = 'pg_operator'::regclass AND o.oid = d.refobjid
        JOIN pg_proc p ON p.oid = CASE d.refclassid WHEN 'pg_proc'::regclass THEN d.refobjid ELSE o.oprcode::oid END
        WHERE NOT pg_has_role(p.proowner, current_user, 'MEMBER'))";
    match database.side {
        Side::Source => names(database, condition).await,
        Side::Target => Ok(BTreeSet::new()),
    }
}

/// Whether `table` may have a row that satisfies `condition`. For a table that is
/// [unsafe to query](unsafe_to_query), this tells only whether it has any pages.
pub async fn may_have_row(
    database: &Database<'_>,
    table: &str,
    condition: &str,
) -> Result<bool, Error> {
    let query = match unsafe_to_query(database).await?.contains(table) {
        true => format!("SELECT WHERE pg_relation_size({}) > 0", quote_literal(table)),
        false => format!("SELECT FROM ONLY {table} WHERE {condition}"),
    };
    database.any(&query).await
}

/// The tables whose updates and deletes would fail once they are published.
pub async fn without_identity(database: &Database<'_>) -> Result<BTreeSet<String>, Error> {
    let condition = "c.relkind = 'r' AND c.relpersistence = 'p' AND c.relreplident <> 'f'
        AND NOT EXISTS (SELECT FROM pg_index i WHERE i.indrelid = c.oid AND i.indimmediate AND i.indisvalid
          AND (c.relreplident = 'd' AND i.indisprimary OR c.relreplident = 'i' AND i.indisreplident))";
    names(database, condition).await
}

pub fn lacks_identity(table: &str, side: Side) -> Error {
    Error::Failed(format!(
        "table {table} of the {side} has no replica identity; add a primary key or REPLICA IDENTITY \
         FULL on both databases"
    ))
}

/// The tables whose updates or deletes are published, which need a replica identity.
pub async fn with_published_changes(database: &Database<'_>) -> Result<BTreeSet<String>, Error> {
    let condition = "c.oid IN (WITH RECURSIVE published (oid) AS (
        SELECT t.oid FROM pg_publication_tables JOIN pg_publication USING (pubname)
        JOIN pg_namespace s ON s.nspname = schemaname JOIN pg_class t ON t.relnamespace = s.oid AND t.relname = tablename
        WHERE pubupdate OR pubdelete
        UNION SELECT part.oid FROM published JOIN pg_inherits ON inhparent = published.oid
        JOIN pg_class part ON part.oid = inhrelid AND part.relispartition) TABLE published)";
    names(database, condition).await
}

/// The writer's tables, except the skipped ones. Fails if the other database lacks one of them or
/// has it with other columns, because schema changes are not streamed.
pub async fn imported(import: &Import<'_>, state: &State) -> Result<Tables, Error> {
    let (writer, follower) = (state.writer, state.writer.other());
    let mut written = tables(import.database(writer)).await?;
    let followed = tables(import.database(follower)).await?;
    written.retain(|name, _| !state.skipped_tables.contains(name));
    for (name, table) in &written {
        let difference = match followed.get(name) {
            None => format!("does not exist on the {follower} (--accept 'table {name}' skips it)"),
            Some(other) if other.columns != table.columns => {
                let columns = other.columns.symmetric_difference(&table.columns);
                let columns: Vec<&str> = columns.map(String::as_str).collect();
                format!("differs on the {follower} in the columns {}", columns.join(", "))
            }
            Some(_) => continue,
        };
        return Err(Error::Failed(format!(
            "table {name} of the {writer} {difference}; make the same schema changes on both \
             databases, and run the command again"
        )));
    }
    Ok(written)
}
