//! Rows of `pg_proc`: functions on large objects. The query processor runs them.

use types::oid::*;

use crate::definition::FunctionBody::Catalog;
use crate::definition::FunctionRow;
use crate::effect::Effect;
use crate::tables::row::{STRICT, V, row};

#[rustfmt::skip]
pub(super) static ROWS: &[FunctionRow] = &[
    row(715, "lo_create", &[OID], OID, STRICT, V(Effect::Descriptor), Catalog),
    row(764, "lo_import", &[TEXT], OID, STRICT, V(Effect::Descriptor), Catalog),
    row(765, "lo_export", &[OID, TEXT], INT4, STRICT, V(Effect::Descriptor), Catalog),
    row(767, "lo_import", &[TEXT, OID], OID, STRICT, V(Effect::Descriptor), Catalog),
    row(952, "lo_open", &[OID, INT4], INT4, STRICT, V(Effect::Descriptor), Catalog),
    row(953, "lo_close", &[INT4], INT4, STRICT, V(Effect::Descriptor), Catalog),
    row(954, "loread", &[INT4, INT4], BYTEA, STRICT, V(Effect::Descriptor), Catalog),
    row(955, "lowrite", &[INT4, BYTEA], INT4, STRICT, V(Effect::Descriptor), Catalog),
    row(956, "lo_lseek", &[INT4, INT4, INT4], INT4, STRICT, V(Effect::Descriptor), Catalog),
    row(957, "lo_creat", &[INT4], OID, STRICT, V(Effect::Descriptor), Catalog),
    row(958, "lo_tell", &[INT4], INT4, STRICT, V(Effect::Descriptor), Catalog),
    row(964, "lo_unlink", &[OID], INT4, STRICT, V(Effect::Descriptor), Catalog),
    row(1004, "lo_truncate", &[INT4, INT4], INT4, STRICT, V(Effect::Descriptor), Catalog),
    row(3170, "lo_lseek64", &[INT4, INT8, INT4], INT8, STRICT, V(Effect::Descriptor), Catalog),
    row(3171, "lo_tell64", &[INT4], INT8, STRICT, V(Effect::Descriptor), Catalog),
    row(3172, "lo_truncate64", &[INT4, INT8], INT4, STRICT, V(Effect::Descriptor), Catalog),
    row(3457, "lo_from_bytea", &[OID, BYTEA], OID, STRICT, V(Effect::Descriptor), Catalog),
    row(3458, "lo_get", &[OID], BYTEA, STRICT, V(Effect::Descriptor), Catalog),
    row(3459, "lo_get", &[OID, INT8, INT4], BYTEA, STRICT, V(Effect::Descriptor), Catalog),
    row(3460, "lo_put", &[OID, INT8, BYTEA], VOID, STRICT, V(Effect::Descriptor), Catalog),
];
