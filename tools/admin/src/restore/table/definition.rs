//! Finds the table to restore in the archive, and derives the name and the columns of its restored
//! copy.
//!
//! The copy keeps the table's columns, NOT NULL constraints and primary key. It has no defaults,
//! generated columns, other constraints, triggers or partitions, because any of those could change
//! or reject the restored rows.

use std::collections::BTreeSet;

use archive::WallTime;
use exit::Exit;
use tokio_postgres::{Client, Error};

use super::connection::{Database, QUALIFY_NAMES, quote, sql_error};
use super::usage;

const MAX_NAME_BYTES: usize = 63;

const TABLE: &str = "\
    SELECT n.nspname::text, c.relname::text, format('%I.%I', n.nspname, c.relname),
           c.relkind::text IN ('r', 'p', 'm'), c.relrowsecurity,
           c.relkind::text = 'r' AND EXISTS (SELECT FROM pg_inherits WHERE inhparent = c.oid)
    FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace WHERE c.oid = $1";
const COLUMNS: &str = "\
    SELECT a.attname::text, a.atttypid, a.atttypmod, format_type(a.atttypid, a.atttypmod), a.attnotnull,
           (SELECT format('%I.%I', n.nspname, c.collname)
            FROM pg_collation c JOIN pg_namespace n ON n.oid = c.collnamespace
            WHERE c.oid = a.attcollation AND c.oid <> t.typcollation),
           (SELECT array_position(k.conkey, a.attnum) FROM pg_constraint k
            WHERE k.conrelid = a.attrelid AND k.contype = 'p')
    FROM pg_attribute a JOIN pg_type t ON t.oid = a.atttypid
    WHERE a.attrelid = $1 AND a.attnum > 0 AND NOT a.attisdropped ORDER BY a.attnum";
/// A query for everything that determines which values a user-defined type accepts: its properties
/// and constraints, its enum labels, and the types that it is built from.
const TYPE_FACTS: &str = "\
    SELECT concat_ws(' ', format_type(t.oid, NULL), t.typtype, t.typnotnull, t.typtypmod,
             format_type(t.typbasetype, NULL),
             (SELECT format_type(rngsubtype, NULL) FROM pg_range WHERE rngtypid = t.oid),
             ARRAY(SELECT pg_get_constraintdef(oid) FROM pg_constraint WHERE contypid = t.oid ORDER BY 1),
             ARRAY(SELECT attname || ' ' || format_type(atttypid, atttypmod) FROM pg_attribute
                   WHERE attrelid = t.typrelid AND attnum > 0 AND NOT attisdropped ORDER BY attnum)),
           ARRAY(SELECT format('%s %L', format_type(t.oid, NULL), enumlabel) FROM pg_enum WHERE enumtypid = t.oid),
           ARRAY[t.typbasetype, t.typelem]
             || ARRAY(SELECT atttypid FROM pg_attribute WHERE attrelid = t.typrelid AND attnum > 0 AND NOT attisdropped)
             || ARRAY(SELECT rngsubtype FROM pg_range WHERE rngtypid = t.oid)
             || ARRAY(SELECT rngtypid FROM pg_range WHERE rngmultitypid = t.oid)
    FROM pg_type t JOIN pg_namespace n ON n.oid = t.typnamespace WHERE t.oid = $1 AND n.nspname <> 'pg_catalog'";
/// Selects a type's name, base type and element type, and whether its values are independent of
/// other catalog objects. Values of the `reg*` types and of `aclitem` are not independent, because
/// they name objects that may have been dropped.
const TYPE_LAYER: &str = "\
    SELECT format_type(t.oid, $2), t.typbasetype, t.typtypmod, t.typelem,
           n.nspname = 'pg_catalog' AND t.typname NOT LIKE 'reg%' AND t.typname <> 'aclitem'
    FROM pg_type t JOIN pg_namespace n ON n.oid = t.typnamespace WHERE t.oid = $1";

