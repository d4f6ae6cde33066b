//! Each fast path gives the same results as the built-in functions that it replaces.

use executor::evaluate::direct::{local_test_of, order};
use executor::evaluate::integers::{apply, operation_of};
use executor::integer_columns::{IntegerKind, integer_of};
use executor::operators::integer_aggregate::{Function, Total};
use executor::operators::integer_filter::{FUNCTIONS, test_of};
use functions::context::NoSession;
use functions::{EvalContext, FunctionBody};
use types::numeric::Numeric;
use types::{Datum, Oid, oid};

/// The fast path returns the same result as the function's body, for every OID in [`local_test_of`].
#[test]
fn comparison_fast_path_matches_builtin_functions() {
    let session = NoSession::default();
    let numeric =
        |value: i64| Datum::Numeric(types::numeric::Numeric::from_parts(i128::from(value), 0));
    let values = |ty: Oid| match ty {
        types::oid::INT4 => [Datum::Int4(1), Datum::Int4(2)],
        types::oid::INT8 => [Datum::Int8(1), Datum::Int8(2)],
        types::oid::DATE => [Datum::Date(1), Datum::Date(2)],
        types::oid::TIMESTAMP => [1, 2].map(Datum::Timestamp),
        types::oid::TIMESTAMPTZ => [1, 2].map(Datum::TimestampTz),
        types::oid::BOOL => [Datum::Bool(false), Datum::Bool(true)],
        types::oid::UUID => [1, 2]
            .map(|byte| types::io::receive(types::oid::UUID, &[byte; 16], -1).expect("a UUID")),
        types::oid::TEXT => [Datum::text("a".to_owned()), Datum::text("b".to_owned())],
        _ => [numeric(1), numeric(2)],
    };
    let mut checked = 0;
    for function in functions::tables::all_functions() {
        let Some(test) = local_test_of(function.oid) else {
            continue;
        };
        let FunctionBody::Scalar(body) = function.body else {
            panic!("{} is no plain function", function.name);
        };
        let context: &dyn EvalContext = &session;
        for left in &values(function.arguments[0]) {
            for right in &values(function.arguments[1]) {
                let direct = order(left, right).map(|order| Datum::Bool(test.accepts(order)));
                let called = body(context, &[left.clone(), right.clone()]).expect("compares");
                assert!(
                    matches!((direct, called), (Some(Datum::Bool(a)), Datum::Bool(b)) if a == b),
                    "{}",
                    function.name
                );
            }
        }
        checked += 1;
    }
    assert_eq!(checked, 46);
}

#[test]
fn integer_arithmetic_fast_path_matches_builtin_functions() {
    let (narrow, wide) = (i64::from(i32::MAX), i64::MAX);
    let numbers = [0, 1, -1, 7, -8, narrow, -narrow - 1, narrow + 1, wide, -wide - 1];
    let datum = |type_oid, number: i64| match type_oid {
        oid::INT4 => i32::try_from(number).ok().map(Datum::Int4),
        _ => Some(Datum::Int8(number)),
    };
    let mut compared = 0;
    for number in 0..2_000 {
        let Some((operation, is_wide)) = operation_of(number) else { continue };
        let function =
            functions::tables::all_functions().find(|one| one.oid == number).expect("built in");
        for (left, right) in numbers.iter().flat_map(|left| numbers.map(|right| (*left, right))) {
            let types = &function.arguments;
            let Some(arguments) = datum(types[0], left).zip(datum(types[1], right)) else {
                continue;
            };
            let Some(value) = apply(operation, is_wide, left, right) else { continue };
            let (arguments, result) =
                (<[Datum; 2]>::from(arguments), if is_wide { oid::INT8 } else { oid::INT4 });
            let expected =
                functions::invoke(function, &arguments, types, result, &NoSession::default());
            assert_eq!(
                format!("{:?}", expected.ok()),
                format!("{:?}", datum(result, value)),
                "{} {left} {right}",
                function.name
            );
            compared += 1;
        }
    }
    assert!(compared > 900, "{compared}");
}

#[test]
fn integer_comparison_table_matches_builtin_functions() {
    let mut checked = 0;
    for function in functions::tables::all_functions() {
        let Some(test) = test_of(function.oid) else { continue };
        let types = &function.arguments;
        let datum = |side: usize, number: i64| {
            IntegerKind::of_type(types[side]).expect("an integer type").datum(Some(number))
        };
        for (left, right) in [(-1, 2), (2, 2), (2, -1)] {
            let arguments = [datum(0, left), datum(1, right)];
            let session = NoSession::default();
            let result = functions::invoke(function, &arguments, types, oid::BOOL, &session);
            let expected = test.accepts(left.cmp(&right));
            let is_same = matches!(result, Ok(Datum::Bool(found)) if found == expected);
            assert!(is_same, "{}", function.name);
        }
        checked += 1;
    }
    assert_eq!(checked, FUNCTIONS.as_flattened().len());
}

#[test]
fn integer_aggregate_states_match_builtin_accumulators() {
    let inputs: [&[i64]; 4] = [&[], &[3, -9, 4], &[i64::MAX; 3], &[i64::MIN, i64::MIN, -1]];
    let mut checked = 0;
    for builtin in functions::tables::all_functions() {
        let Some(function) = Function::of(builtin.oid) else { continue };
        let FunctionBody::Aggregate(definition) = builtin.body else {
            panic!("{} is no aggregate", builtin.name);
        };
        checked += 1;
        if *builtin.arguments == [types::oid::NUMERIC] {
            for texts in ["", "1.0 -2.25 1.00 -2.250", "Infinity 1e40 -Infinity", "NaN 1"] {
                let mut accumulator = builtin.accumulator(definition, &builtin.arguments);
                let mut total = Total::default();
                for text in texts.split_whitespace() {
                    let number = Numeric::parse(text).expect("a number");
                    function.add_number(&mut total, number.clone()).expect("in range");
                    let value = Datum::Numeric(number);
                    accumulator.add(&NoSession::default(), &[value]).expect("in range");
                }
                let (found, expected) = (Some(function.number_state(&total)), accumulator.state());
                assert_eq!(format!("{found:?}"), format!("{expected:?}"), "{}", builtin.oid);
            }
            continue;
        }
        let kind = builtin.arguments.first().copied().and_then(IntegerKind::of_type);
        let kind = kind.unwrap_or(IntegerKind::Int8);
        for numbers in inputs {
            let mut accumulator = builtin.accumulator(definition, &builtin.arguments);
            let mut total = Total::default();
            for &number in numbers {
                let value = kind.datum(Some(number));
                function.add(&mut total, integer_of(&value).expect("an integer"));
                accumulator.add(&NoSession::default(), &[value]).expect("cannot fail");
            }
            let (found, expected) = (Some(function.state(&total, kind)), accumulator.state());
            assert_eq!(format!("{found:?}"), format!("{expected:?}"), "{}", builtin.oid);
        }
    }
    assert_eq!(checked, 24);
}
