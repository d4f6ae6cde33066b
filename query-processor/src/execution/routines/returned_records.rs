//! The field names of the rows that functions have returned as plain `record`.
//!
//! A value does not carry its field names, and a plan cannot know those of such a result. So the
//! session remembers them for the latest rows, and recognizes a row by its address.

use std::collections::{BTreeSet, VecDeque};
use std::hash::{DefaultHasher, Hasher};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use types::{Datum, Oid, SqlType, oid};

/// The number of rows whose names are kept.
const ROWS_MAX: usize = 4_096;

type Fields = [(Oid, Datum)];

#[derive(Default)]
pub struct ReturnedRecords(Mutex<State>);

#[derive(Default)]
struct State {
    /// Oldest first. The weak reference keeps a row's address from being reused.
    rows: VecDeque<(Weak<Fields>, SqlType)>,
    /// The [`signature`] of each named row, also after its eviction, up to `ROWS_MAX` of them.
    signatures: BTreeSet<u64>,
}

/// A hash of the types of a row's fields, which a copy of the row has too.
fn signature(row: &Fields) -> u64 {
    let mut hasher = DefaultHasher::new();
    for (type_oid, _) in row {
        hasher.write_u32(*type_oid);
    }
    hasher.finish()
}

impl ReturnedRecords {
    /// `is_named` is false if the fields of `ty` have the default names `f1`, `f2` and so on.
    pub fn add(&self, row: &Arc<Fields>, ty: SqlType, is_named: bool) {
        let state = &mut *self.0.lock();
        while state.rows.pop_back_if(|(known, _)| known.strong_count() == 0).is_some() {}
        if state.rows.len() == ROWS_MAX {
            state.rows.pop_front();
        }
        state.rows.push_back((Arc::downgrade(row), ty));
        if is_named && state.signatures.len() < ROWS_MAX {
            state.signatures.insert(signature(row));
        }
    }

    /// Notes that the rows in `value` may have had field names in another query processor. With
    /// `has_names`, that concerns only nested rows.
    pub fn add_unknown(&self, value: &Datum, has_names: bool) {
        if let Datum::Array(array) = value {
            array.elements.iter().for_each(|element| self.add_unknown(element, has_names));
        } else if let Datum::Record(row) = value {
            for (ty, field) in row.iter() {
                self.add_unknown(field, !matches!(*ty, oid::RECORD | oid::RECORD_ARRAY));
            }
            let signatures = &mut self.0.lock().signatures;
            if !has_names && signatures.len() < ROWS_MAX {
                signatures.insert(signature(row));
            }
        }
    }

    pub fn type_of(&self, row: &Fields) -> Option<SqlType> {
        let state = self.0.lock();
        let found = state.rows.iter().rfind(|(known, _)| std::ptr::eq(known.as_ptr(), row));
        found.map(|(_, ty)| *ty)
    }

    /// Whether a row that [`ReturnedRecords::type_of`] does not find may have had field names.
    pub fn may_have_had_names(&self, row: &Fields) -> bool {
        let state = self.0.lock();
        state.signatures.len() == ROWS_MAX || state.signatures.contains(&signature(row))
    }

    pub fn has_named_rows(&self) -> bool {
        !self.0.lock().signatures.is_empty()
    }

    /// Forgets all rows. Neither they nor copies of them may be in use any more.
    pub fn clear(&self) {
        *self.0.lock() = State::default();
    }
}