pub struct Request<'a> {
    pub name: &'a str,
    pub new_name: Option<&'a str>,
    /// Whether an OID identifies the same table in the archive and in the running cluster, so that
    /// a renamed table can be found by its OID.
    pub follows_renames: bool,
    pub time: WallTime,
}

struct Column {
    name: String,
    past_type: String,
    /// A built-in type that can hold every value of the column's archived type, `past_type`.
    plain_type: String,
    is_plain: bool,
    is_not_null: bool,
    collation: Option<String>,
    has_lost_collation: bool,
    key_position: Option<i32>,
}

impl Column {
    fn has_changed_type(&self) -> bool {
        self.is_plain && self.plain_type != self.past_type
    }

    fn sql(&self) -> String {
        let kind = if self.is_plain { &self.plain_type } else { &self.past_type };
        let collation = self.collation.as_ref().filter(|_| !self.has_lost_collation);
        let collation = collation.map(|name| format!(" COLLATE {name}")).unwrap_or_default();
        let not_null = if self.is_not_null { " NOT NULL" } else { "" };
        format!("{} {kind}{collation}{not_null}", quote(&self.name))
    }
}

pub struct Definition {
    /// The name of the table to restore from, as SQL text.
    pub source: String,
    /// The schema and the name of the new table, not quoted.
    pub schema: String,
    pub name: String,
    pub shown_name: String,
    pub has_row_security: bool,
    columns: Vec<Column>,
}

impl Definition {
    pub async fn read(
        past: &Database,
        present: &Database,
        request: &Request<'_>,
    ) -> Result<Definition, Exit> {
        let Request { name, time, .. } = request;
        let past = past.connect().await.map_err(|exit| {
            Exit::new(exit.code, format!("could not open the database as of {time}: {exit}"))
        })?;
        let (past, present) = (past.client, present.connect().await?.client);
        let (past_oid, present_oid) = (
            find(&past, name).await.map_err(sql_error)?,
            find(&present, name).await.map_err(sql_error)?,
        );
        let fallback_schema: Option<String> = present
            .query_one("SELECT pg_catalog.current_schema()", &[])
            .await
            .map_err(sql_error)?
            .get(0);
        past.batch_execute(QUALIFY_NAMES).await.map_err(sql_error)?;
        present.batch_execute(QUALIFY_NAMES).await.map_err(sql_error)?;
        let oid = past_oid.or(present_oid.filter(|_| request.follows_renames));
        let (Some(oid), Some(table)) =
            (oid, past.query_opt(TABLE, &[&oid]).await.map_err(sql_error)?)
        else {
            return Err(usage(format!("table {name} did not exist at {time}")));
        };
        let source: String = table.get(2);
        if !table.get::<_, bool>(3) {
            return Err(usage(format!("{source} was not a table at {time}")));
        }
        // If row security was enabled on the table after the point in time that is being restored,
        // it must protect the restored rows too.
        let mut has_row_security: bool = table.get(4);
        for oid in [present_oid, request.follows_renames.then_some(oid)] {
            let now = present.query_opt(TABLE, &[&oid]).await.map_err(sql_error)?;
            has_row_security |= now.is_some_and(|now| now.get::<_, bool>(4));
        }
        let schema = has_schema(&present, table.get(0))
            .await
            .map_err(sql_error)?
            .then(|| table.get::<_, String>(0));
        let (schema, name) =
            choose_name(&present, request.new_name, schema.or(fallback_schema), table.get(1))
                .await?;
        let shown_name = present
            .query_one("SELECT format('%I.%I', $1::text, $2::text)", &[&schema, &name])
            .await
            .map_err(sql_error)?
            .get(0);
        let columns = read_columns(&past, &present, oid, table.get(5)).await.map_err(sql_error)?;
        Ok(Definition { source, schema, name, shown_name, has_row_security, columns })
    }

