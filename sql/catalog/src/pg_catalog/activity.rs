//! The views of sessions, settings, prepared statements, cursors, locks and cumulative statistics.

use std::collections::HashMap;

use types::network::Inet;
use types::{Datum, Oid, Row, SqlResult, oid};

use crate::descriptor::{Relation, RelationKind};
use crate::facts::text;
use crate::privileges::{has_privileges_of, reads_all_statistics};
use crate::scope::{Scope, array, is_system_schema, opt_text, text_array};
use crate::system::{AWAITS_THREAD, SessionActivity};

fn time(value: Option<i64>) -> Datum {
    value.map_or(Datum::Null, Datum::TimestampTz)
}

fn address(text: Option<&str>) -> Datum {
    let parsed = text.and_then(|text| Inet::parse(text, false).ok());
    parsed.map_or(Datum::Null, |address| Datum::Inet(address.into()))
}

/// The time of the last scan; 0 means never, and is shown as NULL.
fn scanned(at: i64) -> Datum {
    time(Some(at).filter(|at| *at > 0))
}

/// Whether the current role may see a session's query, state and client address.
fn may_inspect(scope: &Scope<'_>, session: &SessionActivity) -> bool {
    let role = scope.context.current_role();
    has_privileges_of(scope.catalog, role, session.user_oid)
        || reads_all_statistics(scope.catalog, role)
}

/// The sessions of the cluster. A condition on `pid` avoids the RPCs to other nodes.
fn sessions(scope: &Scope<'_>) -> SqlResult<Vec<SessionActivity>> {
    scope.context.cluster_sessions(match scope.equal("pid") {
        Some(Datum::Int4(process_id)) => Some(*process_id),
        _ => None,
    })
}

pub fn pg_stat_activity(scope: &Scope<'_>) -> SqlResult<Vec<Row>> {
    let row = |session: SessionActivity| {
        let database = scope.catalog.database_by_name(&session.database);
        let user = scope.catalog.role(session.user_oid);
        let waits = session.state != "active";
        let lock = session.awaited_lock.as_deref();
        let wait_type = lock.map(|event| if event == AWAITS_THREAD { "IPC" } else { "Lock" });
        let is_visible = may_inspect(scope, &session);
        let private = |value: Datum| if is_visible { value } else { Datum::Null };
        vec![
            database.map_or(Datum::Null, |database| Datum::Oid(database.oid)),
            text(&session.database),
            Datum::Int4(session.process_id),
            Datum::Null,
            Datum::Oid(session.user_oid),
            text(user.map_or(&session.user, |user| &user.name)),
            text(&session.application_name),
            private(address(session.client_address.as_deref())),
            Datum::Null,
            private(Datum::Int4(session.client_port)),
            private(Datum::TimestampTz(session.started_at)),
            private(time(session.transaction_started_at)),
            private(time(session.query_started_at)),
            private(Datum::TimestampTz(session.state_changed_at)),
            private(opt_text(waits.then_some("Client").or(wait_type))),
            private(opt_text(waits.then_some("ClientRead").or(lock))),
            private(text(&session.state)),
            Datum::Null,
            Datum::Null,
            Datum::Null,
            text(if is_visible { &session.query } else { "<insufficient privilege>" }),
            private(text("client backend")),
        ]
    };
    Ok(sessions(scope)?.into_iter().map(row).collect())
}

/// Advisory locks, table locks, and the row locks that a session waits for.
pub fn pg_locks(scope: &Scope<'_>) -> Vec<Row> {
    let locks = scope.context.advisory_locks();
    let row = |lock: crate::system::AdvisoryLock| {
        let kind = match lock.key.part {
            crate::system::TABLE_PART => "relation",
            crate::system::ROW_PART => "tuple",
            _ => "advisory",
        };
        let is_table = kind != "advisory";
        let only = |wanted: bool, value: Datum| if wanted { value } else { Datum::Null };
        vec![
            text(kind),
            Datum::Oid(lock.database),
            only(is_table, Datum::Oid(lock.key.class)),
            Datum::Null,
            Datum::Null,
            Datum::Null,
            Datum::Null,
            only(!is_table, Datum::Oid(lock.key.class)),
            only(!is_table, Datum::Oid(lock.key.object)),
            only(!is_table, Datum::Int2(lock.key.part)),
            text(&format!("{}/0", lock.process_id)),
            Datum::Int4(lock.process_id),
            text(lock.mode),
            Datum::Bool(lock.waiting_since.is_none()),
            Datum::Bool(false),
            time(lock.waiting_since),
        ]
    };
    locks.into_iter().map(row).collect()
}

