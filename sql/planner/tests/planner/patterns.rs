//! Fixed prefixes and selectivity of LIKE patterns and regular expressions.

use planner::ColumnStatistics;
use planner::optimize::patterns::{
    guess_like, is_plain, like_fixed_prefix, matching, regex_prefix,
};
use types::Datum;

fn text(value: &str) -> Datum {
    Datum::text(value.to_owned())
}

fn column(common: &[(&str, f64)], bounds: usize, null_fraction: f64) -> ColumnStatistics {
    ColumnStatistics {
        attribute: 1,
        null_fraction,
        width: 8.0,
        distinct: -1.0,
        most_common: common.iter().map(|(value, share)| (text(value), *share)).collect(),
        histogram: (0..bounds).map(|at| text(&format!("{:03}", at * 1000 / bounds))).collect(),
        correlation: 0.0,
    }
}

fn starts(value: &Datum, prefix: &str) -> Option<bool> {
    match value {
        Datum::Text(value) => Some(value.starts_with(prefix)),
        _ => None,
    }
}

#[test]
fn like_and_regex_prefixes_hold_only_characters_every_match_starts_with() {
    assert_eq!(like_fixed_prefix(r"a\_b%c"), Some(("a_b".to_owned(), false)));
    assert_eq!(like_fixed_prefix(r"a\%"), Some(("a%".to_owned(), true)));
    assert_eq!(like_fixed_prefix("a\\"), None);
    for (pattern, start) in [
        ("^abc.", Some("abc")),
        ("^abc+", Some("abc")),
        ("^abc?", Some("ab")),
        ("^abc{0,1}", Some("ab")),
        ("^ab(?#comment)*", Some("a")),
        ("^(abc)$", Some("abc")),
        ("^(?:abc.*)$", Some("abc")),
        ("^(a(b))c", Some("abc")),
        ("^a(bc)?", Some("a")),
        ("^a(bc)(?#comment)*", Some("a")),
        ("^(ab)+c", Some("ab")),
        ("^a(?!b)", Some("a")),
        (r"^a\.b\.?c", Some("a.b")),
        (r"^a\d", Some("a")),
        ("^abc|d", None),
        ("abc", None),
        ("(?i)^abc", None),
    ] {
        assert_eq!(regex_prefix(pattern).as_deref(), start, "{pattern}");
    }
}

#[test]
fn pattern_selectivity_ignores_the_heuristic_if_the_histogram_is_large_enough() {
    let found =
        matching(&column(&[("0x", 0.2), ("zz", 0.1)], 100, 0.2), 0.9, &|value| starts(value, "0"));
    // Expect 0.2 + 0.05. The common value "0x" contributes 0.2. Half of all rows are neither
    // common values nor NULL, and a tenth of that half matches.
    assert!((found.expect("every value is text") - 0.25).abs() < 1e-9, "{found:?}");
}

#[test]
fn pattern_selectivity_blends_a_short_histogram_with_the_heuristic() {
    let found = |bounds| {
        matching(&column(&[], bounds, 0.0), 0.5, &|_| Some(false)).expect("there is an answer")
    };
    assert!((found(9) - 0.5).abs() < 1e-9);
    assert!((found(50) - 0.25).abs() < 1e-9);
    assert!((found(100) - 0.0001).abs() < 1e-9);
}

#[test]
fn pattern_selectivity_is_unknown_if_a_sample_has_the_wrong_type() {
    let mut facts = column(&[("a", 0.5)], 20, 0.0);
    facts.histogram[3] = Datum::Int4(1);
    assert_eq!(matching(&facts, 0.5, &|value| starts(value, "a")), None);
}

#[test]
fn longer_like_patterns_get_lower_selectivity_estimates() {
    assert!((guess_like("%a%") - 1.0).abs() < 1e-9);
    assert!((guess_like("%green%") - 0.2f64.powi(5) * 5.0).abs() < 1e-9);
    assert!((guess_like(r"\%\_") - 0.04).abs() < 1e-9);
    assert!(guess_like("a_c") > guess_like("abc"));
    assert!(is_plain("abc") && !is_plain("a%") && !is_plain("a_") && !is_plain(r"a\b"));
}
