//! Sort keys and case mapping under collations.

use std::assert_matches;

use functions::collations::ascii::variant;
use functions::collations::{
    C, DEFAULT, KeyFormat, LOWER, UPPER, by_name, collator, icu, name_of, of_icu,
};
use functions::{FunctionDef, invoke, tables};
use types::{Datum, SqlResult, oid, sqlstate};

fn sort_key(locale: &str, value: &str) -> SqlResult<Vec<u8>> {
    KeyFormat::new(locale, true).key(&Datum::text(value))
}

fn sorted(locale: &str, words: &[&'static str]) -> Vec<&'static str> {
    let mut words = words.to_vec();
    words.sort_by_key(|word| sort_key(locale, word).expect("the locale is known"));
    words
}

#[test]
fn collation_sort_key_order_depends_on_locale() {
    let words = ["Zebra", "ähnlich", "Apfel", "zoo", "o", "ö"];
    assert_eq!(sorted("de", &words), ["ähnlich", "Apfel", "o", "ö", "Zebra", "zoo"]);
    assert_eq!(sorted("sv", &words), ["Apfel", "o", "Zebra", "zoo", "ähnlich", "ö"]);
}

#[test]
fn sort_keys_match_icu_order_and_round_trip() {
    let words = ["", "a", "A", "á", "ab", "a b", "a-b", "ß", "ss", "é", "e\u{301}", "日本", "1"];
    for locale in ["und", "de", "fr-CA", "ja", "th"] {
        let collator = collator(locale).expect("the locale is known");
        for left in words {
            let key = sort_key(locale, left).expect("the locale is known");
            for right in words {
                let other = sort_key(locale, right).expect("the locale is known");
                let expected = collator.compare(left, right).then(left.cmp(right));
                assert_eq!(key.cmp(&other), expected, "{locale}: {left} and {right}");
            }
            assert_eq!(encoding::key::string_in_sort_key(&key), Some(left));
        }
    }
}

#[test]
fn icu_collations_are_usable_and_have_unique_oids() {
    for known in icu() {
        assert!(sort_key(known.locale, "a").is_ok(), "{}", known.locale);
        assert_eq!(by_name(&known.name), Some(known.oid));
        assert_eq!(name_of(known.oid), known.name);
    }
    assert!(of_icu(C).is_none() && of_icu(DEFAULT).is_none() && by_name("xx-x-icu").is_none());
}

#[test]
fn case_mapping_follows_turkish_locale() {
    let session = functions::context::NoSession::default();
    let both = [Datum::text("Iiß"), Datum::text("tr")];
    let map = |function| invoke(function, &both, &[oid::TEXT; 2], oid::TEXT, &session);
    assert_matches!(map(&UPPER), Ok(Datum::Text(text)) if &*text == "IİSS");
    assert_matches!(map(&LOWER), Ok(Datum::Text(text)) if &*text == "ıiß");
}

#[test]
fn regex_functions_have_c_locale_variants() {
    for function in tables::all_functions() {
        let found = variant(function);
        let is_pattern = function.name.contains("regex") && function.oid < 9_000;
        assert!(found.is_some() || !is_pattern, "{function:?}");
        let kind = |function: &FunctionDef| std::mem::discriminant(&function.body);
        assert!(found.is_none_or(|found| kind(found) == kind(function)), "{function:?}");
    }
}

#[test]
fn format_of_other_collation_data_computes_no_key() {
    let format = KeyFormat { version: "icu4x 1.0".to_owned(), ..KeyFormat::new("en", true) };
    for value in [Datum::text("a"), Datum::Bytea([1].into()), Datum::Null] {
        let failure = format.keyed(&value).expect_err("another version");
        assert_eq!(failure.sqlstate(), sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE);
    }
    assert!(format.key_of_string("a").is_err());
}
