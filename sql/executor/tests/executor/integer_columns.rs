//! Reading integers directly from stored rows.

use encoding::RowView;
use executor::integer_columns::IntegerColumn;
use types::{Datum, Oid, oid, sqlstate};

fn stored(value: Datum, type_oid: Oid) -> Vec<u8> {
    let mut bytes = Vec::new();
    encoding::encode_row(&[value], &[type_oid], &mut bytes).expect("valid");
    bytes
}

#[test]
fn integer_column_reads_the_stored_value() {
    let cases = [
        (oid::INT2, Datum::Int2(i16::MIN)),
        (oid::INT4, Datum::Int4(-7)),
        (oid::INT4, Datum::Null),
        (oid::INT8, Datum::Int8(i64::MAX)),
        (oid::DATE, Datum::Date(i32::MIN)),
        (oid::TIMESTAMP, Datum::Timestamp(-1)),
        (oid::TIMESTAMPTZ, Datum::TimestampTz(i64::MIN)),
    ];
    for (type_oid, value) in cases {
        let bytes = stored(value.clone(), type_oid);
        let column = IntegerColumn::new(0, type_oid, &Datum::Null).expect("an integer type");
        let number = column.read(&RowView::new(&bytes).expect("valid")).expect("valid");
        assert_eq!(format!("{:?}", column.kind.datum(number)), format!("{value:?}"));
    }
}

#[test]
fn integer_column_reads_default_of_added_column_and_reports_corruption() {
    let bytes = stored(Datum::Int8(1), oid::INT8);
    let view = RowView::new(&bytes).expect("valid");
    let column = |position| IntegerColumn::new(position, oid::INT4, &Datum::Int4(5));
    assert_eq!(column(1).expect("an integer type").read(&view).expect("valid"), Some(5));
    let error = column(0).expect("an integer type").read(&view).expect_err("too long");
    assert_eq!(error.sqlstate(), sqlstate::DATA_CORRUPTED);
}