pub fn pg_stat_ssl(scope: &Scope<'_>) -> SqlResult<Vec<Row>> {
    Ok(sessions(scope)?
        .into_iter()
        .filter(|session| may_inspect(scope, session))
        .map(|session| {
            let bits = match &session.tls_cipher {
                Some(cipher) if cipher.contains("128") => Datum::Int4(128),
                Some(_) => Datum::Int4(256),
                None => Datum::Null,
            };
            vec![
                Datum::Int4(session.process_id),
                Datum::Bool(session.uses_tls),
                opt_text(session.tls_version.as_deref()),
                opt_text(session.tls_cipher.as_deref()),
                bits,
                Datum::Null,
                Datum::Null,
                Datum::Null,
            ]
        })
        .collect())
}

pub fn pg_stat_gssapi(scope: &Scope<'_>) -> SqlResult<Vec<Row>> {
    let no = || Datum::Bool(false);
    Ok(sessions(scope)?
        .into_iter()
        .filter(|session| may_inspect(scope, session))
        .map(|session| vec![Datum::Int4(session.process_id), no(), Datum::Null, no(), no()])
        .collect())
}

/// The row of `pg_stat_bgwriter` or `pg_stat_archiver`. Quorate has neither process, so the
/// counters are zero and `stats_reset` is the node's start time.
pub fn background_process_statistics(scope: &Scope<'_>) -> Vec<Row> {
    let row = scope.relation.columns.iter().map(|column| match column.type_oid {
        oid::INT8 => Datum::Int8(0),
        oid::FLOAT8 => Datum::Float8(0.0),
        _ if column.name == "stats_reset" => {
            time(scope.context.server().map(|node| node.started_at))
        }
        _ => Datum::Null,
    });
    vec![row.collect()]
}

/// The rows of `pg_stat_database`. A database's session count covers all nodes. Its other counters
/// cover only this node.
pub fn pg_stat_database(scope: &Scope<'_>) -> SqlResult<Vec<Row>> {
    let counts = scope.context.system_rows("database_use").unwrap_or_default();
    let sessions = scope.context.cluster_sessions(None)?;
    Ok(scope
        .catalog
        .databases()
        .map(|database| {
            let count = sessions.iter().filter(|s| s.database == database.name).count();
            let mut row = vec![
                Datum::Oid(database.oid),
                text(&database.name),
                Datum::Int4(i32::try_from(count).unwrap_or(i32::MAX)),
            ];
            let own = counts
                .iter()
                .find(|counts| matches!(counts[0], Datum::Oid(oid) if oid == database.oid));
            row.extend(own.into_iter().flat_map(|counts| counts[1..].to_vec()));
            for column in scope.relation.columns.iter().skip(row.len()) {
                row.push(match column.type_oid {
                    oid::INT8 if !column.name.starts_with("checksum") => Datum::Int8(0),
                    oid::FLOAT8 => Datum::Float8(0.0),
                    _ => Datum::Null,
                });
            }
            row
        })
        .collect())
}

pub fn pg_settings(scope: &Scope<'_>) -> Vec<Row> {
    let wanted = scope.equal_text("name");
    scope
        .context
        .settings()
        .into_iter()
        .filter(|setting| wanted.is_none_or(|wanted| wanted == setting.name))
        .map(|setting| {
            vec![
                text(&setting.name),
                text(&setting.value),
                if setting.unit.is_empty() { Datum::Null } else { text(&setting.unit) },
                text(&setting.category),
                text(""),
                Datum::Null,
                text(&setting.context),
                text(&setting.kind),
                text(&setting.source),
                opt_text(setting.minimum.as_deref()),
                opt_text(setting.maximum.as_deref()),
                setting.values.as_ref().map_or(Datum::Null, |values| text_array(oid::TEXT, values)),
                opt_text(setting.boot_value.as_deref()),
                text(&setting.reset_value),
                Datum::Null,
                Datum::Null,
                Datum::Bool(false),
            ]
        })
        .collect()
}

