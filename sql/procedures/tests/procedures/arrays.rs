//! Assignment to array elements, and the slices of FOREACH.

use std::sync::Arc;

use procedures::{append, set_element, split_slices};
use types::{Array, ArrayDimension, Datum, SqlResult, oid};

fn numbers(array: &Datum) -> (i32, Vec<Option<i32>>) {
    let Datum::Array(array) = array else { panic!("not an array") };
    let value = |datum: &Datum| match datum {
        Datum::Int4(value) => Some(*value),
        _ => None,
    };
    (array.dimensions[0].lower, array.elements.iter().map(value).collect())
}

fn set(array: &mut Datum, subscripts: &[i32], value: i32) -> SqlResult<()> {
    set_element(array, oid::INT4, subscripts, Datum::Int4(value))
}

#[test]
fn plpgsql_element_assignment_grows_an_array_at_both_ends() {
    let mut array = Datum::Null;
    set(&mut array, &[3], 30).expect("a new array");
    let first = array.clone();
    set(&mut array, &[5], 50).expect("grown");
    assert_eq!(numbers(&array), (3, vec![Some(30), None, Some(50)]));
    set(&mut array, &[1], 10).expect("grown");
    assert_eq!(set(&mut array, &[i32::MAX], 0).expect_err("too large").sqlstate(), "54000");
    assert_eq!(numbers(&array), (1, vec![Some(10), None, Some(30), None, Some(50)]));
    assert_eq!(numbers(&first), (3, vec![Some(30)]));
}

#[test]
fn plpgsql_element_assignment_checks_multidimensional_bounds() {
    let dimensions = vec![ArrayDimension { length: 2, lower: 1 }; 2];
    let elements = (1..=4).map(Datum::Int4).collect();
    let mut square = Datum::Array(Arc::new(Array { element: oid::INT4, dimensions, elements }));
    set(&mut square, &[2, 1], 9).expect("set");
    for wrong in [&[3, 1][..], &[1], &[0, 1]] {
        assert_eq!(set(&mut square, wrong, 0).expect_err("out of range").sqlstate(), "2202E");
    }
    assert_eq!(numbers(&square).1, [Some(1), Some(2), Some(9), Some(4)]);
}

#[test]
fn plpgsql_array_appends_rarely_reallocate() {
    let (mut target, mut address, mut moves) = (Datum::Null, 0, 0);
    for subscript in (1..4_000).step_by(2) {
        set(&mut target, &[subscript], 0).expect("grown");
        let Datum::Array(array) = &mut target else { panic!("not an array") };
        append(array, Datum::Null).expect("grown");
        let now = array.elements.as_ptr().addr();
        moves += usize::from(std::mem::replace(&mut address, now) != now);
    }
    assert!(numbers(&target).1.len() == 4_000 && moves <= 13, "{moves}");
}

#[test]
fn plpgsql_foreach_slice_splits_an_array_into_subarrays() {
    let dimensions = [2, 3].map(|length| ArrayDimension { length, lower: 1 }).to_vec();
    let elements = (1..=6).map(Datum::Int4).collect();
    let array = Array { element: oid::INT4, dimensions, elements };
    let shape = |slice| {
        let shape = |datum: &Datum| match datum {
            Datum::Array(array) => (array.dimensions.len(), array.elements.len()),
            _ => (0, 1),
        };
        split_slices(&array, slice, oid::INT4).iter().map(shape).collect::<Vec<_>>()
    };
    assert_eq!(shape(1), [(1, 3), (1, 3)]);
    assert_eq!(shape(2), [(2, 6)]);
}
