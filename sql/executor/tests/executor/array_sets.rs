//! `= ANY` and `<> ALL` on arrays that are hashed after repeated searches.

use std::assert_matches;
use std::sync::Arc;

use executor::evaluate::array_sets::{ArraySets, SEARCHES_BEFORE_HASHING};
use types::{Array, Datum, oid};

#[test]
fn hashed_array_ignores_the_padding_of_char_values_only() {
    let sets = ArraySets::default();
    let elements = (0..20).map(|number| Datum::text(format!("{number} "))).collect();
    let array = Arc::new(Array::from_elements(oid::BPCHAR, elements));
    for (function, expected) in [(1048, true), (67, false)] {
        let search = || sets.search(0, &Datum::text("7  "), (function, false), &array);
        for _ in 0..SEARCHES_BEFORE_HASHING {
            search();
        }
        assert_matches!(search(), Some(Datum::Bool(found)) if found == expected);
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
    // The state behind the lock tracks one array per expression. If searches of the first array
    // used that state, the two arrays would evict each other and neither would be hashed.
    let other = Arc::new(Array::clone(&array));
    let search_other = || sets.search(0, &Datum::Int4(7), (65, false), &other);
    for _ in 0..SEARCHES_BEFORE_HASHING {
        assert!(search_other().is_none());
        assert_matches!(search(), Some(Datum::Bool(true)));
    }
    assert_matches!(search_other(), Some(Datum::Bool(true)));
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
