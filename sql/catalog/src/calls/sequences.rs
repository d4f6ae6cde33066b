//! Functions on sequences, transaction ids, jobs and cumulative statistics.

use types::{Datum, Oid, SqlError, SqlResult, sqlstate};

use super::Arguments;
use crate::descriptor::RelationKind;
use crate::facts::text;
use crate::pg_catalog::activity::RelationUse;
use crate::privileges;
use crate::scope::Scope;

fn check_sequence(scope: &Scope<'_>, oid: Oid, wanted: &[char]) -> SqlResult<()> {
    let Some(relation) = scope.catalog.relation(oid) else {
        return Err(SqlError::new(
            sqlstate::UNDEFINED_TABLE,
            format!("relation with OID {oid} does not exist"),
        ));
    };
    if relation.kind != RelationKind::Sequence {
        return Err(SqlError::new(
            sqlstate::WRONG_OBJECT_TYPE,
            format!("\"{}\" is not a sequence", relation.name),
        ));
    }
    let role = scope.context.current_role();
    if wanted.iter().any(|privilege| {
        privileges::has_relation_privilege(scope.catalog, role, relation, *privilege, false)
    }) {
        return Ok(());
    }
    Err(SqlError::new(
        sqlstate::INSUFFICIENT_PRIVILEGE,
        format!("permission denied for sequence {}", relation.name),
    ))
}

pub(super) fn call(
    scope: &Scope<'_>,
    name: &str,
    arguments: &Arguments<'_>,
) -> Option<SqlResult<Datum>> {
    let context = scope.context;
    let int8 = |value: i64| Datum::Int8(value);
    Some(match name {
        // Only the generated default of an identity column calls `nextval` with a second argument.
        // That call needs no privilege on the sequence.
        "nextval" if arguments.boolean(1) => context.next_value(arguments.oid(0)).map(int8),
        "nextval" => check_sequence(scope, arguments.oid(0), &['w', 'U'])
            .and_then(|()| context.next_value(arguments.oid(0)))
            .map(int8),
        "currval" => check_sequence(scope, arguments.oid(0), &['r', 'U'])
            .and_then(|()| context.current_value(Some(arguments.oid(0))))
            .map(int8),
        "lastval" => context.current_value(None).map(int8),
        "setval" => {
            let value = arguments.integer(1);
            let is_called = arguments.len() < 3 || arguments.boolean(2);
            check_sequence(scope, arguments.oid(0), &['w'])
                .and_then(|()| context.set_value(arguments.oid(0), value, is_called))
                .map(|()| Datum::Int8(value))
        }
        "pg_sequence_last_value" => check_sequence(scope, arguments.oid(0), &['r', 'U'])
            .and_then(|()| context.sequence_state(arguments.oid(0)))
            .map(|(value, is_called)| if is_called { Datum::Int8(value) } else { Datum::Null }),
        "pg_get_sequence_data" => check_sequence(scope, arguments.oid(0), &['r'])
            .and_then(|()| context.sequence_state(arguments.oid(0)))
            .map(|(value, is_called)| {
                let fields = [Datum::Int8(value), Datum::Bool(is_called)];
                Datum::Record(
                    [types::oid::INT8, types::oid::BOOL].into_iter().zip(fields).collect(),
                )
            }),
        "pg_sequence_parameters" => Ok(parameters(scope, arguments.oid(0))),
        "txid_current_if_assigned" | "pg_current_xact_id_if_assigned"
            if !context.has_transaction_number() =>
        {
            Ok(Datum::Null)
        }
        "txid_current" | "txid_current_if_assigned" => context.transaction_number().map(int8),
        "pg_current_xact_id" | "pg_current_xact_id_if_assigned" => {
            context.transaction_number().map(|number| Datum::Unsigned(number.cast_unsigned()))
        }
        "txid_current_snapshot" | "pg_current_snapshot" => context.current_snapshot(),
        "txid_status" | "pg_xact_status" => {
            let number = match arguments.0.first() {
                Some(Datum::Unsigned(xid8)) => i64::try_from(*xid8).unwrap_or(i64::MAX),
                _ => arguments.integer(0),
            };
            context.status_by_number(number).map(|status| status.map_or(Datum::Null, text))
        }
        "transaction_id" | "sys.transaction_id" => context.transaction_id().map(Datum::Uuid),
        "transaction_status" | "sys.transaction_status" => match arguments.0.first() {
            Some(Datum::Uuid(transaction)) => {
                context.transaction_status(*transaction).map(|status| text(&status))
            }
            _ => Ok(Datum::Null),
        },
        "wait_for_job" | "sys.wait_for_job" => {
            let raises = arguments.len() == 1 || arguments.boolean(1);
            context.wait_for_job(arguments.integer(0), raises).map(Datum::Bool)
        }
        "current_row" | "sys.current_row" => {
            let found = context.current_row(arguments.text(0), arguments.oid(1));
            found.map(|key| key.map_or(Datum::Null, |key| Datum::Bytea(key.into())))
        }
        "pg_trigger_depth" => Ok(Datum::Int4(0)),
        "system_user" => Ok(Datum::Null),
        "pg_stat_clear_snapshot" | "pg_stat_force_next_flush" => Ok(text("")),
        "pg_stat_reset" => {
            context.reset_statistics(None);
            Ok(text(""))
        }
        "pg_stat_statements_reset" => {
            let number = arguments.integer(2);
            context.reset_statistics(Some((arguments.oid(0), arguments.oid(1), number)));
            Ok(text(""))
        }
        _ if name.starts_with("pg_stat_get_") => Ok(statistic(scope, name, arguments)),
        _ => return None,
    })
}

