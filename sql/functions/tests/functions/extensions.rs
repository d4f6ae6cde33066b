//! The extension to which a built-in function or operator belongs.

use functions::extensions::{of_function, of_function_name, of_operator, of_type};
use functions::tables;

#[test]
fn functions_and_operators_belong_to_the_extension_that_defines_their_types() {
    for function in tables::all_functions() {
        let of_arguments = function.arguments.iter().find_map(|argument| of_type(*argument));
        let from_type = of_arguments.or(of_type(function.result));
        if from_type.is_some() {
            assert_eq!(of_function(function.oid), from_type, "{}", function.name);
        }
    }
    for operator in tables::all_operators() {
        let from_type = of_type(operator.left).or(of_type(operator.right));
        if from_type.is_some() {
            assert_eq!(of_operator(operator.oid), from_type, "{}", operator.name);
        }
    }
    assert_eq!(of_function_name("uuid_generate_v4"), Some("uuid-ossp"));
    assert_eq!(of_function_name("gen_salt"), Some("pgcrypto"));
    assert_eq!(of_function_name("similarity"), Some("pg_trgm"));
    assert_eq!(of_function_name("gen_random_uuid"), None);
}
