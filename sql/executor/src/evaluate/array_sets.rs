//! Speeds up `= ANY (array)` and `<> ALL (array)` with a hash set of the array's elements. This
//! applies if many rows use the same array, such as a constant or a parameter.

use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use types::{Array, Datum, Oid};

use super::{HASHED_LIST_LENGTH, InSet};
use crate::keys::FastMap;

/// The number of linear searches of an array after which it is hashed. That many searches cost
/// about as much as building the hash set.
const SEARCHES_BEFORE_HASHING: usize = 4;

/// The number of expressions of a statement whose hash sets can be read without a lock.
const PUBLISHED_MAX: usize = 8;

/// The OIDs of the `=` and `<>` functions, in pairs, for which `ANY` and `ALL` can use a hash set.
/// These functions agree with the equality of `HashKey` without any normalization of the values.
const COMPARISONS: [(Oid, Oid); 16] = [
    (63, 145),    // int2
    (65, 144),    // int4
    (467, 468),   // int8
    (158, 164),   // int2, int4
    (159, 165),   // int4, int2
    (852, 853),   // int4, int8
    (474, 475),   // int8, int4
    (1850, 1851), // int2, int8
    (1856, 1857), // int8, int2
    (1718, 1719), // numeric
    (67, 157),    // text
    (1948, 1953), // bytea
    (2956, 2959), // uuid
    (1086, 1091), // date
    (2052, 2053), // timestamp
    (1152, 1153), // timestamptz
];

struct Searched {
    /// Keeps the array alive, so that its address cannot be reused by another array.
    array: Arc<Array>,
    searches: usize,
    set: Option<Arc<InSet>>,
}

/// The first array that an expression has hashed.
struct Published {
    expression: usize,
    array: Arc<Array>,
    set: Arc<InSet>,
}

/// Caches a hash set of array elements for each `ANY` or `ALL` expression, which is identified by
/// its address.
#[derive(Default)]
pub(crate) struct ArraySets {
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
    pub(super) fn search(
        &self,
        expression: usize,
        value: &Datum,
        (function, all): (Oid, bool),
        array: &Arc<Array>,
    ) -> Option<Datum> {
        let is_membership =
            |(equal, unequal): &(Oid, Oid)| function == if all { *unequal } else { *equal };
        if array.elements.len() < HASHED_LIST_LENGTH.get() || !COMPARISONS.iter().any(is_membership)
        {
            return None;
        }
        if value.is_null() {
            return Some(Datum::Null);
        }
        let found = match self.published().find(|known| Arc::ptr_eq(&known.array, array)) {
            Some(known) => known.set.find(value),
            None => self.set_of(expression, array)?.find(value),
        };
        Some(found.map_or(Datum::Null, |found| Datum::Bool(found != all)))
    }

    fn published(&self) -> impl Iterator<Item = &Published> {
        self.published.iter().map_while(OnceLock::get)
    }

    /// Makes `set` readable without a lock, unless the expression already has a slot or none is
    /// free. The caller holds the lock of `latest`.
    fn publish(&self, expression: usize, array: &Arc<Array>, set: &Arc<InSet>) {
        if self.published().all(|known| known.expression != expression)
            && let Some(slot) = self.published.get(self.published().count())
        {
            slot.get_or_init(|| Published {
                expression,
                array: Arc::clone(array),
                set: Arc::clone(set),
            });
        }
    }

    fn set_of(&self, expression: usize, array: &Arc<Array>) -> Option<Arc<InSet>> {
        let new = || Searched { array: Arc::clone(array), searches: 0, set: None };
        let mut known = self.latest.lock().unwrap_or_else(PoisonError::into_inner);
        let searched = known.entry(expression).or_insert_with(new);
        if !Arc::ptr_eq(&searched.array, array) {
            *searched = new();
        }
        searched.searches += 1;
        if searched.set.is_none() && searched.searches > SEARCHES_BEFORE_HASHING {
            let mut set = InSet::default();
            array.elements.iter().for_each(|element| set.insert(element.clone()));
            self.publish(expression, array, searched.set.insert(Arc::new(set)));
        }
        searched.set.clone()
    }
}

#[cfg(test)]
mod tests {
    use types::oid;

    use super::*;

    #[test]
    fn hashed_array_comparison_table_lists_matching_eq_and_ne_functions() {
        let function = |oid| functions::tables::function(oid).expect("built in");
        for (equal, unequal) in COMPARISONS {
            let (equal, unequal) = (function(equal), function(unequal));
            assert_eq!(equal.name.strip_suffix("eq"), unequal.name.strip_suffix("ne"));
            assert!(equal.name.ends_with("eq") && equal.arguments == unequal.arguments);
        }
    }

    #[test]
    fn hashed_array_is_searched_without_the_lock() {
        let sets = ArraySets::default();
        let array = Arc::new(Array::from_elements(oid::INT4, (0..20).map(Datum::Int4).collect()));
        let search = || sets.search(0, &Datum::Int4(7), (65, false), &array);
        for _ in 0..=SEARCHES_BEFORE_HASHING {
            search();
        }
        sets.latest.lock().expect("not poisoned").clear();
        assert!(matches!(search(), Some(Datum::Bool(true))));
        assert!(sets.latest.lock().expect("not poisoned").is_empty());
    }

    #[test]
    fn hashed_any_and_all_comparisons_follow_sql_null_semantics() {
        let sets = ArraySets::default();
        for (last, absent) in [(Datum::Int8(-1), Some(false)), (Datum::Null, None)] {
            let elements = (0..20).map(Datum::Int8).chain([last]).collect();
            let array = Arc::new(Array::from_elements(oid::INT8, elements));
            let search = |value, test| {
                let found = sets.search(0, &value, test, &array)?;
                Some(if let Datum::Bool(found) = found { Some(found) } else { None })
            };
            let (any, all) = ((852, false), (853, true));
            for _ in 0..SEARCHES_BEFORE_HASHING {
                assert_eq!(search(Datum::Int4(7), any), None);
            }
            assert_eq!(search(Datum::Int4(7), any), Some(Some(true)));
            assert_eq!(search(Datum::Int4(7), all), Some(Some(false)));
            assert_eq!(search(Datum::Int4(70), any), Some(absent));
            assert_eq!(search(Datum::Int4(70), all), Some(absent.map(|found| !found)));
            assert_eq!(search(Datum::Null, any), Some(None));
            assert_eq!(search(Datum::Int4(7), (852, true)), None);
        }
    }
}
