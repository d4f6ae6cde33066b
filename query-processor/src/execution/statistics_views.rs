//! Filters `pg_stat_statements` and `sys.transactions` by the reader's privileges.

use catalog::privileges::reads_all_statistics;
use types::{Datum, Row};

use crate::execution::environment::StatementEnvironment;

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

/// Limits the rows of `sys.transactions` to those of the reader's database, unless the reader may read
/// all statistics.
pub fn visible_transactions(environment: &StatementEnvironment, mut rows: Vec<Row>) -> Vec<Row> {
    let catalog = &environment.catalog;
    let sees_all = reads_all_statistics(catalog, environment.role.oid());
    rows.retain_mut(|row| {
        matches!(row.pop(), Some(Datum::Oid(database)) if sees_all || database == catalog.database)
    });
    rows
}
