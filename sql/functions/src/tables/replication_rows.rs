//! Rows of `pg_proc`: replication slots, logical messages, log positions and lost commits.

use types::Oid;
use types::oid::*;

use crate::definition::FunctionBody::{Catalog, CatalogSet};
use crate::definition::{FunctionKind, FunctionRow};
use crate::effect::Effect;
use crate::tables::row::{LAX, STRICT, V, row};

const TEXT_CHANGES: &[(&str, Oid)] = &[("lsn", PG_LSN), ("xid", XID), ("data", TEXT)];
const BINARY_CHANGES: &[(&str, Oid)] = &[("lsn", PG_LSN), ("xid", XID), ("data", BYTEA)];

const fn changes(
    oid: Oid,
    name: &'static str,
    columns: &'static [(&'static str, Oid)],
    effect: Effect,
) -> FunctionRow {
    FunctionRow {
        argument_names: &["slot_name", "upto_lsn", "upto_nchanges", "options"],
        defaults: &["'{}'::text[]"],
        variadic: TEXT,
        columns,
        kind: FunctionKind::SetReturning,
        ..row(oid, name, &[NAME, PG_LSN, INT4, TEXT_ARRAY], RECORD, LAX, V(effect), CatalogSet)
    }
}

#[rustfmt::skip]
pub(super) static ROWS: &[FunctionRow] = &[
    row(2849, "pg_current_wal_lsn", &[], PG_LSN, STRICT, V(Effect::None), Catalog),
    row(2852, "pg_current_wal_insert_lsn", &[], PG_LSN, STRICT, V(Effect::None), Catalog),
    row(3330, "pg_current_wal_flush_lsn", &[], PG_LSN, STRICT, V(Effect::None), Catalog),
    row(3577, "pg_logical_emit_message", &[BOOL, TEXT, TEXT], PG_LSN, STRICT, V(Effect::FinalUnlessTransactional), Catalog),
    row(3578, "pg_logical_emit_message", &[BOOL, TEXT, BYTEA], PG_LSN, STRICT, V(Effect::FinalUnlessTransactional), Catalog),
    row(3780, "pg_drop_replication_slot", &[NAME], VOID, STRICT, V(Effect::Final), Catalog),
    changes(3782, "pg_logical_slot_get_changes", TEXT_CHANGES, Effect::Final),
    changes(3783, "pg_logical_slot_get_binary_changes", BINARY_CHANGES, Effect::Final),
    changes(3784, "pg_logical_slot_peek_changes", TEXT_CHANGES, Effect::Repeatable),
    changes(3785, "pg_logical_slot_peek_binary_changes", BINARY_CHANGES, Effect::Repeatable),
    FunctionRow { argument_names: &["slot_name", "plugin", "temporary", "twophase"], defaults: &["false", "false"], columns: &[("slot_name", NAME), ("lsn", PG_LSN)], ..row(3786, "pg_create_logical_replication_slot", &[NAME, NAME, BOOL, BOOL], RECORD, STRICT, V(Effect::Final), Catalog) },
    row(3820, "pg_last_wal_receive_lsn", &[], PG_LSN, STRICT, V(Effect::None), Catalog),
    row(3821, "pg_last_wal_replay_lsn", &[], PG_LSN, STRICT, V(Effect::None), Catalog),
    FunctionRow { argument_names: &["slot_name", "upto_lsn"], columns: &[("slot_name", NAME), ("end_lsn", PG_LSN)], ..row(3878, "pg_replication_slot_advance", &[NAME, PG_LSN], RECORD, STRICT, V(Effect::Final), Catalog) },
    row(9040, "replay_is_due", &[INT8, UUID], BOOL, STRICT, V(Effect::Repeatable), Catalog),
    row(9041, "replay_begin", &[INT8, UUID, TEXT], VOID, STRICT, V(Effect::Repeatable), Catalog),
    row(9042, "replay_table", &[REGCLASS, OID, TEXT, INT4_ARRAY], VOID, STRICT, V(Effect::Repeatable), Catalog),
    row(9043, "replay_not_deleted", &[REGCLASS], VOID, STRICT, V(Effect::Repeatable), Catalog),
    row(9044, "replay_not_deleted", &[REGCLASS, BYTEA_ARRAY], VOID, STRICT, V(Effect::Repeatable), Catalog),
    row(9045, "replay_finish", &[UUID_ARRAY, OID_ARRAY], VOID, STRICT, V(Effect::Repeatable), Catalog),
    row(9046, "replay_sequence", &[INT8, REGCLASS, INT8, BOOL], VOID, STRICT, V(Effect::Repeatable), Catalog),
    row(9047, "resolve_lost_commit", &[UUID, TEXT], VOID, STRICT, V(Effect::Repeatable), Catalog),
];