pub fn pg_prepared_statements(scope: &Scope<'_>) -> Vec<Row> {
    scope
        .context
        .prepared_statements()
        .into_iter()
        .map(|prepared| {
            let types = prepared.parameter_types.iter().map(|t| Datum::Oid(*t)).collect();
            vec![
                text(&prepared.name),
                text(&prepared.statement),
                Datum::TimestampTz(prepared.prepared_at),
                array(oid::REGTYPE, types),
                prepared.result_types.map_or(Datum::Null, |types| {
                    array(oid::REGTYPE, types.into_iter().map(Datum::Oid).collect())
                }),
                Datum::Bool(prepared.from_sql),
                Datum::Int8(prepared.generic_plans),
                Datum::Int8(prepared.custom_plans),
            ]
        })
        .collect()
}

pub fn pg_cursors(scope: &Scope<'_>) -> Vec<Row> {
    scope
        .context
        .cursors()
        .into_iter()
        .map(|cursor| {
            vec![
                text(&cursor.name),
                text(&cursor.statement),
                Datum::Bool(cursor.is_holdable),
                Datum::Bool(cursor.is_binary),
                Datum::Bool(cursor.is_scrollable),
                Datum::TimestampTz(cursor.created_at),
            ]
        })
        .collect()
}

/// The relations that satisfy the query's conditions on `relid` and `relname`.
fn asked_relations<'a>(scope: &Scope<'a>) -> impl Iterator<Item = &'a Relation> {
    let (oid, name) = (scope.equal_oid("relid"), scope.equal_text("relname"));
    scope.catalog.relations().map(|relation| &**relation).filter(move |relation| {
        oid.is_none_or(|oid| oid == relation.oid) && name.is_none_or(|name| name == relation.name)
    })
}

/// The rows of `pg_stat_*_tables` and `pg_statio_*_tables`. Counters that Quorate does not keep are
/// 0.
pub fn table_statistics(scope: &Scope<'_>, users_only: bool) -> Vec<Row> {
    let used = RelationUse::of_all(scope);
    asked_relations(scope)
        .filter(|relation| {
            matches!(
                relation.kind,
                RelationKind::Table | RelationKind::MaterializedView | RelationKind::Virtual
            ) && !(users_only && is_system_schema(relation.schema))
        })
        .map(|relation| {
            let live = scope.context.estimated_rows(relation.oid).max(0.0);
            let analyzed = scope.context.relation_statistics(relation.oid).unwrap_or_default();
            let own = used.get(&relation.oid).copied().unwrap_or_default();
            let by_index = relation.indexes.iter().filter_map(|index| used.get(&index.oid));
            let by_index = by_index.fold(RelationUse::default(), |sum, one| RelationUse {
                scans: sum.scans + one.scans,
                rows_read: sum.rows_read + one.rows_read,
                last_scan: sum.last_scan.max(one.last_scan),
                ..sum
            });
            scope
                .relation
                .columns
                .iter()
                .map(|column| match column.name.as_str() {
                    "relid" => Datum::Oid(relation.oid),
                    "schemaname" => text(&scope.schema_name(relation.schema)),
                    "relname" => text(&relation.name),
                    "n_live_tup" => Datum::Int8(live as i64),
                    "n_mod_since_analyze" => {
                        Datum::Int8(scope.context.changed_rows(relation.table_id))
                    }
                    "seq_scan" => Datum::Int8(own.scans),
                    "seq_tup_read" => Datum::Int8(own.rows_read),
                    "last_seq_scan" => scanned(own.last_scan),
                    "idx_scan" => Datum::Int8(by_index.scans),
                    "idx_tup_fetch" => Datum::Int8(by_index.rows_read),
                    "last_idx_scan" => scanned(by_index.last_scan),
                    "n_tup_ins" => Datum::Int8(own.inserted),
                    "n_tup_upd" => Datum::Int8(own.updated),
                    "n_tup_del" => Datum::Int8(own.deleted),
                    "last_analyze" => time(analyzed.last_analyze),
                    "last_autoanalyze" => time(analyzed.last_automatic),
                    "analyze_count" => Datum::Int8(analyzed.analyze_count),
                    "autoanalyze_count" => Datum::Int8(analyzed.automatic_count),
                    _ if column.type_oid == oid::INT8 => Datum::Int8(0),
                    _ => Datum::Null,
                })
                .collect()
        })
        .collect()
}

