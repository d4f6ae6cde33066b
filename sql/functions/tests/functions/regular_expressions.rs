//! Tests that the matcher selects the same match as PostgreSQL.

use types::{Datum, SqlResult, oid};

use crate::support::call;

fn search(function: &str, pattern: &str, text: &str) -> SqlResult<Datum> {
    call(function, &[oid::TEXT; 2], &[text, pattern].map(Datum::text))
}

/// The first match, followed by its groups.
fn first(pattern: &str, text: &str) -> Option<Vec<Option<String>>> {
    let string = |value: &Datum| match value {
        Datum::Text(value) => Some(value.to_string()),
        _ => None,
    };
    let mut found = vec![string(&search("regexp_substr", pattern, text).ok()?)];
    let Datum::Array(groups) = search("regexp_match", pattern, text).ok()? else { return None };
    let groups: Vec<_> = groups.elements.iter().map(string).collect();
    // For a pattern without groups, `regexp_match` returns the whole match.
    if groups != found {
        found.extend(groups);
    }
    Some(found)
}

#[test]
fn regex_first_quantifier_decides_greediness() {
    for (pattern, text, expected) in [
        ("foo|foobar", "foobar", vec!["foobar"]),
        ("(a|ab)(c|bcd)", "abcd", vec!["abcd", "a", "bcd"]),
        ("Y*([0-9]{1,3})", "XY1234Z", vec!["Y123", "123"]),
        ("Y*?([0-9]{1,3})", "XY1234Z", vec!["Y1", "1"]),
        ("(a)\\1", "baa", vec!["aa", "a"]),
        ("foo(?=bar)", "foobar", vec!["foo"]),
        ("(?<=x)bar", "xbar", vec!["bar"]),
    ] {
        let expected = expected.into_iter().map(|part| Some(part.to_owned())).collect();
        assert_eq!(first(pattern, text), Some(expected), "{pattern}");
    }
}

#[test]
fn regex_rejects_invalid_patterns() {
    for pattern in ["*a", "a**", "(a", "a)", "(a)\\2", "[a", "a{2,1}", "a{300}", "(?=a"] {
        let refused = search("regexp_match", pattern, "").err();
        let refused = refused.as_ref().map(|error| error.sqlstate());
        assert_eq!(refused, Some("2201B"), "{pattern}");
    }
}

#[test]
fn regex_back_reference_match_is_independent_of_text_length() {
    let pattern = r"(?=a)(a{2,200}[b-c]{1,2}){1,20}(d)\2";
    let expected = ["aabaaabcdd", "aaabc", "d"].map(|part| Some(part.to_owned())).to_vec();
    for padding in [0, 100_000] {
        let text = format!("abaabaaabcdd{}", "x".repeat(padding));
        assert_eq!(first(pattern, &text).as_ref(), Some(&expected));
    }
}
