//! Filters `pg_stat_statements`, `sys.transactions` and `sys.conflicts` by the reader's privileges.

use catalog::privileges::{has_relation_privilege, reads_all_statistics};
use catalog::row_security;
use protocol::TableId;
use protocol::key::FIRST_USER_TABLE;
use types::{Datum, Row};

use crate::execution::environment::StatementEnvironment;
use crate::execution::expressions::describe_key;

/// Hides the query id and text of other roles' statements, unless the reader may read all
/// statistics.
pub fn visible_statements(environment: &StatementEnvironment, mut rows: Vec<Row>) -> Vec<Row> {
    let (catalog, role) = (&environment.catalog, environment.role.oid());
    let sees_all = catalog::privileges::reads_all_statistics(catalog, role);
    for row in rows.iter_mut().filter(|_| !sees_all) {
        if !matches!(row[0], Datum::Oid(user) if user == role) {
            (row[3], row[4]) = (Datum::Null, Datum::text("<insufficient privilege>"));
        }
    }
    rows
}

/// Limits the rows of `sys.transactions` and `sys.conflicts` to those of the reader's database,
/// unless the reader may read all statistics. Also converts the keys of conflicts to readable text.
pub fn visible_history(
    environment: &StatementEnvironment,
    relation: &str,
    mut rows: Vec<Row>,
) -> Vec<Row> {
    if matches!(relation, "transactions" | "conflicts") {
        let catalog = &environment.catalog;
        let sees_all = reads_all_statistics(catalog, environment.role.oid());
        rows.retain_mut(|row| {
            matches!(row.pop(), Some(Datum::Oid(database)) if sees_all || database == catalog.database)
        });
    }
    if relation != "conflicts" {
        return rows;
    }
    let show = |row: Row| {
        let [at, process_id, loser, winner, kind, table, key] = <[Datum; 7]>::try_from(row).ok()?;
        let (name, key) = table_and_key(environment, &table, &key);
        Some(vec![at, name, key, loser, winner, kind, process_id])
    };
    rows.into_iter().filter_map(show).collect()
}

/// The table name and the key, as text, for a row of `sys.conflicts`. Every system table is shown
/// as `pg_catalog`. The key is NULL unless the current role may read the table.
fn table_and_key(environment: &StatementEnvironment, table: &Datum, key: &Datum) -> (Datum, Datum) {
    let nothing = (Datum::Null, Datum::Null);
    let (Datum::Oid(table), Datum::Bytea(key)) = (table, key) else { return nothing };
    if *table < FIRST_USER_TABLE {
        return (Datum::text("pg_catalog"), Datum::Null);
    }
    let (catalog, role) = (&*environment.catalog, environment.role.oid());
    let known = catalog.relation_of_table(TableId(*table)).or_else(|| catalog.relation(*table));
    let Some(relation) = known else { return nothing };
    let schema = catalog.schema(relation.schema).map_or("", |schema| schema.name.as_str());
    let name = Datum::text(catalog::qualified(schema, &relation.name));
    let may_read = has_relation_privilege(catalog, role, relation, 'r', false)
        && row_security::enforced(catalog, relation, role).is_none();
    let text = may_read.then(|| describe_key(catalog, relation, key, &environment.formats));
    (name, text.flatten().map_or(Datum::Null, Datum::text))
}
