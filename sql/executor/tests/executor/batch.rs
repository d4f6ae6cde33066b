//! Building, filtering and reading batches of rows.

use std::assert_matches;

use executor::Batch;
use executor::context::internal;
use types::{Datum, Row, SqlResult};

fn batch_of(rows: &[&[i32]]) -> Batch {
    rows.iter().map(|row| row.iter().copied().map(Datum::Int4).collect::<Row>()).collect()
}

/// Returns the rows as numbers, with 0 for NULL.
fn numbers(batch: &Batch) -> Vec<Vec<i32>> {
    let number = |value: &Datum| if let Datum::Int4(number) = value { *number } else { 0 };
    batch.iter().map(|row| row.iter().map(number).collect()).collect()
}

#[test]
fn batch_retain_keeps_row_order_and_its_buffer() {
    let mut batch = batch_of(&[&[1, 2], &[3, 4], &[5, 6], &[7, 8]]);
    let buffer = batch.iter().next().expect("has rows").as_ptr();
    batch.retain(|row| Ok(!matches!(row[0], Datum::Int4(3)))).expect("cannot fail");
    assert_eq!(numbers(&batch), [[1, 2], [5, 6], [7, 8]]);
    assert_eq!(batch.iter().next().expect("has rows").as_ptr(), buffer);
}

#[test]
fn batch_counts_rows_without_columns() {
    let mut batch = batch_of(&[&[], &[], &[]]);
    let mut is_kept = false;
    batch.retain(|_| Ok(std::mem::replace(&mut is_kept, true))).expect("cannot fail");
    assert_eq!((batch.len(), batch.iter().count()), (2, 2));
    assert_eq!(batch.into_iter().count(), 2);
    assert_eq!(batch_of(&[&[]]).into_iter().count(), 1);
}

#[test]
fn batch_pads_narrow_rows_with_nulls() {
    let batch = batch_of(&[&[1], &[2], &[3, 4, 5], &[6, 7]]);
    assert_eq!(numbers(&batch), [[1, 0, 0], [2, 0, 0], [3, 4, 5], [6, 7, 0]]);
}

#[test]
fn batch_drops_rejected_and_failed_rows() {
    let mut batch = batch_of(&[&[1]]);
    let fill = |values: &mut Vec<Datum>| -> SqlResult<()> {
        values.push(Datum::Int4(2));
        Ok(())
    };
    assert!(!batch.push_if(fill, |_| Ok(false)).expect("cannot fail"));
    assert!(batch.push_if(fill, |_| Err(internal("fails"))).is_err());
    batch.push_with(fill).expect("cannot fail");
    assert_eq!(numbers(&batch), [[1], [2]]);
}

#[test]
fn batch_reader_returns_each_row_once() {
    let mut reader = batch_of(&[&[1, 2], &[3, 4], &[5, 6], &[7, 8]]).into_iter();
    assert_eq!(reader.next().map(|row| row.len()), Some(2));
    assert_eq!(reader.unread().len(), 3);
    assert_eq!(numbers(&reader.next_batch(2).expect("has rows")), [[3, 4], [5, 6]]);
    assert_eq!(numbers(&reader.next_batch(9).expect("has rows")), [[7, 8]]);
    assert!(reader.next_batch(9).is_none() && reader.next().is_none());
}

#[test]
fn batch_reader_continues_after_a_row_that_was_read_in_place() {
    let mut reader = batch_of(&[&[1, 2], &[3, 4], &[5, 6], &[7, 8]]).into_iter();
    assert_matches!(reader.next_slice(), Some([Datum::Int4(1), _]));
    assert_matches!(reader.unread().next(), Some([Datum::Int4(3), _]));
    assert_matches!(reader.next().as_deref(), Some([Datum::Int4(3), _]));
    assert_matches!(reader.next_slice(), Some([Datum::Int4(5), _]));
    assert_eq!(numbers(&reader.next_batch(9).expect("has rows")), [[7, 8]]);
}
