//! Speeds up `= ANY (array)` and `<> ALL (array)` with a hash set of the array's elements. This
//! applies if many rows use the same array, such as a constant or a parameter.

use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use functions::static_tables::StaticTable;
use functions::{OperatorDef, tables};
use types::{Array, Datum, Oid, oid};

use super::{HASHED_LIST_LENGTH, InSet};
use crate::keys::{FastMap, normalize};

/// The number of linear searches of an array after which it is hashed. That many searches cost
/// about as much as building the hash set.
pub const SEARCHES_BEFORE_HASHING: usize = 4;

/// The number of expressions of a statement whose hash sets can be read without a lock.
const PUBLISHED_MAX: usize = 8;

/// A comparison function that a hash set can stand for.
#[derive(Clone, Copy)]
struct Membership {
    /// Whether this is a `<>`, for `ALL`, and not an `=`, for `ANY`.
    is_negated: bool,
    /// The type by which values are [normalized](normalize).
    type_oid: Oid,
}

/// The functions of the built-in `=` and `<>` that agree with the equality of `HashKey`.
static MEMBERSHIPS: StaticTable<FastMap<Oid, Membership>> = StaticTable::new(|| {
    let mut found = FastMap::default();
    let agrees = |equal: &&&OperatorDef| equal.hashes || equal.merges && equal.left == equal.right;
    for equal in tables::operators_named("=").iter().filter(agrees) {
        found.insert(equal.function, Membership { is_negated: false, type_oid: equal.left });
        let negator = tables::operators_named("<>").iter().find(|one| one.oid == equal.negator);
        let negated = Membership { is_negated: true, type_oid: equal.left };
        found.extend(negator.map(|negator| (negator.function, negated)));
    }
    found
});

struct Searched {
    type_oid: Oid,
    /// Keeps the array alive, so that its address cannot be reused by another array.
    array: Arc<Array>,
    searches: usize,
    set: Option<Arc<InSet>>,
}

/// The first array that an expression has hashed.
struct Published {
    expression: usize,
    type_oid: Oid,
    array: Arc<Array>,
    set: Arc<InSet>,
}

/// Caches a hash set of array elements for each `ANY` or `ALL` expression, which is identified by
/// its address.
#[derive(Default)]
pub struct ArraySets {
    /// The sets that threads read without a lock. The slots are filled in order, under the lock of
    /// `latest`, and never change afterwards.
    published: [OnceLock<Published>; PUBLISHED_MAX],
    /// The array that each expression searched last, and its hash set once that has been built.
    latest: Mutex<FastMap<usize, Searched>>,
}

impl ArraySets {
    /// Evaluates `value op ANY (array)` or `ALL (array)` by a lookup in a hash set of the array's
    /// elements. `function` implements `op`. Returns `None` if the caller must search the array
    /// itself.
    pub fn search(
        &self,
        expression: usize,
        value: &Datum,
        (function, all): (Oid, bool),
        array: &Arc<Array>,
    ) -> Option<Datum> {
        if array.elements.len() < HASHED_LIST_LENGTH.get() {
            return None;
        }
        let type_oid = MEMBERSHIPS.get(&function).filter(|one| one.is_negated == all)?.type_oid;
        if value.is_null() {
            return Some(Datum::Null);
        }
        let trimmed = (type_oid == oid::BPCHAR).then(|| normalize(value.clone(), type_oid));
        let value = trimmed.as_ref().unwrap_or(value);
        let is_same =
            |known: &&Published| known.type_oid == type_oid && Arc::ptr_eq(&known.array, array);
        let found = match self.published().find(is_same) {
            Some(known) => known.set.find(value),
            None => self.set_of(expression, type_oid, array)?.find(value),
        };
        Some(found.map_or(Datum::Null, |found| Datum::Bool(found != all)))
    }

    fn published(&self) -> impl Iterator<Item = &Published> {
        self.published.iter().map_while(OnceLock::get)
    }

    /// Makes `set` readable without a lock, unless the expression already has a slot or none is
    /// free. The caller holds the lock of `latest`.
    fn publish(&self, expression: usize, type_oid: Oid, array: &Arc<Array>, set: &Arc<InSet>) {
        if self.published().all(|known| known.expression != expression)
            && let Some(slot) = self.published.get(self.published().count())
        {
            slot.get_or_init(|| Published {
                expression,
                type_oid,
                array: Arc::clone(array),
                set: Arc::clone(set),
            });
        }
    }

    fn set_of(&self, expression: usize, type_oid: Oid, array: &Arc<Array>) -> Option<Arc<InSet>> {
        let new = || Searched { type_oid, array: Arc::clone(array), searches: 0, set: None };
        let mut known = self.latest.lock().unwrap_or_else(PoisonError::into_inner);
        let searched = known.entry(expression).or_insert_with(new);
        if searched.type_oid != type_oid || !Arc::ptr_eq(&searched.array, array) {
            *searched = new();
        }
        searched.searches += 1;
        if searched.set.is_none() && searched.searches > SEARCHES_BEFORE_HASHING {
            let mut set = InSet::default();
            let elements = array.elements.iter();
            elements.for_each(|element| set.insert(normalize(element.clone(), type_oid)));
            self.publish(expression, type_oid, array, searched.set.insert(Arc::new(set)));
        }
        searched.set.clone()
    }
}