/// The scan and write counters of a table or an index on this node.
#[derive(Clone, Copy, Default)]
pub struct RelationUse {
    pub scans: i64,
    pub rows_read: i64,
    pub inserted: i64,
    pub updated: i64,
    pub deleted: i64,
    /// The time of the last scan; 0 if the relation was never scanned.
    last_scan: i64,
}

impl RelationUse {
    /// The counters of all relations, by OID.
    pub fn of_all(scope: &Scope<'_>) -> HashMap<Oid, RelationUse> {
        let rows = scope.context.system_rows("relation_use").unwrap_or_default();
        let read = |row: Row| match row[..] {
            [
                Datum::Oid(relation),
                Datum::Int8(scans),
                Datum::Int8(rows_read),
                Datum::Int8(inserted),
                Datum::Int8(updated),
                Datum::Int8(deleted),
                Datum::TimestampTz(last_scan),
            ] => {
                let used = RelationUse { scans, rows_read, inserted, updated, deleted, last_scan };
                Some((relation, used))
            }
            _ => None,
        };
        rows.into_iter().filter_map(read).collect()
    }
}

/// `pg_stat_statements` and `pg_stat_statements_info`. Columns that the node does not measure are
/// zero.
pub fn statement_statistics(scope: &Scope<'_>) -> Vec<Row> {
    let mut rows = scope.context.system_rows(&scope.relation.name).unwrap_or_default();
    for row in &mut rows {
        for column in &scope.relation.columns[row.len()..] {
            row.push(match column.type_oid {
                oid::FLOAT8 => Datum::Float8(0.0),
                oid::NUMERIC => Datum::Numeric(types::numeric::Numeric::zero()),
                _ => Datum::Int8(0),
            });
        }
    }
    rows
}

/// The rows of `pg_stat_*_indexes` and `pg_statio_*_indexes`.
pub fn index_statistics(scope: &Scope<'_>) -> Vec<Row> {
    let mut rows = Vec::new();
    let used = RelationUse::of_all(scope);
    for relation in asked_relations(scope).filter(|one| !one.is_virtual() && !one.is_partitioned())
    {
        for index in &relation.indexes {
            let used = used.get(&index.oid).copied().unwrap_or_default();
            rows.push(
                scope
                    .relation
                    .columns
                    .iter()
                    .map(|column| match column.name.as_str() {
                        "relid" => Datum::Oid(relation.oid),
                        "indexrelid" => Datum::Oid(index.oid),
                        "schemaname" => text(&scope.schema_name(relation.schema)),
                        "relname" => text(&relation.name),
                        "indexrelname" => text(&index.name),
                        "idx_scan" => Datum::Int8(used.scans),
                        "idx_tup_read" | "idx_tup_fetch" => Datum::Int8(used.rows_read),
                        "last_idx_scan" => scanned(used.last_scan),
                        _ if column.type_oid == oid::INT8 => Datum::Int8(0),
                        _ => Datum::Null,
                    })
                    .collect(),
            );
        }
    }
    rows
}

/// Seconds between 1970-01-01 and 2000-01-01.
const EPOCH_SHIFT: i64 = 946_684_800;

fn zone_row(name: &str, now: jiff::Timestamp) -> Option<Row> {
    let zone = jiff::tz::TimeZone::get(name).ok()?;
    let info = zone.to_offset_info(now);
    let offset = types::datum::Interval {
        months: 0,
        days: 0,
        microseconds: i64::from(info.offset().seconds()) * 1_000_000,
    };
    Some(vec![
        text(name),
        text(info.abbreviation()),
        Datum::Interval(offset.into()),
        Datum::Bool(info.dst().is_dst()),
    ])
}

/// The zones of the time zone database, with their current offsets.
pub fn pg_timezone_names(scope: &Scope<'_>) -> Vec<Row> {
    let seconds = scope.context.statement_time() / 1_000_000 + EPOCH_SHIFT;
    let now = jiff::Timestamp::from_second(seconds).unwrap_or(jiff::Timestamp::UNIX_EPOCH);
    let wanted = scope.equal_text("name");
    jiff::tz::db()
        .available()
        .filter(|name| wanted.is_none_or(|wanted| wanted == name.as_str()))
        .filter_map(|name| zone_row(name.as_str(), now))
        .collect()
}
