//! The names of built-in types in stored definitions.

use catalog::bound::builtin_type_name;
use catalog::bound::tree::Type;
use types::{builtin, oid};

fn assert_names_type(ty: Type) {
    let expected = builtin::format_type(ty.oid, ty.modifier).expect("a built-in type");
    let expected = syntax::parse_type_name(&expected).expect("the name parses");
    let lowered = builtin_type_name(ty).expect("a built-in type");
    assert_eq!(lowered.to_string(), expected.to_string());
    assert_eq!(lowered.names, expected.names);
}

#[test]
fn builtin_type_names_match_format_type() {
    let numeric = types::numeric::numeric_modifier;
    for (oid, modifier) in [
        (oid::INT4_ARRAY, -1),
        (oid::CHAR, -1),
        (oid::TEXT, -1),
        (oid::FLOAT8, -1),
        (oid::NUMERIC, numeric(10, 2)),
        (oid::NUMERIC_ARRAY, numeric(3, -2)),
        (oid::VARCHAR, -1),
        (oid::VARCHAR_ARRAY, 14),
        (oid::BPCHAR, 5),
        (oid::BIT, 3),
        (oid::VARBIT, 3),
        (oid::TIMETZ, 0),
        (oid::TIMESTAMPTZ, 3),
        (oid::VECTOR, 3),
        (oid::INTERVAL, -1),
        (oid::INTERVAL, 0x7fff_0002),
        (oid::INTERVAL, 0x1c08_0002),
    ] {
        assert_names_type(Type { oid, modifier });
    }
    for fields in 0..0x2000 {
        assert_names_type(Type { oid: oid::INTERVAL, modifier: (fields << 16) | 0xffff });
    }
}

#[test]
fn bpchar_and_bit_type_names_are_deparsed_without_an_implied_length() {
    for (oid, expected) in [(oid::BPCHAR, "bpchar"), (oid::BIT_ARRAY, "\"bit\"[]")] {
        let name = builtin_type_name(Type::new(oid)).expect("a built-in type");
        assert_eq!(name.to_string(), expected);
    }
}