    /// The column list of `CREATE TABLE`.
    pub fn elements(&self) -> String {
        let mut elements: Vec<String> = self.columns.iter().map(Column::sql).collect();
        let mut key: Vec<&Column> =
            self.columns.iter().filter(|column| column.key_position.is_some()).collect();
        key.sort_by_key(|column| column.key_position);
        if !key.is_empty() && !key.iter().any(|column| column.has_changed_type()) {
            let names: Vec<String> = key.iter().map(|column| quote(&column.name)).collect();
            elements.push(format!("PRIMARY KEY ({})", names.join(", ")));
        }
        elements.join(", ")
    }

    /// Switches all columns to built-in types, so that the rows can be loaded no matter which
    /// user-defined types the running cluster has. Returns whether any column's type changed.
    pub fn use_plain_types(&mut self) -> bool {
        let mut has_changed = false;
        for column in &mut self.columns {
            has_changed |= !column.is_plain && column.plain_type != column.past_type;
            column.is_plain = true;
        }
        has_changed
    }

    /// Notes for the user on how the restored table differs from the original.
    pub fn notes(&self) -> Vec<String> {
        let mut notes = Vec::new();
        for column in &self.columns {
            let Column { name, past_type, plain_type, .. } = column;
            if column.has_changed_type() {
                notes.push(format!(
                    "column {name} is {plain_type}: its type {past_type} is gone, has changed, or may refuse past values"
                ));
            }
            if let Some(collation) = column.collation.as_ref().filter(|_| column.has_lost_collation)
            {
                notes.push(format!("column {name} has the default collation: {collation} is gone"));
            }
        }
        if self.has_row_security {
            notes.push(
                "row-level security is on, without policies: only the owner sees rows".into(),
            );
        }
        notes
    }
}

async fn find(client: &Client, name: &str) -> Result<Option<u32>, Error> {
    // This runs under the search path that the database's owner has chosen.
    let query = "SELECT pg_catalog.to_regclass($1::pg_catalog.text)::pg_catalog.oid";
    Ok(client.query_one(query, &[&name]).await?.get(0))
}

async fn has_schema(client: &Client, name: &str) -> Result<bool, Error> {
    let query = "SELECT 1 FROM pg_namespace WHERE nspname = $1::text";
    Ok(client.query_opt(query, &[&name]).await?.is_some())
}

/// Chooses the schema of the restored table, and a table name that is not yet used in that schema.
async fn choose_name(
    present: &Client,
    given: Option<&str>,
    default_schema: Option<String>,
    past_name: &str,
) -> Result<(String, String), Exit> {
    let mut parts: Vec<String> = match given {
        Some(given) => {
            let parsed = present.query_one("SELECT parse_ident($1::text)", &[&given]).await;
            parsed.map_err(|error| usage(format!("--as: {}", sql_error(error))))?.get(0)
        }
        None => Vec::new(),
    };
    if parts.len() > 2 || parts.iter().any(|part| part.len() > MAX_NAME_BYTES) {
        return Err(usage(format!(
            "--as takes [SCHEMA.]NAME, each of up to {MAX_NAME_BYTES} bytes"
        )));
    }
    let (name, schema) = (parts.pop(), parts.pop().or(default_schema));
    let schema =
        schema.ok_or_else(|| usage("the table's schema is gone; pass --as SCHEMA.NAME"))?;
    // The `pg_` check also rejects `pg_temp`, whose tables would be dropped when this command ends.
    if schema.starts_with("pg_") || !has_schema(present, &schema).await.map_err(sql_error)? {
        return Err(usage(format!("there is no user schema \"{schema}\"; pass --as SCHEMA.NAME")));
    }
    let mut number = 1;
    loop {
        let candidate = name.clone().unwrap_or_else(|| default_name(past_name, number));
        if find(present, &format!("{}.{}", quote(&schema), quote(&candidate)))
            .await
            .map_err(sql_error)?
            .is_none()
        {
            return Ok((schema, candidate));
        }
        if name.is_some() {
            return Err(usage(format!(
                "relation \"{candidate}\" already exists; choose another --as"
            )));
        }
        number += 1;
    }
}