fn parameters(scope: &Scope<'_>, oid: Oid) -> Datum {
    use types::oid as of;
    let Some(sequence) = scope.catalog.relation(oid).and_then(|r| r.sequence.as_ref()) else {
        return Datum::Null;
    };
    Datum::Record(
        vec![
            (of::INT8, Datum::Int8(sequence.start)),
            (of::INT8, Datum::Int8(sequence.minimum)),
            (of::INT8, Datum::Int8(sequence.maximum)),
            (of::INT8, Datum::Int8(sequence.increment)),
            (of::BOOL, Datum::Bool(sequence.cycle)),
            (of::INT8, Datum::Int8(sequence.cache)),
            (of::OID, Datum::Oid(sequence.type_oid)),
        ]
        .into(),
    )
}

/// Implements the `pg_stat_get_*` functions. They return 0 for counters that Quorate does not keep.
fn statistic(scope: &Scope<'_>, name: &str, arguments: &Arguments<'_>) -> Datum {
    let analyzed = || scope.context.relation_statistics(arguments.oid(0));
    let used = || {
        let all = RelationUse::of_all(scope);
        all.get(&arguments.oid(0)).copied().unwrap_or_default()
    };
    match name {
        "pg_stat_get_numscans" => Datum::Int8(used().scans),
        "pg_stat_get_tuples_returned" | "pg_stat_get_tuples_fetched" => {
            Datum::Int8(used().rows_read)
        }
        "pg_stat_get_tuples_inserted" => Datum::Int8(used().inserted),
        "pg_stat_get_tuples_updated" => Datum::Int8(used().updated),
        "pg_stat_get_tuples_deleted" => Datum::Int8(used().deleted),
        "pg_stat_get_live_tuples" => {
            Datum::Int8(scope.context.estimated_rows(arguments.oid(0)).max(0.0) as i64)
        }
        "pg_stat_get_backend_pid" => Datum::Int4(arguments.integer(0) as i32),
        "pg_stat_get_last_analyze_time" => {
            analyzed().and_then(|found| found.last_analyze).map_or(Datum::Null, Datum::TimestampTz)
        }
        "pg_stat_get_last_autoanalyze_time" => analyzed()
            .and_then(|found| found.last_automatic)
            .map_or(Datum::Null, Datum::TimestampTz),
        // Quorate has no vacuum, buffer pool or statistics snapshot, so the remaining functions
        // return NULL for times and 0 for counts.
        _ if name.ends_with("_time") || name.ends_with("_timestamp") => Datum::Null,
        _ => Datum::Int8(0),
    }
}
