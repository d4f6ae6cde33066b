//! The columns and name patterns by which system catalogs are searched.

use catalog::keys::Kind::{Dependency, OptionalOwn, Own, TypeKind, Used};
use catalog::keys::{NamePattern, Test, layout};

#[test]
fn every_key_is_a_column_of_its_catalog() {
    for relation in catalog::system_relations() {
        for (name, kind, _) in layout(&relation).0 {
            let column = relation.column(name).map(|column| column.type_oid);
            let expected = match kind {
                Own | OptionalOwn | Used | Dependency => types::oid::OID,
                TypeKind => types::oid::CHAR,
                _ => types::oid::NAME,
            };
            assert_eq!(column, Some(expected), "{}.{name}", relation.name);
        }
    }
}

#[test]
fn name_pattern_keeps_every_name_that_its_pattern_matches() {
    let names = ["a", "ab", "a_b", "axb", "abc", "b"];
    for (test, pattern, expected) in [
        (Test::Like, "ab", Some("ab")),
        (Test::Like, "a_b", Some("a_b axb")),
        (Test::Like, "a\\_b", Some("a_b")),
        (Test::Like, "ab%", Some("ab abc")),
        (Test::Like, "%b", None),
        (Test::Like, "_b", None),
        (Test::RegularExpression, "^(ab)$", Some("ab")),
        (Test::RegularExpression, "^ab$", Some("ab")),
        (Test::RegularExpression, "^ab", Some("ab abc")),
        (Test::RegularExpression, "^(ab.*)$", Some("ab abc")),
        (Test::RegularExpression, "^(ab?)$", Some("a ab a_b axb abc")),
        (Test::RegularExpression, "^(a)?(b)$", None),
        (Test::RegularExpression, "^(a|b)$", None),
        (Test::RegularExpression, "^a*", None),
        (Test::RegularExpression, "ab", None),
    ] {
        let kept = NamePattern::of(test, pattern).map(|pattern| {
            let kept: Vec<_> = names.into_iter().filter(|name| pattern.may_match(name)).collect();
            kept.join(" ")
        });
        assert_eq!(kept.as_deref(), expected, "{pattern}");
    }
}
