//! The list of leakproof functions.

use functions::leakproof::{LEAKPROOF, is_listed};

#[test]
fn leakproof_list_is_sorted_and_excludes_fallible_functions() {
    // The first list holds leakproof functions: int4eq, texteq, int8lt and md5. The second
    // holds functions that are not: int4div, to_char, numeric_eq and int4(int8).
    assert!([65, 67, 469, 2_311].into_iter().all(is_listed));
    assert!(![154, 1_772, 1_718, 480].into_iter().any(is_listed));
    assert!(LEAKPROOF.windows(2).all(|pair| pair[0].1 < pair[1].0));
}