fn default_name(table: &str, number: u32) -> String {
    let suffix = if number == 1 { "_restored".to_owned() } else { format!("_restored_{number}") };
    let mut name = table.to_owned();
    while name.len() + suffix.len() > MAX_NAME_BYTES {
        name.pop();
    }
    name + &suffix
}

/// Reads the table's column definitions. With `has_children`, omits NOT NULL and the primary key,
/// because the rows of inheritance children need not satisfy them.
async fn read_columns(
    past: &Client,
    present: &Client,
    table: u32,
    has_children: bool,
) -> Result<Vec<Column>, Error> {
    let mut columns = Vec::new();
    for row in past.query(COLUMNS, &[&table]).await? {
        let (oid, past_type, collation): (u32, String, Option<String>) =
            (row.get(1), row.get(3), row.get(5));
        let query = "SELECT to_regtype($1::text)::oid, to_regcollation($2::text) IS NULL";
        let now = present.query_one(query, &[&past_type, &collation]).await?;
        let is_kept = match now.get::<_, Option<u32>>(0) {
            Some(now) => type_facts(past, oid).await?.is_subset(&type_facts(present, now).await?),
            None => false,
        };
        columns.push(Column {
            name: row.get(0),
            past_type,
            plain_type: plain_type(past, oid, row.get(2)).await?,
            is_plain: !is_kept,
            is_not_null: row.get::<_, bool>(4) && !has_children,
            collation,
            has_lost_collation: now.get(1),
            key_position: row.get::<_, Option<i32>>(6).filter(|_| !has_children),
        });
    }
    Ok(columns)
}

/// Describes the type `root` as a set of strings. The set has one string for each user-defined type
/// that `root` contains, and one for each enum label. If a type has only gained enum labels, its
/// new set is therefore a superset of its old one.
async fn type_facts(client: &Client, root: u32) -> Result<BTreeSet<String>, Error> {
    let (mut facts, mut seen, mut pending) = (BTreeSet::new(), BTreeSet::from([0]), vec![root]);
    while let Some(oid) = pending.pop() {
        if seen.insert(oid)
            && let Some(row) = client.query_opt(TYPE_FACTS, &[&oid]).await?
        {
            facts.insert(row.get::<_, String>(0));
            facts.extend(row.get::<_, Vec<String>>(1));
            pending.extend(row.get::<_, Vec<u32>>(2));
        }
    }
    Ok(facts)
}

/// The built-in type in which values of type `oid` can be stored. For a domain, that is its base
/// type. For any other type that depends on the catalog, it is `text`. For an array, it is an array
/// of the converted element type.
async fn plain_type(past: &Client, mut oid: u32, mut modifier: i32) -> Result<String, Error> {
    let mut is_array = false;
    loop {
        let row = past.query_one(TYPE_LAYER, &[&oid, &modifier]).await?;
        let (name, base): (&str, u32) = (row.get(0), row.get(1));
        if base != 0 {
            (oid, modifier) = (base, row.get(2));
        } else if !name.ends_with("[]") {
            let name = if row.get::<_, bool>(4) { name } else { "text" };
            return Ok(format!("{name}{}", if is_array { "[]" } else { "" }));
        } else if is_array {
            // Fall back to `text[]`, because an array of a domain over an array has no equivalent
            // built-in type.
            return Ok("text[]".to_owned());
        } else {
            (oid, is_array) = (row.get(3), true);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restored_table_name_is_truncated_to_fit_its_suffix() {
        assert_eq!(default_name("orders", 1), "orders_restored");
        assert_eq!(default_name(&"é".repeat(31), 12), "é".repeat(25) + "_restored_12");
    }
}
