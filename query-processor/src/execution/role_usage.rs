//! The rows of `sys.role_usage`.

use catalog::privileges::{has_privileges_of, reads_all_statistics};
use types::{Datum, Row};

use crate::execution::environment::StatementEnvironment;
use crate::settings::role_limits::{RoleLimits, stored_defaults};

/// One row for each role that can log in or has sessions on this node. The limits are those that a
/// new session would get in the reader's database.
pub fn rows(environment: &StatementEnvironment) -> Vec<Row> {
    let (catalog, reader) = (&*environment.catalog, environment.role.oid());
    let usage = environment.services.shared.monitor.role_usage(&environment.services);
    let sees_all = reads_all_statistics(catalog, reader);
    let database = catalog.own_database().map(|database| &**database);
    let roles = catalog.roles().filter(|role| role.login || usage.contains_key(&role.oid));
    let visible = roles.filter(|role| sees_all || has_privileges_of(catalog, reader, role.oid));
    let number = |number: usize| Datum::Int8(i64::try_from(number).unwrap_or(i64::MAX));
    let rows = visible.map(|role| {
        let used = usage.get(&role.oid).copied().unwrap_or_default();
        let used = [
            used.sessions,
            used.active_statements,
            used.queued_statements,
            used.blocked_statements,
            used.memory_bytes,
            used.advisory_locks,
        ];
        let limits = RoleLimits::of_defaults(&stored_defaults(database, Some(role)));
        let limits = [
            limits.active_statements,
            limits.memory_bytes,
            limits.advisory_locks,
            limits.statement_timeout_millis,
            limits.transaction_timeout_millis,
        ];
        let limits = limits.map(|limit| limit.map_or(Datum::Null, number));
        [Datum::text(role.name.as_str())]
            .into_iter()
            .chain(used.map(number))
            .chain(limits)
            .collect()
    });
    rows.collect()
}
